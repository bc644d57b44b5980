//! Sets the shared library's linker options. With the feature `header`, which the tests enable, it also generates the C
//! header. Other builds use the copy in `include`, and do not compile cbindgen.

#[cfg(feature = "header")]
#[path = "ffi/generate_header.rs"]
mod generate_header;

use std::env;

/// Shared by every version that is ABI-compatible with 0.1: see `docs/reference/abi.md`.
const SONAME: &str = "libbruit.so.0";

fn main() {
    for path in ["build.rs", "ffi", "Cargo.toml"] {
        println!("cargo::rerun-if-changed={path}");
    }
    #[cfg(feature = "header")]
    generate_header::run();
    name_the_library();
}

fn name_the_library() {
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux" || os == "android") {
        // cargo-c names the library itself.
        if env::var_os("CARGO_FEATURE_CAPI").is_none() {
            println!("cargo::rustc-cdylib-link-arg=-Wl,-soname,{SONAME}");
        }
        // Threads and thread-local destructors run the library's code, so dlclose() must not unmap it.
        println!("cargo::rustc-cdylib-link-arg=-Wl,-z,nodelete");
    }
}
