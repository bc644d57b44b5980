//! What gossip cannot promise: locks, elections and small keys, decided by a majority.
//!
//! A few members hold *seats*. Their processes are the *voters*, and they agree on the order of commands, in memory and without a
//! disk. Every other member is a client.
//!
//! ```text
//! arbiter ── which group counts                   any member
//! client ── asks, renews, holds claims            any member
//!    │
//! group ── passes requests on, applies commands   every voter
//!    ├── leadership ── leases, replies             only the leader
//!    ├── machine ── sessions, claims, keys        the same state at every voter
//!    └── raft ── one order of commands             knows nothing of what they mean
//! ```
//!
//! | what fails | then |
//! |---|---|
//! | a minority of the voters | nothing stops; a dead leader is replaced after an election timeout |
//! | a voter's process is started again | it is a new voter, and votes when the others have agreed on the exchange |
//! | a majority | nothing is granted. When all seats are held again, they begin a new *generation*: keys that a voter still has survive, and claims end |
//! | a client's link | its claims end after one lease, for itself first |
//! | a client's process | its claims end at once if a voter's kernel reports the exit, and otherwise after one lease |
//! | a lone voter founds a second group | when the groups meet, all members follow one of them |
//!
//! Each grant has a *fence*: a number that only grows, also over generations. A resource that refuses lower ones than it has seen
//! is safe from a holder that was stopped and does not know yet that it has lost.

pub mod client;
pub mod group;
mod leases;
pub mod machine;
pub mod mutants;
pub mod raft;
pub mod split_brain;
