//! Leader election, and change handlers for agreed keys.
//!
//! The voters report other leaders, but only this node's own claim proves that it leads: the claim expires with its
//! lease, even during a partition.
//!
//! A candidate can have an eligibility condition, which is evaluated whenever this member's metadata changes. An
//! ineligible node has no claim, and still learns who leads.

use std::sync::Arc;
use std::time::Duration;

use super::candidacy::State;
use super::locks::Claimed;
use super::outages::Outages;
use super::watch::KeyChanges;
use super::{AgreedEntry, AgreedKeys};
use crate::api::handlers::WatchHandler;
use crate::api::metadata::ViewWatch;
use crate::delivery::callbacks::WatchFn;
use crate::delivery::cancel::{CancelGuard, cancelable};
use crate::delivery::task::sleep;
use crate::delivery::watch::{Note, WatchQueue};
use crate::node::Shared;
use crate::types::NodeState;
use bruit_os::clock;
use bruit_proto::blob::Blob;
use bruit_proto::consensus::calls::candidacy::Step;
use bruit_proto::engine::Claim;
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::view::{Member, Meta};

/// A notification for an [`AgreedKeys::on_change`] handler.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AgreedChange {
    /// The key was written, or its holders changed.
    Put(AgreedEntry),
    /// The key has neither a value nor a holder.
    Gone(Vec<u8>),
    /// The initial snapshot is complete, or the handler has caught up after [`AgreedChange::Stale`].
    Ready,
    /// No majority of the voters has answered for a lease, so changes may be missing. Only edition 2 reports this.
    Stale,
}

/// The leader of an election, as far as this node knows.
#[derive(Clone)]
#[non_exhaustive]
pub enum Leader {
    /// This node, for as long as [`Claimed::check`] succeeds, with its fencing token.
    Me(Arc<Claimed>, u64),
    /// Another member, with its fencing token.
    Other(NodeName, u64),
    /// There is no leader, or under edition 2, this node is cut off from the voters.
    Nobody,
}

/// Decides whether this member may lead.
type MayLead = Box<dyn FnMut(&Member) -> bool + Send>;

impl AgreedKeys {
    /// Calls a handler with the keys that start with `prefix`, then [`AgreedChange::Ready`], then every change. A slow
    /// handler gets only the latest state of each key. [`Node::unsubscribe`](crate::Node::unsubscribe) removes it.
    pub fn on_change(&self, prefix: &[u8], mut f: Box<dyn FnMut(AgreedChange) + Send>) -> Result<u64> {
        self.handle(prefix, |queue| {
            let (watch, mut is_ready) = (self.watch_with(queue.clone(), true)?, false);
            // An outage may have begun already.
            queue.note_news();
            Ok(Box::new(move || {
                let change = match watch.pop() {
                    Some(Note::Key(key)) => match watch.keys.get_local(&key) {
                        Ok(entry) => entry.map_or_else(|| AgreedChange::Gone(key.to_vec()), AgreedChange::Put),
                        // The node is stopping.
                        Err(_) => return,
                    },
                    Some(Note::Ready) => {
                        watch.outages.take_recovery();
                        is_ready = true;
                        AgreedChange::Ready
                    }
                    Some(_) if watch.outages.check().is_err() => AgreedChange::Stale,
                    Some(_) if is_ready && watch.outages.take_recovery() => AgreedChange::Ready,
                    _ => return,
                };
                f(change);
            }))
        })
    }

    /// Joins the leader election for `key`, and calls `f` whenever the leader changes or there is none. If this node
    /// loses the leadership, it becomes a candidate again. [`Node::unsubscribe`](crate::Node::unsubscribe) withdraws it
    /// and steps down.
    ///
    /// Fails like [`AgreedKeys::claim`].
    pub fn stand(&self, key: &[u8], f: Box<dyn FnMut(Leader) + Send>) -> Result<u64> {
        self.stand_with(key, 0, f)
    }

    /// Like [`AgreedKeys::stand`], with a priority: a vacant leadership goes to the candidate with the highest. The
    /// current leader is never preempted.
    pub fn stand_with(&self, key: &[u8], priority: u32, f: Box<dyn FnMut(Leader) + Send>) -> Result<u64> {
        self.stand_under(key, priority, None, f)
    }

    /// Like [`AgreedKeys::stand_with`], but this node is a candidate only while `may_lead` returns true for it. The
    /// predicate runs during this call, and on `f`'s thread after each change to this node's metadata.
    ///
    /// When a leader becomes ineligible, `f` is first called with no leader, and the node steps down after `f` returns.
    /// `f` also reports leaders while this node is not a candidate.
    ///
    /// ```no_run
    /// use bruit_core::{Node, view::Filter};
    /// # fn f(node: &Node) -> bruit_proto::Result<()> {
    /// let databases = Filter::new(&["role=db"])?;
    /// let may_lead = Box::new(move |me: &_| databases.matches(me));
    /// node.agreed("writer")?.stand_if(b"", 0, may_lead, Box::new(|leader| { /* … */ }))?;
    /// # Ok(()) }
    /// ```
    pub fn stand_if(
        &self,
        key: &[u8],
        priority: u32,
        may_lead: Box<dyn FnMut(&Member) -> bool + Send>,
        f: Box<dyn FnMut(Leader) + Send>,
    ) -> Result<u64> {
        self.stand_under(key, priority, Some(may_lead), f)
    }

