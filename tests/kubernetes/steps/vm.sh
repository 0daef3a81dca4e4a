# A VM beside a cluster.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# The VM is the namespace of the switch. scripts/boot.sh tests the two systemd commands of the guide.
vm() {
  local config=(--config "$work/vm/hushwire.toml")
  guide_block block:kubernetes-vm-key | sed "s#hushwire init#& ${config[*]}#" | run
  for site in west east; do
    edit chart 'strict: root'
    guide block:kubernetes-vm-peers
  done
  cp hushwire.toml vm/
  mount --bind "$KUBE_WORK/hosts" /etc/hosts
  export STATE_DIRECTORY=$work/vm/state
  hushwire up "${config[@]}" &
  started+=("$!")
  echo '{route: {receiver: none}, receivers: [{name: none}]}' >vm/alertmanager.yml
  hushwire exec "${config[@]}" -- "$KUBE_ALERTMANAGER" --config.file=vm/alertmanager.yml --storage.path=vm/data \
    "--cluster.label=$label" &
  started+=("$!")
  until_true everywhere sees 6
  until_true hushwire doctor "${config[@]}"
  # Alertmanager leaves while it has the tunnel.
  kill "${started[1]}"
  wait "${started[1]}" || true
  kill "${started[0]}"
  started=()
}
