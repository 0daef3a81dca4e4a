# Steps for upgrades from the last release, and for downgrades to it.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly STATE=/var/lib/hushwire/etc-hushwire-hushwire REMOVED=10.99.0.9 KEPT_SYSCTL=/etc/sysctl.d/50-hushwire.conf

# machine1 has Alertmanager in a container, and machine2 as Debian's service. The last release sets up both.
upgrade_from_last_release() {
  local package
  with_two_machines
  on_each succeeds dpkg --install /root/last.deb
  create_keys block:init-first
  use_machine 1
  start_docker
  save_config
  own_network_file >"$tree$COMPOSE_FILE"
  type_in 'hushwire attach docker:alertmanager; docker compose up --detach'
  use_machine 2
  type_in "systemctl enable --now hushwire; hushwire attach $DEBIAN; systemctl enable --now $DEBIAN"
  start_prometheus 2
  start_alerts
  strict_comes_on

  for package in new last; do
    on_each changes_version "$package"
    has_documentation_of "$package"
    # This launcher starts from the files that the other version has written.
    use_machine 1
    restart_between_pages 'docker compose up --detach --force-recreate'
    use_machine 2
    restart_between_pages "systemctl restart $DEBIAN"
    on_each gets_silence earlier
    on_each type_in 'hushwire doctor'
  done
  nothing_is_lost
}

# has_documentation_of PACKAGE: nothing of another version is left, even where a link has replaced a file, or a file a link.
has_documentation_of() {
  succeeds dpkg-deb --extract "/root/$1.deb" "/root/$1"
  succeeds diff --recursive --no-dereference {"/root/$1",}/usr/share/doc/hushwire
  if [[ $1 == last ]]; then succeeds test ! -e /usr/share/hushwire; else succeeds diff --recursive {"/root/$1",}/usr/share/hushwire; fi
}

# changes_version PACKAGE: follows "Upgrade hushwire" on this machine, and then passes a silence to the other.
changes_version() {
  local before history version
  before=$(main_pid) history=$(member_history) version=$(on hushwire --version)
  succeeds dpkg --install "/root/$1.deb"
  [[ $(on hushwire --version) != "$version" ]] || fail "both packages have $version"
  is_another main_pid "$before" || fail "hushwire was not restarted: $(<"$work/said")"
  ((machine != 1)) || type_in 'hushwire attach docker:alertmanager; cmp /usr/bin/hushwire /opt/hushwire/hushwire'
  type_in 'hushwire check; hushwire wait --cluster --timeout 90'
  succeeds hushwire status --json
  said "\"version\": \"$(on hushwire --version | cut -d ' ' -f 2)\""
  has_latch || fail "machine$machine has lost the latch of the other version"
  succeeds hushwire doctor
  said '`strict` blocks plaintext'

  succeeds amtool --alertmanager.url=http://127.0.0.1:9093 silence add --author boot --comment "$1$machine" alertname=none
  (use_machine $((3 - machine)) && gets_silence "$1$((3 - machine))")
  # Alerts fire meanwhile, also while the machines have different versions.
  sleep $((3 * ALERT_INTERVAL))
  [[ $(member_history) == "$history" ]] || fail "a member has restarted or was lost: $(diff <(echo "$history") <(member_history))"
}

# Prints when each Alertmanager has started, and how often it has lost the other. The caller's machine stays in use.
member_history() (
  on_each api /metrics | grep -E '^(process_start_time_seconds|alertmanager_cluster_peers_left_total) ' ||
    fail 'Alertmanager has no metrics'
)

# The file is invalid during each change, so that each version starts from what the other one has kept.
state_of_last_release() {
  with_tunnel last
  enable_strict
  create_state
  install_keeping_state /root/new.deb
  install_keeping_state /root/last.deb
}

# Gives the running version a removed address and an outage to remember.
create_state() {
  local file=$tree/etc/hushwire/hushwire.toml
  cp "$file" "$work/hushwire.toml"
  printf '[[peer]]\npublic_key = "%s"\nallowed_ips = ["%s/32"]\n' "$(on sh -c 'hushwire genkey | hushwire pubkey')" \
    "$REMOVED" >>"$file"
  succeeds systemctl reload hushwire
  cp "$work/hushwire.toml" "$file"
  succeeds systemctl reload hushwire
  succeeds systemctl stop hushwire
  sleep 3
  succeeds systemctl start hushwire
  until_true 10 on grep -E '^[0-9]+ [0-9]+ [0-9]+ .* stopped ' "$STATE.record" || fail 'no outage is recorded'
  outage=$(on awk '$5 == "stopped" {print $2, $3; exit}' "$STATE.record")
}

