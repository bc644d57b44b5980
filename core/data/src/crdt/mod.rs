//! Delta-state CRDTs: the maps, sets, counters and texts that members share.
//!
//! | module | |
//! |---|---|
//! | [`replica`], [`entry_view`] | one member's copy, and reading it |
//! | [`write`](mod@write), [`batch`], [`quota`] | local writes, atomic batches, and their size limits |
//! | [`counter`] | each writer's part of a sum |
//! | [`early`] | writes before the first sync |
//! | [`writer_ids`], [`tenure`] | writer ids that pass from one opening to the next |
//! | [`ephemeral`] | values that end with their member |
//! | [`apply`] | the deltas of other members |
//! | [`anti_entropy`], [`exchange`] | finding and fetching what a replica lacks: periodically, and on request |
//! | [`ttl`], [`window`] | expiring values, and counters over a sliding window |
//! | [`text`], [`nested`] | collaborative text, and maps of collections |
//! | [`journal`], [`orphans`] | the records that keep a replica on disk, and values from files with holes |
//! | `signing`, [`proofs`] | proofs of authorship |
//! | [`messages`] | what replicas send each other |
//! | [`entries`], [`knowledge`], [`clock`] | the stored values, the applied writes, hybrid timestamps |
//! | [`mutants`] | the rules that tests switch off |

pub mod anti_entropy;
pub mod apply;
pub mod batch;
pub mod clock;
pub mod counter;
pub mod early;
pub mod entries;
pub mod entry_view;
pub mod ephemeral;
pub mod items;
pub mod journal;
pub mod knowledge;
pub mod messages;
pub mod mutants;
pub mod nested;
pub mod orphans;
pub mod proofs;
pub mod quota;
pub mod replica;
mod signing;
pub mod tenure;
pub mod text;
pub mod ttl;
pub mod window;
pub mod write;
pub mod writer_ids;

/// The former path of this module.
#[doc(hidden)]
pub use self::writer_ids as succession;

pub use crate::replication::exchange;
