//! On-demand operations with one member: a ping, and an anti-entropy sync.
//!
//! ```text
//! ping   PING ──►  ◄── ACK                                                      by datagram: may be lost
//! sync   DIGEST, VECTOR, PING ──►  ◄── SUMMARY, VECTOR, ACK                     by the link to the member, in order
//!        WANT, RECORD, GRAFT, PING ──►  ◄── RECORD, GOSSIP, ACK
//!        metadata that was too large, PING ──►  ◄── STATE, ACK
//! ```
//!
//! Their PINGs use sequence numbers that no probe reaches. Like requests, the calls end with the answer, a timeout, or
//! the member's departure.

use alloc::format;
use alloc::vec::Vec;

use crate::engine::frames::Sender;
use crate::engine::{Engine, cx};
use bruit_base::config::Membership;
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::message::Body;
use bruit_base::outbox::{Completion, Destination, Outbox, Via};
use bruit_base::time::{Duration, Instant, Now, nanos};
use bruit_base::wire::frame::Frame;

/// The first sequence number for these PINGs. Probes count up from a small random number, and never reach it.
const FIRST_NUMBER: u64 = 1 << 48;

/// The number of round trips in a complete sync.
const ROUNDS: u32 = 3;

/// An application's ping, or a sync, that awaits its ACK.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Check {
    pub id: u64,
    pub run: RunId,
    pub sent: Instant,
    kind: Kind,
}

impl Check {
    pub fn is_exchange(&self) -> bool {
        matches!(self.kind, Kind::Sync { .. })
    }
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Ping,
    /// `is_asked`: the application waits for the result.
    Sync {
        round: u32,
        before: Exchanged,
        is_asked: bool,
    },
}

/// The result of a sync between two members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exchanged {
    /// The number of membership and metadata changes that this node applied during the sync, from any source.
    pub learned: u64,
    /// The number of members for which this node had newer state than the peer.
    pub told: u64,
    /// The number of missed broadcasts that this node recovered.
    pub broadcasts: u64,
}

impl Engine {
    /// Pings a member. Returns the ID of the [`Completion::Replied`] that follows, which carries the round-trip time
    /// (see [`round_trip`]) or the errors of a request. A lost datagram also causes `E_TIMEOUT`.
    pub fn ping(&mut self, now: Now, to: &str, timeout: Option<Duration>, out: &mut Outbox) -> Result<u64> {
        let to = self.receiver(to, &Body::read("", &[]))?;
        self.begin_check(now, to, timeout, Kind::Ping, out)
    }

    /// Runs anti-entropy for members, metadata and broadcasts with the given member, or a random one. Returns the ID of
    /// the [`Completion::Replied`] that follows, which carries the result (see [`exchanged`]) or the errors of a
    /// request. Returns `E_NOT_FOUND` if there is no other member.
    pub fn sync(&mut self, now: Now, with: Option<&str>, timeout: Option<Duration>, out: &mut Outbox) -> Result<u64> {
        self.must_be_member()?;
        let me = self.members.local().run;
        let with = match with {
            Some(name) => self.receiver(name, &Body::read("", &[]))?,
            None => self.draw_one().ok_or_else(|| Error::new(Code::NotFound, "there is no other member to ask"))?,
        };
        if with.run == Some(me) {
            return Err(Error::new(Code::Invalid, "a node cannot sync with itself: expected another member"));
        }
        let kind = Kind::Sync { round: 1, before: self.exchanged_so_far(), is_asked: true };
        self.begin_check(now, Destination { via: Via::Stream, ..with }, timeout, kind, out)
    }

    fn begin_check(
        &mut self,
        now: Now,
        to: Destination,
        timeout: Option<Duration>,
        kind: Kind,
        out: &mut Outbox,
    ) -> Result<u64> {
        let Some(run) = to.run else { return Err(Error::new(Code::NotFound, "no such member")) };
        if self.messaging.requests.len() >= self.config.max_requests {
            let text = format!(
                "{} requests are already outstanding (max_requests); nothing was sent",
                self.messaging.requests.len()
            );
            return Err(Error::new(Code::Limit, text));
        }
        // Drop the checks that ended without an ACK.
        self.messaging.checks.retain(|check| self.messaging.requests.is_open(check.id));
        let id = self.messaging.requests.ask(run, timeout.map(|timeout| now.mono + timeout));
        self.messaging.checks.push(Check { id, run, sent: now.mono, kind });
        if run == self.members.local().run {
            self.on_check_ack(now, run, FIRST_NUMBER + id, out);
        } else {
            if matches!(kind, Kind::Sync { .. }) {
                if self.config.membership == Membership::Full {
                    self.exchange(now, to, out);
                    self.dissemination.anti_entropy.partner = None;
                }
                // In a cluster without broadcasts the overlay is dormant, and a VECTOR would wake it.
                if self.broadcasts.tree.load().0 > 0 || !self.broadcasts.overlay.neighbours().is_empty() {
                    self.broadcasts.tree.tell(cx!(self, now, out), to, true, false);
                }
            }
            self.send_check(id, to, out);
        }
        self.finish(now, out);
        Ok(id)
    }

