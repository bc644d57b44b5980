//! Joining and leaving a cluster, admitting other nodes, and custom discovery.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;

use crate::delivery::callbacks::JoinFn;
use crate::delivery::finders::{ResolveFn, SeedsFn};
use crate::delivery::oneshot;
use crate::delivery::task::{block_on, sleep};
use crate::discovery::seeds;
use crate::net::driven::Driven;
use crate::node::{Node, Shared};
use crate::pending::membership::JoinResult;
use crate::types::{NodeState, Wait};
use bruit_os::clock;
use bruit_proto::config::{Seed, redact};
use bruit_proto::engine::{Arrival, of_other_family, unanswered};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::outbox::Completion;

/// How often a node that has settled alone checks whether it has joined since. Not derived.
const JOIN_POLL: Duration = Duration::from_millis(20);

impl Node {
    /// Joins a cluster through `contacts`, in the syntax of [`Config::add_seed`](crate::Config::add_seed).
    /// `exec:COMMAND` requires the option `join_commands`.
    ///
    /// Returns the number of contacts that responded, as soon as the node has applied the member table of one, so
    /// [`Node::members`] lists its cluster. If `wait` expires between the response and the table, gossip completes the
    /// list, which [`Node::settled`] waits for. With `Wait::Now` it returns `Ok(0)` immediately, and a JOINED event
    /// follows.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: no contact responded in time. The node keeps retrying its seeds, and joins through names that
    ///   resolve later.
    /// - `E_REFUSED`: a member rejected this node.
    /// - `E_ADDRESS`: none of the names resolves.
    pub fn join(&self, contacts: &[&str], wait: Wait) -> Result<usize> {
        block_on(self.join_task(contacts, wait))
    }

    #[doc(hidden)]
    pub async fn join_task(&self, contacts: &[&str], wait: Wait) -> Result<usize> {
        let shared = self.shared();
        shared.check()?;
        if shared.state() != NodeState::Running {
            return Err(shared.state_error());
        }
        if contacts.is_empty() {
            return Err(Error::new(Code::Invalid, "no address to join; expected host:port"));
        }
        let config = shared.config.lock().clone();
        for contact in contacts {
            shared.optional.check_seed(contact)?;
            if let Seed::Command(_) = config.parse_seed(contact)?
                && !config.join_commands
            {
                let text = "an exec: contact runs a command: set join_commands = true if only you choose the contacts";
                return Err(Error::new(Code::Invalid, text));
            }
        }
        let (mut known, mut sought) = (Vec::new(), Vec::new());
        for contact in contacts {
            match seeds::literal(contact) {
                Some(addr) => known.push(vec![addr]),
                None => sought.push(*contact),
            }
        }
        let deadline = wait.deadline();
        let (tx, rx) = oneshot::channel();
        let id = shared.call(|live, out, now| {
            let id = live.engine.join_by_name(now, &known, sought.len(), out)?;
            if wait != Wait::Now {
                live.pending.membership.add_join(id, tx);
            }
            Ok(id)
        })??;
        let search = shared.services.seeds.resolve_contacts(shared, id, known.len(), &sought);
        if wait == Wait::Now {
            return Ok(0);
        }
        let answered = match rx.receive(deadline).await {
            Ok(answered) => answered,
            Err(RecvTimeoutError::Disconnected) => return Err(shared.interrupted()),
            // Some contacts may have answered while others have not yet.
            Err(RecvTimeoutError::Timeout) => match shared.peek(|live| {
                live.pending.membership.remove_join(id);
                live.engine.joined(id)
            }) {
                Some(Some(Completion::Joined { answered, refused, .. })) => JoinResult { count: answered, refused },
                // The join has ended just now.
                Some(_) => rx.try_receive().unwrap_or_default(),
                None => return Err(shared.interrupted()),
            },
        };
        match answered {
            JoinResult { count: 0, refused: Some(text) } => Err(Error::new(Code::Refused, text)),
            JoinResult { count: 0, refused: None } => {
                let at = contacts.iter().map(|contact| redact(contact)).collect::<Vec<_>>().join(", ");
                if let Some(error) = search.error(&at) {
                    return Err(error);
                }
                let ours = shared.peek(|live| live.engine.address());
                let is_other = |ours: &SocketAddr| known.iter().flatten().all(|addr| addr.is_ipv4() != ours.is_ipv4());
                let other = ours.filter(|ours| known.len() == contacts.len() && is_other(ours));
                Err(Error::new(Code::Timeout, other.map_or_else(|| unanswered(&at), |ours| of_other_family(&at, ours))))
            }
            JoinResult { count, .. } => Ok(count),
        }
    }

