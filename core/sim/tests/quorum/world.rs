//! Voters and members in a small world: virtual time, clocks of different rates, a network that loses, repeats and reorders,
//! processes that are stopped, killed and replaced.
//!
//! The members take locks, semaphores and keys at random. What they see is checked at every step:
//! - a key never has more valid holders than permits, by the holders' own clocks;
//! - a resource that remembers the highest fence never refuses a valid holder;
//! - reads and writes of a key can be put in one order that agrees with the time at which they were done (linearizability).
//!   Versions are that order: whatever begins after something has ended has a higher one;
//! - voters with the same log position have the same state.

use std::collections::BTreeMap;

use bruit_proto::consensus::client::Client;
use bruit_proto::consensus::group::{Cx, Group, Say};
use bruit_proto::consensus::machine::snapshot::Encoder;
use bruit_proto::consensus::machine::write_voters;
use bruit_proto::consensus::mutants::{Mutant, Rules};
use bruit_proto::consensus::raft::Timing;
use bruit_proto::id::{Epoch, NodeName, RunId};
use bruit_proto::outbox::Agreed;
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::agreement::{Answer, Bytes, Reply, Request, Settings, Write};
use bruit_proto::wire::cursor::{Reader, Writer};
use bruit_proto::wire::quorum::{Generation, Index, Message, Roster, Voter};

pub const TIMING: Timing = Timing { heartbeat: Duration::from_millis(100), election: Duration::from_millis(500) };
pub const LEASE: Duration = Duration::from_secs(2);

use super::Check;

pub struct Node {
    pub name: NodeName,
    pub group: Option<Group>,
    pub client: Client,
    rng: Rng,
    /// Its clock: where it began, and how many of its milliseconds a second has.
    began: u64,
    rate: u64,
    /// It is not scheduled until then.
    pub paused: Instant,
    pub claims: BTreeMap<u64, Claimed>,
    acts: BTreeMap<u64, Writing>,
    reads: Vec<Reading>,
}

#[derive(Clone, Debug)]
pub struct Claimed {
    pub key: &'static str,
    pub fence: Option<u64>,
    /// When it is given back, or given up.
    until: Instant,
}

#[derive(Clone, Debug)]
struct Writing {
    key: &'static str,
    value: u64,
    floor: (u32, u64),
}

#[derive(Clone, Debug)]
struct Reading {
    key: &'static str,
    /// By the reader's clock.
    since: Instant,
    floor: (u32, u64),
}

struct Mail {
    from: RunId,
    to: RunId,
    say: Say,
}

pub struct World {
    pub now: Instant,
    pub rng: Rng,
    pub nodes: BTreeMap<RunId, Node>,
    /// The process of each seat, and whether it runs.
    pub seats: Vec<(Voter, bool)>,
    /// How many of them vote in the first generation.
    first: usize,
    /// What all members know of the seats.
    pub roster: Roster,
    mail: BTreeMap<(Instant, u64), Mail>,
    sent: u64,
    pub loss: u64,
    /// Messages to that run take so much longer.
    pub slow: Option<(RunId, Duration)>,
    /// One message in so many also comes with changed bytes, as from a voter that lies.
    pub lies: u64,
    /// Nobody hears that run, and it hears everybody.
    pub mute: Option<RunId>,
    /// Runs on the other side of a partition.
    pub cut: Vec<RunId>,
    /// Runs that cannot reach each other, though others reach both.
    pub apart: Vec<[RunId; 2]>,
    pub replaced: Vec<RunId>,
    pub mutant: Option<Mutant>,
    next_run: u64,
    values: u64,
    steps: (u64, u64),
    pub total: u64,
    /// How far all wall clocks are ahead, or behind.
    pub wall: i64,
    /// Lease margins are for clocks like these.
    pub rates: (u64, u64),
    // --- what is known to have happened ---
    pub generation: u32,
    /// The highest version of each key that a finished read or write has seen.
    floors: BTreeMap<&'static str, u64>,
    versions: BTreeMap<u64, u64>,
    resources: BTreeMap<&'static str, u64>,
    states: BTreeMap<(Generation, Index), u64>,
    pub granted: u64,
    pub written: u64,
    pub read: u64,
    pub lost: u64,
    /// What became of releases.
    pub released: Vec<Option<Answer>>,
}

