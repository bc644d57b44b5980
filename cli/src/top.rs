//! `top`: a live table of the members.
//!
//! Most columns come from the connected node. Only a member itself knows its replication lag, and only voters know the
//! Raft leader, so each refresh also queries the voters and the members at the top of the table.

use std::cmp::Ordering;
use std::fmt::Write;
use std::time::{Duration, Instant};

use bruit_core::message::printable;
use bruit_core::runtime::tools::Request;
use bruit_core::sorted::{sort_by, sort_by_key};
use bruit_os::terminal::{self, Keys};
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::Program;
use crate::settings::Settings;
use crate::why::{PATIENCE, ask_each};
use crate::{Result, UNREACHABLE, WELL, output};

const EVERY: Duration = Duration::from_secs(1);

/// The maximum number of other members queried per refresh. Chosen to fill a large window.
const ASKED_MAX: usize = 64;

/// Their timeout in interactive mode, where key presses wait for the refresh.
const GLANCE: Duration = Duration::from_millis(300);

/// Column titles and their sort fields. The `s` key cycles through them.
const COLUMNS: [(&str, &str); 10] = [
    ("NAME", "name"),
    ("STATUS", "state"),
    ("AGE", "state_age"),
    ("SUSPECTED BY", "accusers"),
    ("RTT", "rtt"),
    ("LAG", "behind"),
    ("QUEUED", "queued_bytes"),
    ("INBOX", "inbox"),
    ("LAST SEEN", "heard"),
    ("SCORE", "reliability"),
];

/// The member filter. The `f` key cycles through the values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    All,
    Live,
    /// Members that are suspected, dead, unreliable or lagging, or have queued messages.
    Troubled,
}

impl Shown {
    fn next(self) -> Shown {
        match self {
            Shown::All => Shown::Live,
            Shown::Live => Shown::Troubled,
            Shown::Troubled => Shown::All,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Shown::All => "all members",
            Shown::Live => "live members",
            Shown::Troubled => "members with problems",
        }
    }

    fn matches(self, member: &Value) -> bool {
        match self {
            Shown::All => true,
            Shown::Live => matches!(member["state"].as_str(), Some("alive" | "suspect")),
            Shown::Troubled => {
                matches!(member["state"].as_str(), Some("suspect" | "dead"))
                    || member["reliability"].as_u64().is_some_and(|score| score < 90)
                    || ["queued", "behind"].iter().any(|count| member[count].as_u64().is_some_and(|count| count > 0))
            }
        }
    }
}

/// The data of one refresh.
struct Look {
    info: Value,
    members: Vec<Value>,
    /// The holder of the election that `--leader` names.
    leader: Option<String>,
}

pub fn top(args: &Args) -> Result<u8> {
    args.expect([])?;
    let (settings, is_json) = (Settings::new(args)?, args.is_json()?);
    let (every, count) = (args.time("interval")?.unwrap_or(EVERY), args.number::<usize>("count")?);
    let keys = terminal::size().filter(|_| !is_json && count.is_none()).and_then(|_| Keys::new());
    let count = count.unwrap_or(if keys.is_some() || is_json { usize::MAX } else { 1 });
    let (mut column, mut shown, mut program) = (0, Shown::All, None);
    for seen in 0..count {
        if seen > 0 && keys.is_none() {
            std::thread::sleep(every);
        }
        let patience = if keys.is_some() { GLANCE } else { PATIENCE };
        let found = look(&mut program, &settings, args.get("leader"), (column, shown), patience);
        let found = match found {
            // The node may be restarting, so keep retrying in interactive mode.
            Err(e) if e.exit == UNREACHABLE && keys.is_some() => Err(e),
            found => Ok(found?),
        };
        if let (true, Ok(Look { info, members, leader })) = (is_json, &found) {
            output::json_line(&json!({ "info": info, "members": members, "leader": leader }))?;
            continue;
        }
        let Some(keys) = &keys else {
            output::line(
                found.as_ref().map(|look| table(look, column, shown, usize::MAX)).unwrap_or_default().trim_end(),
            )?;
            continue;
        };
        let until = Instant::now() + every;
        loop {
            let (lines, width) = terminal::size().unwrap_or((24, 80));
            let text = match &found {
                Ok(look) => table(look, column, shown, lines.saturating_sub(2)),
                Err(e) => e.to_string(),
            };
            // Move the cursor home, then clear the rest of each line and of the screen.
            let text = cut(&printable(&text), width).replace('\n', "\u{1b}[K\n");
            output::styled_line(&format!(
                "\u{1b}[H{text}\u{1b}[K\n\u{1b}[7ms: sort  f: filter  q: quit\u{1b}[0m\u{1b}[J"
            ))?;
            match keys.next(until.saturating_duration_since(Instant::now())) {
                Some(b'q') => return Ok(WELL),
                Some(b's') => column = (column + 1) % COLUMNS.len(),
                Some(b'f') => shown = shown.next(),
                Some(_) => {}
                None => break,
            }
        }
    }
    Ok(WELL)
}

