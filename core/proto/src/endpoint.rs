//! The sans-io API: a member that uses your sockets, clock and threads.
//!
//! An [`Endpoint`] combines the [engine](crate::engine), the [envelope](bruit_base::wire::encryption) and the links.
//! You pass in received bytes and the current time. The endpoint returns the bytes to send, its next deadline and its
//! events. It is deterministic: the same calls, times and seed give the same results. `docs/guides/sans-io.md` lists
//! what your program must do.
//!
//! ```text
//! handle_datagram ─┐                                              ┌─▶ poll_transmit
//! handle_link_…   ─┼─▶ envelope ─▶ engine ─▶ envelope or link ────┼─▶ link_output
//! handle_timeout  ─┘                  │                           └─▶ poll_timeout
//! join, send, … ──────────────────────┴─────────────────────────────▶ poll_event
//! ```
//!
//! This file handles time, datagrams and the engine's output. `links` has the byte streams, `calls` the
//! application's operations, `events` the events, `locks` the locks, and `data` the collections and logs.

mod calls;
mod data;
mod events;
mod links;
mod locks;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, SocketAddr};

use ::ring::hmac;

use self::data::Data;
pub use self::data::{DataEvent, LogCursor, ReplicaId};
use self::events::Unread;
pub use self::events::{EndpointEvent, IncomingMessage};
pub use self::links::LinkId;
use self::links::Links;
use crate::engine::{Counters, Engine, Identity, Inbound, Input};
use bruit_base::config::{Config, Transport};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{Epoch, NodeName, RunId};
use bruit_base::outbox::{Outbox, Packet, Via};
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_base::wire::encryption::{
    Envelope, HEADER, Keyring, Limits, Opened, Reject, Replies, Sessions, TAG, datagram_max,
};
use bruit_consensus::calls::claims::Claims;

/// The maximum number of datagrams queued for [`Endpoint::poll_transmit`]. Further ones are dropped and counted, and
/// the protocols retransmit them. Not derived: far more than one call produces.
const DATAGRAMS_MAX: usize = 4096;

/// The shortest time between two ticks, so that a deadline that fails to advance cannot cause a busy loop.
const SOONEST: Duration = Duration::from_micros(200);

/// An I/O operation that your program must perform for the endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transmit {
    /// Send this datagram. It may be lost.
    Datagram { to: SocketAddr, bytes: Vec<u8> },
    /// Open a TCP connection to this address for this link.
    Connect { link: LinkId, to: SocketAddr },
    /// Close the connection. The endpoint has forgotten the link.
    Close { link: LinkId },
}

/// A sans-io member: it does no I/O, reads no clock and starts no threads.
///
/// After each call, drain [`poll_event`](Endpoint::poll_event), then [`poll_transmit`](Endpoint::poll_transmit), and
/// write each link's [`link_output`](Endpoint::link_output). Call [`handle_timeout`](Endpoint::handle_timeout) at the
/// deadline that [`poll_timeout`](Endpoint::poll_timeout) returns.
pub struct Endpoint {
    config: Arc<Config>,
    engine: Engine,
    envelope: Envelope,
    sessions: Sessions,
    /// Handshakes for the senders of the datagrams that are being handled.
    replies: Replies,
    out: Outbox,
    links: Links,
    transmits: Transmits,
    unread: Unread,
    claims: Claims,
    /// `None` unless the endpoint comes from [`Endpoint::with_data`].
    data: Option<Box<Data>>,
    /// The engine's next deadline, and when it was set.
    tick_at: Option<Instant>,
    tick_set: Instant,
    rejected: [u64; Reject::ALL.len()],
}

/// The tasks that [`Endpoint::poll_transmit`] has yet to return.
#[derive(Default)]
struct Transmits {
    queue: VecDeque<Transmit>,
    dropped: u64,
}

impl Transmits {
    fn datagram(&mut self, to: SocketAddr, bytes: Vec<u8>) {
        if self.queue.len() < DATAGRAMS_MAX {
            self.queue.push_back(Transmit::Datagram { to, bytes });
        } else {
            self.dropped += 1;
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, address) = (&self.config.name, self.engine.address());
        f.debug_struct("Endpoint").field("name", name).field("address", &address).finish_non_exhaustive()
    }
}

impl Endpoint {
    /// Creates a member, which contacts its seeds immediately. `address` is where other members reach your UDP socket
    /// and your TCP listener, which must share a port.
    ///
    /// `seed` must be 32 random bytes that you never use for another endpoint, because the packet keys derive from it.
    /// Use a fixed value only in tests.
    ///
    /// The configuration must have a name, and its seeds must be IP addresses with ports. Options for sockets, files,
    /// threads and compression have no effect. Returns the errors of [`Config::validate`], `E_INVALID` if the name or
    /// port is missing, and `E_ADDRESS` if a seed is a host name.
    ///
    /// To open collections or logs, use [`Endpoint::with_data`] instead.
    pub fn new(config: &Config, address: SocketAddr, now: Now, seed: [u8; 32]) -> Result<Endpoint> {
        let (mut endpoint, _) = Endpoint::unstarted(config, address, now, seed)?;
        endpoint.call(now, |engine, out| engine.start(now, out));
        Ok(endpoint)
    }

