//! Members with identities sign what they say about themselves, so a member that lies changes nothing about another.

use core::net::SocketAddr;
use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::id::{COUNTER_MAX, Incarnation, RunId, Version};
use bruit_proto::view::{EventKind, MemberState};
use bruit_proto::wire::extensions;
use bruit_proto::wire::frame::{Entries, Frame, Frames, Record, StateEntry, Traits};
use bruit_sim::World;
use bruit_sim::world::Happening;

const N: usize = 7;
const LIAR: usize = 6;
const VICTIM: usize = 3;
const HONEST: [usize; 5] = [0, 1, 2, 4, 5];

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn with_identity() -> Config {
    let mut config = Config::new();
    config.identity = "identity".into();
    config.add_key(&[7; 32]).unwrap();
    config
}

fn set_role(world: &mut World, role: Option<&[u8]>) {
    world.call(VICTIM, |engine, now, out| engine.set_meta(now, &[("role", role)], out)).unwrap();
}

fn has_role(world: &mut World, at: usize, role: Option<&[u8]>) -> bool {
    world.view(at).find("n3").is_some_and(|victim| victim.meta.values().map(|value| &**value).eq(role))
}

/// Also returns a packet with the victim's record, as the liar may have recorded it.
fn formed(seed: u64) -> (World, Vec<u8>) {
    let mut world = World::new(seed);
    world.log = Some(Vec::new());
    let nodes = world.cluster(N, &with_identity());
    set_role(&mut world, Some(b"db"));
    world.run_until(secs(30), |w| w.all_list(&nodes, N)).expect("they find each other");
    world.run_for(secs(5));
    let victim = world.run_id(VICTIM);
    let packets = world.log.take().unwrap().into_iter().rev().filter_map(|(_, happening)| match happening {
        Happening::Packet(letter) => Some(letter.frames),
        Happening::Event(..) => None,
    });
    let packet = packets.into_iter().find(|packet| record_in(packet, victim).is_some()).expect("its record has spread");
    nodes.iter().for_each(|&i| drop(world.take_events(i)));
    (world, packet)
}

fn record_in(packet: &[u8], run: RunId) -> Option<Record<'_>> {
    Frames::parse(packet).unwrap().find_map(|frame| match frame {
        Frame::Record(record) if record.run == run => Some(record),
        _ => None,
    })
}

fn tell_all(world: &mut World, lie: &Frame<'_>) {
    let mut bytes = Vec::new();
    lie.write(&mut bytes);
    HONEST.iter().for_each(|&i| world.inject(LIAR, i, &bytes));
}

fn refused(world: &World, at: usize) -> u64 {
    world.engine(at).counters().identities_refused
}

#[test]
fn nobody_else_makes_a_member_leave_or_move_or_changes_its_metadata() {
    let (mut world, packet) = formed(1);
    let record = record_in(&packet, world.run_id(VICTIM)).unwrap();
    let (run, incarnation, next) = (record.run, record.incarnation, record.incarnation.next());
    let nobody: SocketAddr = "10.0.0.77:7777".parse().unwrap();
    let (version, to) = (record.version, Version(record.version.0 + 1));
    let mut none = Vec::new();
    Entries::push(&mut none, &StateEntry { key: "role", version: to, value: Some(b"none") });
    let entries = Entries(&none);
    let mut relayed = record.traits.extension.to_vec();
    extensions::push(&mut relayed, extensions::RELAYS, |w| w.run(world.run_id(LIAR)));
    let (relayed, unsigned) = (Traits { extension: &relayed, ..record.traits }, Traits::default());
    let lies = [
        Frame::Left { run, incarnation, age: 0, signature: &[] },
        Frame::Left { run, incarnation, age: 0, signature: &[7; 64] },
        Frame::State { run, base: version, to, reset: false, entries },
        Frame::State { run, base: Version(0), to, reset: true, entries: Entries(&[]) },
        Frame::State { run, base: Version(0), to, reset: true, entries: record.state },
        Frame::Record(Record { version: to, state: entries, ..record }),
        Frame::Record(Record { incarnation: next, addr: nobody, ..record }),
        Frame::Record(Record { incarnation: next, traits: relayed, ..record }),
        Frame::Record(Record { incarnation: next, traits: unsigned, ..record }),
        Frame::Record(Record { incarnation: next, app_version: 9, ..record }),
        Frame::Record(Record { run: RunId::new(u64::MAX).unwrap(), epoch: record.epoch.next(), ..record }),
    ];
    for (before, lie) in (0..).zip(&lies) {
        tell_all(&mut world, lie);
        world.run_for(secs(10));
        for i in HONEST {
            assert_eq!(refused(&world, i), before + 1, "{lie}");
            assert!(world.events(i).is_empty(), "{lie}: {:?}", world.events(i));
            assert!(has_role(&mut world, i, Some(b"db")), "{lie}");
        }
    }
}

