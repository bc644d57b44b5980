//! Fetches and exchanges of logs, message by message, and what members of earlier releases send and understand.

use std::collections::VecDeque;

use bruit_proto::crdt::exchange::Exchange;
use bruit_proto::id::NodeName;
use bruit_proto::log::access::Access;
use bruit_proto::log::messages::{self, Fetch, Message, Page};
use bruit_proto::log::record::{Event, write_gap};
use bruit_proto::log::replica::{Log, Outcome, Settings};
use bruit_proto::time::Now;
use bruit_proto::wire::cursor::Writer as Bytes;

use super::*;
use crate::data::by_hand::{ID, MS, Output, Party, START, after, converse, hand, member, settle};

pub fn settings(id: u64) -> Settings {
    Settings {
        id: ID,
        writer: member(id).writer,
        name: member(id).name,
        patience: 100 * MS,
        compare_soon: 500 * MS,
        compare_every: 5_000 * MS,
        page: 400,
        pages: 3,
        span: 10,
        keep: Keep::ALL,
        is_ordered: false,
    }
}

/// A log with its store. Its broadcasts reach nobody unless the test passes them on.
pub struct Replica<S = FaultyStore> {
    pub log: Log,
    pub store: Arc<S>,
    /// The events that an observer was told of, and the member that each came from.
    observed: Vec<(Dot, Option<NodeName>)>,
    /// It does not know withheld events.
    is_old: bool,
}

impl Replica {
    pub fn new(id: u64) -> Replica {
        Replica::open(id, Rules::default(), Arc::default())
    }

    fn open(id: u64, rules: Rules, store: Arc<FaultyStore>) -> Replica {
        Replica::with(settings(id), rules, store)
    }
}

impl<S: Store> Replica<S> {
    pub fn with(settings: Settings, rules: Rules, store: Arc<S>) -> Self {
        let id = settings.writer.get();
        let log = Log::open_under(rules, settings, &*store, id << 40, id).unwrap();
        Replica { log, store, observed: Vec::new(), is_old: false }
    }

    /// Makes a call, and does the storage work that follows from it.
    pub fn call(&mut self, now: Now, call: impl FnOnce(&mut Log, &mut Outcome)) -> Output {
        let mut out = Outcome::default();
        call(&mut self.log, &mut out);
        while let Some(batch) = self.log.next_batch() {
            batch.write(&*self.store).unwrap();
            self.log.batch_stored(now, batch, &mut out);
            for (record, from) in out.written.take().iter().flat_map(|batch| batch.events()) {
                self.observed.push((Record::dot(record).unwrap(), from.cloned()));
            }
        }
        let mut jobs = VecDeque::from(std::mem::take(&mut out.jobs));
        while let Some(job) = jobs.pop_front() {
            self.log.done(now, job.run(ID, 400, &*self.store).unwrap(), &mut out);
            jobs.extend(out.jobs.drain(..));
        }
        Output { messages: out.outgoing.into_iter().map(|outgoing| outgoing.bytes).collect(), exchanged: out.exchanged }
    }

    /// Appends a batch. Returns its broadcasts, as the only peer would get them.
    pub fn append(&mut self, topics: &[&str]) -> Vec<Vec<u8>> {
        let events: Vec<(&str, &[u8])> = topics.iter().map(|&topic| (topic, &[7; 16][..])).collect();
        self.call(START, |log, _| _ = log.append_all(START.wall, &events));
        let next = || {
            let message = self.log.next_message()?;
            Some(self.log.addressed(&message).map_or(message, |mut addressed| addressed.remove(0).bytes))
        };
        std::iter::from_fn(next).collect()
    }

    fn exchange(&mut self, now: Now) -> (Option<u64>, Output) {
        let mut id = None;
        let output = self.call(now, |log, out| id = log.exchange(now, None, out));
        (id, output)
    }
}

impl<S: Store> Party for Replica<S> {
    fn id(&self) -> u64 {
        self.log.writer().get()
    }

    fn on_message(&mut self, now: Now, from: u64, bytes: &[u8]) -> Output {
        let (from, bytes) = (member(from), if self.is_old { without_withheld(bytes) } else { bytes.to_vec() });
        self.call(now, |log, out| log.receive(now, (from.run, &from.name), &bytes, out))
    }

