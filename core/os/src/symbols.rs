//! Functions that the host program may have.

pub use crate::sys::host::find_symbol as find;
