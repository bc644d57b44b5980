# The tests. Included by the Makefile.
#
# `make lint`, `make test` and `make check` run the targets that stages/plan.py lists, several at a time. Each also works by itself.

SEED  ?= 1
SEEDS ?= 400
FIRST ?= 0

.PHONY: lint test check stages check-figures quick quick-python mutants swarm faults linearizable fuzz sanitizers miri \
        $(addprefix build-,library wheel rust check portable cmake) \
        $(addprefix test-,tools upstream rust core simulated c rustdoc wheel python harness simulated-slow rust-slow python-slow valgrind \
          frozen compat compat-loaded compat-idle docs faults install size nginx cmake portable papers counts cross)

STAGES = PYTHONPATH=tests $(PYTHON) -m stages

# A recipe that names MAKE itself would run even with --dry-run.
SUBMAKE = $(MAKE)

# Suites that are named together share one schedule and one summary.
lint test check: stages
	@:

stages: tools
	@$(STAGES) --make '$(SUBMAKE)' $(filter lint test check,$(MAKECMDGOALS))

# With huge pages from its allocator, rustc needs about a tenth less CPU time.
ifneq ($(wildcard /sys/kernel/mm/transparent_hugepage),)
stages demo: export MALLOC_CONF ?= thp:always,metadata_thp:always
endif

## What the tests need.

build-library: $(LIB) build/demo/node
build-wheel: $(VENV)/wheel
test-tools: $(VENV)/tested-with
test-upstream: $(VENV)/upstream/fetched

$(VENV)/tested-with: $(VENV)/maturin tests/requirements.txt python/requirements-dev.txt
	$(SAY) 'installing the test tools into .venv'
	@$(BIN)/pip install --quiet --disable-pip-version-check --no-compile --requirement tests/requirements.txt
	@touch $@

