//! The command server: serves command-line tools, which connect through the node's port.
//!
//! The engine forwards TOOL frames unparsed. Each request runs on its own thread and uses the public API, so a tool
//! cannot delay a protocol or a handler. `wire/tools.rs` defines the framing.
//!
//! This file manages those threads. `callers` authenticates and authorizes, `request` lists the requests, `job` streams
//! the responses, `relay` forwards to another member, and the other files are the handlers.

pub(super) mod answers;
mod baseline;
mod callers;
mod changes;
pub(super) mod consensus;
mod data;
mod job;
mod logs;
mod relay;
mod request;
mod stores;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::{Duration, Instant as Clock};

use self::callers::{Caller, Sessions};
use self::job::{Flow, Job};
use self::relay::Relays;
use super::refusal::refuse;
use crate::delivery::callbacks::panic_text;
use crate::delivery::logging::level;
use crate::net::driven::Driven;
use crate::node::Shared;
use crate::node::handle::InternalHandle;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::spawn;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::outbox::{Destination, ToolNews};
use bruit_proto::sorted::SortedMap;
use bruit_proto::wire::cursor::cut;
use bruit_proto::wire::tools::Tool;

pub use self::request::{ConsensusCall, KeyChange, LogCall, Request, StoresCall};
pub use super::catalog::{DataName, DataSummary, base64, with_bytes};
pub use super::health::{Check, Finding, Health};
pub use crate::files::identity::{IdentityFile, replace_private};
pub use crate::files::keyring::SavedKeys;
pub use crate::files::snapshot::{Snapshot, SnapshotWriter};
pub use crate::files::{backup, inventory};
pub use bruit_proto::hex;

/// The maximum number of concurrent requests. Further ones are refused.
const JOBS_MAX: usize = 128;

/// How many bytes of a request are logged. Its data, which may be a key, never are.
const AUDIT_MAX: usize = 512;

#[derive(Default)]
pub(super) struct CommandServer {
    work: Mutex<Work>,
    ended: Condvar,
    relays: Relays,
    sessions: Sessions,
}

#[derive(Default)]
struct Work {
    /// The node is stopping.
    is_closed: bool,
    /// The requests in progress, by the tool's run and its request ID.
    jobs: SortedMap<(RunId, u64), Arc<Flow>>,
    threads: Vec<JoinHandle<()>>,
}

impl CommandServer {
    /// Handles the input from tools that a turn has produced. The driver calls this, so it never blocks.
    pub fn on_input(self: &Arc<Self>, node: &Arc<Shared>, input: Vec<ToolNews>) {
        for input in input {
            match input {
                ToolNews::Gone(run) => {
                    node.io().pins.remove_tool(run);
                    self.end_all_of(run);
                    self.sessions.end(node, run);
                }
                ToolNews::Frame { from, is_member, body } => self.on_frame(node, from, is_member, &body),
            }
        }
    }

    /// Refuses further requests, and cancels those in progress.
    pub fn close(&self) {
        let mut work = self.work.lock();
        work.is_closed = true;
        work.jobs.values().for_each(|flow| flow.give_up());
        self.relays.close();
    }

