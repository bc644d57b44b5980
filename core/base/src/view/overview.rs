//! A cluster-wide summary from one node's perspective, for metrics and status pages.

use core::ops::AddAssign;

use crate::id::NodeName;
use crate::time::Duration;
use crate::view::MemberState;

/// A summary of the cluster, as one node sees it.
#[derive(Clone, Debug)]
pub struct Overview {
    /// The number of members in each state, in the order of [`MemberState::ALL`].
    pub members: [usize; MemberState::ALL.len()],
    /// The round-trip times of this node's pings since it started.
    pub round_trips: RoundTrips,
    /// `None` if this node is not a Raft voter.
    pub voting: Option<Voting>,
}

/// The state of the Raft group, as one voter sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voting {
    /// The Raft leader, or `None` if there is none or it is unknown.
    pub leader: Option<NodeName>,
    /// How long `leader` has had this value.
    pub age: Duration,
    /// Whether this node is the leader.
    pub leads: bool,
    /// How many elections the voters have held.
    pub elections: u64,
}

/// A histogram of ping round-trip times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrips {
    /// The number of samples per bucket: at most each of [`RoundTrips::BOUNDS`], and above the previous bound. The last
    /// bucket counts the samples above all bounds.
    counts: [u64; RoundTrips::BOUNDS.len() + 1],
    micros: u64,
}

impl RoundTrips {
    /// Bucket bounds, from loopback to intercontinental latency. The step of 2 to 2.5 is a choice, not derived.
    pub const BOUNDS: [Duration; 14] = [
        Duration::from_micros(100),
        Duration::from_micros(250),
        Duration::from_micros(500),
        Duration::from_micros(1_000),
        Duration::from_micros(2_500),
        Duration::from_micros(5_000),
        Duration::from_micros(10_000),
        Duration::from_micros(25_000),
        Duration::from_micros(50_000),
        Duration::from_micros(100_000),
        Duration::from_micros(250_000),
        Duration::from_micros(500_000),
        Duration::from_micros(1_000_000),
        Duration::from_micros(2_500_000),
    ];

    /// Iterates over the bounds and their cumulative counts.
    pub fn cumulated(&self) -> impl Iterator<Item = (Duration, u64)> + '_ {
        let sums = self.counts.iter().scan(0, |sum, count| {
            *sum += count;
            Some(*sum)
        });
        RoundTrips::BOUNDS.into_iter().zip(sums)
    }

    /// Returns the number of samples.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of all samples.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.micros)
    }
}

impl AddAssign<Duration> for RoundTrips {
    #[inline]
    fn add_assign(&mut self, took: Duration) {
        self.counts[RoundTrips::BOUNDS.partition_point(|&bound| bound < took)] += 1;
        self.micros = self.micros.saturating_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_trip_counts_for_every_bound_that_is_not_shorter() {
        let mut trips = RoundTrips::default();
        for micros in [90, 100, 101, 3_000_000] {
            trips += Duration::from_micros(micros);
        }
        let upto = |micros| trips.cumulated().find(|&(bound, _)| bound == Duration::from_micros(micros)).unwrap().1;
        assert_eq!((upto(100), upto(250), upto(2_500_000), trips.count()), (2, 3, 3, 4));
        assert_eq!(trips.sum(), Duration::from_micros(3_000_291));
    }
}
