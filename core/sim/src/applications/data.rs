//! The collections, logs and locks of a simulated application.

use alloc::vec::Vec;

use crate::world::{NodeIndex, World};
use bruit_proto::application::Notice;
use bruit_proto::application::opened::Opened;
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::error::Result;
use bruit_proto::log::reader::Reader;
use bruit_proto::replication::peers::Copies;
use bruit_proto::time::{Duration, Instant};

#[derive(Default)]
pub(super) struct Data {
    pub opened: Opened<CollectionId, (CollectionId, Option<Reader>)>,
    /// The locks whose grant or refusal is not reported yet.
    pub pending_locks: Vec<u64>,
    /// The collections whose initial sync is not reported yet.
    syncing: Vec<CollectionId>,
    waits: Vec<Wait>,
    notices: Vec<Notice>,
    last_id: u64,
}

struct Wait {
    id: u64,
    /// The replica, and its session's number for the wait.
    key: (CollectionId, u64),
    write: u64,
    copies: Copies,
    until: Instant,
}

impl Data {
    pub fn open_collection(&mut self, world: &mut World, i: NodeIndex, kind: Kind, name: &str) -> Result<()> {
        kind.check_keys().and(self.opened.check_unused(name))?;
        let id = world.host_collection(i, kind, name)?;
        self.opened.collections.push((name.into(), id));
        self.syncing.push(id);
        Ok(())
    }

    pub fn open_log(&mut self, world: &mut World, i: NodeIndex, name: &str, options: Option<&Config>) -> Result<()> {
        self.opened.check_unused(name)?;
        let id = world.host_log(i, name, options, Default::default())?;
        self.opened.logs.push((name.into(), (id, Some(world.select(i, id, Default::default(), None)?))));
        Ok(())
    }

    pub fn wait(
        &mut self,
        world: &mut World,
        i: NodeIndex,
        name: &str,
        (write, copies, timeout): (u64, Copies, Duration),
    ) -> Result<u64> {
        let replica = self.opened.log(name).map(|log| log.0).or_else(|_| self.opened.collection(name).copied())?;
        self.last_id += 1;
        let (id, until) = (self.last_id, world.now().mono + timeout);
        match world.begin_wait(i, replica, write, copies) {
            Ok(Some(number)) => {
                self.waits.push(Wait { id, key: (replica, number), write, copies, until });
                // Applications are polled after each scheduled action.
                world.after(timeout, |_| {});
            }
            ended => self.notices.push(Notice::Confirmed(id, ended.map(drop))),
        }
        Ok(id)
    }

    pub fn poll(&mut self, world: &mut World, i: NodeIndex) -> Vec<Notice> {
        self.end_waits(world, i);
        if let Some(changed) = world.take_changes(i) {
            for (name, id) in &self.opened.collections {
                let keys = changed.iter().filter(|(of, _)| of == id);
                self.notices.extend(keys.map(|(_, key)| Notice::Changed(name.clone(), key.clone())));
                if self.syncing.contains(id) && world.replica(i, *id).is_some_and(Replica::is_ready) {
                    self.syncing.retain(|other| other != id);
                    self.notices.push(Notice::Ready(name.clone()));
                }
            }
            for (name, (id, reader)) in &mut self.opened.logs {
                while let Some(item) = reader.as_mut().and_then(|reader| world.read(i, *id, reader).transpose()) {
                    reader.take_if(|_| item.is_err());
                    self.notices.push(Notice::Log(name.clone(), item));
                }
            }
        }
        self.pending_locks.retain(|&lock| {
            let Ok(claim) = world.claims(i).and_then(|claims| claims.get(lock)) else { return false };
            let Some(fence) = claim.outcome(world.now_at(i).mono) else { return true };
            self.notices.push(Notice::Locked(lock, fence));
            false
        });
        core::mem::take(&mut self.notices)
    }

    fn end_waits(&mut self, world: &mut World, i: NodeIndex) {
        if self.waits.is_empty() {
            return;
        }
        let (confirmed, now) = (world.take_told(i).confirmed, world.now().mono);
        for wait in self.waits.extract_if(.., |wait| confirmed.contains(&wait.key) || wait.until <= now) {
            let Wait { id, key, write, copies, .. } = wait;
            world.stop_waiting(i, key.0, key.1);
            let result =
                if confirmed.contains(&key) { Ok(()) } else { world.check_confirmed(i, key.0, write, copies.into()) };
            self.notices.push(Notice::Confirmed(id, result));
        }
    }
}
