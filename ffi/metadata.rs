//! Member metadata: TTLs, watches and typed values.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;
use std::time::Duration;

use bruit_core::runtime::{Blob, MetaChange};
use bruit_core::time::Wall;
use bruit_core::view::{MetaValue, meta_value};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, bytes_or_text, function, invalid, put_text, text};
use crate::error::{Running, guard, guard_ptr};
use crate::event::bruit_event;
use crate::members::next_changed_key;
use crate::node::{bruit_kv, bruit_node, changes_of, node_of};

/// A change to one key of one member's metadata.
#[repr(C)]
pub struct bruit_meta_change {
    /// The library's sizeof(bruit_meta_change).
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The member's name.
    pub member: *const c_char,
    /// The key that changed.
    pub key: *const c_char,
    /// The new value, followed by a NUL. NULL if the member deleted the key, died or left.
    pub value: *const c_void,
    /// The length of `value` in bytes.
    pub len: usize,
    /// The previous value, followed by a NUL. NULL if the key is new.
    pub before: *const c_void,
    /// The length of `before` in bytes.
    pub before_len: usize,
}

/// Receives a metadata change, which is valid only during the call. The rules of bruit_event_fn apply.
pub type bruit_meta_fn = Option<unsafe extern "C" fn(change: *const bruit_meta_change, user: *mut c_void)>;

/// Like bruit_node_set_meta(), with a TTL: the keys expire on all members unless you set them again in time.
/// Refreshing an unchanged value sends no message. bruit_node_set_meta() makes a key permanent.
///
///     const bruit_kv load = {sizeof load, "load", "0.7", 3};
///     bruit_node_set_meta_for(node, &load, 1, 30000);
///
/// \param ttl_ms at least 1.
/// \return as for bruit_node_set_meta().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_set_meta_for(
    node: *mut bruit_node,
    changes: *const bruit_kv,
    count: usize,
    ttl_ms: u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `count` elements of which each has strings and bytes, as the caller promises.
        let changes = unsafe { changes_of(changes, count) }?;
        if ttl_ms == 0 {
            return Err(invalid("ttl_ms is 0: expected at least 1, or use bruit_node_set_meta() for no TTL"));
        }
        node.set_meta_for(&changes, Duration::from_millis(ttl_ms)).map(|()| 0)
    })
}

/// Watches the metadata of all live members, including this node. It reports the existing keys, then every change. A
/// callback that falls behind gets only the latest value of each key. When a member dies or leaves, its keys are
/// reported as deleted.
///
///     void on_meta(const bruit_meta_change *change, void *user) {
///         if (change->value != NULL)
///             printf("%s set %s = %s\n", change->member, change->key, (const char *)change->value);
///         else
///             printf("%s deleted %s\n", change->member, change->key);
///     }
///
/// \param prefix report only keys with this prefix. "" matches all.
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_meta(
    node: *mut bruit_node,
    prefix: *const c_char,
    callback: bruit_meta_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or valid, as the caller promises.
        let (prefix, subscription) = unsafe { (text("prefix", prefix)?, Out::optional(subscription)) };
        let callback = function(callback)?;
        let id = User::offer(user, free_fn, |user| {
            let report = move |change: &MetaChange| {
                // Copies with a NUL byte after them.
                let [member, key] = [change.member.as_bytes(), change.key.as_bytes()].map(Blob::new);
                let [value, before] = [&change.value, &change.before].map(|value| value.as_deref().map(Blob::new));
                let start = |value: &Option<Blob>| value.as_ref().map_or(ptr::null(), |value| value.as_ptr().cast());
                let shown = bruit_meta_change {
                    size: size_of::<bruit_meta_change>() as u32,
                    reserved: 0,
                    member: member.as_ptr().cast(),
                    key: key.as_ptr().cast(),
                    value: start(&value),
                    len: value.as_ref().map_or(0, |value| value.len()),
                    before: start(&before),
                    before_len: before.as_ref().map_or(0, |value| value.len()),
                };
                let _theirs = Running::a_callback();
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                unsafe { callback(&raw const shown, user.data()) };
            };
            node.on_meta(prefix, Box::new(report))
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Iterates in key order over the metadata keys that an event added, changed or deleted.
///
///     for (const char *key = NULL; (key = bruit_event_next_key(event, key)) != NULL;)
///         printf("%s changed %s\n", event->member->name, key);
///
/// \param after the previous key, or NULL to start.
/// \return the next key, borrowed from the event, or NULL if there are no more or the event has no `before`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_event_next_key(event: *const bruit_event, after: *const c_char) -> *const c_char {
    guard_ptr(|| {
        // SAFETY: NULL or an event, as the caller promises.
        let event = unsafe { event.as_ref() }.ok_or_else(|| invalid("event is NULL: expected an event"))?;
        if event.before.is_null() || event.member.is_null() {
            return Ok(ptr::null());
        }
        // SAFETY: a string if it is not NULL, as the caller promises.
        let after = if after.is_null() { None } else { Some(unsafe { text("after", after) }?) };
        // SAFETY: both members belong to the event.
        unsafe { next_changed_key(event.before, event.member, after) }
    })
}

/// Gets the time since this node learned the current value of a member's metadata key. Setting an unchanged value
/// does not reset it. A node learns all existing values when it joins.
///
/// \param age_ms receives the age in milliseconds. Required.
/// \return BRUIT_OK, or BRUIT_E_NOT_FOUND if the member is not listed or has no such key.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_meta_age(
    node: *const bruit_node,
    member: *const c_char,
    key: *const c_char,
    age_ms: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or strings, NULL or valid, as the caller promises.
        let (member, key, age_ms) =
            unsafe { (text("member", member)?, text("key", key)?, Out::new("age_ms", age_ms)?) };
        age_ms.put(node.meta_age(member, key)?.as_millis() as u64);
        Ok(0)
    })
}

