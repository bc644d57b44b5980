//! Runs the application's handlers for the items in the inbox, on the dispatcher's thread or in a manual dispatch.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Shared;
use crate::delivery::answer::{Progress, QueryHandler};
use crate::delivery::callbacks::{Audience, Pass, Shut};
use crate::delivery::inbox::Item;
use crate::delivery::logging::level;
use crate::delivery::message::Message;
use crate::delivery::stream::Stream;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::Event;

/// The maximum number of items taken from the inbox at once.
const BATCH_MAX: usize = 64;

impl Shared {
    /// Runs up to `max` items on the dispatcher's thread. Returns whether more are waiting.
    pub(super) fn run_callbacks(self: &Arc<Self>, max: usize) -> bool {
        let Ok(pass) = self.delivery.callbacks.enter() else { return false };
        let mut has_lines = self.drain_log(&pass);
        let (mut left, mut batch) = (max, Vec::new());
        while left > 0 {
            if !pass.is_open() {
                return false;
            }
            let count = self.run_next(&pass, u64::MAX, left, &mut batch);
            if count == 0 {
                return has_lines;
            }
            has_lines = self.drain_log(&pass);
            left -= count;
        }
        true
    }

    pub fn dispatch(self: &Arc<Self>, max: i32) -> Result<usize> {
        self.check_manual()?;
        self.check_not_in_callback()?;
        let pass = match self.delivery.callbacks.enter() {
            Ok(pass) => pass,
            Err(Shut::Busy) => return Err(Error::new(Code::Busy, "another thread is dispatching")),
            Err(Shut::Closed) => return Err(self.state_error()),
        };
        self.delivery.inbox.noticed();
        let mark = self.delivery.inbox.mark();
        let max = if max <= 0 { usize::MAX } else { max as usize };
        let mut count = 0;
        let mut has_lines = self.drain_log(&pass);
        let mut batch = Vec::new();
        while count < max && pass.is_open() {
            match self.run_next(&pass, mark, max - count, &mut batch) {
                0 => break,
                some => count += some,
            }
            has_lines = self.drain_log(&pass);
        }
        if has_lines {
            self.poke_reader();
        }
        Ok(count)
    }

    /// Takes the next event without running event handlers. Admission handlers and the log sink still run.
    pub fn next_event(self: &Arc<Self>) -> Option<Event> {
        self.delivery.inbox.noticed();
        if let Ok(pass) = self.delivery.callbacks.enter() {
            self.judge_joiners(&pass);
            if self.drain_log(&pass) {
                self.poke_reader();
            }
        }
        self.delivery.inbox.pop()
    }

    /// Drops the items that were queued only for a handler that has just been removed.
    pub fn give_back_unheard(self: &Arc<Self>) {
        let unheard = {
            let listeners = self.delivery.callbacks.listeners();
            self.delivery.inbox.take_unheard(|number, item| listeners.will_hear(number, item))
        };
        for item in unheard {
            match item {
                Item::Message(message) => self.give_back(message),
                Item::Stream(stream) => self.refuse_stream(stream),
                Item::Event(_) | Item::ToValidate(_) | Item::Answer(..) | Item::Progress(..) | Item::Watch(_) => {}
            }
        }
        self.report_consumed();
    }

