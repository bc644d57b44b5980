//! Receipts of messages to one member: its application has the message, or will not take it.
//!
//! A lane's acknowledgement says only that a message has arrived at the node. So the receiver reports with HEARD what
//! became of a message whose sender wants a receipt. It does that after the turn in which it delivered the message,
//! because only then it is known whether the application has a handler for the topic.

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

    /// The application is given a message whose sender wants a receipt. `why_not`: it will not be given the message,
    /// for this reason.
    pub(super) fn plan_receipt(&mut self, now: Now, to: RunId, id: u64, why_not: Option<Code>, out: &mut Outbox) {
        if self.messaging.queries.receipts.len() >= RECEIPTS_MAX {
            // The receipts of broadcasts wait only so that they are spread over time. One of them can leave now.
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

    /// False if no message of this node waits for that receipt.
    pub(in crate::engine) fn on_message_receipt(&mut self, by: RunId, id: u64, status: u32, out: &mut Outbox) -> bool {
        let was_awaited = self.messaging.receipts.remove(&(by, id));
        if was_awaited {
            let status = if status == 0 { 0 } else { Code::of_answer(-i64::from(status)) as i32 };
            self.report_receipt(by, id, status, out);
        }
        was_awaited
    }

    /// That run is gone, so no receipt will arrive from it. The messages may have arrived.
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
