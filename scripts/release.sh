#!/usr/bin/env bash
# Builds the files of a release in target/packages: packages for Debian and for RPM, a container image and a tarball,
# which contain the same static program, the Helm chart, and their checksums.
#
# Two builds of one commit by the same tools are equal, byte for byte.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE='usage: [ARCH=aarch64] scripts/release.sh [--no-advisories] [--verify] [--image NAME]
  --no-advisories  omits the check for known vulnerabilities, which needs GitHub
  --verify         builds the last commit again in another folder, and compares
  --image NAME     the image for the examples in the chart; by default they have none
  ARCH             an architecture other than that of this machine'

main() {
  local advisories=advisories verify=''
  published=
  while (($#)); do
    case $1 in
      --image) published=${2:?"$USAGE"} && shift ;;
      --no-advisories) advisories= ;;
      --verify) verify=yes ;;
      *) echo "$USAGE" >&2 && exit 2 ;;
    esac
    shift
  done
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  need_rust
  [[ -z $verify || -e .git ]] || lacks '--verify builds the last commit again, so it needs a git clone'
  # Debian's podman only recommends uidmap, but needs it without root.
  local needed=(podman:podman jq:jq)
  ((EUID == 0)) || needed+=(newuidmap:uidmap)
  programs "${needed[@]}"
  podman info >/dev/null || lacks 'The image needs podman, which does not work for this user: fix the error above, or use sudo'
  install_cargo_deny
  # shellcheck disable=SC2086
  deny check licenses bans sources $advisories

  rm -f target/packages/*{"$ARCH","$(debian_arch)"}* target/packages/*.asc
  scripts/package.sh
  scripts/package.sh --rpm
  committed=$(source_date)
  image
  tarball
  chart
  (cd target/packages && sha256sum -- hushwire* | tee SHA256SUMS)
  [[ -z $verify ]] || verify
}

# Both `docker load` and `podman load` read this file. podman adds random names of its build container, which are removed.
image() {
  local file=$PWD/target/packages/hushwire-$VERSION-image.$ARCH.tar name=docker.io/library/hushwire:$VERSION work
  work=$(mktemp -d)
  podman build --quiet --timestamp "$committed" --format docker --platform "linux/$(debian_arch)" \
    --tag "$name" "$(image_directory)" >/dev/null
  podman save --quiet --format docker-archive "$name" | tar --extract --directory "$work"
  podman rmi "$name" >/dev/null
  (
    cd "$work"
    jq --compact-output '{architecture, os, created, rootfs, config: .config | del(.Hostname, .Image),
      history: .history | map(del(.comment))}' "$(jq --raw-output '.[0].Config' manifest.json)" >config.json
    # The recipes of config/pod use the name without a version. podman adds localhost/ to both.
    jq --compact-output --arg name "hushwire:$VERSION" '.[0].Config = "config.json" |
      .[0].RepoTags = [$name, "hushwire:latest"]' manifest.json >new.json
    mv new.json manifest.json
    pack manifest.json config.json "$(jq --raw-output '.[0].Layers[0]' manifest.json)" >"$file"
  )
  rm -r "$work"
  echo "${file#"$PWD/"}"
}

# pack FILE... writes a tar archive that depends only on names and contents.
pack() {
  tar --create --sort=name --mtime="@$committed" --mode=u=rwX,go=rX --owner=0 --group=0 --numeric-owner "$@"
}

# The tarball has what scripts/install.sh needs.
tarball() {
  local name=hushwire-$VERSION.$ARCH work
  work=$(mktemp -d)
  mkdir "$work/$name"
  cp --parents --recursive LICENSE README.md config scripts/install.sh "$work/$name"
  cp "$(image_directory)"/{hushwire,copyright} "$work/$name"
  pack --directory "$work" "$name" | gzip --best --no-name >"target/packages/$name.tar.gz"
  rm -r "$work"
  echo "target/packages/$name.tar.gz"
}

# The format is that of `helm package`, whose archives are not reproducible. The chart runs no workload: the sidecar's image is
# in the values for Alertmanager's charts, which it includes as examples.
chart() {
  local file=target/packages/hushwire-$VERSION.tgz work tool
  work=$(mktemp -d)
  cp --recursive config/kubernetes/chart "$work/hushwire"
  cp LICENSE "$work/hushwire"
  install -D -m 644 -t "$work/hushwire/examples" config/kubernetes/*.yaml
  [[ -z $published ]] || sed -i "s|: &image .*|: \&image $published|" "$work"/hushwire/examples/*
  for tool in argocd flux; do
    install -D -m 644 -t "$work/hushwire/examples/gitops/$tool" "config/kubernetes/gitops/$tool"/*.yaml
  done
  pack --directory "$work" hushwire | gzip --best --no-name >"$file"
  rm -r "$work"
  echo "$file"
}

verify() {
  local here=$PWD other
  other=$(mktemp -d)
  git archive HEAD | tar --extract --no-same-owner --directory "$other"
  mkdir "$other/target"
  cp -r target/tools "$other/target/"
  SOURCE_DATE_EPOCH=$committed "$other/scripts/release.sh" --no-advisories ${published:+--image "$published"} >/dev/null
  (cd "$other/target/packages" && sha256sum --check --ignore-missing "$here/target/packages/SHA256SUMS") ||
    { echo "the builds in $here and $other differ" >&2; exit 1; }
  rm -rf "$other"
}

main "$@"
