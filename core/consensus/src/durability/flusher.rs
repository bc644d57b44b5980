//! Group commit: decides when a voter writes, and holds back the messages that promise more than is durable.
//!
//! One flush is in flight at a time, and the next covers everything that has accumulated. There is no queue: a flush is
//! built from the log when the driver asks for it.
//!
//! | message | waits for |
//! |---|---|
//! | any | the id, generation, term and vote |
//! | a follower's acknowledgement | its entries. If the disk is slow, it also goes out at once for the durable entries, so renewals never wait for a disk |
//! | the leader's entries | nothing more: it writes in parallel with its followers (dissertation §10.2.1) |
//!
//! A voter without a log writes nothing. If it restarts, it is a new server.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::super::machine::Machine;
use super::super::mutants::{Mutant, Rules};
use super::super::raft::{Cx, HardState, Raft, Timing};
use super::record::Batch;
use super::store::{Flush, Flushed, Image};
use super::witness::Witness;
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::quorum::{Call, Generation, Index, Message};
use bruit_base::wire::voter_trailer::StoreMark;

/// The maximum number of messages held until the hard state is durable. Older ones are dropped, and Raft retransmits
/// them.
const HELD_MAX: usize = 32;

/// The retry delay after a failed write. Not derived.
const RETRY: Duration = Duration::from_secs(1);

/// A write that takes this long counts as failing. Not derived.
const HANG: Duration = Duration::from_secs(10);

type Addressed = (RunId, Message);

#[derive(Debug, Default)]
pub struct Flusher {
    stage: Stage,
    /// `None` until this run has written.
    durable: Option<HardState>,
    /// The counts in the [`StoreMark`].
    opened: u64,
    writes: u64,
    /// The non-urgent state as of the last flush, or `None` if the file is not sealed.
    lazy: Option<(Progress, Witness)>,
    wants_image: bool,
    /// The last flush failed. The next one includes an image, in case the file is beyond repair.
    is_retry: bool,
    /// The file of this generation is kept when another replaces it.
    pub replaced: Option<Generation>,
    /// The file was written under another member's name. It is left untouched until the hard state differs from this
    /// one or the voter has a message to send.
    pub dormant: Option<HardState>,
    is_failing: bool,
    /// When the wait for the next flush began.
    awaited: Option<Instant>,
    /// How long the last two flushes took.
    times: [Duration; 2],
    held: VecDeque<Addressed>,
    /// An acknowledgement of entries that are not durable yet, and when it was first deferred.
    deferred: Option<(Addressed, Instant)>,
}

/// The applied index, and the roster's generation and number.
type Progress = (Index, Generation, u64);

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Clean,
    /// Only non-urgent state has changed: no message waits for it.
    Dirty {
        due: Instant,
    },
    /// A flush is due. `is_announced` is set once the driver has been notified.
    Due {
        is_announced: bool,
    },
    Writing {
        hard: HardState,
        writes: u64,
    },
    Failed {
        until: Instant,
    },
}

fn progress(raft: &Raft) -> Progress {
    (raft.applied(), raft.known_roster().group, raft.known_roster().change)
}

impl Flusher {
    /// Creates a flusher for a store whose write count is `writes`.
    pub fn new(writes: u64) -> Flusher {
        Flusher { opened: writes, writes, ..Flusher::default() }
    }

    /// Resets the flusher after another voter of this member has used the store.
    pub fn start_over(&mut self, raft: &mut Raft) {
        *self = Flusher { opened: self.opened, writes: self.writes, ..Flusher::default() };
        raft.use_store();
    }

    /// Schedules a flush of the whole state, which is independent of the outcome of any flush in flight.
    pub fn rewrite(&mut self, raft: &mut Raft) {
        self.start_over(raft);
        self.stage = Stage::Due { is_announced: true };
    }

    /// Schedules the next flush. Call it at the end of every turn.
    pub fn schedule(&mut self, now: Instant, timing: Timing, raft: &Raft, witness: &Witness) {
        self.dormant.take_if(|hard| *hard != raft.hard_state() || !self.held.is_empty());
        self.stage = match self.stage {
            _ if !raft.group().exists() || self.dormant.is_some() => return,
            Stage::Clean | Stage::Dirty { .. } if self.is_urgent(raft) || self.wants_image => {
                Stage::Due { is_announced: false }
            }
            Stage::Dirty { due } | Stage::Failed { until: due } if due <= now => Stage::Due { is_announced: false },
            Stage::Clean if self.lazy.as_ref().is_none_or(|lazy| (lazy.0, &lazy.1) != (progress(raft), witness)) => {
                Stage::Dirty { due: now + timing.heartbeat }
            }
            stage => stage,
        };
    }

    /// Returns `true` once when a write hangs. Storing a whole snapshot has no time limit.
    pub fn detect_hang(&mut self, now: Instant, raft: &Raft) -> bool {
        let is_awaited = matches!(self.stage, Stage::Due { .. } | Stage::Writing { .. }) && raft.durable() > Index(0);
        is_awaited && *self.awaited.get_or_insert(now) + HANG <= now && !core::mem::replace(&mut self.is_failing, true)
    }

    fn is_urgent(&self, raft: &Raft) -> bool {
        self.durable != Some(raft.hard_state()) || raft.has_unsubmitted()
    }

