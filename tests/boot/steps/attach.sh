# Steps for `attach`, `detach` and the removal, with each kind of unit for Alertmanager.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly BASICS='--config.file=/etc/prometheus/alertmanager.yml --storage.path=/var/lib/prometheus/alertmanager'
readonly TIMERS='--cluster.peer-timeout=1s --cluster.settle-timeout=1s'

debian_unit() {
  with_strict_tunnel
  echo "$OPERATOR_ARGS" >"$tree$DEFAULTS"
  succeeds systemctl enable --now "$DEBIAN"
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
  [[ $(<"$tree$DEFAULTS") == "$OPERATOR_ARGS" ]] || fail "$DEFAULTS was edited"
  succeeds hushwire attach "$DEBIAN"
  said already
  succeeds systemctl disable hushwire
  succeeds hushwire attach "$DEBIAN"
  said 'run `systemctl enable hushwire`'
  succeeds hushwire doctor
  said '! the unit hushwire is not enabled'
  refuses 'Permission denied' setpriv --reuid prometheus cat /etc/hushwire/private.key
  refuses private.key setpriv --reuid prometheus hushwire check
  # The service can read the key.
  has_not_said 'falls back'
}

missing_binary() {
  with_attached_debian_member
  on mv /usr/bin/hushwire /root/
  succeeds systemctl daemon-reload
  restart "$DEBIAN"
  listens ''
}

flagless_unit() {
  with_attached_debian_member
  echo 'ARGS=""' >"$tree$DEFAULTS"
  # A member without cluster flags gets Alertmanager's default back, and keeps it. No peer must learn of it.
  succeeds systemctl stop hushwire
  # Without flags, Alertmanager needs a private address.
  refuses 'does not stay up It was rolled back' hushwire detach "$DEBIAN" --restore --force
  succeeds ip address add 10.1.0.2/32 dev eth0
  succeeds hushwire detach "$DEBIAN" --restore --force
  listens '*:9094'
  succeeds dpkg --remove hushwire
  [[ ! -e $tree/etc/systemd/hushwire ]] || fail 'the removal has changed a unit that is not attached'

  # A new installation leaves the unit as it is.
  reinstall
  succeeds systemctl stop hushwire
  restart "$DEBIAN"
  listens '*:9094'
  succeeds hushwire attach "$DEBIAN"
  succeeds dpkg --remove hushwire
  listens ''
  succeeds sh -ec "$(guide_block block:delete-records)"
  [[ ! -e $tree/etc/systemd/hushwire ]] || fail 'the cleanup of the operations page leaves files'
  restart "$DEBIAN"
  listens '*:9094'
}

forget() {
  succeeds systemctl stop "$1"
  rm -rf "$tree$UNITS/${1%@*}"*.service*
  rm -f "$tree/etc/systemd/hushwire/$1.service"
  succeeds systemctl daemon-reload
}

# round_trip UNIT ARGUMENT: attaches, detaches and restores a unit that listens on loopback. The argument must survive.
round_trip() {
  restart "$1"
  listens 127.0.0.1:9094
  succeeds hushwire attach "$1"
  listens 10.99.0.2:9094
  has_argument "$1" "$2"
  succeeds hushwire detach "$1"
  listens ''
  has_argument "$1" "$2"
  succeeds hushwire detach "$1" --restore --force
  listens 127.0.0.1:9094
  forget "$1"
}

unit_shapes() {
  with_strict_tunnel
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
}

systemd_variables() {
  local command="ExecStart=/usr/local/bin/alertmanager ${BASICS#* } --cluster.listen-address=127.0.0.1:9094"
  with_strict_tunnel
  succeeds sh -ec 'install -D -m 644 $0 /etc/am/am.yml; install -m 644 $0 ~prometheus/am.yml' /etc/prometheus/alertmanager.yml
  unit am <<<"$command --config.file=\${HOME}/am.yml"
  round_trip am --config.file=/var/lib/prometheus/am.yml
  unit am <<<"$command --config.file=\${CONFIGURATION_DIRECTORY}/am.yml"$'\nConfigurationDirectory=am'
  round_trip am --config.file=/etc/am/am.yml

  unit am <<<"$command --config.file=\${CREDENTIALS_DIRECTORY}/am.yml"$'\nLoadCredential=am.yml:/etc/am/am.yml'
  restart am
  listens 127.0.0.1:9094
  succeeds hushwire attach am
  # The flags of the next start are still tested.
  cp "$tree$UNITS/am.service" "$work/unit"
  sed -i 's#}/am.yml#}/typo.yml#' "$tree$UNITS/am.service"
  refuses /run/credentials/am.service/typo.yml dpkg --remove hushwire
  cp "$work/unit" "$tree$UNITS/am.service"
  succeeds dpkg --remove hushwire
  listens ''
}

