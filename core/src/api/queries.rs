//! Scatter-gather queries: one request to many members, whose answers are collected.

mod reach;

use std::future::poll_fn;
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Instant as Clock;

use super::backpressure::{await_writable, is_busy, send_blocking};
use crate::delivery::answer::{Progress, Reply};
use crate::delivery::inbox::{Bounds, Inbox, Woke};
use crate::delivery::task::timeout;
use crate::node::turn::Origin;
use crate::node::{FOREVER, Live, Node, Shared};
use crate::pending::queries::{Gatherer, Sink};
use crate::types::Wait;
use bruit_os::descriptors::{BorrowedDescriptor, RawDescriptor};
use bruit_os::fork::{Born, forked};
use bruit_os::lock::Mutex;
use bruit_proto::engine::Question;
use bruit_proto::error::{Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::message::Gathered;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;

/// An iterator over a query's answers, in arrival order. It ends at the deadline, or once every queried member has
/// answered or is gone. Dropping it cancels the query.
pub struct Query {
    id: u64,
    inbox: Option<Arc<Inbox>>,
    node: Weak<Shared>,
    heard: Mutex<Vec<NodeName>>,
    gathered: OnceLock<Gathered>,
    born: Born,
}

impl Node {
    /// Sends a scatter-gather query to all members, or to those that match. They receive it in their
    /// [`Node::on_message`] handlers, and answer with [`Message::reply`](crate::runtime::Message::reply).
    ///
    /// # Errors
    ///
    /// A failed call sends nothing.
    ///
    /// - `E_INVALID`: a name, tag or topic is invalid, or more than 8 copies were requested.
    /// - `E_TOO_BIG`: the query exceeds `max_broadcast`.
    /// - `E_LIMIT`: `max_queries` are already in flight.
    /// - `E_BUSY`: as for [`Node::broadcast`], after `wait` expires.
    pub fn query(&self, question: &Question<'_>, wait: Wait) -> Result<Query> {
        let shared = self.shared();
        shared.check()?;
        shared.check_broadcast(question.topic.len() + question.data.len())?;
        let question = bounded(question);
        self.start_query(wait, &mut |live, now, out| live.engine.query(now, &question, out))
    }

    /// Like [`Node::query`], but runs `f` as a callback for each answer and for the end. If the node stops first, `f`
    /// is dropped without that call. Returns an ID for [`Node::cancel`].
    pub fn query_start(&self, question: &Question<'_>, f: Box<dyn FnMut(Progress) + Send>) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        shared.start_dispatcher()?;
        shared.check_broadcast(question.topic.len() + question.data.len())?;
        let question = bounded(question);
        let gatherer = || Gatherer::Handler(Arc::new(Mutex::new(Some(f))));
        self.send_query(Wait::Now, gatherer, |live, now, out| live.engine.query(now, &question, out))
    }

    /// Like [`Node::start_query`], but awaits queue space instead of blocking.
    pub(super) async fn gather_task(
        &self,
        wait: Wait,
        ask: &(dyn Fn(&mut Live, Now, &mut Outbox) -> Result<u64> + Sync),
    ) -> Result<Query> {
        let (deadline, own, mut has_waited) = (wait.deadline(), self.name(), false);
        loop {
            let (mut blocked, mut has_engine) = (None, false);
            let asked = self.start_query(Wait::Now, &mut |live, now, out| {
                let id = ask(live, now, out);
                has_engine = true;
                blocked = (wait != Wait::Now && is_busy(&id)).then(|| live.pending.senders.block(&own));
                id
            });
            if has_waited && !has_engine {
                return Err(self.shared().interrupted());
            }
            let Some(rx) = blocked else { return asked };
            if !await_writable(self.shared(), rx, deadline).await? {
                return asked;
            }
            has_waited = true;
        }
    }

    /// Creates a reader for the answers to a question. `ask` passes the question to the engine.
    fn start_query(
        &self,
        wait: Wait,
        ask: &mut dyn FnMut(&mut Live, Now, &mut Outbox) -> Result<u64>,
    ) -> Result<Query> {
        // The number of answers is limited by the number of members asked, and their bytes by the credit that members
        // are given.
        let bounds = Bounds { capacity: 1, members: 0, bytes: usize::MAX };
        let (inbox, born) = (Arc::new(Inbox::new(bounds, true)), Born::default());
        let id = self.send_query(wait, || Gatherer::Reader(Sink(inbox.clone())), ask)?;
        born.here();
        let node = Arc::downgrade(self.shared());
        Ok(Query { id, inbox: Some(inbox), node, heard: Mutex::new(Vec::new()), gathered: OnceLock::new(), born })
    }

    fn send_query(
        &self,
        wait: Wait,
        gatherer: impl FnOnce() -> Gatherer,
        mut ask: impl FnMut(&mut Live, Now, &mut Outbox) -> Result<u64>,
    ) -> Result<u64> {
        let mut gatherer = Some(gatherer);
        send_blocking(self.shared(), Origin::Application, &self.name(), wait, |live, now, out| {
            let id = ask(live, now, out)?;
            if let Some(make) = gatherer.take() {
                live.pending.queries.add(id, make());
            }
            Ok(id)
        })
    }
}

fn bounded<'a>(question: &Question<'a>) -> Question<'a> {
    Question { timeout: question.timeout.map(|time| time.min(FOREVER)), ..*question }
}

