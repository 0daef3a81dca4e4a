#!/usr/bin/env bash
# Runs a command beside real Kubernetes clusters whose nodes are namespaces on one switch, without a link to the host's
# network. Needs root, cgroup v1 and micromamba. KEEP_LOGS=DIR keeps the logs of all servers.
#
# The command has kubectl and helm with one context for each cluster, and `on-node N COMMAND`. The nodes are 192.0.2.N,
# counted through all clusters. Names below example.org come from $KUBE_WORK/hosts. Nothing is pulled: the nodes have each
# --image, an image of each static --program, and prom/alertmanager and prom/prometheus from the binaries of Debian
# unstable. prom/alertmanager has busybox too, and sets no PATH. With the tag vendor, it has no shell, and its binaries are
# below /opt. $KUBE_ALERTMANAGER is its binary. helm is version 4, and the folder $KUBE_HELM_3 has the oldest version that the
# chart supports.
#
# A changed ConfigMap or Secret reaches a pod within seconds. On the --slow-node, it takes the usual minute or more; that node has
# the taint `slow`.
#
# The script calls itself: `main` on the host, `switch` in the namespaces of the control planes, `node` in those of a node.
set -Eeuo pipefail

readonly USAGE='usage: cluster.sh [--cluster NAME:NODES]... [--slow-node N] [--image TAR]... [--program IMAGE=FILE]...
                  COMMAND [ARGUMENT...]
       cluster.sh --download'
readonly SWITCH=192.0.2.254
readonly CONTROLLERS=(cpu cpuacct cpuset memory devices freezer blkio pids)
SELF=$(realpath "${BASH_SOURCE[0]}")
readonly SELF ROOT=${SELF%/tests/*}
readonly CACHE=${KUBE_CACHE:-$ROOT/target/kubernetes}

fail() {
  echo "cluster.sh: $*" >&2
  exit 1
}
trap 'fail "line $LINENO failed"' ERR

main() {
  local clusters=() images=() programs=() program folder status=0
  while (($#)); do
    case $1 in
      --cluster) clusters+=("${2:?$USAGE}") && shift 2 ;;
      --slow-node) export KUBE_SLOW_NODE=${2:?$USAGE} && shift 2 ;;
      --image) images+=("$(realpath -e "${2:?$USAGE}")") && shift 2 ;;
      --program) programs+=("${2:?$USAGE}") && shift 2 ;;
      --download) fill_cache; exit ;;
      -*) fail "$USAGE" ;;
      *) break ;;
    esac
  done
  (($#)) || fail "$USAGE"
  ((EUID == 0)) || fail 'needs root'
  [[ -f /sys/fs/cgroup/memory/tasks ]] || fail 'needs version 1 of cgroups'
  for program in ip iptables jq openssl catatonit pgrep; do
    command -v "$program" >/dev/null || fail "$program is not installed"
  done
  fill_cache
  for program in "${programs[@]}"; do
    folder=$CACHE/programs/${#images[@]}
    install -D --target-directory "$folder" "${program#*=}"
    image "$folder" "${program%%=*}" "{\"Entrypoint\": [\"/${program##*/}\"]}"
    images+=("$folder.tar")
  done

  KUBE_WORK=$(mktemp -d -t kubernetes.XXXXXX)
  trap clean EXIT
  trap 'exit 143' TERM INT HUP
  KUBE_IMAGES=$(printf '%s\n' "$CACHE"/images/*.tar "${images[@]}")
  export KUBE_WORK KUBE_IMAGES KUBE_CLUSTERS=${clusters[*]:-west:1}
  KUBE_ROLE=switch unshare --net --mount --pid --fork --kill-child --mount-proc -- bash "$SELF" "$@" <&0 &
  child=$!
  wait "$child" || status=$?
  child=
  exit "$status"
}

# Prints the cgroup of this run for a controller. It is below the caller's, whose limits stay in force.
cgroup() {
  echo "/sys/fs/cgroup/$1$(sed -n "s/^[0-9]*:$1://p" /proc/self/cgroup)/${KUBE_WORK##*/}"
}