unit_dependencies() {
  local link=$UNITS/own.service.requires/hushwire.service kind
  with_own_member
  blocks_removal own.service.d/needs.conf PartOf=hushwire.service 'needs.conf:2:PartOf=hushwire.service Replace'
  blocks_removal own.service.d/needs.conf $'PartOf=network.target \\\n  hushwire.service' 'own.service would stop, because it has PartOf=hushwire.service'
  blocks_removal hushwire.service.d/stops.conf PropagatesStopTo=own.service 'it has StopPropagatedFrom=hushwire.service'

  printf '[Unit]\nPartOf=stack.target\n' >"$tree$UNITS/own.service.d/stack.conf"
  blocks_removal stack.target Requires=hushwire.service 'own.service would stop, because stack.target has Requires='
  printf '[Unit]\nWants=hushwire.service\n' >"$tree$UNITS/stack.target"

  # Nothing shows what this unit runs. It counts only while it is active.
  unit compose <<<$'Type=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true'
  succeeds systemctl start compose
  for kind in Requires Requisite BindsTo PartOf StopPropagatedFrom; do
    blocks_removal compose.service.d/needs.conf "$kind=hushwire.service" "compose.service would stop, because it has $kind="
  done
  succeeds systemctl is-active compose
  succeeds systemctl add-requires compose.service hushwire.service
  succeeds systemctl stop compose

  succeeds systemctl add-requires own.service hushwire.service
  refuses "Delete $link" dpkg --remove hushwire
  is_member
  rm "$tree$link"
  succeeds dpkg --remove hushwire
  listens ''
  restart own
  listens ''
}

# blocks_removal FILE SETTING TEXT: the removal fails with this text while FILE has the setting.
blocks_removal() {
  printf '[Unit]\n%s\n' "$2" | install -D -m 644 /dev/stdin "$tree$UNITS/$1"
  refuses "$3" dpkg --remove hushwire
  rm "$tree$UNITS/$1"
}

failed_attach() {
  local before
  with_strict_tunnel
  # This unit cannot start through a shell.
  unit closed <<<"ExecStart=/usr/local/bin/am $BASICS --cluster.listen-address="$'\nInaccessiblePaths=/bin/sh'
  restart closed
  listens ''
  refuses 'rolled back' hushwire attach closed
  listens ''
  forget closed

  # Another program has the gossip port.
  start_neighbour
  unit plain <<<"ExecStart=/usr/local/bin/am $BASICS --cluster.listen-address="
  restart plain
  listens 0.0.0.0:9094
  before=$(main_pid plain)
  refuses 'neighbour.service) listens on 0.0.0.0:9094' hushwire attach plain
  said 'set `[gossip] port`'
  [[ $(main_pid plain) == "$before" ]] || fail 'attach has restarted it in vain'
  forget plain
  forget neighbour

  # Another Alertmanager has the gossip port.
  succeeds hushwire attach "$DEBIAN"
  restart "$DEBIAN"
  listens 10.99.0.2:9094
  unit second <<<"ExecStart=/usr/local/bin/am $BASICS --web.listen-address=:9193 --cluster.listen-address=127.0.0.1:9194"
  restart second
  until_true 60 has_listener 9193 || fail 'the second Alertmanager does not start'
  refuses 'cannot join the overlay (cannot bind 10.99.0.2:9094' hushwire attach second
  until_true 60 has_listener 9194 || fail 'it is not back on its own flags'
  refuses 'set `port = 9194` in [gossip]' hushwire attach second --migrate listen
}

