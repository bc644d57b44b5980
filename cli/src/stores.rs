//! `stores`: lists and changes the declared stores, and what they keep.

use std::time::{Duration, Instant};

use bruit_core::runtime::tools::{Request, StoresCall};
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::Program;
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, WRONG, output, why};

/// The default timeout of an edit, and of a change that makes no progress. Not derived.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How often a change is checked, and how often its progress is shown.
const POLL: Duration = Duration::from_millis(100);
const REPORT: Duration = Duration::from_secs(2);

pub fn stores(args: &Args) -> Result<u8> {
    match args.words.first().map_or("list", |act| &**act) {
        "list" => list(args),
        act @ ("set" | "add" | "remove" | "reset") => change(args, act),
        "retain" => retain(args),
        "delete" => delete(args),
        _ => Err(Failure::new(WRONG, "expected list, set, add, remove, reset, retain or delete")),
    }
}

fn request(args: &Args, call: StoresCall) -> Result<Request> {
    Ok(Request::Stores { call, timeout_ms: args.time("timeout")?.unwrap_or(TIMEOUT).as_millis() as u64 })
}

fn status(program: &mut Program) -> Result<Value> {
    program.ask_one(&Request::Stores { call: StoresCall::List {}, timeout_ms: why::PATIENCE.as_millis() as u64 })
}

fn members(status: &Value) -> impl Iterator<Item = &Value> {
    status["stores"].as_array().into_iter().flatten()
}

/// The size of each live store's collections and logs, in bytes.
fn sizes(program: &mut Program, status: &Value) -> Result<Vec<(String, u64)>> {
    let up = members(status).filter(|store| store["is_up"] == true).filter_map(|store| store["name"].as_str());
    let answers = why::ask_each(program, &Vec::from_iter(up.map(str::to_owned)), &Request::Stats {}, REPORT)?;
    let size = |stats: &Value| ["event_log_bytes", "collection_bytes"].iter().filter_map(|it| stats[it].as_u64()).sum();
    Ok(answers.into_iter().filter_map(|(name, answer)| Some((name, size(&answer.ok()?.first()?.value)))).collect())
}

fn list(args: &Args) -> Result<u8> {
    args.expect(["[list]"])?;
    let mut program = Program::reach(&Settings::new(args)?)?;
    let mut status = status(&mut program)?;
    if members(&status).next().is_none() {
        return Err(Failure::new(
            NO,
            "the cluster has no stores; set the option stores, or run `bruit stores set MEMBER...`",
        ));
    }
    let sizes = sizes(&mut program, &status)?;
    for store in status["stores"].as_array_mut().into_iter().flatten() {
        store["bytes"] = json!(sizes.iter().find(|(name, _)| store["name"] == **name).map(|(_, size)| size));
    }
    if args.is_json()? {
        return output::json(&status).map(|()| WELL);
    }
    let row = |store: &Value| {
        vec![
            output::text(store, "name"),
            state(store).into(),
            store["bytes"].as_u64().map_or("?".into(), |it| it.to_string()),
        ]
    };
    let header = ["NAME", "STATE", "BYTES"].map(str::to_owned).to_vec();
    output::line(&output::columns(&Vec::from_iter([header].into_iter().chain(members(&status).map(row)))))?;
    let row = |item: &Value| {
        let options = item["options"].as_object().into_iter().flatten();
        let options = options.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
        vec![output::text(item, "name"), output::plain(&Vec::from_iter(options).join(" "))]
    };
    let mut rows = Vec::from_iter(status["items"].as_array().into_iter().flatten().map(row));
    if !rows.is_empty() {
        rows.sort();
        rows.insert(0, ["DATA", "OPTIONS"].map(str::to_owned).to_vec());
        output::line("")?;
        output::line(&output::columns(&rows))?;
    }
    Ok(WELL)
}

fn state(store: &Value) -> &'static str {
    match ["is_up", "is_leaving", "is_synced", "counts"].map(|field| store[field] == true) {
        [false, ..] => "down",
        [_, true, ..] => "leaving",
        [_, _, false, _] => "copying",
        [.., false] => "joining",
        _ => "ready",
    }
}

