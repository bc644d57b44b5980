#!/bin/sh
# tools.sh check|install NEED...: names or installs the missing tools for cross builds, on Debian for x86-64.
# A need is std:TARGET, gcc:TARGET, qemu, wine, windows-python, zig, cmake or actionlint.
# Debian's packages are installed with apt-get. Everything else goes into $CROSS_TOOLS, from conda-forge and PyPI.
set -eu
. "$(dirname "$0")/env.sh"
mode=$1
shift

# For machines on which rustup cannot add targets: the latest that conda-forge has.
RUST=1.96.0

has() { command -v "$1" >/dev/null 2>&1; }

present() {
    case $1 in
    std:*) has_std "${1#*:}" ;;
    gcc:*) has "$(gnu_prefix "${1#*:}")-g++" ;;
    qemu) has qemu-aarch64 ;;
    wine) [ -e "$tools/wine/ready" ] && [ -x /usr/lib/wine/wine64 ] ;;
    windows-python) cmp -s "$here/windows-requirements.txt" "$tools/windows-python/requirements.txt" ;;
    zig) [ -x "$tools/venv/bin/cargo-zigbuild" ] ;;
    *) has "$1" ;;
    esac
}

provide() {
    case $1 in
    std:*) provide_std "${1#*:}" ;;
    gcc:*-windows-*) debian g++-mingw-w64-x86-64-posix ;;
    gcc:*) debian "g++-$(gnu_prefix "${1#*:}")" ;;
    qemu) debian qemu-user ;;
    cmake) debian cmake ;;
    wine) provide_wine ;;
    windows-python) provide_windows_python ;;
    zig) provide_zig ;;
    actionlint) conda_forge actionlint actionlint ;;
    *) echo "unknown tool \"$1\": $0 lists the known ones" >&2 && exit 2 ;;
    esac
}

debian() {
    [ -n "${updated:-}" ] || apt-get update -qq
    updated=1
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

conda_forge() { # the directory, and the packages
    has micromamba || { echo "micromamba is needed to install $1 from conda-forge: put it on the PATH" >&2 && exit 1; }
    directory=$tools/$1
    shift
    [ -d "$directory/conda-meta" ] && verb=install || verb=create
    micromamba "$verb" --quiet --yes --prefix "$directory" --channel conda-forge "$@"
}

provide_std() {
    [ -x "$tools/rust/bin/rustc" ] || conda_forge rust --no-deps rust=$RUST rust-std-x86_64-unknown-linux-gnu=$RUST
    . "$here/env.sh"
    hash -r
    case $1 in
    x86_64-unknown-linux-gnu) ;;
    aarch64-apple-darwin | x86_64-pc-windows-msvc) conda_forge rust --no-deps "rust-std-$1=$RUST" ;;
    *) build_std "$1" ;;
    esac
}

# conda-forge has no standard library for these targets. Building it once into the sysroot serves every profile and project.
build_std() {
    [ -d "$tools/rust/lib/rustlib/src" ] || conda_forge rust --no-deps rust-src=$RUST
    crate=$tools/empty-crate
    mkdir -p "$crate/src"
    : >"$crate/src/lib.rs"
    printf '[workspace]\n[package]\nname = "empty"\nedition = "2024"\n' >"$crate/Cargo.toml"
    RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Cembed-bitcode=yes cargo build --quiet --release --manifest-path "$crate/Cargo.toml" \
        --target "$1" --target-dir "$crate/target" -Zbuild-std=std,panic_unwind,panic_abort,test
    libraries=$(rustc --print target-libdir --target "$1")
    mkdir -p "$libraries"
    rm "$crate/target/$1"/release/deps/libempty-*
    cp "$crate/target/$1"/release/deps/*.rlib "$libraries"
    rm -r "$crate"
}

provide_wine() {
    debian wine wine64 iproute2 g++-mingw-w64-x86-64-posix
    "$here/isolated.sh" sh -c '/usr/lib/wine/wine64 wineboot --init && /usr/lib/wine/wine64 winecfg -v win10 &&
        /usr/lib/wine/wineserver64 --wait'
    prng=$tools/wine/drive_c/windows/system32/bcryptprimitives.dll
    [ -e "$prng" ] || x86_64-w64-mingw32-gcc -shared -o "$prng" "$here/process_prng.c"
    touch "$tools/wine/ready"
}

provide_windows_python() {
    [ -e "$tools/windows-python/python.exe" ] || conda_forge windows-python --platform win-64 python=3.12
    cp "$here/sitecustomize.py" "$tools/windows-python/Lib/site-packages"
    pip_install --upgrade --no-compile --target "$tools/windows-python/Lib/site-packages" --platform win_amd64 \
        --python-version 3.12 --only-binary :all: --requirement "$here/windows-requirements.txt"
    cp "$here/windows-requirements.txt" "$tools/windows-python/requirements.txt"
}

provide_zig() {
    pip_install 'maturin>=1.9.4,<2' 'ziglang>=0.17,<0.18' 'cargo-zigbuild>=0.24,<0.25'
}

pip_install() {
    [ -x "$tools/venv/bin/pip" ] || "${PYTHON:-python3}" -m venv "$tools/venv"
    "$tools/venv/bin/pip" install --quiet --disable-pip-version-check "$@"
}

missing=
for need; do
    if present "$need"; then
        continue
    elif [ "$mode" = install ]; then
        echo "== installing $need"
        mkdir -p "$tools"
        provide "$need"
    else
        echo "missing: $need"
        missing="$missing $need"
    fi
done
[ -z "$missing" ] || { echo "to install:  $0 install$missing" && exit 1; }
