//! The worker for logs, and their appends, readers and checkpoints.
//!
//! The worker stores what other members send, answers them, and runs the sequencers. It may wait for the disk. An
//! appender writes its own batch if no other is being written. Otherwise the next writer takes all queued events, so
//! one fsync serves many appends.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Counter, Host, SessionLock, Wake, continue_request, member_updates, report_incidents, send, send_writes};
use crate::session::appends::Errand;
use crate::session::batching::Dispatch;
use crate::session::log::LogSession;
use crate::session::{Actions, Input, Phase};
use bruit_base::error::{Code, Error, Result};
use bruit_base::message::Delivery;
use bruit_base::storage::files::Files;
use bruit_base::time::{Duration, Instant};
use bruit_data::crdt::messages;
use bruit_log::REPLICA_SET;
use bruit_log::batch::Batch;
use bruit_log::client::CallId;
use bruit_log::client::messages::{Reply, Request};
use bruit_log::client::serving::BOOKMARKS;
use bruit_log::consumer_groups::GroupKey;
use bruit_log::idempotency;
use bruit_log::pages::Job;
use bruit_log::reader::Reader;
use bruit_log::sequencer::{Lock, Step};
use bruit_log::store::{Store, StoreError, Stored};

/// The prefix of the store keys for named readers' positions.
pub(super) const PLACES: &str = "reader/";

/// The store key for the list of their names, one per line.
const READERS: &str = "reader/\u{1}names";

/// The store key for the [holes](bruit_data::replication::holes). Under this prefix it survives damage to other values.
pub(super) const HOLES: &str = "reader/\u{1}holes";

/// How many transitions a sequencer makes before the worker serves the other logs: about two cuts.
const SEQUENCER_STEPS: usize = 12;

/// The size of a page on a congested link.
const PAGE_MIN: usize = 32 << 10;

/// How long a client's first [`count`] may block. Not derived: it covers a long round trip.
const FIRST_COUNT: Duration = Duration::from_millis(500);

/// The session of a log behind its lock, and its store.
pub trait LogLock: SessionLock {
    /// Like [`SessionLock::session`].
    fn lock<T>(&self, step: impl FnOnce(&mut LogSession) -> T) -> T;
    fn storage(&self) -> &Storage;
    /// Hands the actions to the worker to [`execute`], for a caller that must not block on the disk. Returns them if
    /// the host does not defer.
    fn defer(&self, actions: Actions) -> Option<Actions> {
        Some(actions)
    }
    /// Wakes this log's worker. A host with several workers need not wake them all.
    fn wake_own_worker(&self, host: &impl Host) {
        host.wake(Wake::Logs);
    }
    /// Runs `write` while no other caller is in that section, so that an older value never replaces a newer one.
    fn serialize<T>(&self, section: Section, write: impl FnOnce() -> T) -> T;
}

/// The critical sections of a log's store. Lock order: `Checkpoint` before `ReplicaSet`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Checkpoint,
    ReplicaSet,
}

/// The parts of a log that are used outside the session's lock.
pub struct Storage {
    pub name: String,
    pub store: Arc<dyn Store>,
    /// The store's directory, if it is in `data_dir`.
    pub files: Option<Arc<dyn Files>>,
    /// The page size for catch-up, in bytes.
    pub(super) page: usize,
}

/// Passes member changes, messages and the time to all logs. Only one caller may run it at a time. Returns when to run
/// it next.
pub fn work(host: &impl Host, arrived: Vec<Delivery>) -> Option<Instant> {
    work_for(host, &host.logs(), arrived)
}

