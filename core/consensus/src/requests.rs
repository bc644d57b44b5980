//! The leader's handling of client requests, and the replies that they wait for.
//!
//! ```text
//! request ──propose──▶ confirming ──a majority answers──▶ committing ──applied──▶ reply
//! ```
//! A later grant is pushed immediately, and repeated until the client acknowledges it. While slow disks stall the log,
//! a confirmed request also gets a reply without its answers, which renews its session.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::cx::{Cx, Say};
use super::leases::{Leading, Leases};
use super::machine::{Effects, Machine, UNSETTLED_MAX};
use super::mutants::Mutant;
use super::subscriptions::Subscriptions;
use super::ticker::Ticker;
use super::upgrade::commands;
use bruit_base::id::{NodeName, RunId};
use bruit_base::outbox::PACKETS_MAX;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::Instant;
use bruit_base::wire::agreement::{Act, Command, Found, LIST_MAX, Lookup, Reply, Request, Session, Standing};
use bruit_base::wire::quorum::{Index, Term};

/// The maximum number of clients that a leader tracks. Requests from further clients get no reply. Not derived.
pub const CONTACTS_MAX: usize = 2048;

/// The maximum number of requests waiting for a quorum. Beyond it the oldest is dropped, and its client retries. Not
/// derived.
pub const PENDING_MAX: usize = 2048;

/// No further result of a read is added to a reply beyond this size.
const FOUND_MAX: usize = 64 << 10;

/// The number of waiting claims whose blocker each reply updates. A few dozen names fit in a datagram.
const BLOCKERS_MAX: usize = 32;

/// Leaves room for Raft's own messages among the packets of one turn. Further clients find a new leader by retrying.
const GREETINGS_MAX: usize = PACKETS_MAX * 3 / 4;

#[derive(Debug)]
pub struct Requests {
    term: Term,
    leases: Leases,
    ticker: Ticker,
    confirming: VecDeque<PendingRequest>,
    committing: VecDeque<PendingRequest>,
    /// The applied index, and since when later entries have been waiting for a majority.
    progress: Option<(Index, Instant)>,
    contacts: SortedMap<RunId, Contact>,
    /// Scheduled notifications, by time and client.
    again: SortedSet<(Instant, RunId)>,
    /// The state machine's counter when watchers were last notified.
    told: u64,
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
    /// The long polls that have had no changes yet.
    feeds: Vec<(u64, Lookup)>,
    watches: Subscriptions,
    /// Watch updates are in flight to the client.
    is_told: bool,
    /// The client's entry in `again`.
    notify_at: Option<Instant>,
}

impl Requests {
    /// Greets the clients, which would otherwise wait for the backoff that they built up during the election.
    pub fn new(cx: &mut Cx<'_>, leader: &Leading<'_>) -> Requests {
        let sessions = leader.machine.sessions().filter(|_| !leader.rules.lack(Mutant::GreetsNobody));
        cx.out.extend(sessions.take(GREETINGS_MAX).map(|session| (session.run, Say::Reply(blank(leader, session)))));
        let now = cx.now;
        Requests {
            term: leader.raft.term(),
            leases: Leases::new(now, leader),
            ticker: Ticker::new(now, leader.machine),
            confirming: VecDeque::new(),
            committing: VecDeque::new(),
            progress: None,
            contacts: SortedMap::new(),
            again: SortedSet::new(),
            told: 0,
        }
    }

    /// The numbers of tracked clients and of pending requests.
    pub fn load(&self) -> (usize, usize) {
        (self.contacts.len(), self.confirming.len() + self.committing.len())
    }

    pub fn term(&self) -> Term {
        self.term
    }

    pub fn on_request(&mut self, cx: &mut Cx<'_>, leader: &mut Leading<'_>, via: RunId, mut request: Request) {
        let (machine, session) = (leader.machine, Session { run: request.client, ticket: request.session });
        let is_detour = via != session.run && self.contacts.get(&session.run).is_none_or(|contact| contact.via != via);
        if !self.note(cx.now, machine, via, session, &request) {
            return;
        }
        let contact = self.contacts.get_mut(&session.run).expect("it was just noted");
        contact.watches.is_detour = is_detour;
        let knows_watches = contact.watches.on_request(cx.now, cx.timing.election, &request);
        // A ticket needs no quorum, because a stale one is merely refused. Only clients that take an unconfirmed ticket
        // send acts without a session.
        let is_void = session.ticket == 0 || request.open.is_some() && !machine.admits(session.ticket);
        let needs_ticket = is_void && !request.acts.is_empty() && request.remembers <= machine.last();
        // A greeting makes the client list all its watches.
        let needs_greeting = if machine.has(session) { !knows_watches } else { needs_ticket };
        if needs_greeting {
            return cx.out.push((via, Say::Reply(blank(leader, session))));
        }
        // The reply to this request carries the watch updates.
        contact.is_told = !contact.watches.is_empty();
        let (before, has_acts) = (leader.raft.last().index, !request.acts.is_empty());
        let mut is_taken = true;
        if request.remembers > machine.last() && !leader.rules.lack(Mutant::Forgetful) {
            is_taken &= leader.propose(&Command::Raise { above: request.remembers });
        }
        if machine.has(session) {
            if !self.leases.renew(cx.now, leader, session) {
                return;
            }
            is_taken = is_taken && self.propose_acts(leader, session, &mut request);
        } else if let Some(name) = &request.open {
            // An earlier attempt may have been refused, together with its claims.
            contact.proposed.clear();
            is_taken &= leader.propose(&Command::Open { session, name: name.clone() });
            is_taken = is_taken && self.propose_acts(leader, session, &mut request);
        }
        let last = leader.raft.last().index;
        let awaits_acts = has_acts && !self.contacts[&session.run].proposed.is_empty();
        let index = if last > before || awaits_acts { last } else { Index(0) };
        // If the log is full, the client retries.
        if (is_taken || machine.has(session) && self.is_stalled(cx))
            && let Some(round) = leader.raft.confirm()
        {
            if self.load().1 == PENDING_MAX {
                self.committing.pop_front().or_else(|| self.confirming.pop_front());
            }
            let round =
                if leader.rules.lack(Mutant::ReadsUnconfirmed) && !request.lookups.is_empty() { 0 } else { round };
            self.confirming.push_back(PendingRequest { via, request, round, index });
        }
    }

