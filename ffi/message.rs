//! Sending, receiving and replying to messages, requests and broadcasts.

use std::ffi::{CString, c_char, c_int, c_void};
use std::mem::MaybeUninit;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bruit_core::engine::Sending;
use bruit_core::error::{Code, Error, Result};
use bruit_core::id::NAME_MAX;
use bruit_core::message::{Body, Manner, TOPIC_MAX, ToAll, Verdict};
use bruit_core::runtime::{Each, Message, Node, Parcel, Sent, To, Wait};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, array, bytes, c_string, check_flags, count, function, invalid, put_text, text, texts, wait};
use crate::error::{Running, guard, remember};
use crate::node::{bruit_node, handle_of, node_of};
use crate::sized_structs::{Filled, FilledArray, filled, up_to};

/// The maximum length of a topic in bytes, excluding the NUL. It will never change.
///
/// A trailing '*' subscribes to a prefix, so "*" matches every topic. Any other '*', and the prefix "bruit/", are reserved.
pub const BRUIT_TOPIC_MAX: usize = 64;

/// bruit_node_send(): deliver once and in order, retransmitting if a connection breaks. Without this flag the
/// message is a single best-effort datagram. Even with it, the message is lost if the member is declared dead, which
/// a partition of a few seconds can cause.
pub const BRUIT_RELIABLE: u32 = 1;
/// Like BRUIT_RELIABLE, and BRUIT_EVENT_RECEIPT confirms delivery.
pub const BRUIT_RECEIPT: u32 = 2;
/// Block while a queue is full instead of returning BRUIT_E_BUSY.
pub const BRUIT_WAIT: u32 = 4;

/// bruit_node_broadcast(): also deliver to this node's own callbacks.
pub const BRUIT_LOOPBACK: u32 = 8;
/// bruit_node_broadcast(): deliver in FIFO order per sender and topic. BRUIT_EVENT_GAP reports losses.
pub const BRUIT_ORDERED: u32 = 16;

/// bruit_node_on_message_with(): first replay the broadcasts that the cluster still retains.
pub const BRUIT_HISTORY: u32 = 64;

/// A bruit_validate_fn result: deliver the broadcast locally, but neither forward it nor retain it for others.
pub const BRUIT_VALIDATE_HERE: c_int = 2;

/// bruit_message.flags: the sender expects a reply. See bruit_message_reply().
pub const BRUIT_MESSAGE_REQUEST: u32 = 1;
/// The message was delivered once and in order.
pub const BRUIT_MESSAGE_RELIABLE: u32 = 2;
/// The message is a broadcast.
pub const BRUIT_MESSAGE_BROADCAST: u32 = 4;
/// The message is a query to many members, whose sender collects answers for a limited time. BRUIT_MESSAGE_REQUEST
/// is also set.
pub const BRUIT_MESSAGE_QUERY: u32 = 8;

/// A received message or reply. It is valid only during its callback, unless you retain it with bruit_message_ref().
#[repr(C)]
pub struct bruit_message {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// BRUIT_MESSAGE_* flags.
    pub flags: u32,
    /// The sender's name.
    pub sender: *const c_char,
    /// The sender's epoch, as in bruit_member; 0 for a reply.
    pub epoch: u64,
    /// The topic; "" for a reply.
    pub topic: *const c_char,
    /// The payload.
    pub data: *const c_void,
    /// The length of `data` in bytes.
    pub len: usize,
    /// The broadcast, request or receipt ID that the sender's call returned, or 0 if it returned none.
    pub number: u64,
    /// When a broadcast or query was sent, in Unix milliseconds on this machine's clock; otherwise 0.
    pub sent_ms: u64,
    /// When the message arrived, in Unix milliseconds; 0 for a reply.
    pub received_ms: u64,
}

