//! The claims, operations, read barriers and watches that wait for decisions of the Raft voters.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use super::Wake;
use crate::delivery::notifier::Notifier;
use crate::delivery::oneshot;
use crate::delivery::oneshot::Sender;
use crate::delivery::watch::{Note, WatchQueue};
use bruit_proto::blob::Blob;
use bruit_proto::consensus::calls::claims::{Claims, Update};
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::outbox::{Agreed, Outbox};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Instant, Now};
use bruit_proto::wire::agreement::{Answer, Bytes, Found};

#[derive(Default)]
pub(crate) struct Agreements {
    pub claims: Claims<Claimant>,
    /// Writes, releases and hand-overs that await their result.
    acts: SortedMap<u64, Sender<Option<Answer>>>,
    lookups: SortedMap<u64, Reader>,
    /// The local copies, by namespace prefix.
    copies: SortedMap<Bytes, LocalCopy>,
    /// The number of outages so far, and for the watches, the number of the current one or 0.
    outages: u64,
    outage: Arc<AtomicU64>,
    /// Callers that wait for a change of the voters.
    voter_waiters: Vec<Sender<()>>,
    /// `stop` calls that wait for the application's work under a claim.
    stoppers: Vec<oneshot::Sender<()>>,
}

/// The recipient of a linearizable read.
pub(crate) struct Reader {
    /// Gets `None` if a voter's protocol lacks the read.
    pub result: Sender<Option<Found>>,
    /// The queue of a watch from a revision.
    pub queue: Option<Arc<WatchQueue>>,
}

#[derive(Default)]
struct LocalCopy {
    handles: usize,
    /// Read barriers, each with its start time.
    refreshers: Vec<(Instant, Sender<()>)>,
    watches: Vec<Arc<WatchQueue>>,
    /// Watches that have not reported the end of their initial snapshot yet.
    unready: Vec<(Instant, Arc<WatchQueue>)>,
}

/// The recipients of a claim's changes.
pub(crate) struct Claimant {
    pub notifier: Arc<Notifier>,
    /// The queue of a candidate in an election.
    pub queue: Option<Arc<WatchQueue>>,
}

impl Agreements {
    /// `waiter` gets the result of the operation `number`, or `None` if its outcome is unknown.
    pub fn add_operation(&mut self, number: u64, waiter: Sender<Option<Answer>>) {
        self.acts.insert(number, waiter);
    }

    pub fn forget_operation(&mut self, engine: &mut Engine, number: u64) {
        if self.acts.remove(&number).is_some() {
            engine.forget_act(number);
        }
    }

    pub fn add_lookup(&mut self, number: u64, reader: Reader) {
        self.lookups.insert(number, reader);
    }

    pub fn forget_lookup(&mut self, engine: &mut Engine, number: u64) {
        self.lookups.remove(&number);
        engine.forget_lookup(number);
    }

    /// Ends the long poll that feeds `queue`.
    pub fn forget_feed(&mut self, engine: &mut Engine, queue: &Arc<WatchQueue>) {
        let feeds = |reader: &Reader| reader.queue.as_ref().is_some_and(|other| Arc::ptr_eq(other, queue));
        let number = self.lookups.iter().find(|(_, reader)| feeds(reader)).map(|(&number, _)| number);
        number.into_iter().for_each(|number| self.forget_lookup(engine, number));
    }

    pub fn outage(&self) -> Arc<AtomicU64> {
        self.outage.clone()
    }

    /// Starts replicating a namespace, and counts one more handle of it unless `is_counted` is set already.
    pub fn begin_copy(
        &mut self,
        engine: &mut Engine,
        now: Now,
        (prefix, is_namespace): (&Bytes, bool),
        is_counted: &OnceLock<()>,
        out: &mut Outbox,
    ) -> Result<()> {
        if !self.copies.contains_key(prefix) {
            // The changes in part of a namespace would reach its watches twice.
            engine.copy_agreed(now, prefix, is_namespace, out)?;
        }
        if is_counted.set(()).is_ok() {
            self.copies.entry(prefix.clone()).or_default().handles += 1;
        }
        Ok(())
    }

    /// Drops one handle of a namespace. The last one stops the replication.
    pub fn end_copy(&mut self, engine: &mut Engine, prefix: &Bytes) {
        let Some(copy) = self.copies.get_mut(prefix) else { return };
        copy.handles -= 1;
        if copy.handles == 0 {
            self.copies.remove(prefix);
            engine.unwatch_agreed(prefix);
        }
    }

    /// Starts a read barrier.
    pub fn refresh(&mut self, engine: &mut Engine, now: Now, prefix: &Bytes, waiter: Sender<()>, out: &mut Outbox) {
        self.copies.entry(prefix.clone()).or_default().refreshers.push((now.mono, waiter));
        engine.refresh_agreed(now, out);
    }

    pub fn add_watch(&mut self, prefix: &Bytes, queue: &Arc<WatchQueue>) {
        self.copies.entry(prefix.clone()).or_default().watches.push(queue.clone());
    }

    /// Queues the existing keys for a watch. [`Note::Ready`] follows after a read barrier.
    pub fn begin_snapshot(
        &mut self,
        engine: &mut Engine,
        now: Now,
        prefix: &Bytes,
        queue: &Arc<WatchQueue>,
        out: &mut Outbox,
    ) {
        let keys = engine.agreed(prefix).map(|entry| &entry.key[prefix.len()..]);
        keys.filter(|key| key.starts_with(queue.prefix())).for_each(|key| _ = queue.push(0, Note::Key(Blob::new(key))));
        self.copies.entry(prefix.clone()).or_default().unready.push((now.mono, queue.clone()));
        engine.refresh_agreed(now, out);
    }

