# Steps that type the Docker guide on two or three machines, while alerts fire.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# The README's quick start, which is the guide's new cluster. The reader is a user with sudo, and the hosts have ufw.
docker_new_cluster() {
  with_docker_hosts
  on_each add_sudo_user
  local uses_sudo=true
  on_each enable_ufw
  create_keys block:init-first-container
  type_on_each block:docker-host-network
  type_on_each block:docker-first-start
  type_on 2 block:docker-check
  type_on 1 block:docker-check
  shows block:docker-checked
  on_each is_healthy block:healthy-summary
  on_each logs_no_warning
  on_each opens_api_to_prometheus_only

  start_prometheus 2
  start_alerts
  on_each restart_between_pages 'docker compose up --detach --force-recreate'
  on_each logs_no_warning
  on_each reboot_member
  type_on_each block:docker-check
  test_alert_arrives
  nothing_is_lost
}

# The quick start, a new alertmanager.yml, and a crash and a reboot after a SIGHUP. Then machine2 is removed, and the cluster
# is undone.
docker_upkeep() {
  with_two_machines
  on_each prepare_docker_host
  create_keys block:init-first-container
  type_on_each block:docker-host-network
  type_on_each block:docker-first-start
  type_on_each block:docker-check
  add_silence earlier

  config_is_refused "sed -i 's/receiver: pager/receiver: typo/' $AM_CONFIG" 'undefined receiver'
  config_is_refused "chmod 600 $AM_CONFIG" 'permission denied'
  on_each replace_receiver
  type_in "sed -i s/night-shift/day-shift/ $AM_CONFIG; docker kill --signal HUP alertmanager"
  until_true 60 has_receiver day-shift || fail 'a SIGHUP does not load the new file'
  restarts_after_sighup_and_crash
  on_each counts_members 2
  type_in 'docker kill --signal HUP alertmanager'
  power_off
  boot
  until_true 90 api /-/ready || fail "no Alertmanager after a SIGHUP and a reboot: $(on docker ps --all)"
  on_each counts_members 2
  type_on_each block:docker-check
  on_each gets_silence earlier
  test_alert_arrives

  type_on 2 block:docker-retire
  use_machine 1
  sed -i --null-data 's/\[\[peer]]\nname = "machine2".*//' "$work/hushwire.toml"
  save_and_type block:reload
  succeeds hushwire status
  has_not_said machine2
  counts_members 1
  use_machine 2
  power_off
  boot
  succeeds docker ps --all
  has_not_said alertmanager
  refuses inactive systemctl is-active hushwire
  succeeds grep earlier /var/lib/docker/volumes/monitoring_alertmanager/_data/silences

  type_on 1 block:docker-retire
}

# The reader's own file mounts alertmanager.yml as a single file. Docker applies the restart policies whenever it starts, as at
# a boot.
host_network_upkeep() {
  with_project_directory
  type_block block:docker-host-network
  single_file <config/docker/compose.yml | deploy
  is_member
  changes_single_file "$AM_CONFIG" restart_and_wait
  returns_after_sighup
}

# `sh -c` starts both containers, and would drop the trial's --version. machine1 has the shell's line in its entrypoint, and
# machine2 in its command.
shell_entrypoints() {
  with_docker_hosts
  on_each start_shell_project
  on_each add_own_silence
  create_keys block:init-first-container
  type_on_each block:docker-attach
  on_each add_launcher_to_shell

  use_machine 1 && deploy_shell
  # The trial cannot see a typo in the shell's line, so the wait for the API must.
  use_machine 2
  sed -i 's/--storage.path/--storage.typo/' "$tree$COMPOSE_FILE"
  type_block block:docker-deploy
  type_failing "$(guide_block block:wait-separate)"
  type_in 'docker compose logs alertmanager'
  said --storage.typo
  sed -i 's/--storage.typo/--storage.path/' "$tree$COMPOSE_FILE"
  deploy_shell

  type_on_each block:docker-check
  on_each gets_silence of-machine1
  on_each gets_silence of-machine2
}

