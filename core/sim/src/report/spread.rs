//! Distributions.
//!
//! Percentiles use the nearest rank, so each is a measured value. An event that never happened sorts after all others,
//! so percentiles and the maximum can be "never". The mean covers only measured values, and the number of missing ones
//! is reported with it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// A distribution. `None` in a percentile or in the maximum means "never".
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Spread {
    /// How many values there are, including the missing ones.
    pub n: usize,
    /// How many of them never happened.
    pub missing: usize,
    /// The mean of the values that were measured.
    pub mean: Option<f64>,
    pub min: Option<f64>,
    pub p50: Option<f64>,
    pub p95: Option<f64>,
    pub p99: Option<f64>,
    pub max: Option<f64>,
}

impl Spread {
    pub fn of(values: impl IntoIterator<Item = Option<f64>>) -> Spread {
        let all: Vec<Option<f64>> = values.into_iter().collect();
        let n = all.len();
        let measured = sorted(all);
        let missing = n - measured.len();
        let rank = |share| nearest_rank(&measured, n, share);
        Spread {
            n,
            missing,
            mean: (!measured.is_empty()).then(|| measured.iter().sum::<f64>() / measured.len() as f64),
            min: measured.first().copied(),
            p50: rank(0.5),
            p95: rank(0.95),
            p99: rank(0.99),
            max: rank(1.0),
        }
    }

    pub(super) fn statistics(&self) -> [(&'static str, Option<f64>); 6] {
        [
            ("mean", self.mean),
            ("min", self.min),
            ("p50", self.p50),
            ("p95", self.p95),
            ("p99", self.p99),
            ("max", self.max),
        ]
    }
}

/// The values that were measured, the smallest first.
pub(super) fn sorted(values: Vec<Option<f64>>) -> Vec<f64> {
    let mut measured: Vec<f64> = values.into_iter().flatten().collect();
    measured.sort_unstable_by(f64::total_cmp);
    measured
}

/// `n`: how many values there are, including those that are missing at the end.
pub(super) fn nearest_rank(sorted: &[f64], n: usize, share: f64) -> Option<f64> {
    let rank = (libm::ceil(share * n as f64) as usize).clamp(1, n.max(1));
    sorted.get(rank - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(values: &[f64]) -> Vec<Option<f64>> {
        values.iter().copied().map(Some).collect()
    }

    /// In another project the "mean" was a minimum, so its averages were those of the best seeds.
    #[test]
    fn a_mean_is_a_mean_and_a_maximum_a_maximum() {
        let spread = Spread::of(some(&[4.0, 1.0, 10.0, 5.0]));
        assert_eq!((spread.mean, spread.min, spread.max), (Some(5.0), Some(1.0), Some(10.0)));
        assert_eq!((spread.n, spread.missing), (4, 0));
    }

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let hundred: Vec<f64> = (1..=100).map(f64::from).collect();
        let spread = Spread::of(some(&hundred));
        assert_eq!((spread.p50, spread.p95, spread.p99, spread.max), (Some(50.0), Some(95.0), Some(99.0), Some(100.0)));
        let spread = Spread::of(some(&[7.0]));
        assert_eq!((spread.p50, spread.p99, spread.max), (Some(7.0), Some(7.0), Some(7.0)));
        let spread = Spread::of(some(&[1.0, 2.0]));
        assert_eq!((spread.p50, spread.p95), (Some(1.0), Some(2.0)));
    }

    #[test]
    fn a_value_that_never_happened_counts_as_later_than_all_others() {
        let mut values = some(&[1.0, 2.0, 3.0]);
        values.push(None);
        let spread = Spread::of(values);
        assert_eq!((spread.n, spread.missing, spread.mean), (4, 1, Some(2.0)));
        assert_eq!((spread.p50, spread.p95, spread.max), (Some(2.0), None, None));
        let spread = Spread::of([None, None]);
        assert_eq!((spread.mean, spread.min, spread.p50), (None, None, None));
        let spread = Spread::of([]);
        assert_eq!((spread.n, spread.mean, spread.max), (0, None, None));
    }
}
