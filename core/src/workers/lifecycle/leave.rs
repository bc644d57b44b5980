//! A worker's leave: it waits until another worker can take its data, and records the outcome.

use std::sync::Arc;
use std::time::Duration;

use super::super::catalog::{Catalog, DIGEST_KEY};
use super::super::saved_caches;
use super::super::settings::{Succession, TAG};
use super::super::slots::Slots;
use super::{Inner, STEP, other_workers};
use crate::node::Shared;
use crate::node::handle::InternalHandle;
use crate::types::{NodeState, Wait};
use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::Member;

/// How long the last worker waits for a successor, which has to import the application first. Not derived.
const SUCCESSOR: Duration = Duration::from_secs(10);

/// A server that has had no other worker process for this long is shutting down. Not derived.
const RESPAWN: Duration = Duration::from_secs(1);

impl Inner {
    pub(super) fn leave(&self, node: &Arc<Shared>, wait: Wait, leave: &dyn Fn() -> Result<()>) -> Result<()> {
        // A handler may call this during the start, or beside another leave.
        let turn = self.turn.try_lock().filter(|_| wait != Wait::Now && node.state() == NodeState::Running);
        let catalog = self.catalog().filter(|_| !self.has_lost_directory());
        let (Some(_turn), Some(catalog)) = (turn, catalog) else { return leave() };
        if let Err(error) = self.find_heir(node, &catalog) {
            self.held.lock().has_heir = false;
            let rest =
                if self.slot().is_some() { "; another worker will copy its last writes from its slot" } else { "" };
            if error.code != Code::Canceled {
                node.warn(format!("{}{rest}", error.text));
            }
        }
        self.retired.set();
        let is_last = self.is_last(node) || is_only_holder(node, &catalog) && self.proves_last(node);
        if is_last {
            node.peek(|live| live.engine.keep_ended_caches());
        }
        let left = leave();
        if let Err(error) = self.record_departure(node, is_last) {
            node.warn(error.text);
        }
        left
    }

    /// Waits until another worker has opened the whole catalog, because a leave hands data over only to those.
    fn find_heir(&self, node: &Arc<Shared>, catalog: &Catalog) -> Result<()> {
        let is_supervised = self.settings.succession() != Succession::Unsupervised;
        if let Some(voter) = self.voter() {
            // A server's last worker delays all requests, so it waits only for an application that uses locks.
            let has_company = || other_workers(node).is_ok_and(|it| !it.is_empty());
            voter.outlast_lease(node, || has_company() || is_supervised && voter.serves_locks(node));
        }
        self.await_turn(node, catalog)?;
        if is_supervised && is_only_holder(node, catalog) && !self.proves_last(node) {
            self.await_successor(node)?;
            self.await_turn(node, catalog)?;
        }
        let is_shared = || {
            let (digest, mut peers) = (catalog.scan()?, other_workers(node)?);
            peers.retain(|peer| self.is_on_this_machine(peer));
            let has_heir = peers.iter().any(|peer| peer.has(&format!("{DIGEST_KEY}={digest}")));
            self.held.lock().has_heir = has_heir;
            Ok(has_heir || peers.is_empty())
        };
        if !self.closed.poll(STEP, is_shared)? {
            return Err(Error::new(Code::Timeout, "no other worker has opened its collections, logs and caches"));
        }
        // A replica that leaves before it knows its replica set stores none, and its successor could confirm nothing
        // alone.
        catalog.wait_for_majority(clock::instant() + STEP)
    }

    /// Enters the gate. The worker that has just passed it may still be in the view, and must not be taken for an heir
    /// to the caches. Its address is no longer listed.
    fn await_turn(&self, node: &Arc<Shared>, catalog: &Catalog) -> Result<()> {
        self.enter_gate(node)?;
        let is_view_current = || {
            let (peers, listed) = (other_workers(node)?, self.listed_others(node)?);
            let is_listed = |peer: &Arc<Member>| listed.iter().any(|it| it.socket() == Some(peer.address));
            Ok(!has_entries(catalog) || peers.iter().filter(|peer| self.is_on_this_machine(peer)).all(is_listed))
        };
        self.closed.poll(STEP, is_view_current).map(drop)
    }

    fn is_on_this_machine(&self, worker: &Member) -> bool {
        worker.meta.get(TAG).is_some_and(|machine| **machine == *self.settings.machine.as_bytes())
    }

    /// Other members could outdate saved caches, and a reloading server stops its old workers before the new ones have
    /// started.
    fn await_successor(&self, node: &Arc<Shared>) -> Result<()> {
        self.gate.exit();
        let began = clock::instant();
        let mut expected = began;
        while other_workers(node)?.is_empty() && expected.elapsed() < RESPAWN && !self.closed.wait(RESPAWN / 10) {
            if began.elapsed() > SUCCESSOR {
                let cause = format!("no other worker has started its node in {} s", SUCCESSOR.as_secs());
                node.warn(format!("it drops its caches, because {cause}; start the node when the application loads"));
                break;
            }
            expected = if self.settings.succession() == Succession::Likely { clock::instant() } else { expected };
        }
        Ok(())
    }

    fn record_departure(&self, node: &Arc<Shared>, is_last: bool) -> Result<()> {
        let (directory, slot) = (&self.settings.directory, self.slot());
        let (entry, has_heir) = {
            let held = &mut *self.held.lock();
            (held.entry.take(), held.has_heir)
        };
        drop(entry);
        // Without the mark, the slot counts as crashed, so it is reused or copied.
        if let Some(slot) = &slot
            && (has_heir && InternalHandle::new(node).stat("hand_overs_failed")? == 0 || slot.is_only_one_in_use()?)
        {
            slot.mark_departed()?;
        }
        let mut saved = Ok(());
        if let Some(last_departure) = Slots::of(directory).last_departure()?.filter(|_| is_last) {
            saved = saved_caches::save(node, directory, last_departure);
            // A worker may have started without the gate.
            if saved_caches::exist(directory) && !self.proves_last(node) {
                saved_caches::discard(directory)?;
            }
        }
        // A replica keeps the gate until its stop has freed the slot.
        if slot.is_none() {
            self.gate.exit();
        }
        saved.map_err(|error| Error { text: format!("its caches are lost: {}", error.text), ..error })
    }
}

/// Whether this worker has cache entries, and no other worker to give them to.
fn is_only_holder(node: &Arc<Shared>, catalog: &Catalog) -> bool {
    other_workers(node).is_ok_and(|others| others.is_empty()) && has_entries(catalog)
}

fn has_entries(catalog: &Catalog) -> bool {
    catalog.caches().iter().any(|cache| cache.stats().is_ok_and(|stats| stats.entries > 0))
}
