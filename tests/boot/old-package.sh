#!/usr/bin/env bash
# Prints the absolute path of the Debian package of a commit. The first call builds it in target/boot.
#
# The commit's own script builds the package, but optimises only the cryptography: tests of upgrades need the behaviour
# of an old version, not its speed.
set -euo pipefail

[[ $# == 1 && $1 != -* ]] || { echo 'usage: tests/boot/old-package.sh COMMIT' >&2; exit 2; }
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/common.sh
commit=$(git rev-parse --verify --quiet "$1^{commit}") || { echo "this clone has no commit $1" >&2; exit 1; }
cache=$PWD/target/boot/$commit

build() {
  local sources=$cache/sources
  mkdir -p "$sources/target" "$cache/.cargo" target/tools
  git archive "$commit" | tar --extract --directory "$sources"
  ln -sfn "$PWD/target/tools" "$sources/target/tools"
  # The environment cannot override the profile of a single package.
  printf '[profile.release.package.%s]\nopt-level = 0\n' '"*"' hushwire >"$cache/.cargo/config.toml"
  export CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16
  export DPKG_DEB_COMPRESSOR_TYPE=none
  # The old scripts expect the binary in their own target directory.
  unset CARGO_TARGET_DIR
  if grep --quiet cargo-deb "$sources/scripts/package.sh"; then
    # Version 0.1.
    programs dpkg-shlibdeps:dpkg-dev
    "$sources/scripts/package.sh" --output "$cache/hushwire.deb" --fast
    mv "$cache/hushwire.deb" "$cache.deb"
  else
    "$sources/scripts/package.sh" >/dev/null
    mv "$sources"/target/packages/*.deb "$cache.deb"
  fi
  rm -r "$cache"
}

mkdir -p target/boot
{
  flock 9
  [[ -e $cache.deb ]] || build
} 9>"$cache.lock" >&2
echo "$cache.deb"
