# Slips that would lose a site, a page or a key. Each is refused, and changes nothing.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# At west, with two sites running.
lockouts() {
  local before
  before=$(deployed)
  peer_names=west fails 'would lock east out, because peers lacks east-0' guide block:kubernetes-update-chart
  peer_names=west guide block:kubernetes-update-chart --set replace=east --dry-run=server >/dev/null

  # The reader lacks the keys of east, and then also its file, so init-site creates new keys.
  mkdir lost
  mv east lost
  at east fails 'error reading east' guide block:kubernetes-update-secret
  fails 'the directory east is missing' guide_part block:kubernetes-sites-keys 'init-site east'
  mv east.toml lost
  guide_part block:kubernetes-sites-keys 'init-site east'
  fails 'would lock east out, because east-0 has none of its running keys' guide block:kubernetes-update-chart
  fails 'would lock east out' guide block:kubernetes-update-chart --set replace=west
  guide block:kubernetes-update-chart --set replace=east --dry-run=server >/dev/null
  rm -r east
  mv lost/* .

  with_edit 's/--kube-context .SITE/--kube-context east/' fails 'this cluster is the site east, not west' guide block:kubernetes-update-chart
  with_edit 's/ west.example.org:3182[12]//g' fails 'west/1.private.key has no endpoint' guide block:kubernetes-add-replica-keys
  [[ $(deployed) == "$before" ]] || fail 'a refusal has changed something'
}

# Prints the revisions of both sites' releases, their keys, and their files.
deployed() {
  local site
  for site in west east; do
    h list --output json | jq --compact-output 'map([.name, .revision])'
    k get secret/hushwire configmap/hushwire --output 'jsonpath={.items[*].data}'
  done
  cat west.toml east.toml
}

site_label() {
  local before route='alertmanager: {config: {route: '
  before=$(deployed)
  label_refused 'Prometheus has no external label of its own' 'prometheus: {prometheusSpec: {externalLabels: null}}'
  label_refused 'Prometheus has no external label of its own' 'prometheus: {prometheusSpec: {externalLabels: {site: east}}}'
  label_refused 'group_by [namespace] lacks the site label' "$route{group_by: [namespace]}}}"
  label_refused 'group_by [] lacks the site label' "$route{group_by: null}}}"
  label_refused 'group_by [job] lacks the site label' "$route{routes: [{receiver: webhook}, {routes: [{group_by: [job]}]}]}}}"
  with_values hushwire-sidecar.yaml own.yaml --dry-run=server --set hushwire.sameTargets=true >/dev/null
  echo "{$route{group_by: [cluster], routes: [{group_by: ['...']}]}}}, prometheus: {prometheusSpec: {externalLabels: {cluster: a}}}}" >own.yaml
  with_values hushwire-sidecar.yaml own.yaml --dry-run=server >/dev/null
  [[ $(deployed) == "$before" ]] || fail 'a refusal has changed something'
}

# label_refused TEXT VALUES
label_refused() {
  echo "$2" >own.yaml
  fails "$1" with_values hushwire-sidecar.yaml own.yaml
}

# Before the chart is installed, beside a running stack. The test clusters enforce no policy.
blocking_policies() {
  local ours='podSelector: {matchLabels: {app: alertmanager}}' tunnel='ports: [{protocol: UDP, port: 51820}]'
  # This is like the policy of kube-prometheus.
  local closed="$ours, ingress: [{ports: [{port: 9093}]}, {from: [{$ours}], ports: [{port: 9094}, {protocol: UDP, port: 9094}]}]"
  policy_refused ingress "$closed"
  policy_refused ingress 'podSelector: {}'
  policy_refused ingress 'podSelector: {matchExpressions: [{key: app, operator: NotIn, values: [web]}]}'
  policy_refused ingress "$ours, ingress: [{from: [{podSelector: {matchLabels: {app: prometheus}}}]}]"
  policy_refused ingress "$closed" "podSelector: {matchLabels: {app: web}}, ingress: [{$tunnel}]"
  policy_refused egress "$ours, policyTypes: [Egress], egress: [{ports: [{protocol: UDP, port: 53}]}]"
  try_install --set networkPolicy.skipLookup=true

  policy_accepted 'podSelector: {matchLabels: {app: web}}'
  policy_accepted 'podSelector: {}, ingress: [{from: [{podSelector: {}}]}]'
  policy_accepted "$closed" "$ours, ingress: [{ports: [{protocol: UDP, port: 50000, endPort: 60000}]}]"
  policy_accepted "$closed" "$ours, ingress: $(admitted | sed 's/3182[01]/51820/g')"
  apply_policies "$closed"
  guide_block block:kubernetes-own-policy >own-policy.yaml
  try_install --values own-policy.yaml

  # These allow the tunnel, but not the handover. The old pods lack our label, and so our policy.
  apply_policies "$ours, ingress: [{$tunnel}, {ports: [{port: 9093}]}]"
  fails 'ingress on port 9094 between' try_install --values own-policy.yaml
  apply_policies "$ours, policyTypes: [Egress], egress: [{to: [{podSelector: {matchLabels: {hushwire: member}}}]}]"
  fails 'egress on port 9094 between' try_install
  try_install --set networkPolicy.skipLookup=true
  k delete networkpolicies --all
}

# policy_refused DIRECTION SPEC...
policy_refused() {
  apply_policies "${@:2}"
  fails "no policy allows $1 on port 51820" guide block:kubernetes-update-chart
  fails 'not found' h status hushwire
}

policy_accepted() {
  apply_policies "$@"
  try_install
}

try_install() {
  guide block:kubernetes-update-chart --dry-run=server "$@" >/dev/null
}

# Prints the rules that the guide adds to the stack's own policy.
admitted() {
  guide_block block:kubernetes-admit | values_to_json | jq --compact-output .alertmanager.networkPolicy.additionalIngress
}

# apply_policies SPEC...: replaces the policies of the site.
apply_policies() {
  local spec
  k delete networkpolicies --all
  for spec; do
    k create --filename - <<<"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {generateName: own-}, spec: {$spec}}"
  done
}

keys_stay_out_of_git() {
  local clone
  clone=$(mktemp -d "$PWD/clone.XXXXXX")
  cp -r west west.toml "$clone"
  git -C "$clone" init --quiet
  [[ $(git -C "$clone" status --porcelain --untracked-files=all) == '?? west.toml' ]] || fail 'git sees the keys'
  echo 'secretGenerator: [{name: hushwire, files: [west/0.private.key, west/1.private.key]}]' >"$clone/kustomization.yaml"
  kubectl kustomize "$clone" | to_json | jq --exit-status --rawfile key west/1.private.key '.data["1.private.key"] | gsub("\n"; "") | @base64d == $key'
}
