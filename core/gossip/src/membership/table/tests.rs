use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec;

use super::*;
use MemberState::{Alive, Dead, Left, Suspect};
use bruit_base::id::{Epoch, NodeName, Version};
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::frame::{Entries, LISTS_REPLICAS, Record, Traits};

fn run(id: u64) -> RunId {
    RunId::new(id).unwrap()
}

fn record_of(name: &str, id: u64) -> Record<'_> {
    Record {
        name,
        run: run(id),
        epoch: Epoch(1),
        incarnation: Incarnation(0),
        addr: "10.0.0.1:1".parse().unwrap(),
        protocol: 2,
        traits: Traits::default(),
        app_version: 0,
        version: Version(0),
        age: 0,
        state: Entries(&[]),
    }
}

fn newcomer(id: u64) -> Entry {
    let name = format!("n{id}");
    entry(&record_of(&name, id), NodeName::new(&name).unwrap(), Alive, Instant::ZERO)
}

fn table(max: usize) -> Members {
    Members::new(newcomer(1), (1, 2), max)
}

/// SWIM §4.2, row by row as in the header of `table.rs`: updates with a lower, an equal and a higher incarnation.
#[test]
fn the_ruling_is_the_table_on_the_page() {
    use Ruling::{Known, News, Stale};
    let rows = [
        (Alive, Alive, [Stale, Known, News]),
        (Alive, Suspect, [Stale, News, News]),
        (Alive, Dead, [Stale, News, News]),
        (Alive, Left, [Stale, News, News]),
        (Suspect, Alive, [Stale, Stale, News]),
        (Suspect, Suspect, [Stale, Known, News]),
        (Suspect, Dead, [Stale, News, News]),
        (Suspect, Left, [Stale, News, News]),
        (Dead, Alive, [Stale, Stale, News]),
        (Dead, Suspect, [Stale, Stale, Stale]),
        (Dead, Dead, [Stale, Known, News]),
        (Dead, Left, [Stale, News, News]),
        (Left, Alive, [Stale, Stale, News]),
        (Left, Suspect, [Stale, Stale, Stale]),
        (Left, Dead, [Stale, Stale, News]),
        (Left, Left, [Stale, Known, News]),
    ];
    for (known, told, rulings) in rows {
        for (told_at, expected) in [4, 5, 6].into_iter().zip(rulings) {
            let ruled = ruling((known, Incarnation(5)), (told, Incarnation(told_at)));
            assert_eq!(ruled, expected, "{known:?} 5, told {told:?} {told_at}");
        }
    }
}

/// Some nodes receive a suspicion of a member that was declared dead in an earlier incarnation, and others do not. When
/// the suspicion has ended, in whichever way, they agree again. Nothing else depends on the order.
#[test]
fn in_whatever_order_news_comes_all_agree_once_suspicions_have_ended() {
    let news: Vec<_> =
        [Alive, Suspect, Dead, Left].into_iter().flat_map(|s| (0..3).map(move |i| (s, Incarnation(i)))).collect();
    let hear = |known, told| if ruling(known, told) == Ruling::News { told } else { known };
    let mut rng = Rng::new(1);
    for _ in 0..2_000 {
        let mut heard: Vec<_> = (0..6).map(|_| news[rng.index(news.len())]).collect();
        let one = heard.iter().fold((Alive, Incarnation(0)), |known, &told| hear(known, told));
        rng.shuffle(&mut heard);
        let other = heard.iter().fold((Alive, Incarnation(0)), |known, &told| hear(known, told));

        assert!(one == other || one.0 == Suspect || other.0 == Suspect, "{heard:?}: {one:?} {other:?}");
        let last = one.1.max(other.1);
        for end in [(Alive, Incarnation(last.0 + 1)), (Left, last)] {
            assert_eq!(hear(one, end), hear(other, end), "{heard:?}");
        }
    }
}

#[test]
fn a_reused_slot_is_not_found_by_its_old_peer() {
    let mut members = table(10);
    let old = members.insert(newcomer(2)).unwrap();
    members.remove(old).unwrap();
    let new = members.insert(newcomer(3)).unwrap();

    assert_eq!(old.slot, new.slot);
    assert!(members.get(old).is_none() && members.note(old).is_none() && members.remove(old).is_none());
    assert_eq!(members.update(old, |_| ()), None);
    assert_eq!(members.get(new).unwrap().run, run(3));
}

