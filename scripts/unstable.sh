#!/usr/bin/env bash
# Tests hushwire with Alertmanager, Prometheus and Docker of Debian's unstable release. Their programs run on Debian 12 too:
# this unpacks them below target/, and puts them first in PATH. Docker uses the runc of this host. Needs root.
#
# With --launcher, it tests only `hushwire exec`, `strict`, the alerts and the diagnoses that need these versions, without
# the timed tests: those need an idle machine, and `scripts/test.sh --part newer-timed` runs them.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

cd "$(dirname "${BASH_SOURCE[0]}")/.."
PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
. scripts/lib/common.sh

readonly TREE=$PWD/target/unstable
packages=(prometheus-alertmanager)
[[ ${1-} == --launcher ]] || packages+=(docker.io docker-cli containerd)
scripts/lib/unpack-unstable.sh "$TREE" "${packages[@]}"
# Only the test of its features gets this Prometheus.
scripts/lib/unpack-unstable.sh "$TREE-prometheus" prometheus
PATH=$TREE/usr/bin:$TREE/usr/sbin:$PATH
prometheus-alertmanager --version | sed -n 1p

cargo test --locked --no-run --quiet --test machines --test containers
test=(in_namespaces cargo test --locked --offline --quiet)
"${test[@]}" --test machines -- --test-threads=4 handover:: joined:: launcher:: leave:: strict:: wrappers:: --skip timed::
"${test[@]}" --test machines -- --ignored evidence:: handover:: paging:: restart:: udp_gossip::
PATH=$TREE-prometheus/usr/bin:$PATH "${test[@]}" --test machines -- --ignored metrics::
[[ ${1-} != --launcher ]] || exit 0
"${test[@]}" --test machines leave::timed::
dockerd --version
"${test[@]}" --test machines cluster:: -- --test-threads=2 --show-output
"${test[@]}" --test containers following::container_of_docker -- --test-threads=2 --show-output
