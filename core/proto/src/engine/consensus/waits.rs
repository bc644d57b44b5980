//! Tells the application why nothing happens: its watches are cut off from the voters, or a new group grants nothing yet.
//!
//! Neither needs a message or a timer of its own. A client that gets no reply keeps retrying, and each retry is a turn.

use alloc::format;
use alloc::vec::Vec;

use super::{FIRST_SECOND, timing};
use crate::engine::Engine;
use crate::engine::application::view::Warning;
use bruit_base::outbox::{Agreed, Completion, Outbox};
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::wire::agreement::{Answer, Bytes, Refusal};

/// The first answer may take this many election timeouts, even if the lease is shorter. Not derived.
const FIRST_ANSWER: u32 = 4;

/// A wall clock that is further behind a group's founding says nothing about its age. Not derived.
const CLOCK_SKEW: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Waits {
    /// Since when this node has had watches without interruption.
    watching_since: Option<Instant>,
    /// The watches were cut off for a lease, and have not caught up yet.
    is_stale: bool,
    /// The last generation whose first lease was announced.
    announced: u32,
}

impl Engine {
    /// Whether the watches of agreed keys may be out of date: no quorum has answered for a lease, they have not caught
    /// up since, or this node is leaving. The local copy under `prefix`, if any, must also have been complete once.
    pub fn is_agreed_stale(&self, now: Instant, prefix: Option<&Bytes>) -> bool {
        let is_incomplete = prefix.is_some_and(|prefix| self.agreement.client.current(prefix).is_none());
        is_incomplete || self.agreement.is_retired || self.are_watches_stale(now)
    }

    fn are_watches_stale(&self, now: Instant) -> bool {
        let (client, waits, lease) = (&self.agreement.client, &self.agreement.waits, self.lease());
        waits.watching_since.is_some_and(|since| match client.heard() {
            None => since + lease.max(timing(&self.config).election * FIRST_ANSWER) <= now,
            Some(heard) => {
                heard.max(since) + lease <= now
                    || waits.is_stale && client.oldest_copy().is_some_and(|current| current.max(since) + lease <= now)
            }
        })
    }

    pub(super) fn review_watches(&mut self, now: Now, out: &mut Outbox) {
        if self.agreement.is_retired {
            return;
        }
        self.note_unwatch();
        if self.agreement.client.is_watching() {
            self.agreement.waits.watching_since.get_or_insert(now.mono);
        }
        let is_stale = self.are_watches_stale(now.mono);
        if core::mem::replace(&mut self.agreement.waits.is_stale, is_stale) == is_stale {
            return;
        }
        if is_stale {
            let text = format!(
                "no majority of the voters (quorum) has answered for {:.1} s, so this node's watches, agreed keys and \
                 election results may be stale. They catch up when contact returns; run `bruit doctor` if it does not",
                self.lease().as_secs_f64()
            );
            self.views.report_warning(now, Warning::Stale, text, out);
        }
        if self.config.behaviour().reports_stale_views {
            out.completions.push(Completion::Agreed(Agreed::Stale(is_stale)));
        }
    }

    pub(super) fn note_unwatch(&mut self) {
        self.agreement.waits.watching_since.take_if(|_| !self.agreement.client.is_watching());
    }

    /// About how long a new group still grants nothing, or `None` if it is not known to wait.
    pub fn grant_delay(&self, now: Now) -> Option<Duration> {
        let rest = self.lease() + self.lease() / 8;
        let left = match self.agreement.group.as_ref().filter(|group| group.leader().is_some()) {
            Some(group) => group.machine().is_resting().then(|| (self.agreement.leader.1 + rest).since(now.mono)),
            // A generation's number is the second in which it was founded.
            None => {
                let founded = Duration::from_secs(FIRST_SECOND + u64::from(self.roster().group.number) + 1);
                let left = (founded + rest).checked_sub(Duration::from_millis(now.wall.0));
                left.filter(|&left| left <= rest + CLOCK_SKEW).map(|left| left.min(rest))
            }
        };
        left.max(self.agreement.client.embargo(now.mono))
    }

    /// Puts an [`Agreed::Resting`] before the refusals that it explains, and announces the first claim that waits.
    pub(super) fn explain_delay(&mut self, now: Now, events: &mut Vec<Agreed>) {
        let is_refused = events
            .iter()
            .any(|event| matches!(event, Agreed::Refused { answer: Answer::Refused(Refusal::Resting), .. }));
        let (client, generation) = (&self.agreement.client, self.roster().group.number);
        let is_first = self.agreement.waits.announced != generation;
        let left = match is_refused {
            true => Some(self.grant_delay(now).unwrap_or(self.lease())),
            false if is_first && !client.is_empty() => self.grant_delay(now).filter(|_| client.awaits_free_key()),
            false => None,
        };
        if let Some(left) = left {
            self.agreement.waits.announced = generation;
            events.insert(0, Agreed::Resting { left, is_first });
        }
    }

    /// The voters' lease, or until they have answered, this node's option.
    fn lease(&self) -> Duration {
        self.agreement.client.lease().unwrap_or(self.config.quorum_lease)
    }
}
