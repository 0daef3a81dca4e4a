# Tests the rendering of hushwire's chart, and its refusal of bad values.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

chart_needs_crds() {
  copy_files
  guide block:kubernetes-keys
  fails 'no matches for kind "PodMonitor"' guide block:kubernetes-update-chart
}

optional_objects() {
  at west monitoring
  at east monitoring
  # Prometheus loads this at its next start. The rule waits for one scrape, not five minutes: tests/repository/alerts.yml has its timing.
  at east k get prometheusrule hushwire --output json | jq '.spec | del(.groups[1:]) | .groups[0].rules |=
    map(select(.record or .alert == "HushwireMembersMissing") | del(.for) | .expr |= gsub("2m"; "35s"))' >rules.yml
  at east k create configmap rules --from-file rules.yml

  edit chart $'commonLabels: {team: sre}\nservice: {ipFamilyPolicy: PreferDualStack}\nnetworkPolicy: {enabled: true, clients: [{podSelector: {}}]}'
  guide block:kubernetes-update-chart
  k get services,configmaps,networkpolicies,podmonitors,prometheusrules --selector app.kubernetes.io/name=hushwire \
    --output json | jq --exit-status '.items | length == 8 and all(.metadata.labels.team == "sre")'
  k get service hushwire-west-0 --output json | jq --exit-status '.spec.ipFamilyPolicy == "PreferDualStack"'
  k get networkpolicy hushwire --output json | jq --exit-status '[.spec.ingress[].ports[] | "\(.protocol)/\(.port)"] | sort ==
    ["TCP/31820", "TCP/31821", "TCP/8080", "TCP/9093", "TCP/9093", "TCP/9586", "UDP/31820", "UDP/31821"]'
}

monitoring() {
  until_true each serves_metrics
  k get podmonitors,prometheusrules --selector release=monitoring --output json |
    jq --exit-status '.items | length == 2 and .[1].spec.groups[0].name == "hushwire"'
  k get configmaps --selector grafana_dashboard=1 --output json | jq --exit-status '.items[0].data[] | fromjson | .panels[0]'
}

# The test clusters enforce no policy, so this compares them with the pods and the Services.
network_policies() {
  k get service/hushwire-west-{0,1} "pod/$POD-0" --output json | jq --exit-status --argjson rules "$(admitted)" '.items[-1] as $pod |
    $rules[-1].from[0].podSelector.matchLabels as $labels | ($pod.metadata.labels | contains($labels))
    and ([$rules[] | select(.from | not).ports[]] | sort) == ([.items[:-1][].spec.ports[] | {protocol, port}] | sort)
    and $rules[-2].ports == [$pod.spec.containers[] | select(.name == "hushwire").ports[] | {protocol, port: .containerPort}]'
  guide_block block:kubernetes-own-policy >own-policy.yaml
  h template hushwire config/kubernetes/chart -f hushwire-chart.yaml -f own-policy.yaml --set-file peers.west=west.toml |
    to_json | jq --slurp --exit-status 'INDEX(.kind) | .Pod.metadata.labels as $test |
      [.NetworkPolicy.spec.ingress[] | select(any(.ports[]; .port == 9093)).from[].podSelector.matchLabels] |
      any(inside($test)) and any(. == {hushwire: "member"})'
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
  refused 'networkPolicy.enabled needs networkPolicy.clients' --set networkPolicy.enabled=true
  refused 'the value sidecar has no container' --set sidecar=hushwire-sidecar.yaml
}

# Each shipped file lacks an image, and with one, gives the same hook.
admission_hook() {
  local file
  { echo stack: && sed 's/^./  &/' config/kubernetes/stack-sidecar.yaml; } >umbrella.yaml
  for file in config/kubernetes/{stack-sidecar,alertmanager-chart,prometheus-operator}.yaml umbrella.yaml; do
    cp "$file" edited.yaml
    refused 'has no valid image' --set-file sidecar=edited.yaml >&2
    set_image "$image" edited.yaml
    render --show-only templates/admission.yaml --set-file sidecar=edited.yaml | to_json
  done >hooks.json
  jq --slurp --exit-status 'length == 4 and (unique | length == 1) and (.[0].spec | .replicas == 0 and (.template.spec.volumes | length == 5))' hooks.json
}

