//! The cache swarm.

use bruit_proto::cache::mutants::Rules;
use bruit_sim::swarm::cache::{Mutant, run};

#[test]
fn a_short_swarm_passes() {
    assert_eq!(run(0, Rules::default()).err(), None);
}

#[test]
#[ignore = "slow"]
fn no_seed_has_a_stale_value_or_a_needless_miss() {
    let failed = crate::seeds(30)
        .filter_map(|seed| run(seed, Rules::default()).err().map(|text| format!("seed {seed}: {text}")));
    let failed = Vec::from_iter(failed.take(10));
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
#[ignore = "slow"]
fn equal_seeds_give_equal_runs() {
    assert_eq!(run(1, Rules::default()), run(1, Rules::default()));
}

#[test]
#[ignore = "slow"]
fn every_mutant_is_caught() {
    for &mutant in Mutant::ALL {
        crate::mutants::assert_caught("cache", mutant, |seed| run(seed, Rules::without(Some(mutant))).is_err());
    }
}
