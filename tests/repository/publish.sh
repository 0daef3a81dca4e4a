#!/usr/bin/env bash
# Publishes a release to a registry in a network namespace, and installs each artifact from there. Needs root.
#
# scripts/publish.sh runs in a committed copy of this tree, so target/packages stays as it is. It gets ready binaries: that
# of scripts/image.sh, or $HUSHWIRE, and an unoptimised one for the other architecture.
set -euo pipefail
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/owner.sh"
shopt -s inherit_errexit

readonly USAGE='usage: [HUSHWIRE=STATIC_BINARY] tests/repository/publish.sh [--build]
  --build  only installs the programs, and builds the binary for the other architecture'
# An address of the namespace. Clients make exceptions from TLS for localhost.
readonly HOST=192.0.2.1
readonly REGISTRY=$HOST:5000/monitoring KEY=publisher@example.org
readonly STEPS=(
  bad_arguments_are_refused bad_key_is_refused key_without_an_address_is_refused
  dirty_tree_is_refused ignored_file_is_refused tag_of_another_version_is_refused
  binary_of_another_architecture_is_refused unreachable_registry_is_refused missing_login_is_refused
  interrupted_release_is_completed published_version_is_refused
  image_runs image_has_both_architectures chart_renders_and_names_the_image chart_is_a_dependency
  image_of_the_kubernetes_page_runs packages_are_signed rpms_are_signed tampered_files_are_rejected
  packages_name_the_publisher packages_follow_their_rules deb_installs rpms_and_tarballs_install
)

main() {
  cd "$(dirname "${BASH_SOURCE[0]}")/../.."
  . scripts/lib/common.sh
  . tests/support/guides.sh
  other=aarch64
  [[ $ARCH != aarch64 ]] || other=x86_64
  case "$# ${1-}" in
    '1 --build') install_programs && build ;;
    '1 --in-namespaces') run_steps ;;
    '0 ')
      ((EUID == 0)) || fail 'needs root, for podman'
      install_programs
      build
      [[ -n ${HUSHWIRE-} ]] || scripts/image.sh
      in_namespaces tests/repository/publish.sh --in-namespaces
      ;;
    *) echo "$USAGE" >&2 && exit 2 ;;
  esac
}

fail() {
  echo "tests/repository/publish.sh: $*" >&2
  exit 1
}

install_programs() {
  programs docker-registry:docker-registry gpg:gnupg gpgv:gpgv ip:iproute2 jq:jq musl-gcc:musl-tools openssl:openssl \
    lintian:lintian podman:podman rpmbuild:rpm rpmlint:rpmlint runc:runc "qemu-$other:qemu-user" \
    "$other-linux-gnu-gcc:"{"gcc-${other/_/-}-linux-gnu","libc6-dev-$(ARCH=$other debian_arch)-cross"}
  conda_program actionlint actionlint
  conda_program helm kubernetes-helm
  install_oras
}

build() {
  ARCH=$other CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
    scripts/image.sh
  # The namespace has no network.
  install_cargo_deny
  cargo fetch --locked --quiet
}

run_steps() {
  local step
  work=$(mktemp -d)
  trap clean_up EXIT
  copy_tree
  cd "$work"
  configure_clients
  start_registry
  for step in "${STEPS[@]}"; do
    echo "$step"
    "$step"
  done
  echo "all ${#STEPS[@]} steps passed in $SECONDS s"
}

clean_up() {
  [[ -z ${server-} ]] || kill "$server" || true
  gpgconf --homedir "$work/gnupg" --kill all
  rm -rf "$work"
}

copy_tree() {
  mkdir -p "$work"/{tree/target,binaries}
  cp "${HUSHWIRE:-target/image/hushwire}" "$work/binaries/hushwire.$ARCH"
  cp "$(ARCH=$other image_directory)/hushwire" "$work/binaries/hushwire.$other"
  tar --create --exclude={.git,target,node_modules} . | tar --extract --no-same-owner --directory "$work/tree"
  ln -s "$PWD/target/tools" "$work/tree/target/"
  export GIT_CONFIG_GLOBAL=/dev/null
  git -C "$work/tree" init --quiet --initial-branch main
  git -C "$work/tree" add --all
  git -C "$work/tree" -c user.name=Publisher -c user.email=$KEY commit --quiet --message release
}