    fn on_time(&mut self, now: Now) -> Output {
        self.call(now, |log, out| log.tick(now, out))
    }

    fn on_peer(&mut self, now: Now, peer: u64) -> Output {
        self.call(now, |log, out| log.set_peers(now, vec![member(peer)], out))
    }
}

/// A message as an earlier release reads it: withheld events are records of an unknown kind.
fn without_withheld(bytes: &[u8]) -> Vec<u8> {
    let disguised = |records: &[u8], mut to: Vec<u8>| {
        for record in messages::records(records) {
            let mut record = record.unwrap().to_vec();
            if matches!(Record::read(&record), Ok(Record::Withheld(_))) {
                record[0] = 200;
            }
            messages::add(&mut to, &record);
        }
        to
    };
    match Message::read(bytes) {
        Ok(Some(Message::Events(records))) => disguised(records, messages::events(ID)),
        Ok(Some(Message::Page(page))) => {
            messages::page(ID, &Page { records: &disguised(page.records, Vec::new()), is_dense: false, ..page })
        }
        _ => bytes.to_vec(),
    }
}

/// Every opening numbered its fetches from 1. The old one had all events, so its page had none, and the new one took the
/// events for lost, or for removed.
#[test]
fn a_late_page_for_the_previous_opening_is_ignored_by_the_next_one() {
    let [mut source, mut old, mut new] = [1, 2, 9].map(Replica::new);
    hand(START, 1, &mut old, &source.append(&["a"; 3]));
    let late = hand(START, 2, &mut source, &old.on_peer(START, 1).messages).messages;
    let fetch = new.on_peer(START, 1);
    hand(START, 1, &mut new, &late);
    assert_eq!((late.len(), new.log.counts().pages), (1, 0));
    converse(START, &mut new, &mut source, fetch);
    assert_eq!((new.log.is_complete(), events(&new.store).len()), (true, 3));
}

#[test]
fn an_exchange_makes_two_logs_equal_and_counts_the_events() {
    for (own, theirs) in [(0, 0), (0, 70), (1, 0), (90, 35)] {
        let [mut a, mut b] = [1, 2].map(Replica::new);
        settle(0, &mut a, &mut b);
        (0..own).for_each(|_| _ = a.append(&["a"]));
        (0..theirs).for_each(|_| _ = b.append(&["a"]));
        let (id, fetch) = a.exchange(after(30_000));
        let mut exchanged = converse(after(30_000), &mut a, &mut b, fetch);
        exchanged.extend(settle(30_000, &mut a, &mut b));
        let ended = exchanged.into_iter().find(|ended| ended.id == id).expect("it ends");
        let Exchange { member, received, sent, took, .. } = ended.result().unwrap();
        assert_eq!((&*member, received, sent), ("n2", theirs, own));
        assert!(took < 2_000 * MS, "{took:?}");
        assert_eq!((a.log.known(), events(&a.store).len() as u64), (b.log.known(), own + theirs));
    }
}

#[test]
fn an_exchange_brings_what_was_written_while_an_older_fetch_was_in_flight() {
    let [mut a, mut b] = [1, 2].map(Replica::new);
    let older = hand(START, 2, &mut a, &b.on_peer(START, 1).messages).messages;
    a.append(&["a"]);
    let (id, fetch) = b.exchange(after(1));
    assert!(hand(after(1), 1, &mut b, &older).exchanged.iter().all(|ended| ended.id != id));
    assert!(converse(after(1), &mut b, &mut a, fetch).iter().any(|ended| ended.id == id));
    assert_eq!(events(&b.store).len(), 1);
}

#[test]
fn an_observer_learns_where_each_event_came_from() {
    let [mut a, mut b, mut c] = [1, 2, 3].map(Replica::new);
    a.log.is_observed = true;
    a.append(&["a"]);
    let heard = b.append(&["a"; 2]);
    hand(START, 2, &mut a, &heard);
    // What it has missed comes from the member that it fetches from.
    hand(START, 2, &mut c, &[heard, b.append(&["a"; 3])].concat());
    settle(0, &mut a, &mut c);
    let (dots, sources): (Vec<Dot>, Vec<_>) = a.observed.iter().map(|(dot, from)| (*dot, from.as_deref())).unzip();
    assert_eq!(sources, [None, Some("n2"), Some("n2"), Some("n3"), Some("n3"), Some("n3")]);
    assert_eq!(dots, events(&a.store));
}

