//! The node's lifecycle, name and address, and live reconfiguration.

use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bruit_core::config::{Config, Dispatch, LATEST_EDITION};
use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::task::block_on;
use bruit_core::runtime::{Adopt, Born, LogSink, MessageQueue, Node, Runtime, Wait, WorkerOptions};
use bruit_core::view::Event;
use bruit_os::descriptors::{self, OwnedDescriptor};

use crate::config::{Settings, bruit_config, meta_value, settings_of};
use crate::convert::{Out, array, invalid, put_text, text, texts, wait};
use crate::error::{BRUIT_E_FORKED, BRUIT_E_HANDLE, BRUIT_E_STATE, BRUIT_OK, guard};
use crate::handle::Slab;
use crate::own_threads::OwnThreads;
use crate::sized_structs::{Filled, FilledArray, up_to};
use crate::teardown::Teardown;

/// bruit_node_state(): created but not started.
pub const BRUIT_NODE_NEW: c_int = 0;
/// Running.
pub const BRUIT_NODE_RUNNING: c_int = 1;
/// Announcing its departure to the cluster.
pub const BRUIT_NODE_LEAVING: c_int = 2;
/// Has left the cluster and sends nothing more.
pub const BRUIT_NODE_LEFT: c_int = 3;
/// Stopped. It cannot be restarted.
pub const BRUIT_NODE_STOPPED: c_int = 4;
/// Failed because of a bug in bruit. Free it.
pub const BRUIT_NODE_FAILED: c_int = 5;

/// A `timeout_ms` that never expires.
pub const BRUIT_FOREVER: c_int = -1;

/// A handle to one member of one cluster. It is thread-safe. In a child process forked after bruit_node_start(),
/// every call returns BRUIT_E_FORKED.
pub struct bruit_node;

/// A metadata key and its value.
#[repr(C)]
pub struct bruit_kv {
    /// sizeof(bruit_kv) or 0, the same in every element of an array. This struct never grows.
    pub size: u32,
    /// 1 to 255 bytes, without control characters or '='.
    pub key: *const c_char,
    /// Arbitrary bytes. NULL deletes the key.
    pub value: *const c_void,
    /// The length of `value` in bytes. Ignored if `value` is NULL.
    pub len: usize,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_kv {
    const NAME: &'static str = "bruit_kv";
    const LEAST: usize = up_to!(bruit_kv, len);
    const DEFAULT_SIZE: usize = Self::LEAST;
}

/// Creates a node of edition 2, starts it, and waits until it has joined its cluster. Most programs begin with this.
///
///     bruit_node *node;
///     if (bruit_join("seeds = 10.0.0.1, 10.0.0.2\nkey = ${CLUSTER_KEY}", 30000, &node) != BRUIT_OK)
///         fprintf(stderr, "%s\n", bruit_last_error());
///
/// A node without seeds is the first member, and so is one among its own seeds that finds no other. For a log callback,
/// for callbacks that must see the first event, or in an event loop, set the option "edition" to 2 and call
/// bruit_node_new(), bruit_node_start() and bruit_node_settled() yourself.
///
/// \param options the text of a configuration file: one `key = value` per line. See bruit_config_load().
/// \param timeout_ms -1 waits indefinitely for a seed.
/// \param out receives the node. End it with bruit_node_leave() and bruit_node_free().
/// \return BRUIT_OK, the errors of bruit_config_set(), bruit_node_new() and bruit_node_start(), or one of these. After
///         an error there is no node, and bruit_last_error() has the cause and the remedy.
///         - BRUIT_E_TIMEOUT: no seed has answered.
///         - BRUIT_E_AUTH: a seed closes its connections without an answer, as with a wrong key.
///         - BRUIT_E_REFUSED: the cluster has rejected this node, for example because its name is in use.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_join(options: *const c_char, timeout_ms: c_int, out: *mut *mut bruit_node) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, and NULL or valid, as the caller promises.
        let (options, out) = unsafe { (text("options", options)?, Out::new("out", out)?) };
        let (mut settings, wait) = (Settings::default(), wait(timeout_ms)?);
        settings.config.load(options)?;
        settings.config.imply_edition(LATEST_EDITION);
        let handle = Handle::new(Node::new_with, settings)?;
        handle.start()?;
        // The first error is the one to report.
        block_on(handle.node.joined_task(wait)).inspect_err(|_| _ = handle.node.free())?;
        out.put(std::ptr::without_provenance_mut(NODES.insert(Arc::new(handle))?));
        Ok(0)
    })
}

