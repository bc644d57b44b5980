//! This node's metadata, and watches of all members' metadata.
//!
//! A watch diffs views. A new view queues one notification per watch, however many more follow before it is read. The
//! reader then compares the latest view with what it has already reported. A slow reader therefore misses no key, uses
//! no extra memory, and costs the engine nothing.

use std::collections::VecDeque;
use std::ops::Bound::{Included, Unbounded};
use std::sync::{Arc, Weak};

use super::handlers::WatchHandler;
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::view_watches::new_view;
use crate::delivery::watch::WatchQueue;
use crate::node::{Node, Shared};
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::Duration;
use bruit_proto::view::{Member, MemberState, Meta, changed_keys};

/// A change to one key in a member's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetaChange {
    pub member: NodeName,
    pub key: Arc<str>,
    /// The previous value, or `None` if the key is new.
    pub before: Option<Arc<[u8]>>,
    /// The new value, or `None` if the member deleted the key, died or left.
    pub value: Option<Arc<[u8]>>,
}

impl Node {
    /// Updates this node's metadata; `None` deletes a key. Peers get a single UPDATE event for all the changes.
    pub fn set_meta(&self, changes: &[(&str, Option<&[u8]>)]) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, out, now| live.engine.set_meta(now, changes, out))?
    }

    /// Like [`Node::set_meta`], with a TTL: the keys expire on all members after `life` unless you set them again.
    /// Renewing an unchanged value sends no message. [`Node::set_meta`] makes a key permanent.
    pub fn set_meta_for(&self, changes: &[(&str, Option<&[u8]>)], life: Duration) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, out, now| live.engine.set_meta_for(now, changes, life, out))?
    }

    /// Returns how long ago this node learned the current value of a member's metadata key. Setting the same value
    /// again does not reset the age, and a node that has just joined learns all values at once. Returns `E_NOT_FOUND`
    /// for an unknown member or key.
    pub fn meta_age(&self, member: &str, key: &str) -> Result<Duration> {
        let shared = self.shared();
        shared.check()?;
        let age =
            shared.peek(|live| live.engine.meta_age(clock::mono(), member, key)).ok_or_else(|| shared.state_error())?;
        age.ok_or_else(|| Error::new(Code::NotFound, format!("no member {member:?} with the key {key:?} is listed")))
    }

    /// Watches the metadata keys that start with `prefix` on all live members, including this node. The watch reports
    /// the current values, then every change. A slow reader gets only the latest value of each key. A member's keys are
    /// removed when it dies or leaves.
    pub fn watch_meta(&self, prefix: &str) -> Result<MetaWatch> {
        self.watch_meta_of(prefix, Scope::All)
    }

    /// Like [`Node::watch_meta`], for this node only. Its cost does not depend on the cluster's size.
    pub fn watch_own_meta(&self, prefix: &str) -> Result<MetaWatch> {
        self.watch_meta_of(prefix, Scope::Own)
    }

    fn watch_meta_of(&self, prefix: &str, scope: Scope) -> Result<MetaWatch> {
        let shared = self.shared();
        shared.check()?;
        Ok(MetaWatch(Subscription::new(shared.clone(), |ready| {
            let queue = Arc::new(WatchQueue::new(prefix.as_bytes(), ready));
            MetaChanges { differences: Mutex::new(Differences::new(shared, &queue, prefix, scope)), queue }
        })))
    }

    /// Like [`Node::watch_meta`], but calls a handler until [`Node::unsubscribe`].
    pub fn on_meta(&self, prefix: &str, mut f: Box<dyn FnMut(&MetaChange) + Send>) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        let (handler, ready) = WatchHandler::new(shared);
        let queue = Arc::new(WatchQueue::new(prefix.as_bytes(), ready));
        let mut differences = Differences::new(shared, &queue, prefix, Scope::All);
        let notes = queue.clone();
        let next = move || {
            notes.pop();
            let change = differences.next();
            if !differences.waiting.is_empty() {
                notes.push(0, new_view());
            }
            change.iter().for_each(&mut f);
        };
        let id = handler.register(0, &queue, Box::new(next))?;
        queue.announce();
        shared.start_dispatcher().map(|()| id).inspect_err(|_| _ = shared.delivery.callbacks.remove(id))
    }
}

