# A site that was set up by the guide of the last release.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

cluster_of_last_release() {
  running_stack
  guide_of_last_release block:kubernetes-keys block:kubernetes-namespace block:kubernetes-copy
  set_image "hushwire:$LAST_RELEASE.0"
  remember_silences
  guide_of_last_release block:kubernetes-install block:kubernetes-rollout
  until_true guide_of_last_release block:kubernetes-check
  until_true each has_remembered_silences
  hush "$POD-0" --version | grep --fixed-strings " $LAST_RELEASE.0"
}

# guide_of_last_release NAME...: types blocks of the last release, with its files.
guide_of_last_release() {
  local name guides_root=$OLD_RELEASE
  for name; do guide_block "$name"; done | sed "s#config/kubernetes#$guides_root/&#" | in_namespace | run
}

upgrade_with_old_values() {
  change_version guide "$OLD_RELEASE" "$image"
  each has_probe false || fail 'the old values have a probe'
}

upgrade_from_last_release() {
  change_version guide . "$image"
  each has_probe true || fail 'the new values lack the probe'
}

downgrade_to_last_release() {
  change_version guide_of_last_release "$OLD_RELEASE" "hushwire:$LAST_RELEASE.0"
  each has_probe false || fail 'the probe has stayed'
}

# change_version GUIDE CLONE IMAGE: follows "Upgrade" with the chart of that guide, and the sidecar's values of that clone.
change_version() {
  local before
  before=$(settings)
  remember_silences
  cp "$2/config/kubernetes/stack-sidecar.yaml" west-sidecar.yaml
  set_image "$3"
  "$1" block:kubernetes-update-chart
  "$1" block:kubernetes-update-stack
  guide_block block:kubernetes-wait | sed "s/NEW_TEXT/$3/" | run
  each has_image "$3" || fail 'a pod has another image'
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
