//! The context in which voters and clients run: the time, randomness, and the messages to send.

use alloc::vec::Vec;

use super::raft::Timing;
use crate::id::RunId;
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::agreement::{Reply, Request};
use crate::wire::quorum::Message;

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
