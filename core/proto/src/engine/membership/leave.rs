//! Graceful leave: the node drains the work that it has accepted, and then announces its departure.
//!
//! ```text
//! MEMBER ──leave──▶ closing ──drained, or timed out──▶ LEAVING ──enough members know──▶ silent
//! ```
//! To others a closing node is an ordinary member: it acknowledges, answers pings and forwards broadcasts. It drains:
//!
//! - messages that live members have not acknowledged yet;
//! - the hand-over of its collections and logs, if the driver asks for that;
//! - the hand-over of its cache entries;
//! - large broadcasts with unsent parts;
//! - requests that the application has received but not answered;
//! - the release of its claims, and the transfer of Raft leadership. Claims stay valid while the application uses them.
//!
//! It refuses new requests immediately. A node with nothing to drain skips closing. Then comes the *farewell*, in which
//! it sends LEFT until enough members have acknowledged it.

use alloc::format;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::{Engine, Life, cx};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC};
use bruit_base::outbox::{Completion, Destination, Outbox, Via};
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::{Event, EventKind, MemberState};
use bruit_base::wire::frame::{Frame, ItemKind};
use bruit_gossip::membership::rumor::Aspect;
use bruit_gossip::membership::table::{DRAW_FEW, Entry};
use bruit_gossip::messaging::lanes::LaneItem;

/// The limit on closing, regardless of the timeout: an application may never answer a request, and a member may never
/// accept a message. Not derived.
const CLOSING_MAX: Duration = Duration::from_secs(120);

/// The maximum number of unanswered requests that a leave waits for.
pub(in crate::engine) const UNANSWERED_MAX: usize = 1 << 16;

/// After this many farewell rounds, silent members may be presumed gone. At 20 % loss, 0.6 % of healthy members stay
/// silent that long, but LEFT still reaches them by stream. Not derived.
const FAREWELL_ROUNDS: u32 = 5;

/// Limits the farewell's retransmission of unacknowledged broadcasts to 2 MB/s. On a slow link, more would only fill
/// the queues. Not derived.
const HANDED_EACH_MICROSECOND: u64 = 2;

/// The work to drain before this node leaves.
#[derive(Debug, Default)]
pub(in crate::engine) struct Leave {
    closing: Option<Closing>,
    /// Requests that the application has received but not answered, by sender and ID. The value is a query's deadline.
    unanswered: SortedMap<(RunId, u64), Option<Instant>>,
    /// The IDs of requests that the application has failed since the leave began. The farewell must not overtake these
    /// errors.
    failed: SortedSet<u64>,
    /// How many handlers and jobs of the application rely on this node's claims.
    work: usize,
    /// Some messages were still unacknowledged when closing timed out.
    lost_messages: bool,
}

#[derive(Clone, Copy, Debug)]
struct Closing {
    /// The deadline for draining messages and requests.
    until: Instant,
    /// The deadline of the farewell that follows.
    end: Instant,
    /// When to check that other members still list this run. Never after `until`.
    check_at: Instant,
}

impl Engine {
    /// Drains accepted work, then announces the leave until enough members have acknowledged it.
    /// [`Completion::LeaveDone`] follows, after which the node sends nothing. Up to a quarter of `timeout` is reserved
    /// for the announcement; work that is unfinished by then is abandoned and counted. Returns `E_STATE` unless the
    /// node is a member.
    pub fn leave(&mut self, now: Now, timeout: Duration, out: &mut Outbox) -> Result<()> {
        self.resume(now)?;
        let end = now.mono + timeout;
        // Reserve time for the farewell, so that members do not declare this node dead.
        let farewell = (timeout / 4).min(self.config.probe_timeout_min * (FAREWELL_ROUNDS + 1));
        let until = (end - farewell).min(now.mono + CLOSING_MAX);
        self.leave.closing = Some(Closing { until, end, check_at: until.min(now.mono + self.config.gossip_interval) });
        self.finish(now, out);
        Ok(())
    }