# No client reads or changes the keys, logins or images of the user.
configure_clients() {
  export GNUPGHOME=$work/gnupg DOCKER_CONFIG=$work/docker REGISTRY_AUTH_FILE=$work/docker/config.json \
    SSL_CERT_FILE=$work/certificate HELM_{CACHE,CONFIG,DATA}_HOME="$work/helm" \
    CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf
  # xz takes half a minute for the unoptimised binary.
  export DPKG_DEB_COMPRESSOR_TYPE=gzip DPKG_DEB_COMPRESSOR_LEVEL=1
  mkdir --mode 700 gnupg docker
  # podman keeps locks and caches here.
  mkdir -p /var/lib/containers
  mount -t tmpfs tmpfs /var/lib/containers
  mount -t tmpfs tmpfs /dev/shm
  cat >containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[network]
network_config_dir = "/var/lib/containers/networks"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
tmp_dir = "/var/lib/containers/tmp"
END
  printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/storage"\nrunroot = "%s/run"\n' /var/lib/containers{,} >storage.conf
  unset MAINTAINER
  new_key "A Publisher <$KEY>"
  gpg --export $KEY >hushwire.gpg
}

new_key() {
  gpg --quiet --batch --passphrase '' --quick-generate-key "$1" ed25519 sign never
}

# The registry has TLS and a password, as a real one does.
start_registry() {
  local deadline=$((SECONDS + 120))
  ip address add $HOST/32 dev lo
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry -addext subjectAltName=IP:$HOST \
    -keyout tls.key -out certificate 2>/dev/null
  perl -e 'print "publisher:", crypt("password", q($2b$04$) . "." x 22), "\n"' >htpasswd
  cat >registry.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: $work/registry}}
http: {addr: "$HOST:5000", tls: {certificate: $work/certificate, key: $work/tls.key}}
auth: {htpasswd: {realm: test, path: $work/htpasswd}}
END
  # The registry would read any variable REGISTRY_* as a setting.
  env --ignore-environment "$(command -v docker-registry)" serve registry.yml >registry.log 2>&1 &
  server=$!
  # With a file, oras looks for no credential helper of the desktop.
  echo '{"auths": {"registry.example.org": {}}}' >docker/config.json
  until oras login --username publisher --password-stdin $HOST:5000 <<<password >login.log 2>&1; do
    { ((SECONDS < deadline)) && kill -0 "$server"; } || fail "the registry does not start: $(cat login.log registry.log)"
    sleep 0.2
  done
}

publish() {
  tree/scripts/publish.sh --no-advisories --binaries binaries "$@"
}

# refused MESSAGE ARGUMENT... expects that publishing fails with this message, before any build.
refused() {
  local output
  ! output=$(publish "${@:2}" 2>&1) || fail "published despite: $1"
  [[ $output == *"$1"* && $output != *'building hushwire'* ]] || fail "expected \"$1\" before a build, got: $output"
}

# equal ACTUAL EXPECTED
equal() {
  [[ $1 == "$2" ]] || fail "${FUNCNAME[1]}: expected \"$2\", got \"$1\""
}

bad_arguments_are_refused() {
  local registry
  refused 'name the registry' --key $KEY
  for registry in "https://$REGISTRY" "$REGISTRY:latest" "${REGISTRY^^}" monitoring; do
    refused 'is not HOST[:PORT][/PATH]' --key $KEY "$registry"
  done
}

bad_key_is_refused() {
  refused 'name the signing key' $REGISTRY
  refused 'cannot sign with the key "nobody@example.org"' --key nobody@example.org $REGISTRY
}

key_without_an_address_is_refused() {
  new_key 'Release key: 2026'
  refused '"Release key: 2026" is not "NAME <EMAIL>"; set MAINTAINER' --key 'Release key' $REGISTRY
  # These two pass that check, and fail at a later one.
  MAINTAINER="A Publisher <$KEY>" refused 'connection refused' --key 'Release key' $HOST:5001/monitoring
  new_key bare@example.org
  refused 'connection refused' --key bare@example.org $HOST:5001/monitoring
}

dirty_tree_is_refused() {
  touch tree/config/private.key
  refused '?? config/private.key' --key $KEY $REGISTRY
  rm tree/config/private.key
  echo >>tree/README.md
  refused 'uncommitted changes' --key $KEY $REGISTRY
  git -C tree checkout --quiet README.md
}

ignored_file_is_refused() {
  mkdir -p tree/.git/info
  echo '*.key' >tree/.git/info/exclude
  touch tree/config/docker/private.key
  refused $'out of config/:\nconfig/docker/private.key' --key $KEY $REGISTRY
  rm tree/config/docker/private.key
}

tag_of_another_version_is_refused() {
  git -C tree tag v0.0.1
  refused "has the tag v0.0.1, but Cargo.toml has the version $VERSION" --key $KEY $REGISTRY
  git -C tree tag --delete v0.0.1 >/dev/null
  git -C tree tag "v$VERSION"
}

