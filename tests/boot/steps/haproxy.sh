# Steps that type migration.md for members whose gossip passes socat, and HAProxy with mutual TLS.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly START_SCRIPT=/etc/alertmanager/start.sh NEW_SCRIPT=/etc/alertmanager/start-on-overlay.sh
readonly PROXY_SOCKETS=/var/lib/haproxy/gossip PROXY_CONFIG=/etc/haproxy/haproxy.cfg
readonly KILL_LISTENER="docker exec alertmanager pkill -KILL -f UNIX-LISTEN; test -S $PROXY_SOCKETS/from-peer-udp"
# The port on which HAProxy accepts the other machine's streams.
proxy_port=9443

haproxy_cluster() {
  with_proxied_containers 0.0.0.0
  start_prometheus 2
  start_alerts
  attach_live_containers
  on_each both_advise 'rolling restart' 'quick restart'
  on_each move_proxied
  no_plaintext
  reset_capture
  remove_proxies
  strict_comes_on
  type_on_each block:docker-check
  on_each is_healthy block:healthy-summary

  on_each shares_new_silence
  nothing_is_lost
  on_each signals_pass_sudo
  plaintext_stayed_inside
}

# Both old scripts return to a stale socket.
haproxy_rollback() {
  with_proxied_containers 0.0.0.0
  start_prometheus 2
  start_alerts
  attach_live_containers
  on_each move_proxied
  strict_comes_on
  set_strict false
  roll_out block:reload
  on_each leave_stale_socket
  on_each add_unlink_early
  type_on_each block:haproxy-reload
  on_each write_proxied_project '[- ]'
  on_each restart_and_wait
  on_each socat_listens
  on_each lists_old_members
  type_on_each block:docker-detach
  on_each counts_members 2
  on_each shares_new_silence
  nothing_is_lost
  plaintext_stayed_inside
}

# Services, whose HAProxy must give up port 9094, and take it back.
proxy_on_gossip_port() {
  proxy_port=9094
  with_two_machines
  record_underlay
  create_proxy_certificate
  use_machine 1 && record inside "$leader" -i lo port 9095
  on_each start_proxied_service
  start_prometheus 2
  start_alerts
  start_tunnels
  refuses_to_move 'It gossips through a proxy'
  there_and_back block:quick-restart-proxies prepare_proxied_service restore_proxied_service block:docker-disable
  on_each shares_new_silence
  nothing_is_lost
  plaintext_stayed_inside
}

# Only the guide's fix for the script keeps the state.
loopback_containers() {
  script_waits=true with_proxied_containers 127.0.0.1
  checks_config_despite_fixed_address
  proxied_containers_move_and_return
}

# Old and moved members meet through the tunnel here, so they redial overlay addresses after the rollback.
containers_beside_proxy() {
  proxy_port=9094
  script_waits=true with_proxied_containers 0.0.0.0
  proxied_containers_move_and_return
}

# Each old script leaves its socket behind at its last stop, as on a busy machine. So do both in the rollback, where the
# reader forgets unlink-early on machine2.
run_behind_haproxy() {
  edit=edit_proxied_project plan=plan_script_change
  before_first_deploy=$(guide_block block:haproxy-deploy | head -n 1)$'\n'$KILL_LISTENER
  with_proxied_containers 0.0.0.0
  start_proxied_alerts
  prepare_pod_machines
  on_each first_deploy
  use_machine 1 && restart_container 'docker compose restart alertmanager'
  use_machine 2 && restart_container 'systemctl restart docker'
  on_each type_block block:docker-joined
  on_each deploy_stage second
  finish_pod_move

  undo_second_deploy
  use_machine 1 && deploy_stage old "$KILL_LISTENER"
  use_machine 2 && forgets_unlink=true edit_proxied_project old && replace_member deploy_despite_stale_socket
  has_rolled_back
  on_each shares_new_silence
  plaintext_stayed_inside
}

