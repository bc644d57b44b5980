//! The worker for collections, and their flushes.
//!
//! The worker never touches the disk, so it can run on the network thread. Flushes run on a thread of their own.

use alloc::vec::Vec;

use super::closing::BRIEFLY;
use super::{
    Counter, Host, SessionLock, Wake, continue_request, member_updates, parking, report_incidents, send, send_writes,
};
use crate::session::batching::Dispatch;
use crate::session::{Actions, Input, Session};
use bruit_base::error::Result;
use bruit_base::message::Delivery;
use bruit_base::time::{Duration, Instant};
use bruit_data::crdt::journal::{JournalFile, Source};
use bruit_data::crdt::messages;
use bruit_data::crdt::replica::{Outgoing, Replica};

/// The session of a collection behind its lock, and its journal.
pub trait CollectionLock: SessionLock {
    /// Like [`SessionLock::session`].
    fn lock<T>(&self, step: impl FnOnce(&mut Session<Replica>) -> T) -> T;
    /// Runs `flush` with exclusive use of the journal, which is `None` after the last flush. Does nothing without a
    /// usable `data_dir`.
    fn journal<T>(&self, flush: impl FnOnce(&mut Option<JournalFile>) -> T) -> Option<T>;
}

/// Acts on the result of [`Session::on_write`], after the lock is released.
#[inline]
pub fn dispatch(host: &impl Host, collection: &(impl CollectionLock + ?Sized), dispatch: Dispatch) {
    match dispatch {
        Dispatch::Now => _ = send_writes(host, collection),
        Dispatch::Scheduled => host.wake(Wake::CollectionTimer),
        Dispatch::Joined => {}
    }
}

/// Passes member changes, messages and the time to all collections. Only one caller may run it at a time.
pub fn work(host: &impl Host, arrived: &[Delivery]) {
    visit(host, &host.collections(), arrived);
}

/// Like [`work`], for a host that knows which collections have work. `open` must be sorted by ID.
pub fn visit<H: Host>(host: &H, open: &[H::Collection], arrived: &[Delivery]) {
    let mut outgoing = Vec::new();
    for (collection, members) in member_updates(host, open) {
        handle(host, &**collection, members, Duration::ZERO, &mut outgoing);
    }
    send(host, &core::mem::take(&mut outgoing));
    let stall =
        arrived.first().and_then(|_| host.peek(|engine| engine.recent_stall(host.now().mono))).unwrap_or_default();
    for delivery in arrived {
        let id = messages::collection(delivery.body.data());
        let Ok(collection) = open.binary_search_by_key(&id, |one| Some(one.id())).map(|at| &open[at]) else { continue };
        // A replica does not answer anti-entropy while it has unsent writes.
        if messages::is_comparison(delivery.body.data()) {
            send_writes(host, &**collection);
        }
        let is_request = messages::requested_page(delivery.body.data()).is_some();
        if is_request {
            // The pages for earlier requests must count against the room.
            send(host, &core::mem::take(&mut outgoing));
            let room = host.peek(|engine| engine.room_for_pages(delivery.run)).unwrap_or_default();
            collection.lock(|session| session.replica.set_room(room));
        }
        handle(host, &**collection, Input::Message(delivery), stall, &mut outgoing);
        if is_request && let Some(rest) = collection.lock(|session| session.replica.take_unserved()) {
            send(host, &core::mem::take(&mut outgoing));
            continue_request(host, delivery.run, collection.id(), rest);
        }
    }
    for listed in open {
        let (collection, now) = (&**listed, host.now().mono);
        let (is_tick_due, has_due_writes, is_parked) =
            collection.lock(|session| (session.is_tick_due(now), session.has_due_writes(now), session.is_parked()));
        if is_tick_due || has_due_writes {
            send_writes(host, collection);
        }
        if is_tick_due {
            handle(host, collection, Input::Tick, Duration::ZERO, &mut outgoing);
            // Expiry writes deletions.
            send_writes(host, collection);
        }
        if is_parked {
            parking::review(host, listed, now);
        }
    }
    send(host, &outgoing);
    host.wake(Wake::CollectionTimer);
    host.hand_overs().poll(host);
}

/// When [`work`] must run next.
pub fn deadline(host: &impl Host) -> Option<Instant> {
    host.collections().iter().filter_map(|collection| collection.lock(|session| session.deadline())).min()
}