/// Nobody can sign a death. It counts as a suspicion, which the member refutes.
#[test]
#[ignore = "slow"]
fn a_member_that_is_declared_dead_again_and_again_stays() {
    for pause in [1, 30, 700] {
        let (mut world, _) = formed(pause);
        let run = world.run_id(VICTIM);
        for turn in 0..(5_000 / pause).min(1_000) {
            let known = world.engine(VICTIM).local().incarnation;
            let incarnation = [known, known.next(), Incarnation(COUNTER_MAX)][turn as usize % 3];
            tell_all(&mut world, &Frame::Dead { run, incarnation, age: 0 });
            tell_all(&mut world, &Frame::Forget { run, incarnation, left: 3_600 });
            world.run_for(Duration::from_millis(pause));
        }
        world.run_for(secs(60));
        for i in HONEST {
            let kinds = world.events(i).iter().map(|(_, event)| event.kind);
            let worse: Vec<_> = kinds.filter(|kind| !matches!(kind, EventKind::Suspect | EventKind::Alive)).collect();
            assert_eq!(worse, [], "a lie every {pause} ms, at node {i}");
            assert_eq!(world.state(i, VICTIM), Some(MemberState::Alive));
        }
    }
}

#[test]
fn an_old_record_does_not_bring_an_old_address_back() {
    let (mut world, packet) = formed(2);
    let old = record_in(&packet, world.run_id(VICTIM)).unwrap();
    let moved = SocketAddr::from(([10, 9, 0, 2], old.addr.port()));
    world.readdress(VICTIM, moved);
    let is_there = |w: &mut World| HONEST.iter().all(|&i| w.view(i).find("n3").is_some_and(|m| m.address == moved));
    world.run_until(secs(20), is_there).expect("the member itself can move");
    world.run_for(secs(10));

    let incarnation = world.engine(VICTIM).local().incarnation.next();
    tell_all(&mut world, &Frame::Record(Record { incarnation, ..old }));
    assert!(is_there(&mut world));
}

/// Members without an identity check nothing, and pass the signatures on.
#[test]
#[ignore = "slow"]
fn what_a_member_says_itself_reaches_all_also_through_members_without_identities() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        let mut nodes = vec![world.add("n0", with_identity())];
        for i in 1..20 {
            let mut config = with_identity();
            config.seeds = vec![world.address(0).to_string()];
            if i % 3 > 0 {
                config.identity.clear();
            }
            nodes.push(world.add(&format!("n{i}"), config));
        }
        world.run_until(secs(30), |w| w.all_list(&nodes, 20)).expect("they find each other");
        for role in [Some(&b"db"[..]), Some(&[7; 5_000]), None, Some(b"web")] {
            set_role(&mut world, role);
            world.run_until(secs(5), |w| nodes.iter().all(|&i| has_role(w, i, role))).expect("all have it");
        }
        world.restart(VICTIM, None);
        world.run_until(secs(5), |w| nodes.iter().all(|&i| has_role(w, i, None))).expect("the new run has none");
        world.run_for(secs(5));
        world.call(VICTIM, |engine, now, out| engine.leave(now, secs(5), out)).unwrap();
        let has_left = |w: &mut World| nodes.iter().all(|&i| w.state(i, VICTIM) == Some(MemberState::Left));
        world.run_until(secs(2), has_left).expect("all know that it has left");
        assert!(nodes.iter().all(|&i| refused(&world, i) == 0), "seed {seed}");
    }
}

