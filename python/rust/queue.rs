//! A bounded queue of events, messages, byte streams, joiners, or all of these. It has one reader: a thread or an event loop.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bruit_core::error::{Code, Result};
use bruit_core::runtime::{self, Heard, Reader, Wait};
use bruit_core::view::{self, Event};
use pyo3::prelude::*;

use crate::errors::{OrRaise, error};
use crate::greenlet::Greenlet;
use crate::join::{Decision, Joiner, Joiners};
use crate::loop_waker::LoopWaker;
use crate::members::Member;
use crate::message::Message;
use crate::owner::{Access, Owned, Owner};
use crate::readiness::Readiness;
use crate::stream::Stream;
use crate::wait::{SLICE, check_may_block, deadline, left};

/// (kind, changed, view, member, before, id, count, status, text), for `bruit.events.from_raw`.
pub type Raw = (&'static str, u32, u64, Option<Member>, Option<Member>, u64, u64, i32, String);

#[pyclass(frozen, module = "bruit._native")]
pub struct Queue {
    of: Owned<Arc<Of>>,
    closed: AtomicBool,
    /// True while the thread that calls `take` is handling or fetching an item.
    busy: AtomicBool,
    signal: Arc<Readiness>,
    joiners: Arc<Joiners>,
    /// Objects queued by `post`.
    posted: Mutex<VecDeque<Py<PyAny>>>,
}

pub enum Of {
    Events(runtime::EventQueue),
    Messages(runtime::MessageQueue),
    Mixed(runtime::MixedQueue),
}

#[derive(IntoPyObject)]
pub enum Got {
    Event(Raw),
    Message(Message),
    Stream(Stream),
    Joiner(Joiner),
    Posted(Py<PyAny>),
}

impl Deref for Of {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        match self {
            Of::Events(queue) => queue,
            Of::Messages(queue) => queue,
            Of::Mixed(queue) => queue,
        }
    }
}

impl Of {
    fn try_next(&self) -> Option<Heard> {
        match self {
            Of::Events(queue) => queue.try_next().map(Heard::Event),
            Of::Messages(queue) => queue.try_next().map(Heard::Message),
            Of::Mixed(queue) => queue.try_next(),
        }
    }
}

impl Queue {
    pub fn new(of: Of, owner: &Arc<Owner>) -> Queue {
        Queue {
            of: Owned::new(Arc::new(of), owner),
            joiners: Arc::default(),
            posted: Mutex::default(),
            closed: AtomicBool::new(false),
            busy: AtomicBool::new(false),
            signal: Arc::default(),
        }
    }

    fn of(&self) -> Access<'_, Arc<Of>> {
        self.of.unchecked()
    }

    /// Changes the subscriptions of a handler queue.
    fn mixed<T>(&self, change: impl FnOnce(&runtime::MixedQueue) -> Result<T>) -> PyResult<T> {
        match &**self.of.get()? {
            Of::Mixed(queue) => change(queue).or_raise(),
            _ => Err(error(Code::Invalid, "this queue's subscriptions cannot be changed")),
        }
    }

    fn pop(&self) -> Option<Got> {
        if self.closed.load(Ordering::Acquire) {
            return None;
        }
        if let Some(joiner) = self.joiners.pop() {
            return Some(Got::Joiner(joiner));
        }
        if let Some(item) = self.pop_posted() {
            return Some(item);
        }
        let Some(heard) = self.of().try_next() else {
            // `try_next` may have consumed the wake-up for a joiner or posted object that arrived meanwhile.
            return self.joiners.pop().map(Got::Joiner).or_else(|| self.pop_posted());
        };
        match heard {
            Heard::Event(event) => Some(Got::Event(raw(event))),
            Heard::Message(message) => Some(Got::Message(Message::new(message, &self.of.owner))),
            Heard::Question(message) => Some(Got::Message(Message::to_validate(message, &self.of.owner))),
            Heard::Stream(stream) => Some(Got::Stream(Stream::new(stream, &self.of.owner))),
        }
    }

    fn pop_posted(&self) -> Option<Got> {
        self.posted.lock().expect("no thread panics under this lock").pop_front().map(Got::Posted)
    }

    fn is_over(&self) -> bool {
        self.closed.load(Ordering::Acquire) || self.of().is_closed()
    }

    /// Sets the signal whenever the queue is readable, from now on.
    fn connect_signal(&self) {
        let signal = self.signal.clone();
        self.of().on_ready(move || signal.set());
        if self.is_over() || !self.of().is_empty() {
            self.signal.set();
        }
    }

    /// A callback for joiners. It puts a joiner into this queue, and waits until the reader has decided.
    pub fn on_join(&self) -> PyResult<impl Fn(&view::Member) -> Decision + Send + Sync + 'static> {
        self.of.owner.check()?;
        let (of, joiners, signal) = (Arc::downgrade(self.of.constant()), self.joiners.clone(), self.signal.clone());
        Ok(move |member: &view::Member| {
            joiners.ask(member, || {
                of.upgrade().iter().for_each(|of| of.wakeup());
                signal.set();
            })
        })
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        if !self.of.owner.is_forked() {
            self.joiners.close();
        }
    }
}

