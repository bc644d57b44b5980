//! `doctor`: diagnoses connectivity and configuration problems between this machine and every member.
//!
//! The CLI connects to each live member directly, over TCP and UDP, or asks it through the node. It collects their own health findings,
//! and compares their reports. A *problem* exists now
//! and sets the exit code. A *note* reports a nonzero counter, which covers the node's whole uptime.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bruit_core::config::{self, Seed};
use bruit_core::runtime::tools::Request;
use bruit_core::sorted::{SortedMap, SortedSet, sort_by};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Program, ping_by_datagram, usual_datagram};
use crate::consensus::diagnosis;
use crate::members::{is_live, status};
use crate::settings::Settings;
use crate::{NO, Result, WELL, health, output, why};

/// The number of members checked concurrently.
const THREADS: usize = 16;

/// In a larger cluster, the text output only counts the healthy members.
const LISTED_MAX: usize = 20;

/// The timeout for a UDP round trip.
const DATAGRAM: Duration = Duration::from_secs(1);

/// The clock skew, in seconds, that becomes noticeable in logs.
const CLOCK: f64 = 1.0;

/// The size of a datagram that every network carries.
const SMALL: usize = 256;

/// The results of the checks for one member.
struct Finding {
    name: String,
    address: String,
    /// The member's `info` response, if it is reachable.
    info: Option<Value>,
    /// A minimal member has no `info`, so only a TCP connection to it is checked.
    is_minimal: bool,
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
    let live: Vec<&Value> = members.iter().filter(|member| is_live(member) || member["is_local"] == true).collect();
    let mut findings = visit_all(&settings, &live);
    ask_through_node(&mut program, &mut findings)?;
    let mut problems = Vec::new();
    for member in &mut findings {
        for (check, text) in member.info.iter().flat_map(health::findings) {
            // Every member reports a missing voter or store, without being unhealthy itself.
            let list =
                if check == "voter_down" || check == "store_down" { &mut problems } else { &mut member.problems };
            list.extend((!list.contains(&text)).then_some(text));
        }
    }
    let others = members.iter().filter(|member| !is_live(member) && member["state"] != "left");
    problems.extend(others.map(|member| {
        let (name, status) = (output::text(member, "name"), status(member));
        format!("{name} is {status}; run `bruit why {name}` for details")
    }));
    look_at_way(&program, &mut problems);
    compare(&findings, &mut problems);
    problems.extend(diagnosis::problems(&Vec::from_iter(findings.iter().filter_map(|finding| finding.info.as_ref()))));
    look_at_keys(&mut program, &findings, &mut problems)?;
    look_at_names(&program.ask_one(&Request::Options {})?, &mut problems);
    let mut notes = look_at_counters(&program.ask_one(&Request::Stats {})?, &output::text(&info, "name"));
    let noted = |applies: fn(&Value) -> bool, text: &str| {
        let names =
            Vec::from_iter(findings.iter().filter(|it| it.info.as_ref().is_some_and(applies)).map(|it| &it.name));
        (!names.is_empty()).then(|| format!("{}: {text}", output::some_of(&names)))
    };
    notes.extend(noted(
        |info| info["keys_unsaved"] == true,
        "a restart loses keys that were installed at run time; configure them, or set keyring_file",
    ));
    notes.extend(noted(
        |info| info["behind"].as_u64() > Some(0),
        "some writes have not arrived yet; see `bruit data list`",
    ));
    notes.extend(noted(|info| info["findings"].is_null(), "this release has no health checks; upgrade it"));
    let minimal = Vec::from_iter(findings.iter().filter(|it| it.is_minimal).map(|it| &it.name));
    if !minimal.is_empty() {
        notes
            .push(format!("{}: minimal members have no health checks; only TCP was tested", output::some_of(&minimal)));
    }
    let is_well = problems.is_empty() && findings.iter().all(|finding| finding.problems.is_empty());
    if args.is_json()? {
        let members = findings.iter().map(|finding| {
            let Finding { name, address, rtt, problems, .. } = finding;
            let (rtt, own) = (rtt.map(|rtt| rtt.as_secs_f64()), finding.info.as_ref().map(|info| &info["findings"]));
            json!({ "name": name, "address": address, "rtt": rtt, "problems": problems, "findings": own })
        });
        output::json(&json!({ "members": members.collect::<Vec<_>>(), "problems": problems, "notes": notes }))?;
    } else {
        print_members(&findings)?;
        problems.iter().try_for_each(|problem| output::line(&format!("- {problem}")))?;
        notes.iter().try_for_each(|note| output::line(&format!("note: {note}")))?;
        if is_well {
            output::line(
                "no problems found with health checks, TCP, UDP, datagram sizes, clocks, DNS, NAT, keys or versions",
            )?;
        }
    }
    Ok(if is_well { WELL } else { NO })
}

