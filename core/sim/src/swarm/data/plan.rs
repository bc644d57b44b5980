//! What a seed of the data swarm uses, and which faults it has.

use alloc::string::String;
use alloc::vec::Vec;

use bruit_proto::crdt::replica::Kind;
use bruit_proto::crdt::{journal, mutants as replica};
use bruit_proto::executor::opening::Tuning;
use bruit_proto::log;
use bruit_proto::replication::enrollment;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

use super::run;
use crate::world::small_sizes;

/// Lower seeds are never signed, because regression tests depend on their timing.
const SIGNED_FROM: u64 = 20_000_000;
/// The same for `keep_writer_ids`.
const KEPT_IDS_FROM: u64 = 22_000_000;
/// The same for several voters that are down at once.
const VOTER_OUTAGES_FROM: u64 = 23_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub seed: u64,
    /// How many members start. The first three are the seeds and the voters, and never leave.
    pub members: usize,
    /// The first member has no seeds.
    pub has_root: bool,
    /// Members have a `data_dir`.
    pub is_durable: bool,
    /// Members take locks.
    pub has_locks: bool,
    /// The log has a total order.
    pub is_ordered: bool,
    pub retention: Retention,
    /// Only two members may read one topic of the log.
    pub has_secrets: bool,
    /// Some batches of events take several writes, and some broadcasts many packets.
    pub has_large_writes: bool,
    /// Some values of the map and the set expire, and the counter has a window.
    pub has_ttls: bool,
    /// The wall clocks differ by seconds.
    pub has_clock_skew: bool,
    pub faults: Vec<Fault>,
    /// The members consume the log as a group.
    pub has_group: bool,
    /// The members have certificates, and require signed data.
    pub is_signed: bool,
    pub keeps_writer_ids: bool,
    /// Durable voters crash and restart together.
    pub has_voter_outages: bool,
    /// Each round has faults, and then a time without any, in which the members must converge.
    pub rounds: usize,
    pub mutant: Option<Mutant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    All,
    /// `keep_events`
    ByCount,
    /// `keep_bytes`
    BySize,
    /// `keep_time`
    ByAge,
    /// `keep_of_topic = 1`
    ByTopic,
    /// `keep_of_member`
    ByMember,
}

impl Retention {
    /// Whether it removes the oldest events of the log, rather than single ones.
    pub fn truncates(self) -> bool {
        matches!(self, Retention::ByCount | Retention::BySize | Retention::ByAge)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    PacketLoss,
    Partition,
    /// It outlasts `forget_dead`.
    LongPartition,
    Kill,
    CleanStop,
    /// In the middle of a write, a sync or a change of names.
    PowerCut,
    /// All machines at once.
    Blackout,
    /// A writer dies as soon as a grown replica set has confirmed its write.
    CrashAtAcknowledgement,
    /// One write or sync fails.
    DiskError,
    FullDisk,
    /// A block becomes unreadable, or a bit flips, while the member is down.
    BadSector,
    LostSegment,
    RestoredBackup,
    /// The same name and address, with an empty disk.
    ReplacedMachine,
    /// A member restarts, and opens nothing.
    IdleRestart,
    Joiner,
    /// Members join, write, and leave together.
    ShortLives,
    /// A member closes something, and opens it again later.
    Close,
}

impl Fault {
    pub const ALL: [Fault; 18] = [
        Fault::PacketLoss,
        Fault::Partition,
        Fault::LongPartition,
        Fault::Kill,
        Fault::CleanStop,
        Fault::PowerCut,
        Fault::Blackout,
        Fault::CrashAtAcknowledgement,
        Fault::DiskError,
        Fault::FullDisk,
        Fault::BadSector,
        Fault::LostSegment,
        Fault::RestoredBackup,
        Fault::ReplacedMachine,
        Fault::IdleRestart,
        Fault::Joiner,
        Fault::ShortLives,
        Fault::Close,
    ];
}

/// One rule of the shipping code that a run does without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    Enrollment(enrollment::Mutant),
    Journal(journal::Mutant),
    Replica(replica::Mutant),
    Log(log::mutants::Mutant),
}

impl Mutant {
    pub fn all() -> Vec<Mutant> {
        let enrollment = enrollment::Mutant::ALL.iter().copied().map(Mutant::Enrollment);
        let journal = journal::Mutant::ALL.iter().copied().map(Mutant::Journal);
        let replica = replica::Mutant::ALL.iter().copied().map(Mutant::Replica);
        enrollment
            .chain(journal)
            .chain(replica)
            .chain(log::mutants::Mutant::ALL.iter().copied().map(Mutant::Log))
            .collect()
    }

