//! Reports side by side.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::Serialize;

use super::table::{Table, figure};
use super::{Kind, Report, Spread};
use bruit_proto::sorted::SortedSet;

/// What [`compare`] returns.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Comparison {
    pub runs: Vec<String>,
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Row {
    pub measure: String,
    pub unit: &'static str,
    /// `mean`, `p50`, `p99` or `max`.
    pub statistic: &'static str,
    /// The value of each run. `None`: never, or not measured.
    pub values: Vec<Option<f64>>,
    /// Each value divided by that of the first run. `None`: one of the two is missing, or the first is zero.
    pub ratios: Vec<Option<f64>>,
}

/// Compares what was measured in several runs.
pub fn compare(runs: &[(&str, &Report)]) -> Comparison {
    let mut rows = Vec::new();
    let mut add = |measure: &str, unit, statistic, values: Vec<Option<f64>>| {
        let first = values.first().copied().flatten().filter(|first| *first != 0.0);
        let ratios = values.iter().map(|value| Some((*value)? / first?)).collect();
        rows.push(Row { measure: measure.to_owned(), unit, statistic, values, ratios });
    };
    add("success", "%", "mean", runs.iter().map(|(_, report)| Some(100.0 * report.success_rate())).collect());
    let mut names: Vec<(&str, &'static str)> = Vec::new();
    for (_, report) in runs {
        for measure in report.measures.iter().filter(|m| m.spread.n > 0) {
            if !names.iter().any(|(name, _)| *name == measure.name) {
                names.push((&measure.name, measure.unit));
            }
        }
    }
    for (name, unit) in names {
        let spreads: Vec<Option<&Spread>> = runs.iter().map(|(_, report)| report.measure(name)).collect();
        // Other measures have one value in each trial, and their percentiles say little.
        let is_time = matches!(unit, "ms" | "intervals");
        let statistics: &[usize] = if is_time { &[0, 2, 4, 5] } else { &[0, 5] };
        for &at in statistics {
            let values = spreads.iter().map(|spread| spread.and_then(|s| s.statistics()[at].1)).collect();
            let statistic = ["mean", "min", "p50", "p95", "p99", "max"][at];
            add(name, unit, statistic, values);
        }
    }
    let kinds: SortedSet<&str> = runs.iter().flat_map(|(_, report)| &report.kinds).map(|kind| &*kind.name).collect();
    for kind in kinds {
        let of =
            |report: &Report, value: fn(&Kind) -> f64| report.kinds.iter().find(|k| k.name == kind).map_or(0.0, value);
        let values = |value: fn(&Kind) -> f64| runs.iter().map(|(_, report)| Some(of(report, value))).collect();
        add(&format!("{kind} packets"), "/node/s", "mean", values(|k| k.packets));
        add(&format!("{kind} bytes"), "/node/s", "mean", values(|k| k.bytes));
    }
    Comparison { runs: runs.iter().map(|(name, _)| (*name).to_owned()).collect(), rows }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heads = ["", "", ""].into_iter().map(str::to_owned);
        let mut table = Table { rows: alloc::vec![heads.chain(self.runs.iter().cloned()).collect()] };
        let mut last = "";
        for row in &self.rows {
            let name = if row.measure == last { String::new() } else { row.measure.clone() };
            let unit = if row.measure == last { "" } else { row.unit };
            last = &row.measure;
            let cell = |(at, (value, ratio)): (usize, (&Option<f64>, &Option<f64>))| match ratio {
                Some(ratio) if at > 0 => format!("{} (x{ratio:.2})", figure(*value)),
                _ => figure(*value),
            };
            let cells = row.values.iter().zip(&row.ratios).enumerate().map(cell);
            table.rows.push([name, unit.to_owned(), row.statistic.to_owned()].into_iter().chain(cells).collect());
        }
        write!(f, "{table}")
    }
}
