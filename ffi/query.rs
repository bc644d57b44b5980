//! Queries: scatter-gather requests to all members or a subset.

use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr;

use bruit_core::engine::Question;
use bruit_core::error::Result;
use bruit_core::runtime::{Progress, Wait};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, bytes, c_string, check_flags, function, invalid, texts, wait};
use crate::error::{Running, bruit_strerror, guard};
use crate::message::{BRUIT_LOOPBACK, ShownMessage, bruit_message, topic_of};
use crate::node::{bruit_node, node_of};
use crate::sized_structs::{Filled, filled, up_to};

/// bruit_query.flags: every member acknowledges the query with BRUIT_ANSWER_HEARD, whether or not it answers.
pub const BRUIT_ACKS: u32 = 32;

/// bruit_answer.kind: a member's answer or error.
pub const BRUIT_ANSWER_REPLY: u32 = 1;
/// A member's acknowledgement, with BRUIT_ACKS.
pub const BRUIT_ANSWER_HEARD: u32 = 2;
/// The query has ended. This is the last call of the callback.
pub const BRUIT_ANSWER_END: u32 = 3;

/// A query to all other members or a subset. Zero-initialize it and set `size` before you fill it in.
#[repr(C)]
pub struct bruit_query {
    /// sizeof(bruit_query).
    pub size: u32,
    /// Any of BRUIT_ACKS and BRUIT_LOOPBACK.
    pub flags: u32,
    /// At most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
    pub topic: *const c_char,
    /// The payload.
    pub data: *const c_void,
    /// The length of `data` in bytes.
    pub len: usize,
    /// The names of the members to query. If empty, all members.
    pub names: *const *const c_char,
    /// The number of strings in `names`.
    pub name_count: usize,
    /// Query only members that match all of these filters, each "key" or "key=value".
    pub tags: *const *const c_char,
    /// The number of strings in `tags`.
    pub tag_count: usize,
    /// How long to collect answers. 0 selects a default for the cluster's size (option "query_timeout_mult").
    pub timeout_ms: c_int,
    /// The number of other members, 0 to 8, that relay a copy of each answer. This helps with one-way packet loss.
    pub relay: u32,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_query {
    const NAME: &'static str = "bruit_query";
    const LEAST: usize = up_to!(bruit_query, relay);
}

/// One result of a query. It is valid only during its callback.
#[repr(C)]
pub struct bruit_answer {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// One of BRUIT_ANSWER_*.
    pub kind: u32,
    /// The responder's name; "" for BRUIT_ANSWER_END.
    pub sender: *const c_char,
    /// The answer, or NULL if there is none. Retain it with bruit_message_ref().
    pub reply: *const bruit_message,
    /// BRUIT_OK or an error. For BRUIT_ANSWER_REPLY, what bruit_node_request() would return. For BRUIT_ANSWER_END,
    /// BRUIT_E_TIMEOUT if some members did not answer in time, or BRUIT_E_CANCELED.
    pub status: c_int,
    /// Reserved; always 0.
    pub reserved: u32,
    /// A description of `status`, or "".
    pub text: *const c_char,
    /// BRUIT_ANSWER_END: the number of members queried, as far as this node knew them.
    pub asked: usize,
    /// BRUIT_ANSWER_END: the number that answered, including with an error.
    pub answered: usize,
    /// BRUIT_ANSWER_END: the number that acknowledged the query.
    pub heard: usize,
    /// BRUIT_ANSWER_END: the number that died or left before answering.
    pub gone: usize,
}

/// Receives each answer to a query, then BRUIT_ANSWER_END. The rules of bruit_event_fn apply.
///
/// If the node stops first, the callback is not called again, but `user` is still freed. The bruit_free_fn is
/// therefore the only reliable signal that a query has ended.
pub type bruit_query_fn = Option<unsafe extern "C" fn(answer: *const bruit_answer, user: *mut c_void)>;

/// Sends a query to all other members, or to those that match, and collects their answers asynchronously. Each
/// member receives it as a request with the flag BRUIT_MESSAGE_QUERY. The query ends when every queried member has
/// answered or is gone, or when it times out. On error, nothing is sent.
///
/// \param callback required.
/// \param user, free_fn as for bruit_node_on_event().
/// \param id receives an ID for bruit_node_cancel(). May be NULL.
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID: a name, tag or topic is malformed, or `relay` is too large.
///         - BRUIT_E_TOO_BIG: the payload exceeds the option "max_broadcast", or the names and tags exceed 16 KiB.
///         - BRUIT_E_LIMIT: the option "max_queries" has been reached.
///         - BRUIT_E_BUSY: as for bruit_node_broadcast().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_query_start(
    node: *mut bruit_node,
    query: *const bruit_query,
    callback: bruit_query_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    id: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or an element with strings and bytes, NULL or valid, as the caller promises.
        let (query, id) = unsafe { (filled("query", query)?, Out::optional(id)) };
        let callback = function(callback)?;
        // SAFETY: as above.
        let (names, tags) =
            unsafe { (texts("names", query.names, query.name_count)?, texts("tags", query.tags, query.tag_count)?) };
        // SAFETY: as above.
        let question = unsafe { question(&query, &names, &tags) }?;
        let number = User::offer(user, free_fn, |user| {
            let deliver = move |progress: Progress| {
                let _theirs = Running::a_callback();
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                show(&progress, |answer| unsafe { callback(answer, user.data()) });
            };
            node.query_start(&question, Box::new(deliver))
        })?;
        id.put(number);
        Ok(0)
    })
}

