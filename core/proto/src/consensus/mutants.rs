//! The mutants of voters and their clients.

use crate::mutation::mutants;

mutants! {
    // Raft.
    /// A timeout begins an election at once.
    NoPreVote,
    /// Entries of earlier terms are committed by counting (Raft, figure 8).
    CountsOldTerms,
    /// A vote is given to whoever asks first, whatever its log.
    IgnoresLogs,
    /// A leader does not ask whether it still leads.
    NeverConfirms,
    /// Half of the voters are enough.
    Half,
    /// New voters decide without the old ones.
    NoJointChange,
    /// A voter whose seat was given up goes on as if it had it.
    Clings,
    /// A generation begins although a majority of the last one lives.
    HastyFounder,
    /// The next generation takes its number from the clock alone.
    Forgetful,
    // Sessions and claims.
    /// A new leader ends sessions whose renewals it has not seen.
    HastyLeader,
    /// A new generation grants claims at once.
    Restless,
    /// The leader ends a session at the moment at which its client does.
    NoMargin,
    /// Claims that nobody wants any more go on.
    Hoarder,
    /// Commands are used that the oldest voter does not know.
    Modern,
    /// A client counts its lease from the time when the reply came.
    CountsFromReceipt,
    /// A client does not look at its clock when it is asked what it holds.
    Timeless,
    /// A voter that does not lead passes no request on.
    Aloof,
    /// A claim that is being handed over is said to hold its key.
    HoldsOn,
    /// A client does something again although it may have been done in its last session.
    Repeats,
    /// The exit of a process ends claims under which other processes work.
    IgnoresDelegates,
    /// A claim is released while other processes may still work under it.
    DropsDelegates,
    /// A client accepts grants while the leases of another group may be running.
    NoEmbargo,
    /// A client keeps a claim although another group has issued higher fencing tokens for its key.
    KeepsLowTokens,
    // The engine.
    /// A refused connection counts as proof that a process has exited.
    TrustsRefusals,
    /// A member that leaves releases its claims while the application still works.
    LeavesEarly,
    /// Of two unrelated groups the later one wins.
    NewestWins,
    /// A member founds a group without regard to what other members publish.
    FoundsBlindly,
    /// `reset_voters` does not ask the voters first.
    ResetsUnasked,
    /// Claims of a member end when gossip takes it for dead.
    Gullible,
    /// What voters and members say to each other waits until the application has read its messages.
    StandsInLine,
}
