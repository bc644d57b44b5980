//! Texts that members edit together, without engines and sockets: random edits, losses, repetitions, partitions, crashes.
//! `BRUIT_SEEDS=10000 cargo test --release --test engine texts::` runs more of them.
//!
//! Every character of a history is different. So the tests can say of each one whether it has to be there: it was inserted, and
//! nobody has deleted it.

mod on_disk;

use std::collections::{BTreeMap, BTreeSet};

use bruit_proto::crdt::clock::Stamp;
use bruit_proto::crdt::messages::{CollectionId, DeltaWriter, Raw, Stored};
use bruit_proto::crdt::replica::{Kind, Outcome, Outgoing, Replica, ReplicaPeer, Settings};
use bruit_proto::crdt::text::order::Edit;
use bruit_proto::crdt::text::span::{Anchor, Content, Head, Side, SpanId};
use bruit_proto::error::Code;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant, Now, Wall};

const MS: Duration = Duration::from_millis(1);

fn replica(id: u64, page: usize) -> Replica {
    let settings = Settings {
        id: CollectionId(5),
        kind: Kind::Text,
        writer: Writer::new(id).unwrap(),
        name: NodeName::new(&format!("n{id}")).unwrap(),
        window: Duration::ZERO,
        bytes_max: 1 << 30,
        own_bytes_max: 0,
        patience: 100 * MS,
        compare_soon: 500 * MS,
        compare_every: 10_000 * MS,
        page,
        range: if page < 1_000 { 2 } else { 64 },
    };
    Replica::new(settings, id)
}

fn at(mono: Instant) -> Now {
    Now { mono, wall: Wall(1_700_000_000_000 + mono.as_nanos() / 1_000_000) }
}

fn all(replica: &Replica) -> String {
    let text = replica.text().unwrap();
    text.read(0..text.len())
}

/// What a reader makes of the edits that it is told.
fn follow(copy: &mut Vec<char>, edits: &[Edit]) {
    for edit in edits {
        copy.splice(edit.at..edit.at + edit.deleted, edit.inserted.chars());
    }
}

struct Node {
    run: RunId,
    replica: Replica,
    /// As its reader sees it.
    copy: Vec<char>,
    side: u64,
}

struct World {
    rng: Rng,
    now: Instant,
    nodes: Vec<Node>,
    mail: BTreeMap<(Instant, u64), (usize, RunId, Vec<u8>)>,
    sent: u64,
    loss: u64,
    page: usize,
    next: u32,
    /// All characters that left a member, and those that were deleted.
    inserted: BTreeSet<char>,
    deleted: BTreeSet<char>,
}

impl World {
    fn new(seed: u64, count: usize) -> World {
        let mut world = World {
            rng: Rng::new(seed),
            now: Instant::from_nanos(1_000_000_000),
            nodes: Vec::new(),
            mail: BTreeMap::new(),
            sent: 0,
            loss: 0,
            page: if seed.is_multiple_of(2) { 48 << 10 } else { 80 },
            next: 0x3400,
            inserted: BTreeSet::new(),
            deleted: BTreeSet::new(),
        };
        (0..count).for_each(|_| {
            let node = world.open();
            world.nodes.push(node);
        });
        world.tell_members();
        world
    }

    fn open(&mut self) -> Node {
        let run = self.rng.next_u64() | 1;
        Node { run: RunId::new(run).unwrap(), replica: replica(run, self.page), copy: Vec::new(), side: 0 }
    }

    fn tell_members(&mut self) {
        for i in 0..self.nodes.len() {
            let others = self.nodes.iter().enumerate().filter(|&(other, _)| other != i);
            let peer = |node: &Node| ReplicaPeer {
                name: node.replica.settings().name.clone(),
                run: node.run,
                writer: node.replica.writer(),
                is_live: node.side == self.nodes[i].side,
            };
            let peers = others.map(|(_, node)| peer(node)).collect();
            self.call(i, |replica, now, out| replica.set_peers(now, peers, out));
        }
    }

    fn call(&mut self, i: usize, f: impl FnOnce(&mut Replica, Now, &mut Outcome)) {
        let mut out = Outcome::default();
        f(&mut self.nodes[i].replica, at(self.now), &mut out);
        follow(&mut self.nodes[i].copy, &out.edits);
        let copy: String = self.nodes[i].copy.iter().collect();
        assert_eq!(copy, all(&self.nodes[i].replica), "the edits lead from one text to the next");
        out.outgoing.into_iter().for_each(|Outgoing { to, bytes, .. }| self.post(i, to, bytes));
    }

