# The sites of the test: each is a namespace with its name, and $site is the current one.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

prepare() {
  local context
  passed=0 current=prepare started=() watches=() cut_at='' shell=$BASHPID
  work=$(mktemp -d)
  exec 3>&1
  trap 'exit 1' USR1
  trap 'finish $? >&3 2>&3' EXIT
  cd "$work" || exit
  cp -rL "$ROOT/config" .
  touch log
  # Helm keeps nothing in the user's home.
  export HELM_CACHE_HOME=$work/helm HELM_CONFIG_HOME=$work/helm HELM_DATA_HOME=$work/helm
  # The user's image, and the variable of earlier guides. Another tag shows that it replaces the image of the values.
  export image=hushwire:$VERSION
  [[ $MODE != own ]] || image=hushwire:latest
  for site in west east solo live spare; do
    if [[ $MODE == own ]]; then
      [[ $site == east || $site == spare ]] && context=east || context=west
      kubectl config view --minify --flatten --context "$context" >"$site.kubeconfig"
    else
      kubectl config view --minify --flatten >"$site.kubeconfig"
      node_address=$(k get nodes --output 'jsonpath={.items[0].status.addresses[0].address}')
    fi
    # This fails for an existing namespace, which the test must not delete.
    k create namespace "$site" >/dev/null
    created+=("$site")
  done
  # The other cluster gets the CRDs from its first stack.
  at west define_resources
  for site in west solo live; do until_true k apply --filename "$ROOT/tests/kubernetes/neighbours.yaml"; done
  # A pod needs the namespace's service account, which is created a moment later.
  for site in west east live; do until_true k apply --filename "$ROOT/tests/kubernetes/receiver.yaml"; done
  for site in west east live spare; do
    watch alertmanagers '{.metadata.name} {.metadata.uid} {.metadata.generation} {.spec.statefulSet}' > >(reconcile >>operator.log 2>&1)
  done
  at live allow_plaintext
  at spare allow_plaintext
  [[ $MODE == own ]] || return 0
  for node in 1 2 3; do
    on-node "$node" ctr --namespace k8s.io images tag docker.io/{prom/alertmanager:latest,library/busybox:1.37} >/dev/null
    on-node "$node" tcpdump -Z root -lni any 'port 9094 or net 172.29.94.0/24' >"plaintext$node" 2>"tcpdump$node" &
    until_true grep --quiet listening "tcpdump$node"
  done
}

k() {
  kubectl --kubeconfig "$work/$site.kubeconfig" --namespace "$site" "$@"
}

# at SITE COMMAND...
at() {
  local site=$1
  "${@:2}"
}

# watch KIND JSONPATH: prints a line for each change of an object, in the background, as soon as the kind exists.
watch() {
  {
    until k get "$1" &>/dev/null; do sleep 1; done
    exec kubectl --kubeconfig "$work/$site.kubeconfig" --namespace "$site" get "$1" --watch --output "jsonpath=$2{'\n'}"
  } &
  watches+=("$!")
}

# Removes Alertmanager, hushwire and the user's values from the current site.
clear_site() {
  local name
  for name in $(run <<<'helm -n alerting list --short'); do run <<<"helm -n alerting uninstall $name"; done
  k delete statefulsets,secrets --field-selector metadata.name!=neighbour
  rm -f "$site-values.yaml"
  k delete configmap/{hushwire,alertmanager} service/alertmanager --ignore-not-found
  k wait pods --selector app=alertmanager --for delete --timeout "${TIMEOUT}s"
}
