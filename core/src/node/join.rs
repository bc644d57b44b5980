//! Joining and leaving a cluster, and discovering the addresses of its members.
//!
//! | file | |
//! |---|---|
//! | `seeds` | the seeds of the configuration, and the function for seeds |
//! | `search` | the search for one seed or contact, and what is kept of it |
//! | `names` | host names |
//! | `lists` | files, commands and functions that list seeds |
//! | `services` | service records in the DNS |
//! | `links` | members on the same link |

#[cfg(feature = "discovery")]
mod links;
pub(super) mod lists;
mod names;
mod search;
mod seeds;
#[cfg(feature = "discovery")]
mod services;

#[cfg(not(feature = "discovery"))]
mod left_out;
#[cfg(not(feature = "discovery"))]
use left_out as links;
#[cfg(not(feature = "discovery"))]
use left_out as services;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::*;

use crossbeam_channel::{RecvTimeoutError, bounded};

use super::{Answered, EVER, Shared, receive};
use crate::delivery::inbox::{Inbox, Item};
use crate::delivery::oneshot;
use crate::types::{NodeState, Wait};
use bruit_os::fork::forked;
use bruit_proto::config::Seed;
use bruit_proto::engine::{of_other_family, unanswered};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::outbox::Completion;
use bruit_proto::time::Duration;
pub(super) use search::Sources;
use search::{JoinSearch, Search, Wish};

/// How long `leave(Wait::Now)` tries to notify peers.
const LEAVE_TIME: Duration = Duration::from_secs(5);

/// How long `leave(Wait::Now)` waits for queue space for unsent writes and events.
const ROOM_TIME: Duration = Duration::from_secs(1);

/// How much longer than the engine `leave` waits, in case the driver thread is late for the engine's timer.
const GRACE: Duration = Duration::from_secs(1);

impl Shared {
    pub(super) async fn join(self: &Arc<Self>, contacts: &[&str], wait: Wait) -> Result<usize> {
        self.check()?;
        if self.state() != NodeState::Running {
            return Err(self.why_not());
        }
        if contacts.is_empty() {
            return Err(Error::new(Code::Invalid, "no address to join; expected host:port"));
        }
        for contact in contacts {
            if let Seed::Command(_) = Seed::parse(contact)?
                && !self.config.lock().join_commands
            {
                let text =
                    format!("{contact:?} runs a command: set join_commands = true if only you choose the contacts");
                return Err(Error::new(Code::Invalid, text));
            }
        }
        let (mut known, mut sought) = (Vec::new(), Vec::new());
        for contact in contacts {
            match seeds::literal(contact) {
                Some(addr) => known.push(vec![addr]),
                None => sought.push(*contact),
            }
        }
        let deadline = wait.deadline();
        let (tell, told) = oneshot::channel();
        let id = self.call(|live, out, now| {
            let id = live.engine.join_by_name(now, &known, sought.len(), out)?;
            if wait != Wait::Now {
                live.joins.insert(id, tell);
            }
            Ok(id)
        })??;
        let search =
            Arc::new(JoinSearch { sought: sought.len().into(), found: known.len().into(), ..JoinSearch::default() });
        for (at, contact) in sought.into_iter().enumerate() {
            let wish = Wish::Join { contact: (id, known.len() + at), all: search.clone() };
            self.seek(Search::new(self, contact, wish), contact);
        }
        if wait == Wait::Now {
            return Ok(0);
        }
        let answered = match told.receive(deadline).await {
            Ok(answered) => answered,
            Err(RecvTimeoutError::Disconnected) => return Err(self.interrupted()),
            // Some contacts may have answered while others have not yet.
            Err(RecvTimeoutError::Timeout) => match self.peek(|live| {
                live.joins.remove(&id);
                live.engine.joined(id)
            }) {
                Some(Some(Completion::Joined { answered, refused, .. })) => Answered { count: answered, refused },
                // The join has ended just now.
                Some(_) => told.try_receive().unwrap_or(Answered { count: 0, refused: None }),
                None => return Err(self.interrupted()),
            },
        };
        match answered {
            Answered { count: 0, refused: Some(text) } => Err(Error::new(Code::Refused, text)),
            Answered { count: 0, refused: None } if search.found.load(Acquire) == 0 => {
                Err(match search.sought.load(Acquire) {
                    0 => {
                        let causes = search.causes.lock().join("; ");
                        let why = if causes.is_empty() { contacts.join(", ") } else { causes };
                        Error::new(Code::Address, format!("no contact has an address: {why}"))
                    }
                    _ => {
                        let text = format!("{} did not resolve in time; the node keeps trying", contacts.join(", "));
                        Error::new(Code::Timeout, text)
                    }
                })
            }
            Answered { count: 0, refused: None } => {
                let (at, ours) = (contacts.join(", "), self.peek(|live| live.engine.address()));
                let is_other = |ours: &SocketAddr| known.iter().flatten().all(|addr| addr.is_ipv4() != ours.is_ipv4());
                let other = ours.filter(|ours| known.len() == contacts.len() && is_other(ours));
                Err(Error::new(Code::Timeout, other.map_or_else(|| unanswered(&at), |ours| of_other_family(&at, ours))))
            }
            Answered { count, .. } => Ok(count),
        }
    }

