//! Schedules, and periodic jobs whose runs Python performs.

use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use bruit_core::error::Code;
use bruit_core::runtime::{self, UtcOffset};
use pyo3::prelude::*;

use crate::errors::{OrRaise, error};
use crate::finalization::protect_thread;
use crate::node::Node;
use crate::owner::Owned;
use crate::pending::Pending;

#[pyclass(frozen, module = "bruit._native")]
pub struct Schedule(runtime::Schedule);

/// Empty while `next` is running.
#[pyclass(frozen, module = "bruit._native")]
pub struct PeriodicJob(Owned<Arc<Mutex<Option<runtime::PeriodicJob>>>>);

#[pymethods]
impl Schedule {
    #[staticmethod]
    fn every(interval: f64, at: f64) -> PyResult<Schedule> {
        runtime::Schedule::every(duration(interval)?, duration(at)?).map(Schedule).or_raise()
    }

    /// `offset` maps a Unix time to the seconds that the zone is ahead of UTC. None is UTC.
    #[staticmethod]
    #[pyo3(signature = (expression, offset))]
    fn cron(expression: &str, offset: Option<Py<PyAny>>) -> PyResult<Schedule> {
        let last = AtomicI32::new(0);
        let zone: UtcOffset = Arc::new(move |at| {
            protect_thread();
            let ask = |offset: &Py<PyAny>| Python::try_attach(|py| offset.call1(py, (at,)).ok()?.extract(py).ok())?;
            // It fails only beyond Python's years, and while the interpreter exits.
            offset.as_ref().and_then(ask).inspect(|&found| last.store(found, Relaxed)).unwrap_or(last.load(Relaxed))
        });
        runtime::Schedule::cron_with(expression, zone).map(Schedule).or_raise()
    }

    /// In Unix seconds.
    fn next_after(&self, time: f64) -> PyResult<Option<f64>> {
        let next = self.0.next_after(SystemTime::UNIX_EPOCH + duration(time)?);
        Ok(next.and_then(|next| next.duration_since(SystemTime::UNIX_EPOCH).ok()).map(|next| next.as_secs_f64()))
    }
}

#[pymethods]
impl PeriodicJob {
    #[new]
    fn new(
        py: Python<'_>,
        node: &Node,
        name: &str,
        schedule: &Schedule,
        tags: Vec<String>,
        catch_up: bool,
    ) -> PyResult<PeriodicJob> {
        let (native, schedule) = (node.acting()?, schedule.0.clone().tags(tags).catch_up(catch_up));
        let job = py.detach(|| native.periodic_job(name, schedule)).or_raise()?;
        Ok(PeriodicJob(Owned::new(Arc::new(Mutex::new(Some(job))), node.owner())))
    }

    /// Declares that this thread performs the runs.
    fn adopt_thread(&self) -> PyResult<()> {
        self.0.get()?.lock().expect("no thread panics under this lock").iter().for_each(|job| job.adopt_thread());
        Ok(())
    }

    /// Completes the previous run. The result tells whether another has begun.
    fn next(&self, py: Python<'_>, has_failed: bool) -> PyResult<Pending> {
        let slot = self.0.get()?.clone();
        let job = slot.lock().expect("no thread panics under this lock").take();
        let mut job = job.ok_or_else(|| error(Code::State, "the job has ended"))?;
        if has_failed {
            job.note_failure();
        }
        Ok(Pending::begin(py, &self.0.owner, async move {
            let has_run = job.next_task().await.is_some();
            *slot.lock().expect("no thread panics under this lock") = has_run.then_some(job);
            Ok(has_run)
        }))
    }
}

fn duration(seconds: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(seconds).map_err(|_| error(Code::Invalid, "expected seconds that are not negative"))
}
