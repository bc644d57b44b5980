//! `doctor`: what is wrong between this machine and every member, in plain words.
//!
//! The tool calls each live member itself, by TCP and by UDP, and compares what the members say of themselves.
//! A *problem* is there now, and decides the exit code. A *note* is about counters, which tell what has happened since the
//! program's start.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bruit_core::config::{self, Seed};
use bruit_core::runtime::tools::Request;
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Program, ping_by_datagram, usual_datagram};
use crate::members::{is_live, status};
use crate::settings::Settings;
use crate::{NO, Result, WELL, output};

/// How many members are called at a time.
const THREADS: usize = 16;

/// How long a datagram may take to a member and back.
const DATAGRAM: Duration = Duration::from_secs(1);

/// A difference of clocks that people will notice in logs.
const CLOCK: f64 = 1.0;

/// The size of a datagram that every network carries.
const SMALL: usize = 256;

/// The results of the checks at one member.
struct Finding {
    name: String,
    address: String,
    /// The member's description of itself, if it can be reached.
    info: Option<Value>,
    rtt: Option<Duration>,
    problems: Vec<String>,
}

pub fn doctor(args: &Args) -> Result<u8> {
    args.expect([])?;
    let settings = Settings::new(args)?;
    let mut program = Program::reach(&settings)?;
    let info = program.ask_one(&Request::Info {})?;
    let members: Vec<Value> =
        program.ask(&Request::Members { about: true })?.into_iter().map(|piece| piece.value).collect();
    let live: Vec<&Value> = members.iter().filter(|member| is_live(member)).collect();
    let findings = visit_all(&settings, &live);
    let mut problems = Vec::new();
    let others = members.iter().filter(|member| !is_live(member) && member["state"] != "left");
    problems.extend(others.map(|member| {
        let (name, status) = (output::text(member, "name"), status(member));
        format!("{name} is {status}: `bruit why {name}` says why")
    }));
    look_at_way(&program, &mut problems);
    compare(&findings, &mut problems);
    look_at_keys(&mut program, &mut problems)?;
    look_at_names(&program.ask_one(&Request::Options {})?, &mut problems);
    let notes = look_at_counters(&program.ask_one(&Request::Stats {})?, &output::text(&info, "name"));
    let is_well = problems.is_empty() && findings.iter().all(|finding| finding.problems.is_empty());
    if args.is_json()? {
        let members = findings.iter().map(|finding| {
            let Finding { name, address, rtt, problems, .. } = finding;
            json!({ "name": name, "address": address, "rtt": rtt.map(|rtt| rtt.as_secs_f64()), "problems": problems })
        });
        output::json(&json!({ "members": members.collect::<Vec<_>>(), "problems": problems, "notes": notes }))?;
    } else {
        for Finding { name, address, rtt, problems, .. } in &findings {
            let rtt = rtt.map_or(String::new(), |rtt| format!(", {} away", output::time(rtt.as_secs_f64())));
            let state = if problems.is_empty() { "well" } else { "not well" };
            output::line(&format!("{} at {address}: {state}{rtt}", output::plain(name)))?;
            problems.iter().try_for_each(|problem| output::line(&format!("  - {problem}")))?;
        }
        problems.iter().try_for_each(|problem| output::line(&format!("- {problem}")))?;
        notes.iter().try_for_each(|note| output::line(&format!("note: {note}")))?;
        if is_well {
            output::line("nothing is wrong with TCP, UDP, datagram sizes, clocks, DNS, NAT, keys or versions")?;
        }
    }
    Ok(if is_well { WELL } else { NO })
}

fn visit_all(settings: &Settings, members: &[&Value]) -> Vec<Finding> {
    let (next, findings) = (Mutex::new(members.iter()), Mutex::new(Vec::new()));
    let work = || {
        loop {
            let member = next.lock().expect("no thread panics").next();
            let Some(member) = member else { return };
            let finding = visit(settings, member);
            findings.lock().expect("no thread panics").push(finding);
        }
    };
    std::thread::scope(|scope| (0..THREADS.min(members.len())).for_each(|_| _ = scope.spawn(work)));
    let mut findings = findings.into_inner().expect("no thread panics");
    findings.sort_by(|a, b| a.name.cmp(&b.name));
    findings
}

