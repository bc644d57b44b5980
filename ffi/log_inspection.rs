//! Selecting events of a log, its statistics, and purging it.

use std::ffi::{c_char, c_int, c_void};

use bruit_core::replication::version_vector::{Dot, Writer};
use bruit_core::runtime::{Blob, EventLog, LogStats, ReaderStats, Selection};

use crate::callback::bruit_free_fn;
use crate::convert::{Out, check_flags, optional_text};
use crate::data::{bruit_data, bruit_entry_fn, report_to, with_log};
use crate::entry::{BRUIT_ENTRY_PUT, BRUIT_IS_GROUP, Entry, Parts, bruit_entries, bruit_entry};
use crate::error::guard;
use crate::events::{entry_of, event_entry};
use crate::sized_structs::{Filled, FilledArray, filled, up_to};

/// bruit_selection.flags: start at the end, or `last` events before it.
pub const BRUIT_SELECT_FROM_END: u32 = 1;

/// Selects events of a log. Zero-initialize it and set `size`. An event must match every field that is not 0 or NULL.
#[repr(C)]
pub struct bruit_selection {
    /// sizeof(bruit_selection).
    pub size: u32,
    /// BRUIT_SELECT_* flags.
    pub flags: u32,
    /// Resume at this named reader's offset, if it has one. See bruit_data_follow().
    pub reader: *const c_char,
    /// A topic prefix.
    pub topic: *const c_char,
    /// The member that wrote it.
    pub member: *const c_char,
    /// Its writer ID.
    pub writer: u64,
    /// Its `version` is higher than this.
    pub after: u64,
    /// Its `created_ms` is at least this.
    pub since_ms: u64,
    /// Its `created_ms` is below this.
    pub until_ms: u64,
    /// Start this many events before the end, counting all topics.
    pub last: u64,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_selection {
    const NAME: &'static str = "bruit_selection";
    const LEAST: usize = up_to!(bruit_selection, last);
}

/// What this member's replica of a log retains. Zero-initialize it and set `size` before bruit_data_log_stats().
#[repr(C)]
pub struct bruit_log_stats {
    /// sizeof(bruit_log_stats).
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The number of events.
    pub events: u64,
    /// The number of writer IDs with stored records.
    pub writers: u64,
    /// The size of the stored records, as it counts towards "keep_bytes".
    pub bytes: u64,
    /// The `created_ms` of the first event, or 0.
    pub oldest_ms: u64,
    /// The `created_ms` of the last event, or 0.
    pub newest_ms: u64,
}

// SAFETY: integers, the size first.
unsafe impl Filled for bruit_log_stats {
    const NAME: &'static str = "bruit_log_stats";
    const LEAST: usize = up_to!(bruit_log_stats, newest_ms);
}

/// Like bruit_data_on_entry() on a log, for events selected by time, writer or distance from the end.
///
/// \return as for bruit_data_follow().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_select(
    data: *mut bruit_data,
    selection: *const bruit_selection,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: each is NULL or valid, as the caller promises.
        let (given, subscription) = unsafe { (filled("selection", selection)?, Out::optional(subscription)) };
        check_flags!(given.flags, BRUIT_SELECT_FROM_END)?;
        let texts = [("reader", given.reader), ("topic", given.topic), ("member", given.member)];
        // SAFETY: so are its strings.
        let [reader, topic, member] = texts.map(|(what, text)| unsafe { optional_text(what, text) });
        let mut selection = Selection::of_topic(&topic?.unwrap_or_default());
        (selection.member, selection.writer, selection.after) = (member?, Writer::new(given.writer), given.after);
        (selection.since, selection.until) = (given.since_ms, Some(given.until_ms).filter(|&until| until > 0));
        selection.last = (given.flags != 0 || given.last > 0).then_some(given.last);
        subscription.put(with_log(data, |log| {
            let from = reader?.map(|reader| log.place(&reader)).transpose()?.flatten();
            report_to(callback, user, free_fn, |report| {
                log.on_selected(selection, from, Box::new(move |news, place| report(entry_of(&news, place))))
            })
        })?);
        Ok(0)
    })
}

/// Reads one event of a log from this member's store, by its ID.
///
/// \param out receives the event, without a `position`. Release it with bruit_entry_unref(). May be NULL.
/// \return 1 if this member retains the event, 0 if not, BRUIT_E_UNSUPPORTED if the collection is not a log, or
///         BRUIT_E_IO.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_get_event(
    data: *const bruit_data,
    writer: u64,
    version: u64,
    out: *mut *const bruit_entry,
) -> c_int {
    guard(|| {
        let found =
            with_log(data, |log| Writer::new(writer).map_or(Ok(None), |writer| log.get(Dot { writer, seq: version })))?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::optional(out) };
        Ok(found.map(|event| out.put_with(|| event_entry(&event, 0).give())).is_some().into())
    })
}

/// Describes this member's replica of a log. At a client, this asks a store.
///
/// \return BRUIT_OK, BRUIT_E_UNSUPPORTED if the collection is not a log, or BRUIT_E_IO.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_log_stats(data: *const bruit_data, out: *mut bruit_log_stats) -> c_int {
    guard(|| {
        let LogStats { events, writers, bytes, oldest, newest, .. } = with_log(data, EventLog::stats)?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { FilledArray::new("out", out, 1) }?;
        out.check_size()?;
        let stats = bruit_log_stats {
            size: size_of::<bruit_log_stats>() as u32,
            reserved: 0,
            events,
            writers,
            bytes,
            oldest_ms: oldest.unwrap_or(0),
            newest_ms: newest.unwrap_or(0),
        };
        // SAFETY: it is the caller's to be written.
        unsafe { out.put(0, stats) };
        Ok(0)
    })
}

/// Lists this member's named readers of a log, and then its consumer groups. It reads their backlogs.
///
/// In each entry, `key` is the name and `number` the lag, for a reader over all topics. A reader has its `position`.
/// A group has
/// BRUIT_IS_GROUP, its topic prefix in `value`, and the number of its unacknowledged jobs in `version`.
///
/// \param out receives the entries. Free them with bruit_entries_free().
/// \return as for bruit_data_log_stats().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_readers(data: *const bruit_data, out: *mut *mut bruit_entries) -> c_int {
    let entry = |reader: &ReaderStats| {
        Entry::new(&Parts {
            kind: BRUIT_ENTRY_PUT,
            flags: if reader.position.is_none() { BRUIT_IS_GROUP } else { 0 },
            key: reader.name.as_bytes(),
            value: Some(&Blob::new(reader.topic.as_bytes())),
            number: reader.lag.try_into().unwrap_or(i64::MAX),
            version: reader.unacked,
            position: reader.position.unwrap_or(0),
            ..Parts::default()
        })
    };
    guard(|| {
        let readers = with_log(data, EventLog::readers)?;
        // SAFETY: NULL or valid, as the caller promises.
        unsafe { Out::new("out", out) }?.put(bruit_entries::give(readers.iter().map(entry).collect()));
        Ok(0)
    })
}

/// Removes the events that this member has from all replicas of a log. Concurrent appends stay. Right after opening, it
/// blocks until this member has caught up.
///
/// \return BRUIT_OK, BRUIT_E_UNSUPPORTED if the collection is not a log, BRUIT_E_TIMEOUT if this member has not
///         caught up within 30 s, or BRUIT_E_IO if the purge has taken effect but is not saved yet.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_purge(data: *mut bruit_data) -> c_int {
    guard(|| with_log(data, EventLog::purge).map(|()| 0))
}
