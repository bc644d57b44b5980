//! Identities: how a member proves that its name is its own.
//!
//! With the option `identity` a node has an Ed25519 key pair (RFC 8032), which outlives its runs. The record of the member
//! has a *statement* as an extension, which all members pass on:
//!
//! ```text
//! size  content (integers are little-endian)
//!    8  start: in ms since 1970, and higher than that of any earlier run of this identity
//!   32  public key of the identity
//!   64  signature over "bruit run" ‖ label ‖ name ‖ run id ‖ start
//! ```
//!
//! The end of the record has the *proof*, which members of the first version with protocol 2 do not pass on:
//!
//! ```text
//!   32  public key of the run: see `envelope::pairs`
//!    8  until when the certificate is valid, in seconds since 1970; 0: for ever. This and the next field may be missing
//!   64  certificate: signature of the authority over "bruit name" ‖ label ‖ name ‖ public key of the identity ‖ until
//! ```
//!
//! Texts are signed with their length in front, in 2 bytes.
//!
//! A [`Verifier`] checks these signatures before the engine gets a packet. The engine decides which identity may have
//! which name: `engine/identity.rs`.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use ring::digest;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use super::envelope::run_of;
use super::extensions;
use super::frame::{Frame, Frames, Record, Traits};
use crate::id::RunId;
use crate::time::Wall;

/// How many bytes the proof in a record has at most.
pub const PROOF_MAX: usize = 32 + 8 + 64;

/// How many runs are remembered whose signatures were checked. Then the list begins anew.
const CHECKED_MAX: usize = 16 << 10;

/// An identity with its secret.
pub struct Identity {
    pair: Ed25519KeyPair,
    pub certificate: Option<Certificate>,
}

/// The authority confirms that a name belongs to an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// In seconds since 1970; 0: for ever.
    pub until: u64,
    pub signature: [u8; 64],
}

impl Identity {
    pub fn new(secret: &[u8; 32], certificate: Option<Certificate>) -> Identity {
        Identity { pair: Ed25519KeyPair::from_seed_unchecked(secret).expect("a seed has 32 bytes"), certificate }
    }

    pub fn public(&self) -> [u8; 32] {
        self.pair.public_key().as_ref().try_into().expect("a public key has 32 bytes")
    }

    /// The extension for the record of a run.
    pub fn statement(&self, label: &str, name: &str, run: RunId, start: u64) -> Vec<u8> {
        let signature = self.sign("bruit run", label, name, &run_and_start(run, start));
        let mut extension = Vec::new();
        extensions::push(&mut extension, extensions::IDENTITY, |w| {
            [&start.to_le_bytes()[..], &self.public(), &signature].iter().for_each(|part| w.0.extend_from_slice(part));
        });
        extension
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

    /// As an authority: the name belongs to the identity with that public key.
    pub fn certify(&self, label: &str, name: &str, public: &[u8; 32], until: u64) -> Certificate {
        Certificate { until, signature: self.sign("bruit name", label, name, &key_and_until(public, until)) }
    }

    fn sign(&self, kind: &str, label: &str, name: &str, rest: &[u8]) -> [u8; 64] {
        let signature = self.pair.sign(&message(kind, label, name, rest));
        signature.as_ref().try_into().expect("an Ed25519 signature has 64 bytes")
    }
}

fn run_and_start(run: RunId, start: u64) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&run.get().to_le_bytes());
    bytes[8..].copy_from_slice(&start.to_le_bytes());
    bytes
}

fn key_and_until(public: &[u8; 32], until: u64) -> [u8; 40] {
    let mut bytes = [0; 40];
    bytes[..32].copy_from_slice(public);
    bytes[32..].copy_from_slice(&until.to_le_bytes());
    bytes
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
    pub public: &'a [u8; 32],
    signature: &'a [u8; 64],
}

impl<'a> Statement<'a> {
    pub fn of(traits: &Traits<'a>) -> Option<Statement<'a>> {
        let (start, rest) = extensions::find(traits.extension, extensions::IDENTITY)?.split_first_chunk()?;
        let (public, rest) = rest.split_first_chunk()?;
        Some(Statement { start: u64::from_le_bytes(*start), public, signature: rest.first_chunk()? })
    }
}

/// The public key of the run that has this record.
pub fn run_key<'a>(traits: &Traits<'a>) -> Option<&'a [u8; 32]> {
    traits.proof.first_chunk()
}

/// Checks the signatures in records, each once.
pub struct Verifier {
    label: String,
    /// The public key of the authority. If there is one, each member needs its certificate.
    authority: Option<[u8; 32]>,
    /// Members without an identity are refused.
    is_required: bool,
    checked: BTreeMap<RunId, [u8; 32]>,
}

impl Verifier {
    pub fn new(label: &str, authority: Option<[u8; 32]>, is_required: bool) -> Verifier {
        let is_required = is_required || authority.is_some();
        Verifier { label: label.into(), authority, is_required, checked: BTreeMap::new() }
    }

    /// Finds the runs in these frames whose records prove nothing. The engine must ignore those records.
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
        let mut hash = digest::Context::new(&digest::SHA256);
        [record.name.as_bytes(), &[0], record.traits.extension, record.traits.proof]
            .iter()
            .for_each(|p| hash.update(p));
        let hash = hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
        if self.checked.get(&record.run) == Some(&hash) {
            return true;
        }
        let signed = |key: &[u8; 32], kind: &str, rest: &[u8], signature: &[u8]| {
            let message = message(kind, &self.label, record.name, rest);
            UnparsedPublicKey::new(&ED25519, key).verify(&message, signature).is_ok()
        };
        let run = run_and_start(record.run, statement.start);
        let is_proven = signed(statement.public, "bruit run", &run, statement.signature)
            && run_key(&record.traits).is_none_or(|key| run_of(key) == record.run)
            && self.authority.is_none_or(|authority| {
                certificate(&record.traits).is_some_and(|Certificate { until, signature }| {
                    signed(&authority, "bruit name", &key_and_until(statement.public, until), &signature)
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

    /// A member that is in the cluster stays there when its certificate runs out.
    fn is_valid_now(&self, record: &Record<'_>, now: Wall) -> bool {
        self.authority.is_none()
            || certificate(&record.traits).is_some_and(|c| c.until == 0 || c.until.saturating_mul(1000) > now.0)
    }
}

fn certificate(traits: &Traits<'_>) -> Option<Certificate> {
    let (until, signature) = traits.proof.get(32..)?.split_first_chunk()?;
    Some(Certificate { until: u64::from_le_bytes(*until), signature: *signature.first_chunk()? })
}
