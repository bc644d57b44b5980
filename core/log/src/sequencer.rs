//! Establishes the total order of a log that is opened with `one_order`.
//!
//! The members that have such a log open compete for a lock. For each [`Cut`], its holder stores a proposal on a
//! majority of the *anchors*, commits it at the voters with a compare-and-set, and announces it in the log. The anchors
//! are the declared stores, or else the voters in the replica set, or all replicas if it has no voter.
//!
//! Volatile voters can forget the last cut. So, as in Paxos, a new holder first fences off its predecessors with a
//! higher term, fetches from a majority of the anchors, and re-proposes the proposal with the highest term.
//!
//! A committed cut is therefore final as long as the anchors keep their stores. If they are durable, an unstored commit
//! notice lets readers continue two fsyncs before the announcement does.
//!
//! ```text
//! Idle ─▶ Acquiring ─▶ Refreshing ─▶ Fencing ─▶ Syncing ─▶ Leading ─▶ Drafting ─▶ Preparing ─▶ Replicating ─▶ Committing
//!                                                             ▲───────────────── Announcing ◀───────────────────┘
//! ```
//! A sequencer resigns when a step fails or times out. Safety does not depend on the lock.

mod anchors;
mod stall;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use self::anchors::Anchors;
use self::stall::Stall;
use super::messages;
use super::mutants::Mutant;
use super::pages::Job;
use super::record::Tag;
use super::replica::{Log, Outcome};
use super::total_order::{CUT_TOPIC, CommitNotice, Cut, Draft, Drafted, Note};
use bruit_base::id::{NodeName, RunId};
use bruit_base::time::{Duration, Instant, Now};
use bruit_data::crdt::replica::Outgoing;
use bruit_data::replication::peers::Copies;
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// The timeout of one step. Not derived.
const ATTEMPT: Duration = Duration::from_secs(5);

/// The delay after a failure. Not derived.
const BACKOFF: Duration = Duration::from_millis(500);

/// The maximum number of removed events that one note names, which keeps it below 20 KB.
const NAMED_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Sequencer {
    state: State,
    /// When the state times out.
    until: Option<Instant>,
    term: u64,
    /// The version of the agreed key.
    version: u64,
    /// Where the next draft begins, and whether it is due even without new events.
    draft_from: u64,
    has_backlog: bool,
    /// [`Log::refusals`] when it claimed the lock.
    refusals: u64,
    stall: Stall,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Idle,
    Acquiring,
    /// Waits for a copy of the agreed cut that is at least this new.
    Refreshing(Instant),
    Fencing(Cut),
    Syncing {
        agreed: Cut,
        since: Instant,
        sync: u64,
        asked: Vec<RunId>,
    },
    Leading,
    Drafting(Option<Drafted>),
    /// The note follows the events of the proposal, so a replica that has the note has them all.
    Preparing {
        cut: Cut,
        note: u64,
    },
    Replicating {
        cut: Cut,
        note: u64,
        wait: Option<u64>,
    },
    Committing(Cut),
    Announcing {
        note: u64,
    },
}

/// A sequencer's request to the voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Claim,
    Refresh,
    /// Writes the cut if its key still has this version.
    Commit {
        cut: Vec<u8>,
        after: u64,
    },
    Resign,
}

/// What the engine knows of one sequencer's requests.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub lock: Lock,
    /// The lock's fencing token, which also grows when the voters lose their state.
    pub fence: u64,
    pub voters: Vec<NodeName>,
    pub has_quorum: bool,
    pub lease: Duration,
    /// `cut` contains everything that was agreed on before this time.
    pub current: Option<Instant>,
    /// The version and the value of the cut's key, while a refresh is outstanding.
    pub cut: Option<(u64, Vec<u8>)>,
    pub commit: Commit,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lock {
    #[default]
    None,
    Waiting,
    Held,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Commit {
    Pending,
    Written {
        version: u64,
    },
    /// Refused, or the outcome is unknown.
    #[default]
    Failed,
}

/// The result of [`Sequencer::step`].
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing to do until the next input or the deadline.
    Waiting,
    /// Store and send the log's new events, and step again.
    Advanced,
    /// Submit this request, then continue as for `Advanced`.
    Request(Request),
}

