//! Mutation testing: a test disables one rule of a protocol, and shows that the invariants catch it.
//!
//! Each protocol lists its mutants with `mutants!`, and consults its [`Rules`] wherever it enforces one. Only a build
//! with the feature `testing` can disable a rule, and a node with real sockets never does.

/// Defines the enum `Mutant`, the list `Mutant::ALL`, and the alias `Rules`.
#[macro_export]
macro_rules! mutants {
    ($($(#[$doc:meta])* $mutant:ident,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant { $($(#[$doc])* $mutant,)* }

        #[cfg(feature = "testing")]
        impl Mutant {
            pub const ALL: &'static [Mutant] = &[$(Mutant::$mutant),*];
        }

        pub type Rules = $crate::mutation::Rules<Mutant>;
    };
}
pub use mutants;

/// The rules in force: all except the one that a test has disabled. Zero-sized without the feature `testing`.
#[derive(Clone, Copy, Debug)]
pub struct Rules<M> {
    #[cfg(feature = "testing")]
    broken: Option<M>,
    #[cfg(not(feature = "testing"))]
    broken: core::marker::PhantomData<M>,
}

impl<M> Default for Rules<M> {
    fn default() -> Rules<M> {
        Rules { broken: Default::default() }
    }
}

#[cfg(feature = "testing")]
impl<M: PartialEq> Rules<M> {
    pub fn without(broken: Option<M>) -> Rules<M> {
        Rules { broken }
    }

    #[inline]
    pub fn lack(self, mutant: M) -> bool {
        self.broken == Some(mutant)
    }
}

#[cfg(not(feature = "testing"))]
impl<M> Rules<M> {
    #[inline]
    pub fn lack(self, _: M) -> bool {
        false
    }
}
