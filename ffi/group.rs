//! Groups: the members that match a filter, and the changes between snapshots. The core's `Group` computes the diff.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bruit_core::error::{Code, Error, Result};
use bruit_core::sorted::SortedMap;
use bruit_core::view::{Filter, Group, GroupChange, Member, MemberState, View};

use crate::convert::{Out, count, function, invalid, texts};
use crate::error::{Running, guard, guard_or, guard_ptr};
use crate::members::{Shown, bruit_member, bruit_members, view_of};

/// bruit_group_change.kind: the member joined the group. A restart is reported as LEFT, then JOINED.
pub const BRUIT_GROUP_JOINED: u32 = 1;
/// The member left the group, because it died, left the cluster or changed its metadata; `member` shows which.
pub const BRUIT_GROUP_LEFT: u32 = 2;
/// A group member's metadata or address changed.
pub const BRUIT_GROUP_UPDATED: u32 = 3;

/// The members that matched a filter at the last bruit_group_update(), each with a user pointer. Create one with
/// bruit_group_new() and free it with bruit_group_free(). It is thread-safe.
pub struct bruit_group {
    state: Mutex<State>,
}

/// A change to a group. It is valid only during its callback.
#[repr(C)]
pub struct bruit_group_change {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// One of BRUIT_GROUP_*.
    pub kind: u32,
    /// The member. Its `state_age_ms` and `rtt_us` are 0.
    pub member: *const bruit_member,
    /// A slot for your own pointer, kept until the member leaves the group: `*change->data =
    /// connect_to(change->member)`. It starts as NULL, and bruit never dereferences your pointer.
    pub data: *mut *mut c_void,
}

/// Receives a change to a group, inside bruit_group_update().
pub type bruit_group_fn = Option<unsafe extern "C" fn(change: *const bruit_group_change, user: *mut c_void)>;

/// Creates a group, which is empty until the first bruit_group_update().
///
/// \param tags filters that a member must all match: "key", "key=value" or "key*=substring". With a `tag_count` of
///         0, `tags` may be NULL and every member matches.
/// \param states a mask of the states to match, such as `1 << BRUIT_MEMBER_ALIVE`. 0 matches alive and suspect.
/// \param out receives the group. Free it with bruit_group_free().
/// \return BRUIT_OK.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_group_new(
    tags: *const *const c_char,
    tag_count: usize,
    states: u32,
    out: *mut *mut bruit_group,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or that many strings, NULL or valid, as the caller promises.
        let (tags, out) = unsafe { (texts("tags", tags, tag_count)?, Out::new("out", out)?) };
        let mut filter = Filter::new(&tags)?;
        if states != 0 {
            filter = filter.in_states(&members_states(states)?);
        }
        let state = State { group: Group::new(filter), entries: Vec::new(), is_updating: false };
        out.put(Box::into_raw(Box::new(bruit_group { state: Mutex::new(state) })));
        Ok(0)
    })
}

/// Frees a group and its members, but not what your `data` pointers refer to. NULL is a no-op. A double free is
/// undefined behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_group_free(group: *mut bruit_group) {
    guard(|| {
        if !group.is_null() {
            // SAFETY: made by `bruit_group_new`, and freed once, as the caller promises.
            drop(unsafe { Box::from_raw(group) });
        }
        Ok(0)
    });
}

/// Updates a group from a snapshot and reports the differences, departures first. The first call reports every
/// member as joined. Each change is reported once, however many events it spanned.
///
///     void on_event(const bruit_event *event, void *group) {
///         bruit_members *members;
///         if (bruit_node_members(node, &members) == BRUIT_OK) {
///             bruit_group_update(group, members, on_change, NULL);
///             bruit_members_free(members);
///         }
///     }
///
/// Also call it right after you subscribe to events, and after you change this node's own metadata, which raises no
/// event.
///
/// \param members a snapshot. One that is older than a previous call's is ignored.
/// \param callback called on this thread for each change. It may use the group.
/// \param user passed to the callback. May be NULL.
/// \return the number of changes, or BRUIT_E_BUSY if another update is in progress, which may not include these
///         changes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_group_update(
    group: *mut bruit_group,
    members: *const bruit_members,
    callback: bruit_group_fn,
    user: *mut c_void,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a group, NULL or a snapshot, as the caller promises.
        let (group, view) = unsafe { (group_of(group)?, view_of(members)?) };
        let callback = function(callback)?;
        let changes = group.lock().begin(view)?;
        for (kind, entry) in &changes {
            let change = bruit_group_change {
                size: size_of::<bruit_group_change>() as u32,
                kind: *kind,
                member: &raw const entry.shown.shown,
                data: entry.data.as_ptr(),
            };
            let _theirs = Running::a_callback();
            // SAFETY: the caller vouches for the callback and its data.
            unsafe { callback(&raw const change, user) };
        }
        group.lock().is_updating = false;
        Ok(count(changes.len()))
    })
}

