//! Dadgar, Phillips and Currey 2017, "Lifeguard: Local Health Awareness for More Accurate Failure Detection".
//!
//! The paper's SWIM is memberlist without Lifeguard; here it is our engine with every lever that ours has and SWIM has not
//! turned off, and with memberlist's ways of waiting and gossiping (`World::hang`, `Engine::imitate_memberlist`). What came of an
//! anomaly in the paper depends on details that it does not tell, above all on how many packets an agent gets through in a
//! pause of a millisecond; [`WORK`] is chosen so that the false positives come out as in the paper.

use bruit_proto::config::{Config, Milli, ProbeOrder};
use bruit_sim::{Delay, Duration, Network};

use super::anomaly::{Fault, Outcome, Trial, WATCH};
use super::lab::{Size, each, ms, quantile, secs};
use super::table::{Baseline, Better, Cost, Paper, Row, Slack, Table};

const MEMBERS: usize = 128;

/// §V: C; D and I in milliseconds.
pub const CONCURRENT: [usize; 9] = [1, 4, 8, 12, 16, 20, 24, 28, 32];
pub const LASTS: [u64; 6] = [128, 512, 2048, 8192, 16384, 32768];
pub const BETWEEN: [u64; 8] = [1, 4, 16, 64, 256, 1024, 4096, 16384];

/// Anomalies that the paper's SWIM takes for failures: those that last for longer than its suspicion.
const FOUND: [u64; 2] = [16384, 32768];

/// What an agent spends on each packet.
const WORK: Duration = Duration::from_micros(20);

/// A point of the grid. `i`: `None` in the threshold experiment.
#[derive(Clone, Copy, Debug)]
pub struct Cell {
    pub c: usize,
    pub d: u64,
    pub i: Option<u64>,
    pub repeat: u64,
}

/// 128 agents on the loopback of one machine with 16 cores.
fn loopback() -> Network {
    let delay = Delay::Uniform { least: Duration::from_micros(50), most: Duration::from_micros(500) };
    Network { delay, ..Network::default() }
}

/// The paper's SWIM: memberlist of 2017 as Consul sets it, nothing of Lifeguard, α 5.
pub fn swim() -> Config {
    let mut config = Config::new();
    config.probe_order = ProbeOrder::Robin;
    config.probe_interval = secs(1);
    config.probe_timeout = ms(500);
    config.probe_timeout_min = ms(500);
    config.probe_adaptive = false;
    config.probe_indirect_timeout = ms(500);
    config.indirect_checks = 3;
    config.nacks = false;
    config.buddy = false;
    config.suspicion_mult = Milli(5_000);
    config.suspicion_max_mult = Milli(1_000);
    config.suspicion_confirmations = 0;
    config.suspicion_probes = 0;
    config.local_health_max = 0;
    config.flap_half_life = Duration::ZERO;
    config.gossip_interval = ms(200);
    config.gossip_flush = ms(200);
    config.gossip_fanout = 3;
    config.retransmit_mult = 4;
    // PushPullInterval, 30 s, which memberlist multiplies by 3 at 128 members.
    config.sync_interval = secs(90);
    config.sync_on_mismatch = false;
    // Serf, not memberlist, calls the dead again.
    config.heal_interval = secs(3600);
    config
}

/// Lifeguard's three parts, each by itself or together, α 5, β 6.
pub fn parts(probe: bool, suspicion: bool, buddy: bool) -> Config {
    let mut config = swim();
    if probe {
        config.local_health_max = 8;
        config.nacks = true;
    }
    if suspicion {
        config.suspicion_max_mult = Milli(6_000);
        config.suspicion_confirmations = 3;
    }
    config.buddy = buddy;
    config
}

pub fn trial(config: &Config, fault: Fault, cell: Cell) -> Trial {
    // The same dice for every configuration.
    let words = [cell.c as u64, cell.d, cell.i.unwrap_or(0), cell.repeat];
    let seed = words.into_iter().fold(7, |s: u64, x| bruit_proto::rng::mix(s.wrapping_mul(1_000_003) ^ x));
    Trial {
        config: config.clone(),
        network: loopback(),
        members: MEMBERS,
        fault,
        memberlist: (fault == Fault::Hang).then_some(WORK),
        anomalous: cell.c,
        lasts: ms(cell.d),
        between: cell.i.map(ms),
        watch: WATCH,
        seed,
    }
}

fn run(config: &Config, fault: Fault, cells: &[Cell]) -> Vec<Outcome> {
    each(cells.len(), |k| trial(config, fault, cells[k]).run())
}

