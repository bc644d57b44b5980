# Builds, tests, measures and installs bruit. `make help` lists the targets.
# Only `make install` writes outside this folder. Python lives in .venv, and all output in build/ and target/.

PYTHON ?= python3
CARGO  ?= cargo
CC     ?= cc
CFLAGS ?= -O1 -g -Wall -Wextra -Wpedantic

# Setting CC for a cross build would also redirect the build scripts of crates.
LINKER  := $(if $(GNU_PREFIX),$(GNU_PREFIX)gcc,$(CC))
NM      ?= $(GNU_PREFIX)nm
OBJCOPY ?= $(GNU_PREFIX)objcopy
DLLTOOL ?= dlltool
CARGO_VERB ?= build

PREFIX     ?= /usr/local
LIBDIR     ?= $(PREFIX)/lib
INCLUDEDIR ?= $(PREFIX)/include
DESTDIR    ?=

MINUTES ?= 30
SEED ?= 1
SEEDS ?= 400
FIRST ?= 0

VERSION := $(shell sed -n '/^\[workspace.package\]/,/^\[[^w]/s/^version = "\(.*\)"/\1/p' Cargo.toml)

# The target is this machine, unless packaging/cross/with.sh has chosen another.
TRIPLE := $(or $(CARGO_BUILD_TARGET),$(shell $(CARGO) -vV 2>/dev/null | sed -n 's/^host: //p'))
SYSTEM := $(or $(findstring darwin,$(TRIPLE)),$(findstring windows,$(TRIPLE)),$(findstring freebsd,$(TRIPLE)),linux)

# The shared library's name for the linker and for the loader, and its file, relative to LIBDIR.
ifeq ($(SYSTEM),darwin)
LINKNAME  := libbruit.dylib
SONAME    := libbruit.0.dylib
LIBRARY   := libbruit.$(VERSION).dylib
LOADED_AS := @rpath/$(SONAME)
ORIGIN    := @loader_path
PC_RPATH  := -Wl,-rpath,$${libdir}
else ifeq ($(SYSTEM),windows)
LINKNAME  := bruit.dll
SONAME    := bruit.dll
LIBRARY   := ../bin/bruit.dll
else
LINKNAME  := libbruit.so
SONAME    := libbruit.so.0
LIBRARY   := libbruit.so.$(VERSION)
LOADED_AS := $(SONAME)
ORIGIN    := $$ORIGIN
endif

# `make test-install` sets PROFILE=plain. Its library has the same functions, and is built in a fraction of the time.
PROFILE  ?= release
RELEASED := build/$(CARGO_BUILD_TARGET:%=cross/%/)$(PROFILE)/$(notdir $(LIBRARY))
COMPILED := $(or $(CARGO_TARGET_DIR),target)/$(CARGO_BUILD_TARGET:%=%/)$(PROFILE:dev=debug)
FEATURES := $(if $(filter plain,$(PROFILE)),--features like-wheel)

VENV := .venv
BIN  := $(VENV)/bin
SAY  := @printf '== %s\n'

# Apple ships make 3.81, which cannot group the output of parallel jobs.
SYNC := $(if $(filter output-sync,$(.FEATURES)),--output-sync=recurse)

# The sources of the library and of the wheel. If one of them is newer, they are built again.
RUST_FILES := Cargo.toml $(wildcard Cargo.lock build.rs) \
              $(shell find core/src core/os core/*/src core/Cargo.toml core/*/Cargo.toml ffi cli/src cli/Cargo.toml -type f 2>/dev/null)
PYTHON_FILES := $(shell find python -type f -not -path '*/__pycache__/*' -not -path '*/tests/*' -not -name '*.so' \
                  -not -path '*/.*' 2>/dev/null)

.DELETE_ON_ERROR:
.PHONY: help tools demo sim quick quick-python fmt doc test check check-figures build-check figures test-valgrind test-wheel test-rust test-core test-portable test-c test-counts test-python test-compat test-docs test-faults test-install build-cmake test-cmake lint bench bench-peers bench-regression bench-servers bench-memory bench-lease bench-consensus bench-queues bench-web bench-network bench-scaling counts papers papers-full soak soak-features swarm faults linearizable fuzz sanitizers miri lint-crates release install uninstall cli install-cli site clean