/// An outgoing message. Zero-initialize it and set `size` before you fill it in.
#[repr(C)]
pub struct bruit_out {
    /// sizeof(bruit_out).
    pub size: u32,
    /// Any of BRUIT_RELIABLE and BRUIT_RECEIPT.
    pub flags: u32,
    /// The name of a single recipient. Set exactly one of `member`, `tag` and `members`.
    pub member: *const c_char,
    /// "key" or "key=value": send to every other live member with this metadata.
    pub tag: *const c_char,
    /// The names of several recipients.
    pub members: *const *const c_char,
    /// The number of names in `members`.
    pub member_count: usize,
    /// An array of `member_count` that receives BRUIT_OK or an error for each of `members`. May be NULL.
    pub statuses: *mut c_int,
    /// An array of `member_count` that receives the receipt IDs, with BRUIT_RECEIPT. May be NULL.
    pub ids: *mut u64,
    /// At most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
    pub topic: *const c_char,
    /// The payload.
    pub data: *const c_void,
    /// The length of `data` in bytes.
    pub len: usize,
    /// For bruit_node_request_start(), the reply timeout; -1 for none.
    pub timeout_ms: c_int,
    /// Receives BRUIT_OK or an error. With `tag` or `members`, it receives the number of members for which the
    /// message was queued, or an error if it was queued for none.
    pub status: c_int,
    /// Receives the receipt ID, with BRUIT_RECEIPT.
    pub id: u64,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_out {
    const NAME: &'static str = "bruit_out";
    const LEAST: usize = up_to!(bruit_out, id);
}

/// Receives a message, which is valid only during the call unless you retain it with bruit_message_ref(). The rules
/// of bruit_event_fn apply.
pub type bruit_message_fn = Option<unsafe extern "C" fn(message: *const bruit_message, user: *mut c_void)>;

/// Receives the outcome of a request: either BRUIT_OK and the `reply`, or an error in `status`, its message in
/// `text`, and a NULL `reply`. The rules of bruit_event_fn apply.
///
/// If the node stops first, the callback is not called, but `user` is still freed. The bruit_free_fn is therefore
/// the only reliable signal that a request has ended.
pub type bruit_reply_fn =
    Option<unsafe extern "C" fn(status: c_int, reply: *const bruit_message, text: *const c_char, user: *mut c_void)>;

/// Validates a broadcast before this node forwards it. The rules of bruit_event_fn apply.
///
/// \return 1 to accept it, BRUIT_VALIDATE_HERE to accept it on this node only, or 0 or a negative number, such as an
///         error code, to reject it. Other values are reserved and treated as 1.
pub type bruit_validate_fn = Option<unsafe extern "C" fn(message: *const bruit_message, user: *mut c_void) -> c_int>;

/// Broadcasts a message. Every live member receives it once. A member that missed broadcasts which are no longer
/// retained gets BRUIT_EVENT_GAP. On error, nothing is sent.
///
/// \param topic at most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
/// \param flags any of BRUIT_LOOPBACK, BRUIT_ORDERED and BRUIT_WAIT.
/// \return BRUIT_OK, or:
///         - BRUIT_E_TOO_BIG: the message exceeds the option "max_broadcast".
///         - BRUIT_E_BUSY: the queues to this node's neighbours are full. A BRUIT_EVENT_WRITABLE about this node
///           follows when there is room.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_broadcast(
    node: *mut bruit_node,
    topic: *const c_char,
    data: *const c_void,
    len: usize,
    flags: u32,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or `len` bytes, as the caller promises.
        let (topic, data) = unsafe { (topic_of(topic)?, bytes("data", data, len)?) };
        check_flags!(flags, BRUIT_LOOPBACK | BRUIT_ORDERED | BRUIT_WAIT)?;
        node.broadcast(topic, data, to_all(flags), patience(flags)).map(|_| 0)
    })
}

/// Broadcasts several messages on one topic, in shared packets. It sends all or none. Recipients get them one by one.
///
/// \param topic, flags as for bruit_node_broadcast().
/// \param data, lens the `count` payloads and their lengths.
/// \return as for bruit_node_broadcast(). BRUIT_E_TOO_BIG also for more than 16,384 messages, or more bytes than a
///         quarter of the option "link_queue" or half of "broadcast_window".
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_broadcast_many(
    node: *mut bruit_node,
    topic: *const c_char,
    data: *const *const c_void,
    lens: *const usize,
    count: usize,
    flags: u32,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or `count` elements, as the caller promises.
        let (topic, data, lens) =
            unsafe { (topic_of(topic)?, array("data", data, count)?, array("lens", lens, count)?) };
        check_flags!(flags, BRUIT_LOOPBACK | BRUIT_ORDERED | BRUIT_WAIT)?;
        // SAFETY: NULL or `len` bytes, as the caller promises.
        let messages = data.iter().zip(lens).map(|(&data, &len)| Ok((topic, unsafe { bytes("data[i]", data, len) }?)));
        node.broadcast_many(&messages.collect::<Result<Vec<_>>>()?, to_all(flags), patience(flags)).map(|_| 0)
    })
}

/// Like bruit_node_broadcast(), but can exclude members and returns the broadcast's ID.
///
/// \param except the names of members that do not deliver the message to their application. They still relay it, so
///         this provides no confidentiality. May be NULL if `except_count` is 0.
/// \param number receives the ID that recipients see in bruit_message.number. May be NULL.
/// \return as for bruit_node_broadcast(). BRUIT_E_TOO_BIG also if the names exceed 16 KiB.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_broadcast_with(
    node: *mut bruit_node,
    topic: *const c_char,
    data: *const c_void,
    len: usize,
    flags: u32,
    except: *const *const c_char,
    except_count: usize,
    number: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or `len` bytes, as the caller promises.
        let (topic, data) = unsafe { (topic_of(topic)?, bytes("data", data, len)?) };
        // SAFETY: NULL or `except_count` strings, NULL or valid, as the caller promises.
        let (except, number) = unsafe { (texts("except", except, except_count)?, Out::optional(number)) };
        check_flags!(flags, BRUIT_LOOPBACK | BRUIT_ORDERED | BRUIT_WAIT)?;
        number.put(node.broadcast_except(topic, data, to_all(flags), &except, patience(flags))?);
        Ok(0)
    })
}

