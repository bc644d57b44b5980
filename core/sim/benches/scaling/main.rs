//! Traffic and convergence of maps, logs, stores and locks as a simulated cluster grows.
//!
//!     cargo bench --package bruit-sim --bench scaling -- [membership|map|log|stores|lock…] [members…]
//!
//! Time is virtual and the seed is fixed, so every machine gets the same figures. `BRUIT_UPDATE=1` writes those of a full run into
//! bench/results/bruit.md.

#[path = "../../../benches/report/mod.rs"]
mod report;
mod workloads;

use std::process::ExitCode;
use std::time::Instant;

use workloads::{Figure, WORKLOADS};

const SIZES: [usize; 4] = [10, 100, 300, 1_000];
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../bench/results/bruit.md");

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let (mut sizes, mut workloads) = (Vec::new(), Vec::new());
    for arg in &args {
        if let Ok(members @ 4..) = arg.parse() {
            sizes.push(members);
        } else if let Some(workload) = WORKLOADS.iter().find(|(name, _)| name.eq_ignore_ascii_case(arg)) {
            workloads.push(*workload);
        } else {
            eprintln!("{arg}: expected membership, map, log, stores, lock, or a cluster size of at least 4");
            return ExitCode::FAILURE;
        }
    }
    let sizes = if sizes.is_empty() { &SIZES[..] } else { &sizes };
    let workloads = if workloads.is_empty() { &WORKLOADS[..] } else { &workloads };

    let mut table = row("Members", sizes.iter().map(|&members| report::number(members as f64)));
    table += &format!("|---|{}\n", "---:|".repeat(sizes.len()));
    for (name, workload) in workloads {
        let run = |&members: &usize| {
            let began = Instant::now();
            let figures = workload(members);
            eprintln!("({name}, {members} members: {:.1} s)", began.elapsed().as_secs_f64());
            figures
        };
        let columns: Vec<Vec<Figure>> = sizes.iter().map(run).collect();
        table += &row(&format!("**{name}**"), sizes.iter().map(|_| String::new()));
        for (at, (label, _)) in columns[0].iter().enumerate() {
            table += &row(label, columns.iter().map(|figures| cell(&figures[at].1)));
        }
    }
    print!("{table}");
    if args.is_empty() && std::env::var("BRUIT_UPDATE").is_ok_and(|value| value == "1") {
        let mut page = std::fs::read_to_string(PAGE).expect("the page can be read");
        assert!(report::replace_block(&mut page, "scaling", &table), "the page has no block for the table");
        std::fs::write(PAGE, page).expect("the page can be written");
    }
    ExitCode::SUCCESS
}

fn row(label: &str, cells: impl Iterator<Item = String>) -> String {
    format!("| {label} | {} |\n", Vec::from_iter(cells).join(" | "))
}

fn cell(values: &[f64]) -> String {
    if values.is_empty() {
        return "not run".to_owned();
    }
    Vec::from_iter(values.iter().copied().map(report::number)).join(" / ")
}
