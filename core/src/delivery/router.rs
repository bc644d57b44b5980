//! Routes the engine's events, messages and streams to the inbox of the handlers and to the application's queues.
//!
//! Routing runs under the engine's lock, so that all readers see the same order. It wakes no reader except a tap's, and
//! drops no [`Message`] that would call the engine again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::*};

use super::admission::Joiners;
use super::callbacks::{Callbacks, LogSink};
use super::calls::Calls;
use super::freed::Freed;
use super::gossip_watches::GossipWatches;
use super::history::LateListeners;
use super::host::{Host, downgrade};
use super::inbox::{Bounds, Inbox, Item};
use super::jobs::Jobs;
use super::logging::{LogRing, level, write_to_stderr};
use super::message::Message;
use super::queue::Subject;
use super::recent::RecentEvents;
use super::registry::Queues;
use super::slow_readers::SlowReaders;
use super::stream::Stream;
use super::taps::Taps;
use super::task_runner::TaskRunner;
use super::view_watches::ViewWatches;
use crate::stats::Tally;
use bruit_os::lock::Mutex;
use bruit_os::simulated;
use bruit_proto::config::{Config, Dispatch};
use bruit_proto::engine::{EarlyMessages, Engine};
use bruit_proto::error::Code;
use bruit_proto::message::{Delivery, Listener, Manner, Read, Verdict};
use bruit_proto::outbox::{Outbox, Streamed};
use bruit_proto::time::Now;
use bruit_proto::view::Event;

/// The destinations of a node's output.
pub(crate) struct Router {
    /// The application runs the callbacks itself (`dispatch = manual`).
    pub is_manual: bool,
    /// The program has no log sink, so warnings go to standard error unless it handles their events.
    pub logs_to_stderr: bool,
    pub callbacks: Callbacks,
    /// The items for `callbacks`.
    pub inbox: Inbox,
    pub queues: Queues,
    pub warns_of_first_lease: bool,
    /// Whether `early` is still in use.
    is_early: AtomicBool,
    early: Mutex<EarlyMessages>,
    pub slow_readers: SlowReaders,
    pub late_listeners: LateListeners,
    pub joiners: Joiners,
    pub view_watches: ViewWatches,
    pub gossip_watches: GossipWatches,
    pub taps: Taps,
    /// Only with the option `http`.
    pub recent: Option<RecentEvents>,
    pub log: LogRing,
    pub freed: Freed,
    pub tasks: TaskRunner,
    pub jobs: Jobs,
    /// Calls with a completion callback that wait for the disk.
    pub offloaded: Calls,
    /// The number of completion callbacks that have not run yet.
    pub completions: AtomicUsize,
}

impl Router {
    pub fn new(config: &Config, log: Option<LogSink>) -> Router {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let bounds = Bounds {
            capacity: config.inbox_capacity,
            members: config.inbox_capacity.max(4 * config.max_members),
            bytes: config.inbox_bytes,
        };
        let logs_to_stderr = log.is_none() && config.behaviour().warns_on_stderr;
        let log = log.or_else(|| logs_to_stderr.then(|| LogSink::new(level::WARNING, write_to_stderr)));
        Router {
            is_manual: config.dispatch == Dispatch::Manual,
            logs_to_stderr,
            log: LogRing::new(log.as_ref().map(|sink| sink.max_level)),
            callbacks: Callbacks::new(NEXT.fetch_add(1, Relaxed), log),
            inbox: Inbox::new(bounds, false),
            queues: Queues::default(),
            warns_of_first_lease: config.behaviour().warns_of_first_lease,
            is_early: AtomicBool::new(config.behaviour().awaits_handlers),
            early: Mutex::default(),
            slow_readers: SlowReaders::default(),
            late_listeners: LateListeners::default(),
            joiners: Joiners::default(),
            view_watches: ViewWatches::default(),
            gossip_watches: GossipWatches::default(),
            recent: (!config.http.is_empty()).then(RecentEvents::default),
            taps: Taps::default(),
            freed: Freed::new(config.inbox_bytes / 64),
            tasks: TaskRunner::default(),
            jobs: Jobs::default(),
            offloaded: Calls::serial("bruit-call"),
            completions: AtomicUsize::new(0),
        }
    }

    /// Closes the inbox and the queues. The application can still read what they hold.
    pub fn close(&self, tally: &Tally) {
        self.inbox.close();
        self.gossip_watches.close();
        self.taps.close();
        self.queues.close(tally);
        self.tasks.close();
        self.jobs.close();
    }

    pub fn queue_event(&self, tally: &Tally, event: &Event) {
        self.taps.on_event(event);
        self.recent.iter().for_each(|recent| recent.add(event));
        let kind = event.kind.bit();
        // An application without handlers reads the events itself.
        if self.callbacks.wants(kind) || (self.is_manual && self.callbacks.wants_nothing()) {
            self.inbox.push(event);
            tally.events.fetch_add(1, Relaxed);
        }
        self.queues.lock().give_event(kind, |queue| {
            queue.inbox.push(event);
            tally.events.fetch_add(1, Relaxed);
        });
    }

