//! Heartbeats by gossip, and which members have been silent for too long.
//!
//! van Renesse, Minsky, Hayden 1998 ("A Gossip-Style Failure Detection Service"): each member has a count. Once a
//! `probe_interval` it raises its own count, and sends the counts that it knows to `gossip_fanout` random others. A
//! count that is higher than the known one is a heartbeat of that member, from whichever sender.
//!
//! ```text
//!            HEARTBEATS: our count, then those that rose most recently, as many as fit in one datagram
//!   us ────────────────────────────► 3 others, once a period
//!   them ──► a count rose: a sample for its member, and its silence begins anew      any packet from itself: the latter only
//!            φ of the silence reaches the threshold: the member is silent, and the engine decides what follows
//! ```
//!
//! Departure from that paper, where each message has the whole list: the cost of one period has a bound. So the counts
//! that rose longest ago wait for the next message, as in Scuttlebutt. Some 110 fit. With several hundred members each
//! still receives the count of any other every few periods, and the detector learns those intervals.
//!
//! A member with the other detector also sends heartbeats while some members have this one. `idle` says how long ago
//! the sender received news of such a member. After [`IDLE_MAX`] periods without them no member sends heartbeats any
//! more.

use alloc::vec::Vec;

use super::{Arrivals, Limit, Parameters};
use crate::config::{Config, Detector, Milli};
use crate::cx::Cx;
use crate::id::{Peer, RunId};
use crate::membership::table::Members;
use crate::rng::mix;
use crate::time::{Duration, Instant, nanos};
use crate::wire::envelope::OVERHEAD;
use crate::wire::frame::{Beats, Frame};

/// After how many periods without a member that has this detector the others stop. That is longer than news of one may
/// take to arrive.
const IDLE_MAX: u32 = 16;

/// Heartbeats leave at one of this many moments of a period, which the run decides. So the nodes of one machine wake at
/// few moments.
const GRID: u64 = 16;

/// How many bytes HEARTBEATS takes besides its counts, with room for news: above all, for what its receiver is accused
/// of.
const ROOM: usize = 32 + 128;

/// The largest count: run and varint.
const BEAT_MAX: usize = 8 + 10;

#[derive(Debug)]
pub struct Heartbeats {
    /// This node sends heartbeats, and does not mind who is silent.
    rests: bool,
    count: u64,
    /// When the count was last raised.
    at: Instant,
    /// When a member with this detector was last known to be there. It may be this node.
    watched: Option<Instant>,
    /// By slot of the member table. Empty while no heartbeats are sent.
    watches: Vec<Option<Watch>>,
    /// The fingerprint of the live members when `watches` was last updated.
    followed: u64,
    /// Numbers the rises of counts.
    rises: u64,
    /// No deadline is earlier than this.
    check: Option<Instant>,
    /// Time in which this node did not run, and which the members have yet to get back.
    lost: Duration,
    settings: Settings,
    /// Memory that is kept between uses: (rise, slot) of each count, and the counts of one frame.
    order: Vec<(u64, u32)>,
    beats: Vec<u8>,
}

#[derive(Debug)]
struct Watch {
    peer: Peer,
    run: RunId,
    count: u64,
    /// The number of its last rise; 0 before the first.
    rise: u64,
    arrivals: Arrivals,
    /// When the member has been silent for too long. `None`: that was reported already.
    deadline: Option<Instant>,
}

/// What follows from the options, computed whenever they change.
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
            rests: false,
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

    /// The longest silence of a member of which nothing is known yet.
    pub fn patience(&self, config: &Config) -> Duration {
        if config.detector != Detector::Phi {
            return Duration::ZERO;
        }
        Arrivals::new(Instant::ZERO, &self.settings.parameters).deadline(self.settings.limit).since(Instant::ZERO)
    }

    /// This node did not run for `lost`, while heartbeats may have arrived. That is no silence of the members.
    pub fn give_back(&mut self, lost: Duration) {
        self.lost += lost;
    }

    pub fn let_rest(&mut self, rests: bool) {
        self.rests = rests;
    }

    pub fn deadline(&self, config: &Config, members: &Members, now: Instant) -> Option<Instant> {
        if members.live_len() < 2 || !self.beats(config, now) {
            return None;
        }
        let next = self.next(config, members);
        let due =
            self.check.filter(|_| config.detector == Detector::Phi && !self.rests).map_or(next, |at| at.min(next));
        // If this node begins to send heartbeats only now it is not late, however long ago the last one was.
        Some(due.max(now))
    }

    /// To be called until it returns `None`. A returned member has been silent for longer than the threshold allows.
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

    /// A member has sent heartbeats. `idle`: for how many milliseconds it has not received news of a member with this
    /// detector.
    pub fn on_idle(&mut self, now: Instant, idle: u64) {
        let then = now - Duration::from_millis(idle);
        self.watched = Some(self.watched.map_or(then, |at| at.max(then)));
    }

    /// The count of another live member. Returns whether it was new.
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

    /// A sign of life from the member itself that is no heartbeat.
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

    /// Whether the member's silence is no longer than the threshold allows.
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

    /// Takes in what has happened since the last time: a changed option, or time in which this node did not run.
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

    /// Raises this node's count, and sends heartbeats to some members.
    fn beat(&mut self, cx: &mut Cx<'_>, members: &Members) {
        let now = cx.now.mono;
        self.count += 1;
        self.at = now;
        self.follow(now, members);
        let idle = match cx.config.detector {
            Detector::Phi => Duration::ZERO,
            // The value grows a little with each message, however long packets take. Otherwise members would keep each
            // other sending for ever.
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

    /// Collects this node's count, and those that rose most recently.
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

    /// Watches exactly the members that the table lists as live.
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

    /// The watch for that run. A watch for an earlier entry of the slot, or an earlier run, ends.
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
        if self.rests || config.detector != Detector::Phi || self.check.is_none_or(|at| now < at) {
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

/// A node that sends heartbeats only for the others learns no intervals.
fn parameters(config: &Config) -> Parameters {
    let parameters = Parameters::of(config);
    match config.detector {
        Detector::Phi => parameters,
        Detector::Swim => Parameters { window: 0, ..parameters },
    }
}
