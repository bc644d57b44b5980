//! Comparing with one other member at once, for a caller who wants to know what came of it.
//!
//! The member is asked for everything that is missing here. With its last page it says what it has. If it lacks something, it is told so,
//! and fetches that. Then it is asked again, until it has all that this member had when the exchange began.
//!
//! What members fetch from each other without a caller is reported as well, for those who watch.

use alloc::format;
use alloc::vec::Vec;

use super::peers::ReplicaPeer;
use crate::replication::version_vector::VersionVector;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};

/// How many exchanges callers may wait for at the same time.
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
    /// The member is dead, has left, or has closed it.
    Gone,
    /// The member does not answer.
    Silent,
}

/// An exchange is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The number of the caller's exchange; `None`: nobody has called.
    pub id: Option<u64>,
    /// What was exchanged until then. `None`: the member was not found.
    pub exchange: Option<Exchange>,
    pub broken: Option<Broken>,
}

impl Ended {
    /// What the caller gets.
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
    /// Members that fetch something from this one.
    served: SortedMap<RunId, (Instant, u64)>,
}

#[derive(Debug)]
struct Running {
    /// The member that the caller has named, or the one that was chosen.
    name: Option<NodeName>,
    /// `None`: it was not found yet.
    with: Option<RunId>,
    /// What this member had at the beginning.
    goal: VersionVector,
    /// What the other one had when it last said so.
    theirs: VersionVector,
    began: Instant,
    received: u64,
    sent: u64,
    /// When the member is asked. Before it was found: when it is given up.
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
    /// `patience`: how long news of a member may be on its way. `None`: there are too many already.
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

    /// Whether a caller waits for an exchange with that member which had begun by then.
    pub fn is_with(&self, run: RunId, by: Instant) -> bool {
        self.running.values().any(|running| running.with == Some(run) && running.began <= by)
    }

    /// Looks for the members that callers want. `choose` finds one for those who named none.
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

    /// A member was asked again and again, and did not answer.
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

    /// A member that has to be asked now. It is asked again after `pause`, if nothing happens until then.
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

    /// A member has said all that it has. Returns whether it lacks something that an exchange is to bring it. `asked`: when it was asked.
    /// What it had before an exchange says nothing about what it has now.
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

    /// What a member had before the exchange with it; `None`: there is none.
    pub fn known_by(&self, run: RunId) -> Option<&VersionVector> {
        self.running.values().find(|running| running.with == Some(run)).map(|running| &running.theirs)
    }

    /// A page went to a member that fetches what it lacks. With the last one, the member is asked soon whether it has everything.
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

    /// This member has fetched what it lacked, or has given up. `None` while a caller waits for an exchange with that member, because its
    /// result has this as well.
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
