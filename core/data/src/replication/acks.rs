//! Acknowledgements: waiting until other replicas of a collection or a log have a write.
//!
//! A writer asks (ASK) only if a caller waits, and a replica answers (HAVE) when it has the write. Either may get lost,
//! so the writer retries. After a write that was waited for, the question goes out with the next write, which saves a
//! round trip.
//!
//! A copy counts while the opening that confirmed it is live and not leaving. "Majority" and "all" refer to the replica
//! set ([`Enrollment`]), and are never reached before this replica has learned it. A write that only an [`Audience`]
//! may read needs its copies within that audience too, because the other replicas store a placeholder.
//!
//! With declared [`Stores`] only their answers of the current epoch count, and a majority is always fsynced.

mod answering;
mod leaving;
mod reopening;
mod retention;

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use self::answering::{Asker, Disk};
use self::reopening::Openings;
use self::retention::Settled;
use super::ack_messages::{self, Answer, Frontier, Inquiry, Question, Testimony};
use super::audience::Audience;
use super::catalog::Seat;
use super::enrollment::{Enrollment, Errand, Mutant};
use super::hand_over::{HandOver, Verdict};
use super::holes::{Holes, Missing};
use super::messages::{self, AckMessage, CollectionId};
use super::parking::Parking;
use super::peers::{Copies, Demand};
use super::stores::Stores;
use super::version_vector::{Dot, VersionVector, Writer};
use crate::replication::peers::{Outgoing, ReplicaPeer};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_base::wire::cursor::Read;

/// The maximum number of members named in an error.
const NAMED_MAX: usize = 5;

#[derive(Debug)]
pub struct Acks {
    id: CollectionId,
    writer: Writer,
    /// The dot before this opening's first write. `None` while its writer id is undecided.
    origin: Option<Dot>,
    /// A wait for any write also covers the local writes up to this number.
    floor: u64,
    /// The floor may still rise, so no write counts as copied.
    is_suspended: bool,
    /// The member may not write, and its replica never counts as a copy.
    pub is_read_only: bool,
    /// The other replicas may discard local writes, so every wait fails.
    pub is_void: bool,
    disk: Option<Disk>,
    /// Set if a hand-over without another replica may park the data.
    pub parking: Option<Parking>,
    /// The retry interval for questions.
    patience: Duration,
    pub replicas: Enrollment,
    pub holes: Holes,
    /// The local events that each replica of a log has skipped without storing a copy.
    missing: SortedMap<RunId, Missing>,
    settled: Settled,
    /// The last and first event of each recent local batch.
    batches: VecDeque<(u64, u64)>,
    openings: Openings,
    /// The last vector that another replica asked about and this one did not cover, for example before that replica
    /// left.
    pub unmet: Frontier,
    /// The last replica that asked about its whole version vector and found it covered.
    pub copied: Option<RunId>,
    waits: SortedMap<u64, Goal>,
    /// The store's version vector on open, which includes the writes of this node's earlier openings.
    inherited: Frontier,
    last: u64,
    holders: SortedMap<RunId, Holder>,
    /// The audiences of the restricted writes that this opening has stored, each with its first and last local write.
    /// There is at most one per access rule.
    audiences: SortedMap<Audience, Option<(u64, u64)>>,
    ask_at: Option<Instant>,
    /// The last local write that all replicas have been asked about.
    asked_upto: u64,
    /// The last local write that any replica has confirmed, even if that replica has since gone.
    confirmed_upto: u64,
    /// A wait has begun since the last write that carried a question.
    is_awaited: bool,
    /// The delta that is being sent carries a question.
    is_asking_ahead: bool,
    /// Questions about writes that have not arrived yet, by writer.
    asked: SortedMap<Writer, Vec<(u64, Asker)>>,
    asked_len: usize,
    /// Set once this replica leaves or closes.
    hand_over: Option<HandOver>,
}

