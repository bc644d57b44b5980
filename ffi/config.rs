//! Configuration: options by name, and the few settings that are not text.

use std::ffi::{c_char, c_int, c_void};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use bruit_core::config::{Config, WipedConfig};
use bruit_core::error::{Error, Result};
use bruit_core::runtime::{LogAccess, Runtime};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, bytes, c_string, invalid, put_text, table, text};
use crate::error::{Running, guard, guard_ptr};
use crate::handle::Slab;
use crate::runtime::{bruit_runtime, runtime_of};

/// bruit_option_desc.kind: any text.
pub const BRUIT_OPTION_TEXT: u32 = 1;
/// "true" or "false".
pub const BRUIT_OPTION_BOOL: u32 = 2;
/// A whole number.
pub const BRUIT_OPTION_COUNT: u32 = 3;
/// A number of bytes: "65536", "64KiB", "1MiB".
pub const BRUIT_OPTION_SIZE: u32 = 4;
/// A time with its unit: "200ms", "1.5s", "2m", "1h".
pub const BRUIT_OPTION_DURATION: u32 = 5;
/// A decimal number: "1.5".
pub const BRUIT_OPTION_RATIO: u32 = 6;
/// One of a few words; see `choices`.
pub const BRUIT_OPTION_CHOICE: u32 = 7;

/// A bit of bruit_option_desc.flags: bruit_node_set() can change the option while the node runs.
pub const BRUIT_OPTION_LIVE: u32 = 1;

/// Log levels, with the numbers of syslog: an operation failed.
pub const BRUIT_LEVEL_ERROR: c_int = 3;
/// A condition that may need attention.
pub const BRUIT_LEVEL_WARNING: c_int = 4;
/// A normal but rare event.
pub const BRUIT_LEVEL_NOTICE: c_int = 5;
/// A normal event.
pub const BRUIT_LEVEL_INFO: c_int = 6;
/// Details for finding faults.
pub const BRUIT_LEVEL_DEBUG: c_int = 7;
/// Every frame that is sent or received.
pub const BRUIT_LEVEL_TRACE: c_int = 8;

/// The size of a cluster key, in bytes.
pub const BRUIT_KEY_LEN: usize = 32;

/// The settings of a node. bruit_node_new() copies them, so a configuration can be changed, used again and freed at any
/// time. Several threads may use it.
///
/// The pointer is a token, not an address. Calls with NULL, a freed configuration or garbage return BRUIT_E_HANDLE.
pub struct bruit_config;

/// The description of an option. No pointer is NULL. A text that does not apply is "".
#[repr(C)]
pub struct bruit_option_desc {
    /** sizeof(bruit_option_desc). An element of an array: this struct never grows. */
    pub size: u32,
    /** One of BRUIT_OPTION_TEXT, … */
    pub kind: u32,
    /** Bits: BRUIT_OPTION_LIVE. */
    pub flags: u32,
    /** 0. */
    pub reserved: u32,
    /** The name that bruit_config_set() takes. */
    pub key: *const c_char,
    /** The unit of its numbers. */
    pub unit: *const c_char,
    /** Default in profile "lan", which is the default profile. */
    pub lan: *const c_char,
    /** Default in profile "wan". */
    pub wan: *const c_char,
    /** Default in profile "local". */
    pub local: *const c_char,
    /** Smallest and largest value. */
    pub bounds: *const c_char,
    /** The allowed words, separated by blanks (BRUIT_OPTION_CHOICE). */
    pub choices: *const c_char,
    /** Where the default comes from. */
    pub source: *const c_char,
    /** What the option does. */
    pub doc: *const c_char,
    /** Its chapter in the documentation. */
    pub group: *const c_char,
}

/// Receives one line of the log. `target` is the part of bruit that wrote the line. Both texts are valid during the
/// call only.
///
/// For each node the callback gets one line at a time. It runs on bruit's dispatcher thread, in bruit_node_dispatch(),
/// or in the call of the application that caused the line. The protocol never waits for it. The callback may make the
/// same calls as a bruit_event_fn. Lines that arrive faster than it takes them are dropped and counted.
pub type bruit_log_fn =
    Option<unsafe extern "C" fn(level: c_int, target: *const c_char, text: *const c_char, user: *mut c_void)>;

/// Makes a configuration with the defaults of profile "lan". docs/reference/configuration.md and bruit_option_descs() list the
/// options.
///
/// \param out receives the configuration. Free it with bruit_config_free().
/// \return BRUIT_OK.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_new(out: *mut *mut bruit_config) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        out.put(publish(Settings::default())?);
        Ok(0)
    })
}

/// Frees a configuration. Nodes that were made from it keep running.
///
/// \return BRUIT_OK; BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_config_free(config: *mut bruit_config) -> c_int {
    guard(|| CONFIGS.remove(config.addr()).map(|_| 0))
}

