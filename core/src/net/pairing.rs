//! With the `identity` option, verifies the signatures in member records and learns other runs' keys. Both take about
//! 50 us per run, so they happen outside the engine's lock.

use std::sync::atomic::{AtomicBool, Ordering::*};

use bruit_os::lock::Mutex;
use bruit_proto::engine::Engine;
use bruit_proto::id::RunId;
use bruit_proto::wire::certificate::Role;
use bruit_proto::wire::identity::{Unproven, Verifier};

/// A run's public key, and its rights.
pub(crate) type RunKey = ([u8; 32], Role);

pub(crate) struct Pairing {
    verifier: Mutex<Verifier>,
    /// Runs that were listed, with their public keys, or are listed no more. The envelope has yet to learn of them.
    listed: Mutex<Vec<(RunId, Option<RunKey>)>>,
    has_listed: AtomicBool,
}

impl Pairing {
    pub(crate) fn new(verifier: Verifier) -> Pairing {
        Pairing { verifier: Mutex::new(verifier), listed: Mutex::default(), has_listed: AtomicBool::new(false) }
    }

    /// Finds the records and broadcasts in these frames that fail verification.
    pub(crate) fn find_unproven(&self, frames: &[u8], unproven: &mut Vec<Unproven>) {
        self.verifier.lock().find_unproven(frames, unproven);
    }

    /// Called under the engine's lock.
    pub(crate) fn note(&self, engine: &Engine, runs: &[(RunId, bool)]) {
        if !runs.is_empty() {
            let key = |&(run, is_listed): &(RunId, bool)| {
                (run, engine.run_key(run).zip(engine.role_of(run)).filter(|_| is_listed))
            };
            self.listed.lock().extend(runs.iter().map(key));
            self.has_listed.store(true, Release);
        }
    }

    /// Passes on what was noted. A thread that seals at the same time waits until all of it is known.
    #[inline]
    pub(crate) fn learn(&self, each: impl FnMut((RunId, Option<RunKey>))) {
        if self.has_listed.load(Acquire) {
            let mut listed = self.listed.lock();
            listed.drain(..).for_each(each);
            self.has_listed.store(false, Release);
        }
    }
}
