#!/usr/bin/env bash
# Runs the checks: format, lints, and the tests that need no container engine and no booted system.
#
# As root, the script installs missing Debian packages; programs from crates.io go to target/tools. Tests that need
# namespaces run in a new network and mount namespace, and without root also in a new user namespace.
set -euo pipefail

readonly USAGE='usage: scripts/test.sh [--quick | --all | SUITE [FILTER...]]
  --quick  also omits the tests that wait longest
  --all    also runs tests/netns, the migrations and simulations, the fuzz
           targets, the benchmark, and the tests with boringtun-cli, Docker,
           podman, systemd and Kubernetes; builds all packages, and checks
           rustdoc, the oldest Rust, the Python code and the dependencies
  SUITE    runs only this suite of tests/, or with "lib" the unit tests'
# Words in the names of slow tests: a rekey happens after two minutes, and the others run several outages.
readonly SLOW=(rekey before_the_tunnel silences_made_in_an_outage)
# Tests of tests/machines, and what they need that the user namespace of an ordinary user lacks.
declare -rA ROOT_ONLY=(
  [start_by_hand_names_the_service_that_owns_its_directory]='a second user id'
  [gossip_passes_firewalld_with_the_zone_of_the_package]='a second user id, for D-Bus'
  [gossip_passes_ufw_with_the_rules_of_the_readme]='the rules in /etc/ufw, which only root can read'
  [full_resend_buffer_arrives_over_a_slow_connection]='a receive buffer beyond net.core.rmem_max'
)
# The small suites that open /dev/net/tun.
readonly TUN_SUITES=(compromised_worker overlay promises sys)
readonly PROGRAMS='ip:iproute2 mount:mount unshare:util-linux nsenter:util-linux setpriv:util-linux
  ping:iputils-ping wg:wireguard-tools wireguard-go:wireguard-go cc:build-essential
  prometheus:prometheus prometheus-alertmanager:prometheus-alertmanager iperf3:iperf3 nft:nftables ss:iproute2
  ethtool:ethtool tcpdump:tcpdump systemd-analyze:systemd man:man-db mandoc:mandoc iptables:iptables
  node:nodejs npm:npm haproxy:haproxy socat:socat faketime:faketime jq:jq curl:curl
  ufw:ufw firewalld:firewalld dbus-daemon:dbus openssl:openssl shellcheck:shellcheck strace:strace python3:python3'
# For --all.
readonly MORE_PROGRAMS='c++:g++ dockerd:docker.io docker:docker.io docker-compose:docker-compose podman:podman
  podman:netavark catatonit:catatonit'
# The lints find all other shell scripts by themselves.
readonly UNCHECKED_SCRIPTS=(scripts/demo.sh)

readonly LOGS=target/test-logs

# The test packages. They have a directory of their own, whose lock no test waits for.
readonly PACKAGES=(--locked --manifest-path tests/Cargo.toml --target-dir target/workspace)

