//! Delivers events, messages and log lines to the application: into queues under the engine's lock, and from the queues
//! to handlers and waiting threads.

use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::time::Instant as Clock;

use super::queue::Subject;
use super::{Live, Queue, Shared};
use crate::delivery::callbacks::{Audience, EventFn, Pass, Shut};
use crate::delivery::inbox::{Inbox, Item, Woke};
use crate::delivery::logging::level;
use crate::delivery::message::Message;
use crate::delivery::stream::Stream;
use crate::net::handoff::Awaited;
use crate::types::NodeState;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::{Manner, Read};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;
use bruit_proto::view::{Event, EventKind};

/// How many items are taken from the inbox at once.
const AT_ONCE: usize = 64;

impl Shared {
    // --- waiting ---

    /// Waits until the inbox has an item.
    pub(super) fn wait(&self, deadline: Option<Clock>) -> Result<Woke> {
        self.readers.fetch_add(1, SeqCst);
        let look = |has_signal: bool| self.inbox.look().or(has_signal.then_some(Woke::Signal));
        let woke = self.attend(self.items(), deadline, look, || self.inbox.wait(deadline));
        self.readers.fetch_sub(1, SeqCst);
        woke
    }

    pub(super) fn attend<T>(
        &self,
        awaited: Awaited,
        deadline: Option<Clock>,
        look: impl FnMut(bool) -> Option<T>,
        sleep: impl FnOnce() -> T,
    ) -> Result<T> {
        let threads = self.control.lock().threads.clone();
        match threads {
            Some(threads) => threads.attend(awaited, deadline, look, sleep),
            // The node has not started, or has stopped.
            None => Ok(sleep()),
        }
    }

    fn items(&self) -> Awaited {
        Awaited::Items(&raw const *self as usize)
    }

    /// Wakes a reader that is driving the sockets, so that it checks the inbox. No wakeup is lost: the inbox's lock
    /// orders the push before this read of the reader count, and a reader's increment before its check of the inbox, so
    /// at least one side sees the other.
    fn call_readers(&self, wake: impl FnOnce()) {
        if self.readers.load(SeqCst) > 0 { self.call_waiter(self.items(), wake) } else { wake() }
    }

    /// Tells a thread in [`Shared::attend`] that its input has arrived. `wake` ends its sleep.
    pub(super) fn call_waiter(&self, awaited: Awaited, wake: impl FnOnce()) {
        let threads = self.control.lock().threads.clone();
        match threads {
            Some(threads) => threads.call(awaited, wake),
            None => wake(),
        }
    }

    /// Interrupts a wait. Async-signal-safe: it neither locks nor allocates.
    pub(super) fn wake_reader(&self) {
        self.inbox.wakeup();
        if self.readers.load(SeqCst) > 0 {
            // One of the waiting readers may drive the sockets.
            self.io.wake_driving();
        }
    }

    pub(super) fn poke_reader(&self) {
        self.call_waiter(self.items(), || self.inbox.poke());
    }

    // --- events ---

    /// Queues an event that the runtime itself reports, and wakes its readers.
    pub(super) fn tell(self: &Arc<Self>, event: &Event) {
        {
            // Under the engine's lock like all other events, so that all readers get them in the same order.
            let _live = self.live.lock();
            self.queue_event(event);
        }
        self.announce();
    }

    /// Reports a WARNING event and a log line about a problem that the runtime has found, not the engine.
    pub(crate) fn warn(self: &Arc<Self>, text: String) {
        self.tell(&Event::new(EventKind::Warning, self.version.load(Acquire)).text(text.as_str()));
        self.log(level::WARNING, "bruit::node", || text);
    }

    pub(super) fn queue_event(&self, event: &Event) {
        let kind = event.kind.bit();
        // An application without handlers reads the events itself.
        if self.callbacks.wants(kind) || (self.is_manual && self.callbacks.wants_nothing()) {
            self.inbox.push(event);
            self.tally.events.fetch_add(1, Relaxed);
        }
        self.queues.lock().give_event(kind, |queue| {
            queue.inbox.push(event);
            self.tally.events.fetch_add(1, Relaxed);
        });
    }

    /// Called after the lock: wakes the readers of queues that received something.
    pub(super) fn announce(self: &Arc<Self>) {
        if self.is_manual {
            self.call_readers(|| self.inbox.announce());
        } else if !self.inbox.is_empty() {
            self.post();
        }
        // Not under the lock of the queues, because events are queued under that lock.
        let rung = self.queues.lock().take_rung();
        for queue in rung {
            queue.inbox.announce();
        }
    }

    pub(super) fn close_queues(&self) {
        self.gossip_watches.close();
        let queues = {
            let mut queues = self.queues.lock();
            queues.iter().for_each(|queue| self.keep_losses(queue));
            std::mem::take(&mut *queues)
        };
        for queue in queues.iter() {
            queue.inbox.close();
        }
    }

