#!/usr/bin/env bash
# Runs the checks: format, lints, documentation, and the tests that need no container engine and no booted system.
#
# As root, the script installs missing Debian packages; programs from crates.io go to target/tools. Tests that need
# namespaces run in a new network and mount namespace, and without root also in a new user namespace.
set -euo pipefail

readonly USAGE='usage: scripts/test.sh [--quick | --all]
  --quick  omits tests that take over half a minute
  --all    also runs the fuzz targets, the benchmark and the tests with Docker, podman, systemd and Kubernetes, builds
           all packages, and checks the dependencies'
# Words in the names of slow tests: a rekey happens after two minutes, and the others run several outages.
readonly SLOW=(rekey before_the_tunnel silences_made_in_an_outage notified_once)
readonly PROGRAMS='ip:iproute2 mount:mount unshare:util-linux nsenter:util-linux setpriv:util-linux
  ping:iputils-ping wg:wireguard-tools wireguard-go:wireguard-go cc:build-essential
  prometheus:prometheus prometheus-alertmanager:prometheus-alertmanager iperf3:iperf3 nft:nftables ss:iproute2
  ethtool:ethtool tcpdump:tcpdump systemd-analyze:systemd man:man-db mandoc:mandoc iptables:iptables
  node:nodejs npm:npm haproxy:haproxy socat:socat faketime:faketime jq:jq curl:curl
  ufw:ufw firewalld:firewalld dbus-daemon:dbus openssl:openssl shellcheck:shellcheck strace:strace python3:python3'
# For --all.
readonly MORE_PROGRAMS='c++:g++ dockerd:docker.io docker:docker.io docker-compose:docker-compose podman:podman
  podman:netavark catatonit:catatonit'

# Packages of tests. They share dependencies with the program in target/.
readonly PACKAGES=(--locked --manifest-path tests/Cargo.toml --target-dir target)

