//! On-demand anti-entropy with one member, which reports its result to the caller.
//!
//! This replica first fetches everything that it lacks. The last page carries the peer's version vector. If the peer is
//! behind, it is told to fetch, and is then polled until it has everything that this replica had when the exchange
//! began.
//!
//! Background transfers are also reported, for observers.

use alloc::format;
use alloc::vec::Vec;

use super::peers::ReplicaPeer;
use crate::replication::version_vector::VersionVector;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};

/// The maximum number of concurrent exchanges that callers wait for.
pub const EXCHANGES_MAX: usize = 64;

/// The result of an anti-entropy exchange with one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exchange {
    /// The other member.
    pub member: NodeName,
    /// The number of events or collection entries received that were new to this node.
    pub received: u64,
    /// The number sent. A collection's background exchange may include entries that the other member already has.
    pub sent: u64,
    pub took: Duration,
}

/// Why an exchange has ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Broken {
    /// The member is dead, has left, or has closed the collection or log.
    Gone,
    /// The member does not answer.
    Silent,
}

/// A finished exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The id of the caller's exchange, or `None` for a background transfer.
    pub id: Option<u64>,
    /// The progress made, or `None` if the member was not found.
    pub exchange: Option<Exchange>,
    pub broken: Option<Broken>,
}

impl Ended {
    /// Converts this into the caller's result.
    pub fn result(self) -> Result<Exchange> {
        let Some(exchange) = self.exchange else {
            let text = "no such member has it open, as far as this node knows; nothing was exchanged";
            return Err(Error::new(Code::NotFound, text));
        };
        let (code, why) = match self.broken {
            None => return Ok(exchange),
            Some(Broken::Silent) => (Code::Timeout, "does not answer"),
            Some(Broken::Gone) => (Code::Unreachable, "is dead, has left, or has closed it"),
        };
        let Exchange { member, received, sent, .. } = exchange;
        Err(Error::new(
            code,
            format!("{member} {why}; the exchange stopped after receiving {received} and sending {sent}"),
        ))
    }
}

#[derive(Debug, Default)]
pub struct Exchanges {
    running: SortedMap<u64, Running>,
    last: u64,
    /// The transfers that this replica is serving: their start times and counts so far.
    served: SortedMap<RunId, (Instant, u64)>,
}

#[derive(Debug)]
struct Running {
    /// The member that the caller has named, or the one that was chosen.
    name: Option<NodeName>,
    /// `None` until the member is found.
    with: Option<RunId>,
    /// This replica's version vector at the start.
    goal: VersionVector,
    /// The peer's last reported version vector.
    theirs: VersionVector,
    began: Instant,
    received: u64,
    sent: u64,
    /// When to poll the member next or, until it is found, when to give up.
    until: Instant,
}

impl Running {
    fn end(self, id: u64, now: Instant, broken: Option<Broken>) -> Ended {
        let Running { name, received, sent, .. } = self;
        let member = name.filter(|_| self.with.is_some());
        let exchange = member.map(|member| Exchange { member, received, sent, took: now.since(self.began) });
        Ended { id: Some(id), exchange, broken }
    }
}

impl Exchanges {
    /// Starts an exchange and returns its id, or `None` if too many are running. `patience` is how long a member's
    /// metadata may be in flight.
    pub fn begin(
        &mut self,
        now: Instant,
        name: Option<NodeName>,
        goal: VersionVector,
        patience: Duration,
    ) -> Option<u64> {
        if self.running.len() == EXCHANGES_MAX {
            return None;
        }
        self.last += 1;
        let until = now + patience * 2;
        let theirs = VersionVector::default();
        let running = Running { name, with: None, goal, theirs, began: now, received: 0, sent: 0, until };
        self.running.insert(self.last, running);
        Some(self.last)
    }

    pub fn stop(&mut self, id: u64) {
        self.running.remove(&id);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.running.values().map(|running| running.until).min()
    }

    /// Whether a caller waits for an exchange with that member that began no later than `by`.
    pub fn is_with(&self, run: RunId, by: Instant) -> bool {
        self.running.values().any(|running| running.with == Some(run) && running.began <= by)
    }

    /// Resolves each exchange's member. `choose` picks one if the caller named none.
    pub fn find(&mut self, now: Instant, peers: &[ReplicaPeer], mut choose: impl FnMut() -> Option<RunId>) {
        for running in self.running.values_mut().filter(|running| running.with.is_none()) {
            let wanted = if running.name.is_none() { choose() } else { None };
            let is_it =
                |peer: &&ReplicaPeer| running.name.as_ref().map_or(Some(peer.run) == wanted, |n| *n == peer.name);
            if let Some(peer) = peers.iter().filter(|peer| peer.is_live).find(is_it) {
                (running.name, running.with, running.until) = (Some(peer.name.clone()), Some(peer.run), now);
            }
        }
    }

