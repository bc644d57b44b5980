# Builds and installs the library and the CLI. Included by the Makefile.
# Run `make release` first, so that `sudo make install` compiles nothing.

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
SHARE      := $(PREFIX)/share
DOCDIR     ?= $(SHARE)/doc/bruit

# If it is set, bruit.pc derives the prefix from its own location.
RELOCATABLE ?=

# PROFILE=plain builds an unoptimised library in a fraction of the time.
PROFILE  ?= release
RELEASED := build/$(CARGO_BUILD_TARGET:%=cross/%/)$(PROFILE)/$(notdir $(LIBRARY))
COMPILED := $(or $(CARGO_TARGET_DIR),target)/$(CARGO_BUILD_TARGET:%=%/)$(PROFILE:dev=debug)
FEATURES := $(if $(filter plain,$(PROFILE)),--features like-wheel)

LICENSES    := $(dir $(RELEASED))LICENSE-THIRD-PARTY
NATIVE_LIBS := $(dir $(RELEASED))native-static-libs

.PHONY: release install install-interface install-libraries stage uninstall cli install-cli

release: $(RELEASED) $(LICENSES)

$(LICENSES): $(RELEASED) packaging/licenses.py
	@$(LIST_LICENSES) --package bruit-c --target $(TRIPLE) $(FEATURES) >$@

ifeq ($(SYSTEM),linux)
# For ARM64, GNU ld 2.40 spends many minutes on an object with this many sections, and gold a few seconds.
LINKER += $(and $(filter aarch64-%,$(TRIPLE)),$(shell command -v $(GNU_PREFIX)ld.gold 2>/dev/null),-fuse-ld=gold)

# The system libraries that a static link needs. CMake asks before anything is built, so they are those of an empty crate.
# `-z defs` fails the build if bruit needs another one.
$(NATIVE_LIBS): Cargo.toml
	@$(CHECK_TOOLS)
	@mkdir -p $(@D)
	@'$(RUSTC)' $(RUSTFLAGS) --target $(TRIPLE) --crate-type staticlib --print native-static-libs=$@.all -o $@.a - </dev/null 2>$@.log \
	  || { cat $@.log; exit 1; }
	@# The C compiler links the unwinder itself: libgcc_s, or libgcc_eh with -static, where libgcc_s does not exist.
	@sed 's/-lgcc_s *//' $@.all >$@
	@rm $@.all $@.a $@.log

# Keeps ring's assembly routines in separate sections, so that --gc-sections can drop the unused ones. Only GNU ld has this option.
KEEP_APART = $$($(LINKER) -Wl,--help 2>/dev/null | grep -q -e '--unique .=SECTION' && echo -Wl,--unique=.text)

# The linker's arguments for the shared library, after bruit.o.
LINK_SHARED = -shared -Wl,--version-script=ffi/bruit.map -Wl,-soname,$(SONAME) -Wl,-z,nodelete,-z,defs -Wl,-z,relro,-z,now \
              -Wl,--gc-sections -Wl,--as-needed

# rustc cannot give versions to symbols, and a program cannot link two static libraries made by Rust. So all of bruit becomes one
# object, which shows only bruit's functions to the outside, and the linker makes the shared library from this object.
$(RELEASED): $(RUST_FILES) $(NATIVE_LIBS)
	@$(CHECK_TOOLS)
	$(SAY) 'building the library that is installed: $(PROFILE)'
	@$(CARGO) rustc --profile $(PROFILE) --package bruit-c --lib --crate-type staticlib $(FEATURES)
	@sed -n 's/^ *\(bruit_.*\);$$/-Wl,--undefined=\1/p' ffi/bruit.map >$(@D)/roots
	@$(LINKER) -r -nostdlib $(KEEP_APART) -o $(@D)/bruit.o @$(@D)/roots '$(COMPILED)/libbruit.a'
	@$(OBJCOPY) --strip-debug --remove-section=.llvmbc --remove-section=.llvmcmd $(@D)/bruit.o
	@# --keep-global-symbol would be shorter, but then the library would require functions that only newer C libraries have.
	@$(NM) --extern-only --defined-only $(@D)/bruit.o | sed 's/.* //; /^bruit_/d' >$(@D)/inside
	@$(OBJCOPY) --localize-symbols=$(@D)/inside $(@D)/bruit.o
	@rm -f $(@D)/libbruit.a
	@$(AR) rcs $(@D)/libbruit.a $(@D)/bruit.o
	@$(LINKER) -o $@ $(@D)/bruit.o $(LINK_SHARED) $(LDFLAGS) $$(cat $(NATIVE_LIBS))
