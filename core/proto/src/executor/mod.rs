//! Executes the [sessions](crate::session) of a member's collections and logs.
//!
//! This is the only driver of shared data: the runtime, the simulator and the endpoint all call it. It takes a
//! session's lock for one step, releases it, and then carries out that step's actions on the engine or the store. So a
//! read never waits for the engine, the engine never waits for a session, and storage runs outside both locks.
//!
//! The caller supplies the clock, the locks and the wake-ups through [`Host`], [`CollectionLock`] and [`LogLock`].
//!
//! | module | |
//! |---|---|
//! | [`opening`] | builds a session from the configuration and the disk |
//! | [`collections`] | the worker for collections, and their flushes |
//! | [`logs`] | the worker for logs, their appends, readers and checkpoints |
//! | [`closing`] | hand-overs at `close` and `leave` |
//! | [`exiting`] | the flush when the process exits |
//! | [`parking`] | keeps a collection whose last replica leaves |
//! | [`stores`], [`serving`] | follows the catalog of the declared stores; answers their clients |
//! | [`stepped`] | the host of the endpoint and the simulator |

pub mod closing;
pub mod collections;
pub mod exiting;
pub mod logs;
pub mod opening;
pub mod parking;
pub mod serving;
pub mod stepped;
pub mod stores;

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Deref;

use self::closing::HandOvers;
use self::collections::CollectionLock;
use self::logs::LogLock;
use crate::engine::Engine;
use crate::session::{Actions, Input, Replicated, Report, Sent, Session, SyncState};
use bruit_base::error::Result;
use bruit_base::id::{NodeName, RunId};
use bruit_base::outbox::Outbox;
use bruit_base::time::{Duration, Now};
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::replica::Outgoing;
use bruit_data::replication::enrollment::Mutant;
use bruit_data::replication::peers::Demand;

/// How many deltas a caller sends before it leaves the rest to the worker.
const DELTAS_AT_ONCE: u32 = 8;

/// The member on which the sessions run. The executor calls it without any session's lock, except for [`Host::now`].
pub trait Host {
    type Collection: Clone + Deref<Target: CollectionLock>;
    type Log: Clone + Deref<Target: LogLock>;

    /// The listed sessions, lingering ones included, in the order of their ids.
    fn collections(&self) -> Vec<Self::Collection>;
    fn logs(&self) -> Vec<Self::Log>;
    fn unlist(&self, open: &OpenAt<Self>);
    /// A closed collection stays listed as a parked one. For the application its hand-over has ended.
    fn on_parked(&self, _closed: &Self::Collection) {}
    fn hand_overs(&self) -> &HandOvers;

    fn now(&self) -> Now;
    /// For wall times that applications compare with their own.
    fn precise_now(&self) -> Now {
        self.now()
    }
    /// Whether the node is running or leaving.
    fn is_in_cluster(&self) -> bool;
    /// Runs one turn of the engine. Fails once the node has stopped.
    fn call<T>(&self, turn: impl FnOnce(&mut Engine, Now, &mut Outbox) -> T) -> Result<T>;
    /// Uses the engine without sending anything.
    fn peek<T>(&self, look: impl FnOnce(&mut Engine) -> T) -> Option<T>;

    /// Runs a short step with signals deferred, because it locks sessions that the caller has not named. An `exit` in a
    /// signal handler could not flush them.
    fn without_signals<T>(&self, step: impl FnOnce() -> T) -> T {
        step()
    }

    fn wake(&self, wake: Wake);
    /// Blocks until `is_done` or the timeout, and returns its last result. It runs again after each [`Wake::Waiters`].
    fn wait(&self, timeout: Duration, is_done: impl FnMut() -> bool) -> bool;
    /// Arranges for [`closing::finished`] to be polled while sessions linger. Returns whether that has succeeded.
    fn start_reaper(&self) -> bool;

    fn warn(&self, text: String);
    fn report(&self, report: Report);
    fn count(&self, counter: Counter, by: u64);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// [`collections::deadline`] may have moved.
    CollectionTimer,
    /// Run [`collections::work`] soon, on another thread.
    Collections,
    /// Run it after the next packets, which may bring credit.
    CollectionsAfterInput,
    /// Run [`logs::work`].
    Logs,
    /// Something has happened that a caller of [`Host::wait`] or the reaper may be waiting for.
    Waiters,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counter {
    DamagedJournals,
    FailedHandOvers,
    IncompleteCatchUps,
    JournalErrors,
    RolledBackRecords,
    MissedEvents,
}

/// A session behind its lock.
pub trait SessionLock {
    fn id(&self) -> CollectionId;
    /// Runs `step` under the lock, and then delivers the session's [news](Session::take_news).
    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T;
}

/// An open collection or log.
#[derive(Clone, Debug)]
pub enum Open<C, L> {
    Collection(C),
    Log(L),
}

pub type OpenAt<H> = Open<<H as Host>::Collection, <H as Host>::Log>;

/// All listed sessions.
pub fn all<H: Host>(host: &H) -> Vec<OpenAt<H>> {
    host.collections().into_iter().map(Open::Collection).chain(host.logs().into_iter().map(Open::Log)).collect()
}

/// Removes an unlisted member from all replica sets. Returns whether any contained it.
pub fn forget(host: &impl Host, name: &NodeName) -> bool {
    let forget = |open: &Open<_, _>| open.step(host, |session, now, actions| session.forget(now, name, actions));
    let was_in_set = all(host).iter().filter(|open| forget(open)).count() > 0;
    host.hand_overs().poll(host);
    was_in_set
}

impl<C: Deref<Target: CollectionLock>, L: Deref<Target: LogLock>> SessionLock for Open<C, L> {
    fn id(&self) -> CollectionId {
        match self {
            Open::Collection(collection) => collection.id(),
            Open::Log(log) => log.id(),
        }
    }

