# Types the guides' blocks at the current site, and edits the reader's files.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# guide NAME [ARGUMENT...]: types a block of the guides, with more arguments for its last command.
guide() {
  local commands arguments=("${@:2}")
  commands=$(guide_block "$1")
  run <<<"$commands ${arguments[*]@Q}"
}

# guide_part NAME PATTERN: types the commands of a block that match.
guide_part() {
  pick "$@" | run
}

# pick NAME PATTERN: prints the commands of a block that match, each on one line.
pick() {
  guide_block "$1" | sed --null-data 's/\\\n *//g; s/ &&\n/\n/g' | grep --extended-regexp "$2" || fail "$1 has no $2"
}

# guide_unedited NAME: types a block as a reader who forgets to replace its names.
guide_unedited() {
  guide_block "$1" | run_unedited
}

# Runs the commands on standard input, with the files of the current site.
run() {
  for_site | run_unedited
}

# Runs the commands on standard input in a new shell that has loaded the current site's names, with a deadline for their loops.
# A list with && must come last, or only its last command can fail the block.
run_unedited() {
  local commands
  commands=$(sed "s/do sleep 2/&; ((SECONDS < 2 * $TIMEOUT)) || exit 1/")
  [[ -n $commands ]] || fail 'there is nothing to type'
  KUBECONFIG=$(readers_kubeconfig) bash -euo pipefail -c "$(load_command)"$'\n'"$commands"
}

# Gives the text on standard input the files and host names of the current site, and the stand-ins for the community's charts.
for_site() {
  local edits="s#prometheus-community/#$CHARTS/#; s/[A-Z]*_VERSION/0.0.0/
    s/\(site=\|--from-file \)west/\1$site/; s/my-values\.yaml/$site-values.yaml/g; s/\( \|sidecar=\)hushwire\(-[a-z]*\.yaml\)/\1$site\2/g"
  [[ -z ${subdomain-} ]] || edits+="; s/\.example\.org/.$subdomain&/g"
  is_one_of_two || edits+="; s/west/$site/g"
  [[ $MODE == own ]] || edits+=$'\n'"s/[a-z]*\.example\.org/$node_address/g"
  sed "$edits"
}

# Replaces the stack's upgrade in the commands on standard input, as the guides say for the community's chart.
for_community_chart() {
  sed 's#upgrade [^ ]* \(.*\)/kube-prometheus-stack#upgrade alertmanager \1/alertmanager#'
}

# still_waits NAME: expects that the loop of a block does not end on the present pods.
still_waits() {
  pick "$1" '&& until ' | sed 's/do sleep.*/do exit 0; done; exit 1/' | run || fail "$1 passes on the old pods"
}

# with_helm_3 COMMAND...: uses the oldest supported Helm, in the test clusters.
with_helm_3() {
  PATH=${KUBE_HELM_3:+$KUBE_HELM_3:}$PATH "$@"
}

# Prints the option that the guides demand for a change of ports.
port_option() {
  if [[ $(helm version --short) == v3.* ]]; then echo --force; else echo --server-side=true; fi
}

# edit chart|values YAML: merges YAML into the site's hushwire-chart.yaml or my-values.yaml. null deletes a key.
edit() {
  touch "$site-$1.yaml"
  printf 'apiVersion: test/v1\nkind: Values\n' | cat - "$site-$1.yaml" |
    k patch --local --filename - --type merge --patch "$2" --output yaml | sed '/^apiVersion:/d; /^kind:/d' >edited
  # The file is a link in a clone.
  cp edited "$site-$1.yaml"
}

edit_spec() {
  edit values "alertmanager: {alertmanagerSpec: {$1}}"
}

# Converts the manifests on standard input.
to_json() {
  kubectl patch --local --filename - --type merge --patch '{}' --output json
}

# Converts any other YAML mapping on standard input.
values_to_json() {
  { printf 'apiVersion: test/v1\nkind: Values\n' && cat; } | to_json | jq 'del(.apiVersion, .kind)'
}
