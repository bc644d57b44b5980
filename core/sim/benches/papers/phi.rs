//! φ accrual (Hayashibara, Défago, Yared, Katayama 2004, IS-RR-2004-010 §V): a week of heartbeats from Japan to Switzerland.
//!
//! The trace is not public. What is made here has its published statistics, and what those leave open is fitted so that
//! the paper's own algorithm gives the paper's curve on it: see [`Trace`]. Then ours is held against both.

use std::hint::black_box;
use std::time::{Duration, Instant as Clock};

use bruit_proto::config::PhiModel;
use bruit_proto::membership::phi::{Arrivals, Limit, Parameters};
use bruit_proto::rng::Rng;
use bruit_proto::time::Instant;
use bruit_sim::faulty_network::{normal, unit};

use super::lab::{Size, each, mean};
use super::table::{Baseline, Paper, Row, Slack, Table};

/// Heartbeats sent, and lost in so many runs, of which these are the longest.
const SENT: u64 = 5_845_712;
const LOST: u64 = 23_191;
const BURSTS: usize = 814;
const LONGEST: [u64; 5] = [1_093, 819, 621, 503, 495];

/// Read off Figures 8 and 9: Φ, mistakes a second, seconds until a crash right after a heartbeat is detected.
const CURVE: [(f64, f64, f64); 10] = [
    (0.5, 0.24, 0.25),
    (1.0, 0.087, 0.26),
    (2.0, 0.050, 0.27),
    (3.0, 0.039, 0.28),
    (5.0, 0.029, 0.29),
    (8.0, 0.022, 0.30),
    (10.0, 0.0125, 0.36),
    (12.0, 0.0036, 0.60),
    (14.0, 0.0026, 1.25),
    (16.0, 0.0011, 2.57),
];

/// How well we know it: the mistakes' axis is logarithmic, and the week's own dice are not ours.
const MISTAKES_WITHIN: f64 = 1.6;

/// Two parts in a hundred of an axis of three seconds.
const DETECTION_WITHIN: f64 = 0.06;

/// Detection times at which we are compared, and what we reach for.
const TIMES: [(f64, Option<f64>); 5] = [(0.30, None), (0.36, Some(0.010)), (0.60, None), (1.25, None), (2.50, None)];

/// A heartbeat that arrived.
struct Heartbeat {
    sent: Instant,
    at: Instant,
}

/// The week. All times are milliseconds.
///
/// Published, and so here: a heartbeat each 103.5 (deviation 0.19, least 101.7, one of 234.3); 814 runs of lost ones, with these
/// five longest and this sum; intervals of 103.9 on average with a deviation of 104.1; round trips of 283.3 ± 27.3, from 270.2 to 717.8.
///
/// Fitted: a delay is half a round trip. The other 809 runs are as long as 9.3 · e^2.3, with e drawn from an exponential
/// distribution, which gives the intervals their deviation; they are spread evenly. Delays rise by 1.6 from heartbeat to
/// heartbeat and fall back at every ninth, as with a queue that fills slowly and drains at once: without something like
/// it no trace gives the published curve, on which only one interval in forty is longer than the mean by half
/// a deviation. One heartbeat in fifty comes later than it would, by up to 42; how many by how much is read off the
/// curve. Three stretches of 22 minutes are longer by 150, which gives round trips their deviation and intervals nothing.
struct Trace {
    rng: Rng,
    number: u64,
    sent: f64,
    at: f64,
    queue: f64,
    detour: f64,
    /// Those lost: the first of a run, and how many. The next run is the last here.
    lost: Vec<(u64, u64)>,
    delays: Moments,
}

/// Such a share of heartbeats is late, by between the second and the third.
const LATE: [(f64, f64, f64); 8] = [
    (0.0100, 2.3, 7.0),
    (0.0028, 7.0, 12.7),
    (0.0010, 12.7, 16.8),
    (0.0012, 16.8, 23.3),
    (0.0010, 23.3, 30.7),
    (0.0022, 30.7, 34.7),
    (0.0004, 34.7, 38.4),
    (0.00003, 38.4, 41.8),
];

impl Trace {
    fn new(seed: u64) -> Trace {
        let mut rng = Rng::new(seed);
        let lost = bursts(&mut rng);
        Trace { rng, number: 0, sent: 1_000.0, at: 0.0, queue: 0.0, detour: 0.0, lost, delays: Moments::default() }
    }

