//! What the group promises, one scenario each. Where a rule makes it true, the scenario fails without that rule.

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::id::RunId;
use bruit_proto::time::Duration;
use bruit_proto::wire::agreement::{Answer, Expiry, Write};

use super::world::{LEASE, LOCKS, World, bytes};
use super::{Check, needs_rule};

const LOCK: &str = LOCKS[0];
const REGISTER: &str = "register/a";
const LONG: Duration = Duration::from_secs(3600);

/// All seats vote, and the group grants claims.
fn settled(seats: usize, members: usize, mutant: Option<Mutant>) -> Result<(World, Vec<RunId>), String> {
    settled_with(3, seats, members, mutant)
}

fn settled_with(
    seed: u64,
    seats: usize,
    members: usize,
    mutant: Option<Mutant>,
) -> Result<(World, Vec<RunId>), String> {
    let mut world = World::new(seed, seats, members, mutant);
    world.until("all are voters", Duration::from_secs(60), World::all_are_ready)?;
    world.run_for(LEASE * 2)?;
    let members = world.nodes.iter().filter(|(_, node)| node.group.is_none()).map(|(&run, _)| run).collect();
    Ok((world, members))
}

fn lock(world: &mut World, run: RunId) -> Check {
    world.claim(run, LOCK, true, LONG)?;
    world.until("the lock is granted", Duration::from_secs(20), |w| w.fence(run, LOCK).is_some())
}

#[test]
fn a_released_lock_goes_on_within_milliseconds() {
    let (mut world, members) = settled(3, 2, None).unwrap();
    lock(&mut world, members[0]).unwrap();
    world.claim(members[1], LOCK, true, LONG).unwrap();
    world.run_for(Duration::from_secs(5)).unwrap();
    let began = world.now;
    world.release_all(members[0]).unwrap();
    world.until("it goes on", LEASE, |w| w.fence(members[1], LOCK).is_some()).unwrap();
    assert!(world.now.since(began) < Duration::from_millis(20), "{:?}", world.now.since(began));
}

#[test]
fn a_killed_holder_is_replaced_at_once_and_a_silent_one_after_its_lease() {
    for (is_seen, least, most) in [(true, 0, 100), (false, 1_500, 3_500)] {
        let (mut world, members) = settled(3, 2, None).unwrap();
        lock(&mut world, members[0]).unwrap();
        world.claim(members[1], LOCK, true, LONG).unwrap();
        world.run_for(Duration::from_secs(5)).unwrap();
        let began = world.now;
        world.kill(members[0], is_seen);
        world.until("it goes on", LEASE * 2, |w| w.fence(members[1], LOCK).is_some()).unwrap();
        let took = world.now.since(began).as_millis();
        assert!((least..most).contains(&took), "seen: {is_seen}, took {took} ms");
    }
}

#[test]
fn a_holder_that_was_stopped_knows_that_it_has_lost_before_it_does_anything() {
    needs_rule(Mutant::Timeless, |mutant| {
        let (mut world, members) = settled(3, 2, mutant)?;
        lock(&mut world, members[0])?;
        world.nodes.get_mut(&members[0]).unwrap().paused = world.now + LONG;
        lock(&mut world, members[1])?;
        // If it goes on now, it asks before it reads what others have sent it.
        match (world.fence(members[0], LOCK), world.fence(members[1], LOCK)) {
            (None, Some(_)) => Ok(()),
            holders => Err(format!("the fences are {holders:?}")),
        }
    });
}

/// The process is stopped between the check and the write. No lock service can prevent that, but the store can.
#[test]
fn a_store_that_refuses_lower_fences_is_safe_from_a_stopped_holder() {
    let written = |refuses: bool| {
        let (mut world, members) = settled(3, 2, None).unwrap();
        let (mut highest, mut value) = (0, "");
        let mut store = |fence: u64, new: &'static str| {
            if fence >= highest || !refuses {
                (highest, value) = (fence, new);
            }
            value
        };
        lock(&mut world, members[0]).unwrap();
        let checked = world.fence(members[0], LOCK).unwrap();
        world.nodes.get_mut(&members[0]).unwrap().paused = world.now + Duration::from_secs(10);
        lock(&mut world, members[1]).unwrap();
        store(world.fence(members[1], LOCK).unwrap(), "of the second");
        store(checked, "of the first")
    };
    assert_eq!(written(true), "of the second");
    assert_eq!(written(false), "of the first");
}

