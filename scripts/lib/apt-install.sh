#!/usr/bin/env bash
# Installs Debian packages for the tests and the demo without starting their services, such as Debian's
# prometheus-alertmanager. /usr/sbin/policy-rc.d forbids the start while this runs; an existing policy stays.
set -euo pipefail

readonly POLICY=/usr/sbin/policy-rc.d

# Lanes of the tests may install at the same time, and apt does not wait for its locks.
exec 9<"${BASH_SOURCE[0]}"
flock 9

if [[ ! -e $POLICY ]]; then
  trap 'rm -f "$POLICY"' EXIT
  printf '#!/bin/sh\nexit 101\n' >"$POLICY"
  chmod 755 "$POLICY"
fi
export DEBIAN_FRONTEND=noninteractive
apt-get update --quiet=2
# In Debian 13, Docker's client is a package of its own.
if [[ " $* " == *' docker.io '* ]] && apt-cache show docker-cli >/dev/null 2>&1; then
  set -- "$@" docker-cli
fi
apt-get install --quiet=2 --yes --no-install-recommends "$@" >/dev/null 9<&-
