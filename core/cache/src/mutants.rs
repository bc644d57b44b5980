//! Injected bugs for mutation testing of the cache.

use bruit_base::mutation::mutants;

mutants! {
    /// A member serves a partition before all others have accepted its ring.
    SkipsAgreement,
    /// The first member skips the roll call for others that have the cache open.
    SkipsRollCall,
    /// A member keeps serving after a pause.
    IgnoresPauses,
    /// A write is acknowledged before the backup has it.
    AcksEarly,
    /// Former owners and backups keep their entries.
    KeepsStrays,
    /// A new owner starts without the entries.
    SkipsFetch,
    /// Both sides of a healed network partition keep their entries.
    MergesEntries,
    /// A backup may be on its owner's machine.
    IgnoresMachines,
    /// A member neither sends nor reads the details of proposals, like release 0.1.2.
    OmitsDetails,
    /// A member keeps the keys that the other side has changed.
    IgnoresChangedKeys,
    /// A member reports no partitions in place of the keys that it does not know.
    ReportsOnlyKeys,
    /// A member does not report for those that have left its side.
    ForgetsDepartures,
    /// A member does not report a write that was on its way to the backup when the network failed.
    ForgetsUnbackedWrites,
    /// A member that has founded the cache reports only its own changes.
    TrustsFounders,
    /// After a merge, an owner fetches only copies that are larger than its own.
    KeepsOneSide,
}
