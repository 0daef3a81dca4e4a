# The community's chart, a second Alertmanager and the plain manifest, in the namespace solo.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

start_without_keys() {
  echo 'replicaCount: 2' >solo-values.yaml
  guide_part block:kubernetes-community-rollout ^helm
}

community_chart_joins() {
  run_alone
  guide block:kubernetes-keys
  install_chart
  roll_out
  each has_image "$image" || fail 'the value does not set the image'
  until_true each sees 2
  until_true hush alertmanager-0 wait --cluster --timeout 30
}

second_alertmanager() {
  sed 's/hushwire: member/hushwire: team/; s/name: hushwire,/name: team,/' hushwire-sidecar.yaml >team-sidecar.yaml
  guide_block block:kubernetes-metrics-values >team-chart.yaml
  guide block:kubernetes-second-alertmanager
  with_edit 's/RELEASE/team-alertmanager/; s/hushwire-sidecar/team-sidecar/' guide_part block:kubernetes-community-rollout ^helm
  rolled_out
  peer_names=apps with_edit 's/sidecars.sh/& --name team/' guide block:kubernetes-wait-for-sidecars
  until_true has_metrics team-alertmanager-0
  until_true each sees 2
  until_true notes team
  until_true notes hushwire
  k label pod team-alertmanager-0 --overwrite hushwire=member
  until_true has_three_endpoints
  helm_test_fails 'matches 3 pods'
  clear_site
}

has_metrics() {
  k exec "$1" --container alertmanager -- wget -T 5 -qO- http://127.0.0.1:9586/metrics | grep '^hushwire_peer_up'
}

# notes RELEASE: runs the checks that the chart has printed.
notes() {
  h get notes "$1" | grep -E '^  (helm|kubectl .* exec) ' | run_in_context
}

has_three_endpoints() {
  k get endpointslices --selector kubernetes.io/service-name=hushwire-pods --output json |
    jq --exit-status '[.items[].endpoints[]] | length == 3'
}

start_plain_manifest() {
  in_namespace <config/pod/kubernetes/alertmanager.yaml >manifest.yaml
  fails 'image: Required value' k apply --dry-run=server --filename manifest.yaml
  set_image "$image" manifest.yaml
  k apply --filename manifest.yaml
}

plain_manifest() {
  local manifest key index examples
  run_alone
  manifest=$(<manifest.yaml)
  mapfile -t examples < <(sed -n 's/^ *public_key = "\(.*\)"/\1/p' <<<"$manifest")
  for index in 0 1; do
    key=$(hushwire genkey)
    manifest=$(sed "s|${examples[index]}|$(hushwire pubkey <<<"$key")|; s|\(alertmanager-$index: \)\".*|\1$key|" <<<"$manifest")
  done
  k apply --filename - <<<"$manifest"
  until_true each sees 2
  until_true hush alertmanager-0 doctor
  until_true each has_metrics
  clear_site
}
