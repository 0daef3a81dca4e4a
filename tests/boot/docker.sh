# Steps for the Docker guide: its switch on two machines, and what happens to such a container afterwards.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh reads all files; single quotes hold text for the booted machine

compose_switch() {
  with_live_projects docker
  shrink_cluster
  on_both move_service
  check_docker_cluster
  warns_only_of_the_container
  nothing_is_lost
  silences_survive_replacing_all "$(block docker '**With Compose**')"
}

# machine1 has a Compose service without `container_name`, and machine2 a container from `docker run`.
docker_switch() {
  with_two_machines
  on_both make_images
  use_machine 1 && start_project docker
  use_machine 2 && start_container
  cluster_is_live
  on_both remember_ports

  shrink_cluster
  use_machine 1 && move_service
  use_machine 2 && move_container
  check_docker_cluster
  warns_only_of_the_container

  on_both reboot_member
  use_machine 1
  type_in 'docker compose stop alertmanager; docker system prune --force; docker compose up --detach'
  on_both counts_members 2
  on_both type_in 'docker system prune --force; hushwire doctor'
  nothing_is_lost
  on_both prometheus_reaches_members
}

# Both machines have the same file and the same gossip, so their CPU times compare the recipe with the quick start.
container_and_service() {
  local before after
  with_two_machines
  on_both install_package
  start_tunnel_of_hosts
  add_strict '[65534, "prometheus"]'
  use_machine 1
  start_docker
  name_container monitoring/alertmanager
  cp config/docker/compose.yml "$tree$PROJECT/docker-compose.yml"
  type_in "$(block docker '**With Compose**')"
  use_machine 2
  type_in "hushwire attach $DEBIAN; systemctl enable --now $DEBIAN"
  on_both counts_members 2
  on_both type_in 'hushwire wait --cluster --timeout 90; hushwire doctor'

  sleep 15
  for _ in {1..5}; do
    mapfile -t before < <(on_both cpu_microseconds)
    sleep 30
    mapfile -t after < <(on_both cpu_microseconds)
    echo "µs of CPU time in 10 s: container $(((after[0] - before[0]) / 3)), service $(((after[1] - before[1]) / 3))"
  done
}

# The control group has all of hushwire's processes, and the threads that have exited.
cpu_microseconds() {
  on sed -n 's/^usage_usec //p' /sys/fs/cgroup/system.slice/hushwire.service/cpu.stat
}

container_lifecycle() {
  local started
  with_named_container
  # The entrypoint of the guide that writes the configuration first.
  { sed '/^    entrypoint:/,/--storage.path/d' config/docker/compose.yml && block docker 'have an entrypoint already'; } |
    deploy
  is_whole_within 60

  started=$(container_process)
  reinstall
  is_whole_within 30
  [[ $(container_process) == "$started" ]] || fail 'an upgrade of hushwire has restarted the container'
  restart docker
  is_whole_within 60

  # After this typo, the boot needs the last good configuration.
  echo alertmanager >"$tree/etc/hushwire/hushwire.netns"
  refuses 'hushwire.netns: "alertmanager" is not a valid namespace' hushwire check
  power_off
  until_true 2 is_peer_alone || fail 'the peer still lists the member after a shutdown'
  boot
  is_whole_within 90
  succeeds docker logs "$(alertmanager_container)"
  ! grep 'runs alone' "$work/said" || fail 'Alertmanager has started alone'
}

# `--mount`, unlike `--volume`, creates no missing directory.
container_without_package() {
  with_named_container
  sed 's#- /var/lib/hushwire:.*#- {type: bind, source: /var/lib/hushwire, target: /var/lib/hushwire}#' config/docker/compose.yml | deploy
  is_whole_within 60
  type_in 'docker compose stop; dpkg --remove hushwire; docker compose start'
  until_true 90 api /-/ready || fail 'Alertmanager does not start without the package'
  alert uninstalled
  reinstall
  is_whole_within 60
}

old_container() {
  with_named_container
  deploy <config/docker/compose.yml
  is_whole_within 60
  old_file | deploy
  is_reported 'Alertmanager is outside the overlay'
  said 'its container lacks the launcher'

  sed 's#/bin/alertmanager#/bin/missing#' config/docker/compose.yml >"$tree$PROJECT/docker-compose.yml"
  refuses 'cannot run /bin/missing: No such file' docker-compose --file "$PROJECT/docker-compose.yml" run --rm -T alertmanager --version
  type_in 'docker compose up --detach'
  doctor_says 'has exited with status 1, and waits for its restart'
}

