//! Replicas of a map, a set, a counter or a text. What they send each other is altered, and so is what they have saved.
//!
//! A member that lies can write anything into a collection. It must not cause a panic at the others, or endless work.

use std::cell::RefCell;

use bruit_core::crdt::batch::{Operation, Write};
use bruit_core::crdt::journal::{FORMAT, Journal, JournalFile, Loader, Progress, Source};
use bruit_core::crdt::messages::{self, CollectionId};
use bruit_core::crdt::replica::{Kind, Outcome, Outgoing, Replica, ReplicaPeer, Settings};
use bruit_core::id::{NodeName, RunId};
use bruit_core::replication::peers::Copies;
use bruit_core::replication::version_vector::Writer;
use bruit_core::sim::disk::Disk;
use bruit_core::time::{Duration, Instant, Now, Wall};

use crate::script::Script;

const COUNT: usize = 3;
const MS: Duration = Duration::from_millis(1);

struct World {
    now: Instant,
    kind: Kind,
    window: Duration,
    replicas: Vec<Replica>,
    /// How many replicas there ever were.
    opened: u64,
    /// From whom, to whom.
    mail: Vec<(usize, usize, Vec<u8>)>,
}

pub(crate) fn name(i: usize) -> NodeName {
    NodeName::new(&format!("n{i}")).expect("a valid name")
}

pub(crate) fn run_id(i: usize) -> RunId {
    RunId::new(1 + i as u64).expect("above 0")
}

pub(crate) fn settings(kind: Kind, window: Duration, i: usize, writer: u64) -> Settings {
    Settings {
        id: CollectionId(5),
        kind,
        writer: Writer::new(writer).expect("above 0"),
        name: name(i),
        window,
        bytes_max: 1 << 20,
        own_bytes_max: 0,
        patience: 100 * MS,
        compare_soon: 500 * MS,
        compare_every: 10_000 * MS,
        // So few that small collections need many pages.
        page: 80,
        range: 2,
    }
}

pub fn run(data: &[u8]) {
    let mut script = Script::new(data);
    let choice = script.below(5);
    let kind = [Kind::Map, Kind::Set, Kind::Counter, Kind::Counter, Kind::Text][choice];
    let window = if choice == 3 { 2_000 * MS } else { Duration::ZERO };
    let now = Instant::from_nanos(1_000_000_000);
    let mut world = World { now, kind, window, replicas: Vec::new(), opened: 0, mail: Vec::new() };
    for i in 0..COUNT {
        let replica = world.replica(i);
        world.replicas.push(replica);
    }
    world.meet();
    for _ in 0..300 {
        if script.is_over() {
            break;
        }
        world.act(&mut script);
    }
}

impl World {
    fn now(&self) -> Now {
        Now { mono: self.now, wall: Wall(1_700_000_000_000 + self.now.as_nanos() / 1_000_000) }
    }

    fn replica(&mut self, i: usize) -> Replica {
        self.opened += 1;
        Replica::new(settings(self.kind, self.window, i, self.opened), self.opened)
    }

    fn meet(&mut self) {
        let peer = |(i, replica): (usize, &Replica)| ReplicaPeer {
            name: name(i),
            run: run_id(i),
            writer: replica.writer(),
            is_live: true,
        };
        let peers: Vec<ReplicaPeer> = self.replicas.iter().enumerate().map(peer).collect();
        for i in 0..COUNT {
            let others = peers.iter().filter(|peer| peer.run != run_id(i)).cloned().collect();
            self.call(i, |replica, now, out| replica.set_peers(now, others, out));
        }
    }

    fn call<T>(&mut self, i: usize, f: impl FnOnce(&mut Replica, Now, &mut Outcome) -> T) -> T {
        let (now, mut out) = (self.now(), Outcome::default());
        let value = f(&mut self.replicas[i], now, &mut out);
        let to = |letter: Outgoing| Some((i, letter.to.get() as usize - 1, letter.bytes)).filter(|mail| mail.1 < COUNT);
        self.mail.extend(out.outgoing.into_iter().filter_map(to));
        self.mail.truncate(256);
        value
    }

    /// Writes leave before anything else is done.
    fn flush(&mut self, i: usize) {
        while let Some((bytes, last)) = self.replicas[i].next_delta(self.now) {
            self.replicas[i].sent(last);
            self.mail.extend((0..COUNT).filter(|&to| to != i).map(|to| (i, to, bytes.clone())));
        }
    }

    fn deliver(&mut self, from: usize, to: usize, bytes: &[u8]) {
        self.flush(to);
        self.call(to, |replica, now, out| replica.receive(now, (run_id(from), &name(from)), bytes, out));
    }

