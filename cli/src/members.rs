//! `members`, `info`, `rtt`, `monitor`, `forget`: a node's view of the cluster.

use std::time::{Duration, Instant};

use bruit_core::runtime::tools::{Request, with_bytes};
use regex_lite::Regex;
use serde_json::{Map, Value, json};

use crate::args::Args;
use crate::connection::{Next, Program};
use crate::settings::Settings;
use crate::{Failure, NO, Result, UNREACHABLE, WELL, WRONG, messages, output, serf};

/// The retry interval of `--wait`.
pub const AGAIN: Duration = Duration::from_millis(100);

/// The member's status in Serf's terms, which scripts match on. A suspected member counts as alive.
pub fn status(member: &Value) -> &str {
    match member["state"].as_str() {
        Some("dead") => "failed",
        Some("suspect") => "alive",
        Some(state) => state,
        None => "unknown",
    }
}

pub fn members(args: &Args) -> Result<u8> {
    args.expect([])?;
    let (settings, filter) = (Settings::new(args)?, Filter::new(args)?);
    let expected: Option<usize> = args.number("expect-alive")?;
    let until = Instant::now() + args.time("wait")?.unwrap_or_default();
    let (found, alive) = loop {
        let found = match ask(&settings, &filter) {
            // The node may still be starting.
            Err(e) if e.exit == UNREACHABLE && Instant::now() < until => None,
            found => Some(found?),
        };
        let alive = found.iter().flatten().filter(|member| is_live(member)).count();
        let is_enough = found.is_some() && expected.is_none_or(|expected| alive >= expected);
        if let Some(found) = found
            && (is_enough || Instant::now() >= until)
        {
            break (found, alive);
        }
        std::thread::sleep(AGAIN);
    };
    if args.is_json()? {
        output::json(&json!({ "members": serf::list(args, found) }))?;
    } else if !found.is_empty() || args.is_serf {
        output::line(&output::columns(
            &found.iter().map(|member| row(member, args.has("detailed"))).collect::<Vec<_>>(),
        ))?;
    }
    match expected {
        Some(expected) if alive < expected => {
            Err(Failure::new(NO, format!("expected at least {expected} live members, found {alive}")))
        }
        _ => Ok(WELL),
    }
}

fn ask(settings: &Settings, filter: &Filter) -> Result<Vec<Value>> {
    let pieces = Program::reach(settings)?.ask(&Request::Members { about: false })?;
    Ok(pieces.into_iter().map(|piece| piece.value).filter(|member| filter.matches(member)).map(as_serf).collect())
}

pub fn is_live(member: &Value) -> bool {
    matches!(member["state"].as_str(), Some("alive" | "suspect"))
}

/// Whether the member can answer a request. A minimal member refuses all of them.
pub fn can_answer(member: &Value) -> bool {
    is_live(member) && member["minimal"] != true
}

/// Adds the fields of `serf members -format=json`.
fn as_serf(mut member: Value) -> Value {
    let (address, protocol) = (member["address"].clone(), member["protocol"].clone());
    let port =
        address.as_str().and_then(|address| address.rsplit_once(':')).and_then(|(_, port)| port.parse::<u16>().ok());
    let status = status(&member).to_owned();
    if let Some(fields) = member.as_object_mut() {
        fields.remove("address");
        fields.insert("addr".into(), address);
        fields.insert("port".into(), port.into());
        fields.insert("status".into(), status.into());
        fields.insert("protocol".into(), json!({ "min": protocol, "max": protocol, "version": protocol }));
    }
    member
}

fn row(member: &Value, is_detailed: bool) -> Vec<String> {
    let mut row = vec![
        output::text(member, "name"),
        output::text(member, "addr"),
        output::text(member, "status"),
        joined(&member["tags"]),
    ];
    if is_detailed {
        let rtt = member["rtt"].as_f64().map_or("-".into(), output::time);
        let age = member["state_age"].as_f64().map_or("-".into(), output::time);
        row.push(format!("Protocol Version: {}", member["protocol"]["version"]));
        row.push(format!("rtt {rtt}"));
        row.push(format!("{}for {age}", if member["state"] == "suspect" { "suspected " } else { "" }));
    }
    row
}

/// `a=1,b=2`
pub fn joined(tags: &Value) -> String {
    let one = |(key, value): (&String, &Value)| {
        format!("{}={}", output::plain(key), output::plain(value.as_str().unwrap_or_default()))
    };
    tags.as_object().into_iter().flatten().map(one).collect::<Vec<String>>().join(",")
}

/// Regular expressions that must match the whole value, as in Serf.
struct Filter {
    name: Option<Regex>,
    status: Option<Regex>,
    tags: Vec<(String, Regex)>,
    /// In Serf, a missing tag has the empty value.
    missing_tag: Option<&'static str>,
}

