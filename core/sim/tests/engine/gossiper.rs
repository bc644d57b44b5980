//! Rumors in rounds: the figures that deeborania/gossiper (0.1.0) prints for its own simulator, and ours for the same
//! cases.
//!
//! In that simulator every node that has a rumor pushes it to `fanout` peers in each round. All packets arrive at the
//! end of their round. A rumor is dropped eight rounds after it was made, so each node sends it up to 24 times. In our
//! cases a packet takes one gossip interval (`a packet a round`, the fastest that the other simulator allows) or the
//! time that it takes in a data centre (`lan`). Both count gossip intervals since the first packet.
//!
//! By default a node of 25 sends a rumor 8 times, and anti-entropy brings it to the few that missed it. That costs
//! less, and with heavy loss it takes longer for those few. With `retransmit_mult = 12` a node sends it 24 times, like
//! the other simulator.
//!
//!     cargo test --release -p bruit-sim --test simulated gossiper:: -- --include-ignored --nocapture

use bruit_proto::wire::frame::kind_name;
use bruit_sim::report::Spread;
use bruit_sim::{Report, Run, Scenario};

struct Case {
    nodes: usize,
    /// Lines of the scenario above its phases, and in the phase with the rumor.
    above: &'static str,
    phase: &'static str,
    what: &'static str,
    theirs: Theirs,
    trials: usize,
    /// The figure that must not be slower than theirs, and how many percent of our trials must succeed.
    ours: Ours,
}

#[derive(Clone, Copy)]
enum Ours {
    Mean,
    Median { succeed: f64 },
}

enum Theirs {
    /// The mean and the 95th percentile of the rounds, and the messages per trial if they are known.
    Rounds(f64, u64, Option<u64>),
    /// How many percent of their trials reach all nodes.
    Succeed(u64),
}

const AS_OFTEN: &str = "retransmit_mult = 12";

const CASES: &[Case] = &[
    case(25, "", "", "", Theirs::Rounds(4.15, 5, Some(128)), 100),
    case(100, "", "", "", Theirs::Rounds(5.65, 6, Some(653)), 50),
    case(250, "", "", "", Theirs::Rounds(6.7, 7, Some(1_887)), 20),
    case(1_000, "", "", "", Theirs::Rounds(7.65, 8, Some(7_558)), 5),
    case(25, "", "loss = 0.1", "10 % loss", Theirs::Rounds(4.47, 5, None), 100),
    by_median(case(25, "", "loss = 0.3", "30 % loss", Theirs::Rounds(5.16, 6, None), 100), 1.0),
    case(25, AS_OFTEN, "loss = 0.3", "30 % loss, as often", Theirs::Rounds(5.16, 6, None), 100),
    by_median(case(25, "", "loss = 0.5", "50 % loss", Theirs::Rounds(6.45, 8, None), 100), 0.9),
    case(25, AS_OFTEN, "loss = 0.5", "50 % loss, as often", Theirs::Rounds(6.45, 8, None), 100),
    by_median(case(25, "", "loss = 0.7", "70 % loss", Theirs::Succeed(41), 100), 0.9),
    by_median(case(25, AS_OFTEN, "loss = 0.7", "70 % loss, as often", Theirs::Succeed(41), 100), 0.95),
    // Their packets are delayed by up to three rounds, and ours by up to ten delays.
    case(25, "", "reorder = 0.25", "a quarter comes late", Theirs::Rounds(4.83, 6, None), 100),
    case(25, "gossip_fanout = 2", "", "fan-out 2", Theirs::Rounds(5.05, 8, None), 100),
    case(25, "gossip_fanout = 1", "", "fan-out 1", Theirs::Succeed(86), 100),
    case(100, "gossip_fanout = 2", "", "fan-out 2", Theirs::Rounds(7.35, 8, None), 50),
    case(100, "gossip_fanout = 1", "", "fan-out 1", Theirs::Succeed(0), 50),
];

const fn case(
    nodes: usize,
    above: &'static str,
    phase: &'static str,
    what: &'static str,
    theirs: Theirs,
    trials: usize,
) -> Case {
    Case { nodes, above, phase, what, theirs, trials, ours: Ours::Mean }
}

const fn by_median(case: Case, succeed: f64) -> Case {
    Case { ours: Ours::Median { succeed }, ..case }
}

const A_PACKET_A_ROUND: &str = "gossip_interval = 100ms\ngossip_flush = 0\ndelay = fixed 100ms";

fn run(case: &Case, network: &str) -> Report {
    let Case { nodes, above, phase, trials, .. } = case;
    let text = format!(
        "nodes = {nodes}\ntopology = full\nsample = 0\n{network}\n{above}\n[phase calm]\nfor = 1s\n\
         [phase news]\nfor = 60s\ntell = 1\nuntil = reach 1\n{phase}\n"
    );
    // The number of trials is for an optimised build. An unoptimised one takes ten times as long.
    let trials = if cfg!(debug_assertions) { trials.div_ceil(10) } else { *trials };
    Scenario::parse(&text).unwrap().run(&Run { trials: Some(trials), jobs: 0, ..Run::default() }).unwrap()
}

