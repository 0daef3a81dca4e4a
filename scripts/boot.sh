#!/usr/bin/env bash
# Tests the packages on a booted machine, with Debian's own Alertmanager, Docker and podman.
#
#      this host                               a Debian tree, booted by systemd-nspawn
#   prometheus-alertmanager                   prometheus-alertmanager.service
#   10.99.0.1, hush0                          10.99.0.2, hush0                           overlay
#   hushwire up                               hushwire.service
#   192.0.2.1/24, outside0 ------------------ 192.0.2.2/24, eth0                         underlay
#
# After each step, the cluster is complete, no member was lost, and no packet with an overlay address was on the
# underlay.
#
# The machine runs the Debian release of this host, or the one that is named, such as trixie. Needs root and some minutes.
# With --short, it runs the steps of boot_attach.sh and boot_package.sh instead of those of boot_steps.sh.
# The first run takes longer: it downloads a tree of 150 MB for each release, and builds three packages.
set -euo pipefail

readonly PROGRAMS='mmdebstrap:mmdebstrap systemd-nspawn:systemd-container dpkg-shlibdeps:dpkg-dev ip:iproute2
  unshare:util-linux nsenter:util-linux flock:util-linux ping:iputils-ping perl:perl-base tcpdump:tcpdump curl:curl
  prometheus-alertmanager:prometheus-alertmanager amtool:prometheus-alertmanager'
readonly BOOT=target/boot
# The last commits of versions 0.1, 0.2 and 0.3, to test upgrades and the way back.
readonly OLD=ca651cb PREVIOUS=e3dc3ef LAST=2c05149
# Longest interruption of gossip by an accident, in milliseconds.
readonly SOON=1000

