//! One voter: Raft, the state machine, and the handling of client requests.
//!
//! ```text
//! member ──Request──▶ any voter ──▶ leader: propose ──majority──▶ apply ──▶ Reply, back the same way
//! ```
//! Every voter applies committed commands, and forwards requests and replies. The leader's additional state is in
//! `leases`.

use alloc::boxed::Box;
use alloc::vec::Vec;

pub use super::cx::{Cx, Say};
use super::leases::{CONTACTS_MAX, Leases, PENDING_MAX};
use super::machine::snapshot::{Decoder, Encoder};
use super::machine::{Effects, Machine, SESSIONS_MAX};
use super::mutants::{Mutant, Rules};
use super::raft::bootstrap::MayFound;
use super::raft::{Conclusion, Cx as RaftCx, LOG_MAX, Parts, Raft, Timing, Wanted};
use super::upgrade::{self, Upgrade};
use crate::id::{NodeName, RunId};
use crate::sorted::SortedSet;
use crate::time::Instant;
use crate::wire::agreement::{Act, Command, LARGE_STORE, Reply, Request, Settings};
use crate::wire::announcement::{Grants, Role};
use crate::wire::quorum::{Call, Entry, Generation, Memory, Message, Payload, Roster, Voter};

#[derive(Debug)]
pub struct Group {
    me: RunId,
    /// The newest command version that this voter understands.
    version: u32,
    raft: Raft,
    machine: Machine,
    /// The snapshot that is arriving.
    incoming: Option<Decoder>,
    /// From this member's options.
    settings: Settings,
    upgrade: Upgrade,
    leases: Option<Leases>,
    /// Runs that still have a session, although a kernel has reported the exit of their process.
    exited: SortedSet<RunId>,
    /// Changes whenever a session begins or ends.
    sessions_version: u64,
    /// `keys` has every key that was claimed, granted or not.
    grants: Grants,
    /// The number of dropped messages that no correct voter sends.
    refused: u64,
    incidents: Vec<Incident>,
    /// The generation of the log at the end of the last turn.
    generation: Generation,
    rules: Rules,
}

/// Something that an operator must learn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// A new generation has replaced the one whose log this voter had.
    Recovered,
    /// The majority is lost, and `quorum_recovery` is `manual`.
    NeedsReset,
    /// A seat is held by a release that cannot hold the state.
    Outgrown,
}

/// Calls Raft with a context borrowed from this turn's.
macro_rules! raft {
    ($group:ident, $cx:ident, |$raft:ident, $inner:ident| $do:expr) => {{
        let mut out = Vec::new();
        let $inner = &mut RaftCx { now: $cx.now, clock: $cx.clock, rng: $cx.rng, timing: $cx.timing, out: &mut out };
        let $raft = &mut $group.raft;
        let result = $do;
        $cx.out.extend(out.into_iter().map(|(to, message)| (to, Say::Raft(message))));
        result
    }};
}

impl Group {
    /// `seats` comes from the configuration, and should be the same on all voters.
    pub fn new(cx: &mut Cx<'_>, me: Voter, seats: Vec<NodeName>, settings: Settings, rules: Rules) -> Group {
        let memory = Memory { lease: settings.lease_ms, ..Memory::default() };
        let mut out = Vec::new();
        let inner = &mut RaftCx { now: cx.now, clock: cx.clock, rng: cx.rng, timing: cx.timing, out: &mut out };
        Group {
            me: me.run,
            version: me.version,
            raft: Raft::new(inner, me, seats, memory, rules),
            machine: Machine::default(),
            incoming: None,
            settings,
            upgrade: Upgrade::default(),
            leases: None,
            exited: SortedSet::new(),
            sessions_version: 0,
            grants: Grants::default(),
            refused: 0,
            incidents: Vec::new(),
            generation: Generation::default(),
            rules,
        }
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, from: RunId, message: Message) {
        if !knows_all(&message, self.version) {
            // A voter that skipped an entry would diverge from the others.
            self.refused += 1;
            return;
        }
        if let Call::Exited { run } = message.call {
            if self.raft.leads() && self.raft.configuration().has(from) {
                self.on_exit(cx, run);
            }
            return;
        }
        let conclusion = raft!(self, cx, |raft, inner| raft.on_message(inner, from, message));
        self.conclude(cx, conclusion);
        self.finish(cx);
        // The report may have been lost, or the leader may be new.
        if self.raft.leader() == Some(from) {
            self.report_exits(cx);
        }
    }

    /// Handles a request from a client, or one that a voter forwarded.
    pub fn on_request(&mut self, cx: &mut Cx<'_>, from: RunId, request: Request) {
        let is_own = from == request.client;
        if !is_own && !self.raft.configuration().has(from) {
            self.refused += 1;
            return;
        }
        if let Some(leases) = &mut self.leases {
            leases.on_request(cx.now, &mut self.raft, &self.machine, from, request);
            self.finish(cx);
        } else if let Some(leader) = self.raft.leader().filter(|&leader| is_own && leader != self.me)
            && !self.rules.lack(Mutant::Aloof)
        {
            cx.out.push((leader, Say::Request(request)));
        }
    }

