# Builds for other platforms, and runs what Wine and qemu-user can run; see docs/operations/platforms.md. Included by the Makefile.
# `make cross-tools FOR='cross-arm64 wheels'` installs only what those steps need, into build/cross/tools or the absolute path
# in CROSS_TOOLS.

CROSS := $(CURDIR)/packaging/cross
WITH  := $(CROSS)/with.sh

HOST    := x86_64-unknown-linux-gnu
ARM64   := aarch64-unknown-linux-gnu
ARM32   := armv7-unknown-linux-gnueabihf
S390X   := s390x-unknown-linux-gnu
MACOS   := aarch64-apple-darwin
FREEBSD := x86_64-unknown-freebsd
WINDOWS := x86_64-pc-windows-gnu
MSVC    := x86_64-pc-windows-msvc
WHEEL_TARGETS := $(HOST) $(ARM64) $(HOST:gnu=musl) $(ARM64:gnu=musl) $(MACOS) $(WINDOWS)

CROSS_STEPS := $(addprefix cross-,check workflow macos freebsd arm64 arm32 s390x windows-rust windows-c windows-python cluster)

## The tools that each step needs, as tools.sh names them.

gnu = std:$1 gcc:$1
needs.cross-check          := std:$(MACOS) std:$(MSVC)
needs.cross-workflow       := actionlint
needs.cross-macos          := std:$(MACOS) zig
needs.cross-freebsd        := std:$(FREEBSD) zig
needs.cross-arm64          := $(call gnu,$(ARM64)) qemu cmake
needs.cross-arm32          := $(call gnu,$(ARM32)) qemu
needs.cross-s390x          := $(call gnu,$(S390X)) qemu
needs.cross-windows-rust   := $(call gnu,$(WINDOWS)) wine
needs.cross-windows-c      := $(call gnu,$(WINDOWS)) wine zig cmake
needs.cross-windows-python := $(call gnu,$(WINDOWS)) wine zig windows-python
needs.cross-cluster        := $(call gnu,$(WINDOWS)) $(call gnu,$(ARM64)) wine qemu
needs.cross                := $(foreach step,$(CROSS_STEPS),$(needs.$(step)))
needs.windows-package      := $(call gnu,$(WINDOWS)) zig
needs.wheels               := $(addprefix std:,$(WHEEL_TARGETS)) gcc:$(WINDOWS) gcc:$(ARM64) zig

.PHONY: cross cross-tools $(CROSS_STEPS) windows-package wheels $(WHEEL_TARGETS:%=wheel-%) sdist test-sdist

cross $(CROSS_STEPS) windows-package wheels: %: tools-for-%

tools-for-%: tools
	@$(CROSS)/tools.sh check $(sort $(needs.$*))

FOR ?= cross wheels

cross-tools:
	@$(CROSS)/tools.sh install $(sort $(foreach step,$(FOR),$(or $(needs.$(step)),$(error FOR: there is no step "$(step)"))))

## The steps.

cross:
	@for step in $(CROSS_STEPS); do echo "== $$step"; $(MAKE) --no-print-directory $$step || exit; done
	@echo; echo 'make cross: all passed'

PLAIN    = $(MAKE) --no-print-directory PROFILE=plain
SHIPPED := --package bruit-c --package bruit-cli --features bruit-c/like-wheel
ZIG     := python -m ziglang

cross-check:
	$(CROSS)/check.sh $(MACOS) --quiet $(SHIPPED) --package bruit --package bruit-python
	$(CROSS)/check.sh $(MSVC) --quiet $(SHIPPED) --package bruit --package bruit-python

