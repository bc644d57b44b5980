//! Runs the trials of a scenario, on all cores.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::report::Report;
use crate::scenario::Scenario;
use crate::trial::{self, Trial};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::sorted::sort_by_key;

/// How to run a scenario.
#[derive(Clone, Copy, Debug, Default)]
pub struct Run<'a> {
    /// The number of trials. `None` uses the scenario's.
    pub trials: Option<usize>,
    /// The seed of the first trial; each further trial adds 1. `None` uses the scenario's.
    pub seed: Option<u64>,
    /// The number of threads, or 0 for one per core. Without `std`, trials run on one thread.
    pub jobs: usize,
    /// Set this flag from another thread to cancel the run.
    pub stop: Option<&'a AtomicBool>,
    /// Counts completed trials.
    pub done: Option<&'a AtomicUsize>,
}

impl Scenario {
    /// Runs all trials. Returns `E_CANCELED` if `stop` was set, and the errors of [`Scenario::validate`].
    pub fn run(&self, run: &Run<'_>) -> Result<Report> {
        self.validate()?;
        let trials = run.trials.unwrap_or(self.trials);
        if trials == 0 {
            return Err(Error::new(Code::Invalid, "trials = 0: expected at least 1"));
        }
        let seed = run.seed.unwrap_or(self.seed);
        let never = AtomicBool::new(false);
        let stop = run.stop.unwrap_or(&never);
        let one = |t: usize| {
            let trial = trial::run(self, seed.wrapping_add(t as u64), stop).ok();
            if let Some(done) = run.done {
                done.fetch_add(usize::from(trial.is_some()), Ordering::Relaxed);
            }
            trial
        };
        let seen = in_parallel(trials, run.jobs, one);
        let Some(seen) = seen.into_iter().collect::<Option<Vec<Trial>>>() else {
            return Err(Error::new(Code::Canceled, "the run was stopped before all trials finished"));
        };
        Ok(Report::of(self, seed, seen))
    }
}

fn in_parallel<T: Send>(n: usize, jobs: usize, one: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    let jobs = (if jobs == 0 { cores } else { jobs }).min(n);
    if jobs <= 1 {
        return (0..n).map(one).collect();
    }
    let next = AtomicUsize::new(0);
    let work = || {
        let taken = core::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|t| *t < n);
        taken.map(|t| (t, one(t))).collect::<Vec<_>>()
    };
    let mut all: Vec<(usize, T)> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a trial does not panic")).collect()
    });
    sort_by_key(&mut all, |(t, _)| *t);
    all.into_iter().map(|(_, trial)| trial).collect()
}
