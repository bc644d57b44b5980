//! Certificates and revocations, and how a tool and a node present their certificates to each other.
//!
//! ```text
//! certificate  terms (8 B) · signature over "bruit name" ‖ label ‖ name ‖ public key ‖ terms
//! terms        the expiry in seconds since 1970, or 0.
//!              A top byte of 0x80 to 0x83 is a role: read-only, member, voter, admin
//! revocation   public key (32 B) · authority (32 B) · signature over "bruit revoke" ‖ label ‖ "" ‖ public key
//! credential   name · public key (32 B) · run key (32 B) ·
//!              signature over "bruit tool" ‖ label ‖ name ‖ the peer's run id ‖ run key · certificate, or nothing
//! ```
//!
//! The role shares a field with the expiry, so that release 0.1.1 verifies and forwards it.

use alloc::format;
use alloc::vec::Vec;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use super::cursor::{Reader, Writer};
use super::identity::{Identity, PublicKey, Signature, is_signed, message};
use crate::error::{Code, Error};
use crate::id::{NodeName, RunId};
use crate::time::Wall;

const ROLE_SHIFT: u32 = 56;
const FIRST_ROLE: u64 = 0x80;
const EXPIRY_MAX: u64 = (1 << ROLE_SHIFT) - 1;

/// The rights that a certificate grants. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Role {
    /// Reads shared data, receives messages, and answers requests.
    ReadOnly,
    /// Sends, writes and takes locks.
    Member,
    /// Can be a Raft voter.
    Voter,
    /// A certificate without a role. It can change keys and voters, and forget members.
    Unspecified,
    /// In a tool, can also act on behalf of any member.
    Admin,
}

impl Role {
    /// The lowest role that may change keys and voters, and forget members.
    pub const MANAGER: Role = Role::Unspecified;

    /// In the order of their codes.
    const NAMED: [Role; 4] = [Role::ReadOnly, Role::Member, Role::Voter, Role::Admin];

    /// The role's name in the CLI and the language bindings.
    pub fn name(self) -> &'static str {
        match self {
            Role::ReadOnly => "read-only",
            Role::Member => "member",
            Role::Voter => "voter",
            Role::Unspecified => "unspecified",
            Role::Admin => "admin",
        }
    }

    /// `E_REFUSED` unless the holder of this role may do `action`.
    #[doc(hidden)]
    #[cold]
    pub fn require(self, needed: Role, holder: &str, action: &str) -> Result<(), Error> {
        if self >= needed {
            return Ok(());
        }
        let (has, needed) = (self.name(), if needed == Role::MANAGER { Role::Admin } else { needed }.name());
        let text =
            format!("{holder} has the role {has}, and needs a certificate as {needed} to {action}; nothing changed");
        Err(Error::new(Code::Refused, text))
    }
}

impl FromStr for Role {
    type Err = Error;

    fn from_str(text: &str) -> Result<Role, Error> {
        let role = Role::NAMED.into_iter().find(|role| role.name().eq_ignore_ascii_case(&text.replace('_', "-")));
        role.ok_or_else(|| {
            Error::new(Code::Invalid, format!("role {text:?}: expected admin, voter, member or read-only"))
        })
    }
}

/// An authority's signature that binds a name and a role to an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub terms: u64,
    pub signature: Signature,
}

impl Certificate {
    /// `expiry` is in seconds since 1970.
    pub fn issue(
        authority: &Identity,
        label: &str,
        name: &str,
        public: &PublicKey,
        role: Role,
        expiry: Option<u64>,
    ) -> Certificate {
        let code = Role::NAMED.iter().position(|&named| named == role).map_or(0, |at| FIRST_ROLE + at as u64);
        let terms = code << ROLE_SHIFT | expiry.map_or(0, |at| at.clamp(1, EXPIRY_MAX));
        Certificate { terms, signature: authority.sign(&certified(label, name, public, terms)) }
    }

    pub fn read(bytes: &[u8]) -> Option<Certificate> {
        let (terms, signature) = bytes.split_first_chunk()?;
        Some(Certificate { terms: u64::from_le_bytes(*terms), signature: signature.try_into().ok()? })
    }

    pub fn write(&self, buf: &mut Vec<u8>) {
        buf.extend(self.terms.to_le_bytes().iter().chain(&self.signature));
    }

    pub fn role(&self) -> Role {
        // A role from a later version gets the fewest rights.
        let named = |at| Role::NAMED.get(at as usize).copied().unwrap_or(Role::ReadOnly);
        (self.terms >> ROLE_SHIFT).checked_sub(FIRST_ROLE).map_or(Role::Unspecified, named)
    }

    pub fn expiry(&self) -> Option<Wall> {
        let seconds = if self.role() == Role::Unspecified { self.terms } else { self.terms & EXPIRY_MAX };
        (seconds > 0).then(|| Wall(seconds.saturating_mul(1000)))
    }

    pub fn has_expired(&self, at: Wall) -> bool {
        self.expiry().is_some_and(|expiry| expiry.0 <= at.0)
    }

    /// A certificate for `web-*` is valid for `web-` followed by anything without a hyphen, as a machine's workers need.
    pub fn is_from(&self, authorities: &[PublicKey], label: &str, name: &str, public: &PublicKey) -> bool {
        let is_for = |name: &str| {
            let message = certified(label, name, public, self.terms);
            authorities.iter().any(|authority| is_signed(authority, &message, &self.signature))
        };
        is_for(name) || name.rsplit_once('-').is_some_and(|(stem, _)| is_for(&format!("{stem}-*")))
    }
}

