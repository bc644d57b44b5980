//! The members that match a filter, and who has joined and left since the last look.
//!
//! A group compares each view with the one before. So a change is reported once, however many events it took, and none
//! is missed if events were lost.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use super::{Filter, Member, View};

/// The members that match a filter, as of the last [`Group::update`].
///
/// ```
/// use bruit_proto::view::{Filter, Group, GroupChange, View};
/// # fn connect(_: &bruit_proto::Member) {}
/// # fn disconnect(_: &bruit_proto::Member) {}
///
/// // Call it after every event, with the view of the node.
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
/// # Ok::<(), bruit_proto::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    filter: Filter,
    /// In the order of their names.
    members: Vec<Arc<Member>>,
    version: u64,
}

/// How a group differs from what it was at the last update.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum GroupChange {
    /// The member matches the filter now. A restarted member has left, and then joined.
    Joined(Arc<Member>),
    /// The member does not match any more, or has ended. It is shown as it is now, or if it is not listed any more, as
    /// it was.
    Left(Arc<Member>),
    /// The metadata or the address of a member of the group differs.
    Updated(Arc<Member>),
}

impl Group {
    /// An empty group: the first update reports all members as joined.
    pub fn new(filter: Filter) -> Group {
        Group { filter, members: Vec::new(), version: 0 }
    }

    /// In the order of their names.
    pub fn members(&self) -> &[Arc<Member>] {
        &self.members
    }

    /// Takes the members of this view that match, and returns the changes: first those that left. Does nothing if the
    /// view is older than that of an earlier update.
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

/// The same run of the same member, in a list that is sorted by name.
fn same_run<'a>(members: &'a [Arc<Member>], of: &Member) -> Option<&'a Arc<Member>> {
    let at = members.binary_search_by(|member| member.name.cmp(&of.name)).ok()?;
    Some(&members[at]).filter(|member| member.run == of.run)
}
