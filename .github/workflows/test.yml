# Not yet run on GitHub: only actionlint has checked this workflow.
name: test

on:
  pull_request:
  push:
    branches: [main]
  # release.yml publishes only after these jobs.
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        # The packages are built for both architectures.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The tests, a release build, and the transfers of tests/machines/netns.
    timeout-minutes: 90
    # The script installs Debian's packages, and the tests create namespaces and TUN devices.
    container:
      # release.yml builds with this version. scripts/test.sh reads it too, because each new clippy has new findings.
      image: rust:1.100.1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-node@v7
        with:
          node-version-file: tests/kubernetes/package.json
      # Pull requests start with the compiled dependencies of main. This file names the compiler.
      - uses: actions/cache@v6
        with:
          path: |
            /usr/local/cargo/registry
            target/debug/build
            target/workspace/debug/build
          key: cargo-${{ runner.arch }}-${{ hashFiles('.github/workflows/test.yml', 'Cargo.toml', 'Cargo.lock', 'tests/Cargo.*') }}
      - run: scripts/test.sh
        env:
          HUSHWIRE_TEST_REQUIRE_TUNNEL: 1
      - name: Build the packages, and test their binary's tunnel
        run: scripts/test.sh --part netns

  # cargo-deny checks the crates for known vulnerabilities, and their licences and sources.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # With micromamba, the script fetches cargo-deny instead of compiling it.
      - uses: mamba-org/setup-micromamba@v3
      - run: scripts/test.sh --part dependencies

  # As a new user builds: with rustup in the home directory, Ubuntu's umask, and no history. Only apt runs through sudo.
  without-root:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: umask 002 && cargo test --locked
      - run: umask 002 && scripts/package.sh
      - name: No file belongs to root
        run: |
          files=$(find . ~/.cargo -user root)
          echo "$files"
          test -z "$files"
