//! Reads, guarded writes, expiring keys and a watch, for the swarm in `durable`.
//!
//! | invariant | |
//! |---|---|
//! | `fresh_reads` | a read sees every write that was acknowledged before it began |
//! | `guarded_writes` | no grant comes between a guarded write and its own grant |
//! | `complete_watch` | a watch yields every acknowledged write once and in order, or a gap that covers it |
//! | `timely_expiry` | a key with a TTL ends, and never early |
//! | `live_ephemerals` | an ephemeral key exists exactly as long as its member's lease, or if it is restored and unguarded, its run |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bruit_proto::id::RunId;
use bruit_proto::outbox::Agreed;
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::agreement::{Answer, Bytes, Condition, Expiry, Found, Lookup, Test, Write};
use bruit_sim::NodeIndex;

use super::cluster::Cluster;
use super::{Check, ensure};

pub const LOCK: &[u8] = b"lock";
const PREFIX: &str = "w/";
const TTL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Workload {
    /// Unanswered calls, by run and number.
    writes: BTreeMap<(RunId, u64), (Write, Option<u64>)>,
    reads: BTreeMap<(RunId, u64), Bytes>,
    /// Each key is written once, at this time.
    submitted: BTreeMap<Bytes, Instant>,
    acknowledged: BTreeMap<u64, Write>,
    grants: BTreeMap<u64, RunId>,
    /// The fencing token and the version of each guarded write.
    guarded: Vec<(u64, u64)>,
    /// The ephemeral keys that are not lost for good, each with whether its member restores it.
    ephemerals: BTreeMap<Bytes, (RunId, bool)>,
    restores_ephemerals: bool,
    watch: Watch,
}

#[derive(Default)]
struct Watch {
    is_polling: bool,
    after: u64,
    seen: BTreeSet<u64>,
    gaps: Vec<RangeInclusive<u64>>,
}

impl Workload {
    pub fn new(restores_ephemerals: bool) -> Workload {
        Workload { restores_ephemerals, ..Workload::default() }
    }

    /// One read and one write by that member.
    pub fn work(&mut self, cluster: &mut Cluster, rng: &mut Rng, i: NodeIndex) {
        let run = cluster.world.engine(i).local().run;
        if let Some(Write { key, .. }) = self.acknowledged.values().rfind(|write| write.expiry.is_none()) {
            self.reads.extend(cluster.look_up(i, Lookup::Key(key.clone())).map(|number| ((run, number), key.clone())));
        }
        let key = Bytes::from(format!("{PREFIX}{}", self.submitted.len()).as_bytes());
        self.submitted.insert(key.clone(), cluster.now());
        let expiry = [None, Some(Expiry::Session), Some(Expiry::AfterMs(TTL.as_millis() as u64))][rng.index(3)];
        // The member may have lost this grant long ago.
        let fence = self
            .grants
            .iter()
            .rfind(|(_, holder)| **holder == run)
            .map(|(&fence, _)| fence)
            .filter(|_| rng.chance(1, 3));
        let guards = fence.iter().map(|&fence| Condition { key: LOCK.into(), test: Test::Granted(fence) }).collect();
        let write = Write { key, expected: None, value: Some(Bytes::default()), expiry };
        let number = cluster.world.call(i, |engine, now, out| engine.transact(now, guards, vec![write.clone()], out));
        self.writes.extend(number.map(|number| ((run, number), (write, fence))));
    }

    /// Lets the watch read on. Its member must never restart.
    pub fn poll(&mut self, cluster: &mut Cluster, i: NodeIndex) {
        let lookup = Lookup::Changes { prefix: PREFIX.as_bytes().into(), after: self.watch.after };
        self.watch.is_polling = self.watch.is_polling || cluster.look_up(i, lookup).is_some();
    }