binary_of_another_architecture_is_refused() {
  mkdir native
  ln "binaries/hushwire.$ARCH" native/hushwire.x86_64
  ln "binaries/hushwire.$ARCH" native/hushwire.aarch64
  refused "is not an executable for $other" --key $KEY --binaries native $REGISTRY
}

unreachable_registry_is_refused() {
  refused 'connection refused' --key $KEY $HOST:5001/monitoring
  refused "http://$HOST:5000" --key $KEY --plain-http $REGISTRY
}

missing_login_is_refused() {
  DOCKER_CONFIG=$work/nobody refused "oras login $HOST:5000" --key $KEY $REGISTRY
}

# An earlier run has left packages in the registry, and another version in target/packages.
interrupted_release_is_completed() {
  oras push "$REGISTRY/hushwire-packages:$VERSION" registry.yml >/dev/null
  install -D /dev/null tree/target/packages/hushwire-0.0.1.tgz
  publish --key $KEY $REGISTRY
}

published_version_is_refused() {
  refused "$REGISTRY/hushwire:$VERSION is already published" --key $KEY $REGISTRY
}

image_runs() {
  local image=$REGISTRY/hushwire:$VERSION
  equal "$(podman run --quiet --rm --network none --no-healthcheck "$image" --version)" "hushwire $VERSION"
  equal "$(oras manifest fetch-config --platform linux/amd64 "$image" | jq --raw-output '.config.Healthcheck.Test[2]')" wait
}

image_has_both_architectures() {
  local arch id
  for arch in x86_64 aarch64; do
    id=$(podman pull --quiet --arch "$(ARCH=$arch debian_arch)" "$REGISTRY/hushwire:$VERSION")
    equal "$(podman image inspect --format '{{.Architecture}}' "$id")" "$(ARCH=$arch debian_arch)"
    is_binary_for $arch "$(podman image mount "$id")/hushwire"
  done
}

# is_binary_for ARCH FILE runs the file. QEMU refuses a binary of another architecture.
is_binary_for() {
  cmp "binaries/hushwire.$1" "$2"
  equal "$("qemu-$1" "$2" --version)" "hushwire $VERSION"
}

chart_renders_and_names_the_image() {
  local chart=("oci://$REGISTRY/charts/hushwire" --version "$VERSION") example
  "binaries/hushwire.$ARCH" init-site main --address 172.29.94.10 hushwire-main-0:51820 hushwire-main-1:51820 >main.toml
  helm template hushwire "${chart[@]}" --kube-version 1.30.0 --set site=main --set-file peers.main=main.toml >rendered.yaml
  grep --quiet 'name: hushwire-main-1$' rendered.yaml || fail "the chart has no Service for a replica: $(<rendered.yaml)"
  helm pull "${chart[@]}" --untar
  for example in alertmanager-chart kube-prometheus-stack prometheus-operator stack-sidecar; do
    equal "$(sed -n 's/.*image: &image //p' "hushwire/examples/$example.yaml")" "$REGISTRY/hushwire:$VERSION"
  done
  diff --recursive tree/config/kubernetes/gitops hushwire/examples/gitops || fail "the chart lacks files for GitOps"
  # The launcher and the sidecar, in the stand-in for the community's chart.
  helm template tree/tests/kubernetes/charts/alertmanager --values hushwire/examples/alertmanager-chart.yaml >rendered.yaml
  equal "$(grep --count --fixed-strings "$REGISTRY/hushwire:$VERSION" rendered.yaml)" 2
}

chart_is_a_dependency() {
  mkdir parent
  cat >parent/Chart.yaml <<END
apiVersion: v2
name: parent
version: 1.0.0
dependencies: [{name: hushwire, version: $VERSION, repository: "oci://$REGISTRY/charts"}]
END
  helm dependency update parent >/dev/null
  helm template parent parent --kube-version 1.30.0 --set hushwire.site=main --set-file hushwire.peers.main=main.toml >rendered.yaml
  grep --quiet 'name: hushwire-main-1$' rendered.yaml || fail "the parent chart has no Service for a replica: $(<rendered.yaml)"
}

# podman stands in for Docker.
image_of_the_kubernetes_page_runs() {
  local commands
  mkdir bin
  ln -s "$(command -v podman)" bin/docker
  # This machine keeps its own /usr/local/bin.
  commands=$(guide_block block:kubernetes-image |
    sed "s#registry.example.org/monitoring#$HOST:5000/own#; s#^sudo ##; s#/usr/local/bin#$work/bin#")
  (cd tree && ARCH=$(uname -m) BINARIES=$work/binaries PATH=$work/bin:$PATH bash -ec "$commands; hushwire --version") >built 2>&1 ||
    fail "$(<built)"
  equal "$(tail -n 1 built)" "hushwire $VERSION"
  equal "$(podman run --quiet --rm --pull always --network none --no-healthcheck "$HOST:5000/own/hushwire:$VERSION" --version)" \
    "hushwire $VERSION"
}

