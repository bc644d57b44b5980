//! Member identities: how a member signs its claims about itself.
//!
//! With the option `identity`, a node has an Ed25519 key pair (RFC 8032) that outlives its runs. Its record carries a
//! *statement* as an extension, which all members forward:
//!
//! ```text
//! size  content (integers are little-endian)
//!    8  start: in ms since 1970, and higher than that of any earlier run of this identity
//!    4  serial: one higher with each change of what the signature covers
//!   32  public key of the identity
//!   64  signature over "bruit run" ‖ label ‖ name ‖ run id ‖ start ‖ serial ‖ address ‖ protocol ‖
//!       application version ‖ traits, without this extension
//! ```
//!
//! Two more signatures travel with the data that they cover:
//!
//! ```text
//! in LEFT                          over "bruit left" ‖ label ‖ name ‖ run id
//! in the metadata, as a key        over "bruit state" ‖ label ‖ name ‖ run id ‖ state version (8 bytes) ‖
//!                                       all other state entries
//! ```
//!
//! The record ends with the *proof*, which the first release with protocol 2 does not forward:
//!
//! ```text
//!   32  public key of the run: see `encryption::pairs`
//!   72  the `certificate`, or nothing
//! ```
//!
//! With the flag `SIGNS_KEY`, the *binding* follows as a field of its own, which release 0.1.1 does not forward: a
//! signature over "bruit key" ‖ label ‖ name ‖ run id ‖ public key of the run. `Traits::proof` includes that field with
//! its length byte.
//!
//! Strings are signed with a 2-byte length prefix, and a record's fields in their wire encoding.
//!
//! A [`Verifier`] checks the signatures in records before a packet reaches the engine. The engine checks the other two,
//! and decides which identity may use which name (`engine/membership/identity.rs`).

use alloc::string::String;
use alloc::vec::Vec;

use ring::digest;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use super::authorship::ProofVerifier;
use super::certificate::Certificate;
use super::cursor::Writer;
use super::encryption::run_of;
use super::extensions;
use super::frame::{Frame, Frames, Record, SIGNS_KEY, Traits};
use super::history::broadcasts_in;
use crate::config::{Authorship, Config};
use crate::id::RunId;
use crate::sorted::SortedMap;

/// The maximum size of a record's proof.
pub const PROOF_MAX: usize = 32 + 8 + 64;

/// The size of the cache of verified runs, which is cleared when full.
const CHECKED_MAX: usize = 16 << 10;

pub type Signature = [u8; 64];
pub type PublicKey = [u8; 32];

/// The size of a binding, with its length byte.
pub const BINDING: usize = 1 + size_of::<Signature>();

/// What a run signs besides its record.
#[derive(Clone, Copy, Debug)]
pub enum Claim<'a> {
    Left,
    /// The version of the metadata, and its entries.
    Metadata(&'a [u8]),
    RunKey(&'a [u8; 32]),
    /// The data of a query that changes the cluster's keys.
    Keyring(&'a [u8]),
}

impl Claim<'_> {
    fn message(self, label: &str, name: &str, run: RunId) -> Vec<u8> {
        let (kind, content) = match self {
            Claim::Left => ("bruit left", &[][..]),
            Claim::Metadata(content) => ("bruit state", content),
            Claim::RunKey(key) => ("bruit key", &key[..]),
            Claim::Keyring(keys) => ("bruit keyring", keys),
        };
        message(kind, label, name, &[&run.get().to_le_bytes(), content].concat())
    }
}

/// An identity with its private key.
pub struct Identity {
    pair: Ed25519KeyPair,
    pub certificate: Option<Certificate>,
}

impl Identity {
    pub fn new(secret: &[u8; 32], certificate: Option<Certificate>) -> Identity {
        Identity { pair: Ed25519KeyPair::from_seed_unchecked(secret).expect("a seed has 32 bytes"), certificate }
    }

    pub fn public(&self) -> [u8; 32] {
        self.pair.public_key().as_ref().try_into().expect("a public key has 32 bytes")
    }

    /// The extensions of a record, with a new statement about that record.
    pub fn state(&self, label: &str, record: &Record<'_>, start: u64, serial: u32) -> Vec<u8> {
        let signature = self.sign(&record_message(label, record, start, serial));
        let mut all = extensions::without(record.traits.extension, extensions::IDENTITY);
        extensions::push(&mut all, extensions::IDENTITY, |w| {
            w.0.extend([&start.to_le_bytes()[..], &serial.to_le_bytes(), &self.public(), &signature].concat());
        });
        all
    }

    pub fn sign_claim(&self, label: &str, name: &str, run: RunId, claim: Claim<'_>) -> Signature {
        self.sign(&claim.message(label, name, run))
    }

    /// The proof for the record of a run with that public key.
    pub fn proof(&self, label: &str, name: &str, run_key: &[u8; 32]) -> Vec<u8> {
        let mut proof = run_key.to_vec();
        self.certificate.iter().for_each(|certificate| certificate.write(&mut proof));
        Writer(&mut proof).bytes(&self.sign_claim(label, name, run_of(run_key), Claim::RunKey(run_key)));
        proof
    }

    pub(super) fn sign(&self, message: &[u8]) -> Signature {
        self.pair.sign(message).as_ref().try_into().expect("an Ed25519 signature has 64 bytes")
    }
}

pub(super) fn is_signed(public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, public).verify(message, signature).is_ok()
}

