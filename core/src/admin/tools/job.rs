//! A streamed response to a tool, with flow control.

use std::sync::Arc;
use std::time::Instant as Clock;

use serde::Serialize;

use super::callers::Caller;
use crate::admin::refusal::{error_text, send_frame};
use crate::net::driven::Driven;
use crate::net::pins::Pin;
use crate::node::Shared;
use bruit_os::lock::{Condvar, Mutex};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::outbox::Destination;
use bruit_proto::time::Duration;
use bruit_proto::wire::tools::{ITEM_MAX, Item, Tool, WINDOW};

/// The maximum size of one part of a response.
const PART: usize = 16 << 10;

/// A tool that has sent nothing for this time is gone. It sends something every two seconds.
const SILENCE: Duration = Duration::from_secs(30);

/// How soon to try again if the queue of the event loop is full.
const AGAIN: Duration = Duration::from_millis(1);

const _: () = assert!(PART as u64 <= WINDOW, "a part fits into an empty window");

/// The flow control of one response, shared by the event loop and the thread that answers.
pub(super) struct Flow {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    /// How much of the answer the tool has read.
    read: u64,
    /// When the tool last sent a frame.
    heard: Clock,
    /// The tool has ended the request.
    is_ended: bool,
    /// The tool has disconnected or timed out.
    is_gone: bool,
    /// A source has new items for the response.
    is_woken: bool,
}

impl Default for Flow {
    fn default() -> Flow {
        let state = State { read: 0, heard: Clock::now(), is_ended: false, is_gone: false, is_woken: false };
        Flow { state: Mutex::new(state), changed: Condvar::default() }
    }
}

impl Flow {
    fn change(&self, f: impl FnOnce(&mut State)) {
        f(&mut self.state.lock());
        self.changed.notify_all();
    }

    pub fn on_read(&self, upto: u64) {
        self.change(|state| (state.read, state.heard) = (state.read.max(upto), Clock::now()));
    }

    pub fn end(&self) {
        self.change(|state| state.is_ended = true);
    }

    pub fn give_up(&self) {
        self.change(|state| state.is_gone = true);
    }

    pub fn wake(&self) {
        self.change(|state| state.is_woken = true);
    }
}

pub(super) struct Job {
    pub caller: Caller,
    node: Arc<Shared>,
    to: Destination,
    id: u64,
    flow: Arc<Flow>,
    /// Items that have yet to be sent.
    waiting: Vec<u8>,
    sent: u64,
}

fn over() -> Error {
    Error::new(Code::Canceled, "the tool has disconnected")
}

impl Job {
    pub fn new(node: &Arc<Shared>, caller: Caller, to: Destination, id: u64, flow: Arc<Flow>) -> Job {
        Job { caller, node: node.clone(), to, id, flow, waiting: Vec::new(), sent: 0 }
    }

    pub fn flow(&self) -> Arc<Flow> {
        self.flow.clone()
    }

    /// Tells the tool that an answer will come, because it may take a while.
    pub fn begin(&mut self) -> Result<()> {
        self.send(&[], false)
    }

    /// Adds an item to the answer. Fails if the tool is gone.
    pub fn item(&mut self, value: &impl Serialize) -> Result<()> {
        self.item_with(value, &[])
    }

    /// Like [`Job::item`], with binary data.
    pub fn item_with(&mut self, value: &impl Serialize, data: &[u8]) -> Result<()> {
        let text = serde_json::to_string(value).expect("numbers, texts, lists and maps with texts as keys");
        if text.len() + data.len() > ITEM_MAX {
            return Err(Error::new(Code::TooBig, "a part of the answer is larger than 16 MiB"));
        }
        Item { text: &text, data }.write(&mut self.waiting);
        if self.waiting.len() >= PART { self.flush() } else { Ok(()) }
    }

    /// Adds bytes of another answer.
    pub fn pass_on(&mut self, bytes: &[u8]) -> Result<()> {
        self.waiting.extend_from_slice(bytes);
        self.flush()
    }

    /// Sends what was added so far.
    pub fn flush(&mut self) -> Result<()> {
        let waiting = std::mem::take(&mut self.waiting);
        waiting.chunks(PART).try_for_each(|part| self.send(part, false))
    }

    /// Waits until [`Job::waker`] is called or `limit` expires. Fails if the tool has ended the request or is gone.
    pub fn wait(&self, limit: Option<Duration>) -> Result<()> {
        let until = limit.and_then(|limit| Clock::now().checked_add(limit));
        let mut state = self.flow.state.lock();
        loop {
            let (now, silent) = (Clock::now(), state.heard + SILENCE);
            state.is_gone |= now >= silent;
            if state.is_ended || state.is_gone {
                return Err(over());
            }
            if std::mem::take(&mut state.is_woken) || until.is_some_and(|at| at <= now) {
                return Ok(());
            }
            self.flow.changed.wait_until(&mut state, until.map_or(silent, |at| at.min(silent)));
        }
    }

    /// Returns whether the tool has ended the request explicitly, as opposed to disconnecting.
    pub fn is_ended(&self) -> bool {
        self.flow.state.lock().is_ended
    }

    /// Returns a readiness callback that ends a [`Job::wait`].
    pub fn waker(&self) -> impl Fn() + Send + Sync + 'static {
        let flow = self.flow.clone();
        move || flow.wake()
    }

    /// Sends the rest of the response, and its error if it failed.
    pub fn end(mut self, result: Result<()>) {
        if let Err(e) = &result {
            Item { text: &error_text(e), data: &[] }.write(&mut self.waiting);
        }
        if !self.waiting.is_empty() && self.flush().is_err() {
            self.waiting.clear();
        }
        // A tool that has ended the request may still wait for the last part.
        if !self.flow.state.lock().is_gone {
            send_frame(&self.node, self.to, &Tool::Part { id: self.id, at: self.sent, is_last: true, bytes: &[] });
        }
    }

    fn send(&mut self, part: &[u8], is_last: bool) -> Result<()> {
        let mut state = self.flow.state.lock();
        while self.sent + part.len() as u64 > state.read + WINDOW && !(state.is_ended || state.is_gone) {
            let silent = state.heard + SILENCE;
            self.flow.changed.wait_until(&mut state, silent);
            state.is_gone |= Clock::now() >= state.heard + SILENCE;
        }
        if state.is_ended || state.is_gone {
            return Err(over());
        }
        drop(state);
        let tool = Tool::Part { id: self.id, at: self.sent, is_last, bytes: part };
        let mut has_waited = false;
        while !send_frame(&self.node, self.to, &tool) {
            // The event loop takes all packets at once.
            self.wait(Some(AGAIN))?;
            has_waited = true;
        }
        if has_waited {
            // That wait may have consumed a source's wake-up.
            self.flow.wake();
        }
        self.sent += part.len() as u64;
        Ok(())
    }
}

/// Protects the link to a run, and to its relay, from eviction.
pub(super) fn pin_route(node: &Arc<Shared>, to: Destination) -> [Option<Pin<'_>>; 2] {
    let relay = node.peek(|live| live.engine.relay_to(to.run?)).flatten();
    [Some(to), relay].map(|to| Some(node.io().pins.pin(to?)))
}
