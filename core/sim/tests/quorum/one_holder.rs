//! A swarm of whole engines for the ways in which a lease ends: refused connections, exits with and without proof, pauses, leaves
//! while the application works, and claims that cover another process.
//!
//! **Invariant `one_user`:** at any time, at most one grant of the lock is in use. A grant is in use while its claim is valid at a
//! running member, while a handler works that has checked it, or while another process was told that it lasts.

use std::collections::BTreeMap;

use bruit_proto::consensus::calls::claims::OnExpiry;
use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::engine::Input;
use bruit_proto::outbox::{Agreed, Completion, Via};
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::agreement::DELEGATION_KEY;
use bruit_sim::{NodeIndex, World};

use super::cluster::{Cluster, LEASE, secs};
use super::{Check, catches, each_seed, ensure, needs_rule};

const LOCK: &[u8] = b"lock";
const VOTERS: usize = 3;

/// A process that relies on a grant without checking it again.
struct Worker {
    node: NodeIndex,
    fence: u64,
    until: Instant,
    /// It is another process, which outlives the node.
    is_delegate: bool,
}

struct Swarm {
    cluster: Cluster,
    rng: Rng,
    /// The machine of each member.
    machines: Vec<usize>,
    /// Each member's claim of the lock, and of the delegation key.
    claims: BTreeMap<NodeIndex, [u64; 2]>,
    workers: Vec<Worker>,
    has_left: Vec<NodeIndex>,
}

fn one_user(world: &World, claims: &BTreeMap<NodeIndex, [u64; 2]>, workers: &[Worker]) -> Check {
    let mut valid = Vec::new();
    for (&i, &[claim, _]) in claims.iter().filter(|&(&i, _)| world.is_running(i)) {
        let fence = world.claims(i).and_then(|claims| claims.check(world.now_at(i).mono, claim, OnExpiry::Recover));
        assert_eq!(fence.as_ref().ok().copied(), world.fence(i, claim), "the application and the engine agree");
        valid.extend(fence.map(|fence| (i, fence)));
    }
    let working = workers.iter().filter(|worker| world.now().mono < worker.until).map(|w| (w.node, w.fence));
    let users: Vec<(NodeIndex, u64)> = valid.into_iter().chain(working).collect();
    match users.iter().all(|&(_, fence)| fence == users[0].1) {
        true => Ok(()),
        false => Err(format!("two grants are in use: {users:?}")),
    }
}

impl Swarm {
    fn new(seed: u64, mutant: Option<Mutant>) -> Result<Swarm, String> {
        let mut rng = Rng::new(seed);
        let (cluster, count) = (Cluster::formed(seed, 5, "n0,n1,n2", mutant)?, 1 + rng.index(3));
        let machines = cluster.nodes.iter().map(|_| rng.index(count)).collect();
        Ok(Swarm { cluster, rng, machines, claims: BTreeMap::new(), workers: Vec::new(), has_left: Vec::new() })
    }

    fn run_for(&mut self, time: Duration) -> Check {
        let (mut checked, Swarm { cluster, claims, workers, .. }) = (Ok(()), self);
        cluster.world.run_until(time, |world| {
            checked = one_user(world, claims, workers);
            checked.is_err()
        });
        checked
    }

    fn fence(&self, i: NodeIndex) -> Option<u64> {
        self.cluster.world.fence(i, self.claims.get(&i)?[0])
    }

    /// Gives back what the member has, and lets it wait for the lock again.
    fn claim(&mut self, i: NodeIndex) {
        self.claims.remove(&i).into_iter().flatten().for_each(|claim| self.cluster.release(i, claim));
        let claims = self.cluster.claim(i, LOCK, 1).map(|lock| [lock, 0]);
        self.claims.extend(claims.map(|claims| (i, claims)));
    }

