#!/usr/bin/env bash
# Types the guides of config/docs/kubernetes into real Kubernetes clusters, and tests its failure modes.
#
# By default it starts two clusters of its own. It never uses a default kubeconfig.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE="usage: scripts/kubernetes.sh [--kubeconfig FILE]
  --kubeconfig  uses this disposable cluster, such as one of kind, with the namespaces west, east, solo, live and
                spare. It needs the image of scripts/release.sh, and this machine needs kubectl and helm."

# The files of the last release, from which the test upgrades.
readonly OLD=target/kubernetes/last-release

main() {
  local kubeconfig='' builder='' images
  case "$# ${1-}" in
    '0 ') ;;
    '2 --kubeconfig') kubeconfig=$(realpath --canonicalize-existing "$2") ;;
    *) echo "$USAGE" >&2 && exit 2 ;;
  esac
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh

  if [[ -n $kubeconfig ]]; then
    programs git:git jq:jq
    scripts/image.sh
    KUBECONFIG=$kubeconfig exec tests/kubernetes/run.sh named
  fi
  if [[ ! -f /sys/fs/cgroup/memory/tasks ]] || ! command -v micromamba >/dev/null; then
    printf 'NOT RUN, because it needs cgroup v1 and micromamba, or --kubeconfig: scripts/kubernetes.sh\n%s\n' "$USAGE"
    exit 77
  fi
  findmnt --types cgroup2 >/dev/null || lacks 'The VM needs a mounted cgroup2 file system, beside those of cgroup v1'
  programs git:git ip:iproute2 iptables:iptables nft:nftables jq:jq openssl:openssl pgrep:procps catatonit:catatonit tcpdump:tcpdump
  conda_program kubeseal kubeseal
  conda_program sops go-sops
  conda_program age-keygen age
  images=(--image "target/packages/hushwire-$VERSION-image.$ARCH.tar")
  # Otherwise run.sh names the steps that it cannot run.
  if has_history; then
    unpack_last_release &
    builder=$!
    images+=(--program "hushwire:$LAST_RELEASE.0=$OLD/package/usr/bin/hushwire")
    export OLD_RELEASE=$PWD/$OLD LAST_RELEASE
  fi
  # scripts/test.sh has just built it.
  [[ -n ${HAS_RELEASE-} ]] || scripts/release.sh --no-advisories >/dev/null
  [[ -e target/kubernetes/complete ]] || notice 'installing from conda-forge and Debian to target/kubernetes: Kubernetes'
  tests/kubernetes/cluster.sh --download
  VM_TREE=$(tests/boot/tree.sh bookworm)
  VM_PACKAGE=$PWD/target/packages/hushwire_$VERSION-1_$(debian_arch).deb
  export VM_TREE VM_PACKAGE
  [[ -z $builder ]] || wait "$builder"
  tests/kubernetes/cluster.sh --cluster west:2 --cluster east:2 --slow-node 4 "${images[@]}" tests/kubernetes/run.sh own
}

# The package is the one that the booted machines use too.
unpack_last_release() {
  local package
  rm -rf $OLD
  mkdir -p $OLD
  git archive "$LAST_COMMIT" README.md config | tar --extract --directory $OLD
  package=$(tests/boot/old-package.sh "$LAST_COMMIT")
  dpkg-deb --extract "$package" $OLD/package
}

main "$@"
