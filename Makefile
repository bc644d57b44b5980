# Builds, tests, measures and installs bruit. `make help` lists the targets.
# Only `make install` writes outside this folder. Python lives in .venv, and output in build/ and target/.

PYTHON ?= python3
CARGO  ?= cargo
RUSTC  ?= rustc
CC     ?= cc
CFLAGS ?= -O1 -g -Wall -Wextra -Wpedantic

MINUTES ?= 30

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

# The tests start thousands of Python processes, which would each compile the libraries that they import.
unexport PYTHONDONTWRITEBYTECODE

VENV := .venv
BIN  := $(VENV)/bin
SAY  := @printf '== %s\n'

# The sources of the library and of the wheel. If one of them is newer, they are built again.
RUST_FILES := Cargo.toml $(wildcard Cargo.lock build.rs) \
              $(shell find -H core/src core/os core/*/src core/Cargo.toml core/*/Cargo.toml ffi cli/src cli/Cargo.toml -type f 2>/dev/null)
PYTHON_FILES := $(shell find python -type f -not -path '*/__pycache__/*' -not -path '*/tests/*' -not -name '*.so' \
                  -not -path '*/.*' -not -name LICENSE-THIRD-PARTY 2>/dev/null)

# Prints the licence texts of what is linked into a Cargo package. maturin finds those of the wheels only beside pyproject.toml.
LIST_LICENSES   = CARGO=$(CARGO) RUSTC='$(RUSTC)' $(PYTHON) packaging/licenses.py
WHEEL_LICENSES := python/LICENSE-THIRD-PARTY

.DELETE_ON_ERROR:
.PHONY: help tools demo doc site diagrams clean

help:
	@echo 'make demo          five processes in C and Python form a cluster, lose a member and get it back'
	@echo 'make test          every feature in Rust, C, C++ and Python, with real sockets and a short swarm'
	@echo 'make check         the rest: slow tests, earlier releases, mutants, valgrind, the manual, installation and papers'
	@echo 'make quick         the core tests that fail first; make quick-python does the same for Python'
	@echo 'make lint          formatting and static checks; make fmt fixes what it can'
	@echo 'make doc           rustdoc, including private items'
	@echo 'make site          the manual and the API references as a website, in build/site; make diagrams redraws its diagrams'
	@echo
	@echo 'make swarm         random simulated clusters under faults: SEEDS=$(SEEDS) FIRST=$(FIRST); see docs/design/testing.md'
	@echo 'make mutants       finds new seeds for the mutants that a protocol change has hidden'
	@echo 'make faults        real processes under crashes and partitions: MINUTES=$(MINUTES) SEED=$(SEED)'
	@echo "make fuzz          libFuzzer on every target, for 110 minutes; or ARGS='--minutes 1 decoders'"
	@echo 'make sanitizers    the C tests under ASan and TSan; make miri runs the wire format under Miri'
	@echo 'make soak          counts false deaths on a busy machine: MINUTES=$(MINUTES)'
	@echo 'make soak-features every feature under churn for an hour; fails on a leak or a timeout; ARGS=--help lists the options'
	@echo "make sim           one simulation: ARGS='nodes=100 loss=0.1 kill=3 trials=20', or a file such as examples/sim/crash.scn"
	@echo
	@echo 'make bench         benchmarks, about 35 minutes; BRUIT_UPDATE=1 records the results'
	@echo 'make bench-peers   the same workloads on similar libraries, over two hours; ARGS=--quick takes half an hour'
	@echo 'make bench-regression  the short ones of them beside the last release, ten minutes; fails at 5 % worse'
	@echo 'make bench-servers bruit beside Redis, Valkey, etcd, ZooKeeper and NATS, half an hour. Its parts take ARGS=--help:'
	@echo '                   bench-memory, bench-consensus, bench-queues, bench-web'
	@echo 'make bench-workers huey beside Redis, the pause when a store moves, and the size of a workers directory'
	@echo 'make bench-stores  declared stores and their clients, beside JetStream; ARGS=--help lists the rows and sizes'
	@echo 'make bench-network bruit, etcd and NATS on slow and lossy links, a quarter of an hour, as root; ARGS=--help lists the options'
	@echo 'make bench-scaling maps, logs, stores and locks among 10 to 1,000 simulated members, about 25 minutes'
	@echo 'make figures       regenerates the published figures from bench/results'
	@echo 'make counts        instruction counts of the hot paths; fails at 10 % above bench/results/bruit.md'
	@echo 'make papers        the experiments of the papers, scaled down; make papers-full runs them at full size'
	@echo
	@echo 'make install       the library, headers, pkg-config and CMake files, to DESTDIR=$(DESTDIR) PREFIX=$(PREFIX)'
	@echo 'make cli           the CLI, as build/release/bruit; make install-cli adds its man page and completions'
	@echo 'make uninstall     removes what make install and make install-cli installed'
	@echo 'make packages      a prebuilt C library, Debian packages, wheels, a static CLI and a source archive, in build/packages'
	@echo 'make wheels        optimised wheels for six platforms and a source distribution, in build/packages/pypi'
	@echo 'make cross         builds for Windows, macOS, ARM and others, and tests under emulation; see docs/operations/platforms.md'
	@echo 'make clean         removes build/, target/ and .venv'

