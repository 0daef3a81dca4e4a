#!/usr/bin/env bash
# Prints the absolute path of an unpacked Debian tree with systemd, Alertmanager, Docker and the host firewalls.
#
# The first call for a release downloads 150 MB to target/boot. Machines share the tree as the lower layer of an
# overlayfs, so nothing may write to it.
set -euo pipefail

[[ $# -le 1 && ${1-} != -* ]] || { echo 'usage: tests/boot/tree.sh [RELEASE]' >&2; exit 2; }
((EUID == 0)) || { echo 'only root can unpack a system' >&2; exit 1; }
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/common.sh
# shellcheck source=/dev/null
release=${1:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
cache=$PWD/target/boot/$release
# The tree's files must belong to root, so they stay out of another user's clone.
[[ -O . ]] || cache=/var/cache/hushwire-ci/boot/$release

packages=systemd,systemd-sysv,dbus,iproute2,iputils-ping,procps,nftables,curl,prometheus-alertmanager
packages+=,docker.io,docker-compose,rootlesskit,slirp4netns,uidmap,ufw,firewalld,rpm
# Debian 12 has Docker's client in docker.io, and a podman without Quadlet.
[[ $release == bookworm ]] || packages+=,docker-cli,podman,catatonit,conntrack

mkdir -p target/boot "${cache%/*}"
{
  flock 9
  programs mmdebstrap:mmdebstrap systemd-nspawn:systemd-container
  if [[ ! -e $cache.tar || $(cat "$cache.packages" 2>/dev/null) != "$packages" ]]; then
    rm -rf --one-file-system "$cache" "$cache.packages"
    notice "installing to ${cache#"$PWD/"}: a Debian $release for the booted machines"
    # The services stay disabled until a test starts them.
    # shellcheck disable=SC2016 # mmdebstrap passes the tree as $1
    mmdebstrap --quiet --variant=minbase --include="$packages" \
      --customize-hook='chroot "$1" systemctl disable --quiet prometheus-alertmanager firewalld docker.socket docker \
        containerd' \
      "$release" "$cache.tar"
    echo "$packages" >"$cache.packages"
  fi
  if [[ ! -d $cache ]]; then
    rm -rf --one-file-system "$cache.partial"
    mkdir "$cache.partial"
    tar --extract --file "$cache.tar" --directory "$cache.partial" --numeric-owner
    mv "$cache.partial" "$cache"
  fi
} 9>"$cache.lock" >&2
echo "$cache"