    /// Proposes the request's new acts in order, and stops at the first that fails. Returns `false` if the log is full.
    fn propose_acts(&mut self, leader: &mut Leading<'_>, session: Session, request: &mut Request) -> bool {
        let proposed = &mut self.contacts.get_mut(&session.run).expect("it was just noted").proposed;
        let (is_open, settled) = (leader.machine.has(session), request.settled);
        if request.acts.is_empty() && is_open && leader.machine.has_excess_answers(session.run, settled) {
            // Act 0 is outside every window, so it only drops the answers. An older voter could not load them.
            leader.propose(&Command::Act { session, number: 0, settled, act: Act::Release { claim: 0, fence: 0 } });
        }
        for (number, act) in core::mem::take(&mut request.acts) {
            // The reply needs only the claims.
            if matches!(act, Act::Claim { .. }) {
                request.acts.push((number, act.clone()));
            }
            if is_open && leader.machine.answer((session.run, number)).is_some() || proposed.contains(&number) {
                continue;
            }
            let command = match number < settled.saturating_add(UNSETTLED_MAX) {
                true => Command::Act { session, number, settled, act },
                false => Command::WideAct { session, number, settled, act },
            };
            // The reply tells the client which commands the group accepts.
            if !leader.accepts(command.version()) {
                break;
            }
            if !leader.propose(&command) {
                return false;
            }
            proposed.insert(number);
        }
        let Some(claims) = request.claims.as_ref().filter(|_| !leader.rules.lack(Mutant::Hoarder)) else { return true };
        !leader.machine.has_others(session.run, request.upto, claims)
            || leader.propose(&Command::Keep { session, upto: request.upto, claims: claims.clone() })
    }

    fn is_stalled(&self, cx: &Cx<'_>) -> bool {
        self.progress.is_some_and(|(_, since)| since + cx.timing.heartbeat / 2 <= cx.now)
    }