    /// Voters on the member's machine that had asked for a handle get the proof.
    fn kill(&mut self, i: NodeIndex) {
        let (run, world) = (self.cluster.world.run_id(i), &mut self.cluster.world);
        world.kill(i);
        self.claims.remove(&i);
        self.workers.retain(|worker| worker.node != i || worker.is_delegate);
        for voter in (0..VOTERS).filter(|&voter| self.machines[voter] == self.machines[i]) {
            let asks = |c: &Completion| matches!(c, Completion::Agreed(Agreed::Witness { run: of, .. }) if *of == run);
            if world.is_running(voter) && world.completions(voter).iter().any(asks) {
                world.call(voter, |engine, now, out| engine.on_exit(now, run, out));
            }
        }
    }

    fn restart(&mut self, i: NodeIndex) {
        self.kill(i);
        self.has_left.retain(|&left| left != i);
        self.cluster.restart(i);
        self.cluster.join(i);
    }

    /// A firewall cuts the member off, and refuses connections in its name.
    fn reject(&mut self, i: NodeIndex) {
        let (world, others) = (&mut self.cluster.world, self.cluster.nodes.iter().copied().filter(|&j| j != i));
        let (addr, run, others) = (world.address(i), world.run_id(i), others.collect::<Vec<_>>());
        world.part(&[i], &others);
        for j in others {
            if world.is_running(j) {
                world.call(j, |engine, now, out| {
                    engine.handle(now, Input::Severed { run, last: true }, out);
                    engine.handle(now, Input::Unreachable { addr, via: Via::Stream }, out);
                });
            }
        }
    }

    /// The holder tells another process how long the lease lasts.
    fn delegate(&mut self, node: NodeIndex) -> Check {
        let Some(notice) = self.cluster.claim(node, DELEGATION_KEY, u32::MAX) else { return Ok(()) };
        let claims = self.claims.get_mut(&node).expect("it holds the lock");
        let (old, claims) = (std::mem::replace(&mut claims[1], notice), *claims);
        self.cluster.release(node, old);
        self.run_for(Duration::from_millis(100))?;
        let until = self.cluster.world.call(node, |engine, now, _| engine.delegate(now, &claims));
        if let (Ok(until), Some(fence)) = (until, self.fence(node)) {
            self.workers.push(Worker { node, fence, until, is_delegate: true });
        }
        Ok(())
    }

    /// The holder leaves while a handler works. The handler may take longer than the leave waits, but not longer than the lease.
    fn leave(&mut self, node: NodeIndex, fence: u64) -> Check {
        let (work, timeout) =
            (Duration::from_millis(self.rng.below(2_000)), Duration::from_millis(500 + self.rng.below(2_000)));
        let lease_end = self.cluster.world.engine(node).claims_valid_until().expect("it holds the lock");
        self.workers.push(Worker { node, fence, until: lease_end.min(self.cluster.now() + work), is_delegate: false });
        self.has_left.push(node);
        self.cluster.world.call(node, |engine, now, out| {
            engine.begin_work();
            engine.leave(now, timeout, out).expect("it is a member");
        });
        self.run_for(work)?;
        self.cluster.world.call(node, |engine, now, out| engine.end_work(now, out));
        Ok(())
    }

    fn step(&mut self) -> Check {
        let world = &self.cluster.world;
        let is_active = |i: &NodeIndex| world.is_running(*i) && !self.has_left.contains(i);
        let active: Vec<NodeIndex> = self.cluster.nodes.iter().copied().filter(is_active).collect();
        let holder = active.iter().find_map(|&i| Some((i, self.fence(i)?)));
        for &i in &active {
            if !self.claims.contains_key(&i) || self.rng.chance(1, 6) {
                self.claim(i);
            }
        }
        let any = self.rng.index(self.cluster.nodes.len());
        match (self.rng.below(12), holder.filter(|&(i, _)| self.fence(i).is_some())) {
            (0, Some((i, _))) => self.reject(i),
            (1, Some((i, _))) => self.kill(i),
            (2, Some((i, _))) => self.restart(i),
            (3, Some((i, _))) => self.cluster.world.pause(i),
            (4, Some((i, fence))) => self.leave(i, fence)?,
            (5 | 6, Some((i, _))) => {
                self.delegate(i)?;
                match self.rng.below(3) {
                    0 => self.kill(i),
                    1 => self.claim(i),
                    _ => {}
                }
            }
            (7, _) => self.restart(any),
            _ => self.heal(),
        }
        let time = Duration::from_millis(self.rng.below(3_000));
        self.run_for(time)
    }

