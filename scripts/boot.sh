#!/usr/bin/env bash
# Tests the packages on booted machines, with Debian's own Alertmanager, Docker and podman.
#
# Each step of tests/boot/steps.txt gets a fresh machine. Needs root and some minutes. The first run takes longer: it
# downloads a tree of 150 MB for each release, and builds the package of the last release.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE='usage: [JOBS=3] scripts/boot.sh [--gate | --short] [RELEASE] [STEP...]
       scripts/boot.sh --list
  --gate   runs the steps of .ci/run instead of the long ones
  --short  runs those, and the short steps
  --list   lists the steps
  RELEASE  a Debian release, such as trixie; default: that of this host
  STEP     runs only these steps
  JOBS     how many steps run at a time'
readonly PROGRAMS='ip:iproute2 unshare:util-linux nsenter:util-linux flock:util-linux ping:iputils-ping perl:perl-base
  tcpdump:tcpdump curl:curl prometheus-alertmanager:prometheus-alertmanager amtool:prometheus-alertmanager
  prometheus:prometheus busybox:busybox-static nft:nftables openssl:openssl socat:socat haproxy:haproxy sudo:sudo jq:jq
  nc.openbsd:netcat-openbsd'

# The table of steps, and the running steps: their names by process id, and their start times.
declare -A form schedule old_version description running=() started
names=() chosen=() failed=() not_run=()

main() {
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  read_table
  choose "$@"
  ((EUID == 0)) || { echo 'only root can boot a system' >&2; exit 1; }
  # shellcheck disable=SC2086
  programs $PROGRAMS
  tree=$(tests/boot/tree.sh "$release")
  cgroups=$(awk '$3 == "cgroup2" {print $2; exit}' /proc/mounts)
  [[ $cgroups ]] || { echo 'the machines need a mounted cgroup2 file system' >&2; exit 1; }
  run=$(mktemp --directory "$PWD/target/boot/run.XXXXXX")
  trap clean_up EXIT
  trap 'exit 130' INT TERM HUP
  collect_packages
  forget_proxy
  run_steps
  report
}

read_table() {
  local name rest
  while read -r name rest; do
    [[ $name != '#'* ]] || continue
    names+=("$name")
    read -r "form[$name]" "schedule[$name]" "old_version[$name]" "description[$name]" <<<"$rest"
  done <tests/boot/steps.txt
}

