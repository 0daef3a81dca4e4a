# The parts of the guides that move live containers onto the overlay.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# The container that each machine attaches.
declare -A selectors=([machine1]=monitoring/alertmanager [machine2]=monitoring/alertmanager)

# Steps 1 to 3 for a live cluster, which must leave the old containers as they are.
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
  deploy_and_join "$DEPLOY_MEMBER"
}

# The trial must fail while the launcher's mount is wrong, pass afterwards, and leave the old container running.
trial_finds_bad_mount() {
  local before
  before=$(inspect_member)
  sed -i 's#- /opt/hushwire:#- /opt/typo:#' "$tree$COMPOSE_FILE"
  type_failing "$(guide_block block:quick-restart-trial)"
  said 'no such file'
  sed -i 's#- /opt/typo:#- /opt/hushwire:#' "$tree$COMPOSE_FILE"
  type_in "$(guide_block block:quick-restart-trial)"
  said 'alertmanager, version'
  [[ $(inspect_member) == "$before" ]] || fail "the trial has changed the containers: $(on docker ps)"
}

# deploy_and_join COMMANDS
deploy_and_join() {
  type_in "$1"
  type_in "$(guide_block block:docker-joined)"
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

# merge_printed_lines CONTAINER: lets Compose merge what `attach` prints, and the guides' restart policy, into the reader's file.
merge_printed_lines() {
  type_in "hushwire attach $1"
  sed -n '/^services:/,/^$/p' "$work/said" | sed '2a \    restart: always' >"$tree$PROJECT/compose.override.yml"
}
