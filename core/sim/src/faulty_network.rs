//! The simulated network: decides the fate of each packet.
//!
//! A [`Network`] applies to all pairs of nodes. You can add ingress or egress loss to single nodes, and partition pairs
//! or groups. Datagrams can be lost, duplicated, reordered, corrupted or dropped for their size. Streams model TCP:
//! they are lossless and ordered, each loss adds a retransmission delay, and too many retransmissions break the link.

use alloc::format;
use alloc::vec::Vec;

use crate::NodeIndex;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::outbox::Via;
use bruit_proto::rng::Rng;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::{Duration, Instant, nanos};

/// One-way delays.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Delay {
    Fixed(Duration),
    Uniform {
        least: Duration,
        most: Duration,
    },
    /// Never below zero, and at most ten deviations from the mean.
    Normal {
        mean: Duration,
        deviation: Duration,
    },
    /// `least` plus an exponentially distributed time with that mean.
    Exponential {
        least: Duration,
        mean: Duration,
    },
    /// The logarithm is normally distributed. One standard deviation is the factor `factor`.
    LogNormal {
        median: Duration,
        factor: f64,
    },
    /// Heavy tail: P(more than x) = (least / x)^alpha. At most a minute.
    Pareto {
        least: Duration,
        alpha: f64,
    },
}

/// The loss model for datagrams.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Loss {
    /// Each datagram is lost independently with this probability.
    Iid(f64),
    /// The Gilbert (1960) and Elliott (1963) model: each path is in a good or a bad state, which can change before each
    /// datagram. `begin` and `end` are the probabilities of entering and leaving the bad state. `good` and `bad` are
    /// the loss rates in each state.
    Bursts { begin: f64, end: f64, good: f64, bad: f64 },
}

/// Extra delay for a fraction of the packets. A stream's packets stay in order.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Late {
    /// The probability that a packet is late.
    pub share: f64,
    /// The maximum extra delay. The delay is uniformly distributed up to it.
    pub most: Duration,
}

impl Late {
    /// `None`: the packet is not late.
    fn draw(&self, rng: &mut Rng) -> Option<Duration> {
        chance(rng, self.share).then(|| Duration::from_nanos(1 + rng.below(nanos(self.most))))
    }

    fn validate(&self) -> Result<()> {
        probability("late", self.share)?;
        if self.share > 0.0 && self.most.is_zero() {
            return Err(Error::new(Code::Invalid, "late: the longest delay is 0: expected more"));
        }
        Ok(())
    }
}

/// The delay and faults that apply to every packet. Probabilities range from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Network {
    pub delay: Delay,
    pub loss: Loss,
    /// The probability that a datagram is duplicated. The copy has its own delay.
    pub duplicate: f64,
    /// The probability that a datagram is held for up to ten more delays, so that later ones overtake it.
    pub reorder: f64,
    /// Extra delay for some packets.
    pub late: Late,
    /// The probability that one bit of a datagram flips.
    pub corrupt: f64,
    /// The probability that a datagram is truncated.
    pub truncate: f64,
    /// The probability that sending a datagram also replays an old one, from any pair of nodes.
    pub replay: f64,
    /// Larger datagrams are dropped. The size includes the headers of IP and UDP and the envelope.
    pub mtu: Option<usize>,
    /// Each node's send rate in bytes per second.
    pub bandwidth: Option<u64>,
    /// The size of the send queue in bytes. Datagrams beyond it are dropped. Streams wait, and get the rest of the rate.
    pub queue: usize,
    pub udp_blocked: bool,
    pub tcp_blocked: bool,
}

impl Default for Network {
    /// A fast network without faults.
    fn default() -> Network {
        Network {
            delay: Delay::Uniform { least: Duration::from_micros(200), most: Duration::from_millis(2) },
            loss: Loss::Iid(0.0),
            duplicate: 0.0,
            reorder: 0.0,
            late: Late::default(),
            corrupt: 0.0,
            truncate: 0.0,
            replay: 0.0,
            mtu: None,
            bandwidth: None,
            queue: 64 * 1024,
            udp_blocked: false,
            tcp_blocked: false,
        }
    }
}

