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

# with_edit SCRIPT COMMAND...: lets the reader change each block that COMMAND types, and the function `am`, by a script for sed.
with_edit() {
  local readers_edit=${readers_edit-}$'\n'$1
  "${@:2}"
}

# Runs the commands on standard input in a new shell, in which the reader has chosen the current site.
# A list with && must come last, or only its last command can fail the block.
run() {
  local commands
  commands=$(sed "${readers_edit-}" | for_site)
  [[ -n $commands ]] || fail 'there is nothing to type'
  KUBECONFIG=$(readers_kubeconfig) bash -euo pipefail -c "$(choose_site | sed "${readers_edit-}")"$'\n'"$commands"
}

# Runs commands that name no context: those of the runbooks, of the chart's notes, and of the last release, which has loops.
run_in_context() {
  local commands
  commands=$(in_namespace | for_site)
  [[ -n $commands ]] || fail 'there is nothing to type'
  KUBECONFIG=$work/$site.kubeconfig timeout $((4 * TIMEOUT)) bash -euo pipefail -c "$commands"
}

# Fills in the text on standard input for the current site, as the guides say, with stand-ins for the community's charts.
# $peer_names lists the sites and VMs whose files the reader passes, if these are not the usual ones.
for_site() {
  local text name names=$site release=$stack_release values='' files='' edits
  text=$(cat)
  ! is_one_of_two || names='west east'
  ! has_community_chart || release=alertmanager
  for name in ${peer_names-$names}; do values+=,peers.$name=$name.toml files+=" $name.toml"; done
  edits="s#prometheus-community/#$CHARTS/#; s/\b\(STACK_\)\?VERSION\b/0.0.0/; s/\bRELEASE\b/$release/; s/my-values/$site-values/
    s/peers.west=west.toml,peers.east=east.toml/${values#,}/; s/ west.toml east.toml/$files/"
  [[ $text != *--server-side=true* ]] || edits+="; s/--server-side=true/$(port_option)/"
  [[ -z ${subdomain-} ]] || edits+="; s/\.example\.org/.$subdomain&/g"
  is_one_of_two || edits+="; s/west/$site/g"
  [[ $MODE == own ]] || edits+=$'\n'"s/[a-z]*\.example\.org/$node_address/g"
  sed "$edits" <<<"$text"
}

# waits_for NAME COMMAND...: types a block, and expects that it does not end until COMMAND has run.
waits_for() {
  local reader
  guide "$1" &
  reader=$!
  sleep 5
  kill -0 "$reader" || fail "$1 has not waited"
  "${@:2}"
  wait "$reader"
}

# with_helm_3 COMMAND...: uses the oldest supported Helm, in the test clusters.
with_helm_3() {
  PATH=${KUBE_HELM_3:+$KUBE_HELM_3:}$PATH "$@"
}

# Prints the option that keeps the ports of a Service.
port_option() {
  if [[ $(helm version --short) == v3.* ]]; then echo --force; else echo --server-side=true; fi
}

# edit chart|values YAML: merges YAML into hushwire-chart.yaml, or into the site's own values. null deletes a key.
edit() {
  local file=$site-values.yaml
  [[ $1 == values ]] || file=hushwire-chart.yaml
  touch "$file"
  printf 'apiVersion: test/v1\nkind: Values\n' | cat - "$file" |
    k patch --local --filename - --type merge --patch "$2" --output yaml | sed '/^apiVersion:/d; /^kind:/d' >edited
  mv edited "$file"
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
