//! A reader gets every event or a gap with a count, whatever retention, compaction, damage, partitions and restarts do to its log.

use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::log::total_order::{CUT_TOPIC, Cut};

use super::*;

/// An application that reads at one member, and what it has got.
struct Consumer {
    name: NodeName,
    prefix: &'static str,
    /// `None`: it is away, and comes back at `place`.
    reader: Option<Reader>,
    place: Option<u64>,
    got: BTreeSet<Dot>,
    told: u64,
    /// How many events the member knew when the reader began.
    known: u64,
}

impl Consumer {
    fn new(member: &Member, prefix: &'static str) -> Consumer {
        Consumer {
            name: member.name.clone(),
            prefix,
            reader: None,
            place: None,
            got: BTreeSet::new(),
            told: 0,
            known: 0,
        }
    }

    /// Takes at most `count` items. Without a filter, it checks that each event that they pass has been delivered or counted.
    fn read(&mut self, world: &mut World, count: u64) -> Verdict {
        let at = world.members.iter().position(|member| member.name == self.name).unwrap();
        let (store, log) = (world.members[at].store.clone(), &world.members[at].log);
        let reader = self.reader.get_or_insert_with(|| {
            self.known = log.known().iter().map(|dot| dot.seq).sum();
            Reader::new(log, self.prefix, self.place, false)
        });
        let is_by_topic = world.keep.of_topic < u64::MAX;
        for _ in 0..count {
            if reader.is_empty() {
                let extent = world.members[at].log.extent();
                while let Some(position) = reader.fill(&extent, &*store).unwrap() {
                    let mut is_lost = false;
                    world.act(at, |log, _, out| is_lost = log.is_lost(position, out));
                    if !is_lost {
                        break;
                    }
                    reader.pass_lost(&extent);
                }
            }
            let Some((news, place)) = reader.pop() else { break };
            let mut passed = 0;
            match news {
                LogNews::Event(event) => {
                    assert!(self.got.insert(event.dot), "{:?} comes twice", event.dot);
                    (self.place, passed) = (Some(place), event.dot.seq);
                }
                LogNews::Gap(Some(count)) => (self.place, self.told) = (Some(place), self.told + count),
                LogNews::Ready if is_by_topic => {}
                LogNews::Ready => passed = self.known,
                other => return Err(format!("{other:?} for a position of this copy")),
            }
            let accounted = self.got.len() as u64 + self.told;
            if self.prefix.is_empty() && accounted < passed {
                return Err(format!("{}: it has passed {passed} events, and knows of {accounted}", self.name));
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
    let mut world = World::under(rules, seed, 1 + (seed / 5 % 3) as usize, keep);
    world.run(Duration::from_secs(1));
    let mut consumers: Vec<Consumer> =
        world.members.iter().flat_map(|member| ["", "", "a"].map(|prefix| Consumer::new(member, prefix))).collect();
    let mut wanted = BTreeSet::new();
    for at in 0..world.members.len() {
        wanted.insert(world.append_all(at, &["a"]));
    }
    consumers.iter_mut().try_for_each(|consumer| consumer.read(&mut world, 1))?;
    world.loss = [0, 10][(seed % 2) as usize];
    let mut is_harmed = false;
    for _ in 0..120 {
        let (at, which) = (world.rng.index(world.members.len()), world.rng.index(consumers.len()));
        match world.rng.below(30) {
            0 => _ = world.parts.insert(world.members[at].run, 1),
            1 => world.parts.clear(),
            2 => {
                let old = world.members.remove(at);
                consumers.iter_mut().filter(|one| one.name == old.name).for_each(|one| one.reader = None);
                world.join(old.name[1..].parse().unwrap(), old.store);
            }
            // Often the last record, and often one that no other member has.
            drawn @ (3 | 4) if seed.is_multiple_of(4) => {
                let (store, back) = (&world.members[at].store, world.rng.index(3) * world.rng.index(10));
                if let Some(&position) = store.positions().iter().rev().nth(back) {
                    is_harmed = true;
                    match drawn {
                        4 if seed.is_multiple_of(5) && world.members.len() == 1 => store.remove(&[position]).unwrap(),
                        _ => _ = store.damaged.lock().unwrap().insert(position),
                    }
                }
            }
            5 | 6 => consumers[which].reader = None,
            7..13 => {
                let count = world.rng.below(40);
                consumers[which].read(&mut world, count)?;
            }
            _ => {
                let (topic, count) = (["a", "ab", "b", "c"][world.rng.index(4)], 1 + world.rng.below(6));
                let last = world.append_all(at, &vec![topic; count as usize]);
                wanted.extend((0..count).map(|back| Dot { seq: last.seq - back, ..last }).filter(|_| topic < "b"));
            }
        }
        let pause = world.rng.below(60_000);
        world.run(Duration::from_micros(pause));
    }
    (world.parts, world.loss) = (BTreeMap::new(), 0);
    for round in 0..40 {
        if round == 20 && keep.of_topic < u64::MAX {
            // Superseded events are reported with the next event.
            wanted.insert(world.append_all(0, &["a"]));
        }
        world.run(Duration::from_secs(3));
        consumers.iter_mut().try_for_each(|consumer| consumer.read(&mut world, u64::MAX))?;
    }
    for Consumer { name, prefix, got, told, .. } in &consumers {
        let expected = if prefix.is_empty() { world.written.len() } else { wanted.len() };
        let missed = (expected - got.len()) as u64;
        // With a filter the count includes other topics. After damage, a member may count an event that it gets later after all.
        let is_exact = prefix.is_empty() && !is_harmed;
        let is_right = if is_exact { *told == missed } else { *told >= missed };
        if !is_right || keep == Keep::ALL && !is_harmed && *told > 0 {
            return Err(format!(
                "{name}, topic {prefix:?}: it missed {missed} of {expected} events, and was told {told}"
            ));
        }
    }
    Ok(())
}

#[test]
fn readers_never_skip_silently() {
    let mutants = [Mutant::EndsAtDamage, Mutant::SkipsHoles, Mutant::ForgetsSkipped];
    holds_and_catches(a_reader_gets_every_event_or_a_counted_gap, 300, &mutants);
}

/// How many events a new reader gets in the end, and how many it is told are missing.
fn read_anew(world: &mut World, at: usize) -> (usize, u64) {
    let mut consumer = Consumer::new(&world.members[at], "");
    for _ in 0..20 {
        consumer.read(world, u64::MAX).unwrap();
        world.run(Duration::from_secs(3));
    }
    (consumer.got.len(), consumer.told)
}

#[test]
fn a_damaged_last_record_is_repaired_in_place_or_is_a_gap() {
    for (members, expected) in [(2, (25, 0)), (1, (24, 1))] {
        let mut world = World::new(1, members, Keep::ALL);
        world.append_all(0, &["a"; 25]);
        world.run(Duration::from_secs(5));
        let old = world.members.remove(0);
        old.store.damaged.lock().unwrap().extend(old.store.positions().last());
        world.join(0, old.store);
        assert_eq!(read_anew(&mut world, members - 1), expected);
    }
}

#[test]
fn a_lost_end_of_the_store_is_fetched_again_or_is_a_gap() {
    for (members, expected) in [(2, (25, 0)), (1, (22, 3))] {
        let mut world = World::new(1, members, Keep::ALL);
        world.append_all(0, &["a"; 25]);
        world.run(Duration::from_secs(5));
        let (old, shorter) = (world.members.remove(0).store, Arc::new(Disk::default()));
        old.positions()[..22].iter().for_each(|&at| shorter.append(at, &[&old.bytes(at).unwrap()]).unwrap());
        ["positions", "checkpoint"]
            .iter()
            .for_each(|name| shorter.set(name, &old.get(name).unwrap().unwrap()).unwrap());
        for _ in 0..2 {
            world.join(0, shorter.clone());
            assert_eq!(read_anew(&mut world, members - 1), expected);
            world.members.pop();
        }
    }
}

#[test]
fn a_newcomer_is_told_of_the_events_that_its_source_has_lost() {
    for is_damaged in [true, false] {
        let mut world = World::new(1, 1, Keep::ALL);
        (0..25).for_each(|_| world.append(0, "a"));
        let store = world.members[0].store.clone();
        let lost = [0, 3, 8, 24].map(|n| store.positions()[n]);
        if is_damaged {
            store.damaged.lock().unwrap().extend(lost)
        } else {
            store.remove(&lost).unwrap()
        }
        assert_eq!(read_anew(&mut world, 0), (21, 4));
        world.join(1, Arc::default());
        assert_eq!(read_anew(&mut world, 1), (21, 4));
    }
}

#[test]
fn a_new_reader_of_a_compacted_log_gets_no_gap() {
    for keep in [Keep { of_topic: 1, ..Keep::ALL }, Keep { of_member: 3, ..Keep::ALL }] {
        let mut world = World::new(1, 1, keep);
        (0..50).for_each(|n| world.append(0, ["a", "b", "c"][n % 3]));
        world.join(1, Arc::default());
        for at in [1, 0] {
            let mut reader = Reader::new(&world.members[at].log, "", None, false);
            world.run(Duration::from_secs(5));
            let Member { log, store, .. } = &world.members[at];
            reader.fill(&log.extent(), &**store).unwrap();
            let all: Vec<LogNews> = std::iter::from_fn(|| reader.pop().map(|(news, _)| news)).collect();
            assert!(all.len() >= 3 && all.iter().all(|news| matches!(news, LogNews::Event(_))), "{all:?}");
        }
    }
}

/// What a reader gets at a member within two minutes, with the place after each item.
fn news_at(world: &mut World, at: usize, from: Option<u64>, is_ordered: bool) -> Vec<(LogNews, u64)> {
    let reader = Reader::new(&world.members[at].log, "", from, is_ordered);
    news_of(world, at, reader)
}

fn news_of(world: &mut World, at: usize, mut reader: Reader) -> Vec<(LogNews, u64)> {
    let mut all = Vec::new();
    for _ in 0..40 {
        let (extent, store) = (world.members[at].log.extent(), world.members[at].store.clone());
        loop {
            let (before, mut is_lost) = (all.len(), false);
            if let Some(position) = reader.fill(&extent, &*store).unwrap() {
                world.act(at, |log, _, out| is_lost = log.is_lost(position, out));
            }
            if is_lost {
                reader.pass_lost(&extent);
            }
            all.extend(std::iter::from_fn(|| reader.pop()));
            if all.len() == before && !is_lost {
                break;
            }
        }
        world.run(Duration::from_secs(3));
    }
    all
}

fn dots(news: &[(LogNews, u64)]) -> BTreeSet<Dot> {
    news.iter().filter_map(|(news, _)| if let LogNews::Event(event) = news { Some(event.dot) } else { None }).collect()
}

fn has_gap(news: &[(LogNews, u64)]) -> bool {
    news.iter().any(|(news, _)| matches!(news, LogNews::Gap(_)))
}

fn restart_first(world: &mut World) {
    let old = world.members.remove(0);
    world.join(old.name[1..].parse().unwrap(), old.store);
}

/// Invariant: new readers and new members get a gap if the only copy has lost a current event, and none if it is healthy.
fn a_loss_is_not_taken_for_compaction(seed: u64, rules: Rules) -> Verdict {
    let keeps = [Keep { of_topic: 1, ..Keep::ALL }, Keep { of_member: 12, ..Keep::ALL }, Keep::ALL];
    let (keep, harm, is_released) = (keeps[(seed % 3) as usize], seed / 3 % 4, seed % 3 == 2);
    let mut world = World::under(rules, seed, 1, keep);
    for _ in 0..30 + world.rng.below(90) {
        let topic = world.rng.below(12).to_string();
        world.append(0, &topic);
        if world.rng.chance(1, 30) && !is_released {
            restart_first(&mut world);
        }
    }
    let store = world.members[0].store.clone();
    if is_released {
        // Earlier releases store neither value.
        ["positions", "checkpoint"].iter().for_each(|name| store.set(name, &[]).unwrap());
    }
    // The last record stays, so that a store without a checkpoint knows its end.
    let (positions, mut topics) = (store.positions(), BTreeSet::new());
    let is_newest_of_topic = |at: &u64| match Record::read(&store.bytes(*at).unwrap()) {
        Ok(Record::Event(event)) => topics.insert(event.topic.to_owned()),
        _ => false,
    };
    let current: Vec<u64> = positions.iter().rev().copied().filter(is_newest_of_topic).collect();
    let position = match harm {
        1 if is_released && seed.is_multiple_of(2) => positions[0],
        _ => current[1 + world.rng.index(2)],
    };
    match harm {
        0 => {}
        1 | 2 => store.remove(&[position]).unwrap(),
        _ => _ = store.damaged.lock().unwrap().insert(position),
    }
    if harm != 2 || is_released {
        (0..2).for_each(|_| restart_first(&mut world));
    }
    let mut first = None;
    // The third member has only the second one to ask.
    for n in 0..3 {
        if n > 0 {
            world.members.drain(..n - 1);
            world.join(n, Arc::default());
        }
        let news = news_at(&mut world, n.min(1), None, false);
        let is_ready = news.iter().any(|(news, _)| *news == LogNews::Ready);
        if has_gap(&news) != (harm > 0) || !is_ready || *first.get_or_insert_with(|| dots(&news)) != dots(&news) {
            return Err(format!(
                "harm {harm}, member {n}: gap {}, ready {is_ready}, {} items",
                has_gap(&news),
                news.len()
            ));
        }
    }
    Ok(())
}

#[test]
fn losses_in_compacted_logs_and_in_those_of_earlier_releases_are_gaps() {
    holds_and_catches(a_loss_is_not_taken_for_compaction, 120, &[Mutant::TakesNoCensus, Mutant::IgnoresDoubt]);
}

#[test]
fn a_newcomer_prefers_an_intact_copy_of_a_compacted_log() {
    for seed in 0..20 {
        let mut world = World::new(seed, 2, Keep { of_topic: 1, ..Keep::ALL });
        (0..50).for_each(|n| world.append(0, ["a", "b", "c"][n % 3]));
        world.run(Duration::from_secs(10));
        let store = world.members[0].store.clone();
        store.remove(&[*store.positions().iter().rev().nth(1).unwrap()]).unwrap();
        restart_first(&mut world);
        world.join(2, Arc::default());
        let news = news_at(&mut world, 2, None, false);
        assert!(!has_gap(&news), "seed {seed}: {news:?}");
        assert_eq!(dots(&news), dots(&news_at(&mut world, 0, None, false)));
    }
}

/// Invariant: a reader that resumes in total order gets each later event or counts it. With one writer the count is exact.
fn a_resumed_reader_in_total_order_counts_compacted_events(seed: u64, rules: Rules) -> Verdict {
    let keep = [Keep { of_topic: 1, ..Keep::ALL }, Keep { of_member: 8, ..Keep::ALL }][(seed % 2) as usize];
    let members = 1 + (seed / 2 % 3) as usize;
    let mut world = World::under(rules, seed, members, keep);
    world.run(Duration::from_secs(1));
    let (mut cut, mut topics) = (Cut::default(), 0..);
    let mut write_and_cut = |world: &mut World, is_new: bool| {
        for _ in 0..6 {
            let (at, old) = (world.rng.index(members), world.rng.below(6));
            let topic = if is_new { topics.next().unwrap() } else { old };
            world.append(at, &topic.to_string());
            let pause = world.rng.below(2_000);
            world.run(Duration::from_micros(pause));
        }
        world.run(Duration::from_secs(5));
        cut = cut.next(world.members[0].log.known(), world.members[0].log.floor());
        world.act(0, |log, now, _| _ = log.append(now.wall, CUT_TOPIC, &cut.bytes()));
    };
    write_and_cut(&mut world, true);
    let early = news_at(&mut world, 0, None, true);
    let read = 1 + world.rng.index(6);
    (0..1 + world.rng.below(3)).for_each(|_| write_and_cut(&mut world, false));
    write_and_cut(&mut world, true);
    let news = news_at(&mut world, 0, Some(early[read - 1].1), true);
    let count = |(news, _): &(LogNews, u64)| if let LogNews::Gap(count) = news { count.unwrap() } else { 0 };
    let told: u64 = news.iter().map(count).sum();
    let missed = (world.written.len() - read - dots(&news).len()) as u64;
    let repeats = !dots(&news).is_disjoint(&dots(&early[..read]));
    if told != missed || members == 1 && repeats {
        return Err(format!("{members} members: it missed {missed}, and was told {told}; repeats: {repeats}"));
    }
    let last = news.iter().rev().find(|(news, _)| matches!(news, LogNews::Event(_))).unwrap().1;
    match &news_at(&mut world, 0, Some(last), true)[..] {
        [(LogNews::Ready, _)] => Ok(()),
        other => Err(format!("after the last event: {other:?}")),
    }
}

#[test]
fn resumed_readers_in_total_order_never_skip_silently() {
    holds_and_catches(a_resumed_reader_in_total_order_counts_compacted_events, 120, &[Mutant::SkipsNumbers]);
}

/// What retention removed between the reader's creation and its first read was counted twice: by positions, and by numbers.
#[test]
fn a_resumed_reader_in_total_order_counts_a_late_cut_once() {
    let (mut world, mut cut) = (World::new(1, 1, Keep { events: 30, ..Keep::ALL }), Cut::default());
    world.run(Duration::from_secs(1));
    let mut write_and_cut = |world: &mut World| {
        (0..10).for_each(|_| world.append(0, "a"));
        cut = cut.next(world.members[0].log.known(), world.members[0].log.floor());
        world.act(0, |log, now, _| _ = log.append(now.wall, CUT_TOPIC, &cut.bytes()));
    };
    write_and_cut(&mut world);
    let place = news_at(&mut world, 0, None, true)[0].1;
    let reader = Reader::new(&world.members[0].log, "", Some(place), true);
    (0..9).for_each(|_| write_and_cut(&mut world));
    let news = news_of(&mut world, 0, reader);
    let told: u64 = news.iter().map(|(news, _)| if let LogNews::Gap(count) = news { count.unwrap() } else { 0 }).sum();
    let missed = 99 - dots(&news).len() as u64;
    // The count includes the ten ordering records.
    assert!(missed > 0 && (missed..=missed + 10).contains(&told), "it missed {missed}, and was told {told}");
}

/// Each of the two others found that the other had cut off nothing, and neither ever took the gap or the events after it.
#[test]
fn events_of_a_writer_that_was_cut_off_for_longer_than_its_retention_arrive_behind_a_gap() {
    let mut world = World::new(1, 3, Keep { events: 30, ..Keep::ALL });
    world.run(Duration::from_secs(1));
    world.parts.insert(world.members[0].run, 1);
    (0..100).for_each(|_| world.append(0, "a"));
    world.parts.clear();
    world.run(Duration::from_secs(60));
    for member in &world.members[1..] {
        assert_eq!((member.log.known(), member.log.counts().gaps), (world.members[0].log.known(), 1));
    }
}
