//! The links to neighbours, and which of them are eager or lazy in each tree.

use alloc::vec::Vec;

use super::origins::{Origin, PushedNeighbour};
use super::window::KeptBroadcast;
use super::{Cx, LINKS_MAX, Plumtree};
use crate::membership::table::Members;
use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::outbox::{Destination, Via};
use bruit_base::rng::mix;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::frame::{Frame, Graft, Ihave, Spans};

/// The number of hops beyond the first that a path must save to replace another in the shared tree, where a shorter
/// path for one sender is longer for another. SRDS 2007 §4.2 uses 7 for many senders. Here only the newest broadcast
/// can shorten a path, and only once all members have it, and then 1 gives the shallowest trees.
const SHARED_THRESHOLD: u32 = 1;

/// The newest broadcast in the shared tree. Only it makes links eager, and only its duplicates make them lazy.
///
/// Concurrent broadcasts arrive in a different order at each member. Among those that arrive close together, the one
/// with the highest origin therefore counts as the newest, so that all members shape the tree by the same broadcast.
#[derive(Clone, Copy, Debug)]
pub(super) struct Newest {
    /// Its origin and sequence.
    pub message: Option<(RunId, u64)>,
    pub at: Instant,
    pub by: Source,
    /// When the last broadcast arrived, and whether that was long after its predecessor.
    last: Instant,
    is_alone: bool,
}

impl Newest {
    pub fn none(now: Instant) -> Newest {
        Newest { message: None, at: now, by: Source::Gone, last: now, is_alone: true }
    }

    /// Records a broadcast in the shared tree.
    pub fn note(&mut self, cx: &Cx<'_>, message: (RunId, u64), by: Source) {
        let (now, close) = (cx.now.mono, to_reach_all(cx.config));
        self.is_alone = self.message.is_none() || now.since(self.last) >= close;
        self.last = now;
        let is_cut_off = self.by == Source::Gone || by == Source::Gone;
        if is_cut_off || now.since(self.at) >= close || Some(message) > self.message {
            (self.message, self.at, self.by) = (Some(message), now, by);
        }
    }
}

/// The time in which a broadcast very probably reaches all members.
fn to_reach_all(config: &Config) -> Duration {
    config.gossip_interval / 3
}

/// Where a broadcast came from: this node, a neighbour, or a former neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Ourselves,
    Link(u8),
    Gone,
}

/// Indexed by slot, up to [`LINKS_MAX`]. Empty in a cluster that never broadcasts.
pub(super) type Links = Vec<Option<Link>>;

#[derive(Debug)]
pub(super) struct Link {
    pub run: RunId,
    pub to: Destination,
    /// Selects the broadcasts announced on this link. Both ends have the same value.
    pub turn: u64,
    /// When the link was established.
    pub since: Instant,
}

impl Plumtree {
    /// §3.5: a new neighbour is eager in all trees. One of the two ends starts a vector exchange.
    pub fn on_up(&mut self, cx: &mut Cx<'_>, members: &Members, run: RunId) {
        let Some(to) = stream(members, run) else { return };
        if self.slot(run).is_some() {
            return;
        }
        self.links.resize_with(LINKS_MAX, || None);
        let Some(slot) = self.links.iter().position(Option::is_none) else { return };
        let turn = mix(members.local().run.get() ^ run.get());
        self.links[slot] = Some(Link { run, to, turn, since: cx.now.mono });
        self.shared &= !(1 << slot);
        for lazy in self.origins.values_mut().filter_map(|origin| origin.lazy.as_mut()) {
            *lazy &= !(1 << slot);
        }
        self.serve(members.local().run, slot);
        if members.local().run < run {
            self.tell(cx, to, true, true);
        }
    }

    pub fn on_down(&mut self, cx: &mut Cx<'_>, run: RunId) {
        let Some(slot) = self.slot(run) else { return };
        self.links[slot as usize] = None;
        self.window.vacate(slot);
        if self.newest.by == Source::Link(slot) {
            self.reattach(cx);
        }
        for origin in self.origins.values_mut() {
            origin.via = origin.via.filter(|&via| via != slot);
            origin.pushed_to.iter_mut().for_each(|pushed_to| pushed_to[slot as usize] = PushedNeighbour::default());
        }
    }

    /// Exchanges vectors with a neighbour, because broadcasts on its link may have been lost.
    pub fn on_severed(&mut self, cx: &mut Cx<'_>, run: RunId) {
        if let Some(to) = self.link(run).map(|link| link.to) {
            self.tell(cx, to, true, true);
        }
    }

    // --- lazy and eager links ---

    /// Whether this neighbour delivered, or may have delivered, the tree's newest broadcast. Departure from §3.5:
    /// neither end prunes such a link. Concurrent broadcasts from several senders give conflicting evidence about the
    /// tree, but the links that carried the newest one still reach every member.
    fn is_held(&self, slot: u8, run: RunId, own: bool) -> bool {
        let bringer = match self.origins.get(&run).filter(|origin| own && origin.lazy.is_some()) {
            Some(origin) if origin.pushed == 0 => Source::Ourselves,
            Some(origin) => origin.via.map_or(Source::Gone, Source::Link),
            None => self.newest.by,
        };
        match bringer {
            Source::Ourselves => false,
            Source::Gone => true,
            Source::Link(by) => by == slot,
        }
    }

