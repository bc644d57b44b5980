//! Consumers of a group. Their own calls take only the log's lock, so they never wait for the store or the network.

use std::sync::{Arc, Weak};

use super::{CATCH_UP_POLL, EventLog};
use crate::api::handlers::WatchHandler;
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::task::{block_on, sleep};
use crate::delivery::watch::{ReadyFn, WatchQueue};
use crate::node::Shared;
use crate::node::replicas::{Member, OpenHandle, OpenLog, check_running};
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::error::Result;
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::log::client::messages::{Reply, Request};
use bruit_proto::log::consumer_groups::{ConsumerId, ConsumerOptions, GroupCall, GroupKey, Job, JobId, JobVerdict};
use bruit_proto::log::replica::Log;
use bruit_proto::time::Instant;

/// One consumer of a group. Created by [`EventLog::consume`]. Closing or dropping it releases its unsettled jobs.
pub struct Consumer(Subscription<Jobs>, EventLog);

/// Gets each job, with the consumer to name in [`EventLog::settle`].
pub type JobHandler = Box<dyn FnMut(Job, ConsumerId) + Send>;

struct Jobs {
    node: Weak<Shared>,
    log: Arc<OpenLog>,
    id: ConsumerId,
    queue: Arc<WatchQueue>,
}

impl Jobs {
    fn close(&self) {
        if self.node.upgrade().is_some_and(|node| !node.is_forked()) {
            self.log.remove_reader(&self.queue);
            self.log.lock(|log| log.session.replica.groups.close(self.id));
            self.log.wake_worker();
        }
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.close();
    }
}

impl Source for Jobs {
    type Item = Job;

    fn queue(&self) -> &WatchQueue {
        &self.queue
    }

    fn try_next(&self) -> Result<Option<Job>> {
        while !self.queue.is_closed() {
            let (job, is_due) = self.log.lock(|log| log.session.replica.groups.take(clock::mono(), self.id));
            if is_due {
                self.log.wake_worker();
            }
            // The queue holds a note for as long as there may be more.
            if job.is_some() {
                self.queue.note_news();
                return Ok(job);
            }
            if self.queue.pop().is_none() {
                break;
            }
        }
        Ok(None)
    }
}

impl EventLog {
    /// Joins a consumer group. Each event goes to one consumer of the group, at least once. See
    /// `docs/guides/work-queues.md`.
    ///
    /// # Errors
    ///
    /// - `E_INVALID`: the name or an option is invalid.
    /// - `E_REFUSED`: this member may not read all selected topics.
    /// - `E_LIMIT`: the log has 1,024 groups.
    pub fn consume(&self, group: &str, options: ConsumerOptions) -> Result<Consumer> {
        let id = self.join(group, options)?;
        let jobs = Subscription::new(self.0.node.clone(), |ready| self.jobs(id, ready));
        self.0.log.add_reader(&jobs.source.queue);
        Ok(Consumer(jobs, self.clone()))
    }

    /// Like [`EventLog::consume`], but calls a handler with each job.
    /// [`Node::unsubscribe`](crate::runtime::Node::unsubscribe) and [`EventLog::close`] remove the handler.
    pub fn on_job(&self, group: &str, options: ConsumerOptions, mut f: JobHandler) -> Result<u64> {
        self.0.check()?;
        self.0.node.start_dispatcher()?;
        let (handler, ready) = WatchHandler::new(&self.0.node);
        let jobs = self.jobs(self.join(group, options)?, ready);
        self.register(handler, &jobs.queue.clone(), move || {
            if let Ok(Some(job)) = jobs.try_next() {
                f(job, jobs.id);
            }
        })
    }

    /// Acknowledges, retries, extends or rejects a job, from any thread. Except for [`JobVerdict::Ack`], it fails with
    /// `E_LOST` if the job has timed out or is already settled.
    pub fn settle(&self, consumer: ConsumerId, job: JobId, verdict: JobVerdict) -> Result<()> {
        // The handle may be closing, and wait for the handler that calls this.
        check_running(&self.0.node)?;
        if self.0.log.lock(|log| log.session.replica.groups.settle(clock::precise(), consumer, job, verdict))? {
            self.0.log.wake_worker();
        }
        Ok(())
    }

    /// Deletes the group with this name and topic prefix on all replicas. A later consumer starts a new group. It first
    /// waits like [`EventLog::purge`].
    ///
    /// # Errors
    ///
    /// - `E_NOT_FOUND`: there is no such group.
    /// - `E_BUSY`: the group has consumers.
    /// - `E_REFUSED`: this member may not read all of the group's topics.
    /// - `E_UNSUPPORTED`: a live replica runs release 0.1.2.
    pub fn delete_group(&self, group: &str, topic: &str) -> Result<()> {
        block_on(self.delete_group_task(group, topic))
    }

