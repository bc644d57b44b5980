# Builds the website into build/site. `make site` calls this file.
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
	@# Search needs a server, because file:// pages may not load the index.
	@echo 'To browse it: python3 -m http.server --bind 127.0.0.1 --directory build/site'