driver_faults() {
  with_project_directory
  type_in "$(block docker '## The network driver')"
  doctor_says 'Docker has no network of hushwire'
  succeeds docker network create gossip
  doctor_says 'the network gossip has the driver bridge'
  type_in "$(grep '^ *docker network' "$work/said")"
  doctor_says 'no container is on the network gossip'
  succeeds docker run --detach --name broken --restart always --network gossip prom/alertmanager --no-such-flag
  doctor_says 'container broken is restarting, with exit status 1'
  succeeds docker rm --force broken

  old_file | deploy
  is_reported 'if the old container is back'
  said 'port 9094 is open on this host, outside the overlay'

  cp config/docker/network-driver.yml "$tree$PROJECT/docker-compose.yml"
  type_in 'docker network rm gossip; docker compose up --detach'
  is_whole_within 60
  reinstall
  refuses 'needs the network driver' dpkg --remove hushwire
  is_whole_within 30
  type_in "$(block docker '### Leave the driver' | with_container_name | sed 's/gossip/monitoring_&/')"
  name_container monitoring/alertmanager
  deploy <config/docker/compose.yml
  is_whole_within 60
}

rollback_to_0_6() {
  local started package
  with_named_container
  deploy <config/docker/compose.yml
  is_whole_within 60
  started=$(container_process)
  succeeds /var/lib/dpkg/info/hushwire.prerm upgrade 0.6.0-1
  said 'ignores /etc/hushwire/hushwire.netns'
  printf '[interface]\nnetns = "docker:%s"\n' "$(alertmanager_container)" >>"$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  for package in 0.6 new; do
    succeeds dpkg --install "/root/$package.deb"
    ! grep ignores "$work/said" || fail 'the package warns although netns is set'
    is_whole_within 30
  done
  [[ $(container_process) == "$started" ]] || fail 'the container was restarted'
}

