# The sites of the test: each is a namespace with its name, and $site is the current one.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

prepare() {
  local has_data
  passed=0 current=prepare watches=() cut_at='' shell=$BASHPID
  work=$(mktemp -d)
  exec 3>&1
  trap 'exit 1' USR1
  trap 'finish $? >&3 2>&3' EXIT
  cd "$work" || exit
  cp -rL "$ROOT/config" .
  touch log
  plain_addresses=$work/plain.addresses
  # Helm keeps nothing in the user's home.
  export HELM_CACHE_HOME=$work/helm HELM_CONFIG_HOME=$work/helm HELM_DATA_HOME=$work/helm
  # The user's image. Another tag shows that it replaces the image of the values.
  export image=hushwire:$VERSION
  [[ $MODE != own ]] || image=hushwire:latest
  for site in west solo live; do create_site west; done
  for site in east spare; do create_site east; done
  # The other cluster gets the CRDs from its first stack.
  at west define_resources
  for site in west solo live; do until_true k apply --filename "$ROOT/tests/kubernetes/neighbours.yaml"; done
  for site in west east live; do start_receiver; done
  for site in west east live spare; do start_operator; done
  at live allow_plaintext
  at spare allow_plaintext
  [[ $MODE == own ]] || return 0
  # The launcher tries the gossip port of a pod whose API does not answer yet. A refused connection carries no data.
  has_data='ip[2:2] - ((ip[0] & 0xf) << 2) - ((tcp[12] & 0xf0) >> 2) != 0'
  for node in 1 2 3; do
    on-node "$node" ctr --namespace k8s.io images tag docker.io/{prom/alertmanager:latest,library/busybox:1.37} >/dev/null
    on-node "$node" tcpdump -Z root -lni any "udp port 9094 or (tcp port 9094 and $has_data) or net 172.29.94.0/24" >"plaintext$node" 2>"tcpdump$node" &
    until_true grep --quiet listening "tcpdump$node"
  done
}

# create_site CLUSTER: creates the namespace of the current site, and a kubeconfig whose context has its name.
create_site() {
  local context=$1
  [[ $MODE == own ]] || context=$(kubectl config current-context)
  kubectl config view --minify --flatten --context "$context" --output json |
    jq --arg site "$site" '(.contexts[0].name, ."current-context") = $site' >"$work/$site.kubeconfig"
  [[ $MODE == own ]] || node_address=$(k get nodes --output 'jsonpath={.items[0].status.addresses[0].address}')
  # This fails for an existing namespace, which the test must not delete.
  k create namespace "$site" >/dev/null
  created+=("$site")
  name_cluster >/dev/null
}

# add_site CLUSTER NODE: creates the current site with a receiver, an operator, and a host name that leads to a node.
add_site() {
  create_site "$1"
  start_receiver
  start_operator
  add_host "$site" "$2"
  until_true k get alertmanagers,podmonitors,prometheusrules
}

# add_host NAME NUMBER: lets a host name of the guides resolve to 192.0.2.NUMBER.
add_host() {
  echo "192.0.2.$2 $1.example.org" | for_site >>"$KUBE_WORK/hosts"
}

has_community_chart() {
  [[ $site == solo || $site == lone || $site == ordered ]]
}

k() {
  kubectl --kubeconfig "$work/$site.kubeconfig" --namespace "$site" "$@"
}

h() {
  helm --kubeconfig "$work/$site.kubeconfig" --namespace "$site" "$@"
}

# at SITE COMMAND...
at() {
  local site=$1
  "${@:2}"
}

# apart SITE COMMAND...: like `at`, but in a directory of that site's own, because west and east share the main one.
apart() {
  local site=$1 previous=$PWD
  mkdir -p "$work/clone-of-$site"
  cd "$work/clone-of-$site" || exit
  ln -sf "$work"/{config,log} .
  "${@:2}"
  cd "$previous" || exit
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
  for name in $(h list --short); do h uninstall "$name"; done
  k delete statefulsets,secrets --field-selector metadata.name!=neighbour
  rm -f "$site-values.yaml"
  k delete configmap/{hushwire,alertmanager} service/alertmanager --ignore-not-found
  k wait pods --selector app=alertmanager --for delete --timeout "${TIMEOUT}s"
}
