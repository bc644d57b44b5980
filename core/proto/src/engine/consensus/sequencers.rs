//! Runs the requests of the logs' [sequencers](bruit_log::sequencer) against the voters.
//!
//! The answers stay here, and set [`Outbox::wake`]. So a sequencer polls a [`Status`] outside the engine's lock, and no
//! driver has to route completions to it. All releases use the same agreed keys: `lock/NAME` and `cut/NAME` under the
//! name `bruit/log`.

use alloc::string::String;
use alloc::vec::Vec;

use super::Claim;
use crate::engine::Engine;
use bruit_base::outbox::{Agreed, Completion, Outbox};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Instant, Now};
use bruit_base::wire::agreement::{Answer, Bytes, Write};
use bruit_data::replication::version_vector::Writer;
use bruit_log::sequencer::{Commit, Lock, Request, Status};

const LOCKS: &[u8] = b"\x09bruit/loglock/";
const CUTS: &[u8] = b"\x09bruit/logcut/";

/// The opening of a log, and the lock's name, which is the log's or a consumer group's.
type SeatId = (Writer, String);

/// The sequencers and consumer group coordinators that have a claim.
#[derive(Default)]
pub(super) struct Sequencers(SortedMap<SeatId, Seat>);

struct Seat {
    /// `None` once the claim has ended.
    claim: Option<u64>,
    is_granted: bool,
    /// Whether it watches the cuts.
    is_watching: bool,
    /// When its pending refresh of the cuts began.
    refreshing: Option<Instant>,
    /// The ID and the result of its last write.
    commit: Option<(u64, Commit)>,
}

impl Engine {
    pub fn sequencer_status(&self, now: Now, opening: Writer, log: &str) -> Status {
        let unseated = Status {
            voters: self.roster().seats.clone(),
            has_quorum: self.reaches_quorum(now.mono),
            lease: self.config.quorum_lease,
            ..Status::default()
        };
        let Some(seat) = self.agreement.sequencers.0.get(&(opening, log.into())) else { return unseated };
        let fence = seat.claim.and_then(|claim| self.fence(now, claim));
        let lock = match seat.claim {
            Some(_) if fence.is_some() => Lock::Held,
            Some(_) if !seat.is_granted => Lock::Waiting,
            _ => Lock::None,
        };
        let mut status = Status {
            lock,
            commit: seat.commit.map_or(Commit::Failed, |(_, commit)| commit),
            fence: fence.unwrap_or(0),
            ..unseated
        };
        if seat.is_watching && seat.commit.is_none() {
            let (prefix, key) = (Bytes::from(CUTS), key(CUTS, log));
            let entry = self.agreed(&prefix).find(|entry| entry.key == key);
            status.current = self.agreement.client.current(&prefix);
            status.cut =
                entry.map(|entry| (entry.version, entry.value.iter().flat_map(|(_, cut)| cut.to_vec()).collect()));
        }
        status
    }

    /// Failures show in the next [`Engine::sequencer_status`]. Requests for a closed log are ignored.
    pub fn sequencer_request(&mut self, now: Now, opening: Writer, log: &str, request: Request, out: &mut Outbox) {
        let (completions, id) = (out.completions.len(), &(opening, String::from(log)));
        match request {
            Request::Claim if self.is_log_open(opening) => {
                self.resign(now, id, out);
                if let Ok(claim) = self.claim(now, &key(LOCKS, log), Claim::default(), out) {
                    let seat = Seat {
                        claim: Some(claim),
                        is_granted: false,
                        is_watching: false,
                        refreshing: None,
                        commit: None,
                    };
                    self.agreement.sequencers.0.insert(id.clone(), seat);
                }
            }
            Request::Claim => {}
            Request::Refresh => self.refresh_cuts(now, id, out),
            Request::Commit { cut, after } if self.agreement.sequencers.0.contains_key(id) => {
                let write = Write { key: key(CUTS, log), expected: Some(after), value: Some(cut.into()), expiry: None };
                let commit =
                    self.write_agreed(now, [write].into(), out).map_or((0, Commit::Failed), |n| (n, Commit::Pending));
                if let Some(seat) = self.agreement.sequencers.0.get_mut(id) {
                    seat.commit = Some(commit);
                }
            }
            Request::Commit { .. } => {}
            Request::Resign => self.resign(now, id, out),
        }
        // A sole voter answers synchronously, before the seat has recorded the request's ID.
        for completion in &out.completions[completions..] {
            if let Completion::Agreed(event) = completion {
                self.agreement.sequencers.observe(event);
            }
        }
    }

    fn refresh_cuts(&mut self, now: Now, id: &SeatId, out: &mut Outbox) {
        if !self.agreement.sequencers.0.contains_key(id) {
            return;
        }
        let is_watching = self.agreement.sequencers.is_watching() || self.watch_agreed(now, &CUTS.into(), out).is_ok();
        let seat = self.agreement.sequencers.0.get_mut(id).expect("it was found above");
        (seat.is_watching, seat.refreshing) = (is_watching, Some(now.mono));
        if let Some((number, _)) = seat.commit.take() {
            self.forget_act(number);
        }
        self.refresh_agreed(now, out);
    }

    fn resign(&mut self, now: Now, id: &SeatId, out: &mut Outbox) {
        let Some(seat) = self.agreement.sequencers.0.remove(id) else { return };
        seat.commit.into_iter().for_each(|(number, _)| self.forget_act(number));
        if seat.is_watching && !self.agreement.sequencers.is_watching() {
            self.unwatch_agreed(&CUTS.into());
        }
        seat.claim.into_iter().for_each(|claim| _ = self.release(now, claim, out));
    }

    /// Releases the locks of the logs that are no longer open.
    pub(in crate::engine) fn resign_closed_logs(&mut self, now: Now, out: &mut Outbox) {
        let closed = self.agreement.sequencers.0.keys().filter(|(opening, _)| !self.is_log_open(*opening));
        Vec::from_iter(closed.cloned()).iter().for_each(|id| self.resign(now, id, out));
    }
}

impl Sequencers {
    /// Returns whether a sequencer is waiting for this event.
    pub fn observe(&mut self, event: &Agreed) -> bool {
        self.0.values_mut().fold(false, |is_awaited, seat| seat.observe(event) | is_awaited)
    }

    fn is_watching(&self) -> bool {
        self.0.values().any(|seat| seat.is_watching)
    }
}

impl Seat {
    fn observe(&mut self, event: &Agreed) -> bool {
        match *event {
            Agreed::Granted { claim, .. } if self.claim == Some(claim) => self.is_granted = true,
            Agreed::Refused { claim, .. } | Agreed::Lost { claim } | Agreed::Withdrawn { claim }
                if self.claim == Some(claim) =>
            {
                self.claim = None;
            }
            Agreed::Done { number, answer } if self.commit == Some((number, Commit::Pending)) => {
                let commit = if let Some(Answer::Written(version)) = answer {
                    Commit::Written { version }
                } else {
                    Commit::Failed
                };
                self.commit = Some((number, commit));
            }
            Agreed::Current { ref prefix, since }
                if **prefix == *CUTS && self.refreshing.is_some_and(|at| at <= since) =>
            {
                self.refreshing = None;
            }
            _ => return false,
        }
        true
    }
}

fn key(prefix: &[u8], log: &str) -> Bytes {
    [prefix, log.as_bytes()].concat().into()
}
