//! One voter: Raft, the state machine, and the handling of client requests.
//!
//! ```text
//! member ──Request──▶ any voter ──▶ leader: propose ──majority──▶ apply ──▶ Reply, back the same way
//! ```
//! Every voter applies committed commands, and forwards requests and replies. The leader's additional state is in
//! `requests`.

mod peers;

use alloc::boxed::Box;
use alloc::vec::Vec;

use self::peers::Peers;
pub use super::cx::{Cx, Say};
use super::durability::flusher::Flusher;
use super::durability::recovery::{Fault, Recovered, Recovery};
use super::durability::store::{Flush, Flushed};
use super::leases::Leading;
use super::machine::snapshot::{Decoder, Encoder};
use super::machine::{Effects, Machine, SESSIONS_MAX};
use super::mutants::{Mutant, Rules};
use super::overdue::Overdue;
use super::raft::bootstrap::{CLOCK_MAX, MayFound};
use super::raft::{Conclusion, Cx as RaftCx, LOG_MAX, Parts, Raft, Timing, Wanted};
use super::requests::{CONTACTS_MAX, PENDING_MAX, Requests};
use super::upgrade::{self, Upgrade};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::agreement::{self, Act, Command, LARGE_STORE, Reply, Request, Settings};
use bruit_base::wire::announcement::{Grants, Role};
use bruit_base::wire::quorum::{Ballot, Call, Entry, Generation, Memory, Message, Payload, Roster, Voter};
use bruit_base::wire::voter_trailer::{StoreMark, Trailer};

#[derive(Debug)]
pub struct Group {
    peers: Peers,
    /// The newest command version that this voter understands.
    version: u32,
    raft: Raft,
    machine: Machine,
    /// The snapshot being received.
    incoming: Option<Decoder>,
    /// The settings from this member's options.
    settings: Settings,
    upgrade: Upgrade,
    requests: Option<Requests>,
    overdue: Overdue,
    /// `None` for a volatile voter.
    flusher: Option<Flusher>,
    /// This turn's messages, by server id.
    outgoing: Vec<(RunId, Message)>,
    /// Runs that still have a session, although a kernel has reported the exit of their process.
    exited: SortedSet<RunId>,
    /// Changes whenever a session begins or ends.
    sessions_version: u64,
    /// `keys` covers every key that was claimed, granted or not.
    grants: Grants,
    /// The number of dropped messages that no correct voter sends.
    refused: u64,
    incidents: Vec<Incident>,
    /// The generation of the log at the end of the last turn.
    generation: Generation,
    /// The last generation that was replaced without passing on its log, and its keys until the engine takes them.
    replaced: Option<(Generation, Vec<agreement::Entry>)>,
    /// This voter resumed with keys that were stored under another name.
    is_renamed: bool,
    /// This voter's store was unreadable, and may hold keys that no other voter has.
    has_unread_store: bool,
    /// The last leader whose process is known to have exited. Its late heartbeats must not delay the election.
    exited_leader: Option<RunId>,
    rules: Rules,
}

/// A condition to report to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// A new generation has replaced the one whose log this voter had.
    Recovered,
    /// The majority is lost, and `quorum_recovery` is `manual`.
    NeedsReset,
    /// A seat is held by a release that cannot hold the state.
    Outgrown,
    /// A peer has seen a later state of this voter's store.
    RolledBack,
    /// The leader lacks entries that this voter had committed.
    Contradicted,
    /// A write to the store hangs.
    StoreHangs,
}

/// Calls Raft with a context borrowed from this turn's.
macro_rules! raft {
    ($group:ident, $cx:ident, |$raft:ident, $inner:ident| $do:expr) => {{
        let $inner =
            &mut RaftCx { now: $cx.now, clock: $cx.clock, rng: $cx.rng, timing: $cx.timing, out: &mut $group.outgoing };
        let $raft = &mut $group.raft;
        $do
    }};
}

/// Borrows the parts of the voter that the leader's duties use.
macro_rules! leading {
    ($group:ident) => {
        Leading {
            run: $group.peers.me,
            raft: &mut $group.raft,
            machine: &$group.machine,
            overdue: &mut $group.overdue,
            rules: $group.rules,
        }
    };
}

