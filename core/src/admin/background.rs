//! HTTP responses that may wait for the disk or the voters. Each runs on its own thread, so that the health probes
//! never wait, and arrives as one server-sent event.

use std::sync::mpsc::{TryRecvError, channel};
use std::thread::JoinHandle;

use serde_json::{Value, json};

use crate::node::Node;
use crate::node::handle::InternalHandle;
use bruit_http::server::{Answer, News, Waker};
use bruit_os::lock::Mutex;
use bruit_os::spawn;
use bruit_proto::error::{Code, Error, Result};

/// Further requests get a 503. Not derived.
const THREADS_MAX: usize = 4;

/// Dropping it waits for the threads.
#[derive(Default)]
pub(super) struct Background(Mutex<Vec<JoinHandle<()>>>);

impl Background {
    pub fn answer(
        &self,
        node: &Node,
        waker: &Waker,
        work: impl FnOnce(&Node) -> Result<Value> + Send + 'static,
    ) -> Result<Answer> {
        let mut threads = self.0.lock();
        threads.retain(|thread| !thread.is_finished());
        if threads.len() >= THREADS_MAX {
            return Err(Error::new(Code::Busy, "too many clients: try again later"));
        }
        let ((sender, result), node, waker) = (channel(), InternalHandle::new(node.shared()), waker.clone());
        let thread = spawn::spawn("bruit-page", move || {
            // An error means that the client is gone.
            let _ = sender.send(work(&node).unwrap_or_else(|e| json!({ "error": e.text })));
            drop(sender);
            waker.wake();
        });
        threads.push(thread.map_err(|e| Error::io("cannot start a thread", &e))?);
        Ok(Answer::Feed(Box::new(move || match result.try_recv() {
            Ok(value) => News::Text(format!("data: {value}\n\n")),
            Err(TryRecvError::Empty) => News::Nothing,
            Err(TryRecvError::Disconnected) => News::End,
        })))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.0.lock().drain(..).for_each(|thread| _ = thread.join());
    }
}
