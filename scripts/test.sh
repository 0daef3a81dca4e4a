#!/usr/bin/env bash
# Runs the checks, in parts. By default: format, lints, and the tests that need no container engine and no booted system.
#
# The script installs missing Debian packages, as root or with sudo; other programs go to target/tools. Tests that
# need namespaces run in a new network and mount namespace, and without root also in a new user namespace.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE='usage: scripts/test.sh [--quick | --gate | --all] [--part PART...]
       scripts/test.sh SUITE [FILTER...]
       scripts/test.sh --list
  --quick  runs only "cargo test" and a selection of tests/machines
  --gate   also runs the Python checks, builds the package, and tests the
           common procedures on booted machines; .ci/run uses it
  --all    runs every part except fuzz, newer-timed, publishing and their
           builds, which only --part runs
  --part   runs only these parts, after those that they need
  SUITE    runs only this suite of tests/, or with "lib" the unit tests
  --list   lists the parts'

# Each part has a function part_NAME and, unless its level is extra, a place in a lane. Its needs matter only for --part.
# name                level    needs                     what it does
readonly PARTS='
  programs            quick    -                         installs Debian packages
  build               quick    -                         compiles the tests
  cargo-test          quick    -                         plain "cargo test"
  machines            quick    programs,build            tests/machines; with --quick, a selection
  downloads           default  programs                  installs the crates and tools of later parts
  slow-machines       default  programs,build            its tests that wait for minutes
  timed               quick    programs,build            the tests that need an idle machine; with --quick, a selection
  other-suites        default  programs,build            small suites that need namespaces or programs
  virtual-time        default  programs                  tests/simulation
  format              default  -                         rustfmt, and the width of comments
  lints               default  programs                  shellcheck and clippy
  manifests           default  programs                  the types of the Kubernetes examples
  units-and-manual    default  programs,build            systemd-analyze and mandoc
  python              gate     programs                  ruff, mypy and the Python unit tests
  package             gate     -                         builds both packages, and checks modes and size
  last-release        gate     -                         builds the last release, once
  boot-tree           gate     -                         downloads a Debian to boot, once
  boot                gate     package                   scripts/boot.sh --gate; with --all, --short
  more-programs       all      programs                  installs Docker, podman and boringtun-cli
  migrations          all      programs,build            live migrations of tests/machines
  notifications       all      package                   a short run of scripts/notifications.sh
  workflows           all      programs                  actionlint
  documentation       all      -                         rustdoc
  dependencies        all      -                         cargo-deny
  test-package-lints  all      -                         clippy for tests/{bench,fuzz,simulation}
  architectures       all      -                         clippy for aarch64, type checks for others
  release             all      -                         builds all files of a release
  kubernetes          all      release                   scripts/kubernetes.sh
  containers          all      more-programs,release     tests/machines/containers
  newer-alertmanager  all      programs                  scripts/unstable.sh --launcher
  netns               all      programs,build,package    tests/machines/netns, with the packaged binary
  bench               all      package                   one short round of scripts/bench.sh
  mistakes            all      package                   four sequences of scripts/mistakes.sh
  ansible             all      package                   scripts/ansible.sh --short
  newer-timed         extra    newer-alertmanager        the timed tests with that Alertmanager
  fuzz-build          extra    programs                  compiles the fuzz targets
  fuzz                extra    fuzz-build                runs each for 10 s
  publishing-build    extra    more-programs             compiles for the other architecture
  publishing          extra    publishing-build,package  tests/repository/publish.sh'