/// The condition that a wait needs.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// The local writes up to this number.
    pub seq: u64,
    /// Also the stored writes of earlier openings.
    pub is_total: bool,
    pub copies: Copies,
    pub is_durable: bool,
    counts_diskless: bool,
    /// A replica that has skipped a log's events without storing them does not count.
    needs_events: bool,
    /// The caller waits for all writes, not a specific one.
    is_for_all: bool,
}

impl Goal {
    /// The goal for one write, or for all of this node's writes if `write` is 0. `last` is this opening's last write.
    pub fn new(write: u64, last: u64, Demand { copies, is_durable, counts_diskless }: Demand) -> Goal {
        Goal {
            seq: if write == 0 { last } else { write },
            is_total: write == 0,
            copies,
            is_durable,
            counts_diskless,
            needs_events: copies != Copies::Others(0),
            is_for_all: write == 0,
        }
    }

    pub fn of_write(seq: u64, copies: Copies) -> Goal {
        Goal {
            seq,
            is_total: false,
            copies,
            is_durable: false,
            counts_diskless: false,
            needs_events: false,
            is_for_all: false,
        }
    }
}

/// The acknowledgements from one opening of another replica.
#[derive(Clone, Copy, Debug)]
struct Holder {
    writer: Writer,
    /// With declared stores, the [seal](Stores::seal) of its answers.
    seal: u64,
    in_memory: Held,
    on_disk: Held,
    is_leaving: bool,
    /// It has confirmed everything that the hand-over asked for, and was not leaving then.
    has_all: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Held {
    /// The last of this opening's writes that the replica has.
    upto: u64,
    has_inherited: bool,
}

/// The output of one call, besides its messages.
#[derive(Debug, Default)]
pub struct Heard {
    /// Completed waits.
    pub confirmed: Vec<u64>,
    /// The sender is leaving, and has writes that this replica should fetch now.
    pub should_fetch: bool,
    /// Replicas that should be sent a COMPARE.
    pub to_compare: Vec<RunId>,
}

impl Acks {
    pub fn new(id: CollectionId, writer: Writer, patience: Duration) -> Acks {
        Acks {
            id,
            writer,
            origin: Some(Dot { writer, seq: 0 }),
            floor: 0,
            is_suspended: false,
            is_read_only: false,
            is_void: false,
            disk: None,
            parking: None,
            patience,
            replicas: Enrollment::new(writer, patience),
            holes: Holes::default(),
            missing: SortedMap::new(),
            settled: Settled::default(),
            batches: VecDeque::new(),
            openings: Openings::default(),
            unmet: Frontier::default(),
            copied: None,
            waits: SortedMap::new(),
            inherited: Frontier::default(),
            last: 0,
            holders: SortedMap::new(),
            audiences: SortedMap::new(),
            ask_at: None,
            asked_upto: 0,
            confirmed_upto: 0,
            is_awaited: false,
            is_asking_ahead: false,
            asked: SortedMap::new(),
            asked_len: 0,
            hand_over: None,
        }
    }

    // --- waiting ---

    /// Defers questions about local writes until [`Acks::set_origin`].
    pub fn await_origin(&mut self) {
        self.origin = None;
    }

    pub fn set_origin(&mut self, origin: Dot) {
        self.origin = Some(origin);
        self.ask_at_once();
    }

    pub fn raise_floor(&mut self, floor: u64) {
        self.floor = floor;
        self.ask_at_once();
    }

    pub fn suspend(&mut self, is_suspended: bool) {
        if core::mem::replace(&mut self.is_suspended, is_suspended) && !is_suspended {
            self.ask_at_once();
        }
    }

    pub fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    fn ask_at_once(&mut self) {
        if !self.waits.is_empty() {
            self.ask_at = Some(Instant::ZERO);
        }
        self.hand_over.iter_mut().for_each(|hand_over| hand_over.restart(Instant::ZERO));
    }

