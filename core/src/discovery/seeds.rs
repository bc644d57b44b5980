//! Turns seeds, and the contacts of a join, into addresses.
//!
//! A seed's last good result is cached, and used when a later lookup fails or is empty.

pub(crate) mod lists;
#[cfg(feature = "discovery")]
mod local_link;
pub(crate) mod own_address;
mod search;
#[cfg(feature = "discovery")]
mod srv;

use std::net::SocketAddr;
use std::sync::Arc;

use self::search::{Purpose, Search};
use super::remembered::Remembered;
use crate::context::Context;
use crate::net::dialer::DialHost;
use bruit_os::address::Target;
use bruit_os::command::Commands;
use bruit_os::lock::{Condvar, Mutex};
use bruit_proto::config::{REMEMBERED, SEED_FUNCTION, Seed, redact};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::sorted::{SortedMap, SortedSet};

pub(crate) use self::search::JoinSearch;

/// The maximum number of consecutive warnings about the discovery callback, each with a different cause. Not derived.
const CAUSES_MAX: usize = 4;

/// What seed searches and their threads need of a node.
pub(crate) trait SeedHost: DialHost {
    fn seeds(&self) -> &Seeds;

    fn dns(&self) -> Option<&dyn DnsDiscovery<Self>>;

    /// Fails if the seed needs a service that this node lacks.
    fn check_seed(&self, seed: &str) -> Result<()>;

    /// Replaces those of a seed's addresses that lead to this node with the one that it advertises.
    fn recognize_own(self: &Arc<Self>, seed: &str, addrs: &mut Vec<SocketAddr>);

    /// Returns the sockets through which other nodes can join, or `None` if this node is leaving or not running.
    #[cfg(feature = "discovery")]
    fn joinable_sockets(self: &Arc<Self>) -> Option<Arc<crate::net::sockets::Sockets>>;
}

/// Seeds from SRV records and mDNS. This service is optional.
pub(crate) trait DnsDiscovery<N: SeedHost>: Send + Sync {
    /// Blocks. `seed` is the name of the service, or a URL with that host.
    fn query_srv(&self, node: &Arc<N>, search: &Arc<Search<N>>, seed: &str);

    fn query_mdns(&self, node: &Arc<N>, search: Arc<Search<N>>, name: &str);

    /// The node has ended.
    fn end(&self);
}

#[cfg(feature = "discovery")]
#[derive(Default)]
pub(crate) struct Dns(srv::Services, local_link::Links);

#[cfg(feature = "discovery")]
impl<N: SeedHost> DnsDiscovery<N> for Dns {
    fn query_srv(&self, node: &Arc<N>, search: &Arc<Search<N>>, seed: &str) {
        self.0.query(node, search, seed);
    }

    fn query_mdns(&self, node: &Arc<N>, search: Arc<Search<N>>, name: &str) {
        self.1.query(node, search, name);
    }

    fn end(&self) {
        self.1.end();
    }
}

#[derive(Default)]
pub(crate) struct Seeds {
    /// The seeds that are being searched. A slow one is never searched twice in parallel.
    in_progress: Mutex<SortedSet<String>>,
    results: Mutex<SortedMap<String, LastResult>>,
    commands: Commands,
    has_ended: Mutex<bool>,
    ended: Condvar,
}

#[derive(Default)]
struct LastResult {
    /// The addresses of the last successful search.
    addrs: Vec<SocketAddr>,
    /// The number of consecutive failed searches, and their causes that have been reported.
    problems: u32,
    causes: Vec<String>,
}

impl Seeds {
    /// Takes indices into the configured seeds, and returns the addresses that are known immediately. The others reach
    /// the driver as they are found.
    pub fn resolve(
        &self,
        node: &Arc<impl SeedHost>,
        seeds: &[usize],
        remembered: &Remembered,
    ) -> Vec<(String, Vec<SocketAddr>)> {
        let config = node.config();
        let mut known = Vec::new();
        // A new configuration may have removed seeds in the meantime.
        for seed in seeds.iter().filter_map(|&seed| config.seeds.get(seed)) {
            if seed == REMEMBERED {
                known.push((seed.clone(), remembered.members()));
            } else if let Some(addr) = literal(seed) {
                known.push((seed.clone(), vec![addr]));
            } else if self.in_progress.lock().insert(seed.clone()) {
                let search = Search::new(node, seed, Purpose::Seed);
                match &**seed {
                    SEED_FUNCTION => lists::from_callback(node, &search),
                    _ => self.seek(node, search, seed, None),
                }
            }
        }
        known.iter_mut().for_each(|(seed, addrs)| node.recognize_own(seed, addrs));
        known
    }

    /// Searches for the contacts of the join `id`. They are numbered after its `known` literal addresses.
    pub fn resolve_contacts(
        &self,
        node: &Arc<impl SeedHost>,
        id: u64,
        known: usize,
        contacts: &[&str],
    ) -> Arc<JoinSearch> {
        let all = Arc::new(JoinSearch::new(known, contacts.len()));
        for (at, contact) in contacts.iter().enumerate() {
            let purpose = Purpose::Join { contact: (id, known + at), all: all.clone() };
            self.seek(node, Search::new(node, contact, purpose), contact, None);
        }
        all
    }

    /// Cancels all searches, because the node has ended.
    pub fn end(&self) {
        *self.has_ended.lock() = true;
        self.ended.notify_all();
        self.commands.end();
    }

