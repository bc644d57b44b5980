//! Periodic jobs: decides when this member runs a job that many members have.
//!
//! With voters, the holder of the job's lock runs it, and records the run in agreed keys. Without voters, the owner of
//! the job's name on the ring runs it, and nothing is recorded.
//!
//! | key | value |
//! |---|---|
//! | `NAME` | the number of the last completed run, which is all that release 0.1.1 knows. It is also the lock |
//! | `NAME/bruit.times` | JSON: when that run was due (`done`), or else when the job was first registered (`since`) |
//! | `NAME/bruit.timer` | empty, with a TTL |
//!
//! A record from the future means that some clock is wrong, but not which. The member that finds it warns, marks it as
//! `doubted`, and sets the timer to a little more than one interval. The timer runs on the voters' monotonic clocks.
//! If a member still follows the recorded clock, its next run erases the mark. Otherwise the timer expires, and the
//! record is replaced.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::mutants::{Mutant, Rules};
use bruit_base::config::print_duration;
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant, Now};

/// The namespace of the jobs' agreed keys.
pub const NAMESPACE: &str = "bruit.jobs";

/// The longest sleep, because the wall clock may step. cron wakes as often.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The pause after a failed call to the voters, and between two equal warnings. Neither is derived.
const RETRY: Duration = Duration::from_secs(1);
const REMINDER: Duration = Duration::from_secs(600);

/// How late a run may be without counting as missed: half an interval, within these bounds. Not derived.
const GRACE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// Release 0.1.2 records times as floating-point seconds, which have about this precision.
const ROUNDING: Duration = Duration::from_micros(1);

/// One scheduled run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The time since 1970.
    pub due: Duration,
    /// Increases with each run of one timetable.
    pub number: u64,
}

/// When a job is due. Members with equal timetables compute equal runs.
pub trait Timetable: Send + Sync {
    /// The last run that is due at or before `now`.
    fn latest(&self, now: Duration) -> Run;

    /// When the next run is due, or `Duration::MAX`.
    fn after(&self, run: Run) -> Duration;
}

/// A fixed period, aligned to the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct Interval {
    period: Duration,
    offset: Duration,
}

/// How a member takes part in a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The cluster has voters.
    Contender,
    Owner,
    Bystander,
}

/// What the driver must do before its next call of [`Periodic::step`].
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Release the lock if it is held, and wait.
    Sleep(Duration),
    /// Read these keys linearizably.
    Read(Vec<String>),
    /// Acquire the lock on [`Periodic::key`].
    Lock,
    /// Run the job, unless its lock has been lost.
    Call(Run),
    /// Write these atomically, provided that the lock is still held.
    Write(Vec<Put>),
}

#[derive(Debug, PartialEq, Eq)]
pub struct Put {
    pub key: String,
    pub value: String,
    pub ttl: Option<Duration>,
}

/// The result of a step: the values of a read, or else none.
pub type Outcome = Result<Vec<Option<Vec<u8>>>>;

/// One job at one member.
pub struct Periodic {
    key: String,
    timetable: Arc<dyn Timetable>,
    catches_up: bool,
    registered: Duration,
    state: State,
    /// The last run that needs nothing more from this member.
    handled: Option<Run>,
    /// This member's last call, unless the voters have recorded it.
    called: Option<(Run, Instant)>,
    warning: Option<String>,
    warned: Option<(Code, Instant)>,
    pub rules: Rules,
}

#[derive(Clone, Copy)]
enum State {
    Idle,
    /// Reads without the lock. That fails without a quorum, whereas the lock would wait in silence.
    Peeking,
    Locking,
    Reading,
    Calling(Run, Role),
    Recording(Run),
    Doubting(Run),
}

#[derive(Default)]
struct Record {
    number: u64,
    done: Duration,
    since: Option<Duration>,
    is_doubted: bool,
    has_timer: bool,
}

impl Interval {
    pub fn new(period: Duration, offset: Duration) -> Result<Interval> {
        if offset < period {
            return Ok(Interval { period, offset });
        }
        let (period, offset) = (print_duration(period), print_duration(offset));
        let text = format!("expected a positive interval and an offset shorter than it, not {period} and {offset}");
        Err(Error::new(Code::Invalid, text))
    }
}

