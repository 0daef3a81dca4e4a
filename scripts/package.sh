#!/usr/bin/env bash
# Builds a package with the static program and the files of scripts/install.sh, and prints its path.
# The program is also left beside the package, as hushwire.ARCH, for hosts that get no package.
set -euo pipefail
# This comes first, because the bash of macOS cannot read the rest.
[[ $(uname) == Linux ]] || { echo 'scripts/package.sh needs Linux.' >&2; exit 1; }
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly USAGE='usage: [ARCH=aarch64] [MAINTAINER=...] scripts/package.sh [--rpm] [VERSION]
  --rpm       for Fedora, Red Hat and SUSE instead of Debian
  VERSION     default: that of Cargo.toml, and -1
  ARCH        an architecture other than that of this machine
  MAINTAINER  "NAME <EMAIL>", for a package that you give to others'
readonly MAINTAINER=${MAINTAINER:-Local build <hushwire@example.org>}
readonly SUMMARY="Private overlay addresses for Alertmanager's gossip"
readonly DESCRIPTION="hushwire gives each Prometheus Alertmanager a private overlay address, and
carries the gossip of its cluster between machines, encrypted and authenticated
by WireGuard in userspace. Alertmanager needs no patch and no certificates."

main() {
  local kind=deb
  [[ ${1-} != --rpm ]] || { kind=rpm && shift; }
  [[ $# -le 1 && ${1-} != -* ]] || { echo "$USAGE" >&2; exit 2; }
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  version=${1:-$VERSION-1}
  need_rust
  [[ $kind == rpm ]] || command -v dpkg-deb >/dev/null ||
    lacks 'A Debian package needs dpkg-deb: install dpkg, or build an RPM with scripts/package.sh --rpm'
  [[ $kind == deb ]] || programs rpmbuild:rpm
  scripts/image.sh >/dev/null

  work=$(mktemp -d)
  trap 'rm -r "$work"' EXIT
  tree=$work/tree
  mkdir -p target/packages "$tree/etc/hushwire"
  install -m 755 "$(image_directory)/hushwire" "target/packages/hushwire.$ARCH"
  DESTDIR=$tree PREFIX=/usr BINARY=$(image_directory)/hushwire scripts/install.sh >/dev/null
  gzip --best --no-name "$tree"/usr/share/man/man?/*
  install -m 644 "$(image_directory)/copyright" "$tree/usr/share/doc/hushwire/"
  SOURCE_DATE_EPOCH=$(source_date)
  export SOURCE_DATE_EPOCH
  "$kind"
}

deb() {
  local package indented=${DESCRIPTION//$'\n'/$'\n '}
  package=target/packages/hushwire_${version}_$(debian_arch).deb
  install -D -t "$tree/DEBIAN" config/debian/{preinst,postinst,prerm,postrm}
  install -D -m 644 config/debian/lintian-overrides "$tree/usr/share/lintian/overrides/hushwire"
  gzip --best --no-name >"$tree/usr/share/doc/hushwire/changelog.Debian.gz" <<END
hushwire ($version) unstable; urgency=medium

  * Release ${version%-*}.

 -- $MAINTAINER  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
END
  mv "$tree/usr/share/zsh/site-functions" "$tree/usr/share/zsh/vendor-completions"
  cat >"$tree/DEBIAN/control" <<END
Package: hushwire
Version: $version
Architecture: $(debian_arch)
Maintainer: $MAINTAINER
Section: net
Priority: optional
Suggests: prometheus-alertmanager, wireguard-tools
Installed-Size: $(find "$tree/usr" -type f -printf '%s\n' | awk '{ bytes += $1 } END { print int(bytes / 1024) }')
Description: $SUMMARY
 $indented
END
  # Ubuntu's default is zstd, which Debian 11 cannot unpack.
  dpkg-deb -Z"${DPKG_DEB_COMPRESSOR_TYPE:-xz}" --build --root-owner-group "$tree" "$package" >/dev/null
  echo "$package"
}

# script NAME: prints a script of the Debian package, as rpmbuild reads it.
script() {
  sed 's/%/%%/g' "config/debian/$1"
}

# The scripts are those of the Debian package, with Debian's arguments. RPM passes the number of versions that
# will be installed after the step: 2 to the first script in an upgrade, and 0 to the last two in a removal.
rpm() {
  cat >"$work/spec" <<END
Name: hushwire
Version: ${version%-*}
Release: ${version##*-}
Summary: $SUMMARY
License: Apache-2.0
Group: System/Monitoring
Packager: ${MAINTAINER//%/%%}
AutoReqProv: no
%description
$DESCRIPTION
%install
cp -a $tree/. %{buildroot}
%pre
if [ "\$1" -gt 1 ]; then set -- upgrade; else set -- install; fi
$(script preinst)
%post
set -- configure
$(script postinst)
%preun
[ "\$1" != 0 ] || set -- remove
$(script prerm)
%postun
if [ "\$1" = 0 ]; then set -- remove disable; else set -- upgrade; fi
$(script postrm)
%files
$(cd "$tree" && find . ! -type d -printf '/%P\n' -o -path '*/hushwire*' -printf '%%dir /%P\n' | LC_ALL=C sort)
%changelog
* $(LC_ALL=C date --utc --date "@$SOURCE_DATE_EPOCH" '+%a %b %d %Y') ${MAINTAINER//%/%%} - $version
- Release ${version%-*}.
END
  # The first definitions say where files are, the next that the files are ready, and the last make builds equal.
  rpmbuild -bb --quiet --target "$ARCH-linux" --define "_topdir $work" --define "_rpmdir $PWD/target/packages" \
    --define '_rpmfilename %{NAME}-%{VERSION}-%{RELEASE}.%{ARCH}.rpm' --define '_binary_payload w9.gzdio' \
    --define '__os_install_post %{nil}' --define '_build_id_links none' --define '_buildhost localhost' \
    --define 'use_source_date_epoch_as_buildtime 1' --define 'clamp_mtime_to_source_date_epoch 1' "$work/spec" >/dev/null
  echo "target/packages/hushwire-$version.$ARCH.rpm"
}

main "$@"
