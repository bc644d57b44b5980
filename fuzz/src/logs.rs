//! Members that keep an event log. What they send each other is altered.
//!
//! A member that lies can add any events. It must not cause a panic at the others, or endless work, or a record in their stores that
//! cannot be read.

use std::collections::VecDeque;
use std::sync::Arc;

use bruit_core::crdt::messages::CollectionId;
use bruit_core::crdt::replica::{Outgoing, ReplicaPeer};
use bruit_core::id::{NodeName, RunId};
use bruit_core::log::access::Access;
use bruit_core::log::reader::Reader;
use bruit_core::log::record::Record;
use bruit_core::log::replica::{Log, Outcome, Settings};
use bruit_core::log::retention::Keep;
use bruit_core::log::store::{Found, Store};
use bruit_core::replication::version_vector::Writer;
use bruit_core::runtime::store::memory::Memory;
use bruit_core::time::{Duration, Instant, Now, Wall};

use crate::script::Script;

const ID: CollectionId = CollectionId(7);
const COUNT: usize = 3;
const MS: Duration = Duration::from_millis(1);

struct Member {
    log: Log,
    store: Arc<Memory>,
}

struct World {
    now: Instant,
    keep: Keep,
    is_limited: bool,
    members: Vec<Member>,
    opened: u64,
    /// From whom, to whom.
    mail: Vec<(usize, usize, Vec<u8>)>,
}

fn name(i: usize) -> NodeName {
    NodeName::new(&format!("n{i}")).expect("a valid name")
}

fn run_id(i: usize) -> RunId {
    RunId::new(1 + i as u64).expect("above 0")
}

pub fn run(data: &[u8]) {
    let mut script = Script::new(data);
    let keep = match script.below(4) {
        0 | 1 => Keep::ALL,
        2 => Keep { events: 8, time: 10_000 * MS, ..Keep::ALL },
        _ => Keep { of_topic: 2, of_member: 5, ..Keep::ALL },
    };
    let (now, is_limited) = (Instant::from_nanos(1_000_000_000), script.below(4) == 0);
    let mut world = World { now, keep, is_limited, members: Vec::new(), opened: 0, mail: Vec::new() };
    for _ in 0..COUNT {
        let member = world.open(Arc::default());
        world.members.push(member);
    }
    world.meet();
    for _ in 0..300 {
        if script.is_over() {
            break;
        }
        world.act(&mut script);
    }
    for Member { log, store } in &world.members {
        for is_ordered in [false, true] {
            let mut reader = Reader::new(log, "", None, is_ordered);
            while reader.fill(&log.extent(), &**store) == Ok(None) && reader.pop().is_some() {}
        }
        let read = &mut |position, found: Found<'_>| {
            let Found::Record(record) = found else { panic!("record {position} is damaged") };
            Record::read(record).expect("a log keeps what it can read");
            true
        };
        store.read(0, read).expect("memory does not fail");
    }
}

impl World {
    fn now(&self) -> Now {
        Now { mono: self.now, wall: Wall(1_700_000_000_000 + self.now.as_nanos() / 1_000_000) }
    }

    fn open(&mut self, store: Arc<Memory>) -> Member {
        self.opened += 1;
        let settings = Settings {
            id: ID,
            writer: Writer::new(self.opened).expect("above 0"),
            name: name(self.members.len() % COUNT),
            patience: 100 * MS,
            compare_soon: 500 * MS,
            compare_every: 5_000 * MS,
            page: 200,
            pages: self.opened % 4,
            span: 4,
            keep: self.keep,
            is_ordered: false,
        };
        let mut log = Log::open(settings, &*store, 1 + 1_000 * self.opened, self.opened).expect("memory does not fail");
        let mut access = Access::default();
        if self.is_limited {
            access.limit("secret", "n0, n1", "n0").expect("a valid rule");
        }
        log.limit_access(access);
        Member { log, store }
    }

