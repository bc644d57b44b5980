//! A reader gets every event or a gap with a count, whatever retention, compaction, damage, partitions and restarts do to its log.

use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::log::total_order::{CUT_TOPIC, Cut};

use super::*;

impl Cluster {
    fn next_news(&mut self, i: NodeIndex, reader: &mut Reader) -> Option<(LogNews, u64)> {
        if reader.is_empty() {
            self.world.fill(i, self.id, reader).unwrap();
        }
        reader.pop()
    }

    /// What a reader gets until it has caught up, with the place after each item.
    fn read_with(&mut self, i: NodeIndex, mut reader: Reader) -> Vec<(LogNews, u64)> {
        let mut all = Vec::new();
        for _ in 0..120 {
            self.run(1_000);
            all.extend(std::iter::from_fn(|| self.next_news(i, &mut reader)));
            if all.iter().any(|(news, _)| *news == LogNews::Ready) {
                return all;
            }
        }
        panic!("the reader at n{i} does not catch up: {all:?}");
    }

    fn read(&mut self, i: NodeIndex, from: Option<u64>, is_ordered: bool) -> Vec<(LogNews, u64)> {
        self.read_with(i, Reader::new(self.log(i), "", from, is_ordered))
    }

    /// How many events a new reader gets, and how many its gaps count.
    fn read_anew(&mut self, i: NodeIndex) -> (usize, u64) {
        let news = self.read(i, None, false);
        (dots(&news).len(), gaps(&news))
    }

    /// Orders the events of the first member, as a sequencer of release 0.1.1 does.
    fn announce_cut(&mut self, cut: &mut Cut) {
        *cut = cut.next(self.log(0).known().clone(), &cut.covered);
        self.world.use_log(0, self.id, |log, now| log.append(now.wall, CUT_TOPIC, &cut.bytes()));
    }
}

fn dots(news: &[(LogNews, u64)]) -> BTreeSet<Dot> {
    news.iter().filter_map(|(news, _)| if let LogNews::Event(event) = news { Some(event.dot) } else { None }).collect()
}

fn gaps(news: &[(LogNews, u64)]) -> u64 {
    news.iter().map(|(news, _)| if let LogNews::Gap(count) = news { count.expect("it has a count") } else { 0 }).sum()
}

fn has_gap(news: &[(LogNews, u64)]) -> bool {
    news.iter().any(|(news, _)| matches!(news, LogNews::Gap(_)))
}

/// An application that reads at one member, and what it has got.
#[derive(Default)]
struct Consumer {
    member: NodeIndex,
    prefix: &'static str,
    /// `None`: it is away, and resumes at `place`.
    reader: Option<Reader>,
    place: Option<u64>,
    got: BTreeSet<Dot>,
    told: u64,
    /// How many events the member knew when the reader began.
    known: u64,
}

impl Consumer {
    /// Takes at most `count` items. Without a filter, it checks that each event that they pass has been delivered or counted.
    fn read(&mut self, cluster: &mut Cluster, count: u64) -> Verdict {
        let log = cluster.log(self.member);
        let reader = self.reader.get_or_insert_with(|| {
            self.known = log.known().iter().map(|dot| dot.seq).sum();
            Reader::new(log, self.prefix, self.place, false)
        });
        for _ in 0..count {
            let Some((news, place)) = cluster.next_news(self.member, reader) else { break };
            let mut passed = 0;
            match news {
                LogNews::Event(event) => {
                    assert!(self.got.insert(event.dot), "{:?} comes twice", event.dot);
                    (self.place, passed) = (Some(place), event.dot.seq);
                }
                LogNews::Gap(Some(count)) => (self.place, self.told) = (Some(place), self.told + count),
                LogNews::Ready if cluster.config.keep_of_topic > 0 => {}
                LogNews::Ready => passed = self.known,
                other => return Err(format!("{other:?} for a position of this copy")),
            }
            let accounted = self.got.len() as u64 + self.told;
            if self.prefix.is_empty() && accounted < passed {
                return Err(format!("n{}: it has passed {passed} events, and knows of {accounted}", self.member));
            }
        }
        Ok(())
    }
}