    /// The first of these seeds that fails with this mutant and passes without it, and its failure.
    pub fn find(self, seeds: impl IntoIterator<Item = u64>) -> Option<(u64, String)> {
        use {enrollment::Mutant as Set, log::mutants::Mutant as Log};
        if self.is_of_stores() {
            let edition = if self == Mutant::Enrollment(Set::OpensStaleStore) { 2 } else { 1 };
            let failure = |seed, mutant| crate::swarm::stores::run_in_edition(seed, mutant, edition).failure;
            return seeds
                .into_iter()
                .find_map(|seed| Some((seed, failure(seed, Some(self)).filter(|_| failure(seed, None).is_none())?)));
        }
        let is_signed =
            matches!(self, Mutant::Replica(replica::Mutant::TrustsPages) | Mutant::Log(Log::TrustsFetchedEvents));
        // Few outages expose these, so every seed gets one.
        let needs_outage =
            matches!(self, Mutant::Log(Log::AwaitsNoCuts | Log::ResumesWithoutTail | Log::WithholdsFirstPage));
        let needs_keeper = matches!(
            self,
            Mutant::Enrollment(Set::IgnoresOtherNewcomers | Set::TrustsNewCopy | Set::HidesProvisionalCopy)
        );
        let only = |faults: &[Fault], seed| Plan { faults: faults.into(), rounds: 0, ..Plan::draw(seed) };
        let base = |seed| match (needs_outage, needs_keeper) {
            (true, _) => only(&[Fault::Joiner, Fault::LostSegment], seed),
            (_, true) => only(&[Fault::IdleRestart], seed),
            _ => Plan::draw(seed),
        };
        // A run has a group only if the mutant needs one.
        let draw = |seed| [false, true].map(|has_group| Plan { has_group, is_signed, ..base(seed) }).into_iter();
        let mut plans = seeds.into_iter().filter_map(|seed| draw(seed).find(|plan| self.can_show_in(plan)));
        plans.find_map(|plan| {
            let failure = run(&Plan { mutant: Some(self), ..plan.clone() }).failure?;
            run(&plan).failure.is_none().then_some((plan.seed, failure))
        })
    }

    /// Whether the [stores swarm](crate::swarm::stores) catches it instead.
    pub fn is_of_stores(self) -> bool {
        use {enrollment::Mutant as Set, log::mutants::Mutant as Log};
        matches!(
            self,
            Mutant::Enrollment(
                Set::IgnoresEpochs
                    | Set::CountsEmptiedStore
                    | Set::SyncsWithOneStore
                    | Set::SyncsWithFewest
                    | Set::CountsClients
                    | Set::ChangesStoresAtOnce
                    | Set::NeverJoinsAgain
                    | Set::OpensStaleStore
                    | Set::HearsStaleMembers,
            ) | Mutant::Log(
                Log::ConfirmsUnsent
                    | Log::NeverResends
                    | Log::ClientNamesNothing
                    | Log::ShowsUncommitted
                    | Log::ServesWithoutSync
                    | Log::ResumesByPlace
                    | Log::ConfirmsAttemptsAlone
                    | Log::DeliversRevokedJobs
                    | Log::LeavesProgressBehind
                    | Log::BequeathsTwice
                    | Log::FetchesFromClients
                    | Log::ServesForbiddenTopics,
            )
        )
    }

