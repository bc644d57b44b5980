//! On-demand pings and anti-entropy, and inspection of the broadcast overlay.

use std::ffi::{c_char, c_int};

use bruit_core::id::NAME_MAX;
use bruit_core::runtime::Synced;

use crate::convert::{Out, put_text, text, wait};
use crate::error::guard;
use crate::node::{bruit_node, node_of};
use crate::sized_structs::{Filled, FilledArray, up_to};

/// The result of bruit_node_sync(). Set `size` before the call.
#[repr(C)]
pub struct bruit_synced {
    /// sizeof(bruit_synced).
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The number of membership and metadata changes that this node learned during the sync, from any member.
    pub learned: u64,
    /// The number of members for which this node had newer state than the peer.
    pub told: u64,
    /// The number of missed broadcasts recovered.
    pub broadcasts: u64,
    /// The duration in microseconds.
    pub took_us: u64,
    /// The peer's name.
    pub member: [c_char; 256],
}

// SAFETY: integers, the size first.
unsafe impl Filled for bruit_synced {
    const NAME: &'static str = "bruit_synced";
    const LEAST: usize = up_to!(bruit_synced, member);
}

/// Pings a member and measures the round-trip time.
///
/// \param timeout_ms must not be 0. -1 blocks until the member responds, dies or leaves.
/// \param rtt_us receives the round-trip time in microseconds. May be NULL.
/// \return BRUIT_OK, the errors of bruit_node_request(), or BRUIT_E_TIMEOUT if the response was late or either
///         datagram was lost.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_ping(
    node: *mut bruit_node,
    member: *const c_char,
    timeout_ms: c_int,
    rtt_us: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or valid, as the caller promises.
        let (member, rtt_us) = unsafe { (text("member", member)?, Out::optional(rtt_us)) };
        rtt_us.put(node.ping(member, wait(timeout_ms)?)?.as_micros() as u64);
        Ok(0)
    })
}

/// Runs anti-entropy with a member now, reconciling membership, metadata and broadcasts. Members also do this
/// periodically.
///
/// \param member the peer's name, or NULL for a random member.
/// \param timeout_ms must not be 0. -1 blocks until the member responds, dies or leaves.
/// \param out receives the result. May be NULL.
/// \return BRUIT_OK, the errors of bruit_node_request(), or BRUIT_E_NOT_FOUND if there is no such member or this
///         node is alone.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_sync(
    node: *mut bruit_node,
    member: *const c_char,
    timeout_ms: c_int,
    out: *mut bruit_synced,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, as the caller promises.
        let member = if member.is_null() { None } else { Some(unsafe { text("member", member) }?) };
        // SAFETY: NULL or valid, as the caller promises.
        let place = unsafe { FilledArray::new("out", out, usize::from(!out.is_null())) }?;
        place.check_size()?;
        let synced = node.sync(member, wait(timeout_ms)?)?;
        if place.len() > 0 {
            // SAFETY: the caller allows writes.
            unsafe { place.put(0, shown(&synced)) };
        }
        Ok(0)
    })
}

fn shown(synced: &Synced) -> bruit_synced {
    const { assert!(NAME_MAX < 256) };
    let mut member = [0; 256];
    member.iter_mut().zip(synced.member.bytes()).for_each(|(to, from)| *to = from as c_char);
    bruit_synced {
        size: size_of::<bruit_synced>() as u32,
        reserved: 0,
        learned: synced.learned,
        told: synced.told,
        broadcasts: synced.broadcasts,
        took_us: synced.took.as_micros() as u64,
        member,
    }
}

/// Lists this node's neighbours in the broadcast overlay (its active view). The list is empty before the cluster's
/// first broadcast, and with broadcast = rumor.
///
/// \param buf, cap, len a string buffer for the names, separated by newlines.
/// \return the number of neighbours, BRUIT_E_BUFFER, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_neighbours(
    node: *const bruit_node,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let names: Vec<String> = node_of(node)?.neighbours()?.iter().map(ToString::to_string).collect();
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_lines(&names, buf, cap, len) }
    })
}

/// Lists this node's passive view: the addresses that it keeps in reserve to replace lost neighbours.
///
/// \param buf, cap, len a string buffer for the addresses, separated by newlines.
/// \return the number of addresses, BRUIT_E_BUFFER, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_passive_view(
    node: *const bruit_node,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let addresses: Vec<String> = node_of(node)?.passive_view()?.iter().map(ToString::to_string).collect();
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_lines(&addresses, buf, cap, len) }
    })
}

/// # Safety
/// `buf` is NULL or has `cap` bytes, and `len` is NULL or valid.
unsafe fn put_lines(
    lines: &[String],
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> bruit_core::error::Result<c_int> {
    // SAFETY: as promised.
    unsafe { put_text(&lines.join("\n"), buf, cap, len) }.map(|_| crate::convert::count(lines.len()))
}
