//! Checks collection journals and the Raft store, one record at a time. A torn last record is not damage.

use std::path::Path;

use super::Entry;
use bruit_proto::consensus::durability::record::{self as raft, Header, Record};
use bruit_proto::crdt::journal;
use bruit_proto::replication::store_names::{JOURNAL_SUFFIX, journal_stem};
use bruit_proto::storage::Stored;
use bruit_proto::storage::files::File;
use bruit_proto::storage::record_file::scan;
use bruit_store::segments::audit::Defect;
use bruit_store::segments::frozen::Frozen;

/// The size of the Raft store's header with its frame. The voter rewrites it in place.
pub const RAFT_HEADER: usize = 25;

pub(super) fn read_journal(path: &Path, entry: &mut Entry) -> Stored<()> {
    entry.kind = "collection";
    let Some(file) = Frozen::open(path)? else { return Ok(()) };
    let mut audit = journal::Audit::default();
    let (_, damage) = scan(|at, buf| file.read_at(at, buf), |record| audit.read(record))?;
    entry.format = audit.format.map(u32::from);
    if let Some((kind, name)) = &audit.collection {
        (entry.kind, entry.name) = (kind.name(), Some(name.clone()));
    }
    let is_own = entry.name.as_ref().is_some_and(|name| journal_stem(entry.kind, name) + JOURNAL_SUFFIX == entry.file);
    match audit.format {
        Some(format) if format > journal::FORMAT => entry.report(Defect::LaterFormat(format.into())),
        _ if !is_own => entry.report(Defect::Header),
        _ if audit.is_damaged() || damage.skipped > 0 => entry.report(Defect::Records),
        _ => {}
    }
    Ok(())
}

/// Unlike a voter's recovery, this builds no state machine, so its memory is bounded.
pub(super) fn read_raft(path: &Path, entry: &mut Entry) -> Stored<()> {
    entry.kind = "raft";
    let Some(file) = Frozen::with_header(path, RAFT_HEADER)? else { return Ok(()) };
    let (mut header, mut records, mut has_snapshot, mut is_damaged) = (None, 0, false, false);
    let on_record = |bytes: &[u8]| {
        header = header.or_else(|| Header::infer(bytes));
        let Some(Header { salt, .. }) = header else {
            header = Header::read(bytes);
            return;
        };
        let Some((number, record)) = Record::read(bytes, salt) else { return };
        records += 1;
        match record.ok().filter(|_| number == records) {
            Some(Record::Base { seat, .. }) => entry.name = Some(seat.to_string()),
            Some(Record::SnapshotEnd) => has_snapshot = true,
            Some(_) => {}
            None => is_damaged = true,
        }
    };
    scan(|at, buf| file.read_at(at, buf), on_record)?;
    entry.format = header.map(|header| header.format.into());
    match header {
        None => entry.report(Defect::Header),
        Some(Header { format, .. }) if format > raft::FORMAT => entry.report(Defect::LaterFormat(format.into())),
        Some(_) if is_damaged => entry.report(Defect::Records),
        Some(Header { synced, .. }) if records < synced || !has_snapshot => entry.report(Defect::Truncated),
        Some(_) => {}
    }
    Ok(())
}