    /// Call it after loading, with the store's version vector.
    pub fn inherit(&mut self, known: &VersionVector) {
        self.inherited = Frontier::of(known);
    }

    /// Waits until `copies` other replicas have the local writes up to `seq`. Returns the wait's id, or `None` if they
    /// already have them.
    pub fn wait(&mut self, now: Now, seq: u64, copies: Copies, outgoing: &mut Vec<Outgoing>) -> Option<u64> {
        self.wait_for(now, Goal::of_write(seq, copies), outgoing)
    }

    /// Like `wait`, for any goal.
    pub fn wait_for(&mut self, now: Now, goal: Goal, outgoing: &mut Vec<Outgoing>) -> Option<u64> {
        let goal = self.strengthened(Goal { is_total: goal.is_total && !self.inherited.is_empty(), ..goal });
        if goal.seq == 0 && !goal.is_total {
            return None;
        }
        self.is_awaited |= !goal.is_durable;
        if self.is_confirmed(goal) {
            self.on_confirmed(goal);
            return None;
        }
        self.last += 1;
        self.waits.insert(self.last, goal);
        // An earlier question or its answer may have been lost, so every wait needs the retry timer.
        self.ask_at.get_or_insert(now.mono + self.patience);
        self.disk.iter_mut().filter(|_| goal.is_durable).for_each(Disk::request_sync);
        if self.extended(goal.seq) > Some(self.asked_upto) || goal.is_durable {
            self.ask(now, Goal { is_total: false, ..goal }, outgoing);
        }
        if goal.is_total {
            self.ask(now, Goal { seq: 0, ..goal }, outgoing);
        }
        Some(self.last)
    }

    /// A log's replicas answer only for fsynced events anyway.
    fn strengthened(&self, goal: Goal) -> Goal {
        let is_quorum = self.replicas.stores().is_some() && !matches!(goal.copies, Copies::Others(_));
        let counts_diskless = goal.counts_diskless && !is_quorum;
        Goal { is_durable: goal.is_durable || is_quorum && !self.replicas.is_log(), counts_diskless, ..goal }
    }

    pub fn stop_waiting(&mut self, id: u64) {
        self.waits.remove(&id);
    }

    /// Records a stored write that only `audience` may read.
    pub fn restrict(&mut self, dot: Dot, audience: &Audience) {
        let own = (dot.writer == self.writer).then_some((dot.seq, dot.seq));
        match self.audiences.get_mut(audience) {
            Some(Some((_, last))) => *last = own.map_or(*last, |_| dot.seq),
            Some(span) => *span = own,
            None => _ = self.audiences.insert(audience.clone(), own),
        }
    }

    /// The driver has stored the replica set as of [`Enrollment::unstored_growth`], or has reported that it cannot.
    /// Returns the completed waits.
    pub fn on_set_stored(&mut self, growth: u64, known: &VersionVector, outgoing: &mut Vec<Outgoing>) -> Vec<u64> {
        self.replicas.on_stored(growth);
        self.answer_all(|writer| known.get(writer), outgoing);
        self.over()
    }

    /// Adds the questions to send along with the local writes up to `seq`.
    pub fn ask_ahead(&mut self, now: Now, seq: u64, outgoing: &mut Vec<Outgoing>) {
        self.is_asking_ahead |= core::mem::take(&mut self.is_awaited);
        if self.is_asking_ahead {
            self.ask(now, Goal::of_write(seq, Copies::All), outgoing);
        }
    }

    /// The writes up to `seq` have been sent, with the questions from [`Acks::ask_ahead`]. A wait that began between
    /// the two calls added no question to them.
    pub fn sent(&mut self, seq: u64) {
        if core::mem::take(&mut self.is_asking_ahead) && !self.is_suspended {
            self.asked_upto = seq;
        }
    }