    fn session<T>(&self, step: impl FnOnce(&mut Session<dyn Replicated>) -> T) -> T {
        match self {
            Open::Collection(collection) => collection.session(step),
            Open::Log(log) => log.session(step),
        }
    }
}

impl<C: Deref<Target: CollectionLock>, L: Deref<Target: LogLock>> Open<C, L> {
    /// See [`Session::wait`]. `register` gets the wait's ID under the session's lock, and therefore before its
    /// confirmation.
    pub fn begin_wait(
        &self,
        host: &impl Host,
        write: u64,
        demand: impl Into<Demand>,
        register: impl FnOnce(u64),
    ) -> Result<Option<u64>> {
        // A request about a write must not overtake it.
        send_writes(host, self);
        self.step_with(host, L::Target::defer, |session, now, actions| {
            Ok(session.wait(now, write, demand.into(), actions)?.inspect(|&id| register(id)))
        })
    }

    /// Like [`Open::begin_wait`], for [`Session::exchange`].
    pub fn begin_exchange(&self, host: &impl Host, with: Option<NodeName>, register: impl FnOnce(u64)) -> Result<u64> {
        send_writes(host, self);
        self.step_with(host, L::Target::defer, |session, now, actions| {
            session.exchange(now, with, actions).inspect(|&id| register(id))
        })
    }

    /// See [`Session::resync`].
    pub fn resync(&self, host: &impl Host) -> u64 {
        self.step_with(host, L::Target::defer, |session, now, actions| session.resync(now, actions))
    }

    /// Whether a read would show what was confirmed before the opening. `resync` is the result of [`Open::resync`].
    pub fn sync_state(&self, host: &impl Host, resync: u64) -> SyncState {
        let (state, seen, is_guess, opened_at) = self.session(|session| {
            let replicas = &session.acks().replicas;
            let is_guess = !session.replica.has_data() && !replicas.rules.lack(Mutant::OpensAlone);
            let opened_at = replicas.stores().is_none().then(|| replicas.first_peers_at());
            (session.sync_state(resync), session.members_version(), is_guess, opened_at)
        });
        // An empty copy means something only in a current view of the whole cluster.
        let doubt = |engine: &mut Engine| match engine.missing_cluster() {
            Some((cause, remedy)) => Some(SyncState::Stalled(cause, remedy)),
            None => (!engine.has_first_view() || engine.awaits_catalog().1 || engine.replicas_version() != seen)
                .then_some(SyncState::Running(None)),
        };
        match (&state, opened_at) {
            (SyncState::Done, Some(_)) if is_guess => host.peek(doubt).flatten().unwrap_or(state),
            // A refused connection shows that an absent replica has exited, and has taken its memory with it.
            (SyncState::Stalled(..), Some(_)) => {
                let _ = host.call(|engine, now, out| engine.seek_replicas(now, opened_at, out));
                self.step_with(host, L::Target::defer, |session, now, actions| session.ask_about_dead(now, actions));
                state
            }
            _ => state,
        }
    }

    /// Runs one step from any thread, and carries out its actions.
    fn step<T>(&self, host: &impl Host, step: impl FnOnce(&mut Session<dyn Replicated>, Now, &mut Actions) -> T) -> T {
        self.step_with(host, |_, actions| Some(actions), step)
    }

