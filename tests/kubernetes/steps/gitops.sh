# The guide for Argo CD and Flux, in the namespace spare.
#
# Neither tool runs. sync_argocd and sync_flux read the shipped files, and call Helm as those tools do.
# shellcheck shell=bash disable=SC2154 # run.sh sets the variables

readonly REPOSITORY=../gitops

# two_commits argocd|flux: adds hushwire to a running stack.
two_commits() {
  local examples=config/kubernetes/gitops/$1 check
  rm -rf $REPOSITORY
  mkdir -p $REPOSITORY/apps
  echo 'alertmanager: {alertmanagerSpec: {replicas: 2}}' >$REPOSITORY/spare-values.yaml
  sed /hushwire-sidecar/d "$examples/monitoring.yaml" >$REPOSITORY/apps/monitoring.yaml
  "sync_$1" monitoring
  rolled_out

  guide block:kubernetes-gitops-copy
  sed -i s/west/spare/ $REPOSITORY/hushwire/spare-chart.yaml
  sed -i "s|&image .*|\&image $image|" $REPOSITORY/hushwire/spare-sidecar.yaml
  "first_commit_$1"
  if grep --recursive --fixed-strings -e "$(<spare/0.private.key)" -e "$(base64 spare/0.private.key)" $REPOSITORY; then
    fail 'the repository has a private key'
  fi
  fails 'not found' guide block:kubernetes-gitops-ready
  "sync_$1" hushwire
  guide block:kubernetes-gitops-ready
  k get podmonitors,prometheusrules --selector "release=$(k get alertmanagers --output 'jsonpath={..labels.release}')" \
    --output json | jq --exit-status '.items | length == 2'

  guide block:kubernetes-namespace
  # The user types the check before the tool has seen the commit.
  cp "$examples/monitoring.yaml" $REPOSITORY/apps
  guide_part block:kubernetes-check 'until|rollout|wait ' &
  check=$!
  "sync_$1" monitoring
  wait "$check"
  each sees 2 || fail 'the check has passed on the old pods'
}

# The pods come first, because Argo CD renders without the guard's lookups.
rebuilt_with_argocd() {
  k delete --filename monitoring.rendered --filename hushwire.rendered
  clear_site
  sync_argocd monitoring
  until_true k wait "pod/$POD"-{0,1} --for jsonpath=.status.phase=Running
  sync_argocd hushwire
  check_result

  sed -i /hushwire-sidecar/d $REPOSITORY/apps/monitoring.yaml
  still_waits block:kubernetes-gitops-removed
  sync_argocd monitoring
  guide block:kubernetes-gitops-removed
  guide block:kubernetes-gitops-left | grep --count hushwire | grep --line-regexp 3
  delete_application hushwire
  if guide block:kubernetes-gitops-left | grep .; then fail 'the Application has left objects behind'; fi
  k delete --filename monitoring.rendered
  clear_site
}

# delete_application NAME: Argo CD deletes its objects only if it has the finalizer.
delete_application() {
  if to_json <"$REPOSITORY/apps/$1.yaml" | jq --exit-status '.metadata.finalizers | index("resources-finalizer.argocd.argoproj.io")'; then
    k delete --filename "$1.rendered"
  fi
}

# The stack comes first, because the chart needs its CRDs.
rebuilt_with_flux() {
  clear_site
  sync_flux monitoring
  sync_flux hushwire
  check_result
  clear_site
}

first_commit_argocd() {
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=sealed-secrets -keyout sealing.key -out sealing.crt
  SEALED_SECRETS_CERT=sealing.crt guide block:kubernetes-gitops-kubeseal
  guide block:kubernetes-gitops-argocd
}

first_commit_flux() {
  age-keygen >age.key
  guide_block block:kubernetes-gitops-sops | sed "s/AGE_RECIPIENT/$(age-keygen -y age.key)/" | run
  guide block:kubernetes-gitops-flux
}

# Converts the manifests on standard input.
to_json() {
  kubectl patch --local --filename - --type merge --patch '{}' --output json
}

# The stack's stand-in needs no Prometheus here.
readonly STACK=("$ROOT/tests/kubernetes/charts/kube-prometheus-stack" --set prometheus.enabled=false)

# sync_argocd APPLICATION: renders each source without a look at the cluster, and applies the result.
sync_argocd() {
  local application source path chart options
  application=$(for_site <"$REPOSITORY/apps/$1.yaml" | to_json)
  jq --exit-status '.spec.syncPolicy.managedNamespaceMetadata == null' <<<"$application" || fail "Argo CD would delete the namespace's labels"
  jq --compact-output '.spec.sources[] | select(.ref | not)' <<<"$application" | while read -r source; do
    echo ---
    path=$(jq --raw-output '[.path, .directory.include | values] | join("/")' <<<"$source")
    if [[ -f $REPOSITORY/$path ]]; then
      kubeseal --recovery-unseal --recovery-private-key sealing.key <"$REPOSITORY/$path" | jq 'del(.metadata.ownerReferences)'
      continue
    fi
    chart=("${STACK[@]}")
    [[ -z $path ]] || chart=("$REPOSITORY/$path")
    mapfile -t options < <(jq --raw-output --arg root $REPOSITORY '.helm |
      "--values=\($root)\(.valueFiles[] | ltrimstr("$values"))", (.fileParameters[]? | "--set-file=\(.name)=\($root)\(.path)")' <<<"$source")
    helm template "$(jq --raw-output .metadata.name <<<"$application")" "${chart[@]}" "${options[@]}" --no-hooks \
      --kube-version 1.30.0 --namespace "$(jq --raw-output .spec.destination.namespace <<<"$application")"
  done >"$1.rendered"
  k apply --server-side --filename "$1.rendered"
}

# sync_flux RELEASE: builds the kustomization, applies its Secret, and runs Helm with valuesFrom and then values.
sync_flux() {
  local release name path chart=("${STACK[@]}") options=()
  for_site <$REPOSITORY/apps/monitoring.yaml | to_json >objects.json
  if [[ -d $REPOSITORY/hushwire ]]; then
    build_kustomization >>objects.json
    object Secret hushwire | k apply --filename -
  fi
  release=$(object HelmRelease "$1")
  jq --exit-status '.spec.dependsOn == null' <<<"$release" || fail 'the releases can wait for each other'
  for name in $(jq --raw-output '.spec.valuesFrom[]?.name' <<<"$release"); do
    object ConfigMap "$name" | jq --exit-status --raw-output '.data["values.yaml"]' >"$name.values"
    options+=(--values "$name.values")
  done
  path=$(jq --raw-output .spec.chart.spec.chart <<<"$release")
  [[ $path == kube-prometheus-stack ]] || chart=("$REPOSITORY/$path")
  jq .spec.values <<<"$release" |
    helm --kubeconfig "$work/$site.kubeconfig" --namespace "$site" upgrade --install "$1" "${chart[@]}" "${options[@]}" --values -
}

build_kustomization() {
  local file
  rm -rf checkout
  cp -r $REPOSITORY/hushwire checkout
  for file in hushwire.yaml kustomization.yaml; do for_site <"$REPOSITORY/hushwire/$file" >"checkout/$file"; done
  SOPS_AGE_KEY_FILE=age.key sops decrypt --in-place checkout/keys.yaml
  kubectl kustomize checkout | to_json
}

# object KIND NAME: prints an object of the site that Flux has built.
object() {
  jq --slurp --exit-status "map(select([.kind, .metadata.namespace, .metadata.name] == [\"$1\", \"$site\", \"$2\"]))[0]" objects.json
}
