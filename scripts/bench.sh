#!/usr/bin/env bash
# Compares `hushwire up` with wireguard-go (from Debian unstable), boringtun-cli and gotatun-cli (from crates.io), HAProxy
# and a veth pair without a tunnel, in network namespaces. tests/bench/tunnels/measures.rs lists the measurements.
#
# It builds and measures the static binary of the packages; HUSHWIRE=FILE measures another one. The script
# installs missing Debian packages. The other tunnels go to target/tools, and samples and picture to target/bench.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE='usage: scripts/bench.sh [--quick] [--rounds N] [--readme] [--from FILE] [MEASURE...]
       scripts/bench.sh --functions [--quick] [FILTER]
       scripts/bench.sh --container
  --quick      one short round; its results are not reliable. Omits gotatun
               unless it is installed, because its build takes minutes
  --readme     also writes table and picture to tests/bench; needs all measures
  --from FILE  shows the samples of an earlier run
  --functions  measures the most used functions, and counts their allocations
  --container  compares the idle CPU time for a container and for a service, on
               booted machines
measures: tcp tcp4 udp ping start recovery idle memory size
  of hushwire alone: peers flows packet'
readonly PROGRAMS=(ip:iproute2 mount:mount unshare:util-linux nsenter:util-linux setpriv:util-linux
  ping:iputils-ping ss:iproute2 wg:wireguard-tools iperf3:iperf3
  haproxy:haproxy openssl:openssl strip:binutils gnuplot:gnuplot-nox cc:build-essential
  prometheus-alertmanager:prometheus-alertmanager)

main() {
  case "${1-}" in
    --help | -h) echo "$USAGE" && exit ;;
  esac
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  [[ $* != --container ]] || exec scripts/boot.sh idle_cpu_time
  . scripts/lib/common.sh

  need_rust
  programs "${PROGRAMS[@]}"
  local bench=(cargo bench --locked --quiet --manifest-path tests/bench/Cargo.toml --target-dir target/bench)
  if [[ ${1-} == --functions ]]; then
    CRITERION_HOME=$PWD/target/bench/criterion "${bench[@]}" --profile functions \
      --bench packets --bench offload -- "${@:2}"
    return
  fi
  # A short round shares its dependencies with the tests in virtual time. The measured programs are the same.
  [[ " $* " != *' --quick '* ]] || bench=("${bench[@]/#target\/bench/target/workspace}" --profile dev --config profile.dev.package.hushwire.opt-level=0)
  crate boringtun-cli "$BORINGTUN"
  if [[ " $* " != *' --quick '* && ! -x target/tools/bin/gotatun ]]; then
    crate gotatun-cli "$GOTATUN"
  fi
  [[ -x target/tools/wireguard-go/usr/bin/wireguard-go ]] ||
    scripts/lib/unpack-unstable.sh target/tools/wireguard-go wireguard-go
  [[ -n ${HUSHWIRE-} ]] || scripts/image.sh >/dev/null
  mkdir -p target/bench
  "${bench[@]}" --bench tunnels --no-run
  in_namespaces "${bench[@]}" --offline --bench tunnels -- "$@"
}

main "$@"