# The kernel removes processes, mounts and networks with the namespaces. Only cgroups and one empty folder outlive them.
# The command may have created more cgroups with that folder's name.
clean() {
  [[ -z ${child-} ]] || { kill -KILL "$child" && wait "$child"; } 2>/dev/null || true
  await 'the end of the cgroups' find /sys/fs/cgroup -ignore_readdir_race -depth -type d -path "*/${KUBE_WORK##*/}*" -delete
  rmdir "$KUBE_WORK"
}

# await WHAT COMMAND...: repeats a command until it succeeds, for three minutes at most.
await() {
  local what=$1 end=$((SECONDS + 180))
  shift
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "timed out waiting for $what; KEEP_LOGS=DIR keeps the logs"
    sleep 1
  done
}

# start NAME COMMAND...: runs a server with a log of its own.
start() {
  "${@:2}" </dev/null >"$KUBE_WORK/logs/$1.log" 2>&1 &
}

fill_cache() {
  local debian=$CACHE/debian root vendor=$CACHE/images/vendor
  local common='"User": "65534:65534", "WorkingDir": "/alertmanager"'
  [[ ! -e $CACHE/complete || ! -e $vendor.tar ]] || return 0
  rm -rf "$CACHE"/{complete,images}
  mkdir -p "$CACHE"/{bin,images}
  [[ -x $CACHE/conda/bin/kubelet ]] || micromamba create --quiet --yes --prefix "$CACHE/conda" --channel conda-forge \
    kubernetes-{server,node,client}=1.34 kubernetes-helm=4 etcd coredns runc >&2
  micromamba create --quiet --yes --prefix "$CACHE/helm3" --channel conda-forge kubernetes-helm=3.17 >&2
  # Debian 12's containerd is too old for this Kubernetes, and for pods with a user namespace.
  "$ROOT/scripts/lib/unpack-unstable.sh" "$debian" containerd containernetworking-plugins prometheus{,-alertmanager} promtool busybox-static
  ln -sf "$CACHE"/conda/bin/{kube*,etcd,helm,coredns} "$debian"/usr/bin/{containerd*,ctr} "$CACHE"/conda/*bin/runc "$CACHE/bin/"

  root=$CACHE/images/pause
  install -D "$(command -v catatonit)" "$root/pause"
  image "$root" localhost/pause:1 '{"User": "65535", "Entrypoint": ["/pause", "-P"]}'

  root=$CACHE/images/alertmanager
  install -D "$debian/usr/bin/prometheus-alertmanager" "$root/bin/alertmanager"
  install "$debian/usr/bin/amtool" "$root/bin/"
  ldd "$root/bin/alertmanager" | grep -o '/[^ ]*' | xargs cp --parents --dereference --target-directory "$root"
  (cd "$debian" && cp -r --parents usr/share/prometheus "$root")
  install -d -o 65534 -g 65534 "$root/alertmanager"
  cp --archive --no-target-directory "$root" "$vendor"
  mkdir "$vendor/opt"
  mv "$vendor/bin" "$vendor/opt/"
  image "$vendor" prom/alertmanager:vendor "{$common, \"Entrypoint\": [\"/opt/bin/alertmanager\"], \"Env\": [\"PATH=/opt/bin:/bin\"]}"
  install "$debian/usr/bin/busybox" "$root/bin/"
  chroot "$root" /bin/busybox --install /bin
  image "$root" prom/alertmanager:latest "{$common, \"Entrypoint\": [\"/bin/alertmanager\"]}"

  root=$CACHE/images/prometheus
  install -D --target-directory "$root/bin" "$debian"/usr/bin/{prometheus,promtool}
  ldd "$root/bin/prometheus" | grep -o '/[^ ]*' | xargs cp --parents --dereference --target-directory "$root"
  image "$root" prom/prometheus:latest '{"User": "65534:65534", "Entrypoint": ["/bin/prometheus"], "Env": ["PATH=/bin"]}'
  touch "$CACHE/complete"
}

# image FOLDER NAME CONFIGURATION: replaces the folder with FOLDER.tar, an image of one layer.
image() {
  local parts=$1.parts sum
  mkdir -p "$parts"
  tar -C "$1" -cf "$parts/layer.tar" .
  sum=$(sha256sum <"$parts/layer.tar")
  jq --arg sum "sha256:${sum%% *}" --arg arch "$(dpkg --print-architecture)" \
    '{architecture: $arch, os: "linux", config: ., rootfs: {type: "layers", diff_ids: [$sum]}}' <<<"$3" >"$parts/config.json"
  jq -n --arg name "$2" '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]' >"$parts/manifest.json"
  tar -C "$parts" -cf "$1.tar" manifest.json config.json layer.tar
  rm -r "$1" "$parts"
}

switch() {
  local cluster name number numbers index=0 last=0 status=0
  unset KUBE_ROLE {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  mount -t tmpfs -o mode=755 kubernetes "$KUBE_WORK"
  mount -t tmpfs run /run
  mkdir "$KUBE_WORK"/{bin,logs}
  trap '[[ -z ${KEEP_LOGS-} ]] || { mkdir -p "$KEEP_LOGS" && cp "$KUBE_WORK"/logs/* "$KEEP_LOGS"; }' EXIT
  export PATH=$KUBE_WORK/bin:$CACHE/bin:$PATH KUBECONFIG=$KUBE_WORK/kubeconfig KUBECACHEDIR=$KUBE_WORK/cache
  export KUBE_ALERTMANAGER=$CACHE/debian/usr/bin/prometheus-alertmanager KUBE_HELM_3=$CACHE/helm3/bin
  cat >"$KUBE_WORK/bin/on-node" <<'END'
#!/bin/sh
holder=$(cat "$KUBE_WORK/node$1/pid") && shift
exec nsenter --target "$(pgrep --parent "$holder")" --net --mount --pid --uts -- "$@"
END
  chmod +x "$KUBE_WORK/bin/on-node"
  ip link set lo up
  ip link add br0 up type bridge
  ip address add "$SWITCH/24" dev br0
  touch "$KUBE_WORK/hosts"

  # One certificate is the authority and the server, and one token has all rights.
  openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=kubernetes -addext "subjectAltName=IP:$SWITCH,IP:10.96.0.1" \
    -keyout "$KUBE_WORK/key.pem" -out "$KUBE_WORK/cert.pem" 2>/dev/null
  echo "$(openssl rand -hex 16),admin,admin,system:masters" >"$KUBE_WORK/tokens"
  kubectl config set-credentials admin --token "$(cut -d, -f1 "$KUBE_WORK/tokens")" >/dev/null
  start etcd etcd --data-dir "$KUBE_WORK/etcd" --listen-client-urls http://127.0.0.1:2379 \
    --advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380
  for cluster in $KUBE_CLUSTERS; do
    name=${cluster%:*} numbers=$(seq $((last + 1)) $((last + ${cluster#*:})))
    control_plane "$name" $((++index))
    for number in $numbers; do
      add_node "$number" "$name" "$index" "$numbers"
      last=$number
    done
  done
  # Otherwise all nodes together get the CPU share of one process.
  echo $((last * 1024)) >"$(cgroup cpu)/cpu.shares"
  for number in $(seq "$last"); do
    await "node$number" kubectl --kubeconfig "$KUBE_WORK/node$number/kubeconfig" wait --for condition=Ready "node/node$number"
  done
  kubectl config use-context "${KUBE_CLUSTERS%%:*}" >/dev/null
  "$@" || status=$?
  exit "$status"
}

# control_plane NAME INDEX
control_plane() {
  local name=$1 port=$((6442 + $2)) dns=192.0.2.$((240 + $2)) dir=$KUBE_WORK/$1
  local key=$KUBE_WORK/key.pem cert=$KUBE_WORK/cert.pem
  mkdir "$dir"
  kubectl config set-cluster "$name" --server "https://$SWITCH:$port" --certificate-authority "$cert" >/dev/null
  kubectl config set-context "$name" --cluster "$name" --user admin >/dev/null
  kubectl config view --context "$name" --minify --flatten >"$dir/kubeconfig"
  # The range of Services is kubeadm's default. With the default timeout, a watch could end after 30 minutes.
  start "$name-apiserver" kube-apiserver --etcd-servers http://127.0.0.1:2379 --etcd-prefix "/$name" \
    --bind-address "$SWITCH" --advertise-address "$SWITCH" --secure-port "$port" --service-cluster-ip-range 10.96.0.0/12 \
    --tls-cert-file "$cert" --tls-private-key-file "$key" --token-auth-file "$KUBE_WORK/tokens" --authorization-mode RBAC \
    --service-account-key-file "$key" --service-account-signing-key-file "$key" --service-account-issuer "https://$SWITCH" \
    --kubelet-preferred-address-types InternalIP --allow-privileged --min-request-timeout 86400 \
    --feature-gates MutatingAdmissionPolicy=true --runtime-config admissionregistration.k8s.io/v1beta1=true
  await "the API server of $name" kubectl --context "$name" get --raw /readyz
  start "$name-controllers" kube-controller-manager --kubeconfig "$dir/kubeconfig" --leader-elect=false --secure-port 0 \
    --service-account-private-key-file "$key" --root-ca-file "$cert" --flex-volume-plugin-dir "$dir/volumes"
  start "$name-scheduler" kube-scheduler --kubeconfig "$dir/kubeconfig" --leader-elect=false --secure-port 0
  never_pull | kubectl --context "$name" apply -f - >/dev/null

  ip address add "$dns/24" dev br0
  # It forwards to no other server. The last block logs and denies all other names.
  cat >"$dir/Corefile" <<END
cluster.local {
  bind $dns
  kubernetes {
    kubeconfig $dir/kubeconfig $name
  }
}
example.org {
  bind $dns
  hosts $KUBE_WORK/hosts {
    reload 1s
  }
}
. {
  bind $dns
  log
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
  start "$name-dns" coredns -conf "$dir/Corefile"
}

# Kubernetes pulls an image without a tag at each start. With this policy, such manifests run as they are.
never_pull() {
  cat <<'END'
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: never-pull}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: >
          Object{spec: Object.spec{
            containers: object.spec.containers.map(c, Object.spec.containers{name: c.name, imagePullPolicy: "Never"}),
            initContainers: object.spec.?initContainers.orValue([]).map(c,
              Object.spec.initContainers{name: c.name, imagePullPolicy: "Never"})}}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: never-pull}
spec: {policyName: never-pull}
END
}

# add_node NUMBER CLUSTER INDEX NEIGHBOURS
add_node() {
  local dir=$KUBE_WORK/node$1 controller group groups=() level
  mkdir "$dir"
  cp "$KUBE_WORK/$2/kubeconfig" "$dir/"
  for controller in "${CONTROLLERS[@]}"; do
    group=$(cgroup "$controller")/node$1
    mkdir -p "$group"
    groups+=("$group/cgroup.procs")
    [[ $controller == cpuset ]] || continue
    for level in "${group%/*}" "$group"; do
      cat "$level/../cpuset.cpus" >"$level/cpuset.cpus"
      cat "$level/../cpuset.mems" >"$level/cpuset.mems"
    done
  done
  ip netns add "node$1"
  ip link add "node$1" up master br0 type veth peer name eth0 netns "node$1"
  (
    for group in "${groups[@]}"; do echo 0 >"$group"; done
    KUBE_ROLE=node exec nsenter --net="/run/netns/node$1" \
      unshare --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc -- bash "$SELF" "$@"
  ) </dev/null >"$KUBE_WORK/logs/node$1.log" 2>&1 &
  echo $! >"$dir/pid"
}

# node NUMBER CLUSTER INDEX NEIGHBOURS
node() {
  local name=node$1 dir=$KUBE_WORK/node$1 dns=192.0.2.$((240 + $3)) other image pace='syncFrequency: 2s'
  [[ $1 != "${KUBE_SLOW_NODE-}" ]] || pace='registerWithTaints: [{key: slow, effect: NoSchedule}]'
  hostname "$name"
  node_mounts
  echo "nameserver $dns" >"$dir/resolv.conf"
  ip link set lo up
  ip link set eth0 up
  ip address add "192.0.2.$1/24" dev eth0
  ip route add default via "$SWITCH"
  for other in $4; do
    [[ $other == "$1" ]] || ip route add "10.244.$other.0/24" via "192.0.2.$other"
  done
  # As with flannel: pods of a cluster see each other's addresses, and all others see the node's.
  sysctl --quiet net.ipv4.ip_forward=1
  iptables -t nat -A POSTROUTING -s "10.244.$1.0/24" ! -d 10.244.0.0/16 -j MASQUERADE
  mkdir -p "$dir"/{cni,registries/_default}
  cat >"$dir/cni/pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
  # Even a pull by hand stays on the node.
  echo 'server = "http://127.0.0.1:1"' >"$dir/registries/_default/hosts.toml"
  cat >"$dir/containerd.toml" <<END
version = 3
imports = []
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
[plugins."io.containerd.cri.v1.images"]
pinned_images.sandbox = "localhost/pause:1"
registry.config_path = "$dir/registries"
[plugins."io.containerd.cri.v1.runtime"]
restrict_oom_score_adj = true
cni = {bin_dirs = ["$CACHE/debian/usr/lib/cni"], conf_dir = "$dir/cni"}
END
  start "$name-containerd" containerd --config "$dir/containerd.toml"
  await containerd ctr version
  while read -r image; do
    ctr --namespace k8s.io images import --local "$image"
  done <<<"$KUBE_IMAGES"

  cat >"$dir/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$dns]
clusterDomain: cluster.local
resolvConf: $dir/resolv.conf
volumePluginDir: $dir/volumes
failCgroupV1: false
failSwapOn: false
$pace
protectKernelDefaults: true
oomScoreAdj: $(</proc/self/oom_score_adj)
maxOpenFiles: $(ulimit -Hn)
END
  KUBE_ROLE=kubelet start "$name-kubelet" unshare --mount --propagation unchanged -- bash "$SELF" \
    --config "$dir/kubelet.yaml" --kubeconfig "$dir/kubeconfig" --node-ip "192.0.2.$1"
  # With 0, kube-proxy leaves the size of the host's table of connections alone.
  start "$name-proxy" kube-proxy --kubeconfig "$dir/kubeconfig" --cluster-cidr 10.244.0.0/16 --conntrack-max-per-core 0 \
    --oom-score-adj "$(</proc/self/oom_score_adj)"
  wait
}

# The host's root is read-only on a node, so that a hostPath leaves nothing there.
node_mounts() {
  local folder controller
  for folder in /run /var/lib /var/log /dev/net; do
    mount -t tmpfs -o mode=755 "node-${folder##*/}" "$folder"
  done
  # The mode that udev gives it.
  mknod --mode 666 /dev/net/tun c 10 200
  umount --lazy /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs cgroups /sys/fs/cgroup
  for controller in "${CONTROLLERS[@]}"; do
    mkdir "/sys/fs/cgroup/$controller"
    mount -t cgroup -o "$controller" cgroup "/sys/fs/cgroup/$controller"
  done
  mount -o remount,bind,ro /
  mount --make-rshared /
  export TMPDIR=/run XDG_RUNTIME_DIR=/run
}

# The kubelet wants six settings of the whole kernel. It reads files with these values, and the kernel keeps its own.
run_kubelet() {
  local setting file
  mount --make-private /proc
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
  exec kubelet "$@"
}

case ${KUBE_ROLE-} in
  switch) switch "$@" ;;
  node) node "$@" ;;
  kubelet) run_kubelet "$@" ;;
  *) main "$@" ;;
esac
