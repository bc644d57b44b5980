//! The data swarm: collections and logs under faults, on the code that real nodes run.

use bruit_sim::swarm::data::{Fault, Mutant, Plan, Retention, run};

/// Each mutant must be caught within this many seeds.
const SEEDS_MAX: u64 = 400;

/// Seeds that catch the mutants, from `swarm --mutants`. They only save time: if one no longer does, the test searches.
const HINTS: &[(&str, u64)] = &[
    ("AcksBeforeStoring", 0),
    ("BacksOffAtStop", 4),
    ("CommitsUnsynced", 104),
    ("CountsPlaceholders", 1),
    ("CountsWhileLeaving", 0),
    ("CoversLostRecords", 24),
    ("EndsAtDamage", 17),
    ("ExpiresInMinority", 0),
    ("ForgetsLastCut", 14),
    ("ForgetsSkipped", 12),
    ("ForgetsStoredSet", 4),
    ("FoundsBlindly", 68),
    ("IgnoresClosedStores", 28),
    ("IgnoresDoubt", 220),
    ("KeepsFailedBatch", 0),
    ("KeepsTornBatch", 8),
    ("LeavesUnheard", 0),
    ("LoadsUncommitted", 18),
    ("ServesUncommitted", 72),
    ("SkipsCatchUps", 0),
    ("SkipsDeletions", 0),
    ("SkipsHoles", 3),
    ("SkipsNumbers", 26),
    ("StoresPartOfBatch", 4),
    ("TakesNoCensus", 70),
    ("TrustsSnapshot", 0),
];

fn assert_passes(plan: &Plan) {
    let outcome = run(plan);
    assert_eq!(outcome.failure, None, "{plan:?}\n{}", outcome.story.join("\n"));
}

#[test]
fn the_first_seeds_keep_all_invariants() {
    crate::seeds(20).for_each(|seed| assert_passes(&Plan::draw(seed)));
}

/// A newcomer began its log behind the events that retention had removed, and its disk failed before it had recorded that.
#[test]
fn events_that_were_never_stored_do_not_count_as_lost() {
    [611, 704].into_iter().for_each(|seed| assert_passes(&Plan::draw(seed)));
}

/// In the first, a newcomer's only seed dies before it answers. In the second, a member acknowledges in the turn in which it loses power.
#[test]
fn seeds_that_once_confirmed_a_false_majority_pass() {
    [2286, 2740].into_iter().for_each(|seed| assert_passes(&Plan::draw(seed)));
}

#[test]
fn the_invariants_catch_the_mutants_of_replica_sets_and_journals() {
    assert_caught(|mutant| !matches!(mutant, Mutant::Log(_)));
}

#[test]
fn the_invariants_catch_the_mutants_of_logs() {
    assert_caught(|mutant| matches!(mutant, Mutant::Log(_)));
}

fn assert_caught(is_chosen: fn(&Mutant) -> bool) {
    for mutant in Mutant::all().into_iter().filter(is_chosen) {
        let name = format!("{mutant:?}");
        let hint = HINTS.iter().find(|(of, _)| name.contains(of)).map(|&(_, seed)| seed);
        let (seed, failure) =
            mutant.find(hint.into_iter().chain(0..SEEDS_MAX)).unwrap_or_else(|| panic!("{name} survives"));
        println!("{name}: seed {seed}: {failure}");
    }
}

#[test]
fn one_seed_replays_a_locked_ordered_durable_log_through_a_power_cut() {
    let plan = Plan {
        is_durable: true,
        has_locks: true,
        is_ordered: true,
        retention: Retention::All,
        faults: vec![Fault::PowerCut],
        ..Plan::draw(1)
    };
    let outcome = run(&plan);
    assert_eq!(outcome.failure, None);
    for what in ["lock granted", "power lost in a write", "reader resumed", "event in total order"] {
        assert!(outcome.counts.contains_key(what), "no {what}: {:?}", outcome.counts);
    }
    assert_eq!(run(&plan), outcome);
}
