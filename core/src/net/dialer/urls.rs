//! The URLs of a node's seeds.
//!
//! The engine identifies seeds by IP address, so each URL gets a placeholder address. The node remembers which member
//! responded at the URL, and reconnects to it the same way, because its advertised address may be unreachable.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering::*};

use bruit_os::lock::Mutex;
use bruit_proto::engine::Inbound;
use bruit_proto::id::RunId;
use bruit_proto::link::{is_stand_in, stand_in};
use bruit_proto::outbox::{Packet, Via};

/// The maximum number of URLs with a stand-in address. The oldest loses its address, and gets a new one on its next
/// use. Far more than a node has seeds.
const URLS_MAX: usize = 1024;

/// The first number of a stand-in address for a URL. Those of other peers begin at 1.
const FIRST: u64 = 1 << 63;

#[derive(Default)]
pub(crate) struct Urls {
    table: Mutex<Table>,
    /// Whether there may be a URL. Most nodes have none, and then no packet takes the lock.
    any: AtomicBool,
}

#[derive(Default)]
struct Table {
    count: u64,
    known: VecDeque<Url>,
}

#[derive(Clone)]
pub(crate) struct Url {
    pub text: String,
    addr: SocketAddr,
    /// The member that has answered there.
    run: Option<RunId>,
    /// For the target of an SRV record: the server's name in TLS and HTTP, and the addresses that came with the record.
    pub name: Option<String>,
    pub ips: Vec<IpAddr>,
}

impl Table {
    fn at(&mut self, addr: SocketAddr) -> Option<&mut Url> {
        self.known.iter_mut().find(|url| url.addr == addr)
    }
}

impl Urls {
    /// The address by which the engine knows a URL.
    pub fn address_of_url(&self, text: &str) -> SocketAddr {
        self.address_of_target(text, None, Vec::new())
    }

    /// The same for a URL whose server has another `name` than its host, or whose host is known to have `ips`.
    pub fn address_of_target(&self, text: &str, name: Option<&str>, ips: Vec<IpAddr>) -> SocketAddr {
        let mut urls = self.table.lock();
        if let Some(url) = urls.known.iter_mut().find(|url| url.text == text && url.name.as_deref() == name) {
            url.ips = ips;
            return url.addr;
        }
        if urls.known.len() == URLS_MAX {
            urls.known.pop_front();
        }
        let addr = stand_in(FIRST + urls.count);
        urls.count += 1;
        urls.known.push_back(Url { text: text.into(), addr, run: None, name: name.map(Into::into), ips });
        self.any.store(true, Release);
        addr
    }

    /// The URL that an address stands for.
    pub fn url_at(&self, addr: SocketAddr) -> Option<Url> {
        let is_one = is_stand_in(addr) && self.any.load(Acquire);
        is_one.then(|| self.table.lock().at(addr).cloned())?
    }

    /// Records which member responds at a URL.
    pub fn note_member(&self, packet: &Inbound<'_>) {
        if !packet.stranger
            && is_stand_in(packet.from)
            && self.any.load(Acquire)
            && let Some(url) = self.table.lock().at(packet.from)
        {
            url.run = Some(packet.run);
        }
    }

    /// Redirects stream packets to the URL at which their member responded.
    pub fn send_by_url(&self, packets: &mut [Packet]) {
        if !self.any.load(Acquire) {
            return;
        }
        let urls = self.table.lock();
        for packet in packets.iter_mut().filter(|packet| packet.to.via == Via::Stream && packet.to.run.is_some()) {
            if let Some(url) = urls.known.iter().find(|url| url.run == packet.to.run) {
                packet.to.addr = url.addr;
            }
        }
    }
}
