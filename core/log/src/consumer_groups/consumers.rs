//! A member's consumers of one group, and the jobs that it holds for them.
//!
//! ```text
//! granted ──its attempt is counted──▶ staged ──that is sent or confirmed──▶ visible ──take──▶ running ──▶ finished, released or dead
//! ```
//!
//! A member requests one job per waiting consumer, or as many as its consumers have recently taken. Fast consumers
//! therefore get batches, and slow ones share the work evenly. Jobs that nobody takes are returned.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::vec::Vec;

use super::messages::Demand;
use super::options::{ConsumerOptions, Job, JobId, JobVerdict};
use super::progress::Ledger;
use crate::dot_set::DotSet;
use crate::reader::LogEvent;
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_data::replication::version_vector::Dot;

/// The prefetch is the number of jobs taken in this period and the previous one. Not derived: it spans many round trips
/// in a data center.
const PERIOD: Duration = Duration::from_millis(10);
const PREFETCH_MAX: usize = 4096;

/// A period does not end while all consumers wait for jobs; otherwise a distant member would get one job per round
/// trip. After this long without a job, the queue is assumed to be empty. Not derived: it spans several round trips
/// around the world.
const STARVED_MAX: Duration = Duration::from_secs(1);

/// How long an untaken job is buffered: a prefetched one, and one offered to a waiting consumer. The latter doubles
/// with each missed offer.
const PREFETCH_LIFE: Duration = Duration::from_millis(100);
const OFFER_LIFE: Duration = Duration::from_millis(500);

/// Timeouts are clamped to this, so that deadlines cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

#[derive(Debug, Default)]
pub struct Consumers {
    /// The options of the newest consumer.
    pub options: ConsumerOptions,
    open: BTreeMap<u64, Consumer>,
    pub held: DotSet,
    buffer: VecDeque<Buffered>,
    /// How many jobs at the front of the buffer have reached these stages.
    staged: usize,
    visible: usize,
    /// The rounds before this serial are [confirmed](super::confirmation).
    pub confirmed: u64,
    ticked_at: Instant,
    running: BTreeMap<Dot, Running>,
    /// No running job times out before `expiry`, and none has a timeout longer than `horizon`.
    expiry: Option<Instant>,
    horizon: Duration,
    /// Failed jobs. They stay held until their dead letters are stored.
    pub dead: Vec<LogEvent>,
    period_end: Instant,
    taken: [usize; 2],
    taken_at: Instant,
    /// How many jobs were taken since the last step.
    unreported: usize,
    missed_offers: u32,
    /// A consumer has reached its concurrency, and a job has ended since the last step.
    is_saturated: bool,
    has_ended: bool,
    /// See [`Job::missing`].
    pub missing: u64,
}

#[derive(Debug)]
struct Consumer {
    ack_timeout: Duration,
    is_waiting: bool,
    concurrency: usize,
}

#[derive(Debug)]
struct Buffered {
    event: LogEvent,
    since: Instant,
    /// 0 until it is staged.
    attempt: u32,
    /// 0 unless its attempt must be confirmed.
    round: u64,
}

#[derive(Debug)]
struct Running {
    event: LogEvent,
    attempt: u32,
    consumer: u64,
    until: Instant,
}

impl Consumers {
    pub fn is_any(&self) -> bool {
        !self.open.is_empty()
    }

    pub fn ids(&self) -> impl Iterator<Item = u64> {
        self.open.keys().copied()
    }

    pub fn add(&mut self, id: u64, options: ConsumerOptions) {
        self.open.insert(
            id,
            Consumer {
                ack_timeout: options.ack_timeout.min(TIMEOUT_MAX),
                is_waiting: false,
                concurrency: options.concurrency as usize,
            },
        );
        self.options = options;
    }

    pub fn remove(&mut self, is_meant: impl Fn(u64) -> bool, ledger: &mut Ledger) {
        self.open.retain(|&id, _| !is_meant(id));
        self.revoke(|job| is_meant(job.consumer));
        if self.open.is_empty() {
            self.return_buffered(0, ledger);
        }
    }

    pub fn demand(&self) -> Option<Demand> {
        (self.is_any() || !self.held.is_empty()).then(|| Demand {
            held: self.held.clone(),
            credit: self.credit() as u32,
            timeout_ms: self.horizon.max(self.options.ack_timeout).as_millis().try_into().unwrap_or(u32::MAX),
            max_unacked: self.options.max_unacked,
            ordered: self.options.ordered,
        })
    }

    fn waiting(&self) -> usize {
        self.open.values().filter(|consumer| consumer.is_waiting).count()
    }

    fn is_starved(&self, now: Instant) -> bool {
        self.visible == 0 && self.waiting() == self.open.len() && now < self.taken_at + STARVED_MAX
    }

