//! The first moments of a member of edition 2: the verdict of `join`, and the messages that precede its handlers.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::engine::{Arrival, Dials, EarlyMessages, Sending};
use bruit_proto::error::Code;
use bruit_proto::message::Body;
use bruit_proto::outbox::Outbox;
use bruit_proto::rng::Rng;
use bruit_sim::world::address;
use bruit_sim::{Network, World};

const TICK: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(20);

fn with_seeds(seeds: &[usize]) -> Config {
    let mut config = Config::new();
    config.seeds = seeds.iter().map(|&i| address(i).to_string()).collect();
    config
}

fn verdict(world: &mut World, i: usize, dials: Dials) -> Result<(), Code> {
    let began = world.now_at(i).mono;
    let arrival = Arrival { began, deadline: Some(began + TIMEOUT) };
    loop {
        if let Some(verdict) = arrival.verdict(world.engine(i), world.now_at(i).mono, dials, None) {
            return verdict.map_err(|error| error.code);
        }
        world.run_for(TICK);
    }
}

#[test]
fn a_node_starts_a_cluster_only_if_it_is_a_seed_and_no_process_runs_at_the_others() {
    let (nothing, seed) = (Dials::default(), Some(address(0)));
    let (paused, other_key) = (Dials { accepted: seed, ..nothing }, Dials { accepted: seed, hung_up: seed });
    let cases = [
        (&[0, 1][..], nothing, Ok(())),
        (&[0, 1], paused, Err(Code::Timeout)),
        (&[0, 1], other_key, Err(Code::Auth)),
        (&[0], nothing, Err(Code::Timeout)),
        (&[0], paused, Err(Code::Timeout)),
        (&[0], other_key, Err(Code::Auth)),
    ];
    for (seeds, dials, expected) in cases {
        let mut world = World::new(1);
        world.add("seed", Config::new());
        world.power_off(0);
        world.add("joiner", with_seeds(seeds));
        assert_eq!(verdict(&mut world, 1, dials), expected, "{seeds:?}, {dials:?}");
    }
}

#[test]
fn members_that_start_together_all_arrive() {
    for seed in crate::seeds(8) {
        let mut world = World::new(seed);
        world.set_network(Network::lossy(0.1)).unwrap();
        (0..3).for_each(|i| _ = world.add(&format!("n{i}"), with_seeds(&[0, 1, 2])));
        assert!((0..3).all(|i| verdict(&mut world, i, Dials::default()).is_ok() && world.live(i) > 1), "seed {seed}");
    }
}

/// Each message is delivered once and in order, if its handler exists within a second. Otherwise the holding ends.
#[test]
fn early_messages_wait_a_second_for_their_handlers() {
    const TOPICS: [&str; 3] = ["first", "second", "never"];
    for seed in crate::seeds(32) {
        let (mut world, mut rng) = (World::new(seed), Rng::new(seed));
        world.add("sender", Config::new());
        world.add("joiner", with_seeds(&[0]));
        world.run_until(TIMEOUT, |world| world.live(0) == 2).unwrap();
        let subscribed_at = [rng.below(95), rng.below(95), u64::MAX];
        let (mut early, mut sent, mut handled) = (Some(EarlyMessages::default()), Vec::new(), Vec::new());
        for tick in 0..300 {
            if tick < 200 && rng.chance(1, 2) {
                let topic = rng.index(TOPICS.len());
                let body = Body::new(TOPICS[topic], &[tick as u8]).unwrap();
                world.call(0, |engine, now, out| engine.send(now, "joiner", body, Sending::Reliable, out)).unwrap();
                sent.extend((TOPICS[topic] != "never").then_some((TOPICS[topic].to_string(), tick as u8)));
            }
            world.run_for(TICK);
            let mut out = Outbox::new(1400);
            out.messages.extend(world.take_messages(1).into_iter().map(|(_, message)| message));
            let has_handler = |topic: &str| TOPICS.iter().zip(subscribed_at).any(|(&it, at)| it == topic && at <= tick);
            early.take_if(|early| !early.sift(world.engine(1), world.now_at(1).mono, &mut out, has_handler, |_| true));
            let bodies = out.messages.iter().map(|message| &message.body).filter(|body| has_handler(body.topic()));
            handled.extend(bodies.map(|body| (body.topic().to_string(), body.data()[0])));
        }
        sent.sort();
        handled.sort_by(|a, b| a.0.cmp(&b.0));
        assert!(early.is_none(), "seed {seed}");
        assert_eq!(handled, sent, "seed {seed}");
    }
}
