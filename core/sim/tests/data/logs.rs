//! Event logs in simulated clusters: replication, retention, access rules and causality.

mod batches;
mod cluster;
mod interleaving;
mod messages;
mod metadata;
mod readers;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bruit_proto::crdt::exchange::{Broken, Ended};
use bruit_proto::error::Code;
use bruit_proto::id::NodeName;
use bruit_proto::log::causality::compare;
use bruit_proto::log::mutants::{Mutant, Rules};
use bruit_proto::log::record::{Event, Record, Tag};
use bruit_proto::log::replica::Outcome;
use bruit_proto::log::retention::Keep;
use bruit_proto::log::scrub::{Damage, Placement};
use bruit_proto::log::store::Store;
use bruit_proto::replication::messages::ask;
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_proto::replication::{enrollment, hand_over};
use bruit_proto::time::Duration;
use bruit_sim::NodeIndex;

use self::cluster::{Cluster, FaultyStore};
use crate::seeds;

type Verdict = Result<(), String>;

/// An invariant holds in that many histories, and fails in one of them for each mutant.
fn holds_and_catches(invariant: fn(u64, Rules) -> Verdict, histories: u64, mutants: &[Mutant]) {
    let run = |seed| std::panic::catch_unwind(|| invariant(seed, Rules::default())).unwrap_or(Err("it panics".into()));
    let failures: Vec<(u64, String)> = seeds(histories).filter_map(|seed| Some((seed, run(seed).err()?))).collect();
    assert!(failures.is_empty(), "these seeds fail: {failures:#?}");
    for &mutant in mutants {
        crate::mutants::assert_caught("log", mutant, |seed| invariant(seed, Rules::without(Some(mutant))).is_err());
    }
}

/// The events of a store that keeps everything, each with its topic and whether its data is there. Fails if one comes twice, is
/// missing, or comes before one that its writer had.
fn contents(store: &FaultyStore) -> Vec<(Dot, String, bool)> {
    let (mut all, mut known) = (Vec::new(), VersionVector::default());
    for (_, bytes) in store.records() {
        if let Record::Event(event) | Record::Withheld(event) = Record::read(&bytes).unwrap() {
            assert_eq!(known.get(event.dot.writer) + 1, event.dot.seq, "{:?}", event.dot);
            assert!(event.seen.iter().all(|&dot| known.covers(dot)), "{:?} comes before {:?}", event.dot, event.seen);
            known.raise(event.dot);
            all.push((event.dot, event.topic.to_owned(), Record::has_data(&bytes)));
        }
    }
    all
}

fn events(store: &FaultyStore) -> Vec<Dot> {
    contents(store).into_iter().map(|(dot, ..)| dot).collect()
}

/// The topics of the events that a store keeps, and how many events its gaps name.
fn kept(store: &FaultyStore) -> (Vec<String>, u64) {
    let (mut topics, mut last, mut missing) = (Vec::new(), BTreeMap::new(), 0);
    for (_, bytes) in store.records() {
        match Record::read(&bytes).unwrap() {
            Record::Event(event) => {
                assert!(last.insert(event.dot.writer, event.dot.seq) < Some(event.dot.seq));
                topics.push(event.topic.to_owned());
            }
            gap @ Record::Gap(_) => missing += gap.events(),
            _ => {}
        }
    }
    (topics, missing)
}

impl Cluster {
    /// All members know the same events, and fetch nothing any more.
    fn assert_settled(&mut self) {
        let (members, seed) = (self.members(), self.world.seed());
        for &i in &members {
            assert!(self.log(i).is_complete(), "seed {seed}, n{i}");
            assert_eq!(self.log(i).known(), self.log(members[0]).known(), "seed {seed}, n{i}");
        }
        let pages = |cluster: &Cluster| members.iter().map(|&i| cluster.log(i).counts().pages).sum::<u64>();
        let before = pages(self);
        self.run(15_000);
        assert_eq!(pages(self), before, "seed {seed}");
    }

