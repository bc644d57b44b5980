//! Durable voters. The voter *is* its store: any number may restart at once, and continue under their old ids.
//!
//! | module | subject |
//! |---|---|
//! | [`flusher`] | what to write and when, and which messages wait for it; under the engine's lock |
//! | [`store`] | writes and compacts the file; on the driver's storage thread |
//! | [`recovery`] | reads the file, and tells a torn tail from damage |
//! | [`record`] | the file's format |
//! | [`witness`] | which run has which store, and whether a store has gone back in time |
//! | [`backup`] | snapshot files, and the stores that are restored from them |
//!
//! A store that may have forgotten a promise keeps its log but loses its id. Its voter rejoins as a learner, like a
//! volatile one.
//!
//! A store that was written under another name stays until its member gets a seat. A sole voter's keys then carry over
//! into a new group. In an existing group, the voter does not vote until `set_voters`, which saves those keys aside.

pub mod backup;
pub mod flusher;
pub mod record;
pub mod recovery;
pub mod store;
pub mod witness;
