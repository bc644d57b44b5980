//! The monitoring endpoints (option `http`): metrics, members, health and the status page.
//!
//! Responses are built on demand, on the server's thread. The engine is locked only to copy values, a few hundred members at a
//! time, so that a large cluster does not delay probes.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use serde::Serialize;

use super::open;
use super::{Node, Shared};
use crate::admin::http::{Answer, News, Waker};
use crate::types::NodeState;
use bruit_os::clock;
use bruit_os::random::random;
use bruit_proto::config::address::port_alone;
use bruit_proto::error::Result;
use bruit_proto::view::about::About;
use bruit_proto::view::{EventKind, Listed, MemberState, View};

/// The status page. It is self-contained.
const PAGE: &str = include_str!("../admin/http/page.html");

/// The placeholder for the CSP nonce, which is new in each response.
const NONCE: &str = "{nonce}";

/// The Content Security Policy: the page may run its own script and fetch from this server.
const POLICY: &str = "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The maximum number of members on the page, which reports how many it omits. A heuristic.
const SHOWN_MAX: usize = 5000;

/// The number of members read per engine lock.
const AT_ONCE: usize = 256;

/// The event queue per browser. The oldest are dropped first.
const EVENTS_MAX: usize = 256;

/// The maximum number of locks and elections on the page.
const HELD_MAX: usize = 100;

