//! Writes to collections, and checks their entries and their journals.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{Checked, KINDS, LOG, NAME, Object, Trial};
use crate::NodeIndex;
use crate::world::FlushHook;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::rng::{Rng, mix};

/// The entries of the map and the set. No key is written twice, so its fate follows from what a replica knows.
#[derive(Default)]
pub(super) struct Ledger(Vec<Entry>);

struct Entry {
    object: Object,
    key: String,
    written: Dot,
    deletions: Vec<Dot>,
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
    states: BTreeSet<u64>,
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
        let inspect = |replica: &Replica| {
            (state, known) = (digest(replica), replica.known().common().clone());
            entries = self.entries.check(i, object, replica);
        };
        if let Err(error) = self.world.open_named_collection(i, (KINDS[object], NAME), self.plan.tuning(), inspect) {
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
        let (rng, ledger) = (&mut self.rng, &mut self.entries.0);
        let written = self.world.use_replica(i, self.ids[object], |replica, now| {
            let writer = replica.writer();
            let (key, victim) = (format!("k{}", ledger.len()), rng.index(ledger.len().max(1)));
            let seq = match KINDS[object] {
                Kind::Counter => replica.add(now, &[rng.below(3) as u8], 1).ok()?,
                Kind::Text => {
                    let len = replica.text().ok()?.len();
                    let at = rng.index(len + 1);
                    let is_deletion = at < len && rng.chance(1, 4);
                    if is_deletion { replica.delete_text(now, at..at + 1) } else { replica.insert_text(now, at, &key) }
                        .ok()?
                }
                _ if ledger.get(victim).is_some_and(|entry| entry.object == object) && rng.chance(1, 2) => {
                    let seq = replica.delete(now, ledger[victim].key.as_bytes()).ok()??;
                    ledger[victim].deletions.push(Dot { writer, seq });
                    seq
                }
                kind => {
                    let seq = match kind {
                        Kind::Map => replica.put(now, key.as_bytes(), key.repeat(rng.index(100)).as_bytes(), None),
                        _ => replica.insert(now, key.as_bytes(), None),
                    };
                    let written = Dot { writer, seq: seq.ok()? };
                    ledger.push(Entry { object, key, written, deletions: Vec::new() });
                    written.seq
                }
            };
            Some(Dot { writer, seq })
        });
        written.flatten().map(|dot| (dot, false))
    }

    pub(super) fn check_entries(&self, i: NodeIndex) -> Checked {
        let replica = |i, object: Object| self.world.replica(i, self.ids[object]).expect("all have converged");
        let text = |i| replica(i, LOG - 1).text().map(|text| text.read(0..text.len())).ok();
        if text(i) != text(0) {
            return Err(format!("n{i} and n0 show different texts"));
        }
        (0..LOG).try_for_each(|object| self.entries.check(i, object, replica(i, object)))
    }
}

impl Ledger {
    /// A replica shows each key whose write it knows unless somebody has deleted it, and none whose deletion it knows.
    fn check(&self, i: NodeIndex, object: Object, replica: &Replica) -> Checked {
        for Entry { key, written, deletions, .. } in self.0.iter().filter(|entry| entry.object == object) {
            let (known, is_shown) =
                (replica.known().of(key.as_bytes()), replica.entries().get(key.as_bytes()).is_some());
            if !is_shown && known.covers(*written) && deletions.is_empty() {
                return Err(format!("n{i} has lost {key} of object {object}, which nobody has deleted"));
            }
            if is_shown && known.covers(*written) && deletions.iter().any(|&deletion| known.covers(deletion)) {
                return Err(format!("n{i} shows {key} of object {object}, although it knows its deletion"));
            }
        }
        Ok(())
    }
}