    pub(super) fn leave(self: &Arc<Self>, wait: Wait) -> Result<()> {
        self.check()?;
        let deadline = wait.deadline();
        let timeout = match wait {
            Wait::Now => LEAVE_TIME,
            Wait::For(d) => d.min(EVER),
            Wait::Forever => EVER,
        };
        // Half of the time is left for members to acknowledge them.
        let is_all = self.replicas.drain(self, if wait == Wait::Now { ROOM_TIME } else { timeout / 2 });
        self.work_while_callbacks_run();
        let (tell, told) = bounded(1);
        let begun = self.call(|live, out, now| match self.state() {
            NodeState::Left => Ok(false),
            NodeState::Leaving => {
                live.leavers.push(tell);
                Ok(true)
            }
            _ => {
                if wait != Wait::Now && self.callbacks.inside() {
                    // Such requests wait for this callback or for later ones, so waiting for their answers would be a
                    // deadlock.
                    live.engine.forgo_requests();
                    live.engine.abandon_claims(now, out);
                }
                self.replicas.hold_leave(&mut live.engine);
                live.engine.leave(now, timeout, out)?;
                self.set_state(NodeState::Leaving);
                live.leavers.push(tell);
                Ok(true)
            }
        })?;
        let begun = begun?;
        self.replicas.begin_hand_overs(self);
        self.refuse_unread_requests();
        if !begun || wait == Wait::Now {
            return Ok(());
        }
        // The engine measures the timeout, so that the node is LEFT already when the caller gets E_TIMEOUT.
        let left = receive(&told, deadline.and_then(|at| at.checked_add(GRACE)));
        if matches!(left, Ok(false) | Err(RecvTimeoutError::Timeout)) {
            self.replicas.end_hand_overs(self);
        }
        match left {
            Ok(true) if is_all => Ok(()),
            Ok(true) => Err(Error::new(
                Code::Timeout,
                "the node has left, but timed out handing over its collections and logs: other members lack the last writes and events",
            )),
            Ok(false) | Err(RecvTimeoutError::Timeout) => Err(Error::new(Code::Timeout, self.why_left_in_vain())),
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
        }
    }

    /// Refuses requests in queues that the application reads by itself, since it may have stopped reading in order to
    /// leave. Requests that a reader has taken are still answered, and so are those for handlers that the library
    /// calls.
    fn refuse_unread_requests(self: &Arc<Self>) {
        let is_unread = |item: &Item| matches!(item, Item::Message(m) if m.is_request() && m.is_the_last_copy());
        let take = |inbox: &Inbox| inbox.take_unheard(|_, item| !is_unread(item));
        let queues: Vec<_> = self.queues.lock().iter().cloned().collect();
        let mut unread: Vec<Item> = queues.iter().flat_map(|queue| take(&queue.inbox)).collect();
        if self.is_manual {
            unread.extend(take(&self.inbox));
        }
        let text = format!("{} is leaving; ask another member", self.name());
        for item in &unread {
            if let Item::Message(request) = item {
                // An error says that the requesting member is gone; nothing is left to do.
                let _ = request.fail(Code::Unreachable, &text);
            }
        }
    }

    fn why_left_in_vain(self: &Arc<Self>) -> String {
        if let Some(text) = self.replicas.lost_writes(self) {
            return text;
        }
        match self.peek(|live| live.engine.counters().leave_messages_lost) {
            None | Some(0) => {
                "the node has left, but not enough peers acknowledged it: others may consider it dead".into()
            }
            Some(lost) => {
                format!("the node has left, but {lost} messages were not acknowledged in time: they may be lost")
            }
        }
    }

    /// The error for a call whose node ended while it waited.
    pub(super) fn interrupted(&self) -> Error {
        match self.state() {
            _ if self.is_elsewhere() => forked(),
            NodeState::Failed => self.why_not(),
            NodeState::Leaving | NodeState::Left => Error::new(Code::Canceled, "the node has left during the call"),
            _ => Error::new(Code::Canceled, "the node was stopped during the call"),
        }
    }
}
