# Procedures of the guides that several steps follow.
# shellcheck shell=bash disable=SC2034,SC2119,SC2120,SC2154 # the files of run.sh share their variables and functions

# Installs the stack without hushwire.
install_stack() {
  touch "$site-values.yaml"
  h install "$stack_release" "$CHARTS/kube-prometheus-stack" --values "$site-values.yaml"
  rolled_out
}

# Installs the stack with hushwire, and waits until the operator has created the StatefulSet.
install_new_stack() {
  guide block:kubernetes-namespace
  guide block:kubernetes-update-secret
  guide block:kubernetes-new-stack
  guide block:kubernetes-update-chart
  reconciled
}

# Creates the two values files, and edits them as the guides say.
copy_files() {
  if has_community_chart; then
    sed '/^extraArgs/,/cluster.label/d' config/kubernetes/alertmanager-chart.yaml >hushwire-sidecar.yaml
    : >hushwire-chart.yaml
  else
    guide block:kubernetes-copy
    sed -i "s/release: monitoring/release: $stack_release/" hushwire-chart.yaml
  fi
  set_image "$image"
}

# set_image IMAGE [FILE]
set_image() {
  sed -i "s|: &image .*|: \&image $1|" "${2:-hushwire-sidecar.yaml}"
}

shorten_launcher_wait() {
  sed -i 's/--wait=60/--wait=5/' hushwire-sidecar.yaml
}

# Prints the values of "Label the sites" for the current site.
site_values() {
  guide_block block:kubernetes-site-values | sed "s/west/$site/"
}

# Prints the cluster label of the current site.
cluster_label() {
  guide block:kubernetes-sites-label | sed 's/^ *--cluster.label=//'
}

change_to_node_ports() {
  local before
  before=$(config_hash "$POD-0")
  guide_part block:kubernetes-sites-keys "init-site $(example_site)"
  edit chart 'service: {type: NodePort}'
  deliver
  each status_has ".configuration.hash != $before" || fail 'the wait has passed on the old file'
  until_true each status_has 'all(.peers[]; .up)'
}

# init_replicas COUNT: creates the keys of one cluster by itself.
init_replicas() {
  with_edit "s/hushwire-west-0.*/$(seq --format hushwire-west-%g:51820 --separator ' ' 0 $(($1 - 1)))/" guide block:kubernetes-keys
}

# guide_with_endpoints NAME: types a block with the endpoints of east, or else with those of one cluster by itself.
guide_with_endpoints() {
  local script='s/west.example.org:3182\([0-9]\)/hushwire-west-\1:51820/g'
  [[ $site != east ]] || script='s/west/east/g; s/:3182/:3183/g'
  guide_block "$1" | sed "$script" | run
}

# Follows the guide from "Allow NET_ADMIN" to "Update the Secret".
install_chart() {
  guide block:kubernetes-namespace
  guide block:kubernetes-update-chart
  guide block:kubernetes-update-secret
}

add_sidecars() {
  install_chart
  guide block:kubernetes-update-stack
}

# deliver [ARGUMENT...]: updates the chart of the current site, and waits for its sidecars.
deliver() {
  guide block:kubernetes-update-chart "$@"
  guide block:kubernetes-wait-for-sidecars
}

# wait_fails TEXT: expects that the wait for the sidecars gives up.
wait_fails() {
  with_edit 's/sidecars.sh/& --timeout 5/' fails "$1" guide block:kubernetes-wait-for-sidecars
}

# roll_out [ARGUMENT...]: upgrades the stack, or else the community's chart, and waits for the rollout.
roll_out() {
  if has_community_chart; then
    guide block:kubernetes-community-rollout
  else
    guide block:kubernetes-update-stack "$@"
    guide block:kubernetes-rollout
  fi
}

# Like roll_out, with an operator that acts only after the reader has begun to wait.
roll_out_late() {
  touch "$work/$site.busy"
  guide block:kubernetes-update-stack
  waits_for block:kubernetes-rollout rm "$work/$site.busy"
}

# without_sidecars COMMAND...: leaves our values file out of the upgrades.
without_sidecars() {
  with_edit 's/-f hushwire-sidecar.yaml//' "$@"
}

rolled_out() {
  local names name
  has_community_chart || reconciled
  names=$(k get statefulsets --field-selector metadata.name!=neighbour --output name)
  for name in ${names:?}; do k rollout status "$name" --timeout "${TIMEOUT}s"; done
}

# On a busy machine, doctor's requests can time out.
check_cluster() {
  guide_part block:kubernetes-check 'wait '
  until_true guide_part block:kubernetes-check doctor
}

check_result() {
  guide block:kubernetes-rollout
  check_cluster
}

# Runs the guide's checks, and the chart's test. The check of the alerts must fail until Prometheus has our rules.
all_checks() {
  until_true has_series prometheus-operated 'up{job="hushwire"} == 1'
  if check_alerts prometheus-operated; then fail 'the check passes without the rules'; fi
  generated_rules "$stack_release" | jq '.groups |= map(.rules |= map(select(.record)))' >recording.yml
  k create configmap recording-rules --from-file recording.yml
  until_true has_loaded_rule hushwire:alertmanager_members
  until_true check_alerts prometheus-operated
  until_true guide block:kubernetes-check
  until_true h test hushwire --logs
}

