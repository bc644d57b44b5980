//! Queries: one question to all members, or to some, whose answers are collected.

mod reach;

use std::sync::{Arc, OnceLock, Weak};

use super::turn::Who;
use super::{EVER, Live, Node, Shared, Wake};
use crate::delivery::answer::{Progress, QueryHandler, Reply};
use crate::delivery::callbacks::Pass;
use crate::delivery::inbox::{Bounds, Inbox, Woke};
use crate::types::Wait;
use bruit_os::fork::{Born, forked};
use bruit_os::lock::Mutex;
use bruit_proto::engine::Question;
use bruit_proto::error::{Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::message::{Answer, Gathered};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;

/// The answers to a query: an iterator that returns them in the order of arrival. It ends at the deadline, or when
/// every member that was asked has answered or is gone. Dropping it cancels the query.
/// answered or are gone, or at the deadline. Dropping it gives the question up.
pub struct Query {
    id: u64,
    inbox: Option<Arc<Inbox>>,
    node: Weak<Shared>,
    heard: Mutex<Vec<NodeName>>,
    gathered: OnceLock<Gathered>,
    born: Born,
}

/// Who gets the answers.
pub(super) enum Gatherer {
    Reader(Sink),
    Handler(Arc<QueryHandler>),
}

/// The node's end of a reader's queue. Dropping it closes the queue.
pub(super) struct Sink(Arc<Inbox>);

impl Drop for Sink {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Node {
    /// Asks all members, or those that match. The question goes to the handlers that members registered with
    /// [`Node::on_message`], and [`Message::reply`](crate::runtime::Message::reply) answers it.
    ///
    /// Errors, after which nothing is sent: `E_INVALID` for an invalid name, tag or topic, and for more than 8 copies;
    /// `E_TOO_BIG` above `max_broadcast`; `E_LIMIT` if `max_queries` are collecting answers already; `E_BUSY` as from
    /// [`Node::broadcast`], also after `wait`.
    pub fn query(&self, question: &Question<'_>, wait: Wait) -> Result<Query> {
        let shared = self.shared();
        shared.check()?;
        shared.check_broadcast(question.topic.len() + question.data.len())?;
        shared.query(question, wait)
    }

    /// The same without an iterator: `f` is called with each answer, and with the end, as a callback. If the node stops
    /// first, `f` is dropped without a call. The returned number is for [`Node::cancel`].
    pub fn query_start(&self, question: &Question<'_>, f: Box<dyn FnMut(Progress) + Send>) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        shared.ready_to_call()?;
        shared.check_broadcast(question.topic.len() + question.data.len())?;
        let question = bounded(question);
        let gatherer = || Gatherer::Handler(Arc::new(Mutex::new(Some(f))));
        shared.ask_many(Wait::Now, gatherer, |live, now, out| live.engine.query(now, &question, out))
    }
}

impl Shared {
    pub(super) fn query(self: &Arc<Self>, question: &Question<'_>, wait: Wait) -> Result<Query> {
        let question = bounded(question);
        self.gather_from(wait, |live, now, out| live.engine.query(now, &question, out))
    }

    /// Creates a reader for the answers to a question. `ask` passes the question to the engine.
    pub(super) fn gather_from(
        self: &Arc<Self>,
        wait: Wait,
        ask: impl FnMut(&mut Live, Now, &mut Outbox) -> Result<u64>,
    ) -> Result<Query> {
        // The number of answers is limited by the number of members asked, and their bytes by the credit that members
        // are given.
        let bounds = Bounds { capacity: 1, members: 0, bytes: usize::MAX };
        let (inbox, born) = (Arc::new(Inbox::new(bounds, true)), Born::default());
        let id = self.ask_many(wait, || Gatherer::Reader(Sink(inbox.clone())), ask)?;
        born.here();
        let node = Arc::downgrade(self);
        Ok(Query { id, inbox: Some(inbox), node, heard: Mutex::new(Vec::new()), gathered: OnceLock::new(), born })
    }

    fn ask_many(
        self: &Arc<Self>,
        wait: Wait,
        gatherer: impl FnOnce() -> Gatherer,
        mut ask: impl FnMut(&mut Live, Now, &mut Outbox) -> Result<u64>,
    ) -> Result<u64> {
        let mut gatherer = Some(gatherer);
        self.send_patiently(Who::Application, &self.name(), wait, |live, now, out| {
            let id = ask(live, now, out)?;
            live.gatherers.extend(gatherer.take().map(|make| (id, make())));
            Ok(id)
        })
    }

    /// Called under the lock. True: something was queued for handlers.
    pub(super) fn gather(self: &Arc<Self>, live: &mut Live, id: u64, what: QueryNews, wakes: &mut Vec<Wake>) -> bool {
        let progress = match what {
            QueryNews::Answer(answer) => Progress::Answer(Reply::new(answer, self.host())),
            QueryNews::Heard(by) => Progress::Heard(by),
            QueryNews::End(gathered) => Progress::End(gathered),
        };
        let is_over = matches!(progress, Progress::End(_));
        match live.gatherers.get(&id) {
            None => false,
            Some(Gatherer::Reader(Sink(inbox))) => {
                inbox.push_progress(None, progress);
                wakes.push(Wake::Reader(inbox.clone()));
                if is_over {
                    // The queue is closed after the lock.
                    wakes.extend(live.gatherers.remove(&id).map(Wake::Gathered));
                }
                false
            }
            Some(Gatherer::Handler(f)) => {
                self.inbox.push_progress(Some(f.clone()), progress);
                if is_over {
                    live.gatherers.remove(&id);
                }
                true
            }
        }
    }

    /// Called on the thread that runs callbacks.
    pub(super) fn run_progress(self: &Arc<Self>, pass: &Pass<'_>, f: &Arc<QueryHandler>, progress: Progress) {
        let is_over = matches!(progress, Progress::End(_));
        pass.progress(f, progress, is_over)
            .into_iter()
            .for_each(|text| self.handler_panicked("answers to a query", &text));
    }
}

fn bounded<'a>(question: &Question<'a>) -> Question<'a> {
    Question { timeout: question.timeout.map(|time| time.min(EVER)), ..*question }
}

