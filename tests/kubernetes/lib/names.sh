# Writes each site's hushwire.env, from which alone the guides' commands get the namespace, the release and the StatefulSet.
#
# Sites share a directory here, so the files are named after them, as in the guide for Argo CD and Flux.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# Prints the guide's command that loads the file of the current site.
load_command() {
  guides_root=$ROOT guide_block block:kubernetes-load-names | sed "s#\./hushwire\.env#$work/$site.env#"
}

# Prints the reader's KUBECONFIG. west and east share one, so only their files take a command to the right cluster.
readers_kubeconfig() {
  if is_one_of_two; then
    touch "$work/current-context"
    echo "$work/current-context:$work/west.kubeconfig:$work/east.kubeconfig"
  else
    echo "$work/$site.kubeconfig"
  fi
}

is_one_of_two() {
  [[ $site == west || $site == east ]]
}

# write_names RELEASE STATEFULSET: fills in the guide's file for the current site.
write_names() {
  local form=block:kubernetes-names
  ! is_one_of_two || form=block:kubernetes-site-names
  guide_block "$form" | sed "s/CONTEXT/$site/
    s/\(AM_NAMESPACE=\)[^ ]*/\1$site/; s/\(AM_RELEASE=\)[^ ]*/\1$1/; s/\(AM_STATEFULSET=\)[^ ]*/\1$2/" >"$work/$site.env"
}

# Writes the file with what the guide's commands show. Fails until the operator has created the StatefulSet.
look_up_names() {
  local listed release statefulset
  listed=$(guide block:kubernetes-find-names) || return
  release=$(awk -v site="$site" '$2 == site && /kube-prometheus-stack/ { print $1 }' <<<"$listed")
  statefulset=$(awk -v site="$site" '$1 == site && $2 ~ /^alertmanager-/ { print $2 }' <<<"$listed")
  [[ -n $release && -n $statefulset ]] && write_names "$release" "$statefulset"
}

# Gives the stacks of this series another release and StatefulSet than the examples. No site has the examples' namespace.
use_other_names() {
  stack_release=prom POD=alertmanager-prom-kube-prometheus-stack-alertmanager
}

# Replaces the examples' namespace in text that does not use the file: YAML, the runbooks, and the guide of the last release.
in_namespace() {
  sed "s/alerting/$site/g"
}