    /// Waits for all request threads. Returns false if the deadline passes first.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut work = self.work.lock();
        // A request may itself have stopped the node.
        let own = work.threads.iter().any(spawn::is_current);
        if !self.ended.wait_for(&mut work, deadline, |work| work.jobs.len() <= usize::from(own)) {
            return false;
        }
        let threads = std::mem::take(&mut work.threads);
        drop(work);
        let others = threads.into_iter().filter(|thread| !spawn::is_current(thread));
        others.for_each(|thread| _ = spawn::join(thread));
        true
    }

    fn on_frame(self: &Arc<Self>, node: &Arc<Shared>, from: Destination, is_member: bool, body: &[u8]) {
        let (Some(run), Ok(tool)) = (from.run, Tool::read(body)) else {
            node.tally.tools_refused.fetch_add(1, Relaxed);
            return;
        };
        if !is_member {
            node.io().pins.add_tool(from);
        } else if matches!(tool, Tool::Ask { .. }) {
            node.io().pins.add_relay(from);
        }
        match tool {
            Tool::Ask { id, question, data } => {
                if let Err(e) = self.begin_answer(node, (from, is_member), (run, id), question, data) {
                    node.tally.tools_refused.fetch_add(1, Relaxed);
                    refuse(node, from, id, &e);
                }
            }
            Tool::Read { id, upto } => {
                let Some(flow) = self.job((run, id)) else { return };
                if !is_member && let Err(e) = self.sessions.recheck(node, run, upto > 0) {
                    flow.give_up();
                    return refuse(node, from, id, &e);
                }
                flow.on_read(upto);
            }
            Tool::End { id } => self.job((run, id)).into_iter().for_each(|flow| flow.end()),
            Tool::Part { id, at, is_last, bytes } => self.relays.on_part(&node.tally, run, id, (at, is_last), bytes),
        }
    }

    fn begin_answer(
        self: &Arc<Self>,
        node: &Arc<Shared>,
        (from, is_member): (Destination, bool),
        job: (RunId, u64),
        question: &str,
        data: &[u8],
    ) -> Result<()> {
        let mut work = self.work.lock();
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
        let (server, node, flow) = (self.clone(), node.clone(), Arc::<Flow>::default());
        let (question, data) = (question.to_owned(), data.to_owned());
        work.jobs.insert(job, flow.clone());
        let thread = spawn::spawn("bruit-tool", move || {
            let _pins = job::pin_route(&node, from);
            let mut answer = Job::new(&node, Caller::new(job.0, from.addr, is_member), from, job.1, flow);
            let answered = catch_unwind(AssertUnwindSafe(|| server.answer(&node, &mut answer, &question, &data)));
            let panicked =
                |panic: Box<dyn std::any::Any + Send>| Err(Error::new(Code::Panic, panic_text(&*panic).as_str()));
            answer.end(answered.unwrap_or_else(panicked));
            server.work.lock().jobs.remove(&job);
            server.ended.notify_all();
        });
        match thread {
            Ok(thread) => work.threads.push(thread),
            Err(e) => {
                work.jobs.remove(&job);
                return Err(Error::io("cannot start a thread", &e));
            }
        }
        drop(work);
        // These threads have finished, so this does not block.
        ended.into_iter().for_each(|thread| _ = spawn::join(thread));
        Ok(())
    }

    fn answer(&self, shared: &Arc<Shared>, job: &mut Job, question: &str, data: &[u8]) -> Result<()> {
        let unsupported = |e| {
            let text = format!("version {} of bruit does not support this request: {e}", env!("CARGO_PKG_VERSION"));
            Error::new(Code::Unsupported, text)
        };
        let request: Request = serde_json::from_str(question).map_err(unsupported)?;
        if let Request::Authenticate {} = request {
            return self.sessions.authenticate(shared, job, data);
        }
        let identified =
            self.sessions.identify(shared, &mut job.caller, serde_json::from_str(question).map_err(unsupported)?);
        let permitted = identified.and_then(|()| job.caller.authorize(shared, &request));
        if request.changes() {
            let verb = if permitted.is_ok() { "requests" } else { "was refused" };
            shared.log(level::INFO, "bruit::node", || {
                let request = serde_json::to_string(&request).expect("a request has only texts as keys");
                format!("{} {verb} {}", job.caller, cut(&request, AUDIT_MAX))
            });
        }
        permitted?;
        shared.tally.tools_answered.fetch_add(1, Relaxed);
        let node = InternalHandle::new(shared);
        let request = match request {
            Request::Relay { member, request } if *member == *node.name() => *request,
            request => request,
        };
        match request {
            Request::Relay { member, request } => self.relays.relay(&node, job, &member, &request, data),
            Request::Consensus { call, timeout_ms } => {
                consensus::answer(&node, job, call, Duration::from_millis(timeout_ms), data)
            }
            Request::Stores { call, timeout_ms } => stores::answer(&node, job, call, Duration::from_millis(timeout_ms)),
            Request::Baseline {} => baseline::answer(shared, job),
            Request::Identity { member } => callers::describe_identity(&node, job, &member),
            request if request.is_about_data() => data::answer(&node, &self.relays, job, request, data),
            request if request.changes() => changes::answer(&node, job, request, data),
            request => answers::answer(&node, job, request),
        }
    }

    fn job(&self, job: (RunId, u64)) -> Option<Arc<Flow>> {
        self.work.lock().jobs.get(&job).cloned()
    }

    /// Cancels the requests of a tool that has disconnected.
    fn end_all_of(&self, run: RunId) {
        let work = self.work.lock();
        work.jobs.range((run, 0)..=(run, u64::MAX)).for_each(|(_, flow)| flow.give_up());
    }
}