/// The fields of a record that only its owner sets, and that a statement covers.
pub fn signed_fields(record: &Record<'_>) -> Vec<u8> {
    let Traits { protocol_min, flags, max_message, extension, .. } = record.traits;
    let mut bytes = Vec::new();
    let mut w = Writer(&mut bytes);
    w.addr(record.addr);
    let numbers = [record.protocol.into(), record.app_version.into(), protocol_min.into(), flags, max_message];
    numbers.into_iter().for_each(|number| w.varint(number));
    w.bytes(&extensions::without(extension, extensions::IDENTITY));
    bytes
}

fn record_message(label: &str, record: &Record<'_>, start: u64, serial: u32) -> Vec<u8> {
    let run = record.run.get().to_le_bytes();
    let rest = [&run[..], &start.to_le_bytes(), &serial.to_le_bytes(), &signed_fields(record)].concat();
    message("bruit run", label, record.name, &rest)
}

pub(super) fn message(kind: &str, label: &str, name: &str, rest: &[u8]) -> Vec<u8> {
    let mut message = kind.as_bytes().to_vec();
    for text in [label, name] {
        message.extend_from_slice(&(text.len() as u16).to_le_bytes());
        message.extend_from_slice(text.as_bytes());
    }
    message.extend_from_slice(rest);
    message
}

/// A record's signed statement of its owner's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Statement<'a> {
    pub start: u64,
    pub serial: u32,
    pub public: &'a [u8; 32],
    signature: &'a Signature,
}

impl<'a> Statement<'a> {
    pub fn of(traits: &Traits<'a>) -> Option<Statement<'a>> {
        let (start, rest) = extensions::find(traits.extension, extensions::IDENTITY)?.split_first_chunk()?;
        let (serial, rest) = rest.split_first_chunk()?;
        let (public, rest) = rest.split_first_chunk()?;
        let (start, serial) = (u64::from_le_bytes(*start), u32::from_le_bytes(*serial));
        Some(Statement { start, serial, public, signature: rest.first_chunk()? })
    }

    /// Whether the identity of this statement has signed the claim.
    pub fn has_signed(&self, label: &str, name: &str, run: RunId, claim: Claim<'_>, signature: &[u8]) -> bool {
        is_signed(self.public, &claim.message(label, name, run), signature)
    }
}

/// The public key of the run that has this record.
pub fn run_key<'a>(traits: &Traits<'a>) -> Option<&'a [u8; 32]> {
    traits.proof.first_chunk()
}

/// A part of a packet that has failed verification. The engine must ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unproven {
    /// The records of this run.
    Record(RunId),
    /// The broadcast with this origin and sequence number, and all after it, which are not verified: a packet may have
    /// thousands.
    Broadcast(RunId, u64),
}

/// Verifies the signatures in records and broadcasts, and caches the results.
pub struct Verifier {
    label: String,
    /// If there are any, each member needs a certificate from one of them.
    authorities: Vec<PublicKey>,
    /// Members without an identity are refused.
    is_required: bool,
    checked: SortedMap<RunId, [u8; 32]>,
    broadcasts: Option<ProofVerifier>,
}

impl Verifier {
    pub fn new(label: &str, authorities: &[PublicKey], is_required: bool) -> Verifier {
        let is_required = is_required || !authorities.is_empty();
        Verifier {
            label: label.into(),
            authorities: authorities.into(),
            is_required,
            checked: SortedMap::new(),
            broadcasts: None,
        }
    }

    pub fn of(config: &Config, authorities: &[PublicKey]) -> Verifier {
        let label = &config.cluster;
        let broadcasts = (config.authorship == Authorship::Require).then(|| ProofVerifier::new(label, authorities));
        Verifier { broadcasts, ..Verifier::new(label, authorities, config.identity_required) }
    }