# Builds need the CPUs, and most tests wait. So each stage has several lanes, which run at the same time.
main() {
  mode=${1-}
  [[ $mode == [a-z]* || ($# -le 1 && $mode =~ ^(--quick|--all)?$) ]] || { echo "$USAGE" >&2; exit 2; }
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  if [[ $mode == [a-z]* ]]; then
    need_rust
    one_suite "$@"
    return
  fi
  check_prerequisites
  results=$(mktemp -d)
  rm -rf "$LOGS" && mkdir -p "$LOGS"
  touch "$results"/{notices,not-run,passed}
  # The parts' output is hidden, but the user must see what they install.
  tail --follow --lines +1 --pid $$ "$results/notices" &
  notices=$!
  trap finish EXIT

  programs cc:build-essential
  export NOTICES=$results/notices
  together lane_build lane_tools
  together lane_machines lane_slow_machines lane_small_suites lane_checks
  part 'timed tests' timed_tests
  if [[ $mode == --all ]]; then
    together lane_systems lane_simulations
    together lane_transfers lane_smoke lane_mistakes lane_ansible
    part 'newer Alertmanager, timed' as_root newer_timed_tests
    # Without builds beside them: on a busy machine, Alertmanagers behind HAProxy and socat have notified an alert twice.
    together lane_migrations lane_notifications
  fi
  [[ ! -e $results/failed ]] || exit 1
  echo
  omitted
  echo
  echo "All checks passed in $SECONDS s. Their output is in $LOGS."
  awk '{ sum += $1 } END { print sum " passed, 0 failed" }' "$results/passed"
}

check_prerequisites() {
  need_rust
  { cargo fmt --version && cargo clippy --version; } &>/dev/null || need_rustup 'rustfmt and clippy'
  # Only root can install them later, beside the build.
  # shellcheck disable=SC2086
  ((EUID == 0)) || programs $PROGRAMS
  programs ip:iproute2 unshare:util-linux
  in_namespaces true
  ((EUID != 0)) || [[ -c /dev/net/tun ]] ||
    lacks '/dev/net/tun is missing: run "modprobe tun", or start this container with --privileged'
  [[ $mode == --all ]] || return 0
  need_rustup 'the targets of other architectures'
  need_commit 2c05149 'the upgrades from earlier releases'
  command -v micromamba >/dev/null || hash actionlint helm oras 2>/dev/null ||
    lacks '--all needs actionlint, helm and oras: install them, or micromamba to fetch them from conda-forge'
}

lane_build() {
  input 'build of the tests' build
}

lane_tools() {
  input 'programs' install_programs
  part 'format' format
}

lane_machines() {
  part 'machines' with_tun machines
}

# These tests mostly wait, and would hold up the others.
lane_slow_machines() {
  [[ $mode == --quick ]] ||
    part 'machines, slow tests' with_tun run_tests --test machines -- --test-threads=3 --show-output "${SLOW[@]}"
}

lane_small_suites() {
  part 'unit and integration tests' small_suites
}

lane_checks() {
  use_idle_cpu_only
  part 'lints' lints
  part 'manifests' manifests
  part 'units and manual' units_and_manual
  [[ $mode == --all ]] || return 0
  part 'workflows' actionlint
  part 'Python' python_checks
  part 'documentation' documentation
  part 'dependencies' dependencies
}

lane_systems() {
  input 'packages' scripts/release.sh --no-advisories
  local -x HAS_RELEASE=yes
  part 'Kubernetes' kubernetes
  part 'containers' as_root containers
  part 'newer Alertmanager' as_root scripts/unstable.sh --launcher
  JOBS=4 part 'booted system' as_root scripts/boot.sh --short
}

lane_simulations() {
  use_idle_cpu_only
  part 'virtual time' virtual_time
  part 'lints of the test packages' lints_of_test_packages
  part 'other architectures' other_architectures
  part 'oldest Rust' oldest_rust
  part 'build of the fuzz targets' scripts/fuzz.sh --build
  part 'build for publishing' tests/publish.sh --build
}

lane_transfers() {
  HUSHWIRE=$PWD/target/image/hushwire part 'netns, with the packaged binary' with_tun netns
}

# A short run of the fuzzers finds new errors close to the known inputs. Use `scripts/fuzz.sh 3600` for a thorough one.
lane_smoke() {
  HUSHWIRE=target/image/hushwire part 'bench, briefly' with_tun scripts/bench.sh --quick start
  SEED=1 part 'fuzz, briefly' scripts/fuzz.sh 10
  HUSHWIRE=target/image/hushwire part 'publishing' as_root tests/publish.sh
}

lane_mistakes() {
  PACKAGE=target/packages/hushwire_$VERSION-1_$(debian_arch).deb \
    part "operators' mistakes" as_root scripts/mistakes.sh 76116,645492,719473,1257515 --actions 4 --no-reduce
}

lane_ansible() {
  PACKAGE=target/packages/hushwire_$VERSION-1_$(debian_arch).deb part 'Ansible' as_root scripts/ansible.sh --short
}

lane_migrations() {
  part 'migrations' with_tun run_tests --test machines -- --test-threads=10 --show-output notified_once
}

lane_notifications() {
  part 'notifications, briefly' as_root notifications
}

# together LANE...: runs functions in parallel. Unlike background jobs, all commands of a pipeline get Ctrl-C.
together() {
  (($# == 0)) || { "$1" >&3 | together "${@:2}"; } 3>&1
}

# Keeps the rest of a lane from delaying the tests of the others.
use_idle_cpu_only() {
  chrt --idle --pid 0 "$BASHPID"
}

# part NAME COMMAND...: runs a command, and prints one line about it. After a failure, the other parts still run.
# A command names what it omits in a line that begins with NOT RUN or NOT CHECKED, which the summary repeats.
part() {
  attempt "$@" || true
}

# input NAME COMMAND...: a part without which the later ones cannot run.
input() {
  attempt "$@" || { touch "$results/stopped" && exit 1; }
}

attempt() {
  local name=$1 start=$SECONDS log count noun=tests
  [[ ! -e $results/stopped ]] || exit 1
  log=$LOGS/$(printf %s "${name,,}" | tr --complement --squeeze-repeats '[:lower:]' -).log
  if ! ("${@:2}") </dev/null >"$log" 2>&1 3>&-; then
    printf 'FAILED %4d s  %s\n%s\n' $((SECONDS - start)) "$name" "$(without_successes "$log")"
    printf '\n== %s, the last lines\n%s\nFailed: %s; see %s\n' \
      "$name" "$(without_successes "$log" | tail -n 40)" "$name" "$log" >>"$results/failed"
    return 1
  fi
  count=$(without_successes "$log" | awk '/^test result: ok/ { sum += $4 } END { if (sum) print sum }')
  [[ $count != 1 ]] || noun='test'
  printf 'ok     %4d s  %s\n' $((SECONDS - start)) "$name${count:+: $count $noun}"
  echo "${count:-0}" >>"$results/passed"
  sed -n '/^NOT \(RUN\|CHECKED\)/p' "$log" >>"$results/not-run"
}

# Prints a log without the output and the names of the Rust tests that passed. Each of the two lists has a heading.
without_successes() {
  awk '/^successes:$/ { list = (in_output = !in_output) ? "output" : "names" }
    !list { print } list == "names" && /^$/ { list = "" }' "$1"
}

# Repeats the failures, because other lanes have printed their output since.
finish() {
  kill "$notices" 2>/dev/null || true
  [[ ! -e $results/failed ]] || cat "$results/failed" >&2
  rm -r "$results"
}

# Says which tests did not run, and which command runs them.
omitted() {
  sort --unique "$results/not-run" | fmt --split-only --width 78 | sed '/^NOT /!s/^/  /'
  echo "Omitted, exempt from shellcheck: ${UNCHECKED_SCRIPTS[*]}"
  if [[ $mode == --quick ]]; then
    echo 'Omitted, scripts/test.sh runs them: tests with these words:'
    echo "  ${SLOW[*]}"
  fi
  if [[ $mode != --all ]]; then
    echo 'Omitted, scripts/test.sh --all runs them: tests/netns, migrations, virtual'
    echo '  time, boringtun-cli, containers, boot, mistakes, Kubernetes, fuzzing,'
    echo '  benchmarks, notifications, the newer Alertmanager, packages, publishing,'
    echo '  workflows, Python checks, rustdoc and doctests, dependencies, the oldest'
    echo '  Rust, other architectures, Ansible, lints of the test packages'
  else
    echo 'Omitted, too slow: scripts/release.sh --verify, and the long forms of'
    echo '  scripts/{bench,fuzz,mistakes,notifications}.sh'
  fi
  echo 'Omitted, for a release: the long forms of scripts/ansible.sh,'
  echo '  scripts/boot.sh and scripts/unstable.sh'
}

install_programs() {
  local component
  # shellcheck disable=SC2086
  programs $PROGRAMS || return 1
  [[ -e /usr/share/zoneinfo/Europe/Berlin ]] || scripts/lib/apt-install.sh tzdata || return 1
  # shellcheck disable=SC2086
  [[ $mode != --all ]] || { programs $MORE_PROGRAMS && crate boringtun-cli "$BORINGTUN" && tests/publish.sh --install; } || return 1
  for component in fmt clippy; do
    cargo "$component" --version >/dev/null 2>&1 && continue
    notice "installing with rustup: ${component/fmt/rustfmt}"
    rustup component add "${component/fmt/rustfmt}" || return 1
  done
  echo 'all programs are installed'
}

format() {
  cargo fmt --check && cargo fmt --all --check --manifest-path tests/Cargo.toml
}

# --all-targets omits the suites with `test = false`, and overrides --test.
lints() {
  shell_scripts | xargs --delimiter '\n' shellcheck --external-sources &&
    clippy --locked --all-targets && clippy --locked --test '*'
}

# Prints the files that are shell scripts by their name or their first line.
shell_scripts() {
  find . \( -name .git -o -name target -o -name node_modules \) -prune -o -type f -exec awk '
    FILENAME ~ /\.sh$/ || /^#!.*[\/ ](ba|da)?sh( |$)/ { print substr(FILENAME, 3) } { nextfile }' {} + |
    grep --invert-match --line-regexp --fixed-strings "${UNCHECKED_SCRIPTS[@]/#/--regexp=}"
}

# Each version of clippy has findings of its own. They fail the run in CI, and elsewhere only with the workflow's version.
clippy() {
  local pinned version
  pinned=$(sed -n 's/.*image: rust:\([0-9.]*\).*/\1/p' .github/workflows/test.yml)
  version=$(cargo clippy --version | sed 's/^clippy 0\.\(1\.[0-9]*\).*/\1/')
  if [[ -n ${CI-} || $version == "$pinned" ]]; then
    cargo clippy --quiet "$@" -- -D warnings
  else
    echo "NOT CHECKED: the lints of clippy $pinned, which CI denies. Those of your clippy $version are only warnings"
    cargo clippy --quiet "$@" -- --cap-lints warn
  fi
}

# libFuzzer's C++ code need not be compiled for them.
lints_of_test_packages() {
  clippy "${PACKAGES[@]}" --workspace --exclude hushwire-fuzz --all-targets &&
    CUSTOM_LIBFUZZER_PATH=/dev/null clippy "${PACKAGES[@]}" --package hushwire-fuzz --examples
}

# Type-checks the program and its tests with the rust-version of Cargo.toml, from conda-forge. That compiler would bring a C
# compiler of its own as a dependency.
oldest_rust() {
  local version prefix
  version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
  prefix=$PWD/target/tools/conda/rust-$version
  if [[ ! -x $prefix/bin/cargo ]]; then
    command -v micromamba >/dev/null || { not_run micromamba "the check with Rust $version" && return; }
    notice "installing from conda-forge to target/tools: Rust $version"
    micromamba create --quiet --yes --no-deps --prefix "$prefix" --channel conda-forge \
      {rust,"rust-std-$(uname -m)-unknown-linux-gnu"}="$version" || return 1
  fi
  local -x PATH=$prefix/bin:$PATH
  rustc --version | grep --fixed-strings "rustc $version" &&
    cargo check --locked --quiet --target-dir target/oldest --lib --bins --test '*'
}

# Type-checks the seccomp filter of each architecture, and the stub for all others. ring's C code need not be compiled.
other_architectures() {
  local targets=({aarch64,riscv64gc,s390x}-unknown-linux-gnu armv7-unknown-linux-gnueabihf)
  rust_targets "${targets[@]}" &&
    TARGET_CC=true TARGET_AR=true cargo check --locked --quiet --target-dir target/workspace "${targets[@]/#/--target=}"
}

# Checks and tests the benchmark of notifications and the generator of operators' mistakes, and checks Ansible's module.
python_checks() {
  python_tools "ruff==$RUFF" "mypy==$MYPY" || return 1
  local tools=$PWD/target/tools/python/bin folder
  for folder in tests/notifications tests/mistakes; do
    (
      cd "$folder" &&
        "$tools/ruff" format --check && "$tools/ruff" check && "$tools/mypy" . && python3 -B -m unittest --quiet
    ) || return 1
  done
  # Ansible's module also runs on hosts with an older Python.
  local module=config/ansible/roles/hushwire/library settings=tests/mistakes/pyproject.toml
  "$tools/ruff" format --check --no-cache --config "$settings" "$module" &&
    "$tools/ruff" check --no-cache --config "$settings" --target-version py37 "$module" &&
    "$tools/mypy" --config-file "$settings" --cache-dir target/tools/mypy-cache --ignore-missing-imports "$module"
}

# One short outage for each transport, a member that crashes and returns, and a small state. A missing notification fails it.
notifications() {
  local folder crash status=0
  folder=$(mktemp -d)
  local -x HUSHWIRE=target/image/hushwire
  scripts/notifications.sh scenario crash-return "$folder/crash" hushwire --sizes 2 --seconds 20 >"$folder/crash.log" 2>&1 &
  crash=$!
  scripts/notifications.sh run "$folder/run" plain tls,timers wireguard-go hushwire --sizes 2 --only 'down 2 s' --no-death &&
    scripts/notifications.sh state "$folder/state" hushwire --sizes 2 --silences 100 --seconds 1 || status=1
  wait "$crash" || status=1
  cat "$folder/crash.log"
  ((status == 0)) && rm -r "$folder"
}

# Builds everything before the tests, which run without a network.
build() {
  cargo test --locked --no-run --quiet --lib --bins --test '*'
}

documentation() {
  RUSTDOCFLAGS='-D warnings -A rustdoc::private_intra_doc_links' cargo doc --locked --no-deps --document-private-items --quiet &&
    cargo test --locked --doc --quiet
}

# Checks licences and sources, and known vulnerabilities if GitHub, which has their list, can be reached.
dependencies() {
  install_cargo_deny && deny check licenses bans sources || return 1
  if deny fetch db 2>/dev/null; then
    deny check advisories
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
  # With this line, which only orders the shutdown, systemd does not rate ProtectSystem=, ProtectHome= and PrivateTmp=.
  grep -v ^DefaultDependencies= "$units/hushwire.service" >"$root/hushwire.service"
  with_own_run systemd-analyze security --offline=true --no-pager --threshold=20 "$root/hushwire.service" >"$root/score" ||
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
  if ! said=$(with_own_run systemd-analyze verify --man=no "$@" 2>&1) || [[ $said == *"$(dirname "$1")"* ]]; then
    echo "$said" >&2
    return 1
  fi
}

# Checks the operator's resource against its published type, which comes from the npm registry.
manifests() {
  [[ -d tests/kubernetes/node_modules ]] || notice 'installing from npm to tests/kubernetes: the types of the manifests'
  npm --prefix tests/kubernetes install --silent --ignore-scripts --no-package-lock &&
    npm --prefix tests/kubernetes test --silent
}

# The tests in virtual time are a package of their own, so that the program does not get boringtun's mock clock.
virtual_time() {
  cargo test "${PACKAGES[@]}" --package hushwire-time --quiet -- --show-output
}

as_root() {
  if ((EUID == 0)); then "$@"; else not_run 'root' "$*"; fi
}

with_tun() {
  if has_tun; then "$@"; else not_run 'access to /dev/net/tun' "$*"; fi
}

# A user namespace gives no access to the device; most systems give it to all users. For root, a missing one is a failure.
has_tun() {
  ((EUID == 0)) || [[ -r /dev/net/tun && -w /dev/net/tun ]]
}

# not_run NEED TESTS: names tests that this user or machine cannot run.
not_run() {
  echo "NOT RUN, because it needs $1: $2"
}

# The script exits with 77, and says why, on a machine that cannot run the clusters.
kubernetes() {
  as_root scripts/kubernetes.sh || (($? == 77))
}

# Each test starts Docker or podman, which needs root.
containers() {
  cargo test --locked --test containers --no-run --quiet &&
    run_tests --test containers -- --test-threads=3 --show-output
}

run_tests() {
  with_own_run cargo test --locked --offline --quiet --no-fail-fast "$@"
}

# Runs a command in namespaces with an empty /run. Tests and systemd-analyze write there.
with_own_run() {
  in_namespaces sh -c 'mount -t tmpfs -o mode=755 tests /run && exec "$@"' - "$@"
}

# one_suite SUITE FILTER...
one_suite() {
  local suite=(--test "$1") ignored=(--include-ignored)
  [[ $1 != lib ]] || suite=(--lib)
  # The ignored tests of this suite are for scripts/unstable.sh.
  [[ $1 != machines ]] || ignored=()
  cargo test --locked --no-run --quiet "${suite[@]}" && run_tests "${suite[@]}" -- "${ignored[@]}" "${@:2}"
}

machines() {
  local name skipped=(timed:: notified_once "${SLOW[@]}")
  # Building boringtun-cli takes longer than its tests.
  [[ $mode == --all ]] || skipped+=(boringtun)
  if ((EUID != 0)); then
    for name in "${!ROOT_ONLY[@]}"; do not_run "${ROOT_ONLY[$name]}" "$name"; done
    skipped+=("${!ROOT_ONLY[@]}")
  fi
  run_tests --test machines -- --test-threads=12 --show-output "${skipped[@]/#/--skip=}"
}

# Runs all suites that have no part of their own, with the tests that plain `cargo test` ignores.
small_suites() {
  local suites skipped=(machines netns containers)
  if ! has_tun; then
    not_run 'access to /dev/net/tun' "${TUN_SUITES[*]}"
    skipped+=("${TUN_SUITES[@]}")
  fi
  suites=$(cargo metadata --no-deps --format-version 1 | jq --raw-output --exit-status '[.packages[0].targets[] |
    select(.kind == ["test"]) | .name] - $ARGS.positional | "--test=" + .[]' --args "${skipped[@]}") || return 1
  # shellcheck disable=SC2086
  run_tests --lib --bins $suites -- --include-ignored --skip timed:: --test-threads=4 --show-output
}

# The tests that claim a time. Nothing else runs beside them, and they mostly wait.
timed_tests() {
  local suites=(--test running)
  if has_tun; then suites+=(--test machines); else not_run 'access to /dev/net/tun' 'the timed tests of machines'; fi
  run_tests "${suites[@]}" -- --test-threads=3 --show-output timed::
}

# scripts/unstable.sh has unpacked this Alertmanager, and omitted these tests.
newer_timed_tests() {
  local newer=$PWD/target/unstable/usr/bin
  "$newer/prometheus-alertmanager" --version && PATH=$newer:$PATH run_tests --test machines -- leave::timed::
}

netns() {
  run_tests --test netns -- --test-threads=1 --show-output
}

main "$@"
