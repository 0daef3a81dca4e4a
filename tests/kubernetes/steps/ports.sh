# Changes of a Service's ports, with each tool, in the namespace solo.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# Ordinary changes, one after the other: the values of the Services, then the arguments of init-site.
readonly PORT_CHANGES=(
  'type=ClusterIP hushwire-solo-0:51820'
  'type=ClusterIP --udp-only hushwire-solo-0:51820'
  'type=ClusterIP hushwire-solo-0:51820'
  'type=NodePort solo.example.org:31840'
  'type=NodePort,apiPort=31940 solo.example.org:31840'
  'type=NodePort,apiPort=0 solo.example.org:31845'
  'type=ClusterIP solo.example.org:31845'
  'type=NodePort solo.example.org:31845'
)

# service_ports PATH PATH: installs with the helm of the first path, and upgrades with that of the second.
service_ports() {
  local change
  PATH=$1 change_ports "${PORT_CHANGES[0]}" guide block:kubernetes-update-chart
  has_ports_of_release
  for change in "${PORT_CHANGES[@]:1}"; do
    PATH=$2 change_ports "$change" guide block:kubernetes-update-chart
    has_ports_of_release
  done
  h uninstall hushwire
}

service_ports_with_helm_3() {
  local helm_3=$KUBE_HELM_3:$PATH change
  [[ $(PATH=$helm_3 helm version --short)/$(helm version --short) == v3.*/v4.* ]] || fail 'not Helm 3 and Helm 4'
  service_ports "$helm_3" "$helm_3"
  service_ports "$helm_3" "$PATH"
  with_helm_3 plain_upgrades

  for change in "${PORT_CHANGES[@]}"; do
    change_ports "$change" guide block:kubernetes-render
    has_ports rendered.yaml
  done
  if grep '^kind: Pod$' rendered.yaml; then fail 'the test pod was applied'; fi
  k delete --filename rendered.yaml
}

# A plain upgrade keeps the ports, unless they change. The chart's test then names the lost port, and the option restores it.
plain_upgrades() {
  change_ports "${PORT_CHANGES[2]}" plain_upgrade
  change_ports "${PORT_CHANGES[2]} hushwire-solo-1:51820" plain_upgrade --set strict=false
  has_ports_of_release
  change_ports "${PORT_CHANGES[3]}" plain_upgrade
  helm_test_fails 'hushwire-solo-0 lacks the port 31840/'
  guide block:kubernetes-update-chart
  has_ports_of_release
  h uninstall hushwire
}

# plain_upgrade [ARGUMENT...]: updates the chart without the guide's option for the ports.
plain_upgrade() {
  with_edit 's/ --server-side=true//' guide block:kubernetes-update-chart "$@"
}

# change_ports CHANGE COMMAND...: writes a change to the site's files, and runs a command.
change_ports() {
  local values=${1%% *}
  echo "{service: {${values//=/: }}}" >hushwire-chart.yaml
  rm -f solo/1.private.key
  run <<<"hushwire init-site solo --address 172.29.96.10 ${1#* }"
  "${@:2}"
}

has_ports_of_release() {
  h get manifest hushwire >rendered.yaml
  has_ports rendered.yaml
}

# has_ports MANIFEST
has_ports() {
  local rendered present
  rendered=$(k create --dry-run=client --validate=false --output json --filename "$1" | ports)
  present=$(k get service hushwire-solo-0 --output json | ports)
  [[ $present == "${rendered:?}" ]] || fail "the chart renders $rendered, but the Service has $present"
}

# Prints the type and the ports of the Service in the JSON on standard input.
ports() {
  jq --compact-output 'select(.metadata.name == "hushwire-solo-0").spec |
    [.type, (.ports | map([.name, .protocol, .port, .targetPort // .port, .nodePort]) | sort)]'
}
