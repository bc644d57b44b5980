//! Snapshots of the member list. A snapshot holds the core's view, which all callers share until the next change. The C
//! representation, with its NUL-terminated strings, is built lazily in chunks, so a snapshot costs no more than the
//! view.

use std::ffi::{c_char, c_int, c_void};
use std::ops::Bound;
use std::ptr;
use std::sync::{Arc, OnceLock};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::Node;
use bruit_core::view::{Filter, Member, Meta, View, changed_keys};

use crate::convert::{Out, invalid, put_text, text, texts};
use crate::error::{guard, guard_or, guard_ptr};
use crate::node::{bruit_node, node_of};

/// bruit_member.state: the member is responding. No version will add to these four states.
pub const BRUIT_MEMBER_ALIVE: u32 = 1;
/// The member failed a probe, but can still refute the suspicion.
pub const BRUIT_MEMBER_SUSPECT: u32 = 2;
/// The member did not refute the suspicion in time and was declared dead.
pub const BRUIT_MEMBER_DEAD: u32 = 3;
/// The member left gracefully.
pub const BRUIT_MEMBER_LEFT: u32 = 4;

/// bruit_member.flags: the member is this node.
pub const BRUIT_MEMBER_LOCAL: u32 = 1;
/// bruit_member.flags: the member is one of this node's neighbours in the overlay.
pub const BRUIT_MEMBER_NEIGHBOUR: u32 = 2;

/// The maximum length of a member's name in bytes, excluding the NUL.
pub const BRUIT_NAME_MAX: usize = 255;

/// An immutable snapshot of the member list, sorted by name. Get one from bruit_node_members() and free it with
/// bruit_members_free(). It is thread-safe and may outlive its node. Snapshots of the same version share their data.
pub struct bruit_members {
    view: Arc<View>,
    /// One lazily converted chunk per `RUN` members.
    runs: Box<[OnceLock<Box<[Shown]>>]>,
    /// The node lists its neighbours only: `membership = partial`.
    is_partial: bool,
}

/// Private storage behind a bruit_member.
pub struct bruit_member_data {
    /// Name, address and IP, each with a NUL.
    text: Box<[u8]>,
    meta: Arc<Meta>,
    meta_shown: OnceLock<ShownMeta>,
}

/// A member as of a snapshot or event, which owns it and frees it.
#[repr(C)]
pub struct bruit_member {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// One of BRUIT_MEMBER_ALIVE, _SUSPECT, _DEAD and _LEFT.
    pub state: u32,
    /// Any of BRUIT_MEMBER_LOCAL and BRUIT_MEMBER_NEIGHBOUR.
    pub flags: u32,
    /// The UDP and TCP port. Later versions may report 0 for an address without one.
    pub port: u32,
    /// The name, unique in the cluster: 1 to BRUIT_NAME_MAX bytes of UTF-8.
    pub name: *const c_char,
    /// The advertised address, such as "10.0.0.7:18946" or "[fd00::7]:18946". Later versions may add other forms.
    /// `ip` and `port` hold its parts.
    pub address: *const c_char,
    /// The IP address, such as "10.0.0.7" or "fd00::7", or "" if the address has none.
    pub ip: *const c_char,
    /// Orders the instances that have used this name: a restarted member has a higher epoch.
    pub epoch: u64,
    /// The SWIM incarnation number: how many suspicions this instance has refuted.
    pub incarnation: u64,
    /// The time spent in `state`, on this node's clock; 0 in events.
    pub state_age_ms: u64,
    /// The smoothed round-trip time of probes; 0 if unknown, and in events.
    pub rtt_us: u64,
    /// The member's wire protocol version.
    pub protocol: u32,
    /// The value of the member's option "app_version".
    pub app_version: u32,
    /// Private. Used by bruit_member_meta() and related functions.
    pub data: *const bruit_member_data,
}

