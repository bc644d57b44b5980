//! The leader's volatile state: session leases, and the replies that clients are waiting for.
//!
//! **Leases.** A client holds its claims for one lease from the time that it *sent* a confirmed request. The leader
//! counts from when it *received* the request, and adds a margin for clock drift, so the client always expires first.
//! Renewals are not logged. Instead, a new leader treats every session as renewed at its election. That is late enough,
//! because a renewal counts only once a majority has confirmed the leader after its arrival, and that majority cannot
//! have elected the next leader earlier.
//!
//! A lease ends early only if a kernel reports that the client's process has exited. Silence, a refused connection and
//! a newer run with the same name prove nothing.
//!
//! **Replies** are sent once leadership is confirmed and the request's proposals are applied. A later grant is pushed
//! immediately, and repeated until the client acknowledges it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::cx::{Cx, Say};
use super::machine::{Effects, Machine};
use super::mutants::{Mutant, Rules};
use super::raft::Raft;
use super::upgrade::commands;
use crate::id::RunId;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Duration, Instant};
use crate::wire::agreement::{Command, LIST_MAX, News, Reply, Request, Session, Standing, Watch};
use crate::wire::quorum::{Index, Term};

/// The maximum number of clients that a leader tracks. Requests from further clients get no reply. Not derived.
pub const CONTACTS_MAX: usize = 2048;

/// The maximum number of requests waiting for a quorum. Beyond it the oldest is dropped, and its client retries. Not
/// derived.
pub const PENDING_MAX: usize = 2048;

/// A reply takes no further watch update beyond this size. With the largest entry it still fits in an envelope.
const PAGES_MAX: usize = 96 << 10;

/// How long a new generation waits for the wall clock to pass its number. A clock that is further behind is wrong. Not derived.
const CLOCK_WAIT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Leases {
    term: Term,
    rules: Rules,
    elected: Instant,
    by_run: SortedMap<RunId, Lease>,
    /// Sessions, ordered by a lower bound on their expiry.
    due: SortedSet<(Instant, RunId)>,
    /// When this leader may start granting claims, or `None` if the generation already does or is about to.
    grants_from: Option<Instant>,
    pending: VecDeque<PendingRequest>,
    contacts: SortedMap<RunId, Contact>,
    /// Scheduled notifications, by time and client.
    again: SortedSet<(Instant, RunId)>,
    /// The state machine's last number when watchers were last notified.
    told: u64,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    until: Instant,
    /// The session's end has been proposed, so a renewal is too late.
    is_ending: bool,
}

/// A request that waits for its reply.
#[derive(Debug)]
struct PendingRequest {
    via: RunId,
    request: Request,
    /// The round in which a majority must confirm this leader.
    round: u64,
    /// The last entry that the request proposed.
    index: Index,
}

#[derive(Debug)]
struct Contact {
    /// The voter that forwards the client's requests, or the client itself.
    via: RunId,
    heard: Instant,
    session: Session,
    /// Acts that are in the log but not yet applied.
    proposed: SortedSet<u64>,
    /// Grants that the client has not acknowledged.
    granted: SortedSet<u64>,
    watches: Vec<Watch>,
    /// No watched key has changed up to this version.
    unchanged: u64,
    /// Watch updates are in flight to the client.
    is_told: bool,
    /// The client's entry in `again`.
    notify_at: Option<Instant>,
}

impl Leases {
    pub fn new(now: Instant, term: Term, machine: &Machine, rules: Rules) -> Leases {
        let mut leases = Leases {
            term,
            rules,
            elected: now,
            by_run: SortedMap::new(),
            due: SortedSet::new(),
            grants_from: None,
            pending: VecDeque::new(),
            contacts: SortedMap::new(),
            again: SortedSet::new(),
            told: 0,
        };
        let patience = leases.patience(machine);
        if machine.is_resting() {
            leases.grants_from = Some(if rules.lack(Mutant::Restless) { now } else { now + patience });
        }
        let until = if rules.lack(Mutant::HastyLeader) { now } else { now + patience };
        machine.sessions().for_each(|session| leases.begin_lease(session.run, until));
        leases
    }

    /// The numbers of tracked clients and of pending requests.
    pub fn load(&self) -> (usize, usize) {
        (self.contacts.len(), self.pending.len())
    }

    pub fn term(&self) -> Term {
        self.term
    }

    /// How long a session lasts after its last renewal arrives. The margin tolerates clock rates that differ by up to
    /// an eighth.
    fn patience(&self, machine: &Machine) -> Duration {
        let lease = machine.lease();
        if self.rules.lack(Mutant::NoMargin) { lease } else { lease + lease / 8 }
    }