    #[doc(hidden)]
    pub async fn delete_group_task(&self, group: &str, topic: &str) -> Result<()> {
        if self.0.is_client() {
            return self.call_stores(group, topic, Request::DeleteGroup).await.map(drop);
        }
        self.call_group(group, topic, Log::delete_group).await
    }

    /// Hands the group's dead letters back to it as new jobs, and returns their number once they are stored. Other
    /// groups do not get them. It first waits like [`EventLog::purge`].
    ///
    /// Fails with `E_NOT_FOUND` if there is no group with this name and topic prefix, and with `E_REFUSED` or `E_IO`
    /// like [`EventLog::append`].
    pub fn redrive(&self, group: &str, topic: &str) -> Result<u64> {
        block_on(self.redrive_task(group, topic))
    }

    #[doc(hidden)]
    pub async fn redrive_task(&self, group: &str, topic: &str) -> Result<u64> {
        if self.0.is_client() {
            return self.call_stores(group, topic, Request::Redrive).await;
        }
        self.call_group(group, topic, Log::redrive).await
    }

    /// A redrive may take long, so the timeout applies only while no store works on the call.
    async fn call_stores(&self, group: &str, topic: &str, request: fn(GroupKey) -> Request) -> Result<u64> {
        self.0.check()?;
        self.0.log.read(|log| log.call_group(clock::mono(), group, topic))?;
        let request = request(GroupKey { name: group.into(), prefix: topic.into() });
        let call = logs::begin_call(&Member(&self.0.node), &*self.0.log, request).expect("it is a client");
        loop {
            sleep(CATCH_UP_POLL).await;
            self.0.check()?;
            let reply = self.0.log.lock(|log| {
                log.session.check_open()?;
                let since = log.log().unserved_since(&call);
                if since.is_some_and(|since| clock::mono().since(since) > log.store_timeout()) {
                    return Err(log.lacks_stores("the call may still take effect"));
                }
                Ok(log.session.replica.take_reply(&call))
            })?;
            match reply {
                Some((Reply::Count(count), _)) => return Ok(count),
                Some((reply, _)) => return Err(reply.into_error()),
                None => {}
            }
        }
    }

    async fn call_group<T>(
        &self,
        group: &str,
        topic: &str,
        poll: fn(&mut Log, Instant, &mut GroupCall) -> Result<Option<T>>,
    ) -> Result<T> {
        self.catch_up_task().await?;
        let mut call = self.0.log.read(|log| log.call_group(clock::mono(), group, topic))?;
        loop {
            self.0.check()?;
            let result = self.0.log.lock(|log| {
                log.session.check_open().and_then(|()| poll(&mut log.session.replica, clock::mono(), &mut call))
            });
            self.0.log.wake_worker();
            if let Some(result) = result.transpose() {
                return result;
            }
            sleep(CATCH_UP_POLL).await;
        }
    }

    fn join(&self, group: &str, options: ConsumerOptions) -> Result<ConsumerId> {
        self.0.check()?;
        self.0
            .log
            .lock(|log| {
                log.session.check_open().and_then(|()| log.session.replica.consume(clock::mono(), group, options))
            })
            .inspect(|_| self.0.log.wake_worker())
    }

    fn jobs(&self, id: ConsumerId, ready: ReadyFn) -> Jobs {
        Jobs {
            node: Arc::downgrade(&self.0.node),
            log: self.0.log.clone(),
            id,
            queue: Arc::new(WatchQueue::new(b"", ready)),
        }
    }
}

impl Consumer {
    /// Returns the next job, or `None` if `wait` expires. Its `ack_timeout` starts now. `E_CANCELED` once the consumer
    /// is closed.
    pub fn next(&self, wait: Wait) -> Result<Option<Job>> {
        self.0.next(wait)
    }

    /// Returns the next job without blocking. If there is none, this member asks for one.
    pub fn try_next(&self) -> Result<Option<Job>> {
        self.0.source.try_next()
    }

    /// Async form of [`Consumer::next`], for any executor. It is cancel-safe.
    pub fn next_async(&self) -> impl Future<Output = Result<Job>> + Send {
        self.0.next_async()
    }

    /// See [`EventLog::settle`].
    pub fn settle(&self, job: &Job, verdict: JobVerdict) -> Result<()> {
        self.1.settle(self.id(), job.id(), verdict)
    }

    pub fn id(&self) -> ConsumerId {
        self.0.source.id
    }

    /// Returns false while no member hands out the group's jobs, or while they wait for other replicas. A timeout then
    /// does not mean that there are none.
    pub fn has_coordinator(&self) -> bool {
        self.0.source.log.read(|log| log.groups.has_coordinator(self.id()))
    }

    /// `E_REFUSED` if the consumer was created before the stores' access rules were known, and they forbid its topics.
    pub fn check_access(&self) -> Result<()> {
        self.0.source.log.read(|log| log.check_consumer(self.id()))
    }

    /// See [`LogReader::on_ready`](super::LogReader::on_ready).
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    pub fn close(&self) {
        self.0.source.close();
        self.0.close();
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}
