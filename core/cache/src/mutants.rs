//! The mutants of caches.

use bruit_base::mutation::mutants;

mutants! {
    /// A member serves a partition before all others have accepted its ring.
    SkipsAgreement,
    /// The first member asks nobody who else has the cache open.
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
}