/// Returns the name of a member state as a static string, such as "ALIVE", or "UNKNOWN". Never NULL.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_member_state_name(state: u32) -> *const c_char {
    match state {
        BRUIT_MEMBER_ALIVE => c"ALIVE",
        BRUIT_MEMBER_SUSPECT => c"SUSPECT",
        BRUIT_MEMBER_DEAD => c"DEAD",
        BRUIT_MEMBER_LEFT => c"LEFT",
        _ => c"UNKNOWN",
    }
    .as_ptr()
}

/// Takes a snapshot of the member list. It includes this node, and dead and departed members until they are
/// forgotten.
///
/// The first snapshot after a change, or after a second has passed, takes time linear in the number of members.
/// Others share its data and take constant time.
///
/// \param out receives the snapshot. Free it with bruit_members_free().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node was never started.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_members(node: *const bruit_node, out: *mut *mut bruit_members) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        let node = node_of(node)?;
        let is_partial = node.get("membership")? == "partial";
        out.put(Box::into_raw(Box::new(bruit_members::new(node.members()?, is_partial))));
        Ok(0)
    })
}

/// Frees a snapshot and its members. NULL is a no-op. A double free is undefined behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_free(members: *mut bruit_members) {
    guard(|| {
        if !members.is_null() {
            // SAFETY: made by `bruit_node_members`, and freed once, as the caller promises.
            drop(unsafe { Box::from_raw(members) });
        }
        Ok(0)
    });
}

/// Returns the current version of the member list, which increases with every change that an event reports. A
/// snapshot includes an event if the event's `view` is at most the snapshot's version.
///
/// \return the version, or 0 before the node starts or on error (see bruit_last_error()).
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_view(node: *const bruit_node) -> u64 {
    guard_or(0, || Ok(node_of(node)?.view()))
}

/// Returns the number of members in a snapshot, including this node and dead and departed members; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_len(members: *const bruit_members) -> usize {
    // SAFETY: NULL or a snapshot, as the caller promises.
    guard_or(0, || Ok(unsafe { snapshot(members) }?.view.members.len()))
}

/// Serializes a snapshot as JSON: {"view": 7, "local": "a", "members": [{"name": "a", "state": "alive", ...}]}.
///
/// \param buf, cap, len a string buffer for the JSON.
/// \return BRUIT_OK or BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_json(
    members: *const bruit_members,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a snapshot, as the caller promises.
        let view = &*unsafe { snapshot(members) }?.view;
        let text = serde_json::to_string(view).expect("the keys are texts, and no part of it can fail");
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&text, buf, cap, len) }
    })
}

/// Returns a snapshot's version, for comparison with bruit_event.view; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_view(members: *const bruit_members) -> u64 {
    // SAFETY: NULL or a snapshot, as the caller promises.
    guard_or(0, || Ok(unsafe { snapshot(members) }?.view.version))
}

/// Returns this node's entry in a snapshot; NULL for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_local(members: *const bruit_members) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a snapshot, as the caller promises.
        let members = unsafe { snapshot(members) }?;
        Ok(members.show(members.view.local))
    })
}

/// Returns the member at `index` in name order, or NULL if `index` is out of range.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_at(members: *const bruit_members, index: usize) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a snapshot, as the caller promises.
        let members = unsafe { snapshot(members) }?;
        let len = members.view.members.len();
        if index >= len {
            return Err(Error::new(
                Code::NotFound,
                format!("index is {index}: expected one below {len}, the number of members in the snapshot"),
            ));
        }
        Ok(members.show(index))
    })
}

/// Returns the member with this name, in any state, or NULL if there is none.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_find(members: *const bruit_members, name: *const c_char) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a snapshot, NULL or a string, as the caller promises.
        let (members, name) = unsafe { (snapshot(members)?, text("name", name)?) };
        match members.view.position(name) {
            Some(index) => Ok(members.show(index)),
            None => Err(Error::new(Code::NotFound, format!("the snapshot has no member named {name:?}"))),
        }
    })
}

/// Checks a tag, for the calls that return a count: "key", "key=value" or "key*=substring".
///
/// \return BRUIT_OK or BRUIT_E_INVALID.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_tag_check(tag: *const c_char) -> c_int {
    // SAFETY: NULL or a string, as the caller promises.
    guard(|| Filter::new(&[unsafe { text("tag", tag) }?]).map(|_| 0))
}

