# The steps of `boot.sh --short`: every kind of Alertmanager joins the overlay, and notifies whatever happens to hushwire.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2016 # boot.sh sets $tree and $booted; single quotes hold text for the booted machine

readonly DEBIAN=prometheus-alertmanager DEFAULTS=/etc/default/prometheus-alertmanager UNITS=/etc/systemd/system
readonly BASICS='--config.file=/etc/prometheus/alertmanager.yml --storage.path=/var/lib/prometheus/alertmanager'

short_steps() {
  step 'the RPM: install, reinstall and erase' rpm_package
  step 'install version 0.3, and upgrade' upgrade_from_0_3
  step 'beside another WireGuard' other_wireguard
  step 'a second overlay, hushwire@office' short_instance
  step 'TCP port 443' https_port
  step 'systemd without LoadCredential=' old_systemd
  step "Debian's unit, with flags of the operator" debian_unit
  step 'the binary is missing' missing_binary
  step 'a boot without the configuration' missing_configuration
  step 'roll back to version 0.3, and upgrade again' rollback
  step "Debian's unit: faults and removal" faults systemctl restart "$DEBIAN"
  step "removal with Debian's automatic drop-in" automatic_drop_in
  step 'other shapes of units' unit_shapes
  step 'attach reports only what it has seen' false_success
  step 'a wrapper script' wrapper
  step 'strict for a dynamic user' dynamic_user
  step 'removal with overlay addresses in files' hard_coded_addresses
  step 'a hand-written unit' own_unit
  step 'a hand-written unit: shutdown' shutdown_is_announced
  step 'a hand-written unit: faults and removal' faults systemctl restart own
  step 'Docker and Compose' compose
  step 'Compose: shutdown' shutdown_is_announced
  step 'Compose: faults and removal' faults docker-compose -f /root/launcher.yml restart
  step 'Compose: removal while Alertmanager joins' removal_during_join
  step 'the former cluster, and a migration from it' former_cluster
}

# succeeds COMMAND...: runs a command on the machine, and keeps its output.
succeeds() {
  on "$@" >"$BOOT/said" 2>&1 || fail "$*: $(<"$BOOT/said")"
}

# refuses TEXT COMMAND...: runs a command that must fail with this text.
refuses() {
  if on "${@:2}" >"$BOOT/said" 2>&1; then fail "${*:2} succeeded: $(<"$BOOT/said")"; fi
  said "$1"
}

said() {
  tr -s ' \n' ' ' <"$BOOT/said" | grep --fixed-strings -e "$1" >/dev/null || fail "no \"$1\" in: $(<"$BOOT/said")"
}

# listens ADDRESS: waits for Alertmanager's API, and checks its gossip port. An empty address means closed.
listens() {
  local found
  until_true 60 on curl --silent --fail 127.0.0.1:9093/-/ready || fail 'Alertmanager does not start'
  found=$(on ss -Hltn 'sport = 9094' | awk '{print $4}')
  [[ $found == "$1" ]] || fail "the gossip port is at '$found', not at '$1'"
}

is_member() {
  listens 10.99.0.2:9094
  is_whole_within 60
}

# has_argument UNIT ARGUMENT
has_argument() {
  on grep --quiet --null-data --line-regexp --fixed-strings -e "$2" "/proc/$(main_pid "$1")/cmdline" ||
    fail "$1 has lost the argument $2"
}

restart() {
  on systemctl reset-failed
  succeeds systemctl restart "$@"
}

reinstall() {
  succeeds dpkg --install /root/new.deb
  restart hushwire
}

upgrade_from_0_3() {
  succeeds dpkg --install /root/0.3.deb
  start_peer --cluster.reconnect-interval=1s
  succeeds systemctl enable --now hushwire
  succeeds systemctl enable --now "$DEBIAN"
  is_member
  create_state
  local before
  before=$(main_pid "$DEBIAN")
  install_keeping_state /root/new.deb
  has_no_private_directories
  succeeds hushwire status --json
  said "\"version\": \"$(target/image/hushwire --version | cut -d ' ' -f 2)\""
  is_member
  [[ $(main_pid "$DEBIAN") == "$before" ]] || fail 'the upgrade restarted Alertmanager'
  restart "$DEBIAN"
  is_member
  sed -i '/^allow = /a strict = ["prometheus", "nobody"]' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  succeeds hushwire check
  said 'strict for user prometheus, nobody'
}

