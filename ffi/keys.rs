//! Key rotation in a running cluster.

use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr;

use bruit_core::error::Result;
use bruit_core::runtime::{KeyReport, KeyScope, MemberKeys, Node, Wait};

use crate::convert::{Out, bytes, c_string, check_flags, count, invalid, wait};
use crate::error::{guard, guard_or, guard_ptr};
use crate::node::{bruit_node, node_of};

/// Apply the operation to every member's keyring, not only this node's.
pub const BRUIT_KEYS_EVERYWHERE: u32 = 1;

/// A report of each member's keyring. Free it with bruit_keys_free(). It is thread-safe and may outlive its node.
pub struct bruit_keys {
    members: Box<[bruit_member_keys]>,
    /// Keeps the names and numbers that `members` points to.
    _held: Vec<(CString, Box<[u64]>)>,
}

// SAFETY: it never changes after it was made, and it owns what its pointers point to.
unsafe impl Send for bruit_keys {}
// SAFETY: as above.
unsafe impl Sync for bruit_keys {}

/// One member's keyring. Keys appear as fingerprints, which are the same throughout the cluster and reveal nothing
/// about the key.
#[repr(C)]
pub struct bruit_member_keys {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// 1 if the member responded in time. If 0, it may still have applied the change.
    pub answered: u32,
    /// The member's name.
    pub name: *const c_char,
    /// The fingerprints of the keys that the member decrypts with.
    pub keys: *const u64,
    /// The number of elements in `keys`.
    pub count: usize,
    /// The fingerprint of the key that the member encrypts with, or 0 if it sends plaintext or did not respond.
    pub seals: u64,
}

/// Adds a key to those that the node accepts for decryption. On error, nothing changes.
///
/// To rotate the cluster key, install the new key everywhere, switch to it everywhere with bruit_keys_use(), and
/// remove the old key everywhere with bruit_keys_remove(). Start each step only after the previous call has returned
/// 0.
///
/// With BRUIT_KEYS_EVERYWHERE, every member adopts this node's keyring, including this change. An offline member
/// adopts it on its return, provided that the others still accept its key.
///
/// Keys are sent encrypted with the current key, so if that key is compromised, distribute the new one through each
/// member's configuration instead. In any case, add it to the configuration, because a restarted node starts with
/// its configured keys unless it has a "keyring_file". In edition 2, a node with a "data_dir" has one by default.
///
/// \param key 32 random bytes.
/// \param flags 0 or BRUIT_KEYS_EVERYWHERE.
/// \param timeout_ms how long to wait for other members. 0 does not block; -1 blocks indefinitely.
/// \param out receives the members' keyrings. Free them with bruit_keys_free(). May be NULL.
/// \return the number of members that did not respond, or:
///         - BRUIT_E_LIMIT: six keys are already installed.
///         - BRUIT_E_AUTH: members are sending plaintext, which must not carry keys. Install the key on each member
///           instead.
///         - BRUIT_E_STATE: the node is not running, or has membership = partial.
///         - BRUIT_E_BUSY: too much data is in flight.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_install(
    node: *mut bruit_node,
    key: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    out: *mut *mut bruit_keys,
) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { change(node, (key, len), flags, timeout_ms, out, Node::install_key) }
}

/// Switches encryption to an installed key. The parameters are those of bruit_keys_install().
///
/// \return as for bruit_keys_install(), or BRUIT_E_NOT_FOUND if the key is not installed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_use(
    node: *mut bruit_node,
    key: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    out: *mut *mut bruit_keys,
) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { change(node, (key, len), flags, timeout_ms, out, Node::use_key) }
}

/// Removes a key, so that packets encrypted with it are rejected. The parameters are those of bruit_keys_install().
///
/// \return as for bruit_keys_install(), or:
///         - BRUIT_E_NOT_FOUND: the key is not installed.
///         - BRUIT_E_STATE: the key is in use for encryption.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_remove(
    node: *mut bruit_node,
    key: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    out: *mut *mut bruit_keys,
) -> c_int {
    // SAFETY: as the caller promises.
    unsafe { change(node, (key, len), flags, timeout_ms, out, Node::remove_key) }
}