    fn delay(&mut self) -> f64 {
        let share = self.number as f64 / SENT as f64;
        let far = [0.2, 0.55, 0.8].iter().any(|&from| (from..from + 0.0022).contains(&share));
        self.detour += (if far { 150.0 } else { 0.0 } - self.detour).clamp(-0.5, 0.5);
        let rng = &mut self.rng;
        self.queue = if self.number.is_multiple_of(9) { 0.0 } else { self.queue + 1.6 * (0.9 + 0.2 * unit(rng)) };
        let mut lot = unit(rng);
        let mut late = 0.0;
        for (share, least, most) in LATE {
            if lot < share {
                late = least + (most - least) * unit(rng);
                break;
            }
            lot -= share;
        }
        135.1 + 0.48 * normal(rng).abs() + self.queue + self.detour + late
    }

    /// Whether the heartbeat of that number is lost.
    fn is_lost(&mut self) -> bool {
        while self.lost.last().is_some_and(|&(first, len)| self.number >= first + len) {
            self.lost.pop();
        }
        self.lost.last().is_some_and(|&(first, _)| self.number >= first)
    }
}

impl Iterator for Trace {
    type Item = Heartbeat;

    fn next(&mut self) -> Option<Heartbeat> {
        while self.number < SENT {
            self.number += 1;
            let pause = if self.number == 2_000_000 { 234.3 } else { 103.5 + 0.18 * normal(&mut self.rng) };
            self.sent += pause.max(101.7);
            let delay = self.delay();
            if self.is_lost() {
                continue;
            }
            self.delays.add(2.0 * delay);
            // They do not overtake each other.
            self.at = (self.sent + delay).max(self.at);
            return Some(Heartbeat { sent: instant(self.sent), at: instant(self.at) });
        }
        None
    }
}

fn instant(ms: f64) -> Instant {
    Instant::from_nanos((ms * 1e6) as u64)
}

/// Runs of lost heartbeats, the last one first.
fn bursts(rng: &mut Rng) -> Vec<(u64, u64)> {
    let rest = BURSTS - LONGEST.len();
    let length = |i: usize| 9.3 * (-(1.0 - (i as f64 + 0.5) / rest as f64).ln()).powf(2.3);
    let mut lengths: Vec<u64> = (0..rest).map(|i| (length(i).round() as u64).clamp(1, LONGEST[4] - 1)).collect();
    lengths.extend(LONGEST);
    // What rounding left over.
    let all: u64 = lengths.iter().sum();
    for i in 0..LOST.abs_diff(all) as usize {
        lengths[rest / 2 + i] = if all < LOST { lengths[rest / 2 + i] + 1 } else { lengths[rest / 2 + i] - 1 };
    }
    assert_eq!((lengths.len(), lengths.iter().sum()), (BURSTS, LOST));
    rng.shuffle(&mut lengths);
    let mut firsts: Vec<u64> = (0..BURSTS).map(|_| 2_000 + rng.below(SENT - 4_000)).collect();
    firsts.sort_unstable();
    let (mut bursts, mut free): (Vec<(u64, u64)>, u64) = (Vec::new(), 0);
    for (first, len) in firsts.into_iter().zip(lengths) {
        let first = first.max(free);
        free = first + len + 1;
        bursts.push((first, len));
    }
    bursts.reverse();
    bursts
}

#[derive(Clone, Copy, Default)]
struct Moments {
    n: f64,
    sum: f64,
    squares: f64,
    most: f64,
}

impl Moments {
    fn add(&mut self, x: f64) {
        (self.n, self.sum, self.squares, self.most) =
            (self.n + 1.0, self.sum + x, self.squares + x * x, self.most.max(x));
    }

    fn mean(&self) -> f64 {
        self.sum / self.n
    }

    fn deviation(&self) -> f64 {
        (self.squares / self.n - self.mean().powi(2)).sqrt()
    }
}

/// A detector with many thresholds, and what comes of each.
struct Watch {
    parameters: Parameters,
    arrivals: Arrivals,
    thresholds: Vec<f64>,
    limits: Vec<Limit>,
    deadlines: Vec<Instant>,
    mistakes: Vec<u64>,
    /// Microseconds from sending to the deadline, over all heartbeats.
    detection: Vec<u64>,
    seen: u64,
}

impl Watch {
    fn new(parameters: Parameters, thresholds: Vec<f64>) -> Watch {
        let limits: Vec<Limit> = thresholds.iter().map(|&phi| Limit::new(parameters.model, phi)).collect();
        let n = limits.len();
        Watch {
            parameters,
            arrivals: Arrivals::new(Instant::ZERO, &parameters),
            thresholds,
            limits,
            deadlines: vec![Instant::from_nanos(u64::MAX); n],
            mistakes: vec![0; n],
            detection: vec![0; n],
            seen: 0,
        }
    }

