//! Replicas of collections under every fault, without engines and sockets: random histories of writes, losses, partitions,
//! crashes and restarts. `BRUIT_SEEDS=10000 cargo test --release --test engine collections::` runs more of them.
//!
//! The rule that always holds, at every replica and for every key: what is there follows from the writes that the replica knows.
//! So nothing deleted returns, no write that is known is lost, and replicas that know the same have the same.

pub mod journal_file;
mod on_disk;

use std::collections::{BTreeMap, BTreeSet};

use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::clock::Stamp;
use bruit_proto::crdt::entries::{Entry, Value};
use bruit_proto::crdt::exchange::{Ended, Exchange};
use bruit_proto::crdt::messages::{self, CollectionId, Compare, Message, Outline, Raw, Wants};
use bruit_proto::crdt::replica::{Kind, Outcome, Outgoing, Replica, ReplicaPeer, Settings};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::{Dot, Writer};
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant, Now, Wall};

const MS: Duration = Duration::from_millis(1);

/// A write as its writer made it.
#[derive(Debug, Default)]
struct Written {
    key: Vec<u8>,
    replaced: BTreeSet<Dot>,
    value: Option<String>,
}

struct Node {
    name: NodeName,
    run: RunId,
    replica: Option<Replica>,
    /// Of its wall clock, in milliseconds.
    ahead: i64,
    side: u64,
    /// Its neighbours take no more broadcasts for now.
    is_busy: bool,
}

struct World {
    kind: Kind,
    /// Of a counter that forgets; otherwise zero.
    window: Duration,
    rng: Rng,
    now: Instant,
    nodes: Vec<Node>,
    /// What is on its way: when it arrives, from whom, to which run.
    mail: BTreeMap<(Instant, u64), (usize, RunId, Vec<u8>)>,
    sent: u64,
    /// Of 100 messages so many get lost.
    loss: u64,
    log: BTreeMap<Dot, Written>,
    confirmed: BTreeMap<(usize, u64), u64>,
    exchanged: Vec<(usize, Ended)>,
    /// How many bytes a page has: few, so that a small collection needs many.
    page: usize,
}

impl World {
    fn new(seed: u64, kind: Kind, count: usize) -> World {
        World::with_pages(seed, kind, count, 48 << 10)
    }

    fn with_pages(seed: u64, kind: Kind, count: usize, page: usize) -> World {
        World::with_window(seed, (kind, Duration::ZERO), count, page)
    }

    fn with_window(seed: u64, (kind, window): (Kind, Duration), count: usize, page: usize) -> World {
        let mut world = World {
            kind,
            window,
            rng: Rng::new(seed),
            now: Instant::from_nanos(1_000_000_000),
            nodes: Vec::new(),
            mail: BTreeMap::new(),
            sent: 0,
            loss: 0,
            log: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            exchanged: Vec::new(),
            page,
        };
        for i in 0..count {
            let name = NodeName::new(&format!("n{i}")).unwrap();
            let ahead = world.rng.below(4_000) as i64 - 2_000;
            world.nodes.push(Node { name, run: RunId::new(1).unwrap(), replica: None, ahead, side: 0, is_busy: false });
            world.open(i);
        }
        world
    }

    fn clock(&self, i: usize) -> Now {
        let wall = 1_700_000_000_000 + (self.now.as_nanos() / 1_000_000) as i64 + self.nodes[i].ahead;
        Now { mono: self.now, wall: Wall(wall as u64) }
    }

    fn open(&mut self, i: usize) {
        let (run, writer) = (self.rng.next_u64() | 1, self.rng.next_u64() | 1);
        let settings = Settings {
            id: CollectionId(5),
            kind: self.kind,
            writer: Writer::new(writer).unwrap(),
            name: self.nodes[i].name.clone(),
            window: self.window,
            bytes_max: 1 << 30,
            own_bytes_max: 0,
            patience: 100 * MS,
            compare_soon: 500 * MS,
            compare_every: 10_000 * MS,
            page: self.page,
            range: if self.page < 1_000 { 2 } else { 64 },
        };
        self.nodes[i].run = RunId::new(run).unwrap();
        self.nodes[i].replica = Some(Replica::new(settings, run));
        self.tell_members();
    }

