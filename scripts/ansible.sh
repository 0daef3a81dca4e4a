#!/usr/bin/env bash
# Tests the Ansible role of config/ansible on three booted Debian trees, with Debian's Alertmanager and Docker.
#
#      Ansible               machine1.example.org     machine2.example.org     machine3.example.org
#   192.0.2.254/24               192.0.2.1/24             192.0.2.2/24             192.0.2.3/24
#         |                           |                        |                        |
#         +------------------------ bridge ---------------------------------------------+
#
# Needs root, and installs Ansible and Molecule below target/. Each scenario of config/ansible/molecule gets its own machines,
# and two run at a time:
#
#   new_cluster                    a new Docker cluster, common mistakes, and day-two operations
#   new_services                   a new cluster of services, and a machine that gets Alertmanager after hushwire
#   default, services              migrating live containers or services, and the rollback
#   proxied                        migrating from HAProxy and socat, the rollback onto a leftover socket, and a refused switch
#   switch_docker, switch_service  switch.yml, and its rollback
#   switch_entrypoints             switch.yml for containers with their own entrypoints
#   unusual_services               firewalld, root's uid, two overlays, one running member, a password, and a limited rollback
#   unusual_containers             firewalld, containers that `docker` cannot inspect, and a wrong start script
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE='usage: scripts/ansible.sh [--short | COMMAND...]
  --short  only the lints, the order of a rollback, and the rolling restart
           and the switch of a live cluster in Docker
  COMMAND  runs beside the machines instead of the tests, such as
           molecule test --scenario-name services
  PACKAGE  in the environment: a Debian package, instead of a new build'
readonly PROGRAMS='ip:iproute2 unshare:util-linux ssh:openssh-client virtualenv:virtualenv openssl:openssl unzip:unzip
  tcpdump:tcpdump'
readonly WORK=target/ansible
# The version of the PyPI package `ansible`, which bundles the collection community.docker.
readonly BUNDLE=12.3.0

main() {
  if [[ ${1-} == inside ]]; then
    shift
    inside "$@"
    return
  fi
  [[ ${1-} != -* || $* == --short ]] || { echo "$USAGE" >&2; exit 2; }
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  ((EUID == 0)) || { echo 'only root can boot a system' >&2; exit 1; }
  . scripts/lib/common.sh
  # shellcheck disable=SC2086
  programs $PROGRAMS
  mkdir -p "$WORK/machines"
  install_ansible
  install_collection
  TREE=$(tests/boot/tree.sh)
  download_additions
  HUSHWIRE_PACKAGE=$(realpath "${PACKAGE:-$(scripts/package.sh)}")
  CGROUPS=$(awk '$3 == "cgroup2" {print $2; exit}' /proc/mounts)
  [[ $CGROUPS ]] || { echo 'the machines need a mounted cgroup2 file system' >&2; exit 1; }
  export TREE HUSHWIRE_PACKAGE CGROUPS
  trap 'find /sys/fs/cgroup -ignore_readdir_race -depth -type d -path "*/hushwire-ansible-$$-*" -delete' EXIT
  case ${1-} in
    '')
      lint
      test_batches
      test_scenarios default switch_docker
      test_scenarios new_cluster services
      test_scenarios new_services proxied
      test_scenarios switch_service switch_entrypoints
      test_scenarios unusual_services unusual_containers
      ;;
    --short)
      lint
      test_batches
      MACHINES='1 2' test_scenarios default switch_docker
      ;;
    *) with_machines command "$@" ;;
  esac
}

# It checks a copy, because rollback.yml imports a file that the user writes.
lint() (
  copy=$(mktemp -d)
  trap 'rm -r "$copy"' EXIT
  cp -r config/ansible/. "$copy"
  cd "$copy"
  cp molecule/default/tasks/old.yml old-tasks.yml
  ANSIBLE_ROLES_PATH=$PWD/roles ansible-lint --offline --strict --profile production
)

# Plays rollback.yml for three local hosts, with a role that only fills the group of step 2, and compares its batches.
test_batches() (
  copy=$(mktemp -d)
  trap 'rm -r "$copy"' EXIT
  cp config/ansible/rollback.yml "$copy"
  cd "$copy"
  mkdir -p roles/hushwire/tasks
  echo '[]' | tee roles/hushwire/tasks/rollback_{member,end}.yml >/dev/null
  echo '[{group_by: {key: hushwire_members}}]' >roles/hushwire/tasks/rollback_begin.yml
  echo '[{debug: {msg: "batch={{ ansible_play_batch | length }}"}, run_once: true}]' >old-tasks.yml
  has_batches '1 1 1' ''
  has_batches '1 2' '' --extra-vars hushwire_quick_restart=true
  has_batches '1 2' 'hushwire_quick_restart: true'
)

