# Steps that type the migration guide for containers whose gossip passes socat, and HAProxy with mutual TLS.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly START_SCRIPT=/etc/alertmanager/start.sh PROXY_SOCKETS=/var/lib/haproxy/gossip PROXY_CONFIG=/etc/haproxy/haproxy.cfg
# What a stream of memberlist begins with, and what a silence or an entry of the notification log contains.
readonly READABLE_GOSSIP=$'\xa4Algo|alertname'

haproxy_cluster() {
  with_proxied_containers 0.0.0.0
  start_prometheus 2
  start_alerts
  attach_live_containers
  on_each both_advise 'rolling restart' 'the switch'
  on_each move_proxied
  # The next function empties the capture.
  no_plaintext
  add_strict
  remove_proxies
  on_each type_in "$(guide_block block:docker-check)"

  on_each shares_new_silence
  nothing_is_lost
  underlay_was_encrypted
}

haproxy_rollback() {
  with_proxied_containers 0.0.0.0
  start_prometheus 2
  start_alerts
  attach_live_containers
  on_each move_proxied
  on_each waits_for_offer 'strict = 65534'
  on_each deploy_proxied '[- ]'
  use_machine 1 && type_in "$(guide_block block:haproxy-restart)"
  on_each counts_members 2
  on_each type_in "$(guide_block block:docker-detach)"
  on_each shares_new_silence
  nothing_is_lost
  underlay_was_encrypted
}

# The files of an earlier, clean stop exist, and the script's exit status is 0.
unsaved_stop() {
  with_machines 1
  prepare_proxied_container 0.0.0.0
  let_script_wait
  start_proxied_container
  stops_with saved "$(guide_block block:stop-compose-service)"

  guide_block block:haproxy-old-script >"$tree$START_SCRIPT"
  start_proxied_container
  stops_unsaved
}

# Only machine2's script waits, so the switch must recover from machine1's stop.
container_switch() {
  prometheus=192.0.2.1
  waiting_machine=2 with_proxied_containers 127.0.0.1
  start_prometheus 2
  on_each counts_members 2
  on_each shares_new_silence
  test_alert_arrives
  on_each install_package
  on_workstation "$(guide_block block:docker-live-keys)"
  on_workstation "$(guide_block block:docker-attach)"
  on_each both_advise 'the switch' 'rolling restart'
  on_workstation "$(guide_block block:switch-check)"

  use_machine 2
  stops_with saved "$(guide_block block:stop-compose-service)"
  on_each write_proxied_project '[+ ]'
  remove_proxies
  sed -i "/^\[filter\]/a $(guide_block block:docker-strict | sed -n 's/^+//p')" "$work/hushwire.toml"
  on_workstation "$(guide_block block:docker-roll-out)"
  use_machine 1
  add_silence exported
  type_in "$(guide_block block:export-silences)"
  stops_unsaved

  use_machine 2 && type_in "$(guide_block block:docker-up)"
  use_machine 1 && type_in "$(guide_block block:docker-deploy)"
  gets_silence from-machine1
  ! keeps_silence exported || fail 'machine1 has saved after all'
  type_in "$(guide_block block:import-silences)"
  on_each gets_silence exported
  on_each type_in "$(guide_block block:docker-check)"
  on_each until_true 60 is_settled
  on_each test_alert_arrives
  # The second member would page after its peer timeout.
  sleep 20
  [[ $(pages) == HushwireTest ]] || fail "paged: $(pages | xargs)"
  underlay_was_encrypted
}

# The guide

# both_advise RIGHT WRONG: `attach` and `doctor` print the one text, and not the other.
both_advise() {
  local command
  for command in 'hushwire attach docker:alertmanager' '! hushwire doctor'; do
    type_in "$command"
    said "$1"
    [[ $(tr -s ' \n' ' ' <"$work/said") != *"$2"* ]] || fail "$command says \"$2\": $(<"$work/said")"
  done
}

move_proxied() {
  type_in "$(guide_block block:haproxy-leave)"
  deploy_proxied '[+ ]'
}

# deploy_proxied MARKS
deploy_proxied() {
  write_proxied_project "$1"
  type_in "$(guide_block block:docker-deploy)"
}

# write_proxied_project MARKS: writes the lines of the guide's diff with these marks.
write_proxied_project() {
  guide_block block:haproxy-change | sed -n "s/^$1//p" >"$tree$COMPOSE_FILE"
}

# machine1's HAProxy also serves Alertmanager's web interface, and must go on doing so.
remove_proxies() {
  use_machine 1
  sed -i '/^listen gossip/,/^$/d' "$tree$PROXY_CONFIG"
  type_in "$(guide_block block:haproxy-reload)"
  until_true 60 lacks_gossip_proxy || fail 'HAProxy still accepts gossip'
  succeeds curl --silent --show-error --fail 127.0.0.1:8080/-/ready
  use_machine 2
  type_in "$(guide_block block:haproxy-stop)"
  lacks_gossip_proxy || fail 'HAProxy still runs'
}

lacks_gossip_proxy() {
  ! has_listener 9443 && ! has_listener 9444
}

let_script_wait() {
  sed -i "/^trap /c $(guide_block block:script-waits | sed -n 's/^+//p')" "$tree$START_SCRIPT"
}

# A frozen Alertmanager always loses the race with its script.
stops_unsaved() {
  succeeds kill -STOP "$(on docker top alertmanager -eo pid,comm | awk '$2 == "alertmanager" {print $1}')"
  stops_with 'NOT SAVED' "$(guide_block block:stop-compose-service)"
  [[ $(on docker inspect --format '{{.State.ExitCode}}' alertmanager) == 0 ]] || fail 'the script has not exited with 0'
}

# The checks