# On machine1, a unit owns the container, kills it, and keeps no storage. machine2 has a Compose service with an anonymous
# volume. Both get the lines that `attach` prints.
docker_live_cluster() {
  local volume
  with_two_machines
  on_each make_images
  use_machine 1 && start_container_unit
  use_machine 2 && start_project
  selectors[machine1]=alertmanager
  cluster_is_live
  on_each remember_ports
  volume=$(storage_volume)
  attach_live_containers

  use_machine 1
  refuses 'run `hushwire attach docker:alertmanager`' hushwire attach alertmanager
  move_container_unit
  # This stands for the rest of the full pause. A member that started now might not list the killed one, and would then take
  # the same turn to page as machine1.
  on_each counts_members 2
  use_machine 2 && move_project_as_printed
  finish_container_migration
  # As the Ansible role asks.
  succeeds sh -c 'cat /etc/hushwire/hushwire.toml | CREDENTIALS_DIRECTORY=/etc/hushwire hushwire check --config /dev/stdin --json \
    --member docker:monitoring/alertmanager'
  said '"configured": true'
  check_docker_cluster
  use_machine 2 && is_healthy block:healthy-summary

  on_each reboot_member
  update_container
  [[ $(storage_volume) == "$volume" ]] || fail 'the container has another volume'
  type_on_each block:docker-check
  stays_encrypted
}

# The guide's own diff, a prune, and the rollback.
compose_live_cluster() {
  local storage=data:/alertmanager
  with_live_projects
  attach_live_containers
  on_each move_project
  finish_container_migration
  check_docker_cluster
  on_each is_healthy block:healthy-summary
  changes_single_file alertmanager.yml restart_and_wait
  silences_survive_replacing_all 'docker compose up --detach'
  type_in 'docker compose stop alertmanager; docker system prune --force; docker compose up --detach'
  type_block block:docker-joined
  refuses 'First deploy the old file on one machine at a time' hushwire detach docker:monitoring/alertmanager
  no_payload

  turn_strict_off
  on_each restore_project
  on_each lists_old_members
  on_each type_in "$(guide_block block:docker-detach | sed 's#docker:#&monitoring/#')"
  on_each keeps_gossip_inside
  on_each counts_members 2
  nothing_is_lost
}

# The members' flags name each other on a port that is not published. Each has a silence of its own, in an anonymous volume.
# Compose owns machine1's container, and a script machine2's.
separate_containers() {
  local options words
  with_docker_hosts
  use_machine 1 && start_separate_project
  use_machine 2 && run_container '' "$(separate_container_flags)"
  on_each add_own_silence

  # The reader takes them for a live cluster at first.
  create_keys block:init-first
  type_on_each block:docker-attach
  refuses 'nothing listens on' hushwire wait --joined --timeout 5
  set_strict 65534
  roll_out block:reload
  type_on_each block:quick-restart-tunnels

  use_machine 1 && add_launcher_to_project
  use_machine 2
  type_block block:export-silences
  read_printed_options
  type_in "$(trial_without_compose)"
  said 'alertmanager, version'
  type_block block:docker-remove-old
  run_container "$options" "$words"
  type_block block:wait-separate
  type_on_each block:docker-check
  on_each gets_silence of-machine1
  on_each gets_silence of-machine2
  start_prometheus 2
  start_alerts
  nothing_is_lost

  use_machine 1 && remove_launcher_from_project
  use_machine 2
  options="--volume $(storage_volume):/alertmanager"
  type_block block:docker-remove-old
  run_container "$options" "$(separate_container_flags)"
  type_on_each block:docker-detach
  doctor_says 'next start: nothing is attached'
  has_not_said 'runs alone' 'no Alertmanager was found'
  on_each counts_members 1
  on_each gets_silence of-machine1
}

# One Alertmanager with the image's flags and an anonymous volume pages through a relay in its own project. It gets a peer, then
# a third machine joins, and both go again.
growing_cluster() {
  local number
  selectors=([machine1]=single [machine2]=single [machine3]=single)
  with_two_machines
  on_each install_package
  on_each make_images
  use_machine 1
  {
    printf '%s\n' services: '  alertmanager:' '    image: prom/alertmanager' '    container_name: single' \
      '    ports: ["9093:9093"]' '    volumes: ["./alertmanager.yml:/etc/alertmanager/alertmanager.yml"]'
    neighbours | sed -n '/^  receiver:/,$p'
  } | deploy
  add_own_silence
  start_prometheus 3
  on_machine1_alone start_alerts

  create_keys block:init-first-container
  use_machine 1 && attach_selected
  type_on 2 block:quick-start-start
  type_on_each block:quick-restart-tunnels
  use_machine 1 && add_launcher_to_project single
  use_machine 2 && start_copied_member
  type_on_each block:docker-check

  add_machine 3
  prepare_machine
  install_package
  make_images
  add_third_machine block:quick-start-start
  start_copied_member
  on_each counts_members 3
  type_on_each block:docker-check
  on_each test_alert_arrives

  for number in 2 3; do type_on "$number" block:docker-retire; done
  use_machine 1 && remove_launcher_from_project
  type_in "$(guide_block block:docker-detach | sed s/docker:alertmanager/docker:single/)"
  gets_silence of-machine1
  on_machine1_alone nothing_is_lost
}

