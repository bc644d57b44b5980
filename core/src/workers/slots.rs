//! The names, and in edition 1 the data directories, that successive workers reuse.
//!
//! A replica takes the free slot with the newest data: one whose process crashed, or else the one that was vacated
//! last. A new slot is created only if all are taken. Releases 0.1.2 and later share these files:
//!
//! | file | |
//! |---|---|
//! | `departure` | numbers the vacated slots, because the clock can step. Absent while the slot is in use, or has crashed |
//! | `orphan` | the slot may have data that no running worker has |
//! | `name` | the member name that replica sets may still list |
//!
//! A slot keeps its writer ids until the machine or container restarts.

use std::fs;
use std::io::ErrorKind::PermissionDenied;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use super::directory::{self, try_lock};
use crate::node::Node;
use bruit_os::file_lock::FileLock;
use bruit_proto::error::Result;
use bruit_proto::sorted::{SortedMap, SortedSet, sort};

/// The departure of a slot that is in use, or whose process has crashed.
const IN_USE: u64 = u64::MAX;

#[derive(Clone)]
pub(super) struct Slots(PathBuf);

pub(super) struct Slot {
    pub number: u32,
    slots: Slots,
    /// The other slots that were in use when this one was taken.
    were_in_use: Vec<u32>,
    _lock: FileLock,
}

impl Slots {
    pub fn of(directory: &Path) -> Slots {
        Slots(directory.join("slots"))
    }

    pub fn root(&self) -> &Path {
        &self.0
    }

    pub fn path(&self, number: u32) -> PathBuf {
        self.0.join(number.to_string())
    }

    /// The slots that this user can enter.
    pub fn numbers(&self) -> Result<Vec<u32>> {
        Ok(self.departures()?.keys().copied().collect())
    }

    /// The slots of another user, as `sudo` has left them with release 0.1.2.
    pub fn foreign(&self) -> Result<Vec<PathBuf>> {
        Ok(self.all()?.filter(|&number| self.departure(number).is_none()).map(|number| self.path(number)).collect())
    }

    /// Takes the slot with the newest data.
    pub fn take(&self) -> Result<Slot> {
        let existing = self.departures()?;
        let mut newest = Vec::from_iter(existing.iter().map(|(&number, &at)| (IN_USE - at, number)));
        sort(&mut newest);
        let new = (0..).filter(|&number| !self.path(number).exists());
        for number in newest.into_iter().map(|(_, number)| number).chain(new) {
            if let Some(slot) = self.try_take(number)? {
                return Ok(slot);
            }
        }
        unreachable!("a new slot is free")
    }

    pub fn try_take(&self, number: u32) -> Result<Option<Slot>> {
        let (existing, path) = (self.departures()?, self.path(number));
        directory::create(&self.0).and_then(|()| directory::create(&path))?;
        let Some(lock) = directory::try_take_over(&path)? else { return Ok(None) };
        let were_in_use = existing.iter().filter(|&(&other, &at)| at == IN_USE && other != number);
        let were_in_use = were_in_use.map(|(&other, _)| other).collect();
        let slot = Slot { number, slots: self.clone(), were_in_use, _lock: lock };
        match existing.get(&number) {
            None => directory::write(&path.join("departure"), "0")?,
            // Until it has caught up, a crashed slot must not pass for a source of data.
            Some(&IN_USE) if !slot.is_only_one_in_use()? => self.mark_orphan(number)?,
            Some(_) => {}
        }
        Ok(Some(slot))
    }

    /// When a worker last left a slot, in nanoseconds of the wall clock. `None` while one has a slot, or after a crash.
    /// The departure's number would not do: it repeats when the newest slot is reused.
    pub fn last_departure(&self) -> Result<Option<u64>> {
        let departures = self.departures()?;
        let newest = departures.iter().max_by_key(|&(_, &at)| at);
        Ok(newest.map_or(Some(0), |(&number, _)| {
            let written = fs::metadata(self.path(number).join("departure")).and_then(|it| it.modified()).ok()?;
            Some(written.duration_since(UNIX_EPOCH).ok()?.as_nanos() as u64)
        }))
    }

    fn all(&self) -> Result<impl Iterator<Item = u32>> {
        Ok(directory::list(&self.0)?.into_iter().filter_map(|name| name.parse().ok()))
    }

    fn departures(&self) -> Result<SortedMap<u32, u64>> {
        Ok(self.all()?.filter_map(|number| Some((number, self.departure(number)?))).collect())
    }

    /// `None` for another user's slot.
    fn departure(&self, number: u32) -> Option<u64> {
        match fs::read_to_string(self.path(number).join("departure")) {
            Err(e) if e.kind() == PermissionDenied => None,
            text => Some(text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(IN_USE)),
        }
    }

