# The operations page, on two sites: the keys and replicas of east change.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

key_rotation() {
  local before revision keys
  before=$(everywhere disruptions) revision=$(h status hushwire --output json | jq .version)
  keys=$(cat east/*.key)
  rotate_keys distribute
  if grep --quiet --fixed-strings "$keys" east/*; then fail 'an old key is left'; fi
  h rollback hushwire "$revision"
  until_true each status_has '.configuration.reload_successful | not'
  guide block:kubernetes-update-chart --set replace=east
  until_true each status_has .configuration.reload_successful
  add_silence "$POD-1" 'after the rotation'
  until_true everywhere has_silence
  check_every_site 4
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
}

# Follows "Distribute the peers" for a change of east.
distribute() {
  local before
  before=$(config_hash "$POD-0")
  at west deliver
  deliver
  everywhere status_has ".configuration.hash != $before" || fail 'the wait has passed on the old file'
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
  peers_silence=$(guide block:kubernetes-silence)
  silenced_rules | diff - <(printf 'Hushwire%s\n' MemberAlone MembersMissing PeerDown SidecarsMissing)
  guide_with_endpoints block:kubernetes-add-replica-keys
  guide block:kubernetes-update-secret
  distribute
  everywhere status_has '.peers | length == 4' || fail 'a pod lacks the new peer'
  edit_spec 'replicas: 3'
  roll_out
  check_every_site 5
  until_true everywhere has_silence
}

# Prints the shipped alerts whose names the silence $peers_silence matches.
silenced_rules() {
  local pattern
  pattern=$(api "$POD-0" "api/v2/silence/$peers_silence" | jq --raw-output '.matchers[].value')
  generated_rules "$stack_release" | jq --raw-output '.groups[].rules[].alert | values' |
    grep --extended-regexp --line-regexp "$pattern" | LC_ALL=C sort
}

scale_down() {
  edit_spec 'replicas: 2'
  roll_out
  until_true everywhere sees 4
  guide_with_endpoints block:kubernetes-remove-replica-keys
  guide block:kubernetes-update-secret
  distribute
  k get secret hushwire --output json | jq --exit-status '.data | keys == [".gitignore", "0.private.key", "1.private.key"]'
  everywhere status_has '.peers | length == 3' || fail 'a pod still has the removed peer'
  check_every_site 4
  end_silences
  lists_silence
}
