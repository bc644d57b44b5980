//! The handle of a partitioned [cache](bruit_proto::cache), and its calls in progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Instant;

use crossbeam_channel::RecvTimeoutError;

use super::completion::{Completion, Done};
use crate::delivery::cancel_check;
use crate::delivery::{oneshot, task};
use crate::node::replicas::check_running;
use crate::node::services::{Opening, What};
use crate::node::{Node, Shared};
use crate::pending::caches::Outcomes;
use crate::types::Wait;
use bruit_os::{clock, interfaces};
use bruit_proto::cache::{Settings, Stats};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::opening::{cache_id, check_name};
use bruit_proto::outbox;
use bruit_proto::time::Duration;
use bruit_proto::wire::cache::{Action, Operation, Outcome, Value};

/// A cache that is partitioned over the members that have it open. A read may miss, but returns no stale value unless
/// the network is partitioned. Clones share one handle, which closes when the last of them is dropped.
///
/// ```no_run
/// # use std::time::Duration;
/// # use bruit_core::runtime::{Node, Wait};
/// # fn f(node: Node) -> bruit_core::Result<()> {
/// let (pages, wait) = (node.cache("pages")?, Wait::For(Duration::from_secs(10)));
/// pages.set(b"/home", b"<html>", Some(Duration::from_secs(60)), wait)?;
/// let page = pages.get(b"/home", wait)?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Cache(Arc<Handle>);

struct Handle {
    node: Arc<Shared>,
    id: CollectionId,
    name: String,
    is_closed: AtomicBool,
}

/// Operations that have been sent to their owners. Dropping it stops their retries, but they may still be applied.
#[must_use = "dropping it cancels the call"]
pub struct CacheCall {
    cache: Cache,
    /// `None` once the outcomes are taken.
    state: Option<State>,
}

enum State {
    Finished(Outcomes),
    Running(u64, oneshot::Receiver<Outcomes>),
}

impl Node {
    /// Opens a cache with this node's `cache_bytes` and `cache_copies`, or as it is already open.
    pub fn cache(&self, name: &str) -> Result<Cache> {
        self.cache_with(name, None)
    }

    /// Like [`Node::cache`], with the `cache_bytes` and `cache_copies` that are set in `options`.
    ///
    /// # Errors
    ///
    /// Besides those of [`Node::collection`]: `E_STATE` if it is open with other values, and `E_REFUSED` on a read-only
    /// member.
    pub fn cache_with(&self, name: &str, options: Option<&Config>) -> Result<Cache> {
        self.open(Opening { name, what: What::Cache, options }, |options| self.open_cache(name, options))
    }

    fn open_cache(&self, name: &str, options: Option<&Config>) -> Result<Cache> {
        let (node, id) = (self.shared().clone(), cache_id(name));
        check_running(&node).and_then(|()| check_name("cache", name))?;
        node.optional.require("caches")?;
        node.mark_process();
        let mut defaults = node.config.lock().for_cache(None)?;
        if let Some(open) = node.peek(|live| live.engine.cache_settings(id)).flatten() {
            (defaults.cache_bytes, defaults.cache_copies) = (open.max_bytes, open.copies);
        }
        let merged = defaults.for_cache(options)?;
        let settings = Settings { max_bytes: merged.cache_bytes, copies: merged.cache_copies };
        // A simulated run must not depend on its host.
        let machine = node.process().is_none().then(interfaces::machine_id);
        node.call(|live, out, now| {
            machine.iter().for_each(|machine| live.engine.set_machine(machine));
            live.engine.open_cache(now, id, name, settings, out)
        })?
        .map_err(|e| named(name, &e))?;
        Ok(Cache(Arc::new(Handle { node, id, name: name.into(), is_closed: AtomicBool::new(false) })))
    }
}

impl Cache {
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns a key's value, or `None` for a miss.
    pub fn get(&self, key: &[u8], wait: Wait) -> Result<Option<Value>> {
        self.run(key, Action::Get, &[], wait).map(|outcome| outcome.ok.then_some(outcome.value))
    }

    pub fn set(&self, key: &[u8], value: &[u8], ttl: Option<Duration>, wait: Wait) -> Result<()> {
        self.run(key, Action::Set { ttl, if_version: None }, value, wait).map(drop)
    }

    /// Stores a value unless the key exists. Returns whether it did.
    pub fn add(&self, key: &[u8], value: &[u8], ttl: Option<Duration>, wait: Wait) -> Result<bool> {
        Ok(self.run(key, Action::Set { ttl, if_version: Some(0) }, value, wait)?.ok)
    }

    /// Adds to a decimal integer, and returns the sum. A missing key starts at 0, and gets `ttl`.
    pub fn incr(&self, key: &[u8], by: i64, ttl: Option<Duration>, wait: Wait) -> Result<i64> {
        Ok(self.run(key, Action::Incr { by, ttl, create: true }, &[], wait)?.number)
    }

    /// Replaces a key's TTL. Returns whether the key exists.
    pub fn touch(&self, key: &[u8], ttl: Option<Duration>, wait: Wait) -> Result<bool> {
        Ok(self.run(key, Action::Touch { ttl }, &[], wait)?.ok)
    }

    /// Returns whether the key existed.
    pub fn delete(&self, key: &[u8], wait: Wait) -> Result<bool> {
        Ok(self.run(key, Action::Delete { if_version: None }, &[], wait)?.ok)
    }

    /// Runs any one operation, such as a compare-and-set or a rate limit. See [`Cache::begin`] for the errors.
    pub fn run(&self, key: &[u8], action: Action, value: &[u8], wait: Wait) -> Result<Outcome> {
        Ok(self.begin(vec![Operation::new(key, action, value)])?.wait(wait)?.swap_remove(0))
    }

