//! The leader's negotiation of the state machine's version and limits.
//!
//! Once all voters and learners speak protocol 3, the leader commits its [`Settings`]. If a seat goes back to protocol
//! 2, it withdraws them, provided that the state still fits that protocol.

use alloc::vec::Vec;

use super::cx::Cx;
use super::machine::Machine;
use super::raft::Raft;
use bruit_base::time::Instant;
use bruit_base::wire::PROTOCOL_MAX;
use bruit_base::wire::agreement::{Command, FIRST_COMMANDS, LARGE_STORE, Settings};
use bruit_base::wire::quorum::Payload;

#[derive(Debug, Default)]
pub struct Upgrade {
    /// The earliest time for the next attempt.
    next: Instant,
}

/// A learner's protocol cannot hold the state.
pub struct Outgrown;

impl Upgrade {
    /// Proposes the settings that the group should have. Call it on an informed leader.
    pub fn negotiate(
        &mut self,
        cx: &Cx<'_>,
        raft: &mut Raft,
        machine: &Machine,
        own: Settings,
    ) -> Result<(), Outgrown> {
        let wanted = (raft.oldest_version() >= LARGE_STORE).then_some(own);
        if wanted == machine.settings() || cx.now < self.next || is_under_way(raft) {
            return Ok(());
        }
        if wanted.is_none() && !machine.fits_protocol_2() {
            self.next = cx.now + cx.timing.election;
            return Err(Outgrown);
        }
        let mut bytes = Vec::new();
        Command::Configure(wanted).write(&mut bytes);
        // If the log is full, a later turn tries again.
        let _ = raft.propose(&bytes);
        Ok(())
    }
}

/// Whether the log contains an unapplied change of the settings.
pub fn is_under_way(raft: &Raft) -> bool {
    raft.unapplied().any(|entry| matches!(&entry.payload, Payload::Command(bytes) if Command::configures(bytes)))
}

/// The newest protocol whose commands the group accepts. No voter ever skips an unknown command.
pub fn commands(raft: &Raft, machine: &Machine) -> u32 {
    match (raft.oldest_version(), machine.settings()) {
        (oldest, None) => oldest.min(FIRST_COMMANDS),
        (oldest @ ..LARGE_STORE, Some(_)) if is_under_way(raft) => oldest,
        // An older learner gets no state, and hence no entries, until the settings are withdrawn.
        (oldest, Some(_)) => oldest.clamp(LARGE_STORE, PROTOCOL_MAX),
    }
}