pub fn raw(event: Event) -> Raw {
    let member = |m: Option<Arc<view::Member>>| m.map(Member::new);
    let text = event.text.as_deref().unwrap_or_default().to_owned();
    let Event { kind, changed, view, id, count, status, .. } = event;
    (kind.name(), changed, view, member(event.member), member(event.before), id, count, status, text)
}

#[pymethods]
impl Queue {
    /// Returns the next item, or None if there is none yet.
    fn try_next(&self) -> PyResult<Option<Got>> {
        self.of.owner.check()?;
        Ok(self.pop().or_else(|| {
            self.signal.event_loop.rearm();
            self.pop()
        }))
    }

    /// Signals `token` on `waker` when an item arrives after `try_next` found none, or when the queue ends.
    fn set_waker(&self, py: Python<'_>, waker: &Bound<'_, LoopWaker>, token: u64) -> PyResult<()> {
        self.of.owner.check_loop(waker.get())?;
        let waker = waker.get();
        py.detach(|| {
            self.signal.event_loop.set(waker, token);
            self.connect_signal();
        });
        Ok(())
    }

    /// Returns the next item, or None after `timeout` seconds (None waits forever) or when the queue has ended.
    fn next(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<Got>> {
        let _access = self.of.get()?;
        let until = deadline(timeout)?;
        loop {
            let over = self.is_over();
            let got = self.pop();
            let left = left(until);
            if got.is_some() || over || left.is_zero() {
                return Ok(got);
            }
            check_may_block()?;
            if let Some(greenlet) = Greenlet::current(py)? {
                self.connect_signal();
                self.signal.park(&greenlet, left)?;
            } else {
                py.detach(|| self.of().wait(Wait::For(left.min(SLICE))));
            }
            py.check_signals()?;
            self.of.owner.check()?;
        }
    }

    /// Like `next`, but has no timeout and does not check for signals. Call it on a dedicated thread.
    fn take(&self, py: Python<'_>) -> PyResult<Option<Got>> {
        self.of.owner.check()?;
        loop {
            self.busy.store(true, Ordering::SeqCst);
            let over = self.is_over();
            let got = self.pop();
            if got.is_some() || over {
                return Ok(got);
            }
            self.busy.store(false, Ordering::SeqCst);
            py.detach(|| self.of().wait(Wait::Forever));
        }
    }

    /// Queues an object for the reader, ahead of all other items.
    fn post(&self, item: Py<PyAny>) -> PyResult<()> {
        self.of.owner.check()?;
        if !self.is_over() {
            self.posted.lock().expect("no thread panics under this lock").push_back(item);
            self.of().wakeup();
            self.signal.set();
        }
        Ok(())
    }

    /// Subscribes a handler queue to a topic. Each call needs a matching `ignore`.
    fn listen(&self, topic: &str) -> PyResult<()> {
        self.mixed(|queue| queue.listen(topic))
    }

    /// Allocates a listener ID for `listen_with_history`.
    fn late_listener(&self) -> PyResult<u64> {
        self.mixed(|queue| Ok(queue.late_listener()))
    }

    /// Like `listen`, and replays the topic's history for that listener.
    fn listen_with_history(&self, py: Python<'_>, topic: &str, listener: u64) -> PyResult<()> {
        self.mixed(|queue| py.detach(|| queue.listen_with_history(topic, listener)))
    }

    fn ignore(&self, topic: &str) -> PyResult<()> {
        self.mixed(|queue| {
            queue.ignore(topic);
            Ok(())
        })
    }

    /// Like `listen`, for incoming byte streams.
    fn listen_to_streams(&self, topic: &str) -> PyResult<()> {
        self.mixed(|queue| queue.listen_to_streams(topic))
    }

    fn ignore_streams(&self, topic: &str) -> PyResult<()> {
        self.mixed(|queue| {
            queue.ignore_streams(topic);
            Ok(())
        })
    }

    /// Like `listen`, for other members' broadcasts before this node forwards them.
    fn validate(&self, py: Python<'_>, topic: &str) -> PyResult<()> {
        self.mixed(|queue| py.detach(|| queue.validate(topic)))
    }

    fn stop_validating(&self, py: Python<'_>, topic: &str) -> PyResult<()> {
        self.mixed(|queue| {
            py.detach(|| queue.stop_validating(topic));
            Ok(())
        })
    }

    /// Closes the queue, discards its items and wakes its reader.
    fn close(&self, py: Python<'_>) {
        self.closed.store(true, Ordering::Release);
        self.joiners.close();
        if !self.of.owner.is_forked() {
            py.detach(|| self.of().close());
        }
    }

    /// True if the queue is closed or the node has stopped. Items queued before a stop remain readable.
    #[getter]
    fn ended(&self) -> PyResult<bool> {
        self.of.owner.check()?;
        Ok(self.is_over())
    }

    /// The number of queued items.
    #[getter]
    fn waiting(&self) -> PyResult<usize> {
        self.of.owner.check()?;
        Ok(self.of().len())
    }

    /// True while the thread that calls `take` is still handling its item.
    #[getter]
    fn is_busy(&self) -> bool {
        self.busy.load(Ordering::SeqCst)
    }

    /// The number of items dropped so far because the queue was full.
    #[getter]
    fn lost(&self) -> PyResult<u64> {
        self.of.owner.check()?;
        Ok(self.of().lost())
    }
}