impl Sequencer {
    /// Makes at most one transition. `is_open` is false once the log closes or the node leaves.
    pub fn step(&mut self, now: Now, status: &Status, is_open: bool, log: &mut Log, out: &mut Outcome) -> Step {
        self.stall.observe(now.mono, status, is_open, log);
        let is_due = self.until.is_some_and(|at| at <= now.mono);
        let is_fit = is_open && log.failure().is_none();
        let has_failed = match self.state {
            State::Idle if !is_fit || self.until.is_some() && !is_due => {
                self.until.take_if(|_| is_due);
                return Step::Waiting;
            }
            State::Idle => false,
            State::Acquiring => !is_fit || status.lock == Lock::None,
            _ => !is_fit || is_due || status.lock != Lock::Held || log.refusals() != self.refusals,
        };
        let (state, step) = match core::mem::take(&mut self.state) {
            State::Replicating { wait: Some(wait), .. } if has_failed => {
                log.peers.acks.stop_waiting(wait);
                RESIGN
            }
            _ if has_failed => RESIGN,
            state => self.advance(now, state, status, log, out),
        };
        self.until = match state {
            _ if step == Step::Waiting => self.until,
            State::Idle => Some(now.mono + BACKOFF),
            State::Acquiring | State::Leading => None,
            _ => Some(now.mono + ATTEMPT.max(log.settings.patience * 16)),
        };
        self.state = state;
        step
    }

    fn advance(&mut self, now: Now, state: State, status: &Status, log: &mut Log, out: &mut Outcome) -> (State, Step) {
        let (stored, is_written) = (log.known().get(log.writer()), status.commit != Commit::Pending);
        if let Commit::Written { version } = status.commit {
            self.version = version;
        }
        let next = match state {
            State::Idle => return (State::Acquiring, Step::Request(Request::Claim)),
            State::Acquiring if status.lock == Lock::Held => {
                (self.refusals, self.draft_from, self.has_backlog) = (log.refusals(), 0, true);
                return (State::Refreshing(now.mono), Step::Request(Request::Refresh));
            }
            State::Refreshing(since) if status.current >= Some(since) => {
                let (after, bytes) = status.cut.as_ref().map_or((0, &[][..]), |(version, bytes)| (*version, bytes));
                let mut agreed = Cut::read(bytes).unwrap_or_default();
                self.term = agreed.term.max(log.order.proposal().term).saturating_add(1).max(status.fence);
                agreed.term = self.term;
                let request = Request::Commit { cut: agreed.bytes(), after };
                return (State::Fencing(agreed), Step::Request(request));
            }
            State::Fencing(_) | State::Committing(_) if status.commit == Commit::Failed => return RESIGN,
            State::Fencing(agreed) if is_written => {
                State::Syncing { agreed, since: now.mono, sync: log.peers.survey.request_sync(), asked: Vec::new() }
            }
            State::Committing(cut) if is_written => {
                if cut.list.is_some() && Anchors::new(log, &status.voters).are_durable() {
                    notify(&cut, log, out);
                }
                announce(now, cut, log)
            }
            State::Syncing { agreed, since, sync, mut asked } => {
                let anchors = Anchors::new(log, &status.voters);
                if anchors.may_resume(&agreed, since, sync) {
                    return (self.resume(now, agreed, log), Step::Advanced);
                }
                if let Some(source) = anchors.next_source(since, &mut asked) {
                    log.fetch_from(now, source, out);
                }
                return (State::Syncing { agreed, since, sync, asked }, Step::Waiting);
            }
            State::Leading if self.has_work(log) => self.lead(now, log, out),
            State::Drafting(Some(Drafted { cut, resume_at, has_all, damaged })) => {
                (self.draft_from, self.has_backlog) = (resume_at, !has_all);
                match cut.runs() {
                    [] if damaged.is_some() => return RESIGN,
                    [] if has_all && !log.order.has_unordered() => {
                        self.draft_from = 0;
                        State::Leading
                    }
                    _ => self.propose(now, cut, log),
                }
            }
            State::Preparing { cut, note } if note <= stored => {
                if log.rules.lack(Mutant::NotifiesEarly) {
                    notify(&cut, log, out);
                }
                State::Replicating { cut, note, wait: log.peers.acks.wait(now, note, Copies::All, &mut out.outgoing) }
            }
            State::Replicating { cut, note, wait } if Anchors::new(log, &status.voters).have_stored(note) => {
                wait.into_iter().for_each(|wait| log.peers.acks.stop_waiting(wait));
                let request = Request::Commit { cut: cut.bytes(), after: self.version };
                return (State::Committing(cut), Step::Request(request));
            }
            State::Announcing { note } if note <= stored => State::Leading,
            state => return (state, Step::Waiting),
        };
        (next, Step::Advanced)
    }

