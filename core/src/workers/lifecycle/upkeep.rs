//! What a running worker does in the background: it follows the catalog, and looks after the slots.

use std::sync::Arc;
use std::time::Duration;

use super::super::catalog::{Catalog, DIGEST_KEY};
use super::super::recovery::{Recovery, Suspects};
use super::super::{conversion, directory, log_error};
use super::{COMMAND_KEY, Command, Inner, other_workers};
use crate::node::Shared;
use crate::node::services::Companion;
use bruit_os::{clock, spawn};
use bruit_proto::error::{Code, Error, Result};

/// The interval of both checks. A worker that adds to the catalog changes its metadata, which starts a scan at once.
const CHECK: Duration = Duration::from_secs(1);

/// The gap between two checks that shows a suspension, and the pause after a failed copy. Neither is derived.
const SUSPENSION: Duration = Duration::from_millis(2500);
const RETRY: Duration = Duration::from_secs(30);

impl Inner {
    /// The threads vacate the directory once the node has stopped.
    pub(super) fn begin_upkeep(self: &Arc<Self>, node: &Arc<Shared>, suspects: Suspects) -> Result<()> {
        let catalog = self.catalog().expect("the start has opened it");
        let (own, node) = (self.clone(), node.clone());
        let run = move || {
            let slots = own.spawn_slot_keeper(&node, &catalog, suspects);
            own.follow_catalog(&node, &catalog);
            drop(catalog);
            own.closed.wait(Duration::MAX);
            slots.into_iter().for_each(|thread| _ = spawn::join(thread));
            // A leave that the stop has interrupted may still be writing.
            let _turn = own.turn.lock();
            own.vacate(true);
        };
        spawn::spawn("bruit-worker", run).map(drop).map_err(|e| Error::io("cannot start a thread", &e))
    }

    fn follow_catalog(&self, node: &Arc<Shared>, catalog: &Catalog) {
        let (mut version, mut checked, mut reported) = (0, clock::mono(), String::new());
        while !self.retired.wait_for_view(node, version, CHECK) {
            if self.has_lost_directory() {
                return self.abandon_directory(node);
            }
            version = node.view_version();
            let was_suspended = clock::mono().since(std::mem::replace(&mut checked, clock::mono())) > SUSPENSION;
            let rejoined = if was_suspended { self.rejoin(node) } else { Ok(()) };
            if let Err(Error { text, .. }) =
                rejoined.and_then(|()| catalog.scan()).and_then(|_| self.review_command(node))
                && text != reported
                && !self.retired.is_set()
                && node.state() == crate::types::NodeState::Running
            {
                log_error(node, format!("cannot follow the catalog in {}: {text}", self.settings.directory.display()));
                reported = text;
            }
        }
    }

    /// New workers may create a directory at the same path, which neither this one nor its voter must touch.
    fn abandon_directory(&self, node: &Arc<Shared>) {
        self.retired.set();
        self.voter().inspect(|voter| voter.close());
        let text = format!(
            "{} has been deleted, emptied or moved, so these workers cannot store data, and new ones cannot find them; \
             stop all of them, and restore the directory if you need its data",
            self.settings.directory.display()
        );
        // Nothing can serve such a client again, and its caches would be stale beside those of new workers.
        if self.settings.is_alone && self.slot().is_none() { node.fail_with(&text) } else { log_error(node, text) }
    }

    fn review_command(&self, node: &Arc<Shared>) -> Result<()> {
        if *self.command.lock() == Command::Alone
            && other_workers(node)?.iter().any(|worker| worker.has(DIGEST_KEY) && !worker.has(COMMAND_KEY))
        {
            self.set_command(node, |command| (command == Command::Alone).then_some(Command::Standby));
        }
        Ok(())
    }

    /// A copy can take long, so it has a thread of its own.
    fn spawn_slot_keeper(
        self: &Arc<Self>,
        node: &Arc<Shared>,
        catalog: &Arc<Catalog>,
        mut suspects: Suspects,
    ) -> Option<std::thread::JoinHandle<()>> {
        let has_slots = |own: &Inner| !conversion::is_new(&own.settings.directory);
        let (own, same, catalog) = (self.clone(), node.clone(), catalog.clone());
        let run = move || {
            let mut pause = CHECK;
            while has_slots(&own) && !own.retired.wait(std::mem::replace(&mut pause, CHECK)) {
                match own.check_slots(&same, &catalog, &mut suspects) {
                    Err(error) if error.code != Code::Canceled && !own.retired.is_set() && has_slots(&own) => {
                        let directory = own.settings.directory.display();
                        log_error(&same, format!("cannot copy the data of a slot in {directory}: {}", error.text));
                        pause = RETRY;
                    }
                    _ => {}
                }
            }
        };
        let thread = has_slots(self).then(|| spawn::spawn("bruit-slots", run))?;
        thread.inspect_err(|e| log_error(node, format!("cannot start the thread that recovers slots: {e}"))).ok()
    }

    fn check_slots(&self, node: &Arc<Shared>, catalog: &Catalog, suspects: &mut Suspects) -> Result<()> {
        let (settings, closed) = (&self.settings, &self.retired);
        let Some(slot) = self.slot() else {
            // A command may end at any moment, and is meant to hold nothing.
            return if settings.options.is_command {
                Ok(())
            } else {
                conversion::import(settings, node, catalog, closed)
            };
        };
        // A removed directory must not come back.
        let gate = if slot.path().exists() { directory::try_lock(&self.gate.path)? } else { None };
        let is_whole = gate.is_some() && Recovery { settings, node, slot: &slot, catalog, closed }.check(suspects)?;
        if is_whole && node.config.lock().behaviour().converts_workers {
            conversion::advance(settings, node, catalog)?;
        }
        Ok(())
    }
}
