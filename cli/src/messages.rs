//! `send`, `request`, `broadcast`, `event`, `query`, `tags`: messages from the program's node, and its metadata.

use std::io::{Read, Write};
use std::time::Duration;

use bruit_core::runtime::tools::Request;
use serde_json::{Map, Value, json};

use crate::args::Args;
use crate::connection::{Next, Program};
use crate::settings::Settings;
use crate::{Failure, NO, Result, WELL, WRONG, output};

/// How long a command waits for others if no option says it.
const PATIENCE: Duration = Duration::from_secs(10);

fn timeout(args: &Args) -> Result<u64> {
    Ok(args.time("timeout")?.unwrap_or(PATIENCE).as_millis() as u64)
}

/// The payload: the word, or standard input for `-`, or nothing.
pub fn payload(word: Option<&str>) -> Result<Vec<u8>> {
    let mut data = Vec::new();
    match word {
        Some("-") => _ = std::io::stdin().read_to_end(&mut data)?,
        word => data.extend_from_slice(word.unwrap_or_default().as_bytes()),
    }
    Ok(data)
}

/// Writes data as they are. On a terminal the next prompt gets a line of its own.
pub fn raw(data: &[u8]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(data)?;
    if crate::terminal::size().is_some() && !data.ends_with(b"\n") {
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}

pub fn send(args: &Args) -> Result<u8> {
    let [to, topic, data] = args.expect(["MEMBER", "TOPIC", "[PAYLOAD]"])?;
    let (to, topic, receipt) = (to.unwrap_or_default(), topic.unwrap_or_default().into(), !args.has("no-receipt"));
    let request = Request::Send { to: to.into(), topic, receipt, timeout_ms: timeout(args)? };
    Program::reach(&Settings::new(args)?)?.ask_with(&request, &payload(data)?)?;
    output::done(args, &json!({ "member": to, "confirmed": receipt }), "")
}

pub fn request(args: &Args) -> Result<u8> {
    let [to, topic, data] = args.expect(["MEMBER", "TOPIC", "[PAYLOAD]"])?;
    let (to, topic) = (to.unwrap_or_default().into(), topic.unwrap_or_default().into());
    let request = Request::Ask { to, topic, timeout_ms: timeout(args)? };
    let reply = Program::reach(&Settings::new(args)?)?.ask_with(&request, &payload(data)?)?;
    let Some(reply) = reply.into_iter().next() else { return Err(Failure::new(NO, "the answer is empty")) };
    if args.is_json()? {
        let data = String::from_utf8_lossy(&reply.data);
        output::json(&json!({ "member": reply.value["member"], "data": data }))?;
    } else {
        raw(&reply.data)?;
    }
    Ok(WELL)
}

fn to_all(args: &Args) -> Result<(String, Value)> {
    let [topic, data] = args.expect(["TOPIC", "[PAYLOAD]"])?;
    let topic = topic.unwrap_or_default().to_owned();
    let request = Request::Broadcast { topic: topic.clone(), timeout_ms: timeout(args)? };
    let sent = Program::reach(&Settings::new(args)?)?.ask_with(&request, &payload(data)?)?;
    Ok((topic, sent.into_iter().next().map(|sent| sent.value).unwrap_or_default()))
}

pub fn broadcast(args: &Args) -> Result<u8> {
    let (_, sent) = to_all(args)?;
    output::done(args, &sent, "")
}

/// The same, and says so in Serf's words.
pub fn event(args: &Args) -> Result<u8> {
    let coalesces = args.get("coalesce") != Some("false");
    let (name, sent) = to_all(args)?;
    output::done(args, &sent, &format!("Event '{}' dispatched! Coalescing enabled: {coalesces}", output::plain(&name)))
}

/// What members have answered so far.
#[derive(Default)]
struct Answers {
    acks: Vec<String>,
    responses: Map<String, Value>,
    /// Members without a handler for the topic, or whose handler has failed.
    failed: Map<String, Value>,
}

pub fn query(args: &Args) -> Result<u8> {
    let [topic, data] = args.expect(["TOPIC", "[PAYLOAD]"])?;
    let (topic, is_json) = (topic.unwrap_or_default().to_owned(), args.is_json()?);
    let request = Request::Query {
        topic: topic.clone(),
        names: args.all("node").map(str::to_owned).collect(),
        tags: args.all("tag").map(str::to_owned).collect(),
        timeout_ms: args.time("timeout")?.map(|time| time.as_millis() as u64),
        acks: !args.has("no-ack"),
        relay: args.number("relay-factor")?.unwrap_or(0),
    };
    let mut program = Program::reach(&Settings::new(args)?)?;
    let question = program.begin(&request, &payload(data)?)?;
    if !is_json {
        output::line(&format!("Query '{}' dispatched", output::plain(&topic)))?;
    }
    let mut answers = Answers::default();
    loop {
        let piece = match program.next(question, None)? {
            Next::Piece(piece) => piece,
            Next::End => break,
            Next::Nothing => continue,
        };
        let text = String::from_utf8_lossy(&piece.data).into_owned();
        if let Some(by) = piece.value["ack"].as_str() {
            answers.acks.push(by.into());
            if !is_json {
                output::line(&format!("Ack from '{}'", output::plain(by)))?;
            }
        } else if let Some(by) = piece.value["answer"].as_str() {
            let why = &piece.value["failed"];
            if !why.is_null() {
                answers.failed.insert(by.into(), why.clone());
                continue;
            }
            if !is_json {
                let text = text.strip_suffix('\n').unwrap_or(&text);
                output::line(&format!("Response from '{}': {text}", output::plain(by)))?;
            }
            answers.responses.insert(by.into(), text.into());
        }
    }
    let Answers { acks, responses, failed } = answers;
    if is_json {
        output::json(&json!({ "Acks": acks, "Responses": responses, "Failed": failed }))?;
    } else {
        if !args.has("no-ack") {
            output::line(&format!("Total Acks: {}", acks.len()))?;
        }
        output::line(&format!("Total Responses: {}", responses.len()))?;
        if !failed.is_empty() {
            output::line(&format!("Without an answer: {}", failed.keys().cloned().collect::<Vec<_>>().join(", ")))?;
        }
    }
    Ok(WELL)
}

pub fn tags(args: &Args) -> Result<u8> {
    args.expect([])?;
    let pair = |tag: &str| match tag.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err(Failure::new(WRONG, format!("--set {tag}: expected key=value"))),
    };
    let set = args.all("set").map(pair).collect::<Result<_>>()?;
    let delete: Vec<String> = args.all("delete").map(str::to_owned).collect();
    let request = Request::Tags { set, delete };
    if request == (Request::Tags { set: Default::default(), delete: Vec::new() }) {
        return Err(Failure::new(WRONG, "expected --set key=value or --delete key"));
    }
    let mut program = Program::reach(&Settings::new(args)?)?;
    program.ask(&request)?;
    output::done(args, &json!({ "tags": program.ask_one(&Request::Info {})?["tags"] }), "Successfully updated tags")
}