/// Packets that begin with the rumor. A rumor that rides on another packet costs nothing.
fn messages(report: &Report) -> f64 {
    let news = |kind: usize| kind_name(kind as u8).is_some_and(|name| name.starts_with("STATE"));
    let sent: u64 = report
        .trials
        .iter()
        .flat_map(|trial| trial.phases.last())
        .flat_map(|phase| phase.sent.packets.iter().enumerate().filter(|(kind, _)| news(*kind)))
        .map(|(_, packets)| packets)
        .sum();
    sent as f64 / report.trials.len() as f64
}

#[test]
#[ignore = "slow"]
fn a_rumor_always_arrives_and_takes_no_more_rounds_than_in_gossiper() {
    println!(
        "| nodes | | gossiper: mean, p95 | messages | a packet a round: mean, p50, p95, all | messages | lan: ms, p95, all |"
    );
    println!("|---:|---|---|---:|---|---:|---|");
    let mut behind = Vec::new();
    for case in CASES {
        let (slow, lan) = (run(case, A_PACKET_A_ROUND), run(case, ""));
        let [rounds, intervals] = [&slow, &lan].map(|report| report.measure("rounds to 100 %").unwrap());
        let took = lan.measure("reach 100 %").unwrap();
        let figure = |value: Option<f64>, digits: usize| value.map_or("never".into(), |v| format!("{v:.digits$}"));
        let (theirs, sent) = match case.theirs {
            Theirs::Rounds(mean, p95, sent) => (format!("{mean}, {p95}"), sent.map_or("".into(), |n| n.to_string())),
            Theirs::Succeed(percent) => (format!("{percent} % succeed"), String::new()),
        };
        let share = |report: &Report| format!("{:.0} %", 100.0 * report.success_rate());
        println!(
            "| {} | {} | {theirs} | {sent} | {}, {}, {}, {} | {:.0} | {}, {}, {} |",
            case.nodes,
            case.what,
            figure(rounds.mean, 2),
            figure(rounds.p50, 0),
            figure(rounds.p95, 0),
            share(&slow),
            messages(&slow),
            figure(took.mean, 0),
            figure(took.p95, 0),
            share(&lan),
        );
        let succeed = if let Ours::Median { succeed } = case.ours { succeed } else { 1.0 };
        for (report, which) in [(&slow, "a packet a round"), (&lan, "lan")] {
            if report.success_rate() < succeed {
                behind.push(format!("{} nodes, {}, {which}: {report}", case.nodes, case.what));
            }
        }
        let pick = |spread: &Spread| if let Ours::Mean = case.ours { spread.mean } else { spread.p50 };
        // One more round is allowed, because the means of few trials differ by that much.
        if let Theirs::Rounds(mean, ..) = case.theirs {
            if pick(rounds).is_none_or(|ours| ours > mean + 1.0) || pick(intervals).is_none_or(|ours| ours > mean) {
                behind.push(format!("{} nodes, {}: {rounds:?}, {intervals:?} against {mean}", case.nodes, case.what));
            }
        }
    }
    assert!(behind.is_empty(), "{}", behind.join("\n"));
}

/// In the other simulator, none of 50 trials with 12 or 20 nodes in a line reaches the end.
#[test]
#[ignore = "slow"]
fn in_a_line_the_rumor_reaches_the_far_end() {
    for nodes in [10, 12, 20, 50] {
        let text = format!(
            "nodes = {nodes}\ntopology = line\nform = 0\nsample = 0\ngossip_fanout = 2\n[phase news]\ntell = n0\nuntil = reach 1"
        );
        let report = Scenario::parse(&text).unwrap().run(&Run { trials: Some(50), ..Run::default() }).unwrap();
        assert_eq!(report.success_rate(), 1.0, "{nodes}: {report}");
        println!("a line of {nodes}: {:.0} ms, at most {:.0} ms", took(&report).0, took(&report).1);
    }
}

/// In the other simulator, the rumor is gone after a partition of ten rounds, even on the side where it was made.
#[test]
#[ignore = "slow"]
fn after_a_partition_of_ten_rounds_the_rumor_reaches_all() {
    for seconds in [1, 60] {
        let text = format!(
            "nodes = 25\ntopology = full\nsample = 0\n[phase apart]\nfor = {seconds}s\npartition = 50%\ntell = 1\n\
             [phase healed]\nfor = 60s\nuntil = reach 1"
        );
        let report = Scenario::parse(&text).unwrap().run(&Run { trials: Some(20), ..Run::default() }).unwrap();
        assert_eq!(report.success_rate(), 1.0, "{seconds} s: {report}");
        let healed = report.measure("healed").unwrap();
        println!(
            "apart for {seconds} s: {:.0} ms after it healed, at most {:.0} ms",
            healed.mean.unwrap(),
            healed.max.unwrap()
        );
    }
}

fn took(report: &Report) -> (f64, f64) {
    let reach = report.measure("reach 100 %").unwrap();
    (reach.mean.unwrap(), reach.max.unwrap())
}
