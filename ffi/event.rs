//! Event kinds, subscriptions and manual dispatch.

use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr;
use std::sync::Arc;

use bruit_core::view::{Event, EventKind, Member};
use bruit_os::descriptors::CDescriptor as bruit_fd;

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, c_string, count, function, invalid, wait};
use crate::error::{Running, guard, guard_fd};
use crate::members::{Shown, bruit_member};
use crate::node::{Handle, bruit_node, handle_of, node_of};
use crate::teardown::Teardown;

/// A new member joined and is alive. With membership = partial: the member became a neighbour of this node.
pub const BRUIT_EVENT_JOIN: u32 = 1;
/// A member's metadata or address changed; `changed` says which.
pub const BRUIT_EVENT_UPDATE: u32 = 2;
/// A member is not responding. It stays suspect until it refutes the suspicion or is declared dead.
pub const BRUIT_EVENT_SUSPECT: u32 = 4;
/// A member refuted a suspicion, came back after being declared dead, or restarted with a higher epoch (`changed`
/// then includes BRUIT_CHANGED_EPOCH).
pub const BRUIT_EVENT_ALIVE: u32 = 8;
/// A suspect did not refute the suspicion in time and was declared dead. With membership = partial: a neighbour
/// stopped responding.
pub const BRUIT_EVENT_DEAD: u32 = 16;
/// A member left gracefully.
pub const BRUIT_EVENT_LEFT: u32 = 32;
/// A dead or departed member was removed from the list (options "forget_dead" and "forget_left"). With membership =
/// partial, also: a live member is no longer a neighbour.
pub const BRUIT_EVENT_FORGOTTEN: u32 = 64;
/// Another instance with a higher epoch has taken this node's name. This node stops announcing itself.
pub const BRUIT_EVENT_CONFLICT: u32 = 128;
/// The initial member list is complete: this node has applied a seed's member table, or every seed has failed once,
/// and no new member has appeared for three gossip intervals.
pub const BRUIT_EVENT_SETTLED: u32 = 256;
/// A join finished. `count` is the number of addresses that responded.
pub const BRUIT_EVENT_JOINED: u32 = 512;
/// Leaving finished: other members know, or time ran out and `status` is BRUIT_E_TIMEOUT.
pub const BRUIT_EVENT_LEAVE_DONE: u32 = 1024;
/// The inbox overflowed, and `count` items were dropped.
pub const BRUIT_EVENT_OVERFLOW: u32 = 2048;
/// A problem needs attention; `text` describes it. If `status` is BRUIT_E_REFUSED, a member rejected this node.
pub const BRUIT_EVENT_WARNING: u32 = 4096;
/// The node failed because of a bug in bruit; `text` says why. Calls that need a working node now return
/// BRUIT_E_FAILED: bruit_node_join(), _leave(), _set(), _set_meta(), _on_event() and _members(). You can still read
/// its state, receive its remaining events and shut it down.
pub const BRUIT_EVENT_FATAL: u32 = 8192;
/// The outcome of message `id`, which was sent with BRUIT_RECEIPT. If `status` is BRUIT_OK, `member` received it.
/// Otherwise `status` says why delivery is unconfirmed; the message may still have arrived.
pub const BRUIT_EVENT_RECEIPT: u32 = 16384;
/// The send queue to `member` has room again after BRUIT_E_BUSY.
pub const BRUIT_EVENT_WRITABLE: u32 = 32768;
/// This node missed `count` broadcasts from `member`, and no member retains them. `id` is the sequence number of the
/// first.
pub const BRUIT_EVENT_GAP: u32 = 65536;
/// A mask for every kind, including those of later versions: ignore kinds that you do not recognize. To exclude one,
/// write `BRUIT_EVENT_ALL & ~BRUIT_EVENT_UPDATE`.
pub const BRUIT_EVENT_ALL: u32 = 0xFFFF_FFFF;

/// bruit_event.changed: the member's state differs from `before`.
pub const BRUIT_CHANGED_STATE: u32 = 1;
/// The metadata changed.
pub const BRUIT_CHANGED_META: u32 = 2;
/// The address changed.
pub const BRUIT_CHANGED_ADDRESS: u32 = 4;
/// The member is a new instance under the same name.
pub const BRUIT_CHANGED_EPOCH: u32 = 8;
/// The member raised its incarnation number to refute a suspicion or another claim about it.
pub const BRUIT_CHANGED_INCARNATION: u32 = 16;

