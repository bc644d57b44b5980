//! The replicated state machine: sessions, claims on keys, and small values.
//!
//! Every voter applies the same commands in the same order, and so reaches the same state, including the answers. The
//! machine reads no clock: a lease or a timer expires through a command from the leader.
//!
//! **One counter**, `last`, numbers everything. A grant's number is its fencing token (*fence*), a change's number is
//! the key's *version*, and earlier requests have lower numbers. It starts at generation × 2³², so it keeps growing
//! even after the loss of a quorum.
//!
//! **A claim** is a request to hold a key. With one permit it is a lock, with several a semaphore, and an election is a
//! lock whose waiting claims have priorities. The command that frees a key also grants it to the next claim, so clients
//! never poll.
//!
//! **Deduplication.** An act's number is unique within its session. Its answer is kept until the client acknowledges
//! it, so a retried act changes nothing and gets the same answer.

mod claims;
mod history;
mod keyspace;
mod lifetimes;
mod quota;
mod reads;
pub mod snapshot;
mod snapshot_v1;
mod values;

use alloc::sync::Arc;
use alloc::vec::Vec;

use self::history::History;
pub use self::keyspace::{Claim, Usage};
use self::keyspace::{Item, Keyspace};
use self::lifetimes::Lifetimes;
use super::raft::bootstrap::NUMBER_MAX;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::{CowMap, SortedMap};
use bruit_base::time::Duration;
use bruit_base::wire::agreement::{
    ANY_FENCE, Act, Answer, Bytes, Command, DELEGATION_KEY, FIRST_COMMANDS, Refusal, Session, Settings, Standing, Write,
};
use bruit_base::wire::cursor::{Reader, Writer};
use bruit_base::wire::quorum;
use bruit_base::wire::quorum::{read_seats, write_seats};

/// The maximum number of concurrent sessions. Not derived.
pub const SESSIONS_MAX: usize = 1024;

/// The number of answers kept per session, which bounds a client's outstanding acts.
pub const UNSETTLED_MAX: u64 = 64;

/// The same with [`Command::WideAct`]: about as many small writes as fit in a request.
pub const WIDE_UNSETTLED_MAX: u64 = 512;

/// The application changes the voters by writing their names to this key. No collection's keys start with a zero byte.
pub const VOTERS_KEY: &[u8] = b"\0voters";

/// A clone shares the keys, so it is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    last: u64,
    lease: Duration,
    /// The generation has just started and grants nothing yet, because holders from the previous one may not know that
    /// it ended.
    is_resting: bool,
    /// The counter value when a session last ended. An older ticket might belong to an ended session.
    ended: u64,
    clients: SortedMap<RunId, Client>,
    keys: Keyspace,
    /// This field and `history` are empty while `settings` is `None`.
    lifetimes: Lifetimes,
    history: History,
    settings: Option<Settings>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Client {
    ticket: u64,
    name: Arc<NodeName>,
    /// Fixed for the session, so that its client and all leaders agree on it.
    lease: Duration,
    /// The client has acknowledged all answers below this number.
    settled: u64,
    answers: SortedMap<u64, Answer>,
    /// The keys that the client holds or waits for, by claim number.
    claims: CowMap<u64, Bytes>,
}

/// The effects of a command that the leader acts on.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Waiting claims that were granted.
    pub granted: Vec<Claim>,
    /// Sessions that have begun or ended.
    pub sessions: Vec<RunId>,
}

/// The write that changes the voters.
pub fn write_voters(seats: &[NodeName]) -> Write {
    let mut names = Vec::new();
    write_seats(&mut Writer(&mut names), seats);
    Write { key: VOTERS_KEY.into(), expected: None, value: Some(names.into()), expiry: None }
}

impl Machine {
    /// Starts a generation with the values that this voter still has. Sessions, claims, ephemeral values and the
    /// requested voters are dropped.
    pub fn begin(&mut self, generation: u32, lease: Duration) {
        (self.lease, self.is_resting) = (lease, true);
        while let Some((&run, _)) = self.clients.first_key_value() {
            self.end(run, &mut Effects::default());
        }
        self.last = self.last.max(u64::from(generation) << 32);
        for (key, old) in core::mem::take(&mut self.keys).iter_from(&[]) {
            if old.value.is_some() && **key != *VOTERS_KEY {
                self.change(key, |item, _| (item.value, item.is_old) = (old.value.clone(), true));
            }
        }
        (self.ended, self.keys.horizon) = (self.last, self.last);
        if self.settings.is_some() {
            self.history = History::new(self.last, false);
        }
        self.settings = self.settings.map(|settings| Settings { lease_ms: lease.as_millis() as u32, ..settings });
        // The new voters may speak protocol 2.
        self.configure(None);
    }

    /// Whether a key was ever claimed or written. A released or deleted one leaves a tombstone, whose removal advances
    /// the horizon.
    pub fn is_used(&self) -> bool {
        self.keys.horizon as u32 != 0 || self.keys.iter_from(&[]).next().is_some()
    }