    /// Waits until this node's initial view of the cluster is complete, which the SETTLED event also reports.
    ///
    /// In edition 2 this is the wait of [`join`](crate::runtime::join). In edition 1, a node whose seeds do not respond
    /// settles alone after `join_timeout`: check [`Node::members`], and the WARNING event that names the seeds.
    ///
    /// # Errors
    ///
    /// - `E_AUTH`: in edition 2, a seed closes its connections without an answer, as with a wrong key.
    /// - `E_REFUSED`: members rejected this node (see [`Node::refusal`]). It keeps retrying.
    /// - `E_TIMEOUT`: the view is not complete yet.
    /// - `E_CANCELED`: the node left or was stopped during the call.
    /// - `E_STATE`: the node has not started, or has already left.
    pub fn settled(&self, wait: Wait) -> Result<()> {
        block_on(self.settled_task(wait))
    }

    #[doc(hidden)]
    pub async fn settled_task(&self, wait: Wait) -> Result<()> {
        let requires_join = self.shared().config.lock().behaviour().requires_join;
        if requires_join { self.joined_task(wait).await } else { self.first_view_task(wait).await }
    }

    /// Waits until this node has a member table, or is the first member: one of its own seeds, with no sign of another.
    #[doc(hidden)]
    pub async fn joined_task(&self, wait: Wait) -> Result<()> {
        let (shared, began) = (self.shared(), clock::mono());
        let left = wait.deadline().map(|at| at.saturating_duration_since(clock::instant()));
        let arrival = Arrival { began, deadline: left.map(|left| began + left) };
        // Usually the verdict follows at once.
        match self.first_view_task(wait).await {
            Err(error) if !matches!(error.code, Code::Timeout | Code::Refused) => return Err(error),
            _ => {}
        }
        loop {
            let (dials, dial_error) = (*shared.io().dials.lock(), shared.services.dialer.last_failure());
            let verdict = shared.peek(|live| arrival.verdict(&live.engine, clock::mono(), dials, dial_error));
            match verdict.ok_or_else(|| shared.interrupted())? {
                Some(verdict) => return verdict,
                None => sleep(JOIN_POLL).await,
            }
        }
    }

