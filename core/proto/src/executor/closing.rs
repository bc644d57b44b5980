//! Hand-overs: before a replica goes away, another one must have its data.
//!
//! `close` runs on event loops, in callbacks and in destructors, so it does not wait for other members. It flushes the
//! replica and closes it for the application. The session then *lingers*: it stays listed and serves its data until its
//! hand-over has a verdict, and a reaper removes it. `leave` hands over all sessions, lingering ones included, and
//! holds the farewell until each has a verdict.
//!
//! The caller serializes [`close`], [`make_way`] and [`reap`] with the openings of the same kind.

use alloc::format;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::collections::{self, CollectionLock};
use super::logs::{self, LogLock};
use super::{Host, Open, OpenAt, SessionLock, Wake, all, member_updates, opening, parking, send_writes};
use crate::engine::Engine;
use crate::session::{Home, Input, Phase, Sent};
use bruit_base::error::Result;
use bruit_base::time::{Duration, Instant};
use bruit_data::crdt::messages::CollectionId;
use bruit_data::replication::enrollment::Mutant;
use bruit_data::replication::peers::Peers;
use bruit_gossip::membership::metadata::COLLECTIONS_MAX;
use bruit_log::replica::Log;

/// How long a closed session's own writes may wait for credit, and then again for a replica.
const OWN_WRITES: Duration = Duration::from_secs(5);

/// How long a session lingers if it has written nothing. Not derived.
const OTHERS_WRITES: Duration = Duration::from_secs(1);

/// How long a caller waits for a verdict if the session cannot linger, and no write is at risk. Not derived: many round
/// trips.
pub(super) const BRIEFLY: Duration = Duration::from_millis(200);

/// Sessions time out at most this much earlier than the engine's leave, so that their verdicts reach it in time. Not
/// derived.
const MARGIN_MAX: Duration = Duration::from_millis(100);

/// The state of a member's leave.
#[derive(Debug, Default)]
pub struct HandOvers {
    /// The engine waits for the verdicts.
    is_awaited: AtomicBool,
    /// Makes `leave` fail. The loss may stem from an earlier `close`.
    has_lost_writes: AtomicBool,
    /// A closed session's data is moving into a parked one, which is not listed yet.
    is_replacing: AtomicBool,
}

impl HandOvers {
    /// Call it in the same turn as [`Engine::leave`], just before it. If that succeeds, call [`HandOvers::begin`].
    pub fn hold_leave(&self, engine: &mut Engine) {
        if engine.has_anything_open() || self.has_lost_writes.load(SeqCst) {
            engine.await_hand_over();
        }
    }

    pub fn begin(&self, host: &impl Host) {
        let Some(end) = host.peek(|engine| engine.hand_over_deadline(host.now().mono)).flatten() else { return };
        let until = end - (end.since(host.now().mono) / 10).min(MARGIN_MAX);
        let is_idle = host.peek(|engine| engine.is_application_idle()) == Some(true);
        for open in all(host) {
            if is_idle {
                bequeath(host, &open);
            }
            // A closed session without writes of its own keeps its short deadline.
            if !is_lingering(&open) || has_written(&open) || is_parked(&open) || may_be_last(&open) {
                parking::allow(host, &open, true);
                hand_over(host, &open, until);
            }
        }
        self.is_awaited.store(true, SeqCst);
        self.poll(host);
    }

    /// Runs `replace` unless the member is leaving. If it succeeds, a concurrent leave waits for
    /// [`HandOvers::end_replacing`].
    pub(super) fn begin_replacing<T>(&self, host: &impl Host, replace: impl FnOnce() -> Option<T>) -> Option<T> {
        self.is_replacing.store(true, SeqCst);
        let replacement = (host.peek(|engine| engine.is_staying()) == Some(true)).then(replace).flatten();
        if replacement.is_none() {
            self.end_replacing(host);
        }
        replacement
    }

    /// Adds the replacement, which is listed now, to a leave that has begun meanwhile.
    pub(super) fn end_replacing(&self, host: &impl Host) {
        if self.is_replacing.load(SeqCst) {
            self.begin(host);
            self.is_replacing.store(false, SeqCst);
            self.poll(host);
        }
    }

