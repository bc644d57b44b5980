//! What only the leader knows, and forgets with its leadership: leases, and what clients wait for.
//!
//! **Leases.** A client holds its claims for one lease from the moment at which it *sent* a request that was confirmed. The leader
//! counts from when it *received* one, and adds a margin, since clocks may run at different rates. So the client always stops
//! first. Renewals are in no log: instead a new leader treats every session as renewed at its election. That is late enough,
//! because a renewal counts only when a majority has confirmed the leader after it arrived, and that majority cannot have
//! elected the next leader before.
//!
//! A lease ends early only if a kernel has reported the exit of the client's process. Silence, a refused connection and a newer run
//! of the same name prove nothing.
//!
//! **Replies** leave when the leader is confirmed and what the request proposed is applied. A claim that is granted later is
//! reported at once, and again until its client says that it knows.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::group::{Cx, Say};
use super::machine::{Effects, Machine};
use super::mutants::{Mutant, Rules};
use super::raft::Raft;
use crate::id::RunId;
use crate::time::{Duration, Instant};
use crate::wire::PROTOCOL_MAX;
use crate::wire::agreement::{Command, LIST_MAX, News, Reply, Request, Session, Standing, Watch};
use crate::wire::quorum::{Index, Term};

/// Clients of which a leader remembers what they wait for. The requests of more are not answered. Chosen.
pub const CONTACTS_MAX: usize = 2048;

/// Requests that wait for a majority. Of more than that the oldest is dropped, and its client asks again. Chosen.
pub const QUESTIONS_MAX: usize = 2048;

#[derive(Debug)]
pub struct Leadership {
    term: Term,
    rules: Rules,
    leases: BTreeMap<RunId, Lease>,
    /// Sessions by a time before which their leases do not run out.
    due: BTreeSet<(Instant, RunId)>,
    /// When this leader may begin to grant claims. `None`: the generation does so already, or is about to.
    rests_until: Option<Instant>,
    questions: VecDeque<Question>,
    contacts: BTreeMap<RunId, Contact>,
    /// When something is told again, and to whom.
    again: BTreeSet<(Instant, RunId)>,
    /// The state machine's last number when its changes were told.
    told: u64,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    until: Instant,
    /// Its end is proposed. A renewal comes too late.
    is_ending: bool,
}

/// A request that waits for its reply.
#[derive(Debug)]
struct Question {
    via: RunId,
    request: Request,
    /// The round in which a majority has to confirm this leader.
    round: u64,
    /// The last entry that it has proposed.
    index: Index,
}

#[derive(Debug)]
struct Contact {
    /// The voter through which it asks, or itself.
    via: RunId,
    heard: Instant,
    session: Session,
    /// Acts that are in the log, and not applied yet.
    proposed: BTreeSet<u64>,
    /// Claims that were granted, and of which it does not know that.
    granted: BTreeSet<u64>,
    watches: Vec<Watch>,
    /// Up to here nothing has changed that it watches.
    unchanged: u64,
    /// News are on their way to it.
    is_told: bool,
    /// Its place in `again`.
    alarm: Option<Instant>,
}

impl Leadership {
    pub fn new(now: Instant, term: Term, machine: &Machine, rules: Rules) -> Leadership {
        let mut leadership = Leadership {
            term,
            rules,
            leases: BTreeMap::new(),
            due: BTreeSet::new(),
            rests_until: None,
            questions: VecDeque::new(),
            contacts: BTreeMap::new(),
            again: BTreeSet::new(),
            told: 0,
        };
        let patience = leadership.patience(machine);
        if machine.is_resting() {
            leadership.rests_until = Some(if rules.lack(Mutant::Restless) { now } else { now + patience });
        }
        let until = if rules.lack(Mutant::HastyLeader) { now } else { now + patience };
        machine.sessions().for_each(|session| leadership.begin_lease(session.run, until));
        leadership
    }

