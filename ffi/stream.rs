//! Bidirectional byte streams between two members.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;
use std::sync::Arc;
use std::time::Instant;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{Stream, Wait};
use bruit_os::descriptors::CDescriptor as bruit_fd;

use crate::callback::bruit_free_fn;
use crate::convert::{Out, array, bytes, check_flags, count, invalid, put_text, text, wait};
use crate::error::{Running, guard, guard_fd};
use crate::handle::Slab;
use crate::message::{error_of, subscribe, topic_of};
use crate::node::{bruit_node, node_of};

/// bruit_node_open_stream(): compress data on the wire in both directions, whenever that makes it smaller.
pub const BRUIT_COMPRESS: u32 = 32;

/// bruit_stream_fd(): a descriptor that is readable when bruit_stream_read() would not block.
pub const BRUIT_STREAM_READ: c_int = 0;
/// bruit_stream_fd(): a descriptor that is readable (not writable) when bruit_stream_write() would not block.
pub const BRUIT_STREAM_WRITE: c_int = 1;

/// A handle to a bidirectional byte stream between two members. One thread may read while another writes. The handle
/// may outlive its node, which ends the stream.
pub struct bruit_stream;

/// Receives an incoming stream. You own it and must call bruit_stream_close(), either in the callback or later on
/// any thread. The rules of bruit_event_fn apply. Reading the stream to its end here delays all other callbacks.
pub type bruit_stream_fn = Option<unsafe extern "C" fn(stream: *mut bruit_stream, user: *mut c_void)>;

/// Opens a stream to a member, or to this node itself, without blocking. If the member has no handler for the topic,
/// reads and writes return BRUIT_E_NO_HANDLER.
///
/// \param topic at most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
/// \param flags 0 or BRUIT_COMPRESS.
/// \param stream receives the stream. Close it with bruit_stream_close().
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: no such member.
///         - BRUIT_E_UNREACHABLE: the member is dead or has left.
///         - BRUIT_E_LIMIT: the option "max_streams" or "max_member_streams" has been reached.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_open_stream(
    node: *mut bruit_node,
    member: *const c_char,
    topic: *const c_char,
    flags: u32,
    stream: *mut *mut bruit_stream,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or strings, NULL or valid, as the caller promises.
        let (member, topic, out) = unsafe { (text("member", member)?, topic_of(topic)?, Out::new("stream", stream)?) };
        check_flags!(flags, BRUIT_COMPRESS)?;
        let opened = node.open_stream(member, topic, flags & BRUIT_COMPRESS != 0)?;
        out.put(token(opened)?);
        Ok(0)
    })
}

/// Accepts incoming streams on a topic. The first matching callback gets each stream. If none matches, the opener
/// gets BRUIT_E_NO_HANDLER.
///
/// \param topic NULL selects the default topic, "". "*" matches every topic.
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_stream(
    node: *mut bruit_node,
    topic: *const c_char,
    callback: bruit_stream_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    // SAFETY: NULL or a string, NULL or valid, as the caller promises.
    unsafe {
        subscribe(node, topic, callback, user, free_fn, subscription, |node, topic, callback, user| {
            let take = move |stream: Stream| {
                let stream = Arc::new(stream);
                let token = match STREAMS.insert(stream.clone()) {
                    Ok(token) => ptr::without_provenance_mut(token),
                    // No application will read the stream. The error keeps the other end from mistaking it for an empty
                    // stream.
                    Err(error) => return stream.fail(error.code, &error.text),
                };
                // From here on only the handle owns the stream.
                drop(stream);
                let _theirs = Running::a_callback();
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                callback(token, user.data());
            };
            node.on_stream(topic, Box::new(take))
        })
    }
}