    fn heal(&mut self) {
        self.cluster.world.heal();
        for i in self.cluster.nodes.clone() {
            if !self.cluster.world.is_up(i) || self.has_left.contains(&i) {
                self.restart(i);
            } else {
                self.cluster.world.resume(i);
                self.cluster.join(i);
            }
        }
    }
}

fn run(seed: u64, mutant: Option<Mutant>) -> Check {
    let mut swarm = Swarm::new(seed, mutant)?;
    (0..40).try_for_each(|_| swarm.step())?;
    swarm.heal();
    swarm.run_for(LEASE)?;
    // Invariant `nobody_banned`: whatever has happened to a member, it can lock again.
    let Swarm { mut cluster, claims, .. } = swarm;
    claims.into_iter().for_each(|(i, claims)| claims.into_iter().for_each(|claim| cluster.release(i, claim)));
    for i in cluster.nodes.clone() {
        let (claim, _) = cluster.lock(i, LOCK)?;
        cluster.release(i, claim);
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_lock_never_has_two_users() {
    each_seed(40, |seed| run(seed, None));
}

#[test]
#[ignore = "slow"]
fn the_swarm_notices_each_early_end_of_a_lease() {
    for rule in [Mutant::TrustsRefusals, Mutant::LeavesEarly, Mutant::DropsDelegates, Mutant::IgnoresDelegates] {
        catches(rule, "two grants", run);
    }
}

/// The time from the kill of member 3, on that machine, until member 4 has its lock.
fn failover(seed: u64, machine: usize) -> Duration {
    let mut swarm = Swarm::new(seed, None).unwrap();
    swarm.machines = vec![0, 1, 2, machine, 4];
    swarm.cluster.lock(3, LOCK).unwrap();
    swarm.claim(4);
    swarm.run_for(secs(1)).unwrap();
    swarm.kill(3);
    let claim = swarm.claims[&4][0];
    swarm.cluster.world.run_until(LEASE * 2, |world| world.fence(4, claim).is_some()).unwrap()
}

#[test]
fn any_voter_on_the_holders_machine_ends_its_lease_at_once() {
    for voter in 0..VOTERS {
        assert!(failover(1, voter) < Duration::from_millis(20));
    }
    assert!(failover(1, 3) > LEASE * 3 / 4, "no voter shares its machine");
}

/// Kills a holder that leads the voters. Returns the time until there is a new leader, and from then until member 4 has the lock.
fn leader_failover(seed: u64, witnesses: usize, mutant: Option<Mutant>) -> Result<[Duration; 2], String> {
    let mut swarm = Swarm::new(seed, mutant)?;
    let voters @ [leader, ..] = swarm.cluster.roles()?;
    swarm.machines = vec![0, 1, 2, 3, 4];
    voters[..=witnesses].iter().for_each(|&voter| swarm.machines[voter] = leader);
    swarm.cluster.lock(leader, LOCK)?;
    swarm.claim(4);
    let pause = Duration::from_millis(1_000 + swarm.rng.below(500));
    swarm.run_for(pause)?;
    swarm.kill(leader);
    let (killed, claim) = (swarm.cluster.now(), swarm.claims[&4][0]);
    swarm.cluster.roles()?;
    let elected = swarm.cluster.now();
    swarm.cluster.until("the waiter has the lock", LEASE * 2, |world| world.fence(4, claim).is_some())?;
    Ok([elected.since(killed), swarm.cluster.now().since(elected)])
}

#[test]
#[ignore = "slow"]
fn voters_on_their_leaders_machine_replace_it_at_once() {
    let run = |seed, mutant| ensure(leader_failover(seed, 2, mutant)?[0] < Duration::from_millis(100), "late election");
    each_seed(20, |seed| run(seed, None));
    // The last heartbeat arrives after the leader's exit.
    run(74_000_042, None).unwrap();
    catches(Mutant::AwaitsExitedLeader, "late election", run);
}

/// The waiter's retries had backed off during the election, which added up to a second.
#[test]
#[ignore = "slow"]
fn a_waiter_finds_a_new_leader_at_once() {
    let run = |seed, mutant| ensure(leader_failover(seed, 1, mutant)?[1] < Duration::from_millis(30), "late grant");
    each_seed(20, |seed| run(seed, None));
    catches(Mutant::GreetsNobody, "late grant", run);
}

/// The first claim of a member waited for its first renewal, a quarter of a lease later.
#[test]
fn the_first_claim_of_a_session_is_sent_at_once() {
    let mut cluster = Cluster::formed(3, 5, "n0,n1,n2", None).unwrap();
    let began = cluster.now();
    cluster.lock(3, LOCK).unwrap();
    assert!(cluster.now().since(began) < Duration::from_millis(50));
}

#[test]
fn a_leave_keeps_claims_valid_until_the_work_has_ended() {
    let mut cluster = Cluster::formed(2, 5, "n0,n1,n2", None).unwrap();
    let (held, fence) = cluster.lock(3, LOCK).unwrap();
    let next = cluster.claim(4, LOCK, 1).unwrap();
    cluster.world.call(3, |engine, now, out| {
        engine.begin_work();
        engine.leave(now, secs(60), out).unwrap();
    });
    cluster.world.run_for(LEASE * 3);
    assert_eq!(cluster.world.fence(3, held), Some(fence));
    cluster.world.call(3, |engine, now, out| engine.end_work(now, out));
    assert!(cluster.world.completions(3).contains(&Completion::Agreed(Agreed::Withdrawn { claim: held })));
    cluster.until("the next has it", Duration::from_millis(50), |world| world.fence(4, next).is_some()).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_silent_holders_lease_ends_however_often_the_leader_changes() {
    needs_rule(Mutant::RestartsLeases, |mutant| {
        (0..10).try_for_each(|seed| {
            let mut cluster = Cluster::formed(seed, 5, "n0,n1,n2", mutant)?;
            cluster.lock(3, LOCK)?;
            cluster.world.pause(3);
            let end = cluster.now() + LEASE * 3 / 2;
            loop {
                let [leader, ..] = cluster.roles()?;
                cluster.world.pause(leader);
                let [next, ..] = cluster.roles()?;
                cluster.world.resume(leader);
                let is_last = cluster.now() >= end;
                cluster.world.run_for(Duration::from_millis(100));
                if is_last {
                    return ensure(cluster.world.engine(next).held_keys(1).is_empty(), "the lock is still held");
                }
            }
        })
    });
}

/// A holder renews late. The voter that has missed this becomes the leader.
#[test]
#[ignore = "slow"]
fn a_new_leader_honours_a_renewal_that_only_another_voter_knows() {
    needs_rule(Mutant::TrustsOwnList, |mutant| {
        (0..10).try_for_each(|seed| {
            let mut swarm = Swarm::new(seed, mutant)?;
            swarm.run_for(LEASE * 2)?;
            swarm.claims.insert(3, [swarm.cluster.lock(3, LOCK)?.0, 0]);
            swarm.claim(4);
            let [leader, _, ignorant] = swarm.cluster.roles()?;
            swarm.cluster.world.pause(3);
            swarm.run_for(LEASE * 3 / 4)?;
            swarm.cluster.world.part(&[leader], &[ignorant]);
            swarm.cluster.world.resume(3);
            swarm.run_for(Duration::from_millis(50))?;
            swarm.cluster.world.part(&[3], &[0, 1, 2, 4]);
            swarm.cluster.world.power_off(leader);
            swarm.run_for(LEASE * 2)
        })
    });
}

/// The session expired while the write was in flight, so its outcome was unknown although nothing had failed.
#[test]
fn a_write_at_the_end_of_an_idle_session_succeeds() -> Check {
    let mut cluster = Cluster::formed(1, 4, "n0,n1,n2", None)?;
    cluster.write(3, b"k", None)?;
    let left = cluster.world.engine(3).claims_valid_until().unwrap().since(cluster.now());
    cluster.world.run_for(left - Duration::from_micros(1));
    cluster.write(3, b"k", None).map(drop)
}
