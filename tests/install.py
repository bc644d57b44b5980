"""Installs the library into an empty folder and uses it from there, as a packager and a user would.

The tests link the shared and the static library with pkg-config, in C and C++, and with CMake, add the sources to a CMake
project, install below DESTDIR, and uninstall. They need only the standard library.
A test that needs a missing tool says so and is skipped.
"""

from __future__ import annotations

import filecmp
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
VERSION = next(line.split('"')[1] for line in (ROOT / "Cargo.toml").read_text().splitlines() if line.startswith("version"))

C_PROGRAM = """
#include <bruit.h>
#include <stdio.h>
int main(void)
{
    bruit_config *config;
    bruit_node *node;
    if (bruit_config_new(&config) < 0 || bruit_config_set(config, "bind", "127.0.0.1:0") < 0
        || bruit_node_new(config, &node) < 0 || bruit_node_start(node) < 0 || bruit_node_free(node) < 0) {
        fprintf(stderr, "%s\\n", bruit_last_error());
        return 1;
    }
    bruit_config_free(config);
    puts(bruit_version());
    return 0;
}
"""

RUST_LIBRARY = """
#[unsafe(no_mangle)]
pub extern "C" fn other(text: *const std::ffi::c_char) -> usize {
    let text = unsafe { std::ffi::CStr::from_ptr(text) }.to_string_lossy().into_owned();
    std::panic::catch_unwind(|| if text.is_empty() { panic!("no text") } else { text.len() }).unwrap_or(0)
}
"""

CXX_PROGRAM = '#include <bruit.hpp>\n#include <cstdio>\nint main() { std::puts(bruit_version()); }\n'

CMAKE_LISTS = """
cmake_minimum_required(VERSION 3.16)
project(user C)
find_package(bruit {version} REQUIRED)
add_executable(shared user.c)
target_link_libraries(shared PRIVATE bruit::bruit)
if(TARGET bruit::bruit-static)
  add_executable(static user.c)
  target_link_libraries(static PRIVATE bruit::bruit-static)
endif()
"""

# The program is in a sibling directory of bruit, where only global targets are visible.
SUBDIRECTORY_LISTS = """
cmake_minimum_required(VERSION 3.16)
project(user C)
add_subdirectory("${BRUIT}" bruit)
add_subdirectory(program)
"""

PROGRAM_LISTS = """
add_executable(shared ../../user.c)
target_link_libraries(shared PRIVATE bruit::bruit)
file(GENERATE OUTPUT static
  CONTENT "$<TARGET_FILE:bruit::bruit-static>;$<TARGET_PROPERTY:bruit::bruit-static,INTERFACE_LINK_LIBRARIES>")
"""


class Skip(Exception):
    pass


def output(*command: object, **environment: str) -> str:
    done = subprocess.run([str(word) for word in command], check=False, capture_output=True, text=True, timeout=300,
                          env={**os.environ, **environment})
    assert done.returncode == 0, f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def failure(*command: object, **environment: str) -> str:
    """The error output of a command that must fail, on one line."""
    done = subprocess.run([str(word) for word in command], check=False, capture_output=True, text=True, timeout=300,
                          env={**os.environ, **environment})
    assert done.returncode != 0, f"{' '.join(map(str, command))} succeeded\n{done.stdout}"
    return " ".join(done.stderr.split())


def make(*words: str) -> str:
    return output("make", "--no-print-directory", "-C", ROOT, *words)


def need(tool: str) -> str:
    if not shutil.which(tool):
        raise Skip(f"no {tool}")
    return tool


def compiler(variable: str, usual: str) -> list[str]:
    command = shlex.split(os.environ.get(variable) or usual)
    need(command[0])
    return command


def multiarch() -> str:
    """The folder in which Debian and its derivatives keep libraries, such as lib/x86_64-linux-gnu."""
    name = subprocess.run([*compiler("CC", "cc"), "-print-multiarch"], capture_output=True, text=True, check=False).stdout.strip()
    return f"lib/{name}" if name else "lib64"


