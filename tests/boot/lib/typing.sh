# Types the guides' blocks, on a machine or on the reader's workstation.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# type_in COMMANDS: runs them on the current machine, and keeps their output.
type_in() {
  local commands
  [[ $1 ]] || fail 'there is nothing to type'
  commands=$(with_addresses <<<"$1" | sed 's/docker compose \(exec\|run\)/& -T/')
  [[ $commands != *'docker compose'* ]] || on docker compose version &>/dev/null || commands=${commands//docker compose/docker-compose}
  commands=${commands//docker /$engine }
  succeeds bash -eo pipefail -c "cd $PROJECT; $commands" </dev/null
  printf 'machine%s# %s\n%s\n' "$machine" "$commands" "$(<"$work/said")" | tee --append "$work/transcript"
}

# on_workstation COMMANDS: runs them on this host, with stand-ins for ssh and scp. With $password_delay, each scp
# takes that many seconds, so that the machines start as far apart as a reader's.
# shellcheck disable=SC2317 # the commands call them
on_workstation() {
  [[ $1 ]] || fail 'there is nothing to type'
  (
    ssh() {
      use_machine "${1//[^123]/}"
      on sh -c "cd /root && $(with_addresses <<<"${*:2}")"
    }
    scp() { sleep "${password_delay:-0}" && use_machine "${2//[^123]/}" && cp "$1" "$tree${2#*:}"; }
    cd "$work" || exit
    eval "$1"
  ) 2>&1 | tee --append "$work/transcript"
}

# A container does not know the names in its machine's /etc/hosts.
with_addresses() {
  sed "s/machine1.example.org:/${HOSTS[1]}:/g; s/machine2.example.org:/${HOSTS[2]}:/g; s/prometheus.example.org/$prometheus/"
}

# type_block NAME: types a block on the workstation, and keeps its output. $machines replaces those of its loop.
# It omits the pause between two machines: without it, pages may be late, but none may be lost or repeated.
type_block() {
  local commands
  commands=$(guide_block "$1" | sed 's/ && sleep 120//')
  on_workstation "${commands/ in machine1 machine2;/ in ${machines:-machine1 machine2};}" >"$work/typed" || true
  tee "$work/said" <"$work/typed"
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
