//! Runs many seeds of the cluster, data and stores swarms: `make swarm SEEDS=n FIRST=first`. docs/design/testing.md describes them.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use bruit_proto::rng::mix;
use bruit_sim::swarm::{self, Coverage, data, stores};

const USAGE: &str = "usage: swarm [--seeds n] [--first seed] [--only cluster|data|stores] [--keep-going] [--coverage] \
    [--transcript] [--hash]";

/// A run of this many seeds or more must hit every coverage point.
const FULL: u64 = 400;

/// How many runs may be spent on shrinking a failing plan.
const EFFORT: usize = 400;

/// One in this many seeds runs twice, to check that it is deterministic.
const REPEAT_EVERY: u64 = 16;

#[derive(Default)]
struct Options {
    seeds: u64,
    first: u64,
    only: Option<String>,
    keep_going: bool,
    /// Prints every coverage point.
    table: bool,
    /// Prints the run of the smallest plan that fails.
    transcript: bool,
    /// Prints only a hash over all runs of each swarm.
    hash: bool,
}

fn options() -> Result<Options, String> {
    let mut options = Options { seeds: FULL, ..Options::default() };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut number =
            || args.next().and_then(|n| n.parse().ok()).ok_or(format!("{arg}: expected a number after it"));
        match arg.as_str() {
            "--seeds" => options.seeds = number()?,
            "--first" => options.first = number()?,
            "--only" => {
                let name =
                    args.next().filter(|name| [Clusters::NAME, Data::NAME, Stores::NAME].contains(&name.as_str()));
                options.only = Some(name.ok_or("--only: expected cluster, data or stores after it")?);
            }
            "--keep-going" => options.keep_going = true,
            "--coverage" => options.table = true,
            "--transcript" => options.transcript = true,
            "--hash" => (options.hash, options.keep_going) = (true, true),
            _ => return Err(format!("{arg}: no such option; {USAGE}")),
        }
    }
    Ok(options)
}

