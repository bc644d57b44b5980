//! A compact member table entry.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::membership::metadata::SparseMetadata;
use bruit_base::id::{Epoch, Incarnation, NodeName, RunId};
use bruit_base::outbox::{Destination, Via};
use bruit_base::time::{Duration, Instant};
use bruit_base::view::MemberState;
use bruit_base::wire::frame::{LISTS_REPLICAS, MAX_MESSAGE_DEFAULT, Record, STREAMS_ONLY, Traits};

/// The bit of `Entry::last_alive` that holds the flag [`LISTS_REPLICAS`]. Nearly every member sets it, so keeping it
/// with the other traits would allocate for each entry.
const LISTS: u32 = 1 << 31;

/// One member. The table dominates a node's memory, and a simulated cluster of 10,000 nodes has 10^8 entries, so state
/// that is rarely needed (snapshots, pulls in progress) lives elsewhere.
#[derive(Debug)]
pub struct Entry {
    pub name: NodeName,
    pub run: RunId,
    pub epoch: Epoch,
    pub incarnation: Incarnation,
    pub since: Instant,
    /// The local replica of the member's metadata.
    pub metadata: SparseMetadata,
    pub rtt: Rtt,
    /// The second in which the member was last known to be alive, first-hand or from a connected peer; and [`LISTS`].
    last_alive: u32,
    pub app_version: u32,
    /// When the last packet of the member arrived.
    pub arrival: Arrival,
    /// The protocol that the member speaks. `u8::MAX` also stands for any higher one.
    pub protocol: u8,
    pub(super) generation: u16,
    pub status: MemberState,
    pub(super) addr: Packed,
}

// The name takes 16 of these bytes, or 24 on targets with 64-bit addresses and big-endian numbers.
const _: () = assert!(size_of::<Entry>() <= 80 + size_of::<NodeName>() && size_of::<NodeName>() <= 24);
const _: () = assert!(size_of::<Option<Entry>>() == size_of::<Entry>(), "an empty slot is told by a run of zero");

impl Entry {
    pub fn has_left(&self) -> bool {
        self.status == MemberState::Left
    }

    pub fn is_live(&self) -> bool {
        self.status <= MemberState::Suspect
    }

    #[inline]
    pub fn to(&self) -> Destination {
        Destination { addr: self.addr(), run: Some(self.run), via: Via::Datagram }
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr.unpack()
    }

    /// Whether the member has this address, ignoring scope id and flow label.
    pub fn is_at(&self, addr: SocketAddr) -> bool {
        let Packed { ip, port, is_v4 } = &self.addr;
        *port == addr.port().to_ne_bytes()
            && match addr {
                SocketAddr::V4(addr) => *is_v4 && ip[12..] == addr.ip().octets(),
                SocketAddr::V6(addr) => !is_v4 && *ip == addr.ip().octets(),
            }
    }

    pub fn move_to(&mut self, addr: SocketAddr) {
        self.addr = addr.into();
    }

    /// Records that the member is alive.
    #[inline]
    pub fn note_alive(&mut self, now: Instant) {
        self.last_alive = self.last_alive & LISTS | second(now);
    }

    /// Whether the member was last known to be alive before `at`. The resolution is one second, and rounding always
    /// favours the member.
    pub fn is_silent_since(&self, at: Instant) -> bool {
        self.last_alive & !LISTS < second(at)
    }

    #[inline]
    pub fn traits(&self) -> Traits<'_> {
        let (rare, common) = (self.metadata.traits(), if self.last_alive & LISTS == 0 { 0 } else { LISTS_REPLICAS });
        Traits { flags: rare.flags | common, ..rare }
    }

    pub fn set_traits(&mut self, traits: Traits<'_>) {
        self.last_alive = self.last_alive & !LISTS | if traits.flags & LISTS_REPLICAS == 0 { 0 } else { LISTS };
        self.metadata.set_traits(Traits { flags: traits.flags & !LISTS_REPLICAS, ..traits });
    }

    /// Whether the member accepts datagrams. If not, peers send everything over streams.
    pub fn takes_datagrams(&self) -> bool {
        self.traits().flags & STREAMS_ONLY == 0
    }

    /// The largest message that the member accepts, in bytes.
    #[inline]
    pub fn max_message(&self) -> u64 {
        match self.traits().max_message {
            0 => MAX_MESSAGE_DEFAULT,
            max => max,
        }
    }

    /// Copies the fields that only the member sets and that can change at run time: its address and capabilities.
    pub fn adopt(&mut self, record: &Record<'_>) {
        self.move_to(record.addr);
        self.app_version = record.app_version;
        self.protocol = short(record.protocol);
        self.set_traits(record.traits);
    }

    /// Replaces the entry with a new run of the same name. The record supplies everything except the metadata.
    pub fn begin(&mut self, record: &Record<'_>, now: Instant) {
        let name = self.name.clone();
        *self = Entry { generation: self.generation, ..entry(record, name, MemberState::Alive, now) };
    }
}

