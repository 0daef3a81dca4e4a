# Gives the reader a kubectl context for each site, from which alone the guides' commands get the cluster and the namespace.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# Types "Name the clusters" for the current site. The current context does not exist, so a command must name its own.
name_cluster() {
  local cluster user
  read -r cluster user < <(jq --raw-output '.contexts[0].context | "\(.cluster) \(.user)"' "$work/$site.kubeconfig")
  jq '.contexts = [] | ."current-context" = "none"' "$work/$site.kubeconfig" >"$work/$site.contexts"
  pick block:kubernetes-contexts "set-context $(example_site)" | in_namespace |
    sed "s/west/$site/; s#[A-Z]*_CLUSTER#$cluster#; s#[A-Z]*_USER#$user#" | KUBECONFIG=$work/$site.contexts bash -e
}

# Prints the reader's KUBECONFIG. west and east share one.
readers_kubeconfig() {
  if is_one_of_two; then echo "$work/west.contexts:$work/east.contexts"; else echo "$work/$site.contexts"; fi
}

# Prints "Choose the site" for the current site.
choose_site() {
  local statefulset=$POD
  ! has_community_chart || statefulset=alertmanager
  guides_root=$ROOT guide_block block:kubernetes-names | sed "s/^SITE=.*/SITE=$site/; s/^STATEFULSET=.*/STATEFULSET=$statefulset/"
}

is_one_of_two() {
  [[ $site == west || $site == east ]]
}

other_site() {
  if [[ $site == east ]]; then echo west; else echo east; fi
}

# Prints the site of the guides that the current one follows.
example_site() {
  if [[ $site == east ]]; then echo east; else echo west; fi
}

# Gives the stacks of this series another release and StatefulSet than the examples. No site has the examples' namespace.
use_other_names() {
  stack_release=prom POD=alertmanager-prom-kube-prometheus-stack-alertmanager
}

# Replaces the examples' namespace in the text on standard input.
in_namespace() {
  sed "s/alerting\b/$site/g"
}
