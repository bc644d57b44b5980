//! Writes to collections, and checks their entries and their journals.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::ledger::EarlyWrite;
use super::{Checked, KINDS, LOG, NAME, Object, Trial};
use crate::NodeIndex;
use crate::world::{FlushHook, Inheritance};
use bruit_proto::blob::Blob;
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::clock::Stamp;
use bruit_proto::crdt::entries::{Entry, is_timed};
use bruit_proto::crdt::journal::JournalFile;
use bruit_proto::crdt::nested;
use bruit_proto::crdt::replica::{Kind, Replica, Settings};
use bruit_proto::executor::opening;
use bruit_proto::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_proto::rng::{Rng, mix};
use bruit_proto::sorted::SortedSet;
use bruit_proto::time::{Duration, Now, Wall};

/// What one disk's journals may hold.
#[derive(Default)]
pub(super) struct Journals {
    shared: Arc<Mutex<Flushes>>,
    /// The state after a clean stop.
    exact: [Option<u64>; LOG],
    /// The file was damaged or replaced since it was last opened.
    pub is_unknown: [bool; LOG],
}

#[derive(Default)]
struct Flushes {
    /// The digests of all states that a flush or an opening has seen.
    states: SortedSet<u64>,
    /// The application writes between the steps of a flush.
    is_racing: bool,
}

impl Journals {
    pub fn hook(&self, seed: u64) -> FlushHook {
        let (shared, mut rng) = (self.shared.clone(), Rng::new(seed));
        Box::new(move |replica, now, is_open| {
            let mut flushes = shared.lock().unwrap_or_else(PoisonError::into_inner);
            if is_open && flushes.is_racing && replica.settings().kind == Kind::Map && rng.chance(1, 8) {
                // A refusal changes nothing.
                let _ = replica.put(now, &[b'!', rng.below(4) as u8], &rng.next_u64().to_le_bytes(), None);
            }
            flushes.states.insert(digest(replica));
        })
    }

    pub fn set_racing(&self, is_racing: bool) {
        self.flushes().is_racing = is_racing;
    }

    fn flushes(&self) -> MutexGuard<'_, Flushes> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Without the version vector, which covers an own write only once it is sent. The [`Ledger`] ties the two together.
fn digest(replica: &Replica) -> u64 {
    mix(replica.entries().fingerprint() ^ replica.settings().id.0)
}

impl Trial<'_> {
    /// A journal holds the last state after a clean stop, and an earlier state after a crash.
    pub(super) fn open_collection(&mut self, i: NodeIndex, object: Object) -> Checked {
        let (mut state, mut known, mut entries) = (0, VersionVector::default(), Ok(()));
        let (kind, has_damage) = (KINDS[object], self.has_damage());
        let inspect = |replica: &Replica| {
            (state, known) = (digest(replica), replica.known().common().clone());
            entries = self.entries[object].check(replica, has_damage).map_err(at(i, object));
        };
        // It takes over what was parked, besides what it loads.
        self.machines[i].journals.is_unknown[object] |=
            self.world.session(i, self.ids[object]).is_some_and(|it| it.is_parked());
        let what = (kind, self.plan.window(kind), NAME);
        if let Err(error) = self.world.open_named_collection(i, what, self.plan.tuning(), inspect) {
            return self.on_refused_opening(i, &error.text);
        }
        entries?;
        let machine = &mut self.machines[i];
        let journals = &mut machine.journals;
        let (exact, is_unknown) = (journals.exact[object].take(), core::mem::take(&mut journals.is_unknown[object]));
        let is_new = journals.flushes().states.insert(state);
        if !is_unknown
            && !machine.is_damaged
            && (exact.is_some_and(|exact| exact != state) || is_new && !known.is_empty())
        {
            let when = if exact.is_some() { "at its clean stop" } else { "at any flush" };
            return Err(format!("n{i} has loaded a state of object {object} that it did not have {when}"));
        }
        machine.has_had[object].join(&known);
        machine.knows[object] = known;
        self.count(if exact.is_some() { "journal reloaded exactly" } else { "collection opened" });
        Ok(())
    }

    pub(super) fn expect_exact_reload(&mut self, i: NodeIndex, object: Object) {
        let replica = self.world.replica(i, self.ids[object]).filter(|_| self.plan.is_durable);
        self.machines[i].journals.exact[object] = replica.map(digest);
    }

    /// One random write, by its opening and number. The flag is false: collections have no secrets.
    pub(super) fn change(&mut self, i: NodeIndex, object: Object) -> Option<(Dot, bool)> {
        let (rng, ledger, has_ttls) = (&mut self.rng, &mut self.entries[object], self.plan.has_ttls);
        let (started, clock) = (self.machines[i].started, self.world.now().mono);
        let written = self.world.use_replica(i, self.ids[object], |replica, now| {
            if KINDS[object] == Kind::Text {
                return edit(replica, now, rng).map(|seq| Dot { writer: replica.writer(), seq });
            }
            let (prefix, mut replaced) = (nested::prefix(&[rng.below(8) as u8]), None);
            let seq = ledger.record(replica, &prefix, |replica| replaced = write(replica, now, rng, &prefix, has_ttls));
            if let Some((prefix, is_put)) = replaced.filter(|_| !replica.has_synced()) {
                let start = Wall(now.wall.0 - clock.since(started).as_millis() as u64 - 1);
                let put = replica.entries().get(&prefix).map(Entry::first).filter(|_| is_put);
                let replaces = (
                    if replica.is_complete() { Stamp(0) } else { Stamp::of(start) },
                    put.map_or(Stamp::of(now.wall), |put| put.stamp),
                );
                let number = put.and_then(|put| replica.tenure().number(put.dot));
                ledger.record_early(EarlyWrite { opening: replica.writer(), prefix, replaces, number });
            }
            Some(Dot { writer: replica.writer(), seq: seq? })
        });
        self.follow_heirs(i);
        written.flatten().map(|dot| (dot, false))
    }