    /// Whether a plan has what it takes to expose this mutant. A search skips the others.
    fn can_show_in(self, plan: &Plan) -> bool {
        use {enrollment::Mutant as Set, journal::Mutant as Journal, log::mutants::Mutant as Log};
        let has = |fault| plan.is_durable && plan.has(fault);
        let (keeps_all, compacts) = (plan.retention == Retention::All, plan.retention == Retention::ByTopic);
        match self {
            Mutant::Enrollment(Set::FoundsBlindly) => has(Fault::Partition) && has(Fault::Joiner),
            Mutant::Enrollment(Set::ForgetsStoredSet) => has(Fault::Partition),
            Mutant::Enrollment(Set::ExpiresInMinority) => has(Fault::LongPartition),
            Mutant::Enrollment(Set::CountsWhileLeaving | Set::LeavesUnheard | Set::NeverParks) => {
                has(Fault::ShortLives)
            }
            Mutant::Enrollment(
                Set::ReaderLeavesSilently
                | Set::IgnoresRefusals
                | Set::ForgetsCrash
                | Set::ParksOnlyElsewhere
                | Set::AwaitsStalledSource
                | Set::NeverRedials
                | Set::SkipsClosingPeers,
            ) => plan.has(Fault::Kill),
            Mutant::Enrollment(Set::IgnoresClosedStores) => {
                plan.has_root && has(Fault::IdleRestart) && has(Fault::Joiner)
            }
            Mutant::Enrollment(
                Set::AwaitsNoSource
                | Set::HidesShortfall
                | Set::ForgetsBacklog
                | Set::SendsNoBacklog
                | Set::ForgetsUnreached
                | Set::IgnoresSilentSeed
                | Set::ParksWithoutBacklog,
            ) => plan.has(Fault::Joiner) && plan.has(Fault::Kill),
            Mutant::Enrollment(Set::OpensWithoutUnreached | Set::OutrunsWitnesses | Set::OpensAlone) => {
                plan.has(Fault::Joiner)
            }
            Mutant::Enrollment(Set::AcksBeforeStoring) => has(Fault::CrashAtAcknowledgement),
            Mutant::Journal(Journal::SkipsDeletions | Journal::SkipsCatchUps | Journal::TrustsSnapshot) => {
                has(Fault::Kill) || has(Fault::CleanStop)
            }
            Mutant::Enrollment(
                Set::ForgetsHolders
                | Set::InheritsNoHolders
                | Set::OverlooksClosers
                | Set::ReplacesUnseenHolders
                | Set::AcksGaps,
            )
            | Mutant::Log(
                Log::AwaitsNoStore
                | Log::AssumesNoHistory
                | Log::CopiesCompacted
                | Log::AcksDuplicates
                | Log::HandsOverToAny,
            ) => plan.has(Fault::CleanStop),
            Mutant::Enrollment(Set::IgnoresOtherNewcomers | Set::TrustsNewCopy | Set::HidesProvisionalCopy) => {
                plan.has(Fault::IdleRestart)
            }
            Mutant::Enrollment(Set::ResendsPages | Set::SendsUnwantedPages | Set::ClosesDuringTransfer) => {
                plan.has_slow_link()
            }
            Mutant::Enrollment(Set::AcksUnsynced) => plan.is_durable,
            Mutant::Replica(replica::Mutant::ShowsDeadOwners | replica::Mutant::ForgetsEphemerals) => {
                plan.has(Fault::LongPartition)
            }
            Mutant::Replica(replica::Mutant::KeepsIdInLocker | replica::Mutant::LosesTail) => has(Fault::ShortLives),
            Mutant::Replica(replica::Mutant::TrustsPages) | Mutant::Log(Log::TrustsFetchedEvents) => plan.is_signed,
            Mutant::Replica(_) => plan.has(Fault::ShortLives),
            Mutant::Journal(Journal::BacksOffAtStop) => has(Fault::FullDisk),
            Mutant::Journal(Journal::LoadsUncommitted | Journal::CommitsUnsynced) => has(Fault::PowerCut),
            Mutant::Journal(Journal::CoversLostRecords) => has(Fault::BadSector),
            Mutant::Log(Log::KeepsTornBatch) => keeps_all && has(Fault::PowerCut),
            Mutant::Log(Log::PurgesEarly) => plan.has(Fault::PowerCut),
            Mutant::Log(Log::KeepsFailedBatch) => has(Fault::DiskError),
            Mutant::Log(Log::ServesUncommitted) => {
                plan.has_large_writes && (has(Fault::DiskError) || has(Fault::FullDisk))
            }
            Mutant::Log(Log::StoresPartOfBatch) => keeps_all,
            Mutant::Log(Log::EndsAtDamage) => keeps_all && has(Fault::BadSector),
            Mutant::Log(Log::SkipsHoles) => !keeps_all,
            Mutant::Log(Log::ForgetsSkipped | Log::CompactsByArrival) => compacts && !plan.is_ordered,
            Mutant::Log(Log::TakesNoCensus | Log::IgnoresDoubt) => compacts && has(Fault::LostSegment),
            Mutant::Log(
                Log::AwaitsNoTail
                | Log::ForgetsRemovals
                | Log::OverlooksLostTail
                | Log::AwaitsNoCuts
                | Log::WithholdsFirstPage
                | Log::ResumesWithoutTail
                | Log::ServesUnrestored,
            ) => plan.has(Fault::Joiner) && plan.has(Fault::LostSegment),
            Mutant::Enrollment(Set::NeverFollowsUp) | Mutant::Log(Log::CompactsPinned) => {
                plan.has(Fault::ShortLives) && plan.has(Fault::PowerCut)
            }
            Mutant::Log(Log::NeverRestores) => compacts && plan.is_durable,
            Mutant::Log(Log::CountsPlaceholders) => plan.has_secrets,
            Mutant::Log(Log::ResumesAlone | Log::DropsProposal | Log::NotifiesEarly) => {
                plan.is_durable && plan.is_ordered
            }
            Mutant::Log(Log::ListsNothing | Log::SkipsNumbers) => compacts && plan.is_ordered,
            Mutant::Log(Log::LeavesHoles | Log::MovesTailAfterHole | Log::TrustsShuffledPlaces) => {
                keeps_all && plan.is_durable
            }
            Mutant::Log(Log::CoordinatesWithoutLock) => plan.has_group && plan.has_voters(),
            Mutant::Log(
                Log::SkipsSurvey
                | Log::KeepsLeasesOfDead
                | Log::SeeksNoJobs
                | Log::SeeksNoPredecessors
                | Log::IgnoresTopicOrder
                | Log::DropsDeadLetters
                | Log::ExpiresUnacked
                | Log::OverfillsQueue
                | Log::RevivesDeletedGroup
                | Log::ForgetsStart
                | Log::RedrivesTwice
                | Log::SkipsBarrier
                | Log::OrdersByArrival
                | Log::HaltsForRetries
                | Log::DeliversUnstoredAttempts
                | Log::ForgetsGroups,
            ) => plan.has_group,
            Mutant::Log(Log::ShowsExpired) => plan.retention == Retention::ByCount,
            _ => self.is_of_stores(),
        }
    }
}