    fn act(&mut self, script: &mut Script<'_>) {
        let i = script.below(COUNT);
        match script.below(12) {
            0..4 => self.write(i, script),
            4 | 5 => {
                (0..COUNT).for_each(|i| self.flush(i));
                let count = script.below(16).min(self.mail.len());
                let mail: Vec<_> = self.mail.drain(..count).collect();
                mail.into_iter().for_each(|(from, to, bytes)| self.deliver(from, to, &bytes));
            }
            6 | 7 if !self.mail.is_empty() => {
                let (from, to, mut bytes) = self.mail.remove(script.below(256).min(self.mail.len() - 1));
                script.alter(&mut bytes);
                self.deliver(from, to, &bytes);
            }
            8 => {
                // The first eight bytes name the collection, and only its own messages reach a replica.
                let bytes = [&5u64.to_le_bytes(), script.part()].concat();
                self.deliver((i + 1) % COUNT, i, &bytes);
            }
            9 => {
                self.now = self.now + MS * script.number().min(100_000) as u32;
                for i in 0..COUNT {
                    self.flush(i);
                    if self.replicas[i].deadline().is_some_and(|at| at <= self.now) {
                        self.call(i, |replica, now, out| replica.tick(now, out));
                    }
                }
            }
            10 => self.restart(i, script),
            _ => _ = self.call(i, |replica, now, out| replica.exchange(now, None, out)),
        }
    }

    /// The replica is saved. Its file is damaged, and another run reads it.
    fn restart(&mut self, i: usize, script: &mut Script<'_>) {
        self.flush(i);
        let (now, mut records) = (self.now(), Vec::new());
        let choice = script.byte();
        if choice >= 192 {
            return self.restart_from_file(i, script);
        }
        let format = if choice.is_multiple_of(2) { FORMAT } else { 1 };
        if format == FORMAT {
            let mut journal = Journal::start(&mut self.replicas[i]);
            while journal.write(&mut self.replicas[i], now, &mut records) == Progress::Partial {}
        } else {
            // Format 1 has messages as they travel, behind the kind of the record, a time and a name.
            for (.., bytes) in self.mail.iter().filter(|mail| mail.1 == i).take(8) {
                let about: &[u8] = if messages::is_delta(bytes) {
                    b"\x03\0\0\0\0\0\0\0\0\x01\0n"
                } else {
                    b"\x02\0\0\0\0\0\0\0\0\0\0"
                };
                records.push([about, bytes].concat());
            }
        }
        let (mut replica, mut loader) = (self.replica(i), Loader::new(format));
        for record in &mut records {
            script.alter(record);
            loader.read(&mut replica, now, record);
        }
        loader.finish(&mut replica);
        self.replicas[i] = replica;
        self.meet();
    }

    /// The same with damage below the records: in the file's header, lengths and checksums.
    fn restart_from_file(&mut self, i: usize, script: &mut Script<'_>) {
        let (disk, now) = (Disk::new(1), self.now());
        let open = |replica: &mut Replica| {
            JournalFile::open(disk.directory(), "c", replica, now, (4 << 10, Default::default()))
        };
        let (mut file, _) = open(&mut self.replica(i)).expect("the disk is empty");
        let saved = RefCell::new(&mut self.replicas[i]);
        assert!(file.flush(&Source { lock: &|step| step(&mut saved.borrow_mut()), clock: &|| now }, true).is_none());
        drop(file);
        crate::files::damage(&disk, script);
        self.replicas[i] = self.replica(i);
        let _ = open(&mut self.replicas[i]);
        self.meet();
    }

    /// The application writes something. Every call may fail, and nothing changes then.
    fn write(&mut self, i: usize, script: &mut Script<'_>) {
        let (kind, what, key, number) = (self.kind, script.below(8), script.part(), script.number());
        let (value, life) = (script.part(), (what == 0).then_some(MS * number.min(5_000) as u32));
        let text = String::from_utf8_lossy(key);
        self.call(i, |replica, now, out| {
            let written = match (kind, what) {
                (Kind::Text, 0..=5) => replica.insert_text(now, number as usize, &text),
                (Kind::Text, _) => {
                    let end = (number as usize).saturating_add(value.len());
                    replica.delete_text(now, number as usize..end)
                }
                (_, 7) => {
                    let writes = [Write::new(key, Operation::DeleteAll), Write::new(value, Operation::Delete)];
                    replica.write_all(now, &writes, &mut Vec::new())
                }
                (Kind::Counter, _) => replica.add(now, key, (number as i64).wrapping_sub(100)),
                (_, 6) => replica.delete(now, key).map(Option::unwrap_or_default),
                (Kind::Map, _) => replica.put(now, key, value, life),
                _ => replica.insert(now, key, life),
            };
            if let Ok(seq) = written {
                replica.wait(now, seq, Copies::All, out);
            }
            if let Ok(text) = replica.text() {
                assert_eq!(text.read(0..text.len()).chars().count(), text.len());
            }
        });
    }
}
