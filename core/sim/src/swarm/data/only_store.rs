//! Checks an outage of the only durable replica of a log, in small clusters of their own whose other members retain less. However the
//! store goes down, and for however long, no stored job is skipped and no confirmation is empty.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{Checked, NAME, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::error::Error;
use bruit_proto::executor::opening::log_id;
use bruit_proto::log::consumer_groups::{ConsumerId, DotSet, JobVerdict};
use bruit_proto::log::record::Record;
use bruit_proto::log::store::Found;
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

const STORE: NodeIndex = 0;
const EVENTS: u64 = 80;
const SETTLING: Duration = Duration::from_secs(6);
const FORGETTING: Duration = Duration::from_secs(20);

type Scenario = fn(&mut Run<'_>) -> Checked;

/// An error describes a broken invariant.
pub fn check_only_store(plan: &Plan) -> Checked {
    let scenarios: [Scenario; 13] = [
        check_backlog,
        check_founding,
        check_confirmations,
        check_full_copy,
        check_closed_store,
        check_stale_copy,
        check_duplicate,
        check_replacement,
        check_first_job,
        check_brief_store,
        check_reopened_writer,
        check_batch,
        check_minimal,
    ];
    let mut rng = Rng::new(plan.seed);
    for scenario in scenarios {
        let seed = rng.next_u64();
        let mut run =
            Run { plan, world: World::new(seed), disk: Disk::new(seed), rng: Rng::new(seed), story: Vec::new() };
        run.add(STORE, STORE);
        run.add(1, STORE);
        run.open(STORE, false)?;
        run.world.run_for(SETTLING);
        scenario(&mut run).map_err(|failure| format!("{failure}: {:?}", run.story))?;
    }
    Ok(())
}

/// A group runs every job that the store has, even if its worker is replaced during the outage.
fn check_backlog(run: &mut Run<'_>) -> Checked {
    run.share()?;
    run.take_store_down()?;
    let worker = 1 + run.rng.index(2);
    if worker == 2 {
        run.add(2, 1);
        run.open(2, true)?;
        run.world.run_for(SETTLING);
        run.leave(1)?;
    }
    let consumer =
        run.world.use_log(worker, log_id(NAME), |log, now| log.consume(now.mono, "group", Default::default()));
    let (consumer, mut done) = (consumer.ok_or("the log is closed")?.map_err(text)?, DotSet::default());
    run.work(worker, consumer, &mut done, 30);
    run.bring_store_back(worker)?;
    run.work(worker, consumer, &mut done, 600);
    if done.count() == EVENTS { Ok(()) } else { Err(format!("{} of {EVENTS} stored jobs ran", done.count())) }
}

/// A member that first opens the log during the outage warns, and is no majority until the store is back or forgotten.
/// That holds even if every member that saw the store has been replaced.
fn check_founding(run: &mut Run<'_>) -> Checked {
    let last = run.append(STORE)?;
    run.take_store_down()?;
    run.add(2, 1);
    let (mut contact, mut newest) = (1, 2);
    for _ in 0..run.rng.index(3) {
        run.story.push(format!("n{contact} is replaced"));
        run.world.run_for(SETTLING);
        run.leave(contact)?;
        (contact, newest) = (newest, newest + 1);
        run.add(newest, contact);
    }
    let opener = contact + run.rng.index(2);
    let disk = run.rng.chance(1, 2).then(|| Disk::new(run.plan.seed));
    disk.iter().for_each(|disk| run.world.attach_disk(opener, disk));
    run.open(opener, false)?;
    run.append(opener)?;
    if run.is_confirmed(opener, 1, Copies::Majority, SETTLING) {
        return Err(format!("n{opener} is a majority without the store"));
    }
    if !run.world.take_told(opener).reports.iter().any(|report| report.text.contains("may lack data")) {
        return Err(format!("n{opener} has not warned of the store"));
    }
    let other = contact + newest - opener;
    // Only the newest member has a live seed, which it needs to found a set after a restart.
    if let Some(disk) = disk.filter(|_| opener == newest) {
        run.story.push(format!("n{opener} restarts with its own copy"));
        run.world.kill(opener);
        disk.kill_program();
        run.restart(opener, &disk, other)?;
        run.append(opener)?;
        run.world.run_for(SETTLING);
    }
    // The other member copies the log from the first.
    let writer = if run.rng.chance(1, 2) { opener } else { other };
    if writer != opener {
        run.open(writer, false)?;
        run.world.run_for(SETTLING);
    }
    if run.has_history(writer) {
        return Err(format!("n{writer} judges idempotency keys without the store"));
    }
    if run.rng.chance(1, 2) {
        run.restart(STORE, &run.disk.clone(), contact)?;
        run.await_history(writer)?;
        if !run.stored(writer).contains(last) {
            return Err(format!("n{writer} judges idempotency keys before it has the store's events"));
        }
    } else {
        run.world.run_for(FORGETTING);
        // A store that died while the opener had a stored copy is only in the replica set.
        let name = run.world.name(STORE).clone();
        if run.world.call(other, |engine, now, out| engine.forget(now, &name, out)).is_err() {
            run.world.forget_replica(opener, &name);
        }
        run.await_history(writer)?;
    }
    run.is_confirmed(opener, 1, Copies::Majority, FORGETTING)
        .then_some(())
        .ok_or_else(|| format!("n{opener} confirms nothing"))
}

/// While the store runs with its log closed, new replicas warn and judge no idempotency key. Their plain appends are confirmed.
fn check_closed_store(run: &mut Run<'_>) -> Checked {
    let last = run.append(STORE)?;
    run.world.close(STORE, log_id(NAME)).map_err(text)?;
    run.world.run_for(SETTLING);
    run.add(2, 1);
    for i in [1, 2] {
        run.open(i, false)?;
        run.append(i)?;
        if !run.is_confirmed(i, 1, Copies::Majority, SETTLING) || run.has_history(i) {
            return Err(format!("n{i} confirms nothing, or judges idempotency keys without the store"));
        }
    }
    if !run.world.take_told(1).reports.iter().any(|report| report.text.contains("may lack data")) {
        return Err("n1 has not warned of the store".into());
    }
    run.open(STORE, false)?;
    run.await_history(2)?;
    run.stored(2)
        .contains(last)
        .then_some(())
        .ok_or("n2 judges idempotency keys before it has the store's events".into())
}

/// A stored copy that has missed the store's last events does not replace it.
fn check_stale_copy(run: &mut Run<'_>) -> Checked {
    run.world.attach_disk(1, &Disk::new(run.plan.seed));
    run.open(1, false)?;
    run.world.run_for(SETTLING);
    run.world.close(1, log_id(NAME)).map_err(text)?;
    run.world.run_for(SETTLING);
    run.append(STORE)?;
    run.take_store_down()?;
    run.open(1, false)?;
    run.world.run_for(SETTLING);
    let absent = run.world.session(1, log_id(NAME)).map_or(0, |session| session.acks().replicas.absent().count());
    if absent == 1 { Ok(()) } else { Err("a stale copy has replaced the store".into()) }
}

/// The store has each event that it confirms. A wait keeps its events, and a failed one does not block later events.
fn check_confirmations(run: &mut Run<'_>) -> Checked {
    let (id, compacts) = (log_id(NAME), run.open(1, true)?);
    run.world.run_for(SETTLING);
    run.take_store_down()?;
    let waits_early = run.rng.chance(1, 3) && !compacts;
    if waits_early {
        run.world.append(1, id, &[&[("", b"")]]);
        run.world.begin_wait(1, id, 1, Copies::Others(1)).map_err(text)?;
    }
    let last = run.append(1)?;
    run.world.run_for(SETTLING);
    run.bring_store_back(1)?;
    if run.rng.chance(1, 2) {
        run.take_store_down()?;
        run.bring_store_back(1)?;
    }
    let stored = run.stored(STORE);
    for seq in [2, 1 + run.rng.below(EVENTS), last.seq] {
        let is_stored = if compacts { seq..=seq } else { 1..=seq }.all(|seq| stored.contains(Dot { seq, ..last }));
        if run.is_confirmed(1, seq, Copies::Others(1), SETTLING) != is_stored || waits_early && seq == 2 && !is_stored {
            return Err(format!("the wait for event {seq} disagrees with the store, which has {stored:?}"));
        }
    }
    let next = run.append(1)?;
    run.is_confirmed(1, next.seq, Copies::Others(1), SETTLING)
        .then_some(())
        .ok_or("later events are not confirmed".into())
}

/// A replica that has expired part of a batch does not confirm it. One that retains more does, because the writer still has it.
fn check_batch(run: &mut Run<'_>) -> Checked {
    let compacts = run.open(1, true)?;
    run.world.run_for(SETTLING);
    let last = run.append(STORE)?;
    run.world.run_for(SETTLING);
    let is_stored = compacts || run.stored(1).count() == EVENTS;
    if run.is_confirmed(STORE, last.seq, Copies::Others(1), SETTLING) != is_stored {
        return Err(format!("the wait for a batch disagrees with the replica, which has {:?}", run.stored(1)));
    }
    run.add(2, STORE);
    run.open(2, false)?;
    run.world.run_for(SETTLING);
    run.is_confirmed(STORE, last.seq, Copies::Others(1), SETTLING)
        .then_some(())
        .ok_or("a full copy confirms nothing".into())
}

/// A newcomer that retains everything gets everything, whichever replica it asks first.
fn check_full_copy(run: &mut Run<'_>) -> Checked {
    run.share()?;
    let has_outage = run.rng.chance(2, 3);
    if has_outage {
        run.take_store_down()?;
    }
    run.add(2, 1);
    run.open(2, false)?;
    run.world.run_for(SETTLING);
    if has_outage {
        run.bring_store_back(1)?;
    }
    let count = run.stored(2).count();
    if count == EVENTS { Ok(()) } else { Err(format!("a full copy has {count} of {EVENTS} events")) }
}

/// After a restart of its writer, a duplicate is confirmed only by a replica that has the original.
fn check_duplicate(run: &mut Run<'_>) -> Checked {
    let append =
        |run: &mut Run<'_>| run.world.append_once(STORE, log_id(NAME), &[("first", b"")], Some(b"key")).map_err(text);
    append(run)?;
    let original = Dot { seq: 1, ..run.append(STORE)? };
    run.open(1, true)?;
    run.world.run_for(SETTLING);
    run.take_store_down()?;
    run.bring_store_back(1)?;
    let (duplicate, _) = append(run)?;
    let agrees = run.is_confirmed(STORE, duplicate, Copies::Others(1), SETTLING) == run.stored(1).contains(original);
    agrees.then_some(()).ok_or("the wait for a duplicate disagrees with the replica".into())
}

/// The only full copy is in memory. Its member leaves the events to a successor that has just opened the log, or warns.
fn check_replacement(run: &mut Run<'_>) -> Checked {
    run.add(2, 1);
    run.add(3, 1);
    run.open(1, true)?;
    run.open(2, false)?;
    run.world.run_for(SETTLING);
    run.take_store_down()?;
    run.append(2)?;
    run.world.run_for(SETTLING);
    let has_successor = run.rng.chance(1, 2);
    if has_successor {
        run.open(3, false)?;
    }
    run.world.leave_with_data(2, SETTLING).map_err(text)?;
    run.world.run_for(SETTLING);
    let has_warned = run.world.take_told(2).reports.iter().any(|report| report.text.contains("may be lost"));
    let is_sound = if has_successor { run.stored(3).count() == EVENTS && !has_warned } else { has_warned };
    is_sound
        .then_some(())
        .ok_or(format!("the events are not handed over (successor: {has_successor}, warning: {has_warned})"))
}

/// A worker that consumes right after its start takes no job before the store knows of its group.
fn check_first_job(run: &mut Run<'_>) -> Checked {
    let id = log_id(NAME);
    run.append(STORE)?;
    run.world.run_for(SETTLING);
    // A newcomer that learns of a missed broadcast compares early.
    run.world.call(STORE, |engine, now, out| engine.send_writes(now, &[], None, out)).map_err(text)?;
    run.world.run_for(SETTLING);
    run.add(2, STORE);
    run.open(2, false)?;
    let consumer = run.world.use_log(2, id, |log, now| log.consume(now.mono, "group", Default::default()));
    consumer.ok_or("the log is closed")?.map_err(text)?;
    let is_leading = |world: &mut World| world.event_log(2, id).is_some_and(|log| log.groups.is_coordinating());
    run.world.run_until(SETTLING, is_leading).ok_or("the group has no coordinator")?;
    let was_asked = run.world.event_log(STORE, id).is_some_and(|log| log.groups.list().next().is_some());
    was_asked.then_some(()).ok_or("a coordinator has not surveyed the store".into())
}

/// A durable member copies a new log, and leaves before the writer's first catch-up has ended. The writer does not wait for it.
fn check_brief_store(run: &mut Run<'_>) -> Checked {
    let (name, tuning) = ("new", run.plan.tuning());
    for i in [1, STORE] {
        run.world.open_log(i, (name, &Config::new(), Default::default()), tuning, |_, _| {}).map_err(text)?;
    }
    let id = log_id(name);
    run.world.append(1, id, &[&[("", b"")]]).remove(0).map_err(text)?;
    let has_event = |world: &mut World| world.event_log(STORE, id).is_some_and(|log| log.events() == 1);
    run.world.run_until(SETTLING, has_event).ok_or("the store has not copied the log")?;
    run.leave(STORE)?;
    let has_history = run.world.event_log(1, id).is_some_and(|log| log.has_history());
    has_history.then_some(()).ok_or("the writer waits for a store that has only its own events".into())
}

/// After restarts of the writer, a wait for all of its events succeeds only if the store has them. A loss blocks no later wait.
fn check_reopened_writer(run: &mut Run<'_>) -> Checked {
    let (disk, limit) = (Disk::new(run.plan.seed), [10, 1000][run.rng.index(2)]);
    let open = |run: &mut Run<'_>, limit| {
        let mut options = Config::new();
        options.keep_events = limit;
        run.world.attach_disk(1, &disk);
        run.world.open_log(1, (NAME, &options, Default::default()), run.plan.tuning(), |_, _| {}).map_err(text)?;
        run.world.run_for(SETTLING);
        Checked::Ok(())
    };
    let restart = |run: &mut Run<'_>, limit| {
        run.world.kill(1);
        disk.kill_program();
        run.world.restart(1, None);
        run.boot(1);
        open(run, limit)
    };
    if run.rng.chance(1, 2) {
        run.story.push("the writer meets the store".into());
        open(run, limit)?;
    }
    run.take_store_down()?;
    restart(run, limit)?;
    let rounds = 1 + run.rng.below(2);
    for _ in 0..rounds {
        run.append(1)?;
        run.world.run_for(SETTLING * run.rng.below(2) as u32);
        restart(run, limit)?;
    }
    if run.rng.chance(1, 2) {
        run.story.push("the writer lifts its limit".into());
        restart(run, 0)?;
    }
    run.bring_store_back(1)?;
    let count = run.stored(STORE).count();
    if run.is_confirmed(1, 0, Copies::Others(1), SETTLING) != (count == rounds * EVENTS) {
        return Err(format!(
            "the wait for {} earlier events disagrees with the store, which has {count}",
            rounds * EVENTS
        ));
    }
    if run.rng.chance(1, 2) {
        restart(run, limit)?;
    } else {
        run.append(1)?;
    }
    run.is_confirmed(1, 0, Copies::Others(1), SETTLING).then_some(()).ok_or("later waits fail too".into())
}