/// Swarm seed 93001280. A seed gets no WELCOME that tells it the epoch of its earlier run, and it refused that run's record as revived.
#[test]
fn a_seed_that_restarts_after_its_clock_was_set_back_is_listed_again() {
    let mut world = World::new(1);
    let nodes = world.cluster(2, &with_identity());
    world.run_until(secs(30), |w| w.all_list(&nodes, 2)).expect("they find each other");
    world.step_wall(nodes[0], -4_000_000);
    world.restart(nodes[0], None);
    let run = world.run_id(nodes[0]);
    world.run_until(secs(30), |w| w.engine(nodes[1]).is_member(run) && w.agree()).expect("the new run is listed");
}

/// Swarm seed 93007091. The earlier run took a higher epoch and went on as a member, though no other member accepted it.
#[test]
fn a_run_that_a_later_one_of_its_identity_has_replaced_is_told_so_also_if_that_one_is_gone() {
    let (mut world, _) = formed(1);
    world.pause(VICTIM);
    let mut config = with_identity();
    config.seeds = vec![world.address(0).to_string()];
    let later = world.add("n3", config);
    let run = world.run_id(later);
    world.run_until(secs(30), |w| HONEST.iter().all(|&i| w.engine(i).is_member(run))).expect("it takes the name");
    world.kill(later);
    world.resume(VICTIM);
    let is_told = |w: &mut World| w.events(VICTIM).iter().any(|(_, event)| event.kind == EventKind::Conflict);
    world.run_until(secs(60), is_told).expect("CONFLICT");
}

fn has_conflict(world: &World, i: usize) -> bool {
    world.events(i).iter().any(|(_, event)| event.kind == EventKind::Conflict)
}

/// Swarm seed 94005154. A JOIN gave the replaced run a higher epoch at one member, and all the others refused it for ever.
#[test]
fn a_replaced_run_that_joins_again_is_refused_and_told_so() {
    let (mut world, _) = formed(1);
    let earlier = world.run_id(VICTIM);
    world.part(&[VICTIM], &[0, 1, 2, 4, 5, LIAR]);
    let mut config = with_identity();
    config.seeds = vec![world.address(0).to_string()];
    let later = world.add("n3", config);
    let run = world.run_id(later);
    world.run_until(secs(30), |w| HONEST.iter().all(|&i| w.engine(i).is_member(run))).expect("it takes the name");
    world.kill(later);
    // From now on the earlier run pings nobody, so a JOIN is its only way back.
    let is_alone = |w: &mut World| w.live(VICTIM) == 1 && w.live(0) == N - 1;
    world.run_until(secs(300), is_alone).expect("each side declares the other dead");
    world.heal();
    let contact = [vec![world.address(0)]];
    world.call(VICTIM, |engine, now, out| engine.join(now, &contact, out)).unwrap();
    world.run_until(secs(5), |w| has_conflict(w, VICTIM)).expect("CONFLICT");
    assert!(HONEST.iter().all(|&i| !world.engine(i).is_member(earlier)));
}

/// Epochs come from wall clocks, so a later start that never met the earlier run may have the lower epoch.
#[test]
fn a_replaced_run_is_told_so_also_if_its_epoch_is_the_higher_one() {
    let mut world = World::new(1);
    let [a, earlier, b, later] = ["a", "twin", "b", "twin"].map(|name| world.add(name, with_identity()));
    world.step_wall(later, -4_000_000);
    world.restart(later, None);
    assert!(world.engine(later).local().epoch < world.engine(earlier).local().epoch);
    let join = |world: &mut World, from, to| {
        let contact = [vec![world.address(to)]];
        world.call(from, |engine, now, out| engine.join(now, &contact, out)).unwrap();
        world.run_for(secs(5));
    };
    join(&mut world, earlier, a);
    join(&mut world, later, b);
    world.kill(later);
    world.run_until(secs(60), |w| w.live(b) == 1).expect("the later run is declared dead");
    join(&mut world, a, b);
    world.run_until(secs(30), |w| has_conflict(w, earlier)).expect("CONFLICT");
    world.run_until(secs(60), |w| w.all_list(&[a, b], 2)).expect("the other two agree");
}
