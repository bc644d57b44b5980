//! The configured seeds, and the application's discovery callback.

use std::net::SocketAddr;
use std::sync::Arc;

use super::super::{Node, Shared};
use super::search::{Search, Wish};
use crate::delivery::finders::SeedsFn;
use crate::types::NodeState;
use bruit_os::address::Target;
use bruit_proto::config::{Config, REMEMBERED, SEED_FUNCTION, Seed};
use bruit_proto::error::Result;

impl Node {
    /// Sets a discovery callback that supplies seeds in addition to the configured ones. `None` removes it.
    ///
    /// The node calls it whenever it contacts seeds: at startup, repeatedly while it is alone, and occasionally in a
    /// healthy cluster to heal partitions. It can therefore query a changing service registry.
    ///
    /// - It returns addresses in the syntax of [`Config::add_seed`], which may include this node's. The node contacts
    ///   at most 64 at a time, and others next time.
    /// - It runs on a dedicated thread, one call at a time, and may block. A result that arrives after `join_timeout`
    ///   is still used, but [`Node::settled`] does not wait for it.
    /// - An `Err` or a panic is logged as a warning, counted in `names_unresolved`, and retried later.
    /// - [`Node::stop`] waits for a call in progress.
    ///
    /// Returns `E_STATE` if the node has left or stopped.
    pub fn on_seeds(&self, f: Option<SeedsFn>) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if matches!(shared.state(), NodeState::Stopped | NodeState::Failed) {
            return Err(shared.why_not());
        }
        let (finders, is_there) = (&shared.callbacks.finders, f.is_some());
        let old = finders.set_seeds(f.map(Arc::new));
        let mut config = Config::clone(&shared.config.lock());
        config.seeds.retain(|seed| seed != SEED_FUNCTION);
        // A new configuration keeps the function of the old one.
        *shared.config.lock() = Arc::new(config.clone());
        config.seeds.extend(is_there.then(|| SEED_FUNCTION.into()));
        let keys = shared.keys.lock().clone();
        let (unused, done) = match self.reconfigure(config, keys) {
            Ok(_) => (old, Ok(())),
            Err(e) => (finders.set_seeds(old), Err(e)),
        };
        // Dropping it runs code of the application.
        let _ = shared.callbacks.beside(|| drop(unused));
        done
    }
}

impl Shared {
    /// Returns the seeds that are literal addresses. The others are sought, and their addresses follow.
    pub(in super::super) fn resolve_seeds(self: &Arc<Self>, seeds: &[usize]) -> Vec<(String, Vec<SocketAddr>)> {
        let config = self.config.lock().clone();
        let mut known = Vec::new();
        // A new configuration may have removed seeds in the meantime.
        for seed in seeds.iter().filter_map(|&seed| config.seeds.get(seed)) {
            if seed == REMEMBERED {
                known.push((seed.clone(), self.remembered.members()));
                continue;
            }
            if let Some(addr) = literal(seed) {
                known.push((seed.clone(), vec![addr]));
                continue;
            }
            // Otherwise the last search for this seed still runs.
            if self.asked.lock().insert(seed.clone()) {
                let search = Search::new(self, seed, Wish::Seed);
                match &**seed {
                    SEED_FUNCTION => self.ask_for_seeds(&search),
                    _ => self.seek(search, seed),
                }
            }
        }
        known
    }

    /// Has the application's function called, on a thread of its own.
    fn ask_for_seeds(self: &Arc<Self>, search: &Arc<Search>) {
        let Some(f) = self.callbacks.finders.seeds() else { return };
        let (node, part) = (self.clone(), search.clone());
        let call = move || {
            // The function is dropped here if it was replaced meanwhile.
            match node.callbacks.beside(move || f()) {
                Ok(Ok(listed)) => node.take_listed(&part, listed.into_iter().map(|seed| (None, seed)).collect()),
                Ok(Err(why)) => part.failed(&why),
                Err(panic) => part.failed(&format!("a panic: {panic}")),
            }
        };
        if let Err(e) = self.callbacks.finders.run(call) {
            search.failed(&e.to_string());
        }
    }
}

/// The address, if the seed is one and needs no search.
pub(super) fn literal(seed: &str) -> Option<SocketAddr> {
    match (Seed::parse(seed), Target::contact(seed)) {
        (Ok(Seed::Address(_)), Ok(Target::Literal(addr))) => Some(addr),
        _ => None,
    }
}
