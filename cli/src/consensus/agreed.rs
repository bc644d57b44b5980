//! `agreed`: reads, writes and watches the Raft-backed key-value store.

use std::io::{self, BufWriter, Write};

use bruit_core::runtime::tools::ConsensusCall;

use super::{ask, request, single, stream_from_voter};
use crate::args::Args;
use crate::messages::payload;
use crate::shared::{follow, shown, with_value};
use crate::{Failure, Result, WELL, WRONG, output};

pub fn agreed(args: &Args) -> Result<u8> {
    match args.words.first().map_or("", |act| &**act) {
        "get" => get(args),
        "put" => put(args),
        "delete" => delete(args),
        "list" => list(args),
        "watch" => watch(args),
        _ => Err(Failure::new(WRONG, "expected get, put, delete, list or watch")),
    }
}

fn get(args: &Args) -> Result<u8> {
    args.allow_only(&["timeout"])?;
    let [_, name, key] = args.expect(["get", "NAMESPACE", "KEY"])?.map(own);
    let found = single(ask(args, ConsensusCall::Get { name, key }, &[])?)?;
    if args.is_json()? {
        output::json(&with_value(found))?;
    } else {
        output::data(&found.data)?;
    }
    Ok(WELL)
}

fn put(args: &Args) -> Result<u8> {
    args.allow_only(&["if-version", "ttl", "timeout"])?;
    let [_, name, key, value] = args.expect(["put", "NAMESPACE", "KEY", "VALUE"])?.map(own);
    let ttl_ms = args.time("ttl")?.map(|ttl| ttl.as_millis() as u64);
    if ttl_ms == Some(0) {
        return Err(Failure::new(WRONG, "--ttl: expected at least 1ms"));
    }
    let call = ConsensusCall::Put { name, key, if_version: args.number("if-version")?, ttl_ms };
    write(args, call, &payload(Some(&value))?)
}

fn delete(args: &Args) -> Result<u8> {
    args.allow_only(&["if-version", "timeout"])?;
    let [_, name, key] = args.expect(["delete", "NAMESPACE", "KEY"])?.map(own);
    write(args, ConsensusCall::Delete { name, key, if_version: args.number("if-version")? }, &[])
}

fn write(args: &Args, call: ConsensusCall, value: &[u8]) -> Result<u8> {
    let written = single(ask(args, call, value)?)?.value;
    output::done(args, &written, &output::text(&written, "version"))
}

fn list(args: &Args) -> Result<u8> {
    args.allow_only(&["after", "count", "timeout"])?;
    let [_, name, prefix] = args.expect(["list", "NAMESPACE", "[PREFIX]"])?.map(own);
    print_keys(args, name, prefix)
}

/// Prints the keys as they arrive, because there can be a gigabyte of them.
pub fn print_keys(args: &Args, name: String, prefix: String) -> Result<u8> {
    let (after, count) = (args.get("after").map(str::to_owned), args.number("count")?);
    let (call, mut out) = (ConsensusCall::List { name, prefix, after, count }, BufWriter::new(io::stdout().lock()));
    if args.is_json()? {
        let mut opening = Some(r#"{"keys":["#);
        let summary = stream_from_voter(args, call, |piece| {
            Ok(write!(
                out,
                "{}\n{}",
                opening.take().unwrap_or(","),
                output::escape_json(&with_value(piece).to_string())
            )?)
        })?;
        let (opening, revision, more) = (opening.unwrap_or("\n"), &summary["revision"], &summary["more"]);
        writeln!(out, r#"{opening}],"revision":{revision},"more":{more}}}"#)?;
    } else {
        stream_from_voter(args, call, |piece| {
            Ok(writeln!(out, "{} = {}", output::text(&piece.value, "key"), shown(&piece))?)
        })?;
    }
    out.flush()?;
    Ok(WELL)
}

fn watch(args: &Args) -> Result<u8> {
    args.allow_only(&["since", "count", "timeout"])?;
    let [_, name, prefix] = args.expect(["watch", "NAMESPACE", "[PREFIX]"])?.map(own);
    let call = ConsensusCall::Watch { name, prefix, since: args.number("since")? };
    follow(args, &request(args, call)?, |piece| {
        let (version, key) = (output::text(&piece.value, "version"), output::text(&piece.value, "key"));
        if piece.value["gap"] == true {
            format!("{version}  gap: changes up to this revision are no longer available")
        } else if piece.value["stale"] == true {
            "stale: the member is cut off from the voters; the watch continues when contact returns".into()
        } else if piece.value["gone"] == true {
            format!("{version}  {key} is gone")
        } else {
            format!("{version}  {key} = {}", shown(piece))
        }
    })?;
    Ok(WELL)
}

fn own(word: Option<&str>) -> String {
    word.unwrap_or_default().to_owned()
}
