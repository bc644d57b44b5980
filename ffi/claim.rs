//! Locks, semaphores, leader election and voter reconfiguration.

use std::ffi::{c_char, c_int, c_void};
use std::sync::Arc;
use std::time::Duration;

use bruit_core::runtime::fence_text;
use bruit_core::runtime::task::block_on;
use bruit_core::view::{Filter, Member};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, bytes_or_text, function, put_text, text, texts, wait};
use crate::data::{bruit_data, bruit_entry_fn, report_to, reporter, with_agreed};
use crate::error::{Running, guard};
use crate::members::{Shown, bruit_member};
use crate::node::{bruit_node, node_of};
use crate::sized_structs::{Filled, filled, up_to};

/// Acquires a distributed lock. This handle holds it until bruit_data_release() or bruit_data_close(), or until the
/// lease expires because the node has been cut off from the voters for the option "quorum_lease". Waiters are served
/// in FIFO order. The lock is not reentrant: a second claim waits even if this handle holds the key.
///
///     uint64_t fence;
///     if (bruit_data_claim(jobs, "nightly", BRUIT_TEXT, 5000, &fence) == BRUIT_OK) {
///         store_write(report, fence);
///         bruit_data_release(jobs, "nightly", BRUIT_TEXT, fence, 1000);
///     }
///
/// Pass the fencing token with every write to the protected resource, and make the resource reject tokens lower than
/// the highest that it has seen. A process can be paused for arbitrarily long, even right after bruit_data_check().
///
/// \param data a BRUIT_DATA_AGREED collection.
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param timeout_ms 0 is a try-lock: it waits only for the voters' answer, for at most five "quorum_heartbeat"s (5
///         seconds in edition 1). It fails immediately if too many of them are known to be down.
///         bruit_data_claim_async() never blocks.
/// \param fence receives the fencing token, which is higher than that of every earlier holder.
/// \return BRUIT_OK, or an error, after which this call neither holds nor waits for the lock:
///         - BRUIT_E_TIMEOUT: the lock is held.
///         - BRUIT_E_BUSY: the lock is held and `timeout_ms` is 0, or the voters have just started and grant nothing
///           for one lease.
///         - BRUIT_E_NO_QUORUM: no majority of the voters responded.
///         - BRUIT_E_LIMIT: this node already has 131,072 claims, or the cluster 262,144.
///         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
///         - BRUIT_E_STATE: the node is not running.
///         - BRUIT_E_CANCELED: the node stopped or the handle was closed during the call.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_claim(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    timeout_ms: c_int,
    fence: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, fence) = unsafe { (bytes_or_text("key", key, key_len)?, Out::new("fence", fence)?) };
        fence.put(with_agreed(data, |keys| keys.claim(key, 1, 0, wait(timeout_ms)?))?);
        Ok(0)
    })
}

/// The buffer size for bruit_fence_text(), including the NUL.
pub const BRUIT_FENCE_TEXT_SIZE: usize = 21;

/// Formats a fencing token as 20 decimal digits with leading zeros. These strings sort like the tokens, and parse back
/// to them in base 10.
///
/// Tokens exceed 2^53, so Lua, JavaScript and many JSON parsers round neighbours to the same number. Give those the text.
///
/// \return BRUIT_OK, or BRUIT_E_BUFFER if `cap` is less than BRUIT_FENCE_TEXT_SIZE.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_fence_text(fence: u64, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    // SAFETY: NULL or `cap` bytes, and NULL or valid, as the caller promises.
    guard(|| unsafe { put_text(&fence_text(fence), buf, cap, len) })
}

/// Like bruit_data_claim(), for a semaphore or with a priority.
///
/// \param permits the number of concurrent holders, at least 1. Every member must pass the same number.
/// \param priority the waiter with the highest priority goes first; ties are FIFO.
/// \return as for bruit_data_claim(), or BRUIT_E_INVALID if other claims on the key use different `permits`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_claim_with(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    permits: u32,
    priority: u32,
    timeout_ms: c_int,
    fence: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, fence) = unsafe { (bytes_or_text("key", key, key_len)?, Out::new("fence", fence)?) };
        fence.put(with_agreed(data, |keys| keys.claim(key, permits, priority, wait(timeout_ms)?))?);
        Ok(0)
    })
}

