#!/usr/bin/env bash
# Replaces a directory with the files of packages from Debian unstable, without their dependencies. Installs nothing.
set -euo pipefail

(($# >= 2)) || { echo 'usage: scripts/lib/unpack-unstable.sh DIRECTORY PACKAGE...' >&2 && exit 2; }
tree=$(realpath --canonicalize-missing "$1")
[[ ! -e $tree || -e $tree/sources ]] || { echo "$tree exists, and this script did not create it" >&2 && exit 1; }
rm -rf "$tree"
mkdir -p "$tree"/{cache,lists}
echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian unstable main' \
  >"$tree/sources"
# apt with this source alone, and without the state of this host.
apt=(apt-get --quiet=2 -o APT::Sandbox::User=root -o Dir::Etc::SourceList="$tree/sources" -o Dir::Etc::SourceParts=-
  -o Dir::State::Lists="$tree/lists" -o Dir::State::Status=/dev/null -o Dir::Cache="$tree/cache")
"${apt[@]}" update
cd "$tree"
"${apt[@]}" download "${@:2}"
for package in *.deb; do
  dpkg --extract "$package" .
done
