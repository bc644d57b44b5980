//! The state of the network path to one voter or client, which decides how a message travels.
//!
//! | message | normally | degraded |
//! |---|---|---|
//! | small | a datagram | also on the link, after questions have gone unanswered |
//! | large | on the link, followed by a barrier | in [parts](super::parts), after barriers have gone unanswered |
//!
//! Raft and the clients repeat their messages on timers that know nothing of the link's rate. So a path remembers the
//! large payloads that it still carries, and [`strip`] removes those from a repeated message. The rest is small, and
//! keeps leases and leadership alive meanwhile.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::cx::Say;
use super::parts::{Assembler, Splitter};
use super::raft::HEARTBEAT_OFFSET;
use bruit_base::id::RunId;
use bruit_base::rng::mix;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::agreement::{News, Reply};
use bruit_base::wire::quorum::{Call, Message};

/// The payloads that a path remembers: two windows of a snapshot.
const CARRIED_MAX: usize = 64;

/// A link that has answered is slow, not down, while it may still carry this many bytes a second.
const RATE_MIN: u64 = 8 << 10;
const BACKLOG_MAX: u64 = 512 << 10;

#[derive(Debug, Default)]
pub struct Path {
    pub used_at: Instant,
    /// The first question since the last answer that came the usual way.
    asked_at: Option<Instant>,
    /// When the last datagram arrived.
    heard_at: Option<Instant>,
    /// Until when questions, and answers, also go by stream.
    doubles_until: [Instant; 2],
    carried: VecDeque<Carried>,
    /// The last barrier's number, and when it was sent.
    barrier: (u64, Instant),
    /// Since when the return of a barrier is overdue. It may lie in the future.
    blocked_since: Option<Instant>,
    /// The bytes that were streamed since no barrier was outstanding.
    backlog: u64,
    pub splitter: Splitter,
    pub assembler: Assembler,
}

#[derive(Clone, Copy, Debug)]
struct Carried {
    key: u64,
    /// A barrier with at least this number follows the payload.
    barrier: u64,
    /// Set once that barrier has returned. Until this time, a repetition may have crossed the payload on its way.
    until: Option<Instant>,
}

impl Path {
    /// Records a small message, and returns whether it must also go by stream. `patience` is the longest normal wait
    /// for an answer, and `hold` how long a fallback lasts.
    pub fn on_small(&mut self, now: Instant, is_question: bool, patience: Duration, hold: Duration) -> bool {
        if is_question && *self.asked_at.get_or_insert(now) + patience <= now {
            self.doubles_until[0] = now + hold;
        }
        now < self.doubles_until[usize::from(!is_question)]
    }

    pub fn on_datagram(&mut self, now: Instant, is_question: bool) {
        self.heard_at = Some(now);
        self.asked_at.take_if(|_| !is_question);
    }

    /// An answer that is too large for a datagram says nothing against datagrams.
    pub fn on_large_answer(&mut self) {
        self.asked_at = None;
    }

    /// A question that would fit a datagram has come by stream, so the peer may not get datagrams.
    pub fn on_streamed_question(&mut self, until: Instant) {
        self.doubles_until[1] = until;
    }

    /// Whether the link has been silent for `timeout`, although datagrams arrive.
    pub fn is_link_down(&self, now: Instant, timeout: Duration) -> bool {
        self.blocked_since.is_some_and(|since| since + timeout <= now)
            && self.heard_at.is_some_and(|at| now < at + timeout)
    }

    /// Whether the peer is in direct contact, and its link is not known to be blocked.
    pub fn is_working(&self, now: Instant, timeout: Duration) -> bool {
        self.blocked_since.is_none_or(|since| now < since + timeout)
            && (self.backlog > 0 || self.heard_at.is_some_and(|at| now < at + timeout))
    }

    pub fn link_carries(&self, now: Instant, key: u64) -> bool {
        self.carried.iter().any(|carried| carried.key == key && carried.until.is_none_or(|until| now < until))
    }

    /// Records payloads on the link. `barrier` is the number of the next barrier.
    pub fn on_streamed(&mut self, keys: &[u64], bytes: usize, barrier: u64) {
        self.backlog = (self.backlog + bytes as u64).min(BACKLOG_MAX);
        self.carried.extend(keys.iter().map(|&key| Carried { key, barrier, until: None }));
        self.carried.drain(..self.carried.len().saturating_sub(CARRIED_MAX));
    }