/// Covers both address families, an IPv4-mapped address, and the largest values.
#[test]
fn an_entry_keeps_of_an_address_what_the_wire_keeps() {
    let mut members = table(10);
    let me = members.me();
    for addr in ["10.0.0.1:1", "[::ffff:10.0.0.1]:1", "[::]:65535", "255.255.255.255:65535", "[fe80::1%3]:7"] {
        let addr: SocketAddr = addr.parse().unwrap();
        members.note(me).unwrap().move_to(addr);
        let kept = members.local().addr();
        assert_eq!(kept, SocketAddr::new(addr.ip(), addr.port()), "without the scope");
        assert!(members.local().is_at(addr) && members.local().is_at(kept) && members.is_at(addr));
        assert!(!members.is_at("10.0.0.9:1".parse().unwrap()));
    }
    assert_ne!(
        Packed::from("10.0.0.1:1".parse::<SocketAddr>().unwrap()),
        Packed::from("[::ffff:10.0.0.1]:1".parse::<SocketAddr>().unwrap())
    );
}

#[test]
fn a_protocol_of_the_far_future_is_not_taken_for_an_old_one() {
    for (told, kept) in [(1, 1), (255, 255), (257, 255), (u32::MAX, 255)] {
        let record = Record { protocol: told, ..record_of("n", 1) };
        assert_eq!(entry(&record, NodeName::new("n").unwrap(), Alive, Instant::ZERO).protocol, kept);
    }
}

#[test]
fn the_usual_traits_need_no_allocation_and_leave_the_time_intact() {
    let (mut entry, traits) = (newcomer(2), Traits { flags: LISTS_REPLICAS, ..Traits::default() });
    let [heard, later] = [5, 6].map(|seconds| Instant::ZERO + Duration::from_secs(seconds));
    entry.set_traits(traits);
    entry.note_alive(heard);
    assert_eq!((entry.traits(), entry.metadata.traits()), (traits, Traits::default()));
    for traits in [traits, Traits::default()] {
        entry.set_traits(traits);
        assert!(entry.traits() == traits && entry.is_silent_since(later) && !entry.is_silent_since(heard));
    }
}

#[test]
fn an_entry_keeps_what_its_member_says_of_itself() {
    let traits =
        Traits { protocol_min: 1, flags: 1 << 63, max_message: 1 << 30, extension: b"of a later version", proof: &[] };
    let mut entry = newcomer(2);
    assert_eq!((entry.max_message(), entry.traits()), (4 << 20, Traits::default()), "where it says nothing");

    entry.adopt(&Record { traits, ..record_of("n2", 2) });
    assert_eq!((entry.max_message(), entry.traits()), (1 << 30, traits));
    entry.begin(&record_of("n2", 3), Instant::ZERO);
    assert_eq!(entry.traits(), Traits::default(), "another life says it anew");
}

#[test]
fn no_member_counts_as_silent_for_longer_than_it_is() {
    let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
    let mut entry = newcomer(2);
    for (heard, asked, unheard) in [(5_999, 6_000, true), (5_000, 5_999, false), (5_999, 5_000, false), (0, 0, false)] {
        entry.note_alive(at(heard));
        assert_eq!(entry.is_silent_since(at(asked)), unheard, "heard at {heard} ms, asked for {asked}");
    }
}

#[test]
fn a_full_table_lists_no_new_member_until_another_one_is_removed() {
    let mut members = table(3);
    let peer = members.insert(newcomer(2)).unwrap();
    members.insert(newcomer(3)).unwrap();
    assert_eq!(members.insert(newcomer(4)), None);
    assert_eq!(members.listed(), 3);

    members.remove(peer);
    assert!(members.insert(newcomer(4)).is_some());
}