/// The interval experiment's cells.
fn grid(size: Size) -> Vec<Cell> {
    let (cs, ds, is): (&[usize], &[u64], &[u64]) = match size {
        Size::Full => (&CONCURRENT, &LASTS, &BETWEEN),
        Size::Short => (&[4, 16, 28], &[512, 16384], &[64, 4096]),
    };
    let mut cells = Vec::new();
    for &c in cs {
        for &d in ds {
            cells.extend(is.iter().map(|&i| Cell { c, d, i: Some(i), repeat: 0 }));
        }
    }
    cells
}

/// All runs of one kind together.
#[derive(Default)]
struct Sum {
    runs: f64,
    fp: f64,
    fp_outside: f64,
    packets: f64,
    bytes: f64,
    seconds: f64,
}

impl Sum {
    fn of<'a>(outcomes: impl Iterator<Item = &'a Outcome>) -> Sum {
        let mut sum = Sum::default();
        for o in outcomes {
            sum.runs += 1.0;
            sum.fp += o.false_dead as f64;
            sum.fp_outside += o.false_dead_outside as f64;
            sum.packets += o.packets as f64 / MEMBERS as f64;
            sum.bytes += o.bytes as f64 / MEMBERS as f64;
            sum.seconds += o.seconds;
        }
        sum
    }

    fn cost(&self) -> Cost {
        Cost { packets: self.packets / self.seconds, bytes: self.bytes / self.seconds }
    }
}

/// Reproduced if the paper's figure is within this factor of ours.
fn within(value: f64, factor: f64) -> Option<Baseline> {
    Some(Baseline { value, within: Some(value / factor..=value * factor), cost: None })
}

/// §V-C: how soon somebody is found who fails for good, or for long enough.
pub fn latency(size: Size) -> Table {
    let repeats = size.pick(1, 10);
    let found: &[u64] = size.pick(&FOUND[1..], &FOUND);
    let mut cells = Vec::new();
    for &c in size.pick(&CONCURRENT[4..5], &CONCURRENT[..]) {
        for &d in found {
            cells.extend((0..repeats).map(|repeat| Cell { c, d, i: None, repeat }));
        }
    }
    let times = |config: &Config, fault| {
        let outcomes = run(config, fault, &cells);
        let first: Vec<f64> = outcomes.iter().flat_map(|o| o.first.iter().copied()).collect();
        let full: Vec<f64> = outcomes.iter().flat_map(|o| o.full.iter().copied()).collect();
        (first, full)
    };
    let (theirs, ours, paused) =
        (times(&swim(), Fault::Hang), times(&Config::new(), Fault::Block), times(&Config::new(), Fault::Pause));
    // Table V, and the best of Table VII's columns with α 2, in percent of SWIM.
    let shares = [(0.5, "median", 12.44, 12.90), (0.99, "p99", 16.96, 16.93), (0.999, "p99.9", 19.40, 20.17)];
    let mut rows = Vec::new();
    for (share, name, first, full) in shares {
        for (what, paper, pick) in [
            ("first DEAD", first, (|t: &(Vec<f64>, Vec<f64>)| t.0.clone()) as fn(&(Vec<f64>, Vec<f64>)) -> Vec<f64>),
            ("all DEAD", full, |t| t.1.clone()),
        ] {
            let value = |t| quantile(&mut pick(t), share);
            let reach = match (what, name) {
                ("first DEAD", "median") => Some(0.54 * value(&theirs)),
                ("first DEAD", "p99.9") => Some(0.76 * value(&theirs)),
                _ => None,
            };
            rows.push(Row {
                paper: Paper::exactly(paper),
                baseline: size.pick(Baseline::told(value(&theirs)), within(value(&theirs), 1.05)),
                ours: Some(value(&ours)),
                reach,
                slack: Slack::By(0.3),
                note: format!("with the whole machine stopped, {:.2} s", value(&paused)),
                ..Row::new(format!("{what}, {name}"), "s")
            });
        }
    }
    Table {
        name: "lifeguard-latency",
        about: format!(
            "Lifeguard §V, Table V: among {MEMBERS} members, C = {} block in sends and receives for D = {} s; time \
             until the first and until all other members report DEAD, in {} runs. Baseline: the paper's SWIM with α \
             5.",
            if size == Size::Full { "1 to 32" } else { "16" },
            if size == Size::Full { "16.4 and 32.8" } else { "32.8" },
            cells.len(),
        ),
        rows,
    }
}

