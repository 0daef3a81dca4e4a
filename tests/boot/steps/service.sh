# Steps for hushwire's own units: accidents, invalid files, host firewalls and other overlays.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Follows the network guide, then the advice of `hushwire doctor` once the rule for the overlay is gone.
host_firewalls() {
  with_attached_settings
  # The guide's rules must override this one.
  succeeds ufw deny 9094
  # The rules come first, or doctor would rightly report the probes that ufw has dropped meanwhile.
  succeeds sh -ec "$(guide_block block:ufw-tunnel)"
  on ufw --force enable >/dev/null || fail 'ufw does not start'
  host_firewall ufw ufw delete allow in on hush0
  on ufw disable >/dev/null
  on systemctl start firewalld || fail 'firewalld does not start'
  add_rules_of_guide firewalld
  succeeds sh -ec "$(guide_block block:firewalld-hush0)"
  host_firewall firewalld firewall-cmd --zone=hushwire --remove-interface=hush0+
  on systemctl stop firewalld
  # doctor's command has made firewalld save a copy of the zone, which is the operator's.
  succeeds rm /etc/firewalld/zones/hushwire.xml
  purge
}

# The port is opened before the install, so no reload has loaded the package's zone. The runtime
# rule stands for those of podman.
install_under_firewalld() {
  local rule=(firewall-cmd --zone=trusted --query-source=10.88.0.0/16)
  succeeds systemctl start firewalld
  succeeds "${rule[@]/query/add}"
  add_rules_of_guide firewalld
  install_package
  said "firewalld has not loaded hush0's zone"
  succeeds sh -ec "$(grep '^ *firewall-cmd' "$work/said")"
  with_debian_member
  on "${rule[@]}" >/dev/null || fail 'the guide or the install has discarded a runtime rule'
  succeeds firewall-cmd --reload
  install_package
  has_not_said firewalld
}

retired_machine() {
  local event
  with_tunnel new
  succeeds systemctl stop hushwire
  succeeds sh -c 'sed -i "s/}$/,\"latch\":{\"uid\":0,\"in_other_netns\":false}}/" /var/lib/hushwire/*.member'
  # hushwire would apply the latch by itself.
  printf '[Unit]\nConditionPathExists=/missing\n' | install -D -m 644 /dev/stdin "$tree$UNITS/hushwire.service.d/idle.conf"
  for event in enable disable mask; do
    succeeds systemctl "$event" hushwire
    power_off
    boot
    succeeds nft list table inet hushwire_hush0
    if [[ $event == enable ]]; then said strict_out; else has_not_said strict_out; fi
  done

  echo 'systemd does not answer'
  succeeds env PATH=/missing /usr/bin/hushwire firewall
  succeeds nft list chain inet hushwire_hush0 strict_out
}

# host_firewall NAME COMMAND...: the command takes the rule for the overlay away.
host_firewall() {
  local name=$1
  shift
  on systemctl restart prometheus-alertmanager
  is_whole_within 30
  on hushwire doctor >"$work/doctor" || fail "$(cat "$work/doctor")"

  on "$@" >/dev/null || fail "$*"
  on systemctl restart prometheus-alertmanager
  until_true 60 firewall_is_named || fail "$name without the rule: $(on hushwire status)"
  on hushwire doctor >"$work/doctor" 2>/dev/null || true
  sed -n '/allow hush0 here:$/,/see hushwire/{//!p}' "$work/doctor" >"$work/rules"
  on sh -e <"$work/rules" >/dev/null || fail "$(cat "$work/rules")"
  until_true 30 on hushwire doctor || fail "$(cat "$work/rules") does not cure it"
  is_whole_within 30
  echo "$name: the guide and the doctor are right"
}

# Connects from here, as Alertmanager does once a minute.
firewall_is_named() {
  "$hushwire" doctor --config "$work/peer/hushwire.toml" || true
  "$hushwire" status | grep 'a firewall on' && on hushwire status | grep 'a firewall on this machine'
}

reload_and_restart() {
  with_explicit_flags
  add_current_settings
  accident reload renewed worker_pid on systemctl reload hushwire
  accident restart renewed main_pid on systemctl restart hushwire
  on curl --silent --fail 127.0.0.1:9586/-/ready || fail 'hushwire does not serve Prometheus'
  break_configuration
  if on systemctl reload hushwire 2>/dev/null; then fail 'a reload accepted a file with errors'; fi
  until_true 5 is_well || fail "a refused reload changed the overlay: $(status_text)"
}

