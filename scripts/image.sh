#!/usr/bin/env bash
# Builds hushwire as a static program for packages and images, and a container image that contains only this program.
#
# target/image gets the program, the licences of all code in it, and the Dockerfile; another architecture gets
# target/image-ARCH. The program uses the C library musl. A static program with glibc loads libraries of the system to resolve
# names, and crashes if their version differs.
# cargo-auditable adds the list of dependencies to the program.
set -euo pipefail
# This comes first, because the bash of macOS cannot read the rest.
[[ $(uname) == Linux ]] || { echo 'scripts/image.sh needs Linux.' >&2; exit 1; }
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE='usage: [ARCH=aarch64] [BINARIES=DIR] scripts/image.sh [--engine docker|podman] [NAME[:TAG]]
  builds the program and, with NAME, an image by the engine (default: docker)
  ARCH      an architecture other than that of this machine
  BINARIES  takes DIR/hushwire.ARCH instead of compiling'

main() {
  local engine=docker name=
  while (($#)); do
    case $1 in
      --help | -h) echo "$USAGE" && exit ;;
      --engine) engine=${2:?"$USAGE"} && shift ;;
      -*) echo "$USAGE" >&2 && exit 2 ;;
      *) name=$1 ;;
    esac
    shift
  done
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  cargo_home=${CARGO_HOME:-$HOME/.cargo}
  triple=$ARCH-unknown-linux-musl
  directory=$(image_directory)
  [[ -z $name ]] || command -v "$engine" >/dev/null || lacks "$engine is missing: install it, or name another with --engine"
  need_rust
  [[ -n ${BINARIES-} ]] || rust_targets "$triple"
  rust_licences=$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html
  [[ -e $rust_licences ]] || lacks "This Rust lacks its licences, $rust_licences: install Rust from https://rustup.rs"
  binary=${BINARIES:+$BINARIES/hushwire.$ARCH}
  [[ -n $binary ]] || compile

  # Each file is replaced by a rename, because a test may be running the old binary.
  mkdir -p "$directory"
  staged=$(mktemp -d target/image.XXXXXX)
  trap 'rm -r "$staged"' EXIT
  install -m 755 "$binary" "$staged/hushwire"
  install -m 644 config/docker/Dockerfile "$staged"
  licences >"$staged/copyright"
  mv "$staged"/* "$directory/"
  echo "$directory/hushwire: $(stat --format %s "$directory/hushwire") bytes"
  if [[ -n $name ]]; then
    # podman's own format has no health check.
    BUILDAH_FORMAT=docker "$engine" build --quiet --platform "linux/$(debian_arch)" --tag "$name" "$directory"
  fi
}

compile() {
  # A build for another architecture does not wait for the lock of the native one.
  local build=${directory/image/static} flags
  if [[ $ARCH == "$(uname -m)" ]]; then programs cc:build-essential musl-gcc:musl-tools; else cross_compiler; fi
  crate cargo-auditable "$AUDITABLE" --debug

  # Paths in messages do not depend on the directory of the build. RUSTFLAGS could not hold one with a space.
  read -r -a flags <<<"${RUSTFLAGS-}"
  flags+=("--remap-path-prefix=$cargo_home=/cargo" "--remap-path-prefix=$PWD=/hushwire")
  # `cargo auditable build` sets these two variables too, but with the wrapper's absolute path. Cargo hashes that path into
  # the symbol names, so each clone would get a different binary.
  local -x RUSTC_WORKSPACE_WRAPPER=cargo-auditable
  local -x CARGO_AUDITABLE_ORIG_ARGS='{"offline": false, "locked": true, "frozen": false, "config": []}'
  CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") \
    cargo build --release --locked --target "$triple" --target-dir "$build"
  binary=$build/$triple/release/hushwire
}

# Compilers for other architectures have glibc's headers. The code in C needs only what musl has too, unless it is
# fortified, which is Ubuntu's default.
cross_compiler() {
  local compiler=$ARCH-linux-gnu-gcc variable=${triple//-/_}
  programs cc:build-essential "$compiler:gcc-${ARCH/_/-}-linux-gnu"
  "$compiler" -E - <<<'#include <stdint.h>' &>/dev/null ||
    install_packages "the C headers for $ARCH" "libc6-dev-$(debian_arch)-cross"
  export "CC_$variable=$compiler" "CFLAGS_$variable=-U_FORTIFY_SOURCE" "CARGO_TARGET_${variable^^}_LINKER=$compiler"
}

# Prints the licence of hushwire, then the notices of the crates, of Rust's standard library and of musl. From a crate with a
# choice of licences, the notices for the Apache licence are omitted.
licences() {
  local crate version files
  cat LICENSE
  cargo tree --locked --target "$triple" --edges normal,no-proc-macro --prefix none --no-dedupe |
    LC_ALL=C sort --unique |
    while read -r crate version _; do
      [[ $crate != hushwire ]] || continue
      printf '\n\n== %s %s\n\n' "$crate" "${version#v}"
      files=$(find "$cargo_home"/registry/src/*/"$crate-${version#v}" -maxdepth 1 -type f ! -iname '*apache*' \
        -iregex '.*/\(licen[cs]e\|copying\|copyright\|notice\)[^/]*' | LC_ALL=C sort)
      # Some crates do not contain the text of their licence.
      xargs --delimiter '\n' cat <<<"${files:-config/licences/$crate}"
    done
  printf '\n\n== Rust\n\n'
  sed "s/<[^>]*>//g; s/&#34;/\"/g; s/&#39;/'/g; s/&#60;/</g; s/&#62;/>/g; s/^ *//" \
    "$rust_licences" | cat --squeeze-blank
  printf '\n\n== musl\n\n'
  cat config/licences/musl
}

main "$@"
