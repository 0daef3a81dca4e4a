# Steps that type the migration guide for members with TLS, one address or a proxy, while alerts fire.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly THREE_HOSTS="IP:${HOSTS[1]},IP:${HOSTS[2]},IP:${HOSTS[3]}"

tls_services() {
  with_tls_services
  start_tunnels
  refuses_to_move 'It gossips over TLS'
  there_and_back block:quick-restart-services prepare_tls_service restore_tls_service block:docker-disable
  nothing_is_lost
  underlay_was_encrypted 9094
}

# The members refuse a known name at a new address, so they lose their names with TLS. Debian 12's Alertmanager lacks that flag.
services_with_names() {
  create_certificate "$THREE_HOSTS"
  with_live_services 2 named_tls_flags use_newer_alertmanager
  start_tunnels
  there_and_back block:quick-restart-services prepare_tls_service restore_named_service block:docker-disable
  api /api/v2/status | grep --quiet '"name":"machine1"' || fail 'the rollback has not restored the names'
  nothing_is_lost
}

restore_named_service() {
  write_flags named_tls_flags
  detach_without_restart
}

# The reader needs 10 s from one terminal to the next.
slow_terminals() {
  with_tls_services
  start_tunnels
  terminal_delay=10 there_and_back block:quick-restart-services prepare_tls_service restore_tls_service block:docker-disable
  nothing_is_lost
}

one_address() {
  with_live_services 2 one_address_flags
  start_tunnels
  refuses_to_move "listens only on ${HOSTS[1]}"
  there_and_back block:quick-restart-services attach_without_restart detach_without_restart block:docker-disable
  use_machine 1
  listens "${HOSTS[1]}:9094"
  nothing_is_lost
}

# The storage is an anonymous volume. machine3's new entrypoint is a shell.
tls_containers() {
  create_certificate "$THREE_HOSTS"
  with_live_members start_tls_project 3
  record_underlay
  on_each install_package
  create_keys block:init-first
  type_on_each block:docker-attach
  there_and_back block:quick-restart-containers prepare_tls_project restore_tls_project block:docker-detach
  nothing_is_lost
  underlay_was_encrypted 9094
}

# These members get their tunnels one at a time, and then move all at once.
run_with_tls() {
  next_step='then a quick restart'
  create_certificate "$THREE_HOSTS"
  with_live_members start_tls_project 3
  record_underlay
  quick_pod_move block:quick-restart-containers
  underlay_was_encrypted 9094
}

# ufw drops or rejects what comes in on either machine's hush0. No member listens on the overlay.
firewalled_tunnels() {
  local blocked policy
  expects_plaintext=true
  with_two_machines
  on_each install_package
  on_each start_service one_address_flags
  on_each succeeds sh -ec 'for port in 9093 9094 51820; do ufw allow in on eth0 to any port $port; done'
  start_tunnels
  for blocked in 1 2; do
    for policy in deny reject; do
      use_machine "$blocked"
      type_in "ufw delete allow in on hush0; ufw default $policy incoming; ufw --force enable"
      on_each names_firewall "$blocked"
      use_machine "$blocked"
      refuses 'ufw allow in on hush0' hushwire doctor
      type_in 'ufw allow in on hush0'
      type_on_each block:quick-restart-tunnels
    done
  done
  no_overlay_address
}

# A typo makes the new members of machine1 and machine2 exit at once. The reader fixes each when its restart has failed.
quick_restart_mishaps() {
  local number paged
  with_tls_services
  start_tunnels
  type_on_each block:quick-restart-tunnels
  prepare_members prepare_tls_service
  for number in 1 2; do
    use_machine "$number"
    sed -i s/--cluster.peer/--cluster.pear/ "$tree$DEFAULTS"
  done

  use_machine 1
  may_repeat_pages restart_fails_on_machine1
  paged=$(pages)
  write_flags default_flags
  restart_without_machine2
  until_true 150 are_paged "$(newest_alert)" || fail 'the moved members do not page'
  use_machine 2 && write_flags default_flags
  type_on 2 block:quick-restart-services
  finish_quick_restart
  stays_encrypted
  only_machine1_has_repeated "$paged"
  underlay_was_encrypted 9094
}

# The units kill their members, so the migration loses the silence, and the rollback's own backup is empty. Without alerts, which
# would all page again.
killed_services() {
  with_two_machines
  on_each install_package
  on_each start_killed_service
  on_each counts_members 2
  add_silence earlier
  on_each gets_silence earlier
  start_tunnels
  type_on_each block:quick-restart-tunnels
  prepare_members attach_without_restart
  restart_members block:quick-restart-services
  reset_capture
  type_on_each block:docker-check

  turn_strict_off
  prepare_members detach_without_restart
  restart_members block:quick-restart-services
  on_each lists_old_members
  import_restores_silence type_in "$(guide_block block:quick-restart-import).~1~"
}

# Members on one address take the rolling restart after `--migrate listen`.
opened_listeners() {
  with_live_services 2 one_address_flags
  start_tunnels
  on_each type_in "hushwire attach $DEBIAN --migrate listen"
  move_members
  finish_migration
  no_payload

  turn_strict_off
  on_each type_in "hushwire attach $DEBIAN --migrate listen"
  restore_members
  use_machine 1
  listens "${HOSTS[1]}:9094"
  nothing_is_lost
}

