//! The records of a journal in memory, and its invariant: reloading it gives the state that the replica had at the last commit.

use std::collections::BTreeMap;

use bruit_proto::crdt::clock::Stamp;
use bruit_proto::crdt::entries::{FOREVER, Sibling, Value};
use bruit_proto::crdt::journal::{FORMAT, Journal, Loaded, Loader, Mutant, Progress};
use bruit_proto::crdt::knowledge::Knowledge;
use bruit_proto::crdt::replica::{Replica, Settings};
use bruit_proto::id::NodeName;
use bruit_proto::replication::version_vector::{Dot, Writer};
use bruit_proto::rng::Rng;
use bruit_proto::time::Now;

/// What has to survive a restart. Each value has its stamp, its member, and whether it has a TTL.
#[derive(Debug, Default, PartialEq)]
pub struct State {
    values: BTreeMap<(Vec<u8>, Dot), Kept>,
    known: Knowledge,
    attachment: Vec<u8>,
    text: String,
}

type Kept = (Value, Stamp, Option<NodeName>, bool);

impl State {
    pub fn of(replica: &Replica) -> State {
        let kept = |s: &Sibling| (s.value.clone(), s.stamp, replica.name(s.dot).cloned(), s.until < FOREVER);
        let entries = replica.entries().after(None);
        State {
            values: entries.flat_map(|e| e.siblings().map(|s| ((e.key.to_vec(), s.dot), kept(s)))).collect(),
            known: replica.known().clone(),
            attachment: replica.attachment().to_vec(),
            text: replica.text().map(|text| text.read(0..text.len())).unwrap_or_default(),
        }
    }
}

pub struct Records {
    pub records: Vec<Vec<u8>>,
    journal: Journal,
    /// A file that replaces this one with its first commit.
    rewrite: Option<(Journal, Vec<Vec<u8>>)>,
    is_committed: bool,
    committed: State,
    mutant: Option<Mutant>,
}

impl Records {
    /// Loads records of that format into a new replica, and resumes journaling as a node does.
    pub fn open(replica: &mut Replica, now: Now, format: u8, records: Vec<Vec<u8>>, mutant: Option<Mutant>) -> Records {
        let Loaded { mut journal, can_append, .. } = load(replica, now, format, &records, mutant);
        journal.mutate(mutant);
        let mut file =
            Records { records, journal, rewrite: None, is_committed: true, committed: State::of(replica), mutant };
        if !can_append {
            file.begin_rewrite(Journal::start(replica));
            file.flush(replica, now);
        }
        file
    }

    /// The flusher makes some progress. Then the records must give the state of the last commit.
    pub fn step(&mut self, replica: &mut Replica, now: Now, rng: &mut Rng) {
        match rng.below(8) {
            0 | 1 if self.is_committed => self.begin_rewrite(Journal::rewrite(replica)),
            2 => self.flush(replica, now),
            3 => replica.set_attachment(vec![7; rng.index(3)]),
            _ => self.write(replica, now),
        }
        if self.is_committed && !self.journal.is_behind(replica) {
            assert_eq!(State::of(replica), self.committed, "the journal has missed a change");
        }
        let mut reloaded = successor(replica.settings(), 2);
        let loaded = load(&mut reloaded, now, FORMAT, &self.records, self.mutant);
        assert_eq!(State::of(&reloaded), self.committed, "the reloaded state is not that of the last commit");
        assert!(!loaded.is_damaged);
    }

    /// As at a clean stop.
    pub fn flush(&mut self, replica: &mut Replica, now: Now) {
        while !self.is_committed || self.journal.is_behind(replica) {
            self.write(replica, now);
        }
    }

    fn begin_rewrite(&mut self, mut journal: Journal) {
        journal.mutate(self.mutant);
        (self.rewrite, self.is_committed) = (Some((journal, Vec::new())), false);
    }

    fn write(&mut self, replica: &mut Replica, now: Now) {
        let progress = match &mut self.rewrite {
            Some((journal, records)) => journal.write(replica, now, records),
            None => self.journal.write(replica, now, &mut self.records),
        };
        assert_ne!(progress, Progress::Overflow);
        self.is_committed = progress == Progress::Committed;
        if self.is_committed {
            self.committed = State::of(replica);
            if let Some(new) = self.rewrite.take() {
                (self.journal, self.records) = new;
            }
        }
    }
}

/// The empty replica of a member's next start.
pub fn successor(settings: &Settings, writer: u64) -> Replica {
    Replica::new(Settings { writer: Writer::new(writer).unwrap(), ..settings.clone() }, writer)
}

pub fn load(replica: &mut Replica, now: Now, format: u8, records: &[Vec<u8>], mutant: Option<Mutant>) -> Loaded {
    let mut loader = Loader::new(format);
    loader.mutate(mutant);
    records.iter().for_each(|record| loader.read(replica, now, record));
    loader.finish(replica)
}
