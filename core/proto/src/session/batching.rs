//! Write batching: decides whether a local write is broadcast at once, or waits for the writes that follow it.
//!
//! An isolated write is sent on the writer's thread. In a burst, writes are batched, because every broadcast costs each
//! member a few microseconds. One broadcast is in flight at a time, so writes are sent in order.

use bruit_base::time::{Duration, Instant};

/// A collection's writes this close together start a burst.
pub const BURST_GAP: Duration = Duration::from_micros(30);

/// How long the first write of a burst waits: longer than it takes to write a hundred keys. While the burst lasts, each
/// delta waits four times as long as the previous one.
const BURST: Duration = Duration::from_micros(100);
const BURST_MAX: Duration = Duration::from_millis(5);

/// A burst ends after this long without a delta.
const BURST_OVER: Duration = Duration::from_millis(10);

/// A windowed counter sends one delta per hundredth of its window, and at least this often.
const RATE_INTERVAL_MAX: Duration = Duration::from_millis(10);

/// A log's appends this close together form a streak. Its events wait for as long as it has lasted, within these bounds,
/// so a producer that pauses for a reply loses little time.
const EVENT_GAP: Duration = Duration::from_micros(50);
const EVENT_DELAY_MAX: Duration = Duration::from_millis(1);

/// The delay before a log retries a broadcast that the engine has refused.
const EVENT_RETRY: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    Bursts,
    /// A counter with this window.
    Rate(Duration),
    Events,
}

/// What the caller must do after a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dispatch {
    /// Broadcast the write.
    Now,
    /// Wake the worker, whose deadline has changed.
    Scheduled,
    /// Nothing: the write joins a batch that is already scheduled.
    Joined,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    Nothing,
    At(Instant),
    /// Whoever works on the session next sends the rest.
    Overdue,
}

#[derive(Debug)]
pub struct Batching {
    policy: Policy,
    due: Due,
    sent_at: Instant,
    /// How long the next delta waits for more writes. Zero outside a burst.
    burst: Duration,
    /// The first and the last append of a log's latest streak.
    streak: Option<(Instant, Instant)>,
    is_sending: bool,
    /// Another sender has found a broadcast in flight.
    is_contended: bool,
    /// When the engine refused the last broadcast.
    refused_at: Option<Instant>,
}

impl Batching {
    pub fn new(policy: Policy) -> Batching {
        Batching {
            policy,
            due: Due::Nothing,
            sent_at: Instant::ZERO,
            burst: Duration::ZERO,
            streak: None,
            is_sending: false,
            is_contended: false,
            refused_at: None,
        }
    }

    pub fn policy(&self) -> Policy {
        self.policy
    }

    /// `follows` is set if the same caller has written within [`BURST_GAP`], perhaps to another collection.
    #[inline]
    pub fn on_write(&mut self, now: Instant, follows: bool) -> Dispatch {
        let at = match self.policy {
            Policy::Events => {
                let delay = |(first, last): (Instant, Instant)| last.since(first).clamp(EVENT_GAP, EVENT_DELAY_MAX);
                // A pause for a reply includes the delay, so it always ends the streak.
                let streak = self.streak.filter(|&streak| now < streak.1 + EVENT_GAP.max(delay(streak) / 2));
                let extended = streak.map(|(first, _)| (first, now));
                self.streak = extended.or(Some((now, now)));
                now + extended.map_or(Duration::ZERO, delay)
            }
            Policy::Rate(window) => self.sent_at + (window / 100).clamp(BURST, RATE_INTERVAL_MAX),
            Policy::Bursts if follows || now < self.sent_at + self.gap() => now + self.burst.max(BURST),
            Policy::Bursts => now,
        };
        if at <= now {
            Dispatch::Now
        } else if self.due == Due::Nothing {
            self.due = Due::At(at);
            Dispatch::Scheduled
        } else {
            Dispatch::Joined
        }
    }

    fn gap(&self) -> Duration {
        if self.burst.is_zero() { BURST_GAP } else { BURST_OVER }
    }

