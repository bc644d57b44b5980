//! Joining through host names. No contact waits for the resolution of another's name.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::error::Result;
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;

impl Engine {
    /// Like [`Engine::join`], for contacts with `known` addresses, and `sought` more whose names are being resolved.
    /// Report each of those with [`Engine::found`].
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

    /// Reports resolved addresses to a pending join. `of` is the join's ID and the name's index, which counts the known
    /// contacts first. After a call with `is_last`, the join stops waiting for that name; if it got no addresses, the
    /// name did not resolve. Returns `E_STATE` unless the node is a member.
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

    /// Records why a seed did not resolve, for the warning that the node is alone.
    pub fn explain(&mut self, seed: &str, cause: String) {
        self.joining.contacts.explain(seed, cause);
    }

    /// Whether this node lists no other live member.
    pub fn is_alone(&self) -> bool {
        self.members.live_len() < 2
    }
}
