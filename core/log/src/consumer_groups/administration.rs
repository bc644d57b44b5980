//! Deletes a group, or redrives its dead letters. A call first learns the group's state from the live replicas, so it is
//! polled until it has a result.

use alloc::format;

use super::election::SILENCE;
use super::group::Group;
use super::options::{ConsumerOptions, GroupKey};
use super::progress::Life;
use super::redrive::Redrive;
use super::{Groups, Log};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::time::{Duration, Instant};

/// How long a deletion waits for the report of a consumer that has just closed, and a result for its caller. Not
/// derived.
const GRACE: Duration = Duration::from_secs(1);

/// A call in progress. Poll it with [`Log::delete_group`] or [`Log::redrive`].
#[derive(Debug)]
pub struct GroupCall {
    key: GroupKey,
    /// The member whose rights apply.
    member: NodeName,
    began: Instant,
    redrive: Option<u64>,
}

impl GroupCall {
    fn error(&self, code: Code, text: &str) -> Error {
        Error::new(code, format!("group {:?}: {text}", self.key.name))
    }
}

impl Log {
    /// Begins a call, once the log [has its history](Log::has_history). `E_INVALID` for a bad name or prefix, and
    /// `E_REFUSED` unless this member may read the group's topics.
    pub fn call_group(&self, now: Instant, name: &str, prefix: &str) -> Result<GroupCall> {
        self.call_group_for(now, self.member(), GroupKey { name: name.into(), prefix: prefix.into() })
    }

    pub(crate) fn call_group_for(&self, now: Instant, member: &NodeName, key: GroupKey) -> Result<GroupCall> {
        ConsumerOptions { topic: key.prefix.clone(), ..ConsumerOptions::default() }.check(&key.name)?;
        self.check_access(member, &key, true)?;
        Ok(GroupCall { key, member: member.clone(), began: now, redrive: None })
    }

    /// Erases the group's progress on all replicas. `E_NOT_FOUND` if there is no such group, `E_BUSY` if it has
    /// consumers, and `E_UNSUPPORTED` if a live replica runs release 0.1.2.
    pub fn delete_group(&mut self, now: Instant, call: &mut GroupCall) -> Result<Option<()>> {
        let Some(group) = self.survey(now, call)? else { return Ok(None) };
        if group.has_legacy_peer() {
            return Err(call.error(Code::Unsupported, "a replica of the log runs release 0.1.2; upgrade it first"));
        }
        if group.is_in_use() {
            let is_final = group.consumers.is_any() || now.since(call.began) > GRACE;
            return if is_final { Err(call.error(Code::Busy, "it has consumers; close them first")) } else { Ok(None) };
        }
        group.merge_life(now, Life { generation: group.ledger.life.generation.saturating_add(1), ..Life::default() });
        (self.groups.has_contributed, self.groups.room) = (true, None);
        Ok(Some(()))
    }

    /// Hands the dead letters that this replica stores back to their group, and returns how many there were.
    /// `E_NOT_FOUND` if there is no such group, and the errors of [`Log::check`].
    pub fn redrive(&mut self, now: Instant, call: &mut GroupCall) -> Result<Option<u64>> {
        let Some(number) = call.redrive else { return self.begin_redrive(now, call).map(|()| None) };
        let slot = self.groups.all.get_mut(&call.key).map(|group| &mut group.redrive);
        let Some(slot) = slot.filter(|slot| slot.as_ref().is_some_and(|redrive| redrive.number == number)) else {
            return Err(call.error(Code::Canceled, "a deletion or another redrive has replaced this one"));
        };
        let result = slot.as_ref().and_then(Redrive::outcome).map(|(_, result)| result.clone());
        slot.take_if(|_| result.is_some());
        result.transpose().map_err(|error| call.error(error.code, &error.text))
    }

    fn begin_redrive(&mut self, now: Instant, call: &mut GroupCall) -> Result<()> {
        let range = self.range();
        self.groups.serial += 1;
        let number = self.groups.serial;
        let Some(group) = self.survey(now, call)? else { return Ok(()) };
        let is_abandoned = |other: &Redrive| other.outcome().is_some_and(|(at, _)| now.since(at) > GRACE);
        if group.redrive.as_ref().is_none_or(is_abandoned) {
            (group.redrive, call.redrive) = (Some(Redrive::new(number, call.member.clone(), range)), Some(number));
            self.groups.has_contributed = true;
        }
        Ok(())
    }

    /// The group, once the live replicas have sent their state of it or have been silent for too long.
    fn survey(&mut self, now: Instant, call: &GroupCall) -> Result<Option<&mut Group>> {
        let (replicas, groups): (_, &mut Groups) = (&self.peers.acks.replicas, &mut self.groups);
        let mut live = replicas.live().filter(|peer| replicas.is_upgraded(peer));
        match groups.touch(&call.key) {
            Some(group) if now.since(call.began) < SILENCE && !live.all(|peer| group.has_heard(peer.writer)) => {
                Ok(None)
            }
            Some(group) if group.ledger.life.exists => Ok(Some(group)),
            _ => {
                let text = format!(
                    "there is no such group with the topic prefix {:?}; list the log's readers",
                    call.key.prefix
                );
                Err(call.error(Code::NotFound, &text))
            }
        }
    }
}
