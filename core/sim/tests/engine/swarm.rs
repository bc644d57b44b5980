//! Random clusters with random faults, and the rules that must hold: the first seeds of `make swarm`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use bruit_proto::engine::Mutant;
use bruit_sim::check::Rule;
use bruit_sim::swarm::{Coverage, Outcome, Plan, run, run_twice, run_with};

/// How many seeds run. Together they must hit every coverage point.
const SEEDS: u64 = 300;

/// Runs the first seeds on all cores. Every tenth runs twice, to check that it is deterministic.
fn outcomes(seeds: u64) -> Vec<Outcome> {
    let next = AtomicU64::new(0);
    let worker = || {
        let mine = std::iter::from_fn(|| Some(next.fetch_add(1, Ordering::Relaxed)).filter(|&seed| seed < seeds));
        let outcome = |plan: Plan| if plan.seed.is_multiple_of(10) { run_twice(&plan) } else { run(&plan) };
        mine.map(Plan::draw).map(outcome).collect::<Vec<_>>()
    };
    let cores = thread::available_parallelism().map_or(1, |n| n.get());
    thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a seed panicked: see above")).collect()
    })
}

#[test]
#[ignore = "slow"]
fn all_rules_hold_and_all_coverage_points_are_hit() {
    let mut coverage = Coverage::default();
    let mut failed = Vec::new();
    for outcome in outcomes(SEEDS) {
        coverage.add(&outcome.coverage);
        if let Some(violation) = outcome.violation {
            failed.push(format!("seed {}: {violation}\n  make swarm SEEDS=1 FIRST={}", outcome.seed, outcome.seed));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(coverage.missed().is_empty(), "never hit: {}", coverage.missed().join(", "));
}

#[test]
fn all_rules_hold_in_a_short_swarm() {
    for outcome in outcomes(6) {
        assert_eq!(outcome.violation.map(|v| v.to_string()), None, "seed {}", outcome.seed);
    }
}

/// A receipt was due "at once", at the time zero. The simulator took that for a stall as long as the member's life, so its probes ended
/// half a minute late, in a calm cluster.
#[test]
#[ignore = "slow"]
fn a_deadline_that_has_passed_when_it_is_set_is_no_stall() {
    assert_eq!(run_with(&Plan::draw(92_000_179), None).violation.map(|v| v.to_string()), None);
}

/// The first member was about to leave when the faults ended. It was not started again, and all were compared with it.
#[test]
#[ignore = "slow"]
fn a_member_that_is_about_to_leave_does_not_count_as_healed() {
    assert_eq!(run_with(&Plan::draw(200_001_575), None).violation.map(|v| v.to_string()), None);
}

/// A namesake replaced a member that was cut off, and the others dropped the receipts that they owed it. It then got its name back.
#[test]
fn a_member_that_regains_its_name_gets_its_receipts() {
    assert_eq!(run(&Plan::draw(64_002_529)).violation.map(|v| v.to_string()), None);
}

/// With `profile = wan` and a lease of 2 s, the lease rather than the heartbeat sets the rate of renewals.
#[test]
#[ignore = "slow"]
fn many_claims_with_a_short_lease_cost_only_their_renewals() {
    assert_eq!(run(&Plan::draw(65_003_557)).violation.map(|v| v.to_string()), None);
}

/// With `transport = tcp`, a newcomer asked a crashed replica again after each refused connection, thousands of times a second.
#[test]
#[ignore = "slow"]
fn a_refused_connection_does_not_trigger_the_next_question() {
    for seed in [2_000_222, 2_004_867, 2_005_315] {
        assert_eq!(run(&Plan::draw(seed)).violation.map(|v| v.to_string()), None);
    }
}

/// With `rumor_fanout = 1`, most rounds drew a neighbour that had the remaining rumors already.
#[test]
fn rumors_may_wait_for_their_neighbour_to_be_drawn() {
    assert_eq!(run(&Plan::draw(2_003_576)).violation.map(|v| v.to_string()), None);
}

/// For each rule that an engine can break, the checks that may notice it first.
const CAUGHT_BY: [(Mutant, &[Rule]); 17] = [
    (Mutant::DeadReturn, &[Rule::Transition]),
    (Mutant::LeftReturn, &[Rule::Transition]),
    (Mutant::Hasty, &[Rule::Transition]),
    (Mutant::Forgetful, &[Rule::Monotone]),
    (Mutant::Usurper, &[Rule::Owner]),
    (Mutant::Dreamer, &[Rule::Foreign]),
    (Mutant::Gullible, &[Rule::Own]),
    (Mutant::Resigned, &[Rule::Agreement, Rule::FalseDeath]),
    (Mutant::Secretive, &[Rule::Story]),
    (Mutant::Hoarder, &[Rule::Memory]),
    (Mutant::Babbler, &[Rule::Traffic]),
    (Mutant::Incurious, &[Rule::Agreement]),
    (Mutant::Nervous, &[Rule::Peace]),
    (Mutant::Parrot, &[Rule::Once]),
    (Mutant::Careless, &[Rule::Delivered]),
    (Mutant::Stammerer, &[Rule::Messages]),
    (Mutant::Credulous, &[Rule::Queries]),
];

#[test]
#[ignore = "slow"]
fn the_check_for_a_rule_notices_an_engine_that_breaks_it() {
    assert_eq!(CAUGHT_BY.len(), Mutant::ALL.len());
    for (mutant, rules) in CAUGHT_BY {
        let violation = |seed| run_with(&Plan::draw(seed), Some(mutant)).violation;
        crate::mutants::assert_caught("engine", mutant, |seed| {
            violation(seed).is_some_and(|v| rules.contains(&v.rule))
        });
    }
}
