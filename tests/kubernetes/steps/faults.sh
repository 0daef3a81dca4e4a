# The failure modes of two sites: broken files, a killed sidecar, and a cut.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

broken_while_running() {
  local before
  before=$(everywhere disruptions)
  save
  break_config
  until_true each status_has '.configuration.reload_successful | not'
  peer_names='' wait_fails "$POD-0 has not reloaded"
  add_silence "$POD-1" 'with a broken file'
  until_true everywhere has_silence
  repair
  until_true each status_has .configuration.reload_successful
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
}

break_config() {
  k get configmap hushwire --output json | sed 's/allowed_ips/alowed_ips/' | k replace --filename -
}

# save: remembers the ConfigMap and the Secret. repair: restores them.
save() {
  k get configmap/hushwire secret/hushwire --output json | jq 'del(.items[].metadata | .resourceVersion, .uid)' >saved.json
}

repair() {
  k apply --server-side --force-conflicts --field-manager helm --filename saved.json
}

# This saves a minute in each `fault`. Other steps test the shipped wait without a key.
shorten_wait() {
  shorten_launcher_wait
  at west roll_out
  at east roll_out
  until_true everywhere sees 4
  until_true everywhere has_silence
}

# fault COMMAND...: replaces both pods of a site while its configuration is broken.
fault() {
  local alert=fault$passed start
  save
  "$@"
  delete_pods --selector app=alertmanager
  start=$SECONDS
  until_true post "$alert" web
  note "Alertmanager answered through its Service after $((SECONDS - start)) s"
  until_true is_notified "$alert"
  rolled_out
  each has_no_gossip_port || fail 'a gossip port is open'
  repair
  if [[ -n $cut_at ]]; then
    until_true each sees 2
  else
    until_true everywhere sees 4
    until_true everywhere has_silence
  fi
  each has_not_restarted || fail 'a container was restarted'
}

break_keys() {
  k patch secret hushwire --patch '{"stringData": {"0.private.key": "?"}, "data": {"1.private.key": null}}'
}

foreign_secret() {
  fault use_keys_of_east
  k logs "$POD-0" --container hushwire | grep 'east-0.*west-0'
}

use_keys_of_east() {
  with_edit 's/--from-file .SITE/--from-file east/' guide block:kubernetes-update-secret
}

sidecar_killed() {
  local pod=pod/$POD-0 id node
  id=$(container "$pod" hushwire containerID) node=$(k get "$pod" --output 'jsonpath={.spec.nodeName}')
  on-node "${node#node}" ctr --namespace k8s.io task kill --signal KILL "${id#*//}"
  post_to_pod "$pod" killed
  until_true is_notified killed
  until_true hush "$pod" wait --peers 1 --timeout 5
  until_true each sees 2
  [[ $(container "$pod" hushwire restartCount)/$(container "$pod" alertmanager restartCount) == 1/0 ]] ||
    fail 'not only the sidecar was restarted'
}

# The sidecar has just been killed, so it has a previous log.
runbooks() {
  runbook block:runbook-pod-state | grep 'Exit Code: *137'
  runbook block:runbook-pod-logs | grep .
}

# runbook NAME
runbook() {
  guide_block "$1" | sed "s/POD/$POD-0/" | run_in_context
}

# container POD NAME FIELD
container() {
  k get "$1" --output "jsonpath={.status.containerStatuses[?(@.name == '$2')].$3}"
}

cut_sites() {
  until_true at east rule_counts_four
  if is_notified HushwireMembersMissing east; then fail 'our rule pages for a healthy cluster'; fi
  cut_rules -I
  cut_at=$EPOCHSECONDS
}

cut_is_paged() {
  local time
  until_true is_notified HushwireMembersMissing east
  time=$(notified | jq 'map(select(.alertname == "HushwireMembersMissing"))[0].time')
  note "paged $((time - cut_at)) s after the cut"
  cut_rules -D
  until_true everywhere sees 4
  until_true everywhere has_silence
}

# cut_rules -I|-D: drops all traffic between the node of east and those of west, or stops doing so.
cut_rules() {
  on-node 3 iptables -t raw "$1" PREROUTING -s 192.0.2.1,192.0.2.2 -j DROP
  on-node 3 iptables -t raw "$1" PREROUTING -d 192.0.2.1,192.0.2.2 -j DROP
}

rule_counts_four() {
  [[ $(query hushwire:alertmanager_members) == '["4","4"]' ]]
}
