# Functions for the steps that type a guide on several machines, while Prometheus fires a new alert each 4 s.
#
# Alertmanager has its default timers. Each alert must be paged once, the silences must stay, and no plaintext may follow.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh reads all files; single quotes hold text for the booted machine

readonly HOSTS=([1]=192.0.2.2 [2]=198.51.100.2 [3]=203.0.113.2) PROJECT=/root/monitoring
readonly ALERT_INTERVAL=4 MAX_ALERTS=400
# Alertmanager's own default for the storage is not that of our recipes.
readonly READER_FLAGS='--config.file=/etc/alertmanager/alertmanager.yml --storage.path=data/'
# The true warning for a live cluster, in a procedure that starts hushwire before it turns `strict` on.
readonly OPEN_PORT='gossip port is open outside the overlay'
# The reader's container engine.
engine=docker

compose_migration() {
  local step number
  with_live_projects docker
  on_both install_package
  start_tunnel_of_hosts
  on_both name_container monitoring/alertmanager
  for step in listen advertise last; do
    for number in 1 2; do
      use_machine "$number"
      migrate_project "$step"
      on_both counts_members 2
      use_machine "$number"
      if [[ $step$number == listen1 ]]; then sleep 130; else type_in "$(guide_block block:migration-wait)"; fi
    done
  done
  : >"$work/clear"
  add_strict
  check_docker_cluster
  nothing_is_lost
}

# migrate_project STEP: until the last step, the gossip port stays published.
migrate_project() {
  local entrypoint
  [[ $1 != last ]] || { change_project docker && return; }
  entrypoint=$(guide_block block:migration-entrypoint | sed "s/listen/$1/")
  project docker '[-+ ]' | sed "s#entrypoint: .*/opt/hushwire.*#$entrypoint#" >"$tree$PROJECT/docker-compose.yml"
  type_in "$(block docker '**With Compose**')"
}

# The pages

