#!/usr/bin/env bash
# Types config/kubernetes/README.md into real Kubernetes clusters, and tests its failure modes.
#
# By default it starts two clusters of its own. It never uses a default kubeconfig.
set -euo pipefail

readonly USAGE="usage: scripts/kubernetes.sh [--kubeconfig FILE]
  --kubeconfig  uses this disposable cluster, such as one of kind, with the namespaces west and east.
                It needs the image of scripts/release.sh, and this machine needs kubectl and helm."

kubeconfig=''
case "$# ${1-}" in
  '0 ') ;;
  '2 --kubeconfig') kubeconfig=$(realpath --canonicalize-existing "$2") ;;
  *) echo "$USAGE" >&2 && exit 2 ;;
esac
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. scripts/common.sh

if [[ -n $kubeconfig ]]; then
  programs jq:jq
  scripts/image.sh
  KUBECONFIG=$kubeconfig exec tests/kubernetes/steps.sh named
fi
if [[ ! -f /sys/fs/cgroup/memory/tasks ]] || ! command -v micromamba >/dev/null; then
  printf 'NOT RUN: the test clusters need cgroup v1 and micromamba. Name a cluster instead.\n%s\n' "$USAGE"
  exit 77
fi
programs ip:iproute2 iptables:iptables jq:jq openssl:openssl pgrep:procps catatonit:catatonit tcpdump:tcpdump
scripts/release.sh --no-advisories >/dev/null
tests/kubernetes/cluster.sh --cluster west:2 --cluster east:1 --image "target/packages/hushwire-$VERSION-image.$ARCH.tar" \
  tests/kubernetes/steps.sh own