/// Broadcasts a message and blocks until every member listed as alive has delivered it to its application or is
/// gone. On timeout, it reports the acknowledgements so far.
///
/// A member does not count as reached if it has no handler for the topic, its bruit_validate_fn rejects the message,
/// or its version of bruit sends no receipts. An uncounted member may still have the message.
///
/// \param topic, data, len as for bruit_node_broadcast().
/// \param flags any of BRUIT_LOOPBACK and BRUIT_ORDERED.
/// \param timeout_ms 0 does not block; -1 blocks indefinitely.
/// \param reached receives the number of members that acknowledged the message. May be NULL.
/// \param listed receives the number of other members listed as alive when it was sent. May be NULL.
/// \return BRUIT_OK, even if some members were not reached in time, or an error. Nothing was sent unless the error
///         is BRUIT_E_CANCELED:
///         - BRUIT_E_TOO_BIG, BRUIT_E_BUSY: as for bruit_node_broadcast().
///         - BRUIT_E_LIMIT: the option "max_queries" has been reached.
///         - BRUIT_E_STATE: the node is not running, or has membership = partial.
///         - BRUIT_E_CANCELED: the node left or stopped after sending the message.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_broadcast_wait(
    node: *mut bruit_node,
    topic: *const c_char,
    data: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    reached: *mut usize,
    listed: *mut usize,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or `len` bytes, as the caller promises.
        let (topic, data) = unsafe { (topic_of(topic)?, bytes("data", data, len)?) };
        check_flags!(flags, BRUIT_LOOPBACK | BRUIT_ORDERED)?;
        let reach = node.broadcast_wait(topic, data, to_all(flags), wait(timeout_ms)?)?;
        // SAFETY: NULL or valid, as the caller promises.
        let (reached, listed) = unsafe { (Out::optional(reached), Out::optional(listed)) };
        reached.put(reach.reached);
        listed.put(reach.listed);
        Ok(0)
    })
}

/// Queues a message for one member. On error, nothing is sent.
///
/// \param member the recipient's name, which may be this node's own.
/// \param topic at most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
/// \param flags any of BRUIT_RELIABLE, BRUIT_WAIT and BRUIT_RECEIPT. To get the receipt ID, use bruit_node_submit().
/// \return BRUIT_OK once the message is queued, or:
///         - BRUIT_E_NOT_FOUND: no such member.
///         - BRUIT_E_UNREACHABLE: the member is dead or has left.
///         - BRUIT_E_TOO_BIG: the message exceeds the option "max_message".
///         - BRUIT_E_BUSY: the queue is full (option "send_queue"). BRUIT_EVENT_WRITABLE follows when there is room.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_send(
    node: *mut bruit_node,
    member: *const c_char,
    topic: *const c_char,
    data: *const c_void,
    len: usize,
    flags: u32,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or strings, NULL or `len` bytes, as the caller promises.
        let (member, topic, data) = unsafe { (text("member", member)?, topic_of(topic)?, bytes("data", data, len)?) };
        check_flags!(flags, BRUIT_RELIABLE | BRUIT_RECEIPT | BRUIT_WAIT)?;
        node.send(member, topic, data, sending(flags), patience(flags)).map(|_| 0)
    })
}

