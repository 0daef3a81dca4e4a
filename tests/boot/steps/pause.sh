# Steps with the full pause between two restarts. Each alert must page once, and on time.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Alertmanager's default. An alert that all members lose during this time pages only after Prometheus has resent it.
readonly GROUP_WAIT=30
# The steps' Prometheus resends an alert after 64 s.
readonly RESEND=--alert-resend=70

# The way in has the default pause.
attach_loop() {
  has_full_pause=true prometheus=192.0.2.1
  with_machines 3
  on_each install_package
  on_each use_default_group_wait
  on_each start_service default_flags
  start_prometheus 3
  cluster_is_live
  start_two_tunnels
  add_third_machine block:quick-start-start

  type_on_each block:quick-start-attach
  (($(grep --count '^the next member may restart' "$work/said") == 3)) || fail "attach: $(<"$work/said")"
  turn_strict_off
  on_each type_in "hushwire detach $DEBIAN --restore $RESEND"
  type_on_each block:docker-disable
  nothing_is_lost
  none_is_late
}

container_loop() {
  with_two_machines
  on_each use_default_group_wait
  on_each make_images
  on_each start_project
  cluster_is_live
  attach_live_containers

  on_each deploy_and_wait '[+ ]'
  said 'these members have the same silences'
  turn_strict_off
  on_each deploy_and_wait '[- ]'
  said 'it is in a cluster of 2 members'
  nothing_is_lost
  none_is_late
}

use_default_group_wait() {
  sed -i "s/group_wait: 1s/group_wait: ${GROUP_WAIT}s/" "$tree/etc/prometheus/alertmanager.yml"
}

# deploy_and_wait MARKS: see `project`. The command runs in a terminal, and must count down.
deploy_and_wait() {
  project "$1" >"$tree$COMPOSE_FILE"
  type_block block:docker-deploy
  type_in_terminal "hushwire wait --next $RESEND"
  said '10 s left'
  said 'the next member may restart'
}

# While the first members in the order restart, each next one waits another 15 s. A resent alert would need 94 s.
none_is_late() {
  local limit=$((GROUP_WAIT + 2 * ALERT_INTERVAL + 15 * ${#leaders[@]})) worst=0 time name delay
  while read -r time name; do
    delay=$((($(date --date "$time" +%s) - first_alert - ${name#fired} * ALERT_INTERVAL + 86400) % 86400))
    ((delay <= limit)) || fail "$name paged after $delay s, and the limit is $limit s"
    worst=$((delay > worst ? delay : worst))
  done < <(paste <(awk '/groupLabels/ { print $1 }' "$work/alerts") <(alert_names <"$work/alerts"))
  ((worst >= GROUP_WAIT)) || fail "the slowest page took $worst s, so group_wait is not in force"
  echo "the slowest page took $worst s"
}
