//! Periodic jobs: registers them, and carries out the steps of [`Periodic`].

mod cron;

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use self::cron::Cron;
pub use self::cron::UtcOffset;
use super::agreed::locks::Claimed;
use super::agreed::transaction::{Lifetime, Transaction};
use super::agreed::{AgreedKeys, AgreedWrite};
use crate::delivery::logging::level;
use crate::delivery::task::{block_on, timeout};
use crate::node::handle::InternalHandle;
use crate::node::work::Work;
use crate::node::{Node, Shared};
use crate::types::{NodeState, Wait};
use bruit_os::{clock, spawn};
use bruit_proto::config::Membership;
use bruit_proto::consensus::calls::periodic::{Interval, NAMESPACE, Outcome, Periodic, Put, Role, Step, Timetable};
use bruit_proto::engine::Claim;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::{Filter, Ring};

/// How long the voters may take to read or write a job's record, before a warning and a retry. Not derived.
const RECORD_TIMEOUT: Wait = Wait::For(Duration::from_secs(10));

/// When a periodic job runs, and on which members. See [`Node::schedule`].
#[derive(Clone)]
#[must_use]
pub struct Schedule {
    timetable: Arc<dyn Timetable>,
    tags: Vec<String>,
    catches_up: bool,
}

/// One run of a periodic job.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ScheduledRun {
    pub due: SystemTime,
    /// The fencing token of the job's lock, or 0 without voters.
    pub fence: u64,
}

/// A job whose runs the caller performs.
#[doc(hidden)]
pub struct PeriodicJob {
    keys: AgreedKeys,
    node: Arc<Shared>,
    name: String,
    tags: Vec<String>,
    machine: Periodic,
    lock: Option<Claimed>,
    run: Option<Running>,
}

/// Lasts from the grant of the lock until the run is recorded.
struct Running {
    node: Arc<Shared>,
    _work: Work,
}

impl Schedule {
    /// Runs `at` into each interval. Intervals are aligned to the Unix epoch, so an hour begins on the hour, and a day
    /// at midnight UTC. `E_INVALID` unless `at` is shorter than the interval.
    pub fn every(interval: Duration, at: Duration) -> Result<Schedule> {
        Ok(Schedule::new(Arc::new(Interval::new(interval, at)?)))
    }

    /// Runs by a crontab(5) expression, such as `"30 8 * * MON-FRI"` or `"@daily"`, in an IANA time zone such as
    /// `"Europe/Paris"` or `"UTC"`. A sixth field at the front has the seconds.
    ///
    /// A job with a fixed time of day runs once even if daylight saving time skips or repeats that time. `E_INVALID`
    /// for a malformed expression, one that matches no date, or an unknown zone.
    pub fn cron(expression: &str, time_zone: &str) -> Result<Schedule> {
        Schedule::cron_with(expression, cron::named_zone(time_zone)?)
    }

    #[doc(hidden)]
    pub fn cron_with(expression: &str, zone: UtcOffset) -> Result<Schedule> {
        Ok(Schedule::new(Arc::new(Cron::new(expression, zone)?)))
    }

    /// Names the members that have the job, as for a [`Ring`]. It matters only without voters, where the runner is one
    /// of them. By default every member must have the job.
    pub fn tags(self, tags: impl IntoIterator<Item = impl Into<String>>) -> Schedule {
        Schedule { tags: tags.into_iter().map(Into::into).collect(), ..self }
    }

    /// By default, a job runs at once if it fell due while no member had it. That needs voters.
    pub fn catch_up(self, catches_up: bool) -> Schedule {
        Schedule { catches_up, ..self }
    }

    /// Returns when the job is next due after `time`, if ever.
    pub fn next_after(&self, time: SystemTime) -> Option<SystemTime> {
        let run = self.timetable.latest(time.duration_since(SystemTime::UNIX_EPOCH).ok()?);
        SystemTime::UNIX_EPOCH.checked_add(self.timetable.after(run))
    }

    fn new(timetable: Arc<dyn Timetable>) -> Schedule {
        Schedule { timetable, tags: Vec::new(), catches_up: true }
    }
}

impl std::fmt::Debug for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Schedule").field("tags", &self.tags).field("catch_up", &self.catches_up).finish_non_exhaustive()
    }
}

