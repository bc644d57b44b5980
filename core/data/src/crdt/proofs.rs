//! How a replica stores and sends the [proofs of authorship](bruit_base::wire::authorship) of its values.
//!
//! In a delta or a page, a proof follows its value, where earlier releases skip it. Adjacent proofs of one batch differ
//! only in their last steps, so a proof omits the prefix that it shares with the previous one.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::replication::version_vector::Dot;
use bruit_base::wire::authorship::PROOF_MAX;
use bruit_base::wire::cursor::{Reader, Writer as Bytes};

/// The memory overhead of a proof.
const PROOF_WEIGHT: usize = 72;

/// The proofs of the values that a replica has.
#[derive(Debug, Default)]
pub struct Proofs {
    all: BTreeMap<Dot, Box<[u8]>>,
    bytes: usize,
}

/// The length of the shared prefix, and the rest. Empty if the value has no proof.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PackedProof<'a>(&'a [u8]);

#[derive(Debug, Default)]
pub struct Packer {
    last: Vec<u8>,
    /// The length of the prefix that `last` shares with its predecessor, or `None` once it is written.
    shared: Option<usize>,
}

impl Proofs {
    #[inline]
    pub fn get(&self, dot: Dot) -> Option<&[u8]> {
        self.all.get(&dot).map(|proof| &**proof)
    }

    /// The value must exist, because only its removal frees the proof.
    pub fn insert(&mut self, dot: Dot, proof: &[u8]) {
        self.bytes += PROOF_WEIGHT + proof.len();
        self.bytes -= self.all.insert(dot, proof.into()).map_or(0, |old| PROOF_WEIGHT + old.len());
    }

    #[inline]
    pub fn remove(&mut self, dot: Dot) {
        if self.bytes > 0 {
            self.bytes -= self.all.remove(&dot).map_or(0, |old| PROOF_WEIGHT + old.len());
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl<'a> PackedProof<'a> {
    #[inline]
    pub fn read(r: &mut Reader<'a>) -> PackedProof<'a> {
        PackedProof(if r.is_empty() { &[] } else { r.bytes().unwrap_or_default() })
    }

    /// Call it for each proof of a message in turn, with the same buffer.
    #[inline]
    pub fn unpack(self, last: &mut Vec<u8>) -> Option<&[u8]> {
        let (shared, rest) = self.0.split_first_chunk()?;
        last.truncate(u16::from_le_bytes(*shared).into());
        last.extend_from_slice(rest);
        Some(&last[..]).filter(|proof| proof.len() <= PROOF_MAX)
    }
}

impl Packer {
    pub fn push(&mut self, proof: &[u8]) {
        // Compare whole words, which is much faster than comparing bytes.
        let words = self.last.as_chunks::<8>().0.iter().zip(proof.as_chunks::<8>().0);
        let shared = 8 * words.take_while(|(a, b)| a == b).count();
        self.last.truncate(shared);
        self.last.extend_from_slice(&proof[shared..]);
        self.shared = Some(shared);
    }

    #[inline]
    pub(super) fn write(&mut self, w: &mut Bytes<'_>) {
        if let Some(shared) = self.shared.take() {
            w.prefixed(|w| {
                w.0.extend_from_slice(&(shared as u16).to_le_bytes());
                w.0.extend_from_slice(&self.last[shared..]);
            });
        }
    }
}
