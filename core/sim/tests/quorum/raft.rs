//! Servers in a small world: virtual time, a network that loses, repeats and reorders, crashes that forget everything.
//!
//! Their state machine is the list of the commands that it was given. After every step:
//! - a term of a group has one leader (Raft's election safety);
//! - no two servers have applied different commands at one place (state machine safety), over snapshots and restarts;
//! - a new generation begins only when a majority of the last configuration is gone.
//!
//! Some commands change the seats. All servers learn at once which seats there are: members remember it, and a process that was
//! started again joins them before it votes.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bruit_proto::consensus::mutants::{Mutant, Rules};
use bruit_proto::consensus::raft::{Conclusion, Cx, Raft, Timing, Wanted};
use bruit_proto::id::{Epoch, NodeName, RunId};
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::cursor::{Reader, Writer};
use bruit_proto::wire::quorum::{
    Call, Configuration, Generation, Index, Memory, Message, Payload, Roster, Term, Voter,
};

use super::{Check, each_seed, needs_rule};

const TIMING: Timing = Timing { heartbeat: Duration::from_millis(100), election: Duration::from_millis(500) };

struct Server {
    raft: Raft,
    rng: Rng,
    list: Vec<u64>,
    /// It is not scheduled until then.
    paused: Instant,
}

struct Mail {
    at: Instant,
    from: RunId,
    to: RunId,
    message: Message,
}

struct World {
    now: Instant,
    rng: Rng,
    servers: BTreeMap<RunId, Server>,
    /// The process of each seat, and whether it runs.
    seats: Vec<(Voter, bool)>,
    /// How many of them vote in the first generation.
    first: usize,
    /// What all members know of the seats.
    roster: Roster,
    mail: Vec<Mail>,
    /// One message in so many is lost, and one in so many comes twice.
    loss: u64,
    /// Runs on the other side of a partition.
    cut: BTreeSet<RunId>,
    /// Runs that have lost their seat, and do not know it.
    replaced: Vec<RunId>,
    mutant: Option<Mutant>,
    /// A person has ordered a new generation.
    is_ordered: bool,
    /// A restarted process goes on as the run that crashed.
    amnesia: bool,
    leaders: BTreeMap<(Generation, Term), RunId>,
    /// How each generation began, and then all that was ever applied in it.
    truths: BTreeMap<Generation, (Configuration, Vec<u64>)>,
    /// With how many commands each generation began.
    begins: BTreeMap<Generation, usize>,
    /// The last configuration that anybody knows to be committed. Its group is the one that counts.
    committed: (Generation, Index, Configuration),
    /// The last command that was proposed before that group began.
    inherited: u64,
    next_run: u64,
    proposed: u64,
    elections: u64,
}

/// A command that changes the seats has this bit, and one for each seat.
const CHANGES: u64 = 1 << 63;

impl World {
    fn new(seed: u64, seats: usize, mutant: Option<Mutant>) -> World {
        World::with_spares(seed, seats, 0, mutant)
    }

    /// With processes that vote only if the seats change.
    fn with_spares(seed: u64, first: usize, spares: usize, mutant: Option<Mutant>) -> World {
        let seats = first + spares;
        let mut world = World {
            now: Instant::from_nanos(1),
            rng: Rng::new(seed),
            servers: BTreeMap::new(),
            seats: Vec::new(),
            first,
            roster: Roster::default(),
            mail: Vec::new(),
            loss: 0,
            cut: BTreeSet::new(),
            replaced: Vec::new(),
            mutant,
            is_ordered: false,
            amnesia: false,
            leaders: BTreeMap::new(),
            truths: BTreeMap::new(),
            begins: BTreeMap::new(),
            committed: Default::default(),
            inherited: 0,
            next_run: 0,
            proposed: 0,
            elections: 0,
        };
        for seat in 0..seats {
            let seat = NodeName::new(&format!("s{seat}")).unwrap();
            let run = RunId::new(u64::MAX).unwrap();
            world.seats.push((Voter { seat, run, epoch: Epoch(0), version: 2 }, false));
        }
        (0..seats).for_each(|seat| world.start(seat));
        world
    }