    fn post(&mut self, from: usize, to: RunId, bytes: Vec<u8>) {
        let side = self.nodes.iter().find(|node| node.run == to).map(|node| node.side);
        if side != Some(self.nodes[from].side) || self.rng.chance(self.loss, 100) {
            return;
        }
        for _ in 0..1 + u64::from(self.rng.chance(1, 10)) {
            self.sent += 1;
            let most = if self.rng.chance(1, 10) { 300_000 } else { 5_000 };
            let delay = Duration::from_micros(200 + self.rng.below(most));
            self.mail.insert((self.now + delay, self.sent), (from, to, bytes.clone()));
        }
    }

    fn flush(&mut self, i: usize) {
        while let Some((bytes, last)) = self.nodes[i].replica.next_delta(self.now) {
            self.nodes[i].replica.sent(last);
            let others = self.nodes.iter().map(|node| node.run).filter(|&run| run != self.nodes[i].run);
            let others: Vec<RunId> = others.collect();
            others.into_iter().for_each(|run| self.post(i, run, bytes.clone()));
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let deadlines = self.nodes.iter().enumerate();
            let timer = deadlines.filter_map(|(i, node)| Some((node.replica.deadline()?, i))).min();
            let mail = self.mail.first_key_value().map(|(&key, _)| key);
            let next = timer.map(|(at, _)| at).into_iter().chain(mail.map(|(at, _)| at)).min();
            let Some(next) = next.filter(|&at| at <= end) else { break };
            self.now = self.now.max(next);
            if let Some(key) = mail.filter(|&(at, _)| at <= next) {
                let (from, to, bytes) = self.mail.remove(&key).unwrap();
                let Some(i) = self.nodes.iter().position(|node| node.run == to) else { continue };
                if self.rng.chance(1, 2) {
                    self.flush(i);
                }
                let (run, name) = (self.nodes[from].run, self.nodes[from].replica.settings().name.clone());
                self.call(i, |replica, now, out| replica.receive(now, (run, &name), &bytes, out));
            } else if let Some((_, i)) = timer {
                self.flush(i);
                self.call(i, |replica, now, out| replica.tick(now, out));
            }
        }
        self.now = end;
    }

    /// Types or deletes some characters, often where it did so before.
    fn edit(&mut self, i: usize) {
        let (now, len) = (at(self.now), self.nodes[i].copy.len());
        let place = if self.rng.chance(1, 3) { self.rng.index(len + 1) } else { len / 2 };
        let node = &mut self.nodes[i];
        if self.rng.chance(1, 3) {
            let count = self.rng.index((len - place).min(6) + 1);
            node.replica.delete_text(now, place..place + count).unwrap();
            self.deleted.extend(node.copy.drain(place..place + count));
        } else {
            let most = if self.rng.chance(1, 10) { 300 } else { 4 };
            let count = 1 + self.rng.below(most) as u32;
            let typed: String = (self.next..self.next + count).map(|c| char::from_u32(c).unwrap()).collect();
            self.next += count;
            node.replica.insert_text(now, place, &typed).unwrap();
            node.copy.splice(place..place, typed.chars());
            self.inserted.extend(typed.chars());
        }
        assert_eq!(node.copy.iter().collect::<String>(), all(&node.replica));
    }

    fn calm_down(&mut self) {
        self.loss = 0;
        self.nodes.iter_mut().for_each(|node| node.side = 0);
        self.tell_members();
        (0..self.nodes.len()).for_each(|i| self.flush(i));
        self.run_for(Duration::from_secs(60));
        let first = all(&self.nodes[0].replica);
        for node in &self.nodes {
            assert_eq!(all(&node.replica), first, "{:?}", node.replica.counts());
            assert_eq!(node.replica.counts().malformed, 0);
        }
        let found: BTreeSet<char> = first.chars().collect();
        assert_eq!(found.len(), first.chars().count(), "each character is there once");
        assert_eq!(found, self.inserted.difference(&self.deleted).copied().collect());
    }
}

fn history(seed: u64) {
    let mut rng = Rng::new(!seed);
    let mut world = World::new(seed, 2 + rng.index(3));
    for _ in 0..120 {
        let i = rng.index(world.nodes.len());
        match rng.below(30) {
            0 => world.loss = rng.below(60),
            1 | 2 => {
                let is_split = rng.chance(1, 2);
                world.nodes.iter_mut().for_each(|node| node.side = if is_split { rng.below(2) } else { 0 });
                world.tell_members();
            }
            // A restart. What it had not sent before, the others will never see.
            3 => {
                world.calm_down();
                world.nodes[i] = world.open();
                world.tell_members();
            }
            4..12 => world.run_for(Duration::from_millis(rng.below(400))),
            _ => {
                (0..1 + rng.below(8)).for_each(|_| world.edit(i));
                if rng.chance(4, 5) {
                    world.flush(i);
                }
            }
        }
    }
    world.calm_down();
}