    /// Explains why a goal is not met, and the remedy.
    pub fn shortfall(&self, goal: Goal) -> String {
        if self.is_short_of_events(goal) {
            let absent = list(&Vec::from_iter(self.replicas.absent()));
            let hope = if absent.is_empty() {
                absent
            } else {
                format!("; bring back {absent}, or forget those that are gone for good")
            };
            return format!("retention has removed it or earlier events at the replicas that answer{hope}");
        }
        let goal = self.strengthened(goal);
        if let Some(stores) = self.replicas.stores().filter(|_| !self.is_unsynced(goal)) {
            let counts = |seat: &_| stores.is_own(seat) || self.store_meets(stores, seat, goal);
            let (cause, remedy) = stores.obstacle(self.replicas.census(), counts);
            return format!("{cause}; {remedy}");
        }
        let mut causes = Vec::new();
        if !matches!(goal.copies, Copies::Others(_)) && self.replicas.others().is_none() {
            causes.push(match self.replicas.obstacle() {
                Some((cause, remedy)) => format!("{cause}: {remedy}"),
                None => "this node has not learned the replica set or the stores yet".into(),
            });
        }
        if self.replicas.unstored_growth().is_some() {
            causes.push("the replica set has grown, and is not on disk yet".into());
        }
        if self.extended(goal.seq).is_none() {
            causes.push("a deletion waits for this node's first sync".into());
        }
        if self.is_unsynced(goal) {
            causes.push("this node's own copy is not on disk yet".into());
        } else if goal.is_durable && !goal.counts_diskless {
            causes.push("only upgraded members with a working data_dir confirm a durable write".into());
        }
        if let Some(audience) = self.own_audiences(goal.seq).find(|&one| !self.has_copies(goal, Some(one))) {
            causes.push(format!("the rules let only {} store some of the events", audience.names().join(", ")));
        }
        let lacking: Vec<_> =
            self.replicas.live().filter(|peer| !self.meets(peer, goal)).map(|peer| &peer.name).collect();
        if !lacking.is_empty() {
            causes.push(format!("no confirmation from {}", list(&lacking)));
        }
        let missing: Vec<_> = self.replicas.missing().iter().collect();
        if !missing.is_empty() {
            causes.push(format!(
                "missing from the replica set: {} (down, or restarted without opening it): bring them back, or forget those that are gone for good",
                list(&missing)
            ));
        }
        if causes.is_empty() {
            causes.push(format!("only {} other members have it open", self.replicas.live().count()));
        }
        causes.join("; ")
    }

    fn holder(&self, peer: &ReplicaPeer) -> Option<&Holder> {
        self.holders.get(&peer.run)
    }

    /// Extends `seq` to include its follow-up writes. Returns `None` while those are unknown.
    fn extended(&self, seq: u64) -> Option<u64> {
        if seq == 0 { Some(0) } else { (!self.is_suspended).then(|| self.floor.max(seq)) }
    }

    pub fn has(&self, peer: &ReplicaPeer, seq: u64) -> bool {
        self.meets(peer, Goal::of_write(seq, Copies::All))
    }

    fn meets(&self, peer: &ReplicaPeer, goal: Goal) -> bool {
        let counts = |holder: &Holder| {
            let is_seated =
                |stores: &Stores| stores.catalog.seats().any(|it| stores.is_from(it, &peer.name, holder.seal));
            !holder.is_leaving && self.replicas.stores().is_none_or(is_seated)
        };
        let holder = self.holder(peer).filter(|holder| counts(holder) && self.has_event(peer, goal));
        let needs_disk = goal.is_durable && (!goal.counts_diskless || self.replicas.has_stored_copy(&peer.name));
        holder
            .filter(|_| self.has_passed_openings(peer, goal))
            .is_some_and(|holder| self.suffices(if needs_disk { holder.on_disk } else { holder.in_memory }, goal))
    }

    fn store_meets(&self, stores: &Stores, seat: &Seat, goal: Goal) -> bool {
        let is_it = |peer| self.holder(peer).is_some_and(|holder| stores.is_from(seat, &peer.name, holder.seal));
        self.replicas.peer(&seat.name).is_some_and(|peer| peer.is_live && is_it(peer) && self.meets(peer, goal))
    }

