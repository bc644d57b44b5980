//! The versions of the library and of its ABI.

use std::ffi::c_char;

/// Counts the incompatible changes of this interface, and is part of the SONAME. There has been none since 0.1: see
/// docs/reference/abi.md.
pub const BRUIT_ABI_VERSION: u32 = 0;

/// The version of the loaded library: "0.1.0". Never NULL, never freed. BRUIT_VERSION is the version of the header.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// The ABI version of the loaded library. It differs from BRUIT_ABI_VERSION if the program was compiled for another
/// one.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_abi_version() -> u32 {
    BRUIT_ABI_VERSION
}
