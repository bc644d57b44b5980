//! Configuration: string options, and the settings that need their own functions.

use std::ffi::{c_char, c_int, c_void};
use std::io;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use bruit_core::config::{Config, WipedConfig};
use bruit_core::error::{Error, Result};
use bruit_core::runtime::{LogAccess, Runtime};
use bruit_os::descriptors::{self, CDescriptor as bruit_fd, OwnedDescriptor};
use bruit_os::socket::Type;

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, bytes, c_string, invalid, put_text, table, text};
use crate::error::{Running, guard, guard_ptr};
use crate::handle::Slab;
use crate::runtime::{bruit_runtime, runtime_of};

/// bruit_option_desc.kind: any string.
pub const BRUIT_OPTION_TEXT: u32 = 1;
/// "true" or "false".
pub const BRUIT_OPTION_BOOL: u32 = 2;
/// An integer.
pub const BRUIT_OPTION_COUNT: u32 = 3;
/// A size in bytes: "65536", "64KiB", "1MiB".
pub const BRUIT_OPTION_SIZE: u32 = 4;
/// A duration with a unit: "200ms", "1.5s", "2m", "1h".
pub const BRUIT_OPTION_DURATION: u32 = 5;
/// A decimal number: "1.5".
pub const BRUIT_OPTION_RATIO: u32 = 6;
/// One of the words in `choices`.
pub const BRUIT_OPTION_CHOICE: u32 = 7;

/// bruit_option_desc.flags: bruit_node_set() can change the option on a running node.
pub const BRUIT_OPTION_LIVE: u32 = 1;

/// Log level, numbered as in syslog: an operation failed.
pub const BRUIT_LEVEL_ERROR: c_int = 3;
/// A condition that may need attention.
pub const BRUIT_LEVEL_WARNING: c_int = 4;
/// A normal but infrequent event.
pub const BRUIT_LEVEL_NOTICE: c_int = 5;
/// A routine event.
pub const BRUIT_LEVEL_INFO: c_int = 6;
/// Debugging detail.
pub const BRUIT_LEVEL_DEBUG: c_int = 7;
/// Every frame sent or received.
pub const BRUIT_LEVEL_TRACE: c_int = 8;

/// The length of a cluster key in bytes.
pub const BRUIT_KEY_LEN: usize = 32;

/// A handle to a node configuration. It is thread-safe. bruit_node_new() copies it, so you can modify, reuse or free
/// it at any time.
pub struct bruit_config;

/// Describes an option. No pointer is NULL; a string that does not apply is "".
#[repr(C)]
pub struct bruit_option_desc {
    /// sizeof(bruit_option_desc). Used in arrays, so it never grows.
    pub size: u32,
    /// The value's type: BRUIT_OPTION_TEXT to BRUIT_OPTION_CHOICE.
    pub kind: u32,
    /// 0 or BRUIT_OPTION_LIVE.
    pub flags: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The name to pass to bruit_config_set().
    pub key: *const c_char,
    /// The unit of a numeric value.
    pub unit: *const c_char,
    /// The default in the "lan" profile, which is the default profile.
    pub lan: *const c_char,
    /// The default in the "wan" profile.
    pub wan: *const c_char,
    /// The default in the "local" profile.
    pub local: *const c_char,
    /// The minimum and maximum.
    pub bounds: *const c_char,
    /// For BRUIT_OPTION_CHOICE, the allowed values, separated by spaces.
    pub choices: *const c_char,
    /// The origin of the default.
    pub source: *const c_char,
    /// What the option does.
    pub doc: *const c_char,
    /// The option's section in the configuration reference.
    pub group: *const c_char,
}

/// Receives one log line. `target` names the component that logged it. Both strings are valid only during the call.
///
/// Each node delivers one line at a time: on the dispatcher thread, inside bruit_node_dispatch(), or inside the call
/// that caused the line. The protocol never blocks on this callback; if it falls behind, lines are dropped and
/// counted. It may make the same calls as a bruit_event_fn.
pub type bruit_log_fn =
    Option<unsafe extern "C" fn(level: c_int, target: *const c_char, text: *const c_char, user: *mut c_void)>;

/// Creates a configuration with the defaults of the "lan" profile.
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

/// Frees a configuration. Nodes created from it are unaffected.
///
/// \return BRUIT_OK or BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_config_free(config: *mut bruit_config) -> c_int {
    guard(|| CONFIGS.remove(config.addr()).map(|_| 0))
}

/// Copies a configuration. Copies share the log callback and adopted sockets, which are freed with the last copy.
///
/// \param out receives the copy. Free it with bruit_config_free().
/// \return BRUIT_OK or BRUIT_E_HANDLE.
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