help:
	@echo 'make demo          five processes in C and Python form a cluster, lose a member and get it back'
	@echo 'make test          the tests of Rust, C, C++, Python, the manual, the demo and the installed library'
	@echo 'make check         the slow checks: valgrind, instruction counts, and the paper reproductions'
	@echo 'make quick         the core tests that fail first; make quick-python does the same for Python'
	@echo 'make lint          formatting and static checks; make fmt fixes what it can'
	@echo 'make doc           rustdoc, including private items'
	@echo 'make site          the manual and the API references as a website, in build/site'
	@echo
	@echo 'make swarm         random simulated clusters under faults: SEEDS=$(SEEDS) FIRST=$(FIRST); see docs/design/testing.md'
	@echo 'make faults        real processes under crashes and partitions: MINUTES=$(MINUTES) SEED=$(SEED)'
	@echo "make fuzz          libFuzzer on every target, for 110 minutes; or ARGS='--minutes 1 decoders'"
	@echo 'make sanitizers    the C tests under ASan and TSan; make miri runs the wire format under Miri'
	@echo 'make soak          counts false deaths on a busy machine: MINUTES=$(MINUTES)'
	@echo 'make soak-features every feature under churn for an hour; fails on a leak or a timeout; ARGS=--help lists the options'
	@echo "make sim           one simulation: ARGS='nodes=100 loss=0.1 kill=3 trials=20', or a file such as examples/sim/crash.scn"
	@echo
	@echo 'make bench         benchmarks, about 25 minutes; BRUIT_UPDATE=1 records the results'
	@echo 'make bench-peers   the same workloads on similar libraries, over two hours; ARGS=--quick takes half an hour'
	@echo 'make bench-regression  the short ones of them beside the last release, ten minutes; fails at 5 % worse'
	@echo 'make bench-servers bruit beside Redis, Valkey, etcd, ZooKeeper and NATS, half an hour. Its parts take ARGS=--help:'
	@echo '                   bench-memory, bench-consensus, bench-queues, bench-web'
	@echo 'make bench-network three members on links with delay and loss, about eight minutes, as root; ARGS=--help lists the options'
	@echo 'make bench-scaling maps, logs and locks among 10 to 1,000 simulated members, about four minutes'
	@echo 'make figures       regenerates the published figures from bench/results'
	@echo 'make counts        instruction counts of the hot paths; fails at 10 % above docs/design/performance.md'
	@echo 'make papers        the experiments of the papers, scaled down; make papers-full runs them at full size'
	@echo
	@echo 'make install       the library, headers, pkg-config and CMake files, to DESTDIR=$(DESTDIR) PREFIX=$(PREFIX)'
	@echo 'make cli           the CLI, as build/release/bruit; make install-cli adds its man page and completions'
	@echo 'make uninstall     removes what make install and make install-cli installed'
	@echo 'make packages      Debian packages, a wheel, a static CLI and a source archive, in build/packages'
	@echo 'make wheels        optimised wheels for six platforms and a source distribution, in build/packages/pypi'
	@echo 'make cross         builds for Windows, macOS, ARM and others, and tests under emulation; see docs/operations/platforms.md'
	@echo 'make clean         removes build/, target/ and .venv'

# Before anything is built, this names missing tools and how to install them.
tools:
	@PYTHON='$(PYTHON)' CARGO='$(CARGO)' CC='$(CC)' VENV='$(VENV)' sh tests/tools.sh

## The library for C, for the demo and the examples of the documentation.

LIB := build/debug/$(LINKNAME)

$(LIB): $(RUST_FILES) | tools
	$(SAY) 'building libbruit (about two minutes on two cores the first time)'
	@$(CARGO) build --profile plain --package bruit-c --features like-wheel
	@mkdir -p $(@D)
	@# macOS kills a program whose signed library was overwritten in place.
	@rm -f $(@D)/$(SONAME)
	@cp target/plain/$(LINKNAME) $(@D)/$(SONAME)
	@ln -sf $(SONAME) $@
	@touch -h $@

DEMO_CC = $(CC) -std=c99 -D_POSIX_C_SOURCE=200809L $(CFLAGS) -Iinclude -o $@ $<

build/demo/node: demo/node.c include/bruit.h $(LIB)
	$(SAY) 'compiling demo/node.c'
	@mkdir -p $(@D)
	@$(DEMO_CC) -Lbuild/debug -lbruit '-Wl,-rpath,$(ORIGIN)/../debug'

## The wheel, in a virtual environment.

$(VENV)/made: | tools
	$(SAY) 'making .venv'
	@$(PYTHON) -m venv $(VENV)
	@touch $@

$(VENV)/maturin: $(VENV)/made
	$(SAY) 'installing maturin into .venv'
	@$(BIN)/pip install --quiet --disable-pip-version-check 'maturin>=1.9.4,<2'
	@touch $@