/// Sets the lock delay of the claims and elections that this handle starts from now on. If their holder dies or its
/// lease expires, nobody gets its permit for this long. The holder's requests in flight can then drain from a resource
/// that cannot check fencing tokens. A release is never delayed.
///
/// \param delay_ms 0, the default, means no delay.
/// \return BRUIT_OK, or BRUIT_E_UNSUPPORTED if the collection is of another kind.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_set_lock_delay(data: *mut bruit_data, delay_ms: u64) -> c_int {
    guard(|| with_agreed(data, |keys| keys.set_lock_delay(Duration::from_millis(delay_ms))).map(|()| 0))
}

/// Checks whether this handle still holds a lock, as far as this node knows. The check is cheap and local.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param fence the fencing token from bruit_data_claim().
/// \return BRUIT_OK, or:
///         - BRUIT_E_LOST: the lock was released or its lease expired, for example because the process was paused.
///           This is final, and another member may hold the lock.
///         - BRUIT_E_BUSY: a handover is waiting for the voters. Stop working, and check again for the outcome.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_check(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    fence: u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        with_agreed(data, |keys| keys.check(key, fence)).map(|()| 0)
    })
}

/// Releases a lock, which passes to the next waiter.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param fence the fencing token from bruit_data_claim().
/// \param timeout_ms how long to wait until the lock is available to others. 0 does not block.
/// \return BRUIT_OK, or:
///         - BRUIT_E_LOST: this handle no longer held the lock.
///         - BRUIT_E_TIMEOUT, BRUIT_E_NO_QUORUM: this handle no longer holds the lock. Others get it once the voters
///           are reachable or the lease expires.
///         - BRUIT_E_BUSY: another thread is in bruit_data_hand_over() with this token. Nothing changed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_release(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    fence: u64,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        with_agreed(data, |keys| block_on(keys.release_task(key, fence, wait(timeout_ms)?))).map(|()| 0)
    })
}

/// Transfers a lock to a specific waiting member, ahead of other waiters. From this call on, bruit_data_check()
/// returns BRUIT_E_BUSY until the voters respond, and then BRUIT_E_LOST, or BRUIT_OK if they rejected the transfer.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param fence the fencing token from bruit_data_claim().
/// \param member the new holder's name.
/// \param timeout_ms how long to wait for the voters.
/// \return BRUIT_OK once this handle no longer holds the lock, or:
///         - BRUIT_E_NOT_FOUND: the member is not waiting for the lock. This handle still holds it.
///         - BRUIT_E_LOST: this handle no longer held the lock.
///         - BRUIT_E_TIMEOUT, BRUIT_E_NO_QUORUM: the transfer may still happen.
///         - BRUIT_E_BUSY: another thread is already transferring it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_hand_over(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    fence: u64,
    member: *const c_char,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or a string, as the caller promises.
        let (key, member) = unsafe { (bytes_or_text("key", key, key_len)?, text("member", member)?) };
        with_agreed(data, |keys| block_on(keys.hand_over_task(key, fence, member, wait(timeout_ms)?))).map(|()| 0)
    })
}