    pub fn remove_watch(&mut self, prefix: &Bytes, queue: &Arc<WatchQueue>) {
        if let Some(copy) = self.copies.get_mut(prefix) {
            copy.watches.retain(|other| !Arc::ptr_eq(other, queue));
            copy.unready.retain(|(_, other)| !Arc::ptr_eq(other, queue));
        }
    }

    pub fn add_voter_waiter(&mut self, waiter: Sender<()>) {
        self.voter_waiters.push(waiter);
    }

    /// Removes the voter waiters that have given up.
    pub fn prune_voter_waiters(&mut self) {
        self.voter_waiters.retain(Sender::is_awaited);
    }

    pub fn add_stopper(&mut self, waiter: oneshot::Sender<()>) {
        self.stoppers.push(waiter);
    }

    pub fn take_stoppers(&mut self) -> Vec<oneshot::Sender<()>> {
        std::mem::take(&mut self.stoppers)
    }

    /// Publishes the lease's expiry to the handles. Runs in each turn.
    pub fn note_lease(&self, until: Option<Instant>) {
        self.claims.note_lease(until);
    }

    /// Applies a decision of the voters.
    pub fn on_agreed(&mut self, agreed: Agreed, wakes: &mut Vec<Wake>) {
        match agreed {
            Agreed::Granted { .. }
            | Agreed::Blocked { .. }
            | Agreed::Kept { .. }
            | Agreed::Refused { .. }
            | Agreed::Lost { .. }
            | Agreed::Withdrawn { .. } => {
                let Some(Update { state, waiter, .. }) = self.claims.on_agreed(&agreed) else { return };
                wakes.push(Wake::Claim(waiter.notifier.clone()));
                // The withdrawal of a pending claim does not change the leader.
                let queue = waiter.queue.iter().filter(|_| !state.is_withdrawn());
                let called = queue.filter(|queue| queue.push(0, Note::Key(Blob::new(queue.prefix()))));
                wakes.extend(called.map(|queue| Wake::Watch(queue.clone())));
            }
            Agreed::Found { number, found } => {
                let Some(Reader { result, queue }) = self.lookups.remove(&number) else { return };
                result.send(found);
                wakes.extend(queue.filter(|queue| queue.note_news()).map(Wake::Watch));
            }
            // The engine has warned.
            Agreed::EphemeralsLost => {}
            Agreed::Stale(is_stale) => {
                self.outages += u64::from(is_stale);
                self.outage.store(if is_stale { self.outages } else { 0 }, Relaxed);
                let feeds = self.lookups.values().flat_map(|reader| &reader.queue);
                let queues = self.copies.values().flat_map(|copy| &copy.watches).chain(feeds);
                wakes.extend(queues.filter(|queue| queue.note_news()).cloned().map(Wake::Watch));
            }
            Agreed::Resting { left, is_first } => {
                self.claims.on_agreed(&agreed);
                wakes.extend(is_first.then_some(Wake::FirstLease(left)));
            }
            Agreed::Flush => wakes.push(Wake::VoterStore),
            Agreed::Witness { run, process } => wakes.push(Wake::Witness(run, process)),
            Agreed::SetAside { generation, entries } => wakes.push(Wake::SetAside(generation, entries)),
            Agreed::Voters => wakes.extend(self.voter_waiters.drain(..).map(Wake::Agreed)),
            Agreed::Done { number, answer } => {
                if let Some(waiter) = self.acts.remove(&number) {
                    waiter.send(answer);
                }
            }
            Agreed::Current { prefix, since } => {
                let Some(copy) = self.copies.get_mut(&prefix) else { return };
                let (ready, wait) = copy.refreshers.drain(..).partition(|(began, _)| *began <= since);
                copy.refreshers = wait;
                wakes.extend(Vec::from_iter::<Vec<_>>(ready).into_iter().map(|(_, waiter)| Wake::Agreed(waiter)));
                let (ready, wait) = copy.unready.drain(..).partition(|(began, _)| *began <= since);
                copy.unready = wait;
                let ready = Vec::from_iter::<Vec<_>>(ready).into_iter().map(|(_, queue)| queue);
                wakes.extend(ready.filter(|queue| queue.push(0, Note::Ready)).map(Wake::Watch));
            }
            Agreed::Changed(entry) => {
                for (prefix, copy) in self.copies.iter().filter(|(prefix, _)| entry.key.starts_with(prefix)) {
                    let key = &entry.key[prefix.len()..];
                    let note = Note::Key(Blob::new(key));
                    let watches = copy.watches.iter().filter(|queue| key.starts_with(queue.prefix()));
                    let called = watches.filter(|queue| queue.push(entry.version, note.clone()));
                    wakes.extend(called.map(|queue| Wake::Watch(queue.clone())));
                }
            }
        }
    }
}

impl Drop for Agreements {
    fn drop(&mut self) {
        self.claims.close(|claimant| claimant.notifier.notify());
        self.copies.values().flat_map(|copy| &copy.watches).for_each(|queue| queue.close());
        self.lookups.values().flat_map(|reader| &reader.queue).for_each(|queue| queue.close());
    }
}
