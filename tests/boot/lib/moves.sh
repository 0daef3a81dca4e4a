# The parts of the guides that move live containers onto the overlay.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# The container that each machine attaches.
declare -A selectors=([machine1]=monitoring/alertmanager [machine2]=monitoring/alertmanager)

# The keys, "Start the tunnels" and their check, which must leave the old containers as they are.
attach_live_containers() {
  local before
  on_each install_package
  before=$(on_each inspect_member)
  create_keys block:init-first
  on_each attach_selected
  type_on_each block:docker-joined
  [[ $(on_each inspect_member) == "$before" ]] || fail 'attach has changed a container'
}

attach_selected() {
  type_in "$(guide_block block:docker-attach | sed "s#docker:alertmanager#docker:${selectors[machine$machine]}#")"
}

move_project() {
  project '[+ ]' >"$tree$COMPOSE_FILE"
  trial_finds_bad_mount
  restart_and_wait
}

# The trial must fail while the launcher's mount is wrong, pass afterwards, and leave the old container running.
trial_finds_bad_mount() {
  local before
  before=$(inspect_member)
  sed -i 's#- /opt/hushwire:#- /opt/typo:#' "$tree$COMPOSE_FILE"
  type_failing "$(guide_block block:docker-script-trial)"
  said 'no such file'
  sed -i 's#- /opt/typo:#- /opt/hushwire:#' "$tree$COMPOSE_FILE"
  type_block block:docker-script-trial
  said 'alertmanager, version'
  type_in 'docker compose run --rm --no-deps alertmanager --version'
  said 'alertmanager, version'
  [[ $(inspect_member) == "$before" ]] || fail "the trial has changed the containers: $(on docker ps)"
}

# "Restart the member", and the wait that follows it.
restart_and_wait() {
  type_block block:docker-deploy
  type_block block:wait-next
}

# The same for a member that has been in no cluster.
restart_separate_member() {
  type_block block:docker-deploy
  type_block block:wait-separate
}

# changes_single_file FILE COMMAND...: the project mounts that alertmanager.yml itself, and the function restarts the member.
changes_single_file() {
  type_in "cp $1 good.yml; sed -i 's/^route:/rout:/' $1"
  type_failing "$(guide_block block:docker-restart-config)"
  said 'field rout not found'
  type_in "sed 's/^receivers: ./&{name: weekend}, /' good.yml >$1; curl -fsS -X POST localhost:9093/-/reload"
  ! has_receiver weekend || fail 'a reload loads a replaced file after all'
  type_block block:docker-restart-config
  "${@:2}"
  has_receiver weekend || fail 'the restart has not loaded the new file'
}

has_receiver() {
  api /api/v2/receivers | grep "\"$1\""
}

# Imports the backup of the silences.
import_into_container() {
  type_in "$(echo "docker compose exec -T alertmanager $(guide_block block:quick-restart-import)" | for_setup)"
}

# The last member has moved, so no payload may use the gossip port any more.
finish_container_migration() {
  reset_capture
  strict_comes_on
}

check_docker_cluster() {
  on_each type_in 'hushwire doctor'
  on_each prometheus_reaches_members
  on_each keeps_ports
  test_alert_arrives
}

# merge_printed_lines CONTAINER: lets Compose merge what `attach` prints into the reader's file.
merge_printed_lines() {
  type_in "hushwire attach $1"
  sed -n '/^services:/,/^$/p' "$work/said" >"$tree$PROJECT/compose.override.yml"
}

# Prints the reference's trial, which needs no Compose.
trial_without_compose() {
  sed -n '/^docker run --rm/,/--version$/p' config/man/hushwire.8.md
}
