//! A batch is there whole or not at all: on a disk that loses power, fails and runs full, and at members whose writer dies while sending.

use bruit_proto::log::reader::{LogNews, Reader};
use bruit_sim::disk::Disk as SimDisk;
use bruit_store::segments::Segments;

use super::*;

/// The sizes of the events in one call. Some calls take several appends and several segments.
fn draw_sizes(rng: &mut Rng) -> Vec<usize> {
    let (count, longest) = [(1, 100), (3, 100), (40, 300), (200, 40), (9, 250_000)][rng.index(5)];
    (0..count).map(|_| rng.index(longest)).collect()
}

fn open(disk: &SimDisk, rng: &mut Rng, rules: Rules) -> Stored<(Log, Segments)> {
    let store = Segments::open_on(disk.directory(), 4 << 10..=64 << 10)?;
    let settings = settings(0, rng.next_u64() | 1, Keep::ALL);
    Ok((Log::open_under(rules, settings, &store, rng.next_u64() >> 2, 1)?, store))
}

/// All that a new reader gets.
fn read_all(log: &Log, store: &dyn Store) -> Vec<LogNews> {
    let mut reader = Reader::new(log, "", None, false);
    std::iter::from_fn(|| {
        assert_eq!(reader.fill(&log.extent(), store), Ok(None), "nothing is damaged");
        reader.pop().map(|(news, _)| news)
    })
    .collect()
}

/// The events that a member with an empty log is sent.
fn serve_all(log: &mut Log, store: &dyn Store) -> Vec<Dot> {
    let fetch = Fetch { number: 1, known: Default::default(), place: 0, takes_gap: true, pages: 1 };
    let (from, mut out) = ((RunId::new(9).unwrap(), &NodeName::new("n9").unwrap()), Outcome::default());
    log.receive(NOW, from, &messages::fetch(ID, &fetch), &mut out);
    let bytes = out.jobs.remove(0).run(ID, usize::MAX, store).unwrap().letter.unwrap().bytes;
    let Ok(Some(Message::Page(page))) = Message::read(&bytes) else { panic!("a page answers") };
    messages::records(page.records).filter_map(|record| Record::dot(record.unwrap())).collect()
}

const NOW: Now = Now { mono: Instant::ZERO, wall: Wall(1) };

/// Invariant: readers and other members get the acknowledged batches and nothing else. Only a batch during which the power failed may
/// be there in addition, and then all of it.
fn a_batch_is_durable_whole_or_absent(seed: u64, rules: Rules) -> Verdict {
    let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
    let (mut acknowledged, mut undecided): (Vec<Dot>, Vec<Dot>) = Default::default();
    let check = |log: &mut Log, store: &Segments, acknowledged: &mut Vec<Dot>, undecided: &mut Vec<Dot>| {
        let mut shown = Vec::new();
        for news in read_all(log, store) {
            match news {
                LogNews::Event(event) => shown.push(event.dot),
                other => return Err(format!("{other:?}, although no committed event is lost")),
            }
        }
        if shown.len() > acknowledged.len() {
            acknowledged.append(undecided);
        }
        undecided.clear();
        let sent = serve_all(log, store);
        match shown == *acknowledged && sent == shown {
            true => Ok(()),
            false => Err(format!(
                "{} events are shown, and {} sent: expected {}",
                shown.len(),
                sent.len(),
                acknowledged.len()
            )),
        }
    };
    for _ in 0..5 {
        if rng.chance(1, 3) {
            // Recovery itself is interrupted.
            disk.lose_power_after(rng.below(12));
            drop(open(&disk, &mut rng, rules));
            disk.lose_power();
        }
        let (mut log, store) = open(&disk, &mut rng, rules).unwrap();
        check(&mut log, &store, &mut acknowledged, &mut undecided)?;
        let fault = seed % 3;
        match fault {
            0 => disk.lose_power_after(rng.below(30)),
            1 => disk.fail_after(rng.below(30)),
            _ => disk.set_room(disk.list().iter().map(|(_, len)| len).sum::<u64>() + rng.below(1 << 20)),
        }
        loop {
            // Calls of several threads are committed together.
            let first = log.known().get(log.writer()) + 1;
            let mut last = 0;
            for _ in 0..1 + u64::from(fault != 0 && rng.chance(1, 3)) {
                let payloads: Vec<Vec<u8>> = draw_sizes(&mut rng).into_iter().map(|size| vec![7; size]).collect();
                last = log.append_all(NOW.wall, &payloads.iter().map(|data| ("", &data[..])).collect::<Vec<_>>());
            }
            let (mut out, writer) = (Outcome::default(), log.writer());
            while let Some(batch) = log.next_batch() {
                match batch.write(&store) {
                    Ok(()) => log.batch_stored(NOW, batch, &mut out),
                    Err(error) => log.fail(&error),
                }
            }
            let dots = |seqs: Range<u64>| seqs.map(move |seq| Dot { writer, seq });
            let committed = log.known().get(writer);
            acknowledged.extend(dots(first..committed + 1));
            if log.failure().is_some() {
                match fault {
                    0 => undecided.extend(dots(committed + 1..last + 1)),
                    _ => check(&mut log, &store, &mut acknowledged, &mut undecided)?,
                }
                if log.failure().is_some_and(|failure| failure.contains("could not record")) && fault != 0 {
                    // The file of values needed room as well. The error has said that the batch may appear.
                    return Ok(());
                }
                break;
            }
            if fault != 1 && rng.chance(1, 3) {
                log.tidy(NOW, &mut out);
            }
            for job in out.jobs.into_iter().filter(|_| fault != 1) {
                job.run(ID, 400, &store).into_iter().for_each(|done| log.done(NOW, done, &mut Outcome::default()));
            }
        }
        drop(store);
        disk.set_room(u64::MAX);
        if rng.chance(1, 2) {
            disk.lose_power();
        }
    }
    let (mut log, store) = open(&disk, &mut rng, rules).unwrap();
    check(&mut log, &store, &mut acknowledged, &mut undecided)
}

