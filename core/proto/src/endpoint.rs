//! A member without sockets, clock and threads of its own: the program that has them drives it.
//!
//! An [`Endpoint`] joins the [engine](crate::engine), the [envelope](crate::wire::envelope) and the links. The program
//! passes in what has arrived and what time it is. The endpoint answers with what has to be sent, when it wants to be
//! called again, and what has happened. The same calls with the same times and the same seed have the same results.
//! `docs/guides/sans-io.md` has the duties of the program.
//!
//! ```text
//! handle_datagram ─┐                                              ┌─▶ poll_transmit
//! handle_link_…   ─┼─▶ envelope ─▶ engine ─▶ envelope or link ────┼─▶ link_output
//! handle_timeout  ─┘                  │                           └─▶ poll_timeout
//! join, send, … ──────────────────────┴─────────────────────────────▶ poll_event
//! ```
//!
//! This file has time, datagrams and what the engine gives back. `links` has the byte links, `calls` what a program asks
//! for, and `events` what it is told.

mod calls;
mod events;
mod links;

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, SocketAddr};

use ::ring::hmac;

use self::events::Unread;
pub use self::events::{EndpointEvent, IncomingMessage};
pub use self::links::LinkId;
use self::links::Links;
use crate::config::{Config, Transport};
use crate::engine::{Counters, Engine, Identity, Inbound, Input};
use crate::error::{Code, Error, Result};
use crate::id::{Epoch, NodeName, RunId};
use crate::outbox::{Outbox, Packet, Via};
use crate::time::{Duration, Instant, Now, earliest};
use crate::wire::envelope::{Envelope, HEADER, Keyring, Limits, Opened, Reject, Replies, Sessions, TAG};

/// How many datagrams may wait for [`Endpoint::poll_transmit`]. Further ones are dropped and counted, and the protocols
/// repeat them. Chosen: far more than one call produces.
const DATAGRAMS_MAX: usize = 4096;

/// The shortest time between two ticks. If a tick does not change the deadline, that is a bug, and must not use a whole
/// processor.
const SOONEST: Duration = Duration::from_micros(200);

/// A task that an endpoint has for its program.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transmit {
    /// Send this datagram. It may be lost.
    Datagram { to: SocketAddr, bytes: Vec<u8> },
    /// Connect to this address by TCP. The connection is this link.
    Connect { link: LinkId, to: SocketAddr },
    /// Close the connection. The endpoint has forgotten the link.
    Close { link: LinkId },
}