    /// Adds the losses of a queue that ends to the node's counters. Called under the lock of the queues, so that they
    /// are added only once.
    pub(super) fn keep_losses(&self, queue: &Queue) {
        let (dropped, coalesced) = queue.inbox.losses();
        self.tally.events_dropped.fetch_add(dropped, Relaxed);
        self.tally.events_coalesced.fetch_add(coalesced, Relaxed);
    }

    fn post(self: &Arc<Self>) {
        if !self.io.posted.load(Acquire) {
            self.with_threads(|threads| threads.post(self));
        }
    }

    /// Called on the dispatcher's thread. True: more items are waiting.
    pub(crate) fn run_callbacks(self: &Arc<Self>, max: usize) -> bool {
        let Ok(pass) = self.callbacks.enter() else { return false };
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

    pub(super) fn dispatch(self: &Arc<Self>, max: i32) -> Result<usize> {
        self.check_manual()?;
        self.check_outside()?;
        let pass = match self.callbacks.enter() {
            Ok(pass) => pass,
            Err(Shut::Busy) => return Err(Error::new(Code::Busy, "another thread is dispatching")),
            Err(Shut::Closed) => return Err(self.why_not()),
        };
        self.inbox.noticed();
        let mark = self.inbox.mark();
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

    pub(super) fn run_handlers(self: &Arc<Self>, pass: &Pass<'_>, number: u64, event: &Event) {
        for text in pass.run(number, event) {
            self.handler_panicked(event.kind.name(), &text);
        }
    }

    pub(super) fn on_event(self: &Arc<Self>, mask: u32, f: EventFn) -> Result<u64> {
        self.check()?;
        let known = EventKind::ALL.iter().fold(0, |all, kind| all | kind.bit());
        if mask & !known != 0 && mask != u32::MAX {
            return Err(Error::new(Code::Invalid, format!("unknown event bits {:#x}", mask & !known)));
        }
        if self.state() == NodeState::Failed {
            return Err(self.why_not());
        }
        let id = self.callbacks.add(mask, self.inbox.mark(), f).ok_or_else(|| self.why_not())?;
        // After the handler was added. So a start that runs at the same time either finds the handler, or has no
        // threads yet.
        self.ready_to_call().map(|()| id).inspect_err(|_| _ = self.callbacks.remove(id))
    }

    /// Starts the thread that runs handlers, if the node has started and calls them by itself.
    pub(super) fn ready_to_call(&self) -> Result<()> {
        let mut ready = Ok(());
        if !self.is_manual {
            self.with_threads(|threads| ready = threads.start_dispatcher());
        }
        ready.map_err(|e| Error::io("cannot start a thread", &e))
    }

    // --- messages, to the inbox and the queues ---

    /// Called under the lock: drops messages that neither a handler nor a queue takes, and answers requests among them
    /// with `E_NO_HANDLER`.
    pub(super) fn refuse_unheard(&self, live: &mut Live, now: Now, out: &mut Outbox) {
        if out.messages.is_empty() {
            return;
        }
        let mut messages = std::mem::take(&mut out.messages);
        let mut unheard = Read::default();
        let (queues, listeners) = (self.queues.lock(), self.callbacks.listeners());
        messages.retain(|message| {
            let topic = message.body.topic();
            let is_heard = listeners.any_for(topic) || queues.any_for(Subject::Messages, topic);
            // A history is counted, and then dropped if its listener is gone.
            if is_heard || message.passage.listener.is_some() {
                return true;
            }
            unheard.add(message);
            self.tally.messages_unheard.fetch_add(1, Relaxed);
            let text = format!("the member has no handler for topic {topic:?}");
            let no = Err((Code::NoHandler, text.as_str()));
            // If there is no space for the answer, the requesting member notices by its timeout.
            let _ = match message.manner {
                Manner::Request { id } => live.engine.reply(now, message.run, id, no, out),
                Manner::Query(query) => live.engine.answer_query(now, message.run, query, no, out),
                _ => {
                    live.engine.unheard(message);
                    Ok(())
                }
            };
            false
        });
        drop((queues, listeners));
        // The answers do not produce new messages.
        debug_assert!(out.messages.is_empty());
        if !unheard.is_empty() {
            live.engine.consumed(now, &unheard, out);
            // Messages for which the engine had no space before.
            self.refuse_unheard(live, now, out);
            messages.append(&mut out.messages);
        }
        out.messages = messages;
    }

    /// Called under the lock, after the events: puts messages into their queues.
    pub(super) fn queue_messages(self: &Arc<Self>, out: &mut Outbox) {
        if out.messages.is_empty() {
            return;
        }
        if self.late_listeners.any() {
            return self.queue_with_histories(out);
        }
        let messages = out.messages.drain(..).map(|delivery| Message::new(delivery, self.host()));
        let mut queues = self.queues.lock();
        if queues.is_empty() {
            // There are no queues, so the messages are for handlers; others were refused before.
            return self.inbox.push_messages(messages);
        }
        let listeners = self.callbacks.listeners();
        let mut takers = Vec::new();
        for message in messages {
            let topic = message.topic();
            queues.give_to(Subject::Messages, topic, &mut takers);
            // If the last handler has been removed just now, the dispatcher notices that.
            let own = (listeners.any_for(topic) || takers.is_empty()).then_some(&self.inbox);
            give(takers.iter().map(|queue| &queue.inbox).chain(own), message, |inbox, message| {
                inbox.push_messages([message]);
            });
        }
    }

    /// Reports consumed bytes to the engine once enough have accumulated, which returns credit to the senders.
    pub(super) fn report_consumed(self: &Arc<Self>) {
        if let Some(read) = self.freed.take() {
            let _ = self.call(|live, out, now| live.engine.consumed(now, &read, out));
        }
    }

    // --- from the inbox to the handlers ---

    /// Runs the handlers for joiners, and then those for the next items. An event is taken alone, so that later events
    /// can still be merged; messages are taken together.
    pub(super) fn run_next(
        self: &Arc<Self>,
        pass: &Pass<'_>,
        mark: u64,
        max: usize,
        batch: &mut Vec<(u64, Item)>,
    ) -> usize {
        self.judge_joiners(pass);
        self.inbox.pop_before(mark, max.min(AT_ONCE), batch);
        let mut count = batch.len();
        let mut audience = Audience::default();
        let mut in_hand: usize = batch.iter().map(|(_, item)| item.weight()).sum();
        for (number, item) in batch.drain(..) {
            self.callbacks.in_hand.store(in_hand, Relaxed);
            in_hand -= item.weight();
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
                    // An error says that the broadcast was rejected before, or no longer waits for a verdict.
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
        self.callbacks.in_hand.store(0, Relaxed);
        self.report_consumed();
        count
    }

    /// Queues the changes of a collection for a handler.
    pub(super) fn queue_watch(self: &Arc<Self>, handler: u64) {
        self.inbox.push_watch(handler);
        self.announce();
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

    /// Called after a handler was removed: drops at once what was queued only for it.
    pub(super) fn give_back_unheard(self: &Arc<Self>) {
        let unheard = {
            let listeners = self.callbacks.listeners();
            self.inbox.take_unheard(|number, item| listeners.will_hear(number, item))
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

    fn give_stream(self: &Arc<Self>, pass: &Pass<'_>, number: u64, stream: Stream) {
        let (left, panicked) = pass.give(number, stream);
        panicked.into_iter().for_each(|text| self.handler_panicked("streams", &text));
        if let Some(stream) = left.filter(|_| pass.is_open()) {
            self.refuse_stream(stream);
        }
    }

    pub(super) fn handler_panicked(self: &Arc<Self>, what: &str, text: &str) {
        self.tally.handler_panics.fetch_add(1, Relaxed);
        self.log(level::ERROR, "bruit::node", || format!("a handler of {what} panicked: {text}"));
    }

    // --- log lines ---

    pub(crate) fn log(self: &Arc<Self>, level: i32, target: &'static str, text: impl FnOnce() -> String) {
        if self.log.wants(level) && self.log.push(level, target, text()) {
            if self.is_manual {
                self.poke_reader();
            } else {
                self.post();
            }
        }
    }

    /// Writes the lines that are waiting now, and not those that are added in the meantime, because a sink may cause
    /// log lines itself. True: there are more lines.
    pub(super) fn drain_log(&self, pass: &Pass<'_>) -> bool {
        for _ in 0..self.log.len() {
            if !self.log.write_next(|line| pass.log(line.level, line.target, &line.text)) {
                break;
            }
        }
        self.log.len() > 0
    }

    pub(super) fn log_event(self: &Arc<Self>, event: &Event) {
        let level = match event.kind {
            // The node is no longer a member, and will not recover by itself.
            EventKind::Conflict => level::ERROR,
            EventKind::Warning if event.status == Code::Refused as i32 => level::ERROR,
            EventKind::Warning => level::WARNING,
            EventKind::Update => level::DEBUG,
            _ => level::INFO,
        };
        self.log(level, "bruit::member", || describe(event));
    }
}

fn describe(event: &Event) -> String {
    let kind = event.kind.name();
    let text = event.text.as_deref().unwrap_or("");
    match &event.member {
        Some(member) => format!("{kind} {} at {} {text}", member.name, member.address),
        None if event.kind == EventKind::Joined => format!("{kind} by {} contacts {text}", event.count),
        None => format!("{kind} {text}"),
    }
    .trim_end()
    .into()
}

/// Gives a copy to each queue, and the message itself to the last one. So the message is not dropped here, under the
/// lock, where dropping it would call the engine.
pub(super) fn give<'a>(takers: impl Iterator<Item = &'a Inbox>, message: Message, push: fn(&Inbox, Message)) {
    let mut takers = takers.peekable();
    while let Some(inbox) = takers.next() {
        if takers.peek().is_none() {
            return push(inbox, message);
        }
        push(inbox, message.clone());
    }
}