# The tests of tests/machines for --quick: one or a few for each thing that every user relies on.
readonly QUICK=(
  gossip::cluster::gossip_of_every_size_arrives_unchanged
  gossip::cluster::underlay_carries_only_encrypted_gossip
  gossip::outage::silences_arrive_after_a_cable_was_pulled_for_three_seconds
  security::closed::launcher_binds_an_unassigned_address_only_behind_the_table
  security::closed::no_plaintext_gossip_leaves_while_hushwire_is_down_in_ipv4
  security::closed::no_plaintext_gossip_leaves_while_hushwire_is_down_in_ipv6
  security::outsider::outsider_on_the_underlay_cannot_join_the_cluster
  security::privileges::parent_keeps_network_capabilities_and_worker_none
  security::strict::member_without_its_flags_neither_joins_nor_is_joined
  security::strict::receiver_on_the_gossip_port_is_notified
  wireguard::interop::hushwire_initiates_to_wireguard_go
  wireguard::interop::hushwire_responds_to_wireguard_go
  launch::launcher::alertmanager_accepts_the_rewritten_arguments
  launch::launcher::alertmanager_runs_alone_and_is_restarted_once_when_the_overlay_is_there
  launch::launcher::parent_passes_on_signals_sockets_and_the_exit_status
  launch::launcher::published_flags_outlive_the_daemon_the_key_and_the_file
  daemon::accidents::deleted_interface_is_recreated
  daemon::accidents::killed_worker_is_replaced
  daemon::lifecycle::only_the_firewall_is_left_after_sigterm
  daemon::lifecycle::reload_adds_and_removes_peers_with_their_routes
  daemon::reload::refused_reload_changes_nothing
  daemon::reload::reload_changes_every_setting
  daemon::sidecar::sidecar_waits_for_its_files_and_follows_their_changes
  diagnosis::doctor::healthy_cluster_gets_the_output_of_the_guide
  diagnosis::metrics::metrics_agree_with_status
  rollout::rolling::wait_names_what_the_cluster_lacks
)
readonly QUICK_TIMED=(
  gossip::recovery::timed::alertmanagers_started_before_the_tunnel_join_in_ipv4
  gossip::recovery::timed::restart_of_a_killed_tunnel_loses_no_member
  network::endpoints::timed::no_member_is_lost_when_the_first_endpoint_dies
  network::tcp::timed::udp_dies_and_comes_back_and_no_member_is_lost
)
# Words in the names of slow tests: a rekey happens after two minutes, and the other runs several outages.
readonly SLOW=(rekey silences_made_in_an_outage)
# Tests of tests/machines, and what they need that the user namespace of an ordinary user lacks.
declare -rA ROOT_ONLY=(
  [launch::run::]='a second user id'
  [daemon::readme::]='a second user id'
  [start_by_hand_names_the_service_that_owns_its_directory]='a second user id'
  [gossip_passes_firewalld_with_the_zone_of_the_package]='a second user id, for D-Bus'
  [gossip_passes_ufw_with_the_rules_of_the_page]='the rules in /etc/ufw, which only root can read'
  [dead_file_server]='access to /dev/fuse'
  [precedes_a_deny_rule_of_ufw]='the rules in /etc/ufw, which only root can read'
  [opens_legacy_iptables]='the list of legacy tables, which only root can read'
  [daemon::disk::]='a loop device'
  [full_resend_buffer_arrives_over_a_slow_connection]='a receive buffer beyond net.core.rmem_max'
)
# The small suites and the unit tests that open /dev/net/tun.
readonly TUN_SUITES=(compatibility compromised_worker overlay sys)
readonly TUN_TESTS=firewall::tests::rules
readonly PROGRAMS='ip:iproute2 mount:mount unshare:util-linux nsenter:util-linux setpriv:util-linux
  ping:iputils-ping wg:wireguard-tools wireguard-go:wireguard-go cc:build-essential
  prometheus:prometheus prometheus-alertmanager:prometheus-alertmanager iperf3:iperf3 nft:nftables ss:iproute2
  ethtool:ethtool tcpdump:tcpdump systemd-analyze:systemd man:man-db mandoc:mandoc iptables:iptables
  haproxy:haproxy socat:socat faketime:faketime jq:jq curl:curl git:git
  ufw:ufw firewalld:firewalld dbus-daemon:dbus openssl:openssl shellcheck:shellcheck strace:strace python3:python3
  mkfs.ext4:e2fsprogs'
# For --gate. Its scripts would install them too, but while tests run.
readonly GATE_PROGRAMS='musl-gcc:musl-tools rpmbuild:rpm busybox:busybox-static sudo:sudo nc.openbsd:netcat-openbsd'
# For --all.
readonly MORE_PROGRAMS='dockerd:docker.io docker:docker.io docker-compose:docker-compose podman:podman
  podman:netavark catatonit:catatonit'
