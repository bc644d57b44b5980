//! Why a newcomer has not learned the replica set, for failed waits and the health checks.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::super::acks::list;
use super::super::census::Standing;
use super::Enrollment;
use bruit_base::time::Instant;

impl Enrollment {
    /// Since when this replica has had a member table, but no set.
    pub fn unknown_since(&self) -> Option<Instant> {
        self.founding()?.since
    }

    /// The cause and the remedy. `None` if the set is known, or if nothing but a pending answer stands in the way.
    pub fn obstacle(&self) -> Option<(String, &'static str)> {
        let (founding, census) = (self.founding()?, self.census()?);
        let (cause, remedy) = if !founding.keepers.is_empty() {
            (
                format!("and it is stored in the data_dir of {}", list(&Vec::from_iter(&founding.keepers))),
                "open it there, join a member that has it open, or forget those that are gone for good",
            )
        } else if self.awaits_holder() {
            (
                format!("and it is stored in the data_dir of {}", list(&Vec::from_iter(self.awaited_holders()))),
                "open it there again, or forget those that are gone for good",
            )
        } else if !founding.co_writers.is_empty() {
            (
                format!("and the stored data has writes of {}", list(&Vec::from_iter(&founding.co_writers))),
                "start another replica, or forget those that are gone for good",
            )
        } else if let Some(seed) = founding.silent_seed() {
            (format!("because {seed} has not answered"), "bring it back, or forget it if it is gone for good")
        } else if census.seeds.standing == Standing::Unjoined {
            ("because no seed has answered".into(), "start one, or correct the option seeds")
        } else if self.is_searching(&|_| true) || !self.have_peers_answered() {
            return None;
        } else if census.seeds.standing != Standing::Anchored {
            ("because too few seeds have answered".into(), "start them, or correct the option seeds")
        } else if let Some(member) = founding.weak_witness() {
            (
                format!("because too few seeds have answered {member}"),
                "start them, or correct the option seeds of that member; forget it if it is gone for good",
            )
        } else {
            (
                format!("and the seed {} does not know it either", founding.leading_seed()?),
                "check the health of that member, or forget it if it is gone for good",
            )
        };
        Some((format!("the replica set is unknown, {cause}"), remedy))
    }
}
