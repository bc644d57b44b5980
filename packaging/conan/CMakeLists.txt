cmake_minimum_required(VERSION 3.16)
project(user C)

find_package(bruit REQUIRED)
add_executable(user user.c)
target_link_libraries(user PRIVATE bruit::bruit)