    /// Runs after sessions have worked: wakes the callers that close them, and resumes a leave once all have a verdict.
    pub(super) fn poll(&self, host: &impl Host) {
        host.wake(Wake::Waiters);
        if !self.is_awaited.load(SeqCst) || self.is_replacing.load(SeqCst) {
            return;
        }
        let all = all(host);
        if all.iter().any(is_pending) {
            return seek_replicas(host, &all);
        }
        if self.is_awaited.swap(false, SeqCst) {
            all.iter().for_each(|open| report(host, open));
            // This fails only after the node has stopped.
            let _ = host.call(|engine, now, out| engine.end_hand_over(now, self.has_lost_writes.load(SeqCst), out));
        }
    }

    /// Call it when a leave has timed out. Reports the hand-overs whose verdicts came too late for it.
    pub fn end(&self, host: &impl Host) {
        if self.is_awaited.swap(false, SeqCst) {
            for open in all(host) {
                hand_over(host, &open, host.now().mono);
                report(host, &open);
            }
        }
    }
}

/// Broadcasts the unsent writes of all sessions before a leave. Returns whether they were drained within the timeout.
pub fn drain_all(host: &impl Host, timeout: Duration) -> bool {
    let until = host.now().mono + timeout;
    for log in host.logs() {
        logs::store_dead_letters(host, &*log);
        logs::await_places(host, &*log);
    }
    if all(host).iter().any(has_writes_in_memory) {
        // Only the member table tells whether the cluster has stores.
        let has_joined = |engine: &mut Engine| engine.has_first_view() || engine.seeds().is_empty();
        host.wait(timeout / 2, || host.peek(has_joined) != Some(false));
    }
    all(host).iter().for_each(|open| await_stores(host, open, until - timeout / 2));
    all(host).iter().filter(|&open| !drain(host, open, until)).count() == 0
}

/// Waits until the declared stores can take a client's writes. A member that is leaving neither joins nor creates.
fn await_stores(host: &impl Host, open: &impl SessionLock, until: Instant) {
    let is_in_touch = || {
        open.session(|session| {
            let replicas = &session.acks().replicas;
            replicas.stores().is_some_and(|stores| stores.is_created) && replicas.sources().next().is_some()
        })
    };
    let has_hope = |engine: &mut Engine| engine.has_thin_logs() && engine.has_store_majority() != Some(false);
    if has_writes_in_memory(open) {
        host.wait(until.since(host.now().mono), || {
            is_in_touch() || !host.is_in_cluster() || host.peek(has_hope) != Some(true)
        });
    }
}

fn drain(host: &impl Host, open: &impl SessionLock, until: Instant) -> bool {
    host.wait(until.since(host.now().mono), || {
        loop {
            match send_writes(host, open) {
                Sent::All | Sent::Held | Sent::Refused => return true,
                Sent::Yielded if host.now().mono < until => {}
                Sent::Yielded | Sent::ByOther | Sent::NoCredit => return false,
            }
        }
    })
}

/// Closes a session for the application. An error comes from its last flush, and the session is closed regardless.
pub fn close<H: Host>(host: &H, open: &OpenAt<H>) -> Result<()> {
    if open.session(|session| session.is_deleted()) {
        return Ok(());
    }
    if let Open::Log(log) = open {
        logs::store_dead_letters(host, &**log);
        logs::write_queued(host, &**log);
        logs::await_places(host, &**log);
    }
    await_stores(host, open, host.now().mono + OWN_WRITES);
    drain(host, open, host.now().mono + OWN_WRITES);
    // A leave may have begun the hand-over, with a deadline of its own.
    if host.is_in_cluster() && !is_pending(open) {
        bequeath(host, open);
        parking::allow(host, open, false);
        let time = if has_written(open) || may_be_last(open) { OWN_WRITES } else { OTHERS_WRITES };
        hand_over(host, open, host.now().mono + time);
    }
    // The session is still listed, so a concurrent stop waits for this flush.
    let flushed = match open {
        Open::Collection(collection) => {
            collection.lock(|session| session.close());
            collections::flush(host, &**collection, true)
        }
        Open::Log(log) => {
            logs::store_replica_set(host, &**log);
            let flushed = logs::finalize(host, &**log);
            log.lock(|log| log.session.close());
            flushed
        }
    };
    linger(host, open);
    flushed
}

