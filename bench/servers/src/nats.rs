//! NATS: three servers with JetStream, and a bucket of keys or a stream of jobs that all three store.
//!
//! Version 2.9.10 loses updates by compare and set, so there are no counters, and it cannot sync each event. Only the expected version 0,
//! for a key that is not there, is checked again where the write is stored. So a lock works if nothing is left of it after its release.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use crate::queues::{BATCH, PULL_WAIT, Pull, Queue, number, verify};
use crate::works::{IN_FLIGHT, KEYS, LIMIT, Result, Step, System, eventually, value};

/// A bucket is a stream that keeps the newest message of each subject.
const BUCKET: &str = r#"{"name": "KV_bench", "subjects": ["$KV.bench.>"], "retention": "limits", "storage": "file", "num_replicas": 3,
 "max_msgs_per_subject": 1, "max_consumers": -1, "max_msgs": -1, "max_bytes": -1, "max_age": 0, "discard": "new"}"#;

/// Like the other systems, this stream retains a job after its acknowledgement.
const STREAM: &str = r#"{"name": "jobs", "retention": "limits", "storage": "file", "num_replicas": 3}"#;

/// A pull consumer, with the stream's storage and replicas.
const GROUP: &str = r#"{"stream_name": "jobs", "config": {"durable_name": "workers", "ack_policy": "explicit", "max_ack_pending": -1}}"#;

/// NATS has no queue for a lock: a client that does not get it tries again after this time.
const RETRY: Duration = Duration::from_millis(10);

/// Only if the key has no message.
const CREATE: &[u8] = b"NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 0\r\n\r\n";

/// Delivers each new message of a subject to `news`.
fn watch(stream: &str, subject: &str, news: &str) -> String {
    format!(
        r#"{{"stream_name": "{stream}", "config": {{"deliver_subject": "{news}", "deliver_policy": "new", "ack_policy": "none",
 "filter_subject": "{subject}", "num_replicas": 1, "mem_storage": true}}}}"#
    )
}

pub struct Nats {
    places: Vec<String>,
}

impl Nats {
    /// Returns when the servers have made the bucket.
    pub fn new(places: &[String]) -> Result<Nats> {
        create_stream(&places[0], "KV_bench", BUCKET)?;
        Ok(Nats { places: places.to_vec() })
    }
}

impl System for Nats {
    fn see(&self) -> Result<Step<'_>> {
        let mut writer = Connection::new(&self.places[0], "writer")?;
        let mut readers = Vec::new();
        for (place, name) in self.places[1..].iter().zip(["one", "two"]) {
            // The consumer delivers to a connection of its own, so that no answer comes between.
            let news = Connection::new(place, name)?;
            Connection::new(place, "setup")?
                .ask("$JS.API.CONSUMER.CREATE.KV_bench", watch("KV_bench", "$KV.bench.key", &news.inbox).as_bytes())?;
            readers.push(news);
        }
        Ok(Box::new(move |turn| {
            writer.ask("$KV.bench.key", &value(turn))?;
            for reader in &mut readers {
                let news = reader.next()?;
                if news != value(turn) {
                    return Err(format!("a watch reported {:?}", String::from_utf8_lossy(&news)).into());
                }
            }
            Ok(1)
        }))
    }

    fn put(&self) -> Result<Step<'_>> {
        let mut writer = Connection::new(&self.places[0], "writer")?;
        let mut open = 0;
        Ok(Box::new(move |turn| {
            for i in 0..IN_FLIGHT / 2 {
                if open == IN_FLIGHT {
                    writer.answer()?;
                    open -= 1;
                }
                writer.publish(&format!("$KV.bench.k{}", (turn * IN_FLIGHT / 2 + i) % KEYS), &value(turn))?;
                open += 1;
            }
            Ok(IN_FLIGHT / 2)
        }))
    }

    /// The usual deletion leaves a marker under the key, and then the next lock would need compare and set. So the message is removed.
    fn lock(&self, clients: usize) -> Result<Vec<Step<'_>>> {
        let client = |i: usize| -> Result<Step<'_>> {
            let mut client = Connection::new(&self.places[i % self.places.len()], &format!("lock{i}"))?;
            Ok(Box::new(move |_| {
                let held = loop {
                    client.create("$KV.bench.lock", &value(0))?;
                    let answer = String::from_utf8(client.next()?)?;
                    if !answer.contains("wrong last sequence") {
                        break field(&answer, "seq")?;
                    }
                    thread::sleep(RETRY);
                };
                client.ask(
                    "$JS.API.STREAM.MSG.DELETE.KV_bench",
                    format!(r#"{{"seq": {held}, "no_erase": true}}"#).as_bytes(),
                )?;
                Ok(1)
            }))
        };
        (0..clients).map(client).collect()
    }
}