    pub fn credit(&self) -> usize {
        let prefetch = (self.taken[0] + self.taken[1]).saturating_sub(self.open.len()).min(PREFETCH_MAX);
        if self.is_any() { prefetch.max(self.waiting()).saturating_sub(self.buffer.len()) } else { 0 }
    }

    pub fn accept(&mut self, now: Instant, event: LogEvent) {
        if self.is_any() && !self.held.contains(event.dot) && self.buffer.len() < 2 * PREFETCH_MAX + self.open.len() {
            if self.is_starved(now) {
                self.period_end = now + PERIOD;
            }
            self.held.insert(event.dot);
            self.buffer.push_back(Buffered { event, since: now, attempt: 0, round: 0 });
        }
    }

    /// Counts an attempt for the next jobs. Returns whether there were any.
    pub fn stage(&mut self, ledger: &mut Ledger, next_serial: impl FnOnce() -> u64) -> bool {
        // A crash costs every staged job an attempt. With `max_attempts`, a prefetched job may risk only its first
        // attempt, and never its last.
        let is_at_risk = |attempt| self.options.max_attempts == 1 || self.options.max_attempts > 0 && attempt > 1;
        let (before, waiting) = (self.staged, self.waiting());
        while let Some(job) = self.buffer.get_mut(self.staged) {
            let (dot, count) = (job.event.dot, ledger.all.attempts(job.event.dot).count);
            if self.options.is_exhausted(count) {
                self.dead.extend(self.buffer.remove(self.staged).map(|job| job.event));
            } else if is_at_risk(count.saturating_add(1)) && self.staged >= waiting {
                break;
            } else {
                (job.attempt, self.staged) = (count.saturating_add(1), self.staged + 1);
                ledger.set_attempts(dot, job.attempt, 0);
            }
        }
        if self.staged > before && self.options.max_attempts > 0 {
            let round = next_serial();
            self.buffer.range_mut(before..self.staged).for_each(|job| job.round = round);
        }
        self.staged > before
    }

    /// The last round of the staged jobs, if they wait for a confirmation.
    pub fn awaited_round(&self) -> Option<u64> {
        self.buffer.range(self.visible..self.staged).rev().map(|job| job.round).find(|&round| round > 0)
    }

    /// Drops them if the first has this age. Their attempts stay counted, because another member may have taken the
    /// same ones.
    pub fn drop_unconfirmed(&mut self, now: Instant, age: Duration) {
        if self.options.max_attempts > 0 && self.buffer.get(self.visible).is_some_and(|job| job.since + age <= now) {
            self.buffer.drain(self.visible..).for_each(|job| _ = self.held.remove(job.event.dot));
            self.staged = self.visible;
        }
    }

    /// Returns whether jobs have become visible.
    pub fn publish(&mut self) -> bool {
        let (before, was_starved) = (self.visible, self.is_starved(self.ticked_at));
        let staged = self.buffer.range_mut(before..self.staged);
        for job in staged.take_while(|job| job.round == 0 || job.round < self.confirmed) {
            // The wait for a confirmation does not count against the offer.
            job.since = if job.round > 0 { self.ticked_at } else { job.since };
            self.visible += 1;
        }
        if was_starved && self.visible > before {
            self.period_end = self.ticked_at + PERIOD;
        }
        self.visible > before
    }

    /// Takes the consumer's next job. Also returns whether the group needs a step.
    pub fn take(&mut self, now: Instant, id: u64, ledger: &Ledger) -> (Option<Job>, bool) {
        let offer_life = self.offer_life();
        let Some(consumer) = self.open.get_mut(&id) else { return (None, false) };
        let is_full = |running: usize| (1..=running).contains(&consumer.concurrency);
        if is_full(self.running.len()) && is_full(self.running.values().filter(|job| job.consumer == id).count()) {
            self.is_saturated = true;
            return (None, false);
        }
        while self.visible > 0 {
            // The process may have been suspended, and the job revoked.
            if now.since(self.buffer[0].since) > offer_life * 2 {
                consumer.is_waiting = true;
                return (None, true);
            }
            let Buffered { event, attempt, .. } = self.buffer.pop_front().expect("it is visible");
            (self.visible, self.staged) = (self.visible - 1, self.staged - 1);
            if ledger.is_done(event.dot) {
                self.held.remove(event.dot);
                continue;
            }
            let until = now + consumer.ack_timeout;
            self.running.insert(event.dot, Running { event: event.clone(), attempt, consumer: id, until });
            (self.expiry, self.horizon) =
                (earliest([self.expiry, Some(until)]), self.horizon.max(consumer.ack_timeout));
            (consumer.is_waiting, self.missed_offers) = (false, self.missed_offers.saturating_sub(1));
            (self.taken[0], self.unreported) = (self.taken[0] + 1, self.unreported + 1);
            self.taken_at = now;
            let job = Job { event, attempt, missing: core::mem::take(&mut self.missing) };
            return (Some(job), self.unreported > self.visible);
        }
        (None, !core::mem::replace(&mut consumer.is_waiting, true))
    }