/// It reaches one voter, which does not lead.
#[test]
fn a_client_needs_to_reach_one_voter_only() {
    needs_rule(Mutant::Aloof, |mutant| {
        let (mut world, members) = settled(3, 1, mutant)?;
        let leader = world.leader().unwrap();
        let others: Vec<RunId> = (0..3).map(|seat| world.run(seat)).filter(|&run| run != leader).collect();
        world.apart = vec![[members[0], leader], [members[0], others[0]]];
        lock(&mut world, members[0])?;
        let fence = world.fence(members[0], LOCK);
        world.run_for(LEASE * 5)?;
        if world.fence(members[0], LOCK) == fence { Ok(()) } else { Err("its lock is lost".to_owned()) }
    });
}

#[test]
fn a_minority_grants_nothing() {
    let (mut world, members) = settled(5, 2, None).unwrap();
    world.cut = vec![members[0], world.run(0), world.run(1)];
    world.claim(members[0], LOCK, true, LONG).unwrap();
    world.run_for(Duration::from_secs(60)).unwrap();
    assert_eq!(world.fence(members[0], LOCK), None);
    lock(&mut world, members[1]).unwrap();
    world.release_all(members[1]).unwrap();
    world.cut.clear();
    world.until("it is granted", LEASE * 4, |w| w.fence(members[0], LOCK).is_some()).unwrap();
}

/// Each would take the other for dead, and grant the lock.
#[test]
fn two_voters_cannot_replace_each_other() {
    needs_rule(Mutant::Half, |mutant| {
        let (mut world, members) = settled(2, 2, mutant)?;
        world.cut = vec![members[0], world.run(0)];
        world.claim(members[0], LOCK, true, LONG)?;
        world.claim(members[1], LOCK, true, LONG)?;
        world.run_for(Duration::from_secs(60))?;
        if members.iter().any(|&run| world.fence(run, LOCK).is_some()) {
            return Err("one of two voters has decided".to_owned());
        }
        world.cut.clear();
        world.until("one has it", LEASE * 5, |w| members.iter().any(|&run| w.fence(run, LOCK).is_some()))
    });
}

/// Members keep what they hold while the voters elect a leader.
#[test]
fn a_new_leader_ends_no_session_too_early() {
    needs_rule(Mutant::HastyLeader, |mutant| {
        let (mut world, members) = settled(3, 2, mutant)?;
        lock(&mut world, members[0])?;
        world.claim(members[1], LOCK, true, LONG)?;
        let fence = world.fence(members[0], LOCK);
        // The followers learn that the session is committed.
        world.run_for(LEASE / 4)?;
        world.kill(world.leader().unwrap(), true);
        world.run_for(Duration::from_secs(20))?;
        if world.fence(members[0], LOCK) == fence { Ok(()) } else { Err("the holder has lost its lock".to_owned()) }
    });
}

#[test]
fn a_new_generation_rests_until_old_holders_know() {
    needs_rule(Mutant::Restless, |mutant| {
        // The voters have to be quick to do harm.
        (0..20).try_for_each(|seed| {
            let (mut world, members) = settled_with(seed, 3, 2, mutant)?;
            lock(&mut world, members[0])?;
            let old = world.fence(members[0], LOCK);
            world.claim(members[1], LOCK, true, LONG)?;
            // Nobody can tell the holder.
            world.cut = vec![members[0]];
            (0..3).for_each(|seat| world.kill(world.run(seat), true));
            (0..3).for_each(|seat| world.start(seat));
            world.until("it goes on", LEASE * 5, |w| w.fence(members[1], LOCK) > old)
        })
    });
}

#[test]
fn clocks_of_different_rates_do_no_harm() {
    needs_rule(Mutant::NoMargin, |mutant| {
        let (mut world, members) = settled(3, 2, mutant)?;
        lock(&mut world, members[0])?;
        world.claim(members[1], LOCK, true, LONG)?;
        world.set_rate(members[0], 950);
        (0..3).for_each(|seat| world.set_rate(world.run(seat), 1050));
        world.run_for(Duration::from_secs(5))?;
        world.cut = vec![members[0]];
        world.until("it goes on", LEASE * 5, |w| w.fence(members[1], LOCK).is_some())
    });
}

#[test]
fn a_lease_begins_when_its_holder_asked_for_it() {
    needs_rule(Mutant::CountsFromReceipt, |mutant| {
        let (mut world, members) = settled(3, 2, mutant)?;
        lock(&mut world, members[0])?;
        world.claim(members[1], LOCK, true, LONG)?;
        world.slow = Some((members[0], Duration::from_millis(1_200)));
        world.run_for(Duration::from_secs(5))?;
        world.mute = Some(members[0]);
        world.until("it goes on", LEASE * 5, |w| w.fence(members[1], LOCK).is_some())
    });
}