fn main() -> ExitCode {
    let options = match options() {
        Ok(options) => options,
        Err(text) => {
            eprintln!("{text}");
            return ExitCode::from(2);
        }
    };
    // A panic is caught, and reported with its seed like any other failure.
    std::panic::set_hook(Box::new(|_| {}));
    let has_passed = sweep::<Clusters>(&options) & sweep::<Data>(&options) & sweep::<Stores>(&options);
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// One of the swarms. A value holds the totals of its runs.
trait Swarm: Default {
    const NAME: &str;
    type Outcome: Send;

    fn run(seed: u64) -> Self::Outcome;
    /// Returns the run's trace, and why it has failed.
    fn add(&mut self, seed: u64, outcome: Self::Outcome) -> (u64, Option<String>);
    /// Prints the totals. Returns false if the runs have missed something that they must reach.
    fn report(&self, options: &Options) -> bool;
    /// Prints the plan of a failing seed, and the smallest plan that fails.
    fn explain(seed: u64, failure: &str, with_transcript: bool);
}

/// Runs all seeds, and explains the first failure of each kind. Returns whether all have passed.
fn sweep<S: Swarm>(options: &Options) -> bool {
    let name = S::NAME;
    if options.only.as_ref().is_some_and(|only| only != name) {
        return true;
    }
    let (mut totals, mut traces, mut failures) = (S::default(), BTreeMap::new(), BTreeMap::new());
    let (began, mut last_report) = (Instant::now(), Instant::now());
    run_all(options, S::run, |seed, outcome| {
        let (trace, failure) = outcome.map_or_else(|panic| (0, Some(panic)), |outcome| totals.add(seed, outcome));
        traces.insert(seed, trace);
        if let Some(failure) = failure.filter(|_| !options.hash) {
            println!("{name} seed {seed}: {failure}");
            failures.insert(seed, failure);
        }
        if last_report.elapsed() >= Duration::from_secs(5) && !options.hash {
            last_report = Instant::now();
            let (done, all) = (traces.len() as u64, options.seeds);
            let left = began.elapsed().as_secs_f64() * (all - done) as f64 / done as f64;
            println!("{done} of {all} {name} seeds, {} failed, {left:.0} s left", failures.len());
        }
        failures.is_empty() || options.keep_going
    });
    // It is the same in every build and on every machine.
    let hash = traces.iter().fold(0, |hash, (seed, trace)| mix(mix(hash ^ seed) ^ trace));
    if options.hash {
        println!("{hash:016x}");
        return true;
    }
    println!("{} of {} {name} seeds passed; traces {hash:016x}", traces.len() - failures.len(), traces.len());
    let is_complete = totals.report(options);
    let mut kinds = BTreeMap::<String, Vec<u64>>::new();
    failures.iter().for_each(|(&seed, failure)| kinds.entry(kind(failure)).or_default().push(seed));
    kinds.iter().for_each(|(kind, seeds)| println!("{} times \"{kind}\": seeds {seeds:?}", seeds.len()));
    for seed in kinds.values().map(|seeds| seeds[0]) {
        println!("\n{name} seed {seed}, commit {}: {}", commit(), failures[&seed]);
        println!("again: make swarm SEEDS=1 FIRST={seed} SWARM_FLAGS='--only {name}'");
        S::explain(seed, &failures[&seed], options.transcript);
    }
    failures.is_empty() && is_complete
}

/// Runs the seeds on all cores. It starts no further one once `on_done` has returned false.
fn run_all<T: Send>(options: &Options, run: fn(u64) -> T, mut on_done: impl FnMut(u64, Result<T, String>) -> bool) {
    let (next, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let (send, receive) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, |n| n.get()) {
            let (send, next, stop) = (send.clone(), &next, &stop);
            scope.spawn(move || {
                while let Some(i) =
                    Some(next.fetch_add(1, Relaxed)).filter(|&i| i < options.seeds && !stop.load(Relaxed))
                {
                    let seed = options.first + i;
                    send.send((seed, catch(|| run(seed)))).expect("the receiver outlives the workers");
                }
            });
        }
        drop(send);
        for (seed, outcome) in receive {
            stop.fetch_or(!on_done(seed, outcome), Relaxed);
        }
    });
}

fn catch<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        format!("panicked: {}", text.unwrap_or_default())
    })
}

/// A failure without its times, names and numbers.
fn kind(failure: &str) -> String {
    let words = failure.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

fn commit() -> String {
    let output = Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output().ok();
    let commit = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string());
    commit.filter(|commit| !commit.is_empty()).unwrap_or("unknown".into())
}

#[derive(Default)]
struct Clusters {
    coverage: Coverage,
    steps: u64,
    simulated: Duration,
    /// The slowest agreement, as a share of its bound: (share, seed).
    slowest: (f64, u64),
    /// The most packets in a second, per node: (packets, seed).
    busiest: (u64, u64),
}

impl Swarm for Clusters {
    const NAME: &str = "cluster";
    type Outcome = swarm::Outcome;

    fn run(seed: u64) -> swarm::Outcome {
        let plan = swarm::Plan::draw(seed);
        if seed.is_multiple_of(REPEAT_EVERY) { swarm::run_twice(&plan) } else { swarm::run(&plan) }
    }

    fn add(&mut self, seed: u64, outcome: swarm::Outcome) -> (u64, Option<String>) {
        self.coverage.add(&outcome.coverage);
        self.steps += outcome.steps;
        self.simulated += outcome.simulated;
        self.busiest = self.busiest.max((outcome.busiest, seed));
        if let Some((took, bound)) = outcome.agreed {
            let share = took.as_secs_f64() / bound.as_secs_f64();
            self.slowest = if share > self.slowest.0 { (share, seed) } else { self.slowest };
        }
        (outcome.trace, outcome.violation.map(|violation| violation.to_string()))
    }