debian_unit() {
  local line="ARGS='--cluster.listen-address=\"\" --cluster.peer-timeout 1s --cluster.settle-timeout=1s'"
  echo "$line" >"$tree$DEFAULTS"
  restart "$DEBIAN"
  listens ''
  refuses "$DEFAULTS, line 1, sets --cluster.listen-address" hushwire doctor
  said "hushwire attach $DEBIAN.service"
  refuses "$DEBIAN.service" hushwire attach alertmanagr
  refuses 'dbus.service runs no Alertmanager' hushwire attach dbus
  [[ ! -e $tree/etc/systemd/hushwire ]] || fail 'another service has a record'
  succeeds hushwire attach "$DEBIAN" --no-timers
  is_member
  if on grep --quiet reconnect-interval "/proc/$(main_pid "$DEBIAN")/cmdline"; then fail '--no-timers has no effect'; fi
  succeeds hushwire attach "$DEBIAN"
  is_member
  has_argument "$DEBIAN" 1s
  has_argument "$DEBIAN" --cluster.reconnect-interval=1s
  [[ $(<"$tree$DEFAULTS") == "$line" ]] || fail "$DEFAULTS was edited"
  succeeds hushwire attach "$DEBIAN"
  said already
  refuses 'Permission denied' setpriv --reuid prometheus cat /etc/hushwire/private.key
}

missing_binary() {
  on mv /usr/bin/hushwire /root/
  succeeds systemctl daemon-reload
  restart "$DEBIAN"
  listens ''
  on mv /root/hushwire /usr/bin/
}

missing_configuration() {
  on mv /etc/hushwire/hushwire.toml /root/
  power_off
  boot
  notifies 10.99.0.2:9094
  is_member
  on mv /root/hushwire.toml /etc/hushwire/
  restart hushwire
}

# The file has `strict`, which version 0.3 refuses.
rollback() {
  install_keeping_state /root/0.3.deb
  wg_finds hush0
  succeeds hushwire status --json
  said '"version": "0.3.0"'
  power_off
  boot
  is_member
  install_keeping_state /root/new.deb
  has_no_private_directories
  restart "$DEBIAN"
  is_member
}

is_peer_alone() {
  curl --silent 127.0.0.1:9093/metrics | grep -x 'alertmanager_cluster_members 1'
}

# Without a leave, the peer needs 5 s to notice.
shutdown_is_announced() {
  power_off
  until_true 2 is_peer_alone || fail 'the peer still lists the member after a shutdown'
  boot
  is_member
}

# notifies ADDRESS: checks the gossip port, a notification, and the capture.
notifies() {
  listens "$1"
  alert "alert$((++alerts))_"
  no_plaintext
}

# faults COMMAND...: the command restarts Alertmanager.
faults() {
  break_configuration
  restart hushwire
  succeeds "$@"
  notifies 10.99.0.2:9094
  is_member
  succeeds systemctl stop hushwire
  succeeds "$@"
  notifies 10.99.0.2:9094
  power_off
  boot
  notifies 10.99.0.2:9094
  is_member
  succeeds dpkg --remove hushwire
  notifies ''
  power_off
  boot
  notifies ''
  repair_configuration
  reinstall
}

automatic_drop_in() {
  echo 'ARGS=""' >"$tree$DEFAULTS"
  # A member without cluster flags gets Alertmanager's default back, and keeps it. No peer must learn of it.
  succeeds systemctl stop hushwire
  # Without flags, Alertmanager needs a private address.
  refuses 'does not stay up It was rolled back' hushwire detach "$DEBIAN" --restore
  succeeds ip address add 10.1.0.2/32 dev eth0
  succeeds hushwire detach "$DEBIAN" --restore
  listens '*:9094'
  succeeds dpkg --remove hushwire
  restart "$DEBIAN"
  listens '*:9094'
  succeeds sh -ec "$(sed -n '/^rm -r \/etc\/systemd\/hushwire/,/^```/p' config/operations/README.md | sed '$d')"
  [[ ! -e $tree/etc/systemd/hushwire ]] || fail 'the cleanup of the operations page leaves files'
  restart "$DEBIAN"
  listens '*:9094'
  succeeds systemctl stop "$DEBIAN"
  reinstall
  restart "$DEBIAN"
  is_member
  succeeds dpkg --remove hushwire
  listens ''
  restart "$DEBIAN"
  listens ''
  echo 'ARGS="--cluster.listen-address 127.0.0.1:9094"' >"$tree$DEFAULTS"
  restart "$DEBIAN"
  listens 127.0.0.1:9094
  echo 'ARGS=""' >"$tree$DEFAULTS"
  reinstall
  restart "$DEBIAN"
  is_member
  succeeds systemctl disable --now "$DEBIAN"
  forget_record "$DEBIAN"
}

