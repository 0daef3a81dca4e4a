# Checks hushwire's state on the booted machine, and what it reports and leaves there.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

status_text() {
  on systemctl show --value --property StatusText hushwire
}

says() {
  [[ $(status_text) == *"$1"* ]]
}

has_table() {
  on nft list table inet hushwire_hush0
}

# Prints rules, routes and tables.
rules() {
  on sh -c 'ip rule; ip -6 rule; ip route; ip -6 route; nft list tables'
}

# add_rules_of_guide NAME
add_rules_of_guide() {
  grep "<!-- row:rules-$1 -->" config/docs/network.md | grep --only-matching '`[^`]*`' | tr -d '`' >"$work/rules"
  on sh -e <"$work/rules" >/dev/null || fail "$(cat "$work/rules")"
}

# Checks that `wg` finds a control socket on which a process listens.
wg_finds() {
  succeeds perl -MIO::Socket::UNIX -e 'IO::Socket::UNIX->new(Peer => shift) or die "$!\n"' "/run/wireguard/$1.sock"
}

# Purges the package, which must leave nothing but what is meant to stay.
purge() {
  on dpkg --purge hushwire >"$work/purge" 2>&1 || fail "dpkg: $(cat "$work/purge")"
  # These keep Alertmanager's gossip port closed.
  on sh -c 'rm -r /etc/systemd/hushwire /etc/systemd/system-generators/hushwire' ||
    fail 'the files that must stay are gone'
  on systemctl daemon-reload
  local left
  left=$(leftovers)
  [[ -z $left ]] || fail "left: $left"
}

# Prints the files, units, rules, interfaces and settings of hushwire. The empty state directory stays for containers.
leftovers() {
  on find / /run -xdev -path /root -prune -o -iname '*hushwire*' -not -path '/var/log/*' \
    -not \( -path /var/lib/hushwire -empty \) -print
  on systemctl list-units --all --no-legend 'hushwire*'
  rules | grep -i hush || true
  on ip -brief link | grep -e hush0 -e office0 || true
  on grep 1 /proc/sys/net/ipv4/ip_nonlocal_bind || true
}

host_state() {
  on sh -c 'find /etc/hushwire /etc/systemd/system /opt -printf "%p %m %l\n" -type f -exec md5sum {} \; | sort
    systemctl show --property ActiveState,UnitFileState hushwire; nft list tables | sort'
}

# changes_nothing COMMAND...
changes_nothing() {
  local before
  before=$(host_state)
  "$@"
  [[ $(host_state) == "$before" ]] || fail "$*: $(diff <(echo "$before") <(host_state))"
}

offers_line() {
  on hushwire doctor >"$work/said" 2>&1 && grep --fixed-strings -e "$1" "$work/said"
}

# A killed member can stay listed on one machine when the other has dropped it already.
waits_for_offer() {
  until_true 90 offers_line "$1" || fail "doctor does not offer \"$1\": $(<"$work/said")"
}

# is_reported WARNING: the log and the status have it, and `doctor` has the fix for a container.
is_reported() {
  until_true 90 on sh -c "journalctl --unit hushwire | grep 'WARN.*$1'" || fail "the log lacks: $1"
  succeeds hushwire status
  said "$1"
  doctor_says 'put `hushwire exec` into the Compose file'
}

doctor_says() {
  until_true 60 has_finding "$1" || fail "doctor does not say \"$1\": $(<"$work/said")"
  cat "$work/said"
  # This advice does not help with a container.
  has_not_said 'attach UNIT' 'retries by itself' 'as root'
}

has_finding() {
  ! on hushwire doctor >"$work/said" 2>&1 && tr -s ' \n' ' ' <"$work/said" | grep --fixed-strings -e "$1"
}

logs_no_warning() {
  on journalctl --unit hushwire --quiet --output cat >"$work/said"
  [[ -z ${expected_warnings-} ]] || sed -Ei "/$expected_warnings/d" "$work/said"
  ! grep -E 'WARN|ERROR' "$work/said" >"$work/warnings" || fail "machine$machine has logged: $(<"$work/warnings")"
}
