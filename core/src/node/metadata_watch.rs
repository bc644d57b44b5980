//! Watches of metadata changes across all members.
//!
//! A watch diffs views. A new view queues one notification per watch, however many more follow before it is read. The
//! reader then compares the latest view with what it has already reported. A slow reader therefore misses no key, uses
//! no extra memory, and costs the engine nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Included, Unbounded};
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::sync::{Arc, Weak};

use super::turn::Wake;
use super::watch_handler::WatchHandler;
use super::{Node, Shared};
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::{Note, WatchQueue};
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::crdt::blob::Blob;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;
use bruit_proto::view::{Member, MemberState, Meta, View, changed_keys};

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
            shared.peek(|live| live.engine.meta_age(clock::mono(), member, key)).ok_or_else(|| shared.why_not())?;
        age.ok_or_else(|| Error::new(Code::NotFound, format!("no member {member:?} with the key {key:?} is listed")))
    }

    /// Watches the metadata keys that start with `prefix` on all live members, including this node. The watch reports
    /// the current values, then every change. A slow reader gets only the latest value of each key. A member's keys are
    /// removed when it dies or leaves.
    pub fn watch_meta(&self, prefix: &str) -> Result<MetaWatch> {
        self.watch_meta_of(prefix, Whose::All)
    }

    /// Like [`Node::watch_meta`], for this node only. Its cost does not depend on the cluster's size.
    pub fn watch_own_meta(&self, prefix: &str) -> Result<MetaWatch> {
        self.watch_meta_of(prefix, Whose::Own)
    }

    fn watch_meta_of(&self, prefix: &str, whose: Whose) -> Result<MetaWatch> {
        let shared = self.shared();
        shared.check()?;
        Ok(MetaWatch(Subscription::new(shared.clone(), |ready| {
            let queue = Arc::new(WatchQueue::new(prefix.as_bytes(), ready));
            MetaChanges { differences: Mutex::new(Differences::new(shared, &queue, prefix, whose)), queue }
        })))
    }

    /// Like [`Node::watch_meta`], but calls a handler until [`Node::unsubscribe`].
    pub fn on_meta(&self, prefix: &str, mut f: Box<dyn FnMut(&MetaChange) + Send>) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        let (handler, ready) = WatchHandler::new(shared);
        let queue = Arc::new(WatchQueue::new(prefix.as_bytes(), ready));
        let mut differences = Differences::new(shared, &queue, prefix, Whose::All);
        let notes = queue.clone();
        let next = move || {
            notes.pop();
            let change = differences.next();
            if !differences.waiting.is_empty() {
                notes.push(0, look());
            }
            change.iter().for_each(&mut f);
        };
        let id = handler.register(0, &queue, Box::new(next))?;
        queue.announce();
        shared.ready_to_call().map(|()| id).inspect_err(|_| _ = shared.callbacks.remove(id))
    }
}

impl Shared {
    /// The newest view, or the last one of a node that has stopped.
    fn current_view(self: &Arc<Self>) -> Option<Arc<View>> {
        let now = clock::now();
        self.peek(|live| live.engine.view(now)).or_else(|| self.last.lock().view.clone())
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

/// The queues of all watches of a node.
#[derive(Default)]
pub(super) struct MetaWatches {
    queues: Mutex<Vec<Arc<WatchQueue>>>,
    is_any: AtomicBool,
}

impl MetaWatches {
    /// Called under the engine's lock when there is a new view.
    pub fn note(&self, wakes: &mut Vec<Wake>) {
        if self.is_any.load(Acquire) {
            let queues = self.queues.lock();
            wakes.extend(queues.iter().filter(|queue| queue.push(0, look())).cloned().map(Wake::Watch));
        }
    }

    /// Called when the node ends.
    pub fn close(&self) {
        let queues = std::mem::take(&mut *self.queues.lock());
        queues.iter().for_each(|queue| queue.close());
    }
}

/// There is a new view.
fn look() -> Note {
    Note::Key(Blob::new(b""))
}

/// As long as this exists, a queue gets a note whenever there is a new view.
pub(super) struct ViewNotes {
    node: Weak<Shared>,
    queue: Arc<WatchQueue>,
}

impl ViewNotes {
    /// The first note is for the view that is there already.
    pub fn new(node: &Arc<Shared>, queue: &Arc<WatchQueue>) -> ViewNotes {
        {
            let mut queues = node.meta_watches.queues.lock();
            queues.push(queue.clone());
            node.meta_watches.is_any.store(true, Release);
        }
        let notes = ViewNotes { node: Arc::downgrade(node), queue: queue.clone() };
        notes.look_again();
        notes
    }

    /// Adds a note although there is no new view. For the reader itself: nobody is called.
    pub fn look_again(&self) {
        self.queue.push(0, look());
    }
}

impl Drop for ViewNotes {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade().filter(|node| !node.is_elsewhere()) {
            let mut queues = node.meta_watches.queues.lock();
            queues.retain(|queue| !Arc::ptr_eq(queue, &self.queue));
            node.meta_watches.is_any.store(!queues.is_empty(), Release);
        }
    }
}

#[derive(Clone, Copy)]
enum Whose {
    All,
    Own,
}

/// What one reader has been told, and what comes next.
struct Differences {
    notes: ViewNotes,
    prefix: Arc<str>,
    whose: Whose,
    /// Of the last view that was compared.
    version: u64,
    /// The metadata of the live members, as it was then.
    known: BTreeMap<NodeName, Arc<Meta>>,
    waiting: VecDeque<MetaChange>,
}

impl Differences {
    fn new(node: &Arc<Shared>, queue: &Arc<WatchQueue>, prefix: &str, whose: Whose) -> Differences {
        Differences {
            notes: ViewNotes::new(node, queue),
            prefix: prefix.into(),
            whose,
            version: 0,
            known: BTreeMap::new(),
            waiting: VecDeque::new(),
        }
    }

    fn next(&mut self) -> Option<MetaChange> {
        let node = self.notes.node.upgrade()?;
        let version = node.version.load(Acquire);
        if version != self.version {
            match self.whose {
                Whose::All => {
                    if let Some(view) = node.current_view() {
                        self.version = view.version;
                        self.compare(&view.members);
                    }
                }
                Whose::Own => {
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
        let names: BTreeSet<&NodeName> = live().map(|member| &member.name).collect();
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
    use bruit_proto::view::{Member, MemberState};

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
    fn whoever_applies_the_changes_has_the_metadata_of_all_live_members() {
        let mut rng = Rng::new(1);
        let queue = Arc::new(WatchQueue::new(b"", Box::new(|| {})));
        let mut differences = Differences {
            notes: ViewNotes { node: Weak::new(), queue },
            prefix: "b".into(),
            whose: Whose::All,
            version: 0,
            known: BTreeMap::new(),
            waiting: VecDeque::new(),
        };
        let mut copy: BTreeMap<(NodeName, Arc<str>), Arc<[u8]>> = BTreeMap::new();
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
