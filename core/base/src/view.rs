//! The cluster as an application sees it: immutable members, views and events.
//!
//! [`group`] tracks the members that match a [`filter`], and [`ring`] maps keys to them. [`meta_value`] provides typed
//! metadata, [`member_stats`] per-member statistics, and `json` serde support.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::net::SocketAddr;
use core::ops::BitOr;

use crate::id::{Epoch, Incarnation, NodeName, RunId};
use crate::rng::Rng;
use crate::sorted::sort_by_key;
use crate::time::{Duration, Instant};

pub mod filter;
pub mod group;
mod json;
pub mod member_stats;
pub mod meta_value;
pub mod overview;
pub mod ring;

/// The former path of this module.
#[doc(hidden)]
pub use self::member_stats as about;

pub use filter::Filter;
pub use group::{Group, GroupChange};
pub use json::Listed;
pub use member_stats::{About, Traffic};
pub use meta_value::MetaValue;
pub use overview::Overview;
pub use ring::Ring;

/// A member's SWIM state (§4.2), extended to distinguish leaving from failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum MemberState {
    Alive = 1,
    /// The member did not respond, and can still refute the suspicion.
    Suspect = 2,
    Dead = 3,
    /// The member left gracefully.
    Left = 4,
}

impl MemberState {
    pub const ALL: [MemberState; 4] = [MemberState::Alive, MemberState::Suspect, MemberState::Dead, MemberState::Left];

    pub const fn name(self) -> &'static str {
        match self {
            MemberState::Alive => "alive",
            MemberState::Suspect => "suspect",
            MemberState::Dead => "dead",
            MemberState::Left => "left",
        }
    }
}

/// A member's metadata. Tags are entries of this map.
pub type Meta = BTreeMap<Arc<str>, Arc<[u8]>>;

/// Iterates, in order, over the keys whose values differ between two maps or ranges of them.
pub fn changed_keys<'a>(
    before: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<[u8]>)>,
    now: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<[u8]>)>,
) -> impl Iterator<Item = &'a Arc<str>> {
    let (mut before, mut now) = (before.into_iter().peekable(), now.into_iter().peekable());
    core::iter::from_fn(move || {
        loop {
            let order = match (before.peek(), now.peek()) {
                (Some((old, _)), Some((new, _))) => old.cmp(new),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            match order {
                Ordering::Less => return before.next().map(|(key, _)| key),
                Ordering::Greater => return now.next().map(|(key, _)| key),
                Ordering::Equal if before.next() != now.peek().copied() => return now.next().map(|(key, _)| key),
                Ordering::Equal => _ = now.next(),
            }
        }
    })
}

/// A snapshot of one member, taken when its view or event was created.
#[derive(Clone, Debug)]
pub struct Member {
    pub name: NodeName,
    pub state: MemberState,
    /// The member's advertised address, for UDP and TCP.
    pub address: SocketAddr,
    pub epoch: Epoch,
    pub run: RunId,
    pub incarnation: Incarnation,
    /// When the member entered `state`, on this node's monotonic clock.
    pub since: Instant,
    /// The member's bruit protocol version.
    pub protocol: u32,
    /// The member's `app_version` option.
    pub app_version: u32,
    pub meta: Arc<Meta>,
    /// Whether the member is this node.
    pub is_local: bool,
    /// Whether the member is one of this node's overlay neighbours.
    pub is_neighbour: bool,
}

impl Member {
    /// Returns whether the metadata matches a tag, written as in a [`Filter`].
    pub fn has(&self, tag: &str) -> bool {
        let tag = filter::Tag::new(tag);
        self.meta.get(tag.key).is_some_and(|value| tag.accepts(value))
    }
}