#[test]
fn all_copies_become_the_same_and_no_character_is_lost_doubled_or_revived() {
    let seeds = std::env::var("BRUIT_SEEDS").map_or(30, |n| n.parse().expect("a number"));
    let first = std::env::var("BRUIT_FIRST_SEED").map_or(0, |n| n.parse().expect("a number"));
    for seed in first..first + seeds {
        let result = std::panic::catch_unwind(|| history(seed));
        assert!(result.is_ok(), "seed {seed}: BRUIT_FIRST_SEED={seed} BRUIT_SEEDS=1 repeats it");
    }
}

/// Hands all deltas of one replica to others. Returns their edits.
fn deliver(from: &mut Replica, to: &mut [&mut Replica]) -> Vec<Edit> {
    let (now, name, mut out) = (at(Instant::from_nanos(1)), from.settings().name.clone(), Outcome::default());
    while let Some((delta, last)) = from.next_delta(now.mono) {
        from.sent(last);
        let run = RunId::new(from.writer().get()).unwrap();
        to.iter_mut().for_each(|to| to.receive(now, (run, &name), &delta, &mut out));
    }
    out.edits
}

fn insert(replica: &mut Replica, place: usize, text: &str) {
    replica.insert_text(at(Instant::from_nanos(1)), place, text).unwrap();
}

#[test]
fn words_typed_at_the_same_place_at_the_same_time_are_not_mixed() {
    let [mut a, mut b] = [1, 2].map(|id| replica(id, 48 << 10));
    insert(&mut a, 0, "()");
    deliver(&mut a, &mut [&mut b]);
    for (replica, word) in [(&mut a, "from here to there"), (&mut b, "FROM THERE TO HERE")] {
        for (n, c) in word.chars().enumerate() {
            // With a slip of the finger that is corrected.
            insert(replica, n + 1, "?");
            replica.delete_text(at(Instant::from_nanos(1)), n + 1..n + 2).unwrap();
            insert(replica, n + 1, c.encode_utf8(&mut [0; 4]));
            if n % 3 == 0 {
                // A write of its own for each.
                let (_, last) = replica.next_delta(Instant::from_nanos(1)).unwrap();
                assert!(replica.has_unsent() && last > 0);
            }
        }
    }
    deliver(&mut a, &mut [&mut b]);
    deliver(&mut b, &mut [&mut a]);
    assert_eq!(all(&a), all(&b));
    let expected = ["(from here to thereFROM THERE TO HERE)", "(FROM THERE TO HEREfrom here to there)"];
    assert!(expected.contains(&&*all(&a)), "{}", all(&a));
}

#[test]
fn an_edit_outside_of_the_text_is_refused_and_changes_nothing() {
    let (mut a, now) = (replica(1, 48 << 10), at(Instant::from_nanos(1)));
    insert(&mut a, 0, "zwölf");
    assert_eq!(a.insert_text(now, 6, "!").unwrap_err().code, Code::Invalid);
    assert_eq!(a.delete_text(now, 3..6).unwrap_err().code, Code::Invalid);
    assert_eq!(a.put(now, b"key", b"value", None).unwrap_err().code, Code::Unsupported);
    assert_eq!(a.delete(now, b"key").unwrap_err().code, Code::Unsupported);
    assert_eq!((all(&a).as_str(), a.text().unwrap().len()), ("zwölf", 5));
    a.delete_text(now, 2..3).unwrap();
    insert(&mut a, 2, "oe");
    assert_eq!(all(&a), "zwoelf");
}

#[test]
fn a_full_collection_refuses_new_characters_and_still_deletes() {
    let (settings, now) = (replica(1, 48 << 10).settings().clone(), at(Instant::from_nanos(1)));
    let mut a = Replica::new(Settings { bytes_max: 3_000, ..settings }, 1);
    insert(&mut a, 0, &"ü".repeat(500));
    while a.next_delta(now.mono).is_some_and(|(_, last)| last > 0) {
        a.sent(a.last_write());
    }
    let refused = a.insert_text(now, 0, &"x".repeat(2_000)).unwrap_err();
    assert_eq!((refused.code, a.text().unwrap().len()), (Code::Limit, 500), "{refused}");
    a.delete_text(now, 0..499).unwrap();
    insert(&mut a, 1, "x");
    assert_eq!(all(&a), "üx");
}

