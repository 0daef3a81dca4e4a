# Steps that type the guide for the sidecar: Compose, its host network, and podman pods.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly QUADLETS=/etc/containers/systemd

sidecar_quick_restart() {
  with_live_members start_own_project
  prepare_tunnels block:sidecar-top
  on_each prepare_own_project
  move_to_sidecars
  on_each install_sidecar_unit
  pages_on_overlay

  on_each type_in "$(guide_block block:sidecar-remove-unit)"
  on_each restore_old_file
  leave_sidecars
}

# The projects have other services, and an anonymous volume for the storage.
sidecar_operations() {
  with_live_projects pod
  prepare_tunnels block:sidecar-top
  on_each prepare_sidecar
  loop_ends_at_failed_member
  on_each prepare_sidecar
  move_to_sidecars
  check_sidecars
  on_each keeps_ports
  imports_silences
  rotates_key
  deploys_change
  pages_on_overlay
  quick_restart silences_survive_replacing_all "$(guide_block block:sidecar-deploy)"

  on_each restore_old_file
  leave_sidecars
}

# Only machine1's old member is on the host network.
sidecar_host_network() {
  with_live_members start_mixed_project
  prepare_tunnels block:sidecar-top
  on_each prepare_host_project
  move_to_sidecars
  pages_on_overlay

  on_each restore_old_file
  leave_sidecars block:sidecar-host-restore
}

# Docker starts the two containers in any order, so it restarts several times.
sidecar_new_cluster() {
  with_two_machines
  on_each prepare_sidecar_host
  create_sidecar_keys
  on_each type_in "$(guide_block block:sidecar-up)"
  on_each install_sidecar_unit
  on_each type_in "$(guide_block block:sidecar-check)"
  start_prometheus 2
  start_alerts

  for _ in {1..10}; do
    restart docker
    sidecar_rejoins
  done
  # Docker leaves this one stopped in any order.
  type_in 'docker compose rm --stop --force hushwire'
  restart docker
  sidecar_rejoins
  power_off
  boot
  sidecar_rejoins
  # The peer lists each predecessor that could not announce its leave, until it has probed them in turn.
  on_each until_true 600 has_members 2
  on_each type_in "$(guide_block block:sidecar-check)"
  on_each gets_silence earlier

  # The unit leaves a stopped member alone.
  type_in 'docker compose stop; systemctl reset-failed; systemctl restart docker; ! systemctl start alertmanager-sidecar'
  [[ -z $(alertmanager_container) ]] || fail 'the unit has started Alertmanager'

  on_each type_in "$(guide_block block:sidecar-remove-unit)"
  on_each delete_sidecar_lines
  on_workstation "$(restart_loop)"
  on_each has_no_sidecar
  on_each gets_silence earlier
}

sidecar_third_machine() {
  local before
  with_two_machines
  on_each prepare_sidecar_host
  create_sidecar_keys
  on_each type_in "$(guide_block block:sidecar-up)"
  on_each counts_members 2
  add_silence earlier
  before=$(on_each inspect_member)

  add_machine 3
  prepare_machine
  prepare_sidecar_host
  on_workstation "$(guide_block block:sidecar-add-machine | without_dns)"
  type_in "$(guide_block block:sidecar-up)"
  gets_silence earlier
  on_each counts_members 3
  on_each type_in "$(guide_block block:sidecar-check)"

  type_in 'docker compose stop alertmanager; docker compose down'
  power_off
  unset 'leaders[3]'
  sed -i '$!N; /^\[\[peer\]\]\nname = "machine3"/Q; P; D' "$work/hushwire.toml"
  on_workstation "$(guide_block block:sidecar-roll-out)"
  on_each until_true 60 forgets_machine3
  on_each counts_members 2
  on_each type_in "$(guide_block block:sidecar-check)"
  [[ $(on_each inspect_member) == "$before" ]] || fail 'a member was restarted'
}

podman_quadlet() {
  engine=podman
  with_two_machines
  on_each make_images
  on_each start_quadlets
  cluster_is_live
  prepare_tunnels block:pod-top
  on_each prepare_pod
  move_to_sidecars block:quadlet-restart
  check_sidecars
  rotates_key
  pages_on_overlay

  on_each restore_old_unit
  leave_sidecars block:quadlet-restore
}

