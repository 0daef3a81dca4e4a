# Steps that type config/pod: `hushwire run` in Alertmanager's own container.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

run_quick_restart() {
  with_live_members start_own_project
  prepare_tunnels
  on_each prepare_own_project
  move_pod_cluster
  pages_on_overlay

  on_each restore_old_file
  roll_back_pod_cluster
}

# What operators and accidents do to a Compose project. No command of ours follows any of it.
run_new_cluster() {
  local event
  prometheus=192.0.2.1
  with_two_machines
  on_each with_shipped_file run.yml
  start_new_pod_cluster
  on_each has_clean_log

  use_machine 1
  refuses 'hushwire runs in a container' hushwire doctor
  for event in \
    "sed -i 's/grace_period: 30s/grace_period: 31s/' compose.yml && docker compose up --detach" \
    'docker compose restart' \
    'pkill -KILL --exact alertmanager' \
    'docker compose down && docker compose up --detach' \
    'systemctl restart docker' \
    'docker compose kill && docker compose up --detach'; do
    survives type_in "$event"
  done
  survives update_container
  survives_reboot
  member_stays type_in 'pkill -KILL --full "^[/a-z]*hushwire up"'
  member_stays second_container_has_no_tunnel
  on_each type_pod_block block:run-check
  nothing_is_lost
  test_alert_pages_once

  on_each delete_our_lines
  restart_in_order "$(guide_block block:run-restart)"
  on_each has_no_hushwire
  on_each gets_silence earlier
}

# The projects have other services, and an anonymous volume for the storage.
run_operations() {
  with_live_projects pod
  prepare_tunnels
  on_each prepare_project
  first_member_fails
  on_each prepare_project
  move_pod_cluster
  on_each prometheus_reaches_members
  on_each keeps_ports
  imports_silences
  member_stays rotates_key
  upgrades
  pages_on_overlay
  quick_restart silences_survive_replacing_all "$(guide_block block:run-up)"

  on_each restore_old_file
  roll_back_pod_cluster
}

run_host_network() {
  with_live_members start_host_project
  prepare_tunnels
  on_each prepare_host_project
  move_pod_cluster
  pages_on_overlay

  on_each restore_old_file
  roll_back_pod_cluster "$(guide_block block:run-host-restore)"
}

run_migration() {
  with_live_members start_own_project
  prepare_tunnels
  sed -i /^strict/d "$work/hushwire.toml"
  on_each copy_shared_file
  on_each deploy_without_storage listen
  on_each deploy_without_storage advertise
  on_each deploy_without_storage
  reset_capture
  on_each type_pod_block block:run-check
  stays_encrypted
}

run_third_machine() {
  local before
  with_two_machines
  on_each with_shipped_file run.yml
  prepare_pod_machines
  on_each type_pod_block block:run-up
  on_each counts_members 2
  add_silence earlier
  before=$(on_each member_name)

  add_machine 3
  prepare_machine
  with_shipped_file run.yml
  install_binary
  reserve_port
  paste_init 3 "$(init_without_dns block:run-init-other)"
  on_each copy_shared_file
  type_pod_block block:run-up
  gets_silence earlier
  on_each counts_members 3
  on_each type_pod_block block:run-check

  type_in 'docker compose down'
  power_off
  unset 'leaders[3]'
  sed -i '$!N; /^\[\[peer\]\]\nname = "machine3"/Q; P; D' "$work/hushwire.toml"
  on_each copy_shared_file
  on_each until_true 60 forgets_machine3
  on_each counts_members 2
  on_each type_pod_block block:run-check
  [[ $(on_each member_name) == "$before" ]] || fail 'a member was restarted'
}

# machine2 has no Compose. On machine1, the reader first omits one line after the other.
run_variants() {
  with_two_machines
  on_each with_shipped_file run.yml
  prepare_pod_machines
  type_on 2 block:run-without-compose

  use_machine 1
  runs_alone_after 's/NET_ADMIN, //' CAP_NET_ADMIN
  runs_alone_after /devices:/d /dev/net/tun
  runs_alone_after '/ user: /d' 'start it as root'
  runs_alone_after '\#/etc/hushwire#d' hushwire.toml

  # The image has no /var, and only root may read the shared file.
  type_in 'mv /etc/hushwire/private.key .; chmod 600 /etc/hushwire/hushwire.toml'
  runs_alone_after '\#/var/#d' 'private.key does not exist'
  type_in 'mv private.key /etc/hushwire/'
  counts_members 2

  deploy_own_image_and_script
  type_pod_block block:run-check
  has_clean_log
  saves_and_leaves 'docker compose stop' 'docker stop alertmanager'
}

