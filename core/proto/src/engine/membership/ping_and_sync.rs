//! What an application can ask of one member at once: a ping, and a comparison of what the two know.
//!
//! ```text
//! ping   PING ──►  ◄── ACK                                                      by datagram: may be lost
//! sync   DIGEST, VECTOR, PING ──►  ◄── SUMMARY, VECTOR, ACK                     by the link to the member, in order
//!        WANT, RECORD, GRAFT, PING ──►  ◄── RECORD, GOSSIP, ACK
//!        metadata that was too large, PING ──►  ◄── STATE, ACK
//! ```
//!
//! Their PINGs have numbers that no probe reaches. The calls end as requests do: by the answer, by time, or with the
//! member.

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

/// Probes count from a small random number, and never get here.
const FIRST_NUMBER: u64 = 1 << 48;

/// After how many round trips two members have exchanged everything.
const ROUNDS: u32 = 3;

/// A ping of the application, or a sync, that waits for its ACK.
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

/// What two members have exchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exchanged {
    /// How many changes of the member list and of metadata this node has learned, also from others in that time.
    pub learned: u64,
    /// How many members this node knew better than the other one.
    pub told: u64,
    /// How many broadcasts arrived that this node had missed.
    pub broadcasts: u64,
}

impl Engine {
    /// Sends a PING to a member. Returns the number of the [`Completion::Replied`] that follows: with the round trip, for
    /// [`round_trip`], or with the errors of a request. `E_TIMEOUT` also if a datagram was lost.
    pub fn ping(&mut self, now: Now, to: &str, timeout: Option<Duration>, out: &mut Outbox) -> Result<u64> {
        let to = self.receiver(to, &Body::read("", &[]))?;
        self.begin_check(now, to, timeout, Kind::Ping, out)
    }

    /// Compares members, metadata and broadcasts with a member, or with a random one, and exchanges what differs.
    /// Returns the number of the [`Completion::Replied`] that follows: with the result, for [`exchanged`], or with the
    /// errors of a request. `E_NOT_FOUND` if there is no other member.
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
        // Calls that ended without an ACK.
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
                // In a cluster that broadcasts nothing the overlay sleeps, and a VECTOR would wake it.
                if self.broadcasts.tree.load().0 > 0 || !self.broadcasts.overlay.neighbours().is_empty() {
                    self.broadcasts.tree.tell(cx!(self, now, out), to, true, false);
                }
            }
            self.send_check(id, to, out);
        }
        self.finish(now, out);
        Ok(id)
    }

    /// Notices when an exchange ends that this node has begun by itself.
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

    /// Whether an ACK answers a PING of this file.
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
                // What is missing is requested now, and so arrives before the next ACK.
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

/// The round trip in the answer to [`Engine::ping`], or how long a sync took.
pub fn round_trip(answer: &Body) -> Duration {
    Duration::from_nanos(number(answer, 0))
}

/// What [`Engine::sync`] has exchanged, and the name of the other member.
pub fn exchanged(answer: &Body) -> (Exchanged, &str) {
    let exchanged = Exchanged { learned: number(answer, 1), told: number(answer, 2), broadcasts: number(answer, 3) };
    (exchanged, core::str::from_utf8(&answer.data()[32..]).expect("a name is text"))
}

fn number(answer: &Body, at: usize) -> u64 {
    u64::from_le_bytes(answer.data()[8 * at..][..8].try_into().expect("eight bytes"))
}