impl Timetable for Interval {
    fn latest(&self, now: Duration) -> Run {
        let number = now.saturating_sub(self.offset).as_nanos() / self.period.as_nanos();
        Run { due: Duration::from_nanos_u128(number * self.period.as_nanos()) + self.offset, number: number as u64 }
    }

    fn after(&self, run: Run) -> Duration {
        run.due.saturating_add(self.period)
    }
}

impl Periodic {
    /// With `catches_up`, a run that fell due while no member had the job is made up.
    pub fn new(now: Now, key: String, timetable: Arc<dyn Timetable>, catches_up: bool) -> Periodic {
        let (state, registered, rules) = (State::Idle, Duration::from_millis(now.wall.0), Rules::default());
        let (handled, called, warning, warned) = Default::default();
        Periodic { key, timetable, catches_up, registered, state, handled, called, warning, warned, rules }
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    /// Takes the outcome of the previous step, and returns the next.
    pub fn step(&mut self, now: Now, role: Role, outcome: Outcome) -> Step {
        let wall = Duration::from_millis(now.wall.0);
        // The clock may have been ahead then.
        self.registered = self.registered.min(wall);
        let run = self.timetable.latest(wall);
        let (state, step) = match (self.state, outcome) {
            (_, Err(error)) => {
                // These mean that the node is ending, or has found that there are no voters.
                if !matches!(error.code, Code::State | Code::Canceled) {
                    self.warn(now, error.code, &error.text);
                }
                (State::Idle, Step::Sleep(RETRY))
            }
            (State::Idle, _) if self.handled == Some(run) => self.finish(wall, run),
            (State::Idle, _) if role == Role::Contender => (State::Peeking, Step::Read(vec![self.times_key()])),
            (State::Idle, _) => self.decide_alone(now, run, role),
            (State::Peeking, Ok(values)) => match Record::read(&values) {
                record if record.covers(run) && !self.is_ahead(record.done, run) => self.finish(wall, run),
                _ => (State::Locking, Step::Lock),
            },
            (State::Locking, _) if self.rules.lack(Mutant::RunsJobUnread) => self.decide(now, run, Record::default()),
            (State::Locking, _) => {
                (State::Reading, Step::Read(vec![self.times_key(), self.key.clone(), self.timer_key()]))
            }
            (State::Reading, Ok(values)) => self.decide(now, run, Record::read(&values)),
            (State::Calling(run, role), _) => {
                self.called = Some((run, now.mono));
                if role == Role::Contender { self.record(run) } else { self.finish(wall, run) }
            }
            (State::Recording(run), _) => {
                (self.called, self.warned) = (None, None);
                self.finish(wall, run)
            }
            (State::Doubting(run), _) => self.await_timer(wall, run),
        };
        self.state = state;
        step
    }

    pub fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    /// Runs under the lock.
    fn decide(&mut self, now: Now, run: Run, mut record: Record) -> (State, Step) {
        let wall = Duration::from_millis(now.wall.0);
        if self.is_ahead(record.done, run) {
            self.warn_of_clock(now, record.done);
            if !record.is_doubted {
                let times = format!(r#"{{"done": {}, "doubted": true}}"#, seconds(record.done));
                let timer = Put { key: self.timer_key(), value: String::new(), ttl: Some(self.patience(run)) };
                return (State::Doubting(run), Step::Write(vec![self.times(times), timer]));
            }
            if record.has_timer && !self.rules.lack(Mutant::TrustsOwnClock) {
                return self.await_timer(wall, run);
            }
            record = Record { since: Some(Duration::ZERO), ..Record::default() };
        }
        let may_catch_up = self.catches_up && !self.rules.lack(Mutant::SkipsMissedRun);
        let was_missed = may_catch_up && record.since.is_some_and(|since| since < run.due);
        if (was_missed || self.registered < run.due) && !record.covers(run) {
            return match self.called {
                Some((called, _)) if called == run => self.record(run),
                _ => (State::Calling(run, Role::Contender), Step::Call(run)),
            };
        }
        if record.since.is_some_and(|since| !self.is_ahead(since, run)) {
            return self.finish(wall, run);
        }
        let times = format!(r#"{{"since": {}}}"#, seconds(self.registered));
        (State::Recording(run), Step::Write(vec![self.times(times)]))
    }

    fn decide_alone(&mut self, now: Now, run: Run, role: Role) -> (State, Step) {
        let is_repeated = self.called.filter(|&(called, _)| run.due <= called.due).is_some_and(|(called, at)| {
            if self.is_ahead(called.due, run) {
                self.warn_of_clock(now, called.due);
            }
            now.mono.since(at) < self.patience(run)
        });
        match role == Role::Owner && self.registered < run.due && !is_repeated {
            true => (State::Calling(run, role), Step::Call(run)),
            false => self.finish(Duration::from_millis(now.wall.0), run),
        }
    }

    fn record(&self, run: Run) -> (State, Step) {
        let number = Put { key: self.key.clone(), value: run.number.to_string(), ttl: None };
        (State::Recording(run), Step::Write(vec![number, self.times(format!(r#"{{"done": {}}}"#, seconds(run.due)))]))
    }

    fn finish(&mut self, wall: Duration, run: Run) -> (State, Step) {
        self.handled = Some(run);
        (State::Idle, Step::Sleep(self.until_next(wall, run).min(SLEEP_MAX)))
    }

    fn await_timer(&self, wall: Duration, run: Run) -> (State, Step) {
        (State::Idle, Step::Sleep(self.until_next(wall, run).min(self.grace(run))))
    }

    /// In whole milliseconds, like the wall clock.
    fn until_next(&self, wall: Duration, run: Run) -> Duration {
        let left = self.timetable.after(run).saturating_sub(wall).min(SLEEP_MAX);
        Duration::from_millis(left.as_nanos().div_ceil(1_000_000) as u64)
    }

    /// Whether a recorded time would delay more than the next run.
    fn is_ahead(&self, recorded: Duration, run: Run) -> bool {
        recorded > run.due.saturating_add(self.patience(run)) && !self.rules.lack(Mutant::TrustsRecordedClock)
    }

    /// The longest time between two runs of a working schedule.
    fn patience(&self, run: Run) -> Duration {
        (self.timetable.after(run) - run.due).saturating_add(self.grace(run))
    }

    fn grace(&self, run: Run) -> Duration {
        ((self.timetable.after(run) - run.due) / 2).clamp(GRACE.0, GRACE.1)
    }

    fn warn_of_clock(&mut self, now: Now, recorded: Duration) {
        let lead = print_duration(Duration::from_secs(recorded.as_secs().saturating_sub(now.wall.0 / 1000)));
        let text = format!(
            "its last run is recorded {lead} ahead of this member's clock; check the members' clocks. This member \
             runs it again once no member has for a whole interval"
        );
        self.warn(now, Code::Invalid, &text);
    }

    fn warn(&mut self, now: Now, kind: Code, text: &str) {
        if self.warned.is_none_or(|(last, at)| last != kind || now.mono.since(at) >= REMINDER) {
            (self.warning, self.warned) = (Some(format!("job {}: {text}", self.key)), Some((kind, now.mono)));
        }
    }

    fn times(&self, value: String) -> Put {
        Put { key: self.times_key(), value, ttl: None }
    }

    fn times_key(&self) -> String {
        format!("{}/bruit.times", self.key)
    }

    fn timer_key(&self) -> String {
        format!("{}/bruit.timer", self.key)
    }
}

impl Record {
    /// Takes the times, and optionally the number and the timer. A value that is malformed counts as absent.
    fn read(values: &[Option<Vec<u8>>]) -> Record {
        let text = |at: usize| core::str::from_utf8(values.get(at)?.as_deref()?).ok();
        let field = |name: &str| Some(text(0)?.split_once(name)?.1.split([',', '}']).next()?.trim());
        let time = |name| Duration::try_from_secs_f64(field(name)?.parse().ok()?).ok();
        let number = text(1).and_then(|number| number.parse().ok()).unwrap_or(0);
        Record {
            number,
            done: time(r#""done":"#).unwrap_or_default(),
            since: time(r#""since":"#).or((number > 0).then_some(Duration::ZERO)),
            is_doubted: field(r#""doubted":"#).is_some(),
            has_timer: text(2).is_some(),
        }
    }

    fn covers(&self, run: Run) -> bool {
        // A member whose clock is a little ahead may have recorded the next number.
        run.due <= self.done.saturating_add(ROUNDING) || [run.number, run.number + 1].contains(&self.number)
    }
}

fn seconds(time: Duration) -> String {
    format!("{}.{:09}", time.as_secs(), time.subsec_nanos())
}
