//! Turns the incidents of this member's voter into warnings and metrics.

use alloc::format;
use alloc::vec::Vec;

use super::option::names;
use crate::engine::Engine;
use crate::engine::application::view::Warning;
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_consensus::group::Incident;

impl Engine {
    pub(super) fn report_incidents(&mut self, now: Now, out: &mut Outbox) {
        while let Some(incident) = self.agreement.group.as_mut().and_then(|group| group.next_incident()) {
            let (warning, text) = match incident {
                Incident::Recovered => {
                    self.counters.quorum_recoveries += 1;
                    let text = "the voters lost their majority and have started over from the most complete log: all locks are lost, \
                                and recent writes of agreed keys may be. Check the keys that are flagged as old";
                    (Warning::Recovered, text)
                }
                Incident::Outgrown => {
                    let text = || {
                        let names = names(&Vec::from_iter(self.agreement.old_voters().cloned()));
                        format!(
                            "{names} cannot vote: its release cannot hold the present agreed keys and locks. Upgrade it, or set other voters"
                        )
                    };
                    self.views.warn(now, Warning::Outgrown, text, out);
                    continue;
                }
                Incident::RolledBack => {
                    self.counters.quorum_stores_rejected += 1;
                    let text = "another voter has seen a later state of this member's Raft store, so this member rejoins as a learner. Its \
                                data_dir was restored or cloned, or its disk loses synced writes";
                    (Warning::RolledBack, text)
                }
                Incident::Contradicted => {
                    self.counters.quorum_recoveries += 1;
                    let text = "the other voters have lost acknowledged writes of agreed keys and locks, because one of them ran on an \
                                old copy of its Raft store while this member was away. This member now has their state: check the keys";
                    (Warning::Recovered, text)
                }
                Incident::StoreHangs => {
                    self.counters.quorum_flush_failures += 1;
                    (
                        Warning::VoterStore,
                        "a write to this voter's Raft log hangs, so it acknowledges nothing: check the disk",
                    )
                }
                Incident::NeedsReset => {
                    let text = "a majority of the voters has restarted without its state, and quorum_recovery is manual: locks and \
                                agreed keys are unavailable. Make sure that the old processes are down, then call reset_voters";
                    (Warning::NeedsReset, text)
                }
            };
            self.views.warn(now, warning, || text.into(), out);
        }
    }
}
