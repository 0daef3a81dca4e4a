# One replica without a volume gets more, on the node whose kubelet delivers changed files as late as a real one.
#
# The namespace lone has the community's chart, and a Prometheus for each recipe for the alerts. The namespace grown has the stack.
# Both use an image without a shell, whose Alertmanager is outside /bin.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

readonly SLOW_NODE=4
readonly ON_SLOW_NODE="nodeSelector: {kubernetes.io/hostname: node$SLOW_NODE}, tolerations: [{key: slow, operator: Exists}]"
readonly OWN_GROUP='{name: own, rules: [{record: own, expr: up}]}'
readonly OWN_JOB='{job_name: own, static_configs: [{targets: ["127.0.0.1:9090"]}]}'

one_replica() {
  add_site east 3
  write_values
  edit values 'config: {route: {receiver: webhook, group_by: ["..."], group_wait: 10s},
    receivers: [{name: webhook, webhook_configs: [{url: "http://receiver:8080/cgi-bin/hook", send_resolved: false}]}]}'
  copy_files
  init_replicas 1
  guide_part block:kubernetes-install 'secret|install hushwire'
  guide block:kubernetes-community-rollout
  fails 'not found' k exec alertmanager-0 --container alertmanager -- sh
  add_silence alertmanager-0 'of one replica'
}

write_values() {
  edit values $'replicaCount: 1\npersistence: {enabled: false}\nimage: {repository: prom/alertmanager, tag: vendor}'
  edit values "${ON_SLOW_NODE/, /$'\n'}"
}

# init_replicas COUNT
init_replicas() {
  guide_block block:kubernetes-keys | sed "s/hushwire-west-0.* >/$(seq --format hushwire-west-%g:51820 --separator ' ' 0 $(($1 - 1))) >/" | run
}

alerts_without_operator() {
  guide_block block:kubernetes-rule-file | run
  echo "groups: [$OWN_GROUP]" >own.yml
  {
    printf 'rule_files:\n  - own.yml\n'
    guide_block block:kubernetes-rule-entry
    printf 'scrape_configs:\n  - %s\n' "$OWN_JOB"
    guide_block block:kubernetes-scrape
  } | in_namespace | values_to_json | start_prometheus prometheus-plain own.yml,hushwire.yml
  until_true has_series prometheus-plain hushwire:alertmanager_members
  if check_alerts prometheus-plain; then fail 'the check passes without the metrics'; fi
  edit chart "$(guide_block block:kubernetes-metrics-values)"
  guide block:kubernetes-update-chart
  until_true check_alerts prometheus-plain
  has_no_series prometheus-plain 'ALERTS{alertname="HushwireSidecarsMissing"}' 'up == 0'
  until_true has_series prometheus-plain 'own{job="own"}'
}

alerts_with_prometheus_chart() {
  sed '1,/^groups:/d; s/^/    /' hushwire.yml >groups.yaml
  guide_block block:kubernetes-scrape | in_namespace >jobs.yaml
  guide_block block:kubernetes-prometheus-values | sed "
    s/# Your own groups.*/- $OWN_GROUP/
    s/# Your own extra jobs.*/- $OWN_JOB/
    /# Everything below/r groups.yaml
    /# The two jobs/r jobs.yaml" >server.yaml
  run <<<'helm template prometheus-community/prometheus --show-only templates/cm.yaml -f server.yaml' | to_json >server.json
  jq --raw-output '.data["alerting_rules.yml"]' server.json >alerting_rules.yml
  jq --raw-output '.data["prometheus.yml"]' server.json | sed s#/etc/config/#/etc/prometheus/# | values_to_json |
    start_prometheus prometheus-chart alerting_rules.yml
  until_true check_alerts prometheus-chart
  until_true has_series prometheus-chart 'own{job="own"}'
  k delete deployment prometheus-chart
}

