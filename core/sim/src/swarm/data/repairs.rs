//! Damages one copy of a log that all members have, and checks that nothing is lost.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::events::SECRET;
use super::{Checked, LOG, Retention, Trial};
use crate::NodeIndex;
use crate::disk::Disk;
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::log::record::Record;
use bruit_proto::log::store::Found;
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::sorted::SortedSet;
use bruit_proto::time::Duration;

impl Trial<'_> {
    /// All events come back in causal order, without a gap, and no reader's place skips one.
    pub(super) fn check_repair(&mut self) -> Checked {
        // Each member gets these in another order.
        for writer in (0..3).cycle().take(60) {
            self.append(writer);
            self.observe(writer)?;
        }
        self.converge()?;
        let is_relay = self.plan.seed % 4 == 1;
        if is_relay {
            self.write_in_turn()?;
        }
        // A secret may be lost already.
        if self.read_whole(0, None)?.is_none() {
            return Ok(());
        }
        let i = self.rng.index(3);
        let (Some(disk), Some(before)) = (self.machines[i].disk.clone(), self.read_whole(i, None)?) else {
            return Ok(());
        };
        let mut remembered = None;
        let known = self.world.event_log(i, self.ids[LOG]).map(|log| log.known().clone()).unwrap_or_default();
        self.stop(i);
        for round in 0..if is_relay { 0 } else { 1 + self.rng.index(3) } {
            // Without its metadata, a copy cannot tell what else it has lost.
            let kind = if round == 0 && self.rng.chance(1, 6) { "/values" } else { "/segment-" };
            let files: Vec<_> = disk.list().into_iter().filter(|(name, len)| name.contains(kind) && *len > 0).collect();
            let Some((name, len)) = files.get(self.rng.index(files.len().max(1))) else { break };
            let (at, how) = (self.rng.index(*len as usize) / 512 * 512, self.rng.index(4));
            match how {
                0 => _ = disk.directory().remove(name),
                1 => disk.damage(name, |bytes| bytes[at..].fill(0)),
                _ => disk.damage(name, |bytes| {
                    bytes.iter_mut().skip(at).take(512 << (3 * (how - 2))).for_each(|byte| *byte = 0)
                }),
            }
            self.note(i, &format!("{name} has damage of kind {how} at {at}"));
            if kind == "/values" {
                remembered = Some(&known);
                break;
            }
        }
        if is_relay {
            self.lose_tail_after_hole(&disk);
        }
        self.machines[i].is_damaged = true;
        self.restart(i);
        self.open_all(i)?;
        if let Some((known, log)) = remembered.zip(self.world.event_log(i, self.ids[LOG]))
            && let Some(dot) = known.iter().find(|&dot| !log.known().covers(dot))
        {
            return Err(format!("after damage to its metadata, n{i} has forgotten {dot:?}"));
        }
        // Without seeds, the repair may have to wait for minutes.
        if self.plan.retention.truncates() && !(self.plan.has_root && i == 0) {
            self.check_retained(i, before.len())?;
        }
        self.converge()?;
        if let Some((early, late)) = self.inversion(i) {
            return Err(format!("after a repair, n{i} has {late:?} after its successor {early:?}"));
        }
        if self.plan.retention.truncates() {
            return self.check_retained(i, before.len());
        }
        if self.plan.retention != Retention::All {
            return self.check_restored(i);
        }
        let repaired = self.read_whole(i, None)?.unwrap_or_default();
        let moved =
            (1..before.len()).filter(|&read| repaired.get(read - 1).is_some_and(|(dot, _)| *dot != before[read - 1].0));
        for read in (0..before.len()).step_by(1 + before.len() / 4).chain(moved.take(8)) {
            let Some(after) = self.read_whole(i, read.checked_sub(1).map(|last| before[last].1))? else {
                return Err(format!("n{i} reports a gap for events that other members have"));
            };
            let after: SortedSet<Dot> = after.into_iter().map(|(dot, _)| dot).collect();
            if let Some((dot, _)) = before[read..].iter().find(|(dot, _)| !after.contains(dot)) {
                return Err(format!("after a repair, a reader at n{i} that had read {read} events skips {dot:?}"));
            }
        }
        self.count("damage repaired");
        Ok(())
    }

    /// Only the first event of each new writer names the last ones of the writer before.
    fn write_in_turn(&mut self) -> Checked {
        for writer in 1..3 {
            self.stop(writer);
            self.restart(writer);
            self.open_all(writer)?;
            self.converge()?;
            self.append_long_batch(writer);
            self.observe(writer)?;
            self.converge()?;
        }
        Ok(())
    }

    /// Erases the log's last sector, and two shortly before it.
    fn lose_tail_after_hole(&mut self, disk: &Disk) {
        let (hole, mut from_end) = (2 + self.rng.index(12), 0);
        for (name, _) in disk.list().iter().rev().filter(|(name, _)| name.contains("/segment-")) {
            disk.damage(name, |bytes| {
                for sector in bytes.chunks_mut(512).rev().filter(|sector| sector.iter().any(|&byte| byte != 0)) {
                    if [0, hole, hole + 1].contains(&from_end) {
                        sector.fill(0);
                    }
                    from_end += 1;
                }
            });
        }
    }

    /// Damage among expired records hides no retained event. A repair can reorder events, and so put secret or larger ones last.
    fn check_retained(&mut self, i: NodeIndex, before: usize) -> Checked {
        let is_exact = self.plan.retention == Retention::ByCount && !self.plan.has_secrets;
        match self.read_whole(i, None)?.map(|events| events.len()) {
            Some(count) if count < if is_exact { before } else { before / 2 } => {
                Err(format!("after damage, a new reader at n{i} gets {count} of {before} events, and no gap"))
            }
            _ => Ok(()),
        }
    }

    /// A compacted copy has all that an intact one keeps, although it may not know that.
    fn check_restored(&mut self, i: NodeIndex) -> Checked {
        let [own, intact] = [i, (i + 1) % 3].map(|member| {
            let mut reader = self.world.event_log(member, self.ids[LOG]).map(|log| Reader::new(log, "", None, false));
            let news = core::iter::from_fn(|| self.next(member, reader.as_mut()?));
            let events = news.filter_map(|(news, _)| if let LogNews::Event(event) = news { Some(event) } else { None });
            SortedSet::from_iter(events.filter(|event| *event.topic != *SECRET.as_bytes()).map(|event| event.dot))
        });
        self.count("compacted log repaired");
        intact.iter().find(|dot| !own.contains(dot)).map_or(Ok(()), |dot| Err(format!("n{i} has not restored {dot:?}")))
    }

    /// A stored event, and a predecessor that is stored after it.
    fn inversion(&self, i: NodeIndex) -> Option<(Dot, Dot)> {
        let (log, store) = self.world.event_log(i, self.ids[LOG]).zip(self.world.log_store(i, self.ids[LOG]))?;
        let (mut named, mut inversion) = (BTreeMap::<Dot, Dot>::new(), None);
        let read = store.read(0, &mut |_, found| {
            if let Found::Record(bytes) = found
                && let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
                && !log.floor().covers(event.dot)
            {
                let later = named.range(event.dot..Dot { seq: u64::MAX, ..event.dot }).next();
                inversion = later.map(|(_, &successor)| (successor, event.dot));
                named.extend(event.seen.iter().map(|&seen| (seen, event.dot)));
            }
            inversion.is_none()
        });
        read.ok().and(inversion)
    }

    fn mended(&self, i: NodeIndex) -> u64 {
        self.world.event_log(i, self.ids[LOG]).map_or(0, |log| log.counts().mended)
    }

    /// The events with their places, or `None` at a gap.
    fn read_whole(&mut self, i: NodeIndex, from: Option<u64>) -> Checked<Option<Vec<(Dot, u64)>>> {
        let Some(log) = self.world.event_log(i, self.ids[LOG]) else { return Ok(None) };
        let (mut reader, mut events, mut read) =
            (Reader::new(log, "", from, false), Vec::new(), VersionVector::default());
        let mended = self.mended(i);
        for _ in 0..120 {
            while let Some((news, place)) = self.next(i, &mut reader) {
                match news {
                    // A repair that moves events rewinds the readers among them. A new reader must find them in order.
                    LogNews::Event(event) if read.covers(event.dot) && self.mended(i) > mended => {
                        return self.read_whole(i, from);
                    }
                    LogNews::Event(event) if read.covers(event.dot) => {
                        return Err(format!("n{i} has {:?} out of order", event.dot));
                    }
                    LogNews::Event(event) => {
                        read.raise(event.dot);
                        events.push((event.dot, place));
                    }
                    LogNews::Ready => return Ok(Some(events)),
                    _ => return Ok(None),
                }
            }
            self.pass(Duration::from_millis(500))?;
        }
        Err(format!("a reader at n{i} waits for a repair for ever"))
    }
}
