# Builds the distributable packages into build/packages; see docs/operations/install.md. Included by the Makefile.

PACKAGES := build/packages

# The address in the Debian packages.
MAINTAINER ?= $(or $(shell git config user.name),bruit packagers) <$(or $(shell git config user.email),root@$(shell hostname))>

# Names of trials, instead of all of them.
TRIALS ?=

MACHINE := $(shell uname -m)
MUSL    := $(MACHINE)-unknown-linux-musl

.PHONY: packages deb-tools musl-tools deb prebuilt wheel wheel-musl static source test-packages

packages: deb-tools musl-tools source prebuilt deb wheel wheel-musl static
	@ls -l $(PACKAGES)

# The commit, not the changes since then.
source: $(WHEEL_LICENSES)
	$(SAY) 'building the source archive'
	@mkdir -p $(PACKAGES)
	@test -e .git || { echo 'make source needs a git clone, and this directory is not one'; exit 1; }
	@# The repository has no Cargo.lock. The archive does, so that a release can be rebuilt exactly.
	@test -e Cargo.lock || $(CARGO) generate-lockfile --quiet
	@git archive -9 --prefix=bruit-$(VERSION)/python/ --add-file=$(WHEEL_LICENSES) \
	  --prefix=bruit-$(VERSION)/ --add-file=Cargo.lock --output=$(PACKAGES)/bruit-$(VERSION).tar.gz HEAD
	@git diff --quiet HEAD || echo 'note: the archive omits uncommitted changes'

# These two name missing tools before anything is built.
deb-tools:
	@command -v dpkg-shlibdeps >/dev/null || { echo 'missing: dpkg-dev'; echo '         apt-get install dpkg-dev'; exit 1; }

musl-tools: tools
	@sh packaging/for_target.sh $(MUSL) true

deb: deb-tools release cli
	$(SAY) 'building the Debian packages'
	@rm -rf $(PACKAGES)/stage $(PACKAGES)/*.deb
	@$(MAKE) --no-print-directory install install-cli DESTDIR=$(PACKAGES)/stage PREFIX=/usr \
	  LIBDIR=/usr/lib/$$(dpkg-architecture -qDEB_HOST_MULTIARCH) >/dev/null
	@sh packaging/debian/build.sh $(PACKAGES) $(VERSION) '$(MAINTAINER)'
	@rm -rf $(PACKAGES)/stage

$(VENV)/zig: $(VENV)/maturin
	$(SAY) 'installing zig into .venv: it links for musl, and for old versions of glibc'
	@$(BIN)/pip install --quiet --disable-pip-version-check 'ziglang>=0.17,<0.18' 'cargo-zigbuild>=0.24,<0.25'
	@touch $@

WHEEL = maturin build --manifest-path python/Cargo.toml --release --zig --out $(PACKAGES)

# $(call shared_unwinder,GCC): maturin's last arguments for glibc. zig would link LLVM's unwinder statically, which crashes when
# `pthread_exit` hands it a context from libgcc's. Python calls that on daemon threads at exit.
shared_unwinder = -- -C link-arg=$$($1 -print-file-name=libgcc_s.so.1)

# Rust's own library needs glibc 2.17, and so does the wheel.
wheel: $(VENV)/zig $(WHEEL_LICENSES)
	$(SAY) 'building the wheel for glibc'
	@. $(BIN)/activate && $(WHEEL) --compatibility manylinux2014 $(call shared_unwinder,gcc)

wheel-musl: musl-tools $(VENV)/zig $(WHEEL_LICENSES)
	$(SAY) 'building the wheel for musl'
	@. $(BIN)/activate && sh packaging/for_target.sh $(MUSL) $(WHEEL) --compatibility musllinux_1_2

PREBUILT       := libbruit-$(VERSION)-linux-$(MACHINE)
PREBUILT_TREE  := $(dir $(RELEASED))$(PREBUILT)
PREBUILT_GLIBC := 2.17

# The C library, for projects without Rust. Only linking binds a symbol to a version of glibc, so zig links the object of
# `make release` again, against an old one. libbruit.a holds the same object, so the check covers it too.
prebuilt: release $(VENV)/zig
	$(SAY) 'building the prebuilt library for glibc $(PREBUILT_GLIBC)'
	@rm -rf $(PREBUILT_TREE) $(PACKAGES)/$(PREBUILT).tar.gz
	@$(MAKE) --no-print-directory install DESTDIR=$(PREBUILT_TREE) PREFIX= LIBDIR=/lib INCLUDEDIR=/include DOCDIR=/share/doc/bruit \
	  RELOCATABLE=1 'PC_RPATH=-Wl,-rpath,$$$${libdir}' >/dev/null
	@# libgcc_s comes first, for the reason given at shared_unwinder.
	@$(BIN)/$(ZIG) cc -target $(MACHINE)-linux-gnu.$(PREBUILT_GLIBC) -s -o $(PREBUILT_TREE)/lib/$(LIBRARY) $(dir $(RELEASED))bruit.o \
	  $(LINK_SHARED) $$(gcc -print-file-name=libgcc_s.so.1) $$(cat $(NATIVE_LIBS))
	@sh packaging/check_symbols.sh $(PREBUILT_TREE)/lib/$(LIBRARY) $(PREBUILT_GLIBC)
	@cp packaging/prebuilt.cmake $(PREBUILT_TREE)/CMakeLists.txt
	@mkdir -p $(PACKAGES)
	@tar --create --gzip --sort=name --owner=0 --group=0 --mode=a+rX,go-w --file $(PACKAGES)/$(PREBUILT).tar.gz \
	  --directory $(dir $(RELEASED)) $(PREBUILT)

STATIC  := $(PACKAGES)/bruit-$(VERSION)-linux-$(MACHINE)
ZIG_DIR  = $$($(BIN)/python -c 'import ziglang; print(ziglang.__path__[0])')

# One file that runs on every Linux, and its licences. zig links its own C library, unwinder and compiler runtime into it.
static: musl-tools $(VENV)/zig $(STATIC).LICENSES.txt
	$(SAY) 'building the static CLI'
	@. $(BIN)/activate && RUSTFLAGS='-C link-self-contained=no -C strip=symbols' \
	  sh packaging/for_target.sh $(MUSL) $(CARGO) zigbuild --release --package bruit-cli --bin bruit
	@cp -f target/$(MUSL)/release/bruit $(STATIC)

$(STATIC).LICENSES.txt: $(RUST_FILES) packaging/licenses.py $(VENV)/zig
	@mkdir -p $(@D)
	@{ cat LICENSE-MIT && echo && cat LICENSE-APACHE && echo && $(LIST_LICENSES) --package bruit-cli --target $(MUSL) \
	  --also musl "$(ZIG_DIR)/lib/libc/musl/COPYRIGHT" --also 'LLVM libunwind' "$(ZIG_DIR)/lib/libunwind/LICENSE.TXT" \
	  --also zig "$(ZIG_DIR)/LICENSE"; } >$@

$(VENV)/tries-packages: $(VENV)/made packaging/packages.mk
	@$(BIN)/pip install --quiet --disable-pip-version-check 'pyyaml>=6,<7' 'kubernetes-validate>=1.30,<2' 'compose-spec>=0.2,<0.3' \
	  'conan>=2.5,<3' 'ninja>=1.11,<2'
	@touch $@

# Installs each package on a system that has nothing else, and uses it there. Needs root, Debian, and `make packages`.
test-packages: $(VENV)/tries-packages
	$(SAY) 'testing the packages'
	@$(BIN)/python packaging/trials/try.py $(TRIALS)
