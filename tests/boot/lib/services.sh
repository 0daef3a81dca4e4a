# A live cluster of Debian's services, and the parts of the systemd guide that move it.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

start_tunnels() {
  create_keys block:init-first
  type_on_each block:quick-start-start
}

# The shared file lacks machine3.
start_two_tunnels() {
  local leaders=([1]="${leaders[1]}" [2]="${leaders[2]}")
  start_tunnels
}

move_members() {
  type_on_each block:quick-start-attach
  said 'all members have moved'
  reset_capture
}

# A member that is in no cluster needs its own wait.
attach_separate_service() {
  type_block block:quick-start-attach
  type_block block:wait-separate
}

# refuses_to_move TEXT: `attach` ends at the first machine with this text, and no member has restarted.
refuses_to_move() {
  local before
  before=$(on_each main_pid "$DEBIAN")
  use_machine 1
  type_failing "$(guide_block block:quick-start-attach)"
  (($(grep --count 'Nothing was changed' "$work/said") == 1)) || fail "attach does not end at a refusal: $(<"$work/said")"
  said "$1"
  [[ $(on_each main_pid "$DEBIAN") == "$before" ]] || fail 'a member has restarted'
  on_each succeeds test ! -e "/etc/systemd/hushwire/$DEBIAN.service"
}

# A reader types `doctor` at once, and must see no failure.
passes_doctor() {
  type_on_each block:docker-check
  (($(grep --count '✓ its cluster has every' "$work/said") == ${#leaders[@]})) || fail "doctor: $(<"$work/said")"
  ! grep '✗' "$work/said" || fail "doctor: $(<"$work/said")"
}

finish_migration() {
  passes_doctor
  strict_comes_on
}

restore_members() {
  type_on_each block:roll-back-members
  (($(grep --count '^restarted' "$work/said") == 2)) || fail "detach: $(<"$work/said")"
  ! grep warning "$work/said" || fail "detach: $(<"$work/said")"
  type_on_each block:docker-disable
  on_each counts_members 2
}

# with_live_services COUNT FLAGS [TRANSPORT]: one function prints a member's flags, and the other starts its proxy.
# A Prometheus on this host sends to all members.
with_live_services() {
  prometheus=192.0.2.1
  with_machines "$1"
  on_each install_package
  on_each "${3:-true}"
  on_each start_service "$2"
  start_prometheus "$1"
  cluster_is_live
}

start_service() {
  write_flags "$1"
  succeeds systemctl enable --now "$DEBIAN"
  until_true 60 api /-/ready || fail "Alertmanager does not start on machine$machine"
}

write_flags() {
  echo "ARGS='$("$1" | xargs)'" >"$tree$DEFAULTS"
}

# peer_flags [PORT]
# shellcheck disable=SC2120 # the steps pass the argument
peer_flags() {
  local number
  for number in "${!leaders[@]}"; do
    ((number == machine)) || echo "--cluster.peer=${HOSTS[number]}:${1:-9094}"
  done
}

separate_flags() {
  echo "--cluster.advertise-address=${HOSTS[machine]}:9094"
}

default_flags() {
  separate_flags
  peer_flags
}