# machine1 then changes to the unit of a reader who has had a live cluster.
podman_new_cluster() {
  engine=podman
  with_two_machines
  on_each prepare_pod_host
  create_sidecar_keys
  on_each type_in "$(guide_block block:quadlet-new)"
  on_each type_in "$(engine_block block:sidecar-check)"
  on_each counts_members 2

  use_machine 1
  write_quadlet '[+ ]'
  type_in 'systemctl daemon-reload; systemctl restart alertmanager'
  on_each counts_members 2
  on_each tunnel_outlasts_slow_stop
  pod_survives_restarts
  pod_starts_while_sidecar_hangs
}

# The old containers have anonymous volumes.
podman_script() {
  engine=podman
  with_live_members start_own_container
  prepare_tunnels block:pod-top
  on_each prepare_pod_script
  move_to_sidecars block:pod-restart
  imports_silences
  pages_on_overlay

  on_each write_old_script --volume alertmanager:/alertmanager
  leave_sidecars block:pod-restore
}

# The guide

# engine_block NAME: prints a block for the reader's engine. For podman, it applies the guide's table.
engine_block() {
  local rules=
  [[ $engine == docker ]] || rules=$(awk -F '`' '/<!-- row:podman -->/ { print "s/" $2 "/" $4 "/" }' config/pod/README.md)
  guide_block "$1" | sed "$rules"
}

create_sidecar_keys() {
  on_workstation "$(engine_block block:sidecar-keys | without_dns)"
}

# Gives `init` an address and a name, because only /etc/hosts knows these machines.
without_dns() {
  local number rules=
  for number in "${!HOSTS[@]}"; do rules+="s/init machine$number.example.org/init ${HOSTS[number]} --name machine$number/;"; done
  sed "$rules"
}

install_sidecar_unit() {
  cp config/pod/alertmanager-sidecar.service "$tree$PROJECT/"
  type_in "$(guide_block block:sidecar-unit)"
}

# prepare_tunnels BLOCK: steps 1 to 3 for a live cluster. The block shows Alertmanager's process.
prepare_tunnels() {
  local command
  on_each reserve_port
  on_each build_hushwire_image
  type_in "$(guide_block "$1")"
  said '65534 /bin/alertmanager'
  create_sidecar_keys
  while read -r command; do
    on_each type_in "$command"
  done < <(engine_block block:sidecar-tunnel-test | sed ':a; /\\$/{N; s/\\\n//; ba}')
}

# move_to_sidecars [BLOCK]: steps 5 to 7. After the restart, no packet at all may use the gossip port.
move_to_sidecars() {
  export_and_restart "$@"
  reset_capture
  on_each type_in "$(engine_block block:sidecar-check)"
  on_each gets_silence earlier
}

# leave_sidecars [BLOCK]: steps 3 to 5 of the rollback, and the count of all pages.
leave_sidecars() {
  expects_plaintext=true
  export_and_restart "$@"
  on_each type_in "$(guide_block block:quick-restart-members)"
  said "${HOSTS[1]}:9094"
  on_each has_no_sidecar
  on_each gets_silence earlier
  nothing_is_lost
}

# export_and_restart [BLOCK]
export_and_restart() {
  on_each type_in "$(guide_block block:export-silences)"
  quick_restart on_workstation "$(restart_loop "$@")"
}