false_success() {
  local command="alertmanager --config.file=/etc/prometheus/own.yml ${BASICS#* } --cluster.listen-address=" before
  with_strict_tunnel
  cp "$work/alertmanager.yml" "$tree/etc/prometheus/own.yml"
  printf 'basic_auth_users: {a: "$2y$10$X0h1gDsPszWURQaxFh.zoubFi6DXncSjhoQNJgRrnGs7EsimhC7zG"}\n' >"$tree/etc/prometheus/web.yml"
  unit seen <<<"ExecStart=$command"$'\nRestart=always\nEnvironment=PATH=/nowhere mode=mine config=mine'
  restart seen
  listens ''
  before=$(main_pid seen)
  echo 'typo: 1' >>"$tree/etc/prometheus/own.yml"
  refuses 'would not start again' hushwire attach seen
  [[ $(main_pid seen) == "$before" && ! -e $tree/etc/systemd/hushwire/seen.service ]] || fail 'something was changed'
  cp "$work/alertmanager.yml" "$tree/etc/prometheus/own.yml"
  on cat "/proc/$before/environ" | tr '\0' '\n' | grep -vE '^(INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID)=' | sort >"$work/before"
  succeeds hushwire attach seen
  said 'joined: here'
  on cat "/proc/$(main_pid seen)/environ" | tr '\0' '\n' |
    grep -vE '^(INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID|HUSHWIRE_EXEC)=' | sort | diff "$work/before" - ||
    fail 'its environment was changed'
  # Hardened later, it starts with its own flags.
  unit seen <<<"ExecStart=$command"$'\nNoExecPaths=/\nExecPaths=/usr/local/bin/alertmanager /usr/lib'
  restart seen
  listens ''
  refuses 'the generator cannot wrap' hushwire doctor
  forget seen

  unit seen <<<"ExecStart=$command --web.config.file=/etc/prometheus/web.yml"
  restart seen
  until_true 60 has_listener 9093 || fail 'Alertmanager does not start'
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
  # The rollback restores the flags that were running, and not those of the next start.
  succeeds hushwire attach seen --no-restart
  refuses 'It was rolled back' hushwire attach seen
  listens ''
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

wrapper_script() {
  local script=/usr/local/bin/start.sh
  with_strict_tunnel
  printf '#!/bin/sh\nexec /usr/local/bin/alertmanager \\\n  %s --cluster.listen-address="10.99.0.2:9094"\n' "$BASICS" \
    >"$tree$script"
  chmod 755 "$tree$script"
  unit wrapped <<<"ExecStart=$script"
  refuses "$script:3:" dpkg --remove hushwire
  succeeds hushwire status
  sed -i s/10.99.0.2/127.0.0.1/ "$tree$script"
  refuses "In $script, line 2, replace" hushwire attach wrapped
  [[ ! -e $tree/etc/systemd/hushwire/wrapped.service ]] || fail 'a refused attach has left a record'
  sed -n '/^with$/{n;p}' "$work/said" | sed -i -e '2r /dev/stdin' -e 2d "$tree$script"
  round_trip wrapped "${BASICS% *}"
}

# Its old peer is a listener on this host, which must get no byte.
dynamic_user() {
  with_strict_tunnel
  # The capture would count the empty packets of its connection.
  expects_plaintext=true
  sed -i 's/^strict = .*/strict = "dynamic"/' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  perl -MIO::Socket::INET -e '$| = 1; my $server = IO::Socket::INET->new(LocalAddr => "192.0.2.1:9094", Listen => 9) or die "$!\n";
    my $client = $server->accept; print STDERR "connected\n"; $client->recv(my $data, 99); print $data' \
    >"$work/received" 2>"$work/connected" &
  until_true 30 sh -c "ss -Hltn 'src 192.0.2.1:9094' | grep ." || fail 'the listener does not start'
  succeeds systemd-run --unit dynamic --property DynamicUser=yes /usr/local/bin/alertmanager "${BASICS% *}" \
    --storage.path=/tmp --cluster.listen-address=192.0.2.2:9094 --cluster.peer=192.0.2.1:9094
  until_true 60 on curl --silent --fail 127.0.0.1:9093/-/ready || fail 'Alertmanager does not start'
  until_true 30 test -s "$work/connected" || fail 'it does not try to join'
  succeeds systemctl stop dynamic
  [[ ! -s $work/received ]] || fail 'its first join is not blocked'
  if grep ' 192.0.2.2.* > .*length [1-9]' "$work/clear"; then fail 'it has sent plaintext'; fi
}

hard_coded_addresses() {
  local flags
  with_strict_tunnel
  flags=$(on hushwire alertmanager-flags)
  suse_unit "$flags"
  unit stopped <<<"ExecStart=/usr/local/bin/alertmanager $BASICS $flags"
  unit direct <<<"ExecStart=/usr/bin/hushwire exec -- /usr/local/bin/alertmanager $BASICS"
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
  for name in stopped direct; do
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
  local flags="$BASICS $TIMERS"
  with_own_member
  # A later change of the operator takes effect.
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

own_shutdown() {
  with_own_member
  shutdown_is_announced
}

own_faults() {
  with_own_member
  faults systemctl restart own
}

has_two_members() {
  curl --silent 127.0.0.1:9193/metrics | grep '^alertmanager_cluster_members 2'
}

former_cluster() {
  with_own_member
  succeeds dpkg --remove hushwire
  succeeds systemctl stop own
  reinstall
  no_plaintext
  expects_plaintext=true
  refuses 'strict blocks' hushwire attach own --migrate listen
  sed -i '/^strict/d' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  prometheus-alertmanager --config.file="$work/alertmanager.yml" --storage.path="$work/peer/former" \
    --web.listen-address=127.0.0.1:9193 --cluster.listen-address=192.0.2.1:9095 >/dev/null 2>&1 &
  # As the message of the removal says.
  rm "$tree/etc/systemd/hushwire/own.service"
  restart own
  listens 192.0.2.2:9094
  until_true 60 has_two_members || fail 'the former cluster does not form'
  until_true 10 test -s "$work/clear" || fail 'the capture cannot see plaintext'
  refuses 'first run `hushwire attach own.service --migrate listen`' hushwire attach own
  said '"All at once" in /usr/share/doc/hushwire/docs/migration.md'
  listens 192.0.2.2:9094
  succeeds hushwire attach own --migrate listen
  listens '*:9094'
  succeeds hushwire detach own --no-restart
  enable_strict
  refuses 'rolled back' hushwire attach own --migrate listen --force
  succeeds grep --line-regexp migrate=listen /etc/systemd/hushwire/own.service
  sed -i '/^strict/d' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  restart own
  listens '*:9094'
  refuses 'it runs with --migrate listen' hushwire doctor
  # The launcher refuses this step, whatever `attach` was told.
  enable_strict
  refuses 'strict blocks' hushwire attach own --migrate listen --no-timers --force
  said 'rolled back'
  sed -i '/^strict/d' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  succeeds hushwire attach own --force
  listens 10.99.0.2:9094
}

# Each of these has the flags of a cluster outside the overlay, and none is in a live one.
old_members() {
  local command="ExecStart=/usr/local/bin/alertmanager $BASICS" peer
  with_strict_tunnel
  peer=$!
  unit stopped <<<"$command --cluster.peer=192.0.2.1:9094 --cluster.tls-config=/etc/prometheus/tls.yml"
  succeeds hushwire attach stopped
  said '`systemctl enable --now stopped.service`'
  said "--cluster.tls-config must go: remove it from $UNITS/stopped.service, line 5"
  forget stopped

  unit last <<<"$command --cluster.listen-address=192.0.2.2:9095 --cluster.peer=192.0.2.1:9095"
  restart last
  listens ''
  succeeds hushwire attach last
  said 'joined: here'
  has_not_said warning 'live cluster'
  forget last

  # After `detach --restore` on all machines, the members still meet at their overlay addresses, and list each other.
  local old='--cluster.listen-address=0.0.0.0:9094 --cluster.probe-interval=1m'
  unit restored <<<"$command $old --cluster.advertise-address=192.0.2.2:9094 --cluster.peer=192.0.2.1:9094"
  succeeds hushwire attach restored
  restart restored
  is_member
  no_plaintext
  # This host has no strict.
  expects_plaintext=true
  kill "$peer" && wait "$peer"
  succeeds hushwire detach restored --restore --force
  said 'strict is still in force'
  # shellcheck disable=SC2086
  prometheus-alertmanager --config.file="$work/alertmanager.yml" --storage.path="$work/peer/data" $old \
    --cluster.advertise-address=192.0.2.1:9094 --cluster.peer=10.99.0.2:9094 >/dev/null 2>&1 &
  until_true 60 on sh -c 'curl --silent 127.0.0.1:9093/api/v2/status | grep -F 192.0.2.1:9094' || fail 'they do not meet'
  succeeds hushwire attach restored
  listens 10.99.0.2:9094
}

# strict does not reach a container on a bridge, so only asking its Alertmanager shows the cluster.
live_container() {
  local old
  with_docker
  prometheus-alertmanager --config.file="$work/alertmanager.yml" --storage.path="$work/peer/former" \
    --web.listen-address=127.0.0.1:9193 --cluster.listen-address=192.0.2.1:9095 >/dev/null 2>&1 &
  old=$!
  expects_plaintext=true
  succeeds docker run --detach --publish 9094:9094 --publish 9094:9094/udp prom/alertmanager \
    --config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager \
    --cluster.advertise-address=192.0.2.2:9094 --cluster.peer=192.0.2.1:9095
  until_true 60 has_two_members || fail 'the cluster does not form'
  succeeds hushwire check
  said 'in a container, outside the overlay, in a live cluster with 192.0.2.1:9095'
  refuses 'is in a live cluster with 192.0.2.1:9095' hushwire doctor
  kill "$old"
  until_true 60 on sh -c '! hushwire check 2>&1 | grep warning' || fail 'the last member counts as a cluster'
  succeeds hushwire check
  has_not_said warning
}

# has_argument UNIT ARGUMENT
has_argument() {
  on grep --quiet --null-data --line-regexp --fixed-strings -e "$2" "/proc/$(main_pid "$1")/cmdline" ||
    fail "$1 has lost the argument $2"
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

service_storage() {
  with_strict_tunnel
  sed -i 's/^strict = .*/strict = "dynamic"/' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  storage_is '✓ it can write' /var/lib/am User=am DynamicUser=yes StateDirectory=am
  # The link's target is writable only in the unit's own mounts.
  succeeds sh -ec 'mkdir /srv/data; ln -s /srv/data /srv/link; install -d -o prometheus /srv/own'
  storage_is "must be the unit's StateDirectory=" /srv/data User=am DynamicUser=yes
  sed -i 's/^strict = .*/strict = "prometheus"/' "$tree/etc/hushwire/hushwire.toml"
  succeeds systemctl reload hushwire
  storage_is '✓ it can write' /srv/link BindPaths=/srv/own:/srv/data
  storage_is '✓ it can write' /srv/own PrivateUsers=yes
  storage_is '✓ version' /srv/data AmbientCapabilities=CAP_DAC_OVERRIDE
  has_not_said 'write its storage'
  said 'unknown: its storage'
  storage_is ReadWritePaths= /srv/own ProtectSystem=strict
  storage_is '✓ it can write' /srv/own ProtectSystem=strict ReadWritePaths=/srv/own

  storage_is '! it cannot write its storage, /srv/link' /srv/link
  succeeds sh -ec "rm /srv/data/*; $(grep '^ *chown ' "$work/said")"
  waits_for_offer '✓ it can write'
  is_member

  # Nothing has enabled this unit.
  said 'am.service is not enabled, so it stays down after a reboot'
  succeeds sh -ec "$(tr -s ' \n' ' ' <"$work/said" | grep --only-matching 'systemctl enable [^`]*')"
  waits_for_offer 'am.service does not restart it after a crash'
  has_not_said 'not enabled'

  succeeds systemctl stop am
  succeeds test -s /srv/data/silences
}

# storage_is TEXT PATH SETTING...: restarts an attached unit with this storage. `doctor` must pass, and say the text.
storage_is() {
  printf '%s\n' "ExecStart=/usr/local/bin/alertmanager ${BASICS% *} --storage.path=$2" "${@:3}" | unit am
  succeeds systemctl stop am
  succeeds hushwire attach am --no-restart --force
  restart am
  waits_for_offer "$1"
}
