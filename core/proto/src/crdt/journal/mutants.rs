//! The mutants of the journal.

use crate::mutation::mutants;

mutants! {
    /// Deleted keys are not journaled.
    SkipsDeletions,
    /// Keys that change during a snapshot do not follow it.
    TrustsSnapshot,
    /// The loader applies a transaction that has no commit.
    LoadsUncommitted,
    /// The loader lets the version vector cover records that it could not read.
    CoversLostRecords,
}
