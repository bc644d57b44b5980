//! Counts the events of a stored log, and checks that its segments cover what its index and checkpoint promise.

use std::collections::BTreeSet;
use std::path::Path;

use super::Entry;
use bruit_proto::log::index::Index;
use bruit_proto::log::record::{Event, Record};
use bruit_proto::log::store::{Store, Stored};
use bruit_proto::log::total_order::CUT_TOPIC;
use bruit_proto::log::{loss_detection, positions};
use bruit_proto::replication::store_names::LOG_PREFIX;
use bruit_store::segments::audit::{Audit, Defect};

/// Further writers are not listed. Not derived.
const WRITERS_MAX: usize = 10_000;

/// The intact events that retention and compaction have not removed yet.
#[derive(Debug, Default)]
pub struct Events {
    pub count: u64,
    /// Member names.
    pub writers: BTreeSet<String>,
    /// In Unix milliseconds, by their writers' clocks.
    pub oldest: Option<u64>,
    pub newest: Option<u64>,
}

/// What a log's values say about its records.
#[derive(Default)]
struct Promises {
    index: Index,
    start: u64,
    has_lost_tail: bool,
    /// The log is not compacted, so only retention removes its first segments.
    is_dense: bool,
}

pub(super) fn read(path: &Path, entry: &mut Entry) -> Stored<()> {
    entry.kind = "log";
    // Only the directory has the name, with special characters replaced.
    entry.name = entry.file[LOG_PREFIX.len()..].rsplit_once('-').map(|(name, _)| name.into());
    let (mut audit, mut events) = (Audit::open(path)?, Events::default());
    let before = Promises::read(&audit);
    let (is_readable, before) = (before.is_ok(), before.unwrap_or_default());
    audit.run(&mut |bytes| {
        if let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
            && event.topic != CUT_TOPIC
            && !before.index.floor().covers(event.dot)
        {
            events.add(&event);
        }
    });
    if before.has_lost_tail {
        audit.report_lost_tail();
    }
    // Only values that are newer than the scan explain every segment that retention has removed.
    let Promises { index, start, is_dense, .. } = Promises::read(&Audit::open(path)?).unwrap_or_default();
    audit.ignore_damage_before(start);
    if is_dense && (index.first().is_some() || index.floor().is_empty()) {
        audit.expect_start(index.first());
    }
    let is_repaired = || loss_detection::is_fully_repaired(&Audit::open(path)?.recovered()?);
    audit.ignore_repaired(|| !before.has_lost_tail && is_repaired().unwrap_or(false));
    if !is_readable && audit.defects.is_empty() {
        audit.defects.push(("values".into(), Defect::Records));
    }
    // A running node writes a checkpoint before it removes records.
    let has_lost = || Stored::Ok(loss_detection::has_lost_records(&audit.recovered()?)? && audit.is_unchanged()?);
    if audit.defects.is_empty() && !is_dense && has_lost().unwrap_or(false) {
        audit.defects.push(("segment-*".into(), Defect::Records));
    }
    (entry.format, entry.events) = (audit.format, Some(events));
    entry.defects =
        audit.defects.into_iter().map(|(file, defect)| (format!("{}/{file}", entry.file), defect)).collect();
    Ok(())
}

impl Promises {
    fn read(audit: &Audit<'_>) -> Stored<Promises> {
        let store = audit.recovered_tail()?;
        let checkpoint = loss_detection::committed(&store)?;
        Ok(Promises {
            index: Index::load(&store)?,
            start: positions::stored_start(&store),
            has_lost_tail: matches!(checkpoint, Some((position, ..)) if position > store.range().end),
            is_dense: matches!(checkpoint, Some((_, false))),
        })
    }
}

impl Events {
    fn add(&mut self, event: &Event<'_>) {
        self.count += 1;
        if self.writers.len() < WRITERS_MAX && !self.writers.contains(event.author) {
            self.writers.insert(event.author.into());
        }
        self.oldest = Some(self.oldest.map_or(event.created, |oldest| oldest.min(event.created)));
        self.newest = self.newest.max(Some(event.created));
    }
}