    /// Announces the last cut, unless the previous sequencer did.
    fn resume(&self, now: Now, agreed: Cut, log: &mut Log) -> State {
        if log.order.proposal().term >= self.term {
            return State::Acquiring;
        }
        let last = if agreed.number > log.order.last().number { agreed } else { log.order.last().clone() };
        if last.number == log.order.last().number && log.order.announced().events.is_some() {
            return State::Leading;
        }
        log.give_up_on(&last.covered);
        announce(now, last, log)
    }

    fn has_work(&self, log: &Log) -> bool {
        self.has_backlog || log.order.has_unordered() || log.order.last().list.is_some() && !may_list(log)
    }

    fn lead(&mut self, now: Now, log: &mut Log, out: &mut Outcome) -> State {
        let proposal = log.order.proposal();
        if proposal.follows(log.order.last()) && !log.rules.lack(Mutant::DropsProposal) {
            let proposal = proposal.clone();
            log.give_up_on(&proposal.covered);
            return self.propose(now, proposal, log);
        }
        if may_list(log) {
            out.jobs.push(Job::Draft(Box::new(Draft::new(log, self.draft_from))));
            return State::Drafting(None);
        }
        self.has_backlog = false;
        // To keep it small, the cut omits writers whose events are all gone here. Readers that still have unordered
        // ones must report a gap, so it covers notes that name them.
        let (omitted, kept): (Vec<Dot>, _) =
            log.known().iter().partition(|&dot| log.floor().covers(dot) && !log.order.awaits(dot.writer));
        let omitted: Vec<Dot> = omitted.into_iter().filter(|&dot| !log.order.ordered().covers(dot)).collect();
        let (mut covered, writer) = (VersionVector::default(), log.writer());
        let notes =
            omitted.chunks(NAMED_MAX).map(|dots| log.append_after(now.wall, &[(CUT_TOPIC, &[])], dots, Tag::None));
        notes.map(|seq| Dot { writer, seq }).chain(kept).for_each(|dot| covered.raise(dot));
        self.propose(now, log.order.last().next(covered, log.order.ordered()), log)
    }

    fn propose(&self, now: Now, mut cut: Cut, log: &mut Log) -> State {
        cut.term = self.term;
        State::Preparing { note: append(now, &Note::Proposal(cut.clone()), log), cut }
    }

    pub fn on_drafted(&mut self, drafted: Drafted) {
        if let State::Drafting(slot) = &mut self.state {
            *slot = Some(drafted);
        }
    }

    /// Whether a local append can advance the sequencer.
    pub fn awaits_events(&self) -> bool {
        matches!(self.state, State::Leading | State::Preparing { .. } | State::Announcing { .. })
    }

    /// Why the order has stalled, once per stall.
    pub fn take_warning(&mut self) -> Option<String> {
        self.stall.warning.take()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.until
    }
}

const RESIGN: (State, Step) = (State::Idle, Step::Request(Request::Resign));

fn notify(cut: &Cut, log: &mut Log, out: &mut Outcome) {
    let notice = CommitNotice { term: cut.term, number: cut.number };
    let bytes = messages::committed(log.id(), notice);
    out.outgoing.extend(log.peers.live().map(|peer| Outgoing {
        to: peer.run,
        bytes: bytes.clone(),
        may_be_lost: true,
    }));
    out.has_news |= log.order.on_notice(notice, &log.stored);
}

fn announce(now: Now, cut: Cut, log: &mut Log) -> State {
    State::Announcing { note: append(now, &Note::Announcement(cut), log) }
}

/// A note names its events as predecessors, so that it also follows those that this replica lacks.
fn append(now: Now, note: &Note, log: &mut Log) -> u64 {
    let (Note::Proposal(cut) | Note::Announcement(cut)) = note;
    let is_repeated = cut.number <= log.order.last().number;
    let new: Vec<Dot> = cut.covered.iter().filter(|&dot| is_repeated || !log.order.ordered().covers(dot)).collect();
    log.append_after(now.wall, &[(CUT_TOPIC, &note.bytes())], &new, Tag::None)
}

/// Lists begin when no member runs an earlier release, and pause while such a member has the log open.
fn may_list(log: &Log) -> bool {
    let replicas = &log.peers.acks.replicas;
    let mut members = replicas.census().into_iter().flat_map(|census| &census.members);
    replicas.peers().iter().all(|peer| replicas.is_upgraded(peer))
        && (log.order.last().list.is_some() || members.all(|member| member.lists_replicas || !member.is_live()))
        && !log.rules.lack(Mutant::ListsNothing)
}