/// The buffer size, including the NUL, that fits any result of bruit_meta_from_int() and its siblings.
pub const BRUIT_META_TEXT_MAX: usize = 32;

/// Encodes an integer as a metadata value, such as "-7". Metadata values are untyped; this family of functions uses
/// the same text encoding as every other language binding.
///
///     char load[BRUIT_META_TEXT_MAX];
///     size_t len;
///     bruit_meta_from_double(0.7, load, sizeof load, &len);
///     bruit_kv change = {sizeof change, "load", load, len};
///     bruit_node_set_meta(node, &change, 1);
///
/// \param buf, cap, len a string buffer for the value. BRUIT_META_TEXT_MAX bytes always suffice.
/// \return BRUIT_OK or BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_from_int(value: i64, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { write(value, buf, cap, len) }
}

/// Like bruit_meta_from_int(), for a double. It writes the shortest decimal that round-trips: "0.7", "7.0".
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_from_double(value: f64, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { write(value, buf, cap, len) }
}

/// Like bruit_meta_from_int(), for a boolean. It writes "false" for 0 and "true" otherwise.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_from_bool(value: c_int, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { write(value != 0, buf, cap, len) }
}

/// Like bruit_meta_from_int(), for a timestamp. It writes RFC 3339 in UTC: "2026-12-20T06:03:42.123Z".
///
/// \param unix_ms Unix time in milliseconds, clamped to the end of the year 9999.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_from_time(unix_ms: u64, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { write(Wall(unix_ms), buf, cap, len) }
}

/// Parses a metadata value as an integer.
///
/// \param value a value from bruit_member_meta(), an event or a configuration.
/// \param len the length of `value` in bytes, or BRUIT_TEXT.
/// \param result receives the number. Required.
/// \return BRUIT_OK, or BRUIT_E_INVALID if the value is not of this type.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_to_int(value: *const c_void, len: usize, result: *mut i64) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { read(value, len, result, |value: i64| value) }
}

/// Like bruit_meta_to_int(), for a double. It also accepts integers.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_to_double(value: *const c_void, len: usize, result: *mut f64) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { read(value, len, result, |value: f64| value) }
}

/// Like bruit_meta_to_int(), for a boolean: "true" is 1 and "false" is 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_to_bool(value: *const c_void, len: usize, result: *mut c_int) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { read(value, len, result, |value: bool| value.into()) }
}

/// Like bruit_meta_to_int(), for a UTC timestamp. The result is Unix time in milliseconds.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_meta_to_time(value: *const c_void, len: usize, result: *mut u64) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { read(value, len, result, |value: Wall| value.0) }
}

/// # Safety
/// As for `put_text`.
unsafe fn write(value: impl MetaValue, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    // SAFETY: as promised by the caller.
    guard(|| unsafe { put_text(&value.to_meta(), buf, cap, len) })
}

/// # Safety
/// `value` is as `bytes_or_text` wants it, and `result` is NULL or valid.
unsafe fn read<T: MetaValue, R>(value: *const c_void, len: usize, result: *mut R, show: fn(T) -> R) -> c_int {
    guard(|| {
        // SAFETY: as promised by the caller.
        let (value, result) = unsafe { (bytes_or_text("value", value, len)?, Out::new("result", result)?) };
        result.put(show(meta_value::read(value)?));
        Ok(0)
    })
}