# restart_loop [BLOCK]: prints the guide's loop. The block of a variant replaces its first line.
restart_loop() {
  {
    (($# == 0)) || guide_block "$1"
    guide_block block:sidecar-restart | sed "${1:+1d}"
  } | sed "s#/srv/monitoring#$PROJECT#"
}

# Alertmanager refuses a flag on machine1, and the reader rolls back.
loop_ends_at_failed_member() {
  local before
  before=$(use_machine 2 && inspect_member)
  use_machine 1
  sed -i 's/^    command: --config.file/&-typo/' "$tree$COMPOSE_FILE"
  fails_on_workstation "$(restart_loop)"
  said 'FAILED on machine1'
  pages_catch_up
  [[ $(use_machine 2 && inspect_member) == "$before" ]] || fail "machine2's member was restarted"
  on_each restore_old_file
  quick_restart on_workstation "$(restart_loop)"
}

# The export gets another silence in place of one that the members have.
imports_silences() {
  use_machine 1
  sed -i 's/"comment":"earlier"/"comment":"imported"/; s/"id":"......../"id":"00000000/' "$tree$PROJECT/silences.json"
  succeeds "$engine" cp /usr/bin/amtool "$(alertmanager_container):/bin/"
  type_in "$(engine_block block:sidecar-import)"
  on_each gets_silence imported
}

rotates_key() {
  local old new before
  before=$(on_each member_name)
  use_machine 1
  old=$("$hushwire" pubkey <"$tree/etc/hushwire/private.key")
  type_in_terminal "$(engine_block block:sidecar-new-key)"
  new=$("$hushwire" pubkey <"$tree/etc/hushwire/new.key")
  [[ $(tail -n 1 "$work/said") == "$new"* ]] || fail "the public key is not printed: $(<"$work/said")"

  roll_out_change "s#\"$old\"#[&, \"$new\"]#"
  use_machine 1
  type_in "$(guide_block block:sidecar-activate-key)"
  roll_out_change "s#\"$old\", ##"
  add_silence rotated
  on_each gets_silence rotated
  on_each type_in "$(engine_block block:sidecar-check)"
  [[ $(on_each member_name) == "$before" ]] || fail 'a member was restarted'
}

# type_in_terminal COMMANDS: unlike type_in, it adds no -T to them.
type_in_terminal() {
  has_terminal=true for_machine "$1" >"$tree/root/typed.sh"
  type_in "script --quiet --return --command 'sh -e /root/typed.sh' /dev/null"
}

# roll_out_change SCRIPT: edits the shared file with sed, copies it, and waits until each sidecar has loaded it.
roll_out_change() {
  sed -i "$1" "$work/hushwire.toml"
  type_block block:sidecar-roll-out
  on_each loads_shared_file
}

loads_shared_file() {
  until_true 60 keeps_shared_file || fail "the sidecar on machine$machine does not load the file"
}

# Compares the keys with those of the last good configuration.
keeps_shared_file() {
  local pid
  pid=$(on "$engine" inspect --format '{{.State.Pid}}' "$(on "$engine" ps --quiet --filter name=hushwire)")
  on grep ^public_key "/proc/$pid/root/var/lib/hushwire/etc-hushwire-hushwire.toml" | cmp - <(grep ^public_key "$work/hushwire.toml")
}

# Prometheus depends on Alertmanager, and has a change that is not deployed yet.
deploys_change() {
  local name before
  use_machine 1
  name=$(member_name) before=$(container_process "$(on docker ps --quiet --filter name=prometheus)")
  echo 'services: {alertmanager: {labels: [deployed]}, prometheus: {labels: [pending], depends_on: [alertmanager]}}' \
    >"$tree$PROJECT/compose.override.yml"
  type_between_pages "$(guide_block block:sidecar-deploy)"
  (use_machine 2 && api /api/v2/status) >"$work/said"
  ! grep "$name" "$work/said" || fail 'the old member has not announced its leave'
  [[ $(on docker ps --quiet --filter label=deployed) ]] || fail 'the container was not replaced'
  on test -e "/proc/$before" || fail 'Prometheus was restarted'
  rm "$tree$PROJECT/compose.override.yml"
  type_in "$(guide_block block:sidecar-check)"
}

# The checks

# The moved members page what was due during their restart, and some newer alerts.
pages_on_overlay() {
  sleep $((5 * ALERT_INTERVAL))
  pages_catch_up
  no_plaintext
}

pages_catch_up() {
  local last
  last=$(newest_alert)
  until_true 150 are_paged "$last" || fail "not paged: $(unpaged "$last" | xargs)"
}

has_no_sidecar() {
  succeeds sh -ec "$engine ps --all; nft list tables"
  ! grep hushwire "$work/said" || fail "hushwire stays on machine$machine: $(<"$work/said")"
}

# Alertmanager takes a new name at each start.
member_name() {
  api /api/v2/status | grep --only-matching --perl-regexp '"cluster":\{"name":"\K\w+' || fail "machine$machine has no member"
}

check_sidecars() {
  on_each prometheus_reaches_members
  on_each sidecar_is_healthy
  test_alert_arrives
}

# The files keep the image's check, at a longer interval.
sidecar_is_healthy() {
  until_true 90 on sh -c "$engine ps --filter name=hushwire | grep -F '(healthy)'" || fail "machine$machine has no healthy sidecar"
  succeeds "$engine" inspect --format '{{.Config.Healthcheck.Interval}}' "$(on "$engine" ps --quiet --filter name=hushwire)"
  said 30s
}

forgets_machine3() {
  type_in 'docker compose exec hushwire /hushwire status'
  ! grep machine3 "$work/said"
}

# Alertmanager has just started, so it knows its peer only through a working sidecar.
sidecar_rejoins() {
  until_true 90 lists_machine1 || fail 'the member has not rejoined'
}

lists_machine1() {
  api /api/v2/status | grep --fixed-strings '"address":"10.99.0.1:9094"'
}

# Alertmanager needs longer to stop than podman allows by default, and than a sidecar lingers by itself.
tunnel_outlasts_slow_stop() {
  local pid
  pid=$(pod_process)
  type_in "kill -STOP $pid; systemctl stop --no-block alertmanager-pod; sleep 12; kill -CONT $pid; systemctl stop alertmanager-pod"
  peer_has_seen_leave
  succeeds systemctl start alertmanager-pod
  on_each counts_members 2
}

peer_has_seen_leave() {
  use_machine $((3 - machine))
  until_true 2 has_members 1 || fail "machine$machine still lists the stopped member"
  use_machine $((3 - machine))
}

pod_survives_restarts() {
  local before
  power_off
  peer_has_seen_leave
  boot
  on_each counts_members 2
  before=$(pod_process)
  type_in 'systemctl restart hushwire; podman exec hushwire /hushwire wait --peers 1 --timeout 30'
  [[ $(pod_process) == "$before" ]] || fail 'Alertmanager was restarted'
  renewed pod_process on podman kill hushwire alertmanager-app >/dev/null || fail 'Alertmanager does not come back'
  on_each counts_members 2
}

pod_starts_while_sidecar_hangs() {
  printf '%s\n' 'ExecStartPre=sleep infinity' TimeoutStartSec=infinity >>"$tree$QUADLETS/hushwire.container"
  type_in 'systemctl stop alertmanager-pod; systemctl daemon-reload; systemctl start --no-block alertmanager-pod'
  until_true 60 api /-/ready || fail 'Alertmanager waits for the sidecar'
}

pod_process() {
  on podman inspect --format '{{.State.Pid}}' alertmanager-app
}

# The reader's Compose files

prepare_sidecar_host() {
  start_docker
  reserve_port
  build_hushwire_image
  cp "$tree/etc/prometheus/alertmanager.yml" "$tree$PROJECT/"
  cp config/pod/alertmanager-owns.yml "$tree$COMPOSE_FILE"
}

reserve_port() {
  succeeds sh -ec "$(guide_block block:sidecar-reserve-port)"
  # One of the test's earlier requests may still hold it, in TIME_WAIT.
  until_true 90 on sh -c '! ss -Htan "sport = :51820" | grep .' || fail 'port 51820 stays in use'
}

build_hushwire_image() {
  install -D -t "$tree/root/context" "$hushwire" config/docker/Dockerfile
  touch "$tree/root/context/copyright"
  succeeds env BUILDAH_FORMAT=docker "$engine" build --tag hushwire /root/context
}

start_mixed_project() {
  if ((machine == 2)); then start_own_project && return; fi
  start_docker
  printf ' %s\n' services: '  alertmanager:' '    network_mode: host' '    volumes:' | own_project | deploy
}

prepare_sidecar() {
  project pod '[+ ]' | try_new_file block:sidecar-trial
}

prepare_own_project() {
  changed_project alertmanager-owns.yml | sed '/^    ports:$/a \      - 9093:9093' | try_new_file block:sidecar-trial
}

prepare_host_project() {
  changed_project compose.yml | sed 's/^    ports:$/    network_mode: host/; /51820/d' | try_new_file block:sidecar-host-trial
}

# changed_project FILE: prints the reader's file with the guide's change, and with two services of this shipped file.
changed_project() {
  guide_block block:sidecar-change | sed '/^-/d; /unless you mount a volume/d' | own_project |
    sed '/^services:$/r '<(sed -n '/^  launcher:$/,/^$/p; /^  hushwire:$/,/^$/p' "config/pod/$1")
  printf '  %s: {}\n' launcher hushwire
}

# try_new_file BLOCK <COMPOSE_FILE
try_new_file() {
  [[ -e $disk/old.yml ]] || cp "$tree$COMPOSE_FILE" "$disk/old.yml"
  cat >"$tree$COMPOSE_FILE"
  type_in "$(guide_block "$1")"
  said 'alertmanager, version'
}

delete_sidecar_lines() {
  sed -i -e '/^  launcher:$/,/^$/d; /^  hushwire:$/,/^$/d; /^    depends_on:$/,/entrypoint:/d' \
    -e '/--storage.path/a \      - --cluster.listen-address=' "$tree$COMPOSE_FILE"
}

# It keeps the line for an anonymous volume.
restore_old_file() {
  grep -e '- /alertmanager ' "$tree$COMPOSE_FILE" >"$disk/kept" || true
  sed "/^    volumes:$/r $disk/kept" "$disk/old.yml" >"$tree$COMPOSE_FILE"
}

# The reader's units and scripts for podman

prepare_pod_host() {
  start_podman
  reserve_port
  build_hushwire_image
  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  install -D -m 644 -t "$tree$QUADLETS" config/pod/podman/*.{pod,container}
}

start_quadlets() {
  write_old_unit
  prometheus_files "$tree$PROJECT" "${HOSTS[@]:1:2}"
  printf '%s\n' '[Container]' Image=neighbour Network=host "Volume=$PROJECT:/monitoring:ro" \
    'Exec=/bin/prometheus --config.file=/monitoring/prometheus.yml' >"$tree$QUADLETS/prometheus.container"
  succeeds systemctl daemon-reload
  succeeds systemctl start alertmanager prometheus
}

# machine2's unit is no Quadlet.
write_old_unit() {
  write_quadlet '[- ]'
  ((machine == 2)) || return 0
  rm "$tree$QUADLETS/alertmanager.container"
  write_old_script --rm --volume alertmanager:/alertmanager
  printf '%s\n' '[Service]' Type=oneshot RemainAfterExit=yes 'ExecStart=sh /root/old.sh' 'ExecStop=podman stop -t 30 alertmanager' \
    >"$tree$UNITS/alertmanager.service"
}

# write_quadlet MARKS: writes the lines of the guide's diff with these marks, and the reader's own lines.
write_quadlet() {
  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  {
    guide_block block:quadlet-change | sed -n "s/ + / /; s#FLAGS#$IMAGE_FLAGS $(old_cluster_flags)#; s/^$1//p"
    printf '%s\n' Restart=always '[Install]' WantedBy=multi-user.target '[Container]' Image=docker.io/prom/alertmanager \
      Volume=/etc/alertmanager:/etc/alertmanager:ro Volume=alertmanager:/alertmanager
  } | install -D -m 644 /dev/stdin "$tree$QUADLETS/alertmanager.container"
}

# machine1 changes its own unit, and machine2 takes the shipped one.
prepare_pod() {
  cp config/pod/podman/*.{pod,container} "$tree$QUADLETS"
  if ((machine == 1)); then write_quadlet '[+ ]'; else rm "$tree$UNITS/alertmanager.service"; fi
  type_in "$(guide_block block:quadlet-check)"
  try_pod_command
}

restore_old_unit() {
  write_old_unit
  rm "$tree$QUADLETS"/{alertmanager.pod,hushwire.container}
}

start_own_container() {
  start_podman
  write_old_script
  type_in 'sh /root/old.sh'
}

# write_old_script OPTION...
write_old_script() {
  echo "podman run --detach --name alertmanager --publish 9093:9093 --publish 9094:9094 --publish 9094:9094/udp $* \
    --volume /etc/prometheus:/etc/alertmanager:ro prom/alertmanager $IMAGE_FLAGS $(old_cluster_flags)" >"$tree/root/old.sh"
}

prepare_pod_script() {
  sed 's#--stop-timeout 30#& --volume /etc/prometheus:/etc/alertmanager:ro#' config/pod/podman/pod.sh >"$tree/root/pod.sh"
  try_pod_command
}

try_pod_command() {
  type_in "$(guide_block block:pod-trial | sed "s#IMAGE#prom/alertmanager#; s#FLAGS#$IMAGE_FLAGS#")"
  said 'alertmanager, version'
}
