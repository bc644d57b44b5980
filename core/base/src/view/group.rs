//! Tracks the members that match a filter.
//!
//! A group diffs successive views, so it reports each change once, and misses none when events are lost.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use super::{Filter, Member, View};

/// The members that match a filter, as of the last [`Group::update`].
///
/// ```
/// use bruit_base::view::{Filter, Group, GroupChange, View};
/// # fn connect(_: &bruit_base::view::Member) {}
/// # fn disconnect(_: &bruit_base::view::Member) {}
///
/// // Call this after every event, with the node's current view.
/// fn follow(databases: &mut Group, view: &View) {
///     for change in databases.update(view) {
///         match change {
///             GroupChange::Joined(member) => connect(&member),
///             GroupChange::Left(member) => disconnect(&member),
///             _ => {}
///         }
///     }
/// }
///
/// let mut databases = Group::new(Filter::new(&["role=db"])?);
/// # Ok::<(), bruit_base::error::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    filter: Filter,
    /// Sorted by name.
    members: Vec<Arc<Member>>,
    version: u64,
}

/// A change to a group since its previous update.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum GroupChange {
    /// The member now matches the filter. A restart is reported as `Left`, then `Joined`.
    Joined(Arc<Member>),
    /// The member no longer matches, or is gone. Carries its current record, or its last one if it is no longer listed.
    Left(Arc<Member>),
    /// A group member's metadata or address changed.
    Updated(Arc<Member>),
}

impl Group {
    /// Creates an empty group, so the first update reports every matching member as joined.
    pub fn new(filter: Filter) -> Group {
        Group { filter, members: Vec::new(), version: 0 }
    }

    /// Returns the members, sorted by name.
    pub fn members(&self) -> &[Arc<Member>] {
        &self.members
    }

    /// Updates the group from `view` and returns the changes, departures first. Ignores a view older than the last one
    /// applied.
    pub fn update(&mut self, view: &View) -> Vec<GroupChange> {
        if view.version < self.version {
            return Vec::new();
        }
        self.version = view.version;
        let now = view.members.iter().filter(|member| self.filter.matches(member)).cloned().collect();
        let before = mem::replace(&mut self.members, now);
        let left = before.iter().filter(|old| same_run(&self.members, old).is_none());
        let mut changes: Vec<GroupChange> =
            left.map(|old| GroupChange::Left(same_run(&view.members, old).unwrap_or(old).clone())).collect();
        changes.extend(self.members.iter().filter_map(|member| match same_run(&before, member) {
            None => Some(GroupChange::Joined(member.clone())),
            Some(old) if old.address != member.address || old.meta != member.meta => {
                Some(GroupChange::Updated(member.clone()))
            }
            Some(_) => None,
        }));
        changes
    }
}

/// Finds the same run of a member in a list that is sorted by name.
fn same_run<'a>(members: &'a [Arc<Member>], of: &Member) -> Option<&'a Arc<Member>> {
    let at = members.binary_search_by(|member| member.name.cmp(&of.name)).ok()?;
    Some(&members[at]).filter(|member| member.run == of.run)
}
