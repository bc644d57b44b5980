//! The flush at a normal exit of a process whose node is still running. Other threads may be using the node, so it neither leaves nor stops.

use alloc::vec::Vec;

use super::logs::{self, LogLock};
use super::{Host, OpenAt, SessionLock, Wake, all, closing, collections};
use crate::replication::acks::Goal;
use crate::replication::peers::{Copies, Demand};
use crate::session::{Home, Phase};
use crate::time::Duration;

/// Stores all changes, and waits at most `timeout` until another replica has this node's writes and acknowledged jobs.
pub fn flush(host: &impl Host, timeout: Duration) {
    let until = host.now().mono + timeout;
    for one in &flushable(host) {
        if let super::Open::Log(log) = one {
            logs::store_dead_letters(host, &**log);
            log.lock(|log| log.session.replica.groups.leave(host.now().mono, until));
            logs::tidy(host, &**log);
        }
    }
    host.wake(Wake::Logs);
    // A flush reports its own failure.
    let store =
        |is_last| host.collections().iter().for_each(|collection| _ = collections::flush(host, &**collection, is_last));
    store(false);
    await_copies(host, until.since(host.now().mono));
    store(true);
}

/// Sends this node's writes, and waits at most `timeout` until another replica has them and all handovers have ended.
pub fn await_copies(host: &impl Host, timeout: Duration) {
    let (until, demand, open) = (host.now().mono + timeout, Demand::from(Copies::Others(1)), flushable(host));
    closing::drain_all(host, timeout / 2);
    for one in open.iter().filter(|one| one.session(|session| session.has_written())) {
        // After an error there is nothing to wait for.
        let _ = one.begin_wait(host, 0, demand, |_| {});
    }
    let is_alone = host.peek(|engine| engine.alone_since().is_some()) == Some(true);
    let is_flushed = |one: &_| {
        SessionLock::session(one, |session| {
            let (acks, last) = (session.acks(), session.replica.last_write());
            let has_no_peer = acks.replicas.live().next().is_none() && !acks.replicas.is_searching(&|_| true);
            let is_copied = last == 0 || has_no_peer || acks.is_confirmed(Goal::of_write(last, demand.copies));
            is_copied && !acks.is_handing_over() && !session.replica.is_flushing()
        })
    };
    host.wait(until.since(host.now().mono), || is_alone || open.iter().all(is_flushed));
}

fn flushable<H: Host>(host: &H) -> Vec<OpenAt<H>> {
    let mut open = all(host);
    // The application's own store may be gone already.
    open.retain(|open| open.session(|session| session.home() != Home::Application && session.phase() != Phase::Ended));
    open
}