podman_new_cluster() {
  engine=podman
  with_two_machines
  on_each with_shipped_file run.container
  start_new_pod_cluster
  on_each has_clean_log
  use_machine 1
  upgrades
  survives type_in 'pkill -KILL --exact alertmanager'
  survives_reboot
  on_each type_pod_block block:run-check
  nothing_is_lost

  use_machine 1
  saves_and_leaves 'systemctl stop alertmanager' 'systemctl stop alertmanager'
}

podman_quick_restart() {
  engine=podman
  with_live_members start_old_unit
  prepare_tunnels
  on_each prepare_quadlet
  move_pod_cluster
  imports_silences
  member_stays rotates_key
  pages_on_overlay

  on_each write_old_unit
  roll_back_pod_cluster
}

# Events

# survives COMMAND...: that function replaces this machine's Alertmanager, which must rejoin by itself.
survives() {
  local before
  before=$(member_name)
  between_pages "$@"
  rejoins
  [[ $(member_name) != "$before" ]] || fail "Alertmanager was not restarted by $*"
}

survives_reboot() {
  between_pages power_off
  peer_has_seen_leave
  boot
  rejoins
}

# member_stays COMMAND...: after that function, both members still run, and gossip passes.
member_stays() {
  local before silence=after$SECONDS
  before=$(on_each member_name)
  "$@"
  add_silence "$silence"
  on_each gets_silence "$silence"
  [[ $(on_each member_name) == "$before" ]] || fail "a member was restarted by $*"
  use_machine 1
}

second_container_has_no_tunnel() {
  type_in 'docker compose run --rm alertmanager --help'
  said 'no tunnel starts here'
  has_not_said 'overlay up'
}

# Alertmanager refuses a flag on machine1, and the reader rolls back.
first_member_fails() {
  use_machine 1
  sed -i 's/^    command: --config.file/&-typo/' "$tree$COMPOSE_FILE"
  between_pages type_failing "$(guide_block block:run-restart)"
  pages_catch_up
  on_each restore_old_file
  quick_restart restart_in_order "$(guide_block block:run-restart)"
}

# The export gets another silence in place of one that the members have.
imports_silences() {
  use_machine 1
  sed -i 's/"comment":"earlier"/"comment":"imported"/; s/"id":"......../"id":"00000000/' "$tree$PROJECT/silences.json"
  succeeds "$engine" cp /usr/bin/amtool "$(alertmanager_container):/bin/"
  type_pod_block block:run-import
  on_each gets_silence imported
}

rotates_key() {
  local old new
  type_on 1 block:new-key
  new=$(tail -n 1 "$work/said")
  old=$("$hushwire" pubkey <"$tree/etc/hushwire/private.key")
  roll_out_change "s#\"$old\"#[&, \"$new\"]#"
  use_machine 1
  type_pod_block block:run-activate-key
  roll_out_change "s#\"$old\", ##"
  on_each type_pod_block block:run-check
}

# roll_out_change SCRIPT: edits the shared file with sed, and loads it on each machine.
roll_out_change() {
  sed -i "$1" "$work/hushwire.toml"
  on_each copy_shared_file
  on_each type_pod_block block:run-reload
}

# The container must run the new file, and not keep the mount of the old one.
upgrades() {
  local pid
  install_binary
  survives type_pod_block block:run-upgrade
  pid=$(on "$engine" inspect --format '{{.State.Pid}}' "$(alertmanager_container)")
  on test "/proc/$pid/exe" -ef /usr/local/bin/hushwire || fail 'the container has the old binary'
}

# Checks

# runs_alone_after SCRIPT REASON: with that sed script applied to the shipped file, the trial fails, and Alertmanager still pages.
runs_alone_after() {
  sed "$1" config/pod/run.yml >"$tree$COMPOSE_FILE"
  type_failing "$(guide_block block:run-trial)"
  said "$2"
  type_pod_block block:run-restart
  api /api/v2/status | grep --quiet '"status":"disabled"' || fail "the gossip port is open after $1"
  alert "alone$((++alerts))_"
  type_failing 'docker compose exec alertmanager hushwire doctor'
  said "$2"
  said 'it runs alone, with its gossip port closed'
  has_no_foreign_advice
  type_in 'docker compose logs'
  said "$2"
  has_no_foreign_advice
}