/// A member that does no I/O, reads no clock and starts no thread.
///
/// After each call the program polls: [`poll_event`](Endpoint::poll_event), then
/// [`poll_transmit`](Endpoint::poll_transmit), each until it returns `None`, and [`link_output`](Endpoint::link_output)
/// of each link. It calls [`handle_timeout`](Endpoint::handle_timeout) at the time that
/// [`poll_timeout`](Endpoint::poll_timeout) names.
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
    /// When the engine wants its next tick, and when that was decided.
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
    /// A member that calls its seeds at once. `address`: where others reach the program's UDP socket and its TCP
    /// listener, which have one port.
    ///
    /// `seed`: 32 random bytes that no other endpoint ever gets. The keys of its packets depend on them. Only a test
    /// may use bytes that it knows.
    ///
    /// The configuration needs a name, and its seeds have to be IP addresses with ports. Options about sockets, files,
    /// threads and compression have no effect. The errors are those of [`Config::validate`], `E_INVALID` without a name
    /// or a port, and `E_ADDRESS` for a seed that is a host name.
    pub fn new(config: &Config, address: SocketAddr, now: Now, seed: [u8; 32]) -> Result<Endpoint> {
        let mut config = config.clone();
        if config.name.is_empty() {
            return Err(Error::new(Code::Invalid, "name is empty: an endpoint does not choose a name for itself"));
        }
        if !config.identity.is_empty() {
            let text = "identity: an endpoint cannot have one yet, because it reads no files";
            return Err(Error::new(Code::Unsupported, text));
        }
        if address.port() == 0 || address.ip().is_unspecified() {
            let text = format!("{address}: expected the address and port at which other members reach this endpoint");
            return Err(Error::new(Code::Invalid, text));
        }
        if let Some(name) = config.seeds.iter().find(|seed| seed.parse::<SocketAddr>().is_err()) {
            let text =
                format!("seed {name:?}: expected an IP address with a port, because an endpoint resolves no names");
            return Err(Error::new(Code::Address, text));
        }
        // Others cannot know that this address is not the right one, and the endpoint does not unpack.
        (config.bind, config.advertise, config.compress_min) = (address.to_string(), address.to_string(), 0);
        config.validate()?;

        let name = NodeName::new(&config.name)?;
        // A program that passes the same seed again still gets another run, unless its clock shows the same time.
        let random = |what: &str| -> [u8; 32] {
            let mut hash = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &seed));
            [what.as_bytes(), &now.wall.0.to_le_bytes(), name.as_bytes()].iter().for_each(|part| hash.update(part));
            hash.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
        };
        let run = u64::from_le_bytes(*random("run").first_chunk().expect("32 bytes"));
        let run = RunId::new(run.max(1)).expect("at least one");
        let limits = Limits { max_sessions: config.max_sessions, derive_rate: config.derive_rate };
        let mut envelope = Envelope::new(&config.cluster, &[], run, random("envelope"), limits);
        let (keys, plaintext) = (config.take_keys(), config.plaintext);
        envelope.set_keyring(Keyring { keys, plaintext, changed: 0, is_private: false });

        let me = Identity { name: name.clone(), epoch: Epoch::at(now.wall.0), run, address };
        let config = Arc::new(config);
        let mut endpoint = Endpoint {
            engine: Engine::new(config.clone(), me, now, random("engine")),
            sessions: envelope.sessions(),
            envelope,
            replies: Replies::default(),
            out: Outbox::new(config.max_datagram),
            links: Links::new(&config),
            transmits: Transmits::default(),
            unread: Unread::new(config.inbox_capacity),
            tick_at: None,
            tick_set: now.mono,
            rejected: [0; Reject::ALL.len()],
            config,
        };
        endpoint.call(now, |engine, out| engine.start(now, out));
        Ok(endpoint)
    }

    /// A datagram has arrived. The endpoint decrypts it in place, so the bytes are useless afterwards. A datagram that is
    /// damaged, forged or foreign is counted, and changes nothing else.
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
        // No packet of the engine has carried these.
        for (run, addr, handshake) in self.replies.rest() {
            let mut bytes = vec![0; HEADER];
            self.envelope.seal_with(handshake, Some(run), &mut bytes);
            self.transmits.datagram(addr, bytes);
        }
        self.finish(now);
    }

    /// The time that [`poll_timeout`](Endpoint::poll_timeout) named has come. Handle everything that has arrived before
    /// this call. Too early a call does nothing. If it comes late, the endpoint knows that it could not receive answers
    /// meanwhile, and does not blame the other members.
    pub fn handle_timeout(&mut self, now: Now) {
        if let Some(at) = self.tick_at.filter(|at| *at <= now.mono) {
            // A deadline that had passed already when it was set says nothing about this program.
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
        self.close_idle_links(now.mono);
        self.finish(now);
    }

    /// When to call [`handle_timeout`](Endpoint::handle_timeout). Each other call may change it. `None`: the endpoint
    /// has left, and needs no more calls.
    pub fn poll_timeout(&self) -> Option<Instant> {
        earliest([self.tick_at, self.links.deadline()])
    }

    /// The program's next task. Call it until it returns `None`.
    pub fn poll_transmit(&mut self) -> Option<Transmit> {
        self.transmits.queue.pop_front()
    }

    /// The counters of the protocols. `outbox_dropped` also has the packets that the program did not take in time, and
    /// those for which a link had no room.
    pub fn counters(&self) -> Counters {
        let mut counters = self.engine.counters();
        counters.outbox_dropped += self.transmits.dropped;
        counters
    }

    /// How many packets were rejected, by reason: `tag`, `replay` and others. A node has the same counters, with `rejected_`
    /// before their names.
    pub fn rejected(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Reject::ALL.iter().map(|reject| reject.name()).zip(self.rejected)
    }

    // --- the engine ---

    /// A call of the application.
    fn call<T>(&mut self, now: Now, f: impl FnOnce(&mut Engine, &mut Outbox) -> T) -> T {
        let value = self.turn(now, f);
        self.finish(now);
        value
    }

    /// Passes on a packet that the envelope has opened, after those that had to wait for it.
    fn packet(&mut self, now: Now, packet: Inbound<'_>) {
        while let Some(held) = self.sessions.next_held() {
            let held = Inbound { from: held.from, run: held.run, stranger: false, frames: &held.frames, ..packet };
            self.turn(now, |engine, out| engine.handle(now, Input::Packet(held), out));
        }
        // The engine needs no packet that has only a handshake.
        if !packet.frames.is_empty() {
            self.turn(now, |engine, out| engine.handle(now, Input::Packet(packet), out));
        }
    }

    /// One turn of the engine, and what follows from it.
    fn turn<T>(&mut self, now: Now, f: impl FnOnce(&mut Engine, &mut Outbox) -> T) -> T {
        self.out.clear();
        let value = f(&mut self.engine, &mut self.out);
        for seed in core::mem::take(&mut self.out.resolve) {
            let addrs: Vec<SocketAddr> = self.engine.seeds()[seed].parse().into_iter().collect();
            self.engine.handle(now, Input::Resolved { seed, addrs: &addrs }, &mut self.out);
        }
        self.take_news(now);
        self.take_packets(now.mono);
        // An overdue tick stays, so that the engine learns how late it is. Packets that arrived meanwhile could postpone it.
        if self.tick_at.is_none_or(|at| at > now.mono) {
            let at = self.engine.deadline(now.mono);
            if self.tick_at != at {
                (self.tick_at, self.tick_set) = (at, now.mono);
            }
        }
        value
    }

    /// Seals datagrams. Packets for links wait until the call ends, because only then it is known who has which link.
    fn take_packets(&mut self, now: Instant) {
        for packet in self.out.packets() {
            let (to, mut bytes) = (packet.to, core::mem::take(&mut packet.buf));
            if to.via == Via::Stream || self.config.transport == Transport::Tcp {
                self.links.outgoing.push(Packet { to, buf: bytes });
                continue;
            }
            let room = self.config.max_datagram.saturating_sub(bytes.len() + TAG);
            let handshake = match to.run {
                Some(run) => self.replies.take(run, room),
                None => self.envelope.hello(now),
            };
            self.envelope.seal_with(handshake, to.run, &mut bytes);
            // After 2^48 packets there are no bytes.
            if !bytes.is_empty() {
                self.transmits.datagram(to.addr, bytes);
            }
        }
        self.links.hang_up.append(&mut self.out.hang_up);
    }

    /// The end of each call: packets get their links, and the engine learns which links have ended. If that ends further
    /// links, it learns that in the next call.
    fn finish(&mut self, now: Now) {
        self.queue_records(now.mono);
        for (run, last) in core::mem::take(&mut self.links.severed) {
            self.turn(now, |engine, out| engine.handle(now, Input::Severed { run, last }, out));
        }
        self.queue_records(now.mono);
    }
}

/// An IPv6 socket that also takes IPv4 reports `::ffff:10.0.0.7`. Members are listed with the plain address.
fn unmapped(from: SocketAddr) -> SocketAddr {
    match from.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, from.port()),
        IpAddr::V6(_) => from,
    }
}
