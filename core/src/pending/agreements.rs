//! The claims, operations, read barriers and watches that wait for decisions of the Raft voters.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::sync::{Arc, OnceLock};

use super::Wake;
use crate::delivery::notifier::Notifier;
use crate::delivery::oneshot::Sender;
use crate::delivery::watch::{Note, WatchQueue};
use bruit_os::lock::Mutex;
pub(crate) use bruit_proto::application::claims::refused;
use bruit_proto::blob::Blob;
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::outbox::{Agreed, Outbox};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Instant, Now};
use bruit_proto::wire::agreement::{Answer, Bytes, Found, Refusal};

#[derive(Default)]
pub(crate) struct Agreements {
    claims: SortedMap<u64, Claimant>,
    /// Writes, releases and hand-overs that await their result.
    acts: SortedMap<u64, Sender<Option<Answer>>>,
    lookups: SortedMap<u64, Reader>,
    /// The local copies, by namespace prefix.
    copies: SortedMap<Bytes, LocalCopy>,
    /// Callers that wait for a change of the voters.
    voter_waiters: Vec<Sender<()>>,
    /// `stop` calls that wait for the application's work under a claim.
    stoppers: Vec<crossbeam_channel::Sender<()>>,
    /// The lease's expiry, in nanoseconds of the monotonic clock. Handles read it without a lock.
    valid_until: Arc<AtomicU64>,
}

/// The recipient of a linearizable read.
pub(crate) struct Reader {
    /// Gets `None` if a voter's protocol lacks the read.
    pub result: Sender<Option<Found>>,
    /// The queue of a watch from a revision.
    pub queue: Option<Arc<WatchQueue>>,
}

/// The state of one claim, which its handle reads without a lock.
#[derive(Default)]
pub(crate) struct ClaimState {
    /// The fencing token, or 0 before the grant.
    pub fence: AtomicU64,
    /// The member that held the key at the last report. Only error messages read it.
    pub blocker: Mutex<Option<NodeName>>,
    /// The claim is being handed over, and the voters have not answered yet.
    pub is_moving: AtomicBool,
    /// Why the claim has ended.
    pub end: OnceLock<Error>,
    /// The voters refused the claim because they grant nothing yet, not because the key is held.
    pub is_premature: AtomicBool,
    /// The node has left or stopped, so no grant will come.
    pub is_withdrawn: AtomicBool,
    pub notifier: Arc<Notifier>,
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
    state: Arc<ClaimState>,
    /// The queue of a candidate in an election.
    queue: Option<Arc<WatchQueue>>,
}

impl Claimant {
    fn wake(&self, wakes: &mut Vec<Wake>) {
        wakes.push(Wake::Claim(self.state.notifier.clone()));
        let called = self.queue.iter().filter(|queue| queue.push(0, Note::Key(Blob::new(queue.prefix()))));
        wakes.extend(called.map(|queue| Wake::Watch(queue.clone())));
    }
}

impl Agreements {
    /// Returns the lease's expiry, for the claim's handle.
    pub fn add_claim(&mut self, claim: u64, state: Arc<ClaimState>, queue: Option<Arc<WatchQueue>>) -> Arc<AtomicU64> {
        self.claims.insert(claim, Claimant { state, queue });
        self.valid_until.clone()
    }

    pub fn remove_claim(&mut self, claim: u64) -> Option<Claimant> {
        self.claims.remove(&claim)
    }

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

