# Formatting and static checks: the stages of `make lint`. Included by the Makefile.

.PHONY: fmt lint-rust lint-workspaces lint-python lint-crates

fmt: tools $(VENV)/tested-with
	@$(CARGO) fmt --all
	@$(CARGO) fmt $(LINEARIZABLE)
	@$(BIN)/ruff check --fix --quiet demo bench fuzz packaging tests python examples conanfile.py

lint-rust: tools
	$(CARGO) fmt --all --check
	$(CARGO) clippy --profile $(TEST_PROFILE) --workspace --all-targets --quiet -- -D warnings
	$(CARGO) check --profile $(TEST_PROFILE) --quiet --package bruit-core --no-default-features
	@# In the workspace, other packages enable its optional features.
	$(CARGO) check --profile $(TEST_PROFILE) --quiet --package bruit --features bruit-core/like-tests

lint-workspaces: tools
	$(CARGO) fmt $(LINEARIZABLE) --check
	$(CARGO) clippy $(LINEARIZABLE) --target-dir target/faults --quiet -- -D warnings
	$(CARGO) fmt --manifest-path bench/servers/Cargo.toml --check
	@# It would compile the clients of four servers, so bench/servers/linted records the sources that have passed.
	@sum=$$(cat bench/servers/Cargo.toml $(sort $(shell find bench/servers/src -name '*.rs')) | cksum); \
	if [ "$$sum" = "$$(cat bench/servers/linted)" ]; then echo 'bench/servers/src has not changed since it was linted'; \
	elif command -v protoc >/dev/null; then \
	  $(CARGO) clippy --manifest-path bench/servers/Cargo.toml --target-dir target/servers --quiet -- -D warnings && \
	  echo "$$sum" >bench/servers/linted; \
	else echo 'skipped: protoc is missing, so bench/servers/src is not linted'; fi

lint-python: test-tools build-wheel
	$(BIN)/ruff check demo bench fuzz packaging tests python examples conanfile.py
	cd python && ../$(BIN)/mypy src && ../$(BIN)/mypy --platform win32 --cache-dir ../build/mypy-windows src
	$(BIN)/mypy --strict --cache-dir build/mypy bench/build_times.py bench/churn.py bench/failover.py bench/recycling.py bench/signing.py bench/workers.py fuzz/guided.py packaging/licenses.py tests/docs.py tests/install.py tests/mixed_cluster.py tests/nginx.py tests/sanitizers.py tests/size.py tests/faults tests/stages
	@# Their libraries are not among the test tools. One run each, because Conan's two files have the same name.
	for file in conanfile.py packaging/conan/conanfile.py packaging/trials; do \
	  $(BIN)/mypy --strict --ignore-missing-imports --cache-dir build/mypy $$file || exit; done
	MYPYPATH=tests:bench/side_by_side $(BIN)/mypy --strict --cache-dir build/mypy bench/feature_soak
	cd bench/side_by_side && ../../$(BIN)/mypy --strict . ../peers/python/work.py
	cd bench/figures && MYPYPATH=../side_by_side ../../$(BIN)/mypy --strict .
	cd bench/servers && MYPYPATH=../side_by_side:../figures ../../$(BIN)/mypy --strict .
	MYPYPATH=$(NETWORK_PATH) $(BIN)/mypy --strict --cache-dir build/mypy --package network

# Licences, sources and unwanted crates: deny.toml. The database of known vulnerabilities is at GitHub, and is used if it was fetched.
DENY = $(BIN)/cargo-deny
lint-crates: test-tools
	@if [ ! -x $(BIN)/cargo-deny ]; then \
	  echo 'skipped: there is no cargo-deny for this machine: licences and sources of crates are not checked'; exit 0; fi; \
	echo '$(DENY) check bans licenses sources'; $(DENY) check --hide-inclusion-graph bans licenses sources || exit 1; \
	$(DENY) $(LINEARIZABLE) check --hide-inclusion-graph --allow license-exception-not-encountered bans licenses sources || exit 1; \
	if [ -d "$${CARGO_HOME:-$$HOME/.cargo}/advisory-dbs" ]; then $(DENY) --offline check advisories; \
	else echo 'skipped: `$(BIN)/cargo-deny fetch` was never run: crates are not compared with the known vulnerabilities'; fi
