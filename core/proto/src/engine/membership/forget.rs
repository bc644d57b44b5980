//! Removes members from the table: those that died or left long ago, and those that an application forgets.
//!
//! An application can remove a dead member cluster-wide. The local entry is removed immediately, FORGET spreads by
//! gossip, and a tombstone in [`forgotten`](bruit_gossip::membership::forgotten) keeps the member off the list. A
//! member that missed the death learns of it from FORGET: it suspects the subject, declares it dead and forgets it, so
//! the subject can still refute.

use alloc::format;
use alloc::vec::Vec;
use core::iter;

use super::updates::StatusNews;
use crate::engine::Engine;
use crate::engine::faults::mutants::Mutant;
use crate::engine::frames::Sender;
use bruit_base::config::Membership;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{Incarnation, Peer, RunId};
use bruit_base::outbox::{Destination, Outbox};
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::{Event, EventKind, MemberState};
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::Frame;
use bruit_gossip::membership::forgotten::{Forgotten, Mark, NoteResult};
use bruit_gossip::membership::rumor::{Aspect, Rumor};
use bruit_gossip::membership::table::Entry;

/// The minimum interval between sweeps for expired entries.
const FORGET_EVERY: Duration = Duration::from_millis(500);

/// The state of removing dead and departed members from the table.
#[derive(Default)]
pub(in crate::engine) struct Departed {
    /// When to next look for expired entries.
    pub next_sweep: Option<Instant>,
    /// Tombstones of the dead members that an application removed.
    pub forgotten: Forgotten,
}

impl Engine {
    /// Removes a member that is dead or has left from every member's list. With `membership = partial` the lists are
    /// independent, so only this node's changes. Returns `E_NOT_FOUND` if no member has that name, and `E_STATE` if the
    /// member is alive or suspect.
    pub fn forget(&mut self, now: Now, name: &str, out: &mut Outbox) -> Result<()> {
        self.must_be_member()?;
        self.require(Role::MANAGER, "forget members")?;
        let Some(peer) = self.members.find_name(name) else {
            if let Some((run, incarnation)) = self.open.holders.run_of(name) {
                self.mark_forgotten(now, run, incarnation, self.config.forget_left.max(self.out_of_touch(now)));
                self.finish(now, out);
                return Ok(());
            }
            return Err(Error::new(Code::NotFound, format!("no member {name:?} is listed; nothing changed")));
        };
        let entry = self.members.get(peer).expect("the index knows whom the table lists");
        let (run, incarnation, status) = (entry.run, entry.incarnation, entry.status);
        let term = match status {
            MemberState::Dead => self.config.forget_dead,
            MemberState::Left => self.config.forget_left,
            MemberState::Alive | MemberState::Suspect => {
                let state = if status == MemberState::Alive { "alive" } else { "suspect, not dead yet" };
                let text = format!(
                    "{name:?} is {state}: only a member that is dead or has left can be forgotten; nothing changed"
                );
                return Err(Error::new(Code::State, text));
            }
        };
        if self.config.membership == Membership::Full {
            // The tombstone must last this long: a member that was offline may still list the run as alive, and is
            // believed unless it was offline for longer.
            let left = term.max(self.out_of_touch(now));
            self.mark_forgotten(now, run, incarnation, left);
            // These members may not forward FORGET, so send it to each directly.
            for (_, member) in self.members.live().filter(|(_, member)| self.role_in(member) < Role::MANAGER) {
                out.send(member.to(), &Frame::Forget { run, incarnation, left: left.as_secs() });
            }
        }
        self.remove_member(peer, out);
        self.finish(now, out);
        Ok(())
    }

    /// Handles FORGET.
    pub(in crate::engine) fn on_forget(
        &mut self,
        now: Now,
        by: &Sender,
        (run, incarnation): (RunId, Incarnation),
        left: Duration,
        out: &mut Outbox,
    ) {
        if by.route.is_none() || self.config.membership == Membership::Partial {
            self.counters.unexpected += 1;
            return;
        }
        let incarnation = incarnation.credible(self.known_incarnation(run));
        let dead = StatusNews { run, status: MemberState::Dead, incarnation, age: 0 };
        if run == self.members.local().run {
            return self.apply_status(now, by, dead, iter::empty(), out);
        }
        let listed = self.members.find(run).and_then(|peer| Some((peer, self.members.get(peer)?)));
        let listed = listed.map(|(peer, entry)| (peer, entry.status, entry.incarnation));
        if listed.is_some_and(|(.., known)| known > incarnation) {
            // The subject has refuted that death. The sender will learn that by gossip.
            return;
        }
        self.mark_forgotten(now, run, incarnation, left);
        match listed {
            Some((peer, MemberState::Dead | MemberState::Left, _)) => self.remove_member(peer, out),
            // This node missed the death. Once it declares the member dead too, the tombstone removes the entry.
            Some(_) => self.apply_status(now, by, dead, iter::empty(), out),
            None => {}
        }
    }

