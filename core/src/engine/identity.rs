//! Which identity may have which name. The first one that a member has seen with a name keeps it, as long as the member is
//! listed: also while it is dead. So nobody else can take the name, and nobody can declare a member's run over by inventing
//! another one. [`wire::identity`](crate::wire::identity) has the signatures, which are checked before a packet gets here.

use alloc::vec::Vec;

use super::frames::REFUSED_IDENTITY;
use super::{Engine, Inbound, Input};
use crate::id::RunId;
use crate::outbox::{Destination, Outbox};
use crate::time::Now;
use crate::wire::frame::{Frame, Frames, Record, Traits};
use crate::wire::identity::{Statement, run_key};

/// What a node with the option `identity` knows.
#[derive(Debug, Default)]
pub(super) struct Identities {
    /// The node has an identity, and so checks those of others.
    pub is_on: bool,
    /// Runs whose records in the present packet prove nothing.
    unproven: Vec<RunId>,
}

impl Engine {
    /// This node's own statement and proof, for its record. Call this before the start.
    pub fn prove_identity(&mut self, statement: &[u8], proof: &[u8]) {
        self.identities.is_on = true;
        let me = self.members.me();
        self.change(me, |e| {
            let Traits { protocol_min, flags, max_message, .. } = e.metadata.traits();
            e.metadata.set_traits(Traits { protocol_min, flags, max_message, extension: statement, proof });
        });
    }

    /// [`Engine::handle`] for one packet. Records of the `unproven` runs in it prove nothing.
    pub fn handle_checked(&mut self, now: Now, packet: Inbound<'_>, unproven: &[RunId], out: &mut Outbox) {
        if !unproven.is_empty() {
            self.distrust(unproven);
        }
        self.handle(now, Input::Packet(packet), out);
        if !unproven.is_empty() {
            self.distrust(&[]);
        }
    }

    /// The next packets have records of these runs that prove nothing.
    pub fn distrust(&mut self, unproven: &[RunId]) {
        self.identities.unproven.clear();
        self.identities.unproven.extend_from_slice(unproven);
    }

    /// The public key of a member's run, for packets that only the two can open.
    pub fn run_key(&self, run: RunId) -> Option<[u8; 32]> {
        let entry = self.members.get(self.members.find(run)?)?;
        run_key(&entry.metadata.traits()).copied()
    }

    /// The frames of a packet without records that must not have their names. `None`: there are no such records.
    #[cold]
    pub(super) fn without_refused(&mut self, packet: &Inbound<'_>, out: &mut Outbox) -> Option<Vec<u8>> {
        let frames = Frames::parse(packet.frames).ok()?;
        let back = Destination { addr: packet.from, run: Some(packet.run), via: packet.via };
        let (mut trusted, mut all) = (Vec::new(), true);
        for frame in frames {
            if self.trusts(back, &frame, out) {
                frame.write(&mut trusted);
            } else {
                all = false;
            }
        }
        (!all).then_some(trusted)
    }

    fn trusts(&mut self, back: Destination, frame: &Frame<'_>, out: &mut Outbox) -> bool {
        let record = match frame {
            Frame::Record(record) | Frame::Join { record, .. } => record,
            Frame::Neighbor { record: Some(record), .. } | Frame::NeighborReply { record: Some(record), .. } => record,
            _ => return true,
        };
        let trusts = !self.identities.unproven.contains(&record.run) && self.may_have_its_name(record);
        if !trusts {
            self.counters.identities_refused += 1;
            if let Frame::Join { .. } = frame {
                self.counters.joins_refused += 1;
                let text = "the name belongs to another identity, or this one proves nothing";
                out.send(back, &Frame::Refused { reason: REFUSED_IDENTITY, text });
            }
        }
        trusts
    }

    fn may_have_its_name(&self, record: &Record<'_>) -> bool {
        let listed = self.members.find(record.run).or_else(|| self.members.find_name(record.name));
        let Some(entry) = listed.and_then(|peer| self.members.get(peer)) else { return true };
        let Some(known) = Statement::of(&entry.metadata.traits()) else { return true };
        let Some(claimed) = Statement::of(&record.traits) else { return false };
        // An earlier run stays an earlier one, whatever epoch somebody gives it.
        let is_revived = entry.run != record.run && claimed.start <= known.start && record.epoch > entry.epoch;
        claimed.public == known.public && !is_revived
    }
}