$(VENV)/wheel: $(VENV)/maturin $(RUST_FILES) $(PYTHON_FILES)
	$(SAY) 'building the wheel (under a minute after libbruit, otherwise two or three)'
	@rm -rf build/wheels
	@. $(BIN)/activate && maturin build --manifest-path python/Cargo.toml --profile plain --interpreter $(BIN)/python --out build/wheels
	@$(BIN)/pip install --quiet --disable-pip-version-check --force-reinstall --no-deps build/wheels/*.whl
	@touch $@

$(VENV)/tested-with: $(VENV)/maturin tests/requirements.txt python/requirements-dev.txt
	$(SAY) 'installing the test tools into .venv'
	@$(BIN)/pip install --quiet --disable-pip-version-check --requirement tests/requirements.txt
	@touch $@

# Other projects' own tests of the interfaces that bruit implements, and the pytest plugins that only they may see.
# Each source distribution has the installed version, except for channels_redis, which is not installed.
$(VENV)/upstream/fetched: $(VENV)/tested-with
	$(SAY) 'fetching the tests of the libraries that have a backend into .venv'
	@rm -f $(@D)/*.tar.gz
	@$(BIN)/pip download --quiet --disable-pip-version-check --no-deps --no-binary channels-redis,cachelib,django,huey,limits --dest $(@D) \
	  channels-redis==4.3.0 $$($(BIN)/pip freeze | grep -iE '^(cachelib|django|huey|limits)==')
	@$(BIN)/pip install --quiet --disable-pip-version-check --upgrade --target $(@D)/packages 'pytest-asyncio>=1,<2' 'async-timeout>=5,<6'
	@touch $@

## The demo, tests and benchmarks.

demo: build/demo/node $(VENV)/wheel
	@$(BIN)/python demo/run.py build/demo/node

# This frozen test fails if its thread is preempted between opening a counter and adding to it, so it runs after all others.
NEEDS_IDLE := test_writes_wait_as_coroutines

# Many tests wait most of the time, so several jobs run at once. Compilers and simulations have a low priority, because tests with real
# nodes watch the clock. BACKGROUND names targets to build meanwhile; they finish before the test that needs an idle machine.
test: tools
	@$(if $(BACKGROUND),nice -n 19 $(MAKE) --no-print-directory $(BACKGROUND) &) \
	    $(MAKE) --no-print-directory --jobs=3 $(SYNC) test-rust test-wheel && wait $$!
ifeq ($(SYSTEM),linux)
	$(BIN)/python -m pytest -q -c python/pyproject.toml tests/compat/0d3d937/python/tests -k $(NEEDS_IDLE)
endif
	@echo; echo 'make test: all passed'

test-wheel: tools
	@$(MAKE) --no-print-directory test-python
	@$(MAKE) --no-print-directory demo
ifeq ($(SYSTEM),linux)
	@$(MAKE) --no-print-directory test-compat COMPAT_FLAGS="-k 'not $(NEEDS_IDLE)'"
	@$(MAKE) --no-print-directory test-docs
	@$(MAKE) --no-print-directory test-faults
	@nice $(MAKE) --no-print-directory test-install
else
	@echo 'note: the tests of earlier releases, of the manual and of faults need Linux, and are skipped'
	@$(MAKE) --no-print-directory test-cmake PROFILE=plain
endif

check: tools
	@$(MAKE) --no-print-directory --jobs=2 $(SYNC) test-valgrind check-figures
	@echo; echo 'make check: all passed'

check-figures: tools
	@nice $(MAKE) --no-print-directory papers
	@nice $(MAKE) --no-print-directory test-counts

# Both packages for either benchmark, so that one build of their dependencies serves both.
CHECK_BENCH = $(CARGO) bench --quiet --package bruit-core --package bruit-sim

# CI builds these while the tests wait for their nodes.
build-check: tools
	@$(CHECK_BENCH) --no-run --bench counts --bench papers

test-valgrind: tools
	$(SAY) 'the C tests under valgrind'
	$(TEST_RUST) --test c -- --ignored valgrind

# The tests that fail first after a wrong change in the engine or the runtime. They take less than a minute after the first build.
quick: tools
	@$(TEST_RUST) --quiet --lib --test source
	@$(TEST_RUST) --quiet --test engine -- transcripts:: vectors:: membership:: pressure::

# The same for Python.
quick-python: $(VENV)/wheel $(VENV)/tested-with
	@$(BIN)/pytest --quiet python/tests/test_node.py python/tests/test_messages.py python/tests/test_handlers_aio.py

fmt: tools $(VENV)/tested-with
	@$(CARGO) fmt --all
	@$(CARGO) fmt $(LINEARIZABLE)
	@$(BIN)/ruff check --fix --quiet demo bench fuzz packaging tests python examples

doc: tools
	@$(CARGO) doc --no-deps --document-private-items $(addprefix --package bruit-,core os proto sim store)
	@echo 'target/doc/bruit_core/index.html'

# Always all packages, and the tests by name. With another selection of packages cargo builds the core and its tests once more,
# because some crate then has other features.
TEST_RUST = $(CARGO) test
RUST_TESTS := $(basename $(notdir $(wildcard $(addsuffix /tests/*.rs,core rust cli examples/rust fuzz)))) \
              $(notdir $(patsubst %/main.rs,%,$(wildcard cli/tests/*/main.rs core/tests/*/main.rs core/sim/tests/*/main.rs)))

