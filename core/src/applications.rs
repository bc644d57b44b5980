//! Runs an [`App`] on a real node, on a dedicated thread.

mod data;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::Wake;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};

use self::data::Data;
use crate::delivery::message::Message;
use crate::node::Node;
use crate::types::Wait;
use bruit_os::random::random;
use bruit_os::{clock, spawn};
use bruit_proto::application::{App, AppNode, Letter};
use bruit_proto::config::Config;
use bruit_proto::crdt::batch::Write;
use bruit_proto::crdt::entry_view::DataEntry;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::engine::{Claim, Sending};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::message::{ALL_TOPICS, Body, Manner, ToAll};
use bruit_proto::replication::peers::Copies;
use bruit_proto::rng::Rng;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::view::{Event, View};

/// A handle to a running [`App`]. Dropping it stops the application, but not the node.
pub struct RunningApp<A: App> {
    node: Node,
    inputs: Sender<Input<A>>,
    /// The application, when it has ended.
    ended: Receiver<A>,
    handlers: Vec<u64>,
}

type Call<A> = Box<dyn FnOnce(&mut A, &mut dyn AppNode) + Send>;

enum Input<A> {
    Event(Event),
    Message(Message),
    Reply(u64, Result<Body>),
    Call(Call<A>),
    /// A collection, a log or a lock may have something to report.
    Poll,
    End,
}

/// Keeps at most one [`Input::Poll`] in the queue.
struct PollWaker<A> {
    inputs: Sender<Input<A>>,
    is_queued: AtomicBool,
}

impl<A: App> Wake for PollWaker<A> {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, SeqCst) {
            let _ = self.inputs.send(Input::Poll);
        }
    }
}

impl Node {
    /// Runs an application on this node. It receives all future events, messages, requests and queries. Returns
    /// `E_STATE` if the node has ended.
    pub fn run_app<A: App>(&self, app: A) -> Result<RunningApp<A>> {
        let (inputs, waiting) = unbounded();
        let (end, ended) = bounded(1);
        let mut running = RunningApp { node: self.clone(), inputs: inputs.clone(), ended, handlers: Vec::new() };
        // A handler fails to pass something on only after the end of the application.
        let events = inputs.clone();
        let on_event = move |event: &Event| _ = events.send(Input::Event(event.clone()));
        running.handlers.push(self.on_event(u32::MAX, Box::new(on_event))?);
        let messages = inputs.clone();
        let on_message = move |message: &Message| _ = messages.send(Input::Message(message.clone()));
        running.handlers.push(self.on_message(ALL_TOPICS, Box::new(on_message))?);
        let waker = Arc::new(PollWaker { inputs: inputs.clone(), is_queued: AtomicBool::new(false) });
        let real = RealNode {
            data: Data::new(waker.clone().into()),
            waker,
            node: self.clone(),
            name: self.name(),
            view: self.members()?,
            inputs,
            timers: SortedMap::new(),
            requests: 0,
            rng: Rng::new(u64::from_le_bytes(random()?)),
        };
        let work = move || _ = end.send(work(app, real, &waiting));
        spawn::spawn("bruit-app", work).map_err(|e| Error::io("cannot start a thread", &e))?;
        Ok(running)
    }
}

impl<A: App> RunningApp<A> {
    /// Runs `f` on the application's thread, between callbacks, and returns its result. Returns `E_STATE` if the
    /// application has panicked.
    pub fn call<T: Send + 'static>(&self, f: impl FnOnce(&mut A, &mut dyn AppNode) -> T + Send + 'static) -> Result<T> {
        let (tell, told) = bounded(1);
        let _ = self.inputs.send(Input::Call(Box::new(move |app, node| _ = tell.send(f(app, node)))));
        told.recv().map_err(|_| has_panicked())
    }

    /// Stops the application and returns it. Its unanswered requests fail with `E_NO_HANDLER`.
    pub fn end(mut self) -> Result<A> {
        self.stop();
        self.ended.recv().map_err(|_| has_panicked())
    }

    fn stop(&mut self) {
        for handler in self.handlers.drain(..) {
            // A node that has stopped has dropped it.
            let _ = self.node.unsubscribe(handler);
        }
        let _ = self.inputs.send(Input::End);
    }
}

impl<A: App> Drop for RunningApp<A> {
    fn drop(&mut self) {
        self.stop();
    }
}

fn has_panicked() -> Error {
    Error::new(Code::State, "the application has panicked and is no longer running")
}