    /// Starts the process of that seat: another run, which remembers nothing.
    fn start(&mut self, seat: usize) {
        let voter = &mut self.seats[seat];
        if !self.amnesia || voter.0.epoch == Epoch(0) {
            self.next_run += 1;
            voter.0.run = RunId::new(self.next_run).unwrap();
            voter.0.epoch = Epoch(self.next_run);
        }
        voter.1 = true;
        let me = voter.0.clone();
        let names = self.seats[..self.first].iter().map(|(voter, _)| voter.seat.clone()).collect();
        let (mut rng, mut out) = (Rng::new(self.rng.next_u64()), Vec::new());
        let mut cx = Cx { now: self.now, clock: 0, rng: &mut rng, timing: TIMING, out: &mut out };
        let raft = Raft::new(&mut cx, me.clone(), names, Memory::default(), Rules::without(self.mutant));
        self.servers.insert(me.run, Server { raft, rng, list: Vec::new(), paused: self.now });
        self.tell_holders();
    }

    fn crash(&mut self, seat: usize) {
        self.seats[seat].1 = false;
        self.servers.remove(&self.seats[seat].0.run);
    }

    /// Starts another process for the seat of one that merely does not answer.
    fn replace(&mut self, seat: usize) {
        self.replaced.push(self.run(seat));
        self.start(seat);
    }

    /// Gossip tells some servers who holds the seats, and others later.
    fn tell_holders(&mut self) {
        let holders: Vec<Voter> = self.seats.iter().map(|(voter, _)| voter.clone()).collect();
        for server in self.servers.values_mut() {
            server.raft.on_roster(&self.roster);
            if self.loss == 0 || self.rng.chance(1, 3) {
                server.raft.on_holders(self.now, holders.iter().cloned());
            }
        }
    }

    fn run(&self, seat: usize) -> RunId {
        self.seats[seat].0.run
    }

    fn leader(&self) -> Option<RunId> {
        let leads = |(run, s): (&RunId, &Server)| s.raft.is_informed_leader().then_some((s.raft.term(), *run));
        self.servers.iter().filter_map(leads).max().map(|(_, run)| run)
    }

    fn leader_seat(&self) -> usize {
        let leader = self.leader().expect("somebody leads");
        self.seats.iter().position(|(voter, _)| voter.run == leader).unwrap()
    }

    fn is_cut(&self, a: RunId, b: RunId) -> bool {
        self.cut.contains(&a) != self.cut.contains(&b)
    }