    // --- messages ---

    /// Drops the messages that no handler or queue subscribes to, and fails the requests among them with
    /// `E_NO_HANDLER`. Taps see all messages first.
    #[inline]
    pub fn refuse_unheard(&self, tally: &Tally, engine: &mut Engine, now: Now, out: &mut Outbox) {
        if out.messages.is_empty() {
            return;
        }
        self.taps.on_messages(&out.messages);
        simulated::current().inspect(|process| process.on_messages(&out.messages));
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
            tally.messages_unheard.fetch_add(1, Relaxed);
            let text = format!("the member has no handler for topic {topic:?}");
            let no = Err((Code::NoHandler, text.as_str()));
            // If there is no space for the answer, the requesting member notices by its timeout.
            let _ = match message.manner {
                Manner::Request { id } => engine.reply(now, message.run, id, no, out),
                Manner::Query(query) => engine.answer_query(now, message.run, query, no, out),
                _ => {
                    engine.unheard(message);
                    Ok(())
                }
            };
            false
        });
        drop((queues, listeners));
        // The answers do not produce new messages.
        debug_assert!(out.messages.is_empty());
        if !unheard.is_empty() {
            engine.consumed(now, &unheard, out);
            // Messages for which the engine had no space before.
            self.refuse_unheard(tally, engine, now, out);
            messages.append(&mut out.messages);
        }
        out.messages = messages;
    }

    #[inline]
    pub fn queue_messages(&self, node: &Arc<impl Host>, out: &mut Outbox) {
        if out.messages.is_empty() {
            return;
        }
        if self.late_listeners.any() {
            return self.queue_with_histories(node, out);
        }
        let messages = out.messages.drain(..).map(|delivery| Message::new(delivery, downgrade(node)));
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

    /// The slow path of [`Router::queue_messages`], while a replay is in progress.
    fn queue_with_histories(&self, node: &Arc<impl Host>, out: &mut Outbox) {
        for delivery in out.messages.drain(..) {
            match delivery.passage.listener {
                Some(listener) => self.queue_history(node, listener, delivery),
                None => self.queue_for_all(node, delivery),
            }
        }
    }

    /// Queues a replayed broadcast or the end marker for one listener, or drops it if the listener is gone. Dropping a
    /// broadcast does not call the engine.
    fn queue_history(&self, node: &Arc<impl Host>, listener: Listener, delivery: Delivery) {
        let (id, is_end) = (listener.0.get(), delivery.is_end_of_history());
        let message = Message::new(delivery, downgrade(node));
        let mut queues = self.queues.lock();
        let shared_queue = match is_end {
            true => self.late_listeners.remove(id),
            false => self.late_listeners.shared_queue(id),
        };
        if is_end {
            queues.get(id).into_iter().for_each(|queue| queue.is_late.store(false, Release));
            self.callbacks.end_history(id, self.inbox.mark());
        }
        if let Some(queue) = queues.mark(shared_queue.unwrap_or(id)).filter(|_| !is_end || shared_queue.is_some()) {
            queue.inbox.push_messages([message]);
        } else if !is_end && self.callbacks.has(id) {
            self.inbox.push_messages([message]);
        }
    }

    fn queue_for_all(&self, node: &Arc<impl Host>, delivery: Delivery) {
        let is_broadcast = matches!(delivery.manner, Manner::Broadcast { .. });
        let message = Message::new(delivery, downgrade(node));
        let (mut queues, mut takers) = (self.queues.lock(), Vec::new());
        queues.give_to(Subject::Messages, message.topic(), &mut takers);
        takers.retain(|queue| !is_broadcast || !queue.is_late.load(Acquire));
        let own = self.callbacks.listeners().any_for(message.topic()).then_some(&self.inbox);
        let push = |inbox: &Inbox, message| inbox.push_messages([message]);
        match takers.is_empty() && own.is_none() {
            // It is in the history that the only listener will get.
            true if is_broadcast => {}
            true => push(&self.inbox, message),
            false => give(takers.iter().map(|queue| &queue.inbox).chain(own), message, push),
        }
    }

    /// Returns whether handlers, and no queue, consume this topic.
    pub fn is_only_for_callbacks(&self, topic: &str) -> bool {
        self.callbacks.listeners().any_for(topic) && !self.queues.lock().any_for(Subject::Messages, topic)
    }

    /// Removes the unread requests from the queues that the application polls itself.
    pub fn take_unread_requests(&self) -> Vec<Item> {
        let is_unread = |item: &Item| matches!(item, Item::Message(m) if m.is_request() && m.is_the_last_copy());
        let take = |inbox: &Inbox| inbox.take_unheard(|_, item| !is_unread(item));
        let mut unread: Vec<Item> = self.queues.all().iter().flat_map(|queue| take(&queue.inbox)).collect();
        if self.is_manual {
            unread.extend(take(&self.inbox));
        }
        unread
    }

    // --- validation ---

    /// Tells the engine which topics have validators, and whether there is an admission handler.
    pub fn update_validation(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        let mut topics = self.callbacks.validated_topics();
        topics.extend(self.queues.lock().validated_topics().map(String::from));
        engine.validate(now, topics.into_iter().collect(), out);
        engine.judge_joiners(now, self.callbacks.judge_any_joiner(), out);
    }

    /// Accepts the broadcasts whose last validator was removed.
    #[inline]
    pub fn accept_unvalidated(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        let has_none = |broadcast: &Delivery| self.validators_of(broadcast.body.topic()) == 0;
        while let Some(at) = out.questions.iter().position(has_none) {
            let Delivery { run, manner: Manner::Broadcast { seq }, .. } = out.questions.remove(at) else { continue };
            engine.validated(now, run, seq, Verdict::Accept, out);
        }
    }

    fn validators_of(&self, topic: &str) -> usize {
        self.queues.lock().count_for(Subject::Verdicts, topic) + usize::from(self.callbacks.validates(topic))
    }

    #[inline]
    pub fn queue_for_validation(&self, node: &Arc<impl Host>, out: &mut Outbox) {
        let mut validators = Vec::new();
        for delivery in out.questions.drain(..) {
            let topic = delivery.body.topic();
            // The lock is held until all queues have the message, so that none of them can close in between.
            let mut queues = self.queues.lock();
            queues.give_to(Subject::Verdicts, topic, &mut validators);
            let own = self.callbacks.validates(topic).then_some(&self.inbox);
            let message = Message::to_be_validated(delivery, downgrade(node), validators.len() + own.iter().len());
            give(validators.iter().map(|queue| &queue.inbox).chain(own), message, Inbox::push_to_validate);
        }
    }

    // --- streams ---

    /// Resets the incoming streams that no handler or queue subscribes to, with `E_NO_HANDLER`.
    #[inline]
    pub fn refuse_unheard_streams(&self, tally: &Tally, engine: &mut Engine, now: Now, out: &mut Outbox) {
        if out.streams.is_empty() {
            return;
        }
        let (mut news, mut unheard) = (std::mem::take(&mut out.streams), Vec::new());
        news.retain(|news| match news {
            Streamed::Opened { id, body, .. } => {
                let topic = body.topic();
                let heard = self.takes_streams_of(topic);
                if !heard {
                    unheard.push(*id);
                    tally.streams_unheard.fetch_add(1, Relaxed);
                    let text = format!("the member has no handler for streams of topic {topic:?}");
                    engine.reset_stream(now, *id, Code::NoHandler, &text, out);
                }
                heard
            }
            Streamed::Come { id, .. }
            | Streamed::Finished { id }
            | Streamed::Credit { id, .. }
            | Streamed::Ended { id, .. } => !unheard.contains(id),
        });
        news.append(&mut out.streams);
        out.streams = news;
    }

    #[inline]
    pub fn holds_early_messages(&self) -> bool {
        self.is_early.load(Relaxed)
    }

    /// Runs [`EarlyMessages::sift`]. Call it under the engine's lock.
    #[cold]
    pub fn sift_early(&self, engine: &Engine, now: Now, out: &mut Outbox) {
        let takes_messages = |topic: &str| {
            let has_listener = self.callbacks.listeners().any_for(topic);
            has_listener || self.queues.lock().any_for(Subject::Messages, topic)
        };
        let takes_streams = |topic: &str| self.takes_streams_of(topic);
        self.is_early.store(self.early.lock().sift(engine, now.mono, out, takes_messages, takes_streams), Relaxed);
    }

    fn takes_streams_of(&self, topic: &str) -> bool {
        self.callbacks.takes_streams_of(topic) || self.queues.lock().any_for(Subject::Streams, topic)
    }

    pub fn queue_stream(&self, stream: Stream) {
        let unqueued = if self.callbacks.takes_streams_of(stream.topic()) {
            self.inbox.push_stream(stream)
        } else {
            let mut takers = Vec::new();
            // The lock is held until the queue has the stream, so that the queue cannot close in between.
            let mut queues = self.queues.lock();
            queues.give_to(Subject::Streams, stream.topic(), &mut takers);
            match takers.first() {
                Some(queue) => queue.inbox.push_stream(stream),
                None => Some(stream),
            }
        };
        if let Some(stream) = unqueued {
            // Its queue has closed just now. The peer cannot be told under the engine's lock.
            stream.silence();
        }
    }
}

/// Gives a copy to each queue, and the message itself to the last one. So the message is not dropped here, under the
/// lock, where dropping it would call the engine.
fn give<'a>(takers: impl Iterator<Item = &'a Inbox>, message: Message, push: fn(&Inbox, Message)) {
    let mut takers = takers.peekable();
    while let Some(inbox) = takers.next() {
        if takers.peek().is_none() {
            return push(inbox, message);
        }
        push(inbox, message.clone());
    }
}