impl Group {
    /// `seats` comes from the configuration, and should be the same on all voters.
    pub fn new(cx: &mut Cx<'_>, me: Voter, seats: Vec<NodeName>, settings: Settings, rules: Rules) -> Group {
        let memory = Memory { lease: settings.lease_ms, ..Memory::default() };
        let mut out = Vec::new();
        let inner = &mut RaftCx { now: cx.now, clock: cx.clock, rng: cx.rng, timing: cx.timing, out: &mut out };
        Group {
            peers: Peers::new(me.clone()),
            version: me.version,
            raft: Raft::new(inner, me, seats, memory, rules),
            machine: Machine::default(),
            incoming: None,
            settings,
            upgrade: Upgrade::default(),
            requests: None,
            overdue: Overdue::default(),
            flusher: None,
            outgoing: Vec::new(),
            exited: SortedSet::new(),
            sessions_version: 0,
            grants: Grants::default(),
            refused: 0,
            incidents: Vec::new(),
            generation: Generation::default(),
            replaced: None,
            is_renamed: false,
            has_unread_store: false,
            exited_leader: None,
            rules,
        }
    }

    /// Makes a new voter durable.
    pub fn use_store(&mut self) {
        self.flusher = Some(Flusher::new(0));
        self.raft.use_store();
    }

    /// Resumes a new, durable voter from its store.
    pub fn resume(&mut self, cx: &mut Cx<'_>, Recovery { state, fault }: Recovery) {
        self.has_unread_store = matches!(fault, Some(Fault::Unreadable(_)));
        if fault == Some(Fault::Damaged) || self.has_unread_store {
            self.raft.on_lost_log();
        }
        let is_ignored = matches!(fault, Some(Fault::Foreign(_))) && self.rules.lack(Mutant::IgnoresRenamedStore);
        let Some(state) = state.filter(|_| !is_ignored) else { return };
        let Recovered { saved, writes, witness, log, applied, machine, .. } = *state;
        // A voter of protocol 2 knows servers only by their runs.
        let is_known = log.configuration().1.voters.iter().all(|voter| voter.version >= LARGE_STORE);
        let is_intact = is_known && (fault.is_none() || self.rules.lack(Mutant::TrustsDamage));
        raft!(self, cx, |raft, inner| raft.resume(inner, saved, (log, applied), is_intact));
        (self.machine, self.peers.witness, self.generation) = (machine, witness, self.raft.group());
        let is_foreign = matches!(fault, Some(Fault::Foreign(_)));
        self.flusher.insert(Flusher::new(writes)).dormant = is_foreign.then(|| self.raft.hard_state());
        self.on_new_state();
        self.is_renamed = is_foreign && self.machine.written().next().is_some();
        // The store does not record which keys were ever claimed.
        if self.with_tail().is_used() {
            self.grants = Grants { keys: !0, top: self.machine.generation(), ..self.grants };
        }
    }

    /// Takes the store back from another voter of this member.
    pub fn reclaim_store(&mut self) {
        self.flusher.iter_mut().for_each(|flusher| flusher.start_over(&mut self.raft));
    }

    /// Returns `true` once when the driver should call [`Group::take_flush`].
    pub fn announce_flush(&mut self) -> bool {
        self.flusher.as_mut().is_some_and(Flusher::announce)
    }

    /// `option` is stored for the engine.
    pub fn take_flush(&mut self, option: u64) -> Option<Flush> {
        self.flusher.as_mut()?.take(&mut self.raft, &self.machine, &self.peers.witness, option)
    }

    /// Like `take_flush`, for a voter that is being suspended. Returns `None` if its log does not fit in one flush.
    pub fn take_last_flush(&mut self, option: u64) -> Option<Flush> {
        self.flusher.as_mut()?.rewrite(&mut self.raft);
        self.take_flush(option).filter(|_| !self.raft.has_unsubmitted())
    }

    /// Handles a completed flush; `result` is `None` if it failed.
    pub fn on_flushed(&mut self, cx: &mut Cx<'_>, result: Option<Flushed>) {
        let Some(flusher) = &mut self.flusher else { return };
        raft!(self, cx, |raft, inner| flusher.on_flushed(inner, raft, result));
        self.finish(cx);
    }

