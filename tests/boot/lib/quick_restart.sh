# "All at once" and "Roll back all at once", for every kind of member.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# prepare_members COMMAND...: exports the silences, and runs that function on each machine. It must restart no member.
prepare_members() {
  local before
  before=$(on_each member_start)
  type_on_each block:export-silences
  on_each "$@"
  [[ $(on_each member_start) == "$before" ]] || fail 'a member has restarted out of turn'
}

member_start() {
  api /api/v2/status | grep --only-matching '"uptime":"[^"]*' || fail "machine$machine's member does not answer"
}

attach_without_restart() {
  type_block block:quick-restart-attach
}

detach_without_restart() {
  type_block block:quick-restart-detach
}

# restart_members BLOCK
restart_members() {
  restart_in_order "$(host_block "$1")"
}

# restart_in_order COMMANDS: types them on machine1, and then on all other machines at once. They must fail on machine
# number $broken, and only there. With $terminal_delay, the reader needs that many seconds to reach each next terminal.
restart_in_order() {
  local number status terminals=()
  use_machine 1
  type_in "$1"
  for ((number = 2; number <= ${#leaders[@]}; number++)); do
    sleep "${terminal_delay:-0}"
    use_machine "$number"
    reader_shell "$1" "$work/said$number" &
    terminals[number]=$!
  done
  for number in "${!terminals[@]}"; do
    status=0
    wait "${terminals[number]}" || status=$?
    (((status != 0) == (number == ${broken:-0}))) || fail "status $status from the restart on machine$number: $(<"$work/said$number")"
  done
}

# Checks the cluster, and waits for strict. From here on, no payload may use the gossip port.
finish_quick_restart() {
  reset_capture
  finish_migration
}

# there_and_back BLOCK PREPARE RESTORE [STOP]: restarts with that block. One function prepares a member for the move, and the
# other for the rollback. The block STOP then stops the package's tunnel.
there_and_back() {
  type_on_each block:quick-restart-tunnels
  prepare_members "$2"
  quick_restart restart_members "$1"
  finish_quick_restart
  stays_encrypted

  turn_strict_off
  prepare_members "$3"
  quick_restart restart_members "$1"
  on_each lists_old_members
  [[ -z ${4-} ]] || type_on_each "$4"
}

lists_old_members() {
  type_block block:quick-restart-members
  (($(grep --count --invert-match '"10\.99\.' "$work/said") == ${#leaders[@]})) || fail "the members are: $(<"$work/said")"
}

# import_restores_silence COMMAND...: no member has saved the silence, and that function brings it back on all.
import_restores_silence() {
  ! keeps_silence earlier || fail 'a member has saved after all'
  "$@"
  on_each gets_silence earlier
}