/// A replica that restarts as a minimal member blocks no write and counts as no copy. A newcomer with no other seed
/// still finds the store.
fn check_minimal(run: &mut Run<'_>) -> Checked {
    run.open(1, false)?;
    run.append(STORE)?;
    run.world.run_for(SETTLING);
    if run.rng.chance(1, 2) {
        run.world.kill(1)
    } else {
        run.world.power_off(1)
    }
    run.world.run_for(FORGETTING * run.rng.below(4) as u32 / 2);
    run.world.starts_minimal = true;
    run.world.restart(1, None);
    run.world.starts_minimal = false;
    run.boot(1);
    let last = run.append(STORE)?;
    if !run.is_confirmed(STORE, last.seq, Copies::All, FORGETTING) {
        return Err("the store waits for a minimal member".into());
    }
    if run.is_confirmed(STORE, last.seq, Copies::Others(1), SETTLING) {
        return Err("a minimal member counts as a copy".into());
    }
    run.add(2, 1);
    run.open(2, false)?;
    run.await_history(2)?;
    if run.stored(2).contains(last) {
        Ok(())
    } else {
        Err("n2 judges idempotency keys without the store's events".into())
    }
}

struct Run<'a> {
    plan: &'a Plan,
    world: World,
    disk: Disk,
    rng: Rng,
    story: Vec<String>,
}

