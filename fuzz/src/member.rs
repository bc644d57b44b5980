//! A whole member, [`Endpoint`], among others that have the cluster's key and send whatever they like. Strangers reach it, too.
//! Meanwhile its application goes on.
//!
//! Nothing of that may cause a panic, memory without a bound, or packets that others could not read.

use std::net::SocketAddr;

use bruit_core::config::Config;
use bruit_core::endpoint::{Endpoint, EndpointEvent, IncomingMessage, LinkId, Transmit};
use bruit_core::engine::{AnswerContent, Sending};
use bruit_core::id::{Epoch, Incarnation, RunId, Version};
use bruit_core::message::ToAll;
use bruit_core::time::{Duration, Instant, Now, Wall};
use bruit_core::wire::encryption::{Envelope, HEADER, Handshake, Limits, Sessions, sender_of};
use bruit_core::wire::frame::{
    Contact, Contacts, Entries, Frame, Frames, Gossip, Graft, Hold, Ihave, Item, ItemKind, Lane, Marks, Record, Runs,
    Spans, Traits, Way,
};
use bruit_core::wire::stream::{StreamReader, write_record};

use crate::decoders::visit;
use crate::script::Script;

const KEY: [u8; 32] = [7; 32];
const OTHERS: usize = 4;
const MEMBERS_MAX: usize = 12;

/// A member that lies. It follows the envelope's rules, because otherwise nothing that it says would count.
struct Liar {
    envelope: Envelope,
    sessions: Sessions,
    /// The handshake for its next datagram, and for its next record.
    owed: [Handshake; 2],
    link: Option<(LinkId, StreamReader)>,
}

struct World {
    now: Instant,
    endpoint: Endpoint,
    run: RunId,
    liars: Vec<Liar>,
    /// Messages that the application has yet to answer.
    messages: Vec<IncomingMessage>,
}

fn run_id(i: usize) -> RunId {
    RunId::new(0x1000 + i as u64).expect("above 0")
}

fn address(i: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, i as u8 + 1], 7000))
}

pub fn run(data: &[u8]) {
    let mut script = Script::new(data);
    let mut world = World::new(script.byte());
    for _ in 0..200 {
        if script.is_over() {
            break;
        }
        world.act(&mut script);
        world.poll();
    }
    let now = world.now();
    assert!(world.endpoint.members(now).members.len() <= MEMBERS_MAX);
}

/// Small numbers, and sometimes any.
fn config(choice: u8) -> Config {
    let mut config = Config::new();
    config.keys.push(KEY);
    config.seeds.push(address(1).to_string());
    let mut set = |key: &str, value: &str| config.set(key, value).expect("a valid value");
    set("name", "me");
    set("max_members", &MEMBERS_MAX.to_string());
    let is_partial = choice & 6 == 2;
    set("detector", if is_partial || choice & 1 == 0 { "swim" } else { "phi" });
    set("membership", if is_partial { "partial" } else { "full" });
    set("broadcast", if choice & 24 == 8 { "rumor" } else { "tree" });
    if choice & 96 == 32 && !is_partial {
        set("quorum", "me, p1, p2");
    }
    config
}

impl World {
    fn new(choice: u8) -> World {
        let mut now = Instant::from_nanos(1_000_000_000);
        let limits = Limits { max_sessions: 64, derive_rate: 1_000 };
        let start = Now { mono: now, wall: Wall(1_700_000_000_000) };
        let mut endpoint = Endpoint::new(&config(choice), address(0), start, [1; 32]).expect("a valid configuration");
        // The first datagram greets the seed.
        let run = loop {
            match endpoint.poll_transmit() {
                Some(Transmit::Datagram { bytes, .. }) => break sender_of(&bytes).expect("a sealed packet"),
                Some(_) => {}
                None => {
                    now = endpoint.poll_timeout().expect("it has a seed to greet").max(now);
                    endpoint.handle_timeout(Now { mono: now, ..start });
                }
            }
        };
        let liar = |i| {
            let envelope = Envelope::new("", &[KEY], run_id(i), [i as u8; 32], limits);
            Liar { sessions: envelope.sessions(), envelope, owed: Default::default(), link: None }
        };
        let liars = (1..=OTHERS).map(liar).collect();
        let mut world = World { now, endpoint, run, liars, messages: Vec::new() };
        for i in 1..OTHERS {
            let name = format!("p{i}");
            let mut frames = Vec::new();
            Frame::Record(record(i, &name)).write(&mut frames);
            // The second packet has the answer to its challenge.
            (0..2).for_each(|_| world.datagram(i - 1, &frames));
        }
        world
    }

