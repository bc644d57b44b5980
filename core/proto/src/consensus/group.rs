//! A seat's part in the group: Raft, the state machine, and the requests of members.
//!
//! ```text
//! member ──Request──▶ any voter ──▶ leader: propose ──majority──▶ apply ──▶ Reply, back the same way
//! ```
//! What only a leader knows is in `leadership`. This file does what all voters do: they apply what is committed, and pass on
//! requests and replies.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::leases::{CONTACTS_MAX, Leadership, QUESTIONS_MAX};
use super::machine::{Effects, Machine, SESSIONS_MAX};
use super::mutants::{Mutant, Rules};
use super::raft::{Conclusion, Cx as RaftCx, LOG_MAX, Raft, Timing, Wanted};
use crate::id::{NodeName, RunId};
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::agreement::{Act, Command, Reply, Request};
use crate::wire::announcement::{Grants, Role};
use crate::wire::quorum::{Call, ENTRIES_MAX, Memory, Message, Payload, Roster, Voter};

/// All of its contact with the world.
pub struct Cx<'a> {
    pub now: Instant,
    /// Seconds since 2025 by the wall clock.
    pub clock: u32,
    pub rng: &'a mut Rng,
    pub timing: Timing,
    /// What to send, and to which run. That may be our own.
    pub out: &'a mut Vec<(RunId, Say)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Say {
    Raft(Message),
    Request(Request),
    Reply(Reply),
}

#[derive(Debug)]
pub struct Group {
    me: RunId,
    /// The newest commands that it understands.
    version: u32,
    raft: Raft,
    machine: Machine,
    leadership: Option<Leadership>,
    /// Runs that still have a session, although a kernel has reported the exit of their process.
    exited: BTreeSet<RunId>,
    /// Changes whenever a session begins or ends.
    sessions_version: u64,
    /// `keys` has every key that was claimed, granted or not.
    grants: Grants,
    /// Messages that no honest voter sends.
    refused: u64,
    rules: Rules,
}