fn certified(label: &str, name: &str, public: &PublicKey, terms: u64) -> Vec<u8> {
    message("bruit name", label, name, &[&public[..], &terms.to_le_bytes()].concat())
}

/// An authority's order to exclude an identity permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation(pub [u8; 128]);

impl Revocation {
    pub fn issue(authority: &Identity, label: &str, public: &PublicKey) -> Revocation {
        let signature = authority.sign(&message("bruit revoke", label, "", public));
        Revocation(
            [&public[..], &authority.public(), &signature].concat().try_into().expect("two keys and a signature"),
        )
    }

    pub fn public(&self) -> &PublicKey {
        &self.0.as_chunks().0[0]
    }

    pub fn is_from(&self, authorities: &[PublicKey], label: &str) -> bool {
        authorities.contains(self.signer()) && self.is_signed_for(label)
    }

    /// Whether the revocation is signed by the key that it names. That key need not be trusted.
    pub fn is_signed_for(&self, label: &str) -> bool {
        is_signed(self.signer(), &message("bruit revoke", label, "", self.public()), &self.0[64..])
    }

    fn signer(&self) -> &PublicKey {
        &self.0.as_chunks().0[1]
    }
}

/// Proves to one peer that a run key belongs to an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credential<'a> {
    /// Empty if a tool does not know the name in its certificate.
    pub name: &'a str,
    pub public: PublicKey,
    pub run_key: [u8; 32],
    /// Not yet verified.
    pub certificate: Option<Certificate>,
}

impl<'a> Credential<'a> {
    pub fn issue(identity: &Identity, label: &str, name: &str, run_key: &[u8; 32], peer: RunId) -> Vec<u8> {
        let mut bytes = Vec::new();
        Writer(&mut bytes).text(name);
        bytes.extend(
            identity.public().iter().chain(run_key).chain(&identity.sign(&presented(label, name, run_key, peer))),
        );
        identity.certificate.iter().for_each(|certificate| certificate.write(&mut bytes));
        bytes
    }

    /// Returns `None` unless the run `from` created the credential for the run `to`.
    pub fn verify(bytes: &'a [u8], label: &str, from: RunId, to: RunId) -> Option<Credential<'a>> {
        let mut r = Reader::new(bytes);
        let name = r.text().ok().filter(|name| name.is_empty() || NodeName::is_valid(name))?;
        let (&public, rest) = r.rest().split_first_chunk()?;
        let (&run_key, rest) = rest.split_first_chunk()?;
        let (signature, rest) = rest.split_first_chunk::<64>()?;
        let is_valid = super::encryption::run_of(&run_key) == from
            && is_signed(&public, &presented(label, name, &run_key, to), signature);
        is_valid.then(|| Credential { name, public, run_key, certificate: Certificate::read(rest) })
    }

    /// The certificate, if one of these authorities has issued it.
    pub fn certified(&self, authorities: &[PublicKey], label: &str) -> Option<Certificate> {
        self.certificate.filter(|certificate| certificate.is_from(authorities, label, self.name, &self.public))
    }
}

fn presented(label: &str, name: &str, run_key: &[u8; 32], peer: RunId) -> Vec<u8> {
    message("bruit tool", label, name, &[&peer.get().to_le_bytes()[..], run_key].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::encryption::run_key;

    #[test]
    fn a_certificate_keeps_its_role_with_any_expiry() {
        let authority = Identity::new(&[1; 32], None);
        for role in Role::NAMED.into_iter().chain([Role::Unspecified]) {
            for (expiry, has_expired) in [(None, false), (Some(5), true), (Some(6), false), (Some(u64::MAX), false)] {
                let certificate = Certificate::issue(&authority, "", "a", &[2; 32], role, expiry);
                assert_eq!((certificate.role(), certificate.has_expired(Wall(5000))), (role, has_expired));
            }
        }
    }

    #[test]
    fn every_bit_of_a_credential_and_of_a_revocation_is_signed() {
        let [authority, mut tool] = [1, 2].map(|secret| Identity::new(&[secret; 32], None));
        tool.certificate = Some(Certificate::issue(&authority, "shop", "a", &tool.public(), Role::Member, None));
        let ([(from, key), (to, _)], trusted) = ([3, 4].map(|secret| run_key(&[secret; 32])), [authority.public()]);
        let credential = Credential::issue(&tool, "shop", "a", &key, to);
        assert!(
            Credential::verify(&credential, "shop", from, from)
                .or(Credential::verify(&credential, "shop", to, to))
                .is_none()
        );
        let check = |bytes: &[u8], is_valid: &dyn Fn(&[u8], &str) -> bool| {
            assert!(is_valid(bytes, "shop") && !is_valid(bytes, "other"));
            for bit in 0..8 * bytes.len() {
                let mut changed = bytes.to_vec();
                changed[bit / 8] ^= 1 << (bit % 8);
                assert!(!is_valid(&changed, "shop"), "bit {bit}");
            }
        };
        check(&credential, &|bytes, label| {
            Credential::verify(bytes, label, from, to).and_then(|c| c.certified(&trusted, label)).is_some()
        });
        check(&Revocation::issue(&authority, "shop", &key).0, &|bytes, label| {
            Revocation(bytes.try_into().unwrap()).is_from(&trusted, label)
        });
    }
}
