# The steps of `boot.sh --short` for the packages themselves: the RPM, the unit, and the state across versions.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2016 # boot.sh sets $tree; single quotes hold text for the booted machine

readonly STATE=/var/lib/hushwire/etc-hushwire-hushwire REMOVED=10.99.0.9

# Runs first, and leaves the machine as it found it.
rpm_package() {
  local before left
  succeeds rpm --install --nodeps /root/new.rpm
  succeeds sh -c 'hushwire init --name there --address 10.99.0.2 --endpoint 192.0.2.2:51820 >/root/first.toml &&
    install -m 644 /root/first.toml /etc/hushwire/hushwire.toml'
  succeeds systemctl enable --now hushwire
  before=$(main_pid)
  succeeds rpm --upgrade --replacepkgs --nodeps /root/new.rpm
  is_another main_pid "$before" || fail 'a reinstallation does not restart hushwire'
  succeeds systemctl is-enabled hushwire
  succeeds hushwire status
  succeeds rpm --erase hushwire
  # These stay on purpose: the key, and what keeps the gossip port of Alertmanager closed.
  succeeds rm -r /etc/hushwire /etc/systemd/hushwire /etc/systemd/system-generators/hushwire
  succeeds systemctl daemon-reload
  left=$(leftovers)
  [[ -z $left ]] || fail "left: $left"
  succeeds userdel hushwire
}

# Gives the running version a removed address and an outage to remember.
create_state() {
  local file=$tree/etc/hushwire/hushwire.toml
  cp "$file" "$BOOT/hushwire.toml"
  printf '[[peer]]\npublic_key = "%s"\nallowed_ips = ["%s/32"]\n' "$(on sh -c 'hushwire genkey | hushwire pubkey')" \
    "$REMOVED" >>"$file"
  succeeds systemctl reload hushwire
  cp "$BOOT/hushwire.toml" "$file"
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
  is_another main_pid "$before" || fail "hushwire was not restarted: $(<"$BOOT/said")"
  until_true 10 says 'old configuration' || fail "the last good configuration is lost: $(status_text)"
  repair_configuration
  has_table | grep -F "$REMOVED" >/dev/null || fail 'the removed address is lost'
  on grep -q " $outage " "$STATE.record" || fail 'the outage log is lost'
  on hushwire doctor --at "$(date --utc --date "@${outage% *}" +%FT%TZ)" >"$BOOT/said" 2>&1 || true
  said stopped
}

# SELinux would deny such links to systemd.
has_no_private_directories() {
  local links
  links=$(on find /run /var/lib -maxdepth 1 -lname '*private/*')
  [[ -z $links ]] || fail "links to private directories: $links"
}

# Checks that `wg` finds a control socket on which a process listens.
wg_finds() {
  succeeds perl -MIO::Socket::UNIX -e 'IO::Socket::UNIX->new(Peer => shift) or die "$!\n"' "/run/wireguard/$1.sock"
}

other_wireguard() {
  succeeds hushwire wg0
  restart hushwire
  wg_finds wg0
  wg_finds hush0
  [[ $(on stat --format %U /run/wireguard) == root ]] || fail 'the service owns /run/wireguard'
  refuses 'another process serves' hushwire up
  succeeds ip link delete wg0
  on rm -r /run/wireguard
  succeeds hushwire status
  succeeds systemctl reload hushwire
  wg_finds hush0
}

# The instances share their directories, so the end of one must not affect the other.
short_instance() {
  instance
  wg_finds office0
  succeeds systemctl stop hushwire@office hushwire-firewall@office
  succeeds nft delete table inet hushwire_office0
  succeeds rm /etc/hushwire/office.toml /etc/hushwire/office.key
  succeeds test ! -e /run/wireguard/office0.sock
  wg_finds hush0
}

https_port() {
  local file=$tree/etc/hushwire/hushwire.toml
  cp "$file" "$BOOT/hushwire.toml"
  sed -i 's/^endpoint = .*192.0.2.2:.*/endpoint = ["192.0.2.2:51820", "tcp:192.0.2.2:443"]/' "$file"
  succeeds systemctl reload hushwire
  [[ $(on ss -Hltn 'sport = 443') ]] || fail "nothing listens: $(on hushwire status)"
  cp "$BOOT/hushwire.toml" "$file"
}

# systemd loads the unit without LoadCredential=, and `systemctl cat` shows that line, as before version 247.
old_systemd() {
  local unit=/usr/lib/systemd/system/hushwire.service copy=/run/hushwire-keys/hushwire.service/private.key
  succeeds systemctl stop hushwire
  succeeds sh -ec 'cp -a $0 /root/unit; sed -i /^LoadCredential=/d $0; touch -r /root/unit $0
    systemctl daemon-reload; systemctl start hushwire-firewall; systemctl show hushwire >/dev/null; cp -a /root/unit $0' "$unit"
  succeeds systemctl start hushwire
  until_true 20 is_well || fail "no tunnel: $(status_text)"
  succeeds test -e "$copy"
  refuses 'Permission denied' setpriv --reuid prometheus cat "$copy"
  succeeds systemctl reload hushwire
  succeeds systemctl stop hushwire
  succeeds test ! -e "$copy" -a ! -e /run/wireguard/hush0.sock
  succeeds systemctl daemon-reload
  restart hushwire
  is_member
}
