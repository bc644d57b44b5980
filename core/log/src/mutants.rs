//! Injected bugs for mutation testing of the log.

use bruit_base::mutation::mutants;

mutants! {
    /// A client's append returns before a majority of the stores has the event.
    ConfirmsUnsent,
    /// A client sends each event only once.
    NeverResends,
    /// A client's events name no predecessors.
    ClientNamesNothing,
    /// A store shows clients events that only a minority has.
    ShowsUncommitted,
    /// A store answers a client without asking the other stores.
    ServesWithoutSync,
    /// A client's reader continues at another store by its numeric place.
    ResumesByPlace,
    /// A client delivers a job once the stores that it reaches have the attempt, even if those are a minority.
    ConfirmsAttemptsAlone,
    /// A client delivers a job whose lease was revoked while it waited for the stores.
    DeliversRevokedJobs,
    /// A change of the stores does not wait for the progress of the groups.
    LeavesProgressBehind,
    /// A store that lacks a client's events tries to fetch them from that client.
    FetchesFromClients,
    /// A store gives one writer ID to several clients.
    BequeathsTwice,
    /// A store sends a client the topics that it may not read.
    ServesForbiddenTopics,
    /// Recovery keeps the part of a batch that reached the store before a crash.
    KeepsTornBatch,
    /// Recovery keeps a batch whose append returned an error.
    KeepsFailedBatch,
    /// Pages include records that are in the store but not committed.
    ServesUncommitted,
    /// The events of another member's batch are stored as they arrive.
    StoresPartOfBatch,
    /// A reader mistakes a damaged record for the end of the log.
    EndsAtDamage,
    /// A reader silently skips positions that the store no longer has.
    SkipsHoles,
    /// Events that the sender of a page has compacted away leave no note.
    ForgetsSkipped,
    /// An opening attributes every hole in a compacted log to compaction.
    TakesNoCensus,
    /// A member that catches up treats the events that its source has lost as compacted.
    IgnoresDoubt,
    /// A reader that resumes in total order silently skips the positions of removed events.
    SkipsNumbers,
    /// A member that may not read an event counts as a copy of it.
    CountsPlaceholders,
    /// A new sequencer fetches from nobody.
    ResumesAlone,
    /// A new sequencer ignores its predecessor's proposal.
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
    /// A compacted log is never restored after wide damage.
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
    /// A compacted log serves its holes as gaps while it is still restoring their events.
    ServesUnrestored,
    /// A reader resumes among events that a repair has reordered.
    TrustsShuffledPlaces,
    /// A group's new coordinator does not ask which jobs are running.
    SkipsSurvey,
    /// A replica acknowledges a duplicate although it lacks the original.
    AcksDuplicates,
    /// An in-memory log is handed over to any replica, however little that retains.
    HandsOverToAny,
    /// A member coordinates without the voters' lock.
    CoordinatesWithoutLock,
    /// A coordinator never revokes the jobs of a dead member.
    KeepsLeasesOfDead,
    /// A coordinator skips the events that its own replica lacks.
    SeeksNoJobs,
    /// An ordered group does not search for absent predecessors, and has no room to sort them in later.
    SeeksNoPredecessors,
    /// A group does not count the events of a lost tail as missing.
    OverlooksLostTail,
    /// Compaction removes an event through which later ones name their predecessors.
    CompactsPinned,
    /// A coordinator leases several events of one topic in an ordered group.
    IgnoresTopicOrder,
    /// A failed job is finished without a dead letter.
    DropsDeadLetters,
    /// An ordered group runs a new writer's jobs without asking what the other replicas have.
    SkipsBarrier,
    /// An ordered group follows the order of its coordinator's replica.
    OrdersByArrival,
    /// Jobs that wait for a retry count towards `max_unacked`.
    HaltsForRetries,
    /// Retention does not wait for the groups, despite `keep_unacked`.
    ExpiresUnacked,
    /// A full queue accepts appends.
    OverfillsQueue,
    /// A replica that has missed a group's deletion keeps the group.
    RevivesDeletedGroup,
    /// A group's start time is not replicated, so each coordinator applies its own.
    ForgetsStart,
    /// A redrive does not record which dead letters it has repeated.
    RedrivesTwice,
    /// A job is delivered before another replica has stored its attempt.
    DeliversUnstoredAttempts,
    /// An opening does not load the progress of its groups.
    ForgetsGroups,
    /// A replica accepts a gap while a member that keeps more is down.
    AwaitsNoStore,
    /// A member copies a compacted log although another replica has all events.
    CopiesCompacted,
    /// A replica that opens while the only durable replica is offline treats every idempotency key as new.
    AssumesNoHistory,
    /// A non-blocking purge runs before the appends that were called earlier are stored.
    PurgesEarly,
    /// A sequencer sends the commit notice before the anchors have stored its proposal.
    NotifiesEarly,
}
