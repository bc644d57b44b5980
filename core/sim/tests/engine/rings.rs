//! Groups of members, and rings that say who owns a key.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crate::stage::Stage;
use bruit_proto::config::Config;
use bruit_proto::error::Code;
use bruit_proto::id::{Epoch, Incarnation, NodeName, RunId};
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::{Filter, Group, GroupChange, Member, MemberState, Meta, Ring, View};
use bruit_proto::wire::frame::{Frame, Runs};

const NOW: Instant = Instant::from_nanos(1_000_000_000_000);

fn member(name: &str, state: MemberState, age_ms: u64) -> Member {
    Member {
        name: NodeName::new(name).unwrap(),
        state,
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
        epoch: Epoch(1),
        run: RunId::new(1).unwrap(),
        incarnation: Incarnation(0),
        since: NOW - Duration::from_millis(age_ms),
        protocol: 1,
        app_version: 0,
        meta: Arc::new(Meta::new()),
        is_local: false,
        is_neighbour: false,
    }
}

fn alive(name: &str) -> Member {
    member(name, MemberState::Alive, 0)
}

fn tagged(name: &str, tags: &[(&str, &str)]) -> Member {
    let meta = tags.iter().map(|&(key, value)| (key.into(), value.as_bytes().into())).collect();
    Member { meta: Arc::new(meta), ..alive(name) }
}

fn view(version: u64, members: &[Member]) -> View {
    let mut members: Vec<Arc<Member>> = members.iter().cloned().map(Arc::new).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let rtt = vec![Duration::ZERO; members.len()];
    View { version, taken: NOW, members: members.into(), rtt, local: 0 }
}

fn ring(members: &[Member]) -> Ring {
    Ring::new(&view(1, members), &[""; 0]).unwrap()
}

fn names<'a>(members: impl IntoIterator<Item = &'a Arc<Member>>) -> Vec<&'a str> {
    members.into_iter().map(|member| &*member.name).collect()
}

fn keys() -> impl Iterator<Item = Vec<u8>> {
    (0..2000).map(|i| format!("user:{i}").into_bytes())
}

// --- rings ---

#[test]
fn keys_have_their_recorded_owners() {
    let file = include_str!("../../../../tests/vectors/rings.txt");
    let (mut now, mut checked) = (ring(&[]), 0);
    for line in file.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        if let Some(listed) = line.strip_prefix("members ") {
            now = ring(&listed.split(' ').map(recorded).collect::<Vec<_>>());
            continue;
        }
        let (key, expected) = line.split_once('\t').expect("a key and its owners");
        let expected: Vec<&str> = expected.split_whitespace().collect();
        assert_eq!(names(now.owners(key.as_bytes(), usize::MAX)), expected, "{key:?}");
        assert_eq!(names(now.owners(key.as_bytes(), 2)), expected[..expected.len().min(2)], "{key:?}");
        assert_eq!(now.owner(key.as_bytes()).map(|member| &*member.name), expected.first().copied(), "{key:?}");
        assert!(now.owners(key.as_bytes(), 0).is_empty());
        checked += 1;
    }
    assert!(checked > 100, "{checked}");
}

/// `name`, or `name/state/age`.
fn recorded(text: &str) -> Member {
    let mut parts = text.split('/');
    let name = parts.next().unwrap();
    let state = match parts.next() {
        None => return alive(name),
        Some("suspect") => MemberState::Suspect,
        Some("dead") => MemberState::Dead,
        Some("left") => MemberState::Left,
        Some(other) => panic!("{other}"),
    };
    member(name, state, parts.next().unwrap().parse().unwrap())
}

#[test]
fn members_get_equal_shares_whatever_their_names() {
    for prefix in ["", "n", "cache-", "10.0.0.", "a-rather-long-name-of-a-member-in-the-cluster-"] {
        let ring = ring(&(0..10).map(|i| alive(&format!("{prefix}{i}"))).collect::<Vec<_>>());
        let (mut first, mut second) = ([0; 10], [0; 10]);
        for key in (0..20_000).map(|i| format!("user:{i}")) {
            let mut best = [0; 2];
            ring.rank(key.as_bytes(), &mut best);
            first[best[0]] += 1;
            second[best[1]] += 1;
        }
        // 2,000 are expected, with a standard deviation of 42.
        assert!(
            first.iter().chain(&second).all(|count| (1_800..2_200).contains(count)),
            "{prefix} {first:?} {second:?}"
        );
    }
}