# page PROGRAM prints the line of the operations page that installs a release with this program.
page() {
  guide_block block:download-release | sed "s#registry.example.org/monitoring#$REGISTRY#" | grep "^$1 " ||
    fail "the operations page has no command with $1"
}

# verify DIRECTORY
verify() {
  local command
  command=$(page gpgv)
  (cd "$1" && bash -c "$command") 2>&1
}

packages_are_signed() {
  local files=("hushwire_$VERSION"-1_{amd64,arm64}.deb "hushwire-$VERSION.tgz" hushwire.asc
    "hushwire-$VERSION"{-1.{x86_64,aarch64}.rpm,.{x86_64,aarch64}.tar.gz,-image.{x86_64,aarch64}.tar} hushwire.{x86_64,aarch64})
  page oras | bash >/dev/null
  mv "hushwire-$VERSION" download
  verify download >verified || fail "$(<verified)"
  equal "$(sed -n 's/: OK$//p' verified | sort)" "$(printf '%s\n' "${files[@]}" | sort)"
}

# Debian's rpm keeps its keys in the home directory.
rpms_are_signed() (
  export HOME=$work LC_ALL=C
  cd download
  if rpm --checksig ./*.rpm >/dev/null; then fail 'rpm accepts the packages without their key'; fi
  rpm --import hushwire.asc
  equal "$(rpm --checksig ./*.rpm | grep --count 'digests signatures OK$')" 2
)

packages_name_the_publisher() {
  equal "$(dpkg-deb --field "download/hushwire_$VERSION-1_amd64.deb" Maintainer)" "A Publisher <$KEY>"
  equal "$(HOME=$work rpm --query --queryformat '%{PACKAGER}' --package "download/hushwire-$VERSION-1.x86_64.rpm")" "A Publisher <$KEY>"
}

# Both programs fail on errors, and not on warnings.
packages_follow_their_rules() {
  lintian --fail-on error "download/hushwire_$VERSION-1_$(debian_arch).deb" >said 2>&1 || fail "$(<said)"
  HOME=$work rpmlint --rpmlintrc tree/config/debian/hushwire.rpmlintrc "download/hushwire-$VERSION-1.$ARCH.rpm" >said 2>&1 ||
    fail "$(<said)"
}

# rejected MESSAGE expects that the verification of ./tampered fails with this message.
rejected() {
  local output
  ! output=$(LC_ALL=C verify tampered) || fail "verified despite: $1"
  [[ $output == *"$1"* ]] || fail "expected \"$1\", got: $output"
}

tampered_files_are_rejected() {
  local package=hushwire_$VERSION-1_amd64.deb
  mkdir tampered
  cp download/SHA256SUMS* "download/$package" tampered
  echo >>"tampered/$package"
  rejected "$package: FAILED"
  (cd tampered && sha256sum "$package" >SHA256SUMS)
  rejected 'BAD signature'
  new_key stranger@example.org
  gpg --local-user stranger@example.org --armor --detach-sign <tampered/SHA256SUMS >tampered/SHA256SUMS.asc
  rejected 'No public key'
}

# The root has only a shell, for the package's scripts.
deb_installs() {
  mkdir -p root/var/lib/dpkg root/dev
  touch root/dev/null
  { echo /bin/sh && ldd /bin/sh | grep --only-matching '/[^ ]*'; } | xargs cp --parents --target-directory root
  dpkg --root "$work/root" --log dpkg.log --install "download/hushwire_$VERSION-1_$(debian_arch).deb" >/dev/null
  equal "$(dpkg-query --admindir root/var/lib/dpkg --show --showformat '${Status}' hushwire)" 'install ok installed'
  equal "$(chroot root /usr/bin/hushwire --version)" "hushwire $VERSION"
  dpkg-deb --extract "download/hushwire_$VERSION-1_$(ARCH=$other debian_arch).deb" foreign
  is_binary_for $other foreign/usr/bin/hushwire
}

rpms_and_tarballs_install() {
  local arch
  for arch in x86_64 aarch64; do
    rpm --install --root "$work/rpm-$arch" --noscripts --nodeps --ignorearch "download/hushwire-$VERSION-1.$arch.rpm"
    is_binary_for $arch "rpm-$arch/usr/bin/hushwire"
    tar --extract --file "download/hushwire-$VERSION.$arch.tar.gz"
    DESTDIR=tar-$arch "hushwire-$VERSION.$arch/scripts/install.sh" >/dev/null
    is_binary_for $arch "tar-$arch/usr/local/bin/hushwire"
  done
}

main "$@"