# The second member would page after its peer timeout of 15 s.
test_alert_pages_once() {
  on_each test_alert_arrives
  sleep 20
  [[ $(pages | grep --count HushwireTest) == 1 ]] || fail "the test alert was paged at $(senders HushwireTest)"
}

has_clean_log() {
  type_in "docker logs $(alertmanager_container)"
  said 'Alertmanager joins the overlay'
  has_not_said ERROR cannot 'runs alone'
  has_no_foreign_advice
}

has_no_foreign_advice() {
  has_not_said published :ro attach systemctl sidecar
}

# saves_and_leaves STOP OTHER_STOP: with machine2 stopped too, machine1 can get a silence only from its own storage.
saves_and_leaves() {
  add_silence saved
  type_in "$1"
  peer_has_seen_leave
  (use_machine 2 && type_in "$2")
  type_pod_block block:run-up
  gets_silence saved
}

forgets_machine3() {
  type_in 'docker compose exec alertmanager hushwire status'
  ! grep machine3 "$work/said"
}

# The reader's files

prepare_project() {
  project pod '[+ ]' | try_new_file
}

prepare_own_project() {
  changed_project | sed '/^    ports:$/a \      - 9093:9093' | try_new_file
}

# deploy_without_storage [STEP]: one round of --migrate. The member's storage ends with its container.
deploy_without_storage() {
  changed_project | sed -e 's#--storage.path=/alertmanager#--storage.path=/tmp/data#' -e "s/ run,/&${1:+ --migrate=$1,}/" \
    -e "/^    ports:$/a \      - 9093:9093${1:+\n      - 9094:9094\n      - 9094:9094/udp}" >"$tree$COMPOSE_FILE"
  survives type_pod_block block:run-up
}

start_host_project() {
  start_docker
  printf ' %s\n' services: '  alertmanager:' '    network_mode: host' '    volumes:' | own_project | deploy
}

prepare_host_project() {
  changed_project | sed 's/^    ports:$/    network_mode: host/; /51820/d' |
    try_new_file "$(guide_block block:run-trial | sed 's/compose/& -p trial/')"
}

# Prints the reader's file with the guide's change. That file has a section `volumes` already.
changed_project() {
  guide_block block:run-change | sed '/^-/d; /unless you mount a volume/d; /^+volumes:/,$d' | own_project
  guide_block block:run-change | sed '1,/^+volumes:/d; s/^+//'
}

delete_our_lines() {
  sed -i -e '/user:/d; /cap_add:/d; /devices:/d; s/"51820[^ ]* //g; /hushwire/d' \
    -e '/--storage.path/a \      - --cluster.listen-address=' "$tree$COMPOSE_FILE"
}

deploy_own_image_and_script() {
  build_hushwire_image
  guide_block block:run-own-image >"$tree$PROJECT/Dockerfile"
  type_in 'docker build --tag own - <Dockerfile'
  sed -e 's#image: .*#image: own\n    init: true#; /entrypoint:/,/--storage.path/d; \#/usr/local/bin#d' \
    -e '/ user: /r '<(guide_block block:run-own-entrypoint) config/pod/run.yml | try_new_file
  type_pod_block block:run-restart
}

start_old_unit() {
  with_shipped_file run.container
  write_old_unit
  type_pod_block block:run-up
}

# machine1 has a Quadlet, and machine2 a unit that calls podman.
write_old_unit() {
  local options='--publish 9093:9093 --publish 9094:9094 --publish 9094:9094/udp' flags
  options+=' --volume /etc/alertmanager:/etc/alertmanager:ro --volume alertmanager:/alertmanager'
  flags="$IMAGE_FLAGS $(old_cluster_flags)"
  rm "$tree$QUADLETS/alertmanager.container"
  if ((machine == 1)); then
    printf '%s\n' '[Container]' ContainerName=alertmanager Image=docker.io/prom/alertmanager "PodmanArgs=$options" "Exec=$flags" \
      >"$tree$QUADLETS/alertmanager.container"
  else
    printf '%s\n' '[Service]' Type=oneshot RemainAfterExit=yes 'ExecStop=podman stop -t 30 alertmanager' \
      "ExecStart=podman run --detach --rm --name alertmanager $options prom/alertmanager $flags" >"$tree$UNITS/alertmanager.service"
  fi
}

prepare_quadlet() {
  rm -f "$tree$UNITS/alertmanager.service"
  cp config/pod/run.container "$tree$QUADLETS/alertmanager.container"
  type_pod_block block:quadlet-check
  said 'alertmanager, version'
}