# has_batches SIZES VARIABLE [OPTION...]: with that variable in the inventory.
has_batches() {
  local sizes
  echo "alertmanager: {hosts: {a: , b: , c: }, vars: {ansible_connection: local, ansible_become: false, $2}}" >inventory.yml
  sizes=$(ANSIBLE_GATHERING=explicit ansible-playbook --inventory inventory.yml rollback.yml "${@:3}" </dev/null |
    sed -n 's/.*"batch=\([0-9]*\)".*/\1/p' | xargs)
  [[ $sizes == "$1" ]] || { echo "with ${*:2}, rollback.yml restarts batches of $sizes, and not of $1" >&2; return 1; }
}

# test_scenarios SCENARIO...: prints the output of each when all have ended.
test_scenarios() {
  local scenario failed=()
  local -A pids
  for scenario; do
    with_machines "$scenario" molecule test --scenario-name "$scenario" >"$WORK/$scenario.log" 2>&1 &
    pids[$scenario]=$!
  done
  for scenario; do wait "${pids[$scenario]}" || failed+=("$scenario"); done
  for scenario; do cat "$WORK/$scenario.log"; done
  ((${#failed[@]} == 0)) || { echo "failed: ${failed[*]}; see $WORK/SCENARIO.log" >&2; return 1; }
}

# with_machines NAME COMMAND...: the machines end with their process namespace.
with_machines() {
  GROUP=hushwire-ansible-$$-$1 in_namespaces unshare --pid --fork --kill-child --mount-proc \
    scripts/ansible.sh inside "${@:2}"
}

# Downloads the packages that Ansible and the scenarios need, and the tree lacks, again when the tree or this list may have changed.
download_additions() {
  [[ ! $WORK/debs/complete -nt $TREE || scripts/ansible.sh -nt $WORK/debs/complete ]] || return 0
  rm -rf "$WORK/debs"
  mkdir -p "$WORK/debs/partial"
  # One dead source fails the update. If we need that source, the download fails by itself.
  flock scripts/lib/apt-install.sh apt-get update --quiet=2 || true
  flock scripts/lib/apt-install.sh apt-get install --quiet=2 --yes --download-only --no-install-recommends -o APT::Sandbox::User=root \
    -o "Dir::State::status=$TREE/var/lib/dpkg/status" -o "Dir::Cache::archives=$PWD/$WORK/debs" \
    -o Dir::Cache::pkgcache= openssh-server python3-apt python3-requests haproxy socat sudo netcat-openbsd
  # new_services installs it as a user would.
  mkdir "$WORK/debs/later"
  (cd "$WORK/debs/later" && apt-get download --quiet=2 -o APT::Sandbox::User=root prometheus-alertmanager)
  touch "$WORK/debs/complete"
}

# Installs the versions of requirements.txt, again when that file changes.
install_ansible() {
  local requirements=config/ansible/molecule/requirements.txt
  PATH=$PWD/$WORK/python/bin:$PATH
  # Python compiles only the few modules that it imports, and must keep the result for the next playbook.
  unset PYTHONDONTWRITEBYTECODE
  cmp --silent "$requirements" "$WORK/python/requirements.txt" && return
  notice "installing from PyPI to $WORK: Ansible, Molecule and their linter"
  virtualenv --quiet --clear "$WORK/python"
  pip install --quiet --no-compile --requirement "$requirements"
  cp "$requirements" "$WORK/python/"
}

# Unpacks community.docker for the user's tasks. The bundle's other collections would only slow each start of Molecule.
install_collection() {
  local at=$PWD/$WORK/collections-$BUNDLE
  export ANSIBLE_COLLECTIONS_PATH=$at
  [[ ! -d $at ]] || return 0
  notice "installing from PyPI to $WORK: the collection community.docker"
  pip download --quiet --no-deps --dest "$at.partial" "ansible==$BUNDLE"
  unzip -qo "$at.partial"/*.whl 'ansible_collections/community/docker/*' -d "$at.partial"
  rm "$at.partial"/*.whl
  mv "$at.partial" "$at"
}

inside() {
  local number machines=${MACHINES:-1 2 3}
  mount -t tmpfs machines "$WORK/machines"
  mount -t tmpfs -o mode=755 run /run
  echo '127.0.0.1 localhost' >"$WORK/machines/hosts"
  for number in 1 2 3; do echo "192.0.2.$number machine$number.example.org"; done >>"$WORK/machines/hosts"
  mount --bind "$WORK/machines/hosts" /etc/hosts
  ssh-keygen -q -t ed25519 -N '' -f "$WORK/machines/key"
  ip link add bridge type bridge
  ip link set bridge up
  ip address add 192.0.2.254/24 dev bridge
  install_additions
  for number in $machines; do boot "$number" </dev/null >"$WORK/machines/console$number" 2>&1 & done
  export PAGES=$PWD/$WORK/machines/pages
  receive_pages &
  for number in $machines; do wait_for_ssh "$number"; done

  export ANSIBLE_REMOTE_USER=root ANSIBLE_PRIVATE_KEY_FILE=$PWD/$WORK/machines/key ANSIBLE_HOST_KEY_CHECKING=False
  export ANSIBLE_SSH_COMMON_ARGS='-o UserKnownHostsFile=/dev/null'
  export ANSIBLE_PIPELINING=True ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3
  # The machines of all scenarios have the same names, so they must not share connections.
  export ANSIBLE_SSH_CONTROL_PATH_DIR=/run/ssh-control ANSIBLE_HOME=$PWD/$WORK/machines/home
  cd config/ansible
  "$@"
}

# overlay NAME LOWER: mounts a writable copy of a tree at NAME/root, which exists only in memory.
overlay() {
  local at=$WORK/machines/$1
  mkdir -p "$at"/{root,upper,work}
  mount -t overlay -o "lowerdir=$2,upperdir=$at/upper,workdir=$at/work" overlay "$at/root"
}

# Installs the additions into a layer that all machines share.
install_additions() {
  local root=$WORK/machines/base/root
  overlay base "$TREE"
  cp "$WORK"/debs/*.deb "$root/tmp/"
  mount --bind /dev "$root/dev"
  DEBIAN_FRONTEND=noninteractive chroot "$root" sh -c 'dpkg --install /tmp/*.deb' >"$WORK/machines/base/log" 2>&1 ||
    { cat "$WORK/machines/base/log" >&2; exit 1; }
  rm -f "$root/etc/systemd/system/multi-user.target.wants/haproxy.service"
  umount "$root/dev" "$root"
}

# Receives notifications, and appends the name of each alert to $PAGES.
receive_pages() {
  python3 -u -c '
import http.server, json
class Pager(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["groupLabels"]["alertname"])
        self.send_response_only(200)
        self.end_headers()
http.server.HTTPServer(("", 9099), Pager).serve_forever()' >"$PAGES"
}

# boot NUMBER
boot() {
  local name=machine$1 at=$PWD/$WORK/machines/$1
  overlay "$1" "$WORK/machines/base/upper:$TREE"
  install -D -m 600 "$WORK/machines/key.pub" "$at/root/root/.ssh/authorized_keys"
  cp "$WORK/machines/hosts" "$at/root/etc/hosts"
  printf '%s\n' '[Match]' Name=eth0 '[Network]' "Address=192.0.2.$1/24" IPv6AcceptRA=no \
    >"$at/root/etc/systemd/network/eth0.network"
  systemctl --root="$at/root" enable --quiet systemd-networkd
  # udev gives this device the same mode.
  mknod -m 666 "$at/tun" c 10 200
  # The layers of containers cannot be on an overlayfs.
  mkdir "$at/docker"
  # Two systemds cannot share a control group.
  mkdir "$CGROUPS/$GROUP-$name"
  echo "$BASHPID" >"$CGROUPS/$GROUP-$name/cgroup.procs"
  # systemd-nspawn refuses these system calls: Landlock needs the first three, Docker the others.
  SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --quiet --directory="$at/root" --machine="$name" \
    --boot --register=no --keep-unit --network-veth-extra="$name:eth0" --console=pipe \
    --capability=CAP_NET_ADMIN,CAP_IPC_LOCK --bind="$at/tun:/dev/net/tun" --bind="$at/docker:/var/lib/docker" \
    --system-call-filter='landlock_create_ruleset landlock_add_rule landlock_restrict_self add_key keyctl bpf'
}

wait_for_ssh() {
  local end=$((SECONDS + 120))
  until { ip link set "machine$1" master bridge up && (: <"/dev/tcp/192.0.2.$1/22"); } 2>/dev/null; do
    ((SECONDS < end)) || { cat "$WORK/machines/console$1" >&2; echo "machine$1 does not boot" >&2; exit 1; }
    sleep 0.1
  done
}

main "$@"