    pub(super) fn mark_forgotten(&mut self, now: Now, run: RunId, incarnation: Incarnation, left: Duration) {
        self.open.holders.forget(run);
        if let NoteResult::News { number, dropped } = self.departed.forgotten.note(now.mono, run, incarnation, left) {
            self.counters.forgets += 1;
            self.counters.forgets_dropped += u64::from(dropped);
            if self.role_in(self.members.local()) >= Role::MANAGER {
                self.dissemination.rumors.start(now.mono, &self.config, Rumor::of_forgotten(number));
            }
        }
    }

    /// Sends a sample of the tombstones, which it may have missed, to a member that compares or pulls our table.
    pub(in crate::engine) fn send_removals(&mut self, now: Now, to: Destination, out: &mut Outbox) {
        if self.role_in(self.members.local()) < Role::MANAGER {
            return;
        }
        for mark in self.departed.forgotten.some(now.mono, &mut self.rng) {
            out.send(to, &forget_frame(now, mark));
        }
    }

    // --- local removal ---

    pub(in crate::engine) fn forget_the_gone(&mut self, now: Now, out: &mut Outbox) {
        if self.departed.next_sweep.is_none_or(|at| now.mono < at) {
            return;
        }
        let term = |status| match status {
            MemberState::Dead => Some(self.config.forget_dead),
            MemberState::Left => Some(self.config.forget_left),
            MemberState::Alive | MemberState::Suspect => None,
        };
        let is_marked = |e: &Entry| self.departed.forgotten.covers(now.mono, e.run, e.incarnation);
        let end = |e: &Entry| if is_marked(e) { Some(now.mono) } else { Some(e.since + term(e.status)?) };
        let ends = self.members.gone().filter_map(|(peer, e)| Some((peer, end(e)?)));
        let (mut over, mut next): (Vec<Peer>, Option<Instant>) = Default::default();
        for (peer, end) in ends.filter(|&(peer, _)| peer != self.members.me()) {
            if end <= now.mono {
                over.push(peer);
            } else {
                next = Some(next.map_or(end, |n| n.min(end)));
            }
        }
        self.departed.next_sweep = next.map(|n| n.max(now.mono + FORGET_EVERY));
        for peer in over {
            let marked =
                self.members.get(peer).filter(|e| self.departed.forgotten.covers(now.mono, e.run, e.incarnation));
            marked.into_iter().for_each(|entry| self.open.holders.forget(entry.run));
            self.remove_member(peer, out);
        }
    }

    /// Frees a slot in a full table by evicting the member that has been gone the longest.
    pub(in crate::engine) fn evict_departed(&mut self, out: &mut Outbox) -> bool {
        let gone = self.members.oldest_gone();
        gone.into_iter().for_each(|peer| self.remove_member(peer, out));
        gone.is_some()
    }

    pub(in crate::engine) fn remove_member(&mut self, peer: Peer, out: &mut Outbox) {
        let snapshot = self.snapshot(peer);
        self.views.snapshots.forget(peer);
        self.detection.stalls.forget(peer);
        for aspect in Aspect::ALL {
            self.dissemination.rumors.stop(Rumor { about: peer, aspect });
        }
        if let Some(entry) = self.members.remove(peer) {
            self.messaging.lanes.forget(entry.run);
            self.detection.probe.reliability.forget(entry.run);
            if entry.status == MemberState::Dead {
                let most = if self.is(Mutant::Hoarder) { usize::MAX } else { self.config.max_remembered };
                self.joining.contacts.remember(entry.addr(), most);
            }
        }
        self.views.invalidate();
        let mut event = Event::new(EventKind::Forgotten, self.views.version);
        event.member = snapshot;
        out.events.push(event);
    }
}

impl Departed {
    /// Whether an unlisted run that is reported alive has a tombstone. If so, tells the sender.
    pub(in crate::engine) fn is_forgotten(
        &mut self,
        now: Now,
        by: &Sender,
        run: RunId,
        incarnation: Incarnation,
        out: &mut Outbox,
    ) -> bool {
        let mark = self.forgotten.of(now.mono, run).filter(|mark| incarnation <= mark.incarnation);
        let Some(mark) = mark else { return false };
        if by.run == run {
            // It is alive, and can refute.
            out.send(by.back, &Frame::Dead { run, incarnation: mark.incarnation, age: 0 });
        } else if let Some(route) = by.route {
            out.send(route, &forget_frame(now, mark));
        }
        true
    }

    /// Schedules a sweep after a member died or left.
    pub(in crate::engine) fn schedule_sweep(&mut self, now: Now) {
        // The death may already be old when this node learns of it.
        let soon = now.mono + FORGET_EVERY;
        self.next_sweep = Some(self.next_sweep.map_or(soon, |at| at.min(soon)));
    }
}

pub(in crate::engine) fn forget_frame(now: Now, mark: Mark) -> Frame<'static> {
    let left = mark.until.since(now.mono);
    Frame::Forget { run: mark.run, incarnation: mark.incarnation, left: left.as_secs() }
}
