# Functions for the steps that type a guide on several machines, while Prometheus fires a new alert each 4 s.
#
# Alertmanager has its default timers. Each alert must be paged once, the silences must stay, and no plaintext may follow.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh reads all files; single quotes hold text for the booted machine

readonly HOSTS=([1]=192.0.2.2 [2]=198.51.100.2 [3]=203.0.113.2) PROJECT=/root/monitoring
readonly ALERT_INTERVAL=4 MAX_ALERTS=400
# The true warning for a live cluster, in a procedure that starts hushwire before it turns `strict` on.
readonly OPEN_PORT='gossip port is open outside the overlay'

# The pages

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

# start_prometheus COUNT: one on this host sends to that many machines.
start_prometheus() {
  prometheus_files "$work" "${HOSTS[@]:1:$1}"
  prometheus --config.file="$work/prometheus.yml" --storage.tsdb.path="$work/tsdb" >"$work/prometheus.log" 2>&1 &
  until_true 60 curl --silent --fail 127.0.0.1:9090/-/ready || fail "Prometheus does not start: $(<"$work/prometheus.log")"
}

cluster_is_live() {
  start_alerts
  [[ -s $work/clear ]] || fail 'the capture does not see the plaintext cluster'
}

# Waits for the cluster, adds a silence, and starts the alerts.
start_alerts() {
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
  until_true 90 grep --word-regexp fired1 "$work/alerts" || fail 'the cluster does not page'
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
  until_true 90 has_members "$1" ||
    fail "machine$machine does not count $1 members: $(api /api/v2/status | grep --only-matching '"peers":[^]]*')"
}

keeps_silence() {
  api /api/v2/silences | grep "\"comment\":\"$1\""
}

gets_silence() {
  until_true 60 keeps_silence "$1" || fail "machine$machine lacks the silence \"$1\""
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