pub const LOCKS: [&str; 2] = ["lock/a", "lock/b"];
pub const SEMAPHORE: &str = "semaphore";
const REGISTERS: [&str; 2] = ["register/a", "register/b"];
const PREFIX: &str = "register/";

pub fn bytes(text: &str) -> Bytes {
    text.as_bytes().into()
}

impl World {
    pub fn new(seed: u64, seats: usize, members: usize, mutant: Option<Mutant>) -> World {
        World::with_spares(seed, seats, 0, members, mutant)
    }

    /// With processes that vote only if the seats change.
    pub fn with_spares(seed: u64, first: usize, spares: usize, members: usize, mutant: Option<Mutant>) -> World {
        let seats = first + spares;
        let mut world = World {
            now: Instant::from_nanos(1_000_000_000),
            rng: Rng::new(seed),
            nodes: BTreeMap::new(),
            seats: Vec::new(),
            first,
            roster: Roster::default(),
            mail: BTreeMap::new(),
            sent: 0,
            loss: 0,
            slow: None,
            lies: 0,
            mute: None,
            cut: Vec::new(),
            apart: Vec::new(),
            replaced: Vec::new(),
            mutant,
            next_run: 0,
            values: 0,
            steps: (0, 0),
            total: 0,
            wall: 0,
            rates: (950, 1050),
            generation: 0,
            floors: BTreeMap::new(),
            versions: BTreeMap::new(),
            resources: BTreeMap::new(),
            states: BTreeMap::new(),
            granted: 0,
            written: 0,
            read: 0,
            lost: 0,
            released: Vec::new(),
        };
        for seat in 0..seats {
            let seat = NodeName::new(&format!("s{seat}")).unwrap();
            let run = RunId::new(u64::MAX).unwrap();
            world.seats.push((Voter { seat, run, epoch: Epoch(0), version: 3 }, false));
        }
        (0..seats).for_each(|seat| world.start(seat));
        (0..members).for_each(|_| _ = world.join());
        world
    }

    fn node(&mut self, name: NodeName, group: Option<Group>) -> Node {
        let run = RunId::new(self.next_run).unwrap();
        let (slow, quick) = self.rates;
        Node {
            client: Client::new(run, name.clone(), Rules::without(self.mutant)),
            name,
            group,
            rng: Rng::new(self.rng.next_u64()),
            began: (1 << 42) + self.rng.below(1 << 40),
            rate: slow + self.rng.below(quick - slow + 1),
            paused: self.now,
            claims: BTreeMap::new(),
            acts: BTreeMap::new(),
            reads: Vec::new(),
        }
    }

    /// A member without a seat.
    pub fn join(&mut self) -> RunId {
        self.next_run += 1;
        let name = NodeName::new(&format!("m{}", self.next_run)).unwrap();
        let node = self.node(name, None);
        self.nodes.insert(RunId::new(self.next_run).unwrap(), node);
        self.tell_holders();
        RunId::new(self.next_run).unwrap()
    }

    /// Starts the process of that seat: another run, which remembers nothing.
    pub fn start(&mut self, seat: usize) {
        self.next_run += 1;
        let voter = &mut self.seats[seat];
        (voter.0.run, voter.0.epoch) = (RunId::new(self.next_run).unwrap(), Epoch(self.next_run));
        voter.1 = true;
        let me = voter.0.clone();
        let names = self.seats[..self.first].iter().map(|(voter, _)| voter.seat.clone()).collect();
        let mut node = self.node(me.seat.clone(), None);
        let (now, mut out) = (node.clock(self.now), Vec::new());
        let mut cx = Cx { now, clock: 0, rng: &mut node.rng, timing: TIMING, out: &mut out };
        let settings =
            Settings { lease_ms: LEASE.as_millis() as u32, max_keys: 1 << 20, max_bytes: 1 << 30, max_history: 4096 };
        node.group = Some(Group::new(&mut cx, me.clone(), names, settings, Rules::without(self.mutant)));
        self.nodes.insert(me.run, node);
        self.tell_holders();
    }