    fn hear(&mut self, heartbeat: &Heartbeat) {
        for (mistakes, &deadline) in self.mistakes.iter_mut().zip(&self.deadlines) {
            if heartbeat.at <= deadline {
                break;
            }
            *mistakes += 1;
        }
        self.arrivals.arrive(heartbeat.at, &self.parameters);
        if self.arrivals.samples() < self.parameters.window {
            return;
        }
        self.seen += 1;
        for ((deadline, sum), &limit) in self.deadlines.iter_mut().zip(&mut self.detection).zip(&self.limits) {
            *deadline = self.arrivals.deadline(limit);
            *sum += (deadline.as_nanos() - heartbeat.sent.as_nanos()) / 1_000;
        }
    }

    /// (Φ, seconds to detection, mistakes a second) of each threshold.
    fn curve(&self, seconds: f64) -> Vec<(f64, f64, f64)> {
        let point = |i: usize| {
            let detection = self.detection[i] as f64 / self.seen as f64 / 1e6;
            (self.thresholds[i], detection, self.mistakes[i] as f64 / seconds)
        };
        (0..self.limits.len()).map(point).collect()
    }
}

/// Mistakes a second where it takes that long to detect a crash: between points as a power of the time.
fn mistakes_at(curve: &[(f64, f64, f64)], time: f64) -> f64 {
    let above = curve.iter().position(|&(_, t, _)| t >= time).expect("the thresholds reach so far").max(1);
    let ((_, t0, m0), (_, t1, m1)) = (curve[above - 1], curve[above]);
    let share = (time.ln() - t0.ln()) / (t1.ln() - t0.ln());
    (m0.ln() + share * (m1.ln() - m0.ln())).exp()
}

fn geometric(first: f64, last: f64, n: usize) -> impl Iterator<Item = f64> {
    (0..n).map(move |i| first * (last / first).powf(i as f64 / (n - 1) as f64))
}

struct Week {
    intervals: Moments,
    round_trips: Moments,
    paper: Vec<(f64, f64, f64)>,
    normal: Vec<(f64, f64, f64)>,
    exponential: Vec<(f64, f64, f64)>,
}

fn week(seed: u64) -> Week {
    let ms = Duration::from_millis;
    // The paper's: nothing assumed, nothing capped, and no deviation too small.
    let its = Parameters::new(PhiModel::Normal, 1_000, ms(100), Duration::ZERO, Duration::MAX);
    // Ours: the defaults of lan, at a tenth of its heartbeats' interval.
    let ours = |model| Parameters::new(model, 1_000, ms(200), ms(10), ms(1_000));
    let beyond = geometric(20.0, 6_000.0, 7);
    let mut paper = Watch::new(its, CURVE.iter().map(|point| point.0).chain(beyond).collect());
    let mut normal = Watch::new(ours(PhiModel::Normal), geometric(1.0, 20_000.0, 24).collect());
    let mut exponential = Watch::new(ours(PhiModel::Exponential), geometric(0.5, 12.0, 24).collect());
    let mut trace = Trace::new(seed);
    let (mut intervals, mut before) = (Moments::default(), None::<Instant>);
    for heartbeat in trace.by_ref() {
        [&mut paper, &mut normal, &mut exponential].into_iter().for_each(|watch| watch.hear(&heartbeat));
        if let Some(before) = before.replace(heartbeat.at) {
            intervals.add(heartbeat.at.since(before).as_secs_f64() * 1e3);
        }
    }
    let seconds = (trace.sent - 1_000.0) / 1e3;
    Week {
        intervals,
        round_trips: trace.delays,
        paper: paper.curve(seconds),
        normal: normal.curve(seconds),
        exponential: exponential.curve(seconds),
    }
}