/// Members with the same problems share an entry.
fn print_members(findings: &[Finding]) -> Result<()> {
    let mut groups: SortedMap<&[String], Vec<&Finding>> = SortedMap::new();
    findings.iter().for_each(|finding| groups.entry(&finding.problems).or_default().push(finding));
    for (problems, members) in groups.iter() {
        let state = if problems.is_empty() { "healthy" } else { "unhealthy" };
        if members.len() > if problems.is_empty() { LISTED_MAX } else { 1 } {
            output::line(&format!("{}: {state}", output::some_of(&Vec::from_iter(members.iter().map(|it| &it.name)))))?;
        } else {
            for Finding { name, address, rtt, .. } in members {
                let rtt = rtt.map_or(String::new(), |rtt| format!(", rtt {}", output::time(rtt.as_secs_f64())));
                output::line(&format!("{name} at {address}: {state}{rtt}"))?;
            }
        }
        problems.iter().try_for_each(|problem| output::line(&format!("  - {problem}")))?;
    }
    Ok(())
}

/// Asks the members that accept no connections, or that this machine cannot reach.
fn ask_through_node(program: &mut Program, findings: &mut [Finding]) -> Result<()> {
    let unseen = Vec::from_iter(findings.iter_mut().filter(|finding| finding.info.is_none() && !finding.is_minimal));
    let names = Vec::from_iter(unseen.iter().map(|finding| finding.name.clone()));
    for (finding, (_, answer)) in
        unseen.into_iter().zip(why::ask_each(program, &names, &Request::Info {}, why::PATIENCE)?)
    {
        match answer {
            Ok(mut pieces) => finding.info = pieces.pop().map(|piece| piece.value),
            Err(e) => finding
                .problems
                .push(format!("through {}: {e}; check its process, and that its port is open for TCP", program.place)),
        }
    }
    Ok(())
}

fn visit_all(settings: &Settings, members: &[&Value]) -> Vec<Finding> {
    let (next, findings) = (Mutex::new(members.iter()), Mutex::new(Vec::new()));
    let work = || {
        loop {
            let member = next.lock().next();
            let Some(member) = member else { return };
            let finding = visit(settings, member);
            findings.lock().push(finding);
        }
    };
    std::thread::scope(|scope| (0..THREADS.min(members.len())).for_each(|_| _ = scope.spawn(work)));
    let mut findings = findings.into_inner();
    sort_by(&mut findings, |a, b| a.name.cmp(&b.name));
    findings
}

fn visit(settings: &Settings, member: &Value) -> Finding {
    let (name, address) = (output::text(member, "name"), output::text(member, "address"));
    let is_minimal = member["minimal"] == true;
    let mut finding = Finding { name, address, info: None, is_minimal, rtt: None, problems: Vec::new() };
    let Some(to) = finding.address.parse::<SocketAddr>().ok().filter(|_| member["relayed"] != true) else {
        return finding;
    };
    let settings = settings.at(to);
    let (begun, before) = (Instant::now(), wall());
    let info = Program::reach(&settings).and_then(|mut program| {
        finding.rtt = Some(begun.elapsed() / 2);
        if is_minimal { Ok(None) } else { program.ask_one(&Request::Info {}).map(Some) }
    });
    let info = match info {
        Ok(Some(info)) => info,
        Ok(None) => return finding,
        Err(e) => {
            finding.problems.push(format!("TCP: {e}"));
            return finding;
        }
    };
    let ahead = info["wall"].as_f64().map_or(0.0, |theirs| lead(theirs / 1e3, before, wall()));
    if info["name"] != *finding.name {
        finding.problems.push(format!("a different node answers at this address: {}", output::text(&info, "name")));
    }
    if info["transport"] != "tcp" {
        look_at_datagrams(&settings, to, &info, &mut finding);
    }
    if ahead.abs() > CLOCK {
        let side = if ahead > 0.0 { "ahead of" } else { "behind" };
        finding.problems.push(format!("clock skew: its clock is {} {side} this machine's", output::time(ahead.abs())));
    }
    finding.info = Some(info);
    finding
}