#[test]
fn a_place_stays_with_its_character() {
    let [mut a, mut b] = [1, 2].map(|id| replica(id, 48 << 10));
    insert(&mut a, 0, "one two three");
    deliver(&mut a, &mut [&mut b]);
    let place = a.text().unwrap().anchor(7);
    assert_eq!(b.text().unwrap().position(place), Some(7));
    insert(&mut b, 0, "zero ");
    insert(&mut b, 12, " and a half");
    deliver(&mut b, &mut [&mut a]);
    assert_eq!(a.text().unwrap().position(place), Some(12));
    a.delete_text(at(Instant::from_nanos(1)), 9..20).unwrap();
    assert_eq!((all(&a).as_str(), a.text().unwrap().position(place)), ("zero one alf three", Some(9)));
    let unknown = Anchor::from_numbers((9, 0, 0));
    assert_eq!(a.text().unwrap().position(unknown), None);
}

#[test]
fn a_text_that_is_written_anew_again_and_again_leaves_nothing_behind() {
    let [mut a, mut b] = [1, 2].map(|id| replica(id, 48 << 10));
    for n in 0..1_000 {
        let (writer, other) = if n % 2 == 0 { (&mut a, &mut b) } else { (&mut b, &mut a) };
        let len = writer.text().unwrap().len();
        writer.delete_text(at(Instant::from_nanos(1)), 0..len).unwrap();
        insert(writer, 0, &format!("status {n}"));
        deliver(writer, &mut [other]);
    }
    assert_eq!((all(&a).as_str(), all(&b).as_str()), ("status 999", "status 999"));
    assert!(a.len() <= 2 && a.bytes() < 600, "{} entries, {} bytes", a.len(), a.bytes());
}

#[test]
fn damaged_entries_are_counted_and_are_no_part_of_the_text() {
    let (mut rng, mut a) = (Rng::new(7), replica(1, 48 << 10));
    insert(&mut a, 0, "some text, ünïcode as well");
    a.delete_text(at(Instant::from_nanos(1)), 3..8).unwrap();
    let (delta, _) = a.next_delta(Instant::from_nanos(1)).unwrap();
    let (name, run) = (NodeName::new("a").unwrap(), RunId::new(1).unwrap());
    let mut counted = 0;
    for _ in 0..20_000 {
        let mut damaged = delta.clone();
        for _ in 0..1 + rng.below(3) {
            let at = rng.index(damaged.len());
            damaged[at] = rng.next_u64() as u8;
        }
        let (mut b, mut out) = (replica(2, 48 << 10), Outcome::default());
        b.receive(at(Instant::from_nanos(1)), (run, &name), &damaged, &mut out);
        insert(&mut b, 0, "x");
        b.receive(at(Instant::from_nanos(1)), (run, &name), &delta, &mut out);
        counted += b.counts().malformed;
        assert!(all(&b).chars().count() == b.text().unwrap().len());
    }
    assert!(counted > 1_000, "{counted}");
}

/// A member that lies begins a span in the name of another one, which begins one with the same key later.
#[test]
fn nobody_can_begin_a_span_for_another_member() {
    let (name, run, now) = (NodeName::new("b").unwrap(), RunId::new(2).unwrap(), at(Instant::from_nanos(1)));
    let (mut a, mut out) = (replica(1, 48 << 10), Outcome::default());
    let id = SpanId { writer: 1, number: 0 };
    let head = Head { id, beside: Anchor::new(SpanId::BEGINNING, 0), side: Side::After };
    let (mut content, mut value) = (Content::default(), Vec::new());
    content.push("made up", 7);
    content.write(&mut value);
    let mut delta = DeltaWriter::new(CollectionId(5), Writer::new(2).unwrap(), 1);
    let stored = Stored { stamp: Stamp(1), left: None, value: Raw::Bytes(&value) };
    delta.write(1, &head.to_key(), [].into_iter(), Some(stored));
    a.receive(now, (run, &name), &delta.finish(1), &mut out);
    assert_eq!((all(&a), a.counts().malformed), (String::new(), 1));
    insert(&mut a, 0, "own");
    a.delete_text(now, 1..2).unwrap();
    assert!(a.next_delta(now.mono).is_some());
    assert_eq!(all(&a), "on");
}