/// Queues a batch of messages, each addressed to a member, a list of members or a tag. The whole batch costs one
/// lock acquisition and one wakeup. It never blocks.
///
/// \param outs each element receives in `status` what bruit_node_send() would return and, with BRUIT_RECEIPT, an
///         `id`.
/// \return the number of messages queued. The others have an error in `status`, and bruit_last_error() describes the
///         first.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_submit(node: *mut bruit_node, outs: *mut bruit_out, count: usize) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `count` elements, as the caller promises.
        let outs = unsafe { FilledArray::new("outs", outs, count) }?;
        let all: Vec<Result<bruit_out>> = (0..outs.len()).map(|n| outs.get(n)).collect();
        let lists: Vec<Result<Vec<&str>>> = all
            .iter()
            .map(|out| match out {
                // SAFETY: its strings do not change, as the caller promises.
                Ok(out) => unsafe { list(out) },
                Err(_) => Ok(Vec::new()),
            })
            .collect();
        let parcels: Vec<Result<Parcel<'_>>> = all
            .iter()
            .zip(&lists)
            .map(|both| match both {
                // SAFETY: its strings and bytes do not change, as the caller promises.
                (Ok(out), Ok(list)) => unsafe { parcel(out, list) },
                (Err(e), _) | (_, Err(e)) => Err(e.clone()),
            })
            .collect();
        let good: Vec<Parcel<'_>> = parcels.iter().filter_map(|parcel| parcel.as_ref().ok().cloned()).collect();
        let mut sent = node.submit(&good)?.into_iter();
        let results: Vec<Result<Sent>> = parcels
            .into_iter()
            .map(|parcel| parcel.and_then(|_| sent.next().unwrap_or(Ok(Sent::ToMember(None)))))
            .collect();
        let mut done = 0;
        let mut first = None;
        for (n, result) in results.into_iter().enumerate() {
            let (status, id) = match result {
                Ok(Sent::ToMember(receipt)) => (0, receipt),
                Ok(Sent::ToMany(each)) => {
                    // SAFETY: its arrays have room for all members, as the caller promises.
                    all[n].iter().for_each(|out| unsafe { put_each(out, &each) });
                    let queued = each.iter().filter(|each| each.result.is_ok()).count();
                    let failed = each.into_iter().find_map(|each| each.result.err());
                    let status = match &failed {
                        Some(e) if queued == 0 => e.code as c_int,
                        _ => crate::convert::count(queued),
                    };
                    first = first.or(failed.map(|e| (n, e)));
                    (status, None)
                }
                Err(e) => {
                    let code = e.code as c_int;
                    first.get_or_insert((n, e));
                    (code, None)
                }
            };
            done += usize::from(status >= 0);
            let out = outs.place(n);
            // SAFETY: one of `count` elements; the first version of the struct had both fields.
            unsafe {
                (&raw mut (*out).status).write(status);
                (&raw mut (*out).id).write(id.unwrap_or(0));
            }
        }
        if let Some((n, e)) = first {
            let text = if count == 1 { e.text } else { format!("outs[{n}]: {}", e.text) };
            remember(&Error { text, ..e });
        }
        Ok(crate::convert::count(done))
    })
}

/// Sends a request to a member and blocks until it replies.
///
/// \param timeout_ms the reply timeout; must not be 0. -1 blocks until the member replies, dies or leaves.
/// \param reply receives the reply. Release it with bruit_message_unref(). May be NULL.
/// \return BRUIT_OK, the errors of bruit_node_send(), or:
///         - BRUIT_E_TIMEOUT: no reply arrived in time. The member may still have processed the request.
///         - BRUIT_E_NO_HANDLER: the member has no handler for the topic.
///         - BRUIT_E_NO_REPLY: the handler did not reply.
///         - BRUIT_E_REMOTE, or any code that the handler passed to bruit_message_fail(). bruit_last_error() returns
///           its message.
///         - BRUIT_E_LIMIT: the option "max_requests" has been reached.
///         - BRUIT_E_CANCELED: the node stopped during the call.
///         - BRUIT_E_DEADLOCK: one of this node's callbacks sent a request to the node itself.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_request(
    node: *mut bruit_node,
    member: *const c_char,
    topic: *const c_char,
    data: *const c_void,
    len: usize,
    timeout_ms: c_int,
    reply: *mut *mut bruit_message,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or strings, NULL or `len` bytes, NULL or valid, as the caller promises.
        let (member, topic, data) = unsafe { (text("member", member)?, topic_of(topic)?, bytes("data", data, len)?) };
        let answer = node.request(member, topic, data, wait(timeout_ms)?)?;
        if !reply.is_null() {
            // SAFETY: valid, as the caller promises.
            unsafe { reply.write(ShownMessage::reply(member, answer).keep()) };
        }
        Ok(0)
    })
}

/// Sends a request asynchronously and passes the reply to a callback.
///
/// \param out the recipient, payload and timeout. A `tag` causes BRUIT_E_INVALID. `status` and `id` are untouched.
/// \param callback required.
/// \param user, free_fn as for bruit_node_on_event().
/// \param id receives an ID for bruit_node_cancel(). May be NULL.
/// \return BRUIT_OK, the errors of bruit_node_send(), or BRUIT_E_LIMIT if the option "max_requests" has been
///         reached.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_request_start(
    node: *mut bruit_node,
    out: *const bruit_out,
    callback: bruit_reply_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    id: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or an element with strings and bytes, NULL or valid, as the caller promises.
        let (out, id) = unsafe { (filled("out", out)?, Out::optional(id)) };
        let callback = function(callback)?;
        // SAFETY: as above.
        let Parcel { to, body, .. } = unsafe { parcel(&out, &[]) }?;
        let To::Member(member) = to else {
            return Err(invalid("member is NULL: expected the name of the request's recipient"));
        };
        let timeout = match wait(out.timeout_ms)? {
            Wait::Now => {
                return Err(invalid("timeout_ms is 0: expected a positive reply timeout, or -1 for none"));
            }
            Wait::For(time) => Some(time),
            Wait::Forever => None::<Duration>,
        };
        let name = member.to_string();
        let number = User::offer(user, free_fn, |user| {
            let deliver = move |answer: Result<Body>| {
                let _theirs = Running::a_callback();
                match answer {
                    Ok(body) => {
                        let mut held = ShownMessage::reply(&name, body);
                        let shown = held.show();
                        // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                        unsafe { callback(0, shown, c"".as_ptr(), user.data()) };
                    }
                    Err(e) => {
                        let words: CString = c_string(&e.text);
                        // SAFETY: as above.
                        unsafe { callback(e.code as c_int, ptr::null(), words.as_ptr(), user.data()) };
                    }
                }
            };
            node.request_start(member, body.topic(), body.data(), timeout, Box::new(deliver))
        })?;
        id.put(number);
        Ok(0)
    })
}