fn visit(settings: &Settings, member: &Value) -> Finding {
    let (name, address) = (output::text(member, "name"), output::text(member, "address"));
    let mut finding = Finding { name, address, info: None, rtt: None, problems: Vec::new() };
    let Ok(to) = finding.address.parse::<SocketAddr>() else { return finding };
    let settings = settings.at(to);
    let (begun, before) = (Instant::now(), wall());
    let info = Program::reach(&settings).and_then(|mut program| {
        finding.rtt = Some(begun.elapsed() / 2);
        program.ask_one(&Request::Info {})
    });
    let info = match info {
        Ok(info) => info,
        Err(e) => {
            finding.problems.push(format!("TCP: {e}"));
            return finding;
        }
    };
    let ahead = info["wall"].as_f64().map_or(0.0, |theirs| lead(theirs / 1e3, before, wall()));
    if info["name"] != *finding.name {
        finding.problems.push(format!("another program answers at that address: {}", output::text(&info, "name")));
    }
    if info["transport"] != "tcp" {
        look_at_datagrams(&settings, to, &info, &mut finding);
    }
    if ahead.abs() > CLOCK {
        let side = if ahead > 0.0 { "ahead of" } else { "behind" };
        finding.problems.push(format!("its clock is {} {side} that of this machine", output::time(ahead.abs())));
    }
    finding.info = Some(info);
    finding
}

/// Seconds since 1970.
fn wall() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// How far another clock is ahead at least. It was read between two readings of this machine's clock.
fn lead(theirs: f64, before: f64, after: f64) -> f64 {
    theirs - theirs.max(before).min(after)
}

fn look_at_datagrams(settings: &Settings, to: SocketAddr, info: &Value, finding: &mut Finding) {
    let large = info["max_datagram"].as_u64().map_or_else(usual_datagram, |size| size as usize);
    let arrives = |size| match ping_by_datagram(settings, to, size, DATAGRAM) {
        // One datagram may be lost anywhere.
        Ok(None) => ping_by_datagram(settings, to, size, DATAGRAM),
        answered => answered,
    };
    match arrives(SMALL) {
        Ok(Some(took)) => finding.rtt = Some(took),
        Ok(None) => {
            let text = "UDP: no answer, though TCP works: a firewall drops datagrams, or only TCP is forwarded to it";
            return finding.problems.push(text.into());
        }
        Err(e) => return finding.problems.push(format!("UDP: {e}")),
    }
    if let Ok(None) = arrives(large) {
        let text = format!(
            "UDP: datagrams of {SMALL} bytes arrive, and those of {large} do not: the network carries only smaller ones, so \
             lower max_datagram"
        );
        finding.problems.push(text);
    }
}

/// Addresses that are translated on the way.
fn look_at_way(program: &Program, problems: &mut Vec<String>) {
    let (here, seen) = program.seen;
    if here.ip().to_canonical() != seen.ip().to_canonical() {
        problems.push(format!(
            "this machine is {} for the program, and {} for itself: a router translates addresses (NAT). A member here needs \
             `advertise`, or a path back to it",
            seen.ip(),
            here.ip()
        ));
    }
}

/// Compares the facts that should be the same at all members.
fn compare(findings: &[Finding], problems: &mut Vec<String>) {
    let infos: Vec<&Value> = findings.iter().filter_map(|finding| finding.info.as_ref()).collect();
    let mut differs = |field: &str, what: &str| {
        let values: BTreeSet<String> = infos.iter().map(|info| info[field].to_string()).collect();
        if values.len() > 1 {
            let each =
                infos.iter().map(|info| format!("{}: {}", output::text(info, "name"), output::text(info, field)));
            problems.push(format!("{what}: {}", each.collect::<Vec<_>>().join(", ")));
        }
    };
    differs("version", "the members have different versions of bruit");
    differs("app_version", "the members have different versions of the application");
    differs("membership", "the members have different values of `membership`, and do not share a cluster");
    let live =
        |info: &Value| ["alive", "suspect"].iter().filter_map(|state| info["members"][state].as_u64()).sum::<u64>();
    let counts: BTreeSet<u64> = infos.iter().map(|info| live(info)).collect();
    if counts.len() > 1 && infos.iter().all(|info| info["membership"] != "partial") {
        let each = infos.iter().map(|info| format!("{}: {}", output::text(info, "name"), live(info)));
        problems.push(format!(
            "the members list different numbers of live members: {}",
            each.collect::<Vec<_>>().join(", ")
        ));
    }
    for info in infos {
        if info["health"].as_u64().is_some_and(|health| health > 1) {
            let name = output::text(info, "name");
            problems.push(format!("{name} doubts itself: its probes fail, so its machine or its link is overloaded"));
        }
    }
}

