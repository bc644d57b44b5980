//! Access control under an authority: every incoming frame passes [`Engine::permits`], whoever opened the connection.
//!
//! A run has the role in its certificate while it is listed, and only a verified record gets listed. The application's
//! own calls are checked too, so that they fail at once instead of being ignored by the others.

use alloc::vec::Vec;

use crate::engine::Engine;
use crate::engine::replication::read_only::as_read_only;
use bruit_base::config::Membership;
use bruit_base::error::Result;
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC, Delivery};
use bruit_base::wire::agreement::{Act, Request};
use bruit_base::wire::certificate::{Credential, Role};
use bruit_base::wire::cursor::Reader;
use bruit_base::wire::encryption::KEYS_TOPIC;
use bruit_base::wire::extensions::{self, KEYRING_SIGNATURE};
use bruit_base::wire::frame::{Frame, ItemKind, SIGNS_KEY};
use bruit_base::wire::identity::{Claim, Identity, PublicKey, Statement, certificate};
use bruit_consensus::machine::VOTERS_KEY;
use bruit_gossip::membership::table::Entry;

impl Engine {
    /// Sets the trusted authorities, before the start. The driver's `Verifier` must use the same ones.
    pub fn trust(&mut self, authorities: Vec<PublicKey>) {
        self.identities.authorities = authorities;
    }

    pub fn authorities(&self) -> &[PublicKey] {
        &self.identities.authorities
    }

    /// The role of a listed run. Without an authority, every member has all rights.
    pub fn role_of(&self, run: RunId) -> Option<Role> {
        Some(self.role_in(self.members.get(self.members.find(run)?)?))
    }

    #[inline]
    pub(in crate::engine) fn role_in(&self, entry: &Entry) -> Role {
        if self.authorities().is_empty() { Role::Admin } else { certified_role(entry) }
    }

    #[inline]
    pub fn is_read_only(&self) -> bool {
        !self.authorities().is_empty() && certified_role(self.members.local()) == Role::ReadOnly
    }

    /// Returns `E_REFUSED` unless this node has at least this role.
    #[inline]
    pub fn require(&self, role: Role, action: &str) -> Result<()> {
        if self.authorities().is_empty() {
            return Ok(());
        }
        let me = self.members.local();
        certified_role(me).require(role, &me.name, action)
    }

    pub fn run(&self) -> RunId {
        self.members.local().run
    }

    /// The public key of a listed member's identity.
    pub fn identity_of(&self, run: RunId) -> Option<PublicKey> {
        Some(*Statement::of(&self.members.get(self.members.find(run)?)?.traits())?.public)
    }

    /// Whether this node runs with that key and certificate.
    pub fn has_identity(&self, identity: &Identity) -> bool {
        self.identities
            .own()
            .is_some_and(|own| (own.public(), own.certificate) == (identity.public(), identity.certificate))
    }

    /// This node's credential for a tool.
    pub fn credential(&self, tool: RunId) -> Option<Vec<u8>> {
        let me = self.members.local();
        Some(Credential::issue(self.identities.own()?, &self.config.cluster, &me.name, &self.run_key(me.run)?, tool))
    }

    /// Whether the sender may send this frame. `role` is `None` if it has shown no valid certificate.
    pub(super) fn permits(&self, from: RunId, role: Option<Role>, frame: &Frame<'_>) -> bool {
        let Some(role) = role else { return self.permits_unknown(from, frame) };
        match *frame {
            Frame::Forget { .. } => role >= Role::MANAGER,
            Frame::Raft { .. } | Frame::Agreed { .. } => role >= Role::Voter,
            Frame::Agree { body } => Request::read(&mut Reader::new(body)).is_ok_and(|request| {
                // A voter forwards the requests of others.
                (request.client == from || role >= Role::Voter) && self.permits_request(&request)
            }),
            Frame::Gossip(gossip) => self.role_of(gossip.origin) != Some(Role::ReadOnly),
            // `permitted_message` checks the other kinds after reassembly.
            Frame::Item(item) => role > Role::ReadOnly || item.kind != ItemKind::STREAM_OPEN,
            _ => true,
        }
    }