service_accidents() {
  printf '[Service]\nWatchdogSec=10\n' | install -D -m 644 /dev/stdin "$tree$UNITS/hushwire.service.d/watchdog.conf"
  with_current_settings
  crashes
  accident 'both killed' renewed main_pid on systemctl kill --signal KILL hushwire
  accident 'parent hangs, and the watchdog kills it' renewed main_pid on sh -c 'kill -STOP "$0"' "$(main_pid)"
  accident 'interface deleted' on ip link delete hush0
  accident 'firewall flushed' on nft flush ruleset
  accident 'nftables restarted' on systemctl restart nftables
  accident 'systemd-networkd restarted' on systemctl restart systemd-networkd
  on rm -r /run/wireguard
  on hushwire status >/dev/null || fail 'no status without /run/wireguard'
  accident 'reload without /run/wireguard' renewed worker_pid on systemctl reload hushwire
  on test -S /run/wireguard/hush0.sock || fail 'the control socket is not there after a reload'
}

# A backup freezes the machine with its systemd, while the clock runs on.
frozen_machine() {
  local before
  with_debian_member
  before=$(main_pid)
  echo 1 >"$group/cgroup.freeze"
  sleep 25
  echo 0 >"$group/cgroup.freeze"
  is_whole_within 60
  [[ $(main_pid) == "$before" ]] || fail 'systemd has restarted hushwire'
}

# Debian's nftables.service deletes all tables when it starts, reloads or stops. Until the table is back, Alertmanager
# must not run, because its gossip could leave. After five starts in ten seconds, systemd refuses others by default.
firewall_without_hushwire() {
  local verb
  with_current_settings
  on systemctl stop prometheus-alertmanager hushwire
  for verb in restart reload stop start restart reload stop start; do
    on systemctl "$verb" nftables || fail "systemctl $verb nftables"
    until_true 5 has_table || fail "no table after systemctl $verb nftables"
    echo "the table exists after systemctl $verb nftables"
  done
  on systemctl start prometheus-alertmanager
  on systemctl start hushwire
  is_whole_within 30
  no_plaintext
}

# With an invalid file and no last good copy, our unit blocks the file's addresses, and then fails.
own_nftables() {
  local verb
  install_package
  on hushwire init machine1.example.org --address 10.99.0.1 2>/dev/null >"$work/first"
  { cat "$work/first" && echo mistake; } >"$tree/etc/hushwire/hushwire.toml"
  if on systemctl restart hushwire-firewall 2>/dev/null; then fail 'our unit accepts an invalid file'; fi
  for verb in start reload restart stop; do
    succeeds systemctl "$verb" nftables
    until_true 10 has_rule 10.99.0.1 || fail "no table after systemctl $verb nftables"
  done

  # A site's own unit often has no ExecReload=.
  printf '%s\n' '[Service]' Type=oneshot RemainAfterExit=yes 'ExecStart=/usr/sbin/nft -f /etc/site.nft' \
    'ExecStop=/usr/sbin/nft flush ruleset' >"$tree$UNITS/nftables.service"
  echo 'table inet old {}' >"$tree/etc/site.nft"
  succeeds systemctl daemon-reload
  succeeds systemctl start nftables
  echo 'table inet edited {}' >"$tree/etc/site.nft"
  succeeds systemctl reload-or-restart nftables
  until_true 10 has_rule 'table inet edited' || fail "reload-or-restart has not loaded the site's rules"
  until_true 10 has_rule 10.99.0.1 || fail 'no table after reload-or-restart'
}

# has_rule TEXT
has_rule() {
  on nft list ruleset | grep --fixed-strings "$1"
}

# systemd breaks an ordering cycle by deleting a job at random, so a boot would fail only by chance. This machine has
# every order of ours: the package's, those of `attach`, and the examples'.
boot_order() {
  local examples=/usr/share/hushwire/examples
  with_attached_debian_member
  succeeds cp --recursive $examples/{alertmanager-netns.service,hushwire.service.d} "$UNITS"
  succeeds cp --recursive --no-target-directory $examples/alertmanager.service.d "$UNITS/$DEBIAN.service.d"
  printf '%s\n' ExecStart=/bin/true '[Unit]' DefaultDependencies=no After=systemd-networkd-wait-online.service \
    'Before=network-online.target sysinit.target' | unit cloud-init
  succeeds systemctl enable cloud-init systemd-networkd-wait-online nftables ufw docker hushwire@office
  has_no_cycle "Debian's nftables.service"

  printf '%s\n' ExecStart=/bin/true '[Unit]' {Wants,After}=network-online.target | unit nftables
  succeeds systemctl reenable nftables
  has_no_cycle 'an nftables.service that waits for the network'
  unit nftables <<<ExecStart=/bin/true
  has_no_cycle 'an nftables.service with the default order'

  printf '%s\n' '[Unit]' Wants=network-online.target 'After=network-online.target remote-fs.target docker.service' \
    >"$tree$UNITS/$DEBIAN.service.d/late.conf"
  # firewalld has a cycle with that cloud-init even without us.
  succeeds systemctl disable nftables cloud-init
  succeeds systemctl enable firewalld
  has_no_cycle 'firewalld, and an Alertmanager that starts after Docker'
}

