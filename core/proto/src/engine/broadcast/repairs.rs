//! Ignores a repeated GRAFT while the link still carries its answer.

use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::outbox::{Destination, Outbox};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Instant, Now};
use bruit_base::wire::frame::Graft;
use bruit_gossip::messaging::lanes::barrier::Barrier;

/// A smaller answer arrives before its request is repeated, even on a slow link.
const BULK_MIN: usize = 8 << 10;

/// The large answers on their way, by requester and origin.
#[derive(Debug, Default)]
pub(in crate::engine) struct Repairs(SortedMap<(RunId, RunId), Answer>);

#[derive(Debug)]
struct Answer {
    first: u64,
    last: u64,
    barrier: Barrier,
    /// The barrier may be lost too.
    until: Instant,
}

impl Repairs {
    pub fn on_barrier(&mut self, run: RunId, barrier: Barrier) {
        self.0.retain(|&(requester, _), answer| requester != run || barrier < answer.barrier);
    }

    pub fn on_severed(&mut self, run: RunId) {
        self.0.retain(|&(requester, _), _| requester != run);
    }
}

impl Engine {
    pub(super) fn on_graft(&mut self, now: Now, from: RunId, to: Destination, graft: Graft<'_>, out: &mut Outbox) {
        let (key, first) = ((from, graft.origin), graft.spans.iter().next().map_or(0, |(first, _)| first));
        let Repairs(answers) = &mut self.broadcasts.repairs;
        answers.retain(|_, answer| now.mono < answer.until);
        if first > 0 && answers.get(&key).is_some_and(|answer| (answer.first..=answer.last).contains(&first)) {
            return;
        }
        let sent = self.broadcasts.tree.on_graft(cx!(self, now, out), &self.members, to, graft);
        if let Some((last, _)) = sent.filter(|&(_, bytes)| bytes >= BULK_MIN) {
            let barrier = self.messaging.lanes.barriers.next(now.mono);
            barrier.send(to, out);
            answers.insert(key, Answer { first, last, barrier, until: now.mono + self.config.link_timeout * 2 });
        }
    }
}