    fn begin_lease(&mut self, run: RunId, until: Instant) {
        self.by_run.insert(run, Lease { until, is_ending: false });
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
            is_taken &= self.propose(raft, machine, &Command::Raise { above: request.remembers });
        }
        if machine.has(session) {
            let patience = self.patience(machine);
            let lease = self.by_run.get_mut(&session.run).expect("every session has a lease");
            if lease.is_ending {
                return;
            }
            lease.until = now + patience;
            for (number, act) in core::mem::take(&mut request.acts) {
                if machine.answer((session.run, number)).is_some() || self.is_proposed(session.run, number) {
                    continue;
                }
                // The reply tells the client which commands the group accepts.
                if act.version() > commands(raft, machine) && !self.rules.lack(Mutant::Modern) {
                    break;
                }
                let act = Command::Act { session, number, settled: request.settled, act };
                if self.propose(raft, machine, &act) {
                    self.contacts.get_mut(&session.run).expect("it was just noted").proposed.insert(number);
                } else {
                    // Later acts must not overtake this one.
                    is_taken = false;
                    break;
                }
            }
            if let Some(claims) = &request.claims
                && machine.has_others(session.run, request.upto, claims)
                && !self.rules.lack(Mutant::Hoarder)
            {
                let (upto, claims) = (request.upto, claims.clone());
                is_taken &= self.propose(raft, machine, &Command::Keep { session, upto, claims });
            }
        } else if let Some(name) = &request.open {
            is_taken &= self.propose(raft, machine, &Command::Open { session, name: name.clone() });
        }
        let has_more = raft.last().index > before || !self.contacts[&session.run].proposed.is_empty();
        let index = if has_more { raft.last().index } else { Index(0) };
        // If the log is full, the client retries.
        if let (true, Some(round)) = (is_taken, raft.confirm()) {
            if self.pending.len() == PENDING_MAX {
                self.pending.pop_front();
            }
            self.pending.push_back(PendingRequest { via, request, round, index });
        }
    }

    fn is_proposed(&self, run: RunId, number: u64) -> bool {
        self.contacts.get(&run).is_some_and(|contact| contact.proposed.contains(&number))
    }

    /// Proposes a command. Returns `false` if the log is full, or if some voter would not understand the command.
    fn propose(&self, raft: &mut Raft, machine: &Machine, command: &Command) -> bool {
        if command.version() > commands(raft, machine) && !self.rules.lack(Mutant::Modern) {
            return false;
        }
        let mut bytes = Vec::new();
        command.write(&mut bytes);
        raft.propose(&bytes).is_ok()
    }

    /// Updates the client's state from its request. Returns `false` at the client limit.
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
            proposed: SortedSet::new(),
            granted: SortedSet::new(),
            watches: Vec::new(),
            unchanged: 0,
            is_told: false,
            notify_at: None,
        });
        if contact.session != session {
            contact.proposed.clear();
            contact.granted.clear();
        }
        (contact.via, contact.heard, contact.session) = (via, now, session);
        contact.proposed.retain(|&number| number >= request.settled);
        contact.proposed.retain(|&number| machine.answer((session.run, number)).is_none());
        contact.granted.retain(|number| request.waiting.contains(number) || *number > request.upto);
        contact.watches.clone_from(&request.watches);
        contact.unchanged = 0;
        // The reply to this request carries the watch updates.
        contact.is_told = !request.watches.is_empty();
        true
    }

    /// Handles the effects of applied commands.
    pub fn on_effects(&mut self, now: Instant, machine: &Machine, effects: Effects) {
        for run in effects.sessions {
            match machine.session(run) {
                Some(_) => {
                    let until = now + self.patience(machine);
                    self.begin_lease(run, until);
                }
                None => _ = self.by_run.remove(&run),
            }
        }
        for (run, number) in effects.granted {
            if let Some(contact) = self.contacts.get_mut(&run) {
                contact.granted.insert(number);
                self.schedule_notification(run, now);
            }
        }
    }

    /// Schedules a notification to the client.
    fn schedule_notification(&mut self, run: RunId, at: Instant) {
        let Some(contact) = self.contacts.get_mut(&run) else { return };
        if let Some(old) = contact.notify_at.replace(at) {
            self.again.remove(&(old, run));
        }
        self.again.insert((at, run));
    }

    /// Expires sessions, and sends the replies and notifications that are due.
    pub fn act(&mut self, cx: &mut Cx<'_>, raft: &mut Raft, machine: &Machine, exited: &SortedSet<RunId>) {
        self.end_sessions(cx, raft, machine, exited);
        if self.grants_from.is_some_and(|until| until <= cx.now) {
            // Voters that restart without any memory take their number from the clock, so it must have moved on by then.
            let is_unique = cx.clock > machine.generation()
                || self.elected + CLOCK_WAIT <= cx.now
                || self.rules.lack(Mutant::ReusesSeconds);
            let is_over = is_unique && self.propose(raft, machine, &Command::Resume);
            self.grants_from = if is_over { None } else { Some(cx.now + cx.timing.heartbeat) };
        }
        self.answer(cx, raft, machine);
        self.notify(cx, raft, machine);
    }

    fn end_sessions(&mut self, cx: &Cx<'_>, raft: &mut Raft, machine: &Machine, exited: &SortedSet<RunId>) {
        let now = cx.now;
        while let Some(&(at, run)) = self.due.first().filter(|(at, _)| *at <= now) {
            self.due.remove(&(at, run));
            match self.by_run.get(&run).copied() {
                Some(lease) if lease.until > now => _ = self.due.insert((lease.until, run)),
                Some(lease) if !lease.is_ending && !self.end(raft, machine, run) => {
                    self.due.insert((now + cx.timing.heartbeat, run));
                }
                _ => {}
            }
        }
        for &run in exited {
            let has_delegated = machine.has_delegated(run) && !self.rules.lack(Mutant::IgnoresDelegates);
            if self.by_run.get(&run).is_some_and(|lease| !lease.is_ending) && !has_delegated {
                self.end(raft, machine, run);
            }
        }
    }

    fn end(&mut self, raft: &mut Raft, machine: &Machine, run: RunId) -> bool {
        let session = machine.session(run).expect("every lease has a session");
        let is_ending = self.propose(raft, machine, &Command::End { session });
        self.by_run.get_mut(&run).expect("it was just looked up").is_ending = is_ending;
        is_ending
    }

    /// Replies to the requests that a majority has confirmed.
    fn answer(&mut self, cx: &mut Cx<'_>, raft: &Raft, machine: &Machine) {
        let (confirmed, applied) = (raft.confirmed(), raft.applied());
        let is_ready = |waiting: &PendingRequest| waiting.round <= confirmed && waiting.index <= applied;
        // Requests wait for roughly the same conditions, so they become ready in order.
        while self.pending.front().is_some_and(is_ready) {
            let PendingRequest { via, request, .. } = self.pending.pop_front().expect("there is a first");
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
            let mut budget = PAGES_MAX;
            reply.news = request.watches.iter().map(|watch| machine.news(watch, &mut budget)).collect();
            let brings_news = reply.news.iter().any(|news| !news.entries.is_empty());
            if let Some(contact) = self.contacts.get_mut(&run) {
                contact.is_told = brings_news;
            }
            if brings_news {
                self.schedule_notification(run, cx.now + cx.timing.heartbeat);
            }
            cx.out.push((via, Say::Reply(reply)));
        }
    }

    /// Pushes grants and watch updates to clients.
    fn notify(&mut self, cx: &mut Cx<'_>, raft: &Raft, machine: &Machine) {
        if self.told < machine.last() {
            self.told = machine.last();
            let watching = self.contacts.iter().filter(|(_, contact)| !contact.watches.is_empty() && !contact.is_told);
            let watching: Vec<RunId> = watching.map(|(&run, _)| run).collect();
            watching.into_iter().for_each(|run| self.schedule_notification(run, cx.now));
        }
        while let Some(&(at, run)) = self.again.first().filter(|(at, _)| *at <= cx.now) {
            self.again.remove(&(at, run));
            let Some(contact) = self.contacts.get_mut(&run) else { continue };
            contact.notify_at = None;
            if contact.heard + machine.lease() * 2 < cx.now {
                self.contacts.remove(&run);
                continue;
            }
            let mut reply = blank(raft, machine, contact.session);
            let granted = contact.granted.iter().map(|&number| (number, machine.standing((run, number))));
            reply.claims = granted.take(LIST_MAX).collect();
            let mut budget = PAGES_MAX;
            for watch in &contact.watches {
                if !machine.knows(watch) {
                    reply.news.push(machine.news(watch, &mut budget));
                    continue;
                }
                // Skip the entries that are known to be unchanged.
                let news = machine
                    .news(&Watch { version: watch.version.max(contact.unchanged), ..watch.clone() }, &mut budget);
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
                self.schedule_notification(run, cx.now + cx.timing.heartbeat);
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let first = |set: &SortedSet<(Instant, RunId)>| set.first().map(|&(at, _)| at);
        first(&self.due).into_iter().chain(first(&self.again)).chain(self.grants_from).min()
    }
}

fn blank(raft: &Raft, machine: &Machine, session: Session) -> Reply {
    Reply {
        client: session.run,
        leader: raft.run(),
        stamp: 0,
        session: session.ticket,
        is_open: machine.has(session),
        ticket: machine.last(),
        lease: machine.lease_of(session.run).as_millis() as u32,
        generation: machine.generation(),
        commands: commands(raft, machine),
        answers: Vec::new(),
        claims: Vec::new(),
        news: Vec::new(),
    }
}