/// Checks all of the table's derived state against a recount.
fn check(members: &Members, model: &BTreeMap<u64, Peer>) {
    assert_eq!(members.listed(), model.len());
    let live: Vec<u64> = members.iter().filter(|(_, e)| e.is_live()).map(|(_, e)| e.run.get()).collect();
    let mut listed: Vec<u64> = members.live().map(|(_, e)| e.run.get()).collect();
    assert_eq!((listed.len(), members.live_len()), (live.len(), live.len()));
    listed.sort_unstable();
    let mut sorted = live;
    sorted.sort_unstable();
    assert_eq!(listed, sorted);
    let places: Vec<u64> = members.live().map(|(_, e)| mix(e.run.get())).collect();
    assert!(places.is_sorted(), "the ring is in order");
    let gone: Vec<u32> = members.gone().map(|(peer, _)| peer.slot).collect();
    assert!(gone.is_sorted() && members.gone().all(|(_, e)| !e.is_live()));
    assert_eq!(gone.len() + places.len(), members.listed());
    if members.local().is_live() {
        let here = members.ahead(0).and_then(|place| members.standing_at(place)).map(|(peer, _)| peer);
        assert_eq!(here, Some(members.me()), "we know our place");
    }

    let recount = members.iter().fold(0u64, |sum, (_, e)| sum.wrapping_add(summand(e)));
    assert_eq!(members.fingerprint(), recount);
    for bits in [0, 3, 7] {
        let mut sums = vec![0; 1 << bits];
        members.sums(bits, &mut sums);
        let all = sums.iter().fold(0u32, |all, &sum| all.wrapping_add(sum));
        assert_eq!(all, recount as u32, "the buckets add up");
        for (which, &sum) in sums.iter().enumerate() {
            let mut listed = 0;
            let in_bucket = members.in_bucket(bits, which as u32).inspect(|_| listed += 1);
            assert_eq!(in_bucket.fold(0u32, |all, (_, e)| all.wrapping_add(summand(e) as u32)), sum);
            let belongs = |e: &Entry| e.is_live() && bucket(e.run, bits) == which as u32;
            assert_eq!(listed, members.iter().filter(|(_, e)| belongs(e)).count());
        }
    }
    for (&id, &peer) in model {
        assert_eq!(members.get(peer).map(|e| e.run), Some(run(id)));
        assert_eq!(members.find(run(id)), Some(peer));
        assert_eq!(members.find_name(&members.get(peer).unwrap().name), Some(peer));
    }
}

#[test]
fn after_ten_thousand_random_changes_every_index_equals_a_recount() {
    let (mut members, mut rng) = (table(50), Rng::new(7));
    let mut model = BTreeMap::from([(1, members.me())]);
    for turn in 0..10_000u64 {
        let (id, state) = (2 + rng.below(80), [Alive, Suspect, Dead, Left][rng.index(4)]);
        match (rng.index(8), model.get(&id).copied()) {
            (0..=2, None) => {
                let known = members.find_name(&format!("n{id}")).is_some();
                if let Some(peer) = (!known).then(|| members.insert(newcomer(id))).flatten() {
                    model.insert(id, peer);
                }
            }
            (3, Some(peer)) => {
                assert_eq!(members.remove(peer).unwrap().run, run(id));
                model.remove(&id);
                assert_eq!((members.find(run(id)), members.get(peer).is_none()), (None, true));
            }
            // The same name in another run.
            (4, Some(peer)) => {
                let next = 1_000 + turn;
                members.update(peer, |e| e.run = run(next));
                model.remove(&id);
                model.insert(next, peer);
                assert_eq!(members.find(run(id)), None);
            }
            (_, Some(peer)) => {
                members.update(peer, |e| {
                    e.status = state;
                    e.incarnation.0 += 1;
                    e.metadata.set(Instant::ZERO, &[("turn", Some(&[turn as u8 / 2]))], 100).unwrap();
                });
            }
            (_, None) => assert_eq!(members.find(run(id)), None),
        }
        if turn % 8 == 0 || turn > 9_900 {
            check(&members, &model);
        }
    }
    assert!(model.len() > 10);
}

#[test]
fn equal_tables_have_equal_fingerprints_in_whatever_order_they_were_filled() {
    let (mut a, mut b) = (table(100), Members::new(newcomer(1), (3, 4), 100));
    (2..50).for_each(|id| assert!(a.insert(newcomer(id)).is_some()));
    (2..50).rev().for_each(|id| assert!(b.insert(newcomer(id)).is_some()));
    assert_eq!(a.fingerprint(), b.fingerprint());

    let (in_a, in_b) = (a.find(run(9)).unwrap(), b.find(run(9)).unwrap());
    a.update(in_a, |e| e.status = Suspect);
    assert_eq!(a.fingerprint(), b.fingerprint(), "suspicion passes, and does not count");
    a.update(in_a, |e| e.status = Dead);
    b.remove(in_b);
    assert_eq!(a.fingerprint(), b.fingerprint(), "the dead are forgotten in each one's own time");
}