/// Sets an option, as in bruit_config_set(config, "probe_interval", "200ms"). On error, nothing changes.
///
/// \param key the option's name. bruit_option_descs() lists them.
/// \param value the value, with its unit: "200ms", "1.5s", "64KiB", "true".
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: no such option.
///         - BRUIT_E_INVALID: the value is invalid. bruit_last_error() says what was expected.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_set(
    config: *mut bruit_config,
    key: *const c_char,
    value: *const c_char,
) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or strings, as the caller promises.
        let (key, value) = unsafe { (text("key", key)?, text("value", value)?) };
        settings.config.set(key, value)
    })
}

/// Loads options from a file of `key = value` lines, in which `#` starts a comment. On error, nothing changes, and
/// bruit_last_error() names the file and line.
///
/// \return BRUIT_OK, the errors of bruit_config_set(), or:
///         - BRUIT_E_IO: the file cannot be read.
///         - BRUIT_E_TOO_BIG: the file exceeds 1 MiB.
///         - BRUIT_E_INVALID: the file is not UTF-8.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_load(config: *mut bruit_config, path: *const c_char) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or a string, as the caller promises.
        settings.config.load_file(unsafe { text("path", path) }?)
    })
}

/// Reads an option. `key` can also be "seeds" for the seed addresses or "meta" for the metadata keys, both joined by
/// ", ", or "meta.KEY" for one metadata value. Cluster keys cannot be read back.
///
/// \param buf, cap, len a string buffer for the value.
/// \return BRUIT_OK, BRUIT_E_BUFFER, or:
///         - BRUIT_E_NOT_FOUND: no such option.
///         - BRUIT_E_INVALID: the metadata value is not UTF-8.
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
        // SAFETY: NULL or a string, as the caller promises.
        let value = settings.config.get(unsafe { text("key", key) }?)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&value, buf, cap, len) }
    })
}

/// Returns the static table of all options.
///
/// \param count receives the number of elements. Required.
/// \return the table, or NULL if `count` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_option_descs(count: *mut usize) -> *const bruit_option_desc {
    // SAFETY: NULL or valid, as the caller promises.
    guard_ptr(|| unsafe { table(&OPTIONS.0, count) })
}

/// Adds a seed: an address, or a discovery source, that the node contacts at startup and whenever it is alone. Host
/// names and discovery sources are resolved again on every attempt. See docs/operations/network.md.
///
/// \param address one of:
///         - "host:port", "10.0.0.7:18946" or "[fd00::7]:18946". The port is optional, and a host name expands to
///           all its addresses. ":7000" is port 7000 on this machine.
///         - "https://host/path", or the same with http, wss or ws: a member behind a web proxy.
///         - "srv+_name._proto.domain" or "srv+https://_name._proto.domain/path": DNS SRV records.
///         - "mdns+name": multicast DNS on the local link.
///         - "file:PATH": the addresses in a file.
///         - "exec:COMMAND": the addresses that a command prints.
/// \return BRUIT_OK or BRUIT_E_ADDRESS.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_add_seed(config: *mut bruit_config, address: *const c_char) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or a string, as the caller promises.
        settings.config.add_seed(unsafe { text("address", address) }?)
    })
}

/// Adds a cluster key. The node encrypts with the first key and decrypts with any of them. Without a key, traffic is
/// unencrypted, and only loopback addresses are allowed unless the option "insecure_plaintext" is true.
///
/// \param key BRUIT_KEY_LEN bytes from a cryptographically secure random number generator.
/// \return BRUIT_OK, or BRUIT_E_INVALID if `len` is not BRUIT_KEY_LEN.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_add_key(config: *mut bruit_config, key: *const c_void, len: usize) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or `len` bytes, as the caller promises.
        settings.config.add_key(unsafe { bytes("key", key, len) }?)
    })
}

/// Adds an access control rule for event logs that bruit_data_open() opens with this configuration. Topics without a
/// rule are open to every member. All members must use the same rules.
///
///     bruit_config_add_rule(config, "salary", "hr-*,boss", "hr-*");
///     bruit_data_open(node, BRUIT_DATA_LOG, "staff", config, &log);
///
/// A member without read access receives the event without its payload, and its readers skip it.
/// docs/guides/event-log.md lists what rules do not protect against.
///
/// \param topic a topic prefix. The longest matching prefix wins. A rule with the same prefix is replaced.
/// \param readers, writers comma-separated member names. A trailing '*' matches any suffix, so "*" allows every
///         member. "" allows none.
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID: a topic or name is malformed.
///         - BRUIT_E_LIMIT: there would be more than 1,024 rules.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_add_rule(
    config: *mut bruit_config,
    topic: *const c_char,
    readers: *const c_char,
    writers: *const c_char,
) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or strings, as the caller promises.
        let [topic, readers, writers] =
            unsafe { [text("topic", topic)?, text("readers", readers)?, text("writers", writers)?] };
        settings.rules.limit(topic, readers, writers)
    })
}

