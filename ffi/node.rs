//! The node: its life, its identity, and the settings that can change while it runs.

use std::ffi::{c_char, c_int, c_void};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bruit_core::config::Dispatch;
use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{Adopt, Born, LogSink, MessageQueue, Node};
use bruit_core::view::Event;

use crate::config::{Settings, bruit_config, meta_value, settings_of};
use crate::convert::{Out, array, invalid, put_text, text, texts, wait};
use crate::error::{BRUIT_E_FORKED, BRUIT_E_HANDLE, BRUIT_E_STATE, BRUIT_OK, guard};
use crate::filled::{Filled, FilledArray, up_to};
use crate::handle::Slab;

/// bruit_node_state(): made, but not started.
pub const BRUIT_NODE_NEW: c_int = 0;
/// Started.
pub const BRUIT_NODE_RUNNING: c_int = 1;
/// The node is telling the other members that it leaves.
pub const BRUIT_NODE_LEAVING: c_int = 2;
/// The node has left, and sends nothing any more.
pub const BRUIT_NODE_LEFT: c_int = 3;
/// The node is stopped and cannot be started again.
pub const BRUIT_NODE_STOPPED: c_int = 4;
/// The node failed because of a bug in bruit. Free it.
pub const BRUIT_NODE_FAILED: c_int = 5;

/// A `timeout_ms` that waits for ever.
pub const BRUIT_FOREVER: c_int = -1;

/// One member of one cluster. All functions are thread-safe.
///
/// The pointer is a token, not an address. Calls with NULL, a freed node or garbage return BRUIT_E_HANDLE. In a child
/// process that was forked after bruit_node_start(), every call returns BRUIT_E_FORKED.
pub struct bruit_node;

/// A key and its value.
#[repr(C)]
pub struct bruit_kv {
    /** sizeof(bruit_kv), or 0, the same in all elements of an array. This struct never grows. */
    pub size: u32,
    /** 1 to 255 bytes of text without control characters and '='. */
    pub key: *const c_char,
    /** Any bytes; NULL deletes the key. */
    pub value: *const c_void,
    /** Bytes of `value`. Ignored if `value` is NULL. */
    pub len: usize,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_kv {
    const NAME: &'static str = "bruit_kv";
    const LEAST: usize = up_to!(bruit_kv, len);
    const DEFAULT_SIZE: usize = Self::LEAST;
}

/// Makes a node. It binds no socket and starts no thread, so the node survives daemon(), fork(), chroot() and setuid().
///
/// \param config is copied.
/// \param out receives the node. Free it with bruit_node_free() or bruit_node_release().
/// \return BRUIT_OK; BRUIT_E_INVALID, BRUIT_E_ADDRESS: options do not fit together, and bruit_last_error() names them;
///         BRUIT_E_TOO_BIG: all keys and values of the metadata together are larger than the option "meta_max";
///         BRUIT_E_AUTH: other machines can reach the address, but there is no key.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_new(config: *const bruit_config, out: *mut *mut bruit_node) -> c_int {
    guard(|| {
        let settings = settings_of(config)?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        let token = NODES.insert(Arc::new(Handle::new(settings)?))?;
        out.put(std::ptr::without_provenance_mut(token));
        Ok(0)
    })
}

/// Binds the sockets, starts the threads, and begins to join the seeds. The node never stops trying them. If the call
/// fails, the node is still BRUIT_NODE_NEW, and can be started again.
///
/// \return BRUIT_OK; BRUIT_E_IO: bruit_last_errno() tells EADDRINUSE from EACCES; BRUIT_E_ADDRESS: "bind" or
///         "advertise" does not resolve; BRUIT_E_STATE: the node was started before; BRUIT_E_BUSY: another
///         process uses the "data_dir".
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_start(node: *mut bruit_node) -> c_int {
    guard(|| {
        let handle = handle_of(node)?;
        handle.node.start()?;
        handle.started_by.here();
        handle.forget_adopted();
        Ok(0)
    })
}

