//! A swarm of whole engines in which members try to found a second group beside a working one: a restarted first voter, newcomers
//! with another option `quorum`, and resets.
//!
//! **Invariant `majority_stays`:** the working group keeps its voters and its keys. A member that knows it founds no other.
//!
//! **Invariant `groups_merge`:** once all members know each other they follow one group. From then on no lock is granted while a
//! lease of the other group runs, and all fencing tokens are above those of both groups.

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::message::Body;
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_proto::wire::agreement::Answer;
use bruit_sim::{NodeIndex, World};

use super::cluster::{Cluster, LEASE, secs};
use super::{Check, catches, each_seed};

const DECADE_MS: i64 = 3653 * 86_400_000;

const VOTERS: [&str; 3] = ["n0", "n1", "n2"];

/// Five members with `quorum = n0`, of which three vote by now. Returns the version of their key.
fn grown(seed: u64, mutant: Option<Mutant>) -> Result<(Cluster, u64), String> {
    let mut cluster = Cluster::formed(seed, 5, "n0", mutant)?;
    let number = cluster.world.call(1, |engine, now, out| engine.set_voters(now, &VOTERS, out)).unwrap();
    cluster.answer(1, number)?;
    cluster.until("three vote", secs(20), |world| (0..5).all(|i| world.engine(i).roster().seats.len() == 3))?;
    let Answer::Written(version) = cluster.write(3, b"key", None)? else {
        return Err("the first write is refused".into());
    };
    cluster.world.run_for(secs(60));
    Ok((cluster, version))
}

fn follow_one_group(world: &World, nodes: &[NodeIndex]) -> bool {
    nodes.iter().all(|&i| world.engine(i).roster() == world.engine(nodes[0]).roster())
}

fn majority_stays(cluster: &mut Cluster, version: u64) -> Check {
    let nodes = cluster.nodes.clone();
    cluster.until("all follow one group", secs(60), |world| follow_one_group(world, &nodes))?;
    let seats = cluster.world.engine(0).roster().seats.clone();
    if !seats.iter().map(|seat| &**seat).eq(VOTERS) {
        return Err(format!("the majority is dismissed: {seats:?} vote"));
    }
    cluster.until("all voters vote", secs(60), |world| (0..3).all(|i| world.engine(i).is_ready_voter()))?;
    // An idle session that ends during a write leaves its outcome open.
    cluster.world.run_for(LEASE * 2);
    match cluster.write(*nodes.last().unwrap(), b"key", Some(version))? {
        Answer::Written(_) => Ok(()),
        answer => Err(format!("the majority is dismissed: its key has changed: {answer:?}")),
    }
}

