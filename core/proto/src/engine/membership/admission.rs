//! Lets the application admit or refuse joiners. [`admission`](bruit_gossip::membership::admission) tracks the joiners
//! that await a decision.

use alloc::format;
use alloc::vec::Vec;

use crate::engine::application::view::Warning;
use crate::engine::frames::{REFUSED_APPLICATION, Sender};
use crate::engine::{Engine, Life};
use bruit_base::id::{RunId, Version};
use bruit_base::outbox::{Destination, Outbox};
use bruit_base::time::Now;
use bruit_base::wire::frame::{COOKIE_LEN, Entries, Frame, Frames, Record, SHOWS_METADATA};
use bruit_gossip::membership::admission::Decision;

/// The refusal reason if the application gives none.
const NO_REASON: &str = "refused by the application";

impl Engine {
    /// Enables or disables admission control by the application, which gets the joiners in [`Outbox::joiners`].
    /// Disabling it accepts all pending joiners.
    pub fn judge_joiners(&mut self, now: Now, judges: bool, out: &mut Outbox) {
        for run in self.joining.admission.judge(judges) {
            self.judged_joiner(now, run, Ok(()), out);
        }
    }

    /// Applies the application's verdict on one of [`Outbox::joiners`]. `Err` carries the reason that the joiner is
    /// told.
    pub fn judged_joiner(&mut self, now: Now, run: RunId, verdict: Result<(), &str>, out: &mut Outbox) {
        if !matches!(self.life, Life::Member) {
            return;
        }
        match verdict {
            Ok(()) => {
                // The joiner retries within the maximum seed backoff.
                let until = now.mono + self.config.seed_retry_max * 2;
                let waiting = self.joining.admission.accept(run, until);
                if let Some(waiting) = waiting.filter(|waiting| waiting.is_fresh(now.mono, self.config.join_timeout)) {
                    let by = Sender { run, from: waiting.back.addr, back: waiting.back, route: None };
                    if let Some(Frame::Join { record, seeks, .. }) = join_of(&waiting.join) {
                        self.on_join(now, &by, record, seeks, out);
                    }
                }
            }
            Err(reason) => {
                if let Some(waiting) = self.joining.admission.refuse(run) {
                    self.counters.joins_refused += 1;
                    let text = if reason.is_empty() { NO_REASON } else { reason };
                    out.send(waiting.back, &Frame::Refused { reason: REFUSED_APPLICATION, text });
                }
            }
        }
        self.finish(now, out);
    }

    /// Resends JOIN with the metadata that did not fit before, for the contact's join handler.
    pub(in crate::engine) fn show_metadata(&mut self, now: Now, by: &Sender, out: &mut Outbox) {
        let Some((addr, cookie)) = self.joining.contacts.pending_join(by.run) else { return };
        let (seeks, me, mut state) = (self.broadcasts.seeks(&self.config, now), self.members.local(), Vec::new());
        me.metadata.delta(Version(0), &mut state);
        let record = self.entry_frames.record(now.mono, &self.config, me);
        // If all keys are deleted, the contact must not ask again.
        let version = if state.is_empty() { Version(0) } else { record.version };
        let record = Record { version, state: Entries(&state), ..record };
        out.send(Destination { addr, ..by.back }, &Frame::Join { cookie, record, seeks });
    }

    /// Whether to admit a joiner now. If not, the application's decision is pending, or the joiner must retry.
    pub(in crate::engine) fn admits(
        &mut self,
        now: Now,
        by: &Sender,
        record: &Record<'_>,
        seeks: Option<u32>,
        out: &mut Outbox,
    ) -> bool {
        if record.version > Version(0)
            && record.state.0.is_empty()
            && self.joining.admission.would_ask(now.mono, by.run)
        {
            if record.traits.flags & SHOWS_METADATA != 0 {
                out.send(by.back, &Frame::StatePull { run: by.run, have: Version(0) });
                return false;
            }
            let text = || {
                format!(
                    "the join handler decides on {} without its metadata, which its release sends only up to meta_inline; upgrade it",
                    record.name
                )
            };
            self.views.warn(now, Warning::Admission, text, out);
        }
        let join = Frame::Join { cookie: [0; COOKIE_LEN], record: *record, seeks };
        match self.joining.admission.on_join(now.mono, by.run, by.back, join) {
            Decision::Admitted => return true,
            Decision::Ask => {
                self.counters.joins_judged += 1;
                out.joiners.push(self.views.joiner_snapshot(now, record));
            }
            Decision::Waits => {}
            Decision::TooMany => self.counters.joins_unjudged += 1,
        }
        false
    }
}

fn join_of(bytes: &[u8]) -> Option<Frame<'_>> {
    Frames::parse(bytes).ok()?.next()
}