impl Plan {
    pub fn draw(seed: u64) -> Plan {
        let rng = &mut Rng::new(seed ^ 0x6461_7461);
        let is_likely = |fault: Fault| matches!(fault, Fault::Partition | Fault::Joiner);
        Plan {
            seed,
            members: 3 + rng.index(3),
            has_root: rng.chance(1, 2),
            is_durable: rng.chance(5, 6),
            has_locks: rng.chance(1, 5),
            is_ordered: rng.chance(1, 4),
            retention: match rng.index(12) {
                0..5 => Retention::All,
                5..8 => Retention::ByTopic,
                other => [Retention::ByCount, Retention::BySize, Retention::ByAge, Retention::ByMember][other - 8],
            },
            has_secrets: rng.chance(1, 5),
            has_large_writes: rng.chance(1, 6),
            has_ttls: rng.chance(1, 3),
            has_clock_skew: rng.chance(1, 4),
            faults: Fault::ALL.into_iter().filter(|&fault| rng.chance(1 + u64::from(is_likely(fault)), 3)).collect(),
            has_group: rng.chance(1, 3),
            is_signed: seed >= SIGNED_FROM && rng.chance(1, 8),
            keeps_writer_ids: seed >= KEPT_IDS_FROM && rng.chance(1, 4),
            has_voter_outages: seed >= VOTER_OUTAGES_FROM,
            rounds: 3,
            mutant: None,
        }
    }

    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    pub fn has_slow_link(&self) -> bool {
        self.has(Fault::Joiner) && self.has(Fault::PacketLoss)
    }

    /// Agreed state needs a majority, so in each round of such a plan only one voter loses its state.
    pub fn has_voters(&self) -> bool {
        self.has_locks || self.is_ordered
    }

    /// The window of a collection of that kind.
    pub(super) fn window(&self, kind: Kind) -> Duration {
        if self.has_ttls && kind == Kind::Counter { Duration::from_secs(2) } else { Duration::ZERO }
    }

    pub(in crate::swarm) fn tuning(&self) -> Tuning {
        let mut tuning = small_sizes();
        if self.has_large_writes {
            tuning.log_page = Tuning::default().log_page;
        }
        match self.mutant {
            Some(Mutant::Enrollment(mutant)) => tuning.enrollment_rules = enrollment::Rules::without(Some(mutant)),
            Some(Mutant::Journal(mutant)) => tuning.journal_rules = journal::Rules::without(Some(mutant)),
            Some(Mutant::Log(mutant)) => tuning.log_rules = log::mutants::Rules::without(Some(mutant)),
            Some(Mutant::Replica(mutant)) => tuning.replica_rules = replica::Rules::without(Some(mutant)),
            None => {}
        }
        tuning
    }
}
