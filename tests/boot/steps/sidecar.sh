# Steps that type the guide for the sidecar: Compose, its host network, and podman pods.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly QUADLETS=/etc/containers/systemd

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
  on_workstation "$(guide_block block:sidecar-add-machine)"
  sed -i "s/machine3.example.org:/${HOSTS[3]}:/g" "$work/hushwire.toml"
  on_each replace_host_names
  type_in "$(guide_block block:sidecar-up)"
  gets_silence earlier
  on_each counts_members 3
  on_each type_in "$(guide_block block:sidecar-check)"

  type_in 'docker compose stop alertmanager; docker compose down'
  power_off
  unset 'leaders[3]'
  sed -i '$!N; /^\[\[peer\]\]\nname = "machine3"/Q; P; D' "$work/hushwire.toml"
  on_workstation "$(guide_block block:sidecar-roll-out)"
  on_each replace_host_names
  on_each until_true 60 forgets_machine3
  on_each counts_members 2
  on_each type_in "$(guide_block block:sidecar-check)"
  [[ $(on_each inspect_member) == "$before" ]] || fail 'a member was restarted'
}

sidecar_switch() {
  local stop
  stop=$(guide_block block:stop-compose-service | sed 's#:/alertmanager#&/data#')
  with_live_projects pod
  shrink_without_package "$stop"
  on_each prepare_sidecar
  stop_remaining_member "$stop"
  on_each move_to_sidecar
  check_sidecars "$(guide_block block:sidecar-check)"
  on_each keeps_ports
  nothing_is_lost
  silences_survive_replacing_all "$(guide_block block:sidecar-deploy)"
}

podman_quadlet() {
  engine=podman
  with_two_machines
  on_each make_images
  killed_quadlet_is_noticed
  on_each start_quadlets
  cluster_is_live
  shrink_without_package "$(guide_block block:stop-quadlet)"
  on_each prepare_pod
  stop_remaining_member "$(guide_block block:stop-quadlet)"
  on_each move_to_pod
  check_sidecars "$(guide_block block:pod-check)"
  nothing_is_lost

  on_each tunnel_outlasts_slow_stop
  pod_survives_restarts
  pod_starts_while_sidecar_hangs
  roll_back_to_quadlets
}

podman_new_cluster() {
  engine=podman
  with_two_machines
  on_each prepare_pod_host
  create_sidecar_keys
  on_each type_in "$(guide_block block:quadlet-new)"
  on_each type_in "$(guide_block block:pod-check)"
  on_each counts_members 2
}

host_network_switch() {
  with_live_members start_own_project
  on_each build_hushwire_image
  create_sidecar_keys
  check_before_switch

  on_each prepare_host_project
  stop_members "$(guide_block block:stop-compose-service)"
  on_each replace_member "$(guide_block block:sidecar-up)"
  on_each type_in "$(guide_block block:sidecar-check)"
  nothing_is_lost
}