    pub fn on_backlog(&mut self, now: Instant, voter: RunId) {
        self.raft.on_backlog(now, voter);
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, run: RunId, message: Message) {
        if !knows_all(&message, self.version) {
            // A voter that skipped an entry would diverge from the others.
            self.refused += 1;
            return;
        }
        let Some(from) = self.peers.identify(cx, &mut self.raft, self.rules, run, message.trailer.store) else {
            return;
        };
        match message.call {
            Call::Exited { run } if self.raft.leads() && self.raft.configuration().has(from) => self.note_exit(run),
            Call::RolledBack { id } if id == self.raft.run() && self.has_resumed() => {
                self.renounce(cx);
                self.report(Incident::RolledBack);
            }
            Call::RequestVote { .. } | Call::Vote { .. }
                if self.peers.is_on_probation(cx.now, cx.timing, &self.raft) => {}
            Call::AppendEntries { .. } if self.exited_leader == Some(run) => {}
            // That leader would count this run as a new server, whatever id it claims.
            Call::AppendEntries { .. } if self.has_resumed() && self.peers.speaks_protocol_2(run) => self.renounce(cx),
            _ => self.step(cx, from, message),
        }
        // The report may have been lost, or the leader may be new.
        if self.raft.leader() == Some(from) {
            self.report_exits();
        }
        self.finish(cx);
    }

    /// Whether this voter has the id of an earlier run.
    fn has_resumed(&self) -> bool {
        self.raft.run() != self.peers.me
    }

    fn renounce(&mut self, cx: &mut Cx<'_>) {
        raft!(self, cx, |raft, inner| raft.renounce(inner, self.peers.me));
        self.peers.update(cx.now, &mut self.raft);
    }

    /// Passes a message to Raft, and keeps its list of overdue sessions.
    fn step(&mut self, cx: &mut Cx<'_>, from: RunId, mut message: Message) {
        let (term, mut list, mut leader_round) = (message.term, message.trailer.overdue.take(), None);
        match message.call {
            Call::AppendEntries { round, .. } | Call::InstallSnapshot { round, .. } => leader_round = Some(round),
            Call::Vote { ballot: Ballot::Vote | Ballot::Transfer, granted: true }
                if term == self.raft.term() && self.raft.configuration().has(from) =>
            {
                list.take().into_iter().for_each(|list| self.overdue.on_vote(cx.now, from, term, list, self.rules));
            }
            _ => {}
        }
        let conclusion = raft!(self, cx, |raft, inner| raft.on_message(inner, from, message));
        if let Some(round) = leader_round.filter(|_| (self.raft.leader(), self.raft.term()) == (Some(from), term)) {
            self.overdue.on_leader(cx.now, (term, round), list);
        }
        self.conclude(cx, conclusion);
    }

    /// Handles a request from a client, or one that a voter forwarded.
    pub fn on_request(&mut self, cx: &mut Cx<'_>, from: RunId, request: Request) {
        let is_own = from == request.client;
        if !is_own && !self.is_voter(from) {
            self.refused += 1;
            return;
        }
        if let Some(requests) = &mut self.requests {
            requests.on_request(cx, &mut leading!(self), from, request);
            self.finish(cx);
        } else if let Some(leader) = self.leader().filter(|&leader| is_own && leader != self.peers.me)
            && !self.rules.lack(Mutant::Aloof)
        {
            cx.out.push((leader, Say::Request(request)));
        }
    }

    /// Forwards a reply to the client whose request this voter forwarded.
    pub fn on_reply(&mut self, cx: &mut Cx<'_>, from: RunId, reply: Reply) {
        if self.is_voter(from) && reply.client != self.peers.me {
            cx.out.push((reply.client, Say::Reply(reply)));
        }
    }

    pub fn tick(&mut self, cx: &mut Cx<'_>) {
        let conclusion = raft!(self, cx, |raft, inner| raft.tick(inner));
        self.conclude(cx, conclusion);
        self.finish(cx);
    }

    pub fn deadline(&self, timing: Timing) -> Instant {
        let leader = self.requests.as_ref().and_then(Requests::deadline);
        let flusher = self.flusher.as_ref().and_then(Flusher::deadline);
        [leader, flusher, self.peers.deadline()].into_iter().flatten().fold(self.raft.deadline(timing), Instant::min)
    }

    /// Sets the current seat holders.
    pub fn on_holders(&mut self, now: Instant, holders: impl Iterator<Item = Voter>) {
        self.peers.on_holders(now, &mut self.raft, holders.collect());
    }

    /// Sets the stores that the holders publish. Call [`Group::on_holders`] next.
    pub fn on_stores(&mut self, stores: impl Iterator<Item = (RunId, StoreMark)>) {
        self.peers.on_stores(&self.raft, self.rules, stores);
    }