    fn now(&self) -> Now {
        Now { mono: self.now, wall: Wall(1_700_000_000_000 + self.now.as_nanos() / 1_000_000) }
    }

    fn act(&mut self, script: &mut Script<'_>) {
        let now = self.now();
        match script.below(16) {
            0..4 => {
                let (by, frames) = (script.below(OTHERS), self.frames(script));
                self.datagram(by, &frames);
            }
            4..7 => {
                let (by, frames) = (script.below(OTHERS), self.frames(script));
                self.record(by, &frames);
            }
            7 => {
                let (from, mut bytes) = (address(script.below(8)), script.part().to_vec());
                self.endpoint.handle_datagram(now, from, &mut bytes);
            }
            8 => {
                let by = script.below(OTHERS);
                if let Some((link, _)) = &self.liars[by].link {
                    self.endpoint.handle_link_data(now, *link, &mut script.part().to_vec());
                }
            }
            9 => {
                if let Some((link, _)) = self.liars[script.below(OTHERS)].link.take() {
                    self.endpoint.handle_link_closed(now, link);
                }
            }
            10 | 11 => self.pass(Duration::from_millis(script.number().min(100_000))),
            _ => self.call(script),
        }
    }

    /// The application does something. Every call may fail, and nothing else may happen then.
    fn call(&mut self, script: &mut Script<'_>) {
        let now = self.now();
        let (to, topic, data) = (["p1", "p2", "p3", "me", "nobody"][script.below(5)], script.text(), script.part());
        let large = vec![7; data.len() << script.below(12)];
        let endpoint = &mut self.endpoint;
        match script.below(8) {
            0 => drop(endpoint.send(now, to, topic, &large, Sending::BestEffort)),
            1 => drop(endpoint.send(now, to, topic, &large, Sending::Receipt)),
            2 | 3 => {
                let how = ToAll { loopback: script.below(2) == 0, ordered: script.below(2) == 0 };
                drop(endpoint.broadcast(now, topic, &large, how));
            }
            4 => drop(endpoint.request(now, to, topic, data, Duration::from_millis(script.number().min(10_000)))),
            5 => {
                if let Some(message) = self.messages.pop() {
                    drop(endpoint.reply(now, &message, AnswerContent::Ok(&large)));
                }
            }
            6 => drop(endpoint.set_meta(now, &[(topic, Some(data)), ("gone", None)])),
            _ if script.below(16) == 0 => drop(endpoint.leave(now, Duration::from_secs(1))),
            _ => drop(endpoint.join(now, &[address(script.below(OTHERS + 2))])),
        }
    }