/// Checks the keys of `--tag`. Its values may be patterns.
pub fn check_tags(args: &Args) -> Result<()> {
    match args.all("tag").find(|tag| matches!(tag.split('=').next(), Some("" | "*"))) {
        Some(tag) => Err(Failure::new(WRONG, format!("--tag {tag:?}: expected KEY, KEY=REGEX or KEY*=TEXT"))),
        None => Ok(()),
    }
}

impl Filter {
    fn new(args: &Args) -> Result<Filter> {
        let whole = |text: &str| {
            let wrong = |e| Failure::new(WRONG, format!("invalid regular expression {text:?}: {e}"));
            Regex::new(&format!("^(?:{text})$")).map_err(wrong)
        };
        let tag = |tag: &str| match tag.split_once('=') {
            Some((key, value)) => match key.strip_suffix('*') {
                Some(key) => Ok((key.to_owned(), whole(&format!("(?s).*{}.*", regex_lite::escape(value)))?)),
                None => Ok((key.to_owned(), whole(value)?)),
            },
            None => Ok((tag.to_owned(), whole(".*")?)),
        };
        check_tags(args)?;
        let mut tags = args.all("tag").map(tag).collect::<Result<Vec<_>>>()?;
        tags.extend(args.get("role").map(whole).transpose()?.map(|role| ("role".into(), role)));
        Ok(Filter {
            name: args.get("name").map(whole).transpose()?,
            status: args.get("status").map(whole).transpose()?,
            tags,
            missing_tag: args.is_serf.then_some(""),
        })
    }

    fn matches(&self, member: &Value) -> bool {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        // A suspected member also matches "alive".
        let states = match member["state"].as_str() {
            Some("alive") => &["alive"][..],
            Some("suspect") => &["alive", "suspect"],
            Some("dead") => &["failed", "dead"],
            _ => &["left"],
        };
        self.name.as_ref().is_none_or(|name| name.is_match(&text(&member["name"])))
            && self.status.as_ref().is_none_or(|status| states.iter().any(|state| status.is_match(state)))
            && self.tags.iter().all(|(key, value)| {
                member["tags"][key].as_str().or(self.missing_tag).is_some_and(|tag| value.is_match(tag))
            })
    }
}

pub fn info(args: &Args) -> Result<u8> {
    let [member] = args.expect(["[MEMBER]"])?;
    let mut program = Program::reach(&Settings::new(args)?)?;
    let request = about(member, if args.has("stats") { Request::Stats {} } else { Request::Info {} });
    let info = program.ask_one(&request)?;
    if args.is_json()? {
        output::json(&info)?;
    } else {
        let fields: &Map<String, Value> =
            info.as_object().ok_or_else(|| Failure::new(NO, "malformed response from the node"))?;
        let rows: Vec<Vec<String>> =
            fields.keys().filter(|&key| !info[key].is_null()).map(|key| vec![key.clone(), shown(&info, key)]).collect();
        output::line(&output::columns(&rows))?;
    }
    Ok(WELL)
}

fn shown(info: &Value, key: &str) -> String {
    match &info[key] {
        Value::Object(fields) if key == "members" => {
            let count = |(state, count): (&String, &Value)| format!("{count} {state}");
            fields.iter().map(count).collect::<Vec<_>>().join(", ")
        }
        Value::Object(_) if key == "keys" => shown(&info[key], "opens"),
        Value::Array(all) if key == "findings" => {
            Vec::from_iter(all.iter().map(|one| output::text(one, "check"))).join(", ")
        }
        Value::Object(_) => joined(&info[key]),
        Value::Array(all) => all.iter().filter_map(Value::as_str).map(output::plain).collect::<Vec<_>>().join(", "),
        Value::Number(number) if key == "running" || key == "leader_age" => {
            output::time(number.as_f64().unwrap_or_default())
        }
        Value::Number(number) if key == "wall" => output::date(number.as_u64().unwrap_or_default()),
        _ => output::text(info, key),
    }
}

/// Relays the request to `member`, if one is given.
pub fn about(member: Option<&str>, request: Request) -> Request {
    match member {
        Some(member) => Request::Relay { member: member.into(), request: Box::new(request) },
        None => request,
    }
}

/// `rtt B` pings B from the connected node, `rtt A B` from A.
pub fn rtt(args: &Args) -> Result<u8> {
    let [first, second] = args.expect(["MEMBER", "[MEMBER]"])?;
    let (from, to) = if second.is_some() { (first, second) } else { (None, first) };
    let timeout_ms = args.time("timeout")?.unwrap_or(Duration::from_secs(2)).as_millis() as u64;
    let mut program = Program::reach(&Settings::new(args)?)?;
    let to = to.expect("one is expected").to_owned();
    let measured = program.ask_one(&about(from, Request::Ping { member: to, timeout_ms }))?;
    if args.is_json()? {
        output::json(&measured)?;
    } else {
        let (from, to) = (output::text(&measured, "from"), output::text(&measured, "to"));
        let rtt = measured["rtt"].as_f64().unwrap_or_default() * 1e3;
        let pair = match (args.is_serf, second) {
            (false, _) => format!("{from} <-> {to}"),
            (true, Some(_)) => format!("Estimated {from} <-> {to}"),
            (true, None) => format!("Estimated {to} <-> {from}"),
        };
        output::line(&format!("{pair} rtt: {rtt:.3} ms"))?;
    }
    Ok(WELL)
}