# Other projects' own tests of the interfaces that bruit implements, and the pytest plugins that only they may see.
# Each source distribution has the installed version, except for channels_redis, which is not installed.
$(VENV)/upstream/fetched: $(VENV)/tested-with
	$(SAY) 'fetching the tests of the libraries that have a backend into .venv'
	@rm -f $(@D)/*.tar.gz
	@$(BIN)/pip download --quiet --disable-pip-version-check --no-deps --no-binary channels-redis,cachelib,django,huey,limits --dest $(@D) \
	  channels-redis==4.3.0 $$($(BIN)/pip freeze | grep -iE '^(cachelib|django|huey|limits)==')
	@$(BIN)/pip install --quiet --disable-pip-version-check --no-compile --upgrade --target $(@D)/packages 'pytest-asyncio>=1,<2' 'async-timeout>=5,<6'
	@touch $@

# Always build all packages: with another selection some dependency has other features, and cargo builds the core again.
# The test programs then run without cargo, which would make them wait for other builds.
BUILD_RUST = mkdir -p build/tests && $(CARGO) test --no-run --message-format json-render-diagnostics
RUN_RUST   = BRUIT_STAGE=$@ $(STAGES).rust $(addprefix --pass=,$(TEST_FLAGS))
RUN_DEV    = $(RUN_RUST) build/tests/dev.json
RUN_CHECK  = $(RUN_RUST) build/tests/checked.json
PYTEST     = $(BIN)/python -m pytest -q -ra

PLAIN_UNIT_TESTS = --config 'build.rustc-wrapper="$(CURDIR)/tests/plain_unit_tests.sh"'

build-rust: tools
	$(BUILD_RUST) --profile $(TEST_PROFILE) $(if $(filter checked,$(TEST_PROFILE)),$(PLAIN_UNIT_TESTS)) >build/tests/dev.json

build-check: tools
	$(BUILD_RUST) --profile checked --test '*' --bench counts --bench papers >build/tests/checked.json

## The stages of `make test`. Tests with real nodes mostly wait, so they get more threads than there are cores.

# The unit tests of the crates without I/O.
SANS_IO := $(addprefix bruit_,base gossip consensus data log cache proto)

FROZEN := compat:: released_api:: released_commands::

test-rust: test-core test-simulated test-c test-rustdoc

test-core: build-rust
	$(RUN_DEV) --without c simulated $(SANS_IO) --threads 4 --skip $(FROZEN)

test-simulated: build-rust
	$(HUGE_PAGES) $(RUN_DEV) --programs $(SANS_IO) simulated

test-c: build-rust
	$(RUN_DEV) --programs c --threads 4 --skip $(FROZEN)

test-rustdoc: tools
	$(CARGO) test --profile $(TEST_PROFILE) --doc

test-python: build-wheel test-tools
	$(PYTEST) -n 4 --dist worksteal -m 'not slow' python/tests

test-harness: build-wheel test-tools
	$(PYTEST) bench/tests tests/stages

## The stages of `make check`.

test-simulated-slow: build-check
	$(HUGE_PAGES) $(RUN_CHECK) --programs simulated corpus --slow

test-rust-slow: build-check
	$(RUN_CHECK) --without simulated corpus counts papers --slow --threads 3 --skip valgrind

test-valgrind: build-check
	$(RUN_CHECK) --programs c --slow --only valgrind

# These run the CLI hundreds of times, and the native one starts much faster than `python -m bruit`.
test-python-slow: build-wheel build-rust test-tools test-upstream
	BRUIT_TEST_CLI='$(abspath $(DEV))/bruit' $(PYTEST) -n 4 --dist worksteal -m slow python/tests

check-figures: test-papers test-counts

test-papers: build-check
	$(HUGE_PAGES) $(RUN_CHECK) --programs papers

# Without valgrind, or with another compiler than that of the recorded counts, the comparison is skipped.
test-counts: build-check
	$(RUN_CHECK) --programs counts --pass=--if-comparable

# The C, C++, Rust and CLI programs of earlier releases.
test-frozen: build-check
	$(RUN_CHECK) --programs c api cli --only $(FROZEN)

# Their Python programs run serially: some are sensitive to load, and none may be edited.
test-compat: test-compat-loaded test-compat-idle

PYTEST_FROZEN = $(PYTEST) -c python/pyproject.toml

# This test fails if its thread is preempted for 200 ms between opening a counter and adding to it.
NEEDS_IDLE := test_writes_wait_as_coroutines

test-compat-loaded: build-wheel test-tools
	$(PYTEST_FROZEN) tests/compat/0.1/python/tests
	$(BIN)/mypy --strict --cache-dir build/mypy-frozen tests/compat/0.1/python/tests/typed_sample.py
	$(PYTEST_FROZEN) tests/compat/0d3d937/python/tests -k 'not $(NEEDS_IDLE)'
	$(BIN)/mypy --strict --cache-dir build/mypy-frozen tests/compat/0d3d937/python/tests/typed_sample.py
	$(PYTEST_FROZEN) tests/compat/0.1.2/python/tests

test-compat-idle: build-wheel test-tools
	$(PYTEST_FROZEN) tests/compat/0d3d937/python/tests -k $(NEEDS_IDLE)

test-docs: build-library build-wheel test-tools
	$(BIN)/python tests/docs.py

# The unit tests of the checks, and one trial of about a minute with the most important faults.
test-faults: build-wheel test-tools linearizable $(LIB)
	$(PYTEST) tests/faults
	$(FAULTS) --seed 1 --steps reset,pause+kill-one,slow-reader,short-lives,start-cut-off,reset-voters,drop+restart-all,power-cut,kill-all

# These two use the library as it ships. PROFILE=plain builds it faster for the first.
test-install: release
	PROFILE=$(PROFILE) $(PYTHON) tests/install.py

test-size: $(RELEASED)
	$(PYTHON) tests/size.py $(dir $(RELEASED))

test-nginx: $(LIB)
	$(PYTHON) tests/nginx.py

# Linux with the poller and the socket calls of the other platforms. PORTABLE_TESTS= runs all socket tests.
PORTABLE_TESTS ?= node:: network:: links:: messages:: streams:: transports:: http:: discovery::

build-portable: tools
	$(BUILD_RUST) --profile $(TEST_PROFILE) --features bruit-core/portable --test runtime >build/tests/portable.json

test-portable: build-portable
	$(RUN_RUST) build/tests/portable.json --threads 4 --only $(or $(PORTABLE_TESTS),sockets::)
	$(RUN_RUST) build/tests/portable.json --threads 4 --only $(or $(PORTABLE_TESTS),sockets::) --slow

test-cross: tools
	@if $(CROSS)/tools.sh check $(needs.cross-check); then $(SUBMAKE) --no-print-directory cross-check; \
	else echo 'skipped: clippy for macOS and Windows: `make cross-tools FOR=cross-check` installs what it needs'; fi

# The C and C++ tests, against the installed library and its CMake package. On Linux, tests/c.rs runs them instead.
STAGE := $(CURDIR)/$(dir $(RELEASED))stage

build-cmake:
	@command -v cmake >/dev/null || { echo 'missing: cmake'; echo '         brew install cmake, or apt-get install cmake'; exit 1; }
	@$(MAKE) --no-print-directory --silent install PREFIX='$(STAGE)'
	cmake -S tests/c -B '$(STAGE)-tests' --log-level=WARNING -Dbruit_DIR='$(STAGE)/lib/cmake/bruit' $(CMAKE_FLAGS)
	cmake --build '$(STAGE)-tests' --parallel 2

test-cmake: build-cmake
	cd '$(STAGE)-tests' && $(CTEST_WRAPPER) ctest --parallel 3 --timeout 900 --output-on-failure $(CTEST_FLAGS)

## Selections for daily work, and searches that run for longer.

test-wheel: test-python test-python-slow demo test-compat test-docs test-faults test-install

# The tests that fail first after a wrong change in the engine or the runtime.
quick: build-rust
	@$(RUN_DEV) --programs $(SANS_IO) bruit_core bruit_os bruit_sim
	@$(RUN_DEV) --programs runtime simulated --only source:: transcripts:: vectors:: membership:: pressure::

# The same for Python.
quick-python: $(VENV)/wheel $(VENV)/tested-with
	@$(BIN)/pytest --quiet python/tests/test_node.py python/tests/test_messages.py python/tests/test_handlers_aio.py

# Records a new seed for each mutant that its recorded seed no longer catches.
mutants: build-check
	BRUIT_UPDATE=1 $(RUN_CHECK) --programs simulated --only data:: quorum:: engine::swarm::
	BRUIT_UPDATE=1 $(RUN_CHECK) --programs simulated --only data:: quorum:: engine::swarm:: --slow

swarm: tools
	$(SAY) 'building the swarm'
	@$(CARGO) build --quiet --release --package bruit-sim --example swarm
	@$(CARGO) build --quiet --profile checked --example swarm
	@target/release/examples/swarm --seeds $(SEEDS) --first $(FIRST) $(SWARM_FLAGS)
	@checked=$$(target/checked/examples/swarm --seeds 40 --first $(FIRST) --hash) && \
	  release=$$(target/release/examples/swarm --seeds 40 --first $(FIRST) --hash) && \
	  if [ "$$checked" = "$$release" ]; then echo "checked and release agree on 40 seeds: $$checked"; \
	  else echo "checked and release differ on 40 seeds: $$checked, $$release"; exit 1; fi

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
	  $(CARGO) +nightly miri test --package bruit-base --lib -- wire:: --skip wire::encryption