/// What the page shows.
#[derive(Serialize)]
struct Status {
    name: String,
    cluster: String,
    version: &'static str,
    /// Why the node is not healthy.
    trouble: Option<String>,
    /// How many members there are in each state.
    states: Vec<(&'static str, usize)>,
    voters: Vec<String>,
    leader: Option<LeaderShown>,
    held: Vec<HeldShown>,
    counters: Vec<(&'static str, u64)>,
    members: Vec<Row>,
}

#[derive(Serialize)]
struct LeaderShown {
    name: Option<String>,
    age: f64,
    elections: u64,
}

/// A held lock or election.
#[derive(Serialize)]
struct HeldShown {
    group: String,
    key: String,
    holders: Vec<String>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    member: Listed,
    heard: Option<f64>,
    reliability: u32,
    queued_messages: u64,
    queued_bytes: u64,
    accusers: Vec<String>,
    lists_differ: bool,
}

/// The counters that the page shows.
const SHOWN: &[&str] = &[
    "views",
    "health",
    "bytes_in_rate",
    "bytes_out_rate",
    "messages_in_rate",
    "messages_out_rate",
    "broadcasts_missing",
    "collections_behind",
    "event_logs_behind",
    "inbox_waiting",
    "messages_waiting",
    "collections",
    "event_logs",
];

impl Shared {
    /// Binds before the node starts, so that a busy port fails the start. Returns whether this call opened the server.
    pub(super) fn open_http(self: &Arc<Self>) -> Result<bool> {
        self.check()?;
        let config = self.config.lock().clone();
        if config.http.is_empty() || self.state() != NodeState::New || self.http.address().is_some() {
            return Ok(false);
        }
        let at = match port_alone(&config.http) {
            Some(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            None => {
                open::address(&config.http, 0, "http", &config, &|host, port, done| self.look_up(host, port, done))?
            }
        };
        self.http.open(at).map(|()| true)
    }

    /// After the start, or after one that has failed.
    pub(super) fn serve_http(self: &Arc<Self>, has_opened: bool, has_started: bool) {
        if !has_started {
            if has_opened && self.state() == NodeState::New {
                self.http.close();
            }
            return;
        }
        let node = Arc::downgrade(self);
        let site = move |path: &str, waker: &Waker| match node.upgrade() {
            Some(node) => node.page(path, waker).unwrap_or_else(|e| Answer::text(503, format!("{}\n", e.text))),
            None => Answer::text(503, "the node has ended\n"),
        };
        if let Err(e) = self.http.start(Box::new(site)) {
            self.warn(e.text);
        }
    }

    fn page(self: &Arc<Self>, path: &str, waker: &Waker) -> Result<Answer> {
        let whole = |kind, body| Answer::Whole { status: 200, kind, fields: String::new(), body };
        Ok(match path {
            "/" => {
                let nonce: String = random::<16>()?.iter().map(|byte| format!("{byte:02x}")).collect();
                let fields = format!("Content-Security-Policy: {}\r\n", POLICY.replace(NONCE, &nonce));
                let body = PAGE.replace(NONCE, &nonce).into_bytes();
                Answer::Whole { status: 200, kind: "text/html; charset=utf-8", fields, body }
            }
            "/metrics" => whole("text/plain; version=0.0.4; charset=utf-8", self.metrics()?.into_bytes()),
            "/members" => whole("application/json", json(&*Node::members_of(self)?)),
            "/status" => whole("application/json", json(&self.status()?)),
            "/events" => Answer::Feed(self.event_feed(waker)?),
            "/healthz" => match self.trouble() {
                None => Answer::text(200, "ok\n"),
                Some(why) => Answer::text(503, format!("{why}\n")),
            },
            _ => Answer::text(404, "not found; try /, /metrics, /members, /healthz, /status and /events\n"),
        })
    }

    fn event_feed(self: &Arc<Self>, waker: &Waker) -> Result<crate::admin::http::Feed> {
        // What only the application that sends can use is left out.
        let mask = !(EventKind::Receipt | EventKind::Writable);
        let (queue, waker) = (self.queue(mask, EVENTS_MAX)?, waker.clone());
        queue.on_ready(move || waker.wake());
        Ok(Box::new(move || {
            // In this order: after the end nothing is added.
            let is_over = queue.is_closed();
            match queue.try_next() {
                Some(event) => {
                    let event = String::from_utf8_lossy(&json(&event)).into_owned();
                    News::Text(format!("data: {event}\n\n"))
                }
                None if is_over => News::End,
                None => News::Nothing,
            }
        }))
    }

    fn status(self: &Arc<Self>) -> Result<Status> {
        let (view, stats, now) = (Node::members_of(self)?, self.stats()?, clock::now());
        let look = self.peek(|live| {
            let voters: Vec<String> = live.engine.roster().seats.iter().map(ToString::to_string).collect();
            (live.engine.overview(now), voters, live.engine.held_keys(HELD_MAX))
        });
        let (overview, voters, held) = look.ok_or_else(|| self.why_not())?;
        let held = held.into_iter().map(|entry| {
            let (group, key) = group_and_key(&entry.key);
            HeldShown { group, key, holders: entry.holders.iter().map(|(name, _)| name.to_string()).collect() }
        });
        let leader = overview.voting.map(|voting| LeaderShown {
            name: voting.leader.map(|name| name.to_string()),
            age: voting.age.as_secs_f64(),
            elections: voting.elections,
        });
        // Read separately: a temporary guard in the struct below would deadlock `trouble`.
        let cluster = self.config.lock().cluster.clone();
        Ok(Status {
            name: self.name().to_string(),
            cluster,
            version: env!("CARGO_PKG_VERSION"),
            trouble: self.trouble(),
            states: MemberState::ALL.iter().map(|state| state.name()).zip(overview.members).collect(),
            voters,
            leader,
            held: held.collect(),
            counters: SHOWN.iter().map(|&name| (name, stats.get(name).unwrap_or(0))).collect(),
            members: self.rows(&view),
        })
    }

    /// If there are too many members, those that are not alive come first.
    fn rows(self: &Arc<Self>, view: &View) -> Vec<Row> {
        let mut shown: Vec<usize> = (0..view.members.len()).collect();
        if shown.len() > SHOWN_MAX {
            shown.sort_by_key(|&at| (at != view.local, view.members[at].state == MemberState::Alive));
            shown.truncate(SHOWN_MAX);
            shown.sort_unstable();
        }
        let mut rows = Vec::with_capacity(shown.len());
        for some in shown.chunks(AT_ONCE) {
            let now = clock::now();
            let about = self.peek(|live| {
                some.iter().map(|&at| live.engine.about(now, &view.members[at].name).ok()).collect::<Vec<_>>()
            });
            let about = about.into_iter().flatten().chain(std::iter::repeat(None));
            rows.extend(some.iter().zip(about).map(|(&at, about)| Row::new(view.listed(at), about)));
        }
        rows
    }
}

impl Row {
    /// `None`: the member was forgotten a moment ago.
    fn new(member: Listed, about: Option<About>) -> Row {
        let about = about.unwrap_or_else(|| About::new(member.member.name.clone()));
        Row {
            heard: about.heard.map(|ago| ago.as_secs_f64()),
            reliability: about.reliability,
            queued_messages: about.queued.messages,
            queued_bytes: about.queued.bytes,
            accusers: about.accusers.iter().map(ToString::to_string).collect(),
            lists_differ: about.lists_differ,
            member,
        }
    }
}

/// The parts of an agreed key: see [`AgreedKeys`](super::AgreedKeys), whose prefix is the length of a name and the name.
fn group_and_key(whole: &[u8]) -> (String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let parts = whole.split_first().and_then(|(&len, rest)| rest.split_at_checked(len.into()));
    parts.map_or_else(|| (String::new(), text(whole)), |(group, key)| (text(group), text(key)))
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys are texts, and no part of it can fail")
}