/// The source of a [`MetaWatch`].
struct MetaChanges {
    queue: Arc<WatchQueue>,
    differences: Mutex<Differences>,
}

impl Source for MetaChanges {
    type Item = MetaChange;

    fn queue(&self) -> &WatchQueue {
        &self.queue
    }

    fn try_next(&self) -> Result<Option<MetaChange>> {
        Ok(self.pop())
    }
}

impl MetaChanges {
    fn pop(&self) -> Option<MetaChange> {
        loop {
            let next = self.differences.lock().next();
            if next.is_some() || self.queue.is_closed() {
                return next;
            }
            // The queue announces again only after it was found empty.
            self.queue.pop()?;
        }
    }
}

/// A queue of metadata changes, for one reader. Created by [`Node::watch_meta`].
pub struct MetaWatch(Subscription<MetaChanges>);

impl MetaWatch {
    /// Returns the next change without blocking, or `None` if there is none.
    pub fn try_next(&self) -> Option<MetaChange> {
        self.0.source.pop()
    }

    /// Returns the next change, or `None` if `wait` expires. Returns `E_CANCELED` if the watch was closed or the node
    /// has stopped.
    pub fn next(&self, wait: Wait) -> Result<Option<MetaChange>> {
        self.0.next(wait)
    }

    /// Async form of [`MetaWatch::next`], for any executor. It is cancel-safe: dropping the future loses no change.
    pub fn next_async(&self) -> impl Future<Output = Result<MetaChange>> + Send {
        self.0.next_async()
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever something may have changed
    /// after [`MetaWatch::try_next`] found nothing, and when the watch ends.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the watch and wakes its reader.
    pub fn close(&self) {
        self.0.close();
    }

    /// Returns whether the watch is closed or the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Notifies a queue of each new view, until this is dropped.
pub(super) struct ViewWatch {
    node: Weak<Shared>,
    queue: Arc<WatchQueue>,
}

impl ViewWatch {
    /// The first notification is for the current view.
    pub fn new(node: &Arc<Shared>, queue: &Arc<WatchQueue>) -> ViewWatch {
        node.delivery.view_watches.add(queue);
        let notes = ViewWatch { node: Arc::downgrade(node), queue: queue.clone() };
        notes.renotify();
        node.close_if_stopped(queue);
        notes
    }

    /// Queues a notification without a new view. Only the reader calls this, so it wakes no thread.
    pub fn renotify(&self) {
        self.queue.push(0, new_view());
    }
}

impl Drop for ViewWatch {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade().filter(|node| !node.is_forked()) {
            node.delivery.view_watches.remove(&self.queue);
        }
    }
}

#[derive(Clone, Copy)]
enum Scope {
    All,
    Own,
}

/// The metadata that one reader has seen, and its unread changes.
struct Differences {
    notes: ViewWatch,
    prefix: Arc<str>,
    scope: Scope,
    /// The version of the last view that was compared.
    version: u64,
    /// The metadata of the live members, as it was then.
    known: SortedMap<NodeName, Arc<Meta>>,
    waiting: VecDeque<MetaChange>,
}

impl Differences {
    fn new(node: &Arc<Shared>, queue: &Arc<WatchQueue>, prefix: &str, scope: Scope) -> Differences {
        Differences {
            notes: ViewWatch::new(node, queue),
            prefix: prefix.into(),
            scope,
            version: 0,
            known: SortedMap::new(),
            waiting: VecDeque::new(),
        }
    }

    fn next(&mut self) -> Option<MetaChange> {
        let node = self.notes.node.upgrade()?;
        let version = node.view_version();
        if version != self.version {
            match self.scope {
                Scope::All => {
                    let now = clock::now();
                    if let Some(view) = node.peek(|live| live.engine.view(now)).or_else(|| node.last_view()) {
                        self.version = view.version;
                        self.compare(&view.members);
                    }
                }
                Scope::Own => {
                    if let Some(own) = node.peek(|live| live.engine.local()) {
                        self.version = version;
                        self.compare(&[Arc::new(own)]);
                    }
                }
            }
        }
        self.waiting.pop_front()
    }

