//! Repair: requests missing broadcasts from other members until they arrive or are declared lost.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::forwarding::patience;
use super::links::{lazy_in, stream};
use super::origins::{OriginLookup, Repair};
use super::seen::SeenSequences;
use super::window::Window;
use super::{Cx, LINKS_MAX, Lost, Plumtree};
use crate::membership::table::Members;
use bruit_base::config::Membership;
use bruit_base::id::RunId;
use bruit_base::outbox::Destination;
use bruit_base::time::Duration;
use bruit_base::wire::frame::{Frame, Graft, Ihave, SPANS_MAX, Spans, Way};

/// The maximum size of the reply to one GRAFT. The remainder is announced, and requested once the reply has arrived.
const ANSWER_MAX: usize = 96 << 10;

/// The maximum number of candidate sources per origin.
const CLAIMS_MAX: usize = 24;

impl Plumtree {
    /// Schedules a request for an origin's missing broadcasts, if any, after `wait`.
    pub(super) fn miss(&mut self, cx: &mut Cx<'_>, run: RunId, claim: Option<(RunId, u64)>, wait: Duration) {
        let Some(origin) = self.origins.get_mut(&run) else { return };
        origin.top = origin.top.max(claim.map_or(0, |(_, upto)| upto));
        if origin.seen.next() > origin.top {
            return;
        }
        let at = cx.now.mono + wait;
        let (repairs, first, last, since) = (&mut self.repairs, origin.seen.next(), origin.top, cx.now.mono);
        let repair = origin.repair.get_or_insert_with(|| {
            repairs.insert((at, run));
            let (claims, gone) = (Vec::new(), Vec::new());
            Box::new(Repair { at, first, since, last, tries: 0, asked: None, has_progress: false, claims, gone })
        });
        if let Some((from, upto)) = claim {
            note(&mut repair.claims, from, upto);
        }
        if at < repair.at {
            self.repairs.remove(&(repair.at, run));
            self.repairs.insert((at, run));
            repair.at = at;
        }
    }

    /// Requests all missing broadcasts now. Returns those that are lost.
    pub fn repair_now(&mut self, cx: &mut Cx<'_>, members: &Members) -> Vec<Lost> {
        let missing: Vec<RunId> = self.repairs.iter().map(|&(_, run)| run).collect();
        let mut lost = Vec::new();
        for run in missing {
            if let Some(repair) = self.origins.get_mut(&run).and_then(|origin| origin.repair.as_mut())
                && repair.tries == 0
            {
                self.repairs.remove(&(repair.at, run));
                repair.at = cx.now.mono;
                self.repairs.insert((repair.at, run));
                lost.extend(self.ask(cx, members, run));
            }
        }
        lost
    }

    /// The number of broadcasts that are known to exist but have not arrived.
    pub fn missing(&self) -> u64 {
        let origins = self.repairs.iter().filter_map(|(_, run)| self.origins.get(run));
        origins.flat_map(|origin| origin.seen.missing(origin.top)).map(|(first, last)| last - first + 1).sum()
    }

    pub(super) fn misses_any_of(&self, run: RunId) -> bool {
        self.origins.get(&run).is_some_and(|origin| origin.seen.next() <= origin.top)
    }

    /// Starts or ends an origin's repair after a broadcast arrived or was skipped.
    pub(super) fn settle(&mut self, cx: &mut Cx<'_>, run: RunId) {
        let Some(origin) = self.origins.get_mut(&run) else { return };
        if origin.seen.next() > origin.top {
            if let Some(repair) = origin.repair.take() {
                self.repairs.remove(&(repair.at, run));
            }
        } else if origin.repair.is_none() {
            self.miss(cx, run, None, patience(cx.config));
        }
    }

