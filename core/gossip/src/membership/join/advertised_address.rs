//! Discovers the address to advertise when the configuration does not set one.
//!
//! The initial address is a guess: a node may start before its network is up, or on a multihomed machine. The address
//! can also change later. Peers therefore report the address at which they see this node, and it switches to that
//! address in two cases:
//!
//! 1. The address is local to this machine. One report from any peer suffices, because a lying peer can only name
//!    addresses that this node really has.
//! 2. The address is not local, which indicates NAT. [`INDEPENDENT`] peers at different addresses must report the same
//!    address and port, and no peer a different one.
//!
//! The node keeps its advertised address while peers on other machines reach it there. If that address disappears, it
//! switches immediately. Otherwise the delay between switches doubles, so that peers on two networks cannot make it
//! flap.

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};

/// The number of peers that must agree on a non-local address.
const INDEPENDENT: usize = 3;

/// The maximum number of reports, one per reporting address. The oldest is evicted.
const REPORTS_MAX: usize = 16;

/// This node looks for another address after this many periods (`probe_interval`) without being reached. One member
/// pings it in each period.
const UNREACHED: u32 = 10;

/// The lifetime of a report, in periods.
const FRESH: u32 = 60;

/// The number of periods between record requests to a member whose source address differs from its listed one. Behind
/// some routers it always does.
const ASKED_EVERY: u32 = 10;

/// The maximum number of members for which such requests are tracked.
const ASKED_MAX: usize = 64;

const PAUSE_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub struct AdvertisedAddress {
    /// The port of this node's sockets.
    port: u16,
    reports: Vec<Report>,
    /// When a different address was first reported since the last switch.
    first: Option<Instant>,
    /// When a peer on another machine last reached this node at its advertised address.
    reached: Option<Instant>,
    /// When the driver was last asked for this machine's addresses.
    asked: Option<Instant>,
    /// The advertised address belongs to a NAT router.
    is_outside: bool,
    /// Keep the advertised address until this time, unless it disappears.
    hold_until: Option<Instant>,
    pause: Duration,
    has_moved: bool,
    /// Members that were asked for their address, and when.
    members_asked: Vec<(Instant, RunId)>,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    by: IpAddr,
    /// Port 0 means unknown.
    seen: SocketAddr,
    at: Instant,
}

/// The conclusion from the reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The advertised address works, or no other is better.
    Stay,
    Move(SocketAddr),
    /// No peer is known to reach this node, but the reports are inconclusive.
    Unsure(SocketAddr),
}

impl AdvertisedAddress {
    pub fn new(port: u16) -> AdvertisedAddress {
        AdvertisedAddress {
            port,
            reports: Vec::new(),
            first: None,
            reached: None,
            asked: None,
            is_outside: false,
            hold_until: None,
            pause: Duration::ZERO,
            has_moved: false,
            members_asked: Vec::new(),
        }
    }

    /// Whether other members may know this node at an older address.
    pub fn has_moved(&self) -> bool {
        self.has_moved
    }

    /// Returns whether to ask a member for its address, after it sent from an address other than its listed one.
    pub fn should_ask(&mut self, now: Instant, config: &Config, run: RunId) -> bool {
        let asked = &mut self.members_asked;
        asked.retain(|&(at, _)| now.since(at) < config.probe_interval * ASKED_EVERY);
        if asked.len() == ASKED_MAX || asked.iter().any(|&(_, of)| of == run) {
            return false;
        }
        asked.push((now, run));
        true
    }

    /// Records that another member may have gossiped a wrong address for this node.
    pub fn on_false_claim(&mut self) {
        self.has_moved = true;
    }

    /// Records that the peer at `by` reached this node at `ours`, its advertised address.
    pub fn on_reached(&mut self, now: Instant, ours: SocketAddr, by: SocketAddr) {
        // Peers on this machine can reach all of its addresses, so they prove nothing.
        if by.ip() != ours.ip() && !by.ip().is_loopback() {
            self.reached = Some(now);
        }
    }

    /// Records that the peer at `by` sees this node at `seen`. Returns `true` if the caller should list this machine's
    /// addresses and call [`Self::find`].
    pub fn on_seen(&mut self, now: Instant, config: &Config, ours: SocketAddr, by: IpAddr, seen: SocketAddr) -> bool {
        self.reports.retain(|r| r.by != by && now.since(r.at) < config.probe_interval * FRESH);
        if seen.ip() == ours.ip() || seen.ip().is_loopback() || seen.ip().is_unspecified() {
            return false;
        }
        if self.reports.len() == REPORTS_MAX {
            self.reports.remove(0);
        }
        self.reports.push(Report { by, seen, at: now });
        self.first.get_or_insert(now);
        let is_soon = self.asked.is_some_and(|at| now.since(at) < config.probe_interval);
        if !is_soon {
            self.asked = Some(now);
        }
        !is_soon
    }