fn bequeath<H: Host>(host: &H, open: &OpenAt<H>) {
    if let Open::Log(log) = open {
        logs::step(host, &**log, |log, actions| log.apply(host.now(), actions, Log::bequeath));
    }
}

/// Ends the session of an item that an operator has deleted.
pub(super) fn end_deleted<H: Host>(host: &H, id: CollectionId) {
    let Some(open) = all(host).into_iter().find(|open| open.id() == id) else { return };
    open.session(|session| session.delete());
    host.warn(open.session(|session| format!("an operator has deleted the {}", session.label())));
    // Both stop all further writes to the files.
    let _ = match &open {
        Open::Collection(collection) => collections::flush(host, &**collection, true),
        Open::Log(log) => logs::finalize(host, &**log),
    };
    remove(host, &open);
}

fn linger<H: Host>(host: &H, closed: &OpenAt<H>) {
    let home = closed.session(|session| session.home());
    let has_seen_members = || closed.session(|session| session.acks().replicas.has_peers());
    // A standalone node has no replica to wait for, even before its first view is complete. Its data is on disk.
    let is_alone = host.peek(|engine| engine.live() == 1 && engine.seeds().is_empty()) == Some(true);
    if is_alone && home != Home::Memory && is_pending(closed) && !has_seen_members() {
        return remove(host, closed);
    }
    // A session that was opened just now may be about to learn that it is the only replica. Then it need not linger.
    if host.peek(|engine| engine.has_first_view()) == Some(true) {
        host.wait(BRIEFLY, || !is_pending(closed) || has_seen_members());
    }
    if home == Home::Application {
        finish(host, closed, BRIEFLY);
    } else if !is_pending(closed) || !host.is_in_cluster() || !host.start_reaper() {
        finish(host, closed, OWN_WRITES);
    }
}

/// Call it before `id` is opened. Removes its lingering predecessor, or another lingering session if the member is at
/// its limit. `listed` has the sessions of the same kind.
pub fn make_way<H: Host>(host: &H, id: CollectionId, listed: &[OpenAt<H>]) {
    match listed.iter().find(|open| open.id() == id) {
        // The new opening takes over what was parked.
        Some(same) if !is_lingering(same) || same.session(|session| session.parked.is_some()) => {}
        // The new opening loads the same data.
        Some(same) if same.session(|session| session.home() != Home::Memory) && is_pending(same) => remove(host, same),
        Some(same) => {
            let patience = if has_written(same) || may_be_last(same) { OWN_WRITES } else { BRIEFLY };
            // Nothing is parked here during this wait, and the peer may be reopening too. So the new opening takes the
            // data over.
            let is_taken_over =
                || same.session(|session| session.acks().is_deserted()) && parking::is_replaceable::<H>(same);
            let mut is_kept = false;
            host.wait(patience, || {
                is_kept = is_taken_over();
                is_kept || !host.is_in_cluster() || !is_pending(same)
            });
            if !is_kept {
                finish(host, same, Duration::ZERO);
            }
        }
        None if all(host).len() < COLLECTIONS_MAX => {}
        None => {
            listed.iter().filter(|&open| is_lingering(open)).take(1).for_each(|open| finish(host, open, OWN_WRITES))
        }
    }
}

/// The lingering sessions that have a verdict, for [`reap`]. `None` if no session lingers.
pub fn finished<H: Host>(host: &H) -> Option<Vec<OpenAt<H>>> {
    let mut lingering = all(host);
    lingering.retain(|open| is_lingering(open) && !is_parked(open));
    seek_replicas(host, &lingering);
    lingering.iter().filter(|&open| is_pending(open)).for_each(|open| outlast_transfer(host, open));
    (!lingering.is_empty()).then(|| lingering.into_iter().filter(|open| !is_pending(open)).collect())
}

/// Extends the hand-over of a closed session while a slow link is still busy with replication. A leave keeps its timeout.
fn outlast_transfer<H: Host>(host: &H, closed: &OpenAt<H>) {
    let replicas = closed.session(|session| Vec::from_iter(session.acks().replicas.live().map(|peer| peer.run)));
    if closed.session(|session| session.acks().replicas.rules.lack(Mutant::ClosesDuringTransfer)) {
        return;
    }
    if host.peek(|engine| engine.is_staying() && replicas.iter().any(|&run| engine.carries_bulk(run))) == Some(true) {
        hand_over(host, closed, host.now().mono + OWN_WRITES);
    }
}