/// An immutable snapshot of the member table, sorted by name. Views are shared, so taking one only copies a pointer.
#[derive(Clone, Debug)]
pub struct View {
    /// Increases with every change that an event reports. The view reflects an event if `event.view <= view.version`.
    pub version: u64,
    pub taken: Instant,
    /// Sorted by name.
    pub members: Arc<[Arc<Member>]>,
    /// Round-trip times, in the order of `members`; zero if unknown.
    pub rtt: Vec<Duration>,
    /// The index of this node in `members`.
    pub local: usize,
}

impl View {
    /// Returns this node's own record.
    pub fn local(&self) -> &Arc<Member> {
        &self.members[self.local]
    }

    /// Returns a member's index in `members`.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.members.binary_search_by(|m| (*m.name).cmp(name)).ok()
    }

    /// Looks up a member by name, in any state.
    pub fn find(&self, name: &str) -> Option<&Arc<Member>> {
        self.position(name).map(|i| &self.members[i])
    }

    /// Iterates over all members, sorted by name, like `for member in &*view`.
    pub fn iter(&self) -> core::slice::Iter<'_, Arc<Member>> {
        self.members.iter()
    }

    /// Iterates over the members that are alive or suspect.
    pub fn live(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.members.iter().filter(|m| m.state <= MemberState::Suspect)
    }

    /// Returns the indices of up to `count` distinct random members that match, excluding this node. Suspect members
    /// are chosen only if there are too few others.
    pub fn draw(&self, rng: &mut Rng, count: usize, filter: &Filter) -> Vec<usize> {
        let matches = |&at: &usize| at != self.local && filter.matches(&self.members[at]);
        let mut found: Vec<usize> = (0..self.members.len()).filter(matches).collect();
        rng.shuffle(&mut found);
        sort_by_key(&mut found, |&at| self.members[at].state);
        found.truncate(count);
        found
    }

    /// Iterates over the live members with a tag, written as `key` or `key=value`.
    pub fn with<'a>(&'a self, key_or_key_value: &'a str) -> impl Iterator<Item = &'a Arc<Member>> {
        self.live().filter(move |m| m.has(key_or_key_value))
    }
}

impl<'a> IntoIterator for &'a View {
    type Item = &'a Arc<Member>;
    type IntoIter = core::slice::Iter<'a, Arc<Member>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

macro_rules! event_kinds {
    ($($variant:ident = $bit:literal, $name:literal, $text:literal;)*) => {
        /// The kind of an event. Each kind is a bit; combine them with `|` to form a subscription mask:
        ///
        /// ```
        /// use bruit_base::view::EventKind::{Dead, Join, Left};
        ///
        /// let mask: u32 = Join | Dead | Left;
        /// assert_eq!(mask, Join.bit() + Dead.bit() + Left.bit());
        /// ```
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u32)]
        pub enum EventKind { $(#[doc = $text] $variant = 1 << $bit,)* }

        impl EventKind {
            pub const ALL: &'static [EventKind] = &[$(EventKind::$variant),*];

            /// Returns this kind as a subscription mask.
            pub const fn bit(self) -> u32 {
                self as u32
            }

            pub const fn name(self) -> &'static str {
                match self { $(EventKind::$variant => $name,)* }
            }
        }
    };
}

impl BitOr for EventKind {
    type Output = u32;

    fn bitor(self, other: EventKind) -> u32 {
        self.bit() | other.bit()
    }
}

impl BitOr<EventKind> for u32 {
    type Output = u32;

    fn bitor(self, other: EventKind) -> u32 {
        self | other.bit()
    }
}