/// What the engine reports about a query.
pub(super) enum QueryNews {
    Answer(Answer),
    Heard(NodeName),
    End(Gathered),
}

impl Query {
    /// The number for [`Node::cancel`].
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The next answer or news. `None` at the end of `wait`, after [`Query::wakeup`], if a signal handler has run on
    /// this thread, and if [the query has ended](Query::is_over).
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

    /// Members that confirmed that they have the question, as far as the caller has read the news.
    pub fn heard(&self) -> Vec<NodeName> {
        self.heard.lock().clone()
    }

    /// How the query ended. `None` as long as it has not ended, and if the node was stopped first.
    pub fn gathered(&self) -> Option<Gathered> {
        self.gathered.get().copied()
    }

    /// True if the query has ended and the caller has read everything.
    pub fn is_over(&self) -> bool {
        self.gathered.get().is_some() || self.born.elsewhere() || (self.inbox().is_closed() && self.inbox().is_empty())
    }

    /// Ends the query. The answers that have arrived can still be read.
    pub fn cancel(&self) {
        let node = if self.born.elsewhere() { None } else { self.node.upgrade() };
        if let Some(node) = node {
            let _ = node.call(|live, out, _| live.engine.cancel(self.id, out));
        }
    }

    /// Ends a wait in another thread.
    pub fn wakeup(&self) {
        if !self.born.elsewhere() {
            self.inbox().wakeup();
        }
    }

    /// A descriptor that is readable while something waits to be read, and after the query has ended. Never read or
    /// close it; it closes with the query.
    pub fn fd(&self) -> Result<std::os::fd::RawFd> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().fd().map_err(|e| Error::io("cannot make an event descriptor", &e))
    }

    /// [`Query::fd`] as a descriptor that cannot outlive the query, for everything that takes an `AsFd`.
    pub fn as_fd(&self) -> Result<std::os::fd::BorrowedFd<'_>> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().as_fd().map_err(|e| Error::io("cannot make an event descriptor", &e))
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