    fn permits_unknown(&self, from: RunId, frame: &Frame<'_>) -> bool {
        let is_partial = self.config.membership == Membership::Partial;
        match frame {
            Frame::Hello { .. } | Frame::Cookie { .. } | Frame::Refused { .. } | Frame::Tool { .. } => true,
            Frame::Record(record) => *record.name == *self.members.local().name,
            // A voter's Raft address outlives its entry in the member table.
            Frame::Raft { .. } | Frame::Agreed { .. } | Frame::Part { .. } => self.agreement.address(from).is_some(),
            // Most members of a partial view are unlisted. The overlay takes only addresses from them, and answers with
            // DISCONNECT.
            Frame::Welcome { .. } | Frame::Ping { .. } | Frame::Ack { .. } | Frame::Vector { .. } => is_partial,
            _ => is_partial && frame.is_of_overlay(),
        }
    }

    fn permits_request(&self, request: &Request) -> bool {
        let Some(client) = self.members.find(request.client).and_then(|peer| self.members.get(peer)) else {
            return false;
        };
        let needed = |act: &Act| match act {
            Act::Write { writes, .. } if writes.iter().any(|write| *write.key == *VOTERS_KEY) => Role::MANAGER,
            _ => Role::Member,
        };
        let role = self.role_in(client);
        request.open.as_ref().is_none_or(|name| *name == client.name)
            && request.acts.iter().all(|(_, act)| role >= needed(act))
    }

    /// Filters a direct message or request by its sender's role. A read-only member can only request replicated data.
    #[cold]
    pub(in crate::engine) fn permitted_message(&mut self, from: RunId, body: Body) -> Option<Body> {
        if self.role_of(from) != Some(Role::ReadOnly) {
            return Some(body);
        }
        let request = as_read_only(body.data()).filter(|_| body.is_under(DATA_TOPIC));
        self.counters.frames_forbidden += u64::from(request.is_none());
        request.map(|request| Body::read(DATA_TOPIC, &request))
    }

    /// Signs a query that changes the cluster's keys, because other members relay it.
    pub(in crate::engine) fn sign_key_change(&self, body: Body) -> Body {
        let Some(identity) = self.identities.own().filter(|_| body.is_under(KEYS_TOPIC)) else { return body };
        let (me, mut terms) = (self.members.local(), body.terms().to_vec());
        let signature = identity.sign_claim(&self.config.cluster, &me.name, me.run, Claim::Keyring(body.data()));
        extensions::push(&mut terms, KEYRING_SIGNATURE, |w| w.0.extend(signature));
        Body::asking(body.topic(), &terms, body.data())
    }

    /// Whether the keyring in a query comes from a member that may change keys.
    pub fn permits_key_change(&mut self, query: &Delivery) -> bool {
        let is_signed = |origin: &Entry| {
            let (traits, claim) = (origin.traits(), Claim::Keyring(query.body.data()));
            let signed = Statement::of(&traits).zip(extensions::find(query.body.terms(), KEYRING_SIGNATURE));
            let (label, is_earlier_release) = (&self.config.cluster, traits.flags & SIGNS_KEY == 0);
            is_earlier_release
                || signed
                    .is_some_and(|(by, signature)| by.has_signed(label, &origin.name, origin.run, claim, signature))
        };
        let origin = self.members.find(query.run).and_then(|peer| self.members.get(peer));
        let permits =
            self.authorities().is_empty() || origin.is_some_and(|e| self.role_in(e) >= Role::MANAGER && is_signed(e));
        self.counters.frames_forbidden += u64::from(!permits);
        permits
    }
}

/// Only this node's own entry can lack a certificate.
#[inline(never)]
fn certified_role(entry: &Entry) -> Role {
    certificate(&entry.traits()).map_or(Role::Unspecified, |certificate| certificate.role())
}