# The three rounds of "Without persistent storage".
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
  on_each stop_proxy
  finish_migration
  # Until now, the members have redialled their old peer through the proxies, which do not encrypt here.
  reset_capture
  stays_encrypted

  turn_strict_off
  on_each start_proxy
  restore_members
  nothing_is_lost
}

compose_migration() {
  local step number
  with_live_projects
  attach_live_containers
  for step in listen advertise last; do
    for number in 1 2; do
      use_machine "$number"
      migrate_project "$step"
      on_each counts_members 2
    done
  done
  finish_container_migration
  check_docker_cluster
  stays_encrypted
}

with_tls_services() {
  create_certificate "$THREE_HOSTS"
  with_live_services 3 tls_flags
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
  ((machine != 3)) || start_through_shell
  passes_trial block:docker-script-trial
}

# The shell takes a trial's --version as its $0, so a trial that kept this entrypoint would start a second Alertmanager.
start_through_shell() {
  local line='exec /opt/hushwire/hushwire exec --wait=30 -- /bin/alertmanager'
  line+=' --config.file=/etc/prometheus/alertmanager.yml --storage.path=/alertmanager'
  sed -i "s#entrypoint: .*#entrypoint: [/bin/sh, -c, '$line']#" "$tree$PROJECT/compose.override.yml"
  type_in 'docker compose config'
  said /bin/sh
}

# Of the printed lines, only those for the storage stay.
restore_tls_project() {
  mv "$tree$COMPOSE_FILE"{.old,}
  sed -Ei '/hushwire|command:|- "?--|restart:|stop_signal|stop_grace_period/d' "$tree$PROJECT/compose.override.yml"
}

# names_firewall NUMBER
names_firewall() {
  type_failing "$(guide_block block:quick-restart-tunnels)"
  said "a firewall on machine$1"
}

# The old members page once meanwhile. machine1 misses these pages, and can repeat them after its repair, as the guide says.
restart_fails_on_machine1() {
  type_failing "$(guide_block block:quick-restart-services)"
  until_true 60 are_paged "$(newest_alert)" || fail 'the old members do not page'
  [[ -z $(pages | uniq --repeated) ]] || fail "the old members have paged twice: $(pages | uniq --repeated | xargs)"
}

# only_machine1_has_repeated ALERTS: the other members have paged each of these at most once.
only_machine1_has_repeated() {
  local twice
  twice=$(awk -v host="${HOSTS[1]}" '$2 != host' "$work/alerts" | alert_names | sort | uniq --repeated | comm -12 - <(echo "$1") | xargs)
  [[ -z $twice ]] || fail "the other members have paged twice: $twice"
}

# The split ends when machine1 and machine3 have joined. No page may repeat while machine2's terminal still waits for its API.
restart_without_machine2() {
  local terminals
  may_repeat_pages begin_restart_without_machine2
  wait "$terminals"
}

begin_restart_without_machine2() {
  broken=2 restart_members block:quick-restart-services &
  terminals=$!
  use_machine 1
  until_true 90 lists_member 10.99.0.3 || fail "machine3's member has not joined"
}

lists_member() {
  api /api/v2/status | grep --fixed-strings "$1:9094"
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

named_tls_flags() {
  tls_flags
  echo "--cluster.peer-name=machine$machine"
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
  project '[-+ ]' | sed "/unless-stopped/d; s/--wait=30,/& --migrate=$1,/" >"$tree$COMPOSE_FILE"
  restart_and_wait
}

# The other half of tests/machines/rollout/verdicts.rs. No refusal restarts a member.
attach_verdicts() {
  expects_plaintext=true
  create_certificate "$THREE_HOSTS"
  with_two_machines
  on_each install_package
  on_each start_service one_address_flags
  start_tunnels
  on_each counts_members 2
  refuses_to_move "It listens only on ${HOSTS[1]}"

  restart_all_with tls_flags
  refuses_to_move 'It gossips over TLS'

  restart_all_with patient_flags
  use_machine 2 && succeeds systemctl kill --signal STOP "$DEBIAN"
  refuses_to_move 'machine2: 10.99.0.2:9094'
  use_machine 2 && succeeds systemctl kill --signal CONT "$DEBIAN"

  nft 'add table ip between; add chain ip between pass { type filter hook forward priority 0; th dport 51820 drop; }'
  refuses_to_move 'the tunnel to machine2 is down'
  nft delete table ip between

  restart_all_with default_flags
  move_members
  set_strict '"prometheus"'
  roll_out block:reload
  use_machine 1
  refuses 'strict is still in force' hushwire detach "$DEBIAN" --restore
  succeeds hushwire detach "$DEBIAN" --restore --force
  refuses 'strict blocks the gossip of the old cluster' hushwire attach "$DEBIAN" --migrate listen
  succeeds hushwire attach "$DEBIAN"
  said 'joined: machine2'
}

# restart_all_with FLAGS: that function prints a member's flags.
restart_all_with() {
  on_each succeeds systemctl stop "$DEBIAN"
  on_each start_service "$1"
  on_each counts_members 2
}

# The member goes on listing one that no longer answers.
patient_flags() {
  default_flags
  echo --cluster.probe-interval=1h
}
