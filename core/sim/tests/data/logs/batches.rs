//! The batches of one log are atomic on a disk that loses power, fails and runs full.

use std::ops::Range;

use bruit_proto::id::RunId;
use bruit_proto::log::messages::{self, Fetch, Message};
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::log::replica::{Log, Outcome};
use bruit_proto::log::store::Stored;
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_store::segments::Segments;

use super::messages::settings;
use super::*;
use crate::data::by_hand::{ID, START};

/// The sizes of the events in one call. Some calls take several appends and several segments.
fn draw_sizes(rng: &mut Rng) -> Vec<usize> {
    let (count, longest) = [(1, 100), (3, 100), (40, 300), (200, 40), (9, 250_000)][rng.index(5)];
    (0..count).map(|_| rng.index(longest)).collect()
}

fn open(disk: &Disk, rng: &mut Rng, rules: Rules) -> Stored<(Log, Segments)> {
    let store = Segments::open_on(disk.directory(), 4 << 10..=64 << 10)?;
    let settings = settings(rng.next_u64() | 1);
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
    let fetch = Fetch { number: 1, known: Default::default(), place: 0, takes_gap: true, holds_all: false, pages: 1 };
    let (from, mut out) = ((RunId::new(9).unwrap(), &NodeName::new("n9").unwrap()), Outcome::default());
    log.receive(START, from, &messages::fetch(ID, &fetch), &mut out);
    let bytes = out.jobs.remove(0).run(ID, usize::MAX, store).unwrap().reply.unwrap().bytes;
    let Ok(Some(Message::Page(page))) = Message::read(&bytes) else { panic!("a page answers") };
    messages::records(page.records).filter_map(|record| Record::dot(record.unwrap())).collect()
}

/// Invariant: readers and other members get the acknowledged batches and nothing else. Only a batch during which the power failed may
/// be there in addition, and then all of it.
fn a_batch_is_durable_whole_or_absent(seed: u64, rules: Rules) -> Verdict {
    let (mut rng, disk) = (Rng::new(seed), Disk::new(seed));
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
                last = log.append_all(START.wall, &payloads.iter().map(|data| ("", &data[..])).collect::<Vec<_>>());
            }
            let (mut out, writer) = (Outcome::default(), log.writer());
            while let Some(batch) = log.next_batch() {
                match batch.write(&store) {
                    Ok(()) => log.batch_stored(START, batch, &mut out),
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
                log.tidy(START, &mut out);
            }
            for job in out.jobs.into_iter().filter(|_| fault != 1) {
                job.run(ID, 400, &store).into_iter().for_each(|done| log.done(START, done, &mut Outcome::default()));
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

#[test]
#[ignore = "slow"]
fn batches_survive_power_loss_and_disk_errors_whole_or_not_at_all() {
    let mutants = [Mutant::KeepsTornBatch, Mutant::KeepsFailedBatch, Mutant::ServesUncommitted];
    holds_and_catches(a_batch_is_durable_whole_or_absent, 24, &mutants);
}
