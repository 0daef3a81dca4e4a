# The guide for Argo CD and Flux, for one cluster in the namespace spare, and for two.
#
# Neither tool runs. sync_argocd and sync_flux read the shipped files, and call Helm as those tools do.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

readonly REPOSITORY=../gitops STACK=$CHARTS/kube-prometheus-stack
# Deletes what hushwire adds to the stack's Application or HelmRelease.
readonly WITHOUT_HUSHWIRE='/hushwire-sidecar\|fileParameters\|name: peers/d'

# two_commits argocd|flux: adds hushwire to a running stack.
two_commits() {
  local examples=config/kubernetes/gitops/$1
  rm -rf $REPOSITORY
  mkdir -p $REPOSITORY/apps
  echo 'alertmanager: {alertmanagerSpec: {replicas: 2}}' >$REPOSITORY/spare-values.yaml
  sed "$WITHOUT_HUSHWIRE" "$examples/monitoring.yaml" >$REPOSITORY/apps/monitoring.yaml
  "sync_$1" monitoring
  rolled_out
  add_shared_silence
  [[ -z ${is_live-} ]] || start_ticks
  remember_silences

  guide block:kubernetes-keys
  copy_files
  guide block:kubernetes-gitops-copy
  "first_commit_$1"
  if grep --recursive --fixed-strings -e "$(<spare/0.private.key)" -e "$(base64 spare/0.private.key)" $REPOSITORY; then
    fail 'the repository has a private key'
  fi
  fails 'not found' guide block:kubernetes-gitops-ready
  forbid 'object.spec.template.spec.volumes.all(v, !has(v.hostPath))'
  until_true is_forbidden '{name: a, hostPath: {path: /}}'
  fails hushwire-admission-check sync_chart "$1"
  fails 'not found' guide block:kubernetes-gitops-ready
  k delete {validatingadmissionpolicybinding,validatingadmissionpolicy}/"$site"
  until_true sync_chart "$1"
  guide block:kubernetes-gitops-ready
  k get podmonitors,prometheusrules --selector "release=$(k get alertmanagers --output 'jsonpath={..labels.release}')" \
    --output json | jq --exit-status '.items | length == 2'

  guide block:kubernetes-namespace
  # The user types the check before the tool has seen the commit.
  cp "$examples/monitoring.yaml" $REPOSITORY/apps
  waits_for block:kubernetes-gitops-added "sync_$1" monitoring
  check_result
  each sees 2 || fail 'the check has passed on the old pods'
  until_true each has_remembered_silences
}

start_ticks() {
  start_receiver
  until_true k exec receiver -- sh -c "echo 'ticking 1' >/alertmanager/metrics"
  until_true is_paged_since 0
}

added_with_argocd() {
  is_live=true two_commits argocd
  ended=$EPOCHSECONDS
  keeps_silences
  count_pages
}

removed_with_argocd() {
  remember_silences
  sed -i "$WITHOUT_HUSHWIRE" $REPOSITORY/apps/monitoring.yaml
  is_live=true waits_for block:kubernetes-gitops-removed sync_argocd monitoring
  ended=$EPOCHSECONDS
  [[ -z $(k get pods --selector hushwire --output name) ]] || fail 'the wait has passed on the old pods'
  # The reader may also come after the rollout.
  guide block:kubernetes-gitops-removed
  guide block:kubernetes-gitops-left | grep --count hushwire | grep --line-regexp 3
  delete_application hushwire-spare
  if guide block:kubernetes-gitops-left | grep .; then fail 'the Application has left objects behind'; fi
  keeps_silences
  count_pages
  k delete --filename spare-monitoring.rendered
  clear_site
}

# The pods come first, because Argo CD renders without the guard's lookups.
rebuilt_with_argocd() {
  cp config/kubernetes/gitops/argocd/monitoring.yaml $REPOSITORY/apps
  sync_argocd monitoring
  until_true k wait "pod/$POD"-{0,1} --for jsonpath=.status.phase=Running
  sync_chart argocd
  check_result
  k delete --filename spare-monitoring.rendered --filename spare-hushwire-spare.rendered
  clear_site
}

# delete_application NAME: Argo CD deletes its objects only if it has the finalizer.
delete_application() {
  if to_json <"$REPOSITORY/apps/$1.yaml" | jq --exit-status '.metadata.finalizers | index("resources-finalizer.argocd.argoproj.io")'; then
    k delete --filename "$site-$1.rendered"
  fi
}