container_of_0_6() {
  local by_id by_name
  with_project_directory
  type_in "$(block docker '## The network driver')"
  type_in "$(block docker 'create the network yourself' | head -n 1)"
  by_id=$(
    successor '--restart always --publish 9093:9093' "$IMAGE_FLAGS" | sed 's/--wait=30 //'
    block docker 'create the network yourself' | tail -n 1
    block docker 'swap them'
  )
  by_name=${by_id/--volumes-from \"*\"/--volumes-from alertmanager}
  type_in "docker run --detach --name alertmanager prom/alertmanager $IMAGE_FLAGS"
  succeeds docker exec alertmanager sh -c ': >/alertmanager/marker'

  type_in "$by_name"
  type_in "$(guide_block block:find-self-reference)"
  said '[alertmanager]'
  type_in "$by_id"
  is_whole_within 60
  succeeds timeout 120 systemctl restart docker
  is_whole_within 60

  type_in "$by_name"
  is_whole_within 60
  succeeds systemctl stop docker
  if [[ $(on dockerd --version) == *' 20.10.'* ]]; then
    ! on timeout 20 systemctl start docker || fail 'Docker 20.10 starts, although the guide says that it hangs'
    type_in "$(guide_block block:delete-self-reference)"
  else
    succeeds timeout 120 systemctl start docker
  fi
  is_whole_within 60
  succeeds docker exec alertmanager sh -c 'test -e /alertmanager/marker'
}

# The guide

# Steps 1 to 3.
shrink_cluster() {
  on_both install_package
  start_tunnel_of_hosts
  use_machine 1
  type_in_turn "$(block docker '## 2. Stop the other members' | with_container_name)"
  said '65534 /bin/alertmanager'
  use_machine 2
  type_in_turn "$(block docker 'Now stop the other members' | with_container_name)"
  [[ $(tail -n 1 "$work/said") == 0 ]] || fail "machine2 has not stopped cleanly: $(<"$work/said")"
  add_strict
}

start_tunnel_of_hosts() {
  type_in_turn "$(block docker 'Create a key on each machine')"
  on_workstation "$(block docker 'Put both outputs into one file')"
}

# add_strict [VALUE]
add_strict() {
  local line
  line=$(block docker 'set `strict`' | sed -n "s/65534/${1:-&}/; s/^+//p")
  sed -i "/^\[filter\]/a $line" "$work/hushwire.toml"
  on_workstation "$(block docker 'roll the file out')"
}

with_container_name() {
  sed -E "s/ alertmanager( |$)/ $(alertmanager_container)\1/"
}

# name_container SELECTOR: the beginning of step 4.
name_container() {
  type_in "$(block docker '## 4. Move each member')"
  type_in "$(block docker '### Tell hushwire the container' | sed "s#docker:alertmanager#docker:$1#")"
}

move_service() {
  name_container monitoring/alertmanager
  ((machine == 2)) || type_in_turn "$(block docker 'check that hushwire has found it')"
  change_project docker
  check_member
}

move_container() {
  name_container alertmanager
  replace_container
  check_member
}

check_member() {
  type_in "$(block docker '### Check the member')"
  said "alertmanager_cluster_members $machine"
}

# Step 5.
check_docker_cluster() {
  on_both type_in 'hushwire doctor'
  on_both prometheus_reaches_members
  on_both keeps_ports
  type_in_turn "$(block docker 'send a test alert')"
  until_true 60 grep HushwireTest "$work/alerts" || fail 'the test alert does not arrive'
}

# While the container is stopped, or still the old one, the log has to say so. So does the peer's, after a few seconds.
warns_only_of_the_container() {
  local stopped='WARN detached: |peer="machine2" cause="connections_unanswered"'
  expected_warnings="$stopped|$OPEN_PORT|WARN Alertmanager is outside the overlay" prints_no_warning
}

# Prometheus asks Docker once a minute.
prometheus_reaches_members() {
  local command
  command=$(block docker 'which Alertmanagers it uses' | sed "s/exec prometheus/exec $(on docker ps --quiet --filter name=prometheus)/")
  until_true 90 lists_two_members "$command" || fail "Prometheus on machine$machine: $(<"$work/said")"
  cat "$work/said"
}

lists_two_members() {
  on sh -c "$1" >"$work/said" 2>&1 && (($(sort --unique "$work/said" | grep --count ^reached) == 2))
}

# Afterwards

# The other member must know of the shutdown long before its probes would fail.
reboot_member() {
  local rebooted=$machine
  succeeds hushwire wait --cluster --alert-resend --timeout 300
  power_off
  use_machine $((3 - rebooted))
  until_true 2 has_members 1 || fail "machine$rebooted has not announced its shutdown"
  use_machine "$rebooted"
  boot
  on_both counts_members 2
}

with_project_directory() {
  prometheus=127.0.0.1
  with_docker
  mkdir "$tree$PROJECT"
}

with_named_container() {
  with_project_directory
  name_container monitoring/alertmanager
}

# deploy <COMPOSE_FILE
deploy() {
  cat >"$tree$PROJECT/docker-compose.yml"
  type_in "$(block docker '**With Compose**')"
}

# Prints the Compose file as it was before hushwire.
old_file() {
  sed '/hushwire/d; s#"9093:9093"#&, "9094:9094", "9094:9094/udp"#' config/docker/compose.yml
}

container_process() {
  on docker inspect --format '{{.State.Pid}}' "$(alertmanager_container)"
}

# is_reported WARNING: the log and the status have it. Neither they nor `doctor` advise `attach`.
is_reported() {
  until_true 60 on sh -c "journalctl --unit hushwire | grep 'WARN.*$1'" || fail "the log lacks: $1"
  succeeds hushwire status
  said "$1"
  ! grep --word-regexp attach "$work/said" || fail 'status advises attach'
  doctor_says 'put `hushwire exec` into the Compose file'
}

doctor_says() {
  until_true 60 has_finding "$1" || fail "doctor does not say \"$1\": $(<"$work/said")"
  cat "$work/said"
  ! grep -E 'hushwire attach|retries by itself' "$work/said" || fail 'that advice does not help a container'
}

has_finding() {
  ! on hushwire doctor >"$work/said" 2>&1 && tr -s ' \n' ' ' <"$work/said" | grep --fixed-strings -e "$1"
}
