# Adds an installed tree of bruit to a CMake project, for add_subdirectory() and FetchContent.
# This file is the CMakeLists.txt of the prebuilt archives. A build from source includes it, with a tree of its own.
cmake_minimum_required(VERSION 3.16...4.0)

if(NOT DEFINED bruit_TREE)
  set(bruit_TREE "${CMAKE_CURRENT_LIST_DIR}")
  set(bruit_TREE_LIBDIR lib)
endif()

if(TARGET bruit::bruit)
  message(FATAL_ERROR "bruit::bruit is already defined. Add bruit to the project once, and do not also call find_package(bruit).")
endif()

include("${bruit_TREE}/${bruit_TREE_LIBDIR}/cmake/bruit/bruitConfig.cmake")
set(bruit_VERSION "${bruit_VERSION}" CACHE INTERNAL "")

set(bruit_TARGETS bruit::bruit)
if(TARGET bruit::bruit-static)
  list(APPEND bruit_TARGETS bruit::bruit-static)
endif()
set_target_properties(${bruit_TARGETS} PROPERTIES IMPORTED_GLOBAL TRUE)

option(BRUIT_INSTALL "Install bruit's libraries, headers and licences with the project" ON)
if(BRUIT_INSTALL)
  foreach(directory bin include "${bruit_TREE_LIBDIR}" share)
    if(EXISTS "${bruit_TREE}/${directory}")
      install(DIRECTORY "${bruit_TREE}/${directory}/" DESTINATION "${directory}" USE_SOURCE_PERMISSIONS COMPONENT bruit)
    endif()
  endforeach()
endif()