# unit NAME <LINES: writes a service.
unit() {
  { printf '[Install]\nWantedBy=multi-user.target\n[Service]\nUser=prometheus\n' && cat; } >"$tree$UNITS/$1.service"
  succeeds systemctl daemon-reload
}

forget() {
  succeeds systemctl stop "$1"
  rm -rf "$tree$UNITS/${1%@*}"*.service*
  forget_record "$1"
}

forget_record() {
  rm -f "$tree/etc/systemd/hushwire/$1.service"
  succeeds systemctl daemon-reload
}

# round_trip UNIT ARGUMENT: attaches, detaches and restores a unit that listens on loopback. The argument must survive.
round_trip() {
  restart "$1"
  succeeds hushwire attach "$1"
  listens 10.99.0.2:9094
  has_argument "$1" "$2"
  succeeds hushwire detach "$1"
  listens ''
  has_argument "$1" "$2"
  succeeds hushwire detach "$1" --restore
  listens 127.0.0.1:9094
  forget "$1"
}

unit_shapes() {
  on ln /usr/bin/prometheus-alertmanager /usr/local/bin/alertmanager
  on ln /usr/bin/prometheus-alertmanager /usr/local/bin/am
  # In the style of the prometheus.prometheus role: continuation lines and a sandbox.
  unit role <<END
ExecStart=/usr/local/bin/alertmanager \\
  --cluster.listen-address=127.0.0.1:9094 \\
# a comment
  $BASICS \\
  --web.external-url='http://example.org?a b%%20'
SyslogIdentifier=alertmanager
CapabilityBoundingSet=
NoNewPrivileges=true
MemoryDenyWriteExecute=true
PrivateUsers=true
PrivateTmp=true
ProtectSystem=strict
ReadWritePaths=/var/lib/prometheus
StateDirectory=role
END
  round_trip role '--web.external-url=http://example.org?a b%20'
  suse_unit '--cluster.listen-address 127.0.0.1:9094 --log.level=warn'
  round_trip suse --log.level=warn
  # An instance of a template, with CRLF, prefixes, another name for the binary, and an @file.
  printf -- '--cluster.listen-address\n127.0.0.1:9094\n' >"$tree/etc/prometheus/flags"
  unit am@ <<<"ExecStart = -@/usr/local/bin/am am $BASICS @/etc/prometheus/flags --log.level=%i"$'\r'
  round_trip am@debug --log.level=debug

  # This unit cannot start through a shell.
  unit closed <<<"ExecStart=/usr/local/bin/am $BASICS --cluster.listen-address="$'\nInaccessiblePaths=/bin/sh'
  restart closed
  refuses 'rolled back' hushwire attach closed
  listens ''
  forget closed

  # Another Alertmanager has the gossip port.
  restart "$DEBIAN"
  listens 10.99.0.2:9094
  unit second <<<"ExecStart=/usr/local/bin/am $BASICS --web.listen-address=:9193 --cluster.listen-address=127.0.0.1:9194"
  restart second
  refuses 'cannot join the overlay (cannot bind 10.99.0.2:9094' hushwire attach second
  until_true 60 on sh -c "ss -Hltn 'sport = 9194' | grep ." || fail 'it is not back on its own flags'
  refuses 'set `port = 9194` in [gossip]' hushwire attach second --migrate listen
  forget second
  succeeds systemctl stop "$DEBIAN"
}

