# What the steps do to the machine, and what they check.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh reads all files; single quotes hold text for the booted machine

# Longest interruption of gossip by an accident, in milliseconds.
readonly SOON=1000

# succeeds COMMAND...: runs a command on the machine, and keeps its output.
succeeds() {
  on "$@" >"$work/said" 2>&1 || fail "$*: $(<"$work/said")"
}

# refuses TEXT COMMAND...: runs a command that must fail with this text.
refuses() {
  if on "${@:2}" >"$work/said" 2>&1; then fail "${*:2} succeeded: $(<"$work/said")"; fi
  said "$1"
}

said() {
  tr -s ' \n' ' ' <"$work/said" | grep --fixed-strings -e "$1" >/dev/null || fail "no \"$1\" in: $(<"$work/said")"
}

restart() {
  on systemctl reset-failed
  succeeds systemctl restart "$@"
}

reinstall() {
  succeeds dpkg --install /root/new.deb
  restart hushwire
}

# Deletes a letter from a key in the configuration.
break_configuration() {
  sed -i 's/^public_key/public_ky/' "$tree/etc/hushwire/hushwire.toml"
}

repair_configuration() {
  sed -i 's/^public_ky/public_key/' "$tree/etc/hushwire/hushwire.toml"
}

# unit NAME <LINES: writes a service.
unit() {
  { printf '[Install]\nWantedBy=multi-user.target\n[Service]\nUser=prometheus\n' && cat; } >"$tree$UNITS/$1.service"
  succeeds systemctl daemon-reload
}

main_pid() {
  on systemctl show --value --property MainPID "${1:-hushwire}"
}

worker_pid() {
  on cat "/proc/$(main_pid)/task/$(main_pid)/children"
}

is_another() {
  local now
  now=$("$1") && [[ $now && $now != 0 && $now != "$2" ]]
}

# renewed PROCESS COMMAND...: runs a command, and waits until the function PROCESS prints another process id.
renewed() {
  local process=$1 before
  before=$("$process")
  shift
  "$@" && until_true 20 is_another "$process" "$before"
}

kill_process() {
  on sh -c 'kill -KILL "$0"' "$1"
}

# has_argument UNIT ARGUMENT
has_argument() {
  on grep --quiet --null-data --line-regexp --fixed-strings -e "$2" "/proc/$(main_pid "$1")/cmdline" ||
    fail "$1 has lost the argument $2"
}

status_text() {
  on systemctl show --value --property StatusText hushwire
}

says() {
  [[ $(status_text) == *"$1"* ]]
}

has_table() {
  on nft list table inet hushwire_hush0
}

# Prints rules, routes and tables, to find those of version 0.1.
rules() {
  on sh -c 'ip rule; ip -6 rule; ip route; ip -6 route; nft list tables'
}

# Checks that `wg` finds a control socket on which a process listens.
wg_finds() {
  succeeds perl -MIO::Socket::UNIX -e 'IO::Socket::UNIX->new(Peer => shift) or die "$!\n"' "/run/wireguard/$1.sock"
}

is_well() {
  [[ $(on systemctl is-active hushwire) == active ]] && says 'hush0: 1 of 1 peers up' && has_table >/dev/null && is_whole
}

is_member() {
  listens 10.99.0.2:9094
  is_whole_within 60
}

# Waits until the launcher has replaced an Alertmanager that runs alone.
becomes_member() {
  is_whole_within 60
  listens 10.99.0.2:9094
}

# listens ADDRESS: waits for Alertmanager's API, and checks the gossip port of that process. An empty address means closed.
listens() {
  local found
  until_true 60 read_gossip_address || fail 'Alertmanager does not start'
  [[ $found == "$1" ]] || fail "the gossip port is at '$found', not at '$1'"
}

# Sets $found to the address of the gossip port. Fails if Alertmanager is not ready, or was replaced meanwhile.
read_gossip_address() {
  local before
  before=$(api_process) && on curl --silent --fail --max-time 5 127.0.0.1:9093/-/ready &&
    found=$(on ss -Hltn 'sport = 9094' | awk '{print $4}') && [[ $(api_process) == "$before" ]]
}

# Prints the process that serves Alertmanager's API.
api_process() {
  on ss -Hltnp 'sport = 9093' | grep --only-matching 'pid=[0-9]*'
}

# has_listener PORT: returns true if a process on the machine listens on this TCP port.
has_listener() {
  [[ $(on ss -Hltn "sport = $1") ]]
}