/// Copies a configuration. The copies share the log callback and the adopted descriptors, which are freed with the last
/// copy.
///
/// \param out receives the copy. Free it with bruit_config_free().
/// \return BRUIT_OK; BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_dup(config: *const bruit_config, out: *mut *mut bruit_config) -> c_int {
    guard(|| {
        let copy = settings_of(config)?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        out.put(publish(copy)?);
        Ok(0)
    })
}

/// Sets one option: bruit_config_set(config, "probe_interval", "200ms"). If the call fails, nothing changes.
///
/// \param key the name of an option: see bruit_option_descs().
/// \param value with its unit: "200ms", "1.5s", "64KiB", "true".
/// \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_INVALID: bruit_last_error() says what was expected.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_set(
    config: *mut bruit_config,
    key: *const c_char,
    value: *const c_char,
) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or texts, as the caller promises.
        let (key, value) = unsafe { (text("key", key)?, text("value", value)?) };
        settings.config.set(key, value)
    })
}

/// Sets options from a file with lines `key = value`. A `#` begins a comment. If the call fails, nothing changes.
///
/// \return BRUIT_OK; BRUIT_E_IO: the file cannot be read; BRUIT_E_TOO_BIG: the file is larger than 1 MiB;
///         BRUIT_E_INVALID: the file is not UTF-8; and the errors of bruit_config_set(). bruit_last_error() names the
///         file and the line.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_load(config: *mut bruit_config, path: *const c_char) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or a text, as the caller promises.
        settings.config.load_file(unsafe { text("path", path) }?)
    })
}

/// Reads an option. Three more names can be read: "seeds" gives the addresses and "meta" the keys of the metadata, both
/// joined by ", ", and "meta.KEY" gives one value of the metadata. Cluster keys cannot be read.
///
/// \param buf receives the value with a NUL. May be NULL if `cap` is 0, to ask for the size.
/// \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
/// \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_BUFFER; BRUIT_E_INVALID: the value of the metadata is
///         not UTF-8.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_get(
    config: *const bruit_config,
    key: *const c_char,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let settings = settings_of(config)?;
        // SAFETY: NULL or a text, as the caller promises.
        let value = settings.config.get(unsafe { text("key", key) }?)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&value, buf, cap, len) }
    })
}

/// All options. The table is never freed.
///
/// \param count receives the number of elements. Required.
/// \return the table, or NULL if `count` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_option_descs(count: *mut usize) -> *const bruit_option_desc {
    // SAFETY: NULL or valid, as the caller promises.
    guard_ptr(|| unsafe { table(&OPTIONS.0, count) })
}

/// Adds a seed: a member that the node contacts when it starts, and again whenever it is alone, or a way to find members.
///
/// \param address "host:port", "10.0.0.7:18946" or "[fd00::7]:18946". Without a port, the default port is used. ":7000"
///         is port 7000 of this machine. A host name stands for all of its addresses, and is resolved again at each
///         attempt. Other forms find addresses, at each attempt again (docs/operations/network.md): "srv+_name._proto.domain" by
///         DNS service records, "mdns+name" on this link, "file:PATH" in a file, "exec:COMMAND" by a command.
/// \return BRUIT_OK; BRUIT_E_ADDRESS.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_add_seed(config: *mut bruit_config, address: *const c_char) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or a text, as the caller promises.
        settings.config.add_seed(unsafe { text("address", address) }?)
    })
}

/// Adds a cluster key. The node seals what it sends with the first key, and opens what it receives with any of them.
/// Without a key nothing is encrypted, and only loopback addresses are allowed unless the option "insecure_plaintext"
/// is true.
///
/// \param key BRUIT_KEY_LEN bytes from a cryptographic random number generator.
/// \return BRUIT_OK; BRUIT_E_INVALID: `len` is not BRUIT_KEY_LEN.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_add_key(config: *mut bruit_config, key: *const c_void, len: usize) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or `len` bytes, as the caller promises.
        settings.config.add_key(unsafe { bytes("key", key, len) }?)
    })
}

/// Says which members may read and write some topics of the event logs that are opened with this configuration, by
/// bruit_data_open(). Topics without a rule are for all members. All members need the same rules.
///
///     bruit_config_add_rule(config, "salary", "hr-*,boss", "hr-*");
///     bruit_data_open(node, BRUIT_DATA_LOG, "staff", config, &log);
///
/// A member gets an event that it may not read without its data, and its readers pass over it. docs/guides/event-log.md says what the
/// rules do not protect from.
///
/// \param topic the rule is for all topics that begin with it. Of several rules that fit, the one with the longest topic
///         counts. A rule for the same topic is replaced.
/// \param readers, writers names of members with commas between them. A name that ends with '*' stands for all that begin
///         like it, so "*" stands for all members, and "" for none.
/// \return BRUIT_OK; BRUIT_E_INVALID: a malformed topic or name; BRUIT_E_LIMIT: more than 1,024 rules.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_add_rule(
    config: *mut bruit_config,
    topic: *const c_char,
    readers: *const c_char,
    writers: *const c_char,
) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or texts, as the caller promises.
        let [topic, readers, writers] =
            unsafe { [text("topic", topic)?, text("readers", readers)?, text("writers", writers)?] };
        settings.rules.limit(topic, readers, writers)
    })
}