/// A stream as a queue. Each client connects to the leader of what it uses.
pub struct JetStream {
    places: Vec<String>,
    leader: usize,
    writer: Connection,
}

impl JetStream {
    pub fn new(places: &[String]) -> Result<JetStream> {
        let leader = eventually(|| leader(&create_stream(&places[0], "jobs", STREAM)?))?;
        Ok(JetStream { places: places.to_vec(), leader, writer: Connection::new(&places[leader], "writer")? })
    }
}

impl Queue for JetStream {
    fn produce(&mut self, mut jobs: Range<u64>) -> Result<()> {
        jobs.clone().for_each(|job| self.writer.push("jobs", true, &value(job)));
        self.writer.send()?;
        jobs.try_for_each(|_| self.writer.answer().map(drop))
    }

    /// The acknowledgements of a batch are sent together with the next pull.
    fn consumers(&mut self) -> Result<Vec<Pull>> {
        let leader = leader(&self.writer.ask("$JS.API.CONSUMER.CREATE.jobs.workers", GROUP.as_bytes())?)?;
        let consumer = |i| -> Result<Pull> {
            let mut client = Connection::new(&self.places[leader], &format!("consumer{i}"))?;
            let pull = format!(r#"{{"batch": {BATCH}, "expires": {}}}"#, PULL_WAIT.as_nanos());
            Ok(Box::new(move || {
                client.publish("$JS.API.CONSUMER.MSG.NEXT.jobs.workers", pull.as_bytes())?;
                let mut numbers = Vec::new();
                for _ in 0..BATCH {
                    // A status message ends an incomplete batch.
                    let (Some(reply_to), data) = client.message()? else { break };
                    numbers.push(number(&data)?);
                    client.push(&reply_to, false, b"");
                }
                Ok(numbers)
            }))
        };
        (0..3).map(consumer).collect()
    }

    fn is_acknowledged(&mut self) -> Result<bool> {
        let info = self.writer.ask("$JS.API.CONSUMER.INFO.jobs.workers", b"")?;
        Ok(field(&info, "num_pending")? + field(&info, "num_ack_pending")? == 0)
    }

    fn deliver(&mut self) -> Result<Step<'_>> {
        let mut reader = Connection::new(&self.places[self.leader], "reader")?;
        // NATS places a consumer on a random replica. The leader is the first to learn of a commit.
        eventually(|| {
            let config = watch("jobs", "jobs", &reader.inbox);
            if leader(&self.writer.ask("$JS.API.CONSUMER.CREATE.jobs.reader", config.as_bytes())?)? == self.leader {
                return Ok(());
            }
            self.writer.ask("$JS.API.CONSUMER.DELETE.jobs.reader", b"")?;
            Err("NATS placed no reader on the stream's leader".into())
        })?;
        Ok(Box::new(move |turn| {
            self.writer.push("jobs", false, &value(turn));
            self.writer.send()?;
            verify(turn, &[number(&reader.next()?)?])
        }))
    }
}

fn create_stream(place: &str, name: &str, config: &str) -> Result<String> {
    eventually(|| {
        let mut connection = Connection::new(place, "setup")?;
        // Servers without a leader do not answer.
        connection.stream.get_ref().set_read_timeout(Some(Duration::from_secs(1)))?;
        connection.ask(&format!("$JS.API.STREAM.CREATE.{name}"), config.as_bytes())
    })
}

/// The index of the server that leads a stream or consumer. The servers are named n0, n1 and n2.
fn leader(info: &str) -> Result<usize> {
    Ok(field(info, "leader")? as usize)
}

