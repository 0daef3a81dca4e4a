# Steps that type the systemd guide, on machines with Debian's service.
#
# In a live cluster, each alert must be paged once, the silence must stay, and no plaintext may follow the last move.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# The true warning for a live cluster, in a procedure that starts hushwire before `strict` is on.
readonly OPEN_PORT='gossip port is open outside the overlay'
# The log messages between the first move and the last.
readonly MIDWAY='gossiped to a member outside the overlay'

rolling_restart() {
  with_live_services 2 default_flags
  terminal_delay=10 start_tunnels
  use_machine 1
  refuses 'still in plaintext: machine1 and machine2' hushwire doctor
  said "hushwire attach $DEBIAN.service"
  succeeds journalctl --unit hushwire --priority warning --output cat
  said "WARN Alertmanager's $OPEN_PORT"
  ! grep INFO "$work/said" || fail 'the journal lists other lines among the warnings'
  move_members
  shows block:quick-start-attached
  finish_migration
  on_each is_healthy block:healthy-summary
  expected_warnings="$OPEN_PORT|$MIDWAY" prints_no_warning
  stays_encrypted
}

# The reader takes no step for strict, pauses for longer than its quiet minute, rolls back, and migrates again.
strict_by_itself() {
  local pid
  with_live_services 2 default_flags
  start_tunnels
  type_on 1 block:quick-start-attach
  sleep 100
  on_each has_no_latch
  use_machine 1
  succeeds hushwire status
  said 'off: it waits for machine2 to move'
  move_members
  finish_migration

  pid=$(main_pid "$DEBIAN")
  refuses 'set `strict = false`' hushwire detach "$DEBIAN" --restore
  [[ $(main_pid "$DEBIAN") == "$pid" ]] || fail 'the refusal has restarted the member'
  roll_back
  nothing_is_lost

  sed -i '/^strict/d' "$work/hushwire.toml"
  roll_out block:quick-start-start
  move_members
  finish_migration
  use_machine 2
  succeeds hushwire detach "$DEBIAN" --restore --force
  refuses 'strict blocks its gossip' hushwire wait --joined --timeout 3
  power_off
  boot
  listens '*:9094'
  on_each add_silence secret
  sleep 30
  no_payload
}

has_no_latch() {
  ! has_latch || fail "strict has come on too early on machine$machine"
}

# Debian's package has started each Alertmanager, alone and on all addresses.
quick_start() {
  with_two_machines
  on_each install_package
  on_each add_private_address
  on_each succeeds systemctl enable --now "$DEBIAN"
  on_each counts_members 1
  create_service_keys
  terminal_delay=10 type_on_each block:quick-start-start
  type_on_each block:quick-start-attach
  passes_doctor
  on_each is_healthy block:healthy-summary
  # The first member also dials the old address of the second, where strict refuses it.
  expected_warnings="$MIDWAY|strict blocks its gossip" prints_no_warning
  no_payload
}

three_members() {
  local number
  with_live_services 3 default_flags
  start_two_tunnels
  refuses_to_move "the live member ${HOSTS[3]}:9094 is on no machine of /etc/hushwire/hushwire.toml"

  add_third_machine block:quick-start-start
  type_on 1 block:quick-start-attach
  said 'still to move: machine2 and machine3'

  use_machine 1
  refuses 'on machine2, run `hushwire attach UNIT`' hushwire doctor
  said 'on machine3, run `hushwire attach UNIT`'
  said 'strict is off: it waits for machine2 and machine3 to move'
  until_true 30 has_logged 'still in plaintext: machine2 and machine3' || fail 'the log does not name the other machines'
  for number in 1 3; do
    use_machine "$number"
    power_off
    boot
    succeeds hushwire wait --joined --timeout 60
  done

  move_members
  said 'is already attached'
  finish_migration
  stays_encrypted
}

# Under strict, two of three members lose the launcher.
blocked_members() {
  local number
  with_machines 3
  on_each install_package
  on_each start_service default_flags
  start_two_tunnels
  add_third_machine block:quick-start-start
  move_members
  finish_migration

  for number in 2 3; do
    use_machine "$number"
    succeeds hushwire detach "$DEBIAN" --restore --force
    refuses 'strict blocks its gossip' hushwire wait --joined --timeout 3
  done
  for number in 2 3; do
    use_machine "$number"
    succeeds hushwire attach "$DEBIAN"
    succeeds hushwire wait --joined
  done
  passes_doctor
  no_payload
}

# A firewall between the machines blocks port 51820. Stateful firewalls on both machines would not block it: each takes the
# peer's datagrams for replies.
blocked_tunnel() {
  with_live_services 2 default_flags
  nft 'add table ip between; add chain ip between pass { type filter hook forward priority 0; th dport 51820 drop; }'
  start_tunnels
  refuses_to_move 'the tunnel to machine2 is down'
  nft delete table ip between
  move_members
  finish_migration
  roll_back
  nothing_is_lost
}

blocked_overlay() {
  with_live_services 2 default_flags
  on_each succeeds sh -ec 'for port in 9093 9094 51820; do ufw allow in on eth0 to any port $port; done'
  repairs_overlay 'ufw --force enable' 'ufw allow in on hush0'
}

# The package's zone would allow hush0, so the interface leaves it for another one.
blocked_by_firewalld() {
  with_live_services 2 default_flags
  on_each succeeds sh -ec 'firewall-offline-cmd --add-port=9093-9094/tcp --add-port=9094/udp --add-port=51820/udp --add-port=51820/tcp
    firewall-offline-cmd --zone=hushwire --remove-interface=hush0+
    firewall-offline-cmd --zone=drop --change-interface=hush0'
  repairs_overlay 'systemctl start firewalld' 'firewall-cmd'
}