/// Cancels a call to bruit_node_request_start() or bruit_node_query_start(). Its callback receives BRUIT_E_CANCELED.
///
/// \return BRUIT_OK, or BRUIT_E_NOT_FOUND if it has already finished.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_cancel(node: *mut bruit_node, id: u64) -> c_int {
    guard(|| node_of(node)?.cancel(id).map(|()| 0))
}

/// Subscribes to a topic. Every matching callback receives each message, in subscription order. If none matches, a
/// request fails with BRUIT_E_NO_HANDLER and any other message is dropped.
///
/// \param topic NULL selects the default topic, "". "*" matches every topic.
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_message(
    node: *mut bruit_node,
    topic: *const c_char,
    callback: bruit_message_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    // SAFETY: NULL or a string, NULL or valid, as the caller promises.
    unsafe {
        subscribe(node, topic, callback, user, free_fn, subscription, |node, topic, callback, user| {
            // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
            let deliver = move |message: &Message| show(message, |shown| callback(shown, user.data()));
            node.on_message(topic, Box::new(deliver))
        })
    }
}

/// Like bruit_node_on_message(), with flags.
///
/// With BRUIT_HISTORY, the callback first receives the topic's broadcasts that the cluster still retains, including
/// those from before this node started, and then new ones, each once and in order. A node that has just joined holds
/// back new broadcasts while it fetches the history. Direct messages are not delayed.
///
/// \param flags 0 or BRUIT_HISTORY.
/// \return as for bruit_node_on_message().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_message_with(
    node: *mut bruit_node,
    topic: *const c_char,
    flags: u32,
    callback: bruit_message_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    // SAFETY: NULL or a string, NULL or valid, as the caller promises.
    unsafe {
        subscribe(node, topic, callback, user, free_fn, subscription, |node, topic, callback, user| {
            check_flags!(flags, BRUIT_HISTORY)?;
            // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
            let deliver = Box::new(move |message: &Message| show(message, |shown| callback(shown, user.data())));
            match flags & BRUIT_HISTORY != 0 {
                true => node.on_message_with_history(topic, deliver),
                false => node.on_message(topic, deliver),
            }
        })
    }
}

/// Lists a topic's broadcasts that this node retains for other members, including its own, oldest first. The options
/// "broadcast_keep" and "broadcast_window" control retention.
///
/// \param topic NULL selects the default topic, "". "*" matches every topic.
/// \param out receives the most recent `cap` messages. Release each with bruit_message_unref(). May be NULL if `cap`
///         is 0.
/// \return the number retained, which may exceed `cap`, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_kept(
    node: *mut bruit_node,
    topic: *const c_char,
    out: *mut *mut bruit_message,
    cap: usize,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or `cap` places, as the caller promises; they are only written.
        let topic = unsafe { array("out", out.cast_const(), cap).and(topic_of(topic)) }?;
        let kept = node.kept(topic)?;
        let (all, first) = (kept.len(), kept.len().saturating_sub(cap));
        for (n, message) in kept.into_iter().skip(first).enumerate() {
            // SAFETY: `n` is one of `cap` places.
            unsafe { out.add(n).write(ShownMessage::message(message).keep()) };
        }
        Ok(count(all))
    })
}

/// Registers a validator for other members' broadcasts. This node neither delivers nor forwards a broadcast that a
/// validator rejects. If several validators match, all must accept.
///
/// If there is no verdict within the option "validation_timeout", this node announces the broadcast to its
/// neighbours but sends it only on request. bruit_node_unsubscribe() accepts any broadcasts that are still pending.
///
/// \param topic NULL selects the default topic, "". "*" matches every topic.
/// \param callback required. It runs on the same thread as other callbacks.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_validate(
    node: *mut bruit_node,
    topic: *const c_char,
    callback: bruit_validate_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    // SAFETY: NULL or a string, NULL or valid, as the caller promises.
    unsafe {
        subscribe(node, topic, callback, user, free_fn, subscription, |node, topic, callback, user| {
            let validate = move |message: &Message| {
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                let verdict = show(message, |shown| callback(shown, user.data()));
                if verdict == BRUIT_VALIDATE_HERE {
                    message.keep_here();
                }
                if verdict > 0 { Verdict::Accept } else { Verdict::Reject }
            };
            node.on_validate(topic, Box::new(validate))
        })
    }
}