/// An event. Fields that do not apply are 0 or NULL.
///
/// Events concern other members, except BRUIT_EVENT_CONFLICT, _LEAVE_DONE and _FATAL, which concern this node.
/// Events about one member arrive in order. Membership events are never dropped: if your application falls behind,
/// bruit coalesces each member's events, and `changed` and `before` span all of them.
#[repr(C)]
pub struct bruit_event {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// One of BRUIT_EVENT_*.
    pub kind: u32,
    /// BRUIT_CHANGED_* flags: how `member` differs from `before`.
    pub changed: u32,
    /// No flags are defined yet.
    pub flags: u32,
    /// The version of the member list that includes this event. Compare it with bruit_members_view().
    pub view: u64,
    /// The member after the event.
    pub member: *const bruit_member,
    /// The member before the event; NULL for BRUIT_EVENT_JOIN.
    pub before: *const bruit_member,
    /// JOINED: the sequence number of the bruit_node_join() call, in the order in which this node's calls started.
    /// RECEIPT: the ID from bruit_node_submit(). GAP: the sequence number of the first missed broadcast.
    pub id: u64,
    /// A count, for JOINED, OVERFLOW and GAP.
    pub count: u64,
    /// BRUIT_OK or an error code.
    pub status: i32,
    /// A human-readable description.
    pub text: *const c_char,
}

/// Receives an event. `event` and everything that it points to are valid only during the call.
///
/// Each node runs one callback at a time: on the runtime's dispatcher thread in dispatch mode "thread", and inside
/// bruit_node_dispatch() in mode "manual". bruit holds no locks during the call. A callback must not exit by a C++
/// exception or longjmp().
///
/// A callback may call any function. Calls on its own node that would wait for the callback return BRUIT_E_DEADLOCK:
///
/// - bruit_node_free(), bruit_node_dispatch() and bruit_node_wait()
/// - bruit_node_stop() with a nonzero timeout
/// - bruit_node_request() to the node itself
/// - bruit_node_send() to the node itself with BRUIT_WAIT, when its queue is full
pub type bruit_event_fn = Option<unsafe extern "C" fn(event: *const bruit_event, user: *mut c_void)>;

/// Returns the name of an event kind as a static string, such as "JOIN", or "UNKNOWN". Never NULL.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_event_name(kind: u32) -> *const c_char {
    match kind {
        BRUIT_EVENT_JOIN => c"JOIN",
        BRUIT_EVENT_UPDATE => c"UPDATE",
        BRUIT_EVENT_SUSPECT => c"SUSPECT",
        BRUIT_EVENT_ALIVE => c"ALIVE",
        BRUIT_EVENT_DEAD => c"DEAD",
        BRUIT_EVENT_LEFT => c"LEFT",
        BRUIT_EVENT_FORGOTTEN => c"FORGOTTEN",
        BRUIT_EVENT_CONFLICT => c"CONFLICT",
        BRUIT_EVENT_SETTLED => c"SETTLED",
        BRUIT_EVENT_JOINED => c"JOINED",
        BRUIT_EVENT_LEAVE_DONE => c"LEAVE_DONE",
        BRUIT_EVENT_OVERFLOW => c"OVERFLOW",
        BRUIT_EVENT_WARNING => c"WARNING",
        BRUIT_EVENT_FATAL => c"FATAL",
        BRUIT_EVENT_RECEIPT => c"RECEIPT",
        BRUIT_EVENT_WRITABLE => c"WRITABLE",
        BRUIT_EVENT_GAP => c"GAP",
        _ => c"UNKNOWN",
    }
    .as_ptr()
}