    /// Marks the start of work that relies on this node's claims. A leave keeps them until [`Engine::end_work`].
    pub fn begin_work(&mut self) {
        self.leave.work += 1;
    }

    pub fn end_work(&mut self, now: Now, out: &mut Outbox) {
        self.leave.work = self.leave.work.saturating_sub(1);
        if self.is_closing() {
            self.finish(now, out);
        }
    }

    /// Invalidates the claims now, and lets them expire with the lease. Call it when work that relies on them is about
    /// to block in a leave, which therefore cannot wait for that work.
    pub fn abandon_claims(&mut self, now: Now, out: &mut Outbox) {
        if matches!(self.life, Life::Member) && self.is_working_under_claims() {
            self.each_service(|service, engine| service.on_leave(engine, now, true, out));
        }
    }

    /// Stops a leave from waiting for pending requests, which the application will not answer.
    pub fn forgo_requests(&mut self) {
        self.leave.unanswered.clear();
    }

    /// Prepares to stop without a farewell. Members that await its replies, or have byte streams with it, are notified
    /// once.
    pub fn abort(&mut self, now: Now, out: &mut Outbox) {
        if !matches!(self.life, Life::Member) {
            return;
        }
        for ((run, id), until) in core::mem::take(&mut self.leave.unanswered) {
            let kind = if until.is_some() { ItemKind::ANSWER } else { ItemKind::REPLY };
            self.refuse_leaving(now, run, id, kind, "was stopped before it had answered", out);
        }
        self.abort_streams(now, out);
        self.each_service(|service, engine| service.on_end(engine, now, out));
        self.each_service(|service, engine| service.on_leave(engine, now, engine.leave.work > 0, out));
        self.finish(now, out);
    }

    // --- state checks ---

    /// Fails unless the node is started and not leaving.
    pub(in crate::engine) fn must_stay(&self) -> Result<()> {
        match self.leave.closing {
            Some(_) => Err(Error::new(Code::State, "the node is leaving; nothing changed")),
            None => self.must_be_there(),
        }
    }

    /// Like [`Engine::must_stay`], but the application may still send messages and requests while a leave waits for it.
    pub(in crate::engine) fn must_be_member(&self) -> Result<()> {
        if self.leave.closing.is_some() && !self.is_awaiting_application() {
            self.must_stay()
        } else {
            self.must_be_there()
        }
    }

    pub(in crate::engine) fn is_awaiting_application(&self) -> bool {
        !self.leave.unanswered.is_empty() || self.is_working_under_claims()
    }

    /// Whether no handler or job is running, and no request waits for one.
    pub fn is_application_idle(&self) -> bool {
        self.leave.work == 0 && self.leave.unanswered.is_empty()
    }

    /// Whether a handler or job is running while this node holds a lock.
    pub fn is_working_under_claims(&self) -> bool {
        self.leave.work > 0 && self.agreement.client.holds_any()
    }

    /// Fails before the start, and once the farewell has begun. Replies are accepted until then.
    pub(in crate::engine) fn must_be_there(&self) -> Result<()> {
        match self.life {
            Life::Member => Ok(()),
            Life::New => Err(Error::new(Code::State, "the node is not started; nothing changed")),
            Life::Leaving { .. } | Life::Silent => Err(Error::new(Code::State, "the node has left; nothing changed")),
        }
    }

    // --- requests ---

    /// Refuses a request if this node is leaving, and tells the sender to ask another member. Returns whether it did.
    pub(in crate::engine) fn refuse_if_leaving(&mut self, now: Now, run: RunId, id: u64, out: &mut Outbox) -> bool {
        let leaves = self.must_stay().is_err();
        if leaves {
            self.refuse_leaving(now, run, id, ItemKind::REPLY, "is leaving; ask another member", out);
        }
        leaves
    }

