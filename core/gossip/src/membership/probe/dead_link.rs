//! Detects half-open links, which look connected but no longer reach their member.
//!
//! A proxy, NAT or load balancer can keep a connection open after its far side has died. TCP acknowledges the writes,
//! but nothing reads them. A network that drops streams but passes datagrams has the same effect. Only a reply from the
//! member itself is therefore proof.
//!
//! ```text
//!            sent by stream            nothing came by stream for `link_timeout`,
//!   (none) ────────────────► Unanswered ──────────────────────────────────────────► Pinged ──► dead: close it, ping on a new link
//!      ▲                        │        or a lane sends again and again                │        dead again: warn
//!      └──── the member sends anything by stream ◄──────────────────────────────────────┘
//! ```
//! The member is pinged both over the stream and by datagram. The link is declared dead only if the datagram was
//! answered: a member that answers neither is paused or dead, and its link may be fine. If all traffic uses streams,
//! the two cases are indistinguishable, and redialling is cheap.
//!
//! An idle link, or one with traffic in both directions, costs no extra packets.

use bruit_base::id::RunId;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};

/// The action to take on a member's link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Ping the member over the stream and by datagram, then call [`DeadLinks::on_pinged`].
    Ping(RunId),
    /// Close the link. The next tick returns [`Verdict::Ping`], which opens a new one.
    Dead(RunId),
    /// The new link is dead as well: streams do not reach the member.
    Blocked { run: RunId, refused: bool },
}

/// The sequence numbers of the two pings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pings {
    pub by_stream: u64,
    /// `None` if all traffic uses streams.
    pub by_datagram: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Data was sent over a stream, and nothing has arrived over one since.
    Unanswered {
        since: Instant,
    },
    /// Ping the member after `since`. Anything sent in the turn that closes a link would still go to that link.
    PingDue {
        since: Option<Instant>,
    },
    Pinged {
        until: Instant,
        pings: Pings,
        lives: bool,
        refused: bool,
    },
}

#[derive(Clone, Copy, Debug)]
struct Watch {
    stage: Stage,
    /// The previous link was dead or refused.
    again: bool,
    /// A lane keeps retransmitting. Other stream frames then prove nothing, because they may arrive on another link.
    stuck: bool,
}

/// Members that have not yet responded to data sent over a stream.
#[derive(Clone, Debug, Default)]
pub struct DeadLinks {
    of: SortedMap<RunId, Watch>,
    /// The number of dead links detected.
    pub found: u64,
}

impl DeadLinks {
    /// Records a send over a stream. `is_member` is called only before adding an entry, so entries never outnumber
    /// members.
    pub fn on_sent(&mut self, now: Instant, run: RunId, is_member: impl FnOnce() -> bool) {
        if !self.of.contains_key(&run) && is_member() {
            let watch = Watch { stage: Stage::Unanswered { since: now }, again: false, stuck: false };
            self.of.insert(run, watch);
        }
    }

    /// Records a frame that the member sent over a stream.
    #[inline]
    pub fn on_frame(&mut self, run: RunId) {
        if self.of.get(&run).is_some_and(|watch| !watch.stuck) {
            self.of.remove(&run);
        }
    }

    /// Ends the check of a link whose lanes have started to move again. A ping can wait long behind their data.
    #[inline]
    pub fn on_lane_traffic(&mut self, run: RunId, is_stuck: impl FnOnce() -> bool) {
        if self.of.get(&run).is_some_and(|watch| watch.stuck) && !is_stuck() {
            self.of.remove(&run);
        }
    }

    /// Records a direct answer to a ping.
    pub fn on_answer(&mut self, run: RunId, seq: u64) {
        let Some(Watch { stage: Stage::Pinged { pings, lives, .. }, .. }) = self.of.get_mut(&run) else { return };
        if pings.by_stream == seq {
            self.of.remove(&run);
        } else {
            *lives |= pings.by_datagram == Some(seq);
        }
    }

    /// Records a refused connection, so that the next tick need not wait for `link_timeout`.
    pub fn on_refused(&mut self, run: RunId) {
        match self.of.get_mut(&run) {
            Some(Watch { stage: Stage::Pinged { refused, .. }, .. }) => *refused = true,
            Some(watch) => (watch.stage, watch.again) = (Stage::PingDue { since: None }, true),
            None => {}
        }
    }

    pub fn on_pinged(&mut self, now: Instant, run: RunId, pings: Pings, patience: Duration) {
        if let Some(watch) = self.of.get_mut(&run) {
            watch.stage = Stage::Pinged { until: now + patience, pings, lives: false, refused: false };
        }
    }

    /// Drops the state of a run that has ended.
    pub fn forget(&mut self, run: RunId) {
        self.of.remove(&run);
    }