class Installed:
    """Each test gets a prefix with an installed bruit, and a folder for its files."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.prefix = folder / "prefix"
        (folder / "user.c").write_text(C_PROGRAM)
        (folder / "user.cpp").write_text(CXX_PROGRAM)
        make("install", f"PREFIX={self.prefix}")

    def pkg_config(self, *words: str) -> list[str]:
        return output(need("pkg-config"), *words, "bruit", PKG_CONFIG_PATH=str(self.prefix / "lib/pkgconfig")).split()

    def program_says_its_version(self, program: pathlib.Path, lib: pathlib.Path | None = None) -> None:
        assert output(program, LD_LIBRARY_PATH=str(lib or self.prefix / "lib")) == VERSION

    def moved(self, libdir: str) -> pathlib.Path:
        """An installed tree with this folder for libraries, which was moved afterwards."""
        made, moved = self.folder / "made" / libdir / "tree", self.folder / "moved" / libdir / "tree"
        if not moved.exists():
            make("install", f"PREFIX={made}", f"LIBDIR={made / libdir}")
            moved.parent.mkdir(parents=True)
            made.rename(moved)
        return moved


def test_the_files_are_where_packagers_expect_them(installed: Installed) -> None:
    lib = installed.prefix / "lib"
    assert os.readlink(lib / "libbruit.so") == "libbruit.so.0"
    assert os.readlink(lib / "libbruit.so.0") == f"libbruit.so.{VERSION}"
    headers = [f"include/{name}" for name in ("bruit.h", "bruit.hpp", "bruit.cdef")]
    for name in ("lib/libbruit.a", *headers, "lib/cmake/bruit/bruitConfig.cmake", "share/bruit/tsan.supp"):
        assert (installed.prefix / name).stat().st_size > 0, name
    for name in ("lib/pkgconfig/bruit.pc", "lib/cmake/bruit/bruitConfig.cmake"):
        text = (installed.prefix / name).read_text()
        assert VERSION in text
        assert not any(mark in text for mark in ("@PREFIX@", "@LIBDIR@", "@VERSION@", "@LIBS_PRIVATE@")), text


def test_the_shared_library_has_its_soname_and_few_dependencies(installed: Installed) -> None:
    dynamic = output(need("readelf"), "--dynamic", "--wide", installed.prefix / "lib/libbruit.so")
    assert "[libbruit.so.0]" in dynamic, dynamic
    assert "NODELETE" in dynamic, dynamic
    needed = {line.split("[")[1].rstrip("]") for line in dynamic.splitlines() if "(NEEDED)" in line}
    assert needed <= {"libc.so.6", "libgcc_s.so.1", "libm.so.6", "ld-linux-x86-64.so.2", "ld-linux-aarch64.so.1"}, needed


def test_pkg_config_links_the_shared_library(installed: Installed) -> None:
    program = installed.folder / "shared"
    output(*compiler("CC", "cc"), installed.folder / "user.c", *installed.pkg_config("--cflags", "--libs"), "-o", program)
    installed.program_says_its_version(program)


def test_pkg_config_links_the_static_library(installed: Installed) -> None:
    program = installed.folder / "static"
    words = [w for w in installed.pkg_config("--static", "--cflags", "--libs") if w != "-lbruit"]
    output(*compiler("CC", "cc"), installed.folder / "user.c", installed.prefix / "lib/libbruit.a", *words, "-o", program)
    assert output(program) == VERSION
    assert "libbruit" not in output(need("readelf"), "--dynamic", program)


def test_one_line_links_a_program_without_any_shared_library(installed: Installed) -> None:
    """cc -static user.c $(pkg-config --static --cflags --libs bruit)"""
    flags = installed.pkg_config("--static", "--cflags", "--libs")
    for number, cc in enumerate([compiler("CC", "cc"), *(["clang"] for _ in [0] if shutil.which("clang"))]):
        program = installed.folder / f"alone-{number}"
        output(*cc, "-static", installed.folder / "user.c", *flags, "-o", program)
        assert output(program) == VERSION
        assert "NEEDED" not in output(need("readelf"), "--dynamic", program)


def test_it_links_beside_another_static_library_made_by_rust(installed: Installed) -> None:
    """With link-time optimisation the other library has symbols of the Rust runtime that ours would have as well."""
    need("rustc")
    source, library, program = (installed.folder / name for name in ("other.rs", "libother.a", "two"))
    source.write_text(RUST_LIBRARY)
    output("rustc", "--edition=2024", "--crate-type=staticlib", "-Clto=fat", "-O", source, "-o", library)
    (installed.folder / "two.c").write_text(
        "#include <stddef.h>\nsize_t other(const char *text);\n"
        + C_PROGRAM.replace("return 0;", 'return other("four") == 4 && other("") == 0 ? 0 : 1;')
    )
    libs = installed.pkg_config("--static", "--cflags", "--libs")
    for flags in ([], ["-static"]):
        output(*compiler("CC", "cc"), *flags, installed.folder / "two.c", library, *libs, "-o", program)
        assert output(program, LD_LIBRARY_PATH=str(installed.prefix / "lib")) == VERSION


def test_functions_have_the_version_that_introduced_them(installed: Installed) -> None:
    table = output(need("readelf"), "--dyn-syms", "--wide", installed.prefix / "lib/libbruit.so")
    names = [line.split()[-1] for line in table.splitlines() if "bruit_" in line]
    assert len(names) > 80 and all("@@BRUIT_" in name for name in names), names


def test_a_program_that_was_linked_without_versions_runs(installed: Installed) -> None:
    """The libraries of `cargo build` have no symbol versions."""
    stub, program = installed.folder / "unversioned", installed.folder / "linked-before"
    stub.mkdir()
    names = re.findall(r"bruit_\w+(?=\()", C_PROGRAM)
    (stub / "stub.c").write_text("".join(f"void {name}(void) {{}}\n" for name in sorted(set(names))))
    cc = compiler("CC", "cc")
    output(*cc, "-shared", "-fPIC", "-Wl,-soname,libbruit.so.0", stub / "stub.c", "-o", stub / "libbruit.so")
    include = f"-I{installed.prefix}/include"
    output(*cc, include, installed.folder / "user.c", f"-L{stub}", "-lbruit", "-o", program)
    installed.program_says_its_version(program)


def test_a_program_of_a_later_version_does_not_start(installed: Installed) -> None:
    """Otherwise it would end at the first call of a function that does not exist."""
    later, program = installed.folder / "later", installed.folder / "newer"
    later.mkdir()
    (later / "later.c").write_text("int bruit_later(void) { return 0; }\n")
    (later / "map").write_text("BRUIT_99.0 { global: bruit_later; };\n")
    (later / "user.c").write_text("int bruit_later(void);\nint main(void) { return bruit_later(); }\n")
    cc = compiler("CC", "cc")
    output(*cc, "-shared", "-fPIC", "-Wl,-soname,libbruit.so.0", f"-Wl,--version-script={later}/map", later / "later.c",
           "-o", later / "libbruit.so")
    output(*cc, later / "user.c", f"-L{later}", "-lbruit", "-o", program)
    environment = {**os.environ, "LD_LIBRARY_PATH": str(installed.prefix / "lib")}
    done = subprocess.run([program], check=False, capture_output=True, text=True, env=environment)
    assert done.returncode != 0 and "BRUIT_99.0" in done.stderr, done


def test_pkg_config_finds_a_tree_that_was_moved(installed: Installed) -> None:
    """pkg-config --define-prefix; with a LIBDIR such as lib/x86_64-linux-gnu: pkg-config --define-variable=prefix=/new"""
    need("pkg-config")
    for libdir, how in (("lib", "--define-prefix"), (multiarch(), "--define-variable=prefix={}")):
        tree, program = installed.moved(libdir), installed.folder / "with-moved"
        path = str(tree / libdir / "pkgconfig")
        flags = output("pkg-config", how.format(tree), "--cflags", "--libs", "bruit", PKG_CONFIG_PATH=path).split()
        assert flags == [f"-I{tree}/include", f"-L{tree}/{libdir}", "-lbruit"], flags
        output(*compiler("CC", "cc"), installed.folder / "user.c", *flags, "-o", program)
        installed.program_says_its_version(program, tree / libdir)


def test_the_cxx_header_compiles_alone(installed: Installed) -> None:
    program = installed.folder / "cxx"
    flags = installed.pkg_config("--cflags", "--libs")
    output(*compiler("CXX", "c++"), "-std=c++17", installed.folder / "user.cpp", *flags, "-o", program)
    installed.program_says_its_version(program)


def build_with_cmake(installed: Installed, prefix: pathlib.Path, lib: pathlib.Path) -> None:
    need("cmake")
    source = installed.folder / "cmake"
    source.mkdir(exist_ok=True)
    shutil.copy(installed.folder / "user.c", source)
    (source / "CMakeLists.txt").write_text(CMAKE_LISTS.format(version=VERSION))
    build = pathlib.Path(tempfile.mkdtemp(dir=installed.folder))
    output("cmake", "-S", source, "-B", build, f"-DCMAKE_PREFIX_PATH={prefix}")
    output("cmake", "--build", build)
    for name in ("shared", "static"):
        installed.program_says_its_version(build / name, lib)


def test_cmake_finds_the_package(installed: Installed) -> None:
    build_with_cmake(installed, installed.prefix, installed.prefix / "lib")


def test_cmake_takes_any_version_that_is_not_older(installed: Installed) -> None:
    need("cmake")
    source = installed.folder / "versions"
    source.mkdir()
    taken = ("", "0", "0.0.9", "0.1", f"{VERSION} EXACT", "0.0.1...99")
    refused = ("0.0.9 EXACT", "99.0", "0.0.1...0.0.9", f"0.0.1...<{VERSION}")
    for wanted in (*taken, *refused):
        (source / "CMakeLists.txt").write_text(
            f"cmake_minimum_required(VERSION 3.19)\nproject(user NONE)\nfind_package(bruit {wanted} QUIET)\n"
            'message(STATUS "found=${bruit_FOUND}=")\n'
        )
        build = pathlib.Path(tempfile.mkdtemp(dir=installed.folder))
        said = output("cmake", "-S", source, "-B", build, f"-DCMAKE_PREFIX_PATH={installed.prefix}")
        assert f"found={int(wanted in taken)}=" in said, (wanted, said)


def test_cmake_finds_a_tree_that_was_moved_with_any_libdir(installed: Installed) -> None:
    for libdir in ("lib", multiarch()):
        tree = installed.moved(libdir)
        build_with_cmake(installed, tree, tree / libdir)


class Superproject:
    """A CMake project that adds bruit's sources. Its paths contain spaces.

    Its cargo always fails, and `compiled` supplies the library that is already built. `make test-packages` runs a real build.
    """

    def __init__(self, installed: Installed, generator: str) -> None:
        self.source = installed.folder / f"with {generator}"
        self.build = self.source / "build tree"
        (self.source / "program").mkdir(parents=True)
        (self.source / "CMakeLists.txt").write_text(SUBDIRECTORY_LISTS)
        (self.source / "program/CMakeLists.txt").write_text(PROGRAM_LISTS)
        (self.source / "bruit sources").symlink_to(ROOT)
        self.profile = os.environ.get("PROFILE", "release")
        cargo = self.source / "fake cargo"
        cargo.write_text(f'#!/bin/sh\n[ "$1" = -vV ] && exec {shlex.quote(need("cargo"))} -vV\necho cargo ran >&2\nexit 1\n')
        cargo.chmod(0o755)
        output(need("cmake"), "-G", generator, "-S", self.source, "-B", self.build, f"-DBRUIT={self.source}/bruit sources",
               f"-DBRUIT_PROFILE={self.profile}", f"-DBRUIT_CARGO={cargo}", f"-DCMAKE_INSTALL_LIBDIR={multiarch()}")

    def compiled(self) -> None:
        for name in ("libbruit.a", f"libbruit.so.{VERSION}", "LICENSE-THIRD-PARTY"):
            shutil.copy(ROOT / "build" / self.profile / name, self.build / "bruit/work/build" / self.profile)

    def builds_only_what_changed(self) -> None:
        program = self.build / "program/shared"
        self.compiled()
        output("cmake", "--build", self.build)
        assert output(program) == VERSION
        linked = program.stat().st_mtime_ns

        output("cmake", self.build)
        output("cmake", "--build", self.build)
        assert program.stat().st_mtime_ns == linked

        self.compiled()
        output("cmake", "--build", self.build)
        assert program.stat().st_mtime_ns > linked


def test_add_subdirectory_gives_the_targets_and_files_of_an_installation(installed: Installed) -> None:
    project = Superproject(installed, "Unix Makefiles")
    project.builds_only_what_changed()
    # Linking the unoptimised static library once more would take several seconds.
    archive, *native = (project.build / "program/static").read_text().split(";")
    assert filecmp.cmp(archive, installed.prefix / "lib/libbruit.a", shallow=False)
    assert ["-lbruit", *native] == installed.pkg_config("--static", "--libs-only-l")

    def files(tree: pathlib.Path) -> dict[pathlib.Path, int]:
        return {path.relative_to(tree): path.lstat().st_mode for path in tree.rglob("*") if not path.is_dir()}

    prefix, lib = project.source / "installed", multiarch()
    output("cmake", "--install", project.build, "--prefix", prefix)
    assert files(prefix) == files(installed.moved(lib))
    flags = output(need("pkg-config"), "--cflags", "--libs", "bruit", PKG_CONFIG_PATH=str(prefix / lib / "pkgconfig"))
    output(*compiler("CC", "cc"), installed.folder / "user.c", *shlex.split(flags), "-o", project.source / "user")
    installed.program_says_its_version(project.source / "user", prefix / lib)


def test_add_subdirectory_works_with_ninja(installed: Installed) -> None:
    need("ninja")
    Superproject(installed, "Ninja").builds_only_what_changed()


def test_cmake_names_a_missing_cargo(installed: Installed) -> None:
    hide = installed.folder / "hide.cmake"
    hide.write_text("set(CMAKE_FIND_ROOT_PATH /nonexistent)\nset(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM ONLY)\n")
    said = failure(need("cmake"), "-S", ROOT, "-B", installed.folder / "no-cargo", f"-DCMAKE_PROJECT_bruit_INCLUDE={hide}")
    assert "needs cargo (Rust 1.100 or later)" in said, said


def test_the_licences_of_linked_crates_are_installed(installed: Installed) -> None:
    documents = installed.prefix / "share/doc/bruit"
    for name in ("LICENSE-APACHE", "LICENSE-MIT"):
        assert (documents / name).read_bytes() == (ROOT / name).read_bytes()
    text = (documents / "LICENSE-THIRD-PARTY").read_text(encoding="utf-8")
    for part in ("\nring 0.", "third_party/fiat/LICENSE", "Brian Smith", "NLnet Labs", "Rust standard library", "miniz_oxide"):
        assert part in text, part
    for crate in ("cbindgen", "proptest", "pyo3", "serde_derive"):
        assert f"\n{crate} " not in text, crate


def test_a_crate_without_a_licence_file_fails_the_build(installed: Installed) -> None:
    crate, cargo = installed.folder / "bare", installed.folder / "bare/cargo"
    crate.mkdir()
    (crate / "license.rs").write_text("// Code, not a licence.\n")
    package = {"name": "bare", "version": "1.0.0", "id": "bare", "manifest_path": f"{crate}/Cargo.toml", "license_file": None}
    metadata = json.dumps({"packages": [package], "workspace_members": []})
    cargo.write_text(f"#!/bin/sh\nif [ $1 = tree ]; then echo bare v1.0.0; else echo {shlex.quote(metadata)}; fi\n")
    cargo.chmod(0o755)
    said = failure(sys.executable, ROOT / "packaging/licenses.py", "--package=bruit-c", "--target=any", CARGO=str(cargo))
    assert "bare 1.0.0 has no licence file" in said, said


def test_the_symbol_check_refuses_a_newer_glibc(installed: Installed) -> None:
    need("readelf")
    said = failure("sh", ROOT / "packaging/check_symbols.sh", installed.prefix / "lib/libbruit.so", "2.16")
    assert "needs GLIBC_" in said, said


def test_the_starter_project_builds_and_passes_its_test(installed: Installed) -> None:
    need("cmake")
    compiler("CXX", "c++")
    project = installed.folder / "starter"
    shutil.copytree(ROOT / "examples" / "starter", project)
    output("cmake", "-S", project, "-B", project / "build", f"-DCMAKE_PREFIX_PATH={installed.prefix}")
    output("cmake", "--build", project / "build")
    assert "100% tests passed" in output("ctest", "--test-dir", project / "build", "--output-on-failure")


def test_destdir_is_not_written_into_any_file(installed: Installed) -> None:
    stage = installed.folder / "stage"
    make("install", f"DESTDIR={stage}", "PREFIX=/usr")
    assert (stage / f"usr/lib/libbruit.so.{VERSION}").exists()
    for path in stage.rglob("*"):
        if path.suffix in (".pc", ".cmake", ".h", ".hpp"):
            assert str(stage) not in path.read_text(), path


def test_uninstall_leaves_no_file(installed: Installed) -> None:
    make("uninstall", f"PREFIX={installed.prefix}")
    left = [path for path in installed.prefix.rglob("*") if not path.is_dir()]
    assert not left, left


def main() -> None:
    counts = {"passed": 0, "failed": 0, "skipped": 0}
    with tempfile.TemporaryDirectory() as folder:
        installed = Installed(pathlib.Path(folder))
        for name, test in [item for item in globals().items() if item[0].startswith("test_")]:
            try:
                test(installed)
                word, text = "passed", ""
            except Skip as skip:
                word, text = "skipped", str(skip)
            except AssertionError as error:
                word, text = "failed", str(error)
            counts[word] += 1
            print(f"{name} {word}{': ' + text if text else ''}", flush=True)
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
