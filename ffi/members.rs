//! Views of the cluster. A snapshot holds the view of core, which all callers share until the next change. The form
//! that C reads (texts with a NUL) is made on first use, for one run of members at a time. So taking a snapshot costs
//! no more than core's view.

use std::ffi::{c_char, c_int, c_void};
use std::ops::Bound;
use std::ptr;
use std::sync::{Arc, OnceLock};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::Node;
use bruit_core::view::{Filter, Member, MemberState, Meta, View, changed_keys};

use crate::convert::{Out, invalid, put_text, text, texts};
use crate::error::{guard, guard_or, guard_ptr};
use crate::node::{bruit_node, node_of};

/// bruit_member.state: the member answers. There are these four states, and no version will add one.
pub const BRUIT_MEMBER_ALIVE: u32 = 1;
/// The member did not answer a probe, and may still refute the suspicion.
pub const BRUIT_MEMBER_SUSPECT: u32 = 2;
/// The member did not refute the suspicion in time, and is considered dead.
pub const BRUIT_MEMBER_DEAD: u32 = 3;
/// The member left gracefully.
pub const BRUIT_MEMBER_LEFT: u32 = 4;

/// A bit of bruit_member.flags: the member is this node itself.
pub const BRUIT_MEMBER_LOCAL: u32 = 1;
/// A bit of bruit_member.flags: the member is a neighbour of this node in the overlay.
pub const BRUIT_MEMBER_NEIGHBOUR: u32 = 2;

/// Longest node name, in bytes, without the NUL.
pub const BRUIT_NAME_MAX: usize = 255;

/// All members at one moment. A snapshot never changes and is sorted by name. Snapshots of the same view share their
/// data.
///
/// Take a snapshot with bruit_node_members() and free it with bruit_members_free(). Several threads may use it at once,
/// and it may outlive its node.
pub struct bruit_members {
    view: Arc<View>,
    /// One place for every `RUN` members.
    runs: Box<[OnceLock<Box<[Shown]>>]>,
    /// The node lists its neighbours only: `membership = partial`.
    is_partial: bool,
}

/// Private data of bruit behind a bruit_member.
pub struct bruit_member_data {
    /// Name, address and IP, each with a NUL.
    text: Box<[u8]>,
    meta: Arc<Meta>,
    meta_shown: OnceLock<ShownMeta>,
}

/// One member as it was when the snapshot or event was made. It belongs to that snapshot or event and is freed with it.
#[repr(C)]
pub struct bruit_member {
    /** How much of this struct the library filled. */
    pub size: u32,
    /** BRUIT_MEMBER_ALIVE, _SUSPECT, _DEAD or _LEFT. */
    pub state: u32,
    /** Bits: BRUIT_MEMBER_LOCAL, BRUIT_MEMBER_NEIGHBOUR. */
    pub flags: u32,
    /** UDP and TCP port. 0 if the address has none, which can happen in later versions only. */
    pub port: u32,
    /** Unique in the cluster; 1 to BRUIT_NAME_MAX bytes of UTF-8. */
    pub name: *const c_char,
    /// The address that others reach the member at: "10.0.0.7:18946", "[fd00::7]:18946". Later versions may have other
    /// forms. `ip` and `port` are its parts.
    pub address: *const c_char,
    /** The IP address alone: "10.0.0.7", "fd00::7"; "" if the address has none. */
    pub ip: *const c_char,
    /** Distinguishes the runs of one name. A later run has a higher epoch. */
    pub epoch: u64,
    /** How many suspicions the member refuted in this run. */
    pub incarnation: u64,
    /** How long the member has been in `state`, by this node's clock; 0 in events. */
    pub state_age_ms: u64,
    /** Smoothed round-trip time of probes; 0 if unknown, as in events. */
    pub rtt_us: u64,
    /** The version of bruit's protocol that the member speaks. */
    pub protocol: u32,
    /** The member's option "app_version". */
    pub app_version: u32,
    /** For bruit_member_meta() and similar functions. */
    pub data: *const bruit_member_data,
}

/// The name of a member's state: "ALIVE". Never NULL, never freed. Other numbers give "UNKNOWN".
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

/// Takes a snapshot of all members: this node, the members that are alive or suspected, and the members that are dead
/// or have left until they are forgotten.
///
/// The first snapshot after a change, or after one second, takes time in proportion to the number of members. Further
/// snapshots until then share its data and take constant time.
///
/// \param out receives the snapshot. Free it with bruit_members_free().
/// \return BRUIT_OK; BRUIT_E_STATE: the node was never started.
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

/// Frees a snapshot and all of its members. NULL is allowed. Freeing a snapshot twice is undefined.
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

/// The version of the current view. Every change that an event reports increases it. A snapshot already contains an
/// event if the event's `view` is not greater than the version of the snapshot.
///
/// \return the version; 0 before the node was started, or if the call failed (see bruit_last_error()).
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_view(node: *const bruit_node) -> u64 {
    guard_or(0, || Ok(node_of(node)?.view()))
}

/// How many members a snapshot has, with this node and the members that are dead or have left; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_len(members: *const bruit_members) -> usize {
    // SAFETY: NULL or a snapshot, as the caller promises.
    guard_or(0, || Ok(unsafe { snapshot(members) }?.view.members.len()))
}

/// Writes all members of a snapshot as JSON: {"view": 7, "local": "a", "members": [{"name": "a", "state": "alive", ...}]}.
///
/// \param buf receives the text with a NUL. May be NULL if `cap` is 0, to ask for the size.
/// \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
/// \return BRUIT_OK; BRUIT_E_BUFFER.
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

