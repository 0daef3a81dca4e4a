#!/usr/bin/env bash
# The steps of scripts/kubernetes.sh. With `own`, each site is a cluster of cluster.sh. With `named`, both are in the cluster
# of $KUBECONFIG, and the steps that need the nodes are not run. A site's namespace has the site's name.
set -euo pipefail

readonly MODE=$1 ROOT=$PWD PAGE=$PWD/config/kubernetes/README.md
# Only to detect a hang.
readonly TIMEOUT=180
: "${KUBECONFIG:?}"
PATH=$ROOT/target/image:$PATH

main() {
  prepare
  step 'the first site, while the second does not exist' first_site
  step 'the second site' second_site
  step 'a 40 kB silence crosses' large_silence
  step 'an alert is notified once' notified_once
  step 'a pod is deleted' pod_deleted
  step 'a rolling update' rolling_update
  step 'key rotation' key_rotation
  step 'a broken ConfigMap in running pods' broken_while_running
  on_nodes step 'the sidecar is killed' sidecar_killed
  step 'an invalid key' fault k patch secret hushwire --patch '{"stringData": {"0.private.key": "?", "1.private.key": "?"}}'
  step 'a missing key' fault k patch secret hushwire --patch '{"data": {"0.private.key": null, "1.private.key": null}}'
  step 'a missing Secret' fault k delete secret hushwire
  step 'a typo in the ConfigMap' fault break_config
  step 'a missing ConfigMap' fault k delete configmap hushwire
  step 'scaling from 2 to 3' scale
  on_nodes step 'a VM joins' vm
  step 'the chart: monitoring, and invalid values' chart
  step 'the plain manifest' plain_manifest
  step "one cluster, with the community's chart" one_cluster
  on_nodes step 'no plaintext on the nodes' no_plaintext
  step 'migrating a live cluster' migration
  printf '\n%d passed, 0 failed\n' "$passed"
}

step() {
  local start=$SECONDS
  current=$1 site=west
  printf '== %s\n' "$current"
  "${@:2}" >>"$work/log" 2>&1
  printf '   %d s\n' $((SECONDS - start))
  passed=$((passed + 1))
}

on_nodes() {
  if [[ $MODE == own ]]; then "$@"; else echo "NOT RUN in a named cluster: $2"; fi
}

note() {
  echo "   $*" >&3
}

prepare() {
  passed=0 current=prepare started=()
  work=$(mktemp -d)
  exec 3>&1
  trap 'finish $? >&3 2>&3' EXIT
  cd "$work"
  cp -rL "$ROOT/config" .
  touch log
  # Helm keeps nothing in the user's home.
  export HELM_CACHE_HOME=$work/helm HELM_CONFIG_HOME=$work/helm HELM_DATA_HOME=$work/helm
  for site in west east; do
    if [[ $MODE == own ]]; then
      kubectl config view --minify --flatten --context "$site" >"$site.kubeconfig"
    else
      kubectl config view --minify --flatten >"$site.kubeconfig"
      node_address=$(k get nodes --output 'jsonpath={.items[0].status.addresses[0].address}')
    fi
    # This fails for an existing namespace, which the test must not delete.
    k create namespace "$site" >/dev/null
    created+=("$site")
  done
  [[ $MODE == own ]] || return 0
  printf '%s\n' '192.0.2.1 west.example.org' '192.0.2.3 east.example.org' '192.0.2.254 vm.example.org' >"$KUBE_WORK/hosts"
  for node in 1 2 3; do
    on-node "$node" tcpdump -Z root -lni any 'port 9094 or net 172.29.94.0/24' >"plaintext$node" 2>"tcpdump$node" &
    until_true grep --quiet listening "tcpdump$node"
  done
}

