//! Locks, elections and agreed keys of whole engines, in the simulated world. `tests/quorum` has the protocol alone.

use bruit_proto::config::Config;
use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::engine::{Claim, Sending};
use bruit_proto::error::{Code, Result};
use bruit_proto::message::Body;
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::time::Duration;
use bruit_proto::view::MemberState;
use bruit_proto::wire::agreement::{Answer, Bytes, Write};
use bruit_sim::{Network, NodeIndex, World};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn config(seats: &str) -> Config {
    let mut config = Config::new();
    config.set("quorum", seats).unwrap();
    config.set("quorum_lease", "4s").unwrap();
    config
}

/// Members n0 to n4, of which the first three have seats. The group grants claims.
fn formed(seed: u64) -> (World, Vec<NodeIndex>) {
    formed_with(seed, &config("n0,n1,n2"))
}

fn formed_with(seed: u64, config: &Config) -> (World, Vec<NodeIndex>) {
    let mut world = World::new(seed);
    let nodes = world.cluster(5, config);
    world.acquaint(&nodes);
    let all = |w: &mut World| nodes[..3].iter().all(|&i| w.engine(i).is_ready_voter());
    world.run_until(secs(10), all).expect("all seats vote");
    // A new generation rests.
    world.run_for(config.quorum_lease * 5 / 4);
    (world, nodes)
}

fn key(text: &str) -> Bytes {
    text.as_bytes().into()
}

fn claim(world: &mut World, i: NodeIndex, text: &str) -> u64 {
    world.call(i, |engine, now, out| engine.claim(now, &key(text), Claim::default(), out)).unwrap()
}

/// The fence of a claim that its member does not know to be lost.
fn fence(world: &mut World, i: NodeIndex, claim: u64) -> Option<u64> {
    world.call(i, |engine, now, _| engine.fence(now, claim))
}

/// Waits until the claim is granted. How long that took, and the fence.
fn granted(world: &mut World, i: NodeIndex, claim: u64) -> (Duration, u64) {
    let took = world.run_until(secs(60), |w| fence(w, i, claim).is_some()).expect("it is granted");
    (took, fence(world, i, claim).expect("it was just granted"))
}

fn lock(world: &mut World, i: NodeIndex, text: &str) -> (u64, u64) {
    let claim = claim(world, i, text);
    (claim, granted(world, i, claim).1)
}

fn release(world: &mut World, i: NodeIndex, claim: u64) {
    world.call(i, |engine, now, out| engine.release(now, claim, out));
}

/// What became of a write.
fn write(world: &mut World, i: NodeIndex, text: &str, value: &str, expected: Option<u64>) -> Answer {
    let writes = vec![Write { key: key(text), value: Some(key(value)), expected, expiry: None }];
    let number = world.call(i, |engine, now, out| engine.write_agreed(now, writes, out)).unwrap();
    answered(world, i, number)
}

fn answered(world: &mut World, i: NodeIndex, number: u64) -> Answer {
    let answer = |w: &World| {
        w.completions(i).iter().find_map(|completion| match completion {
            Completion::Agreed(Agreed::Done { number: n, answer }) if *n == number => *answer,
            _ => None,
        })
    };
    world.run_until(secs(10), |w| answer(w).is_some()).expect("it is answered");
    answer(world).unwrap()
}

#[test]
fn a_lock_goes_from_one_member_to_the_next() {
    let (mut world, nodes) = formed(1);
    let (first, fence) = lock(&mut world, nodes[3], "a");
    let second = claim(&mut world, nodes[4], "a");
    world.run_for(secs(20));
    assert!(self::fence(&mut world, nodes[4], second).is_none());
    release(&mut world, nodes[3], first);
    let (took, next) = granted(&mut world, nodes[4], second);
    assert!(next > fence && took < ms(50), "{took:?}");
}