    #[cfg(test)]
    pub fn is_idle(&self) -> bool {
        self.in_progress.lock().is_empty()
    }

    /// Dispatches a seed to its source. A source that may block gets its own thread.
    ///
    /// A seed from a file or a command has a `line` number, which failures give instead of its text: that may be any
    /// secret.
    fn seek<N: SeedHost>(&self, node: &Arc<N>, search: Arc<Search<N>>, seed: &str, line: Option<usize>) {
        let rejected = |e: Error| match line {
            Some(line) if e.code == Code::Address => format!("line {line}: expected one seed, such as host:port"),
            Some(line) => format!("line {line}: {}", e.text),
            None => e.text,
        };
        match node.check_seed(seed).and_then(|()| node.config().parse_seed(seed)) {
            Ok(Seed::Address(text)) => match Target::contact(text) {
                Ok(Target::Literal(addr)) => search.found(vec![addr]),
                Ok(Target::Name { host, port }) => {
                    let shown = line.map_or_else(|| text.into(), |line| format!("line {line}: the host"));
                    search.resolve(node, &shown, host, port);
                }
                Err(e) => search.failed(&rejected(e)),
            },
            Ok(Seed::WebSocket(url)) => search.found(vec![node.dialer().urls.address_of_url(url)]),
            Ok(Seed::Link(name)) => {
                if let Some(dns) = node.dns() {
                    dns.query_mdns(node, search, name);
                }
            }
            Ok(_) => {
                let (own, part, seed) = (node.clone(), search.clone(), seed.to_owned());
                let read = move || match Seed::parse(&seed) {
                    Ok(Seed::Service(name)) => {
                        if let Some(dns) = own.dns() {
                            dns.query_srv(&own, &part, name);
                        }
                    }
                    Ok(Seed::File(path)) => lists::from_file(&own, &part, path),
                    Ok(Seed::Command(command)) => lists::from_command(&own, &part, command),
                    _ => {}
                };
                if let Err(e) = node.callbacks().finders.run(read) {
                    search.failed(&e.to_string());
                }
            }
            Err(e) => search.failed(&rejected(e)),
        }
    }

    /// Caches the result of a seed's search and reports its failure. Returns the addresses to fall back on if it found
    /// none.
    fn finish(
        &self,
        node: &Arc<impl Context>,
        seed: &str,
        addrs: Vec<SocketAddr>,
        cause: Option<String>,
    ) -> Option<Vec<SocketAddr>> {
        self.in_progress.lock().remove(seed);
        let is_alone = node.with_engine(|engine| engine.is_alone()).unwrap_or(true);
        let has_found = !addrs.is_empty();
        let (last, warning) = {
            let config = node.config();
            let mut results = self.results.lock();
            results.retain(|seed, _| config.seeds.contains(seed));
            let result = results.entry(seed.into()).or_default();
            let last = if has_found { Vec::new() } else { result.addrs.clone() };
            if has_found {
                result.addrs = addrs;
            }
            // A node that is alone and has no address reports all of its seeds in one later warning.
            let is_quiet = is_alone && !has_found && last.is_empty();
            (last, result.warning(seed, cause.as_deref(), is_quiet))
        };
        if let Some(cause) = warning {
            let rest =
                if last.is_empty() { "" } else { "; the node keeps using the addresses of the last good answer" };
            node.warn(format!("{cause}{rest}"));
        }
        if has_found {
            return None;
        }
        if last.is_empty() && seed != SEED_FUNCTION {
            let cause = cause.unwrap_or_else(|| match Seed::parse(seed) {
                Ok(Seed::Link(_)) => format!("{seed}: no other member answers on this link"),
                _ => format!("{} names no address", redact(seed)),
            });
            node.with_engine(|engine| engine.explain(seed, cause));
        }
        Some(last)
    }

    fn has_ended(&self) -> bool {
        *self.has_ended.lock()
    }

    /// Sleeps for `time`, or until the node ends.
    #[cfg(feature = "discovery")]
    fn pause(&self, time: std::time::Duration) {
        self.ended.wait_for(&mut self.has_ended.lock(), Some(std::time::Instant::now() + time), |has| *has);
    }
}

impl LastResult {
    /// Records the outcome of a search, and returns its cause if a warning is due. With `is_quiet`, another warning
    /// will cover it.
    fn warning(&mut self, seed: &str, cause: Option<&str>, is_quiet: bool) -> Option<String> {
        let Some(cause) = cause else {
            (self.problems, self.causes) = (0, Vec::new());
            return None;
        };
        self.problems += 1;
        let (most, is_due) = match Seed::parse(seed) {
            _ if seed == SEED_FUNCTION => (CAUSES_MAX, true),
            // A name server may fail for a moment.
            Ok(Seed::Address(_) | Seed::Service(_)) => (1, !is_quiet && self.problems > 1),
            _ => (1, !is_quiet),
        };
        let is_new = self.causes.len() < most && !self.causes.iter().any(|known| known == cause);
        (is_due && is_new).then(|| {
            self.causes.push(cause.into());
            cause.into()
        })
    }
}

/// Returns the address of a seed that needs no lookup.
pub(crate) fn literal(seed: &str) -> Option<SocketAddr> {
    match (Seed::parse(seed), Target::contact(seed)) {
        (Ok(Seed::Address(_)), Ok(Target::Literal(addr))) => Some(addr),
        _ => None,
    }
}