fn work<A: App>(mut app: A, mut node: RealNode<A>, inputs: &Receiver<Input<A>>) -> A {
    app.on_start(&mut node);
    loop {
        let now = clock::mono();
        let due = node.timers.iter().min_by_key(|&(&timer, &at)| (at, timer)).map(|(&timer, &at)| (timer, at));
        let poll_in = node.data.deadline.map(|at| at.saturating_duration_since(std::time::Instant::now()));
        let patience = due.map(|(_, at)| at.since(now)).into_iter().chain(poll_in).min();
        let input = match (due, patience) {
            (Some((timer, at)), _) if at <= now => {
                node.timers.remove(&timer);
                app.on_timer(&mut node, timer);
                continue;
            }
            (_, Some(Duration::ZERO)) => Some(Input::Poll),
            (_, Some(patience)) => match inputs.recv_timeout(patience) {
                Err(RecvTimeoutError::Timeout) => continue,
                input => input.ok(),
            },
            (_, None) => inputs.recv().ok(),
        };
        match input {
            Some(Input::Event(event)) => app.on_event(&mut node, &event),
            Some(Input::Message(message)) => deliver(&mut app, &mut node, &message),
            Some(Input::Reply(number, reply)) => {
                let reply = reply.as_ref().map(Body::data).map_err(Clone::clone);
                app.on_reply(&mut node, number, reply);
            }
            Some(Input::Call(f)) => f(&mut app, &mut node),
            Some(Input::Poll) => {
                node.waker.is_queued.store(false, SeqCst);
                node.data.poll().into_iter().for_each(|notice| notice.deliver(&mut app, &mut node));
            }
            Some(Input::End) | None => return app,
        }
    }
}

fn deliver<A: App>(app: &mut A, node: &mut RealNode<A>, message: &Message) {
    let is_broadcast = matches!(message.manner(), Manner::Broadcast { .. });
    let incoming = Letter::new(message.sender(), message.topic(), message.data(), is_broadcast);
    if !message.is_request() && !message.is_query() {
        return app.on_message(node, &incoming);
    }
    // An error means that the member that asked does not wait any more.
    let _ = match app.on_request(node, &incoming) {
        Ok(data) => message.reply(&data),
        Err((code, text)) => message.fail(code, &text),
    };
}

struct RealNode<A> {
    node: Node,
    name: NodeName,
    /// The last one, for an application that outlives its node.
    view: Arc<View>,
    inputs: Sender<Input<A>>,
    timers: SortedMap<u64, Instant>,
    requests: u64,
    rng: Rng,
    data: Data,
    waker: Arc<PollWaker<A>>,
}

impl<A: App> AppNode for RealNode<A> {
    fn name(&self) -> &NodeName {
        &self.name
    }

    fn now(&self) -> Now {
        clock::now()
    }

    fn members(&mut self) -> Arc<View> {
        self.node.members().into_iter().for_each(|view| self.view = view);
        self.view.clone()
    }

    fn random(&mut self) -> u64 {
        self.rng.next_u64()
    }

    fn send(&mut self, to: &str, topic: &str, data: &[u8]) -> Result<()> {
        self.node.send(to, topic, data, Sending::Reliable, Wait::Now).map(drop)
    }

    fn broadcast(&mut self, topic: &str, data: &[u8]) -> Result<u64> {
        self.node.broadcast(topic, data, ToAll::default(), Wait::Now)
    }

    fn request(&mut self, to: &str, topic: &str, data: &[u8], timeout: Duration) -> Result<u64> {
        let (number, inputs) = (self.requests + 1, self.inputs.clone());
        let hear = move |reply| _ = inputs.send(Input::Reply(number, reply));
        self.node.request_start(to, topic, data, Some(timeout), Box::new(hear))?;
        self.requests = number;
        Ok(number)
    }

    fn set_timer(&mut self, timer: u64, after: Duration) {
        self.timers.insert(timer, clock::mono() + after);
    }

    fn stop_timer(&mut self, timer: u64) {
        self.timers.remove(&timer);
    }

    fn open_collection(&mut self, kind: Kind, name: &str) -> Result<()> {
        self.data.open_collection(&self.node, kind, name)
    }

    fn write(&mut self, collection: &str, writes: &[Write<'_>]) -> Result<u64> {
        self.data.opened.collection(collection)?.0.write_all(writes)
    }

    fn get(&mut self, collection: &str, key: &[u8]) -> Result<Option<DataEntry>> {
        self.data.opened.collection(collection)?.0.get(key)
    }

    fn list(&mut self, collection: &str, prefix: &[u8]) -> Result<Vec<DataEntry>> {
        self.data.opened.collection(collection)?.0.list(prefix)
    }

    fn open_log(&mut self, name: &str, options: Option<&Config>) -> Result<()> {
        self.data.open_log(&self.node, name, options)
    }

    fn append(&mut self, log: &str, events: &[(&str, &[u8])]) -> Result<u64> {
        self.data.opened.log(log)?.0.append_all(events)
    }

    fn wait(&mut self, name: &str, write: u64, copies: Copies, timeout: Duration) -> Result<u64> {
        self.data.wait(name, write, copies, timeout)
    }

    fn lock(&mut self, name: &str, how: Claim) -> Result<u64> {
        self.data.lock(&self.node, name, how)
    }

    fn check_lock(&mut self, lock: u64) -> Result<u64> {
        self.data.check_lock(lock)
    }

    fn unlock(&mut self, lock: u64) -> Result<()> {
        self.data.unlock(lock)
    }
}