    fn suffices(&self, held: Held, goal: Goal) -> bool {
        let has_inherited = !goal.is_total || self.inherited.is_empty() || held.has_inherited;
        has_inherited && self.extended(goal.seq).is_some_and(|seq| held.upto >= seq)
    }

    /// Whether a goal waits for this replica's own journal.
    fn is_unsynced(&self, goal: Goal) -> bool {
        self.disk.as_ref().filter(|_| goal.is_durable).is_some_and(|Disk { synced, .. }| {
            let upto = self.origin.map_or(0, |origin| synced.get(origin.writer).saturating_sub(origin.seq));
            // The journal records an early deletion before its consequences are known.
            upto < goal.seq || goal.is_total && !self.inherited.is_covered_by(synced)
        })
    }

    pub fn is_confirmed(&self, goal: Goal) -> bool {
        let has_copies = |audience| self.has_copies(goal, audience);
        !(self.is_void || self.is_unsynced(goal))
            && has_copies(None)
            && self.own_audiences(goal.seq).map(Some).all(has_copies)
            && self.has_earlier(goal)
    }

    fn on_confirmed(&mut self, goal: Goal) {
        // A majority can consist of this replica alone.
        if goal.needs_events && self.replicas.live().any(|peer| self.meets(peer, goal)) {
            self.settle(goal);
        }
    }

    /// The audiences of the local writes up to `seq`.
    fn own_audiences(&self, seq: u64) -> impl Iterator<Item = &Audience> {
        self.audiences
            .iter()
            .filter(move |(_, own)| own.is_some_and(|(first, _)| first <= seq))
            .map(|(audience, _)| audience)
    }

    /// Whether enough replicas meet the goal, counting only the audience if one is given.
    fn has_copies(&self, goal: Goal, audience: Option<&Audience>) -> bool {
        if let Some(stores) = self.replicas.stores() {
            let counts = |seat: &Seat| stores.is_own(seat) || self.store_meets(stores, seat, goal);
            let is_first = |seat: &Seat| stores.rules.lack(Mutant::CountsClients) && stores.catalog.stores[0] == *seat;
            return match goal.copies {
                Copies::Others(wanted) => self.replicas.sources().filter(|it| self.meets(it, goal)).count() >= wanted,
                Copies::Majority => stores.catalog.has_majority(|seat| counts(seat) || is_first(seat)),
                Copies::All => stores.catalog.seats().all(counts),
            };
        }
        let counts = |name: &NodeName| audience.is_none_or(|audience| audience.has(name));
        let count = self.replicas.live().filter(|peer| self.meets(peer, goal) && counts(&peer.name)).count();
        let size = || self.replicas.names().filter(|name| counts(name)).count();
        // Otherwise this replica could crash, forget the peers that have confirmed, and restart as a majority by
        // itself.
        let is_set_stored = self.replicas.unstored_growth().is_none();
        let is_set_firm = || self.replicas.others().is_some() && is_set_stored;
        let lacks_own = usize::from(goal.is_durable && !goal.counts_diskless && self.disk.is_none());
        match goal.copies {
            Copies::Others(1..) if !is_set_stored => false,
            Copies::Others(wanted) => {
                // A write that no other replica may read has no copy, but must not block the waits for later writes.
                let is_behind = |audience| self.audiences[audience].is_some_and(|(_, last)| last < goal.seq);
                count >= wanted || audience.is_some_and(|one| count >= size() && (count > 0 || is_behind(one)))
            }
            Copies::Majority => count >= size().div_ceil(2) + lacks_own && is_set_firm(),
            Copies::All => count >= size().max(lacks_own) && is_set_firm(),
        }
    }