    fn refuse_leaving(&mut self, now: Now, run: RunId, id: u64, kind: ItemKind, why: &str, out: &mut Outbox) {
        let text = format!("{} {why}", self.members.local().name);
        self.refuse(now, run, id, kind, (Code::Unreachable, &text), out);
    }

    /// Replies with an error on behalf of the application.
    pub(in crate::engine) fn refuse(
        &mut self,
        now: Now,
        run: RunId,
        id: u64,
        kind: ItemKind,
        (code, text): (Code, &str),
        out: &mut Outbox,
    ) {
        let Some(to) = self.route_to(run, Via::Datagram).filter(|_| run != self.members.local().run) else { return };
        let (status, body) = ((code as i32).unsigned_abs(), Body::read("", text.as_bytes()));
        self.try_send_item(now, to, LaneItem { kind, id, status, body }, out);
    }

    // --- closing ---

    /// Whether the node has finished its leave, or has lost its name to another run.
    pub fn has_left(&self) -> bool {
        matches!(self.life, Life::Silent)
    }

    /// Whether the node is draining accepted work before it leaves.
    pub fn is_closing(&self) -> bool {
        self.leave.closing.is_some()
    }

    /// Begins the farewell once all work is drained, or closing times out.
    pub(in crate::engine) fn continue_closing(&mut self, now: Now, out: &mut Outbox) {
        let Some(Closing { until, end, .. }) = self.leave.closing else { return };
        self.leave.unanswered.retain(|_, until| until.is_none_or(|until| now.mono < until));
        let is_working = self.has_claims() && self.is_awaiting_application();
        if !is_working || until <= now.mono {
            self.each_service(|service, engine| service.on_leave(engine, now, is_working, out));
        }
        let waits = is_working
            || self.leave.unanswered() > 0
            || !self.messaging.receipts.is_empty()
            || self.messaging.lanes.has(|item| is_owed(item) || is_deposit(item) || self.leave.has_failed(item));
        let waits = waits || self.is_retiring() || self.broadcasts.tree.has_parts_to_send() || !self.caches.is_empty();
        if now.mono < until && (waits || self.is_handing_over() || self.has_unheard_broadcasts(now, out)) {
            return self.check_listing(now, out);
        }
        self.each_service(|service, engine| service.on_end(engine, now, out));
        let lost = self.messaging.lanes.count(is_owed);
        self.leave.lost_messages = lost > 0;
        self.counters.leave_messages_lost += lost as u64;
        self.counters.leave_requests_failed += self.leave.unanswered() as u64;
        self.leave.closing = None;
        self.begin_farewell(now, end, out);
    }

    /// In a hot restart, a successor with the same name and sockets replaces this run at other members, who then ignore
    /// its hand-over. A ping reveals that, and this run takes the name back. It goes by stream, because the successor
    /// reads some of the datagrams.
    fn check_listing(&mut self, now: Now, out: &mut Outbox) {
        let Some(closing) = self.leave.closing.as_mut().filter(|closing| closing.check_at <= now.mono) else { return };
        closing.check_at = closing.until.min(now.mono + self.config.gossip_interval);
        if self.is_handing_over() {
            let (me, mut drawn) = (self.run(), None);
            let is_other = |entry: &Entry| entry.run != me && entry.is_live();
            let is_heir = |entry: &Entry| is_other(entry) && entry.metadata.is_replica();
            let has_heir = self.members.live().any(|(_, entry)| is_heir(entry));
            let skip = |entry: &Entry| if has_heir { !is_heir(entry) } else { !is_other(entry) };
            self.members.draw(&mut self.rng, 1, skip, |_, entry| drawn = Some(entry.to()));
            if let Some(to) = drawn {
                self.detection.probe.send_ping(
                    cx!(self, now, out),
                    &self.members,
                    Destination { via: Via::Stream, ..to },
                );
            }
        }
    }

