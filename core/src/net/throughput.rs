//! Send and receive rates, their peaks, and the `log_stats` line.
//!
//! Nothing is measured per packet. The counters are sampled at most once a second, when a timer fires anyway or the
//! application asks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::context::Context;
use crate::delivery::logging::level;
use crate::stats::Tally;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::time::{Duration, Instant, nanos};

/// The shortest time over which rates are measured.
const SHORTEST: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Throughput(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    last: Option<Sample>,
    /// When the last log line was written, or when `log_stats` was set.
    line: Option<Sample>,
}

/// The totals at one time: bytes in and out, then messages in and out.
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

impl Throughput {
    /// Measures the rates, unless that was done within the last second.
    pub fn measure(&self, node: &Arc<impl Context>) {
        let now = clock::mono();
        let last = self.0.lock().last;
        if last.is_some_and(|last| now.since(last.at) < SHORTEST) {
            return;
        }
        let Some(sample) = Self::sample(node, now) else { return };
        let mut throughput = self.0.lock();
        let Some(before) = throughput.last.replace(sample) else { return };
        let elapsed = u128::from(nanos(now.since(before.at)).max(1));
        for ((rate, peak), (after, before)) in rates(node.tally()).iter().zip(sample.totals.iter().zip(before.totals)) {
            let scaled = u128::from(after.saturating_sub(before)) * 1_000_000_000 + elapsed / 2;
            let a_second = u64::try_from(scaled / elapsed).unwrap_or(u64::MAX);
            rate.store(a_second, Relaxed);
            peak.fetch_max(a_second, Relaxed);
        }
    }

    /// Returns `None` if the node is not running.
    fn sample(node: &Arc<impl Context>, now: Instant) -> Option<Sample> {
        let (messages_in, messages_out) = node.with_engine(|engine| engine.messages())?;
        let Tally { datagram_bytes_in, record_bytes_in, datagram_bytes_out, record_bytes_out, .. } = node.tally();
        let sum = |a: &AtomicU64, b: &AtomicU64| a.load(Relaxed) + b.load(Relaxed);
        let bytes = [sum(datagram_bytes_in, record_bytes_in), sum(datagram_bytes_out, record_bytes_out)];
        Some(Sample { at: now, totals: [bytes[0], bytes[1], messages_in, messages_out] })
    }

    /// Logs the `log_stats` line if it is due. Returns the time of the next one, or `None` if the option is off.
    pub fn log_stats(&self, node: &Arc<impl Context>) -> Option<Instant> {
        let period = node.config().log_stats;
        if period.is_zero() || !node.logs(level::INFO) {
            self.0.lock().line = None;
            return None;
        }
        let now = clock::mono();
        let last = self.0.lock().line;
        if let Some(last) = last.filter(|last| now < last.at + period) {
            return Some(last.at + period);
        }
        let sample = Self::sample(node, now)?;
        self.0.lock().line = Some(sample);
        if let Some(last) = last {
            self.measure(node);
            node.log(level::INFO, "bruit::stats", || Self::line(node, last, sample));
        }
        Some(now + period)
    }

    fn line(node: &Arc<impl Context>, last: Sample, sample: Sample) -> String {
        let (live, suspects) = node.with_engine(|engine| (engine.live(), engine.suspects())).unwrap_or_default();
        let mut line = format!("seconds={} live={live} suspects={suspects}", sample.at.since(last.at).as_secs());
        let names = ["bytes_in", "bytes_out", "messages_in", "messages_out"];
        let counts = sample.totals.iter().zip(last.totals).map(|(now, before)| now.saturating_sub(before));
        for (name, count) in names.iter().zip(counts) {
            line += &format!(" {name}={count}");
        }
        for (name, (_, peak)) in names.iter().zip(rates(node.tally())) {
            line += &format!(" {name}_peak={}", peak.load(Relaxed));
        }
        line
    }
}
