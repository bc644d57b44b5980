//! Wakes the readers of what the [`Router`](crate::delivery::router::Router) has queued, and reports the runtime's own
//! events and log lines.

use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::time::Instant as Clock;

use super::Shared;
use crate::delivery::inbox::Woke;
use crate::delivery::logging::level;
use crate::net::handoff::Awaited;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::{Event, EventKind};

impl Shared {
    // --- waiting and waking ---

    /// Waits until the inbox has an item.
    pub fn wait(&self, deadline: Option<Clock>) -> Result<Woke> {
        self.readers.fetch_add(1, SeqCst);
        let look = |has_signal: bool| self.delivery.inbox.look().or(has_signal.then_some(Woke::Signal));
        let woke = self.attend(self.items(), deadline, look, || self.delivery.inbox.wait(deadline));
        self.readers.fetch_sub(1, SeqCst);
        woke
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

    /// Interrupts a wait. Async-signal-safe: it neither locks nor allocates.
    pub fn wake_reader(&self) {
        self.delivery.inbox.wakeup();
        if self.readers.load(SeqCst) > 0 {
            // One of the waiting readers may drive the sockets.
            self.io.wake_driving();
        }
    }

    pub(super) fn poke_reader(&self) {
        self.call_waiter(self.items(), || self.delivery.inbox.poke());
    }

    /// Wakes the readers of the queues that have new items. Call it without the engine's lock.
    pub(super) fn announce(self: &Arc<Self>) {
        let router = &self.delivery;
        if router.is_manual {
            self.call_readers(|| router.inbox.announce());
        } else if !router.inbox.is_empty() {
            self.post();
        }
        router.queues.announce();
    }

    /// Schedules the admission handlers, because joiners are waiting.
    pub(super) fn schedule_admission(self: &Arc<Self>) {
        if self.delivery.is_manual {
            return self.poke_reader();
        }
        self.post_now();
    }

    /// Schedules the handler of a watch.
    pub fn queue_watch(self: &Arc<Self>, handler: u64) {
        self.delivery.inbox.push_watch(handler);
        self.announce();
    }

    fn post(self: &Arc<Self>) {
        if !self.io.posted.load(Acquire) {
            self.post_now();
        }
    }

    fn post_now(self: &Arc<Self>) {
        match &self.optional.simulation {
            Some(simulation) => simulation.dispatcher.wake(),
            None => self.with_threads(|threads| threads.post(self)),
        }
    }

    /// Starts the thread that runs handlers, if the node is running and dispatch is not manual.
    pub fn start_dispatcher(self: &Arc<Self>) -> Result<()> {
        let mut ready = Ok(());
        if let Some(simulation) = &self.optional.simulation {
            ready = simulation.start_dispatcher(self);
        } else if !self.delivery.is_manual {
            self.with_threads(|threads| ready = threads.start_dispatcher());
        }
        ready.map_err(|e| Error::io("cannot start a thread", &e))
    }

    // --- informing the engine ---

    /// Reports consumed bytes to the engine once enough have accumulated, which returns credit to the senders.
    #[inline]
    pub fn report_consumed(self: &Arc<Self>) {
        if let Some(read) = self.delivery.freed.take() {
            let _ = self.call(|live, out, now| live.engine.consumed(now, &read, out));
        }
    }

    /// Tells the engine about the current validators and admission handlers. The start does that too.
    pub fn update_validation(self: &Arc<Self>) {
        let _ = self.call(|live, out, now| self.delivery.update_validation(&mut live.engine, now, out));
    }

    /// Delivers the [early](bruit_proto::engine::EarlyMessages) messages that have a subscriber now.
    pub fn on_subscribed(self: &Arc<Self>) {
        if self.delivery.holds_early_messages() {
            // An error means that the node is not running.
            let _ = self.call(|_, _, _| ());
        }
    }

    /// Asks the engine for the histories of new late listeners. The start does that too.
    pub fn begin_replays(self: &Arc<Self>) {
        let _ = self.call(|live, out, now| self.delivery.late_listeners.begin_replays(&mut live.engine, now, out));
    }

    // --- events and log lines ---

    /// Queues an event that the runtime itself reports, and wakes its readers.
    pub(super) fn emit(self: &Arc<Self>, event: &Event) {
        {
            // Under the engine's lock like all other events, so that all readers get them in the same order.
            let _live = self.live.lock();
            self.delivery.queue_event(&self.tally, event);
        }
        self.announce();
    }

    /// Reports a WARNING event and a log line about a problem that the runtime has found, not the engine.
    pub fn warn(self: &Arc<Self>, text: String) {
        self.emit(&Event::new(EventKind::Warning, self.version.load(Acquire)).text(text.as_str()));
        self.log(level::WARNING, "bruit::node", || text);
    }

    pub fn log(self: &Arc<Self>, level: i32, target: &'static str, text: impl FnOnce() -> String) {
        let is_handled = || self.delivery.logs_to_stderr && self.delivery.callbacks.wants(EventKind::Warning.bit());
        if self.delivery.log.wants(level) && !is_handled() && self.delivery.log.push(level, target, text()) {
            self.post_log();
        }
    }

    pub(super) fn post_log(self: &Arc<Self>) {
        if self.delivery.is_manual {
            self.poke_reader();
        } else {
            self.post();
        }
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
    // The line's level already marks a warning.
    let kind = if event.kind == EventKind::Warning { "" } else { event.kind.name() };
    let text = event.text.as_deref().unwrap_or("");
    match &event.member {
        Some(member) => format!("{kind} {} at {} {text}", member.name, member.address),
        None if event.kind == EventKind::Joined => format!("{kind} by {} contacts {text}", event.count),
        None => format!("{kind} {text}"),
    }
    .trim()
    .into()
}
