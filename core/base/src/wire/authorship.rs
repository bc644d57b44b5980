//! Proofs of authorship for broadcasts, collection values and log events.
//!
//! An author signs a batch once, through the root of a Merkle tree (Wong and Lam, *Digital signatures for flows and
//! multicasts*, 1999). Each item gets a self-contained proof, because repair, compaction and overwrites separate it
//! from its batch, and because data outlives its author's membership.
//!
//! ```text
//! proof  name · public key (32 B) · certificate (72 B) · signature over "bruit data" ‖ label ‖ name ‖ root ·
//!        steps, from the root down
//! step   1 if the path turns right, else 0 · the hash of the other child
//! leaf   H(kind of subject ‖ its id (8 B) ‖ content)
//! node   H(0 ‖ left ‖ right). The last node of a level moves up unchanged if it has no sibling
//! ```
//!
//! H is SHA-256/192 (NIST SP 800-208), so a node takes one block.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use ring::digest::{SHA256, digest};

use super::certificate::{Certificate, Role};
use super::cursor::{Reader, Writer};
use super::extensions::{self, AUTHORSHIP};
use super::frame::Gossip;
use super::identity::{Identity, PublicKey, Signature, is_signed, message};
use crate::id::{NodeName, RunId};
use crate::key_memory::KeyBox;

/// One signature covers up to 2^DEPTH items. Not derived: verification then costs about one hash per item.
const DEPTH: usize = 9;
pub const BATCH_MAX: usize = 1 << DEPTH;
const STEP: usize = 1 + size_of::<Hash>();
const CERTIFICATE: usize = 72;
/// The size of a proof, without the text of its name.
const PROOF_FIXED: usize = 2 + size_of::<PublicKey>() + CERTIFICATE + size_of::<Signature>() + DEPTH * STEP;
pub const PROOF_MAX: usize = PROOF_FIXED + 255;
/// The size of the cache of verified signatures, which is cleared when full. Not derived.
const VERIFIED_MAX: usize = 8 << 10;

pub type Hash = [u8; 24];

/// The context that an item belongs to. Its proof is invalid in any other.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    Broadcasts(RunId),
    /// A collection or a log, by its id.
    Data(u64),
    /// Like `Data`, for an item of a baseline, which is not signed.
    Baseline(u64),
}

/// A proof, not yet verified.
#[derive(Clone, Copy, Debug)]
pub struct Proof<'a> {
    pub author: &'a str,
    pub public: &'a PublicKey,
    certificate: &'a [u8],
    signature: &'a [u8],
    /// All of the above, as on the wire.
    head: &'a [u8],
    steps: &'a [[u8; STEP]],
}

pub struct Signer {
    identity: Arc<KeyBox<Identity>>,
    label: String,
    name: NodeName,
}

#[derive(Debug)]
pub struct ProofVerifier {
    label: String,
    authorities: Vec<PublicKey>,
    /// The hashes of valid certificates and signatures.
    verified: BTreeSet<Hash>,
    /// The last valid proof, and the nodes on its path from the root. The next item usually shares most of them.
    last: Vec<u8>,
    path: [Hash; DEPTH + 1],
}

impl Subject {
    /// The leaf of an item. `scratch` saves an allocation.
    pub fn leaf(self, scratch: &mut Vec<u8>, content: impl FnOnce(&mut Writer<'_>)) -> Hash {
        let (kind, id) = match self {
            Subject::Broadcasts(origin) => (1, origin.get()),
            Subject::Data(id) => (2, id),
            Subject::Baseline(id) => (3, id),
        };
        scratch.clear();
        scratch.push(kind);
        scratch.extend_from_slice(&id.to_le_bytes());
        content(&mut Writer(scratch));
        hash(scratch)
    }
}

impl<'a> Proof<'a> {
    pub fn read(bytes: &'a [u8]) -> Option<Proof<'a>> {
        let mut r = Reader::new(bytes);
        let (author, public) = (r.text().ok()?, r.take(size_of::<PublicKey>()).ok()?.first_chunk()?);
        let (certificate, signature) = (r.take(CERTIFICATE).ok()?, r.take(size_of::<Signature>()).ok()?);
        let (head, (steps, rest)) = (&bytes[..bytes.len() - r.len()], r.rest().as_chunks());
        (rest.is_empty() && steps.len() <= DEPTH).then_some(Proof {
            author,
            public,
            certificate,
            signature,
            head,
            steps,
        })
    }

    /// The name, the key and the certificate.
    pub fn credential(&self) -> &'a [u8] {
        &self.head[..self.head.len() - self.signature.len()]
    }

