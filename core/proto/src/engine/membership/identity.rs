//! Signed membership. A member with an identity signs its record, its metadata and its leave. Other members with
//! identities require the signature, even if a third member forwards the update.
//! [`wire::identity`](bruit_base::wire::identity) defines the format.
//!
//! Names are trust-on-first-use: the first identity seen with a name owns it for as long as the member is listed, even
//! as dead. So no other identity can take the name, or end a member's run by forging a later one.
//!
//! The driver verifies records outside the engine's lock. Signing, and verifying metadata and leaves, happen under the
//! lock, because only the table knows whether an update is new and what its signature covers. That costs one operation
//! per change.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;

use super::revocation::Revocations;
use crate::engine::frames::REFUSED_IDENTITY;
use crate::engine::{Engine, Inbound, Input};
use bruit_base::config::Authorship;
use bruit_base::id::{Peer, RunId};
use bruit_base::key_memory::{KeyBox, KeyMemory};
use bruit_base::outbox::{Destination, Outbox};
use bruit_base::time::{Now, Wall};
use bruit_base::wire::authorship::Signer;
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::{Entries, Frame, Frames, Record, SIGNS_KEY, Traits};
use bruit_base::wire::identity::{
    Claim, Identity, PublicKey, Statement, Unproven, certificate, lacks_binding, record_in, run_key, signed_fields,
};
use bruit_data::replication::baseline::Baseline;
use bruit_gossip::membership::entry_frames;
use bruit_gossip::membership::metadata::{ApplyResult, Metadata};
use bruit_gossip::membership::table::Entry;

/// The first protocol whose members forward the signature over a run's key.
const FORWARDS_BINDING: u32 = 3;

/// The state of a node with the option `identity`.
#[derive(Default)]
pub(in crate::engine) struct Identities {
    own: Option<OwnIdentity>,
    pub(super) authorities: Vec<PublicKey>,
    pub(super) baseline: Baseline,
    pub(super) revocations: Revocations,
    /// The parts of the current packet that failed verification.
    pub(super) unproven: Vec<Unproven>,
    /// The current packet had an invalid signature. Its remaining ones are not verified, because there may be
    /// thousands.
    has_forgery: bool,
}

struct OwnIdentity {
    identity: Arc<KeyBox<Identity>>,
    start: u64,
    serial: u32,
    /// The fields that the last signature covers.
    fields: Vec<u8>,
}

/// Why a record is refused.
#[derive(Clone, Copy)]
enum Objection {
    /// It does not prove that it comes from the identity that owns the name.
    Unproven,
    Expired,
    Revoked,
    /// The listed member is a later start of the same identity.
    Replaced {
        by: Peer,
    },
}

impl Identities {
    /// Whether the node has an identity, and therefore verifies those of others.
    pub fn is_on(&self) -> bool {
        self.own.is_some()
    }

    pub(super) fn own(&self) -> Option<&Identity> {
        self.own.as_ref().map(|own| &**own.identity)
    }

    /// Verifies a member's signature on a claim. Always succeeds if this node or the member has no identity.
    fn believes(&mut self, label: &str, entry: &Entry, claim: Claim<'_>, signature: &[u8]) -> bool {
        let Some(statement) = Statement::of(&entry.traits()).filter(|_| self.is_on()) else { return true };
        if signature.is_empty() || self.has_forgery {
            return false;
        }
        self.has_forgery = !statement.has_signed(label, &entry.name, entry.run, claim, signature);
        !self.has_forgery
    }

    /// Compares the serial of a signed record with that of the listed one. Returns `Equal` without identities.
    pub(in crate::engine) fn order_of_statements(&self, record: &Record<'_>, listed: &Entry) -> Ordering {
        if !self.is_on() {
            return Ordering::Equal;
        }
        let serial = |traits: &Traits<'_>| Statement::of(traits).map(|statement| statement.serial);
        serial(&record.traits).cmp(&serial(&listed.traits()))
    }
}