fn change(args: &Args, act: &str) -> Result<u8> {
    // Commas separate names too, as in the option `stores`.
    let names = args.words[1..].iter().flat_map(|word| word.split(',')).map(str::trim);
    let named = Vec::from_iter(names.filter(|name| !name.is_empty()));
    if named.is_empty() {
        return Err(Failure::new(WRONG, "missing argument MEMBER"));
    }
    let mut program = Program::reach(&Settings::new(args)?)?;
    let before = status(&mut program)?;
    let staying =
        members(&before).filter(|store| store["is_leaving"] != true).filter_map(|store| store["name"].as_str());
    let mut stores = Vec::from_iter(staying.filter(|_| matches!(act, "add" | "remove")).map(str::to_owned));
    if act == "remove" {
        if let Some(name) = named.iter().find(|&name| members(&before).all(|store| store["name"] != *name)) {
            return Err(Failure::new(NO, format!("{name:?} is not a store; nothing changed")));
        }
        stores.retain(|store| !named.contains(&&**store));
    } else {
        stores.extend(named.iter().map(|&name| name.to_owned()));
    }
    stores.sort();
    stores.dedup();
    program.ask(&request(args, StoresCall::Set { stores: stores.clone(), reset: act == "reset" })?)?;
    await_change(&mut program, args.time("timeout")?.unwrap_or(TIMEOUT))?;
    let text = format!("the stores are in place; set stores = {} in their configurations", stores.join(","));
    output::done(args, &json!({ "stores": stores }), &text)
}

/// Shows the progress of the copies. It times out only if there is none.
fn await_change(program: &mut Program, timeout: Duration) -> Result<()> {
    let (mut progressed_at, mut reported_at, mut progress) = (Instant::now(), Instant::now(), Vec::new());
    loop {
        let status = status(program)?;
        if status["changing"] != true {
            return Ok(());
        }
        let pending = Vec::from_iter(members(&status).filter(|store| !matches!(state(store), "ready" | "leaving")));
        if reported_at.elapsed() >= REPORT {
            let sizes = sizes(program, &status)?;
            let total = sizes.iter().map(|&(_, size)| size).max().unwrap_or(0);
            let copied =
                Vec::from_iter(sizes.into_iter().filter(|(name, _)| pending.iter().any(|it| it["name"] == **name)));
            for (name, size) in &copied {
                output::diagnostic(&format!("{} has copied {size} of {total} bytes", output::plain(name)));
            }
            reported_at = Instant::now();
            if std::mem::replace(&mut progress, copied) != progress {
                progressed_at = reported_at;
            }
        }
        if progressed_at.elapsed() >= timeout {
            let pending =
                Vec::from_iter(pending.iter().map(|it| format!("{} is {}", output::text(it, "name"), state(it))));
            let remedy = "each new store needs a data_dir, and a restart if it has opened data as a client; run `bruit \
                          doctor`, or cancel the change by setting the present stores again";
            return Err(Failure::new(NO, format!("the change is pending ({}): {remedy}", pending.join(", "))));
        }
        std::thread::sleep(POLL);
    }
}

fn retain(args: &Args) -> Result<u8> {
    let [_, log, settings @ ..] = &args.words[..] else { return Err(Failure::new(WRONG, "missing argument LOG")) };
    let split = |setting: &String| setting.split_once('=').map(|(key, value)| (key.trim().into(), value.trim().into()));
    let options = settings.iter().map(split).collect::<Option<Vec<_>>>().filter(|options| !options.is_empty());
    let options = options.ok_or_else(|| Failure::new(WRONG, "expected OPTION=VALUE, such as keep_time=7d"))?;
    let log = log.strip_prefix("log:").unwrap_or(log);
    Program::reach(&Settings::new(args)?)?.ask(&request(args, StoresCall::Retain { log: log.into(), options })?)?;
    output::done(args, &json!({ "log": log }), "the stores apply the new retention")
}

fn delete(args: &Args) -> Result<u8> {
    let [_, item] = args.expect(["delete", "KIND:NAME"])?.map(Option::unwrap_or_default);
    Program::reach(&Settings::new(args)?)?.ask(&request(args, StoresCall::Delete { item: item.into() })?)?;
    output::done(args, &json!({ "deleted": item }), &format!("{} is deleted", output::plain(item)))
}
