//! Per-member statistics and gossip tracing.

use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr;

use bruit_core::config::Cipher;
use bruit_core::runtime::GossipEvent;
use bruit_core::view::About;

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, c_string, function, text};
use crate::error::{Running, guard};
use crate::node::{bruit_node, node_of};
use crate::sized_structs::{Filled, FilledArray, up_to};

/// This node's statistics about one member, from bruit_node_about(). Set `size` before the call.
///
/// The counts reset when the member restarts. They include requests, replies, query answers, and the replication
/// traffic of collections and event logs. Byte streams count only toward the byte totals.
#[repr(C)]
pub struct bruit_about {
    /// sizeof(bruit_about).
    pub size: u32,
    /// A score from 0 to 100. A ping without a timely direct response subtracts 5, and each response adds 1. With
    /// detector = phi, silences and heartbeats count instead.
    pub reliability: u32,
    /// Milliseconds since the member's last packet, accurate to 250 ms, or -1 if none has arrived since it was
    /// listed.
    pub heard_ms: i64,
    /// The smoothed round-trip time in microseconds, or 0 if unknown.
    pub rtt_us: u64,
    /// The phi accrual suspicion level, or -1 unless detector = phi.
    pub phi: f64,
    /// Messages sent to the member.
    pub messages_sent: u64,
    /// The size of their topics and payloads.
    pub bytes_sent: u64,
    /// Messages received from the member.
    pub messages_received: u64,
    /// The size of their topics and payloads.
    pub bytes_received: u64,
    /// Messages that the member has not yet acknowledged. Datagrams are never queued.
    pub messages_queued: u64,
    /// The size of their topics and payloads.
    pub bytes_queued: u64,
}

/// bruit_node_about_wire(): ChaCha20-Poly1305.
pub const BRUIT_CIPHER_CHACHA20_POLY1305: u32 = 1;
/// AES-256-GCM.
pub const BRUIT_CIPHER_AES_256_GCM: u32 = 2;
/// This node compresses large packets to the member, because both have the same "compressor".
pub const BRUIT_WIRE_COMPRESSED: u32 = 4;

/// Describes this node's packets to a member. With cipher = auto, small ones use ChaCha20-Poly1305 regardless.
///
/// \return a BRUIT_CIPHER_* bit unless they are plaintext, and BRUIT_WIRE_COMPRESSED; or an error of bruit_node_about().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_about_wire(node: *const bruit_node, member: *const c_char) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, as the caller promises.
        let about = node_of(node)?.about(unsafe { text("member", member) }?)?;
        let cipher = match about.cipher {
            None => 0,
            Some(Cipher::Aes256Gcm) => BRUIT_CIPHER_AES_256_GCM,
            Some(_) => BRUIT_CIPHER_CHACHA20_POLY1305,
        };
        Ok((cipher | if about.is_compressed { BRUIT_WIRE_COMPRESSED } else { 0 }) as c_int)
    })
}

// SAFETY: numbers only, the size first.
unsafe impl Filled for bruit_about {
    const NAME: &'static str = "bruit_about";
    const LEAST: usize = up_to!(bruit_about, bytes_queued);
}

/// Gets a member's last-heard time, reliability score and traffic counts.
///
///     bruit_about about = {sizeof about};
///     if (bruit_node_about(node, "b", &about) == BRUIT_OK)
///         printf("score %d, %llu bytes queued\n", (int)about.reliability, (unsigned long long)about.bytes_queued);
///
/// \param member the name of a member in any state.
/// \param out receives the statistics. Required.
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: no such member.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_about(
    node: *const bruit_node,
    member: *const c_char,
    out: *mut bruit_about,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or valid, as the caller promises.
        let (member, place) = unsafe { (text("member", member)?, FilledArray::new("out", out, 1)?) };
        place.check_size()?;
        let about = node.about(member)?;
        // SAFETY: the caller allows writes.
        unsafe { place.put(0, shown(&about)) };
        Ok(0)
    })
}

fn shown(about: &About) -> bruit_about {
    bruit_about {
        size: size_of::<bruit_about>() as u32,
        reliability: about.reliability,
        heard_ms: about.heard.map_or(-1, |ago| ago.as_millis() as i64),
        rtt_us: about.rtt.as_micros() as u64,
        phi: about.phi.unwrap_or(-1.0),
        messages_sent: about.sent.messages,
        bytes_sent: about.sent.bytes,
        messages_received: about.received.messages,
        bytes_received: about.received.bytes,
        messages_queued: about.queued.messages,
        bytes_queued: about.queued.bytes,
    }
}

/// bruit_gossip.kind: this node sent a gossip round of membership updates. Updates piggybacked on other packets are
/// not reported.
pub const BRUIT_GOSSIP_ROUND: u32 = 1;
/// This node reconciled membership and metadata with a peer, by periodic anti-entropy or bruit_node_sync().
pub const BRUIT_GOSSIP_EXCHANGE: u32 = 2;
/// The callback fell behind and missed `count` reports.
pub const BRUIT_GOSSIP_MISSED: u32 = 3;
/// A "gossip_interval" has passed, whether or not there was news. A slow callback or a paused node skips ticks.
pub const BRUIT_GOSSIP_TICK: u32 = 4;
/// A packet to or from `members[0]` described its sender's member table. Either `sent` or `received` is 1.
pub const BRUIT_GOSSIP_DIGEST: u32 = 5;
/// A packet to or from `members[0]` carried updates about the further `members`. Either `sent` or `received` is their
/// number.
pub const BRUIT_GOSSIP_DELTA: u32 = 6;

