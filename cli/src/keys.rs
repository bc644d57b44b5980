//! `keys`: lists and rotates the encryption keys of all members.

use bruit_core::Config;
use bruit_core::runtime::tools::{KeyChange, Request};
use bruit_core::sorted::SortedMap;
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Piece, Program};
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, WRONG, output};

/// Accepts both `bruit keys install KEY` and Serf's `-install=KEY`.
pub fn keys(args: &Args) -> Result<u8> {
    let of_serf = [("install", KeyChange::Install), ("use", KeyChange::Use), ("remove", KeyChange::Remove)];
    let act = args.words.first().map(|act| &**act);
    let change = of_serf.iter().find_map(|&(name, change)| match (args.get(name), act) {
        (Some(key), _) => Some((change, Some(key.to_owned()))),
        (None, Some(act)) if act == name => Some((change, args.words.get(1).cloned())),
        _ => None,
    });
    if args.words.len() > if matches!(act, Some("list")) { 1 } else { 2 } {
        return Err(Failure::new(
            WRONG,
            "too many arguments: install, use and remove take one key, and list takes none",
        ));
    }
    let (request, data) = match (change, act) {
        (Some((change, Some(key))), _) => (Request::ChangeKeys { change }, read(&key)?),
        (Some((_, None)), _) => {
            return Err(Failure::new(WRONG, "missing argument KEY (- reads it from standard input)"));
        }
        (None, None | Some("list")) => (Request::Keys {}, Vec::new()),
        (None, Some(act)) => {
            return Err(Failure::new(WRONG, format!("{act}: expected list, install, use or remove")));
        }
    };
    let answer = Program::reach(&Settings::new(args)?)?.ask_with(&request, &data)?;
    show(&answer, args.is_json()?)
}

/// Reads a key. `-` selects standard input, because other local users can see command lines.
fn read(word: &str) -> Result<Vec<u8>> {
    let text = String::from_utf8(crate::messages::payload(Some(word))?);
    let mut config = Config::new();
    config
        .add_key_text(text.map_err(|_| Failure::new(WRONG, "the key is not UTF-8: expected base64 or hex"))?.trim())
        .map_err(Failure::wrong)?;
    Ok(config.keys[0].to_vec())
}

fn show(answer: &[Piece], is_json: bool) -> Result<u8> {
    let members: Vec<&Value> = answer.iter().map(|piece| &piece.value).collect();
    let silent: Vec<&str> =
        members.iter().filter(|member| member["silent"] == true).filter_map(|member| member["name"].as_str()).collect();
    let mut keys: SortedMap<&str, (usize, usize)> = SortedMap::new();
    for member in &members {
        let opens = member["opens"].as_array().into_iter().flatten().filter_map(Value::as_str);
        opens.for_each(|key| keys.entry(key).or_default().0 += 1);
        if let Some(key) = member["seals"].as_str() {
            keys.entry(key).or_default().1 += 1;
        }
    }
    if is_json {
        let keys = keys.iter().map(|(key, (open, seal))| json!({ "key": key, "open": open, "seal": seal }));
        output::json(&json!({ "members": members.len(), "keys": keys.collect::<Vec<_>>(), "silent": silent }))?;
    } else if keys.is_empty() {
        output::line("no keys are installed: traffic is not encrypted")?;
    } else {
        let count = members.len();
        let row = |(key, (open, seal)): (&&str, &(usize, usize))| {
            vec![(*key).to_owned(), format!("[{open}/{count}]"), format!("{seal} of {count} encrypt with it")]
        };
        output::line(&output::columns(&keys.iter().map(row).collect::<Vec<_>>()))?;
    }
    match silent[..] {
        [] => Ok(WELL),
        _ => Err(Failure::new(NO, format!("no answer from {}", silent.join(", ")))),
    }
}
