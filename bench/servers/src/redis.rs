//! Redis or Valkey: a primary and its replicas.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use redis::io::tcp::TcpSettings;
use redis::{Client, Commands, Connection, FromRedisValue, IntoConnectionInfo, Pipeline, Script, cmd, pipe};

use crate::queues::{BATCH, PULL_WAIT, Pull, Queue, number};
use crate::workloads::{
    Delivery, IN_FLIGHT, KEYS, LIMIT, LOCK_RETRY, Renewal, Result, System, Worker, eventually, key, timed, value,
    verify, worker,
};

/// Both act only if this client still holds the lock.
const RELEASE: &str = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0";
const RENEW: &str = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('pexpire', KEYS[1], ARGV[2]) or 0";

const PRIMARY: usize = 0;

pub struct Redis {
    places: Vec<String>,
}

impl Redis {
    /// Returns once every replica acknowledges writes.
    pub fn new(places: &[String]) -> Result<Redis> {
        let (servers, wanted) = (Redis { places: places.to_vec() }, places.len() - 1);
        eventually(|| {
            let mut probe = pipe();
            probe.set("ready", 1).ignore().cmd("WAIT").arg(wanted).arg(100);
            let (ready,): (usize,) = probe.query(&mut servers.connect(PRIMARY)?)?;
            if ready == wanted { Ok(()) } else { Err(format!("{ready} of {wanted} replicas are online").into()) }
        })?;
        Ok(servers)
    }

    fn connect(&self, server: usize) -> Result<Connection> {
        let info = format!("redis://{}", self.places[server]).into_connection_info()?;
        Ok(Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?.get_connection()?)
    }
}

/// Sends commands without waiting for their replies.
fn send(connection: &mut Connection, commands: &Pipeline) -> Result<()> {
    Ok(connection.send_packed_command(&commands.get_packed_pipeline())?)
}

fn receive<T: FromRedisValue>(connection: &mut Connection) -> Result<T> {
    Ok(T::from_redis_value(connection.recv_response()?.extract_error()?)?)
}

fn lock(client: &mut Connection, holder: &str, lease: Duration) -> Result<()> {
    while !cmd("SET").arg(&["lock", holder, "NX", "PX"]).arg(lease.as_millis() as u64).query::<bool>(client)? {
        thread::sleep(LOCK_RETRY);
    }
    Ok(())
}

fn still_held(is_held: bool) -> Result<()> {
    if is_held { Ok(()) } else { Err("the lock was lost".into()) }
}

fn events(numbers: Range<u64>) -> Pipeline {
    let mut commands = pipe();
    for number in numbers {
        commands.cmd("XADD").arg(&["jobs", "*", "job"]).arg(&value(number));
    }
    commands
}

impl System for Redis {
    /// The writer also publishes the value, and subscribers at the replicas get it.
    fn see(&self) -> Result<Delivery<'_>> {
        let (mut writer, mut readers) = (self.connect(PRIMARY)?, [self.connect(1)?, self.connect(2)?]);
        for reader in &mut readers {
            cmd("SUBSCRIBE").arg("key").exec(reader)?;
        }
        Ok(timed(move |turn| {
            pipe().set("key", &value(turn)).publish("key", &value(turn)).exec(&mut writer)?;
            readers.iter_mut().try_for_each(|reader| verify(turn, &receive::<((), (), Vec<u8>)>(reader)?.2))
        }))
    }

    /// WAIT blocks its connection, so two connections take turns.
    fn put(&self) -> Result<Worker<'_>> {
        let (mut writers, half) = ([self.connect(PRIMARY)?, self.connect(PRIMARY)?], IN_FLIGHT / 2);
        Ok(worker(move |turn| {
            let mut commands = pipe();
            for i in 0..half {
                commands.set(key((turn * half + i) % KEYS), &value(turn));
            }
            writers.swap(0, 1);
            send(&mut writers[0], commands.cmd("WAIT").arg(2).arg(10_000))?;
            if turn == 0 {
                return Ok(0);
            }
            (0..half).try_for_each(|_| receive::<()>(&mut writers[1]))?;
            match receive(&mut writers[1])? {
                2 => Ok(half),
                replicas => Err(format!("WAIT 2 returned {replicas}").into()),
            }
        }))
    }

    /// Only the primary takes writes.
    fn add(&self, _server: usize) -> Result<Worker<'_>> {
        let (mut client, mut commands) = (self.connect(PRIMARY)?, pipe());
        for _ in 0..IN_FLIGHT {
            commands.cmd("INCR").arg("hits");
        }
        Ok(worker(move |_| Ok(commands.exec(&mut client).map(|()| IN_FLIGHT)?)))
    }

    fn sum(&self, server: usize) -> Result<u64> {
        Ok(self.connect(server)?.get::<_, Option<u64>>("hits")?.unwrap_or(0))
    }

    fn lock(&self, number: usize) -> Result<Worker<'_>> {
        let (mut client, name, release) = (self.connect(PRIMARY)?, number.to_string(), Script::new(RELEASE));
        Ok(worker(move |_| {
            lock(&mut client, &name, LIMIT)?;
            still_held(release.key("lock").arg(&name).invoke(&mut client)?).map(|()| 1)
        }))
    }

    fn hold(&self, lease: Duration) -> Result<Renewal<'_>> {
        let (mut client, renew) = (self.connect(PRIMARY)?, Script::new(RENEW));
        lock(&mut client, "holder", lease)?;
        Ok(Box::new(move || {
            thread::sleep(lease / 3);
            still_held(renew.key("lock").arg("holder").arg(lease.as_millis() as u64).invoke(&mut client)?)
        }))
    }

    /// For a single server with `appendfsync always`.
    fn append(&self, batch: u64) -> Result<Worker<'_>> {
        let (mut writer, commands) = (self.connect(PRIMARY)?, events(0..batch));
        Ok(worker(move |_| Ok(commands.exec(&mut writer).map(|()| batch)?)))
    }
}

