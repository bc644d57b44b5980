//! Copies the data from the slots of replicas that ended without a handover. Their last writes may exist nowhere else.

use std::sync::Arc;
use std::time::Duration;

use super::catalog::{Catalog, Scope};
use super::settings::Settings;
use super::slots::{Slot, Slots};
use super::{Latch, end_sibling, sibling_config, start_sibling};
use crate::node::handle::InternalHandle;
use crate::node::{Node, Shared};
use bruit_proto::error::Result;

/// How long one copy may take. Not derived.
pub(super) const COPY: Duration = Duration::from_secs(40);

/// How many slots a running worker loads at once. Chosen.
const TOGETHER: usize = 8;

/// A node that runs on another worker's slot, with all of its data open.
pub(super) struct Loaded {
    pub node: Node,
    pub catalog: Catalog,
    /// Shared, so that the caller can keep it beyond the node's end.
    pub slot: Arc<Slot>,
}

pub(super) struct Recovery<'a> {
    pub settings: &'a Settings,
    pub node: &'a Arc<Shared>,
    pub slot: &'a Slot,
    pub catalog: &'a Catalog,
    pub closed: &'a Latch,
}

/// What a running replica remembers between two checks.
#[derive(Default)]
pub(super) struct Suspects {
    orphans: Vec<u32>,
    /// The vacant slots that a worker found when it started alone.
    pub unchecked: Vec<u32>,
}

impl Loaded {
    /// Returns `None` if a worker has the slot.
    pub fn start(settings: &Settings, worker: &Arc<Shared>, number: u32) -> Result<Option<Loaded>> {
        let Some(slot) = Slots::of(&settings.directory).try_take(number)? else { return Ok(None) };
        let seed = InternalHandle::new(worker).address()?.to_string();
        let config = sibling_config(worker, &settings.member_name(number), &slot.data_dir(), &[seed])?;
        let node = start_sibling(worker, &config)?;
        let catalog = Catalog::open(node.shared(), &settings.directory, Scope::Data);
        let catalog = catalog.inspect_err(|_| _ = end_sibling(&node))?;
        Ok(Some(Loaded { node, catalog, slot: Arc::new(slot) }))
    }
}

impl Drop for Loaded {
    fn drop(&mut self) {
        // It has written nothing of its own.
        let _ = end_sibling(&self.node);
    }
}

impl Recovery<'_> {
    /// Fetches all that these slots have. Call it inside the gate.
    pub fn copy(&self, numbers: &[u32]) -> Result<()> {
        // They start together, because each may have to wait until the cluster has found its predecessor silent.
        let started = numbers.iter().map(|&number| Loaded::start(self.settings, self.node, number));
        for loaded in started.collect::<Result<Vec<_>>>()?.iter().flatten() {
            self.catalog.copy_from(&loaded.node.name(), COPY, self.closed)?;
            loaded.slot.mark_recovered()?;
        }
        if numbers.is_empty() || self.settings.is_alone {
            return Ok(());
        }
        self.slot.forget_former_names(&InternalHandle::new(self.node))
    }

    /// One round of the check in the background. Call it inside the gate. Returns whether nothing is left to copy.
    pub fn check(&self, suspects: &mut Suspects) -> Result<bool> {
        // A server usually replaces a dead worker before the next check, and the new one takes its slot.
        let before = std::mem::replace(&mut suspects.orphans, self.slot.orphans()?);
        self.copy(&Vec::from_iter(before.into_iter().filter(|it| suspects.orphans.contains(it)).take(TOGETHER)))?;
        if !suspects.orphans.is_empty() {
            return Ok(false);
        }
        // If the last worker was killed just after another had left or was recovered, its slot still counts that one
        // as a replica, and may lack its last writes. The counter does not name it, so each vacant slot is copied once.
        if suspects.unchecked.is_empty() || InternalHandle::new(self.node).stat("replicas_missing")? == 0 {
            return Ok(true);
        }
        let (vacant, count) = (self.slot.vacant()?, suspects.unchecked.len().min(TOGETHER));
        self.copy(&Vec::from_iter(suspects.unchecked.drain(..count).filter(|it| vacant.contains(it)))).map(|()| false)
    }
}
