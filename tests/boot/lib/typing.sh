# Types the guides' blocks, on a machine or on the reader's workstation.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly AS_READER=(runuser --user reader -- env --ignore-environment --chdir /home/reader PATH=/usr/bin)

# type_in COMMANDS: runs them on the current machine, and keeps their output.
type_in() {
  reader_shell "$1" "$work/said" || fail "machine$machine: $1: $(<"$work/said")"
}

# type_on NUMBER BLOCK: types a block of a guide on that machine, which becomes the current one.
type_on() {
  use_machine "$1"
  type_in "$(guide_block "$2")"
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

# on_workstation COMMANDS: runs them on this host, and keeps their output. Each of them must succeed.
on_workstation() {
  workstation_shell "$1"
  [[ ! -s $work/failures ]] || fail "$(head -n 1 "$work/failures"): $(<"$work/said")"
}

# fails_on_workstation COMMANDS: the same, but one of them must fail.
fails_on_workstation() {
  workstation_shell "$1"
  [[ -s $work/failures ]] || fail "$1 succeeded: $(<"$work/said")"
}

# workstation_shell COMMANDS: like a reader's shell, it goes on after a failure. It lists the failures in a file, because
# a loop with `|| break` always ends with status 0. ssh and scp are stand-ins. With $password_delay, each scp takes that
# many seconds, so that the machines start as far apart as a reader's.
# shellcheck disable=SC2317 # the commands call them
workstation_shell() {
  [[ $1 ]] || fail 'there is nothing to type'
  : >"$work/failures"
  (
    failed() { echo "status $1 from ${*:2}" >>"$work/failures" && return "$1"; }
    ssh() {
      use_machine "${1//[^123]/}"
      on sh -c "cd /root && $(for_machine "${*:2}")" || failed $? ssh "$@"
    }
    scp() {
      sleep "${password_delay:-0}"
      use_machine "${2//[^123]/}"
      cp "$1" "$tree${2#*:}" || failed $? scp "$@"
    }
    cd "$work" || exit
    set +e
    trap 'failed $? "$BASH_COMMAND"' ERR
    eval "$1"
    exit 0
  ) 2>&1 | tee --append "$work/transcript" | tee "$work/said"
}

# for_machine COMMANDS: prints them for the current machine's container engine. Compose gets -T, unless $has_terminal.
for_machine() {
  local commands
  commands=$(with_addresses <<<"$1")
  "${has_terminal:-false}" || commands=$(sed -E 's/(docker compose (exec|run))( -T)?/\1 -T/' <<<"$commands")
  [[ $commands != *'docker compose'* ]] || on docker compose version &>/dev/null || commands=${commands//docker compose/docker-compose}
  printf '%s\n' "${commands//docker /$engine }"
}

# A container does not know the names in its machine's /etc/hosts.
with_addresses() {
  sed "s/machine1.example.org:/${HOSTS[1]}:/g; s/machine2.example.org:/${HOSTS[2]}:/g; s/machine3.example.org:/${HOSTS[3]}:/g
    s/prometheus.example.org/$prometheus/"
}

# type_block NAME: types a block on the workstation, where it must succeed.
type_block() {
  on_workstation "$(workstation_block "$1")"
}

# type_failing_block NAME
type_failing_block() {
  fails_on_workstation "$(workstation_block "$1")"
}

# workstation_block NAME: prints a block. $machines replaces those of its loop.
# It omits the pause between two machines: without it, pages may be late, but none may be lost or repeated.
workstation_block() {
  guide_block "$1" | sed "s/ && sleep 120//; s/ in machine1 machine2;/ in ${machines:-machine1 machine2};/"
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
