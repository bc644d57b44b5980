# Builds libbruit0, libbruit-dev and bruit from the files that `make deb` staged in OUTPUT/stage.
#
#     build.sh OUTPUT VERSION MAINTAINER
set -eu
umask 022

output=$1 version=$2-1 maintainer=$3
from=$(dirname "$0")
stage=$output/stage work=$output/deb
# libbruit0 can be installed for several architectures at once, and each links other crates.
third_party=LICENSE-THIRD-PARTY.$(dpkg-architecture -qDEB_HOST_ARCH).gz
triplet=$(dpkg-architecture -qDEB_HOST_MULTIARCH)
export SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}"

rm -rf "$work"
mkdir -p "$work/debian"
printf 'Source: bruit\nMaintainer: %s\n' "$maintainer" >"$work/debian/control"

# take PACKAGE FILE…: moves staged files into a package.
take() {
    package=$1
    shift
    for file in "$@"; do
        mkdir -p "$work/$package/$(dirname "$file")"
        mv "$stage/$file" "$work/$package/$file"
    done
}

# The shared libraries that a program or library needs, as dependencies.
needs() {
    (cd "$work" && dpkg-shlibdeps -O "$1" | sed 's/^shlibs:Depends=//')
}

copyright() {
    cat <<END
Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: bruit

Files: *
Copyright: $(sed -n 's/^Copyright (c) //p' LICENSE-MIT)
License: Expat or Apache-2.0
Comment: $third_party has the licences of the libraries that are linked in.

License: Expat
$(sed 's/^$/./; s/^/ /' LICENSE-MIT)

License: Apache-2.0
 The text is in /usr/share/common-licenses/Apache-2.0.
END
}

# pack PACKAGE SECTION DEPENDS MULTI-ARCH LICENSES, with the description on standard input.
pack() {
    root=$work/$1 docs=$work/$1/usr/share/doc/$1
    mkdir -p "$root/DEBIAN" "$docs"
    copyright >"$docs/copyright"
    gzip -9n <"$stage/usr/share/doc/bruit/$5" >"$docs/$third_party"
    gzip -9n <CHANGELOG.md >"$docs/changelog.gz"
    gzip -9n >"$docs/changelog.Debian.gz" <<END
bruit ($version) unstable; urgency=medium

  * Packaged by \`make deb\`. See changelog.gz for upstream changes.

 -- $maintainer  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
END
    cat >"$root/DEBIAN/control" <<END
Package: $1
Source: bruit
Version: $version
Architecture: $(dpkg-architecture -qDEB_HOST_ARCH)
Multi-Arch: $4
Maintainer: $maintainer
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f 1)
Depends: $3
Section: $2
Priority: optional
Description: $(cat)
END
    (cd "$root" && find . -type f ! -path './DEBIAN/*' -printf '%P\n' | sort | xargs md5sum >DEBIAN/md5sums)
    dpkg-deb --root-owner-group --build "$root" "$output" >/dev/null
}

lib=usr/lib/$triplet
library=$(cd "$stage/$lib" && echo libbruit.so.*.*.*)

take libbruit0 "$lib/$library" "$lib/libbruit.so.0"
strip --strip-unneeded "$work/libbruit0/$lib/$library"
chmod 644 "$work/libbruit0/$lib/$library"
mkdir -p "$work/libbruit0/DEBIAN"
echo "libbruit 0 libbruit0 (>= ${version%-*})" >"$work/libbruit0/DEBIAN/shlibs"
echo 'activate-noawait ldconfig' >"$work/libbruit0/DEBIAN/triggers"
pack libbruit0 libs "$(needs "libbruit0/$lib/$library")" same LICENSE-THIRD-PARTY <<'END'
embeddable gossip library - runtime
 bruit is an embeddable gossip library. It provides cluster membership, failure
 detection, messaging, CRDTs, a replicated event log and Raft-backed locks,
 without a server.
 .
 This package contains the shared library.
END

take libbruit-dev "$lib/libbruit.so" "$lib/libbruit.a" "$lib/pkgconfig/bruit.pc" "$lib/cmake/bruit" \
    usr/include/bruit.h usr/include/bruit.hpp usr/include/bruit.cdef usr/share/bruit/tsan.supp
strip --strip-debug "$work/libbruit-dev/$lib/libbruit.a"
pack libbruit-dev libdevel "libbruit0 (= $version), libc6-dev" same LICENSE-THIRD-PARTY <<'END'
embeddable gossip library - development files
 bruit is an embeddable gossip library. It provides cluster membership, failure
 detection, messaging, CRDTs, a replicated event log and Raft-backed locks,
 without a server.
 .
 This package contains the C and C++ headers, the static library, and the
 pkg-config and CMake files.
END

take bruit usr/bin/bruit usr/share/man/man1/bruit.1 usr/share/bash-completion/completions/bruit \
    usr/share/fish/vendor_completions.d/bruit.fish
strip --strip-all "$work/bruit/usr/bin/bruit"
gzip -9n "$work/bruit/usr/share/man/man1/bruit.1"
# Debian's zsh looks there.
install -D -m 644 "$stage/usr/share/zsh/site-functions/_bruit" "$work/bruit/usr/share/zsh/vendor-completions/_bruit"
install -D -m 644 "$from/../systemd/bruit.service" "$work/bruit/lib/systemd/system/bruit.service"
install -D -m 640 "$from/../systemd/agent.conf" "$work/bruit/etc/bruit/agent.conf"
mkdir -p "$work/bruit/DEBIAN"
echo /etc/bruit/agent.conf >"$work/bruit/DEBIAN/conffiles"
for script in postinst prerm postrm; do install -m 755 "$from/$script" "$work/bruit/DEBIAN/$script"; done
pack bruit net "adduser, $(needs bruit/usr/bin/bruit)" foreign LICENSE-THIRD-PARTY-CLI <<'END'
embeddable gossip library - CLI and agent
 bruit is an embeddable gossip library. It provides cluster membership, failure
 detection, messaging, CRDTs, a replicated event log and Raft-backed locks,
 without a server.
 .
 This package contains the CLI, which inspects and controls a running cluster,
 and a standalone agent. The agent's systemd service is disabled by default.
END

rm -rf "$work"