/// Sets a key of the node's initial metadata. bruit_node_new() checks the total size.
///
/// \param key 1 to 255 bytes, without control characters or '='.
/// \param value arbitrary bytes. NULL deletes the key, regardless of `len`.
/// \return BRUIT_OK, or BRUIT_E_INVALID if the key is malformed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_config_set_meta(
    config: *mut bruit_config,
    key: *const c_char,
    value: *const c_void,
    len: usize,
) -> c_int {
    change(config, |settings| {
        // SAFETY: NULL or a string, NULL or `len` bytes, as the caller promises.
        let (key, value) = unsafe { (text("key", key)?, meta_value(value, len)?) };
        settings.config.set_meta(key, value)
    })
}

/// Uses sockets that you have already bound instead of the option "bind": for socket activation, dropping privileges
/// or hot restarts.
///
/// bruit duplicates the descriptors, so you still own yours and can close them at any time. The duplicates keep the
/// port bound until you have freed the configuration, its copies, and any of its nodes that were never started.
/// The TCP socket is non-blocking while the node runs. On Windows both become non-blocking, and stay so.
///
/// On Linux, the node sets IP_RECVERR, IP_PKTINFO, their IPv6 equivalents and SO_RXQ_OVFL on the UDP socket, and
/// SO_RCVBUF if "recv_buffer" is set. It restores them when it stops.
///
/// \param udp_fd a bound UDP socket, or -1 for none.
/// \param tcp_fd a listening TCP socket on the same port, or -1 for none.
/// \return BRUIT_OK, or BRUIT_E_INVALID if a descriptor is not a socket of the right type.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_config_adopt_sockets(config: *mut bruit_config, udp_fd: bruit_fd, tcp_fd: bruit_fd) -> c_int {
    change(config, |settings| {
        let udp = adopt("udp_fd", udp_fd, Type::DGRAM)?;
        let tcp = adopt("tcp_fd", tcp_fd, Type::STREAM)?;
        (settings.udp, settings.tcp) = (udp, tcp);
        Ok(())
    })
}

/// Makes nodes created from this configuration share a runtime's threads. By default each node has its own.
///
/// \param runtime kept alive by the configuration and its nodes, so you can call bruit_runtime_free() at any time.
/// \return BRUIT_OK or BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_config_set_runtime(config: *mut bruit_config, runtime: *mut bruit_runtime) -> c_int {
    change(config, |settings| {
        settings.runtime = Some(Runtime::clone(&*runtime_of(runtime)?));
        Ok(())
    })
}

/// Sets the log callback for nodes created from this configuration. Without one, a node of edition 2 writes
/// warnings to stderr, and a node of edition 1 logs nothing.
///
/// \param max_level the most verbose BRUIT_LEVEL_* to deliver, 0 to 8.
/// \param callback replaces the previous callback. NULL disables logging.
/// \param user passed to the callback. May be NULL.
/// \param free_fn frees `user` once this configuration, its copies and its nodes have all been freed or given
///         another callback. May be NULL.
/// \return BRUIT_OK, or BRUIT_E_INVALID if the level is out of range.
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

/// Everything needed to create a node.
#[derive(Clone, Default)]
pub struct Settings {
    pub config: WipedConfig,
    pub udp: Option<Arc<OwnedDescriptor>>,
    pub tcp: Option<Arc<OwnedDescriptor>>,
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

/// NULL deletes the key, regardless of `len`.
///
/// # Safety
/// `value` is NULL or points to `len` bytes that are not modified during `'a`.
pub unsafe fn meta_value<'a>(value: *const c_void, len: usize) -> Result<Option<&'a [u8]>> {
    if value.is_null() {
        return Ok(None);
    }
    // SAFETY: promised by the caller.
    unsafe { bytes("value", value, len) }.map(Some)
}

fn adopt(what: &str, fd: bruit_fd, kind: Type) -> Result<Option<Arc<OwnedDescriptor>>> {
    let fd = match descriptors::from_c(fd) {
        Ok(fd) => fd,
        Err(-1) => return Ok(None),
        Err(fd) => return Err(invalid(format!("{what} is {fd}: expected a file descriptor, or -1 for none"))),
    };
    let refused = |e: io::Error| Error {
        errno: e.raw_os_error().unwrap_or(0),
        ..invalid(format!("{what} is {fd}: expected an open socket, or -1 for none ({e})"))
    };
    let own = descriptors::duplicate(fd).map_err(refused)?;
    if own.r#type().map_err(refused)? != kind {
        let expected = if kind == Type::DGRAM { "a UDP" } else { "a TCP" };
        return Err(invalid(format!("{what} is {fd}, a socket of the wrong type: expected {expected} socket")));
    }
    Ok(Some(Arc::new(own.into())))
}

struct Options(Vec<bruit_option_desc>);

// SAFETY: the pointers point to text that never changes and is never freed.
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