#[test]
fn insert_all_gives_the_same_table_as_insert() {
    let mut rng = Rng::new(5);
    let (mut at_once, mut one_by_one) = (table(400), table(400));
    let gone = |id: u64| {
        let mut entry = newcomer(id);
        entry.status = if id.is_multiple_of(7) { Dead } else { Alive };
        entry
    };
    for members in [&mut at_once, &mut one_by_one] {
        (2..20).for_each(|id| assert!(members.insert(gone(id)).is_some()));
        (5..9).for_each(|id| assert!(members.remove(members.find(run(id)).unwrap()).is_some()));
    }
    // The batch includes this node and some known members, and exceeds the table's capacity.
    let mut ids: Vec<u64> = (1..600).collect();
    rng.shuffle(&mut ids);
    assert_eq!(at_once.insert_all(1_000, ids.iter().map(|&id| gone(id))), 400 - 15);
    assert_eq!(ids.iter().filter(|&&id| one_by_one.insert(gone(id)).is_some()).count(), 400 - 15);
    assert_eq!(at_once.fingerprint(), one_by_one.fingerprint());
    let model = |members: &Members| members.iter().map(|(peer, e)| (e.run.get(), peer)).collect::<BTreeMap<_, _>>();
    assert_eq!(model(&at_once), model(&one_by_one));
    check(&at_once, &model(&at_once));
    assert!(at_once.ring == one_by_one.ring && at_once.rank == one_by_one.rank && at_once.gone == one_by_one.gone);
}

#[test]
fn a_draw_gives_different_live_members_and_never_us() {
    let (mut members, mut rng) = (table(100), Rng::new(3));
    let peers: Vec<Peer> = (2..40).map(|id| members.insert(newcomer(id)).unwrap()).collect();
    members.update(peers[0], |e| e.status = Dead);
    let mut counts = BTreeMap::new();
    for _ in 0..4_000 {
        let mut drawn = Vec::new();
        members.draw(&mut rng, 3, |e| e.run == run(5), |_, e| drawn.push(e.run.get()));
        drawn.sort_unstable();
        drawn.dedup();
        assert_eq!(drawn.len(), 3);
        drawn.iter().for_each(|id| *counts.entry(*id).or_insert(0) += 1);
    }
    assert!([1, 2, 5].iter().all(|id| !counts.contains_key(id)), "us, the dead and the skipped");
    assert_eq!(counts.len(), 36);
    assert!(counts.values().all(|n| (230..440).contains(n)), "each about 333 times: {counts:?}");
}

#[test]
fn a_draw_can_give_as_many_as_a_round_of_gossip_has() {
    for size in [60, 400] {
        let (mut members, mut rng) = (table(1_000), Rng::new(4));
        (2..=size).for_each(|id| _ = members.insert(newcomer(id)).unwrap());
        let mut drawn = Vec::new();
        members.draw(&mut rng, usize::MAX, |_| false, |_, e| drawn.push(e.run));
        drawn.sort_unstable();
        drawn.dedup();
        assert_eq!(drawn.len(), DRAW_MAX, "of {size}");
    }
}

#[test]
fn round_trips_are_smoothed_as_in_rfc_6298() {
    let mut rtt = Rtt::default();
    assert_eq!(rtt.timeout(), None);
    rtt.sample(Duration::from_millis(8));
    assert_eq!((rtt.mean(), rtt.timeout()), (Duration::from_millis(8), Some(Duration::from_millis(24))));
    rtt.sample(Duration::from_millis(16));
    // 7/8 · 8 + 1/8 · 16 = 9; 3/4 · 4 + 1/4 · 8 = 5.
    assert_eq!((rtt.mean(), rtt.timeout()), (Duration::from_millis(9), Some(Duration::from_millis(29))));
}

#[test]
fn long_round_trips_are_kept_within_a_millionth() {
    for micros in [1, 999_999, 1_048_575, 1_048_577, 20_000_000, 600_000_000, 3_600_000_000] {
        let mut rtt = Rtt::default();
        rtt.sample(Duration::from_micros(micros));
        let kept = rtt.mean().as_micros() as u64;
        assert!(kept <= micros && micros - kept <= micros / 1_000_000 * 2, "{micros} became {kept}");
    }
    let mut rtt = Rtt::default();
    rtt.sample(Duration::MAX);
    assert!(rtt.mean() > Duration::from_secs(9 * 3600));
}

#[test]
fn an_arrival_is_known_within_a_quarter_of_a_second_for_weeks() {
    let day = Duration::from_secs(86_400);
    assert_eq!(Arrival::default().age(Instant::ZERO), None);
    for begun in [Duration::ZERO, day * 51, day * 5_000] {
        let arrived = Instant::ZERO + begun;
        for age in [Duration::ZERO, Duration::from_secs(3), day * 30] {
            let found = Arrival::at(arrived).age(arrived + age).unwrap();
            assert!(found.abs_diff(age) < Duration::from_millis(270), "{age:?} after {begun:?} became {found:?}");
        }
    }
}
