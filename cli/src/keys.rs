//! `keygen` and `keys`: makes, lists and rotates the encryption keys of all members.

use std::io::{IsTerminal, stderr, stdin};

use bruit_core::Config;
use bruit_core::runtime::tools::{KeyChange, Request, base64};
use bruit_core::sorted::SortedMap;
use bruit_core::wire::encryption::{Envelope, Limits, run_key};
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Piece, Program};
use crate::members::is_live;
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, WRONG, output, why};

pub fn keygen(args: &Args) -> Result<u8> {
    args.expect([])?;
    let key = base64(&bruit_os::random::random::<32>()?);
    output::done(args, &json!({ "key": key }), &key)
}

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
        (Some((change, Some(key))), _) => (Request::ChangeKeys { change }, read(&key, change != KeyChange::Install)?),
        (None, Some("id")) => return print_id(args),
        (Some((_, None)), _) => {
            return Err(Failure::new(WRONG, "missing argument KEY (- reads it from standard input)"));
        }
        (None, None | Some("list")) => (Request::Keys {}, Vec::new()),
        (None, Some(act)) => {
            return Err(Failure::new(WRONG, format!("{act}: expected list, install, use, remove or id")));
        }
    };
    let mut program = Program::reach(&Settings::new(args)?)?;
    let Request::ChangeKeys { change } = request else { return show(&program.ask(&request)?, args.is_json()?) };
    check_id(&mut program, &data)?;
    warn_of_lockout(args, &mut program, change)?;
    let is_saved = program.ask_one(&Request::Options {})?["keyring_file"].as_str().is_some_and(|file| !file.is_empty());
    let answer = program.ask_with(&request, &data)?;
    if args.is_serf && answer.iter().all(|member| member.value["silent"] != true) {
        return output::line(crate::serf::key_report(change)).map(|()| WELL);
    }
    if !is_saved {
        output::diagnostic(
            "note: a member without keyring_file loses this change when it restarts; update its configuration too",
        );
    }
    show(&answer, args.is_json()?)
}

/// Reads a key, or an ID as `list` prints it. `-` selects standard input, because other local users can see command lines.
fn read(word: &str, may_be_id: bool) -> Result<Vec<u8>> {
    let text = String::from_utf8(crate::messages::payload(Some(word))?);
    let text = text.map_err(|_| Failure::new(WRONG, "the key is not UTF-8: expected base64 or hex"))?;
    if let (true, 16, Ok(id)) = (may_be_id, text.trim().len(), u64::from_str_radix(text.trim(), 16)) {
        return Ok(id.to_le_bytes().into());
    }
    let mut config = Config::new();
    config.add_key_text(text.trim()).map_err(Failure::wrong)?;
    Ok(config.keys[0].to_vec())
}

fn print_id(args: &Args) -> Result<u8> {
    let [_, key] = args.expect(["id", "KEY"])?;
    let key = read(key.unwrap_or_default(), false)?.try_into().expect("a key has 32 bytes");
    // This envelope seals nothing, so it needs no secrets.
    let (run, limits) = (run_key(&[1; 32]).0, Limits { max_sessions: 1, derive_rate: 1 });
    let id = Envelope::new(&Settings::label(args)?, &[key], run, [0; 32], limits).key_ids().next();
    let id = format!("{:016x}", id.expect("it has a key"));
    output::done(args, &json!({ "key": id }), &id)
}

/// Removing an absent key succeeds, which would hide a mistyped ID.
fn check_id(program: &mut Program, data: &[u8]) -> Result<()> {
    let Ok(id) = data.try_into().map(|id| json!(format!("{:016x}", u64::from_le_bytes(id)))) else { return Ok(()) };
    let has_it = |member: &Piece| member.value["opens"].as_array().is_some_and(|keys| keys.contains(&id));
    match program.ask(&Request::Keys {})?.iter().any(has_it) {
        true => Ok(()),
        false => Err(Failure::new(NO, format!("no member has a key with the ID {id}; see bruit keys list"))),
    }
}

/// A member that is down misses the change, and can catch up only while the others accept the key that it encrypts with.
fn warn_of_lockout(args: &Args, program: &mut Program, change: KeyChange) -> Result<()> {
    if change == KeyChange::Install {
        return Ok(());
    }
    let members = program.ask(&Request::Members { about: false })?;
    let [live, down] = [true, false].map(|wanted| {
        let members = members.iter().filter(|member| is_live(&member.value) == wanted);
        Vec::from_iter(members.filter_map(|member| member.value["name"].as_str().map(String::from)))
    });
    let cannot_save = |info: &Vec<Piece>| info.iter().any(|info| info.value["keyring_failure"].is_string());
    let infos = why::ask_each(program, &live, &Request::Info {}, why::PATIENCE)?.into_iter();
    let unsaved = Vec::from_iter(infos.filter(|(_, info)| info.as_ref().is_ok_and(cannot_save)).map(|(name, _)| name));
    if down.is_empty() && unsaved.is_empty() {
        return Ok(());
    }
    for (names, which, remedy) in [
        (down, "are down, if they still use it", "Start them first, or configure the new key there"),
        (unsaved, "cannot save their keyring, once they restart", "See `bruit doctor`"),
    ] {
        if !names.is_empty() {
            let names = output::some_of(&names);
            output::diagnostic(&format!(
                "warning: removing the old key locks out the members that {which}: {names}. {remedy}"
            ));
        }
    }
    let mut proceeds = !args.has("require-all");
    let is_attended = stdin().is_terminal() && stderr().is_terminal() && !args.is_serf;
    if proceeds && change == KeyChange::Remove && is_attended && !args.has("force") {
        output::diagnostic("Remove the key anyway? [y/N]");
        proceeds = stdin().lines().next().transpose()?.is_some_and(|answer| answer.starts_with(['y', 'Y']));
    }
    if proceeds { Ok(()) } else { Err(Failure::new(NO, "members could be locked out; nothing changed")) }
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