impl Engine {
    /// Sets this node's identity, before the start. For `start` and `proof`, see
    /// [`wire::identity`](bruit_base::wire::identity).
    pub fn prove_identity(&mut self, identity: Identity, start: u64, proof: &[u8]) {
        let identity = Arc::new(KeyMemory::boxed(identity));
        let signer = || Signer::new(identity.clone(), &self.config.cluster, self.members.local().name.clone()).into();
        self.broadcasts.tree.signer = (self.config.authorship != Authorship::Off).then(signer);
        self.identities.own = Some(OwnIdentity { identity, start, serial: 0, fields: Vec::new() });
        self.change(self.members.me(), |e| {
            let Traits { protocol_min, flags, max_message, .. } = e.traits();
            let flags = if proof.is_empty() { flags } else { flags | SIGNS_KEY };
            e.set_traits(Traits { protocol_min, flags, max_message, extension: &[], proof });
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
                me.set_traits(Traits { protocol_min, flags, max_message, extension: &extension, proof: &[] });
            }
            let (name, run) = (&me.name, me.run);
            me.metadata.sign(|content| own.identity.sign_claim(label, name, run, Claim::Metadata(content)));
            if me.has_left() && me.metadata.farewell().is_empty() {
                me.metadata.set_farewell(own.identity.sign_claim(label, name, run, Claim::Left));
            }
        });
    }

    /// Updates another member's metadata, unless the result lacks a valid signature of its identity.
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

    /// Whether to accept a LEFT about this run. Stores its signature for forwarding.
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

    /// [`Engine::handle`] for one packet. Its `unproven` parts are ignored.
    #[inline]
    pub fn handle_checked(&mut self, now: Now, packet: Inbound<'_>, unproven: &[Unproven], out: &mut Outbox) {
        if !unproven.is_empty() {
            self.distrust(unproven);
        }
        self.handle(now, Input::Packet(packet), out);
        if !unproven.is_empty() {
            self.distrust(&[]);
        }
    }

    /// Ignores these parts of the next packets.
    pub fn distrust(&mut self, unproven: &[Unproven]) {
        self.identities.unproven.clear();
        self.identities.unproven.extend_from_slice(unproven);
    }

    /// The public key of a member's run, for pairwise encryption.
    pub fn run_key(&self, run: RunId) -> Option<[u8; 32]> {
        let entry = self.members.get(self.members.find(run)?)?;
        run_key(&entry.traits()).copied()
    }

    /// Returns a packet's frames without invalid records, unauthorized frames and forged broadcasts, or `None` if all
    /// are accepted.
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
        let (role, mut refused, mut is_probe) = (self.role_of_sender(now, packet.run, frames), Vec::new(), false);
        let mut is_past_forgery = false;
        for (at, frame) in frames.enumerate() {
            is_probe |= matches!(frame, Frame::Ping { .. } | Frame::Heartbeats { .. });
            let is_forged = self.has_forged_broadcast(&frame, &mut is_past_forgery);
            if !self.trusts(now, back, &frame, out) {
                refused.push(at);
            } else if !self.authorities().is_empty() && !self.permits(packet.run, role, &frame) {
                self.counters.frames_forbidden += 1;
                refused.push(at);
            } else if is_forged {
                self.report_forgery(now, "a broadcast", packet.run, out);
                refused.push(at);
            }
        }
        if is_probe && !packet.stranger {
            self.compare_identities(packet.run, back, role, out);
        }
        (!refused.is_empty()).then(|| {
            let mut trusted = Vec::new();
            frames
                .enumerate()
                .filter(|(at, _)| refused.binary_search(at).is_err())
                .for_each(|(_, frame)| frame.write(&mut trusted));
            trusted
        })
    }

    /// An unlisted sender has a role if the packet has its valid record.
    fn role_of_sender(&self, now: Now, run: RunId, mut frames: Frames<'_>) -> Option<Role> {
        self.role_of(run).or_else(|| {
            let own = |frame| record_in(&frame).filter(|record| record.run == run).map(|record| (frame, record));
            let (_, record) =
                frames.find_map(own).filter(|(frame, record)| self.objection(now, run, frame, record).is_none())?;
            Some(certificate(&record.traits)?.role())
        })
    }

    /// Asks the sender of a probe for its record if that is missing or incomplete, and offers it the revocations.
    fn compare_identities(&mut self, run: RunId, back: Destination, role: Option<Role>, out: &mut Outbox) {
        let traits = self.members.find(run).and_then(|peer| self.members.get(peer)).map(|entry| entry.traits());
        if traits.map_or(role.is_none() && !self.authorities().is_empty(), |traits| lacks_binding(&traits)) {
            out.send(back, &Frame::Want { runs: self.entry_frames.runs(core::iter::once(run)) });
        }
        self.offer_revocations(run, back, out);
    }

    pub(in crate::engine) fn offer_revocations(&self, run: RunId, to: Destination, out: &mut Outbox) {
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer));
        if entry.is_some_and(|entry| entry.traits().flags & SIGNS_KEY != 0) {
            self.identities.revocations.send_digest(to, out);
        }
    }

    /// Adds the binding to an entry whose record came through an earlier release.
    fn complete_proof(&mut self, record: &Record<'_>) {
        let is_incomplete = |e: &Entry| lacks_binding(&e.traits()) && e.traits().says(&record.traits);
        if let Some(peer) =
            self.members.find(record.run).filter(|&peer| self.members.get(peer).is_some_and(is_incomplete))
        {
            self.members.update(peer, |entry| entry.set_traits(record.traits));
        }
    }

    fn trusts(&mut self, now: Now, back: Destination, frame: &Frame<'_>, out: &mut Outbox) -> bool {
        let Some((record, from)) = record_in(frame).zip(back.run) else { return true };
        let Some(objection) = self.objection(now, from, frame, &record) else {
            self.complete_proof(&record);
            return true;
        };
        self.counters.identities_refused += 1;
        if let Frame::Join { .. } = frame {
            self.counters.joins_refused += 1;
            let text = match objection {
                Objection::Unproven
                    if !self.authorities().is_empty()
                        && self.identities.unproven.contains(&Unproven::Record(record.run)) =>
                {
                    "this identity has no certificate for its name and cluster from a trusted authority"
                }
                Objection::Expired => "the certificate of this identity has expired: renew it",
                Objection::Revoked => "this identity is revoked: use a new identity and certificate",
                Objection::Unproven => "the name belongs to another identity, or this one proves nothing",
                Objection::Replaced { .. } => "name in use: a later start of this identity has replaced this run",
            };
            out.send(back, &Frame::Refused { reason: REFUSED_IDENTITY, text });
        }
        if let Objection::Replaced { by } = objection
            && back.run == Some(record.run)
            && let Some(later) = self.members.get(by)
        {
            // The sender may have no other way to learn of the later run, because dead members' records are not
            // gossiped.
            let later = self.entry_frames.record(now.mono, &self.config, later);
            out.send(back, &Frame::Record(Record { state: Entries(&[]), ..later }));
        }
        false
    }

    /// Compares the start of the record's run with this run's. Returns `None` unless it has this node's name and
    /// identity.
    pub(in crate::engine) fn order_of_own_runs(&self, record: &Record<'_>) -> Option<Ordering> {
        let me = self.members.local();
        let (own, its) = Statement::of(&me.traits()).zip(Statement::of(&record.traits))?;
        (*me.name == *record.name && its.public == own.public).then(|| its.start.cmp(&own.start))
    }

    /// Whether a record lacks its binding, and no earlier release can have dropped that.
    fn is_stripped(&self, record: &Record<'_>) -> bool {
        lacks_binding(&record.traits)
            && match self.run_key(record.run) {
                Some(known) => run_key(&record.traits) != Some(&known),
                None => self.members.iter().all(|(_, entry)| u32::from(entry.protocol) >= FORWARDS_BINDING),
            }
    }

    /// A run may outlive its certificate, but it could backdate its start, so another member must then vouch for it. A
    /// node that lists no other member trusts its seed; otherwise no member could be renewed once all certificates have
    /// expired.
    fn has_expired(&self, now: Now, from: RunId, record: &Record<'_>, start: u64) -> bool {
        let is_seed =
            || self.members.iter().nth(1).is_none() && self.joining.contacts.joining().any(|to| to.run == Some(from));
        let is_vouched = || from != record.run || self.is_member(from) || is_seed();
        certificate(&record.traits)
            .is_some_and(|c| c.has_expired(Wall(start)) || c.has_expired(now.wall) && !is_vouched())
    }

    /// Returns why the record in a frame must be rejected, or `None` if it is valid.
    fn objection(&self, now: Now, from: RunId, frame: &Frame<'_>, record: &Record<'_>) -> Option<Objection> {
        if self.identities.unproven.contains(&Unproven::Record(record.run)) || self.is_stripped(record) {
            return Some(Objection::Unproven);
        }
        if let Some(statement) = Statement::of(&record.traits).filter(|_| !self.authorities().is_empty()) {
            if self.is_revoked(statement.public) {
                return Some(Objection::Revoked);
            }
            if self.has_expired(now, from, record, statement.start) {
                return Some(Objection::Expired);
            }
        }
        if matches!(frame, Frame::Record(_)) && self.order_of_own_runs(record) == Some(Ordering::Less) {
            // Others refuse this node while they list its earlier run with a higher epoch, so it has to learn of that.
            return None;
        }
        let peer = self.members.find(record.run).or_else(|| self.members.find_name(record.name))?;
        let entry = self.members.get(peer)?;
        let known = Statement::of(&entry.traits())?;
        let Some(claimed) = Statement::of(&record.traits).filter(|claimed| claimed.public == known.public) else {
            return Some(Objection::Unproven);
        };
        // An earlier run never wins, whatever epoch a peer gives it. Accepting its JOIN would give it a higher epoch.
        let would_win = record.epoch > entry.epoch || matches!(frame, Frame::Join { .. });
        let is_earlier = entry.run != record.run && claimed.start <= known.start;
        (is_earlier && would_win).then_some(Objection::Replaced { by: peer })
    }
}