else
$(NATIVE_LIBS):
	@mkdir -p $(@D)
	@: >$@

# Elsewhere only the shared library is installed, as rustc links it. MinGW reads an import library in MSVC's format too.
$(RELEASED): $(RUST_FILES) $(NATIVE_LIBS)
	@$(CHECK_TOOLS)
	$(SAY) 'building the library that is installed: $(PROFILE)'
	@$(CARGO) $(CARGO_VERB) --profile $(PROFILE) --package bruit-c $(FEATURES)
ifneq ($(filter %-windows-msvc,$(TRIPLE)),)
	@cp -f $(COMPILED)/bruit.dll.lib $(@D)/bruit.lib
else ifeq ($(SYSTEM),windows)
	@{ echo EXPORTS; sed -n 's/^ *\(bruit_.*\);$$/\1/p' ffi/bruit.map; } >$(@D)/bruit.def
	@$(DLLTOOL) -m i386:x86-64 -D bruit.dll -d $(@D)/bruit.def -l $(@D)/bruit.lib
endif
	@cp -f '$(COMPILED)/$(LINKNAME)' $@
endif

define fill
sed -e 's|@PREFIX@|$(if $(RELOCATABLE),$(PC_PREFIX),$(PREFIX))|g' -e 's|@LIBDIR@|$(LIBDIR)|g' -e 's|@INCLUDEDIR@|$(INCLUDEDIR)|g' \
    -e 's|@LIBRARY@|$(LIBRARY)|g' -e 's|@LOADED_AS@|$(LOADED_AS)|g' -e 's|@RPATH@|$(if $(PC_RPATH), $(PC_RPATH))|g' \
    -e 's|@VERSION@|$(VERSION)|g' -e "s|@LIBS_PRIVATE@|$$(cat $(NATIVE_LIBS))|g"
endef

PC_PREFIX = $${pcfiledir}/..$(shell echo '$(LIBDIR)' | sed 's|^$(PREFIX)||; s|[^/][^/]*|..|g')

install: install-libraries install-interface
	@echo 'installed bruit $(VERSION) to $(DESTDIR)$(PREFIX)'

install-libraries: $(RELEASED) $(LICENSES)
	install -d '$(DESTDIR)$(LIBDIR)' '$(DESTDIR)$(LIBDIR)/$(dir $(LIBRARY))' '$(DESTDIR)$(DOCDIR)'
	install -m 644 LICENSE-APACHE LICENSE-MIT $(LICENSES) '$(DESTDIR)$(DOCDIR)'
ifeq ($(SYSTEM),linux)
	install -m 644 $(dir $(RELEASED))libbruit.a '$(DESTDIR)$(LIBDIR)/libbruit.a'
endif
	install -m 755 $(RELEASED) '$(DESTDIR)$(LIBDIR)/$(LIBRARY)'
ifeq ($(SYSTEM),windows)
	install -m 644 $(dir $(RELEASED))bruit.lib '$(DESTDIR)$(LIBDIR)/bruit.lib'
else
	ln -sf $(LIBRARY) '$(DESTDIR)$(LIBDIR)/$(SONAME)'
	ln -sf $(SONAME) '$(DESTDIR)$(LIBDIR)/$(LINKNAME)'
endif

# The files that need no compilation. The headers keep their timestamps, so that reconfiguring a CMake project recompiles nothing.
install-interface: $(NATIVE_LIBS)
	install -d '$(DESTDIR)$(LIBDIR)/pkgconfig' '$(DESTDIR)$(LIBDIR)/cmake/bruit' '$(DESTDIR)$(INCLUDEDIR)' '$(DESTDIR)$(SHARE)/bruit'
	install -p -m 644 include/bruit.h include/bruit.hpp include/bruit.cdef '$(DESTDIR)$(INCLUDEDIR)'
	install -m 644 packaging/tsan.supp '$(DESTDIR)$(SHARE)/bruit'
	@# Paths below PREFIX are written as $${prefix}/…, so pkg-config --define-prefix works for a tree that was moved.
	@$(fill) ffi/bruit.pc.in | sed 's|^\([a-z]*dir\)=$(PREFIX)/|\1=$${prefix}/|' >'$(DESTDIR)$(LIBDIR)/pkgconfig/bruit.pc'
	@$(fill) ffi/bruitConfig.cmake.in >'$(DESTDIR)$(LIBDIR)/cmake/bruit/bruitConfig.cmake'
	@$(fill) ffi/bruitConfigVersion.cmake.in >'$(DESTDIR)$(LIBDIR)/cmake/bruit/bruitConfigVersion.cmake'