    /// Asks the replicas that are not known to meet a goal.
    fn ask(&mut self, now: Now, goal: Goal, outgoing: &mut Vec<Outgoing>) {
        self.ask_at.get_or_insert(now.mono + self.patience);
        let Some(seq) = self.extended(goal.seq).filter(|&seq| seq == 0 || self.origin.is_some()) else { return };
        // No broadcast will bring inherited writes.
        let (vector, is_urgent) = (goal.is_total.then(|| self.inherited.clone()), goal.is_total);
        let bytes =
            self.question(seq, Question { vector, is_urgent, is_durable: goal.is_durable, ..Question::default() });
        for peer in self.replicas.sources().filter(|peer| !self.meets(peer, goal)) {
            outgoing.push(Outgoing { to: peer.run, bytes: bytes.clone(), may_be_lost: !goal.is_total });
            self.ask_about_openings(peer.run, goal, outgoing);
        }
    }

    fn ask_again(&mut self, now: Now, is_durable: bool, outgoing: &mut Vec<Outgoing>) {
        let goals = self.waits.values().copied().filter(|goal| goal.is_durable == is_durable);
        // A replica that has the last of these writes has the earlier ones, too.
        let (least, most) = (goals.clone().min_by_key(|goal| goal.seq), goals.clone().max_by_key(|goal| goal.seq));
        let most = most.filter(|most| least.is_some_and(|least| least.seq < most.seq));
        let inherited = goals.clone().find(|goal| goal.is_total).map(|goal| Goal { seq: 0, ..goal });
        for goal in least.into_iter().chain(most).map(|goal| Goal { is_total: false, ..goal }).chain(inherited) {
            self.ask(now, goal, outgoing);
        }
    }

    fn question(&self, seq: u64, question: Question) -> Vec<u8> {
        let origin = self.origin.unwrap_or(Dot { writer: self.writer, seq: 0 });
        let ask = messages::ask(self.id, Dot { seq: if seq == 0 { 0 } else { origin.seq + seq }, ..origin });
        ack_messages::append(ask, &Question { digest: self.replicas.digest(), ..question })
    }

    /// Removes and returns the completed waits.
    fn over(&mut self) -> Vec<u64> {
        let over = self.waits.iter().filter(|(_, goal)| self.is_confirmed(**goal));
        let over: Vec<u64> = over.map(|(&id, _)| id).collect();
        for id in &over {
            self.waits.remove(id).into_iter().for_each(|goal| self.on_confirmed(goal));
        }
        over
    }

    // --- members and time ---

    /// Sets the peers, sorted by name. Returns the completed waits.
    pub fn set_peers(&mut self, now: Now, peers: Vec<ReplicaPeer>) -> Vec<u64> {
        let openings: SortedMap<RunId, Writer> = peers.iter().map(|peer| (peer.run, peer.writer)).collect();
        self.holders.retain(|run, holder| openings.get(run) == Some(&holder.writer));
        self.missing.retain(|run, _| self.holders.contains_key(run));
        for opening in &mut self.openings.earlier {
            opening.answers.retain(|run, _| self.holders.contains_key(run));
        }
        let before = self.replicas.live().count();
        self.replicas.set_peers(now.mono, peers);
        if self.replicas.stores().is_some() {
            let goals = Vec::from_iter(self.waits.iter().map(|(&id, &goal)| (id, self.strengthened(goal))));
            self.disk.iter_mut().filter(|_| goals.iter().any(|(_, goal)| goal.is_durable)).for_each(Disk::request_sync);
            self.waits.extend(goals);
        }
        if self.replicas.live().count() > before {
            if !self.waits.is_empty() {
                self.ask_at = Some(now.mono);
            }
            self.hand_over.iter_mut().filter(|_| before == 0).for_each(|hand_over| hand_over.restart(now.mono));
        }
        self.judge(now.mono);
        self.over()
    }