    /// Updates the client's state from its request. Returns `false` at the client limit.
    fn note(&mut self, now: Instant, machine: &Machine, via: RunId, session: Session, request: &Request) -> bool {
        if !self.contacts.contains_key(&session.run) {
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
            feeds: Vec::new(),
            watches: Subscriptions::default(),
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
        true
    }

    /// Handles the effects of applied commands.
    pub fn on_effects(&mut self, now: Instant, leader: &mut Leading<'_>, effects: Effects) {
        effects.sessions.into_iter().for_each(|run| self.leases.on_session(now, leader, run));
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
    pub fn act(&mut self, cx: &mut Cx<'_>, leader: &mut Leading<'_>, exited: &SortedSet<RunId>) {
        self.leases.tick(cx, leader, exited);
        self.ticker.tick(cx, leader);
        self.answer(cx, leader);
        self.notify(cx, leader);
    }

    /// Replies to the requests that a majority has confirmed. Both queues become ready in order.
    fn answer(&mut self, cx: &mut Cx<'_>, leader: &Leading<'_>) {
        let (confirmed, applied) = (leader.raft.confirmed(), leader.raft.applied());
        let progress = self.progress.filter(|&(index, _)| index == applied).unwrap_or((applied, cx.now));
        self.progress = (applied < leader.raft.last().index).then_some(progress);
        while self.committing.front().is_some_and(|pending| pending.index <= applied) {
            let pending = self.committing.pop_front().expect("there is a first");
            self.reply(cx, leader, &pending);
        }
        while self.confirming.front().is_some_and(|pending| pending.round <= confirmed) {
            let pending = self.confirming.pop_front().expect("there is a first");
            let is_open = leader.machine.has(Session { run: pending.request.client, ticket: pending.request.session });
            if pending.index <= applied || is_open && self.is_stalled(cx) {
                self.reply(cx, leader, &pending);
            }
            if pending.index > applied {
                self.committing.push_back(pending);
            }
        }
    }

    fn reply(&mut self, cx: &mut Cx<'_>, leader: &Leading<'_>, PendingRequest { via, request, .. }: &PendingRequest) {
        let machine = leader.machine;
        let run = request.client;
        let session = Session { run, ticket: request.session };
        let mut reply = blank(leader, session);
        reply.stamp = request.stamp;
        if reply.is_open {
            reply.answers = machine.answers(run, request.settled).take(LIST_MAX).collect();
            let standing = |&number: &u64| (number, machine.standing((run, number)));
            let waiting = request.waiting.iter().map(standing).filter(|(_, s)| *s != Standing::Waits);
            let lost = request.claims.iter().flatten().map(standing).filter(|(_, s)| *s == Standing::Over);
            reply.blockers = blockers(machine, request);
            reply.claims = waiting.chain(lost).take(LIST_MAX).collect();
        }
        reply.news = match self.contacts.get_mut(&run) {
            Some(contact) => contact.watches.answer(cx.now, machine, request),
            None => Subscriptions::default().answer(cx.now, machine, request),
        };
        let brings_news = reply.news.iter().any(|news| !news.entries.is_empty());
        let mut unanswered = request.lookups.clone();
        reply.found = look_up(leader, &mut unanswered);
        if let Some(contact) = self.contacts.get_mut(&run) {
            let is_pending = |&number: &u64| machine.answer((run, number)).is_none();
            reply.is_committing = reply.is_open && contact.proposed.last().is_some_and(is_pending);
            unanswered.retain(|(_, lookup)| lookup.is_feed());
            (contact.is_told, contact.feeds) = (brings_news, unanswered);
        }
        if brings_news {
            self.schedule_notification(run, cx.now + cx.timing.heartbeat);
        }
        cx.out.push((*via, Say::Reply(reply)));
    }

    /// Pushes grants and watch updates to clients.
    fn notify(&mut self, cx: &mut Cx<'_>, leader: &Leading<'_>) {
        let machine = leader.machine;
        if self.told < machine.last() {
            self.told = machine.last();
            self.contacts.values_mut().for_each(|contact| contact.push_changes(cx, leader));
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
            let mut reply = blank(leader, contact.session);
            let granted = contact.granted.iter().map(|&number| (number, machine.standing((run, number))));
            reply.claims = granted.take(LIST_MAX).collect();
            reply.news = contact.watches.updates(machine);
            contact.is_told = !reply.news.is_empty();
            if !reply.claims.is_empty() || contact.is_told {
                cx.out.push((contact.via, Say::Reply(reply)));
                self.schedule_notification(run, cx.now + cx.timing.heartbeat);
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.again
            .first()
            .map(|&(at, _)| at)
            .into_iter()
            .chain(self.leases.deadline())
            .chain(self.ticker.deadline())
            .min()
    }
}

impl Contact {
    /// Completes the long polls that have changes now. If the reply is lost, the client's next request polls again.
    fn push_changes(&mut self, cx: &mut Cx<'_>, leader: &Leading<'_>) {
        let polls = self.feeds.len();
        let found = look_up(leader, &mut self.feeds);
        if self.feeds.len() < polls {
            cx.out.push((self.via, Say::Reply(Reply { found, ..blank(leader, self.session) })));
        }
    }
}

/// Answers as many reads as fit in a reply, and removes those that are complete.
fn look_up(leader: &Leading<'_>, lookups: &mut Vec<(u64, Lookup)>) -> Vec<(u64, Found)> {
    // Without settings there is no history.
    let (mut results, mut budget) =
        (Vec::with_capacity(lookups.len()), leader.machine.settings().map_or(0, |_| FOUND_MAX));
    lookups.retain_mut(|(number, lookup)| {
        let found = match leader.machine.look_up(lookup, &mut budget) {
            Some(Found::Gap(upto)) if leader.rules.lack(Mutant::HidesGaps) => {
                Found::Changes { commits: Vec::new(), upto }
            }
            Some(found) => found,
            None => return true,
        };
        let waits = lookup.skip(&found);
        results.push((*number, found));
        waits
    });
    results
}

/// The holders that block the request's new claims and its latest waiting ones.
fn blockers(machine: &Machine, request: &Request) -> Vec<(u64, NodeName)> {
    let new = request.acts.iter().filter_map(|(number, act)| match act {
        Act::Claim { key, .. } => Some((*number, key)),
        _ => None,
    });
    let waiting = request
        .waiting
        .iter()
        .rev()
        .take(BLOCKERS_MAX)
        .filter_map(|&number| Some((number, machine.key_of((request.client, number))?)));
    new.chain(waiting)
        .filter_map(|(number, key)| Some((number, machine.blocker((request.client, number), key)?.clone())))
        .collect()
}

fn blank(Leading { run, raft, machine, .. }: &Leading<'_>, session: Session) -> Reply {
    Reply {
        client: session.run,
        leader: *run,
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
        blockers: Vec::new(),
        found: Vec::new(),
        has_ephemerals: machine.has_ephemerals(session.run),
        is_committing: false,
    }
}