#[test]
fn only_the_keys_of_a_member_that_ended_move_and_one_that_joins_takes_its_share_from_all() {
    let all: Vec<Member> = ["a", "b", "c", "d", "e"].map(alive).into();
    let (with, without) = (ring(&all), ring(&all[1..]));
    let mut takers = BTreeSet::new();
    for key in keys() {
        let owners = names(with.owners(&key, 5));
        let left: Vec<&str> = owners.iter().copied().filter(|name| *name != "a").collect();
        assert_eq!(names(without.owners(&key, 5)), left, "the others keep their order");
        assert_eq!(without.moved(&with, &key), owners[0] == "a");
        assert_eq!(with.moved(&without, &key), owners[0] == "a");
        if owners[0] == "a" {
            takers.insert(owners[1].to_owned());
        }
    }
    assert_eq!(takers.len(), 4);
}

#[test]
fn a_suspicion_moves_no_key() {
    let names = ["a", "b", "c", "d"];
    let before = ring(&names.map(alive));
    let after = ring(&names.map(|name| if name == "b" { member(name, MemberState::Suspect, 5) } else { alive(name) }));
    for key in keys() {
        assert_eq!(self::names(after.owners(&key, 4)), self::names(before.owners(&key, 4)));
    }
}

/// Members are suspected, refute, die, leave and return at random. Whatever happened before, a suspected member becomes
/// neither owner nor replica, a suspicion moves nothing, and nobody loses a key because another member left.
#[test]
#[ignore = "slow"]
fn a_suspected_member_gets_no_new_keys() {
    let keys: Vec<Vec<u8>> = keys().take(50).collect();
    let mut dice = bruit_proto::rng::Rng::new(7);
    let mut dice = |sides: u64| dice.below(sides);
    let mut members: Vec<Member> = (0..8).map(|i| alive(&format!("m{i}"))).collect();
    let mut before = ring(&members);
    let (mut moves, mut of_suspects) = (0, 0);
    for step in 0..1_000 {
        let now = NOW + Duration::from_millis(step);
        let one = &mut members[dice(8) as usize];
        one.state = match (one.state, dice(3)) {
            (MemberState::Alive, 0) => MemberState::Left,
            (MemberState::Alive, _) => MemberState::Suspect,
            (MemberState::Suspect, 0) => MemberState::Dead,
            (MemberState::Suspect | MemberState::Dead | MemberState::Left, _) => MemberState::Alive,
        };
        one.since = now;
        let changed = one.clone();
        let after = ring(&members);
        let is_alive = |name: &str| members.iter().any(|m| *m.name == *name && m.state == MemberState::Alive);
        let alive = members.iter().filter(|m| m.state == MemberState::Alive).count();
        for key in &keys {
            for copies in 1..=alive {
                let old = names(before.owners(key, copies));
                for name in names(after.owners(key, copies)) {
                    let is_new = !old.contains(&name);
                    moves += usize::from(is_new);
                    assert!(!is_new || is_alive(name), "step {step}: {name} got {key:?} when {changed:?}");
                }
            }
            if changed.state == MemberState::Left {
                for copies in 1..=8 {
                    let mut kept = names(before.owners(key, copies));
                    kept.retain(|name| *name != &*changed.name);
                    let new = names(after.owners(key, copies));
                    assert!(
                        kept.iter().all(|name| new.contains(name)),
                        "step {step}: {kept:?} of {key:?}, not {new:?}"
                    );
                }
            }
            if changed.state == MemberState::Suspect {
                assert_eq!(names(after.owners(key, 8)), names(before.owners(key, 8)), "step {step}");
                of_suspects += usize::from(*after.owner(key).unwrap().name == *changed.name);
            }
        }
        before = after;
    }
    assert!(moves > 10_000 && of_suspects > 1_000, "{moves} {of_suspects}");
}

fn ring_of(stage: &mut Stage) -> Ring {
    let now = stage.now();
    Ring::new(&stage.engine.view(now), &[""; 0]).unwrap()
}

#[test]
fn a_node_knows_which_members_ended_during_a_suspicion() {
    let mut stage = Stage::among(10, Config::new());
    let before = ring_of(&mut stage);
    let accuser = crate::stage::run(3).get().to_le_bytes();
    stage.hear(
        3,
        &[Frame::Suspect { run: crate::stage::run(2), incarnation: Incarnation(0), accusers: Runs(&accuser) }],
    );
    stage.now = stage.now + Duration::from_millis(10);
    stage.hear(5, &[Frame::Left { run: crate::stage::run(5), incarnation: Incarnation(0), age: 0, signature: &[] }]);
    let after = ring_of(&mut stage);
    assert_eq!(after.members().iter().filter(|member| member.state == MemberState::Suspect).count(), 1);
    let (mut moved, mut passed_over) = (0, 0);
    for key in keys() {
        let (old, new) = (names(before.owners(&key, 2)), names(after.owners(&key, 2)));
        if old[0] == "p5" {
            moved += 1;
            passed_over += usize::from(old[1] == "p2");
            assert_ne!(new[0], "p2", "the suspected member keeps its copy, and does not become the owner");
            assert!(old[1] != "p2" || new[1] == "p2");
        } else {
            assert_eq!(new[0], old[0]);
        }
    }
    assert!(moved > 100 && passed_over > 5, "{moved} {passed_over}");
}

