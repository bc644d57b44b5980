//! Collections and logs on an endpoint. They run on the [`stepped`] driver, like those of a simulated node.
//!
//! | file | |
//! |---|---|
//! | `calls` | the application's operations |
//! | `events`, `waits` | unread notifications, and waits for acknowledgements |
//! | `memory` | the default store of a log |
//!
//! This file decides when the driver runs, and takes the member through its leave.
//!
//! Every function that calls the generic executor is `#[inline]`, and the rest of the endpoint reaches [`work`] only
//! through a pointer. So only programs that call [`Endpoint::with_data`] compile the executor a second time.

mod calls;
mod events;
mod memory;
mod waits;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

pub use self::calls::LogCursor;
pub use self::events::DataEvent;
use self::events::Notifications;
use self::waits::Waits;
use super::events::Unread;
use super::{Endpoint, EndpointEvent, SOONEST};
use crate::engine::Engine;
use crate::executor::stepped::{self, Observer};
use crate::executor::{Host, closing, parking};
use bruit_base::config::Config;
use bruit_base::error::{Code, Error, Result};
use bruit_base::message::Delivery;
use bruit_base::outbox::Outbox;
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;
use bruit_base::storage::StoreError;
use bruit_base::storage::files::Files;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_base::view::{Event, EventKind};
use bruit_data::crdt::messages::CollectionId;
use bruit_data::replication::store_names;

/// Identifies a collection or a log that an endpoint has opened. An endpoint never reuses an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId(u64);

type Replicas = stepped::Replicas<Notifications>;
type Turn<'a> = stepped::Turn<'a, Notifications>;

pub(super) struct Data {
    replicas: Replicas,
    state: State,
    work: fn(&mut Data, &mut Engine, Now, &mut Outbox),
    /// As of the end of the last turn.
    deadline: Option<Instant>,
}

struct State {
    config: Arc<Config>,
    files: Option<Arc<dyn Files>>,
    rng: Rng,
    stage: Stage,
    /// The replicas that the application has not closed.
    open: SortedMap<ReplicaId, CollectionId>,
    last_id: u64,
    waits: Waits,
    arrived: Vec<Delivery>,
    /// The last [`Engine::replicas_version`] for which the workers have run.
    members_version: Option<u64>,
    /// The workers run at the end of this turn.
    is_due: bool,
    /// Enforces a minimum of [`SOONEST`] between timeouts.
    not_before: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Running,
    /// The application has called `leave`. `until` is the deadline for unsent writes to get credit, and `end` is the
    /// deadline of the whole leave.
    Draining {
        until: Instant,
        end: Instant,
    },
    Leaving,
    /// The member has left, and everything is flushed.
    Stopped,
}

impl Endpoint {
    /// Like [`Endpoint::new`], for a member that can open collections and logs. From startup, it tells a member that
    /// opens one which other members replicate it. Majority acknowledgements depend on that list.
    ///
    /// `files` is the directory for the journals of collections, like a node's `data_dir`. With `None` they live in
    /// memory. The endpoint writes and syncs these files inside your calls. Returns `E_IO` if it cannot list the
    /// directory.
    ///
    /// An endpoint has no named readers, consumers, idempotency keys, access rules, text anchors, siblings or exchanges
    /// on demand, and cannot `forget` a dead replica. It can be a voter for `one_order`, with its Raft state in memory.
    #[inline]
    pub fn with_data(
        config: &Config,
        address: SocketAddr,
        now: Now,
        seed: [u8; 32],
        files: Option<Arc<dyn Files>>,
    ) -> Result<Endpoint> {
        let (mut endpoint, random) = Endpoint::unstarted(config, address, now, seed)?;
        endpoint.engine.offer_replica_lists();
        let names = files.as_ref().map_or(Ok(Vec::new()), |files| files.names()).map_err(io)?;
        endpoint
            .engine
            .resume_stores(now, Some(names.iter().filter_map(|name| store_names::key_of_entry(name)).collect()));
        let state = State {
            config: endpoint.config.clone(),
            files,
            rng: Rng::new(random),
            stage: Stage::Running,
            open: SortedMap::new(),
            last_id: 0,
            waits: Waits::default(),
            arrived: Vec::new(),
            members_version: None,
            is_due: false,
            not_before: now.mono,
        };
        let mut replicas = Replicas::default();
        replicas.observer.bytes_max = config.inbox_bytes;
        endpoint.data = Some(Box::new(Data { replicas, state, work, deadline: None }));
        endpoint.call(now, |engine, out| engine.start(now, out));
        Ok(endpoint)
    }
}

