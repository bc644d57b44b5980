# Builds a Python for musl into FOLDER/usr, from Debian's sources. Debian has no such package, and only such a Python can import
# the wheel for musl.
#
#     musl_python.sh FOLDER
set -eu

folder=$(realpath -m "$1")
work=$folder.part
package=$(basename "$(realpath /usr/bin/python3)")

rm -rf "$work"
mkdir -p "$work/lists/partial" "$work/no-parts" "$work/python"
cd "$work"

# apt gets lists of its own, so the settings of this machine stay as they are. The mirror is the one that this machine uses.
apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) main' "Label: $(. /etc/os-release && echo "${NAME%% *}")" \
    'Component: main' | sort -u >sources.list
if [ ! -s sources.list ]; then
    echo "apt knows no mirror of this distribution: run 'apt-get update'" >&2
    exit 1
fi
apt() {
    apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o "Dir::Etc::SourceParts=$work/no-parts" \
        -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" "$@"
}
apt update
apt source --download-only "$package"
tar --extract --file "$package"_*.orig.tar.?z --directory python --strip-components 1

cd python
# musl-gcc calls gcc, which names the folders of glibc here.
sed -i 's/$CC --print-multiarch/true/' configure
# All modules become a part of the program. Modules that need other libraries are left out.
if ! {
    ./configure CC=musl-gcc OPT=-O0 PKG_CONFIG=false MODULE_BUILDTYPE=static --prefix=/usr --disable-test-modules &&
        cp Modules/Setup.stdlib Modules/Setup.local && make Makefile && make pybuilddir.txt
} >../log 2>&1; then
    tail -n 30 ../log >&2
    exit 1
fi

library=$work/tree/usr/lib/$package
install -D python "$work/tree/usr/bin/python3"
mkdir -p "$work/tree/usr/lib"
rm -rf Lib/test
mv Lib "$library"
mkdir "$library/lib-dynload"
cp "$(cat pybuilddir.txt)"/_sysconfigdata_*.py "$library"
mv "$work/tree" "$folder"
rm -rf "$work"