# on_machine1_alone COMMAND...: runs a function while the other machines have no member.
on_machine1_alone() {
  local leaders=([1]="${leaders[1]}")
  "$@"
}

start_copied_member() {
  copy_project 1
  attach_selected
  type_block block:compose-up
  gets_silence of-machine1
}

# A stack that mounts no storage gets the printed lines. Later its volume is deleted, as by `down` and a prune.
pruned_volume() {
  local volume
  with_docker_hosts
  use_machine 1
  printf '%s\n' services: '  alertmanager:' '    image: prom/alertmanager' '    container_name: alertmanager' \
    '    ports: ["9093:9093"]' '  neighbour: {image: prom/alertmanager, container_name: neighbour}' | deploy
  add_own_silence
  volume=$(storage_volume)

  # machine2 has no member yet, so only the volume has the silence.
  create_keys block:init-first-container
  type_on 1 block:docker-attach
  type_on 2 block:docker-host-network
  use_machine 1 && add_launcher_to_project
  type_in 'docker compose down && docker compose up --detach'
  gets_silence of-machine1

  use_machine 2
  type_block block:docker-first-start
  gets_silence of-machine1

  use_machine 1
  type_in "docker compose down && docker volume rm $volume && docker compose up --detach"
  [[ $(on docker inspect --format '{{.State.Running}}' neighbour) == true ]] || fail 'the other service does not run'
  type_block block:docker-check
  gets_silence of-machine1
}

# machine1's container was started with --rm, so its volume ends with it, and only the export has its silence.
removed_volume() {
  local number options words
  with_docker_hosts
  use_machine 1 && run_container --rm "$IMAGE_FLAGS"
  use_machine 2 && run_container '' "$IMAGE_FLAGS"
  on_each add_own_silence
  create_keys block:init-first-container
  type_on_each block:docker-attach

  for number in 1 2; do
    use_machine "$number"
    type_block block:export-silences
    read_printed_options
    if ((number == 1)); then
      type_in 'docker stop -t 30 alertmanager'
      until_true 60 on sh -c '! docker container inspect alertmanager' || fail 'Docker keeps the container'
    else
      type_block block:docker-remove-old
    fi
    run_container "$options" "$words"
    type_block block:wait-separate
  done
  type_on_each block:docker-check
  on_each gets_silence of-machine2

  use_machine 1
  ! keeps_silence of-machine1 || fail 'the volume has stayed after all'
  type_in "docker exec -i alertmanager $(guide_block block:quick-restart-import)"
  on_each gets_silence of-machine1
}

# A container and a service share one file.
container_and_service() {
  with_docker_hosts
  create_keys block:init-first
  sed -i '/^\[filter\]/a strict = [65534, "prometheus"]' "$work/hushwire.toml"
  on_each copy_shared_file
  use_machine 1
  type_block block:docker-attach
  own_network_file | deploy
  use_machine 2
  type_in "systemctl enable --now hushwire; hushwire attach $DEBIAN; systemctl enable --now $DEBIAN"
  on_each counts_members 2
  on_each type_in 'hushwire wait --cluster --timeout 90; hushwire doctor'
}

# For scripts/bench.sh. Both machines have the same file and the same gossip, so their CPU times compare the two recipes.
idle_cpu_time() {
  local before after
  container_and_service
  sleep 15
  for _ in {1..5}; do
    mapfile -t before < <(on_each cpu_microseconds)
    sleep 30
    mapfile -t after < <(on_each cpu_microseconds)
    echo "µs of CPU time in 10 s: container $(((after[0] - before[0]) / 3)), service $(((after[1] - before[1]) / 3))"
  done
}

start_separate_project() {
  printf '%s\n' services: '  alertmanager:' '    image: prom/alertmanager' '    container_name: alertmanager' \
    '    ports: ["9093:9093"]' '    volumes: ["./alertmanager:/etc/alertmanager"]' \
    "    command: $(separate_container_flags)" >"$tree$COMPOSE_FILE"
  type_in "$DEPLOY_MEMBER"
}

