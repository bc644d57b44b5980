# add_subdirectory() and FetchContent define the same targets as find_package(bruit): bruit::bruit and bruit::bruit-static.
#
# There is no second build system here. The Makefile installs bruit into the build tree, and this file loads the CMake package
# from there. It needs cargo, GNU make and Python; the prebuilt archive does not. See docs/operations/install.md.
cmake_minimum_required(VERSION 3.16...4.0)

if(CMAKE_CURRENT_SOURCE_DIR STREQUAL CMAKE_CURRENT_BINARY_DIR)
  message(FATAL_ERROR "An in-source build would overwrite bruit's Makefile. Use a build directory: cmake -B build/cmake")
endif()

project(bruit LANGUAGES C)
include(GNUInstallDirs)

if(CMAKE_CROSSCOMPILING OR WIN32)
  message(FATAL_ERROR "CMake builds bruit only natively on Unix. Use a package that was built for the target "
                      "(docs/operations/platforms.md), with FetchContent or find_package(bruit).")
endif()

set(BRUIT_PROFILE release CACHE STRING "bruit's Cargo profile: release, or dev for a quick, unoptimised build")

function(bruit_find_tool variable description)
  find_program(${variable} ${ARGN} DOC "${description}")
  if(NOT ${variable})
    message(FATAL_ERROR "Building bruit from source needs ${description}. Install it, or set ${variable} to its path. "
                        "The prebuilt archive needs no such tools: see bruit's docs/operations/install.md.")
  endif()
endfunction()

# IDEs often start CMake without rustup's directory on the PATH.
bruit_find_tool(BRUIT_CARGO "cargo (Rust 1.100 or later)" NAMES cargo PATHS "$ENV{CARGO_HOME}/bin" "$ENV{HOME}/.cargo/bin")
get_filename_component(rust_bin "${BRUIT_CARGO}" DIRECTORY)
bruit_find_tool(BRUIT_RUSTC "rustc (Rust 1.100 or later)" NAMES rustc HINTS "${rust_bin}")
bruit_find_tool(BRUIT_MAKE "GNU make" NAMES gmake make)
bruit_find_tool(BRUIT_PYTHON "Python 3.9 or later" NAMES python3)

# cargo writes Cargo.lock beside Cargo.toml, so make runs in a directory of links to the sources. All paths that make sees are
# then relative, which lets the absolute ones contain spaces.
set(work "${CMAKE_CURRENT_BINARY_DIR}/work")
file(MAKE_DIRECTORY "${work}")
foreach(name Cargo.toml LICENSE-APACHE LICENSE-MIT Makefile build.rs bench cli core examples ffi fuzz include packaging python rust tests)
  get_filename_component(wanted "${CMAKE_CURRENT_SOURCE_DIR}/${name}" REALPATH)
  get_filename_component(present "${work}/${name}" REALPATH)
  if(NOT present STREQUAL wanted)
    file(CREATE_LINK "${wanted}" "${work}/${name}" SYMBOLIC)
  endif()
endforeach()
if(EXISTS "${CMAKE_CURRENT_SOURCE_DIR}/Cargo.lock")
  configure_file(Cargo.lock "${work}/Cargo.lock" COPYONLY)
endif()

set(stage "stage/${BRUIT_PROFILE}")
set(bruit_TREE "${work}/${stage}")
set(bruit_TREE_LIBDIR "${CMAKE_INSTALL_LIBDIR}")
if(IS_ABSOLUTE "${bruit_TREE_LIBDIR}")
  set(bruit_TREE_LIBDIR lib)
endif()

# The variables of an enclosing make, such as DESTDIR, must not reach this one.
set(make "${CMAKE_COMMAND}" -E env --unset=MAKEFLAGS --unset=MFLAGS --unset=MAKELEVEL "${BRUIT_MAKE}" --silent -C "${work}"
  "CARGO=\"${BRUIT_CARGO}\"" "RUSTC=${BRUIT_RUSTC}" "PYTHON=\"${BRUIT_PYTHON}\"" "CC=${CMAKE_C_COMPILER}" CHECK_TOOLS=
  "PROFILE=${BRUIT_PROFILE}" "DESTDIR=${stage}" PREFIX= "LIBDIR=/${bruit_TREE_LIBDIR}" INCLUDEDIR=/include DOCDIR=/share/doc/bruit
  RELOCATABLE=1)

execute_process(COMMAND ${make} install-interface RESULT_VARIABLE failed OUTPUT_VARIABLE log ERROR_VARIABLE log)
if(failed)
  message(FATAL_ERROR "bruit's `make install-interface` failed:\n${log}")
endif()
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS
  Cargo.toml Makefile packaging/install.mk packaging/tsan.supp include/bruit.h include/bruit.hpp include/bruit.cdef
  ffi/bruit.pc.in ffi/bruitConfig.cmake.in ffi/bruitConfigVersion.cmake.in)

if(CMAKE_SYSTEM_NAME STREQUAL Linux)
  set(bruit_STATIC_IS_PENDING TRUE)
endif()
include(packaging/prebuilt.cmake)

set(libraries)
foreach(target IN LISTS bruit_TARGETS)
  get_target_property(library ${target} IMPORTED_LOCATION)
  list(APPEND libraries "${library}")
  add_dependencies(${target} bruit-build)
endforeach()

# It runs in every build, and make decides whether there is anything to do.
add_custom_target(bruit-build ALL COMMAND ${make} stage BYPRODUCTS ${libraries} COMMENT "Updating bruit" USES_TERMINAL VERBATIM)
