# Types the guides' blocks, each on the machine that its step names.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly AS_READER=(runuser --user reader -- env --ignore-environment --chdir /home/reader PATH=/usr/bin)

# type_in COMMANDS: runs them on the current machine, and keeps their output.
type_in() {
  reader_shell "$1" "$work/said" || fail "machine$machine: $1: $(<"$work/said")"
}

# type_block BLOCK: types a block of a guide on the current machine, adapted to the reader's setup.
type_block() {
  type_in "$(member_block "$1")"
}

# type_on NUMBER BLOCK: types it on that machine, which becomes the current one.
type_on() {
  use_machine "$1"
  type_block "$2"
}

# type_on_each BLOCK: types it on one machine after the other, and keeps the output of all. With $terminal_delay, the reader
# needs that many seconds to reach each next terminal.
type_on_each() {
  local number output=
  for number in "${!leaders[@]}"; do
    ((number == 1)) || sleep "${terminal_delay:-0}"
    type_on "$number" "$1"
    output+=$(<"$work/said")$'\n'
  done
  printf %s "$output" >"$work/said"
}

# type_failing COMMANDS: like type_in, but they must fail.
type_failing() {
  ! reader_shell "$1" "$work/said" || fail "machine$machine: $1 succeeded: $(<"$work/said")"
}

# type_in_terminal COMMANDS: like type_in, but their input and output are a terminal.
type_in_terminal() {
  has_terminal=true type_in "$1"
}

# reader_shell COMMANDS FILE: runs them up to the first failure, and writes their output to the file and the transcript.
# With $uses_sudo, the reader is the user of add_sudo_user, and types them after `sudo -i`.
reader_shell() {
  local commands shell status=0
  [[ $1 ]] || fail 'there is nothing to type'
  commands=$(for_machine "$1")
  shell=(bash -eo pipefail -c "cd $PROJECT; $commands")
  if "${uses_sudo:-false}"; then
    # `sudo -i` would expand the variables in its arguments.
    echo "${shell[*]@Q}" >"$tree/home/reader/typed"
    shell=("${AS_READER[@]}" SUDO_ASKPASS=/home/reader/password sudo --askpass -i bash /home/reader/typed)
  fi
  ! "${has_terminal:-false}" || shell=(env SHELL=/bin/bash script --quiet --return --command "${shell[*]@Q}" /dev/null)
  on "${shell[@]}" </dev/null >"$2" 2>&1 || status=$?
  sed -i 's/\r*$//' "$2"
  printf 'machine%s# %s\n%s\n' "$machine" "$commands" "$(<"$2")" | tee --append "$work/transcript"
  return "$status"
}

# Installs this host's sudo, and adds the user `reader`, who needs a password for it. root has no password, and cannot log in.
add_sudo_user() {
  cp --archive --parents /usr/bin/sudo /usr/libexec/sudo "$tree"
  printf '%s\n' 'Defaults !fqdn, !lecture' 'reader ALL=(ALL) ALL' >"$tree/etc/sudoers"
  echo "127.0.1.1 $(on uname --nodename)" >>"$tree/etc/hosts"
  succeeds sh -ec 'useradd --create-home reader; echo reader:secret | chpasswd; passwd --lock root'
  printf '#!/bin/sh\necho secret\n' | install /dev/stdin "$tree/home/reader/password"
}

# for_machine COMMANDS: prints them for the current machine's container engine. Compose gets -T, unless $has_terminal.
for_machine() {
  local commands
  commands=$(with_addresses <<<"$1")
  [[ $commands != *'hushwire '@(attach|detach|wait)* ]] || ! has_short_pause ||
    commands=$(sed -E "s/--ready --alert-resend$/--ready $SHORT_PAUSE/
      /--alert-resend/!s/hushwire (attach|detach|wait --next)/& $SHORT_PAUSE/g" <<<"$commands")
  "${has_terminal:-false}" || commands=$(sed -E 's/(docker compose (exec|run))( -T)?/\1 -T/g' <<<"$commands")
  [[ $commands != *'docker compose'* ]] || on docker compose version &>/dev/null || commands=${commands//docker compose/docker-compose}
  printf '%s\n' "${commands//docker /$engine }"
}

# A container does not know the names in its machine's /etc/hosts.
with_addresses() {
  sed "s/machine1.example.org:/${HOSTS[1]}:/g; s/machine2.example.org:/${HOSTS[2]}:/g; s/machine3.example.org:/${HOSTS[3]}:/g
    s/prometheus.example.org/$prometheus/"
}

# shows NAME: the last output has the text of this block, in which "…" stands for more lines.
shows() {
  local shown rest part
  shown=$(guide_block "$1")$'\n…\n' rest=$(<"$work/said")
  while [[ $shown ]]; do
    part=${shown%%$'\n…\n'*} shown=${shown#*$'\n…\n'}
    [[ $rest == *"$part"* ]] || fail "the guide shows $1, but the output is: $(<"$work/said")"
    rest=${rest#*"$part"}
  done
}

# is_healthy BLOCK [COMMAND [SED]]: doctor has no lasting warning, and ends with that block's summary, adjusted to the number of
# machines, and by SED. It gets several tries, because a busy machine can send its report too late for one.
is_healthy() {
  local summary
  summary=$(guide_block "$1" | sed -n -e "${3-}" -e "s/2 of 2/${#leaders[@]} of ${#leaders[@]}/; /^Summary/,\$p")
  until_true 60 doctor_ends_with "$summary" "${2:-hushwire doctor}" ||
    fail "the guide shows $1, but the output is: $(<"$work/said")"
  ! grep '^  ! ' "$work/said" || fail "doctor warns: $(<"$work/said")"
}

# doctor_ends_with TEXT COMMAND
doctor_ends_with() {
  reader_shell "$2" "$work/said" && [[ $(<"$work/said") == *"${1:?}" ]]
}
