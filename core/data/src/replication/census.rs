//! The membership information that affects replica sets.
//!
//! The engine takes one [`Census`] after each change of membership, and all open collections and logs share it.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::ack_messages::StoreKey;
use super::catalog::Catalog;
use super::holdings::{CopyState, Holdings};
use super::peers::ReplicaPeer;
use bruit_base::id::{Epoch, NodeName, RunId, Version};
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Instant};
use bruit_base::view::MemberState;

#[derive(Clone, Debug)]
pub struct Census {
    pub taken_at: Instant,
    pub me: Listed,
    /// The other members, sorted by name. With declared stores, clients that have left are omitted.
    pub members: Vec<Listed>,
    /// Runs that an operator has forgotten.
    pub forgotten: Vec<RunId>,
    pub exits: Vec<Exit>,
    /// Dead replicas whose address now belongs to a live member.
    pub replaced: Vec<RunId>,
    /// The members that have left or died with the only stored copy of something.
    pub departed: Vec<Departed>,
    pub seeds: Seeds,
    /// When the last redial (`Engine::seek_replicas`) began. `None` until its calls have ended.
    pub redialed_at: Option<Instant>,
    /// The live members that a newcomer asks which replicas they list.
    pub witnesses: Vec<Witness>,
    pub forget_dead: Duration,
    pub join_timeout: Duration,
    /// The catalog of the declared stores, and this member's identity as one, or 0.
    pub stores: Option<(Arc<Catalog>, u64)>,
}

/// The kernel has reported the exit of a replica's process.
#[derive(Clone, Copy, Debug)]
pub struct Exit {
    pub run: RunId,
    /// Its data may return with a later run.
    pub has_store: bool,
}

#[derive(Clone, Debug)]
pub struct Departed {
    pub name: NodeName,
    pub run: RunId,
    pub keys: Arc<[StoreKey]>,
}

/// One entry of the member table.
#[derive(Clone, Debug)]
pub struct Listed {
    pub name: NodeName,
    pub run: RunId,
    pub epoch: Epoch,
    pub state: MemberState,
    /// The version of the metadata that says which collections the member has open.
    pub version: Version,
    /// When its address last refused a connection.
    pub refused_at: Option<Instant>,
    /// It answers LIST. Members of earlier releases do not.
    pub lists_replicas: bool,
    /// It had stored copies when it started.
    pub is_resumed: bool,
    pub holdings: Holdings,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Witness {
    pub run: RunId,
    /// False for a member of an earlier release.
    pub can_answer: bool,
    /// It has the address of one of this node's seeds.
    pub is_seed: bool,
}

/// This node's progress in contacting its seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    pub standing: Standing,
    /// The node has a seed other than itself.
    pub has_any: bool,
    /// A seed neither answers nor refuses connections, so a member may be running there.
    pub has_silent: bool,
    /// A seed has never been reached, for whatever reason.
    pub has_unheard: bool,
    /// The first round of calls, or a `join`, is still in progress.
    pub is_calling: bool,
}

/// How much weight a member's "I know of no replica" carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Standing {
    /// It has seeds, and has reached none of them.
    Unjoined,
    /// It has met another member, but has reached at most half of its seeds, or has not got a member table from them. A
    /// seed that names the node itself counts as reached.
    Joined,
    /// It has reached its only seed, which may be cut off itself.
    Anchored,
    /// It has no seeds, or has reached a majority of several.
    Rooted,
}

impl Census {
    pub fn get(&self, name: &NodeName) -> Option<&Listed> {
        self.members.binary_search_by(|listed| listed.name.cmp(name)).ok().map(|at| &self.members[at])
    }

    pub fn live_runs(&self) -> SortedSet<RunId> {
        self.members.iter().filter(|listed| listed.is_live()).map(|listed| listed.run).collect()
    }

    /// The members that have an idle copy, or have departed with the only one.
    pub fn holders_of(&self, key: StoreKey) -> impl Iterator<Item = (&NodeName, RunId)> {
        let has_copy =
            move |one: &&Listed| one.state != MemberState::Left && one.holdings.state_of(key) == Some(CopyState::Idle);
        let departed = self.departed.iter().filter(move |one| one.keys.contains(&key)).map(|one| (&one.name, one.run));
        departed.chain(self.members.iter().filter(has_copy).map(|listed| (&listed.name, listed.run)))
    }

    /// Whether the member's process may still exist: it has refused no connection, and no kernel has reported its exit.
    pub fn may_be_running(&self, listed: &Listed) -> bool {
        listed.refused_at.is_none() && self.exits.iter().all(|exit| exit.run != listed.run)
    }

    /// Whether both show the same members and seeds. Refused connections do not count.
    pub fn has_same_view(&self, other: &Census) -> bool {
        let key = |listed: &Listed| (listed.run, listed.state, listed.version);
        self.members.iter().map(key).eq(other.members.iter().map(key))
            && (key(&self.me), self.seeds, &self.witnesses) == (key(&other.me), other.seeds, &other.witnesses)
    }
}

impl Listed {
    /// Nothing suggests that it has stopped.
    pub fn is_undoubted(&self) -> bool {
        self.state == MemberState::Alive && self.refused_at.is_none()
    }

    /// Whether the member is live, and has closed a stored copy that is not idle. `peers`: the members that have it
    /// open.
    pub fn has_closed(&self, key: StoreKey, peers: &[ReplicaPeer]) -> bool {
        self.is_live()
            && peers.binary_search_by(|peer| peer.name.cmp(&self.name)).is_err()
            && self.holdings.state_of(key).is_some_and(|state| state != CopyState::Idle)
    }

    /// Whether the member is live and has no such stored copy.
    pub fn lacks_stored(&self, key: StoreKey) -> bool {
        self.is_live() && !self.may_have_stored(key)
    }

    /// A member whose directory is unknown may have anything.
    pub fn may_have_stored(&self, key: StoreKey) -> bool {
        self.holdings.state_of(key).is_some() || self.is_resumed && self.holdings.stores().next().is_none()
    }

    pub fn has_refused_since(&self, since: Instant) -> bool {
        self.refused_at.is_some_and(|at| at >= since)
    }

    pub fn is_live(&self) -> bool {
        self.state <= MemberState::Suspect
    }
}
