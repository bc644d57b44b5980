//! A member that has the key and is faulty. Whatever it says about others, they are alive again within seconds.

use core::net::SocketAddr;
use core::time::Duration;

use crate::stage::Stage;
use bruit_proto::config::{Config, Detector, Membership};
use bruit_proto::id::{COUNTER_MAX, Epoch, Incarnation, RunId, Version};
use bruit_proto::view::{EventKind, Member, MemberState};
use bruit_proto::wire::frame::{Entries, Frame, Record, Runs, StateEntry, Traits};
use bruit_sim::World;

const LIAR: usize = 6;
const VICTIM: usize = 3;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn formed(seed: u64, n: usize, config: &Config) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes = world.cluster(n, config);
    world.call(VICTIM, |e, now, out| e.set_meta(now, &[("role", Some(b"db"))], out)).unwrap();
    if config.membership == Membership::Full {
        world.run_until(secs(30), |w| w.all_list(&nodes, n)).expect("they find each other");
    }
    world.run_for(secs(5));
    (world, nodes)
}

fn encoded(frame: &Frame<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.write(&mut bytes);
    bytes
}

fn record(m: &Member) -> Record<'_> {
    Record {
        name: &m.name,
        run: m.run,
        epoch: m.epoch,
        incarnation: m.incarnation,
        addr: m.address,
        protocol: m.protocol,
        traits: Traits::default(),
        app_version: m.app_version,
        version: Version(0),
        age: 0,
        state: Entries(&[]),
    }
}

/// All false statements about a member.
fn lies(victim: &Member, liar: &Member) -> Vec<(&'static str, Vec<u8>)> {
    let (run, now, true_record) = (victim.run, victim.incarnation, record(victim));
    let (last, soon) = (Incarnation(COUNTER_MAX), Incarnation(now.0 + 1));
    let nobody: SocketAddr = "10.0.0.77:7777".parse().unwrap();
    let accuser = 77u64.to_le_bytes();
    let other = RunId::new(u64::MAX).unwrap();
    let mut none = Vec::new();
    Entries::push(&mut none, &StateEntry { key: "role", version: Version(COUNTER_MAX), value: Some(b"none") });
    let (base, to, state) = (Version(0), Version(COUNTER_MAX), Entries(&none));
    let frames = [
        ("its metadata", Frame::State { run, base, to: Version(2), reset: true, entries: Entries(&[]) }),
        ("its metadata in the last version", Frame::State { run, base, to, reset: true, entries: state }),
        ("its metadata, with its record", Frame::Record(Record { version: to, state, ..true_record })),
        ("that there is news of its metadata", Frame::StateNews { run, version: to }),
        ("LEFT", Frame::Left { run, incarnation: now, age: 0, signature: &[] }),
        ("LEFT long ago", Frame::Left { run, incarnation: now, age: 3_599, signature: &[] }),
        ("LEFT in the last incarnation", Frame::Left { run, incarnation: last, age: 0, signature: &[] }),
        ("DEAD", Frame::Dead { run, incarnation: now, age: 0 }),
        ("DEAD in the last incarnation", Frame::Dead { run, incarnation: last, age: 0 }),
        ("DEAD for ever", Frame::Dead { run, incarnation: last, age: COUNTER_MAX }),
        ("SUSPECT in the last incarnation", Frame::Suspect { run, incarnation: last, accusers: Runs(&accuser) }),
        ("ALIVE in the last incarnation", Frame::Alive { run, incarnation: last }),
        ("FORGET", Frame::Forget { run, incarnation: now, left: 3_600 }),
        ("FORGET it for ever", Frame::Forget { run, incarnation: last, left: COUNTER_MAX }),
        ("in the last epoch", Frame::Record(Record { epoch: Epoch(COUNTER_MAX), ..true_record })),
        ("elsewhere", Frame::Record(Record { incarnation: soon, addr: nobody, ..true_record })),
        (
            "elsewhere, in the last incarnation",
            Frame::Record(Record { incarnation: last, addr: nobody, ..true_record }),
        ),
        (
            "another run of its name",
            Frame::Record(Record { run: other, epoch: victim.epoch.next(), addr: nobody, ..true_record }),
        ),
        (
            "its name is another member's",
            Frame::Record(Record { run: liar.run, epoch: victim.epoch.next(), addr: liar.address, ..true_record }),
        ),
        (
            "the last run of its name, in the last epoch",
            Frame::Record(Record { run: other, epoch: Epoch(COUNTER_MAX), addr: nobody, ..true_record }),
        ),
    ];
    frames.iter().map(|(what, frame)| (*what, encoded(frame))).collect()
}

/// Who receives the lies.
#[derive(Clone, Copy, Debug)]
enum Audience {
    One,
    AllOthers,
    AllAndItself,
}

impl Audience {
    fn has(self, i: usize) -> bool {
        match self {
            Audience::One => i == 1,
            Audience::AllOthers => i != LIAR && i != VICTIM,
            Audience::AllAndItself => i != LIAR,
        }
    }
}