/// Subscribes to events. Subscribe before bruit_node_start() to receive every event. A later subscription receives
/// only subsequent events; take a snapshot for the state before them.
///
/// \param mask one or more BRUIT_EVENT_* bits. Unknown bits cause BRUIT_E_INVALID unless the top bit is set, as it
///         is in BRUIT_EVENT_ALL.
/// \param callback required.
/// \param user passed to the callback. May be NULL.
/// \param free_fn the destructor for `user`; see bruit_free_fn. May be NULL.
/// \param subscription receives an ID for bruit_node_unsubscribe(). May be NULL.
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_event(
    node: *mut bruit_node,
    mask: u32,
    callback: bruit_event_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        let mask = kinds(mask)?;
        let callback = function(callback)?;
        // SAFETY: NULL or valid, as the caller promises.
        let subscription = unsafe { Out::optional(subscription) };
        let id = User::offer(user, free_fn, |user| {
            node.on_event(
                mask,
                Box::new(move |event| {
                    let shown = ShownEvent::new(event);
                    let _theirs = Running::a_callback();
                    // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                    unsafe { callback(&raw const shown.event, user.data()) };
                }),
            )
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Cancels a subscription. If its callback is running on another thread, this blocks until the callback returns, and
/// it never runs again. From inside the callback, this returns immediately and the current call is the last.
///
/// \return BRUIT_OK, or BRUIT_E_NOT_FOUND if the subscription does not exist or has already ended.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_unsubscribe(node: *mut bruit_node, subscription: u64) -> c_int {
    Teardown { subscription, ..Teardown::of(node) }.run(|call| node_of(call.pointer())?.unsubscribe(call.subscription))
}

/// Returns a file descriptor for poll(), epoll or an event loop, in dispatch mode "manual". It is readable while
/// events are pending (level-triggered); call bruit_node_dispatch() then. Never read, write or close it. It stays
/// the same from before bruit_node_start() until the node is freed.
///
/// \return the descriptor, or BRUIT_E_STATE in mode "thread".
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_event_fd(node: *const bruit_node) -> bruit_fd {
    guard_fd(|| node_of(node)?.event_fd())
}

/// Runs the callbacks for pending events on the calling thread, in dispatch mode "manual". It never waits for
/// events.
///
/// \param max the maximum number of events to process. 0 or less processes those that are pending at the start.
/// \return the number of events processed, or:
///         - BRUIT_E_BUSY: another thread is dispatching.
///         - BRUIT_E_STATE: the node is in mode "thread".
///         - BRUIT_E_DEADLOCK: called from one of this node's callbacks.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_dispatch(node: *mut bruit_node, max: c_int) -> c_int {
    guard(|| handle_of(node)?.dispatch(max).map(count))
}

/// Blocks until there is something to dispatch. Use it in dispatch mode "manual" if you have no event loop.
///
/// \param timeout_ms 0 polls; -1 blocks indefinitely.
/// \return one of:
///         - 1: events are pending, or log lines, which bruit_node_dispatch() delivers but does not count.
///         - 0: the timeout expired, bruit_node_wakeup() was called, or a signal handler ran on this thread, even
///           with SA_RESTART.
///         - BRUIT_E_STATE: the node is in mode "thread", or is stopped with no events left.
///         - BRUIT_E_DEADLOCK: called from one of this node's callbacks.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_wait(node: *mut bruit_node, timeout_ms: c_int) -> c_int {
    guard(|| node_of(node)?.wait(wait(timeout_ms)?).map(c_int::from))
}

/// Interrupts bruit_node_wait() on another thread or, if no thread is waiting, the next such call. It also makes the
/// event descriptor readable until the next bruit_node_dispatch(), and interrupts bruit_node_recv() in either
/// dispatch mode. A dispatch that begins before the next wait consumes the wakeup, so pair it with a flag.
///
/// This is the only async-signal-safe function, so it never sets bruit_last_error(). A SIGTERM handler that runs
/// `stop = 1; bruit_node_wakeup(node);` ends this loop without a race:
///
///     while (!stop) {
///         bruit_node_wait(node, -1);
///         bruit_node_dispatch(node, 0);
///     }
///
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is in mode "thread" and bruit_node_recv() was never called on it.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_wakeup(node: *mut bruit_node) -> c_int {
    Handle::wakeup(node)
}

/// Dequeues one event without running callbacks, in dispatch mode "manual". Use either this function or
/// bruit_node_dispatch(), because callbacks never see a dequeued event. If the node has subscriptions, only the
/// kinds that they select are returned; otherwise all are.
///
/// \param out receives the event, which may outlive the node. Free it with bruit_event_free().
/// \return 1, 0 if no event is pending (`out` is untouched), or:
///         - BRUIT_E_STATE: the node is in mode "thread".
///         - BRUIT_E_BUSY: another thread is in bruit_node_dispatch().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_next_event(node: *mut bruit_node, out: *mut *const bruit_event) -> c_int {
    guard(|| {
        let handle = handle_of(node)?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        let Some(event) = handle.next_event()? else { return Ok(0) };
        out.put(Box::into_raw(Box::new(ShownEvent::new(&event))).cast());
        Ok(1)
    })
}

