# Turns a tag into a GitHub release, an image and a Go module. It publishes to no other registry.
# packaging/README.md lists what is untested.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  # A rehearsal: it builds the artifacts and one image, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: 1.100.1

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
          url=$(sed -n 's/^repository = "\(.*\)"$/\1/p' Cargo.toml)
          here=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          if [[ $GITHUB_REF_TYPE == tag && $url != "$here" ]]; then
            echo "Cargo.toml's repository is '$url'. Hint: run cargo xtask release url $here" >&2
            exit 1
          fi
          awk -v version="$version" '/^## / { is_ours = $2 == version; next } is_ours' \
            CHANGELOG.md > "$RUNNER_TEMP/notes.md"
      - uses: actions/upload-artifact@v6
        with:
          name: notes
          path: ${{ runner.temp }}/notes.md

  linux:
    needs: notes
    strategy:
      fail-fast: false
      matrix:
        # Debian 12 has an older glibc than the runners, so its binary runs on more systems.
        include:
          - name: linux-x86_64
            runner: ubuntu-24.04
            container: rust:1.100-bookworm
            artifacts: archive deb cli-wheel
          - name: linux-aarch64
            runner: ubuntu-24.04-arm
            container: rust:1.100-bookworm
            artifacts: archive deb cli-wheel
          - name: packages
            runner: ubuntu-24.04
            artifacts: wheel npm jar crates script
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
      - uses: actions/setup-python@v6
        if: matrix.name == 'packages'
      - uses: actions/setup-node@v6
        if: matrix.name == 'packages'
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        if: matrix.name == 'packages'
        with:
          distribution: temurin
          java-version: 25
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

  macos:
    needs: notes
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-26, macos-26-intel]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: cargo fetch --locked
      - run: cargo xtask dist archive cli-wheel
      - run: target/release/outbox demo
      - uses: actions/upload-artifact@v6
        with:
          name: dist-${{ matrix.runner }}
          path: target/archive
          if-no-files-found: error

  # It does not wait for macOS, whose files follow if they are built.
  release:
    needs: linux
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: "{dist-*,notes}"
      - run: packaging/merge-artifacts
      - name: Create the release
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # A version such as 1.4.0-rc.1 must not become the latest, which the script installs.
          if [[ $GITHUB_REF_NAME == *-* ]]; then flags=(--prerelease); else flags=(); fi
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" --verify-tag --notes-file notes/notes.md assets/*

  release-macos:
    needs: [release, macos]
    if: ${{ !cancelled() && needs.release.result == 'success' && github.event_name == 'push' }}
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: dist-*
      - run: packaging/merge-artifacts
      - name: Add the files for macOS
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          shopt -s nullglob
          gh release upload "$GITHUB_REF_NAME" --clobber assets/*macos* assets/SHA256SUMS

  image:
    needs: release
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: dist-linux-*
          merge-multiple: true
          path: ${{ runner.temp }}/archives
      - name: Run the demo in the image
        run: |
          docker buildx build --build-context "archive=$RUNNER_TEMP/archives" --load --tag outbox .
          docker run --rm outbox demo
      - name: Push the image
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker buildx create --driver docker-container --use
          docker buildx build --build-context "archive=$RUNNER_TEMP/archives" --push \
            --platform linux/amd64,linux/arm64 \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" .

  go:
    needs: release
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: cargo xtask release go "$RUNNER_TEMP/module"
      - run: gh auth setup-git
      # The commit has no parent, because this token may not push one that has workflows.
      - name: Tag the module
        run: |
          cd "$RUNNER_TEMP/module"
          git init --quiet
          git add --all
          git -c user.name=release -c user.email= commit --quiet --message "Release $GITHUB_REF_NAME"
          git push "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "HEAD:refs/tags/go/commitsend/$GITHUB_REF_NAME"