/// Returns the number of members in a group; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_group_len(group: *const bruit_group) -> usize {
    // SAFETY: NULL or a group, as the caller promises.
    guard_or(0, || Ok(unsafe { group_of(group) }?.lock().entries.len()))
}

/// Returns the group member at `index` in name order. It is valid until the next bruit_group_update().
///
/// \param data receives your pointer for the member. May be NULL.
/// \return the member, or NULL if `index` is out of range.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_group_at(
    group: *const bruit_group,
    index: usize,
    data: *mut *mut c_void,
) -> *const bruit_member {
    guard_ptr(|| {
        // SAFETY: NULL or a group, NULL or valid, as the caller promises.
        let (state, data) = unsafe { (group_of(group)?.lock(), Out::optional(data)) };
        let Some(entry) = state.entries.get(index) else {
            let len = state.entries.len();
            return Err(Error::new(
                Code::NotFound,
                format!("index is {index}: expected one below {len}, the number of members in the group"),
            ));
        };
        data.put(entry.data.load(Ordering::Acquire));
        Ok(&raw const entry.shown.shown)
    })
}

struct State {
    group: Group,
    /// In the order of `group.members()`.
    entries: Vec<Entry>,
    /// A thread is reporting changes.
    is_updating: bool,
}

#[derive(Clone)]
struct Entry {
    member: Arc<Member>,
    shown: Arc<Shown>,
    data: Arc<AtomicPtr<c_void>>,
}

impl Entry {
    fn new(member: &Arc<Member>, data: Arc<AtomicPtr<c_void>>) -> Entry {
        Entry { member: member.clone(), shown: Arc::new(Shown::new(member, 0, 0)), data }
    }
}

impl State {
    /// Takes a view, and returns the changes to report. No other update may begin until they are reported.
    fn begin(&mut self, view: &View) -> Result<Vec<(u32, Entry)>> {
        if self.is_updating {
            return Err(Error::new(
                Code::Busy,
                "another bruit_group_update() is in progress on this group; nothing changed",
            ));
        }
        self.is_updating = true;
        let changes = self.group.update(view);
        let mut before: SortedMap<_, _> =
            self.entries.drain(..).map(|entry| (entry.member.name.clone(), entry)).collect();
        let mut reports = Vec::with_capacity(changes.len());
        for change in &changes {
            if let GroupChange::Left(member) = change
                && let Some(entry) = before.remove(&member.name)
            {
                reports.push((BRUIT_GROUP_LEFT, Entry::new(member, entry.data)));
            }
        }
        self.entries.extend(self.group.members().iter().map(|member| match before.remove(&member.name) {
            Some(same) if Arc::ptr_eq(&same.member, member) => same,
            Some(earlier) => Entry::new(member, earlier.data),
            None => Entry::new(member, Arc::new(AtomicPtr::new(ptr::null_mut()))),
        }));
        for change in &changes {
            let (kind, member) = match change {
                GroupChange::Joined(member) => (BRUIT_GROUP_JOINED, member),
                GroupChange::Updated(member) => (BRUIT_GROUP_UPDATED, member),
                _ => continue,
            };
            let at = self.entries.binary_search_by(|entry| entry.member.name.cmp(&member.name));
            reports.push((kind, self.entries[at.expect("it is in the group")].clone()));
        }
        Ok(reports)
    }
}

impl bruit_group {
    fn lock(&self) -> MutexGuard<'_, State> {
        // No code of the application runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn members_states(bits: u32) -> Result<Vec<MemberState>> {
    let all = [MemberState::Alive, MemberState::Suspect, MemberState::Dead, MemberState::Left];
    let known = all.iter().fold(0, |known, &state| known | 1 << state as u32);
    if bits & !known != 0 {
        return Err(invalid(format!(
            "states has unknown bits {:#x}: expected 0 or a mask of 1 << BRUIT_MEMBER_*",
            bits & !known
        )));
    }
    Ok(all.into_iter().filter(|&state| bits & 1 << state as u32 != 0).collect())
}

unsafe fn group_of<'a>(group: *const bruit_group) -> Result<&'a bruit_group> {
    // SAFETY: NULL or a group that is not freed meanwhile, as the caller promises.
    unsafe { group.as_ref() }.ok_or_else(|| invalid("group is NULL: expected a group from bruit_group_new()"))
}