# The largest allowed size of the packaged binary, in bytes, for each architecture on which it has been measured.
declare -rA MAX_BYTES=([x86_64]=10000000)
# The lints find all other shell scripts by themselves.
readonly UNCHECKED_SCRIPTS=(scripts/demo.sh)

# For --gate and --all.
readonly CACHE=/var/cache/hushwire-ci
# The test packages. They have a directory of their own, whose lock no test waits for.
readonly PACKAGES=(--locked --manifest-path tests/Cargo.toml --target-dir target/workspace)

main() {
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  . scripts/lib/lanes.sh
  if [[ ${1-} == [a-z]* ]]; then
    need_rust
    one_suite "$@"
    return
  fi
  read_table
  choose "$@"
  check_prerequisites
  programs cc:build-essential
  ! includes gate || use_cache
  run_parts
}

# These are the same for each checkout, and take minutes: the booted machines' Debian tree, the package of the last
# release, and the dependencies of the test packages. Cargo still compiles our own code for each checkout.
# The cache is root's, so another user's clone does without it.
use_cache() {
  local directory
  for directory in boot workspace; do
    if [[ $EUID == 0 && -O . && ! -e target/$directory ]] && mkdir -p target "$CACHE/$directory"; then
      ln -sfn "$CACHE/$directory" target/
    fi
  done
}

