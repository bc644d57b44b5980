//! Calls about single members: ping, sync, what is known of one, and who this node's neighbours are.

use std::net::SocketAddr;
use std::sync::Arc;

use super::turn::Who;
use super::{Node, Shared};
use crate::types::{Synced, Wait};
use bruit_os::clock;
use bruit_proto::engine::{self, Exchanged};
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;
use bruit_proto::view::About;

impl Node {
    /// Pings a member, and returns how long its answer took. `E_TIMEOUT`: there was no answer in time, or one of the two
    /// datagrams was lost. That alone makes nobody suspect the member. The other errors are those of [`Node::request`].
    pub fn ping(&self, member: &str, wait: Wait) -> Result<Duration> {
        let ask = |shared: &Arc<Shared>, timeout, asker| {
            shared.ask_engine(Who::Application, asker, |live, out, now| live.engine.ping(now, member, timeout, out))
        };
        self.shared().wait_for_answer(member, wait, ask).map(|answer| engine::round_trip(&answer))
    }

    /// Compares members, metadata and broadcasts with a member now, or with a random one, and exchanges what differs.
    /// Members do this by themselves from time to time. The errors are those of [`Node::request`]; `E_NOT_FOUND` also if
    /// there is no other member.
    pub fn sync(&self, member: Option<&str>, wait: Wait) -> Result<Synced> {
        let ask = |shared: &Arc<Shared>, timeout, asker| {
            shared.ask_engine(Who::Application, asker, |live, out, now| live.engine.sync(now, member, timeout, out))
        };
        let answer = self.shared().wait_for_answer(member.unwrap_or("the member"), wait, ask)?;
        let (Exchanged { learned, told, broadcasts }, name) = engine::exchanged(&answer);
        Ok(Synced { member: NodeName::new(name)?, learned, told, broadcasts, took: engine::round_trip(&answer) })
    }

    /// What this node knows of its dealings with a member: when it was last heard, how reliable it is, and how much was
    /// exchanged with it. `E_NOT_FOUND`: no such member is listed.
    pub fn about(&self, member: &str) -> Result<About> {
        let shared = self.shared();
        shared.check()?;
        let now = clock::now();
        shared.peek(|live| live.engine.about(now, member)).ok_or_else(|| shared.why_not())?
    }

    /// The members with which this node exchanges broadcasts directly. There are none before the first broadcast, and
    /// with `broadcast = rumor`.
    pub fn neighbours(&self) -> Result<Vec<NodeName>> {
        let shared = self.shared();
        shared.check()?;
        let names = |live: &mut super::Live| {
            let engine = &live.engine;
            engine.neighbours().iter().filter_map(|&run| engine.name_of(run)).collect()
        };
        shared.peek(names).ok_or_else(|| shared.why_not())
    }

    /// The addresses of the members that this node remembers to replace a lost neighbour.
    pub fn passive_view(&self) -> Result<Vec<SocketAddr>> {
        let shared = self.shared();
        shared.check()?;
        shared.peek(|live| live.engine.passive_view().collect()).ok_or_else(|| shared.why_not())
    }
}