/// Truncates long lines, which would wrap and push the header off the screen.
fn cut(text: &str, width: usize) -> String {
    let lines = text.lines().map(|line| line.chars().take(width.saturating_sub(1)).collect::<String>());
    lines.collect::<Vec<_>>().join("\n")
}

fn look(
    program: &mut Option<Program>,
    settings: &Settings,
    election: Option<&str>,
    (column, shown): (usize, Shown),
    patience: Duration,
) -> Result<Look> {
    let mut reached = match program.take() {
        Some(reached) => reached,
        None => Program::reach(settings)?,
    };
    let mut info = reached.ask_one(&Request::Info {})?;
    let mut members: Vec<Value> =
        reached.ask(&Request::Members { about: true })?.into_iter().map(|piece| piece.value).collect();
    let answers = ask_each(&mut reached, &asked(&info, &members, column, shown), &Request::Info {}, patience)?;
    let answers = answers.into_iter().filter_map(|(_, answer)| Some(answer.ok()?.into_iter().next()?.value));
    let infos: Vec<Value> = answers.chain([info.clone()]).collect();
    for told in &infos {
        if let Some(member) = members.iter_mut().find(|member| member["name"] == told["name"]) {
            ["behind", "inbox"].iter().for_each(|field| member[field] = told[field].clone());
        }
    }
    // A partitioned voter has seen fewer elections.
    if let Some(voter) = infos.iter().max_by_key(|told| (told["leader"].is_string(), told["elections"].as_u64())) {
        ["leader", "leader_age", "elections"].iter().for_each(|field| info[field] = voter[field].clone());
    }
    let leader = election.map(|name| {
        let agreed = reached.ask(&Request::Agreed { name: name.into() }).unwrap_or_default();
        let entry = agreed.iter().find(|piece| piece.value["key"] == "");
        let holder = entry.and_then(|piece| piece.value["holders"].as_object()?.keys().next().cloned());
        holder.unwrap_or_else(|| "nobody".into())
    });
    // Keep the connection only on success, so that the next refresh reconnects after an error.
    *program = Some(reached);
    Ok(Look { info, members, leader })
}

/// The members to query: voters first, then those at the top of the table.
fn asked(info: &Value, members: &[Value], column: usize, shown: Shown) -> Vec<String> {
    let is_voter = |member: &Value| info["voters"].as_array().is_some_and(|voters| voters.contains(&member["name"]));
    let mut others = sorted(members, column, Shown::Live);
    others.retain(|member| member["state"] == "alive" && member["is_local"] != true && member["minimal"] != true);
    sort_by_key(&mut others, |member| (!is_voter(member), !shown.matches(member)));
    others.iter().take(ASKED_MAX).filter_map(|member| Some(member["name"].as_str()?.to_owned())).collect()
}

fn sorted(members: &[Value], column: usize, shown: Shown) -> Vec<&Value> {
    let mut rows: Vec<&Value> = members.iter().filter(|member| shown.matches(member)).collect();
    sort_by(&mut rows, |a, b| order(COLUMNS[column].1, a, b).then_with(|| order("name", a, b)));
    rows
}

fn table(look: &Look, column: usize, shown: Shown, lines: usize) -> String {
    let Look { info, members, leader } = look;
    let mut rows = sorted(members, column, shown);
    let leaders = leaders(info, leader.as_deref());
    let (total, fit) = (rows.len(), lines.saturating_sub(3 + usize::from(leaders.is_some())));
    rows.truncate(fit);
    let count = |state: &str| info["members"][state].as_u64().unwrap_or_default();
    let mut text = format!(
        "{} at {}: {} alive, {} suspected, {} failed, {} left",
        output::text(info, "name"),
        output::text(info, "address"),
        count("alive"),
        count("suspect"),
        count("dead"),
        count("left"),
    );
    if let Some(leaders) = leaders {
        let _ = write!(text, "\n{leaders}");
    }
    let hidden = if total > fit { format!(" (first {fit} of {total})") } else { String::new() };
    let _ = writeln!(text, "\n{}{hidden}, by {}", shown.name(), COLUMNS[column].0.to_lowercase());
    let mut cells = vec![COLUMNS.iter().map(|(title, _)| (*title).to_owned()).collect::<Vec<_>>()];
    cells.extend(rows.into_iter().map(row));
    text + &output::columns(&cells)
}

