//! The [`Session`] of a log, with what only logs have: group commit, the positions of named readers, retention and
//! total order.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::session::appends::Appends;
use crate::session::client::ClientCalls;
use crate::session::{Actions, Broadcast, Output, Phase, Replicated, Session, append};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::message::Delivery;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_data::crdt::replica::ReplicaPeer;
use bruit_data::replication::peers::Peers;
use bruit_log::batch::Batch;
use bruit_log::idempotency::{Key, Keys};
use bruit_log::pages::Done;
use bruit_log::record::Tag;
use bruit_log::replica::{Log, Outcome};
use bruit_log::sequencer::{Sequencer, Status, Step};
use bruit_log::store::Stored;
use bruit_log::total_order::CUT_TOPIC;

/// The size of unsent local events above which appends block.
const OUTGOING_MAX: usize = 4 << 20;

/// How often readers' positions and a checkpoint are stored, and retention runs.
const TIDY_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct LogSession {
    pub session: Session<Log>,
    /// A batch is being written. Appends queue behind it, and share the next fsync.
    is_writing: bool,
    pub(super) appends: Appends,
    places: SortedMap<String, Place>,
    tidy_at: Instant,
    /// The last checkpoint has begun.
    is_final: bool,
    /// Storing the readers' positions, or the replica set, failed last time, and a warning was issued.
    pub(crate) are_places_failing: bool,
    pub(crate) is_set_failing: bool,
    /// The same for the worker's last batch.
    pub(crate) are_writes_failing: bool,
    sequencer: Option<Sequencer>,
    /// Shared with the tickets issued since the store last refused a batch. `refusal` is the reason for the last
    /// refusal.
    refused_from: Arc<AtomicU64>,
    refusal: String,
    is_last_batch_refused: bool,
    pub(crate) keys: Keys,
    /// The appends whose idempotency keys have not been read back from the store yet.
    keyed: BTreeMap<Key, Ticket>,
    /// A reader has committed its first position of this opening.
    pub(crate) has_new_reader: bool,
    pub(crate) client: ClientCalls,
}

/// A queued append.
#[derive(Clone, Debug)]
pub struct Ticket {
    pub(super) last: u64,
    /// An earlier append had its idempotency key.
    pub is_duplicate: bool,
    /// The sequence number of the first event that the store has refused, or 0. Later appends reuse the numbers from
    /// there.
    refused_from: Arc<AtomicU64>,
}

/// Where a named reader resumes.
#[derive(Clone, Copy, Debug)]
struct Place {
    position: u64,
    is_stored: bool,
}

impl LogSession {
    pub fn new(session: Session<Log>, is_ordered: bool, store_timeout: Duration) -> LogSession {
        LogSession {
            client: ClientCalls::new(store_timeout),
            session,
            is_writing: false,
            appends: Appends::default(),
            places: SortedMap::new(),
            tidy_at: Instant::ZERO,
            is_final: false,
            are_places_failing: false,
            is_set_failing: false,
            are_writes_failing: false,
            is_last_batch_refused: false,
            sequencer: is_ordered.then(Sequencer::default),
            refused_from: Arc::default(),
            refusal: String::new(),
            keys: Keys::default(),
            keyed: BTreeMap::new(),
            has_new_reader: false,
        }
    }

    pub fn log(&self) -> &Log {
        &self.session.replica
    }

    pub fn is_ordered(&self) -> bool {
        self.sequencer.is_some()
    }

    pub fn deadline(&self) -> Option<Instant> {
        let sequencer = self.sequencer.as_ref().filter(|_| !self.log().is_client()).and_then(Sequencer::deadline);
        earliest([self.session.deadline(), Some(self.tidy_at), sequencer, self.next_admission()])
    }

    pub(crate) fn apply<T>(
        &mut self,
        now: Now,
        actions: &mut Actions,
        step: impl FnOnce(&mut Log, &mut Outcome) -> T,
    ) -> T {
        self.session.apply(now, actions, |log, out| collect(out, |out| step(log, out)))
    }

    // --- appending ---

