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
}
