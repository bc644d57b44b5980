//! Makes the voters of a new cluster its stores, although no option names any.
//!
//! A durable voter without data *offers* to be a store. The offer acts like `stores = voters`, except that it ends as
//! soon as any voter turns out not to make one. So a cluster that exists already never gets stores unasked.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Disk, Marker, Stance};
use crate::engine::Engine;
use crate::engine::application::view::Warning;
use bruit_base::id::Version;
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::frame::HAS_STORES;
use bruit_gossip::membership::table::Entry;

impl Engine {
    /// Call it once the voter's store is attached. An identity without a catalog is the trace of an earlier offer, and
    /// until the voters have met, nothing in the directory was confirmed.
    pub(in crate::engine) fn offer_to_store(&mut self, now: Now) {
        let me = self.members.local();
        let (is_new, is_empty) = (!self.roster().group.exists(), me.traits().flags & HAS_STORES == 0);
        let is_fit = match self.stores.disk {
            Disk::Blank(_) => is_new && is_empty,
            Disk::Saved(_) => is_new || is_empty,
            Disk::Unmanaged | Disk::Absent => false,
        };
        let is_voter = self.config.seats().any(|seat| seat == me.name);
        if is_fit && is_voter && self.stores.catalog.is_none() && self.config.behaviour().offers_stores {
            (self.stores.is_offering, self.stores.is_offered, self.stores.is_active) = (true, true, true);
            self.publish_marker(now);
        }
    }

    /// Call it after the markers were read.
    pub(super) fn review_offers(&mut self, now: Now, out: &mut Outbox) {
        let stores = &mut self.stores;
        stores.is_offering &= stores.declared().is_none();
        let has_offers = stores.is_offering || stores.markers.iter().any(|peer| peer.marker.stance == Stance::Offering);
        let objection = has_offers.then(|| self.objection_to_offer()).flatten();
        let is_offered = has_offers && objection.is_none() && self.config.behaviour().offers_stores;
        self.stores.version += u64::from(core::mem::replace(&mut self.stores.is_offered, is_offered) != is_offered);
        if let Some(cause) = objection
            && core::mem::take(&mut self.stores.is_offering)
            && !self.expects_stores()
        {
            let text = || {
                format!(
                    "the voters do not become stores, because {cause}. Whoever opens a collection or a log is its \
                     replica; to change that, run `bruit stores set`"
                )
            };
            self.views.warn(now, Warning::OfferEnded, text, out);
        }
    }

    fn objection_to_offer(&self) -> Option<String> {
        let others = || self.members.iter().map(|(_, entry)| entry).filter(|entry| entry.run != self.run());
        if let Some(old) = others().find(|entry| entry.is_live() && u32::from(entry.protocol) < SLOW_LINKS) {
            return Some(format!("{} runs a release without them", old.name));
        }
        let is_known = |entry: &&Entry| self.roster().seats.contains(&entry.name) && entry.metadata.have() > Version(0);
        if let Some(voter) = others().filter(is_known).find(|entry| Marker::of(entry).is_none()) {
            return Some(format!("{} is not a new voter of edition 2 with a data_dir", voter.name));
        }
        // A voter that restarts during the founding has a catalog instead of an offer.
        let has_withdrawn = |it: Marker| it.stance == Stance::None && it.rank.0 == 0;
        let voter = others().filter(is_known).find(|entry| Marker::of(entry).is_some_and(has_withdrawn))?;
        Some(format!("{} has found a member that cannot take part, which its log names", voter.name))
    }

    /// Why nothing can synchronize at this member, and the remedy.
    pub fn sync_obstacle(&self) -> Option<(String, &'static str)> {
        if self.catalog().is_none() && self.expects_stores() {
            let stores = self.store_statuses();
            let missing = stores.iter().filter(|store| !store.is_up).map(|store| store.name.as_str());
            let missing = Vec::from_iter(missing).join(", ");
            if !missing.is_empty() {
                let cause = format!("the first start needs every store (missing: {missing})");
                return Some((cause, "start them with a data_dir, and the same key, seeds and voters"));
            }
        }
        Some((self.join_failure()?.0, "start a seed, or correct the seeds and the key"))
    }
}
