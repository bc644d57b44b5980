//! Joins of contacts that are given as names. No contact has to wait until the name of another one is resolved.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::error::Result;
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;

impl Engine {
    /// Like [`Engine::join`], for contacts whose addresses are `known`, and for `sought` more whose names are being
    /// resolved. [`Engine::found`] follows for each of those.
    pub fn join_by_name(
        &mut self,
        now: Now,
        known: &[Vec<SocketAddr>],
        sought: usize,
        out: &mut Outbox,
    ) -> Result<u64> {
        self.must_stay()?;
        let id = self.joining.contacts.join_also(cx!(self, now, out), &self.members, known, sought);
        self.contact_tick(now, out);
        self.finish(now, out);
        Ok(id)
    }

    /// Addresses of a name for which a join waits: the join's id, and the number of the name, which counts the known ones
    /// first. After the last call for a name the join no longer waits for it. None at all: the name does not resolve.
    /// `E_STATE` unless the node is a member.
    pub fn found(
        &mut self,
        now: Now,
        of: (u64, usize),
        addrs: &[SocketAddr],
        is_last: bool,
        out: &mut Outbox,
    ) -> Result<()> {
        self.must_stay()?;
        self.joining.contacts.on_found(cx!(self, now, out), &self.members, of, addrs, is_last);
        self.contact_tick(now, out);
        self.finish(now, out);
        Ok(())
    }

    /// Why a seed has no address. The warning about a node that is alone quotes it.
    pub fn explain(&mut self, seed: &str, cause: String) {
        self.joining.contacts.explain(seed, cause);
    }

    /// Whether this node lists no other live member.
    pub fn is_alone(&self) -> bool {
        self.members.live_len() < 2
    }
}