    /// Handles the kernel's report that a run's process has exited. Its session ends without waiting for the lease.
    pub fn on_exit(&mut self, cx: &mut Cx<'_>, run: RunId) {
        if !self.raft.leads() && self.leader() == Some(run) && !self.rules.lack(Mutant::AwaitsExitedLeader) {
            self.exited_leader = Some(run);
            raft!(self, cx, |raft, inner| raft.on_leader_exit(inner));
        }
        self.note_exit(run);
        self.report_exits();
        self.finish(cx);
    }

    fn note_exit(&mut self, run: RunId) {
        if self.machine.session(run).is_some() {
            self.exited.insert(run);
        }
    }

    fn report_exits(&mut self) {
        let Some(leader) = self.raft.leader().filter(|_| !self.raft.leads()) else { return };
        for &run in self.exited.iter().filter(|&&run| !self.machine.has_delegated(run)) {
            self.outgoing.push((leader, Message::new(self.raft.group(), self.raft.term(), Call::Exited { run })));
        }
    }

    /// Transfers leadership before this process leaves. Returns `false` if it is not the leader or there is no
    /// successor.
    pub fn hand_over(&mut self, cx: &mut Cx<'_>) -> bool {
        let has_successor = raft!(self, cx, |raft, inner| raft.hand_over(inner));
        self.send(cx);
        has_successor
    }

    /// Merges the roster that other members publish.
    pub fn on_roster(&mut self, roster: &Roster) {
        self.raft.on_roster(roster);
        if self.generation.exists() && roster.group > self.raft.group() {
            self.set_aside();
        }
    }

    /// Saves the keys when another generation takes over. Unless that one began with this voter's log, this voter may
    /// hold the only copy of some acknowledged writes.
    fn set_aside(&mut self) {
        let group = self.raft.group();
        let is_needed = !self.raft.has_passed_log_on() && !self.rules.lack(Mutant::DropsReplacedKeys);
        if let Some(flusher) = self.flusher.as_mut().filter(|flusher| is_needed && flusher.replaced != Some(group)) {
            flusher.replaced = Some(group);
            self.replaced = Some((group, self.all_keys()));
        }
    }

    /// Whether this voter started with keys that were stored under another name.
    pub fn is_renamed(&self) -> bool {
        self.is_renamed
    }

    /// Whether this voter holds the keys of a renamed sole voter, which only a new group can adopt.
    pub fn has_adopted_keys(&self) -> bool {
        self.is_renamed && self.raft.is_unattached()
    }

    /// The written keys after applying the whole log, committed or not.
    pub fn all_keys(&self) -> Vec<agreement::Entry> {
        self.with_tail().written().collect()
    }

    fn with_tail(&self) -> Machine {
        let mut machine = self.machine.clone();
        machine.apply_tail(self.raft.unapplied());
        machine
    }

    /// Takes the number and the keys of a replaced generation.
    pub fn take_replaced(&mut self) -> Option<(u32, Vec<agreement::Entry>)> {
        let (group, keys) = self.replaced.as_mut().filter(|(_, keys)| !keys.is_empty())?;
        Some((group.number, core::mem::take(keys)))
    }

    /// See [`Raft::allow_founding`]. Only an operator or a live group may replace a store that could not be read.
    pub fn allow_founding(&mut self, may_found: MayFound) {
        let needs_order = self.guards_unread_store() && !self.rules.lack(Mutant::ReplacesUnreadStore);
        self.raft.allow_founding(if needs_order { may_found.min(MayFound::ByOrder) } else { may_found });
    }

    pub fn guards_unread_store(&self) -> bool {
        self.has_unread_store && !self.raft.group().exists()
    }

    pub fn cancel_order(&mut self) {
        self.raft.cancel_order();
    }

    /// Starts a new generation with these seats, because the others are permanently lost.
    pub fn begin_anew(&mut self, cx: &mut Cx<'_>, seats: Vec<NodeName>) {
        raft!(self, cx, |raft, inner| raft.begin_anew(inner, seats));
    }

