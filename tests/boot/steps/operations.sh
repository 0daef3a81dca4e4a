# Steps that type the procedures of day two.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# The bcrypt hash of "password".
readonly PASSWORD_HASH='$2b$04$J/W6dEYtzi/OBbZxiu79h.vVxoZdXieTrm3AC9huKaa8l/HmI39Be'

# Without alerts, which page twice while a machine rejects a key.
key_changes() {
  with_two_machines
  on_each install_package
  on_each add_sudo_user
  create_service_keys
  type_on_each block:quick-start-start
  type_on_each block:quick-start-attach
  on_each type_in "systemctl start $DEBIAN"
  on_each counts_members 2

  list_new_key
  loop_fails 'a password is required'
  on_each succeeds sed -i 's/ ALL$/ NOPASSWD: ALL/' /etc/sudoers
  loop_succeeds
  type_on 1 block:activate-key
  delete_old_key
  sed -i s/^allow\ /alow\ / "$work/hushwire.toml"
  loop_fails alow
  sed -i s/^alow/allow/ "$work/hushwire.toml"
  loop_succeeds

  rotation_misses_last_machine "this machine's key"

  # A revocation never lists both keys.
  list_new_key
  delete_old_key
  use_machine 2 && save_and_type block:reload
  use_machine 1 && save_and_type block:activate-key
  passes_doctor

  # With three, the rotating machine still reaches one member.
  add_machine 3
  prepare_machine
  install_package
  add_third_machine block:quick-start-start
  type_in "hushwire attach $DEBIAN; systemctl start $DEBIAN"
  on_each counts_members 3
  rotation_misses_last_machine machine3
  add_preshared_key
}

# machine1 has a service, and machine2 a container. Each is lost in turn, and rebuilt from its key and the shared file.
lost_machines() {
  local number
  with_two_machines
  on_each install_package
  create_keys block:init-first
  sed -i '/^\[filter\]/a strict = [65534, "prometheus"]' "$work/hushwire.toml"
  on_each add_member
  on_each counts_members 2
  add_silence earlier
  on_each gets_silence earlier

  for number in 1 2; do
    use_machine "$number"
    cp "$tree/etc/hushwire/private.key" "$work/backup.key"
    lose_machine
    use_machine $((3 - number))
    counts_members 1

    add_machine "$number"
    prepare_machine
    install_package
    install -m 644 "$work/backup.key" "$tree$PROJECT/private.key"
    type_block block:restore-key
    add_member
    type_block block:docker-check
    gets_silence earlier

    power_off
    boot
    on_each counts_members 2
    type_on_each block:docker-check
  done
}

# The members page on their own after the uninstall, which must restart neither. Then they return to the overlay.
uninstalled_services() {
  with_live_services 2 default_flags
  start_tunnels
  move_members
  finish_migration
  quick_restart uninstall_and_return
  passes_doctor
  stays_encrypted
}

uninstall_and_return() {
  local before
  type_on_each block:detach-service
  on_each listens ''
  before=$(on_each main_pid "$DEBIAN")
  on_each type_in 'apt remove --yes hushwire'
  [[ $(on_each main_pid "$DEBIAN") == "$before" ]] || fail 'the uninstall has restarted a member'
  pages_catch_up

  on_each install_package
  type_on_each block:quick-start-start
  on_each attach_separate_service
}

# machine1's API has a password, and its receiver a secret. machine2 gets a copy of that member, and is then retired.
copied_service() {
  local file
  with_two_machines
  on_each install_package
  create_service_keys
  use_machine 1
  protect_service
  type_block block:add-service

  use_machine 2
  for file in "$DEFAULTS" /etc/prometheus/{alertmanager.yml,web.yml,token} /etc/hushwire/api.password; do
    cp --archive "$work/machine1/tree$file" "$tree$file"
  done
  succeeds systemctl enable --now "$DEBIAN"
  type_block block:add-service
  type_on_each block:docker-check
  refuses 401 curl -fsS localhost:9093/api/v2/silences
  sends_test_page type_in "$(guide_block block:docker-test-alert | sed 's/localhost/sre:password@&/')"

  type_block block:retire-service
  refuses inactive systemctl is-active "$DEBIAN" hushwire
}