    /// Starts replicating a namespace, and counts one more handle of it unless `is_counted` is set already.
    pub fn begin_copy(
        &mut self,
        engine: &mut Engine,
        now: Now,
        prefix: &Bytes,
        is_counted: &OnceLock<()>,
        out: &mut Outbox,
    ) -> Result<()> {
        if !self.copies.contains_key(prefix) {
            engine.watch_agreed(now, prefix, out)?;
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

    pub fn add_stopper(&mut self, waiter: crossbeam_channel::Sender<()>) {
        self.stoppers.push(waiter);
    }

    pub fn take_stoppers(&mut self) -> Vec<crossbeam_channel::Sender<()>> {
        std::mem::take(&mut self.stoppers)
    }

    /// Publishes the lease's expiry to the handles. Runs in each turn.
    pub fn note_lease(&self, until: Option<Instant>) {
        self.valid_until.store(until.map_or(0, Instant::as_nanos), Release);
    }

    /// Applies a decision of the voters.
    pub fn on_agreed(&mut self, agreed: Agreed, wakes: &mut Vec<Wake>) {
        match agreed {
            Agreed::Granted { claim, fence } => {
                if let Some(claimant) = self.claims.get(&claim) {
                    claimant.state.fence.store(fence, Release);
                    claimant.wake(wakes);
                }
            }
            Agreed::Blocked { claim, holder } => {
                if let Some(claimant) = self.claims.get(&claim) {
                    *claimant.state.blocker.lock() = Some(holder);
                }
            }
            Agreed::Kept { claim } => {
                if let Some(claimant) = self.claims.get(&claim) {
                    claimant.state.is_moving.store(false, Release);
                    claimant.wake(wakes);
                }
            }
            Agreed::Refused { claim, answer } => {
                if let (Some(claimant), Answer::Refused(Refusal::Resting)) = (self.claims.get(&claim), &answer) {
                    claimant.state.is_premature.store(true, Release);
                }
                self.end(claim, refused(answer), wakes);
            }
            Agreed::Lost { claim } => {
                let text = "the claim has ended: it was handed over, this node was cut off from the voters for longer than a \
                            lease, or another quorum group has taken over";
                self.end(claim, Error::new(Code::Lost, text), wakes);
            }
            Agreed::Withdrawn { claim } => {
                let is_granted = |claimant: &Claimant| claimant.state.fence.load(Acquire) > 0;
                if self.claims.get(&claim).is_some_and(is_granted) {
                    self.end(
                        claim,
                        Error::new(Code::Lost, "the claim has ended: this node has left or stopped"),
                        wakes,
                    );
                }
                if let Some(Claimant { state, .. }) = self.claims.remove(&claim) {
                    state.is_withdrawn.store(true, Release);
                    wakes.push(Wake::Claim(state.notifier.clone()));
                }
            }
            Agreed::Found { number, found } => {
                let Some(Reader { result, queue }) = self.lookups.remove(&number) else { return };
                result.send(found);
                wakes.extend(queue.filter(|queue| queue.note_news()).map(Wake::Watch));
            }
            // The engine has warned.
            Agreed::EphemeralsLost => {}
            Agreed::Flush => wakes.push(Wake::VoterStore),
            Agreed::Witness { run, process } => wakes.push(Wake::Witness(run, process)),
            Agreed::SetAside { generation, entries } => wakes.push(Wake::SetAside(generation, entries)),
            Agreed::Voters => wakes.extend(self.voter_waiters.drain(..).map(Wake::Agreed)),
            Agreed::Done { number, answer } => {
                self.acts.remove(&number).into_iter().for_each(|waiter| waiter.send(answer));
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

    fn end(&mut self, claim: u64, mut why: Error, wakes: &mut Vec<Wake>) {
        if let Some(claimant) = self.claims.remove(&claim) {
            if let Some(holder) = claimant.state.blocker.lock().as_ref().filter(|_| why.code == Code::Busy) {
                why.text = format!("{} ({holder})", why.text);
            }
            let _ = claimant.state.end.set(why);
            claimant.wake(wakes);
        }
    }
}

impl Drop for Agreements {
    fn drop(&mut self) {
        self.valid_until.store(0, Release);
        for Claimant { state, .. } in self.claims.values() {
            state.is_withdrawn.store(true, Release);
            state.notifier.notify();
        }
        self.copies.values().flat_map(|copy| &copy.watches).for_each(|queue| queue.close());
        self.lookups.values().flat_map(|reader| &reader.queue).for_each(|queue| queue.close());
    }
}