/// Sets a key of the metadata that the node starts with. bruit_node_new() checks the size of all metadata together.
///
/// \param key 1 to 255 bytes of text without control characters and without '='.
/// \param value any bytes, copied. NULL deletes the key, whatever `len` is.
/// \return BRUIT_OK; BRUIT_E_INVALID: a malformed key.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_set_meta(
    config: *mut bruit_config,
    key: *const c_char,
    value: *const c_void,
    len: usize,
) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or a text, NULL or `len` bytes, as the caller promises.
        let (key, value) = unsafe { (text("key", key)?, meta_value(value, len)?) };
        settings.config.set_meta(key, value)
    })
}

/// Uses sockets that are already bound, instead of binding the option "bind". This serves socket activation, dropped
/// privileges and hot restarts.
///
/// bruit duplicates the descriptors. Yours stay yours, and you may close them at any time. The duplicates keep the port
/// bound until the configuration, its copies, and all of its nodes that were never started are freed.
///
/// \param udp_fd a bound UDP socket, or -1 for none.
/// \param tcp_fd a listening TCP socket on the same port, or -1 for none.
/// \return BRUIT_OK; BRUIT_E_INVALID: not a socket of that kind.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_config_adopt_sockets(config: *mut bruit_config, udp_fd: c_int, tcp_fd: c_int) -> c_int {
    change(config, |settings| {
        let udp = adopt("udp_fd", udp_fd, libc::SOCK_DGRAM)?;
        let tcp = adopt("tcp_fd", tcp_fd, libc::SOCK_STREAM)?;
        (settings.udp, settings.tcp) = (udp, tcp);
        Ok(())
    })
}

/// Lets the nodes of this configuration share the threads of a runtime. Without a runtime, each node has its own
/// threads.
///
/// \param runtime stays alive as long as the configuration and its nodes. bruit_runtime_free() may be called at any
///         time.
/// \return BRUIT_OK; BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_config_set_runtime(config: *mut bruit_config, runtime: *mut bruit_runtime) -> c_int {
    change(config, |settings| {
        settings.runtime = Some(Runtime::clone(&*runtime_of(runtime)?));
        Ok(())
    })
}

/// Sends the log of this configuration's nodes to a callback. Without a callback the nodes log nothing: bruit never
/// writes to stdout or stderr.
///
/// \param max_level the most detailed level that the callback gets, BRUIT_LEVEL_*: 0 to 8.
/// \param callback replaces the callback that was set before. NULL turns the log off.
/// \param user handed to the callback. May be NULL.
/// \param free_fn frees `user` when this configuration, its copies and all of its nodes are gone or have another
///         callback. May be NULL.
/// \return BRUIT_OK; BRUIT_E_INVALID: the level is out of range.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_config_on_log(
    config: *mut bruit_config,
    max_level: c_int,
    callback: bruit_log_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        // The previous callback, and data without a callback, are freed after the lock is released, because a free_fn
        // may call bruit.
        let mut before = None;
        User::offer(user, free_fn, |user| {
            let log = callback.map(|call| Arc::new(Log { max_level, call, user }));
            edit(config, |settings| {
                if !(0..=BRUIT_LEVEL_TRACE).contains(&max_level) {
                    return Err(invalid(format!("max_level is {max_level}: expected 0 to {BRUIT_LEVEL_TRACE}")));
                }
                before = std::mem::replace(&mut settings.log, log);
                Ok(())
            })
        })?;
        Ok(0)
    })
}

/// All settings that a node is made from.
#[derive(Clone, Default)]
pub struct Settings {
    pub config: WipedConfig,
    pub udp: Option<Arc<OwnedFd>>,
    pub tcp: Option<Arc<OwnedFd>>,
    pub runtime: Option<Runtime>,
    pub log: Option<Arc<Log>>,
    /// For event logs that are opened with this configuration.
    pub rules: LogAccess,
}

pub struct Log {
    pub max_level: c_int,
    call: unsafe extern "C" fn(c_int, *const c_char, *const c_char, *mut c_void),
    user: User,
}