# This Prometheus also fires a new alert every 10 s, and one that is silenced.
alerts_with_operator() {
  local before
  before=$(k get configmap hushwire --output 'jsonpath={.data}')
  edit chart 'extraConfig: null'
  edit chart "$(guide_block block:kubernetes-operator-values)"
  guide block:kubernetes-update-chart
  [[ $(k get configmap hushwire --output 'jsonpath={.data}') == "$before" ]] || fail 'the two recipes give different files'
  generated_rules | jq '.groups += [{name: "ticks", interval: "10s", rules: [
    {record: "tick", expr: "count_values(\"tick\", floor(vector(time())))"},
    {alert: "Tick", expr: "last_over_time(tick[1h])"}, {alert: "silenced", expr: "vector(1)"}]}]' >generated.yml
  generated_jobs | jq '{rule_files: ["generated.yml"], scrape_configs: .}' | start_prometheus prometheus-operated generated.yml
  until_true check_alerts prometheus-operated
  until_true is_paged_since 0
}

# start_prometheus NAME RULE_FILE[,...]: reads its configuration as JSON, and lets it send to each Alertmanager of the site.
start_prometheus() {
  jq --arg site "$site" '.global = {scrape_interval: "15s", evaluation_interval: "15s"} | .alerting.alertmanagers = [{
    kubernetes_sd_configs: [{role: "pod", namespaces: {names: [$site]}}],
    relabel_configs: [{source_labels: ["__meta_kubernetes_pod_container_port_number"], regex: "9093", action: "keep"}]}]' >prometheus.yml
  k create configmap "$1" --from-file prometheus.yml --from-file "$2"
  sed "s/NAME/$1/g" "$ROOT/tests/kubernetes/prometheus.yaml" | k apply --filename -
  k rollout status "deployment/$1" --timeout "${TIMEOUT}s"
}

# check_alerts PROMETHEUS: types the page's check, which must print a line for each pod.
check_alerts() {
  guide_block block:kubernetes-check-alerts | sed "s/prometheus-operated/$1/" | run >members &&
    (($(wc --lines <members) == $(pods | wc --lines)))
}

# series PROMETHEUS EXPRESSION
series() {
  k exec "service/$1" -- promtool query instant --format json http://127.0.0.1:9090 "$2"
}

has_series() {
  series "$@" | jq --exit-status 'length > 0'
}

# has_no_series PROMETHEUS EXPRESSION...
has_no_series() {
  local expression
  for expression in "${@:2}"; do until_true is_empty "$1" "$expression"; done
}

is_empty() {
  series "$@" | jq --exit-status 'debug | length == 0'
}

# The pods never learn of the peer, and then the selector finds no pod. This chart has no guard that would stop the upgrade.
failed_wait_stops_upgrade() {
  local before change status
  before=$(h history alertmanager)
  edit values 'replicaCount: 3'
  for change in '124 s/timeout 300/timeout 10/' '1 s/hushwire=member/hushwire=none/'; do
    status=0
    # The reader's shell continues after an error.
    { echo 'set +e +o pipefail' && guide_block block:kubernetes-add-replica; } | for_community_chart | sed "${change#* }" | run || status=$?
    [[ $status == "${change%% *}" ]] || fail "status $status after ${change#* }"
  done
  [[ $(h history alertmanager) == "$before" ]] || fail 'the release was upgraded'
}

three_replicas() {
  began=$EPOCHSECONDS
  add_keys alertmanager-0
  edit values 'replicaCount: 3'
  guide_block block:kubernetes-add-replica | for_community_chart | run
  ended=$EPOCHSECONDS
  note "the commands took $((ended - began)) s"
  has_grown
  count_pages
  notified | jq --exit-status "map(select(.time >= $began).alertname | select(startswith(\"Hushwire\"))) | debug == []" ||
    fail 'one of our alerts was paged'
  until_true check_alerts prometheus-plain
  until_true check_alerts prometheus-operated
}

# add_keys POD: begins "Add a replica" at the worst time. The kubelet has just synced the pod, and does so again in 60 to 90 s.
add_keys() {
  old_pod=$(pod_ids)
  k annotate pod "$1" synced=now
  guide block:kubernetes-add-replica-keys
}

# The silence was not imported.
has_grown() {
  are_deleted "$old_pod" || fail 'the first pod was not replaced'
  until_true each sees 3
  each has_silence || fail 'the silence is lost'
  until_true guide block:kubernetes-check
}

