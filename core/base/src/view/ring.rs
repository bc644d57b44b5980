//! Key ownership by rendezvous hashing (Thaler and Ravishankar 1998, "highest random weight").
//!
//! Each member gets a score per key, from the hashes of its name and the key. The highest scorer owns the key, and the
//! next ones are its replicas. Members with equal views agree without communicating, and when a member fails, only its
//! keys move.
//!
//! A suspect member keeps its rank for each key. A rank vacated during its suspicion goes to the next alive member. The
//! view records which members have gone since, so equal views still give equal rings.
//!
//! `docs/guides/groups.md` specifies the hash and the order, which never change.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Filter, Member, MemberState, View};
use crate::error::Result;
use crate::time::Instant;

/// Maps keys to members by rendezvous hashing, a form of consistent hashing. A ring is immutable: build a new one from
/// each view.
#[derive(Clone, Debug)]
pub struct Ring {
    /// Sorted by name.
    members: Box<[Arc<Member>]>,
    /// The hashes of their names.
    hashes: Box<[u64]>,
    /// The members that died or left while one of `members` was suspected. Usually empty.
    ended: Box<[Ended]>,
}

#[derive(Clone, Copy, Debug)]
struct Ended {
    hash: u64,
    at: Instant,
}

impl Ring {
    /// Builds a ring of the alive and suspect members that have all these tags (see [`Filter`]); with no tags, all of
    /// them. Returns `E_INVALID` for a malformed tag.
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

    /// Returns the members, sorted by name.
    pub fn members(&self) -> &[Arc<Member>] {
        &self.members
    }

    /// Returns the key's owner, or `None` if the ring is empty. Does not allocate.
    pub fn owner(&self, key: &[u8]) -> Option<&Arc<Member>> {
        let mut first = [0];
        (self.rank(key, &mut first) > 0).then(|| &self.members[first[0]])
    }

    /// Returns up to `count` members for the key: its owner, then its replicas in rank order.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<&Arc<Member>> {
        let mut places = alloc::vec![0; count.min(self.members.len())];
        self.rank(key, &mut places);
        places.into_iter().map(|at| &self.members[at]).collect()
    }

    /// Like [`Ring::owners`], without allocating: writes indices into [`Ring::members`] to `out`, and returns how many
    /// it wrote.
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

    /// Returns whether the key had a different owner in `before`.
    pub fn moved(&self, before: &Ring, key: &[u8]) -> bool {
        self.owner(key).map(|member| &member.name) != before.owner(key).map(|member| &member.name)
    }

    /// Writes the highest-scoring members in descending order. Ties are broken by name.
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

    /// The next member in rank order, if members died or left while others were suspected. `better` are already ranked.
    ///
    /// A suspect yields one rank for each higher-scoring member that has gone during its suspicion, minus the ranks
    /// that lower-scoring members have already taken.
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

/// When the member became suspect.
fn suspected(member: &Member) -> Option<Instant> {
    (member.state == MemberState::Suspect).then_some(member.since)
}

fn score(member: u64, key: u64) -> u64 {
    mix(member.wrapping_add(key))
}

/// 64-bit FNV-1a, followed by `mix`.
fn hash(bytes: &[u8]) -> u64 {
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)))
}

/// The finalizer of SplitMix64 (Steele, Lea and Flood 2014). Each bit of the result depends on all bits of `x`.
fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
