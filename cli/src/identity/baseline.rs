//! `identity baseline`: collects the digests of unsigned data from the members, for the option `authorship_baseline`.

use std::collections::BTreeSet;

use bruit_core::runtime::tools::Request;
use bruit_core::runtime::tools::hex::hex;
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::{Piece, Program};
use crate::members::{is_live, status};
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, output};

/// Prints what it has found even if that is incomplete, because the outputs of several runs can be joined.
pub(super) fn baseline(args: &Args) -> Result<u8> {
    super::operands(args, ["baseline"], &["name"])?;
    let (settings, is_json) = (Settings::new(args)?, args.is_json()?);
    let members = Program::reach(&settings)?.ask(&Request::Members { about: false })?;
    if let Some(name) = args.all("name").find(|&name| members.iter().all(|member| member.value["name"] != name)) {
        return Err(Failure::new(NO, format!("no member is named {name:?}; `bruit members` lists them")));
    }
    let is_wanted = |member: &&Value| match args.has("name") {
        true => args.all("name").any(|name| member["name"] == name),
        false => member["state"] != "left",
    };
    let (mut digests, mut problems) = (BTreeSet::<[u8; 16]>::new(), Vec::new());
    for member in members.iter().map(|piece| &piece.value).filter(is_wanted) {
        let name = output::text(member, "name");
        let pieces = ask(&settings, member).inspect_err(|e| problems.push(format!("{name}: {e}")));
        for Piece { value, data } in pieces.unwrap_or_default() {
            digests.extend(data.as_chunks::<16>().0);
            problems.extend(value["problem"].as_str().map(|problem| format!("{name}: {problem}")));
        }
    }
    let mut lines = digests.iter().map(|digest| hex(digest)).peekable();
    if is_json {
        output::json(&json!({ "digests": Vec::from_iter(lines), "problems": problems }))?;
    } else {
        output::line(&format!("# authorship_baseline: {} unsigned values and events", digests.len()))?;
        while lines.peek().is_some() {
            output::line(&Vec::from_iter(lines.by_ref().take(1024)).join("\n"))?;
        }
        problems.iter().for_each(|problem| output::diagnostic(&format!("incomplete: {}", output::plain(problem))));
    }
    Ok(if problems.is_empty() { WELL } else { NO })
}

/// A relay could add digests of its own, so each member is asked directly.
fn ask(settings: &Settings, member: &Value) -> Result<Vec<Piece>> {
    if !is_live(member) {
        return Err(Failure::new(NO, format!("it is {}; start it, or forget it", status(member))));
    }
    let mut program = Program::reach(settings)?;
    if program.ask_one(&Request::Info {})?["name"] != member["name"] {
        let address = output::text(member, "address").parse().map_err(|_| Failure::new(NO, "it has no address"))?;
        program = Program::reach(&settings.at(address))?;
    }
    program.ask(&Request::Baseline {})
}