    /// Random appends, partitions and restarts under packet loss, and then calm. Returns the member that wrote each event.
    fn disturb(&mut self, topics: &[&str]) -> BTreeMap<Dot, NodeIndex> {
        let mut authors = BTreeMap::new();
        self.set_loss([0.0, 0.05, 0.3][self.world.seed() as usize % 3]);
        for _ in 0..150 {
            let i = self.rng.index(self.stores.len());
            match self.rng.index(40) {
                0 => self.isolate(i),
                1 => self.world.heal(),
                2 => {
                    self.world.kill(i);
                    self.start(i);
                }
                drawn => _ = authors.insert(self.append(i, &[topics[drawn % topics.len()]]), i),
            }
            self.run_up_to(50);
        }
        self.heal();
        self.run(60_000);
        self.assert_settled();
        authors
    }

    /// Whether a wait for an own event ends within two seconds.
    fn confirms(&mut self, i: NodeIndex, dot: Dot, copies: Copies) -> bool {
        let Some(wait) = self.world.begin_wait(i, self.id, dot.seq, copies).unwrap() else { return true };
        self.world.run_until(Duration::from_secs(2), |world| world.take_confirmed(i).contains(&wait)).is_some()
    }
}

#[test]
#[ignore = "slow"]
fn each_member_gets_each_event_once_in_causal_order_and_the_data_that_it_may_read() {
    for seed in seeds(18) {
        let (mut cluster, has_rules) = (Cluster::new(seed, 0, Keep::ALL), seed % 2 == 1);
        if has_rules {
            cluster.access.limit("secret", "n0,n1", "*").unwrap();
        }
        cluster.grow(if has_rules { 4 } else { 2 + seed as usize / 2 % 4 });
        let authors = cluster.disturb(&["secret", "open", "open"]);
        for i in cluster.members() {
            let all = contents(&cluster.stores[i]);
            assert_eq!((all.len(), cluster.log(i).counts().gaps), (authors.len(), 0), "seed {seed}, n{i}");
            for (dot, topic, has_data) in all {
                let may_read = !has_rules || topic == "open" || i < 2 || authors[&dot] == i;
                assert_eq!(has_data, may_read, "seed {seed}: {dot:?} of {topic} at n{i}");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_choice_of_partners_repairs_everything() {
    for choice in [Choice::Random, Choice::Robin, Choice::Oldest, Choice::Reliable] {
        let mut cluster = Cluster::new(7, 6, Keep::ALL);
        for i in cluster.members() {
            let name = cluster.world.name(i).clone();
            cluster.world.use_log(i, cluster.id, |log, _| log.peers.choose_by(choice, name));
            cluster.isolate(i);
        }
        cluster.run(30_000);
        (0..120).for_each(|n| _ = cluster.append(n % 6, &["a"]));
        cluster.run(30_000);
        cluster.heal();
        cluster.run(60_000);
        assert!(
            (0..6).all(|i| events(&cluster.stores[i]).len() == 120 && cluster.log(i).counts().pages > 1),
            "{choice:?}"
        );
    }
}

/// Two members that opened a log together took each other's empty copy for the whole.
#[test]
fn members_that_open_a_log_together_are_complete_only_with_its_events() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(seed, 0, Keep::ALL);
        cluster.config.probe_interval = Duration::from_secs(600);
        cluster.grow(1);
        cluster.append(0, &["t"]);
        let others = [(); 3].map(|()| cluster.join_without_opening());
        cluster.run(10_000);
        // It does not answer, so the others ask each other.
        cluster.world.pause(0);
        others.into_iter().for_each(|i| cluster.open(i));
        cluster.run(10_000);
        assert!(others.iter().all(|&i| !cluster.log(i).is_complete()), "seed {seed}");
        assert!(others.iter().any(|&i| cluster.log(i).counts().pages > 0), "seed {seed}");
        cluster.world.resume(0);
        cluster.run(10_000);
        assert!(
            others.iter().all(|&i| cluster.log(i).is_complete() && events(&cluster.stores[i]).len() == 1),
            "seed {seed}"
        );
    }
}

/// A question overtook its sender's metadata. The replica confirmed although its stored set lacked the sender, so after a crash it
/// would have been a majority by itself.
#[test]
fn a_log_acknowledges_only_to_members_of_its_stored_replica_set() {
    for mutant in [None, Some(enrollment::Mutant::AcksBeforeStoring)] {
        let mut cluster = Cluster::new(1, 0, Keep::ALL);
        cluster.tuning.enrollment_rules = enrollment::Rules::without(mutant);
        cluster.grow(1);
        let (dot, unlisted) = (cluster.append(0, &["a"]), cluster.join_without_opening());
        cluster.run(1_000);
        let (run, name) = (cluster.world.run_id(unlisted), cluster.world.name(unlisted).clone());
        let (question, mut out) = (ask(cluster.id, dot), Outcome::default());
        cluster.world.use_log(0, cluster.id, |log, now| log.receive(now, (run, &name), &question, &mut out));
        assert_eq!(out.outgoing.len(), usize::from(mutant.is_some()));
        cluster.open(unlisted);
        let own = cluster.append(unlisted, &["a"]);
        assert!(cluster.confirms(unlisted, own, Copies::Others(1)));
    }
}

#[test]
fn an_exchange_that_fails_says_why() {
    let mut cluster = Cluster::new(1, 0, Keep::ALL);
    // So an unreachable member stays alive.
    cluster.config.probe_interval = Duration::from_secs(600);
    cluster.grow(3);
    let exchange = |cluster: &mut Cluster, with: &str, meanwhile: fn(&mut Cluster)| -> Ended {
        let id = cluster.world.begin_exchange(0, cluster.id, NodeName::new(with).ok()).unwrap();
        meanwhile(cluster);
        cluster.run(10_000);
        cluster.world.take_told(0).exchanged.into_iter().find(|ended| ended.id == Some(id)).expect("it ends")
    };
    assert!(exchange(&mut cluster, "", |_| {}).result().is_ok(), "any member will do");
    let unknown = exchange(&mut cluster, "x", |_| {});
    assert_eq!((unknown.exchange.is_none(), unknown.result().unwrap_err().code), (true, Code::NotFound));
    cluster.world.pause(1);
    let silent = exchange(&mut cluster, "n1", |_| {});
    assert_eq!((silent.broken, silent.result().unwrap_err().code), (Some(Broken::Silent), Code::Timeout));
    cluster.world.cut(0, 2);
    assert_eq!(exchange(&mut cluster, "n2", |cluster| cluster.remove(2)).broken, Some(Broken::Gone));
}

// --- retention ---

/// Appends `count` events at the writers in turn, while `away` is cut off and declared dead.
fn write_without(cluster: &mut Cluster, away: NodeIndex, writers: &[NodeIndex], count: usize) {
    cluster.isolate(away);
    cluster.run(30_000);
    for &i in writers.iter().cycle().take(count) {
        cluster.append(i, &["a"]);
        cluster.run(5);
    }
    cluster.run(10_000);
    cluster.heal();
    cluster.run(30_000);
}

#[test]
#[ignore = "slow"]
fn a_member_that_was_away_for_longer_than_the_retention_gets_a_gap() {
    for seed in seeds(3) {
        let mut cluster = Cluster::new(seed, 3, Keep { events: 60, ..Keep::ALL });
        for round in 1..=2 {
            write_without(&mut cluster, 2, &[0, 1], 300);
            let (events, missing) = kept(&cluster.stores[2]);
            assert!((60..80).contains(&events.len()) && missing <= 240, "{} and {missing}", events.len());
            assert_eq!(cluster.log(2).counts().gaps, round);
        }
        cluster.grow(1);
        cluster.run(15_000);
        cluster.assert_settled();
        assert_eq!(cluster.log(3).counts().gaps, 0, "a newcomer's log begins later");
    }
}

/// Each of the two others found that the other had cut off nothing, and neither ever took the gap or the events after it.
#[test]
fn events_of_a_writer_that_was_cut_off_for_longer_than_its_retention_arrive_behind_a_gap() {
    let mut cluster = Cluster::new(1, 3, Keep { events: 30, ..Keep::ALL });
    write_without(&mut cluster, 0, &[0], 100);
    cluster.assert_settled();
    assert_eq!([1, 2].map(|i| cluster.log(i).counts().gaps), [1, 1]);
}

#[test]
#[ignore = "slow"]
fn a_log_can_keep_the_newest_events_of_each_topic() {
    for seed in seeds(4) {
        let mut cluster = Cluster::new(seed, 3, Keep { of_topic: 2, ..Keep::ALL });
        cluster.set_loss(0.1);
        for n in 0..300 {
            let topic = cluster.rng.below(20).to_string();
            cluster.append(n % 3, &[&topic]);
            cluster.run(5);
        }
        cluster.join();
        cluster.heal();
        cluster.run(30_000);
        cluster.assert_settled();
        for (events, missing) in cluster.stores.iter().map(|store| kept(store)) {
            assert!((40..60).contains(&events.len()) && missing == 0, "seed {seed}: {}, {missing}", events.len());
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_busy_writer_does_not_evict_the_events_of_others() {
    for seed in seeds(2) {
        // Without the limit per member, all 100 events of the log would be those of n0.
        let mut cluster = Cluster::new(seed, 3, Keep { of_member: 20, events: 100, ..Keep::ALL });
        cluster.set_loss(0.1);
        for n in 0..1_500 {
            if n < 30 {
                cluster.append(1 + n % 2, &["quiet"]);
            }
            cluster.append(0, &["noisy"]);
            cluster.run(u64::from(n % 50 == 0) * 20);
        }
        cluster.heal();
        cluster.run(15_000);
        let count = cluster.log(2).size().0;
        cluster.restart(2);
        assert_eq!(cluster.log(2).size().0, count);
        cluster.join();
        cluster.run(15_000);
        cluster.assert_settled();
        for (events, missing) in cluster.stores.iter().map(|store| kept(store)) {
            let of = |topic| events.iter().filter(|of| *of == topic).count();
            assert_eq!((of("quiet"), missing), (30, 0), "seed {seed}");
            // One more may be needed to compare the others.
            assert!((20..=21).contains(&of("noisy")), "seed {seed}: {}", of("noisy"));
        }
    }
}

#[test]
fn the_runs_of_a_member_share_its_retention_limit() {
    let mut cluster = Cluster::new(1, 2, Keep { of_member: 5, ..Keep::ALL });
    for _ in 0..30 {
        cluster.append(1, &["start"]);
        cluster.run(2_000);
        cluster.restart(1);
    }
    cluster.run(15_000);
    for (events, missing) in cluster.stores.iter().map(|store| kept(store)) {
        assert_eq!((events.len(), missing), (5, 0));
    }
}

// --- access rules ---

/// Some readers of a topic are cut off from its writer. A wait or a hand-over succeeds exactly if enough of them are left.
fn only_members_that_may_read_an_event_count_as_its_copies(seed: u64, rules: Rules) -> Verdict {
    let (readers, reachable) =
        [(1, 0), (1, 1), (2, 0), (2, 1), (2, 2), (3, 0), (3, 1), (3, 2), (3, 3)][seed as usize % 9];
    let mut cluster = Cluster::under(rules, seed, 0, Keep::ALL);
    let names: Vec<String> = (0..=readers).map(|n| format!("n{n}")).collect();
    cluster.access.limit("secret", &names.join(","), "*").unwrap();
    cluster.grow(7);
    cluster.run(2_000);
    (reachable + 1..=readers).for_each(|i| cluster.isolate(i));
    let open = cluster.append(0, &["open"]);
    let secret = cluster.append(0, &["secret", "open"]);
    let expected = [
        (open, Copies::Majority, true),
        (secret, Copies::Majority, reachable >= readers.div_ceil(2)),
        (secret, Copies::Others(2), reachable >= readers.min(2)),
    ];
    for (dot, copies, is_expected) in expected {
        if cluster.confirms(0, dot, copies) != is_expected {
            return Err(format!("{copies:?} is confirmed: {}, with {reachable} of {readers} readers", !is_expected));
        }
    }
    cluster.world.leave_with_data(0, Duration::from_secs(5)).unwrap();
    cluster.run(6_000);
    match cluster.log(0).peers.acks.verdict() {
        verdict if (verdict == Some(hand_over::Verdict::Done)) == (reachable > 0) => Ok(()),
        verdict => Err(format!("the hand-over ends with {verdict:?}, with {reachable} readers")),
    }
}

#[test]
#[ignore = "slow"]
fn placeholders_of_restricted_events_are_no_copies() {
    holds_and_catches(only_members_that_may_read_an_event_count_as_its_copies, 9, &[Mutant::CountsPlaceholders]);
}

#[test]
fn events_that_only_members_without_the_right_still_have_are_a_gap() {
    let mut cluster = Cluster::new(1, 0, Keep::ALL);
    cluster.access.limit("secret", "n0,n2", "*").unwrap();
    cluster.grow(2);
    (0..20).for_each(|n| _ = cluster.append(0, &[if n % 4 == 0 { "secret" } else { "open" }]));
    cluster.run(5_000);
    cluster.remove(0);
    cluster.join();
    cluster.run(60_000);
    let (events, missing) = kept(&cluster.stores[2]);
    assert_eq!((events.len(), missing, cluster.log(2).is_complete()), (15, 5, true));
}

#[test]
fn nobody_takes_the_data_of_an_event_that_its_writer_may_not_write() {
    // The first member does not know the rules.
    let mut cluster = Cluster::new(1, 1, Keep::ALL);
    cluster.access.limit("pay", "*", "n1").unwrap();
    cluster.grow(2);
    assert_eq!(cluster.log(2).check(&[("pay", b"")]).unwrap_err().code, Code::Refused);
    let [forged, allowed] = [0, 1].map(|i| cluster.append(i, &["pay"]));
    let other = cluster.append(0, &["other"]);
    cluster.run(20_000);
    for store in &cluster.stores[1..] {
        let has_data: BTreeMap<Dot, bool> = contents(store).into_iter().map(|(dot, _, has)| (dot, has)).collect();
        assert_eq!(has_data, BTreeMap::from([(forged, false), (allowed, true), (other, true)]));
    }
}

// --- causality ---

#[test]
fn events_tell_which_of_them_came_first() {
    let mut cluster = Cluster::new(1, 3, Keep::ALL);
    for n in 0..900 {
        cluster.append(n % 3, &["a"]);
        cluster.run(u64::from(n % 4 == 0) * 40);
    }
    cluster.run(10_000);
    let (log, store, mut rng) = (cluster.log(0), &*cluster.stores[0], cluster.rng.clone());
    // What each event's writer had, from all that it wrote before.
    let mut had: BTreeMap<Dot, BTreeMap<Writer, u64>> = BTreeMap::new();
    for (_, bytes) in store.records() {
        if let Record::Event(event) = Record::read(&bytes).unwrap() {
            let mut all = had.get(&Dot { seq: event.dot.seq - 1, ..event.dot }).cloned().unwrap_or_default();
            all.extend(event.seen.iter().chain([&event.dot]).map(|dot| (dot.writer, dot.seq)));
            had.insert(event.dot, all);
        }
    }
    let dots: Vec<Dot> = had.keys().copied().collect();
    let (place, mut outcomes) = (|dot| log.place_of(dot), BTreeSet::new());
    for _ in 0..2_000 {
        let (a, b) = (dots[rng.index(dots.len())], dots[rng.index(dots.len())]);
        let is_in = |a: Dot, b: Dot| had[&b].get(&a.writer).is_some_and(|&seq| seq >= a.seq);
        let expected = match (is_in(a, b), is_in(b, a)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Less),
            (false, true) => Some(Ordering::Greater),
            (false, false) => None,
        };
        assert_eq!(compare(store, &place, (a, b), true).unwrap(), Ok(expected), "{a:?} and {b:?}");
        outcomes.insert(expected);
    }
    assert!(outcomes.is_superset(&[None, Some(Ordering::Less), Some(Ordering::Greater)].into()), "{outcomes:?}");
    let unknown = Dot { seq: 10_000, ..dots[0] };
    assert_eq!(compare(store, &place, (dots[0], unknown), true).unwrap(), Err(unknown));
}

/// Each offer makes a store scan its hole, so one repair read 900 MB.
#[test]
fn a_repair_that_can_refill_stops_offering_rejected_records() {
    let event = |seq| {
        let (dot, mut bytes) = (Dot { writer: Writer::new(1).unwrap(), seq }, Vec::new());
        let (author, topic, payload, seen, tag) = ("a", "", &[][..], Vec::new(), Tag::None);
        let event = Event { dot, created: 0, author, topic, back: 0, seen, payload, more: 0, lead: 0, tag };
        event.write(&mut bruit_proto::wire::cursor::Writer(&mut bytes));
        (dot, bytes)
    };
    let (store, positions) = (FaultyStore::default(), Vec::from_iter(0..32));
    let damage = Damage { damaged: positions.clone(), vacant: positions.clone(), positions, ..Damage::default() };
    let (found, [is_final, needs_numbers, can_restore, is_shuffled]) = ((1..=32).map(event).collect(), [false; 4]);
    Placement { damage, found, is_final, needs_numbers, can_restore, is_shuffled }.run(&store).unwrap();
    assert!((1..=64).contains(&*store.offers.lock()));
}
