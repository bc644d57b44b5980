//! Receipts for direct messages, which report whether the receiving application got the message.
//!
//! A lane's acknowledgement only shows that a message has reached the node. So if the sender wants a receipt, the
//! receiver reports the outcome with HEARD. It does so after the turn that delivered the message, because only then is
//! it known whether the application has a handler for the topic.

use alloc::vec::Vec;

use crate::engine::messaging::Messaging;
use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::outbox::{Completion, Outbox};
use bruit_base::time::{Duration, Now};
use bruit_base::view::{Event, EventKind};
use bruit_gossip::messaging::query::receipt::{RECEIPTS_MAX, Receipt};

/// The maximum number of outstanding receipts. A heuristic: only a faulty member withholds this many.
pub(in crate::engine) const AWAITED_MAX: usize = 1 << 18;

impl Engine {
    // --- at the receiver ---

    /// Schedules the receipt for a message. `why_not` is the error if the message is not delivered to the application.
    pub(super) fn plan_receipt(&mut self, now: Now, to: RunId, id: u64, why_not: Option<Code>, out: &mut Outbox) {
        if self.messaging.queries.receipts.len() >= RECEIPTS_MAX {
            // Broadcast receipts are delayed only for jitter, so one can be sent now to free a slot.
            let next = self.messaging.queries.receipts.pop();
            next.into_iter().for_each(|receipt| self.send_receipt(now, receipt, out));
        }
        let status = why_not.map_or(0, |code| (code as i32).unsigned_abs());
        self.messaging.queries.receipts.plan(
            cx!(self, now, out),
            0,
            Receipt { to, id, status, tries: 0 },
            Duration::ZERO,
        );
    }

    // --- at the sender ---

    /// Returns `false` if no direct message awaits this receipt.
    pub(in crate::engine) fn on_message_receipt(&mut self, by: RunId, id: u64, status: u32, out: &mut Outbox) -> bool {
        let was_awaited = self.messaging.receipts.remove(&(by, id));
        if was_awaited {
            let status = if status == 0 { 0 } else { Code::of_answer(-i64::from(status)) as i32 };
            self.report_receipt(by, id, status, out);
        }
        was_awaited
    }

    /// Fails the receipts awaited from a run that is gone. The messages may still have arrived.
    pub(in crate::engine) fn fail_receipts(&mut self, run: RunId, out: &mut Outbox) {
        let ids: Vec<u64> = self.messaging.receipts.range((run, 0)..=(run, u64::MAX)).map(|&(_, id)| id).collect();
        for id in ids {
            self.messaging.receipts.remove(&(run, id));
            self.report_receipt(run, id, Code::Unreachable as i32, out);
        }
    }

    fn report_receipt(&mut self, run: RunId, id: u64, status: i32, out: &mut Outbox) {
        out.completions.push(Completion::Received { id, status });
        let mut event = Event::new(EventKind::Receipt, self.views.version);
        (event.id, event.status) = (id, status);
        event.member = self.members.find(run).and_then(|peer| self.snapshot(peer));
        out.events.push(event);
    }
}

impl Messaging {
    /// Allocates a receipt ID, unless too many are outstanding.
    pub(super) fn new_receipt(&mut self) -> Result<u64> {
        if self.receipts.len() >= AWAITED_MAX {
            let text = alloc::format!("{AWAITED_MAX} messages are already awaiting receipts; nothing was sent");
            return Err(Error::new(Code::Limit, text));
        }
        Ok(self.requests.number())
    }
}