test-rust: tools
	$(SAY) 'building the tests in Rust'
	@nice $(TEST_RUST) --quiet --no-run
	@$(MAKE) --no-print-directory --jobs=2 $(SYNC) test-core test-c

test-core: tools
	$(SAY) 'Rust tests'
	$(TEST_RUST) $(addprefix --test ,$(filter-out sockets,$(RUST_TESTS))) $(TEST_FLAGS)
	@# Tests with real nodes wait most of the time.
	RUST_TEST_THREADS=4 $(TEST_RUST) --test sockets $(TEST_FLAGS)
	$(TEST_RUST) --doc
	$(SAY) 'the engine alone: no_std'
	$(CARGO) check --package bruit-core --no-default-features
	@# In the workspace, other packages enable its optional features.
	$(CARGO) check --quiet --package bruit

# Linux with the poller and the socket calls of the other platforms. PORTABLE_TESTS= runs all socket tests.
PORTABLE_TESTS ?= node:: network:: links:: messages:: streams:: transports:: http:: discovery::

test-portable: tools
	$(SAY) 'Rust tests with the portable poller'
	RUST_TEST_THREADS=4 $(TEST_RUST) --features bruit-core/portable --test sockets -- $(PORTABLE_TESTS)

# tests/*.rs compile and run the C and C++ programs in tests/c and examples/c. With them run the unit tests of all packages.
test-c: tools
	$(SAY) 'C and C++ tests'
	$(TEST_RUST) --lib $(addprefix --test ,$(basename $(notdir $(wildcard tests/*.rs)))) $(TEST_FLAGS)

# More workers than cores, because most of these tests wait for their nodes.
test-python: $(VENV)/wheel $(VENV)/tested-with $(VENV)/upstream/fetched
	$(SAY) 'Python tests'
	$(BIN)/python -m pytest -q -n 4 --dist worksteal python/tests
	$(BIN)/python -m pytest -q bench/tests

# The C programs of earlier versions run in tests/compat.rs. These run serially: some are sensitive to load, and none may be edited.
test-compat: $(VENV)/wheel $(VENV)/tested-with
	$(SAY) 'Python tests of earlier versions'
	$(BIN)/python -m pytest -q -c python/pyproject.toml tests/compat/0.1/python/tests
	$(BIN)/mypy --strict --cache-dir build/mypy tests/compat/0.1/python/tests/typed_sample.py
	$(BIN)/python -m pytest -q -c python/pyproject.toml tests/compat/0d3d937/python/tests $(COMPAT_FLAGS)
	$(BIN)/mypy --strict --cache-dir build/mypy tests/compat/0d3d937/python/tests/typed_sample.py

test-docs: $(LIB) $(VENV)/wheel $(VENV)/tested-with
	$(SAY) 'examples in README.md and docs/'
	$(BIN)/python tests/docs.py

# The unit tests of the checks, and one trial of about a minute with the most important faults.
test-faults: $(VENV)/wheel $(VENV)/tested-with linearizable
	$(SAY) 'faults in a cluster of real processes'
	$(BIN)/python -m pytest -q tests/faults
	$(FAULTS) --seed 1 --steps reset,pause+kill-one,slow-reader,short-lives,start-cut-off,reset-voters,drop+restart-all,power-cut,kill-all

test-install: tools
	@$(MAKE) --no-print-directory release PROFILE=plain
	$(SAY) 'the installed library: pkg-config, static, shared, CMake'
	PROFILE=plain $(PYTHON) tests/install.py

# The C and C++ tests, against the installed library and its CMake package. On Linux, tests/c.rs runs them instead.
STAGE := $(CURDIR)/$(dir $(RELEASED))stage

build-cmake:
	@command -v cmake >/dev/null || { echo 'missing: cmake'; echo '         brew install cmake, or apt-get install cmake'; exit 1; }
	@$(MAKE) --no-print-directory --silent install PREFIX='$(STAGE)'
	cmake -S tests/c -B '$(STAGE)-tests' --log-level=WARNING -Dbruit_DIR='$(STAGE)/lib/cmake/bruit' $(CMAKE_FLAGS)
	cmake --build '$(STAGE)-tests' --parallel 2

test-cmake: build-cmake
	cd '$(STAGE)-tests' && $(CTEST_WRAPPER) ctest --parallel 3 --timeout 900 --output-on-failure $(CTEST_FLAGS)

lint: tools $(VENV)/tested-with $(VENV)/wheel
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets --quiet -- -D warnings
	$(CARGO) check --quiet --package bruit-core --no-default-features
	$(CARGO) fmt $(LINEARIZABLE) --check
	$(CARGO) clippy $(LINEARIZABLE) --target-dir target/faults --quiet -- -D warnings
	$(CARGO) fmt --manifest-path bench/servers/Cargo.toml --check
	@if command -v protoc >/dev/null; then \
	  $(CARGO) clippy --manifest-path bench/servers/Cargo.toml --target-dir target/servers --quiet -- -D warnings; \
	else echo 'note: protoc is missing, so bench/servers/src is not linted'; fi
	$(BIN)/ruff check demo bench fuzz packaging tests python examples
	@$(MAKE) --no-print-directory lint-crates
	cd python && ../$(BIN)/mypy src && ../$(BIN)/mypy --platform win32 --cache-dir ../build/mypy-windows src
	$(BIN)/mypy --strict --cache-dir build/mypy bench/churn.py bench/failover.py bench/recycling.py bench/signing.py fuzz/guided.py tests/docs.py tests/mixed_cluster.py tests/sanitizers.py tests/faults
	MYPYPATH=tests:bench/side_by_side $(BIN)/mypy --strict --cache-dir build/mypy bench/feature_soak
	cd bench/side_by_side && ../../$(BIN)/mypy --strict . ../peers/python/work.py
	cd bench/figures && MYPYPATH=../side_by_side ../../$(BIN)/mypy --strict .
	cd bench/servers && MYPYPATH=../side_by_side:../figures ../../$(BIN)/mypy --strict .
	MYPYPATH=$(NETWORK_PATH) $(BIN)/mypy --strict --cache-dir build/mypy --package network

# Licences, sources and unwanted crates: deny.toml. The database of known vulnerabilities is at GitHub, and is used if it was fetched.
# The linearizability checker is checked for this machine only: a dependency of its dependencies names tokio for WebAssembly.
DENY = $(BIN)/cargo-deny
lint-crates:
	@if [ ! -x $(BIN)/cargo-deny ]; then \
	  echo 'note: there is no cargo-deny for this machine: licences and sources of crates are not checked'; exit 0; fi; \
	echo '$(DENY) check bans licenses sources'; $(DENY) check --hide-inclusion-graph bans licenses sources || exit 1; \
	$(DENY) $(LINEARIZABLE) --target "$$($(CARGO) -vV | sed -n 's/^host: //p')" \
	  check --hide-inclusion-graph --allow license-exception-not-encountered bans licenses sources || exit 1; \
	if [ -d "$${CARGO_HOME:-$$HOME/.cargo}/advisory-dbs" ]; then $(DENY) --offline check advisories; \
	else echo 'note: `$(BIN)/cargo-deny fetch` was never run: crates are not compared with the known vulnerabilities'; fi

# With these glibc asks for huge pages, and a large simulated cluster runs much faster: docs/guides/simulator.md.
HUGE_PAGES = GLIBC_TUNABLES=glibc.malloc.hugetlb=1:glibc.malloc.mmap_threshold=33554432

# The optimised build runs ten times as fast.
sim: tools
	@$(HUGE_PAGES) $(CARGO) run --quiet --release --package bruit-sim --example sim -- $(ARGS)

# Benchmarks use the optimised library and wheel, like users.
build/bench/callbacks build/bench/collections: build/bench/%: bench/%.c include/bruit.h $(RELEASED)
	@mkdir -p $(@D)
	@cp -f $(RELEASED) $(@D)/$(SONAME)
	@ln -sf $(SONAME) $(@D)/$(LINKNAME)
	@$(DEMO_CC) -L$(@D) -lbruit '-Wl,-rpath,$(ORIGIN)'

build/bench/wheel: $(VENV)/maturin $(RUST_FILES) $(PYTHON_FILES)
	$(SAY) 'building the optimised wheel'
	@rm -rf build/bench/wheels build/bench/python
	@. $(BIN)/activate && maturin build --manifest-path python/Cargo.toml --release --interpreter $(BIN)/python --out build/bench/wheels
	@$(BIN)/pip install --quiet --disable-pip-version-check --no-deps --target build/bench/python build/bench/wheels/*.whl
	@touch $@

FIGURES = PYTHONPATH=bench/side_by_side $(BIN)/python bench/figures

figures: $(VENV)/tested-with
	@$(FIGURES) write

bench: tools build/bench/callbacks build/bench/collections build/bench/wheel cli
	$(SAY) 'building the benchmarks'
	@$(CARGO) bench --package bruit-core --no-run
	@$(FIGURES) $(if $(filter 1,$(BRUIT_UPDATE)),record,run) $(ARGS)

# Each library is built or installed below build/peers, and used as its users would use it. The output names those that could not
# be built. matplotlib draws the pictures. The servers follow, unless ARGS choose particular works or peers.
bench-peers: $(VENV)/tested-with
	$(BIN)/python bench/side_by_side $(ARGS)
	@$(FIGURES) write
	$(if $(filter-out --quick,$(ARGS)),,@$(MAKE) --no-print-directory bench-servers)

bench-regression: tools
	$(PYTHON) bench/side_by_side/regression.py $(ARGS)

# The servers run on 127.0.0.1, from packages that are unpacked below build/servers.
bench-servers:
	@for name in memory consensus queues web; do $(MAKE) --no-print-directory bench-$$name || exit; done

bench-memory bench-consensus bench-queues bench-lease: bench-%: tools $(VENV)/tested-with
	@PYTHONPATH=bench/side_by_side:bench/figures $(BIN)/python bench/servers/$*.py $(ARGS)

# These stay out of .venv, where the tests of other projects would find the Redis clients.
build/bench/web/installed: $(VENV)/made bench/servers/requirements-web.txt
	@rm -rf $(@D)
	@$(BIN)/pip install --quiet --disable-pip-version-check --target $(@D) --requirement bench/servers/requirements-web.txt
	@touch $@

bench-web: $(VENV)/tested-with build/bench/wheel build/bench/web/installed
	@PYTHONPATH=bench/side_by_side:bench/figures:build/bench/python:build/bench/web $(BIN)/python bench/servers/web.py $(ARGS)

NETWORK_PATH := bench/side_by_side:bench/figures:bench/servers:bench:tests

bench-network: build/bench/wheel
	@PYTHONPATH=build/bench/python:$(NETWORK_PATH) $(BIN)/python -m network $(ARGS)

# These run in the simulator, so every machine gets the same figures. BRUIT_UPDATE=1 accepts new ones.
PAPERS = $(HUGE_PAGES) $(CHECK_BENCH) --bench papers

bench-scaling: tools
	@$(HUGE_PAGES) $(CHECK_BENCH) --bench scaling -- $(ARGS)

papers: tools
	$(SAY) 'the experiments of the papers, short'
	$(PAPERS)

papers-full: tools
	$(SAY) 'the experiments of the papers'
	$(PAPERS) -- full

# BRUIT_UPDATE=1 accepts new counts.
COUNTS = $(CHECK_BENCH) --bench counts

counts: tools
	$(SAY) 'instructions of the hot paths'
	$(COUNTS)

# Without valgrind, or with another compiler than that of the recorded counts, nothing is compared, and the target succeeds.
test-counts: tools
	$(SAY) 'instructions of the hot paths'
	$(COUNTS) -- --if-comparable

build/soak/node: demo/node.c include/bruit.h $(RELEASED)
	@mkdir -p $(@D)
	@cp -f $(RELEASED) $(@D)/$(SONAME)
	@ln -sf $(SONAME) $(@D)/$(LINKNAME)
	@$(DEMO_CC) -L$(@D) -lbruit '-Wl,-rpath,$(ORIGIN)'

soak: build/soak/node
	$(PYTHON) bench/soak.py $< $(MINUTES)

soak-features: build/bench/wheel
	@PYTHONPATH=bench:bench/side_by_side:tests:build/bench/python $(BIN)/python -m feature_soak $(ARGS)

swarm: tools
	$(SAY) 'building the swarm'
	@$(CARGO) build --quiet --release --package bruit-sim --example swarm
	@$(CARGO) build --quiet --package bruit-sim --example swarm
	@target/release/examples/swarm --seeds $(SEEDS) --first $(FIRST) $(SWARM_FLAGS)
	@debug=$$(target/debug/examples/swarm --seeds 40 --first $(FIRST) --hash) && \
	  release=$$(target/release/examples/swarm --seeds 40 --first $(FIRST) --hash) && \
	  if [ "$$debug" = "$$release" ]; then echo "debug and release agree on 40 seeds: $$debug"; \
	  else echo "debug and release differ on 40 seeds: $$debug, $$release"; exit 1; fi

LINEARIZABLE = --manifest-path tests/faults/linearizable/Cargo.toml
FAULTS = PYTHONPATH=tests $(BIN)/python -m faults

faults: $(VENV)/wheel linearizable
	@$(FAULTS) --seed $(SEED) --minutes $(MINUTES) $(ARGS)

linearizable: tools
	@nice $(CARGO) build --quiet $(LINEARIZABLE) --target-dir target/faults

fuzz: tools
	$(PYTHON) fuzz/guided.py $(ARGS)

sanitizers: tools
	$(PYTHON) tests/sanitizers.py address
	$(PYTHON) tests/sanitizers.py thread

# Miri runs no C and no assembly, so the files that use ring are left out.
miri: tools
	MIRIFLAGS=-Zmiri-disable-isolation PROPTEST_CASES=4 PROPTEST_DISABLE_FAILURE_PERSISTENCE=true \
	  $(CARGO) +nightly miri test --package bruit-proto --lib -- wire:: --skip wire::envelope

## Installation. Run `make release` first, so that `sudo make install` compiles nothing.

release: $(RELEASED)

ifeq ($(SYSTEM),linux)
# For ARM64, GNU ld 2.40 spends many minutes on an object with this many sections, and gold a few seconds.
LINKER += $(and $(filter aarch64-%,$(TRIPLE)),$(shell command -v $(GNU_PREFIX)ld.gold 2>/dev/null),-fuse-ld=gold)

# rustc cannot give versions to symbols, and a program cannot link two static libraries made by Rust. So all of bruit becomes one
# object, which shows only bruit's functions to the outside, and the linker makes the shared library from this object.
$(RELEASED): $(RUST_FILES) | tools
	$(SAY) 'building the library that is installed: $(PROFILE)'
	@mkdir -p $(@D)
	@# The C compiler links the unwinder itself: libgcc_s, or libgcc_eh with -static, where libgcc_s does not exist.
	@$(CARGO) rustc --profile $(PROFILE) --package bruit-c --lib --crate-type staticlib $(FEATURES) \
	  -- --print native-static-libs 2>$(@D)/rustc.log \
	  || { cat $(@D)/rustc.log; exit 1; }
	@sed -n 's/^note: native-static-libs: //p' $(@D)/rustc.log | tail -n 1 | sed 's/-lgcc_s *//' >$(@D)/native-static-libs
	@test -s $(@D)/native-static-libs || { echo 'rustc named no native libraries'; cat $(@D)/rustc.log; exit 1; }
	@sed -n 's/^ *\(bruit_.*\);$$/-Wl,--undefined=\1/p' ffi/bruit.map >$(@D)/roots
	@$(LINKER) -r -nostdlib -o $(@D)/bruit.o @$(@D)/roots $(COMPILED)/libbruit.a
	@$(OBJCOPY) --strip-debug --remove-section=.llvmbc --remove-section=.llvmcmd $(@D)/bruit.o
	@# --keep-global-symbol would be shorter, but then the library would require functions that only newer C libraries have.
	@$(NM) --extern-only --defined-only $(@D)/bruit.o | sed 's/.* //; /^bruit_/d' >$(@D)/inside
	@$(OBJCOPY) --localize-symbols=$(@D)/inside $(@D)/bruit.o
	@rm -f $(@D)/libbruit.a
	@$(AR) rcs $(@D)/libbruit.a $(@D)/bruit.o
	@$(LINKER) -shared -o $@ $(@D)/bruit.o -Wl,--version-script=ffi/bruit.map -Wl,-soname,$(SONAME) -Wl,-z,nodelete,-z,defs \
	  -Wl,-z,relro,-z,now -Wl,--gc-sections -Wl,--as-needed $(LDFLAGS) $$(cat $(@D)/native-static-libs)
else
# Elsewhere only the shared library is installed, as rustc links it. MinGW reads an import library in MSVC's format too.
$(RELEASED): $(RUST_FILES) | tools
	$(SAY) 'building the library that is installed: $(PROFILE)'
	@mkdir -p $(@D)
	@$(CARGO) $(CARGO_VERB) --profile $(PROFILE) --package bruit-c $(FEATURES)
	@: >$(@D)/native-static-libs
ifneq ($(filter %-windows-msvc,$(TRIPLE)),)
	@cp -f $(COMPILED)/bruit.dll.lib $(@D)/bruit.lib
else ifeq ($(SYSTEM),windows)
	@{ echo EXPORTS; sed -n 's/^ *\(bruit_.*\);$$/\1/p' ffi/bruit.map; } >$(@D)/bruit.def
	@$(DLLTOOL) -m i386:x86-64 -D bruit.dll -d $(@D)/bruit.def -l $(@D)/bruit.lib
endif
	@cp -f $(COMPILED)/$(LINKNAME) $@
endif

define fill
sed -e 's|@PREFIX@|$(PREFIX)|g' -e 's|@LIBDIR@|$(LIBDIR)|g' -e 's|@INCLUDEDIR@|$(INCLUDEDIR)|g' \
    -e 's|@LIBRARY@|$(LIBRARY)|g' -e 's|@LOADED_AS@|$(LOADED_AS)|g' -e 's|@RPATH@|$(if $(PC_RPATH), $(PC_RPATH))|g' \
    -e 's|@VERSION@|$(VERSION)|g' -e "s|@LIBS_PRIVATE@|$$(cat $(dir $(RELEASED))native-static-libs)|g"
endef

install: $(RELEASED)
	install -d '$(DESTDIR)$(LIBDIR)/pkgconfig' '$(DESTDIR)$(LIBDIR)/cmake/bruit' '$(DESTDIR)$(INCLUDEDIR)'
	install -d '$(DESTDIR)$(LIBDIR)/$(dir $(LIBRARY))'
	install -m 755 $(RELEASED) '$(DESTDIR)$(LIBDIR)/$(LIBRARY)'
ifeq ($(SYSTEM),windows)
	install -m 644 $(dir $(RELEASED))bruit.lib '$(DESTDIR)$(LIBDIR)/bruit.lib'
else
	ln -sf $(LIBRARY) '$(DESTDIR)$(LIBDIR)/$(SONAME)'
	ln -sf $(SONAME) '$(DESTDIR)$(LIBDIR)/$(LINKNAME)'
endif
ifeq ($(SYSTEM),linux)
	install -m 644 $(dir $(RELEASED))libbruit.a '$(DESTDIR)$(LIBDIR)/libbruit.a'
endif
	install -m 644 include/bruit.h include/bruit.hpp include/bruit.cdef '$(DESTDIR)$(INCLUDEDIR)'
	@# Paths below PREFIX are written as $${prefix}/…, so pkg-config --define-prefix works for a tree that was moved.
	@$(fill) ffi/bruit.pc.in | sed 's|^\([a-z]*dir\)=$(PREFIX)/|\1=$${prefix}/|' >'$(DESTDIR)$(LIBDIR)/pkgconfig/bruit.pc'
	@$(fill) ffi/bruitConfig.cmake.in >'$(DESTDIR)$(LIBDIR)/cmake/bruit/bruitConfig.cmake'
	@$(fill) ffi/bruitConfigVersion.cmake.in >'$(DESTDIR)$(LIBDIR)/cmake/bruit/bruitConfigVersion.cmake'
	@echo 'installed bruit $(VERSION) to $(DESTDIR)$(PREFIX)'

uninstall:
	rm -f '$(DESTDIR)$(LIBDIR)/$(LIBRARY)' '$(DESTDIR)$(LIBDIR)/$(SONAME)' '$(DESTDIR)$(LIBDIR)/$(LINKNAME)' \
	      '$(DESTDIR)$(LIBDIR)/libbruit.a' '$(DESTDIR)$(LIBDIR)/bruit.lib' '$(DESTDIR)$(LIBDIR)/pkgconfig/bruit.pc' \
	      '$(DESTDIR)$(INCLUDEDIR)/bruit.h' '$(DESTDIR)$(INCLUDEDIR)/bruit.hpp' '$(DESTDIR)$(INCLUDEDIR)/bruit.cdef'
	rm -rf '$(DESTDIR)$(LIBDIR)/cmake/bruit'
	rm -f '$(DESTDIR)$(PREFIX)/bin/bruit' '$(DESTDIR)$(SHARE)/man/man1/bruit.1' \
	      '$(DESTDIR)$(SHARE)/bash-completion/completions/bruit' '$(DESTDIR)$(SHARE)/zsh/site-functions/_bruit' \
	      '$(DESTDIR)$(SHARE)/fish/vendor_completions.d/bruit.fish'

## The command-line tool.

SHARE := $(PREFIX)/share
TOOL  := build/release/bruit

cli: $(TOOL)

$(TOOL): $(RUST_FILES) | tools
	$(SAY) 'building the command-line tool'
	@mkdir -p $(@D)
	@$(CARGO) build --release --package bruit-cli
	@cp -f target/release/bruit $@

install-cli: $(TOOL)
	install -d '$(DESTDIR)$(PREFIX)/bin' '$(DESTDIR)$(SHARE)/man/man1' '$(DESTDIR)$(SHARE)/bash-completion/completions' \
	  '$(DESTDIR)$(SHARE)/zsh/site-functions' '$(DESTDIR)$(SHARE)/fish/vendor_completions.d'
	install -m 755 $(TOOL) '$(DESTDIR)$(PREFIX)/bin/bruit'
	$(TOOL) manual >'$(DESTDIR)$(SHARE)/man/man1/bruit.1'
	$(TOOL) completion bash >'$(DESTDIR)$(SHARE)/bash-completion/completions/bruit'
	$(TOOL) completion zsh >'$(DESTDIR)$(SHARE)/zsh/site-functions/_bruit'
	$(TOOL) completion fish >'$(DESTDIR)$(SHARE)/fish/vendor_completions.d/bruit.fish'

include packaging/packages.mk packaging/cross/cross.mk

# The generator has requirements of its own.
site: tools
	@$(MAKE) --no-print-directory -C packaging/site

clean:
	rm -rf build target $(VENV)
