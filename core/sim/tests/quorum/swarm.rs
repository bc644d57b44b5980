//! Random worlds with random faults: a seed is a run. QUORUM_SEEDS=10000 runs that many, and QUORUM_FIRST=7
//! begins with that one.

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::id::RunId;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

use super::Check;
use super::world::{LOCKS, World};

/// `spares`: processes that vote only if the members change the voters, which they do then.
fn run(seed: u64, spares: usize, mutant: Option<Mutant>) -> Result<World, String> {
    let mut rng = Rng::new(seed);
    let (seats, members) = (1 + rng.index(5), 1 + rng.index(4));
    let mut world = World::with_spares(rng.next_u64(), seats, spares, members, mutant);
    play(&mut world, &mut rng, spares > 0).map(|()| world)
}

fn play(world: &mut World, rng: &mut Rng, changes: bool) -> Check {
    let (seats, calm) = (world.seats.len(), 1 + rng.below(8));
    if rng.chance(3, 4) {
        world.until("all are voters", Duration::from_secs(60), World::all_are_ready)?;
    }
    for _ in 0..80 {
        let seat = rng.index(seats);
        let runs: Vec<RunId> = world.nodes.keys().copied().collect();
        let run = runs.get(rng.index(runs.len().max(1))).copied();
        match rng.below(10 + 4 * calm) {
            0 if world.seats[seat].1 => world.kill(world.run(seat), rng.chance(1, 2)),
            1 if runs.len() > 1 => {
                let run = run.expect("there are some");
                if !world.seats.iter().any(|(voter, _)| voter.run == run) {
                    world.kill(run, rng.chance(1, 2));
                    world.join();
                }
            }
            0..=3 if !world.seats[seat].1 => world.start(seat),
            4 => world.loss = [0, 3, 10, 50][rng.index(4)],
            5 => world.cut = runs.iter().copied().filter(|_| rng.chance(1, 3)).collect(),
            6 => world.cut.clear(),
            7 => {
                let until = world.now + Duration::from_millis(rng.below(5_000));
                run.and_then(|run| world.nodes.get_mut(&run)).into_iter().for_each(|node| node.paused = until);
            }
            8 if changes => {
                let all: Vec<usize> = (0..seats).filter(|_| rng.chance(1, 2)).take(5).collect();
                if let Some(run) = run {
                    world.change_voters(run, if all.is_empty() { &[0] } else { &all })?;
                }
            }
            // As many as a majority would be two groups: each seat may have one living process only.
            8 if world.seats[seat].1 && world.replaced.len() < (seats - 1) / 2 => {
                let until = world.now + Duration::from_millis(rng.below(5_000));
                let old = world.run(seat);
                world.nodes.get_mut(&old).into_iter().for_each(|node| node.paused = until);
                world.replace(seat);
            }
            9 => {
                let gone = std::mem::take(&mut world.replaced);
                gone.iter().for_each(|run| _ = world.nodes.remove(run));
            }
            _ => {
                for _ in 0..rng.below(8) {
                    let runs: Vec<RunId> = world.nodes.keys().copied().collect();
                    if let Some(&run) = runs.get(rng.index(runs.len().max(1))) {
                        world.something(run)?;
                    }
                    world.run_for(Duration::from_millis(rng.below(30)))?;
                }
            }
        }
        world.tell_holders();
        world.run_for(Duration::from_millis(rng.below(800)))?;
    }
    world.cut.clear();
    world.loss = 0;
    let now = world.now;
    world.nodes.values_mut().for_each(|node| node.paused = now);
    let gone = std::mem::take(&mut world.replaced);
    gone.iter().for_each(|run| _ = world.nodes.remove(run));
    (0..seats).for_each(|seat| {
        if !world.seats[seat].1 {
            world.start(seat)
        }
    });
    world.tell_holders();
    let settled = world.until("all are voters", Duration::from_secs(60), World::all_are_ready);
    if changes && settled.is_err() {
        // A majority of the old or the new voters was lost during the change, and a person has to say who votes.
        let seats = world.roster.seats.clone();
        let seat = world.seats.iter().find(|(voter, _)| seats.contains(&voter.seat)).expect("there are seats").0.run;
        world.turn(seat, |node, cx, _| node.group.iter_mut().for_each(|group| group.begin_anew(cx, seats.clone())))?;
        world.until("all are voters by order", Duration::from_secs(60), World::all_are_ready)?;
    } else {
        settled?;
    }
    // Whatever was held is given back or runs out, and everybody gets every lock.
    for key in LOCKS {
        for run in world.nodes.keys().copied().collect::<Vec<_>>() {
            world.release_all(run)?;
        }
        for run in world.nodes.keys().copied().collect::<Vec<_>>() {
            world.claim(run, key, true, Duration::ZERO)?;
            let holds = |w: &World| w.nodes[&run].claims.values().any(|c| c.key == key && c.fence.is_some());
            world.until("a free lock is granted", Duration::from_secs(20), holds)?;
            world.release_all(run)?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn random_faults_break_no_promise() {
    let number = |name| std::env::var(name).ok().and_then(|n| n.parse::<u64>().ok());
    let (first, seeds) = (number("QUORUM_FIRST").unwrap_or(0), number("QUORUM_SEEDS").unwrap_or(200));
    let (mut granted, mut written, mut read, mut lost) = (0, 0, 0, 0);
    for seed in first..first + seeds {
        let world = run(seed, 0, None).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        granted += world.granted;
        written += world.written;
        read += world.read;
        lost += world.lost;
    }
    println!("{seeds} worlds: {granted} claims granted, {lost} lost, {written} writes, {read} reads");
    assert!(
        seeds < 100 || granted > seeds * 10 && written > seeds * 5 && read > seeds && lost > 0,
        "little has happened"
    );
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_while_the_voters_change() {
    let number = |name| std::env::var(name).ok().and_then(|n| n.parse::<u64>().ok());
    let (first, seeds) = (number("QUORUM_FIRST").unwrap_or(0), number("QUORUM_SEEDS").unwrap_or(100));
    let (mut changed, mut granted) = (0, 0);
    for seed in first..first + seeds {
        let world = run(seed, 2, None).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        changed += u64::from(world.roster.change > 0);
        granted += world.granted;
    }
    println!("{seeds} worlds: {changed} with other voters at their end, {granted} claims granted");
    assert!(seeds < 100 || changed > seeds / 4 && granted > seeds * 10, "little has happened");
}

#[test]
fn a_short_swarm_breaks_no_promise() {
    for (seed, spares) in [(0, 0), (1, 0), (2, 2), (3, 2)] {
        assert_eq!(run(seed, spares, None).err(), None, "seed {seed}");
    }
}

/// A group cannot keep its promises among voters that lie. It must not panic, or take memory without a bound.
#[test]
#[ignore = "slow"]
fn lies_cause_no_panic() {
    for seed in 0..60 {
        let mut world = World::new(seed, 3, 2, None);
        world.lies = 5;
        for step in 0..4_000 {
            if step % 40 == 0 {
                let runs: Vec<RunId> = world.nodes.keys().copied().collect();
                let run = runs[world.rng.index(runs.len())];
                let _ = world.something(run);
            }
            let _ = world.step();
            for group in world.nodes.values().filter_map(|node| node.group.as_ref()) {
                let load = group.loads().into_iter().find(|(_, len, most)| len > most);
                assert_eq!(load, None, "seed {seed}");
            }
        }
    }
}
