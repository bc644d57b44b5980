//! The command line of `bruit sim` and `make sim`: runs scenarios and prints their reports.
//!
//! `key=value` acts like that line above the phases of every file. `jobs=2` sets the number of threads (default: one
//! per core). `json=FILE` writes all results to a file, and `json=-` prints them instead of the reports. Without a
//! scenario file, phase keys apply to the phase `run`.

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use crate::{Report, Run, Scenario, compare, script};

struct Wanted {
    files: Vec<String>,
    above: Vec<(String, String)>,
    phase: Vec<String>,
    jobs: usize,
    json: Option<String>,
}

/// Runs all scenarios, and writes the reports to `out`. Returns whether all their trials succeeded.
pub fn run(words: &[String], out: &mut impl Write) -> Result<bool, String> {
    let wanted = wanted(words)?;
    let prints_json = wanted.json.as_deref() == Some("-");
    let mut write = |text: String| out.write_all(text.as_bytes()).map_err(|e| format!("the output: {e}"));
    let mut print = |text: String| if prints_json { Ok(()) } else { write(text) };
    let mut reports = Vec::new();
    for (name, scenario) in scenarios(&wanted)? {
        let (began, done) = (Instant::now(), AtomicUsize::new(0));
        let run = Run { jobs: wanted.jobs, done: Some(&done), ..Run::default() };
        let report = scenario.run(&run).map_err(|e| format!("{name}: {e}"))?;
        let (trials, seconds) = (done.load(Ordering::Relaxed), began.elapsed().as_secs_f64());
        print(format!("{report}\n({trials} trials in {seconds:.1} s)\n\n"))?;
        reports.push((name, report));
    }
    let named: Vec<(&str, &Report)> = reports.iter().map(|(name, report)| (&**name, report)).collect();
    let comparison = (named.len() > 1).then(|| compare(&named));
    if let Some(comparison) = &comparison {
        print(format!("{comparison}\n"))?;
    }
    if let Some(file) = &wanted.json {
        let all: Vec<String> = named.iter().map(|(name, report)| format!("{name:?}:{}", report.to_json())).collect();
        let text = match &comparison {
            None => named[0].1.to_json(),
            Some(c) => format!("{{\"comparison\":{},\"reports\":{{{}}}}}", c.to_json(), all.join(",")),
        };
        if prints_json {
            write(text + "\n")?;
        } else {
            std::fs::write(file, text + "\n").map_err(|e| format!("{file}: {e}"))?;
        }
    }
    Ok(named.iter().all(|(_, report)| report.success_rate() == 1.0))
}

fn wanted(words: &[String]) -> Result<Wanted, String> {
    let mut wanted = Wanted { files: Vec::new(), above: Vec::new(), phase: Vec::new(), jobs: 0, json: None };
    for word in words {
        match word.split_once('=') {
            None => wanted.files.push(word.clone()),
            Some(("jobs", jobs)) => {
                wanted.jobs =
                    jobs.parse().map_err(|_| format!("{word}: expected a number of threads, or 0 for all cores"))?;
            }
            Some(("json", file)) => wanted.json = Some(file.to_owned()),
            Some((key, value)) if script::is_of_phase(key) => wanted.phase.push(format!("{key} = {value}")),
            Some((key, value)) => wanted.above.push((key.to_owned(), value.to_owned())),
        }
    }
    if !wanted.files.is_empty() && !wanted.phase.is_empty() {
        return Err(format!("{}: expected it in a phase of the file", wanted.phase[0]));
    }
    if words.is_empty() {
        return Err("expected scenario files, or options such as nodes=100 loss=0.1 kill=3 trials=20".into());
    }
    Ok(wanted)
}

fn scenarios(wanted: &Wanted) -> Result<Vec<(String, Scenario)>, String> {
    let above: Vec<(&str, &str)> = wanted.above.iter().map(|(key, value)| (&**key, &**value)).collect();
    if wanted.files.is_empty() {
        let text = format!("title = options\n[phase calm]\nfor = 5s\n[phase run]\n{}\n", wanted.phase.join("\n"));
        return Ok(vec![("options".into(), Scenario::parse_with(&text, &above).map_err(|e| e.text)?)]);
    }
    let mut scenarios = Vec::new();
    for file in &wanted.files {
        let scenario = Scenario::load(file, &above).map_err(|e| e.text)?;
        let stem =
            std::path::Path::new(file).file_stem().map_or(file.clone(), |stem| stem.to_string_lossy().into_owned());
        scenarios.push((stem, scenario));
    }
    Ok(scenarios)
}