    /// Decides which address to advertise. `here` lists the local addresses at which this node's sockets are reachable.
    pub fn find(&mut self, now: Instant, config: &Config, ours: SocketAddr, here: &[IpAddr]) -> Finding {
        let Some(latest) = self.reports.last().copied() else { return Finding::Stay };
        let is_gone = !self.is_outside && !here.contains(&ours.ip());
        let patience = config.probe_interval * UNREACHED;
        if !is_gone && self.reached.is_some_and(|at| now.since(at) < patience) {
            return Finding::Stay;
        }
        // Prefer IPv6 only until peers have had time to reach this node over it.
        let is_preferred = config.prefer_ipv6 && self.first.is_none_or(|at| now.since(at) < patience);
        let mut inside = self.reports.iter().rev().map(|r| r.seen.ip()).filter(|ip| here.contains(ip)).peekable();
        let found = match inside.peek() {
            Some(_) => match inside.find(|&ip| is_gone || is_better(ip, ours.ip(), is_preferred)) {
                Some(ip) => SocketAddr::new(ip, self.port),
                None => return Finding::Stay,
            },
            None if self.is_agreed(latest.seen) => latest.seen,
            None => return Finding::Unsure(latest.seen),
        };
        if found == ours || (!is_gone && self.hold_until.is_some_and(|until| now < until)) {
            return Finding::Stay;
        }
        if !is_gone {
            self.pause = (self.pause * 2).clamp(patience, PAUSE_MAX.max(patience));
            self.hold_until = Some(now + self.pause);
        }
        self.is_outside = !here.contains(&found.ip());
        (self.reached, self.first, self.has_moved) = (None, None, true);
        self.reports.clear();
        Finding::Move(found)
    }

    /// Whether enough peers report this address, and none reports another.
    fn is_agreed(&self, seen: SocketAddr) -> bool {
        seen.port() != 0 && self.reports.len() >= INDEPENDENT && self.reports.iter().all(|r| r.seen == seen)
    }
}

