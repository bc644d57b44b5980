//! Admission control: the application approves or refuses each joiner.
//!
//! ```text
//!   JOIN ──► held, and the application is asked ──► accepted: handled as if the JOIN arrived now
//!             │                                └──► refused: the joiner gets the reason
//!             └ a retransmitted JOIN replaces the held one
//! ```
//!
//! While [`JOINERS_MAX`] joiners are pending, further ones get no reply and retry as they would after packet loss. An
//! accepted joiner that has timed out in the meantime is admitted on its next attempt.

use alloc::vec::Vec;

use bruit_base::id::RunId;
use bruit_base::outbox::Destination;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::frame::{Entries, Frame};

/// The maximum number of tracked joiners, pending or recently accepted.
pub const JOINERS_MAX: usize = 256;

/// A larger JOIN is held without its metadata, which is pulled later.
const JOIN_MAX: usize = 4096;

#[derive(Debug, Default)]
pub struct Admission {
    /// Whether the application approves joiners.
    judges: bool,
    joiners: SortedMap<RunId, Joiner>,
}

#[derive(Debug)]
enum Joiner {
    Waits(WaitingJoin),
    /// The approval is valid until this time.
    Accepted(Instant),
}

/// A joiner's most recent JOIN.
#[derive(Debug)]
pub struct WaitingJoin {
    pub back: Destination,
    pub join: Vec<u8>,
    arrived: Instant,
}

impl WaitingJoin {
    /// Whether the joiner is still waiting for a reply.
    pub fn is_fresh(&self, now: Instant, patience: Duration) -> bool {
        now.since(self.arrived) < patience
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The joiner is admitted.
    Admitted,
    /// The caller must ask the application now.
    Ask,
    Waits,
    /// Too many joiners are pending.
    TooMany,
}

impl Admission {
    /// Handles a JOIN.
    pub fn on_join(&mut self, now: Instant, run: RunId, back: Destination, join: Frame<'_>) -> Decision {
        if !self.judges {
            return Decision::Admitted;
        }
        let decision = match self.joiners.get(&run) {
            Some(Joiner::Accepted(until)) if now < *until => return Decision::Admitted,
            Some(Joiner::Waits(_)) => Decision::Waits,
            Some(Joiner::Accepted(_)) | None => Decision::Ask,
        };
        if self.joiners.len() >= JOINERS_MAX && !self.joiners.contains_key(&run) && !self.evict_accepted() {
            return Decision::TooMany;
        }
        self.joiners.insert(run, Joiner::Waits(WaitingJoin { back, join: encode(join), arrived: now }));
        decision
    }

    /// Whether the next JOIN of this run would go to the application.
    pub fn would_ask(&self, now: Instant, run: RunId) -> bool {
        self.judges
            && self.joiners.get(&run).is_none_or(|joiner| matches!(joiner, Joiner::Accepted(until) if *until <= now))
    }

    /// Records an approval that is valid until `until`. Returns the joiner's pending JOIN, if any.
    pub fn accept(&mut self, run: RunId, until: Instant) -> Option<WaitingJoin> {
        if !self.joiners.contains_key(&run) {
            return None;
        }
        match self.joiners.insert(run, Joiner::Accepted(until)) {
            Some(Joiner::Waits(held)) => Some(held),
            Some(Joiner::Accepted(_)) | None => None,
        }
    }

    /// Records a refusal. Returns the joiner's pending JOIN, if any.
    pub fn refuse(&mut self, run: RunId) -> Option<WaitingJoin> {
        match self.joiners.remove(&run) {
            Some(Joiner::Waits(held)) => Some(held),
            Some(Joiner::Accepted(_)) | None => None,
        }
    }

    /// Turns admission control on or off. Turning it off returns the joiners that are still pending.
    pub fn judge(&mut self, judges: bool) -> Vec<RunId> {
        self.judges = judges;
        if judges {
            return Vec::new();
        }
        let waits = |(&run, joiner): (&RunId, &Joiner)| matches!(joiner, Joiner::Waits(_)).then_some(run);
        self.joiners.iter().filter_map(waits).collect()
    }

    pub fn len(&self) -> usize {
        self.joiners.len()
    }

    pub fn is_empty(&self) -> bool {
        self.joiners.is_empty()
    }

    /// Evicts the oldest accepted joiner. Pending joiners are never evicted.
    fn evict_accepted(&mut self) -> bool {
        let until = |(&run, joiner): (&RunId, &Joiner)| match joiner {
            Joiner::Accepted(until) => Some((*until, run)),
            Joiner::Waits(_) => None,
        };
        let oldest = self.joiners.iter().filter_map(until).min();
        oldest.is_some_and(|(_, run)| self.joiners.remove(&run).is_some())
    }
}

fn encode(join: Frame<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    join.write(&mut bytes);
    if let (true, Frame::Join { cookie, mut record, seeks }) = (bytes.len() > JOIN_MAX, join) {
        record.state = Entries(&[]);
        bytes = Vec::new();
        Frame::Join { cookie, record, seeks }.write(&mut bytes);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::id::{Epoch, Incarnation, Version};
    use bruit_base::outbox::Via;
    use bruit_base::wire::frame::{COOKIE_LEN, Record, StateEntry, Traits};

    const LATER: Instant = Instant::from_nanos(1 << 40);

    fn run(i: u64) -> RunId {
        RunId::new(i + 1).unwrap()
    }

    fn knock(admission: &mut Admission, i: u64, state: &[u8]) -> Decision {
        let addr = "127.0.0.1:1".parse().unwrap();
        let record = Record {
            name: "j",
            run: run(i),
            epoch: Epoch(1),
            incarnation: Incarnation(0),
            addr,
            protocol: 2,
            traits: Traits::default(),
            app_version: 0,
            version: Version(1),
            age: 0,
            state: Entries(state),
        };
        let back = Destination { addr, run: Some(run(i)), via: Via::Datagram };
        let join = Frame::Join { cookie: [0; COOKIE_LEN], record, seeks: None };
        admission.on_join(Instant::ZERO, run(i), back, join)
    }

    #[test]
    fn the_application_judges_each_joiner_once() {
        let mut admission = Admission::default();
        assert_eq!(knock(&mut admission, 1, &[]), Decision::Admitted);
        admission.judge(true);
        assert_eq!([1, 1, 2].map(|i| knock(&mut admission, i, &[])), [Decision::Ask, Decision::Waits, Decision::Ask]);
        assert!(admission.accept(run(1), LATER).is_some() && admission.refuse(run(2)).is_some());
        assert_eq!([1, 2].map(|i| knock(&mut admission, i, &[])), [Decision::Admitted, Decision::Ask]);
        assert_eq!(admission.judge(false), [run(2)]);
    }

    #[test]
    fn a_waiting_joiner_keeps_its_place_and_takes_little_memory() {
        let mut admission = Admission::default();
        admission.judge(true);
        let mut state = Vec::new();
        Entries::push(&mut state, &StateEntry { key: "k", version: Version(1), value: Some(&[7; 50_000]) });
        for i in 0..2 * JOINERS_MAX as u64 {
            let room = i < JOINERS_MAX as u64;
            assert_eq!(knock(&mut admission, i, &state), if room { Decision::Ask } else { Decision::TooMany });
        }
        assert!(admission.refuse(run(3)).unwrap().join.len() <= JOIN_MAX);
        admission.accept(run(4), LATER);
        assert_eq!([998, 999].map(|i| knock(&mut admission, i, &[])), [Decision::Ask, Decision::Ask]);
        assert_eq!(knock(&mut admission, 1000, &[]), Decision::TooMany);
    }
}
