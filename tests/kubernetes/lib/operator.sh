# A stand-in for the Prometheus operator. The stack of ../charts renders the StatefulSet that it applies.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

define_resources() {
  local file=$ROOT/tests/kubernetes/charts/kube-prometheus-stack/crds/kinds.yaml
  { k get --filename "$file" || k apply --filename "$file"; } >>log 2>&1
  until_true k get alertmanagers,podmonitors,prometheusrules
}

start_operator() {
  watch alertmanagers '{.metadata.name} {.metadata.uid} {.metadata.generation} {.spec.statefulSet} {.metadata.annotations}' \
    > >(reconcile >>"$work/operator.log" 2>&1)
}

# The operator acts after Helm has returned, copies the resource's annotations to the StatefulSet, and deletes a StatefulSet
# whose update is invalid. It waits while the file SITE.busy exists.
reconcile() {
  local name uid generation objects manifest status seen=''
  while read -r name uid generation objects; do
    [[ $name != neighbour && $uid/$generation/$objects != "$seen" ]] || continue
    seen=$uid/$generation/$objects status=True
    sleep 1
    while [[ -e $work/$site.busy ]]; do sleep 1; done
    manifest=$(jq --slurp '.[0] * {metadata: {annotations: (.[1] // {})}}' <<<"$objects")
    if ! k apply --server-side --filename - <<<"$manifest"; then
      status=False
      k delete statefulset "alertmanager-$name" --ignore-not-found
    fi
    k patch alertmanager "$name" --subresource status --type merge \
      --patch "status: {conditions: [{type: Reconciled, status: '$status', observedGeneration: $generation}]}"
  done
}

# Unlike the real operator, the stand-in reports this only after it has changed the StatefulSet.
reconciled() {
  k wait "alertmanager/${POD#*-}" --for condition=Reconciled --timeout "${TIMEOUT}s"
}

# Stands in for the Secret that the operator generates, and for its config reloader.
load_configuration() {
  configuration | gzip | k create secret generic "$POD-generated" --from-file alertmanager.yaml.gz=/dev/stdin --dry-run=client --output yaml |
    k apply --filename -
  until_true each has_configuration "$(configuration)"
  each reload
}

configuration() {
  k get configmap "$POD" --output 'jsonpath={.data.*}'
}

has_configuration() {
  [[ $(k exec "$1" --container alertmanager -- cat /etc/alertmanager/config/alertmanager.env.yaml) == "${2:?}" ]]
}

# generated_rules RELEASE: prints the rule file that the operator generates for a Prometheus of that release.
generated_rules() {
  k get prometheusrules --selector "release=$1" --output json | jq '{groups: [.items[].spec.groups[]]}'
}

# Prints its scrape jobs for the PodMonitors of the release monitoring.
generated_jobs() {
  k get podmonitors --selector release=monitoring --output json | jq '
    def rules: (. // []) | map(with_entries(.key |= sub("Label"; "_label")));
    def copy($from; $to): {source_labels: ["__meta_kubernetes_\($from)"], target_label: $to};
    def selector: [(.matchLabels // {} | to_entries[] | "\(.key)=\(.value)"), (.matchExpressions[]? | select(.operator == "Exists").key)];
    [.items[] | .metadata as {$name, $namespace} | (.spec.selector | selector | join(",")) as $labels | .spec.podMetricsEndpoints[] | {
      job_name: "\($namespace)/\($name)/\(.port)",
      metrics_path: (.path // "/metrics"),
      kubernetes_sd_configs: [{role: "pod", namespaces: {names: [$namespace]}, selectors: [{role: "pod", "label": $labels}]}],
      relabel_configs: ([{source_labels: ["__meta_kubernetes_pod_container_port_name"], regex: .port, action: "keep"},
        copy("namespace"; "namespace"), copy("pod_container_name"; "container"), copy("pod_name"; "pod")] + (.relabelings | rules)),
      metric_relabel_configs: (.metricRelabelings | rules)}]'
}
