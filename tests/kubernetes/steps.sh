#!/usr/bin/env bash
# The steps of scripts/kubernetes.sh. With `own`, each site is a cluster of cluster.sh. With `named`, both are in the cluster
# of $KUBECONFIG, and the steps that need the nodes are not run. A site's namespace has the site's name.
#
# Alertmanager and Prometheus have their default timers, so a step that starts them is checked several steps later. The
# steps in between must not reload a sidecar while a page is due, which on a busy machine causes a duplicate. So they are
# those for a single cluster, which run beside the two sites in the namespace solo.
set -euo pipefail

readonly MODE=$1 ROOT=$PWD
# Only to detect a hang.
readonly TIMEOUT=180
: "${KUBECONFIG:?}"
PATH=$ROOT/target/image:$PATH
VERSION=$(hushwire --version | cut -d ' ' -f 2)

main() {
  prepare
  step 'the first site, while the second does not exist' first_site
  step 'the second site' at east second_site
  step 'a 40 kB silence crosses' large_silence
  if [[ -n ${OLD_RELEASE-} ]]; then
    step 'the second site upgrades from 0.4' at east upgrade
  else
    echo 'NOT RUN, because it needs the test clusters and a full clone: Kubernetes, the upgrade from 0.4'
  fi
  step 'the checks of the page pass' until_true page 'Two clusters' 3

  step 'each Prometheus fires alerts for its own site' fire own
  step 'the chart refuses invalid values' invalid_values
  step 'the plain manifest' at solo plain_manifest
  step "one cluster, with the community's chart" at solo one_cluster
  step "each site's alerts are paged once" first_pages
  step 'key rotation, and a rollback across it' key_rotation
  step 'a broken ConfigMap in running pods' broken_while_running
  step 'the optional objects of the chart' optional_objects
  step 'no page is repeated by the next flush' no_repeats

  step 'scaling from 2 to 3' scale_up
  on_nodes step 'a VM joins' vm
  step 'the replica and the VM are removed' scale_down
  step 'a restart by hand' at east restart

  step 'each Prometheus fires alerts for all members' send_to_all
  step 'a second Alertmanager in its namespace' at solo second_alertmanager
  step "a Service's ports change" at solo service_ports "$PATH" "$PATH"
  on_nodes step "a Service's ports change with Helm 3, and from Helm 3 to 4" at solo service_ports_with_helm_3
  step "each site's alerts reach all members, and are paged once" all_members_page_once

  on_nodes step 'the sites are cut apart' cut_sites
  step 'an invalid and a missing key' fault break_keys
  step "the other site's Secret" foreign_secret
  step 'a missing Secret' fault k delete secret hushwire
  step 'a typo in the ConfigMap' fault break_config
  step 'a missing ConfigMap' fault k delete configmap hushwire
  on_nodes step 'the sidecar is killed' sidecar_killed
  on_nodes step 'no plaintext on the nodes' no_plaintext
  step 'migrating a live cluster' at solo migration
  step 'the uninstall keeps the silences' at solo uninstall
  on_nodes step 'our rule pages for the cut, and the sites rejoin' cut_is_paged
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
  if [[ $MODE == own ]]; then "$@"; else echo "NOT RUN, because it needs the test clusters: Kubernetes, $2"; fi
}

note() {
  echo "   $*" >&3
}

