//! A lane's send window, which follows the bandwidth-delay product of its link.
//!
//! Once per round trip the lane samples its delivery rate, as BBR does. A queue lengthens the round trip but not the
//! shortest one, so it does not grow the window. On a slow link, or after a pause of either member, the window shrinks to
//! what drains within a second: everything else for that member queues behind it.

use bruit_base::config::Config;
use bruit_base::time::{Duration, Instant, nanos};

/// The window as a multiple of the bandwidth-delay product. It must outgrow TCP's slow start, which doubles.
const GAIN: u64 = 3;

/// With fewer bytes in flight, a sample would measure the receiver's delayed acknowledgement.
const SAMPLE_MIN: usize = 32 << 10;

/// The longest that a window may take to drain, unless a longer `probe_interval` suggests such round trips. Not derived.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The smallest window, which is the minimum of `lane_window`. It still yields samples.
const SIZE_MIN: usize = 2 * SAMPLE_MIN;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// 0 until the first sample.
    estimate: usize,
    /// The bytes that the link delivers in [`DRAIN_TIME`], once a sample has taken longer than that.
    drained: Option<usize>,
    pub shortest_round_trip: Option<Duration>,
    sample: Option<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    /// It ends when the items before this one are acknowledged.
    end: u64,
    bytes: usize,
    began: Instant,
}

impl Window {
    pub fn size(&self, config: &Config) -> usize {
        let size = self.estimate.min(config.lane_window_max()).max(config.lane_window);
        self.drained.map_or(size, |drained| size.min(drained.max(SIZE_MIN)))
    }

    /// `in_flight` bytes precede the item `end`.
    pub fn on_sent(&mut self, now: Instant, end: u64, in_flight: usize) {
        if in_flight >= SAMPLE_MIN {
            self.sample.get_or_insert(Sample { end, bytes: in_flight, began: now });
        }
    }

    pub fn on_acknowledged(&mut self, now: Instant, config: &Config, upto: u64) {
        let Some(Sample { bytes, began, .. }) = self.sample.take_if(|sample| sample.end <= upto) else { return };
        let round_trip = now.since(began);
        let time = config.probe_interval.max(DRAIN_TIME);
        let drained = (bytes as u64).saturating_mul(nanos(time)) / nanos(round_trip).max(1);
        let drained = usize::try_from(drained).unwrap_or(usize::MAX);
        self.drained = if drained < bytes { Some(drained) } else { self.drained.map(|before| before.max(drained)) };
        // While samples get faster, TCP is in slow start, and may double several times during the next one.
        let gain = if self.shortest_round_trip > Some(round_trip) { 2 * GAIN } else { GAIN };
        let shortest = *self.shortest_round_trip.insert(self.shortest_round_trip.unwrap_or(round_trip).min(round_trip));
        let product = (bytes as u64).saturating_mul(nanos(shortest)) / nanos(round_trip).max(1);
        // A pause of the application says nothing about the link, so the estimate decays slowly.
        self.estimate = ((product * gain) as usize).max(self.estimate / 4 * 3);
    }

    /// Karn's rule: a retransmission yields no sample.
    pub fn on_retransmission(&mut self) {
        self.sample = None;
    }
}
