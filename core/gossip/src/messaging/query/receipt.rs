//! Broadcast receipts, jittered to avoid an acknowledgement implosion at the sender.
//!
//! A thousand members receive a broadcast within milliseconds of each other, and a thousand simultaneous datagrams
//! would overflow one socket's buffer. Each member therefore delays its receipt by a random time that grows with the
//! cluster. The sender gets about four receipts per millisecond at any cluster size.

use alloc::vec::Vec;

use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::rng::Rng;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Duration, Instant, nanos};

/// The maximum number of pending receipts. Beyond it receipts are dropped, and their senders count this member as not
/// reached.
pub const RECEIPTS_MAX: usize = 4096;

/// Clusters of up to this size send receipts without delay.
const AT_ONCE: usize = 32;

/// The extra spread per additional member. Not derived: a 200 KiB socket buffer holds about 250 datagrams, so the
/// sender's thread may be 60 ms late.
const EACH: Duration = Duration::from_micros(250);

/// The number of retries for a receipt, and of doublings of the delay between them: about ten minutes in total.
const TRIES: u8 = 24;
const DOUBLINGS: u8 = 5;

/// A receipt: its receiver, the broadcast's id, and 0 or the error code that explains why the application did not get
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub to: RunId,
    pub id: u64,
    pub status: u32,
    /// The number of failed attempts to send it.
    pub tries: u8,
}

#[derive(Debug, Default)]
pub struct Receipts {
    of: SortedMap<(RunId, u64), (Instant, u32, u8)>,
    due: SortedSet<(Instant, RunId, u64)>,
}

impl Receipts {
    pub fn len(&self) -> usize {
        self.of.len()
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Schedules a receipt within a quarter of `patience`, its receiver's timeout. Returns `false`, scheduling nothing,
    /// if [`RECEIPTS_MAX`] are pending.
    pub fn plan(&mut self, cx: &mut Cx<'_>, live: usize, receipt: Receipt, patience: Duration) -> bool {
        let at = cx.now.mono + delay(cx.rng, live, patience);
        self.of.len() < RECEIPTS_MAX && self.add(at, receipt)
    }

    /// Schedules a retry for a receiver that is not live. It may be unaware of that and still waiting, so it gets the
    /// receipt when it returns. `pause` is the initial delay. New receipts take priority.
    pub fn try_again(&mut self, now: Instant, pause: Duration, receipt: Receipt) {
        if receipt.tries < TRIES && self.of.len() < RECEIPTS_MAX / 2 {
            let at = now + pause * (1 << receipt.tries.min(DOUBLINGS));
            self.add(at, Receipt { tries: receipt.tries + 1, ..receipt });
        }
    }

    /// Ends the backoff of the retries for a member that is live again. First attempts keep their jitter.
    pub fn resume(&mut self, now: Instant, run: RunId) {
        let retries: Vec<_> = self.all_for(run).filter(|(_, receipt)| receipt.tries > 0).collect();
        for (at, receipt) in retries {
            self.remove(at, receipt);
            self.add(now, receipt);
        }
    }

    /// Requeues a receipt that was in flight to a member now considered dead. New receipts take priority.
    pub fn take_back(&mut self, receipt: Receipt) {
        if self.of.len() < RECEIPTS_MAX / 2 {
            self.add(Instant::default(), receipt);
        }
    }

    fn add(&mut self, at: Instant, Receipt { to, id, status, tries }: Receipt) -> bool {
        let is_new = !self.of.contains_key(&(to, id));
        if is_new {
            self.of.insert((to, id), (at, status, tries));
            self.due.insert((at, to, id));
        }
        is_new
    }

    /// Turns a pending receipt into a refusal.
    pub fn refuse(&mut self, to: RunId, id: u64, status: u32) {
        if let Some((_, known, _)) = self.of.get_mut(&(to, id)) {
            *known = status;
        }
    }

    /// The pending receipts for that run, and when each is due.
    fn all_for(&self, run: RunId) -> impl Iterator<Item = (Instant, Receipt)> {
        let pending = self.of.range((run, 0)..=(run, u64::MAX));
        pending.map(|(&(to, id), &(at, status, tries))| (at, Receipt { to, id, status, tries }))
    }

    fn remove(&mut self, at: Instant, Receipt { to, id, .. }: Receipt) {
        self.of.remove(&(to, id));
        self.due.remove(&(at, to, id));
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|&(at, ..)| at)
    }