/// Receives messages without a callback, in either dispatch mode. The first call subscribes to every topic, so call
/// it once before bruit_node_start() to miss nothing. Callbacks still receive the same messages.
///
/// \param out receives up to `cap` messages. Release each with bruit_message_unref().
/// \param timeout_ms how long to wait for the first message. 0 polls; -1 blocks indefinitely.
/// \return the number of messages, or:
///         - 0: the timeout expired, bruit_node_wakeup() was called, or a signal handler ran on this thread.
///         - BRUIT_E_STATE: the node is stopped with no messages left.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_recv(
    node: *mut bruit_node,
    out: *mut *mut bruit_message,
    cap: usize,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let handle = handle_of(node)?;
        // SAFETY: NULL or `cap` places, as the caller promises; they are only written.
        unsafe { array("out", out.cast_const(), cap) }?;
        let wait = wait(timeout_ms)?;
        let queue = handle.pulled()?;
        if wait != Wait::Now && queue.is_empty() {
            queue.wait(wait);
        }
        let mut taken = 0;
        while taken < cap
            && let Some(message) = queue.try_next()
        {
            // SAFETY: `taken` is one of `cap` places.
            unsafe { out.add(taken).write(ShownMessage::message(message).keep()) };
            taken += 1;
        }
        if taken == 0 && queue.is_closed() {
            return Err(Error::new(Code::State, "the node is stopped"));
        }
        Ok(count(taken))
    })
}

/// Retains a message beyond its callback without copying the payload. The message may outlive the node, and counts
/// against the option "inbox_bytes" until you release it with bruit_message_unref().
///
/// \return the pointer to use from now on, or NULL if `message` is NULL. It differs from the pointer that the
///         callback received, which becomes invalid when the callback returns.
#[must_use]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_message_ref(message: *const bruit_message) -> *mut bruit_message {
    if message.is_null() {
        return ptr::null_mut();
    }
    // SAFETY: the caller promises that it is one of ours and valid: then it is the first field of a `ShownMessage`.
    let held = unsafe { &*message.cast::<ShownMessage>() };
    if held.refs.load(Ordering::Acquire) == ON_THE_STACK {
        return held.again().keep();
    }
    held.refs.fetch_add(1, Ordering::AcqRel);
    message.cast_mut()
}

/// Releases a message from bruit_message_ref(), bruit_node_request(), bruit_node_recv() or bruit_node_kept().
/// Releasing the last reference to an unanswered request fails it with BRUIT_E_NO_REPLY. NULL is a no-op. Releasing
/// more references than you hold is undefined behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_message_unref(message: *mut bruit_message) {
    guard(|| {
        if message.is_null() {
            return Ok(0);
        }
        let held = message.cast::<ShownMessage>();
        // SAFETY: one of ours and valid, as the caller promises. The last reference frees it.
        unsafe {
            if (*held).refs.fetch_sub(1, Ordering::AcqRel) == 1 {
                drop(Box::from_raw(held));
            }
        }
        Ok(0)
    });
}

/// Gets a message's last hop: the member that forwarded a broadcast to this node, or the sender of any other
/// message.
///
/// \param buf, cap, len a string buffer for the name, which is "" for this node or for a member that is no longer
///         listed.
/// \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_STATE if the message is a reply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_message_through(
    message: *const bruit_message,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or one of ours, as the caller promises.
        let through = unsafe { message_of(message) }?.through();
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(through.as_deref().unwrap_or(""), buf, cap, len) }
    })
}

/// Replies to a request, either in its callback or later from any thread. If the message is released unanswered, the
/// requester immediately gets BRUIT_E_NO_REPLY.
///
/// \return BRUIT_OK, or:
///         - BRUIT_E_STATE: the message is not a request, or was already answered.
///         - BRUIT_E_UNREACHABLE: the requester is gone.
///         - BRUIT_E_TOO_BIG, BRUIT_E_BUSY: as for bruit_node_send(). You can retry.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_message_reply(message: *const bruit_message, data: *const c_void, len: usize) -> c_int {
    guard(|| {
        // SAFETY: NULL or one of ours, NULL or `len` bytes, as the caller promises.
        let (message, data) = unsafe { (message_of(message)?, bytes("data", data, len)?) };
        message.reply(data).map(|()| 0)
    })
}

