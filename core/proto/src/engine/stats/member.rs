//! Per-member statistics. They come from existing state, or are counted where the member's state is updated anyway.

use crate::engine::Engine;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Now};
use bruit_base::view::About;

impl Engine {
    /// Returns the statistics of a listed member, in any state, or `E_NOT_FOUND` for an unknown name.
    pub fn about(&self, now: Now, name: &str) -> Result<About> {
        let Some(entry) = self.members.find_name(name).and_then(|peer| self.members.get(peer)) else {
            return Err(Error::new(Code::NotFound, alloc::format!("no member is called {name:?}")));
        };
        let mut about = About::new(entry.name.clone());
        if entry.run == self.members.local().run {
            about.heard = Some(Duration::ZERO);
            return Ok(about);
        }
        let (by_lanes, by_datagram) = (self.messaging.lanes.both_ways(entry.run), entry.metadata.by_datagram());
        (about.sent, about.received) = (by_lanes.sent, by_lanes.received);
        about.sent += by_datagram.sent;
        about.received += by_datagram.received;
        about.queued = self.messaging.lanes.queued(entry.run);
        about.heard = entry.arrival.age(now.mono);
        about.rtt = entry.rtt.mean();
        about.phi = self.phi(now, name);
        about.reliability = self.detection.probe.reliability.score(entry.run);
        let peer = self.members.find(entry.run);
        let accusers = peer.into_iter().flat_map(|peer| self.detection.suspicions.accusers(peer));
        let name = |run| self.members.find(run).and_then(|peer| self.members.get(peer)).map(|entry| entry.name.clone());
        about.accusers = accusers.filter_map(name).collect();
        about.lists_differ = self.dissemination.anti_entropy.dissents(entry.run);
        about.is_compressed = self.unpacks(entry.run);
        Ok(about)
    }

    /// The run of a listed member.
    pub fn run_named(&self, name: &str) -> Option<RunId> {
        Some(self.members.get(self.members.find_name(name)?)?.run)
    }
}
