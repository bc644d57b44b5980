//! Pairwise keys: two runs that have authenticated each other seal their packets with keys that only they have.
//!
//! With the option `identity`, each run generates an ephemeral X25519 key pair at startup, and its run id is a hash of
//! the public key. No other party can use that run id, even though any holder of the cluster key can derive the run's
//! session key. This also gives forward secrecy: once both processes have exited, no later leak can decrypt recorded
//! packets.
//!
//! ```text
//! run id     SHA-256("bruit run" ‖ public key), its first 8 bytes (0 becomes 1)
//! shared     X25519(own secret, public key of the other run)                                       RFC 7748 §6.1
//! pair key   HMAC-SHA256(shared, "pair" ‖ session key of the sender)
//! ```
//!
//! The session key is an input, so a pair rekeys whenever the cluster does.
//!
//! A node learns the public keys of listed members from their records. Until it hears from the other run, its packets
//! end with an *introduction*: its public key, and a tag that proves membership. Without that tag, strangers could make
//! the receiver perform key agreements.

use alloc::collections::VecDeque;
use core::sync::atomic::{AtomicU32, Ordering};

use ring::{digest, hmac};
use x25519_dalek::{PublicKey, StaticSecret};
use zeroize::{Zeroize, ZeroizeOnDrop};

use super::TAG;
use super::header::AssociatedData;
use crate::id::RunId;
use crate::key_memory::{KeyMemory, KeyVec};
use crate::sorted::SortedMap;
use crate::wire::certificate::Role;

/// The size of an introduction.
pub(super) const INTRODUCTION: usize = 32 + TAG;

/// Introductions resume after this many packets without a reply, because the other run may have forgotten this one.
const UNHEARD_MAX: u32 = 8;

/// The maximum number of pairs with unlisted runs.
const MET_MAX: usize = 1024;

/// The public key of a run with that secret, and its run id.
pub fn run_key(secret: &[u8; 32]) -> (RunId, [u8; 32]) {
    let public = PublicKey::from(&StaticSecret::from(*secret)).to_bytes();
    (run_of(&public), public)
}

/// The run id that belongs to a public key.
pub fn run_of(public: &[u8; 32]) -> RunId {
    let mut hash = digest::Context::new(&digest::SHA256);
    [&b"bruit run"[..], public].iter().for_each(|part| hash.update(part));
    let id = super::le64(&hash.finish().as_ref()[..8]);
    RunId::new(id.max(1)).expect("at least one")
}

/// Another run, and the secret shared with it.
#[derive(ZeroizeOnDrop)]
pub struct Met {
    #[zeroize(skip)]
    pub run: RunId,
    shared: [u8; 32],
}

pub(super) struct Pairs {
    secret: StaticSecret,
    pub public: [u8; 32],
    all: KeyVec<Pair>,
    /// Indices into `all`.
    index: SortedMap<RunId, usize>,
    /// The unlisted runs, oldest first.
    met: VecDeque<RunId>,
}

#[derive(ZeroizeOnDrop)]
pub(super) struct Pair {
    #[zeroize(skip)]
    run: RunId,
    shared: [u8; 32],
    /// The key for packets to the other run.
    pub seal: [u8; 32],
    #[zeroize(skip)]
    unheard: AtomicU32,
    #[zeroize(skip)]
    pub role: Option<Role>,
}

impl Pairs {
    pub fn new(mut secret: [u8; 32]) -> Pairs {
        let own = StaticSecret::from(secret);
        secret.zeroize();
        Pairs {
            public: PublicKey::from(&own).to_bytes(),
            secret: own,
            all: KeyVec::new_in(KeyMemory),
            index: SortedMap::new(),
            met: VecDeque::new(),
        }
    }

    pub fn of(&self, run: RunId) -> Option<&Pair> {
        self.index.get(&run).map(|&place| &self.all[place])
    }

    fn of_mut(&mut self, run: RunId) -> Option<&mut Pair> {
        self.index.get(&run).map(|&place| &mut self.all[place])
    }