start_shell_project() {
  local line='sed s/pager/rendered/ /etc/alertmanager/alertmanager.yml >/tmp/am.yml &&' start
  line+=' exec /bin/alertmanager --config.file=/tmp/am.yml --storage.path=/alertmanager'
  start=("    entrypoint: [sh, -c, '$line']")
  ((machine == 1)) || start=('    entrypoint: [sh, -c]' "    command: ['$line']")
  printf '%s\n' services: '  alertmanager:' '    image: prom/alertmanager' '    container_name: alertmanager' \
    '    ports: ["9093:9093"]' "${start[@]}" | deploy
}

separate_container_flags() {
  echo "$IMAGE_FLAGS --cluster.listen-address=:6783 --cluster.peer=${HOSTS[3 - machine]}:6783"
}

# run_container OPTIONS WORDS: the reader's script.
run_container() {
  type_in "docker run --detach --name alertmanager --publish 9093:9093 \\
    --volume $PROJECT/alertmanager:/etc/alertmanager $1 prom/alertmanager $2"
}

# The guide

restore_project() {
  project '[- ]' >"$tree$COMPOSE_FILE"
  restart_and_wait
}

move_project_as_printed() {
  merge_printed_lines docker:monitoring/alertmanager
  said 'Delete the lines that publish port 9094'
  sed -i '/- 9094:9094/d' "$tree$COMPOSE_FILE"
  restart_and_wait
}

# add_launcher_to_project [CONTAINER]: replaces a running container that has never been in a cluster.
add_launcher_to_project() {
  type_block block:export-silences
  merge_printed_lines "docker:${1:-alertmanager}"
  passes_trial block:docker-script-trial
  restart_separate_member
  gets_silence "of-machine$machine"
}

# Edits the Compose file, and does the trial, which must leave only the old container.
add_launcher_to_shell() {
  local before
  before=$(inspect_member)
  type_block block:export-silences
  # The launcher is not mounted yet, so the trial must fail.
  type_failing "$(guide_block block:docker-script-trial)"
  said 'no such file'
  merge_printed_lines docker:alertmanager
  said 'Your own entrypoint'
  sed -i "s#exec \(/bin/alertmanager [^']*\)#exec /opt/hushwire/hushwire exec --wait=30 -- \1 \"\$\$@\"#" "$tree$COMPOSE_FILE"
  # A trial that starts a second Alertmanager never ends.
  type_in "timeout --signal KILL 90 $(guide_block block:docker-script-trial)"
  said 'alertmanager, version'
  [[ $(inspect_member) == "$before" ]] || fail "the trial has changed the containers: $(on docker ps)"
}

deploy_shell() {
  restart_separate_member
  has_receiver rendered || fail "machine$machine lacks the configuration that its shell renders"
}

# The lines for the storage stay.
remove_launcher_from_project() {
  type_in 'sed -i /hushwire/d compose.override.yml'
  restart_separate_member
}

# Sets $options and $words to what `attach` prints for `docker run`: before the image, and after it.
read_printed_options() {
  type_in 'hushwire attach docker:alertmanager'
  options=$(sed -n '/^Add these options/,/^Replace/s/^    //p' "$work/said")
  words=$(sed -n '/^Replace/,$s/^    //p' "$work/said")
}

move_container_unit() {
  local options words
  read_printed_options
  said 'ends with the container'
  write_container_unit "$options" "$words"
  type_in 'systemctl daemon-reload; systemctl restart alertmanager'
  type_block block:wait-next
}

# Afterwards

# config_is_refused COMMANDS TEXT: they break alertmanager.yml. The guide's commands must say so, and restart nothing.
config_is_refused() {
  local before
  before=$(inspect_member)
  type_in "cp $AM_CONFIG good.yml; $1"
  type_failing "$(guide_block block:run-change-config)"
  said "$2"
  [[ $(inspect_member) == "$before" ]] || fail "the member was restarted after $1"
  type_in "mv good.yml $AM_CONFIG"
}

# `sed -i` replaces the file, as git and Ansible do.
replace_receiver() {
  local before
  before=$(inspect_member)
  type_in "sed -i s/pager/night-shift/ $AM_CONFIG"
  type_block block:run-change-config
  has_receiver night-shift || fail 'the reload has not loaded the new file'
  [[ $(inspect_member) == "$before" ]] || fail 'the member was restarted'
}