# has_no_cycle SETUP: `verify` exits with 0 despite a cycle.
has_no_cycle() {
  succeeds systemd-analyze verify --man=no --generators=yes default.target
  ! grep --quiet 'ordering cycle' "$work/said" || fail "with $1: $(<"$work/said")"
}

# Alertmanager does not wait for a hushwire whose port another program has. That one starts again until the port is free.
taken_port() {
  with_current_settings
  on systemctl stop prometheus-alertmanager hushwire
  on systemd-run --quiet --unit taken perl -MIO::Socket::INET -e '
    my $taken = IO::Socket::INET->new(LocalPort => 51820, Proto => "udp") or die "$!\n";
    sleep 1000' || fail 'the other program does not start'
  until_true 10 on grep -q ':CA6C ' /proc/net/udp || fail 'the port is not taken'
  if on systemctl start hushwire prometheus-alertmanager 2>/dev/null; then fail 'hushwire starts without its port'; fi
  on systemctl is-active --quiet prometheus-alertmanager || fail 'Alertmanager does not start'
  on systemctl stop taken
  until_true 20 is_well || fail "hushwire does not take the free port: $(status_text)"
  is_whole_within 30
}

network_after_hushwire() {
  with_current_settings
  on systemctl stop hushwire
  on ip link set eth0 down
  on systemctl start hushwire || fail 'hushwire does not start without a network'
  on ip link set eth0 up
  on systemctl restart systemd-networkd
  until_true 15 carries_gossip || fail 'the largest gossip datagram does not fit'
  is_whole_within 30
  no_plaintext
}

carries_gossip() {
  on ip link show hush0 | grep 'mtu 1440'
}

faulty_configuration() {
  with_current_settings
  break_configuration
  power_off
  boot
  alert with_copy
  is_whole_within 30
  no_plaintext
  status_text
  says 'old configuration' || fail 'the status does not mention the old configuration'
  repair_configuration
  accident 'repair and reload' renewed worker_pid on systemctl reload hushwire
  ! says 'old configuration' || fail "status: $(status_text)"
}

faulty_without_copy() {
  local alertmanager start
  with_current_settings
  on systemctl stop hushwire
  rm -r "$tree/var/lib/hushwire"
  break_configuration
  power_off
  boot
  alert without_copy
  no_plaintext
  alertmanager=$(main_pid prometheus-alertmanager)
  repair_configuration
  start=$SECONDS
  is_whole_within 15
  echo "the cluster is complete $((SECONDS - start)) s after the repair"
  [[ $(main_pid prometheus-alertmanager) == "$alertmanager" ]] || fail 'Alertmanager was restarted'
}

# The instances share their directories, so the end of one must not affect the other.
second_overlay() {
  with_debian_member
  start_office
  wg_finds office0
  succeeds systemctl stop hushwire@office hushwire-firewall@office
  succeeds nft delete table inet hushwire_office0
  succeeds rm /etc/hushwire/office.toml /etc/hushwire/office.key
  succeeds test ! -e /run/wireguard/office0.sock
  wg_finds hush0
}

# Uses the example files of the package.
own_namespace() {
  with_attached_settings
  start_office
  on sh -ec "cd /usr/share/hushwire/examples
    cp alertmanager-netns.service $UNITS
    install -D -m 644 -t $UNITS/hushwire.service.d hushwire.service.d/container.conf
    install -D -m 644 -t $UNITS/prometheus-alertmanager.service.d alertmanager.service.d/overlay.conf
    systemctl daemon-reload"
  sed -i '1i [interface]\nnetns = "/run/netns/alertmanager"' "$tree/etc/hushwire/hushwire.toml"
  on systemctl restart prometheus-alertmanager || fail 'Alertmanager does not start first'
  on systemctl restart hushwire || fail 'hushwire does not start'
  at=$(main_pid prometheus-alertmanager)
  is_whole_within 30
  crashes
  accident 'interface deleted' on ip -n alertmanager link delete hush0
  at=1
  on systemctl stop prometheus-alertmanager hushwire hushwire@office
  on hushwire firewall --remove || fail 'cannot remove the tables'
  if on ip netns exec alertmanager nft list tables | grep hushwire; then fail 'a table is left'; fi
  on systemctl stop alertmanager-netns
  on sh -c "rm -r $UNITS/alertmanager-netns.service $UNITS/*.service.d; systemctl daemon-reload"
  sed -i 1,2d "$tree/etc/hushwire/hushwire.toml"
  purge
}

