//! The context in which voters and clients run: the time, randomness, and the messages to send.

use alloc::vec::Vec;

use super::raft::Timing;
use bruit_base::id::RunId;
use bruit_base::rng::Rng;
use bruit_base::time::Instant;
use bruit_base::wire::agreement::{Reply, Request};
use bruit_base::wire::quorum::Message;

/// The inputs and outputs of one turn.
pub struct Cx<'a> {
    pub now: Instant,
    /// Seconds since 2025 by the wall clock.
    pub clock: u32,
    pub rng: &'a mut Rng,
    pub timing: Timing,
    /// Outgoing messages and their recipients, which may include this run.
    pub out: &'a mut Vec<(RunId, Say)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Say {
    Raft(Message),
    Request(Request),
    Reply(Reply),
}