/// Seconds since 1970.
fn wall() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// A lower bound on the skew of a remote clock that was read between two local readings.
fn lead(theirs: f64, before: f64, after: f64) -> f64 {
    theirs - theirs.max(before).min(after)
}

fn look_at_datagrams(settings: &Settings, to: SocketAddr, info: &Value, finding: &mut Finding) {
    let large = info["max_datagram"].as_u64().map_or_else(usual_datagram, |size| size as usize);
    let arrives = |size| match ping_by_datagram(settings, to, size, DATAGRAM) {
        // Retry once: any network can lose a single datagram.
        Ok(None) => ping_by_datagram(settings, to, size, DATAGRAM),
        answered => answered,
    };
    match arrives(SMALL) {
        Ok(Some(took)) => finding.rtt = Some(took),
        Ok(None) => {
            let text = "UDP: no response although TCP works; check that firewalls and port forwarding allow UDP";
            return finding.problems.push(text.into());
        }
        Err(e) => return finding.problems.push(format!("UDP: {e}")),
    }
    if let Ok(None) = arrives(large) {
        let text = format!(
            "UDP: {SMALL}-byte datagrams arrive but {large}-byte ones do not; lower max_datagram to fit the path MTU"
        );
        finding.problems.push(text);
    }
}

/// Detects NAT between this machine and the node.
fn look_at_way(program: &Program, problems: &mut Vec<String>) {
    let (here, seen) = program.seen;
    if here.ip().to_canonical() != seen.ip().to_canonical() {
        problems.push(format!(
            "NAT: the node sees this machine as {}, but its local address is {}; a member on this machine needs \
             `advertise` or a route back to it",
            seen.ip(),
            here.ip()
        ));
    }
}

/// Compares the values that all members should agree on.
fn compare(findings: &[Finding], problems: &mut Vec<String>) {
    let infos: Vec<&Value> = findings.iter().filter_map(|finding| finding.info.as_ref()).collect();
    let mut differs = |field: &str, what: &str| {
        let values: SortedSet<String> = infos.iter().map(|info| info[field].to_string()).collect();
        if values.len() > 1 {
            problems.push(format!("{what}: {}", by_value(&infos, |info| output::text(info, field))));
        }
    };
    differs("version", "members run different versions of bruit");
    differs("app_version", "members run different application versions");
    differs("membership", "members with different `membership` settings cannot form one cluster");
    let signs = |info: &&Value| info["authorship"] == "sign" || info["authorship"] == "require";
    if infos.iter().any(|info| info["authorship"] == "require") && !infos.iter().all(signs) {
        differs(
            "authorship",
            "members that require signatures reject the data of those that do not sign; set `authorship`",
        );
    }
    let live =
        |info: &Value| ["alive", "suspect"].iter().filter_map(|state| info["members"][state].as_u64()).sum::<u64>();
    let counts: SortedSet<u64> = infos.iter().map(|info| live(info)).collect();
    if counts.len() > 1 && infos.iter().all(|info| info["membership"] != "partial") {
        let each = by_value(&infos, |info| live(info).to_string());
        problems.push(format!("members disagree on the number of live members: {each}"));
    }
    for info in infos {
        if info["health"].as_u64().is_some_and(|health| health > 1) {
            let name = output::text(info, "name");
            problems
                .push(format!("{name} has poor local health: its probes fail; check its CPU load and network link"));
        }
    }
}

/// `a, b: 1; c: 2`
fn by_value(infos: &[&Value], value: impl Fn(&Value) -> String) -> String {
    let mut groups: SortedMap<String, Vec<String>> = SortedMap::new();
    infos.iter().for_each(|info| groups.entry(value(info)).or_default().push(output::text(info, "name")));
    Vec::from_iter(groups.iter().map(|(value, names)| format!("{}: {value}", output::some_of(names)))).join("; ")
}