    /// How many clients it remembers, and how many requests wait.
    pub fn load(&self) -> (usize, usize) {
        (self.contacts.len(), self.questions.len())
    }

    pub fn term(&self) -> Term {
        self.term
    }

    /// How long a session lasts after its last renewal has arrived. Clocks whose rates differ by up to an eighth do no harm.
    fn patience(&self, machine: &Machine) -> Duration {
        let lease = machine.lease();
        if self.rules.lack(Mutant::NoMargin) { lease } else { lease + lease / 8 }
    }

    fn begin_lease(&mut self, run: RunId, until: Instant) {
        self.leases.insert(run, Lease { until, is_ending: false });
        self.due.insert((until, run));
    }

    pub fn on_request(&mut self, now: Instant, raft: &mut Raft, machine: &Machine, via: RunId, mut request: Request) {
        let session = Session { run: request.client, ticket: request.session };
        if !self.note(now, machine, via, session, &request) {
            return;
        }
        let before = raft.last().index;
        let mut is_taken = true;
        if request.remembers > machine.last() && !self.rules.lack(Mutant::Forgetful) {
            is_taken &= self.propose(raft, &Command::Raise { above: request.remembers });
        }
        if machine.has(session) {
            let patience = self.patience(machine);
            let lease = self.leases.get_mut(&session.run).expect("every session has a lease");
            if lease.is_ending {
                return;
            }
            lease.until = now + patience;
            if let Some(claims) = &request.claims
                && machine.has_others(session.run, request.upto, claims)
                && !self.rules.lack(Mutant::Hoarder)
            {
                let (upto, claims) = (request.upto, claims.clone());
                is_taken &= self.propose(raft, &Command::Keep { session, upto, claims });
            }
            for (number, act) in core::mem::take(&mut request.acts) {
                if machine.answer((session.run, number)).is_some() || self.is_proposed(session.run, number) {
                    continue;
                }
                let act = Command::Act { session, number, settled: request.settled, act };
                if self.propose(raft, &act) {
                    self.contacts.get_mut(&session.run).expect("it was just noted").proposed.insert(number);
                } else {
                    is_taken = false;
                }
            }
        } else if let Some(name) = &request.open {
            is_taken &= self.propose(raft, &Command::Open { session, name: name.clone() });
        }
        let has_more = raft.last().index > before || !self.contacts[&session.run].proposed.is_empty();
        let index = if has_more { raft.last().index } else { Index(0) };
        // If the log has no room for a request, the client repeats it.
        if let (true, Some(round)) = (is_taken, raft.confirm()) {
            if self.questions.len() == QUESTIONS_MAX {
                self.questions.pop_front();
            }
            self.questions.push_back(Question { via, request, round, index });
        }
    }

    fn is_proposed(&self, run: RunId, number: u64) -> bool {
        self.contacts.get(&run).is_some_and(|contact| contact.proposed.contains(&number))
    }

    /// False: the log has no room, or not every voter would understand the command.
    fn propose(&self, raft: &mut Raft, command: &Command) -> bool {
        if command.version() > commands(raft) && !self.rules.lack(Mutant::Modern) {
            return false;
        }
        let mut bytes = Vec::new();
        command.write(&mut bytes);
        raft.propose(&bytes).is_ok()
    }