/// Asks members of a cluster to accept this node, in addition to the seeds of the configuration.
///
/// \param addresses as bruit_config_add_seed() takes them. "exec:COMMAND" needs the option "join_commands".
/// \param timeout_ms 0 = begin, return 0 at once, and report BRUIT_EVENT_JOINED later; -1 = wait until it is done,
///         which takes at most the option "join_timeout".
/// \return how many of them answered (at least 1, if the call waited); BRUIT_E_ADDRESS: a malformed address;
///         BRUIT_E_TIMEOUT: none has answered yet, and the attempt continues until "join_timeout" and ends with
///         BRUIT_EVENT_JOINED; BRUIT_E_REFUSED: all that answered refused this node; BRUIT_E_STATE: not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_join(
    node: *mut bruit_node,
    addresses: *const *const c_char,
    count: usize,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `count` texts, as the caller promises.
        let contacts = unsafe { texts("addresses", addresses, count) }?;
        if contacts.is_empty() {
            return Err(invalid("addresses is empty, count is 0: expected at least one address"));
        }
        node.join(&contacts, wait(timeout_ms)?).map(crate::convert::count)
    })
}

/// From now on the node starts nothing by itself: it probes nobody, sends no news about members, calls neither seeds nor
/// lost members, and declares nobody dead. It still answers everybody, so the others do not consider it dead. What the
/// application sends and receives goes on. The list of members may become old meanwhile.
///
/// bruit_node_leave() ends the pause, too.
///
/// \return BRUIT_OK, also if the node is paused already; BRUIT_E_STATE: not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_pause(node: *mut bruit_node) -> c_int {
    guard(|| node_of(node)?.pause().map(|()| 0))
}

/// Ends a pause. The node compares its list with a member at once, and blames nobody for the time of the pause.
///
/// \return BRUIT_OK, also if the node is not paused; BRUIT_E_STATE: not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_resume(node: *mut bruit_node) -> c_int {
    guard(|| node_of(node)?.resume().map(|()| 0))
}

/// \return 1: the node is paused; 0: it is not, or does not run; BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_is_paused(node: *const bruit_node) -> c_int {
    guard(|| Ok(i32::from(node_of(node)?.is_paused())))
}

/// Leaves gracefully: the other members see LEFT at once, instead of having to detect a failure. Afterwards the node
/// sends nothing. Stop or free it then.
///
/// First the node finishes its work. It delivers messages and broadcasts that it has accepted, and requests that its
/// callbacks have received get their replies. It waits until another replica has its writes to collections and logs;
/// a WARNING event says if there is none. It refuses new requests at once. Shortly before the timeout it gives up the
/// work that is left.
///
/// \param timeout_ms 0 = begin, return at once, and report BRUIT_EVENT_LEAVE_DONE later; -1 = wait until it is done.
/// \return BRUIT_OK: enough of the other members know; BRUIT_E_TIMEOUT: they may know, or messages or writes were given
///         up, and the node stops sending all the same; BRUIT_E_STATE: not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_leave(node: *mut bruit_node, timeout_ms: c_int) -> c_int {
    guard(|| node_of(node)?.leave(wait(timeout_ms)?).map(|()| 0))
}

/// Stops the node at once. The other members will detect the failure: bruit_node_leave() is the graceful way. Calling
/// it again is harmless. A stopped node cannot be started again, but its last view can still be read.
///
/// \param timeout_ms 0 = begin to stop and return, which is allowed anywhere, also in callbacks; -1 = wait until the
///         node has stopped.
/// \return BRUIT_OK: the node has stopped, no callback runs any more, and the user data is freed; BRUIT_E_TIMEOUT: the
///         node is still stopping, and no further callback starts: call again to wait; BRUIT_E_DEADLOCK: called with a
///         timeout in a callback of this node; BRUIT_E_IO, returned once: the node has stopped as with BRUIT_OK, but a
///         file in "data_dir" lacks the latest changes, and bruit_last_error() names it.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_stop(node: *mut bruit_node, timeout_ms: c_int) -> c_int {
    guard(|| node_of(node)?.stop(wait(timeout_ms)?).map(|()| 0))
}