# HAProxy holds the host's gossip port, and a socat that of the container.
run_beside_proxy() {
  edit=edit_proxies_too plan=plan_script_change next_step='then a quick restart' proxy_port=9094
  before_first_deploy=$(guide_block block:haproxy-deploy | head -n 1)
  script_waits=true with_proxied_containers 127.0.0.1
  start_proxied_alerts
  quick_pod_move block:quick-restart-proxied-containers
  on_each shares_new_silence
  plaintext_stayed_inside
}

# No script waits for its Alertmanager.
unsaved_stop() {
  with_proxied_containers 127.0.0.1
  on_each counts_members 2
  add_silence earlier
  on_each gets_silence earlier
  attach_proxied_containers
  on_each succeeds hushwire wait --tunnels
  prepare_members change_proxied_project
  on_each freeze_member
  restart_members block:quick-restart-proxied-containers
  type_on_each block:docker-check
  import_restores_silence import_into_container
}

# The guide

# both_advise RIGHT WRONG: `attach` and `doctor` print the one text, and not the other.
both_advise() {
  local command
  for command in 'hushwire attach docker:alertmanager' '! hushwire doctor'; do
    type_in "$command"
    said "$1"
    has_not_said "$2"
  done
}

# The storage belongs to root, as a new volume does, until the copy of the script has run.
move_proxied() {
  edit_script_and_project
  type_in "$(guide_block block:haproxy-deploy | head -n 1)"
  succeeds chown root "$(storage_path)"
  type_in "$(guide_block block:haproxy-deploy | tail -n +2)"
  [[ $(on stat --format %u "$(storage_path)") == 65534 ]] || fail 'the script has lost its chown'
}

# The running container holds the service's fixed address, so the trial needs that line commented out.
edit_script_and_project() {
  local override=$tree$PROJECT/compose.override.yml
  type_block block:haproxy-copy-script
  said found
  start_script '[+ ]' >"$tree$NEW_SCRIPT"
  write_proxied_project '[+ ]'
  type_failing "$(guide_block block:docker-script-trial)"
  said 'Address already in use'
  sed -i 's/ipv4_address/# &/' "$override"
  passes_trial block:docker-script-trial
  sed -i 's/# //' "$override"
}

# start_script MARKS: prints the lines of the guide's diff with these marks.
start_script() {
  guide_block block:haproxy-script-change | sed -n "s/^$1//p"
}

storage_path() {
  on docker inspect --format '{{range .Mounts}}{{if .Name}}{{.Source}}{{end}}{{end}}' alertmanager
}

# Applies the guide's diff to the old script.
add_unlink_early() {
  local script change
  script=$(<"$tree$START_SCRIPT")
  mapfile -t change < <(guide_block block:haproxy-unlink-early | cut -c 2-)
  echo "${script/"${change[0]}"/"${change[1]}"}" | install /dev/stdin "$tree$START_SCRIPT"
}

leave_stale_socket() {
  succeeds sh -c 'socat "UNIX-LISTEN:$0,unlink-early,unlink-close=0,accept-timeout=0.1" /dev/null; test -S "$0"' \
    "$PROXY_SOCKETS/from-peer-udp"
}

socat_listens() {
  succeeds socat /dev/null "UNIX-CONNECT:$PROXY_SOCKETS/from-peer-udp"
}

# write_proxied_project MARKS: writes the lines of the guide's diff with these marks.
write_proxied_project() {
  guide_block block:haproxy-change | sed -n "s/^$1//p" >"$tree$COMPOSE_FILE"
}

# machine1's HAProxy must go on serving Alertmanager's web interface.
remove_proxies() {
  use_machine 1
  delete_gossip_sections
  type_block block:haproxy-reload
  until_true 60 lacks_gossip_proxy || fail 'HAProxy still accepts gossip'
  succeeds curl --silent --show-error --fail 127.0.0.1:8080/-/ready
  use_machine 2
  type_in 'systemctl disable --now haproxy'
  lacks_gossip_proxy || fail 'HAProxy still runs'
}

