//! `why`: explains which members suspected a member or declared it dead, when, and on what evidence.
//!
//! Each node records the suspicions that it has seen. Only an accuser has its own probe results, so the CLI queries the
//! other live members too, through the connected node.

use std::time::{Duration, Instant};

use bruit_core::runtime::tools::Request;
use bruit_core::sorted::sort_by_key;
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Next, Piece, Program};
use crate::members::{about, can_answer, status};
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, output};

/// The number of concurrent requests. A node serves at most 128, or 32 in release 0.1.1.
const AT_ONCE: usize = 16;

/// The maximum number of members to query.
const ASKED_MAX: usize = 256;

/// The timeout for a member's response.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// Relays the request to each member and returns their responses. `patience` is the timeout for each.
pub fn ask_each(
    program: &mut Program,
    members: &[String],
    request: &Request,
    patience: Duration,
) -> Result<Vec<(String, Result<Vec<Piece>>)>> {
    let mut answers = Vec::new();
    for some in members.chunks(AT_ONCE) {
        let mut begun = Vec::new();
        for member in some {
            begun.push((member.clone(), program.begin(&about(Some(member), request.clone()), &[])?));
        }
        let until = Instant::now() + patience;
        for (member, question) in begun {
            let mut pieces = Vec::new();
            let answer = loop {
                match program.next(question, Some(until.saturating_duration_since(Instant::now()))) {
                    Ok(Next::Piece(piece)) => pieces.push(piece),
                    Ok(Next::End) => break Ok(pieces),
                    Ok(Next::Nothing) => break Err(Failure::new(NO, "timed out waiting for a response")),
                    Err(e) => break Err(e),
                }
            };
            if answer.is_err() {
                program.abandon(question)?;
            }
            answers.push((member, answer));
        }
    }
    Ok(answers)
}

pub fn why(args: &Args) -> Result<u8> {
    let [name] = args.expect(["MEMBER"])?;
    let name = name.unwrap_or_default();
    let mut program = Program::reach(&Settings::new(args)?)?;
    let members = program.ask(&Request::Members { about: false })?;
    let member = members.iter().map(|piece| &piece.value).find(|member| member["name"] == name);
    let request = Request::Suspicions { member: Some(name.into()) };
    let mut records: Vec<Value> = program.ask(&request)?.into_iter().map(|piece| piece.value).collect();
    // Query the accusers first.
    let accusers: Vec<&Value> = records.iter().flat_map(accusers_of).map(|accuser| &accuser["name"]).collect();
    let others =
        members.iter().map(|piece| &piece.value).filter(|other| can_answer(other) && other["is_local"] != true);
    let mut others: Vec<&Value> = others.map(|other| &other["name"]).filter(|other| **other != name).collect();
    sort_by_key(&mut others, |other| !accusers.contains(other));
    let others: Vec<String> =
        others.iter().take(ASKED_MAX).filter_map(|other| Some(other.as_str()?.to_owned())).collect();
    let mut silent = Vec::new();
    for (other, answer) in ask_each(&mut program, &others, &request, PATIENCE)? {
        match answer {
            Ok(pieces) => records.extend(pieces.into_iter().map(|piece| piece.value)),
            Err(_) => silent.push(other),
        }
    }
    if member.is_none() && records.is_empty() {
        return Err(Failure::new(
            NO,
            format!("unknown member {name:?}: it is not listed and has no recorded suspicion; see bruit members"),
        ));
    }
    if args.is_json()? {
        output::json(&json!({ "member": member, "remembered": records, "silent": silent }))?;
        return Ok(WELL);
    }
    tell(name, member, &records)?;
    if !silent.is_empty() {
        output::line(&format!("no answer from {}", silent.join(", ")))?;
    }
    Ok(WELL)
}

fn accusers_of(record: &Value) -> impl Iterator<Item = &Value> {
    record["accusers"].as_array().into_iter().flatten()
}

