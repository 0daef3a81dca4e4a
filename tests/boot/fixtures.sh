# The states in which steps begin. Each `with_` function starts from a fresh machine.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh reads all files; single quotes hold text for the booted machine

readonly DEBIAN=prometheus-alertmanager DEFAULTS=/etc/default/prometheus-alertmanager UNITS=/etc/systemd/system
readonly BASICS='--config.file=/etc/prometheus/alertmanager.yml --storage.path=/var/lib/prometheus/alertmanager'
readonly TIMERS='--cluster.peer-timeout=1s --cluster.settle-timeout=1s'
readonly OPERATOR_ARGS="ARGS='--cluster.listen-address=\"\" --cluster.peer-timeout 1s --cluster.settle-timeout=1s'"

# with_tunnel PACKAGE: hushwire runs on both machines, and Alertmanager on the peer.
with_tunnel() {
  succeeds dpkg --install "/root/$1.deb"
  configure_both
  succeeds systemctl enable --now hushwire
  start_peer --cluster.reconnect-interval=1s
}

# The tunnel has `strict`, and Alertmanager's binary is also where a hand-written unit expects it.
with_strict_tunnel() {
  with_tunnel new
  enable_strict
  on ln /usr/bin/prometheus-alertmanager /usr/local/bin/alertmanager
  on ln /usr/bin/prometheus-alertmanager /usr/local/bin/am
}

enable_strict() {
  sed -i '/^allow = /a strict = ["prometheus", "nobody"]' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  succeeds hushwire check
  said 'strict for user prometheus, nobody'
}

# Debian's unit is a member through the package's drop-in.
with_debian_member() {
  with_strict_tunnel
  succeeds systemctl enable --now "$DEBIAN"
  is_member
}

# Debian's unit has flags of the operator, and is a member through `attach`.
with_attached_debian_member() {
  with_strict_tunnel
  echo "$OPERATOR_ARGS" >"$tree$DEFAULTS"
  succeeds systemctl enable --now "$DEBIAN"
  listens ''
  succeeds hushwire attach "$DEBIAN"
  is_member
}

# own.service is a member through `attach`. A later drop-in has the flags of its former cluster.
with_own_member() {
  with_strict_tunnel
  unit own <<<"ExecStart=/usr/local/bin/alertmanager $BASICS --cluster.listen-address="
  succeeds systemctl enable --now own
  listens ''
  succeeds hushwire attach own
  is_member
  mkdir "$tree$UNITS/own.service.d"
  printf '[Service]\nExecStart=\nExecStart=alertmanager %s %s\n' "$BASICS $TIMERS" \
    '--cluster.listen-address=192.0.2.2:9094 --cluster.peer=192.0.2.1:9095' >"$tree$UNITS/own.service.d/override.conf"
  succeeds systemctl daemon-reload
  restart own
  is_member
}

# with_explicit_flags [PACKAGE]: Debian's unit is a member through the flags in its file, as version 0.1 set it up.
# The peer has Alertmanager's default timers.
with_explicit_flags() {
  succeeds dpkg --install "/root/${1:-new}.deb"
  configure_both
  succeeds systemctl enable --now hushwire
  start_peer
  echo "ARGS=\"$(on hushwire alertmanager-flags) --cluster.peer-timeout=1s\"" >"$tree$DEFAULTS"
  succeeds systemctl enable --now "$DEBIAN"
  is_whole_within 30
}

# The same, with the settings that version 0.1 refuses.
with_current_settings() {
  with_explicit_flags
  add_current_settings
  succeeds systemctl restart hushwire
  until_true 20 is_well || fail "no tunnel: $(status_text)"
}

add_current_settings() {
  printf '[metrics]\nlisten = ":9586"\n' >>"$tree/etc/hushwire/hushwire.toml"
  sed -i '/^allow = /a network = "10.99.0.0/24"' "$tree/etc/hushwire/hushwire.toml"
}

# The same, but Debian's unit gets its flags from the package.
with_package_flags() {
  with_current_settings
  use_package_flags
}

use_package_flags() {
  succeeds hushwire alertmanager-flags --remove-from "$DEFAULTS"
  restart "$DEBIAN"
  is_whole_within 30
}

with_version_0_1() {
  with_explicit_flags 0.1
  rules >"$work/rules"
  if ! grep -q unreachable "$work/rules" || ! grep -q 'table inet hushwire$' "$work/rules"; then
    fail 'version 0.1 has no rules'
  fi
}

# Creates the keys and the configuration of both machines.
configure_both() {
  "$hushwire" init --name here --address 10.99.0.1 --endpoint 192.0.2.1:51820 \
    --config "$work/peer/hushwire.toml" >"$work/peer/blocks" 2>/dev/null
  on hushwire init --name there --address 10.99.0.2 --endpoint 192.0.2.2:51820 --block-only 2>/dev/null >>"$work/peer/blocks"
  # Version 0.1 refuses this line.
  sed -i '/^network = /d' "$work/peer/blocks"
  cp "$work/peer/blocks" "$work/peer/hushwire.toml"
  install -m 644 "$work/peer/blocks" "$tree/etc/hushwire/hushwire.toml"
  cp "$tree/etc/hushwire/private.key" "$work/peer/there.key"
}

# Writes the first key and the first configuration of the machine.
restore_configuration() {
  install -D -m 600 "$work/peer/there.key" "$tree/etc/hushwire/private.key"
  install -m 644 "$work/peer/blocks" "$tree/etc/hushwire/hushwire.toml"
}

# start_peer FLAG...: starts hushwire and Alertmanager on this host, and waits for the tunnel and the API.
start_peer() {
  STATE_DIRECTORY=$work/peer/state "$hushwire" up --config "$work/peer/hushwire.toml" >"$work/hushwire.log" 2>&1 &
  until_true 30 "$hushwire" wait || fail "hushwire does not start here: $(cat "$work/hushwire.log")"
  until_true 60 says '1 of 1 peers up' || fail "no tunnel: $(status_text)"
  # shellcheck disable=SC2046
  prometheus-alertmanager --config.file="$work/alertmanager.yml" --storage.path="$work/peer/data" "$@" \
    $("$hushwire" alertmanager-flags --config "$work/peer/hushwire.toml") >"$work/alertmanager.log" 2>&1 &
  until_true 60 curl --silent --fail 127.0.0.1:9093/-/ready ||
    fail "Alertmanager does not start here: $(tail -n 5 "$work/alertmanager.log")"
}
