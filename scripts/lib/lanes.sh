# The scheduler of scripts/test.sh: it runs parts in parallel lanes, times them, and reports their results.
# It knows no check. test.sh defines $USAGE, the table $PARTS, each part_NAME, `run_stages` and `omitted`.
# shellcheck shell=bash

# Each level includes those before it. No option selects the level extra: only --part runs its parts.
declare -grA RANK=([quick]=0 [default]=1 [gate]=2 [all]=3 [extra]=4)
readonly LOGS=target/test-logs

# The table of parts, and the parts of --part.
declare -gA level_of needs_of description_of
names=() chosen=()

# Runs the chosen parts, or those of the level, and prints the summary.
run_parts() {
  machine_at_start=$(machine_cpu)
  results=$(mktemp -d)
  ((${#chosen[@]})) || rm -rf "$LOGS"
  mkdir -p "$LOGS"
  touch "$results"/{notices,not-run,passed,cpu}
  # The parts' output is hidden, but the user must see what they install.
  tail --follow --lines +1 --pid $$ "$results/notices" &
  notices=$!
  trap finish EXIT

  export NOTICES=$results/notices
  printf '%-6s %8s %8s %8s  %s\n' '' duration CPU machine part
  if ((${#chosen[@]})); then run_chosen; else run_stages; fi
  [[ ! -e $results/failed ]] || exit 1
  total
  echo
  omitted
  sort --unique "$results/not-run" | fold_lines
  echo
  echo "All checks passed in $SECONDS s. Their output is in $LOGS."
  awk '{ sum += $1 } END { print sum " passed, 0 failed" }' "$results/passed"
}

read_table() {
  local name rest
  while read -r name rest; do
    names+=("$name")
    read -r "level_of[$name]" "needs_of[$name]" "description_of[$name]" <<<"$rest"
  done <<<"${PARTS#$'\n'}"
}

# choose ARGUMENT...: sets $level and $chosen.
choose() {
  local name
  level=default
  case ${1-} in
    --help | -h) echo "$USAGE" && exit ;;
    --list) list && exit ;;
    --quick | --gate | --all) level=${1#--} && shift ;;
  esac
  (($#)) || return 0
  [[ $1 == --part && $# -gt 1 ]] || refuse "$USAGE"
  chosen=("${@:2}")
  for name in "${chosen[@]}"; do
    [[ $name && ${level_of[$name]-} ]] || refuse "there is no part $name: see scripts/test.sh --list"
  done
}

refuse() {
  echo "$1" >&2
  exit 2
}

list() {
  local name
  for name in "${names[@]}"; do
    printf '%-19s %-8s %s\n' "$name" "${level_of[$name]}" "${description_of[$name]}"
  done
}

# includes LEVEL: returns true if this run has the parts of that level.
includes() {
  ((${RANK[$level]} >= ${RANK[$1]}))
}

# command_for LEVEL
command_for() {
  case $1 in
    default) echo scripts/test.sh ;;
    extra) echo 'scripts/test.sh --part' ;;
    *) echo "scripts/test.sh --$1" ;;
  esac
}

run_chosen() {
  local name
  for name in "${chosen[@]}"; do
    run_needs "$name"
    has_run "$name" || attempt "$name" || true
  done
}

# run_needs PART: runs the parts that it needs, once.
run_needs() {
  local need
  for need in ${needs_of[$1]//,/ }; do
    if [[ $need == - ]] || has_run "$need"; then continue; fi
    run_needs "$need"
    attempt "$need" || exit 1
  done
}

has_run() {
  [[ -e $results/$1.time ]]
}

# together LANE...: runs functions in parallel. Unlike background jobs, all commands of a pipeline get Ctrl-C.
together() {
  (($# == 0)) || { "$1" >&3 | together "${@:2}"; } 3>&1
}

# Keeps the rest of a lane from delaying the tests of the others.
use_idle_cpu_only() {
  chrt --idle --pid 0 "$BASHPID"
}

# part NAME: runs a part if this level has it. After a failure, the other parts still run.
part() {
  ! includes "${level_of[$1]}" || attempt "$1" || true
}

# input NAME: a part without which the later ones cannot run.
input() {
  ! includes "${level_of[$1]}" || attempt "$1" || { touch "$results/stopped" && exit 1; }
}

# attempt NAME: runs a part, and prints one line about it.
# A part names what it omits in a line that begins with NOT RUN or NOT CHECKED, which the summary repeats.
attempt() {
  local name=$1 log=$LOGS/$1.log start=$SECONDS machine cpu figures count noun=tests verdict=ok TIMEFORMAT='%U %S'
  [[ ! -e $results/stopped ]] || exit 1
  machine=$(machine_cpu)
  { time run_part "$name" </dev/null >"$log" 2>&1 3>&-; } 2>"$results/$name.time" || verdict=FAILED
  cpu=$(awk 'END { printf "%.0f", $1 + $2 }' "$results/$name.time")
  echo "$cpu" >>"$results/cpu"
  figures=$(figures "$verdict" $((SECONDS - start)) "$cpu" $(($(machine_cpu) - machine)))
  if [[ $verdict != ok ]]; then
    printf '%s  %s\n%s\n' "$figures" "$name" "$(without_successes "$log")"
    printf '\n== %s, the last lines\n%s\nFailed: %s; see %s\nTo repeat: %s --part %s\n' "$name" \
      "$(without_successes "$log" | tail -n 40)" "$name" "$log" "$(command_for "$level")" "$name" >>"$results/failed"
    return 1
  fi
  count=$(without_successes "$log" | awk '/^test result: ok/ { sum += $4 } END { if (sum) print sum }')
  [[ $count != 1 ]] || noun='test'
  echo "$figures  $name${count:+: $count $noun}"
  echo "${count:-0}" >>"$results/passed"
  sed -n '/^NOT \(RUN\|CHECKED\)/p' "$log" >>"$results/not-run"
}

# In a subshell, so that a part can exit.
run_part() {
  ("part_${1//-/_}")
}

# not_run NEED TESTS: names tests that this user or machine cannot run.
not_run() {
  echo "NOT RUN, because it needs $1: $2"
}

# Prints the seconds for which the CPUs of this machine have been busy.
machine_cpu() {
  awk -v ticks="$(getconf CLK_TCK)" '$1 == "cpu" { printf "%.0f", ($2 + $3 + $4 + $7 + $8) / ticks }' /proc/stat
}

# figures LABEL DURATION CPU MACHINE
figures() {
  printf '%-6s %6d s %6d s %6d s' "$@"
}

total() {
  figures total "$SECONDS" "$(awk '{ sum += $1 } END { print sum + 0 }' "$results/cpu")" $(($(machine_cpu) - machine_at_start))
  echo
  echo "CPU: the CPU time of a part's processes, without those that outlive their"
  echo '  parent or end with a PID namespace, as daemons and booted machines do.'
  echo 'machine: the CPU time of the whole machine meanwhile, with parallel parts.'
}

# Prints a log without the output and the names of the Rust tests that passed. Each of the two lists has a heading.
without_successes() {
  awk '/^successes:$/ { list = (in_output = !in_output) ? "output" : "names" }
    !list { print } list == "names" && /^$/ { list = "" }' "$1"
}

# Repeats the failures, because other lanes have printed their output since.
finish() {
  kill "$notices" 2>/dev/null || true
  [[ ! -e $results/failed ]] || { total && cat "$results/failed"; } >&2
  rm -r "$results"
}

fold_lines() {
  fmt --split-only --width 78 | sed '/^\(NOT \|Omitted\)/!s/^/  /'
}
