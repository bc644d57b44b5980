//! Tests of the runtime, and checks of the source tree.

mod allocator;
mod no_alloc;
mod sockets;
mod source;
mod stage;
mod stalls;
mod support;
