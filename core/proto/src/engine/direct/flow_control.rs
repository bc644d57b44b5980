//! Flow control by the application: messages that it has not read hold back the members that send more of the same, and
//! no others.

use alloc::format;

use super::super::{Engine, cx};
use super::Sender;
use crate::cx::Cx;
use crate::error::{Code, Error, Result};
use crate::id::RunId;
use crate::message::{Account, Delivery, Read};
use crate::messaging::lanes::Room;
use crate::outbox::{Completion, Outbox, Via};
use crate::time::Now;
use crate::wire::frame::{Frame, Hold, Lane};

/// Each member is given room independently of the others, so all together may fill more than `inbox_bytes`. Beyond this
/// many times `inbox_bytes` everything is refused, whatever room was given.
const OVERDRAFT: usize = 2;

impl Engine {
    /// How much may arrive in one lane.
    pub(in crate::engine) fn room(&self) -> Room {
        let (most, window) = (self.config.inbox_bytes, self.config.lane_window);
        let messages = self.unread.room(most).min(window) as u64;
        Room { messages, answers: self.unread.room_for_answers(most).min(window) as u64 }
    }

    /// Whether members have sent more than there is room for. A member that follows the protocol sends it again.
    pub(super) fn is_overdrawn(&self, lane: Lane) -> bool {
        let unread = self.unread.weight();
        let bytes = match lane {
            Lane::Small | Lane::Bulk => unread.messages,
            Lane::Answer | Lane::LargeAnswer => unread.answers,
            Lane::Stream => 0,
        };
        bytes > OVERDRAFT * self.config.inbox_bytes
    }

    /// The application has finished with something. Members may send more, and `out` has broadcasts that waited.
    pub fn consumed(&mut self, now: Now, read: &Read, out: &mut Outbox) {
        let most = self.config.inbox_bytes;
        let free = self.unread.read(read, most);
        self.tree.consumed(read.weight.broadcasts);
        let room = self.room();
        self.lanes.on_room(cx!(self, now, out), room);
        let me = self.members.local().run;
        let mut is_roomy_here = self.unread.room(most) >= most / 2;
        for (topic, holders) in free {
            for run in holders {
                is_roomy_here |= run == me;
                self.send_hold(run, Hold::Free, &topic, out);
            }
        }
        if is_roomy_here && self.refused.remove(&me) {
            self.report_writable(me, out);
        }
        self.finish(now, out);
    }

    /// How many bytes of messages the application has been given, and has not finished with.
    pub fn backlog(&self) -> usize {
        self.unread.weight().messages
    }

    /// The part of [`Engine::backlog`] under that topic. Exact only as long as topics are counted separately.
    pub fn backlog_of(&self, topic: &str) -> usize {
        self.unread.bytes_of(topic)
    }

    /// The application has been given a message. If it is behind with the topic, the sender is asked to pause it.
    pub(super) fn pause_if_behind(&mut self, now: Now, message: &Delivery, out: &mut Outbox) {
        let Delivery { run, account, .. } = *message;
        if account == Account::NONE || !self.unread.is_behind(account, self.config.inbox_bytes) {
            return;
        }
        if self.unread.hold(account, run, now.mono, self.config.probe_interval) {
            self.counters.topics_held += 1;
            self.send_hold(run, Hold::Held, message.body.topic(), out);
        }
    }

    fn send_hold(&mut self, run: RunId, hold: Hold, topic: &str, out: &mut Outbox) {
        if run != self.members.local().run {
            let to = self.home(run, Via::Stream);
            to.into_iter().for_each(|to| out.send(to, &Frame::Topic { hold, topic }));
        }
    }

    pub(in crate::engine) fn on_topic(&mut self, now: Now, by: &Sender, hold: Hold, topic: &str, out: &mut Outbox) {
        match hold {
            Hold::Held => self.lanes.hold(cx!(self, now, out), by.run, topic),
            Hold::Free => {
                let Some(home) = self.home(by.run, Via::Datagram) else { return };
                if self.lanes.free(cx!(self, now, out), home, topic) && self.refused.remove(&by.run) {
                    self.report_writable(by.run, out);
                }
            }
            Hold::Stuck | Hold::StuckToo => {
                let by = self.members.find(by.run).and_then(|peer| self.members.get(peer)).map(|e| e.name.clone());
                let is_answer = hold == Hold::StuckToo;
                out.completions.extend(by.map(|by| Completion::Stuck { by, topic: topic.into(), is_answer }));
            }
            Hold::Ask => {
                let account = self.unread.behind(topic, self.config.inbox_bytes);
                let hold = match account {
                    Some(account) => {
                        self.unread.hold(account, by.run, now.mono, self.config.probe_interval);
                        Hold::Held
                    }
                    None => Hold::Free,
                };
                self.send_hold(by.run, hold, topic, out);
            }
        }
    }

    /// A callback waits until that member accepts more of the topic: see [`Completion::Stuck`].
    pub fn say_stuck(&mut self, to: &str, topic: &str, is_answer: bool, out: &mut Outbox) {
        let run = self.members.find_name(to).and_then(|peer| self.members.get(peer)).map(|e| e.run);
        let hold = if is_answer { Hold::StuckToo } else { Hold::Stuck };
        run.into_iter().for_each(|run| self.send_hold(run, hold, topic, out));
    }

    /// An error if this node's application is behind. Messages of a node to itself wait for no acknowledgement, so they
    /// are bounded here.
    pub(super) fn must_have_room_for_us(&mut self, now: Now, run: RunId, topic: &str) -> Result<()> {
        let most = self.config.inbox_bytes;
        let behind = self.unread.behind(topic, most);
        if behind.is_none() && self.unread.room(most) > 0 {
            return Ok(());
        }
        if let Some(account) = behind {
            self.unread.hold(account, run, now.mono, self.config.probe_interval);
        }
        self.refused.insert(run);
        self.counters.messages_refused += 1;
        let text = match behind {
            Some(_) => {
                format!("this node's application is behind on topic {topic:?} (inbox_bytes); nothing was sent")
            }
            None => {
                format!(
                    "{} bytes are already queued for this node's application (inbox_bytes); nothing was sent",
                    self.backlog()
                )
            }
        };
        Err(Error::new(Code::Busy, text))
    }
}