    /// The next receipt that is due.
    #[inline]
    pub fn on_deadline(&mut self, now: Instant) -> Option<Receipt> {
        self.due.first().filter(|(at, ..)| *at <= now)?;
        self.pop()
    }

    /// The next receipt, due or not.
    pub fn pop(&mut self) -> Option<Receipt> {
        let (_, to, id) = self.due.pop_first()?;
        let (_, status, tries) = self.of.remove(&(to, id)).expect("both tables have the same receipts");
        Some(Receipt { to, id, status, tries })
    }
}

fn delay(rng: &mut Rng, live: usize, patience: Duration) -> Duration {
    let others = u32::try_from(live.saturating_sub(AT_ONCE)).unwrap_or(u32::MAX);
    let spread = EACH.saturating_mul(others).min(patience / 4);
    Duration::from_nanos(rng.below(nanos(spread) + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::config::Config;
    use bruit_base::outbox::Outbox;
    use bruit_base::time::Now;

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    fn planned(receipts: &mut Receipts, live: usize, to: u64, id: u64, patience: Duration) -> bool {
        let (config, out) = (&Config::default(), &mut Outbox::new(1400));
        let cx = &mut Cx { now: Now::default(), rng: &mut Rng::new(to), config, out };
        receipts.plan(cx, live, Receipt { to: run(to), id, status: 0, tries: 0 }, patience)
    }

    #[test]
    fn receipts_of_a_large_cluster_are_spread_and_those_of_a_small_one_are_not() {
        let later = |live, patience| {
            let mut receipts = Receipts::default();
            (1..=100).for_each(|to| assert!(planned(&mut receipts, live, to, 1, patience)));
            let first = receipts.deadline().unwrap();
            receipts.due.last().unwrap().0.since(first)
        };
        assert_eq!(later(10, Duration::from_secs(9)), Duration::ZERO);
        let wide = later(1032, Duration::from_secs(9));
        assert!(wide > Duration::from_millis(200) && wide <= Duration::from_millis(250), "{wide:?}");
        assert!(later(1032, Duration::from_millis(100)) <= Duration::from_millis(25), "who waits briefly is told soon");
    }

    #[test]
    fn a_receipt_leaves_once() {
        let mut receipts = Receipts::default();
        assert!(planned(&mut receipts, 2, 2, 1, Duration::ZERO));
        assert!(!planned(&mut receipts, 2, 2, 1, Duration::ZERO), "it is planned already");
        receipts.refuse(run(2), 1, 19);
        let at = receipts.deadline().unwrap();
        assert_eq!(receipts.on_deadline(at), Some(Receipt { to: run(2), id: 1, status: 19, tries: 0 }));
        assert!(receipts.on_deadline(at).is_none() && receipts.is_empty() && receipts.due.is_empty());
    }

    #[test]
    fn receipts_for_members_that_are_considered_dead_leave_room_for_new_ones() {
        let mut receipts = Receipts::default();
        for id in 0..RECEIPTS_MAX as u64 {
            receipts.take_back(Receipt { to: run(1), id, status: 0, tries: 0 });
            receipts.try_again(
                Instant::default(),
                Duration::from_secs(1),
                Receipt { to: run(2), id, status: 0, tries: 0 },
            );
        }
        assert_eq!(receipts.len(), RECEIPTS_MAX / 2);
        assert!(planned(&mut receipts, 2, 3, 1, Duration::ZERO));
    }

    #[test]
    fn the_number_of_receipts_is_bounded() {
        let mut receipts = Receipts::default();
        let planned = (0..RECEIPTS_MAX as u64 + 9).filter(|&id| planned(&mut receipts, 2, 1, id, Duration::ZERO));
        assert_eq!(planned.count(), RECEIPTS_MAX);
    }
}
