# Procedures of the guides that several steps follow.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# Installs the stack without hushwire.
install_stack() {
  touch "$site-values.yaml"
  h install "$stack_release" "$CHARTS/kube-prometheus-stack" --values "$site-values.yaml"
  rolled_out
  until_true look_up_names
}

# Installs the stack with hushwire. Until then, the reader does not know the StatefulSet's name.
install_new_stack() {
  write_names "$stack_release" ''
  guide block:kubernetes-new-stack
  until_true look_up_names
}

# Copies the two files, and edits them as the guides say.
copy_files() {
  guide block:kubernetes-namespace
  if has_community_chart; then
    guide block:kubernetes-community-copy
    sed -i '/^extraArgs/,/cluster.label/d' "$site-sidecar.yaml"
  else
    guide block:kubernetes-copy
    sed -i "s/west/$site/" "$site-chart.yaml"
    grep --fixed-strings "{release: $stack_release}" "$site-chart.yaml" || fail "the chart's values lack the release"
  fi
  set_image "$image"
}

# set_image IMAGE [FILE]
set_image() {
  sed -i "s|: &image .*|: \&image $1|" "${2:-$site-sidecar.yaml}"
}

shorten_launcher_wait() {
  sed -i 's/--wait=60/--wait=5/' "$site-sidecar.yaml"
}

# Prints the values of "Label the site" for the current site.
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
  repeat_init_site
  edit chart 'service: {type: NodePort}'
  guide block:kubernetes-update-chart "$(port_option)"
  until_true each status_has ".configuration.hash != $before and all(.peers[]; .up)"
}

# Creates the keys of one cluster by itself and their Secret, and installs the chart.
install_chart() {
  guide block:kubernetes-keys
  guide_part block:kubernetes-install 'secret|install hushwire'
}

# roll_out [ARGUMENT...]: updates the stack, and waits for the operator and for the pods that Kubernetes replaces.
roll_out() {
  guide block:kubernetes-update-stack "$@"
  reconciled
  guide_part block:kubernetes-rollout 'rollout status'
}

rolled_out() {
  local names name
  has_community_chart || reconciled
  names=$(k get statefulsets --field-selector metadata.name!=neighbour --output name)
  for name in ${names:?}; do k rollout status "$name" --timeout "${TIMEOUT}s"; done
}

wait_for_cluster() {
  guide block:kubernetes-rollout
  guide_part block:kubernetes-check 'wait '
}

# On a busy machine, doctor's requests can time out.
check_result() {
  wait_for_cluster
  until_true guide_part block:kubernetes-check doctor
}

checks() {
  guide block:kubernetes-check && guide block:kubernetes-targets && guide block:kubernetes-test
}

# helm_test_fails TEXT
helm_test_fails() {
  if h test hushwire; then fail 'helm test passes'; fi
  k logs hushwire-test | grep --fixed-strings "$1"
}

# wait_for_peer NAME
wait_for_peer() {
  guide_block block:kubernetes-wait-for-peers | sed "s/NEW_PEER/$1/" | run
}

# Repeats the guide's init-site with node ports for the current site.
repeat_init_site() {
  pick block:kubernetes-sites-keys "init-site $(example_site)" | run
}

# guide_with_endpoints NAME: types a block with the name, the address and the node ports of the current site.
guide_with_endpoints() {
  local arguments
  arguments=$(pick block:kubernetes-sites-keys "init-site $(example_site)" | sed 's/.*--address //; s/ >.*//')
  guide_block "$1" | sed "s/west/$(example_site)/g; s/ADDRESS ENDPOINTS/$arguments/" | run
}

# Prints the site of the guides that the current one follows.
example_site() {
  if [[ $site == east ]]; then echo east; else echo west; fi
}

# wait_of NAME: types only the wait of a rollout, without the pause for Prometheus.
wait_of() {
  guide_block "$1" | sed '/^helm/,/&&$/d; s/--alert-resend/& 1/' | run
}

# rotate_keys DISTRIBUTE: rotates the keys of the current site. DISTRIBUTE returns when all peers have loaded its new blocks.
rotate_keys() {
  local files
  guide_with_endpoints block:kubernetes-rotate-keys
  "$1"
  files=$(cat "$site.toml" "$site"/*)
  fails 0.private.key guide_with_endpoints block:kubernetes-withdraw-keys
  [[ $(cat "$site.toml" "$site"/*) == "$files" ]] || fail 'the old keys were withdrawn before the Secret had the new ones'
  guide block:kubernetes-update-secret
  until_true each has_own_key
  guide block:kubernetes-rotation-check
  guide_with_endpoints block:kubernetes-withdraw-keys
  "$1"
  guide block:kubernetes-update-secret
  guide block:kubernetes-rotation-check
}

# Ends the silences that the guides have started, of which there must be one.
end_silences() {
  until_true each has_silence_of_ours true
  guide block:kubernetes-silence-expire
  until_true each has_silence_of_ours false
}

# lists_silence COUNT: expects that the guide's block shows $silence for this many members.
lists_silence() {
  guide block:kubernetes-list-silences >listed
  [[ $(grep --count "^$silence " listed) == "$1" ]] || fail "not $1 members list $silence: $(<listed)"
}

# has_silence_of_ours POD true|false
has_silence_of_ours() {
  api "$1" api/v2/silences | jq --exit-status "any(.status.state == \"active\" and .createdBy != \"test\") == $2"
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
  guide block:kubernetes-remove-sidecars
  record_plain_pods
  guide block:kubernetes-uninstall
}

# guard_refuses TEXT EDIT [SPEC]: expects a refusal, for an edit of our file by sed, and for the user's own alertmanagerSpec.
guard_refuses() {
  sed "$2" "$site-sidecar.yaml" >ours.yaml
  echo "alertmanager: {alertmanagerSpec: {${3-}}}" >own.yaml
  fails "$1" with_values ours.yaml own.yaml
}

# guard_accepts [ARGUMENT...]: expects that the files of the last refusal pass now, and prints the result.
guard_accepts() {
  with_values ours.yaml own.yaml --dry-run=server "$@"
}

# with_values SIDECAR_FILE VALUES_FILE [ARGUMENT...]: updates the stack with other files than the site's.
with_values() {
  local commands
  commands=$(guide_block block:kubernetes-update-stack | sed "s/hushwire-sidecar.yaml/$1/; s/my-values.yaml/& -f $2/")
  run <<<"$commands ${*:3}"
}
