# Steps for config/debian/preinst: upgrades of hosts that depend on the drop-in, the sysctl or the network driver of 0.21.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly KEPT_SYSCTL=/etc/sysctl.d/50-hushwire.conf SCRIPT=/usr/local/bin/start RECORD=/etc/systemd/hushwire/$DEBIAN.service
readonly OVERLAY=10.99.0.2:9094 ALL_ADDRESSES='*:9094'
readonly CONFIG=/etc/hushwire/hushwire.toml

# The file turns `strict` off, because it would hide a leak. machine2 has the start script.
upgrade_of_services() {
  local before
  prometheus=192.0.2.1
  with_two_machines
  on_each succeeds dpkg --install /root/last.deb
  create_keys block:init-first
  set_strict false
  on_each copy_shared_file
  use_machine 2
  use_start_script
  on_each start_on_drop_in
  start_prometheus 2
  start_alerts
  before=$(on_each main_pid "$DEBIAN")

  use_machine 1
  succeeds dpkg --install /root/new.deb
  said "$DEBIAN.service is attached to the overlay, from its next start"
  said "$KEPT_SYSCTL"
  use_machine 2
  is_refused "In $SCRIPT, line 2, replace" dpkg --install /root/new.deb
  follows_advice
  succeeds dpkg --install /root/new.deb
  [[ $(on_each main_pid "$DEBIAN") == "$before" ]] || fail 'the upgrade has restarted a member'
  on_each type_in 'hushwire doctor'

  on_each restart_between_pages "systemctl restart $DEBIAN"
  on_each listens_on_overlay
  use_machine 1
  between_pages reboot_member
  listens_on_overlay
  has_sysctl 1

  succeeds dpkg --install /root/last.deb
  succeeds test ! -e "$KEPT_SYSCTL"
  restart_between_pages "systemctl restart $DEBIAN"
  succeeds dpkg --install /root/new.deb
  has_sysctl 1
  nothing_is_lost
}

start_on_drop_in() {
  # With a private address, an Alertmanager without flags starts, and gossips in plaintext.
  succeeds ip address add "172.16.$machine.2/32" dev eth0
  succeeds systemctl enable --now hushwire "$DEBIAN"
  listens_on_overlay
}

listens_on_overlay() {
  listens "10.99.0.$machine:9094"
}

reboot_member() {
  power_off
  boot
  succeeds hushwire wait --cluster --timeout 90
}

# use_start_script [FLAG]
use_start_script() {
  printf '#!/bin/sh\nexec /usr/bin/%s %s "$@"\n' "$DEBIAN" "${1-}" | install /dev/stdin "$tree$SCRIPT"
  printf '[Service]\nExecStart=\nExecStart=%s $ARGS\n' "$SCRIPT" | install -D -m 644 /dev/stdin "$tree$UNITS/$DEBIAN.service.d/own.conf"
  succeeds systemctl daemon-reload
}

# Runs the command of the last refusal, and changes the script as that command says.
follows_advice() {
  local command
  command=$(grep '^  hushwire attach' "$work/said")
  refuses 'line 2, replace' sh -c "$command"
  sed -n '/^with$/{n;p}' "$work/said" | sed -i -e '2r /dev/stdin' -e 2d "$tree$SCRIPT"
}

# is_refused TEXT COMMAND...: the upgrade fails with this text, changes nothing, and leaves 0.21 running.
is_refused() {
  local before
  before=$(installed_state)
  refuses "$@"
  said 'nothing was upgraded'
  diff <(echo "$before") <(installed_state) >"$work/changes" || fail "the refusal has changed: $(<"$work/changes")"
}

installed_state() {
  on sh -c 'find /etc/hushwire /etc/systemd /etc/sysctl.d /run/hushwire-alertmanager* /usr/bin/hushwire /usr/local \
      -printf "%p %m %l\n" -type f -exec md5sum {} + 2>/dev/null | sort
    dpkg-query --show --showformat "\${Version} \${db:Status-Status}\n" hushwire 2>&1; rpm --query hushwire
    systemctl show --property MainPID,ActiveState,UnitFileState hushwire prometheus-alertmanager
    sysctl net.ipv4.ip_nonlocal_bind; nft list tables | sort'
}

# has_sysctl 0|1: checks the value, and that the upgrade has kept its file only for 1.
has_sysctl() {
  [[ $(on sysctl --values net.ipv4.ip_nonlocal_bind) == "$1" ]] || fail "${state-}: ip_nonlocal_bind is not $1"
  [[ $(on sh -c "ls $KEPT_SYSCTL 2>/dev/null | wc --lines") == "$1" ]] || fail "${state-}: expected $1 of $KEPT_SYSCTL"
}

