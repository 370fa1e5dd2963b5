# README's tests and the linters. Each command installs the Debian packages that it needs.
name: Test

on:
  push:
    branches: ["**"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        suite: [core, lints, script-lints]
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      # Tests kill servers, whose children something must collect.
      options: --init --shm-size 8g
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      # Debian's Python, Go, Node.js and Java are too old for the packages.
      - uses: astral-sh/setup-uv@v7
      - run: uv python install --default && uv python dir --bin >> "$GITHUB_PATH"
      - uses: actions/setup-go@v6
        if: matrix.suite == 'script-lints'
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v6
        if: matrix.suite == 'script-lints'
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        if: matrix.suite == 'script-lints'
        with:
          distribution: temurin
          java-version: 25
      - run: apt-get update && apt-get install --yes --no-install-recommends maven
        if: matrix.suite == 'script-lints'
      - run: cargo xtask test ${{ matrix.suite }}