protect_service() {
  guide_block block:password-in-alertmanager | sed "s#HASH#$PASSWORD_HASH#" >"$tree/etc/prometheus/web.yml"
  echo sre:password | install -m 600 /dev/stdin "$tree/etc/hushwire/api.password"
  type_in 'echo made-up | install -o prometheus -m 600 /dev/stdin /etc/prometheus/token'
  sed -i 's#{url:#{http_config: {authorization: {credentials_file: token}}, url:#' "$tree/etc/prometheus/alertmanager.yml"
  echo 'ARGS="--web.config.file=/etc/prometheus/web.yml --cluster.listen-address="' >"$tree$DEFAULTS"
  succeeds systemctl enable --now "$DEBIAN"
}

# Saves the shared file, and starts a member on this machine. Each of the two is the only one of its kind, so there is none to copy.
add_member() {
  if ((machine == 1)); then
    save_and_type block:add-service
    said "systemctl enable --now $DEBIAN"
    type_in "systemctl enable --now $DEBIAN"
  else
    start_docker
    save_config
    save_and_type block:docker-host-network
    type_block block:docker-first-start
  fi
}

# Cuts the machine's power, and deletes its disk.
lose_machine() {
  kill -KILL "$leader"
  power_off
  umount "$tree"
  rm -r "$disk"
}

# rotation_misses_last_machine TEXT: the reader forgets that machine in step 2. Step 3 must fail, and `doctor` print the text.
rotation_misses_last_machine() {
  local number last=${#leaders[@]}
  list_new_key
  for ((number = 1; number < last; number++)); do
    use_machine "$number"
    save_and_type block:reload
  done
  use_machine 1
  type_failing "$(guide_block block:activate-key)"
  said "machine$last"
  doctor_says "$1"

  use_machine "$last" && save_and_type block:reload
  on_each counts_members "$last"
  delete_old_key
  roll_out block:reload
  type_on_each block:docker-joined
}

# The service gets the new credential only at a restart, which `hushwire reload` must notice from outside the unit.
add_preshared_key() {
  "$hushwire" genpsk --out "$work/new.psk"
  on_each install_preshared_key
  printf '[interface]\npreshared_key_file = ["none", "new.psk"]\n' >>"$work/hushwire.toml"
  roll_out block:reload
  sed -i 's/\["none", "new.psk"\]/"new.psk"/' "$work/hushwire.toml"
  roll_out block:reload
  type_on_each block:docker-joined
}

install_preshared_key() {
  install -m 600 "$work/new.psk" "$tree/etc/hushwire/"
  guide_block block:preshared-credential | install -D -m 644 /dev/stdin "$tree$UNITS/hushwire.service.d/override.conf"
  succeeds systemctl daemon-reload
}

# Creates a key on machine1, and lists it beside the old one in the reader's copy.
list_new_key() {
  type_on 1 block:new-key
  sed -i "/^name = \"machine1\"/{n; s#= \(.*\)#= [\1, \"$(tail -n 1 "$work/said")\"]#}" "$work/hushwire.toml"
}

delete_old_key() {
  sed -i 's/^public_key = \[.*, \(.*\)\]/public_key = \1/' "$work/hushwire.toml"
}

loop_succeeds() {
  type_loop || fail "the loop has failed: $(<"$work/said")"
  (($(grep --count '^hush0 reloaded' "$work/said") == 2)) || fail "the loop: $(<"$work/said")"
  on_each has_shared_file
}

has_shared_file() {
  cmp "$work/hushwire.toml" "$tree/etc/hushwire/hushwire.toml" || fail "machine$machine has another file"
}

# loop_fails TEXT: it ends at machine1 with this text.
loop_fails() {
  ! type_loop || fail "the loop has succeeded: $(<"$work/said")"
  said "$1"
  said 'failed on machine1'
  use_machine 2
  ! cmp --silent "$work/hushwire.toml" "$tree/etc/hushwire/hushwire.toml" || fail 'the loop has gone on to machine2'
}

# This host is the reader's workstation, and ssh is a stand-in.
type_loop() (
  # shellcheck disable=SC2317 # the block calls it
  ssh() {
    use_machine "${1//[^123]/}"
    on "${AS_READER[@]}" sh -c "${*:2}"
  }
  cd "$work" && eval "$(guide_block block:roll-out-loop)" 2>&1 | tee "$work/said"
)
