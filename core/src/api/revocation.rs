//! Revokes identities.

use crate::node::Node;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::unhex;
use bruit_proto::wire::certificate::Revocation;

impl Node {
    /// Stores and spreads a revocation from [`issue_revocation`](crate::runtime::issue_revocation). All members then
    /// exclude that identity permanently, as a member and as a tool.
    ///
    /// # Errors
    ///
    /// - `E_INVALID`: the text is not a revocation.
    /// - `E_AUTH`: it is not from an `identity_authority` of this node, or is for another cluster.
    /// - `E_IO`: it applies and spreads, but this node could not store it.
    pub fn revoke(&self, revocation: &str) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let malformed = || {
            Error::new(Code::Invalid, "the revocation is malformed: expected 256 hexadecimal digits; nothing changed")
        };
        let revocation = Revocation(unhex(revocation.trim()).ok_or_else(malformed)?);
        let _ownership = shared.services.data_dir.share()?;
        let all: Result<Vec<_>> = shared.call(|live, out, now| {
            live.engine.revoke(now, revocation, out)?;
            // This thread stores them.
            out.revocations = false;
            Ok(live.engine.revocations().copied().collect())
        })?;
        shared.services.revocations.store(&all?)
    }
}