    /// One turn of a server.
    fn turn(&mut self, run: RunId, act: impl FnOnce(&mut Raft, &mut Cx<'_>) -> Option<Conclusion>) -> Check {
        let Some(server) = self.servers.get_mut(&run) else { return Ok(()) };
        let (mut out, led) = (Vec::new(), server.raft.leads());
        let clock = 1 + self.now.since(Instant::ZERO).as_secs() as u32;
        let mut cx = Cx { now: self.now, clock, rng: &mut server.rng, timing: TIMING, out: &mut out };
        match act(&mut server.raft, &mut cx) {
            Some(Conclusion::Founded { .. }) => {
                let begin = (server.raft.configuration().clone(), server.list.clone());
                self.begins.insert(server.raft.group(), begin.1.len());
                self.truths.insert(server.raft.group(), begin);
            }
            Some(Conclusion::Part { bytes, completes, .. }) => {
                server.list = bytes.chunks(8).map(|c| u64::from_le_bytes(c.try_into().unwrap())).collect();
                server.raft.install(&mut cx, completes.expect("a list is sent in one part"));
            }
            None => {}
        }
        let group = server.raft.group();
        while let Some((index, entry)) = server.raft.next_committed() {
            if group > self.committed.0 {
                // A majority has entered it.
                let lives = |run: RunId| self.seats.iter().any(|(voter, runs)| voter.run == run && *runs);
                if self.committed.2.is_quorum(lives) && !self.is_ordered {
                    return Err(format!("{group:?} begins although {:?} lives", self.committed.2));
                }
                self.committed = (group, index, self.truths[&group].0.clone());
                self.inherited = self.proposed;
            }
            match &entry.payload {
                Payload::Command(command) => server.list.push(u64::from_le_bytes(command[..8].try_into().unwrap())),
                Payload::Configuration(configuration) => {
                    if (group, index) > (self.committed.0, self.committed.1) {
                        self.committed = (group, index, configuration.clone());
                    }
                }
                Payload::Nothing => {}
            }
        }
        if server.raft.is_informed_leader() {
            let begin = self.begins[&group];
            let change = server.list.iter().enumerate().skip(begin).rfind(|(_, command)| **command >= CHANGES);
            let seat = |(at, (voter, _)): (usize, &(Voter, bool))| (at, voter.seat.clone());
            let wanted = change.map(|(at, command)| Wanted {
                change: at as u64 + 1,
                seats: self
                    .seats
                    .iter()
                    .enumerate()
                    .map(seat)
                    .filter(|(at, _)| command >> at & 1 == 1)
                    .map(|s| s.1)
                    .collect(),
            });
            server.raft.want(self.now, wanted);
        }
        let roster = server.raft.roster().filter(|roster| *roster > self.roster);
        let list = &server.list;
        server
            .raft
            .flush(&mut cx, |_| Some(Box::new([list.iter().flat_map(|n| n.to_le_bytes()).collect()].into_iter())));
        if server.raft.leads() {
            self.elections += u64::from(!led);
            let first = *self.leaders.entry((server.raft.group(), server.raft.term())).or_insert(run);
            if first != run {
                return Err(format!("{run:?} and {first:?} lead {:?}", server.raft.term()));
            }
        }
        if let Some((_, truth)) = self.truths.get_mut(&group) {
            let common = server.list.len().min(truth.len());
            if server.list[..common] != truth[..common] {
                return Err(format!("{run:?} has applied {:?}, others {truth:?}", server.list));
            }
            if server.list.len() > common {
                // A paused leader can still find acknowledgements from before the new generation in its socket.
                if group < self.committed.0 && server.list[common..].iter().any(|&command| command > self.inherited) {
                    return Err(format!("{group:?} goes on beside {:?}", self.committed.0));
                }
                *truth = server.list.clone();
            }
        }
        for (to, message) in out {
            self.post(run, to, message);
        }
        if let Some(roster) = roster {
            self.servers.values_mut().for_each(|server| server.raft.on_roster(&roster));
            self.roster = roster;
        }
        Ok(())
    }

    fn post(&mut self, from: RunId, to: RunId, message: Message) {
        // Through the real bytes.
        let mut bytes = Vec::new();
        message.write(&mut Writer(&mut bytes));
        let read = Message::read(&mut Reader::new(&bytes));
        assert_eq!(read.as_ref(), Ok(&Some(message)));
        let message = read.unwrap().unwrap();
        let copies = match self.loss {
            0 => 1,
            one_in => u64::from(!self.rng.chance(1, one_in)) + u64::from(self.rng.chance(1, one_in)),
        };
        for _ in 0..copies {
            let slow = if self.loss > 0 && self.rng.chance(1, 20) { 300_000 } else { 2_000 };
            let at = self.now + Duration::from_micros(200 + self.rng.below(slow));
            self.mail.push(Mail { at, from, to, message: message.clone() });
        }
    }

    /// The next message or timeout.
    fn step(&mut self) -> Check {
        let due = |s: &Server| s.raft.deadline(TIMING).max(s.paused);
        let timer = self.servers.iter().map(|(&run, server)| (due(server), run)).min();
        let letter = (0..self.mail.len()).min_by_key(|&i| (self.mail[i].at, i));
        let first = letter.filter(|&i| timer.is_none_or(|(at, _)| self.mail[i].at <= at));
        if let Some(i) = first {
            let mail = self.mail.remove(i);
            self.now = self.now.max(mail.at);
            let paused = self.servers.get(&mail.to).map_or(self.now, |s| s.paused);
            if paused > self.now {
                // It waits in the socket.
                self.mail.push(Mail { at: paused, ..mail });
                return Ok(());
            }
            if self.is_cut(mail.from, mail.to) {
                return Ok(());
            }
            return self.turn(mail.to, |raft, cx| raft.on_message(cx, mail.from, mail.message));
        }
        let idle = self.now + TIMING.election;
        let Some((at, run)) = timer.filter(|(at, _)| *at < idle) else {
            // Nobody runs, or one that decides alone.
            self.now = idle;
            return Ok(());
        };
        self.now = self.now.max(at);
        self.turn(run, |raft, cx| raft.tick(cx))
    }

    /// Delivers these messages at once, and those that follow from them. All others are lost, and no time passes.
    fn deliver(&mut self, wanted: impl Fn(RunId, RunId, &Message) -> bool) -> Check {
        while !self.mail.is_empty() {
            let mail = self.mail.remove(0);
            if wanted(mail.from, mail.to, &mail.message) {
                self.turn(mail.to, |raft, cx| raft.on_message(cx, mail.from, mail.message))?;
            }
        }
        Ok(())
    }

    /// Makes that run the leader by the votes of these, which have heard no leader for long. It cannot replicate anything yet.
    fn elect(&mut self, run: RunId, voters: &[RunId]) -> Check {
        let is_vote = |message: &Message| matches!(message.call, Call::RequestVote { .. } | Call::Vote { .. });
        for _ in 0..20 {
            self.now = self.now + TIMING.election * 2;
            self.turn(run, |raft, cx| raft.tick(cx))?;
            self.deliver(|from, to, message| is_vote(message) && voters.contains(&from) && voters.contains(&to))?;
            if self.servers[&run].raft.leads() {
                return Ok(());
            }
        }
        Err(format!("{run:?} is not elected"))
    }

    fn run_for(&mut self, time: Duration) -> Check {
        let end = self.now + time;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Steps until that is so, for at most a virtual minute.
    fn until(&mut self, what: &str, is_so: impl Fn(&World) -> bool) -> Check {
        let end = self.now + Duration::from_secs(60);
        while !is_so(self) {
            if self.now > end {
                return Err(format!("not within a minute: {what}"));
            }
            self.step()?;
        }
        Ok(())
    }

    /// All that was applied.
    fn truth(&self) -> usize {
        self.truths.get(&self.committed.0).map_or(0, |(_, truth)| truth.len())
    }

    fn propose(&mut self) -> Check {
        let Some(run) = self.leader() else { return Ok(()) };
        self.propose_to(run, 8)
    }

    /// From now on these seats shall vote.
    fn change_seats(&mut self, seats: &[usize]) -> Check {
        let Some(run) = self.leader() else { return Ok(()) };
        let command = seats.iter().fold(CHANGES, |command, seat| command | 1 << seat);
        self.turn(run, |raft, _| {
            let _ = raft.propose(&command.to_le_bytes());
            None
        })
    }

    /// These seats vote, and no others, and have all that was applied.
    fn is_led_by(&self, seats: &[usize]) -> bool {
        let names: BTreeSet<&NodeName> = seats.iter().map(|&seat| &self.seats[seat].0.seat).collect();
        self.roster.seats.iter().collect::<BTreeSet<_>>() == names && self.all_are_ready()
    }

    fn propose_to(&mut self, run: RunId, size: usize) -> Check {
        self.proposed += 1;
        let mut command = self.proposed.to_le_bytes().to_vec();
        command.resize(size, 0);
        self.turn(run, |raft, _| {
            let _ = raft.propose(&command);
            None
        })
    }

    /// Whether a majority of the old or the new voters was lost before a change was complete.
    fn has_lost_majority_in_change(&self) -> bool {
        let lives = |run| self.seats.iter().any(|(voter, _)| voter.run == run);
        let mut rafts = self.servers.values().map(|server| &server.raft);
        rafts.any(|raft| raft.group().exists() && raft.roster().is_none() && !raft.configuration().is_quorum(lives))
    }

    fn all_are_ready(&self) -> bool {
        let is_ready = |server: &Server| server.raft.is_ready() && server.list.len() == self.truth();
        let mut voters = self.seats.iter().filter(|(voter, _)| self.roster.seats.contains(&voter.seat));
        voters.all(|(voter, runs)| *runs && is_ready(&self.servers[&voter.run])) && self.leader().is_some()
    }
}

fn settled(seats: usize, mutant: Option<Mutant>) -> World {
    let mut world = World::new(7, seats, mutant);
    world.until("all are voters", World::all_are_ready).unwrap();
    world
}

/// Random faults, then peace, in which everybody has to be a voter again.
fn swarm(seed: u64, mutant: Option<Mutant>, amnesia: bool) -> Check {
    swarm_with(seed, 0, mutant, amnesia)
}

fn swarm_with(seed: u64, spares: usize, mutant: Option<Mutant>, amnesia: bool) -> Check {
    let mut rng = Rng::new(seed);
    let seats = 1 + rng.index(5);
    let mut world = World::with_spares(rng.next_u64(), seats, spares, mutant);
    let seats = seats + spares;
    world.amnesia = amnesia;
    let calm = 1 + rng.below(4);
    for _ in 0..60 {
        let seat = rng.index(seats);
        match rng.below(10 + 4 * calm) {
            0 | 1 if world.seats[seat].1 => world.crash(seat),
            0..=3 if !world.seats[seat].1 => world.start(seat),
            4 => world.loss = [0, 3, 10, 50][rng.index(4)],
            5 => world.cut = world.servers.keys().copied().filter(|_| rng.chance(1, 3)).collect(),
            6 => world.cut.clear(),
            // As many as a majority would be two groups: each seat may have one living process only.
            8 if spares > 0 => {
                let all: Vec<usize> = (0..seats).filter(|_| rng.chance(1, 2)).take(5).collect();
                world.change_seats(if all.is_empty() { &[0] } else { &all })?;
            }
            8 if world.seats[seat].1 && world.replaced.len() < (seats - 1) / 2 && !amnesia => {
                let until = world.now + Duration::from_millis(rng.below(5_000));
                let run = world.run(seat);
                world.servers.get_mut(&run).into_iter().for_each(|s| s.paused = until);
                world.replace(seat);
            }
            9 => {
                let gone = std::mem::take(&mut world.replaced);
                gone.iter().for_each(|run| _ = world.servers.remove(run));
            }
            7 => {
                let until = world.now + Duration::from_millis(rng.below(3_000));
                let run = world.run(seat);
                world.servers.get_mut(&run).into_iter().for_each(|s| s.paused = until);
            }
            _ => {
                for _ in 0..rng.below(20) {
                    world.propose()?;
                }
            }
        }
        world.tell_holders();
        world.run_for(Duration::from_millis(rng.below(600)))?;
    }
    world.cut.clear();
    world.loss = 0;
    world.tell_holders();
    (0..seats).for_each(|seat| {
        if !world.seats[seat].1 {
            world.start(seat)
        }
    });
    let settled = world.until("all are voters", World::all_are_ready);
    if settled.is_err() && world.has_lost_majority_in_change() {
        // An operator has to say who votes.
        world.is_ordered = true;
        let seats = world.roster.seats.clone();
        let seat = world.seats.iter().find(|(voter, _)| seats.contains(&voter.seat)).expect("there are seats");
        world.turn(seat.0.run, |raft, cx| {
            raft.begin_anew(cx, seats);
            None
        })?;
        world.until("all are voters by order", World::all_are_ready)?;
    } else {
        settled?;
    }
    let before = world.truth();
    let end = world.now + Duration::from_secs(30);
    while !(world.truth() > before && world.all_are_ready()) {
        if world.now > end {
            return Err("no command is applied everywhere".to_owned());
        }
        world.propose()?;
        world.run_for(Duration::from_secs(1))?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn random_faults_lose_nothing_while_a_majority_lives() {
    each_seed(200, |seed| swarm(seed, None, false));
}

#[test]
#[ignore = "slow"]
fn random_faults_lose_nothing_while_the_seats_change() {
    each_seed(200, |seed| swarm_with(seed, 1 + seed as usize % 3, None, false));
}

#[test]
fn seeds_that_once_failed() -> Check {
    swarm(1242, None, false)?;
    swarm_with(4781, 3, None, false)
}

#[test]
fn a_leader_that_is_deposed_while_it_removes_itself_completes_the_change() {
    needs_rule(Mutant::RetiresEarly, |mutant| {
        let mut world = World::with_spares(7, 1, 3, mutant);
        world.until("it votes", World::all_are_ready)?;
        let leader = world.run(0);
        world.change_seats(&[1, 2, 3])?;
        world.until("it appends C_new", |w| !w.servers[&leader].raft.configuration().has(leader))?;
        world.cut.insert(leader);
        world.run_for(Duration::from_secs(5))?;
        world.cut.clear();
        world.until("the others vote", |w| w.is_led_by(&[1, 2, 3]))
    });
}

#[test]
fn seats_are_added_removed_and_replaced() {
    let mut world = World::with_spares(7, 3, 3, None);
    world.until("all are voters", World::all_are_ready).unwrap();
    (0..10).for_each(|_| world.propose().unwrap());
    // The last change replaces all.
    for seats in [&[0, 1, 2, 3, 4][..], &[1, 2, 3], &[1], &[1, 5, 0], &[2, 3, 4]] {
        world.change_seats(seats).unwrap();
        world.until("these vote", |w| w.is_led_by(seats)).unwrap();
        let before = world.truth();
        while world.truth() == before {
            // A leader that has lost its seat takes no more commands.
            world.propose().unwrap();
            world.run_for(Duration::from_millis(100)).unwrap();
        }
    }
    assert_eq!(world.truths.len(), 1, "it is one generation");
}

#[test]
fn a_change_waits_for_a_seat_that_nobody_holds() {
    let mut world = World::with_spares(7, 3, 1, None);
    world.until("all are voters", World::all_are_ready).unwrap();
    world.crash(3);
    world.change_seats(&[0, 1, 3]).unwrap();
    world.run_for(Duration::from_secs(60)).unwrap();
    assert!(world.is_led_by(&[0, 1, 2]));
    world.start(3);
    world.until("it is done", |w| w.is_led_by(&[0, 1, 3])).unwrap();
}

/// The three that remain are cut off, and a person gives them up. But they live.
#[test]
fn voters_that_were_given_up_do_not_go_on_beside_the_new_ones() {
    needs_rule(Mutant::Clings, |mutant| {
        let mut world = World::with_spares(7, 3, 2, mutant);
        world.until("all are voters", World::all_are_ready)?;
        (0..10).try_for_each(|_| world.propose())?;
        world.until("all have it", |w| w.truth() == 10 && w.all_are_ready())?;
        let before = world.committed.0;
        world.cut = [1, 2].map(|seat| world.run(seat)).into();
        world.run_for(Duration::from_secs(5))?;
        world.is_ordered = true;
        let names = [3, 4, 0].map(|seat| world.seats[seat].0.seat.clone()).to_vec();
        // This one has never voted, and cannot found a generation: it has not what the voters know.
        world.turn(world.run(3), |raft, cx| {
            raft.begin_anew(cx, names);
            None
        })?;
        world.until("they begin", |w| w.roster.group > before && w.is_led_by(&[0, 3, 4]))?;
        assert_eq!(world.truth(), 10, "what the survivor has is kept");
        world.cut.clear();
        world.run_for(Duration::from_secs(10))?;
        let leaders = world.servers.values().filter(|server| server.raft.leads()).count();
        if leaders == 1 { Ok(()) } else { Err(format!("{leaders} servers lead")) }
    });
}

#[test]
fn a_process_that_votes_as_the_run_that_crashed_is_noticed() {
    assert!((0..200).any(|seed| swarm(seed, None, true).is_err()));
}

#[test]
fn a_generation_that_begins_too_early_is_noticed() {
    crate::mutants::assert_caught("raft", Mutant::HastyFounder, |seed| {
        swarm(seed, Some(Mutant::HastyFounder), false).is_err()
    });
}

/// Raft, figure 8: an entry of an earlier term is on a majority, and is overwritten all the same.
#[test]
fn entries_of_earlier_terms_are_not_committed_by_counting() {
    needs_rule(Mutant::CountsOldTerms, |mutant| {
        let mut world = settled(5, mutant);
        let first = world.leader().unwrap();
        let others: Vec<RunId> = (0..5).map(|seat| world.run(seat)).filter(|&run| run != first).collect();
        let [second, third, fourth, fifth] = others[..] else { unreachable!() };
        // (a) Entries of the first leader reach one other. They are so large that the next one has a message of its own.
        world.propose_to(first, 20 << 10)?;
        world.propose_to(first, 20 << 10)?;
        world.deliver(|from, to, _| [from, to].iter().all(|run| [first, second].contains(run)))?;
        // (b) The fifth is elected by those who have neither, and accepts an entry of its own.
        world.elect(fifth, &[third, fourth, fifth])?;
        // (c) The first is elected again, and completes the replication of the old entries. Its own entry reaches the second,
        // and of the third only the answer that older ones are missing.
        world.elect(first, &[first, second, third])?;
        let term = world.servers[&first].raft.term();
        world.now = world.now + TIMING.heartbeat;
        world.turn(first, |raft, cx| raft.tick(cx))?;
        let is_asked = Cell::new(false);
        world.deliver(|from, to, message| {
            let is_new =
                matches!(&message.call, Call::AppendEntries { entries, .. } if entries.iter().any(|e| e.term == term));
            [from, to].iter().all(|run| [first, second, third].contains(run))
                && (to != third || !is_new || !is_asked.replace(true))
        })?;
        // (d) The fifth is elected by those whose logs are older than its own, and overwrites them.
        world.elect(fifth, &[third, fourth, fifth])?;
        world.propose_to(fifth, 8)?;
        world.until("all agree", World::all_are_ready)
    });
}

/// Raft §5.4.1.
#[test]
fn a_server_without_a_committed_entry_is_not_elected() {
    needs_rule(Mutant::IgnoresLogs, |mutant| {
        let mut world = settled(3, mutant);
        let leader = world.leader().unwrap();
        let others: Vec<RunId> = (0..3).map(|seat| world.run(seat)).filter(|&run| run != leader).collect();
        world.propose_to(leader, 8)?;
        world.deliver(|from, to, _| from != others[1] && to != others[1])?;
        match (world.elect(others[1], &others), mutant) {
            (Ok(()), None) => Err("it is elected".to_owned()),
            (Err(_), None) => Ok(()),
            (elected, Some(_)) => elected.and_then(|()| Err("it is elected".to_owned())),
        }
    });
}

/// Raft §6: two majorities that have nobody in common. It takes old processes that live beside their successors.
#[test]
fn new_voters_do_not_decide_without_the_old_ones() {
    needs_rule(Mutant::NoJointChange, |mutant| {
        let mut world = settled(5, mutant);
        let leader = world.leader_seat();
        let others: Vec<usize> = (0..5).filter(|&seat| seat != leader).collect();
        let old: Vec<RunId> = others.iter().map(|&seat| world.run(seat)).collect();
        // Two are replaced, and live on. With a third one they are a majority of the old voters, and cut off from the rest.
        world.replace(others[0]);
        world.replace(others[1]);
        world.cut = old[..3].iter().copied().collect();
        world.run_for(Duration::from_millis(400))?;
        world.propose()?;
        world.run_for(Duration::from_secs(5))?;
        world.propose()?;
        world.run_for(Duration::from_secs(5))?;
        world.cut.clear();
        world.until("all agree", World::all_are_ready)
    });
}

/// Dissertation §9.6.
#[test]
fn a_server_that_was_cut_off_does_not_depose_the_leader() {
    needs_rule(Mutant::NoPreVote, |mutant| {
        let mut world = settled(3, mutant);
        let (term, leader) = (world.servers[&world.leader().unwrap()].raft.term(), world.leader_seat());
        world.cut.insert(world.run((leader + 1) % 3));
        world.run_for(Duration::from_secs(10))?;
        world.cut.clear();
        world.until("all agree", World::all_are_ready)?;
        world.run_for(Duration::from_secs(5))?;
        let now = world.servers[&world.leader().unwrap()].raft.term();
        if now == term { Ok(()) } else { Err(format!("{term:?} ended, and {now:?} began")) }
    });
}

/// Dissertation §6.4.
#[test]
fn a_leader_that_was_deposed_is_not_confirmed() {
    needs_rule(Mutant::NeverConfirms, |mutant| {
        let mut world = settled(3, mutant);
        let leader = world.leader().unwrap();
        let confirm = |world: &mut World| {
            let round = world.servers.get_mut(&leader).unwrap().raft.confirm().expect("it leads");
            world.turn(leader, |_, _| None)?;
            world.run_for(Duration::from_millis(50))?;
            Ok::<_, String>(world.servers[&leader].raft.confirmed() >= round)
        };
        if !confirm(&mut world)? {
            return Err("it is not confirmed although all hear it".to_owned());
        }
        world.cut.insert(leader);
        if confirm(&mut world)? { Err("it is confirmed by nobody".to_owned()) } else { Ok(()) }
    });
}

#[test]
fn a_restarted_process_is_ready_when_it_is_a_voter_with_the_state() {
    let mut world = settled(3, None);
    (0..100).for_each(|_| world.propose().unwrap());
    let seat = (world.leader_seat() + 1) % 3;
    world.crash(seat);
    world.start(seat);
    assert!(!world.servers[&world.run(seat)].raft.is_ready());
    world.until("it is ready", |w| w.servers[&w.run(seat)].raft.is_ready()).unwrap();
    assert_eq!(world.servers[&world.run(seat)].list.len(), 100);
    assert!(world.servers.values().all(|s| s.raft.group() == world.committed.0), "no new generation");
}

#[test]
fn silence_removes_nobody() {
    let mut world = settled(3, None);
    let voters = world.servers[&world.leader().unwrap()].raft.configuration().clone();
    world.crash((world.leader_seat() + 1) % 3);
    world.run_for(Duration::from_secs(600)).unwrap();
    assert_eq!(*world.servers[&world.leader().unwrap()].raft.configuration(), voters);
    world.crash((world.leader_seat() + 2) % 3);
    world.run_for(Duration::from_secs(600)).unwrap();
    assert_eq!(world.leader(), None, "one of three decides nothing");
}

#[test]
fn a_lost_majority_ends_the_generation_when_all_seats_are_held_again() {
    let mut world = settled(3, None);
    (0..10).for_each(|_| world.propose().unwrap());
    world.until("all have it", |w| w.truth() == 10 && w.all_are_ready()).unwrap();
    let before = world.committed.0;
    (1..3).for_each(|seat| world.crash(seat));
    world.start(1);
    world.run_for(Duration::from_secs(60)).unwrap();
    assert_eq!(world.leader(), None, "one seat is empty");
    world.start(2);
    world.until("all are voters", World::all_are_ready).unwrap();
    assert!(world.committed.0.number > before.number);
    assert_eq!(world.truth(), 10, "what the survivor has is kept");
}

#[test]
fn a_leader_hands_over_at_once() {
    let mut world = settled(3, None);
    let (leader, began) = (world.leader().unwrap(), world.now);
    world
        .turn(leader, |raft, cx| {
            assert!(raft.hand_over(cx));
            None
        })
        .unwrap();
    world.until("another leads", |w| w.leader().is_some_and(|run| run != leader)).unwrap();
    assert!(world.now.since(began) < TIMING.heartbeat, "{:?}", world.now.since(began));
}

#[test]
fn a_server_far_behind_gets_a_snapshot() {
    let mut world = settled(3, None);
    let (leader, seat) = (world.leader().unwrap(), (world.leader_seat() + 1) % 3);
    world.cut.insert(world.run(seat));
    for _ in 0..200 {
        world.propose_to(leader, 16 << 10).unwrap();
        world.run_for(Duration::from_millis(5)).unwrap();
    }
    world.cut.clear();
    world.until("all agree", World::all_are_ready).unwrap();
    assert_eq!(world.truth(), 200);
}

#[test]
fn first_seats_with_different_configurations_begin_nothing() {
    let mut world = World::new(1, 3, None);
    let (me, now) = (world.seats[0].0.clone(), world.now);
    let (mut rng, mut out) = (Rng::new(1), Vec::new());
    let mut cx = Cx { now, clock: 0, rng: &mut rng, timing: TIMING, out: &mut out };
    let names = ["s0", "s1", "other"].map(|name| NodeName::new(name).unwrap()).to_vec();
    let raft = Raft::new(&mut cx, me.clone(), names, Memory::default(), Rules::default());
    world.servers.get_mut(&me.run).unwrap().raft = raft;
    world.tell_holders();
    world.run_for(Duration::from_secs(60)).unwrap();
    assert_eq!(world.leader(), None);
}
