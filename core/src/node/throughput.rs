//! Send and receive rates, their peaks, and the `log_stats` line.
//!
//! Nothing is measured per packet. The counters are sampled at most once a second, when a timer fires anyway or the
//! application asks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::Shared;
use crate::delivery::logging::level;
use crate::stats::Tally;
use bruit_os::clock;
use bruit_proto::time::{Duration, Instant, nanos};

/// The shortest time over which rates are measured.
const SHORTEST: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Throughput {
    last: Option<Sample>,
    /// When the last log line was written, or when `log_stats` was set.
    line: Option<Sample>,
}

/// What was counted until then: bytes in and out, and messages in and out.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    totals: [u64; 4],
}

fn rates(tally: &Tally) -> [(&AtomicU64, &AtomicU64); 4] {
    [
        (&tally.bytes_in_rate, &tally.bytes_in_peak),
        (&tally.bytes_out_rate, &tally.bytes_out_peak),
        (&tally.messages_in_rate, &tally.messages_in_peak),
        (&tally.messages_out_rate, &tally.messages_out_peak),
    ]
}

impl Shared {
    /// Measures the rates, unless that was done within the last second.
    pub(super) fn measure(self: &Arc<Self>) {
        let now = clock::mono();
        let last = self.throughput.lock().last;
        if last.is_some_and(|last| now.since(last.at) < SHORTEST) {
            return;
        }
        let Some(sample) = self.sample(now) else { return };
        let mut throughput = self.throughput.lock();
        let Some(before) = throughput.last.replace(sample) else { return };
        let elapsed = u128::from(nanos(now.since(before.at)).max(1));
        for ((rate, peak), (after, before)) in rates(&self.tally).iter().zip(sample.totals.iter().zip(before.totals)) {
            let scaled = u128::from(after.saturating_sub(before)) * 1_000_000_000 + elapsed / 2;
            let a_second = u64::try_from(scaled / elapsed).unwrap_or(u64::MAX);
            rate.store(a_second, Relaxed);
            peak.fetch_max(a_second, Relaxed);
        }
    }

    /// `None`: the node does not run.
    fn sample(self: &Arc<Self>, now: Instant) -> Option<Sample> {
        let (messages_in, messages_out) = self.peek(|live| live.engine.messages())?;
        let Tally { datagram_bytes_in, record_bytes_in, datagram_bytes_out, record_bytes_out, .. } = &self.tally;
        let sum = |a: &AtomicU64, b: &AtomicU64| a.load(Relaxed) + b.load(Relaxed);
        let bytes = [sum(datagram_bytes_in, record_bytes_in), sum(datagram_bytes_out, record_bytes_out)];
        Some(Sample { at: now, totals: [bytes[0], bytes[1], messages_in, messages_out] })
    }

    /// Writes the line of `log_stats` if it is due. Returns when the next one is. `None`: the option is off.
    pub(super) fn log_stats(self: &Arc<Self>) -> Option<Instant> {
        let period = self.config.lock().log_stats;
        if period.is_zero() || !self.log.wants(level::INFO) {
            self.throughput.lock().line = None;
            return None;
        }
        let now = clock::mono();
        let last = self.throughput.lock().line;
        if let Some(last) = last.filter(|last| now < last.at + period) {
            return Some(last.at + period);
        }
        let sample = self.sample(now)?;
        self.throughput.lock().line = Some(sample);
        if let Some(last) = last {
            self.measure();
            self.log(level::INFO, "bruit::stats", || self.line(last, sample));
        }
        Some(now + period)
    }

    fn line(self: &Arc<Self>, last: Sample, sample: Sample) -> String {
        let (live, suspects) = self.peek(|live| (live.engine.live(), live.engine.suspects())).unwrap_or_default();
        let mut line = format!("seconds={} live={live} suspects={suspects}", sample.at.since(last.at).as_secs());
        let names = ["bytes_in", "bytes_out", "messages_in", "messages_out"];
        let counts = sample.totals.iter().zip(last.totals).map(|(now, before)| now.saturating_sub(before));
        for (name, count) in names.iter().zip(counts) {
            line += &format!(" {name}={count}");
        }
        for (name, (_, peak)) in names.iter().zip(rates(&self.tally)) {
            line += &format!(" {name}_peak={}", peak.load(Relaxed));
        }
        line
    }
}
