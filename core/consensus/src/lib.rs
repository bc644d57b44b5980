//! Raft-backed locks, elections and linearizable keys: the guarantees that gossip cannot give.
//!
//! A few members hold *seats*. They are the *voters*, which replicate a command log. Every other member is a client. A
//! voter with a `data_dir` is durable; any other is *volatile*, and ends with its process.
//!
//! ```text
//! split_brain ── which group to follow             every member
//! calls ── the application's claims, elections     every member
//! client ── requests, renewals, held claims        every member
//! path, parts ── datagrams or the link             every member
//!    │
//! group ── forwards requests, applies commands     every voter
//!    ├── requests ── proposals and replies         the leader only
//!    ├── subscriptions ── pages for watches        the leader only
//!    ├── leases ── session expiry                  the leader only
//!    ├── ticker ── the clock of TTLs               the leader only
//!    ├── upgrade ── the version and the limits     the leader only
//!    ├── overdue ── leases across elections        every voter
//!    ├── durability ── group commit, the store     durable voters
//!    ├── machine ── sessions, claims, keys         identical on every voter
//!    └── raft ── a total order of commands         treats commands as opaque
//! ```
//!
//! | failure | effect |
//! |---|---|
//! | a minority of the voters | service continues; a dead leader is replaced after an election timeout |
//! | durable voters restart | they continue where they were, as soon as a majority is up |
//! | a volatile voter restarts, or a store is lost | it is a new voter, and votes once the others commit the configuration change |
//! | the state of a majority is lost | nothing is granted. Once all seats are held again, they start a new *generation*: keys that a voter still has survive, and claims end |
//! | a client's link | its claims expire after one lease, on the client first |
//! | a client's process | its claims end immediately if a voter's kernel reports the exit, and otherwise after one lease |
//! | a lone voter founds a second group | when the groups meet, all members follow one of them |
//!
//! Every grant carries a fencing token (*fence*) that increases monotonically, even across generations. A resource that
//! rejects tokens lower than it has seen is safe from a paused holder that has not yet noticed its loss.

#![cfg_attr(not(test), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod calls;
pub mod client;
pub mod cx;
pub mod durability;
pub mod group;
mod leases;
pub mod machine;
pub mod mutants;
mod overdue;
pub mod parts;
pub mod path;
pub mod raft;
mod requests;
pub mod split_brain;
mod subscriptions;
mod ticker;
mod upgrade;