    /// Requests an origin's missing broadcasts from one member, or declares them lost.
    pub(super) fn ask(&mut self, cx: &mut Cx<'_>, members: &Members, run: RunId) -> Option<Lost> {
        let now = cx.now.mono;
        let origin = self.origins.get_mut(&run)?;
        let repair = origin.repair.as_mut()?;
        self.repairs.remove(&(repair.at, run));
        let first = origin.seen.next();
        if repair.first != first {
            (repair.first, repair.since, repair.last, repair.tries) = (first, now, origin.top, 0);
        }
        let gone = |run: RunId| repair.gone.iter().find(|(r, _)| *r == run).map_or(0, |&(_, upto)| upto);
        // They are lost if all neighbours say so, if one does and the others have been asked for long enough, or if
        // retention has expired everywhere.
        let mut lost = self.links.iter().flatten().map(|link| gone(link.run)).min().unwrap_or(0);
        let waited = now.since(repair.since);
        if waited > cx.config.probe_interval * 10
            && repair.tries as usize > 2 * LINKS_MAX.min(self.links.iter().flatten().count())
        {
            lost = lost.max(repair.gone.iter().map(|&(_, upto)| upto).max().unwrap_or(0));
        }
        if waited > cx.config.broadcast_keep {
            lost = lost.max(repair.last);
        }
        let lost = lost.min(origin.top);
        if lost >= first {
            let count: u64 = origin.seen.missing(lost).map(|(first, last)| last - first + 1).sum();
            let last = origin.seen.missing(lost).last().map_or(lost, |(_, last)| last);
            repair.at = now;
            self.repairs.insert((now, run));
            let parts = self.skip(cx, run, lost);
            self.stir(cx);
            let lost = self.merge_truncated(Lost { origin: run, first, last, count: count - parts });
            self.counts.lost += lost.count;
            return Some(lost).filter(|lost| lost.count > 0);
        }
        // A hole among pushed broadcasts can be filled by the upstream neighbour. Otherwise ask the members that
        // announced them, then all others. If pushes have stopped, the gap is not a hole: the tree no longer reaches
        // this node.
        let is_cut = origin.top > origin.pushed && now.since(origin.pushed_at) > cx.config.gossip_interval;
        let is_hole = first < origin.pushed && !is_cut;
        let pusher = origin.via.filter(|_| is_hole).and_then(|via| self.links[via as usize].as_ref());
        // The first missing sequence that this member may still have.
        let next = |run: RunId| {
            let gone = gone(run);
            let (first, _) = origin.seen.missing(origin.top).find(|&(_, last)| last > gone)?;
            Some(first.max(gone + 1))
        };
        let has = |&&(run, upto): &&(RunId, u64)| next(run).is_some_and(|seq| seq <= upto);
        let links = self.links.iter().flatten().map(|link| link.run).filter(|&run| next(run).is_some());
        let mut candidates: [Option<RunId>; 1 + CLAIMS_MAX + LINKS_MAX] = [None; 1 + CLAIMS_MAX + LINKS_MAX];
        let mut n = 0;
        for run in pusher.map(|l| l.run).into_iter().chain(repair.claims.iter().filter(has).map(|c| c.0)).chain(links) {
            if !candidates[..n].contains(&Some(run)) && stream(members, run).is_some() {
                candidates[n] = Some(run);
                n += 1;
            }
        }
        if n == 0 && cx.config.membership == Membership::Full {
            // The announcers are gone and this node has no neighbours, so try any member.
            members.draw(cx.rng, 1, |e| gone(e.run) >= first, |_, e| candidates[0] = Some(e.run));
            n = candidates[0].map_or(0, |_| 1);
        }
        let whom = (n > 0).then(|| candidates[repair.tries as usize % n]).flatten();
        let base = cx.config.gossip_interval.max(cx.config.gossip_flush * 2);
        // The first round asks each member once. Later rounds back off.
        let rounds = repair.tries.checked_div(n as u32).unwrap_or(repair.tries);
        repair.tries = repair.tries.saturating_add(1);
        (repair.asked, repair.has_progress) = (whom, false);
        repair.at = now + base * (1 << rounds.min(6));
        self.repairs.insert((repair.at, run));
        let whom = whom?;
        let slot = self.links.iter().position(|l| l.as_ref().is_some_and(|l| l.run == whom));
        let grow = !is_hole && slot.is_some();
        let own = origin.lazy.is_some();
        self.scratch.clear();
        let from = next(whom).unwrap_or(first);
        for (first, last) in origin.seen.missing(origin.top).filter(|&(_, last)| last >= from).take(SPANS_MAX) {
            Spans::push(&mut self.scratch, first.max(from), last);
        }
        if let Some(slot) = slot.filter(|_| grow) {
            *lazy_in(&mut self.shared, origin, own) &= !(1 << slot);
        }
        self.counts.grafts += 1;
        // Add a second for the GRAFT's transit time. Any surplus broadcasts are filtered by their age.
        let here = (now.since(self.born) + Duration::from_secs(1)).as_millis() as u64;
        let spans = Spans(&self.scratch);
        if let Some(to) = stream(members, whom) {
            cx.out.send(to, &Frame::Graft(Graft { origin: run, grow, own, here, spans }));
        }
        None
    }

