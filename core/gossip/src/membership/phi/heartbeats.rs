//! Gossip-based heartbeats, and detection of members that have been silent for too long.
//!
//! Van Renesse, Minsky and Hayden 1998 ("A Gossip-Style Failure Detection Service"): each member has a counter. Once
//! per `probe_interval` it increments its own and sends the counters that it knows to `gossip_fanout` random peers. A
//! counter above the known value is a heartbeat from its member, regardless of the sender.
//!
//! ```text
//!            HEARTBEATS: our counter, then the most recently advanced ones that fit in one datagram
//!   us ────────────────────────────► 3 others, once per period
//!   them ──► a counter advanced: add a sample and reset the silence      any direct packet: only reset the silence
//!            φ reaches the threshold: the member is reported silent, and the engine decides what follows
//! ```
//!
//! Departure from the paper, where each message carries the whole list: the cost per period is bounded. About 110
//! counters fit, and the least recently advanced ones wait for the next message, as in Scuttlebutt. With several
//! hundred members, each still receives every counter once in a few periods, and the detector learns those intervals.
//!
//! A member that uses the SWIM detector also sends heartbeats while any member uses this one. `idle` is the time since
//! the sender last heard of such a member. After [`IDLE_MAX`] periods without one, all heartbeats stop.

use alloc::vec::Vec;

use super::{Arrivals, Limit, Parameters};
use crate::membership::table::Members;
use bruit_base::config::{Config, Detector, Milli};
use bruit_base::cx::Cx;
use bruit_base::id::{Peer, RunId};
use bruit_base::rng::mix;
use bruit_base::time::{Duration, Instant, nanos};
use bruit_base::wire::encryption::OVERHEAD;
use bruit_base::wire::frame::{Beats, Frame};

/// Other members stop sending heartbeats after this many periods without a member that uses φ. This exceeds the time
/// that news of such a member takes to spread.
const IDLE_MAX: u32 = 16;

/// Heartbeats are sent at one of this many phases of a period, chosen by run id, so that nodes on one machine share
/// wakeups.
const GRID: u64 = 16;

/// The size of HEARTBEATS without its counters, plus space for piggybacked updates, above all accusations against the
/// receiver.
const ROOM: usize = 32 + 128;

/// The maximum size of one counter: a run id and a varint.
const BEAT_MAX: usize = 8 + 10;

#[derive(Debug)]
pub struct Heartbeats {
    /// Detection is paused: this node sends heartbeats but reports no silence.
    is_paused: bool,
    count: u64,
    /// When the counter was last incremented.
    at: Instant,
    /// When a member that uses φ, possibly this node, was last known to exist.
    watched: Option<Instant>,
    /// Indexed by member table slot. Empty while no heartbeats are sent.
    watches: Vec<Option<Watch>>,
    /// The fingerprint of the live members when `watches` was last updated.
    followed: u64,
    /// A sequence number that orders counter updates.
    rises: u64,
    /// A lower bound on all deadlines.
    check: Option<Instant>,
    /// Local stall time that has yet to be added to the deadlines.
    lost: Duration,
    settings: Settings,
    /// Reusable buffers: the (rise, slot) of each counter, and the counters of one frame.
    order: Vec<(u64, u32)>,
    beats: Vec<u8>,
}

#[derive(Debug)]
struct Watch {
    peer: Peer,
    run: RunId,
    count: u64,
    /// The sequence number of the counter's last update, or 0.
    rise: u64,
    arrivals: Arrivals,
    /// When φ crosses the threshold, or `None` once that has been reported.
    deadline: Option<Instant>,
}

/// Values derived from the options, recomputed when they change.
#[derive(Clone, Copy, Debug)]
struct Settings {
    parameters: Parameters,
    threshold: Milli,
    limit: Limit,
}

impl Settings {
    fn new(config: &Config) -> Settings {
        let (parameters, threshold) = (parameters(config), config.phi_threshold);
        Settings { parameters, threshold, limit: Limit::new(parameters.model, f64::from(threshold.0) / 1000.0) }
    }
}

impl Heartbeats {
    pub fn new(config: &Config, now: Instant) -> Heartbeats {
        Heartbeats {
            is_paused: false,
            count: 0,
            at: now,
            watched: None,
            watches: Vec::new(),
            followed: 0,
            rises: 0,
            check: None,
            lost: Duration::ZERO,
            settings: Settings::new(config),
            order: Vec::new(),
            beats: Vec::new(),
        }
    }