impl Network {
    /// The default network with this probability of datagram loss.
    pub fn lossy(loss: f64) -> Network {
        Network { loss: Loss::Iid(loss), ..Network::default() }
    }

    /// Returns `E_INVALID` for an invalid probability or delay.
    pub fn validate(&self) -> Result<()> {
        let Network { duplicate, reorder, corrupt, truncate, replay, .. } = *self;
        self.loss.validate()?;
        self.delay.validate()?;
        self.late.validate()?;
        for (name, p) in [
            ("duplicate", duplicate),
            ("reorder", reorder),
            ("corrupt", corrupt),
            ("truncate", truncate),
            ("replay", replay),
        ] {
            probability(name, p)?;
        }
        if self.bandwidth == Some(0) {
            return Err(Error::new(
                Code::Invalid,
                "bandwidth = 0: expected at least 1 byte a second, or leave it out for no limit",
            ));
        }
        Ok(())
    }
}

impl Loss {
    pub fn validate(&self) -> Result<()> {
        match *self {
            Loss::Iid(p) => probability("loss", p),
            Loss::Bursts { begin, end, good, bad } => {
                for (name, p) in [("loss.begin", begin), ("loss.end", end), ("loss.good", good), ("loss.bad", bad)] {
                    probability(name, p)?;
                }
                Ok(())
            }
        }
    }

    /// The long-run loss rate.
    pub fn mean(&self) -> f64 {
        match *self {
            Loss::Iid(p) => p,
            Loss::Bursts { begin, end, good, bad } => {
                let in_bad = if begin + end > 0.0 { begin / (begin + end) } else { 0.0 };
                good + (bad - good) * in_bad
            }
        }
    }
}

impl Delay {
    fn validate(&self) -> Result<()> {
        let fine = match *self {
            Delay::LogNormal { factor, .. } => factor.is_finite() && factor >= 1.0,
            Delay::Pareto { alpha, .. } => alpha.is_finite() && alpha > 0.0,
            Delay::Uniform { least, most } => least <= most,
            _ => true,
        };
        if fine {
            return Ok(());
        }
        let expected = "expected least <= most, a factor of at least 1, an alpha above 0";
        Err(Error::new(Code::Invalid, format!("delay {self:?}: {expected}")))
    }

    pub fn draw(&self, rng: &mut Rng) -> Duration {
        const MOST: f64 = 60e9;
        let ns = |d: Duration| nanos(d) as f64;
        let drawn = match *self {
            Delay::Fixed(d) => return d,
            Delay::Uniform { least, most } => {
                return least + Duration::from_nanos(rng.below(nanos(most.saturating_sub(least)) + 1));
            }
            Delay::Normal { mean, deviation } => ns(mean) + normal(rng).clamp(-10.0, 10.0) * ns(deviation),
            Delay::Exponential { least, mean } => ns(least) - libm::log(open_unit(rng)) * ns(mean),
            Delay::LogNormal { median, factor } => ns(median) * libm::exp(normal(rng) * libm::log(factor)),
            Delay::Pareto { least, alpha } => ns(least) * libm::pow(open_unit(rng), -1.0 / alpha),
        };
        Duration::from_nanos(drawn.clamp(0.0, MOST) as u64)
    }
}

fn probability(name: &str, p: f64) -> Result<()> {
    if (0.0..=1.0).contains(&p) {
        return Ok(());
    }
    Err(Error::new(Code::Invalid, format!("{name} = {p}: expected a probability from 0 to 1")))
}

/// True with probability `p`. Draws no random number if `p` is 0, so a fault that is switched off does not change the
/// run.
pub fn chance(rng: &mut Rng, p: f64) -> bool {
    p > 0.0 && unit(rng) < p
}

/// Uniform in [0, 1), 53 bits.
pub fn unit(rng: &mut Rng) -> f64 {
    (rng.next_u64() >> 11) as f64 * (1.0 / (1u64 << 53) as f64)
}

/// Uniform in (0, 1].
fn open_unit(rng: &mut Rng) -> f64 {
    1.0 - unit(rng)
}

/// Box and Muller (1958).
pub fn normal(rng: &mut Rng) -> f64 {
    libm::sqrt(-2.0 * libm::log(open_unit(rng))) * libm::cos(core::f64::consts::TAU * unit(rng))
}