/// Replies to a request with an error.
///
/// \param code what the requester's bruit_node_request() returns, usually BRUIT_E_REMOTE. Codes that would seem to
///         describe the requester's own node or handles (BRUIT_E_HANDLE, _STATE, _DEADLOCK, _FORKED, _BUFFER,
///         _FAILED, _PANIC) arrive as BRUIT_E_REMOTE.
/// \param words the message that the requester's bruit_last_error() returns. May be NULL.
/// \return as for bruit_message_reply(), or BRUIT_E_INVALID if `code` is not an error code.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_message_fail(message: *const bruit_message, code: c_int, words: *const c_char) -> c_int {
    guard(|| {
        // SAFETY: NULL or one of ours, NULL or a string, as the caller promises.
        let (message, (code, words)) = unsafe { (message_of(message)?, error_of(code, words)?) };
        message.fail(code, words).map(|()| 0)
    })
}

/// The common part of all bruit_node_on_*() functions that take a topic. `register` gives the callback and its data to
/// the node.
///
/// # Safety
/// `topic` is NULL or a text, `subscription` NULL or valid.
pub(crate) unsafe fn subscribe<F>(
    node: *mut bruit_node,
    topic: *const c_char,
    callback: Option<F>,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
    register: impl FnOnce(&Node, &str, F, User) -> Result<u64>,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: as promised.
        let (topic, subscription) = unsafe { (topic_of(topic)?, Out::optional(subscription)) };
        let callback = function(callback)?;
        let id = User::offer(user, free_fn, |user| register(&node, topic, callback, user))?;
        subscription.put(id);
        Ok(0)
    })
}

/// An error to send to a peer. If `words` is NULL, the message is the code's description.
pub(crate) unsafe fn error_of<'a>(code: c_int, words: *const c_char) -> Result<(Code, &'a str)> {
    let code =
        Code::from_number(code.into()).ok_or_else(|| invalid(format!("code is {code}: expected one of BRUIT_E_*")))?;
    // SAFETY: NULL or a string, as the caller promises.
    let words = if words.is_null() { code.describe() } else { unsafe { text("words", words) }? };
    Ok((code, words))
}

pub(crate) unsafe fn topic_of<'a>(topic: *const c_char) -> Result<&'a str> {
    // SAFETY: NULL or a string, as the caller promises.
    if topic.is_null() { Ok("") } else { unsafe { text("topic", topic) } }
}

fn patience(flags: u32) -> Wait {
    if flags & BRUIT_WAIT != 0 { Wait::Forever } else { Wait::Now }
}

pub(crate) fn to_all(flags: u32) -> ToAll {
    ToAll { loopback: flags & BRUIT_LOOPBACK != 0, ordered: flags & BRUIT_ORDERED != 0 }
}

fn sending(flags: u32) -> Sending {
    match (flags & BRUIT_RECEIPT != 0, flags & BRUIT_RELIABLE != 0) {
        (true, _) => Sending::Receipt,
        (false, true) => Sending::Reliable,
        (false, false) => Sending::BestEffort,
    }
}

/// # Safety
/// `out.members` is NULL or points to `member_count` strings that are not modified meanwhile.
unsafe fn list(out: &bruit_out) -> Result<Vec<&str>> {
    // SAFETY: as promised.
    unsafe { texts("members", out.members, out.member_count) }
}

/// # Safety
/// The arrays of `out` are NULL or hold `member_count` elements. `each` may be longer, because a caller cannot know
/// how many members match a tag.
unsafe fn put_each(out: &bruit_out, each: &[Each]) {
    for (n, Each { result, .. }) in each.iter().enumerate().take(out.member_count) {
        // SAFETY: as promised.
        unsafe {
            if !out.statuses.is_null() {
                out.statuses.add(n).write(result.as_ref().map_or_else(|e| e.code as c_int, |_| 0));
            }
            if !out.ids.is_null() {
                out.ids.add(n).write(result.as_ref().ok().copied().flatten().unwrap_or(0));
            }
        }
    }
}

/// # Safety
/// The pointers in `out` are NULL or point to strings and bytes that are not modified during `'a`.
unsafe fn parcel<'a>(out: &'a bruit_out, list: &'a [&'a str]) -> Result<Parcel<'a>> {
    // SAFETY: as promised.
    let (topic, data) = unsafe { (topic_of(out.topic)?, bytes("data", out.data, out.len)?) };
    // SAFETY: as promised.
    let to = match (out.member.is_null(), out.tag.is_null(), out.member_count) {
        (false, true, 0) => To::Member(unsafe { text("member", out.member) }?),
        (true, false, 0) => To::Holders(unsafe { text("tag", out.tag) }?),
        (true, true, 1..) => To::Members(list),
        _ => {
            return Err(invalid("bruit_out needs exactly one kind of recipient: expected member, tag or members"));
        }
    };
    check_flags!(out.flags, BRUIT_RELIABLE | BRUIT_RECEIPT)?;
    Ok(Parcel { to, body: Body::new(topic, data)?, how: sending(out.flags) })
}