# Before anything is built, this names missing tools and how to install them.
CHECK_TOOLS = PYTHON='$(PYTHON)' CARGO='$(CARGO)' CC='$(CC)' VENV='$(VENV)' sh tests/tools.sh

tools:
	@$(CHECK_TOOLS)

## The C library of the demo and the manual's examples. It shares one build of the core with the wheel and the Rust tests.

# `make check` needs optimised protocols anyway. So everything then shares that build, and the nodes need far less CPU time.
export TEST_PROFILE ?= $(if $(filter check,$(MAKECMDGOALS)),checked,dev)

DEV := $(or $(CARGO_TARGET_DIR),target)/$(TEST_PROFILE:dev=debug)
LIB := build/debug/$(LINKNAME)

$(LIB): $(RUST_FILES) | tools
	$(SAY) 'building libbruit (the first time, one to three minutes on two cores)'
	@$(CARGO) build --profile $(TEST_PROFILE) --package bruit-c --features bruit-core/dev
	@mkdir -p $(@D)
	@# macOS kills a program whose signed library was overwritten in place.
	@rm -f $(@D)/$(SONAME)
	@cp $(DEV)/$(LINKNAME) $(@D)/$(SONAME)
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

$(VENV)/wheel: $(VENV)/maturin $(RUST_FILES) $(PYTHON_FILES) $(WHEEL_LICENSES)
	$(SAY) 'building the wheel (less than a minute more)'
	@rm -rf build/wheels
	@. $(BIN)/activate && maturin build --manifest-path python/Cargo.toml --profile $(TEST_PROFILE) --features bruit-core/dev \
	  --interpreter $(BIN)/python --out build/wheels
	@$(BIN)/pip install --quiet --disable-pip-version-check --force-reinstall --no-deps build/wheels/*.whl
	@touch $@

demo: build/demo/node $(VENV)/wheel
	@$(BIN)/python demo/run.py build/demo/node

include packaging/install.mk packaging/packages.mk packaging/cross/cross.mk bench/bench.mk tests/tests.mk tests/lint.mk

doc: tools
	@$(CARGO) doc --no-deps --document-private-items $(addprefix --package bruit-,base cache consensus core data dns gossip http log os proto sim store)
	@echo 'target/doc/bruit_core/index.html'

# The generator has requirements of its own.
site: tools
	@$(MAKE) --no-print-directory -C packaging/site

# It needs Graphviz.
diagrams: $(patsubst %.dot,%.svg,$(wildcard docs/diagrams/*.dot))

docs/diagrams/%.svg: docs/diagrams/%.dot
	dot -Tsvg -o $@ $<

clean:
	rm -rf build target $(VENV) $(WHEEL_LICENSES)
