//! Damages one copy of a log while the only intact one is down. Members join, and lose power at any write, also during the repair.
//!
//! While the intact replica may return, no reader ends early or gets a gap, and a health check shows the wait. If it is forgotten,
//! the readers go on, and those that miss events get a gap or a warning.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{CONVERGENCE, Checked, FIRST, ITEMS, OUTAGE, Plan, Run, SOURCE};
use crate::NodeIndex;
use bruit_proto::config::Config;
use bruit_proto::log::consumer_groups::JobVerdict;
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

/// How often the readers are polled.
const POLL: Duration = Duration::from_millis(100);

struct Outage<'a> {
    run: Run<'a>,
    rng: Rng,
    /// The events that compaction keeps, by topic.
    current: BTreeMap<u8, u8>,
    /// A member that has missed the last events.
    stale: Option<NodeIndex>,
    /// The same if it has settled before it met the damaged copy, and so does not wait.
    settled: Option<NodeIndex>,
    readings: BTreeMap<NodeIndex, Reading>,
    /// The damage hits an open log, which has events that the source lacks.
    stays_open: bool,
    is_source_forgotten: bool,
}

struct Reading {
    reader: Reader,
    unread: BTreeSet<u8>,
    has_gap: bool,
    is_ready: bool,
}

/// An error describes a broken invariant.
pub fn check(plan: &Plan) -> Result<(), String> {
    let (mut rng, mut options) = (Rng::new(!plan.seed), Config::new());
    options.one_order = rng.chance(1, 3);
    if rng.chance(1, 2) {
        options.keep_of_topic = 1;
    }
    let setting = format!("one_order={}, keep_of_topic={}", options.one_order, options.keep_of_topic);
    let run = Run::new(plan, true, options);
    let (stale, (current, readings)) = (rng.chance(1, 4).then_some(FIRST + 1), Default::default());
    let stays_open = plan.seed % 5 == 4;
    let settled = stale.filter(|_| !stays_open && plan.seed % 2 == 1);
    let mut outage = Outage { run, rng, settled, stays_open, current, stale, readings, is_source_forgotten: false };
    outage.play().map_err(|fault| format!("{fault} ({setting}, stale member: {stale:?})"))
}

