//! Rules of the journal that a test can switch off, to show that its checks notice.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Deleted keys are not journaled.
    SkipsDeletions,
    /// Keys that change during a snapshot do not follow it.
    TrustsSnapshot,
    /// The loader applies a transaction that has no commit.
    LoadsUncommitted,
    /// The loader lets the version vector cover records that it could not read.
    CoversLostRecords,
}

/// Without the feature `sim` no rule can be broken, and this takes no memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    #[cfg(feature = "sim")]
    broken: Option<Mutant>,
}

impl Rules {
    #[cfg(feature = "sim")]
    pub fn without(broken: Option<Mutant>) -> Rules {
        Rules { broken }
    }

    #[inline]
    pub fn lack(self, mutant: Mutant) -> bool {
        #[cfg(feature = "sim")]
        return self.broken == Some(mutant);
        #[cfg(not(feature = "sim"))]
        return mutant as u8 == u8::MAX;
    }
}
