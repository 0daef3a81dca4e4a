# Steps that type the migration guide for members with TLS, one address or a proxy, while alerts fire.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

one_address() {
  with_live_services 2 one_address_flags
  start_tunnels
  refuses_to_move "listens only on ${HOSTS[1]}"
  type_block block:open-listener
  move_members
  add_offered_strict
  no_payload

  remove_strict
  type_block block:open-listener
  restore_members
  use_machine 1
  listens "${HOSTS[1]}:9094"
  nothing_is_lost
}

tls_switch() {
  create_certificate "IP:${HOSTS[1]},IP:${HOSTS[2]}"
  with_live_services 2 tls_flags
  switch_and_back 'It gossips over TLS' 'write_flags default_flags' 'write_flags tls_flags'
}

tls_three_steps() {
  local name
  expects_plaintext=true
  create_certificate "IP:${HOSTS[1]},IP:${HOSTS[2]},IP:10.99.0.1,IP:10.99.0.2"
  with_live_services 2 tls_flags
  start_tunnels
  for name in block:migration-listen block:migration-advertise block:migration-finish; do
    on_each restart_with "$(guide_block "$name")"
  done
  on_each listens_on_overlay
  for name in block:migration-advertise block:migration-listen; do on_each restart_with "$(guide_block "$name")"; done
  on_each restart_with "hushwire detach $DEBIAN --restore"
  nothing_is_lost
}

proxy_switch() {
  proxies=()
  capture_port 9443
  with_live_services 2 proxy_flags start_proxy
  switch_and_back 'It gossips through a proxy' stop_proxy start_proxy
}

proxied_services() {
  proxies=()
  capture_port 9443
  with_live_services 2 open_proxy_flags start_proxy
  start_tunnels
  move_members
  add_offered_strict
  on_each stop_proxy
  passes_doctor
  # Until now, the members have redialled their old peer through the proxies, which do not encrypt here.
  : >"$work/clear"
  stays_encrypted

  on_each start_proxy
  remove_strict
  restore_members
  type_block block:proxied-service-restart
  said 'joined: machine2'
  nothing_is_lost
}

compose_migration() {
  local step number
  with_live_projects docker
  attach_live_containers
  for step in listen advertise last; do
    for number in 1 2; do
      use_machine "$number"
      migrate_project "$step"
      on_each counts_members 2
      use_machine "$number"
      type_in "$(guide_block block:migration-wait)"
    done
  done
  add_strict
  check_docker_cluster
  stays_encrypted
}

restart_with() {
  type_in "$1"
  counts_members 2
  until_true 60 is_settled || fail "machine$machine does not settle"
}

listens_on_overlay() {
  succeeds ss -Hltn 'sport = 9094'
  said "10.99.0.$machine:9094"
}

# switch_and_back TEXT REMOVE RESTORE: `attach` refuses with the text. The commands remove and restore the old transport.
# shellcheck disable=SC2086 # they may have an argument
switch_and_back() {
  start_tunnels
  refuses_to_move "$1"
  type_block block:switch-check
  said "${HOSTS[1]}:9093"
  type_block block:switch-stop
  said saved
  on_each $2
  sed -i '/^\[filter\]/a strict = "prometheus"' "$work/hushwire.toml"
  type_block block:quick-start-roll-out
  type_block block:switch-attach
  type_block block:switch-stop-last
  said saved
  grep --quiet earlier "$work/silences.json" || fail 'the export lacks the silence'
  : >"$work/clear"
  type_block block:switch-start
  said 'joined: machine1'
  passes_doctor
  on_each gets_silence earlier
  on_workstation "$(guide_block block:switch-import)"
  no_payload

  type_block block:switch-stop
  remove_strict
  on_each $3
  type_block block:switch-back
  on_each counts_members 2
  nothing_is_lost
}

one_address_flags() {
  echo "--cluster.listen-address=${HOSTS[machine]}:9094"
  peer_flags
}

tls_flags() {
  install -m 644 -t "$tree/etc/prometheus" "$work"/tls/*
  default_flags
  echo --cluster.tls-config=/etc/prometheus/tls.yml
}

proxy_flags() {
  echo --cluster.listen-address=127.0.0.1:9094 --cluster.advertise-address=127.0.0.1:8084 --cluster.peer=127.0.0.1:8084
}

open_proxy_flags() {
  proxy_flags | sed s/127.0.0.1:9094/0.0.0.0:9094/
}

# This host's socat carries TCP and UDP from the local port 8084 to the other machine's member.
start_proxy() {
  local listen protocol
  for listen in TCP4-LISTEN UDP4-RECVFROM; do
    protocol=${listen%-*}
    nsenter --target "$leader" --net socat "$listen:8084,bind=127.0.0.1,fork,reuseaddr" "$protocol:${HOSTS[3 - machine]}:9443" 2>/dev/null &
    proxies[machine]+=" $!"
    nsenter --target "$leader" --net socat "$listen:9443,fork,reuseaddr" "$protocol:127.0.0.1:9094" 2>/dev/null &
    proxies[machine]+=" $!"
  done
}

stop_proxy() {
  # shellcheck disable=SC2086 # a list of process ids
  kill ${proxies[machine]}
  proxies[machine]=
}

# migrate_project STEP: until the last step, the gossip port stays published.
migrate_project() {
  local entrypoint
  [[ $1 != last ]] || { move_project && return; }
  entrypoint=$(guide_block block:migration-entrypoint | sed "s/listen/$1/")
  project docker '[-+ ]' | sed "s#entrypoint: .*/opt/hushwire.*#$entrypoint#" >"$tree$COMPOSE_FILE"
  type_in "$(guide_block block:docker-up)"
}