    pub(crate) async fn first_view_task(&self, wait: Wait) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if shared.state() != NodeState::Running {
            return Err(shared.state_error());
        }
        let deadline = wait.deadline();
        let (tx, rx) = oneshot::channel();
        // Under the engine's lock, so that the state cannot change between the check and the wait.
        let begun = shared.peek(|live| match live.engine.settled() {
            Some(answer) => Err(answer),
            None => Ok(live.pending.membership.add_settler(tx)),
        });
        let id = match begun.ok_or_else(|| shared.state_error())? {
            Ok(id) => id,
            Err(answer) => return answer,
        };
        match rx.receive(deadline).await {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Disconnected) => Err(shared.interrupted()),
            Err(RecvTimeoutError::Timeout) => {
                shared.peek(|live| live.pending.membership.remove_settler(id));
                // The answer may have arrived just now. A refusal by one seed is not final, because another seed may
                // let the node in; but it is the best explanation so far.
                rx.try_receive().unwrap_or_else(|| {
                    Err(match refusal(shared) {
                        Some(text) => Error::new(Code::Refused, text),
                        None => Error::new(
                            Code::Timeout,
                            "the first view is not complete yet; the node keeps trying to join",
                        ),
                    })
                })
            }
        }
    }

    /// Returns why this node was last rejected: its name is in use, its `app_version` is too low, its `membership`
    /// differs, or an `on_join` handler rejected it. Returns `None` if it was never rejected, or has been admitted
    /// since.
    ///
    /// If a wait for members times out, report this reason instead of the timeout: waiting longer would not help.
    pub fn refusal(&self) -> Result<Option<String>> {
        self.shared().check()?;
        Ok(refusal(self.shared()))
    }

    /// Leaves the cluster gracefully, so that peers list this node as LEFT.
    ///
    /// The node first delivers the messages and broadcasts that it has accepted, and lets handlers finish their
    /// requests. For each open collection and log, it waits until a remaining replica has this node's writes, joining
    /// first if necessary, and logs a warning if there is no such replica. With `Wait::Now`, a LEAVE_DONE event reports
    /// completion.
    ///
    /// After `E_TIMEOUT` the node has still left, but messages or writes may be lost, or peers may declare it dead.
    pub fn leave(&self, wait: Wait) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        match shared.companion.get() {
            Some(worker) => worker.leave(shared, wait, &|| shared.leave(wait)),
            None => shared.leave(wait),
        }
    }

    /// Registers an admission handler, which decides whether a node may join through this one.
    ///
    /// Return `Err(reason)` to reject the joiner. Its `join` and `settled` then return `E_REFUSED` with the first 88
    /// bytes of the reason, and it gets a WARNING event. An empty reason becomes "refused by the application". All
    /// handlers must accept, and a panic counts as a rejection.
    ///
    /// - A joiner is a run that this node does not list. A restarted member is a joiner; one that returns from a
    ///   disconnection or a partition is not.
    /// - A node that joins through a member without a handler is listed here too, so register one on every seed. The
    ///   same applies to `app_version_min`.
    /// - A rejected joiner retries periodically, so the handler may see it more than once.
    /// - With `membership = partial`, the handler also runs when a member looks for more neighbours through this node.
    ///
    /// The handler runs with the other handlers, ahead of queued events. At most 256 joiners wait for it. A joiner that
    /// gets no verdict within its `join_timeout` retries, and is admitted then if it was accepted.
    /// [`Node::unsubscribe`] removes the handler and admits the joiners that are waiting.
    pub fn on_join(&self, f: JoinFn) -> Result<u64> {
        let id = self.add_handler(None, |callbacks, _| callbacks.judge_joiners(f))?;
        self.shared().update_validation();
        Ok(id)
    }

    /// Sets a discovery callback that supplies seeds in addition to the configured ones. `None` removes it.
    ///
    /// The node calls it whenever it contacts seeds: at startup, repeatedly while it is alone, and occasionally in a
    /// healthy cluster to heal partitions. It can therefore query a changing service registry.
    ///
    /// - It returns addresses in the syntax of [`Config::add_seed`](crate::Config::add_seed), which may include this
    ///   node's. The node contacts at most 64 at a time, and others next time.
    /// - It runs on a dedicated thread, one call at a time, and may block. A result that arrives after `join_timeout`
    ///   is still used, but [`Node::settled`] does not wait for it.
    /// - An `Err` or a panic is logged as a warning, counted in `names_unresolved`, and retried later.
    /// - [`Node::stop`] waits for a call in progress.
    ///
    /// Returns `E_STATE` if the node has left or stopped.
    pub fn on_seeds(&self, f: Option<SeedsFn>) -> Result<()> {
        let shared = self.check_not_ended()?;
        let (finders, is_set) = (&shared.delivery.callbacks.finders, f.is_some());
        let old = finders.set_seeds(f.map(Arc::new));
        let done = shared.set_seed_callback(is_set);
        let unused = if done.is_ok() { old } else { finders.set_seeds(old) };
        // Dropping it runs application code.
        let _ = shared.delivery.callbacks.beside(|| drop(unused));
        done
    }

    /// Sets a custom host name resolver. `None` restores the system's.
    ///
    /// `f` resolves the names in `bind`, `advertise`, seeds and the contacts of [`Node::join`]; `localhost` and numeric
    /// addresses bypass it. It runs on dedicated threads, at most 16 at a time, and may block. An `Err`, a panic or an
    /// empty list means that the name does not resolve: the node counts it in `names_unresolved` and retries later.
    /// [`Node::stop`] waits for calls in progress.
    ///
    /// Returns `E_STATE` if the node has stopped.
    pub fn on_resolve(&self, f: Option<ResolveFn>) -> Result<()> {
        let shared = self.check_not_ended()?;
        let old = shared.delivery.callbacks.finders.set_resolver(f.map(Arc::new));
        // Dropping it runs application code.
        let _ = shared.delivery.callbacks.beside(|| drop(old));
        Ok(())
    }
}

fn refusal(node: &Arc<Shared>) -> Option<String> {
    node.peek(|live| live.engine.refusal().map(String::from)).flatten()
}
