//! One order of all events, the same at all members, for logs that are opened with `one_order`.
//!
//! The members that have the log open with `one_order` compete for a lock. Whoever holds it lets the voters agree on one cut after the other, and
//! describes each in the log (`event_log::total`). Before that, most of the members that have the log open have its events. Without
//! a majority the order stands still, and the log itself goes on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded};

use crate::delivery::watch::WatchQueue;
use crate::node::collections::HandleId;
use crate::node::logs::OpenLog;
use crate::node::{AgreedKeys, AgreedWrite, Shared, receive};
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_os::{clock, spawn};
use bruit_proto::crdt::replica::Outgoing;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::log::replica::Log;
use bruit_proto::log::total_order::{CUT_TOPIC, Cut};
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::{Dot, VersionVector, Writer};

/// The agreed keys of all logs.
const KEYS: &str = "bruit/log";

/// How long one attempt to get the lock, or an answer of the voters, may take.
const ATTEMPT: Wait = Wait::For(Duration::from_secs(5));

/// How often the thread looks whether it is still wanted, if nothing happens.
const LOOK: Duration = Duration::from_millis(500);

impl Shared {
    /// `E_STATE` if no members vote.
    pub(super) fn can_order(self: &Arc<Self>) -> Result<()> {
        if self.peek(|live| !live.engine.roster().seats.is_empty()) == Some(true) {
            return Ok(());
        }
        Err(Error::new(Code::State, "one_order needs members that vote: set the option quorum; nothing was opened"))
    }

    /// Starts the thread that takes part in ordering a log.
    pub(super) fn order(self: &Arc<Self>, log: &Arc<OpenLog>) -> Result<()> {
        let keys = self.agreed(KEYS)?;
        let (tell, told) = bounded(1);
        let queue = Arc::new(WatchQueue::new(b"", Box::new(move || _ = tell.try_send(()))));
        log.add_reader(&queue);
        let orderer = Orderer { node: self.clone(), log: log.clone(), keys, queue, told, done: Mutex::default() };
        let thread = spawn::spawn("bruit-order", move || orderer.run());
        self.logs.orderers.lock().push(thread.map_err(|e| Error::io("cannot start a thread", &e))?);
        Ok(())
    }
}

struct Orderer {
    node: Arc<Shared>,
    log: Arc<OpenLog>,
    keys: AgreedKeys,
    queue: Arc<WatchQueue>,
    told: Receiver<()>,
    done: Mutex<Done>,
}

/// What needs no further cut.
#[derive(Default)]
struct Done {
    covered: VersionVector,
    /// Own events behind those that say nothing but how the order is made.
    notes: BTreeSet<u64>,
}

impl Done {
    fn has_all(&self, known: &VersionVector, me: Writer) -> bool {
        let is_note = |seq| self.notes.contains(&seq);
        let is_done = |dot: Dot| {
            let covered = self.covered.get(dot.writer);
            dot.seq <= covered || dot.writer == me && (covered + 1..=dot.seq).all(is_note)
        };
        known.iter().all(is_done)
    }
}

impl Orderer {
    fn run(&self) {
        let key = format!("lock/{}", self.log.name);
        while self.is_wanted() {
            let Ok(lock) = self.keys.lock(key.as_bytes(), ATTEMPT) else {
                // The group may rest, or too few voters can be reached.
                self.pause();
                continue;
            };
            let mut is_first = true;
            while self.is_wanted() && lock.check().is_ok() {
                if self.cut(std::mem::take(&mut is_first)).is_err() {
                    is_first = true;
                }
                self.pause();
            }
        }
        self.log.remove_reader(&self.queue);
    }

    fn is_wanted(&self) -> bool {
        self.node.check_log(&self.log).is_ok()
    }

    /// Until there are new events, or for a while.
    fn pause(&self) {
        let until = Instant::now() + LOOK;
        while self.queue.pop().is_some() {}
        if self.queue.waiting() == 0 {
            let _ = self.told.recv_deadline(until);
        }
    }

    /// Agrees on a cut, if there are new events. `is_first`: another member may have made the last one.
    fn cut(&self, is_first: bool) -> Result<()> {
        let key = format!("cut/{}", self.log.name);
        if is_first {
            self.keys.refresh(ATTEMPT)?;
        }
        let entry = self.keys.get(key.as_bytes())?;
        let version = entry.as_ref().map_or(0, |entry| entry.version);
        let value = entry.and_then(|entry| entry.value);
        let last = value.and_then(|value| Cut::read(&value).ok()).unwrap_or_default();
        let (known, floor) = self.log.read(|log| (log.known().clone(), log.floor().clone()));
        if !known.covers_all(&last.covered) {
            // The rest is on its way.
            return Ok(());
        }
        if is_first && last.number > 0 {
            // It may have ended before it could describe its last cut. A second description changes nothing.
            self.note(&last.bytes())?;
        }
        let me = self.log.read(Log::writer);
        if self.done.lock().has_all(&known, me) {
            return Ok(());
        }
        // Whoever has this event has all that was here before it. So what a cut covers outlives this member.
        let prepared = self.note(&[])?;
        self.wait_for_majority(prepared)?;
        let cut = last.next(&known, &floor);
        let bytes = cut.bytes();
        let write = AgreedWrite::new(key.as_bytes(), Some(&bytes)).if_version(Some(version));
        self.keys.write(&[write], ATTEMPT)?;
        let mut done = self.done.lock();
        done.notes.retain(|&seq| seq > known.get(me));
        done.covered = known;
        drop(done);
        self.note(&bytes).map(drop)
    }

    /// Adds an event that applications do not see.
    fn note(&self, text: &[u8]) -> Result<u64> {
        let seq = self.node.append_checked(&self.log, &[(CUT_TOPIC, text)])?;
        self.done.lock().notes.insert(seq);
        Ok(seq)
    }

    fn wait_for_majority(&self, event: u64) -> Result<()> {
        let (tell, told) = bounded(1);
        let begin = |log: &mut Log, outgoing: &mut Vec<Outgoing>| {
            log.peers.acks.wait(clock::now(), event, Copies::Majority, outgoing)
        };
        let through = HandleId(&raw const *self as usize);
        let confirmed = Box::new(move || _ = tell.try_send(()));
        let Some(id) = self.node.begin_log_wait(&self.log, begin, through, confirmed) else { return Ok(()) };
        receive(&told, ATTEMPT.deadline()).map_err(|_| {
            self.log.stop_waiting(id);
            Error::new(Code::NoQuorum, "too few members have the events")
        })
    }
}
