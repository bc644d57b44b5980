//! Three voters and a client, which send each other messages about locks and agreed keys. Somebody among them lies.
//!
//! Voters that lie can break every promise about locks. They must not cause a panic, endless talk, or memory without a bound.

use bruit_core::consensus::client::Client;
use bruit_core::consensus::group::{Cx, Group, Say};
use bruit_core::consensus::mutants::Rules;
use bruit_core::consensus::raft::Timing;
use bruit_core::id::{Epoch, NodeName, RunId};
use bruit_core::outbox::Agreed;
use bruit_core::rng::Rng;
use bruit_core::time::{Duration, Instant};
use bruit_core::wire::agreement::{Act, Compare, Condition, Expiry, Lookup, Reply, Request, Settings, Test, Write};
use bruit_core::wire::cursor::{Reader, Writer};
use bruit_core::wire::quorum::{Message, Voter};

use crate::script::Script;

const TIMING: Timing = Timing { heartbeat: Duration::from_millis(100), election: Duration::from_millis(500) };
const SEATS: usize = 3;

struct World {
    now: Instant,
    rng: Rng,
    groups: Vec<Group>,
    client: Client,
    claims: Vec<u64>,
    /// What is on its way: from whom, to whom.
    mail: Vec<(RunId, RunId, Say)>,
}

fn run_id(i: usize) -> RunId {
    RunId::new(1 + i as u64).expect("above 0")
}

fn voter(i: usize) -> Voter {
    Voter { seat: NodeName::new(&format!("s{i}")).expect("a valid name"), run: run_id(i), epoch: Epoch(1), version: 3 }
}

pub fn run(data: &[u8]) {
    let mut script = Script::new(data);
    let mut world = World::new();
    if script.below(4) > 0 {
        world.settle(3_000);
    }
    for _ in 0..300 {
        if script.is_over() {
            break;
        }
        world.act(&mut script);
        for (what, load, most) in world.groups.iter().flat_map(Group::loads) {
            assert!(load <= most, "{what}: {load} of {most}");
        }
    }
}

impl World {
    fn new() -> World {
        let (now, mut rng, mut out) = (Instant::from_nanos(1 << 42), Rng::new(1), Vec::new());
        let mut cx = Cx { now, clock: 1_000_000, rng: &mut rng, timing: TIMING, out: &mut out };
        let seats: Vec<NodeName> = (0..SEATS).map(|i| voter(i).seat).collect();
        let settings = Settings { lease_ms: 2_000, max_keys: 1 << 20, max_bytes: 1 << 30, max_history: 4096 };
        let mut group = |i| Group::new(&mut cx, voter(i), seats.clone(), settings, Rules::without(None));
        let mut groups: Vec<Group> = (0..SEATS).map(&mut group).collect();
        groups.iter_mut().for_each(|group| group.on_holders(now, (0..SEATS).map(voter)));
        let mut client = Client::new(run_id(SEATS), NodeName::new("m").expect("a valid name"), Rules::without(None));
        client.on_voters(now, (0..SEATS).map(run_id));
        World { now, rng, groups, client, claims: Vec::new(), mail: Vec::new() }
    }

