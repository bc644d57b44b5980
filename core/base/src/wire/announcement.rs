//! A member's consensus status, published under the hidden metadata key `bruit/voters`.
//!
//! ```text
//! roster · format (u8) · status (postcard) · flags (u8, omitted if 0)
//! ```
//! Voters and past voters publish the roster that they follow, and so does a member that has just abandoned a group.
//! All others publish a roster without seats. Release 0.1.1 reads the roster and ignores the rest. It skips a roster
//! without seats as malformed, but still takes the key as the signal to publish its own.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::cursor::{Malformed, Read, Reader, Writer};
use super::quorum::{Generation, Roster};
use super::voter_trailer::StoreMark;
use crate::time::Duration;

const FORMAT: u8 = 1;

// The flags, which earlier releases ignore.
const RENAMED: u8 = 1;
const LACKS_STORE: u8 = 2;

/// How [`Roster::default`] is encoded.
const NO_ROSTER: [u8; 3] = [0; 3];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcement {
    /// The group that the member follows.
    pub roster: Option<Roster>,
    /// `None`: the member runs a release that publishes only a roster.
    pub status: Option<Status>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub process: Option<Process>,
    pub role: Role,
    /// The number of the latest generation in this lineage that `reset_voters` founded, or 0.
    pub reset: u32,
    /// The lineage has existed for at least `2^seniority` seconds by monotonic clocks, or this is 0. It changes rarely.
    pub seniority: u8,
    pub grants: Grants,
    /// A group that the member has just abandoned for this one. Its leases may still be running.
    pub abandoned: Option<(Generation, Grants)>,
    /// The store of a durable voter, with 0 for `writes`.
    pub store: Option<StoreMark>,
    /// A digest of the member's `quorum` option, if it was edited since the seats last changed.
    pub edited_option: Option<u64>,
    /// The member's store has keys, and was written under another name.
    #[serde(skip)]
    pub is_renamed: bool,
    /// The member has a seat, but cannot use its `data_dir`, which may hold the keys.
    #[serde(skip)]
    pub lacks_store: bool,
}

/// Lets a member on the same machine find a run's process. The numbers prove nothing by themselves: a witness checks
/// that descriptor `marker` of process `id` names the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub id: u32,
    pub marker: u32,
}

/// A member's role in the group that it follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// The member has no vote, or no log yet.
    #[default]
    Observer,
    /// The member is a voter and has the log, but knows no leader.
    Voter,
    /// The member is a voter that leads or hears from a leader, so the group has a quorum.
    Working,
}

/// A summary of what a generation has granted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants {
    /// A Bloom filter with one hash function: [`Grants::bit`] of each key that may have been granted.
    pub keys: u64,
    /// An upper bound on the upper half of every fencing token issued.
    pub top: u32,
    pub lease_ms: u32,
}

impl Grants {
    pub fn bit(key: &[u8]) -> u64 {
        1 << (key.iter().fold(0, |hash, &byte| crate::rng::mix(hash ^ u64::from(byte) ^ 0x100)) % 64)
    }

    pub fn merge(self, other: Grants) -> Grants {
        Grants {
            keys: self.keys | other.keys,
            top: self.top.max(other.top),
            lease_ms: self.lease_ms.max(other.lease_ms),
        }
    }

    /// The lease, clamped to the longest valid `quorum_lease`, whatever a peer has published.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms.into()).min(Duration::from_secs(600))
    }

    /// Whether a token at or above `fence` may have been issued for this key.
    pub fn may_exceed(&self, key: &[u8], fence: u64) -> bool {
        self.keys != 0 && fence >> 32 <= self.top.into() && self.keys & Grants::bit(key) != 0
    }
}

impl Announcement {
    pub fn write(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match &self.roster {
            Some(roster) => roster.write(&mut Writer(&mut bytes)),
            None => bytes.extend(NO_ROSTER),
        }
        let Some(status) = &self.status else { return bytes };
        bytes.push(FORMAT);
        Writer(&mut bytes).value(status);
        let flags = (u8::from(status.is_renamed) * RENAMED) | (u8::from(status.lacks_store) * LACKS_STORE);
        bytes.extend((flags != 0).then_some(flags));
        bytes
    }

    /// A later version may append fields to the status. A status in another format counts as absent.
    pub fn read(bytes: &[u8]) -> Read<Announcement> {
        let (roster, rest) = match bytes.strip_prefix(&NO_ROSTER) {
            Some(rest) => (None, rest),
            None => {
                let r = &mut Reader::new(bytes);
                (Some(Roster::read(r)?), r.rest())
            }
        };
        let status = match rest {
            [FORMAT, status @ ..] => {
                let (status, rest) = postcard::take_from_bytes(status).map_err(|_| Malformed)?;
                let has = |flag: u8| rest.first().is_some_and(|flags| flags & flag != 0);
                Some(Status { is_renamed: has(RENAMED), lacks_store: has(LACKS_STORE), ..status })
            }
            _ => None,
        };
        Ok(Announcement { roster: roster.filter(|roster| roster.group.exists()), status })
    }

    /// Whether [`Announcement::read`] can find a roster. Most members publish none.
    pub fn has_roster(bytes: &[u8]) -> bool {
        !bytes.starts_with(&NO_ROSTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeName;

    fn announcement() -> Announcement {
        let (group, grants) = (Generation { number: 7, founder: 8 }, Grants { keys: 5, top: 9, lease_ms: 2000 });
        let process = Some(Process { id: 4711, marker: 3 });
        Announcement {
            roster: Some(Roster { group, change: 300, seats: [NodeName::new("a").unwrap()].into() }),
            status: Some(Status {
                process,
                role: Role::Working,
                reset: 7,
                seniority: 9,
                grants,
                abandoned: Some((group, grants)),
                store: None,
                edited_option: None,
                is_renamed: false,
                lacks_store: false,
            }),
        }
    }

    #[test]
    fn each_part_is_optional() {
        let whole = announcement();
        for one in
            [Announcement { roster: None, ..whole.clone() }, Announcement { status: None, ..whole.clone() }, whole]
        {
            assert_eq!(Announcement::read(&one.write()), Ok(one));
        }
    }

    #[test]
    fn flags_only_append_to_the_released_format() {
        let plain = announcement();
        for (is_renamed, lacks_store, flags) in [(true, false, 1), (false, true, 2), (true, true, 3)] {
            let status = plain.status.map(|it| Status { is_renamed, lacks_store, ..it });
            let flagged = Announcement { status, ..plain.clone() };
            assert_eq!(flagged.write(), [plain.write(), [flags].into()].concat());
            assert_eq!(Announcement::read(&flagged.write()), Ok(flagged));
        }
    }

    #[test]
    fn a_reader_of_rosters_alone_finds_the_roster_or_none() {
        let whole = announcement();
        assert_eq!(Roster::read(&mut Reader::new(&whole.write())).ok(), whole.roster);
        let without = Announcement { roster: None, ..whole };
        assert_eq!(Roster::read(&mut Reader::new(&without.write())), Err(Malformed));
    }

    #[test]
    fn a_truncated_status_is_refused() {
        let bytes = announcement().write();
        assert_eq!(Announcement::read(&bytes[..bytes.len() - 1]), Err(Malformed));
    }
}
