//! Consumer groups and idempotent appends.

use std::ffi::{c_char, c_int, c_void};
use std::time::Duration;

use bruit_core::error::Result;
use bruit_core::runtime::{ConsumerId, ConsumerOptions, Job, JobId, JobVerdict, LogNews};

use crate::callback::bruit_free_fn;
use crate::convert::{Out, bytes_or_text, check_flags, invalid, optional_text, text};
use crate::data::{bruit_data, bruit_entry_fn, bruit_write, convert, event_of, report_to, with_log};
use crate::entry::{Entry, Parts, bruit_entry};
use crate::error::guard;
use crate::event_log::dot_of;
use crate::events::{entry_of, event_parts};
use crate::sized_structs::{Filled, FilledArray, filled, up_to};

/// bruit_consumer.flags: deliver an event only after the earlier ones of its topic are finished.
pub const BRUIT_CONSUME_ORDERED: u32 = 1;

/// bruit_data_settle(): the job is finished. This also counts after its timeout.
pub const BRUIT_JOB_ACK: u32 = 1;
/// Deliver it again after `time_ms`.
pub const BRUIT_JOB_RETRY: u32 = 2;
/// It times out `time_ms` from now.
pub const BRUIT_JOB_EXTEND: u32 = 3;
/// Make it a dead letter.
pub const BRUIT_JOB_REJECT: u32 = 4;

/// The options of a consumer. Zero-initialize it and set `size`; 0 and NULL select the defaults.
#[repr(C)]
pub struct bruit_consumer {
    /// sizeof(bruit_consumer).
    pub size: u32,
    /// BRUIT_CONSUME_* flags.
    pub flags: u32,
    /// A topic prefix. The same group name with another prefix is another group.
    pub topic: *const c_char,
    /// The topic of dead letters. The default is "dead-letter/GROUP/TOPIC".
    pub dead_letter: *const c_char,
    /// A job that is not settled in this time is delivered again. The default is 30 s.
    pub ack_timeout_ms: u32,
    /// After this many deliveries an event becomes a dead letter. The default is no limit.
    pub max_attempts: u32,
    /// How many jobs of the whole group may be running or prefetched. The default is 4,096.
    pub max_unacked: u32,
    /// How many unsettled jobs this consumer may have. The default is no limit.
    pub concurrency: u32,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_consumer {
    const NAME: &'static str = "bruit_consumer";
    const LEAST: usize = up_to!(bruit_consumer, concurrency);
}

/// Joins a consumer group. Each event goes to one consumer of the group, at least once.
///
///     void on_job(const bruit_entry *job, void *log) {
///         if (job->kind == BRUIT_ENTRY_PUT) {
///             send_bill(job->value, job->len);
///             bruit_data_settle(log, job, BRUIT_JOB_ACK, 0);
///         }
///     }
///
///     bruit_data_consume(log, "billing", NULL, on_job, log, NULL, NULL);
///
/// A job's `number` is its attempt, from 1, and its `position` is no cursor. BRUIT_ENTRY_GAP reports events that no
/// member retains. Neither this call nor dispatching a job waits for the disk or the network. Unsubscribing releases
/// the consumer's unsettled jobs.
///
/// \param group 1 to 255 bytes, without control characters. A new group starts at the oldest stored event.
/// \param options NULL selects the defaults.
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or:
///         - BRUIT_E_REFUSED: this member may not read all selected topics.
///         - BRUIT_E_LIMIT: the log has 1,024 groups.
///         - BRUIT_E_UNSUPPORTED: the collection is not a log.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_consume(
    data: *mut bruit_data,
    group: *const c_char,
    options: *const bruit_consumer,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    // SAFETY: the same contract.
    unsafe { bruit_data_consume_since(data, group, options, 0, callback, user, free_fn, subscription) }
}

/// Like bruit_data_consume(), but a new group skips the events that were created before a time, by their writers'
/// clocks. An existing group ignores that time.
///
/// \param since_ms in Unix milliseconds.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_consume_since(
    data: *mut bruit_data,
    group: *const c_char,
    options: *const bruit_consumer,
    since_ms: u64,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: each is NULL or valid, as the caller promises.
        let (group, mut options, subscription) =
            unsafe { (text("group", group)?, options_of(options)?, Out::optional(subscription)) };
        options.since = since_ms;
        subscription.put(report_to(callback, user, free_fn, |report| {
            let report = move |job: Job, ConsumerId(consumer)| {
                if job.missing > 0 {
                    report(entry_of(&LogNews::Gap(Some(job.missing)), 0.into()));
                }
                report(Entry::new(&Parts { number: job.attempt.into(), ..event_parts(&job.event, consumer) }));
            };
            with_log(data, |log| log.on_job(group, options, Box::new(report)))
        })?);
        Ok(0)
    })
}

