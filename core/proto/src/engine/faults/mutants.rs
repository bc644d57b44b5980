//! The engine's mutants: deliberate bugs that the invariants of `sim` must catch.

use crate::engine::Engine;
use bruit_base::id::Incarnation;
use bruit_base::mutation::mutants;
use bruit_base::view::MemberState;
use bruit_gossip::membership::table::{Ruling, ruling};

mutants! {
    /// Dead members come back when outdated news says that they are alive.
    DeadReturn,
    /// The same for members that have left.
    LeftReturn,
    /// A verdict about a member that was never accused is believed.
    Hasty,
    /// A lower incarnation counts as news.
    Forgetful,
    /// An accuser raises the incarnation of the accused member.
    Usurper,
    /// A new member is listed under an invented run.
    Dreamer,
    /// An accused member believes the accusation.
    Gullible,
    /// No member refutes.
    Resigned,
    /// Suspicions are not reported to the application.
    Secretive,
    /// More than `max_remembered` addresses are remembered.
    Hoarder,
    /// The answer to a ping is an ACK and another ping.
    Babbler,
    /// Differences between tables are ignored, and changed metadata does not spread.
    Incurious,
    /// Members that answer are sometimes suspected.
    Nervous,
    /// Some broadcasts are delivered twice.
    Parrot,
    /// Broadcasts that arrive by repair are ignored.
    Careless,
    /// Messages are delivered twice.
    Stammerer,
    /// Copies of an answer to a query are counted as answers.
    Credulous,
}

impl Engine {
    /// Enables a mutant, which breaks one rule.
    #[cfg(feature = "testing")]
    pub fn mutate(&mut self, mutant: Option<Mutant>) {
        self.rules = Rules::without(mutant);
    }

    #[inline]
    pub(in crate::engine) fn is(&self, mutant: Mutant) -> bool {
        self.rules.lack(mutant)
    }

    #[inline]
    pub(in crate::engine) fn rule(
        &self,
        known: (MemberState, Incarnation),
        news: (MemberState, Incarnation),
    ) -> Ruling {
        use MemberState::{Alive, Dead, Left};
        match (known.0, news.0) {
            (Dead, Alive) if self.is(Mutant::DeadReturn) => Ruling::News,
            (Left, Alive) if self.is(Mutant::LeftReturn) => Ruling::News,
            (Alive, Alive) if self.is(Mutant::Forgetful) && news.1 < known.1 => Ruling::News,
            _ => ruling(known, news),
        }
    }
}