lacks_gossip_proxy() {
  ! has_listener "$proxy_port" && ! has_listener 9444
}

let_script_wait() {
  sed -i "/^trap .* TERM$/c $(guide_block block:script-waits | sed -n 's/^+//p')" "$tree$START_SCRIPT"
}

# A frozen Alertmanager always loses the race with its script.
freeze_member() {
  succeeds kill -STOP "$(member_process pid)"
}

# member_process COLUMN: prints that column of `ps` for Alertmanager.
member_process() {
  on docker top alertmanager -eo pid,uid,comm | awk -v column="$1" '$3 == "alertmanager" {print column == "pid" ? $1 : $2}'
}

attach_proxied_containers() {
  on_each install_package
  create_keys block:init-first
  type_on_each block:docker-attach
}

proxied_containers_move_and_return() {
  start_prometheus 2
  start_alerts
  attach_proxied_containers
  on_each both_advise 'quick restart' 'rolling restart'
  there_and_back block:quick-restart-proxied-containers change_proxied_project restore_proxied_project block:docker-detach
  on_each socat_listens
  on_each shares_new_silence
  nothing_is_lost
  plaintext_stayed_inside
}

checks_config_despite_fixed_address() {
  type_in "$(guide_block block:docker-restart-config | sed 's#prom/alertmanager#my-alertmanager#')"
  said SUCCESS
}

change_proxied_project() {
  delete_gossip_sections
  cp "$tree$COMPOSE_FILE" "$disk/compose.yml"
  edit_script_and_project
}

restore_proxied_project() {
  leave_stale_socket
  add_unlink_early
  restore_gossip_sections
  cp "$disk/compose.yml" "$tree$COMPOSE_FILE"
}

prepare_proxied_service() {
  attach_without_restart
  delete_gossip_sections
}

restore_proxied_service() {
  restore_gossip_sections
  detach_without_restart
}

delete_gossip_sections() {
  sed -i.old '/^listen gossip/,/^$/d' "$tree$PROXY_CONFIG"
}

# HAProxy has gone on serving the web interface meanwhile.
restore_gossip_sections() {
  succeeds curl --silent --show-error --fail 127.0.0.1:8080/-/ready
  mv "$tree$PROXY_CONFIG"{.old,}
}

# The override file is for the guide's lines, so the reader's networks move into the Compose file.
start_proxied_alerts() {
  on_each merge_networks
  start_prometheus 2
  start_alerts
}

merge_networks() {
  type_in 'docker compose config >merged && mv merged compose.yml && rm compose.override.yml'
}

# The script stays the entrypoint.
plan_script_change() {
  cp "$tree$START_SCRIPT" "$disk/start.sh"
  plan_change
  sed -i '/entrypoint:/d; /command:/d; /- .alertmanager$/d' "$disk/change.yml"
}

# edit_proxied_project STAGE: an editor replaces the script, so that the running shell keeps the old one.
edit_proxied_project() {
  local marks='[+ ]'
  edit_project "$1"
  [[ $1 != old ]] || marks='[- ]'
  script_ending_in "$marks" <"$disk/start.sh" | with_real_nc | install /dev/stdin "$tree$START_SCRIPT"
  [[ $1 != old || ${forgets_unlink-} ]] || add_unlink_early
  if [[ $1 == second ]]; then
    sed -i '/socat/d; /nc -z/d; s/ --migrate=listen//' "$tree$START_SCRIPT"
    sed -i '\#:/run/gossip#d' "$tree$COMPOSE_FILE"
  fi
}

# script_ending_in MARKS <SCRIPT: from its UNIX-LISTEN on, it gets the lines of the pod guide's diff with these marks.
script_ending_in() {
  sed '/UNIX-LISTEN/,$d'
  guide_block block:run-script-change | sed -n "s/^$1//p"
}