cross-workflow:
	$(WITH) $(HOST) actionlint .github/workflows/*.yml

MACOS_STAGE := $(CURDIR)/build/cross/$(MACOS)/plain/stage
MACOS_CC     = $(WITH) $(MACOS) $(ZIG) cc -target aarch64-macos -g0 -Wall -Wextra -Werror -Iinclude -L$(MACOS_STAGE)/lib -lbruit

# A program records the library's install name, which the last line checks.
cross-macos:
	$(WITH) $(MACOS) cargo zigbuild --quiet --profile plain $(SHIPPED)
	$(WITH) $(MACOS) $(PLAIN) --silent install CARGO_VERB=zigbuild PREFIX=$(MACOS_STAGE)
	$(PLAIN) wheel-$(MACOS)
	$(MACOS_CC) -std=c11 -o $(MACOS_STAGE)/suite $(filter-out %/unload.c,$(wildcard tests/c/*.c))
	$(MACOS_CC) -std=c99 -D_POSIX_C_SOURCE=200809L -o $(MACOS_STAGE)/demo demo/node.c
	grep -qF @rpath/libbruit.0.dylib $(MACOS_STAGE)/demo

cross-freebsd:
	$(WITH) $(FREEBSD) cargo zigbuild --quiet --profile plain $(SHIPPED)

# $(call cmake_for,TARGET,SYSTEM,GNU_PREFIX)
cmake_for = CMAKE_FLAGS="-DCMAKE_SYSTEM_NAME=$2 -DCMAKE_C_COMPILER=$3-gcc -DCMAKE_CXX_COMPILER=$3-g++ \
  -DCMAKE_DISABLE_FIND_PACKAGE_SQLite3=ON '-DCMAKE_CROSSCOMPILING_EMULATOR=$(CROSS)/run.sh;$1'"

# The first three would inspect qemu's own core dump, memory and threads. The fourth needs seccomp, which qemu-user refuses.
# The last starts a thread in the child of a multithreaded process, which crashes qemu 7.2.
NOT_UNDER_QEMU := core_dumps|rounds|manners|pid_namespaces|forked_child

cross-arm64:
	$(WITH) $(ARM64) $(PLAIN) test-cmake $(call cmake_for,$(ARM64),Linux,aarch64-linux-gnu) GNU_PREFIX=aarch64-linux-gnu- \
	  CTEST_FLAGS="-E '$(NOT_UNDER_QEMU)' $(CTEST_FLAGS)"

CROSS_SEEDS ?= 10
SWARM_HASH   = run --quiet --package bruit-sim --example swarm -- --seeds $(CROSS_SEEDS) --hash

cross-arm32: EMULATED := $(ARM32)
cross-s390x: EMULATED := $(S390X)
cross-arm32 cross-s390x:
	PROPTEST_CASES=16 BRUIT_SEEDS=2 BRUIT_HISTORIES=20 $(WITH) $(EMULATED) cargo test --quiet --profile plain --no-fail-fast \
	  $(addprefix --package bruit-,base gossip consensus data log cache proto store sim) --lib --test simulated \
	  -- --include-ignored --skip a_hundred_million_random_datagrams_are_read_without_a_panic \
	  wire:: codec:: vectors:: transcripts:: storage:: segments:: durability:: files:: journals:: store_faults::
	@here=$$($(CARGO) $(SWARM_HASH)) && there=$$($(WITH) $(EMULATED) cargo $(SWARM_HASH)) && \
	  echo 'swarm hashes here:' $$here && echo 'on $(EMULATED):' $$there && [ "$$here" = "$$there" ]

cross-windows-rust:
	RUST_TEST_THREADS=2 $(WITH) $(WINDOWS) cargo test --quiet --profile plain --no-fail-fast \
	  --package bruit-os --package bruit-http --package bruit-dns --package bruit-core --package bruit-cli $(TEST_FLAGS)

# zig's dlltool writes the import library in MSVC's format.
WINDOWS_MAKE = $(WITH) $(WINDOWS) $(MAKE) --no-print-directory DLLTOOL='$(ZIG) dlltool'

cross-windows-c:
	$(WINDOWS_MAKE) test-cmake PROFILE=plain $(call cmake_for,$(WINDOWS),Windows,x86_64-w64-mingw32) CTEST_WRAPPER=$(CROSS)/isolated.sh

WINE := $(CROSS)/run.sh $(WINDOWS)

cross-windows-python:
	$(PLAIN) wheel-$(WINDOWS)
	$(WINE) python -m pip install --quiet --no-index --no-warn-script-location --force-reinstall build/cross/wheels/bruit-$(VERSION)-*win_amd64.whl
	$(WINE) python -m pytest -q -n 3 --dist worksteal $(or $(ARGS),python/tests)

cross-cluster:
	$(WITH) $(WINDOWS) cargo build --quiet --profile plain $(SHIPPED)
	$(WITH) $(ARM64) cargo build --quiet --profile plain $(SHIPPED)
	$(CARGO) build --quiet --profile plain $(SHIPPED)
	$(CROSS)/isolated.sh $(PYTHON) tests/mixed_cluster.py linux=target/plain/bruit \
	  'arm=$(CROSS)/run.sh $(ARM64) target/cross/$(ARM64)/plain/bruit' 'windows=$(WINE) target/cross/$(WINDOWS)/plain/bruit.exe'

## Packages. PROFILE=plain builds them unoptimised, into build/cross.

PYPI := $(if $(filter plain,$(PROFILE)),build/cross/wheels,$(PACKAGES)/pypi)

wheels:
	@for name in sdist $(WHEEL_TARGETS:%=wheel-%); do $(MAKE) --no-print-directory $$name || exit; done
	@ls -l $(PYPI)

# One file serves all wheels and the source distribution.
$(WHEEL_LICENSES): $(filter %Cargo.toml Cargo.lock,$(RUST_FILES)) python/Cargo.toml packaging/licenses.py | tools
	@$(LIST_LICENSES) --package bruit-python $(addprefix --target ,$(sort $(TRIPLE) $(WHEEL_TARGETS) $(MSVC))) >$@

$(WHEEL_TARGETS:%=wheel-%): wheel-%: tools $(WHEEL_LICENSES)
	@$(CROSS)/tools.sh check std:$* zig $(filter gcc:$(WINDOWS) gcc:$(ARM64),gcc:$*)
	$(SAY) 'building the wheel for $*'
	@# zig must link instead of gcc, whose glibc is too new for manylinux2014.
	@$(WITH) $* env -u CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER \
	  maturin build --quiet --manifest-path python/Cargo.toml --profile $(PROFILE) --target $* --out $(PYPI) \
	  $(if $(filter $(WINDOWS),$*),,--zig) \
	  $(if $(filter %-linux-gnu,$*),--compatibility manylinux2014 $(call shared_unwinder,$(subst -unknown,,$*)-gcc)) \
	  $(if $(filter %-musl,$*),--compatibility musllinux_1_2)

sdist: $(VENV)/maturin $(WHEEL_LICENSES)
	$(BIN)/maturin sdist --manifest-path python/Cargo.toml --out $(PYPI)

test-sdist: sdist
	$(PYTHON) -m venv --clear build/sdist
	MATURIN_PEP517_ARGS='--profile $(PROFILE)' build/sdist/bin/pip install --quiet --disable-pip-version-check --no-cache-dir \
	  $(PYPI)/bruit-$(VERSION).tar.gz
	build/sdist/bin/python examples/python/in_memory.py

WINDOWS_PACKAGE := $(dir $(PYPI))bruit-$(VERSION)-windows-x86_64

windows-package:
	rm -rf $(WINDOWS_PACKAGE) $(WINDOWS_PACKAGE).zip
	$(WINDOWS_MAKE) --silent install DESTDIR=$(WINDOWS_PACKAGE) PREFIX= DOCDIR=/ RELOCATABLE=1 FEATURES=--features=like-wheel
	$(WITH) $(WINDOWS) cargo build --quiet --profile $(PROFILE) $(SHIPPED)
	cp target/cross/$(WINDOWS)/$(PROFILE)/bruit.exe $(WINDOWS_PACKAGE)/bin
	x86_64-w64-mingw32-strip $(WINDOWS_PACKAGE)/bin/*
	$(LIST_LICENSES) --package bruit-cli --target $(WINDOWS) >$(WINDOWS_PACKAGE)/LICENSE-THIRD-PARTY-CLI
	cp packaging/prebuilt.cmake $(WINDOWS_PACKAGE)/CMakeLists.txt
	$(PYTHON) -m zipfile --create $(WINDOWS_PACKAGE).zip $(WINDOWS_PACKAGE)
