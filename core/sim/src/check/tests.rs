use alloc::sync::Arc;

use super::Rule;
use super::history::{History, Status};
use super::runs::{Run, Runs};
use bruit_proto::config::Config;
use bruit_proto::id::{Epoch, Incarnation, NodeName, RunId};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::MemberState::{Alive, Dead, Left, Suspect};
use bruit_proto::view::{Member, MemberState, Meta, View};

fn run(id: u64) -> RunId {
    RunId::new(id).unwrap()
}

/// The member `a` as some node lists it: its run, epoch, incarnation and state.
fn listed(id: u64, epoch: u64, incarnation: u64, state: MemberState) -> Member {
    Member {
        name: NodeName::new("a").unwrap(),
        state,
        address: "10.0.0.1:1".parse().unwrap(),
        epoch: Epoch(epoch),
        run: run(id),
        incarnation: Incarnation(incarnation),
        since: Instant::ZERO,
        protocol: 1,
        app_version: 0,
        meta: Arc::new(Meta::new()),
        is_local: false,
        is_neighbour: false,
    }
}

/// The member `a` had the runs 1 and 2, in the epochs 10 and 20, and raised its incarnation to 3 in both.
fn runs() -> Runs {
    let with_epoch = |epoch| Run {
        name: NodeName::new("a").unwrap(),
        address: "10.0.0.1:1".parse().unwrap(),
        cluster: Arc::new(Config::new()),
        incarnation: Incarnation(3),
        epoch: Epoch(epoch),
    };
    Runs(SortedMap::from_iter([(run(1), with_epoch(10)), (run(2), with_epoch(20))]))
}

/// The rule that is broken if a node lists first the one and then the other.
fn after(first: Member, second: Member) -> Option<Rule> {
    let (mut history, mut runs, config) = (History::default(), runs(), Config::new());
    history.check_member(&mut runs, &config, &first).expect("nothing came before it");
    history.check_member(&mut runs, &config, &second).err().map(|(rule, _)| rule)
}

#[test]
fn the_state_of_a_run_changes_only_in_allowed_ways() {
    let states = [Alive, Suspect, Dead, Left];
    // In the same incarnation, to: alive, suspect, dead, left.
    let rows = [
        (Alive, [true, true, false, true]),
        (Suspect, [false, true, true, true]),
        (Dead, [false, false, true, true]),
        (Left, [false, false, false, true]),
    ];
    for (before, fine) in rows {
        for (state, fine) in states.into_iter().zip(fine) {
            let got = after(listed(1, 10, 2, before), listed(1, 10, 2, state));
            assert_eq!(got, (!fine).then_some(Rule::Transition), "{before:?} to {state:?}");
            let raised = after(listed(1, 10, 2, before), listed(1, 10, 3, state));
            let back = before != Left && state != Dead;
            assert_eq!(raised.is_none(), fine || back, "{before:?} to {state:?}, raised");
        }
    }
}

#[test]
fn epochs_and_incarnations_never_fall() {
    assert_eq!(after(listed(1, 10, 2, Alive), listed(1, 10, 1, Alive)), Some(Rule::Monotone));
    assert_eq!(after(listed(1, 10, 0, Alive), listed(1, 9, 0, Alive)), Some(Rule::Monotone));
    assert_eq!(after(listed(2, 20, 0, Dead), listed(1, 10, 3, Alive)), Some(Rule::Monotone), "an earlier life");
    assert_eq!(after(listed(1, 10, 3, Left), listed(2, 20, 0, Alive)), None, "a later one");
}

#[test]
fn only_a_member_raises_its_own_epoch_and_incarnation() {
    let of = |member: Member| runs().check(&Config::new(), &member).err().map(|(rule, _)| rule);
    assert_eq!(of(listed(1, 10, 3, Alive)), None);
    assert_eq!(of(listed(1, 10, 4, Alive)), Some(Rule::Owner));
    assert_eq!(of(listed(2, 21, 0, Alive)), Some(Rule::Owner));
    assert_eq!(of(listed(1, 21, 0, Alive)), None, "an earlier run of its name was in epoch 20");
    assert_eq!(of(listed(1, 22, 0, Alive)), Some(Rule::Owner));
}

#[test]
fn a_node_that_never_existed_or_of_another_cluster_is_foreign() {
    let mut runs = runs();
    let mut of = |config: &Config, member: &Member| runs.check(config, member).err().map(|(rule, _)| rule);
    let (here, mut there) = (Config::new(), Config::new());
    there.cluster = "there".into();
    assert_eq!(of(&here, &listed(3, 10, 0, Alive)), Some(Rule::Foreign));
    assert_eq!(of(&there, &listed(1, 10, 0, Alive)), Some(Rule::Foreign));
    let mut elsewhere = listed(1, 10, 0, Alive);
    elsewhere.address.set_port(2);
    assert_eq!(of(&here, &elsewhere), Some(Rule::Foreign));
    assert_eq!(of(&here, &listed(1, 10, 0, Alive)), None);
}

#[test]
fn the_events_add_up_to_the_view() {
    let (config, mut history, mut runs) = (Config::new(), History::default(), runs());
    let me = Member { is_local: true, name: NodeName::new("me").unwrap(), ..listed(9, 1, 0, Alive) };
    let view = |members: &[Member]| View {
        version: 1,
        taken: Instant::ZERO,
        members: members.iter().cloned().map(Arc::new).collect(),
        rtt: alloc::vec![Duration::ZERO; members.len()],
        local: members.len() - 1,
    };
    let mut check = |history: &mut History, members: &[Member]| {
        history.check_view(&mut runs, &config, &view(members)).err().map(|(rule, _)| rule)
    };
    let a = listed(1, 10, 0, Alive);
    assert_eq!(check(&mut history, &[a.clone(), me.clone()]), Some(Rule::Story), "no JOIN");
    history.0.insert(a.name.clone(), Status::of(&a));
    assert_eq!(check(&mut history, &[a.clone(), me.clone()]), None);
    assert_eq!(check(&mut history, &[listed(1, 10, 0, Suspect), me.clone()]), Some(Rule::Story), "no SUSPECT");
    assert_eq!(check(&mut history, core::slice::from_ref(&me)), Some(Rule::Story), "no FORGOTTEN");
    assert_eq!(check(&mut history, &[a.clone(), a.clone(), me.clone()]), Some(Rule::Twice));
    let dead = Member { state: Dead, ..me };
    assert_eq!(check(&mut history, &[a, dead]), Some(Rule::Own));
}
