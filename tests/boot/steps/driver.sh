# Steps for hushwire as Docker's network driver.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

driver_faults() {
  with_project_directory
  type_in "$(guide_block block:driver-enable)"
  changes_nothing refuses 'see "Leave the driver"' hushwire attach docker:alertmanager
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

  succeeds docker network rm gossip
  deploy <config/docker/network-driver.yml
  is_whole_within 60
  returns_after_sighup
  succeeds hushwire wait --joined
  reinstall
  refuses 'needs the network driver' dpkg --remove hushwire
  is_whole_within 30
  type_in 'docker compose stop alertmanager'
  type_in "$(guide_block block:driver-leave | sed 's/gossip/monitoring_&/')"
  sed -i '/^networks:/,$d; /^    networks:/d; s/exec, /&--wait=30, /' "$tree$COMPOSE_FILE"
  type_in "$(guide_block block:docker-deploy)"
  is_whole_within 60
}

docker_driver() {
  local run=(docker run --detach --restart always --network gossip --name alertmanager alertmanager)
  with_package_flags
  succeeds systemctl stop "$DEBIAN" hushwire
  succeeds hushwire firewall --remove
  on sh -ec 'install -D -m 644 -t /etc/systemd/system/hushwire.service.d \
    /usr/share/doc/hushwire/examples/hushwire.service.d/docker-plugin.conf
    systemctl enable --quiet hushwire-docker.socket
    systemctl daemon-reload
    systemctl restart hushwire'
  on systemctl start docker || fail 'hushwire or Docker does not start'
  copy_image_files
  succeeds sh -c 'tar --create --directory /root/image . |
    docker import --change "ENTRYPOINT [\"/usr/bin/prometheus-alertmanager\"]" - alertmanager'
  on docker network create --driver hushwire --ipam-driver hushwire gossip >/dev/null || fail 'no network'
  # shellcheck disable=SC2046
  on "${run[@]}" --config.file=/etc/prometheus/alertmanager.yml --storage.path=/data \
    $(on hushwire alertmanager-flags) >/dev/null || fail 'no container'
  container_is_whole
  crashes
  on systemctl restart docker || fail 'Docker does not restart'
  container_is_whole
  on systemctl stop --quiet docker.socket docker hushwire
  on systemctl start hushwire docker || fail 'hushwire or Docker does not start again'
  container_is_whole
  container_without_hushwire
  at=1
  on docker rm --force alertmanager >/dev/null
  on docker network rm gossip >/dev/null || fail 'Docker keeps the network'
  on systemctl disable --now --quiet hushwire-docker.socket
  on systemctl stop docker.socket docker containerd
  on rm -r /etc/systemd/system/hushwire.service.d
  purge
}

driver_quick_restart() {
  with_live_members start_own_project
  on_each install_package
  create_keys block:init-first
  type_on_each block:driver-enable
  on_each waits_for_peer
  refuses 'interface' hushwire wait --tunnels --timeout 1
  type_on_each block:export-silences
  on_each prepare_driver_project
  quick_restart restart_members block:quick-restart-containers
  reset_capture
  type_on_each block:docker-check
  no_plaintext
  add_strict
  type_on_each block:docker-check
  on_each is_healthy block:driver-summary
  nothing_is_lost

  add_silence moved
  on_each gets_silence moved
  remove_strict
  type_on_each block:export-silences
  on_each type_in 'cp compose.old compose.yml'
  quick_restart restart_members block:quick-restart-containers
  type_in "$(guide_block block:quick-restart-members)"
  said "${HOSTS[1]}:9094"
  on_each type_in "$(guide_block block:driver-remove | sed s/PROJECT/monitoring/)"
  on_each gets_silence moved
  nothing_is_lost
}

# Docker tries no container again that could not start.
container_without_hushwire() {
  on systemctl stop --quiet hushwire
  kill_process "$(on docker inspect --format '{{.State.Pid}}' alertmanager)"
  container_is_whole
  on systemctl stop --quiet hushwire
  # systemd counts the starts of Docker.
  on systemctl reset-failed docker
  on systemctl restart docker || fail 'Docker does not restart without hushwire'
  container_is_whole
  # Without its key, hushwire does not know its address.
  on mv /etc/hushwire/private.key /root/
  on systemctl stop --quiet hushwire
  if on docker restart alertmanager 2>"$work/refused"; then fail 'a container started without an address'; fi
  grep -q 'it cannot start: ' "$work/refused" || fail "Docker: $(cat "$work/refused")"
  on mv /root/private.key /etc/hushwire/
  container_is_whole
}

container_is_whole() {
  until_true 30 on docker exec alertmanager /usr/bin/prometheus-alertmanager --version || fail 'the container does not run'
  at=$(on docker inspect --format '{{.State.Pid}}' alertmanager)
  is_whole_within 30
}

# Copies Debian's Alertmanager, with its libraries and files, to /root/image.
copy_image_files() {
  on sh -ec 'program=/usr/bin/prometheus-alertmanager
    mkdir /root/image
    cp --parents --dereference --recursive $program $(ldd $program | grep -o "/lib[^ ]*") /etc/prometheus \
      /usr/share/prometheus /root/image'
}

waits_for_peer() {
  until_true 60 shows_peer_up || fail "the tunnel is not up: $(<"$work/said")"
  cat "$work/said"
}

shows_peer_up() {
  type_in "$(guide_block block:driver-tunnels)"
  grep -E "^machine$((3 - machine)) .* up$" "$work/said"
}

prepare_driver_project() {
  type_in 'cp compose.yml compose.old'
  guide_block block:driver-change | own_project |
    sed '/^  alertmanager:$/a \    restart: always\n    ports: ["9093:9093"]' >"$tree$COMPOSE_FILE"
  type_in "$(guide_block block:quick-restart-trial)"
  said 'alertmanager, version'
}