    /// Forwards a reply to the client whose request this voter forwarded.
    pub fn on_reply(&mut self, cx: &mut Cx<'_>, from: RunId, reply: Reply) {
        if self.raft.configuration().has(from) && reply.client != self.me {
            cx.out.push((reply.client, Say::Reply(reply)));
        }
    }

    pub fn tick(&mut self, cx: &mut Cx<'_>) {
        let conclusion = raft!(self, cx, |raft, inner| raft.tick(inner));
        self.conclude(cx, conclusion);
        self.finish(cx);
    }

    pub fn deadline(&self, timing: Timing) -> Instant {
        let leader = self.leases.as_ref().and_then(Leases::deadline);
        leader.into_iter().fold(self.raft.deadline(timing), Instant::min)
    }

    /// Sets the current seat holders.
    pub fn on_holders(&mut self, now: Instant, holders: impl Iterator<Item = Voter>) {
        self.raft.on_holders(now, holders);
    }

    /// Handles the kernel's report that a run's process has exited. Its session ends without waiting for the lease.
    pub fn on_exit(&mut self, cx: &mut Cx<'_>, run: RunId) {
        if self.machine.session(run).is_some() && self.exited.insert(run) {
            self.finish(cx);
            self.report_exits(cx);
        }
    }

    fn report_exits(&self, cx: &mut Cx<'_>) {
        let Some(leader) = self.raft.leader().filter(|&leader| leader != self.me) else { return };
        let (group, term) = (self.raft.group(), self.raft.term());
        for &run in self.exited.iter().filter(|&&run| !self.machine.has_delegated(run)) {
            cx.out.push((leader, Say::Raft(Message { group, term, call: Call::Exited { run } })));
        }
    }

    /// Transfers leadership before this process leaves. Returns `false` if it is not the leader or there is no
    /// successor.
    pub fn hand_over(&mut self, cx: &mut Cx<'_>) -> bool {
        raft!(self, cx, |raft, inner| raft.hand_over(inner))
    }

    /// Merges the roster that other members publish.
    pub fn on_roster(&mut self, roster: &Roster) {
        self.raft.on_roster(roster);
    }

    /// See [`Raft::allow_founding`].
    pub fn allow_founding(&mut self, may_found: MayFound) {
        self.raft.allow_founding(may_found);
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
                for command in unapplied.iter().filter_map(command_of) {
                    self.machine.apply(&command, &mut Effects::default());
                }
                self.machine.begin(self.raft.group().number, lease);
                self.on_new_state();
            }
            Some(Conclusion::Part { is_first, bytes, completes }) => {
                let decoder = if is_first { Some(Decoder::default()) } else { self.incoming.take() };
                self.incoming = decoder.and_then(|mut decoder| decoder.push(&bytes).is_ok().then_some(decoder));
                let Some(snapshot) = completes else { return };
                match self.incoming.take().map(Decoder::finish) {
                    Some(Ok(machine)) => {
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
            Command::Act { act: Act::Claim { key, .. }, .. } => self.grants.keys |= Grants::bit(key),
            Command::Act { act: Act::Write { .. }, .. } => self.grants.top = self.machine.generation(),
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
        if self.raft.take_needs_order() {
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
    }

    /// Performs the leader's duties. Returns `true` if that committed an entry, as it can with a single voter.
    fn lead(&mut self, cx: &mut Cx<'_>, effects: &mut Effects) -> bool {
        if !self.raft.is_informed_leader() {
            self.leases = None;
            return false;
        }
        let term = self.raft.term();
        if self.leases.as_ref().is_none_or(|leases| leases.term() != term) {
            self.leases = Some(Leases::new(cx.now, term, &self.machine, self.rules));
        }
        self.raft.want(cx.now, self.machine.wanted_voters().map(|(change, seats)| Wanted { change, seats }));
        let settings = Settings { lease_ms: self.machine.lease().as_millis() as u32, ..self.settings };
        if self.upgrade.negotiate(cx, &mut self.raft, &self.machine, settings).is_err() {
            self.report(Incident::Outgrown);
        }
        let leases = self.leases.as_mut().expect("it was just made");
        leases.on_effects(cx.now, &self.machine, core::mem::take(effects));
        leases.act(cx, &mut self.raft, &self.machine, &self.exited);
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

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Applies from the next term as leader. Raft keeps its initial rules.
    #[cfg(feature = "testing")]
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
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
        let (contacts, pending) = self.leases.as_ref().map_or((0, 0), Leases::load);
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
