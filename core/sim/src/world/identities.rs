//! The identities of simulated nodes, their certificate authority, and members that forge what they send.

use alloc::boxed::Box;

use ring::digest::{SHA256, digest};

use super::{NodeIndex, World};
use bruit_proto::config::{Authorship, Config};
use bruit_proto::engine::Engine;
use bruit_proto::hex::hex;
use bruit_proto::id::RunId;
use bruit_proto::wire::certificate::{Certificate, Revocation, Role};
use bruit_proto::wire::encryption::run_of;
use bruit_proto::wire::identity::{Identity, Verifier};

/// A forger replaces the first by the second, wherever it occurs in its packets.
pub const GENUINE: &[u8] = b"genuine";
pub const FORGERY: &[u8] = b"forgery";

/// Puts a node under the simulator's authority, which certifies it with that role.
pub fn certify(config: &mut Config, role: Role, authorship: Authorship) {
    config.add_key(&[7; 32]).expect("a configuration has room for a key");
    (config.identity, config.identity_authority) = (role.name().into(), hex(&authority().public()));
    config.authorship = authorship;
}

/// The identity of a node. There are no files here, so the names of file and node decide the secret.
pub fn identity(config: &Config, name: &str) -> Identity {
    let mut identity = Identity::new(&hash([&config.identity, "/", name].concat().as_bytes()), None);
    identity.certificate = role(config)
        .map(|role| Certificate::issue(&authority(), &config.cluster, name, &identity.public(), role, None));
    identity
}

pub fn revocation(config: &Config, name: &str) -> Revocation {
    Revocation::issue(&authority(), &config.cluster, &identity(config, name).public())
}

/// A certified run's id follows from its key.
pub(super) fn run_id(config: &Config, number: RunId) -> RunId {
    if role(config).is_some() { run_of(&run_key(number)) } else { number }
}

pub(super) fn prove(engine: &mut Engine, config: &Config, name: &str, number: RunId, start: u64) -> Box<Verifier> {
    let identity = identity(config, name);
    if identity.certificate.is_none() {
        engine.prove_identity(identity, start, &[]);
        return Box::new(Verifier::of(config, &[]));
    }
    let proof = identity.proof(&config.cluster, name, &run_key(number));
    engine.prove_identity(identity, start, &proof);
    engine.trust([authority().public()].into());
    Box::new(Verifier::of(config, engine.authorities()))
}

impl World {
    /// Makes the current run of a node the forger.
    pub fn set_forger(&mut self, i: Option<NodeIndex>) {
        self.forger = i.map(|i| self.run_id(i));
    }
}

#[cold]
pub(super) fn forge(frames: &[u8]) -> Box<[u8]> {
    let mut forged = Box::<[u8]>::from(frames);
    for at in (0..frames.len()).filter(|&at| frames[at..].starts_with(GENUINE)) {
        forged[at..][..FORGERY.len()].copy_from_slice(FORGERY);
    }
    forged
}

/// The simulator has no authority's secret but its own, which stands in for the configured ones.
fn role(config: &Config) -> Option<Role> {
    (!config.identity_authority.is_empty()).then(|| config.identity.parse().unwrap_or(Role::Unspecified))
}

fn authority() -> Identity {
    Identity::new(&hash(b"authority"), None)
}

fn run_key(number: RunId) -> [u8; 32] {
    hash(&number.get().to_le_bytes())
}

fn hash(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}
