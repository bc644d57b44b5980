//! `kv`, `leader`: replicated maps and elections.

use bruit_core::runtime::fence_text;
use bruit_core::runtime::tools::{Request, with_bytes};
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Next, Piece, Program};
use crate::messages::payload;
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, WRONG, output};

pub fn kv(args: &Args) -> Result<u8> {
    let act = args.words.first().map_or("", |act| &**act);
    let own = |word: Option<&str>| word.unwrap_or_default().to_owned();
    let is_json = args.is_json()?;
    let mut program = None;
    let mut ask =
        |request: &Request, data: &[u8]| program.insert(Program::reach(&Settings::new(args)?)?).ask_with(request, data);
    match act {
        "get" => {
            let [_, map, key] = args.expect(["get", "MAP", "KEY"])?;
            let found = ask(&Request::MapGet { map: own(map), key: own(key) }, &[])?;
            let Some(found) = found.into_iter().next() else {
                return Err(Failure::new(NO, "empty response from the node"));
            };
            if is_json { output::json(&with_value(found))? } else { output::data(&found.data)? }
        }
        "put" => {
            let [_, map, key, value] = args.expect(["put", "MAP", "KEY", "VALUE"])?;
            let life_ms = args.time("life")?.map(|life| life.as_millis() as u64);
            ask(&Request::MapPut { map: own(map), key: own(key), life_ms }, &payload(value)?)?;
            output::done(args, &json!({ "key": key }), "")?;
        }
        "delete" => {
            let [_, map, key] = args.expect(["delete", "MAP", "KEY"])?;
            ask(&Request::MapDelete { map: own(map), key: own(key) }, &[])?;
            output::done(args, &json!({ "key": key, "gone": true }), "")?;
        }
        "list" => {
            let [_, map, prefix] = args.expect(["list", "MAP", "[PREFIX]"])?;
            let mut found = ask(&Request::MapList { map: own(map), prefix: own(prefix), follow: false }, &[])?;
            found.truncate(args.number("count")?.unwrap_or(usize::MAX));
            if is_json {
                output::json(&Value::Array(found.into_iter().map(with_value).collect()))?;
            } else {
                let rows: Vec<Vec<String>> =
                    found.iter().map(|piece| vec![output::text(&piece.value, "key"), shown(piece)]).collect();
                if !rows.is_empty() {
                    output::line(&output::columns(&rows))?;
                }
            }
        }
        "watch" => {
            let [_, map, prefix] = args.expect(["watch", "MAP", "[PREFIX]"])?;
            follow(args, &Request::MapList { map: own(map), prefix: own(prefix), follow: true }, |piece| {
                let key = output::text(&piece.value, "key");
                if piece.value["gone"] == true { format!("{key} is gone") } else { format!("{key} = {}", shown(piece)) }
            })?;
        }
        _ => return Err(Failure::new(WRONG, "expected get, put, delete, list or watch")),
    }
    Ok(WELL)
}

/// Prints items as they arrive, up to `--count`.
pub fn follow(args: &Args, request: &Request, text: impl Fn(&Piece) -> String) -> Result<()> {
    let (is_json, count) = (args.is_json()?, args.number::<usize>("count")?.unwrap_or(usize::MAX));
    let mut program = Program::reach(&Settings::new(args)?)?;
    let (question, mut seen) = (program.begin(request, &[])?, 0);
    while seen < count {
        match program.next(question, None)? {
            // This marks the end of the existing entries.
            Next::Piece(piece) if piece.value["ready"] == true => {}
            Next::Piece(piece) => {
                seen += usize::from(piece.value["gap"] != true);
                if is_json { output::json_line(&with_value(piece))? } else { output::line(&text(&piece))? }
            }
            Next::End => return Ok(()),
            Next::Nothing => {}
        }
    }
    program.end(question)
}

pub fn shown(piece: &Piece) -> String {
    output::plain(&String::from_utf8_lossy(&piece.data))
}

pub fn with_value(piece: Piece) -> Value {
    let has_value = piece.value["gone"] != true && piece.value.get("gap").is_none();
    if has_value { with_bytes(piece.value, "value", &piece.data) } else { piece.value }
}

pub fn leader(args: &Args) -> Result<u8> {
    let [name, key] = args.expect(["ELECTION", "[KEY]"])?;
    let name = name.unwrap_or_default().to_owned();
    let agreed = Program::reach(&Settings::new(args)?)?.ask(&Request::Agreed { name: name.clone() })?;
    // Python's elections and locks claim the empty key under their name.
    let entry = agreed.iter().find(|piece| piece.value["key"] == key.unwrap_or_default());
    let holder = entry.and_then(|piece| piece.value["holders"].as_object()?.iter().next());
    if args.is_json()? {
        output::json(&json!({
            "name": name,
            "leader": holder.map(|(member, _)| member),
            "fence": holder.map(|(_, fence)| fence),
            "fence_text": holder.and_then(|(_, fence)| fence.as_u64()).map(fence_text),
        }))?;
    } else if let Some((member, _)) = holder {
        output::line(&output::plain(member))?;
    }
    match holder {
        Some(_) => Ok(WELL),
        None => Err(Failure::new(
            NO,
            format!(
                "election or lock {name:?} has no holder for the key {:?}; `bruit locks` lists all held keys",
                key.unwrap_or_default()
            ),
        )),
    }
}