# The stack comes first, because the chart needs its CRDs.
rebuilt_with_flux() {
  clear_site
  sync_flux monitoring
  sync_flux hushwire
  reconciled
  check_result
  clear_site
}

# Flux patches as Helm 3 does. The chart needs no pods.
flux_changes_ports() {
  sync_flux hushwire
  sed -i s/:51820/:51821/g $REPOSITORY/hushwire/spare.toml
  sync_flux hushwire
  k get service hushwire-spare-0 --output json | jq --exit-status '.spec.ports | map([.protocol, .port]) | sort == [["TCP", 51821], ["UDP", 51821]]'
  clear_site
}

# two_clusters argocd|flux: one folder serves two new stacks, and one commit changes the peers of both.
two_clusters() {
  local folder=$REPOSITORY/hushwire before
  rm -rf $REPOSITORY {west,east}{,.toml}
  mkdir -p $REPOSITORY/apps
  guide block:kubernetes-sites-keys
  copy_files
  edit chart 'service: {type: NodePort}'
  guide block:kubernetes-gitops-copy
  for site in west east; do
    "first_commit_$1"
    commit_stack "$1"
    sync_chart "$1"
    guide block:kubernetes-gitops-ready
    [[ $1 == flux ]] || argocd_needs_site_label
    "sync_$1" monitoring
    reconciled
  done
  for site in east west; do check_result; done
  until_true everywhere sees 4

  before=$(config_hash "$POD-0")
  guide block:kubernetes-rotate-keys
  cp west.toml $folder
  for site in west east; do waits_for block:kubernetes-wait-for-sidecars sync_chart "$1"; done
  everywhere status_has ".configuration.hash != $before" || fail 'the wait has passed on the old file'
  for site in west east; do
    [[ $1 == flux ]] || cat "$site"-*.rendered | k delete --filename -
    clear_site
  done
}

# Argo CD renders without the cluster, so the guard counts the sites in the Application's files.
argocd_needs_site_label() {
  local values=$REPOSITORY/$site-values.yaml peers=(--set-file 'peers.west=west.toml,peers.east=east.toml')
  local render=(helm template "$STACK" --values "$REPOSITORY/hushwire/hushwire-sidecar.yaml")
  mv "$values" labelled.json
  jq 'del(.alertmanager.config)' labelled.json >"$values"
  fails 'group_by [namespace] lacks the site label' sync_argocd monitoring
  [[ -z $(k get alertmanagers --output name) ]] || fail 'a refused sync has created the stack'
  mv labelled.json "$values"

  # The syncs here have no Prometheus.
  "${render[@]}" >/dev/null
  "${render[@]}" "${peers[@]}" --values "$values" >/dev/null
  fails 'Prometheus has no external label of its own' "${render[@]}" "${peers[@]}"
  fails 'peers.east has no valid' "${render[@]}" --set peers.east=east.toml
}

# commit_stack argocd|flux: writes the stack of the current site, with the sidecars and its label.
commit_stack() {
  local values=$REPOSITORY/$site-values.yaml
  site_values | values_to_json | jq '.alertmanager.alertmanagerSpec.replicas = 2' >"$values"
  sed '/peers.west/{p; s/west/east/g}' "config/kubernetes/gitops/$1/monitoring.yaml" | to_json |
    jq --slurpfile values "$values" 'select(.kind == "HelmRelease").spec.values = $values[0]' >$REPOSITORY/apps/monitoring.yaml
}

# sync_chart argocd|flux
sync_chart() {
  if [[ $1 == argocd ]]; then sync_argocd "hushwire-$site"; else sync_flux hushwire; fi
}

# Seals the keys of the current site, and writes its Application.
first_commit_argocd() {
  local script="/peers\./!s/east/$site/"
  is_one_of_two || script+='; /peers.east/d'
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=sealed-secrets -keyout "$site-sealing.key" -out sealing.crt
  SEALED_SECRETS_CERT=sealing.crt guide block:kubernetes-gitops-kubeseal
  {
    to_json <config/kubernetes/gitops/argocd/hushwire.yaml
    guide_block block:kubernetes-gitops-argocd-east | sed "$script" | values_to_json
  } | jq --slurp '.[0] * .[1] * {spec: {sources: map(.spec.sources) | transpose | map(.[0] * .[1])}}' >"$REPOSITORY/apps/hushwire-$site.yaml"
}

