//! Data that is replicated: what a member says of itself ([`metadata`]), and collections that all members share.
//!
//! | file | |
//! |---|---|
//! | [`metadata`] | keys and values of one member, which only it writes |
//! | [`replica`] | one member's copy of a collection, and reading it |
//! | [`write`] | own writes, and how they leave |
//! | [`room`] | whether they fit |
//! | [`apply`] | what other members write |
//! | [`window`] | counters that count only the last second, or another span of time |
//! | [`expiry`] | hiding and deleting values with a lifetime |
//! | [`text`] | a text that members edit together |
//! | [`batch`] | several writes at once: all of them, or none |
//! | [`nested`] | the keys of a map whose values are collections |
//! | [`repair`] | finding out what a replica lacks, and taking it over |
//! | [`circle`] | the other members that have the collection open |
//! | [`acks`] | waiting until they have a write |
//! | [`audience`] | the members that may have a write, where not all may |
//! | [`replica_set`] | the members over which a majority is counted |
//! | [`enrollment`], [`founding`], [`census`] | how a replica learns that set, when it may found one, and what the member table says |
//! | [`hand_over`] | waiting for another copy before a replica leaves |
//! | [`partners`] | which of them is asked next |
//! | [`newcomers`] | whom a new replica asks, if others are new as well |
//! | [`exchange`] | comparing with one of them at once, and what came of it |
//! | [`journal`] | the records that keep a replica on disk |
//! | [`orphans`] | values beyond the version vector, from files with holes |
//! | [`messages`], [`ack_messages`] | what replicas send each other |
//! | [`entries`], [`knowledge`] | what a replica has, and which writes it knows |
//! | [`vector`], [`clock`], [`blob`] | dots and version vectors, stamps, shared bytes |

pub mod ack_messages;
pub mod acks;
pub mod apply;
pub mod audience;
pub mod batch;
pub mod blob;
pub mod census;
pub mod circle;
pub mod clock;
pub mod enrollment;
pub mod entries;
pub mod exchange;
pub mod expiry;
pub mod founding;
pub mod hand_over;
pub mod journal;
pub mod knowledge;
pub mod messages;
pub mod metadata;
pub mod nested;
pub mod newcomers;
pub mod orphans;
pub mod partners;
pub mod repair;
pub mod replica;
pub mod replica_set;
pub mod room;
pub mod text;
pub mod vector;
pub mod window;
pub mod write;
