//! Drives async clients on the calling thread, so that they pay for no thread hand-off.

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::runtime::{Builder, Runtime};

use crate::workloads::{IN_FLIGHT, Result, Worker, worker};

/// A client with its own runtime. Its connections make progress only during a call.
pub struct Blocking<C> {
    client: Option<C>,
    runtime: std::sync::Arc<Runtime>,
}

impl<C> Blocking<C> {
    pub fn new(connect: impl Future<Output = Result<C>>) -> Result<Blocking<C>> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Blocking { client: Some(runtime.block_on(connect)?), runtime: runtime.into() })
    }

    pub fn run<T>(&mut self, call: impl AsyncFnOnce(&mut C) -> Result<T>) -> Result<T> {
        self.runtime.block_on(call(self.client.as_mut().expect("it is not dropped")))
    }

    /// A worker that keeps [`IN_FLIGHT`] numbered requests open.
    pub fn pipeline<F>(mut self, request: impl Fn(&C, u64) -> F + Send + 'static) -> Worker<'static>
    where
        C: Send + 'static,
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let client = self.client.take().expect("it is not dropped");
        let replies =
            stream::iter(0..).map(move |number| request(&client, number)).buffer_unordered(IN_FLIGHT as usize);
        let mut replies = Blocking { client: Some(replies), runtime: self.runtime.clone() };
        worker(move |_| {
            replies.run(async |replies| replies.take(IN_FLIGHT as usize).try_collect().await).map(|()| IN_FLIGHT)
        })
    }
}

/// Some clients spawn a task when they are dropped.
impl<C> Drop for Blocking<C> {
    fn drop(&mut self) {
        let _context = self.runtime.enter();
        self.client = None;
    }
}

/// Completes the requests, with at most `in_flight` at a time.
pub async fn complete(in_flight: usize, requests: impl Iterator<Item: Future<Output = Result<()>>>) -> Result<()> {
    stream::iter(requests).buffer_unordered(in_flight).try_collect().await
}