/// Stops the node, waits until it has stopped, and frees it. If two threads free the same node, one of them gets
/// BRUIT_E_HANDLE.
///
/// \return BRUIT_OK; BRUIT_E_DEADLOCK: called in a callback of this node, and nothing has happened: use
///         bruit_node_release() there; BRUIT_E_IO: as for bruit_node_stop(), and the node is freed.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_free(node: *mut bruit_node) -> c_int {
    guard(|| {
        let flushed = crate::error::unless_refused(node_of(node)?.free())?;
        NODES.remove(node.addr())?;
        flushed.map(|()| 0)
    })
}

/// Gives up the node. No further callback starts, and the node stops and frees itself in the background. Never blocks,
/// and is allowed anywhere. When this returns, the handle is invalid.
///
/// A callback that another thread is running may continue after that. Its user data is freed when it has returned.
///
/// \return BRUIT_OK; BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_release(node: *mut bruit_node) -> c_int {
    guard(|| {
        handle_of(node)?;
        NODES.remove(node.addr())?.node.release();
        Ok(0)
    })
}

/// The state of the node.
///
/// \return BRUIT_NODE_NEW, _RUNNING, _LEAVING, _LEFT, _STOPPED or _FAILED.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_state(node: *const bruit_node) -> c_int {
    guard(|| Ok(node_of(node)?.state() as c_int))
}

/// The node's name: the option "name", or the name that was generated when the node was made.
///
/// \param buf receives the name with a NUL. BRUIT_NAME_MAX + 1 bytes always suffice. May be NULL if `cap` is 0.
/// \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
/// \return BRUIT_OK; BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_name(
    node: *const bruit_node,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let name = node_of(node)?.name();
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&name, buf, cap, len) }
    })
}

/// The address that the other members use for this node, with the port that was really bound: "10.0.0.7:18946".
///
/// The address can change while the node runs, unless the option "advertise" is set. If the peers see the node at
/// another address of its machine, the node takes that address. So read the address again each time you pass it on.
///
/// \param buf receives the address with a NUL. 64 bytes always suffice. May be NULL if `cap` is 0.
/// \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
/// \return BRUIT_OK; BRUIT_E_STATE: bruit_node_start() was not called yet; BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_address(
    node: *const bruit_node,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let address = node_of(node)?.address()?.to_string();
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&address, buf, cap, len) }
    })
}

/// Changes an option of this node. Only options that are marked live (BRUIT_OPTION_LIVE) can change. If the call fails,
/// nothing changes.
///
/// \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_STATE: the option is not live; BRUIT_E_INVALID:
///         bruit_last_error() says what was expected.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_set(node: *mut bruit_node, key: *const c_char, value: *const c_char) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or texts, as the caller promises.
        let (key, value) = unsafe { (text("key", key)?, text("value", value)?) };
        node.set(key, value).map(|()| 0)
    })
}

/// Reads the current value of an option of this node. The additional names of bruit_config_get() can be read as well.
/// Here "meta" and "meta.KEY" give the metadata that the other members see.
///
/// \param buf receives the value with a NUL. May be NULL if `cap` is 0, to ask for the size.
/// \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
/// \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_get(
    node: *const bruit_node,
    key: *const c_char,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a text, as the caller promises.
        let value = node.get(unsafe { text("key", key) }?)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&value, buf, cap, len) }
    })
}

