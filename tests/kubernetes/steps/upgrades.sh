# A site that was set up by the guide of the last release.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

cluster_of_last_release() {
  running_stack
  guide_of_last_release kubernetes-keys kubernetes-namespace kubernetes-copy
  set_image "hushwire:$LAST_RELEASE.0"
  remember_silences
  guide_of_last_release kubernetes-install kubernetes-rollout
  until_true guide_of_last_release kubernetes-check
  until_true each has_remembered_silences
  hush "$POD-0" --version | grep --fixed-strings " $LAST_RELEASE.0"
}

# guide_of_last_release NAME...: types blocks of the last release, with its hushwire.env, and with the chart and the examples
# of $clone, by default its own. The names lack their prefix, because today's guides need not have them.
guide_of_last_release() {
  local name guides_root=$OLD_RELEASE
  guide_block block:kubernetes-names | in_namespace >hushwire.env
  for name in kubernetes-load-names "$@"; do guide_block "block:$name"; done |
    sed "s#config/kubernetes#${clone:-$OLD_RELEASE}/&#; s/NEW_TEXT/${new_image-}/" | run_in_context
}

# The reader also keeps the commands of the last release.
upgrade_with_old_values() {
  clone=. change_version "$OLD_RELEASE" "$image" guide_of_last_release kubernetes-{update-secret,update-chart,update-stack,wait}
  each has_probe false || fail 'the old values have a probe'
}

upgrade_from_last_release() {
  peer_names=west change_version . "$image" upgrade_site
  each has_probe true || fail 'the new values lack the probe'
}

upgrade_site() {
  guide block:kubernetes-export
  guide block:kubernetes-update-chart
  roll_out
  check_cluster
}

downgrade_to_last_release() {
  change_version "$OLD_RELEASE" "hushwire:$LAST_RELEASE.0" guide_of_last_release kubernetes-{update-chart,update-stack,wait}
  each has_probe false || fail 'the probe has stayed'
}

# change_version CLONE IMAGE COMMAND...: copies the sidecar's values from that clone, and deploys them with COMMAND.
change_version() {
  local before new_image=$2
  before=$(settings)
  remember_silences
  cp "$1/config/kubernetes/stack-sidecar.yaml" hushwire-sidecar.yaml
  set_image "$new_image"
  "${@:3}"
  each has_image "$new_image" || fail 'a pod has another image'
  until_true each has_remembered_silences
  diff - <(settings) <<<"$before" || fail 'a setting has changed'
}

# has_probe POD true|false
has_probe() {
  k get "$1" --output json | jq --exit-status "any(.spec.containers[]; .startupProbe) == $2"
}

# Prints the objects of both releases and what the sidecars have loaded, without our version, the rules, the dashboard and
# the probe.
settings() {
  h get manifest hushwire | to_json |
    jq 'del(.metadata.labels["app.kubernetes.io/version"], .spec.groups, .data["hushwire.json"])'
  stack_manifest | sed 's/"image":"hushwire:[^"]*"//g; s/,"startupProbe":{"exec":{[^}]*}[^}]*}//'
  each config_hash
}