    pub fn on_event(&mut self, now: Instant, run: RunId, event: &Agreed) -> Check {
        match event {
            Agreed::Granted { fence, .. } => _ = self.grants.insert(*fence, run),
            Agreed::EphemeralsLost => self.ephemerals.retain(|_, (owner, is_restored)| *owner != run || *is_restored),
            Agreed::Done { number, answer: Some(Answer::Written(version)) } => {
                let Some((write, fence)) = self.writes.remove(&(run, *number)) else { return Ok(()) };
                self.guarded.extend(fence.map(|fence| (fence, *version)));
                if write.expiry == Some(Expiry::Session) {
                    self.ephemerals.insert(write.key.clone(), (run, self.restores_ephemerals && fence.is_none()));
                }
                self.acknowledged.insert(*version, write);
            }
            Agreed::Found { number, found } => match self.reads.remove(&(run, *number)) {
                Some(key) => fresh_reads(&key, found)?,
                None => self.on_page(now, found)?,
            },
            _ => {}
        }
        Ok(())
    }

    fn on_page(&mut self, now: Instant, found: &Option<Found>) -> Check {
        self.watch.is_polling = false;
        match found {
            Some(Found::Gap(revision)) => {
                self.watch.gaps.push(std::mem::replace(&mut self.watch.after, *revision) + 1..=*revision)
            }
            Some(Found::Changes { commits, upto }) => {
                for change in commits.iter().flat_map(|commit| &*commit.changes) {
                    ensure(self.watch.seen.last() < Some(&change.version), "the watch goes back")?;
                    self.watch.seen.insert(change.version);
                    if change.value.is_none() {
                        self.timely_expiry(now, &change.key)?;
                    }
                }
                self.watch.after = *upto;
            }
            other => return Err(format!("the watch got {other:?}")),
        }
        Ok(())
    }

    fn timely_expiry(&self, now: Instant, key: &Bytes) -> Check {
        let has_ttl =
            self.acknowledged.values().any(|write| write.key == *key && write.expiry != Some(Expiry::Session));
        ensure(!has_ttl || self.submitted[key] + TTL <= now, "a key has expired early")
    }

    /// Call it once the cluster has been healthy for a lease, and the watch has caught up.
    pub fn finish(&self, cluster: &mut Cluster, observer: NodeIndex) -> Check {
        self.guarded_writes()?;
        self.complete_watch()?;
        self.live_ephemerals(cluster, observer)
    }

    fn guarded_writes(&self) -> Check {
        let is_late = |&(fence, version): &(u64, u64)| self.grants.range(fence + 1..version).next().is_some();
        ensure(!self.guarded.iter().any(is_late), "a guarded write follows a later grant")
    }

    fn complete_watch(&self) -> Check {
        let is_reported =
            |version| self.watch.seen.contains(version) || self.watch.gaps.iter().any(|gap| gap.contains(version));
        ensure(self.acknowledged.keys().all(is_reported), "the watch has skipped a write")
    }

    fn live_ephemerals(&self, cluster: &mut Cluster, observer: NodeIndex) -> Check {
        let found = cluster.read(observer, PREFIX)?;
        let is_alive =
            |(run, _): &(RunId, bool)| cluster.nodes.iter().any(|&i| cluster.world.engine(i).local().run == *run);
        self.acknowledged.values().try_for_each(|Write { key, expiry, .. }| {
            let (name, must_exist) =
                (String::from_utf8_lossy(key), expiry.is_none() || self.ephemerals.get(key).is_some_and(is_alive));
            let fate = if must_exist { "is lost" } else { "has not ended" };
            ensure(found.contains_key(&*name) == must_exist, &format!("{name} with expiry {expiry:?} {fate}"))
        })
    }
}

fn fresh_reads(key: &[u8], found: &Option<Found>) -> Check {
    ensure(
        matches!(found, Some(Found::Key(Some(_)))),
        &format!("a read of {} is stale: {found:?}", String::from_utf8_lossy(key)),
    )
}