    /// Everybody hears at once who is there: membership has tests of its own.
    fn tell_members(&mut self) {
        for i in 0..self.nodes.len() {
            let others = self.nodes.iter().enumerate().filter(|&(other, _)| other != i);
            let peers = others.filter_map(|(_, node)| {
                let replica = node.replica.as_ref()?;
                let (name, is_live) = (node.name.clone(), node.side == self.nodes[i].side);
                Some(ReplicaPeer { name, run: node.run, writer: replica.writer(), is_live })
            });
            let peers = peers.collect();
            self.call(i, |replica, now, out| replica.set_peers(now, peers, out));
        }
    }

    fn call<T>(&mut self, i: usize, f: impl FnOnce(&mut Replica, Now, &mut Outcome) -> T) -> Option<T> {
        let now = self.clock(i);
        let (mut out, replica) = (Outcome::default(), self.nodes[i].replica.as_mut()?);
        let value = f(replica, now, &mut out);
        for Outgoing { to, bytes, .. } in out.outgoing {
            self.post(i, to, bytes);
        }
        for id in out.confirmed {
            self.confirmed.entry((i, id)).and_modify(|count| *count += 1).or_insert(1);
        }
        self.exchanged.extend(out.exchanged.into_iter().map(|ended| (i, ended)));
        Some(value)
    }

    fn post(&mut self, from: usize, to: RunId, bytes: Vec<u8>) {
        let side = self.nodes.iter().find(|node| node.run == to).map(|node| node.side);
        if side != Some(self.nodes[from].side) || self.rng.chance(self.loss, 100) {
            return;
        }
        for _ in 0..1 + u64::from(self.rng.chance(1, 20)) {
            self.sent += 1;
            let most = if self.rng.chance(1, 10) { 300_000 } else { 5_000 };
            let delay = Duration::from_micros(200 + self.rng.below(most));
            self.mail.insert((self.now + delay, self.sent), (from, to, bytes.clone()));
        }
    }

