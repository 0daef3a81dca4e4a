# Steps for Alertmanager in a container: the launcher, the network driver, and the guide for Compose and podman pods.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh reads all files; single quotes hold text for the booted machine

readonly IMAGE_FLAGS='--config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager'
readonly QUADLETS=/etc/containers/systemd

docker_and_compose() {
  with_docker
  succeeds docker create --name fragile --volume /usr/bin/hushwire:/hushwire prom/alertmanager
  refuses 'container fragile mounts /usr/bin/hushwire' dpkg --remove hushwire
  succeeds hushwire install-launcher /opt/hushwire
  succeeds sh -ec "$(successor '--network host' "$IMAGE_FLAGS" | sed 's/--volumes-from "[^"]*" //')"
  succeeds sh -ec "$(block docker 'swap them' | tail -n 2)"
  is_member
  succeeds docker rm --force alertmanager fragile
  compose_up
}

compose_shutdown() {
  with_compose_member
  shutdown_is_announced
}

compose_faults() {
  with_compose_member
  faults docker-compose -f /root/launcher.yml restart
  becomes_member
}

# The launcher runs Alertmanager alone when the removal begins, and has restarted it before hushwire stops.
removal_during_join() {
  local container
  with_compose_member
  succeeds dpkg --remove hushwire
  said "restarted the container $(on docker ps --format '{{.Names}}'). Its Alertmanager now runs alone"
  listens ''
  container=$(on docker ps --quiet)
  succeeds docker kill --signal STOP "$container"
  reinstall
  install -D /dev/stdin "$tree/root/late/systemctl" <<END
#!/bin/sh
if [ "\$*" = 'stop hushwire*.socket hushwire*.service' ]; then
  docker kill --signal CONT $container
  timeout 60 sh -c 'until ss -Hltn | grep -F 10.99.0.2:9094; do sleep 0.1; done' >/root/late/joined
fi
exec /usr/bin/systemctl "\$@"
END
  succeeds env "PATH=/root/late:$PATH" dpkg --remove hushwire
  succeeds test -s /root/late/joined
  listens ''
  reinstall
  becomes_member
  succeeds docker-compose -f /root/launcher.yml down
}

# The container of config/docker/launcher.yml is a member.
with_compose_member() {
  with_docker
  succeeds hushwire install-launcher /opt/hushwire
  compose_up
}

with_docker() {
  with_strict_tunnel
  start_docker
}

start_docker() {
  succeeds systemctl enable --now docker
  import_stock_image
}

start_podman() {
  # This host may have the controller for podman's default limit in version 1 of the control groups.
  printf '[containers]\npids_limit = 0\n' >"$tree/etc/containers/containers.conf"
  import_stock_image
}

# Debian's binary, in the layout and with the user of the official image.
import_stock_image() {
  install -D "$(command -v busybox)" "$tree/root/stock/bin/sh"
  succeeds sh -ec 'cd /root/stock
    ln -s sh bin/sed
    install -d -m 1777 tmp
    cp --parents --dereference --recursive $(ldd /usr/bin/prometheus-alertmanager | grep -o "/lib[^ ]*") /usr/share/prometheus .
    install -D /usr/bin/prometheus-alertmanager bin/alertmanager
    install -D -m 644 -t etc/alertmanager /etc/prometheus/alertmanager.yml
    install -d -o nobody alertmanager
    tar --create . | "$0" import --change "ENTRYPOINT [\"/bin/alertmanager\"]" --change "USER 65534" \
      --change "VOLUME /alertmanager" --change "WORKDIR /alertmanager" - docker.io/prom/alertmanager' "$engine"
}

compose_up() {
  sed 's/.*- --storage.path.*/&\n      - --cluster.peer-timeout=1s\n      - --cluster.settle-timeout=1s/' \
    config/docker/launcher.yml >"$tree/root/launcher.yml"
  succeeds docker-compose -f /root/launcher.yml up --detach
  is_member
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

# The guide for Compose and podman pods

sidecar_switch() {
  with_live_projects pod
  shrink_without_package 'Now stop the other members'
  on_both move_to_sidecar
  check_sidecars 'Run `doctor`'
  on_both keeps_ports
  nothing_is_lost
  silences_survive_replacing_all "$(block pod 'and at boot')"
}

podman_quadlet() {
  engine=podman
  with_two_machines
  on_both make_images
  killed_quadlet_is_noticed
  on_both start_quadlets
  cluster_is_live
  shrink_without_package 'Stop a Quadlet'
  on_both move_to_pod
  check_sidecars 'In a pod:'
  nothing_is_lost

  on_both tunnel_outlasts_slow_stop
  pod_survives_restarts
  pod_starts_while_sidecar_hangs
}

# shrink_without_package TEXT: steps 1 and 2. The block after this text stops a member.
shrink_without_package() {
  on_both build_hushwire_image
  use_machine 1
  type_in_turn "$(block pod 'Look up' | with_container_name)"
  said '65534 /bin/alertmanager'
  type_in "$(block pod 'create the key')"
  use_machine 2
  type_in "$(block pod 'create that of machine2')"
  on_workstation "$(block pod 'Put both outputs into one file')"
  type_line_by_line "$(block pod 'check the tunnels')"
  type_in_turn "$(block pod 'export the silences')"
  use_machine 2
  stops_with 0 "$1"
}

# stops_with STATUS TEXT
stops_with() {
  type_in_turn "$(block pod "$2" | with_container_name)"
  [[ $(tail -n 1 "$work/said") == "$1" ]] || fail "the exit status is not $1: $(<"$work/said")"
}

move_to_sidecar() {
  change_project pod
  check_moved_member
}

# machine1 changes its own unit, and machine2 takes the shipped one.
move_to_pod() {
  type_in "$(block pod 'Install the launcher' | sed "s#IMAGE#prom/alertmanager#; s#FLAGS#$IMAGE_FLAGS#")"
  said 'alertmanager, version'
  cp config/pod/podman/*.{pod,container} "$tree$QUADLETS"
  ((machine == 2)) || write_quadlet '[+ ]'
  type_in "$(block pod 'Check the units')"
  forget_plaintext
  check_moved_member
}

check_moved_member() {
  type_in "$(block pod '### Check the member')"
  said "alertmanager_cluster_members $machine"
}

# check_sidecars TEXT: step 4. The block after this text runs `doctor`.
check_sidecars() {
  on_both type_in "$(block pod "$1")"
  on_both prometheus_reaches_sidecars
  on_both sidecar_is_healthy
  type_in_turn "$(block pod 'send a test alert')"
  until_true 60 grep HushwireTest "$work/alerts" || fail 'the test alert does not arrive'
}

# The files keep the image's check, at a longer interval.
sidecar_is_healthy() {
  until_true 90 on sh -c "$engine ps --filter name=hushwire | grep -F '(healthy)'" || fail "machine$machine has no healthy sidecar"
  succeeds "$engine" inspect --format '{{.Config.Healthcheck.Interval}}' "$(on "$engine" ps --quiet --filter name=hushwire)"
  said 30s
}

prometheus_reaches_sidecars() {
  local command container
  container=$(on "$engine" ps --quiet --filter name=prometheus)
  command=$(block pod 'which Alertmanagers it uses' | sed "s/docker exec prometheus/$engine exec $container/")
  until_true 90 lists_two_members "$command" || fail "Prometheus on machine$machine: $(<"$work/said")"
}

# write_quadlet MARKS: writes the lines of the guide's diff with these marks, and the reader's own lines.
write_quadlet() {
  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  {
    block pod '**With Quadlet**' | sed -n "s/ + / /; s#FLAGS#$IMAGE_FLAGS $(old_cluster_flags)#; s/^$1//p"
    printf '%s\n' Restart=always '[Install]' WantedBy=multi-user.target '[Container]' Image=docker.io/prom/alertmanager \
      Volume=/etc/alertmanager:/etc/alertmanager:ro Volume=alertmanager:/alertmanager
  } | install -D -m 644 /dev/stdin "$tree$QUADLETS/alertmanager.container"
}

start_quadlets() {
  write_quadlet '[- ]'
  prometheus_files "$tree$PROJECT" "${HOSTS[@]}"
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
  stops_with 137 'Stop a Quadlet'
  succeeds systemctl unmask alertmanager
}

# Alertmanager needs longer to stop than podman allows by default, and than a sidecar lingers by itself.
tunnel_outlasts_slow_stop() {
  local pid
  pid=$(pod_process)
  type_in "kill -STOP $pid; systemctl stop --no-block alertmanager-pod; sleep 12; kill -CONT $pid; systemctl stop alertmanager-pod"
  peer_has_seen_leave
  succeeds systemctl start alertmanager-pod
  on_both counts_members 2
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
  on_both counts_members 2
  before=$(pod_process)
  type_in 'systemctl restart hushwire; podman exec hushwire /hushwire wait --peers 1 --timeout 30'
  [[ $(pod_process) == "$before" ]] || fail 'Alertmanager was restarted'
  renewed pod_process on podman kill hushwire alertmanager-app >/dev/null || fail 'Alertmanager does not come back'
  on_both counts_members 2
}

pod_starts_while_sidecar_hangs() {
  printf '%s\n' 'ExecStartPre=sleep infinity' TimeoutStartSec=infinity >>"$tree$QUADLETS/hushwire.container"
  type_in 'systemctl stop alertmanager-pod; systemctl daemon-reload; systemctl start --no-block alertmanager-pod'
  until_true 60 api /-/ready || fail 'Alertmanager waits for the sidecar'
}

pod_process() {
  on podman inspect --format '{{.State.Pid}}' alertmanager-app
}