fn look_at_keys(program: &mut Program, findings: &[Finding], problems: &mut Vec<String>) -> Result<()> {
    let mut members =
        Vec::from_iter(findings.iter().filter_map(|finding| Some(finding.info.as_ref()?["keys"].clone())));
    // Release 0.1.1 reports its keys only to a query.
    if members.contains(&Value::Null) {
        members = program.ask(&Request::Keys {})?.into_iter().map(|piece| piece.value).collect();
    }
    let seals: SortedSet<String> = members.iter().filter_map(|member| Some(member["seals"].as_str()?.into())).collect();
    for member in &members {
        let name = output::text(member, "name");
        if member["silent"] == true {
            problems.push(format!("{name} did not report its keys"));
            continue;
        }
        let opens: SortedSet<&str> =
            member["opens"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let missing: Vec<&str> = seals.iter().map(|key| &**key).filter(|key| !opens.contains(key)).collect();
        if !missing.is_empty() {
            problems.push(format!(
                "{name} lacks key {}, which other members encrypt with; run `bruit keys install`",
                missing.join(", ")
            ));
        }
    }
    if seals.len() > 1 {
        problems.push(format!(
            "members encrypt with {} different keys; finish the key rotation with `bruit keys use`",
            seals.len()
        ));
    }
    Ok(())
}

/// Checks that the seeds resolve from this machine.
fn look_at_names(options: &Value, problems: &mut Vec<String>) {
    // A proxy resolves the names, and a lookup from here would bypass it.
    if options["proxy"].as_str().is_some_and(|proxy| !proxy.is_empty()) {
        return;
    }
    for seed in options["seeds"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        // Only the node can resolve other kinds of seeds.
        let Ok(Seed::Address(address)) = Seed::parse(seed) else { continue };
        if let Ok(place) = config::contact(address)
            && let Err(e) = place.to_socket_addrs()
        {
            problems.push(format!("seed {seed} does not resolve from this machine: {e}"));
        }
    }
}

fn look_at_counters(stats: &Value, name: &str) -> Vec<String> {
    let mut notes = Vec::new();
    for (counter, what) in [
        ("acks_by_stream", "probes were acknowledged over TCP only, so some path drops UDP"),
        ("receive_overflow", "the kernel dropped datagrams because the node was too slow or recv_buffer is too small"),
        ("rejected_key", "packets with an unknown key or cluster label were rejected"),
        ("rejected_version", "packets from an incompatible bruit version or another protocol were rejected"),
        ("forgeries_refused", "data was rejected as forged, or as unsigned and missing from authorship_baseline"),
        ("cache_resets", "a cache dropped its entries after a pause, a network partition or an unfinished hand-over"),
        ("broadcasts_lost", "broadcasts were lost permanently"),
        ("catch_ups_incomplete", "collections or logs settled without the data of a replica that was down or gone"),
        ("hand_overs_failed", "collections or logs were closed, or expired while parked, without another copy"),
        ("members_full", "members were not listed because max_members was reached"),
        ("quorum_conflicts", "two quorum groups met (split brain), so a lock may have had two holders"),
        ("quorum_recoveries", "the voters started over after losing their majority, so agreed keys may be stale"),
        ("quorum_flush_failures", "the Raft log could not be written to data_dir"),
        ("quorum_stores_rejected", "the Raft store in data_dir was damaged, rolled back or another member's"),
        ("quorum_mismatches", "the cluster's voters differed from the `quorum` option"),
        (
            "claims_abandoned",
            "locks stayed held until their lease expired because a handler or job outlasted leave or stop",
        ),
        ("handler_panics", "application handlers panicked"),
    ] {
        if let Some(count) = stats[counter].as_u64().filter(|&count| count > 0) {
            notes.push(format!("{name}: {what} (`{counter}` = {count} since start)"));
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_response_is_not_clock_skew() {
        assert_eq!([100.0, 104.0, 107.0, 98.0].map(|theirs| lead(theirs, 100.0, 104.0)), [0.0, 0.0, 3.0, -2.0]);
    }

    #[test]
    fn a_seed_without_a_port_is_looked_up() {
        // DNS labels are limited to 63 bytes, so this fails without contacting a name server.
        let seeds = ["127.0.0.1", "file:seeds", &"x".repeat(64)];
        let mut problems = Vec::new();
        look_at_names(&json!({ "seeds": seeds }), &mut problems);
        assert!(problems.len() == 1 && problems[0].contains("xxx does not resolve"), "{problems:?}");
    }
}