/// Enters a leader election: claims a key in the background and reports its holder as the leader. If this node loses
/// leadership, it becomes a candidate again. Candidates need only agree on the key.
///
///     void on_leader(const bruit_entry *entry, void *user) {
///         if (entry->flags & BRUIT_IS_OWN)
///             start_working((uint64_t)entry->number);
///         else
///             stop_working();
///     }
///
/// On each change of leader, the callback receives BRUIT_ENTRY_PUT with the leader's name in `member` and its
/// fencing token in `number`. With BRUIT_IS_OWN, this node leads and can pass that token to bruit_data_check().
/// BRUIT_ENTRY_GONE means that there is no leader, or that this node lost leadership and does not know its
/// successor.
///
/// \param data a BRUIT_DATA_AGREED collection.
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param callback required. The rules of bruit_event_fn apply.
/// \param user, free_fn as for bruit_node_on_event().
/// \param subscription receives an ID for bruit_node_unsubscribe(), which resigns, as does bruit_data_close(). May
///         be NULL.
/// \return BRUIT_OK, or an error, after which this node is not a candidate:
///         - BRUIT_E_LIMIT: this node already has 131,072 claims, or the cluster 262,144.
///         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_stand(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, subscription) = unsafe { (bytes_or_text("key", key, key_len)?, Out::optional(subscription)) };
        let stand = |report| with_agreed(data, |keys| keys.stand(key, 0, None, report));
        let id = report_to(callback, user, free_fn, stand)?;
        subscription.put(id);
        Ok(0)
    })
}

/// Like bruit_data_stand(), with a priority.
///
/// \param priority when there is no leader, the candidate with the highest priority wins. It never preempts a
///         leader.
/// \return as for bruit_data_stand().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_stand_with(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    priority: u32,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, subscription) = unsafe { (bytes_or_text("key", key, key_len)?, Out::optional(subscription)) };
        let stand = |report| with_agreed(data, |keys| keys.stand(key, priority, None, report));
        let id = report_to(callback, user, free_fn, stand)?;
        subscription.put(id);
        Ok(0)
    })
}

/// Decides whether this member is eligible to lead: return 1 for yes and anything else for no. `member` is valid
/// only during the call. The rules of bruit_event_fn apply.
pub type bruit_may_lead_fn = Option<unsafe extern "C" fn(member: *const bruit_member, user: *mut c_void) -> c_int>;

/// The conditions for bruit_data_stand_if(). Zero-initialize it and set `size` before you fill it in.
#[repr(C)]
pub struct bruit_candidacy {
    /// sizeof(bruit_candidacy).
    pub size: u32,
    /// As for bruit_data_stand_with().
    pub priority: u32,
    /// Filters that this member's metadata must all match: "key", "key=value" or "key*=substring".
    pub tags: *const *const c_char,
    /// The number of strings in `tags`.
    pub tag_count: usize,
    /// An additional check, called if the tags match. May be NULL.
    pub may_lead: bruit_may_lead_fn,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_candidacy {
    const NAME: &'static str = "bruit_candidacy";
    const LEAST: usize = up_to!(bruit_candidacy, may_lead);
}

/// Like bruit_data_stand(), but this member is a candidate only while a condition holds. Every member can make the
/// same call and let its metadata determine whether it is eligible:
///
///     static const char *const tags[] = {"role=db"};
///     bruit_candidacy databases;
///     memset(&databases, 0, sizeof databases);
///     databases.size = sizeof databases;
///     databases.tags = tags;
///     databases.tag_count = 1;
///     bruit_data_stand_if(keys, "writer", BRUIT_TEXT, &databases, on_leader, NULL, NULL, NULL);
///
/// The condition is evaluated in this call and after every change to this member's metadata. A leader that becomes
/// ineligible receives BRUIT_ENTRY_GONE and resigns when the callback returns, so stop your work there. An
/// ineligible member is still told who leads.
///
/// \param candidacy the condition and priority, copied.
/// \param callback as for bruit_data_stand(). `candidacy->may_lead` receives the same `user`.
/// \return as for bruit_data_stand(), or BRUIT_E_INVALID if a tag is malformed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_stand_if(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    candidacy: *const bruit_candidacy,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, subscription) = unsafe { (bytes_or_text("key", key, key_len)?, Out::optional(subscription)) };
        // SAFETY: NULL or an element with that many strings, as the caller promises.
        let (candidacy, tags) = unsafe {
            let candidacy = filled("candidacy", candidacy)?;
            let tags = texts("candidacy.tags", candidacy.tags, candidacy.tag_count)?;
            (candidacy, tags)
        };
        let (filter, may_lead, callback) = (Filter::new(&tags)?, candidacy.may_lead, function(callback)?);
        let id = User::offer(user, free_fn, |user| {
            let user = Arc::new(user);
            let asked = user.clone();
            let may_lead = move |member: &Member| {
                let says_yes = |ask: unsafe extern "C" fn(*const bruit_member, *mut c_void) -> c_int| {
                    let (shown, _theirs) = (Shown::new(member, 0, 0), Running::a_callback());
                    // SAFETY: the caller vouches for the callback and its data, which lives as long as `asked`.
                    unsafe { ask(&raw const shown.shown, asked.data()) == 1 }
                };
                filter.matches(member) && may_lead.is_none_or(says_yes)
            };
            let report = reporter(callback, user);
            with_agreed(data, |keys| keys.stand(key, candidacy.priority, Some(Box::new(may_lead)), report))
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Tests whether this node is a voter that has caught up with the others. In a rolling restart, wait for this before
/// you restart the next voter.
///
/// \return 1 if it is, 0 if it is catching up or is not a voter, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_is_ready_voter(node: *const bruit_node) -> c_int {
    guard(|| node_of(node)?.is_ready_voter().map(c_int::from))
}

/// Lists the current voters: those in the option "quorum", unless bruit_node_set_voters() has replaced them.
///
/// \param buf, cap, len a string buffer for the names, such as "a,b,c", or "" if there are none.
/// \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_voters(
    node: *const bruit_node,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let names: Vec<String> = node_of(node)?.voters()?.iter().map(ToString::to_string).collect();
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&names.join(","), buf, cap, len) }
    })
}