    /// Prunes the link on which a duplicate arrived.
    pub(super) fn prune(&mut self, cx: &mut Cx<'_>, (run, seq): (RunId, u64), slot: u8, own: bool) {
        if self.is_held(slot, run, own) || !own && self.newest.message != Some((run, seq)) {
            return;
        }
        let (Some(origin), Some(link)) = (self.origins.get_mut(&run), &self.links[slot as usize]) else { return };
        // One PRUNE covers all duplicates in flight, but repeat it in case it was lost.
        let again = cx.now.mono.since(origin.pruned) >= cx.config.gossip_interval;
        let lazy = lazy_in(&mut self.shared, origin, own);
        if *lazy >> slot & 1 == 0 || again {
            *lazy |= 1 << slot;
            origin.pruned = cx.now.mono;
            self.counts.prunes += 1;
            cx.out.send(link.to, &Frame::Prune { origin: run, own });
        }
    }

    /// §3.5: the link on which a broadcast first arrives becomes eager. The other end may consider it lazy, or be about
    /// to.
    pub(super) fn on_first_copy(&mut self, cx: &mut Cx<'_>, (run, seq): (RunId, u64), slot: u8, own: bool) {
        if !own {
            self.newest.note(cx, (run, seq), Source::Link(slot));
            if self.newest.message != Some((run, seq)) {
                return;
            }
        }
        let Some(origin) = self.origins.get_mut(&run) else { return };
        let lazy = lazy_in(&mut self.shared, origin, own);
        if *lazy >> slot & 1 == 1 {
            *lazy &= !(1 << slot);
            self.grow(cx, run, slot, own);
        }
    }

    /// Reconnects to the shared tree after losing the link that delivered its newest broadcast. Departure from §3.5,
    /// where the next broadcast waits for an announcement: all links become eager, and the next broadcast prunes them
    /// again.
    pub(super) fn reattach(&mut self, cx: &mut Cx<'_>) {
        self.newest.by = Source::Gone;
        let Some((run, _)) = self.newest.message else { return };
        let lazy = core::mem::take(&mut self.shared);
        (0..LINKS_MAX as u8).filter(|slot| lazy >> slot & 1 == 1).for_each(|slot| self.grow(cx, run, slot, false));
    }

    fn grow(&mut self, cx: &mut Cx<'_>, run: RunId, slot: u8, own: bool) {
        if let Some(link) = &self.links[slot as usize] {
            self.counts.grafts += 1;
            cx.out.send(link.to, &graft(run, own));
        }
    }

    pub fn on_prune(&mut self, cx: &mut Cx<'_>, from: RunId, run: RunId, own: bool) {
        let Some(slot) = self.slot(from) else { return };
        if self.is_held(slot, run, own) {
            self.grow(cx, run, slot, own);
        } else if let Some(origin) = self.origins.get_mut(&run) {
            *lazy_in(&mut self.shared, origin, own) |= 1 << slot;
        }
    }

    /// §3.8: switches to the announcing neighbour if the broadcast would have arrived sooner through it.
    pub(super) fn optimise(&mut self, cx: &mut Cx<'_>, slot: u8, ihave: Ihave) {
        let Ihave { origin: run, last: seq, hops, own, .. } = ihave;
        let Some(&KeptBroadcast { hops: ours, by: Some(by), .. }) = self.window.get(run, seq) else { return };
        let Some(origin) = self.origins.get_mut(&run) else { return };
        let threshold = if own { 0 } else { SHARED_THRESHOLD };
        if by == slot || seq <= origin.settled || hops + 1 + threshold >= ours || own != origin.lazy.is_some() {
            return;
        }
        // If two broadcasts each reveal a shorter path, the paths may lead through each other. To keep the tree
        // connected, all members shorten paths for the same broadcast only, before the next one takes over.
        let is_newest = self.newest.message == Some((run, seq)) && self.newest.by == Source::Link(by);
        let is_everywhere = cx.now.mono.since(self.newest.at) >= to_reach_all(cx.config);
        if !(own || is_newest && is_everywhere && self.newest.is_alone) {
            return;
        }
        let (Some(old), Some(_)) = (&self.links[by as usize], &self.links[slot as usize]) else { return };
        origin.settled = origin.seen.top();
        let lazy = lazy_in(&mut self.shared, origin, own);
        *lazy = *lazy & !(1 << slot) | 1 << by;
        if !own {
            self.newest.by = Source::Link(slot);
        }
        self.counts.shortcuts += 1;
        cx.out.send(old.to, &Frame::Prune { origin: run, own });
        self.grow(cx, run, slot, own);
    }

    pub(super) fn slot(&self, run: RunId) -> Option<u8> {
        self.links.iter().position(|link| link.as_ref().is_some_and(|link| link.run == run)).map(|slot| slot as u8)
    }

    pub(super) fn link(&self, run: RunId) -> Option<&Link> {
        self.links.iter().flatten().find(|link| link.run == run)
    }
}

/// The lazy neighbours in an origin's tree or in the shared tree.
pub(super) fn lazy_in<'a>(shared: &'a mut u16, origin: &'a mut Origin, own: bool) -> &'a mut u16 {
    if own { origin.lazy.get_or_insert(*shared) } else { shared }
}

/// A GRAFT that makes a link eager without requesting any broadcast.
fn graft(origin: RunId, own: bool) -> Frame<'static> {
    Frame::Graft(Graft { origin, grow: true, own, here: 0, spans: Spans(&[]) })
}

pub(super) fn stream(members: &Members, run: RunId) -> Option<Destination> {
    let entry = members.get(members.find(run)?).filter(|e| e.is_live())?;
    Some(Destination { via: Via::Stream, ..entry.to() })
}