/// Like [`work`], for a subset of the logs. Each log must have exactly one worker.
pub fn work_for<H: Host>(host: &H, open: &[H::Log], arrived: Vec<Delivery>) -> Option<Instant> {
    open.iter().for_each(|log| admit(host, &**log));
    for (log, members) in member_updates(host, open) {
        handle(host, &**log, members);
    }
    let log_of = |delivery: &Delivery| {
        let id = messages::collection(delivery.body.data());
        open.iter().find(|log| Some(log.id()) == id).map(|log| &**log)
    };
    let (now, mut ahead) = (host.now(), Actions::default());
    for delivery in &arrived {
        log_of(delivery).into_iter().for_each(|log| log.lock(|log| log.ask_ahead(now, delivery, &mut ahead)));
    }
    send(host, &ahead.outgoing);
    for delivery in arrived {
        if let Some(log) = log_of(&delivery).filter(|&log| handle(host, log, Input::Message(&delivery))) {
            write_queued(host, log);
        }
    }
    let next = open.iter().filter_map(|log| work_on(host, &**log)).min();
    host.hand_overs().poll(host);
    next
}

fn work_on(host: &impl Host, log: &(impl LogLock + ?Sized)) -> Option<Instant> {
    // Warn before readers get the events after the gap, because the program may then exit.
    if let Some(text) = log.lock(|log| log.session.replica.take_gap_warning(host.now().mono)) {
        host.warn(format!("log {:?}: {text}", log.storage().name));
    }
    write_queued(host, log);
    let now = host.now().mono;
    let (is_tick_due, is_ordered) =
        log.lock(|log| (log.session.is_tick_due(now), log.is_ordered() && !log.log().is_client()));
    if is_tick_due {
        handle(host, log, Input::Tick);
    }
    store_replica_set(host, log);
    if !log.lock(|log| log.session.is_collecting_writes(now)) {
        send_writes(host, log);
    }
    let is_sequencer_busy = is_ordered && (0..SEQUENCER_STEPS).all(|_| step_sequencer(host, log));
    step_groups(host, log);
    super::serving::serve(host, log);
    if log.lock(|log| log.take_tidy_turn(now)) {
        tidy(host, log);
        if let Some(text) = log.lock(LogSession::take_warning) {
            host.warn(format!("log {:?}: {text}", log.storage().name));
        }
    }
    if is_sequencer_busy { Some(now) } else { log.lock(|log| log.deadline()) }
}

/// Returns whether the write queue is large enough to flush before the next input.
fn handle(host: &impl Host, log: &(impl LogLock + ?Sized), input: Input<'_>) -> bool {
    step(host, log, |log, actions| {
        log.session.handle(host.now(), input, actions);
        log.log().has_much()
    })
}

pub(super) fn step<T>(
    host: &impl Host,
    log: &(impl LogLock + ?Sized),
    step: impl FnOnce(&mut LogSession, &mut Actions) -> T,
) -> T {
    let mut actions = Actions::default();
    let value = log.lock(|log| step(log, &mut actions));
    execute(host, log, actions);
    value
}

pub fn execute(host: &impl Host, log: &(impl LogLock + ?Sized), mut actions: Actions) {
    report_incidents(host, log, &actions);
    if !actions.confirmed.is_empty() || !actions.outgoing.is_empty() || actions.has_unsaved_backlog {
        // A restart must remember the replicas that this one has acknowledged or counted as copies, and that its copy
        // is partial.
        store_replica_set(host, log);
    }
    if !actions.confirmed.is_empty() {
        log.lock(|log| log.session.complete(core::mem::take(&mut actions.confirmed)));
    }
    let Storage { name, store, page, .. } = log.storage();
    let mut jobs = VecDeque::from(core::mem::take(&mut actions.jobs));
    let mut first_jobs = jobs.len();
    while let Some(mut job) = jobs.pop_front() {
        let is_follow_up = first_jobs == 0;
        first_jobs = first_jobs.saturating_sub(1);
        let mut page = *page;
        if let Job::Page(wanted) = &mut job {
            let room = host.peek(|engine| engine.room_for_pages(wanted.to.0)).unwrap_or_default();
            if is_follow_up && room < page {
                continue_request(host, wanted.to.0, log.id(), bruit_log::messages::fetch(log.id(), &wanted.fetch));
                continue;
            }
            // Many logs can share a link. Once it is full, each gets one small page per request.
            wanted.fetch.pages = if !is_follow_up && room < 2 * page { 1 } else { wanted.fetch.pages };
            page = room.clamp(page.min(PAGE_MIN), page);
        }
        let holes =
            if matches!(job, Job::KeepIndex(_) | Job::Cut { before: 0, .. }) { store_holes(log) } else { Ok(()) };
        match holes.and_then(|()| job.run(log.id(), page, &**store)) {
            Ok(done) => log.lock(|log| log.on_job_done(host.now(), done, &mut actions)),
            // The store of a closed log refuses changes.
            Err(_) if !is_open(log) => {}
            Err(error) => host.warn(format!("log {name:?}: {error}")),
        }
        if !actions.jobs.is_empty() {
            // Send this page while the next one is read.
            send(host, &core::mem::take(&mut actions.outgoing));
            jobs.extend(actions.jobs.drain(..));
        }
    }
    send(host, &actions.outgoing);
}

