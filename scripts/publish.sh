#!/usr/bin/env bash
# Builds the release of this commit for amd64 and arm64, signs its RPMs and checksums, and pushes it to an OCI registry.
#
# oras does all pushes, so one login is enough. The image's tag is pushed last and marks the release as complete: an
# interrupted run can be repeated, and a complete release is never replaced.
set -euo pipefail
shopt -s inherit_errexit

readonly USAGE='usage: scripts/publish.sh --key KEY [OPTION...] REGISTRY/PATH
  --key KEY        the GnuPG key that signs the RPMs and SHA256SUMS: a fingerprint or an email
                   address. Its user id is the maintainer of the packages, unless MAINTAINER is set
  --plain-http     for a registry without TLS
  --no-advisories  omits the check for known vulnerabilities, which needs GitHub
  --binaries DIR   packages DIR/hushwire.x86_64 and DIR/hushwire.aarch64 instead of compiling
Log in first, with "docker login" or "oras login". Below REGISTRY/PATH, this pushes:
  hushwire:VERSION           the image
  charts/hushwire:VERSION    the Helm chart, whose examples name that image
  hushwire-packages:VERSION  the files of target/packages, which is built anew'
# The architectures, each with its e_machine in an ELF header.
declare -rA ARCHITECTURES=([x86_64]=62 [aarch64]=183)
# Docker's format, because that of OCI has no health check.
readonly DOCKER=application/vnd.docker HELM=application/vnd.cncf.helm

main() {
  parse_arguments "$@"
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  image=$registry/hushwire:$VERSION
  work=$(mktemp -d)
  trap 'rm -r "$work"' EXIT

  programs git:git gpg:gnupg jq:jq musl-gcc:musl-tools podman:podman rpmbuild:rpm rpmsign:rpm
  check_commit
  check_key
  find_maintainer
  [[ -z $BINARIES ]] || check_binaries
  install_oras
  check_registry

  rm -rf target/packages
  # The other architecture comes first, so that a missing cross compiler shows at once.
  local order=(aarch64 x86_64)
  [[ $(uname -m) != aarch64 ]] || order=(x86_64 aarch64)
  for ARCH in "${order[@]}"; do
    echo "building hushwire $VERSION for $ARCH"
    scripts/release.sh "${release_options[@]}" --image "$image" >/dev/null
  done
  sign_release
  # The builds take minutes, in which a file may have been edited or the version published.
  check_commit
  check_unpublished

  push_packages
  push_chart
  push_image
  cat <<END
Published:
  $image
  oci://$registry/charts/hushwire, version $VERSION
  $registry/hushwire-packages:$VERSION
Users need your public key to verify the packages. Give it to them outside the registry:
  gpg --export ${key@Q} >hushwire.gpg
END
}