    pub fn find_unproven(&mut self, frames: &[u8], unproven: &mut Vec<Unproven>) {
        let (mut scratch, mut forgery) = (Vec::new(), None);
        for frame in Frames::parse(frames).into_iter().flatten() {
            if let Some(record) = record_in(&frame) {
                unproven.extend((!self.is_proven(&record)).then_some(Unproven::Record(record.run)));
            } else if let Some(verifier) = self.broadcasts.as_mut().filter(|_| forgery.is_none()) {
                forgery = broadcasts_in(&frame).find(|gossip| !verifier.verify_broadcast(&mut scratch, gossip));
            }
        }
        unproven.extend(forgery.map(|gossip| Unproven::Broadcast(gossip.origin, gossip.seq)));
    }

    fn is_proven(&mut self, record: &Record<'_>) -> bool {
        let Some(statement) = Statement::of(&record.traits) else { return !self.is_required };
        let message = record_message(&self.label, record, statement.start, statement.serial);
        let mut hash = digest::Context::new(&digest::SHA256);
        [statement.public, &statement.signature[..], &message, record.traits.proof].iter().for_each(|p| hash.update(p));
        let hash = hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
        if self.checked.get(&record.run) == Some(&hash) {
            return true;
        }
        let (label, Record { name, run, traits, .. }) = (&self.label, *record);
        let is_bound = |key| {
            binding(&traits).is_none_or(|binding| statement.has_signed(label, name, run, Claim::RunKey(key), binding))
        };
        let is_certified =
            |certificate: Certificate| certificate.is_from(&self.authorities, label, name, statement.public);
        let is_proven = is_signed(statement.public, &message, statement.signature)
            && run_key(&traits).map_or(traits.flags & SIGNS_KEY == 0, |key| run_of(key) == run && is_bound(key))
            && (self.authorities.is_empty() || certificate(&traits).is_some_and(is_certified));
        if is_proven {
            if self.checked.len() >= CHECKED_MAX {
                self.checked.clear();
            }
            self.checked.insert(record.run, hash);
        }
        is_proven
    }
}

pub fn record_in<'a>(frame: &Frame<'a>) -> Option<Record<'a>> {
    match *frame {
        Frame::Record(record) | Frame::Join { record, .. } => Some(record),
        Frame::Neighbor { record, .. } | Frame::NeighborReply { record, .. } => record,
        _ => None,
    }
}

pub fn certificate(traits: &Traits<'_>) -> Option<Certificate> {
    Certificate::read(traits.proof.get(32..PROOF_MAX)?)
}

/// The signature over the run's key.
pub fn binding<'a>(traits: &Traits<'a>) -> Option<&'a Signature> {
    let (before, field) = traits.proof.split_last_chunk::<BINDING>()?;
    field.last_chunk().filter(|_| binding_follows(traits.flags, before, field))
}

/// Whether the bytes after a record's proof begin with a binding.
pub(super) fn binding_follows(flags: u64, proof: &[u8], rest: &[u8]) -> bool {
    flags & SIGNS_KEY != 0
        && matches!(proof.len(), 32 | PROOF_MAX)
        && rest.len() >= BINDING
        && usize::from(rest[0]) == BINDING - 1
}

/// Whether the owner has signed its run's key, and that signature is missing.
pub fn lacks_binding(traits: &Traits<'_>) -> bool {
    traits.flags & SIGNS_KEY != 0 && binding(traits).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Epoch, Incarnation, Version};
    use crate::wire::frame::Entries;

    #[test]
    fn a_record_needs_its_run_key_and_a_true_binding() {
        let (identity, (run, key)) = (Identity::new(&[1; 32], None), crate::wire::encryption::run_key(&[2; 32]));
        let (addr, traits) = ("127.0.0.1:1".parse().unwrap(), Traits { flags: SIGNS_KEY, ..Traits::default() });
        let (epoch, incarnation, version, state) = (Epoch(1), Incarnation(0), Version(0), Entries(&[]));
        let record = Record {
            name: "a",
            run,
            epoch,
            incarnation,
            addr,
            protocol: 3,
            traits,
            app_version: 0,
            version,
            age: 0,
            state,
        };
        let (extension, whole) = (&identity.state("", &record, 1, 1), identity.proof("", "a", &key));
        let foreign = Identity::new(&[3; 32], None).proof("", "a", &key);
        for (proof, is_proven, is_bound) in
            [(&*whole, true, true), (&key, true, false), (&[], false, false), (&foreign, false, true)]
        {
            let (traits, mut bytes, mut unproven) = (Traits { extension, proof, ..traits }, Vec::new(), Vec::new());
            let frame = Frame::Record(Record { traits, ..record });
            frame.write(&mut bytes);
            assert_eq!(Frames::parse(&bytes).unwrap().next(), Some(frame));
            Verifier::new("", &[], false).find_unproven(&bytes, &mut unproven);
            assert_eq!((unproven.is_empty(), !lacks_binding(&traits)), (is_proven, is_bound));
        }
    }
}
