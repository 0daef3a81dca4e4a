# The guides' steps for `strict`, in a shared file that lacks it at first.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Waits until `doctor` says so on every machine.
strict_comes_on() {
  on_each has_strict_soon
}

has_strict_soon() {
  local end=$((SECONDS + 240)) doctor
  doctor=$(member_block block:docker-check | grep doctor)
  until reader_shell "$doctor" "$work/said" && grep --quiet '`strict` blocks plaintext' "$work/said"; do
    ((SECONDS < end)) || fail "strict does not turn itself on: $(<"$work/said")"
    sleep 10
  done
}

# set_strict VALUE: in the reader's copy of the shared file.
set_strict() {
  sed -i -e '/^strict/d' -e "/^\[filter\]/a strict = $1" "$work/hushwire.toml"
}

# The first step of each rollback.
turn_strict_off() {
  expects_plaintext=true
  set_strict false
  roll_out block:reload
}

has_latch() {
  on sh -c 'grep --quiet latch /var/lib/hushwire/*.member'
}