    /// Whether this node has unacknowledged broadcasts from before its first join, which is still in progress.
    fn has_unheard_broadcasts(&mut self, now: Now, out: &mut Outbox) -> bool {
        self.is_alone()
            && !self.joining.contacts.is_first_round_over()
            && !self.unconfirmed_broadcasts(now, out).is_empty()
    }

    /// The address refuses connections, so a leave stops waiting for that member's acknowledgements.
    pub(in crate::engine) fn give_up_refusing(&mut self, addr: SocketAddr, out: &mut Outbox) {
        if self.leave.closing.is_some() {
            let me = self.members.me();
            let run = self.members.live().find(|&(peer, e)| peer != me && e.is_at(addr)).map(|(_, e)| e.run);
            run.into_iter().for_each(|run| self.fail_messages(run, out));
        }
    }

    /// Marks this node as left, and starts announcing that.
    fn begin_farewell(&mut self, now: Now, end: Instant, out: &mut Outbox) {
        let me = self.members.me();
        self.change(me, |e| {
            e.status = MemberState::Left;
            e.since = now.mono;
        });
        self.views.invalidate();
        let left = self.entry_frames.status(now.mono, self.members.local(), core::iter::empty());
        for to in self.joining.contacts.joining() {
            // Also send it by stream, because a datagram may overtake the earlier JOIN.
            out.send(to, &left);
            out.send(Destination { via: Via::Stream, ..to }, &left);
        }
        self.joining.contacts.abandon(out);
        self.broadcasts.overlay.disband(cx!(self, now, out), &self.members);
        let first_ping = self.detection.probe.next_seq();
        self.life = Life::Leaving { until: end, again: now.mono, first_ping, acknowledged: Vec::new() };
        if self.unconfirmed_broadcasts(now, out).is_empty() {
            self.spread(now, me, Aspect::Status);
        }
        self.tick(now, out);
    }

    // --- the farewell ---

    /// Sends LEFT to a random sample of the members that have not acknowledged it. From the third round on it goes to
    /// more members, and also by stream, in case datagrams are blocked.
    pub(in crate::engine) fn farewell(&mut self, now: Now, out: &mut Outbox) {
        let pace = self.config.probe_timeout_min;
        let is_urgent = self.farewell_time(now) >= pace * 2;
        let Life::Leaving { again, acknowledged, .. } = &mut self.life else { return };
        if now.mono < *again {
            return;
        }
        let mut to = [None; DRAW_FEW];
        let mut n = 0;
        self.members.draw(
            &mut self.rng,
            if is_urgent { DRAW_FEW } else { self.config.leave_fanout },
            |e| acknowledged.contains(&e.run),
            |_, e| {
                to[n] = Some(e.to());
                n += 1;
            },
        );
        let (me, unconfirmed, mut handed) = (self.members.local().run, self.unconfirmed_broadcasts(now, out), 0);
        for to in to.into_iter().flatten() {
            let by_stream = Destination { via: Via::Stream, ..to };
            if unconfirmed.is_empty() {
                self.send_left(now, to, out);
            }
            if is_urgent || !unconfirmed.is_empty() {
                handed += self.broadcasts.tree.hand_over(cx!(self, now, out), me, &unconfirmed, by_stream);
                self.send_left(now, by_stream, out);
            }
        }
        if let Life::Leaving { again, .. } = &mut self.life {
            *again = now.mono + pace.max(Duration::from_micros(handed as u64 / HANDED_EACH_MICROSECOND));
        }
    }

    /// This node's broadcasts that no member is known to have. Members reject broadcasts from a node that has left, so
    /// LEFT must not overtake them. It is sent only together with them, and the members that receive both gossip it.
    pub(in crate::engine) fn unconfirmed_broadcasts(&mut self, now: Now, out: &mut Outbox) -> Vec<u64> {
        let me = self.members.local().run;
        self.broadcasts.tree.unconfirmed(cx!(self, now, out), me)
    }

