//! What the node does alike for the replica sets of collections and logs: hand-overs at `leave` and `close`, `forget`, and metrics.
//!
//! The decisions are made in [`Acks`]. This file waits for them, and reports them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use super::collections::{LAST_WRITES, LOOK_AGAIN, Opened};
use super::logs::OpenLog;
use super::{Live, Shared};
use crate::collection::acks::Acks;
use crate::collection::hand_over::Verdict;
use crate::id::NodeName;
use crate::runtime::app::log::level;
use crate::runtime::os::clock;
use crate::runtime::os::lock::Mutex;
use crate::runtime::stats::RuntimeCounters;
use crate::runtime::types::NodeState;
use crate::time::{Duration, Instant};
use crate::view::{Event, EventKind};

/// How long `close` waits for a hand-over if this opening has written nothing. Chosen.
const OTHERS_WRITES: Duration = Duration::from_secs(1);

/// Replicas give up at most this much earlier than the engine, so that their verdicts reach it in time. Chosen.
const MARGIN_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct HandOvers {
    /// A leave waits for the verdicts.
    is_awaited: AtomicBool,
    /// The first loss that makes `leave` fail. It may stem from an earlier `close`.
    loss: Mutex<Option<String>>,
}

/// An open collection or log.
pub(super) enum Replicated {
    Collection(Arc<Opened>),
    Log(Arc<OpenLog>),
}

impl From<&Arc<Opened>> for Replicated {
    fn from(opened: &Arc<Opened>) -> Replicated {
        Replicated::Collection(opened.clone())
    }
}

impl From<&Arc<OpenLog>> for Replicated {
    fn from(log: &Arc<OpenLog>) -> Replicated {
        Replicated::Log(log.clone())
    }
}

impl Replicated {
    fn read<T>(&self, f: impl FnOnce(&Acks) -> T) -> T {
        match self {
            Replicated::Collection(opened) => opened.read(|replica| f(replica.acks())),
            Replicated::Log(log) => log.read(|log| f(&log.circle.acks)),
        }
    }

    fn has_written(&self) -> bool {
        match self {
            Replicated::Collection(opened) => opened.read(|replica| replica.last_write() > 0),
            Replicated::Log(log) => log.read(|log| log.known().get(log.writer()) > 0),
        }
    }
}

impl Shared {
    /// Called under the engine's lock, just before the engine's `leave`. If that succeeds, call [`Shared::begin_hand_overs`].
    pub(super) fn hold_leave(&self, live: &mut Live) {
        if live.engine.has_anything_open() || self.hand_overs.loss.lock().is_some() {
            live.engine.await_hand_over();
        }
    }

    pub(super) fn begin_hand_overs(self: &Arc<Self>) {
        let Some(Some(end)) = self.peek(|live| live.engine.hand_over_deadline(clock::mono())) else { return };
        let until = end - (end.since(clock::mono()) / 10).min(MARGIN_MAX);
        self.replicated().iter().for_each(|replicated| self.begin_hand_over(replicated, until));
        self.hand_overs.is_awaited.store(true, SeqCst);
        self.continue_leaving();
    }

    /// Called after replicas have worked: lets a leave go on once all of them have a verdict.
    pub(super) fn continue_leaving(self: &Arc<Self>) {
        let hand_overs = &self.hand_overs;
        if !hand_overs.is_awaited.load(SeqCst) {
            return;
        }
        let all = self.replicated();
        if all.iter().any(|one| one.read(Acks::is_handing_over)) || !hand_overs.is_awaited.swap(false, SeqCst) {
            return;
        }
        all.iter().for_each(|replicated| self.report_hand_over(replicated));
        let has_lost_writes = hand_overs.loss.lock().is_some();
        // An error says that the node has stopped.
        let _ = self.call(|live, out, now| live.engine.end_hand_over(now, has_lost_writes, out));
    }

    /// Why a leave has failed, if writes are the reason.
    pub(super) fn lost_writes(self: &Arc<Self>) -> Option<String> {
        self.peek(|live| live.engine.has_lost_writes()).filter(|&has| has)?;
        let loss = self.hand_overs.loss.lock().clone();
        let loss =
            loss.unwrap_or_else(|| "no replica confirmed its last writes in time; allow a longer timeout".into());
        Some(format!("the node has left, but {loss}"))
    }

