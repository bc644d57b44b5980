//! Serves command-line tools, which connect through the node's port.
//!
//! The engine forwards TOOL frames unparsed. Each request runs on its own thread and uses the public API, so a tool
//! cannot delay a protocol or a handler. `wire/tools.rs` defines the framing.
//!
//! This file manages those threads and authorizes requests. `request` lists the requests, `job` streams the responses,
//! `relay` forwards to another member, and the other files are the handlers.

mod answers;
mod changes;
mod data;
mod job;
mod relay;
mod request;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use self::job::{Flow, Job, error_text};
use self::relay::Relayed;
pub use self::request::{KeyChange, Request};
use super::{Handle, Node, Shared};
use crate::delivery::callbacks::panic_text;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::spawn;
use bruit_proto::config::{Plaintext, Tools as Allowed};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::outbox::{Destination, ToolNews};
use bruit_proto::wire::tools::{Item, Tool};

/// How many questions a node answers at a time. Further ones are refused.
const JOBS_MAX: usize = 32;

/// The questions that are being answered, and those that this node asks others for a tool.
#[derive(Default)]
pub(super) struct Tools {
    work: Mutex<Work>,
    ended: Condvar,
}

#[derive(Default)]
struct Work {
    /// The node is stopping.
    is_closed: bool,
    /// By the run that has asked, and its number for the question.
    jobs: BTreeMap<(RunId, u64), Arc<Flow>>,
    threads: Vec<JoinHandle<()>>,
    relayed: BTreeMap<u64, Arc<Relayed>>,
    last_relayed: u64,
}

/// The calls of applications, for a thread that must not keep the node running.
struct Calls(Option<Node>);

impl Calls {
    fn new(node: &Arc<Shared>) -> Calls {
        Calls(Some(Node(Arc::new(Handle(Some(node.clone()))))))
    }
}

impl std::ops::Deref for Calls {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.0.as_ref().expect("taken in drop only")
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        // Only the application's own handles stop the node when they are dropped.
        if let Some(mut handle) = self.0.take().and_then(|Node(handle)| Arc::into_inner(handle)) {
            handle.0 = None;
        }
    }
}

impl Shared {
    /// What came from tools in a turn of the engine. Called after the engine's lock.
    #[cold]
    pub(super) fn on_tools(self: &Arc<Self>, news: Vec<ToolNews>) {
        for news in news {
            match news {
                ToolNews::Gone(run) => self.tools.end_all_of(run),
                ToolNews::Frame { from, body } => self.on_tool(from, &body),
            }
        }
    }

    fn on_tool(self: &Arc<Self>, from: Destination, body: &[u8]) {
        let (Some(run), Ok(tool)) = (from.run, Tool::read(body)) else {
            self.tally.tools_refused.fetch_add(1, Relaxed);
            return;
        };
        match tool {
            Tool::Ask { id, question, data } => {
                if let Err(e) = self.begin_answer(from, (run, id), question, data) {
                    self.tally.tools_refused.fetch_add(1, Relaxed);
                    self.refuse_tool(from, id, &e);
                }
            }
            Tool::Read { id, upto } => {
                self.tools.job((run, id)).into_iter().for_each(|flow| flow.on_read(upto));
            }
            Tool::End { id } => self.tools.job((run, id)).into_iter().for_each(|flow| flow.end()),
            Tool::Part { id, at, is_last, bytes } => self.on_relayed_part(run, id, (at, is_last), bytes),
        }
    }

    /// Answers at once, because this thread must not wait. The answer may be lost if too much is on its way.
    fn refuse_tool(self: &Arc<Self>, to: Destination, id: u64, e: &Error) {
        let mut bytes = Vec::new();
        Item { text: &error_text(e), data: &[] }.write(&mut bytes);
        self.send_part(to, &Tool::Part { id, at: 0, is_last: true, bytes: &bytes });
    }

