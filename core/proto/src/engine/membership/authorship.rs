//! The engine's part in the option `authorship`: it drops the broadcasts that the driver has found forged, and reports
//! all forgeries.

use alloc::boxed::Box;
use alloc::format;

use crate::engine::Engine;
use crate::engine::application::view::Warning;
use bruit_base::config::Authorship;
use bruit_base::id::RunId;
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::wire::authorship::{Proof, ProofVerifier};
use bruit_base::wire::frame::Frame;
use bruit_base::wire::history::broadcasts_in;
use bruit_base::wire::identity::Unproven;
use bruit_data::replication::baseline::Baseline;
use bruit_data::replication::notary::Notary;

impl Engine {
    /// What a collection or a log needs to sign and verify its data.
    pub fn notary(&self) -> Option<Box<Notary>> {
        let signer = self.broadcasts.tree.signer.clone()?;
        let verifier = || ProofVerifier::new(&self.config.cluster, self.authorities());
        Some(Box::new(Notary::new(
            signer,
            (self.config.authorship == Authorship::Require).then(verifier),
            self.identities.baseline.clone(),
        )))
    }

    /// Sets the baseline for the collections and logs that are opened afterwards.
    pub fn set_baseline(&mut self, baseline: Baseline) {
        self.identities.baseline = baseline;
    }

    #[cold]
    pub fn report_forgery(&mut self, now: Now, what: &str, from: RunId, out: &mut Outbox) {
        self.counters.forgeries_refused += 1;
        let from = self.name_of(from);
        let text = || {
            let from = from.as_deref().unwrap_or("an unlisted member");
            format!(
                "rejected {what} from {from}: its author's signature is missing or invalid. It is forged, or its author does not set authorship, or it is older data that authorship_baseline lacks"
            )
        };
        self.views.warn(now, Warning::Forgery, text, out);
    }

    /// Call it for every frame of a packet, in order. `is_past_forgery` is set at the first forgery, where the driver
    /// stopped verifying.
    pub(super) fn has_forged_broadcast(&self, frame: &Frame<'_>, is_past_forgery: &mut bool) -> bool {
        if self.config.authorship != Authorship::Require {
            return false;
        }
        let mut is_forged = false;
        for gossip in broadcasts_in(frame) {
            *is_past_forgery |= self.identities.unproven.contains(&Unproven::Broadcast(gossip.origin, gossip.seq));
            // A listed run has one key, although its name may have had others.
            let is_of_other = |key| Proof::of_broadcast(gossip.terms).is_none_or(|(proof, _)| *proof.public != key);
            is_forged |= *is_past_forgery || self.identity_of(gossip.origin).is_some_and(is_of_other);
        }
        is_forged
    }
}
