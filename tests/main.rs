//! Tests of the C library: its headers, the C and C++ programs, and the programs of earlier releases.

mod c;
mod compat;
mod header;
#[cfg(target_os = "linux")]
mod support {
    pub mod c;
}
mod tools;