    /// Forgets a member that the member table does not list, at an operator's request. Returns the completed waits, or
    /// `None` if the member was not in the replica set.
    pub fn forget(&mut self, now: Now, name: &NodeName, outgoing: &mut Vec<Outgoing>) -> Option<Vec<u64>> {
        let mut errands = Vec::new();
        let was_in_set = self.replicas.forget(now.mono, name, &mut errands);
        self.run(errands, outgoing);
        was_in_set.then(|| self.over())
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest([self.ask_at, self.replicas.deadline(), self.hand_over.as_ref().and_then(HandOver::deadline)])
    }

    pub fn tick(&mut self, now: Now, outgoing: &mut Vec<Outgoing>) -> Heard {
        if self.ask_at.take_if(|at| *at <= now.mono).is_some() {
            [false, true].into_iter().for_each(|is_durable| self.ask_again(now, is_durable, outgoing));
        }
        let mut errands = Vec::new();
        self.replicas.tick(now.mono, &mut errands);
        self.run(errands, outgoing);
        self.judge(now.mono);
        Heard { to_compare: self.ask_heirs(now.mono, outgoing), confirmed: self.over(), should_fetch: false }
    }

    fn run(&self, errands: Vec<Errand>, outgoing: &mut Vec<Outgoing>) {
        outgoing.extend(errands.into_iter().map(|errand| match errand {
            // Every replica has write 0, so it answers at once.
            Errand::Ask(to) => Outgoing { to, bytes: self.question(0, Question::default()), may_be_lost: true },
            Errand::Tell(to) => {
                let question = Question { set: Some(self.replicas.records()), ..Question::default() };
                Outgoing { to, bytes: self.question(0, question), may_be_lost: false }
            }
            Errand::AskWitness(to) | Errand::AskAboutDead(to) => {
                let bytes =
                    ack_messages::append(messages::list_replicas(self.id), &Inquiry { store: self.replicas.store_key });
                let bytes = if errand == Errand::AskWitness(to) { bytes } else { ack_messages::append(bytes, &()) };
                Outgoing { to, bytes, may_be_lost: true }
            }
        }));
    }

    // --- messages ---

    /// Handles ASK, HAVE or LISTED. `known` is this replica's version vector.
    pub fn receive(
        &mut self,
        now: Now,
        from: RunId,
        message: Option<AckMessage<'_>>,
        known: &VersionVector,
        outgoing: &mut Vec<Outgoing>,
    ) -> Read<Heard> {
        let mut should_fetch = false;
        match message {
            Some(AckMessage::Ask(dot, rest)) => {
                should_fetch = self.on_ask(now, from, dot, ack_messages::read(rest)?, known, outgoing);
            }
            Some(AckMessage::Have(dot, rest)) => self.on_have(now, from, dot, ack_messages::read_have(rest)?, outgoing),
            Some(AckMessage::Listed(rest)) => {
                if let Some((testimony, rest)) = ack_messages::split(rest)? {
                    let (holders, dead) = ack_messages::read_both(rest)?;
                    self.replicas.on_dead_replicas(from, dead);
                    self.on_testimony(now.mono, from, testimony, holders.unwrap_or_default());
                }
            }
            None => {}
        }
        self.judge(now.mono);
        Ok(Heard { confirmed: self.over(), should_fetch, to_compare: Vec::new() })
    }

    fn on_testimony(&mut self, now: Instant, from: RunId, testimony: Testimony, holders: Vec<String>) {
        if let Some(hand_over) = self.hand_over.as_mut().filter(|hand_over| hand_over.verdict.is_none()) {
            hand_over.canvassed.insert(from);
            self.parking.iter_mut().for_each(|parking| parking.on_offer(from, testimony.parking_space));
            self.replicas.merge(now, testimony.set.clone());
        }
        self.replicas.on_testimony(now, from, testimony, &holders);
    }

