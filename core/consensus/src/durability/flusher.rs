//! Group commit: decides when a voter writes, and holds back the messages that promise more than is durable.
//!
//! One flush is in flight at a time, and the next takes all that has accumulated. Nothing is queued: a flush is cut from the log when
//! the driver asks for it.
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

/// The number of messages that wait for the hard state. Older ones are dropped, and Raft repeats them.
const HELD_MAX: usize = 32;

/// The pause after a failed write. Not derived.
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
    /// What the last flush had of the state that no message waits for, or `None` if the file is not sealed.
    lazy: Option<(Progress, Witness)>,
    wants_image: bool,
    /// The last flush has failed. The next one has an image, in case the file is beyond repair.
    is_retry: bool,
    /// The file of this generation is kept when another replaces it.
    pub replaced: Option<Generation>,
    /// The file has another member's name. It stays as it is until the voter leaves this state or has a message to send.
    pub dormant: Option<HardState>,
    is_failing: bool,
    /// Since when the next flush has been awaited.
    awaited: Option<Instant>,
    held: VecDeque<Addressed>,
    /// An acknowledgement of entries that are not durable yet, and since when the leader has had no answer.
    deferred: Option<(Addressed, Instant)>,
}

/// The applied index, and the roster's generation and number.
type Progress = (Index, Generation, u64);

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Clean,
    /// Only state that no message waits for has changed.
    Dirty {
        due: Instant,
    },
    /// The driver is to be woken, or has been.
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
    /// For a store that has counted so many writes.
    pub fn new(writes: u64) -> Flusher {
        Flusher { opened: writes, writes, ..Flusher::default() }
    }

    /// Another voter of this member has used the store meanwhile.
    pub fn start_over(&mut self, raft: &mut Raft) {
        *self = Flusher { opened: self.opened, writes: self.writes, ..Flusher::default() };
        raft.use_store();
    }

    /// Makes a flush of the whole state due, which does not depend on the outcome of one in flight.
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

    /// Returns `true` once when a write hangs. Storing a whole snapshot may take any time.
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

    /// Returns all that the store lacks. Only a node that is stopping may call it before the last flush has ended.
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

    /// Handles the end of a flush, which has failed if there is no `result`. Released messages go to `cx.out`.
    pub fn on_flushed(&mut self, cx: &mut Cx<'_>, raft: &mut Raft, result: Option<Flushed>) {
        let Stage::Writing { hard, writes } = self.stage else { return };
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

    /// Moves a message to `ready` if it may be sent now, and otherwise keeps it.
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

    /// Whether the last flush has failed, or this one hangs.
    pub fn is_failing(&self) -> bool {
        self.is_failing
    }
}

/// The durable part of an acknowledgement, if that is only a part. While a snapshot is being stored there is none, because the leader
/// would send another.
fn clipped((to, message): &Addressed, raft: &Raft) -> Option<Addressed> {
    let (Call::Appended { round, upto, .. }, durable) = (&message.call, raft.durable()) else { return None };
    let call = Call::Appended { round: *round, matched: true, upto: durable };
    (Index(0) < durable && durable < *upto).then(|| (*to, Message::new(message.group, message.term, call)))
}