    fn compare(&mut self, members: &[Arc<Member>]) {
        let nothing = Arc::new(Meta::new());
        let live = || members.iter().filter(|member| member.state <= MemberState::Suspect);
        let names: SortedSet<&NodeName> = live().map(|member| &member.name).collect();
        let gone: Vec<NodeName> = self.known.keys().filter(|name| !names.contains(name)).cloned().collect();
        for name in gone {
            let before = self.known.remove(&name).expect("it was found above");
            self.add_changes(&name, &before, &nothing);
        }
        for member in live() {
            let before = self.known.get(&member.name).unwrap_or(&nothing).clone();
            if !Arc::ptr_eq(&before, &member.meta) {
                self.add_changes(&member.name, &before, &member.meta);
                self.known.insert(member.name.clone(), member.meta.clone());
            }
        }
    }

    fn add_changes(&mut self, member: &NodeName, before: &Meta, now: &Meta) {
        let keys = changed_keys(within(before, &self.prefix), within(now, &self.prefix));
        let changes = keys.map(|key| MetaChange {
            member: member.clone(),
            key: key.clone(),
            before: before.get(key).cloned(),
            value: now.get(key).cloned(),
        });
        self.waiting.extend(changes);
    }
}

/// The part of a map whose keys begin with a prefix.
fn within<'a>(meta: &'a Meta, prefix: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<[u8]>)> {
    meta.range::<str, _>((Included(prefix), Unbounded)).take_while(move |(key, _)| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_proto::id::{Epoch, Incarnation, RunId};
    use bruit_proto::rng::Rng;
    use bruit_proto::time::Instant;
    use bruit_proto::view::{Member, MemberState, View};

    fn member(rng: &mut Rng, name: &str) -> Arc<Member> {
        let mut meta = Meta::new();
        for key in ["a", "b", "b/1", "b/2", "c"] {
            if rng.chance(1, 2) {
                meta.insert(key.into(), [rng.below(2) as u8].as_slice().into());
            }
        }
        Arc::new(Member {
            name: NodeName::new(name).unwrap(),
            state: [MemberState::Alive, MemberState::Suspect, MemberState::Dead][rng.index(3)],
            address: "127.0.0.1:1".parse().unwrap(),
            epoch: Epoch(1),
            run: RunId::new(1).unwrap(),
            incarnation: Incarnation(0),
            since: Instant::ZERO,
            protocol: 1,
            app_version: 0,
            meta: Arc::new(meta),
            is_local: false,
            is_neighbour: false,
        })
    }

    #[test]
    fn applying_the_changes_yields_the_metadata_of_all_live_members() {
        let mut rng = Rng::new(1);
        let queue = Arc::new(WatchQueue::new(b"", Box::new(|| {})));
        let mut differences = Differences {
            notes: ViewWatch { node: Weak::new(), queue },
            prefix: "b".into(),
            scope: Scope::All,
            version: 0,
            known: SortedMap::new(),
            waiting: VecDeque::new(),
        };
        let mut copy: SortedMap<(NodeName, Arc<str>), Arc<[u8]>> = SortedMap::new();
        for version in 1..500 {
            let names = ["x", "y", "z"].into_iter().filter(|_| rng.chance(4, 5)).collect::<Vec<_>>();
            let members: Vec<Arc<Member>> = names.iter().map(|name| member(&mut rng, name)).collect();
            let rtt = vec![Duration::ZERO; members.len()];
            let view = View { version, taken: Instant::ZERO, members: members.into(), rtt, local: 0 };
            differences.compare(&view.members);
            for MetaChange { member, key, before, value } in differences.waiting.drain(..) {
                assert_ne!(before, value);
                let place = (member, key);
                let had = match value {
                    Some(value) => copy.insert(place, value),
                    None => copy.remove(&place),
                };
                assert_eq!(had, before);
            }
            let all = view
                .live()
                .flat_map(|member| member.meta.iter().map(|(k, v)| ((member.name.clone(), k.clone()), v.clone())));
            assert_eq!(copy, all.filter(|((_, key), _)| key.starts_with('b')).collect());
        }
    }
}