    /// Kills a process. `is_seen`: the others get proof of that from their kernel.
    pub fn kill(&mut self, run: RunId, is_seen: bool) {
        self.nodes.remove(&run);
        self.seats.iter_mut().filter(|(voter, _)| voter.run == run).for_each(|(_, runs)| *runs = false);
        if is_seen {
            for other in self.nodes.keys().copied().collect::<Vec<_>>() {
                if !self.is_cut(run, other) {
                    self.turn(other, |node, cx, _| {
                        node.group.iter_mut().for_each(|group| group.on_exit(cx, run));
                    })
                    .expect("nothing is granted by it that was not free");
                }
            }
        }
    }

    /// Starts another process for the seat of one that merely does not answer.
    pub fn replace(&mut self, seat: usize) {
        self.replaced.push(self.run(seat));
        self.start(seat);
    }

    pub fn tell_holders(&mut self) {
        let holders: Vec<Voter> = self.seats.iter().map(|(voter, _)| voter.clone()).collect();
        let votes = |voter: &&Voter| self.roster.seats.is_empty() || self.roster.seats.contains(&voter.seat);
        let voters: Vec<RunId> = holders.iter().filter(votes).map(|voter| voter.run).collect();
        for node in self.nodes.values_mut() {
            node.group.iter_mut().for_each(|group| group.on_roster(&self.roster));
            if self.loss == 0 || self.rng.chance(1, 3) {
                let now = node.clock(self.now);
                node.group.iter_mut().for_each(|group| group.on_holders(now, holders.iter().cloned()));
                node.client.on_voters(now, voters.iter().copied());
            }
        }
    }

    pub fn run(&self, seat: usize) -> RunId {
        self.seats[seat].0.run
    }

    pub fn leader(&self) -> Option<RunId> {
        let leads = |(run, node): (&RunId, &Node)| {
            let raft = node.group.as_ref()?.raft();
            raft.is_informed_leader().then_some((raft.group(), raft.term(), *run))
        };
        self.nodes.iter().filter_map(leads).max().map(|(_, _, run)| run)
    }

    fn is_cut(&self, a: RunId, b: RunId) -> bool {
        self.cut.contains(&a) != self.cut.contains(&b) || self.apart.contains(&[a, b]) || self.apart.contains(&[b, a])
    }

