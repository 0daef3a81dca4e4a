# A site that was set up by the guide of the last release.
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
  local name guides_root=$OLD_RELEASE
  for name; do guide_block "$name"; done | sed "s#config/kubernetes#$guides_root/&#" | in_namespace | run
}

upgrade_from_last_release() {
  local before
  before=$(settings)
  remember_silences
  cp config/kubernetes/stack-sidecar.yaml west-sidecar.yaml
  set_image "$image"
  guide block:kubernetes-update-chart
  guide block:kubernetes-update-stack
  guide_block block:kubernetes-wait | sed "s/NEW_TEXT/$image/" | run
  each has_image "$image" || fail 'the site was not upgraded'
  until_true each has_remembered_silences
  diff - <(settings) <<<"$before" || fail 'the upgrade has changed a setting'
}

# Prints the objects of both releases and what the sidecars have loaded, without our version, the rules and the dashboard.
settings() {
  h get manifest hushwire | to_json |
    jq 'del(.metadata.labels["app.kubernetes.io/version"], .spec.groups, .data["hushwire.json"])'
  stack_manifest | sed 's/"image":"hushwire:[^"]*"//g'
  each config_hash
}
