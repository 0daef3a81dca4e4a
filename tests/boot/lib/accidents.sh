# Disturbs one booted machine, and checks that its member recovers.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Longest interruption of gossip by an accident, in milliseconds.
readonly SOON=1000

# accident NAME COMMAND...: runs a command during a ping every 20 ms, and waits until everything works again.
accident() {
  local name=$1 ping gap replies
  shift
  ping -n -D -i 0.02 10.99.0.2 >"$work/pings" 2>&1 &
  ping=$!
  # The parent replaces a worker at once, and a second one after a second: wait for that second.
  until_true 10 grep -q icmp_seq=50 "$work/pings" || fail "$name: no ping passes before the accident"
  "$@" || fail "$name: the command failed"
  until_true 10 is_well || fail "$name: $(status_text)"
  # A gap shows only once it has ended.
  replies=$(grep --count 'bytes from' "$work/pings")
  until_true 10 has_more_replies "$replies" || fail "$name: no ping passes after the accident"
  kill "$ping"
  wait "$ping" || true
  gap=$(awk -F '[][]' '/bytes from/ { if (last && $2 - last > gap) gap = $2 - last; last = $2 }
    END { printf "%d", gap * 1000 }' "$work/pings")
  echo "$name: no packet passed for $gap ms"
  ((gap <= SOON)) || fail "$name: the interruption is too long"
  [[ $(metric alertmanager_cluster_peers_left_total) == "$left" ]] || fail "$name: a member was lost"
  no_plaintext
}

has_more_replies() {
  (($(grep --count 'bytes from' "$work/pings") > $1))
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

# faults COMMAND...: the command restarts Alertmanager.
faults() {
  break_configuration
  restart hushwire
  succeeds "$@"
  notifies 10.99.0.2:9094
  is_member
  succeeds systemctl stop hushwire
  succeeds "$@"
  notifies ''
  succeeds systemctl start hushwire
  until_true 60 has_listener 9094 || fail 'Alertmanager stays alone'
  is_member
  power_off
  boot
  notifies 10.99.0.2:9094
  is_member
  succeeds dpkg --remove hushwire
  notifies "${port_after_removal-}"
  power_off
  boot
  notifies ''
  repair_configuration
  reinstall
}
