//! The mutants of replicas.

use bruit_base::mutation::mutants;

mutants! {
    /// Writes before the first sync replace only what the replica has.
    ForgetsEarlyWrites,
    /// Writes before the first sync also replace later writes.
    ErasesLaterWrites,
    /// Every opening writes under a new id.
    NeverInherits,
    /// A replica keeps a copy of an id that it has granted.
    GrantsTwice,
    /// An heir writes before it has all writes of its predecessors.
    InheritsEarly,
    /// The locker keeps an id that was handed on, as a file in a backup would.
    KeepsIdInLocker,
    /// An heir lacks the writes that its killed predecessor had not sent.
    LosesTail,
    /// An ephemeral value stays visible while its owner is dead.
    ShowsDeadOwners,
    /// An owner does not restore the ephemeral values that others have dropped.
    ForgetsEphemerals,
    /// The values in a page need no signature.
    TrustsPages,
}
