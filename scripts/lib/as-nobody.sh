#!/usr/bin/env bash
# A runner for cargo: runs a test binary that root has built as the user nobody, with Ubuntu's umask 002.
#
# The binary has the clone's path compiled in, and that may be closed to other users. So nobody gets a copy of the
# sources at the same path, in a mount namespace. Like a source archive, the copy has no .git.
set -euo pipefail

if [[ $1 != --in ]]; then
  copy=$(mktemp --directory --tmpdir=/tmp)
  trap 'rm -rf "$copy"' EXIT
  # Status 1 means that a directory has changed meanwhile, as when another lane creates node_modules.
  { tar --create --exclude={.git,target,node_modules} . || (($? == 1)); } | tar --extract --directory "$copy"
  mkdir -p "$copy/target/debug"
  cp "$1" "$copy/target/debug/test"
  cp target/debug/hushwire "$copy/target/debug/"
  chown --recursive nobody: "$copy"
  unshare --mount --propagation private "$0" --in "$copy" "${@:2}"
  exit
fi

clone=$(pwd -P)
as_nobody=(setpriv --reuid nobody --regid "$(id --group nobody)" --clear-groups --reset-env)
closed=$clone
until "${as_nobody[@]}" test -x "$(dirname "$closed")"; do closed=$(dirname "$closed"); done
mount -t tmpfs -o mode=755 open "$closed"
mkdir -p "$clone"
mount --bind "$2" "$clone"
# Most systems give the device to all users, but some only to root. The host's own keeps its mode.
if [[ -c /dev/net/tun ]]; then
  mount -t tmpfs -o mode=755 devices /dev/net
  mknod --mode 666 /dev/net/tun c 10 200
fi
cd "$clone"
umask 002
required=(${HUSHWIRE_TEST_REQUIRE_TUNNEL+HUSHWIRE_TEST_REQUIRE_TUNNEL=1})
exec "${as_nobody[@]}" env "${required[@]}" "$clone/target/debug/test" "${@:3}"
