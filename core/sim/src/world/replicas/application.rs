//! The simulator's [`Observer`]: it records what a node tells its application, and injects faults into a turn.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use crate::disk::Disk;
use bruit_proto::blob::Blob;
use bruit_proto::crdt::entries::Sibling;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Replica;
use bruit_proto::crdt::tenure::Tenure;
use bruit_proto::crdt::text::order::Edit;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::stepped::Observer;
use bruit_proto::log::batch::Batch;
use bruit_proto::replication::exchange::Ended;
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::session::{News, Replicated, Report, Session};
use bruit_proto::time::{Duration, Now};

/// Runs under a collection's lock before each step of a flush, as another thread of the application could. The flag says
/// whether the collection still takes writes.
pub type FlushHook = Box<dyn FnMut(&mut Replica, Now, bool) + Send>;

#[derive(Default)]
pub(in crate::world) struct Application {
    /// The node's `data_dir`, and the [life](Disk::life) in which the run began.
    pub(super) disk: Option<(Disk, u64)>,
    pub(super) slow_disk: Option<Box<super::slow_disk::SlowDisk>>,
    pub(super) lockers: Option<super::Lockers>,
    /// For what the node opens as a store.
    pub(super) tuning: Option<bruit_proto::executor::opening::Tuning>,
    pub(super) told: Told,
    pub(super) flush_hook: Option<FlushHook>,
    /// `None` unless the node [hosts](crate::World::host) an application.
    pub unread: Option<Unread>,
    /// The tenure of the replica in the current step, and whether it was folding.
    before: Option<(Tenure, bool)>,
}

/// What a hosted application has yet to look at.
#[derive(Default)]
pub(in crate::world) struct Unread {
    pub is_any: bool,
    pub changed: Vec<(CollectionId, Blob)>,
}

impl Unread {
    pub fn add(&mut self, id: CollectionId, keys: Vec<Blob>) {
        self.is_any = true;
        self.changed.extend(keys.into_iter().map(|key| (id, key)));
    }
}

/// What a node has told its application.
#[derive(Debug, Default)]
pub struct Told {
    /// The waits that have ended.
    pub confirmed: Vec<(CollectionId, u64)>,
    pub exchanged: Vec<Ended>,
    /// The edits of other members to texts.
    pub edits: Vec<Edit>,
    /// What observed logs have stored.
    pub written: Vec<Batch>,
    pub warnings: Vec<String>,
    pub reports: Vec<Report>,
    /// Only the simulator learns these.
    pub inheritances: Vec<Inheritance>,
}

/// An opening has inherited a writer id, or has begun to fold, or both.
#[derive(Debug)]
pub struct Inheritance {
    pub id: CollectionId,
    pub provisional: Tenure,
    pub tenure: Tenure,
    /// The last write of its predecessors that it had.
    pub last: Dot,
    pub known: VersionVector,
    /// Its own values afterwards.
    pub values: Vec<(Blob, Sibling)>,
}

impl Inheritance {
    fn of(heir: &Replica, provisional: Tenure) -> Inheritance {
        let (tenure, last) = (heir.tenure(), heir.inherited());
        let values = heir
            .entries()
            .after(None)
            .flat_map(|entry| entry.siblings().map(|value| (entry.key.clone(), value.clone())));
        let last = Dot { seq: last.seq.min(heir.known().get(last.writer)), ..last };
        Inheritance {
            id: heir.settings().id,
            provisional,
            known: heir.known().common().clone(),
            tenure,
            last,
            values: values.filter(|(_, value)| tenure.has(value.dot)).collect(),
        }
    }
}

impl Application {
    /// The power has failed in the middle of a turn.
    pub fn has_lost_power(&self) -> bool {
        self.disk.as_ref().is_some_and(|(disk, life)| disk.life() != *life)
    }

    /// The code runs on until the end of the turn in which the power fails, but nothing that it does has an effect.
    fn tell(&mut self, tell: impl FnOnce(&mut Told)) {
        if !self.has_lost_power() {
            tell(&mut self.told);
        }
    }
}

impl Observer for Application {
    /// Without a delay nothing could happen between a request and its flush.
    const FLUSH_LATENCY: Duration = Duration::from_millis(5);

    fn on_news(&mut self, id: CollectionId, news: News, _: &Session<dyn Replicated>) {
        if let Some(unread) = &mut self.unread
            && (news.is_readable || news.is_complete || !news.changed.is_empty() || !news.confirmed.is_empty())
        {
            unread.add(id, news.changed);
        }
        self.tell(|told| {
            told.confirmed.extend(news.confirmed.iter().map(|&wait| (id, wait)));
            told.exchanged.extend(news.exchanged);
            told.edits.extend(news.edits);
            told.written.extend(news.written);
        });
    }

    fn on_warning(&mut self, text: String) {
        self.tell(|told| told.warnings.push(text));
    }

    fn on_report(&mut self, report: Report) {
        self.tell(|told| told.reports.push(report));
    }

    fn check_alive(&self) -> Result<()> {
        if self.has_lost_power() { Err(Error::new(Code::State, "the power has failed")) } else { Ok(()) }
    }

    fn during_flush(&mut self, session: &mut Session<Replica>, now: Now) {
        if let Some(hook) = &mut self.flush_hook {
            let is_open = session.check_open().is_ok();
            hook(&mut session.replica, now, is_open);
        }
    }

    fn before_step(&mut self, replica: &Replica) {
        self.before = Some((replica.tenure(), replica.is_folding()));
    }

    fn after_step(&mut self, replica: &Replica) {
        let changed = self.before.take().filter(|&before| before != (replica.tenure(), replica.is_folding()));
        if let Some((tenure, _)) = changed.filter(|_| replica.tenure().is_inherited()) {
            self.told.inheritances.push(Inheritance::of(replica, tenure));
        }
    }
}