    fn conclude(&mut self, cx: &mut Cx<'_>, conclusion: Option<Conclusion>) {
        match conclusion {
            Some(Conclusion::Founded { lease, unapplied }) => {
                self.machine.apply_tail(unapplied.iter());
                self.machine.begin(self.raft.group().number, lease);
                self.on_new_state();
            }
            Some(Conclusion::Part { is_first, bytes, completes }) => {
                let decoder = if is_first { Some(Decoder::default()) } else { self.incoming.take() };
                self.incoming = decoder.and_then(|mut decoder| decoder.push(&bytes).is_ok().then_some(decoder));
                let Some(snapshot) = completes else { return };
                match self.incoming.take().map(Decoder::finish) {
                    Some(Ok(machine)) => {
                        if snapshot.group != self.raft.group() {
                            self.set_aside();
                        } else if self.raft.is_contradicted() {
                            self.replaced = self.flusher.is_some().then(|| (snapshot.group, self.all_keys()));
                            self.report(Incident::Contradicted);
                        }
                        self.machine = machine;
                        self.on_new_state();
                        raft!(self, cx, |raft, inner| raft.install(inner, snapshot));
                    }
                    _ => self.refused += 1,
                }
            }
            None => {}
        }
    }

    /// Resets derived state after the state machine was replaced.
    fn on_new_state(&mut self) {
        self.sessions_version += 1;
        self.exited.retain(|&run| self.machine.session(run).is_some());
        self.grants = Grants::default();
        if self.machine.written().next().is_some() {
            self.grants.top = self.machine.generation();
        }
    }

    fn apply(&mut self, command: &Command, effects: &mut Effects) {
        self.machine.apply(command, effects);
        match command {
            Command::Open { .. } | Command::End { .. } => {
                self.sessions_version += 1;
                self.exited.retain(|&run| self.machine.session(run).is_some());
            }
            Command::Act { act: Act::Claim { key, .. }, .. } | Command::WideAct { act: Act::Claim { key, .. }, .. } => {
                self.grants.keys |= Grants::bit(key)
            }
            Command::Act { act: Act::Write { .. }, .. } | Command::WideAct { act: Act::Write { .. }, .. } => {
                self.grants.top = self.machine.generation()
            }
            _ => {}
        }
        if self.grants.keys != 0 && !self.machine.is_resting() {
            self.grants.top = self.machine.generation();
        }
    }

    /// Ends every turn: applies committed commands, and sends the messages that are due.
    fn finish(&mut self, cx: &mut Cx<'_>) {
        let mut effects = Effects::default();
        loop {
            while let Some((_, entry)) = self.raft.next_committed() {
                if let Some(command) = command_of(entry) {
                    self.apply(&command, &mut effects);
                }
            }
            if !self.lead(cx, &mut effects) {
                break;
            }
        }
        let before = core::mem::replace(&mut self.generation, self.raft.group());
        if before.exists() && before != self.generation {
            self.report(Incident::Recovered);
        }
        if self.raft.take_needs_order() && !self.guards_unread_store() {
            self.report(Incident::NeedsReset);
        }
        self.raft.remember(Memory { generation: self.machine.generation(), ..Memory::default() });
        let machine = &self.machine;
        self.raft.set_state_size(machine.usage().weight);
        let is_upgrading = self.raft.oldest_version() < LARGE_STORE && upgrade::is_under_way(&self.raft);
        let state = |version: u32| {
            let encoder = match version.min(self.version) {
                LARGE_STORE.. => Encoder::new(machine.clone()),
                _ if is_upgrading => return None,
                _ => Encoder::for_protocol_2(machine)?,
            };
            Some(Box::new(encoder) as Parts)
        };
        raft!(self, cx, |raft, inner| raft.flush(inner, state));
        self.peers.tick(cx, &self.raft);
        self.raft.assert_invariants();
        self.send(cx);
    }

    /// Sends the Raft messages that need not wait for the store.
    fn send(&mut self, cx: &mut Cx<'_>) {
        if let Some(flusher) = &mut self.flusher {
            for message in core::mem::take(&mut self.outgoing) {
                flusher.gate((cx.now, cx.timing), &self.raft, self.rules, message, &mut self.outgoing);
            }
            flusher.schedule(cx.now, cx.timing, &self.raft, &self.peers.witness);
            if flusher.detect_hang(cx.now, &self.raft) {
                self.report(Incident::StoreHangs);
            }
        }
        let store = self.store();
        for (to, mut message) in self.outgoing.drain(..) {
            message.trailer = Trailer { overdue: self.overdue.list_for(cx.now, &message.call), store };
            cx.out.push((self.peers.run_of(&self.raft, to), Say::Raft(message)));
        }
    }

