//! The application's side of the engine: its `calls`, its `view` of members and events, and in edition 2 its `arrival`
//! in the cluster and its `early` messages.

pub(super) mod arrival;
mod calls;
pub(super) mod early;
pub(super) mod view;