/// Starts the node of a worker: one of the interchangeable processes of a prefork server, or a command beside them. Call
/// it in each child, after the fork and after dropping privileges.
///
///     bruit_node *node;
///     if (bruit_worker("/var/lib/shop", NULL, 30000, &node) != BRUIT_OK)
///         fprintf(stderr, "%s\n", bruit_last_error());
///
/// The processes that share the directory form a cluster with locks and durable data. One of them also runs the machine's
/// voter and store. See docs/guides/workers.md.
///
/// \param directory on a local file system, one per application and machine. It is created for this user only.
/// \param config copied, or NULL. The edition is 2 unless it sets another. Its "name" is that of the machine, and a port
///        in "bind" is that of the machine's voter.
/// \param timeout_ms how long to wait for the workers that already run, and for the seeds.
/// \param out receives the node. End it with bruit_node_leave() and bruit_node_free().
/// \return as for bruit_join(), or:
///         - BRUIT_E_AUTH: the directory or its key belongs to another user, or other users can write it.
///         - BRUIT_E_INVALID: workers cannot share one of the options, such as "data_dir" or adopted sockets.
///         - BRUIT_E_ADDRESS: the running workers are in another container, and cannot be reached.
///         - BRUIT_E_STATE: the seeds belong to a cluster without stores.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_worker(
    directory: *const c_char,
    config: *const bruit_config,
    timeout_ms: c_int,
    out: *mut *mut bruit_node,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, and NULL or valid, as the caller promises.
        let (directory, out) = unsafe { (text("directory", directory)?, Out::new("out", out)?) };
        let mut settings = if config.is_null() { Settings::default() } else { settings_of(config)? };
        if settings.udp.is_some() || settings.tcp.is_some() {
            return Err(invalid("config has sockets, which workers cannot share: expected none"));
        }
        settings.config.imply_edition(LATEST_EDITION);
        let options = WorkerOptions::waiting(wait(timeout_ms)?);
        let create =
            |config: &Config, runtime, _, log| Node::new_worker(directory.as_ref(), config, options, runtime, log);
        let handle = Handle::new(create, settings)?;
        // The first error is the one to report.
        handle.start().inspect_err(|_| _ = handle.node.free())?;
        out.put(std::ptr::without_provenance_mut(NODES.insert(Arc::new(handle))?));
        Ok(0)
    })
}

/// Creates a node. This binds no sockets and starts no threads, so the node survives daemon() and fork(). See
/// docs/guides/embedding.md.
///
/// \param config copied.
/// \param out receives the node. Free it with bruit_node_free() or bruit_node_release().
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID, BRUIT_E_ADDRESS: options conflict. bruit_last_error() names them.
///         - BRUIT_E_TOO_BIG: the metadata exceeds the option "meta_max".
///         - BRUIT_E_AUTH: the address is reachable from other machines, but no cluster key is set.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_new(config: *const bruit_config, out: *mut *mut bruit_node) -> c_int {
    // SAFETY: NULL or valid, as the caller promises.
    unsafe { create(Node::new_with, config, out) }
}

/// Like bruit_node_new(), but creates a minimal member, which has membership, metadata and messaging, and shares a
/// cluster with full members. A program that creates only such nodes, and links libbruit.a with --gc-sections, omits
/// the code of all other features. See docs/guides/embedding.md.
///
/// Collections, logs, caches, locks, agreed keys and requests from the CLI fail with BRUIT_E_UNSUPPORTED.
/// A minimal member keeps no data for members that leave. A replica that restarts as one gives up its place in every
/// replica set.
///
/// \return as for bruit_node_new(), or BRUIT_E_UNSUPPORTED: "data_dir", "open", "quorum", "websocket" or "http" is set,
///         or a seed is a URL or needs SRV records or mDNS.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_new_minimal(config: *const bruit_config, out: *mut *mut bruit_node) -> c_int {
    // SAFETY: NULL or valid, as the caller promises.
    unsafe { create(Node::minimal_with, config, out) }
}

type Constructor = fn(&Config, Option<Runtime>, Adopt, Option<LogSink>) -> Result<Node>;

unsafe fn create(constructor: Constructor, config: *const bruit_config, out: *mut *mut bruit_node) -> c_int {
    guard(|| {
        let settings = settings_of(config)?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        let token = NODES.insert(Arc::new(Handle::new(constructor, settings)?))?;
        out.put(std::ptr::without_provenance_mut(token));
        Ok(0)
    })
}

