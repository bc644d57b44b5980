//! `mdns+…` seeds: discovers members on the local link.
//!
//! The first search for a name starts a thread, which also answers other nodes' queries until this node stops.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::super::Shared;
use super::search::Search;
use crate::discovery::mdns::Link;
use crate::types::NodeState;
use bruit_os::lock::Mutex;
use bruit_os::udp::local;

/// How many names one node has on its links. Each has a thread.
const NAMES_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Links(Mutex<State>);

#[derive(Default)]
struct State {
    by_name: BTreeMap<String, Arc<Link>>,
    has_ended: bool,
}

impl Links {
    pub(super) fn end(&self) {
        let mut state = self.0.lock();
        state.has_ended = true;
        state.by_name.values().for_each(|link| link.end());
    }
}

impl Shared {
    pub(super) fn ask_on_link(self: &Arc<Self>, search: Arc<Search>, name: &str) {
        match self.link(&name.to_ascii_lowercase()) {
            Ok(link) => link.ask(Box::new(move |found| match found {
                Ok(addrs) => search.found(addrs),
                Err(e) => search.failed(&format!("cannot use multicast DNS: {e}")),
            })),
            Err(e) => search.failed(&format!("cannot use multicast DNS: {e}")),
        }
    }

    fn link(self: &Arc<Self>, name: &str) -> io::Result<Arc<Link>> {
        let mut state = self.sources.links.0.lock();
        if let Some(link) = state.by_name.get(name) {
            return Ok(link.clone());
        }
        if state.has_ended {
            return Err(io::Error::other("the node has stopped"));
        }
        if state.by_name.len() == NAMES_MAX {
            return Err(io::Error::other(format!("a node supports at most {NAMES_MAX} mdns+ names")));
        }
        let link = Arc::new(Link::new(name)?);
        let (thread, node) = (link.clone(), Arc::downgrade(self));
        self.callbacks
            .finders
            .run(move || thread.run(|| node.upgrade().map_or_else(Vec::new, |node| node.listens_at())))?;
        state.by_name.insert(name.into(), link.clone());
        Ok(link)
    }

    /// Where this node accepts members. Nowhere if it leaves.
    fn listens_at(self: &Arc<Self>) -> Vec<SocketAddr> {
        if matches!(self.state(), NodeState::Leaving | NodeState::Left) {
            return Vec::new();
        }
        let Some(sockets) = self.peek(|live| live.sockets.clone()) else { return Vec::new() };
        let Ok(bound) = local(&sockets.listener) else { return Vec::new() };
        sockets.addresses().into_iter().map(|ip| SocketAddr::new(ip, bound.port())).collect()
    }
}
