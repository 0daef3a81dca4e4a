# The operations page, on two sites: the keys and replicas of east change, from its own clone.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

key_rotation() {
  local before revision keys
  before=$(everywhere disruptions) revision=$(h status hushwire --output json | jq .version)
  keys=$(cat east/*.key)
  fails 'error reading west' guide_unedited block:kubernetes-update-secret
  rotate_keys deliver_peers
  if grep --quiet --fixed-strings "$keys" east/*; then fail 'an old key is left'; fi
  h rollback hushwire "$revision"
  until_true each status_has '.configuration.reload_successful | not'
  guide block:kubernetes-update-chart-of-sites --set replace=east
  until_true each status_has .configuration.reload_successful
  add_silence "$POD-1" 'after the rotation'
  until_true everywhere has_silence
  check_every_site 4
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
}

# Distributes the file, and waits until each sidecar has reloaded it.
deliver_peers() {
  local before
  before=$(config_hash "$POD-0")
  distribute
  until_true everywhere status_has ".configuration.hash != $before"
}

distribute() {
  cp east.toml ../clone-of-west
  in_clone west guide block:kubernetes-update-chart-of-sites
  guide block:kubernetes-update-chart-of-sites
}

# check_every_site COUNT: expects that the guide's check passes at both sites, and shows this many members.
check_every_site() {
  until_true at west counts_members "$1"
  until_true at east counts_members "$1"
  until_true everywhere sees "$1"
}

counts_members() {
  local output
  output=$(guide block:kubernetes-check) && echo "$output" && grep --quiet "members: *$1 of $1\$" <<<"$output"
}

scale_up() {
  peers_silence=$(guide block:kubernetes-silence-members)
  silenced_rules | diff - <(printf 'Hushwire%s\n' MembersMissing PeerDown)
  replica_keys_of_east | run
  distribute
  in_clone west wait_for_peer east-2
  edit_spec 'replicas: 3'
  guide_block block:kubernetes-add-replica | sed s/west/east/g | run
  check_every_site 5
  until_true everywhere has_silence
}

# Prints the block of "Replicas with several sites", with the name, the address and the ports of east.
replica_keys_of_east() {
  guide_block block:kubernetes-replica-keys-of-sites | sed 's/west/east/g; s/94\.10/94.20/; s/:3182/:3183/g'
}

# Prints the shipped alerts whose names the silence $peers_silence matches.
silenced_rules() {
  local pattern
  pattern=$(api "$POD-0" "api/v2/silence/$peers_silence" | jq --raw-output '.matchers[].value')
  sed -n 's/^ *- alert: //p' config/prometheus/alerts.yml | grep --extended-regexp --line-regexp "$pattern"
}

scale_down() {
  edit_spec 'replicas: 2'
  guide block:kubernetes-remove-replica
  until_true everywhere sees 4
  rm east/2.private.key
  replica_keys_of_east | sed 's/ east.example.org:31832//' | run
  distribute
  k get secret hushwire --output json | jq --exit-status '.data | keys == [".gitignore", "0.private.key", "1.private.key"]'
  until_true everywhere status_has '.peers | length == 3'
  check_every_site 4
  end_silences
  lists_silence 2
  # These pods have no claim.
  guide block:kubernetes-delete-claim
}
