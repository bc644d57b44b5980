//! One opening of a collection or a log: everything about it except its lock.
//!
//! A [`Session`] wraps the replica with write batching, acknowledgement waits, exchanges, the hand-over and the
//! deadline of the next flush. Each call adds what must be sent or stored to [`Actions`], and what the application must
//! learn to the session's [`News`]. The [`executor`](crate::executor) carries out the actions, for the runtime and the
//! simulator alike.
//!
//! ```text
//! Open ──close──▶ Lingering ──its hand-over has a verdict──▶ Ended
//!   └───────────────────────the node stops───────────────────▲
//! ```

pub mod appends;
pub mod batching;
mod client;
mod collection;
pub mod log;
pub mod parked;
mod report;

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use self::batching::{Batching, Dispatch, Policy};
use self::parked::{Descriptor, Parked};
pub use self::report::{Report, Severity, SyncState};
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::message::Delivery;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_base::wire::certificate::Role;
use bruit_data::crdt::replica::{Outgoing, ReplicaPeer};
use bruit_data::crdt::text::order::Edit;
use bruit_data::replication::acks::{Acks, Goal};
use bruit_data::replication::catch_up::Shortfall;
use bruit_data::replication::census::Census;
use bruit_data::replication::enrollment::Mutant;
use bruit_data::replication::exchange::{EXCHANGES_MAX, Ended};
use bruit_data::replication::peers::{Copies, Demand, Peers};
use bruit_log::batch::Batch;
use bruit_log::pages::Job;

/// How long a change of a collection waits for more, so that they share one fsync.
const FLUSH_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct Session<R: ?Sized> {
    /// Names the object in messages: `map "prices"`.
    label: String,
    home: Home,
    phase: Phase,
    batching: Batching,
    /// The version of the member table that the replica has seen.
    members_version: Option<u64>,
    is_complete: bool,
    is_ready: bool,
    /// A copy in memory that the stores have filled. One that they have adopted may hold more than they do.
    is_mirror: bool,
    /// When the journal is flushed next. `None` if nothing has changed since the last flush began.
    flush_at: Option<Instant>,
    /// A flush was due while writes were held back.
    is_flush_late: bool,
    /// [`Session::resync`] has been called.
    has_had_opening: bool,
    /// The last flush has failed, so the collection lives in memory.
    is_unsaved: bool,
    is_deleted: bool,
    /// Why no write is confirmed: a client has opened the log or written against what the catalog records.
    discarded: Option<Error>,
    news: News,
    /// Set for a collection that may be parked.
    pub(crate) descriptor: Option<Descriptor>,
    /// Set if this session was opened on another member's behalf.
    pub(crate) parked: Option<Parked>,
    pub replica: R,
}

