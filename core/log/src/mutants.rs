//! The mutants of event logs.

use bruit_base::mutation::mutants;

mutants! {
    /// Recovery keeps the part of a batch that reached the store before a crash.
    KeepsTornBatch,
    /// Recovery keeps a batch whose append returned an error.
    KeepsFailedBatch,
    /// Pages include records that are in the store but not committed.
    ServesUncommitted,
    /// The events of another member's batch are stored as they arrive.
    StoresPartOfBatch,
    /// A reader takes a damaged record for the end of the log.
    EndsAtDamage,
    /// A reader passes over positions that the store no longer has.
    SkipsHoles,
    /// Events that the sender of a page has compacted away leave no note.
    ForgetsSkipped,
    /// An opening takes every hole in a compacted log for compaction.
    TakesNoCensus,
    /// A member that catches up takes the events that its source has lost for compacted ones.
    IgnoresDoubt,
    /// A reader that resumes in total order passes over the numbers of removed events.
    SkipsNumbers,
    /// A member that may not read an event counts as a copy of it.
    CountsPlaceholders,
    /// A new sequencer fetches from nobody.
    ResumesAlone,
    /// It ignores what its predecessor has proposed.
    DropsProposal,
    /// Cuts do not list their events, so positions depend on what a replica retains.
    ListsNothing,
    /// New readers get what retention has not removed from the store yet.
    ShowsExpired,
    /// Fetched events need no signature.
    TrustsFetchedEvents,
    /// Compaction keeps the event that arrived last.
    CompactsByArrival,
    /// Only records that the store recognizes are repaired.
    LeavesHoles,
    /// The same in a compacted log.
    NeverRestores,
    /// An opening does not know which events were compacted while the other replicas were down.
    ForgetsRemovals,
    /// A copy that has lost its last events does not wait for the replicas that are down.
    AwaitsNoTail,
    /// A lost tail is fetched to new positions although a hole precedes it.
    MovesTailAfterHole,
    /// An ordered reader ends although lost announcements have neither returned nor been given up.
    AwaitsNoCuts,
    /// A new sequencer relies on an anchor that is still waiting for its last events.
    ResumesWithoutTail,
    /// A member whose first missing event is damaged at its source gets no answer.
    WithholdsFirstPage,
    /// A compacted log passes its holes on as gaps while it is still seeking their events.
    ServesUnrestored,
    /// A reader resumes among events that a repair has reordered.
    TrustsShuffledPlaces,
    /// A group's new coordinator does not ask which jobs are running.
    SkipsSurvey,
    /// A member coordinates before it has a member table.
    SurveysNobody,
    /// A replica confirms a duplicate although it lacks the original.
    AcksDuplicates,
    /// An in-memory log is handed over to any replica, however little that retains.
    HandsOverToAny,
    /// It coordinates without the voters' lock.
    CoordinatesWithoutLock,
    /// It never takes back the jobs of a member that has died.
    KeepsLeasesOfDead,
    /// It skips the events that its own replica lacks.
    SeeksNoJobs,
    /// In an ordered group, it takes such events as they come.
    SeeksNoPredecessors,
    /// It does not count the events of a lost tail.
    OverlooksLostTail,
    /// Compaction removes an event through which later ones name their predecessors.
    CompactsPinned,
    /// It leases several events of one topic in an ordered group.
    IgnoresTopicOrder,
    /// A failed job is finished without a dead letter.
    DropsDeadLetters,
    /// An opening does not load the progress of its groups.
    ForgetsGroups,
    /// A replica accepts a gap while a member that keeps more is down.
    AwaitsNoStore,
    /// It copies a compacted log although another replica has all events.
    CopiesCompacted,
    /// A replica that opens while the only store is away takes every idempotency key for new.
    AssumesNoHistory,
    /// A non-blocking purge runs before the appends that were called earlier are stored.
    PurgesEarly,
}