    /// Returns whether to send that barrier, which is the case unless the last one is more recent than `pause`.
    pub fn begin_barrier(&mut self, now: Instant, number: u64, pause: Duration) -> bool {
        let is_due = self.barrier.1 + pause <= now;
        if is_due {
            self.barrier = (number, now);
            self.blocked_since.get_or_insert(now);
        }
        is_due
    }

    pub fn on_barrier(&mut self, now: Instant, number: u64, grace: Duration) {
        for carried in self.carried.iter_mut().filter(|carried| carried.barrier <= number) {
            carried.until.get_or_insert(now + grace);
        }
        self.blocked_since = (number < self.barrier.0).then(|| now + Duration::from_secs(self.backlog / RATE_MIN));
        if self.blocked_since.is_none() {
            self.backlog = 0;
        }
    }

    /// Whether large messages are on their way, as far as the sender can tell.
    pub fn has_backlog(&self, now: Instant, timeout: Duration) -> bool {
        self.backlog > 0 && self.blocked_since.is_some_and(|since| now < since + timeout) || !self.splitter.is_empty()
    }

    /// When a link that has answered should have delivered its backlog.
    pub fn drained_by(&self, now: Instant) -> Instant {
        self.blocked_since.map_or(now, |since| since.max(now))
    }

    pub fn backlog(&self) -> usize {
        self.backlog as usize
    }

    pub fn awaits_barrier(&self) -> bool {
        self.blocked_since.is_some()
    }

    pub fn has_used_link(&self) -> bool {
        !self.carried.is_empty()
    }

    pub fn on_severed(&mut self) {
        self.carried.clear();
        (self.backlog, self.blocked_since) = (0, self.blocked_since.map(|since| since.min(self.barrier.1)));
    }
}

/// Whether the receiver answers the message.
pub fn is_question(say: &Say) -> bool {
    match say {
        Say::Request(_) => true,
        Say::Raft(Message { call, .. }) => matches!(
            call,
            Call::AppendEntries { .. } | Call::InstallSnapshot { .. } | Call::RequestVote { .. } | Call::Found { .. }
        ),
        Say::Reply(_) => false,
    }
}

/// Removes the payloads that are `carried`. Returns the keys of the others, and whether any was removed. Raft paces its
/// entries by itself, and a gap in them would cost more than a duplicate. `awaits_results`: the client pauses before it
/// repeats a read that a reply has left out.
pub fn strip(say: &mut Say, awaits_results: bool, carried: impl Fn(u64) -> bool) -> (Vec<u64>, bool) {
    let (mut keys, mut is_stripped) = (Vec::new(), false);
    let mut is_new = |key: u64, may_strip: bool| {
        let is_new = !may_strip || !carried(key);
        keys.extend(is_new.then_some(key));
        is_stripped |= !is_new;
        is_new
    };
    match say {
        Say::Raft(Message { term, call: Call::InstallSnapshot { last, offset, part, size, .. }, .. }) => {
            if !is_new(key(&[term.0, last.index.0, (*offset).into()]), true) {
                (*offset, *part, *size) =
                    (HEARTBEAT_OFFSET as u32, Vec::new(), (*size).max(HEARTBEAT_OFFSET as u32 + 1));
            }
        }
        Say::Request(request) => {
            if let Some((first, _)) = request.acts.first()
                && !is_new(key(&[request.client.get(), request.session, *first]), true)
            {
                // A leaving member's list would release its locks ahead of its writes.
                (request.acts, request.claims) = (Vec::new(), None);
            }
        }
        Say::Reply(reply) => {
            let (client, may_strip) = (reply.client, may_precede_news(reply));
            reply.news.retain(|page| page.entries.is_empty() || is_new(page_key(client, page), may_strip));
            reply.found.retain(|&(number, _)| is_new(key(&[client.get(), number]), awaits_results));
        }
        Say::Raft(_) => {}
    }
    (keys, is_stripped)
}

/// A client must see its writes, and those before a grant, in its copy of the keys when it learns the result.
pub fn may_precede_news(reply: &Reply) -> bool {
    reply.answers.is_empty() && reply.claims.is_empty()
}

fn page_key(client: RunId, page: &News) -> u64 {
    page.prefix.iter().fold(key(&[client.get(), page.from]), |key, &byte| mix(key ^ u64::from(byte)))
}

fn key(fields: &[u64]) -> u64 {
    fields.iter().fold(fields.len() as u64, |key, &field| mix(key ^ field))
}
