//! What a node knows of its cluster as a whole, at one moment: for metrics and status pages.

use core::ops::AddAssign;

use crate::id::NodeName;
use crate::time::Duration;
use crate::view::MemberState;

/// The cluster as a whole, as one node sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Overview {
    /// How many listed members have each state, in the order of [`MemberState::ALL`].
    pub members: [usize; MemberState::ALL.len()],
    /// How long the acknowledgements of this node's pings have taken, since its start.
    pub round_trips: RoundTrips,
    /// `None` if this node does not vote about locks and agreed keys.
    pub voting: Option<Voting>,
}

/// The voters (option `quorum`), as one of them sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Voting {
    /// The voter that leads the others. `None` while there is none, or this node does not know it.
    pub leader: Option<NodeName>,
    /// How long that has been so.
    pub age: Duration,
    /// This node leads.
    pub leads: bool,
    /// How many elections the voters have held.
    pub elections: u64,
}

/// How long acknowledgements have taken: a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrips {
    /// How many took at most as long as each of [`RoundTrips::BOUNDS`], and longer than the one before. The last number
    /// counts those that took longer than all of them.
    counts: [u64; RoundTrips::BOUNDS.len() + 1],
    micros: u64,
}

impl RoundTrips {
    /// From two processes on one machine to two continents. Chosen: a factor of two to two and a half between neighbours.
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

    /// How many took at most as long as each bound, in the order of the bounds.
    pub fn cumulated(&self) -> impl Iterator<Item = (Duration, u64)> + '_ {
        let sums = self.counts.iter().scan(0, |sum, count| {
            *sum += count;
            Some(*sum)
        });
        RoundTrips::BOUNDS.into_iter().zip(sums)
    }

    /// How many there were.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// How long all of them took together.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.micros)
    }
}

impl AddAssign<Duration> for RoundTrips {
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