shares_new_silence() {
  add_silence "from-machine$machine"
  on_each gets_silence "from-machine$machine"
}

# record NAME PID OPTION...: captures whole packets in the network namespace of a process.
record() {
  nsenter --target "$2" --net tcpdump -n -U -w - "${@:3}" >"$work/$1.pcap" 2>"$work/$1.log" &
  until_true 60 grep 'listening on' "$work/$1.log" || fail "tcpdump does not start: $(<"$work/$1.log")"
}

underlay_was_encrypted() {
  local port other
  has_readable_gossip inside || fail 'the search does not find the plaintext inside a machine'
  for port in 9443 9444 51820; do
    [[ $(underlay_packets "port $port") ]] || fail "the capture has nothing on port $port"
  done
  other=$(underlay_packets '(tcp or udp) and not port (9443 or 9444 or 51820)')
  [[ -z $other ]] || fail "beside HAProxy and hushwire: $other"
  ! has_readable_gossip underlay || fail 'the underlay has carried readable gossip'
}

has_readable_gossip() {
  LC_ALL=C grep --quiet --text --extended-regexp "$READABLE_GOSSIP" "$work/$1.pcap"
}

underlay_packets() {
  # The capture is still running, and may end within a packet.
  tcpdump -n -c 5 -r - "$1" <"$work/underlay.pcap" 2>/dev/null || true
}

# The reader's machines

# with_proxied_containers ADDRESS: the members listen there. The script on $waiting_machine waits for its children.
with_proxied_containers() {
  selectors=([machine1]=alertmanager [machine2]=alertmanager)
  with_two_machines
  record underlay $$ -i "$link" "host ${HOSTS[1]} and host ${HOSTS[2]}"
  openssl req -x509 -newkey ed25519 -nodes -subj /CN=gossip -keyout "$work/key" -out "$work/cert" 2>/dev/null
  on_each prepare_proxied_container "$1"
  # Without the container's network, HAProxy would dial its address through the underlay.
  on_each type_in 'docker compose up --no-start'
  on_each start_haproxy
  [[ -z ${waiting_machine-} ]] || { use_machine "$waiting_machine" && let_script_wait; }
  # machine1 starts first, so it gets the join. machine2 may get no stream for minutes.
  use_machine 1
  record inside "$leader" -i any host 172.28.0.2 and not port 9093 and not port 9099
  on_each start_proxied_container
}

# prepare_proxied_container ADDRESS: the image has socat, and runs as root. HAProxy finds the container at a fixed address.
prepare_proxied_container() {
  succeeds systemctl enable --now docker
  copy_program socat
  succeeds sh -ec 'mkdir -p /root/image/bin && cd /root/image
    cp $(which sh socat pkill setpriv amtool) bin/
    cp /usr/bin/prometheus-alertmanager bin/alertmanager
    cp --parents --dereference --recursive $(ldd bin/* | grep -o "/[^ ]*\.so[^ ]*" | sort -u) /usr/share/prometheus .
    install -d -o nobody alertmanager
    tar --create . | docker import - my-alertmanager'

  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  guide_block block:haproxy-old-script | install /dev/stdin "$tree$START_SCRIPT"
  write_proxied_project '[- ]'
  printf '%s\n' 'services: {alertmanager: {networks: {default: {ipv4_address: 172.28.0.2}}}}' \
    'networks: {default: {ipam: {config: [{subnet: 172.28.0.0/24}]}}}' >"$tree$PROJECT/compose.override.yml"
  if [[ $1 != 0.0.0.0 ]]; then
    sed -i "s/0.0.0.0/$1/" "$tree$COMPOSE_FILE"
    sed -i "/^trap /a socat TCP4-LISTEN:9094,bind=172.28.0.2,fork,reuseaddr TCP4:$1:9094 &" "$tree$START_SCRIPT"
  fi
}

start_proxied_container() {
  type_in "$(guide_block block:docker-up)"
  until_true 60 api /-/ready || fail "Alertmanager does not start: $(on docker logs --tail 5 alertmanager 2>&1)"
}

start_haproxy() {
  local peer=${HOSTS[3 - machine]} tls='ssl crt /etc/haproxy/gossip.pem ca-file /etc/haproxy/gossip.pem verify required'
  copy_program haproxy
  cp /lib/systemd/system/haproxy.service "$tree$UNITS/"
  mkdir -p "$tree$PROXY_SOCKETS" "$tree/etc/haproxy"
  cat "$work"/{cert,key} >"$tree/etc/haproxy/gossip.pem"
  cat >"$tree$PROXY_CONFIG" <<END
global
  maxconn 500

defaults
  mode tcp
  timeout connect 5s
  timeout client 50s
  timeout server 50s

listen gossip-to-peer-tcp
  bind $PROXY_SOCKETS/to-peer-tcp
  server peer $peer:9443 $tls

listen gossip-to-peer-udp
  bind $PROXY_SOCKETS/to-peer-udp
  server peer $peer:9444 $tls

listen gossip-from-peer-tcp
  bind :9443 $tls
  server alertmanager 172.28.0.2:9094

listen gossip-from-peer-udp
  bind :9444 $tls
  server socat $PROXY_SOCKETS/from-peer-udp

END
  ((machine == 2)) || printf '%s\n' 'listen web' '  bind :8080' '  server alertmanager 172.28.0.2:9093' >>"$tree$PROXY_CONFIG"
  succeeds systemctl enable --now haproxy
}

# copy_program NAME: installs a program of this host. The machine searches /usr/lib last, so it keeps its own libraries.
copy_program() {
  local program
  program=$(command -v "$1")
  cp "$program" "$tree$program"
  ldd "$program" | awk '$2 == "=>" {print $3}' | xargs cp --dereference --update --target-directory "$tree/usr/lib"
}
