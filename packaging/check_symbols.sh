# Fails unless a shared library loads on systems with an old glibc, and uses their unwinder.
#
#     check_symbols.sh LIBRARY GLIBC_VERSION
set -eu
export LC_ALL=C
library=$1 glibc=$2

# The libgcc_s of manylinux2014.
GCC=4.8.0

fail() {
    echo "$library: $1" >&2
    exit 1
}

versions=$(readelf --version-info --wide "$library" | sed -n 's/.*Name: \([^ ]*\)  *Flags: .*Version: .*/\1/p')
[ -n "$versions" ] || fail 'readelf lists no required symbol versions'
for version in $versions; do
    case $version in
    GLIBC_[0-9]*) newest=GLIBC_$glibc ;;
    GCC_[0-9]*) newest=GCC_$GCC ;;
    *) fail "needs $version, which glibc $glibc lacks" ;;
    esac
    printf '%s\n' "$version" "$newest" | sort --version-sort --check=quiet ||
        fail "needs $version, which is newer than $newest: $(nm --dynamic "$library" | sed -n "s/.* \(.*\)@$version$/\1/p" | xargs)"
done

# A symbol without a version would escape the check above. Weak ones may be absent at run time.
imports=$(nm --dynamic --undefined-only "$library")
unversioned=$(echo "$imports" | sed -n 's/^ *U \([^@]*\)$/\1/p' | xargs)
[ -z "$unversioned" ] || fail "needs symbols that have no version: $unversioned"

echo "$imports" | grep -q ' _Unwind_Resume@GCC_' || fail "does not use the unwinder in libgcc_s: see shared_unwinder in packages.mk"
