//! File operations that std offers only per platform.

pub use crate::sys::fs::{FileExt, FileId, copy_symlink, id_at, id_of};
pub use crate::sys::guard::StoredFile;
