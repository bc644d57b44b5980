//! Signs a replica's own data, and verifies the [authorship](bruit_base::wire::authorship) of what its peers send.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::baseline::{Audit, Baseline, digest};
use super::messages::CollectionId;
use super::peers::Peers;
use bruit_base::id::RunId;
use bruit_base::wire::authorship::{Proof, ProofVerifier, Signer, Subject};
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_base::wire::identity::PublicKey;

#[derive(Debug)]
pub struct Notary {
    signer: Arc<Signer>,
    /// With `authorship = require`.
    verifier: Option<ProofVerifier>,
    baseline: Baseline,
    scratch: Vec<u8>,
    /// The sender of a rejected message that has not been reported yet.
    forger: Option<RunId>,
}

impl Notary {
    pub fn new(signer: Arc<Signer>, verifier: Option<ProofVerifier>, baseline: Baseline) -> Notary {
        Notary { signer, verifier, baseline, scratch: Vec::new(), forger: None }
    }

    /// An audit for the next baseline. `None` unless one of the authorities has certified this member.
    pub fn audit(&self, label: &str, authorities: &[PublicKey]) -> Option<Audit> {
        Some(Audit::new(
            ProofVerifier::new(label, authorities),
            self.signer.issuer(authorities)?,
            self.baseline.clone(),
        ))
    }

    pub fn is_in_baseline(&mut self, id: CollectionId, author: &str, content: impl FnOnce(&mut Bytes<'_>)) -> bool {
        self.baseline.contains(|| digest(&mut self.scratch, id, author, content))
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

    /// Whether to accept data. `is_proven` runs only if proofs are required.
    #[inline]
    pub fn accepts(&mut self, from: RunId, is_proven: impl FnOnce(&mut Notary) -> bool) -> bool {
        let Some(notary) = self.notary.as_mut().filter(|notary| notary.verifier.is_some()) else { return true };
        notary.forger = (!is_proven(notary)).then_some(from);
        notary.forger.is_none()
    }

    /// Call it after each message.
    #[inline]
    pub fn take_forger(&mut self) -> Option<RunId> {
        self.notary.as_mut()?.forger.take()
    }
}
