# Starts Docker or podman with the images, and deploys and inspects containers.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly IMAGE_FLAGS='--config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager'
# The reader's container engine.
engine=docker
# An Alertmanager that the peer cannot join.
readonly ALONE="$IMAGE_FLAGS --cluster.listen-address="
# Where the shipped Compose files expect Alertmanager's configuration, relative to the project.
readonly AM_CONFIG=alertmanager/alertmanager.yml
# The reader's own command, from before hushwire.
readonly DEPLOY_MEMBER='docker compose up --detach --no-deps alertmanager'

start_docker() {
  succeeds systemctl enable --now docker
  import_stock_image
}

start_podman() {
  # This host may have the controller for podman's default limit in version 1 of the control groups.
  printf '[containers]\npids_limit = 0\n' >"$tree/etc/containers/containers.conf"
  import_stock_image
}

# Debian's binary, in the layout and with the user of the official image. With $has_accounts, it also has its user names.
import_stock_image() {
  local user=65534
  if "${has_accounts:-false}"; then
    user=nobody
    printf '%s\n' root:x:0:0::/root: nobody:x:65534:65534::/home: | install -D -m 644 /dev/stdin "$tree/root/stock/etc/passwd"
    printf '%s\n' root:x:0: wheel:x:10:root nobody:x:65534: >"$tree/root/stock/etc/group"
  fi
  install -D "$(command -v busybox)" "$tree/root/stock/bin/sh"
  install "$tree/usr/bin/amtool" "$tree/root/stock/bin/"
  succeeds sh -ec 'cd /root/stock
    ln -s sh bin/sed
    ln -s sh bin/sleep
    install -d -m 1777 tmp
    cp --parents --dereference --recursive $(ldd /usr/bin/prometheus-alertmanager | grep -o "/lib[^ ]*") /usr/share/prometheus .
    install -D /usr/bin/prometheus-alertmanager bin/alertmanager
    install -D -m 644 -t etc/alertmanager /etc/prometheus/alertmanager.yml
    install -d -o nobody alertmanager
    tar --create . | "$0" import --change "ENTRYPOINT [\"/bin/alertmanager\"]" --change "USER $2" \
      --change "CMD $1" --change "VOLUME /alertmanager" --change "WORKDIR /alertmanager" - docker.io/prom/alertmanager' \
    "$engine" "[\"${IMAGE_FLAGS/ /\", \"}\"]" "$user"
}

make_images() {
  local program
  "start_$engine"
  sed 's/192.0.2.1/receiver/' "$tree/etc/prometheus/alertmanager.yml" >"$tree$PROJECT/alertmanager.yml"
  install -D -t "$tree/root/neighbour/bin" "$(command -v prometheus)" "$(command -v busybox)"
  for program in grep sed sh timeout wget; do ln -s busybox "$tree/root/neighbour/bin/$program"; done
  # shellcheck disable=SC2046 # a list of files
  cp --parents --dereference $(ldd "$tree"/root/neighbour/bin/* 2>/dev/null | grep -o '/lib[^ ]*' | sort -u) "$tree/root/neighbour"
  succeeds sh -c "tar --create --directory /root/neighbour . | $engine import - neighbour"
}

# deploy <COMPOSE_FILE
deploy() {
  cat >"$tree$COMPOSE_FILE"
  type_in 'docker compose up --detach'
}

# Saves the machine's alertmanager.yml where the shipped Compose files mount it.
save_config() {
  type_block block:config-directory
  install -m 644 "$tree/etc/prometheus/alertmanager.yml" "$tree$PROJECT/$AM_CONFIG"
}

# Prints the shipped Compose file, changed for a container with its own network.
own_network_file() {
  local change
  change=$(guide_block block:docker-own-network)
  sed -n 's/^+//p' <<<"$change" >"$work/own-network"
  sed "/^    network_mode:/r $work/own-network" config/docker/compose.yml |
    grep --invert-match --line-regexp --fixed-strings --regexp "$(sed -n 's/^-//p' <<<"$change")" | grep --invert-match '^ *#'
}

# single_file <COMPOSE_FILE: prints it with alertmanager.yml mounted as a single file, as many readers have it.
single_file() {
  sed "s#- ./alertmanager:/etc/alertmanager#- ./$AM_CONFIG:/etc/$AM_CONFIG#"
}

# Prints the Compose file as it was before hushwire.
old_file() {
  own_network_file | sed '/hushwire/d; s#"9093:9093"#&, "9094:9094", "9094:9094/udp"#'
}

# container_process [NAME]
container_process() {
  on "$engine" inspect --format '{{.State.Pid}}' "${1:-alertmanager}"
}

alertmanager_container() {
  on "$engine" ps --filter name=alertmanager --format '{{.Names}}'
}

inspect_member() {
  on docker inspect --format '{{.Id}} {{.State.StartedAt}} {{json .Config}} {{json .HostConfig}}' "$(alertmanager_container)"
}

# hushwire has left, and only the small table that drops gossip to the overlay stays beside the member.
keeps_gossip_inside() {
  local address inside=(nsenter --target "$(container_process "$(alertmanager_container)")" --net)
  for address in 10.99.0.{1,2}; do
    refuses 'Operation not permitted' "${inside[@]}" bash -c "echo >/dev/udp/$address/9094"
  done
  succeeds "${inside[@]}" nft list table inet hushwire_hush0
  has_not_said 'hook input' 'hook output'
}

# Docker records any signal from `docker kill` as a manual stop. It must still restart Alertmanager after a crash.
restarts_after_sighup_and_crash() {
  local container before
  container=$(alertmanager_container)
  before=$(container_process "$container")
  succeeds docker kill --signal HUP "$container"
  succeeds pkill -KILL --exact alertmanager
  until_true 60 has_restarted "$container" "$before" || fail "no Alertmanager after a SIGHUP and a crash: $(on docker ps --all)"
}

# has_restarted CONTAINER OLD_PID
has_restarted() {
  [[ $(container_process "$1") != "$2" ]] && api /-/ready
}

# After a SIGHUP, the member must return from a crash and start with Docker, and join its peer.
returns_after_sighup() {
  restarts_after_sighup_and_crash
  is_whole_within 90
  succeeds docker kill --signal HUP "$(alertmanager_container)"
  restart docker
  until_true 90 api /-/ready || fail "no Alertmanager after a SIGHUP and a restart of Docker: $(on docker ps --all)"
  is_whole_within 60
}

# Deletes the member's container, and creates it again from Docker's report, as Watchtower does.
update_container() {
  type_in "name=$(alertmanager_container)"'
    config=$(docker inspect --format "{{json .Config}}" $name)
    host=$(docker inspect --format "{{json .HostConfig}}" $name)
    docker stop $name
    docker rm $name
    curl -sS --fail-with-body --unix-socket /run/docker.sock -H Content-Type:application/json \
      -d "${config%\}}, \"HostConfig\": $host}" "localhost/containers/create?name=$name"
    docker start $name'
}

# copy_project NUMBER: "Copy a member". This machine gets that machine's project.
copy_project() {
  cp --archive "$work/machine$1/tree$PROJECT/." "$tree$PROJECT"
}
