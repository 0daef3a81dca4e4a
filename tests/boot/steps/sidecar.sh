# Steps for the sidecar in Compose: its section of run.md, and the change to `hushwire run`.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

has_sidecar=true

sidecar_live_cluster() {
  plan=plan_sidecar
  with_live_members start_own_project
  on_each build_hushwire_image
  move_pod_cluster
  on_each install_sidecar_unit
  on_each sidecar_is_healthy
  deploys_change

  undo=return_to_first_deploy undo_second_deploy
  # The project has another Alertmanager as a neighbour.
  edit=edit_all_but_sidecar sidecar_commands=block:sidecar-remove wait_options='--member docker:monitoring/alertmanager' \
    on_each deploy_stage old
  has_rolled_back
}

# Docker starts the two containers in any order, so it restarts several times.
sidecar_new_cluster() {
  with_sidecars "$hushwire"
  on_each pod_is_healthy
  type_in 'docker compose run --rm launcher'
  trial_bypasses_shell block:docker-script-trial
  for _ in {1..10}; do
    restart docker
    sidecar_rejoins
  done
  # Docker leaves this one stopped in any order.
  type_in 'docker compose rm --stop --force hushwire'
  restart docker
  sidecar_rejoins
  loads_replaced_config
  single_file <config/pod/alertmanager-owns.yml >"$tree$COMPOSE_FILE"
  deploy_is_left_alone
  changes_single_file "$AM_CONFIG" restart_and_wait
  update_container
  sidecar_rejoins
  reload_by_signal
  power_off
  boot
  sidecar_rejoins
  # The peer lists each predecessor that could not announce its leave, until it has probed them in turn.
  on_each until_true 600 has_members 2
  on_each type_block block:docker-check
  on_each gets_silence earlier

  # The unit leaves a stopped member alone, but Docker's next start brings both containers back.
  type_in 'docker compose stop -t 30 alertmanager; docker compose stop; sleep 20'
  [[ -z $(alertmanager_container) ]] || fail 'the unit has started Alertmanager'
  restart docker
  sidecar_rejoins

  type_in "$(guide_block block:sidecar-remove | sed '$c docker compose rm --force alertmanager')"
  stays_retired
}

sidecar_to_run() {
  dpkg-deb --extract "$run/last.deb" "$work/old"
  with_sidecars "$work/old/usr/bin/hushwire"
  type_in 'docker compose exec hushwire /hushwire --version'
  said "$("$work/old/usr/bin/hushwire" --version)"
  has_sidecar=false
  on_each change_to_run
  on_each type_block block:docker-check
  on_each pod_is_healthy
  nothing_is_lost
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
  type_block block:sidecar-unit
}

# Writes the guide's lines to $disk/change.yml.
plan_sidecar() {
  guide_block block:sidecar-change | sed 's/^[+ ]//' >"$disk/change.yml"
  sidecar_services >>"$disk/change.yml"
}

# Prints the two services of the shipped file, and their volumes.
sidecar_services() {
  sed -n '/^  launcher:$/,/^$/p; /^  hushwire:$/,/^$/p' config/pod/alertmanager-owns.yml
  echo 'volumes: {launcher: {}, hushwire: {}}'
}

# return_to_first_deploy STAGE: Troubleshooting says that the last of these deploys can repeat a page.
return_to_first_deploy() {
  if ((machine < ${#leaders[@]})); then deploy_stage "$1"; else may_repeat_pages deploy_stage "$1"; fi
}

edit_all_but_sidecar() {
  edit_project "$1"
  { echo services: && sidecar_services; } >"$tree$PROJECT/compose.override.yml"
}

# A neighbour depends on Alertmanager, and has a change that is not deployed yet.
deploys_change() {
  local name before neighbour="image: prom/alertmanager, command: $ALONE"
  use_machine 1
  sed -i "/^services:/a \  neighbour: {$neighbour}" "$tree$COMPOSE_FILE"
  type_in 'docker compose up --detach neighbour'
  name=$(member_name) before=$(container_process "$(on docker ps --quiet --filter name=neighbour)")
  sed -i -e '/^  neighbour:/s/}$/, labels: [pending], depends_on: [alertmanager]}/' -e '/^  alertmanager:/a \    labels: [deployed]' \
    "$tree$COMPOSE_FILE"
  type_between_pages "$(guide_block block:sidecar-deploy)"
  (use_machine 2 && api /api/v2/status) >"$work/said"
  ! grep "$name" "$work/said" || fail 'the old member has not announced its leave'
  [[ $(on docker ps --quiet --filter label=deployed) ]] || fail 'the container was not replaced'
  on test -e "/proc/$before" || fail 'the neighbour was restarted'
  type_block block:docker-check
  rejoins
}

# With its own network, the shipped file for `run` is that of the sidecar with the guide's changes.
change_to_run() {
  own_network run.yml >"$tree$COMPOSE_FILE"
  { echo services: && sidecar_services; } >"$tree$PROJECT/compose.override.yml"
  type_between_pages "$(guide_block block:sidecar-remove)"
  rm "$tree$PROJECT/compose.override.yml"
  type_block block:wait-next
  rejoins
  test_alert_arrives
  [[ $(on docker ps --all --quiet | wc -l) == 1 ]] || fail "the sidecar stays: $(on docker ps --all)"
}

# The checks

# The unit must not replace the sidecar that the guide's commands start.
deploy_is_left_alone() {
  local sidecar
  type_block block:sidecar-deploy
  sidecar=$(on docker ps --quiet --filter name=hushwire)
  sidecar_rejoins
  until_true 60 on pgrep --full '^docker wait' || fail 'the unit does not watch the sidecar'
  [[ $(on docker ps --quiet --filter name=hushwire) == "$sidecar" ]] || fail 'the unit has replaced the sidecar'
}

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