/// Nobody can tell a machine without power from one behind a broken switch.
#[test]
fn a_holder_that_only_falls_silent_keeps_its_lease() {
    let (mut world, nodes) = formed(2);
    lock(&mut world, nodes[3], "a");
    let next = claim(&mut world, nodes[4], "a");
    world.run_for(secs(5));
    world.power_off(nodes[3]);
    let (took, _) = granted(&mut world, nodes[4], next);
    assert!(took > secs(3) && took < secs(6), "{took:?}");
}

/// The result of the scenario as it is, and with that rule broken at all members.
fn with_and_without<T>(
    rule: Mutant,
    mut scenario: impl FnMut(&mut dyn FnMut(&mut World, &[NodeIndex])) -> T,
) -> [T; 2] {
    let mut mutate = |world: &mut World, nodes: &[NodeIndex]| {
        nodes.iter().for_each(|&i| world.call(i, |engine, _, _| engine.break_agreement(Some(rule))));
    };
    [scenario(&mut |_, _| ()), scenario(&mut mutate)]
}

#[test]
fn what_gossip_thinks_of_a_member_ends_no_claim() {
    let keeps = with_and_without(Mutant::Gullible, |mutate| {
        let mut patient = config("n0,n1,n2");
        patient.set("quorum_lease", "30s").unwrap();
        let (mut world, nodes) = formed_with(3, &patient);
        mutate(&mut world, &nodes);
        let (claim, fence) = lock(&mut world, nodes[3], "a");
        let next = self::claim(&mut world, nodes[4], "a");
        world.pause(nodes[3]);
        let dead = |w: &mut World| w.state(nodes[4], nodes[3]) == Some(MemberState::Dead);
        world.run_until(secs(25), dead).expect("it is silent for long enough");
        world.resume(nodes[3]);
        world.run_for(secs(40));
        self::fence(&mut world, nodes[3], claim) == Some(fence) && self::fence(&mut world, nodes[4], next).is_none()
    });
    assert_eq!(keeps, [true, false]);
}

#[test]
fn an_application_that_reads_no_messages_keeps_its_locks() {
    let keeps = with_and_without(Mutant::StandsInLine, |mutate| {
        let (mut world, nodes) = formed(13);
        mutate(&mut world, &nodes);
        let (claim, fence) = lock(&mut world, nodes[3], "a");
        world.stop_reading(nodes[3], "work");
        for _ in 0..100 {
            let body = Body::new("work", &[7; 1000]).unwrap();
            world.call(nodes[4], |engine, now, out| engine.send(now, "n3", body, Sending::Reliable, out)).unwrap();
        }
        world.run_for(secs(20));
        self::fence(&mut world, nodes[3], claim) == Some(fence)
    });
    assert_eq!(keeps, [true, false]);
}

#[test]
fn a_minority_grants_nothing_and_a_majority_goes_on() {
    let (mut world, nodes) = formed(4);
    let (held, fence) = lock(&mut world, nodes[3], "a");
    world.part(&[nodes[0], nodes[3]], &[nodes[1], nodes[2], nodes[4]]);
    let next = claim(&mut world, nodes[4], "a");
    let other = claim(&mut world, nodes[3], "b");
    let (_, new) = granted(&mut world, nodes[4], next);
    assert!(new > fence && self::fence(&mut world, nodes[3], held).is_none());
    world.run_for(secs(30));
    assert!(self::fence(&mut world, nodes[3], other).is_none());
    world.heal();
    granted(&mut world, nodes[3], other);
}

#[test]
fn the_voters_restart_one_after_the_other_and_nobody_loses_a_lock() {
    let (mut world, nodes) = formed(5);
    let (claim, fence) = lock(&mut world, nodes[3], "a");
    let Answer::Written(version) = write(&mut world, nodes[4], "k", "1", Some(0)) else { panic!("the key is new") };
    for &seat in &nodes[..3] {
        world.kill(seat);
        world.run_for(secs(2));
        world.restart(seat, None);
        assert!(!world.engine(seat).is_ready_voter());
        world.run_until(secs(60), |w| w.engine(seat).is_ready_voter()).expect("it votes again");
    }
    world.run_for(secs(10));
    assert_eq!(self::fence(&mut world, nodes[3], claim), Some(fence));
    assert!(matches!(write(&mut world, nodes[4], "k", "2", Some(version)), Answer::Written(_)));
    assert!(matches!(write(&mut world, nodes[3], "k", "3", Some(version)), Answer::Changed { .. }));
}

