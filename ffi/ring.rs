//! Who owns a key. core's `view::ring` has the rules.

use std::ffi::{c_char, c_int, c_void};
use std::{ptr, slice};

use bruit_core::error::Result;
use bruit_core::view::Ring;

use crate::convert::{Out, bytes_or_text, invalid, texts};
use crate::error::{guard, guard_or, guard_ptr};
use crate::members::{Shown, bruit_member, bruit_members, whole_view_of};

/// Says which members own a key, as of one snapshot. It never changes. Members with equal snapshots agree without a
/// message, and when a member ends, only its own keys move. docs/guides/groups.md says what is promised.
///
/// Make a ring with bruit_ring_new() and free it with bruit_ring_free(). Several threads may use it at once, and it may
/// outlive its snapshot.
pub struct bruit_ring {
    ring: Ring,
    /// In the order of `ring.members()`.
    shown: Box<[Shown]>,
}

/// Makes a ring of the members that have all of these tags and are alive or suspected. Make another one after an event
/// about a member.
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
/// \param tags each "key", "key=value", or "key*=part of the value". May be NULL if `tag_count` is 0: all members.
/// \param out receives the ring.
/// \return BRUIT_OK, also if no member has the tags; BRUIT_E_UNSUPPORTED: the node has membership = partial. It lists its
///         neighbours only, so members would not agree.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_new(
    members: *const bruit_members,
    tags: *const *const c_char,
    tag_count: usize,
    out: *mut *mut bruit_ring,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a snapshot, NULL or that many texts, NULL or valid, as the caller promises.
        let (view, tags, out) =
            unsafe { (whole_view_of(members)?, texts("tags", tags, tag_count)?, Out::new("out", out)?) };
        let ring = Ring::new(view, &tags)?;
        let shown = ring.members().iter().map(|member| Shown::new(member, 0, 0)).collect();
        out.put(Box::into_raw(Box::new(bruit_ring { ring, shown })));
        Ok(0)
    })
}

/// Frees a ring and its members. NULL is allowed. Freeing a ring twice is undefined.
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

/// The member that owns a key. It belongs to the ring, and has no `state_age_ms` and no `rtt_us`. BRUIT_MEMBER_LOCAL in
/// its flags says that it is this node. The call takes less than a microsecond with 100 members, and allocates nothing.
///
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \return the member; NULL if the ring has none, or if the call failed (see bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_owner(
    ring: *const bruit_ring,
    key: *const c_void,
    key_len: usize,
) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a ring, NULL, or that many bytes, or a text, as the caller promises.
        let (of, key) = unsafe { (ring_of("ring", ring)?, bytes_or_text("key", key, key_len)?) };
        let mut first = [0];
        Ok(if of.ring.rank(key, &mut first) > 0 { &raw const of.shown[first[0]].shown } else { ptr::null() })
    })
}

/// The owner of a key and its replicas, the best first. If the owner ends, the next one owns the key.
///
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \param out receives up to `cap` members, as from bruit_ring_owner(). May be NULL if `cap` is 0.
/// \return how many members the ring has, which may be more than `cap`; 0 also if the call failed (see
///         bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_owners(
    ring: *const bruit_ring,
    key: *const c_void,
    key_len: usize,
    out: *mut *const bruit_member,
    cap: usize,
) -> usize {
    guard_or(0, || {
        // SAFETY: NULL or a ring, NULL, or that many bytes, or a text, as the caller promises.
        let (of, key) = unsafe { (ring_of("ring", ring)?, bytes_or_text("key", key, key_len)?) };
        if out.is_null() && cap > 0 {
            return Err(invalid(format!(
                "out is NULL: expected room for {cap} members, or cap = 0 to ask for their number"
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

/// Whether a key has another owner than in an earlier ring. After a change of members, a program goes through the keys
/// that it has, and hands over those that moved.
///
/// \param before the earlier ring.
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \return 1 or 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_ring_moved(
    ring: *const bruit_ring,
    before: *const bruit_ring,
    key: *const c_void,
    key_len: usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or rings, NULL, or that many bytes, or a text, as the caller promises.
        let (of, before) = unsafe { (ring_of("ring", ring)?, ring_of("before", before)?) };
        // SAFETY: as above.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        Ok(of.ring.moved(&before.ring, key).into())
    })
}

unsafe fn ring_of<'a>(what: &str, ring: *const bruit_ring) -> Result<&'a bruit_ring> {
    // SAFETY: NULL or a ring that is not freed meanwhile, as the caller promises.
    unsafe { ring.as_ref() }
        .ok_or_else(|| invalid(format!("{what} is NULL: expected a ring that bruit_ring_new() gave")))
}
