"""The Conan 2 recipe: `conan create .`. It runs the Makefile, so the build machine needs cargo, GNU make and Python."""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path
from typing import Any

from conan import ConanFile
from conan.errors import ConanException, ConanInvalidConfiguration
from conan.tools.build import cross_building
from conan.tools.files import copy, rm, rmdir

required_conan_version = ">=2.5"


class Bruit(ConanFile):  # type: ignore[misc]
    name = "bruit"
    description = "Embeddable gossip: membership, failure detection and shared state over UDP and TCP"
    license = "MIT OR Apache-2.0"
    topics = ("gossip", "swim", "membership", "crdt", "raft")
    package_type = "library"
    # No compiler and no build_type: the library has a C ABI and is always optimised, so one binary serves them all.
    settings: Any = ("os", "arch")
    options: Any = {"shared": [True, False]}
    default_options = {"shared": False}
    test_package_folder = "packaging/conan"

    def set_version(self) -> None:
        self.version = re.findall(r'^version = "(.*)"', Path(self.recipe_folder, "Cargo.toml").read_text(), re.MULTILINE)[0]

    def export_sources(self) -> None:
        # cargo reads every member of the workspace, and the Makefile includes its parts from bench and tests.
        source, exported = Path(self.recipe_folder), Path(self.export_sources_folder)
        for name in ("cli", "core", "examples/rust", "ffi", "fuzz", "include", "packaging", "python/rust", "rust"):
            copy(self, "*", source / name, exported / name, excludes=("*__pycache__*", "conan/*", "docker/*"))
        for name in ("bench", "tests"):
            copy(self, "*.mk", source / name, exported / name)
        for name in ("Cargo.toml", "Cargo.lock", "LICENSE-APACHE", "LICENSE-MIT", "Makefile", "build.rs", "python/Cargo.toml"):
            if (source / name).exists():
                shutil.copy2(source / name, exported / name)

    def validate(self) -> None:
        if self.settings.os == "Windows":
            raise ConanInvalidConfiguration("this recipe does not support Windows: see docs/operations/platforms.md")
        if self.settings.os != "Linux" and not self.options.shared:
            raise ConanInvalidConfiguration("bruit has a static library only on Linux: set -o 'bruit/*:shared=True'")

    def validate_build(self) -> None:
        if cross_building(self):
            raise ConanInvalidConfiguration("this recipe cannot cross-compile: run `conan create` on the target platform")

    def build(self) -> None:
        if self.run("command -v cargo", ignore_errors=True, quiet=True) != 0:
            raise ConanException("building bruit needs cargo (Rust 1.100 or later) on the PATH: install it with rustup")
        self._make("release")

    def package(self) -> None:
        self._make("install", f"DESTDIR={self.package_folder}", "PREFIX=", "LIBDIR=/lib", "DOCDIR=/licenses")
        lib = Path(self.package_folder, "lib")
        # Conan generates these files for its consumers.
        rmdir(self, lib / "cmake")
        rmdir(self, lib / "pkgconfig")
        if self.options.shared:
            rm(self, "libbruit.a", lib)
        else:
            rm(self, "libbruit.so*", lib)
            copy(self, "native-static-libs", Path(self.build_folder, "build/release"), lib)

    def package_info(self) -> None:
        self.cpp_info.libs = ["bruit"]
        self.cpp_info.bindirs = []
        self.cpp_info.resdirs = ["share/bruit"]
        if not self.options.shared:
            self.cpp_info.set_property("cmake_target_aliases", ["bruit::bruit-static"])
            flags = Path(self.package_folder, "lib/native-static-libs").read_text().split()
            self.cpp_info.system_libs = [flag.removeprefix("-l") for flag in flags]

    def _make(self, *words: str) -> None:
        make = self.conf.get("tools.gnu:make_program", default="gmake" if self.settings.os == "FreeBSD" else "make")
        self.run(shlex.join([make, "--silent", "PROFILE=release", "CHECK_TOOLS=", *words]), cwd=self.build_folder)