/// Frees an event from bruit_node_next_event(), including its members. Never pass an event that a callback received.
/// NULL is a no-op. A double free is undefined behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_event_free(event: *const bruit_event) {
    guard(|| {
        if !event.is_null() {
            // SAFETY: made by `bruit_node_next_event`, whose boxes begin with the event, and freed once, as promised.
            drop(unsafe { Box::from_raw(event.cast_mut().cast::<ShownEvent>()) });
        }
        Ok(0)
    });
}

/// An event's C representation, and the storage behind its pointers.
#[repr(C)]
struct ShownEvent {
    /// Must be first, so that a pointer to it is a pointer to the whole struct.
    event: bruit_event,
    _member: Option<Arc<Shown>>,
    _before: Option<Arc<Shown>>,
    _text: Option<CString>,
}

impl ShownEvent {
    fn new(event: &Event) -> ShownEvent {
        let show = |member: &Option<Arc<Member>>| member.as_ref().map(|member| Arc::new(Shown::new(member, 0, 0)));
        let (member, before) = (show(&event.member), show(&event.before));
        let pointer = |shown: &Option<Arc<Shown>>| shown.as_ref().map_or(ptr::null(), |s| &raw const s.shown);
        let text = event.text.as_ref().map(|text| c_string(text));
        let event = bruit_event {
            size: size_of::<bruit_event>() as u32,
            kind: event.kind.bit(),
            changed: event.changed,
            flags: 0,
            view: event.view,
            member: pointer(&member),
            before: pointer(&before),
            id: event.id,
            count: event.count,
            status: event.status,
            text: text.as_ref().map_or(ptr::null(), |text| text.as_ptr()),
        };
        ShownEvent { event, _member: member, _before: before, _text: text }
    }
}

/// The bit that remains in `BRUIT_EVENT_ALL` after the caller removed some kinds. No kind has this bit.
const AND_LATER_KINDS: u32 = 1 << 31;

fn kinds(mask: u32) -> bruit_core::error::Result<u32> {
    let all = EventKind::ALL.iter().fold(0, |all, kind| all | kind.bit());
    let (known, unknown) = (mask & all, mask & !all);
    if mask == 0 {
        return Err(invalid("mask is 0: expected BRUIT_EVENT_* bits or BRUIT_EVENT_ALL"));
    }
    if known == 0 || (unknown != 0 && mask & AND_LATER_KINDS == 0) {
        return Err(invalid(format!("mask has unknown bits {unknown:#x}: expected BRUIT_EVENT_* or BRUIT_EVENT_ALL")));
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::CStr;

    #[test]
    fn every_kind_has_its_constant_and_name() {
        let source = include_str!("event.rs");
        for kind in EventKind::ALL {
            let line = format!("pub const BRUIT_EVENT_{}: u32 = {};", kind.name(), kind.bit());
            assert!(source.contains(&line), "{line}");
            // SAFETY: never NULL.
            let name = unsafe { CStr::from_ptr(bruit_event_name(kind.bit())) };
            assert_eq!(name.to_str().unwrap(), kind.name());
        }
    }

    #[test]
    fn a_mask_has_known_bits_or_all() {
        assert_eq!(kinds(BRUIT_EVENT_JOIN | BRUIT_EVENT_DEAD).unwrap(), 17);
        assert_eq!(kinds(BRUIT_EVENT_ALL).unwrap().count_ones() as usize, EventKind::ALL.len());
        assert_eq!(kinds(BRUIT_EVENT_ALL & !BRUIT_EVENT_UPDATE).unwrap(), kinds(BRUIT_EVENT_ALL).unwrap() & !2);
        for wrong in [0, AND_LATER_KINDS, 1 << 30, BRUIT_EVENT_JOIN | 1 << 30] {
            assert!(kinds(wrong).is_err(), "{wrong:#x}");
        }
        assert!(EventKind::ALL.iter().all(|kind| kind.bit() != AND_LATER_KINDS));
    }
}