/// Acknowledges, retries, extends or rejects a job. It never blocks. To call it after the callback has returned, from
/// any thread, retain the job with bruit_entry_ref().
///
/// \param verdict one of BRUIT_JOB_*.
/// \param time_ms for BRUIT_JOB_RETRY and BRUIT_JOB_EXTEND; otherwise 0.
/// \return BRUIT_OK, or:
///         - BRUIT_E_LOST: the job has timed out or is already settled. Never for BRUIT_JOB_ACK.
///         - BRUIT_E_STATE: the job is not from this opening of the log, or the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_settle(
    data: *mut bruit_data,
    job: *const bruit_entry,
    verdict: u32,
    time_ms: u64,
) -> c_int {
    guard(|| {
        with_log(data, |log| {
            // SAFETY: NULL, which `dot_of` refuses, or an entry, as the caller promises.
            let (dot, job) = unsafe { (dot_of("job", job)?, &*job) };
            let Ok(attempt @ 1..) = u32::try_from(job.number) else {
                return Err(invalid("job is a plain event: expected an entry from bruit_data_consume()"));
            };
            let verdict = match (verdict, time_ms) {
                (BRUIT_JOB_ACK, 0) => JobVerdict::Ack,
                (BRUIT_JOB_RETRY, _) => JobVerdict::Retry(Duration::from_millis(time_ms)),
                (BRUIT_JOB_EXTEND, _) => JobVerdict::Extend(Duration::from_millis(time_ms)),
                (BRUIT_JOB_REJECT, 0) => JobVerdict::Reject,
                _ => {
                    let expected = "expected one of BRUIT_JOB_*, with a time only to retry or extend";
                    return Err(invalid(format!("verdict is {verdict} and time_ms is {time_ms}: {expected}")));
                }
            };
            log.settle(ConsumerId(job.position), JobId { dot, attempt }, verdict).map(|()| 0)
        })
    })
}

/// Deletes a consumer group on all replicas. A later consumer starts a new group. It blocks until this member has caught
/// up and the live replicas have answered.
///
/// \param topic the group's topic prefix. NULL means none.
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: there is no such group.
///         - BRUIT_E_BUSY: the group has consumers.
///         - BRUIT_E_REFUSED: this member may not read all of the group's topics.
///         - BRUIT_E_TIMEOUT: this member has not caught up within 30 s.
///         - BRUIT_E_UNSUPPORTED: the collection is not a log, or a live replica runs release 0.1.2.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_delete_group(
    data: *mut bruit_data,
    group: *const c_char,
    topic: *const c_char,
) -> c_int {
    guard(|| {
        // SAFETY: each is NULL or valid, as the caller promises.
        let (group, topic) = unsafe { (text("group", group)?, optional_text("topic", topic)?) };
        with_log(data, |log| log.delete_group(group, &topic.unwrap_or_default())).map(|()| 0)
    })
}

/// Hands a group's dead letters back to it as new jobs. Other groups do not get them. It blocks until this member has
/// caught up and stored them.
///
/// \param topic the group's topic prefix. NULL means none.
/// \param count receives the number of dead letters. May be NULL.
/// \return BRUIT_OK, BRUIT_E_NOT_FOUND if there is no such group, BRUIT_E_TIMEOUT if this member has not caught up
///         within 30 s, or the errors of bruit_data_write().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_redrive(
    data: *mut bruit_data,
    group: *const c_char,
    topic: *const c_char,
    count: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: each is NULL or valid, as the caller promises.
        let (group, topic, count) =
            unsafe { (text("group", group)?, optional_text("topic", topic)?, Out::optional(count)) };
        count.put(with_log(data, |log| log.redrive(group, &topic.unwrap_or_default()))?);
        Ok(0)
    })
}

/// Like bruit_data_write() on a log, but appends nothing if this member has a recent batch with the same idempotency
/// key. Right after opening, it blocks until this member has caught up.
///
/// \param key 1 to 1,024 bytes.
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param ticket receives a ticket for bruit_data_wait(), also for a duplicate. May be NULL.
/// \return 1 if the events were appended, 0 for a duplicate, the errors of bruit_data_write(), or BRUIT_E_TIMEOUT if this
///         member has not caught up within 30 s.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_write_once(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    writes: *const bruit_write,
    count: usize,
    ticket: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: each is NULL or valid, as the caller promises.
        let (key, writes, ticket) = unsafe {
            (bytes_or_text("key", key, key_len)?, FilledArray::new("writes", writes, count)?, Out::optional(ticket))
        };
        // SAFETY: so are the pointers in the writes.
        let events = convert(&writes, |write| unsafe { event_of(write) })?;
        let (number, is_duplicate) = with_log(data, |log| log.append_once(key, &events))?;
        ticket.put(number);
        Ok((!is_duplicate).into())
    })
}

/// # Safety
/// `given` is NULL or valid, and so are its strings.
unsafe fn options_of(given: *const bruit_consumer) -> Result<ConsumerOptions> {
    let mut options = ConsumerOptions::default();
    if given.is_null() {
        return Ok(options);
    }
    // SAFETY: as promised.
    let given @ bruit_consumer { flags, topic, dead_letter, .. } = &unsafe { filled("options", given) }?;
    check_flags!(*flags, BRUIT_CONSUME_ORDERED)?;
    // SAFETY: as promised.
    let topics = unsafe { [optional_text("topic", *topic)?, optional_text("dead_letter", *dead_letter)?] };
    [options.topic, options.dead_letter] = topics.map(Option::unwrap_or_default);
    (options.ordered, options.max_attempts, options.concurrency) = (*flags != 0, given.max_attempts, given.concurrency);
    if given.ack_timeout_ms > 0 {
        options.ack_timeout = Duration::from_millis(given.ack_timeout_ms.into());
    }
    if given.max_unacked > 0 {
        options.max_unacked = given.max_unacked;
    }
    Ok(options)
}
