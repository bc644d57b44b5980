//! The quorum group in simulated worlds: Raft alone, the protocol on top of it, and whole engines.

mod client;
mod cluster;
mod degraded;
mod distant;
mod durable;
mod ephemerals;
mod large_state;
mod machine;
mod one_group;
mod one_holder;
mod periodic;
mod raft;
mod restarts;
mod round_trips;
mod rules;
mod stored_state;
mod swarm;
mod transactions;
mod workload;
mod world;

use bruit_proto::consensus::mutants::Mutant;

type Check = Result<(), String>;

fn ensure(is_so: bool, otherwise: &str) -> Check {
    if is_so { Ok(()) } else { Err(otherwise.into()) }
}

/// That scenario ends well, and not where the rule is broken.
fn needs_rule(rule: Mutant, scenario: impl Fn(Option<Mutant>) -> Check) {
    scenario(None).unwrap();
    assert!(scenario(Some(rule)).is_err(), "{rule:?} goes unnoticed");
}

/// Runs a swarm. QUORUM_SEEDS=10000 runs that many seeds, and QUORUM_FIRST=7 begins with that one.
fn each_seed(usual: u64, run: impl Fn(u64) -> Check) {
    let number = |name| std::env::var(name).ok().and_then(|n| n.parse::<u64>().ok());
    let first = number("QUORUM_FIRST").unwrap_or(0);
    let seeds = first..first + number("QUORUM_SEEDS").unwrap_or(usual);
    let failed = seeds.filter(|&seed| run(seed).inspect_err(|what| println!("seed {seed}: {what}")).is_err());
    assert_eq!(failed.collect::<Vec<_>>(), [0; 0], "these seeds fail");
}

/// A swarm fails with that finding if the rule is broken.
fn catches(rule: Mutant, finding: &str, run: impl Fn(u64, Option<Mutant>) -> Check) {
    let is_caught = |seed| run(seed, Some(rule)).is_err_and(|what| what.contains(finding));
    crate::mutants::assert_caught("consensus", rule, is_caught);
}
