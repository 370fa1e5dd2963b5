# Builds the artifacts of `cargo xtask dist` for a tag, and attaches them to a GitHub release.
# It publishes to no registry. packaging/README.md lists what is untested.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  # A rehearsal: it builds everything, and creates no release.
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  notes:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - name: Check the tag, and write the notes
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [[ $GITHUB_REF_TYPE == tag && $GITHUB_REF_NAME != "v$version" ]]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has $version. Hint: tag v$version" >&2
            exit 1
          fi
          awk -v version="$version" '/^## / { is_ours = $2 == version; next } is_ours' \
            CHANGELOG.md > "$RUNNER_TEMP/notes.md"
      - uses: actions/upload-artifact@v6
        with:
          name: notes
          path: ${{ runner.temp }}/notes.md

  build:
    needs: notes
    strategy:
      fail-fast: false
      matrix:
        # Debian 12 has an older glibc than the runners, so its binary runs on more systems.
        include:
          - name: linux-x86_64
            runner: ubuntu-24.04
            container: rust:1.95-bookworm
            artifacts: archive deb cli-wheel
          - name: linux-aarch64
            runner: ubuntu-24.04-arm
            container: rust:1.95-bookworm
            artifacts: archive deb cli-wheel
          - name: macos-x86_64
            runner: macos-26-intel
            artifacts: archive cli-wheel
          - name: macos-aarch64
            runner: macos-26
            artifacts: archive cli-wheel
          - name: packages
            runner: ubuntu-24.04
            artifacts: wheel npm jar crates
    name: ${{ matrix.name }}
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Prepare the container
        if: matrix.container
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends dpkg-dev python3-venv
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: cargo fetch --locked
      - run: cargo xtask dist ${{ matrix.artifacts }}
      - name: Run the demo
        if: contains(matrix.artifacts, 'archive')
        run: target/release/outbox demo
      - uses: actions/upload-artifact@v6
        with:
          name: dist-${{ matrix.name }}
          path: target/archive
          if-no-files-found: error

  release:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
      - name: Merge the artifacts
        run: |
          mkdir assets
          for directory in dist-*; do cp "$directory"/* assets/; done
          sort -k 2 dist-*/SHA256SUMS > assets/SHA256SUMS
          cd assets
          sha256sum --check --strict SHA256SUMS
      - name: Create the release
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes/notes.md assets/*