    pub fn len(&self) -> usize {
        self.of.len()
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Returns the next action. Call it until it returns `None`. `is_stuck` reports whether a lane to the member keeps
    /// retransmitting.
    pub fn on_tick(&mut self, now: Instant, patience: Duration, is_stuck: impl Fn(RunId) -> bool) -> Option<Verdict> {
        let (run, over) = self.of.iter_mut().find_map(|(&run, watch)| match watch.stage {
            Stage::PingDue { since } => (since < Some(now)).then_some((run, None)),
            Stage::Unanswered { since } => {
                watch.stuck = is_stuck(run);
                (watch.stuck || since + patience <= now).then_some((run, None))
            }
            Stage::Pinged { lives: true, refused: true, .. } => Some((run, Some((true, true)))),
            Stage::Pinged { until, pings, lives, refused } => {
                let counts = lives || pings.by_datagram.is_none();
                (until <= now).then_some((run, Some((counts && (!watch.stuck || is_stuck(run)), refused))))
            }
        })?;
        let watch = self.of.get_mut(&run).expect("it was just found");
        match over {
            None => {
                // `on_pinged` should follow. If it does not, this still avoids a ping on every tick.
                watch.stage = Stage::Unanswered { since: now };
                Some(Verdict::Ping(run))
            }
            Some((true, _)) if !watch.again => {
                (watch.stage, watch.again) = (Stage::PingDue { since: Some(now) }, true);
                self.found += 1;
                Some(Verdict::Dead(run))
            }
            Some((dead, refused)) => {
                self.of.remove(&run);
                match dead {
                    true => Some(Verdict::Blocked { run, refused }),
                    false => self.on_tick(now, patience, is_stuck),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(5);
    const BOTH: Pings = Pings { by_stream: 1, by_datagram: Some(2) };

    fn at(s: u64) -> Instant {
        Instant::from_nanos(s * 1_000_000_000)
    }

    fn run() -> RunId {
        RunId::new(7).unwrap()
    }

    fn tick(links: &mut DeadLinks, s: u64) -> Option<Verdict> {
        links.on_tick(at(s), PATIENCE, |_| false)
    }

    /// Something was sent at 0 s, and the member is pinged at 5 s.
    fn asked(pings: Pings) -> DeadLinks {
        let mut links = DeadLinks::default();
        links.on_sent(at(0), run(), || true);
        assert_eq!((tick(&mut links, 4), tick(&mut links, 5)), (None, Some(Verdict::Ping(run()))));
        links.on_pinged(at(5), run(), pings, PATIENCE);
        assert_eq!(tick(&mut links, 9), None);
        links
    }

    #[test]
    fn a_member_that_sends_by_stream_is_never_pinged() {
        let mut links = DeadLinks::default();
        links.on_sent(at(0), run(), || true);
        links.on_frame(run());
        assert!(links.is_empty() && tick(&mut links, 100).is_none());
        links.on_sent(at(0), run(), || false);
        assert!(links.is_empty(), "no member");
    }

    #[test]
    fn an_answer_by_stream_clears_the_link() {
        let mut links = asked(BOTH);
        links.on_answer(run(), 1);
        assert!(links.is_empty());
    }

    #[test]
    fn a_link_is_dead_if_only_the_datagram_is_answered_and_a_second_dead_one_means_that_streams_are_blocked() {
        let mut links = asked(BOTH);
        links.on_answer(run(), 2);
        assert_eq!(tick(&mut links, 10), Some(Verdict::Dead(run())));
        assert_eq!(tick(&mut links, 10), None, "it would go to the link that is being closed");
        assert_eq!(tick(&mut links, 11), Some(Verdict::Ping(run())));
        links.on_pinged(at(11), run(), BOTH, PATIENCE);
        links.on_answer(run(), 2);
        assert_eq!(tick(&mut links, 16), Some(Verdict::Blocked { run: run(), refused: false }));
        assert!(links.is_empty());
    }

    #[test]
    fn the_link_of_a_member_that_answers_nothing_is_left_alone() {
        let mut links = asked(BOTH);
        assert_eq!(tick(&mut links, 10), None);
        assert!(links.is_empty());
    }

    #[test]
    fn without_datagrams_silence_is_enough() {
        let mut links = asked(Pings { by_datagram: None, ..BOTH });
        assert_eq!(tick(&mut links, 10), Some(Verdict::Dead(run())));
    }

    #[test]
    fn two_refusals_and_an_answered_datagram_show_that_streams_are_blocked() {
        let mut links = DeadLinks::default();
        links.on_sent(at(0), run(), || true);
        links.on_refused(run());
        assert_eq!(tick(&mut links, 0), Some(Verdict::Ping(run())));
        links.on_pinged(at(0), run(), BOTH, PATIENCE);
        links.on_refused(run());
        assert_eq!(tick(&mut links, 0), None, "it may have died");
        links.on_answer(run(), 2);
        assert_eq!(tick(&mut links, 0), Some(Verdict::Blocked { run: run(), refused: true }));
    }

    #[test]
    fn if_a_lane_is_stuck_other_frames_by_stream_prove_nothing() {
        let mut links = DeadLinks::default();
        links.on_sent(at(0), run(), || true);
        let stuck = |links: &mut DeadLinks, s, stuck| links.on_tick(at(s), PATIENCE, |_| stuck);
        assert_eq!(stuck(&mut links, 1, true), Some(Verdict::Ping(run())));
        links.on_pinged(at(1), run(), BOTH, PATIENCE);
        links.on_frame(run());
        links.on_answer(run(), 2);
        assert_eq!(stuck(&mut links.clone(), 6, false), None, "it has got on since");
        assert_eq!(stuck(&mut links, 6, true), Some(Verdict::Dead(run())));
    }
}