check_prerequisites() {
  need_rust
  ! includes default || { cargo fmt --version && cargo clippy --version; } &>/dev/null || need_rustup 'rustfmt and clippy'
  # Root installs them later, beside the build. There, sudo could not ask for a password.
  ((EUID == 0)) || ! needs_packages || debian_packages
  # A single part fails by itself if it lacks something.
  ((${#chosen[@]} == 0)) || return 0
  programs ip:iproute2 unshare:util-linux
  in_namespaces true
  ((EUID != 0)) || [[ -c /dev/net/tun ]] ||
    lacks '/dev/net/tun is missing: run "modprobe tun", or start this container with --privileged'
  includes gate || return 0
  has_history || echo "without git's history: the tests with the last release will not run"
  includes all || return 0
  need_rustup 'the targets of other architectures'
  command -v micromamba >/dev/null || command -v actionlint >/dev/null ||
    lacks '--all needs actionlint: install it, or micromamba to fetch it from conda-forge'
}

needs_packages() {
  local name
  for name in "${chosen[@]}"; do
    [[ $name,${needs_of[$name]} != *programs* ]] || return 0
  done
  ((${#chosen[@]} == 0))
}

# Builds need the CPUs, and most tests wait. So each stage has several lanes, which run at the same time.
run_stages() {
  local name
  together lane_build lane_tools
  together lane_machines lane_slow_machines lane_small_suites lane_checks lane_virtual_time lane_packages
  part timed
  # Without builds beside them: on a busy machine, Alertmanagers behind HAProxy and socat have notified an alert twice.
  together lane_migrations lane_notifications
  together lane_systems lane_other_builds
  together lane_transfers lane_bench lane_mistakes lane_ansible
  for name in "${names[@]}"; do
    ! includes "${level_of[$name]}" || has_run "$name" || echo "Failed: no lane has run $name" >>"$results/failed"
  done
}

lane_build() {
  input build
}

lane_tools() {
  input programs
  input more-programs
  part downloads
  part format
  input boot-tree
}

lane_machines() {
  part machines
}

# These tests mostly wait, and would hold up the others.
lane_slow_machines() {
  part slow-machines
}

lane_small_suites() {
  part cargo-test
  part other-suites
}

lane_checks() {
  use_idle_cpu_only
  part lints
  part manifests
  part units-and-manual
  part python
  part workflows
  part documentation
  part dependencies
}

lane_virtual_time() {
  use_idle_cpu_only
  part virtual-time
}

# One after the other: the last release's scripts install the same tools, and do not share our locks.
lane_packages() {
  use_idle_cpu_only
  input package
  input last-release
}

lane_migrations() {
  part migrations
}

lane_notifications() {
  part notifications
}

lane_systems() {
  input release
  part kubernetes
  part containers
  part newer-alertmanager
  part boot
}

lane_other_builds() {
  use_idle_cpu_only
  part test-package-lints
  part architectures
}

lane_transfers() {
  part netns
}

lane_bench() {
  part bench
}

lane_mistakes() {
  part mistakes
}

lane_ansible() {
  part ansible
}

# Says which tests this level omits, and which command runs them.
omitted() {
  local higher name parts
  if ((${#chosen[@]})); then
    echo 'Omitted: all other parts'
    return
  fi
  ! includes default || echo "Omitted, exempt from shellcheck: ${UNCHECKED_SCRIPTS[*]}"
  for higher in default gate all extra; do
    ! includes "$higher" || continue
    parts=
    [[ $higher != default ]] || parts=' the rest of machines and timed,'
    [[ $higher != all ]] || parts=' the tests with boringtun-cli, the other short boot steps,'
    for name in "${names[@]}"; do
      [[ ${level_of[$name]} != "$higher" ]] || parts+=" $name,"
    done
    echo "Omitted, $(command_for "$higher") runs them:${parts%,}" | fold_lines
  done
  echo 'Omitted, too slow: scripts/release.sh --verify, and the long forms of'
  echo '  scripts/{ansible,bench,boot,fuzz,mistakes,notifications,unstable}.sh'
}

part_programs() {
  debian_packages || return 1
  ! includes default || { rust_component fmt && rust_component clippy; }
}

debian_packages() {
  local wanted=$PROGRAMS
  ! includes gate || wanted+=" $GATE_PROGRAMS"
  ! includes all || wanted+=" $MORE_PROGRAMS"
  # shellcheck disable=SC2086
  programs $wanted || return 1
  [[ -e /usr/share/zoneinfo/Europe/Berlin ]] || install_packages 'the time zones' tzdata || return 1
  ! includes gate || python_venv
}

# The later parts would fetch these themselves, but run at idle priority. Beside the tests, such a process can wait so long
# for the CPU that the server closes its connection. This omits the tools of --all, and crates that only the last release uses.
part_downloads() {
  cargo fetch --locked --quiet --manifest-path tests/Cargo.toml --target "$(rustc --print host-tuple)" &&
    install_manifest_types || return 1
  includes gate || return 0
  rust_targets "$ARCH-unknown-linux-musl" && crate cargo-auditable "$AUDITABLE" --debug && install_python_linters
}

# rust_component SUBCOMMAND: installs a missing subcommand of cargo.
rust_component() {
  ! cargo "$1" --version &>/dev/null || return 0
  notice "installing with rustup: ${1/fmt/rustfmt}"
  rustup component add "${1/fmt/rustfmt}"
}

part_more_programs() {
  # shellcheck disable=SC2086
  programs $MORE_PROGRAMS && crate boringtun-cli "$BORINGTUN"
}

part_format() {
  rust_component fmt || return 1
  cargo fmt --check && cargo fmt --all --check --manifest-path tests/Cargo.toml && comments_fit
}

# rustfmt wraps comments only with an unstable option, and then skips those in macros and diagrams.
comments_fit() {
  LC_ALL=C.UTF-8 grep --recursive --include '*.rs' --exclude-dir target --line-number --perl-regexp '^(?=\s*//).{101}' src tests
  (($? == 1)) || { echo 'wrap these comments at 100 columns' && return 1; }
}

part_lints() {
  shell_scripts | xargs --delimiter '\n' shellcheck --external-sources && lint_crate
}

# lint_crate OPTION...: --all-targets omits the suites with `test = false`, and overrides --test.
lint_crate() {
  clippy --locked "$@" --all-targets && clippy --locked "$@" --test '*'
}

# Prints the files that are shell scripts by their name or their first line.
shell_scripts() {
  find . \( -name .git -o -name target -o -name node_modules \) -prune -o -type f -exec awk '
    FILENAME ~ /\.sh$/ || /^#!.*[\/ ](ba|da)?sh( |$)/ { print substr(FILENAME, 3) } { nextfile }' {} + |
    grep --invert-match --line-regexp --fixed-strings "${UNCHECKED_SCRIPTS[@]/#/--regexp=}"
}

# Each version of clippy has findings of its own. They fail the run with the workflow's version, or if $CI is set.
clippy() {
  local pinned version
  pinned=$(sed -n 's/.*image: rust:\([0-9]*\.[0-9]*\).*/\1/p' .github/workflows/test.yml)
  version=$(cargo clippy --version | sed 's/^clippy 0\.\(1\.[0-9]*\).*/\1/')
  if [[ -n ${CI-} || $version == "$pinned" ]]; then
    cargo clippy --quiet "$@" -- -D warnings
  else
    echo "NOT CHECKED: the lints of clippy $pinned, which GitHub's workflow denies. Those of your clippy $version are only warnings"
    cargo clippy --quiet "$@" -- --cap-lints warn
  fi
}

# libFuzzer's C++ code need not be compiled for them.
part_test_package_lints() {
  clippy "${PACKAGES[@]}" --workspace --exclude hushwire-fuzz --all-targets &&
    CUSTOM_LIBFUZZER_PATH=/dev/null clippy "${PACKAGES[@]}" --package hushwire-fuzz --examples
}

# Lints for aarch64, as the workflow's second runner does. Type-checks the seccomp filter of each other architecture, and the stub
# for the rest. In the cached target/workspace, Cargo could mistake another checkout's result for ours.
part_architectures() {
  local linted=aarch64-unknown-linux-gnu checked=({riscv64gc,s390x}-unknown-linux-gnu armv7-unknown-linux-gnueabihf)
  # ring's C code need not be compiled.
  local -x TARGET_CC=true TARGET_AR=true CARGO_TARGET_DIR=target/architectures
  rust_component clippy && rust_targets "$linted" && lint_crate --target "$linted" && rust_source || return 1
  # A mirror of rustup's server may lack these targets, so Cargo checks their standard library from its source.
  RUSTC_BOOTSTRAP=1 cargo check --locked --quiet -Zbuild-std=std,panic_abort "${checked[@]/#/--target=}"
}

# Installs the source of the standard library, if it is missing.
rust_source() {
  [[ ! -d $(rustc --print sysroot)/lib/rustlib/src/rust/library ]] || return 0
  need_rustup 'the component rust-src'
  notice 'installing with rustup: rust-src'
  flock scripts/lib/common.sh rustup --quiet component add rust-src
}

# Checks and tests the benchmark of notifications and the generator of operators' mistakes, and checks Ansible's module.
part_python() {
  install_python_linters || return 1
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

install_python_linters() {
  python_tools "ruff==$RUFF" "mypy==$MYPY"
}

part_workflows() {
  conda_program actionlint actionlint && actionlint
}

# Whatever the umask of the build, all users can read the files and run the binary, and only root can change them.
part_package() {
  local deb rpm files
  umask 077
  deb=$(scripts/package.sh) && rpm=$(scripts/package.sh --rpm) || return 1
  files=$(dpkg-deb --contents "$deb" && rpm --query --list --verbose --package "$rpm" && stat --format '%A %n' target/image/*) ||
    return 1
  ! grep --invert-match --extended-regexp '^(l|[-d]rwxr-xr-x|-rw-r--r--)' <<<"$files" ||
    { echo 'the modes of these files depend on the umask' && return 1; }
  binary_is_small "target/packages/hushwire.$ARCH"
}

# package.sh itself has no limit, because other compilers and profiles give other sizes.
binary_is_small() {
  local size limit=${MAX_BYTES[$ARCH]-}
  size=$(stat --format %s "$1") || return 1
  [[ $limit ]] || { echo "NOT CHECKED: the size of the binary, $size bytes, because $ARCH has no limit" && return; }
  echo "the binary has $size bytes, of at most $limit"
  ((size <= limit)) || { echo 'make it smaller, or raise MAX_BYTES in scripts/test.sh' && return 1; }
}

part_last_release() {
  has_history || { not_run "git's history" "the build of version $LAST_RELEASE" && return; }
  as_root tests/boot/old-package.sh "$LAST_COMMIT"
}

part_boot_tree() {
  as_root tests/boot/tree.sh
}

part_boot() {
  local steps=--gate
  ! includes all || steps=--short
  HAS_RELEASE=yes JOBS=4 as_root scripts/boot.sh "$steps"
}

part_release() {
  scripts/release.sh --no-advisories
}

part_newer_alertmanager() {
  as_root scripts/unstable.sh --launcher
}

part_bench() {
  HUSHWIRE=target/image/hushwire with_tun scripts/bench.sh --quick start idle
}

part_fuzz_build() {
  programs c++:g++ && scripts/fuzz.sh --build
}

# A short run of the fuzzers finds new errors close to the known inputs. Use `scripts/fuzz.sh 3600` for a thorough one.
part_fuzz() {
  SEED=1 scripts/fuzz.sh 10
}

part_publishing_build() {
  tests/repository/publish.sh --build
}

part_publishing() {
  HUSHWIRE=target/image/hushwire as_root tests/repository/publish.sh
}

part_mistakes() {
  has_history || { not_run "git's history" scripts/mistakes.sh && return; }
  PACKAGE=$(debian_package) as_root scripts/mistakes.sh 76116,645492,719473,1257515 --actions 4 --no-reduce
}

part_ansible() {
  PACKAGE=$(debian_package) as_root scripts/ansible.sh --short
}

debian_package() {
  echo "target/packages/hushwire_$VERSION-1_$(debian_arch).deb"
}

part_notifications() {
  as_root notifications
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
part_build() {
  if includes default; then
    cargo test --locked --no-run --quiet --lib --bins --test '*'
  else
    cargo test --locked --no-run --quiet --tests && cargo test --locked --no-run --quiet --test machines
  fi
}

part_documentation() {
  RUSTDOCFLAGS='-D warnings -A rustdoc::private_intra_doc_links' cargo doc --locked --no-deps --document-private-items --quiet
}

# Checks licences and sources, and known vulnerabilities if GitHub, which has their list, can be reached.
part_dependencies() {
  install_cargo_deny && deny check licenses bans sources || return 1
  if deny fetch db 2>/dev/null; then
    deny check advisories
  else
    echo 'NOT CHECKED: known vulnerabilities, because GitHub cannot be reached'
  fi
}

# systemd rates the exposure of a unit from 0 to 10. The threshold is in tenths.
part_units_and_manual() {
  local root units drop_in page unit
  root=$(mktemp -d)
  units=$root/usr/lib/systemd/system
  DESTDIR=$root PREFIX=/usr BINARY=$(target_directory)/debug/hushwire scripts/install.sh >/dev/null || return 1
  cp config/systemd/*-netns.service "$units"
  # systemd-analyze requires that the program of a unit exists.
  sed -i "s#/usr/bin/hushwire#$root&#" "$units"/*.service
  verify "$units"/*.service || return 1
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
  for page in config/man/*.[58]; do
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
part_manifests() {
  install_manifest_types && npm --prefix tests/kubernetes test --silent
}

# Debian's Node.js is too old. If PATH has no recent one, this installs it from conda-forge.
install_manifest_types() {
  local version
  version=$(sed -n 's/.*"node": ">=\([0-9]*\)".*/\1/p' tests/kubernetes/package.json)
  PATH=$PWD/target/tools/conda/node/bin:$PATH
  node --eval "process.exit(parseInt(process.versions.node) < $version ? 1 : 0)" 2>/dev/null ||
    conda_install node "nodejs>=$version" || { echo "the first node in PATH must be version $version or later" && return 1; }
  [[ -d tests/kubernetes/node_modules ]] || notice 'installing from npm to tests/kubernetes: the types of the manifests'
  npm --prefix tests/kubernetes install --silent --ignore-scripts --no-package-lock --no-audit
}

# The tests in virtual time are a package of their own, so that the program does not get boringtun's mock clock.
# boringtun still reads the wall clock when a device is made. Slow that clock down, or on a busy machine a later device's
# timestamps would be seconds ahead of an earlier one's.
part_virtual_time() {
  local slow_clock="target.'cfg(unix)'.runner = ['faketime', '--exclude-monotonic', '-f', '+0 x0.001']"
  cargo test "${PACKAGES[@]}" --package hushwire-simulation --config "$slow_clock" --quiet -- --show-output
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

# The script exits with 77, and says why, on a machine that cannot run the clusters.
part_kubernetes() {
  HAS_RELEASE=yes as_root scripts/kubernetes.sh || (($? == 77))
}

part_containers() {
  as_root containers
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

part_machines() {
  if includes default; then with_tun machines; else with_tun quick_machines; fi
}

machines() {
  local skipped=(timed:: notified_once "${SLOW[@]}")
  # Building boringtun-cli takes longer than its tests.
  if includes all; then crate boringtun-cli "$BORINGTUN" || return 1; else skipped+=(boringtun); fi
  skip_root_only
  has_quick_tests && run_tests --test machines -- --test-threads=12 --show-output "${skipped[@]/#/--skip=}"
}

# For an ordinary user, names the tests that need root, and adds them to the caller's $skipped.
skip_root_only() {
  local name
  ((EUID != 0)) || return 0
  for name in "${!ROOT_ONLY[@]}"; do not_run "${ROOT_ONLY[$name]}" "$name"; done
  skipped+=("${!ROOT_ONLY[@]}")
}

quick_machines() {
  has_quick_tests && run_tests --test machines -- --test-threads=12 --show-output --exact "${QUICK[@]}"
}

# Cargo accepts a name that matches no test, so a renamed one would leave --quick unnoticed.
has_quick_tests() {
  local tests name
  tests=$(cargo test --locked --offline --quiet --test machines -- --list) || return 1
  for name in "${QUICK[@]}" "${QUICK_TIMED[@]}"; do
    grep --quiet --line-regexp --fixed-strings "$name: test" <<<"$tests" ||
      { echo "tests/machines has no test $name: correct QUICK in scripts/test.sh" && return 1; }
  done
}

part_slow_machines() {
  with_tun run_tests --test machines -- --test-threads=3 --show-output "${SLOW[@]}"
}

part_migrations() {
  with_tun run_tests --test machines -- --test-threads=10 --show-output notified_once
}

# As a contributor runs it: outside of namespaces. The gate needs root, so it runs the same binaries as an ordinary user.
part_cargo_test() {
  local runner=()
  # That runner finds the binary only in the clone's own target directory.
  ((EUID != 0)) || ! includes gate ||
    runner=(--target-dir target --config "target.'cfg(unix)'.runner = 'scripts/lib/as-nobody.sh'")
  cargo test "${runner[@]}" --locked --quiet --no-fail-fast -- --test-threads=4 --show-output
}

# Runs what plain `cargo test` omits, and no other part has: its ignored tests, and the small suites with `test = false`.
part_other_suites() {
  local plain others status=0 skipped=(machines netns containers) filters=()
  if ! has_tun; then
    not_run 'access to /dev/net/tun' "${TUN_SUITES[*]} $TUN_TESTS"
    skipped+=("${TUN_SUITES[@]}")
    filters=(--skip "$TUN_TESTS")
  fi
  plain=$(suites true "${skipped[@]}") && others=$(suites false "${skipped[@]}") || return 1
  # shellcheck disable=SC2086
  run_tests --lib --bins $plain -- --ignored "${filters[@]}" --test-threads=4 --show-output || status=1
  # shellcheck disable=SC2086
  run_tests $others -- --include-ignored --skip timed:: --test-threads=4 --show-output && return "$status"
}

# suites true|false EXCEPTION...: prints cargo's options for the suites with this value of `test`.
suites() {
  cargo metadata --no-deps --format-version 1 | jq --raw-output --exit-status --argjson test "$1" '[.packages[0].targets[] |
    select(.kind == ["test"] and .test == $test) | .name] - $ARGS.positional | "--test=" + .[]' --args "${@:2}"
}

# The tests that claim a time. Nothing else runs beside them, and they mostly wait.
part_timed() {
  local suites=(--test running) skipped=()
  if ! includes default; then
    with_tun run_tests --test machines -- --test-threads=4 --show-output --exact "${QUICK_TIMED[@]}"
    return
  fi
  skip_root_only
  if has_tun; then suites+=(--test machines); else not_run 'access to /dev/net/tun' 'the timed tests of machines'; fi
  run_tests "${suites[@]}" -- --test-threads=3 --show-output "${skipped[@]/#/--skip=}" timed::
}

part_newer_timed() {
  as_root newer_timed_tests
}

# scripts/unstable.sh has unpacked this Alertmanager, and omitted these tests.
newer_timed_tests() {
  local newer=$PWD/target/unstable/usr/bin
  "$newer/prometheus-alertmanager" --version && PATH=$newer:$PATH run_tests --test machines -- leave::timed::
}

part_netns() {
  HUSHWIRE=$PWD/target/image/hushwire with_tun run_tests --test netns -- --test-threads=1 --show-output
}

main "$@"
