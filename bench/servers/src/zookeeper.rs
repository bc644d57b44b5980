//! ZooKeeper: three servers. The client speaks its binary protocol (`zookeeper.jute`): each request and each answer has a length and
//! a number, and answers come in the order of the requests. A watch reports one change of a node, without its data.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use crate::consensus::{BATCHES_IN_FLIGHT, Store, batches, first_success, key, scattered, verify};
use crate::pipeline::Pipeline;
use crate::works::{IN_FLIGHT, KEYS, LIMIT, Renewal, Result, Step, System, eventually, value};

// Types of requests.
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const GET: i32 = 4;
const SET: i32 = 5;
const CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const PING: i32 = 11;
const MULTI: i32 = 14;

// Errors that are no failure here.
const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const NODE_EXISTS: i32 = -110;

/// The number of the answers that report a change to a watch.
const EVENT: i32 = -1;

/// The number of the answer to any ping.
const PONG: i32 = -2;

/// A node that stays, one that gets a number as well, and one with a number that goes with its session.
const PERSISTENT: i32 = 0;
const NUMBERED: i32 = 2;
const EPHEMERAL_NUMBERED: i32 = 3;

/// No session ends during a work.
const LONG: Duration = Duration::from_secs(20);

pub struct ZooKeeper {
    /// The leader comes first.
    places: Vec<String>,
}

impl ZooKeeper {
    fn leader(&self) -> Result<Connection> {
        Connection::new(&self.places[0], LONG)
    }
}

/// What a server says it is.
fn mode(place: &str) -> Result<String> {
    let mut stream = TcpStream::connect(place)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(b"srvr")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let mode = text.lines().find_map(|line| line.strip_prefix("Mode: "));
    Ok(mode.ok_or("the server is not ready")?.to_owned())
}

impl Store for ZooKeeper {
    /// Returns when one of the servers leads, and the others follow.
    fn connect(places: &[String]) -> Result<ZooKeeper> {
        eventually(|| {
            let modes: Vec<String> = places.iter().map(|place| mode(place)).collect::<Result<_>>()?;
            let leader = modes.iter().position(|mode| mode == "leader");
            let mut places = places.to_vec();
            places.rotate_left(leader.ok_or_else(|| format!("no server leads: {modes:?}"))?);
            if modes.iter().filter(|mode| *mode == "follower").count() < 2 {
                return Err(format!("not all servers follow the leader: {modes:?}").into());
            }
            Ok(ZooKeeper { places })
        })
    }

    fn first_write(places: &[String]) -> Result<SystemTime> {
        first_success(places, |place| Connection::new(place, LONG)?.set("/", &value(0), -1)?.done().map(drop))
    }

    fn load(&self, keys: u64) -> Result<()> {
        let mut writer = self.leader()?;
        // Each operation and each result starts with its type, an end marker and an error. A failure has the type -1.
        let committed = |reply: Reply| -> Result<()> {
            if Answer(&reply.done()?).int()? == CREATE { Ok(()) } else { Err("ZooKeeper refused a transaction".into()) }
        };
        for batch in batches(keys) {
            if writer.open.len() == BATCHES_IN_FLIGHT {
                committed(writer.answer()?)?;
            }
            let mut all = Fields::default();
            for n in batch {
                all = all.int(CREATE).flag(false).int(-1);
                all.0.extend(node(&key(n), &value(n), PERSISTENT).0);
            }
            writer.send(MULTI, &all.int(-1).flag(true).int(-1));
        }
        (0..writer.open.len()).try_for_each(|_| committed(writer.answer()?))
    }

    /// A read after `sync` is the closest that ZooKeeper offers. The leader answers it without confirming its quorum.
    fn read(&self, keys: u64) -> Result<Step<'_>> {
        let (mut reader, mut open) = (self.leader()?, VecDeque::new());
        Ok(Box::new(move |turn| {
            let n = scattered(turn, keys);
            let path = Fields::default().text(&key(n));
            reader.send(SYNC, &path);
            reader.send(GET, &path.flag(false));
            open.push_back(n);
            if open.len() as u64 == IN_FLIGHT {
                reader.answer()?.done()?;
                verify(open.pop_front().expect("it is full"), Answer(&reader.answer()?.done()?).bytes()?)?;
            }
            Ok(1)
        }))
    }
}