/// # Safety
/// The pointers in `query` are NULL or point to strings and bytes that are not modified during `'a`.
unsafe fn question<'a>(query: &'a bruit_query, names: &'a [&'a str], tags: &'a [&'a str]) -> Result<Question<'a>> {
    check_flags!(query.flags, BRUIT_ACKS | BRUIT_LOOPBACK)?;
    // SAFETY: as promised.
    let (topic, data) = unsafe { (topic_of(query.topic)?, bytes("data", query.data, query.len)?) };
    let timeout = match wait(query.timeout_ms)? {
        Wait::Now => None,
        Wait::For(time) => Some(time),
        Wait::Forever => {
            return Err(invalid(
                "timeout_ms is -1: expected a positive timeout, or 0 for the default, because a query must end",
            ));
        }
    };
    let (acks, loopback) = (query.flags & BRUIT_ACKS != 0, query.flags & BRUIT_LOOPBACK != 0);
    Ok(Question { topic, data, names, tags, timeout, relay: query.relay as usize, acks, loopback })
}

fn show(progress: &Progress, call: impl FnOnce(*const bruit_answer)) {
    let mut answer = bruit_answer {
        size: size_of::<bruit_answer>() as u32,
        kind: BRUIT_ANSWER_END,
        sender: c"".as_ptr(),
        reply: ptr::null(),
        status: 0,
        reserved: 0,
        text: c"".as_ptr(),
        asked: 0,
        answered: 0,
        heard: 0,
        gone: 0,
    };
    let (sender, words): (CString, CString);
    let mut held;
    match progress {
        Progress::Answer(reply) => {
            answer.kind = BRUIT_ANSWER_REPLY;
            sender = c_string(reply.sender());
            answer.sender = sender.as_ptr();
            match reply.result() {
                Ok(body) => {
                    held = ShownMessage::reply(reply.sender(), body.clone());
                    answer.reply = held.show();
                }
                Err(e) => {
                    words = c_string(&e.text);
                    (answer.status, answer.text) = (e.code as c_int, words.as_ptr());
                }
            }
        }
        Progress::Heard(by) => {
            answer.kind = BRUIT_ANSWER_HEARD;
            sender = c_string(by);
            answer.sender = sender.as_ptr();
        }
        Progress::End(gathered) => {
            answer.status = gathered.why.map_or(0, |code| code as c_int);
            answer.text = gathered.why.map_or(c"".as_ptr(), |code| bruit_strerror(code as c_int));
            (answer.asked, answer.answered) = (gathered.asked, gathered.answered);
            (answer.heard, answer.gone) = (gathered.heard, gathered.gone);
        }
    }
    call(&raw const answer);
}
