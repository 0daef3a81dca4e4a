# Runs steps, also in the background, and reports their failures.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

step() {
  local start=$SECONDS
  current=$1 site=west
  printf '== %s\n' "$current"
  "${@:2}" >>log 2>&1
  printf '   %d s\n' $((SECONDS - start))
  passed=$((passed + 1))
}

# on_nodes step TITLE COMMAND...: runs a step that needs the clusters of cluster.sh.
on_nodes() {
  if [[ $MODE == own ]]; then "$@"; else echo "NOT RUN, because it needs the test clusters: Kubernetes, $2"; fi
}

# with_history step TITLE COMMAND...: runs a step that also needs the last release.
with_history() {
  if [[ $MODE == own && -z ${OLD_RELEASE-} ]]; then
    echo "NOT RUN, because it needs git's history: Kubernetes, $2"
  else
    on_nodes "$@"
  fi
}

note() {
  echo "   $*" >&3
}

# in_background SERIES SITE...: runs a series of steps for these sites, in a shell and a directory of its own.
in_background() {
  (
    exec 3>&1
    # shellcheck disable=SC2030 # fail ends only this shell
    shell=$BASHPID reported=("${@:2}")
    trap 'exit 1' USR1
    trap '(($? == 0)) || report "${reported[@]}" >&3 2>&3' EXIT
    mkdir -p "$1/clone"
    cd "$1/clone" || exit
    ln -s "$work/config" .
    "$1"
  ) >"$1.out" 2>&1 &
  background[$1]=$!
}

# join SERIES: waits for its steps in the background, and prints their output.
join() {
  local status=0
  wait "${background[$1]}" || status=$?
  unset "background[$1]"
  sed '/^NOT RUN/!s/^/   /' "$1.out" >&3
  return "$status"
}

# report SITE...
report() {
  set +e
  printf '\nFailed: %s\n' "$current"
  tail -n 30 "$work/operator.log" log
  for site; do
    k get pods --output wide
    k logs --selector 'app in (alertmanager, prometheus)' --all-containers --prefix --tail 15
  done
}

finish() {
  set +e
  (($1 == 0)) || report "${created[@]}"
  kill "${watches[@]}" "${background[@]}" 2>/dev/null
  # The clusters of cluster.sh end with their namespaces.
  [[ $MODE == own ]] || for site in "${created[@]}"; do k delete namespace "$site"; done
  rm -rf "$work"
}

# fail REASON: ends the steps, also from a subshell such as $(...), where `exit` would end only that.
fail() {
  echo "$*" >>log
  # shellcheck disable=SC2031 # see in_background
  ((BASHPID == shell)) || kill -USR1 "$shell"
  exit 1
}

# fails TEXT COMMAND...
fails() {
  if "${@:2}" >said 2>&1; then fail "no error from: ${*:2}"; fi
  grep --fixed-strings -e "$1" said || fail "no \"$1\" in: $(<said)"
}

until_true() {
  local end=$((SECONDS + TIMEOUT))
  until "$@" >last 2>&1; do
    ((SECONDS < end)) || fail "timed out: $*"$'\n'"$(<last)"
    sleep 1
  done
}
