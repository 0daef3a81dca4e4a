# Steps in which `attach` and `detach` get a signal, or the cluster changes while they wait.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Starts a command as a terminal's shell does, and saves its process group.
readonly AS_JOB=(env --default-signal setsid --wait sh -c 'echo $$ >/run/job; exec "$@"' -)

interrupted_attach() {
  expects_plaintext=true
  with_two_machines
  on_each install_package
  on_each start_service default_flags
  on_each counts_members 2
  nft 'add table ip between; add chain ip between pass { type filter hook forward priority 0; th dport 51820 drop; }'
  start_tunnels

  use_machine 1
  fails_while_waiting on sh -c 'kill -INT -$(cat /run/job)'
  said 'was interrupted. Nothing was changed'
  fails_while_waiting restart_other_member
  said 'attaching it would split'
  nft delete table ip between

  # From here on, the member passes the first check, and then cannot join.
  succeeds nft 'table inet sandbox { chain out { type filter hook output priority 0;
    skuid prometheus oifname hush0 tcp flags syn / syn,ack reject with tcp reset; }; }'
  signals_at_start "$DEBIAN"
  gets_signal INT hushwire attach "$DEBIAN"
  said 'It was rolled back'
  listens '*:9094'
  counts_members 2

  gets_signal KILL hushwire attach "$DEBIAN"
  listens 10.99.0.1:9094
  refuses 'its cluster is split' hushwire attach "$DEBIAN"
  said "hushwire detach $DEBIAN.service --restore"
  succeeds hushwire attach "$DEBIAN" --force
  succeeds hushwire attach "$DEBIAN" --no-restart
  gets_signal TERM hushwire detach "$DEBIAN" --restore
  said 'was interrupted, but has finished'
  listens '*:9094'
  counts_members 2

  succeeds nft delete table inet sandbox
  gets_signal HUP sh -c "exec hushwire attach $DEBIAN >/dev/full 2>&1"
  until_true 20 on journalctl --identifier hushwire --grep '^attach .* has finished' || fail 'the journal lacks the outcome'
  listens 10.99.0.1:9094
  succeeds hushwire attach "$DEBIAN"
  signal_ends_only_the_wait
  on_other_member stop
  succeeds hushwire attach "$DEBIAN" --no-timers
  said 'already attached'
}

signal_ends_only_the_wait() {
  local attach
  : >"$work/attach"
  on "${AS_JOB[@]}" hushwire attach "$DEBIAN" --no-timers >"$work/attach" 2>&1 &
  attach=$!
  until_true 60 grep '^waiting' "$work/attach" || fail "attach does not wait: $(<"$work/attach")"
  on sh -c 'kill -INT -$(cat /run/job)'
  ! wait "$attach" || fail "attach succeeded: $(<"$work/attach")"
  tee "$work/said" <"$work/attach"
  said 'has finished. Run `hushwire wait --next` before you restart another member'
  listens 10.99.0.1:9094
  succeeds hushwire attach "$DEBIAN" --no-timers --alert-resend=15
  said 'already attached'
  said 'the next member may restart'
}

# fails_while_waiting COMMAND...: runs a command once `attach` waits. That must then fail, without a restart.
fails_while_waiting() {
  local attach before
  before=$(main_pid "$DEBIAN")
  : >"$work/attach"
  on "${AS_JOB[@]}" hushwire attach "$DEBIAN" >"$work/attach" 2>&1 &
  attach=$!
  until_true 60 grep 'still waiting' "$work/attach" || fail "attach does not wait: $(<"$work/attach")"
  "$@"
  ! wait "$attach" || fail "attach succeeded: $(<"$work/attach")"
  [[ $(main_pid "$DEBIAN") == "$before" ]] || fail 'the member has restarted'
  tee "$work/said" <"$work/attach"
}

restart_other_member() {
  on_other_member stop
  sleep 3
  on_other_member start
}

# on_other_member VERB
on_other_member() {
  use_machine 2
  succeeds systemctl "$1" "$DEBIAN"
  use_machine 1
}

interrupted_container() {
  local before signal
  with_project_directory
  succeeds sh -c "docker run --detach --name old prom/alertmanager $ALONE"
  succeeds hushwire install-launcher /opt/hushwire
  succeeds sh -ec 'systemctl disable --now hushwire; systemctl stop hushwire-firewall; hushwire firewall --remove'
  signals_at_start hushwire
  before=$(host_state)

  for signal in INT KILL; do
    finishes_despite "$signal" hushwire attach docker:old
    said 'hush0 is in container old'
    succeeds systemctl is-enabled hushwire
    finishes_despite "$signal" hushwire detach docker:old
    said 'is detached'
    [[ $(host_state) == "$before" ]] || fail "after SIG$signal: $(diff <(echo "$before") <(host_state))"
    succeeds nsenter --target "$(container_process old)" --net nft list tables
    ! grep hushwire "$work/said" || fail "after SIG$signal, the container keeps the rules of strict"
  done
}

# finishes_despite SIGNAL COMMAND...: after SIGKILL, it is repeated.
finishes_despite() {
  gets_signal "$@"
  if [[ $1 == KILL ]]; then succeeds "${@:2}"; else said 'was interrupted, but has finished'; fi
}

# signals_at_start UNIT: lets the start of this unit send the signal of `gets_signal`.
signals_at_start() {
  echo 'signal=$(cat /run/signal) && rm /run/signal && kill -$signal -$(cat /run/job)' >"$tree/etc/signal.sh"
  printf '[Service]\nExecStartPre=+-/bin/sh /etc/signal.sh\n' |
    install -D -m 644 /dev/stdin "$tree$UNITS/$1.service.d/signal.conf"
  succeeds systemctl daemon-reload
}

# gets_signal SIGNAL COMMAND...: the command and its children get the signal in the middle of a restart, and must fail.
gets_signal() {
  succeeds sh -c "echo $1 >/run/signal"
  if on "${AS_JOB[@]}" "${@:2}" >"$work/said" 2>&1; then fail "${*:2} succeeded despite SIG$1: $(<"$work/said")"; fi
  on test ! -e /run/signal || fail "${*:2} has restarted nothing: $(<"$work/said")"
  cat "$work/said"
}
