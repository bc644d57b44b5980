//! The mutants of voters and their clients.

use bruit_base::mutation::mutants;

mutants! {
    // Raft.
    /// A timeout begins an election at once.
    NoPreVote,
    /// Entries of earlier terms are committed by counting (Raft, figure 8).
    CountsOldTerms,
    /// A voter grants its vote to the first candidate, whatever that candidate's log.
    IgnoresLogs,
    /// A leader never confirms its leadership.
    NeverConfirms,
    /// Half of the voters are enough.
    Half,
    /// New voters decide without the old ones.
    NoJointChange,
    /// A server stops campaigning as soon as its log has the entry that removes it.
    RetiresEarly,
    /// A change of the voters begins although most of the new ones are down.
    ChangesWithoutMajority,
    /// A voter whose seat was removed, or whose generation was replaced, keeps acting as a voter.
    Clings,
    /// A generation begins although a majority of the last one lives.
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
    /// Peers accept a store that has gone back.
    TrustsBackups,
    /// A failed write makes the store start over, which needs room for a second copy.
    RewritesAfterFailure,
    /// A voter whose `data_dir` is unusable runs as a volatile one.
    VotesWithoutStore,
    /// Voters that cannot read their stores start over by themselves.
    ReplacesUnreadStore,
    /// A store under another member's name is ignored.
    IgnoresRenamedStore,
    /// The keys of a replaced generation are not saved.
    DropsReplacedKeys,

    // Sessions and claims.
    /// Every new leader gives all sessions a whole lease.
    RestartsLeases,
    /// A new leader ignores its voters' lists of overdue sessions.
    TrustsOwnList,
    /// A new leader ends sessions whose renewals it has not seen.
    HastyLeader,
    /// A new generation grants claims at once.
    Restless,
    /// The leader ends a session at the moment at which its client does.
    NoMargin,
    /// Abandoned claims are never ended.
    Hoarder,
    /// The leader proposes commands that the oldest voter does not understand.
    Modern,
    /// A client counts its lease from the time when the reply came.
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
    /// The exit of a process ends claims under which other processes work.
    IgnoresDelegates,
    /// A claim is released while other processes may still work under it.
    DropsDelegates,
    /// A client accepts grants while the leases of another group may be running.
    NoEmbargo,
    /// A client keeps a claim although another group has issued higher fencing tokens for its key.
    KeepsLowTokens,
    /// A request omits the unanswered acts before its new ones.
    Overtakes,
    /// A replica shows each page of changes as it arrives.
    ShowsPages,
    /// A generation grants claims within the second whose number it has.
    ReusesSeconds,
    // Transactions and reads.
    /// The leader answers a read without asking a majority whether it still leads.
    ReadsUnconfirmed,
    /// A write is sent without its conditions.
    DropsConditions,
    /// A watch skips compacted changes without a gap.
    HidesGaps,
    /// A client lets its session expire although it owns ephemeral values.
    AbandonsEphemerals,
    /// The replicated clock gains each new leader's uptime.
    TicksFromBoot,
    // The engine.
    /// A refused connection counts as proof that a process has exited.
    TrustsRefusals,
    /// A member that leaves releases its claims while the application still works.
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
}
