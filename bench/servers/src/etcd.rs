//! etcd: three servers. Fields have the numbers of etcd's rpc.proto, kv.proto and v3lock.proto.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use crate::consensus::{BATCHES_IN_FLIGHT, Store, batches, first_success, key, scattered, verify};
use crate::grpc::Connection;
use crate::protobuf::{Message, bytes, number};
use crate::works::{IN_FLIGHT, KEYS, Renewal, Result, Step, System, eventually, value};

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const LOCK: &str = "/v3lockpb.Lock/Lock";
const UNLOCK: &str = "/v3lockpb.Lock/Unlock";

pub struct Etcd {
    /// The leader comes first.
    places: Vec<String>,
}

impl Etcd {
    fn leader(&self) -> Result<Connection> {
        Connection::new(&self.places[0])
    }
}

fn put(key: &[u8], value: &[u8]) -> Message {
    Message::default().bytes(1, key).bytes(2, value)
}

fn transaction(puts: impl Iterator<Item = Message>) -> Message {
    puts.fold(Message::default(), |all, put| all.message(2, Message::default().message(2, put)))
}

/// The value of the counter, and the revision of its last change, from the answer to a read.
fn counter(range: &[u8]) -> Result<(u64, u64)> {
    let entry = bytes(range, 2);
    Ok((std::str::from_utf8(bytes(entry, 5))?.parse()?, number(entry, 3)))
}

/// A new lease, and the request for the lock with it.
fn lease(client: &mut Connection, time: Duration) -> Result<(u64, Message)> {
    let granted = client.call(GRANT, &Message::default().number(1, time.as_secs()))?;
    let (lease, seconds) = (number(&granted, 2), number(&granted, 3));
    if seconds != time.as_secs() {
        return Err(format!("etcd extended a lease of {time:?} to {seconds} s; lower its election timeout").into());
    }
    Ok((lease, Message::default().bytes(1, b"lock").number(2, lease)))
}

impl Store for Etcd {
    /// Returns when all servers have the same leader.
    fn connect(places: &[String]) -> Result<Etcd> {
        eventually(|| {
            let mut leaders = Vec::new();
            let mut members = Vec::new();
            for place in places {
                let status = Connection::new(place)?.call(STATUS, &Message::default())?;
                members.push(number(bytes(&status, 1), 2));
                leaders.push(number(&status, 4));
            }
            let leader = members.iter().position(|member| leaders.iter().all(|leader| leader == member));
            let mut places = places.to_vec();
            places.rotate_left(leader.ok_or("the servers have no common leader")?);
            Ok(Etcd { places })
        })
    }

    fn first_write(places: &[String]) -> Result<SystemTime> {
        first_success(places, |place| Connection::new(place)?.call(PUT, &put(b"first", &value(0))).map(drop))
    }

    fn load(&self, keys: u64) -> Result<()> {
        let (mut writer, mut open) = (self.leader()?, VecDeque::new());
        for batch in batches(keys) {
            if open.len() == BATCHES_IN_FLIGHT {
                writer.end(open.pop_front().expect("it is full"))?;
            }
            open.push_back(writer.begin(TXN, &transaction(batch.map(|n| put(key(n).as_bytes(), &value(n)))))?);
        }
        open.into_iter().try_for_each(|call| writer.end(call).map(drop))
    }

    /// A range request is linearizable by default.
    fn read(&self, keys: u64) -> Result<Step<'_>> {
        let (mut reader, mut open) = (self.leader()?, VecDeque::new());
        Ok(Box::new(move |turn| {
            let n = scattered(turn, keys);
            open.push_back((n, reader.begin(RANGE, &Message::default().bytes(1, key(n).as_bytes()))?));
            if open.len() as u64 == IN_FLIGHT {
                let (n, call) = open.pop_front().expect("it is full");
                verify(n, bytes(bytes(&reader.end(call)?, 2), 5))?;
            }
            Ok(1)
        }))
    }
}