fn tell(name: &str, member: Option<&Value>, records: &[Value]) -> Result<()> {
    let now = match member {
        Some(member) => {
            let age = member["state_age"].as_f64().map_or(String::new(), |age| format!(" (for {})", output::time(age)));
            let status = if member["state"] == "suspect" { "suspected" } else { status(member) };
            format!("{} is {status}{age}", output::plain(name))
        }
        None => format!("{} is no longer in the member list", output::plain(name)),
    };
    output::line(&now)?;
    if records.is_empty() {
        return output::line("no member has recorded a suspicion of it");
    }
    // The run and incarnation identify a suspicion. Members learn of it at slightly different times.
    let mut cases: Vec<(&Value, &Value)> =
        records.iter().map(|record| (&record["run"], &record["incarnation"])).collect();
    let began = |case: &(&Value, &Value)| of_case(records, case).filter_map(|record| record["begun"].as_u64()).min();
    sort_by_key(&mut cases, |case| (began(case), case.1.as_u64()));
    cases.dedup();
    cases.iter().try_for_each(|case| tell_case(&of_case(records, case).collect::<Vec<_>>()))
}

fn of_case<'a>(records: &'a [Value], case: &(&'a Value, &'a Value)) -> impl Iterator<Item = &'a Value> {
    let (run, incarnation) = *case;
    records.iter().filter(move |record| record["run"] == *run && record["incarnation"] == *incarnation)
}

/// Prints the timeline of one suspicion, merged from all members' records.
fn tell_case(records: &[&Value]) -> Result<()> {
    let mut lines: Vec<(u64, String)> = Vec::new();
    let mut told: Vec<&Value> = Vec::new();
    let mut accusers: Vec<&Value> = records.iter().flat_map(|record| accusers_of(record)).collect();
    sort_by_key(&mut accusers, |accuser| accuser["at"].as_u64());
    for accuser in accusers {
        let name = &accuser["name"];
        if told.contains(&name) {
            continue;
        }
        told.push(name);
        let finding = records.iter().find(|record| record["by"] == *name).map(|record| &record["finding"]);
        let what = if told.len() == 1 { "suspected it" } else { "also suspected it" };
        lines.push((
            accuser["at"].as_u64().unwrap_or_default(),
            format!("{} {what}{}", output::text(accuser, "name"), finding.map_or(String::new(), evidence)),
        ));
    }
    let end =
        records.iter().filter(|record| !record["end"].is_null()).min_by_key(|record| record["end"]["at"].as_u64());
    if let Some(record) = end {
        let (by, declared) = (output::text(record, "by"), output::text(record, "declared_by"));
        let text = match record["end"]["state"].as_str() {
            Some("dead") if declared.is_empty() => {
                let since = record["end"]["at"].as_u64().zip(record["begun"].as_u64());
                let waited = since.map_or(0, |(end, begun)| end.saturating_sub(begun)) as f64 / 1e3;
                format!("{by} declared it dead: no refutation within {}", output::time(waited))
            }
            Some("dead") => format!("{declared} declared it dead (reported by {by})"),
            Some("left") => "it left the cluster".into(),
            _ => format!("it refuted the suspicion (reported by {by})"),
        };
        lines.push((record["end"]["at"].as_u64().unwrap_or_default(), text));
    }
    lines.iter().try_for_each(|(at, text)| output::line(&format!("  {}  {text}", output::date(*at))))
}

fn evidence(finding: &Value) -> String {
    let Some(asked) = finding["asked"].as_u64() else { return String::new() };
    let nacks = finding["nacks"].as_u64().unwrap_or_default();
    let probes = if asked == 1 { "1 indirect probe".to_owned() } else { format!("{asked} indirect probes") };
    match (asked, nacks) {
        (0, _) => ": no ack to a direct probe, and no member was available for an indirect one".into(),
        (_, 0) => format!(": no ack to a direct probe or {probes}, and no nack from the relaying members"),
        (1, _) => format!(": no ack to a direct probe or {probes}"),
        _ => format!(": no ack to a direct probe or {probes}, of which {nacks} returned a nack"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_counts_indirect_probes_and_nacks() {
        assert_eq!(evidence(&Value::Null), "");
        assert!(evidence(&json!({ "asked": 0, "nacks": 0 })).contains("no member was available"));
        assert!(evidence(&json!({ "asked": 3, "nacks": 2 })).contains("3 indirect probes, of which 2"));
    }
}
