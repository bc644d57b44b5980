//! Checks what acknowledgements promise: majorities, stored replica sets and hand-overs.

use alloc::format;
use alloc::vec::Vec;

use super::events::SECRET_READERS;
use super::machines::State;
use super::{Checked, LOG, OBJECTS, Object, Trial};
use crate::NodeIndex;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::id::NodeName;
use bruit_proto::outbox::Completion;
use bruit_proto::replication::hand_over::Verdict;
use bruit_proto::replication::peers::{Copies, Demand};
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::sorted::SortedSet;
use bruit_proto::time::Duration;

const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// A wait for a majority, or for one other reader of a secret event.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    dot: Dot,
    is_secret: bool,
    /// For one other copy on disk instead.
    is_durable: bool,
}

impl Trial<'_> {
    pub(super) fn begin_wait(&mut self, i: NodeIndex, object: Object, dot: Dot, is_secret: bool) -> Checked {
        let is_durable = object < LOG && self.plan.is_durable && self.rng.chance(1, 20);
        let (wait, copies) = (
            Wait { dot, is_secret, is_durable },
            if is_secret || is_durable { Copies::Others(1) } else { Copies::Majority },
        );
        match self
            .world
            .begin_wait(i, self.ids[object], dot.seq, Demand { is_durable, ..copies.into() })
            .map_err(|error| error.text)?
        {
            Some(number) => _ = self.machines[i].waits.insert((object, number), wait),
            None if self.world.is_up(i) => self.check_copies(i, object, wait)?,
            None => {}
        }
        Ok(())
    }

    pub(super) fn on_confirmed(&mut self, i: NodeIndex, id: CollectionId, number: u64) -> Checked {
        let object = self.ids.iter().position(|&of| of == id).expect("nothing else is open");
        let Some(wait) = self.machines[i].waits.remove(&(object, number)) else { return Ok(()) };
        self.check_copies(i, object, wait)?;
        self.check_stored_set(i, object)
    }

    /// More members have the write than members of the true replica set lack it. Members that join during a partition are unknown
    /// to the other side, so they count only if they have it.
    fn check_copies(&mut self, i: NodeIndex, object: Object, Wait { dot, is_secret, is_durable }: Wait) -> Checked {
        let replica = self.world.replica(i, self.ids[object]);
        let dot = replica.map_or(dot, |replica| replica.tenure().dot(dot.seq));
        if let Some(replica) = replica.filter(|_| is_durable) {
            let is_spoiled = |j: NodeIndex| self.round.amnesiacs.contains(&j) && !self.machines[j].is_failing;
            let has = |j| is_spoiled(j) || self.has_on_disk(j, replica, dot);
            if !has(i) || !(0..self.machines.len()).any(|j| j != i && has(j)) {
                return Err(format!("n{i} confirmed a durable write to object {object} that is not on two disks"));
            }
            self.count("durable write confirmed");
            return Ok(());
        }
        let has = |j: &NodeIndex| self.machines[*j].has_had[object].covers(dot);
        if is_secret {
            if !(0..SECRET_READERS).filter(has).any(|j| j != i) {
                return Err(format!("n{i} confirmed a secret event that no other reader has"));
            }
            self.count("secret confirmed");
            return Ok(());
        }
        if self.round.expiring.contains(&i) || self.may_be_new_cluster() {
            return Ok(());
        }
        let holders = (0..self.machines.len()).filter(has).count();
        let lacking = self.round.set.iter().filter(|j| !has(j)).count();
        // A sole replica confirms a write before it has flushed it, and only then counts as a holder here.
        if self.round.set.iter().any(|j| *j != i && !has(j)) && holders <= lacking {
            let replicas = self.world.session(i, self.ids[object]).map(|session| &session.acks().replicas);
            self.note(i, &format!("has the seeds {:?} and {replicas:?}", self.world.config(i).seeds));
            return Err(format!(
                "n{i} confirmed a majority of object {object} with {holders} copies; {lacking} lack it"
            ));
        }
        self.count("majority confirmed");
        Ok(())
    }

    /// Whether some members may see exactly what the first members of a new cluster see: they have lost their disks or are new, and
    /// have reached their seeds or have none.
    fn may_be_new_cluster(&self) -> bool {
        let amnesiacs = &self.round.amnesiacs;
        amnesiacs.len() > 1
            || self.plan.has_root && amnesiacs.contains(&0)
            || self.round.newcomers_seeds.iter().any(|seed| amnesiacs.contains(seed))
    }

    /// A writer that crashes just after an acknowledgement remembers the replicas that it has counted.
    fn check_stored_set(&mut self, i: NodeIndex, object: Object) -> Checked {
        let machine = &self.machines[i];
        let is_sound = !machine.is_failing && !machine.is_damaged && self.may_go_down(i) && self.is_open(i, object);
        if !self.round.crashes_at_acknowledgement || !is_sound {
            return Ok(());
        }
        let before = self.replica_set(i, object);
        if before.len() <= self.round.set.len() && self.round.set.contains(&i) {
            return Ok(());
        }
        self.round.crashes_at_acknowledgement = false;
        self.kill(i);
        self.restart(i);
        self.open_all(i)?;
        let session = self.world.session(i, self.ids[object]);
        let after: Vec<_> = session.iter().flat_map(|session| session.acks().replicas.records()).collect();
        if let Some(name) =
            before.iter().find(|&name| name != self.world.name(i) && after.iter().all(|seat| seat.name() != &**name))
        {
            return Err(format!("n{i} confirmed a write to object {object}, crashed, and forgot the replica {name}"));
        }
        self.count("replica set reloaded");
        Ok(())
    }

    fn replica_set(&self, i: NodeIndex, object: Object) -> SortedSet<NodeName> {
        let session = self.world.session(i, self.ids[object]);
        session
            .iter()
            .flat_map(|session| session.acks().replicas.names())
            .chain([self.world.name(i)])
            .cloned()
            .collect()
    }

    pub(super) fn leave(&mut self, i: NodeIndex) -> Checked {
        if self.machines[i].state != State::Running {
            return Ok(());
        }
        let open = (0..OBJECTS).filter(|&object| self.is_open(i, object));
        let had: Vec<_> = open.map(|object| (object, self.machines[i].knows[object].clone())).collect();
        let machine = &mut self.machines[i];
        (machine.state, machine.leave) = (State::Leaving, Some((self.world.now().mono, had)));
        machine.journals.set_racing(false);
        self.note(i, "leaves");
        self.world.leave_with_data(i, LEAVE_TIMEOUT).map_err(|error| error.text)?;
        self.observe(i)
    }

    /// A hand-over is done only when a member that stays has had everything that the leaver had.
    pub(super) fn check_hand_overs(&mut self, i: NodeIndex) -> Checked {
        let Some((began, pending)) = self.machines[i].leave.clone() else { return Ok(()) };
        for (object, had) in &pending {
            let verdict = self.world.session(i, self.ids[*object]).and_then(|session| session.acks().verdict());
            let stayers = self.machines.iter().filter(|other| other.leave.as_ref().is_none_or(|&(at, _)| at > began));
            if verdict == Some(Verdict::Done)
                && !stayers.into_iter().any(|other| other.has_had[*object].covers_all(had))
            {
                return Err(format!("n{i} has handed object {object} over, and no member that stays has its writes"));
            }
        }
        if self.world.take_completions(i).iter().any(|done| matches!(done, Completion::LeaveDone { .. })) {
            self.count("leave");
            self.kill(i);
        }
        Ok(())
    }
}