main() {
  mode=${1-}
  [[ $# -le 1 && $mode =~ ^(--quick|--all)?$ ]] || { echo "$USAGE" >&2; exit 2; }
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/common.sh

  part 'programs' everything_there
  part 'format' format
  part 'lints' lints
  part 'Python' python_checks
  part 'documentation' documentation
  part 'manifests' manifests
  part 'build of the tests' build
  part 'units and manual' units_and_manual
  if [[ $mode == --all ]]; then
    part 'dependencies' dependencies
    part 'packages' scripts/release.sh --no-advisories
  fi
  part 'tests' tests
  part 'virtual time' virtual_time
  if [[ $mode == --all ]]; then
    part 'containers' containers
    part 'newer Alertmanager' as_root scripts/unstable.sh --launcher
    part 'booted system' as_root scripts/boot.sh --short
    part 'Kubernetes' kubernetes
    part 'fuzz' fuzz
    part 'bench, shortly' env HUSHWIRE=target/image/hushwire scripts/bench.sh --quick start
    part 'notifications, shortly' as_root notifications
  fi
  echo
  printf '%s\n' "${took[@]}"
  omitted
}

# Says which tests did not run, and which command runs them.
omitted() {
  echo 'All checks passed.'
  if [[ $mode == --quick ]]; then
    echo "Omitted, scripts/test.sh runs them: tests/netns, and tests named *$(sed 's/ /*, */g' <<<"${SLOW[*]}")*"
  fi
  if [[ $mode != --all ]]; then
    echo 'Omitted, scripts/test.sh --all runs them: containers, boot, Kubernetes, fuzz targets, benchmark, packages, dependencies'
  fi
  echo 'Omitted, for a release: scripts/ansible.sh, and the long forms of scripts/boot.sh and scripts/unstable.sh'
}

took=()

part() {
  local name=$1 start=$SECONDS
  shift
  printf '\n== %s\n' "$name"
  if ! "$@"; then
    printf '\nFailed: %s\n' "$name" >&2
    exit 1
  fi
  took+=("$(printf '%5d s  %s' $((SECONDS - start)) "$name")")
}

everything_there() {
  local component
  # shellcheck disable=SC2086
  programs $PROGRAMS && crate boringtun-cli "$BORINGTUN" || return 1
  if [[ $mode == --all ]]; then
    # shellcheck disable=SC2086
    programs $MORE_PROGRAMS && crate cargo-deny "$DENY" --debug || return 1
  fi
  for component in fmt clippy; do
    cargo "$component" --version >/dev/null 2>&1 && continue
    rustup component add "${component/fmt/rustfmt}" || return 1
  done
  echo 'all programs are installed'
}

format() {
  cargo fmt --check && cargo fmt --all --check --manifest-path tests/Cargo.toml
}

# --all-targets omits the suites netns and containers.
lints() {
  shellcheck --external-sources src/alertmanager/systemd/*.sh scripts/{boot_attach,boot_package,kubernetes,notifications,unpack-unstable}.sh \
    tests/kubernetes/*.sh config/pod/podman/pod.sh || return 1
  cargo clippy --locked --all-targets --test netns --test containers --quiet -- -D warnings &&
    cargo clippy "${PACKAGES[@]}" --workspace --exclude hushwire-fuzz --all-targets --quiet -- -D warnings
}

# Checks and tests the benchmark of notifications.
python_checks() {
  python_tools "ruff==$RUFF" "mypy==$MYPY" || return 1
  local tools=$PWD/target/tools/python/bin
  (
    cd tests/notifications &&
      "$tools/ruff" format --check && "$tools/ruff" check && "$tools/mypy" . && python3 -B -m unittest --quiet
  )
}

# One short outage for each transport, and a small state. A missing notification fails it.
notifications() {
  local folder
  folder=$(mktemp -d)
  local -x HUSHWIRE=target/image/hushwire
  scripts/notifications.sh run "$folder/run" plain tls,timers wireguard-go hushwire --sizes 2 --only 'down 2 s' --no-death &&
    scripts/notifications.sh state "$folder/state" hushwire --sizes 2 --silences 100 --seconds 1 &&
    rm -r "$folder"
}

# Builds everything before the tests, which run without a network.
build() {
  local suites=(--all-targets --test netns)
  [[ $mode != --all ]] || suites+=(--test containers)
  cargo test --locked --no-run --quiet "${suites[@]}" &&
    cargo test "${PACKAGES[@]}" --package hushwire-time --no-run --quiet
}

documentation() {
  RUSTDOCFLAGS='-D warnings -A rustdoc::private_intra_doc_links' cargo doc --locked --no-deps --document-private-items --quiet
}

# Checks licences and sources, and known vulnerabilities if GitHub, which has their list, can be reached.
dependencies() {
  cargo deny --config tests/deny.toml check licenses bans sources || return 1
  if cargo deny --config tests/deny.toml fetch db 2>/dev/null; then
    cargo deny --config tests/deny.toml check advisories
  else
    echo 'NOT CHECKED: known vulnerabilities, because GitHub cannot be reached'
  fi
}

# systemd rates the exposure of a unit from 0 to 10. The threshold is in tenths.
units_and_manual() {
  local root units drop_in page unit
  root=$(mktemp -d)
  units=$root/usr/lib/systemd/system
  DESTDIR=$root PREFIX=/usr BINARY=target/debug/hushwire scripts/install.sh >/dev/null || return 1
  cp config/systemd/*-netns.service "$units"
  # systemd-analyze requires that the program of a unit exists.
  sed -i "s#/usr/bin/hushwire#$root&#" "$units"/*.service
  verify "$units"/*.{service,socket} || return 1
  systemd-analyze security --offline=true --no-pager --threshold=20 "$units/hushwire.service" >"$root/score" ||
    { cat "$root/score"; return 1; }
  tail -n 1 "$root/score" && echo
  # Check each drop-in by itself, because they are alternatives.
  for drop_in in config/systemd/*.service.d/*.conf; do
    unit=$units/$(basename "$(dirname "$drop_in")" .d)
    [[ -e $unit ]] || printf '[Service]\nExecStart=/bin/true\n' >"$unit"
    install -D -m 644 "$drop_in" "$unit.d/drop-in.conf"
    sed -i "s#/usr/bin/hushwire#$root&#" "$unit.d/drop-in.conf"
    verify "$unit" || return 1
    rm -r "$unit.d"
  done
  rm -r "$root"
  for page in config/man/*; do
    mandoc -T lint -W warning "$page" || return 1
    # man succeeds despite warnings.
    [[ -z $(MANWIDTH=80 LC_ALL=C.UTF-8 man --warnings --local-file "$page" 2>&1 >/dev/null) ]] || return 1
  done
  echo 'manual pages: no warnings'
}

# Unknown keys are only warnings for systemd, so fail on any message about these units. Other units may have warnings.
verify() {
  local said
  said=$(systemd-analyze verify --man=no "$@" 2>&1) && [[ $said != *"$(dirname "$1")"* ]] ||
    { echo "$said" >&2; return 1; }
}

# Checks the operator's resource against its published type, which comes from the npm registry.
manifests() {
  npm --prefix tests/kubernetes install --silent --ignore-scripts --no-package-lock &&
    npm --prefix tests/kubernetes test --silent
}

# The tests in virtual time are a package of their own, so that the program does not get boringtun's mock clock.
virtual_time() {
  cargo test "${PACKAGES[@]}" --package hushwire-time --quiet -- --show-output
}

as_root() {
  if ((EUID == 0)); then "$@"; else echo "NOT RUN, because it needs root: $*"; fi
}

# The script exits with 77, and says why, on a machine that cannot run the clusters.
kubernetes() {
  as_root scripts/kubernetes.sh || (($? == 77))
}

# Each test starts Docker or podman, which needs root.
containers() {
  if ((EUID != 0)); then
    echo 'not root: tests/containers is omitted'
    return
  fi
  cargo test --locked --test containers --no-run --quiet &&
    in_namespaces cargo test --locked --offline --quiet --test containers -- --test-threads=3 --show-output
}

tests() {
  local run=(in_namespaces cargo test --locked --offline --quiet) skip=(--skip notified_once) word log failed=
  if [[ $mode == --quick ]]; then
    for word in "${SLOW[@]}"; do skip+=(--skip "$word"); done
    "${run[@]}" -- --test-threads=8 --show-output "${skip[@]}"
    return
  fi
  # Most of the other tests wait most of the time. With --all, this suite tests the program of the packages.
  log=$(mktemp)
  (
    [[ $mode != --all ]] || export HUSHWIRE=$PWD/target/image/hushwire
    "${run[@]}" --test netns -- --test-threads=1 --show-output
  ) >"$log" 2>&1 &
  "${run[@]}" -- --test-threads=8 --show-output "${skip[@]}" || failed=yes
  wait $! || failed=yes
  cat "$log"
  rm "$log"
  [[ -z $failed ]] || return 1
  # Run these alone: on a busy machine, Alertmanagers behind HAProxy and socat have notified an alert twice.
  "${run[@]}" --test machines -- --show-output notified_once
}

# A short run finds new errors close to the known inputs. Use `scripts/fuzz.sh 3600` for a thorough one.
fuzz() {
  cargo clippy "${PACKAGES[@]}" --package hushwire-fuzz --examples --quiet -- -D warnings &&
    scripts/fuzz.sh 10
}

main "$@"