finish() {
  set +e
  if (($1)); then
    printf '\nFailed: %s\n' "$current"
    tail -n 30 "$work/log"
    for site in "${created[@]}"; do
      k get pods --output wide
      k logs --selector app=alertmanager --all-containers --prefix --tail 15
    done
  fi
  ((${#started[@]} == 0)) || kill "${started[@]}"
  # The clusters of cluster.sh end with their namespaces.
  [[ $MODE == own ]] || for site in "${created[@]}"; do k delete namespace "$site"; done
  rm -rf "$work"
}

fail() {
  echo "$*" >&2
  exit 1
}

until_true() {
  local end=$((SECONDS + TIMEOUT))
  until "$@" >"$work/last" 2>&1; do
    ((SECONDS < end)) || fail "timed out: $*"$'\n'"$(<"$work/last")"
    sleep 1
  done
}

k() {
  kubectl --kubeconfig "$work/$site.kubeconfig" --namespace "$site" "$@"
}

# at SITE COMMAND...
at() {
  local site=$1
  "${@:2}"
}

# block SECTION NUMBER: prints a shell block of the page.
block() {
  awk -v section="## $1" -v number="$2" '
    /^## / { in_section = $0 == section }
    /^ *```$/ { in_block = 0 }
    in_block { print; found = 1 }
    in_section && /^ *```sh$/ && ++count == number { in_block = 1 }
    END { exit !found }' "$PAGE"
}

# Runs commands at the current site, with its names and the stand-ins for the community's charts.
run() {
  local edits="s/alerting/$site/; s#prometheus-community/#$ROOT/tests/kubernetes/charts/#
    s/\(site=\|--from-file \)west/\1$site/"
  [[ $MODE == own ]] || edits+=$'\n'"s/[a-z]*\.example\.org/$node_address/g"
  sed "s/alerting/$site/" "$ROOT/config/kubernetes/namespace.yaml" >config/kubernetes/namespace.yaml
  KUBECONFIG=$work/$site.kubeconfig bash -euo pipefail -c "$(sed "$edits")"
}

# page SECTION NUMBER: types a block of the page.
page() {
  block "$@" | run
}

update_peers() {
  at west page 'Change the peers' 1
  at east page 'Change the peers' 1
}

pods() {
  k get pods --selector app=alertmanager --output name
}

# api POD PATH
api() {
  k exec "$1" --container alertmanager -- wget -T 5 -qO- "http://127.0.0.1:9093/$2"
}

# hush POD ARGUMENT...
hush() {
  k exec "$1" --container hushwire -- /hushwire "${@:2}"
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

# sees POD COUNT: succeeds if the pod's cluster has this many members, all on the overlay.
sees() {
  api "$1" api/v2/status |
    jq --exit-status "[.cluster.peers[]?.address] | length == $2 and all(startswith(\"172.29.94.\"))"
}

# metric POD NAME
metric() {
  api "$1" metrics | sed -n "s/^$2 //p"
}

# Prints what changes if a member is lost or a container restarts.
disruptions() {
  metric "$1" alertmanager_cluster_peers_left_total
  k get "$1" --output 'jsonpath={.metadata.uid} {.status.containerStatuses[*].restartCount}'
}

# add_silence POD COMMENT: sets $silence to its id.
add_silence() {
  silence=$(k exec "$1" --container alertmanager -- amtool --alertmanager.url=http://127.0.0.1:9093 \
    silence add --author test --comment "$2" 'alertname="silenced"')
}

has_silence() {
  api "$1" "api/v2/silence/$silence" >/dev/null
}

# post ALERT HOST: sends an alert from the receiver's pod.
post() {
  k exec receiver -- wget -T 5 -qO- --header 'Content-Type: application/json' \
    --post-data "[{\"labels\": {\"alertname\": \"$1\"}}]" "http://$2:9093/api/v2/alerts"
}

post_to_pod() {
  post "$2" "$(k get "$1" --output 'jsonpath={.status.podIP}')"
}

# notifications ALERT: prints how many the receivers of both sites have.
notifications() {
  local site
  for site in west east; do
    k exec receiver -- sh -c 'cat /alertmanager/notifications 2>/dev/null || true'
  done | jq --slurp "map(select(.groupLabels.alertname == \"$1\")) | length"
}

is_notified() {
  (($(notifications "$1") > 0))
}

rolled_out() {
  k rollout status statefulset --timeout "${TIMEOUT}s"
}

install_site() {
  k apply --filename "$ROOT/tests/kubernetes/receiver.yaml"
  page 'Two clusters' 2
  rolled_out
}

first_site() {
  page 'Two clusters' 1
  install_site
  until_true each sees 2
  until_true post first web
  until_true is_notified first
  k exec alertmanager-main-0 --container alertmanager -- sh -c 'find /etc /opt /var /proc/*/root/etc || true' >files
  grep /opt/hushwire/hushwire files
  if grep private.key files; then fail "Alertmanager's container sees a key"; fi
  if hush alertmanager-main-0 doctor >doctor.out; then fail 'doctor does not miss the second site'; fi
  grep "kubectl -n west " doctor.out || fail "no kubectl command in: $(<doctor.out)"
}

second_site() {
  at east install_site
  until_true everywhere sees 4
  until_true page 'Two clusters' 3
}

large_silence() {
  add_silence alertmanager-main-0 "$(head -c 30000 /dev/urandom | base64 --wrap 0)"
  until_true everywhere has_silence
}

notified_once() {
  everywhere post_to_pod once
  until_true is_notified once
  # The last of four members waits for three peer timeouts.
  sleep 18
  (($(notifications once) == 1)) || fail "$(notifications once) notifications"
}

# The pods have no persistent volume, so a silence survives only by gossip.
pod_deleted() {
  k delete pod alertmanager-main-0
  rolled_out
  until_true everywhere sees 4
  until_true everywhere has_silence
}

rolling_update() {
  for site in west east; do k rollout restart statefulset; done
  for site in west east; do rolled_out; done
  until_true everywhere sees 4
  until_true everywhere has_silence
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

# Updates the peers, and waits until each sidecar has reloaded them.
deliver_peers() {
  local before
  before=$(config_hash alertmanager-main-0)
  update_peers
  until_true everywhere status_has ".configuration.hash != $before"
}

key_rotation() {
  local before
  before=$(everywhere disruptions)
  page 'Rotate keys' 1
  deliver_peers
  page 'Change the peers' 2
  until_true each has_own_key
  page 'Rotate keys' 2
  deliver_peers
  page 'Change the peers' 2
  add_silence alertmanager-main-1 'after the rotation'
  until_true everywhere has_silence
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

broken_while_running() {
  local before
  before=$(everywhere disruptions)
  save
  break_config
  until_true each status_has '.configuration.reload_successful | not'
  add_silence alertmanager-main-1 'with a broken file'
  until_true everywhere has_silence
  repair
  until_true each status_has .configuration.reload_successful
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
}

# container POD NAME FIELD
container() {
  k get "$1" --output "jsonpath={.status.containerStatuses[?(@.name == '$2')].$3}"
}

sidecar_killed() {
  local pod=pod/alertmanager-main-0 id node
  id=$(container $pod hushwire containerID) node=$(k get $pod --output 'jsonpath={.spec.nodeName}')
  on-node "${node#node}" ctr --namespace k8s.io task kill --signal KILL "${id#*//}"
  post_to_pod $pod killed
  until_true is_notified killed
  until_true hush $pod wait --cluster --timeout 5
  [[ $(container $pod hushwire restartCount)/$(container $pod alertmanager restartCount) == 1/0 ]] ||
    fail 'not only the sidecar was restarted'
}

has_no_gossip_port() {
  k exec "$1" --container alertmanager -- netstat -lntu >ports && grep :9093 ports && ! grep :9094 ports
}

has_not_restarted() {
  [[ $(k get "$1" --output 'jsonpath={.status.containerStatuses[*].restartCount}') == '0 0' ]]
}

# fault COMMAND...: replaces both pods of a site while its configuration is broken.
fault() {
  local alert=fault$passed start
  save
  "$@"
  k delete pods --selector app=alertmanager
  start=$SECONDS
  until_true post "$alert" web
  note "Alertmanager answered through its Service after $((SECONDS - start)) s"
  until_true is_notified "$alert"
  rolled_out
  each has_no_gossip_port || fail 'a gossip port is open'
  repair
  until_true everywhere sees 4
  until_true everywhere has_silence
  each has_not_restarted || fail 'a container was restarted'
}

scale() {
  page 'Add a replica' 1
  update_peers
  page 'Change the peers' 2
  block 'Two clusters' 2 | tail -n 2 | sed s/replicas=2/replicas=3/ | run
  rolled_out
  until_true everywhere sees 5
  until_true everywhere has_silence
}

# The VM is the namespace of the switch. scripts/boot.sh tests the two systemd commands of the page.
vm() {
  local config=(--config "$work/vm/hushwire.toml")
  block 'Add a VM' 1 | sed "s#hushwire init#& ${config[*]}#" | run
  for site in west east; do block 'Add a VM' 2 | sed s/=prometheus/=root/ | run; done
  cp hushwire.toml vm/
  mount --bind "$KUBE_WORK/hosts" /etc/hosts
  export STATE_DIRECTORY=$work/vm/state
  hushwire up "${config[@]}" &
  started+=("$!")
  echo '{route: {receiver: none}, receivers: [{name: none}]}' >vm/alertmanager.yml
  hushwire exec "${config[@]}" -- "$KUBE_ALERTMANAGER" --config.file=vm/alertmanager.yml --storage.path=vm/data \
    --cluster.label=hushwire &
  started+=("$!")
  until_true everywhere sees 6
  until_true hushwire doctor "${config[@]}"
  kill "${started[@]}"
  started=()
}

# render ARGUMENT...
render() {
  helm template hushwire config/kubernetes/chart --kube-version 1.30.0 --set site=west \
    --set-file peers.west=west.toml "$@"
}

# refused TEXT ARGUMENT...
refused() {
  if render "${@:2}" >said 2>&1; then fail "the chart accepts ${*:2}"; fi
  grep --fixed-strings -e "$1" said || fail "no \"$1\" in: $(<said)"
}

serves_metrics() {
  k exec receiver -- wget -qO- "http://$(k get "$1" --output 'jsonpath={.status.podIP}'):9586/metrics" |
    grep '^hushwire_peer_up'
}

chart() {
  local kind
  for kind in PodMonitor PrometheusRule; do
    k get "customresourcedefinition/${kind,,}s.monitoring.coreos.com" || k create --filename - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ${kind,,}s.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: $kind, plural: ${kind,,}s}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
END
  done
  until_true page Monitoring 1
  until_true each serves_metrics
  k get podmonitors,prometheusrules --selector release=monitoring --output json |
    jq --exit-status '.items | length == 2 and .[1].spec.groups[0].rules[0].alert == "HushwireDown"'
  k get configmaps --selector grafana_dashboard=1 --output json | jq --exit-status '.items[0].data[] | fromjson | .panels[0]'

  { printf '\xef\xbb\xbf' && sed 's/$/\r/' west.toml; } >windows.toml
  [[ $(render --set-file peers.west=windows.toml) == "$(render)" ]] || fail 'a file from Windows gives another result'
  sed 's/^name = "west-0"/name = west-0/' west.toml >typo.toml
  sed 's/172.29.94.20/172.29.94.10/' east.toml >overlap.toml
  refused 'peers.west is not valid TOML' --set-file peers.west=typo.toml
  refused 'pass a file with --set-file' --set peers.east=east.toml
  refused '172.29.94.10/32 is both in peers.east and in peers.west' --set-file peers.east=overlap.toml
  refused 'peers has no block named east-0' --set site=east
  refused 'sevice' --set sevice.type=NodePort
}

# Removes Alertmanager and hushwire from the current site.
clear_site() {
  local release
  for release in $(run <<<'helm -n alerting list --short'); do run <<<"helm -n alerting uninstall $release"; done
  k delete statefulsets,secrets --all
  k delete configmap/hushwire service/alertmanager --ignore-not-found
  k wait pods --selector app=alertmanager --for delete --timeout "${TIMEOUT}s"
}

plain_manifest() {
  local manifest key index examples
  at east clear_site
  clear_site
  manifest=$(sed 's/alerting/west/' config/pod/kubernetes/alertmanager.yaml)
  k apply --filename - <<<"$manifest"
  rolled_out
  each has_no_gossip_port || fail 'a gossip port is open'
  mapfile -t examples < <(sed -n 's/^ *public_key = "\(.*\)"/\1/p' <<<"$manifest")
  for index in 0 1; do
    key=$(hushwire genkey)
    manifest=$(sed "s|${examples[index]}|$(hushwire pubkey <<<"$key")|; s|\(alertmanager-$index: \)\".*|\1$key|" <<<"$manifest")
  done
  k apply --filename - <<<"$manifest"
  until_true each sees 2
  until_true hush alertmanager-0 doctor
  clear_site
}

one_cluster() {
  page 'One cluster' 1
  rolled_out
  until_true each sees 2
  until_true hush alertmanager-0 wait --cluster --timeout 30
  until_true hush alertmanager-1 doctor
  clear_site
}

no_plaintext() {
  if grep . plaintext?; then fail 'the nodes have seen gossip outside the tunnel'; fi
}

has_two_members() {
  [[ $(metric "$1" alertmanager_cluster_members) == 2 ]]
}

# This step begins in plaintext, and so comes last. It also proves that the capture works.
migration() {
  local values=config/kubernetes/alertmanager-chart.yaml option
  run <<<'helm -n alerting install alertmanager prometheus-community/alertmanager --set replicaCount=2'
  rolled_out
  until_true each has_two_members
  add_silence alertmanager-0 'before the migration'
  until_true each has_silence
  [[ $MODE != own ]] || until_true grep --quiet 9094 plaintext1 plaintext2
  for option in '--migrate=listen, ' '--migrate=advertise, ' ''; do
    sed "s/exec, /&$option/; /^extraArgs/,/cluster.label/d" "$ROOT/$values" >$values
    block 'One cluster' 1 | sed 's/site=main/&,strict=false/; s/^kubectl.*create secret.*/& || true/' | run
    rolled_out
    until_true each has_two_members
    until_true each has_silence
  done
  run <<<'helm -n alerting upgrade hushwire config/kubernetes/chart --reset-then-reuse-values --set strict=true'
  until_true each sees 2
  until_true hush alertmanager-0 doctor
}

created=()
main
