#!/bin/sh
# launch UNIT COMMAND...: starts the Alertmanager of a unit as its record in this directory says. Installed by
# `hushwire attach`.
#
# It works without hushwire and with versions that lack `exec`, so that neither a rollback nor an uninstall keeps
# Alertmanager from starting, or opens its gossip port. It exports nothing but HUSHWIRE_EXEC.

load() {
  record=/etc/systemd/hushwire/$1 saved=/run/hushwire-flags.$1 mode=unchanged hushwire='' config='' migrate=''
  no_timers=''
  # shellcheck source=/dev/null
  [ ! -r "$record" ] || . "$record"
}

has_exec() {
  "$hushwire" exec --dry-run --config /dev/null -- true >/dev/null 2>&1
}

# A binary with another name is known by a metric. The brackets keep hushwire, which embeds this file, from matching.
is_alertmanager() {
  binary=$(command -v "$1") && ! head -c 2 "$binary" 2>/dev/null | grep -q '#!' || return 1
  case $binary in *alertmanager) ;; *) grep -qs 'alertmanager_cluster_member[s]' "$binary" ;; esac
}

# start FLAGS COMMAND...: execs the command with these address flags in place of its own.
start() {
  flags=$1
  shift
  # Each pass expands one level of @file.
  for _ in 1 2 3 4; do
    for word; do
      shift
      if [ "${word#@}" != "$word" ] && [ -r "${word#@}" ]; then
        while IFS= read -r line || [ -n "$line" ]; do
          line=${line%"$(printf '\r')"}
          case $line in '#'*) ;; *[![:space:]]*) set -- "$@" "$line" ;; esac
        done <"${word#@}"
      else
        set -- "$@" "$word"
      fi
    done
  done
  is_value=''
  for word; do
    shift
    case $is_value${word%%=*} in
      --cluster.listen-address | --cluster.advertise-address | --cluster.peer)
        [ "$mode" != closed-by-default ] || return 0
        case $word in *=*) ;; *) is_value=yes ;; esac
        ;;
      --) ;;
      *) if [ -n "$is_value" ]; then is_value=''; else set -- "$@" "$word"; fi ;;
    esac
  done
  printf 'hushwire: %s\n' "$message" >&2
  set -f
  # shellcheck disable=SC2086 # a list of words
  exec env HUSHWIRE_EXEC="$started" "$@" $flags
}

case $1 in
  --is-alertmanager) is_alertmanager "$2"; exit ;;
  # Runs as root before each start. Versions without `exec` need the private key to print the flags.
  --prepare)
    load "$2"
    rm -f "$saved"
    [ "$mode" = overlay ] && [ -x "$hushwire" ] && ! has_exec || exit 0
    unset CREDENTIALS_DIRECTORY STATE_DIRECTORY
    flags=$(timeout 10 "$hushwire" alertmanager-flags --config "$config") || exit 0
    case $flags in *'=['*) family=ipv6 ;; *) family=ipv4 ;; esac
    umask 022
    ! grep -qs 1 "/proc/sys/net/$family/ip_nonlocal_bind" || echo "$flags" >"$saved"
    exit 0
    ;;
esac

load "$1"
shift
[ "$mode" != unchanged ] || exec "$@"
# A unit that calls `hushwire exec` itself must not depend on the binary either.
case "${1##*/} $2 $*" in
  'hushwire exec '*' -- '*)
    while [ "$1" != -- ]; do
      [ "$1" != --no-timers ] || no_timers=yes
      shift
    done
    shift
    ;;
esac
# A wrapper calls this script again for Alertmanager itself. Flags added here could end up repeated.
is_alertmanager "$1" || exec "$@"

if [ "$mode" = overlay ] && has_exec; then
  exec "$hushwire" exec --config "$config" ${migrate:+--migrate "$migrate"} ${no_timers:+--no-timers} -- "$@"
elif [ "$mode" = overlay ] && [ "$migrate" = listen ]; then
  # Its cluster is still in plaintext, and the overlay's flags would split it.
  exec "$@"
elif [ "$mode" = overlay ] && [ -s "$saved" ]; then
  started=overlay message="Alertmanager joins the overlay, with the flags of an older hushwire"
  start "$(cat "$saved")" "$@"
fi
started=alone message='Alertmanager runs alone, with its gossip port closed'
case $mode in
  overlay) message="$message, because $hushwire is missing or gives no flags" ;;
  *) message="$message. For its own cluster flags, delete $record and restart it" ;;
esac
start --cluster.listen-address= "$@"
# The operator has given it a cluster of its own.
exec "$@"
