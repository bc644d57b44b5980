//! The monitoring endpoints (option `http`): metrics, members, health, events and the status page.
//!
//! Responses are built on demand, on the server's thread.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use serde::Serialize;

use super::background::Background;
use super::health::{Check, Finding, Health};
use super::tools::answers::suspicions;

use super::status::{data, status, values};
use crate::net::bind::resolve_option;
use crate::node::handle::InternalHandle;
use crate::node::{Node, Shared};
use crate::types::NodeState;
use bruit_http::access::Token;
use bruit_http::server::{Answer, Feed, News, Server, Waker};
use bruit_http::tls::Certificate;
use bruit_os::random::random;
use bruit_proto::config::address::port_alone;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::EventKind;

/// The status page. It is self-contained.
const PAGE: &str = include_str!("page.html");

/// The placeholder for the CSP nonce, which is new in each response.
const NONCE: &str = "{nonce}";

/// The Content Security Policy: the page may run its own script and fetch from this server.
const POLICY: &str = "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The event queue per browser. The oldest are dropped first.
const EVENTS_MAX: usize = 256;

/// Binds the port, runs `start_node`, and then serves requests, or releases the port if the start failed.
pub(super) fn start(server: &Server, node: &Arc<Shared>, start_node: &dyn Fn() -> Result<()>) -> Result<()> {
    let has_bound = bind(server, node)?;
    start_node().inspect_err(|_| {
        if has_bound && node.state() == NodeState::New {
            server.close();
        }
    })?;
    let weak = Arc::downgrade(node);
    let background = Background::default();
    let site = move |path: &str, waker: &Waker| match weak.upgrade() {
        Some(node) => page(&InternalHandle::new(&node), path, waker, &background)
            .unwrap_or_else(|e| Answer::text(503, format!("{}\n", e.text))),
        None => Answer::text(503, "the node has ended\n"),
    };
    let weak = Arc::downgrade(node);
    let warn = move |text| {
        if let Some(node) = weak.upgrade() {
            node.warn(text);
        }
    };
    if let Err(e) = server.start(Box::new(site), Box::new(warn)) {
        node.warn(e.text);
    }
    Ok(())
}

/// Returns whether this call has bound the port.
fn bind(server: &Server, node: &Arc<Shared>) -> Result<bool> {
    node.check()?;
    let config = node.config.lock().clone();
    if config.http.is_empty() || node.state() != NodeState::New || server.address().is_some() {
        return Ok(false);
    }
    let at = match port_alone(&config.http) {
        Some(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        None => resolve_option(node, &config.http, 0, "http", &config)?,
    };
    let certificate =
        (!config.http_cert.is_empty()).then(|| Certificate::read("http", &config.http_cert, &config.http_key));
    let certificate = certificate.transpose().map_err(|text| Error::new(Code::Invalid, text))?;
    server.open(at, Token::new(&config.http_token), certificate).map(|()| true)
}

fn page(node: &Node, path: &str, waker: &Waker, background: &Background) -> Result<Answer> {
    let config = node.shared().config.lock().clone();
    let whole = |kind, body| Answer::Whole { status: 200, kind, fields: String::new(), body };
    Ok(match path {
        "/" => {
            let nonce: String = random::<16>()?.iter().map(|byte| format!("{byte:02x}")).collect();
            let fields = format!("Content-Security-Policy: {}\r\n", POLICY.replace(NONCE, &nonce));
            let body = PAGE.replace(NONCE, &nonce).into_bytes();
            Answer::Whole { status: 200, kind: "text/html; charset=utf-8", fields, body }
        }
        "/metrics" => whole("text/plain; version=0.0.4; charset=utf-8", node.metrics()?.into_bytes()),
        "/members" => whole("application/json", json(&*node.members()?)),
        "/status" => whole("application/json", json(&status(node)?)),
        "/events" => Answer::Feed(event_feed(node, waker)?),
        "/health" => whole("application/json", json(&Health::of(node))),
        "/livez" => probe(Health::of(node).findings.iter().find(|finding| finding.check == Check::Stopped)),
        "/readyz" => probe(Health::of(node).unready(config.readiness)),
        "/healthz" => probe(Health::of(node).obstacle(config.readiness)),
        "/status/suspicions" => whole("application/json", json(&suspicions(node, None)?)),
        "/status/data" => background.answer(node, waker, data)?,
        _ => match path.strip_prefix("/status/values/").map(String::from) {
            Some(_) if config.http_token.is_empty() => {
                Answer::text(403, "values are shown only if http_token is set\n")
            }
            Some(id) => background.answer(node, waker, move |node| values(node, &id))?,
            None => Answer::text(404, "not found; try /, /metrics, /members, /health, /livez, /readyz and /events\n"),
        },
    })
}

fn probe(obstacle: Option<&Finding>) -> Answer {
    obstacle.map_or_else(|| Answer::text(200, "ok\n"), |finding| Answer::text(503, format!("{finding}\n")))
}

fn event_feed(node: &Node, waker: &Waker) -> Result<Feed> {
    // These events concern only the sending application.
    let mask = !(EventKind::Receipt | EventKind::Writable);
    let (queue, waker) = (node.queue(mask, EVENTS_MAX)?, waker.clone());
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

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys are texts, and no part of it can fail")
}
