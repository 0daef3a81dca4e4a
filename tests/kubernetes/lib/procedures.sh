# Procedures of the guides that several steps follow.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# Installs the stack without hushwire.
install_stack() {
  touch "$site-values.yaml"
  run <<<'helm -n alerting install monitoring prometheus-community/kube-prometheus-stack -f my-values.yaml'
  rolled_out
}

# Copies the two files, and edits them as the guides say.
copy_files() {
  guide block:kubernetes-namespace
  if [[ $site == solo ]]; then
    guide block:kubernetes-community-copy
    sed -i '/^extraArgs/,/cluster.label/d' solo-sidecar.yaml
  else
    guide block:kubernetes-copy
    sed -i "s/west/$site/" "$site-chart.yaml"
  fi
  sed -i "s|&image .*|\&image $image|" "$site-sidecar.yaml"
}

edit_for_two_sites() {
  edit values "$(<config/kubernetes/site-label.yaml)"$'\n'"site: $site"
  edit chart 'service: {type: NodePort}'
}

# roll_out [ARGUMENT...]: updates the stack, and waits for the operator and for the pods that Kubernetes replaces.
roll_out() {
  guide block:kubernetes-update-stack "$@"
  reconciled
  grep --quiet OnDelete "$site-values.yaml" || guide_part block:kubernetes-check 'rollout status'
}

rolled_out() {
  local names name
  [[ $site == solo ]] || reconciled
  names=$(k get statefulsets --field-selector metadata.name!=neighbour --output name)
  for name in ${names:?}; do k rollout status "$name" --timeout "${TIMEOUT}s"; done
}

# On a busy machine, doctor's requests can time out.
check_result() {
  guide_part block:kubernetes-check 'until|rollout|wait '
  until_true guide_part block:kubernetes-check doctor
}

checks() {
  guide block:kubernetes-check && guide block:kubernetes-targets && guide block:kubernetes-test
}

# helm_test_fails TEXT
helm_test_fails() {
  if run <<<'helm -n alerting test hushwire'; then fail 'helm test passes'; fi
  k logs hushwire-test | grep --fixed-strings "$1"
}

update_peers() {
  at west guide block:kubernetes-update-chart-of-sites
  at east guide block:kubernetes-update-chart-of-sites
}

# init_west EDIT: repeats the guide's init-site for west, edited by a command of sed.
init_west() {
  pick block:kubernetes-sites-keys 'init-site west' | sed "$1" | run
}

# wait_of NAME [EDIT]: types only the wait of a rollout, edited by a command of sed, and without the pause for Prometheus.
wait_of() {
  guide_block "$1" | sed '/^helm/,/&&$/d; s/--alert-resend/& 1/' | sed "${2-}" | run
}

# expire_silence ID
expire_silence() {
  guide_block block:kubernetes-silence-expire | sed "s/SILENCE_ID/$1/" | run
}

# Omits empty lines, and the empty field that the guard renders. Files before 0.9 leave the port's protocol to the API server.
stack_manifest() {
  run <<<'helm -n alerting get manifest monitoring' | sed -e '/^ *$/d' -e "/^  'baseImage': |$/d" -e 's/,"protocol":"TCP"//'
}