prepare() {
  passed=0 current=prepare started=() cut_at=''
  work=$(mktemp -d)
  exec 3>&1
  trap 'finish $? >&3 2>&3' EXIT
  cd "$work"
  cp -rL "$ROOT/config" .
  touch log
  # Helm keeps nothing in the user's home.
  export HELM_CACHE_HOME=$work/helm HELM_CONFIG_HOME=$work/helm HELM_DATA_HOME=$work/helm
  # The page's variable. Another tag shows that it replaces the image of the values.
  export image=hushwire:$VERSION
  [[ $MODE != own ]] || image=hushwire:latest
  for site in west east solo; do
    if [[ $MODE == own ]]; then
      kubectl config view --minify --flatten --context "${site/solo/west}" >"$site.kubeconfig"
    else
      kubectl config view --minify --flatten >"$site.kubeconfig"
      node_address=$(k get nodes --output 'jsonpath={.items[0].status.addresses[0].address}')
    fi
    # This fails for an existing namespace, which the test must not delete.
    k create namespace "$site" >/dev/null
    created+=("$site")
    # A pod needs the namespace's service account, which is created a moment later.
    [[ $site == solo ]] || until_true k apply --filename "$ROOT/tests/kubernetes/receiver.yaml"
  done
  [[ $MODE == own ]] || return 0
  for node in 1 2 3; do
    on-node "$node" ctr --namespace k8s.io images tag docker.io/{prom/alertmanager:latest,library/busybox:1.37} >/dev/null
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
      k logs --selector 'app in (alertmanager, prometheus)' --all-containers --prefix --tail 15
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

# block SECTION NUMBER: prints a shell block of the page, which is that of $release if set.
block() {
  awk -v section="## $1" -v number="$2" '
    /^## / { in_section = $0 == section }
    /^ *```$/ { in_block = 0 }
    in_block { print; found = 1 }
    in_section && /^ *```sh$/ && ++count == number { in_block = 1 }
    END { exit !found }' "${release:-$ROOT}/config/kubernetes/README.md"
}

# Runs commands at the current site, with its names, the page's function, and the stand-ins for the community's charts. $chart
# replaces our chart.
run() {
  local edits="s/alerting/$site/; s#prometheus-community/#$ROOT/tests/kubernetes/charts/#
    s/\(site=\|--from-file \)west/\1$site/; s#config/kubernetes/chart\$#${chart:-&}#"
  [[ $MODE == own ]] || edits+=$'\n'"s/[a-z]*\.example\.org/$node_address/g"
  sed "s/alerting/$site/" "$ROOT/config/kubernetes/namespace.yaml" >config/kubernetes/namespace.yaml
  KUBECONFIG=$work/$site.kubeconfig bash -euo pipefail -c "$({ block 'Before you start' 2 && cat; } | sed "$edits")"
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
    jq --exit-status "[.cluster.peers[]?.address] | length == $2 and all(startswith(\"172.29.9\"))"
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
    --post-data "[{\"labels\": {\"alertname\": \"$1\", \"posted\": \"yes\"}}]" "http://$2:9093/api/v2/alerts"
}

post_to_pod() {
  post "$2" "$(k get "$1" --output 'jsonpath={.status.podIP}')"
}

# Prints each alert that the receivers of both sites were notified of, with the seconds since it began.
notified() {
  local site
  for site in west east; do
    k exec receiver -- sh -c 'cat /alertmanager/notifications 2>/dev/null || true'
  done | jq --slurp 'map(.time as $time | .body.alerts[] | .labels + {$time,
    from: .generatorURL | split("/")[2], after: ($time - (.startsAt[:19] + "Z" | fromdate))})'
}

# is_notified ALERT [SITE]
is_notified() {
  notified | jq --exit-status "any(.alertname == \"$1\"${2:+ and .from == \"$2\"})"
}

rolled_out() {
  k rollout status statefulset --timeout "${TIMEOUT}s"
}

# Prints the command that installs the stack.
stack_command() {
  block 'Two clusters' 2 | sed -n '/^spec=/,$p'
}

has_image() {
  k get "$1" --output json |
    jq --exit-status "[.spec | .initContainers[], .containers[] | select(.name != \"alertmanager\").image] == [\"$2\", \"$2\"]"
}

# helm_test_fails TEXT
helm_test_fails() {
  if run <<<'helm -n alerting test hushwire'; then fail 'helm test passes'; fi
  k logs hushwire-test | grep --fixed-strings "$1"
}

first_site() {
  page 'Two clusters' 1
  page 'Two clusters' 2
  rolled_out
  each has_image "$image" || fail 'the value does not set the image'
  # The endpoints do not resolve yet, so the replicas have only their Services.
  until_true each sees 2
  [[ $MODE != own ]] ||
    printf '%s\n' '192.0.2.1 west.example.org' '192.0.2.3 east.example.org' '192.0.2.254 vm.example.org' >"$KUBE_WORK/hosts"
  until_true post first web
  until_true is_notified first
  k exec alertmanager-main-0 --container alertmanager -- sh -c 'find /etc /opt /var /proc/*/root/etc || true' >files
  grep /opt/hushwire/hushwire files
  if grep private.key files; then fail "Alertmanager's container sees a key"; fi
  if hush alertmanager-main-0 doctor >doctor.out; then fail 'doctor does not miss the second site'; fi
  grep "kubectl -n west " doctor.out || fail "no kubectl command in: $(<doctor.out)"
  helm_test_fails 'does not see east-0'
}

