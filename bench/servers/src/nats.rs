//! NATS: three servers with JetStream, and a bucket of keys that all three store.
//!
//! Version 2.9.10 loses updates by compare and set, so there are no counters, and it cannot sync each event. Only the expected version 0,
//! for a key that is not there, is checked again where the write is stored. So a lock works if nothing is left of it after its release.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use crate::works::{IN_FLIGHT, KEYS, LIMIT, Result, Step, System, eventually, value};

/// A bucket is a stream that keeps the newest message of each subject.
const BUCKET: &str = r#"{"name": "KV_bench", "subjects": ["$KV.bench.>"], "retention": "limits", "storage": "file", "num_replicas": 3,
 "max_msgs_per_subject": 1, "max_consumers": -1, "max_msgs": -1, "max_bytes": -1, "max_age": 0, "discard": "new"}"#;

/// NATS has no queue for a lock: a client that does not get it tries again after this time.
const RETRY: Duration = Duration::from_millis(10);

/// Only if the key has no message.
const CREATE: &[u8] = b"NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 0\r\n\r\n";

/// Delivers each new value of the key to a subject.
fn watch(news: &str) -> String {
    format!(
        r#"{{"stream_name": "KV_bench", "config": {{"deliver_subject": "{news}", "deliver_policy": "new", "ack_policy": "none",
 "filter_subject": "$KV.bench.key", "num_replicas": 1, "mem_storage": true}}}}"#
    )
}

pub struct Nats {
    places: Vec<String>,
}

impl Nats {
    /// Returns when the servers have made the bucket.
    pub fn new(places: &[String]) -> Result<Nats> {
        eventually(|| {
            let mut connection = Connection::new(&places[0], "setup")?;
            // Servers without a leader do not answer.
            connection.stream.get_ref().set_read_timeout(Some(Duration::from_secs(1)))?;
            connection.ask("$JS.API.STREAM.CREATE.KV_bench", BUCKET.as_bytes())
        })?;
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
            Connection::new(place, "setup")?.ask("$JS.API.CONSUMER.CREATE.KV_bench", watch(&news.inbox).as_bytes())?;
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
                        break stored(&answer)?;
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

/// The number of a message, from the answer to its writer: `{"stream":"KV_bench", "seq":7}`.
fn stored(answer: &str) -> Result<u64> {
    let digits =
        answer.split_once("\"seq\":").map(|(_, rest)| rest.trim_start().split(|c: char| !c.is_ascii_digit()).next());
    let number = digits.flatten().and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| format!("NATS refused a lock: {answer}").into())
}

/// A client of NATS' text protocol. All answers arrive at one subject.
struct Connection {
    stream: BufReader<TcpStream>,
    inbox: String,
}

impl Connection {
    fn new(address: &str, name: &str) -> Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(LIMIT))?;
        let inbox = format!("_INBOX.{}.{name}", std::process::id());
        let mut connection = Connection { stream: BufReader::new(stream), inbox };
        let hello = format!(
            "CONNECT {{\"verbose\": false, \"pedantic\": false, \"headers\": true}}\r\nSUB {} 1\r\nPING\r\n",
            connection.inbox
        );
        connection.stream.get_mut().write_all(hello.as_bytes())?;
        while connection.line()? != "PONG" {}
        Ok(connection)
    }

    fn publish(&mut self, subject: &str, data: &[u8]) -> Result<()> {
        let head = format!("PUB {subject} {} {}\r\n", self.inbox, data.len());
        Ok(self.stream.get_mut().write_all(&[head.as_bytes(), data, b"\r\n"].concat())?)
    }

    /// Writes a key that is not there.
    fn create(&mut self, subject: &str, data: &[u8]) -> Result<()> {
        let head = format!("HPUB {subject} {} {} {}\r\n", self.inbox, CREATE.len(), CREATE.len() + data.len());
        Ok(self.stream.get_mut().write_all(&[head.as_bytes(), CREATE, data, b"\r\n"].concat())?)
    }

    /// Publishes, and waits until JetStream has done it.
    fn ask(&mut self, subject: &str, data: &[u8]) -> Result<()> {
        self.publish(subject, data)?;
        self.answer()
    }

    fn answer(&mut self) -> Result<()> {
        let answer = String::from_utf8(self.next()?)?;
        if answer.is_empty() || answer.contains("\"error\"") {
            return Err(format!("NATS refused a request: {answer}").into());
        }
        Ok(())
    }

    /// The data of the next message.
    fn next(&mut self) -> Result<Vec<u8>> {
        loop {
            let line = self.line()?;
            let mut words = line.split(' ');
            match words.next() {
                // HMSG has headers before the data. The last two numbers are their length, and that of everything.
                Some(kind @ ("MSG" | "HMSG")) => {
                    let all: usize = words.next_back().ok_or("a message without a length")?.parse()?;
                    let headers =
                        if kind == "HMSG" { words.next_back().ok_or("no length of headers")?.parse()? } else { 0 };
                    let mut data = vec![0; all + 2];
                    self.stream.read_exact(&mut data)?;
                    return Ok(data[..all].get(headers..).ok_or("headers longer than the message")?.to_vec());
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
