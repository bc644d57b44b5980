//! Membership control: waiting for the initial member list, admitting joiners and forgetting members.

use std::ffi::{c_char, c_int, c_void};
use std::sync::{Mutex, PoisonError};

use bruit_core::view::Member;

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, function, invalid, put_text, text, wait};
use crate::error::{Running, guard};
use crate::members::{Shown, bruit_member};
use crate::node::{bruit_node, node_of};

/// Blocks until the initial member list is complete, which BRUIT_EVENT_SETTLED also reports. Call it after
/// bruit_node_start(); bruit_node_members() then lists every member.
///
/// In edition 2 this is the wait of bruit_join(), and has its errors. In edition 1, if no seed responds within the
/// option "join_timeout", the node settles alone and a BRUIT_EVENT_WARNING names the seeds.
///
/// \param timeout_ms 0 polls; -1 blocks indefinitely.
/// \return BRUIT_OK, or:
///         - BRUIT_E_TIMEOUT: the list is not complete yet.
///         - BRUIT_E_REFUSED: the cluster rejected this node, which keeps retrying. bruit_last_error() gives the
///           reason.
///         - BRUIT_E_CANCELED: the node left or stopped during the call.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_settled(node: *mut bruit_node, timeout_ms: c_int) -> c_int {
    guard(|| node_of(node)?.settled(wait(timeout_ms)?).map(|()| 0))
}

/// Removes a dead or departed member from every member's list now, instead of after the option "forget_dead" or
/// "forget_left". Every member reports BRUIT_EVENT_FORGOTTEN. The name can join again later. With membership =
/// partial, only this node's list changes.
///
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: no such member.
///         - BRUIT_E_STATE: the member is alive or suspect, or this node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_forget(node: *mut bruit_node, member: *const c_char) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, as the caller promises.
        node.forget(unsafe { text("member", member) }?).map(|()| 0)
    })
}

/// A node that is asking to join. It is valid only during its callback.
#[repr(C)]
pub struct bruit_joiner {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The name, address and metadata that the joiner claims.
    pub member: *const bruit_member,
}

/// Decides whether to admit a joiner: return 1 to accept it and anything else to reject it. The rules of
/// bruit_event_fn apply.
pub type bruit_join_fn = Option<unsafe extern "C" fn(joiner: *const bruit_joiner, user: *mut c_void) -> c_int>;

/// Registers an admission callback for nodes that join through this one. If there are several, all must accept.
///
/// A joiner is any node that this one does not list, so the callback sees a restarted member but not one that
/// returns from a partition. It is not consulted about joiners that another member admitted, so register it on every
/// seed. bruit_node_unsubscribe() accepts any joiners that are still pending.
///
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_join(
    node: *mut bruit_node,
    callback: bruit_join_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        let callback = function(callback)?;
        // SAFETY: NULL or valid, as the caller promises.
        let subscription = unsafe { Out::optional(subscription) };
        let id = User::offer(user, free_fn, |user| {
            node.on_join(Box::new(move |member: &Member| {
                let shown = ShownJoiner::new(member);
                let _theirs = Running::a_callback();
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                let verdict = unsafe { callback(&raw const shown.joiner, user.data()) };
                if verdict == 1 { Ok(()) } else { Err(shown.reason.into_inner().unwrap_or_default()) }
            }))
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Sets the reason for rejecting a joiner. The joiner sees it in bruit_last_error() after bruit_node_join() or
/// bruit_node_settled(), and in a BRUIT_EVENT_WARNING. This never returns 1, so a callback can end with `return
/// bruit_joiner_refuse(joiner, "the cluster is full");`.
///
/// \param joiner the pointer that the callback received.
/// \param reason truncated to 88 bytes.
/// \return BRUIT_OK.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_joiner_refuse(joiner: *const bruit_joiner, reason: *const c_char) -> c_int {
    guard(|| {
        if joiner.is_null() {
            return Err(invalid("joiner is NULL: expected the pointer that the callback received"));
        }
        // SAFETY: made by bruit, as the caller promises, and so the first field of a `ShownJoiner`. NULL or a string.
        let (shown, reason) = unsafe { (&*joiner.cast::<ShownJoiner>(), text("reason", reason)?) };
        // A panic elsewhere cannot leave this text half-written.
        *shown.reason.lock().unwrap_or_else(PoisonError::into_inner) = reason.into();
        Ok(0)
    })
}

/// A joiner's C representation, and the reason for rejecting it.
#[repr(C)]
struct ShownJoiner {
    /// Must be first, so that a pointer to it is a pointer to the whole struct.
    joiner: bruit_joiner,
    reason: Mutex<String>,
    _member: Box<Shown>,
}

impl ShownJoiner {
    fn new(member: &Member) -> ShownJoiner {
        let member = Box::new(Shown::new(member, 0, 0));
        let joiner =
            bruit_joiner { size: size_of::<bruit_joiner>() as u32, reserved: 0, member: &raw const member.shown };
        ShownJoiner { joiner, reason: Mutex::new(String::new()), _member: member }
    }
}

/// Reports a member as failed, which starts a suspicion at once. A live member refutes it, and any other is declared
/// dead when it times out. With membership = partial it starts a probe.
///
/// \return BRUIT_OK, also if the member is already dead, or:
///         - BRUIT_E_NOT_FOUND: no such member.
///         - BRUIT_E_INVALID: the member is this node.
///         - BRUIT_E_STATE: this node is paused or not running.
///         - BRUIT_E_BUSY: flap damping keeps this node from accusing others.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_suspect(node: *mut bruit_node, member: *const c_char) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, as the caller promises.
        node.suspect(unsafe { text("member", member) }?).map(|()| 0)
    })
}

/// Starts a HyParView shuffle now, which refreshes the passive view. This also happens every "shuffle_interval".
///
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is not running or has no overlay (broadcast = rumor).
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_shuffle(node: *mut bruit_node) -> c_int {
    guard(|| node_of(node)?.shuffle().map(|()| 0))
}

/// Gets the reason why the cluster refuses to admit this node, or "" if it does not.
///
/// \param buf, cap, len a string buffer.
/// \return BRUIT_OK or BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_refusal(
    node: *const bruit_node,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let reason = node_of(node)?.refusal()?.unwrap_or_default();
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&reason, buf, cap, len) }
    })
}
