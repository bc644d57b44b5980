//! Applications that admit or refuse joiners.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::error::Code;
use bruit_proto::outbox::Completion;
use bruit_proto::view::{EventKind, Member, MemberState};
use bruit_sim::{Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// Refuses names that begin with "bad", admits "slow…" after 8 seconds, and never decides about "lost…".
fn doorkeeper(joiner: &Member) -> Option<(Result<(), &'static str>, Duration)> {
    match &*joiner.name {
        name if name.starts_with("bad") => Some((Err("no licence"), Duration::from_millis(20))),
        name if name.starts_with("slow") => Some((Ok(()), secs(8))),
        name if name.starts_with("lost") => None,
        _ => Some((Ok(()), Duration::from_millis(20))),
    }
}

/// `n` members, each with a handler for joiners.
fn guarded(seed: u64, n: usize) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    world.doorkeeper = Some(doorkeeper);
    let nodes = world.cluster(n, &Config::new());
    world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
    nodes.iter().for_each(|&i| judge(&mut world, i, true));
    world.run_for(secs(2));
    (world, nodes)
}

fn judge(world: &mut World, i: usize, judges: bool) {
    world.call(i, |e, now, out| e.judge_joiners(now, judges, out));
}

fn guest(world: &mut World, name: &str, host: usize) -> usize {
    let mut config = Config::new();
    config.seeds = vec![world.address(host).to_string()];
    world.add(name, config)
}

fn join(world: &mut World, guest: usize, host: usize) -> Completion {
    let (seed, before) = (world.address(host), world.completions(guest).len());
    world.call(guest, |e, now, out| e.join(now, &[vec![seed]], out)).unwrap();
    world.run_until(secs(30), |w| w.completions(guest).len() > before).expect("the join ends");
    world.completions(guest)[before].clone()
}

fn judged(world: &World, i: usize) -> u64 {
    world.engine(i).counters().joins_judged
}

#[test]
#[ignore = "slow"]
fn an_accepted_joiner_is_let_in_at_once_and_a_refused_one_learns_why() {
    for seed in 0..20 {
        let (mut world, nodes) = guarded(seed, 5);
        world.set_network(Network::lossy(0.1 * (seed % 3) as f64)).unwrap();
        let (good, bad) = (guest(&mut world, "good", nodes[0]), guest(&mut world, "bad", nodes[0]));
        world.run_until(secs(20), |w| w.engine(good).settled() == Some(Ok(()))).expect("it is in");
        world.run_until(secs(20), |w| w.engine(bad).refusal() == Some("no licence")).expect("it is not");
        assert!(
            matches!(join(&mut world, bad, nodes[0]), Completion::Joined { answered: 0, refused: Some(why), .. } if why == "no licence")
        );
        world.run_until(secs(20), |w| w.engine(bad).settled().is_some()).expect("it knows where it stands");
        assert_eq!(world.engine(bad).settled().unwrap().unwrap_err().code, Code::Refused);
        let warned = |text: &str| text.contains("refused this node: no licence");
        let warning = world.events(bad).iter().find(|(_, e)| e.kind == EventKind::Warning);
        assert!(warned(warning.unwrap().1.text.as_deref().unwrap()));
        world.run_for(secs(60));
        assert_eq!((world.state(nodes[3], good), world.state(nodes[3], bad)), (Some(MemberState::Alive), None));
    }
}

#[test]
fn without_loss_a_joiner_waits_only_for_the_application() {
    let (mut world, nodes) = guarded(1, 5);
    let began = world.now().mono;
    let good = guest(&mut world, "good", nodes[0]);
    world.run_until(secs(5), |w| w.engine(good).live() == 6).expect("it is in");
    let took = world.now().mono.since(began);
    assert!(took < Duration::from_millis(50), "20 ms of it are the application's: {took:?}");
}

#[test]
fn a_member_that_was_away_is_no_joiner_and_a_restarted_one_is() {
    let (mut world, nodes) = guarded(2, 6);
    world.part(&nodes[..2], &nodes[2..]);
    world.run_for(secs(60));
    world.heal();
    world.run_until(secs(120), |w| w.all_list(&nodes, 6)).expect("it heals");
    world.pause(nodes[4]);
    world.run_for(secs(30));
    world.resume(nodes[4]);
    world.run_until(secs(60), |w| w.all_list(&nodes, 6)).expect("it is back");
    assert_eq!(nodes.iter().map(|&i| judged(&world, i)).sum::<u64>(), 0);
    world.kill(nodes[4]);
    world.restart(nodes[4], None);
    world.run_until(secs(60), |w| w.all_list(&nodes, 6)).expect("it is accepted");
    assert!(nodes.iter().map(|&i| judged(&world, i)).sum::<u64>() > 0);
}

/// The joiner gives up after `join_timeout`, and calls its seed again.
#[test]
fn a_joiner_whose_verdict_comes_too_late_is_let_in_at_its_next_attempt() {
    let (mut world, nodes) = guarded(3, 3);
    let slow = guest(&mut world, "slow", nodes[0]);
    world.run_until(secs(60), |w| w.engine(slow).live() == 4).expect("it is in");
    assert_eq!(judged(&world, nodes[0]), 1, "and the application was asked once");
}

#[test]
fn waiting_joiners_are_let_in_when_the_handler_is_removed() {
    let (mut world, nodes) = guarded(4, 3);
    let lost = guest(&mut world, "lost", nodes[0]);
    world.run_for(secs(3));
    assert_eq!(world.state(nodes[0], lost), None);
    judge(&mut world, nodes[0], false);
    assert_eq!(world.state(nodes[0], lost), Some(MemberState::Alive));
}

/// If a member has no handler, everybody can join through it, as the documentation says. So the first members need one
/// each.
#[test]
fn a_joiner_that_was_let_in_by_a_member_without_a_handler_is_listed_by_all() {
    let (mut world, nodes) = guarded(5, 4);
    judge(&mut world, nodes[3], false);
    let bad = guest(&mut world, "bad", nodes[3]);
    world.run_until(secs(10), |w| w.state(nodes[0], bad) == Some(MemberState::Alive)).expect("news of it is believed");
}