    /// Backpressure: false while too many local events wait to be sent.
    pub fn has_credit(&self) -> bool {
        self.log().outgoing_bytes() <= OUTGOING_MAX && !self.log().has_too_many_unconfirmed()
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// Whether an append with this key awaits its confirmation.
    pub(super) fn is_queued(&self, key: Key) -> bool {
        self.keyed.contains_key(&key)
    }

    /// Queues an atomic batch. The errors are those of [`Log::check`] and [`Log::reserve`], and `E_STATE`.
    pub fn append(&mut self, now: Now, events: &[(&str, &[u8])]) -> Result<Ticket> {
        self.append_keyed(now, events, None)
    }

    /// Like [`LogSession::append`], deduplicated by an idempotency key. Call
    /// [`read_keys`](crate::executor::logs::read_keys) first.
    pub fn append_keyed(&mut self, now: Now, events: &[(&str, &[u8])], key: Option<Key>) -> Result<Ticket> {
        self.session.check_open()?;
        self.log().check(events)?;
        let queued =
            key.and_then(|key| self.keyed.get(&key)).filter(|&ticket| !matches!(self.appended(ticket), Some(Err(_))));
        if let Some(ticket) = queued {
            return Ok(Ticket { is_duplicate: true, ..ticket.clone() });
        }
        let (log, original) = (&mut self.session.replica, key.and_then(|key| self.keys.get(key)));
        let original = original.filter(|&dot| !log.groups.purged.covers(dot));
        let last = match original {
            Some(dot) if dot.writer == log.writer() => dot.seq,
            // Append a marker for the caller to wait on: a replica acknowledges it only if it has the original.
            Some(dot) => log.append_tagged(now.wall, &[(CUT_TOPIC, &[])], Tag::Key(&Tag::name_original(dot))),
            None => {
                log.reserve(now.mono, events)?;
                log.append_tagged(now.wall, events, key.as_ref().map_or(Tag::None, |key| Tag::Key(&key.0)))
            }
        };
        let ticket = Ticket { last, is_duplicate: original.is_some(), refused_from: self.refused_from.clone() };
        self.keyed.extend(key.filter(|_| original.is_none() && last > 0).map(|key| (key, ticket.clone())));
        Ok(ticket)
    }

    /// Drops the tickets up to `last`, whose keys have now been read from the store, unless it has removed them.
    pub(crate) fn on_keys_read(&mut self, last: u64) {
        self.keyed.retain(|_, ticket| ticket.last > last);
    }

    /// The result of an append: the sequence number of its last event. `None` while the write is pending.
    pub fn appended(&self, ticket: &Ticket) -> Option<Result<u64>> {
        let is_refused = (1..=ticket.last).contains(&ticket.refused_from.load(Relaxed));
        if !is_refused && Replicated::last_write(self.log()) >= ticket.last {
            return Some(Ok(ticket.last));
        }
        let cause = if is_refused { &self.refusal } else { self.log().failure()? };
        let text = format!("{cause}; no reader and no other member gets the events");
        Some(Err(Error::new(Code::Io, text)))
    }

    /// Why the last write to the store has failed, if it has.
    pub fn store_failure(&self) -> Option<&str> {
        let small = (self.are_places_failing || self.is_set_failing).then_some("its metadata cannot be saved");
        self.log().failure().or(self.is_last_batch_refused.then_some(&self.refusal)).or(small)
    }

    /// The next batch for the store, unless one is being written. [`LogSession::end_write`] must follow.
    pub fn begin_write(&mut self) -> Option<Batch> {
        let batch = (!self.is_writing).then(|| self.session.replica.next_batch())??;
        self.is_writing = true;
        Some(batch)
    }

    /// Completes a write. After an error, `intact_end` is the store's end if the store is still usable.
    pub fn end_write(
        &mut self,
        now: Now,
        batch: Batch,
        result: &Stored<()>,
        intact_end: Option<u64>,
        actions: &mut Actions,
    ) {
        (self.is_writing, self.is_last_batch_refused) = (false, result.is_err());
        self.session.apply(now, actions, |log, out| {
            (out.news.is_readable, out.news.has_progressed) = (true, true);
            log.serving.wake_readers();
            match (result, intact_end) {
                (Ok(()), _) => collect(out, |out| log.batch_stored(now, batch, out)),
                (Err(error), None) => log.fail(error),
                (Err(error), Some(end)) => {
                    core::mem::take(&mut self.refused_from).store(Replicated::last_write(log) + 1, Relaxed);
                    self.refusal.clone_from(&error.0);
                    log.refuse(now, end, error);
                }
            }
        });
    }

    // --- results of actions ---

    pub fn on_job_done(&mut self, now: Now, mut done: Done, actions: &mut Actions) {
        self.sequencer
            .iter_mut()
            .zip(done.drafted.take())
            .for_each(|(sequencer, drafted)| sequencer.on_drafted(drafted));
        self.apply(now, actions, |log, out| log.done(now, done, out));
    }

    /// See [`Log::ask_ahead`].
    pub fn ask_ahead(&mut self, now: Now, delivery: &Delivery, actions: &mut Actions) {
        self.apply(now, actions, |log, out| log.ask_ahead(delivery.run, delivery.body.data(), out));
    }

    /// See [`Log::on_damage`].
    pub fn on_damage(&mut self, now: Now, position: u64, actions: &mut Actions) -> Option<u64> {
        self.apply(now, actions, |log, out| log.on_damage(position, out))
    }

    // --- total order ---

    pub fn step_sequencer(&mut self, now: Now, status: &Status, actions: &mut Actions) -> Step {
        let acks = self.session.acks();
        let is_wanted = self.session.phase() == Phase::Open && !acks.is_handing_over() && acks.verdict().is_none();
        let Some(sequencer) = &mut self.sequencer else { return Step::Waiting };
        self.session
            .apply(now, actions, |log, out| collect(out, |out| sequencer.step(now, status, is_wanted, log, out)))
    }

    /// Takes the warning that the total order has stalled.
    pub fn take_warning(&mut self) -> Option<String> {
        self.sequencer.as_mut().and_then(Sequencer::take_warning)
    }

    /// Whether the worker must run after a local append.
    pub fn awaits_events(&self) -> bool {
        self.log().groups.is_coordinating()
            || self.log().serving.is_busy()
            || self.sequencer.as_ref().is_some_and(Sequencer::awaits_events)
    }

    // --- named readers, checkpoints and retention ---

    /// The position that a reader has committed in this opening.
    pub fn place(&self, reader: &str) -> Option<u64> {
        self.places.get(reader).map(|place| place.position)
    }

    pub fn set_place(&mut self, reader: &str, position: u64) -> Result<()> {
        if self.is_final {
            return Err(Error::new(Code::State, "the log is closed; nothing changed"));
        }
        self.has_new_reader |= self.places.insert(reader.into(), Place { position, is_stored: false }).is_none();
        Ok(())
    }

    pub fn readers(&self) -> impl Iterator<Item = &String> {
        self.places.keys()
    }

    pub fn unstored_places(&self) -> Vec<(String, u64)> {
        let unstored = self.places.iter().filter(|(_, place)| !place.is_stored);
        unstored.map(|(reader, place)| (reader.clone(), place.position)).collect()
    }

    pub fn on_place_stored(&mut self, reader: &str, position: u64) {
        self.places.get_mut(reader).into_iter().for_each(|place| place.is_stored = place.position == position);
    }

    /// Whether to store the positions and call [`LogSession::tidy`] now.
    pub fn take_tidy_turn(&mut self, now: Instant) -> bool {
        let is_due = self.tidy_at <= now || self.session.replica.has_too_many();
        if is_due {
            // Replicas write checkpoints, which should not all come at once.
            self.tidy_at = if self.log().is_client() { now.next_multiple(TIDY_EVERY) } else { now + TIDY_EVERY };
        }
        is_due
    }

    pub fn is_final(&self) -> bool {
        self.is_final
    }

    pub fn tidy(&mut self, now: Now, actions: &mut Actions) {
        // This also finds the records that a repair has restored.
        self.session.replica.serving.wake_readers();
        self.apply(now, actions, |log, out| log.tidy(now, out));
    }

    pub fn checkpoint(&mut self, now: Now, actions: &mut Actions) {
        if !self.is_final {
            self.apply(now, actions, |log, out| log.checkpoint(out));
        }
    }

    /// Takes the last checkpoint. Returns false if an earlier call has.
    pub fn finalize(&mut self, now: Now, actions: &mut Actions) -> bool {
        let is_first = !core::mem::replace(&mut self.is_final, true);
        if is_first {
            self.session.replica.groups.finalize();
            self.apply(now, actions, |log, out| log.checkpoint(out));
        }
        is_first
    }
}

fn collect<T>(Output { actions, news }: Output<'_>, step: impl FnOnce(&mut Outcome) -> T) -> T {
    let mut outcome = Outcome::default();
    let value = step(&mut outcome);
    append(&mut actions.outgoing, outcome.outgoing);
    append(&mut actions.confirmed, outcome.confirmed);
    append(&mut actions.jobs, outcome.jobs);
    append(&mut news.exchanged, outcome.exchanged);
    news.is_readable |= outcome.has_news;
    news.written = outcome.written.or(news.written.take());
    value
}

impl Replicated for Log {
    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn peers_mut(&mut self) -> &mut Peers {
        &mut self.peers
    }