    /// Time passes, and the program calls the endpoint when it wants that.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        for _ in 0..100 {
            let Some(at) = self.endpoint.poll_timeout().filter(|at| *at <= end) else { break };
            self.now = self.now.max(at);
            let now = self.now();
            self.endpoint.handle_timeout(now);
            self.poll();
        }
        self.now = self.now.max(end);
    }

    fn datagram(&mut self, by: usize, frames: &[u8]) {
        let (now, liar) = (self.now(), &mut self.liars[by]);
        let mut bytes = [&[0; HEADER], frames].concat();
        let owed = std::mem::take(&mut liar.owed[0]);
        liar.envelope.seal_with(owed, Some(self.run), &mut bytes);
        self.endpoint.handle_datagram(now, address(by + 1), &mut bytes);
        self.poll();
    }

    fn record(&mut self, by: usize, frames: &[u8]) {
        let (now, liar) = (self.now(), &mut self.liars[by]);
        let from = SocketAddr::new(address(by + 1).ip(), 50_000);
        let (link, _) =
            liar.link.get_or_insert_with(|| (self.endpoint.handle_link_accepted(now, from), StreamReader::new()));
        let (mut bytes, mut stream) = ([&[0; HEADER], frames].concat(), Vec::new());
        let owed = std::mem::take(&mut liar.owed[1]);
        liar.envelope.seal_record_with(owed, Some(self.run), &mut bytes);
        write_record(&mut stream, &bytes);
        self.endpoint.handle_link_data(now, *link, &mut stream);
        self.poll();
    }

    /// Does what the endpoint wants, and reads what it sends.
    fn poll(&mut self) {
        let now = self.now();
        while let Some(event) = self.endpoint.poll_event(now) {
            if let EndpointEvent::Message(message) = event
                && self.messages.len() < 8
            {
                self.messages.push(message);
            }
        }
        while let Some(transmit) = self.endpoint.poll_transmit() {
            match transmit {
                Transmit::Datagram { to, mut bytes } => {
                    if let Some(liar) = (1..=OTHERS).find(|&i| address(i) == to).map(|i| &mut self.liars[i - 1]) {
                        let Liar { envelope, sessions, owed, .. } = liar;
                        if let Ok(opened) = envelope.open(sessions, now.mono, address(0), &mut bytes) {
                            check(opened.frames);
                            owed[0] = opened.reply;
                        }
                    }
                }
                Transmit::Connect { link, to } => match (1..=OTHERS).find(|&i| address(i) == to) {
                    Some(i) if self.liars[i - 1].link.is_none() => {
                        self.liars[i - 1].link = Some((link, StreamReader::new()));
                    }
                    _ => self.endpoint.handle_link_refused(now, link),
                },
                Transmit::Close { link } => {
                    let is_it = |liar: &&mut Liar| liar.link.as_ref().is_some_and(|(other, _)| *other == link);
                    self.liars.iter_mut().find(is_it).into_iter().for_each(|liar| liar.link = None);
                }
                _ => {}
            }
        }
        for Liar { envelope, sessions, owed, link } in &mut self.liars {
            let Some((link, reader)) = link else { continue };
            let mut bytes = self.endpoint.link_output(*link).to_vec();
            self.endpoint.handle_link_written(now, *link, bytes.len());
            let read = reader.push(&mut bytes, |record| {
                let opened = envelope.open_record(sessions, now.mono, (address(0), 0), record);
                opened.is_ok_and(|opened| {
                    check(opened.frames);
                    owed[1] = opened.reply;
                    true
                })
            });
            read.expect("the endpoint writes whole records");
        }
    }

    /// Some frames: of any bytes, or such as a member sends, with small numbers.
    fn frames(&self, script: &mut Script<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for _ in 0..=script.below(3) {
            if script.below(4) == 0 {
                bytes.extend(script.part());
                // Nobody would guess the numbers of runs.
                let at = script.short();
                if let Some(place) = bytes.get_mut(at..at + 8) {
                    place.copy_from_slice(&self.runs(script).get().to_le_bytes());
                }
            } else {
                self.plausible(script, &mut bytes);
            }
        }
        bytes
    }

    /// The member itself, another one, or somebody who is no member.
    fn runs(&self, script: &mut Script<'_>) -> RunId {
        match script.below(OTHERS + 3) {
            0 => self.run,
            i => run_id(i),
        }
    }

    fn plausible(&self, script: &mut Script<'_>, bytes: &mut Vec<u8>) {
        let (run, other, i) = (self.runs(script), self.runs(script), script.below(OTHERS + 3));
        let (a, b, flag) = (script.number(), script.number(), script.below(2) == 0);
        let (name, topic, data) = (format!("p{i}"), script.text(), script.part());
        let (incarnation, seq) = (Incarnation(a >> 2), a >> 2);
        let (mut runs, mut spans, mut marks, mut contacts) = <(Vec<u8>, Vec<u8>, Vec<u8>, Vec<u8>)>::default();
        Runs::push(&mut runs, other);
        Spans::push(&mut spans, seq.min(b >> 2), seq.max(b >> 2));
        Marks::push(&mut marks, other, seq);
        let node = Contact { run: other, addr: address(i) };
        Contacts::push(&mut contacts, node);
        let lane = Lane::ALL[script.below(5)];
        match script.below(32) {
            0 => Frame::Record(Record { epoch: Epoch(a >> 2), version: Version(b >> 2), ..record(i, &name) }),
            1 => Frame::Record(Record { run, incarnation, ..record(i, if flag { "me" } else { &name }) }),
            2 => Frame::Alive { run, incarnation },
            3 => Frame::Suspect { run, incarnation, accusers: Runs(&runs) },
            4 => Frame::Dead { run, incarnation, age: b },
            5 => Frame::Left { run, incarnation, age: b, signature: &[] },
            6 => Frame::Ping { seq: a, beat: b >> 2, fingerprint: a },
            7 => Frame::Ack { seq: a, beat: b >> 2, fingerprint: a },
            8 => Frame::PingReq { seq: a, target: run, addr: address(i) },
            9 => Frame::State { run, base: Version(seq), to: Version(b >> 2), reset: flag, entries: Entries(&[]) },
            10 => Frame::StatePull { run, have: Version(seq) },
            11 => Frame::Stalled { run, left: a },
            12 => Frame::Forget { run, incarnation, left: b },
            13 => Frame::Want { runs: Runs(&runs) },
            14 => Frame::OverlayJoin,
            15 => Frame::ForwardJoin { ttl: a as u32, node },
            16 => Frame::Neighbor { urgent: flag, record: None },
            17 => Frame::NeighborReply { accepted: flag, record: None },
            18 => Frame::Disconnect { instead: flag.then_some(node) },
            19 => Frame::Shuffle { ttl: a as u32, node, contacts: Contacts(&contacts) },
            20 | 21 => Frame::Gossip(Gossip {
                origin: run,
                seq: seq.max(1),
                hops: b as u32,
                age: b,
                way: Way { repair: flag, own: i == 0, lot: i == 1 || i == 2, ring: i == 2 },
                topic,
                data,
                after: (b >> 2).min(seq.saturating_sub(1)),
                terms: &[],
                by: flag.then_some((&name, Epoch(1))),
            }),
            22 => Frame::Ihave(Ihave {
                origin: run,
                first: seq.min(b >> 2),
                last: seq.max(b >> 2),
                hops: a as u32,
                own: flag,
            }),
            23 => Frame::Graft(Graft { origin: run, grow: flag, own: i == 0, here: b, spans: Spans(&spans) }),
            24 => Frame::Vector { ask: flag, neighbour: i == 0, marks: Marks(&marks) },
            25 => Frame::Gone { origin: run, upto: seq, before: flag, age: b },
            26 => Frame::ItemAck { lane, series: 1, upto: seq, room: b },
            27 => Frame::Topic { hold: [Hold::Free, Hold::Held, Hold::Ask][script.below(3)], topic },
            _ => Frame::Item(Item {
                lane,
                series: 1 + u64::from(i == 0),
                seq: seq.max(1),
                behind: b.min(seq),
                kind: ItemKind(script.below(14) as u32),
                id: b,
                status: u32::from(flag),
                rest: script.number(),
                after: script.number() >> 2,
                topic,
                data,
            }),
        }
        .write(bytes);
    }
}

/// Packets of the endpoint are those that others can read.
fn check(frames: &[u8]) {
    Frames::parse(frames).expect("the endpoint writes what others can read").for_each(|frame| _ = visit(&frame));
}

/// The first record of the member with that number.
pub fn record(i: usize, name: &str) -> Record<'_> {
    Record {
        name,
        run: run_id(i),
        epoch: Epoch(1),
        incarnation: Incarnation(0),
        addr: address(i),
        protocol: 2,
        traits: Traits::default(),
        app_version: 0,
        version: Version(0),
        age: 0,
        state: Entries(&[]),
    }
}