    /// Ends the exchanges whose members are gone, or were not found in time.
    pub fn end_broken(&mut self, now: Instant, peers: &[ReplicaPeer], ended: &mut Vec<Ended>) {
        let is_live = |run| peers.iter().any(|peer| peer.is_live && peer.run == run);
        let is_over = |running: &Running| running.with.map_or(running.until <= now, |run| !is_live(run));
        self.end(now, is_over, Some(Broken::Gone), ended);
        self.served.retain(|&run, _| is_live(run));
    }

    /// Ends the exchanges with a member that has not answered repeated requests.
    pub fn give_up(&mut self, now: Instant, from: RunId, broken: Option<Broken>, ended: &mut Vec<Ended>) {
        self.end(now, |running| running.with == Some(from), broken, ended);
    }

    fn end(
        &mut self,
        now: Instant,
        is_over: impl Fn(&Running) -> bool,
        broken: Option<Broken>,
        ended: &mut Vec<Ended>,
    ) {
        let over: Vec<u64> = self.running.iter().filter(|(_, running)| is_over(running)).map(|(&id, _)| id).collect();
        let over = over.into_iter().filter_map(|id| Some((id, self.running.remove(&id)?)));
        ended.extend(over.map(|(id, running)| running.end(id, now, broken)));
    }

    /// Returns a member that is due to be polled. It is polled again after `pause` unless there is progress.
    pub fn next(&mut self, now: Instant, pause: Duration) -> Option<RunId> {
        let due = self.running.values_mut().find(|running| running.with.is_some() && running.until <= now)?;
        due.until = now + pause;
        due.with
    }

    pub fn received(&mut self, now: Instant, from: RunId, count: u64, pause: Duration) {
        for running in self.running.values_mut().filter(|running| running.with == Some(from)) {
            running.received += count;
            running.until = now + pause;
        }
    }

    /// Handles a member's version vector, requested at `asked`. Returns whether the member lacks writes that an
    /// exchange must deliver. A vector requested before an exchange began may be stale, and cannot complete it.
    pub fn compared(
        &mut self,
        now: Instant,
        (from, asked): (RunId, Instant),
        theirs: &VersionVector,
        ended: &mut Vec<Ended>,
    ) -> bool {
        let is_done = |running: &Running| {
            running.with == Some(from) && running.began <= asked && theirs.covers_all(&running.goal)
        };
        self.end(now, is_done, None, ended);
        let mut lacks = false;
        for running in self.running.values_mut().filter(|running| running.with == Some(from)) {
            (running.theirs, lacks) = (theirs.clone(), true);
        }
        lacks
    }

    /// The member's last reported version vector, or `None` if no exchange with it is running.
    pub fn known_by(&self, run: RunId) -> Option<&VersionVector> {
        self.running.values().find(|running| running.with == Some(run)).map(|running| &running.theirs)
    }

    /// Records a page sent to a member. After the last page, the member is soon polled to check that it has everything.
    pub fn served(
        &mut self,
        now: Instant,
        to: &ReplicaPeer,
        (count, is_last): (u64, bool),
        patience: Duration,
        ended: &mut Vec<Ended>,
    ) {
        let mut is_awaited = false;
        for running in self.running.values_mut().filter(|running| running.with == Some(to.run)) {
            running.sent += count;
            // The member has to store the events first.
            running.until = now + if is_last && count > 0 { patience / 8 } else { patience * 4 };
            is_awaited = true;
        }
        let (began, before) = self.served.get(&to.run).copied().unwrap_or((now, 0));
        let sent = before + count;
        if !is_last {
            self.served.insert(to.run, (began, sent));
            return;
        }
        self.served.remove(&to.run);
        if sent > 0 && !is_awaited {
            let exchange = Exchange { member: to.name.clone(), received: 0, sent, took: now.since(began) };
            ended.push(Ended { id: None, exchange: Some(exchange), broken: None });
        }
    }

    /// Reports a fetch that has finished or was abandoned. Returns `None` while a caller waits for an exchange with
    /// that member, because its result includes this fetch.
    pub fn fetched(
        &self,
        now: Instant,
        from: &ReplicaPeer,
        (began, received): (Instant, u64),
        broken: Option<Broken>,
    ) -> Option<Ended> {
        let exchange = Exchange { member: from.name.clone(), received, sent: 0, took: now.since(began) };
        (!self.is_with(from.run, now)).then_some(Ended { id: None, exchange: Some(exchange), broken })
    }
}
