//! Signs a replica's own data, and verifies the [authorship](crate::wire::authorship) of what its peers send.
//!
//! Data from before signing began has no proof, and neither has that of a retired authority. A replica takes it only in a catch-up or a
//! repair from an admin, who may act in any member's name anyway.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::messages::CollectionId;
use super::peers::Peers;
use crate::id::RunId;
use crate::wire::authorship::{Proof, ProofVerifier, Signer, Subject};
use crate::wire::cursor::Writer as Bytes;

#[derive(Debug)]
pub struct Notary {
    signer: Arc<Signer>,
    /// With `authorship = require`.
    verifier: Option<ProofVerifier>,
    scratch: Vec<u8>,
    /// The sender of a rejected message that was not reported yet.
    forger: Option<RunId>,
}

impl Notary {
    pub fn new(signer: Arc<Signer>, verifier: Option<ProofVerifier>) -> Notary {
        Notary { signer, verifier, scratch: Vec::new(), forger: None }
    }

    /// Whether `author` has signed this content.
    pub fn verify(
        &mut self,
        id: CollectionId,
        author: &str,
        proof: &[u8],
        content: impl FnOnce(&mut Bytes<'_>),
    ) -> bool {
        let proof = Proof::read(proof).filter(|proof| proof.author == author);
        let leaf = Subject::Data(id.0).leaf(&mut self.scratch, content);
        self.verifier.as_mut().zip(proof).is_some_and(|(verifier, proof)| verifier.verify(leaf, &proof))
    }
}

impl Peers {
    #[inline]
    pub fn signer(&self) -> Option<&Signer> {
        Some(&self.notary.as_ref()?.signer)
    }

    #[inline]
    pub fn requires_proofs(&self) -> bool {
        self.notary.as_ref().is_some_and(|notary| notary.verifier.is_some())
    }

    /// Whether to accept new data. `is_proven` runs only if proofs are required.
    #[inline]
    pub fn accepts(&mut self, from: RunId, is_proven: impl FnOnce(&mut Notary) -> bool) -> bool {
        let Some(notary) = self.notary.as_mut().filter(|notary| notary.verifier.is_some()) else { return true };
        notary.forger = (!is_proven(notary)).then_some(from);
        notary.forger.is_none()
    }

    /// The same for data that this replica has asked for.
    pub fn accepts_fetched(&mut self, from: RunId, is_proven: impl FnOnce(&mut Notary) -> bool) -> bool {
        let is_admin = self.acks.replicas.census().is_some_and(|census| census.admins.contains(&from));
        is_admin || self.accepts(from, is_proven)
    }

    /// Call it after each message.
    #[inline]
    pub fn take_forger(&mut self) -> Option<RunId> {
        self.notary.as_mut()?.forger.take()
    }
}