    /// One turn of a process.
    pub fn turn(&mut self, run: RunId, act: impl FnOnce(&mut Node, &mut Cx<'_>, &mut Vec<Agreed>)) -> Check {
        let Some(mut node) = self.nodes.remove(&run) else { return Ok(()) };
        let (now, mut out, mut events, mut rng) = (node.clock(self.now), Vec::new(), Vec::new(), node.rng.clone());
        // Its seconds are short, so that no two generations begin in one.
        let clock = (1_000_000 + self.now.as_nanos() as i64 / 200_000_000 + self.wall) as u32;
        let mut cx = Cx { now, clock, rng: &mut rng, timing: TIMING, out: &mut out };
        act(&mut node, &mut cx, &mut events);
        node.client.flush(&mut cx, &mut events);
        node.rng = rng;
        let checked = events.into_iter().try_for_each(|event| self.on_event(&mut node, event));
        let checked = checked.and_then(|()| self.finish_reads(&mut node, now));
        let checked = checked.and_then(|()| self.check_state(&node));
        let roster = node.group.as_ref().and_then(|group| group.raft().roster());
        self.nodes.insert(run, node);
        if let Some(roster) = roster.filter(|roster| *roster > self.roster) {
            self.roster = roster;
            self.tell_holders();
        }
        checked.and_then(|()| self.check_claims(run))?;
        out.into_iter().for_each(|(to, say)| self.post(run, to, say));
        Ok(())
    }

    fn post(&mut self, from: RunId, to: RunId, say: Say) {
        if self.lies > 0 && self.rng.chance(1, self.lies) {
            let mut bytes = written(&say);
            for _ in 0..=self.rng.below(3) {
                let at = self.rng.index(bytes.len());
                bytes[at] = [self.rng.next_u64() as u8, 0, 0x7f, 0xff, bytes[at] ^ 1][self.rng.index(5)];
            }
            if let Some(lie) = read(&say, &bytes) {
                self.sent += 1;
                self.mail.insert((self.now + Duration::from_micros(500), self.sent), Mail { from, to, say: lie });
            }
        }
        let say = through_bytes(say);
        let copies = match self.loss {
            _ if from == to => 1,
            _ if self.mute == Some(from) => 0,
            0 => 1,
            one_in => u64::from(!self.rng.chance(1, one_in)) + u64::from(self.rng.chance(1, one_in)),
        };
        for _ in 0..copies {
            let slow = if self.loss > 0 && self.rng.chance(1, 20) { 1_500_000 } else { 2_000 };
            let delay = if from == to { 1 } else { 200 + self.rng.below(slow) };
            let delay = delay + self.slow.filter(|(run, _)| *run == to).map_or(0, |(_, more)| more.as_micros() as u64);
            self.sent += 1;
            self.mail.insert((self.now + Duration::from_micros(delay), self.sent), Mail { from, to, say: say.clone() });
        }
    }

    /// The next message or timeout.
    pub fn step(&mut self) -> Check {
        // Nothing may keep a processor busy.
        let second = self.now.as_nanos() / 1_000_000_000;
        self.total += 1;
        self.steps = if second == self.steps.0 { (second, self.steps.1 + 1) } else { (second, 0) };
        if self.steps.1 > 200_000 {
            return Err("200,000 steps within a second".to_owned());
        }
        let timer = self.nodes.iter().map(|(&run, node)| (node.due(self.now), run)).min();
        let letter = self.mail.first_key_value().map(|(&at, _)| at);
        if let Some(at) = letter.filter(|(at, _)| timer.is_none_or(|(timer, _)| *at <= timer)) {
            let mail = self.mail.remove(&at).expect("it is the first");
            self.now = self.now.max(at.0);
            let paused = self.nodes.get(&mail.to).map_or(self.now, |node| node.paused);
            if paused > self.now {
                // It waits in the socket.
                self.mail.insert((paused, at.1), mail);
                return Ok(());
            }
            if self.is_cut(mail.from, mail.to) {
                return Ok(());
            }
            return self.turn(mail.to, |node, cx, events| match (mail.say, &mut node.group) {
                (Say::Raft(message), Some(group)) => group.on_message(cx, mail.from, message),
                (Say::Request(request), Some(group)) => group.on_request(cx, mail.from, request),
                (Say::Reply(reply), _) if reply.client == mail.to => {
                    node.client.on_reply(cx.now, mail.from, reply, events)
                }
                (Say::Reply(reply), Some(group)) => group.on_reply(cx, mail.from, reply),
                _ => {}
            });
        }
        let idle = self.now + TIMING.election;
        let Some((at, run)) = timer.filter(|(at, _)| *at < idle) else {
            self.now = idle;
            return Ok(());
        };
        self.now = self.now.max(at);
        self.turn(run, |node, cx, _| node.group.iter_mut().for_each(|group| group.tick(cx)))
    }

    pub fn run_for(&mut self, time: Duration) -> Check {
        let end = self.now + time;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    pub fn until(&mut self, what: &str, limit: Duration, is_so: impl Fn(&World) -> bool) -> Check {
        let end = self.now + limit;
        while !is_so(self) {
            if self.now > end {
                return Err(format!("not within {limit:?}: {what}"));
            }
            self.step()?;
        }
        Ok(())
    }

    pub fn all_are_ready(&self) -> bool {
        let raft = |run: RunId| self.nodes.get(&run).and_then(|node| node.group.as_ref()).map(Group::raft);
        let last = self.leader().and_then(raft).map(|raft| raft.last().index);
        let is_ready = |run| raft(run).is_some_and(|raft| raft.is_ready() && Some(raft.applied()) == last);
        let mut voters = self.seats.iter().filter(|(voter, _)| self.roster.seats.contains(&voter.seat));
        voters.all(|(voter, runs)| *runs && is_ready(voter.run)) && last.is_some()
    }

    // --- what members do ---

    pub fn claim(&mut self, run: RunId, key: &'static str, waits: bool, hold: Duration) -> Check {
        let permits = if key == SEMAPHORE { 2 } else { 1 };
        let until = self.now + hold;
        self.turn(run, |node, cx, _| {
            let claim = node.client.claim(cx.now, &bytes(key), permits, 0, waits);
            node.claims.insert(claim, Claimed { key, fence: None, until });
        })
    }

    pub fn write(&mut self, run: RunId, key: &'static str, is_conditional: bool) -> Check {
        self.values += 1;
        let (value, floor) = (self.values, self.floor(key));
        self.turn(run, |node, cx, _| {
            let known = node.client.entries(&bytes(PREFIX)).find(|entry| *entry.key == *key.as_bytes());
            let expected = is_conditional.then(|| known.map_or(0, |entry| entry.version));
            let write = Write { key: bytes(key), expected, value: Some(value.to_le_bytes()[..].into()), expiry: None };
            node.acts.insert(node.client.write(cx.now, vec![write]), Writing { key, value, floor });
        })
    }

    pub fn read(&mut self, run: RunId, key: &'static str) -> Check {
        let floor = self.floor(key);
        self.turn(run, |node, cx, _| {
            node.client.watch(cx.now, &bytes(PREFIX));
            node.client.refresh(cx.now);
            node.reads.push(Reading { key, since: cx.now, floor });
        })
    }

    /// The fence with which a process holds a lock, if it does.
    pub fn fence(&self, run: RunId, key: &str) -> Option<u64> {
        self.nodes.get(&run).and_then(|node| self.valid(node, key).first().copied())
    }

    /// How many of its milliseconds a second has for that process.
    pub fn set_rate(&mut self, run: RunId, rate: u64) {
        let now = self.now;
        let node = self.nodes.get_mut(&run).expect("it runs");
        node.began = node.clock(now).as_nanos() - now.as_nanos() / 1000 * rate;
        node.rate = rate;
    }

    pub fn release_all(&mut self, run: RunId) -> Check {
        self.turn(run, |node, cx, _| {
            let claims = std::mem::take(&mut node.claims);
            claims.into_keys().for_each(|claim| _ = node.client.release(cx.now, claim));
        })
    }

    /// Gives a lock to another member that waits for it.
    pub fn hand_over(&mut self, run: RunId, key: &str, to: RunId) -> Check {
        let to = self.nodes[&to].name.clone();
        self.turn(run, |node, cx, _| {
            let claims: Vec<u64> = node.claims.iter().filter(|(_, c)| c.key == key).map(|(&n, _)| n).collect();
            claims.into_iter().for_each(|claim| _ = node.client.hand_over(cx.now, claim, to.clone()));
        })
    }

    /// From now on these seats shall vote.
    pub fn change_voters(&mut self, run: RunId, seats: &[usize]) -> Check {
        let names: Vec<NodeName> = seats.iter().map(|&seat| self.seats[seat].0.seat.clone()).collect();
        self.turn(run, |node, cx, _| _ = node.client.write(cx.now, vec![write_voters(&names)]))
    }

    /// Something at random, and claims that were held for long enough are released.
    pub fn something(&mut self, run: RunId) -> Check {
        let now = self.now;
        self.turn(run, |node, cx, _| {
            let over: Vec<u64> = node.claims.iter().filter(|(_, c)| c.until <= now).map(|(&n, _)| n).collect();
            for claim in over {
                node.claims.remove(&claim);
                node.client.release(cx.now, claim);
            }
        })?;
        let (lock, register) = (LOCKS[self.rng.index(2)], REGISTERS[self.rng.index(2)]);
        let hold = Duration::from_millis(self.rng.below(4_000));
        match self.rng.below(11) {
            10 => {
                let others: Vec<RunId> = self.nodes.keys().copied().collect();
                let to = others[self.rng.index(others.len())];
                self.hand_over(run, lock, to)
            }
            0..=2 => self.claim(run, lock, true, hold),
            3 => self.claim(run, lock, false, hold),
            4 => self.claim(run, SEMAPHORE, true, hold),
            5 | 6 => self.write(run, register, false),
            7 => self.write(run, register, true),
            _ => self.read(run, register),
        }
    }

    // --- what must hold ---

    fn floor(&self, key: &'static str) -> (u32, u64) {
        (self.generation, self.floors.get(key).copied().unwrap_or(0))
    }

    fn on_event(&mut self, node: &mut Node, event: Agreed) -> Check {
        match event {
            Agreed::Granted { claim, fence } => {
                self.granted += 1;
                node.claims.get_mut(&claim).into_iter().for_each(|claimed| claimed.fence = Some(fence));
            }
            Agreed::Refused { claim, .. } => _ = node.claims.remove(&claim),
            Agreed::Lost { claim } | Agreed::Withdrawn { claim } => {
                self.lost += 1;
                node.claims.remove(&claim);
            }
            Agreed::Done { number, answer } => {
                let Some(Writing { key, value, floor }) = node.acts.remove(&number) else {
                    self.released.push(answer);
                    return Ok(());
                };
                if let Some(Answer::Written(version)) = answer {
                    self.written += 1;
                    return self.saw(&node.name, key, floor, Some((version, value)), true);
                }
            }
            Agreed::Blocked { .. }
            | Agreed::Found { .. }
            | Agreed::EphemeralsLost
            | Agreed::Kept { .. }
            | Agreed::Voters
            | Agreed::Changed(_)
            | Agreed::Current { .. } => {}
            Agreed::Flush
            | Agreed::Witness { .. }
            | Agreed::SetAside { .. }
            | Agreed::Stale(_)
            | Agreed::Resting { .. } => {
                unreachable!("only the engine reports these")
            }
        }
        Ok(())
    }

    /// A read or write has ended. A new generation may have lost what was written before.
    fn saw(
        &mut self,
        who: &NodeName,
        key: &'static str,
        (generation, floor): (u32, u64),
        seen: Option<(u64, u64)>,
        is_write: bool,
    ) -> Check {
        if generation != self.generation {
            return Ok(());
        }
        let (version, value) = seen.unwrap_or((0, 0));
        let is_of_old = version > 0 && version >> 32 < generation.into();
        if version < floor + u64::from(is_write) || is_of_old {
            return Err(format!("{who} saw version {version} of {key}, after somebody had seen {floor}"));
        }
        if seen.is_some() && *self.versions.entry(value).or_insert(version) != version {
            return Err(format!("value {value} of {key} was written twice"));
        }
        let known = self.floors.entry(key).or_default();
        *known = (*known).max(version);
        Ok(())
    }

    fn finish_reads(&mut self, node: &mut Node, now: Instant) -> Check {
        let current = node.client.current(&bytes(PREFIX));
        let (done, waits) = node.reads.drain(..).partition(|read: &Reading| current >= Some(read.since));
        node.reads = waits;
        node.reads.retain(|read| now.since(read.since) < Duration::from_secs(10));
        for Reading { key, floor, .. } in Vec::from_iter::<Vec<Reading>>(done) {
            let entry = node.client.entries(&bytes(PREFIX)).find(|entry| *entry.key == *key.as_bytes());
            let seen = entry.and_then(|entry| {
                let (_, value) = entry.value.as_ref()?;
                Some((entry.version, u64::from_le_bytes(value[..].try_into().ok()?)))
            });
            self.read += 1;
            self.saw(&node.name, key, floor, seen, false)?;
        }
        Ok(())
    }

    fn check_state(&mut self, node: &Node) -> Check {
        let Some(group) = &node.group else { return Ok(()) };
        let (raft, machine) = (group.raft(), group.machine());
        if raft.is_informed_leader() && machine.generation() > self.generation {
            // Older keys have other versions now, and some may be lost.
            self.generation = machine.generation();
            self.floors.clear();
            self.versions.clear();
        }
        if raft.applied().0 % 16 == 0 && raft.applied() > Index(1) {
            let sum = Encoder::new(machine.clone())
                .flatten()
                .fold(0u64, |sum, b| sum.wrapping_mul(31).wrapping_add(b.into()));
            let at = (raft.group(), raft.applied());
            if *self.states.entry(at).or_insert(sum) != sum {
                return Err(format!("{} has another state at {at:?} than others", node.name));
            }
        }
        Ok(())
    }

    fn valid(&self, node: &Node, key: &str) -> Vec<u64> {
        let now = node.clock(self.now);
        let of_key = node.claims.iter().filter(|(_, claimed)| claimed.key == key);
        of_key.filter_map(|(&claim, _)| node.client.check(now, claim)).collect()
    }

    /// That process may have come to hold something.
    fn check_claims(&mut self, run: RunId) -> Check {
        for key in [LOCKS[0], LOCKS[1], SEMAPHORE] {
            let node = &self.nodes[&run];
            let own = self.valid(node, key);
            let Some(&fence) = own.iter().max() else { continue };
            // One that is stopped uses nothing, and looks at its clock when it goes on.
            let awake = self.nodes.iter().filter(|(_, node)| node.paused <= self.now);
            let holders: Vec<(&NodeName, u64)> = awake
                .flat_map(|(_, node)| self.valid(node, key).into_iter().map(|fence| (&node.name, fence)))
                .collect();
            if holders.len() > if key == SEMAPHORE { 2 } else { 1 } {
                return Err(format!("{key} is held by {holders:?}"));
            }
            let highest = self.resources.entry(key).or_default();
            if key != SEMAPHORE && fence < *highest {
                return Err(format!("{} holds {key} with {fence}, after {highest} was used", node.name));
            }
            *highest = (*highest).max(fence);
        }
        Ok(())
    }
}

impl Node {
    pub fn clock(&self, now: Instant) -> Instant {
        Instant::from_nanos(self.began + now.as_nanos() / 1000 * self.rate)
    }

    /// When it acts by itself, in true time.
    fn due(&self, now: Instant) -> Instant {
        let group = self.group.as_ref().map(|group| group.deadline(TIMING));
        let local = group.into_iter().chain(self.client.deadline(TIMING.heartbeat)).min();
        let local = local.unwrap_or(Instant::from_nanos(u64::MAX)).as_nanos();
        let at = local.saturating_sub(self.began).div_ceil(self.rate).saturating_mul(1000);
        Instant::from_nanos(at).max(self.paused).max(now)
    }
}

fn through_bytes(say: Say) -> Say {
    let copy = read(&say, &written(&say));
    assert_eq!(copy.as_ref(), Some(&say));
    say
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

/// Reads bytes as the same kind of message. `None`: they are refused.
fn read(kind: &Say, bytes: &[u8]) -> Option<Say> {
    let r = &mut Reader::new(bytes);
    match kind {
        Say::Raft(_) => Message::read(r).ok()?.map(Say::Raft),
        Say::Request(_) => Request::read(r).ok().map(Say::Request),
        Say::Reply(_) => Reply::read(r).ok().map(Say::Reply),
    }
}