fn is_open(log: &(impl LogLock + ?Sized)) -> bool {
    log.lock(|log| log.session.phase() == Phase::Open)
}

/// Returns whether the sequencer can take another step.
fn step_sequencer(host: &impl Host, log: &(impl LogLock + ?Sized)) -> bool {
    let (name, opening) = (&order_name(host, log), log.lock(|log| log.log().opening()));
    let status = host.peek(|engine| engine.sequencer_status(host.now(), opening, name)).unwrap_or_default();
    match step(host, log, |log, actions| log.step_sequencer(host.now(), &status, actions)) {
        Step::Waiting => return false,
        Step::Advanced => {}
        Step::Request(request) => {
            _ = host.call(|engine, now, out| engine.sequencer_request(now, opening, name, request, out))
        }
    }
    write_queued(host, log);
    send_writes(host, log);
    true
}

/// Names a log's total order to the voters. A log that is created after a deletion begins a new one.
fn order_name(host: &impl Host, log: &(impl LogLock + ?Sized)) -> String {
    match host.peek(|engine| Some(engine.catalog()?.deleted_at(log.id()))).flatten() {
        Some(version @ 1..) => format!("{}\r{version}", log.storage().name),
        _ => log.storage().name.clone(),
    }
}

/// Call it before a log is handed over or finalized, so that its rejected jobs do not run again.
pub(super) fn store_dead_letters(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    let is_done = || !log.lock(|log| log.log().groups.has_dead_letters());
    host.wait(Duration::from_secs(1), || {
        if !is_done() {
            step_groups(host, log);
            write_queued(host, log);
            step_groups(host, log);
        }
        is_done()
    });
}

fn step_groups(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    let (opening, active, is_idle, owes_save) = log.lock(|open| {
        let groups = &open.log().groups;
        let is_idle = groups.deadline().is_none() || open.session.phase() == Phase::Ended;
        (open.log().opening(), Vec::from_iter(groups.active().cloned()), is_idle, groups.owes_save())
    });
    if is_idle {
        return;
    }
    // The next checkpoint reports any error.
    let save = || _ = log.serialize(Section::Checkpoint, || store_groups(log));
    if owes_save {
        save();
    }
    let name = &log.storage().name;
    let lock_name = |key: &GroupKey| format!("{name}\n{}\n{}", key.name, key.prefix);
    let with_lock = |key: GroupKey| {
        let status = host.peek(|engine| engine.sequencer_status(host.now(), opening, &lock_name(&key)));
        (key, status.map_or(Some(Lock::None), |status| (!status.voters.is_empty()).then_some(status.lock)))
    };
    let locks = active.into_iter().map(with_lock).collect();
    let errands = step(host, log, |log, actions| {
        log.apply(host.now(), actions, |log, out| log.step_groups(host.now(), &locks, out))
    });
    if errands.must_store {
        save();
    }
    step(host, log, |log, actions| log.apply(host.now(), actions, |log, out| out.has_news = log.groups.publish()));
    for (key, request) in errands.requests {
        let _ = host.call(|engine, now, out| engine.sequencer_request(now, opening, &lock_name(&key), request, out));
        host.wake(Wake::Logs);
    }
    errands.warnings.into_iter().for_each(|text| host.warn(format!("log {name:?}, {text}")));
    host.count(Counter::MissedEvents, errands.missed);
}

