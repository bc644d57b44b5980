//! The workloads of `make bench-queues` that use a replicated log. Each needs new servers.

use std::ops::Range;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::workloads::{self, Delivery, Figures, LIMIT, Result, value};

/// Jobs per append, and at most per pull. Chosen.
pub const BATCH: u64 = 1000;

/// How long a pull waits for its first job. Chosen.
pub const PULL_WAIT: Duration = Duration::from_millis(20);

/// Takes up to [`BATCH`] jobs, acknowledges each without waiting, and returns their numbers.
pub type Pull = Box<dyn FnMut() -> Result<Vec<u64>> + Send>;

/// A client of a log with three replicas that fsync.
pub trait Queue {
    /// Appends the [`value`] of each number, and returns once a majority has fsynced them.
    fn produce(&mut self, jobs: Range<u64>) -> Result<()>;

    /// Three consumers of one group.
    fn consumers(&mut self) -> Result<Vec<Pull>>;

    /// Whether the servers have the acknowledgements of all jobs. Call it once all are delivered.
    fn is_acknowledged(&mut self) -> Result<bool>;

    /// Appends an event, which a reader gets in total order.
    fn deliver(&mut self) -> Result<Delivery<'_>>;
}

/// `amount` is a number of seconds for `ordered`, and otherwise of jobs.
pub fn run(mut queue: impl Queue, workload: &str, amount: &str) -> Result<Figures> {
    if workload == "ordered" {
        return workloads::latency(Duration::try_from_secs_f64(amount.parse()?)?, queue.deliver()?);
    }
    let (mut consumers, count) = (queue.consumers()?, amount.parse::<u64>()?);
    // The warm-up includes the group's election.
    transfer(&mut queue, &mut consumers, 0..BATCH, false)?;
    transfer(&mut queue, &mut consumers, BATCH..BATCH + count, workload == "drain")
}

/// Produces the jobs, before the clock starts if they are a backlog, and consumes them.
fn transfer(queue: &mut impl Queue, consumers: &mut [Pull], jobs: Range<u64>, is_backlog: bool) -> Result<Figures> {
    let mut batches = jobs.clone().step_by(BATCH as usize).map(|first| first..jobs.end.min(first + BATCH));
    if is_backlog {
        batches.try_for_each(|batch| queue.produce(batch))?;
    }
    thread::scope(|scope| {
        let (began, (sender, pulls)) = (Instant::now(), mpsc::channel());
        for pull in consumers {
            let sender = sender.clone();
            scope.spawn(move || {
                loop {
                    let pulled = pull();
                    let has_failed = pulled.is_err();
                    if sender.send(pulled).is_err() || has_failed {
                        break;
                    }
                }
            });
        }
        batches.try_for_each(|batch| queue.produce(batch))?;
        let count = (jobs.end - jobs.start) as usize;
        let (mut seen, mut missing, mut redelivered) = (vec![false; jobs.end as usize], count, 0);
        while missing > 0 {
            for job in pulls.recv()?? {
                let is_seen = seen.get_mut(job as usize).ok_or_else(|| format!("job {job} was never produced"))?;
                if std::mem::replace(is_seen, true) || job < jobs.start { redelivered += 1 } else { missing -= 1 }
            }
            if began.elapsed() > LIMIT {
                return Err(format!("{missing} of {count} jobs were not delivered within {LIMIT:?}").into());
            }
        }
        let delivered = Instant::now();
        while !queue.is_acknowledged()? {
            if delivered.elapsed() > LIMIT {
                return Err(format!("jobs are still unacknowledged {LIMIT:?} after the last delivery").into());
            }
            thread::sleep(Duration::from_millis(1));
        }
        Ok(vec![
            ("per_second", count as f64 / began.elapsed().as_secs_f64()),
            ("last_ack_ms", delivered.elapsed().as_secs_f64() * 1e3),
            ("redelivered", redelivered.into()),
        ])
    })
}

/// The inverse of [`value`].
pub fn number(data: &[u8]) -> Result<u64> {
    let number = data.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
    number.filter(|n| data == value(*n)).ok_or_else(|| format!("a job has the wrong data {data:?}").into())
}
