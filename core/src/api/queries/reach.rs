//! Acknowledged broadcasts: counts the members that delivered a message to their applications.

use crate::delivery::task::block_on;
use crate::node::{FOREVER, Node};
use crate::types::{Reach, Wait};
use bruit_os::clock;
use bruit_proto::engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::{Body, ToAll};
use bruit_proto::time::Duration;

/// How much longer than the engine the caller waits, in case the driver thread is late for the engine's timer.
const GRACE: Duration = Duration::from_secs(1);

impl Node {
    /// Like [`Node::broadcast`], but waits until every live member has delivered the message to its application or is
    /// gone. When `wait` expires, it returns the count so far; uncounted members may still have the message. With
    /// [`Wait::Now`] it does not wait.
    ///
    /// A member that has no handler for the topic, or rejects the message ([`Node::on_validate`]), is neither awaited
    /// nor counted. Members whose version lacks receipts get the message, but are not counted.
    ///
    /// # Errors
    ///
    /// Nothing is sent after any error but `E_CANCELED`.
    ///
    /// - `E_TOO_BIG`, `E_BUSY`: as for [`Node::broadcast`].
    /// - `E_LIMIT`: `max_queries` queries and calls like this are already in flight.
    /// - `E_STATE`: the node is not a member, or has `membership = partial` and does not know all members.
    /// - `E_CANCELED`: the message was sent, but the node left or was stopped during the wait.
    pub fn broadcast_wait(&self, topic: &str, data: &[u8], how: ToAll, wait: Wait) -> Result<Reach> {
        block_on(self.count_receipts(&Body::new(topic, data)?, how, wait))
    }

    /// Like [`Node::broadcast_wait`], with the exclusions of [`Node::broadcast_except`]. Excluded members are neither
    /// awaited nor counted.
    pub fn broadcast_except_wait(
        &self,
        topic: &str,
        data: &[u8],
        how: ToAll,
        except: &[&str],
        wait: Wait,
    ) -> Result<Reach> {
        block_on(self.broadcast_task(topic, data, how, except, wait))
    }

    #[doc(hidden)]
    pub async fn broadcast_task(
        &self,
        topic: &str,
        data: &[u8],
        how: ToAll,
        except: &[&str],
        wait: Wait,
    ) -> Result<Reach> {
        let body = engine::except(&Body::new(topic, data)?, except)?;
        self.count_receipts(&body, how, wait).await
    }

    async fn count_receipts(&self, body: &Body, how: ToAll, wait: Wait) -> Result<Reach> {
        let deadline = wait.deadline();
        let left = || deadline.map_or(FOREVER, |at| clock::until(at).min(FOREVER));
        let receipts =
            self.gather_task(wait, &|live, now, out| live.engine.broadcast_wait(now, body, how, left(), out)).await?;
        let until = deadline.and_then(|at| at.checked_add(GRACE));
        while wait != Wait::Now && receipts.await_progress(until).await.is_some() {}
        let gave_up = receipts.gathered().is_none();
        if gave_up {
            receipts.cancel();
            receipts.progress(Wait::Now);
        }
        let gathered = receipts.gathered().ok_or_else(|| self.shared().interrupted())?;
        let reach = Reach { listed: gathered.asked, reached: gathered.heard };
        if gathered.why == Some(Code::Canceled) && !gave_up {
            let Reach { listed, reached } = reach;
            let text =
                format!("the node left while it waited; {reached} of {listed} members had the broadcast by then");
            return Err(Error::new(Code::Canceled, text));
        }
        Ok(reach)
    }
}