impl Run<'_> {
    fn add(&mut self, i: NodeIndex, seed: NodeIndex) {
        let mut config = Config::new();
        config.seeds.extend((i != seed).then(|| address(seed).to_string()));
        (config.forget_dead, config.forget_left) = (FORGETTING, FORGETTING);
        self.world.add(&format!("n{i}"), config);
        if i == STORE {
            self.world.attach_disk(i, &self.disk);
        }
        self.boot(i);
    }

    fn boot(&mut self, i: NodeIndex) {
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
        self.world.call(i, |engine, _, _| engine.set_holder_rules(self.plan.tuning().enrollment_rules));
    }

    /// Returns whether the replica compacts.
    fn open(&mut self, i: NodeIndex, keeps_little: bool) -> Checked<bool> {
        let mut options = Config::new();
        match self.rng.index(4) {
            _ if !keeps_little => {}
            0 => options.keep_events = 10,
            1 => options.keep_bytes = 1000,
            2 => options.keep_time = Duration::from_secs(2),
            _ => options.keep_of_topic = 1,
        }
        self.world.open_log(i, (NAME, &options, Default::default()), self.plan.tuning(), |_, _| {}).map_err(text)?;
        self.story.push(format!(
            "n{i} keeps {:?}",
            (options.keep_events, options.keep_bytes, options.keep_time, options.keep_of_topic)
        ));
        Ok(options.keep_of_topic > 0)
    }

    /// The store has all events, and member 1 has the last few.
    fn share(&mut self) -> Checked {
        self.append(STORE)?;
        self.open(1, true)?;
        self.world.run_for(SETTLING);
        Ok(())
    }

    fn append(&mut self, i: NodeIndex) -> Checked<Dot> {
        let id = log_id(NAME);
        let seq = self.world.append(i, id, &[&[("topic", &b"job"[..]); EVENTS as usize]]).remove(0).map_err(text)?;
        Ok(Dot { writer: self.world.event_log(i, id).ok_or("the log is closed")?.writer(), seq })
    }

    fn leave(&mut self, i: NodeIndex) -> Checked {
        self.world.leave_with_data(i, SETTLING).map_err(text)?;
        self.world.run_for(SETTLING);
        self.world.stop(i).map_err(text)
    }

    fn take_store_down(&mut self) -> Checked {
        let (way, pause) = (
            ["is killed", "leaves", "closes and leaves"][self.rng.index(3)],
            FORGETTING * 3 * self.rng.below(2) as u32,
        );
        self.story.push(format!("the store {way} for {pause:?}"));
        if way == "closes and leaves" {
            self.world.close(STORE, log_id(NAME)).map_err(text)?;
            self.world.run_for(SETTLING);
        }
        if way == "is killed" {
            self.world.kill(STORE)
        } else {
            self.leave(STORE)?
        }
        self.disk.kill_program();
        self.world.run_for(pause);
        Ok(())
    }

    fn bring_store_back(&mut self, contact: NodeIndex) -> Checked {
        self.restart(STORE, &self.disk.clone(), contact)?;
        self.world.run_for(SETTLING);
        Ok(())
    }

    fn restart(&mut self, i: NodeIndex, disk: &Disk, contact: NodeIndex) -> Checked {
        self.world.restart(i, None);
        self.world.attach_disk(i, disk);
        self.boot(i);
        self.world.call(i, |engine, now, out| engine.join(now, &[[address(contact)].into()], out)).map_err(text)?;
        self.world.run_for(SETTLING * self.rng.below(2) as u32);
        self.open(i, false).map(drop)
    }

    fn has_history(&self, i: NodeIndex) -> bool {
        self.world.event_log(i, log_id(NAME)).is_some_and(|log| log.has_history())
    }

    fn await_history(&mut self, i: NodeIndex) -> Checked {
        const STEP: Duration = Duration::from_millis(1);
        for _ in 0..FORGETTING.as_millis() {
            if self.has_history(i) {
                return Ok(());
            }
            self.world.run_for(STEP);
        }
        Err(format!("n{i} never accepts an idempotent append"))
    }

    fn work(&mut self, i: NodeIndex, consumer: ConsumerId, done: &mut DotSet, rounds: u32) {
        for _ in 0..rounds {
            self.world.use_log(i, log_id(NAME), |log, now| {
                while let (Some(job), _) = log.groups.take(now.mono, consumer) {
                    log.groups
                        .settle(now, consumer, job.id(), JobVerdict::Ack)
                        .iter()
                        .for_each(|_| done.insert(job.id().dot));
                }
            });
            if done.count() < EVENTS {
                self.world.run_for(Duration::from_millis(100));
            }
        }
    }

    fn is_confirmed(&mut self, i: NodeIndex, seq: u64, copies: Copies, patience: Duration) -> bool {
        if let Ok(Some(_)) = self.world.begin_wait(i, log_id(NAME), seq, copies) {
            self.world.run_for(patience);
        }
        self.world.check_confirmed(i, log_id(NAME), seq, copies.into()).is_ok()
    }

    /// The events in a member's store, whatever its replica claims.
    fn stored(&self, i: NodeIndex) -> DotSet {
        let mut events = DotSet::default();
        let mut note = |_, found: Found<'_>| {
            if let Found::Record(bytes) = found
                && let Ok(Record::Event(event)) = Record::read(bytes)
            {
                events.insert(event.dot);
            }
            true
        };
        self.world.log_store(i, log_id(NAME)).expect("it is open").read(0, &mut note).expect("its disk has no faults");
        events
    }
}

fn text(error: Error) -> String {
    error.text
}