impl Node {
    /// Registers a periodic job, until the node leaves or stops. Of the members that register the same name, one runs
    /// it each time that it is due, on a thread of its own.
    ///
    /// With voters, a lock selects the runner, and another member repeats the run if the runner dies. Without voters,
    /// consistent hashing selects it, and a run may be repeated or skipped while the membership changes. An error or a
    /// panic is logged, and the job runs again when it is next due. [`Node::leave`] and [`Node::stop`] wait for a run.
    ///
    /// ```no_run
    /// # fn f(node: bruit_core::Node) -> bruit_core::Result<()> {
    /// # use bruit_core::runtime::Schedule;
    /// node.schedule("tidy", Schedule::cron("@daily", "Europe/Paris")?, |_| std::fs::remove_dir_all("uploads"))?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - `E_STATE`: the node is not running.
    /// - `E_INVALID`: a tag is malformed, or there are voters and this node already has a job of that name.
    /// - `E_UNSUPPORTED`: there are no voters, and `membership` is `partial`.
    pub fn schedule<E: Display>(
        &self,
        name: &str,
        schedule: Schedule,
        mut job: impl FnMut(ScheduledRun) -> std::result::Result<(), E> + Send + 'static,
    ) -> Result<()> {
        self.periodic_job(name, schedule)?.spawn(Box::new(move |run| job(run).err().map(|error| error.to_string())))
    }

    /// Like [`Node::schedule`], without a thread.
    #[doc(hidden)]
    pub fn periodic_job(&self, name: &str, Schedule { timetable, tags, catches_up }: Schedule) -> Result<PeriodicJob> {
        let (keys, node) = (self.agreed(NAMESPACE)?, self.shared().clone());
        Filter::new(&tags)?;
        let has_voters = !self.voters()?.is_empty();
        if node.state() != NodeState::Running {
            return Err(node.state_error());
        }
        role(&node, name, &tags)?;
        let mut key = name.to_owned();
        if let count @ 2.. = node.delivery.jobs.register(name) {
            let text = format!("job {name:?} is already registered on {}; give each job its own name", self.name());
            if has_voters {
                return Err(Error::new(Code::Invalid, text));
            }
            node.warn(text);
            // Voters may appear later.
            key = format!("{name}#{count}");
        }
        let machine = Periodic::new(clock::precise(), key, timetable, catches_up);
        Ok(PeriodicJob { keys, node, name: name.into(), tags, machine, lock: None, run: None })
    }

    /// Starts no more runs. The task waits for those of other threads, and tells whether they have ended.
    #[doc(hidden)]
    pub fn end_jobs_task(&self, wait: Wait) -> impl Future<Output = Result<bool>> + use<> {
        let (node, deadline) = (self.shared().clone(), wait.deadline());
        let own = usize::from(node.delivery.jobs.is_own_thread());
        async move {
            node.check()?;
            let jobs = &node.delivery.jobs;
            jobs.close();
            Ok(timeout(deadline, jobs.notifier.future(|| Ok((jobs.runs() <= own).then_some(())))).await.is_some())
        }
    }

    /// Whether the caller is a periodic job of this node.
    #[doc(hidden)]
    pub fn is_in_job(&self) -> bool {
        self.shared().delivery.jobs.is_own_thread()
    }
}

impl PeriodicJob {
    /// Declares that this thread performs the runs, and does nothing else.
    pub fn adopt_thread(&self) {
        self.node.delivery.jobs.adopt_thread();
    }

    /// Completes the previous run, and waits for this member's next one. Returns `None` once the node has begun to end.
    pub async fn next_task(&mut self) -> Option<ScheduledRun> {
        let mut outcome = Ok(Vec::new());
        while self.run.is_some() || !self.node.is_forked() && !self.node.delivery.jobs.is_closed() {
            let role = role(&self.node, &self.name, &self.tags).unwrap_or(Role::Bystander);
            let step = self.machine.step(clock::precise(), role, outcome);
            if let Some(text) = self.machine.take_warning() {
                self.node.tally.periodic_warnings.fetch_add(1, Relaxed);
                self.node.warn(text);
            }
            outcome = match step {
                Step::Sleep(time) => self.sleep(time).await,
                Step::Read(keys) => self.read(&keys).await,
                Step::Lock => self.lock().await,
                Step::Write(puts) => self.write(&puts).await,
                Step::Call(run) => match self.begin_call() {
                    Ok(fence) => return Some(ScheduledRun { due: SystemTime::UNIX_EPOCH + run.due, fence }),
                    Err(error) => Err(error),
                },
            };
        }
        None
    }