second_site() {
  local edit=''
  [[ -z ${OLD_RELEASE-} ]] || edit="s#config/kubernetes/\(chart\|kube-\)#$OLD_RELEASE/&#"
  release=${OLD_RELEASE-} block 'Two clusters' 2 | sed "$edit" | run
  rolled_out
  until_true everywhere sees 4
}

large_silence() {
  add_silence alertmanager-main-0 "$(head -c 30000 /dev/urandom | base64 --wrap 0)"
  until_true everywhere has_silence
}

has_site_files() {
  (($(on-node 3 find /var/lib/kubelet/pods -type l -name hushwire-site.toml | wc -l) == 2))
}

# This also installs the packaged chart.
upgrade() {
  local before left
  each has_image hushwire:0.4.0 || fail 'the site does not run 0.4'
  before=$(everywhere disruptions) left=$(at west metric alertmanager-main-0 alertmanager_cluster_peers_left_total)
  block 'Two clusters' 2 | grep ^apply_chart | chart=$ROOT/target/packages/hushwire-$VERSION.tgz run
  until_true has_site_files
  add_silence alertmanager-main-1 'between the two upgrades'
  until_true everywhere has_silence
  each status_has .configuration.reload_successful || fail '0.4 rejects the files of the new chart'
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
  stack_command | run
  rolled_out
  each has_image "$image" || fail 'the site was not upgraded'
  until_true everywhere sees 4
  until_true everywhere has_silence
  (($(at west metric alertmanager-main-0 alertmanager_cluster_peers_left_total) <= left + 2)) ||
    fail 'more members have left than were replaced'
}

# fire ROUND: at each site, one alert has the same labels as at the other, and one has labels of its own.
fire() {
  for site in west east; do
    k rollout status deployment/prometheus --timeout "${TIMEOUT}s"
    printf 'failing{namespace="%s-%s",pod="%s"} 1\n' "$1" same web "$1" different "dns-$site" |
      k exec --stdin receiver -- tee -a /alertmanager/metrics
  done
}

# pages ROUND
pages() {
  notified | jq "map(select(.namespace // \"\" | startswith(\"$1-\")))"
}

all_are_paged() {
  pages "$1" | jq --exit-status 'map([.from, .namespace]) | unique | debug | length == 4'
}

paged_once() {
  until_true all_are_paged "$1"
  pages "$1" | jq --exit-status 'debug | length == 4' || fail 'a page was repeated'
}

note_delays() {
  note "$(pages "$1" | jq --raw-output 'group_by(.from) | map("\(.[0].from) after \(map(.after) | max) s") | join(", ")')," \
    'with a group_wait of 30 s'
}

# A member queries the notification log when it has waited for its turn.
queries() {
  metric "$1" alertmanager_nflog_queries_total
}

# A reload flushes each group again, as group_interval would after five minutes.
reload() {
  queried[$site/$1]=$(queries "$1")
  k exec "$1" --container alertmanager -- wget -qO- --post-data '' http://127.0.0.1:9093/-/reload
}

first_pages() {
  paged_once own
  note_delays own
  everywhere reload
}

has_flushed() {
  (($(at "${1%%/*}" queries "${1#*/}") >= queried[$1] + 2))
}

no_repeats() {
  local pod
  for pod in "${!queried[@]}"; do until_true has_flushed "$pod"; done
  paged_once own
}

send_to_all() {
  page 'Send alerts to all members' 1
  block 'Send alerts to all members' 1 | sed 's/=31920/=31930/; s/east\(.example.org\):3193/west\1:3192/g' | at east run
  fire all
}

has_all_alerts() {
  api "$1" api/v2/alerts | jq --exit-status 'map(select(.labels.namespace // "" | startswith("all-"))) | length == 4'
}

