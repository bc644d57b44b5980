//! The application's side of the engine: its `calls`, and its `view` of members and events.

mod calls;
pub(super) mod view;