    /// The timeout for a member without any samples.
    pub fn patience(&self, config: &Config) -> Duration {
        if config.detector != Detector::Phi {
            return Duration::ZERO;
        }
        Arrivals::new(Instant::ZERO, &self.settings.parameters).deadline(self.settings.limit).since(Instant::ZERO)
    }

    /// Discounts a local stall of `lost`, during which heartbeats may have arrived.
    pub fn give_back(&mut self, lost: Duration) {
        self.lost += lost;
    }

    pub fn let_rest(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    #[inline]
    pub fn deadline(&self, config: &Config, members: &Members, now: Instant) -> Option<Instant> {
        if members.live_len() < 2 || !self.beats(config, now) {
            return None;
        }
        let next = self.next(config, members);
        let due =
            self.check.filter(|_| config.detector == Detector::Phi && !self.is_paused).map_or(next, |at| at.min(next));
        // A node that only now starts sending heartbeats is not late, however old its last one is.
        Some(due.max(now))
    }

    /// Runs expired timers, and returns a member whose φ crossed the threshold. Call it until it returns `None`.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Peer> {
        let now = cx.now.mono;
        if members.live_len() < 2 || !self.beats(cx.config, now) {
            self.watches = Vec::new();
            self.followed = 0;
            self.check = None;
            self.lost = Duration::ZERO;
            return None;
        }
        self.apply_changes(cx.config, now);
        if self.next(cx.config, members) <= now {
            self.beat(cx, members);
        }
        self.overdue(cx.config, now)
    }

    /// Handles the `idle` field of HEARTBEATS: the milliseconds since the sender last heard of a member that uses φ.
    pub fn on_idle(&mut self, now: Instant, idle: u64) {
        let then = now - Duration::from_millis(idle);
        self.watched = Some(self.watched.map_or(then, |at| at.max(then)));
    }

    /// Merges another live member's counter. Returns whether it advanced.
    pub fn on_count(&mut self, now: Instant, peer: Peer, run: RunId, count: u64) -> bool {
        let Settings { parameters, limit, .. } = self.settings;
        let rise = self.rises + 1;
        let watch = self.watch(now, peer, run);
        if count <= watch.count {
            return false;
        }
        watch.count = count;
        watch.rise = rise;
        watch.arrivals.arrive(now, &parameters);
        let deadline = watch.arrivals.deadline(limit);
        watch.deadline = Some(deadline);
        self.rises = rise;
        self.expect(deadline);
        true
    }

    /// Records a direct sign of life other than a heartbeat.
    pub fn on_life(&mut self, now: Instant, peer: Peer) {
        let limit = self.settings.limit;
        let watch = self.watches.get_mut(peer.slot as usize).and_then(Option::as_mut).filter(|w| w.peer == peer);
        if let Some(watch) = watch {
            watch.arrivals.live(now);
            let deadline = watch.arrivals.deadline(limit);
            watch.deadline = Some(deadline);
            self.expect(deadline);
        }
    }

    /// Whether the member's φ is below the threshold.
    pub fn is_in_time(&self, now: Instant, peer: Peer) -> bool {
        let watch = self.watches.get(peer.slot as usize).and_then(Option::as_ref).filter(|w| w.peer == peer);
        watch.and_then(|w| w.deadline).is_some_and(|at| now < at)
    }

    /// φ of a watched member's silence.
    pub fn phi(&self, now: Instant, peer: Peer) -> Option<f64> {
        let watch = self.watches.get(peer.slot as usize)?.as_ref().filter(|w| w.peer == peer)?;
        Some(watch.arrivals.phi(now, self.settings.parameters.model))
    }

    /// Whether this node sends heartbeats.
    #[inline]
    fn beats(&self, config: &Config, now: Instant) -> bool {
        let most = config.probe_interval * IDLE_MAX;
        config.detector == Detector::Phi || self.watched.is_some_and(|at| now.since(at) < most)
    }

    fn next(&self, config: &Config, members: &Members) -> Instant {
        let period = nanos(config.probe_interval).max(1);
        let phase = mix(members.local().run.get()) % GRID * (period / GRID);
        let rounds = self.at.as_nanos().saturating_sub(phase) / period;
        Instant::from_nanos(phase.saturating_add((rounds + 1).saturating_mul(period)))
    }

    fn expect(&mut self, deadline: Instant) {
        self.check = Some(self.check.map_or(deadline, |at| at.min(deadline)));
    }