    /// An heir has every write under its id that any member has ever had.
    pub(super) fn follow_heirs(&mut self, i: NodeIndex) {
        for heir in self.world.take_inheritances(i) {
            let Some(object) = self.ids.iter().position(|&id| id == heir.id) else { continue };
            let result = self.follow_heir(object, &heir).map_err(at(i, object));
            self.violation = self.violation.take().or(result.err());
        }
    }

    fn follow_heir(&mut self, object: Object, heir: &Inheritance) -> Checked {
        if heir.provisional != heir.tenure {
            if self.machines.iter().any(|machine| machine.has_had[object].get(heir.last.writer) > heir.last.seq) {
                return Err(format!("has inherited an id without the writes after {:?}", heir.last));
            }
            self.entries[object].inherit(heir)?;
            self.count("id inherited");
        }
        let has_damage = self.has_damage();
        if KINDS[object] == Kind::Counter { self.entries[object].fold(heir, has_damage) } else { Ok(()) }
    }

    pub(super) fn check_early_writes(&mut self, i: NodeIndex) -> Checked {
        (0..LOG).try_for_each(|object| {
            let replica = self.world.replica(i, self.ids[object]);
            replica.map_or(Ok(()), |replica| self.entries[object].check_early(replica)).map_err(at(i, object))
        })
    }

    /// Whether a member would load a write after a power cut now.
    pub(super) fn has_on_disk(&self, i: NodeIndex, like: &Replica, dot: Dot) -> bool {
        let Some(disk) = self.machines[i].disk.as_ref().map(|disk| disk.synced()) else { return false };
        let settings = Settings { writer: Writer::new(1).expect("not zero"), ..like.settings().clone() };
        let (name, mut replica) = (opening::full_name(NAME, settings.window), Replica::new(settings, 0));
        let loaded = JournalFile::open(disk.directory(), &name, &mut replica, self.world.now(), Default::default());
        loaded.is_ok() && replica.known().common().covers(dot)
    }

    pub(super) fn check_entries(&self, i: NodeIndex, object: Object) -> Checked {
        let Some(replica) = self.world.replica(i, self.ids[object]) else { return Ok(()) };
        let now = self.world.now().mono;
        let (counted, listed) = (replica.visible_len(|| now), replica.list(now, &[]).count());
        if counted != listed {
            return Err(format!("n{i} counts {counted} keys in object {object}, but lists {listed}"));
        }
        self.entries[object].check(replica, self.has_damage()).map_err(at(i, object))
    }

    pub(super) fn check_converged(&self, i: NodeIndex) -> Checked {
        let replica = |i| self.world.replica(i, self.ids[LOG - 1]).expect("all have converged");
        let text = |i| replica(i).text().map(|text| text.read(0..text.len())).ok();
        if text(i) != text(0) {
            return Err(format!("n{i} and n0 show different texts"));
        }
        (0..LOG).try_for_each(|object| self.check_entries(i, object))
    }
}

fn at(i: NodeIndex, object: Object) -> impl Fn(String) -> String {
    move |fault| format!("n{i} {fault} in object {object}")
}

/// Writes below an outer key of a nested collection. Half of the inner keys are contended, and the others make it grow.
/// Returns the key or prefix that it has replaced, and whether by a value.
fn write(replica: &mut Replica, now: Now, rng: &mut Rng, prefix: &[u8], has_ttls: bool) -> Option<(Blob, bool)> {
    let inner = if rng.chance(1, 2) { 0 } else { rng.below(20) as u8 };
    let (key, value) = ([prefix, &[inner]].concat(), rng.next_u64().to_le_bytes().repeat(rng.index(50)));
    let ttl = Duration::from_millis(rng.below(3_000));
    let ttl = (has_ttls && rng.chance(1, 4)).then_some(ttl);
    let write = match (replica.settings().kind, rng.below(20)) {
        (_, 0) => Write::new(prefix, Operation::DeleteAll),
        (Kind::Counter, 1) => Write::new(&key, Operation::Clear),
        (Kind::Counter, drawn) => Write::new(&key, Operation::Add(drawn as i64 - 5)),
        (_, 1..6) => Write::new(&key, Operation::Delete),
        (kind, _) => {
            let mut write =
                Write::new(&key, if kind == Kind::Map { Operation::Put(&value) } else { Operation::Insert });
            write.life = ttl;
            write
        }
    };
    replica.write_all(now, &[write], &mut Vec::new()).ok().filter(|_| !matches!(write.operation, Operation::Add(_)))?;
    Some((Blob::new(write.key), matches!(write.operation, Operation::Put(_) | Operation::Insert)))
}

fn edit(replica: &mut Replica, now: Now, rng: &mut Rng) -> Option<u64> {
    let len = replica.text().ok()?.len();
    let at = rng.index(len + 1);
    if rng.chance(1, 20) {
        replica.delete_text(now, 0..len).and_then(|_| replica.insert_text(now, 0, &"rewritten ".repeat(60))).ok()
    } else if at < len && rng.chance(1, 4) {
        replica.delete_text(now, at..at + 1).ok()
    } else {
        replica.insert_text(now, at, &format!("{}", rng.below(1_000))).ok()
    }
}

pub(super) fn has_ttl(replica: &Replica) -> bool {
    replica.entries().after(None).flat_map(Entry::siblings).any(|value| is_timed(value.until))
}