    fn send_left(&mut self, now: Now, to: Destination, out: &mut Outbox) {
        let left = self.entry_frames.status(now.mono, self.members.local(), core::iter::empty());
        out.send(to, &left);
        self.detection.probe.send_ping(cx!(self, now, out), &self.members, to);
    }

    /// Piggybacks LEFT on a reply. The receiver may be leaving too, and must not count this node as a remaining member.
    pub(in crate::engine) fn add_left(&mut self, now: Now, i: usize, out: &mut Outbox) {
        let (to, me) = (out.destination(i), self.members.local());
        let is_known = to.run.and_then(|run| self.members.find(run)).is_some();
        let has_it = |(other, frame): (Destination, Frame<'_>)| {
            other == to && matches!(frame, Frame::Left { run, .. } if run == me.run)
        };
        if is_known
            && !out.frames().any(has_it)
            && self.broadcasts.tree.unconfirmed(cx!(self, now, out), me.run).is_empty()
        {
            out.try_append(i, &self.entry_frames.status(now.mono, me, core::iter::empty()));
        }
    }

    /// How long this node has been leaving.
    fn farewell_time(&self, now: Now) -> Duration {
        now.mono.since(self.members.local().since)
    }

    pub(in crate::engine) fn on_farewell_answer(&mut self, run: RunId, seq: u64) {
        if let Life::Leaving { first_ping, acknowledged, .. } = &mut self.life {
            if seq >= *first_ping && !acknowledged.contains(&run) {
                acknowledged.push(run);
            }
        }
    }

    /// Returns how many remaining members have acknowledged the leave, and how many remain. Members that are leaving
    /// too do not count: if two told only each other, nobody else would learn of either.
    fn farewell_count(&self) -> (usize, usize) {
        let Life::Leaving { acknowledged, .. } = &self.life else { return (0, 0) };
        let stays =
            |run: &&RunId| self.members.find(**run).and_then(|p| self.members.get(p)).is_some_and(Entry::is_live);
        (acknowledged.iter().filter(stays).count(), self.members.live_len())
    }

    /// Whether enough members have acknowledged the leave. In a small cluster half of them suffice, because one may
    /// have failed undetected.
    fn is_farewell_known(&self) -> bool {
        let (told, others) = self.farewell_count();
        told >= self.config.leave_fanout.min(others.div_ceil(2))
    }

    /// Whether the silent members are probably gone. If a remaining member has answered, our link works, and that
    /// member tells the others. If none has, the silent members must not outnumber those known to be gone, unless there
    /// is only one. Otherwise our own link is probably broken, and the farewell continues until it times out. A member
    /// that has exited or refuses connections counts as gone.
    fn is_rest_gone(&self, now: Now, is_over: bool) -> bool {
        let is_late = self.farewell_time(now) >= self.config.probe_timeout_min * FAREWELL_ROUNDS;
        if !is_late && !is_over {
            return false;
        }
        let (told, others) = self.farewell_count();
        let gone = self.members.gone().filter(|&(peer, _)| peer != self.members.me()).count();
        let down = self.members.live().filter(|(_, e)| self.is_down_since(e.run, self.members.local().since)).count();
        down == others || is_late && (told > 0 || others - down <= (gone + down).max(1))
    }

    pub(in crate::engine) fn end_farewell_if_over(&mut self, now: Now, out: &mut Outbox) {
        let Life::Leaving { until, .. } = self.life else { return };
        // Evaluate at the deadline, so that a late tick gives the same result as a punctual one.
        let then = Now { mono: now.mono.min(until), ..now };
        if self.is_farewell_known() || self.is_rest_gone(then, until <= now.mono) {
            self.leave_done(true, out);
        } else if until <= now.mono {
            self.leave_done(false, out);
        }
    }