impl System for ZooKeeper {
    /// The watches report that there is a new value, and the readers read it.
    fn see(&self) -> Result<Step<'_>> {
        let mut writer = self.leader()?;
        writer.create("/key", b"", PERSISTENT)?;
        let read = Fields::default().text("/key").flag(true);
        let mut readers = Vec::new();
        for place in &self.places[1..] {
            let mut reader = Connection::new(place, LONG)?;
            eventually(|| reader.call(GET, &read)?.done())?;
            readers.push(reader);
        }
        Ok(Box::new(move |turn| {
            writer.set("/key", &value(turn), -1)?.done()?;
            for reader in &mut readers {
                reader.event()?;
                let news = reader.call(GET, &read)?.done()?;
                if Answer(&news).bytes()? != value(turn) {
                    return Err(format!("a reader got {news:?}").into());
                }
            }
            Ok(1)
        }))
    }

    fn put(&self) -> Result<Step<'_>> {
        let mut writer = self.leader()?;
        let key = |n: u64| format!("/k{}", n % KEYS);
        // An earlier round may have created the nodes.
        if writer.call(EXISTS, &Fields::default().text(&key(0)).flag(false))?.error == NO_NODE {
            for batch in batches(KEYS) {
                batch.for_each(|n| writer.send(CREATE, &node(&key(n), b"", PERSISTENT)));
                (0..writer.open.len()).try_for_each(|_| writer.answer()?.done().map(drop))?;
            }
        }
        let mut open = 0;
        Ok(Box::new(move |turn| {
            for i in 0..IN_FLIGHT / 2 {
                if open == IN_FLIGHT {
                    writer.answer()?.done()?;
                    open -= 1;
                }
                let write = Fields::default().text(&key(turn * IN_FLIGHT / 2 + i)).bytes(&value(turn)).int(-1);
                writer.send(SET, &write);
                open += 1;
            }
            Ok(IN_FLIGHT / 2)
        }))
    }

    /// ZooKeeper has no counters: a client writes the next number if nobody has changed it, or else tries again.
    fn add(&self) -> Result<Vec<Step<'_>>> {
        let mut first = self.leader()?;
        first.create("/hits", b"0", PERSISTENT)?;
        let client = |place: &String| -> Result<Step<'_>> {
            let mut client = Connection::new(place, LONG)?;
            let (mut sum, mut version) = eventually(|| client.counter())?;
            Ok(Box::new(move |_| {
                loop {
                    let answer = client.set("/hits", (sum + 1).to_string().as_bytes(), version)?;
                    if answer.error != BAD_VERSION {
                        answer.done()?;
                        (sum, version) = (sum + 1, version + 1);
                        return Ok(1);
                    }
                    (sum, version) = client.counter()?;
                }
            }))
        };
        self.places.iter().map(client).collect()
    }

    fn sums(&self) -> Result<Vec<u64>> {
        self.places.iter().map(|place| Ok(Connection::new(place, LONG)?.counter()?.0)).collect()
    }

    fn lock(&self, clients: usize) -> Result<Vec<Step<'_>>> {
        self.leader()?.create("/lock", b"", PERSISTENT)?;
        let client = |i: usize| -> Result<Step<'_>> {
            let mut client = Connection::new(&self.places[i % self.places.len()], LONG)?;
            Ok(Box::new(move |_| {
                let own = client.lock()?;
                client.call(DELETE, &Fields::default().text(&own).int(-1))?.done()?;
                Ok(1)
            }))
        };
        (0..clients).map(client).collect()
    }

    fn lead(&self, lease: Duration) -> Result<Renewal<'_>> {
        let mut client = self.leader()?;
        client.create("/lock", b"", PERSISTENT)?;
        let mut client = Connection::new(&self.places[0], lease)?;
        client.lock()?;
        Ok(Box::new(move || client.call(PING, &Fields::default())?.done().map(drop)))
    }

    /// A node for each event. It gets its number from ZooKeeper.
    fn append(&self, group: usize) -> Result<Step<'_>> {
        let mut writer = self.leader()?;
        writer.create("/log", b"", PERSISTENT)?;
        Ok(Box::new(move |turn| {
            let event = node("/log/e", &value(turn), NUMBERED);
            (0..group).for_each(|_| writer.send(CREATE, &event));
            (0..group).try_for_each(|_| writer.answer()?.done().map(drop))?;
            Ok(group as u64)
        }))
    }

    fn places(&self) -> Result<Vec<String>> {
        Ok(self.places.clone())
    }
}

fn node(path: &str, data: &[u8], flags: i32) -> Fields {
    // Everybody may do everything: 31 stands for all rights.
    Fields::default().text(path).bytes(data).int(1).int(31).text("world").text("anyone").int(flags)
}

struct Connection {
    stream: Pipeline,
    last: i32,
    /// The numbers of the requests that have no answer yet.
    open: VecDeque<i32>,
    /// How many changes were reported that nobody has waited for yet.
    events: usize,
}

struct Reply {
    error: i32,
    data: Vec<u8>,
}

impl Reply {
    fn done(self) -> Result<Vec<u8>> {
        if self.error == 0 { Ok(self.data) } else { Err(format!("ZooKeeper refused a request: {}", self.error).into()) }
    }
}

impl Connection {
    /// Begins a session, which ends when the server has not heard of it for that long.
    fn new(address: &str, session: Duration) -> Result<Connection> {
        let mut connection =
            Connection { stream: Pipeline::connect(address)?, last: 0, open: VecDeque::new(), events: 0 };
        // The version of the protocol, the last change seen, the length of the session, that it is a new one, and that it writes.
        let hello =
            Fields::default().int(0).long(0).int(session.as_millis() as i32).long(0).bytes(&[0; 16]).flag(false);
        connection.write(&hello.0);
        let granted = Duration::from_millis(Answer(&connection.read()?[4..]).int()? as u64);
        if granted != session {
            return Err(format!("a session of {session:?} was wanted, and the server gives {granted:?}").into());
        }
        Ok(connection)
    }

