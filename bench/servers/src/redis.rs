//! Redis: a primary with two replicas, and a fourth server that syncs its file after each command, for the log.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use crate::queues::{BATCH, PULL_WAIT, Pull, Queue, number, verify};
use crate::resp::{Connection, Reply};
use crate::works::{IN_FLIGHT, KEYS, LIMIT, Renewal, Result, Step, System, eventually, value};

/// Deletes the lock only if this client still holds it.
const RELEASE: &[u8] =
    b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";

/// Renews the lock only if this client still holds it.
const RENEW: &[u8] =
    b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";

/// Redis has no queue for a lock: a client that does not get it tries again after this time.
const RETRY: Duration = Duration::from_millis(10);

pub struct Redis {
    /// The primary, its replicas, and the server with the log.
    places: Vec<String>,
}

impl Redis {
    /// Returns when both replicas follow the primary.
    pub fn new(places: &[String]) -> Result<Redis> {
        if places.len() != 4 {
            return Err("Redis needs the addresses of a primary, two replicas and the server for the log".into());
        }
        eventually(|| {
            for place in places {
                Connection::new(place)?.call(&[b"PING"])?;
            }
            let Reply::Text(text) = Connection::new(&places[0])?.call(&[b"INFO", b"replication"])? else {
                return Err("INFO gave no text".into());
            };
            let ready = String::from_utf8_lossy(&text).matches("state=online").count();
            if ready == 2 { Ok(()) } else { Err(format!("{ready} of 2 replicas follow the primary").into()) }
        })?;
        Ok(Redis { places: places.to_vec() })
    }

    fn primary(&self) -> Result<Connection> {
        Connection::new(&self.places[0])
    }
}

impl System for Redis {
    /// A key tells nobody that it has changed, so the writer publishes the value as well. Subscribers at the replicas get it.
    fn see(&self) -> Result<Step<'_>> {
        let mut writer = self.primary()?;
        let mut readers = [Connection::new(&self.places[1])?, Connection::new(&self.places[2])?];
        for reader in &mut readers {
            reader.call(&[b"SUBSCRIBE", b"key"])?;
        }
        Ok(Box::new(move |turn| {
            let value = value(turn);
            writer.push(&[b"SET", b"key", &value]);
            writer.push(&[b"PUBLISH", b"key", &value]);
            writer.send()?;
            writer.reply()?;
            writer.reply()?;
            for reader in &mut readers {
                let message = reader.reply()?;
                let expected = [&b"message"[..], b"key", &value].map(|text| Reply::Text(text.to_vec()));
                if message != Reply::List(expected.into()) {
                    return Err(format!("a subscriber got {message:?}").into());
                }
            }
            Ok(1)
        }))
    }

    /// WAIT holds up its connection, so two connections take turns.
    fn put(&self) -> Result<Step<'_>> {
        let mut writers = [self.primary()?, self.primary()?];
        let mut is_first = true;
        Ok(Box::new(move |turn| {
            let writer = &mut writers[turn as usize % 2];
            for i in 0..IN_FLIGHT / 2 {
                let key = format!("key {}", (turn * IN_FLIGHT / 2 + i) % KEYS);
                writer.push(&[b"SET", key.as_bytes(), &value(turn)]);
            }
            writer.push(&[b"WAIT", b"2", b"10000"]);
            writer.send()?;
            if !std::mem::take(&mut is_first) {
                let before = &mut writers[(turn as usize + 1) % 2];
                for _ in 0..IN_FLIGHT / 2 {
                    before.reply()?;
                }
                let replicas = before.reply()?;
                if replicas != Reply::Number(2) {
                    return Err(format!("WAIT 2 returned {replicas:?}").into());
                }
            }
            Ok(IN_FLIGHT / 2)
        }))
    }

    /// Only the primary takes writes, so all clients go there.
    fn add(&self) -> Result<Vec<Step<'_>>> {
        self.primary()?.call(&[b"DEL", b"hits"])?;
        let client = |_| -> Result<Step<'_>> {
            let mut client = self.primary()?;
            Ok(Box::new(move |_| {
                (0..IN_FLIGHT).for_each(|_| client.push(&[b"INCR", b"hits"]));
                client.send()?;
                (0..IN_FLIGHT).try_for_each(|_| client.reply().map(drop))?;
                Ok(IN_FLIGHT)
            }))
        };
        (0..3).map(client).collect()
    }

    fn sums(&self) -> Result<Vec<u64>> {
        let sum = |place: &String| match Connection::new(place)?.call(&[b"GET", b"hits"])? {
            Reply::Text(text) => Ok(String::from_utf8(text)?.parse()?),
            _ => Ok(0),
        };
        self.places[..3].iter().map(sum).collect()
    }

    fn lock(&self, clients: usize) -> Result<Vec<Step<'_>>> {
        let client = |i: usize| -> Result<Step<'_>> {
            let (mut client, name) = (self.primary()?, i.to_string());
            Ok(Box::new(move |_| {
                while client.call(&[b"SET", b"lock", name.as_bytes(), b"NX", b"PX", b"10000"])? == Reply::Nothing {
                    thread::sleep(RETRY);
                }
                client.call(&[b"EVAL", RELEASE, b"1", b"lock", name.as_bytes()])?;
                Ok(1)
            }))
        };
        (0..clients).map(client).collect()
    }

    fn lead(&self, lease: Duration) -> Result<Renewal<'_>> {
        let (mut client, time) = (self.primary()?, lease.as_millis().to_string());
        let held = client.call(&[b"SET", b"lock", b"leader", b"NX", b"PX", time.as_bytes()])?;
        if held == Reply::Nothing {
            return Err("another client leads".into());
        }
        Ok(Box::new(move || match client.call(&[b"EVAL", RENEW, b"1", b"lock", b"leader", time.as_bytes()])? {
            Reply::Number(1) => Ok(()),
            other => Err(format!("the lead was lost: {other:?}").into()),
        }))
    }

    fn places(&self) -> Result<Vec<String>> {
        Ok(self.places.clone())
    }

    fn append(&self, group: usize) -> Result<Step<'_>> {
        let mut writer = Connection::new(&self.places[3])?;
        Ok(Box::new(move |turn| {
            (0..group).for_each(|_| writer.push(&[b"XADD", b"log", b"*", b"event", &value(turn)]));
            writer.send()?;
            (0..group).try_for_each(|_| writer.reply().map(drop))?;
            Ok(group as u64)
        }))
    }
}