/// Reconfigures the quorum to exactly these voters, preserving locks and keys. It blocks until the new voters have
/// caught up and no longer depend on the old ones. Also update the option "quorum", which takes effect if all voters
/// restart without a store in "data_dir".
///
/// Old voters that crash right after a change can still show it as pending, or not at all. Start the new voters before
/// you consider a reset.
///
/// \param names 1 to 9 comma-separated names, such as "a,b,d".
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: a new voter is not a live member. Nothing changed.
///         - BRUIT_E_INVALID: the list is malformed. Nothing changed.
///         - BRUIT_E_STATE: the node is not running, or there are no voters yet. Nothing changed.
///         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT: the change may still take effect.
///         - BRUIT_E_CHANGED: the voters lost their majority during the call, and the change with it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_set_voters(
    node: *mut bruit_node,
    names: *const c_char,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, as the caller promises.
        let names = unsafe { text("names", names) }?;
        node_of(node)?.set_voters(&list(names), wait(timeout_ms)?).map(|()| 0)
    })
}

/// Forces a new quorum after a majority of the voters is permanently lost. All locks are lost. Keys that one of the
/// new voters has survive, marked BRUIT_IS_OLD.
///
/// Shut down the old voters first. If they are merely partitioned from this node, you get split brain: both groups
/// grant locks until they meet, and only fencing tokens can protect your resources.
///
/// The call polls the current voters for about two seconds. It also fails if `names` leaves out every running voter
/// that has the keys, or while a running voter cannot use its "data_dir".
///
/// \param names 1 to 9 comma-separated names, such as "a,d,e", including this node's.
/// \return BRUIT_OK, or:
///         - BRUIT_E_STATE: the voters still have a majority (use bruit_node_set_voters()), or the node is not
///           running. Nothing changed.
///         - BRUIT_E_NOT_FOUND, BRUIT_E_INVALID: as for bruit_node_set_voters(). Nothing changed.
///         - BRUIT_E_TIMEOUT: not all the new voters have agreed. They may still do so within a minute.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_reset_voters(
    node: *mut bruit_node,
    names: *const c_char,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, as the caller promises.
        let names = unsafe { text("names", names) }?;
        node_of(node)?.reset_voters(&list(names), wait(timeout_ms)?).map(|()| 0)
    })
}

/// Splits a list in the format of the option "quorum".
pub(crate) fn list(names: &str) -> Vec<&str> {
    names.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
}
