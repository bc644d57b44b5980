//! Calls about individual members: ping, sync, per-member statistics and overlay neighbours.

use std::net::SocketAddr;

use super::Node;
use crate::delivery::task::block_on;
use crate::types::{Synced, Wait};
use bruit_os::clock;
use bruit_proto::engine::{self, Exchanged};
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;
use bruit_proto::view::About;

impl Node {
    /// Pings a member and returns the round-trip time.
    ///
    /// `E_TIMEOUT` means that the response was late or a datagram was lost, which by itself raises no suspicion.
    /// Otherwise it fails like [`Node::request`].
    pub fn ping(&self, member: &str, wait: Wait) -> Result<Duration> {
        block_on(self.ping_task(member, wait))
    }

    #[doc(hidden)]
    pub async fn ping_task(&self, member: &str, wait: Wait) -> Result<Duration> {
        let answer = self
            .shared()
            .await_answer(member, wait, &|live, now, timeout, out| live.engine.ping(now, member, timeout, out))
            .await?;
        Ok(engine::round_trip(&answer))
    }

    /// Runs anti-entropy now with `member`, or a random one, exchanging any differences in members, metadata and
    /// broadcasts. This also happens periodically.
    ///
    /// Fails like [`Node::request`], and with `E_NOT_FOUND` if there is no other member.
    pub fn sync(&self, member: Option<&str>, wait: Wait) -> Result<Synced> {
        block_on(self.sync_task(member, wait))
    }

    #[doc(hidden)]
    pub async fn sync_task(&self, member: Option<&str>, wait: Wait) -> Result<Synced> {
        let (shared, to) = (self.shared(), member.unwrap_or("the member"));
        let answer = shared
            .await_answer(to, wait, &|live, now, timeout, out| live.engine.sync(now, member, timeout, out))
            .await?;
        let (Exchanged { learned, told, broadcasts }, name) = engine::exchanged(&answer);
        Ok(Synced { member: NodeName::new(name)?, learned, told, broadcasts, took: engine::round_trip(&answer) })
    }

    /// Returns this node's statistics for a member: last contact, reliability and traffic. Returns `E_NOT_FOUND` if the
    /// member is not listed.
    pub fn about(&self, member: &str) -> Result<About> {
        let shared = self.shared();
        shared.check()?;
        let now = clock::now();
        shared.peek(|live| live.engine.about(now, member)).ok_or_else(|| shared.why_not())?
    }

    /// Returns this node's overlay neighbours, with which it exchanges broadcasts directly. The list is empty before
    /// the first broadcast, and with `broadcast = rumor`.
    pub fn neighbours(&self) -> Result<Vec<NodeName>> {
        let shared = self.shared();
        shared.check()?;
        let names = |live: &mut super::Live| {
            let engine = &live.engine;
            engine.neighbours().iter().filter_map(|&run| engine.name_of(run)).collect()
        };
        shared.peek(names).ok_or_else(|| shared.why_not())
    }

    /// Returns the HyParView passive view: the addresses of candidates to replace a lost neighbour.
    pub fn passive_view(&self) -> Result<Vec<SocketAddr>> {
        let shared = self.shared();
        shared.check()?;
        shared.peek(|live| live.engine.passive_view().collect()).ok_or_else(|| shared.why_not())
    }
}