    /// Whether the caller may take the next broadcast. If not, the sender of the one in flight takes it.
    pub fn try_begin(&mut self) -> bool {
        self.due = if self.is_sending { Due::Overdue } else { Due::Nothing };
        self.is_contended |= self.is_sending;
        !self.is_sending
    }

    pub fn begin(&mut self) {
        self.is_sending = true;
    }

    /// The engine has accepted a broadcast with this many writes.
    pub fn on_sent(&mut self, now: Instant, writes: u64) {
        (self.is_sending, self.sent_at, self.refused_at) = (false, now, None);
        self.burst = match writes {
            2.. => (self.burst * 4).clamp(BURST, BURST_MAX),
            _ if self.burst > BURST => self.burst / 4,
            _ => Duration::ZERO,
        };
    }

    /// The engine has refused a broadcast. Returns whether it had accepted the previous one.
    pub fn on_refused(&mut self, now: Instant) -> bool {
        (self.is_sending, self.due) = (false, Due::Overdue);
        self.refused_at.replace(now).is_none()
    }

    /// Marks any remaining writes as overdue, when the sender yields.
    pub fn leave_rest(&mut self) {
        self.due = Due::Overdue;
    }

    pub fn take_contended(&mut self) -> bool {
        core::mem::take(&mut self.is_contended)
    }

    /// Whether the writes made since the last broadcast was built wait for their own deadline.
    pub fn is_holding_back(&self) -> bool {
        (matches!(self.policy, Policy::Rate(_)) || !self.burst.is_zero()) && self.due != Due::Overdue
    }

    pub fn is_due(&self, now: Instant) -> bool {
        match self.due {
            Due::Nothing => false,
            Due::At(at) => at <= now,
            Due::Overdue => true,
        }
    }

    /// Whether writes are waiting for more to join them.
    pub fn is_collecting(&self, now: Instant) -> bool {
        matches!(self.due, Due::At(at) if now < at)
    }

    /// A collection needs no timer after a refusal: the packets that free credit also run its worker.
    pub fn deadline(&self) -> Option<Instant> {
        match (self.policy, self.due) {
            (_, Due::At(at)) => Some(at),
            (Policy::Events, _) => self.refused_at.map(|at| at + EVENT_RETRY),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_nanos(1_000_000_000);

    #[test]
    fn a_lone_write_leaves_at_once_and_a_burst_waits_longer_with_each_delta() {
        let mut batching = Batching::new(Policy::Bursts);
        assert_eq!(batching.on_write(START, false), Dispatch::Now);
        assert_eq!(
            [true, true].map(|follows| batching.on_write(START, follows)),
            [Dispatch::Scheduled, Dispatch::Joined]
        );
        for wait in [BURST, BURST, BURST * 4, BURST * 16, BURST_MAX] {
            assert_eq!(batching.deadline(), Some(START + wait));
            assert!(batching.try_begin());
            batching.on_sent(START, 2);
            batching.on_write(START, false);
        }
        assert_eq!(batching.on_write(START + BURST_OVER, false), Dispatch::Now);
    }

    #[test]
    fn events_wait_for_as_long_as_their_streak_has_lasted() {
        let (mut batching, step) = (Batching::new(Policy::Events), EVENT_GAP / 2);
        assert_eq!(batching.on_write(START, false), Dispatch::Now);
        for steps in 1..100 {
            let now = START + step * steps;
            assert_eq!([(); 2].map(|()| batching.on_write(now, false)), [Dispatch::Scheduled, Dispatch::Joined]);
            assert_eq!(batching.deadline(), Some(now + (step * steps).clamp(EVENT_GAP, EVENT_DELAY_MAX)));
            assert!(batching.is_collecting(now) && batching.try_begin());
        }
        assert_eq!(batching.on_write(START + step * 99 + EVENT_DELAY_MAX / 2, false), Dispatch::Now);
    }

    #[test]
    fn a_second_sender_leaves_its_writes_to_the_first() {
        let mut batching = Batching::new(Policy::Bursts);
        assert!(batching.try_begin());
        batching.begin();
        assert!(!batching.try_begin());
        batching.on_sent(START, 2);
        assert!(batching.take_contended() && !batching.is_holding_back());
    }
}
