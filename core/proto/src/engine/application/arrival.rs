//! Decides whether a node of edition 2 has arrived in its cluster: it has a member table, or it is the first member.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::Engine;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::Version;
use bruit_base::time::{Duration, Instant};

pub const JOIN_REMEDY: &str =
    "start a seed or correct its address; the first member of a cluster needs no seeds, or itself among them";
pub(in crate::engine) const REACH_A_SEED: &str = "start a seed, or correct the seeds and the key";

/// A seed that can read this node's packets has answered within this time. Not derived.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// After this many `join_timeout`s, even a wait without a timeout reports a wrong key. Not derived.
const KEY_TRIES: u32 = 6;

/// One wait for the arrival.
pub struct Arrival {
    pub began: Instant,
    pub deadline: Option<Instant>,
}

/// What the transport has seen of the seeds that do not answer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Dials {
    /// The last address that accepted a connection. The kernel also does that for a paused process.
    pub accepted: Option<SocketAddr>,
    /// The last address that closed a connection without an answer, as a member does if it cannot decrypt the packets.
    pub hung_up: Option<SocketAddr>,
}

impl Dials {
    /// The process at that address has ended.
    pub fn on_refused(&mut self, addr: SocketAddr) {
        self.accepted.take_if(|it| *it == addr);
        self.hung_up.take_if(|it| *it == addr);
    }
}

impl Arrival {
    /// Returns `None` while the node has to wait. `dial_error`: why a TLS, proxied or custom connection has failed.
    pub fn verdict(
        &self,
        engine: &Engine,
        now: Instant,
        dials: Dials,
        dial_error: Option<String>,
    ) -> Option<Result<()>> {
        let is_late = self.deadline.is_some_and(|at| at <= now);
        // One seed's refusal is not final before the deadline, because another may admit the node.
        let refusal = || Some(Err(Error::new(Code::Refused, engine.refusal().filter(|_| is_late)?)));
        let is_settled = match engine.settled().or_else(refusal) {
            Some(Err(error)) if error.text.starts_with("name in use") => {
                return Some(Err(Error { text: error.text + "; stop that process, or choose another name", ..error }));
            }
            Some(Err(error)) => return Some(Err(error)),
            settled => settled.is_some(),
        };
        let Some((cause, is_silent)) = engine.join_failure() else {
            let incomplete =
                || Error::new(Code::Timeout, "the member list is not complete yet; allow a longer timeout");
            return if is_settled { Some(Ok(())) } else { is_late.then(|| Err(incomplete())) };
        };
        // The engine calls a seed silent only after `join_timeout`.
        let is_silent = is_silent || !is_settled && self.began + SILENCE_MIN <= now;
        let Dials { accepted, hung_up } = if is_silent { dials } else { Dials::default() };
        // Until then, another seed may start and admit the node.
        let key_deadline = self.deadline.unwrap_or(self.began + engine.config.join_timeout * KEY_TRIES);
        let (code, cause, remedy) = match (hung_up, accepted) {
            (Some(seed), _) if key_deadline <= now => {
                (Code::Auth, describe_wrong_key(seed), "give both the same key and label")
            }
            (None, None) if is_settled && engine.is_own_seed() => return Some(Ok(())),
            _ if !is_late => return None,
            (_, Some(seed)) => (
                Code::Timeout,
                format!("{seed} accepts connections but does not react, so it may be paused or overloaded"),
                "resume or stop that process, or allow a longer timeout; if it works, compare its key and cluster label",
            ),
            (_, None) => (Code::Timeout, cause, JOIN_REMEDY),
        };
        let detail = dial_error.map(|why| format!(" (a connection failed: {why})")).unwrap_or_default();
        Some(Err(Error::new(code, format!("cannot join: {cause}{detail}; {remedy}"))))
    }
}

/// A member never answers a packet that it cannot decrypt, so there is no better evidence.
pub fn describe_wrong_key(seed: SocketAddr) -> String {
    format!("{seed} accepts connections but does not answer, so its key or cluster label probably differs")
}

impl Engine {
    pub(crate) fn syncs_on_open(&self) -> bool {
        self.config.behaviour().syncs_on_open
    }

    fn is_own_seed(&self) -> bool {
        self.joining.contacts.is_own_seed(&self.config.seeds)
    }

    /// The cause and the remedy, if the cluster's data must be at members that this node has never seen.
    pub fn missing_cluster(&self) -> Option<(String, &'static str)> {
        if let Some((cause, _)) = self.join_failure().filter(|_| !self.is_own_seed()) {
            return Some((cause, REACH_A_SEED));
        }
        let voters = Vec::from_iter(self.config.seats());
        // A voter's metadata tells whether it is a store.
        let entries = voters.iter().filter_map(|name| self.members.get(self.members.find_name(name)?));
        let is_known = entries.map(|it| it.run == self.run() || it.metadata.have() > Version(0)).max();
        if voters.is_empty() || is_known.unwrap_or_else(|| self.roster().group.exists()) {
            return None;
        }
        let voters = Vec::from_iter(voters.iter().map(|name| name.as_str())).join(", ");
        Some((format!("this member has never seen a voter ({voters}), and they may store it"), REACH_A_SEED))
    }
}