    /// Also returns the random seed for collections and logs.
    fn unstarted(config: &Config, address: SocketAddr, now: Now, seed: [u8; 32]) -> Result<(Endpoint, u64)> {
        let mut config = config.clone();
        if config.name.is_empty() {
            return Err(Error::new(Code::Invalid, "name is empty: an endpoint needs an explicit name"));
        }
        if !config.identity.is_empty() {
            let text = "identity: endpoints do not support this option, because they read no files";
            return Err(Error::new(Code::Unsupported, text));
        }
        if address.port() == 0 || address.ip().is_unspecified() {
            let text = format!("{address}: expected the address and port at which other members reach this endpoint");
            return Err(Error::new(Code::Invalid, text));
        }
        if let Some(name) = config.seeds.iter().find(|seed| seed.parse::<SocketAddr>().is_err()) {
            let name = bruit_base::config::redact(name);
            let text =
                format!("seed {name:?}: expected an IP address with a port, because an endpoint resolves no names");
            return Err(Error::new(Code::Address, text));
        }
        // Validate the address that other members will use. An endpoint does not decompress.
        (config.bind, config.advertise, config.compress_min) = (address.to_string(), address.to_string(), 0);
        config.validate()?;

        let name = NodeName::new(&config.name)?;
        // Mixing in the time gives a new run ID even if the seed is reused, unless the clock also shows the same time.
        let random = |what: &str| -> [u8; 32] {
            let mut hash = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &seed));
            [what.as_bytes(), &now.wall.0.to_le_bytes(), name.as_bytes()].iter().for_each(|part| hash.update(part));
            hash.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
        };
        let number = |what: &str| u64::from_le_bytes(*random(what).first_chunk().expect("32 bytes"));
        let run = RunId::new(number("run").max(1)).expect("at least one");
        let limits = Limits { max_sessions: config.max_sessions, derive_rate: config.derive_rate };
        let mut envelope = Envelope::new(&config.cluster, &[], run, random("envelope"), limits);
        envelope.select_cipher(&config, false);
        let (keys, plaintext) = (config.take_keys(), config.plaintext);
        envelope.set_keyring(Keyring { keys, plaintext, changed: 0, is_private: false });

        let me = Identity { name: name.clone(), epoch: Epoch::at(now.wall.0), run, address };
        let config = Arc::new(config);
        let endpoint = Endpoint {
            engine: Engine::new(config.clone(), me, now, random("engine")),
            sessions: envelope.sessions(),
            envelope,
            replies: Replies::default(),
            out: Outbox::new(datagram_max(&config)),
            links: Links::new(&config),
            transmits: Transmits::default(),
            unread: Unread::new(config.inbox_capacity),
            claims: Claims::default(),
            data: None,
            tick_at: None,
            tick_set: now.mono,
            rejected: [0; Reject::ALL.len()],
            config,
        };
        Ok((endpoint, number("data")))
    }

    /// Handles a received datagram. It is decrypted in place, which overwrites the buffer. A corrupt, forged or foreign
    /// datagram is counted and otherwise ignored.
    pub fn handle_datagram(&mut self, now: Now, from: SocketAddr, bytes: &mut [u8]) {
        let from = unmapped(from);
        let opened = self.envelope.open(&mut self.sessions, now.mono, from, bytes);
        let Opened { from: run, stranger, frames, reply, keyring, .. } = match opened {
            Ok(opened) => opened,
            Err(reject) => return self.rejected[reject as usize] += 1,
        };
        if let Some(keyring) = keyring {
            self.envelope.catch_up_keys(*keyring);
        }
        self.replies.note(run, from, reply, stranger);
        self.packet(now, Inbound { from, run, stranger, via: Via::Datagram, frames });
        // Send the handshakes that were not piggybacked on the engine's packets.
        for (run, addr, handshake) in self.replies.rest() {
            let mut bytes = vec![0; HEADER];
            self.envelope.seal_with(handshake, Some(run), &mut bytes);
            self.transmits.datagram(addr, bytes);
        }
        self.finish(now);
    }

    /// Runs the timers at the deadline from [`poll_timeout`](Endpoint::poll_timeout). Pass in all received data first.
    /// An early call does nothing. After a late call the endpoint assumes that it could not receive answers in the
    /// meantime, and does not blame other members for the delay.
    pub fn handle_timeout(&mut self, now: Now) {
        if let Some(at) = self.tick_at.filter(|at| *at <= now.mono) {
            // A deadline that was already overdue when it was set does not indicate a stall.
            let late = now.mono.since(at.max(self.tick_set));
            let has_stalled = late > self.config.stall_threshold;
            self.tick_at = None;
            self.turn(now, |engine, out| {
                if has_stalled {
                    engine.stalled(late);
                }
                engine.handle(now, Input::Tick, out);
            });
            self.tick_at = self.tick_at.map(|at| at.max(now.mono + SOONEST));
        }
        if self.data.as_mut().is_some_and(|data| data.on_timeout(now.mono)) {
            self.turn(now, |_, _| {});
        }
        self.close_idle_links(now.mono);
        self.finish(now);
    }

    /// Returns when to call [`handle_timeout`](Endpoint::handle_timeout). Any other call can change the deadline.
    /// `None` means that the endpoint has left and needs no more calls.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let links = self.links.deadline().filter(|_| !self.engine.has_left());
        earliest([self.tick_at, links, self.data.as_ref().and_then(|data| data.deadline())])
    }

    /// Returns the next I/O operation. Call it until it returns `None`.
    pub fn poll_transmit(&mut self) -> Option<Transmit> {
        self.transmits.queue.pop_front()
    }

    /// Returns the protocol counters. `outbox_dropped` includes packets that you did not poll in time and packets
    /// dropped because a link's queue was full.
    pub fn counters(&self) -> Counters {
        let mut counters = self.engine.counters();
        counters.outbox_dropped += self.transmits.dropped;
        counters
    }

    /// Returns the number of rejected packets by reason, such as `tag` or `replay`. A node has the same counters with
    /// the prefix `rejected_`.
    pub fn rejected(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Reject::ALL.iter().map(|reject| reject.name()).zip(self.rejected)
    }

    // --- the engine ---

    /// Runs one of the application's calls.
    fn call<T>(&mut self, now: Now, f: impl FnOnce(&mut Engine, &mut Outbox) -> T) -> T {
        let value = self.turn(now, f);
        self.finish(now);
        value
    }

    /// Passes a decrypted packet to the engine, after any packets that were held back until it arrived.
    fn packet(&mut self, now: Now, packet: Inbound<'_>) {
        while let Some(held) = self.sessions.next_held() {
            let held = Inbound { from: held.from, run: held.run, stranger: false, frames: &held.frames, ..packet };
            self.turn(now, |engine, out| engine.handle(now, Input::Packet(held), out));
        }
        // A handshake-only packet has nothing for the engine.
        if !packet.frames.is_empty() {
            self.turn(now, |engine, out| engine.handle(now, Input::Packet(packet), out));
        }
    }

    /// Runs one turn of the engine.
    fn turn<T>(&mut self, now: Now, f: impl FnOnce(&mut Engine, &mut Outbox) -> T) -> T {
        self.out.clear();
        let value = f(&mut self.engine, &mut self.out);
        self.end_turn(now);
        value
    }

    /// Acts on the engine's output.
    fn end_turn(&mut self, now: Now) {
        for seed in core::mem::take(&mut self.out.resolve) {
            let addrs: Vec<SocketAddr> = self.engine.seeds()[seed].parse().into_iter().collect();
            self.engine.handle(now, Input::Resolved { seed, addrs: &addrs }, &mut self.out);
        }
        if let Some(data) = &mut self.data {
            data.end_turn(&mut self.engine, now, &mut self.out, &mut self.unread);
        }
        self.take_news(now);
        self.take_packets(now.mono);
        // Keep an overdue deadline, so that the engine learns how late the tick is. Otherwise packets that arrived
        // meanwhile could postpone it.
        if self.tick_at.is_none_or(|at| at > now.mono) {
            let at = self.engine.deadline(now.mono);
            if self.tick_at != at {
                (self.tick_at, self.tick_set) = (at, now.mono);
            }
        }
    }

    /// Seals datagrams. Packets for links wait until the call ends, when the link to each member is known.
    fn take_packets(&mut self, now: Instant) {
        for packet in self.out.packets() {
            let (to, mut bytes) = (packet.to, core::mem::take(&mut packet.buf));
            if to.via == Via::Stream || self.config.transport == Transport::Tcp {
                self.links.outgoing.push(Packet { to, buf: bytes });
                continue;
            }
            let space = datagram_max(&self.config).saturating_sub(bytes.len() + TAG);
            let handshake = match to.run {
                Some(run) => self.replies.take(run, space),
                None => self.envelope.hello(now),
            };
            self.envelope.seal_with(handshake, to.run, &mut bytes);
            // The envelope refuses to seal more than 2^48 packets.
            if !bytes.is_empty() {
                self.transmits.datagram(to.addr, bytes);
            }
        }
        self.links.hang_up.append(&mut self.out.hang_up);
    }

    /// Ends each call: assigns packets to links, and reports closed links to the engine. Links that close as a result
    /// are reported in the next call.
    fn finish(&mut self, now: Now) {
        self.queue_records(now.mono);
        for (run, last) in core::mem::take(&mut self.links.severed) {
            self.turn(now, |engine, out| engine.handle(now, Input::Severed { run, last }, out));
        }
        self.queue_records(now.mono);
    }
}

/// Unmaps an IPv4-mapped address. A dual-stack socket reports `::ffff:10.0.0.7`, but members are listed by their IPv4
/// address.
fn unmapped(from: SocketAddr) -> SocketAddr {
    match from.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, from.port()),
        IpAddr::V6(_) => from,
    }
}