/// Applies a new configuration to a running node: its options that are marked live (BRUIT_OPTION_LIVE), its seeds, its
/// keys and its metadata. The node applies all of them, or changes nothing. This function is made for SIGHUP: build the
/// configuration as at the start of the program, and pass it here. Changing one option after the other could fail
/// half-way, because some options depend on each other.
///
/// Other options that differ take effect after a restart. `restart` receives their names. The sockets, the runtime and
/// the log callback do not change.
///
/// \param config is copied.
/// \param restart receives the names, joined by ", ", with a NUL; "" if nothing needs a restart. 1,024 bytes suffice.
///         May be NULL if `cap` is 0.
/// \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `restart` needs. May be NULL. If
///         `restart` is NULL as well, the names are not returned.
/// \return BRUIT_OK; BRUIT_E_INVALID, _ADDRESS, _TOO_BIG, _AUTH: as for bruit_node_new(); BRUIT_E_STATE: the node has
///         left or is stopped. After these errors nothing has changed. BRUIT_E_BUFFER: the configuration is applied,
///         but `restart` is too small: the same call with a larger buffer returns the names.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_configure(
    node: *mut bruit_node,
    config: *const bruit_config,
    restart: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        let settings = settings_of(config)?;
        // SAFETY: NULL or `cap` bytes, as the caller promises; nothing of them is read.
        unsafe { array("restart", restart.cast_const(), cap) }?;
        let names = node.configure(&settings.config)?.join(", ");
        if cap == 0 && len.is_null() {
            return Ok(0);
        }
        // SAFETY: as above, and `len` is NULL or valid.
        unsafe { put_text(&names, restart, cap, len) }.map_err(|e| {
            let needed = names.len() + 1;
            let text = format!("restart has {cap} bytes: expected {needed}; the configuration is applied all the same");
            Error { text, ..e }
        })
    })
}

/// Changes this node's metadata. All keys of one call change together, and the other members report one
/// BRUIT_EVENT_UPDATE.
///
/// \param changes keys and values, copied. A value of NULL deletes its key, whatever its `len` is.
/// \return BRUIT_OK; BRUIT_E_TOO_BIG: all keys and values together would be larger than the option "meta_max";
///         BRUIT_E_INVALID: a malformed key; BRUIT_E_STATE: not running (use bruit_config_set_meta() before the start).
///         After an error nothing has changed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_set_meta(node: *mut bruit_node, changes: *const bruit_kv, count: usize) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `count` elements of which each has texts and bytes, as the caller promises.
        let changes = unsafe { changes_of(changes, count) }?;
        node.set_meta(&changes).map(|()| 0)
    })
}

pub struct Handle {
    node: Node,
    /// The thread that is in `dispatch`, or 0.
    dispatcher: AtomicUsize,
    /// The process that started the node. Core checks it as well, but only where it can return an error.
    started_by: Born,
    is_manual: bool,
    /// Duplicates of adopted sockets. `start` duplicates them once more for the node.
    adopted: Mutex<Vec<Arc<OwnedFd>>>,
    /// The queue of bruit_node_recv(), from its first call on.
    pulled: OnceLock<Arc<MessageQueue>>,
}

impl Handle {
    fn new(settings: Settings) -> Result<Handle> {
        let Settings { config, udp, tcp, runtime, log, .. } = settings;
        let raw = |fd: &Option<Arc<OwnedFd>>| fd.as_ref().map(|fd| fd.as_raw_fd());
        let adopt = Adopt { udp: raw(&udp), tcp: raw(&tcp) };
        let log = log.map(|log| LogSink::new(log.max_level, move |level, target, text| log.write(level, target, text)));
        let is_manual = config.dispatch == Dispatch::Manual;
        let node = Node::new_with(&config, runtime, adopt, log)?;
        let adopted = Mutex::new(udp.into_iter().chain(tcp).collect());
        Ok(Handle {
            node,
            dispatcher: AtomicUsize::new(0),
            started_by: Born::default(),
            is_manual,
            adopted,
            pulled: OnceLock::new(),
        })
    }

    pub fn dispatch(&self, max: c_int) -> Result<usize> {
        // Core refuses a second thread, which then leaves the first thread's mark unchanged.
        let _mark = Mark::leave(&self.dispatcher);
        self.node.dispatch(max)
    }