    fn on_have(
        &mut self,
        now: Now,
        from: RunId,
        dot: Dot,
        (mut answer, missing, is_unanchored): (Option<Answer>, Option<Missing>, bool),
        outgoing: &mut Vec<Outgoing>,
    ) {
        let Some(peer) = self.replicas.peers().iter().find(|peer| peer.run == from) else { return };
        let writer = peer.writer;
        let earlier = self.openings.earlier.iter_mut().find(|opening| opening.settled.writer == dot.writer);
        let upto = match self.origin {
            Some(origin) if origin.writer == dot.writer => dot.seq.saturating_sub(origin.seq),
            _ if dot.writer == self.writer || earlier.as_ref().is_some_and(|opening| opening.last <= dot.seq) => 0,
            _ => return,
        };
        if answer.as_ref().is_some_and(|answer| answer.writer != writer.get()) {
            return;
        }
        match earlier {
            Some(opening) => opening.answers.entry(from).or_default().merge(missing.unwrap_or_default()),
            None => missing.into_iter().for_each(|missing| self.missing.entry(from).or_default().merge(missing)),
        }
        let stays = answer.as_ref().is_none_or(|answer| !answer.is_leaving);
        if upto > self.confirmed_upto && stays && self.own_audiences(upto).all(|audience| audience.has(&peer.name)) {
            self.confirmed_upto = upto;
        }
        self.hand_over.iter_mut().for_each(|hand_over| hand_over.is_answered |= stays);
        self.replicas.set_unanchored(from, is_unanchored);
        let mut errands = Vec::new();
        if let Some((set, digest)) = answer.as_mut().and_then(|answer| Some((answer.set.take()?, answer.digest))) {
            self.replicas.merge(now.mono, set);
            if digest != self.replicas.digest() && self.replicas.may_reply(now.mono) {
                errands.push(Errand::Tell(from));
            }
        }
        if answer.as_ref().is_some_and(|answer| answer.is_resumed) {
            self.replicas.on_resumed_peer();
        }
        // An earlier release reports no replica set, so there is nothing to learn beyond the member table.
        let is_settled = answer.as_ref().is_none_or(|answer| answer.is_settled);
        self.replicas.on_answer(now.mono, from, is_settled, &mut errands);
        self.run(errands, outgoing);
        let handed = self.hand_over.as_ref().and_then(|hand_over| self.extended(hand_over.own));
        let seal = answer.as_ref().filter(|_| self.replicas.stores().is_some()).map_or(0, |answer| answer.digest);
        if self.holders.get(&from).is_some_and(|holder| holder.seal != seal) {
            self.holders.remove(&from);
        }
        let holder = self.holders.entry(from).or_insert(Holder {
            writer,
            seal,
            in_memory: Held::default(),
            on_disk: Held::default(),
            is_leaving: false,
            has_all: false,
        });
        holder.is_leaving |= !stays;
        // An earlier release cannot be asked about a vector.
        let covers = |vector: &Frontier| {
            answer.as_ref().is_none_or(|answer| answer.covers.is_some_and(|digest| digest == vector.digest()))
        };
        let is_handed_over = |hand_over: &HandOver| handed.is_some_and(|own| upto >= own) && covers(&hand_over.vector);
        holder.has_all |= !holder.is_leaving && self.hand_over.as_ref().is_some_and(is_handed_over);
        let on_disk = answer.as_ref().is_some_and(|answer| answer.is_durable).then_some(&mut holder.on_disk);
        for held in on_disk.into_iter().chain([&mut holder.in_memory]) {
            *held = Held { upto: upto.max(held.upto), has_inherited: held.has_inherited || covers(&self.inherited) };
        }
        if holder.has_all && self.is_placed() && self.is_retained() {
            self.hand_over.iter_mut().for_each(|hand_over| {
                hand_over.is_confirmed = true;
                hand_over.verdict.get_or_insert(Verdict::Done);
            });
        }
    }
}

pub(super) fn list(names: &[&NodeName]) -> String {
    let named: Vec<&str> = names.iter().take(NAMED_MAX).map(|name| name.as_str()).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