impl Log {
    pub fn write(&self, level: c_int, target: &str, text: &str) {
        if level <= self.max_level {
            let (target, text) = (c_string(target), c_string(text));
            let _theirs = Running::a_callback();
            // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
            unsafe { (self.call)(level, target.as_ptr(), text.as_ptr(), self.user.data()) };
        }
    }
}

static CONFIGS: Slab<Mutex<Settings>> = Slab::new(1, "config", "bruit_config_new()");

fn publish(settings: Settings) -> Result<*mut bruit_config> {
    CONFIGS.insert(Arc::new(Mutex::new(settings))).map(std::ptr::without_provenance_mut)
}

/// A copy, so that the caller holds no lock while it uses the settings.
pub fn settings_of(config: *const bruit_config) -> Result<Settings> {
    let config = CONFIGS.get(config.addr())?;
    // Changes are made to a copy that then replaces the whole, so a panic leaves nothing half-changed.
    let settings = config.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Ok(settings)
}

/// A call that only edits the settings.
fn change(config: *mut bruit_config, f: impl FnOnce(&mut Settings) -> Result<()>) -> c_int {
    guard(|| edit(config, f).map(|()| 0))
}

/// Applies `f` to the settings. If `f` fails, the settings do not change.
fn edit(config: *mut bruit_config, f: impl FnOnce(&mut Settings) -> Result<()>) -> Result<()> {
    let config = CONFIGS.get(config.addr())?;
    let mut settings = config.lock().unwrap_or_else(PoisonError::into_inner);
    let mut changed = settings.clone();
    f(&mut changed)?;
    *settings = changed;
    Ok(())
}

/// NULL deletes the key, whatever the length: a missing value has no length.
///
/// # Safety
/// `value` is NULL or has `len` bytes, which stay as they are for `'a`.
pub unsafe fn meta_value<'a>(value: *const c_void, len: usize) -> Result<Option<&'a [u8]>> {
    if value.is_null() {
        return Ok(None);
    }
    // SAFETY: promised by the caller.
    unsafe { bytes("value", value, len) }.map(Some)
}

fn adopt(what: &str, fd: RawFd, kind: c_int) -> Result<Option<Arc<OwnedFd>>> {
    if fd == -1 {
        return Ok(None);
    }
    if fd < 0 {
        return Err(invalid(format!("{what} is {fd}: expected a descriptor, or -1 for none")));
    }
    let refused = |e: io::Error| Error {
        errno: e.raw_os_error().unwrap_or(0),
        ..invalid(format!("{what} is {fd}: expected an open socket, or -1 for none ({e})"))
    };
    let mut found: c_int = 0;
    let mut len = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: `found` and `len` are valid, and `len` is the size of `found`.
    let rc = unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_TYPE, (&raw mut found).cast(), &raw mut len) };
    if rc != 0 {
        return Err(refused(io::Error::last_os_error()));
    }
    if found != kind {
        let expected = if kind == libc::SOCK_DGRAM { "a UDP" } else { "a TCP" };
        return Err(invalid(format!("{what} is {fd}, a socket of another kind: expected {expected} socket")));
    }
    // SAFETY: getsockopt found a socket there, and the caller keeps it open during the call.
    let own = unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned().map_err(refused)?;
    Ok(Some(Arc::new(own)))
}

struct Options(Vec<bruit_option_desc>);

// SAFETY: the pointers lead to text that never changes and is never freed.
unsafe impl Send for Options {}
// SAFETY: as above.
unsafe impl Sync for Options {}

static OPTIONS: LazyLock<Options> = LazyLock::new(|| {
    let keep = |text: &str| c_string(text).into_raw().cast_const();
    let descs = Config::descs().iter().map(|desc| bruit_option_desc {
        size: size_of::<bruit_option_desc>() as u32,
        kind: kind(desc.kind),
        flags: if desc.live { BRUIT_OPTION_LIVE } else { 0 },
        reserved: 0,
        key: keep(desc.key),
        unit: keep(desc.unit),
        lan: keep(desc.lan),
        wan: keep(desc.wan),
        local: keep(desc.local),
        bounds: keep(desc.bounds),
        choices: keep(&desc.choices.join(" ")),
        source: keep(desc.source),
        doc: keep(desc.doc),
        group: keep(desc.group),
    });
    Options(descs.collect())
});

fn kind(kind: bruit_core::config::OptionKind) -> u32 {
    use bruit_core::config::OptionKind::*;
    match kind {
        Text => BRUIT_OPTION_TEXT,
        Bool => BRUIT_OPTION_BOOL,
        Count => BRUIT_OPTION_COUNT,
        Size => BRUIT_OPTION_SIZE,
        Duration => BRUIT_OPTION_DURATION,
        Ratio => BRUIT_OPTION_RATIO,
        Choice => BRUIT_OPTION_CHOICE,
    }
}