    /// What a replica wrote, before anybody else can know it.
    fn record(&mut self, i: usize) -> Option<(Vec<u8>, u64)> {
        let now = self.now;
        let (bytes, last) = self.nodes[i].replica.as_mut()?.next_delta(now)?;
        let Ok(Some(Message::Delta(delta))) = Message::read(&bytes) else { panic!("a delta") };
        for write in delta.writes {
            let written = self.log.entry(Dot { writer: delta.writer, seq: write.seq }).or_default();
            written.key = write.key.to_vec();
            written.replaced.extend(write.replaced);
            if let Some(stored) = write.stored {
                let value = match stored.value {
                    Raw::Bytes(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
                    Raw::Number(number) => number.to_string(),
                };
                let before = written.value.replace(value.clone());
                assert!(before.is_none_or(|before| before == value), "a dot names one value");
            }
        }
        Some((bytes, last))
    }

    fn flush(&mut self, i: usize) {
        while let Some((bytes, last)) = self.record(i).filter(|_| !self.nodes[i].is_busy) {
            self.nodes[i].replica.as_mut().unwrap().sent(last);
            let others = self.nodes.iter().map(|node| node.run).filter(|&run| run != self.nodes[i].run);
            let others: Vec<RunId> = others.collect();
            others.into_iter().for_each(|run| self.post(i, run, bytes.clone()));
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let deadlines = self.nodes.iter().enumerate();
            let timer = deadlines.filter_map(|(i, node)| Some((node.replica.as_ref()?.deadline()?, i))).min();
            let mail = self.mail.first_key_value().map(|(&key, _)| key);
            let next = timer.map(|(at, _)| at).into_iter().chain(mail.map(|(at, _)| at)).min();
            let Some(next) = next.filter(|&at| at <= end) else { break };
            self.now = self.now.max(next);
            if let Some(key) = mail.filter(|&(at, _)| at <= next) {
                let (from, to, bytes) = self.mail.remove(&key).unwrap();
                let Some(i) = self.nodes.iter().position(|node| node.run == to) else { continue };
                // Additions to a counter with a window wait for others, whatever others have added meanwhile.
                if self.window.is_zero() || !messages::is_delta(&bytes) {
                    self.flush(i);
                }
                let (run, name) = (self.nodes[from].run, self.nodes[from].name.clone());
                self.call(i, |replica, now, out| replica.receive(now, (run, &name), &bytes, out));
            } else if let Some((_, i)) = timer {
                self.flush(i);
                self.call(i, |replica, now, out| replica.tick(now, out));
                self.flush(i);
            }
        }
        self.now = end;
    }

    fn write(&mut self, i: usize) {
        let (key, drawn) = (format!("k{}", self.rng.below(12)), self.rng.below(10));
        let (value, life) = (format!("v{}", self.rng.below(1_000)), Duration::from_millis(self.rng.below(3_000)));
        let kind = self.kind;
        let done = self.call(i, |replica, now, _| match (kind, drawn) {
            // k1, k10 and k11 at once.
            (_, 9) if value.ends_with('9') => {
                replica.write_all(now, &[Write::new(b"k1", Operation::DeleteAll)], &mut Vec::new()).map(drop)
            }
            (Kind::Counter, _) => replica.add(now, key.as_bytes(), drawn as i64 - 3).map(drop),
            (_, 0..3) => replica.delete(now, key.as_bytes()).map(drop),
            (Kind::Map, _) => {
                replica.put(now, key.as_bytes(), value.as_bytes(), (drawn == 3).then_some(life)).map(drop)
            }
            _ => replica.insert(now, key.as_bytes(), (drawn == 3).then_some(life)).map(drop),
        });
        assert!(done.is_none_or(|done| done.is_ok()));
    }

    /// The rule that always holds.
    fn check(&mut self) {
        (0..self.nodes.len()).for_each(|i| drop(self.record(i)));
        for node in &self.nodes {
            let Some(replica) = &node.replica else { continue };
            let mut expected: BTreeMap<Vec<u8>, BTreeMap<Dot, String>> = BTreeMap::new();
            let covers = |key: &[u8], dot: Dot| replica.known().of(key).covers(dot);
            let known: Vec<(&Dot, &Written)> = self.log.iter().filter(|(dot, w)| covers(&w.key, **dot)).collect();
            let replaced: BTreeSet<Dot> = known.iter().flat_map(|(_, w)| &w.replaced).copied().collect();
            for (dot, written) in known {
                if let Some(value) = written.value.as_ref().filter(|_| !replaced.contains(dot)) {
                    expected.entry(written.key.clone()).or_default().insert(*dot, value.clone());
                }
            }
            let found = replica.entries().after(None).map(|entry| (entry.key.to_vec(), values(entry)));
            let found: BTreeMap<_, _> = found.collect();
            assert_eq!(found, expected, "{} at {:?}", node.name, self.now);
        }
    }

    /// Everybody reaches everybody, for a while: then all must be equal.
    fn calm_down(&mut self) {
        self.loss = 0;
        self.nodes.iter_mut().for_each(|node| (node.side, node.is_busy) = (0, false));
        self.tell_members();
        (0..self.nodes.len()).for_each(|i| self.flush(i));
        self.run_for(Duration::from_secs(60));
        self.check();
        let live: Vec<&Replica> = self.nodes.iter().filter_map(|node| node.replica.as_ref()).collect();
        for replica in &live {
            let (first, counts) = (live[0], replica.counts());
            assert_eq!(replica.entries().fingerprint(), first.entries().fingerprint(), "{counts:?}");
            assert_eq!(replica.known().common(), first.known().common(), "{counts:?}");
            assert_eq!(counts.malformed, 0, "{counts:?}");
            assert!(replica.is_complete());
        }
    }
}

fn values(entry: &Entry) -> BTreeMap<Dot, String> {
    let text = |value: &Value| match value {
        Value::Bytes(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
        Value::Number(number) => number.to_string(),
    };
    entry.siblings().map(|sibling| (sibling.dot, text(&sibling.value))).collect()
}

fn history(seed: u64) {
    let kinds = [Kind::Map, Kind::Set, Kind::Counter, Kind::Counter];
    let window = if seed % 4 == 3 { 2_000 * MS } else { Duration::ZERO };
    let mut rng = Rng::new(!seed);
    let page = if seed.is_multiple_of(5) { 48 << 10 } else { 80 };
    let mut world = World::with_window(seed, (kinds[seed as usize % 4], window), 2 + rng.index(4), page);
    for _ in 0..150 {
        let i = rng.index(world.nodes.len());
        match rng.below(40) {
            0 => world.loss = rng.below(60),
            1 => {
                world.nodes.iter_mut().for_each(|node| node.side = rng.below(2));
                world.tell_members();
            }
            2 => {
                world.nodes.iter_mut().for_each(|node| node.side = 0);
                world.tell_members();
            }
            3 => {
                // A crash. What it had not sent is gone with it.
                world.record(i);
                world.nodes[i].replica = None;
                world.tell_members();
            }
            4 | 5 if world.nodes[i].replica.is_none() => world.open(i),
            6 => world.nodes[i].ahead += rng.below(200_000) as i64 - 100_000,
            7 => world.check(),
            8 => world.nodes[i].is_busy ^= true,
            9..20 => world.run_for(Duration::from_millis(rng.below(800))),
            _ => {
                for _ in 0..1 + rng.below(4) {
                    world.write(i);
                }
                if rng.chance(4, 5) {
                    world.flush(i);
                }
            }
        }
    }
    world.check();
    world.calm_down();
}

#[test]
fn what_a_replica_has_follows_from_what_it_knows_whatever_happens() {
    let seeds = std::env::var("BRUIT_SEEDS").map_or(300, |n| n.parse().expect("a number"));
    let first = std::env::var("BRUIT_FIRST_SEED").map_or(0, |n| n.parse().expect("a number"));
    for seed in first..first + seeds {
        let result = std::panic::catch_unwind(|| history(seed));
        assert!(result.is_ok(), "seed {seed}: BRUIT_FIRST_SEED={seed} BRUIT_SEEDS=1 repeats it");
    }
}

impl World {
    /// Hands a message over by hand. Returns what is answered.
    fn hand(&mut self, from: usize, to: usize, bytes: &[u8]) -> Vec<Vec<u8>> {
        let (now, run, name) = (self.clock(to), self.nodes[from].run, self.nodes[from].name.clone());
        let mut out = Outcome::default();
        self.nodes[to].replica.as_mut().unwrap().receive(now, (run, &name), bytes, &mut out);
        out.outgoing.into_iter().map(|letter| letter.bytes).collect()
    }

    /// The next delta of a member, which is on its way then.
    fn delta(&mut self, i: usize) -> Vec<u8> {
        let (delta, last) = self.record(i).expect("something was written");
        self.nodes[i].replica.as_mut().unwrap().sent(last);
        delta
    }

    /// What `i` asks `other` for, when it has learned that `other` knows more.
    fn pull(&mut self, i: usize, other: usize) -> Vec<u8> {
        let replica = self.nodes[other].replica.as_ref().unwrap();
        let known = Outline::whole(replica.known().common());
        let compare = Compare { known, entries: replica.entries().fingerprint(), wants: Wants::Nothing };
        self.hand(other, i, &messages::compare(CollectionId(5), &compare));
        self.now = self.now + 100 * MS;
        let (now, mut out) = (self.clock(i), Outcome::default());
        self.nodes[i].replica.as_mut().unwrap().tick(now, &mut out);
        let mut bytes = out.outgoing.into_iter().map(|letter| letter.bytes);
        bytes.find(|bytes| matches!(Message::read(bytes), Ok(Some(Message::Pull(_))))).expect("it asks")
    }
}

/// Three members that have the same few keys.
fn alphabet() -> World {
    let mut world = World::with_pages(7, Kind::Map, 3, 80);
    for n in 0..6 {
        world.call(0, |replica, now, _| replica.put(now, &[b'a' + n], b"first", None).unwrap());
    }
    world.flush(0);
    world.run_for(Duration::from_secs(20));
    world
}

#[test]
fn a_replica_shows_no_page_while_it_has_unsent_writes() {
    let mut world = alphabet();
    world.call(0, |replica, now, _| replica.put(now, b"f", b"second", None).unwrap());
    // Lost on its way.
    world.delta(0);
    let pull = world.pull(1, 0);
    world.call(0, |replica, now, _| replica.put(now, b"new", b"value", None).unwrap());
    assert_eq!(world.hand(1, 0, &pull).len(), 0, "others would see a value that may change before it leaves");
    world.delta(0);
    assert_eq!(world.hand(1, 0, &pull).len(), 1);
}

#[test]
fn a_range_that_changes_while_its_page_is_on_the_way_is_asked_for_again() {
    let mut world = alphabet();
    // The third member writes a value and deletes it again. The first one knows both.
    world.call(2, |replica, now, _| replica.put(now, b"aa", b"x", None).unwrap());
    let write = world.delta(2);
    world.call(2, |replica, now, _| replica.delete(now, b"aa").unwrap());
    let deletion = world.delta(2);
    world.call(2, |replica, now, _| replica.put(now, b"f", b"second", None).unwrap());
    let other = world.delta(2);
    [&write, &deletion, &other].into_iter().for_each(|delta| drop(world.hand(2, 0, delta)));
    let pull = world.pull(1, 0);
    let mut pages = world.hand(1, 0, &pull);
    // The second one gets the value before the page, which says that nothing has changed there.
    world.hand(2, 1, &write);
    while let Some(page) = pages.pop() {
        for pull in world.hand(0, 1, &page) {
            pages.extend(world.hand(1, 0, &pull));
        }
    }
    world.hand(2, 1, &deletion);
    let replica = world.nodes[1].replica.as_ref().unwrap();
    assert_eq!(replica.get(world.now, b"aa"), None, "the deletion is known, and the value is gone");
    assert!(replica.get(world.now, b"f").is_some());
}

#[test]
fn a_newcomer_takes_over_a_large_collection_page_by_page_while_others_write() {
    let mut world = World::new(1, Kind::Map, 2);
    for n in 0..20_000 {
        let key = format!("{n:06}");
        world.call(0, |replica, now, _| replica.put(now, key.as_bytes(), b"first", None).unwrap());
    }
    world.flush(0);
    world.run_for(Duration::from_secs(5));
    let name = NodeName::new("late").unwrap();
    world.nodes.push(Node { name, run: RunId::new(1).unwrap(), replica: None, ahead: 0, side: 0, is_busy: false });
    world.open(2);
    for n in 0..200 {
        let key = format!("{:06}", n * 97 % 20_000);
        world.call(1, |replica, now, _| match n % 3 {
            0 => replica.delete(now, key.as_bytes()).map(drop).unwrap(),
            _ => replica.put(now, key.as_bytes(), b"second", None).map(drop).unwrap(),
        });
        world.flush(1);
        world.run_for(MS);
    }
    world.calm_down();
    let pages = world.nodes[2].replica.as_ref().unwrap().counts().pages;
    assert!((10..60).contains(&pages), "{pages} pages for about 700 kB");
}

#[test]
fn one_lost_write_among_many_keys_costs_one_range() {
    let mut world = World::new(2, Kind::Map, 2);
    for n in 0..50_000 {
        let key = format!("{n:06}");
        world.call(0, |replica, now, _| replica.put(now, key.as_bytes(), b"first", None).unwrap());
    }
    world.flush(0);
    world.run_for(Duration::from_secs(30));
    world.loss = 100;
    world.call(0, |replica, now, _| replica.put(now, b"012345", b"second", None).unwrap());
    world.flush(0);
    world.loss = 0;
    let before = world.nodes[1].replica.as_ref().unwrap().counts();
    world.run_for(Duration::from_secs(30));
    let replica = world.nodes[1].replica.as_ref().unwrap();
    assert_eq!(
        replica.get(world.now, b"012345").unwrap().value,
        Value::Bytes(bruit_proto::crdt::blob::Blob::new(b"second"))
    );
    assert!(replica.counts().pages - before.pages <= 5);
}

#[test]
fn a_wait_ends_when_enough_replicas_have_the_write() {
    let mut world = World::new(3, Kind::Map, 5);
    world.run_for(Duration::from_secs(1));
    let wait = |world: &mut World, copies| {
        let seq = world.call(0, |replica, now, _| replica.put(now, b"k", b"v", None).unwrap()).unwrap();
        let id = world.call(0, |replica, now, out| replica.wait(now, seq, copies, out)).unwrap().unwrap();
        world.flush(0);
        id
    };
    let ids = [Copies::Others(1), Copies::Majority, Copies::All].map(|copies| wait(&mut world, copies));
    world.run_for(Duration::from_secs(1));
    assert!(ids.iter().all(|&id| world.confirmed.get(&(0, id)) == Some(&1)), "{:?}", world.confirmed);

    // Two of five cannot be reached: a majority is left, but not all.
    (3..5).for_each(|i| world.nodes[i].side = 1);
    world.tell_members();
    let [majority, all] = [Copies::Majority, Copies::All].map(|copies| wait(&mut world, copies));
    world.run_for(Duration::from_secs(5));
    assert!(world.confirmed.contains_key(&(0, majority)) && !world.confirmed.contains_key(&(0, all)));
    world.calm_down();
    assert!(world.confirmed.contains_key(&(0, all)));
}

/// Three replicas. The first one has waited for a write, so its next delta carries a question.
fn after_a_wait() -> World {
    let mut world = World::new(3, Kind::Map, 3);
    let seq = put(&mut world);
    world.flush(0);
    world.call(0, |replica, now, out| replica.wait(now, seq, Copies::Others(2), out));
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.confirmed.len(), 1);
    world
}

fn put(world: &mut World) -> u64 {
    world.call(0, |replica, now, _| replica.put(now, b"k", b"v", None).unwrap()).unwrap()
}

/// Takes the next delta of the first replica, as a node does before it broadcasts it. Returns the questions that go with it.
fn take_delta(world: &mut World) -> Vec<Outgoing> {
    let (_, last) = world.record(0).expect("a write is unsent");
    world.call(0, |replica, now, _| replica.with_delta(now, last)).unwrap()
}

/// A node holds no lock while it broadcasts a delta, so another thread may begin to wait meanwhile. The delta then counted as
/// asked about, though it carried no question, and a wait for it asked nobody.
#[test]
fn a_wait_asks_about_a_delta_that_left_without_a_question() {
    let mut world = after_a_wait();
    let first = put(&mut world);
    assert_eq!(take_delta(&mut world).len(), 2);
    world.flush(0);

    let second = put(&mut world);
    assert_eq!(take_delta(&mut world), []);
    world.call(0, |replica, now, out| replica.wait(now, first, Copies::Others(2), out));
    world.flush(0);

    let (now, mut out) = (world.clock(0), Outcome::default());
    world.nodes[0].replica.as_mut().unwrap().wait(now, second, Copies::Others(2), &mut out);
    assert_eq!(out.outgoing.len(), 2, "both of the others are asked at once");
}

/// The retry timer of the lost questions had expired while nobody waited, and the wait did not set it again.
#[test]
fn a_wait_ends_though_the_questions_that_left_with_its_write_were_lost() {
    let mut world = after_a_wait();
    let seq = put(&mut world);
    assert_eq!(take_delta(&mut world).len(), 2);
    world.flush(0);
    world.run_for(Duration::from_secs(2));

    let id = world.call(0, |replica, now, out| replica.wait(now, seq, Copies::Others(2), out)).unwrap().unwrap();
    world.run_for(Duration::from_secs(2));
    assert!(world.confirmed.contains_key(&(0, id)));
}

#[test]
fn replicas_that_exchange_have_the_same_and_know_how_much_went() {
    for kind in [Kind::Map, Kind::Set, Kind::Counter] {
        let mut world = World::with_pages(3, kind, 4, 400);
        world.run_for(Duration::from_secs(1));
        (0..4).for_each(|i| world.nodes[i].side = i as u64);
        world.tell_members();
        for n in 0..120 {
            world.call(n % 4, |replica, now, _| {
                let key = format!("{n}");
                match kind {
                    Kind::Map => replica.put(now, key.as_bytes(), b"value", None),
                    Kind::Set => replica.insert(now, key.as_bytes(), None),
                    _ => replica.add(now, key.as_bytes(), 1),
                }
                .unwrap()
            });
        }
        (0..4).for_each(|i| world.flush(i));
        world.run_for(Duration::from_secs(1));
        world.nodes[1].side = 0;
        world.tell_members();
        world.exchanged.clear();
        let id = world.call(0, |replica, now, out| replica.exchange(now, NodeName::new("n1").ok(), out)).unwrap();
        world.run_for(Duration::from_secs(5));
        let mut of_call = world.exchanged.iter().filter(|(i, ended)| *i == 0 && ended.id == id);
        let Exchange { member, received, sent, .. } = of_call.next().unwrap().1.clone().result().unwrap();
        assert_eq!((&*member, received), ("n1", 30), "{kind:?}");
        assert!(sent >= 30, "{kind:?}: a page may go twice, because this network repeats messages; {sent}");
        let known = |i: usize| world.nodes[i].replica.as_ref().unwrap().known().common().clone();
        assert_eq!(known(0), known(1));
        world.check();
    }
}

#[test]
fn before_the_members_are_known_nobody_can_say_that_all_have_a_write() {
    let world = World::new(3, Kind::Map, 1);
    let now = world.clock(0);
    let settings = world.nodes[0].replica.as_ref().unwrap().settings().clone();
    let (mut replica, mut out) = (Replica::new(settings, 1), Outcome::default());
    let seq = replica.put(now, b"k", b"v", None).unwrap();
    let waits = [Copies::Majority, Copies::All].map(|copies| replica.wait(now, seq, copies, &mut out).unwrap());
    replica.set_peers(now, Vec::new(), &mut out);
    assert_eq!(out.confirmed, waits, "it is alone, and knows it now");
}

#[test]
fn a_counter_counts_each_addition_once_and_that_of_the_dead_too() {
    let mut world = World::new(4, Kind::Counter, 3);
    let mut sum = 0;
    for round in 0..30 {
        for i in 0..3 {
            let number = (round * 7 + i as i64) % 11 - 3;
            sum += number;
            world.call(i, |replica, now, _| replica.add(now, b"hits", number).unwrap());
        }
        world.flush(round as usize % 3);
        world.run_for(20 * MS);
    }
    (0..3).for_each(|i| world.flush(i));
    world.run_for(Duration::from_secs(1));
    world.nodes[2].replica = None;
    world.tell_members();
    world.open(2);
    world.call(2, |replica, now, _| replica.add(now, b"hits", 1).unwrap());
    world.calm_down();
    for i in 0..3 {
        let item = world.nodes[i].replica.as_ref().unwrap().get(world.now, b"hits").unwrap();
        assert_eq!(item.value, Value::Number(sum + 1));
        assert!(item.stamp > Stamp(0));
    }
}

/// What members add to a counter with a window, at random times and also while they cannot reach each other, against a list of all
/// additions.
#[test]
fn an_addition_counts_for_the_window_at_every_member_also_if_its_writer_is_gone() {
    let (window, late) = (1_000 * MS, 350 * MS);
    for seed in 0..20 {
        let mut world = World::with_window(seed, (Kind::Counter, window), 3, 48 << 10);
        let mut added: Vec<(Instant, i64)> = Vec::new();
        let check = |world: &World, added: &[(Instant, i64)]| {
            let now = world.now;
            let sum = |from: Duration, upto: Duration| -> i64 {
                added.iter().filter(|(at, _)| *at + from <= now && now <= *at + upto).map(|(_, number)| number).sum()
            };
            for node in world.nodes.iter().filter(|node| node.replica.is_some()) {
                let item = node.replica.as_ref().unwrap().get(now, b"api");
                let found = item.map_or(0, |item| if let Value::Number(number) = item.value { number } else { 0 });
                // The least: what must have arrived and still counts. The most: what may still count.
                let expected = sum(late, window)..=sum(Duration::ZERO, window + window / 10 + late);
                assert!(expected.contains(&found), "seed {seed}, {}: {found} of {expected:?}", node.name);
            }
        };
        for round in 0..150 {
            let i = world.rng.index(3);
            let number = 1 + world.rng.below(5) as i64;
            if world.call(i, |replica, now, _| replica.add(now, b"api", number).unwrap()).is_some() {
                added.push((world.now, number));
                world.flush(i);
            }
            if round == 100 {
                world.nodes[i].replica = None;
                world.tell_members();
            }
            let pause = world.rng.below(60);
            world.run_for(Duration::from_millis(pause));
            check(&world, &added);
        }
        let parts = |node: &Node| Some(node.replica.as_ref()?.entries().get(b"api")?.siblings().count());
        assert!(world.nodes.iter().filter_map(parts).all(|parts| parts <= 3 * 13), "old parts are deleted");
        world.run_for(3_000 * MS);
        check(&world, &added);
        world.run_for(20_000 * MS);
        assert!(world.nodes.iter().filter_map(|node| node.replica.as_ref()).all(Replica::is_empty), "nothing is left");
        world.calm_down();
    }
}

#[test]
fn no_part_counts_for_longer_than_the_window_whatever_its_writer_says() {
    let mut world = World::with_window(1, (Kind::Counter, 1_000 * MS), 1, 48 << 10);
    let (id, writer) = (CollectionId(5), Writer::new(77).unwrap());
    for (seq, left) in (1..).zip([None, Some(Duration::from_secs(3_600)), Some(100 * MS)]) {
        let mut delta = messages::DeltaWriter::new(id, writer, seq);
        let stored = messages::Stored { stamp: Stamp(1), left, value: Raw::Number(10) };
        delta.write(seq, b"api", std::iter::empty(), Some(stored));
        world.hand(0, 0, &delta.finish(seq));
    }
    let count = |world: &World| world.nodes[0].replica.as_ref().unwrap().get(world.now, b"api").map(|item| item.value);
    assert_eq!(count(&world), Some(Value::Number(30)));
    world.now = world.now + 1_000 * MS;
    assert_eq!(count(&world), Some(Value::Number(20)));
    world.now = world.now + 101 * MS;
    assert_eq!(count(&world), None);
}

#[test]
fn a_value_that_was_replaced_leaves_no_timer() {
    let mut world = World::new(5, Kind::Map, 1);
    // Until then it expects news of other replicas.
    world.run_for(Duration::from_secs(2));
    let put = |world: &mut World, life| {
        world.call(0, |replica, now, _| replica.put(now, b"k", b"v", life).unwrap());
        world.nodes[0].replica.as_ref().unwrap().deadline()
    };
    for is_sent in [false, true] {
        let hour = Duration::from_secs(3_600);
        assert_eq!(put(&mut world, Some(hour)), Some(world.now + hour));
        if is_sent {
            world.flush(0);
        }
        assert_eq!(put(&mut world, Some(2 * hour)), Some(world.now + 2 * hour));
        assert_eq!(put(&mut world, None), None);
    }
}

/// A process that is started again each minute for a week opens the collection ten thousand times.
#[test]
fn ten_thousand_openings_cost_a_newcomer_one_vector() {
    let mut world = World::new(9, Kind::Counter, 1);
    let now = world.clock(0);
    let name = NodeName::new("crashing").unwrap();
    for n in 1..=10_000u64 {
        let writer = Writer::new(n << 20).unwrap();
        let settings = Settings {
            id: CollectionId(5),
            kind: Kind::Counter,
            writer,
            name: name.clone(),
            window: Duration::ZERO,
            bytes_max: 1 << 30,
            own_bytes_max: 0,
            patience: 100 * MS,
            compare_soon: 500 * MS,
            compare_every: 10_000 * MS,
            page: 48 << 10,
            range: 64,
        };
        let mut short = Replica::new(settings, n);
        short.add(now, format!("{}", n % 100).as_bytes(), 1).unwrap();
        let (delta, _) = short.next_delta(now.mono).unwrap();
        let first = world.nodes[0].replica.as_mut().unwrap();
        first.receive(now, (RunId::new(n).unwrap(), &name), &delta, &mut Outcome::default());
    }
    let late = Node {
        name: NodeName::new("late").unwrap(),
        run: RunId::new(1).unwrap(),
        replica: None,
        ahead: 0,
        side: 0,
        is_busy: false,
    };
    world.nodes.push(late);
    world.open(1);
    world.run_for(Duration::from_secs(5));
    let late = world.nodes[1].replica.as_ref().unwrap();
    assert_eq!(late.known().common().len(), 10_000);
    assert!((0..100).all(|n| late.get(world.now, format!("{n}").as_bytes()).unwrap().value == Value::Number(100)));
    assert!(late.counts().pages <= 20, "{:?}", late.counts());
}
