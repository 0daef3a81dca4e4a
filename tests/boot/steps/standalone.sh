# The step that types the guide for machines without a package.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# The machines have only the binary.
standalone_cluster() {
  prometheus=192.0.2.1
  with_two_machines
  on_each prepare_standalone_machine
  on_workstation "$(guide_block block:standalone-keys)"
  on_each open_terminal root "$(guide_block block:standalone-up)"
  on_each until_true 60 has_overlay_up
  on_each open_terminal nobody "$(guide_block block:standalone-exec)"
  on_each type_in "$(guide_block block:standalone-check)"
  said 'joined: machine1'
  on_each type_in 'hushwire doctor'
  start_prometheus 2
  start_alerts
  nothing_is_lost

  on_each press_ctrl_c nobody
  on_each press_ctrl_c root
  on_each type_in "$(guide_block block:standalone-remove)"
  succeeds nft list tables
  ! grep hushwire "$work/said" || fail 'the firewall table stays'
}

# open_terminal USER COMMAND: starts the command in the background, in /srv/reader.
open_terminal() {
  on setpriv --reuid "$1" --clear-groups env --default-signal=INT sh -c "cd /srv/reader; echo \$\$ >$1.pid; exec $2" \
    >"$disk/$1.log" 2>&1 &
}

has_overlay_up() {
  grep 'overlay up' "$disk/root.log"
}

# press_ctrl_c USER
press_ctrl_c() {
  local pid
  pid=$(<"$tree/srv/reader/$1.pid")
  succeeds kill -INT "$pid"
  until_true 60 on test ! -e "/proc/$pid" || fail "the command of $1 does not exit: $(<"$disk/$1.log")"
}

prepare_standalone_machine() {
  cp "$hushwire" "$tree/usr/local/bin/"
  succeeds sh -ec 'ln /usr/bin/prometheus-alertmanager /usr/local/bin/alertmanager
    install -d -o nobody /srv/reader
    cp /etc/prometheus/alertmanager.yml /srv/reader/'
}
