# Rollouts without a volume that would lose the silences. Each waits, is refused, or hands them over.
#
# The namespace held has the stack, with a Prometheus. The namespace ordered has the community's chart.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# The reader never sets `replicas`.
start_default_stack() {
  add_site west 2
  allow_plaintext
  edit values 'live: true'
  running_stack
  edit_spec 'replicas: null'
  k exec --stdin receiver -- tee -a /alertmanager/metrics <<<'ticking 1'
  guide block:kubernetes-keys
  copy_files
}

# The operator's single replica does not gossip. The first policy is like the stack's own.
policy_blocks_api() {
  local ours='podSelector: {matchLabels: {app: alertmanager}}'
  local closed="$ours, ingress: [{from: [{$ours}], ports: [{port: 9094}, {protocol: UDP, port: 51820}]}]"
  apply_policies "$closed"
  fails 'ingress on port 9093 between' guide block:kubernetes-update-chart
  fails 'not found' h status hushwire
  policy_accepted "$closed" "$ours, ingress: $(admitted)"
  policy_accepted "$closed" "$ours, ingress: [{ports: [{port: http-web}]}]"
  k delete networkpolicies --all
}

guard_keeps_silences() {
  local before own migrate='s/exec, /&--migrate=listen, /'
  install_chart
  wait_fails 'no running pod has the labels hushwire=member'
  before=$(stack_manifest && pod_ids)
  for own in 'listenLocal: true' 'web: {tlsConfig: {keySecret: {name: web}}}' 'replicas: 1' "listenLocal: true, $STORAGE"; do
    guard_refuses 'this would lose all silences' '' "$own"
    guard_accepts --set hushwire.exported=true >/dev/null
  done
  # A replica that does not gossip cannot migrate.
  guard_refuses 'listenLocal prevents the handover' "$migrate" 'listenLocal: true'
  for own in 'clusterTLS: {server: {}}' 'additionalConfig: {clusterTLS: {server: {}}}' 'additionalConfigString: "clusterTLS: {server: {}}"'; do
    guard_refuses 'with clusterTLS' "$migrate" "$own"
    fails 'with clusterTLS' with_values ours.yaml own.yaml --set hushwire.exported=true
  done
  [[ $(stack_manifest && pod_ids) == "$before" ]] || fail 'the stack has changed'
}

default_stack_gets_hushwire() {
  remember_silences
  guide block:kubernetes-update-stack
  check_result
  until_true each sees 2
  keeps_silences
  # The pods have hushwire now, so they hand their silences over by gossip.
  guide block:kubernetes-update-stack --dry-run=server --set alertmanager.alertmanagerSpec.listenLocal=true >/dev/null
}

default_stack_loses_hushwire() {
  remember_silences
  edit values "$(guide_block block:kubernetes-keep-replicas)"
  uninstall_from_stack
  until_true each has_members 2
  until_true each has_remembered_silences
}

guard_accepts_migration() {
  install_chart
  guard_refuses 'listenLocal prevents the handover' '' 'listenLocal: true'
  sed -i 's/exec, /&--migrate=listen, /' ours.yaml
  guard_accepts >/dev/null
}

# The guard cannot tell that the Secret has other keys than the chart.
wrong_keys_hold_rollout() {
  local old
  old=$(pod_id "$POD-0")
  shorten_launcher_wait
  mkdir other
  (cd other && guide block:kubernetes-keys && guide block:kubernetes-update-secret)
  remember_silences
  guide block:kubernetes-update-stack
  until_true is_waiting "$POD-1"
  until_true has_sent_page "$POD-1" "$EPOCHSECONDS"
  is_waiting "$POD-1" || fail 'the pod has stopped waiting'
  has_not_restarted "pod/$POD-1" || fail 'a container was restarted'
  [[ $(pod_id "$POD-0") == "$old" ]] || fail 'the rollout has stopped the pod with the silences'
}

right_keys_continue_rollout() {
  guide block:kubernetes-update-secret
  check_result
  until_true each sees 2
  until_true each has_remembered_silences
}

sidecars_miss_the_wait() {
  late_sidecars
  until_true each has_remembered_silences
  each logs_once 'the overlay is up: restarting Alertmanager' || fail 'a sidecar was not late'
}

label_changes() {
  local before secret=only-in-the-tunnel
  capture_apis
  add_silence "$POD-0" $secret
  until_true each has_silence
  remember_silences
  before=$(count_plaintext)
  edit_spec 'clusterLabel: hushwire'
  roll_out
  [[ $(cluster_label) == hushwire ]] || fail 'the label has not changed'
  until_true each sees 2
  keeps_silences
  logs_once "$POD-1" 'took the state.*through the tunnel' || fail 'the log does not show the handover'
  if k logs --selector app=alertmanager --container alertmanager --tail -1 | grep 'in plaintext'; then fail 'the log claims plaintext'; fi
  [[ $(count_plaintext) == "$before" ]] || fail 'the nodes have seen gossip outside the tunnel'
  if grep $secret api?; then fail 'a silence has left the API'; fi
  # The capture would have shown it.
  k exec receiver -- wget -T 5 -qO- "http://$POD-0.alertmanager-operated:9093/api/v2/silences" >/dev/null
  until_true grep $secret api1 api2
  clear_site
}

# The values name a Secret that does not exist, and this chart has no guard.
wrong_values_hold_ordered_rollout() {
  add_site west 1
  edit values $'replicaCount: 2\nconfig: {route: {receiver: webhook, group_by: [alertname], group_wait: 0s},
    receivers: [{name: webhook, webhook_configs: [{url: "http://receiver:8080/cgi-bin/hook"}]}]}'
  h install alertmanager "$CHARTS/alertmanager" --values ordered-values.yaml
  rolled_out
  record_plain_pods
  add_shared_silence
  remember_silences
  copy_files
  shorten_launcher_wait
  sed -i 's/secret: {name: hushwire/&-typo/' hushwire-sidecar.yaml
  guide block:kubernetes-keys
  install_chart
  guide_part block:kubernetes-community-rollout ^helm
  until_true is_waiting alertmanager-1
  until_true service_has alertmanager-0
  until_true post held web
  until_true is_notified held
}

# service_has POD...: succeeds if Alertmanager's Service sends to exactly these pods.
service_has() {
  k get endpointslices --selector kubernetes.io/service-name=web --output json |
    jq --exit-status '[.items[].endpoints[] | select(.conditions.ready).targetRef.name] | sort | debug == $ARGS.positional' --args "$@"
}

deleted_pod_continues_ordered_rollout() {
  local before generation
  before=$(pod_ids)
  sed -i 's/hushwire-typo/hushwire/' hushwire-sidecar.yaml
  guide_part block:kubernetes-community-rollout ^helm
  generation=$(k get statefulset alertmanager --output 'jsonpath={.metadata.generation}')
  k wait statefulset/alertmanager --for "jsonpath={.status.observedGeneration}=$generation" --timeout "${TIMEOUT}s"
  fails 'timed out' k rollout status statefulset/alertmanager --timeout 10s
  [[ $(pod_ids) == "$before" ]] || fail 'Kubernetes has replaced a pod by itself'
  delete_pods alertmanager-1
  rolled_out
  until_true each sees 2
  each has_remembered_silences || fail 'a silence is lost'
}

# The silences are lost with the last pod that has them, but the Service must get a pod back.
lost_predecessor_ends_wait() {
  k delete secret hushwire
  delete_pods alertmanager-1
  until_true is_waiting alertmanager-1
  delete_pods alertmanager-0
  until_true service_has alertmanager-{0,1}
  clear_site
}
