//! `report`: what a bug report needs, in one file, and no secrets.

use std::fs;
use std::time::SystemTime;

use bruit_core::runtime::tools::Request;
use serde_json::{Map, Value, json};

use crate::args::Args;
use crate::connection::{Piece, Program};
use crate::members::is_live;
use crate::settings::Settings;
use crate::why::{PATIENCE, ask_each};
use crate::{Failure, Result, WELL, output};

/// How many other members are asked.
const ASKED_MAX: usize = 32;

pub fn report(args: &Args) -> Result<u8> {
    args.expect([])?;
    let mut program = Program::reach(&Settings::new(args)?)?;
    let info = program.ask_one(&Request::Info {})?;
    let members: Vec<Value> =
        program.ask(&Request::Members { about: true })?.into_iter().map(|piece| without_values(piece.value)).collect();
    let others = members.iter().filter(|member| is_live(member) && member["is_local"] != true);
    let others: Vec<String> =
        others.take(ASKED_MAX).filter_map(|other| Some(other["name"].as_str()?.to_owned())).collect();
    let mut told = Map::new();
    for (what, request) in
        [("info", Request::Info {}), ("stats", Request::Stats {}), ("suspicions", Request::Suspicions { member: None })]
    {
        let of_each = ask_each(&mut program, &others, &request, PATIENCE)?;
        let of_each = of_each.into_iter().map(|(member, answer)| (member, shown(answer)));
        told.insert(what.into(), Value::Object(of_each.collect()));
    }
    let report = json!({
        "about": "Made by `bruit report`. It has no keys, no messages and no values of metadata. It has names and addresses \
                  of members: look at it before you publish it.",
        "tool": env!("CARGO_PKG_VERSION"),
        "system": system(),
        "program": without_values(info.clone()),
        "options": program.ask_one(&Request::Options {})?,
        "stats": program.ask_one(&Request::Stats {})?,
        "members": members,
        "suspicions": shown(program.ask(&Request::Suspicions { member: None })),
        "keys": shown(program.ask(&Request::Keys {})),
        "others": told,
    });
    let text = serde_json::to_string_pretty(&report).expect("it has a JSON form") + "\n";
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let date: String = output::date(now.as_millis() as u64).chars().filter(char::is_ascii_digit).take(14).collect();
    let name: String = output::text(&info, "name").chars().map(|c| if c.is_alphanumeric() { c } else { '-' }).collect();
    match args.get("output").map_or_else(|| format!("bruit-report-{name}-{date}.json"), str::to_owned) {
        file if file == "-" => output::line(text.trim_end())?,
        file => {
            fs::write(&file, text).map_err(|e| Failure::from(std::io::Error::new(e.kind(), format!("{file}: {e}"))))?;
            output::done(args, &json!({ "file": file }), &file)?;
        }
    }
    Ok(WELL)
}

/// Metadata may have secrets of the application, so only its keys stay.
fn without_values(mut value: Value) -> Value {
    if let Some(tags) = value.get_mut("tags").and_then(Value::as_object_mut) {
        tags.values_mut().for_each(|value| *value = format!("({} bytes)", value.as_str().map_or(0, str::len)).into());
    }
    value
}

fn shown(answer: std::result::Result<Vec<Piece>, Failure>) -> Value {
    match answer {
        Ok(pieces) => pieces.into_iter().map(|piece| without_values(piece.value)).collect(),
        Err(e) => json!({ "error": e.to_string() }),
    }
}

fn system() -> Value {
    let line = |file: &str| fs::read_to_string(file).ok().and_then(|text| Some(text.lines().next()?.to_owned()));
    json!({
        "kernel": line("/proc/version"),
        "distribution": line("/etc/os-release"),
        "load": line("/proc/loadavg"),
        "receive_buffer_max": line("/proc/sys/net/core/rmem_max"),
    })
}
