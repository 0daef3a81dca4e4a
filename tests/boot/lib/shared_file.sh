# The reader's own copy of the shared file, $work/hushwire.toml, and how it gets to the machines.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# create_keys BLOCK: "Create the keys" and "Save the shared file", with that block for machine1.
create_keys() {
  create_shared_file "$(guide_block "$1")" "$(guide_block block:init-other)"
}

# The same for Debian's services that are not a cluster yet.
create_service_keys() {
  create_shared_file "$(guide_block block:init-first-container | sed s/65534/prometheus/)" "$(guide_block block:init-other)"
}

# add_third_machine BLOCK: adds machine3 to the file of the other two, and starts its hushwire with that block.
add_third_machine() {
  local number
  paste_init 3 "$(guide_block block:add-machine)"
  for number in 1 2; do
    use_machine "$number"
    save_and_type block:reload
  done
  use_machine 3
  save_and_type "$1"
}

# create_shared_file FIRST OTHER: types one `init` command on machine1, and the other on each further machine. Saves the
# joined output on all.
create_shared_file() {
  local number
  : >"$work/hushwire.toml"
  paste_init 1 "$1"
  for ((number = 2; number <= ${#leaders[@]}; number++)); do paste_init "$number" "$2"; done
  on_each copy_shared_file
}

# paste_init NUMBER COMMAND: types it on that machine, with its name and addresses in place of machine2's. Appends all that
# the terminal shows to the reader's copy.
paste_init() {
  use_machine "$1"
  type_in_terminal "$(sed "s/machine2/machine$1/g; s/10\.99\.0\.2/10.99.0.$1/; s/${HOSTS[2]}/${HOSTS[$1]}/g" <<<"$2")"
  cat "$work/said" >>"$work/hushwire.toml"
}

# roll_out BLOCK: on one machine after the other, saves the reader's copy, and types that block.
roll_out() {
  on_each save_and_type "$1"
}

# save_and_type BLOCK
save_and_type() {
  copy_shared_file
  type_block "$1"
}

copy_shared_file() {
  cp "$work/hushwire.toml" "$tree/etc/hushwire/"
}