/// A stream as a queue. The primary and its replicas need `appendfsync always`.
pub struct Streams {
    servers: Redis,
    writer: Connection,
}

/// The reply to a read: `[[stream, [[id, [field, data]], …]]]`, or nil.
type Entries = Option<(((), Vec<(String, ((), Vec<u8>))>),)>;

impl Streams {
    pub fn new(places: &[String]) -> Result<Streams> {
        let servers = Redis::new(places)?;
        let mut writer = servers.connect(PRIMARY)?;
        cmd("XGROUP").arg(&["CREATE", "jobs", "workers", "0", "MKSTREAM"]).exec(&mut writer)?;
        cmd("WAITAOF").arg(&[1, 2, 0]).exec(&mut writer)?;
        Ok(Streams { servers, writer })
    }

    /// Returns once the primary and one replica have fsynced the commands.
    fn commit(&mut self, commands: &mut Pipeline) -> Result<()> {
        commands.cmd("WAIT").arg(&[1, 0]).exec(&mut self.writer)?;
        let began = Instant::now();
        // One WAITAOF can stall until the replicas' periodic report, a second later. Each retry asks them again.
        while cmd("WAITAOF").arg(&[1, 1, 1]).query::<Vec<u32>>(&mut self.writer)?.contains(&0) {
            if began.elapsed() > LIMIT {
                return Err(format!("no majority fsynced a write within {LIMIT:?}").into());
            }
        }
        Ok(())
    }
}

impl Queue for Streams {
    fn produce(&mut self, jobs: Range<u64>) -> Result<()> {
        self.commit(&mut events(jobs))
    }

    /// One XACK covers a batch, and is sent together with the next read.
    fn consumers(&mut self) -> Result<Vec<Pull>> {
        let consumer = |i| -> Result<Pull> {
            let (mut client, mut commands, wait) = (self.servers.connect(PRIMARY)?, pipe(), PULL_WAIT.as_millis());
            let read = format!("GROUP workers c{i} COUNT {BATCH} BLOCK {wait} STREAMS jobs >");
            Ok(Box::new(move || {
                let (entries,): (Entries,) =
                    commands.cmd("XREADGROUP").arg(Vec::from_iter(read.split(' '))).query(&mut client)?;
                commands = pipe();
                let Some(((_, entries),)) = entries else { return Ok(Vec::new()) };
                let ids = Vec::from_iter(entries.iter().map(|(id, _)| id));
                commands.cmd("XACK").arg(&["jobs", "workers"]).arg(ids).ignore();
                entries.iter().map(|(_, (_, data))| number(data)).collect()
            }))
        };
        (0..3).map(consumer).collect()
    }

    fn is_acknowledged(&mut self) -> Result<bool> {
        let (pending, ..): (u64, (), (), ()) = cmd("XPENDING").arg(&["jobs", "workers"]).query(&mut self.writer)?;
        if pending > 0 {
            return Ok(false);
        }
        // WAITAOF covers everything up to its own connection's last write.
        self.commit(pipe().incr("barrier", 1)).map(|()| true)
    }

    /// The primary would deliver an event that no replica has, so the reader is at a replica.
    fn deliver(&mut self) -> Result<Delivery<'_>> {
        let mut reader = self.servers.connect(1)?;
        Ok(timed(move |turn| {
            send(&mut self.writer, pipe().cmd("XADD").arg("jobs").arg(turn + 1).arg("job").arg(&value(turn)))?;
            let entries: Entries = cmd("XREAD").arg(&["BLOCK", "0", "STREAMS", "jobs"]).arg(turn).query(&mut reader)?;
            receive::<()>(&mut self.writer)?;
            let ((_, entries),) = entries.ok_or("XREAD returned nothing")?;
            entries.iter().try_for_each(|(_, (_, data))| verify(turn, data))
        }))
    }
}
