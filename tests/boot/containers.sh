# Steps for Alertmanager in a container: the launcher, the network driver and Quadlet.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh reads all files; single quotes hold text for the booted machine

readonly IMAGE_FLAGS='--config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager'

docker_and_compose() {
  with_docker
  succeeds docker create --name fragile --volume /usr/bin/hushwire:/hushwire prom/alertmanager
  refuses 'container fragile mounts /usr/bin/hushwire' dpkg --remove hushwire
  succeeds hushwire install-launcher /opt/hushwire
  succeeds sh -ec "$(successor '--network host' "$IMAGE_FLAGS" | sed 's/--volumes-from alertmanager //')"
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

# Docker runs, and has Debian's binary in the layout and with the user of the official image.
start_docker() {
  succeeds systemctl enable --now docker
  install -D "$(command -v busybox)" "$tree/root/stock/bin/sh"
  succeeds sh -ec 'cd /root/stock
    ln -s sh bin/sed
    install -d -m 1777 tmp
    cp --parents --dereference --recursive $(ldd /usr/bin/prometheus-alertmanager | grep -o "/lib[^ ]*") /usr/share/prometheus .
    install -D /usr/bin/prometheus-alertmanager bin/alertmanager
    install -D -m 644 -t etc/alertmanager /etc/prometheus/alertmanager.yml
    install -d -o nobody alertmanager
    tar --create . | docker import --change "ENTRYPOINT [\"/bin/alertmanager\"]" --change "USER 65534" \
      --change "VOLUME /alertmanager" --change "WORKDIR /alertmanager" - prom/alertmanager'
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

# Without the package, the shipped units start the pod at boot. Its images have the package's binary and Debian's
# Alertmanager.
podman_quadlet() {
  local units=$tree/etc/containers/systemd
  with_explicit_flags
  succeeds systemctl disable --now "$DEBIAN"
  succeeds dpkg --purge hushwire
  restore_configuration
  copy_image_files
  mkdir -p "$units" "$tree/etc/alertmanager"
  cp config/pod/podman/*.{pod,container} "$units"
  cp "$work/alertmanager.yml" "$tree/etc/alertmanager/"
  # This host may have the controller for podman's default limit in version 1 of the control groups.
  printf '[containers]\npids_limit = 0\n' >"$tree/etc/containers/containers.conf"
  on sh -ec 'dpkg-deb --extract /root/new.deb /root/package
    mkdir /root/hushwire
    cd /root/package/usr/bin
    cp --parents --dereference hushwire $(ldd hushwire | grep -o "/lib[^ ]*") /root/hushwire
    tar --create --directory /root/hushwire . |
      podman import --quiet --change "ENTRYPOINT [\"/hushwire\"]" --change "CMD [\"up\"]" - localhost/hushwire
    install -D /usr/bin/prometheus-alertmanager /root/image/bin/alertmanager
    tar --create --directory /root/image . |
      podman import --quiet --change "ENTRYPOINT [\"/usr/bin/prometheus-alertmanager\"]" \
        --change "WORKDIR /alertmanager" - docker.io/prom/alertmanager' >/dev/null
  power_off
  boot
  is_whole_within 60
  local before
  before=$(pod_process)
  on systemctl restart hushwire || fail 'hushwire does not restart'
  is_whole_within 30
  [[ $(pod_process) == "$before" ]] || fail 'Alertmanager was restarted'
  renewed pod_process on podman kill hushwire alertmanager-app >/dev/null || fail 'Alertmanager does not come back'
  is_whole_within 30
  no_plaintext
}

pod_process() {
  on podman inspect --format '{{.State.Pid}}' alertmanager-app
}
