//! Locks from three voters: uncontended, one that all members want, and one for each member.

use bruit_proto::config::Config;
use bruit_proto::consensus::calls;
use bruit_proto::engine::Claim;
use bruit_sim::{Duration, NodeIndex, Topology, World};

use super::{Figure, MINUTE, SAMPLES, SECOND, Sent, cluster, idle, millis};

const VOTERS: usize = 3;

/// How long a contender holds the lock, and how long they contend.
const HOLD: Duration = Duration::from_millis(1);
const CONTENTION: Duration = Duration::from_secs(10);

pub fn lock(members: usize) -> Vec<Figure> {
    let mut config = Config::new();
    config.set("quorum", "n0,n1,n2").expect("the names are valid");
    let world = &mut cluster(members, &config, Topology::Full);
    let unused = idle(world);
    let latency = uncontended(world);
    let ((grants, longest_wait), contention) = contended(world);
    let (acquired, held) = one_each(world);
    let leaders = Vec::from_iter((0..VOTERS).filter(|&i| world.engine(i).counters().quorum_leads > 0));
    let [leader] = leaders[..] else { panic!("the leader has changed: {leaders:?}") };
    let mean_and_leader = |sent: Sent| vec![sent.mean_and_max()[0], sent.0[leader]];
    vec![
        ("Idle, B/s", mean_and_leader(unused)),
        ("A member's first acquisition, ms", vec![millis(latency)]),
        ("All contend for one lock, grants per second", vec![f64::from(grants) / CONTENTION.as_secs_f64()]),
        ("… longest wait, ms", vec![millis(longest_wait)]),
        ("… B/s", mean_and_leader(contention.per(CONTENTION.as_secs_f64()))),
        ("All acquire a lock each at once, ms", vec![millis(acquired)]),
        ("… B/s while they hold them", mean_and_leader(held)),
    ]
}

/// The mean time that a member without a vote or a session takes to get a free lock.
fn uncontended(world: &mut World) -> Duration {
    let times = Vec::from_iter((VOTERS..world.len()).take(SAMPLES).map(|i| {
        let claim = request(world, i, "free");
        let time = world.run_until(MINUTE, |world| world.fence(i, claim).is_some()).expect("the lock is free");
        release(world, i, claim);
        world.run_for(SECOND);
        time
    }));
    times.iter().sum::<Duration>() / times.len() as u32
}

/// Each holder releases the lock and queues again. Returns the number of grants and the longest wait.
fn contended(world: &mut World) -> ((u32, Duration), Sent) {
    let mut claims = Vec::from_iter((0..world.len()).map(|i| request(world, i, "contended")));
    // The first holder keeps the lock until all have queued.
    world.run_for(SECOND * 5);
    let began = world.now().mono;
    let mut waiting_since = vec![began; world.len()];
    let result = Sent::during(world, |world| {
        let (mut grants, mut longest_wait, mut last_fence) = (0, Duration::ZERO, 0);
        while world.now().mono < began + CONTENTION {
            let (i, fence) = next_holder(world, &claims);
            assert!(fence > last_fence, "fencing token {fence} follows {last_fence}");
            (grants, last_fence) = (grants + 1, fence);
            longest_wait = longest_wait.max(world.now().mono.since(waiting_since[i]));
            world.run_for(HOLD);
            assert_eq!(holders(world, &claims), [(i, fence)], "the lock has one holder");
            release(world, i, claims[i]);
            (claims[i], waiting_since[i]) = (request(world, i, "contended"), world.now().mono);
        }
        (grants, waiting_since.iter().map(|&since| world.now().mono.since(since)).fold(longest_wait, Duration::max))
    });
    claims.iter().enumerate().for_each(|(i, &claim)| release(world, i, claim));
    world.run_for(MINUTE);
    result
}

/// Returns the time until every member holds its own lock, and the traffic that renews the leases.
fn one_each(world: &mut World) -> (Duration, Sent) {
    let claims = Vec::from_iter((0..world.len()).map(|i| request(world, i, &format!("own-{i}"))));
    let time = world.run_until(MINUTE, |world| holders(world, &claims).len() == claims.len());
    let (granted, sent) = (holders(world, &claims), idle(world));
    assert!(holders(world, &claims) == granted, "the holders have changed");
    (time.unwrap_or_else(|| panic!("only {} of {} members got their locks", granted.len(), claims.len())), sent)
}

/// Runs step by step, because `run_until` would round each wait up to a millisecond.
fn next_holder(world: &mut World, claims: &[u64]) -> (NodeIndex, u64) {
    let (deadline, mut holder) = (world.now().mono + MINUTE, holders(world, claims).pop());
    loop {
        if let Some(holder) = holder {
            return holder;
        }
        let step = world.step(deadline).expect("a waiter gets the lock");
        holder = step.node.and_then(|i| Some((i, world.fence(i, claims[i])?)));
    }
}

/// The members that hold their claims, with their fencing tokens.
fn holders(world: &World, claims: &[u64]) -> Vec<(NodeIndex, u64)> {
    claims.iter().enumerate().filter_map(|(i, &claim)| Some((i, world.fence(i, claim)?))).collect()
}

fn request(world: &mut World, i: NodeIndex, name: &str) -> u64 {
    let key = calls::prefix(name).expect("the name is valid");
    world.call(i, |engine, now, out| engine.claim(now, &key, Claim::default(), out)).expect("there are voters")
}

fn release(world: &mut World, i: NodeIndex, claim: u64) {
    world.call(i, |engine, now, out| engine.release(now, claim, out));
}