    /// A voter or, behind the last one, the client does something.
    fn turn(&mut self, i: usize, act: impl FnOnce(Option<&mut Group>, &mut Client, &mut Cx<'_>, &mut Vec<Agreed>)) {
        let (mut out, mut events) = (Vec::new(), Vec::new());
        let clock = 1_000_000 + (self.now.as_nanos() >> 30) as u32;
        let mut cx = Cx { now: self.now, clock, rng: &mut self.rng, timing: TIMING, out: &mut out };
        act(self.groups.get_mut(i), &mut self.client, &mut cx, &mut events);
        if i == SEATS {
            self.client.flush(&mut cx, &mut events);
        }
        self.mail.extend(out.into_iter().map(|(to, say)| (run_id(i), to, say)));
        // A network loses what does not fit.
        self.mail.truncate(256);
    }

    /// Nobody lies for a while.
    fn settle(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while self.now < end {
            let mut delivered = 0;
            while !self.mail.is_empty() {
                let (from, to, say) = self.mail.remove(0);
                delivered += 1;
                assert!(delivered < 20_000, "they answer each other for ever: {say:?}");
                self.deliver(from, to, say);
            }
            self.pass(50);
        }
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        for i in 0..=SEATS {
            self.turn(i, |group, _, cx, _| {
                if let Some(group) = group.filter(|group| group.deadline(TIMING) <= cx.now) {
                    group.tick(cx);
                }
            });
        }
    }

    fn deliver(&mut self, from: RunId, to: RunId, say: Say) {
        self.turn(to.get() as usize - 1, |group, client, cx, events| match (say, group) {
            (Say::Raft(message), Some(group)) => group.on_message(cx, from, message),
            (Say::Request(request), Some(group)) => group.on_request(cx, from, request),
            (Say::Reply(reply), Some(group)) => group.on_reply(cx, from, reply),
            (Say::Reply(reply), None) => client.on_reply(cx.now, from, reply, events),
            _ => {}
        });
    }

    fn act(&mut self, script: &mut Script<'_>) {
        match script.below(12) {
            0..3 => {
                let count = script.below(16).min(self.mail.len());
                let mail: Vec<_> = self.mail.drain(..count).collect();
                mail.into_iter().for_each(|(from, to, say)| self.deliver(from, to, say));
            }
            3..6 if !self.mail.is_empty() => {
                let (from, to, say) = self.mail.remove(script.below(256).min(self.mail.len() - 1));
                let mut bytes = written(&say);
                script.alter(&mut bytes);
                // Somebody else may have sent it.
                let from = if script.below(4) == 0 { run_id(script.below(SEATS + 2)) } else { from };
                read(&say, &bytes).into_iter().for_each(|say| self.deliver(from, to, say));
            }
            6 => {
                let (from, to, bytes) = (run_id(script.below(SEATS + 2)), run_id(script.below(SEATS)), script.part());
                if let Ok(Some(message)) = Message::read(&mut Reader::new(bytes)) {
                    self.deliver(from, to, Say::Raft(message));
                }
            }
            7 => self.pass(script.number().min(20_000)),
            8 => self.settle(200),
            9 => {
                let (i, dead) = (script.below(SEATS), run_id(script.below(SEATS + 1)));
                self.turn(i, |group, _, cx, _| group.into_iter().for_each(|group| group.on_exit(cx, dead)));
            }
            _ => self.ask(script),
        }
    }

    /// The client wants something.
    fn ask(&mut self, script: &mut Script<'_>) {
        let (key, what) = ([b"k", script.part()].concat().into(), script.below(12));
        let (a, b) = (script.number(), script.part());
        let claim = self.claims.get(script.below(8)).copied().unwrap_or(a);
        let mut made = None;
        self.turn(SEATS, |_, client, cx, _| match what {
            0..3 => made = Some(client.claim(cx.now, &key, (a as u32).max(1), b.len() as u32, a & 1 == 0)),
            3 => drop(client.release(cx.now, claim)),
            4 => drop(client.hand_over(cx.now, claim, voter(0).seat)),
            5 => client.watch(cx.now, &key),
            8 => _ = client.look_up(cx.now, Lookup::Changes { prefix: key, after: a }),
            9 => _ = client.look_up(cx.now, if a & 1 == 0 { Lookup::Key(key) } else { Lookup::Claims { after: key } }),
            10 => {
                made = Some(
                    client.submit_claim(cx.now, Act::Claim { key, permits: 1, priority: 0, waits: true, delay_ms: a }),
                )
            }
            11 => {
                let conditions = vec![Condition { key: key.clone(), test: Test::Version(Compare::NotEqual, a) }];
                let expiry = Some(if b.is_empty() { Expiry::Session } else { Expiry::AfterMs(a) });
                client.transact(cx.now, conditions, vec![Write { key, expected: None, value: Some(b.into()), expiry }]);
            }
            _ => {
                let write = Write {
                    key,
                    expected: (a > 9).then_some(a),
                    value: (!b.is_empty()).then(|| b.into()),
                    expiry: None,
                };
                client.write(cx.now, vec![write]);
            }
        });
        self.claims.extend(made);
    }
}

fn written(say: &Say) -> Vec<u8> {
    let mut bytes = Vec::new();
    let w = &mut Writer(&mut bytes);
    match say {
        Say::Raft(message) => message.write(w),
        Say::Request(request) => request.write(w),
        Say::Reply(reply) => reply.write(w),
    }
    bytes
}

/// Reads a message of the same kind.
fn read(like: &Say, bytes: &[u8]) -> Option<Say> {
    let r = &mut Reader::new(bytes);
    match like {
        Say::Raft(_) => Message::read(r).ok()?.map(Say::Raft),
        Say::Request(_) => Request::read(r).ok().map(Say::Request),
        Say::Reply(_) => Reply::read(r).ok().map(Say::Reply),
    }
}