    /// Returns whether the group needs a step.
    pub fn settle(
        &mut self,
        now: Now,
        JobId { dot, attempt }: JobId,
        verdict: JobVerdict,
        ledger: &mut Ledger,
    ) -> Result<bool> {
        let job = self.running.get_mut(&dot).filter(|job| job.attempt == attempt);
        self.has_ended = true;
        match (verdict, job) {
            (JobVerdict::Ack, job) => {
                if job.is_some() {
                    self.held.remove(dot);
                    self.running.remove(&dot);
                }
                ledger.finish((dot, dot.seq));
                // If more jobs are buffered, the acknowledgement is reported at the end of the period.
                return Ok(self.visible == 0 || self.is_saturated);
            }
            (JobVerdict::Extend(time), Some(job)) if now.mono < job.until => {
                job.until = now.mono + time.min(TIMEOUT_MAX);
                (self.expiry, self.horizon) = (earliest([self.expiry, Some(job.until)]), self.horizon.max(time));
            }
            (JobVerdict::Retry(delay), Some(_)) if !self.options.is_exhausted(attempt) => {
                self.running.remove(&dot);
                self.release(now, dot, delay, ledger);
            }
            (JobVerdict::Retry(_) | JobVerdict::Reject, Some(_)) => {
                self.dead.extend(self.running.remove(&dot).map(|job| job.event))
            }
            _ => {
                let text = "the job has timed out or is already settled; nothing changed. Extend it earlier, or raise ack_timeout";
                return Err(Error::new(Code::Lost, format!("event {dot:?}, attempt {attempt}: {text}")));
            }
        }
        Ok(true)
    }

    pub fn release(&mut self, now: Now, dot: Dot, delay: Duration, ledger: &mut Ledger) {
        if !delay.is_zero() {
            let due = now.wall.0 + delay.min(TIMEOUT_MAX).as_millis() as u64 + 1;
            ledger.set_attempts(dot, ledger.all.attempts(dot).count, due);
        }
        self.held.remove(dot);
    }

    /// Returns whether consumers must poll again to count as waiting.
    pub fn tick(&mut self, now: Instant, ledger: &mut Ledger) -> bool {
        self.unreported = 0;
        if self.period_end <= now {
            if !self.is_starved(now) {
                self.taken = [0, self.taken[0]];
            }
            self.period_end = now + PERIOD;
        }
        if self.expiry.is_some_and(|at| at <= now) {
            self.revoke(|job| job.until <= now);
        }
        if self.running.is_empty() {
            (self.expiry, self.horizon) = (None, Duration::ZERO);
        }
        // A job that waits for its confirmation does not expire, unless this process was suspended.
        let was_suspended = now.since(core::mem::replace(&mut self.ticked_at, now)) >= self.offer_life();
        let is_expired = |at: usize, life: Duration| {
            let is_exempt = (self.visible..self.staged).contains(&at) && !was_suspended;
            !is_exempt && self.buffer.get(at).is_some_and(|job| job.since + life <= now)
        };
        let (is_missed, is_surplus) = (is_expired(0, self.offer_life()), is_expired(self.waiting(), PREFETCH_LIFE));
        if is_missed {
            self.open.values_mut().for_each(|consumer| consumer.is_waiting = false);
            self.missed_offers = (self.missed_offers + 1).min(8);
        }
        if is_missed || is_surplus {
            self.return_buffered(self.waiting(), ledger);
        }
        core::mem::take(&mut self.has_ended) && core::mem::take(&mut self.is_saturated) || is_missed
    }

    fn offer_life(&self) -> Duration {
        OFFER_LIFE * (1 << self.missed_offers)
    }

    fn return_buffered(&mut self, keep: usize, ledger: &mut Ledger) {
        for Buffered { event, attempt, .. } in self.buffer.drain(keep..) {
            if attempt > 0 && ledger.all.attempts(event.dot).count == attempt {
                ledger.set_attempts(event.dot, attempt - 1, 0);
            }
            self.held.remove(event.dot);
        }
        (self.staged, self.visible) = (self.staged.min(keep), self.visible.min(keep));
    }

    fn revoke(&mut self, is_meant: impl Fn(&Running) -> bool) {
        for (&dot, job) in self.running.iter().filter(|(_, job)| is_meant(job)) {
            if self.options.is_exhausted(job.attempt) {
                self.dead.push(job.event.clone());
            } else {
                self.held.remove(dot);
            }
        }
        self.has_ended = true;
        self.running.retain(|_, job| !is_meant(job));
        self.expiry = self.running.values().map(|job| job.until).min();
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest([self.expiry, (self.taken != [0; 2] || !self.buffer.is_empty()).then_some(self.period_end)])
    }
}