/// A member that founds a group alone, with a wrong clock, uses it or not, and then meets the cluster.
fn meeting(seed: u64, mutant: Option<Mutant>) -> Check {
    let ((mut cluster, version), mut rng) = (grown(seed, mutant)?, Rng::new(seed));
    let (held, held_fence) = cluster.lock(3, b"held")?;
    let rogue = if rng.chance(1, 2) { cluster.add("rogue", "rogue") } else { 0 };
    if rogue == 0 {
        cluster.restart(0);
    }
    let others: Vec<NodeIndex> = cluster.nodes.iter().copied().filter(|&i| i != rogue).collect();
    cluster.world.part(&[rogue], &others);
    cluster.world.step_wall(rogue, [-1, 1][rng.index(2)] * DECADE_MS);
    cluster.world.run_for(Duration::from_millis(1_500 + rng.below(3_000)));
    // A client of the second group, which stays cut off and holds its lock until its lease ends.
    let stranded = cluster.add("stranded", "");
    cluster.world.part(&[stranded], &others);
    cluster.join(stranded);
    cluster.until("it knows its voters", secs(10), |world| world.engine(stranded).roster().group.exists())?;
    let is_used = rng.chance(2, 3);
    let theirs = is_used
        .then(|| Ok::<_, String>([cluster.lock(stranded, b"free")?, cluster.lock(stranded, b"held")?]))
        .transpose()?;
    cluster.world.run_for(secs(1));
    cluster.world.heal();
    cluster.nodes.pop();
    cluster.world.part(&[stranded], &cluster.nodes);
    cluster.join(rogue);
    cluster
        .until("they meet", secs(60), |world| {
            [rogue, 3, 4].iter().all(|&i| world.engine(i).counters().quorum_conflicts > 0)
        })
        .map_err(|what| format!("the majority is dismissed, or {what}"))?;
    let (_, fence) = cluster.lock(4, b"free")?;
    if let Some([(free, free_fence), (_, their_fence)]) = theirs {
        if cluster.world.fence(stranded, free).is_some() {
            return Err("two members hold a lock after the groups have met".into());
        }
        if fence <= free_fence || cluster.world.fence(3, held).is_some_and(|fence| fence < their_fence) {
            return Err("a token is below one of the other group".into());
        }
    } else if cluster.world.fence(3, held) != Some(held_fence) {
        return Err("a group that had granted nothing has ended a claim".into());
    }
    if ![rogue, 4].iter().all(|&i| cluster.has_warned(i, "two quorum groups")) {
        return Err("a side has not warned".into());
    }
    majority_stays(&mut cluster, version)
}

/// Members that can know the working group try to replace it.
fn intrusion(seed: u64, mutant: Option<Mutant>) -> Check {
    let ((mut cluster, version), mut rng) = (grown(seed, mutant)?, Rng::new(seed));
    let (held, fence) = cluster.lock(3, b"held")?;
    let generation = cluster.world.engine(0).roster().group;
    for round in 0..4 {
        let i = match rng.below(3) {
            0 => {
                let name = format!("new{round}");
                let i = cluster.add(&name, &name);
                cluster.join(i);
                i
            }
            1 => {
                let i = rng.index(3);
                cluster.restart(i);
                cluster.join(i);
                i
            }
            _ => {
                let refused = cluster.world.call(4, |engine, now, out| engine.reset_voters(now, &["n4"], out)).is_err();
                let is_answered = |world: &mut World| refused || world.engine(4).reset_refusal().is_some();
                cluster.until("the reset is refused", secs(5), is_answered).map_err(|_| "a reset is not refused")?;
                4
            }
        };
        cluster.world.run_for(secs(5));
        if cluster.world.engine(i).roster().group != generation
            || cluster.world.engine(i).counters().quorum_conflicts > 0
        {
            return Err(format!("{} has founded a second group", cluster.world.name(i)));
        }
        if i > 4 && !cluster.has_warned(i, "conflicts with the cluster") {
            return Err("a conflicting option gives no warning".into());
        }
    }
    if cluster.world.fence(3, held) != Some(fence) {
        return Err("the holder has lost its lock".into());
    }
    majority_stays(&mut cluster, version)
}

