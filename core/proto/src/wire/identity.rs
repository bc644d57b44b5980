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
//!   64  signature over "bruit run" ‖ label ‖ name ‖ run id ‖ start ‖ serial ‖ address ‖ protocol ‖ application version ‖
//!       traits, without this extension
//! ```
//!
//! Two more signatures travel with the data that they cover:
//!
//! ```text
//! in LEFT                          over "bruit left" ‖ label ‖ name ‖ run id
//! in the metadata, as a key        over "bruit state" ‖ label ‖ name ‖ run id ‖ state version (8 bytes) ‖ all other state entries
//! ```
//!
//! The record ends with the *proof*, which the first release with protocol 2 does not forward:
//!
//! ```text
//!   32  public key of the run: see `envelope::pairs`
//!    8  until when the certificate is valid, in seconds since 1970; 0: for ever. This and the next field may be missing
//!   64  certificate: signature of the authority over "bruit name" ‖ label ‖ name ‖ public key of the identity ‖ until
//! ```
//!
//! Strings are signed with a 2-byte length prefix, and a record's fields in their wire encoding.
//!
//! A [`Verifier`] checks the signatures in records before a packet reaches the engine. The engine checks the other two,
//! and decides which identity may use which name (`engine/membership/identity.rs`).

use alloc::string::String;
use alloc::vec::Vec;

use ring::digest;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use super::cursor::Writer;
use super::envelope::run_of;
use super::extensions;
use super::frame::{Frame, Frames, Record, Traits};
use crate::id::RunId;
use crate::sorted::SortedMap;
use crate::time::Wall;

/// The maximum size of a record's proof.
pub const PROOF_MAX: usize = 32 + 8 + 64;

/// The size of the cache of verified runs, which is cleared when full.
const CHECKED_MAX: usize = 16 << 10;

pub type Signature = [u8; 64];

/// What a run signs besides its record.
#[derive(Clone, Copy, Debug)]
pub enum Claim<'a> {
    Left,
    /// The version of the metadata, and its entries.
    Metadata(&'a [u8]),
}

impl Claim<'_> {
    fn message(self, label: &str, name: &str, run: RunId) -> Vec<u8> {
        let (kind, content) = match self {
            Claim::Left => ("bruit left", &[][..]),
            Claim::Metadata(content) => ("bruit state", content),
        };
        message(kind, label, name, &[&run.get().to_le_bytes(), content].concat())
    }
}

/// An identity with its secret.
pub struct Identity {
    pair: Ed25519KeyPair,
    pub certificate: Option<Certificate>,
}

/// The authority's confirmation that a name belongs to an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// In seconds since 1970; 0: for ever.
    pub until: u64,
    pub signature: Signature,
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
    pub fn proof(&self, run_key: &[u8; 32]) -> Vec<u8> {
        let mut proof = run_key.to_vec();
        if let Some(Certificate { until, signature }) = &self.certificate {
            proof.extend_from_slice(&until.to_le_bytes());
            proof.extend_from_slice(signature);
        }
        proof
    }

    /// Acts as the authority, and certifies that the name belongs to this public key.
    pub fn certify(&self, label: &str, name: &str, public: &[u8; 32], until: u64) -> Certificate {
        Certificate { until, signature: self.sign(&certificate_message(label, name, public, until)) }
    }

    fn sign(&self, message: &[u8]) -> Signature {
        self.pair.sign(message).as_ref().try_into().expect("an Ed25519 signature has 64 bytes")
    }
}

fn is_signed(public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, public).verify(message, signature).is_ok()
}

/// The fields of a record that only its owner decides, and that a statement covers.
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

fn certificate_message(label: &str, name: &str, public: &[u8; 32], until: u64) -> Vec<u8> {
    message("bruit name", label, name, &[&public[..], &until.to_le_bytes()].concat())
}

fn message(kind: &str, label: &str, name: &str, rest: &[u8]) -> Vec<u8> {
    let mut message = kind.as_bytes().to_vec();
    for text in [label, name] {
        message.extend_from_slice(&(text.len() as u16).to_le_bytes());
        message.extend_from_slice(text.as_bytes());
    }
    message.extend_from_slice(rest);
    message
}

/// What a record says of its owner's identity.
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

/// Verifies the signatures in records, and caches the results.
pub struct Verifier {
    label: String,
    /// The public key of the authority. If there is one, each member needs its certificate.
    authority: Option<[u8; 32]>,
    /// Members without an identity are refused.
    is_required: bool,
    checked: SortedMap<RunId, [u8; 32]>,
}

impl Verifier {
    pub fn new(label: &str, authority: Option<[u8; 32]>, is_required: bool) -> Verifier {
        let is_required = is_required || authority.is_some();
        Verifier { label: label.into(), authority, is_required, checked: SortedMap::new() }
    }

    /// Collects the runs whose records in these frames fail verification. The engine must ignore those records.
    pub fn find_unproven(&mut self, now: Wall, frames: &[u8], unproven: &mut Vec<RunId>) {
        for frame in Frames::parse(frames).into_iter().flatten() {
            let (record, joins) = match frame {
                Frame::Join { record, .. } => (Some(record), true),
                Frame::Record(record) => (Some(record), false),
                Frame::Neighbor { record, .. } | Frame::NeighborReply { record, .. } => (record, false),
                _ => (None, false),
            };
            let Some(record) = record else { continue };
            if !self.is_proven(&record) || joins && !self.is_valid_now(&record, now) {
                unproven.push(record.run);
            }
        }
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
        let is_proven = is_signed(statement.public, &message, statement.signature)
            && run_key(&record.traits).is_none_or(|key| run_of(key) == record.run)
            && self.authority.is_none_or(|authority| {
                certificate(&record.traits).is_some_and(|Certificate { until, signature }| {
                    let message = certificate_message(&self.label, record.name, statement.public, until);
                    is_signed(&authority, &message, &signature)
                })
            });
        if is_proven {
            if self.checked.len() >= CHECKED_MAX {
                self.checked.clear();
            }
            self.checked.insert(record.run, hash);
        }
        is_proven
    }

    /// Checked only on join: a member stays in the cluster when its certificate expires.
    fn is_valid_now(&self, record: &Record<'_>, now: Wall) -> bool {
        self.authority.is_none()
            || certificate(&record.traits).is_some_and(|c| c.until == 0 || c.until.saturating_mul(1000) > now.0)
    }
}

fn certificate(traits: &Traits<'_>) -> Option<Certificate> {
    let (until, signature) = traits.proof.get(32..)?.split_first_chunk()?;
    Some(Certificate { until: u64::from_le_bytes(*until), signature: *signature.first_chunk()? })
}
