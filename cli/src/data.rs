//! `data`: lists the cluster's shared data, and reads any kind of it by name.

use std::collections::BTreeMap;

use bruit_core::runtime::tools::{DataName, DataSummary, Request};
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Piece, Program};
use crate::members::{about, can_answer};
use crate::settings::Settings;
use crate::shared::{follow, shown};
use crate::why::{PATIENCE, ask_each};
use crate::{Failure, NO, Result, WELL, WRONG, consensus, log, output};

const KINDS: [&str; 8] = ["map", "set", "counter", "rate", "text", "log", "cache", "agreed"];

/// Each member's copy of each.
type Catalog = BTreeMap<DataName, Vec<(String, DataSummary)>>;

pub fn data(args: &Args) -> Result<u8> {
    if let Some(kind) = args.get("kind").filter(|kind| !KINDS.contains(kind)) {
        return Err(Failure::new(WRONG, format!("--kind {kind}: expected one of {}", KINDS.join(", "))));
    }
    match args.words.first().map_or("list", |act| &**act) {
        "list" => list(args),
        "read" => read(args),
        _ => Err(Failure::new(WRONG, "expected list or read")),
    }
}

fn list(args: &Args) -> Result<u8> {
    let [_, name] = args.expect(["[list]", "[NAME]"])?;
    let mut rows = vec![["NAME", "KIND", "ENTRIES", "BYTES", "LAG", "MEMBERS"].map(String::from).to_vec()];
    let mut all = Vec::new();
    for (id, copies) in find(args, name, false)?.into_iter().take(args.number("count")?.unwrap_or(usize::MAX)) {
        // Each member of a cache has only a part of it.
        let combine = if id.kind == "cache" { u64::saturating_add } else { u64::max };
        let total =
            |field: fn(&DataSummary) -> Option<u64>| copies.iter().filter_map(|(_, it)| field(it)).reduce(combine);
        let (entries, bytes, lag) = (total(|it| it.entries), total(|it| it.bytes), total(|it| Some(it.lag)));
        let members = Vec::from_iter(copies.iter().map(|(member, _)| member));
        let cell = |number: Option<u64>| number.map_or("-".into(), |number| number.to_string());
        rows.push(vec![
            output::plain(&id.name),
            kind(&id),
            cell(entries),
            cell(bytes),
            cell(lag),
            output::some_of(&members),
        ]);
        let mut summary = json!(DataSummary { id, entries, bytes, lag: lag.unwrap_or(0) });
        summary["members"] = json!(members);
        all.push(summary);
    }
    output::done(args, &all.into(), &output::columns(&rows))
}

fn read(args: &Args) -> Result<u8> {
    let [_, name, key] = args.expect(["read", "NAME", "[KEY]"])?;
    let (mut found, name) = (find(args, name, true)?, name.unwrap_or_default());
    if found.len() > 1 {
        let kinds = output::some_of(&Vec::from_iter(found.keys().map(kind)));
        return Err(Failure::new(WRONG, format!("{name:?} is ambiguous ({kinds}): pass --kind or --window")));
    }
    let missing = || Failure::new(NO, format!("no member has such data named {name:?} open; see bruit data list"));
    let ((id, copies), prefix) = (found.pop_first().ok_or_else(missing)?, key.unwrap_or_default().to_owned());
    let member = Some(&*copies[0].0);
    let request = about(member, Request::Read { data: id.clone(), prefix: prefix.clone() });
    let key_of = |piece: &Piece| output::text(&piece.value, "key");
    match &*id.kind {
        "agreed" => return consensus::agreed::print_keys(args, id.name, prefix),
        "log" => follow(
            args,
            &about(member, Request::LogRead { log: id.name, prefix, follow: false, new: false }),
            log::event_line,
        )?,
        "cache" if key.is_none() => {
            return Err(Failure::new(WRONG, "missing argument KEY: a cache cannot list its keys"));
        }
        "cache" | "text" if !args.is_json()? => Program::reach(&Settings::new(args)?)?
            .ask(&request)?
            .iter()
            .try_for_each(|piece| output::data(&piece.data))?,
        "set" => follow(args, &request, key_of)?,
        "counter" | "rate" => follow(args, &request, |piece| format!("{} = {}", key_of(piece), piece.value["number"]))?,
        _ => follow(args, &request, |piece| format!("{} = {}", key_of(piece), shown(piece)))?,
    }
    Ok(WELL)
}

/// Asks the connected node, and then the other live members unless `one_suffices` and it has a match.
fn find(args: &Args, name: Option<&str>, one_suffices: bool) -> Result<Catalog> {
    let (mut program, window) = (Program::reach(&Settings::new(args)?)?, args.time("window")?);
    let matches = |DataSummary { id, .. }: &DataSummary| {
        name.is_none_or(|name| name == id.name)
            && args.get("kind").is_none_or(|kind| kind == id.kind)
            && window.is_none_or(|window| window.as_nanos() == u128::from(id.window_ns))
    };
    let add = |catalog: &mut Catalog, member: &str, pieces: Vec<Piece>| {
        for copy in pieces.into_iter().filter_map(|piece| serde_json::from_value(piece.value).ok()).filter(matches) {
            catalog.entry(copy.id.clone()).or_default().push((member.into(), copy));
        }
    };
    let (mut catalog, info) = (Catalog::new(), program.ask_one(&Request::Info {})?);
    let first = args.get("node").or(info["name"].as_str()).unwrap_or_default();
    add(&mut catalog, first, program.ask(&about(Some(first), Request::Catalog {}))?);
    if args.get("node").is_some() || one_suffices && !catalog.is_empty() {
        return Ok(catalog);
    }
    let members =
        program.ask(&Request::Members { about: false })?.into_iter().map(|piece| piece.value).filter(can_answer);
    let names =
        members.filter_map(|member: Value| member["name"].as_str().map(String::from)).filter(|name| name != first);
    let mut silent = Vec::new();
    for (member, answer) in ask_each(&mut program, &Vec::from_iter(names), &Request::Catalog {}, PATIENCE)? {
        match answer {
            Ok(pieces) => add(&mut catalog, &member, pieces),
            Err(_) => silent.push(member),
        }
    }
    if !silent.is_empty() {
        output::diagnostic(&format!(
            "warning: the data of {} could not be listed; --node shows why",
            output::some_of(&silent)
        ));
    }
    Ok(catalog)
}

fn kind(id: &DataName) -> String {
    match id.window_ns {
        0 => output::plain(&id.kind),
        window => format!("rate:{:?}", std::time::Duration::from_nanos(window)),
    }
}