impl Data {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let drained_by = match self.state.stage {
            Stage::Stopped => return None,
            Stage::Draining { until, .. } => Some(until),
            Stage::Running | Stage::Leaving => None,
        };
        let due_at = self.state.is_due.then_some(now);
        let next = earliest([due_at, self.replicas.deadline(), self.state.waits.deadline(), drained_by]);
        next.map(|at| at.max(self.state.not_before))
    }

    /// Returns whether the deadline has passed, in which case the caller must run a turn.
    pub(super) fn on_timeout(&mut self, now: Instant) -> bool {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            (self.state.is_due, self.state.not_before) = (true, now + SOONEST);
        }
        is_due
    }

    /// Starts draining; the caller must then run a turn. As on a node, unsent writes get half of the timeout.
    pub(super) fn leave(&mut self, now: Instant, timeout: Duration) -> Result<()> {
        self.state.check_running()?;
        self.state.stage = Stage::Draining { until: now + timeout / 2, end: now + timeout };
        Ok(())
    }

    /// Runs the workers if this turn has brought them work, and queues the completed waits and the warnings.
    pub(super) fn end_turn(&mut self, engine: &mut Engine, now: Now, out: &mut Outbox, unread: &mut Unread) {
        if self.state.stage != Stage::Stopped {
            let retries = matches!(self.state.stage, Stage::Draining { .. }) || self.replicas.awaits_credit();
            if self.state.take_input(engine, out) || retries || engine.has_left() {
                (self.work)(self, engine, now, out);
                // The workers' own calls can bring more work.
                self.state.is_due = self.state.take_input(engine, out);
            }
        }
        self.state.waits.settle(now.mono, &mut self.replicas).for_each(|event| unread.add(event));
        for text in self.replicas.observer.warnings.drain(..) {
            unread.add(EndpointEvent::Cluster(Event::new(EventKind::Warning, engine.view_version()).text(text)));
        }
        if self.state.stage == Stage::Stopped {
            // `LEAVE_DONE` is queued next, and the application may poll nothing after it.
            core::iter::from_fn(|| self.poll_event()).for_each(|event| unread.add(event));
        }
        self.deadline = self.next_deadline(now.mono);
    }

    pub(super) fn poll_event(&mut self) -> Option<EndpointEvent> {
        let (replica, event) = self.replicas.observer.pop()?;
        Some(EndpointEvent::Data { replica, event })
    }
}

impl State {
    /// Takes the engine's messages for replicas. Returns whether the workers must run.
    fn take_input(&mut self, engine: &Engine, out: &mut Outbox) -> bool {
        self.arrived.append(&mut out.data);
        let version = engine.replicas_version();
        let has_new_members =
            core::mem::replace(&mut self.members_version, version) != version || engine.has_store_wake();
        core::mem::take(&mut self.is_due) | core::mem::take(&mut out.wake) | has_new_members | !self.arrived.is_empty()
    }

    fn check_running(&self) -> Result<()> {
        match self.stage {
            Stage::Running => Ok(()),
            Stage::Stopped => Err(Error::new(Code::State, "the node has left; nothing changed")),
            _ => Err(Error::new(Code::State, "the node is leaving; nothing changed")),
        }
    }
}

#[inline]
fn work(Data { replicas, state, .. }: &mut Data, engine: &mut Engine, now: Now, out: &mut Outbox) {
    if let Stage::Draining { until, end } = state.stage
        && replicas.run(engine, now, out, |host| try_leave(host, until, end))
    {
        state.stage = Stage::Leaving;
    }
    for request in state.arrived.extract_if(.., |delivery| parking::is_request(delivery)).collect::<Vec<_>>() {
        let config = state.config.clone();
        if let Ok(opening) = state.check_running().and_then(|()| state.opening("", &config, None)) {
            replicas.park(engine, now, out, &request, opening);
        }
    }
    out.data.splice(..0, state.arrived.drain(..));
    // An endpoint is never a store, so there is nothing to open.
    replicas.keep_stores(engine, now, out, None);
    replicas.serve(engine, now, out);
    if engine.has_left() {
        state.stage = Stage::Stopped;
        replicas.run(engine, now, out, |host| {
            host.hand_overs().end(host);
            // The executor reports each failure as a warning.
            let _ = host.stop();
        });
        state.waits.cancel(replicas, None, "the node has left during the wait");
        let lingering = replicas.observer.replicas.iter().filter(|(_, replica)| !state.open.contains_key(replica));
        for id in Vec::from_iter(lingering.map(|(&id, _)| id)) {
            replicas.observer.on_closed(id);
        }
    }
}

/// Starts the engine's leave once all writes are sent or the drain times out. Returns whether this call started it.
#[inline]
fn try_leave(host: &Turn<'_>, until: Instant, end: Instant) -> bool {
    let now = host.now().mono;
    if !closing::drain_all(host, until.since(now)) && now < until {
        return false;
    }
    let leave = |engine: &mut Engine, now: Now, out: &mut Outbox| {
        host.hand_overs().hold_leave(engine);
        // It fails only if another run has taken the member's name meanwhile.
        if engine.leave(now, end.since(now.mono), out).is_err() {
            let done = Event::new(EventKind::LeaveDone, engine.view_version());
            out.events.push(Event { status: Code::Timeout as i32, ..done });
        }
    };
    host.call(leave).is_ok()
}

fn io(StoreError(text): StoreError) -> Error {
    Error::new(Code::Io, text)
}
