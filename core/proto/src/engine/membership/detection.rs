//! The state of failure detection: SWIM probes or phi accrual heartbeats, suspicions, and Lifeguard's extensions.

use alloc::format;

use super::suspicion_history::SuspicionHistory;
use crate::engine::frames::Sender;
use crate::engine::{Engine, cx};
use bruit_base::config::{Config, Membership};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::outbox::{Outbox, Via};
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::overview::RoundTrips;
use bruit_gossip::membership::flap_damping::Damping;
use bruit_gossip::membership::phi::heartbeats::Heartbeats;
use bruit_gossip::membership::probe::Probe;
use bruit_gossip::membership::reprobe::Reprobes;
use bruit_gossip::membership::stall::Stalls;
use bruit_gossip::membership::suspicion::Suspicions;
use bruit_gossip::membership::suspicion_clock::SuspicionClock;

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
    /// The members that have answered their last probe only by stream.
    pub lose_datagrams: SortedSet<RunId>,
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
            lose_datagrams: SortedSet::new(),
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
    #[inline]
    pub(in crate::engine) fn on_sign_of_link(&mut self, by: &Sender) {
        if by.back.via == Via::Stream {
            self.probe.dead_links.on_frame(by.run);
        }
    }
}

impl Engine {
    /// Suspects a member that the application reports as failed. A partial view has no suspicions, so it probes the
    /// member instead.
    pub fn report_failure(&mut self, now: Now, name: &str, out: &mut Outbox) -> Result<()> {
        self.must_be_member()?;
        let refuse = |code, why| Err(Error::new(code, format!("cannot suspect {name:?}: {why}; nothing changed")));
        let Some(peer) = self.members.find_name(name) else {
            return refuse(Code::NotFound, "no such member is listed");
        };
        if peer == self.members.me() {
            return refuse(Code::Invalid, "that is this node, which can leave instead");
        } else if self.is_paused() {
            return refuse(Code::State, "this node is paused, so resume it first");
        } else if self.detection.damping.is_held(now.mono, &self.config) {
            return refuse(Code::Busy, "this node's own link is flapping, so try again later");
        }
        if self.config.membership == Membership::Full {
            self.suspect(now, peer, out);
            self.ping_suspect(now, peer, out);
        } else if let Some(entry) = self.members.get(peer).filter(|entry| entry.is_live()) {
            self.detection.probe.start_probe(cx!(self, now, out), &self.members, peer, entry);
        }
        self.finish(now, out);
        Ok(())
    }
}
