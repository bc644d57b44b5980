//! Lets the simulator reproduce measurements of memberlist, in particular the anomaly of Lifeguard §V: a prober that
//! blocks in a send. The emulation of memberlist is compiled only with the feature `testing`.

use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::outbox::Outbox;
use bruit_base::time::{Instant, Now};

impl Engine {
    #[inline]
    pub(in crate::engine) fn imitates_memberlist(&self) -> bool {
        #[cfg(feature = "testing")]
        return self.imitates_memberlist;
        #[cfg(not(feature = "testing"))]
        return false;
    }

    /// Emulates memberlist: rumors wait for the next multiple of `gossip_interval`, stale ones are dropped silently,
    /// and a declaration of death is accepted immediately.
    #[cfg(feature = "testing")]
    pub fn imitate_memberlist(&mut self) {
        use bruit_base::time::{Duration, nanos};

        self.imitates_memberlist = true;
        let phase = Duration::from_nanos(self.rng.below(nanos(self.config.gossip_interval)));
        self.dissemination.rumors.by_the_clock(phase);
    }

    /// When to call [`Engine::tick_while_hung`].
    pub fn deadline_while_hung(&self) -> Option<Instant> {
        self.detection.suspicions.deadline().map(|at| self.detection.clock.when(at, self.pace()))
    }

    /// Runs only the suspicion timers, which are independent of the prober in memberlist.
    pub fn tick_while_hung(&mut self, now: Now, out: &mut Outbox) {
        let pace = self.pace();
        let clock = self.detection.clock.tick(now.mono, pace);
        while let Some(ended) = self.detection.suspicions.on_deadline(clock) {
            self.declare_dead(now, ended.peer, out);
        }
    }

    /// The prober returns from its send, and finds that all its probes have timed out.
    pub fn unhang(&mut self, now: Now, out: &mut Outbox) {
        while let Some(peer) = self.detection.probe.give_up(cx!(self, now, out), &self.members) {
            self.suspect(now, peer, out);
        }
    }
}
