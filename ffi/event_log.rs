//! Event logs: readers with names, and which of two events came first.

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

/// bruit_data_compare(): both are the same event.
pub const BRUIT_SAME: c_int = 0;
/// The member that wrote `other` had `event` then.
pub const BRUIT_BEFORE: c_int = 1;
/// The member that wrote `event` had `other` then.
pub const BRUIT_AFTER: c_int = 2;
/// Neither writer had the other event.
pub const BRUIT_CONCURRENT: c_int = 3;

/// Reads a log as a reader with a name, which goes on after the last event for which bruit_data_done() was called.
/// Otherwise this is bruit_data_on_entry(). The place is kept beside the events of this node, so it survives a restart
/// if they do.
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
/// \param data of the kind BRUIT_DATA_LOG.
/// \param reader 1 to 255 bytes without control characters. A new name begins with the first event that is kept.
/// \param topic report only events whose topic begins with it. NULL with a `topic_len` of 0: all events.
/// \param topic_len bytes of `topic`, or BRUIT_TEXT.
/// \param callback required.
/// \param user handed to the callback. May be NULL.
/// \param free_fn frees `user`. May be NULL. See bruit_free_fn.
/// \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
/// \return BRUIT_OK; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_STATE: the node does not run; BRUIT_E_IO:
///         the place cannot be read. After an error nothing is reported.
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
        // SAFETY: texts, or that many bytes, or NULL, and NULL or valid, as the caller promises.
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

/// Says that a reader has handled all events before a position. bruit_data_follow() goes on there. The position is
/// stored within a second, and when the log is closed. After a crash the reader may get the events of that second
/// again: `writer` and `version` of an event tell whether it was there already.
///
/// \param data of the kind BRUIT_DATA_LOG.
/// \param reader the name of the reader.
/// \param position the `position` of the last event that was handled.
/// \return BRUIT_OK; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_STATE: the node does not run.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_done(data: *mut bruit_data, reader: *const c_char, position: u64) -> c_int {
    guard(|| {
        // SAFETY: NULL or a text, as the caller promises.
        let reader = unsafe { text("reader", reader) }?;
        with_log(data, |log| log.done(reader, Place::from(position))).map(|()| 0)
    })
}

/// Tells which of two events of a log came first, wherever they were written. Their order in a log, and the clocks of
/// members, do not say that.
///
/// \param data of the kind BRUIT_DATA_LOG.
/// \param event, other of the kind BRUIT_ENTRY_PUT. The log has to keep both.
/// \return BRUIT_BEFORE, BRUIT_AFTER, BRUIT_SAME or BRUIT_CONCURRENT; BRUIT_E_NOT_FOUND: the log does not keep one of them
///         any more; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_IO: the store has failed.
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
unsafe fn dot_of(what: &str, entry: *const bruit_entry) -> Result<Dot> {
    // SAFETY: as promised.
    let entry = unsafe { entry.as_ref() }.ok_or_else(|| invalid(format!("{what} is NULL: expected an event")))?;
    let writer = Writer::new(entry.writer).ok_or_else(|| {
        let kind = entry.kind;
        invalid(format!("{what} is no event of a log, and has the kind {kind}: expected a BRUIT_ENTRY_PUT of a log"))
    })?;
    Ok(Dot { writer, seq: entry.version })
}