/// Invariant: the events that a reader gets and the counts of its gaps add up to all events, and it is not ready before they do.
fn a_reader_gets_every_event_or_a_counted_gap(seed: u64, rules: Rules) -> Verdict {
    let keep = match seed % 5 {
        0 => Keep::ALL,
        1 => Keep { events: 30, ..Keep::ALL },
        2 => Keep { time: Duration::from_millis(400), bytes: 3_000, ..Keep::ALL },
        3 => Keep { of_topic: 2, ..Keep::ALL },
        _ => Keep { of_member: 6, events: 40, ..Keep::ALL },
    };
    let members = 1 + (seed / 5 % 3) as usize;
    let mut cluster = Cluster::under(rules, seed, members, keep);
    let of_member = |member| ["", "", "a"].map(|prefix| Consumer { member, prefix, ..Consumer::default() });
    let mut consumers: Vec<Consumer> = (0..members).flat_map(of_member).collect();
    let mut wanted: BTreeSet<Dot> = (0..members).map(|i| cluster.append(i, &["a"])).collect();
    consumers.iter_mut().try_for_each(|consumer| consumer.read(&mut cluster, 1))?;
    cluster.set_loss([0.0, 0.1][(seed % 2) as usize]);
    let mut is_harmed = false;
    for _ in 0..120 {
        let (i, which) = (cluster.rng.index(members), cluster.rng.index(consumers.len()));
        match cluster.rng.below(30) {
            0 => cluster.isolate(i),
            1 => cluster.world.heal(),
            2 => {
                consumers.iter_mut().filter(|one| one.member == i).for_each(|one| one.reader = None);
                cluster.restart(i);
            }
            // Often the last record, and often one that no other member has.
            drawn @ (3 | 4) if seed.is_multiple_of(4) => {
                let (store, back) = (&cluster.stores[i], cluster.rng.index(3) * cluster.rng.index(10));
                if let Some(&position) = store.positions().iter().rev().nth(back) {
                    is_harmed = true;
                    match drawn {
                        4 if seed.is_multiple_of(5) && members == 1 => store.remove(&[position]).unwrap(),
                        _ => _ = store.damaged.lock().insert(position),
                    }
                }
            }
            5 | 6 => consumers[which].reader = None,
            7..13 => {
                let count = cluster.rng.below(40);
                consumers[which].read(&mut cluster, count)?;
            }
            _ => {
                let (topic, count) = (["a", "ab", "b", "c"][cluster.rng.index(4)], 1 + cluster.rng.below(6));
                let last = cluster.append(i, &vec![topic; count as usize]);
                wanted.extend((0..count).map(|back| Dot { seq: last.seq - back, ..last }).filter(|_| topic < "b"));
            }
        }
        cluster.run_up_to(200);
    }
    cluster.heal();
    for round in 0..40 {
        if round == 20 && keep.of_topic < u64::MAX {
            // Superseded events are reported with the next event.
            wanted.insert(cluster.append(0, &["a"]));
        }
        cluster.run(2_000);
        consumers.iter_mut().try_for_each(|consumer| consumer.read(&mut cluster, u64::MAX))?;
    }
    for Consumer { member, prefix, got, told, .. } in &consumers {
        let expected = if prefix.is_empty() { cluster.written.len() } else { wanted.len() };
        let missed = (expected - got.len()) as u64;
        // With a filter the count includes other topics. After damage, a member may count an event that it gets later after all.
        let is_exact = prefix.is_empty() && !is_harmed;
        let is_right = if is_exact { *told == missed } else { *told >= missed };
        if !is_right || keep == Keep::ALL && !is_harmed && *told > 0 {
            return Err(format!(
                "n{member}, topic {prefix:?}: it missed {missed} of {expected} events, and was told {told}"
            ));
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn readers_never_skip_silently() {
    let mutants = [Mutant::EndsAtDamage, Mutant::SkipsHoles, Mutant::ForgetsSkipped];
    holds_and_catches(a_reader_gets_every_event_or_a_counted_gap, 60, &mutants);
}

/// Members that have the same 25 events. The first one is stopped.
fn stopped_with_25_events(members: usize) -> Cluster {
    let mut cluster = Cluster::new(1, members, Keep::ALL);
    cluster.append(0, &["a"; 25]);
    cluster.run(5_000);
    cluster.stop(0);
    cluster
}

/// The index describes ten records at once. Damage to the last of them, or to several, was once not repaired.
#[test]
fn damaged_records_are_repaired_in_place_or_are_a_gap() {
    for damaged in [&[24][..], &[0], &[19], &[9, 10], &[3, 4, 5, 12, 19, 20]] {
        for (members, lost) in [(2, 0), (1, damaged.len())] {
            let mut cluster = stopped_with_25_events(members);
            let positions = cluster.stores[0].positions();
            cluster.stores[0].damaged.lock().extend(damaged.iter().map(|&n| positions[n]));
            cluster.start(0);
            assert_eq!(cluster.read_anew(0), (25 - lost, lost as u64), "{damaged:?}");
            assert_eq!(cluster.stores[0].damaged.lock().len(), lost, "{damaged:?}");
        }
    }
}

#[test]
fn a_lost_end_of_the_store_is_fetched_again_or_is_a_gap() {
    for (members, expected) in [(2, (25, 0)), (1, (22, 3))] {
        let mut cluster = stopped_with_25_events(members);
        let (old, shorter) = (std::mem::take(&mut cluster.stores[0]), &cluster.stores[0]);
        old.records()[..22].iter().for_each(|(position, record)| shorter.append(*position, &[record]).unwrap());
        for name in ["positions", "checkpoint"] {
            shorter.set(name, &old.get(name).unwrap().unwrap()).unwrap();
        }
        for _ in 0..2 {
            cluster.start(0);
            assert_eq!(cluster.read_anew(0), expected);
            cluster.stop(0);
        }
    }
}

#[test]
fn a_newcomer_is_told_of_the_events_that_its_source_has_lost() {
    for is_damaged in [true, false] {
        let mut cluster = Cluster::new(1, 1, Keep::ALL);
        (0..25).for_each(|_| _ = cluster.append(0, &["a"]));
        let store = &cluster.stores[0];
        let lost = [0, 3, 8, 24].map(|n| store.positions()[n]);
        if is_damaged {
            store.damaged.lock().extend(lost)
        } else {
            store.remove(&lost).unwrap()
        }
        assert_eq!(cluster.read_anew(0), (21, 4));
        cluster.join();
        assert_eq!(cluster.read_anew(1), (21, 4));
    }
}

#[test]
fn a_new_reader_of_a_compacted_log_gets_no_gap() {
    for keep in [Keep { of_topic: 1, ..Keep::ALL }, Keep { of_member: 3, ..Keep::ALL }] {
        let mut cluster = Cluster::new(1, 1, keep);
        (0..50).for_each(|n| _ = cluster.append(0, &[["a", "b", "c"][n % 3]]));
        cluster.run(1_000);
        cluster.join();
        for i in [1, 0] {
            let news = cluster.read(i, None, false);
            assert!(dots(&news).len() >= 3 && !has_gap(&news), "{news:?}");
        }
    }
}

/// Invariant: new readers and new members get a gap if the only copy has lost a current event, and none if it is healthy.
fn a_loss_is_not_taken_for_compaction(seed: u64, rules: Rules) -> Verdict {
    let keeps = [Keep { of_topic: 1, ..Keep::ALL }, Keep { of_member: 12, ..Keep::ALL }, Keep::ALL];
    let (keep, harm, is_released) = (keeps[(seed % 3) as usize], seed / 3 % 4, seed % 3 == 2);
    let mut cluster = Cluster::under(rules, seed, 1, keep);
    for _ in 0..30 + cluster.rng.below(90) {
        let topic = cluster.rng.below(12).to_string();
        cluster.append(0, &[&topic]);
        if cluster.rng.chance(1, 30) && !is_released {
            cluster.restart(0);
        }
    }
    cluster.run(1_000);
    let store = cluster.stores[0].clone();
    if is_released {
        // Earlier releases store neither value.
        cluster.stop(0);
        ["positions", "checkpoint"].iter().for_each(|name| store.set(name, &[]).unwrap());
    }
    // The last record stays, so that a store without a checkpoint knows its end.
    let (records, mut topics) = (store.records(), BTreeSet::new());
    let mut is_current =
        |bytes: &[u8]| matches!(Record::read(bytes), Ok(Record::Event(event)) if topics.insert(event.topic.to_owned()));
    let current: Vec<u64> = records.iter().rev().filter(|(_, bytes)| is_current(bytes)).map(|&(at, _)| at).collect();
    let position = match harm {
        1 if is_released && (seed / 12).is_multiple_of(2) => records[0].0,
        _ => current[1 + cluster.rng.index(2)],
    };
    match harm {
        0 => {}
        1 | 2 => store.remove(&[position]).unwrap(),
        _ => _ = store.damaged.lock().insert(position),
    }
    if is_released {
        cluster.start(0);
    }
    if harm != 2 || is_released {
        (0..2).for_each(|_| cluster.restart(0));
    }
    let mut first = None;
    for i in 0..3 {
        // The third member has only the second one to ask.
        if i == 2 {
            cluster.remove(0);
        }
        if i > 0 {
            cluster.join();
        }
        let news = cluster.read(i, None, false);
        let kept = dots(&cluster.read(i, None, false));
        // A superseded event that is still stored can take the place of the lost one.
        let first = first.get_or_insert(kept.clone());
        let is_same = first.is_subset(&kept) && kept.len() - first.len() <= usize::from(harm > 0);
        if has_gap(&news) != (harm > 0) || !is_same || !kept.is_subset(&dots(&news)) {
            return Err(format!("harm {harm}, n{i}: gap {}, {} items", has_gap(&news), news.len()));
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn losses_in_compacted_logs_and_in_those_of_earlier_releases_are_gaps() {
    holds_and_catches(a_loss_is_not_taken_for_compaction, 48, &[Mutant::TakesNoCensus, Mutant::IgnoresDoubt]);
}

#[test]
fn a_newcomer_prefers_an_intact_copy_of_a_compacted_log() {
    for seed in seeds(10) {
        let mut cluster = Cluster::new(seed, 2, Keep { of_topic: 1, ..Keep::ALL });
        (0..50).for_each(|n| _ = cluster.append(0, &[["a", "b", "c"][n % 3]]));
        cluster.run(10_000);
        let store = &cluster.stores[0];
        store.remove(&[*store.positions().iter().rev().nth(1).unwrap()]).unwrap();
        cluster.restart(0);
        cluster.run(1_000);
        cluster.join();
        let news = cluster.read(2, None, false);
        assert!(!has_gap(&news), "seed {seed}: {news:?}");
        assert_eq!(dots(&news), dots(&cluster.read(1, None, false)));
    }
}

/// Invariant: a reader that resumes in total order gets each later event or counts it. With one writer the count is exact.
fn a_resumed_reader_in_total_order_counts_compacted_events(seed: u64, rules: Rules) -> Verdict {
    let keep = [Keep { of_topic: 1, ..Keep::ALL }, Keep { of_member: 8, ..Keep::ALL }][(seed % 2) as usize];
    let members = 1 + (seed / 2 % 3) as usize;
    let mut cluster = Cluster::under(rules, seed, members, keep);
    let (mut cut, mut topics) = (Cut::default(), 0..);
    let mut write_and_cut = |cluster: &mut Cluster, is_new: bool| {
        for _ in 0..6 {
            let (i, old) = (cluster.rng.index(members), cluster.rng.below(6));
            let topic = if is_new { topics.next().unwrap() } else { old };
            cluster.append(i, &[&topic.to_string()]);
            cluster.run_up_to(2);
        }
        cluster.run(2_000);
        cluster.announce_cut(&mut cut);
    };
    write_and_cut(&mut cluster, true);
    let early = cluster.read(0, None, true);
    let read = 1 + cluster.rng.index(6);
    (0..1 + cluster.rng.below(3)).for_each(|_| write_and_cut(&mut cluster, false));
    write_and_cut(&mut cluster, true);
    let news = cluster.read(0, Some(early[read - 1].1), true);
    let (told, missed) = (gaps(&news), (cluster.written.len() - read - dots(&news).len()) as u64);
    let repeats = !dots(&news).is_disjoint(&dots(&early[..read]));
    if told != missed || members == 1 && repeats {
        return Err(format!("{members} members: it missed {missed}, and was told {told}; repeats: {repeats}"));
    }
    let last = news.iter().rev().find(|(news, _)| matches!(news, LogNews::Event(_))).unwrap().1;
    match &cluster.read(0, Some(last), true)[..] {
        [(LogNews::Ready, _)] => Ok(()),
        other => Err(format!("after the last event: {other:?}")),
    }
}

#[test]
#[ignore = "slow"]
fn resumed_readers_in_total_order_never_skip_silently() {
    holds_and_catches(a_resumed_reader_in_total_order_counts_compacted_events, 60, &[Mutant::SkipsNumbers]);
}

/// What retention removed between the reader's creation and its first read was counted twice: by positions, and by numbers.
#[test]
fn a_resumed_reader_in_total_order_counts_a_late_cut_once() {
    let (mut cluster, mut cut) = (Cluster::new(1, 1, Keep { events: 30, ..Keep::ALL }), Cut::default());
    let mut write_and_cut = |cluster: &mut Cluster| {
        (0..10).for_each(|_| _ = cluster.append(0, &["a"]));
        cluster.announce_cut(&mut cut);
    };
    write_and_cut(&mut cluster);
    let place = cluster.read(0, None, true)[0].1;
    let reader = Reader::new(cluster.log(0), "", Some(place), true);
    (0..9).for_each(|_| write_and_cut(&mut cluster));
    let news = cluster.read_with(0, reader);
    let (told, missed) = (gaps(&news), 99 - dots(&news).len() as u64);
    // The count includes the ten ordering records.
    assert!(missed > 0 && (missed..=missed + 10).contains(&told), "it missed {missed}, and was told {told}");
}

/// The sequencer had removed events before it ordered them. A reader that still had them ran ahead of the cut's numbers, and skipped
/// later events silently.
#[test]
fn events_that_the_sequencer_has_removed_before_their_cut_are_counted() {
    let mut cluster = Cluster::new(1, 2, Keep::ALL);
    cluster.append(0, &["a"; 5]);
    let first = Cut { number: 1, size: 2, covered: cluster.log(0).known().clone(), ..Cut::default() };
    cluster.world.use_log(0, cluster.id, |log, now| log.append(now.wall, CUT_TOPIC, &first.bytes()));
    // All events of the second writer are gone, so the next cut omits it.
    cluster.append(1, &["a"]);
    cluster.run(1_000);
    let (last, mut covered) = (cluster.append(0, &["a"]), VersionVector::default());
    covered.raise(last);
    let second = first.next(covered, &first.covered);
    cluster.world.use_log(0, cluster.id, |log, now| log.append(now.wall, CUT_TOPIC, &second.bytes()));
    let news = cluster.read(0, None, true);
    assert_eq!((dots(&news), gaps(&news)), ([last].into(), 6));
}