/// For bruit_node_on_gossip_with(): selects BRUIT_GOSSIP_ROUND and BRUIT_GOSSIP_EXCHANGE.
pub const BRUIT_TRACE_ROUNDS: u32 = 1;
/// Selects BRUIT_GOSSIP_TICK.
pub const BRUIT_TRACE_TICKS: u32 = 2;
/// Selects BRUIT_GOSSIP_DIGEST and BRUIT_GOSSIP_DELTA.
pub const BRUIT_TRACE_DELTAS: u32 = 4;

/// A report from bruit_node_on_gossip(). It is valid only during its callback. Fields that do not apply are 0.
#[repr(C)]
pub struct bruit_gossip {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// One of BRUIT_GOSSIP_*.
    pub kind: u32,
    /// The names of the round's recipients, or of the exchange's peer.
    pub members: *const *const c_char,
    /// The number of names in `members`.
    pub member_count: usize,
    /// ROUND: the number of updates sent, over all packets. EXCHANGE: the number of members for which this node had
    /// newer state than the peer.
    pub sent: u64,
    /// EXCHANGE: the number of membership and metadata changes that this node learned meanwhile, from any member.
    pub received: u64,
    /// EXCHANGE: the number of missed broadcasts recovered.
    pub broadcasts: u64,
    /// ROUND: the total size of the packets.
    pub bytes: u64,
    /// EXCHANGE: the duration in microseconds.
    pub took_us: u64,
    /// MISSED: the number of reports missed.
    pub count: u64,
    /// EXCHANGE: BRUIT_OK, or BRUIT_E_TIMEOUT or BRUIT_E_UNREACHABLE if it ended early.
    pub status: i32,
    /// Reserved; always 0.
    pub reserved: u32,
}

/// Receives a gossip report. The rules of bruit_event_fn apply.
pub type bruit_gossip_fn = Option<unsafe extern "C" fn(gossip: *const bruit_gossip, user: *mut c_void)>;

/// Traces this node's gossip rounds and anti-entropy exchanges from now on. Tracing costs nothing without a
/// subscriber; with one, each exchange takes up to three extra pings.
///
///     void on_gossip(const bruit_gossip *gossip, void *user) {
///         if (gossip->kind == BRUIT_GOSSIP_EXCHANGE)
///             printf("%s: received %d changes\n", gossip->members[0], (int)gossip->received);
///     }
///
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_gossip(
    node: *mut bruit_node,
    callback: bruit_gossip_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    // SAFETY: the caller makes the same promises.
    unsafe { bruit_node_on_gossip_with(node, BRUIT_TRACE_ROUNDS, callback, user, free_fn, subscription) }
}

/// Like bruit_node_on_gossip(), for the reports that `mask` selects: any of BRUIT_TRACE_*.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_on_gossip_with(
    node: *mut bruit_node,
    mask: u32,
    callback: bruit_gossip_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        let callback = function(callback)?;
        // SAFETY: NULL or valid, as the caller promises.
        let subscription = unsafe { Out::optional(subscription) };
        let id = User::offer(user, free_fn, |user| {
            let report = move |event: &GossipEvent| {
                report(event, |gossip| {
                    let _theirs = Running::a_callback();
                    // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                    unsafe { callback(gossip, user.data()) };
                });
            };
            node.on_gossip_with(mask, Box::new(report))
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Calls `f` with the event's C representation.
fn report(event: &GossipEvent, f: impl FnOnce(*const bruit_gossip)) {
    let mut shown = bruit_gossip {
        size: size_of::<bruit_gossip>() as u32,
        kind: 0,
        members: ptr::null(),
        member_count: 0,
        sent: 0,
        received: 0,
        broadcasts: 0,
        bytes: 0,
        took_us: 0,
        count: 0,
        status: 0,
        reserved: 0,
    };
    let names: Vec<CString> = match event {
        GossipEvent::Round { to, news, bytes } => {
            (shown.kind, shown.sent, shown.bytes) = (BRUIT_GOSSIP_ROUND, *news, *bytes);
            to.iter().map(|name| c_string(name)).collect()
        }
        GossipEvent::Exchanged { member, learned, told, broadcasts, took, error } => {
            (shown.kind, shown.sent, shown.received) = (BRUIT_GOSSIP_EXCHANGE, *told, *learned);
            (shown.broadcasts, shown.took_us) = (*broadcasts, took.as_micros() as u64);
            shown.status = error.as_ref().map_or(0, |error| error.code as i32);
            vec![c_string(member)]
        }
        GossipEvent::Missed(count) => {
            (shown.kind, shown.count) = (BRUIT_GOSSIP_MISSED, *count);
            Vec::new()
        }
        GossipEvent::Tick => {
            shown.kind = BRUIT_GOSSIP_TICK;
            Vec::new()
        }
        GossipEvent::Digest { member, is_sent } => {
            (shown.kind, shown.sent, shown.received) = (BRUIT_GOSSIP_DIGEST, u64::from(*is_sent), u64::from(!is_sent));
            vec![c_string(member)]
        }
        GossipEvent::Delta { member, is_sent, about } => {
            shown.kind = BRUIT_GOSSIP_DELTA;
            (shown.sent, shown.received) = if *is_sent { (about.len() as u64, 0) } else { (0, about.len() as u64) };
            [member].into_iter().chain(about).map(|name| c_string(name)).collect()
        }
        // The core has no other variants.
        _ => return,
    };
    let members: Vec<*const c_char> = names.iter().map(|name| name.as_ptr()).collect();
    (shown.members, shown.member_count) = (members.as_ptr(), members.len());
    f(&raw const shown);
}
