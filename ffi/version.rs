//! Library and ABI versions.

use std::ffi::c_char;

/// The ABI version, which is part of the SONAME. Only an incompatible change increments it; see
/// docs/reference/abi.md.
pub const BRUIT_ABI_VERSION: u32 = 0;

/// Returns the version of the loaded library as a static string, such as "0.1.0". BRUIT_VERSION is the version of
/// this header.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// Returns the ABI version of the loaded library. Compare it with BRUIT_ABI_VERSION to detect a mismatch.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_abi_version() -> u32 {
    BRUIT_ABI_VERSION
}