    /// Returns the last broadcast of the answer, and the answer's size.
    pub fn on_graft(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        from: Destination,
        graft: Graft<'_>,
    ) -> Option<(u64, usize)> {
        let Graft { origin: run, grow, own, here, spans } = graft;
        let now = cx.now.mono;
        let slot = from.run.and_then(|run| self.slot(run));
        if let Some((_, last)) = spans.iter().last().filter(|_| run != members.local().run) {
            self.note_exists(cx, members, run, last);
        }
        let origin = self.origins.get_mut(&run)?;
        // A member that has missed everything so far may not know of the tree.
        let own = own || !spans.0.is_empty() && origin.lazy.is_some();
        if let Some(slot) = slot.filter(|_| grow) {
            *lazy_in(&mut self.shared, origin, own) &= !(1 << slot);
            if spans.0.is_empty() {
                self.push_late(cx, run, slot, own);
                return None;
            }
        }
        let (first, _) = spans.iter().next()?;
        let (before, sent) = self.window.before(run, now - Duration::from_millis(here));
        if before >= first {
            self.counts.before += 1;
            let age = now.since(sent).as_millis() as u64;
            cx.out.send(from, &Frame::Gone { origin: run, upto: before, before: true, age });
        }
        let (low, high) = (self.window.low(run).max(before + 1), self.window.high(run));
        let (mut bytes, mut first_sent, mut last_sent, mut rest) = (0, None, None, None);
        'all: for (first, last) in spans.iter() {
            for seq in first.max(low)..=last.min(high) {
                let Some(kept) = self.window.get_mut(run, seq) else { continue };
                if bytes > 0 && bytes + kept.body.len() > ANSWER_MAX {
                    rest = Some(Ihave { origin: run, first: seq, last: last.min(high), hops: kept.hops, own });
                    break 'all;
                }
                first_sent.get_or_insert(seq);
                last_sent = Some(seq);
                bytes += kept.body.len();
                kept.had |= slot.map_or(0, |slot| 1 << slot);
                self.counts.answered += 1;
                let way = Way { repair: true, own, ..Way::default() };
                let answer = origin.gossip(cx.config, now, (run, seq), kept, way);
                cx.out.send_repair(from, &Frame::Gossip(answer));
            }
        }
        // Send GONE after the retained broadcasts, which it would otherwise cover. A broadcast that awaits a verdict
        // may still be retained later.
        let undecided = self.validations.first_of(run).into_iter().chain(self.large.first_withheld(run)).min();
        let undecided = undecided.map_or(u64::MAX, |seq| seq - 1);
        // If the reply was truncated, only the broadcasts before its first one are gone.
        let known = rest.and(first_sent).map_or(undecided, |sent| undecided.min(sent - 1));
        let gone = gone(&origin.seen, &self.window, run, spans).map(|gone| gone.min(known));
        if let Some(gone) = gone.filter(|&gone| gone > before && gone >= first) {
            self.counts.gone += 1;
            cx.out.send(from, &Frame::Gone { origin: run, upto: gone, before: false, age: 0 });
        }
        rest.into_iter().for_each(|rest| cx.out.send(from, &Frame::Ihave(rest)));
        Some((last_sent?, bytes))
    }

    /// A request proves that a broadcast exists. Acting on that lets all members search for a lost one concurrently
    /// instead of in sequence.
    fn note_exists(&mut self, cx: &mut Cx<'_>, members: &Members, run: RunId, seq: u64) {
        if !matches!(self.find_or_add_origin(cx, members, run), OriginLookup::Found) {
            return;
        }
        let origin = self.origins.get_mut(&run).expect("we know it");
        if seq > origin.top {
            origin.top = seq;
            self.miss(cx, run, None, cx.config.gossip_interval);
        }
    }

    pub fn on_gone(&mut self, cx: &mut Cx<'_>, from: RunId, run: RunId, upto: u64, before: Option<u64>) {
        let Some(origin) = self.origins.get_mut(&run) else { return };
        if let Some(age) = before {
            // The GRAFT may have been delayed, and only this node knows its own start time.
            if cx.now.mono - Duration::from_millis(age) < self.born {
                let upto = upto.min(origin.top);
                origin.before = origin.before.max(upto);
                self.skip(cx, run, upto);
                // The broadcasts predate this node, but older members may have missed them.
                self.stir(cx);
            }
            return;
        } else if upto < origin.seen.next() {
            // This node is not missing them, and an immediate retry would get the same reply.
            return;
        } else if let Some(repair) = &mut origin.repair {
            note(&mut repair.gone, from, upto);
        }
        self.miss(cx, run, None, Duration::ZERO);
    }
}

/// The sequence number up to which this node received all requested broadcasts but no longer retains some. It cannot
/// declare broadcasts gone that it never received.
fn gone(seen: &SeenSequences, window: &Window, run: RunId, spans: Spans<'_>) -> Option<u64> {
    let (low, high) = (window.low(run), window.high(run));
    let (mut upto, mut some) = (0, false);
    for (first, last) in spans.iter() {
        let (below, above) = (last.min(low.max(1) - 1), first.max(high + 1));
        if first <= below {
            if !seen.covers(first, below) {
                break;
            }
            (upto, some) = (below, true);
        }
        for seq in first.max(low)..=last.min(high) {
            let kept = window.get(run, seq).is_some();
            if !kept && !seen.contains(seq) {
                return some.then_some(upto);
            }
            (upto, some) = (seq, some || !kept);
        }
        if above <= last {
            if !seen.covers(above, last) {
                break;
            }
            (upto, some) = (last, true);
        }
    }
    some.then_some(upto)
}

/// Records the highest sequence number that a member has reported.
fn note(said: &mut Vec<(RunId, u64)>, by: RunId, upto: u64) {
    if let Some((_, known)) = said.iter_mut().find(|(run, _)| *run == by) {
        *known = upto.max(*known);
    } else if said.len() < CLAIMS_MAX {
        said.push((by, upto));
    }
}