#[test]
fn fences_grow_when_all_voters_restart_at_once() {
    let (mut world, nodes) = formed(6);
    let (old, fence) = lock(&mut world, nodes[3], "a");
    nodes[..3].iter().for_each(|&seat| world.kill(seat));
    world.run_for(secs(1));
    nodes[..3].iter().for_each(|&seat| world.restart(seat, None));
    let next = claim(&mut world, nodes[4], "a");
    let (_, new) = granted(&mut world, nodes[4], next);
    assert_eq!(self::fence(&mut world, nodes[3], old), None);
    assert!(new > fence, "{new} after {fence}");
}

#[test]
fn a_member_that_leaves_gives_back_what_it_holds_at_once() {
    let (mut world, nodes) = formed(7);
    for holder in [nodes[3], nodes[0], nodes[1]] {
        lock(&mut world, holder, "a");
        let next = claim(&mut world, nodes[4], "a");
        world.run_for(secs(1));
        world.call(holder, |engine, now, out| engine.leave(now, secs(10), out)).unwrap();
        let (took, _) = granted(&mut world, nodes[4], next);
        assert!(took < ms(300), "{}: {took:?}", world.name(holder));
        release(&mut world, nodes[4], next);
        world.run_for(secs(5));
        world.restart(holder, None);
        world.run_for(secs(10));
    }
}

#[test]
fn locks_work_with_packet_loss() {
    let (mut world, nodes) = formed(8);
    world.set_network(Network::lossy(0.2)).unwrap();
    let mut last = 0;
    for round in 0..40 {
        let holder = nodes[round % 5];
        let (claim, fence) = lock(&mut world, holder, "a");
        assert!(fence > last);
        last = fence;
        release(&mut world, holder, claim);
    }
}

#[test]
fn without_seats_or_a_full_list_a_claim_is_refused() {
    let claim = |config: &Config| -> Result<u64> {
        let mut world = World::new(1);
        let nodes = world.cluster(2, config);
        world.call(nodes[0], |engine, now, out| engine.claim(now, &key("a"), Claim::default(), out))
    };
    assert_eq!(claim(&Config::new()).unwrap_err().code, Code::State);
    let mut partial = config("n0");
    partial.set("membership", "partial").unwrap();
    assert_eq!(claim(&partial).unwrap_err().code, Code::Unsupported);
}

// --- other voters ---

fn set_voters(world: &mut World, i: NodeIndex, names: &[&str]) {
    let number = world.call(i, |engine, now, out| engine.set_voters(now, names, out)).unwrap();
    assert!(matches!(answered(world, i, number), Answer::Written(_)));
}

/// All live members know that these vote.
fn all_know(world: &mut World, nodes: &[NodeIndex], names: &[&str]) {
    let knows = |w: &World, i: NodeIndex| {
        let seats: Vec<&str> = w.engine(i).roster().seats.iter().map(|seat| &**seat).collect();
        seats == names
    };
    world.run_until(secs(30), |w| nodes.iter().all(|&i| knows(w, i))).expect("all know who votes");
}

