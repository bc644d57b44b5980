//! On-demand anti-entropy for collections and logs, and tracing of log activity.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::task::block_on;
use bruit_core::runtime::{Activity, ActivityFilter, Choice, Exchange, Wait};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, bytes_or_text, c_string, function, invalid, known_bits, text, wait};
use crate::data::{Shared, bruit_data, not_in_cache, with_log, with_shared};
use crate::entry::bruit_entry;
use crate::error::{Running, guard};
use crate::events::{event_entry, topic_text};
use crate::sized_structs::{Filled, FilledArray, up_to};

/// bruit_data_choose_by(): a random member. This is the default.
pub const BRUIT_CHOOSE_ANY: u32 = 0;
/// Round-robin, in name order.
pub const BRUIT_CHOOSE_ROBIN: u32 = 1;
/// The member least recently synced with.
pub const BRUIT_CHOOSE_OLDEST: u32 = 2;
/// Usually the most reliable member, although every other gets a turn.
pub const BRUIT_CHOOSE_RELIABLE: u32 = 3;

/// bruit_activity.kind, and a bit for bruit_data_on_activity(): this node appended an event.
pub const BRUIT_ACTIVITY_CREATED: u32 = 1;
/// An event arrived from another member and was stored.
pub const BRUIT_ACTIVITY_RECEIVED: u32 = 2;
/// This node exchanged events with a member, in the background or through bruit_data_exchange().
pub const BRUIT_ACTIVITY_EXCHANGED: u32 = 4;
/// The callback fell behind and missed `missed` reports. This is reported regardless of the mask.
pub const BRUIT_ACTIVITY_MISSED: u32 = 8;

/// The result of an anti-entropy exchange. Set `size` before calling bruit_data_exchange().
#[repr(C)]
pub struct bruit_exchange {
    /// sizeof(bruit_exchange).
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The number of new events or entries received from the peer.
    pub received: u64,
    /// The number sent to the peer. In the background, a collection may also send entries that the peer already has.
    pub sent: u64,
    /// The duration in nanoseconds.
    pub took_ns: u64,
    /// The peer's name.
    pub member: [c_char; 256],
}

// SAFETY: integers, the size first.
unsafe impl Filled for bruit_exchange {
    const NAME: &'static str = "bruit_exchange";
    const LEAST: usize = up_to!(bruit_exchange, member);
}

/// A report from bruit_data_on_activity(). It is valid only during its callback.
#[repr(C)]
pub struct bruit_activity {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// One of BRUIT_ACTIVITY_*.
    pub kind: u32,
    /// EXCHANGED: BRUIT_OK, or the error that ended it early. Otherwise BRUIT_OK.
    pub status: i32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// CREATED, RECEIVED: the event, without a `position`. Retain it with bruit_entry_ref(). Otherwise NULL.
    pub event: *const bruit_entry,
    /// RECEIVED: the sender, which is the event's writer or a member asked for missing events. EXCHANGED: the peer.
    /// Otherwise "".
    pub member: *const c_char,
    /// EXCHANGED: the result. Otherwise NULL.
    pub exchange: *const bruit_exchange,
    /// RECEIVED: when the event was stored, in Unix milliseconds on this node's clock. Otherwise 0.
    pub at_ms: u64,
    /// MISSED: the number of reports missed. Otherwise 0.
    pub missed: u64,
}

/// Receives a report of log activity. The rules of bruit_event_fn apply.
pub type bruit_activity_fn = Option<unsafe extern "C" fn(activity: *const bruit_activity, user: *mut c_void)>;

