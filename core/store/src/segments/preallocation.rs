//! Fills the next segment with zeros in the background, so that an append's fsync writes no metadata.
//!
//! The file grows in steps. An append that needs it early waits only for the current step, and gets a shorter segment.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crossbeam_channel::Receiver;

use bruit_base::storage::files::{File, Files};
use bruit_log::store::Stored;

/// An fsync of another file can wait for all zeros that are being flushed, so a step is small.
pub(super) const STEP: u64 = 1 << 20;

/// A file's length, and the file.
type Filled = (u64, Arc<dyn File>);

pub(super) struct Preallocation {
    /// The intended length.
    pub len: u64,
    /// The length at which the filling stops.
    goal: Arc<AtomicU64>,
    done: Receiver<Stored<Filled>>,
}

impl Preallocation {
    pub fn start(files: &Arc<dyn Files>, name: String, len: u64) -> Preallocation {
        let ((result, done), goal) = (crossbeam_channel::bounded(1), Arc::new(AtomicU64::new(len)));
        let (own_files, own_goal) = (files.clone(), goal.clone());
        files.aside(Box::new(move || {
            // After an error the file is removed, to free its space.
            let filled = fill(&*own_files, &name, len, &own_goal).inspect_err(|_| _ = own_files.remove(&name));
            // Drop before sending: the receiver may close the store and reopen it at once.
            drop(own_files);
            let _ = result.send(filled);
        }));
        Preallocation { len, goal, done }
    }

    /// Stops the filling once the file has `needed` bytes, and waits for that. Returns `None` after an error.
    pub fn finish(self, needed: u64) -> Option<Filled> {
        self.goal.store(needed, Relaxed);
        self.done.recv().ok()?.ok()
    }
}

fn fill(files: &dyn Files, name: &str, len: u64, goal: &AtomicU64) -> Stored<Filled> {
    let mut filled = len.min(STEP);
    let (file, zeros) = (files.create(name, filled)?, vec![0; (len - filled).min(STEP) as usize]);
    while filled < len.min(goal.load(Relaxed)) {
        let step = (len - filled).min(STEP);
        file.write_at(filled, &zeros[..step as usize])?;
        file.sync()?;
        filled += step;
    }
    Ok((filled, file))
}