impl System for Etcd {
    fn see(&self) -> Result<Step<'_>> {
        let mut writer = self.leader()?;
        let mut readers = Vec::new();
        for place in &self.places[1..] {
            let mut reader = Connection::new(place)?;
            let watch = reader.subscribe(WATCH, &Message::default().message(1, Message::default().bytes(1, b"key")))?;
            // The first answer says that the watch has begun.
            reader.next(watch)?;
            readers.push((reader, watch));
        }
        Ok(Box::new(move |turn| {
            writer.call(PUT, &put(b"key", &value(turn)))?;
            for (reader, watch) in &mut readers {
                let news = reader.next(*watch)?;
                if bytes(bytes(bytes(&news, 11), 2), 5) != value(turn) {
                    return Err(format!("a watch reported {news:?}").into());
                }
            }
            Ok(1)
        }))
    }

    fn put(&self) -> Result<Step<'_>> {
        let mut writer = self.leader()?;
        let mut open = VecDeque::new();
        Ok(Box::new(move |turn| {
            for i in 0..IN_FLIGHT / 2 {
                // Not in groups: the oldest answer makes room for the next write.
                if open.len() as u64 == IN_FLIGHT {
                    writer.end(open.pop_front().expect("it is full"))?;
                }
                let key = format!("key {}", (turn * IN_FLIGHT / 2 + i) % KEYS);
                open.push_back(writer.begin(PUT, &put(key.as_bytes(), &value(turn)))?);
            }
            Ok(IN_FLIGHT / 2)
        }))
    }

    /// etcd has no counters: a client writes the next number if nobody has changed it, or else tries again.
    fn add(&self) -> Result<Vec<Step<'_>>> {
        self.leader()?.call(PUT, &put(b"hits", b"0"))?;
        let client = |place: &String| -> Result<Step<'_>> {
            let mut client = Connection::new(place)?;
            let read = Message::default().bytes(1, b"hits");
            let (mut sum, mut revision) = counter(&client.call(RANGE, &read)?)?;
            Ok(Box::new(move |_| {
                loop {
                    // Compare: the revision of the last change (target 2) is equal (result 0).
                    let same = Message::default().number(2, 2).bytes(3, b"hits").number(6, revision);
                    let write = Message::default().message(2, put(b"hits", (sum + 1).to_string().as_bytes()));
                    let or_read = Message::default().message(1, read.clone());
                    let both = Message::default().message(1, same).message(2, write).message(3, or_read);
                    let answer = client.call(TXN, &both)?;
                    if number(&answer, 2) == 1 {
                        (sum, revision) = (sum + 1, number(bytes(&answer, 1), 3));
                        return Ok(1);
                    }
                    (sum, revision) = counter(bytes(bytes(&answer, 3), 1))?;
                }
            }))
        };
        self.places.iter().map(client).collect()
    }

    fn sums(&self) -> Result<Vec<u64>> {
        let read = Message::default().bytes(1, b"hits");
        self.places.iter().map(|place| Ok(counter(&Connection::new(place)?.call(RANGE, &read)?)?.0)).collect()
    }

    fn lock(&self, clients: usize) -> Result<Vec<Step<'_>>> {
        let client = |i: usize| -> Result<Step<'_>> {
            let mut client = Connection::new(&self.places[i % self.places.len()])?;
            // No lease ends during a work.
            let (_, lock) = lease(&mut client, Duration::from_secs(300))?;
            Ok(Box::new(move |_| {
                let locked = client.call(LOCK, &lock)?;
                client.call(UNLOCK, &Message::default().bytes(1, bytes(&locked, 2)))?;
                Ok(1)
            }))
        };
        (0..clients).map(client).collect()
    }

    fn lead(&self, time: Duration) -> Result<Renewal<'_>> {
        let mut client = self.leader()?;
        let (lease, lock) = lease(&mut client, time)?;
        client.call(LOCK, &lock)?;
        Ok(Box::new(move || client.call(KEEP_ALIVE, &Message::default().number(1, lease)).map(drop)))
    }

    fn places(&self) -> Result<Vec<String>> {
        Ok(self.places.clone())
    }

    /// A key for each event, and a transaction for a group.
    fn append(&self, group: usize) -> Result<Step<'_>> {
        let mut writer = self.leader()?;
        Ok(Box::new(move |turn| {
            let event = |i: usize| put(format!("log/{group}/{turn:012}/{i:03}").as_bytes(), &value(turn));
            if group == 1 {
                writer.call(PUT, &event(0))?;
            } else {
                writer.call(TXN, &transaction((0..group).map(event)))?;
            }
            Ok(group as u64)
        }))
    }
}
