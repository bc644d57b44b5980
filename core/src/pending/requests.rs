//! Requests that await their reply.

use super::Wake;
use crate::delivery::inbox::Inbox;
use crate::delivery::message::AnswerFn;
use crate::delivery::oneshot;
use bruit_os::spawn;
use bruit_proto::error::Result;
use bruit_proto::message::Body;
use bruit_proto::sorted::SortedMap;

/// The recipient of a reply.
pub(crate) enum Requester {
    Thread(spawn::Id, oneshot::Sender<Result<Body>>),
    Task(oneshot::Sender<Result<Body>>),
    Handler(AnswerFn),
}

#[derive(Default)]
pub(crate) struct Requests(SortedMap<u64, Requester>);

impl Requests {
    pub fn add(&mut self, id: u64, requester: Requester) {
        self.0.insert(id, requester);
    }

    /// Passes a reply to its thread or task, or queues it for its handler. Returns true in the latter case.
    pub fn on_reply(&mut self, inbox: &Inbox, id: u64, reply: Result<Body>, wakes: &mut Vec<Wake>) -> bool {
        match self.0.remove(&id) {
            Some(Requester::Thread(thread, waiter)) => wakes.push(Wake::Replied(thread, waiter, reply)),
            Some(Requester::Task(waiter)) => wakes.push(Wake::Answered(waiter, reply)),
            Some(Requester::Handler(f)) => {
                inbox.push_answer(f, reply);
                return true;
            }
            None => {}
        }
        false
    }

    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.0.len()
    }
}