/// What a session needs from a collection's or a log's replica.
pub trait Replicated {
    fn peers(&self) -> &Peers;
    fn peers_mut(&mut self) -> &mut Peers;
    /// The sequence number of this opening's last write that other members can fetch.
    fn last_write(&self) -> u64;
    fn is_complete(&self) -> bool;
    /// Whether the application may learn that it is complete.
    fn is_ready(&self) -> bool {
        self.is_complete()
    }
    fn on_complete(&mut self) {
        self.peers_mut().end_catch_up();
    }
    /// This and the next method concern damaged records, which only logs repair.
    fn is_repair_stalled(&self) -> bool {
        false
    }
    fn silent_source(&self) -> Option<&NodeName> {
        None
    }
    /// The absent members that may have events which all others have removed.
    fn awaited_for_gap(&self) -> &[NodeName] {
        &[]
    }
    fn deadline(&self) -> Option<Instant>;
    fn receive(&mut self, now: Now, delivery: &Delivery, out: Output<'_>);
    fn set_peers(&mut self, now: Now, peers: Vec<ReplicaPeer>, out: Output<'_>);
    fn tick(&mut self, now: Now, out: Output<'_>);
    fn forget(&mut self, now: Now, name: &NodeName, out: Output<'_>) -> bool;
    fn exchange(&mut self, now: Now, with: Option<NodeName>, out: Output<'_>) -> Option<u64>;
    fn hand_over(&mut self, now: Now, until: Instant, out: Output<'_>);
    /// This and the next two methods concern [inherited writer IDs](bruit_data::crdt::writer_ids), which only
    /// collections have.
    fn is_holding(&self) -> bool {
        false
    }
    fn is_retired(&self) -> bool {
        false
    }
    fn retire(&mut self) {}
    /// Whether its hand-over waits for more than its writes.
    fn is_flushing(&self) -> bool {
        false
    }
    /// Whether it has data worth handing over.
    fn has_data(&self) -> bool;
    /// Whether it is a log that holds no events, and asks the stores instead.
    fn is_client(&self) -> bool {
        false
    }
    fn next_broadcast(&mut self, now: Now) -> Option<Broadcast>;
    /// Returns how many writes count towards a burst.
    fn end_broadcast(&mut self, broadcast: Broadcast, is_sent: bool) -> u64;
}

/// Where the data is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    Memory,
    /// A collection's journal in `data_dir`, which is flushed in the background.
    Journal,
    /// A log's directory in `data_dir`.
    Directory,
    /// The application's own log store, which must not be used after `close` has returned.
    Application,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Open,
    /// Closed for the application, but still serving other replicas until its hand-over ends.
    Lingering,
    /// It ignores all input.
    Ended,
}

#[derive(Debug)]
pub enum Input<'a> {
    Message(&'a Delivery),
    Members {
        version: u64,
        census: Arc<Census>,
        peers: Vec<ReplicaPeer>,
    },
    Tick,
    /// Begins the hand-over, or moves its deadline.
    HandOver {
        until: Instant,
    },
}

/// Work that needs the engine or the store, and so runs outside the session's lock.
#[derive(Debug, Default)]
pub struct Actions {
    pub outgoing: Vec<Outgoing>,
    pub jobs: Vec<Job>,
    /// Waits that have enough copies. A log stores its replica set before it [completes](Session::complete) them.
    pub confirmed: Vec<u64>,
    /// The sender of a message that lacked a proof of authorship.
    pub forger: Option<RunId>,
    pub shortfall: Option<Shortfall>,
    /// A log must store its backlog before the events that it has just fetched.
    pub has_unsaved_backlog: bool,
    /// The stored copy has become [provisional](bruit_data::replication::holdings::CopyState::Provisional), or has
    /// stopped being so.
    pub has_new_state: bool,
}

/// Notifications for the application and the driver's threads. The driver takes them before it releases the session's
/// lock.
#[derive(Debug, Default)]
pub struct News {
    /// Keys that other members have changed.
    pub changed: Vec<Blob>,
    pub edits: Vec<Edit>,
    /// Events that are now in the store, if the log is observed.
    pub written: Option<Batch>,
    pub confirmed: Vec<u64>,
    /// Waits that can never succeed: see [`Session::check_copies`].
    pub failed: Vec<u64>,
    pub exchanged: Vec<Ended>,
    /// The journal must be flushed by this time.
    pub flush_at: Option<Instant>,
    /// The replica has just caught up for the first time.
    pub is_complete: bool,
    /// A log's readers may find something new.
    pub is_readable: bool,
    /// A write to the store or a broadcast has completed, so blocked appends may proceed.
    pub has_progressed: bool,
    /// The session has closed, which ends its watches, readers and waits.
    pub is_closed: bool,
}

/// Where a replica puts the results of one call.
pub struct Output<'a> {
    pub actions: &'a mut Actions,
    pub news: &'a mut News,
}

/// Local writes on their way to the engine.
#[derive(Debug)]
pub struct Broadcast {
    pub bytes: Vec<u8>,
    /// False if access rules restrict the writes, so that only `outgoing` carries them.
    pub is_for_all: bool,
    /// Its only recipients, or `None` for the whole cluster.
    pub replicas: Option<Vec<RunId>>,
    /// Sent if the engine accepts the broadcast.
    pub outgoing: Vec<Outgoing>,
    /// The sequence number of a delta's last write.
    pub last: u64,
    /// It includes all writes that were pending when it was built.
    pub has_all: bool,
}

/// Why a sender has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    All,
    /// Another sender is active, and will send the rest.
    ByOther,
    /// It has sent its quota. Writers can outpace a single sender.
    Yielded,
    /// The queues to the neighbours are full.
    NoCredit,
    /// The first writes wait for their writer id. The worker sends them.
    Held,
    /// The node has left or stopped.
    Refused,
}

/// What the caller must do after a local write.
#[derive(Clone, Copy, Debug)]
pub struct Wrote {
    pub dispatch: Dispatch,
    /// As [`News::flush_at`].
    pub flush_at: Option<Instant>,
}

impl<R> Session<R> {
    pub fn new(label: String, home: Home, policy: Policy, replica: R) -> Session<R> {
        Session {
            label,
            home,
            phase: Phase::Open,
            batching: Batching::new(policy),
            members_version: None,
            is_complete: false,
            is_ready: false,
            is_mirror: false,
            flush_at: None,
            is_flush_late: false,
            has_had_opening: false,
            is_unsaved: false,
            is_deleted: false,
            discarded: None,
            news: News::default(),
            descriptor: None,
            parked: None,
            replica,
        }
    }
}

impl<R: Replicated + ?Sized> Session<R> {
    pub fn label(&self) -> &str {
        &self.label
    }

    pub fn home(&self) -> Home {
        self.home
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn acks(&self) -> &Acks {
        &self.replica.peers().acks
    }

    pub fn members_version(&self) -> Option<u64> {
        self.members_version
    }

    pub fn has_written(&self) -> bool {
        self.replica.last_write() > 0
    }

    pub fn is_log(&self) -> bool {
        self.batching.policy() == Policy::Events
    }

    /// Call it under the lock before each local write, so that none follows the last flush.
    #[inline]
    pub fn check_open(&self) -> Result<()> {
        if self.phase == Phase::Open && !self.replica.is_retired() && !self.acks().is_read_only {
            return Ok(());
        }
        if self.acks().is_read_only {
            return Role::ReadOnly.require(Role::Member, "this node", &format!("change the {}", self.label));
        }
        self.check_exists()?;
        let what = if self.is_log() { "log" } else { "collection" };
        Err(Error::new(Code::State, format!("the {what} is closed; nothing changed")))
    }

    /// `E_STATE` after an operator has deleted it.
    pub fn check_exists(&self) -> Result<()> {
        match self.is_deleted {
            true => Err(Error::new(Code::State, format!("an operator has deleted the {}: open it again", self.label))),
            false => Ok(()),
        }
    }

    /// From now on every wait fails with this error.
    pub(crate) fn discard(&mut self, error: Error) {
        self.replica.peers_mut().acks.is_void = true;
        self.discarded = Some(error);
    }

    pub fn take_news(&mut self) -> Option<News> {
        (!self.news.is_empty()).then(|| core::mem::take(&mut self.news))
    }

    // --- input and time ---

    pub fn handle(&mut self, now: Now, input: Input<'_>, actions: &mut Actions) {
        if self.phase == Phase::Ended {
            return;
        }
        if let Input::Members { version, ref census, ref peers } = input {
            // The worker and a hand-over both deliver these, and one can overtake the other.
            if self.acks().replicas.census().is_some_and(|current| census.taken_at < current.taken_at) {
                return;
            }
            self.members_version = Some(version);
            self.parked
                .iter_mut()
                .for_each(|parked| parked.on_members(now.mono, peers.iter().any(|peer| peer.is_live)));
        }
        self.apply(now, actions, |replica, out| match input {
            Input::Message(delivery) => replica.receive(now, delivery, out),
            Input::Members { census, peers, .. } => {
                replica.peers_mut().acks.replicas.set_census(census);
                replica.set_peers(now, peers, out);
            }
            Input::Tick => replica.tick(now, out),
            Input::HandOver { until } => replica.hand_over(now, until, out),
        });
        let may_lack_data = !self.replica.is_complete() || self.replica.peers().catch_up.has_unreached();
        let is_blank = self.acks().replicas.is_blank && may_lack_data && !self.replica.has_data();
        let peers = self.replica.peers_mut();
        peers.acks.replicas.is_blank = is_blank;
        actions.forger = peers.take_forger();
        actions.shortfall = peers.catch_up.take_shortfall(now.mono, &peers.acks.replicas);
        actions.has_unsaved_backlog = peers.catch_up.is_unsaved();
        actions.has_new_state |= peers.acks.replicas.take_state_change() && self.home != Home::Memory;
    }

    /// Runs a step of the replica, then updates the session's readiness, failed waits and flush deadline.
    pub fn apply<T>(&mut self, now: Now, actions: &mut Actions, step: impl FnOnce(&mut R, Output<'_>) -> T) -> T {
        let value = step(&mut self.replica, Output { actions, news: &mut self.news });
        let last = self.replica.last_write();
        append(&mut self.news.failed, self.replica.peers_mut().acks.take_failed(last));
        if !self.is_complete && self.replica.is_complete() {
            self.is_complete = true;
            self.is_mirror = self.home == Home::Memory && self.acks().replicas.stores().is_some();
            // No application has been told of a parked copy's shortfall, so it keeps its backlog to pass on.
            if self.parked.is_none() {
                self.replica.on_complete();
            }
        }
        if !self.is_ready && self.replica.is_ready() {
            (self.is_ready, self.news.is_complete) = (true, true);
        }
        self.request_flush(now.mono);
        value
    }

    pub fn deadline(&self) -> Option<Instant> {
        let expiry = self.parked.as_ref().filter(|_| self.is_parked()).map(|parked| parked.until);
        earliest([self.replica.deadline(), self.batching.deadline(), expiry]).filter(|_| self.phase != Phase::Ended)
    }

    pub fn is_tick_due(&self, now: Instant) -> bool {
        self.phase != Phase::Ended && self.replica.deadline().is_some_and(|at| at <= now)
    }

    /// Removes an unlisted member from the replica set. Returns whether it was in the set.
    pub fn forget(&mut self, now: Now, name: &NodeName, actions: &mut Actions) -> bool {
        self.apply(now, actions, |replica, out| replica.forget(now, name, out))
    }

    // --- broadcasting local writes ---

    /// Call it after each local write; for a log, once the write is stored. See [`Batching::on_write`].
    #[inline]
    pub fn on_write(&mut self, now: Instant, follows: bool) -> Wrote {
        Wrote { dispatch: self.batching.on_write(now, follows), flush_at: self.flush_by(now + FLUSH_DELAY) }
    }

    pub fn has_due_writes(&self, now: Instant) -> bool {
        self.batching.is_due(now)
    }

    /// See [`Batching::is_collecting`].
    pub fn is_collecting_writes(&self, now: Instant) -> bool {
        self.batching.is_collecting(now)
    }

    /// The next broadcast. [`Session::end_broadcast`] must follow.
    pub fn begin_broadcast(&mut self, now: Now) -> core::result::Result<Broadcast, Sent> {
        if !self.batching.try_begin() {
            return Err(Sent::ByOther);
        }
        if self.replica.is_holding() {
            return Err(Sent::Held);
        }
        let broadcast = self.replica.next_broadcast(now).ok_or(Sent::All)?;
        self.batching.begin();
        Ok(broadcast)
    }

    /// Completes a broadcast with the engine's result. `is_last` is set if the sender has used up its quota.
    pub fn end_broadcast(
        &mut self,
        now: Instant,
        broadcast: Broadcast,
        result: &Result<()>,
        is_last: bool,
    ) -> BroadcastEnd {
        let has_all = broadcast.has_all;
        let writes = self.replica.end_broadcast(broadcast, result.is_ok());
        self.news.has_progressed |= self.is_log();
        let was_contended = self.batching.take_contended();
        if let Err(error) = result {
            let stop = Some(if error.code == Code::Busy { Sent::NoCredit } else { Sent::Refused });
            return BroadcastEnd { stop, was_contended, is_first_refusal: self.batching.on_refused(now) };
        }
        self.batching.on_sent(now, writes);
        let stop = if is_last {
            self.batching.leave_rest();
            Some(Sent::Yielded)
        } else {
            (has_all && self.batching.is_holding_back()).then_some(Sent::All)
        };
        BroadcastEnd { stop, was_contended, is_first_refusal: false }
    }

    // --- waits and exchanges ---

    /// Starts waiting for other members to acknowledge a write; 0 means all of this node's. Returns the ID that
    /// [`News::confirmed`] reports, or `None` if the write is already confirmed.
    pub fn wait(&mut self, now: Now, write: u64, demand: Demand, actions: &mut Actions) -> Result<Option<u64>> {
        let last = self.replica.last_write();
        if write > last {
            let noun = self.noun();
            let text = format!("there is no {noun} {write} of this node: the last is {last}, and 0 stands for all");
            return Err(Error::new(Code::Invalid, text));
        }
        let needs_disk = demand.is_durable && !demand.counts_diskless;
        if needs_disk && demand.copies == Copies::Others(0) && self.home == Home::Memory {
            let text = format!("{}: this node has no data_dir; set it, or wait for another member", self.label);
            return Err(Error::new(Code::State, text));
        }
        self.check_copies(write, demand)?;
        let wait = self.replica.peers_mut().acks.wait_for(now, Goal::new(write, last, demand), &mut actions.outgoing);
        if demand.is_durable {
            self.request_flush(now.mono);
        }
        Ok(wait)
    }

    /// Returns `E_LOST` if retention has made the wait impossible to satisfy.
    pub fn check_copies(&mut self, write: u64, demand: Demand) -> Result<()> {
        self.discarded.clone().map_or(Ok(()), Err)?;
        let (last, label) = (self.replica.last_write(), &self.label);
        let (goal, acks) = (Goal::new(write, last, demand), &mut self.replica.peers_mut().acks);
        if !acks.is_hopeless(goal) {
            return Ok(());
        }
        let text = if acks.has_kept(goal) {
            "this node still has the event, but retention has removed it or part of its batch at too many other replicas; open the log on a member that keeps more, and wait again"
        } else {
            "retention has removed this event or earlier ones before enough members had stored them; append them again, with new idempotency keys if they had any, and wait sooner or keep events longer"
        };
        acks.on_failure(goal, last);
        Err(Error::new(Code::Lost, format!("{label}: {text}")))
    }

    pub fn complete(&mut self, confirmed: Vec<u64>) {
        append(&mut self.news.confirmed, confirmed);
    }

    pub fn stop_waiting(&mut self, id: u64) {
        self.replica.peers_mut().acks.stop_waiting(id);
    }

    /// The error of a wait that has timed out.
    pub fn unconfirmed(&self, write: u64, demand: Demand) -> Error {
        let why = self.acks().shortfall(Goal::new(write, self.replica.last_write(), demand));
        let (noun, label) = (self.noun(), &self.label);
        let text = format!("not enough members have confirmed the {noun} yet; replication continues. {label}: {why}");
        Error::new(Code::Timeout, text)
    }

    fn noun(&self) -> &'static str {
        if self.is_log() { "event" } else { "write" }
    }

    /// Begins the wait of edition 2, and a new sync with the stores if this replica was open before. Returns its number for
    /// [`Open::sync_state`](crate::executor::Open::sync_state), or 0.
    pub fn resync(&mut self, now: Now, actions: &mut Actions) -> u64 {
        // A store's sync that is in flight began before this opening, so it may miss a write that was confirmed since.
        let is_new = !core::mem::replace(&mut self.has_had_opening, true) && self.replica.is_client();
        let Peers { acks, survey, catch_up, .. } = self.replica.peers_mut();
        // A handle can have a later edition than its node.
        catch_up.is_awaited = true;
        let is_first_sync_enough = is_new && survey.synced() == 0;
        if acks.replicas.stores().is_none() || is_first_sync_enough || acks.replicas.rules.lack(Mutant::OpensStaleStore)
        {
            return 0;
        }
        let number = survey.request_sync();
        self.apply(now, actions, |replica, out| replica.tick(now, out));
        number
    }

    pub(crate) fn ask_about_dead(&mut self, now: Now, actions: &mut Actions) {
        self.replica.peers_mut().acks.replicas.ask_about_dead(now.mono);
        self.apply(now, actions, |replica, out| replica.tick(now, out));
    }

    /// Syncs with one member. Returns the ID under which [`News::exchanged`] reports the result.
    pub fn exchange(&mut self, now: Now, with: Option<NodeName>, actions: &mut Actions) -> Result<u64> {
        self.apply(now, actions, |replica, out| replica.exchange(now, with, out)).ok_or_else(|| {
            Error::new(
                Code::Busy,
                format!("{EXCHANGES_MAX} exchanges are already in progress; retry when one has finished"),
            )
        })
    }

    // --- the journal ---

    /// Schedules a flush: immediately if acknowledgements wait for it, or if it was postponed.
    pub fn request_flush(&mut self, now: Instant) {
        if self.replica.is_holding() {
            return;
        }
        let acks = &mut self.replica.peers_mut().acks;
        let is_urgent = acks.take_sync_request()
            | acks.replicas.unstored_growth().is_some()
            | core::mem::take(&mut self.is_flush_late);
        let at = self.flush_by(if is_urgent { now } else { now + FLUSH_DELAY });
        self.news.flush_at = at.or(self.news.flush_at);
    }

    /// Returns the deadline if it has moved.
    #[inline]
    fn flush_by(&mut self, at: Instant) -> Option<Instant> {
        if self.home != Home::Journal || self.flush_at.is_some_and(|planned| planned <= at) {
            return None;
        }
        self.flush_at = Some(at);
        self.flush_at
    }

    /// Postpones a flush while writes are held back. Returns whether it did.
    pub fn postpone_flush(&mut self) -> bool {
        self.is_flush_late = self.replica.is_holding();
        self.flush_at.take_if(|_| self.is_flush_late);
        self.is_flush_late
    }

    /// Returns the growth of the replica set that this flush stores, if acknowledgements wait for it.
    pub fn begin_flush(&mut self) -> Option<u64> {
        self.flush_at = None;
        self.acks().replicas.unstored_growth()
    }

    /// Completes a flush. With `is_unsaved` there is no file to append to, so the journal must retry. `again` is the
    /// journal's next deadline.
    pub fn end_flush(&mut self, now: Instant, is_unsaved: bool, again: Option<Instant>) {
        self.is_unsaved = is_unsaved;
        if let Some(at) = if is_unsaved { Some(now) } else { again } {
            self.news.flush_at = self.flush_by(at.max(now + FLUSH_DELAY));
        }
    }

    pub fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    // --- closing ---

    /// The application has closed its last handle.
    pub fn close(&mut self) {
        (self.phase, self.news.is_closed) = (Phase::Lingering, true);
    }

    pub(crate) fn delete(&mut self) {
        self.end();
        (self.is_deleted, self.news.is_closed) = (true, true);
    }

    pub fn is_deleted(&self) -> bool {
        self.is_deleted
    }

    /// Whether a store's replica has synchronized in this epoch, and has fsynced that much. If not, it requests a flush.
    pub(crate) fn has_synced_in(&mut self, now: Instant, epoch: u64) -> bool {
        let Peers { acks, survey, .. } = self.replica.peers_mut();
        let is_store = acks.replicas.stores().is_some_and(|stores| stores.is_store());
        let has_synced = epoch == 0 || is_store && survey.has_synced_in(epoch) && acks.secure(&survey.goal);
        self.request_flush(now);
        has_synced
    }

    pub(crate) fn park(&mut self, parked: Parked) {
        (self.phase, self.parked) = (Phase::Lingering, Some(parked));
    }

    /// Whether it keeps the data on another member's behalf, and has not begun to hand it over.
    pub fn is_parked(&self) -> bool {
        self.parked.is_some()
            && self.phase == Phase::Lingering
            && self.acks().verdict().is_none()
            && !self.acks().is_handing_over()
    }

    /// The node stops. A lingering session is past its last flush, and stays as it is.
    pub fn stop(&mut self) {
        self.replica.retire();
        if self.phase == Phase::Open {
            (self.phase, self.news.is_closed) = (Phase::Ended, true);
        }
    }

    pub fn end(&mut self) {
        self.replica.retire();
        self.phase = Phase::Ended;
    }

    /// Whether the stored replica set may have members that the member table does not list.
    pub fn stores_unlisted_replicas(&self) -> bool {
        let replicas = &self.acks().replicas;
        self.home != Home::Memory
            && (replicas.is_resumed() && replicas.others().is_none() || !replicas.missing().is_empty())
    }
}

/// The result of [`Session::end_broadcast`].
#[derive(Clone, Copy, Debug)]
pub struct BroadcastEnd {
    /// `None` if the sender continues.
    pub stop: Option<Sent>,
    /// Another sender may be waiting for this broadcast to end.
    pub was_contended: bool,
    /// This is the first refusal in a row, which sets a log's retry deadline.
    pub is_first_refusal: bool,
}

impl Actions {
    pub fn is_empty(&self) -> bool {
        self.outgoing.is_empty() && self.jobs.is_empty() && self.confirmed.is_empty()
    }
}

impl News {
    fn is_empty(&self) -> bool {
        let has_lists = !(self.changed.is_empty()
            && self.edits.is_empty()
            && self.confirmed.is_empty()
            && self.failed.is_empty()
            && self.exchanged.is_empty());
        let has_flags = self.is_complete || self.is_readable || self.has_progressed || self.is_closed;
        !has_lists && !has_flags && self.written.is_none() && self.flush_at.is_none()
    }
}

/// Appends without a copy if `to` is empty, as it usually is.
fn append<T>(to: &mut Vec<T>, mut from: Vec<T>) {
    if to.is_empty() {
        *to = from;
    } else {
        to.append(&mut from);
    }
}