pub fn accrual(size: Size) -> Table {
    let weeks = each(size.pick(1, 8), |i| week(2004 + i as u64));
    let all = |of: &dyn Fn(&Week) -> f64| mean(&weeks.iter().map(of).collect::<Vec<f64>>());
    let mut rows = Vec::new();
    type Of<'a> = &'a dyn Fn(&Week) -> f64;
    let statistics: [(&str, f64, f64, Of<'_>); 5] = [
        ("intervals, mean", 103.9, 0.1, &|w| w.intervals.mean()),
        ("intervals, deviation", 104.1, 1.0, &|w| w.intervals.deviation()),
        ("round trips, mean", 283.3, 4.0, &|w| w.round_trips.mean()),
        ("round trips, deviation", 27.3, 2.0, &|w| w.round_trips.deviation()),
        ("round trips, longest", 717.8, 60.0, &|w| w.round_trips.most),
    ];
    for (what, figure, by, of) in statistics {
        let (paper, baseline) = (Paper::exactly(figure), Baseline::about(all(of), by));
        rows.push(Row { paper, baseline, ..Row::new(what, "ms") });
    }
    for (i, (phi, mistakes, detection)) in CURVE.into_iter().enumerate() {
        let value = all(&|w| w.paper[i].2);
        rows.push(Row {
            paper: Paper::exactly(mistakes),
            baseline: Some(Baseline {
                value,
                within: Some(value / MISTAKES_WITHIN..=value * MISTAKES_WITHIN),
                cost: None,
            }),
            slack: Slack::By(0.0001),
            ..Row::new(format!("Φ = {phi}: mistakes"), "per second")
        });
        // Above it, see the note.
        if phi <= 10.0 {
            rows.push(Row {
                paper: Paper::exactly(detection),
                baseline: Baseline::about(all(&|w| w.paper[i].1), DETECTION_WITHIN),
                note: if phi == 10.0 { beyond(&weeks) } else { String::new() },
                ..Row::new(format!("Φ = {phi}: detection"), "s")
            });
        }
    }
    for (name, curve) in [("normal", (|w| &w.normal) as fn(&Week) -> &Vec<_>), ("exponential", |w| &w.exponential)] {
        for (time, reach) in TIMES {
            let figure = mistakes_at(&CURVE.map(|(phi, m, t)| (phi, t, m)), time);
            let theirs = all(&|w| mistakes_at(&w.paper, time));
            rows.push(Row {
                paper: Paper::exactly(figure),
                baseline: Baseline::told(theirs),
                ours: Some(all(&|w| mistakes_at(curve(w), time))),
                reach: Some(reach.unwrap_or(figure).min(theirs)),
                slack: Slack::By(0.0001),
                ..Row::new(format!("mistakes at a detection time of {time:.2} s, {name}"), "per second")
            });
        }
    }
    for (name, model) in [("normal", PhiModel::Normal), ("exponential", PhiModel::Exponential)] {
        rows.push(Row {
            ours: Some(evaluation(model)),
            reach: Some(15.0),
            slack: Slack::Machine,
            ..Row::new(format!("φ of one silence, {name}"), "ns")
        });
    }
    let about =
        "Hayashibara et al. 2004 §V, Figures 8 and 9: a synthetic week of heartbeats with the paper's statistics, \
             5,845,712 sent and 0.4 % lost in 814 bursts. Baseline: the normal model with 1,000 samples. bruit uses \
             the lan defaults, scaled to ten times the heartbeat rate."
            .to_owned();
    Table { name: "phi", about, rows }
}

/// What is not reproduced, and why it cannot be.
fn beyond(weeks: &[Week]) -> String {
    let here = |i: usize| mean(&weeks.iter().map(|w| w.paper[i].1).collect::<Vec<f64>>());
    format!(
        "the paper's 0.60, 1.25 and 2.57 s for Φ = 12, 14 and 16 do not come out; here it is {:.2}, {:.2} and {:.2} s. Exact \
         arithmetic cannot give them on any trace of these statistics: detection takes the delay (142 ms), the mean (104 ms) \
         and z(Φ) deviations of the window, and those are on average at most the deviation of all intervals, so it is \
         at most 1.04 s for Φ = 14 and 1.10 s for Φ = 16. Where Φ nears 16, 1 − P has no digits left in a double",
        here(7),
        here(8),
        here(9)
    )
}

/// Nanoseconds for one evaluation, over silences from none to where φ reaches 8.
fn evaluation(model: PhiModel) -> f64 {
    let parameters =
        Parameters::new(model, 1_000, Duration::from_millis(200), Duration::from_millis(10), Duration::MAX);
    let (mut arrivals, mut rng, mut now) = (Arrivals::new(Instant::ZERO, &parameters), Rng::new(1), 0.0);
    for _ in 0..2_000 {
        now += 103.5 + 10.0 * normal(&mut rng);
        arrivals.arrive(instant(now), &parameters);
    }
    let deadline = arrivals.deadline(Limit::new(model, 8.0)).since(instant(now));
    const SILENCES: u32 = 1_000;
    let moments: Vec<Instant> = (0..SILENCES).map(|i| instant(now) + deadline * i / SILENCES).collect();
    let once = || {
        let began = Clock::now();
        let sum: f64 = moments.iter().map(|&at| black_box(&arrivals).phi(black_box(at), model)).sum();
        black_box(sum);
        began.elapsed().as_nanos() as f64 / f64::from(SILENCES)
    };
    // The quickest round is the one in which nobody else had the core.
    (0..500).map(|_| once()).fold(f64::INFINITY, f64::min)
}