/// The deposed leader was stopped, and has requests in its socket when it goes on.
#[test]
fn a_leader_that_was_stopped_does_not_answer_from_memory() {
    needs_rule(Mutant::NeverConfirms, |mutant| {
        let (mut world, members) = settled(3, 2, mutant)?;
        let leader = world.leader().unwrap();
        world.read(members[0], REGISTER)?;
        world.write(members[1], REGISTER, false)?;
        world.run_for(Duration::from_secs(1))?;
        let until = world.now + Duration::from_secs(4);
        world.nodes.get_mut(&leader).unwrap().paused = until;
        world.cut = vec![leader, members[0]];
        let written = world.written;
        // A session can expire during the election, which leaves the outcome of its writes unknown. So write afterwards.
        world.run_for(LEASE)?;
        world.write(members[1], REGISTER, false)?;
        world.until("it is written", Duration::from_millis(1500), |w| w.written > written)?;
        world.read(members[0], REGISTER)?;
        world.run_for(Duration::from_secs(5))?;
        world.cut.clear();
        let read = world.read;
        world.until("it is read", Duration::from_secs(5), |w| w.read > read)
    });
}

#[test]
fn fences_grow_though_the_clocks_were_set_back() {
    needs_rule(Mutant::Forgetful, |mutant| {
        for killed in [2, 3] {
            let (mut world, members) = settled(3, 1, mutant)?;
            lock(&mut world, members[0])?;
            let old = world.fence(members[0], LOCK);
            world.wall = -500_000;
            // Those that are left remember: a voter, or a member.
            (0..killed).for_each(|seat| world.kill(world.run(seat), true));
            world.run_for(LEASE * 2)?;
            (0..killed).for_each(|seat| world.start(seat));
            lock(&mut world, members[0])?;
            if world.fence(members[0], LOCK) < old {
                return Err("its fence is lower than the last one".to_owned());
            }
        }
        Ok(())
    });
}

#[test]
fn a_claim_that_was_given_up_is_not_granted_for_ever() {
    needs_rule(Mutant::Hoarder, |mutant| {
        let (mut world, members) = settled(3, 3, mutant)?;
        lock(&mut world, members[0])?;
        world.claim(members[1], LOCKS[1], true, LONG)?;
        world.claim(members[1], LOCK, true, LONG)?;
        world.run_for(Duration::from_secs(1))?;
        world.turn(members[1], |node, cx, _| {
            let claim = *node.claims.iter().find(|(_, claimed)| claimed.key == LOCK).unwrap().0;
            node.claims.remove(&claim);
            assert_eq!(node.client.release(cx.now, claim), None);
        })?;
        world.claim(members[2], LOCK, true, LONG)?;
        world.release_all(members[0])?;
        world.until("the next one gets it", Duration::from_secs(60), |w| w.fence(members[2], LOCK).is_some())
    });
}

/// The next holder learns of it first, because messages to the last one are slow.
#[test]
fn a_claim_that_is_being_handed_over_is_not_said_to_be_held() {
    needs_rule(Mutant::HoldsOn, |mutant| {
        let (mut world, members) = settled(3, 2, mutant)?;
        lock(&mut world, members[0])?;
        world.claim(members[1], LOCK, true, LONG)?;
        world.run_for(Duration::from_secs(1))?;
        world.slow = Some((members[0], Duration::from_millis(500)));
        world.hand_over(members[0], LOCK, members[1])?;
        world.until("the other one has it", LEASE, |w| w.fence(members[1], LOCK).is_some())
    });
}

#[test]
fn a_claim_is_held_again_when_the_voters_refuse_to_hand_it_over() {
    let (mut world, members) = settled(3, 2, None).unwrap();
    lock(&mut world, members[0]).unwrap();
    let fence = world.fence(members[0], LOCK);
    world.hand_over(members[0], LOCK, members[1]).unwrap();
    assert_eq!(world.fence(members[0], LOCK), None);
    world.until("they refuse", LEASE, |w| w.fence(members[0], LOCK) == fence).unwrap();
}

/// Its answer is lost with the session, and it was seen by others.
#[test]
fn a_write_of_which_nothing_is_known_is_not_repeated() {
    needs_rule(Mutant::Repeats, |mutant| {
        let (mut world, members) = settled(3, 2, mutant)?;
        lock(&mut world, members[0])?;
        world.slow = Some((members[0], LEASE * 3));
        world.write(members[0], REGISTER, false)?;
        world.run_for(Duration::from_millis(500))?;
        world.read(members[1], REGISTER)?;
        world.run_for(Duration::from_secs(3))?;
        world.write(members[1], REGISTER, false)?;
        world.run_for(LEASE * 3)?;
        world.slow = None;
        world.run_for(LEASE * 5)
    });
}