all_members_page_once() {
  until_true everywhere has_all_alerts
  until_true all_are_paged all
  # The last of four members waits for three peer timeouts.
  sleep "$(pages all | jq '[(map(.time) | max) + 50 - now, 0] | max')"
  paged_once all
  note_delays all
}

# The pods have no persistent volume, so a silence survives only by gossip.
restart() {
  local before
  before=$(k get pods --selector app=alertmanager --output 'jsonpath={.items[*].metadata.uid}')
  stack_command | sed 's/replicas=2/&,alertmanager.alertmanagerSpec.updateStrategy.type=OnDelete/' | run
  block 'Restart Alertmanager' 1 | sed "s/--alert-resend/& 1/; s/sleep 2/&; ((SECONDS < 2 * $TIMEOUT))/" | run
  if k get pods --output yaml | grep --fixed-strings "${before/ /$'\n'}"; then fail 'a pod was not replaced'; fi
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

# init_west EDIT: repeats the page's init-site for west, edited by a command of sed.
init_west() {
  block 'Two clusters' 1 | sed -n "/init-site west/{$1;p}" | run
}

key_rotation() {
  local before revision
  before=$(everywhere disruptions) revision=$(run <<<'helm -n alerting status hushwire --output json' | jq .version)
  init_west 's/west/& --rotate/'
  deliver_peers
  page 'Change the peers' 2
  until_true each has_own_key
  rm west/*.old
  init_west ''
  deliver_peers
  page 'Change the peers' 2
  run <<<"helm -n alerting rollback hushwire $revision"
  until_true each status_has '.configuration.reload_successful | not'
  page 'Change the peers' 1
  until_true each status_has .configuration.reload_successful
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
  until_true hush $pod wait --peers 1 --timeout 5
  until_true each sees 2
  [[ $(container $pod hushwire restartCount)/$(container $pod alertmanager restartCount) == 1/0 ]] ||
    fail 'not only the sidecar was restarted'
}

has_no_gossip_port() {
  k exec "$1" --container alertmanager -- netstat -lntu >listeners && grep :9093 listeners && ! grep :9094 listeners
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

use_keys_of_east() {
  block 'Change the peers' 2 | sed 's/--from-file west/--from-file east/' | run
}

foreign_secret() {
  fault use_keys_of_east
  k logs alertmanager-main-0 --container hushwire | grep 'east-0.*west-0'
}

scale_up() {
  init_west 's/ >/ west.example.org:31822&/'
  update_peers
  page 'Change the peers' 2
  stack_command | sed s/replicas=2/replicas=3/ | run
  rolled_out
  until_true everywhere sees 5
  until_true everywhere has_silence
}

scale_down() {
  stack_command | run
  rolled_out
  until_true everywhere sees 4
  page 'Two clusters' 1
  update_peers
  [[ $MODE != own ]] || for site in west east; do run <<<'apply_chart hushwire --set peers.vm=null'; done
  until_true everywhere status_has '.peers | length == 3'
}

# cut_rules -I|-D: drops all traffic between the node of east and those of west, or stops doing so.
cut_rules() {
  on-node 3 iptables -t raw "$1" PREROUTING -s 192.0.2.1,192.0.2.2 -j DROP
  on-node 3 iptables -t raw "$1" PREROUTING -d 192.0.2.1,192.0.2.2 -j DROP
}

# query EXPRESSION: prints the values from the Prometheus of the current site.
query() {
  k exec receiver -- wget -qO- "http://prometheus:9090/api/v1/query?query=$1" | jq --compact-output '[.data.result[].value[1]]'
}

rule_counts_four() {
  [[ $(query hushwire:alertmanager_members) == '["4","4"]' ]]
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
  # Alertmanager leaves while it has the tunnel.
  kill "${started[1]}"
  wait "${started[1]}" || true
  kill "${started[0]}"
  started=()
}

# render ARGUMENT...
render() {
  helm template hushwire "${chart:-config/kubernetes/chart}" --kube-version 1.30.0 --set site=west \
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

monitoring() {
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
    jq --exit-status '.items | length == 2 and .[1].spec.groups[0].name == "hushwire"'
  k get configmaps --selector grafana_dashboard=1 --output json | jq --exit-status '.items[0].data[] | fromjson | .panels[0]'
}

optional_objects() {
  at west monitoring
  at east monitoring
  # Prometheus loads this at its next start. The rule waits for one scrape, not five minutes: tests/alerts.yml has its timing.
  at east k get prometheusrule hushwire --output json | jq '.spec | .groups[0].rules |=
    map(select(.record or .alert == "HushwireMembersMissing") | del(.for) | .expr |= gsub("2m"; "35s"))' >rules.yml
  at east k create configmap rules --from-file rules.yml

  run <<<'apply_chart hushwire --set commonLabels.team=sre,service.ipFamilyPolicy=PreferDualStack,networkPolicy.enabled=true'
  k get services,configmaps,networkpolicies,podmonitors,prometheusrules --selector app.kubernetes.io/name=hushwire \
    --output json | jq --exit-status '.items | length == 8 and all(.metadata.labels.team == "sre")'
  k get service hushwire-west-0 --output json | jq --exit-status '.spec.ipFamilyPolicy == "PreferDualStack"'
  k get networkpolicy hushwire --output json | jq --exit-status '[.spec.ingress[].ports[] | "\(.protocol)/\(.port)"] | sort ==
    ["TCP/31820", "TCP/31821", "TCP/8080", "TCP/9093", "TCP/9586", "UDP/31820", "UDP/31821"]'
}

invalid_values() {
  { printf '\xef\xbb\xbf' && sed 's/$/\r/' west.toml; } >windows.toml
  [[ $(render --set-file peers.west=windows.toml) == "$(render)" ]] || fail 'a file from Windows gives another result'
  sed 's/^name = "west-0"/name = west-0/' west.toml >typo.toml
  sed 's/172.29.94.20/172.29.94.10/' east.toml >overlap.toml
  refused 'peers.west is not valid TOML' --set-file peers.west=typo.toml
  refused 'pass a file with --set-file' --set peers.east=east.toml
  refused '172.29.94.10/32 is both in peers.east and in peers.west' --set-file peers.east=overlap.toml
  refused 'peers has no block named east-0' --set site=east
  refused 'sevice' --set sevice.type=NodePort
  # `helm upgrade --reuse-values` renders the new templates with the old defaults.
  if [[ -n ${OLD_RELEASE-} ]]; then
    cp -r config/kubernetes/chart reused
    cp "$OLD_RELEASE/config/kubernetes/chart/values.yaml" reused
    [[ $(chart=reused render) == "$(render)" ]] || fail "0.4's defaults give another result"
  fi
}

# Removes Alertmanager and hushwire from the current site.
clear_site() {
  local name
  for name in $(run <<<'helm -n alerting list --short'); do run <<<"helm -n alerting uninstall $name"; done
  k delete statefulsets,secrets --all
  k delete configmap/{hushwire,alertmanager} service/alertmanager --ignore-not-found
  k wait pods --selector app=alertmanager --for delete --timeout "${TIMEOUT}s"
}

plain_manifest() {
  local manifest key index examples
  manifest=$(sed "s/alerting/$site/" config/pod/kubernetes/alertmanager.yaml)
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
  each has_image "$image" || fail 'the value does not set the image'
  until_true each sees 2
  until_true hush alertmanager-0 wait --cluster --timeout 30
}

# notes RELEASE: runs the checks that the chart has printed.
notes() {
  run <<<"helm -n alerting get notes $1" | grep -E '^  (helm|kubectl .* exec) ' | run
}

has_three_endpoints() {
  k get endpointslices --selector kubernetes.io/service-name=hushwire-pods --output json |
    jq --exit-status '[.items[].endpoints[]] | length == 3'
}

second_alertmanager() {
  page 'A second Alertmanager' 1
  rolled_out
  until_true each sees 2
  until_true notes team
  until_true notes hushwire
  k label pod team-alertmanager-0 --overwrite hushwire=member
  until_true has_three_endpoints
  helm_test_fails 'matches 3 pods'
  clear_site
}

# Ordinary changes, one after the other: the values of the Services, then the arguments of init-site.
readonly PORT_CHANGES=(
  'type=ClusterIP hushwire-ports-0:51820'
  'type=ClusterIP --udp-only hushwire-ports-0:51820'
  'type=ClusterIP hushwire-ports-0:51820'
  'type=NodePort ports.example.org:31840'
  'apiPort=31940 ports.example.org:31840'
  'apiPort=0 ports.example.org:31845'
  'type=ClusterIP ports.example.org:31845'
  'type=NodePort ports.example.org:31845'
)

# change_ports CHANGE COMMAND: runs a command of Helm with the values of a change.
change_ports() {
  run <<<"hushwire init-site ports --address 172.29.96.10 ${1#* } >ports.toml
    ${2/VALUES/--set site=ports,service.${1%% *} --set-file peers.ports=ports.toml}"
}

# Prints the type and the ports of the Service in the JSON on standard input.
ports() {
  jq --compact-output 'select(.metadata.name == "hushwire-ports-0").spec |
    [.type, (.ports | map([.name, .protocol, .port, .targetPort // .port, .nodePort]) | sort)]'
}

# has_ports MANIFEST
has_ports() {
  local rendered present
  rendered=$(k create --dry-run=client --validate=false --output json --filename "$1" | ports)
  present=$(k get service hushwire-ports-0 --output json | ports)
  [[ $present == "${rendered:?}" ]] || fail "the chart renders $rendered, but the Service has $present"
}

# service_ports PATH PATH: installs with the helm of the first path, and upgrades with that of the second.
service_ports() {
  local change path=$1
  for change in "${PORT_CHANGES[@]}"; do
    PATH=$path change_ports "$change" 'apply_chart hushwire VALUES; helm -n alerting get manifest hushwire >rendered.yaml'
    has_ports rendered.yaml
    path=$2
  done
  run <<<'helm -n alerting uninstall hushwire'
}

service_ports_with_helm_3() {
  local helm_3=$KUBE_HELM_3:$PATH change
  [[ $(PATH=$helm_3 helm version --short)/$(helm version --short) == v3.*/v4.* ]] || fail 'not Helm 3 and Helm 4'
  service_ports "$helm_3" "$helm_3"
  service_ports "$helm_3" "$PATH"

  # A plain upgrade loses a port, which the chart's test names and the page's function restores.
  for change in "${PORT_CHANGES[@]:2:2}"; do
    PATH=$helm_3 change_ports "$change" 'helm -n alerting upgrade --install hushwire config/kubernetes/chart VALUES'
  done
  PATH=$helm_3 helm_test_fails 'hushwire-ports-0 lacks the port 31840/'
  PATH=$helm_3 run <<<'apply_chart hushwire; helm -n alerting get manifest hushwire >rendered.yaml'
  has_ports rendered.yaml
  run <<<'helm -n alerting uninstall hushwire'

  for change in "${PORT_CHANGES[@]}"; do
    change_ports "$change" 'helm -n alerting template hushwire config/kubernetes/chart --no-hooks VALUES >rendered.yaml'
    k apply --server-side --filename rendered.yaml
    has_ports rendered.yaml
  done
  k delete --filename rendered.yaml
}

no_plaintext() {
  if grep . plaintext?; then fail 'the nodes have seen gossip outside the tunnel'; fi
}

has_two_members() {
  [[ $(metric "$1" alertmanager_cluster_members) == 2 ]]
}

# This step begins in plaintext, and so comes last. It also proves that the capture works.
migration() {
  local values=config/kubernetes/alertmanager-chart.yaml option silence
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
  run <<<'apply_chart hushwire --set strict=true'
  until_true each sees 2
  until_true hush alertmanager-0 doctor
}

has_migrated_silence() {
  api "$1" api/v2/silences | jq --exit-status 'map(select(.status.state == "active").comment) == ["before the migration"]'
}

uninstall() {
  page 'Keep the silences' 1
  run <<<'helm -n alerting upgrade alertmanager prometheus-community/alertmanager --reset-values --set replicaCount=2'
  rolled_out
  run <<<'helm -n alerting uninstall hushwire'
  until_true each has_two_members
  { block 'Keep the silences' 1 | grep '^silence()' && echo 'silence import < silences.json'; } | run
  until_true each has_migrated_silence
}

created=()
declare -A queried
main
