# A live cluster in the reader's Compose projects, and what must survive its move.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Alertmanager's own default for the storage is not that of our recipes.
readonly READER_FLAGS='--config.file=/etc/alertmanager/alertmanager.yml --storage.path=data/'

# Each machine has a Compose project, as the diff of the Docker guide shows it before the change.
with_live_projects() {
  with_two_machines
  on_each make_images
  on_each start_project
  cluster_is_live
  on_each remember_ports
}

start_project() {
  prometheus_files "$tree$PROJECT" alertmanager "${HOSTS[3 - machine]}"
  project '[- ]' >"$tree$COMPOSE_FILE"
  type_in 'docker compose up --detach'
}

# project MARKS: prints a Compose file: the lines of the Docker guide's diff with these marks, and the reader's own lines.
project() {
  local line flags
  flags="$READER_FLAGS $(old_cluster_flags)"
  while IFS= read -r line; do
    echo "$line"
    case $line in
      services:) neighbours ;;
      '  alertmanager:') printf '    %s\n' 'image: prom/alertmanager' "command: $flags" ;;
      '    ports:') printf '      - %s:9093:9093\n' 127.0.0.1 "${HOSTS[machine]}" ;;
      '    volumes:') printf '      - %s\n' ./alertmanager.yml:/etc/alertmanager/alertmanager.yml ${storage:+"$storage"} ;;
    esac
  done < <(guide_block block:docker-live-change | sed -n "s/^$1//p")
  [[ -z ${storage-} ]] || echo 'volumes: {data: {}}'
}

# The receiver has a service name, and passes each request on to this host.
neighbours() {
  cat <<'END'
  prometheus:
    image: neighbour
    restart: always
    command: /bin/prometheus --config.file=/monitoring/prometheus.yml --storage.tsdb.path=/data
    ports: ["127.0.0.1:9090:9090"]
    volumes: [".:/monitoring:ro", "/run/docker.sock:/run/docker.sock"]
  receiver:
    image: neighbour
    restart: always
    command: /bin/busybox nc -ll -p 9099 -e /bin/busybox nc 192.0.2.1 9099
END
}

# Prints the published ports of Alertmanager's API, with their bind addresses.
published_api() {
  on docker port "$(alertmanager_container)" 9093 | sort
}

remember_ports() {
  published_api >"$disk/ports"
  [[ -s $disk/ports ]] || fail 'the API is not published'
}

keeps_ports() {
  published_api | diff "$disk/ports" - || fail "machine$machine publishes other ports"
}

# Prometheus asks Docker once a minute.
prometheus_reaches_members() {
  local command container
  container=$(on "$engine" ps --quiet --filter name=prometheus)
  command=$(guide_block block:prometheus-reaches-members | sed "s/docker exec prometheus/$engine exec $container/")
  until_true 90 lists_two_members "$command" || fail "Prometheus on machine$machine: $(<"$work/said")"
  cat "$work/said"
}

lists_two_members() {
  on sh -c "$1" >"$work/said" 2>&1 && (($(sort --unique "$work/said" | grep --count ^reached) == 2))
}

# silences_survive_replacing_all COMMANDS: both machines get a changed Compose file at the same moment.
silences_survive_replacing_all() {
  local number replacements=()
  succeeds amtool --alertmanager.url=http://127.0.0.1:9093 silence add --author boot --comment unsaved alertname=none
  on_each gets_silence unsaved
  for number in 1 2; do
    use_machine "$number"
    sed -i 's/^    command: --config.file/    labels: [changed]\n&/' "$tree$COMPOSE_FILE"
    type_in "$1" &
    replacements+=($!)
  done
  for number in "${replacements[@]}"; do wait "$number"; done
  on_each counts_members 2
  [[ $(on docker ps --quiet --filter label=changed) ]] || fail 'the container was not replaced'
  on_each gets_silence unsaved
}

# with_live_members FUNCTION [COUNT]: that starts a member which gossips in plaintext. Prometheus runs on this host.
with_live_members() {
  prometheus=192.0.2.1
  with_machines "${2:-2}"
  on_each "$1"
  start_prometheus "${2:-2}"
  cluster_is_live
}

start_own_project() {
  start_docker
  deploy_own_project
}

deploy_own_project() {
  own_compose_file | deploy
}

own_compose_file() {
  printf ' %s\n' services: '  alertmanager:' '    restart: unless-stopped' '    ports: ["9093:9093", "9094:9094", "9094:9094/udp"]' \
    '    volumes:' | own_project
}

# own_project <DIFF: prints a Compose file with the lines of a diff, and the reader's image, flags and volumes.
own_project() {
  sed -e 's/^[+ ]//' \
    -e "/^  alertmanager:$/a \    image: prom/alertmanager\n    command: $IMAGE_FLAGS $(old_cluster_flags)" \
    -e '/^    volumes:$/a \      - /etc/prometheus:/etc/alertmanager:ro\n      - storage:/alertmanager'
  printf '%s\n' volumes: '  storage: {}'
}
