//! Makes the voters of a new cluster its stores, although no option names any.
//!
//! A durable voter without data *offers* to be a store. The offer acts like `stores = voters`, except that it ends as
//! soon as any voter turns out not to make one. So a cluster that exists already never gets stores unasked.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Disk, Marker, Stance};
use crate::engine::Engine;
use crate::engine::application::arrival::REACH_A_SEED;
use crate::engine::application::view::Warning;
use bruit_base::id::Version;
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::frame::HAS_STORES;
use bruit_gossip::membership::table::Entry;

impl Engine {
    /// Call it once the voter's store is attached. The offer is saved at once, as an identity without stores, and
    /// nothing is confirmed while it stands.
    pub(in crate::engine) fn offer_to_store(&mut self, now: Now) {
        let me = self.members.local();
        let is_fit = match self.stores.disk {
            Disk::Blank(_) => !self.roster().group.exists() && me.traits().flags & HAS_STORES == 0,
            Disk::Saved(_) => true,
            Disk::Unmanaged | Disk::Absent => false,
        };
        let is_voter = self.config.seats().any(|seat| seat == me.name);
        if is_fit && is_voter && self.stores.declared().is_none() && self.config.behaviour().offers_stores {
            (self.stores.is_offering, self.stores.is_offered, self.stores.is_active) = (true, true, true);
            self.publish_marker(now);
        }
    }

    /// Call it after the markers were read.
    pub(super) fn review_offers(&mut self, now: Now, out: &mut Outbox) {
        let stores = &mut self.stores;
        if stores.declared().is_some() {
            (stores.is_offering, stores.is_offered) = (false, false);
            return;
        }
        // The stores are still expected after those members have died.
        let has_offers = stores.is_offered || stores.markers.iter().any(|peer| peer.marker.stance != Stance::None);
        let may_expect = has_offers && self.config.behaviour().offers_stores;
        let objection = may_expect.then(|| self.objection_to_offer()).flatten();
        let (stores, is_offered) = (&mut self.stores, may_expect && objection.is_none());
        stores.version += u64::from(core::mem::replace(&mut stores.is_offered, is_offered) != is_offered);
        let Some(cause) = objection.filter(|_| core::mem::take(&mut stores.is_offering)) else { return };
        stores.must_withdraw = true;
        if stores.latest().is_none() && !self.expects_stores() {
            let text = || {
                format!(
                    "the voters do not become stores, because {cause}. Whoever opens a collection or a log is its \
                     replica; to change that, run `bruit stores set`"
                )
            };
            self.views.warn(now, Warning::OfferEnded, text, out);
        }
    }

    /// Whether the executor must erase the saved offer.
    pub(super) fn has_offer_to_erase(&self) -> bool {
        self.stores.must_withdraw && self.stores.latest().is_none()
    }

    pub fn on_offer_erased(&mut self) {
        let stores = &mut self.stores;
        if let Disk::Saved(identity) = stores.disk {
            stores.disk = Disk::Blank(identity);
        }
        (stores.must_withdraw, stores.is_due) = (false, true);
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
                let cause = format!("this member has no list of stores yet, and cannot reach {missing}");
                return Some((
                    cause,
                    "start them with the same key, seeds and voters; a new cluster needs all of them",
                ));
            }
        }
        self.join_failure().map(|(cause, _)| (cause, REACH_A_SEED)).or_else(|| self.missing_cluster())
    }
}
