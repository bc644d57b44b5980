//! Revocations: a grow-only set, signed by the authorities, that every member holds.
//!
//! The member that is given a revocation sends it to all members that it lists. Anti-entropy reaches the rest: a member
//! with revocations answers pings and joins with their digest, and a peer whose digest differs pulls them page by page.

use alloc::format;
use alloc::vec::Vec;
use core::iter;
use core::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use super::updates::StatusNews;
use crate::engine::Engine;
use crate::engine::application::view::Warning;
use bruit_base::config::Membership;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::Peer;
use bruit_base::outbox::{Destination, Outbox};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::certificate::Revocation;
use bruit_base::wire::cursor::Writer;
use bruit_base::wire::frame::{Frame, SIGNS_KEY};
use bruit_base::wire::identity::{PublicKey, Statement};
use bruit_gossip::membership::table::Entry;

/// The maximum number of revocations, which take 10 MiB. Not derived.
const REVOCATIONS_MAX: usize = 1 << 16;

/// Revocations per page. A page is verified under the engine's lock, in about a millisecond.
const PAGE: usize = 16;

/// The minimum interval between pulls for the same digest. Members that trust different authorities never converge. Not
/// derived.
const PULL_PAUSE: Duration = Duration::from_secs(5);

/// The body of REVOKED, in postcard.
#[derive(Serialize, Deserialize)]
enum Message<'a> {
    Digest(u64),
    Pull { after: Option<PublicKey> },
    Page { revocations: &'a [u8], has_more: bool },
}

impl Message<'_> {
    fn send(&self, to: Destination, out: &mut Outbox) {
        let mut body = Vec::new();
        Writer(&mut body).value(self);
        out.send(to, &Frame::Revoked { body: &body });
    }
}

#[derive(Default)]
pub(super) struct Revocations {
    all: SortedMap<PublicKey, Revocation>,
    digest: u64,
    /// The digest that was pulled last, and when.
    pulled: Option<(u64, Instant)>,
}

impl Revocations {
    fn insert(&mut self, revocation: Revocation) {
        if self.all.insert(*revocation.public(), revocation).is_none() {
            self.digest ^= u64::from_le_bytes(revocation.public().as_chunks().0[0]);
        }
    }

    pub fn send_digest(&self, to: Destination, out: &mut Outbox) {
        if !self.all.is_empty() {
            Message::Digest(self.digest).send(to, out);
        }
    }
}

impl Engine {
    /// Excludes an identity from the cluster. Returns `E_AUTH` unless a trusted authority has signed the revocation for
    /// this cluster, and `E_LIMIT` if the set is full.
    pub fn revoke(&mut self, now: Now, revocation: Revocation, out: &mut Outbox) -> Result<()> {
        self.must_be_member()?;
        let understands = |entry: &Entry| entry.traits().flags & SIGNS_KEY != 0;
        let others = self.members.live().filter(|&(peer, entry)| peer != self.members.me() && understands(entry));
        let others = Vec::from_iter(others.map(|(_, entry)| entry.to()));
        self.apply_revocation(now, revocation, out)?;
        others.into_iter().for_each(|to| Message::Page { revocations: &revocation.0, has_more: false }.send(to, out));
        self.finish(now, out);
        Ok(())
    }

    /// Loads the revocations that an earlier run has verified and stored. Call it before the start.
    pub fn restore_revocations(&mut self, stored: Vec<Revocation>) {
        stored.into_iter().for_each(|revocation| self.identities.revocations.insert(revocation));
    }

    pub fn revocations(&self) -> impl Iterator<Item = &Revocation> {
        self.identities.revocations.all.values()
    }

    pub fn is_revoked(&self, public: &PublicKey) -> bool {
        self.identities.revocations.all.contains_key(public)
    }

    #[cold]
    pub(in crate::engine) fn on_revoked(&mut self, now: Now, from: Destination, body: &[u8], out: &mut Outbox) {
        let known = &mut self.identities.revocations;
        match postcard::from_bytes(body) {
            _ if self.identities.authorities.is_empty() => {}
            Ok(Message::Digest(digest)) => {
                if digest != known.digest
                    && known.pulled.is_none_or(|(last, at)| last != digest || at + PULL_PAUSE <= now.mono)
                {
                    known.pulled = Some((digest, now.mono));
                    Message::Pull { after: None }.send(from, out);
                }
            }
            Ok(Message::Pull { after }) => {
                let mut rest = known.all.range((after.map_or(Unbounded, Excluded), Unbounded));
                let page = Vec::from_iter(rest.by_ref().take(PAGE).flat_map(|(_, revocation)| revocation.0));
                Message::Page { revocations: &page, has_more: rest.next().is_some() }.send(from, out);
            }
            Ok(Message::Page { revocations, has_more }) => {
                let mut after = None;
                for revocation in revocations.as_chunks().0.iter().take(PAGE).copied().map(Revocation) {
                    after = Some(*revocation.public());
                    if !self.is_revoked(revocation.public()) && self.apply_revocation(now, revocation, out).is_err() {
                        self.counters.frames_forbidden += 1;
                    }
                }
                if has_more && after.is_some() {
                    Message::Pull { after }.send(from, out);
                }
            }
            Err(_) => self.counters.malformed += 1,
        }
    }

    fn apply_revocation(&mut self, now: Now, revocation: Revocation, out: &mut Outbox) -> Result<()> {
        let (label, public) = (&self.config.cluster, revocation.public());
        if !revocation.is_from(self.authorities(), label) {
            let text = format!(
                "the revocation is not from an identity_authority of this node, or not for the cluster {label:?}; nothing changed"
            );
            return Err(Error::new(Code::Auth, text));
        }
        if self.identities.revocations.all.len() >= REVOCATIONS_MAX {
            let text =
                format!("{REVOCATIONS_MAX} identities are revoked already: replace the authority; nothing changed");
            return Err(Error::new(Code::Limit, text));
        }
        self.identities.revocations.insert(revocation);
        out.revocations = true;
        let is_revoked = |entry: &Entry| Statement::of(&entry.traits()).is_some_and(|of| of.public == public);
        let revoked = Vec::from_iter(self.members.iter().filter(|(_, entry)| is_revoked(entry)).map(|(peer, _)| peer));
        revoked.into_iter().for_each(|peer| self.expel(now, peer, out));
        Ok(())
    }

    fn expel(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        if peer == self.members.me() {
            let text = "this node's identity is revoked: restart it with a new identity and certificate";
            self.joining.refusal = Some(text.into());
            return self.views.warn(now, Warning::Revoked, || text.into(), out);
        }
        let Some(entry @ &Entry { run, incarnation, .. }) = self.members.get(peer) else { return };
        if entry.is_live() {
            self.change_status(
                now,
                peer,
                StatusNews { run, status: MemberState::Dead, incarnation, age: 0 },
                iter::empty(),
                out,
            );
        }
        self.agreement.holders.retain(|(voter, _)| voter.run != run);
        if self.config.membership == Membership::Full {
            // This takes it out of the replica sets.
            self.mark_forgotten(now, run, incarnation, self.config.forget_dead);
        }
        self.remove_member(peer, out);
    }
}