impl Outage<'_> {
    fn play(&mut self) -> Checked {
        self.fill()?;
        self.run.world.kill(SOURCE);
        if self.stays_open {
            self.append_extra();
            self.run.world.run_for(Duration::from_secs(2));
            self.damage();
        } else {
            self.run.world.kill(FIRST);
            (0..=self.rng.index(2)).for_each(|_| self.damage());
            self.settled.map_or(Ok(()), |i| self.start_stale(i))?;
            self.restart(FIRST)?;
        }
        self.stale.filter(|_| self.settled.is_none()).map_or(Ok(()), |i| self.start_stale(i))?;
        for _ in 0..self.rng.index(5) {
            match self.rng.index(4) {
                // A newcomer could take the settled copy for the whole log, as it would without any damage.
                0 | 1 if self.settled.is_none() => self.run.add()?,
                2 => self.append_extra(),
                _ => self.schedule_power_cut(),
            }
            let pause = Duration::from_millis(1 << self.rng.below(14));
            self.pass(pause)?;
        }
        self.settle()?;
        if self.stays_open && self.rng.chance(1, 2) {
            self.run.world.kill(FIRST);
            self.restart(FIRST)?;
        } else if self.stale != self.settled && !self.stays_open {
            self.interrupt()?;
        }
        self.is_source_forgotten = self.rng.chance(1, 3);
        if self.is_source_forgotten {
            self.run.forget_source();
        } else {
            self.run.restart(SOURCE)?;
            (0..self.rng.index(3)).for_each(|_| self.schedule_power_cut());
        }
        self.finish()?;
        // Gaps that a sequencer or a restoration has recorded are final.
        let is_plain = !self.run.options.one_order && self.run.options.keep_of_topic != 1;
        if self.is_source_forgotten && is_plain {
            self.check_group_counts_losses()?;
            self.run.restart(SOURCE)?;
            self.pass(OUTAGE * 2)?;
            self.readings.remove(&FIRST);
            self.finish()?;
            if self.readings[&FIRST].has_gap {
                return Err("a gap outlasts the return of a forgotten replica".into());
            }
        } else if !self.is_source_forgotten {
            // The repair is durable.
            self.run.world.kill(SOURCE);
            self.restart(FIRST)?;
            self.finish()?;
        }
        Ok(())
    }

    fn fill(&mut self) -> Checked {
        (0..=self.stale.unwrap_or(FIRST)).try_for_each(|_| self.run.add())?;
        self.run.world.run_for(Duration::from_secs(5));
        let (missed_from, pace) = (self.rng.below(ITEMS) as u8, 1 << self.rng.below(9));
        for item in 0..ITEMS as u8 {
            self.stale.filter(|_| item == missed_from).into_iter().for_each(|i| self.run.world.kill(i));
            let is_hot = self.run.options.keep_of_topic == 1 && self.rng.chance(1, 3);
            // A topic has one writer, so its last event is known.
            let (writer, topic) = if is_hot { (SOURCE, ITEMS as u8) } else { (self.rng.index(2), item) };
            self.append(writer, topic, item);
            self.current.insert(topic, item);
            if self.rng.chance(1, pace) {
                self.run.world.run_for(POLL);
            }
        }
        self.run.world.run_for(OUTAGE);
        Ok(())
    }

    fn append(&mut self, i: NodeIndex, topic: u8, item: u8) {
        self.run.world.append(i, self.run.id(), &[&[(&topic.to_string(), &[item; 300])]]);
    }

    /// Appends events that the source has never had, and that compaction thins out.
    fn append_extra(&mut self) {
        (0..3).for_each(|_| self.append(FIRST, u8::MAX, u8::MAX));
    }

    /// Deletes a segment, or zeroes its end or one sector. The last ones are the likeliest, unless they have the only copy of an event.
    fn damage(&mut self) {
        let disk = &self.run.disks[FIRST];
        let files =
            Vec::from_iter(disk.list().into_iter().filter(|(name, len)| name.contains("/segment-") && *len > 0));
        let among = if self.rng.chance(2, 3) { 2 } else { files.len().max(1) };
        let nth = if self.stays_open { files.len() - 1 - self.rng.index(2) } else { self.rng.index(among) };
        let Some((name, len)) = files.iter().rev().nth(nth) else { return };
        let at = self.rng.index(*len as usize) / 512 * 512;
        match self.rng.index(3) {
            0 if !self.stays_open => _ = disk.directory().remove(name),
            1 => disk.damage(name, |bytes| bytes[at..].fill(0)),
            _ => disk.damage(name, |bytes| bytes.iter_mut().skip(at).take(512).for_each(|byte| *byte = 0)),
        }
    }

    fn start_stale(&mut self, i: NodeIndex) -> Checked {
        self.restart(i).map(|()| self.run.world.run_for(OUTAGE))
    }

    /// The damaged member is down for so long that the others notice.
    fn interrupt(&mut self) -> Checked {
        self.run.world.kill(FIRST);
        self.readings.remove(&FIRST);
        self.run.world.run_for(OUTAGE);
        self.check_health()?;
        self.restart(FIRST)?;
        self.settle()
    }

    fn schedule_power_cut(&mut self) {
        let (i, most) = (FIRST + self.rng.index(self.run.newcomers().len()), 2 << self.rng.below(6));
        self.run.disks[i].lose_power_after(self.rng.below(most));
    }

    fn restart(&mut self, i: NodeIndex) -> Checked {
        self.readings.remove(&i);
        self.run.disks[i].cancel_faults();
        self.run.restart(i)
    }

    /// Lets the members conclude that the source is down.
    fn settle(&mut self) -> Checked {
        self.run.disks.iter().for_each(|disk| disk.cancel_faults());
        self.pass(OUTAGE * 2)?;
        self.check_health()
    }

    fn check_health(&self) -> Checked {
        let is_mute = |&i: &NodeIndex| {
            self.run.world.session(i, self.run.id()).is_some_and(|session| session.catch_up_stall().is_none())
        };
        self.waiting()
            .find(is_mute)
            .map_or(Ok(()), |i| Err(format!("a reader at n{i} waits, and no health check fails")))
    }

    /// A consumer group on the damaged copy gets each event, or counts it as missing.
    fn check_group_counts_losses(&mut self) -> Checked {
        let (id, mut unseen, mut missing) = (self.run.id(), BTreeSet::from_iter(self.current.values().copied()), 0);
        // The count arrives with a job.
        self.append_extra();
        let joined = self.run.world.use_log(FIRST, id, |log, now| log.consume(now.mono, "group", Default::default()));
        let consumer = joined.and_then(Result::ok).ok_or("a consumer is refused")?;
        let end = self.run.world.now().mono + CONVERGENCE;
        while missing < unseen.len() as u64 {
            if self.run.world.now().mono > end {
                return Err(format!("a group skips {} events, and counts {missing}", unseen.len()));
            }
            self.pass(POLL)?;
            self.run.world.use_log(FIRST, id, |log, now| {
                while let Some(job) = log.groups.take(now.mono, consumer).0 {
                    unseen.remove(&job.event.data[0]);
                    missing += job.missing;
                    let _ = log.groups.settle(now, consumer, job.id(), JobVerdict::Ack);
                }
            });
        }
        Ok(())
    }

    fn finish(&mut self) -> Checked {
        let end = self.run.world.now().mono + CONVERGENCE;
        loop {
            self.pass(Duration::from_secs(2))?;
            let Some(i) = self.waiting().next() else { return Ok(()) };
            if self.run.world.now().mono > end {
                return Err(format!("a reader at n{i} waits for ever"));
            }
        }
    }

    fn waiting(&self) -> impl Iterator<Item = NodeIndex> {
        self.readings.iter().filter(|(_, reading)| !reading.is_ready).map(|(&i, _)| i)
    }

    fn pass(&mut self, time: Duration) -> Checked {
        let end = self.run.world.now().mono + time;
        while self.run.world.now().mono < end {
            self.run.world.run_for(POLL.min(time));
            for i in self.run.newcomers() {
                if !self.run.world.is_up(i) {
                    self.restart(i)?;
                }
                if Some(i) != self.settled {
                    self.check_reader_waits(i).map_err(|fault| format!("n{i} {fault}"))?;
                }
            }
        }
        Ok(())
    }

    fn check_reader_waits(&mut self, i: NodeIndex) -> Checked {
        self.run.take_reports(i);
        let (id, has_warned) = (self.run.id(), self.run.reporters.contains(&i));
        let Some(log) = self.run.world.event_log(i, id) else { return Ok(()) };
        let reading = self.readings.entry(i).or_insert_with(|| Reading {
            reader: Reader::new(log, "", None, self.run.options.one_order),
            unread: self.current.values().copied().collect(),
            has_gap: false,
            is_ready: false,
        });
        if !reading.is_ready && self.run.world.fill(i, id, &mut reading.reader).is_ok() {
            while let Some((news, _)) = reading.reader.pop() {
                match news {
                    LogNews::Event(event) => _ = reading.unread.remove(&event.data[0]),
                    LogNews::Ready => reading.is_ready = true,
                    // That leaves out the gaps of compaction.
                    _ => reading.has_gap |= reading.reader.take_missed() > 0,
                }
            }
        }
        // The damaged copy itself always knows what it has lost.
        let is_told = reading.has_gap || has_warned && i != FIRST;
        match reading.unread.len() {
            _ if has_warned && !self.is_source_forgotten => Err("gives up on a replica that may return".into()),
            _ if reading.has_gap && !self.is_source_forgotten => Err("has a gap that a replica can fill".into()),
            count @ 1.. if reading.is_ready && !is_told => Err(format!("ends a read {count} events early")),
            _ => Ok(()),
        }
    }
}
