//! The data swarm: collections and logs under faults, on the code that real nodes run.

use bruit_sim::swarm::data::{Fault, Mutant, Plan, Retention, run};

/// Each mutant must be caught within this many seeds.
const SEEDS_MAX: u64 = 400;

/// Seeds that have caught the mutants. They only save time: if one no longer does, the test searches.
const HINTS: &[(&str, u64)] = &[
    ("AcksBeforeStoring", 3),
    ("CountsPlaceholders", 1),
    ("CountsWhileLeaving", 1),
    ("CoversLostRecords", 13),
    ("EndsAtDamage", 77),
    ("ExpiresInMinority", 7),
    ("ForgetsLastCut", 16),
    ("ForgetsSkipped", 3),
    ("ForgetsStoredSet", 5),
    ("FoundsBlindly", 16),
    ("IgnoresClosedStores", 20),
    ("IgnoresDoubt", 51),
    ("KeepsFailedBatch", 2),
    ("KeepsTornBatch", 147),
    ("LoadsUncommitted", 38),
    ("ServesUncommitted", 157),
    ("SkipsDeletions", 0),
    ("SkipsHoles", 1),
    ("SkipsNumbers", 1),
    ("StoresPartOfBatch", 8),
    ("TakesNoCensus", 35),
    ("TrustsSnapshot", 0),
];

fn assert_passes(plan: &Plan) {
    let outcome = run(plan);
    assert_eq!(outcome.failure, None, "{plan:?}\n{}", outcome.story.join("\n"));
}

fn assert_caught(family: &str) {
    for mutant in Mutant::all().into_iter().filter(|mutant| format!("{mutant:?}").starts_with(family)) {
        let name = format!("{mutant:?}");
        let hint = HINTS.iter().find(|(of, _)| name.contains(of)).map(|&(_, seed)| seed);
        let catches = |seed| run(&Plan { mutant: Some(mutant), ..Plan::new(seed) }).failure.is_some();
        assert!(
            hint.into_iter().chain(0..SEEDS_MAX).filter(|&seed| mutant.can_show_in(&Plan::new(seed))).any(catches),
            "{name} survives"
        );
    }
}

#[test]
fn the_first_seeds_keep_all_invariants() {
    let count = std::env::var("BRUIT_SEEDS").map_or(40, |n| n.parse().expect("a number"));
    (0..count).for_each(|seed| assert_passes(&Plan::new(seed)));
}

#[test]
fn the_invariants_catch_the_mutants_of_replica_sets() {
    assert_caught("Enrollment");
}

#[test]
fn the_invariants_catch_the_mutants_of_journals() {
    assert_caught("Journal");
}

#[test]
fn the_invariants_catch_the_mutants_of_logs() {
    assert_caught("Log");
}

/// The sequencer had removed events before it ordered them, and a reader that still had them skipped later ones silently.
#[test]
fn a_reader_gets_a_gap_when_retention_overtakes_the_total_order() {
    let plan = Plan { rounds: 1, ..Plan::new(36) };
    assert!(plan.is_ordered && plan.retention == Retention::Latest);
    assert_passes(&plan);
}

/// A newcomer wrote and restarted before it had learned the replica set. Because it had data, it then ignored that its seed had a
/// stored copy, and confirmed a majority by itself.
#[test]
fn a_restarted_newcomer_founds_no_set_while_a_witness_has_a_stored_copy() {
    assert_passes(&Plan::new(216));
}

#[test]
fn one_seed_replays_a_locked_ordered_durable_log_through_a_power_cut() {
    let plan = Plan {
        is_durable: true,
        has_locks: true,
        is_ordered: true,
        retention: Retention::All,
        faults: vec![Fault::PowerCut],
        ..Plan::new(1)
    };
    let outcome = run(&plan);
    assert_eq!(outcome.failure, None);
    for what in ["lock granted", "power lost in a write", "reader resumed", "event in total order"] {
        assert!(outcome.counts.contains_key(what), "no {what}: {:?}", outcome.counts);
    }
    assert_eq!(run(&plan), outcome);
}