/// The first number after a field's name, in an answer such as `{"stream":"KV_bench", "seq":7}`.
fn field(answer: &str, name: &str) -> Result<u64> {
    let rest = answer.split_once(&format!("\"{name}\":")).unwrap_or_default().1;
    let number = rest.split(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse().ok());
    number.ok_or_else(|| format!("NATS answered without {name}: {answer}").into())
}

/// A client of NATS' text protocol. All answers arrive at one subject.
struct Connection {
    stream: BufReader<TcpStream>,
    inbox: String,
    unsent: Vec<u8>,
}

impl Connection {
    fn new(address: &str, name: &str) -> Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(LIMIT))?;
        let inbox = format!("_INBOX.{}.{name}", std::process::id());
        let mut connection = Connection { stream: BufReader::new(stream), inbox, unsent: Vec::new() };
        let hello = format!(
            "CONNECT {{\"verbose\": false, \"pedantic\": false, \"headers\": true}}\r\nSUB {} 1\r\nPING\r\n",
            connection.inbox
        );
        connection.stream.get_mut().write_all(hello.as_bytes())?;
        while connection.line()? != "PONG" {}
        Ok(connection)
    }

    fn publish(&mut self, subject: &str, data: &[u8]) -> Result<()> {
        self.push(subject, true, data);
        self.send()
    }

    /// Adds a message to those that [`Connection::send`] sends.
    fn push(&mut self, subject: &str, wants_answer: bool, data: &[u8]) {
        let reply_to = if wants_answer { self.inbox.as_str() } else { "" };
        for part in [format!("PUB {subject} {reply_to} {}\r\n", data.len()).as_bytes(), data, b"\r\n"] {
            self.unsent.extend(part);
        }
    }

    fn send(&mut self) -> Result<()> {
        self.stream.get_mut().write_all(&self.unsent)?;
        self.unsent.clear();
        Ok(())
    }

    /// Writes a key that is not there.
    fn create(&mut self, subject: &str, data: &[u8]) -> Result<()> {
        let head = format!("HPUB {subject} {} {} {}\r\n", self.inbox, CREATE.len(), CREATE.len() + data.len());
        Ok(self.stream.get_mut().write_all(&[head.as_bytes(), CREATE, data, b"\r\n"].concat())?)
    }

    /// Publishes, and waits until JetStream has done it.
    fn ask(&mut self, subject: &str, data: &[u8]) -> Result<String> {
        self.publish(subject, data)?;
        self.answer()
    }

    fn answer(&mut self) -> Result<String> {
        let answer = String::from_utf8(self.next()?)?;
        if answer.is_empty() || answer.contains("\"error\"") {
            return Err(format!("NATS refused a request: {answer}").into());
        }
        Ok(answer)
    }

    /// The data of the next message.
    fn next(&mut self) -> Result<Vec<u8>> {
        Ok(self.message()?.1)
    }

    /// The reply subject and the data of the next message.
    fn message(&mut self) -> Result<(Option<String>, Vec<u8>)> {
        loop {
            let line = self.line()?;
            let mut words = line.split_ascii_whitespace();
            match words.next() {
                // HMSG has headers before the data. The last two numbers are their length, and that of everything.
                Some(kind @ ("MSG" | "HMSG")) => {
                    let all: usize = words.next_back().ok_or("a message without a length")?.parse()?;
                    let headers =
                        if kind == "HMSG" { words.next_back().ok_or("no length of headers")?.parse()? } else { 0 };
                    let mut data = vec![0; all + 2];
                    self.stream.read_exact(&mut data)?;
                    let data = data[..all].get(headers..).ok_or("headers longer than the message")?;
                    return Ok((words.nth(2).map(str::to_owned), data.to_vec()));
                }
                Some("PING") => self.stream.get_mut().write_all(b"PONG\r\n")?,
                Some("-ERR") => return Err(format!("NATS reported an error: {line}").into()),
                _ => {}
            }
        }
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line)?;
        Ok(line.strip_suffix("\r\n").ok_or("NATS closed the connection")?.to_owned())
    }
}