fn look_at_keys(program: &mut Program, problems: &mut Vec<String>) -> Result<()> {
    let keys = program.ask(&Request::Keys {})?;
    let members: Vec<&Value> = keys.iter().map(|piece| &piece.value).collect();
    let seals: BTreeSet<String> = members.iter().filter_map(|member| Some(member["seals"].as_str()?.into())).collect();
    for member in &members {
        let name = output::text(member, "name");
        if member["silent"] == true {
            problems.push(format!("{name} does not say which keys it has"));
            continue;
        }
        let opens: BTreeSet<&str> =
            member["opens"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let missing: Vec<&str> = seals.iter().map(|key| &**key).filter(|key| !opens.contains(key)).collect();
        if !missing.is_empty() {
            problems.push(format!("{name} lacks the key {}, with which others seal", missing.join(", ")));
        }
    }
    if seals.len() > 1 {
        problems.push(format!("members seal with {} different keys: a change of keys is not finished", seals.len()));
    }
    Ok(())
}

/// Whether the seeds have addresses, seen from here.
fn look_at_names(options: &Value, problems: &mut Vec<String>) {
    for seed in options["seeds"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        // Seeds of other kinds are resolved by the program alone.
        let Ok(Seed::Address(address)) = Seed::parse(seed) else { continue };
        if let Ok(place) = config::contact(address)
            && let Err(e) = place.to_socket_addrs()
        {
            problems.push(format!("the seed {seed} has no address, seen from this machine: {e}"));
        }
    }
}

fn look_at_counters(stats: &Value, name: &str) -> Vec<String> {
    let mut notes = Vec::new();
    for (counter, what) in [
        ("acks_by_stream", "probes were answered by TCP only: datagrams are lost on some path"),
        ("receive_overflow", "datagrams were lost, because the program was too slow or recv_buffer is too small"),
        ("rejected_key", "packets under a foreign key or label were refused: somebody has another key"),
        ("rejected_version", "packets of another version of bruit, or of another program, were refused"),
        ("broadcasts_lost", "broadcasts were missed for good"),
        ("members_full", "members were not listed, because max_members was reached"),
        ("quorum_conflicts", "two quorum groups have met, so a lock may have had two holders"),
        ("quorum_mismatches", "the cluster had other voters than the option quorum names"),
        ("claims_abandoned", "locks were left to their lease, because a handler or job outlasted the leave"),
        ("handler_panics", "handlers of the application have panicked"),
    ] {
        if let Some(count) = stats[counter].as_u64().filter(|&count| count > 0) {
            notes.push(format!("since {name} has started, {what} ({count} times, `{counter}`)"));
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_answer_is_no_wrong_clock() {
        assert_eq!([100.0, 104.0, 107.0, 98.0].map(|theirs| lead(theirs, 100.0, 104.0)), [0.0, 0.0, 3.0, -2.0]);
    }

    #[test]
    fn a_seed_without_a_port_is_looked_up() {
        // The DNS has no labels above 63 letters, so no name server is asked.
        let seeds = ["127.0.0.1", "file:seeds", &"x".repeat(64)];
        let mut problems = Vec::new();
        look_at_names(&json!({ "seeds": seeds }), &mut problems);
        assert!(problems.len() == 1 && problems[0].contains("xxx has no address"), "{problems:?}");
    }
}