    fn last_write(&self) -> u64 {
        self.last_own()
    }

    fn is_repair_stalled(&self) -> bool {
        Log::is_repair_stalled(self)
    }

    fn awaited_for_gap(&self) -> &[NodeName] {
        Log::awaited_for_gap(self)
    }

    fn silent_source(&self) -> Option<&NodeName> {
        Log::silent_source(self)
    }

    fn is_complete(&self) -> bool {
        Log::is_complete(self)
    }

    fn deadline(&self) -> Option<Instant> {
        Log::deadline(self)
    }

    fn receive(&mut self, now: Now, delivery: &Delivery, out: Output<'_>) {
        collect(out, |out| {
            Log::receive(self, now, (delivery.run, &delivery.from), delivery.body.data(), out);
            if out.has_news {
                self.serving.wake_readers();
            }
        });
    }

    fn set_peers(&mut self, now: Now, peers: Vec<ReplicaPeer>, out: Output<'_>) {
        collect(out, |out| Log::set_peers(self, now, peers, out));
    }

    fn tick(&mut self, now: Now, out: Output<'_>) {
        collect(out, |out| Log::tick(self, now, out));
    }

    fn forget(&mut self, now: Now, name: &NodeName, out: Output<'_>) -> bool {
        collect(out, |out| Log::forget(self, now, name, out))
    }

    fn exchange(&mut self, now: Now, with: Option<NodeName>, out: Output<'_>) -> Option<u64> {
        collect(out, |out| Log::exchange(self, now, with, out))
    }

    fn hand_over(&mut self, now: Now, until: Instant, _: Output<'_>) {
        Log::hand_over(self, now, until);
    }

    fn is_flushing(&self) -> bool {
        self.groups.is_flushing()
    }

    fn has_data(&self) -> bool {
        self.events() > 0
    }

    fn is_client(&self) -> bool {
        Log::is_client(self)
    }

    fn next_broadcast(&mut self, now: Now) -> Option<Broadcast> {
        let bytes = self.next_message()?;
        let addressed = self.addressed(&bytes);
        Some(Broadcast {
            replicas: self.peers.recipients(now.mono, bytes.len()),
            bytes,
            is_for_all: addressed.is_none(),
            outgoing: addressed.unwrap_or_default(),
            last: 0,
            has_all: false,
        })
    }

    fn end_broadcast(&mut self, broadcast: Broadcast, is_sent: bool) -> u64 {
        if is_sent {
            self.sent(&broadcast.bytes);
        } else {
            self.not_sent(broadcast.bytes);
        }
        0
    }
}