    /// Applies changed options and accumulated stall time.
    fn apply_changes(&mut self, config: &Config, now: Instant) {
        let changed = self.settings.parameters != parameters(config) || self.settings.threshold != config.phi_threshold;
        if !changed && self.lost.is_zero() {
            return;
        }
        if changed {
            self.settings = Settings::new(config);
        }
        let (lost, limit) = (core::mem::take(&mut self.lost), self.settings.limit);
        for watch in self.watches.iter_mut().flatten() {
            watch.arrivals.give_back(lost, now);
            watch.deadline = watch.deadline.map(|_| watch.arrivals.deadline(limit));
        }
        self.check = Some(now);
    }

    /// Increments the local counter and sends heartbeats to random members.
    fn beat(&mut self, cx: &mut Cx<'_>, members: &Members) {
        let now = cx.now.mono;
        self.count += 1;
        self.at = now;
        self.follow(now, members);
        let idle = match cx.config.detector {
            Detector::Phi => Duration::ZERO,
            // Age the value on every hop, however fast packets travel. Otherwise members would keep each other sending
            // forever.
            Detector::Swim => self.watched.map_or(Duration::ZERO, |at| now.since(at)) + cx.config.probe_interval / 16,
        };
        self.collect(cx.config, members.local().run);
        let frame = Frame::Heartbeats {
            idle: idle.as_millis() as u64,
            fingerprint: members.fingerprint(),
            beats: Beats(&self.beats),
        };
        let (rng, out) = (&mut *cx.rng, &mut *cx.out);
        members.draw(rng, cx.config.gossip_fanout, |_| false, |_, e| out.send(e.to(), &frame));
    }

    /// Collects the local counter and the most recently advanced ones.
    fn collect(&mut self, config: &Config, me: RunId) {
        self.order.clear();
        let known = self.watches.iter().enumerate().filter_map(|(slot, w)| Some((slot, w.as_ref()?)));
        self.order.extend(known.filter(|(_, w)| w.rise > 0).map(|(slot, w)| (w.rise, slot as u32)));
        self.order.sort_unstable_by(|a, b| b.cmp(a));
        self.beats.clear();
        Beats::push(&mut self.beats, me, self.count);
        let most = config.max_datagram.saturating_sub(OVERHEAD + ROOM + BEAT_MAX);
        for &(_, slot) in &self.order {
            let Some(watch) = &self.watches[slot as usize] else { continue };
            if self.beats.len() > most {
                return;
            }
            Beats::push(&mut self.beats, watch.run, watch.count);
        }
    }

    /// Synchronizes `watches` with the table's live members.
    fn follow(&mut self, now: Instant, members: &Members) {
        if self.followed == members.fingerprint() {
            return;
        }
        self.followed = members.fingerprint();
        for watch in &mut self.watches {
            let listed = |w: &Watch| members.get(w.peer).is_some_and(|e| e.is_live() && e.run == w.run);
            if watch.as_ref().is_some_and(|w| !listed(w)) {
                *watch = None;
            }
        }
        for (peer, entry) in members.live().filter(|(peer, _)| *peer != members.me()) {
            self.watch(now, peer, entry.run);
        }
        self.check = Some(now);
    }

    /// Returns the watch for this run, replacing one for an earlier entry or run in the same slot.
    fn watch(&mut self, now: Instant, peer: Peer, run: RunId) -> &mut Watch {
        let slot = peer.slot as usize;
        if self.watches.len() <= slot {
            self.watches.resize_with(slot + 1, || None);
        }
        let Settings { parameters, limit, .. } = &self.settings;
        let watch = &mut self.watches[slot];
        if watch.as_ref().is_some_and(|w| w.peer != peer || w.run != run) {
            *watch = None;
        }
        watch.get_or_insert_with(|| {
            let arrivals = Arrivals::new(now, parameters);
            let deadline = Some(arrivals.deadline(*limit));
            Watch { peer, run, count: 0, rise: 0, arrivals, deadline }
        })
    }

    fn overdue(&mut self, config: &Config, now: Instant) -> Option<Peer> {
        if self.is_paused || config.detector != Detector::Phi || self.check.is_none_or(|at| now < at) {
            return None;
        }
        let silent = self.watches.iter_mut().flatten().find(|w| w.deadline.is_some_and(|at| at <= now));
        if let Some(watch) = silent {
            watch.deadline = None;
            return Some(watch.peer);
        }
        self.check = self.watches.iter().flatten().filter_map(|w| w.deadline).min();
        None
    }
}

/// A node that sends heartbeats only for its peers' benefit keeps no samples.
fn parameters(config: &Config) -> Parameters {
    let parameters = Parameters::of(config);
    match config.detector {
        Detector::Phi => parameters,
        Detector::Swim => Parameters { window: 0, ..parameters },
    }
}