/// Finds the alive and suspect members that match a tag, in name order.
///
/// \param key_or_key_value "role" matches members that have this metadata key; "role=db" also requires the value.
/// \param out receives up to `cap` members, borrowed from the snapshot. May be NULL if `cap` is 0.
/// \return the number of matches, which may exceed `cap`, or 0 on error (see bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_with(
    members: *const bruit_members,
    key_or_key_value: *const c_char,
    out: *mut *const bruit_member,
    cap: usize,
) -> usize {
    guard_or(0, || {
        // SAFETY: NULL or a snapshot, NULL or a string, as the caller promises.
        let (members, tag) = unsafe { (snapshot(members)?, text("key_or_key_value", key_or_key_value)?) };
        if out.is_null() && cap > 0 {
            return Err(invalid(format!(
                "out is NULL: expected room for {cap} members, or cap = 0 to query the count"
            )));
        }
        let (filter, mut found) = (Filter::new(&[tag])?, 0);
        for (index, member) in members.view.members.iter().enumerate() {
            if filter.matches(member) {
                if found < cap {
                    // SAFETY: `out` has room for `cap` pointers, as the caller promises.
                    unsafe { out.add(found).write(members.show(index)) };
                }
                found += 1;
            }
        }
        Ok(found)
    })
}

/// Samples distinct random members other than this node, for example to balance load. It picks suspect members only
/// if there are too few live ones.
///
/// \param tags filters that a member must all match: "key", "key=value" or "key*=substring". With a `tag_count` of
///         0, `tags` may be NULL and every member matches.
/// \param out receives up to `cap` members, borrowed from the snapshot. May be NULL if `cap` is 0.
/// \return the number of members stored in `out`, or 0 on error (see bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_random(
    members: *const bruit_members,
    tags: *const *const c_char,
    tag_count: usize,
    out: *mut *const bruit_member,
    cap: usize,
) -> usize {
    guard_or(0, || {
        // SAFETY: NULL or a snapshot, NULL or that many strings, as the caller promises.
        let (members, tags) = unsafe { (snapshot(members)?, texts("tags", tags, tag_count)?) };
        if out.is_null() && cap > 0 {
            return Err(invalid(format!("out is NULL: expected room for {cap} members")));
        }
        let drawn = Node::draw(&members.view, cap, &Filter::new(&tags)?)?;
        for (place, &index) in drawn.iter().enumerate() {
            // SAFETY: `out` has room for `cap` pointers, as the caller promises.
            unsafe { out.add(place).write(members.show(index)) };
        }
        Ok(drawn.len())
    })
}

/// Looks up a key in a member's metadata.
///
/// \param value receives the value, borrowed from the member. It is followed by a NUL that `len` excludes, so you
///         can use it as a string. May be NULL.
/// \param len receives the value's length in bytes. May be NULL.
/// \return BRUIT_OK, or BRUIT_E_NOT_FOUND if the member has no such key.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_member_meta(
    member: *const bruit_member,
    key: *const c_char,
    value: *mut *const c_void,
    len: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a member, NULL or a string, as the caller promises.
        let (meta, key) = unsafe { (meta_of(member)?, text("key", key)?) };
        let Some(entry) = meta.find(key) else {
            return Err(Error::new(Code::NotFound, format!("the member has no metadata key {key:?}")));
        };
        // SAFETY: NULL or valid, as the caller promises.
        let (value, len) = unsafe { (Out::optional(value), Out::optional(len)) };
        value.put(meta.value(entry));
        len.put(entry.len);
        Ok(0)
    })
}

/// Returns the number of keys in a member's metadata; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_member_meta_len(member: *const bruit_member) -> usize {
    // SAFETY: NULL or a member, as the caller promises.
    guard_or(0, || Ok(unsafe { meta_of(member) }?.entries.len()))
}

