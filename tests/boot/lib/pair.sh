# Checks the cluster of one booted machine and its peer on this host.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

is_well() {
  [[ $(on systemctl is-active hushwire) == active ]] && says 'hush0: 1 of 1 peers up' && has_table >/dev/null && is_whole
}

is_member() {
  listens 10.99.0.2:9094
  is_whole_within 60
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

is_peer_alone() {
  curl --silent 127.0.0.1:9093/metrics | grep -x 'alertmanager_cluster_members 1'
}
