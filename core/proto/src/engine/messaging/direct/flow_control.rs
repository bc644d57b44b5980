//! Application backpressure: unread messages throttle only the senders of the same topic.

use alloc::format;

use super::Sender;
use crate::engine::messaging::Messaging;
use crate::engine::{Engine, cx};
use bruit_base::config::Config;
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::message::{Account, Delivery, Read};
use bruit_base::outbox::{Completion, Outbox, Via};
use bruit_base::time::Now;
use bruit_base::wire::frame::{Frame, Hold, Lane};
use bruit_gossip::messaging::lanes::Credit;

/// Senders get credit independently, so together they can exceed `inbox_bytes`. Beyond this multiple of it, everything
/// is dropped regardless of credit.
const OVERDRAFT: usize = 2;

impl Engine {
    /// Returns credit for what the application has consumed. `out` receives the broadcasts that were waiting.
    pub fn consumed(&mut self, now: Now, read: &Read, out: &mut Outbox) {
        let most = self.config.inbox_bytes;
        let free = self.messaging.unread.read(read, most);
        self.broadcasts.tree.consumed(read.weight.broadcasts);
        let credit = self.messaging.credit(&self.config);
        self.messaging.lanes.on_room(cx!(self, now, out), credit);
        let me = self.members.local().run;
        let mut has_local_credit = self.messaging.unread.room(most) >= most / 2;
        for (topic, holders) in free {
            for run in holders {
                has_local_credit |= run == me;
                self.send_hold(run, Hold::Free, &topic, out);
            }
        }
        if has_local_credit && self.messaging.refused.remove(&me) {
            self.report_writable(me, out);
        }
        self.finish(now, out);
    }

    /// The bytes of messages that were delivered to the application, but not yet consumed.
    pub fn backlog(&self) -> usize {
        self.messaging.unread.weight().messages
    }

    /// The part of [`Engine::backlog`] under that topic. Exact only as long as topics are counted separately.
    pub fn backlog_of(&self, topic: &str) -> usize {
        self.messaging.unread.bytes_of(topic)
    }

    /// Asks the sender of a delivered message to pause its topic, if the application has fallen behind on it.
    pub(super) fn pause_if_behind(&mut self, now: Now, message: &Delivery, out: &mut Outbox) {
        let Delivery { run, account, .. } = *message;
        if account == Account::NONE || !self.messaging.unread.is_behind(account, self.config.inbox_bytes) {
            return;
        }
        if self.messaging.unread.hold(account, run, now.mono, self.config.probe_interval) {
            self.counters.topics_held += 1;
            self.send_hold(run, Hold::Held, message.body.topic(), out);
        }
    }

    fn send_hold(&mut self, run: RunId, hold: Hold, topic: &str, out: &mut Outbox) {
        if run != self.members.local().run {
            let to = self.route_to(run, Via::Stream);
            to.into_iter().for_each(|to| out.send(to, &Frame::Topic { hold, topic }));
        }
    }

    pub(in crate::engine) fn on_topic(&mut self, now: Now, by: &Sender, hold: Hold, topic: &str, out: &mut Outbox) {
        match hold {
            Hold::Held => self.messaging.lanes.hold(cx!(self, now, out), by.run, topic),
            Hold::Free => {
                let Some(route) = self.route_to(by.run, Via::Datagram) else { return };
                if self.messaging.lanes.free(cx!(self, now, out), route, topic)
                    && self.messaging.refused.remove(&by.run)
                {
                    self.report_writable(by.run, out);
                }
            }
            Hold::Stuck | Hold::StuckToo => {
                let by = self.members.find(by.run).and_then(|peer| self.members.get(peer)).map(|e| e.name.clone());
                let is_answer = hold == Hold::StuckToo;
                out.completions.extend(by.map(|by| Completion::Stuck { by, topic: topic.into(), is_answer }));
            }
            Hold::Ask => {
                let account = self.messaging.unread.behind(topic, self.config.inbox_bytes);
                let hold = match account {
                    Some(account) => {
                        self.messaging.unread.hold(account, by.run, now.mono, self.config.probe_interval);
                        Hold::Held
                    }
                    None => Hold::Free,
                };
                self.send_hold(by.run, hold, topic, out);
            }
        }
    }

    /// Tells a member that a callback here is blocked by its backpressure on this topic. See [`Completion::Stuck`].
    pub fn say_stuck(&mut self, to: &str, topic: &str, is_answer: bool, out: &mut Outbox) {
        let run = self.members.find_name(to).and_then(|peer| self.members.get(peer)).map(|e| e.run);
        let hold = if is_answer { Hold::StuckToo } else { Hold::Stuck };
        run.into_iter().for_each(|run| self.send_hold(run, hold, topic, out));
    }

    /// Returns `E_BUSY` if this node's application has fallen behind. Loopback messages bypass the lanes' flow control,
    /// so they are bounded here.
    pub(super) fn check_local_credit(&mut self, now: Now, run: RunId, topic: &str) -> Result<()> {
        let most = self.config.inbox_bytes;
        let behind = self.messaging.unread.behind(topic, most);
        if behind.is_none() && self.messaging.unread.room(most) > 0 {
            return Ok(());
        }
        if let Some(account) = behind {
            self.messaging.unread.hold(account, run, now.mono, self.config.probe_interval);
        }
        self.messaging.refused.insert(run);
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

impl Messaging {
    /// The credit to grant per lane.
    pub(in crate::engine) fn credit(&self, config: &Config) -> Credit {
        let (most, window) = (config.inbox_bytes, config.lane_window_max());
        let messages = self.unread.room(most).min(window) as u64;
        Credit { messages, answers: self.unread.room_for_answers(most).min(window) as u64 }
    }

    /// Whether senders have exceeded their credit. A correct sender retransmits what is then dropped.
    pub(super) fn is_overdrawn(&self, config: &Config, lane: Lane) -> bool {
        let unread = self.unread.weight();
        let bytes = match lane {
            Lane::Small | Lane::Bulk => unread.messages,
            Lane::Answer | Lane::LargeAnswer => unread.answers,
            Lane::Stream => 0,
        };
        bytes > OVERDRAFT * config.inbox_bytes
    }
}