/// A stream as a queue. The primary and its replicas need `appendfsync always`.
pub struct Streams {
    servers: Redis,
    writer: Connection,
}

impl Streams {
    pub fn new(places: &[String]) -> Result<Streams> {
        let servers = Redis::new(places)?;
        let mut writer = servers.primary()?;
        writer.call(&[b"XGROUP", b"CREATE", b"jobs", b"workers", b"0", b"MKSTREAM"])?;
        writer.call(&[b"WAITAOF", b"1", b"2", b"0"])?;
        Ok(Streams { servers, writer })
    }

    /// Sends the pushed commands, and returns once the primary and one replica have fsynced them.
    fn commit(&mut self, commands: usize) -> Result<()> {
        // One WAITAOF can stall until the replicas' periodic report, a second later. Each retry asks them again.
        let wait: [&[u8]; 4] = [b"WAITAOF", b"1", b"1", b"1"];
        self.writer.push(&[b"WAIT", b"1", b"0"]);
        self.writer.send()?;
        (0..=commands).try_for_each(|_| self.writer.reply().map(drop))?;
        let began = Instant::now();
        while self.writer.call(&wait)?.list()?.contains(&Reply::Number(0)) {
            if began.elapsed() > LIMIT {
                return Err(format!("no majority fsynced a write within {LIMIT:?}").into());
            }
        }
        Ok(())
    }
}

impl Queue for Streams {
    fn produce(&mut self, jobs: Range<u64>) -> Result<()> {
        jobs.clone().for_each(|job| self.writer.push(&[b"XADD", b"jobs", b"*", b"job", &value(job)]));
        self.commit(jobs.count())
    }

    /// One XACK covers a batch, and is sent together with the next read.
    fn consumers(&mut self) -> Result<Vec<Pull>> {
        let consumer = |i| -> Result<Pull> {
            let (mut client, mut is_ack_open, wait) = (self.servers.primary()?, false, PULL_WAIT.as_millis());
            let read = format!("XREADGROUP GROUP workers c{i} COUNT {BATCH} BLOCK {wait} STREAMS jobs >");
            Ok(Box::new(move || {
                let mut reply = client.call(&Vec::from_iter(read.split(' ').map(str::as_bytes)))?;
                if is_ack_open {
                    reply = client.reply()?;
                }
                let (ids, numbers) = entries(&reply)?;
                is_ack_open = !ids.is_empty();
                if is_ack_open {
                    client.push(&[&[&b"XACK"[..], b"jobs", b"workers"], &ids[..]].concat());
                }
                Ok(numbers)
            }))
        };
        (0..3).map(consumer).collect()
    }

    fn is_acknowledged(&mut self) -> Result<bool> {
        if *self.writer.call(&[b"XPENDING", b"jobs", b"workers"])?.item(0)? != Reply::Number(0) {
            return Ok(false);
        }
        // WAITAOF covers everything up to its own connection's last write.
        self.writer.push(&[b"INCR", b"barrier"]);
        self.commit(1).map(|()| true)
    }

    /// The primary would deliver an event that no replica has, so the reader is at a replica.
    fn deliver(&mut self) -> Result<Step<'_>> {
        let mut reader = Connection::new(&self.servers.places[1])?;
        Ok(Box::new(move |turn| {
            self.writer.push(&[b"XADD", b"jobs", (turn + 1).to_string().as_bytes(), b"job", &value(turn)]);
            self.writer.send()?;
            let reply = reader.call(&[b"XREAD", b"BLOCK", b"0", b"STREAMS", b"jobs", turn.to_string().as_bytes()])?;
            self.writer.reply()?;
            verify(turn, &entries(&reply)?.1)
        }))
    }
}

/// The IDs and job numbers in the reply to a read: `[[stream, [[id, [field, data]], …]]]`.
fn entries(reply: &Reply) -> Result<(Vec<&[u8]>, Vec<u64>)> {
    let entries = if *reply == Reply::Nothing { &[] } else { reply.item(0)?.item(1)?.list()? };
    entries.iter().map(|entry| Ok((entry.item(0)?.text()?, number(entry.item(1)?.item(1)?.text()?)?))).collect()
}
