//! Detects a stalled total order, and diagnoses the cause. Every replica does this independently.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Status;
use super::anchors::Anchors;
use crate::replica::Log;
use bruit_base::time::{Duration, Instant};

/// Not derived: longer than a sequencer failover takes once the lock is free.
const STALLED_AFTER: Duration = Duration::from_secs(10);

const UNKNOWN_CAUSE: &str = "no sequencer makes progress; unless the voters have started within the last quorum_lease, \
    check the disks and the warnings of the other members";

#[derive(Debug, Default)]
pub struct Stall {
    /// The last announced position, and since when later events have been waiting.
    waiting: Option<(u64, Instant)>,
    pub warning: Option<String>,
}

impl Stall {
    pub fn observe(&mut self, now: Instant, status: &Status, is_open: bool, log: &mut Log) {
        let position = log.order.announced().until;
        let waiting = self.waiting.filter(|&(before, _)| before == position).unwrap_or((position, now));
        self.waiting = (is_open && log.order.has_unordered()).then_some(waiting);
        let waited = self.waiting.map(|(_, since)| now.since(since)).filter(|&waited| waited >= STALLED_AFTER);
        let cause = waited.and_then(|waited| {
            // A healthy cluster waits a lease for the lock, at its first start and after the holder has gone silent.
            let is_overdue = log.order_stall.is_some() || waited >= STALLED_AFTER + status.lease * 9 / 8;
            cause(status, log).or_else(|| is_overdue.then(|| UNKNOWN_CAUSE.into()))
        });
        if let (None, Some(cause)) = (&log.order_stall, &cause) {
            self.warning = Some(format!("the total order is stalled, so readers get no new events: {cause}"));
        }
        log.order_stall = cause;
    }
}

/// The cause and its remedy, separated by a semicolon.
fn cause(status: &Status, log: &Log) -> Option<String> {
    let anchors = Anchors::new(log, &status.voters);
    let missing: Vec<&str> = anchors.missing().take(5).map(|name| name.as_str()).collect();
    Some(match log.failure() {
        Some(failure) => format!("{failure}; reopen the log"),
        None if !status.has_quorum => "no quorum of the voters answers; start them, or check the network".into(),
        None if log.peers.acks.replicas.others().is_none() => match log.peers.acks.replicas.holders().first() {
            Some(name) => format!("the log is stored in the data_dir of {name}; start or forget that member"),
            None => "the replica set is unknown; start the seeds".into(),
        },
        None if !missing.is_empty() && log.peers.acks.replicas.stores().is_some() => {
            format!("it needs the stores {}; start them, or run `bruit doctor` if they are running", missing.join(", "))
        }
        None if !missing.is_empty() => {
            format!(
                "it needs the copies of {}; bring them back, or forget those that are gone for good",
                missing.join(", ")
            )
        }
        None => format!(
            "its first events are in the data_dir of {}; open the log there, or forget that member",
            anchors.absent_founder()?
        ),
    })
}
