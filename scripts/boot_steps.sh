# The steps of boot.sh, which reads this file.
# shellcheck shell=bash
# shellcheck disable=SC2154  # boot.sh sets leader, at and the others

# metric NAME: prints a metric of the Alertmanagers on this host and on the machine.
metric() {
  local request=(curl --silent --max-time 2 127.0.0.1:9093/metrics)
  { "${request[@]}"; on nsenter --target "$at" --net "${request[@]}"; } |
    awk -v name="$1" '$1 == name {printf "%s ", $2}'
}

is_whole() {
  [[ $(metric alertmanager_cluster_members) == '2 2 ' ]]
}

# is_whole_within SECONDS: waits for a complete cluster after a planned outage, and for a silence from the machine.
is_whole_within() {
  local amtool=(amtool --alertmanager.url=http://127.0.0.1:9093 silence) id
  until_true "$1" is_whole || fail "the cluster is not whole after $1 s: $(metric alertmanager_cluster_members)"
  left=$(metric alertmanager_cluster_peers_left_total)
  id=$(on nsenter --target "$at" --net "${amtool[@]}" add --author boot --comment "$current" alertname=none) ||
    fail 'Alertmanager accepts no silence'
  until_true 10 has_silence "$id" || fail 'the silence does not arrive'
}

has_silence() {
  "${amtool[@]}" query --quiet | grep "$1"
}

main_pid() {
  on systemctl show --value --property MainPID "${1:-hushwire}"
}

worker_pid() {
  on cat "/proc/$(main_pid)/task/$(main_pid)/children"
}

status_text() {
  on systemctl show --value --property StatusText hushwire
}

says() {
  [[ $(status_text) == *"$1"* ]]
}

has_table() {
  on nft list table inet hushwire_hush0
}

is_well() {
  [[ $(on systemctl is-active hushwire) == active ]] && says 'hush0: 1 of 1 peers up' && has_table >/dev/null && is_whole
}

no_plaintext() {
  [[ ! -s $BOOT/clear ]] || fail "in clear: $(head -n 5 "$BOOT/clear")"
}

# accident NAME COMMAND...: runs a command during a ping every 20 ms, and waits until everything works again.
accident() {
  local name=$1 ping gap
  shift
  ping -n -D -i 0.02 10.99.0.2 >"$BOOT/pings" 2>&1 &
  ping=$!
  # The parent replaces a worker at once, and a second one after a second: wait for that second.
  until_true 10 grep -q icmp_seq=50 "$BOOT/pings" || fail "$name: no ping passes before the accident"
  "$@" || fail "$name: the command failed"
  until_true 10 is_well || fail "$name: $(status_text)"
  sleep 0.1
  kill "$ping"
  wait "$ping" || true
  gap=$(awk -F '[][]' '/bytes from/ { if (last && $2 - last > gap) gap = $2 - last; last = $2 }
    END { printf "%d", gap * 1000 }' "$BOOT/pings")
  echo "$name: no packet passed for $gap ms"
  ((gap <= SOON)) || fail "$name: the interruption is too long"
  [[ $(metric alertmanager_cluster_peers_left_total) == "$left" ]] || fail "$name: a member was lost"
  no_plaintext
}

# renewed PROCESS COMMAND...: runs a command, and waits until the function PROCESS prints another process id.
renewed() {
  local process=$1 before
  before=$("$process")
  shift
  "$@" && until_true 20 is_another "$process" "$before"
}

is_another() {
  local now
  now=$("$1") && [[ $now && $now != 0 && $now != "$2" ]]
}

# start_peer FLAG...: configures both machines, and starts hushwire and Alertmanager on this host.
start_peer() {
  target/image/hushwire init --name here --address 10.99.0.1 --endpoint 192.0.2.1:51820 \
    --config "$BOOT/peer/hushwire.toml" >"$BOOT/peer/blocks" 2>/dev/null
  on hushwire init --name there --address 10.99.0.2 --endpoint 192.0.2.2:51820 --block-only 2>/dev/null >>"$BOOT/peer/blocks"
  # Version 0.1 refuses this line.
  sed -i '/^network = /d' "$BOOT/peer/blocks"
  cp "$BOOT/peer/blocks" "$BOOT/peer/hushwire.toml"
  cp "$BOOT/peer/blocks" "$tree/etc/hushwire/hushwire.toml"
  chmod 644 "$tree/etc/hushwire/hushwire.toml"
  cp "$tree/etc/hushwire/private.key" "$BOOT/peer/there.key"

  STATE_DIRECTORY=$PWD/$BOOT/peer/state target/image/hushwire up --config "$BOOT/peer/hushwire.toml" \
    >"$BOOT/hushwire.log" 2>&1 &
  started+=("$!")
  until_true 10 target/image/hushwire wait || fail "hushwire does not start here: $(cat "$BOOT/hushwire.log")"
  # shellcheck disable=SC2046
  prometheus-alertmanager --config.file="$BOOT/alertmanager.yml" --storage.path="$BOOT/peer/data" "$@" \
    $(target/image/hushwire alertmanager-flags --config "$BOOT/peer/hushwire.toml") >"$BOOT/alertmanager.log" 2>&1 &
  started+=("$!")
}

install_old() {
  on dpkg --install /root/old.deb >"$BOOT/install" 2>&1 || fail "dpkg: $(cat "$BOOT/install")"
  start_peer
  on systemctl enable --now --quiet hushwire || fail 'hushwire does not start'
  echo "ARGS=\"$(on hushwire alertmanager-flags) --cluster.peer-timeout=1s\"" >"$tree/etc/default/prometheus-alertmanager"
  on systemctl enable --now --quiet prometheus-alertmanager 2>/dev/null || fail 'Alertmanager does not start'
  is_whole_within 30
  rules >"$BOOT/rules"
  grep -q unreachable "$BOOT/rules" && grep -q 'table inet hushwire$' "$BOOT/rules" || fail 'version 0.1 has no rules'
}

# Prints rules, routes and tables, to find those of version 0.1.
rules() {
  on sh -c 'ip rule; ip -6 rule; ip route; ip -6 route; nft list tables'
}

upgrade() {
  accident upgrade renewed main_pid on dpkg --install /root/new.deb >"$BOOT/upgrade"
  tail -n 1 "$BOOT/upgrade"
  rules >"$BOOT/rules"
  if grep -E 'unreachable|proto 107|hushwire$' "$BOOT/rules"; then fail 'rules of version 0.1 are left'; fi
  on hushwire status | grep -E 'rights +parent CAP_NET_BIND_SERVICE CAP_NET_ADMIN, worker no capability' || fail "$(on hushwire status)"
  [[ $(on systemctl is-active hushwire-firewall) == active ]] || fail 'the boot unit does not run'
}

# firing COMMAND...: runs a command while a new alert fires each second, as Prometheus sends it. Each must be notified.
firing() {
  local prometheus
  send_alerts &
  prometheus=$!
  started+=("$prometheus")
  "$@"
  kill "$prometheus"
  wait "$prometheus" || true
  until_true 60 all_are_notified || fail "no notification of $(missing_notifications | head -n 3)"
  echo "all of $(wc -l <"$BOOT/fired") alerts were notified"
}

# Names alerts by the time, and lists them in a file.
send_alerts() {
  local name url
  : >"$BOOT/fired"
  while sleep 1; do
    name=fired$(date +%s%N)
    for url in http://127.0.0.1:9093 http://192.0.2.2:9093; do
      amtool --alertmanager.url="$url" alert add "$name" 2>/dev/null || true
    done
    echo "$name" >>"$BOOT/fired"
  done
}

missing_notifications() {
  grep --only-matching 'fired[0-9]*' "$BOOT/alerts" | sort --unique | comm -13 - "$BOOT/fired"
}

all_are_notified() {
  [[ -z $(missing_notifications) ]]
}

way_back() {
  on dpkg --install /root/previous.deb >"$BOOT/install" 2>&1 || fail "dpkg: $(cat "$BOOT/install")"
  is_whole_within 30
  [[ $(on nft list tables | grep hushwire) == 'table inet hushwire-hush0' ]] || fail "tables: $(on nft list tables)"
  no_plaintext
  accident 'upgrade from version 0.2' renewed main_pid on dpkg --install /root/new.deb >"$BOOT/upgrade"
  tail -n 1 "$BOOT/upgrade"
}

# Takes the flags of version 0.1 out of Alertmanager's file.
flags_from_package() {
  local defaults=/etc/default/prometheus-alertmanager
  on hushwire alertmanager-flags --remove-from "$defaults"
  [[ $(on cat "$defaults") == 'ARGS="--cluster.peer-timeout=1s"' ]] || fail "$(on cat "$defaults")"
  # The flags of the last configuration that worked.
  break_configuration
  on systemctl restart prometheus-alertmanager
  is_whole_within 30
  repair_configuration
}

# Version 0.2 gives Alertmanager no flags, and refuses `network`.
way_back_with_flags() {
  local file=$tree/etc/hushwire/hushwire.toml
  cp "$file" "$BOOT/hushwire.toml"
  sed -i '/^network = /d' "$file"
  on dpkg --install /root/previous.deb >"$BOOT/install" 2>&1 || fail "dpkg: $(cat "$BOOT/install")"
  on systemctl restart prometheus-alertmanager
  is_whole_within 30
  on ss --listening --tcp --numeric | grep -F ' 10.99.0.2:9094 ' >/dev/null ||
    fail 'Alertmanager listens for everybody'
  on dpkg --install /root/new.deb >"$BOOT/install" 2>&1 || fail "dpkg: $(cat "$BOOT/install")"
  cp "$BOOT/hushwire.toml" "$file"
  on systemctl reload hushwire
  on hushwire detach prometheus-alertmanager --restore
  is_whole_within 30
}

# Follows the README, then the advice of `hushwire doctor` once the rule for the overlay is gone.
host_firewalls() {
  on ufw --force enable >/dev/null || fail 'ufw does not start'
  host_firewall ufw ufw delete allow in on hush0
  on ufw disable >/dev/null
  on systemctl start firewalld || fail 'firewalld does not start'
  host_firewall firewalld firewall-cmd --zone=hushwire --remove-interface=hush0
  on systemctl stop firewalld
}

# host_firewall NAME COMMAND...: the command takes the rule for the overlay away.
host_firewall() {
  local name=$1
  shift
  grep "^| $name |" config/systemd/README.md | grep --only-matching '`[^`]*`' | tr -d '`' >"$BOOT/rules"
  on sh -e <"$BOOT/rules" >/dev/null || fail "$(cat "$BOOT/rules")"
  on systemctl restart prometheus-alertmanager
  is_whole_within 30
  on hushwire doctor >"$BOOT/doctor" || fail "$(cat "$BOOT/doctor")"

  on "$@" >/dev/null || fail "$*"
  on systemctl restart prometheus-alertmanager
  until_true 60 firewall_is_named || fail "$name without the rule: $(on hushwire status)"
  on hushwire doctor >"$BOOT/doctor" 2>/dev/null || true
  sed -n '/allow hush0 here:$/,/see hushwire/{//!p}' "$BOOT/doctor" >"$BOOT/rules"
  on sh -e <"$BOOT/rules" >/dev/null || fail "$(cat "$BOOT/rules")"
  until_true 30 on hushwire doctor || fail "$(cat "$BOOT/rules") does not cure it"
  is_whole_within 30
  echo "$name: the README and the doctor are right"
}

# Connects from here, as Alertmanager does once a minute.
firewall_is_named() {
  target/image/hushwire doctor --config "$BOOT/peer/hushwire.toml" || true
  target/image/hushwire status | grep 'a firewall on' && on hushwire status | grep 'a firewall on this machine'
}

reload_and_restart() {
  # For Prometheus. Version 0.1 does not know this section.
  printf '[metrics]\nlisten = ":9586"\n' >>"$tree/etc/hushwire/hushwire.toml"
  sed -i '/^allow = /a network = "10.99.0.0/24"' "$tree/etc/hushwire/hushwire.toml"
  accident reload renewed worker_pid on systemctl reload hushwire
  accident restart renewed main_pid on systemctl restart hushwire
  on curl --silent --fail 127.0.0.1:9586/-/ready || fail 'hushwire does not serve Prometheus'
  break_configuration
  if on systemctl reload hushwire 2>/dev/null; then fail 'a reload accepted a file with errors'; fi
  until_true 5 is_well || fail "a refused reload changed the overlay: $(status_text)"
  repair_configuration
}

# Deletes a letter from a key in the configuration.
break_configuration() {
  sed -i 's/^public_key/public_ky/' "$tree/etc/hushwire/hushwire.toml"
}

repair_configuration() {
  sed -i 's/^public_ky/public_key/' "$tree/etc/hushwire/hushwire.toml"
}

crashes() {
  accident 'worker killed' renewed worker_pid kill_process "$(worker_pid)"
  accident 'parent killed' renewed main_pid kill_process "$(main_pid)"
}

accidents() {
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

kill_process() {
  on sh -c 'kill -KILL "$0"' "$1"
}

# Debian's nftables.service deletes all tables when it starts, reloads or stops. Until the table is back, Alertmanager
# must not run, because its gossip could leave. After five starts in ten seconds, systemd refuses others by default.
firewall_without_hushwire() {
  local verb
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

# Alertmanager does not wait for a hushwire whose port another program has. That one starts again until the port is free.
taken_port() {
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

# alert NAME: sends an alert to the Alertmanager on the machine, and waits until it arrives on this host.
alert() {
  until_true 20 on amtool --alertmanager.url=http://127.0.0.1:9093 alert add "$1" ||
    fail 'Alertmanager accepts no alert'
  until_true 30 grep -q "$1" "$BOOT/alerts" || fail 'the alert does not arrive'
  echo "alert $1 arrived $((SECONDS - booted)) s after the start"
}

faulty_configuration() {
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

instance() {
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

# Uses the example files of the package.
namespaced() {
  local units=/etc/systemd/system
  on sh -ec "cd /usr/share/doc/hushwire/examples
    cp alertmanager-netns.service $units
    install -D -m 644 -t $units/hushwire.service.d hushwire.service.d/container.conf
    install -D -m 644 -t $units/prometheus-alertmanager.service.d alertmanager.service.d/overlay.conf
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
  on sh -c "rm -r $units/alertmanager-netns.service $units/*.service.d; systemctl daemon-reload"
  sed -i 1,2d "$tree/etc/hushwire/hushwire.toml"
}

driver() {
  local run=(docker run --detach --restart always --network gossip --name alertmanager alertmanager)
  on sh -ec 'install -D -m 644 -t /etc/systemd/system/hushwire.service.d \
    /usr/share/doc/hushwire/examples/hushwire.service.d/docker-plugin.conf
    systemctl enable --quiet hushwire-docker.socket
    systemctl daemon-reload
    systemctl restart hushwire'
  on systemctl start docker || fail 'hushwire or Docker does not start'
  # Build an image of Debian's Alertmanager.
  on sh -ec 'program=/usr/bin/prometheus-alertmanager
    mkdir /root/image
    cp --parents --dereference --recursive $program $(ldd $program | grep -o "/lib[^ ]*") /etc/prometheus \
      /usr/share/prometheus /root/image
    tar --create --directory /root/image . | docker import --change "ENTRYPOINT [\"$program\"]" - alertmanager' >/dev/null
  on docker network create --driver hushwire --ipam-driver hushwire gossip >/dev/null || fail 'no network'
  # shellcheck disable=SC2046
  on "${run[@]}" --config.file=/etc/prometheus/alertmanager.yml --storage.path=/data \
    $(on hushwire alertmanager-flags) >/dev/null || fail 'no container'
  container_is_whole
  crashes
  on systemctl restart docker || fail 'Docker does not restart'
  container_is_whole
  on systemctl stop --quiet docker.socket docker hushwire
  on systemctl start hushwire docker || fail 'hushwire or Docker does not start again'
  container_is_whole
  container_without_hushwire
  at=1
  on docker rm --force alertmanager >/dev/null
  on docker network rm gossip >/dev/null || fail 'Docker keeps the network'
  on systemctl disable --now --quiet hushwire-docker.socket
  on systemctl stop docker.socket docker containerd
  on rm -r /etc/systemd/system/hushwire.service.d
}

# Docker tries no container again that could not start.
container_without_hushwire() {
  on systemctl stop --quiet hushwire
  kill_process "$(on docker inspect --format '{{.State.Pid}}' alertmanager)"
  container_is_whole
  on systemctl stop --quiet hushwire
  # systemd counts the starts of Docker.
  on systemctl reset-failed docker
  on systemctl restart docker || fail 'Docker does not restart without hushwire'
  container_is_whole
  # Without its key, hushwire does not know its address.
  on mv /etc/hushwire/private.key /root/
  on systemctl stop --quiet hushwire
  if on docker restart alertmanager 2>"$BOOT/refused"; then fail 'a container started without an address'; fi
  grep -q 'it cannot start: ' "$BOOT/refused" || fail "Docker: $(cat "$BOOT/refused")"
  on mv /root/private.key /etc/hushwire/
  container_is_whole
}

container_is_whole() {
  until_true 30 on docker exec alertmanager /usr/bin/prometheus-alertmanager --version || fail 'the container does not run'
  at=$(on docker inspect --format '{{.State.Pid}}' alertmanager)
  is_whole_within 30
}

# The machine has no private address after the reboot, so Debian's Alertmanager does not start with its default flags.
removal() {
  on systemctl daemon-reload
  on systemctl restart hushwire prometheus-alertmanager || fail 'hushwire or Alertmanager does not start'
  is_whole_within 30
  on dpkg --remove hushwire >"$BOOT/remove" 2>&1 || fail "dpkg: $(cat "$BOOT/remove")"
  alert after_removal
  power_off
  boot
  alert after_reboot
  no_plaintext
  on dpkg --install /root/new.deb >"$BOOT/install" 2>&1 || fail "dpkg: $(cat "$BOOT/install")"
  on systemctl restart hushwire prometheus-alertmanager || fail 'hushwire or Alertmanager does not start again'
  is_whole_within 30
}

purge() {
  on dpkg --purge hushwire >"$BOOT/purge" 2>&1 || fail "dpkg: $(cat "$BOOT/purge")"
  # These keep Alertmanager's gossip port closed, or are backups of the operator's files.
  on sh -c 'rm -r /etc/systemd/hushwire /etc/systemd/system-generators/hushwire /etc/default/*.hushwire-backup' ||
    fail 'the files that must stay are gone'
  on systemctl daemon-reload
  local left
  left=$(leftovers)
  [[ -z $left ]] || fail "left: $left"
}

# Prints the files, units, rules, interfaces and settings of hushwire.
leftovers() {
  on find / /run -xdev -path /root -prune -o -iname '*hushwire*' -not -path '/var/log/*' -print
  on systemctl list-units --all --no-legend 'hushwire*'
  rules | grep -i hush || true
  on ip -brief link | grep -e hush0 -e office0 || true
  on grep 1 /proc/sys/net/ipv4/ip_nonlocal_bind || true
}

install_new() {
  on dpkg --install /root/new.deb >"$BOOT/install" 2>&1 || fail "dpkg: $(cat "$BOOT/install")"
  configure
  on hushwire check || fail 'hushwire refuses the file'
  on systemctl enable --now --quiet hushwire || fail 'hushwire does not start'
  on systemctl restart prometheus-alertmanager || fail 'Alertmanager does not start'
  is_whole_within 30
  on systemctl disable --now --quiet prometheus-alertmanager
  on dpkg --purge hushwire >"$BOOT/purge" 2>&1 || fail "dpkg: $(cat "$BOOT/purge")"
}

# Writes the first key and the first configuration of the machine.
configure() {
  install -D -m 600 "$BOOT/peer/there.key" "$tree/etc/hushwire/private.key"
  install -m 644 "$BOOT/peer/blocks" "$tree/etc/hushwire/hushwire.toml"
}

# Without the package, the shipped units start the pod at boot. Its images are made of the programs that the steps before
# used.
quadlet() {
  local units=$tree/etc/containers/systemd
  configure
  mkdir -p "$units" "$tree/etc/alertmanager"
  cp config/pod/podman/*.{pod,container} "$units"
  cp "$BOOT/alertmanager.yml" "$tree/etc/alertmanager/"
  # This host may have the controller for podman's default limit in version 1 of the control groups.
  printf '[containers]\npids_limit = 0\n' >"$tree/etc/containers/containers.conf"
  on sh -ec 'dpkg-deb --extract /root/new.deb /root/package
    mkdir /root/hushwire
    cd /root/package/usr/bin
    cp --parents --dereference hushwire $(ldd hushwire | grep -o "/lib[^ ]*") /root/hushwire
    tar --create --directory /root/hushwire . |
      podman import --quiet --change "ENTRYPOINT [\"/hushwire\"]" --change "CMD [\"up\"]" - localhost/hushwire
    install -D /usr/bin/prometheus-alertmanager /root/image/bin/alertmanager
    tar --create --directory /root/image . |
      podman import --quiet --change "ENTRYPOINT [\"/usr/bin/prometheus-alertmanager\"]" \
        --change "WORKDIR /alertmanager" - docker.io/prom/alertmanager' >/dev/null
  power_off
  boot
  is_whole_within 60
  local before
  before=$(pod_process)
  on systemctl restart hushwire || fail 'hushwire does not restart'
  is_whole_within 30
  [[ $(pod_process) == "$before" ]] || fail 'Alertmanager was restarted'
  renewed pod_process on podman kill hushwire alertmanager-app >/dev/null || fail 'Alertmanager does not come back'
  is_whole_within 30
  no_plaintext
}

pod_process() {
  on podman inspect --format '{{.State.Pid}}' alertmanager-app
}