    fn call(&mut self, kind: i32, request: &Fields) -> Result<Reply> {
        self.send(kind, request);
        self.answer()
    }

    fn send(&mut self, kind: i32, request: &Fields) {
        self.last += 1;
        self.open.push_back(if kind == PING { PONG } else { self.last });
        self.write(&[&self.last.to_be_bytes()[..], &kind.to_be_bytes(), &request.0].concat());
    }

    /// The answer to the oldest request that has none yet.
    fn answer(&mut self) -> Result<Reply> {
        let wanted = self.open.pop_front().ok_or("nothing was asked")?;
        loop {
            let reply = self.read()?;
            let mut head = Answer(&reply);
            let (number, _change, error) = (head.int()?, head.long()?, head.int()?);
            match number {
                EVENT => self.events += 1,
                _ if number == wanted => return Ok(Reply { error, data: head.0.to_vec() }),
                _ => return Err(format!("request {wanted} got the answer to {number}").into()),
            }
        }
    }

    /// Waits until a watch has reported a change.
    fn event(&mut self) -> Result<()> {
        while self.events == 0 {
            if Answer(&self.read()?).int()? != EVENT {
                return Err("ZooKeeper sent an answer that nobody waits for".into());
            }
            self.events += 1;
        }
        self.events -= 1;
        Ok(())
    }

    fn set(&mut self, path: &str, data: &[u8], version: i32) -> Result<Reply> {
        self.call(SET, &Fields::default().text(path).bytes(data).int(version))
    }

    /// Makes a node, unless it is there.
    fn create(&mut self, path: &str, data: &[u8], flags: i32) -> Result<()> {
        let reply = self.call(CREATE, &node(path, data, flags))?;
        if reply.error == NODE_EXISTS { Ok(()) } else { reply.done().map(drop) }
    }

    /// The counter and its version.
    fn counter(&mut self) -> Result<(u64, i32)> {
        let data = self.call(GET, &Fields::default().text("/hits").flag(false))?.done()?;
        let mut data = Answer(&data);
        let sum = std::str::from_utf8(data.bytes()?)?.parse()?;
        // Two changes and two times come before the version.
        (0..4).try_for_each(|_| data.long().map(drop))?;
        Ok((sum, data.int()?))
    }

    /// Takes the lock as ZooKeeper's documentation describes it. Each client makes a node with a number, and the lowest one has the
    /// lock. The others watch the node before their own. Returns the client's node.
    fn lock(&mut self) -> Result<String> {
        let own = self.call(CREATE, &node("/lock/n", b"", EPHEMERAL_NUMBERED))?.done()?;
        let own = String::from_utf8(Answer(&own).bytes()?.to_vec())?;
        loop {
            let reply = self.call(CHILDREN, &Fields::default().text("/lock").flag(false))?.done()?;
            let mut reply = Answer(&reply);
            let mut before = None;
            for _ in 0..reply.int()? {
                let path = format!("/lock/{}", std::str::from_utf8(reply.bytes()?)?);
                before = before.max(Some(path).filter(|path| *path < own));
            }
            let Some(before) = before else { return Ok(own) };
            let there = self.call(EXISTS, &Fields::default().text(&before).flag(true))?;
            if there.error == NO_NODE {
                // The watch is for a new node of this name, which never comes.
                continue;
            }
            there.done()?;
            self.event()?;
        }
    }

    fn write(&mut self, data: &[u8]) {
        self.stream.queue(&(data.len() as u32).to_be_bytes());
        self.stream.queue(data);
    }

    fn read(&mut self) -> Result<Vec<u8>> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut data = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut data)?;
        Ok(data)
    }
}

/// The fields of a request.
#[derive(Default)]
struct Fields(Vec<u8>);

impl Fields {
    fn int(mut self, number: i32) -> Fields {
        self.0.extend(number.to_be_bytes());
        self
    }

    fn long(mut self, number: i64) -> Fields {
        self.0.extend(number.to_be_bytes());
        self
    }

    fn flag(mut self, is_set: bool) -> Fields {
        self.0.push(is_set.into());
        self
    }

    fn bytes(self, data: &[u8]) -> Fields {
        let mut fields = self.int(data.len() as i32);
        fields.0.extend(data);
        fields
    }

    fn text(self, text: &str) -> Fields {
        self.bytes(text.as_bytes())
    }
}

/// The fields of an answer that were not read yet.
struct Answer<'a>(&'a [u8]);

impl<'a> Answer<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or("an answer is too short")?;
        self.0 = rest;
        Ok(taken)
    }

    fn int(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    fn long(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        // An empty text may have the length -1.
        let length = self.int()?.max(0);
        self.take(length as usize)
    }
}