/// Any members restart, in any partitions, with any options. Keys may be lost, but in the end there is one group that works.
fn chaos(seed: u64) -> Check {
    let ((mut cluster, _), mut rng) = (grown(seed, None)?, Rng::new(seed));
    for voters in ["n5", "n5,n6", "n0,n1,n2"] {
        cluster.add(&format!("n{}", cluster.nodes.len()), voters);
    }
    let nodes = cluster.nodes.clone();
    for _ in 0..20 {
        let i = rng.index(nodes.len());
        match rng.below(6) {
            0 => {
                let (left, right): (Vec<_>, Vec<_>) = nodes.iter().partition(|_| rng.chance(1, 2));
                cluster.world.part(&left, &right);
            }
            1 => cluster.world.heal(),
            2 => cluster.restart(i),
            3 => _ = cluster.claim(i, format!("{i}").as_bytes(), 1),
            _ => cluster.join(i),
        }
        cluster.world.run_for(Duration::from_millis(rng.below(8_000)));
    }
    cluster.world.heal();
    nodes.iter().for_each(|&i| cluster.join(i));
    cluster.until("all know each other", secs(120), |world| world.all_list(&nodes, nodes.len()))?;
    cluster.world.run_for(secs(40));
    if !follow_one_group(&cluster.world, &nodes) {
        return Err(format!("{:?}", nodes.iter().map(|&i| cluster.world.engine(i).roster()).collect::<Vec<_>>()));
    }
    let mut last = 0;
    for &i in &nodes {
        let (claim, fence) = cluster.lock(i, b"last")?;
        cluster.release(i, claim);
        if std::mem::replace(&mut last, fence) >= fence {
            return Err("a token is not above the last one".into());
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_second_group_gives_way_to_the_older_one() {
    each_seed(30, |seed| meeting(seed, None));
}

/// The loser's only voter had no seat in the winning group, and stopped publishing before all members had seen what it had granted.
#[test]
fn a_loser_without_a_seat_reports_its_grants() {
    meeting(231, None).unwrap();
}

#[test]
#[ignore = "slow"]
fn no_member_replaces_a_group_that_it_can_know() {
    each_seed(30, |seed| intrusion(seed, None));
}

#[test]
#[ignore = "slow"]
fn any_number_of_groups_become_one() {
    each_seed(40, chaos);
}

#[test]
#[ignore = "slow"]
fn the_swarms_notice_each_broken_rule() {
    catches(Mutant::NewestWins, "the majority is dismissed", meeting);
    catches(Mutant::NoEmbargo, "two members hold a lock", meeting);
    catches(Mutant::KeepsLowTokens, "a token is below", meeting);
    catches(Mutant::FoundsBlindly, "has founded a second group", intrusion);
    catches(Mutant::ResetsUnasked, "a reset is not refused", intrusion);
}

#[test]
fn a_working_group_beats_an_older_one_without_a_majority() {
    let (mut cluster, _) = grown(1, None).unwrap();
    [0, 1].into_iter().for_each(|i| cluster.world.power_off(i));
    let lone = cluster.add("lone", "lone");
    cluster.lock(lone, b"lock").unwrap();
    cluster.join(lone);
    cluster.world.run_for(secs(5));
    assert_eq!(cluster.world.engine(2).roster().seats.len(), 3, "it may be an election");
    cluster.until("all follow it", secs(30), |world| follow_one_group(world, &[lone, 2, 3, 4])).unwrap();
    assert_eq!(cluster.world.engine(2).roster().seats.len(), 1);
    let saves =
        |c: &Completion| matches!(c, Completion::Agreed(Agreed::SetAside { entries, .. }) if entries.len() == 1);
    assert!(cluster.world.completions(2).iter().any(saves));
}

#[test]
fn a_reset_behind_a_partition_wins_and_ends_the_old_claims() {
    let (mut cluster, _) = grown(2, None).unwrap();
    let (held, fence) = cluster.lock(3, b"lock").unwrap();
    cluster.world.part(&[4], &[0, 1, 2, 3]);
    cluster.world.run_for(secs(30));
    cluster.world.call(4, |engine, now, out| engine.reset_voters(now, &["n4"], out)).unwrap();
    assert!(cluster.lock(4, b"lock").unwrap().1 > fence);
    cluster.world.heal();
    cluster.until("all follow it", secs(60), |world| follow_one_group(world, &[4, 0, 1, 2, 3])).unwrap();
    cluster.until("the old holder knows", LEASE, |world| world.fence(3, held).is_none()).unwrap();
    assert_eq!(cluster.world.engine(0).roster().seats.len(), 1);
}

/// Its first group has a longer lease than the one after a restart of all voters.
#[test]
fn a_shorter_lease_does_not_cut_the_last_one_short() {
    let mut cluster = Cluster::formed(3, 3, "n0", None).unwrap();
    let (held, _) = cluster.lock(1, b"lock").unwrap();
    let next = cluster.claim(2, b"lock", 1).unwrap();
    cluster.world.run_for(secs(1));
    cluster.world.kill(0);
    let mut hasty = super::cluster::config("n0");
    hasty.set("quorum_lease", "200ms").unwrap();
    let voter = cluster.world.add_at(cluster.world.address(0), "n0", hasty);
    cluster.world.part(&[1], &[voter, 2]);
    cluster.join(voter);
    cluster.until("the next has it", secs(30), |world| world.fence(2, next).is_some()).unwrap();
    assert_eq!(cluster.world.fence(1, held), None);
}

/// The order waited for a minute, and dismissed the voters when they next lost their leader.
#[test]
fn a_pending_reset_ends_when_a_working_majority_shows_up() {
    let (mut cluster, version) = grown(4, None).unwrap();
    cluster.world.part(&[3, 4], &[0, 1, 2]);
    cluster.world.run_for(secs(30));
    cluster.world.pause(3);
    cluster.world.call(4, |engine, now, out| engine.reset_voters(now, &["n3", "n4"], out)).unwrap();
    cluster.world.run_for(secs(3));
    cluster.world.heal();
    cluster.join(4);
    cluster.until("it is refused", secs(20), |world| world.engine(4).reset_refusal().is_some()).unwrap();
    cluster.world.resume(3);
    cluster.world.run_for(secs(5));
    [1, 2].into_iter().for_each(|i| cluster.world.pause(i));
    cluster.world.run_for(secs(15));
    [1, 2].into_iter().for_each(|i| cluster.world.resume(i));
    majority_stays(&mut cluster, version).unwrap();
}

/// The new runs raised their epochs above those of their predecessors, and then did not recognize themselves as seat holders.
#[test]
#[ignore = "slow"]
fn voters_that_restart_with_clocks_set_back_grant_locks_again() {
    each_seed(12, |seed| {
        let voters = 1 + 2 * (seed as usize % 2);
        let mut cluster = Cluster::formed(seed, voters + 1, &VOTERS[..voters].join(","), None)?;
        let client = cluster.nodes[voters];
        for i in cluster.nodes.clone().into_iter().take(voters) {
            cluster.world.kill(i);
            cluster.world.step_wall(i, -3_600_000);
            cluster.restart(i);
        }
        // Sometimes a lone voter founds its group before it hears of its predecessor.
        cluster.world.run_for(secs(seed % 3 * 5));
        cluster.nodes.clone().into_iter().for_each(|i| cluster.join(i));
        cluster.world.run_for(secs(30));
        cluster.lock(client, b"again").map(drop)
    });
}

/// The group's seniority grows with time, and the next turn publishes it. If that turn sent a request, the driver missed the new timer.
#[test]
fn a_request_that_publishes_the_voters_status_reports_its_timers() {
    let (mut world, mut config) = (bruit_sim::World::new(1), super::cluster::config("n0"));
    config.set("gossip_interval", "1ms").and(config.set("probe_interval", "1m")).unwrap();
    let nodes = world.cluster(2, &config);
    world.acquaint(&nodes);
    // Retransmissions back off, so after the first requests only gossip can be due soon.
    world.pause(1);
    let mut gossiped = 0;
    for step in 0..300 {
        world.run_for(secs(1) / 7);
        world.call(0, |engine, now, out| {
            let before = engine.deadline(now.mono);
            engine.request(now, "n1", Body::new("t", b"").unwrap(), None, out).unwrap();
            let after = engine.deadline(now.mono);
            if step > 10 && after < before && after <= Some(now.mono + config.gossip_interval) {
                gossiped += 1;
                assert_eq!(engine.messages_deadline(now.mono), after);
            }
        });
    }
    assert!((1..=5).contains(&gossiped), "{gossiped} requests have started gossip; the seniority grew five times");
}
