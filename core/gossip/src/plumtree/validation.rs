//! Validation: on some topics, a broadcast waits for the application's verdict before it is forwarded or delivered.
//!
//! | | until there is a verdict | after `validation_timeout` | accepted | accepted for here | rejected |
//! |---|---|---|---|---|---|
//! | pushed | no | no, and never | at once, if it was in time | no | no |
//! | announced, and sent on request | no | yes | yes | no | no |
//! | delivered | no | no | yes | yes | no |
//!
//! After any verdict the broadcast counts as received. One that does not fit in the validation buffer counts as not
//! received, and is requested again later.

use alloc::string::String;
use alloc::vec::Vec;

use super::window::KeptBroadcast;
use super::{Cx, Plumtree};
use bruit_base::id::RunId;
use bruit_base::message::{Delivery, ValidationResult, WEIGHT, topic_matches};
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::Instant;
use bruit_base::wire::frame::{Frame, Ihave, Way};

#[derive(Debug, Default)]
pub(super) struct Validations {
    topics: SortedSet<String>,
    /// Those that end in `*`.
    wildcards: Vec<String>,
    cases: SortedMap<(RunId, u64), PendingValidation>,
    /// When each pending validation times out.
    due: SortedSet<(Instant, RunId, u64)>,
    bytes: usize,
    /// Broadcasts not yet submitted to the application.
    questions: Vec<Delivery>,
}

#[derive(Debug)]
struct PendingValidation {
    delivery: Delivery,
    after: u64,
    /// What to forward and how, until the validation times out.
    kept: Option<(KeptBroadcast, Way, Instant)>,
}

impl Validations {
    #[inline]
    pub fn concerns(&self, topic: &str) -> bool {
        !self.topics.is_empty()
            && (self.topics.contains(topic) || self.wildcards.iter().any(|wildcard| topic_matches(wildcard, topic)))
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn concerns_any_of(&self, origin: RunId) -> bool {
        self.cases.range((origin, 0)..=(origin, u64::MAX)).next().is_some()
    }

    /// The origin's first broadcast that has been neither announced nor sent.
    pub fn first_of(&self, origin: RunId) -> Option<u64> {
        let mut all = self.cases.range((origin, 0)..=(origin, u64::MAX));
        all.find(|(_, case)| case.kept.is_some()).map(|(&(_, seq), _)| seq)
    }

    /// Records that a neighbour also has the broadcast.
    pub fn note(&mut self, origin: RunId, seq: u64, bit: u16) {
        if let Some((kept, ..)) = self.cases.get_mut(&(origin, seq)).and_then(|case| case.kept.as_mut()) {
            kept.had |= bit;
        }
    }

    pub fn ask(&mut self, id: (RunId, u64), delivery: Delivery, kept: KeptBroadcast, way: Way, until: Instant) {
        self.bytes += delivery.body.len() + WEIGHT;
        self.questions.push(delivery.clone());
        self.due.insert((until, id.0, id.1));
        self.cases.insert(id, PendingValidation { delivery, after: kept.after, kept: Some((kept, way, until)) });
    }

    fn close(&mut self, id: (RunId, u64)) -> Option<PendingValidation> {
        let case = self.cases.remove(&id)?;
        self.bytes -= case.delivery.body.len() + WEIGHT;
        if let Some((.., until)) = case.kept {
            self.due.remove(&(until, id.0, id.1));
        }
        Some(case)
    }

    pub fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|&(until, ..)| until)
    }
}

impl Plumtree {
    /// Broadcasts not yet submitted to the application. The caller drains them.
    pub fn questions(&mut self) -> &mut Vec<Delivery> {
        &mut self.validations.questions
    }

    pub fn validated_topics(&self) -> SortedSet<String> {
        self.validations.topics.clone()
    }

    /// Sets the validated topics. Pending broadcasts on other topics are accepted.
    pub fn validate_topics(&mut self, cx: &mut Cx<'_>, topics: SortedSet<String>) {
        self.validations.wildcards = topics.iter().filter(|topic| topic.ends_with('*')).cloned().collect();
        self.validations.topics = topics;
        let validations = &self.validations;
        let free = validations.cases.iter().filter(|(_, case)| !validations.concerns(case.delivery.body.topic()));
        let free: Vec<(RunId, u64)> = free.map(|(&id, _)| id).collect();
        free.into_iter().for_each(|(run, seq)| _ = self.on_verdict(cx, run, seq, ValidationResult::PassOn));
    }

    /// Applies a verdict, ignoring an unexpected or duplicate one. Returns the broadcast if it was rejected.
    pub fn on_verdict(&mut self, cx: &mut Cx<'_>, run: RunId, seq: u64, result: ValidationResult) -> Option<Delivery> {
        let PendingValidation { delivery, after, kept } = self.validations.close((run, seq))?;
        match result {
            ValidationResult::PassOn => {
                if let Some((kept, way, _)) = kept {
                    self.forward(cx, run, seq, way, kept);
                }
                self.deliver(run, seq, after, delivery);
                None
            }
            ValidationResult::KeepHere => {
                self.window.discard(run, seq);
                self.keep_for_listeners(cx, &delivery);
                self.deliver(run, seq, after, delivery);
                None
            }
            _ => {
                self.counts.rejected += 1;
                self.window.discard(run, seq);
                self.discard(run, seq, after);
                Some(delivery)
            }
        }
    }

    /// Announces broadcasts whose validation timed out to all neighbours that may lack them. They are never pushed.
    pub(super) fn offer_late(&mut self, cx: &mut Cx<'_>) {
        while let Some(&(until, run, seq)) = self.validations.due.first().filter(|due| due.0 <= cx.now.mono) {
            self.validations.due.remove(&(until, run, seq));
            let case = self.validations.cases.get_mut(&(run, seq));
            let Some((kept, way, _)) = case.and_then(|case| case.kept.take()) else { continue };
            self.counts.late += 1;
            let (hops, own) = (kept.hops, way.own);
            for (_, link) in self.links.iter().enumerate().filter(|(slot, _)| kept.had >> slot & 1 == 0) {
                let Some(link) = link else { continue };
                cx.out.send(link.to, &Frame::Ihave(Ihave { origin: run, first: seq, last: seq, hops, own }));
            }
            self.window.keep(cx.now.mono, run, seq, kept);
            self.window.trim(cx.now.mono, cx.config.broadcast_window, cx.config.broadcast_keep);
        }
    }
}