# Seals the keys of the current site, and writes its directory.
first_commit_flux() {
  local folder=$REPOSITORY/hushwire own=$REPOSITORY/clusters/$site
  age-keygen >"$site-age.key"
  with_edit "s/RECIPIENT/$(age-keygen -y "$site-age.key")/" guide block:kubernetes-gitops-sops
  cp config/kubernetes/gitops/flux/{hushwire,kustomization}.yaml $folder
  sed -i '/- keys.yaml/d' $folder/kustomization.yaml
  ! is_one_of_two || sed -i '/west=west/{p; s/west/east/g}' $folder/kustomization.yaml
  mkdir -p "$own"
  mv "$folder/$site-keys.yaml" "$own"
  guide_block block:kubernetes-gitops-flux-east | sed "s/east/$site/" >"$own/kustomization.yaml"
}

# Prints the option for the stack's stand-in, which has a Prometheus only if $is_live is set.
stack_option() {
  echo "--set=prometheus.enabled=${is_live-false},live=${is_live-false}"
}

# sync_argocd APPLICATION: renders each source without a look at the cluster, and applies the result.
sync_argocd() {
  local application source path chart options
  application=$(in_namespace <"$REPOSITORY/apps/$1.yaml" | for_site | to_json)
  jq --exit-status '.spec.syncPolicy.managedNamespaceMetadata == null' <<<"$application" || fail "Argo CD would delete the namespace's labels"
  jq --compact-output '.spec.sources[] | select(.ref | not)' <<<"$application" | while read -r source; do
    echo ---
    path=$(jq --raw-output '[.path, .directory.include | values] | join("/")' <<<"$source")
    if [[ -f $REPOSITORY/$path ]]; then
      kubeseal --recovery-unseal --recovery-private-key "$site-sealing.key" <"$REPOSITORY/$path" | jq 'del(.metadata.ownerReferences)'
      continue
    fi
    chart=("$STACK" "$(stack_option)")
    [[ -z $path ]] || chart=("$REPOSITORY/$path")
    mapfile -t options < <(jq --raw-output --arg root $REPOSITORY '.helm |
      "--values=\($root)\(.valueFiles[] | ltrimstr("$values"))",
      (.fileParameters[]? | "--set-file=\(.name)=\($root)\(.path | ltrimstr("$values"))")' <<<"$source")
    helm template "$(jq --raw-output .metadata.name <<<"$application")" "${chart[@]}" "${options[@]}" --skip-tests \
      --values <(jq '.helm.valuesObject // {}' <<<"$source") \
      --kube-version 1.30.0 --namespace "$(jq --raw-output .spec.destination.namespace <<<"$application")" || exit
  done | to_json >all.json || return
  # Helm's hooks run before the sync, and are deleted when they have succeeded.
  jq 'select(.metadata.annotations["helm.sh/hook"])' all.json >hooks.json
  jq 'select(.metadata.annotations["helm.sh/hook"] | not)' all.json >"$site-$1.rendered"
  if [[ -s hooks.json ]]; then k create --filename hooks.json && k delete --filename hooks.json || return; fi
  k apply --server-side --filename "$site-$1.rendered"
}

# sync_flux RELEASE: builds the kustomization, applies its Secret, and runs Helm with valuesFrom and then values.
sync_flux() {
  local release name path chart=("$STACK" "$(stack_option)") options=()
  in_namespace <$REPOSITORY/apps/monitoring.yaml | for_site | to_json >objects.json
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
  # Helm 4 applies on the server, where Flux ignores this field.
  if [[ $(port_option) == --force ]] && jq --exit-status .spec.upgrade.force <<<"$release"; then options+=(--force); fi
  path=$(jq --raw-output .spec.chart.spec.chart <<<"$release")
  [[ $path == kube-prometheus-stack ]] || chart=("$REPOSITORY/$path")
  jq .spec.values <<<"$release" | h upgrade --install "$1" "${chart[@]}" "${options[@]}" --values -
}

# Builds the site's own directory.
build_kustomization() {
  local file directory=checkout/clusters/$site
  rm -rf checkout
  cp -r $REPOSITORY checkout
  for file in hushwire/{hushwire,kustomization}.yaml; do in_namespace <"$REPOSITORY/$file" | for_site >"checkout/$file"; done
  SOPS_AGE_KEY_FILE=$site-age.key sops decrypt --in-place "$directory/$site-keys.yaml"
  kubectl kustomize "$directory" | to_json
}

# object KIND NAME: prints an object of the site that Flux has built.
object() {
  jq --slurp --exit-status "map(select([.kind, .metadata.namespace, .metadata.name] == [\"$1\", \"$site\", \"$2\"]))[0]" objects.json
}
