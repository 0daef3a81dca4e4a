# Steps that type the migration guide for members with TLS, one address or a proxy, while alerts fire.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

tls_services() {
  with_tls_services
  start_tunnels
  refuses_to_move 'It gossips over TLS'
  there_and_back block:quick-restart-services prepare_tls_service restore_tls_service
  nothing_is_lost
  underlay_was_encrypted 9094
}

one_address() {
  with_live_services 2 one_address_flags
  start_tunnels
  refuses_to_move "listens only on ${HOSTS[1]}"
  there_and_back block:quick-restart-services attach_without_restart detach_without_restart
  use_machine 1
  listens "${HOSTS[1]}:9094"
  nothing_is_lost
}

# The storage is an anonymous volume.
tls_containers() {
  create_certificate "IP:${HOSTS[1]},IP:${HOSTS[2]}"
  with_live_members start_tls_project
  record_underlay
  on_each install_package
  type_block block:quick-start-init
  type_block block:docker-attach
  there_and_back block:quick-restart-containers prepare_tls_project restore_tls_project
  on_each type_in "$(guide_block block:docker-detach)"
  nothing_is_lost
  underlay_was_encrypted 9094
}

# A firewall blocks machine2's hush0, and then a typo makes machine1's new member exit at once.
quick_restart_mishaps() {
  with_tls_services
  use_machine 2
  succeeds sh -ec 'for port in 9093 9094 51820; do ufw allow in on eth0 to any port $port; done; ufw --force enable'
  start_tunnels
  on_each names_firewall
  refuses 'ufw allow in on hush0' hushwire doctor
  type_in 'ufw allow in on hush0'
  on_each check_tunnels

  prepare_members prepare_tls_service
  use_machine 1 && sed -i s/--cluster.peer/--cluster.pear/ "$tree$DEFAULTS"
  loop_ends_at_machine1
  use_machine 1 && write_flags default_flags
  quick_restart type_block block:quick-restart-services
  finish_quick_restart
  stays_encrypted
  underlay_was_encrypted 9094
}

# The units kill their members. Without alerts, which would all page again.
killed_services() {
  with_two_machines
  on_each install_package
  on_each start_killed_service
  on_each counts_members 2
  add_silence earlier
  on_each gets_silence earlier
  start_tunnels
  on_each check_tunnels
  prepare_members attach_without_restart
  type_block block:quick-restart-services
  reset_capture
  import_restores_silence block:quick-restart-import
}

# Members on one address take the rolling restart after `--migrate listen`.
opened_listeners() {
  with_live_services 2 one_address_flags
  start_tunnels
  on_each type_in "hushwire attach $DEBIAN --migrate listen"
  move_members
  add_offered_strict
  no_payload

  remove_strict
  on_each type_in "hushwire attach $DEBIAN --migrate listen"
  restore_members
  use_machine 1
  listens "${HOSTS[1]}:9094"
  nothing_is_lost
}

# The order is that of the man page.
tls_three_steps() {
  local option
  expects_plaintext=true
  create_certificate "IP:${HOSTS[1]},IP:${HOSTS[2]},IP:10.99.0.1,IP:10.99.0.2"
  with_live_services 2 tls_flags
  start_tunnels
  for option in --migrate={listen,advertise} ''; do
    on_each restart_with "hushwire attach $DEBIAN $option"
  done
  on_each listens_on_overlay
  for option in --migrate={advertise,listen}; do on_each restart_with "hushwire attach $DEBIAN $option"; done
  on_each restart_with "hushwire detach $DEBIAN --restore"
  nothing_is_lost
  no_overlay_address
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
  reset_capture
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
      type_in 'hushwire wait --cluster --alert-resend --timeout 300'
    done
  done
  add_strict
  check_docker_cluster
  stays_encrypted
}

with_tls_services() {
  create_certificate "IP:${HOSTS[1]},IP:${HOSTS[2]}"
  with_live_services 2 tls_flags
  record_underlay
}

prepare_tls_service() {
  attach_without_restart
  write_flags default_flags
}

restore_tls_service() {
  write_flags tls_flags
  detach_without_restart
}

start_tls_project() {
  start_docker
  deploy <<END
services:
  alertmanager:
    image: prom/alertmanager
    container_name: alertmanager
    ports: ["9093:9093", "9094:9094"]
    command: --config.file=/etc/prometheus/alertmanager.yml --storage.path=/alertmanager $(tls_flags | xargs)
    volumes: ["/etc/prometheus:/etc/prometheus:ro"]
END
}

# The printed command replaces the old one, and must lack the TLS flag.
prepare_tls_project() {
  merge_printed_lines docker:alertmanager
  sed -i.old 's/, "9094:9094"//' "$tree$COMPOSE_FILE"
  type_in "$(guide_block block:quick-restart-trial)"
}

# Of the printed lines, only those for the storage stay.
restore_tls_project() {
  mv "$tree$COMPOSE_FILE"{.old,}
  sed -Ei '/hushwire|command:|- "?--|stop_grace_period/d' "$tree$PROJECT/compose.override.yml"
}

names_firewall() {
  type_in "$(guide_block block:quick-restart-tunnels)"
  said '✗ a firewall on machine2 drops inbound packets from the tunnel'
}

loop_ends_at_machine1() {
  local before
  use_machine 2
  before=$(member_start)
  type_failing_block block:quick-restart-services
  said 'FAILED on machine1'
  [[ $(member_start) == "$before" ]] || fail "machine2's member has restarted"
  until_true 60 are_paged "$(newest_alert)" || fail "machine2's member does not page"
}

start_killed_service() {
  printf '[Service]\nKillSignal=SIGKILL\n' | install -D -m 644 /dev/stdin "$tree$UNITS/$DEBIAN.service.d/kill.conf"
  succeeds systemctl daemon-reload
  start_service one_address_flags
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

one_address_flags() {
  echo "--cluster.listen-address=${HOSTS[machine]}:9094"
  peer_flags
}

tls_flags() {
  install -m 644 -t "$tree/etc/prometheus" "$work"/tls/*
  default_flags
  echo --cluster.tls-config=/etc/prometheus/tls.yml
}

open_proxy_flags() {
  echo --cluster.listen-address=0.0.0.0:9094 --cluster.advertise-address=127.0.0.1:8084 --cluster.peer=127.0.0.1:8084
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
  [[ $1 != last ]] || { move_project && return; }
  project docker '[-+ ]' | sed "s/--wait=30,/& --migrate, $1,/" >"$tree$COMPOSE_FILE"
  type_in "$(guide_block block:docker-up)"
}