/// How long TCP waits for an answer to its SYN, and to data on an open link, before it retransmits (RFC 6298 §2,
/// Linux). Each further wait is twice as long.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);
const DATA_TIMEOUT: Duration = Duration::from_millis(200);
/// After how many retransmissions the link breaks. By then every `link_timeout` is over.
const RETRANSMISSIONS: u32 = 6;
/// A link closes after this time without use.
const LINK_IDLE: Duration = Duration::from_secs(60);

/// What happens to one packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fate {
    /// When it arrives, and when its duplicate arrives.
    pub arrivals: [Option<Instant>; 2],
    /// Damaged on the way.
    pub damage: Option<Damage>,
    /// It is lost in a link that its sender still considers open.
    pub swallowed: bool,
    /// It takes longer than the usual delay.
    pub delayed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Flip { bit: usize },
    Cut { len: usize },
}

/// The state of the network between all nodes.
pub(super) struct Paths {
    pub network: Network,
    /// Additional losses of single nodes, for datagrams to them and from them.
    ingress: SortedMap<NodeIndex, Loss>,
    egress: SortedMap<NodeIndex, Loss>,
    /// Nothing passes from the first node to the second.
    cuts: SortedSet<(NodeIndex, NodeIndex)>,
    /// For each partition, the side of each node: 1 or 2, or 0 if it is on neither side.
    parts: Vec<Vec<u8>>,
    /// Paths in their bad state, those of single nodes included (see [`Loss::Bursts`]).
    bad: SortedSet<(NodeIndex, NodeIndex)>,
    /// When each node has sent its waiting datagrams, and everything that waits.
    free: SortedMap<NodeIndex, (Instant, Instant)>,
    /// Links, by the lower and the higher index of their two nodes.
    links: SortedMap<(NodeIndex, NodeIndex), Link>,
    /// The time that each link takes for a byte.
    pub link_byte_time: Duration,
}

/// A TCP connection.
#[derive(Clone, Copy, Debug)]
struct Link {
    used: Instant,
    /// When the last packet arrives at the node with the lower index, and at the other one.
    last: [Instant; 2],
    /// A proxy keeps the link open, but has lost the other side of it.
    swallows: bool,
}

/// The other end of the path in which a node has losses of its own.
const WORLD: NodeIndex = NodeIndex::MAX;

impl Paths {
    pub fn new() -> Paths {
        Paths {
            network: Network::default(),
            ingress: SortedMap::new(),
            egress: SortedMap::new(),
            cuts: SortedSet::new(),
            parts: Vec::new(),
            bad: SortedSet::new(),
            free: SortedMap::new(),
            links: SortedMap::new(),
            link_byte_time: Duration::ZERO,
        }
    }

    pub fn ingress(&mut self, i: NodeIndex, loss: Option<Loss>) {
        set(&mut self.ingress, i, loss);
    }

    pub fn egress(&mut self, i: NodeIndex, loss: Option<Loss>) {
        set(&mut self.egress, i, loss);
    }

    pub fn cut(&mut self, from: NodeIndex, to: NodeIndex) {
        self.cuts.insert((from, to));
    }

    pub fn part(&mut self, left: &[NodeIndex], right: &[NodeIndex]) {
        let size = left.iter().chain(right).max().map_or(0, |m| m + 1);
        let mut sides = alloc::vec![0; size];
        left.iter().for_each(|&i| sides[i] = 1);
        right.iter().for_each(|&i| sides[i] = 2);
        self.parts.push(sides);
    }

