//! Signs local values when they are sealed, and verifies those of other members.
//!
//! A delta's broadcast is signed as a whole. Each value also has its own [proof](super::proofs), because any replica
//! may serve it in a page later. That covers the key, the dot, the stamp, the value and its owner, but not the TTL,
//! which changes on the way.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::entries::Sibling;
use super::messages::{Delta, Page, Stored, write_dot};
use super::mutants::Mutant;
use super::proofs::Packer;
use super::replica::{Replica, stored};
use super::tenure::Tenure;
use crate::replication::baseline::Item;
use crate::replication::version_vector::Dot;
use bruit_base::blob::Blob;
use bruit_base::id::{NodeName, RunId};
use bruit_base::time::Instant;
use bruit_base::wire::authorship::{Hash, Proof, Subject};
use bruit_base::wire::cursor::Writer as Bytes;

impl Replica {
    pub(super) fn sign_unsealed(&mut self) {
        let Some(signer) = self.peers.signer() else { return };
        let (mut dots, mut leaves, mut scratch) = (Vec::new(), Vec::new(), Vec::new());
        for unsent in self.unsent.range(self.unsent.partition_point(|one| one.seq < self.sealed)..) {
            if let Some(value) = self.entries.value(&unsent.key, self.tenure.dot(unsent.seq)) {
                dots.push(value.dot);
                leaves.push(self.leaf(&mut scratch, &unsent.key, value));
            }
        }
        signer.sign(&leaves, |at, proof| self.entries.proofs.insert(dots[at], proof));
    }

    #[inline]
    pub(super) fn pack_own_proof(&self, key: &[u8], value: &Sibling, packer: &mut Packer) {
        let Some(signer) = self.peers.signer() else { return };
        match self.entries.proofs.get(value.dot) {
            Some(proof) => packer.push(proof),
            // A superseded value has lost its proof.
            None => signer.sign(&[self.leaf(&mut Vec::new(), key, value)], |_, proof| packer.push(proof)),
        }
    }

    fn leaf(&self, scratch: &mut Vec<u8>, key: &[u8], value: &Sibling) -> Hash {
        Subject::Data(self.settings.id.0).leaf(scratch, content(key, value.dot, stored(value, Instant::ZERO)))
    }

    /// The sender is authentic. But with a bad proof, other members would reject this replica's pages.
    pub(super) fn accepts_delta(&mut self, (from, name): (RunId, &NodeName), delta: &Delta<'_>) -> bool {
        let is_impostor = self.is_of_other_member(name, delta);
        self.peers.accepts(from, |notary| {
            let mut last = Vec::new();
            !is_impostor
                && delta.writes.iter().all(|write| {
                    let (dot, proof) = (
                        Dot { writer: delta.writer, seq: write.seq },
                        write.proof.unpack(&mut last).unwrap_or_default(),
                    );
                    write.stored.is_none_or(|stored| {
                        notary.verify(self.settings.id, name, proof, content(write.key, dot, stored))
                            || notary.is_in_baseline(self.settings.id, name, content(write.key, dot, stored))
                    })
                })
        })
    }

    /// Readers see a value under the name of its tenure, so a delta must stay within one tenure of its sender.
    #[inline]
    pub(super) fn is_of_other_member(&self, from: &NodeName, delta: &Delta<'_>) -> bool {
        let tenure = |seq| Tenure::of(Dot { writer: delta.writer, seq });
        self.peers.requires_proofs()
            && (self.names.get(tenure(delta.last)).is_some_and(|name| name != from)
                || delta.writes.first().is_some_and(|write| tenure(write.seq) != tenure(delta.last)))
    }

    /// Verifies the values that are new here, and learns the names of their authors.
    pub(super) fn accepts_page(&mut self, from: RunId, page: &Page<'_>) -> bool {
        let mut is_verified = false;
        let accepts = self.rules.lack(Mutant::TrustsPages)
            || self.peers.accepts(from, |notary| {
                is_verified = true;
                let (id, claimed) = (self.settings.id, BTreeMap::from_iter(page.names.iter().copied()));
                let mut last = Vec::new();
                page.values.iter().zip(&page.proofs).all(|(&(key, dot, stored), proof)| {
                    let proof = proof.unpack(&mut last).unwrap_or_default();
                    if self.known.common().covers(dot) || self.entries.value(key, dot).is_some() {
                        return true;
                    }
                    let tenure = Tenure::of(dot);
                    let fits =
                        |author: &str| author.is_empty() || self.names.get(tenure).is_none_or(|name| **name == *author);
                    let signer = Proof::read(proof).map(|proof| proof.author);
                    let author = signer
                        .filter(|author| fits(author) && notary.verify(id, author, proof, content(key, dot, stored)))
                        .or_else(|| {
                            let author = claimed.get(&tenure).copied().unwrap_or_default();
                            (fits(author) && notary.is_in_baseline(id, author, content(key, dot, stored)))
                                .then_some(author)
                        });
                    author.map(|author| self.names.learn(tenure, author)).is_some()
                })
            });
        if !is_verified {
            self.learn_names(&page.names);
        }
        accepts
    }

    /// Copies a page of values for an audit. Returns them with the key after which to continue.
    pub fn audited_values(&self, after: Option<&[u8]>) -> (Vec<Item>, Option<Blob>) {
        let (mut items, mut size) = (Vec::new(), 0);
        for entry in self.entries.after(after) {
            for value in entry.siblings() {
                let (mut bytes, proof) = (Vec::new(), self.entries.proofs.get(value.dot).unwrap_or_default());
                content(&entry.key, value.dot, stored(value, Instant::ZERO))(&mut Bytes(&mut bytes));
                size += bytes.len() + proof.len();
                let author = self.names.get(Tenure::of(value.dot)).map_or("", |name| &**name).into();
                items.push(Item { author, signed_len: bytes.len(), content: bytes, proof: proof.into() });
            }
            if size >= self.settings.page {
                return (items, Some(entry.key.clone()));
            }
        }
        (items, None)
    }

    /// Call it after a page is applied. No page replaces a proof, because only those of new values are verified.
    pub(super) fn keep_proofs(&mut self, page: &Page<'_>) {
        let mut last = Vec::new();
        for (&(key, dot, _), proof) in page.values.iter().zip(&page.proofs) {
            proof.unpack(&mut last).into_iter().for_each(|proof| self.entries.add_proof(key, dot, proof));
        }
    }
}

/// The member that claims to have signed the values of a delta.
pub(super) fn author_of(delta: &Delta<'_>) -> Option<NodeName> {
    delta.writes.iter().find_map(|write| NodeName::new(Proof::read(write.proof.unpack(&mut Vec::new())?)?.author).ok())
}

fn content(key: &[u8], dot: Dot, stored: Stored<'_>) -> impl FnOnce(&mut Bytes<'_>) {
    move |w| {
        w.bytes(key);
        write_dot(w, dot);
        Stored { left: None, ..stored }.write(w);
    }
}