# restart_container COMMAND
restart_container() {
  replace_member start_and_wait "$1"
}

start_and_wait() {
  type_in "$1"
  until_true 60 api /-/ready || fail "Alertmanager does not start: $(on docker logs --tail 5 alertmanager 2>&1)"
}

# The old script hangs, and Troubleshooting has the symptom and the fix.
deploy_despite_stale_socket() {
  type_in "$KILL_LISTENER"
  type_failing "$(host_block block:deploy-and-wait)"
  type_in 'docker ps; docker logs alertmanager'
  said ' Up '
  said '"/run/gossip/from-peer-udp" exists'
  type_block block:delete-stale-socket
  type_in "$(host_block block:deploy-and-wait)"
}

edit_proxies_too() {
  edit_proxied_project "$1"
  case $1 in
    second) delete_gossip_sections ;;
    old) restore_gossip_sections ;;
  esac
}

# The checks

shares_new_silence() {
  add_silence "from-machine$machine"
  on_each gets_silence "from-machine$machine"
}

# With sudo as process 1, Alertmanager keeps its uid, reloads, returns after a crash, and saves its silences at a stop.
signals_pass_sudo() {
  local before
  [[ $(on cat "/proc/$(container_process)/comm") == sudo ]] || fail 'sudo is not process 1'
  [[ $(member_process uid) == 65534 ]] || fail "Alertmanager has the uid $(member_process uid)"

  before=$(member_name)
  sed -i 's/^receivers: ./&{name: night-shift}, /' "$tree/etc/alertmanager/alertmanager.yml"
  succeeds docker kill --signal HUP alertmanager
  until_true 60 has_receiver night-shift || fail 'SIGHUP does not reload Alertmanager'
  [[ $(member_name) == "$before" ]] || fail 'SIGHUP has restarted Alertmanager'

  renewed container_process kill_process "$(member_process pid)" || fail 'Docker does not restart the container after a crash'
  until_true 60 api /-/ready || fail "no Alertmanager after a crash: $(on docker logs --tail 5 alertmanager 2>&1)"

  add_silence "saved-by-machine$machine"
  type_in 'docker compose stop alertmanager'
  on grep --quiet "saved-by-machine$machine" "$(storage_path)/silences" || fail 'the stop has not saved the silences'
  start_proxied_container
}

plaintext_stayed_inside() {
  has_readable_gossip inside || fail 'the search does not find the plaintext inside a machine'
  underlay_was_encrypted "$proxy_port" 9444
}

# The reader's machines

# with_proxied_containers ADDRESS: the members listen there. With $script_waits, each script waits for its children.
with_proxied_containers() {
  selectors=([machine1]=alertmanager [machine2]=alertmanager)
  with_two_machines
  record_underlay
  create_proxy_certificate
  on_each prepare_proxied_container "$1"
  # Without the container's network, HAProxy would dial its address through the underlay.
  on_each type_in 'docker compose up --no-start'
  on_each start_haproxy 172.28.0.2 9094
  [[ -z ${script_waits-} ]] || on_each let_script_wait
  # machine1 starts first, so it gets the join. machine2 may get no stream for minutes.
  use_machine 1
  record inside "$leader" -i any host 172.28.0.2 and not port 9093 and not port 9099
  on_each start_proxied_container
}