    /// Removes cuts, partitions and per-node loss. Network-wide faults remain.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.parts.clear();
        self.ingress.clear();
        self.egress.clear();
    }

    pub fn is_cut(&self, from: NodeIndex, to: NodeIndex) -> bool {
        let side = |sides: &Vec<u8>, i: NodeIndex| sides.get(i).copied().unwrap_or(0);
        (!self.cuts.is_empty() && self.cuts.contains(&(from, to)))
            || self.parts.iter().any(|s| side(s, from) != 0 && side(s, to) != 0 && side(s, from) != side(s, to))
    }

    /// The nodes that have a link with node `i`.
    pub fn linked_with(&self, i: NodeIndex) -> Vec<NodeIndex> {
        let other = |&(a, b): &(NodeIndex, NodeIndex)| if a == i { Some(b) } else { (b == i).then_some(a) };
        self.links.keys().filter_map(other).filter(|&j| j != WORLD).collect()
    }

    /// Black-holes the link between two nodes until one of them closes it. Returns false if there is no link.
    pub fn swallow(&mut self, a: NodeIndex, b: NodeIndex) -> bool {
        let link = self.links.get_mut(&(a.min(b), a.max(b)));
        link.map(|link| link.swallows = true).is_some()
    }

    /// The next packet opens a new link.
    pub fn hang_up(&mut self, a: NodeIndex, b: NodeIndex) {
        self.links.remove(&(a.min(b), a.max(b)));
    }

    /// Removes the links of a node that has ended.
    pub fn forget(&mut self, i: NodeIndex) {
        self.links.retain(|&(a, b), _| a != i && b != i);
    }

    /// Sends a packet of `len` bytes, headers included. `to` is `None` if no node has the address.
    pub fn send(
        &mut self,
        rng: &mut Rng,
        now: Instant,
        from: NodeIndex,
        to: Option<NodeIndex>,
        via: Via,
        len: usize,
    ) -> Fate {
        let blocked = match via {
            Via::Datagram => self.network.udp_blocked || self.network.mtu.is_some_and(|mtu| len > mtu),
            Via::Stream => self.network.tcp_blocked,
        };
        if blocked || to.is_some_and(|to| self.is_cut(from, to)) {
            return Fate::default();
        }
        let Some(leaves) = self.pass_bandwidth(now, from, via, len) else { return Fate::default() };
        match via {
            Via::Datagram => self.datagram(rng, leaves, from, to, len),
            Via::Stream => self.stream(rng, leaves, from, to, len),
        }
    }

    fn datagram(&mut self, rng: &mut Rng, leaves: Instant, from: NodeIndex, to: Option<NodeIndex>, len: usize) -> Fate {
        if self.is_lost(rng, from, to) {
            return Fate::default();
        }
        let net = &self.network;
        let late = net.late.draw(rng);
        let leaves = leaves + late.unwrap_or_default();
        let mut first = leaves + net.delay.draw(rng);
        let is_reordered = chance(rng, net.reorder);
        if is_reordered {
            first = first + net.delay.draw(rng) * (1 + rng.below(10) as u32);
        }
        let second = chance(rng, net.duplicate).then(|| leaves + net.delay.draw(rng));
        let damage = if chance(rng, net.corrupt) {
            Some(Damage::Flip { bit: rng.index(len * 8) })
        } else if chance(rng, net.truncate) {
            Some(Damage::Cut { len: rng.index(len) })
        } else {
            None
        };
        Fate { arrivals: [Some(first), second], damage, swallowed: false, delayed: late.is_some() || is_reordered }
    }

    /// TCP: a handshake if there is no link yet, and then data in order. After each loss it waits twice as long.
    fn stream(&mut self, rng: &mut Rng, leaves: Instant, from: NodeIndex, to: Option<NodeIndex>, len: usize) -> Fate {
        let back_is_cut = to.is_some_and(|to| self.is_cut(to, from));
        if back_is_cut {
            return Fate::default();
        }
        let other = to.unwrap_or(WORLD);
        let (key, way) = ((from.min(other), from.max(other)), usize::from(other > from));
        let link = self.links.get(&key).copied().filter(|link| leaves.since(link.used) < LINK_IDLE);
        if link.is_some_and(|link| link.swallows) {
            return Fate { swallowed: true, ..Fate::default() };
        }
        let mut arrives = leaves + self.network.delay.draw(rng);
        if link.is_none() {
            // The SYN and its answer.
            arrives = arrives + self.network.delay.draw(rng) + self.network.delay.draw(rng);
            let Some(waited) = self.retransmitted(rng, SYN_TIMEOUT, from, to, true) else { return Fate::default() };
            arrives = arrives + waited;
        }
        let Some(waited) = self.retransmitted(rng, DATA_TIMEOUT, from, to, false) else {
            self.links.remove(&key);
            return Fate::default();
        };
        let late = self.network.late.draw(rng);
        let waited = waited + late.unwrap_or_default();
        let mut link = link.unwrap_or(Link { used: leaves, last: [Instant::ZERO; 2], swallows: false });
        // Packets that arrive in the same nanosecond would have any order.
        arrives = (arrives + waited).max(link.last[way] + Duration::from_nanos(1)) + self.link_byte_time * len as u32;
        (link.used, link.last[way]) = (leaves.max(link.used), arrives);
        if to.is_some() {
            self.links.insert(key, link);
        }
        Fate { arrivals: [Some(arrives), None], delayed: late.is_some(), ..Fate::default() }
    }

    /// How long losses delay a packet, and its answer if `back` is set. `None`: the link breaks.
    fn retransmitted(
        &mut self,
        rng: &mut Rng,
        first: Duration,
        from: NodeIndex,
        to: Option<NodeIndex>,
        back: bool,
    ) -> Option<Duration> {
        let (mut tries, mut waited) = (0, Duration::ZERO);
        while self.is_lost(rng, from, to) || (back && to.is_some_and(|to| self.is_lost(rng, to, Some(from)))) {
            if tries == RETRANSMISSIONS {
                return None;
            }
            waited += first * (1 << tries);
            tries += 1;
        }
        Some(waited)
    }

    fn is_lost(&mut self, rng: &mut Rng, from: NodeIndex, to: Option<NodeIndex>) -> bool {
        let to = to.unwrap_or(WORLD);
        let mut lost = draw_loss(rng, &mut self.bad, (from, to), self.network.loss);
        if let Some(&loss) = self.egress.get(&from) {
            lost |= draw_loss(rng, &mut self.bad, (from, WORLD), loss);
        }
        if let Some(&loss) = self.ingress.get(&to) {
            lost |= draw_loss(rng, &mut self.bad, (WORLD, to), loss);
        }
        lost
    }

    /// When the sender has sent the packet, given its bandwidth. `None`: its queue is full.
    fn pass_bandwidth(&mut self, now: Instant, from: NodeIndex, via: Via, len: usize) -> Option<Instant> {
        let Some(rate) = self.network.bandwidth else { return Some(now) };
        let time = Duration::from_nanos((len as u128 * 1_000_000_000 / u128::from(rate)) as u64);
        let (datagrams, all) = self.free.entry(from).or_insert((now, now));
        // A stream's backlog stays in its socket, so datagrams overtake it.
        if via == Via::Datagram {
            let waiting = u128::from(nanos(datagrams.since(now))) * u128::from(rate) / 1_000_000_000;
            if waiting + len as u128 > self.network.queue as u128 {
                return None;
            }
            *datagrams = now.max(*datagrams) + time;
        }
        *all = now.max(*all) + time;
        Some(if via == Via::Datagram { *datagrams } else { *all })
    }
}