main() {
  if [[ ${1-} == inside ]]; then
    release=$2 steps=$3
    inside
    return
  fi
  local steps=long_steps
  [[ ${1-} != --short ]] || { steps=short_steps && shift; }
  [[ $# -le 1 && ${1-} != -* ]] || { echo 'usage: scripts/boot.sh [--short] [RELEASE]' >&2; exit 2; }
  release=${1:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  ((EUID == 0)) || { echo 'only root can boot a system' >&2; exit 1; }
  . scripts/common.sh
  # shellcheck disable=SC2086
  programs $PROGRAMS
  mkdir -p "$BOOT"
  cp "$(scripts/package.sh)" "$BOOT/new.deb"
  cp "$(scripts/package.sh --rpm)" "$BOOT/new.rpm"
  if [[ $steps == short_steps && ! -e $BOOT/0.3.deb ]]; then
    sources "$LAST" "$BOOT/0.3"
    mkdir -p "$BOOT/0.3/target"
    cp -a target/tools "$BOOT/0.3/target/"
    cp "$BOOT/0.3/$("$BOOT/0.3/scripts/package.sh")" "$BOOT/0.3.deb"
  fi
  if [[ $steps == long_steps && ! -e $BOOT/old.deb ]]; then
    sources "$OLD" "$BOOT/old"
    "$BOOT/old/scripts/package.sh" --output "$PWD/$BOOT/old.deb"
  fi
  if [[ $steps == long_steps && ! -e $BOOT/previous.deb ]]; then
    sources "$PREVIOUS" "$BOOT/previous"
    cp "$BOOT/previous/$("$BOOT/previous/scripts/package.sh")" "$BOOT/previous.deb"
  fi
  local packages=systemd,systemd-sysv,dbus,iproute2,iputils-ping,nftables,curl,prometheus-alertmanager
  packages+=,docker.io,docker-compose,ufw,firewalld,rpm
  # Debian 12 has Docker's client in docker.io, and a podman without Quadlet.
  [[ $release == bookworm ]] || packages+=,docker-cli,podman,catatonit
  if [[ ! -e $BOOT/$release.tar || $(cat "$BOOT/$release.packages" 2>/dev/null) != "$packages" ]]; then
    # The services stay disabled until a step starts them.
    mmdebstrap --quiet --variant=minbase --include="$packages" \
      --customize-hook='chroot "$1" systemctl disable --quiet prometheus-alertmanager firewalld docker.socket docker \
        containerd' \
      "$release" "$BOOT/new.tar"
    mv "$BOOT/new.tar" "$BOOT/$release.tar"
    echo "$packages" >"$BOOT/$release.packages"
  fi
  in_namespaces scripts/boot.sh inside "$release" "$steps"
}

# sources COMMIT DIRECTORY: unpacks the files of a commit.
sources() {
  mkdir -p "$2"
  git archive "$1" | tar --extract --directory "$2"
}

inside() {
  # Process id on the machine whose network namespace Alertmanager uses.
  at=1 alerts=0
  . scripts/boot_steps.sh
  . scripts/boot_attach.sh
  . scripts/boot_package.sh
  exec {lock}>"$BOOT/lock"
  flock --nonblock "$lock" || { echo 'another scripts/boot.sh runs here' >&2; exit 1; }
  trap clean_up EXIT
  prepare
  boot
  "$steps"
  echo
  echo 'All good.'
}

long_steps() {
  step 'install version 0.1, and form a cluster' install_old
  step 'upgrade from version 0.1' firing upgrade
  step 'back to version 0.2, and an upgrade from there' firing way_back
  step 'reload and restart' reload_and_restart
  step 'accidents' accidents
  step 'nftables with hushwire stopped' firewall_without_hushwire
  step 'a taken port' taken_port
  step 'network after hushwire' network_after_hushwire
  step 'a faulty configuration and a reboot' faulty_configuration
  step 'a faulty configuration without a copy of the last good one' faulty_without_copy
  step 'Alertmanager, with its flags from the package' flags_from_package
  step 'back to version 0.2 with these flags' firing way_back_with_flags
  step 'ufw and firewalld' host_firewalls
  step 'a second overlay, hushwire@office' instance
  step 'Alertmanager in a network namespace of its own' namespaced
  step 'Docker, with hushwire as its network driver' driver
  step 'removal and a reboot' firing removal
  step 'purge removes everything' purge
  step 'a new installation' install_new
  # Quadlet units for pods need podman 5.
  [[ $release == bookworm ]] || step 'podman, with the pod as Quadlet units' quadlet
}

step() {
  printf '\n== %s\n' "$1"
  current=$1
  "${@:2}"
}

fail() {
  printf 'Failed: %s: %s\n' "$current" "$*" >&2
  [[ -z ${leader-} ]] || on journalctl --no-pager --lines 40 >&2 || true
  exit 1
}

# until_true SECONDS COMMAND...
until_true() {
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || return 1
    sleep 0.02
  done
}

# on COMMAND...: runs a command on the booted machine.
on() {
  nsenter --target "$leader" --mount --net --pid --uts --ipc --cgroup -- "$@"
}

# Unpacks the tree, and starts everything on this host except the underlay.
prepare() {
  current=prepare
  tree=$BOOT/tree
  rm -rf --one-file-system "$tree" "$BOOT"/{peer,clear}
  mkdir -p "$tree" "$BOOT/peer"
  tar --extract --file "$BOOT/$release.tar" --directory "$tree" --numeric-owner
  cp "$BOOT"/*.{deb,rpm} "$tree/root/"
  printf '[Match]\nName=eth0\n[Network]\nAddress=192.0.2.2/24\nGateway=192.0.2.1\n' >"$tree/etc/systemd/network/eth0.network"
  systemctl --root="$tree" enable --quiet systemd-networkd nftables
  # udev gives this device the same mode.
  [[ -e $BOOT/tun ]] || mknod -m 666 "$BOOT/tun" c 10 200
  mkdir -p /run/wireguard
  mount -t tmpfs -o mode=700 wireguard /run/wireguard

  # Receives alerts, and writes them to a file.
  perl -MIO::Socket::INET -e '
    my $server = IO::Socket::INET->new(LocalPort => 9099, Listen => 9) or die "$!\n";
    $| = 1;
    while (my $client = $server->accept) {
      my ($length, $text) = 0;
      while (<$client>) { $length = $1 if /^Content-Length: (\d+)/i; last if /^\r\n/ }
      read $client, $text, $length;
      print "$text\n";
      print $client "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    }' >"$BOOT/alerts" &
  started=("$!")
  cat >"$BOOT/alertmanager.yml" <<END
route: {receiver: here, group_wait: 0s, group_interval: 1s}
receivers: [{name: here, webhook_configs: [{url: "http://192.0.2.1:9099"}]}]
END
  cp "$BOOT/alertmanager.yml" "$tree/etc/prometheus/alertmanager.yml"
}

# Boots the tree, and sets up the underlay on this host.
boot() {
  booted=$SECONDS
  # The machine has control groups of version 2, whatever this host has, in a group of its own.
  group=$(awk '$3 == "cgroup2" {print $2; exit}' /proc/mounts)/hushwire-boot-$$
  mkdir -p "$group"
  # systemd-nspawn refuses these system calls: Landlock needs the first three, Docker the others.
  SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 sh -c 'echo $$ >"$0/cgroup.procs" && exec "$@"' "$group" \
    systemd-nspawn --quiet --directory="$tree" --machine="hushwire-$$" --boot --register=no --keep-unit \
    --network-veth-extra=outside0:eth0 --capability=CAP_NET_ADMIN,CAP_IPC_LOCK --bind="$PWD/$BOOT/tun:/dev/net/tun" --console=pipe \
    --system-call-filter='landlock_create_ruleset landlock_add_rule landlock_restrict_self add_key keyctl bpf' \
    </dev/null >"$BOOT/console" 2>&1 &
  nspawn=$!
  until_true 20 ip link set outside0 up || { cat "$BOOT/console" >&2; fail 'systemd-nspawn did not start the machine'; }
  ip address add 192.0.2.1/24 dev outside0
  tcpdump -n -l --immediate-mode -i outside0 net 10.99.0.0/24 or port 9094 >>"$BOOT/clear" 2>"$BOOT/tcpdump" &
  # The first process of the machine is a child or grandchild of systemd-nspawn, with process id 1 in the machine.
  until_true 20 find_leader || fail 'no first process'
  until_true 60 is_booted || fail "systemd does not start: $(tail -n 5 "$BOOT/console")"
  echo "booted $(on systemctl --version | head -n 1) in $((SECONDS - booted)) s"
}

find_leader() {
  local pid
  for pid in $(descendants "$nspawn"); do
    if [[ $(awk '/^NSpid:/ {print $NF}' "/proc/$pid/status") == 1 ]]; then
      leader=$pid
      return 0
    fi
  done
  return 1
}

descendants() {
  local child
  for child in $(cat /proc/"$1"/task/*/children 2>/dev/null); do
    echo "$child"
    descendants "$child"
  done
}

is_booted() {
  [[ $(on systemctl is-system-running 2>/dev/null) =~ ^(running|degraded)$ ]]
}

# Powers the machine off.
power_off() {
  # On SIGTERM, systemd-nspawn shuts the machine down.
  kill "$nspawn" 2>/dev/null || true
  until_true 30 is_gone "$nspawn" || kill -KILL "$nspawn" 2>/dev/null || true
  wait "$nspawn" 2>/dev/null || true
}

is_gone() {
  ! kill -0 "$1" 2>/dev/null
}

clean_up() {
  local status=$?
  [[ -z ${nspawn-} ]] || power_off
  kill "${started[@]}" 2>/dev/null || true
  find /sys/fs/cgroup -depth -type d -path "*/hushwire-boot-$$*" -exec rmdir {} + || true
  rm -rf --one-file-system "$tree" "$BOOT"/{peer,clear}
  return "$status"
}

main "$@"