    fn begin_answer(self: &Arc<Self>, from: Destination, job: (RunId, u64), question: &str, data: &[u8]) -> Result<()> {
        let mut work = self.tools.work.lock();
        if work.is_closed {
            return Err(Error::new(Code::Canceled, "the node is stopping"));
        }
        if work.jobs.len() >= JOBS_MAX {
            let text = format!("the node is already serving {JOBS_MAX} tool requests: end one, or try again");
            return Err(Error::new(Code::Limit, text));
        }
        if work.jobs.contains_key(&job) {
            return Err(Error::new(Code::Invalid, "a request with this ID is already in progress"));
        }
        let threads = std::mem::take(&mut work.threads).into_iter();
        let (ended, running): (Vec<_>, Vec<_>) = threads.partition(JoinHandle::is_finished);
        work.threads = running;
        let (node, flow) = (self.clone(), Arc::<Flow>::default());
        let (question, data) = (question.to_owned(), data.to_owned());
        work.jobs.insert(job, flow.clone());
        let thread = spawn::spawn("bruit-tool", move || {
            let mut answer = Job::new(&node, from, job.1, flow);
            let answered = catch_unwind(AssertUnwindSafe(|| node.answer_tool(&mut answer, from, &question, &data)));
            let panicked =
                |panic: Box<dyn std::any::Any + Send>| Err(Error::new(Code::Panic, panic_text(&*panic).as_str()));
            answer.end(answered.unwrap_or_else(panicked));
            node.tools.work.lock().jobs.remove(&job);
            node.tools.ended.notify_all();
        });
        match thread {
            Ok(thread) => work.threads.push(thread),
            Err(e) => {
                work.jobs.remove(&job);
                return Err(Error::io("cannot start a thread", &e));
            }
        }
        drop(work);
        // They have nothing left to do.
        ended.into_iter().for_each(|thread| _ = thread.join());
        Ok(())
    }

    fn answer_tool(self: &Arc<Self>, job: &mut Job, from: Destination, question: &str, data: &[u8]) -> Result<()> {
        let request: Request = serde_json::from_str(question).map_err(|e| {
            let text = format!("version {} of bruit does not support this request: {e}", env!("CARGO_PKG_VERSION"));
            Error::new(Code::Unsupported, text)
        })?;
        self.may_ask(from, &request)?;
        self.tally.tools_answered.fetch_add(1, Relaxed);
        let node = Calls::new(self);
        let request = match request {
            Request::Relay { member, request } if *member == *self.name() => *request,
            request => request,
        };
        match request {
            Request::Relay { member, request } => self.relay(job, &member, &request, data),
            request if request.is_about_data() => data::answer(&node, job, request, data),
            request if request.changes() => changes::answer(&node, job, request, data),
            request => answers::answer(&node, job, request),
        }
    }

    /// Who has the key could join, and do all of this as a member. Without a key, only this machine is trusted. So it is if
    /// this node has an identity, because nobody else may speak as this member then.
    fn may_ask(self: &Arc<Self>, from: Destination, request: &Request) -> Result<()> {
        let (allowed, has_identity) = {
            let config = self.config.lock();
            (config.tools, !config.identity.is_empty())
        };
        let refused = |text: &str| Err(Error::new(Code::Refused, format!("{}: {text}", self.name())));
        match allowed {
            Allowed::None => return refused("the program does not answer tools (tools = none)"),
            _ if !request.changes() => return Ok(()),
            Allowed::Read => return refused("tools have read-only access (tools = read)"),
            Allowed::All => {}
        }
        if from.addr.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        let is_open = self.peek(|live| {
            let envelope = live.sockets.envelope();
            let keyring = envelope.keyring();
            keyring.keys.is_empty() || keyring.plaintext != Plaintext::Refused
        });
        if is_open.unwrap_or(true) {
            return refused("members accept plaintext, so only tools on the same machine may make changes");
        }
        // A member passes on what it could write itself.
        let is_member = || from.run.and_then(|run| self.peek(|live| live.engine.name_of(run))?).is_some();
        if has_identity && !(request.is_about_data() && is_member()) {
            return refused("the member has an identity, so only tools on the same machine may act in its name");
        }
        Ok(())
    }

    /// Called when the node ends. Returns whether all threads have ended before the deadline.
    pub(super) fn tools_are_done(&self, deadline: Option<Clock>) -> bool {
        let mut work = self.tools.work.lock();
        // A question may have stopped the node.
        let own = work.threads.iter().any(spawn::is_current);
        while work.jobs.len() > usize::from(own) {
            match deadline {
                None => self.tools.ended.wait(&mut work),
                Some(at) => {
                    if self.tools.ended.wait_until(&mut work, at).timed_out() {
                        return work.jobs.len() <= usize::from(own);
                    }
                }
            }
        }
        let threads = std::mem::take(&mut work.threads);
        drop(work);
        let others = threads.into_iter().filter(|thread| !spawn::is_current(thread));
        others.for_each(|thread| _ = thread.join());
        true
    }
}

impl Tools {
    fn job(&self, job: (RunId, u64)) -> Option<Arc<Flow>> {
        self.work.lock().jobs.get(&job).cloned()
    }

    /// The tool has gone without a word.
    fn end_all_of(&self, run: RunId) {
        let work = self.work.lock();
        work.jobs.range((run, 0)..=(run, u64::MAX)).for_each(|(_, flow)| flow.give_up());
    }

    /// No further question is answered, and those under way end.
    pub fn close(&self) {
        let mut work = self.work.lock();
        work.is_closed = true;
        work.jobs.values().for_each(|flow| flow.give_up());
        work.relayed.values().for_each(|relayed| relayed.give_up());
    }
}
