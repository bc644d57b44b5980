//! Jobs that one member of the cluster runs each time that they are due.

use std::ffi::{c_char, c_int, c_void};
use std::time::{Duration, SystemTime};

use bruit_core::error::Result;
use bruit_core::runtime::{Schedule, ScheduledRun};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{function, known_bits, optional_text, text};
use crate::error::{Running, guard};
use crate::node::{bruit_node, node_of};

/// bruit_node_every(), bruit_node_cron(): skip a run that fell due while no member had the job, instead of making it up.
pub const BRUIT_PERIODIC_NO_CATCH_UP: u32 = 1;

/// One run of a periodic job. It may block, and returns BRUIT_OK if it has succeeded. Any other result is logged, and
/// the job runs again when it is next due.
///
/// \param due_ms when the run was due, in Unix milliseconds.
/// \param fence the fencing token of the job's lock, or 0 without voters.
pub type bruit_periodic_fn = Option<unsafe extern "C" fn(due_ms: u64, fence: u64, user: *mut c_void) -> c_int>;

/// Registers a periodic job, until the node leaves or stops. Of the members that register the same name, one runs it
/// in each interval, on a thread of its own, even with manual dispatch.
///
/// With voters, a lock selects the runner, and another member repeats the run if the runner dies. Without voters,
/// consistent hashing selects it, and a run may be repeated or skipped while the membership changes.
/// bruit_node_leave() and bruit_node_stop() wait for a run.
///
/// \param interval_ms aligned to the Unix epoch, so an hour begins on the hour, and a day at midnight UTC.
/// \param at_ms the offset into each interval.
/// \param tag NULL if every member has the job. Otherwise "key" or "key=value" selects those that do, which matters
///        only without voters.
/// \param flags 0 or BRUIT_PERIODIC_NO_CATCH_UP.
/// \param callback required.
/// \param user, free_fn as for bruit_node_on_event().
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID: `at_ms` is not shorter than the interval, or there are voters and this node already has a
///           job of that name.
///         - BRUIT_E_STATE: the node is not running.
///         - BRUIT_E_UNSUPPORTED: there are no voters, and the option "membership" is "partial".
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_every(
    node: *mut bruit_node,
    name: *const c_char,
    interval_ms: u64,
    at_ms: u64,
    tag: *const c_char,
    flags: u32,
    callback: bruit_periodic_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    let schedule = || Schedule::every(Duration::from_millis(interval_ms), Duration::from_millis(at_ms));
    // SAFETY: the same contract.
    guard(|| unsafe { register(node, name, &schedule, (tag, flags), callback, (user, free_fn)) })
}

/// Like bruit_node_every(), on a cron schedule.
///
///     bruit_node_cron(node, "remind", "30 8 * * MON-FRI", "Europe/Paris", NULL, 0, remind, NULL, NULL);
///
/// A job with a fixed time of day runs once even if daylight saving time skips or repeats that time.
///
/// \param expression "minute hour day month weekday" as in crontab(5), or a name such as "@daily". A sixth field at the
///        front has the seconds.
/// \param time_zone an IANA name, or NULL for UTC.
/// \return as for bruit_node_every(). BRUIT_E_INVALID also means a malformed expression or an unknown time zone.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_cron(
    node: *mut bruit_node,
    name: *const c_char,
    expression: *const c_char,
    time_zone: *const c_char,
    tag: *const c_char,
    flags: u32,
    callback: bruit_periodic_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    let schedule = || {
        // SAFETY: NULL or strings, as the caller promises.
        let (expression, zone) = unsafe { (text("expression", expression)?, optional_text("time_zone", time_zone)?) };
        Schedule::cron(expression, zone.as_deref().unwrap_or("UTC"))
    };
    // SAFETY: the same contract.
    guard(|| unsafe { register(node, name, &schedule, (tag, flags), callback, (user, free_fn)) })
}

unsafe fn register(
    node: *mut bruit_node,
    name: *const c_char,
    schedule: &dyn Fn() -> Result<Schedule>,
    (tag, flags): (*const c_char, u32),
    callback: bruit_periodic_fn,
    (user, free_fn): (*mut c_void, bruit_free_fn),
) -> Result<c_int> {
    let node = node_of(node)?;
    // SAFETY: NULL or strings, as the caller promises.
    let (name, tag, callback) = unsafe { (text("name", name)?, optional_text("tag", tag)?, function(callback)?) };
    known_bits(flags, BRUIT_PERIODIC_NO_CATCH_UP, "BRUIT_PERIODIC_NO_CATCH_UP")?;
    let schedule = schedule()?.tags(tag).catch_up(flags & BRUIT_PERIODIC_NO_CATCH_UP == 0);
    User::offer(user, free_fn, |user| {
        node.schedule(name, schedule, move |ScheduledRun { due, fence, .. }| {
            let due_ms = due.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |due| due.as_millis() as u64);
            let _theirs = Running::a_callback();
            // SAFETY: the caller vouches for the callback and its data.
            match unsafe { callback(due_ms, fence, user.data()) } {
                0 => Ok(()),
                code => Err(format!("it returned {code}")),
            }
        })
    })
    .map(|()| 0)
}
