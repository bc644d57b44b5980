//! A member with an identity signs what it says about itself: its record, its metadata, and that it leaves. Members with
//! identities accept these only with the signature, also from a third member. [`wire::identity`](crate::wire::identity) has the
//! bytes.
//!
//! The first identity that a member has seen with a name keeps it, as long as the member is listed: also while it is dead. So
//! no other identity can take the name, or end a member's run by inventing a later one.
//!
//! The driver checks the signatures of records, without the engine's lock. Signing, and checking the other two, happen under
//! the lock, because only the table knows whether they are news and what they cover. That is once for each change.

use alloc::vec::Vec;
use core::cmp::Ordering;

use crate::engine::frames::REFUSED_IDENTITY;
use crate::engine::{Engine, Inbound, Input};
use crate::id::{Peer, RunId};
use crate::key_memory::{KeyBox, KeyMemory};
use crate::membership::entry_frames;
use crate::membership::metadata::{ApplyResult, Metadata};
use crate::membership::table::Entry;
use crate::outbox::{Destination, Outbox};
use crate::time::Now;
use crate::wire::frame::{Entries, Frame, Frames, Record, Traits};
use crate::wire::identity::{Claim, Identity, Statement, run_key, signed_fields};

/// What a node with the option `identity` knows.
#[derive(Default)]
pub(in crate::engine) struct Identities {
    own: Option<KeyBox<OwnIdentity>>,
    /// Runs whose records in the present packet prove nothing.
    unproven: Vec<RunId>,
    /// The present packet had a wrong signature. Its further ones are not checked, because it may have thousands.
    has_forgery: bool,
}

struct OwnIdentity {
    identity: Identity,
    start: u64,
    serial: u32,
    /// What the last statement covers.
    fields: Vec<u8>,
}

/// Why a record is refused.
#[derive(Clone, Copy)]
enum Objection {
    /// It does not prove that it comes from the identity that owns the name.
    Unproven,
    /// The listed member is a later start of the same identity.
    Replaced { by: Peer },
}

impl Identities {
    /// The node has an identity, and so checks those of others.
    pub fn is_on(&self) -> bool {
        self.own.is_some()
    }

    /// Whether this node believes a claim in the name of that member.
    fn believes(&mut self, label: &str, entry: &Entry, claim: Claim<'_>, signature: &[u8]) -> bool {
        let Some(statement) = Statement::of(&entry.metadata.traits()).filter(|_| self.is_on()) else { return true };
        if signature.is_empty() || self.has_forgery {
            return false;
        }
        self.has_forgery = !statement.has_signed(label, &entry.name, entry.run, claim, signature);
        !self.has_forgery
    }

    /// Whether the owner has signed a record before or after the listed one. `Equal` also without identities.
    pub(in crate::engine) fn order_of_statements(&self, record: &Record<'_>, listed: &Entry) -> Ordering {
        if !self.is_on() {
            return Ordering::Equal;
        }
        let serial = |traits: &Traits<'_>| Statement::of(traits).map(|statement| statement.serial);
        serial(&record.traits).cmp(&serial(&listed.metadata.traits()))
    }
}

impl Engine {
    /// Gives this node its identity, before the start. `start` and `proof`: see [`wire::identity`](crate::wire::identity).
    pub fn prove_identity(&mut self, identity: Identity, start: u64, proof: &[u8]) {
        self.identities.own = Some(KeyMemory::boxed(OwnIdentity { identity, start, serial: 0, fields: Vec::new() }));
        self.change(self.members.me(), |e| {
            let Traits { protocol_min, flags, max_message, .. } = e.metadata.traits();
            e.metadata.set_traits(Traits { protocol_min, flags, max_message, extension: &[], proof });
        });
    }

    /// Signs whatever has changed in this node's own entry.
    #[cold]
    pub(in crate::engine) fn sign_own_entry(&mut self) {
        let (Some(own), label) = (&mut self.identities.own, &self.config.cluster) else { return };
        let (config, scratch) = (&self.config, self.entry_frames.scratch());
        self.members.update(self.members.me(), |me| {
            let record = entry_frames::record(scratch, config, me, 0);
            let fields = signed_fields(&record);
            if fields != own.fields {
                (own.fields, own.serial) = (fields, own.serial.saturating_add(1));
                let extension = own.identity.state(label, &record, own.start, own.serial);
                let Traits { protocol_min, flags, max_message, .. } = record.traits;
                me.metadata.set_traits(Traits { protocol_min, flags, max_message, extension: &extension, proof: &[] });
            }
            let (name, run) = (&me.name, me.run);
            me.metadata.sign(|content| own.identity.sign_claim(label, name, run, Claim::Metadata(content)));
            if me.has_left() && me.metadata.farewell().is_empty() {
                me.metadata.set_farewell(own.identity.sign_claim(label, name, run, Claim::Left));
            }
        });
    }