    /// Applies entries that are not known to be committed, but that a lost leader may have acknowledged.
    pub fn apply_tail<'a>(&mut self, entries: impl Iterator<Item = &'a quorum::Entry>) {
        for entry in entries {
            if let quorum::Payload::Command(bytes) = &entry.payload {
                self.apply(&Command::read(bytes).expect("checked when it came"), &mut Effects::default());
            }
        }
    }

    pub fn apply(&mut self, command: &Command, effects: &mut Effects) {
        let before = self.last;
        match command {
            Command::Open { session, name } => self.open(*session, name, effects),
            Command::Act { session, number, settled, act } | Command::WideAct { session, number, settled, act } => {
                let window = if matches!(command, Command::Act { .. }) { UNSETTLED_MAX } else { WIDE_UNSETTLED_MAX };
                let Some(client) = self.client(*session) else { return };
                client.settled = client.settled.max(*settled);
                while let Some(answer) = client.answers.first_entry().filter(|answer| *answer.key() < client.settled) {
                    answer.remove();
                }
                let is_new = !client.answers.contains_key(number);
                if is_new && (client.settled..client.settled + window).contains(number) {
                    let answer = self.act(session.run, *number, act, effects);
                    let client = self.client(*session).expect("no act ends a session");
                    client.answers.insert(*number, answer);
                }
            }
            Command::End { session } => {
                if self.client(*session).is_some() {
                    self.end(session.run, effects);
                }
            }
            Command::Keep { session, upto, claims } => {
                if self.has(*session) {
                    let unwanted = self.unlisted(session.run, *upto, claims).collect();
                    self.release_all(session.run, unwanted, effects);
                }
            }
            Command::Resume => {
                self.is_resting = false;
                let keys: Vec<Bytes> = self.keys.claimed().cloned().collect();
                keys.iter().for_each(|key| self.grant(key, effects));
            }
            Command::Raise { above } if *above > self.last => {
                let raised = ((above >> 32).min(u64::from(NUMBER_MAX) - 1) + 1) << 32;
                // In the highest generation, the capped number can be below the last token.
                if raised <= self.last {
                    return;
                }
                if self.settings.is_some() {
                    self.history.on_jump(self.last, raised);
                }
                self.last = raised;
            }
            Command::Tick { clock } if self.settings.is_some() => self.tick(*clock, effects),
            Command::Raise { .. } | Command::Tick { .. } => {}
            Command::Configure(settings) => self.configure(*settings),
        }
        debug_assert!(before <= self.last, "a fencing token or a version would be issued twice");
    }

    fn client(&mut self, session: Session) -> Option<&mut Client> {
        self.clients.get_mut(&session.run).filter(|client| client.ticket == session.ticket)
    }

    fn open(&mut self, session: Session, name: &NodeName, effects: &mut Effects) {
        // A ticket from before the last session end may belong to that session, whose acts could then be replayed.
        let is_known = self.clients.get(&session.run).is_some_and(|client| client.ticket >= session.ticket);
        if is_known || !self.admits(session.ticket) || self.clients.len() >= SESSIONS_MAX {
            return;
        }
        if self.clients.contains_key(&session.run) {
            self.end(session.run, effects);
        }
        let (answers, claims) = Default::default();
        let client = Client {
            ticket: session.ticket,
            name: Arc::new(name.clone()),
            lease: self.lease,
            settled: 0,
            answers,
            claims,
        };
        self.clients.insert(session.run, client);
        // Make the next ticket distinct.
        self.last += 1;
        effects.sessions.push(session.run);
    }

    fn end(&mut self, run: RunId, effects: &mut Effects) {
        self.drop_ephemerals(run, effects);
        self.start_lock_delays(run);
        let numbers = self.clients[&run].claims.keys().copied().collect();
        self.release_all(run, numbers, effects);
        self.clients.remove(&run);
        self.last += 1;
        self.ended = self.last;
        effects.sessions.push(run);
    }

    fn act(&mut self, run: RunId, number: u64, act: &Act, effects: &mut Effects) -> Answer {
        match act {
            // The group went back to protocol 2 after this was proposed.
            _ if self.settings.is_none() && act.version() > FIRST_COMMANDS => Answer::Refused(Refusal::Full),
            Act::Claim { key, permits, priority, waits, delay_ms } => {
                let answer = self.claim((run, number), key, (*permits, *priority, *waits), effects);
                if *delay_ms > 0 && matches!(answer, Answer::Granted(_) | Answer::Waits) {
                    self.lifetimes.delays.insert((run, number), *delay_ms);
                }
                answer
            }
            Act::Release { claim, fence } => match self.fence((run, *claim)) {
                Some(held) if held == *fence || *fence == ANY_FENCE && self.settings.is_some() => {
                    self.release(run, *claim, effects)
                }
                _ => Answer::Lost,
            },
            Act::HandOver { claim, fence, to } => self.hand_over((run, *claim), *fence, to, effects),
            Act::Write { conditions, writes } => self.transact(run, conditions, writes),
            Act::DropEphemerals => {
                self.drop_ephemerals(run, effects);
                Answer::Ended
            }
        }
    }

    /// Modifies a key and assigns it the next version.
    fn change<T>(&mut self, key: &[u8], change: impl FnOnce(&mut Item, u64) -> T) -> T {
        self.last += 1;
        let result = self.keys.update(key, |item| {
            item.version = self.last;
            change(item, self.last)
        });
        self.trim_tombstones();
        result
    }

    // --- queries ---

    /// The current value of the counter.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The upper half of the next fencing token.
    pub fn generation(&self) -> u32 {
        (self.last >> 32) as u32
    }

    /// The lease duration of the run's session, or the default for new sessions if it has none.
    pub fn lease_of(&self, run: RunId) -> Duration {
        self.clients.get(&run).map_or(self.lease, |client| client.lease)
    }

    /// How long a new session lasts without a renewal.
    pub fn lease(&self) -> Duration {
        self.lease
    }

    pub fn is_resting(&self) -> bool {
        self.is_resting
    }

    pub fn sessions(&self) -> impl Iterator<Item = Session> + '_ {
        self.clients.iter().map(|(&run, client)| Session { run, ticket: client.ticket })
    }

    pub fn has(&self, session: Session) -> bool {
        self.clients.get(&session.run).is_some_and(|client| client.ticket == session.ticket)
    }

    /// Whether a session could be opened with that ticket.
    pub fn admits(&self, ticket: u64) -> bool {
        (self.ended..=self.last).contains(&ticket)
    }

    /// Whether the session keeps more answers than protocol 3 allows, some of them below `settled`.
    pub fn has_excess_answers(&self, run: RunId, settled: u64) -> bool {
        self.clients
            .get(&run)
            .is_some_and(|client| client.answers.len() as u64 > UNSETTLED_MAX && client.settled < settled)
    }

    pub fn session_count(&self) -> usize {
        self.clients.len()
    }

    /// The run's current session.
    pub fn session(&self, run: RunId) -> Option<Session> {
        self.clients.get(&run).map(|client| Session { run, ticket: client.ticket })
    }

    /// Whether the run's session owns claims or ephemeral values.
    pub fn owns_any(&self, run: RunId) -> bool {
        self.clients.get(&run).is_some_and(|client| !client.claims.is_empty()) || self.has_ephemerals(run)
    }

    pub fn has_ephemerals(&self, run: RunId) -> bool {
        self.lifetimes.first_ephemeral(run).is_some()
    }

    /// The replicated clock, in milliseconds.
    pub fn clock(&self) -> u64 {
        self.lifetimes.clock
    }

    /// The clock value at which the next [`Command::Tick`] is needed, if any timer is running.
    pub fn next_tick(&self) -> Option<u64> {
        self.lifetimes.next_tick()
    }

    /// Whether the run's session claims [`DELEGATION_KEY`].
    pub fn has_delegated(&self, run: RunId) -> bool {
        self.keys.get(DELEGATION_KEY).is_some_and(|item| {
            item.holders().any(|(claim, _)| claim.0 == run) || item.queue().any(|(_, claim)| claim.0 == run)
        })
    }

    pub fn answer(&self, (run, number): Claim) -> Option<Answer> {
        self.clients.get(&run)?.answers.get(&number).copied()
    }

    /// The answers that the session's client has not acknowledged.
    pub fn answers(&self, run: RunId, settled: u64) -> impl Iterator<Item = (u64, Answer)> + '_ {
        let answers = self.clients.get(&run).map(|client| client.answers.range(settled..));
        answers.into_iter().flatten().map(|(&number, &answer)| (number, answer))
    }

    pub fn standing(&self, claim: Claim) -> Standing {
        match self.fence(claim) {
            None => Standing::Over,
            Some(0) => Standing::Waits,
            Some(fence) => Standing::Holds(fence),
        }
    }

    /// Whether the session has claims that its client no longer lists.
    pub fn has_others(&self, run: RunId, upto: u64, wanted: &[u64]) -> bool {
        self.unlisted(run, upto, wanted).next().is_some()
    }

    fn unlisted(&self, run: RunId, upto: u64, wanted: &[u64]) -> impl Iterator<Item = u64> {
        let claims = self.clients.get(&run).into_iter().flat_map(|client| client.claims.keys().copied());
        claims.take_while(move |&number| number <= upto).filter(|number| !wanted.contains(number))
    }

    /// Roughly the size of a snapshot.
    pub fn weight(&self) -> usize {
        self.usage().weight + self.history.weight()
    }

    pub fn usage(&self) -> Usage {
        self.keys.usage()
    }

    /// `None` while the limits of protocol 2 apply.
    pub fn settings(&self) -> Option<Settings> {
        self.settings
    }

    /// The voters that the application requested, if any, and the number of that change.
    pub fn wanted_voters(&self) -> Option<(u64, Vec<NodeName>)> {
        let item = self.keys.get(VOTERS_KEY)?;
        let (_, names) = item.value.as_ref()?;
        // A malformed value has no effect.
        Some((item.version, read_seats(&mut Reader::new(names)).ok()?))
    }
}
