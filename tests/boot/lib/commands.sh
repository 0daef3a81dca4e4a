# Runs commands on the booted machine, and finds its units and processes.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

readonly DEBIAN=prometheus-alertmanager DEFAULTS=/etc/default/prometheus-alertmanager UNITS=/etc/systemd/system

# succeeds COMMAND...: runs a command on the machine, and keeps its output.
succeeds() {
  on "$@" >"$work/said" 2>&1 || fail "$*: $(<"$work/said")"
}

# refuses TEXT COMMAND...: runs a command that must fail with this text.
refuses() {
  if on "${@:2}" >"$work/said" 2>&1; then fail "${*:2} succeeded: $(<"$work/said")"; fi
  said "$1"
}

said() {
  tr -s ' \n' ' ' <"$work/said" | grep --fixed-strings -e "$1" >/dev/null || fail "no \"$1\" in: $(<"$work/said")"
}

# has_not_said TEXT...: like `said`, it also finds a text that the program has wrapped.
has_not_said() {
  local text
  for text; do
    [[ $(tr -s ' \n' ' ' <"$work/said") != *"$text"* ]] || fail "\"$text\" in: $(<"$work/said")"
  done
}

restart() {
  on systemctl reset-failed
  succeeds systemctl restart "$@"
}

reinstall() {
  succeeds dpkg --install /root/new.deb
  restart hushwire
}

install_package() {
  succeeds dpkg --install /root/new.deb
}

# Deletes a letter from a key in the configuration.
break_configuration() {
  sed -i 's/^public_key/public_ky/' "$tree/etc/hushwire/hushwire.toml"
}

repair_configuration() {
  sed -i 's/^public_ky/public_key/' "$tree/etc/hushwire/hushwire.toml"
}

# unit NAME <LINES: writes a service.
unit() {
  { printf '[Install]\nWantedBy=multi-user.target\n[Service]\nUser=prometheus\n' && cat; } >"$tree$UNITS/$1.service"
  succeeds systemctl daemon-reload
}

# Starts neighbour.service, a program other than Alertmanager that listens on the gossip port.
start_neighbour() {
  unit neighbour <<<'ExecStart=/usr/bin/perl -MIO::Socket::INET -e "sleep for IO::Socket::INET->new(LocalPort => 9094, Listen => 9)"'
  restart neighbour
  until_true 60 on sh -c 'ss -Hltnp | grep perl' || fail 'the neighbour does not listen'
}

# shellcheck disable=SC2120 # the steps pass the argument
main_pid() {
  on systemctl show --value --property MainPID "${1:-hushwire}"
}

worker_pid() {
  on cat "/proc/$(main_pid)/task/$(main_pid)/children"
}

is_another() {
  local now
  now=$("$1") && [[ $now && $now != 0 && $now != "$2" ]]
}

# renewed PROCESS COMMAND...: runs a command, and waits until the function PROCESS prints another process id.
renewed() {
  local process=$1 before
  before=$("$process")
  shift
  "$@" && until_true 20 is_another "$process" "$before"
}

kill_process() {
  on sh -c 'kill -KILL "$0"' "$1"
}

# has_listener PORT: returns true if a process on the machine listens on this TCP port.
has_listener() {
  [[ $(on ss -Hltn "sport = $1") ]]
}