/// Binds the sockets, starts the threads and begins joining the seeds, which the node retries indefinitely. On
/// error, the node stays BRUIT_NODE_NEW and you can try again.
///
/// \return BRUIT_OK, or:
///         - BRUIT_E_IO: see bruit_last_errno(), for example EADDRINUSE or EACCES.
///         - BRUIT_E_ADDRESS: the option "bind" or "advertise" does not resolve.
///         - BRUIT_E_STATE: the node was already started.
///         - BRUIT_E_BUSY: another process is using "data_dir".
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_start(node: *mut bruit_node) -> c_int {
    guard(|| handle_of(node)?.start().map(|()| 0))
}

/// Joins a cluster through the given addresses, in addition to the configured seeds.
///
/// \param addresses as for bruit_config_add_seed(). "exec:COMMAND" requires the option "join_commands".
/// \param timeout_ms 0 starts the join and returns 0; BRUIT_EVENT_JOINED reports the result. -1 blocks until the
///         join finishes, at most for the option "join_timeout".
/// \return the number of addresses that responded (at least 1 if the call blocked), or:
///         - BRUIT_E_ADDRESS: an address is malformed.
///         - BRUIT_E_TIMEOUT: none has responded yet. The attempt continues until "join_timeout" and ends with
///           BRUIT_EVENT_JOINED.
///         - BRUIT_E_REFUSED: every member that responded rejected this node.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_join(
    node: *mut bruit_node,
    addresses: *const *const c_char,
    count: usize,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `count` strings, as the caller promises.
        let contacts = unsafe { texts("addresses", addresses, count) }?;
        if contacts.is_empty() {
            return Err(invalid("addresses is empty (count is 0): expected at least one address"));
        }
        node.join(&contacts, wait(timeout_ms)?).map(crate::convert::count)
    })
}

/// Pauses the membership protocol. The node stops probing, gossiping membership updates, contacting seeds and lost
/// members, and declaring members dead, so its member list may go stale. It still responds to other members, which
/// therefore do not declare it dead, and application traffic continues.
///
/// bruit_node_resume() or bruit_node_leave() ends the pause.
///
/// \return BRUIT_OK, even if already paused, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_pause(node: *mut bruit_node) -> c_int {
    guard(|| node_of(node)?.pause().map(|()| 0))
}

/// Resumes a paused node. It immediately syncs its member list with one member, and does not count the pause against
/// any member.
///
/// \return BRUIT_OK, even if not paused, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_resume(node: *mut bruit_node) -> c_int {
    guard(|| node_of(node)?.resume().map(|()| 0))
}

/// Tests whether the node is paused.
///
/// \return 1 if it is paused, 0 if it is not paused or not running, or BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_is_paused(node: *const bruit_node) -> c_int {
    guard(|| Ok(i32::from(node_of(node)?.is_paused())))
}

/// Leaves the cluster gracefully, so that other members see LEFT immediately instead of detecting a failure. The
/// node sends nothing afterwards; stop or free it.
///
/// The node drains first. It rejects new requests, delivers the messages and broadcasts that it has accepted, and
/// sends the replies to requests that its callbacks have received. It also waits until another replica has its
/// writes to collections and logs, and emits BRUIT_EVENT_WARNING if there is none. It abandons any remaining work
/// shortly before the timeout.
///
/// \param timeout_ms 0 starts leaving and returns; BRUIT_EVENT_LEAVE_DONE reports the result. That can still wait
///         for the disk, unlike bruit_node_leave_async(). -1 blocks until done.
/// \return BRUIT_OK once enough members know, or:
///         - BRUIT_E_TIMEOUT: the members may not know, or messages or writes were abandoned. The node still stops
///           sending.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_leave(node: *mut bruit_node, timeout_ms: c_int) -> c_int {
    Teardown { timeout_ms, ..Teardown::of(node) }.run(|call| node_of(call.pointer())?.leave(wait(call.timeout_ms)?))
}

/// Stops the node abruptly, which other members detect as a failure; to avoid that, call bruit_node_leave() first.
/// The call is idempotent. A stopped node cannot be restarted, but you can still read its last member list.
/// Pending completion callbacks are the only ones that still run; see bruit_done_fn. With a nonzero timeout, a running
/// node first waits up to 200 ms until another replica has its in-memory writes, and logs a warning if none has.
///
/// \param timeout_ms 0 starts the shutdown and returns, which is safe anywhere, including in callbacks. -1 blocks
///         until the node has stopped.
/// \return BRUIT_OK once the node has stopped, no callback is running and all user data is freed, or:
///         - BRUIT_E_TIMEOUT: the node is still stopping, but starts no more callbacks. Call again to keep waiting.
///         - BRUIT_E_DEADLOCK: called with a nonzero timeout from one of this node's callbacks.
///         - BRUIT_E_IO, returned once: the node has stopped as with BRUIT_OK, but the final flush of a file in
///           "data_dir" failed. bruit_last_error() names the file.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_stop(node: *mut bruit_node, timeout_ms: c_int) -> c_int {
    Teardown { timeout_ms, ..Teardown::of(node) }.run(|call| {
        let (handle, wait) = (handle_of(call.pointer())?, wait(call.timeout_ms)?);
        handle.node.stop(wait)?;
        match wait {
            Wait::Now => Ok(()),
            Wait::For(time) => handle.own_threads.wait(Some(time)),
            Wait::Forever => handle.own_threads.wait(None),
        }
    })
}

