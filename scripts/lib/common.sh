# Functions for the other scripts: they install programs, and run commands in namespaces.
# shellcheck shell=bash disable=SC2034

# Programs from crates.io; Debian has no packages of them. boringtun-cli and gotatun-cli are other implementations of
# WireGuard, for tests and benchmark.
readonly BORINGTUN=0.7.1 GOTATUN=0.10.2 DENY=0.20.2 AUDITABLE=0.7.7
# Linter and type checker for the Python code in tests/, from PyPI.
readonly RUFF=0.17.8 MYPY=2.5.0

# On Debian, an ordinary user's PATH lacks the directories of nft and other programs.
PATH=$PATH:/usr/sbin:/sbin:${CARGO_HOME:-$HOME/.cargo}/bin:$PWD/target/tools/bin

# Version and architecture of the packages.
VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
export ARCH=${ARCH:-$(uname -m)}

# Prints Debian's and Docker's name of $ARCH.
debian_arch() {
  case $ARCH in
    x86_64) echo amd64 ;;
    aarch64) echo arm64 ;;
    *) echo "$ARCH" ;;
  esac
}

# Prints the directory of the static binary. Tests run the one in target/image, so other architectures have their own.
image_directory() {
  if [[ $ARCH == "$(uname -m)" ]]; then echo target/image; else echo "target/image-$ARCH"; fi
}

# programs PROGRAM:PACKAGE... installs the Debian packages of missing programs (as root).
programs() {
  local missing=() pair
  for pair; do
    command -v "${pair%%:*}" >/dev/null || missing+=("${pair##*:}")
  done
  if ((${#missing[@]})); then
    if ((EUID != 0)); then
      echo "missing programs; run as root: apt-get install ${missing[*]}" >&2
      return 1
    fi
    echo "installing from Debian: ${missing[*]}" >&2
    scripts/lib/apt-install.sh "${missing[@]}" || return 1
  fi
  if ! command -v cargo >/dev/null; then
    echo 'cargo is missing: install Rust, https://rustup.rs' >&2
    return 1
  fi
}

# crate NAME VERSION [OPTION...] installs a program from crates.io to target/tools, once.
crate() {
  [[ ! -x target/tools/bin/$1 ]] || return 0
  echo "installing $1 $2 from crates.io, once; this takes a minute or two" >&2
  cargo install "$1" --version "$2" --locked --quiet --root target/tools "${@:3}"
}

# conda_program PROGRAM PACKAGE installs a missing program that Debian 12 lacks from conda-forge to target/tools.
conda_program() {
  ! command -v "$1" >/dev/null || return 0
  if ! command -v micromamba >/dev/null; then
    echo "$1 is missing: install it, or micromamba to fetch it from conda-forge" >&2
    return 1
  fi
  echo "installing $2 from conda-forge" >&2
  micromamba create --quiet --yes --prefix "$PWD/target/tools/conda/$1" --channel conda-forge "$2" >&2 &&
    mkdir -p target/tools/bin && ln -sf "../conda/$1/bin/$1" target/tools/bin/
}

# python_tools REQUIREMENT... installs programs from PyPI to target/tools/python.
python_tools() {
  if [[ ! -x target/tools/python/bin/pip ]]; then
    python3 -c 'import ensurepip' 2>/dev/null || scripts/lib/apt-install.sh python3-venv || return 1
    python3 -m venv target/tools/python || return 1
  fi
  target/tools/python/bin/pip install --quiet --disable-pip-version-check "$@"
}

# in_namespaces COMMAND... runs a command in a new network and mount namespace, and without root also in a new user
# namespace. Build everything before, because there is no network.
in_namespaces() {
  local namespace=(unshare --net --mount --propagation private)
  if ((EUID != 0)); then
    echo 'not root: this runs inside a user namespace'
    namespace=(unshare --user --map-root-user --net --mount)
  fi
  if ! "${namespace[@]}" true; then
    echo 'cannot make namespaces: run as root, or allow user namespaces' >&2
    return 1
  fi
  "${namespace[@]}" sh -c 'ip link set lo up && exec "$@"' - "$@"
}
