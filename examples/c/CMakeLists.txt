# Builds the examples against an installed bruit:
#     cmake -B build -DCMAKE_PREFIX_PATH=/opt/bruit && cmake --build build
cmake_minimum_required(VERSION 3.16)
project(bruit_examples C CXX)

find_package(bruit REQUIRED)
find_package(Threads REQUIRED)
set(CMAKE_C_STANDARD 11)
set(CMAKE_CXX_STANDARD 17)

set(sources quickstart.c hello.c minimal.c thread_callbacks.c request_reply.c rate_limit.c in_memory.c orders.c page_cache.c chat.cpp)
if(UNIX)
  # These use poll() or sigaction().
  list(APPEND sources wait_loop.c primary.c worker.c watch.cpp presence.cpp)
endif()
if(CMAKE_SYSTEM_NAME STREQUAL Linux)
  list(APPEND sources epoll_service.c)
endif()

foreach(source ${sources})
  get_filename_component(program ${source} NAME_WE)
  add_executable(${program} ${source})
  target_link_libraries(${program} PRIVATE bruit::bruit Threads::Threads)
endforeach()

find_package(SQLite3 QUIET)
if(SQLite3_FOUND)
  add_executable(sqlite_log sqlite_log.c)
  target_link_libraries(sqlite_log PRIVATE bruit::bruit Threads::Threads SQLite::SQLite3)
endif()
