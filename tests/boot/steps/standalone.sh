# Steps that type "On a host" in run.md, for machines that have only the binary.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

standalone_cluster() {
  with_two_machines
  on_each prepare_standalone_machine
  create_service_keys
  on_each open_terminal run "$(guide_block block:standalone-run)"
  on_each terminal_shows run 'Alertmanager joins the overlay'
  type_on_each block:docker-check
  said 'joined: machine1'
  on_each is_healthy block:healthy-summary 'hushwire doctor' 's/no risk found/unknown: its restart policy/'
  start_prometheus 2
  start_alerts
  nothing_is_lost

  press_ctrl_c run
  peer_has_seen_leave
  use_machine 1
  press_ctrl_c run
  on_each type_in 'hushwire firewall --remove && rm -r /etc/hushwire /var/lib/hushwire /usr/local/bin/hushwire'
  on_each has_nothing_left
}

standalone_live_cluster() {
  with_live_members start_plain_member
  create_keys block:init-first
  on_each open_terminal up 'hushwire up'
  on_each terminal_shows up 'overlay up'
  type_on_each block:docker-joined
  on_each restart_through_exec
  strict_comes_on
  reset_capture
  on_each change_to_run
  stays_encrypted
}

prepare_standalone_machine() {
  cp "$hushwire" "$tree/usr/local/bin/"
  succeeds ln /usr/bin/prometheus-alertmanager /usr/local/bin/alertmanager
}

# old_command [PREFIX]: prints the command that has started the member so far, with that in front of Alertmanager.
old_command() {
  echo "$(guide_block block:standalone-run | sed "s/hushwire run --user prometheus --/runuser -u prometheus -- ${1-}/") $(old_cluster_flags)"
}

start_plain_member() {
  prepare_standalone_machine
  open_terminal plain "$(old_command)"
}

restart_through_exec() {
  between_pages press_ctrl_c plain
  open_terminal exec "$(old_command 'hushwire exec --')"
  type_block block:wait-next
  rejoins
}

change_to_run() {
  between_pages press_ctrl_c exec
  press_ctrl_c up
  open_terminal run "$(guide_block block:standalone-run)"
  type_block block:wait-next
  rejoins
}

has_nothing_left() {
  succeeds sh -c 'nft list tables; ps -eo args'
  has_not_said hushwire
}

# open_terminal NAME COMMAND: starts the command in the background, as a process group of its own.
open_terminal() {
  on setsid env --default-signal=INT sh -c "cd /root; echo \$\$ >$1.pid; exec $2" >"$disk/$1.log" 2>&1 &
}

# terminal_shows NAME TEXT
terminal_shows() {
  until_true 60 grep "$2" "$disk/$1.log" || fail "no \"$2\" in: $(<"$disk/$1.log")"
}

# press_ctrl_c NAME
press_ctrl_c() {
  local pid
  pid=$(<"$tree/root/$1.pid")
  succeeds kill -INT -- "-$pid"
  until_true 60 on test ! -e "/proc/$pid" || fail "the command in the terminal $1 does not exit: $(<"$disk/$1.log")"
}
