//! Broadcasts with a receipt: how many members have passed the message to their applications.

use std::sync::Arc;
use std::time::Instant as Clock;

use crate::node::{EVER, Node, Shared};
use crate::types::{Reach, Wait};
use bruit_proto::engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::{Body, ToAll};
use bruit_proto::time::Duration;

/// How much longer than the engine the caller waits, in case the driver thread is late for the engine's timer.
const GRACE: Duration = Duration::from_secs(1);

impl Node {
    /// Broadcasts as [`Node::broadcast`] does, and waits until every member that is listed as live has passed the
    /// message to its application, or is gone. After `wait` it returns what is known by then: a member that is not
    /// counted may have the message all the same. With [`Wait::Now`] the call does not wait.
    ///
    /// The call neither waits for a member nor counts it if the member has no handler for the topic, or if its
    /// application rejects the message ([`Node::on_validate`]). Members whose version has no receipts get the message,
    /// but are not counted.
    ///
    /// Errors, after which nothing is sent: `E_TOO_BIG`; `E_BUSY`, as from [`Node::broadcast`]; `E_LIMIT`, if
    /// `max_queries` calls and queries are waiting for members already; `E_STATE`, if the node is not a member, or has
    /// `membership = partial` and does not know all members. `E_CANCELED`: the node left or was stopped during the
    /// wait; the message was sent.
    pub fn broadcast_wait(&self, topic: &str, data: &[u8], how: ToAll, wait: Wait) -> Result<Reach> {
        self.shared().broadcast_wait(&Body::new(topic, data)?, how, wait)
    }

    /// The same for [`Node::broadcast_except`]. The call neither counts the excluded members nor waits for them.
    pub fn broadcast_except_wait(
        &self,
        topic: &str,
        data: &[u8],
        how: ToAll,
        except: &[&str],
        wait: Wait,
    ) -> Result<Reach> {
        self.shared().broadcast_wait(&engine::except(&Body::new(topic, data)?, except)?, how, wait)
    }
}

impl Shared {
    fn broadcast_wait(self: &Arc<Self>, body: &Body, how: ToAll, wait: Wait) -> Result<Reach> {
        let deadline = wait.deadline();
        let left = || deadline.map_or(EVER, |at| at.saturating_duration_since(Clock::now()).min(EVER));
        let receipts =
            self.gather_from(wait, |live, now, out| live.engine.broadcast_wait(now, body, how, left(), out))?;
        let until = deadline.and_then(|at| at.checked_add(GRACE));
        // A signal handler that runs on this thread ends one call of `progress`, but not the wait.
        while wait != Wait::Now && !receipts.is_over() && until.is_none_or(|at| Clock::now() < at) {
            receipts.progress(until.map_or(Wait::Forever, |at| Wait::For(at.saturating_duration_since(Clock::now()))));
        }
        let gave_up = receipts.gathered().is_none();
        if gave_up {
            receipts.cancel();
            receipts.progress(Wait::Now);
        }
        let gathered = receipts.gathered().ok_or_else(|| self.interrupted())?;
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
