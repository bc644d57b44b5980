//! Logs packets with an unknown key or cluster label. A misconfigured joiner gets no response, so this log is where its
//! operator finds the cause.
//!
//! Anyone can send such packets from any address, so the log is limited to one line an hour.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::context::Context;
use crate::delivery::logging::level;
use bruit_proto::time::Instant;
use bruit_proto::wire::encryption::Reject;

/// Packets before the first line. A joiner repeats its HELLO; a single packet may be a damaged one, or a port scan.
const PACKETS_MIN: u64 = 3;

/// The minimum time between two lines, in nanoseconds.
const LOG_INTERVAL: u64 = 60 * 60 * 1_000_000_000;

#[derive(Default)]
pub(crate) struct ForeignPackets {
    /// Packets since the last log line.
    packets: AtomicU64,
    /// The earliest time of the next log line, in nanoseconds.
    next: AtomicU64,
}

impl ForeignPackets {
    /// Counts a packet. Returns the number of packets since the last line when it is time for a new one.
    fn count(&self, now: Instant) -> Option<u64> {
        let packets = self.packets.fetch_add(1, Relaxed) + 1;
        let (now, next) = (now.as_nanos(), self.next.load(Relaxed));
        if packets < PACKETS_MIN
            || now < next
            || self.next.compare_exchange(next, now + LOG_INTERVAL, Relaxed, Relaxed).is_err()
        {
            return None;
        }
        self.packets.store(0, Relaxed);
        Some(packets)
    }

    /// Counts a packet that the envelope has rejected, and logs it if a line is due.
    pub fn on_reject(&self, node: &Arc<impl Context>, now: Instant, from: SocketAddr, reject: Reject) {
        node.tally().rejects[reject as usize].fetch_add(1, Relaxed);
        let cause = match reject {
            Reject::Key => "under a key that this node does not have, or with another cluster label",
            Reject::Mode => "encrypted although this node has no key, or in plaintext although it has one",
            _ => return,
        };
        if let Some(packets) = self.count(now) {
            let text = || {
                format!(
                    "{packets} packets came {cause}, the last from {from}; they are ignored: check the sender's keys and cluster option"
                )
            };
            node.log(level::WARNING, "bruit::node", text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_packets_cause_one_line_an_hour_however_many_come() {
        let foreign = ForeignPackets::default();
        let at = |s: u64| Instant::from_nanos(s * 1_000_000_000);
        let lines: Vec<u64> = (0..2 * 3600).filter(|&s| foreign.count(at(s)).is_some()).collect();
        assert_eq!(lines, [2, 3602]);
        let one = ForeignPackets::default();
        assert_eq!([5_000, 10_000].map(|s| one.count(at(s))), [None, None], "too few to mean anything");
        assert_eq!(one.count(at(20_000)), Some(3));
    }
}