/// Removes a session that [`finished`] has returned, unless it is already gone.
pub fn reap<H: Host>(host: &H, closed: &OpenAt<H>) {
    if is_lingering(closed) && !is_parked(closed) {
        finish(host, closed, Duration::ZERO);
    }
}

/// Waits up to `patience` for the verdict, reports it, and removes the session.
fn finish<H: Host>(host: &H, closed: &OpenAt<H>, patience: Duration) {
    if is_parked(closed) {
        parking::allow(host, closed, true);
        hand_over(host, closed, host.now().mono + patience);
    }
    if !host.wait(patience, || !host.is_in_cluster() || !is_pending(closed)) {
        hand_over(host, closed, host.now().mono);
    }
    if !parking::keep_here(host, closed) {
        report(host, closed);
        remove(host, closed);
    }
    host.hand_overs().poll(host);
}

fn remove<H: Host>(host: &H, closed: &OpenAt<H>) {
    let (key, is_witness) =
        closed.session(|session| (session.acks().replicas.store_key, session.stores_unlisted_replicas()));
    if closed.session(|session| session.parked.is_none()) {
        // Other openings must not wait for the empty copy that a failed one leaves behind.
        let is_void = closed.session(|session| {
            let Peers { acks, catch_up, .. } = session.replica.peers();
            catch_up.is_awaited && !session.replica.has_data() && acks.replicas.stores().is_none()
        });
        host.peek(|engine| if is_void { engine.forget_store(key) } else { engine.set_stored(key, is_witness) });
    }
    closed.session(|session| session.end());
    parking::discharge(host, closed);
    // It may have held its writes back until now.
    send_writes(host, closed);
    host.unlist(closed);
    // This fails only after the node has stopped, when no announcement is needed.
    let _ = match closed {
        Open::Collection(_) => opening::announce_collections(host, None),
        Open::Log(_) => opening::announce_logs(host, None),
    };
    host.wake(Wake::Waiters);
}

pub(super) fn hand_over<H: Host>(host: &H, open: &OpenAt<H>, until: Instant) {
    // The worker may lag. With an outdated member table the session would overlook a successor, and end as the last
    // replica.
    if open.session(|session| session.members_version().is_some()) {
        for (_, members) in member_updates(host, &[open]) {
            open.step(host, |session, now, actions| session.handle(now, members, actions));
        }
    }
    open.step(host, |session, now, actions| session.handle(now, Input::HandOver { until }, actions));
}

fn report(host: &impl Host, open: &impl SessionLock) {
    if let Some(report) = open.session(|session| session.take_report()) {
        let is_loss = report.is_loss;
        host.count(super::Counter::FailedHandOvers, 1);
        host.report(report);
        host.hand_overs().has_lost_writes.fetch_or(is_loss, SeqCst);
    }
}

/// Keeps contacting seeds and lost members while a hand-over has no live replica.
fn seek_replicas(host: &impl Host, all: &[impl SessionLock]) {
    let redial = all.iter().filter_map(|open| open.session(|session| session.acks().wanted_redial())).max();
    if redial.is_some() || all.iter().any(|open| open.session(|session| session.acks().is_stranded())) {
        // This fails only after the node has stopped.
        let _ = host.call(|engine, now, out| engine.seek_replicas(now, redial, out));
    }
}

fn is_pending(open: &impl SessionLock) -> bool {
    open.session(|session| session.acks().is_handing_over() || session.replica.is_flushing())
}

fn is_lingering(open: &impl SessionLock) -> bool {
    open.session(|session| session.phase() == Phase::Lingering)
}

fn is_parked(open: &impl SessionLock) -> bool {
    open.session(|session| session.is_parked())
}

/// Whether it has data that no other live member is known to have.
fn may_be_last(open: &impl SessionLock) -> bool {
    open.session(|session| {
        let acks = session.acks();
        acks.parking.as_ref().is_some_and(|parking| acks.replicas.live().all(|peer| parking.has_asked(peer.run)))
    })
}

fn has_written(open: &impl SessionLock) -> bool {
    open.session(|session| session.has_written())
}

fn has_writes_in_memory(open: &impl SessionLock) -> bool {
    open.session(|session| session.has_written() && session.home() == Home::Memory)
}