// --- appending ---

/// Admits the [changes](crate::session::appends) that have queued.
fn admit(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    if log.lock(|log| log.log().is_client()) {
        return step(host, log, |log, actions| log.admit_as_client(host.precise_now(), actions));
    }
    let mut keys = None;
    while let Some(errand) =
        log.lock(|log| log.next_admission().and_then(|_| log.admit(host.precise_now(), keys.as_ref())))
    {
        match errand {
            Errand::ReadKeys => keys = Some(read_keys(log).map_err(|error| Error::new(Code::Io, error.0))),
            Errand::Purge => {
                let purged = purge(host, log);
                return log.lock(|log| log.on_purged(purged));
            }
        }
    }
}

/// Reads the idempotency keys of the events that were stored since the last call.
pub fn read_keys(log: &(impl LogLock + ?Sized)) -> Stored<()> {
    let (mut unread, stored) = log.lock(|log| (log.keys.unread(log.log()), log.log().known().get(log.log().writer())));
    while !unread.is_empty() {
        let (keys, end) = idempotency::read(&*log.storage().store, unread.clone())?;
        log.lock(|log| log.keys.extend(&keys, end, log.session.replica.range().start));
        unread.start = end;
    }
    log.lock(|log| log.on_keys_read(stored));
    Ok(())
}

/// Writes a batch from [`LogSession::begin_write`]. [`LogSession::appended`] has the result for its appenders.
pub fn write(host: &impl Host, log: &(impl LogLock + ?Sized), batch: Batch) -> Stored<()> {
    let Storage { store, files, .. } = log.storage();
    // Writes to the unlinked files would succeed, and be lost when the files are closed.
    let removed = files.as_ref().filter(|files| !files.exists());
    let result = match removed {
        Some(files) => Err(StoreError(format!("the directory {} was removed", files.location()))),
        None if log.lock(|log| log.log().is_client()) => Ok(()),
        None => store_holes(log).and_then(|()| batch.write(&**store)),
    };
    let intact_end = (result.is_err() && removed.is_none() && store.is_intact()).then(|| store.range().end);
    let at = batch.at;
    let has_jumped = step(host, log, |log, actions| {
        let has_jumped = at != log.log().range().end;
        log.end_write(host.now(), batch, &result, intact_end, actions);
        has_jumped
    });
    if result.is_ok() && store.last_segment_start().is_some_and(|start| has_jumped || start >= at) {
        // Without a checkpoint, the loss of this segment would look like the end of the log, or like part of an
        // opening's jump.
        log.serialize(Section::Checkpoint, || {
            store_backlog(host, log);
            step(host, log, |log, actions| log.checkpoint(host.now(), actions));
        });
    }
    result
}

/// Persists the holes. This must precede the batch with the gap, or the index that starts after it. Otherwise a
/// restarted replica could acknowledge events that it never had.
fn store_holes(log: &(impl LogLock + ?Sized)) -> Stored<()> {
    log.serialize(Section::ReplicaSet, || {
        let Some(value) = log.lock(|log| log.session.replica.take_unsaved_holes()) else { return Ok(()) };
        log.storage()
            .store
            .set(HOLES, &value)
            .inspect_err(|_| log.lock(|log| log.session.replica.peers.acks.holes.is_unsaved = true))
    })
}

pub(super) fn write_queued(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    while let Some(batch) = log.lock(LogSession::begin_write) {
        let error = write(host, log, batch).err();
        let (is_repeated, is_final) = log.lock(|log| {
            (core::mem::replace(&mut log.are_writes_failing, error.is_some()), log.log().failure().is_some())
        });
        if let Some(error) = error.filter(|_| (is_final || !is_repeated) && is_open(log)) {
            let consequence = if is_final { "appends fail until you reopen it" } else { "the node tries again" };
            host.warn(format!("log {:?}: {error}; {consequence}", log.storage().name));
        }
    }
}