/// Stops the node, blocks until it has stopped, and frees it. If two threads free the same node, one gets
/// BRUIT_E_HANDLE. A node that is still running first waits up to 2 s until another replica has its writes.
///
/// \return BRUIT_OK, or:
///         - BRUIT_E_DEADLOCK: called from one of this node's callbacks, to no effect. Use bruit_node_release()
///           there.
///         - BRUIT_E_IO: as for bruit_node_stop(). The node is freed.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_free(node: *mut bruit_node) -> c_int {
    Teardown::of(node).run(|call| {
        let handle = handle_of(call.pointer())?;
        let flushed = crate::error::unless_refused(handle.node.free())?;
        handle.own_threads.wait(None)?;
        NODES.remove(call.handle)?;
        flushed
    })
}

/// Invalidates the handle and lets the node stop and free itself in the background. No more callbacks start, except
/// pending completion callbacks (bruit_done_fn). This never blocks and is safe in callbacks.
///
/// A callback that is already running on another thread may outlast this call. Its user data is freed after it
/// returns.
///
/// \return BRUIT_OK or BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_release(node: *mut bruit_node) -> c_int {
    Teardown::of(node).run(|call| {
        handle_of(call.pointer())?;
        NODES.remove(call.handle)?.node.release();
        Ok(())
    })
}

/// Returns the node's lifecycle state, one of BRUIT_NODE_*.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_state(node: *const bruit_node) -> c_int {
    guard(|| Ok(node_of(node)?.state() as c_int))
}

/// Gets the node's name: the option "name", or the name generated when the node was created.
///
/// \param buf, cap, len a string buffer for the name. BRUIT_NAME_MAX + 1 bytes always suffice.
/// \return BRUIT_OK or BRUIT_E_BUFFER.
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

/// Gets the node's advertised address, with the port that it actually bound, such as "10.0.0.7:18946".
///
/// Do not cache it. Unless the option "advertise" is set, the node switches to another of its machine's addresses if
/// its peers observe it there.
///
/// \param buf, cap, len a string buffer for the address. 64 bytes always suffice.
/// \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_STATE before bruit_node_start().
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

/// Changes a live option (BRUIT_OPTION_LIVE) of this node. On error, nothing changes.
///
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: no such option.
///         - BRUIT_E_STATE: the option is not live.
///         - BRUIT_E_INVALID: the value is invalid. bruit_last_error() says what was expected.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_set(node: *mut bruit_node, key: *const c_char, value: *const c_char) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or strings, as the caller promises.
        let (key, value) = unsafe { (text("key", key)?, text("value", value)?) };
        node.set(key, value).map(|()| 0)
    })
}

/// Reads the current value of an option. It accepts the same keys as bruit_config_get(); "meta" and "meta.KEY"
/// return the metadata that other members see.
///
/// \param buf, cap, len a string buffer for the value.
/// \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_NOT_FOUND if there is no such option.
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
        // SAFETY: NULL or a string, as the caller promises.
        let value = node.get(unsafe { text("key", key) }?)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&value, buf, cap, len) }
    })
}

/// Atomically reloads a running node's live options (BRUIT_OPTION_LIVE), seeds, keys and metadata. Use it on SIGHUP:
/// build the configuration as you do at startup, and pass it here. Setting options one by one could fail halfway,
/// because some depend on each other.
///
/// Changes to other options need a restart. The sockets, runtime and log callback do not change.
///
/// \param config copied.
/// \param restart, cap, len a string buffer for the names of the options that need a restart, joined by ", ", or ""
///         if there are none. 1,024 bytes suffice. Pass NULL, 0 and NULL to ignore them.
/// \return BRUIT_OK, or an error. Every error except BRUIT_E_BUFFER leaves the node unchanged:
///         - BRUIT_E_INVALID, BRUIT_E_ADDRESS, BRUIT_E_TOO_BIG, BRUIT_E_AUTH: as for bruit_node_new().
///         - BRUIT_E_STATE: the node has left or is stopped.
///         - BRUIT_E_BUFFER: the configuration was applied, but `restart` is too small. Repeat the call with a
///           larger buffer to get the names.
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
            let text = format!("restart has {cap} bytes: expected {needed}; the configuration was still applied");
            Error { text, ..e }
        })
    })
}

