//! Gossip timing: new information is sent promptly, then retransmitted a few times, once per `gossip_interval`.
//!
//! An update is sent immediately if no round ran recently. Otherwise it waits until `gossip_flush` after the last
//! round, which batches bursts. Each round consumes one interval, and rounds may run at most one interval ahead of
//! schedule, so a storm of updates causes one round per interval. At cluster startup many members arrive together, and
//! an application cannot use a member until it is listed, so rounds for new members may run up to five intervals ahead.
//!
//! If `gossip_interval_max` allows, the interval adapts as in paularlott/gossip. A round that is more than an interval
//! late indicates overload, and sets the interval to 1.25 times the delay. A round that is less than 0.8 intervals late
//! halves the excess. That library measures the delay of its gossip loop; bruit measures that of the driver, whatever
//! kept it busy.

use bruit_base::config::Config;
#[cfg(feature = "testing")]
use bruit_base::time::nanos;
use bruit_base::time::{Duration, Instant};

/// How many intervals ahead of schedule a round may run, normally and for new members. With 5 instead of 1, 200 members
/// that join simultaneously through one seed converge in 0.41 s instead of 0.64 s (simulated), with the same number of
/// packets. With thousands of joiners the round is too early for most: 2,000 take 0.6 s instead of 0.2 s if nothing
/// delays them, and 0.9 s with 8.
const AHEAD: u32 = 1;
const AHEAD_FOR_NEWCOMERS: u32 = 5;

#[derive(Debug, Default)]
pub struct GossipSchedule {
    due: Option<Instant>,
    last: Option<Instant>,
    paid: Instant,
    /// The time added to `gossip_interval` while rounds run late.
    extra: Duration,
    #[cfg(feature = "testing")]
    clock: Option<Duration>,
}

impl GossipSchedule {
    /// Schedules a round for new information.
    pub fn on_news(&mut self, now: Instant, config: &Config) {
        self.bring_forward(now, config, AHEAD);
    }

    /// Schedules a round for a new member.
    pub fn on_new_member(&mut self, now: Instant, config: &Config) {
        self.bring_forward(now, config, AHEAD_FOR_NEWCOMERS);
    }

    fn bring_forward(&mut self, now: Instant, config: &Config, ahead: u32) {
        let gathered = self.last.map_or(now, |last| last + config.gossip_flush);
        let soon = now.max(gathered).max(self.paid - self.interval(config) * ahead);
        let at = self.next_clock_tick(now, config).unwrap_or(soon);
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Cancels the next round, because nothing is left to send.
    pub fn stop(&mut self) {
        self.due = None;
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Returns whether a round is due and, if so, schedules the next.
    pub fn is_due(&mut self, now: Instant, config: &Config) -> bool {
        let Some(due) = self.due.filter(|&due| due <= now) else { return false };
        self.adapt(now.since(due), config);
        self.last = Some(now);
        self.paid = self.paid.max(now) + self.interval(config);
        self.due = Some(now + self.interval(config));
        true
    }

    fn interval(&self, config: &Config) -> Duration {
        config.gossip_interval + self.extra
    }

    fn adapt(&mut self, late: Duration, config: &Config) {
        let room = config.gossip_interval_max.saturating_sub(config.gossip_interval);
        let interval = self.interval(config);
        if late > interval {
            self.extra = (late * 5 / 4).saturating_sub(config.gossip_interval);
        } else if late < interval * 4 / 5 {
            self.extra /= 2;
        }
        self.extra = self.extra.min(room);
    }

    /// For the simulator's memberlist mode: sends rounds only on the ticks of a fixed clock.
    #[cfg(feature = "testing")]
    pub fn by_the_clock(&mut self, phase: Duration) {
        self.clock = Some(phase);
    }

    #[cfg(feature = "testing")]
    fn next_clock_tick(&self, now: Instant, config: &Config) -> Option<Instant> {
        let (first, beat) = (Instant::ZERO + self.clock?, nanos(config.gossip_interval));
        Some(first + Duration::from_nanos((nanos(now.since(first)) / beat + 1) * beat))
    }

    #[cfg(not(feature = "testing"))]
    fn next_clock_tick(&self, _: Instant, _: &Config) -> Option<Instant> {
        None
    }
}

const TIMES_MAX: usize = 128;

/// SWIM §4.1: each of n members sends a rumor λ · ⌈log10(n + 1)⌉ times.
pub fn times(mult: usize, n: usize) -> usize {
    let digits = n.max(1).ilog10() as usize + 1;
    (mult * digits).clamp(1, TIMES_MAX)
}

/// How many of `n` members a round goes to: `least`, or more with `fanout_mult`.
pub fn fanout(config: &Config, least: usize, n: usize) -> usize {
    let scaled = (config.fanout_mult.0 * n.next_power_of_two().ilog2()).div_ceil(1000);
    least.max(scaled as usize).min(super::table::DRAW_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// The pause after a round that was late by `late` milliseconds.
    fn pause(gossip_schedule: &mut GossipSchedule, config: &Config, late: u64) -> Duration {
        let now = gossip_schedule.deadline().unwrap_or(Instant::from_nanos(1_000_000_000)) + ms(late);
        assert!(gossip_schedule.is_due(now, config));
        gossip_schedule.deadline().expect("there is a next one").since(now)
    }

    fn begun(most: Duration) -> (GossipSchedule, Config) {
        let (mut gossip_schedule, mut config) = (GossipSchedule::default(), Config::new());
        config.gossip_interval_max = most;
        gossip_schedule.on_news(Instant::from_nanos(1_000_000_000), &config);
        (gossip_schedule, config)
    }

    #[test]
    fn late_rounds_come_less_often_and_punctual_ones_bring_it_back() {
        let (mut gossip_schedule, config) = begun(ms(400));
        let pauses =
            [0, 100, 120, 140, 120, 1_000, 320, 319, 0, 0].map(|late| pause(&mut gossip_schedule, &config, late));
        // 120 is late by more than 100, which gives 150. 140 and 120 are between 0.8 and 1 intervals. The bound is 400,
        // and it is reached from 320 on.
        let expected = [1_000, 1_000, 1_500, 1_500, 1_500, 4_000, 4_000, 2_500, 1_750, 1_375];
        assert_eq!(pauses, expected.map(|tenths| Duration::from_micros(tenths * 100)));
    }

    #[test]
    fn without_gossip_interval_max_the_interval_stays() {
        for most in [0, 50, 100] {
            let (mut gossip_schedule, config) = begun(ms(most));
            assert!(
                [0, 500, 5_000]
                    .iter()
                    .all(|&late| pause(&mut gossip_schedule, &config, late) == config.gossip_interval)
            );
        }
    }

    #[test]
    fn a_rumor_is_sent_more_often_for_each_digit_of_the_cluster_size() {
        assert_eq!([1, 9, 10, 99, 100].map(|n| times(4, n)), [4, 4, 8, 8, 12]);
    }
}
