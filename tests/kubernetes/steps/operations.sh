# The operations page, on two sites: keys and replicas.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

key_rotation() {
  local before revision
  before=$(everywhere disruptions) revision=$(h status hushwire --output json | jq .version)
  rotate_keys deliver_peers
  h rollback hushwire "$revision"
  until_true each status_has '.configuration.reload_successful | not'
  guide block:kubernetes-update-chart-of-sites
  until_true each status_has .configuration.reload_successful
  add_silence "$POD-1" 'after the rotation'
  until_true everywhere has_silence
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
}

# Updates the peers, and waits until each sidecar has reloaded them.
deliver_peers() {
  local before
  before=$(config_hash "$POD-0")
  update_peers
  until_true everywhere status_has ".configuration.hash != $before"
}

scale_up() {
  peers_silence=$(guide block:kubernetes-silence-members)
  silenced_rules | diff - <(printf 'Hushwire%s\n' MembersMissing PeerDown)
  change_replica_keys block:kubernetes-add-replica-keys
  at east wait_for_peer west-2
  edit_spec 'replicas: 3'
  guide block:kubernetes-add-replica
  until_true everywhere sees 5
  until_true everywhere has_silence
}

# change_replica_keys NAME: types a block with the node ports of west and the files of both sites, and updates east.
change_replica_keys() {
  guide_block "$1" | sed 's/hushwire-west-\(.\):51820/west.example.org:3182\1/g; s/=west.toml/& --set-file peers.east=east.toml/' | run
  at east guide block:kubernetes-update-chart-of-sites
}

# Prints the shipped alerts whose names the silence $peers_silence matches.
silenced_rules() {
  local pattern
  pattern=$(api "$POD-0" "api/v2/silence/$peers_silence" | jq --raw-output '.matchers[].value')
  sed -n 's/^ *- alert: //p' config/prometheus/alerts.yml | grep --extended-regexp --line-regexp "$pattern"
}

scale_down() {
  edit_spec 'replicas: 2'
  # This saves a minute in each `fault`. Other steps test the shipped wait without a key.
  sed -i 's/--wait=60/--wait=5/' west-sidecar.yaml
  guide block:kubernetes-remove-replica
  until_true everywhere sees 4
  change_replica_keys block:kubernetes-remove-replica-keys
  k get secret hushwire --output json | jq --exit-status '.data | keys == ["0.private.key", "1.private.key"]'
  until_true everywhere status_has '.peers | length == 3'
  end_silences
  lists_silence 2
  # These pods have no claim.
  guide block:kubernetes-delete-claim
}