/// # Safety
/// NULL, or one of ours and valid.
unsafe fn message_of<'a>(message: *const bruit_message) -> Result<&'a Message> {
    if message.is_null() {
        return Err(invalid("message is NULL: expected a message from a callback or bruit_message_ref()"));
    }
    // SAFETY: as promised, and then the first field of a `ShownMessage`.
    match unsafe { &(*message.cast::<ShownMessage>()).content } {
        Content::Message(message) => Ok(message),
        Content::Reply(_) => Err(Error::new(Code::State, "the message is a reply: expected a request")),
    }
}

/// The reference count of a message that lives on the stack during a callback.
const ON_THE_STACK: usize = 0;

/// A message's C representation, and the storage behind its pointers.
#[repr(C)]
pub(crate) struct ShownMessage {
    /// Must be first, so that a pointer to it is a pointer to the whole struct.
    shown: bruit_message,
    refs: AtomicUsize,
    content: Content,
    sender: [MaybeUninit<u8>; NAME_MAX + 1],
    topic: [MaybeUninit<u8>; TOPIC_MAX + 1],
}

enum Content {
    Message(Message),
    Reply(Body),
}

const _: () = assert!(BRUIT_TOPIC_MAX == TOPIC_MAX);

impl ShownMessage {
    fn message(message: Message) -> ShownMessage {
        let flags = match message.manner() {
            Manner::BestEffort => 0,
            Manner::Broadcast { .. } => BRUIT_MESSAGE_BROADCAST,
            Manner::Reliable => BRUIT_MESSAGE_RELIABLE,
            Manner::Request { .. } => BRUIT_MESSAGE_RELIABLE | BRUIT_MESSAGE_REQUEST,
            Manner::Query(_) => BRUIT_MESSAGE_REQUEST | BRUIT_MESSAGE_QUERY,
        };
        let (epoch, sender) = (message.epoch().0, message.sender().clone());
        let (number, (sent, received)) = (message.number(), message.times());
        let mut held = ShownMessage::new(flags, &sender, epoch, Content::Message(message));
        (held.shown.number, held.shown.sent_ms, held.shown.received_ms) = (number, sent, received);
        held
    }

    pub(crate) fn reply(from: &str, body: Body) -> ShownMessage {
        ShownMessage::new(BRUIT_MESSAGE_RELIABLE, from, 0, Content::Reply(body))
    }

    fn new(flags: u32, from: &str, epoch: u64, content: Content) -> ShownMessage {
        let shown = bruit_message {
            size: size_of::<bruit_message>() as u32,
            flags,
            sender: ptr::null(),
            epoch,
            topic: ptr::null(),
            data: ptr::null(),
            len: 0,
            number: 0,
            sent_ms: 0,
            received_ms: 0,
        };
        let (sender, topic) = ([MaybeUninit::uninit(); NAME_MAX + 1], [MaybeUninit::uninit(); TOPIC_MAX + 1]);
        let mut held = ShownMessage { shown, refs: AtomicUsize::new(ON_THE_STACK), content, sender, topic };
        put(&mut held.sender, from);
        held
    }

    /// Sets the pointers. The value must not move afterwards.
    pub(crate) fn show(&mut self) -> *const bruit_message {
        let body = match &self.content {
            Content::Message(message) => message.body(),
            Content::Reply(body) => body,
        };
        put(&mut self.topic, body.topic());
        let data = body.data();
        self.shown.sender = self.sender.as_ptr().cast();
        self.shown.topic = self.topic.as_ptr().cast();
        self.shown.data = data.as_ptr().cast();
        self.shown.len = data.len();
        ptr::from_ref(self).cast()
    }

    fn keep(self) -> *mut bruit_message {
        let mut held = Box::new(self);
        *held.refs.get_mut() = 1;
        held.show();
        Box::into_raw(held).cast()
    }

    fn again(&self) -> ShownMessage {
        let content = match &self.content {
            Content::Message(message) => Content::Message(message.clone()),
            Content::Reply(body) => Content::Reply(body.clone()),
        };
        let mut held = ShownMessage::new(self.shown.flags, "", self.shown.epoch, content);
        let bruit_message { number, sent_ms, received_ms, .. } = self.shown;
        (held.shown.number, held.shown.sent_ms, held.shown.received_ms) = (number, sent_ms, received_ms);
        held.sender = self.sender;
        held
    }
}

/// Lends a message to C for one call.
fn show<T>(message: &Message, call: impl FnOnce(*const bruit_message) -> T) -> T {
    let mut held = ShownMessage::message(message.clone());
    let shown = held.show();
    let _theirs = Running::a_callback();
    call(shown)
}

/// A NUL-terminated copy. Names and topics never contain a NUL.
fn put<const N: usize>(place: &mut [MaybeUninit<u8>; N], text: &str) {
    let (copy, end) = place.split_at_mut(text.len());
    for (to, from) in copy.iter_mut().zip(text.bytes()) {
        to.write(from);
    }
    end[0].write(0);
}