    /// Sends operations to their owners, without blocking. They run concurrently and are not atomic together: after an
    /// error of one, the others may have been applied.
    ///
    /// # Errors
    ///
    /// This call, or the wait for it, fails with:
    ///
    /// - `E_TOO_BIG`: a key exceeds 4 KiB, or a value exceeds 16 MiB or half of its owner's or backup's `cache_bytes`.
    /// - `E_INVALID`: an entry is not the integer or rate limit that the operation needs, or a sum overflows.
    /// - `E_TIMEOUT`, `E_UNREACHABLE`, `E_CANCELED`: the outcome is unknown.
    /// - `E_STATE`: the handle is closed, or the node is not running.
    pub fn begin(&self, operations: Vec<Operation>) -> Result<CacheCall> {
        self.call(Some(operations))
    }

    /// Removes all entries, on all members.
    pub fn clear(&self, wait: Wait) -> Result<()> {
        self.begin_clear()?.wait(wait).map(drop)
    }

    /// Like [`Cache::clear`], without blocking.
    pub fn begin_clear(&self) -> Result<CacheCall> {
        self.call(None)
    }

    /// Returns the statistics of this member's part.
    pub fn stats(&self) -> Result<Stats> {
        let node = self.check()?;
        node.peek(|live| live.engine.cache_stats(self.0.id)).flatten().ok_or_else(|| node.state_error())
    }

    /// Closes this handle, without blocking. After the node's last one, other members take over its entries.
    pub fn close(&self) {
        self.0.close();
    }

    #[doc(hidden)]
    pub fn completion(&self, done: impl Into<Done>) -> Result<Completion> {
        Completion::new(&self.0.node, done.into())
    }

    fn call(&self, operations: Option<Vec<Operation>>) -> Result<CacheCall> {
        let state = self.check()?.call(|live, out, now| {
            let call = live.engine.call_cache(now, self.0.id, operations, out).map_err(|e| named(self.name(), &e))?;
            // This member often is the owner.
            Ok(
                match out
                    .completions
                    .pop_if(|last| matches!(last, outbox::Completion::Cached { id, .. } if *id == call))
                {
                    Some(outbox::Completion::Cached { outcomes, .. }) => State::Finished(outcomes),
                    _ => State::Running(call, live.pending.caches.add(call)),
                },
            )
        })?;
        state.map(|state| CacheCall { cache: self.clone(), state: Some(state) })
    }

    fn check(&self) -> Result<&Arc<Shared>> {
        self.0.node.check()?;
        match self.0.is_closed.load(SeqCst) {
            true => Err(Error::new(Code::State, format!("cache {:?} is closed; nothing changed", self.name()))),
            false => Ok(&self.0.node),
        }
    }
}

impl CacheCall {
    /// Blocks until each operation has its outcome.
    pub fn wait(mut self, wait: Wait) -> Outcomes {
        let outcomes = cancel_check::sleep(wait.deadline(), |until| self.wait_until(until))?;
        outcomes.unwrap_or_else(|| task::block_on(self.finish_task(Some(clock::instant()))))
    }

    /// Async form of [`CacheCall::wait`], for any executor. Use your executor's timeout.
    pub async fn wait_async(self) -> Outcomes {
        self.finish_task(None).await
    }

    /// Blocks, and returns `None` if the call is still running at the deadline.
    #[doc(hidden)]
    pub fn wait_until(&mut self, deadline: Option<Instant>) -> Option<Outcomes> {
        let received = match &self.state {
            Some(State::Running(_, receiver)) => {
                self.cache.0.node.attend_answer(receiver, deadline).unwrap_or_else(|e| Ok(Err(e)))
            }
            _ => return Some(self.take(None)),
        };
        (!matches!(received, Err(RecvTimeoutError::Timeout))).then(|| self.take(received.ok()))
    }

    #[doc(hidden)]
    pub async fn finish_task(mut self, deadline: Option<Instant>) -> Outcomes {
        let Some(State::Running(_, receiver)) = &self.state else { return self.take(None) };
        let received = match receiver.receive(deadline).await {
            Err(RecvTimeoutError::Timeout) => match self.cancel() {
                Some(timeout) => Ok(Err(timeout)),
                None => receiver.receive(None).await,
            },
            received => received,
        };
        self.take(received.ok())
    }

    fn take(&mut self, received: Option<Outcomes>) -> Outcomes {
        if matches!(received, Some(Err(Error { code: Code::Canceled, .. }))) {
            self.cancel();
        }
        let outcomes = if let Some(State::Finished(outcomes)) = self.state.take() { Some(outcomes) } else { received };
        outcomes.ok_or_else(|| self.cache.0.node.interrupted())?.map_err(|e| named(self.cache.name(), &e))
    }

    /// Returns the error for a timeout, or `None` if the call has just ended.
    fn cancel(&self) -> Option<Error> {
        let (Some(State::Running(call, _)), Handle { node, id, .. }) = (&self.state, &*self.cache.0) else {
            return None;
        };
        if let Err(forked) = node.check() {
            return Some(forked);
        }
        node.call(|live, _, now| {
            live.pending.caches.remove(*call).then(|| live.engine.cancel_cache_call(now, *id, *call))
        })
        .ok()?
    }
}

impl Drop for CacheCall {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Handle {
    fn close(&self) {
        if !self.is_closed.swap(true, SeqCst) && self.node.check().is_ok() {
            // An error means that the node has stopped.
            let _ = self.node.call(|live, out, now| live.engine.close_cache(now, self.id, out));
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Cache").field(&self.name()).finish()
    }
}

fn named(name: &str, error: &Error) -> Error {
    Error::new(error.code, format!("cache {name:?}: {}", error.text))
}