    /// Takes about 50 us. `None` if the run id does not belong to that key.
    pub fn agree(&self, run: RunId, public: &[u8; 32]) -> Option<Met> {
        let shared = self.secret.diffie_hellman(&PublicKey::from(*public));
        (run_of(public) == run && shared.was_contributory()).then(|| Met { run, shared: shared.to_bytes() })
    }

    /// `session` is this run's session key.
    pub fn add(&mut self, met: &Met, session: &[u8; 32]) {
        if self.of(met.run).is_none() {
            let (shared, seal) = (met.shared, pair_key(&met.shared, session));
            self.index.insert(met.run, self.all.len());
            self.all.push(Pair { run: met.run, shared, seal, unheard: AtomicU32::new(UNHEARD_MAX), role: None });
            self.met.push_back(met.run);
            self.forget_oldest();
        }
    }

    pub fn set_role(&mut self, run: RunId, role: Option<Role>) {
        let before = self.of_mut(run).and_then(|pair| core::mem::replace(&mut pair.role, role));
        if before.is_some() && role.is_none() {
            self.met.push_back(run);
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        while self.met.len() > MET_MAX {
            let oldest = self.met.pop_front();
            if let Some(run) = oldest.filter(|&run| self.of(run).is_some_and(|pair| pair.role.is_none())) {
                self.remove(run);
            }
        }
    }

    fn remove(&mut self, run: RunId) {
        let Some(place) = self.index.remove(&run) else { return };
        self.all.swap_remove(place);
        if let Some(moved) = self.all.get(place) {
            self.index.insert(moved.run, place);
        }
    }

    /// Rederives the pairwise keys after this run's session key changed.
    pub fn rekey(&mut self, session: &[u8; 32]) {
        self.all.iter_mut().for_each(|pair| pair.seal = pair_key(&pair.shared, session));
    }
}

impl Pair {
    /// The pairwise key for packets sealed by the owner of this session key.
    pub fn key(&self, session: &[u8; 32]) -> [u8; 32] {
        pair_key(&self.shared, session)
    }

    /// Whether the next packet has to introduce this run.
    pub fn introduces(&self) -> bool {
        self.unheard.fetch_add(1, Ordering::Relaxed) >= UNHEARD_MAX
    }

    pub fn note_heard(&self) {
        self.unheard.store(0, Ordering::Relaxed);
    }
}

impl Met {
    pub fn key(&self, session: &[u8; 32]) -> [u8; 32] {
        pair_key(&self.shared, session)
    }
}

fn pair_key(shared: &[u8; 32], session: &[u8; 32]) -> [u8; 32] {
    mac(shared, &[b"pair", session])
}

/// The tag of an introduction. `session` is the session key of the run that introduces itself.
pub(super) fn tag(session: &[u8; 32], associated: &AssociatedData, public: &[u8; 32]) -> [u8; TAG] {
    *mac(session, &[b"introduction", associated.bytes(), public]).first_chunk().expect("32 bytes")
}

/// The public key in an introduction, if its tag is valid. `rest` is the bytes after the packet's own tag.
pub(super) fn introduced<'a>(session: &[u8; 32], associated: &AssociatedData, rest: &'a [u8]) -> Option<&'a [u8; 32]> {
    let (public, given) = rest.split_first_chunk()?;
    given.starts_with(&tag(session, associated, public)).then_some(public)
}

fn mac(key: &[u8; 32], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    parts.iter().for_each(|part| mac.update(part));
    mac.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_shared_with_unlisted_runs_are_bounded_and_those_of_members_stay() {
        let run = |id: usize| RunId::new(id as u64).unwrap();
        let mut pairs = Pairs::new([1; 32]);
        for id in 1..=MET_MAX + 2 {
            pairs.add(&Met { run: run(id), shared: [2; 32] }, &[3; 32]);
            pairs.set_role(run(id), (id == 1).then_some(Role::Member));
        }
        assert_eq!(pairs.all.len(), 1 + MET_MAX);
        assert_eq!([1, 2, 3].map(|id| pairs.of(run(id)).is_some()), [true, false, true]);
    }
}