parse_arguments() {
  key='' registry='' oras_options=() release_options=()
  export BINARIES=
  while (($#)); do
    case $1 in
      --help | -h) echo "$USAGE" && exit ;;
      --key) (($# > 1)) || usage '--key needs a value'; key=$2 && shift ;;
      --binaries) (($# > 1)) || usage '--binaries needs a value'; BINARIES=$(realpath --canonicalize-missing "$2") && shift ;;
      --plain-http) oras_options=("$1") ;;
      --no-advisories) release_options=("$1") ;;
      -*) usage "unknown option $1" ;;
      *) [[ -z $registry ]] || usage "unexpected argument $1"; registry=${1%/} ;;
    esac
    shift
  done
  [[ -n $registry ]] || usage 'name the registry'
  # Docker takes a first component without a dot or a port for a user of Docker Hub.
  [[ $registry =~ ^[a-z0-9.-]+(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$ && ${registry%%/*} =~ [.:]|^localhost$ ]] ||
    usage "\"$registry\" is not HOST[:PORT][/PATH] in lower case, such as registry.example.org/monitoring"
  [[ -n $key ]] || usage 'name the signing key with --key; "gpg --list-secret-keys" lists yours'
}

usage() {
  printf 'publish.sh: %s\n%s\n' "$1" "$USAGE" >&2
  exit 2
}

# fail LINE... prints an error, and exits.
fail() {
  printf 'publish.sh: %s\n' "$1" >&2
  (($# == 1)) || printf '%s\n' "${@:2}" >&2
  exit 1
}

# Untracked files count, and in config/ also ignored ones, because the tarball and the chart copy whole directories.
check_commit() {
  local changes ignored tags
  changes=$(git status --porcelain --untracked-files=normal) || fail 'a release is built from a git clone'
  [[ -z $changes ]] || fail 'the tree has uncommitted changes; commit or remove them:' "$changes"
  ignored=$(git ls-files --others config)
  [[ -z $ignored ]] || fail 'git ignores these files, but the release would contain them; move them out of config/:' "$ignored"
  tags=$(git tag --points-at HEAD 'v[0-9]*')
  [[ -z $tags ]] || grep --quiet --line-regexp --fixed-strings "v$VERSION" <<<"$tags" ||
    fail "this commit has the tag $tags, but Cargo.toml has the version $VERSION; make them agree"
}

# Only a signature shows that the key is usable: not expired, and with its passphrase.
check_key() {
  sign --status-file "$work/signed" </dev/null >/dev/null ||
    fail "cannot sign with the key \"$key\"; \"gpg --list-secret-keys\" lists yours"
  # Several keys can match an email address.
  fingerprint=$(awk '$2 == "SIG_CREATED" { print $NF }' "$work/signed")
}

find_maintainer() {
  local id
  id=$(gpg --list-keys --with-colons "$fingerprint" | awk -F : '$1 == "uid" && !found++ { print $10 }')
  # gpg escapes colons. An address without a name lends its first part.
  id=$(printf %b "$id" | sed -E 's/^<?([^ <>@]+)(@[^ <>]+)>?$/\1 <\1\2>/')
  export MAINTAINER=${MAINTAINER:-$id}
  [[ $MAINTAINER =~ ^[^\<\>]+\ \<[^\ @]+@[^\ @]+\>$ ]] ||
    fail "the packages need a maintainer, but \"$MAINTAINER\" is not \"NAME <EMAIL>\"; set MAINTAINER"
}

# rpm imports only an armored key. That copy is covered by the checksums, so users still need only one key from outside.
sign_release() (
  cd target/packages
  rpmsign --addsign --key-id "$fingerprint" --define "__gpg $(command -v gpg)" ./*.rpm >/dev/null
  gpg --armor --export "$fingerprint" >hushwire.asc
  sha256sum -- hushwire* >SHA256SUMS
  sign <SHA256SUMS >SHA256SUMS.asc
)

sign() {
  gpg --local-user "$key" --armor --detach-sign "$@"
}

check_binaries() {
  local arch file
  for arch in "${!ARCHITECTURES[@]}"; do
    file=$BINARIES/hushwire.$arch
    [[ -x $file && $(od --address-radix=n --format=u2 --skip-bytes=18 --read-bytes=2 "$file") -eq ${ARCHITECTURES[$arch]} ]] ||
      fail "$file is not an executable for $arch; \"ARCH=$arch scripts/image.sh\" builds one"
  done
}

# Only an upload shows that the login may push. The blob is unique, because oras skips one that exists.
check_registry() {
  local repository error
  echo "hushwire $VERSION $EPOCHREALTIME" >"$work/probe"
  for repository in "$registry"/{hushwire,charts/hushwire,hushwire-packages}; do
    error=$(timeout 60 oras blob push "${oras_options[@]}" "$repository" "$work/probe" 2>&1 >/dev/null) ||
      fail "cannot push to $repository; check the address, and log in with \"oras login ${registry%%/*}\"" \
        "${error:-no response in 60 s}"
  done
  check_unpublished
}

check_unpublished() {
  local error
  if error=$(oras manifest fetch "${oras_options[@]}" "$image" 2>&1 >/dev/null); then
    fail "$image is already published; raise the version in Cargo.toml"
  fi
  [[ $error == *': not found'* ]] || fail "cannot tell whether $image exists" "$error"
}

# Version 1.0 of the manifest is the one that all registries accept.
push_packages() {
  (cd target/packages && oras push "${oras_options[@]}" --image-spec v1.0 --artifact-type application/vnd.hushwire.packages.v1+json \
    "$registry/hushwire-packages:$VERSION" -- * >/dev/null)
}

# The artifact is that of `helm push`. Helm, Kustomize and Argo CD require that the repository ends with the chart's name.
push_chart() {
  jq --null-input --arg version "$VERSION" '{apiVersion: "v2", name: "hushwire", $version, appVersion: $version}' >"$work/chart.json"
  (cd target/packages && oras push "${oras_options[@]}" --config "$work/chart.json:$HELM.config.v1+json" \
    "$registry/charts/hushwire:$VERSION" "hushwire-$VERSION.tgz:$HELM.chart.content.v1.tar+gzip" >/dev/null)
}

push_image() {
  local arch type=$DOCKER.distribution.manifest.list.v2+json
  for arch in "${!ARCHITECTURES[@]}"; do
    push_platform "$arch"
  done >"$work/platforms"
  jq --slurp --arg type "$type" '{schemaVersion: 2, mediaType: $type, manifests: sort_by(.platform.architecture)}' \
    "$work/platforms" >"$work/list.json"
  oras manifest push "${oras_options[@]}" "$image" "$work/list.json" >/dev/null
}

# push_platform ARCH pushes the image archive of the release without a tag, and prints its entry for the manifest list.
push_platform() {
  local files=$work/$1 config layer
  mkdir "$files"
  tar --extract --file "target/packages/hushwire-$VERSION-image.$1.tar" --directory "$files"
  gzip --no-name <"$files/$(jq --raw-output '.[0].Layers[0]' "$files/manifest.json")" >"$files/layer.gz"
  config=$(push blob "$DOCKER.container.image.v1+json" "$files/config.json")
  layer=$(push blob "$DOCKER.image.rootfs.diff.tar.gzip" "$files/layer.gz")
  local type=$DOCKER.distribution.manifest.v2+json
  jq --null-input --arg type "$type" --argjson config "$config" --argjson layer "$layer" \
    '{schemaVersion: 2, mediaType: $type, $config, layers: [$layer]}' >"$files/image.json"
  push manifest "$type" "$files/image.json" |
    jq --slurpfile config "$files/config.json" '.platform = ($config[0] | {architecture, os})'
}

# push blob|manifest MEDIA_TYPE FILE uploads a file to the image's repository, and prints its descriptor.
push() {
  oras "$1" push "${oras_options[@]}" --descriptor --media-type "$2" "$registry/hushwire" "$3"
}

main "$@"