    /// Splits a broadcast's extensions into its proof, which comes first, and the others.
    pub fn of_broadcast(terms: &'a [u8]) -> Option<(Proof<'a>, &'a [u8])> {
        let (proof, others) = extensions::split_first(terms, AUTHORSHIP)?;
        Some((Proof::read(proof)?, others))
    }
}

/// The member that claims to have signed the broadcast with these extensions.
pub fn broadcast_author(terms: &[u8]) -> Option<&str> {
    Proof::of_broadcast(terms).map(|(proof, _)| proof.author)
}

/// Hashes every field that relays leave unchanged. `gossip` must not include its proof.
pub fn broadcast_leaf(scratch: &mut Vec<u8>, gossip: &Gossip<'_>) -> Hash {
    Subject::Broadcasts(gossip.origin).leaf(scratch, |w| {
        w.varint(gossip.seq);
        w.varint(gossip.after);
        w.text(gossip.topic);
        w.bytes(gossip.terms);
        w.bytes(gossip.data);
    })
}

impl Signer {
    pub fn new(identity: Arc<KeyBox<Identity>>, label: &str, name: NodeName) -> Signer {
        Signer { identity, label: label.into(), name }
    }

    /// An upper bound on the size of this signer's proofs.
    pub fn proof_max(&self) -> usize {
        PROOF_FIXED + self.name.len()
    }

    /// Calls `each` with the index and the proof of every leaf, in order.
    pub fn sign(&self, leaves: &[Hash], mut each: impl FnMut(usize, &[u8])) {
        for (first, batch) in (0..).step_by(BATCH_MAX).zip(leaves.chunks(BATCH_MAX)) {
            let (mut levels, mut top) = (Vec::new(), batch.to_vec());
            while top.len() > 1 {
                let parents =
                    top.chunks(2).map(|pair| pair.get(1).map_or(pair[0], |right| node(&pair[0], right))).collect();
                levels.push(core::mem::replace(&mut top, parents));
            }
            let mut proof = self.head(&top[0]);
            let head = proof.len();
            for leaf in 0..batch.len() {
                proof.truncate(head);
                for (height, level) in levels.iter().enumerate().rev() {
                    let at = leaf >> height;
                    if let Some(sibling) = level.get(at ^ 1) {
                        proof.push(at as u8 & 1);
                        proof.extend_from_slice(sibling);
                    }
                }
                each(first + leaf, &proof);
            }
        }
    }

    /// The authority among these that has certified this signer.
    pub fn issuer(&self, authorities: &[PublicKey]) -> Option<PublicKey> {
        let (certificate, public) = (self.identity.certificate?, self.identity.public());
        authorities.iter().copied().find(|&one| certificate.is_from(&[one], &self.label, &self.name, &public))
    }

    fn head(&self, root: &Hash) -> Vec<u8> {
        let mut head = Vec::with_capacity(self.proof_max());
        Writer(&mut head).text(&self.name);
        head.extend(self.identity.public());
        self.identity.certificate.iter().for_each(|certificate| certificate.write(&mut head));
        head.extend(self.identity.sign(&signed(&self.label, &self.name, root)));
        head
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({})", self.name)
    }
}

impl ProofVerifier {
    pub fn new(label: &str, authorities: &[PublicKey]) -> ProofVerifier {
        let (verified, last, path) = Default::default();
        ProofVerifier { label: label.into(), authorities: authorities.into(), verified, last, path }
    }

    /// Whether the proof's author has signed this leaf, with a certificate that allows writes. Data outlives
    /// certificates, so their expiry is ignored.
    pub fn verify(&mut self, leaf: Hash, proof: &Proof<'_>) -> bool {
        let last = Proof::read(&self.last).filter(|last| last.head == proof.head);
        let shared = last.map(|last| last.steps.iter().zip(proof.steps).take_while(|(a, b)| a == b).count());
        let (mut path, top) = (self.path, shared.unwrap_or(0));
        path[proof.steps.len()] = leaf;
        for (depth, [side, sibling @ ..]) in proof.steps.iter().enumerate().skip(top).rev() {
            path[depth] = if *side == 0 { node(&path[depth + 1], sibling) } else { node(sibling, &path[depth + 1]) };
        }
        let is_valid = if shared.is_some() { path[top] == self.path[top] } else { self.is_signed(proof, &path[0]) };
        if is_valid {
            self.path = path;
            self.last.clear();
            self.last.extend_from_slice(proof.head);
            self.last.extend_from_slice(proof.steps.as_flattened());
        }
        is_valid
    }

    /// The engine checks that the origin has the author's name.
    pub fn verify_broadcast(&mut self, scratch: &mut Vec<u8>, gossip: &Gossip<'_>) -> bool {
        Proof::of_broadcast(gossip.terms).is_some_and(|(proof, terms)| {
            gossip.by.is_none_or(|(name, _)| name == proof.author)
                && self.verify(broadcast_leaf(scratch, &Gossip { terms, ..*gossip }), &proof)
        })
    }

