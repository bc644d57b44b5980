//! The commands that go to the Raft voters, and how they reach one.

pub mod agreed;
pub mod claims;
pub mod diagnosis;
pub mod snapshot;
pub mod voters;

use std::time::Duration;

use bruit_core::runtime::tools::{ConsensusCall, Request};
use serde_json::Value;

use crate::args::Args;
use crate::connection::{Next, Piece, Program};
use crate::settings::Settings;
use crate::{Failure, NO, Result, UNREACHABLE, messages, why};

/// The request for a call, with the `--timeout` of the command line.
fn request(args: &Args, call: ConsensusCall) -> Result<Request> {
    Ok(Request::Consensus { call, timeout_ms: messages::timeout(args)? })
}

fn ask(args: &Args, call: ConsensusCall, data: &[u8]) -> Result<Vec<Piece>> {
    let request = request(args, call)?;
    Program::reach(&Settings::new(args)?)?.ask_with(&request, data)
}

/// Streams a list or a snapshot from a voter. Returns its last item, the summary.
fn stream_from_voter(args: &Args, call: ConsensusCall, mut each: impl FnMut(Piece) -> Result<()>) -> Result<Value> {
    let request = Box::new(request(args, call)?);
    let mut program = Program::reach(&Settings::new(args)?)?;
    let voter = choose_voter(&mut program)?;
    let question = program.begin(&Request::Relay { member: voter.clone(), request }, &[])?;
    loop {
        match program.next(question, None)? {
            Next::Piece(piece) if piece.value.get("revision").is_some() => return Ok(piece.value),
            Next::Piece(piece) => each(piece)?,
            Next::Nothing => {}
            Next::End => {
                let text =
                    format!("the response of the voter {voter:?} is incomplete because a node stopped; try again");
                return Err(Failure::new(UNREACHABLE, text));
            }
        }
    }
}

/// Prefers the connected node, and then any ready voter.
fn choose_voter(program: &mut Program) -> Result<String> {
    /// A stalled voter delays the choice only by this much, if another one responds. Not derived.
    const FIRST_TRY: Duration = Duration::from_millis(500);

    let info = program.ask_one(&Request::Info {})?;
    if let Some(name) = info["name"].as_str().filter(|_| info["ready_voter"] == true) {
        return Ok(name.into());
    }
    let mut voters = survey(program, &info, FIRST_TRY)?;
    let is_ready = |(_, info): &(String, Result<Value>)| info.as_ref().ok()?["ready_voter"].as_bool();
    if !voters.iter().any(|voter| is_ready(voter) == Some(true)) {
        voters = survey(program, &info, why::PATIENCE)?;
    }
    if let Some((name, _)) = voters.iter().filter(|voter| is_ready(voter).is_some()).max_by_key(|voter| is_ready(voter))
    {
        return Ok(name.clone());
    }
    let causes = voters.iter().map(|(name, info)| match info {
        Ok(_) => format!("{name:?} runs a release that lacks it, so upgrade that voter"),
        Err(e) => format!("{name:?}: {e}"),
    });
    Err(Failure::new(NO, format!("no voter can serve this command: {}", Vec::from_iter(causes).join("; "))))
}

/// Asks each voter that the node's `info` names for its own.
fn survey(program: &mut Program, info: &Value, patience: Duration) -> Result<Vec<(String, Result<Value>)>> {
    let names = info["voters"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let names: Vec<String> = names.map(str::to_owned).collect();
    if names.is_empty() {
        let text = "the cluster has no voters; set the option quorum, or run `bruit voters reset MEMBER...`";
        return Err(Failure::new(NO, text));
    }
    let answers = why::ask_each(program, &names, &Request::Info {}, patience)?;
    Ok(answers.into_iter().map(|(name, answer)| (name, answer.and_then(single).map(|piece| piece.value))).collect())
}

fn single(response: Vec<Piece>) -> Result<Piece> {
    response.into_iter().next().ok_or_else(|| Failure::new(NO, "empty response from the node"))
}