other_wireguard() {
  with_debian_member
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
  # A monitor that is not root must be able to list the directory, but not to use our socket.
  succeeds stat --format %a /run/wireguard /run/wireguard/hush0.sock
  said '755 600'
  is_member
}

https_port() {
  with_strict_tunnel
  sed -i 's/^endpoint = .*192.0.2.2:.*/endpoint = ["192.0.2.2:51820", "tcp:192.0.2.2:443"]/' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  has_listener 443 || fail "nothing listens: $(on hushwire status)"
}

# systemd loads the unit without LoadCredential=, and `systemctl cat` shows that line, as before version 247.
old_systemd() {
  local unit=/usr/lib/systemd/system/hushwire.service copy=/run/hushwire-keys/hushwire.service/private.key
  with_debian_member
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

# The generator of older LXC and Incus guests writes this drop-in, which sorts after override.conf.
lxc_guest() {
  printf '[Service]\nLoadCredential=\n' | install -D -m 644 /dev/stdin "$tree$UNITS/service.d/zzz-lxc-service.conf"
  with_debian_member
  succeeds hushwire doctor
  refuses 'Permission denied' setpriv --reuid prometheus cat /run/hushwire-keys/hushwire.service/private.key
  succeeds systemctl reload hushwire
  restart hushwire
  is_member
}

# systemd holds the interface and the port for the next start, which is no conflict.
between_starts() {
  with_tunnel new
  printf '[Service]\nRestartSec=1h\n' | install -D -m 644 /dev/stdin "$tree$UNITS/hushwire.service.d/slow.conf"
  succeeds systemctl daemon-reload
  kill_process "$(main_pid)"
  until_true 30 on sh -c 'systemctl show --property SubState hushwire | grep auto-restart' || fail 'hushwire does not exit'
  succeeds ip link show hush0
  refuses '✗' hushwire doctor
  has_not_said 'in use'
}

key_in_secret_store() {
  local store=/run/secrets/gossip.key
  with_debian_member
  succeeds sh -ec 'install -D -m 440 /etc/hushwire/private.key $0; rm /etc/hushwire/private.key' "$store"
  commands_find_keys "LoadCredential=private.key:$store"
  refuses "$store exists" hushwire init there.example.org --address 10.99.0.2
  succeeds mv "$store"{,.away}
  refuses "$store does not exist" hushwire reload
  has_not_said 'hushwire init'
  succeeds hushwire init there.example.org --address 10.99.0.2
  said 'hushwire.service loads its key from elsewhere'
  succeeds rm /etc/hushwire/private.key
  succeeds mv "$store"{.away,}

  "$hushwire" genpsk | install -m 600 /dev/stdin "$work/peer/cluster.psk"
  on install -m 400 /dev/null /run/secrets/psk
  on tee /run/secrets/psk <"$work/peer/cluster.psk" >/dev/null
  printf '[interface]\npreshared_key_file = "cluster.psk"\n' |
    tee --append "$work/peer/hushwire.toml" >>"$tree/etc/hushwire/hushwire.toml"
  "$hushwire" reload --config "$work/peer/hushwire.toml"
  local psk=LoadCredential=cluster.psk:/run/secrets/psk
  commands_find_keys "LoadCredential=private.key:$store" "$psk"

  succeeds install -D -m 400 "$store" /run/credstore/private.key
  commands_find_keys LoadCredential=private.key "$psk"
  succeeds systemd-creds encrypt --with-key=host --name=private.key "$store" /etc/key.cred
  commands_find_keys LoadCredential= LoadCredentialEncrypted=private.key:/etc/key.cred "$psk"
  succeeds systemctl stop hushwire
  refuses 'only systemd can find or decrypt the credential private.key' hushwire check
  has_not_said 'hushwire init'
}

# commands_find_keys LINE...: restarts hushwire with these lines in a drop-in, and then Alertmanager.
commands_find_keys() {
  local before
  printf '%s\n' '[Service]' "$@" | install -D -m 644 /dev/stdin "$tree$UNITS/hushwire.service.d/keys.conf"
  succeeds systemctl daemon-reload
  restart hushwire
  before=$(main_pid)
  succeeds hushwire check
  succeeds hushwire alertmanager-flags
  succeeds hushwire reload
  succeeds systemctl reload hushwire
  [[ $(main_pid) == "$before" ]] || fail 'a reload with the same keys has restarted hushwire'
  restart "$DEBIAN"
  is_member
  succeeds hushwire wait --joined
  until_true 60 offers_line 'has no errors, and is loaded' || fail "doctor says: $(<"$work/said")"
}
