//! `top`: the members as a table that renews itself.

use std::cmp::Ordering;
use std::fmt::Write;
use std::time::{Duration, Instant};

use bruit_core::runtime::tools::Request;
use serde_json::{Value, json};

use crate::args::Args;
use crate::connection::Program;
use crate::members::status;
use crate::settings::Settings;
use crate::terminal::{self, Keys};
use crate::{Result, UNREACHABLE, WELL, output};

const EVERY: Duration = Duration::from_secs(1);

/// The columns, and the fields that they are sorted by. The key `s` goes from one to the next.
const COLUMNS: [(&str, &str); 8] = [
    ("NAME", "name"),
    ("STATUS", "state"),
    ("FOR", "state_age"),
    ("RTT", "rtt"),
    ("LAST HEARD", "heard"),
    ("RELIABLE", "reliability"),
    ("QUEUED", "queued_bytes"),
    ("ACCUSED BY", "accusers"),
];

/// Which members are shown. The key `f` goes from one to the next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    All,
    Live,
    /// Those that are suspected or dead, that answer badly, or for which something waits.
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
                    || member["queued"].as_u64().is_some_and(|queued| queued > 0)
            }
        }
    }
}

/// One look at the cluster.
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
        let found = look(&mut program, &settings, args.get("leader"));
        let found = match found {
            // It may be restarting. A person who looks wants to see it come back.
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
            let lines = terminal::size().map_or(24, |(lines, _)| lines);
            let text = match &found {
                Ok(look) => table(look, column, shown, lines.saturating_sub(2)),
                Err(e) => e.to_string(),
            };
            // Home, the text with the rest of each line cleared, and the rest of the screen cleared.
            let text = text.replace('\n', "\u{1b}[K\n");
            output::line(&format!("\u{1b}[H{text}\u{1b}[K\n\u{1b}[7ms: sort  f: filter  q: quit\u{1b}[0m\u{1b}[J"))?;
            match keys.next(until.saturating_duration_since(Instant::now())) {
                Some(b'q' | 3 | 27) => return Ok(WELL),
                Some(b's') => column = (column + 1) % COLUMNS.len(),
                Some(b'f') => shown = shown.next(),
                Some(_) => {}
                None => break,
            }
        }
    }
    Ok(WELL)
}

fn look(program: &mut Option<Program>, settings: &Settings, election: Option<&str>) -> Result<Look> {
    let mut reached = match program.take() {
        Some(reached) => reached,
        None => Program::reach(settings)?,
    };
    let info = reached.ask_one(&Request::Info {})?;
    let members = reached.ask(&Request::Members { about: true })?.into_iter().map(|piece| piece.value).collect();
    let leader = election.map(|name| {
        let agreed = reached.ask(&Request::Agreed { name: name.into() }).unwrap_or_default();
        let entry = agreed.iter().find(|piece| piece.value["key"] == "");
        let holder = entry.and_then(|piece| piece.value["holders"].as_object()?.keys().next().cloned());
        holder.unwrap_or_else(|| "nobody".into())
    });
    // After an error the next look connects again.
    *program = Some(reached);
    Ok(Look { info, members, leader })
}

fn table(look: &Look, column: usize, shown: Shown, lines: usize) -> String {
    let Look { info, members, leader } = look;
    let mut rows: Vec<&Value> = members.iter().filter(|member| shown.matches(member)).collect();
    let field = COLUMNS[column].1;
    rows.sort_by(|a, b| order(field, a, b).then_with(|| order("name", a, b)));
    let (total, fit) = (rows.len(), lines.saturating_sub(3));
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
    if let Some(leader) = leader {
        let _ = write!(text, "; leader {}", output::plain(leader));
    }
    if let Some(elections) = info["elections"].as_u64().filter(|&elections| elections > 0) {
        let _ = write!(text, "; {elections} elections of the voters");
    }
    let hidden = if total > fit { format!(", the first {fit} of {total}") } else { String::new() };
    let _ = writeln!(text, "\n{}{hidden}, by {}", shown.name(), COLUMNS[column].0.to_lowercase());
    let mut cells = vec![COLUMNS.iter().map(|(title, _)| (*title).to_owned()).collect::<Vec<_>>()];
    cells.extend(rows.into_iter().map(row));
    text + &output::columns(&cells)
}

fn row(member: &Value) -> Vec<String> {
    let time = |field: &str| member[field].as_f64().map_or("-".into(), output::time);
    let accusers = member["accusers"].as_array().into_iter().flatten().filter_map(Value::as_str).map(output::plain);
    let queued = match (member["queued"].as_u64(), member["queued_bytes"].as_u64()) {
        (Some(messages @ 1..), Some(bytes)) => format!("{messages} ({bytes} B)"),
        _ => "-".into(),
    };
    vec![
        output::text(member, "name"),
        status(member).into(),
        time("state_age"),
        time("rtt"),
        time("heard"),
        output::text(member, "reliability"),
        queued,
        accusers.collect::<Vec<_>>().join(", "),
    ]
}

/// Names from a to z, states and scores from bad to good, and other numbers from large to small.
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
    fn one_key_sorts_and_one_filters() {
        assert_eq!(names("NAME", Shown::All), ["a", "b", "c", "d"]);
        assert_eq!(names("STATUS", Shown::All), ["d", "b", "a", "c"]);
        assert_eq!(names("RTT", Shown::Live), ["c", "d", "a"]);
        assert_eq!(names("NAME", Shown::Troubled), ["b", "c", "d"]);
    }
}