/// Whether `ip` is worth switching to from `ours`. Both are local. With `prefers_ipv6`, IPv4 never beats routable IPv6.
fn is_better(ip: IpAddr, ours: IpAddr, prefers_ipv6: bool) -> bool {
    match (ip, ours) {
        (_, ours) if ours.is_loopback() => true,
        // A temporary address (RFC 8981) gains nothing on a network where the stable one works too.
        (IpAddr::V6(ip), IpAddr::V6(ours)) => !ip.is_unicast_link_local() && ip.segments()[..4] != ours.segments()[..4],
        (IpAddr::V6(ip), IpAddr::V4(_)) => !ip.is_unicast_link_local(),
        (IpAddr::V4(_), IpAddr::V6(ours)) => !prefers_ipv6 || ours.is_unicast_link_local(),
        (IpAddr::V4(_), IpAddr::V4(_)) => true,
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const START: Instant = Instant::from_nanos(1_000_000_000_000);

    fn config() -> Config {
        let mut config = Config::new();
        config.probe_interval = SECOND;
        config
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn at(text: &str) -> SocketAddr {
        SocketAddr::new(ip(text), 7000)
    }

    /// Peer number `by` reports `seen`. Then the driver reports which addresses are here.
    fn report(w: &mut AdvertisedAddress, now: Instant, ours: &str, by: u8, seen: SocketAddr, here: &[&str]) -> Finding {
        w.on_seen(now, &config(), at(ours), ip(&format!("192.0.2.{by}")), seen);
        let here: Vec<IpAddr> = here.iter().map(|text| ip(text)).collect();
        w.find(now, &config(), at(ours), &here)
    }

    #[test]
    fn a_member_that_sends_from_another_address_is_sometimes_asked_for_its_record() {
        let (mut w, config, run) = (AdvertisedAddress::new(1), Config::new(), |id| RunId::new(id).unwrap());
        let at = |secs| Instant::ZERO + Duration::from_secs(secs);
        assert!(w.should_ask(at(1), &config, run(1)) && w.should_ask(at(2), &config, run(2)));
        assert!(!w.should_ask(at(10), &config, run(1)) && w.should_ask(at(11), &config, run(1)));
        let asked = (100..300).filter(|&id| w.should_ask(at(100), &config, run(id))).count();
        assert_eq!(asked, ASKED_MAX);
    }

    #[test]
    fn one_report_of_an_address_that_this_machine_has_is_enough() {
        let mut w = AdvertisedAddress::new(7000);
        let here = ["127.0.0.1", "10.9.0.2"];
        assert_eq!(report(&mut w, START, "127.0.0.1", 1, at("10.9.0.2"), &here), Finding::Move(at("10.9.0.2")));
        assert!(w.has_moved());
        // A stream's source port is not this node's port.
        let mut w = AdvertisedAddress::new(7000);
        let seen = SocketAddr::new(ip("10.9.0.2"), 0);
        assert_eq!(report(&mut w, START, "127.0.0.1", 1, seen, &here), Finding::Move(at("10.9.0.2")));
    }

    #[test]
    fn an_address_that_works_is_kept_until_it_is_gone() {
        let mut w = AdvertisedAddress::new(7000);
        w.on_reached(START, at("10.9.0.2"), at("192.0.2.9"));
        let seen = at("10.8.0.2");
        let both = ["10.9.0.2", "10.8.0.2"];
        assert_eq!(report(&mut w, START + SECOND, "10.9.0.2", 1, seen, &both), Finding::Stay);
        assert_eq!(report(&mut w, START + SECOND * 2, "10.9.0.2", 1, seen, &["10.8.0.2"]), Finding::Move(seen));
    }

    #[test]
    fn a_preferred_ipv6_address_is_left_for_an_ipv4_one_only_if_nobody_reaches_it() {
        let mut config = config();
        config.prefer_ipv6 = true;
        let (here, seen) = ([ip("2001:db8::7"), ip("10.9.0.2")], at("10.9.0.2"));
        let find = |w: &mut AdvertisedAddress, now: Instant, ours: &str| {
            w.on_seen(now, &config, at(ours), ip("192.0.2.1"), seen);
            w.find(now, &config, at(ours), &here)
        };
        let mut w = AdvertisedAddress::new(7000);
        assert_eq!(find(&mut w, START, "2001:db8::7"), Finding::Stay);
        assert_eq!(find(&mut w, START + SECOND * (UNREACHED - 1), "2001:db8::7"), Finding::Stay);
        assert_eq!(find(&mut w, START + SECOND * UNREACHED, "2001:db8::7"), Finding::Move(seen));
        let mut w = AdvertisedAddress::new(7000);
        assert_eq!(find(&mut w, START, "fe80::7"), Finding::Move(seen), "others cannot use a link-local one");
    }

    #[test]
    fn peers_of_this_machine_prove_nothing() {
        let mut w = AdvertisedAddress::new(7000);
        w.on_reached(START, at("10.9.0.2"), at("10.9.0.2"));
        w.on_reached(START, at("10.9.0.2"), at("127.0.0.1"));
        let seen = at("10.8.0.2");
        assert_eq!(report(&mut w, START, "10.9.0.2", 1, seen, &["10.9.0.2", "10.8.0.2"]), Finding::Move(seen));
    }

    #[test]
    fn an_address_of_no_interface_needs_three_independent_reports() {
        let (mut w, here, nat) = (AdvertisedAddress::new(7000), ["10.9.0.2"], at("203.0.113.5"));
        let mut now = START;
        for by in [1, 1, 1, 2] {
            assert_eq!(report(&mut w, now, "10.9.0.2", by, nat, &here), Finding::Unsure(nat));
            now = now + SECOND;
        }
        // A single different report is enough to doubt the address.
        let other = at("203.0.113.6");
        assert_eq!(report(&mut w, now, "10.9.0.2", 3, other, &here), Finding::Unsure(other));
        assert_eq!(report(&mut w, now, "10.9.0.2", 4, nat, &here), Finding::Unsure(nat));
        assert_eq!(report(&mut w, now, "10.9.0.2", 3, nat, &here), Finding::Move(nat));
        // The address belongs to no interface, and so does not count as gone.
        w.on_reached(now, nat, at("192.0.2.9"));
        assert_eq!(report(&mut w, now, "203.0.113.5", 1, at("10.9.0.2"), &here), Finding::Stay);
    }

    #[test]
    fn peers_in_two_networks_cannot_make_a_node_move_back_and_forth() {
        let (mut w, here) = (AdvertisedAddress::new(7000), ["10.9.0.2", "10.8.0.2"]);
        let (mut ours, mut moves) = ("10.9.0.2", 0);
        for second in 0..3600 {
            let other = if ours == here[0] { here[1] } else { here[0] };
            if let Finding::Move(to) = report(&mut w, START + SECOND * second, ours, 1, at(other), &here) {
                assert_eq!(to, at(other));
                (ours, moves) = (other, moves + 1);
            }
        }
        assert!((2..12).contains(&moves), "{moves} moves in an hour");
    }

    #[test]
    fn a_temporary_address_is_no_reason_to_move_while_the_lasting_one_is_there() {
        let (lasting, temporary) = ("2001:db8::1", "2001:db8::abcd:1234:5678:9abc");
        let mut w = AdvertisedAddress::new(7000);
        assert_eq!(report(&mut w, START, lasting, 1, at(temporary), &[lasting, temporary]), Finding::Stay);
        // The old prefix is gone.
        assert_eq!(report(&mut w, START, lasting, 1, at(temporary), &[temporary]), Finding::Move(at(temporary)));
        // A link-local address means something on one link only.
        let mut w = AdvertisedAddress::new(7000);
        assert_eq!(report(&mut w, START, lasting, 1, at("fe80::1"), &[lasting, "fe80::1"]), Finding::Stay);
    }
}