    /// Ends the leave early.
    pub(in crate::engine) fn end_farewell(&mut self, out: &mut Outbox) {
        if matches!(self.life, Life::Leaving { .. }) {
            self.leave_done(self.is_farewell_known(), out);
        } else if self.leave.stop_closing() {
            self.leave_done(false, out);
        }
    }

    fn leave_done(&mut self, told: bool, out: &mut Outbox) {
        let told = told && !self.leave.has_lost_messages() && !self.has_lost_writes();
        self.life = Life::Silent;
        self.on_left(out);
        out.completions.push(Completion::LeaveDone { told });
        let mut event = Event::new(EventKind::LeaveDone, self.views.version);
        event.status = if told { 0 } else { Code::Timeout as i32 };
        out.events.push(event);
    }
}

impl Leave {
    /// Tracks a request that was delivered to the application. `until` is a query's deadline.
    pub(in crate::engine) fn note_request(&mut self, run: RunId, id: u64, until: Option<Instant>) {
        if self.unanswered.len() < UNANSWERED_MAX {
            self.unanswered.insert((run, id), until);
        }
    }

    /// Stops tracking an answered request, unless the answer hit `E_BUSY` or `E_TOO_BIG` and may be retried.
    pub(in crate::engine) fn note_answer(&mut self, run: RunId, id: u64, is_error: bool, given: &Result<()>) {
        let comes_again = |e: &Error| matches!(e.code, Code::Busy | Code::TooBig);
        if is_error || !given.as_ref().is_err_and(comes_again) {
            let was_tracked = self.unanswered.remove(&(run, id)).is_some();
            if was_tracked && is_error && self.closing.is_some() {
                self.failed.insert(id);
            }
        }
    }

    fn has_failed(&self, item: &LaneItem) -> bool {
        item.kind == ItemKind::REPLY && self.failed.contains(&item.id)
    }

    /// Stops tracking the requests of a run that is gone.
    pub(in crate::engine) fn forget_requests_of(&mut self, run: RunId) {
        let unanswered = &mut self.unanswered;
        let theirs: Vec<(RunId, u64)> = unanswered.range((run, 0)..=(run, u64::MAX)).map(|(&key, _)| key).collect();
        theirs.iter().for_each(|key| _ = unanswered.remove(key));
    }

    pub(in crate::engine) fn unanswered(&self) -> usize {
        self.unanswered.len()
    }

    /// Cancels closing, after the name was lost to another run. Returns whether this node was closing.
    pub(in crate::engine) fn stop_closing(&mut self) -> bool {
        self.closing.take().is_some()
    }

    pub(in crate::engine) fn has_lost_messages(&self) -> bool {
        self.lost_messages
    }

    pub(in crate::engine) fn closing_ends_at(&self) -> Option<Instant> {
        self.closing.map(|closing| closing.until)
    }

    pub(in crate::engine) fn deadline(&self) -> Option<Instant> {
        self.closing.map(|closing| closing.check_at)
    }
}

/// Whether a leave waits for this item's acknowledgement. It does not wait for this node's requests, which end with the
/// leave; for refusals of new requests, because more may follow at any time; or for receipts, relayed copies and stream
/// window updates. The hand-over covers replication messages.
fn is_owed(lane_item: &LaneItem) -> bool {
    let refusal = (Code::Unreachable as i32).unsigned_abs();
    match lane_item.kind {
        ItemKind::REQUEST | ItemKind::HEARD | ItemKind::RELAY | ItemKind::STREAM_WINDOW => false,
        ItemKind::REPLY | ItemKind::ANSWER => lane_item.status != refusal,
        _ => !lane_item.body.is_under(DATA_TOPIC),
    }
}

/// A writer id that arrives after the farewell is dropped. That loses no data, so it does not fail the leave.
fn is_deposit(lane_item: &LaneItem) -> bool {
    lane_item.body.is_under(DATA_TOPIC) && bruit_data::crdt::messages::is_deposit(lane_item.body.data())
}