impl Query {
    /// Returns the ID for [`Node::cancel`].
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the next answer or notification. Returns `None` if `wait` expires, [`Query::wakeup`] is called, a signal
    /// handler runs on this thread, or [the query has ended](Query::is_over).
    pub fn progress(&self, wait: Wait) -> Option<Progress> {
        if self.born.elsewhere() || self.gathered.get().is_some() {
            return None;
        }
        let inbox = self.inbox();
        if !matches!(inbox.wait(wait.deadline()), Woke::Items) {
            return None;
        }
        inbox.noticed();
        let progress = inbox.pop_progress();
        match &progress {
            Some(Progress::End(gathered)) => _ = self.gathered.set(*gathered),
            Some(Progress::Heard(by)) => self.heard.lock().push(by.clone()),
            Some(Progress::Answer(_)) | None => {}
        }
        if let Some(node) = self.node.upgrade() {
            node.report_consumed();
        }
        progress
    }

    /// Returns the members whose acknowledgements you have read so far.
    pub fn heard(&self) -> Vec<NodeName> {
        self.heard.lock().clone()
    }

    /// Returns the query's summary, or `None` if it is still running or the node was stopped first.
    pub fn gathered(&self) -> Option<Gathered> {
        self.gathered.get().copied()
    }

    /// Returns whether the query has ended and you have read all its results.
    pub fn is_over(&self) -> bool {
        self.gathered.get().is_some() || self.born.elsewhere() || (self.inbox().is_closed() && self.inbox().is_empty())
    }

    /// Cancels the query. You can still read the answers that have arrived.
    pub fn cancel(&self) {
        let node = if self.born.elsewhere() { None } else { self.node.upgrade() };
        if let Some(node) = node {
            let _ = node.call(|live, out, _| live.engine.cancel(self.id, out));
        }
    }

    /// Interrupts a wait on another thread.
    pub fn wakeup(&self) {
        if !self.born.elsewhere() {
            self.inbox().wakeup();
        }
    }

    /// Returns a file descriptor that is readable while results are queued, and after the query has ended. Never read
    /// or close it; it closes with the query.
    pub fn fd(&self) -> Result<RawDescriptor> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Like [`Query::fd`], but borrows the descriptor from the query, for APIs that take an `AsFd`.
    pub fn as_fd(&self) -> Result<BorrowedDescriptor<'_>> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().as_fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Like [`Reader::on_ready`](crate::runtime::Reader::on_ready).
    #[doc(hidden)]
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        if !self.born.elsewhere() {
            self.inbox().on_ready(Box::new(f));
        }
    }

    /// Awaits the next answer or notification. Returns `None` at the deadline, or if the query is over.
    pub(super) async fn await_progress(&self, deadline: Option<Clock>) -> Option<Progress> {
        let next = || match self.progress(Wait::Now) {
            None if !self.is_over() => Poll::Pending,
            progress => Poll::Ready(progress),
        };
        timeout(deadline, poll_fn(|cx| self.inbox().tasks().poll(cx, next))).await?
    }

    fn inbox(&self) -> &Inbox {
        self.inbox.as_ref().expect("taken in drop only")
    }
}

impl Iterator for Query {
    type Item = Reply;

    fn next(&mut self) -> Option<Reply> {
        while !self.is_over() {
            if let Some(Progress::Answer(reply)) = self.progress(Wait::Forever) {
                return Some(reply);
            }
        }
        None
    }
}

impl std::fmt::Debug for Query {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Query").field("id", &self.id).field("gathered", &self.gathered.get()).finish_non_exhaustive()
    }
}

impl Drop for Query {
    fn drop(&mut self) {
        if self.born.elsewhere() {
            std::mem::forget((self.inbox.take(), std::mem::take(&mut self.node)));
        } else if self.gathered.get().is_none() {
            self.cancel();
        }
    }
}