    fn meet(&mut self) {
        let peer = |(i, member): (usize, &Member)| ReplicaPeer {
            name: name(i),
            run: run_id(i),
            writer: member.log.writer(),
            is_live: true,
        };
        let peers: Vec<ReplicaPeer> = self.members.iter().enumerate().map(peer).collect();
        for i in 0..COUNT {
            let others = peers.iter().filter(|peer| peer.run != run_id(i)).cloned().collect();
            self.call(i, |log, now, out| log.set_peers(now, others, out));
        }
    }

    /// Does something with a member's log, and then all that follows from it at this member.
    fn call(&mut self, i: usize, f: impl FnOnce(&mut Log, Now, &mut Outcome)) {
        let (now, mut out) = (self.now(), Outcome::default());
        let Member { log, store } = &mut self.members[i];
        f(log, now, &mut out);
        while let Some(batch) = log.next_batch() {
            batch.write(&**store).expect("memory does not fail");
            log.batch_stored(now, batch, &mut out);
        }
        log.tidy(now, &mut out);
        let mut outgoing = std::mem::take(&mut out.outgoing);
        while let Some(message) = log.next_message() {
            log.sent(&message);
            match log.addressed(&message) {
                Some(addressed) => outgoing.extend(addressed),
                None => self.mail.extend((0..COUNT).filter(|&to| to != i).map(|to| (i, to, message.clone()))),
            }
        }
        let mut jobs = VecDeque::from(out.jobs);
        for turn in 0.. {
            let Some(job) = jobs.pop_front() else { break };
            assert!(turn < 10_000, "one message leads to jobs without an end");
            let (done, mut out) = (job.run(ID, 200, &**store).expect("memory does not fail"), Outcome::default());
            log.done(now, done, &mut out);
            outgoing.extend(out.outgoing);
            jobs.extend(out.jobs);
        }
        let to = |letter: Outgoing| Some((i, letter.to.get() as usize - 1, letter.bytes)).filter(|mail| mail.1 < COUNT);
        self.mail.extend(outgoing.into_iter().filter_map(to));
        self.mail.truncate(256);
    }

    fn deliver(&mut self, from: usize, to: usize, bytes: &[u8]) {
        self.call(to, |log, now, out| {
            log.ask_ahead(run_id(from), bytes, out);
            log.receive(now, (run_id(from), &name(from)), bytes, out);
        });
    }

    fn act(&mut self, script: &mut Script<'_>) {
        let i = script.below(COUNT);
        match script.below(12) {
            0..4 => {
                let (topic, payload) = (["", "paid", "secret", script.text()][script.below(4)], script.part());
                self.call(i, |log, now, _| {
                    if log.check(&[(topic, payload)]).is_ok() {
                        log.append_all(now.wall, &[(topic, payload); 3][..=payload.len() % 3]);
                    }
                });
            }
            4 | 5 => {
                let count = script.below(16).min(self.mail.len());
                let mail: Vec<_> = self.mail.drain(..count).collect();
                mail.into_iter().for_each(|(from, to, bytes)| self.deliver(from, to, &bytes));
            }
            6..9 if !self.mail.is_empty() => {
                let (from, to, mut bytes) = self.mail.remove(script.below(256).min(self.mail.len() - 1));
                script.alter(&mut bytes);
                self.deliver(from, to, &bytes);
            }
            9 => {
                // The first eight bytes name the log, and only its own messages reach it.
                let bytes = [&ID.0.to_le_bytes(), script.part()].concat();
                self.deliver((i + 1) % COUNT, i, &bytes);
            }
            10 => {
                self.now = self.now + MS * script.number().min(100_000) as u32;
                for i in 0..COUNT {
                    if self.members[i].log.deadline().is_some_and(|at| at <= self.now) {
                        self.call(i, |log, now, out| log.tick(now, out));
                    }
                }
            }
            _ => {
                // Another run opens the store.
                let store = self.members[i].store.clone();
                self.members[i] = self.open(store);
                self.meet();
            }
        }
    }
}