# `helm upgrade --reuse-values` renders the new templates with the old defaults.
old_defaults() {
  cp -r config/kubernetes/chart reused
  cp "$OLD_RELEASE/config/kubernetes/chart/values.yaml" reused
  [[ $(chart=reused render) == "$(render)" ]] || fail "the last release's defaults give another result"
}

packaged_chart() {
  [[ $(chart=$ROOT/target/packages/hushwire-$VERSION.tgz render) == "$(render)" ]] || fail 'the packaged chart differs'
}

# Sites with different files would fire HushwireConfigInconsistent.
recipes_share_one_file() {
  local files
  guide_block block:kubernetes-operator-values >operator.yaml
  guide_block block:kubernetes-metrics-values >metrics.yaml
  render_config --values config/kubernetes/stack-chart.yaml >of-stack.yaml
  grep --fixed-strings '[metrics]' of-stack.yaml
  for files in operator.yaml metrics.yaml operator.yaml,metrics.yaml; do
    render_config --values "$files" | diff of-stack.yaml - || fail "$files gives another file than the stack's values"
  done
}

# steps/replicas.sh starts two of these files with an image whose Alertmanager is outside /bin.
recipes_search_the_path() {
  sed -n 's/^ *command: .*, --, //p' config/kubernetes/*.yaml config/pod/kubernetes/*.yaml | sort -u | diff - <(echo 'alertmanager]')
}

same_config_as_last_release() {
  local old=$OLD_RELEASE/config/kubernetes values
  for values in '{}' "$(<"$old/stack-chart.yaml")" 'extraConfig: "[metrics]\nlisten = \":9100\""' \
    '{podMonitor: {enabled: true}, extraConfig: "[gossip]\nport = 9094"}' '{podMonitor: {enabled: true}, extraConfig: null}'; do
    chart=$old/chart render_config --values - <<<"$values" >before.yaml
    render_config --values - <<<"$values" | diff before.yaml - || fail "another ConfigMap for $values"
  done
}

render_config() {
  render --show-only templates/configmap.yaml "$@" | sed -n '/^data:/,$p' | grep .
}

server_side_annotation() {
  render --show-only templates/services.yaml --set 'service.peerAnnotations.west-0.argocd\.argoproj\.io/sync-options=Prune=false' |
    sed -n 's#.*argocd.argoproj.io/sync-options: ##p' | diff - <(printf '%sServerSideApply=true\n' Prune=false, '')
}

# steps/replicas.sh scrapes that endpoint with a Prometheus.
alertmanager_port() {
  local values
  for values in '' ,podMonitor.alertmanagerPort=web{,\,test.routePrefix=/alerts/}; do
    render --show-only templates/monitoring.yaml --set "podMonitor.enabled=true$values" | to_json |
      jq --raw-output '.spec.podMetricsEndpoints | map(.port + .path) | join(" ")'
  done | diff - <(printf 'hushwire%s\n' '' ' web/metrics' ' web/alerts/metrics')
  refused alertmanagerPort --set podMonitor.alertmanagerPort=9093
}

# Grafana needs distinct uids and titles, and a uid of at most 40 characters. The last name is as long as the schema allows.
dashboards_are_distinct() {
  local name shipped=config/kubernetes/chart/files/dashboard.json longest=nineteen-characters
  render_dashboard hushwire | cmp - $shipped || fail 'the default name changes the dashboard'
  for name in hushwire team team-hushwire hushwire-team "${longest%s}z" "$longest"; do render_dashboard "$name"; done >dashboards.json
  jq --slurp --exit-status 'all(map(.uid), map(.title); unique | length == 6) and all(.uid | length <= 40)
    and (map(del(.uid, .title)) | unique | length == 1)' dashboards.json
  refused "values don't meet the specifications of the schema" --set "name=${longest}x"
}

# render_dashboard NAME: renders it in a release whose name is as long as Helm allows.
render_dashboard() {
  release=$(printf '%-53s' "$1" | tr ' ' x) render --show-only templates/monitoring.yaml --set "name=$1,dashboard.enabled=true" |
    to_json | jq --exit-status --join-output ".data[\"$1.json\"]"
}

# render ARGUMENT...
render() {
  helm template "${release:-hushwire}" "${chart:-config/kubernetes/chart}" --kube-version 1.30.0 --set site=west \
    --set-file peers.west=west.toml "$@"
}

# refused TEXT ARGUMENT...
refused() {
  fails "$1" render "${@:2}"
}