/// Lists the installed keys. The parameters and results are those of bruit_keys_install(), but `out` is required.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_list(
    node: *mut bruit_node,
    flags: u32,
    timeout_ms: c_int,
    out: *mut *mut bruit_keys,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        let report = node.keys(scope(flags, wait(timeout_ms)?)?)?;
        let silent = report.silent.len();
        out.put(Box::into_raw(Box::new(bruit_keys::new(report))));
        Ok(count(silent))
    })
}

/// Returns the number of members in a report, including this node and those that did not respond; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_len(keys: *const bruit_keys) -> usize {
    // SAFETY: as the caller promises.
    guard_or(0, || Ok(unsafe { given(keys) }?.members.len()))
}

/// Returns the keyring at `index`, borrowed from the report, or NULL if `index` is out of range. Index 0 is this
/// node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_at(keys: *const bruit_keys, index: usize) -> *const bruit_member_keys {
    guard_ptr(|| {
        // SAFETY: NULL or one that was not freed, as the caller promises.
        let keys =
            unsafe { keys.as_ref() }.ok_or_else(|| crate::convert::invalid("keys is NULL: expected a bruit_keys"))?;
        Ok(keys.members.get(index).map_or(ptr::null(), ptr::from_ref))
    })
}

/// Frees a report. NULL is a no-op. A double free is undefined behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_free(keys: *mut bruit_keys) {
    guard(|| {
        if !keys.is_null() {
            // SAFETY: made by a call above, and freed once, as the caller promises.
            drop(unsafe { Box::from_raw(keys) });
        }
        Ok(0)
    });
}

/// # Safety
/// As for `bruit_keys_install`.
unsafe fn change(
    node: *mut bruit_node,
    (key, len): (*const c_void, usize),
    flags: u32,
    timeout_ms: c_int,
    out: *mut *mut bruit_keys,
    what: impl FnOnce(&Node, &[u8], KeyScope) -> Result<KeyReport>,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `len` bytes, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes("key", key, len)?, Out::optional(out)) };
        let report = what(&node, key, scope(flags, wait(timeout_ms)?)?)?;
        let silent = report.silent.len();
        out.put_with(|| Box::into_raw(Box::new(bruit_keys::new(report))));
        Ok(count(silent))
    })
}

/// # Safety
/// NULL, or one that was not freed.
unsafe fn given<'a>(keys: *const bruit_keys) -> Result<&'a bruit_keys> {
    // SAFETY: as promised.
    unsafe { keys.as_ref() }.ok_or_else(|| invalid("keys is NULL: expected a bruit_keys"))
}

pub(crate) fn scope(flags: u32, wait: Wait) -> Result<KeyScope> {
    check_flags!(flags, BRUIT_KEYS_EVERYWHERE)?;
    Ok(if flags == 0 { KeyScope::Here } else { KeyScope::Everywhere(wait) })
}

impl bruit_keys {
    pub(crate) fn new(report: KeyReport) -> bruit_keys {
        let answered = report.members.iter().map(|MemberKeys { name, opens, seals, .. }| {
            let opens: Box<[u64]> = opens.iter().map(|key| key.0).collect();
            (1, (c_string(name), opens), seals.map_or(0, |key| key.0))
        });
        let silent = report.silent.iter().map(|name| (0, (c_string(name), Box::default()), 0));
        let (mut members, mut all) = (Vec::new(), Vec::new());
        for (answered, held, seals) in answered.chain(silent) {
            let (name, keys, count) = (held.0.as_ptr(), held.1.as_ptr(), held.1.len());
            members.push(bruit_member_keys {
                size: size_of::<bruit_member_keys>() as u32,
                answered,
                name,
                keys,
                count,
                seals,
            });
            // The bytes behind the pointers do not move.
            all.push(held);
        }
        bruit_keys { members: members.into(), _held: all }
    }
}
