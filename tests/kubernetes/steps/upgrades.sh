# Sites that were set up by the guides of earlier releases.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

cluster_of_last_release() {
  running_stack
  guide_of_last_release block:kubernetes-keys block:kubernetes-namespace block:kubernetes-copy
  set_image "hushwire:$LAST_RELEASE.0"
  guide_of_last_release block:kubernetes-export block:kubernetes-install block:kubernetes-rollout
  until_true guide_of_last_release block:kubernetes-check
  guide_of_last_release block:kubernetes-import
  until_true each has_only_silences west
  hush "$POD-0" --version | grep --fixed-strings " $LAST_RELEASE.0"
}

# guide_of_last_release NAME...: types blocks of the last release, with its files.
guide_of_last_release() {
  local name guides_root=$OLD_RELEASES/$LAST_RELEASE
  for name; do guide_block "$name"; done | sed "s#config/kubernetes#$guides_root/&#" | in_namespace | run
}

upgrade_from_last_release() {
  local before
  before=$(settings)
  set_image "$image"
  guide block:kubernetes-update-chart
  guide block:kubernetes-update-stack
  guide_block block:kubernetes-wait | sed "s/NEW_TEXT/$image/" | run
  each has_image "$image" || fail 'the site was not upgraded'
  until_true each has_only_silences west
  diff - <(settings) <<<"$before" || fail 'the upgrade has changed a setting'
}

# Prints the objects of both releases and what the sidecars have loaded, without our version, the rules and the dashboard.
settings() {
  h get manifest hushwire | to_json |
    jq 'del(.metadata.labels["app.kubernetes.io/version"], .spec.groups, .data["hushwire.json"])'
  stack_manifest | sed 's/"image":"hushwire:[^"]*"//g'
  each config_hash
}

second_site_of_0_4() {
  clear_site
  old_block "$OLD_RELEASES/0.4" 'Two clusters' 2 | sed "s#config/kubernetes/kube-#$OLD_RELEASES/0.4/&#" |
    run_old "$OLD_RELEASES/0.4/config/kubernetes/chart"
  rolled_out
  until_true everywhere sees 4
  until_true everywhere has_silence
}

# This also installs the packaged chart.
upgrade() {
  local before left
  each has_image hushwire:0.4.0 || fail 'the site does not run 0.4'
  before=$(everywhere disruptions) left=$(at west metric "$POD-0" alertmanager_cluster_peers_left_total)
  old_block "$OLD_RELEASES/0.6" 'Two clusters' 2 | grep ^apply_chart | run_old "$ROOT/target/packages/hushwire-$VERSION.tgz"
  until_true each has_site_file
  add_silence "$POD-1" 'between the two upgrades'
  until_true everywhere has_silence
  each status_has .configuration.reload_successful || fail '0.4 rejects the files of the new chart'
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
  # With today's command and annotation, today's files must then replace no pod.
  sed 's/--wait=5/--wait=60/; s#/bin/alertmanager#alertmanager#' \
    "$OLD_RELEASES/0.6/config/kubernetes/kube-prometheus-stack.yaml" >values-of-0.6.yaml
  add_autoscaler_annotation values-of-0.6.yaml
  stack_command_of_0_6 | sed "s#config/kubernetes/kube-prometheus-stack#values-of-0.6#; s#config/kubernetes/#$OLD_RELEASES/0.6/&#g" | run
  rolled_out
  each has_image "$image" || fail 'the site was not upgraded'
  until_true everywhere sees 4
  until_true everywhere has_silence
  (($(at west metric "$POD-0" alertmanager_cluster_peers_left_total) <= left + 2)) ||
    fail 'more members have left than were replaced'
}

# add_autoscaler_annotation FILE: copies it to an earlier release's values, as the notes on upgrading say.
add_autoscaler_annotation() {
  grep safe-to-evict config/kubernetes/stack-sidecar.yaml | sed -i '/skip-outbound-ports/r /dev/stdin' "$1"
}

has_site_file() {
  local uid
  uid=$(k get "$1" --output 'jsonpath={.metadata.uid}') &&
    on-node 3 find "/var/lib/kubelet/pods/$uid" -type l -name hushwire-site.toml | grep .
}

stack_command_of_0_6() {
  old_block "$OLD_RELEASES/0.6" 'Two clusters' 2 | sed -n '/^spec=/,$p'
}

# The manifest has the cluster label, the replicas and the site label.
save_values() {
  local before manifest
  before=$(everywhere disruptions) manifest=$(stack_manifest)
  copy_files
  guide block:kubernetes-save-values
  stack_command_of_0_6 | image='' fails 'has no valid image' run
  stack_command_of_0_6 | run
  diff - <(stack_manifest) <<<"$manifest" || fail "0.6's command gives another result with today's files"
  edit chart "$(<saved-chart.yaml)"
  edit chart 'peers: null'
  edit values "$(<saved-stack.yaml)"
  edit_spec 'containers: null, initContainers: null, volumes: null, volumeMounts: null, additionalConfig: null, minReadySeconds: null'
  guide block:kubernetes-update-chart-of-sites
  roll_out
  diff - <(stack_manifest) <<<"$manifest" || fail 'the plain upgrade has changed the stack'
  until_true each serves_metrics
  [[ $(everywhere disruptions) == "$before" ]] || fail 'a member was lost or restarted'
}

