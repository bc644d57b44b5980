//! What the node does alike for the replica sets of collections and logs: hand-overs, `forget`, and metrics.
//!
//! The decisions are made in [`Acks`]. This file waits for them, and reports them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use super::collections::Opened;
use super::logs::OpenLog;
use super::stored_sets::Home;
use super::{Live, Node, Shared};
use crate::delivery::logging::level;
use crate::stats::RuntimeCounters;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::id::NodeName;
use bruit_proto::replication::acks::Acks;
use bruit_proto::replication::hand_over::Verdict;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::{Event, EventKind};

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
    pub fn read<T>(&self, f: impl FnOnce(&Acks) -> T) -> T {
        match self {
            Replicated::Collection(opened) => opened.read(|replica| f(replica.acks())),
            Replicated::Log(log) => log.read(|log| f(&log.peers.acks)),
        }
    }

    /// The application has closed it, and it stays listed only for its hand-over.
    pub fn is_closed(&self) -> bool {
        match self {
            Replicated::Collection(opened) => opened.is_lingering(),
            Replicated::Log(log) => log.is_closed.load(Acquire),
        }
    }

    /// Whether its data outlasts the opening.
    pub fn is_stored(&self) -> bool {
        match self {
            Replicated::Collection(opened) => opened.is_stored(),
            Replicated::Log(log) => log.home != Home::Memory,
        }
    }

    pub fn is_in_application_store(&self) -> bool {
        matches!(self, Replicated::Log(log) if log.home == Home::Application)
    }

    pub fn has_written(&self) -> bool {
        match self {
            Replicated::Collection(opened) => opened.read(|replica| replica.last_write() > 0),
            Replicated::Log(log) => log.read(|log| log.known().get(log.writer()) > 0),
        }
    }
}

impl Node {
    /// Whether this node has written to a collection or a log that it keeps only in memory. [`Node::leave`] hands such writes
    /// over, and [`Node::stop`] may lose them.
    pub fn has_volatile_writes(&self) -> bool {
        let shared = self.shared();
        shared.check().is_ok() && shared.replicated().iter().any(|one| !one.is_stored() && one.has_written())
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
        for replicated in self.replicated() {
            // A closed replica without writes of its own keeps its short deadline.
            if !replicated.is_closed() || replicated.has_written() {
                self.begin_hand_over(&replicated, until);
            }
        }
        self.hand_overs.is_awaited.store(true, SeqCst);
        self.continue_leaving();
    }

    /// Called after replicas have worked: wakes the threads that close them, and resumes a leave once all have a verdict.
    pub(super) fn continue_leaving(self: &Arc<Self>) {
        self.closer.progress.advance();
        let hand_overs = &self.hand_overs;
        if !hand_overs.is_awaited.load(SeqCst) {
            return;
        }
        let all = self.replicated();
        if all.iter().any(|one| one.read(Acks::is_handing_over)) {
            return self.seek_replicas(&all);
        }
        if !hand_overs.is_awaited.swap(false, SeqCst) {
            return;
        }
        all.iter().for_each(|replicated| self.report_hand_over(replicated));
        let has_lost_writes = hand_overs.loss.lock().is_some();
        // An error says that the node has stopped.
        let _ = self.call(|live, out, now| live.engine.end_hand_over(now, has_lost_writes, out));
    }

    /// Called when a leave has ended. Reports the hand-overs whose verdicts came too late for it.
    pub(super) fn end_hand_overs(self: &Arc<Self>) {
        if self.hand_overs.is_awaited.swap(false, SeqCst) {
            for replicated in self.replicated() {
                self.begin_hand_over(&replicated, clock::mono());
                self.report_hand_over(&replicated);
            }
        }
    }

    /// Keeps calling seeds and lost members while writes of this node have no live replica to go to.
    pub(super) fn seek_replicas(self: &Arc<Self>, all: &[Replicated]) {
        if all.iter().any(|one| one.read(Acks::is_stranded)) {
            // An error says that the node has stopped.
            let _ = self.call(|live, _, now| live.engine.seek_replicas(now));
        }
    }