/// Collects the replies in `outgoing`, so that they share a turn of the engine.
fn handle(
    host: &impl Host,
    collection: &(impl CollectionLock + ?Sized),
    input: Input<'_>,
    stall: Duration,
    outgoing: &mut Vec<Outgoing>,
) {
    let mut actions = Actions::default();
    collection.lock(|session| {
        session.replica.set_stall(stall);
        session.handle(host.now(), input, &mut actions);
        session.complete(core::mem::take(&mut actions.confirmed));
    });
    report_incidents(host, collection, &actions);
    outgoing.append(&mut actions.outgoing);
}

pub(super) fn execute(host: &impl Host, collection: &(impl CollectionLock + ?Sized), actions: Actions) {
    if !actions.confirmed.is_empty() {
        collection.lock(|session| session.complete(actions.confirmed));
    }
    send(host, &actions.outgoing);
}

/// Writes a collection's changes to its journal. After a call with `is_last`, further calls do nothing. It fails only
/// if changes are lost, which only that last call can determine.
pub fn flush(host: &impl Host, collection: &(impl CollectionLock + ?Sized), is_last: bool) -> Result<()> {
    flush_and(host, collection, is_last, || ())
}

/// Like [`flush`]. `on_written` runs after the write, and before any use of the engine.
pub(super) fn flush_and(
    host: &impl Host,
    collection: &(impl CollectionLock + ?Sized),
    is_last: bool,
    on_written: impl FnOnce(),
) -> Result<()> {
    let flushed = collection.journal(|slot| {
        let journal = slot.as_mut().filter(|_| is_last || !collection.lock(|session| session.postpone_flush()))?;
        let growth = collection.lock(|session| session.begin_flush());
        let source = Source { lock: &|step| journal_step(host, collection, step), clock: &|| host.now() };
        let failure = journal.flush(&source, is_last);
        collection.lock(|session| session.end_flush(host.now().mono, journal.is_failing(), journal.deadline()));
        journal.synced().into_iter().for_each(|synced| collection.lock(|session| session.replica.on_journaled(synced)));
        let synced = journal.synced().filter(|_| collection.lock(|session| session.acks().awaits_sync())).cloned();
        slot.take_if(|_| is_last);
        Some((growth, synced, failure))
    });
    on_written();
    let Some((growth, synced, failure)) = flushed.flatten() else { return Ok(()) };
    if !is_last && (growth.is_some() || synced.is_some()) {
        let mut actions = Actions::default();
        collection.lock(|session| {
            // Do this even after a failure: the collection then continues in memory, with a warning.
            growth.into_iter().for_each(|growth| session.on_set_stored(host.now(), growth, &mut actions));
            synced.into_iter().for_each(|synced| session.on_synced(host.now(), synced, &mut actions));
        });
        execute(host, collection, actions);
        host.wake(Wake::CollectionTimer);
    }
    let Some(failure) = failure else { return Ok(()) };
    host.count(Counter::JournalErrors, 1);
    if failure.has_lost_changes || !failure.is_repeated {
        host.warn(failure.error.text.clone());
    }
    if failure.has_lost_changes { Err(failure.error) } else { Ok(()) }
}

/// Runs a step of a flush under the lock. A write's writer ID is fixed once it is journaled, so this first waits
/// briefly for held writes to inherit one.
fn journal_step(host: &impl Host, collection: &(impl CollectionLock + ?Sized), step: &mut dyn FnMut(&mut Replica)) {
    while collection.lock(|session| (!session.replica.is_holding()).then(|| step(&mut session.replica))).is_none() {
        host.wake(Wake::CollectionTimer);
        host.wait(BRIEFLY, || !collection.lock(|session| session.replica.is_holding()));
        collection.lock(|session| session.replica.choose_id());
        host.wake(Wake::CollectionTimer);
    }
}

/// Stops all collections: sends what the engine accepts immediately, and refuses further changes. The caller must then
/// run the last [`flush`] of each.
pub fn stop(host: &impl Host) {
    for collection in host.collections() {
        collection.lock(|session| session.replica.choose_id());
        send_writes(host, &*collection);
        send(host, &collection.lock(|session| session.replica.retire_abruptly()));
        collection.lock(|session| session.stop());
    }
}
