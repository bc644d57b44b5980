//! The state of joining, on both sides: contacting seeds, and admitting other nodes.

use alloc::string::String;

use bruit_base::config::Config;
use bruit_base::time::{Instant, nanos};
use bruit_base::wire::encryption::CookieJar;
use bruit_gossip::membership::admission::Admission;
use bruit_gossip::membership::join::Contacts;
use bruit_gossip::membership::join::advertised_address::AdvertisedAddress;
use bruit_gossip::membership::name_conflict::{NameConflicts, Overlap};

pub(in crate::engine) struct Joining {
    pub cookies: CookieJar,
    pub contacts: Contacts,
    pub name_conflicts: NameConflicts,
    pub overlap: Overlap,
    pub advertised_address: AdvertisedAddress,
    pub admission: Admission,
    /// Whether the initial member list is complete.
    pub settled: bool,
    /// The reason for the latest rejection of this node. Cleared when a member admits it.
    pub refusal: Option<String>,
    /// When a new member was last listed.
    pub newcomer: Instant,
}

impl Joining {
    pub(in crate::engine) fn new(config: &Config, now: Instant, port: u16, cookie_key: [u8; 32]) -> Joining {
        Joining {
            cookies: CookieJar::new(cookie_key),
            contacts: Contacts::new(now, config.seeds.len(), config.heal_interval, config.seed_retry_min),
            name_conflicts: NameConflicts::default(),
            overlap: Overlap::default(),
            advertised_address: AdvertisedAddress::new(port),
            admission: Admission::default(),
            settled: false,
            refusal: None,
            newcomer: now,
        }
    }

    /// When the initial member list counts as complete, unless another member appears first.
    #[inline]
    pub(in crate::engine) fn settles_at(&self, config: &Config) -> Option<Instant> {
        let waits = !self.settled && self.contacts.is_first_round_over();
        waits.then(|| self.newcomer.plus(nanos(config.gossip_interval) * 3))
    }
}
