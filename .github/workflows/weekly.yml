# Not yet run on GitHub: only actionlint has checked this workflow.
# It runs the parts that no pull request runs. GitHub's runners lack cgroup v1, so Kubernetes is reported as not run.
name: weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        # RELEASING.md has the same list.
        command:
          - scripts/test.sh --all
          - scripts/boot.sh
          - scripts/boot.sh trixie $(scripts/boot.sh --list | grep -Eo '^(docker|podman)_[^ ]*')
          - scripts/ansible.sh
          - scripts/test.sh --part more-programs && scripts/unstable.sh
          - scripts/mistakes.sh 1-50
          - scripts/fuzz.sh
          - scripts/test.sh --part publishing
          - scripts/release.sh --verify
          - scripts/demo.sh
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests boot machines, which need control groups, and start Docker and podman, whose layers cannot be on an overlayfs.
    container:
      # The same as in test.yml.
      image: rust:1.100.1-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/tmp, /var/lib/containers, /var/lib/docker]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The tests build the last release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - uses: mamba-org/setup-micromamba@v3
      - run: ${{ matrix.command }}
