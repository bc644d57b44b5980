//! Writes to collections, and checks their entries and their journals.

use alloc::boxed::Box;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{Checked, KINDS, LOG, NAME, Object, Trial};
use crate::NodeIndex;
use crate::world::FlushHook;
use bruit_proto::blob::Blob;
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::entries::{Entry, FOREVER, Value};
use bruit_proto::crdt::nested;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::rng::{Rng, mix};
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::{Duration, Now};

/// Every value that was written to the map, the set and the counter. What a replica holds follows from the writes that it knows.
#[derive(Default)]
pub(super) struct Ledger([SortedMap<Dot, Written>; LOG]);

struct Written {
    key: Blob,
    value: Value,
    /// Any replica may delete it, without a trace in this ledger.
    has_ttl: bool,
    /// The first and the last write of each call that has replaced or deleted it.
    replaced_by: Vec<(Dot, Dot)>,
}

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
            entries = self.entries.check(i, object, replica, has_damage);
        };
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

    /// One random write. The flag is false: collections have no secrets.
    pub(super) fn change(&mut self, i: NodeIndex, object: Object) -> Option<(Dot, bool)> {
        let (rng, ledger, has_ttls) = (&mut self.rng, &mut self.entries.0[object], self.plan.has_ttls);
        let written = self.world.use_replica(i, self.ids[object], |replica, now| {
            let (writer, last, had_unsent) = (replica.writer(), replica.last_write(), replica.has_unsent());
            if KINDS[object] == Kind::Text {
                return Some(Dot { writer, seq: edit(replica, now, rng)? });
            }
            let prefix = nested::prefix(&[rng.below(8) as u8]);
            let dots = |replica: &Replica| -> Vec<Dot> {
                replica.entries().with_prefix(&prefix).flat_map(Entry::siblings).map(|value| value.dot).collect()
            };
            let before = dots(replica);
            write(replica, now, rng, &prefix, has_ttls)?;
            let (after, end) = (dots(replica), Dot { writer, seq: replica.last_write() });
            for gone in before.into_iter().filter(|dot| !after.contains(dot)) {
                // An own value that was not sent yet reaches nobody.
                let first = if gone.writer == writer && had_unsent { gone } else { Dot { writer, seq: last + 1 } };
                ledger.get_mut(&gone).expect("all values are in the ledger").replaced_by.push((first, end));
            }
            for entry in replica.entries().with_prefix(&prefix) {
                // Until it is sent, an own value changes under the same dot.
                for own in entry.siblings().filter(|value| value.dot.writer == writer) {
                    let replaced_by = ledger.remove(&own.dot).map(|old| old.replaced_by).unwrap_or_default();
                    let (key, value, has_ttl) = (entry.key.clone(), own.value.clone(), own.until < FOREVER);
                    ledger.insert(own.dot, Written { key, value, has_ttl, replaced_by });
                }
            }
            (end.seq > last).then_some(end)
        });
        written.flatten().map(|dot| (dot, false))
    }

    pub(super) fn check_entries(&self, i: NodeIndex, object: Object) -> Checked {
        let Some(replica) = self.world.replica(i, self.ids[object]) else { return Ok(()) };
        let now = self.world.now().mono;
        let (counted, listed) = (replica.visible_len(|| now), replica.list(now, &[]).count());
        if counted != listed {
            return Err(format!("n{i} counts {counted} keys in object {object}, but lists {listed}"));
        }
        self.entries.check(i, object, replica, self.has_damage())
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

/// Writes below an outer key of a nested collection. Half of the inner keys are contended, and the others make it grow.
fn write(replica: &mut Replica, now: Now, rng: &mut Rng, prefix: &[u8], has_ttls: bool) -> Option<u64> {
    let inner = if rng.chance(1, 2) { 0 } else { rng.below(20) as u8 };
    let (key, value) = ([prefix, &[inner]].concat(), rng.next_u64().to_le_bytes().repeat(rng.index(50)));
    let ttl = Some(Duration::from_millis(rng.below(3_000))).filter(|_| has_ttls && rng.chance(1, 4));
    let write = match (replica.settings().kind, rng.below(20)) {
        (_, 0) => Write::new(prefix, Operation::DeleteAll),
        (Kind::Counter, drawn) => Write::new(&key, Operation::Add(drawn as i64 - 5)),
        (_, 1..6) => Write::new(&key, Operation::Delete),
        (kind, _) => {
            let mut write =
                Write::new(&key, if kind == Kind::Map { Operation::Put(&value) } else { Operation::Insert });
            write.life = ttl;
            write
        }
    };
    replica.write_all(now, &[write], &mut Vec::new()).ok()
}

fn edit(replica: &mut Replica, now: Now, rng: &mut Rng) -> Option<u64> {
    let len = replica.text().ok()?.len();
    let at = rng.index(len + 1);
    if at < len && rng.chance(1, 4) {
        replica.delete_text(now, at..at + 1).ok()
    } else {
        replica.insert_text(now, at, &format!("{}", rng.below(1_000))).ok()
    }
}

pub(super) fn has_ttl(replica: &Replica) -> bool {
    replica.entries().after(None).flat_map(Entry::siblings).any(|value| value.until < FOREVER)
}

impl Ledger {
    /// A replica has exactly the values whose writes it knows, unless it knows what has replaced them. `has_damage`: a journal may
    /// have lost records, so that replicas have applied writes that their version vectors do not cover.
    fn check(&self, i: NodeIndex, object: Object, replica: &Replica, has_damage: bool) -> Checked {
        for (&dot, Written { key, value, has_ttl, replaced_by }) in &self.0[object] {
            let known = replica.known().of(key);
            let knows = |dot: Dot| dot.writer == replica.writer() || known.covers(dot);
            let found = replica.entries().get(key).and_then(|entry| entry.siblings().find(|found| found.dot == dot));
            let may_be_gone = *has_ttl || replaced_by.iter().any(|&(first, _)| has_damage || knows(first));
            let fault = match found {
                None if knows(dot) && !may_be_gone => "has lost",
                Some(found) if found.value != *value || (found.until < FOREVER) != *has_ttl => "has altered",
                Some(_) if !knows(dot) && !has_damage => "shows the unknown write",
                Some(_) if knows(dot) && replaced_by.iter().any(|&(_, last)| knows(last)) => "shows the deleted value",
                _ => continue,
            };
            return Err(format!("n{i} {fault} {dot:?} in object {object}"));
        }
        Ok(())
    }
}