/// Invariant: at all times, each member has whole batches only.
fn members_show_whole_batches_only(seed: u64, rules: Rules) -> Verdict {
    let mut world = World::under(rules, seed, 3, Keep::ALL);
    world.loss = [0, 10, 30][(seed % 3) as usize];
    let mut ends = BTreeSet::new();
    let check = |world: &World, ends: &BTreeSet<Dot>| {
        let part = world.members.iter().flat_map(|member| member.log.known().iter()).find(|dot| !ends.contains(dot));
        part.map_or(Ok(()), |dot| Err(format!("a member shows a batch up to {dot:?}")))
    };
    for _ in 0..30 {
        let (at, count) = (world.rng.index(3), 1 + world.rng.index(60));
        ends.insert(world.append_all(at, &vec!["a"; count]));
        if world.rng.chance(1, 4) {
            // The writer dies with some of its messages unsent. Its disk may be gone as well.
            let dead = world.members.remove(at);
            let rng = &mut world.rng;
            world.underway.retain(|_, (_, from, _)| *from != dead.run || rng.chance(2, 3));
            let store = if world.rng.chance(1, 2) { dead.store } else { Arc::default() };
            world.join(dead.name[1..].parse().unwrap(), store);
        }
        for _ in 0..world.rng.below(10) {
            world.run(Duration::from_millis(15));
            check(&world, &ends)?;
        }
    }
    world.loss = 0;
    world.run(Duration::from_secs(60));
    for (at, member) in world.members.iter().enumerate() {
        assert!(member.log.is_complete(), "an unfinished batch holds up nothing");
        assert_eq!(world.events(at).len(), world.events(0).len());
    }
    check(&world, &ends)
}

#[test]
fn batches_survive_power_loss_and_disk_errors_whole_or_not_at_all() {
    let mutants = [Mutant::KeepsTornBatch, Mutant::KeepsFailedBatch, Mutant::ServesUncommitted];
    holds_and_catches(a_batch_is_durable_whole_or_absent, 90, &mutants);
}

#[test]
fn a_writer_that_dies_while_sending_leaves_no_part_of_a_batch() {
    holds_and_catches(members_show_whole_batches_only, 60, &[Mutant::StoresPartOfBatch]);
}

/// An earlier version stores the events of a batch as they come. Its writer is gone, so the rest never does.
#[test]
fn members_agree_on_the_part_of_a_batch_that_an_earlier_version_shows() {
    let mut world = World::under(Rules::without(Some(Mutant::StoresPartOfBatch)), 1, 1, Keep::ALL);
    world.rules = Rules::default();
    (1..3).for_each(|n| world.join(n, Arc::default()));
    world.run(Duration::from_secs(1));
    let last = world.append_all(2, &["a"; 50]);
    let has_last = |bytes: &[u8]| match Message::read(bytes) {
        Ok(Some(Message::Events(records))) => messages::records(records).any(|r| Record::dot(r.unwrap()) == Some(last)),
        _ => false,
    };
    world.underway.retain(|_, (_, _, bytes)| !has_last(bytes));
    world.members.remove(2);
    world.tell_peers();
    world.run(Duration::from_secs(30));
    assert!((1..50).contains(&world.events(0).len()));
    assert_eq!(world.events(1), world.events(0));

    // Even without a checkpoint, recovery does not take that part for a torn batch.
    let old = world.members.remove(1);
    ["checkpoint", "index"].iter().for_each(|name| old.store.set(name, &[]).unwrap());
    world.join(1, old.store);
    assert_eq!((world.members[1].log.counts().rolled_back, world.events(1)), (0, world.events(0)));
}
