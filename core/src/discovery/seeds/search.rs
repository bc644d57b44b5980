//! One search for the addresses of a seed, or of a contact of a join.
//!
//! A search reports addresses as it finds them. Each lookup and each list-reading thread holds a reference, and the
//! search ends when the last one is dropped.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::*};
use std::sync::{Arc, Weak};

use super::SeedHost;
use crate::delivery::logging::level;
use crate::net::threads::Command;
use bruit_os::lock::Mutex;
use bruit_proto::config::{SEED_FUNCTION, redact};
use bruit_proto::error::{Code, Error};

/// The maximum number of addresses per seed. A name with more is not a list of seeds.
const ADDRESSES_MAX: usize = 1024;

pub(crate) struct Search<N: SeedHost> {
    node: Weak<N>,
    /// The seed or contact, as the application wrote it.
    name: String,
    purpose: Purpose,
    result: Mutex<Found>,
}

pub(crate) enum Purpose {
    Seed,
    /// `contact` is the join's ID and the contact's index in it.
    Join {
        contact: (u64, usize),
        all: Arc<JoinSearch>,
    },
}

#[derive(Default)]
struct Found {
    addrs: Vec<SocketAddr>,
    /// The first failure.
    cause: Option<String>,
}

/// The combined progress of a join's searches.
pub(crate) struct JoinSearch {
    /// Contacts whose search has not ended.
    sought: AtomicUsize,
    /// Contacts that have an address.
    found: AtomicUsize,
    causes: Mutex<Vec<String>>,
}

impl JoinSearch {
    pub(super) fn new(found: usize, sought: usize) -> JoinSearch {
        JoinSearch { sought: sought.into(), found: found.into(), causes: Mutex::default() }
    }

    /// Returns the join's error if none of its `contacts` has an address yet.
    pub fn error(&self, contacts: &str) -> Option<Error> {
        if self.found.load(Acquire) > 0 {
            return None;
        }
        if self.sought.load(Acquire) > 0 {
            let text = format!("{contacts} did not resolve in time; the node keeps trying");
            return Some(Error::new(Code::Timeout, text));
        }
        let causes = self.causes.lock().join("; ");
        let why = if causes.is_empty() { contacts } else { &causes };
        Some(Error::new(Code::Address, format!("no contact has an address: {why}")))
    }
}

impl<N: SeedHost> Search<N> {
    pub fn new(node: &Arc<N>, name: &str, purpose: Purpose) -> Arc<Search<N>> {
        Arc::new(Search { node: Arc::downgrade(node), name: name.into(), purpose, result: Mutex::default() })
    }

    /// Looks up a host name as part of this search, or leaves it to the proxy. `text` stands for the host in a failure.
    pub fn resolve(self: Arc<Self>, node: &Arc<N>, text: &str, host: String, port: u16) {
        if let Some(addr) = node.dialer().proxied_address(&**node, &host, port) {
            return self.found(vec![addr]);
        }
        let (text, hidden) = (text.to_owned(), (!text.contains(&host)).then(|| host.clone()));
        let done = move |found: std::io::Result<Vec<SocketAddr>>| match found {
            Ok(addrs) => self.found(addrs),
            // The application's resolver may quote the host.
            Err(e) if hidden.is_some_and(|host| e.to_string().contains(&host)) => {
                self.failed(&format!("{text} does not resolve"));
            }
            Err(e) => {
                let why = e.to_string();
                let why = why.strip_prefix("failed to lookup address information: ").unwrap_or(&why);
                self.failed(&format!("{text} does not resolve: {why}"));
            }
        };
        node.look_up(host, port, Box::new(done));
    }

    /// Reports addresses. A search may do so several times.
    pub fn found(&self, mut addrs: Vec<SocketAddr>) {
        let Some(node) = self.node.upgrade() else { return };
        let is_first = {
            let known = &mut self.result.lock().addrs;
            let is_first = known.is_empty();
            addrs.retain(|addr| {
                let is_new = known.len() < ADDRESSES_MAX && !known.contains(addr);
                if is_new {
                    known.push(*addr);
                }
                is_new
            });
            is_first
        };
        if addrs.is_empty() {
            return;
        }
        match &self.purpose {
            Purpose::Seed => self.report(&node, addrs),
            Purpose::Join { contact, all } => {
                all.found.fetch_add(usize::from(is_first), AcqRel);
                // An error means that the node has left or stopped in the meantime.
                let _ = node.call_engine(|engine, out, now| engine.found(now, *contact, &addrs, false, out));
            }
        }
    }

    /// Records a failed lookup.
    pub fn failed(&self, cause: &str) {
        let Some(node) = self.node.upgrade() else { return };
        let cause = match &*redact(&self.name) {
            SEED_FUNCTION => format!("the function for seeds: {cause}"),
            name if cause.starts_with(name) => cause.to_owned(),
            name => format!("{name}: {cause}"),
        };
        node.tally().names_unresolved.fetch_add(1, Relaxed);
        node.log(level::DEBUG, "bruit::node", || cause.clone());
        self.result.lock().cause.get_or_insert(cause);
    }

    fn report(&self, node: &Arc<N>, mut addrs: Vec<SocketAddr>) {
        node.recognize_own(&self.name, &mut addrs);
        node.command(Command::Resolved { node: node.clone(), seed: self.name.clone(), addrs });
    }
}

impl<N: SeedHost> Drop for Search<N> {
    fn drop(&mut self) {
        let Some(node) = self.node.upgrade() else { return };
        let Found { addrs, cause } = std::mem::take(&mut *self.result.lock());
        match &self.purpose {
            Purpose::Seed => {
                if let Some(cached) = node.seeds().finish(&node, &self.name, addrs, cause) {
                    self.report(&node, cached);
                }
            }
            Purpose::Join { contact, all } => {
                all.causes.lock().extend(cause);
                all.sought.fetch_sub(1, AcqRel);
                let _ = node.call_engine(|engine, out, now| engine.found(now, *contact, &[], true, out));
            }
        }
    }
}
