//! The mutants of voters and their clients.

use bruit_base::mutation::mutants;

mutants! {
    // Raft.
    /// An election timeout starts an election without a pre-vote.
    NoPreVote,
    /// Entries of earlier terms are committed by counting (Raft, figure 8).
    CountsOldTerms,
    /// A voter grants its vote to the first candidate, whatever that candidate's log.
    IgnoresLogs,
    /// A leader never confirms its leadership.
    NeverConfirms,
    /// Half of the voters count as a quorum.
    Half,
    /// A configuration change skips joint consensus.
    NoJointChange,
    /// A server stops campaigning as soon as its log has the entry that removes it.
    RetiresEarly,
    /// A configuration change starts although most of the new voters are down.
    ChangesWithoutMajority,
    /// A voter whose seat was removed, or whose generation was replaced, keeps acting as a voter.
    Clings,
    /// A generation starts although a majority of the previous one is alive.
    HastyFounder,
    /// The next generation takes its number from the clock alone.
    Forgetful,
    /// A founder drops the entries that it has not applied.
    DropsTail,
    /// `quorum_recovery = manual` has no effect.
    RecoversUnasked,
    // Durable voters.
    /// A follower acknowledges entries before they are durable.
    AcksUnsynced,
    /// The leader counts its own copy before it is durable.
    CountsUnsynced,
    /// A server answers before its term and vote are durable.
    VotesUnsynced,
    /// A voter keeps its id although its store is damaged.
    TrustsDamage,
    /// Peers accept a rolled-back store.
    TrustsBackups,
    /// A follower keeps committed entries that the leader's log contradicts.
    IgnoresContradiction,
    /// A failed write forces a rewrite of the store, which needs space for a second copy.
    RewritesAfterFailure,
    /// A voter whose `data_dir` is unusable runs as a volatile one.
    VotesWithoutStore,
    /// Voters that cannot read their stores start a new generation without an operator.
    ReplacesUnreadStore,
    /// A store under another member's name is ignored.
    IgnoresRenamedStore,
    /// The keys of a replaced generation are not saved.
    DropsReplacedKeys,

    // Sessions and claims.
    /// Every new leader grants all sessions a full lease.
    RestartsLeases,
    /// A new leader ignores its voters' lists of overdue sessions.
    TrustsOwnList,
    /// A new leader ends sessions whose renewals it has not seen.
    HastyLeader,
    /// A new generation grants claims at once.
    Restless,
    /// The leader expires a session with no margin for clock drift.
    NoMargin,
    /// Abandoned claims are never ended.
    Hoarder,
    /// The leader proposes commands that the oldest voter does not understand.
    Modern,
    /// A client counts its lease from the arrival of the reply.
    CountsFromReceipt,
    /// A client reports its claims without checking for expiry.
    Timeless,
    /// Followers do not forward requests.
    Aloof,
    /// A new leader waits for its clients to retry.
    GreetsNobody,
    /// A follower waits for the election timeout although its leader's process has exited.
    AwaitsExitedLeader,
    /// A claim is reported as held during its hand-over.
    HoldsOn,
    /// A client retries an act that its previous session may have applied.
    Repeats,
    /// A process exit ends claims that are delegated to other processes.
    IgnoresDelegates,
    /// A claim is released while it is still delegated.
    DropsDelegates,
    /// A client accepts grants while the leases of another group may be running.
    NoEmbargo,
    /// A client keeps a claim although another group has issued higher fencing tokens for its key.
    KeepsLowTokens,
    /// A request omits the unanswered acts before its new ones.
    Overtakes,
    /// A replica shows each page of changes as it arrives.
    ShowsPages,
    /// A generation grants claims before the clock has passed its number.
    ReusesSeconds,
    // Transactions and reads.
    /// The leader serves a read without confirming its leadership with a majority.
    ReadsUnconfirmed,
    /// A write is sent without its conditions.
    DropsConditions,
    /// A watch skips compacted changes without a gap.
    HidesGaps,
    /// A client lets its session expire although it owns ephemeral values.
    AbandonsEphemerals,
    /// The replicated clock gains each new leader's uptime.
    TicksFromBoot,
    // Periodic jobs.
    /// The holder of a job's lock runs it without reading its record.
    RunsJobUnread,
    /// A run that fell due while no member had the job is skipped.
    SkipsMissedRun,
    /// A record from the future holds a job back until its time.
    TrustsRecordedClock,
    /// A record from the future is replaced although its writer still runs the job.
    TrustsOwnClock,
    // The engine.
    /// A refused connection counts as proof that a process has exited.
    TrustsRefusals,
    /// A leaving member releases its claims while the application is still using them.
    LeavesEarly,
    /// Of two unrelated groups the later one wins.
    NewestWins,
    /// A stored group without a majority yields to any working one.
    YieldsStoredGroup,
    /// A restart revives a stored group that has lost to another.
    RevivesDefeatedGroup,
    /// A member founds a group without regard to what other members publish.
    FoundsBlindly,
    /// `reset_voters` does not ask the voters first.
    ResetsUnasked,
    /// A member's claims end when gossip declares it dead.
    Gullible,
    /// Consensus messages queue behind the application's unread messages.
    StandsInLine,
    /// A member that has lost the voters waits for partition healing.
    NeverReconnects,
    /// Small messages never fall back to the link.
    NeedsDatagrams,
    /// Large messages never fall back to datagrams.
    NeedsStreams,
    /// A payload is sent again although the link still carries it.
    ResendsPayloads,
    /// The election timeout never grows.
    HastyElections,
    /// A short silence restarts a snapshot transfer.
    RestartsSnapshots,
    /// A client sends large writes to the next voter whenever their commit is slow.
    RepeatsActs,
}
