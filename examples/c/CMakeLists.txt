# Builds the examples against an installed bruit:
#     cmake -B build -DCMAKE_PREFIX_PATH=/opt/bruit && cmake --build build
cmake_minimum_required(VERSION 3.16)
project(bruit_examples C CXX)

find_package(bruit REQUIRED)
find_package(Threads REQUIRED)
set(CMAKE_C_STANDARD 11)
set(CMAKE_CXX_STANDARD 17)

foreach(program hello epoll_service wait_loop thread_callbacks request_reply rate_limit in_memory primary orders worker page_cache)
  add_executable(${program} ${program}.c)
endforeach()
add_executable(watch watch.cpp)
add_executable(chat chat.cpp)
add_executable(presence presence.cpp)

foreach(program hello epoll_service wait_loop thread_callbacks request_reply rate_limit in_memory primary orders worker page_cache watch chat presence)
  target_link_libraries(${program} PRIVATE bruit::bruit Threads::Threads)
endforeach()

find_package(SQLite3 QUIET)
if(SQLite3_FOUND)
  add_executable(sqlite_log sqlite_log.c)
  target_link_libraries(sqlite_log PRIVATE bruit::bruit Threads::Threads SQLite::SQLite3)
endif()
