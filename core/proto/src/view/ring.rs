//! Who owns a key: rendezvous hashing (Thaler and Ravishankar 1998, "highest random weight").
//!
//! Each member has a score for each key, made of the hashes of both names. The member with the highest score owns the
//! key, and the next ones are its replicas. So members with equal lists agree without a message, and when a member
//! ends, only its own keys move.
//!
//! A suspected member keeps its place in the order of each key. A place that became free during its suspicion goes to
//! the next member that is alive. The view shows which members have ended since, so equal views still give equal rings.
//!
//! docs/guides/groups.md specifies the hash and the order for others that want to compute them. They never change.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Filter, Member, MemberState, View};
use crate::error::Result;
use crate::time::Instant;

/// The members that share keys, as of one view. It never changes: make another one from the next view.
#[derive(Clone, Debug)]
pub struct Ring {
    /// In the order of their names.
    members: Box<[Arc<Member>]>,
    /// The hashes of their names.
    hashes: Box<[u64]>,
    /// The members that ended while one of `members` was suspected. Empty most of the time.
    ended: Box<[Ended]>,
}

#[derive(Clone, Copy, Debug)]
struct Ended {
    hash: u64,
    at: Instant,
}

impl Ring {
    /// A ring of the members with all of these tags that are alive or suspected. No tags: all members. For the tags see
    /// [`Filter`]. `E_INVALID`: a text is no tag.
    pub fn new<T: AsRef<str>>(view: &View, tags: &[T]) -> Result<Ring> {
        let filter = Filter::new(tags)?;
        let members: Box<[Arc<Member>]> =
            view.members.iter().filter(|member| filter.matches(member)).cloned().collect();
        let first_suspicion = members.iter().filter_map(|member| suspected(member)).min();
        let ended = view.members.iter().filter(|member| {
            member.state > MemberState::Suspect
                && first_suspicion.is_some_and(|first| first <= member.since)
                && filter.matches_tags(member)
        });
        Ok(Ring {
            hashes: members.iter().map(|member| hash(member.name.as_bytes())).collect(),
            ended: ended.map(|member| Ended { hash: hash(member.name.as_bytes()), at: member.since }).collect(),
            members,
        })
    }

    /// In the order of their names.
    pub fn members(&self) -> &[Arc<Member>] {
        &self.members
    }

    /// The member that owns the key. `None` if the ring is empty. It allocates nothing.
    pub fn owner(&self, key: &[u8]) -> Option<&Arc<Member>> {
        let mut first = [0];
        (self.rank(key, &mut first) > 0).then(|| &self.members[first[0]])
    }

    /// The owner of the key and its replicas, the best first: `count` members, or all if the ring has fewer.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<&Arc<Member>> {
        let mut places = alloc::vec![0; count.min(self.members.len())];
        self.rank(key, &mut places);
        places.into_iter().map(|at| &self.members[at]).collect()
    }

    /// As [`Ring::owners`], but writes the members' positions in [`Ring::members`], and allocates nothing. Returns how
    /// many it has written.
    pub fn rank(&self, key: &[u8], out: &mut [usize]) -> usize {
        let key = hash(key);
        let count = out.len().min(self.members.len());
        let out = &mut out[..count];
        if count == 0 {
            return 0;
        }
        if self.ended.is_empty() {
            self.highest(key, out);
        } else {
            for place in 0..count {
                out[place] = self.next_in_doubt(key, &out[..place]).expect("there are more members than places");
            }
        }
        count
    }

    /// Whether the key had another owner in the ring `before`.
    pub fn moved(&self, before: &Ring, key: &[u8]) -> bool {
        self.owner(key).map(|member| &member.name) != before.owner(key).map(|member| &member.name)
    }

    /// Writes the members with the highest scores, the highest first. Members with equal scores are in the order of their
    /// names.
    fn highest(&self, key: u64, out: &mut [usize]) {
        let score_of = |at: usize| score(self.hashes[at], key);
        let (mut found, mut lowest) = (0, 0);
        for at in 0..self.hashes.len() {
            let own = score_of(at);
            let is_full = found == out.len();
            if is_full && own <= lowest {
                continue;
            }
            let place = out[..found].partition_point(|&other| score_of(other) >= own);
            found += usize::from(!is_full);
            out.copy_within(place..found - 1, place + 1);
            out[place] = at;
            lowest = score_of(out[found - 1]);
        }
    }

    /// The next best member after members ended while others were suspected. `better` have a place already.
    ///
    /// A suspected member leaves as many places to others as members with a higher score have ended during its
    /// suspicion. Of these places, members with a lower score have taken some already.
    fn next_in_doubt(&self, key: u64, better: &[usize]) -> Option<usize> {
        let order = |at: usize| (Reverse(score(self.hashes[at], key)), at);
        let places_to_leave = |at: usize| {
            let Some(since) = suspected(&self.members[at]) else { return 0 };
            let own = score(self.hashes[at], key);
            let freed = self.ended.iter().filter(|ended| ended.at >= since && score(ended.hash, key) > own).count();
            freed.saturating_sub(better.iter().filter(|&&other| order(other) > order(at)).count())
        };
        (0..self.hashes.len()).filter(|at| !better.contains(at)).min_by_key(|&at| (places_to_leave(at), order(at)))
    }
}

/// Since when the member is suspected.
fn suspected(member: &Member) -> Option<Instant> {
    (member.state == MemberState::Suspect).then_some(member.since)
}

fn score(member: u64, key: u64) -> u64 {
    mix(member.wrapping_add(key))
}

/// FNV-1a with 64 bits, mixed.
fn hash(bytes: &[u8]) -> u64 {
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)))
}

/// The last steps of SplitMix64 (Steele, Lea and Flood 2014). Each bit of the result depends on all bits of `x`.
fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
