# Checks the capture of the underlay.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# Matches the start of a memberlist stream, a silence, or an entry of the notification log.
readonly READABLE_GOSSIP=$'\xa4Algo|alertname'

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
  tcpdump -n -l --immediate-mode -i "$link" port "$1" >>"$work/clear" 2>"$work/tcpdump$1" &
  until_true 60 grep 'listening on' "$work/tcpdump$1" || fail "tcpdump does not start: $(<"$work/tcpdump$1")"
}

# Forgets the plaintext of the old members, once all have moved. Overlay addresses were forbidden meanwhile too.
reset_capture() {
  no_overlay_address
  : >"$work/clear"
}

no_overlay_address() {
  ! grep ' 10\.99\.' "$work/clear" >"$work/leaked" || fail "outside the tunnel: $(head -n 5 "$work/leaked")"
}

# record NAME PID OPTION...: captures whole packets in the network namespace of a process.
record() {
  nsenter --target "$2" --net tcpdump -n -U -w - "${@:3}" >"$work/$1.pcap" 2>"$work/$1.log" &
  until_true 60 grep 'listening on' "$work/$1.log" || fail "tcpdump does not start: $(<"$work/$1.log")"
}

# Captures all that the machines send to each other.
record_underlay() {
  local any="(${HOSTS[1]} or ${HOSTS[2]} or ${HOSTS[3]})"
  record underlay $$ -i any "src host $any and dst host $any"
}

# underlay_was_encrypted PORT...: the machines have used the tunnel and these TLS ports, and nothing else.
underlay_was_encrypted() {
  local filter other allowed='port 51820'
  for filter in "${@/#/tcp port }" "$allowed"; do
    [[ $(underlay_packets "$filter") ]] || fail "the capture has nothing on $filter"
    allowed+=" or $filter"
  done
  other=$(underlay_packets "(tcp or udp) and not ($allowed)")
  [[ -z $other ]] || fail "beside TLS and hushwire: $other"
  ! has_readable_gossip underlay || fail 'the underlay has carried readable gossip'
  no_overlay_address
}

has_readable_gossip() {
  LC_ALL=C grep --quiet --text --extended-regexp "$READABLE_GOSSIP" "$work/$1.pcap"
}

underlay_packets() {
  # The capture is still running, and may end within a packet.
  tcpdump -n -c 5 -r - "$1" <"$work/underlay.pcap" 2>/dev/null || true
}
