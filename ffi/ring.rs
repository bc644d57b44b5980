//! Key ownership by rendezvous hashing. The core's `Ring` implements it.

use std::ffi::{c_char, c_int, c_void};
use std::{ptr, slice};

use bruit_core::error::Result;
use bruit_core::view::Ring;

use crate::convert::{Out, bytes_or_text, invalid, texts};
use crate::error::{guard, guard_or, guard_ptr};
use crate::members::{Shown, bruit_member, bruit_members, whole_view_of};

/// An immutable assignment of keys to the members of one snapshot, by rendezvous hashing. Members with equal
/// snapshots agree without communicating, and when a member goes away only its keys move. docs/guides/groups.md
/// states the guarantees.
///
/// Create one with bruit_ring_new() and free it with bruit_ring_free(). It is thread-safe and may outlive its
/// snapshot.
pub struct bruit_ring {
    ring: Ring,
    /// In the order of `ring.members()`.
    shown: Box<[Shown]>,
}

/// Builds a ring from the alive and suspect members that match the tags. Build a new one after each membership
/// event.
///
///     bruit_members *members;
///     bruit_ring *caches;
///     const char *tag = "role=cache";
///     if (bruit_node_members(node, &members) == BRUIT_OK && bruit_ring_new(members, &tag, 1, &caches) == BRUIT_OK) {
///         const bruit_member *owner = bruit_ring_owner(caches, "user:42", BRUIT_TEXT);
///         printf("%s\n", owner != NULL ? owner->name : "there is no cache");
///         bruit_ring_free(caches);
///     }
///     bruit_members_free(members);
///
/// \param tags filters that a member must all match: "key", "key=value" or "key*=substring". With a `tag_count` of
///         0, `tags` may be NULL and every member matches.
/// \param out receives the ring. Free it with bruit_ring_free().
/// \return BRUIT_OK, even if no member matches, or BRUIT_E_UNSUPPORTED with membership = partial, where members list
///         only their neighbours and so would disagree.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_new(
    members: *const bruit_members,
    tags: *const *const c_char,
    tag_count: usize,
    out: *mut *mut bruit_ring,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a snapshot, NULL or that many strings, NULL or valid, as the caller promises.
        let (view, tags, out) =
            unsafe { (whole_view_of(members)?, texts("tags", tags, tag_count)?, Out::new("out", out)?) };
        let ring = Ring::new(view, &tags)?;
        let shown = ring.members().iter().map(|member| Shown::new(member, 0, 0)).collect();
        out.put(Box::into_raw(Box::new(bruit_ring { ring, shown })));
        Ok(0)
    })
}

/// Frees a ring and its members. NULL is a no-op. A double free is undefined behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_free(ring: *mut bruit_ring) {
    guard(|| {
        if !ring.is_null() {
            // SAFETY: made by `bruit_ring_new`, and freed once, as the caller promises.
            drop(unsafe { Box::from_raw(ring) });
        }
        Ok(0)
    });
}

/// Returns the owner of a key, without allocating. The member is borrowed from the ring, and its `state_age_ms` and
/// `rtt_us` are 0. It has the flag BRUIT_MEMBER_LOCAL if this node is the owner.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \return the member, or NULL if the ring is empty or on error (see bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_owner(
    ring: *const bruit_ring,
    key: *const c_void,
    key_len: usize,
) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a ring, NULL, or that many bytes, or a string, as the caller promises.
        let (of, key) = unsafe { (ring_of("ring", ring)?, bytes_or_text("key", key, key_len)?) };
        let mut first = [0];
        Ok(if of.ring.rank(key, &mut first) > 0 { &raw const of.shown[first[0]].shown } else { ptr::null() })
    })
}

/// Gets a key's preference list: its owner, then the replicas in the order in which they would take over.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param out receives up to `cap` members, as from bruit_ring_owner(). May be NULL if `cap` is 0.
/// \return the number of members in the ring, which may exceed `cap`, or 0 on error (see bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_owners(
    ring: *const bruit_ring,
    key: *const c_void,
    key_len: usize,
    out: *mut *const bruit_member,
    cap: usize,
) -> usize {
    guard_or(0, || {
        // SAFETY: NULL or a ring, NULL, or that many bytes, or a string, as the caller promises.
        let (of, key) = unsafe { (ring_of("ring", ring)?, bytes_or_text("key", key, key_len)?) };
        if out.is_null() && cap > 0 {
            return Err(invalid(format!(
                "out is NULL: expected room for {cap} members, or cap = 0 to query the count"
            )));
        }
        let count = cap.min(of.shown.len());
        if count > 0 {
            // The caller's array first receives the members' positions, so that nothing has to be allocated.
            const { assert!(size_of::<usize>() == size_of::<*const bruit_member>()) };
            // SAFETY: `out` has room for `cap` pointers, as the caller promises. They are as large as numbers, and
            // zeros are valid for both.
            let places = unsafe {
                out.write_bytes(0, count);
                slice::from_raw_parts_mut(out.cast::<usize>(), count)
            };
            of.ring.rank(key, places);
            for at in 0..count {
                // SAFETY: as above.
                unsafe { out.add(at).write(&raw const of.shown[out.add(at).cast::<usize>().read()].shown) };
            }
        }
        Ok(of.shown.len())
    })
}

/// Tests whether a key's owner differs between two rings. Use it to rebalance: after a membership change, scan your
/// keys and hand over those that moved.
///
/// \param before the earlier ring.
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \return 1 if the key moved, otherwise 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_moved(
    ring: *const bruit_ring,
    before: *const bruit_ring,
    key: *const c_void,
    key_len: usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or rings, NULL, or that many bytes, or a string, as the caller promises.
        let (of, before) = unsafe { (ring_of("ring", ring)?, ring_of("before", before)?) };
        // SAFETY: as above.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        Ok(of.ring.moved(&before.ring, key).into())
    })
}

unsafe fn ring_of<'a>(what: &str, ring: *const bruit_ring) -> Result<&'a bruit_ring> {
    // SAFETY: NULL or a ring that is not freed meanwhile, as the caller promises.
    unsafe { ring.as_ref() }.ok_or_else(|| invalid(format!("{what} is NULL: expected a ring from bruit_ring_new()")))
}