/// Syncs a collection or log with one member now, so that each has what the other had. Members also do this
/// automatically, soon after each change and every "sync_interval".
///
///     bruit_exchange done = {0};
///     done.size = sizeof done;
///     if (bruit_data_exchange(orders, "b", 5000, &done) == BRUIT_OK)
///         printf("received %llu events from %s\n", (unsigned long long)done.received, done.member);
///
/// \param member the peer's name, or NULL to pick one as set by bruit_data_choose_by().
/// \param timeout_ms how long to wait for the result. 0 starts the exchange and returns BRUIT_E_TIMEOUT.
/// \param out receives the result. May be NULL.
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: as far as this node knows, no such member has the collection open.
///         - BRUIT_E_UNREACHABLE: the member is gone.
///         - BRUIT_E_TIMEOUT: the member did not respond, or time ran out. The rest arrives in the background.
///         - BRUIT_E_BUSY: 64 exchanges are already in progress.
///         - BRUIT_E_CANCELED: the handle was closed during the call.
///         - BRUIT_E_UNSUPPORTED: the collection is BRUIT_DATA_AGREED.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_exchange(
    data: *mut bruit_data,
    member: *const c_char,
    timeout_ms: c_int,
    out: *mut bruit_exchange,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, and NULL or valid, as the caller promises.
        let (member, places) = unsafe {
            let member = if member.is_null() { None } else { Some(text("member", member)?) };
            (member, FilledArray::new("out", out, usize::from(!out.is_null()))?)
        };
        places.check_size()?;
        let wait = wait(timeout_ms)?;
        let done = with_shared(data, |shared| block_on(exchange_task(shared, member, wait)))?;
        if places.len() > 0 {
            // SAFETY: it is the caller's to be written.
            unsafe { places.put(0, exchange_of(&done)) };
        }
        Ok(0)
    })
}

/// Sets how this node picks peers for a collection or log, both for background anti-entropy and for
/// bruit_data_exchange() without a name. It does not affect other members.
///
/// \param choice one of BRUIT_CHOOSE_*.
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID: `choice` is unknown.
///         - BRUIT_E_UNSUPPORTED: the collection is BRUIT_DATA_AGREED.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_choose_by(data: *mut bruit_data, choice: u32) -> c_int {
    guard(|| {
        let choice = match choice {
            BRUIT_CHOOSE_ANY => Choice::Random,
            BRUIT_CHOOSE_ROBIN => Choice::Robin,
            BRUIT_CHOOSE_OLDEST => Choice::Oldest,
            BRUIT_CHOOSE_RELIABLE => Choice::Reliable,
            _ => return Err(invalid(format!("choice is {choice}: expected one of BRUIT_CHOOSE_*; nothing changed"))),
        };
        with_shared(data, |shared| match shared {
            Shared::Gossiped(collection) => collection.choose_by(choice),
            Shared::Log(log) => log.choose_by(choice),
            Shared::Cache(cache) => Err(not_in_cache(cache, "anti-entropy")),
            Shared::Agreed(_) => Err(no_exchanges()),
        })?;
        Ok(0)
    })
}

/// Traces a log's appends, incoming events and exchanges from now on. Unlike bruit_data_on_entry(), it does not
/// replay existing events, and a slow callback may miss reports.
///
///     void on_activity(const bruit_activity *activity, void *user) {
///         if (activity->kind == BRUIT_ACTIVITY_RECEIVED)
///             printf("%s came from %s\n", (const char *)activity->event->key, activity->member);
///     }
///
/// \param kinds any of BRUIT_ACTIVITY_CREATED, _RECEIVED and _EXCHANGED, or 0 for all.
/// \param topic report only topics with this prefix. NULL with a `topic_len` of 0 matches all.
/// \param topic_len the length of `topic` in bytes, or BRUIT_TEXT.
/// \param member report only this member's events and the exchanges with it. NULL matches all.
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or:
///         - BRUIT_E_UNSUPPORTED: the collection is not a log.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_on_activity(
    data: *mut bruit_data,
    kinds: u32,
    topic: *const c_void,
    topic_len: usize,
    member: *const c_char,
    callback: bruit_activity_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let callback = function(callback)?;
        let all = BRUIT_ACTIVITY_CREATED | BRUIT_ACTIVITY_RECEIVED | BRUIT_ACTIVITY_EXCHANGED;
        known_bits(kinds, all, "BRUIT_ACTIVITY_CREATED, _RECEIVED and _EXCHANGED")?;
        let kinds = if kinds == 0 { all } else { kinds };
        let mut filter = ActivityFilter::default();
        filter.created = kinds & BRUIT_ACTIVITY_CREATED != 0;
        filter.received = kinds & BRUIT_ACTIVITY_RECEIVED != 0;
        filter.exchanged = kinds & BRUIT_ACTIVITY_EXCHANGED != 0;
        // SAFETY: NULL, or strings, or that many bytes, and NULL or valid, as the caller promises.
        let subscription = unsafe {
            filter.topic = topic_text(bytes_or_text("topic", topic, topic_len)?)?.into();
            filter.member = if member.is_null() { String::new() } else { text("member", member)?.into() };
            Out::optional(subscription)
        };
        let id = with_log(data, |log| {
            User::offer(user, free_fn, |user| {
                let report = move |activity: Activity| {
                    report(&activity, |activity| {
                        let _theirs = Running::a_callback();
                        // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                        unsafe { callback(activity, user.data()) };
                    });
                };
                log.on_activity(filter, report)
            })
        })?;
        subscription.put(id);
        Ok(0)
    })
}