/// Reads a member's metadata by index, in key order.
///
/// \param index less than bruit_member_meta_len().
/// \param key receives the key, borrowed from the member. May be NULL.
/// \param value, len as for bruit_member_meta().
/// \return BRUIT_OK, or BRUIT_E_NOT_FOUND if `index` is out of range.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_member_meta_at(
    member: *const bruit_member,
    index: usize,
    key: *mut *const c_char,
    value: *mut *const c_void,
    len: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a member, as the caller promises.
        let meta = unsafe { meta_of(member) }?;
        let Some(entry) = meta.entries.get(index) else {
            let len = meta.entries.len();
            return Err(Error::new(
                Code::NotFound,
                format!("index is {index}: expected one below {len}, the number of metadata keys"),
            ));
        };
        // SAFETY: NULL or valid, as the caller promises.
        let (key, value, len) = unsafe { (Out::optional(key), Out::optional(value), Out::optional(len)) };
        key.put(meta.text[entry.key..].as_ptr().cast());
        value.put(meta.value(entry));
        len.put(entry.len);
        Ok(0)
    })
}

/// The first key after `after` whose value differs between two members, borrowed from one of them, or NULL.
///
/// # Safety
/// Both are members that are not freed while the result is used.
pub unsafe fn next_changed_key(
    before: *const bruit_member,
    member: *const bruit_member,
    after: Option<&str>,
) -> Result<*const c_char> {
    // SAFETY: as promised by the caller.
    let (before, member) = unsafe { (data_of(before)?, data_of(member)?) };
    let rest = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let next = changed_keys(before.meta.range::<str, _>(rest), member.meta.range::<str, _>(rest)).next();
    let shown = next.and_then(|key| [member, before].into_iter().find_map(|data| data.shown_meta().c_key(key)));
    Ok(shown.unwrap_or(ptr::null()))
}

/// A member's C representation. `shown` points into `_data`, which stays put when this value moves.
pub struct Shown {
    pub shown: bruit_member,
    /// Keeps alive what `shown` points to.
    _data: Arc<bruit_member_data>,
}

// SAFETY: the pointers point into `_data`, which never changes apart from its OnceLock.
unsafe impl Send for Shown {}
// SAFETY: as above.
unsafe impl Sync for Shown {}

impl Shown {
    pub fn new(member: &Member, state_age_ms: u64, rtt_us: u64) -> Shown {
        let (address, ip) = (member.address.to_string(), member.address.ip().to_string());
        let name: &str = &member.name;
        let text = [name, "\0", &address, "\0", &ip, "\0"].concat().into_bytes().into_boxed_slice();
        let data = Arc::new(bruit_member_data { text, meta: member.meta.clone(), meta_shown: OnceLock::new() });
        let at = |offset: usize| data.text[offset..].as_ptr().cast::<c_char>();
        let shown = bruit_member {
            size: size_of::<bruit_member>() as u32,
            state: member.state as u32,
            flags: flags(member),
            port: member.address.port().into(),
            name: at(0),
            address: at(name.len() + 1),
            ip: at(name.len() + address.len() + 2),
            epoch: member.epoch.0,
            incarnation: member.incarnation.0,
            state_age_ms,
            rtt_us,
            protocol: member.protocol,
            app_version: member.app_version,
            data: Arc::as_ptr(&data),
        };
        Shown { shown, _data: data }
    }
}

fn flags(member: &Member) -> u32 {
    let bit = |is: bool, bit: u32| if is { bit } else { 0 };
    bit(member.is_local, BRUIT_MEMBER_LOCAL) | bit(member.is_neighbour, BRUIT_MEMBER_NEIGHBOUR)
}

/// The number of members converted at a time: an unmeasured compromise between one allocation each and one for all.
const RUN: usize = 32;

impl bruit_members {
    fn new(view: Arc<View>, is_partial: bool) -> bruit_members {
        let runs = view.members.len().div_ceil(RUN);
        bruit_members { view, runs: (0..runs).map(|_| OnceLock::new()).collect(), is_partial }
    }

