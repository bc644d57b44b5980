#!/bin/sh
# for_target.sh TARGET COMMAND…: runs cargo or maturin for another target.
# If Rust has no library for the target, as in toolchains without rustup, cargo builds one from the sources.
set -eu
target=$1
shift

if [ ! -d "$(rustc --print target-libdir --target "$target")" ]; then
    if [ ! -d "$(rustc --print sysroot)/lib/rustlib/src/rust/library" ]; then
        echo "Rust has no library for $target: run 'rustup target add $target', or install rust-src" >&2
        exit 1
    fi
    export RUSTC_BOOTSTRAP=1 CARGO_UNSTABLE_BUILD_STD=std,panic_unwind
fi
exec "$@" --target "$target"