upgrade_of_driver() {
  prometheus=192.0.2.1
  with_two_machines
  on_each succeeds dpkg --install /root/last.deb
  create_keys block:init-first
  on_each start_on_driver
  start_prometheus 2
  start_alerts
  on_each leaves_driver
  use_machine 1
  between_pages reboot_member
  has_sysctl 0
  nothing_is_lost
}

start_on_driver() {
  start_docker
  cp "$tree/etc/prometheus/alertmanager.yml" "$tree$PROJECT/"
  cp "$tree/usr/share/doc/hushwire/docker/network-driver.yml" "$tree$COMPOSE_FILE"
  type_in "$(driver_block 'Enable the driver')"
  type_in 'docker compose up --detach'
}

# driver_block TEXT: prints the first block after this text on the installed page of 0.21.
driver_block() {
  awk -v text="$1" 'index($0, text) { found = 1 } open && /^```/ { exit } open; found && /^```sh/ { open = 1 }' \
    "$tree/usr/share/doc/hushwire/docs/docker/driver.md"
}

leaves_driver() {
  local before
  before=$(container_process)
  is_refused 'Follow "Leave the driver"' dpkg --install /root/new.deb
  said 'the Docker network monitoring_gossip'
  succeeds grep '^## Leave the driver' "$(grep --only-matching '/usr/share/.*md' "$work/said")"
  [[ $(container_process) == "$before" ]] || fail 'the refusal has restarted the container'

  sed -i '/^networks:/,$d; /^    networks:/d; s/exec, /&--wait=30, /' "$tree$COMPOSE_FILE"
  restart_between_pages "docker compose stop alertmanager
    $(driver_block 'Remove the network and the driver' | sed 's/gossip/monitoring_&/')
    docker compose up --detach --no-deps alertmanager"
  succeeds dpkg --install /root/new.deb
  type_in 'hushwire attach docker:alertmanager; hushwire wait --cluster --timeout 90'
  succeeds test ! -e "$RECORD"
  has_sysctl 0
}

# After each upgrade, the next start must listen where it would have with 0.21. Only a member in plaintext may stay there.
upgrade_of_each_unit() {
  local flags own=--cluster.listen-address=127.0.0.1:9094
  with_old_host

  begin 'no configuration'
  on mv "$CONFIG" /root/
  start_debian "$ALL_ADDRESSES"
  upgrades_to "$ALL_ADDRESSES"
  has_sysctl 0

  begin 'not yet moved'
  on mv "$CONFIG" /root/
  start_debian "$ALL_ADDRESSES"
  on mv /root/hushwire.toml "$CONFIG"
  restart hushwire
  upgrades_to "$ALL_ADDRESSES"
  has_sysctl 1

  begin_running 'stopped, and enabled'
  succeeds systemctl enable "$DEBIAN"
  upgrades_to "$OVERLAY"

  begin_running 'stopped, and disabled'
  upgrades_to "$OVERLAY"

  begin_running 'stopped, with its own address in a second file'
  echo "MORE=$own" >"$tree/etc/default/more"
  printf '[Service]\nEnvironmentFile=/etc/default/more\nExecStart=\nExecStart=/usr/bin/%s $ARGS $MORE\n' "$DEBIAN" |
    install -D -m 644 /dev/stdin "$tree$UNITS/$DEBIAN.service.d/own.conf"
  upgrades_to 127.0.0.1:9094

  begin_running 'hushwire is stopped, and its file is invalid'
  start_debian "$OVERLAY"
  succeeds systemctl stop hushwire
  break_configuration
  upgrades_to "$OVERLAY"

  begin_running 'its own address from its next start'
  start_debian "$OVERLAY"
  echo "ARGS=$own" >"$tree$DEFAULTS"
  upgrades_to 127.0.0.1:9094

  begin_running 'rolled back'
  start_debian "$OVERLAY"
  succeeds hushwire detach "$DEBIAN" --restore
  upgrades_to "$ALL_ADDRESSES"

  begin_running 'the lines that an uninstall has left in its file'
  printf '%s\n' 'ARGS="--cluster.listen-address= --log.level=debug"' \
    '# With hushwire, its flags replace --cluster.listen-address= here.' >"$tree$DEFAULTS"
  upgrades_to "$OVERLAY"

  begin_running 'flags in its file, and hushwire is stopped'
  flags=$(on hushwire alertmanager-flags)
  echo "ARGS=\"$flags\"" >"$tree$DEFAULTS"
  start_debian "$OVERLAY"
  succeeds systemctl stop hushwire
  upgrades_to "$OVERLAY"
  succeeds test ! -e "$RECORD"

  begin_running 'flags in its script'
  use_start_script "$flags"
  start_debian "$OVERLAY"
  upgrades_to "$OVERLAY"

  begin_running 'flags removed since its start'
  echo "ARGS=\"$flags\"" >"$tree$DEFAULTS"
  start_debian "$OVERLAY"
  succeeds hushwire alertmanager-flags --remove-from "$DEFAULTS"
  rm "$tree$DEFAULTS.hushwire-backup"
  upgrades_to "$OVERLAY"

  begin_running 'stopped, with a script'
  use_start_script
  is_refused "In $SCRIPT, line 2, replace" dpkg --install /root/new.deb
  follows_advice
  upgrades_to "$OVERLAY"

  # The member has not restarted since the upgrade. A failed `attach` must not roll it back to a unit without flags.
  begin_running 'a failed attach'
  start_debian "$OVERLAY"
  succeeds dpkg --install /root/new.deb
  printf '[Service]\nExecStartPre=+/bin/sh -c "! mkdir /run/once"\nRestart=no\n' |
    install -D -m 644 /dev/stdin "$tree$UNITS/$DEBIAN.service.d/own.conf"
  refuses "$DEBIAN" hushwire attach "$DEBIAN"
  said 'It was rolled back'
  listens "$OVERLAY"

  succeeds dpkg --remove hushwire
  has_sysctl 1
  purge
}

