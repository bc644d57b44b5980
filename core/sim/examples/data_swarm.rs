//! Runs seeds of the data swarm. docs/design/testing.md says what it does.
//!
//! `data_swarm FIRST COUNT` prints the failures, `data_swarm SEED` tells the story of one run, and `data_swarm mutants COUNT` finds the
//! first seed that catches each mutant.

use std::collections::BTreeMap;
use std::process::ExitCode;

use bruit_sim::swarm::data::{Mutant, Plan, run};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Vec<u64> = args.iter().filter_map(|arg| arg.parse().ok()).collect();
    let has_passed = match (args.first().map(String::as_str), &numbers[..]) {
        (Some("mutants"), &[count]) => find_mutants(count, args.get(2).map_or("", String::as_str)),
        (_, &[seed]) => tell(seed),
        (_, &[first, count]) => run_seeds(first, count),
        _ => {
            eprintln!("usage: data_swarm FIRST COUNT | SEED | mutants COUNT [NAME]");
            return ExitCode::from(2);
        }
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_seeds(first: u64, count: u64) -> bool {
    let (mut counts, mut failures) = (BTreeMap::<String, u64>::new(), 0);
    for seed in first..first + count {
        let outcome = run(&Plan::new(seed));
        outcome.counts.into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
        if let Some(failure) = outcome.failure {
            println!("seed {seed}: {failure}");
            failures += 1;
        }
    }
    println!("{failures} of {count} seeds failed; {counts:?}");
    failures == 0
}

fn tell(seed: u64) -> bool {
    let plan = Plan::new(seed);
    let outcome = run(&plan);
    println!("{plan:?}\n{}\n{}", outcome.story.join("\n"), outcome.failure.as_deref().unwrap_or("passed"));
    outcome.failure.is_none()
}

fn find_mutants(count: u64, name: &str) -> bool {
    let is_caught = |mutant: &Mutant| {
        let failure = |seed| run(&Plan { mutant: Some(*mutant), ..Plan::new(seed) }).failure;
        let found = (0..count)
            .filter(|&seed| mutant.can_show_in(&Plan::new(seed)))
            .find_map(|seed| Some((seed, failure(seed).filter(|_| run(&Plan::new(seed)).failure.is_none())?)));
        println!("{mutant:?}: {found:?}");
        found.is_some()
    };
    let chosen = Mutant::all().into_iter().filter(|mutant| format!("{mutant:?}").contains(name));
    chosen.filter(|mutant| !is_caught(mutant)).count() == 0
}
