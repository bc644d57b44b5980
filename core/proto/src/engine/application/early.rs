//! Holds what arrives for a topic without a subscriber, just after the node has joined.
//!
//! Other members see a node before its `join` returns, so their first messages would find no handler yet.

use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::message::Delivery;
use bruit_base::outbox::{Outbox, Streamed};
use bruit_base::time::{Duration, Instant};

/// How long after the join a program has to subscribe. Not derived.
const GRACE: Duration = Duration::from_secs(1);

/// Beyond these the grace period ends, because held messages take their senders' credit. Not derived.
const ITEMS_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub struct EarlyMessages {
    until: Option<Instant>,
    messages: Vec<Delivery>,
    streams: Vec<Streamed>,
}

impl EarlyMessages {
    /// Takes from `out` what has no subscriber, and puts back what has one by now. Returns false once it has put back
    /// everything, and must not be called again.
    pub fn sift(
        &mut self,
        engine: &Engine,
        now: Instant,
        out: &mut Outbox,
        takes_messages: impl Fn(&str) -> bool,
        takes_streams: impl Fn(&str) -> bool,
    ) -> bool {
        let EarlyMessages { until, messages, streams } = self;
        out.messages.splice(..0, messages.drain(..));
        out.streams.splice(..0, streams.drain(..));
        match engine.settled() {
            Some(Ok(())) if until.is_none() && engine.join_failure().is_none() => *until = Some(now + GRACE),
            Some(Err(_)) => *until = Some(now),
            _ => {}
        }
        if until.is_some_and(|at| at <= now) {
            return false;
        }
        let mut unheard = Vec::new();
        streams.extend(out.streams.extract_if(.., |news| match news {
            Streamed::Opened { id, body, .. } => {
                unheard.extend((!takes_streams(body.topic())).then_some(*id));
                unheard.contains(id)
            }
            Streamed::Come { id, .. }
            | Streamed::Finished { id }
            | Streamed::Credit { id, .. }
            | Streamed::Ended { id, .. } => unheard.contains(id),
        }));
        let is_unheard = |it: &mut Delivery| it.passage.listener.is_none() && !takes_messages(it.body.topic());
        messages.extend(out.messages.extract_if(.., is_unheard));
        // One large message may wait. A stream's window bounds its data.
        let bytes: usize = messages.iter().skip(1).map(|message| message.body.data().len()).sum();
        if messages.len() + streams.len() > ITEMS_MAX || bytes > BYTES_MAX {
            out.messages.append(messages);
            out.streams.append(streams);
            return false;
        }
        true
    }
}