    /// Counts a run that has failed.
    pub fn note_failure(&self) {
        self.node.tally.periodic_warnings.fetch_add(1, Relaxed);
    }

    /// `job` returns the cause of a failure.
    fn spawn(mut self, mut job: Box<dyn FnMut(ScheduledRun) -> Option<String> + Send>) -> Result<()> {
        let (node, same) = (self.node.clone(), self.node.clone());
        node.delivery.jobs.begin_thread();
        let thread = spawn::spawn("bruit-job", move || {
            self.adopt_thread();
            while let Ok(Some(run)) = block_on(async { Ok(self.next_task().await) }) {
                if let Some(cause) = catch_unwind(AssertUnwindSafe(|| job(run))).unwrap_or(Some("a panic".into())) {
                    self.note_failure();
                    self.node.log(level::ERROR, "bruit::jobs", || format!("job {} failed: {cause}", self.name));
                }
            }
            // Dropping it runs application code.
            let _ = catch_unwind(AssertUnwindSafe(|| drop(job)));
            drop(self);
            same.delivery.jobs.end_thread();
        });
        thread.map(drop).map_err(|e| Error::io("cannot start a thread", &e)).inspect_err(|_| {
            node.delivery.jobs.end_thread();
        })
    }

    async fn sleep(&mut self, time: Duration) -> Outcome {
        (self.lock, self.run) = (None, None);
        let jobs = &self.node.delivery.jobs;
        timeout(Some(clock::instant() + time), jobs.notifier.future(|| Ok(jobs.is_closed().then_some(())))).await;
        Ok(Vec::new())
    }

    async fn read(&self, keys: &[String]) -> Outcome {
        let mut values = Vec::new();
        for key in keys {
            let entry = self.keys.get_consistent_task(key.as_bytes(), RECORD_TIMEOUT).await?;
            values.push(entry.and_then(|entry| entry.value));
        }
        Ok(values)
    }

    async fn lock(&mut self) -> Outcome {
        let lock = self.keys.claim(self.machine.key().as_bytes(), Claim::default())?;
        lock.wait_async().await?;
        (self.run, self.lock) = (Some(Running::begin(&self.node)?), Some(lock));
        Ok(Vec::new())
    }

    async fn write(&self, puts: &[Put]) -> Outcome {
        let lock = self.lock.as_ref().expect("only the holder writes");
        let add = |transaction: Transaction, Put { key, value, ttl }: &Put| {
            let write = AgreedWrite::new(key.as_bytes(), Some(value.as_bytes()));
            transaction.write(write.lifetime(ttl.map_or(Lifetime::Forever, Lifetime::Ttl)))
        };
        let writes = puts.iter().fold(Transaction::new(), add);
        match self.keys.transact_task(writes.clone().while_holding(lock), RECORD_TIMEOUT).await {
            // The voters of release 0.1.1 check no conditions.
            Err(Error { code: Code::Unsupported, .. }) => self.keys.transact_task(writes, RECORD_TIMEOUT).await,
            written => written,
        }
        .map(|_| Vec::new())
    }

    /// Returns the fencing token.
    fn begin_call(&mut self) -> Result<u64> {
        let fence = match &self.lock {
            Some(lock) => lock.check()?,
            None => Running::begin(&self.node).map(|run| self.run = Some(run)).map(|()| 0)?,
        };
        self.node.tally.periodic_runs.fetch_add(1, Relaxed);
        Ok(fence)
    }
}

impl Running {
    fn begin(node: &Arc<Shared>) -> Result<Running> {
        let work = node.begin_work()?;
        node.delivery.jobs.begin_run()?;
        Ok(Running { node: node.clone(), _work: work })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.node.is_forked() {
            self.node.delivery.jobs.end_run();
        }
    }
}

fn role(node: &Arc<Shared>, name: &str, tags: &[String]) -> Result<Role> {
    if node.peek(|live| live.engine.expects_voters()).ok_or_else(|| node.state_error())? {
        return Ok(Role::Contender);
    }
    if node.config.lock().membership == Membership::Partial {
        let text = "without voters, a periodic job needs membership = full; set that, or name voters in quorum";
        return Err(Error::new(Code::Unsupported, text));
    }
    let view = InternalHandle::new(node).members()?;
    let is_owner = Ring::new(&view, tags)?.owner(name.as_bytes()).is_some_and(|owner| owner.name == view.local().name);
    Ok(if is_owner { Role::Owner } else { Role::Bystander })
}