/// After each lie, waits until all members list the victim correctly, and checks that this does not change again.
fn is_back_after_each_lie(n: usize, config: &Config, within: Duration) {
    let known = |world: &mut World| lies(&world.engine(VICTIM).local(), &world.engine(LIAR).local());
    for lie in 0..known(&mut formed(0, n, config).0).len() {
        for (audience, times) in [(Audience::One, 1), (Audience::AllOthers, 1), (Audience::AllAndItself, 5)] {
            let (mut world, nodes) = formed(lie as u64, n, config);
            let (what, bytes) = known(&mut world).swap_remove(lie);
            for _ in 0..times {
                nodes.iter().filter(|&&i| audience.has(i)).for_each(|&i| world.inject(LIAR, i, &bytes));
                world.run_for(Duration::from_millis(300));
            }
            let is_well = |w: &mut World| {
                let (run, at) = (w.run_id(VICTIM), w.address(VICTIM));
                let is_it = |m: &Member| {
                    m.run == run
                        && m.address == at
                        && m.state == MemberState::Alive
                        && m.meta.get("role").is_some_and(|role| **role == *b"db")
                };
                w.all_list(&nodes, n) && nodes.iter().all(|&i| w.view(i).find("n3").is_some_and(|m| is_it(m)))
            };
            let took = world.run_until(secs(600), is_well);
            assert!(took.is_some_and(|took| took <= within), "{what}, to {audience:?}: back after {took:?}");
            world.run_for(secs(60));
            assert!(is_well(&mut world), "{what}, to {audience:?}: it went again");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_live_member_is_alive_again_within_seconds_after_any_lie() {
    is_back_after_each_lie(7, &Config::new(), secs(6));
}

#[test]
#[ignore = "slow"]
fn the_same_holds_in_a_large_cluster_and_with_phi() {
    let mut config = Config::new();
    is_back_after_each_lie(40, &config, secs(12));
    config.detector = Detector::Phi;
    is_back_after_each_lie(7, &config, secs(6));
}

/// With partial membership, a neighbour's state comes only from the neighbour itself.
#[test]
fn neighbours_ignore_what_others_say_of_each_other() {
    let mut config = Config::new();
    config.membership = Membership::Partial;
    let (mut world, nodes) = formed(1, 12, &config);
    let told = lies(&world.engine(VICTIM).local(), &world.engine(LIAR).local());
    for (what, bytes) in &told {
        nodes.iter().filter(|&&i| i != LIAR).for_each(|&i| world.inject(LIAR, i, bytes));
        world.run_for(secs(3));
        assert!(world.is_running(VICTIM) && world.live(VICTIM) > 1, "{what}");
        for kind in [EventKind::Suspect, EventKind::Dead, EventKind::Left] {
            assert!(nodes.iter().all(|&i| world.count(i, kind, VICTIM) == 0), "{what}: {kind:?}");
        }
    }
}

/// The faulty member invents members, each with as much metadata as is allowed.
#[test]
fn the_metadata_of_all_members_together_is_bounded() {
    let mut config = Config::new();
    config.max_members = 4_096;
    let mut stage = Stage::among(3, config);
    let value = [7; 60 << 10];
    let state = |value: &[u8]| {
        let mut state = Vec::new();
        Entries::push(&mut state, &StateEntry { key: "k", version: Version(1), value: Some(value) });
        state
    };
    let tell = |stage: &mut Stage, i: u64, state: &[u8]| {
        stage.hear(1, &[Frame::Record(crate::stage::record(i, &crate::stage::name(i)))]);
        let (base, to) = (Version(0), Version(1));
        stage.hear(1, &[Frame::State { run: crate::stage::run(i), base, to, reset: true, entries: Entries(state) }]);
    };
    let (large, small) = (state(&value), state(b"db"));
    for i in 100..1_400 {
        tell(&mut stage, i, &large);
    }
    tell(&mut stage, 1_400, &small);
    let view = stage.call(|engine, now, _| engine.view(now));
    let kept: usize = view.members.iter().flat_map(|m| m.meta.values()).map(|value| value.len()).sum();
    assert_eq!(view.members.len(), 1_305, "they are listed all the same");
    assert!((60 << 20..=(64 << 20) + (1_300 << 10)).contains(&kept), "{kept} bytes are kept");
    assert_eq!(stage.engine.counters().state_declined, 1_300 - kept as u64 / value.len() as u64);
    assert_eq!(view.find("p1400").unwrap().meta.len(), 1, "a little always has room");

    // A request for metadata that was not kept gets no answer, instead of an empty one.
    let (first, last) = (crate::stage::run(100), crate::stage::run(1_399));
    stage.sent.clear();
    [first, last].iter().for_each(|&run| stage.hear(2, &[Frame::StatePull { run, have: Version(0) }]));
    let answered = |stage: &Stage, of| stage.said(|_, f| matches!(f, Frame::State { run, .. } if *run == of));
    assert_eq!((answered(&stage, first), answered(&stage, last)), (1, 0));

    // When other members are gone there is room again, and the next change brings the metadata.
    for run in (100..200).map(crate::stage::run) {
        let incarnation = Incarnation(0);
        stage.hear(
            1,
            &[Frame::Left { run, incarnation, age: 0, signature: &[] }, Frame::Forget { run, incarnation, left: 60 }],
        );
    }
    stage.hear(1, &[Frame::State { run: last, base: Version(1), to: Version(2), reset: false, entries: Entries(&[]) }]);
    assert!(stage.said(|_, f| matches!(f, Frame::StatePull { run, have: Version(0) } if *run == last)) > 0);
    let (base, to, entries) = (Version(0), Version(2), Entries(&large));
    stage.hear(1, &[Frame::State { run: last, base, to, reset: true, entries }]);
    let view = stage.call(|engine, now, _| engine.view(now));
    assert_eq!(view.find("p1399").unwrap().meta.len(), 1);
}
