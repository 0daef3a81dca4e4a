#!/usr/bin/env bash
# Types the guides of config/kubernetes into real Kubernetes clusters, and tests its failure modes.
#
# By default it starts two clusters of its own. It never uses a default kubeconfig.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE="usage: scripts/kubernetes.sh [--kubeconfig FILE]
  --kubeconfig  uses this disposable cluster, such as one of kind, with the namespaces west, east, solo, live and
                spare. It needs the image of scripts/release.sh, and this machine needs kubectl and helm."

# The release from which the test upgrades.
readonly OLD_COMMIT=1a3d5b5 OLD=target/kubernetes/0.4
# The last release whose guide left the values in Helm's release records.
readonly COMMIT_0_6=b129cf7
# The last release whose guide had shell functions.
readonly COMMIT_0_7=8dd9883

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
    programs jq:jq
    scripts/image.sh
    KUBECONFIG=$kubeconfig exec tests/kubernetes/run.sh named
  fi
  if [[ ! -f /sys/fs/cgroup/memory/tasks ]] || ! command -v micromamba >/dev/null; then
    printf 'NOT RUN, because it needs cgroup v1 and micromamba, or --kubeconfig: scripts/kubernetes.sh\n%s\n' "$USAGE"
    exit 77
  fi
  programs ip:iproute2 iptables:iptables jq:jq openssl:openssl pgrep:procps catatonit:catatonit tcpdump:tcpdump
  conda_program kubeseal kubeseal
  conda_program sops go-sops
  conda_program age-keygen age
  images=(--image "target/packages/hushwire-$VERSION-image.$ARCH.tar")
  # A shallow clone lacks the commit. run.sh then reports the upgrade as not run.
  if git cat-file -e "$OLD_COMMIT" 2>/dev/null; then
    unpack_old_release &
    builder=$!
    images+=(--program "hushwire:0.4.0=$OLD/package/usr/bin/hushwire")
    export OLD_RELEASE=$PWD/$OLD RELEASE_0_6=$PWD/$OLD/0.6 RELEASE_0_7=$PWD/$OLD/0.7
  fi
  # scripts/test.sh has just built it.
  [[ -n ${HAS_RELEASE-} ]] || scripts/release.sh --no-advisories >/dev/null
  [[ -e target/kubernetes/complete ]] || notice 'installing from conda-forge and Debian to target/kubernetes: Kubernetes'
  tests/kubernetes/cluster.sh --download
  [[ -z $builder ]] || wait "$builder"
  tests/kubernetes/cluster.sh --cluster west:2 --cluster east:1 "${images[@]}" tests/kubernetes/run.sh own
}

# The package is the one that the booted machines use too.
unpack_old_release() {
  local package
  package=$(tests/boot/old-package.sh $OLD_COMMIT)
  rm -rf $OLD
  mkdir -p $OLD/{0.6,0.7}
  dpkg-deb --extract "$package" $OLD/package
  git archive $OLD_COMMIT config | tar --extract --directory $OLD
  git archive $COMMIT_0_6 config/kubernetes | tar --extract --directory $OLD/0.6
  git archive $COMMIT_0_7 config/kubernetes | tar --extract --directory $OLD/0.7
}

main "$@"
