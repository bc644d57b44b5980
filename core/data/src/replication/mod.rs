//! What collections and logs have in common: their peers, their replica set, anti-entropy and acknowledgements.
//!
//! | module | |
//! |---|---|
//! | [`anti_entropy`] | comparing with peers, and deciding when to fetch and from whom |
//! | [`exchange`] | syncing with one peer on request |
//! | [`version_vector`] | dots and version vectors |
//! | [`peers`] | the other members that have the data open |
//! | [`partners`], [`newcomers`], [`follow_ups`] | which peer is asked next |
//! | [`catch_up`], `unreached`, `unheard_seed` | what a first catch-up still lacks, and which replicas or seeds were away |
//! | [`absentees`] | whether a dead replica that this member never listed has exited |
//! | [`acks`], [`messages`], [`ack_messages`] | waiting until peers have a write |
//! | [`holdings`], [`holes`] | what each member stores and retains, and which events a replica lacks |
//! | [`audience`] | the members that may have a restricted write |
//! | [`notary`] | signing and verifying data |
//! | [`baseline`] | the data that is accepted without a signature |
//! | [`replica_set`] | the members over which a majority is counted |
//! | [`enrollment`], [`founding`], [`census`] | how a replica learns that set, when it may found one, and what the member table says |
//! | [`awaited`] | the stored copies that keep a newcomer from founding |
//! | [`hand_over`], [`parking`] | waiting for another copy before a replica leaves, and finding a member to hold it |
//! | [`catalog`], [`stores`] | declared stores, which replace the discovered set, and what they keep |
//! | [`survey`] | synchronizing with a majority of them |
//! | [`store_names`] | the names of collections and logs in a `data_dir` |

pub mod absentees;
pub mod ack_messages;
pub mod acks;
pub mod anti_entropy;
pub mod audience;
pub mod awaited;
pub mod baseline;
pub mod catalog;
pub mod catch_up;
pub mod census;
pub mod enrollment;
pub mod exchange;
pub mod follow_ups;
pub mod founding;
pub mod hand_over;
pub mod holdings;
pub mod holes;
pub mod messages;
pub mod newcomers;
pub mod notary;
pub mod parking;
pub mod partners;
pub mod peers;
pub mod replica_set;
pub mod store_names;
pub mod stores;
pub mod survey;
mod unheard_seed;
mod unreached;
pub mod version_vector;
