#!/usr/bin/env bash
# Installs Debian packages for the tests and the demo. Their services start neither now nor at the next boot.
#
# Debian starts and enables what it installs, and firewalld would then block the machine's ports. So
# /usr/sbin/policy-rc.d forbids starts by our apt (an existing policy stays), and the links that enable new units are
# undone afterwards. apt may remove no package, and upgrades only those that a new one requires.
set -euo pipefail

readonly POLICY=/usr/sbin/policy-rc.d
# It binds only our own apt, so it does no harm beside another one, or if a killed run leaves it behind. invoke-rc.d puts the
# action in parentheses for a disabled service, which it would not start without a policy either.
# shellcheck disable=SC2016
readonly OWN_POLICY='#!/bin/sh
# A build of hushwire wrote this file for its own apt. You can delete it.
[ -z "$HUSHWIRE_INSTALLS" ] || exit 101
case $* in *\(*) exit 101 ;; esac'
readonly INSTALL=(apt-get install --yes --no-install-recommends --no-remove --no-upgrade)
export DEBIAN_FRONTEND=noninteractive LC_ALL=C

main() {
  ((EUID == 0)) || { echo "missing packages; run as root: scripts/lib/apt-install.sh $*" >&2 && exit 1; }
  # Lanes of the tests may install at the same time, and apt does not wait for its locks.
  exec 9<"${BASH_SOURCE[0]}"
  flock 9

  # One dead source fails the update. If we need that source, the installation fails by itself.
  apt-get update --quiet=2 || notice 'apt-get update has failed; continuing with the package lists that apt has'
  # In Debian 13, Docker's client is a package of its own.
  if [[ " $* " == *' docker.io '* ]] && apt-cache show docker-cli >/dev/null 2>&1; then
    set -- "$@" docker-cli
  fi
  announce "$@"

  links_before=$(boot_links) has_own_policy=false
  trap restore EXIT
  trap 'exit 130' INT TERM HUP
  if [[ ! -e $POLICY ]] || cmp --silent "$POLICY" - <<<"$OWN_POLICY"; then
    has_own_policy=true
    echo "$OWN_POLICY" >"$POLICY"
    chmod 755 "$POLICY"
  fi
  HUSHWIRE_INSTALLS=yes "${INSTALL[@]}" --quiet=2 "$@" >/dev/null 9<&-
}

# As in common.sh: this script also works outside a clone.
notice() {
  fmt --tagged-paragraph --width 78 <<<"$*" | tee --append "${NOTICES:-/dev/null}" >&2
}

# announce PACKAGE...: says what apt is about to do.
announce() {
  local plan new upgraded
  plan=$("${INSTALL[@]}" --simulate "$@") || { echo "$plan" >&2 && exit 1; }
  new=$(awk '$1 == "Inst" && $3 !~ /^\[/' <<<"$plan" | wc --lines)
  upgraded=$(awk '$1 == "Inst" && $3 ~ /^\[/ { printf " %s", $2 }' <<<"$plan")
  notice "installing from Debian, with services disabled: $* ($new with dependencies)${upgraded:+; this upgrades$upgraded}"
}

# Prints the links by which a unit starts at boot, at a login or on a request through D-Bus.
boot_links() {
  local links
  shopt -s nullglob
  links=(/etc/systemd/{system,user}/{*,*.{wants,requires}/*} /lib/systemd/system/*.target.wants/*.{service,socket,timer}
    /etc/rc[2-5S].d/S*)
  ((${#links[@]} == 0)) || find "${links[@]}" -maxdepth 0 -type l ! -lname /dev/null | sort
}

# Also runs after a failed or interrupted installation.
restore() {
  local link
  trap '' INT TERM HUP
  ! "$has_own_policy" || rm -f "$POLICY"
  boot_links | comm -13 <(echo "$links_before") - | while read -r link; do disable "$link"; done
  [[ ! -d /run/systemd/system ]] || systemctl daemon-reload
}

# disable LINK: does what `systemctl disable` would, so later upgrades of the package leave the unit disabled.
disable() {
  local unit
  unit=$(realpath --canonicalize-missing "$1")
  # A machine that has just got systemd does not boot with it, and could never do so without these units.
  [[ $(dpkg-query --search "$unit" "${unit#/usr}" 2>/dev/null) != systemd:* ]] || return 0
  case $1 in
    /etc/rc*) mv "$1" "${1/.d\/S/.d/K}" ;;
    /etc/*) rm "$1" ;;
    # The package itself contains the link, as D-Bus does. Other units can still start this one.
    *)
      mkdir -p "$(dirname "/etc${1#/lib}")"
      [[ -L /etc${1#/lib} ]] || ln -s /dev/null "/etc${1#/lib}"
      notice "to start ${1##*/} at boot, delete /etc${1#/lib}"
      ;;
  esac
}

main "$@"
