//! Caches that exchange damaged packets, as a faulty member would send them.

use bruit_proto::cache::{Cache, Listing, Output, Settings};
use bruit_proto::id::RunId;
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::cache::{Action, Operation, Packet};

const SETTINGS: Settings = Settings { max_bytes: 8 << 10, copies: 2 };

#[test]
#[ignore = "slow"]
fn no_packet_causes_a_panic_or_overfills_the_store() {
    assert!(crate::seeds(100).map(run).sum::<usize>() > 0, "some calls finish");
}

/// Returns the number of finished calls.
fn run(seed: u64) -> usize {
    let (rng, out, mut now) = (&mut Rng::new(seed), &mut Output::default(), Instant::ZERO);
    let runs = [1, 2, 3].map(|id| RunId::new(id).unwrap());
    let listing = Listing { is_live: true, opening: Some(1), ..Listing::default() };
    let mut caches = runs.map(|me| {
        let mut cache = Cache::new(now, (0, me, 1), SETTINGS, rng);
        cache.on_members(now, runs.into_iter().filter(|&run| run != me).map(|run| (run, listing)).collect(), true, out);
        cache
    });
    for call in 0..600 {
        let (from, ttl) = (rng.index(3), Duration::from_secs(rng.next_u64() >> rng.below(64)));
        let actions = [
            Action::Set { ttl: Some(ttl), if_version: None },
            Action::Incr { by: rng.next_u64() as i64, ttl: None, create: true },
            Action::Acquire { cost: rng.next_u64() as u32, limit: u32::MAX, window: ttl },
            Action::Touch { ttl: Some(ttl) },
        ];
        now = now + Duration::from_millis(20);
        caches[from].call(call, Some(vec![Operation::new(&[rng.below(99) as u8], actions[rng.index(4)], b"7")]));
        caches[from].step(now, &|_| false, out);
        for mut sent in std::mem::take(&mut out.packets) {
            let at = rng.index(sent.bytes.len());
            sent.bytes[at] ^= u8::from(rng.chance(call, 5000)) << rng.below(8);
            if let Some(((_, packet, rest), to)) =
                Packet::read(&sent.bytes).zip(runs.iter().position(|&run| run == sent.to))
            {
                caches[to].on_packet(now, runs[from], packet, rest, out);
                assert!(caches[to].stats().bytes <= SETTINGS.max_bytes as u64);
            }
        }
    }
    out.finished.len()
}