/// The line about the voters. `elected`: the holder of the election that `--leader` names.
fn leaders(info: &Value, elected: Option<&str>) -> Option<String> {
    info["voters"].as_array().filter(|voters| !voters.is_empty())?;
    let mut text = match (info["leader"].as_str(), info["elections"].as_u64()) {
        (_, None) => "no voter responds".into(),
        (leader, Some(elections)) => {
            let age = output::time(info["leader_age"].as_f64().unwrap_or_default());
            format!("{} leads the voters, for {age}; elections: {elections}", output::plain(leader.unwrap_or("no one")))
        }
    };
    if let Some(elected) = elected {
        let _ = write!(text, "; election leader: {}", output::plain(elected));
    }
    Some(text)
}

fn row(member: &Value) -> Vec<String> {
    let time = |field: &str| member[field].as_f64().map_or("-".into(), output::time);
    let count = |field: &str| member[field].as_u64().map_or("-".into(), |count| count.to_string());
    let accusers = member["accusers"].as_array().into_iter().flatten().filter_map(Value::as_str).map(output::plain);
    let accusers: Vec<String> = accusers.collect();
    let queued = match (member["queued"].as_u64(), member["queued_bytes"].as_u64()) {
        (Some(messages @ 1..), Some(bytes)) => format!("{messages} ({bytes} B)"),
        _ => "-".into(),
    };
    vec![
        output::text(member, "name"),
        if member["state"] == "dead" { "failed".into() } else { output::text(member, "state") },
        time("state_age"),
        if accusers.is_empty() { "-".into() } else { accusers.join(", ") },
        time("rtt"),
        count("behind"),
        queued,
        count("inbox"),
        time("heard"),
        output::text(member, "reliability"),
    ]
}

/// Sorts names ascending, states and scores worst first, and other numbers descending.
fn order(field: &str, a: &Value, b: &Value) -> Ordering {
    let (a, b) = (&a[field], &b[field]);
    let number = |value: &Value| value.as_f64().unwrap_or(-1.0);
    let badness = |value: &Value| ["suspect", "dead", "alive"].iter().position(|state| *value == **state).unwrap_or(3);
    match field {
        "name" => a.as_str().cmp(&b.as_str()),
        "state" => badness(a).cmp(&badness(b)),
        "accusers" => b.as_array().map(Vec::len).cmp(&a.as_array().map(Vec::len)),
        "reliability" => number(a).total_cmp(&number(b)),
        _ => number(b).total_cmp(&number(a)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(column: &str, shown: Shown) -> Vec<String> {
        let member = |name: &str, state: &str, rtt: Value, queued: u64| json!({ "name": name, "state": state, "rtt": rtt, "queued": queued, "queued_bytes": queued, "reliability": 100 });
        let members = vec![
            member("a", "alive", json!(0.1), 0),
            member("b", "dead", Value::Null, 0),
            member("c", "alive", json!(0.3), 2),
            member("d", "suspect", json!(0.2), 0),
        ];
        let look = Look { info: json!({ "name": "a" }), members, leader: None };
        let column = COLUMNS.iter().position(|(title, _)| *title == column).unwrap();
        table(&look, column, shown, 99).lines().skip(3).map(|line| line[..1].to_owned()).collect()
    }

    #[test]
    fn long_lines_are_cut() {
        assert_eq!(cut("größer als\nab", 7), "größer\nab");
    }

    #[test]
    fn one_key_sorts_and_one_filters() {
        assert_eq!(names("NAME", Shown::All), ["a", "b", "c", "d"]);
        assert_eq!(names("STATUS", Shown::All), ["d", "b", "a", "c"]);
        assert_eq!(names("RTT", Shown::Live), ["c", "d", "a"]);
        assert_eq!(names("NAME", Shown::Troubled), ["b", "c", "d"]);
    }
}
