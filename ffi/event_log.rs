//! Event logs: durable readers and causal comparison.

use std::cmp::Ordering;
use std::ffi::{c_char, c_int, c_void};

use bruit_core::error::Result;
use bruit_core::replication::version_vector::{Dot, Writer};
use bruit_core::runtime::Place;

use crate::callback::bruit_free_fn;
use crate::convert::{Out, bytes_or_text, invalid, text};
use crate::data::{bruit_data, bruit_entry_fn, report_to, with_log};
use crate::entry::bruit_entry;
use crate::error::guard;
use crate::events::on_event;

/// bruit_data_compare(), bruit_clock_compare(): the two are the same.
pub const BRUIT_SAME: c_int = 0;
/// The first happened before the second.
pub const BRUIT_BEFORE: c_int = 1;
/// The second happened before the first.
pub const BRUIT_AFTER: c_int = 2;
/// The two are concurrent.
pub const BRUIT_CONCURRENT: c_int = 3;

/// Like bruit_data_on_entry(), but for a named, durable reader that resumes at the offset last committed with
/// bruit_data_done(). The offset is stored with this node's events, so it survives a restart if they do.
///
///     void on_order(const bruit_entry *event, void *log) {
///         if (event->kind == BRUIT_ENTRY_PUT) {
///             send_bill(event->value, event->len);
///             bruit_data_done(log, "billing", event->position);
///         }
///     }
///
///     bruit_data_follow(log, "billing", "paid", BRUIT_TEXT, on_order, log, NULL, NULL);
///
/// \param reader 1 to 255 bytes, without control characters. A new reader starts at the oldest retained event.
/// \param topic report only topics with this prefix. NULL with a `topic_len` of 0 matches all.
/// \param topic_len the length of `topic` in bytes, or BRUIT_TEXT.
/// \param callback required. It is never called if this function fails.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or:
///         - BRUIT_E_UNSUPPORTED: the collection is not a log.
///         - BRUIT_E_STATE: the node is not running.
///         - BRUIT_E_IO: the offset cannot be read.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_follow(
    data: *mut bruit_data,
    reader: *const c_char,
    topic: *const c_void,
    topic_len: usize,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: strings, or that many bytes, or NULL, and NULL or valid, as the caller promises.
        let (reader, topic, subscription) = unsafe {
            (text("reader", reader)?, bytes_or_text("topic", topic, topic_len)?, Out::optional(subscription))
        };
        let id = with_log(data, |log| {
            let from = log.place(reader)?;
            report_to(callback, user, free_fn, |report| on_event(log, topic, from, report))
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Commits a reader's offset, from which bruit_data_follow() resumes. The offset is persisted within a second, and
/// when the log closes. After a crash, that second's events may be redelivered; deduplicate them by `writer` and
/// `version`.
///
/// \param reader the reader's name.
/// \param position the `position` of the last event that you processed.
/// \return BRUIT_OK, or:
///         - BRUIT_E_UNSUPPORTED: the collection is not a log.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_done(data: *mut bruit_data, reader: *const c_char, position: u64) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, as the caller promises.
        let reader = unsafe { text("reader", reader) }?;
        with_log(data, |log| log.done(reader, Place::from(position))).map(|()| 0)
    })
}

/// Compares two events of a log by causality (happened-before), wherever they were written. Neither their order in
/// the log nor their timestamps tell you this.
///
/// \param event, other entries of the kind BRUIT_ENTRY_PUT that the log still retains.
/// \return one of:
///         - BRUIT_BEFORE: the writer of `other` already had `event`.
///         - BRUIT_AFTER: the writer of `event` already had `other`.
///         - BRUIT_SAME: they are the same event.
///         - BRUIT_CONCURRENT: neither writer had the other's event.
///         - BRUIT_E_NOT_FOUND: one of them is no longer retained.
///         - BRUIT_E_UNSUPPORTED: the collection is not a log.
///         - BRUIT_E_IO: the store failed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_compare(
    data: *const bruit_data,
    event: *const bruit_entry,
    other: *const bruit_entry,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or entries, as the caller promises.
        let (event, other) = unsafe { (dot_of("event", event)?, dot_of("other", other)?) };
        Ok(match with_log(data, |log| log.compare(event, other))? {
            Some(Ordering::Less) => BRUIT_BEFORE,
            Some(Ordering::Greater) => BRUIT_AFTER,
            Some(Ordering::Equal) => BRUIT_SAME,
            None => BRUIT_CONCURRENT,
        })
    })
}

/// # Safety
/// `entry` is NULL or an entry of the library.
pub(crate) unsafe fn dot_of(what: &str, entry: *const bruit_entry) -> Result<Dot> {
    // SAFETY: as promised.
    let entry = unsafe { entry.as_ref() }.ok_or_else(|| invalid(format!("{what} is NULL: expected an event")))?;
    let writer = Writer::new(entry.writer).ok_or_else(|| {
        let kind = entry.kind;
        invalid(format!("{what} (kind {kind}) is not a log event: expected a BRUIT_ENTRY_PUT from a log"))
    })?;
    Ok(Dot { writer, seq: entry.version })
}