pub(crate) async fn exchange_task(shared: &Shared, member: Option<&str>, wait: Wait) -> Result<Exchange> {
    match shared {
        Shared::Gossiped(collection) => collection.exchange_task(member, wait).await,
        Shared::Log(log) => log.exchange_task(member, wait).await,
        Shared::Cache(cache) => Err(not_in_cache(cache, "anti-entropy")),
        Shared::Agreed(_) => Err(no_exchanges()),
    }
}

pub(crate) fn no_exchanges() -> Error {
    let text = "BRUIT_DATA_AGREED is replicated by Raft, not anti-entropy: expected another kind of collection";
    Error::new(Code::Unsupported, text)
}

fn exchange_of(done: &Exchange) -> bruit_exchange {
    let mut member = [0; 256];
    // A name has at most 255 bytes.
    member.iter_mut().zip(c_string(&done.member).as_bytes()).for_each(|(to, &byte)| *to = byte as c_char);
    let took_ns = u64::try_from(done.took.as_nanos()).unwrap_or(u64::MAX);
    bruit_exchange {
        size: size_of::<bruit_exchange>() as u32,
        reserved: 0,
        received: done.received,
        sent: done.sent,
        took_ns,
        member,
    }
}

/// Calls `f` with the activity's C representation.
fn report(activity: &Activity, f: impl FnOnce(*const bruit_activity)) {
    let mut shown = bruit_activity {
        size: size_of::<bruit_activity>() as u32,
        kind: BRUIT_ACTIVITY_MISSED,
        status: 0,
        reserved: 0,
        event: ptr::null(),
        member: c"".as_ptr(),
        exchange: ptr::null(),
        at_ms: 0,
        missed: 0,
    };
    // These must outlive the call.
    let (entry, exchange, member);
    match activity {
        Activity::Created(event) => {
            entry = event_entry(event, 0);
            (shown.kind, shown.event) = (BRUIT_ACTIVITY_CREATED, entry.as_ptr());
        }
        Activity::Received { event, from, at } => {
            (entry, member) = (event_entry(event, 0), c_string(from));
            (shown.kind, shown.event) = (BRUIT_ACTIVITY_RECEIVED, entry.as_ptr());
            (shown.member, shown.at_ms) = (member.as_ptr(), *at);
        }
        Activity::Exchanged(done, error) => {
            exchange = exchange_of(done);
            shown.kind = BRUIT_ACTIVITY_EXCHANGED;
            (shown.member, shown.exchange) = (exchange.member.as_ptr(), &raw const exchange);
            shown.status = error.as_ref().map_or(0, |error| error.code as i32);
        }
        Activity::Missed(count) => shown.missed = *count,
        // The core has no other variants.
        _ => return,
    }
    f(&raw const shown);
}