# The peer of the file never answers.
with_old_host() {
  succeeds dpkg --install /root/last.deb
  configure_both
  succeeds ip address add 10.1.0.2/32 dev eth0
}

# begin STATE: returns to 0.21 with its configuration, with nothing running, and with Debian's unit as it is shipped.
begin() {
  state=$1
  echo "-- $state"
  succeeds systemctl disable --now "$DEBIAN" hushwire
  succeeds sh -ec "systemctl stop 'hushwire*'; hushwire firewall --remove
    rm -rf /etc/systemd/hushwire /etc/systemd/system-generators/hushwire $UNITS/$DEBIAN.service.d $UNITS/hushwire*.d \
      /etc/hushwire/*.toml /etc/hushwire/*.netns /var/lib/hushwire/* /run/hushwire-alertmanager*
    echo ARGS= >$DEFAULTS; systemctl reset-failed"
  succeeds dpkg --install /root/last.deb
  install -m 644 "$work/peer/blocks" "$tree$CONFIG"
}

begin_running() {
  begin "$1"
  restart hushwire
}

# start_debian ADDRESS
start_debian() {
  succeeds systemctl enable --now "$DEBIAN"
  listens "$1"
}

# upgrades_to ADDRESS: the upgrade restarts no Alertmanager, and the next start listens there.
upgrades_to() {
  local before
  before=$(main_pid "$DEBIAN")
  succeeds dpkg --install /root/new.deb
  [[ $(main_pid "$DEBIAN") == "$before" ]] || fail "$state: the upgrade has restarted Alertmanager"
  restart "$DEBIAN"
  listens "$1"
}

upgrade_of_each_host() {
  local launched="--volume /opt/hushwire:/opt/hushwire:ro --volume /var/lib/hushwire:/var/lib/hushwire:ro
    --entrypoint /opt/hushwire/hushwire prom/alertmanager exec --wait=30 -- /bin/alertmanager $IMAGE_FLAGS"
  with_old_host

  begin 'only a second overlay'
  on mv "$CONFIG" /etc/hushwire/office.toml
  succeeds dpkg --install /root/new.deb
  has_sysctl 1
  succeeds test ! -e "$RECORD"

  begin 'the driver in a second overlay'
  on cp "$CONFIG" /etc/hushwire/office.toml
  sed -i '1i docker = { plugin = "True" }' "$tree/etc/hushwire/office.toml"
  is_refused 'plugin = true in /etc/hushwire/office.toml' dpkg --install /root/new.deb
  sed -i '1s/True/False/; 1a # plugin = true' "$tree/etc/hushwire/office.toml"
  install -D -m 644 -t "$tree$UNITS/hushwire@office.service.d" "$tree/usr/share/doc/hushwire/examples/hushwire.service.d/docker-plugin.conf"
  on mv "$UNITS"/hushwire@office.service.d/{docker-plugin,override}.conf
  is_refused 'still use: hushwire@office.service Follow' dpkg --install /root/new.deb
  on rm -r "$UNITS/hushwire@office.service.d"
  succeeds systemctl enable --now hushwire-docker.socket
  succeeds dpkg --install /root/new.deb
  succeeds find "$UNITS" /run/docker -name 'hushwire-docker*' -o -name 'hushwire-containers*' -o -name hushwire.sock
  has_not_said hushwire
  on mv /etc/hushwire/office.toml "$CONFIG"
  succeeds hushwire check
  said 'plugin: has no effect'

  begin "the operator's own files"
  echo net.ipv4.ip_nonlocal_bind=0 | tee "$work/own" >"$tree$KEPT_SYSCTL"
  succeeds dpkg --install /root/new.deb
  succeeds dpkg --purge hushwire
  cmp "$work/own" "$tree$KEPT_SYSCTL" || fail "the operator's file was changed"
  echo net.ipv4.ip_nonlocal_bind=1 >"$tree/etc/sysctl.d/10-own.conf"
  rm "$tree$KEPT_SYSCTL"
  succeeds dpkg --install /root/last.deb
  succeeds dpkg --install /root/new.deb
  [[ $(on sysctl --values net.ipv4.ip_nonlocal_bind) == 1 ]] || fail "the operator's setting was reset"
  rm "$tree/etc/sysctl.d/10-own.conf"
  install -m 600 "$work/peer/there.key" "$tree/etc/hushwire/private.key"

  start_docker
  begin 'a container with its own network'
  succeeds hushwire attach docker:alertmanager
  succeeds sh -c "docker run --detach --name alertmanager ${launched//$'\n'/}"
  succeeds dpkg --install /root/new.deb
  has_sysctl 0
  succeeds test ! -e "$RECORD"
  succeeds docker rm --force alertmanager

  # It is attached before it exists, so hushwire.netns names it.
  begin "a container on the host's network"
  succeeds hushwire attach docker:alertmanager
  succeeds sh -c "docker run --detach --name alertmanager --network host ${launched//$'\n'/}"
  listens "$OVERLAY"
  succeeds dpkg --install /root/new.deb
  has_sysctl 1
  succeeds test ! -e "$RECORD"
  succeeds docker stop alertmanager

  begin_running "the same without hushwire.netns, stopped, and beside Debian's enabled unit"
  succeeds systemctl enable "$DEBIAN"
  upgrades_to ''
  has_sysctl 1
}

upgrade_without_dpkg() {
  build_old_files
  succeeds ip address add 10.1.0.2/32 dev eth0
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
  local left
  state=$3
  succeeds sh -c "$2"
  configure_both
  succeeds systemctl enable --now hushwire
  use_start_script
  start_debian "$OVERLAY"
  # Another hushwire comes first in PATH.
  install /bin/false "$tree/usr/sbin/hushwire"
  is_refused "In $SCRIPT, line 2, replace" sh -c "PATH=/usr/sbin:/usr/bin; $3"
  rm "$tree/usr/sbin/hushwire"
  rm -r "$tree$UNITS/$DEBIAN.service.d"
  succeeds systemctl daemon-reload
  printf '[docker]\nplugin = true\n' >>"$tree$CONFIG"
  is_refused "$1/share/doc/hushwire/docs/docker/driver.md" sh -c "$3"
  sed -i '$d' "$tree$CONFIG"

  succeeds sh -c "$3"
  has_sysctl 1
  restart "$DEBIAN"
  listens "$OVERLAY"
  succeeds sh -ec 'rm -rf /root/fresh; DESTDIR=/root/fresh PREFIX=$0 /root/new/scripts/install.sh' "$1"
  left=$(comm -23 <(files_below "$1") <(files_below "/root/fresh$1") | grep -vE '\.gz$|/copyright$' || true)
  [[ -z $left ]] || fail "$state has left: $left"

  succeeds sh -c "$4"
  has_sysctl 0
  succeeds systemctl disable --now "$DEBIAN"
  succeeds rm -r /etc/hushwire /etc/systemd/hushwire /etc/systemd/system-generators/hushwire
  rm "$work/peer/private.key"
}

# files_below PREFIX: prints the paths of hushwire's files, links and directories there.
files_below() {
  on find "$1"/{bin,lib,share} -path '*hushwire*' -printf '%P\n' | sort
}
