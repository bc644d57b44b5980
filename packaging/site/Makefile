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
	@$(BIN)/python check.py
	@# A browser lets no page of a file read the index of the search.
	@echo 'To read it, with the search: python3 -m http.server --bind 127.0.0.1 --directory build/site'