# The old containers have anonymous volumes.
podman_script_switch() {
  engine=podman
  with_live_members start_own_container
  on_each build_hushwire_image
  create_sidecar_keys
  check_before_switch

  on_each prepare_pod_script
  stop_members "$(guide_block block:stop-podman-container)"
  on_each replace_member "$(guide_block block:pod-copy-storage && guide_block block:pod-replace)"
  on_each type_in "$(guide_block block:pod-check)"
  nothing_is_lost

  use_machine 1
  succeeds podman cp /usr/bin/amtool alertmanager-app:/bin/
  type_in "$(guide_block block:pod-import-silences)"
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

prepare_sidecar_host() {
  start_docker
  build_hushwire_image
  cp "$tree/etc/prometheus/alertmanager.yml" "$tree$PROJECT/"
  cp config/pod/alertmanager-owns.yml "$tree$COMPOSE_FILE"
}

build_hushwire_image() {
  install -D -t "$tree/root/context" "$hushwire" config/docker/Dockerfile
  touch "$tree/root/context/copyright"
  succeeds env BUILDAH_FORMAT=docker "$engine" build --tag hushwire /root/context
}

create_sidecar_keys() {
  on_workstation "$(engine_block block:sidecar-keys block:pod-keys)"
  on_each replace_host_names
}

# engine_block DOCKER PODMAN: prints the one of these blocks that is for the reader's engine.
engine_block() {
  if [[ $engine == docker ]]; then guide_block "$1"; else guide_block "$2"; fi
}

replace_host_names() {
  with_addresses <"$work/hushwire.toml" >"$tree/etc/hushwire/hushwire.toml"
}

install_sidecar_unit() {
  cp config/pod/alertmanager-sidecar.service "$tree$PROJECT/"
  type_in "$(guide_block block:sidecar-unit)"
}

roll_back_to_quadlets() {
  local number
  expects_plaintext=true
  for number in 2 1; do
    use_machine "$number"
    type_in "$(guide_block block:quadlet-remove)"
  done
  on_each write_quadlet '[- ]'
  on_each type_in "$(guide_block block:quadlet-restore)"
  on_each counts_members 2
  on_each gets_silence earlier
}

prepare_pod_host() {
  start_podman
  build_hushwire_image
  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  install -D -m 644 -t "$tree$QUADLETS" config/pod/podman/*.{pod,container}
}

# shrink_without_package COMMANDS: creates the shared file, tests the tunnel, and stops machine2's member with these commands.
shrink_without_package() {
  on_each build_hushwire_image
  use_machine 1
  type_in "$(guide_block block:sidecar-top | sed "s/ alertmanager / $(alertmanager_container) /")"
  said '65534 /bin/alertmanager'
  create_sidecar_keys
  check_before_switch
  use_machine 2
  stops_with saved "$1"
}

# Tests the tunnel with a temporary container, and that Prometheus sends to machine1.
check_before_switch() {
  local command
  while read -r command; do
    on_each type_in "$command"
  done < <(engine_block block:sidecar-tunnel-test block:pod-tunnel-test | sed ':a; /\\$/{N; s/\\\n//; ba}')
  type_in "$(guide_block block:list-alertmanagers)"
  said "${HOSTS[1]}:9093"
}

prepare_sidecar() {
  project pod '[+ ]' >"$tree$COMPOSE_FILE"
  type_in "$(guide_block block:sidecar-trial)"
}

move_to_sidecar() {
  type_in "$(guide_block block:sidecar-up)"
  check_moved_member
  install_sidecar_unit
}

# machine1 changes its own unit, and machine2 takes the shipped one.
prepare_pod() {
  type_in "$(guide_block block:pod-trial | sed "s#IMAGE#prom/alertmanager#; s#FLAGS#$IMAGE_FLAGS#")"
  said 'alertmanager, version'
  cp config/pod/podman/*.{pod,container} "$tree$QUADLETS"
  ((machine == 2)) || write_quadlet '[+ ]'
  type_in "$(guide_block block:quadlet-check)"
}

move_to_pod() {
  type_in "$(guide_block block:quadlet-start)"
  check_moved_member
}

# check_sidecars COMMANDS
check_sidecars() {
  on_each type_in "$1"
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

# write_quadlet MARKS: writes the lines of the guide's diff with these marks, and the reader's own lines.
write_quadlet() {
  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  {
    guide_block block:quadlet-change | sed -n "s/ + / /; s#FLAGS#$IMAGE_FLAGS $(old_cluster_flags)#; s/^$1//p"
    printf '%s\n' Restart=always '[Install]' WantedBy=multi-user.target '[Container]' Image=docker.io/prom/alertmanager \
      Volume=/etc/alertmanager:/etc/alertmanager:ro Volume=alertmanager:/alertmanager
  } | install -D -m 644 /dev/stdin "$tree$QUADLETS/alertmanager.container"
}

start_quadlets() {
  write_quadlet '[- ]'
  prometheus_files "$tree$PROJECT" "${HOSTS[@]:1:2}"
  printf '%s\n' '[Container]' Image=neighbour Network=host "Volume=$PROJECT:/monitoring:ro" \
    'Exec=/bin/prometheus --config.file=/monitoring/prometheus.yml' >"$tree$QUADLETS/prometheus.container"
  succeeds systemctl daemon-reload
  succeeds systemctl start alertmanager prometheus
}

# A shell without `exec` ignores SIGTERM.
killed_quadlet_is_noticed() {
  write_quadlet '[- ]'
  sed -i "/^PublishPort/d; s#^Exec=\(.*\)#Entrypoint=/bin/sh\nExec=-c '/bin/alertmanager \1; true'#" "$tree$QUADLETS/alertmanager.container"
  type_in 'systemctl daemon-reload; systemctl start alertmanager'
  stops_with 'NOT SAVED' "$(guide_block block:stop-quadlet)"
  succeeds systemctl unmask alertmanager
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

prepare_host_project() {
  guide_block block:sidecar-host-change | own_project |
    sed '/^services:$/r '<(sed -n '/^  launcher:$/,/^$/p; /^  hushwire:$/,/^$/p' config/pod/compose.yml) >"$tree$COMPOSE_FILE"
  printf '  %s: {}\n' launcher hushwire >>"$tree$COMPOSE_FILE"
  type_in "$(guide_block block:sidecar-host-trial)"
  said 'alertmanager, version'
}

prepare_pod_script() {
  sed 's#--stop-timeout 30#& --volume /etc/prometheus:/etc/alertmanager:ro#' config/pod/podman/pod.sh >"$tree$PROJECT/pod.sh"
  type_in "$(guide_block block:pod-trial | sed "s#IMAGE#prom/alertmanager#; s#FLAGS#$IMAGE_FLAGS#")"
  said 'alertmanager, version'
}

start_own_container() {
  start_podman
  type_in "podman run --detach --name alertmanager --publish 9093:9093 --publish 9094:9094 --publish 9094:9094/udp \
    --volume /etc/prometheus:/etc/alertmanager:ro prom/alertmanager $IMAGE_FLAGS $(old_cluster_flags)"
}
