//! Bindings for consistent-hashing rings and group change tracking.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bruit_core::error::Code;
use bruit_core::sorted::sort_by;
use bruit_core::time::Instant;
use bruit_core::view::{self, Filter, Group, GroupChange, View};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyFunction;

use crate::bytes::key_bytes;
use crate::errors::{OrRaise, error};
use crate::finalization::protect_thread;
use crate::members::{Member, Members, state_named};

/// Maps keys to members by consistent hashing: ``bruit.Ring(members, "role=cache").owner("user:42")``.
///
/// `Node.ring` builds one from a node's membership. A ring is immutable. Nodes with the same membership list agree on owners
/// without communicating, and when a member goes away, only its keys move. See docs/guides/groups.md for the guarantees.
///
/// members: a `Members` snapshot or, for example in tests, any iterable of `Member`.
/// tags: include only members with all of these tags, as in `Node.ring`.
#[pyclass(frozen, module = "bruit")]
pub struct Ring(view::Ring);

#[pymethods]
impl Ring {
    #[new]
    #[pyo3(signature = (members, tags = None))]
    fn py_new(members: &Bound<'_, PyAny>, tags: Option<&Bound<'_, PyAny>>) -> PyResult<Ring> {
        let tags = tags.map(tags_of).transpose()?.unwrap_or_default();
        let ring = match members.cast::<Members>() {
            Ok(members) => view::Ring::new(&members.get().0, &tags),
            Err(_) => view::Ring::new(&view_of(members)?, &tags),
        };
        ring.map(Ring).or_raise()
    }

    /// Return the member that owns `key` (`str` or `bytes`), or None if the ring is empty.
    fn owner(&self, key: &Bound<'_, PyAny>) -> PyResult<Option<Member>> {
        let key = key_bytes(key)?;
        Ok(self.0.owner(key.as_bytes()).cloned().map(Member::new))
    }

    /// Return up to `count` members for `key` in preference order: the owner, then its replicas.
    ///
    /// If the owner goes away, the next member in the list owns the key.
    fn owners(&self, key: &Bound<'_, PyAny>, count: isize) -> PyResult<Vec<Member>> {
        let key = key_bytes(key)?;
        let count = usize::try_from(count)
            .map_err(|_| error(Code::Invalid, &format!("count = {count}: expected a number of members, 0 or more")))?;
        Ok(self.0.owners(key.as_bytes(), count).into_iter().cloned().map(Member::new).collect())
    }

    /// Return those of `keys` whose owner differs from their owner in the ring `before`.
    fn moved<'py>(&self, before: &Bound<'py, Ring>, keys: &Bound<'py, PyAny>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        let mut moved = Vec::new();
        protect_thread();
        for key in keys.try_iter()? {
            let key = key?;
            if self.0.moved(&before.get().0, key_bytes(&key)?.as_bytes()) {
                moved.push(key);
            }
        }
        Ok(moved)
    }

    /// The members of the ring, sorted by name.
    #[getter]
    fn members(&self) -> Vec<Member> {
        self.0.members().iter().cloned().map(Member::new).collect()
    }

    fn __len__(&self) -> usize {
        self.0.members().len()
    }

    fn __repr__(&self) -> String {
        format!("<bruit.Ring of {} members>", self.0.members().len())
    }
}

/// Calls ``bruit._convert.tags``, which has the better error messages.
fn tags_of(given: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    static TAGS: PyOnceLock<Py<PyFunction>> = PyOnceLock::new();
    protect_thread();
    TAGS.import(given.py(), "bruit._convert", "tags")?.call1((given, "tags"))?.extract()
}

/// Builds a view from members that may come from different snapshots.
fn view_of(members: &Bound<'_, PyAny>) -> PyResult<View> {
    // Far enough from zero to subtract any member's age.
    let taken = Instant::from_nanos(1 << 62);
    let mut all = Vec::new();
    protect_thread();
    for member in members.try_iter()? {
        let member = member?;
        let member = member.cast::<Member>()?.get();
        let since = taken - member.age().unwrap_or_default();
        all.push(Arc::new(view::Member { since, ..view::Member::clone(member.shared()) }));
    }
    sort_by(&mut all, |a, b| a.name.cmp(&b.name));
    if let Some(two) = all.windows(2).find(|two| two[0].name == two[1].name) {
        return Err(error(
            Code::Invalid,
            &format!("members: expected each name once, and {:?} appears twice", &*two[0].name),
        ));
    }
    let rtt = vec![Duration::ZERO; all.len()];
    Ok(View { version: 0, taken, members: all.into(), rtt, local: 0 })
}

/// Tracks the matching members for a `bruit.Group`.
#[pyclass(frozen, module = "bruit._native")]
pub struct GroupChanges(Mutex<Group>);

#[pymethods]
impl GroupChanges {
    #[new]
    fn py_new(tags: Vec<String>, states: Option<Vec<String>>) -> PyResult<GroupChanges> {
        let filter = Filter::new(&tags).or_raise()?;
        let filter = match states {
            None => filter,
            Some(states) => {
                let states: PyResult<Vec<_>> = states.iter().map(|name| state_named(name)).collect();
                filter.in_states(&states?)
            }
        };
        Ok(GroupChanges(Mutex::new(Group::new(filter))))
    }

    /// Returns the changes since the last call, as "joined", "left" or "updated" with the member.
    fn update(&self, members: &Bound<'_, Members>) -> Vec<(&'static str, Member)> {
        let changes = self.0.lock().expect("no thread panics under this lock").update(&members.get().0);
        let named = |change| match change {
            GroupChange::Joined(member) => Some(("joined", Member::new(member))),
            GroupChange::Left(member) => Some(("left", Member::new(member))),
            GroupChange::Updated(member) => Some(("updated", Member::new(member))),
            _ => None,
        };
        changes.into_iter().filter_map(named).collect()
    }
}