    /// Callbacks of the dispatching thread may take events as well. Another thread would take events out of order.
    pub fn next_event(&self) -> Result<Option<Event>> {
        match self.dispatcher.load(Ordering::Acquire) {
            0 => {}
            thread if thread == this_thread() => {}
            _ => return Err(Error::new(Code::Busy, "another thread is dispatching")),
        }
        self.node.next_event()
    }

    /// For signal handlers. It takes no lock and allocates nothing, not even an error text.
    pub fn wakeup(node: *const bruit_node) -> c_int {
        let Some(handle) = NODES.look(node.addr()) else { return BRUIT_E_HANDLE };
        if handle.started_by.elsewhere() {
            return BRUIT_E_FORKED;
        }
        let pulled = handle.pulled.get();
        pulled.iter().for_each(|queue| queue.wakeup());
        if !handle.is_manual {
            return if pulled.is_some() { BRUIT_OK } else { BRUIT_E_STATE };
        }
        handle.node.wakeup().map_or_else(|e| e.code as c_int, |()| BRUIT_OK)
    }

    pub fn pulled(&self) -> Result<Arc<MessageQueue>> {
        if let Some(queue) = self.pulled.get() {
            return Ok(queue.clone());
        }
        // If two threads get here at once, one of the two queues is dropped unused.
        let queue = Arc::new(self.node.message_queue("*")?);
        Ok(self.pulled.get_or_init(|| queue).clone())
    }

    /// Closes the duplicates. Otherwise the port would stay bound after a stop.
    fn forget_adopted(&self) {
        // Only a second `start` can hold the lock, and it does the same.
        if let Ok(mut adopted) = self.adopted.try_lock() {
            adopted.clear();
        }
    }
}

/// Marks this thread as the dispatching one, until it is dropped.
struct Mark<'a>(Option<&'a AtomicUsize>);

impl Mark<'_> {
    fn leave(place: &AtomicUsize) -> Mark<'_> {
        let first = place.compare_exchange(0, this_thread(), Ordering::AcqRel, Ordering::Relaxed).is_ok();
        Mark(first.then_some(place))
    }
}

impl Drop for Mark<'_> {
    fn drop(&mut self) {
        if let Some(place) = self.0 {
            place.store(0, Ordering::Release);
        }
    }
}

/// Never 0. It also works while the thread is ending.
fn this_thread() -> usize {
    // SAFETY: it takes nothing and cannot fail.
    unsafe { libc::pthread_self() as usize }
}

static NODES: Slab<Handle> = Slab::new(3, "node", "bruit_node_new()");

/// Every call on a node begins here. A forked child is refused before it touches any lock.
pub fn handle_of(node: *const bruit_node) -> Result<Arc<Handle>> {
    let handle = NODES.get(node.addr())?;
    if handle.started_by.elsewhere() {
        let text = "the node was started by another process, and this is a child of it: make a node here";
        return Err(Error::new(Code::Forked, text));
    }
    Ok(handle)
}

pub fn node_of(node: *const bruit_node) -> Result<Node> {
    handle_of(node).map(|handle| handle.node.clone())
}

/// A key, and its new value. None deletes the key.
pub type Change<'a> = (&'a str, Option<&'a [u8]>);

/// # Safety `changes` is NULL or leads to `count` elements with valid texts and bytes, which do not change during `'a`.
pub unsafe fn changes_of<'a>(changes: *const bruit_kv, count: usize) -> Result<Vec<Change<'a>>> {
    // SAFETY: promised by the caller.
    let changes = unsafe { FilledArray::new("changes", changes, count) }?;
    if changes.len() == 0 {
        return Err(invalid("changes is empty, count is 0: expected at least one key"));
    }
    (0..changes.len())
        .map(|n| {
            let kv = changes.get(n)?;
            // SAFETY: promised by the caller.
            Ok(unsafe { (text(format_args!("changes[{n}].key"), kv.key)?, meta_value(kv.value, kv.len)?) })
        })
        .collect()
}