# install_keeping_state PACKAGE: installs a version while the file is invalid, so that it starts from what another one kept.
install_keeping_state() {
  local before
  before=$(main_pid)
  break_configuration
  succeeds dpkg --install "$1"
  is_another main_pid "$before" || fail "hushwire was not restarted: $(<"$work/said")"
  until_true 10 says 'old configuration' || fail "the last good configuration is lost: $(status_text)"
  repair_configuration
  has_table | grep -F "$REMOVED" >/dev/null || fail 'the removed address is lost'
  on grep -q " $outage " "$STATE.record" || fail 'the outage log is lost'
  on hushwire doctor --at "$(date --utc --date "@${outage% *}" +%FT%TZ)" >"$work/said" 2>&1 || true
  said stopped
}

upgrade_without_dpkg() {
  build_old_files
  upgrades_by /usr 'rpm --install --nodeps /root/last.rpm' 'rpm --upgrade --nodeps /root/new.rpm' 'rpm --erase hushwire'
  upgrades_by /usr/local /root/{last,new}/scripts/install.sh '/root/new/scripts/install.sh --remove'
}

# Builds the RPM of the last release, and the tarballs' directories of both versions, around the binaries of their packages.
build_old_files() {
  local commit old=$tree/root/last
  commit=$(. scripts/lib/common.sh && echo "$LAST_COMMIT")
  mkdir "$old" "$tree/root/new"
  git archive "$commit" | tar --extract --directory "$old"
  dpkg-deb --fsys-tarfile "$run/last.deb" | tar --extract --to-stdout ./usr/bin/hushwire | install /dev/stdin "$old/hushwire"
  ln "$old/hushwire" "$old/hushwire.$(uname -m)"
  cp "$old/$(BINARIES=$old CARGO_NET_OFFLINE=true "$old/scripts/package.sh" --rpm)" "$tree/root/last.rpm"
  cp --parents --recursive README.md config scripts/install.sh "$tree/root/new"
  cp "$hushwire" "$tree/root/new"
}

# upgrades_by PREFIX INSTALL UPGRADE REMOVE
upgrades_by() {
  local before left older=$tree$1/lib/hushwire
  succeeds sh -c "$2"
  configure_both
  succeeds systemctl enable --now hushwire
  succeeds hushwire attach "$DEBIAN"
  succeeds systemctl enable --now "$DEBIAN"
  listens 10.99.0.2:9094
  # The upgrade to 0.22 has left this file on some hosts.
  printf '%s\n' '# Kept by the upgrade from hushwire 0.21.' 'net.ipv4.ip_nonlocal_bind = 1' >"$tree$KEPT_SYSCTL"
  succeeds sysctl --load "$KEPT_SYSCTL"

  # Only version 0.21 and older have this file.
  install -D /dev/null "$older/alertmanager-args"
  before=$(main_pid)
  changes_nothing refuses 'First upgrade to 0.22, which is commit 31f837f4' sh -c "$3"
  rm -r "$older"
  [[ $(main_pid) == "$before" ]] || fail "$3: the refusal has restarted hushwire"

  succeeds sh -c "$3"
  is_another main_pid "$before" || fail "$3 has not restarted hushwire"
  succeeds test -e "$KEPT_SYSCTL"
  restart "$DEBIAN"
  listens 10.99.0.2:9094
  succeeds sh -ec 'rm -rf /root/fresh; DESTDIR=/root/fresh PREFIX=$0 /root/new/scripts/install.sh' "$1"
  left=$(comm -23 <(files_below "$1") <(files_below "/root/fresh$1") | grep -vE '\.gz$|/copyright$' || true)
  [[ -z $left ]] || fail "$3 has left: $left"

  succeeds sh -c "$4"
  succeeds test ! -e "$KEPT_SYSCTL"
  [[ $(on sysctl --values net.ipv4.ip_nonlocal_bind) == 0 ]] || fail "$4 has left ip_nonlocal_bind"
  succeeds systemctl disable --now "$DEBIAN"
  succeeds rm -r /etc/hushwire /etc/systemd/hushwire /etc/systemd/system-generators/hushwire
  rm "$work/peer/private.key"
}

# files_below PREFIX: prints the paths of hushwire's files, links and directories there.
files_below() {
  on find "$1"/{bin,lib,share} -path '*hushwire*' -printf '%P\n' | sort
}