false_success() {
  local command="alertmanager --config.file=/etc/prometheus/own.yml ${BASICS#* } --cluster.listen-address=" before
  cp "$BOOT/alertmanager.yml" "$tree/etc/prometheus/own.yml"
  printf 'basic_auth_users: {a: "$2y$10$X0h1gDsPszWURQaxFh.zoubFi6DXncSjhoQNJgRrnGs7EsimhC7zG"}\n' >"$tree/etc/prometheus/web.yml"
  unit seen <<<"ExecStart=$command"$'\nRestart=always\nEnvironment=PATH=/nowhere mode=mine config=mine'
  restart seen
  listens ''
  before=$(main_pid seen)
  echo 'typo: 1' >>"$tree/etc/prometheus/own.yml"
  refuses 'would not start again' hushwire attach seen
  [[ $(main_pid seen) == "$before" && ! -e $tree/etc/systemd/hushwire/seen.service ]] || fail 'something was changed'
  cp "$BOOT/alertmanager.yml" "$tree/etc/prometheus/own.yml"
  on cat "/proc/$before/environ" | tr '\0' '\n' | grep -vE '^(INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID)=' | sort >"$BOOT/before"
  succeeds hushwire attach seen
  said 'joined: here'
  on cat "/proc/$(main_pid seen)/environ" | tr '\0' '\n' |
    grep -vE '^(INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID|HUSHWIRE_EXEC)=' | sort | diff "$BOOT/before" - ||
    fail 'its environment was changed'
  # Hardened later, it starts with its own flags.
  unit seen <<<"ExecStart=$command"$'\nNoExecPaths=/\nExecPaths=/usr/local/bin/alertmanager /usr/lib'
  restart seen
  listens ''
  refuses 'the generator cannot wrap' hushwire doctor
  forget seen

  unit seen <<<"ExecStart=$command --web.config.file=/etc/prometheus/web.yml"
  restart seen
  succeeds hushwire attach seen
  said 'joined: here'
  forget seen
  # The running process does not have the mistyped flag yet.
  unit seen <<<"ExecStart=$command \$MORE"$'\nEnvironmentFile=-/etc/default/seen'
  restart seen
  listens ''
  echo 'MORE="--log.level=warn --cluster.typo"' >"$tree/etc/default/seen"
  refuses "unknown long flag '--cluster.typo'" hushwire attach seen
  rm "$tree/etc/default/seen"
  succeeds nft 'table inet sandbox { chain out { type filter hook output priority 0; skuid prometheus oifname hush0 drop; }
    chain in { type filter hook input priority 0; iifname hush0 th dport 9094 drop; }; }'
  refuses 'does not join 10.99.0.1:9094' hushwire attach seen
  # As with IPAddressDeny=any, which needs BPF, this machine cannot reach it either.
  succeeds nft add rule inet sandbox in ip daddr 10.99.0.2 tcp dport 9094 drop
  refuses IPAddressAllow= hushwire attach seen
  succeeds nft delete table inet sandbox
  forget seen
  # The generator does not read the drop-ins for a prefix of the name.
  mkdir "$tree$UNITS/seen-.service.d"
  printf '[Service]\nExecStart=\nExecStart=%s --log.level=warn\n' "$command" >"$tree$UNITS/seen-.service.d/all.conf"
  unit seen-a <<<"ExecStart=$command"
  refuses 'the generator has found another command' hushwire attach seen-a
  forget seen-a
}