    /// Remembers what the client knows. False: there is no room for more clients.
    fn note(&mut self, now: Instant, machine: &Machine, via: RunId, session: Session, request: &Request) -> bool {
        if self.contacts.len() >= CONTACTS_MAX && !self.contacts.contains_key(&session.run) {
            let silent = |contact: &Contact| contact.heard + machine.lease() * 2 < now;
            self.contacts.retain(|_, contact| !silent(contact));
            if self.contacts.len() >= CONTACTS_MAX {
                return false;
            }
        }
        let contact = self.contacts.entry(session.run).or_insert_with(|| Contact {
            via,
            heard: now,
            session,
            proposed: BTreeSet::new(),
            granted: BTreeSet::new(),
            watches: Vec::new(),
            unchanged: 0,
            is_told: false,
            alarm: None,
        });
        if contact.session != session {
            contact.proposed.clear();
            contact.granted.clear();
        }
        (contact.via, contact.heard, contact.session) = (via, now, session);
        contact.proposed = contact.proposed.split_off(&request.settled);
        contact.proposed.retain(|&number| machine.answer((session.run, number)).is_none());
        contact.granted.retain(|number| request.waiting.contains(number) || *number > request.upto);
        contact.watches.clone_from(&request.watches);
        contact.unchanged = 0;
        // The reply to this request brings what is new.
        contact.is_told = !request.watches.is_empty();
        true
    }

    /// Commands were applied.
    pub fn on_effects(&mut self, now: Instant, machine: &Machine, effects: Effects) {
        for run in effects.sessions {
            match machine.session(run) {
                Some(_) => {
                    let until = now + self.patience(machine);
                    self.begin_lease(run, until);
                }
                None => _ = self.leases.remove(&run),
            }
        }
        for (run, number) in effects.granted {
            if let Some(contact) = self.contacts.get_mut(&run) {
                contact.granted.insert(number);
                self.remind(run, now);
            }
        }
    }

    /// Tells the client something at that time.
    fn remind(&mut self, run: RunId, at: Instant) {
        let Some(contact) = self.contacts.get_mut(&run) else { return };
        if let Some(old) = contact.alarm.replace(at) {
            self.again.remove(&(old, run));
        }
        self.again.insert((at, run));
    }

    /// Does what is due.
    pub fn act(&mut self, cx: &mut Cx<'_>, raft: &mut Raft, machine: &Machine, exited: &BTreeSet<RunId>) {
        self.end_sessions(cx, raft, machine, exited);
        if self.rests_until.is_some_and(|until| until <= cx.now) {
            let is_over = self.propose(raft, &Command::Resume);
            self.rests_until = if is_over { None } else { Some(cx.now + cx.timing.heartbeat) };
        }
        self.answer(cx, raft, machine);
        self.tell(cx, raft, machine);
    }

    fn end_sessions(&mut self, cx: &Cx<'_>, raft: &mut Raft, machine: &Machine, exited: &BTreeSet<RunId>) {
        let now = cx.now;
        while let Some(&(at, run)) = self.due.first().filter(|(at, _)| *at <= now) {
            self.due.remove(&(at, run));
            match self.leases.get(&run).copied() {
                Some(lease) if lease.until > now => _ = self.due.insert((lease.until, run)),
                Some(lease) if !lease.is_ending && !self.end(raft, machine, run) => {
                    self.due.insert((now + cx.timing.heartbeat, run));
                }
                _ => {}
            }
        }
        for &run in exited {
            let has_delegated = machine.has_delegated(run) && !self.rules.lack(Mutant::IgnoresDelegates);
            if self.leases.get(&run).is_some_and(|lease| !lease.is_ending) && !has_delegated {
                self.end(raft, machine, run);
            }
        }
    }

    fn end(&mut self, raft: &mut Raft, machine: &Machine, run: RunId) -> bool {
        let session = machine.session(run).expect("every lease has a session");
        let is_ending = self.propose(raft, &Command::End { session });
        self.leases.get_mut(&run).expect("it was just looked up").is_ending = is_ending;
        is_ending
    }