/// The version of a snapshot, to compare with bruit_event.view; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_view(members: *const bruit_members) -> u64 {
    // SAFETY: NULL or a snapshot, as the caller promises.
    guard_or(0, || Ok(unsafe { snapshot(members) }?.view.version))
}

/// This node, as a member of the snapshot; NULL for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_local(members: *const bruit_members) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a snapshot, as the caller promises.
        let members = unsafe { snapshot(members) }?;
        Ok(members.show(members.view.local))
    })
}

/// The member at `index`, in the order of names. NULL if `index` is not less than bruit_members_len().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_at(members: *const bruit_members, index: usize) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a snapshot, as the caller promises.
        let members = unsafe { snapshot(members) }?;
        let len = members.view.members.len();
        if index >= len {
            return Err(Error::new(
                Code::NotFound,
                format!("index is {index}: expected one below {len}, which is how many members the snapshot has"),
            ));
        }
        Ok(members.show(index))
    })
}

/// The member with this name, in any state; NULL if there is none.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_find(members: *const bruit_members, name: *const c_char) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a snapshot, NULL or a text, as the caller promises.
        let (members, name) = unsafe { (snapshot(members)?, text("name", name)?) };
        match members.view.position(name) {
            Some(index) => Ok(members.show(index)),
            None => Err(Error::new(Code::NotFound, format!("no member has the name {name:?}"))),
        }
    })
}

/// Finds the members with a tag, among those that are alive or suspected, in the order of names.
///
/// \param key_or_key_value "role" finds the members that have this key, and "role=db" those that have it with this
///         value.
/// \param out receives up to `cap` members, which belong to the snapshot. May be NULL if `cap` is 0.
/// \return how many members match, which may be more than `cap`; 0 also if the call failed (see bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_with(
    members: *const bruit_members,
    key_or_key_value: *const c_char,
    out: *mut *const bruit_member,
    cap: usize,
) -> usize {
    guard_or(0, || {
        // SAFETY: NULL or a snapshot, NULL or a text, as the caller promises.
        let (members, tag) = unsafe { (snapshot(members)?, text("key_or_key_value", key_or_key_value)?) };
        if out.is_null() && cap > 0 {
            return Err(invalid(format!(
                "out is NULL: expected room for {cap} members, or cap = 0 to ask for their number"
            )));
        }
        let mut found = 0;
        for (index, member) in members.view.members.iter().enumerate() {
            if member.state <= MemberState::Suspect && member.has(tag) {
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

/// Chooses different random members, this node not among them: candidates for a request, or for work. A suspected member
/// comes only if there are too few others.
///
/// \param tags the members have all of these: each "key", "key=value", or "key*=part of the value". May be NULL if
///         `tag_count` is 0: all members.
/// \param out receives up to `cap` members, which belong to the snapshot. May be NULL if `cap` is 0.
/// \return how many there are in `out`; 0 also if the call failed (see bruit_last_error()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_members_random(
    members: *const bruit_members,
    tags: *const *const c_char,
    tag_count: usize,
    out: *mut *const bruit_member,
    cap: usize,
) -> usize {
    guard_or(0, || {
        // SAFETY: NULL or a snapshot, NULL or that many texts, as the caller promises.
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

/// Reads one value of a member's metadata.
///
/// \param value receives the value, which belongs to the member. A NUL follows it, which `len` does not count, so that
///         a text can be used as it is. May be NULL.
/// \param len receives the length of the value in bytes. May be NULL.
/// \return BRUIT_OK; BRUIT_E_NOT_FOUND: the member does not have the key.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_member_meta(
    member: *const bruit_member,
    key: *const c_char,
    value: *mut *const c_void,
    len: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a member, NULL or a text, as the caller promises.
        let (meta, key) = unsafe { (meta_of(member)?, text("key", key)?) };
        let Some(entry) = meta.find(key) else {
            return Err(Error::new(Code::NotFound, format!("the member has no key {key:?}")));
        };
        // SAFETY: NULL or valid, as the caller promises.
        let (value, len) = unsafe { (Out::optional(value), Out::optional(len)) };
        value.put(meta.value(entry));
        len.put(entry.len);
        Ok(0)
    })
}

/// How many keys a member's metadata has; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_member_meta_len(member: *const bruit_member) -> usize {
    // SAFETY: NULL or a member, as the caller promises.
    guard_or(0, || Ok(unsafe { meta_of(member) }?.entries.len()))
}

/// Reads a member's metadata by index, in the order of keys.
///
/// \param index less than bruit_member_meta_len().
/// \param key receives the key. May be NULL.
/// \param value, len as in bruit_member_meta().
/// \return BRUIT_OK; BRUIT_E_NOT_FOUND: `index` is too large.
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
                format!("index is {index}: expected one below {len}, which is how many keys the member has"),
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

/// The next key after `after` whose value differs between two members; NULL after the last one. The text belongs to one of them.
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

/// A member in the form that C reads. `shown` points into `data`, which does not move when this value moves.
pub struct Shown {
    pub shown: bruit_member,
    /// Keeps alive what `shown` points to.
    _data: Arc<bruit_member_data>,
}

// SAFETY: the pointers lead into `_data`, which never changes apart from its OnceLock.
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

/// How many members are converted for C at once. It is a guess between one allocation for each member and one for all.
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
    unsafe { members.as_ref() }
        .ok_or_else(|| invalid("members is NULL: expected a snapshot that bruit_node_members() gave"))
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
        let text = "the node has membership = partial and lists its neighbours only: members would not agree";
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
        .ok_or_else(|| invalid("member is NULL: expected one of a snapshot or an event"))?
        .data;
    // SAFETY: set by `Shown::new`; NULL if the caller made up a member.
    unsafe { data.as_ref() }
        .ok_or_else(|| invalid("member was not made by bruit: expected a member of a snapshot or an event"))
}
