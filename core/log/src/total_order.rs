//! The total order of a log's events, identical on all members.
//!
//! The [sequencer](super::sequencer) orders new events in batches called *cuts*, and announces each with a *note*: an
//! internal event that applications do not see. A note causally follows everything that its cut covers, so every member
//! receives the events before their cut, and the cuts in order.
//!
//! | file | |
//! |---|---|
//! | `cut` | a cut, and its encoding |
//! | `draft` | builds the next cut from the store |
//! | `progress` | what a replica remembers of all cuts, despite retention |
//! | `sorter` | holds events until their cut arrives |
//! | `numbering` | turns a cut into a reader's events and gaps |
//! | `tail` | where the last events begin, if positions are vacant |

mod cut;
mod draft;
mod numbering;
mod progress;
mod sorter;
mod tail;

pub use cut::{CUT_TOPIC, Cut, List, Note};
pub use draft::{Draft, Drafted};
pub(super) use numbering::{Item, Numbering};
pub(super) use progress::{Announced, CommitNotice, ORDER, Progress};
pub use sorter::{Known, Slot, Sorter};
pub(super) use tail::Tail;