silences_end_without_shell() {
  guide block:kubernetes-silence-sidecars
  guide block:kubernetes-silence-members
  end_silences
  each has_only_silences 'of one replica' || fail "the user's silence has ended"
  # With none left, the block does nothing.
  guide block:kubernetes-silence-expire
}

# The rules keep their timing: the launcher waits for a minute, and the alert for three.
replica_without_key() {
  local start=$EPOCHSECONDS name
  if is_notified HushwireMemberAlone; then fail 'our rule has paged for a healthy cluster'; fi
  edit values 'replicaCount: 4'
  guide_part block:kubernetes-community-rollout ^helm
  until_true is_waiting alertmanager-3
  until_true has_series prometheus-plain 'ALERTS{alertname="HushwireMemberAlone"}'
  sleep 150
  for name in prometheus-plain prometheus-operated; do until_true is_notified HushwireMemberAlone "$name"; done
  notified | jq --exit-status 'map(select(.alertname == "HushwireMemberAlone").pod) | debug | unique == ["alertmanager-3"]'
  is_waiting alertmanager-3 || fail 'the pod has stopped waiting'
  has_sent_page alertmanager-3 "$start" || fail 'the waiting pod has not paged'
  note "paged $(notified | jq "map(select(.alertname == \"HushwireMemberAlone\").time) | min - $start") s after the upgrade"
}

replica_gets_key() {
  local before
  before=$(pod_id alertmanager-3)
  guide_block block:kubernetes-add-replica-keys | sed 's/hushwire-west-2:51820/& hushwire-west-3:51820/' | run
  guide_part block:kubernetes-community-rollout 'rollout status'
  until_true each sees 4
  until_true each has_silence
  [[ $(pod_id alertmanager-3) == "$before" ]] || fail 'the pod was replaced'
  k delete deployments --all
}

back_to_one_replica() {
  guide_block block:kubernetes-silence-members | sed 's/PeerDown/&|MemberAlone/' | run
  guide block:kubernetes-export
  edit values 'replicaCount: 1'
  guide_block block:kubernetes-remove-replica | for_community_chart | sed 's/}=2/}=1/' | run
  guide block:kubernetes-import
  guide_block block:kubernetes-remove-replica-keys | sed 's#/2.private#/[123].private#; s/ hushwire-west-1:51820//' | run
  until_true each status_has '.peers == []'
  until_true guide block:kubernetes-check
  each sees 1 || fail 'a removed member is still listed'
  end_silences
  each has_only_silences 'of one replica' || fail 'the silence is lost'
  clear_site
}

# With one replica, the operator's flags turn clustering off.
stack_gets_three_replicas() {
  add_site east 3
  edit values 'prometheus: {enabled: false}'
  edit_spec "$ON_SLOW_NODE, image: {tag: vendor}"
  copy_files
  init_replicas 1
  # Our values have two replicas.
  fails 'set alertmanagerSpec.replicas in your own values' guide block:kubernetes-new-stack
  k delete secret hushwire
  edit_spec 'replicas: 1'
  install_new_stack
  guide block:kubernetes-rollout
  guide_part block:kubernetes-check 'wait '
  add_silence "$POD-0" 'of one replica'
  add_keys "$POD-0"
  edit_spec 'replicas: 3'
  guide block:kubernetes-add-replica
  has_grown
  clear_site
}

# The pod has the node's name, which has no ordinal, so its key has none either.
table_is_removed_from_node() {
  write_values
  edit values 'extraPodConfigs: {hostNetwork: true}'
  mv "$site"/{0.,}private.key
  guide_part block:kubernetes-install 'secret|install hushwire'
  guide block:kubernetes-community-rollout
  guide_block block:kubernetes-community-rollout | sed 's/-f hushwire-sidecar.yaml//' | run
  guide block:kubernetes-uninstall
  node_has_table || fail 'the sidecar has left no table'
  guide_block block:kubernetes-remove-table | sed "s/NODE/node$SLOW_NODE/; s/IMAGE/$image/" | run
  if node_has_table; then fail 'the table is still there'; fi
  clear_site
}

node_has_table() {
  on-node $SLOW_NODE nft list tables >listed || fail 'nft fails'
  grep 'inet hushwire_hush0' listed
}