#[test]
fn a_ring_of_a_tag_has_the_members_with_that_tag() {
    let members = [tagged("a", &[("role", "cache")]), alive("b"), tagged("c", &[("role", "cache")])];
    let of = |tags: &[&str]| Ring::new(&view(1, &members), tags).map(|ring| ring.members().len());
    assert_eq!((of(&["role=cache"]), of(&[]), of(&["role=db"])), (Ok(2), Ok(3), Ok(0)));
    let none = Ring::new(&view(1, &members), &["role=db"]).unwrap();
    assert!(none.owner(b"k").is_none() && none.owners(b"k", 3).is_empty());
    let error = of(&["=cache"]).unwrap_err();
    assert!(error.code == Code::Invalid && error.text.contains("\"=cache\": expected"), "{error}");
}

// --- groups ---

#[test]
fn a_filter_compares_keys_values_parts_of_values_and_states() {
    let one = tagged("a", &[("role", "db"), ("zone", "eu-west"), ("empty", "")]);
    let matches = |tags: &[&str]| Filter::new(tags).unwrap().matches(&one);
    for tags in
        [&[][..], &["role"], &["role=db"], &["zone*=west"], &["zone*="], &["empty*=", "empty="], &["role", "zone"]]
    {
        assert!(matches(tags), "{tags:?}");
    }
    for tags in [&["rol"][..], &["role=d"], &["role="], &["zone*=east"], &["role", "zone=eu"], &["empty*=a"], &["x*="]]
    {
        assert!(!matches(tags), "{tags:?}");
    }
    let suspect = Member { state: MemberState::Suspect, ..one.clone() };
    let (usual, strict) =
        (Filter::new(&["role"]).unwrap(), Filter::new(&["role"]).unwrap().in_states(&[MemberState::Alive]));
    assert!(usual.matches(&suspect) && !strict.matches(&suspect) && strict.matches(&one));
    for wrong in ["", "=", "=x", "*=x", "a\nb", &"k".repeat(256)] {
        assert_eq!(Filter::new(&[wrong]).unwrap_err().code, Code::Invalid, "{wrong:?}");
    }
}

fn told(group: &mut Group, version: u64, members: &[Member]) -> Vec<String> {
    let changes = group.update(&view(version, members)).into_iter();
    let text = |change| match change {
        GroupChange::Joined(member) => format!("+{}", member.name),
        GroupChange::Left(member) => format!("-{} {:?}", member.name, member.state),
        GroupChange::Updated(member) => format!("~{}", member.name),
        other => panic!("{other:?}"),
    };
    changes.map(text).collect()
}

#[test]
fn a_group_tells_each_change_once() {
    let mut group = Group::new(Filter::new(&["role=db"]).unwrap());
    let db = |name: &str| tagged(name, &[("role", "db")]);
    let all = [db("a"), db("b"), alive("c")];
    assert_eq!(told(&mut group, 1, &all), ["+a", "+b"]);
    assert_eq!(told(&mut group, 1, &all), [""; 0], "the same view again");
    let suspected = [db("a"), Member { state: MemberState::Suspect, ..db("b") }, alive("c")];
    assert_eq!(told(&mut group, 2, &suspected), [""; 0], "a suspected member is still in the group");
    assert_eq!(told(&mut group, 3, &all), [""; 0]);
    let more = [tagged("a", &[("role", "db"), ("load", "3")]), db("b"), db("c")];
    assert_eq!(told(&mut group, 4, &more), ["~a", "+c"]);
    assert_eq!(names(group.members()), ["a", "b", "c"]);
    assert_eq!(told(&mut group, 3, &all), [""; 0], "an older view changes nothing");
    let fewer = [alive("a"), Member { state: MemberState::Dead, ..db("b") }];
    assert_eq!(told(&mut group, 5, &fewer), ["-a Alive", "-b Dead", "-c Alive"], "c is forgotten, and shown as it was");
    assert_eq!(told(&mut group, 6, &[]), [""; 0]);
}

#[test]
fn a_restarted_member_has_left_and_joined() {
    let mut group = Group::new(Filter::new(&[""; 0]).unwrap());
    assert_eq!(told(&mut group, 1, &[alive("a"), alive("b")]), ["+a", "+b"]);
    let restarted = Member { run: RunId::new(2).unwrap(), epoch: Epoch(2), ..alive("a") };
    assert_eq!(told(&mut group, 2, &[restarted, alive("b")]), ["-a Alive", "+a"]);
}
