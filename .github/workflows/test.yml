name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup target add aarch64-apple-darwin x86_64-pc-windows-msvc
      # Root installs the test tools and creates network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - name: Add the loopback addresses that Linux has by default
        run: for host in {2..254}; do sudo ifconfig lo0 alias "127.0.0.$host"; done
      - run: ulimit -n 10240 && make test test-rust-slow test-simulated-slow test-python-slow

  windows:
    runs-on: windows-2025
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - name: Rust
        run: cargo test --no-fail-fast --package bruit-os --package bruit-core --package bruit-cli
      - name: C and C++
        if: ${{ !cancelled() }}
        run: mingw32-make test-cmake PROFILE=plain PYTHON=python CMAKE_FLAGS='-G Ninja -DCMAKE_C_COMPILER=gcc -DCMAKE_CXX_COMPILER=g++'
      - name: Python
        if: ${{ !cancelled() }}
        env:
          MATURIN_PEP517_ARGS: --profile plain
        run: |
          python -m pip install --requirement packaging/cross/windows-requirements.txt ./python
          python -m pytest -q -n 4 --dist worksteal python/tests
