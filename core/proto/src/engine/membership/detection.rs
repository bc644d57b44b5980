//! The state of failure detection: SWIM probes or phi accrual heartbeats, suspicions, and Lifeguard's extensions.

use super::suspicion_history::SuspicionHistory;
use crate::config::Config;
use crate::engine::frames::Sender;
use crate::membership::flap_damping::Damping;
use crate::membership::phi::heartbeats::Heartbeats;
use crate::membership::probe::Probe;
use crate::membership::reprobe::Reprobes;
use crate::membership::stall::Stalls;
use crate::membership::suspicion::Suspicions;
use crate::membership::suspicion_clock::SuspicionClock;
use crate::outbox::Via;
use crate::rng::Rng;
use crate::time::{Duration, Instant};
use crate::view::overview::RoundTrips;

pub(in crate::engine) struct Detection {
    pub probe: Probe,
    pub heartbeats: Heartbeats,
    pub suspicions: Suspicions,
    pub history: SuspicionHistory,
    pub reprobes: Reprobes,
    pub stalls: Stalls,
    pub clock: SuspicionClock,
    pub damping: Damping,
    pub round_trips: RoundTrips,
}

impl Detection {
    pub(in crate::engine) fn new(config: &Config, now: Instant, rng: &mut Rng) -> Detection {
        Detection {
            probe: Probe::new(rng.below(1 << 20)),
            heartbeats: Heartbeats::new(config, now),
            suspicions: Suspicions::default(),
            history: SuspicionHistory::default(),
            reprobes: Reprobes::default(),
            stalls: Stalls::default(),
            clock: SuspicionClock::new(now),
            damping: Damping::default(),
            round_trips: RoundTrips::default(),
        }
    }

    /// Extends deadlines by `lost`, during which this node could not have received replies.
    pub(in crate::engine) fn give_back(&mut self, lost: Duration) {
        self.probe.give_back(lost);
        self.heartbeats.give_back(lost);
        self.reprobes.give_back(lost);
        self.clock.stand();
    }

    /// Records that a frame arrived over the sender's link.
    pub(in crate::engine) fn on_sign_of_link(&mut self, by: &Sender) {
        if by.back.via == Via::Stream {
            self.probe.dead_links.on_frame(by.run);
        }
    }
}
