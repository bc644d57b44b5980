//! `mdns+…` seeds: discovers members on the local link.
//!
//! The first search for a name starts a thread, which also answers other nodes' queries until this node stops.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::SeedHost;
use super::search::Search;
use bruit_dns::mdns::Link;
use bruit_os::lock::Mutex;
use bruit_os::udp::local;
use bruit_proto::sorted::SortedMap;

/// The maximum number of `mdns+` names per node. Each has a thread.
const NAMES_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Links(Mutex<State>);

#[derive(Default)]
struct State {
    by_name: SortedMap<String, Arc<Link>>,
    has_ended: bool,
}

impl Links {
    pub fn end(&self) {
        let mut state = self.0.lock();
        state.has_ended = true;
        state.by_name.values().for_each(|link| link.end());
    }

    pub fn query<N: SeedHost>(&self, node: &Arc<N>, search: Arc<Search<N>>, name: &str) {
        match self.link(node, &name.to_ascii_lowercase()) {
            Ok(link) => link.ask(Box::new(move |found| match found {
                Ok(addrs) => search.found(addrs),
                Err(e) => search.failed(&format!("cannot use multicast DNS: {e}")),
            })),
            Err(e) => search.failed(&format!("cannot use multicast DNS: {e}")),
        }
    }

    fn link(&self, node: &Arc<impl SeedHost>, name: &str) -> io::Result<Arc<Link>> {
        let mut state = self.0.lock();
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
        let (thread, weak) = (link.clone(), Arc::downgrade(node));
        let addresses = move || weak.upgrade().map_or_else(Vec::new, |node| listens_at(&node));
        node.callbacks().finders.run(move || thread.run(addresses))?;
        state.by_name.insert(name.into(), link.clone());
        Ok(link)
    }
}

/// Returns the addresses to announce: none once the node is leaving.
fn listens_at(node: &Arc<impl SeedHost>) -> Vec<SocketAddr> {
    let Some(sockets) = node.joinable_sockets() else { return Vec::new() };
    let Some(Ok(bound)) = sockets.listener.as_deref().map(local) else { return Vec::new() };
    sockets.addresses().into_iter().map(|ip| SocketAddr::new(ip, bound.port())).collect()
}