pub fn monitor(args: &Args) -> Result<u8> {
    args.expect([])?;
    let (is_json, count) = (args.is_json()?, args.number::<usize>("count")?.unwrap_or(usize::MAX));
    let kinds = args.all("event").map(str::to_owned).collect();
    let topics = args.all("topic").map(str::to_owned).collect();
    let mut program = Program::reach(&Settings::new(args)?)?;
    let question = program.begin(&Request::Events { kinds, topics }, &[])?;
    let mut seen = 0;
    while seen < count {
        match program.next(question, None)? {
            Next::Piece(piece) => {
                seen += 1;
                let data = String::from_utf8_lossy(&piece.data);
                if is_json {
                    let mut event = piece.value;
                    if event["kind"] == "MESSAGE" {
                        event = with_bytes(event, "data", &piece.data);
                    }
                    output::json_line(&event)?;
                } else {
                    output::line(&event_line(&piece.value, &data))?;
                }
            }
            Next::End => return Err(Failure::new(UNREACHABLE, "the node has stopped")),
            Next::Nothing => {}
        }
    }
    program.end(question)?;
    Ok(WELL)
}

fn event_line(event: &Value, data: &str) -> String {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let (at, kind) = (output::date(now.as_millis() as u64), output::text(event, "kind"));
    let rest = match &event["member"] {
        Value::Object(_) => {
            let member = &event["member"];
            format!("{} {}", output::text(member, "name"), output::text(member, "address"))
        }
        Value::String(member) => {
            format!("{} {} {}", output::plain(member), output::text(event, "topic"), output::plain(data))
        }
        _ if kind == "OVERFLOW" => format!("lost {} messages or events", output::text(event, "count")),
        _ => output::text(event, "text"),
    };
    format!("{at} {kind} {rest}").trim_end().to_owned()
}

pub fn join(args: &Args) -> Result<u8> {
    if args.words.is_empty() {
        return Err(Failure::new(WRONG, "missing argument ADDRESS"));
    }
    let contacts = args.words.iter().map(|contact| serf::with_port(args, contact)).collect();
    let request = Request::Join { contacts, timeout_ms: messages::timeout(args)? };
    let joined = Program::reach(&Settings::new(args)?)?.ask_one(&request)?;
    output::done(args, &joined, &format!("Successfully joined cluster by contacting {} nodes.", joined["answered"]))
}

pub fn leave(args: &Args) -> Result<u8> {
    args.expect([])?;
    Program::reach(&Settings::new(args)?)?.ask(&Request::Leave { timeout_ms: messages::timeout(args)? })?;
    output::done(args, &json!({ "left": true }), "Graceful leave complete")
}

pub fn forget(args: &Args) -> Result<u8> {
    let [member] = args.expect(["MEMBER"])?;
    let member = member.expect("one is expected");
    match Program::reach(&Settings::new(args)?)?.ask(&Request::Forget { member: member.into() }) {
        Err(e) if args.is_serf && e.code.as_deref() == Some("E_NOT_FOUND") => {}
        done => drop(done?),
    }
    output::done(args, &json!({ "forgotten": member }), "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::command;

    fn matches(line: &str, state: &str) -> bool {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let args = Args::parse(command("members").unwrap(), &words).unwrap();
        let member = json!({ "name": "web-1", "state": state, "tags": { "role": "web" } });
        Filter::new(&args).unwrap().matches(&member)
    }

    #[test]
    fn filters_match_as_a_whole_and_know_the_words_of_serf() {
        assert!(matches("-name=web-.* -role=web -tag role=w.b", "alive"));
        assert!(!matches("-name=web", "alive"));
        assert!(!matches("-tag zone=a", "alive"));
        assert!(matches("-status=failed", "dead") && matches("-status=dead", "dead"));
        assert!(matches("-status=alive", "suspect") && !matches("-status=alive", "left"));
        assert!(matches("-status=failed|left", "left"));
    }

    #[test]
    fn members_have_the_fields_of_serf() {
        let member =
            json!({ "name": "a", "state": "dead", "address": "[::1]:7946", "protocol": 2, "tags": { "role": "db" } });
        let member = as_serf(member);
        assert_eq!(
            (&member["addr"], &member["port"], &member["status"]),
            (&json!("[::1]:7946"), &json!(7946), &json!("failed"))
        );
        assert_eq!(row(&member, false), ["a", "[::1]:7946", "failed", "role=db"]);
        let suspected = as_serf(json!({ "name": "a", "state": "suspect" }));
        assert_eq!((&suspected["status"], &suspected["state"]), (&json!("alive"), &json!("suspect")));
    }
}
