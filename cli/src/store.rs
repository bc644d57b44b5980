//! `store`: inspects, verifies, backs up and restores a `data_dir`. It works on the files, and contacts no node.

use std::path::Path;

use bruit_core::runtime::tools::backup::{self, RaftStore};
use bruit_core::runtime::tools::inventory::{self, Entry, Problem};
use serde_json::{Value, json};

use crate::args::Args;
use crate::{Failure, NO, Result, WELL, WRONG, output};

pub fn store(args: &Args) -> Result<u8> {
    // An invalid format must fail before anything is written.
    args.is_json()?;
    match args.words.first().map_or("", |act| &**act) {
        "inspect" => inspect(args),
        "verify" => verify(args),
        "backup" => back_up(args),
        "restore" => restore(args),
        _ => Err(Failure::new(WRONG, "expected inspect, verify, backup or restore")),
    }
}

fn inspect(args: &Args) -> Result<u8> {
    let [_, directory] = operands(args, ["inspect", "DIR"], &[])?;
    let entries = inventory::read(Path::new(directory))?;
    let titles =
        ["KIND", "NAME", "FORMAT", "BYTES", "EVENTS", "WRITERS", "OLDEST", "NEWEST"].map(String::from).to_vec();
    let rows: Vec<_> = [titles].into_iter().chain(entries.iter().map(row)).collect();
    output::done(args, &summary(&entries), &(output::columns(&rows) + &problems(&entries)))
}

fn verify(args: &Args) -> Result<u8> {
    let [_, directory] = operands(args, ["verify", "DIR"], &[])?;
    verdict(args, directory, &inventory::read(Path::new(directory))?)
}

fn back_up(args: &Args) -> Result<u8> {
    let [_, from, to] = operands(args, ["backup", "DIR", "DEST"], &[])?;
    verdict(args, &format!("saved {from} to {to}, which"), &backup::save(Path::new(from), Path::new(to))?)
}

fn restore(args: &Args) -> Result<u8> {
    let [_, from, to] = operands(args, ["restore", "BACKUP", "DIR"], &["with-raft"])?;
    let raft = if args.has("with-raft") { RaftStore::Restore } else { RaftStore::Omit };
    let entries = backup::restore(Path::new(from), to, raft)?;
    let (state, advice) = match raft {
        _ if !Path::new(from).join("raft").exists() => ("absent", ""),
        RaftStore::Omit => (
            "omitted",
            "\nThe Raft store was omitted, so the voter rejoins as a learner. Use --with-raft only if no voter has the agreed keys.",
        ),
        RaftStore::Restore => {
            ("restored", "\nMake sure that no other voter runs or has a Raft store, then start all voters.")
        }
    };
    let mut summary = summary(&entries);
    summary["raft"] = state.into();
    output::done(args, &summary, &format!("restored {} into {to}{advice}", total(&entries)))
}

/// The subcommand and its paths, of which the first must be a `data_dir`.
fn operands<'a, const N: usize>(args: &'a Args, names: [&str; N], options: &[&str]) -> Result<[&'a str; N]> {
    args.allow_only(options)?;
    let words = args.expect(names)?.map(Option::unwrap_or_default);
    inventory::list(Path::new(words[1])).map_err(Failure::wrong)?;
    Ok(words)
}

fn verdict(args: &Args, subject: &str, entries: &[Entry]) -> Result<u8> {
    let (exit, text) = match problems(entries).as_str() {
        "" => (WELL, format!("{subject} is intact: {}", total(entries))),
        problems => (NO, format!("{subject} fails verification:{problems}")),
    };
    output::done(args, &summary(entries), &text).map(|_| exit)
}

fn problems(entries: &[Entry]) -> String {
    let lines = |Problem { file, cause, remedy }| {
        let [file, cause, remedy] = [file, cause, remedy].map(|text| output::plain(&text));
        format!("\n{file}: {cause}\n  remedy: {remedy}")
    };
    entries.iter().flat_map(Entry::problems).map(lines).collect()
}

fn total(entries: &[Entry]) -> String {
    let stores = entries.iter().filter(|entry| entry.kind != "other");
    let (count, bytes) = (stores.clone().count(), stores.map(|entry| entry.bytes).sum::<u64>());
    format!("{count} {} ({bytes} bytes)", if count == 1 { "store" } else { "stores" })
}

fn row(entry: &Entry) -> Vec<String> {
    let name = output::plain(entry.name.as_ref().unwrap_or(&entry.file));
    let format = entry.format.map_or("-".into(), |format| format.to_string());
    let mut row = vec![entry.kind.into(), name, format, entry.bytes.to_string()];
    if let Some(events) = &entry.events {
        row.extend([events.count.to_string(), events.writers.len().to_string()]);
        row.extend([events.oldest, events.newest].map(|time| time.map_or("-".into(), output::date)));
    }
    row
}

fn summary(entries: &[Entry]) -> Value {
    let describe = |Entry { file, kind, name, format, bytes, events, .. }: &Entry| {
        let mut value = json!({ "file": file, "kind": kind, "name": name, "format": format, "bytes": bytes });
        if let Some(events) = events {
            value["events"] = json!(events.count);
            value["writers"] = json!(events.writers);
            value["oldest"] = json!(events.oldest);
            value["newest"] = json!(events.newest);
        }
        value
    };
    let problem = |Problem { file, cause, remedy }| json!({ "file": file, "cause": cause, "remedy": remedy });
    let problems: Vec<Value> = entries.iter().flat_map(Entry::problems).map(problem).collect();
    json!({ "intact": problems.is_empty(), "entries": entries.iter().map(describe).collect::<Value>(), "problems": problems })
}