# The other machine stands for any host that the firewall does not allow.
opens_api_to_prometheus_only() {
  local request=(curl --silent --fail --max-time 3 "${HOSTS[machine]}:9093/api/v2/silences")
  until_true 30 "${request[@]}" || fail "Prometheus cannot reach machine$machine"
  ! (use_machine $((3 - machine)) && on "${request[@]}") || fail "the API of machine$machine bypasses its firewall"
  succeeds docker network create prometheus
  succeeds docker run --rm --network prometheus --entrypoint /bin/sh prom/alertmanager \
    -c "timeout 5 wget -qO /dev/null http://${HOSTS[machine]}:9093/-/ready"
}

# The other member must know of the shutdown long before its probes would fail, and the boot must log no warning.
reboot_member() {
  local rebooted=$machine
  succeeds hushwire wait --cluster --timeout 120
  power_off
  use_machine $((3 - rebooted))
  until_true 2 has_members 1 || fail "machine$rebooted has not announced its shutdown"
  use_machine "$rebooted"
  boot
  on_each counts_members 2
  use_machine "$rebooted"
  on journalctl --boot --unit hushwire --quiet --output cat >"$work/said"
  said 'overlay up'
  ! grep -E 'WARN|ERROR' "$work/said" >"$work/warnings" || fail "machine$machine has logged at its boot: $(<"$work/warnings")"
}

storage_volume() {
  on docker inspect --format '{{range .Mounts}}{{if eq .Destination "/alertmanager"}}{{.Name}}{{end}}{{end}}' \
    "$(alertmanager_container)" | grep . || fail 'the storage is in no volume'
}

# The reader's machines

with_docker_hosts() {
  with_two_machines
  on_each prepare_docker_host
}

prepare_docker_host() {
  install_package
  start_docker
  save_config
}

# ufw denies by default. The reader adds the rules of the guide, and opens the API to Prometheus on this host.
enable_ufw() {
  succeeds sh -ec "$(guide_block block:ufw-tunnel)"
  succeeds sh -ec "$(guide_block block:ufw-api | sed "s/192.0.2.10/${HOSTS[machine]%.*}.1/")"
  succeeds ufw --force enable
}

# The neighbours are in a Compose project, and Alertmanager joins its network.
start_container_unit() {
  prometheus_files "$tree$PROJECT" alertmanager "${HOSTS[3 - machine]}"
  { echo services: && neighbours; } >"$tree$COMPOSE_FILE"
  write_wait_for_gossip
  write_container_unit '--publish 9094:9094 --publish 9094:9094/udp' "$READER_FLAGS $(old_cluster_flags)"
  type_in 'docker compose up --detach; systemctl enable --now alertmanager'
}

# Alertmanager gossips a page up to 200 ms after sending it. If it is killed in between, the page is repeated, with or without
# hushwire. So the unit's kill waits for the next page, and then for the middle of the gap that follows.
write_wait_for_gossip() {
  install /dev/stdin "$tree/usr/local/bin/wait-for-gossip" <<'END'
#!/bin/sh
sent() { curl --silent --max-time 2 127.0.0.1:9093/metrics | grep ^alertmanager_notification_requests_total; }
before=$(sent) end=$(($(date +%s) + $1))
while [ "$(sent)" = "$before" ] && [ "$(date +%s)" -le "$end" ]; do sleep 0.1; done
sleep 1.5
END
}

# write_container_unit OPTIONS WORDS
write_container_unit() {
  cat >"$tree$UNITS/alertmanager.service" <<END
[Unit]
Requires=docker.service
After=docker.service
[Service]
ExecStartPre=-docker rm --force alertmanager
ExecStart=docker run --rm --name alertmanager --network monitoring_default --publish 127.0.0.1:9093:9093 \\
  --publish ${HOSTS[machine]}:9093:9093 --volume $PROJECT/alertmanager.yml:/etc/alertmanager/alertmanager.yml \\
  $1 prom/alertmanager $2
ExecStop=wait-for-gossip $ALERT_INTERVAL
ExecStop=-docker kill alertmanager
Restart=always
RestartSec=1
[Install]
WantedBy=multi-user.target
END
}

# The control group has all of hushwire's processes, and the threads that have exited.
cpu_microseconds() {
  on sed -n 's/^usage_usec //p' /sys/fs/cgroup/system.slice/hushwire.service/cpu.stat
}