event_kinds! {
    Join = 0, "JOIN", "A new member joined. With `membership = partial`: the member became a neighbour of this node.";
    Update = 1, "UPDATE", "A member's metadata or address changed. `changed` says which.";
    Suspect = 2, "SUSPECT", "A member is not responding. Other members are asked to probe it.";
    Alive = 3, "ALIVE", "A member refuted a suspicion, or returned after being declared dead, or restarted with a higher epoch (`changed` has EPOCH).";
    Dead = 4, "DEAD", "A suspected member did not refute the suspicion in time, and was declared dead. With `membership = partial`: a neighbour of this node is not responding.";
    Left = 5, "LEFT", "A member left gracefully.";
    Forgotten = 6, "FORGOTTEN", "A dead or departed member was removed from the member table. With `membership = partial`, also: a live member is no longer a neighbour of this node.";
    Conflict = 7, "CONFLICT", "Another run with a higher epoch has this node's name. This node no longer announces itself.";
    Settled = 8, "SETTLED", "The first view is complete. This node has applied the member table of a seed, or every seed has failed once, and no new member appeared for three gossip intervals.";
    Joined = 9, "JOINED", "A join completed. `count` contacts responded.";
    LeaveDone = 10, "LEAVE_DONE", "Other members know that this node left, or notifying them timed out (see `status`).";
    Overflow = 11, "OVERFLOW", "The inbox was full. `count` items were dropped.";
    Warning = 12, "WARNING", "This node detected a problem, which `text` describes. If `status` is E_REFUSED, a member refused this node.";
    Fatal = 13, "FATAL", "The node has failed. Calls that need it return E_FAILED.";
    Receipt = 14, "RECEIPT", "The member received the message with receipt `id`, or `status` says why delivery is unconfirmed.";
    Writable = 15, "WRITABLE", "The send queue to the member has space again after E_BUSY.";
    Gap = 16, "GAP", "This node missed `count` broadcasts of `member`, which no member still retains. `id` is the sequence number of the first.";
}

/// The bits of `Event::changed`, which say how the member differs from `before`.
pub mod changed {
    pub const STATE: u32 = 1;
    pub const META: u32 = 2;
    pub const ADDRESS: u32 = 4;
    pub const EPOCH: u32 = 8;
    pub const INCARNATION: u32 = 16;

    pub(super) const NAMES: [(u32, &str); 5] =
        [(STATE, "STATE"), (META, "META"), (ADDRESS, "ADDRESS"), (EPOCH, "EPOCH"), (INCARNATION, "INCARNATION")];
}

/// A membership or node event. Fields that do not apply to its kind are zero or `None`.
#[derive(Clone, Debug)]
pub struct Event {
    pub kind: EventKind,
    pub changed: u32,
    pub view: u64,
    pub member: Option<Arc<Member>>,
    pub before: Option<Arc<Member>>,
    /// The ID of the completed call (JOINED, LEAVE_DONE) or of the receipt (RECEIPT), or the sequence number of the
    /// first missed broadcast (GAP).
    pub id: u64,
    pub count: u64,
    /// 0 or an error code.
    pub status: i32,
    pub text: Option<Arc<str>>,
}

impl Event {
    pub fn new(kind: EventKind, view: u64) -> Event {
        Event { kind, changed: 0, view, member: None, before: None, id: 0, count: 0, status: 0, text: None }
    }

    /// Iterates over the metadata keys that were added, changed or deleted.
    pub fn changed_keys(&self) -> impl Iterator<Item = &Arc<str>> {
        let both = self.before.as_ref().zip(self.member.as_ref());
        both.into_iter().flat_map(|(before, member)| changed_keys(&*before.meta, &*member.meta))
    }

    /// Iterates over the runs that became members (true) or ceased to be (false), whose sessions must be kept or can be
    /// dropped.
    #[doc(hidden)]
    pub fn runs(&self) -> impl Iterator<Item = (RunId, bool)> {
        let member = self.member.as_ref();
        let before = self.before.as_ref().filter(|before| member.is_some_and(|member| member.run != before.run));
        let is_listed = self.kind != EventKind::Forgotten;
        before.map(|before| (before.run, false)).into_iter().chain(member.map(|member| (member.run, is_listed)))
    }

    pub fn text(mut self, text: impl Into<String>) -> Event {
        self.text = Some(text.into().into());
        self
    }
}
