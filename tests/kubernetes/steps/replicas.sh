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
  install_chart
  roll_out
  fails 'not found' k exec alertmanager-0 --container alertmanager -- sh
  add_silence alertmanager-0 'of one replica'
}

write_values() {
  edit values $'replicaCount: 1\npersistence: {enabled: false}\nimage: {repository: prom/alertmanager, tag: vendor}'
  edit values "${ON_SLOW_NODE/, /$'\n'}"
}

alerts_without_operator() {
  guide_block block:kubernetes-rule-file | in_namespace | cat config/kubernetes/chart/files/alerts.yml - >hushwire.yml
  echo "groups: [$OWN_GROUP]" >own.yml
  {
    echo 'rule_files: [own.yml, hushwire.yml]'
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
  {
    printf 'serverFiles:\n  alerting_rules.yml:\n    groups:\n      - %s\n' "$OWN_GROUP"
    sed '1,/^groups:/d; s/^/    /' hushwire.yml
    printf 'extraScrapeConfigs: |\n  - %s\n' "$OWN_JOB"
    guide_block block:kubernetes-scrape | in_namespace
  } >server.yaml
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
  generated_rules monitoring | jq '.groups += [{name: "ticks", interval: "10s", rules: [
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

# The reader has not updated the chart of this site.
wait_misses_peer() {
  sed 's/lone-0/other-0/' lone.toml >other.toml
  peer_names='lone other' wait_fails 'the ConfigMap lacks the blocks of other.toml'
  rm other.toml
  peer_names='lone other' wait_fails 'other.toml is missing'
}

three_replicas() {
  began=$EPOCHSECONDS
  add_keys alertmanager-0
  edit values 'replicaCount: 3'
  roll_out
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
  guide_with_endpoints block:kubernetes-add-replica-keys
  guide block:kubernetes-update-secret
  deliver
  each status_has '.peers | length == 2' || fail 'the wait has passed without the new peers'
}

# The silence was not imported.
has_grown() {
  are_deleted "$old_pod" || fail 'the first pod was not replaced'
  until_true each sees 3
  each has_silence || fail 'the silence is lost'
  until_true guide block:kubernetes-check
}

silences_end_without_shell() {
  local before
  guide block:kubernetes-silence
  guide block:kubernetes-silence
  end_silences
  each has_only_silences 'of one replica' || fail "the user's silence has ended"
  # With none left, the block changes nothing.
  before=$(silences pod/alertmanager-0)
  fails 'no silence IDs' guide block:kubernetes-end-silence
  [[ $(silences pod/alertmanager-0) == "$before" ]] || fail "the user's silence has changed"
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
  with_edit 's/hushwire-west-2:51820/& hushwire-west-3:51820/' guide_with_endpoints block:kubernetes-add-replica-keys
  guide block:kubernetes-update-secret
  deliver
  guide_part block:kubernetes-community-rollout 'rollout status'
  until_true each sees 4
  until_true each has_silence
  [[ $(pod_id alertmanager-3) == "$before" ]] || fail 'the pod was replaced'
  k delete deployments --all
}

back_to_one_replica() {
  guide block:kubernetes-silence
  guide block:kubernetes-export
  edit values 'replicaCount: 1'
  roll_out
  guide block:kubernetes-import
  with_edit 's#/2.private#/[123].private#; s/ hushwire-west-1:51820//' guide_with_endpoints block:kubernetes-remove-replica-keys
  guide block:kubernetes-update-secret
  deliver
  each status_has '.peers == []' || fail 'the wait has passed with the removed peers'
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
  guide block:kubernetes-update-secret
  fails 'set alertmanagerSpec.replicas in your own values' guide block:kubernetes-new-stack
  edit_spec 'replicas: 1'
  install_new_stack
  guide block:kubernetes-rollout
  guide_part block:kubernetes-check 'wait '
  add_silence "$POD-0" 'of one replica'
  add_keys "$POD-0"
  edit_spec 'replicas: 3'
  roll_out
  has_grown
  clear_site
}

# The pod has the node's name, which has no ordinal, so its key has none either.
table_is_removed_from_node() {
  write_values
  copy_files
  edit values 'extraPodConfigs: {hostNetwork: true}'
  mv "$site"/{0.,}private.key
  install_chart
  roll_out
  without_sidecars roll_out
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