    /// Tracks a background exchange that this node has started, to report its end.
    pub(in crate::engine) fn follow_exchange(
        &mut self,
        now: Now,
        with: Destination,
        patience: Duration,
        out: &mut Outbox,
    ) {
        let Some(run) = with.run.filter(|_| self.messaging.requests.len() < self.config.max_requests) else { return };
        let id = self.messaging.requests.ask(run, Some(now.mono + patience));
        let kind = Kind::Sync { round: 1, before: self.exchanged_so_far(), is_asked: false };
        self.messaging.checks.push(Check { id, run, sent: now.mono, kind });
        self.send_check(id, with, out);
    }

    fn send_check(&mut self, id: u64, to: Destination, out: &mut Outbox) {
        let fingerprint = self.members.fingerprint();
        out.send(to, &Frame::Ping { seq: FIRST_NUMBER + id, beat: 0, fingerprint });
    }

    /// Whether an ACK belongs to a ping or a sync of this module, rather than to a probe.
    pub(in crate::engine) fn is_of_check(seq: u64) -> bool {
        seq >= FIRST_NUMBER
    }

    pub(in crate::engine) fn on_check(&mut self, now: Now, by: &Sender, seq: u64, out: &mut Outbox) {
        self.on_check_ack(now, by.run, seq, out);
    }

    fn on_check_ack(&mut self, now: Now, by: RunId, seq: u64, out: &mut Outbox) {
        let id = seq - FIRST_NUMBER;
        let Some(at) = self.messaging.checks.iter().position(|check| check.id == id && check.run == by) else {
            self.counters.acks_late += 1;
            return;
        };
        let check = self.messaging.checks[at];
        if let Kind::Sync { round, before, is_asked } = check.kind
            && round < ROUNDS
            && let Some(to) = self.route_to(by, if is_asked { Via::Stream } else { Via::Datagram })
        {
            if is_asked {
                // Request missing broadcasts now, so that they arrive before the next ACK.
                for lost in self.broadcasts.tree.repair_now(cx!(self, now, out), &self.members) {
                    self.report_gap(lost, out);
                }
            }
            self.messaging.checks[at].kind = Kind::Sync { round: round + 1, before, is_asked };
            return self.send_check(id, to, out);
        }
        self.messaging.checks.swap_remove(at);
        if !self.messaging.requests.end(id, Some(by)) {
            return;
        }
        let took = nanos(now.mono.since(check.sent));
        let mut numbers = [took, 0, 0, 0];
        if let Kind::Sync { before, is_asked, .. } = check.kind {
            let after = self.exchanged_so_far();
            let exchanged = Exchanged {
                learned: after.learned - before.learned,
                told: after.told - before.told,
                broadcasts: after.broadcasts - before.broadcasts,
            };
            self.report_exchange(now, &check, exchanged, None, out);
            if !is_asked {
                return;
            }
            numbers[1..].copy_from_slice(&[exchanged.learned, exchanged.told, exchanged.broadcasts]);
        }
        let mut bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
        bytes.extend(self.name_of(by).iter().flat_map(|name| name.bytes()));
        out.completions.push(Completion::Replied { id, answer: Ok(Body::read("", &bytes)) });
    }

    fn exchanged_so_far(&self) -> Exchanged {
        let broadcasts = self.broadcasts.tree.counts.repaired;
        Exchanged { learned: self.views.version, told: self.dissemination.anti_entropy.told, broadcasts }
    }
}

/// Decodes the round-trip time of an [`Engine::ping`], or the duration of a sync.
pub fn round_trip(answer: &Body) -> Duration {
    Duration::from_nanos(number(answer, 0))
}

/// Decodes the result of an [`Engine::sync`], and the peer's name.
pub fn exchanged(answer: &Body) -> (Exchanged, &str) {
    let exchanged = Exchanged { learned: number(answer, 1), told: number(answer, 2), broadcasts: number(answer, 3) };
    (exchanged, core::str::from_utf8(&answer.data()[32..]).expect("a name is text"))
}

fn number(answer: &Body, at: usize) -> u64 {
    u64::from_le_bytes(answer.data()[8 * at..][..8].try_into().expect("eight bytes"))
}