# is_whole_within SECONDS: waits for a complete cluster after a planned outage, and for a silence from the machine.
is_whole_within() {
  local amtool=(amtool --alertmanager.url=http://127.0.0.1:9093 silence) id
  until_true "$1" is_whole || fail "the cluster is not whole after $1 s: $(metric alertmanager_cluster_members)"
  left=$(metric alertmanager_cluster_peers_left_total)
  [[ $left ]] || fail 'Alertmanager does not count the members that have left'
  id=$(on nsenter --target "$at" --net "${amtool[@]}" add --author boot --comment "$current" alertname=none) ||
    fail 'Alertmanager accepts no silence'
  until_true 10 has_silence "$id" || fail 'the silence does not arrive'
}

is_whole() {
  [[ $(metric alertmanager_cluster_members) == '2 2 ' ]]
}

# metric NAME: prints a metric of the Alertmanagers on this host and on the machine.
metric() {
  local request=(curl --silent --max-time 2 127.0.0.1:9093/metrics)
  { "${request[@]}"; on nsenter --target "$at" --net "${request[@]}"; } |
    awk -v name="$1" '$1 == name {printf "%s ", $2}'
}

has_silence() {
  "${amtool[@]}" query --quiet | grep "$1"
}

no_plaintext() {
  [[ ! -s $work/clear ]] || fail "in clear: $(head -n 5 "$work/clear")"
}

# notifies ADDRESS: checks the gossip port, a notification, and the capture.
notifies() {
  listens "$1"
  alert "alert$((++alerts))_"
  no_plaintext
}

# alert NAME: sends an alert to the Alertmanager on the machine, and waits until it arrives on this host.
alert() {
  until_true 20 on amtool --alertmanager.url=http://127.0.0.1:9093 alert add "$1" ||
    fail 'Alertmanager accepts no alert'
  until_true 30 grep -q "$1" "$work/alerts" || fail 'the alert does not arrive'
  echo "alert $1 arrived $((SECONDS - booted)) s after the start"
}

# firing COMMAND...: runs a command while a new alert fires each second, as Prometheus sends it. Each must be notified.
firing() {
  local prometheus
  send_alerts &
  prometheus=$!
  "$@"
  kill "$prometheus"
  wait "$prometheus" || true
  until_true 60 all_are_notified || fail "no notification of $(missing_notifications | head -n 3)"
  echo "all of $(wc -l <"$work/fired") alerts were notified"
}

# Names alerts by the time, and lists them in a file.
send_alerts() {
  local name url
  : >"$work/fired"
  while sleep 1; do
    name=fired$(date +%s%N)
    for url in http://127.0.0.1:9093 http://192.0.2.2:9093; do
      amtool --alertmanager.url="$url" alert add "$name" 2>/dev/null || true
    done
    echo "$name" >>"$work/fired"
  done
}

all_are_notified() {
  [[ -z $(missing_notifications) ]]
}

missing_notifications() {
  grep --only-matching 'fired[0-9]*' "$work/alerts" | sort --unique | comm -13 - "$work/fired"
}

# accident NAME COMMAND...: runs a command during a ping every 20 ms, and waits until everything works again.
accident() {
  local name=$1 ping gap
  shift
  ping -n -D -i 0.02 10.99.0.2 >"$work/pings" 2>&1 &
  ping=$!
  # The parent replaces a worker at once, and a second one after a second: wait for that second.
  until_true 10 grep -q icmp_seq=50 "$work/pings" || fail "$name: no ping passes before the accident"
  "$@" || fail "$name: the command failed"
  until_true 10 is_well || fail "$name: $(status_text)"
  sleep 0.1
  kill "$ping"
  wait "$ping" || true
  gap=$(awk -F '[][]' '/bytes from/ { if (last && $2 - last > gap) gap = $2 - last; last = $2 }
    END { printf "%d", gap * 1000 }' "$work/pings")
  echo "$name: no packet passed for $gap ms"
  ((gap <= SOON)) || fail "$name: the interruption is too long"
  [[ $(metric alertmanager_cluster_peers_left_total) == "$left" ]] || fail "$name: a member was lost"
  no_plaintext
}

crashes() {
  accident 'worker killed' renewed worker_pid kill_process "$(worker_pid)"
  accident 'parent killed' renewed main_pid kill_process "$(main_pid)"
}

# Without a leave, the peer needs 5 s to notice.
shutdown_is_announced() {
  power_off
  until_true 2 is_peer_alone || fail 'the peer still lists the member after a shutdown'
  boot
  is_member
}

is_peer_alone() {
  curl --silent 127.0.0.1:9093/metrics | grep -x 'alertmanager_cluster_members 1'
}

# faults COMMAND...: the command restarts Alertmanager.
faults() {
  break_configuration
  restart hushwire
  succeeds "$@"
  notifies 10.99.0.2:9094
  is_member
  succeeds systemctl stop hushwire
  succeeds "$@"
  notifies 10.99.0.2:9094
  power_off
  boot
  notifies 10.99.0.2:9094
  is_member
  succeeds dpkg --remove hushwire
  notifies ''
  power_off
  boot
  notifies ''
  repair_configuration
  reinstall
}

# Purges the package, which must leave nothing but what is meant to stay.
purge() {
  on dpkg --purge hushwire >"$work/purge" 2>&1 || fail "dpkg: $(cat "$work/purge")"
  # These keep Alertmanager's gossip port closed, or are backups of the operator's files.
  on sh -c 'rm -r /etc/systemd/hushwire /etc/systemd/system-generators/hushwire /etc/default/*.hushwire-backup' ||
    fail 'the files that must stay are gone'
  on systemctl daemon-reload
  local left
  left=$(leftovers)
  [[ -z $left ]] || fail "left: $left"
}

# Prints the files, units, rules, interfaces and settings of hushwire. The empty state directory stays for containers.
leftovers() {
  on find / /run -xdev -path /root -prune -o -iname '*hushwire*' -not -path '/var/log/*' \
    -not \( -path /var/lib/hushwire -empty \) -print
  on systemctl list-units --all --no-legend 'hushwire*'
  rules | grep -i hush || true
  on ip -brief link | grep -e hush0 -e office0 || true
  on grep 1 /proc/sys/net/ipv4/ip_nonlocal_bind || true
}