/// Sends the events of an append that the store has accepted, or leaves them to the worker.
pub fn dispatch(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    let (wrote, is_leading) = log.lock(|log| (log.session.on_write(host.now().mono, false), log.awaits_events()));
    if wrote.dispatch == Dispatch::Now {
        host.without_signals(|| send_writes(host, log));
    }
    if wrote.dispatch == Dispatch::Scheduled || is_leading {
        log.wake_own_worker(host);
    }
}

// --- clients ---

/// Turns a log in memory into a client of the stores, if it can be one. Returns whether it did.
pub(super) fn become_client(host: &impl Host, log: &(impl LogLock + ?Sized)) -> bool {
    let (store, mut opening) = (&*log.storage().store, None);
    // No batch may be on its way into the store.
    host.wait(Duration::from_secs(1), || {
        step(host, log, |log, actions| {
            if log.log().may_become_client() && !log.is_writing() {
                let result = log.apply(host.now(), actions, |log, out| {
                    out.has_news = true;
                    log.become_client(host.now(), store, out)
                });
                opening = result.ok().map(|()| log.log().opening());
            }
            !log.log().may_become_client()
        })
    });
    opening.inspect(|&opening| _ = host.peek(|engine| engine.hide_log(opening)));
    host.wake(Wake::Logs);
    opening.is_some()
}

/// Calls a store, and waits for its reply until `store_timeout`. `None` unless this is a client.
pub fn call_store(
    host: &impl Host,
    log: &(impl LogLock + ?Sized),
    request: Request,
) -> Option<Result<(Reply, Vec<u8>)>> {
    let call = begin_call(host, log, request)?;
    let is_over = || !is_open(log) || !host.is_in_cluster() || log.lock(|log| log.log().is_answered(&call));
    host.wait(log.lock(|log| log.store_timeout()), is_over);
    Some(log.lock(|log| log.session.replica.take_reply(&call).ok_or_else(|| log.lacks_stores("nothing changed"))))
}

/// Like [`call_store`], but does not wait.
pub fn begin_call(host: &impl Host, log: &(impl LogLock + ?Sized), request: Request) -> Option<CallId> {
    step(host, log, |log, actions| log.call(host.now(), request, actions)).inspect(|_| log.wake_own_worker(host))
}

/// Returns the number of events. A client asks a store, now and at every [`tidy`], and awaits only the first answer.
pub fn count(host: &impl Host, log: &(impl LogLock + ?Sized)) -> u64 {
    if let Some(is_counted) = log.lock(|log| log.log().is_client().then(|| log.log().is_counted())) {
        step(host, log, |log, actions| log.apply(host.now(), actions, |log, out| log.recount(host.now(), out)));
        log.wake_own_worker(host);
        if !is_counted {
            host.wait(FIRST_COUNT, || !log.lock(|log| log.log().is_recounting()));
        }
    }
    log.lock(|log| log.log().events())
}

/// Waits briefly until a store has the positions of a client's named readers.
pub(super) fn await_places(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    let is_pending = || step(host, log, |log, actions| log.log().is_client() && log.commit_places(host.now(), actions));
    if !host.wait(Duration::from_secs(2), || !host.is_in_cluster() || !is_pending()) {
        host.warn(log.lock(|log| log.lacks_stores("its named readers will get some events again").text));
    }
}

// --- reading ---

