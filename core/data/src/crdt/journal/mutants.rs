//! The mutants of the journal.

use bruit_base::mutation::mutants;

mutants! {
    /// Deleted keys are not journaled.
    SkipsDeletions,
    /// What a catch-up changes is not journaled.
    SkipsCatchUps,
    /// The last flush respects the backoff after a disk error, and reports success.
    BacksOffAtStop,
    /// Keys that change during a snapshot do not follow it.
    TrustsSnapshot,
    /// A commit is written before the other records of its transaction are synced.
    CommitsUnsynced,
    /// The loader applies a transaction that has no commit.
    LoadsUncommitted,
    /// The loader lets the version vector cover records that it could not read.
    CoversLostRecords,
}