    /// Changes the metadata of another member, unless the result lacks the signature of its identity.
    pub(in crate::engine) fn apply_signed(
        &mut self,
        peer: Peer,
        apply: impl FnOnce(&mut Metadata) -> ApplyResult,
    ) -> Option<ApplyResult> {
        if !self.identities.is_on() {
            return self.members.update(peer, |e| apply(&mut e.metadata));
        }
        let entry = self.members.get(peer)?;
        let mut changed = Metadata::clone(&entry.metadata);
        let result = apply(&mut changed);
        if result != ApplyResult::Changed {
            return Some(result);
        }
        let claim = Claim::Metadata(&changed.signed_content());
        if !self.identities.believes(&self.config.cluster, entry, claim, changed.signature()) {
            self.counters.identities_refused += 1;
            return Some(ApplyResult::Forged);
        }
        self.members.update(peer, |e| *e.metadata = changed);
        Some(result)
    }

    /// Whether a LEFT about that run counts. Its signature is kept, to be passed on.
    pub(in crate::engine) fn accept_farewell(&mut self, run: RunId, signature: &[u8]) -> bool {
        let Some(peer) = self.members.find(run).filter(|&peer| peer != self.members.me()) else { return true };
        let Some(entry) = self.members.get(peer).filter(|e| !e.has_left()) else { return true };
        if !self.identities.believes(&self.config.cluster, entry, Claim::Left, signature) {
            self.counters.identities_refused += 1;
            return false;
        }
        if let Ok(signature) = signature.try_into() {
            self.members.update(peer, |e| e.metadata.set_farewell(signature));
        }
        true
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
    pub(in crate::engine) fn without_refused(
        &mut self,
        now: Now,
        packet: &Inbound<'_>,
        out: &mut Outbox,
    ) -> Option<Vec<u8>> {
        self.identities.has_forgery = false;
        let frames = Frames::parse(packet.frames).ok()?;
        let back = Destination { addr: packet.from, run: Some(packet.run), via: packet.via };
        let (mut trusted, mut all) = (Vec::new(), true);
        for frame in frames {
            if self.trusts(now, back, &frame, out) {
                frame.write(&mut trusted);
            } else {
                all = false;
            }
        }
        (!all).then_some(trusted)
    }

    fn trusts(&mut self, now: Now, back: Destination, frame: &Frame<'_>, out: &mut Outbox) -> bool {
        let record = match frame {
            Frame::Record(record) | Frame::Join { record, .. } => record,
            Frame::Neighbor { record: Some(record), .. } | Frame::NeighborReply { record: Some(record), .. } => record,
            _ => return true,
        };
        let Some(objection) = self.objection(frame, record) else { return true };
        self.counters.identities_refused += 1;
        if let Frame::Join { .. } = frame {
            self.counters.joins_refused += 1;
            let text = match objection {
                Objection::Unproven => "the name belongs to another identity, or this one proves nothing",
                Objection::Replaced { .. } => "name in use: a later start of this identity has replaced this run",
            };
            out.send(back, &Frame::Refused { reason: REFUSED_IDENTITY, text });
        }
        if let Objection::Replaced { by } = objection
            && back.run == Some(record.run)
            && let Some(later) = self.members.get(by)
        {
            // The sender may have no other way to learn of the later run, because dead members' records are not gossiped.
            let later = self.entry_frames.record(now.mono, &self.config, later);
            out.send(back, &Frame::Record(Record { state: Entries(&[]), ..later }));
        }
        false
    }

    /// Whether the record's run has started before or after this one. `None` unless it has this node's name and identity.
    pub(in crate::engine) fn order_of_own_runs(&self, record: &Record<'_>) -> Option<Ordering> {
        let me = self.members.local();
        let (own, its) = Statement::of(&me.metadata.traits()).zip(Statement::of(&record.traits))?;
        (*me.name == *record.name && its.public == own.public).then(|| its.start.cmp(&own.start))
    }

    /// Why the record in a frame must not have its name. `None`: it may.
    fn objection(&self, frame: &Frame<'_>, record: &Record<'_>) -> Option<Objection> {
        if self.identities.unproven.contains(&record.run) {
            return Some(Objection::Unproven);
        }
        if matches!(frame, Frame::Record(_)) && self.order_of_own_runs(record) == Some(Ordering::Less) {
            // Others refuse this node while they list its earlier run with a higher epoch, so it has to learn of that.
            return None;
        }
        let peer = self.members.find(record.run).or_else(|| self.members.find_name(record.name))?;
        let entry = self.members.get(peer)?;
        let known = Statement::of(&entry.metadata.traits())?;
        let Some(claimed) = Statement::of(&record.traits).filter(|claimed| claimed.public == known.public) else {
            return Some(Objection::Unproven);
        };
        // An earlier run stays an earlier one, whatever epoch a peer gives it. An accepted JOIN would give it a higher one.
        let would_win = record.epoch > entry.epoch || matches!(frame, Frame::Join { .. });
        let is_earlier = entry.run != record.run && claimed.start <= known.start;
        (is_earlier && would_win).then_some(Objection::Replaced { by: peer })
    }
}