    /// The trusted authority that has issued the proof's certificate.
    pub fn issuer_of(&self, proof: &Proof<'_>) -> Option<PublicKey> {
        let certificate = Certificate::read(proof.certificate)?;
        self.authorities
            .iter()
            .copied()
            .find(|&one| certificate.is_from(&[one], &self.label, proof.author, proof.public))
    }

    fn is_signed(&mut self, proof: &Proof<'_>, root: &Hash) -> bool {
        let &Proof { author, public, certificate, signature, head, .. } = proof;
        let ProofVerifier { label, authorities, verified, .. } = self;
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        let mut once = |bytes: &[u8], check: &dyn Fn() -> bool| {
            let key = hash(bytes);
            verified.contains(&key) || check() && verified.insert(key)
        };
        let may_write = |it: Certificate| it.role() >= Role::Member && it.is_from(authorities, label, author, public);
        once(proof.credential(), &|| Certificate::read(certificate).is_some_and(may_write))
            && once(&[head, root].concat(), &|| is_signed(public, &signed(label, author, root), signature))
    }
}

fn signed(label: &str, name: &str, root: &Hash) -> Vec<u8> {
    message("bruit data", label, name, root)
}

fn node(left: &Hash, right: &Hash) -> Hash {
    let mut bytes = [0; 1 + 2 * size_of::<Hash>()];
    bytes[1..STEP].copy_from_slice(left);
    bytes[STEP..].copy_from_slice(right);
    hash(&bytes)
}

fn hash(bytes: &[u8]) -> Hash {
    *digest(&SHA256, bytes).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_memory::KeyMemory;

    fn authority() -> Identity {
        Identity::new(&[1; 32], None)
    }

    fn verifier(label: &str) -> ProofVerifier {
        ProofVerifier::new(label, &[authority().public()])
    }

    /// The certificate is for "a".
    fn signed_by(name: &str, role: Role, count: u64) -> Vec<(Hash, Vec<u8>)> {
        let mut identity = Identity::new(&[2; 32], None);
        identity.certificate = Some(Certificate::issue(&authority(), "c", "a", &identity.public(), role, Some(1)));
        let signer = Signer::new(Arc::new(KeyMemory::boxed(identity)), "c", NodeName::new(name).unwrap());
        let leaves = Vec::from_iter((0..count).map(|n| Subject::Data(7).leaf(&mut Vec::new(), |w| w.varint(n))));
        let mut items = Vec::new();
        signer.sign(&leaves, |at, proof| items.push((leaves[at], proof.to_vec())));
        assert!(items.len() == leaves.len() && items.iter().all(|(_, proof)| proof.len() <= signer.proof_max()));
        items
    }

    fn accepts(verifier: &mut ProofVerifier, leaf: Hash, proof: &[u8]) -> bool {
        Proof::read(proof).is_some_and(|proof| verifier.verify(leaf, &proof))
    }

    #[test]
    fn each_item_verifies_in_any_order_and_only_with_its_own_proof() {
        for count in (1..12).chain([BATCH_MAX as u64 + 3]) {
            let (items, verifier) = (signed_by("a", Role::Member, count), &mut verifier("c"));
            for at in (0..items.len()).chain((0..items.len()).map(|at| at * 13 % items.len())) {
                assert!(accepts(verifier, items[at].0, &items[at].1));
                assert_eq!(accepts(verifier, items[(at + 1) % items.len()].0, &items[at].1), count == 1);
            }
        }
    }

    /// A proof that passed only thanks to the cache would be stored, and then rejected by every other member.
    #[test]
    fn a_damaged_proof_fails_whatever_is_cached() {
        let (items, warm) = (signed_by("a", Role::Member, 7), &mut verifier("c"));
        let (leaf, proof) = &items[2];
        for at in 0..proof.len() {
            let mut damaged = proof.clone();
            damaged[at] ^= 1;
            assert!(accepts(warm, items[at % 7].0, &items[at % 7].1));
            for damaged in [&damaged, &proof[..at]] {
                assert!(!accepts(warm, *leaf, damaged) && !accepts(&mut verifier("c"), *leaf, damaged), "byte {at}");
            }
        }
    }

    #[test]
    fn a_proof_needs_a_certificate_to_write_in_that_name_and_cluster() {
        for (name, role, label) in [("b", Role::Admin, "c"), ("a", Role::ReadOnly, "c"), ("a", Role::Member, "d")] {
            let (leaf, proof) = signed_by(name, role, 1).remove(0);
            assert!(!accepts(&mut verifier(label), leaf, &proof), "{name} {role:?} {label}");
        }
    }
}