#[test]
fn a_request_with_the_highest_number_gets_its_pages() {
    let mut source = Replica::new(1);
    source.append(&["a"; 60]);
    let fetch = Fetch {
        number: u64::MAX,
        known: Default::default(),
        place: 0,
        takes_gap: false,
        holds_all: false,
        pages: u64::MAX,
    };
    let number = |bytes: &Vec<u8>| match Message::read(bytes) {
        Ok(Some(Message::Page(page))) => page.number,
        _ => panic!("a page answers"),
    };
    let pages = source.on_message(START, 2, &messages::fetch(ID, &fetch)).messages;
    assert_eq!(pages.iter().map(number).collect::<Vec<_>>(), [u64::MAX, 0, 1]);
}

/// A lying member says that a writer's first 2^61 events are gone. Then a record near them is damaged.
#[test]
fn a_damaged_record_beside_a_gap_of_any_size_is_examined_at_once() {
    let (liar, store) = (member(9).writer, Arc::new(FaultyStore::default()));
    let (mut gap, mut event) = (Vec::new(), Vec::new());
    write_gap(&mut Bytes(&mut gap), &[(Dot { writer: liar, seq: 1 }, 1 << 61)]);
    let dot = Dot { writer: liar, seq: (1 << 61) + 1 };
    Event {
        dot,
        created: 1,
        author: "n9",
        topic: "",
        back: 0,
        seen: Vec::new(),
        payload: b"",
        more: 0,
        lead: 0,
        tag: Default::default(),
    }
    .write(&mut Bytes(&mut event));
    store.append(5, &[&gap, &event, &event]).unwrap();
    store.damaged.lock().extend([5, 7]);
    let (mut damaged, mut other) = (Replica::open(1, Rules::default(), store), Replica::new(2));
    damaged.call(START, |log, out| [5, 7].into_iter().for_each(|position| _ = log.on_damage(position, out)));
    settle(0, &mut damaged, &mut other);
    // Nobody else has had these events.
    damaged.call(START, |log, out| assert_eq!([5, 7].map(|position| log.on_damage(position, out)), [Some(6), Some(8)]));
}

#[test]
fn a_member_of_an_earlier_release_keeps_up_with_one_that_has_access_rules() {
    let ([mut old, mut new], mut access) = ([1, 2].map(Replica::new), Access::default());
    access.limit("secret", "n2", "*").unwrap();
    new.log.limit_access(access);
    old.is_old = true;
    settle(0, &mut old, &mut new);
    for topic in ["open", "secret", "open", "open"].repeat(10) {
        hand(after(30_000), 2, &mut old, &new.append(&[topic]));
        hand(after(30_000), 1, &mut new, &old.append(&[topic]));
    }
    settle(30_000, &mut old, &mut new);
    let (events, missing) = kept(&old.store);
    // Of the 20 secrets it has written ten.
    assert_eq!((events.len(), missing, kept(&new.store).0.len()), (70, 0, 80));
    assert_eq!(old.log.known(), new.log.known());
}

/// An earlier release stores the events of a batch as they arrive. Their writer is gone, so the rest never does.
#[test]
fn members_agree_on_the_part_of_a_batch_that_an_earlier_release_shows() {
    let mut old = Replica::open(1, Rules::without(Some(Mutant::StoresPartOfBatch)), Arc::default());
    let (mut new, mut part) = (Replica::new(2), Replica::new(3).append(&["a"; 50]));
    part.pop();
    hand(START, 3, &mut old, &part);
    hand(START, 3, &mut new, &part);
    assert_eq!(events(&new.store), []);
    settle(0, &mut old, &mut new);
    assert!((1..50).contains(&events(&old.store).len()));
    assert_eq!(events(&new.store), events(&old.store));

    // Even without a checkpoint, recovery does not take that part for a torn batch.
    ["checkpoint", "index"].iter().for_each(|name| new.store.set(name, &[]).unwrap());
    let new = Replica::open(4, Rules::default(), new.store);
    assert_eq!((new.log.counts().rolled_back, events(&new.store)), (0, events(&old.store)));
}
