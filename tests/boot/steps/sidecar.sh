# Steps for the sidecar of config/pod: its section of the guide, its Quadlet pod, and the change to `hushwire run`.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

has_sidecar=true

sidecar_quick_restart() {
  with_live_members start_own_project
  on_each build_hushwire_image
  prepare_tunnels
  on_each prepare_sidecar
  move_pod_cluster
  on_each install_sidecar_unit
  on_each sidecar_is_healthy
  deploys_change
  pages_on_overlay

  type_on_each block:sidecar-remove-unit
  on_each restore_old_file
  roll_back_pod_cluster
}

# Docker starts the two containers in any order, so it restarts several times.
sidecar_new_cluster() {
  with_sidecars "$hushwire"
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
  on_each type_pod_block block:run-check
  on_each gets_silence earlier

  # The unit leaves a stopped member alone.
  type_in 'docker compose stop; systemctl reset-failed; systemctl restart docker; ! systemctl start alertmanager-sidecar'
  [[ -z $(alertmanager_container) ]] || fail 'the unit has started Alertmanager'
}

sidecar_to_run() {
  dpkg-deb --extract "$run/0.11.deb" "$work/old"
  with_sidecars "$work/old/usr/bin/hushwire"
  type_in 'docker compose exec hushwire /hushwire --version'
  said 'hushwire 0.11'
  has_sidecar=false
  on_each change_to_run
  on_each type_pod_block block:run-check
  nothing_is_lost
}

podman_pod() {
  engine=podman
  with_two_machines
  on_each with_shipped_file podman/alertmanager.container
  on_each build_hushwire_image
  prepare_pod_machines
  on_each start_pod
  on_each type_pod_block block:run-check
  on_each counts_members 2
  on_each sidecar_is_healthy
  on_each tunnel_outlasts_slow_stop
  pod_survives_restarts
  add_silence earlier
  pod_starts_while_sidecar_hangs

  has_sidecar=false
  on_each change_pod_to_run
  on_each counts_members 2
  on_each type_pod_block block:run-check
  on_each gets_silence earlier
}

# The guide

# with_sidecars BINARY: a new cluster, whose image has that binary.
with_sidecars() {
  with_two_machines
  on_each with_shipped_file alertmanager-owns.yml
  on_each build_hushwire_image "$1"
  start_new_pod_cluster
  on_each install_sidecar_unit
}

install_sidecar_unit() {
  cp config/pod/alertmanager-sidecar.service "$tree$PROJECT/"
  type_in "$(guide_block block:sidecar-unit)"
}

# Gives the reader's file the guide's change, and two services of the shipped file.
prepare_sidecar() {
  {
    guide_block block:sidecar-change | sed '/^-/d; /unless you mount a volume/d' | own_project |
      sed -e '/^services:$/r '<(sed -n '/^  launcher:$/,/^$/p; /^  hushwire:$/,/^$/p' config/pod/alertmanager-owns.yml) \
        -e '/^    ports:$/a \      - 9093:9093'
    printf '  %s: {}\n' launcher hushwire
  } | try_new_file "docker compose run --rm launcher && $(guide_block block:run-trial)"
}

# A neighbour depends on Alertmanager, and has a change that is not deployed yet.
deploys_change() {
  local name before neighbour="image: prom/alertmanager, command: $ALONE"
  use_machine 1
  echo "services: {neighbour: {$neighbour}}" >"$tree$PROJECT/compose.override.yml"
  type_in 'docker compose up --detach neighbour'
  name=$(member_name) before=$(container_process "$(on docker ps --quiet --filter name=neighbour)")
  echo "services: {alertmanager: {labels: [deployed]}, neighbour: {$neighbour, labels: [pending], depends_on: [alertmanager]}}" \
    >"$tree$PROJECT/compose.override.yml"
  type_between_pages "$(guide_block block:sidecar-deploy)"
  (use_machine 2 && api /api/v2/status) >"$work/said"
  ! grep "$name" "$work/said" || fail 'the old member has not announced its leave'
  [[ $(on docker ps --quiet --filter label=deployed) ]] || fail 'the container was not replaced'
  on test -e "/proc/$before" || fail 'the neighbour was restarted'
  rm "$tree$PROJECT/compose.override.yml"
  type_pod_block block:run-check
}

# The shipped file for `run` is that of the sidecar with the guide's changes.
change_to_run() {
  type_pod_block block:sidecar-remove-unit
  try_new_file <config/pod/run.yml
  type_between_pages "$(guide_block block:sidecar-to-run)"
  rejoins
  [[ $(on docker ps --all --quiet | wc -l) == 1 ]] || fail "the sidecar stays: $(on docker ps --all)"
}

start_pod() {
  cp config/pod/podman/*.{pod,container} "$tree$QUADLETS"
  type_in 'systemctl daemon-reload; systemctl start alertmanager-pod alertmanager hushwire'
}

change_pod_to_run() {
  type_in "systemctl stop alertmanager hushwire alertmanager-pod; rm $QUADLETS/*.{pod,container}"
  cp config/pod/run.container "$tree$QUADLETS/alertmanager.container"
  type_pod_block block:run-up
}

# The checks

# The files keep the image's check, at a longer interval.
sidecar_is_healthy() {
  until_true 90 on sh -c "$engine ps --filter name=hushwire | grep -F '(healthy)'" || fail "machine$machine has no healthy sidecar"
  succeeds "$engine" inspect --format '{{.Config.Healthcheck.Interval}}' "$(on "$engine" ps --quiet --filter name=hushwire)"
  said 30s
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