# Every build of CMakeLists.txt runs `make stage`, which installs the libraries only if they have changed.
ifeq ($(MAKECMDGOALS),stage)
stage: $(DESTDIR)$(LIBDIR)/$(LIBRARY)

$(DESTDIR)$(LIBDIR)/$(LIBRARY): $(RELEASED) $(LICENSES)
	@$(MAKE) install-libraries
endif

uninstall:
	rm -f '$(DESTDIR)$(LIBDIR)/$(LIBRARY)' '$(DESTDIR)$(LIBDIR)/$(SONAME)' '$(DESTDIR)$(LIBDIR)/$(LINKNAME)' \
	      '$(DESTDIR)$(LIBDIR)/libbruit.a' '$(DESTDIR)$(LIBDIR)/bruit.lib' '$(DESTDIR)$(LIBDIR)/pkgconfig/bruit.pc' \
	      '$(DESTDIR)$(INCLUDEDIR)/bruit.h' '$(DESTDIR)$(INCLUDEDIR)/bruit.hpp' '$(DESTDIR)$(INCLUDEDIR)/bruit.cdef'
	rm -rf '$(DESTDIR)$(LIBDIR)/cmake/bruit'
	rm -f '$(DESTDIR)$(SHARE)/bruit/tsan.supp' $(foreach name,APACHE MIT THIRD-PARTY THIRD-PARTY-CLI,'$(DESTDIR)$(DOCDIR)/LICENSE-$(name)')
	rm -f '$(DESTDIR)$(PREFIX)/bin/bruit' '$(DESTDIR)$(SHARE)/man/man1/bruit.1' \
	      '$(DESTDIR)$(SHARE)/bash-completion/completions/bruit' '$(DESTDIR)$(SHARE)/zsh/site-functions/_bruit' \
	      '$(DESTDIR)$(SHARE)/fish/vendor_completions.d/bruit.fish'

## The command-line tool.

TOOL          := build/release/bruit
TOOL_LICENSES := build/release/LICENSE-THIRD-PARTY-CLI

cli: $(TOOL) $(TOOL_LICENSES)

$(TOOL): $(RUST_FILES)
	@$(CHECK_TOOLS)
	$(SAY) 'building the command-line tool'
	@mkdir -p $(@D)
	@$(CARGO) build --release --package bruit-cli
	@cp -f target/release/bruit $@

$(TOOL_LICENSES): $(TOOL) packaging/licenses.py
	@$(LIST_LICENSES) --package bruit-cli --target $(TRIPLE) >$@

install-cli: cli
	install -d '$(DESTDIR)$(PREFIX)/bin' '$(DESTDIR)$(SHARE)/man/man1' '$(DESTDIR)$(SHARE)/bash-completion/completions' \
	  '$(DESTDIR)$(SHARE)/zsh/site-functions' '$(DESTDIR)$(SHARE)/fish/vendor_completions.d' '$(DESTDIR)$(DOCDIR)'
	install -m 644 LICENSE-APACHE LICENSE-MIT $(TOOL_LICENSES) '$(DESTDIR)$(DOCDIR)'
	install -m 755 $(TOOL) '$(DESTDIR)$(PREFIX)/bin/bruit'
	$(TOOL) manual >'$(DESTDIR)$(SHARE)/man/man1/bruit.1'
	$(TOOL) completion bash >'$(DESTDIR)$(SHARE)/bash-completion/completions/bruit'
	$(TOOL) completion zsh >'$(DESTDIR)$(SHARE)/zsh/site-functions/_bruit'
	$(TOOL) completion fish >'$(DESTDIR)$(SHARE)/fish/vendor_completions.d/bruit.fish'