#[test]
fn keys_and_values_are_read_as_they_were_written() {
    let id = SpanId { writer: 7, number: 300 };
    for span in [SpanId::BEGINNING, SpanId { writer: 7, number: 1 }, SpanId { writer: u64::MAX, number: u32::MAX }] {
        for side in [Side::Before, Side::After] {
            let head = Head { id, beside: Anchor::new(span, 77), side };
            let key = head.to_key();
            assert_eq!(Head::read(&key), Ok(head));
            (0..key.len()).for_each(|end| assert!(Head::read(&key[..end]).is_err()));
        }
    }
    let mut rng = Rng::new(1);
    for _ in 0..500 {
        let (mut content, mut plain) = (Content::default(), Vec::new());
        for _ in 0..1 + rng.below(8) {
            let c = ['a', 'ö', '€', '😀'][rng.index(4)];
            let text = String::from_iter((0..1 + rng.below(5)).map(|_| c));
            content.push(&text, text.chars().count() as u32);
            plain.extend(text.chars().map(Some));
            let (from, count) = (rng.index(plain.len()), rng.index(4));
            let to = plain.len().min(from + count);
            content.delete(from as u32..to as u32);
            plain[from..to].fill(None);
        }
        let mut value = Vec::new();
        content.write(&mut value);
        assert_eq!(Content::read(&value).as_ref(), Ok(&content));
        let len = plain.len() as u32;
        assert_eq!(content.text(0..len), plain.iter().flatten().collect::<String>());
        assert_eq!((content.had(), content.left()), (len, plain.iter().flatten().count() as u32));
        for (nth, (offset, _)) in plain.iter().enumerate().filter(|(_, c)| c.is_some()).enumerate() {
            assert_eq!((content.offset(nth as u32), content.left_before(offset as u32)), (offset as u32, nth as u32));
        }
    }
}

/// The memory of this process. Later rounds use again what earlier ones have freed.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// The processor time of this thread, which other work of the machine does not lengthen.
fn busy() -> Duration {
    let times = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux has it");
    Duration::from_nanos(times.split_whitespace().next().unwrap().parse().unwrap())
}

/// `cargo test --release -p bruit-sim --test engine texts:: -- --ignored --nocapture`
#[test]
#[ignore = "it measures"]
fn speed() {
    type EditFn<'a> = &'a mut dyn FnMut(&mut Replica, usize, Option<char>);
    let session = |replica: &mut Replica, seed, count, edit: EditFn<'_>| {
        let (mut rng, mut place) = (Rng::new(seed), 0);
        for n in 0..count {
            let len = replica.text().unwrap().len();
            if n % 20 == 0 {
                place = rng.index(len + 1);
            }
            if n % 10 == 9 && place > 0 {
                place -= 1;
                edit(replica, place, None);
            } else {
                edit(replica, place, Some(char::from(b'a' + (n % 26) as u8)));
                place += 1;
            }
        }
    };
    let now = at(Instant::from_nanos(1));
    let apply = |replica: &mut Replica, place: usize, typed: Option<char>| match typed {
        Some(c) => drop(replica.insert_text(now, place, c.encode_utf8(&mut [0; 4])).unwrap()),
        None => drop(replica.delete_text(now, place..place + 1).unwrap()),
    };
    for _ in 0..5 {
        let before = resident_kib();
        let (mut a, start) = (replica(1, 48 << 10), busy());
        session(&mut a, 1, 100_000, &mut |a, place, typed| apply(a, place, typed));
        let typed = busy() - start;
        while let Some((_, last)) = a.next_delta(now.mono) {
            a.sent(last);
        }
        println!("100,000 edits: {typed:?}, with all deltas {:?}", busy() - start);
        println!("{} characters in {} spans, {} KiB", all(&a).len(), a.len(), resident_kib().saturating_sub(before));

        let (mut a, start, mut bytes) = (replica(1, 48 << 10), busy(), 0);
        session(&mut a, 1, 100_000, &mut |a, place, typed| {
            apply(a, place, typed);
            let (delta, last) = a.next_delta(now.mono).unwrap();
            bytes += delta.len();
            a.sent(last);
        });
        println!("100,000 edits, a delta each: {:?}, {bytes} bytes", busy() - start);

        let (mut a, mut b) = (replica(1, 48 << 10), replica(2, 48 << 10));
        session(&mut a, 3, 10_000, &mut |a, place, typed| apply(a, place, typed));
        session(&mut b, 4, 10_000, &mut |b, place, typed| apply(b, place, typed));
        let start = busy();
        let edits = deliver(&mut a, &mut [&mut b]).len();
        println!("10,000 edits merged with 10,000 others: {:?}, {edits} edits told", busy() - start);
    }
}