/// An entry for a new member.
pub fn entry(record: &Record<'_>, name: NodeName, status: MemberState, since: Instant) -> Entry {
    let mut entry = Entry {
        name,
        run: record.run,
        epoch: record.epoch,
        incarnation: record.incarnation,
        since,
        metadata: SparseMetadata::default(),
        rtt: Rtt::default(),
        last_alive: second(since),
        app_version: record.app_version,
        arrival: Arrival::default(),
        protocol: short(record.protocol),
        generation: 0,
        status,
        addr: record.addr.into(),
    };
    entry.set_traits(record.traits);
    entry
}

fn short(protocol: u32) -> u8 {
    u8::try_from(protocol).unwrap_or(u8::MAX)
}

/// An address in wire form, without scope id and flow label: 19 bytes instead of 32.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Packed {
    ip: [u8; 16],
    port: [u8; 2],
    is_v4: bool,
}

impl From<SocketAddr> for Packed {
    fn from(addr: SocketAddr) -> Packed {
        let (ip, is_v4) = match addr.ip() {
            // Stored as an IPv4-mapped address. `is_v4` distinguishes it from a real one.
            IpAddr::V4(ip) => (ip.to_ipv6_mapped(), true),
            IpAddr::V6(ip) => (ip, false),
        };
        Packed { ip: ip.octets(), port: addr.port().to_ne_bytes(), is_v4 }
    }
}

impl Packed {
    fn unpack(self) -> SocketAddr {
        let ip = match self.ip {
            [.., a, b, c, d] if self.is_v4 => IpAddr::V4(Ipv4Addr::new(a, b, c, d)),
            ip => IpAddr::V6(Ipv6Addr::from(ip)),
        };
        SocketAddr::new(ip, u16::from_ne_bytes(self.port))
    }
}

impl fmt::Debug for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unpack().fmt(f)
    }
}

/// An instant in whole seconds. The range is 68 years.
fn second(at: Instant) -> u32 {
    (at.as_nanos() / 1_000_000_000).min((!LISTS).into()) as u32
}

/// An arrival time with a resolution of about a quarter of a second, or 0 for none. It wraps after 52 days, which is
/// longer than a silent member stays listed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Arrival([u8; 3]);

/// The number of nonzero values, and log2 of the unit in nanoseconds.
const ARRIVALS: u64 = (1 << 24) - 1;
const ARRIVAL_UNIT: u32 = 28;

impl Arrival {
    pub fn at(now: Instant) -> Arrival {
        let [a, b, c, ..] = ((now.as_nanos() >> ARRIVAL_UNIT) % ARRIVALS + 1).to_le_bytes();
        Arrival([a, b, c])
    }

    fn number(self) -> u64 {
        let Arrival([a, b, c]) = self;
        u32::from_le_bytes([a, b, c, 0]).into()
    }

    /// The time since the arrival, or `None` if nothing has arrived.
    pub fn age(self, now: Instant) -> Option<Duration> {
        let units = (Arrival::at(now).number() + ARRIVALS - self.number()) % ARRIVALS;
        (self != Arrival::default()).then(|| Duration::from_nanos(units << ARRIVAL_UNIT))
    }
}

/// Microseconds as a three-byte float, with a 4-bit exponent and a 20-bit mantissa: exact up to a second, and within a
/// millionth up to nine hours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Micros([u8; 3]);

const MICROS_MAX: u64 = ((1 << 20) - 1) << 15;

impl Micros {
    fn new(micros: u64) -> Micros {
        let micros = micros.min(MICROS_MAX);
        let shift = (u64::BITS - micros.leading_zeros()).saturating_sub(20);
        let [a, b, c, ..] = (u64::from(shift) << 20 | micros >> shift).to_le_bytes();
        Micros([a, b, c])
    }

    fn get(self) -> u64 {
        let Micros([a, b, c]) = self;
        let bits = u64::from(u32::from_le_bytes([a, b, c, 0]));
        (bits & ((1 << 20) - 1)) << (bits >> 20)
    }
}

/// Smoothed round-trip time, RFC 6298 §2: mean and mean deviation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rtt {
    mean: Micros,
    deviation: Micros,
}

impl Rtt {
    pub fn sample(&mut self, rtt: Duration) {
        let r = u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX).clamp(1, MICROS_MAX);
        let (m, d) = (self.mean.get(), self.deviation.get());
        let (mean, deviation) = match m {
            0 => (r, r / 2),
            _ => (((7 * m + r) / 8).max(1), (3 * d + m.abs_diff(r)) / 4),
        };
        *self = Rtt { mean: Micros::new(mean), deviation: Micros::new(deviation) };
    }

    pub fn mean(self) -> Duration {
        Duration::from_micros(self.mean.get())
    }

    /// RFC 6298: mean + 4 deviations. `None` before the first sample.
    pub fn timeout(self) -> Option<Duration> {
        let (mean, deviation) = (self.mean.get(), self.deviation.get());
        (mean != 0).then(|| Duration::from_micros(mean + 4 * deviation))
    }
}