# block FOLDER TEXT: prints the first code block after this text, with each command on one line. The README is in ".".
block() {
  local page=config/$1/README.md
  [[ $1 != . ]] || page=README.md
  awk -v text="$2" 'inside && /^```/ {exit} inside {print} index($0, text) {found = 1} found && /^```/ {inside = 1}
    END {exit !inside}' "$page" | sed ':join; /\\$/{N; s/\\\n *//; b join}' || fail "$page has no block after: $2"
}

# type_in COMMANDS: runs them on the current machine, and keeps their output.
type_in() {
  local commands
  [[ $1 ]] || fail 'there is nothing to type'
  commands=$(with_addresses <<<"$1" | sed 's/docker compose \(exec\|run\)/& -T/')
  [[ $commands != *'docker compose'* ]] || on docker compose version &>/dev/null || commands=${commands//docker compose/docker-compose}
  commands=${commands//docker /$engine }
  succeeds bash -eo pipefail -c "cd $PROJECT; $commands" </dev/null
  printf 'machine%s# %s\n%s\n' "$machine" "$commands" "$(<"$work/said")" | tee --append "$work/transcript"
}

# type_in_turn BLOCK: runs each command on the machine of its prompt.
type_in_turn() {
  local prompt command
  [[ $1 == *machine[12]'# '* ]] || fail "no line has a prompt: $1"
  while read -r prompt command; do
    [[ $prompt == machine[12]'#' ]] || continue
    use_machine "${prompt//[^12]/}"
    type_in "$command"
  done <<<"$1"
}

type_line_by_line() {
  local command
  while read -r command; do on_both type_in "$command"; done <<<"$1"
}

# on_both COMMAND...: runs a function for each booted machine, of which most steps have two.
on_both() {
  local number
  for number in "${!leaders[@]}"; do
    use_machine "$number"
    "$@"
  done
}

# on_workstation COMMANDS: runs them on this host, with stand-ins for ssh and scp. With $password_delay, each scp
# takes that many seconds, so that the machines start as far apart as a reader's.
# shellcheck disable=SC2317 # the commands call them
on_workstation() {
  [[ $1 ]] || fail 'there is nothing to type'
  (
    ssh() {
      use_machine "${1//[^123]/}"
      on sh -c "cd /root && $(with_addresses <<<"${*:2}")"
    }
    scp() { sleep "${password_delay:-0}" && use_machine "${2//[^123]/}" && cp "$1" "$tree${2#*:}"; }
    cd "$work" || exit
    eval "$1"
  ) 2>&1 | tee --append "$work/transcript"
}

# A container does not know the names in its machine's /etc/hosts.
with_addresses() {
  sed "s/machine1.example.org:/${HOSTS[1]}:/g; s/machine2.example.org:/${HOSTS[2]}:/g; s/prometheus.example.org/$prometheus/"
}

# change_project FOLDER: applies the changes of that page to the reader's file.
change_project() {
  project "$1" '[+ ]' >"$tree$PROJECT/docker-compose.yml"
  case $1 in
    docker) type_in "$(block docker '**With Compose**')" ;;
    pod)
      type_in "$(block pod 'Try the new command')"
      type_in "$(block pod 'and at boot')"
      ;;
  esac
  forget_plaintext
}

replace_container() {
  type_in "$(successor "$(reader_options)" "$READER_FLAGS $(old_cluster_flags)")"
  type_in "$(block docker 'swap them')"
  forget_plaintext
}

# successor OPTIONS FLAGS: prints the page's commands that create the new container.
successor() {
  block docker 'create the successor' | sed "s#OPTIONS#$1#; s#IMAGE#prom/alertmanager#; s#FLAGS#$2#"
}

# The reader's cluster

with_two_machines() {
  with_machines 2
}

# with_machines COUNT: they know each other by name, and have a receiver on this host.
with_machines() {
  local number
  : "${prometheus:=127.0.0.1}"
  rule_files=()
  echo 1 >/proc/sys/net/ipv4/ip_forward
  for ((number = 2; number <= $1; number++)); do add_machine "$number"; done
  on_both prepare_machine
}

prepare_machine() {
  local number
  mkdir "$tree$PROJECT"
  printf '%s\n' 'route: {receiver: pager, group_by: [alertname], group_wait: 1s}' \
    'receivers: [{name: pager, webhook_configs: [{url: "http://192.0.2.1:9099"}]}]' >"$tree/etc/prometheus/alertmanager.yml"
  for number in "${!HOSTS[@]}"; do echo "${HOSTS[number]} machine$number.example.org"; done >>"$tree/etc/hosts"
}

install_package() {
  succeeds dpkg --install /root/new.deb
}

old_cluster_flags() {
  echo "--cluster.advertise-address=${HOSTS[machine]}:9094 --cluster.peer=${HOSTS[3 - machine]}:9094"
}

# with_live_projects FOLDER: each machine has a Compose project, as that page's diff shows it before the change.
with_live_projects() {
  with_two_machines
  on_both make_images
  on_both start_project "$1"
  cluster_is_live
  on_both remember_ports
}

make_images() {
  local program
  "start_$engine"
  sed 's/192.0.2.1/receiver/' "$tree/etc/prometheus/alertmanager.yml" >"$tree$PROJECT/alertmanager.yml"
  install -D -t "$tree/root/neighbour/bin" "$(command -v prometheus)" "$(command -v busybox)"
  for program in grep sed sh wget; do ln -s busybox "$tree/root/neighbour/bin/$program"; done
  # shellcheck disable=SC2046 # a list of files
  cp --parents --dereference $(ldd "$tree"/root/neighbour/bin/* 2>/dev/null | grep -o '/lib[^ ]*' | sort -u) "$tree/root/neighbour"
  succeeds sh -c "tar --create --directory /root/neighbour . | $engine import - neighbour"
}

build_hushwire_image() {
  install -D -t "$tree/root/context" "$hushwire" config/docker/Dockerfile
  touch "$tree/root/context/copyright"
  succeeds env BUILDAH_FORMAT=docker "$engine" build --tag hushwire /root/context
}

start_project() {
  prometheus_files "$tree$PROJECT" alertmanager "${HOSTS[3 - machine]}"
  project "$1" '[- ]' >"$tree$PROJECT/docker-compose.yml"
  succeeds docker-compose --file "$PROJECT/docker-compose.yml" up --detach
}

# The neighbours are in a Compose project, and Alertmanager joins its network.
start_container() {
  prometheus_files "$tree$PROJECT" alertmanager "${HOSTS[3 - machine]}"
  { echo services: && neighbours; } >"$tree$PROJECT/docker-compose.yml"
  succeeds docker-compose --file "$PROJECT/docker-compose.yml" up --detach
  succeeds sh -c "docker run --detach --name alertmanager $(reader_options) --publish 9094:9094 --publish 9094:9094/udp \
    prom/alertmanager $READER_FLAGS $(old_cluster_flags)"
}

reader_options() {
  echo "--network monitoring_default --restart always --publish 127.0.0.1:9093:9093 --publish ${HOSTS[machine]}:9093:9093" \
    "--volume $PROJECT/alertmanager.yml:/etc/alertmanager/alertmanager.yml"
}

# project FOLDER MARKS: prints a Compose file: the lines of that page's diff with these marks, and the reader's own lines.
project() {
  local line flags heading='### Put the launcher' sidecar=config/pod/alertmanager-owns.yml
  [[ $1 != pod ]] || heading='### Compose'
  flags="$READER_FLAGS $(old_cluster_flags)"
  while IFS= read -r line; do
    echo "$line"
    case $line in
      services:)
        neighbours
        [[ $1$2 != 'pod[+ ]' ]] || sed -n '/^  launcher:$/,/^$/p; /^  hushwire:$/,/^$/p' "$sidecar"
        ;;
      '  alertmanager:') printf '    %s\n' 'image: prom/alertmanager' 'restart: always' "command: $flags" ;;
      '    ports:') printf '      - %s:9093:9093\n' 127.0.0.1 "${HOSTS[machine]}" ;;
      '    volumes:') echo '      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml' ;;
      networks:) echo '  default: {}' ;;
    esac
  done < <(block "$1" "$heading" | sed -n "s/^$2//p")
  [[ $1$2 != 'pod[+ ]' ]] || echo 'volumes: {launcher: {}, hushwire: {}}'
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

# prometheus_files DIRECTORY HOST HOST...: Prometheus sends to all hosts, and resends at its default interval.
# It discovers the host `alertmanager` through Docker.
prometheus_files() {
  local first="{static_configs: [{targets: ['$2:9093']}]}"
  [[ $2 != alertmanager ]] || first="{
    docker_sd_configs: [{host: 'unix:///run/docker.sock', filters: [{name: name, values: [alertmanager]}]}],
    relabel_configs: [{source_labels: [__meta_docker_port_private], regex: 9093, action: keep}]}"
  cat >"$1/prometheus.yml" <<END
global: {evaluation_interval: 4s}
alerting: {alertmanagers: [$first, {static_configs: [{targets: [$(printf '"%s:9093",' "${@:3}")]}]}]}
rule_files: [rules.yml]
END
  echo 'groups: []' >"$1/rules.yml"
  rule_files+=("$1/rules.yml")
}

# Waits for the plaintext cluster, adds a silence, and starts the alerts.
cluster_is_live() {
  local number file
  on_both counts_members "${#leaders[@]}"
  on_both until_true 60 is_settled
  succeeds amtool --alertmanager.url=http://127.0.0.1:9093 silence add --author boot --comment earlier alertname=none
  on_both gets_silence earlier
  first_alert=$((EPOCHSECONDS + 5))
  for file in "${rule_files[@]}"; do
    {
      echo 'groups: [{name: test, rules: ['
      for ((number = 0; number < MAX_ALERTS; number++)); do
        echo "{alert: fired$number, expr: vector(time()) > $((first_alert + number * ALERT_INTERVAL))},"
      done
      echo ']}]'
    } >"$file"
  done
  # This PID namespace has only the processes of this step.
  # shellcheck disable=SC2046 # a list of process ids
  kill -HUP $(pidof prometheus)
  until_true 90 grep --word-regexp fired1 "$work/alerts" || fail 'the plaintext cluster does not page'
  [[ -s $work/clear ]] || fail 'the capture does not see the plaintext cluster'
}

# The checks

api() {
  on curl --silent --fail --max-time 5 "127.0.0.1:9093$1"
}

is_settled() {
  api /api/v2/status | grep '"status":"ready"'
}

has_members() {
  api /metrics | grep --line-regexp "alertmanager_cluster_members $1"
}

counts_members() {
  until_true 90 has_members "$1" || fail "machine$machine does not count $1 members"
}

keeps_silence() {
  api /api/v2/silences | grep "\"comment\":\"$1\""
}

gets_silence() {
  until_true 60 keeps_silence "$1" || fail "machine$machine lacks the silence \"$1\""
}

alertmanager_container() {
  on "$engine" ps --filter name=alertmanager --format '{{.Names}}'
}

# Prints the published ports of Alertmanager's API, with their bind addresses.
published_api() {
  on docker port "$(alertmanager_container)" 9093 | sort
}

remember_ports() {
  published_api >"$disk/ports"
  [[ -s $disk/ports ]] || fail 'the API is not published'
}

# Once machine1 has restarted, no packet at all may use the gossip port.
forget_plaintext() {
  ((machine == 2)) || : >"$work/clear"
}

keeps_ports() {
  published_api | diff "$disk/ports" - || fail "machine$machine publishes other ports"
}

# After a rolling restart, a member counts the old addresses of the others as failed for five minutes, as the guide says.
prints_no_warning() {
  sed '/! it counts .* as failed/d' "$work/transcript" >"$work/printed"
  ! grep -A 3 -E '^ *(✗|!) |[Ww]arning|WARN' "$work/printed" >"$work/said" || fail "a warning: $(<"$work/said")"
  on_both logs_no_warning
}

logs_no_warning() {
  on journalctl --unit hushwire --quiet --output cat >"$work/said"
  [[ -z ${expected_warnings-} ]] || sed -Ei "/$expected_warnings/d" "$work/said"
  ! grep -E 'WARN|ERROR' "$work/said" >"$work/warnings" || fail "machine$machine has logged: $(<"$work/warnings")"
}

# Waits for all alerts up to now. A restarted member could repeat them after Prometheus's next resend, and the peer timeout.
nothing_is_lost() {
  local last=$(((EPOCHSECONDS - first_alert) / ALERT_INTERVAL)) twice
  ((last < MAX_ALERTS)) || fail 'the alerts have ended too early'
  until_true 150 are_paged "$last" || fail "not paged: $(unpaged "$last" | xargs)"
  sleep 75
  twice=$(pages | uniq --repeated | xargs)
  [[ -z $twice ]] || fail "paged twice: $twice"
  on_both gets_silence earlier
  "$expects_plaintext" || no_plaintext
  echo "each of $(pages | wc -l) alerts was paged once"
}

pages() {
  grep --only-matching '"groupLabels":{"alertname":"[^"]*' "$work/alerts" | cut -d '"' -f 6 | sort
}

unpaged() {
  seq --format 'fired%.0f' 0 "$1" | sort | comm -23 - <(pages)
}

are_paged() {
  [[ -z $(unpaged "$1") ]]
}

# silences_survive_replacing_all COMMANDS: both machines get a changed Compose file at the same moment.
silences_survive_replacing_all() {
  local number replacements=()
  succeeds amtool --alertmanager.url=http://127.0.0.1:9093 silence add --author boot --comment unsaved alertname=none
  on_both gets_silence unsaved
  for number in 1 2; do
    use_machine "$number"
    sed -i 's/^    command: --config.file/    labels: [changed]\n&/' "$tree$PROJECT/docker-compose.yml"
    type_in "$1" &
    replacements+=($!)
  done
  for number in "${replacements[@]}"; do wait "$number"; done
  on_both counts_members 2
  [[ $(on docker ps --quiet --filter label=changed) ]] || fail 'the container was not replaced'
  on_both gets_silence unsaved
}
