//! Discovers the addresses of one seed, or of one contact of a join.
//!
//! A search reports addresses as it finds them. Each lookup and each list-reading thread holds a part, and the search
//! ends when the last part is dropped. A seed's last good result is cached, and used when a later lookup fails or is
//! empty.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::*};
use std::sync::{Arc, Weak};
#[cfg(feature = "discovery")]
use std::time::Instant;

use super::super::Shared;
use super::links::Links;
use super::services::Services;
use crate::delivery::logging::level;
use crate::net::threads::Command;
use bruit_os::address::Target;
use bruit_os::command::Commands;
use bruit_os::lock::{Condvar, Mutex};
use bruit_proto::config::{SEED_FUNCTION, Seed};
#[cfg(feature = "discovery")]
use bruit_proto::time::Duration;

/// How many addresses of one seed are used. Chosen: a name with more of them is no list of seeds.
const ADDRESSES_MAX: usize = 1024;

/// How many warnings about the function for seeds follow each other, if each has another cause. Chosen.
const CAUSES_MAX: usize = 4;

/// What a node keeps about the ways to its seeds.
#[derive(Default)]
pub(in super::super) struct Sources {
    seeds: Mutex<BTreeMap<String, Source>>,
    pub(super) commands: Commands,
    #[cfg_attr(not(feature = "discovery"), expect(dead_code))]
    pub(super) services: Services,
    pub(super) links: Links,
    has_ended: Mutex<bool>,
    ended: Condvar,
}

#[derive(Default)]
struct Source {
    /// The addresses of the last good answer.
    last: Vec<SocketAddr>,
    /// How many searches had a problem since the last one without, and what was reported of them.
    problems: u32,
    causes: Vec<String>,
}

impl Sources {
    /// The node has ended. Searches end soon, and find nothing more.
    pub(in super::super) fn end(&self) {
        *self.has_ended.lock() = true;
        self.ended.notify_all();
        self.commands.end();
        self.links.end();
    }

    pub(super) fn has_ended(&self) -> bool {
        *self.has_ended.lock()
    }

    /// Waits for some time, or until the node has ended.
    #[cfg(feature = "discovery")]
    pub(super) fn pause(&self, time: Duration) {
        let until = Instant::now() + time;
        let mut has_ended = self.has_ended.lock();
        while !*has_ended && !self.ended.wait_until(&mut has_ended, until).timed_out() {}
    }
}

pub(super) struct Search {
    node: Weak<Shared>,
    /// The seed or the contact, as the application has written it.
    name: String,
    wish: Wish,
    result: Mutex<Found>,
}

/// What the addresses are for.
pub(super) enum Wish {
    Seed,
    /// A contact of that join, with its number there.
    Join {
        contact: (u64, usize),
        all: Arc<JoinSearch>,
    },
}

/// The searches of one join.
#[derive(Default)]
pub(super) struct JoinSearch {
    /// Contacts whose search has not ended.
    pub sought: AtomicUsize,
    /// Contacts that have an address.
    pub found: AtomicUsize,
    /// Why others have none.
    pub causes: Mutex<Vec<String>>,
}

#[derive(Default)]
struct Found {
    addrs: Vec<SocketAddr>,
    /// The first thing that went wrong.
    cause: Option<String>,
}

impl Search {
    pub fn new(node: &Arc<Shared>, name: &str, wish: Wish) -> Arc<Search> {
        Arc::new(Search { node: Arc::downgrade(node), name: name.into(), wish, result: Mutex::default() })
    }

