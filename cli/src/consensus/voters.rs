//! `voters`: lists and changes the Raft voters.

use std::time::Duration;

use bruit_core::runtime::tools::{ConsensusCall, Request};
use serde_json::{Value, json};

use super::diagnosis::{pending_change, why_no_leader};
use crate::args::Args;
use crate::connection::Program;
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, WRONG, output, why};

/// The default timeout of a change, in which new voters fetch the whole store. Not derived.
const CHANGE: Duration = Duration::from_secs(60);

pub fn voters(args: &Args) -> Result<u8> {
    match args.words.first().map_or("list", |act| &**act) {
        "list" => list(args),
        "set" => change(args, |voters| ConsensusCall::SetVoters { voters }),
        "reset" => change(args, |voters| ConsensusCall::ResetVoters { voters }),
        _ => Err(Failure::new(WRONG, "expected list, set or reset")),
    }
}

fn list(args: &Args) -> Result<u8> {
    args.expect(["[list]"])?;
    let patience = args.time("timeout")?.unwrap_or(why::PATIENCE);
    let mut program = Program::reach(&Settings::new(args)?)?;
    let info = program.ask_one(&Request::Info {})?;
    let answers = super::survey(&mut program, &info, patience)?;
    // A partitioned voter has seen fewer elections.
    let infos = Vec::from_iter(answers.iter().filter_map(|(_, info)| info.as_ref().ok()));
    let latest = infos.iter().copied().max_by_key(|info| (info["leader"].is_string(), info["elections"].as_u64()));
    let leader = latest.and_then(|info| info["leader"].as_str());
    let describe = |(name, info): &(String, Result<Value>)| {
        let (error, info) = (info.as_ref().err().map(Failure::to_string), info.as_ref().ok());
        json!({
            "name": name,
            "address": info.map(|info| &info["address"]),
            "leader": leader == Some(name.as_str()),
            "ready": info.map(|info| &info["ready_voter"]),
            "durable": info.map(|info| info["durable_voter"] == true),
            "error": error,
        })
    };
    let voters: Vec<Value> = answers.iter().map(describe).collect();
    if args.is_json()? {
        output::json(&Value::Array(voters))?;
    } else {
        let mut rows = vec![["NAME", "ADDRESS", "LEADER", "READY", "DURABLE"].map(str::to_owned).to_vec()];
        rows.extend(voters.iter().map(row));
        output::line(&output::columns(&rows))?;
        pending_change(latest.as_slice()).iter().try_for_each(|text| output::line(&format!("note: {text}")))?;
    }
    leader.map(|_| WELL).ok_or_else(|| Failure::new(NO, why_no_leader(&infos)))
}

fn row(voter: &Value) -> Vec<String> {
    let cell = |field: &str| match voter[field] {
        Value::Null => "?".into(),
        Value::Bool(true) => "yes".into(),
        Value::Bool(false) => "no".into(),
        _ => output::text(voter, field),
    };
    let cells = ["name", "address", "leader", "ready", "durable"].map(cell);
    cells.into_iter().chain([output::text(voter, "error")]).collect()
}

fn change(args: &Args, call: fn(Vec<String>) -> ConsensusCall) -> Result<u8> {
    // Commas separate names too, as in the option `quorum`.
    let names = args.words[1..].iter().flat_map(|word| word.split(',')).map(str::trim);
    let voters: Vec<String> = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    if voters.is_empty() {
        return Err(Failure::new(WRONG, "missing argument MEMBER: name all the new voters"));
    }
    let timeout_ms = args.time("timeout")?.unwrap_or(CHANGE).as_millis() as u64;
    Program::reach(&Settings::new(args)?)?.ask(&Request::Consensus { call: call(voters.clone()), timeout_ms })?;
    let text = format!("the voters are in place; set quorum = {} in each member's configuration", voters.join(","));
    output::done(args, &json!({ "voters": voters }), &text)
}