# The image is today's all along: the second site tests an upgrade of the binary.
upgrade_from_0_7() {
  local old=$OLD_RELEASES/0.7/config manifest
  edit values 'prometheus: {enabled: false}'
  install_stack
  guide_of_0_7 "$old" 'Before you start' 3
  sed -i s/west/spare/ spare-chart.yaml
  guide_of_0_7 "$old" 'One cluster' 1
  guide_of_0_7 "$old" 'A single rollout' 1
  edit_spec 'replicas: 2'
  guide_of_0_7 "$old" 'A single rollout' 2
  add_shared_silence

  # The notes on upgrading.
  sed -i 's/--wait=5/--wait=60/; /additionalConfigString:/,$d' spare-sidecar.yaml
  sed -n '/ additionalConfig:/,$p' config/kubernetes/stack-sidecar.yaml >>spare-sidecar.yaml
  add_autoscaler_annotation spare-sidecar.yaml
  guide_block block:kubernetes-update-chart | sed 's#west.toml#peers/&#' | run
  guide block:kubernetes-update-stack
  guide_block block:kubernetes-wait | sed s/NEW_TEXT/--wait=60/ | run
  check_result
  each waits_a_minute || fail 'a pod has the old wait'
  until_true each has_silence
  guard_refuses 'Helm replaces lists' '' 'additionalConfigString: "", volumes: []'

  manifest=$(stack_manifest)
  guide_of_0_7 config Upgrade 1
  diff - <(stack_manifest) <<<"$manifest" || fail "0.7's functions give another result with today's files"
  clear_site
}

# guide_of_0_7 CONFIG SECTION NUMBER: types a block of 0.7 after its functions, with the files of a directory such as config.
guide_of_0_7() {
  {
    old_block "$OLD_RELEASES/0.7" 'Before you start' 4
    old_block "$OLD_RELEASES/0.7" 'A single rollout' 1 | sed '$d'
    old_block "$OLD_RELEASES/0.7" "$2" "$3"
  } | sed "s#config/kubernetes#$1/kubernetes#" | run
}

waits_a_minute() {
  k get "$1" --output 'jsonpath={.spec.containers[0].command}' | grep --fixed-strings '"--wait=60"'
}

# The guide of 0.9 edited no file, but passed --set.
migration_of_0_9() {
  edit values 'prometheus: {enabled: false}'
  edit_spec 'replicas: 2'
  install_stack
  add_shared_silence
  copy_files
  guide block:kubernetes-keys
  pick block:kubernetes-install 'secret|install hushwire' | sed '$s/$/ --set strict=false/' | run
  rollout_of_0_9 listen block:kubernetes-migration-listen
  guide block:kubernetes-update-stack
  wait_of block:kubernetes-migration-move
  guide block:kubernetes-update-chart
  each sees 2 || fail 'a member is outside the overlay'
  k get configmap hushwire --output yaml | grep 'strict = true'

  guide block:kubernetes-update-chart --set strict=false
  rollout_of_0_9 advertise block:kubernetes-migration-back
  rollout_of_0_9 listen block:kubernetes-migration-listen
  guide block:kubernetes-remove-sidecars
  until_true each has_members 2
  until_true each has_silence
  clear_site
}

# rollout_of_0_9 STEP NAME: sets the launcher's flag as 0.9 did, in place of the fifth word of its command, and waits.
rollout_of_0_9() {
  guide block:kubernetes-update-stack --set "alertmanager.alertmanagerSpec.containers[0].command[4]=--migrate=$1"
  wait_of "$2"
}

# old_block RELEASE SECTION NUMBER: prints a shell block of an earlier release's guides, which have no names, with the
# current site's namespace.
old_block() {
  find "$1/config/kubernetes" -name README.md -exec awk -v section="## $2" -v number="$3" '
    /^## / { in_section = $0 == section }
    /^ *```$/ { in_block = 0 }
    in_block { print; found = 1 }
    in_section && /^ *```sh$/ && ++count == number { in_block = 1 }
    END { exit !found }' {} + | in_namespace || fail "$1 has no block $3 in \"$2\""
}

# Runs commands of an earlier guide with the function of 0.6, for the chart in $1.
run_old() {
  in_namespace <"$ROOT/config/kubernetes/namespace.yaml" >config/kubernetes/namespace.yaml
  { old_block "$OLD_RELEASES/0.6" 'Before you start' 2 && cat; } | sed "s#config/kubernetes/chart#$1#" | run
}
