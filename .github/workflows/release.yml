# A version tag builds the packages, tries each wheel on its own platform, and drafts a GitHub release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - name: Install the toolchains
        run: |
          rustup target add aarch64-unknown-linux-{gnu,musl} x86_64-unknown-linux-musl aarch64-apple-darwin x86_64-pc-windows-gnu
          sudo apt-get update && sudo apt-get install -y g++-mingw-w64-x86-64-posix g++-aarch64-linux-gnu
          make cross-tools FOR=wheels
      - run: make wheels windows-package test-sdist
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: |
            build/packages/pypi
            build/packages/*.zip

  try:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, windows-2025]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    env:
      TRY: >-
        python -m pip install --no-index --find-links pypi --only-binary bruit bruit
        && python examples/python/in_memory.py && python python/tests/busy_exit.py
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - uses: actions/download-artifact@v5
        with:
          name: packages
      - run: sh -c "$TRY"
      - name: The same on musl
        if: runner.os == 'Linux'
        run: docker run --rm --volume "$PWD:/bruit" --workdir /bruit python:3.12-alpine sh -c "$TRY"

  release:
    needs: [test, try]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes 'See CHANGELOG.md.' pypi/* ./*.zip
        env:
          GH_TOKEN: ${{ github.token }}
