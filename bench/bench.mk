# Benchmarks, simulations and soaks; see bench/results/README.md. Included by the Makefile.

.PHONY: sim figures bench papers papers-full counts soak soak-features \
        $(addprefix bench-,peers regression servers memory lease consensus queues web workers stores network scaling)

# With these glibc asks for huge pages, and a large simulated cluster runs much faster: examples/sim/README.md.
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
	@$(CARGO) bench --package bruit-core --bench '*' --no-run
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
build/bench/%/installed: $(VENV)/made bench/servers/requirements-%.txt
	@rm -rf $(@D)
	@$(BIN)/pip install --quiet --disable-pip-version-check --target $(@D) --requirement bench/servers/requirements-$*.txt
	@touch $@

bench-web: $(VENV)/tested-with build/bench/wheel build/bench/web/installed
	@PYTHONPATH=bench/side_by_side:bench/figures:build/bench/python:build/bench/web $(BIN)/python bench/servers/web.py $(ARGS)

bench-workers: $(VENV)/tested-with build/bench/wheel build/bench/web/installed
	@PYTHONPATH=build/bench/python:build/bench/web $(BIN)/python bench/workers.py $(ARGS)

bench-stores: build/bench/wheel build/bench/stores/installed
	@PYTHONPATH=bench/side_by_side:bench/servers:build/bench/python:build/bench/stores $(BIN)/python bench/servers/stores.py $(ARGS)

NETWORK_PATH := bench/side_by_side:bench/figures:bench/servers:bench:tests

bench-network: $(VENV)/tested-with build/bench/wheel
	@PYTHONPATH=build/bench/python:$(NETWORK_PATH) $(BIN)/python -m network $(ARGS)
	@$(FIGURES) write

SIM_BENCH = $(CARGO) bench --quiet --package bruit-sim

# These run in the simulator, so every machine gets the same figures. BRUIT_UPDATE=1 accepts new ones.
PAPERS = $(HUGE_PAGES) $(SIM_BENCH) --bench papers

bench-scaling: tools
	@$(HUGE_PAGES) $(SIM_BENCH) --bench scaling -- $(ARGS)

papers: tools
	$(SAY) 'the experiments of the papers, short'
	$(PAPERS)

papers-full: tools
	$(SAY) 'the experiments of the papers'
	$(PAPERS) -- full

# BRUIT_UPDATE=1 accepts new counts.
counts: tools
	$(SAY) 'instructions of the hot paths'
	$(SIM_BENCH) --bench counts

build/soak/node: demo/node.c include/bruit.h $(RELEASED)
	@mkdir -p $(@D)
	@cp -f $(RELEASED) $(@D)/$(SONAME)
	@ln -sf $(SONAME) $(@D)/$(LINKNAME)
	@$(DEMO_CC) -L$(@D) -lbruit '-Wl,-rpath,$(ORIGIN)'

soak: build/soak/node
	$(PYTHON) bench/soak.py $< $(MINUTES)

soak-features: build/bench/wheel
	@PYTHONPATH=bench:bench/side_by_side:tests:build/bench/python $(BIN)/python -m feature_soak $(ARGS)
