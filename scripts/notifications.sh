#!/usr/bin/env bash
# Counts the duplicate and late notifications of real Alertmanager clusters under network faults and restarts, over hushwire
# and other transports. tests/notifications/README.md has the method and the results; --help lists the commands.
#
# HUSHWIRE=FILE and ALERTMANAGER=FILE measure other binaries than target/release/hushwire and Debian's Alertmanager. The
# script needs root, and installs missing Debian packages.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly PROGRAMS=(python3:python3 ip:iproute2 mount:mount unshare:util-linux nsenter:util-linux nft:nftables
  openssl:openssl wg:wireguard-tools wireguard-go:wireguard-go prometheus-alertmanager:prometheus-alertmanager
  cc:build-essential)

# Installs the programs, and builds hushwire unless a binary is given.
prepare() {
  . scripts/lib/common.sh
  programs "${PROGRAMS[@]}"
  [[ -n ${HUSHWIRE-} ]] || { need_rust && cargo build --release --locked --quiet --target-dir target; }
}

main() {
  local root
  root=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
  if [[ ${1-} =~ ^(run|scenario|state)$ && ! " $* " =~ \ (--help|-h)\  ]]; then
    ((EUID == 0)) || { echo 'the benchmark needs root' >&2; exit 1; }
    (cd "$root"; prepare)
    HUSHWIRE=$(realpath "${HUSHWIRE:-$root/target/release/hushwire}")
    [[ ${ALERTMANAGER-} != */* ]] || ALERTMANAGER=$(realpath "$ALERTMANAGER")
    export HUSHWIRE
  fi
  PYTHONDONTWRITEBYTECODE=1 exec python3 "$root/tests/notifications/main.py" "$@"
}

main "$@"
