#!/usr/bin/env bash
# step.sh STEP TREE DIRECTORY CGROUP: boots a fresh machine, and runs one step on it. DIRECTORY has the packages.
# A step can use lib/, and its own file in steps/.
#
#      this host                               a Debian tree, booted by systemd-nspawn
#   prometheus-alertmanager                   prometheus-alertmanager.service
#   10.99.0.1, hush0                          10.99.0.2, hush0                           overlay
#   hushwire up                               hushwire.service
#   192.0.2.1/24, outside0 ------------------ 192.0.2.2/24, eth0                         underlay
#
# A step may add more booted machines: 198.51.100.2 behind outside1, and 203.0.113.2 behind outside2. This host then routes
# between them.
#
# scripts/boot.sh starts it as the first process of new PID, network and mount namespaces. So all its processes,
# interfaces and mounts end with it. A step fails if the underlay has carried plaintext gossip or an overlay address,
# unless it sets $expects_plaintext.
# shellcheck disable=SC2034,SC2016 # the steps use the variables; single quotes hold text for other programs
set -Eeuo pipefail

(($$ == 1)) || { echo 'to run one step: scripts/boot.sh STEP' >&2; exit 2; }

# The underlay's subnet of each booted machine, its first process, and its systemd-nspawn.
readonly SUBNETS=([1]=192.0.2 [2]=198.51.100 [3]=203.0.113)
# `attach`, `detach` and the waits between two restarts get this option. With so short a pause, pages may be late, but
# none may be lost or repeated.
readonly SHORT_PAUSE=--alert-resend=1
leaders=() nspawns=()

