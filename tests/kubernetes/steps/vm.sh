# A VM joins one cluster, stays through a key rotation, and leaves. It is a booted Debian 12 on the switch of the nodes.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

readonly VM=192.0.2.30

# on_vm COMMAND: runs a command line there.
on_vm() {
  nsenter --target "$vm_init" --mount --net --pid --uts --ipc --cgroup -- env -i PATH=/usr/sbin:/usr/bin sh -ec "${1:?}"
}

# guide_on_vm NAME: types a block of the guides there.
guide_on_vm() {
  on_vm "$(guide_block "$1")"
}

save_file_on_vm() {
  guide block:kubernetes-vm-file
  on_vm 'cat >/etc/hushwire/hushwire.toml' <hushwire.toml
}

# Boots the VM, with the package and a running Alertmanager that has the pods' configuration. cluster.sh removes its cgroups.
boot_vm() {
  local disk=$KUBE_WORK/vm group
  vm_root=$disk/root group=$(findmnt --types cgroup2 --first-only --noheadings --output TARGET)/${KUBE_WORK##*/}
  mkdir -p "$disk"/{root,upper,overlay} "$group"
  mount -t overlay -o "lowerdir=$VM_TREE,upperdir=$disk/upper,workdir=$disk/overlay,redirect_dir=on" vm "$vm_root"
  mknod --mode 666 "$disk/tun" c 10 200
  add_host vm "${VM##*.}"
  cp --remove-destination "$KUBE_WORK/node3/resolv.conf" "$vm_root/etc/"
  k get service receiver --output 'jsonpath={.spec.clusterIP} receiver{"\n"}' >>"$vm_root/etc/hosts"
  configuration >"$vm_root/etc/prometheus/alertmanager.yml"
  cp "$VM_PACKAGE" "$vm_root/root/hushwire.deb"
  (
    echo 0 >"$group/cgroup.procs"
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --quiet --directory="$vm_root" --machine=vm --boot --register=no \
      --keep-unit --console=pipe --resolv-conf=off --link-journal=no --network-veth-extra=vm:eth0 --bind="$disk/tun:/dev/net/tun" \
      --capability=CAP_NET_ADMIN,CAP_IPC_LOCK --system-call-filter='landlock_create_ruleset landlock_add_rule landlock_restrict_self'
  ) </dev/null &
  nspawn=$!
  until_true pgrep --parent "$nspawn" --exact systemd
  vm_init=$(<last)
  until_true on_vm 'systemctl is-active multi-user.target'
  ip link set vm up master br0
  # With its default flags, Alertmanager needs a private address. The node routes to the receiver's Service.
  on_vm "ip address add $VM/24 dev eth0 && ip address add 10.1.0.30/32 dev eth0 && ip link set eth0 up &&
    ip route add default via 192.0.2.3 && systemctl start prometheus-alertmanager && dpkg --install /root/hushwire.deb"
}

vm_is_too_old() {
  boot_vm
  on_vm 'prometheus-alertmanager --version' | grep --fixed-strings 'version 0.25.'
  if guide_on_vm block:kubernetes-vm-version; then fail "the check accepts Debian 12's Alertmanager"; fi
  install "$KUBE_ALERTMANAGER" "$vm_root/usr/bin/"
  cp -r "${KUBE_ALERTMANAGER%/bin/*}/share/prometheus" "$vm_root/usr/share/"
  on_vm 'systemctl restart prometheus-alertmanager'
  guide_on_vm block:kubernetes-vm-version
}

vm_joins() {
  change_to_node_ports
  # The reader pastes all that the terminal shows.
  guide_on_vm block:kubernetes-vm-key >vm.toml 2>&1
  guide block:kubernetes-silence
  edit chart 'strict: prometheus'
  peer_names="$site vm"
  guide block:kubernetes-update-chart
  save_file_on_vm
  guide_on_vm block:kubernetes-vm-start
  sed -i "s#^ARGS=\"#&$(guide block:kubernetes-sites-label)#" "$vm_root/etc/default/prometheus-alertmanager"
  guide_on_vm block:kubernetes-vm-attach
  until_true guide_on_vm block:kubernetes-vm-check
  check_cluster
  end_silences
  until_true each sees 3
}

vm_through_rotation() {
  local before
  before=$(each disruptions)
  rotate_keys deliver_peers_to_vm
  each post_to_pod rotated-keys
  post rotated-keys $VM
  paged_once rotated 1
  until_true guide_on_vm block:kubernetes-vm-check
  [[ $(each disruptions) == "$before" ]] || fail 'a member was lost or restarted'
}

deliver_peers_to_vm() {
  local before
  before=$(config_hash "$POD-0")
  deliver
  each status_has ".configuration.hash != $before" || fail 'the wait has passed on the old file'
  save_file_on_vm
  on_vm 'hushwire reload'
}

# Its page also shows that it could have sent a duplicate before.
vm_leaves() {
  guide block:kubernetes-silence
  on_vm 'apt-get remove --yes hushwire'
  unset peer_names
  fails 'would lock vm out' guide block:kubernetes-update-chart
  deliver --set replace=vm
  each status_has '.peers | length == 1' || fail 'the wait has passed with the VM'
  check_cluster
  until_true each sees 2
  end_silences
  until_true post left $VM
  until_true is_notified left
  kill "$nspawn"
  wait "$nspawn"
  clear_site
}
