//! Completion callbacks: runs a [task](crate::delivery::task) in the background, and reports its result like any other
//! callback.
//!
//! Each call registers a handler that removes itself. A stopping node drops its handlers, and the drop runs the
//! callback, so it runs exactly once in either case.

use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use super::handlers::WatchHandler;
use crate::delivery::oneshot;
use crate::delivery::watch::WatchQueue;
use crate::node::{Node, Shared};
use crate::types::NodeState;
use bruit_proto::error::{Code, Error, Result};

/// How many calls may await their callbacks. Further calls fail with `E_LIMIT`. Not derived.
const COMPLETIONS_MAX: usize = 16_384;

pub type DoneFn = Box<dyn FnOnce(Result<u64>) + Send + Sync>;

/// A callback, and how many calls may await theirs if it is to be registered.
pub struct Done(DoneFn, usize);

/// A registered callback that awaits its task. Dropping it schedules the callback.
pub struct Completion {
    node: Arc<Shared>,
    result: Arc<OnceLock<Result<u64>>>,
    queue: Arc<WatchQueue>,
}

/// Runs a task's blocking steps on the node's thread for them.
pub struct Offloader(Arc<Shared>);

/// Runs the callback when its handler is dropped.
struct Callback {
    node: Arc<Shared>,
    result: Arc<OnceLock<Result<u64>>>,
    handler: OnceLock<u64>,
    done: Option<DoneFn>,
}

impl From<DoneFn> for Done {
    fn from(done: DoneFn) -> Done {
        Done(done, COMPLETIONS_MAX)
    }
}

impl Done {
    /// For a close or a leave. They have a reserve, because an overloaded host needs them most.
    pub fn of_ending(done: DoneFn) -> Done {
        Done(done, 2 * COMPLETIONS_MAX)
    }
}

impl Node {
    /// Registers a completion callback. It runs exactly once, unless this call fails.
    #[doc(hidden)]
    pub fn completion(&self, done: impl Into<Done>) -> Result<Completion> {
        Completion::new(self.shared(), done.into())
    }
}

impl Completion {
    pub(super) fn new(node: &Arc<Shared>, Done(done, limit): Done) -> Result<Completion> {
        node.check()?;
        if matches!(node.state(), NodeState::New | NodeState::Stopped | NodeState::Failed) {
            return Err(node.state_error());
        }
        node.start_dispatcher()?;
        node.delivery.tasks.start()?;
        let one_more = |count| (count < limit).then_some(count + 1);
        if node.delivery.completions.try_update(Relaxed, Relaxed, one_more).is_err() {
            let text = format!("{limit} calls already await their completion callbacks; nothing was started");
            return Err(Error::new(Code::Limit, text));
        }
        let (handler, ready) = WatchHandler::new(node);
        let (queue, result) = (Arc::new(WatchQueue::new(b"", ready)), Arc::new(OnceLock::new()));
        let callback = Arc::new(Callback {
            node: node.clone(),
            result: result.clone(),
            handler: OnceLock::new(),
            done: Some(done),
        });
        let registered = callback.clone();
        if let Ok(id) = handler.register(0, &queue, Box::new(move || registered.remove_handler())) {
            callback.handler.set(id).expect("only this call sets the ID");
        }
        // This is the last reference only if a concurrent stop has refused or dropped the handler.
        if let Some(mut unregistered) = Arc::into_inner(callback) {
            unregistered.done = None;
            return Err(node.state_error());
        }
        Ok(Completion { node: node.clone(), result, queue })
    }

    pub fn offloader(&self) -> Offloader {
        Offloader(self.node.clone())
    }

    /// Runs `task` until it first waits, and then in the background. The callback never runs inside this call.
    pub fn run(self, task: Pin<Box<dyn Future<Output = Result<u64>> + Send>>) {
        let node = self.node.clone();
        node.delivery.tasks.spawn(Box::pin(async move {
            let _ = self.result.set(task.await);
            drop(self);
        }));
    }
}

impl Offloader {
    /// Queues `call` behind the earlier ones now, and returns a task that awaits its result.
    pub fn run<T: Send + 'static, F: FnOnce() -> Result<T> + Send + 'static>(
        self,
        call: F,
    ) -> impl Future<Output = Result<T>> {
        let (tx, rx) = oneshot::channel();
        let queued = self.0.delivery.offloaded.run(move || tx.send(call()));
        async move {
            queued.map_err(|e| Error::io("cannot start a thread", &e))?;
            rx.receive(None).await.unwrap_or_else(|_| Err(Error::new(Code::Panic, "bug in bruit: the call panicked")))
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = self.result.set(Err(Error::new(Code::Panic, "bug in bruit: the call panicked")));
        }
        self.queue.note_news();
        self.queue.announce();
    }
}

impl Callback {
    fn remove_handler(&self) {
        self.node.delivery.callbacks.remove(*self.handler.get().expect("set before the task began"));
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        self.node.delivery.completions.fetch_sub(1, Relaxed);
        if let Some(done) = self.done.take() {
            done(self.result.get().cloned().unwrap_or_else(|| Err(self.node.interrupted())));
        }
    }
}
