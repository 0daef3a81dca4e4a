# Two replicas without a volume get hushwire and lose it again, with no export, in the namespace pair.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

start_pair() {
  add_site west 2
  edit values 'live: true'
  running_stack 2
  k exec --stdin receiver -- tee -a /alertmanager/metrics <<<'ticking 1'
  until_true is_paged_since 0
  guide block:kubernetes-keys
  copy_files
}

# The operator would delete the StatefulSet. The reader goes on after the first refusal.
admission_policy() {
  local before
  before=$(stack_manifest && pod_ids)
  forbid '!has(object.spec.template.spec.volumes) || object.spec.template.spec.volumes.all(v, !has(v.hostPath))'
  until_true is_forbidden '{name: a, hostPath: {path: /}}'
  fails hushwire-admission-check guide block:kubernetes-update-chart
  grep "hushwire-admission-check.*ValidatingAdmissionPolicy 'pair'" said || fail "no policy is named in: $(<said)"
  guide block:kubernetes-update-secret
  fails 'ConfigMap pair/hushwire is missing' guide block:kubernetes-update-stack
  [[ $(stack_manifest && pod_ids) == "$before" ]] || fail 'the stack has changed'

  # This policy refuses only the hook.
  forbid '"app" in object.spec.template.metadata.labels'
  until_true is_forbidden '{name: a, emptyDir: {}}'
  fails hushwire-admission-check guide block:kubernetes-update-chart
  with_edit 's/--set-file sidecar=[^ ]*//' guide block:kubernetes-update-chart
  k delete {validatingadmissionpolicybinding,validatingadmissionpolicy}/pair
  until_true guide block:kubernetes-update-chart
  fails NotFound k get statefulset hushwire-admission-check
}

# forbid EXPRESSION: lets an admission policy refuse the site's StatefulSets, unless this holds.
forbid() {
  k apply --filename - <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: $site}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [statefulsets]}]
  validations: [{expression: '$1'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: $site}
spec:
  policyName: $site
  validationActions: [Deny]
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: $site}}}
END
}

# is_forbidden VOLUME: succeeds once the policy refuses a StatefulSet with this volume.
is_forbidden() {
  { k create --dry-run=server --filename - 2>&1 || true; } <<END | grep ValidatingAdmissionPolicy
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: probe}
spec:
  selector: {matchLabels: {a: b}}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}], volumes: [$1]}}
END
}

pair_gets_hushwire() {
  remember_silences
  guide block:kubernetes-update-stack
  check_result
  ended=$EPOCHSECONDS
  keeps_silences
  count_pages
}

# no_plaintext judges the packets of this step too.
pair_restarts() {
  local number followers=()
  remember_silences
  for number in 0 1; do
    k logs --follow --tail 1 "$POD-$number" --container alertmanager >"stopped$number.log" &
    followers+=("$!")
    until_true test -s "stopped$number.log"
  done
  edit_spec 'podMetadata: {annotations: {restarted: once}}'
  roll_out
  wait "${followers[@]}"
  until_true each has_remembered_silences
  k logs --selector app=alertmanager --container alertmanager --tail -1 >started.log
  grep 'joins the overlay' started.log
  if grep 'which has no hushwire' started.log stopped?.log; then fail 'a pod with hushwire was taken for a plain one'; fi
  until_true is_paged_since "$EPOCHSECONDS"
}

# This is also the upgrade of a user who forgets our values file.
pair_loses_hushwire() {
  add_shared_silence
  remember_silences
  uninstall_from_stack
  ended=$EPOCHSECONDS
  keeps_silences
  count_pages
  clear_site
}

# One plain replica with an open gossip port becomes two with hushwire, and then two without. The plain pods that gossip with
# each other have no silence by then, so no packet on a node may have one.
api_with_password() {
  local secret=behind-a-password
  # shellcheck disable=SC2016 # a bcrypt hash of "password"
  k create secret generic web --from-literal 'config.yml=basic_auth_users: {a: "$2b$04$J/W6dEYtzi/OBbZxiu79h.vVxoZdXieTrm3AC9huKaa8l/HmI39Be"}'
  edit values $'prometheus: {enabled: false}\npassword: true'
  edit_spec 'forceEnableClusterMode: true'
  install_stack
  record_plain_pods
  capture_apis

  user=a:password@ add_silence "$POD-0" $secret
  with_password block:kubernetes-export
  edit_spec 'replicas: 2'
  add_sidecars
  with_password block:kubernetes-import-early
  guide block:kubernetes-rollout
  until_true each logs_once 'no silences are exchanged.*requires a password'
  k get pods --selector app=alertmanager --output 'jsonpath={range .items[*]}{.status.podIP}{"\n"}{end}' >pair.addresses
  with_password block:kubernetes-export
  jq --exit-status --arg secret $secret 'map(.comment) == [$secret]' silences.json || fail 'not only the imported silence is there'
  uninstall_from_stack

  if grep --word-regexp --fixed-strings --file pair.addresses "$work"/plaintext?; then fail 'a pod with hushwire has used port 9094'; fi
  if grep $secret api?; then fail 'a silence has left the API'; fi
  # The capture would have shown it.
  user=a:password@ add_silence "$POD-0" $secret
  k exec receiver -- wget -T 5 -qO- "http://a:password@$POD-0.alertmanager-operated:9093/api/v2/silences" | jq --exit-status 'length == 1'
  until_true grep $secret api1 api2
  clear_site
}

with_password() {
  with_edit 's#http://#&a:password@#' guide "$1"
}

# logs_once POD PATTERN
logs_once() {
  [[ $(k logs "$1" --container alertmanager | grep --count "$2") == 1 ]]
}