# suse_unit FLAGS: writes a unit in the style of SUSE's.
suse_unit() {
  mkdir -p "$tree/etc/sysconfig"
  echo "ARGS=\"$1\"" >"$tree/etc/sysconfig/prometheus-alertmanager"
  unit suse <<END
EnvironmentFile=-/etc/sysconfig/prometheus-alertmanager
ExecStart=/usr/bin/prometheus-alertmanager ${BASICS//=/ } \$ARGS
END
}

wrapper() {
  local script=/usr/local/bin/start.sh
  printf '#!/bin/sh\nexec /usr/local/bin/alertmanager \\\n  %s --cluster.listen-address="10.99.0.2:9094"\n' "$BASICS" \
    >"$tree$script"
  chmod 755 "$tree$script"
  unit wrapped <<<"ExecStart=$script"
  refuses "$script:3:" dpkg --remove hushwire
  succeeds hushwire status
  sed -i s/10.99.0.2/127.0.0.1/ "$tree$script"
  refuses "In $script, line 2, replace" hushwire attach wrapped
  [[ ! -e $tree/etc/systemd/hushwire/wrapped.service ]] || fail 'a refused attach has left a record'
  sed -n '/^with$/{n;p}' "$BOOT/said" | sed -i -e '2r /dev/stdin' -e 2d "$tree$script"
  round_trip wrapped "${BASICS% *}"
}

# Its old peer is a listener on this host, which must get no byte.
dynamic_user() {
  local file=$tree/etc/hushwire/hushwire.toml
  cp "$file" "$BOOT/hushwire.toml"
  sed -i 's/^strict = .*/strict = "dynamic"/' "$file"
  succeeds systemctl reload hushwire
  perl -MIO::Socket::INET -e '$| = 1; my $server = IO::Socket::INET->new(LocalPort => 9096, Listen => 9) or die "$!\n";
    my $client = $server->accept; print STDERR "connected\n"; $client->recv(my $data, 99); print $data' \
    >"$BOOT/received" 2>"$BOOT/connected" &
  started+=("$!")
  succeeds systemd-run --unit dynamic --property DynamicUser=yes /usr/local/bin/alertmanager "${BASICS% *}" \
    --storage.path=/tmp --cluster.listen-address=192.0.2.2:9096 --cluster.peer=192.0.2.1:9096
  until_true 60 on curl --silent --fail 127.0.0.1:9093/-/ready || fail 'Alertmanager does not start'
  until_true 30 test -s "$BOOT/connected" || fail 'it does not try to join'
  [[ ! -s $BOOT/received ]] || fail 'its first join is not blocked'
  succeeds systemctl stop dynamic
  cp "$BOOT/hushwire.toml" "$file"
  succeeds systemctl reload hushwire
}

hard_coded_addresses() {
  local flags
  flags=$(on hushwire alertmanager-flags)
  suse_unit "$flags"
  unit stopped <<<"ExecStart=/usr/local/bin/alertmanager $BASICS $flags"
  unit direct <<<"ExecStart=/usr/bin/hushwire exec -- /usr/local/bin/alertmanager $BASICS"
  unit edited <<<"ExecStart=/usr/local/bin/alertmanager $BASICS $flags"
  succeeds hushwire alertmanager-flags --remove-from "$UNITS/edited.service"
  # Neither a machine's name nor its endpoint is an overlay address.
  sed -i 's/"there"/"192.0.2.2"/' "$tree/etc/hushwire/hushwire.toml"
  unit other <<<"ExecStart=/usr/local/bin/alertmanager $BASICS --cluster.listen-address=192.0.2.2:9094"
  restart suse
  is_member
  unit needy <<END
ExecStartPre=+/usr/bin/hushwire check
ExecStart=/usr/local/bin/alertmanager $BASICS
[Unit]
Requires=hushwire.service
END
  refuses 'Requires=hushwire.service Replace' dpkg --remove hushwire
  said 'hushwire check Remove the call'
  forget needy
  succeeds dpkg --remove hushwire
  listens ''
  forget suse
  local name
  for name in stopped direct edited; do
    restart "$name"
    listens ''
    forget "$name"
  done
  restart other
  listens 192.0.2.2:9094
  forget other
  reinstall
}

own_unit() {
  local flags="$BASICS --cluster.peer-timeout=1s --cluster.settle-timeout=1s"
  unit own <<<"ExecStart=/usr/local/bin/alertmanager $BASICS --cluster.listen-address="
  succeeds systemctl enable --now own
  succeeds hushwire attach own
  is_member
  # A later change of the operator takes effect.
  mkdir "$tree$UNITS/own.service.d"
  printf '[Service]\nExecStart=\nExecStart=alertmanager %s %s\n' "$flags" \
    '--cluster.listen-address=192.0.2.2:9094 --cluster.peer=192.0.2.1:9095' >"$tree$UNITS/own.service.d/override.conf"
  succeeds systemctl daemon-reload
  restart own
  is_member
  has_argument own --cluster.peer-timeout=1s
  # So does a prefix, in a drop-in that sorts after ours.
  local late=$tree$UNITS/own.service.d/zzzz.conf
  printf '[Service]\nExecStart=\nExecStart=env GOGC=50 setpriv --no-new-privs -- alertmanager %s\n' "$flags" >"$late"
  succeeds systemctl daemon-reload
  restart own
  is_member
  succeeds hushwire attach own
  said already
  # Inside a shell line, Alertmanager keeps its own flags, and everything names that line.
  printf "[Service]\nExecStart=\nExecStart=sh -c 'exec alertmanager %s --cluster.listen-address=192.0.2.2:9094'\n" "$flags" >"$late"
  succeeds systemctl daemon-reload
  restart own
  listens 192.0.2.2:9094
  refuses "zzzz.conf, line 3, replace" hushwire doctor
  until_true 20 on sh -c 'hushwire status | grep -F zzzz.conf' || fail "status names no line: $(on hushwire status)"
  succeeds journalctl --unit own
  said 'the cluster flags are unchanged'
  no_plaintext
  rm "$late"
  succeeds systemctl daemon-reload
  restart own
  is_member
}

compose() {
  succeeds systemctl disable --now own
  succeeds systemctl enable --now docker
  # Debian's binary, in the layout and with the user of the official image.
  succeeds sh -ec 'mkdir /root/stock && cd /root/stock
    cp --parents --dereference --recursive $(ldd /usr/local/bin/am | grep -o "/lib[^ ]*") /usr/share/prometheus .
    install -D /usr/local/bin/am bin/alertmanager
    install -D -m 644 -t etc/alertmanager /etc/prometheus/alertmanager.yml
    install -d -o nobody alertmanager
    tar --create . | docker import --change "ENTRYPOINT [\"/bin/alertmanager\"]" --change "USER 65534" - prom/alertmanager'
  succeeds docker create --name fragile --volume /usr/bin/hushwire:/hushwire prom/alertmanager
  refuses 'container fragile mounts /usr/bin/hushwire' dpkg --remove hushwire
  succeeds sh -ec "$(awk '/^```$/ {exit} found; /^```sh/ {found = 1}' config/docker/README.md)"
  is_member
  succeeds docker rm --force alertmanager fragile
  sed 's/.*- --storage.path.*/&\n      - --cluster.peer-timeout=1s\n      - --cluster.settle-timeout=1s/' \
    config/docker/launcher.yml >"$tree/root/launcher.yml"
  succeeds docker-compose -f /root/launcher.yml up --detach
  is_member
}

# The launcher runs Alertmanager alone when the removal begins, and has restarted it before hushwire stops.
removal_during_join() {
  local container
  is_member
  succeeds dpkg --remove hushwire
  listens ''
  container=$(on docker ps --quiet)
  succeeds docker kill --signal STOP "$container"
  reinstall
  install -D /dev/stdin "$tree/root/late/systemctl" <<END
#!/bin/sh
if [ "\$*" = 'stop hushwire*.socket hushwire*.service' ]; then
  docker kill --signal CONT $container
  timeout 60 sh -c 'until ss -Hltn | grep -F 10.99.0.2:9094; do sleep 0.1; done' >/root/late/joined
fi
exec /usr/bin/systemctl "\$@"
END
  succeeds env "PATH=/root/late:$PATH" dpkg --remove hushwire
  succeeds test -s /root/late/joined
  listens ''
  reinstall
}

has_two_members() {
  curl --silent 127.0.0.1:9193/metrics | grep '^alertmanager_cluster_members 2'
}

# This step gossips in plaintext, and so comes last.
former_cluster() {
  is_whole_within 60
  succeeds docker-compose -f /root/launcher.yml down
  no_plaintext
  refuses 'strict blocks' hushwire attach own --migrate listen
  sed -i '/^strict/d' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  prometheus-alertmanager --config.file="$BOOT/alertmanager.yml" --storage.path="$BOOT/peer/former" \
    --web.listen-address=127.0.0.1:9193 --cluster.listen-address=192.0.2.1:9095 >/dev/null 2>&1 &
  started+=("$!")
  # As the message of the removal says.
  rm "$tree/etc/systemd/hushwire/own.service"
  restart own
  listens 192.0.2.2:9094
  until_true 60 has_two_members || fail 'the former cluster does not form'
  until_true 10 test -s "$BOOT/clear" || fail 'the capture cannot see plaintext'
  refuses migration/README.md hushwire attach own
  listens 192.0.2.2:9094
  succeeds hushwire attach own --migrate listen
  listens '*:9094'
  refuses 'it runs with --migrate listen' hushwire doctor
  succeeds hushwire attach own --force
  listens 10.99.0.2:9094
}
