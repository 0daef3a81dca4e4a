# Looks at the Alertmanager pods of a site: their cluster, their silences and their sidecars.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

pods() {
  k get pods --selector app=alertmanager --output name
}

pod_ids() {
  k get pods --selector app=alertmanager --output 'jsonpath={.items[*].metadata.uid}'
}

# delete_pods ARGUMENT...: kubectl's own wait can miss the deletion of a pod whose successor has its name, and never end.
delete_pods() {
  local uids
  uids=$(k get pods "$@" --no-headers --output custom-columns=:metadata.uid)
  k delete pods "$@" --wait=false
  until_true are_deleted "$uids"
}

are_deleted() {
  local present
  present=$(k get pods --no-headers --output custom-columns=:metadata.uid) && ! grep --fixed-strings "$1" <<<"$present"
}

# each COMMAND ARGUMENT...: runs a command for each pod of the current site, with the pod as its first argument.
each() {
  local all pod
  all=$(pods) && [[ -n $all ]] || return 1
  for pod in $all; do
    "$1" "$pod" "${@:2}" || return 1
  done
}

everywhere() {
  at west each "$@" && at east each "$@"
}

# api POD PATH
api() {
  if [[ $site == lone || $site == grown ]]; then
    # Their image has no wget.
    k exec receiver -- wget -T 5 -qO- "http://$(k get "$1" --output 'jsonpath={.status.podIP}'):9093/$2"
  else
    k exec "$1" --container alertmanager -- wget -T 5 -qO- "http://127.0.0.1:9093/$2"
  fi
}

# metric POD NAME
metric() {
  api "$1" metrics | sed -n "s/^$2 //p"
}

# sees POD COUNT: succeeds if the pod's cluster has this many members, all on the overlay.
sees() {
  api "$1" api/v2/status |
    jq --exit-status "[.cluster.peers[]?.address] | length == $2 and all(startswith(\"172.29.9\"))"
}

# has_members POD COUNT
has_members() {
  [[ $(metric "$1" alertmanager_cluster_members) == "$2" ]]
}

# Prints what changes if a member is lost or a container restarts.
disruptions() {
  metric "$1" alertmanager_cluster_peers_left_total
  k get "$1" --output 'jsonpath={.metadata.uid} {.status.containerStatuses[*].restartCount}'
}

has_image() {
  k get "$1" --output json |
    jq --exit-status "[.spec | .initContainers[], .containers[] | select(.name != \"alertmanager\").image] == [\"$2\", \"$2\"]"
}

has_no_gossip_port() {
  k exec "$1" --container alertmanager -- netstat -lntu >listeners && grep :9093 listeners && ! grep :9094 listeners
}

has_not_restarted() {
  [[ $(k get "$1" --output 'jsonpath={.status.containerStatuses[*].restartCount}') == '0 0' ]]
}

# Pods without a key are ready only after the launcher's wait.
run_alone() {
  rolled_out
  each has_no_gossip_port || fail 'a gossip port is open'
  each has_not_restarted || fail 'a container was restarted'
}

# is_waiting POD: succeeds if it holds a rollout back, and `kubectl describe` says why and what to do.
is_waiting() {
  k describe pod "$1" >described && grep 'rollout waits until this pod has the silences' described &&
    grep 'After a change of values, delete this pod' described && k wait "pod/$1" --for condition=Ready=false --timeout 0
}

pod_id() {
  k get pod "$1" --output 'jsonpath={.metadata.uid}'
}

# add_silence POD COMMENT: sets $silence to its id. $prefix is the route prefix, and $user is USER:PASSWORD@, if needed.
add_silence() {
  silence=$(k exec "$1" --container alertmanager -- amtool "--alertmanager.url=http://${user-}127.0.0.1:9093${prefix-}" \
    silence add --duration 1d --author test --comment "$2" 'alertname="silenced"')
}

# Adds a silence, and waits until each pod has it.
add_shared_silence() {
  add_silence "$POD-0" "$current"
  until_true each has_silence
}

has_silence() {
  api "$1" "api/v2/silence/$silence" >/dev/null
}

# has_only_silences POD COMMENT...: compares the comments of the active silences, because an import changes the id.
has_only_silences() {
  api "$1" api/v2/silences |
    jq --exit-status 'map(select(.status.state == "active").comment) | debug | sort == ($ARGS.positional | sort)' --args "${@:2}"
}

# Saves the silences of the current site, for keeps_silences.
remember_silences() {
  began=$EPOCHSECONDS
  silences "$POD-0" >"$site.silences"
  jq --exit-status 'length > 0' "$site.silences"
}

# silences POD: prints all fields of its active silences.
silences() {
  local root=${prefix:+${prefix#/}/}
  api "$1" "${root}api/v2/silences" | jq 'map(select(.status.state == "active"))'
}

has_remembered_silences() {
  silences "$1" | jq --exit-status --slurpfile before "$site.silences" '$before[0] - . | debug == []'
}

# Expects that each pod has the remembered silences, and mutes the alert `silenced`, which has not paged since.
keeps_silences() {
  until_true each has_remembered_silences
  until_true each is_silenced silenced
  notified | jq --exit-status "map(select(.alertname == \"silenced\" and .time >= $began)) | debug == []" || fail 'a silenced alert was paged'
}

# hush POD ARGUMENT...
hush() {
  k exec "$1" --container hushwire -- /hushwire "${@:2}"
}

# status_has POD FILTER
status_has() {
  hush "$1" status --json | jq --exit-status "$2"
}

has_own_key() {
  status_has "$1" ".interface.public_key == \"$(hushwire pubkey <"$site/${1##*-}.private.key")\""
}

config_hash() {
  hush "$1" status --json | jq .configuration.hash
}

serves_metrics() {
  k exec receiver -- wget -qO- "http://$(k get "$1" --output 'jsonpath={.status.podIP}'):9586/metrics" |
    grep '^hushwire_peer_up'
}
