//! The states of a node, the checks with which each call begins, and what a node knows with or without an engine.
//!
//! ```text
//! NEW ──start──▶ RUNNING ──leave──▶ LEAVING ──▶ LEFT
//!  │                └──────────┬────────┴─────────┘
//!  └──────────stop────────────▶ STOPPED          a panic under the engine's lock: FAILED, until stop
//! ```

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::*;

use super::Shared;
use crate::delivery::watch::WatchQueue;
use crate::types::NodeState;
use bruit_os::anchor::Anchor;
use bruit_os::fork::forked;
use bruit_proto::config::Seed;
use bruit_proto::engine::Counters;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::view::View;

impl Shared {
    pub fn state(&self) -> NodeState {
        match self.state.load(Acquire) {
            1 => NodeState::Running,
            2 => NodeState::Leaving,
            3 => NodeState::Left,
            4 => NodeState::Stopped,
            5 => NodeState::Failed,
            _ => NodeState::New,
        }
    }

    /// Call it after you have registered a watch. A stop closes only those that were registered before it.
    pub fn close_if_stopped(&self, queue: &WatchQueue) {
        if self.state() == NodeState::Stopped {
            queue.close();
        }
    }

    /// STOPPED is final: a stop may happen while the results of a turn are being carried out.
    pub(super) fn set_state(&self, new: NodeState) {
        let stays = |old| (old != NodeState::Stopped as i32).then_some(new as i32);
        let _ = self.state.try_update(AcqRel, Acquire, stays);
        self.services.replicas.on_state_change();
    }

    /// Returns whether this is a forked child of the process that started the node.
    pub fn is_forked(&self) -> bool {
        self.born.elsewhere() || self.runtime.is_forked()
    }

    /// Returns `E_FORKED` in a forked child. Call it before taking any lock.
    pub fn check(&self) -> Result<()> {
        if self.is_forked() { Err(forked()) } else { Ok(()) }
    }

    pub fn check_manual(&self) -> Result<()> {
        self.check()?;
        if self.delivery.is_manual {
            Ok(())
        } else {
            Err(Error::new(Code::State, "the node dispatches on its own thread; set dispatch = manual for this"))
        }
    }

    pub fn check_not_in_callback(&self) -> Result<()> {
        if self.delivery.callbacks.inside() {
            Err(Error::new(
                Code::Deadlock,
                "called in a callback of the same node, which would deadlock; call it from another thread",
            ))
        } else {
            Ok(())
        }
    }

    /// Returns the error for a call that needs a running engine.
    pub fn state_error(&self) -> Error {
        match self.state() {
            NodeState::Failed => {
                let cause = self.failure.get().map(|text| format!(". Cause: {text}")).unwrap_or_default();
                Error::new(Code::Failed, format!("the node has failed; stop it and make a new one{cause}"))
            }
            NodeState::New => Error::new(Code::State, "the node is not started"),
            NodeState::Stopped => Error::new(Code::State, "the node is stopped"),
            _ if !self.delivery.callbacks.is_open() => Error::new(Code::State, "the node is stopping"),
            NodeState::Leaving => Error::new(Code::State, "not possible while the node is leaving"),
            NodeState::Left => Error::new(Code::State, "not possible after the node has left"),
            _ => Error::new(Code::State, "not possible while the node is running"),
        }
    }

    /// Returns the error for a call whose node ended while it waited.
    pub fn interrupted(&self) -> Error {
        match self.state() {
            _ if self.is_forked() => forked(),
            NodeState::Failed => self.state_error(),
            NodeState::Leaving | NodeState::Left => Error::new(Code::Canceled, "the node has left during the call"),
            _ => Error::new(Code::Canceled, "the node was stopped during the call"),
        }
    }

    pub fn name(&self) -> NodeName {
        self.started.get().map_or(&self.first_name, |s| &s.name).clone()
    }

    pub(super) fn anchor_paths(&self) {
        let config = self.config.lock().clone();
        let seeds = config.seeds.iter().filter_map(|seed| match Seed::parse(seed) {
            Ok(Seed::File(path)) => Some(path),
            _ => None,
        });
        let certificates = [&*config.websocket_ca, &config.websocket_cert, &config.http_cert];
        let paths = [".", &config.data_dir, &config.identity].into_iter().chain(certificates).chain(seeds);
        *self.anchors.lock() =
            paths.filter(|path| !path.is_empty()).map(|path| (path.into(), Anchor::new(path))).collect();
    }

    /// Interprets a configured path as at the start, although the program may have called `chdir` or `chroot` since.
    pub fn locate(&self, path: &str) -> PathBuf {
        let anchor = self.anchors.lock().iter().find(|(known, _)| known == path).map(|(_, anchor)| anchor.clone());
        anchor.and_then(|anchor| anchor.resolve().ok()).unwrap_or_else(|| path.into())
    }

    /// The address that the node advertised at its start.
    pub fn first_address(&self) -> Option<SocketAddr> {
        Some(self.started.get()?.address)
    }

    /// Returns the advertised address, or `None` before the start.
    pub fn address(self: &Arc<Self>) -> Option<SocketAddr> {
        let first = self.started.get()?.address;
        // The engine tracks changes of the address, but not the zone of a link-local one.
        let now = self.peek(|live| live.engine.address()).unwrap_or(first);
        Some(if (now.ip(), now.port()) == (first.ip(), first.port()) { first } else { now })
    }

    pub fn view_version(&self) -> u64 {
        self.version.load(Acquire)
    }

    /// Returns the final view of an engine that has ended.
    pub fn last_view(&self) -> Option<Arc<View>> {
        self.last.lock().view.clone()
    }

    /// Returns the engine's counters, which outlive it.
    pub fn engine_counters(self: &Arc<Self>) -> Counters {
        let counters = self.peek(|live| live.engine.counters());
        counters.unwrap_or_else(|| self.last.lock().counters.as_deref().cloned().unwrap_or_default())
    }
}