/// §V-D, §V-E: who is called dead and is not, and what it costs.
pub fn false_positives(size: Size) -> Table {
    let cells = grid(size);
    let of = |config: &Config, fault| Sum::of(run(config, fault, &cells).iter());
    let swims = run(&swim(), Fault::Hang, &cells);
    let theirs = Sum::of(swims.iter());
    let (blocked, paused) = (of(&Config::new(), Fault::Block), of(&Config::new(), Fault::Pause));
    let percent = |ours: f64, theirs: f64| if theirs > 0.0 { 100.0 * ours / theirs } else { 0.0 };
    let mut rows = Vec::new();
    if size == Size::Full {
        let runs = theirs.runs;
        let told = |what: &str, unit, paper, baseline, note: &str| Row {
            paper: Paper::exactly(paper),
            baseline,
            note: note.to_owned(),
            ..Row::new(what, unit)
        };
        rows.push(told("SWIM: FP", "a run", 78.5, within(theirs.fp / runs, 2.0), ""));
        let rare = "few events, each of which up to 127 members report";
        rows.push(told("SWIM: FP−", "a run", 0.307, within(theirs.fp_outside / runs, 8.0), rare));
        rows.push(told("SWIM: messages", "per member and run", 787.0, within(theirs.packets / runs, 1.15), ""));
        let codec = "memberlist's messages have 368 B on average, and bruit's are shorter";
        let kib = Baseline::told(theirs.bytes / runs / 1024.0);
        rows.push(told("SWIM: bytes", "KiB per member and run", 283.0, kib, codec));
        // Figure 2, read off.
        for (c, paper) in CONCURRENT.into_iter().zip([1.9, 12.5, 23.0, 48.0, 71.0, 94.0, 123.0, 160.0, 167.0]) {
            let here = Sum::of(cells.iter().zip(&swims).filter(|(cell, _)| cell.c == c).map(|(_, o)| o));
            rows.push(told(&format!("SWIM: FP, C = {c}"), "a run", paper, within(here.fp / here.runs, 2.5), ""));
        }
        // Table IV, in percent of SWIM; of every fifth run, which is enough to see that they are in their places.
        let (some, of_those): (Vec<Cell>, Vec<&Outcome>) = cells.iter().copied().zip(&swims).step_by(5).unzip();
        let theirs = Sum::of(of_those.into_iter());
        for (name, config, fp, fp_outside) in [
            ("LHA-Probe", parts(true, false, false), 67.72, 32.88),
            ("LHA-Suspicion", parts(false, true, false), 3.00, 6.71),
            ("Buddy System", parts(false, false, true), 94.08, 44.57),
            ("Lifeguard", parts(true, true, true), 1.53, 1.89),
        ] {
            let part = Sum::of(run(&config, Fault::Hang, &some).iter());
            rows.push(Row {
                better: Better::Neither,
                paper: Paper::exactly(fp),
                baseline: Baseline::told(percent(part.fp, theirs.fp)),
                note: format!(
                    "FP− {:.1} % (paper {fp_outside} %), messages {:.1} %, bytes {:.1} %",
                    percent(part.fp_outside, theirs.fp_outside),
                    percent(part.packets, theirs.packets),
                    percent(part.bytes, theirs.bytes)
                ),
                ..Row::new(format!("{name}: FP"), "% of SWIM")
            });
        }
    }
    for (name, ours) in [("blocked", &blocked), ("stopped", &paused)] {
        let of_swim = |what: &str, ours, theirs, paper, reach, slack, cost| Row {
            paper,
            ours: Some(percent(ours, theirs)),
            reach: Some(reach),
            slack: Slack::By(slack),
            cost,
            ..Row::new(format!("{name}: {what}"), "% of SWIM")
        };
        rows.push(of_swim("FP", ours.fp, theirs.fp, Paper::exactly(1.53), 1.53, 0.2, Some(ours.cost())));
        rows.push(of_swim("FP−", ours.fp_outside, theirs.fp_outside, Paper::exactly(1.89), 1.89, 0.2, None));
        // No comparison with the paper's 110.59 and 97.97 %, whose suspicions last four times as long: most of these anomalies
        // are over before its members have anything to announce and to take back.
        rows.push(of_swim("messages", ours.packets, theirs.packets, None, 111.0, 2.0, None));
        rows.push(of_swim("bytes", ours.bytes, theirs.bytes, None, 98.0, 2.0, None));
    }
    Table {
        name: "lifeguard",
        about: format!(
            "Lifeguard §V, Tables IV and VI, Figure 2: for two minutes, C of {MEMBERS} members have anomalies of \
             duration D at interval I; {} runs, one per C × D × I. The paper's figures are for its SWIM, then for \
             Lifeguard (α 5, β 6) as a percentage of those. bruit runs twice: *blocked* holds sends and receives \
             while timers run, as in the paper; *stopped* halts the whole machine, like CPU starvation.",
            cells.len(),
        ),
        rows,
    }
}
