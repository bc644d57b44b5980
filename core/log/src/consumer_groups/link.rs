//! A group's protocol state for one other replica. Deltas are numbered; after a loss, the full progress is sent.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::confirmation::Confirmation;
use super::messages::{Demand, Sequence, Stance, Supplement};
use super::progress::Progress;
use crate::dot_set::DotSet;
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_data::replication::version_vector::{Dot, Writer};

/// How long a status may stay unacknowledged before its sender asks for a reply, and how often consumers report to
/// their coordinator. Not derived.
pub const HEARTBEAT: Duration = Duration::from_millis(300);

/// A link remembers this many entries of the peer's deltas. Beyond that, the full progress stands in for them.
const CONTRIBUTED_MAX: usize = 1024;

pub type Links = BTreeMap<Writer, Link>;

#[derive(Debug)]
pub struct Link {
    pub run: RunId,
    pub standing: Standing,
    pub theirs: Stance,
    pub heard_at: Instant,
    /// The peer runs release 0.1.2.
    pub is_legacy: bool,
    /// From the peer's last [`Supplement`].
    pub is_client: bool,
    pub seal: u64,
    pub since: u64,
    /// For the next `Supplement`.
    pub missing: u64,
    /// The peer has all statuses up to this serial.
    pub echoed: u64,
    /// When that last advanced.
    pub echoed_at: Instant,
    pub confirmation: Confirmation,
    pub contributed: Contributed,
    received: u64,
    pub is_synced: bool,
    sent: u64,
    asked_at: Instant,
    /// The serial of the last status with changes, and when the first unacknowledged one was sent.
    unconfirmed: Option<(u64, Instant)>,
    send_at: Option<Instant>,
    ask_at: Option<Instant>,
    has_news: bool,
    /// The pending delta. `None` means that the full progress is due.
    unsent: Option<Progress>,
    /// The serial of the last status with the full progress.
    based_on: u64,
    records: Vec<u8>,
    granting: DotSet,
    /// The grants that `theirs` does not reflect yet, by serial.
    granted: VecDeque<(u64, DotSet)>,
}

/// The peer's deltas, which may have reached no other replica. They are passed on when it is gone.
#[derive(Debug, Default)]
pub enum Contributed {
    #[default]
    Nothing,
    /// Without the attempts, which are all passed on.
    Delta(Progress),
    Much,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The peer's message arrived before its metadata.
    Unlisted,
    Live,
    Gone,
}

impl Link {
    pub fn new(now: Instant, run: RunId, standing: Standing) -> Link {
        Link {
            run,
            standing,
            theirs: Stance::default(),
            heard_at: now,
            is_legacy: false,
            is_client: false,
            seal: 0,
            since: 0,
            missing: 0,
            echoed: 0,
            echoed_at: now,
            confirmation: Confirmation::default(),
            contributed: Contributed::Nothing,
            received: 0,
            is_synced: false,
            sent: 0,
            asked_at: now,
            unconfirmed: None,
            send_at: Some(now),
            ask_at: None,
            has_news: true,
            unsent: None,
            based_on: 0,
            records: Vec::new(),
            granting: DotSet::default(),
            granted: VecDeque::new(),
        }
    }

    pub fn is_live(&self) -> bool {
        self.standing != Standing::Gone
    }

    pub fn is_live_replica(&self) -> bool {
        self.is_live() && !self.is_client
    }

    pub fn has_demand(&self) -> bool {
        self.is_live() && self.theirs.demand.is_some()
    }

    pub fn is_confirmed(&self) -> bool {
        !self.has_news && self.unconfirmed.is_none()
    }

    /// `None` unless the peer has consumers, and has been heard from within their timeout.
    pub fn demand(&self, now: Instant) -> Option<&Demand> {
        let timeout = |demand: &Demand| Duration::from_millis(demand.timeout_ms.into()).max(HEARTBEAT * 4);
        self.theirs.demand.as_ref().filter(|demand| self.is_live() && now.since(self.heard_at) < timeout(demand))
    }

    pub fn in_transit(&self) -> impl Iterator<Item = &DotSet> {
        self.granted.iter().map(|(_, dots)| dots).chain([&self.granting])
    }

    /// Queues a grant. Returns the size of the records queued for the next status.
    pub fn grant(&mut self, now: Instant, dot: Dot, record: &[u8], progress: &Progress) -> usize {
        self.granting.insert(dot);
        self.unsent.iter_mut().for_each(|unsent| unsent.note(dot, progress.attempts(dot)));
        crate::messages::add(&mut self.records, record);
        self.tell_by(now);
        self.records.len()
    }