    /// Like [`Open::step`], but `defer` may hand a log's actions to its worker.
    fn step_with<T>(
        &self,
        host: &impl Host,
        defer: fn(&L::Target, Actions) -> Option<Actions>,
        step: impl FnOnce(&mut Session<dyn Replicated>, Now, &mut Actions) -> T,
    ) -> T {
        let mut actions = Actions::default();
        let (value, has_moved) = self.session(|session| {
            let before = session.deadline();
            (step(session, host.now(), &mut actions), session.deadline() != before)
        });
        let has_work = has_moved || !actions.is_empty();
        match self {
            Open::Collection(collection) => collections::execute(host, &**collection, actions),
            Open::Log(log) => {
                if let Some(actions) = defer(log, actions) {
                    logs::execute(host, &**log, actions);
                }
            }
        }
        if has_work {
            host.wake(if let Open::Log(_) = self { Wake::Logs } else { Wake::CollectionTimer });
        }
        value
    }
}

/// Broadcasts a session's unsent writes, and arranges for the worker to send those that are left.
fn send_writes(host: &impl Host, open: &(impl SessionLock + ?Sized)) -> Sent {
    let (mut count, mut is_log) = (0, false);
    loop {
        let begun = open.session(|session| {
            is_log = session.is_log();
            session.begin_broadcast(host.now())
        });
        let broadcast = match begun {
            Ok(broadcast) => broadcast,
            Err(Sent::Held) => {
                host.wake(Wake::CollectionTimer);
                return Sent::Held;
            }
            Err(sent) => return sent,
        };
        let result = host.call(|engine, now, out| {
            if broadcast.is_for_all {
                engine.send_writes(now, &broadcast.bytes, broadcast.replicas.as_deref(), out)?;
            }
            engine.send_data(now, &broadcast.outgoing, out);
            Ok(())
        });
        count += u32::from(!is_log);
        let (result, is_last) = (result.and_then(|result| result), count == DELTAS_AT_ONCE);
        let end = open.session(|session| session.end_broadcast(host.now().mono, broadcast, &result, is_last));
        if end.was_contended {
            host.wake(Wake::Waiters);
        }
        let Some(sent) = end.stop else { continue };
        match sent {
            Sent::Yielded => host.wake(Wake::Collections),
            Sent::NoCredit | Sent::Refused if !is_log => host.wake(Wake::CollectionsAfterInput),
            Sent::NoCredit | Sent::Refused if end.is_first_refusal => host.wake(Wake::Logs),
            _ => {}
        }
        return sent;
    }
}

fn continue_request(host: &impl Host, run: RunId, id: CollectionId, request: Vec<u8>) {
    let _ = host.call(|engine, now, out| engine.continue_request(now, run, id, request, out));
}

fn report_incidents(host: &impl Host, open: &(impl SessionLock + ?Sized), actions: &Actions) {
    if let Some(shortfall) = &actions.shortfall {
        host.count(Counter::IncompleteCatchUps, 1);
        host.report(open.session(|session| session.describe(shortfall)));
    }
    if actions.has_new_state {
        let (key, state) =
            open.session(|session| (session.acks().replicas.store_key, session.acks().replicas.copy_state()));
        let _ = host.call(|engine, now, out| engine.publish_store(now, key, state, out));
    }
    if let Some(from) = actions.forger {
        let what = open.session(|session| alloc::format!("data for the {}", session.label()));
        let _ = host.call(|engine, now, out| engine.report_forgery(now, &what, from, out));
    }
}

/// Messages that cannot be sent now are dropped, and the replicas retransmit them.
fn send(host: &impl Host, outgoing: &[Outgoing]) {
    if !outgoing.is_empty() {
        let _ = host.call(|engine, now, out| engine.send_data(now, outgoing, out));
    }
}

/// The sessions that have not seen the current member table, each with that table. Before the first view is complete a
/// replica could not tell whether it is alone. Until then only one that holds writes back gets the table, and only with
/// a live peer in it.
fn member_updates<'a, S: Deref<Target: SessionLock>>(host: &impl Host, open: &'a [S]) -> Vec<(&'a S, Input<'static>)> {
    let view = host.peek(|engine| {
        // With declared stores, no conclusion depends on a complete member table.
        Some((
            engine.replicas_version()?,
            engine.has_first_view() || engine.catalog().is_some(),
            engine.awaits_catalog(),
        ))
    });
    let Some((version, is_complete, (false, lacks_catalog))) = view.flatten() else { return Vec::new() };
    let is_stale = |session: &mut Session<dyn Replicated>| match session.members_version() {
        None if lacks_catalog && session.acks().replicas.storable.is_some() => false,
        None => is_complete || session.replica.is_holding(),
        Some(seen) => seen != version,
    };
    let stale: Vec<&S> = open.iter().filter(|one| one.session(is_stale)).collect();
    if stale.is_empty() {
        return Vec::new();
    }
    let updates = host.peek(|engine| {
        (engine.awaits_catalog() == (false, lacks_catalog)).then_some(())?;
        let (version, census) = (engine.replicas_version()?, engine.census(host.now()));
        let peers = engine.replicas_of_each(&Vec::from_iter(stale.iter().map(|one| one.id())));
        let useful =
            stale.into_iter().zip(peers).filter(|(_, peers)| is_complete || peers.iter().any(|peer| peer.is_live));
        Some(useful.map(|(one, peers)| (one, Input::Members { version, census: census.clone(), peers })).collect())
    });
    updates.flatten().unwrap_or_default()
}