/// Fills a reader from the store, and starts the repair of damaged records. The session's news says when to try again.
pub fn fill(host: &impl Host, log: &(impl LogLock + ?Sized), reader: &mut Reader) -> Stored<()> {
    if log.lock(|log| log.log().is_client()) {
        let (store, now) = (&*log.storage().store, host.now());
        let filled = step(host, log, |log, actions| {
            log.apply(now, actions, |log, out| reader.fill_from_stores(now, log, store, out))
        });
        return filled;
    }
    while let Some(extent) = log.lock(|log| reader.extent(log.log())) {
        while let Some(position) = reader.fill(&extent, &*log.storage().store)? {
            let Some(end) = step(host, log, |log, actions| log.on_damage(host.now(), position, actions)) else { break };
            reader.pass_lost(end, &extent);
        }
        if !reader.has_outrun(&extent) || !reader.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Where a named reader resumes. `None` if it has not committed a position.
pub fn place(log: &(impl LogLock + ?Sized), reader: &str) -> Stored<Option<u64>> {
    let place = match log.lock(|log| log.place(reader)) {
        None => log
            .storage()
            .store
            .get(&place_name(reader))?
            .and_then(|bytes| bytes.try_into().ok())
            .map(u64::from_le_bytes),
        place => place,
    };
    // 0 is the position in a log that was still empty.
    Ok(place.filter(|&place| place > 0))
}

/// The readers that have committed a position.
pub fn readers(log: &(impl LogLock + ?Sized)) -> Stored<BTreeSet<String>> {
    let stored = log.storage().store.get(READERS)?.unwrap_or_default();
    let mut names: BTreeSet<String> = String::from_utf8_lossy(&stored).lines().map(String::from).collect();
    log.lock(|log| names.extend(log.readers().cloned()));
    Ok(names)
}

fn place_name(reader: &str) -> String {
    format!("{PLACES}{reader}")
}

// --- checkpoints ---

/// See [`Log::purge`](bruit_log::replica::Log::purge). After `E_IO` the purge remains in effect, but a crash may undo
/// it.
pub fn purge(host: &impl Host, log: &(impl LogLock + ?Sized)) -> Result<()> {
    purge_for(host, log, &log.lock(|log| log.log().member().clone()))
}

/// Like [`purge`], with the rights of that member.
pub(super) fn purge_for(host: &impl Host, log: &(impl LogLock + ?Sized), member: &str) -> Result<()> {
    log.lock(|log| log.session.check_open().and_then(|()| log.session.replica.purge_for(member)))?;
    host.wake(Wake::Logs);
    // Do not roll the purge back, because it may be what frees space on a full disk.
    let explain = |error: Error| Error {
        text: format!("{}; the purge has taken effect, and the node saves it once the disk works", error.text),
        ..error
    };
    log.serialize(Section::Checkpoint, || store_groups(log)).map(|()| tidy(host, log)).map_err(explain)
}

/// Stores the positions of readers and a checkpoint, and applies retention.
pub(super) fn tidy(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    log.serialize(Section::Checkpoint, || {
        if log.lock(|log| log.is_final()) {
            return;
        }
        if log.lock(|log| log.log().is_client()) {
            step(host, log, |log, actions| {
                log.commit_places(host.now(), actions);
                if log.log().is_counted() {
                    log.apply(host.now(), actions, |log, out| log.recount(host.now(), out));
                }
            });
            return;
        }
        let error = store_places(log).and(store_bookmarks(log)).err();
        if !log.lock(|log| core::mem::replace(&mut log.are_places_failing, error.is_some())) {
            error.into_iter().for_each(|error| host.warn(error.text));
        }
        step(host, log, |log, actions| log.tidy(host.now(), actions));
    });
}

/// Stores the last checkpoint and the readers' positions. `E_IO` means that only these are lost. A second call does
/// nothing.
pub fn finalize(host: &impl Host, log: &(impl LogLock + ?Sized)) -> Result<()> {
    log.serialize(Section::Checkpoint, || {
        store_backlog(host, log);
        if step(host, log, |log, actions| log.finalize(host.now(), actions)) {
            store_places(log).and(store_bookmarks(log))
        } else {
            Ok(())
        }
    })
}

/// Persists the catch-up backlog. Call it before a checkpoint, after which only the backlog records that a lost tail is
/// still awaited.
fn store_backlog(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    if log.lock(|log| !log.is_final() && log.log().peers.catch_up.is_unsaved()) {
        store_replica_set(host, log);
    }
}

/// Stores the readers' positions and the consumer groups' progress. The next call retries any failure.
fn store_places(log: &(impl LogLock + ?Sized)) -> Result<()> {
    let (Storage { name, store, .. }, of_groups) = (log.storage(), store_groups(log));
    let (places, has_new_reader) = log.lock(|log| (log.unstored_places(), core::mem::take(&mut log.has_new_reader)));
    let Some((first, _)) = places.first() else { return of_groups };
    let mut values = Vec::from_iter(places.iter().map(|(reader, at)| (place_name(reader), at.to_le_bytes().to_vec())));
    let stored = has_new_reader.then(|| readers(log)).transpose().and_then(|names| {
        values.extend(names.map(|names| (READERS.into(), Vec::from_iter(names).join("\n").into_bytes())));
        store.set_all(&Vec::from_iter(values.iter().map(|(name, value)| (&**name, &**value))))
    });
    if let Err(error) = stored {
        log.lock(|log| log.has_new_reader |= has_new_reader);
        let text =
            format!("the position of reader {first:?} is not saved ({error}); after a restart it gets events again");
        return Err(Error::new(Code::Io, format!("log {name:?}: {text}")));
    }
    log.lock(|log| places.iter().for_each(|(reader, position)| log.on_place_stored(reader, *position)));
    of_groups
}

pub(super) fn store_bookmarks(log: &(impl LogLock + ?Sized)) -> Result<()> {
    let Some(value) = log.lock(|log| log.session.replica.serving.take_unsaved()) else { return Ok(()) };
    let Storage { name, store, .. } = log.storage();
    store.set(BOOKMARKS, &value).map_err(|error| {
        log.lock(|log| log.session.replica.serving.on_save_failed());
        Error::new(Code::Io, format!("log {name:?}: the positions of its clients' readers are not saved ({error})"))
    })
}

fn store_groups(log: &(impl LogLock + ?Sized)) -> Result<()> {
    let Storage { name, store, .. } = log.storage();
    let unsaved = log.lock(|log| log.session.replica.groups.begin_save());
    let stored = unsaved.map_or(Ok(()), |(key, value)| store.set(key, &value));
    log.lock(|log| log.session.replica.groups.end_save(stored.is_ok()));
    stored.map_err(|error| {
        let text =
            format!("its acknowledgements and purges are not saved ({error}); after a restart those events can return");
        Error::new(Code::Io, format!("log {name:?}: {text}"))
    })
}

pub(super) fn store_replica_set(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    // The next batch retries, and reports the error.
    let _ = store_holes(log);
    let Storage { name, store, files, .. } = log.storage();
    let first_error = log.serialize(Section::ReplicaSet, || {
        let record = log.lock(|log| log.session.replica.peers.take_unsaved())?;
        let stored = store
            .set(REPLICA_SET, &record)
            .and_then(|()| files.iter().try_for_each(|files| back_up(&**files, &record)));
        log.lock(|log| {
            let was_failing = core::mem::replace(&mut log.is_set_failing, stored.is_err());
            stored.err().inspect(|_| log.session.replica.peers.acks.replicas.save_failed()).filter(|_| !was_failing)
        })
    });
    if let Some(error) = first_error {
        host.warn(format!("log {name:?}: cannot store the replica set: {error}; the node tries again"));
    }
}

fn back_up(files: &dyn Files, record: &[u8]) -> Stored<()> {
    let next = format!("{REPLICA_SET}.next");
    let file = files.create_empty(&next)?;
    file.write_at(0, record)?;
    file.sync()?;
    files.rename(&next, REPLICA_SET)
}

/// Stops these logs, after the last [`work`]. Returns the errors of [`finalize`].
pub fn stop<H: Host>(host: &H, open: &[H::Log]) -> Vec<Error> {
    let stop = |log: &_| {
        LogLock::lock(log, LogSession::stop_changes);
        while LogLock::lock(log, |log| log.next_admission().is_some()) {
            admit(host, log);
            write_queued(host, log);
        }
        store_dead_letters(host, log);
        LogLock::lock(log, |log| log.session.stop());
        finalize(host, log).err().inspect(|error| host.warn(error.text.clone()))
    };
    open.iter().filter_map(|log| stop(&**log)).collect()
}
