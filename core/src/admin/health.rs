//! The health model, which the probes, the metrics, the status page, `bruit doctor` and the agent's sd_notify all
//! report.
//!
//! A *finding* is a problem that exists now. A node is *live* unless only a restart helps, and *ready* unless a finding
//! blocks the required level of readiness. The checks read local state, and never wait for the network.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;

use super::expiry::Expiry;
use super::watch::quorum_silence;
use crate::net::driven::Driven;
use crate::node::replicas::Member;
use crate::node::{Node, Shared};
use crate::types::NodeState;
use bruit_os::clock;
use bruit_proto::config::{Config, Membership, Readiness};
use bruit_proto::engine::{Engine, JOIN_REMEDY, describe_wrong_key};
use bruit_proto::executor::Host;
use bruit_proto::executor::collections::CollectionLock;
use bruit_proto::executor::logs::LogLock;
use bruit_proto::replication::enrollment::Enrollment;
use bruit_proto::session::Phase;
use bruit_proto::time::{Duration, Instant, Wall};
use bruit_proto::view::Overview;

/// A lag of this many writes is reported without waiting for `health_patience`. Not derived.
const LARGE_LAG: u64 = 1000;

const REPAIR_DISK: &str = "free space or repair the disk";

macro_rules! checks {
    ($($check:ident = $name:literal,)+) => {
        /// A kind of problem. The names are stable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
        pub enum Check { $(#[serde(rename = $name)] $check,)+ }

        impl Check {
            pub const ALL: &[(Check, &str)] = &[$((Check::$check, $name),)+];
        }
    };
}

checks! {
    Stopped = "stopped",
    Left = "left",
    Joining = "joining",
    Refused = "refused",
    WrongKey = "wrong_key",
    NeverJoined = "never_joined",
    Isolated = "isolated",
    LocalHealth = "local_health",
    NoQuorum = "no_quorum",
    VoterDown = "voter_down",
    VoterBehind = "voter_behind",
    Disk = "disk",
    OrderStalled = "order_stalled",
    CatchUpStalled = "catch_up_stalled",
    HolderDown = "holder_down",
    ReplicaSetUnknown = "replica_set_unknown",
    ReplicationLag = "replication_lag",
    HandlersBlocked = "handlers_blocked",
    NoMajority = "no_majority",
    StoreDown = "store_down",
    StoreBehind = "store_behind",
    Certificate = "certificate",
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub check: Check,
    pub cause: String,
    pub remedy: String,
    /// The lowest level of readiness that it denies.
    #[serde(skip)]
    blocks: Option<Readiness>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Health {
    pub live: bool,
    /// At the level of the option `readiness`, and at least `joined`.
    pub ready: bool,
    pub findings: Vec<Finding>,
    /// When each certificate expires, by the option that names it.
    #[serde(skip)]
    pub(super) expiries: Vec<(&'static str, Wall)>,
}

impl Health {
    pub fn of(node: &Node) -> Health {
        let (node, mut health) = (node.shared(), Health::default());
        let config = node.config.lock().clone();
        match node.state() {
            NodeState::Running if health.check_engine(node, &config).is_some() => {
                health.check_quorum(node, &config);
                health.check_files(node, &config);
                health.check_certificates(node, &config);
                health.check_replicas(node, &config);
                health.check_handlers(node, &config);
            }
            NodeState::Leaving | NodeState::Left => {
                let cause = "the node has left the cluster or is leaving";
                health.add(Check::Left, Readiness::Started, cause, "restart it to rejoin");
            }
            _ => health.add(Check::Stopped, Readiness::Started, node.state_error().text, "restart the process"),
        }
        health.live = !health.has(Check::Stopped);
        health.ready = health.unready(config.readiness).is_none();
        health
    }

    /// Includes a handler that runs outside the node in its checks: its name, and when it started.
    pub fn watch_script(node: &Node, script: Option<(String, std::time::Instant)>) {
        *node.shared().services.vitals.script.lock() = script;
    }

    pub fn has(&self, check: Check) -> bool {
        self.findings.iter().any(|finding| finding.check == check)
    }

    /// The first finding that denies this level.
    pub fn obstacle(&self, level: Readiness) -> Option<&Finding> {
        self.findings.iter().find(|finding| finding.blocks.is_some_and(|lowest| lowest as u8 <= level as u8))
    }

    /// The reason if `ready` is false.
    pub fn unready(&self, configured: Readiness) -> Option<&Finding> {
        self.obstacle(Readiness::Joined).or_else(|| self.obstacle(configured))
    }

    fn add(&mut self, check: Check, blocks: impl Into<Option<Readiness>>, cause: impl Into<String>, remedy: &str) {
        self.findings.push(Finding { check, cause: cause.into(), remedy: remedy.into(), blocks: blocks.into() });
    }

    fn check_engine(&mut self, node: &Arc<Shared>, config: &Config) -> Option<()> {
        let (now, hung_up, name) = (clock::now(), node.io().dials.lock().hung_up, node.name());
        let is_due = node.peek(|live| {
            let (engine, overview) = (&live.engine, live.engine.overview(now));
            self.check_membership(engine, config, &name, hung_up);
            self.check_voters(engine, config, &overview, &name);
            self.check_stores(engine, &name);
            engine.deadline(now.mono).is_some_and(|at| at <= now.mono)
        })?;
        if node.services.vitals.timer_delay(now.mono, is_due) >= config.health_patience {
            self.add(Check::Stopped, Readiness::Started, "the event loop does not run", "restart the process");
        }
        Some(())
    }

    fn check_membership(&mut self, engine: &Engine, config: &Config, own: &str, hung_up: Option<std::net::SocketAddr>) {
        match (engine.settled(), engine.join_failure(), hung_up) {
            (None, ..) => {
                let cause = "the node is joining: its initial member list is incomplete";
                self.add(Check::Joining, Readiness::Started, cause, "wait for join_timeout");
            }
            (Some(Err(e)), ..) => {
                let remedy = match e.text.starts_with("name in use") {
                    true => "stop the other process, or restart this one with another name",
                    false => "correct that, and restart the node",
                };
                self.add(
                    Check::Refused,
                    Readiness::Started,
                    format!("the cluster refuses the node: {}", e.text),
                    remedy,
                );
            }
            (_, Some((_, true)), Some(seed)) => {
                let cause = format!("the node has never joined: {}", describe_wrong_key(seed));
                self.add(
                    Check::WrongKey,
                    Readiness::Joined,
                    cause,
                    "give this node the cluster's current key and label",
                );
            }
            (_, Some((seeds, _)), _) => {
                self.add(
                    Check::NeverJoined,
                    Readiness::Joined,
                    format!("the node has never joined: {seeds}"),
                    JOIN_REMEDY,
                );
            }
            _ if let Some(lost) = engine.isolation() => {
                let remedy = "check its network and keys, and start the others; `bruit forget` only those that are gone for good";
                // A sole voter needs nobody, and if one of two peers crashes, the other must keep its traffic.
                let can_serve = match &*engine.voter_attendance() {
                    [] => lost == 1 && !engine.has_seen_a_voter(),
                    voters => voters.iter().all(|(name, _)| **name == *own),
                };
                let blocks = (config.readiness != Readiness::Started && !can_serve).then_some(Readiness::Joined);
                self.add(Check::Isolated, blocks, "the node has lost contact with all other members", remedy);
            }
            _ => {}
        }
        // Short pauses, as under a CPU limit, also raise the score. That only lengthens the timeouts.
        let is_at_worst = (1..=engine.health() as usize).contains(&config.local_health_max);
        if is_at_worst && engine.live() > 1 && engine.are_probes_unanswered() {
            let cause = format!("no member answers in time (health score is {})", engine.health());
            self.add(Check::LocalHealth, Readiness::Started, cause, "check this node's network and CPU");
        }
    }

    fn check_voters(&mut self, engine: &Engine, config: &Config, overview: &Overview, own: &str) {
        let voters = engine.voter_attendance();
        if voters.is_empty() || config.membership == Membership::Partial {
            if config.readiness == Readiness::Quorum {
                let (cause, remedy) = match config.membership {
                    Membership::Partial => ("membership is partial", "set membership = full, or readiness = joined"),
                    Membership::Full => {
                        ("this node knows no voters", "start members with the option quorum, or set readiness = joined")
                    }
                };
                let cause = format!("readiness is quorum, but locks and agreed keys are unavailable: {cause}");
                self.add(Check::NoQuorum, Readiness::Quorum, cause, remedy);
            }
            return;
        }
        let down = Vec::from_iter(voters.iter().filter(|(_, is_live)| !is_live).map(|(name, _)| &**name));
        let absence =
            format!("{} of {} voters are up (down: {})", voters.len() - down.len(), voters.len(), down.join(", "));
        let is_voter = voters.iter().any(|(name, _)| **name == *own);
        let lacks_leader = match is_voter {
            true => overview.voting.as_ref().is_none_or(|voting| voting.leader.is_none()),
            false => config.readiness == Readiness::Quorum && engine.roster().seats.is_empty(),
        };
        if engine.is_voter_store_failing() {
            self.add(
                Check::Disk,
                Readiness::Started,
                "this voter's Raft log cannot be written to data_dir",
                REPAIR_DISK,
            );
        }
        if engine.has_stranded_keys() {
            self.add(
                Check::VoterBehind,
                None,
                "its Raft store has agreed keys from a former name, and the voters have started without them",
                "if the voters are still unused, restart it under that name. Otherwise put the keys back from agreed-keys-*.jsonl in its data_dir, move the file raft away, and restart it",
            );
        }
        if let Some((cause, remedy)) = engine.voter_obstacle().filter(|_| is_voter) {
            return self.add(Check::VoterBehind, Readiness::Quorum, cause, remedy);
        }
        if let Some((name, _)) = voters.iter().find(|(name, _)| engine.is_minimal_member(name)) {
            let cause = format!("the voter {name} is a minimal member, and cannot vote");
            let remedy =
                "restart it as a full member, or name another one in the option quorum or with `bruit voters set`";
            if !engine.roster().group.exists() || lacks_leader {
                return self.add(Check::NoQuorum, Readiness::Quorum, &cause, remedy);
            }
            self.add(Check::VoterDown, None, &cause, remedy);
        }
        if 2 * down.len() >= voters.len() || lacks_leader {
            let (cause, remedy) = match (down.is_empty(), engine.roster().group.exists()) {
                (true, _) => (
                    "all voters are up but have no Raft leader",
                    "if this lasts, check their health, network and logs; if most have lost their state for good, run `bruit voters reset`",
                ),
                (false, true) => (
                    &*absence,
                    "start them; if a majority is lost for good, keep it off, and run `bruit voters reset` with all survivors",
                ),
                (false, false) => {
                    (&*absence, "start them, or correct the option quorum: the first start needs every voter")
                }
            };
            let cause = format!("there is no quorum, so locks and agreed keys are unavailable: {cause}");
            return self.add(Check::NoQuorum, Readiness::Quorum, cause, remedy);
        }
        if !down.is_empty() {
            self.add(
                Check::VoterDown,
                None,
                absence,
                "start the missing ones, or replace them with `bruit voters set`",
            );
        }
        if is_voter && !engine.is_ready_voter() && !engine.is_voter_store_failing() {
            let cause = "this voter has not caught up with the Raft leader";
            self.add(Check::VoterBehind, Readiness::Quorum, cause, "wait before you stop another voter");
        }
    }

    /// A voter knows whether it has a leader. Any other node has to ask.
    fn check_quorum(&mut self, node: &Arc<Shared>, config: &Config) {
        if config.readiness != Readiness::Quorum || self.has(Check::NoQuorum) {
            return;
        }
        let cause = match quorum_silence(node, config) {
            Some(Duration::MAX) => "no Raft leader has answered it yet",
            Some(silence) if silence >= config.quorum_lease / 2 => "the voters are up, but no Raft leader answers it",
            _ => return,
        };
        self.add(
            Check::NoQuorum,
            Readiness::Quorum,
            format!("locks and agreed keys are unavailable to this node: {cause}"),
            "if this lasts, check the voters' health, and the network between them and this node",
        );
    }

    fn check_certificates(&mut self, node: &Arc<Shared>, config: &Config) {
        for expiry in Expiry::all(node, config) {
            if let Some((cause, remedy)) = expiry.problem(clock::wall()) {
                self.add(Check::Certificate, None, cause, remedy);
            }
            self.expiries.push((expiry.option, expiry.at));
        }
    }

    fn check_stores(&mut self, engine: &Engine, own: &str) {
        let stores = engine.store_statuses();
        let down =
            Vec::from_iter(stores.iter().filter(|store| !store.is_up).map(|store| store.name.as_str())).join(", ");
        if let Some(cause) = engine.store_failure() {
            self.add(
                Check::Disk,
                Readiness::Started,
                format!("this store does not follow the catalog: {cause}"),
                REPAIR_DISK,
            );
        }
        match (engine.has_store_majority(), engine.store_refusal()) {
            (Some(true), _) if let Some(silent) = engine.unreachable_stores() => {
                let cause = format!(
                    "this node reaches no majority of the stores, so its writes are not confirmed (up, but silent: {})",
                    silent.join(", ")
                );
                self.add(Check::NoMajority, Readiness::Quorum, cause, "check the network between them and this node");
            }
            (Some(true), _) if down.is_empty() => {}
            (Some(true), _) => {
                let remedy = "start them with their data_dir, or replace them with `bruit stores set`";
                self.add(Check::StoreDown, None, format!("stores are down: {down}"), remedy);
            }
            (Some(false), _) => {
                let lost = stores.iter().filter(|store| !store.is_up || !store.counts).map(|store| store.name.as_str());
                let lost = Vec::from_iter(lost).join(", ");
                let cause =
                    format!("no majority of the stores is up, so no write is confirmed (down or emptied: {lost})");
                let remedy = "start them with their data_dir; if the data of a majority is lost for good, run `bruit stores reset` with the running stores";
                self.add(Check::NoMajority, Readiness::Quorum, cause, remedy);
            }
            (None, _) if stores.is_empty() && !engine.expects_stores() => {}
            (None, refusal) => {
                let cause = match refusal {
                    Some(refusal) => refusal.into(),
                    None if down.is_empty() => "they wait for the voters, or this node has not reached them".into(),
                    None => format!("the first start needs each of them, with a data_dir (missing: {down})"),
                };
                let remedy = "start them, and check their options stores, quorum and data_dir";
                self.add(
                    Check::NoMajority,
                    Readiness::Quorum,
                    format!("the cluster has no stores yet: {cause}"),
                    remedy,
                );
            }
        }
        if engine.catalog().is_some() && stores.iter().any(|it| *it.name == *own && !(it.is_synced && it.counts)) {
            let cause = "this store has not synchronized with the others";
            self.add(Check::StoreBehind, Readiness::Quorum, cause, "wait before you stop another store");
        }
    }

    fn check_files(&mut self, node: &Shared, config: &Config) {
        if !config.data_dir.is_empty() && !node.services.data_dir.is_locked() {
            let cause = format!("data_dir {} cannot be created or locked, so nothing is stored", config.data_dir);
            self.add(Check::Disk, Readiness::Joined, cause, "make it a writable directory, and restart the node");
        }
        if let Err(error) = node.services.revocations.store(&[]) {
            self.add(Check::Disk, None, error.text, "free space or repair the disk before the node restarts");
        }
        if let Some(cause) = node.services.keyring.failure() {
            self.add(Check::Disk, None, cause, "make the file's directory writable before the node restarts");
        }
    }

    fn check_replicas(&mut self, node: &Arc<Shared>, config: &Config) {
        let mut lags = Vec::new();
        let mut holders = BTreeSet::from_iter(node.peek(|live| live.engine.sole_holders()).into_iter().flatten());
        for collection in Member(node).collections() {
            let name = || format!("collection {:?}", collection.name);
            collection.lock(|session| {
                if session.phase() == Phase::Lingering {
                    return;
                }
                if session.is_unsaved() {
                    self.add(Check::Disk, Readiness::Started, name() + " cannot be written to data_dir", REPAIR_DISK);
                }
                if let Some((cause, remedy)) = session.catch_up_stall() {
                    self.add(Check::CatchUpStalled, None, cause, remedy);
                }
                self.check_replica_set(&session.acks().replicas, config, name);
                holders.extend(session.acks().replicas.holders_down().cloned());
                lags.extend(Some(session.replica.behind()).filter(|&lag| lag > 0).map(|lag| (name(), lag)));
            });
        }
        for log in Member(node).logs() {
            let name = format!("log {:?}", log.name());
            log.lock(|open| {
                if open.session.phase() == Phase::Lingering {
                    return;
                }
                if let Some(failure) = open.store_failure() {
                    let then = if open.log().failure().is_some() {
                        "then restart the node"
                    } else {
                        "the next write clears this"
                    };
                    // The node stays ready, because otherwise it might never get that write.
                    self.add(
                        Check::Disk,
                        None,
                        format!("{name} cannot be written: {failure}"),
                        &format!("{REPAIR_DISK}; {then}"),
                    );
                }
                if let Some((cause, remedy)) = open.log().order_stall.as_ref().and_then(|text| text.rsplit_once("; ")) {
                    self.add(
                        Check::OrderStalled,
                        None,
                        format!("the total order of {name} is stalled: {cause}"),
                        remedy,
                    );
                }
                if let Some((cause, remedy)) = open.session.catch_up_stall() {
                    self.add(Check::CatchUpStalled, None, cause, remedy);
                }
                self.check_replica_set(&open.session.acks().replicas, config, || name.clone());
                holders.extend(open.session.acks().replicas.holders_down().cloned());
                lags.extend(Some((name, open.log().behind())).filter(|&(_, lag)| lag > 0));
            });
        }
        for name in holders {
            let cause =
                format!("{:?} is down, and its data_dir may have data that no other member stores", name.as_str());
            self.add(
                Check::HolderDown,
                None,
                cause,
                "start it again, or `bruit forget` it if that data is gone for good",
            );
        }
        self.check_lags(node, config, lags, clock::mono());
    }

    fn check_replica_set(&mut self, replicas: &Enrollment, config: &Config, name: impl Fn() -> String) {
        if replicas.unknown_since().is_some_and(|since| clock::mono().since(since) >= config.health_patience)
            && let Some((cause, remedy)) = replicas.obstacle()
        {
            self.add(Check::ReplicaSetUnknown, None, format!("{} confirms no majority: {cause}", name()), remedy);
        }
        if let Some(missing) = replicas.blocking_absentees().filter(|_| replicas.stores().is_none()) {
            let missing = Vec::from_iter(missing.iter().take(8).map(|name| name.as_str())).join(", ");
            let cause = format!("{} cannot reach a majority of its replica set (missing: {missing})", name());
            let remedy = "start them, or `bruit forget` those that are gone for good; with the option stores, only the stores count";
            self.add(Check::NoMajority, None, cause, remedy);
        }
    }

    fn check_lags(&mut self, node: &Shared, config: &Config, lags: Vec<(String, u64)>, now: Instant) {
        let mut known = node.services.vitals.lags.lock();
        let before = std::mem::take(&mut *known);
        for (name, lag) in lags {
            let (lowest, since) = before.get(&name).copied().filter(|&(lowest, _)| lowest <= lag).unwrap_or((lag, now));
            if lag >= LARGE_LAG || now.since(since) >= config.health_patience {
                let remedy =
                    "unless that number falls, check this node's disk and its TCP connections to the other replicas";
                self.add(Check::ReplicationLag, None, format!("{name} lacks {lag} writes of other members"), remedy);
            }
            known.insert(name, (lowest, since));
        }
    }

    fn check_handlers(&mut self, node: &Shared, config: &Config) {
        let (vitals, patience) = (&node.services.vitals, config.health_patience);
        if vitals.handler_time(clock::mono()) >= patience {
            let cause = format!("a handler has been running for more than {patience:?}, and blocks all others");
            self.add(
                Check::HandlersBlocked,
                None,
                cause,
                "find it in a stack dump, and move its work to another thread",
            );
        }
        if let Some((name, _)) = vitals.script.lock().as_ref().filter(|(_, since)| since.elapsed() >= patience) {
            let cause = format!("{name} has been running for more than {patience:?}, and later events wait for it");
            self.add(Check::HandlersBlocked, None, cause, "end its process, or set a shorter handler_timeout");
        }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; {}", self.cause, self.remedy)
    }
}