/// Reads between 1 and `cap` bytes. If the stream has failed, you get the data that arrived before you get the
/// error.
///
/// \param timeout_ms how long to wait for data. 0 polls; -1 blocks indefinitely.
/// \return the number of bytes read, 0 at end of stream, or:
///         - BRUIT_E_BUSY: no data is available, and `timeout_ms` is 0.
///         - BRUIT_E_TIMEOUT: no data arrived in time.
///         - BRUIT_E_STATE: this side closed the stream during the call.
///         - BRUIT_E_UNREACHABLE: the member is dead or has left.
///         - BRUIT_E_NO_HANDLER: the member has no handler for the topic.
///         - BRUIT_E_LIMIT: the member has too many streams.
///         - BRUIT_E_CANCELED: this node was stopped.
///         - BRUIT_E_REMOTE, or any code that the member passed to bruit_stream_fail().
///         - BRUIT_E_CORRUPT: compressed data was corrupt.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stream_read(
    stream: *mut bruit_stream,
    buf: *mut c_void,
    cap: usize,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let stream = stream_of(stream)?;
        let cap = cap.min(c_int::MAX as usize);
        // SAFETY: NULL or `cap` bytes, as the caller promises; nothing of them is read.
        unsafe { array("buf", buf.cast_const().cast::<u8>(), cap) }?;
        let wait = wait(timeout_ms)?;
        if cap == 0 {
            return Ok(0);
        }
        // SAFETY: as above. The caller allows writes to these bytes. Uninitialised bytes are fine, because bytes may
        // have any value.
        let buf = unsafe { std::slice::from_raw_parts_mut(buf.cast::<u8>(), cap) };
        stream.read(buf, wait).map(count)
    })
}

/// Writes between 1 and `len` bytes, as many as fit. The data is copied before the call returns.
///
/// \param timeout_ms how long to wait for buffer space. 0 does not block; -1 blocks indefinitely.
/// \return the number of bytes written, an error that ends the stream as for bruit_stream_read(), or:
///         - BRUIT_E_BUSY: the buffer is full, and `timeout_ms` is 0.
///         - BRUIT_E_TIMEOUT: the buffer stayed full.
///         - BRUIT_E_STATE: this side shut down or closed the stream.
///         - BRUIT_E_CANCELED: the peer closed the stream.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stream_write(
    stream: *mut bruit_stream,
    data: *const c_void,
    len: usize,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let stream = stream_of(stream)?;
        // SAFETY: NULL or `len` bytes, as the caller promises.
        let data = unsafe { bytes("data", data, len.min(c_int::MAX as usize)) }?;
        stream.write(data, wait(timeout_ms)?).map(count)
    })
}

/// Writes a length-prefixed message for bruit_stream_read_message(), blocking until all of it is buffered. The
/// framing is a 4-byte little-endian length followed by the data.
///
/// \param timeout_ms how long to wait for buffer space. 0 does not block; -1 blocks indefinitely.
/// \return BRUIT_OK, the errors of bruit_stream_write(), or:
///         - BRUIT_E_BUSY (`timeout_ms` is 0), BRUIT_E_TIMEOUT: the message may be partly written. Call again with
///           the same message to resume.
///         - BRUIT_E_STATE: a different message is partly written, or this side shut down or closed the stream.
///         - BRUIT_E_TOO_BIG: the message is 4 GiB or larger.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stream_write_message(
    stream: *mut bruit_stream,
    data: *const c_void,
    len: usize,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let stream = stream_of(stream)?;
        // SAFETY: NULL or `len` bytes, as the caller promises.
        let data = unsafe { bytes("data", data, len) }?;
        stream.write_message(data, wait(timeout_ms)?).map(|()| 0)
    })
}

/// Reads one whole message written by bruit_stream_write_message().
///
/// \param buf receives the message. May be NULL if `cap` is 0.
/// \param cap the size of the largest message to accept.
/// \param timeout_ms how long to wait for the message. 0 polls; -1 blocks indefinitely.
/// \param len receives the message's length, even on BRUIT_E_BUFFER. May be NULL.
/// \return 1 for a message, 0 at end of stream, the errors of bruit_stream_read(), or:
///         - BRUIT_E_BUFFER: the message exceeds `cap`. You can still read it with a larger buffer.
///         - BRUIT_E_BUSY (`timeout_ms` is 0), BRUIT_E_TIMEOUT: the next call resumes the same message.
///         - BRUIT_E_CORRUPT: the stream ended in the middle of a message.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stream_read_message(
    stream: *mut bruit_stream,
    buf: *mut c_void,
    cap: usize,
    timeout_ms: c_int,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let stream = stream_of(stream)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises; nothing of them is read.
        let len = unsafe { array("buf", buf.cast_const().cast::<u8>(), cap).map(|_| Out::optional(len)) }?;
        let wait = wait(timeout_ms)?;
        let begun = Instant::now();
        let Some(size) = stream.next_message_len(wait)? else { return Ok(0) };
        len.put(size);
        if size > cap {
            return Err(Error::new(Code::Buffer, format!("cap is {cap}, but the next message has {size} bytes")));
        }
        let left = match wait {
            Wait::For(time) => Wait::For(time.saturating_sub(begun.elapsed())),
            other => other,
        };
        let Some(message) = stream.read_message(cap, left)? else { return Ok(0) };
        // SAFETY: `buf` has `cap` bytes, and our message does not lie in it.
        unsafe { buf.cast::<u8>().copy_from_nonoverlapping(message.as_ptr(), message.len()) };
        Ok(1)
    })
}