    fn show(&self, index: usize) -> *const bruit_member {
        let run = self.runs[index / RUN].get_or_init(|| {
            let first = index / RUN * RUN;
            let members = self.view.members.iter().zip(&self.view.rtt).skip(first).take(RUN);
            members
                .map(|(member, rtt)| {
                    let age = self.view.taken.since(member.since);
                    Shown::new(member, age.as_millis() as u64, rtt.as_micros() as u64)
                })
                .collect()
        });
        &raw const run[index % RUN].shown
    }
}

unsafe fn snapshot<'a>(members: *const bruit_members) -> Result<&'a bruit_members> {
    // SAFETY: NULL or a snapshot that is not freed meanwhile, as the caller promises.
    unsafe { members.as_ref() }.ok_or_else(|| invalid("members is NULL: expected a snapshot from bruit_node_members()"))
}

/// The view behind a snapshot.
///
/// # Safety
/// `members` is NULL or a snapshot that is not freed during `'a`.
pub unsafe fn view_of<'a>(members: *const bruit_members) -> Result<&'a View> {
    // SAFETY: as promised by the caller.
    Ok(&unsafe { snapshot(members) }?.view)
}

/// The same for callers that need all members. `E_UNSUPPORTED`: the snapshot has only the neighbours of its node.
///
/// # Safety
/// As for `view_of`.
pub unsafe fn whole_view_of<'a>(members: *const bruit_members) -> Result<&'a View> {
    // SAFETY: as promised by the caller.
    let members = unsafe { snapshot(members) }?;
    if members.is_partial {
        let text = "a ring needs the full member list, but the node has membership = partial";
        return Err(Error::new(Code::Unsupported, text));
    }
    Ok(&members.view)
}

/// Metadata with a NUL after every key and value.
struct ShownMeta {
    text: Box<[u8]>,
    /// Sorted by key, as in the map that it was made from.
    entries: Box<[Entry]>,
}

struct Entry {
    key: usize,
    key_len: usize,
    value: usize,
    len: usize,
}

impl ShownMeta {
    fn new(meta: &Meta) -> ShownMeta {
        let mut text = Vec::new();
        let mut entries = Vec::with_capacity(meta.len());
        for (key, value) in meta {
            let entry =
                Entry { key: text.len(), key_len: key.len(), value: text.len() + key.len() + 1, len: value.len() };
            text.extend_from_slice(key.as_bytes());
            text.push(0);
            text.extend_from_slice(value);
            text.push(0);
            entries.push(entry);
        }
        ShownMeta { text: text.into(), entries: entries.into() }
    }

    fn find(&self, key: &str) -> Option<&Entry> {
        let key_of = |entry: &Entry| &self.text[entry.key..entry.key + entry.key_len];
        let at = self.entries.binary_search_by(|entry| key_of(entry).cmp(key.as_bytes()));
        Some(&self.entries[at.ok()?])
    }

    fn c_key(&self, key: &str) -> Option<*const c_char> {
        Some(self.text[self.find(key)?.key..].as_ptr().cast())
    }

    fn value(&self, entry: &Entry) -> *const c_void {
        self.text[entry.value..].as_ptr().cast()
    }
}

impl bruit_member_data {
    fn shown_meta(&self) -> &ShownMeta {
        self.meta_shown.get_or_init(|| ShownMeta::new(&self.meta))
    }
}

unsafe fn meta_of<'a>(member: *const bruit_member) -> Result<&'a ShownMeta> {
    // SAFETY: as promised by the caller.
    Ok(unsafe { data_of(member) }?.shown_meta())
}

unsafe fn data_of<'a>(member: *const bruit_member) -> Result<&'a bruit_member_data> {
    // SAFETY: NULL or a member whose snapshot or event is not freed meanwhile, as the caller promises.
    let data = unsafe { member.as_ref() }
        .ok_or_else(|| invalid("member is NULL: expected a member from a snapshot or event"))?
        .data;
    // SAFETY: set by `Shown::new`; NULL if the caller made up a member.
    unsafe { data.as_ref() }
        .ok_or_else(|| invalid("member was not created by bruit: expected a member from a snapshot or event"))
}