    /// Called before the last handle closes a collection or a log. Waits for the verdict, for at most [`LAST_WRITES`].
    pub(super) fn hand_over_before_closing(self: &Arc<Self>, closing: impl Into<Replicated>) {
        let replicated = &closing.into();
        let is_member = || matches!(self.state(), NodeState::Running | NodeState::Leaving);
        if !is_member() {
            return;
        }
        let until = clock::mono() + if replicated.has_written() { LAST_WRITES } else { OTHERS_WRITES };
        self.begin_hand_over(replicated, until);
        while is_member() && replicated.read(Acks::is_handing_over) {
            if clock::mono() >= until {
                // The thread that works for the replica is late, so the verdict is drawn here.
                self.begin_hand_over(replicated, until);
            } else {
                std::thread::sleep(LOOK_AGAIN);
            }
        }
        self.report_hand_over(replicated);
        self.continue_leaving();
    }

    /// Takes a member that the member table does not list out of all replica sets. Returns whether any had it.
    pub(super) fn forget_replica(self: &Arc<Self>, name: &NodeName) -> bool {
        let forget = |replicated: &&Replicated| match replicated {
            Replicated::Collection(opened) => {
                self.drive_collection(opened, |replica, out| replica.forget(clock::now(), name, out))
            }
            Replicated::Log(log) => self.drive_log(log, |log, out| log.forget(clock::now(), name, out)),
        };
        self.replicated().iter().filter(forget).count() > 0
    }

    pub(super) fn count_replica_sets(&self, runtime: &mut RuntimeCounters) {
        for replicated in self.replicated() {
            let (others, missing) = replicated.read(|acks| (acks.replicas.others(), acks.replicas.missing().len()));
            runtime.replica_sets_unknown += u64::from(others.is_none());
            runtime.replicas_missing += missing as u64;
        }
    }

    fn replicated(&self) -> Vec<Replicated> {
        let collections = self.opened().into_iter().map(Replicated::Collection);
        collections.chain(self.open_logs().into_iter().map(Replicated::Log)).collect()
    }

    fn begin_hand_over(self: &Arc<Self>, replicated: &Replicated, until: Instant) {
        match replicated {
            Replicated::Collection(opened) => {
                self.drive_collection(opened, |replica, _| replica.hand_over(clock::now(), until));
            }
            Replicated::Log(log) => self.drive_log(log, |log, _| log.hand_over(clock::now(), until)),
        }
    }

    fn report_hand_over(self: &Arc<Self>, replicated: &Replicated) {
        let has_data_dir = !self.config.lock().data_dir.is_empty();
        let (verdict, what, is_stored) = match replicated {
            Replicated::Collection(opened) => {
                let verdict = self.drive_collection(opened, |replica, _| replica.acks_mut().take_verdict());
                (verdict, format!("{} {:?}", opened.kind.name(), opened.name), has_data_dir)
            }
            Replicated::Log(log) => {
                let verdict = self.drive_log(log, |log, _| log.circle.acks.take_verdict());
                (verdict, format!("log {:?}", log.name), !log.is_in_memory)
            }
        };
        let (cause, is_error) = match verdict {
            None | Some(Verdict::Done) => return,
            Some(Verdict::LastReplica) if is_stored => return,
            Some(Verdict::LastReplica) => {
                ("no member that stays has it open; keep it open on one, or set data_dir", false)
            }
            Some(Verdict::OthersDown) => ("the other replicas or the seeds are down; start one first", false),
            Some(Verdict::SeedsSilent) => ("no seed has answered; check the option seeds and the network", !is_stored),
            Some(Verdict::TimedOut) => ("no replica answered in time; allow a longer timeout", true),
            Some(Verdict::Partial) => {
                self.tally.hand_overs_failed.fetch_add(1, Relaxed);
                return self
                    .warn(format!("{what}: no replica confirmed in time that it has everything in this node's copy"));
            }
        };
        let fate = if is_stored { "they remain in this node's store" } else { "they may be lost" };
        let text = format!("{what}: no other member has confirmed this node's last writes, and {fate}: {cause}");
        self.tally.hand_overs_failed.fetch_add(1, Relaxed);
        if is_error {
            self.hand_overs.loss.lock().get_or_insert_with(|| text.clone());
        }
        let is_alone = replicated.read(|acks| acks.replicas.census().is_some_and(|census| census.witnesses.is_empty()));
        if verdict == Some(Verdict::LastReplica) && is_alone && self.config.lock().seeds.is_empty() {
            // Every program that runs a single node ends this way, and its standard error should stay empty.
            self.tell(&Event::new(EventKind::Warning, self.version.load(Acquire)).text(text.as_str()));
            self.log(level::INFO, "bruit::node", || text);
        } else {
            self.warn(text);
        }
    }
}