/// Returns a file descriptor for poll(), epoll or an event loop. For both directions, wait until it is readable.
/// Never read or close it; it closes with the stream.
///
/// \param which BRUIT_STREAM_READ or BRUIT_STREAM_WRITE.
/// \return the descriptor, or BRUIT_E_IO if the process is out of descriptors.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_stream_fd(stream: *const bruit_stream, which: c_int) -> bruit_fd {
    guard_fd(|| {
        let stream = stream_of(stream)?;
        match which {
            BRUIT_STREAM_READ => stream.read_fd(),
            BRUIT_STREAM_WRITE => stream.write_fd(),
            _ => Err(invalid(format!("which is {which}: expected BRUIT_STREAM_READ or BRUIT_STREAM_WRITE"))),
        }
    })
}

/// Gets the name of the member at the other end.
///
/// \param buf, cap, len a string buffer for the name.
/// \return BRUIT_OK or BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stream_peer(
    stream: *const bruit_stream,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let stream = stream_of(stream)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(stream.peer(), buf, cap, len) }
    })
}

/// Gets the stream's topic.
///
/// \param buf, cap, len a string buffer for the topic. BRUIT_TOPIC_MAX + 1 bytes always suffice.
/// \return BRUIT_OK or BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stream_topic(
    stream: *const bruit_stream,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let stream = stream_of(stream)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(stream.topic(), buf, cap, len) }
    })
}

/// Half-closes the stream. The peer can read everything written so far, and can keep writing.
///
/// \return BRUIT_OK.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_stream_shutdown(stream: *mut bruit_stream) -> c_int {
    guard(|| stream_of(stream)?.shutdown().map(|()| 0))
}

/// Closes both directions and frees the handle. The peer can read everything written so far, and its writes return
/// BRUIT_E_CANCELED. A read or write blocked on another thread returns BRUIT_E_STATE. This never blocks and is safe
/// in callbacks.
///
/// \return BRUIT_OK or BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_stream_close(stream: *mut bruit_stream) -> c_int {
    crate::teardown::Teardown::of(stream).run(|call| {
        // A thread that waits in the stream has its own reference.
        STREAMS.remove(call.handle)?.close();
        Ok(())
    })
}

/// Aborts both directions with an error, to signal that the data is incomplete. The peer reads the data that has
/// arrived and then gets the error; its writes fail immediately. Local reads and writes return BRUIT_E_STATE, and
/// you must still call bruit_stream_close(). This has no effect on a stream that has ended. It never blocks and is
/// safe in callbacks.
///
/// \param code what the peer's bruit_stream_read() returns, usually BRUIT_E_REMOTE. BRUIT_E_BUSY and BRUIT_E_TIMEOUT
///         arrive as BRUIT_E_REMOTE.
/// \param words the message that the peer's bruit_last_error() returns, truncated to 1,024 bytes. May be NULL.
/// \return BRUIT_OK, or BRUIT_E_INVALID if `code` is not an error code.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stream_fail(stream: *mut bruit_stream, code: c_int, words: *const c_char) -> c_int {
    guard(|| {
        let stream = stream_of(stream)?;
        // SAFETY: NULL or a string, as the caller promises.
        let (code, words) = unsafe { error_of(code, words) }?;
        stream.fail(code, words);
        Ok(0)
    })
}

static STREAMS: Slab<Stream> = Slab::new(4, "stream", "bruit_node_open_stream() or a bruit_stream_fn");

fn token(stream: Stream) -> Result<*mut bruit_stream> {
    STREAMS.insert(Arc::new(stream)).map(ptr::without_provenance_mut)
}

fn stream_of(stream: *const bruit_stream) -> Result<Arc<Stream>> {
    STREAMS.get(stream.addr())
}
