//! Passes messages between two replicas at once and without loss, so that a test can hold back exactly the ones that it wants.

use bruit_proto::crdt::exchange::Ended;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{Kind, Outcome, Replica, ReplicaPeer, Settings};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::time::{Duration, Instant, Now, Wall};

pub const ID: CollectionId = CollectionId(5);
pub const MS: Duration = Duration::from_millis(1);
pub const START: Now = Now { mono: Instant::ZERO, wall: Wall(1_700_000_000_000) };

/// The default size of a page, and one with which a few keys need many pages.
pub const PAGE: usize = 48 << 10;
pub const SMALL_PAGE: usize = 80;

pub fn after(millis: u64) -> Now {
    Now { mono: START.mono + Duration::from_millis(millis), wall: Wall(START.wall.0 + millis) }
}

/// The member `n{id}`, whose run and writer have that number too.
pub fn member(id: u64) -> ReplicaPeer {
    let name = NodeName::new(&format!("n{id}")).unwrap();
    ReplicaPeer { name, run: RunId::new(id).unwrap(), writer: Writer::new(id).unwrap(), is_live: true }
}

pub fn settings(kind: Kind, id: u64, page: usize) -> Settings {
    let ReplicaPeer { name, writer, .. } = member(id);
    Settings {
        id: ID,
        kind,
        writer,
        name,
        window: Duration::ZERO,
        bytes_max: 1 << 30,
        own_bytes_max: 0,
        patience: 100 * MS,
        compare_soon: 500 * MS,
        compare_every: 10_000 * MS,
        page,
        range: if page == SMALL_PAGE { 2 } else { 64 },
    }
}

pub fn replica(kind: Kind, id: u64, page: usize) -> Replica {
    Replica::new(settings(kind, id, page), id)
}

/// Takes a replica's unsent writes.
pub fn deltas(now: Now, replica: &mut Replica) -> Vec<Vec<u8>> {
    let next = || replica.next_delta(now.mono).inspect(|&(_, last)| _ = replica.sent(last)).map(|(delta, _)| delta);
    std::iter::from_fn(next).collect()
}

/// The result of one call.
#[derive(Default)]
pub struct Output {
    pub messages: Vec<Vec<u8>>,
    pub exchanged: Vec<Ended>,
}

/// The replica of a collection or a log.
pub trait Party {
    fn id(&self) -> u64;
    fn on_message(&mut self, now: Now, from: u64, bytes: &[u8]) -> Output;
    fn on_time(&mut self, now: Now) -> Output;
    /// That member is the only other replica.
    fn on_peer(&mut self, now: Now, peer: u64) -> Output;
}

impl Party for Replica {
    fn id(&self) -> u64 {
        self.writer().get()
    }

    fn on_message(&mut self, now: Now, from: u64, bytes: &[u8]) -> Output {
        let from = member(from);
        call(self, |replica, out| replica.receive(now, (from.run, &from.name), bytes, out))
    }

    fn on_time(&mut self, now: Now) -> Output {
        let mut messages = deltas(now, self);
        let output = call(self, |replica, out| replica.tick(now, out));
        messages.extend(output.messages);
        Output { messages, ..output }
    }

    fn on_peer(&mut self, now: Now, peer: u64) -> Output {
        call(self, |replica, out| replica.set_peers(now, vec![member(peer)], out))
    }
}

pub fn call(replica: &mut Replica, call: impl FnOnce(&mut Replica, &mut Outcome)) -> Output {
    let mut out = Outcome::default();
    call(replica, &mut out);
    Output { messages: out.outgoing.into_iter().map(|outgoing| outgoing.bytes).collect(), exchanged: out.exchanged }
}

pub fn hand(now: Now, from: u64, to: &mut dyn Party, messages: &[Vec<u8>]) -> Output {
    let mut all = Output::default();
    for output in messages.iter().map(|bytes| to.on_message(now, from, bytes)) {
        all.messages.extend(output.messages);
        all.exchanged.extend(output.exchanged);
    }
    all
}

/// Passes the output of `a` to `b`, and the replies back and forth until there are none. Returns the exchanges that have ended.
pub fn converse(now: Now, a: &mut dyn Party, b: &mut dyn Party, output: Output) -> Vec<Ended> {
    let Output { mut messages, mut exchanged } = output;
    while !messages.is_empty() {
        let replies = hand(now, a.id(), b, &messages);
        let next = hand(now, b.id(), a, &replies.messages);
        exchanged.extend(replies.exchanged.into_iter().chain(next.exchanged));
        messages = next.messages;
    }
    exchanged
}

/// Introduces two replicas, and lets them talk for half a minute from that time in milliseconds.
pub fn settle(from: u64, a: &mut dyn Party, b: &mut dyn Party) -> Vec<Ended> {
    let [of_a, of_b] = [a.on_peer(after(from), b.id()), b.on_peer(after(from), a.id())];
    let mut exchanged = converse(after(from), a, b, of_a);
    exchanged.extend(converse(after(from), b, a, of_b));
    for now in (from..from + 30_000).step_by(50).map(after) {
        let output = a.on_time(now);
        exchanged.extend(converse(now, a, b, output));
        let output = b.on_time(now);
        exchanged.extend(converse(now, b, a, output));
    }
    exchanged
}
