# The steps of config/pod that `hushwire run` and the sidecar share.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly QUADLETS=/etc/containers/systemd

# pod_block NAME: prints a block for the reader's setup. It applies the guide's rule for $has_sidecar, and its table for podman.
pod_block() {
  local rules=
  ! "${has_sidecar:-false}" || rules='s#exec alertmanager hushwire#exec hushwire /hushwire#;'
  [[ $engine == docker ]] ||
    rules+=$(awk -F '`' '/<!-- row:podman -->/ { print "s/" $2 "/" $4 "/" }' config/pod/README.md | sed 's/&/\\&/g')
  guide_block "$1" | sed "$rules"
}

type_pod_block() {
  type_in "$(pod_block "$1")"
}

# "Before you begin", on all machines.
prepare_pod_machines() {
  on_each install_binary
  on_each reserve_port
  create_shared_file "$(init_without_dns block:run-init-first)" "$(init_without_dns block:run-init-other)"
}

# A download loses the file's mode.
install_binary() {
  install -m 600 "$hushwire" "$tree$PROJECT/hushwire.$(uname -m)"
  type_pod_block block:run-install
}

reserve_port() {
  succeeds sh -ec "$(guide_block block:run-reserve-port)"
  # One of the test's earlier requests may still hold it, in TIME_WAIT.
  until_true 90 on sh -c '! ss -Htan "sport = :51820" | grep .' || fail 'port 51820 stays in use'
}

# init_without_dns BLOCK: gives `init` an address and a name, because only /etc/hosts knows these machines.
init_without_dns() {
  guide_block "$1" | sed "s/machine1.example.org/${HOSTS[1]} --name machine1/; s/machine2.example.org/${HOSTS[2]} --name machine2/"
}

# with_shipped_file FILE: starts the engine, and saves a Compose file or a Quadlet of config/pod, with Alertmanager's configuration.
with_shipped_file() {
  "start_$engine"
  cp "$tree/etc/prometheus/alertmanager.yml" "$tree$PROJECT/"
  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  case $1 in
    *.yml) cp "config/pod/$1" "$tree$COMPOSE_FILE" ;;
    *) install -D -m 644 "config/pod/$1" "$tree$QUADLETS/alertmanager.container" ;;
  esac
}

# build_hushwire_image [BINARY]
build_hushwire_image() {
  install -D -t "$tree/root/context" "${1:-$hushwire}" config/docker/Dockerfile
  touch "$tree/root/context/copyright"
  succeeds env BUILDAH_FORMAT=docker "$engine" build --tag hushwire /root/context
}

# "A new cluster". Alerts fire from then on.
start_new_pod_cluster() {
  prepare_pod_machines
  on_each type_pod_block block:run-up
  on_each type_pod_block block:run-check
  start_prometheus 2
  start_alerts
}

# "A live cluster", up to step 1.
prepare_tunnels() {
  prepare_pod_machines
  on_each type_pod_block block:run-tunnel-start
  on_each type_pod_block block:run-tunnel-check
  on_each type_pod_block block:run-tunnel-remove
}

# try_new_file [COMMANDS] <COMPOSE_FILE: step 2. The commands replace the trial.
try_new_file() {
  [[ -e $disk/old.yml ]] || cp "$tree$COMPOSE_FILE" "$disk/old.yml"
  cat >"$tree$COMPOSE_FILE"
  type_in "${1:-$(guide_block block:run-trial)}"
  said 'alertmanager, version'
}

# Steps 3 to 5. After the restart, no packet at all may use the gossip port.
move_pod_cluster() {
  type_on_each block:export-silences
  quick_restart restart_in_order "$(pod_block block:run-restart)"
  reset_capture
  on_each type_pod_block block:run-check
  on_each gets_silence earlier
}

# It keeps the line for an anonymous volume.
restore_old_file() {
  grep -e '- /alertmanager ' "$tree$COMPOSE_FILE" >"$disk/kept" || true
  sed "/^    volumes:$/r $disk/kept" "$disk/old.yml" >"$tree$COMPOSE_FILE"
}

# roll_back_pod_cluster [LINE]: steps 2 to 4 of the rollback, and the count of all pages. The line precedes each restart.
roll_back_pod_cluster() {
  expects_plaintext=true
  type_on_each block:export-silences
  quick_restart restart_in_order "${1-} $(pod_block block:run-restart)"
  on_each lists_old_members
  on_each has_no_hushwire
  nothing_is_lost
}

# The moved members page what was due during their restart, and some newer alerts.
pages_on_overlay() {
  sleep $((5 * ALERT_INTERVAL))
  pages_catch_up
  no_plaintext
}

pages_catch_up() {
  local last
  last=$(newest_alert)
  until_true 150 are_paged "$last" || fail "not paged: $(unpaged "$last" | xargs)"
}

has_no_hushwire() {
  succeeds sh -ec "$engine ps --all --no-trunc; nft list tables"
  ! grep hushwire "$work/said" || fail "hushwire stays on machine$machine: $(<"$work/said")"
}

# Alertmanager takes a new name at each start.
member_name() {
  api /api/v2/status | grep --only-matching --perl-regexp '"cluster":\{"name":"\K\w+' || fail "machine$machine has no member"
}

peer_has_seen_leave() {
  use_machine $((3 - machine))
  until_true 2 has_members 1 || fail "machine$machine still lists the stopped member"
  use_machine $((3 - machine))
}

# Waits until this machine's restarted member has settled in the cluster, and its predecessor is gone.
rejoins() {
  local current=$machine began=$SECONDS
  on_each counts_members 2
  use_machine "$current"
  echo "machine$machine has rejoined after $((SECONDS - began)) s"
  until_true 60 is_settled || fail "machine$machine does not settle"
  pages_catch_up
}