/// Lends the parts of a turn to Raft.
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
    /// `seats` and `lease` are configured, and should be the same at all seats.
    pub fn new(cx: &mut Cx<'_>, me: Voter, seats: Vec<NodeName>, memory: Memory, rules: Rules) -> Group {
        let mut out = Vec::new();
        let inner = &mut RaftCx { now: cx.now, clock: cx.clock, rng: cx.rng, timing: cx.timing, out: &mut out };
        Group {
            me: me.run,
            version: me.version,
            raft: Raft::new(inner, me, seats, memory, rules),
            machine: Machine::default(),
            leadership: None,
            exited: BTreeSet::new(),
            sessions_version: 0,
            grants: Grants::default(),
            refused: 0,
            rules,
        }
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, from: RunId, message: Message) {
        if !knows_all(&message, self.version) {
            // A voter that skipped an entry would have another state than the rest.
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

    /// From a member, or from a voter that passes it on.
    pub fn on_request(&mut self, cx: &mut Cx<'_>, from: RunId, request: Request) {
        let is_own = from == request.client;
        if !is_own && !self.raft.configuration().has(from) {
            self.refused += 1;
            return;
        }
        if let Some(leadership) = &mut self.leadership {
            leadership.on_request(cx.now, &mut self.raft, &self.machine, from, request);
            self.finish(cx);
        } else if let Some(leader) = self.raft.leader().filter(|&leader| is_own && leader != self.me)
            && !self.rules.lack(Mutant::Aloof)
        {
            cx.out.push((leader, Say::Request(request)));
        }
    }

    /// A reply for a member whose request this voter has passed on.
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
        let leader = self.leadership.as_ref().and_then(Leadership::deadline);
        leader.into_iter().fold(self.raft.deadline(timing), Instant::min)
    }

    /// Who holds the seats now.
    pub fn on_holders(&mut self, now: Instant, holders: impl Iterator<Item = Voter>) {
        self.raft.on_holders(now, holders);
    }

    /// The kernel that ran that run's process has reported its exit. Its session ends without waiting for the lease.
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

    /// This process is about to leave: another voter takes over. False: there is none, or this one does not lead.
    pub fn hand_over(&mut self, cx: &mut Cx<'_>) -> bool {
        raft!(self, cx, |raft, inner| raft.hand_over(inner))
    }

    /// What others know of the seats.
    pub fn on_roster(&mut self, roster: &Roster) {
        self.raft.on_roster(roster);
    }

    /// See [`Raft::allow_founding`].
    pub fn allow_founding(&mut self, may_found: bool) {
        self.raft.allow_founding(may_found);
    }

    pub fn cancel_order(&mut self) {
        self.raft.cancel_order();
    }

    /// Begins a new generation with these seats, because others are lost for good.
    pub fn begin_anew(&mut self, cx: &mut Cx<'_>, seats: Vec<NodeName>) {
        raft!(self, cx, |raft, inner| raft.begin_anew(inner, seats));
    }

    fn conclude(&mut self, cx: &mut Cx<'_>, conclusion: Option<Conclusion>) {
        match conclusion {
            Some(Conclusion::Founded { lease }) => {
                self.machine.begin(self.raft.group().number, lease);
                self.on_new_state();
            }
            Some(Conclusion::Snapshot(snapshot)) => match Machine::read(&snapshot.state) {
                Ok(machine) => {
                    self.machine = machine;
                    self.on_new_state();
                    raft!(self, cx, |raft, inner| raft.install(inner, snapshot));
                }
                Err(_) => self.refused += 1,
            },
            None => {}
        }
    }

    /// The state machine was replaced as a whole.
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

    /// Ends every turn: applies committed commands, and sends messages that are due.
    fn finish(&mut self, cx: &mut Cx<'_>) {
        let mut effects = Effects::default();
        loop {
            while let Some((_, entry)) = self.raft.next_committed() {
                if let Payload::Command(bytes) = &entry.payload {
                    let command = Command::read(bytes).expect("checked when it came");
                    self.apply(&command, &mut effects);
                }
            }
            if !self.lead(cx, &mut effects) {
                break;
            }
        }
        self.raft.remember(Memory { generation: self.machine.generation(), ..Memory::default() });
        let machine = &self.machine;
        raft!(self, cx, |raft, inner| raft.flush(inner, || machine.write()));
    }

    /// Does what a leader has to. True where a voter that decides alone has committed something by it.
    fn lead(&mut self, cx: &mut Cx<'_>, effects: &mut Effects) -> bool {
        if !self.raft.is_informed_leader() {
            self.leadership = None;
            return false;
        }
        let term = self.raft.term();
        if self.leadership.as_ref().is_none_or(|leadership| leadership.term() != term) {
            self.leadership = Some(Leadership::new(cx.now, term, &self.machine, self.rules));
        }
        self.raft.want(cx.now, self.machine.wanted_voters().map(|(change, seats)| Wanted { change, seats }));
        let leadership = self.leadership.as_mut().expect("it was just made");
        leadership.on_effects(cx.now, &self.machine, core::mem::take(effects));
        leadership.act(cx, &mut self.raft, &self.machine, &self.exited);
        self.raft.has_committed()
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// For the next leadership. Raft keeps the rules that it began with.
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

    /// What grows with what others send: a name, how much there is, and the most that there can be.
    pub fn loads(&self) -> [(&'static str, usize, usize); 4] {
        let (contacts, questions) = self.leadership.as_ref().map_or((0, 0), Leadership::load);
        [
            ("bytes of the voters' log", self.raft.log_weight(), LOG_MAX + 2 * ENTRIES_MAX),
            ("sessions with the voters", self.machine.sessions().count(), SESSIONS_MAX),
            ("clients of the leading voter", contacts, CONTACTS_MAX),
            ("requests to the voters", questions, QUESTIONS_MAX),
        ]
    }

    /// Messages that were dropped because no honest voter sends them.
    pub fn refused(&self) -> u64 {
        self.refused
    }
}

/// All commands in it can be applied here.
fn knows_all(message: &Message, version: u32) -> bool {
    let Call::AppendEntries { entries, .. } = &message.call else { return true };
    entries.iter().all(|entry| match &entry.payload {
        Payload::Command(bytes) => Command::read(bytes).is_ok_and(|command| command.version() <= version),
        Payload::Nothing | Payload::Configuration(_) => true,
    })
}
