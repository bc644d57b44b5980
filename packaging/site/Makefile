# Builds the documentation as a website, in build/site of the top folder: make -C packaging/site
ROOT  := ../..
BIN   := $(ROOT)/.venv/bin
CARGO ?= cargo

.PHONY: site
site:
	@$(MAKE) --no-print-directory -C $(ROOT) .venv/wheel
	@$(BIN)/pip install --quiet --disable-pip-version-check --requirement requirements.txt
	@cd $(ROOT) && $(CARGO) doc --quiet --no-deps --package bruit --all-features
	@$(BIN)/python build.py