    pub fn push(&mut self, delta: &Progress, by: Instant) {
        self.unsent.iter_mut().for_each(|unsent| unsent.join(delta));
        self.tell_by(by);
    }

    pub fn push_all(&mut self, by: Instant) {
        self.unsent = None;
        self.tell_by(by);
    }

    pub fn note_contribution(&mut self, delta: &Progress) {
        if let Contributed::Nothing = self.contributed {
            self.contributed = Contributed::Delta(Progress::default());
        }
        if let Contributed::Delta(known) = &mut self.contributed {
            known.join_sets(delta);
            if known.entries() > CONTRIBUTED_MAX {
                self.contributed = Contributed::Much;
            }
        }
    }

    pub fn owes_save(&self) -> bool {
        self.is_synced && self.confirmation.is_owed()
    }

    pub fn begin_save(&mut self) {
        if self.is_synced {
            self.confirmation.begin_save(self.received);
        }
    }

    /// Returns whether a status is due.
    pub fn end_save(&mut self, is_stored: bool) -> bool {
        let is_due = self.confirmation.end_save(is_stored) && self.is_synced;
        if is_due {
            self.send_at = Some(Instant::ZERO);
        }
        is_due
    }

    pub fn tell_by(&mut self, at: Instant) {
        (self.has_news, self.send_at) = (true, earliest([self.send_at, Some(at)]));
    }

    /// Requests a reply once `interval` has passed since the last request.
    pub fn poll(&mut self, interval: Duration) {
        self.ask_at = earliest([self.ask_at, Some(self.asked_at + interval)]);
    }

    fn question_at(&self) -> Option<Instant> {
        earliest([self.ask_at, self.unconfirmed.map(|(_, since)| since.max(self.asked_at) + HEARTBEAT)])
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest([self.send_at, self.question_at()]).filter(|_| self.is_live())
    }

    /// The parts of the next status. `serial` grows with each status of this opening.
    pub fn send(&mut self, now: Now, serial: u64, all: &Progress) -> (Sequence, Progress, Vec<u8>) {
        let delta = self.unsent.replace(Progress::default());
        let wants_reply = delta.is_none() || self.question_at().is_some_and(|at| at <= now.mono);
        if wants_reply {
            (self.asked_at, self.ask_at) = (now.mono, None);
        }
        if delta.is_none() {
            (self.sent, self.based_on) = (0, serial);
        }
        if core::mem::take(&mut self.has_news) {
            self.unconfirmed = Some((serial, self.unconfirmed.map_or(now.mono, |(_, since)| since)));
        }
        if !self.granting.is_empty() {
            self.granted.push_back((serial, core::mem::take(&mut self.granting)));
        }
        let (previous, echo, is_synced) = (core::mem::replace(&mut self.sent, serial), self.received, self.is_synced);
        self.send_at = None;
        let sequence = Sequence { serial, previous, echo, is_synced, wants_reply, wall: now.wall.0 };
        let whole = || if self.is_client { all.only_attempts() } else { all.clone() };
        (sequence, delta.unwrap_or_else(whole), core::mem::take(&mut self.records))
    }

    /// Returns false for a duplicate or out-of-order status.
    pub fn receive(&mut self, now: Instant, sequence: Sequence, stance: Stance, more: Option<&Supplement>) -> bool {
        let Sequence { serial, previous, echo, .. } = sequence;
        if serial <= self.received {
            return false;
        }
        if self.seal != 0 && self.theirs.demand.is_some() && self.demand(now).is_none() {
            self.push_all(now);
        }
        self.is_synced = previous == 0 || self.is_synced && previous == self.received;
        (self.received, self.heard_at) = (serial, now);
        self.is_legacy = more.is_none();
        match more {
            Some(more) => {
                (self.is_client, self.seal, self.since) = (more.is_client, more.seal, more.since);
                let stored = if self.is_synced || more.seal == 0 { more.stored } else { 0 };
                self.confirmation.on_status(now, more.awaited, stored);
            }
            // Release 0.1.2 confirms only what it has received.
            None => self.confirmation.on_status(now, 0, if sequence.is_synced { echo } else { 0 }),
        }
        // Only when in sync: a job that the peer no longer holds may have been acknowledged in a lost status.
        if self.is_synced {
            self.theirs = stance;
            self.granted.retain(|&(serial, _)| serial > echo);
        }
        if sequence.wants_reply || !self.is_synced {
            self.send_at = Some(now);
        }
        if sequence.is_synced {
            if core::mem::replace(&mut self.echoed, echo) < echo {
                self.echoed_at = now;
            }
            self.unconfirmed.take_if(|&mut (serial, _)| serial <= echo);
        } else if echo >= self.based_on {
            self.push_all(now);
        }
        true
    }
}