#[test]
fn voters_are_replaced_while_a_lock_is_held() {
    let (mut world, nodes) = formed(9);
    let (held, fence) = lock(&mut world, nodes[4], "a");
    set_voters(&mut world, nodes[4], &["n0", "n3", "n4"]);
    all_know(&mut world, &nodes, &["n0", "n3", "n4"]);
    // The old voters are a majority of the option.
    nodes[1..3].iter().for_each(|&i| world.kill(i));
    world.run_for(secs(20));
    assert_eq!(self::fence(&mut world, nodes[4], held), Some(fence));
    let next = claim(&mut world, nodes[3], "a");
    release(&mut world, nodes[4], held);
    assert!(granted(&mut world, nodes[3], next).1 > fence);
}

/// Their options say that they are all voters, and they remember nothing.
#[test]
#[ignore = "slow"]
fn restarted_members_learn_that_they_vote_no_more() {
    for seed in 10..30 {
        let (mut world, nodes) = formed(seed);
        set_voters(&mut world, nodes[0], &["n3", "n4"]);
        all_know(&mut world, &nodes, &["n3", "n4"]);
        let (held, fence) = lock(&mut world, nodes[4], "a");
        nodes[..3].iter().for_each(|&i| world.kill(i));
        world.run_for(secs(1));
        for &i in &nodes[..3] {
            // Among themselves they could not know it.
            let member = vec![world.address(nodes[3])];
            world.restart(i, None);
            world.call(i, |engine, now, out| engine.join(now, &[member], out)).unwrap();
        }
        let next = claim(&mut world, nodes[0], "a");
        world.run_for(secs(20));
        assert!(nodes[..3].iter().all(|&i| !world.engine(i).is_ready_voter()), "seed {seed}");
        assert_eq!(self::fence(&mut world, nodes[4], held), Some(fence));
        assert_eq!(self::fence(&mut world, nodes[0], next), None);
        // And back.
        set_voters(&mut world, nodes[1], &["n0", "n1", "n2"]);
        all_know(&mut world, &nodes, &["n0", "n1", "n2"]);
        assert_eq!(self::fence(&mut world, nodes[4], held), Some(fence));
    }
}

#[test]
fn a_person_replaces_a_majority_that_is_lost() {
    let (mut world, nodes) = formed(11);
    let (held, fence) = lock(&mut world, nodes[4], "a");
    let reset = |world: &mut World, i: NodeIndex, names: &[&str]| {
        world.call(i, |engine, now, out| engine.reset_voters(now, names, out)).map_err(|e| e.code)
    };
    assert_eq!(reset(&mut world, nodes[0], &["n0", "n3", "n4"]), Err(Code::State), "the voters can decide");
    nodes[1..3].iter().for_each(|&i| world.power_off(i));
    world.run_for(secs(30));
    assert_eq!(self::fence(&mut world, nodes[4], held), None);
    assert_eq!(reset(&mut world, nodes[4], &["n0", "n3"]), Err(Code::Invalid), "this node is not among them");
    assert_eq!(reset(&mut world, nodes[4], &["n4", "nobody"]), Err(Code::NotFound));
    // One that has never voted gives the order.
    reset(&mut world, nodes[4], &["n0", "n3", "n4"]).unwrap();
    let next = claim(&mut world, nodes[3], "a");
    assert!(granted(&mut world, nodes[3], next).1 > fence);
    // The lost ones come back, and are the majority of their options.
    nodes[1..3].iter().for_each(|&i| world.restart(i, None));
    all_know(&mut world, &nodes, &["n0", "n3", "n4"]);
    world.run_for(secs(20));
    assert!(nodes[1..3].iter().all(|&i| !world.engine(i).is_ready_voter()));
    assert!(self::fence(&mut world, nodes[3], next).is_some());
}

#[test]
fn a_group_begins_by_order_where_no_option_names_voters() {
    let mut world = World::new(12);
    let nodes = world.cluster(5, &Config::new());
    world.acquaint(&nodes);
    world.run_for(secs(5));
    world.call(nodes[1], |engine, now, out| engine.reset_voters(now, &["n0", "n1", "n2"], out)).unwrap();
    all_know(&mut world, &nodes, &["n0", "n1", "n2"]);
    lock(&mut world, nodes[4], "a");
}