    /// Counts crashed workers as departed. A slot that nobody reuses would otherwise seem the newest forever.
    fn mark_crashed(&self) -> Result<()> {
        for (&number, _) in self.departures()?.iter().filter(|&(_, &at)| at == IN_USE) {
            // Its worker may have left since the listing.
            if try_lock(&self.path(number).join("lock"))?.is_some_and(|_| self.departure(number) == Some(IN_USE)) {
                self.mark_orphan(number)?;
            }
        }
        Ok(())
    }

    fn mark_orphan(&self, number: u32) -> Result<()> {
        directory::touch(&self.path(number).join("orphan"))?;
        self.mark_departed(number)
    }

    fn mark_departed(&self, number: u32) -> Result<()> {
        let last = self.departures()?.values().copied().filter(|&at| at != IN_USE).max().unwrap_or(0);
        directory::write(&self.path(number).join("departure"), &(last + 1).to_string())
    }

    fn recorded_name(&self, number: u32) -> String {
        fs::read_to_string(self.path(number).join("name")).unwrap_or_default()
    }
}

impl Slot {
    pub fn path(&self) -> PathBuf {
        self.slots.path(self.number)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.path().join("data")
    }

    pub fn is_only_one_in_use(&self) -> Result<bool> {
        self.slots.mark_crashed()?;
        Ok(self.slots.departures()?.iter().all(|(&number, &at)| number == self.number || at != IN_USE))
    }

    /// Records that this slot has caught up.
    pub fn mark_in_use(&self) -> Result<()> {
        self.slots.mark_crashed()?;
        directory::remove(&self.path().join("departure"))?;
        self.mark_recovered()
    }

    pub fn mark_recovered(&self) -> Result<()> {
        directory::remove(&self.path().join("orphan"))
    }

    pub fn mark_departed(&self) -> Result<()> {
        self.slots.mark_crashed()?;
        self.slots.mark_departed(self.number)
    }

    /// Call it on a single machine only: a copy of another directory could record a name that is still in use.
    pub fn record_name(&self, name: &str) -> Result<()> {
        if self.slots.recorded_name(self.number) == name {
            return Ok(());
        }
        directory::write(&self.path().join("name"), name)
    }

    /// Adding machines renames the workers, and replica sets would wait for the old names. Orphans are copied first.
    pub fn forget_former_names(&self, node: &Node) -> Result<()> {
        let orphans = self.orphans()?;
        for number in self.slots.numbers()?.into_iter().filter(|number| !orphans.contains(number)) {
            // It fails if the name is empty, unknown or in use.
            let _ = node.forget(&self.slots.recorded_name(number));
        }
        Ok(())
    }

    /// The other slots whose workers have ended without a handover.
    pub fn orphans(&self) -> Result<Vec<u32>> {
        self.slots.mark_crashed()?;
        let is_orphan = |&number: &u32| number != self.number && self.slots.path(number).join("orphan").exists();
        Ok(self.slots.numbers()?.into_iter().filter(is_orphan).collect())
    }

    /// The same for a worker that starts alone. Those that have left during its start could not hand over to it.
    pub fn rivals(&self) -> Result<SortedSet<u32>> {
        Ok(self.orphans()?.into_iter().chain(self.were_in_use.iter().copied()).collect())
    }

    /// The other slots that no worker has.
    pub fn vacant(&self) -> Result<Vec<u32>> {
        let departures = self.slots.departures()?;
        Ok(departures
            .iter()
            .filter(|&(&number, &at)| at != IN_USE && number != self.number)
            .map(|(&it, _)| it)
            .collect())
    }
}

/// Takes the lowest number that neither another client nor a slot has.
pub(super) fn take_name(directory: &Path) -> Result<(u32, FileLock)> {
    let (names, slots) = (directory.join("names"), Slots::of(directory));
    directory::create(&names)?;
    for number in (0..).filter(|&number| !slots.path(number).exists()) {
        if let Some(lock) = try_lock(&names.join(number.to_string()))? {
            return Ok((number, lock));
        }
    }
    unreachable!("some number is free")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crashed_slot_that_was_not_reused_does_not_count_as_the_newest() {
        let directory = std::env::temp_dir().join(format!("bruit-slots-{}", std::process::id()));
        let slots = Slots::of(&directory);
        let crashed = [slots.take().unwrap(), slots.take().unwrap()];
        crashed.iter().for_each(|slot| slot.mark_in_use().unwrap());
        drop(crashed);
        for _ in 0..2 {
            let slot = slots.take().unwrap();
            slot.mark_in_use().and_then(|()| slot.mark_departed()).unwrap();
            assert_eq!(slot.number, 0);
        }
        fs::remove_dir_all(directory).unwrap();
    }
}
