//! Attaches [proofs of authorship](bruit_base::wire::authorship) to local broadcasts.
//!
//! A proof covers the sequence number, so that no relay can replay or reorder a broadcast. Only the engine knows that
//! number, so signing, unlike verifying, runs under its lock.

use alloc::vec::Vec;

use super::{Plumtree, large};
use bruit_base::id::RunId;
use bruit_base::message::Body;
use bruit_base::wire::authorship::{Hash, broadcast_author, broadcast_leaf};
use bruit_base::wire::extensions::{self, AUTHORSHIP};
use bruit_base::wire::frame::{Gossip, Way};

/// The kind and the length of the extension.
const AROUND_PROOF: usize = 3;

impl Plumtree {
    /// The most that signing adds to a broadcast.
    pub fn proof_max(&self) -> usize {
        self.signer.as_ref().map_or(0, |signer| AROUND_PROOF + signer.proof_max())
    }

    /// Signs the broadcasts that will be sent next, in this order. Large ones are signed fragment by fragment instead.
    pub fn sign_batch(&self, me: RunId, mut bodies: Vec<Body>, ordered: bool) -> Vec<Body> {
        let Some(signer) = &self.signer else { return bodies };
        let first = self.origins.get(&me).map_or(0, |origin| origin.seen.top()) + 1;
        let (mut topics, mut scratch) = (ordered.then(|| self.topics.clone()), Vec::new());
        let leaves = Vec::from_iter((first..).zip(&bodies).map(|(seq, body)| {
            let after = topics.as_mut().map_or(0, |topics| topics.say(body.topic(), seq));
            if large::is_large(body) { Hash::default() } else { leaf(&mut scratch, me, seq, after, body) }
        }));
        signer.sign(&leaves, |at, proof| {
            if !large::is_large(&bodies[at]) {
                bodies[at] = with_proof(&mut scratch, &bodies[at], proof);
            }
        });
        bodies
    }

    /// Signs a broadcast, unless it was part of a batch.
    #[inline]
    pub(super) fn signed(&self, me: RunId, seq: u64, after: u64, mut body: Body) -> Body {
        if let Some(signer) = self.signer.as_ref().filter(|_| broadcast_author(body.terms()).is_none()) {
            let scratch = &mut Vec::new();
            signer.sign(&[leaf(scratch, me, seq, after, &body)], |_, proof| body = with_proof(scratch, &body, proof));
        }
        body
    }
}

fn leaf(scratch: &mut Vec<u8>, origin: RunId, seq: u64, after: u64, body: &Body) -> Hash {
    let (topic, terms, data, way) = (body.topic(), body.terms(), body.data(), Way::default());
    broadcast_leaf(scratch, &Gossip { origin, seq, after, topic, terms, data, hops: 0, age: 0, way, by: None })
}

fn with_proof(terms: &mut Vec<u8>, body: &Body, proof: &[u8]) -> Body {
    terms.clear();
    extensions::push(terms, AUTHORSHIP, |w| w.0.extend_from_slice(proof));
    terms.extend_from_slice(body.terms());
    Body::asking(body.topic(), terms, body.data())
}
