//! The application's side of the engine: its `calls`, and the `view` of members and events that it gets.

mod calls;
pub(super) mod view;