    pub fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Dirty { due } | Stage::Failed { until: due } => Some(due),
            Stage::Clean | Stage::Due { .. } | Stage::Writing { .. } => None,
        }
    }

    /// Returns `true` once when a flush is due.
    pub fn announce(&mut self) -> bool {
        let Stage::Due { is_announced } = &mut self.stage else { return false };
        !core::mem::replace(is_announced, true)
    }

    /// Returns everything that is not stored yet. Only a stopping node may call it while a flush is in flight.
    pub fn take(&mut self, raft: &mut Raft, machine: &Machine, witness: &Witness, option: u64) -> Option<Flush> {
        let before = match self.stage {
            Stage::Clean => return None,
            Stage::Writing { writes, .. } => writes,
            _ => self.writes,
        };
        let (is_idle, starts_over) = (!self.is_urgent(raft), raft.needs_snapshot());
        let has_image = core::mem::take(&mut self.wants_image) || starts_over || self.is_retry;
        let image = has_image.then(|| Image { base: raft.snapshot_base(), machine: machine.clone() });
        let (saved, after, entries) = raft.submit(has_image);
        // An idle write promises nothing. If it counted, voters would keep storing each other's counts.
        let writes = before + u64::from(!is_idle);
        self.stage = Stage::Writing { hard: saved.hard, writes };
        self.lazy = is_idle.then(|| (progress(raft), witness.clone()));
        let batch = Batch { saved, writes, witness: witness.clone(), option, after, entries };
        Some(Flush {
            batch,
            image,
            starts_over,
            is_retry: self.is_retry,
            replaced: self.replaced,
            is_idle,
            state_size: machine.weight() as u64,
        })
    }

    /// Handles a completed flush; `result` is `None` if it failed. Released messages go to `cx.out`.
    pub fn on_flushed(&mut self, cx: &mut Cx<'_>, raft: &mut Raft, result: Option<Flushed>) {
        let Stage::Writing { hard, writes } = self.stage else { return };
        self.times = [self.times[1], self.awaited.map_or(Duration::ZERO, |at| cx.now.since(at))];
        (self.is_failing, self.is_retry, self.awaited) = (result.is_none(), result.is_none(), None);
        let Some(Flushed { wants_image }) = result else {
            self.stage = Stage::Failed { until: cx.now + RETRY };
            return raft.on_store_failed();
        };
        (self.stage, self.durable, self.writes, self.wants_image) = (Stage::Clean, Some(hard), writes, wants_image);
        cx.out.extend(self.held.drain(..));
        if let Some((acknowledgement, _)) = self.deferred.take() {
            cx.out.extend(clipped(&acknowledgement, raft));
            cx.out.push(acknowledgement);
        }
        raft.on_stored(cx);
    }

    /// Moves a message to `ready` if it may be sent now, and otherwise holds it back.
    pub fn gate(
        &mut self,
        (now, timing): (Instant, Timing),
        raft: &Raft,
        rules: Rules,
        mut addressed: Addressed,
        ready: &mut Vec<Addressed>,
    ) {
        if raft.group().exists() && self.durable != Some(raft.hard_state()) && !rules.lack(Mutant::VotesUnsynced) {
            self.held.drain(..(self.held.len() + 1).saturating_sub(HELD_MAX));
            return self.held.push_back(addressed);
        }
        let is_current = |message: &Message| (message.group, message.term) == (raft.group(), raft.term());
        let is_stale = !is_current(&addressed.1);
        match &mut addressed.1.call {
            // A later leader may have replaced these entries before they were written.
            Call::Appended { matched: true, .. } if is_stale => {}
            Call::Appended { matched: true, round, upto }
                if *upto > raft.durable() && !rules.lack(Mutant::AcksUnsynced) =>
            {
                let mut since = now;
                if let Some(((_, earlier), at)) = self.deferred.take().filter(|((_, earlier), _)| is_current(earlier))
                    && let Call::Appended { round: earlier_round, upto: earlier_upto, .. } = earlier.call
                {
                    (*round, *upto, since) = (earlier_round.max(*round), earlier_upto.max(*upto), at);
                }
                if since + timing.heartbeat / 8 <= now {
                    ready.extend(clipped(&addressed, raft));
                }
                self.deferred = Some((addressed, since));
            }
            _ => ready.push(addressed),
        }
    }

    pub fn mark(&self, raft: &Raft) -> StoreMark {
        StoreMark { id: raft.run(), opened: self.opened, writes: self.writes }
    }

    /// How long a flush takes. One slow write, such as a snapshot, does not count.
    pub fn time(&self) -> Duration {
        self.times[0].min(self.times[1])
    }

    /// Whether the last flush failed, or the current one hangs.
    pub fn is_failing(&self) -> bool {
        self.is_failing
    }
}

/// Clips an acknowledgement to its durable prefix, if that is shorter. Returns `None` while a snapshot is being stored,
/// because the leader would send another.
fn clipped((to, message): &Addressed, raft: &Raft) -> Option<Addressed> {
    let (Call::Appended { round, upto, .. }, durable) = (&message.call, raft.durable()) else { return None };
    let call = Call::Appended { round: *round, matched: true, upto: durable };
    (Index(0) < durable && durable < *upto).then(|| (*to, Message::new(message.group, message.term, call)))
}
