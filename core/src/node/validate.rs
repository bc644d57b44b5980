//! Validation: the application accepts or rejects broadcasts before this node forwards them.

use std::sync::Arc;

use super::deliver::give;
use super::queue::Subject;
use super::{Live, Node, Shared};
use crate::delivery::inbox::Inbox;
use crate::delivery::message::{Message, VerdictFn};
use bruit_proto::error::Result;
use bruit_proto::message::{Body, Delivery, Manner, ValidationResult, Verdict};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;

impl Node {
    /// Registers a validator for other members' broadcasts on a topic (`"*"` for all). A rejected broadcast is neither
    /// delivered nor forwarded. All matching validators must accept, and a panic counts as a rejection.
    ///
    /// The validator runs with the other handlers. Without a verdict within `validation_timeout`, the node announces
    /// the broadcast to its peers, but sends the content only on request. [`Node::unsubscribe`] removes the validator
    /// and accepts pending broadcasts.
    pub fn on_validate(&self, topic: &str, f: Box<dyn FnMut(&Message) -> Verdict + Send>) -> Result<u64> {
        self.shared().on_validate(topic, f)
    }
}

impl Shared {
    fn on_validate(self: &Arc<Self>, topic: &str, f: VerdictFn) -> Result<u64> {
        self.check()?;
        // Refuses an invalid topic.
        Body::new(topic, &[])?;
        if self.state() == super::NodeState::Failed {
            return Err(self.why_not());
        }
        self.warn_of_reserved(topic);
        let id = self.callbacks.validate(topic, f).ok_or_else(|| self.why_not())?;
        self.ready_to_call().inspect_err(|_| _ = self.callbacks.remove(id))?;
        self.update_validation();
        Ok(id)
    }

    /// Tells the engine for which topics there are validators, and whether there are handlers for joiners. If the node
    /// has not started, this happens at its start.
    pub(super) fn update_validation(self: &Arc<Self>) {
        let _ = self.call(|live, out, now| {
            let mut topics = self.callbacks.validated_topics();
            topics.extend(self.queues.lock().validated_topics().map(String::from));
            live.engine.validate(now, topics.into_iter().collect(), out);
            live.engine.judge_joiners(now, self.callbacks.judge_any_joiner(), out);
        });
    }

    pub(super) fn validated(self: &Arc<Self>, broadcast: &Delivery, result: ValidationResult) -> Result<()> {
        let Manner::Broadcast { seq } = broadcast.manner else { return Ok(()) };
        self.call(|live, out, now| live.engine.end_validation(now, broadcast.run, seq, result, out))
    }

    /// Called under the lock: accepts broadcasts whose last validator was removed.
    pub(super) fn accept_unvalidated(&self, live: &mut Live, now: Now, out: &mut Outbox) {
        let has_none = |broadcast: &Delivery| self.validators_of(broadcast.body.topic()) == 0;
        while let Some(at) = out.questions.iter().position(has_none) {
            let Delivery { run, manner: Manner::Broadcast { seq }, .. } = out.questions.remove(at) else { continue };
            live.engine.validated(now, run, seq, Verdict::Accept, out);
        }
    }

    fn validators_of(&self, topic: &str) -> usize {
        self.queues.lock().count_for(Subject::Verdicts, topic) + usize::from(self.callbacks.validates(topic))
    }

    /// Called under the lock: queues broadcasts for their validators.
    pub(super) fn queue_for_validation(self: &Arc<Self>, out: &mut Outbox) {
        let mut validators = Vec::new();
        for delivery in out.questions.drain(..) {
            let topic = delivery.body.topic();
            // The lock is held until all queues have the message, so that none of them can close in between.
            let mut queues = self.queues.lock();
            queues.give_to(Subject::Verdicts, topic, &mut validators);
            let own = self.callbacks.validates(topic).then_some(&self.inbox);
            let message = Message::to_be_validated(delivery, self.host(), validators.len() + own.iter().len());
            give(validators.iter().map(|queue| &queue.inbox).chain(own), message, Inbox::push_to_validate);
        }
    }
}
