# Lets root run a script in an ordinary user's clone, as with sudo: it takes that user's Rust, and leaves no file of
# root's in the clone or in the user's home. A script sources this first, and is then run again as a child.
# shellcheck shell=bash

# run_for_owner ARGUMENT...: runs this script again and exits, unless no other user is involved.
run_for_owner() {
  local clone user start status=0
  clone=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
  user=$(stat --format %u "$clone")
  ((user != 0)) || user=${SUDO_UID:-0}
  ((user != 0)) || return 0

  # With `sudo --preserve-env`, the caches of npm and pip would be in the user's home.
  export HUSHWIRE_OWNER=$user HOME=~root
  use_rust_of "$user"
  # git distrusts another user's clone, but root already runs its scripts.
  [[ -n ${GIT_CONFIG_COUNT-} ]] || export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0=$clone

  start=$((EPOCHSECONDS - 1))
  # A background job would ignore Ctrl-C, and lose its input.
  (trap - INT QUIT && exec "$BASH" "$0" "$@") <&0 &
  trap 'kill "$!" 2>/dev/null || true' TERM HUP
  trap : INT
  # A signal interrupts `wait` before the child has cleaned up.
  until wait "$!"; status=$?; [[ ! -e /proc/$! ]]; do :; done
  trap '' INT TERM HUP
  return_files "$start" "$clone" "${CARGO_HOME-}" "${RUSTUP_HOME-}" "$(cd "$clone" && target_directory 2>/dev/null)"
  exit "$status"
}

# use_rust_of UID: takes the Rust of this user's login shell, which sudo hides. Without one, root's Rust stays.
use_rust_of() {
  local name home login cargo_home rustup_home path cargo
  IFS=: read -r name _ _ _ _ home _ < <(getent passwd "$1") || return 0
  login=$(timeout 10 su --login --command env "$name" </dev/null 2>/dev/null) || true
  cargo_home=${CARGO_HOME:-$(sed -n 's/^CARGO_HOME=//p' <<<"$login")}
  rustup_home=${RUSTUP_HOME:-$(sed -n 's/^RUSTUP_HOME=//p' <<<"$login")}
  : "${cargo_home:=$home/.cargo}" "${rustup_home:=$home/.rustup}"
  path=$(sed -n 's/^PATH=/:/p' <<<"$login")
  PATH+=$path
  cargo=$(PATH=$cargo_home/bin$path command -v cargo) || return 0

  local rust=("PATH=${cargo%/*}:$PATH" "CARGO_HOME=$cargo_home" "RUSTUP_HOME=$rustup_home")
  as_user "$name" env "${rust[@]}" cargo --version &>/dev/null && as_user "$name" mkdir -p "$cargo_home" || return 0
  export "${rust[@]}" HUSHWIRE_BUILDER="$name"
}

# as_builder COMMAND...: runs a command as the user whose Rust it is, if that user may write to the clone.
as_builder() {
  if [[ -n ${HUSHWIRE_BUILDER-} && ! -O . ]]; then as_user "$HUSHWIRE_BUILDER" "$@"; else "$@"; fi
}

# Prints the directory of a plain `cargo build`, which the environment or Cargo's settings may have moved.
target_directory() {
  as_builder cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/'
}

# as_user NAME COMMAND...
as_user() {
  HOME=$(getent passwd "$1" | cut -d : -f 6) setpriv --reuid "$1" --regid "$(id --group "$1")" --init-groups -- "${@:2}"
}

# return_files START DIRECTORY...: gives the files that root has written since START to the owner of each directory.
return_files() {
  local directory
  for directory in "${@:2}"; do
    [[ ! -d $directory || -O $directory ]] ||
      find "$directory/" -xdev -ignore_readdir_race -uid 0 -newerct "@$1" \
        -exec chown --no-dereference --reference "$directory/" {} +
  done
}

((EUID != 0)) || [[ -n ${HUSHWIRE_OWNER-} ]] || run_for_owner "$@"