fn draw_loss(
    rng: &mut Rng,
    bad: &mut SortedSet<(NodeIndex, NodeIndex)>,
    path: (NodeIndex, NodeIndex),
    loss: Loss,
) -> bool {
    match loss {
        Loss::Iid(p) => chance(rng, p),
        Loss::Bursts { begin, end, good, bad: in_bad } => {
            let was_bad = bad.contains(&path);
            if chance(rng, if was_bad { end } else { begin }) {
                if was_bad {
                    bad.remove(&path)
                } else {
                    bad.insert(path)
                };
            }
            chance(rng, if bad.contains(&path) { in_bad } else { good })
        }
    }
}

fn set<V>(map: &mut SortedMap<NodeIndex, V>, i: NodeIndex, value: Option<V>) {
    match value {
        Some(value) => drop(map.insert(i, value)),
        None => drop(map.remove(&i)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn paths(network: Network) -> Paths {
        network.validate().unwrap();
        Paths { network, ..Paths::new() }
    }

    /// Sends `n` datagrams of 100 bytes, one in each millisecond.
    fn sent(paths: &mut Paths, n: u64) -> Vec<Fate> {
        let mut rng = Rng::new(1);
        let at = |i| Instant::ZERO + MS * i as u32;
        (0..n).map(|i| paths.send(&mut rng, at(i), 0, Some(1), Via::Datagram, 100)).collect()
    }

    fn lost(fates: &[Fate]) -> f64 {
        fates.iter().filter(|f| f.arrivals[0].is_none()).count() as f64 / fates.len() as f64
    }

    #[test]
    fn a_value_that_is_no_probability_is_refused() {
        for p in [-0.1, 1.1, f64::NAN, f64::INFINITY] {
            for network in [
                Network::lossy(p),
                Network { duplicate: p, ..Network::default() },
                Network { reorder: p, ..Network::default() },
                Network { corrupt: p, ..Network::default() },
                Network { truncate: p, ..Network::default() },
                Network { replay: p, ..Network::default() },
                Network { loss: Loss::Bursts { begin: 0.1, end: 0.1, good: 0.0, bad: p }, ..Network::default() },
            ] {
                let error = network.validate().unwrap_err();
                assert_eq!(error.code, Code::Invalid);
                assert!(error.text.contains("from 0 to 1"), "{error:?}");
            }
        }
        assert!(Network::lossy(1.0).validate().is_ok());
    }

    #[test]
    fn losses_have_the_configured_frequency() {
        for loss in [0.0, 0.1, 0.8, 1.0] {
            let share = lost(&sent(&mut paths(Network::lossy(loss)), 20_000));
            assert!((share - loss).abs() < 0.01, "{share} for {loss}");
        }
    }

    /// A row of losses in the bad state has a mean length of 1 / end.
    #[test]
    fn bursts_have_the_length_and_frequency_of_the_markov_chain() {
        let loss = Loss::Bursts { begin: 0.01, end: 0.1, good: 0.0, bad: 1.0 };
        let fates = sent(&mut paths(Network { loss, ..Network::default() }), 100_000);
        let runs = fates.windows(2).filter(|w| w[0].arrivals[0].is_some() && w[1].arrivals[0].is_none()).count();
        let mean = lost(&fates) * 100_000.0 / runs as f64;
        assert!((lost(&fates) - loss.mean()).abs() < 0.01, "{} for {}", lost(&fates), loss.mean());
        assert!((mean - 10.0).abs() < 1.0, "{mean}");
    }

    #[test]
    fn delays_have_their_means_and_their_tails() {
        let mut rng = Rng::new(2);
        let mean = |delay: Delay, rng: &mut Rng| {
            let drawn = (0..20_000).map(|_| nanos(delay.draw(rng)) as f64 / 1e6);
            drawn.sum::<f64>() / 20_000.0
        };
        let cases = [
            (Delay::Fixed(3 * MS), 3.0),
            (Delay::Uniform { least: MS, most: 3 * MS }, 2.0),
            (Delay::Normal { mean: 50 * MS, deviation: 5 * MS }, 50.0),
            (Delay::Exponential { least: MS, mean: 4 * MS }, 5.0),
            // The mean is the median times exp(σ² / 2).
            (Delay::LogNormal { median: 10 * MS, factor: 2.0 }, 12.7),
            // The mean is `least` times α / (α − 1).
            (Delay::Pareto { least: 2 * MS, alpha: 3.0 }, 3.0),
        ];
        for (delay, expected) in cases {
            let got = mean(delay, &mut rng);
            assert!((got / expected - 1.0).abs() < 0.05, "{delay:?}: {got}");
        }
    }

    #[test]
    fn later_datagrams_overtake_a_delayed_one() {
        let calm = Network { delay: Delay::Fixed(2 * MS), ..Network::default() };
        let order = |network| {
            let fates = sent(&mut paths(network), 1_000);
            fates.windows(2).filter(|w| w[0].arrivals[0] > w[1].arrivals[0]).count()
        };
        assert_eq!(order(calm), 0);
        assert!(order(Network { reorder: 0.2, ..calm }) > 100);
    }

    #[test]
    fn a_low_bandwidth_delays_packets_and_then_drops_them() {
        let mut paths = paths(Network { bandwidth: Some(10_000), queue: 1_000, ..Network::lossy(0.0) });
        let mut rng = Rng::new(3);
        let fates: Vec<Fate> =
            (0..20).map(|_| paths.send(&mut rng, Instant::ZERO, 0, Some(1), Via::Datagram, 100)).collect();
        assert_eq!(fates.iter().filter(|f| f.arrivals[0].is_some()).count(), 10);
        assert!(fates[9].arrivals[0].unwrap() >= Instant::ZERO + 100 * MS, "ten packets of 10 ms each");
        let later = paths.send(&mut rng, Instant::ZERO + 50 * MS, 0, Some(1), Via::Datagram, 100);
        assert!(later.arrivals[0].is_some(), "there is room again");
    }

    #[test]
    fn an_mtu_drops_large_datagrams_only() {
        let mut paths = paths(Network { mtu: Some(576), ..Network::default() });
        let mut rng = Rng::new(4);
        let mut passes = |via, len| paths.send(&mut rng, Instant::ZERO, 0, Some(1), via, len).arrivals[0].is_some();
        assert!(passes(Via::Datagram, 576) && passes(Via::Stream, 9_000));
        assert!(!passes(Via::Datagram, 577));
    }

    #[test]
    fn a_stream_keeps_its_order_and_is_delayed_by_losses() {
        let mut rng = Rng::new(5);
        let mut paths = paths(Network::lossy(0.3));
        let mut last = Instant::ZERO;
        let (mut slow, mut broken) = (0, 0);
        for i in 0..2_000 {
            let now = Instant::ZERO + MS * 20 * i;
            match paths.send(&mut rng, now, 0, Some(1), Via::Stream, 100).arrivals[0] {
                Some(at) => {
                    assert!(at >= last);
                    last = at;
                    slow += u32::from(at.since(now) > 100 * MS);
                }
                None => (broken, last) = (broken + 1, Instant::ZERO),
            }
        }
        assert!(slow > 500, "{slow}");
        assert!(broken < 20, "{broken}");
        paths.network = Network::lossy(0.95);
        let arrived =
            (0..100).filter(|_| paths.send(&mut rng, last, 2, Some(3), Via::Stream, 100).arrivals[0].is_some());
        assert!(arrived.count() < 60, "a link that loses nearly everything breaks");
    }

    #[test]
    fn a_link_that_swallows_bytes_does_so_until_one_side_closes_it() {
        let (mut paths, mut rng) = (paths(Network::default()), Rng::new(8));
        let mut send =
            |paths: &mut Paths, from, to| paths.send(&mut rng, Instant::ZERO, from, Some(to), Via::Stream, 50);
        assert!(!paths.swallow(0, 1), "there is no link yet");
        assert!(send(&mut paths, 0, 1).arrivals[0].is_some() && paths.swallow(1, 0));
        assert!(send(&mut paths, 0, 1).swallowed && send(&mut paths, 1, 0).swallowed);
        assert!(send(&mut paths, 0, 2).arrivals[0].is_some());
        paths.hang_up(1, 0);
        assert!(send(&mut paths, 1, 0).arrivals[0].is_some());
    }

    #[test]
    fn cuts_work_one_way_and_partitions_both_ways() {
        let mut paths = paths(Network::default());
        paths.cut(0, 1);
        paths.part(&[2, 3], &[4]);
        assert!(paths.is_cut(0, 1) && !paths.is_cut(1, 0));
        assert!(paths.is_cut(2, 4) && paths.is_cut(4, 3) && !paths.is_cut(2, 3) && !paths.is_cut(0, 4));
        let mut rng = Rng::new(6);
        let mut passes =
            |from, to, via| paths.send(&mut rng, Instant::ZERO, from, Some(to), via, 50).arrivals[0].is_some();
        assert!(!passes(0, 1, Via::Datagram) && passes(1, 0, Via::Datagram));
        assert!(!passes(1, 0, Via::Stream), "TCP needs the way back");
        paths.heal();
        assert!(!paths.is_cut(0, 1) && !paths.is_cut(2, 4));
    }

    #[test]
    fn the_losses_of_one_node_do_not_affect_others() {
        let mut paths = paths(Network::default());
        paths.ingress(1, Some(Loss::Iid(1.0)));
        paths.egress(2, Some(Loss::Iid(1.0)));
        let mut rng = Rng::new(7);
        let mut passes =
            |from, to| paths.send(&mut rng, Instant::ZERO, from, Some(to), Via::Datagram, 50).arrivals[0].is_some();
        assert!(!passes(0, 1) && passes(1, 0) && passes(0, 2) && !passes(2, 0));
    }
}
