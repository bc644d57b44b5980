# Sourced by the scripts in this directory: locates the tools that tools.sh installs.
here=$(cd "$(dirname "$0")" && pwd)
tools=${CROSS_TOOLS:-$here/../../build/cross/tools}
PATH=$tools/venv/bin:$tools/actionlint/bin:$PATH

# The toolchain from conda-forge is older than the manifests require.
if [ -x "$tools/rust/bin/rustc" ]; then
    PATH=$here/older-rust:$tools/rust/bin:$PATH
    export BRUIT_OLDER_CARGO="$tools/rust/bin/cargo"
fi

# Prints the prefix of the GNU toolchain for a Rust target, or nothing if zig links that target.
gnu_prefix() {
    case $1 in
    aarch64-unknown-linux-gnu) echo aarch64-linux-gnu ;;
    armv7-unknown-linux-gnueabihf) echo arm-linux-gnueabihf ;;
    s390x-unknown-linux-gnu) echo s390x-linux-gnu ;;
    x86_64-pc-windows-gnu) echo x86_64-w64-mingw32 ;;
    esac
}

has_std() {
    ls "$(rustc --print target-libdir --target "$1")"/libstd-*.rlib >/dev/null 2>&1
}