    fn stand_under(
        &self,
        key: &[u8],
        priority: u32,
        may_lead: Option<MayLead>,
        f: Box<dyn FnMut(Leader) + Send>,
    ) -> Result<u64> {
        let how = Claim { priority, ..Claim::default() };
        self.handle(key, |queue| {
            let mut condition = may_lead.map(|may_lead| Condition {
                may_lead,
                meta: None,
                holds: false,
                notes: ViewWatch::new(self.node(), queue),
            });
            let stands = condition.as_mut().is_none_or(|condition| condition.holds(self.node()));
            let claim = if stands { Some(Arc::new(self.claim_for(key, how, Some(queue.clone()))?)) } else { None };
            let watch = self.watch_with(queue.clone(), false)?;
            // Another member may lead already, and then nothing changes.
            queue.push(0, Note::Key(Blob::new(key)));
            let (keys, queue, state) = (watch.keys.clone(), queue.clone(), State::new(claim));
            let mut candidate =
                Candidate { keys, how, condition, watch, queue, state, retry: None, last: (None, 0), f };
            Ok(Box::new(move || candidate.next()))
        })
    }

    /// Returns the member that leads according to the local copy, unless an outage is being reported. The copy may
    /// still name this node after its claim has ended, so that name is skipped.
    #[doc(hidden)]
    pub fn other_leader(&self, key: &[u8]) -> Result<Option<(NodeName, u64)>> {
        let (entry, me) = (self.read(key, |found, wanted| found == wanted)?.pop(), self.node().name());
        let other = entry.and_then(|entry| entry.holders.into_iter().find(|(name, _)| *name != me));
        Ok(other.filter(|_| Outages::of(self.node()).check().is_ok()))
    }

    /// Registers a handler that is called for each note in a queue.
    fn handle(&self, prefix: &[u8], make: impl FnOnce(&Arc<WatchQueue>) -> Result<WatchFn>) -> Result<u64> {
        let node = self.node();
        node.check()?;
        node.start_dispatcher()?;
        let (handler, ready) = WatchHandler::new(node);
        let queue = Arc::new(WatchQueue::new(prefix, ready));
        let id = handler.register(0, &queue, make(&queue)?)?;
        queue.announce();
        Ok(id)
    }
}

struct Candidate {
    keys: AgreedKeys,
    how: Claim,
    condition: Option<Condition>,
    watch: KeyChanges,
    queue: Arc<WatchQueue>,
    /// Has no claim while this node is ineligible.
    state: State,
    /// The timer that queues a note after a refusal.
    retry: Option<CancelGuard>,
    /// The last leader that was reported.
    last: (Option<NodeName>, u64),
    f: Box<dyn FnMut(Leader) + Send>,
}

/// Decides whether this node is a candidate.
struct Condition {
    may_lead: MayLead,
    /// The metadata that `may_lead` last evaluated.
    meta: Option<Arc<Meta>>,
    holds: bool,
    notes: ViewWatch,
}

impl Condition {
    fn holds(&mut self, node: &Arc<Shared>) -> bool {
        // A node that is stopping does not stand.
        let Some(me) = node.peek(|live| live.engine.local()) else { return false };
        if self.meta.as_ref() != Some(&me.meta) {
            self.meta = Some(me.meta.clone());
            // If the predicate panics, the node is ineligible, and steps down in the next call.
            self.holds = false;
            self.notes.renotify();
            self.holds = (self.may_lead)(&me);
        }
        self.holds
    }
}

impl Candidate {
    /// Handles one note: a change of the key, the claim or the metadata, or the retry timer.
    fn next(&mut self) {
        if self.watch.pop().is_none() {
            return;
        }
        if self.condition.as_mut().is_some_and(|condition| !condition.holds(self.keys.node())) {
            let claim = self.state.withdraw();
            self.report(self.other());
            // The application has stopped leading, so another member may begin.
            if let Some(claim) = claim {
                // An error means that the node is stopping.
                let _ = claim.cancel();
            }
            return;
        }
        self.state.retry_now();
        let mut step = self.state.poll(clock::mono());
        if step == Step::Claim {
            let claim = self.keys.claim_for(self.queue.prefix(), self.how, Some(self.queue.clone()));
            step = self.state.on_claim(clock::mono(), claim.map(Arc::new));
        }
        self.retry = if let Step::Sleep(time) = step { self.schedule_retry(time) } else { None };
        self.report(match (step, self.state.claim()) {
            (Step::Lead(fence), Ok(claim)) => Leader::Me(claim.clone(), fence),
            _ => self.other(),
        });
    }

    /// The cause of a refusal can go away without any change to the key.
    fn schedule_retry(&self, time: Duration) -> Option<CancelGuard> {
        let (node, queue) = (self.keys.node(), self.queue.clone());
        if node.state() != NodeState::Running {
            return None;
        }
        node.delivery
            .tasks
            .start()
            .inspect_err(|e| node.warn(format!("a candidate cannot retry its claim: {e}")))
            .ok()?;
        let (guard, timer) = cancelable(sleep(time));
        node.delivery.tasks.spawn(Box::pin(async move {
            if timer.await.is_some() && queue.note_news() {
                queue.announce();
            }
        }));
        Some(guard)
    }

    fn report(&mut self, leader: Leader) {
        let now = match &leader {
            Leader::Me(_, fence) => (Some(self.keys.node().name()), *fence),
            Leader::Other(name, fence) => (Some(name.clone()), *fence),
            Leader::Nobody => (None, 0),
        };
        if self.last != now {
            self.last = now;
            (self.f)(leader);
        }
    }

    fn other(&self) -> Leader {
        let other = self.keys.other_leader(self.queue.prefix()).ok().flatten();
        other.map_or(Leader::Nobody, |(name, fence)| Leader::Other(name, fence))
    }
}