#[test]
fn the_group_speaks_the_version_of_its_oldest_voter() {
    needs_rule(Mutant::Modern, |mutant| {
        let mut world = World::new(3, 3, 0, mutant);
        let member = world.join();
        world.kill(world.run(0), true);
        world.seats[0].0.version = 1;
        world.start(0);
        world.until("the old version votes", Duration::from_secs(60), World::all_are_ready)?;
        world.claim(member, LOCK, true, LONG)?;
        world.run_for(Duration::from_secs(10))?;
        if !world.all_are_ready() || world.fence(member, LOCK).is_some() {
            return Err("a voter does not understand the others".to_owned());
        }
        world.kill(world.run(0), true);
        world.seats[0].0.version = 2;
        world.start(0);
        world.until("it is granted", Duration::from_secs(20), |w| w.fence(member, LOCK).is_some())
    });
}

#[test]
fn an_old_learner_that_cannot_hold_the_state_does_not_stop_its_timers() -> Check {
    let mut world = World::with_spares(3, 3, 1, 0, None);
    let member = world.join();
    world.kill(world.run(3), true);
    world.seats[3].0.version = 2;
    world.start(3);
    lock(&mut world, member)?;
    let expiring =
        |key, ms| Write { key: bytes(key), expected: None, value: Some(bytes("")), expiry: Some(Expiry::AfterMs(ms)) };
    let writes = vec![expiring("brief", 5_000), expiring("long", 20_000)];
    world.turn(member, |node, cx, _| _ = node.client.write(cx.now, writes))?;
    world.change_voters(member, &[0, 1, 3])?;
    world.run_for(Duration::from_secs(10))?;
    let machine = world.nodes[&world.leader().unwrap()].group.as_ref().unwrap().machine();
    assert!(machine.get(b"brief").is_none() && machine.get(b"long").is_some());
    world.until("it votes once the state fits", Duration::from_secs(20), |w| w.roster.change > 0 && w.all_are_ready())
}

#[test]
fn slow_replies_cause_no_retries() -> Check {
    let (mut world, members) = settled(3, 1, None)?;
    lock(&mut world, members[0])?;
    world.slow = Some((members[0], Duration::from_millis(300)));
    world.run_for(LEASE * 2)?;
    assert!(world.until("it retries", LEASE * 5, |w| w.nodes[&members[0]].client.is_unanswered()).is_err());
    assert!(world.fence(members[0], LOCK).is_some());
    Ok(())
}

/// A renewal lists the claims that are still wanted, and may leave together with the release of another one.
#[test]
fn a_release_says_that_it_has_ended_its_claim() {
    let (mut world, members) = settled(3, 1, None).unwrap();
    for _ in 0..50 {
        lock(&mut world, members[0]).unwrap();
        let pause = world.rng.below(700);
        world.run_for(Duration::from_millis(pause)).unwrap();
        world.release_all(members[0]).unwrap();
        world.run_for(Duration::from_millis(20)).unwrap();
        assert_eq!(world.released.pop(), Some(Some(Answer::Ended)));
    }
}

#[test]
fn voters_roll_back_to_protocol_2_and_forward_again_under_a_lock() -> Check {
    let (mut world, members) = settled(3, 1, None)?;
    lock(&mut world, members[0])?;
    let fence = world.fence(members[0], LOCK);
    for (version, seat) in [2, 3].into_iter().flat_map(|version| (0..3).map(move |seat| (version, seat))) {
        world.turn(world.run(seat), |node, cx, _| _ = node.group.as_mut().unwrap().hand_over(cx))?;
        world.run_for(Duration::from_millis(100))?;
        world.kill(world.run(seat), true);
        world.seats[seat].0.version = version;
        world.start(seat);
        world.write(members[0], REGISTER, false)?;
        world.until("it votes", Duration::from_secs(10), World::all_are_ready)?;
        world.run_for(LEASE)?;
        let machine = world.nodes[&world.run(seat)].group.as_ref().unwrap().machine();
        assert_eq!(machine.settings().is_some(), (version, seat) == (3, 2));
    }
    assert_eq!((world.fence(members[0], LOCK), world.written), (fence, 6));
    Ok(())
}

#[test]
fn the_leader_forgets_clients_that_have_gone() -> Check {
    let (mut world, members) = settled(3, 8, None)?;
    for member in members {
        lock(&mut world, member)?;
        world.kill(member, true);
        world.run_for(LEASE * 3)?;
    }
    let loads = world.nodes[&world.leader().unwrap()].group.as_ref().unwrap().loads();
    assert_eq!(loads.iter().find(|load| load.0.starts_with("clients")).unwrap().1, 1);
    Ok(())
}