# prepare_proxied_container ADDRESS: HAProxy finds the container at a fixed address.
prepare_proxied_container() {
  succeeds systemctl enable --now docker
  import_proxied_image
  install -D -m 644 -t "$tree/etc/alertmanager" "$tree/etc/prometheus/alertmanager.yml"
  start_script '[- ]' | with_real_nc | install /dev/stdin "$tree$START_SCRIPT"
  write_proxied_project '[- ]'
  cat >"$tree$PROJECT/compose.override.yml" <<END
services:
  alertmanager:
    networks:
      default:
        ipv4_address: 172.28.0.2
networks: {default: {ipam: {config: [{subnet: 172.28.0.0/24}]}}}
END
  if [[ $1 != 0.0.0.0 ]]; then
    sed -i "s/0.0.0.0/$1/" "$tree$COMPOSE_FILE"
    sed -i "/^trap .* TERM$/a socat TCP4-LISTEN:9094,bind=172.28.0.2,fork,reuseaddr TCP4:$1:9094 &" "$tree$START_SCRIPT"
  fi
}

start_proxied_container() {
  start_and_wait "$DEPLOY_MEMBER"
}

# The image runs as root. Its shell is busybox on machine1, and dash on machine2. With PAM, sudo stays as the command's parent.
import_proxied_image() {
  local image=$tree/root/image
  copy_program socat
  copy_program nc.openbsd
  cp --archive --parents /usr/bin/sudo /usr/libexec/sudo "$tree"
  mkdir -p "$image"/{bin,etc/pam.d}
  printf '%s\n' 'Defaults !fqdn' 'root ALL=(ALL) ALL' | install -m 440 /dev/stdin "$image/etc/sudoers"
  printf '%s required pam_permit.so\n' auth account session >"$image/etc/pam.d/sudo"
  if ((machine == 1)); then cp "$(command -v busybox)" "$image/bin/sh"; else cp "$tree/usr/bin/dash" "$image/bin/sh"; fi
  succeeds sh -ec 'cd /root/image
    cp $(which chown sleep socat pkill sudo amtool) bin/
    cp /usr/bin/nc.openbsd bin/nc
    cp /usr/bin/prometheus-alertmanager bin/alertmanager
    cp --parents --dereference --recursive $(ldd bin/* /usr/libexec/sudo/sudoers.so | grep -o "/[^ ]*\.so[^ :]*" | sort -u) \
      /lib/*/security/pam_permit.so /etc/passwd /etc/group /usr/share/prometheus .
    install -d -o nobody alertmanager
    tar --create . | docker import - my-alertmanager'
}

# Debian's busybox prefers its own nc to the one in the PATH, and that applet has no -z.
with_real_nc() {
  sed 's# nc -z# /bin/nc -z#g'
}

start_proxied_service() {
  install_package
  copy_program socat
  start_haproxy 127.0.0.1 9095
  succeeds systemd-run sh -c "$(start_script - | sed -n "s#/run/gossip#$PROXY_SOCKETS#; s/9094/9095/; /^socat/p") wait"
  start_service proxied_service_flags
}

proxied_service_flags() {
  echo --cluster.listen-address=127.0.0.1:9095 --cluster.advertise-address=127.0.0.1:8084 --cluster.peer=127.0.0.1:8084
}

create_proxy_certificate() {
  openssl req -x509 -newkey ed25519 -nodes -subj /CN=gossip -keyout "$work/key" -out "$work/cert" 2>/dev/null
}

# start_haproxy ADDRESS PORT: the member gossips there.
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
  server peer $peer:$proxy_port $tls

listen gossip-to-peer-udp
  bind $PROXY_SOCKETS/to-peer-udp
  server peer $peer:9444 $tls

listen gossip-from-peer-tcp
  bind :$proxy_port $tls
  server alertmanager $1:$2

listen gossip-from-peer-udp
  bind :9444 $tls
  server socat $PROXY_SOCKETS/from-peer-udp

listen web
  bind :8080
  server alertmanager $1:9093
END
  succeeds systemctl enable --now haproxy
}

# copy_program NAME: installs a program of this host. The machine searches /usr/lib last, so it keeps its own libraries.
copy_program() {
  local program
  program=$(command -v "$1")
  cp "$program" "$tree$program"
  ldd "$program" | awk '$2 == "=>" {print $3}' | xargs cp --dereference --update --target-directory "$tree/usr/lib"
}
