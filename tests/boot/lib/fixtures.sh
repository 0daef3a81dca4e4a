# The states in which steps with one booted machine begin. Each `with_` function starts from a fresh machine.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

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

# Debian's unit is attached before its first start.
with_debian_member() {
  with_strict_tunnel
  succeeds hushwire attach "$DEBIAN"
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

# with_explicit_flags [PACKAGE]: Debian's unit is a member through the flags in its file.
# The peer has Alertmanager's default timers.
# shellcheck disable=SC2120 # the steps pass the argument
with_explicit_flags() {
  succeeds dpkg --install "/root/${1:-new}.deb"
  configure_both
  succeeds systemctl enable --now hushwire
  start_peer
  succeeds sh -ec "$(guide_block block:nonlocal-bind)"
  echo "ARGS=\"$(on hushwire alertmanager-flags) --cluster.peer-timeout=1s\"" >"$tree$DEFAULTS"
  succeeds systemctl enable --now "$DEBIAN"
  is_whole_within 30
}

# The same, with metrics and `network`.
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

# The same, but Debian's unit is attached, and the host needs no sysctl.
with_attached_settings() {
  with_current_settings
  succeeds sh -ec 'rm /etc/sysctl.d/60-nonlocal-bind.conf; sysctl net.ipv4.ip_nonlocal_bind=0'
  echo 'ARGS="--cluster.peer-timeout=1s"' >"$tree$DEFAULTS"
  succeeds hushwire attach "$DEBIAN"
  is_whole_within 30
}

# Creates the keys and the configuration of both machines.
configure_both() {
  "$hushwire" init --name here --address 10.99.0.1 --endpoint 192.0.2.1:51820 \
    --config "$work/peer/hushwire.toml" >"$work/peer/blocks" 2>/dev/null
  on hushwire init --name there --address 10.99.0.2 --endpoint 192.0.2.2:51820 --block-only 2>/dev/null >>"$work/peer/blocks"
  # Some steps need a file without this line; add_current_settings restores it.
  sed -i '/^network = /d' "$work/peer/blocks"
  cp "$work/peer/blocks" "$work/peer/hushwire.toml"
  install -m 644 "$work/peer/blocks" "$tree/etc/hushwire/hushwire.toml"
  cp "$tree/etc/hushwire/private.key" "$work/peer/there.key"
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

# Starts a second overlay, hushwire@office, and rotates its key.
start_office() {
  on sh -c 'umask 077; hushwire genkey >/etc/hushwire/office.key'
  printf '[interface]\nname = "office0"\nprivate_key_file = "office.key"\naddress = ["10.98.0.1/24"]\nlisten_port = 51821\n' \
    >"$tree/etc/hushwire/office.toml"
  on systemctl start hushwire@office || fail 'hushwire@office does not start'
  on ip -oneline address show office0 | grep 'inet 10.98.0.1/24' || fail 'no address'
  on nft list table inet hushwire_office0 >/dev/null || fail 'no table'
  on hushwire status --interface office0 >/dev/null || fail 'no status'
  local before
  before=$(main_pid hushwire@office)
  on sh -c 'umask 077; hushwire genkey >/etc/hushwire/office.key'
  on systemctl reload hushwire@office || fail 'a reload refused a new key'
  [[ $(main_pid hushwire@office) != "$before" ]] || fail 'a reload with a new key was no restart'
  [[ $(on hushwire status --interface office0) == *"$(on sh -c 'hushwire pubkey </etc/hushwire/office.key')"* ]] ||
    fail 'the new key is not in use'
  until_true 5 is_well || fail 'the first overlay does not work any more'
}

with_project_directory() {
  prometheus=127.0.0.1
  with_docker
  mkdir "$tree$PROJECT"
  save_config
}

with_docker() {
  with_strict_tunnel
  start_docker
}
