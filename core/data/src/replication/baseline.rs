//! The *baseline* lists the values and events that are accepted without a valid [proof](bruit_base::wire::authorship).
//!
//! Data from before signing began has no proof, and neither has that of a retired authority. The operator lists its
//! digests once, with an [`Audit`] of each replica, and configures the list like an authority. Any member can then
//! serve that data, and none can alter it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::messages::CollectionId;
use bruit_base::error::{Code, Error, Result};
use bruit_base::hex::unhex;
use bruit_base::sorted::sort;
use bruit_base::wire::authorship::{Proof, ProofVerifier, Subject};
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_base::wire::identity::PublicKey;

/// A forger needs a second preimage, so 128 bits are enough.
pub type Digest = [u8; 16];

/// A clone is cheap.
#[derive(Clone, Debug, Default)]
pub struct Baseline(Arc<Vec<Digest>>);

/// Finds the items that belong in a baseline: those that the issuer of this member's certificate does not cover.
#[derive(Debug)]
pub struct Audit {
    verifier: ProofVerifier,
    issuer: PublicKey,
    previous: Baseline,
    /// The trusted issuer of each credential, if it has one.
    issuers: BTreeMap<Vec<u8>, Option<PublicKey>>,
    scratch: Vec<u8>,
}

/// A value or an event.
#[derive(Debug)]
pub struct Item {
    pub author: String,
    /// The bytes that the digest covers. The proof covers only the first `signed_len` of them, because an event ends
    /// with its proof.
    pub content: Vec<u8>,
    pub signed_len: usize,
    pub proof: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Signed,
    Unsigned(Digest),
    /// It has a trusted certificate, but the signature does not match.
    Altered,
}

impl Baseline {
    pub fn new(mut digests: Vec<Digest>) -> Baseline {
        sort(&mut digests);
        digests.dedup();
        digests.shrink_to_fit();
        Baseline(Arc::new(digests))
    }

    /// Reads one hexadecimal digest per line. `#` starts a comment.
    pub fn parse(text: &str) -> Result<Baseline> {
        // Concatenated files can each have a byte-order mark.
        let is_blank = |c: char| c.is_whitespace() || c == '\u{feff}';
        let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim_matches(is_blank));
        let digests = lines.zip(1..).filter(|(line, _)| !line.is_empty()).map(|(line, number): (_, u64)| {
            let text = || {
                format!("line {number}: expected 32 hexadecimal digits; create the file with `bruit identity baseline`")
            };
            unhex(line).ok_or_else(|| Error::new(Code::Invalid, text()))
        });
        digests.collect::<Result<_>>().map(Baseline::new)
    }

    pub(super) fn contains(&self, digest: impl FnOnce() -> Digest) -> bool {
        !self.0.is_empty() && self.0.binary_search(&digest()).is_ok()
    }
}

impl Audit {
    pub fn new(verifier: ProofVerifier, issuer: PublicKey, previous: Baseline) -> Audit {
        Audit { verifier, issuer, previous, issuers: BTreeMap::new(), scratch: Vec::new() }
    }

    pub fn judge(&mut self, id: CollectionId, item: &Item) -> Verdict {
        let digest = digest(&mut self.scratch, id, &item.author, |w| w.0.extend_from_slice(&item.content));
        let Some(proof) = Proof::read(&item.proof).filter(|_| !self.previous.contains(|| digest)) else {
            return Verdict::Unsigned(digest);
        };
        let issuer = *self.issuers.entry(proof.credential().into()).or_insert_with(|| self.verifier.issuer_of(&proof));
        let leaf =
            Subject::Data(id.0).leaf(&mut self.scratch, |w| w.0.extend_from_slice(&item.content[..item.signed_len]));
        let is_by_author = item.author.is_empty() || proof.author == item.author;
        match issuer {
            Some(_) if !is_by_author || !self.verifier.verify(leaf, &proof) => Verdict::Altered,
            Some(issuer) if issuer == self.issuer => Verdict::Signed,
            _ => Verdict::Unsigned(digest),
        }
    }
}

pub(super) fn digest(
    scratch: &mut Vec<u8>,
    id: CollectionId,
    author: &str,
    content: impl FnOnce(&mut Bytes<'_>),
) -> Digest {
    let hash = Subject::Baseline(id.0).leaf(scratch, |w| {
        w.text(author);
        content(w);
    });
    *hash.first_chunk().expect("a hash is longer than a digest")
}