    /// Replies to the requests that a majority has confirmed.
    fn answer(&mut self, cx: &mut Cx<'_>, raft: &Raft, machine: &Machine) {
        let (confirmed, applied) = (raft.confirmed(), raft.applied());
        let is_ready = |question: &Question| question.round <= confirmed && question.index <= applied;
        // They wait for about the same, so the first ones are ready first.
        while self.questions.front().is_some_and(is_ready) {
            let Question { via, request, .. } = self.questions.pop_front().expect("there is a first");
            let run = request.client;
            let session = Session { run, ticket: request.session };
            let mut reply = blank(raft, machine, session);
            reply.stamp = request.stamp;
            if reply.is_open {
                reply.answers = machine.answers(run, request.settled).take(LIST_MAX).collect();
                let standing = |&number: &u64| (number, machine.standing((run, number)));
                let waiting = request.waiting.iter().map(standing).filter(|(_, s)| *s != Standing::Waits);
                let lost = request.claims.iter().flatten().map(standing).filter(|(_, s)| *s == Standing::Over);
                reply.claims = waiting.chain(lost).take(LIST_MAX).collect();
            }
            reply.news = request.watches.iter().map(|watch| machine.news(watch)).collect();
            let brings_news = reply.news.iter().any(|news| !news.entries.is_empty());
            if let Some(contact) = self.contacts.get_mut(&run) {
                contact.is_told = brings_news;
            }
            if brings_news {
                self.remind(run, cx.now + cx.timing.heartbeat);
            }
            cx.out.push((via, Say::Reply(reply)));
        }
    }

    /// Tells clients what they wait for.
    fn tell(&mut self, cx: &mut Cx<'_>, raft: &Raft, machine: &Machine) {
        if self.told < machine.last() {
            self.told = machine.last();
            let watching = self.contacts.iter().filter(|(_, contact)| !contact.watches.is_empty() && !contact.is_told);
            let watching: Vec<RunId> = watching.map(|(&run, _)| run).collect();
            watching.into_iter().for_each(|run| self.remind(run, cx.now));
        }
        while let Some(&(at, run)) = self.again.first().filter(|(at, _)| *at <= cx.now) {
            self.again.remove(&(at, run));
            let Some(contact) = self.contacts.get_mut(&run) else { continue };
            contact.alarm = None;
            if contact.heard + machine.lease() * 2 < cx.now {
                self.contacts.remove(&run);
                continue;
            }
            let mut reply = blank(raft, machine, contact.session);
            let granted = contact.granted.iter().map(|&number| (number, machine.standing((run, number))));
            reply.claims = granted.take(LIST_MAX).collect();
            for watch in &contact.watches {
                if !machine.knows(watch) {
                    reply.news.push(machine.news(watch));
                    continue;
                }
                // Entries that are known to be unchanged are not searched again.
                let news = machine.news(&Watch { version: watch.version.max(contact.unchanged), ..watch.clone() });
                if !news.entries.is_empty() {
                    reply.news.push(News { from: watch.version, ..news });
                }
            }
            contact.is_told = !reply.news.is_empty();
            if reply.news.is_empty() {
                contact.unchanged = machine.last();
            }
            if !reply.claims.is_empty() || contact.is_told {
                cx.out.push((contact.via, Say::Reply(reply)));
                self.remind(run, cx.now + cx.timing.heartbeat);
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let first = |set: &BTreeSet<(Instant, RunId)>| set.first().map(|&(at, _)| at);
        first(&self.due).into_iter().chain(first(&self.again)).chain(self.rests_until).min()
    }
}

/// The newest protocol whose commands all voters understand. No command is ever skipped as unknown.
fn commands(raft: &Raft) -> u32 {
    let configuration = raft.configuration();
    let versions = configuration.voters.iter().chain(&configuration.old).map(|voter| voter.version);
    versions.min().unwrap_or(0).min(PROTOCOL_MAX)
}

fn blank(raft: &Raft, machine: &Machine, session: Session) -> Reply {
    Reply {
        client: session.run,
        leader: raft.run(),
        stamp: 0,
        session: session.ticket,
        is_open: machine.has(session),
        ticket: machine.last(),
        lease: machine.lease().as_millis() as u32,
        generation: machine.generation(),
        commands: commands(raft),
        answers: Vec::new(),
        claims: Vec::new(),
        news: Vec::new(),
    }
}