    fn report(&self, options: &Options) -> bool {
        if options.table {
            for (name, seeds, exempt) in self.coverage.table() {
                let why = exempt.map_or(String::new(), |why| format!("  exempt: {why}"));
                println!("{seeds:>8} {name}{why}");
            }
        }
        let (hours, (share, seed)) = (self.simulated.as_secs_f64() / 3600.0, self.slowest);
        let (steps, percent) = (self.steps, share * 100.0);
        println!("{steps} steps, {hours:.1} h simulated; slowest agreement {percent:.0} % of its bound (seed {seed})");
        println!("busiest second: {} packets for each node (seed {})", self.busiest.0, self.busiest.1);
        let missed = self.coverage.missed();
        let is_complete = options.seeds < FULL || missed.is_empty();
        if !is_complete {
            println!("never hit: {}", missed.join(", "));
        }
        is_complete
    }

    fn explain(seed: u64, _: &str, with_transcript: bool) {
        let failure = |plan: &swarm::Plan| {
            catch(|| swarm::run_twice(plan).violation.map(|violation| violation.to_string())).unwrap_or_else(Some)
        };
        let plan = swarm::Plan::draw(seed);
        println!("{plan}");
        let least = swarm::shrink(&plan, EFFORT, &mut |plan| failure(plan).is_some());
        println!("\nshrunk to:\n{least}\nfails: {}", failure(&least).as_deref().unwrap_or("not any more"));
        if with_transcript {
            println!("{}", catch(|| swarm::transcript(&least)).unwrap_or_else(|panic| panic));
        }
    }
}

/// How often each fault and each check has taken place.
#[derive(Default)]
struct Data(BTreeMap<String, u64>);

impl Swarm for Data {
    const NAME: &str = "data";
    type Outcome = data::Outcome;

    fn run(seed: u64) -> data::Outcome {
        Data::run_plan(&data::Plan::draw(seed))
    }

    fn add(&mut self, _: u64, outcome: data::Outcome) -> (u64, Option<String>) {
        outcome.counts.into_iter().for_each(|(what, count)| *self.0.entry(what).or_default() += count);
        (outcome.trace, outcome.failure)
    }

    fn report(&self, options: &Options) -> bool {
        self.0.iter().filter(|_| options.table).for_each(|(what, count)| println!("{count:>8} {what}"));
        true
    }

    fn explain(seed: u64, first: &str, with_transcript: bool) {
        let failure = |plan: &data::Plan| catch(|| Data::run_plan(plan).failure).unwrap_or_else(Some);
        let plan = data::Plan::draw(seed);
        println!("{plan:?}");
        let least =
            data::shrink(&plan, EFFORT, &mut |plan| failure(plan).is_some_and(|text| kind(&text) == kind(first)));
        println!("\nshrunk to:\n{least:?}\nfails: {}", failure(&least).as_deref().unwrap_or("not any more"));
        if with_transcript {
            println!("{}", catch(|| data::run(&least).story.join("\n")).unwrap_or_else(|panic| panic));
        }
    }
}

impl Data {
    fn run_plan(plan: &data::Plan) -> data::Outcome {
        if plan.seed.is_multiple_of(REPEAT_EVERY) { data::run_twice(plan) } else { data::run(plan) }
    }
}

#[derive(Default)]
struct Stores(Data);

impl Swarm for Stores {
    const NAME: &str = "stores";
    type Outcome = data::Outcome;

    fn run(seed: u64) -> data::Outcome {
        let mut outcome = stores::run(seed);
        if seed.is_multiple_of(REPEAT_EVERY) && outcome != stores::run(seed) {
            outcome.failure.get_or_insert_with(|| "two runs of the seed differ".into());
        }
        outcome
    }

    fn add(&mut self, seed: u64, outcome: data::Outcome) -> (u64, Option<String>) {
        self.0.add(seed, outcome)
    }

    fn report(&self, options: &Options) -> bool {
        self.0.report(options)
    }

    fn explain(seed: u64, _: &str, with_transcript: bool) {
        if with_transcript {
            println!("{}", catch(|| stores::run(seed).story.join("\n")).unwrap_or_else(|panic| panic));
        }
    }
}
