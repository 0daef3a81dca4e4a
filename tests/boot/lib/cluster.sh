# Boots several machines, and checks their members and silences.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly HOSTS=([1]=192.0.2.2 [2]=198.51.100.2 [3]=203.0.113.2) PROJECT=/root/monitoring
readonly COMPOSE_FILE=$PROJECT/compose.yml

# on_each COMMAND...: runs a function for each booted machine.
on_each() {
  local number
  for number in "${!leaders[@]}"; do
    use_machine "$number"
    "$@"
  done
}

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
  on_each prepare_machine
}

prepare_machine() {
  local number
  mkdir "$tree$PROJECT"
  printf '%s\n' 'route: {receiver: pager, group_by: [alertname], group_wait: 1s}' \
    'receivers: [{name: pager, webhook_configs: [{url: "http://192.0.2.1:9099"}]}]' >"$tree/etc/prometheus/alertmanager.yml"
  for number in "${!HOSTS[@]}"; do echo "${HOSTS[number]} machine$number.example.org"; done >>"$tree/etc/hosts"
}

old_cluster_flags() {
  echo "--cluster.advertise-address=${HOSTS[machine]}:9094 --cluster.peer=${HOSTS[machine == 1 ? 2 : 1]}:9094"
}

# create_certificate NAMES
create_certificate() {
  local files='cert_file: /etc/prometheus/cert, key_file: /etc/prometheus/key'
  mkdir "$work/tls"
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=gossip -keyout "$work/tls/key" -out "$work/tls/cert" \
    -addext "subjectAltName=$1" 2>/dev/null
  echo "{tls_server_config: {$files}, tls_client_config: {$files, ca_file: /etc/prometheus/cert}}" >"$work/tls/tls.yml"
}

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

add_silence() {
  succeeds amtool --alertmanager.url=http://127.0.0.1:9093 silence add --author boot --comment "$1" "alertname=$1"
}

add_own_silence() {
  counts_members 1
  add_silence "of-machine$machine"
}

# scripts/boot.sh provides it for the steps whose names end in _with_label or _with_names.
use_newer_alertmanager() {
  cp "$run/newer-alertmanager" "$tree/usr/bin/prometheus-alertmanager"
}