    /// Performs the leader's duties. Returns `true` if that committed an entry, as it can with a single voter.
    fn lead(&mut self, cx: &mut Cx<'_>, effects: &mut Effects) -> bool {
        if self.raft.leads() {
            self.overdue.lead(cx.now, &self.raft, &self.machine, self.rules);
        }
        if !self.raft.is_informed_leader() {
            self.requests = None;
            return false;
        }
        self.raft.want(cx.now, self.machine.wanted_voters().map(|(change, seats)| Wanted { change, seats }));
        // A volatile group gets a new lease with its next generation, but a durable one may never have another.
        let keeps_lease = self.flusher.is_none() || self.machine.is_resting();
        let lease_ms = if keeps_lease { self.machine.lease().as_millis() as u32 } else { self.settings.lease_ms };
        let settings = Settings { lease_ms, ..self.settings };
        if self.upgrade.negotiate(cx, &mut self.raft, &self.machine, settings).is_err() {
            self.report(Incident::Outgrown);
        }
        let (has_resumed, leader) = (self.has_resumed(), &mut leading!(self));
        self.requests.take_if(|requests| requests.term() != leader.raft.term());
        if self.requests.is_none() && has_resumed {
            // If all stores were restored from backups, only the clock keeps fencing tokens from repeating. Their upper
            // half stays below the clock's current second.
            leader.propose(&Command::Raise { above: u64::from(cx.clock.min(CLOCK_MAX).saturating_sub(2)) << 32 });
        }
        let requests = self.requests.get_or_insert_with(|| Requests::new(cx, leader));
        requests.on_effects(cx.now, leader, core::mem::take(effects));
        requests.act(cx, leader, &self.exited);
        self.raft.has_committed()
    }

    fn report(&mut self, incident: Incident) {
        if !self.incidents.contains(&incident) {
            self.incidents.push(incident);
        }
    }

    pub fn next_incident(&mut self) -> Option<Incident> {
        self.incidents.pop()
    }

    /// The leader's run, if it is known.
    pub fn leader(&self) -> Option<RunId> {
        self.raft.leader().map(|id| self.peers.run_of(&self.raft, id))
    }

    fn is_voter(&self, run: RunId) -> bool {
        self.raft.configuration().has(self.peers.id_of(&self.raft, run))
    }

    /// `None` for a volatile voter.
    pub fn store(&self) -> Option<StoreMark> {
        self.flusher.as_ref().map(|flusher| flusher.mark(&self.raft))
    }

    pub fn flush_time(&self) -> Option<Duration> {
        self.flusher.as_ref().map(Flusher::time)
    }

    pub fn is_store_failing(&self) -> bool {
        self.flusher.as_ref().is_some_and(Flusher::is_failing)
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    #[cfg(feature = "testing")]
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
        self.raft.set_rules(rules);
    }

    pub fn sessions_version(&self) -> u64 {
        self.sessions_version
    }

    pub fn role(&self) -> Role {
        match (self.raft.is_voter(), self.raft.leader()) {
            (false, _) => Role::Observer,
            (true, None) => Role::Voter,
            (true, Some(_)) => Role::Working,
        }
    }

    /// What this voter has seen its generation grant. `top` is 0 until the generation has granted or stored something.
    pub fn grants(&self) -> Grants {
        let keys = if self.machine.is_resting() { 0 } else { self.grants.keys };
        Grants { keys, top: self.grants.top, lease_ms: self.machine.lease().as_millis() as u32 }
    }

    /// The name, size and limit of each structure that peers can grow.
    pub fn loads(&self) -> [(&'static str, usize, usize); 4] {
        let (contacts, pending) = self.requests.as_ref().map_or((0, 0), Requests::load);
        [
            ("bytes of the voters' log", self.raft.log_weight(), LOG_MAX),
            ("sessions with the voters", self.machine.sessions().count(), SESSIONS_MAX),
            ("clients of the leading voter", contacts, CONTACTS_MAX),
            ("requests to the voters", pending, PENDING_MAX),
        ]
    }

    /// The number of dropped messages that no correct voter sends.
    pub fn refused(&self) -> u64 {
        self.refused
    }
}

fn command_of(entry: &Entry) -> Option<Command> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    Some(Command::read(bytes).expect("checked when it came"))
}

/// Whether this voter can apply every command in the message.
fn knows_all(message: &Message, version: u32) -> bool {
    let Call::AppendEntries { entries, .. } = &message.call else { return true };
    entries.iter().all(|entry| match &entry.payload {
        Payload::Command(bytes) => Command::read(bytes).is_ok_and(|command| command.version() <= version),
        Payload::Nothing | Payload::Configuration(_) => true,
    })
}