# A restart out of turn must not move machine1.
flagless_first() {
  flagless=1
  with_live_services 2 flags_beside_flagless
  start_tunnels
  use_machine 1
  between_pages restart "$DEBIAN"
  listens '*:9094'
  on_each counts_members 2
  is_rolled_back 1
  move_members
  shows block:quick-start-attached
  finish_migration
  stays_encrypted
}

flagless_last() {
  flagless=2
  with_live_services 2 flags_beside_flagless
  start_tunnels
  type_on 1 block:quick-start-attach
  is_rolled_back 2
  move_members
  finish_migration
  stays_encrypted
}

# Without alerts, which two separate members page twice.
separate_members() {
  expects_plaintext=true
  with_two_machines
  on_each install_package
  on_each start_service separate_flags
  on_each counts_members 1
  start_tunnels
  use_machine 1
  refuses '(machine2) is outside the overlay: it runs alone' hushwire doctor
  said '! it runs alone'
  succeeds systemctl stop "$DEBIAN"
  succeeds hushwire attach "$DEBIAN"
  said 'will join the Alertmanager on machine2, outside the overlay. Without strict'
  succeeds hushwire detach "$DEBIAN" --restore
  succeeds systemctl start "$DEBIAN"
  counts_members 1
  move_members
  said 'will join the Alertmanager on machine2'

  # The old port stays closed during the rollback. The first member still reaches the second through the tunnel.
  nft 'add table ip between; add chain ip between pass { type filter hook forward priority 0; th dport 9094 drop; }'
  type_on 1 block:roll-back-members
  use_machine 2
  type_failing "$(guide_block block:roll-back-members)"
  said 'Check its own --cluster.peer flags, and that the old gossip port is open'
  said 'Nothing was undone'
  listens '*:9094'
}

# The members' flags name each other, but a firewall blocks the gossip port. Each has a silence of its own.
separate_services() {
  prometheus=192.0.2.1
  with_two_machines
  nft 'add table ip between; add chain ip between pass { type filter hook forward priority 0; th dport 9094 drop; }'
  on_each install_package
  on_each start_service default_flags
  on_each add_own_silence
  create_service_keys
  type_on_each block:quick-start-start
  type_on_each block:quick-restart-tunnels
  reset_capture
  on_each attach_separate_service
  passes_doctor
  on_each gets_silence of-machine1
  on_each gets_silence of-machine2
  start_prometheus 2
  start_alerts
  stays_encrypted
}

other_port() {
  capture_port 9095
  with_live_services 2 other_port_flags
  start_tunnels
  refuses_to_move 'set `port = 9095` in [gossip]'
  guide_block block:other-port | sed -n 's/^[+ ]//p' >"$work/changed"
  sed -i -e "/^\[filter\]/{r $work/changed" -e 'd}; /^allow = /d' "$work/hushwire.toml"
  roll_out block:reload
  move_members
  finish_migration
  roll_back
  nothing_is_lost
}

# repairs_overlay COMMAND TEXT: the command starts a firewall that allows port 51820, but not hush0: first on the machine that
# moves first, then on the other. The reader runs the commands that `doctor` prints there, which contain the text.
repairs_overlay() {
  local number rules
  for number in 1 2; do
    use_machine "$number"
    succeeds sh -c "$1"
    ((number == 2)) || start_tunnels
    refuses_to_move 'a host firewall drops gossip between machine1 and machine2'
    use_machine "$number"
    until_true 60 has_finding "$2" || fail "doctor does not name the rule: $(<"$work/said")"
    rules=$(sed -n '/allow hush0 here:$/,/see hushwire/{//!p}' "$work/said")
    [[ $rules == *"$2"* ]] || fail "doctor prints no command: $(<"$work/said")"
    type_in "$rules"
  done
  move_members
  finish_migration
  stays_encrypted
}

# is_rolled_back NUMBER: that machine's member passes the first check, and then cannot join: no Alertmanager may dial the overlay.
is_rolled_back() {
  on_each succeeds nft 'table inet sandbox { chain out { type filter hook output priority 0;
    skuid prometheus oifname hush0 tcp flags syn / syn,ack reject with tcp reset; }; }'
  use_machine "$1"
  refuses 'has not joined: it runs alone' hushwire attach "$DEBIAN"
  said 'It was rolled back'
  listens '*:9094'
  on_each succeeds nft delete table inet sandbox
  on_each counts_members 2
}

roll_back() {
  no_payload
  turn_strict_off
  restore_members
}

has_logged() {
  on journalctl --unit hushwire --grep "$1"
}

# Without flags, Alertmanager needs a private address.
add_private_address() {
  succeeds ip address add "172.16.$machine.2/32" dev eth0
  ip route add "172.16.$machine.2" via "${HOSTS[machine]}"
}

flags_beside_flagless() {
  if ((machine == flagless)); then add_private_address; else default_flags; fi
}

other_port_flags() {
  echo "--cluster.listen-address=0.0.0.0:9095 --cluster.advertise-address=${HOSTS[machine]}:9095"
  peer_flags 9095
}

prints_no_warning() {
  ! grep -A 3 -E '^ *(✗|!) |[Ww]arning|WARN' "$work/transcript" >"$work/said" || fail "a warning: $(<"$work/said")"
  on_each logs_no_warning
}