/// Atomically updates this node's metadata. Other members see a single BRUIT_EVENT_UPDATE. On error, nothing
/// changes.
///
/// \param changes the keys to set. A NULL value deletes its key.
/// \return BRUIT_OK, or:
///         - BRUIT_E_TOO_BIG: the metadata would exceed the option "meta_max".
///         - BRUIT_E_INVALID: a key is malformed.
///         - BRUIT_E_STATE: the node is not running. Before starting it, use bruit_config_set_meta().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_set_meta(node: *mut bruit_node, changes: *const bruit_kv, count: usize) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `count` elements of which each has strings and bytes, as the caller promises.
        let changes = unsafe { changes_of(changes, count) }?;
        node.set_meta(&changes).map(|()| 0)
    })
}

pub struct Handle {
    pub(crate) node: Node,
    /// The thread that is in `dispatch`, or 0.
    dispatcher: AtomicUsize,
    /// The process that started the node. Core checks it as well, but only where it can return an error.
    pub(crate) started_by: Born,
    is_manual: bool,
    pub(crate) own_threads: Arc<OwnThreads>,
    /// Duplicates of adopted sockets. `start` duplicates them once more for the node.
    adopted: Mutex<Vec<Arc<OwnedDescriptor>>>,
    /// The queue of bruit_node_recv(), from its first call on.
    pulled: OnceLock<Arc<MessageQueue>>,
}

impl Handle {
    fn new(
        constructor: impl FnOnce(&Config, Option<Runtime>, Adopt, Option<LogSink>) -> Result<Node>,
        settings: Settings,
    ) -> Result<Handle> {
        let Settings { config, udp, tcp, runtime, log, .. } = settings;
        let raw = |fd: &Option<Arc<OwnedDescriptor>>| fd.as_deref().map(descriptors::raw);
        let adopt = Adopt { udp: raw(&udp), tcp: raw(&tcp) };
        let log = log.map(|log| LogSink::new(log.max_level, move |level, target, text| log.write(level, target, text)));
        let is_manual = config.dispatch == Dispatch::Manual;
        let node = constructor(&config, runtime, adopt, log)?;
        let adopted = Mutex::new(udp.into_iter().chain(tcp).collect());
        Ok(Handle {
            node,
            dispatcher: AtomicUsize::new(0),
            started_by: Born::default(),
            is_manual,
            own_threads: Arc::default(),
            adopted,
            pulled: OnceLock::new(),
        })
    }

    pub fn start(&self) -> Result<()> {
        self.node.start()?;
        self.started_by.here();
        self.forget_adopted();
        Ok(())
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
    bruit_os::spawn::current().0
}

pub(crate) static NODES: Slab<Handle> = Slab::new(3, "node", "bruit_node_new()");

/// Every call on a node begins here. A forked child is refused before it touches any lock.
pub fn handle_of(node: *const bruit_node) -> Result<Arc<Handle>> {
    let handle = NODES.get(node.addr())?;
    if handle.started_by.elsewhere() {
        let text = "the node was started by another process: create a new node in the forked child";
        return Err(Error::new(Code::Forked, text));
    }
    Ok(handle)
}

pub fn node_of(node: *const bruit_node) -> Result<Node> {
    handle_of(node).map(|handle| handle.node.clone())
}

/// A key, and its new value. None deletes the key.
pub type Change<'a> = (&'a str, Option<&'a [u8]>);

/// # Safety
/// `changes` is NULL or points to `count` elements whose strings and bytes are valid and unmodified during `'a`.
pub unsafe fn changes_of<'a>(changes: *const bruit_kv, count: usize) -> Result<Vec<Change<'a>>> {
    // SAFETY: promised by the caller.
    let changes = unsafe { FilledArray::new("changes", changes, count) }?;
    if changes.len() == 0 {
        return Err(invalid("changes is empty (count is 0): expected at least one key"));
    }
    (0..changes.len())
        .map(|n| {
            let kv = changes.get(n)?;
            // SAFETY: promised by the caller.
            Ok(unsafe { (text(format_args!("changes[{n}].key"), kv.key)?, meta_value(kv.value, kv.len)?) })
        })
        .collect()
}
