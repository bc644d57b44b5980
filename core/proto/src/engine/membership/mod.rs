//! Connects the [membership protocols](bruit_gossip::membership) to the member table and to each other.
//!
//! | files | subject |
//! |---|---|
//! | `joining`, `join_by_name`, `admission`, `address` | joining, admission, and the advertised address |
//! | `detection`, `suspicion_history` | failure detection, and its diagnostics |
//! | `updates`, `credibility` | applying updates to the member table, and deciding which to trust |
//! | `gossip`, `gossip_events` | sending and piggybacking updates, and reporting that to the application |
//! | `ping_and_sync`, `pause` | pings and syncs on demand, and pausing the protocols |
//! | `leave`, `forget` | graceful leave, and removal of departed members |
//! | `partial_view` | where `membership = partial` differs from `full` |
//! | `identity`, `access`, `revocation` | signed records and name ownership; roles and revocations under an authority |
//! | `relay` | members that cannot accept connections |
//! | `metadata_ttl` | expiry of local metadata |

mod access;
mod address;
mod admission;
mod authorship;
mod credibility;
pub(super) mod detection;
pub(super) mod forget;
pub(super) mod gossip;
mod gossip_events;
pub(super) mod identity;
mod join_by_name;
pub(super) mod joining;
pub(super) mod leave;
pub(super) mod metadata_ttl;
pub(super) mod partial_view;
mod pause;
pub(super) mod ping_and_sync;
pub(super) mod relay;
mod revocation;
pub(super) mod suspicion_history;
pub(super) mod updates;
