//! A client's calls. Each goes to one store, and to the next one if that is silent.

use alloc::sync::{Arc, Weak};
use alloc::vec::Vec;

use super::messages::{Reply, Request};
use crate::messages::CALL;
use bruit_base::id::RunId;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::ack_messages;
use bruit_data::replication::messages::{CollectionId, start};
use bruit_data::replication::peers::Outgoing;

/// A call is repeated after this time, in units of `patience`. The store then answers, or says that it is working on
/// it. Not derived.
const REPEAT: u32 = 3;

/// Dropping it abandons the call.
#[derive(Debug)]
pub struct CallId {
    pub(crate) number: u64,
    _is_wanted: Arc<()>,
}

#[derive(Debug, Default)]
pub(super) struct Calls {
    open: SortedMap<u64, Call>,
    last: u64,
    /// Selects the store that gets new calls. It grows when that one is silent.
    pub turn: u64,
}

#[derive(Debug)]
struct Call {
    request: Request,
    is_wanted: Weak<()>,
    stage: Stage,
    /// Since when no store has worked on it.
    unserved_since: Instant,
}

#[derive(Debug)]
enum Stage {
    Unsent,
    Sent { to: RunId, until: Instant, is_repeated: bool },
    Answered(Reply, Vec<u8>),
}

pub fn encode(id: CollectionId, number: u64, request: &Request) -> Vec<u8> {
    ack_messages::append(start(id, CALL), &(number, request))
}

impl Calls {
    /// `random` differs between openings.
    pub fn new(random: u64) -> Calls {
        Calls { last: random, turn: random, ..Calls::default() }
    }

    pub fn begin(&mut self, now: Instant, request: Request) -> CallId {
        let token = Arc::new(());
        self.last += 1;
        let call = Call { request, is_wanted: Arc::downgrade(&token), stage: Stage::Unsent, unserved_since: now };
        self.open.insert(self.last, call);
        CallId { number: self.last, _is_wanted: token }
    }

    /// The reply and the bytes that follow it.
    pub fn take(&mut self, id: &CallId) -> Option<(Reply, Vec<u8>)> {
        self.is_answered(id).then(|| self.open.remove(&id.number))?.and_then(|call| match call.stage {
            Stage::Answered(reply, rest) => Some((reply, rest)),
            _ => None,
        })
    }

    /// The one of the live `stores` that gets new calls.
    pub fn store(&self, stores: &[RunId]) -> Option<RunId> {
        self.turn.checked_rem(stores.len() as u64).map(|at| stores[at as usize])
    }

    pub fn is_answered(&self, id: &CallId) -> bool {
        self.open.get(&id.number).is_some_and(|call| matches!(call.stage, Stage::Answered(..)))
    }

    pub fn unserved_since(&self, id: &CallId) -> Option<Instant> {
        self.open.get(&id.number).filter(|_| !self.is_answered(id)).map(|call| call.unserved_since)
    }

    /// Returns whether the call has ended.
    pub fn on_reply(&mut self, now: Instant, from: RunId, number: u64, reply: Reply, rest: &[u8]) -> bool {
        let Some(call) = self.open.get_mut(&number) else { return false };
        match (&mut call.stage, reply) {
            (Stage::Sent { to, is_repeated, .. }, Reply::Pending) if *to == from => {
                (*is_repeated, call.unserved_since) = (false, now);
                false
            }
            (Stage::Sent { to, .. }, reply) if *to == from => {
                call.stage = Stage::Answered(reply, rest.into());
                true
            }
            _ => false,
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let until = |call: &Call| if let Stage::Sent { until, .. } = call.stage { Some(until) } else { None };
        self.open.values().filter_map(until).min()
    }

    /// Sends the calls that are due.
    pub fn step(
        &mut self,
        now: Instant,
        (id, patience): (CollectionId, Duration),
        stores: &[RunId],
        outgoing: &mut Vec<Outgoing>,
    ) {
        self.open.retain(|_, call| call.is_wanted.strong_count() > 0);
        for (&number, call) in self.open.iter_mut() {
            let current = |turn: u64| stores.get(turn.checked_rem(stores.len() as u64)? as usize).copied();
            let (to, is_repeated) = match call.stage {
                Stage::Answered(..) => continue,
                Stage::Sent { to, until, .. } if now < until && stores.contains(&to) => continue,
                Stage::Sent { to, is_repeated: false, .. } if stores.contains(&to) => (Some(to), true),
                Stage::Sent { to, .. } => {
                    self.turn += u64::from(current(self.turn) == Some(to));
                    (current(self.turn), false)
                }
                Stage::Unsent => (current(self.turn), false),
            };
            // A slow link or disk must not be mistaken for a silent store again and again.
            let until = now + (patience * REPEAT).max(now.since(call.unserved_since) / 4).min(patience * REPEAT * 8);
            call.stage = to.map_or(Stage::Unsent, |to| Stage::Sent { to, until, is_repeated });
            outgoing.extend(to.map(|to| Outgoing { to, bytes: encode(id, number, &call.request), may_be_lost: false }));
        }
    }
}