    /// Runs the handlers for joiners, and then those for the next items. An event is taken alone, so that later events
    /// can still be merged; messages are taken together.
    fn run_next(self: &Arc<Self>, pass: &Pass<'_>, mark: u64, max: usize, batch: &mut Vec<(u64, Item)>) -> usize {
        self.judge_joiners(pass);
        self.delivery.inbox.pop_before(mark, max.min(BATCH_MAX), batch);
        let mut count = batch.len();
        let mut audience = Audience::default();
        let mut in_hand: usize = batch.iter().map(|(_, item)| item.weight()).sum();
        for (number, item) in batch.drain(..) {
            self.delivery.callbacks.in_hand.store(in_hand, Relaxed);
            in_hand -= item.weight();
            self.services.vitals.set_in_handler(true);
            match item {
                Item::Event(event) => self.run_handlers(pass, number, &event),
                Item::Answer(f, answer) => {
                    pass.answer(f, answer).into_iter().for_each(|text| self.handler_panicked("an answer", &text));
                }
                Item::Progress(f, progress) => {
                    if let Some(f) = f {
                        self.run_progress(pass, &f, progress);
                    }
                }
                Item::Stream(stream) => self.give_stream(pass, number, stream),
                Item::Watch(handler) => {
                    // `count` includes one change already: the item itself.
                    let panicked = |text: String| self.handler_panicked("changes", &text);
                    let (told, is_more) = pass.tell_changes(handler, max - count + 1, panicked);
                    count += told.saturating_sub(1);
                    if is_more {
                        self.queue_watch(handler);
                    }
                }
                Item::ToValidate(message) => {
                    let verdict = pass.validate(&message, |text| self.handler_panicked("validation", &text));
                    // An error means that the broadcast was rejected before, or no longer waits for a verdict.
                    let _ = message.judge(verdict);
                }
                Item::Message(message) => {
                    let heard =
                        pass.deliver(number, &message, &mut audience, |text| self.handler_panicked("messages", &text));
                    if !heard {
                        self.give_back(message);
                    }
                }
            }
        }
        self.services.vitals.set_in_handler(false);
        self.delivery.callbacks.in_hand.store(0, Relaxed);
        self.report_consumed();
        count
    }

    fn run_handlers(self: &Arc<Self>, pass: &Pass<'_>, number: u64, event: &Event) {
        for text in pass.run(number, event) {
            self.handler_panicked(event.kind.name(), &text);
        }
    }

    fn run_progress(self: &Arc<Self>, pass: &Pass<'_>, f: &Arc<QueryHandler>, progress: Progress) {
        let is_over = matches!(progress, Progress::End(_));
        pass.progress(f, progress, is_over)
            .into_iter()
            .for_each(|text| self.handler_panicked("answers to a query", &text));
    }

    fn judge_joiners(self: &Arc<Self>, pass: &Pass<'_>) {
        while self.delivery.joiners.are_any()
            && pass.is_open()
            && let Some(joiner) = self.delivery.joiners.next()
        {
            let verdict = pass.judge_joiner(&joiner, |text| self.handler_panicked("JOIN", &text));
            // An error here means that the node has ended.
            let _ = self.call(|live, out, now| {
                live.engine.judged_joiner(now, joiner.run, verdict.as_ref().copied().map_err(String::as_str), out);
            });
        }
    }

    fn give_stream(self: &Arc<Self>, pass: &Pass<'_>, number: u64, stream: Stream) {
        let (left, panicked) = pass.give(number, stream);
        panicked.into_iter().for_each(|text| self.handler_panicked("streams", &text));
        if let Some(stream) = left.filter(|_| pass.is_open()) {
            self.refuse_stream(stream);
        }
    }

    /// Drops a message whose handler was removed. If no queue has it either, a request is answered with an error.
    fn give_back(&self, message: Message) {
        self.tally.messages_unheard.fetch_add(1, Relaxed);
        if message.is_request() && message.is_the_last_copy() {
            let _ = message
                .fail(Code::NoHandler, &format!("the member has no handler for topic {:?} any more", message.topic()));
        }
    }

    fn refuse_stream(&self, stream: Stream) {
        self.tally.streams_unheard.fetch_add(1, Relaxed);
        let text = format!("the member has no handler for streams of topic {:?} any more", stream.topic());
        stream.refuse(&text);
    }

    fn handler_panicked(self: &Arc<Self>, what: &str, text: &str) {
        self.tally.handler_panics.fetch_add(1, Relaxed);
        self.log(level::ERROR, "bruit::node", || format!("a handler of {what} panicked: {text}"));
    }

    /// Passes the queued log lines to the sink, but not those added meanwhile, because a sink may itself cause lines.
    /// Returns whether more are waiting.
    fn drain_log(&self, pass: &Pass<'_>) -> bool {
        for _ in 0..self.delivery.log.len() {
            if !self.delivery.log.write_next(|line| pass.log(line.level, line.target, &line.text)) {
                break;
            }
        }
        self.delivery.log.len() > 0
    }
}
