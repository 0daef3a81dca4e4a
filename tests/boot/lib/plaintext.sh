# Checks the capture of the underlay.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Allows only what the step has said that it expects.
check_capture() {
  if "$expects_plaintext"; then return; fi
  if "$expects_empty_packets"; then no_payload; else no_plaintext; fi
}

no_plaintext() {
  [[ ! -s $work/clear ]] || fail "in clear: $(head -n 5 "$work/clear")"
}

stays_encrypted() {
  expects_empty_packets=true
  nothing_is_lost
  no_payload
}

# Members go on dialling the old addresses, so the capture has empty packets.
no_payload() {
  expects_empty_packets=true
  ! grep -E 'length [1-9]| 10\.99\.' "$work/clear" >"$work/said" || fail "in plaintext: $(head -n 5 "$work/said")"
}

# capture_port PORT: adds another port to the capture of plaintext.
capture_port() {
  tcpdump -n -l --immediate-mode -i "$link" port "$1" >>"$work/clear" 2>/dev/null &
}
