//! Makes the engine behave as memberlist does, so that the simulator can reproduce measurements of others, above all
//! the anomaly of Lifeguard §V. Only a build with the feature `sim` has it.

use super::Engine;

impl Engine {
    #[inline]
    pub(super) fn imitates_memberlist(&self) -> bool {
        #[cfg(feature = "testing")]
        return self.imitates_memberlist;
        #[cfg(not(feature = "testing"))]
        return false;
    }
}

#[cfg(feature = "testing")]
mod imitation {
    use crate::cx::Cx;
    use crate::engine::{Engine, cx};
    use crate::outbox::Outbox;
    use crate::time::{Duration, Instant, Now, nanos};

    impl Engine {
        /// From now on, as in memberlist, news waits for the next tick of a clock with the period `gossip_interval`,
        /// outdated news is dropped silently, and a verdict is believed at once.
        pub fn imitate_memberlist(&mut self) {
            self.imitates_memberlist = true;
            self.dissemination
                .rumors
                .by_the_clock(Duration::from_nanos(self.rng.below(nanos(self.config.gossip_interval))));
        }

        /// When [`Engine::tick_while_hung`] has to be called.
        pub fn deadline_while_hung(&self) -> Option<Instant> {
            self.detection.suspicions.deadline().map(|at| self.detection.clock.when(at, self.pace()))
        }

        /// In memberlist a prober can hang in a send, while suspicions have timers of their own.
        pub fn tick_while_hung(&mut self, now: Now, out: &mut Outbox) {
            let pace = self.pace();
            let clock = self.detection.clock.tick(now.mono, pace);
            while let Some(ended) = self.detection.suspicions.on_deadline(clock) {
                self.declare_dead(now, ended.peer, out);
            }
        }

        /// The hanging prober returns from its send, and finds that the time for all answers is over.
        pub fn unhang(&mut self, now: Now, out: &mut Outbox) {
            while let Some(peer) = self.detection.probe.give_up(cx!(self, now, out), &self.members) {
                self.suspect(now, peer, out);
            }
        }
    }
}
