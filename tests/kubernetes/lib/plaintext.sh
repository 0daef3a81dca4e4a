# Judges what the nodes have captured outside the tunnel.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# Records the addresses of the site's pods, for a cluster that begins or ends in plaintext.
allow_plaintext() {
  watch pods '{.status.podIP}' >"$work/$site.addresses"
}

# Records the addresses of the site's pods, which have no hushwire. no_plaintext exempts only their packets.
record_plain_pods() {
  k get pods --selector 'app=alertmanager,!hushwire' --output 'jsonpath={range .items[*]}{.status.podIP}{"\n"}{end}' >>"$plain_addresses"
}

# recorded_addresses SITE...: prints what allow_plaintext has recorded. A node does not reuse an address during the test.
recorded_addresses() {
  local name
  for name; do grep . "$work/$name.addresses"; done | sort -u
}

# Prints the number of packets that the nodes have seen outside the tunnel, for the recorded pods of the current site.
count_plaintext() {
  cat "$work"/plaintext? | grep --count --word-regexp --fixed-strings "$(recorded_addresses "$site")"
}

# For a site that no_plaintext exempts, because its later stacks begin in plaintext.
no_plaintext_so_far() {
  [[ $(recorded_addresses "$site") ]] || fail 'no address of a pod is recorded'
  [[ $(count_plaintext) == 0 ]] || fail 'the nodes have seen gossip outside the tunnel'
}

# Captures the requests to the APIs on the nodes of the cluster west, and their responses, into api1 and api2.
capture_apis() {
  local node
  for node in 1 2; do
    on-node $node timeout $((10 * TIMEOUT)) tcpdump -Z root -lnAi any 'tcp port 9093' >"api$node" 2>"tcpdump$node" &
    until_true grep --quiet listening "tcpdump$node"
  done
}

no_plaintext() {
  if grep . plaintext? | grep --invert-match --word-regexp --fixed-strings "$(recorded_addresses solo live spare stored plain)"; then
    fail 'the nodes have seen gossip outside the tunnel'
  fi
}
