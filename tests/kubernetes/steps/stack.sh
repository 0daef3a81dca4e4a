# Rollouts of a stack without a Prometheus, in the namespace spare.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

new_stack() {
  edit values 'prometheus: {enabled: false}'
  edit_spec 'replicas: 2'
  copy_files
  guide block:kubernetes-keys
  install_new_stack
  check_result
  until_true each sees 2
  until_true is_healthy
}

# doctor has no warning, and ends with the guide's summary, here for one site.
is_healthy() {
  local output
  output=$(guide_part block:kubernetes-check doctor) && echo "$output" &&
    [[ $output == *"$(guide_block block:kubernetes-summary | sed 's/4 of 4/2 of 2/')" && $output != *' ! '* ]]
}

# The image sets no PATH, but containerd adds one.
launcher_without_path() {
  local command
  read -r -a command <<<"$(k get pod "$POD-0" --output 'jsonpath={.spec.containers[0].command[*]}')"
  k exec "$POD-0" --container alertmanager -- env -u PATH "${command[@]}" --version | grep '^alertmanager, version'
}

# As on a busy node. Alertmanager's image has a shell, and the launcher is the same binary as the sidecar.
late_sidecars() {
  local before sidecar='alertmanager.alertmanagerSpec.containers[1]'
  before=$(pod_ids)
  add_shared_silence
  roll_out --set "$sidecar.image=prom/alertmanager" \
    --set-json "$sidecar.command=[\"sh\", \"-c\", \"sleep 20; exec /opt/hushwire/hushwire up --sidecar\"]" \
    --set "$sidecar.startupProbe.exec.command[0]=/opt/hushwire/hushwire" \
    --set-json "$sidecar.volumeMounts[4]={\"name\": \"hushwire-launcher\", \"mountPath\": \"/opt/hushwire\"}"
  if pod_ids | grep --fixed-strings "${before/ /$'\n'}"; then fail 'a pod was not replaced'; fi
  until_true each sees 2
  until_true each has_silence
}

pod_without_key() {
  k delete secret hushwire
  delete_pods --selector app=alertmanager
  until_true k wait "pod/$POD"-{0,1} --for condition=Ready
  run_alone
  clear_site
}

# The certificate is not for 127.0.0.1. The pods have no volume, so only the import keeps the silence. The image has no tar.
api_with_tls() {
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=alertmanager-operated -keyout tls.key -out tls.crt
  k create secret generic web --from-file tls.key --from-file tls.crt \
    --from-literal 'config.yml=tls_server_config: {cert_file: tls.crt, key_file: tls.key}'
  edit values 'prometheus: {enabled: false}'
  edit_spec 'image: {tag: vendor}, web: {tlsConfig: {keySecret: {name: web, key: tls.key}}}'
  install_stack
  fails 'amtool: error' guide block:kubernetes-export
  guide block:kubernetes-amtool-tls
  with_tls block:kubernetes-silence
  with_tls block:kubernetes-export
  edit_spec 'replicas: 2'
  guide block:kubernetes-keys
  copy_files
  install_chart
  fails 'web.tlsConfig prevents the handover' guide block:kubernetes-update-stack
  guide block:kubernetes-update-stack --set hushwire.exported=true
  check_result
  until_true each logs_once 'no silences are exchanged.*requires TLS'
  guide block:kubernetes-amtool-tls
  with_tls block:kubernetes-import
  with_tls block:kubernetes-export
  jq --exit-status 'map(.createdBy) == ["hushwire"]' silences.json || fail 'the silence is lost'
  clear_site
}

# with_tls NAME: types a block, with the changes to amtool's options that the page demands.
with_tls() {
  with_edit 's#--alertmanager.url=http:#--http.config.file=/etc/alertmanager/config_out/amtool.yml --alertmanager.url=https:#' guide "$1"
}

persistent_volumes() {
  [[ $MODE != own ]] || create_volumes 3 3
  edit values 'prometheus: {enabled: false}'
  edit_spec "replicas: 3, $STORAGE"
  install_stack
  add_shared_silence
  init_replicas 3
  copy_files
  # With a volume, the guard accepts a protected API.
  guide block:kubernetes-update-stack --dry-run=server --set hushwire.skipLookup=true,alertmanager.alertmanagerSpec.listenLocal=true >/dev/null
  add_sidecars
  check_result
  until_true each sees 3
  until_true each has_silence
}

replica_with_claim_is_removed() {
  edit_spec 'replicas: 2'
  roll_out
  guide_with_endpoints block:kubernetes-remove-replica-keys
  guide block:kubernetes-update-secret
  deliver
  check_cluster
  until_true each sees 2
  lists_silence
  has_claims 0 1 2 || fail 'a claim is missing before the last step'
  guide block:kubernetes-delete-claim
  has_claims 0 1 || fail "the block has not deleted exactly the replica's claim"
}

# has_claims ORDINAL...: succeeds if these replicas have a claim, and no other does.
has_claims() {
  k get pvc --output json | jq --exit-status '[.items[] | select(.metadata.deletionTimestamp | not).metadata.name | split("-")[-1]] |
    debug == $ARGS.positional' --args "$@"
}

uninstall_with_volumes() {
  [[ $MODE != own ]] || drain_needs_its_option
  without_sidecars roll_out
  guide block:kubernetes-uninstall
  until_true each has_silence
  clear_site
}

# A dry run, because other sites share the node.
drain_needs_its_option() {
  local drain=(k drain node3 --ignore-daemonsets --pod-selector drained --dry-run=server)
  k label pod "$POD-0" drained=yes
  fails 'local storage' "${drain[@]}"
  "${drain[@]}" --delete-emptydir-data | grep "evicting pod $site/$POD-0"
}