# check_alerts PROMETHEUS: types the guide's check, which must print a line for each pod.
check_alerts() {
  with_edit "s/prometheus-operated/$1/" guide block:kubernetes-check-alerts >members &&
    (($(wc --lines <members) == $(pods | wc --lines)))
}

# has_loaded_rule NAME: reloads the stack's Prometheus.
has_loaded_rule() {
  k exec receiver -- sh -c 'wget -qO- --post-data "" http://prometheus-operated:9090/-/reload &&
    wget -qO- http://prometheus-operated:9090/api/v1/rules' | grep --count "$1"
}

# helm_test_fails TEXT
helm_test_fails() {
  if h test hushwire; then fail 'helm test passes'; fi
  k logs hushwire-test | grep --fixed-strings "$1"
}

# rotate_keys DISTRIBUTE: rotates the keys of the current site. DISTRIBUTE returns when all peers have loaded its new blocks.
rotate_keys() {
  local files
  guide block:kubernetes-rotate-keys
  "$1"
  files=$(cat ./*.toml "$site"/*)
  fails 0.private.key guide block:kubernetes-withdraw-keys
  ! is_one_of_two || at "$(other_site)" rotation_refuses_site
  [[ $(cat ./*.toml "$site"/*) == "$files" ]] || fail 'the old keys were withdrawn before the Secret had the new ones'
  guide block:kubernetes-update-secret
  guide block:kubernetes-switch-keys
  each has_own_key || fail 'the wait has passed on the old keys'
  check_cluster
  guide block:kubernetes-withdraw-keys
  guide block:kubernetes-update-secret
  "$1"
  check_cluster
}

# The reader has distributed the peers, and goes on at the wrong site.
rotation_refuses_site() {
  guide block:kubernetes-update-secret
  fails "$site/*.old" guide block:kubernetes-switch-keys
  fails "$site/*.old" guide block:kubernetes-withdraw-keys
}

# Lets the guides' silences end, of which there must be one. To save five minutes, it then expires them.
end_silences() {
  local pod ids
  until_true each has_silence_of_ours true
  guide block:kubernetes-end-silence
  until_true each our_silences_end_soon
  pod=$(pods | sed -n 1p)
  mapfile -t ids < <(our_silences "$pod" | jq --raw-output '.[].id')
  k exec "$pod" --container alertmanager -- amtool --alertmanager.url=http://127.0.0.1:9093 silence expire "${ids[@]}"
  until_true each has_silence_of_ours false
}

our_silences() {
  api "$1" api/v2/silences | jq 'map(select(.status.state == "active" and .createdBy != "test"))'
}

our_silences_end_soon() {
  our_silences "$1" | jq --exit-status 'map((.endsAt[:19] + "Z" | fromdate) - now) | debug | . != [] and all(60 < . and . <= 300)'
}

# Expects that `am` lists $silence, and that each pod has it.
lists_silence() {
  run <<<'am silence query' | grep "^$silence " || fail "am does not list $silence"
  each has_silence || fail "a member lacks $silence"
}

# has_silence_of_ours POD true|false
has_silence_of_ours() {
  our_silences "$1" | jq --exit-status "(. != []) == $2"
}

# Omits empty lines, and the empty field that the guard renders.
stack_manifest() {
  h get manifest "$stack_release" | sed -e '/^ *$/d' -e "/^  'baseImage': |$/d"
}

# running_stack [REPLICAS]: installs a stack, by default with one replica. It has a silence whose comment is the site's name, for
# an alert that fires. The next upgrade has two replicas.
running_stack() {
  edit_spec "replicas: ${1-null}"
  install_stack
  record_plain_pods
  add_silence "$POD-0" "$site"
  (($# == 0)) || until_true each has_silence
  k exec --stdin receiver -- tee -a /alertmanager/metrics <<<'muted 1'
  edit_spec 'replicas: 2'
}

uninstall_from_stack() {
  without_sidecars roll_out
  record_plain_pods
  guide block:kubernetes-uninstall
}

# guard_refuses TEXT EDIT [SPEC]: expects a refusal, for an edit of our file by sed, and for the user's own alertmanagerSpec.
guard_refuses() {
  sed "$2" hushwire-sidecar.yaml >ours.yaml
  echo "alertmanager: {alertmanagerSpec: {${3-}}}" >own.yaml
  fails "$1" with_values ours.yaml own.yaml
}

# guard_accepts [ARGUMENT...]: expects that the files of the last refusal pass now, and prints the result.
guard_accepts() {
  with_values ours.yaml own.yaml --dry-run=server "$@"
}

# with_values SIDECAR_FILE VALUES_FILE [ARGUMENT...]: upgrades the stack with other files than the site's.
with_values() {
  with_edit "s/hushwire-sidecar.yaml/$1/; s/-values.yaml/& -f $2/" guide block:kubernetes-update-stack "${@:3}"
}