# choose ARGUMENT...: sets $release and $chosen.
choose() {
  local word name wanted=long
  release=
  for word; do
    case $word in
      --help | -h) echo "$USAGE" && exit ;;
      --list) list && exit ;;
      --gate) wanted=gate ;;
      --short) wanted='gate short' ;;
      -* | '') refuse "$USAGE" ;;
      *_*)
        [[ ${form[$word]-} ]] || refuse "there is no step $word: see scripts/boot.sh --list"
        [[ " ${chosen[*]} " == *" $word "* ]] || chosen+=("$word")
        ;;
      *)
        [[ -z $release ]] || refuse "$USAGE"
        release=$word
        ;;
    esac
  done
  [[ ${JOBS:=3} =~ ^[1-9][0-9]*$ ]] || refuse "$USAGE"
  # shellcheck source=/dev/null
  release=${release:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
  if ((${#chosen[@]})); then
    for name in "${chosen[@]}"; do
      can_run "$name" || refuse "$name needs podman 5: scripts/boot.sh trixie $name"
      has_old_version "$name" || refuse "$name needs git's history: run it in a full clone"
    done
    return
  fi
  for name in "${names[@]}"; do
    [[ " $wanted " == *" ${form[$name]} "* ]] || continue
    if ! can_run "$name"; then
      not_run+=("$release has no podman 5: $name")
    elif ! has_old_version "$name"; then
      not_run+=("it needs git's history: $name")
    else
      chosen+=("$name")
    fi
  done
}

refuse() {
  echo "$1" >&2
  exit 2
}

list() {
  local name
  for name in "${names[@]}"; do
    printf '%-28s %-6s %s\n' "$name" "${form[$name]}" "${description[$name]}"
  done
}

# Quadlet units for pods need podman 5.
can_run() {
  [[ $1 != podman_* || $release != bookworm ]]
}

# has_old_version STEP: returns true unless the step needs the last release, and that cannot be built here.
has_old_version() {
  [[ ${old_version[$1]} == - ]] || has_history
}

collect_packages() {
  local name package
  # scripts/test.sh has just built them.
  if [[ -z ${HAS_RELEASE-} ]]; then
    scripts/package.sh >/dev/null
    scripts/package.sh --rpm >/dev/null
  fi
  cp "target/packages/hushwire_$VERSION-1_$(debian_arch).deb" "$run/new.deb"
  cp "target/packages/hushwire-$VERSION-1.$ARCH.rpm" "$run/new.rpm"
  cp target/image/hushwire "$run/"
  for name in "${chosen[@]}"; do
    [[ $name != *_with_@(label|names) ]] || collect_newer_alertmanager
    [[ ${old_version[$name]} == last ]] || continue
    package=$(tests/boot/old-package.sh "$LAST_COMMIT")
    ln -sf "$package" "$run/last.deb"
  done
}

collect_newer_alertmanager() {
  local binary=target/boot/unstable/usr/bin/prometheus-alertmanager
  [[ -x $binary ]] || scripts/lib/unpack-unstable.sh target/boot/unstable prometheus-alertmanager
  cp "$binary" "$run/newer-alertmanager"
}

run_steps() {
  local name
  # Each step mounts a file system of its own here.
  mkdir "$run/scratch"
  for name in "${chosen[@]}"; do
    [[ ${schedule[$name]} != alone ]] || wait_for_fewer_than 1
    start "$name"
    if [[ ${schedule[$name]} == alone ]]; then wait_for_fewer_than 1; else wait_for_fewer_than "$JOBS"; fi
  done
  wait_for_fewer_than 1
}

start() {
  unshare --pid --kill-child --mount-proc --net --mount --propagation private \
    tests/boot/step.sh "$1" "$tree" "$run" "$cgroups/hushwire-boot-$$-$1" </dev/null >"$run/$1.log" 2>&1 &
  running[$!]=$1
  started[$1]=$SECONDS
}

# wait_for_fewer_than COUNT: prints the output of the steps that end meanwhile.
wait_for_fewer_than() {
  local pid name
  while ((${#running[@]} >= $1)); do
    sleep 0.2
    for pid in "${!running[@]}"; do
      ! kill -0 "$pid" 2>/dev/null || continue
      name=${running[$pid]}
      unset "running[$pid]"
      printf '\n== %s: %s (%d s; its machines used %d s of CPU time)\n' "$name" "${description[$name]}" \
        $((SECONDS - ${started[$name]})) "$(cpu_seconds "$name")"
      cat "$run/$name.log"
      if ! wait "$pid"; then
        failed+=("$name")
        [[ -s $run/$name.reason ]] || echo "it gave no reason: $(tail -n 5 "$run/$name.log")" >"$run/$name.reason"
        echo "Failed: $name: $(<"$run/$name.reason")"
      fi
    done
  done
}

# cpu_seconds STEP: prints the CPU time of the step's booted machines, each of which has a control group.
cpu_seconds() {
  { cat "$cgroups/hushwire-boot-$$-$1"-[0-9]/cpu.stat 2>/dev/null || true; } |
    awk '$1 == "usage_usec" { sum += $2 } END { printf "%.0f", sum / 1e6 }'
}

# Ends with the failures in about 30 lines, because the summary of scripts/test.sh repeats only the last 40.
report() {
  local name lines
  echo
  ((${#not_run[@]} == 0)) || printf 'NOT RUN, because %s\n' "${not_run[@]}"
  if ((${#failed[@]} == 0)); then
    echo "All good: ${#chosen[@]} of ${#chosen[@]} steps passed in $SECONDS s."
    return
  fi
  lines=$((30 / ${#failed[@]}))
  for name in "${failed[@]}"; do
    printf 'Failed: %s: ' "$name"
    head -n $((lines > 0 ? lines : 1)) "$run/$name.reason"
  done
  echo "To repeat: scripts/boot.sh $release ${failed[*]}"
  exit 1
}

clean_up() {
  local pid end=$((SECONDS + 60))
  trap '' INT TERM HUP
  for pid in "${!running[@]}"; do
    echo "Interrupted: ${running[$pid]}" >&2
    kill -KILL "$pid" 2>/dev/null || true
    wait "$pid" 2>/dev/null || true
  done
  # A cgroup is busy until the kernel has ended its processes.
  until remove_cgroups 2>/dev/null; do
    ((SECONDS < end)) || { remove_cgroups || true; break; }
    sleep 0.2
  done
  rm -r --one-file-system "$run"
}

# systemd-nspawn also creates them in the hierarchies of version 1.
remove_cgroups() {
  find /sys/fs/cgroup -ignore_readdir_race -depth -type d -path "*/hushwire-boot-$$-*" -delete
}

main "$@"