    /// Passes addresses on. There may be several parts.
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
        match &self.wish {
            Wish::Seed => self.tell(&node, addrs),
            Wish::Join { contact, all } => {
                all.found.fetch_add(usize::from(is_first), AcqRel);
                // An error says that the node has left or stopped in the meantime.
                let _ = node.call(|live, out, now| live.engine.found(now, *contact, &addrs, false, out));
            }
        }
    }

    /// Something has failed. `cause` says what, and why.
    pub fn failed(&self, cause: &str) {
        let Some(node) = self.node.upgrade() else { return };
        let cause = match &*self.name {
            SEED_FUNCTION => format!("the function for seeds: {cause}"),
            name if cause.starts_with(name) => cause.to_owned(),
            name => format!("{name}: {cause}"),
        };
        node.tally.names_unresolved.fetch_add(1, Relaxed);
        node.log(level::DEBUG, "bruit::node", || cause.clone());
        self.result.lock().cause.get_or_insert(cause);
    }

    fn tell(&self, node: &Arc<Shared>, addrs: Vec<SocketAddr>) {
        let command = Command::Resolved { node: node.clone(), seed: self.name.clone(), addrs };
        node.with_threads(|threads| _ = threads.command(command));
    }

    fn end_for_seed(&self, node: &Arc<Shared>, Found { addrs, cause }: Found) {
        let is_alone = node.peek(|live| live.engine.is_alone()).unwrap_or(true);
        let (last, news) = {
            let config = node.config.lock().clone();
            let mut seeds = node.sources.seeds.lock();
            seeds.retain(|seed, _| config.seeds.contains(seed));
            let source = seeds.entry(self.name.clone()).or_default();
            let last = if addrs.is_empty() { source.last.clone() } else { Vec::new() };
            if !addrs.is_empty() {
                source.last = addrs.clone();
            }
            // A node that is alone and has no address reports all of its seeds in one warning, after some time.
            let is_quiet = is_alone && addrs.is_empty() && last.is_empty();
            (last, source.news(&self.name, cause.as_deref(), is_quiet))
        };
        if let Some(cause) = news {
            let rest =
                if last.is_empty() { "" } else { "; the node keeps using the addresses of the last good answer" };
            node.warn(format!("{cause}{rest}"));
        }
        if !addrs.is_empty() {
            return;
        }
        if last.is_empty() && self.name != SEED_FUNCTION {
            let cause = cause.unwrap_or_else(|| match Seed::parse(&self.name) {
                Ok(Seed::Link(_)) => format!("{}: no other member answers on this link", self.name),
                _ => format!("{} names no address", self.name),
            });
            node.peek(|live| live.engine.explain(&self.name, cause));
        }
        self.tell(node, last);
    }
}

impl Source {
    /// After a search: what went wrong, if that is to be reported now. `is_quiet`: something else will report it.
    fn news(&mut self, seed: &str, cause: Option<&str>, is_quiet: bool) -> Option<String> {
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

impl Drop for Search {
    fn drop(&mut self) {
        let Some(node) = self.node.upgrade() else { return };
        let found = std::mem::take(&mut *self.result.lock());
        match &self.wish {
            Wish::Seed => {
                // From here on the next search may begin.
                node.asked.lock().remove(&self.name);
                self.end_for_seed(&node, found);
            }
            Wish::Join { contact, all } => {
                all.causes.lock().extend(found.cause);
                all.sought.fetch_sub(1, AcqRel);
                let _ = node.call(|live, out, now| live.engine.found(now, *contact, &[], true, out));
            }
        }
    }
}

impl Shared {
    /// Looks for the addresses of a seed, in any of its forms. What may take long has a thread of its own.
    pub(super) fn seek(self: &Arc<Self>, search: Arc<Search>, seed: &str) {
        match Seed::parse(seed) {
            Ok(Seed::Address(text)) => match Target::contact(text) {
                Ok(Target::Literal(addr)) => search.found(vec![addr]),
                Ok(Target::Name { host, port }) => self.resolve(search, text, host, port),
                Err(e) => search.failed(&e.text),
            },
            Ok(Seed::WebSocket(url)) => search.found(vec![self.address_of_url(url)]),
            Ok(Seed::Link(name)) => self.ask_on_link(search, name),
            Ok(_) => {
                let (node, part, seed) = (self.clone(), search.clone(), seed.to_owned());
                let read = move || match Seed::parse(&seed) {
                    Ok(Seed::Service(name)) => node.ask_for_services(&part, name),
                    Ok(Seed::File(path)) => node.read_seeds(&part, path),
                    Ok(Seed::Command(command)) => node.run_for_seeds(&part, command),
                    _ => {}
                };
                if let Err(e) = self.callbacks.finders.run(read) {
                    search.failed(&e.to_string());
                }
            }
            Err(e) => search.failed(&e.text),
        }
    }

    /// `text`: the host as the application has written it.
    pub(super) fn resolve(self: &Arc<Self>, search: Arc<Search>, text: &str, host: String, port: u16) {
        let text = text.to_owned();
        let done = move |found: std::io::Result<Vec<SocketAddr>>| match found {
            Ok(addrs) => search.found(addrs),
            Err(e) => {
                let why = e.to_string();
                let why = why.strip_prefix("failed to lookup address information: ").unwrap_or(&why);
                search.failed(&format!("{text} does not resolve: {why}"));
            }
        };
        self.look_up(host, port, Box::new(done));
    }
}
