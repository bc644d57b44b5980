//! Saves a node's writes when the program ends without `leave`: by calling `exit`, by returning from `main`, or by
//! stopping or dropping the node.

use std::mem::ManuallyDrop;
use std::sync::Arc;
use std::time::{Duration, Instant as Clock};

use super::Member;
use super::exit_mark::ExitMark;
use crate::delivery::logging::level;
use crate::delivery::oneshot;
use crate::node::Shared;
use crate::node::exit::{FOR_CATCH_UP, FOR_PEERS, IN_ALL, POLL, WARN_AFTER};
use crate::node::services::Flush;
use crate::types::NodeState;
use bruit_os::clock;
use bruit_os::{progress, spawn};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::exiting::{self, Unconfirmed};
use bruit_proto::executor::{self, Host, Open, OpenAt, SessionLock};
use bruit_proto::session::{Home, Replicated, Session};

/// How long `stop` waits for other members, and at least for the log sink after a loss. Chosen: several round trips.
const AT_STOP: Duration = Duration::from_millis(200);

/// The collections and logs of a stopping node. Once it has stopped, they tell which writes no other member has
/// confirmed.
#[derive(Default)]
pub struct LastReplicas {
    open: Vec<OpenAt<Member<'static>>>,
    expects_others: bool,
}

impl LastReplicas {
    pub fn add(&mut self, node: &Arc<Shared>) {
        if node.is_replicating() || node.state() == NodeState::Left {
            self.open.extend(executor::all(&Member(node)));
            self.expects_others |= expects_others(node);
        }
    }

    pub fn check_copied(self) -> Result<()> {
        let lost = exiting::unconfirmed(&self.open).into_iter().find(|it| it.has_met_others || self.expects_others);
        lost.map_or(Ok(()), |writes| Err(Error::new(Code::Timeout, format!("the node has stopped; {}", writes.text))))
    }
}

pub(in crate::node) fn flush(node: &Arc<Shared>, flush: Flush<'_>) {
    match flush {
        // A node that is local to `main` needs this, because it stops before the process exits.
        Flush::Free => flush_and_warn(node, None, &|member| {
            await_join(member);
            exiting::before_free(member, FOR_PEERS)
        }),
        // Only in-memory writes, in at most half of the time until the deadline.
        Flush::Stop { deadline } => {
            let timeout = deadline.map_or(AT_STOP, |at| AT_STOP.min(clock::until(at) / 2));
            flush_and_warn(node, deadline, &|member| exiting::before_stop(member, timeout));
        }
        Flush::BeforeExitHandlers => flush_early(node),
        // A collection that the exiting thread has locked must not keep the others from being stored.
        Flush::Separately(start) => {
            for one in executor::all(&Member(node)) {
                let node = ManuallyDrop::new(node.clone());
                start(Box::new(move || {
                    let mark = if let Open::Collection(collection) = &one { ExitMark::set(collection) } else { None };
                    exiting::store_at_once(&Member(&node), &one, || drop(mark));
                }));
            }
        }
        Flush::Exit { catch_up, on_unlocked } => flush_at_exit(node, catch_up, on_unlocked),
    }
}

/// Waits until another replica has this node's writes, and warns of those that a stop may still lose.
fn flush_and_warn(node: &Arc<Shared>, deadline: Option<Clock>, flush: &dyn Fn(&Member<'_>) -> Vec<Unconfirmed>) {
    if node.is_forked() || !node.is_replicating() || node.delivery.callbacks.inside() {
        return;
    }
    node.services.replicas.logs.await_appends(node, deadline, FOR_CATCH_UP, |_| true);
    let unconfirmed = flush(&Member(node));
    for writes in &unconfirmed {
        let is_single = !writes.has_met_others && !expects_others(node);
        node.log(if is_single { level::INFO } else { level::WARNING }, "bruit::node", || writes.text.clone());
    }
    if !unconfirmed.is_empty() {
        // The wait takes half of the time that is left. A short timeout must not discard the only report of a loss.
        node.await_warnings(deadline.map(|at| at.max(clock::instant() + AT_STOP * 2)));
    }
}

/// A node without seeds and without other members is alone by intent, and expects no copy of its writes.
fn expects_others(node: &Arc<Shared>) -> bool {
    Member(node).peek(|engine| engine.alone_since().is_none()) == Some(true)
}

/// Sends the in-memory writes, and warns if that stalls or misses some. Any lock may be stuck, so the flush gets a
/// thread of its own.
fn flush_early(node: &Arc<Shared>) {
    let (own, (tx, rx)) = (ManuallyDrop::new(node.clone()), oneshot::channel());
    let flush = move || {
        exiting::before_stop(&Member(&own), WARN_AFTER * 5 / 4);
        tx.send(());
    };
    let deadline = clock::instant() + WARN_AFTER;
    let has_ended = spawn::spawn("bruit-exit", flush).is_ok() && rx.block(Some(deadline)).is_ok();
    if !has_ended || node.services.replicas.has_stuck_in_memory() {
        let text = "exit in a signal handler keeps this node from sending its last writes, and unconfirmed ones may be lost; \
                        set a flag in the handler, and exit from the main loop";
        node.log(level::WARNING, "bruit::node", || text.into());
        node.await_warnings(None);
    }
}

fn flush_at_exit(node: &Arc<Shared>, catch_up: Duration, on_unlocked: &dyn Fn()) {
    let for_peers = match node.state() {
        NodeState::Running | NodeState::Leaving => FOR_PEERS,
        NodeState::Left => Duration::ZERO,
        // A released node flushes in the background.
        NodeState::Stopped => return node.services.replicas.await_last_flushes(clock::instant() + IN_ALL),
        NodeState::New | NodeState::Failed => return,
    };
    node.services.replicas.logs.await_appends(node, None, catch_up, |home| home != Home::Application);
    await_join(&Member(node));
    executor::all(&Member(node)).iter().for_each(|one| one.session(|_| ()));
    Member(node).peek(|_| on_unlocked());
    exiting::flush(&Member(node), for_peers);
}

/// Waits for the first join, if in-memory writes depend on it. It takes seconds after a predecessor has ended without
/// `leave`, because the seed first probes the name's holder.
fn await_join(member: &Member<'_>) {
    let until = clock::instant() + member.0.config.lock().joiner_patience();
    let is_at_stake = |session: &mut Session<dyn Replicated>| session.home() == Home::Memory && session.has_written();
    if executor::all(member).iter().any(|open| open.session(is_at_stake)) {
        let is_joining = |engine: &mut Engine| engine.is_staying() && engine.live() == 1 && !engine.has_first_view();
        while !member.wait(POLL, || member.peek(is_joining) != Some(true)) && clock::instant() < until {
            progress::during(|| ());
        }
    }
}
