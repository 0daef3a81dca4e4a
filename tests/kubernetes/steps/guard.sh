# Tests the guard of stack-sidecar.yaml, on a running stack in the namespace spare.
# shellcheck shell=bash disable=SC2154 # run.sh sets the variables

guard() {
  local before list
  before=$(stack_manifest && pod_ids)
  guard_refuses 'write yours after &image' 's/&image .*/\&image /'
  cp config/kubernetes/stack-sidecar.yaml shipped.yaml
  fails 'write yours after &image' with_values shipped.yaml own.yaml
  for list in volumes volumeMounts containers initContainers; do
    guard_refuses "move your $list to the end" '' "$list: [{name: ca}]"
  done
  guard_refuses 'has a name twice' '/name: hushwire-run, emptyDir/p'
  sed -i '0,/hushwire-run, emptyDir/s//joined, emptyDir/' ours.yaml
  guard_accepts | grep '"name":"joined"'
  guard_refuses_host_network
  guard_beside_own_values
  guard_with_copied_defaults
  guard_looks_up
  guard_below_an_umbrella
  [[ $(stack_manifest && pod_ids) == "$before" ]] || fail 'the stack has changed'
}

guard_refuses_host_network() {
  local own
  for own in 'hostNetwork: true' 'additionalConfig: {hostNetwork: true}' 'additionalConfigString: "sha: own\nhostNetwork: true"'; do
    guard_refuses 'does not support hostNetwork' '' "$own"
    sed -i 's/true/false/; s/Spec: {/&hostUsers: false, /' own.yaml
    guard_accepts >/dev/null
  done
}

guard_beside_own_values() {
  local own='clusterAdvertiseAddress: own, additionalConfig: {baseImage: own}, additionalConfigString: "sha: own"'
  guard_refuses 'Helm replaces lists' '' "$own, volumes: []"
  sed -i 's/, volumes: \[]//' own.yaml
  guard_accepts | grep --extended-regexp "^  '?(baseImage|clusterAdvertiseAddress|sha)'?:" >fields
  printf '  %s: own\n' clusterAdvertiseAddress baseImage sha | diff - fields || fail "the user's values have changed"
}

# The user deletes one list after the other. The operator would delete the StatefulSet for most of these states.
guard_with_copied_defaults() {
  local list lists='containers, initContainers, volumeMounts, volumes'
  cp hushwire-sidecar.yaml ours.yaml
  run <<<'helm show values prometheus-community/kube-prometheus-stack' | sed 's/replicas: 1/replicas: 2/' >own.yaml
  for list in ${lists//,/}; do
    fails "move your $lists to the end" with_values ours.yaml own.yaml
    sed -i "/ $list: \[]/d" own.yaml
    lists=${lists#*, }
  done
  guard_accepts | grep '"name":"hushwire"'
}

guard_looks_up() {
  local items='items: [{key: a, path: 0.private.key}, {key: b, path: 1.private.key}]'
  guard_refuses 'lacks 2.private.key' '' 'replicas: 3'
  guard_refuses 'ConfigMap spare/renamed is missing' 's/configMap: {name: hushwire/configMap: {name: renamed/'

  guard_refuses 'Secret spare/renamed is missing' 's/secret: {name: hushwire/secret: {name: renamed/'
  guard_accepts --set hushwire.skipLookup=true >/dev/null
  h template "$CHARTS/kube-prometheus-stack" -f ours.yaml >/dev/null
  k create secret generic renamed --from-file spare
  guard_accepts >/dev/null

  guard_refuses 'lacks 0.private.key' "s/secret: {name: hushwire/secret: {$items, name: renamed/"
  k patch secret renamed --patch 'stringData: {a: key, b: key}'
  guard_accepts >/dev/null
  k delete secret renamed
}

guard_below_an_umbrella() {
  mkdir -p umbrella/charts
  cp -r "$ROOT/tests/kubernetes/charts/kube-prometheus-stack" umbrella/charts
  echo '{apiVersion: v2, name: umbrella, version: 0.0.0}' >umbrella/Chart.yaml
  { echo kube-prometheus-stack: && sed 's/^./  &/' hushwire-sidecar.yaml; } >indented.yaml
  helm template umbrella -f indented.yaml | grep '"name":"hushwire"'
  fails 'Helm replaces lists' helm template umbrella -f indented.yaml --set-json 'kube-prometheus-stack.alertmanager.alertmanagerSpec.volumes=[]'
}