main() {
  local step=$1 file own_file
  lower=$2 run=$3 groups=$4
  hushwire=$run/hushwire work=$run/scratch reason=$run/$step.reason
  # $at is the process on the machine whose network namespace Alertmanager uses.
  current=$step at=1 alerts=0 expects_plaintext=false expects_empty_packets=false
  . tests/support/guides.sh
  own_file=$(grep --files-with-matches "^$step() " tests/boot/steps/*.sh) || fail "tests/boot/steps has no function $step"
  for file in tests/boot/lib/*.sh "$own_file"; do
    # shellcheck source=/dev/null
    . "$file"
  done
  trap 'remember_error "$?"' ERR
  trap 'exit 1' USR1
  trap explain EXIT
  prepare
  add_machine 1
  "$step"
  check_capture
  [[ ! -s $reason ]] || exit 1
}

# fail REASON: ends the step, also from a subshell such as $(...), where `exit` would end only that.
fail() {
  [[ -s $reason ]] || echo "$*" >"$reason"
  ((BASHPID == $$)) || kill -USR1 $$
  exit 1
}

# remember_error STATUS: keeps the place of a command that has failed without a message of ours.
remember_error() {
  local frame
  error="status $1 from $BASH_COMMAND"
  for ((frame = 1; frame < ${#FUNCNAME[@]} - 2; frame++)); do
    error+=$'\n'"  in ${FUNCNAME[frame]}, ${BASH_SOURCE[frame]}:${BASH_LINENO[frame - 1]}"
  done
}

# After a failure, makes sure that there is a reason, and prints the state of both sides.
explain() {
  (($? != 0)) || return 0
  [[ -s $reason ]] || printf '%s\nafter this output:\n%s\n' "${error-the shell has exited}" "$(tail -n 5 "$run/$current.log")" >"$reason"
  set +e
  trap '' USR1
  if [[ -e $work/hushwire.log ]]; then
    echo '-- the peer'
    tail -n 15 "$work"/{hushwire,alertmanager}.log
    "$hushwire" status
    ip -brief address
  fi
  for machine in "${!leaders[@]}"; do
    use_machine "$machine"
    echo "-- machine $machine"
    on journalctl --no-pager --lines 60
    on hushwire status
    on ip -brief address
    container_logs | tee "$work/containers.log"
    # Add the containers' errors to the reason, because the summary shows nothing else.
    grep --after-context=1 --no-group-separator --extended-regexp ' ERROR |tunnel has exited' "$work/containers.log" | tail -n 4 |
      sed "s/^/a container on machine$machine: /" >>"$reason"
  done
  exit 1
}

# Docker does not write its containers' logs to the journal.
container_logs() {
  local container
  on systemctl is-active --quiet docker || return 0
  for container in $(on timeout 10 docker ps --all --format '{{.Names}}'); do
    echo "-- container $container"
    on timeout 10 docker logs --tail 60 "$container" 2>&1
  done
}

# until_true SECONDS COMMAND...
until_true() {
  local end=$((SECONDS + $1)) slow_after=$((SECONDS + 3))
  shift
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || return 1
    # Each attempt starts programs, which take the CPUs from the machines that it waits for.
    if ((SECONDS > slow_after)); then sleep 0.5; else sleep 0.1; fi
  done
}

# on COMMAND...: runs a command on the booted machine.
on() {
  [[ "$1 ${2-}" != hushwire\ @(attach|detach) || $* == *--@(alert-resend|help)* ]] || ! has_short_pause || set -- "$@" "$SHORT_PAUSE"
  nsenter --target "$leader" --mount --net --pid --uts --ipc --cgroup -- "$@"
}

# Returns true unless the step wants the full pause after a restart, or the installed release has none.
has_short_pause() {
  ! "${has_full_pause:-false}" && [[ $(on hushwire attach --help 2>/dev/null) == *--alert-resend* ]]
}

# Mounts the scratch directory, and starts the receiver of notifications.
prepare() {
  ip link set lo up
  # The peer exits once its namespace has had no interface for two seconds, and outside0 ends with each boot.
  ip link add spare0 up type veth peer spare1
  mount -t tmpfs -o mode=755 run /run
  mkdir -m 700 /run/wireguard
  mount -t tmpfs -o mode=755 work "$work"
  mkdir "$work/peer"
  # udev gives this device the same mode.
  mknod -m 666 "$work/tun" c 10 200

  # Receives alerts, and writes them to a file, each with its time and sender.
  perl -MIO::Socket::INET -e '
    my $server = IO::Socket::INET->new(LocalPort => 9099, Listen => 9) or die "$!\n";
    $| = 1;
    while (my $client = $server->accept) {
      my ($length, $text) = 0;
      while (<$client>) { $length = $1 if /^Content-Length: (\d+)/i; last if /^\r\n/ }
      read $client, $text, $length;
      printf "%02d:%02d:%02d %s %s\n", (localtime)[2, 1, 0], $client->peerhost, $text;
      print $client "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    }' >"$work/alerts" &
  cat >"$work/alertmanager.yml" <<END
route: {receiver: here, group_wait: 0s, group_interval: 1s}
receivers: [{name: here, webhook_configs: [{url: "http://192.0.2.1:9099"}]}]
END
}

# use_machine NUMBER: makes the other functions act on this machine.
use_machine() {
  machine=$1 disk=$work/machine$1 tree=$work/machine$1/tree group=$groups-$1
  link=outside$(($1 - 1)) subnet=${SUBNETS[$1]} leader=${leaders[$1]-} nspawn=${nspawns[$1]-}
}

# add_machine NUMBER: mounts a fresh tree, and boots it.
add_machine() {
  use_machine "$1"
  mkdir -p "$tree" "$disk"/{upper,overlay,docker,containers}
  mount -t overlay -o "lowerdir=$lower,upperdir=$disk/upper,workdir=$disk/overlay,redirect_dir=on" tree "$tree"
  cp "$run"/*.{deb,rpm} "$tree/root/"
  # Without IPv6AcceptRA=no, Docker's start would wait 13 s for a router advertisement.
  printf '%s\n' '[Match]' Name=eth0 '[Network]' "Address=$subnet.2/24" "Gateway=$subnet.1" IPv6AcceptRA=no \
    >"$tree/etc/systemd/network/eth0.network"
  systemctl --root="$tree" enable --quiet systemd-networkd nftables
  cp "$work/alertmanager.yml" "$tree/etc/prometheus/alertmanager.yml"
  boot
}

# Boots the tree, and sets up the underlay on this host.
boot() {
  booted=$SECONDS
  # The machine has control groups of version 2, whatever this host has, in a group of its own.
  mkdir -p "$group"
  # systemd-nspawn refuses these system calls: Landlock needs the first three, Docker the others.
  # The layers of containers cannot be on an overlayfs.
  SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 sh -c 'echo $$ >"$0/cgroup.procs" && exec "$@"' "$group" \
    systemd-nspawn --quiet --directory="$tree" --machine="machine$machine" --boot --register=no --keep-unit \
    --network-veth-extra="$link:eth0" --capability=CAP_NET_ADMIN,CAP_IPC_LOCK --bind="$work/tun:/dev/net/tun" \
    --bind="$disk/docker:/var/lib/docker" --bind="$disk/containers:/var/lib/containers" --console=pipe \
    --system-call-filter='landlock_create_ruleset landlock_add_rule landlock_restrict_self add_key keyctl bpf' \
    </dev/null >"$work/console" 2>&1 &
  nspawn=$! nspawns[machine]=$!
  until_true 60 ip link set "$link" up || fail "systemd-nspawn did not start the machine: $(<"$work/console")"
  ip address add "$subnet.1/24" dev "$link"
  : >"$work/tcpdump"
  tcpdump -n -l --immediate-mode -i "$link" net 10.99.0.0/24 or port 9094 >>"$work/clear" 2>"$work/tcpdump" &
  until_true 60 grep 'listening on' "$work/tcpdump" || fail "tcpdump does not start: $(<"$work/tcpdump")"
  # The first process of the machine is a child or grandchild of systemd-nspawn, with process id 1 in the machine.
  until_true 20 find_leader || fail 'no first process'
  until_true 60 is_booted || fail "systemd does not start: $(tail -n 5 "$work/console")"
  echo "booted $(on systemctl --version | head -n 1) in $((SECONDS - booted)) s"
}

find_leader() {
  local pid
  for pid in $(descendants "$nspawn"); do
    if [[ $(awk '/^NSpid:/ {print $NF}' "/proc/$pid/status") == 1 ]]; then
      leader=$pid leaders[machine]=$pid
      return 0
    fi
  done
  return 1
}

descendants() {
  local child
  # shellcheck disable=SC2013 # the file is a list of words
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
  # The kernel deletes the machine's interfaces later, and the next boot needs the name.
  until_true 60 is_unplugged || fail 'the machine has not stopped'
}

is_gone() {
  ! kill -0 "$1" 2>/dev/null
}

is_unplugged() {
  ! ip link show "$link"
}

main "$@"
