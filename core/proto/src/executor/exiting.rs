//! Flushes a running node that ends without `leave`: at a normal process exit, or before it is freed or stopped. Other
//! threads may be using the node, so the flush neither leaves nor stops.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::collections::CollectionLock;
use super::logs::{self, LogLock};
use super::{Host, Open, OpenAt, SessionLock, Wake, all, closing, collections, send_writes};
use crate::session::{Home, Phase};
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::acks::{Acks, Goal};
use bruit_data::replication::peers::{Copies, Demand};

/// Stores all changes, and waits at most `timeout` until another replica has this node's writes and acknowledged jobs.
pub fn flush<H: Host>(host: &H, timeout: Duration) {
    let until = host.now().mono + timeout;
    let mut open = live(host);
    // The application's own store may be gone already.
    open.retain(|open| open.session(|session| session.home() != Home::Application));
    leave_groups(host, &open, until);
    all(host).iter().for_each(|one| store(host, one));
    await_copies(host, &open, until.since(host.now().mono));
    host.collections().iter().for_each(|collection| _ = collections::flush(host, &**collection, true));
}

/// Stores the changes of a collection, or the positions of a log's readers. It reports its own failure.
fn store<H: Host>(host: &H, open: &OpenAt<H>) {
    match open {
        Open::Collection(collection) => _ = collections::flush(host, &**collection, false),
        Open::Log(log) if log.session(|it| it.phase() == Phase::Ended || it.home() == Home::Application) => {}
        Open::Log(log) => logs::tidy(host, &**log),
    }
}

/// Like `store`, for an exiting thread that may hold the engine's lock, so held writes cannot wait for their writer
/// ID. For the same reason, it may block forever after a collection's `on_written`.
pub fn store_at_once<H: Host>(host: &H, open: &OpenAt<H>, on_written: impl FnOnce()) {
    let Open::Collection(collection) = open else { return store(host, open) };
    collection.lock(|session| session.replica.choose_id());
    // It reports its own failure.
    let _ = collections::flush_and(host, &**collection, false, on_written);
}

/// In-memory writes that may be lost when this node ends.
pub struct Unconfirmed {
    pub text: String,
    pub has_met_others: bool,
}

/// Waits at most `timeout` until another replica has this node's writes and acknowledged jobs. Returns the writes that
/// a stop may still lose.
pub fn before_free(host: &impl Host, timeout: Duration) -> Vec<Unconfirmed> {
    let open = live(host);
    leave_groups(host, &open, host.now().mono + timeout);
    await_copies(host, &open, timeout);
    unconfirmed(&open)
}

/// Like [`before_free`], for in-memory writes only. Consumers end as in a crash.
pub fn before_stop(host: &impl Host, timeout: Duration) -> Vec<Unconfirmed> {
    let mut open = live(host);
    open.retain(|one| one.session(|session| session.home() == Home::Memory && session.has_written()));
    if !open.is_empty() {
        await_copies(host, &open, timeout);
    }
    unconfirmed(&open)
}

/// The in-memory writes that no other member has confirmed.
pub fn unconfirmed(open: &[impl SessionLock]) -> Vec<Unconfirmed> {
    let unconfirmed = |one: &_| {
        SessionLock::session(one, |session| {
            let (acks, last) = (session.acks(), session.replica.last_write());
            (session.home() == Home::Memory && !is_copied(acks, last)).then(|| Unconfirmed {
                text: format!(
                    "{}: no other member has confirmed this node's last writes, and they may be lost; \
                     call leave before you stop the node, or set data_dir",
                    session.label()
                ),
                has_met_others: acks.replicas.has_met_others(),
            })
        })
    };
    open.iter().filter_map(unconfirmed).collect()
}

/// Closes all consumers, and begins to send their acknowledgements.
fn leave_groups<H: Host>(host: &H, open: &[OpenAt<H>], until: Instant) {
    for log in logs_of::<H>(open) {
        logs::store_dead_letters(host, &**log);
        log.lock(|log| log.session.replica.groups.leave(host.now().mono, until));
    }
    host.wake(Wake::Logs);
}

/// Sends this node's writes, and waits at most `timeout` until another replica has them and all handovers have ended.
/// It does not wait for later writes, because a thread that keeps writing is always ahead of the acknowledgements.
fn await_copies<H: Host>(host: &H, open: &[OpenAt<H>], timeout: Duration) {
    let (until, demand) = (host.now().mono + timeout, Demand::from(Copies::Others(1)));
    closing::drain_all(host, timeout / 2);
    let written: Vec<_> = open.iter().map(|one| (one, one.session(|session| session.replica.last_write()))).collect();
    for one in open.iter().filter(|one| one.session(|session| session.has_written())) {
        // After an error there is nothing to wait for.
        let _ = one.begin_wait(host, 0, demand, |_| {});
    }
    let is_alone = host.peek(|engine| engine.alone_since().is_some()) == Some(true);
    let is_flushed = |&(one, last): &(&OpenAt<H>, u64)| {
        one.session(|session| {
            let acks = session.acks();
            let has_no_peer = acks.replicas.live().next().is_none() && !acks.replicas.is_searching(&|_| true);
            (has_no_peer || is_copied(acks, last)) && !acks.is_handing_over() && !session.replica.is_flushing()
        })
    };
    let wait = |until: Instant| host.wait(until.since(host.now().mono), || is_alone || written.iter().all(is_flushed));
    if !wait(until - timeout / 2) {
        open.iter().for_each(|one| hurry(host, one));
        wait(until);
    }
}

/// Restarts a new collection's first sync with the oldest replica. Until that sync, its writes are held back and its
/// deletes have no effect. It may be waiting for a process that has just exited, and would time out too late. The
/// oldest replica is the least likely to have exited.
fn hurry<H: Host>(host: &H, open: &OpenAt<H>) {
    let Open::Collection(collection) = open else { return };
    let source = collection.lock(|session| {
        session.replica.choose_id();
        let oldest = session.acks().replicas.by_seniority().first().map(|peer| peer.name.clone());
        oldest.filter(|_| session.has_written() && !session.replica.is_complete())
    });
    send_writes(host, open);
    if source.is_some() {
        // After an error the writes remain unconfirmed.
        let _ = open.step(host, |session, now, actions| session.exchange(now, source, actions));
    }
    host.wake(Wake::CollectionTimer);
}

fn is_copied(acks: &Acks, last_write: u64) -> bool {
    last_write == 0 || acks.is_confirmed(Goal::of_write(last_write, Copies::Others(1)))
}

fn logs_of<H: Host>(open: &[OpenAt<H>]) -> impl Iterator<Item = &H::Log> {
    open.iter().filter_map(|one| if let Open::Log(log) = one { Some(log) } else { None })
}

fn live<H: Host>(host: &H) -> Vec<OpenAt<H>> {
    let mut open = all(host);
    open.retain(|open| open.session(|session| session.phase() != Phase::Ended));
    open
}
