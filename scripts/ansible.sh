#!/usr/bin/env bash
# Tests the Ansible role of config/ansible on three booted Debian trees, with Debian's own Alertmanager.
#
#      Ansible               machine1.example.org     machine2.example.org     machine3.example.org
#   192.0.2.254/24               192.0.2.1/24             192.0.2.2/24             192.0.2.3/24
#         |                           |                        |                        |
#         +------------------------ bridge ---------------------------------------------+
#
# Needs root and some minutes. The first run takes longer: it downloads Ansible and a tree of 300 MB.
# `scripts/ansible.sh COMMAND...` runs a command beside the machines instead of the tests, such as
# `ansible-playbook --inventory inventory.yml playbook.yml`.
set -euo pipefail

readonly PROGRAMS='mmdebstrap:mmdebstrap systemd-nspawn:systemd-container dpkg-shlibdeps:dpkg-dev ip:iproute2
  unshare:util-linux ssh:openssh-client virtualenv:virtualenv'
readonly WORK=target/ansible

main() {
  if [[ ${1-} == inside ]]; then
    shift
    inside "$@"
    return
  fi
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  ((EUID == 0)) || { echo 'only root can boot a system' >&2; exit 1; }
  . scripts/lib/common.sh
  # shellcheck disable=SC2086
  programs $PROGRAMS
  mkdir -p "$WORK/machines" /run/netns
  install_ansible
  if [[ ! -e $WORK/tree ]]; then
    rm -rf --one-file-system "$WORK/new"
    mmdebstrap --quiet --variant=minbase \
      --include=systemd,systemd-sysv,dbus,iproute2,nftables,openssh-server,python3-apt,prometheus-alertmanager \
      "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$WORK/new"
    mv "$WORK/new" "$WORK/tree"
  fi
  cp "$(scripts/package.sh)" "$WORK/hushwire.deb"
  if (($# == 0)); then
    (cd config/ansible && ansible-lint --offline --strict --profile production)
    set -- molecule test
  fi
  # The machines end with their process namespace.
  trap 'find /sys/fs/cgroup -depth -type d -path "*/hushwire-ansible-$$*" -exec rmdir {} +' EXIT
  export GROUP=hushwire-ansible-$$
  in_namespaces unshare --pid --fork --kill-child --mount-proc scripts/ansible.sh inside "$@"
}

# Installs the versions of requirements.txt, again when that file changes.
install_ansible() {
  local requirements=config/ansible/molecule/requirements.txt
  PATH=$PWD/$WORK/python/bin:$PATH
  cmp --silent "$requirements" "$WORK/python/requirements.txt" && return
  virtualenv --quiet --clear "$WORK/python"
  pip install --quiet --requirement "$requirements"
  cp "$requirements" "$WORK/python/"
}

inside() {
  local number
  mount -t tmpfs machines "$WORK/machines"
  mount -t tmpfs netns /run/netns
  echo '127.0.0.1 localhost' >"$WORK/machines/hosts"
  for number in 1 2 3; do echo "192.0.2.$number machine$number.example.org"; done >>"$WORK/machines/hosts"
  mount --bind "$WORK/machines/hosts" /etc/hosts
  ssh-keygen -q -t ed25519 -N '' -f "$WORK/machines/key"
  ip link add bridge type bridge
  ip link set bridge up
  ip address add 192.0.2.254/24 dev bridge
  for number in 1 2 3; do boot "$number"; done
  for number in 1 2 3; do wait_for_ssh "$number"; done

  export ANSIBLE_REMOTE_USER=root ANSIBLE_PRIVATE_KEY_FILE=$PWD/$WORK/machines/key ANSIBLE_HOST_KEY_CHECKING=False
  export ANSIBLE_SSH_COMMON_ARGS='-o UserKnownHostsFile=/dev/null'
  export ANSIBLE_PIPELINING=True ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3 HUSHWIRE_PACKAGE=$PWD/$WORK/hushwire.deb
  cd config/ansible
  "$@"
}

# boot NUMBER: boots a copy of the tree, which exists only in memory.
boot() {
  local name=machine$1 root=$WORK/machines/$1/root
  mkdir -p "$WORK/machines/$1"/{root,upper,work}
  mount -t overlay -o "lowerdir=$WORK/tree,upperdir=$WORK/machines/$1/upper,workdir=$WORK/machines/$1/work" overlay "$root"
  install -D -m 600 "$WORK/machines/key.pub" "$root/root/.ssh/authorized_keys"
  cp "$WORK/machines/hosts" "$root/etc/hosts"
  ip netns add "$name"
  ip link add "$name" type veth peer name eth0 netns "$name"
  ip link set "$name" master bridge up
  ip -n "$name" link set lo up
  ip -n "$name" link set eth0 up
  ip -n "$name" address add "192.0.2.$1/24" dev eth0
  # udev gives this device the same mode.
  [[ -e $WORK/tun ]] || mknod -m 666 "$WORK/tun" c 10 200
  # systemd-nspawn refuses the system calls of Landlock.
  in_own_group "$name" systemd-nspawn --quiet --directory="$root" --machine="$name" --boot --register=no --keep-unit \
    --network-namespace-path="/run/netns/$name" --capability=CAP_NET_ADMIN,CAP_IPC_LOCK \
    --bind="$PWD/$WORK/tun:/dev/net/tun" --console=pipe \
    --system-call-filter='landlock_create_ruleset landlock_add_rule landlock_restrict_self' \
    </dev/null >"$WORK/machines/$1/console" 2>&1 &
}

# in_own_group NAME COMMAND...: runs a command in a new control group, because two systemds cannot share one.
in_own_group() {
  local hierarchy group
  for hierarchy in /sys/fs/cgroup{,/systemd,/unified}; do
    [[ -e $hierarchy/cgroup.procs ]] || continue
    group=$hierarchy/$GROUP-$1
    mkdir "$group"
    echo "$BASHPID" >"$group/cgroup.procs"
  done
  shift
  exec "$@"
}

wait_for_ssh() {
  local end=$((SECONDS + 60))
  until (: <"/dev/tcp/192.0.2.$1/22") 2>/dev/null; do
    ((SECONDS < end)) || { cat "$WORK/machines/$1/console" >&2; echo "machine$1 does not boot" >&2; exit 1; }
    sleep 0.1
  done
}

main "$@"