    /// Why a leave has failed, if writes are the reason.
    pub(super) fn lost_writes(self: &Arc<Self>) -> Option<String> {
        self.peek(|live| live.engine.has_lost_writes()).filter(|&has| has)?;
        let loss = self.hand_overs.loss.lock().clone();
        let loss =
            loss.unwrap_or_else(|| "no replica confirmed its last writes in time; allow a longer timeout".into());
        Some(format!("the node has left, but {loss}"))
    }

    /// Takes a member that the member table does not list out of all replica sets. Returns whether any had it.
    pub(super) fn forget_replica(self: &Arc<Self>, name: &NodeName) -> bool {
        let forget = |replicated: &&Replicated| match replicated {
            Replicated::Collection(opened) => {
                self.drive_collection(opened, |replica, out| replica.forget(clock::now(), name, out))
            }
            Replicated::Log(log) => self.drive_log(log, |log, out| log.forget(clock::now(), name, out)),
        };
        let was_in_set = self.replicated().iter().filter(forget).count() > 0;
        self.continue_leaving();
        was_in_set
    }

    pub(super) fn count_replica_sets(&self, runtime: &mut RuntimeCounters) {
        for replicated in self.replicated().iter().filter(|replicated| !replicated.is_closed()) {
            let (others, missing) = replicated.read(|acks| (acks.replicas.others(), acks.replicas.missing().len()));
            runtime.replica_sets_unknown += u64::from(others.is_none());
            runtime.replicas_missing += missing as u64;
        }
    }

    pub(super) fn replicated(&self) -> Vec<Replicated> {
        let collections = self.opened().into_iter().map(Replicated::Collection);
        collections.chain(self.open_logs().into_iter().map(Replicated::Log)).collect()
    }

    pub(super) fn begin_hand_over(self: &Arc<Self>, replicated: &Replicated, until: Instant) {
        match replicated {
            Replicated::Collection(opened) => {
                self.drive_collection(opened, |replica, _| replica.hand_over(clock::now(), until));
            }
            Replicated::Log(log) => self.drive_log(log, |log, _| log.hand_over(clock::now(), until)),
        }
    }

    pub(super) fn report_hand_over(self: &Arc<Self>, replicated: &Replicated) {
        let is_stored = replicated.is_stored();
        let (verdict, what) = match replicated {
            Replicated::Collection(opened) => {
                let verdict = self.drive_collection(opened, |replica, _| replica.acks_mut().take_verdict());
                (verdict, format!("{} {:?}", opened.kind.name(), opened.name))
            }
            Replicated::Log(log) => {
                let verdict = self.drive_log(log, |log, _| log.peers.acks.take_verdict());
                (verdict, format!("log {:?}", log.name))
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
            Some(Verdict::TimedOut) if replicated.is_in_application_store() && replicated.is_closed() => {
                ("no replica answered before it was closed; wait for the events first", false)
            }
            Some(Verdict::TimedOut) if replicated.is_closed() => {
                ("no replica answered in time after it was closed; wait for the writes first", true)
            }
            Some(Verdict::TimedOut) => ("no replica answered in time; allow a longer timeout", true),
            Some(Verdict::Partial) => {
                self.tally.hand_overs_failed.fetch_add(1, Relaxed);
                return self
                    .warn(format!("{what}: no replica has confirmed that it has everything in this node's copy; keep this node's data until another replica is back"));
            }
        };
        let fate = if is_stored { "they remain in this node's store" } else { "they may be lost" };
        let text = format!("{what}: no other member has confirmed this node's last writes, and {fate}: {cause}");
        self.tally.hand_overs_failed.fetch_add(1, Relaxed);
        if is_error {
            self.hand_overs.loss.lock().get_or_insert_with(|| text.clone());
        }
        let is_alone = replicated.read(|acks| acks.replicas.census().is_some_and(|census| census.witnesses.is_empty()));
        let level = match verdict {
            // Every program that runs a single node ends this way, and its standard error should stay empty.
            Some(Verdict::LastReplica) if is_alone && self.config.lock().seeds.is_empty() => level::INFO,
            Some(Verdict::LastReplica) => level::WARNING,
            _ if is_stored => level::WARNING,
            // Python shows only errors by default, and the end of `with` raises nothing.
            _ => level::ERROR,
        };
        self.tell(&Event::new(EventKind::Warning, self.version.load(Acquire)).text(text.as_str()));
        self.log(level, "bruit::node", || text);
    }
}
