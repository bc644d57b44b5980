// The headers compile under the macros of widely used headers, and leave them defined. This file is only compiled.
// tests/c.rs also compiles it with REAL_HEADERS defined, after the real headers that are installed.
#ifdef REAL_HEADERS
#include <bruit.hpp>
#else
// These declare free, and those of libstdc++ remove any earlier macros named free, min and max.
#include <cstdlib>
#include <new>

// Qt
#define forever for (;;)
#define foreach(item, all) for (item : all)
#define signals public
#define slots
#define emit
// Windows, and the debug heap of its C runtime
#define min(a, b) ((a) < (b) ? (a) : (b))
#define max(a, b) ((a) > (b) ? (a) : (b))
#define near
#define far
#define pascal
#define small char
#define hyper long long
#define interface struct
#define IN
#define OUT
#define OPTIONAL
#define ERROR 0
#define DELETE 0x10000
#define free(block) _free_dbg(block, 1)
// X11
#define None 0
#define Success 0
#define Always 2
#define True 1
#define False 0
#define Status int
#define Bool int
#define Time CARD32
#define index(text, byte) strchr(text, byte)
// macOS
#define check(assertion) (assertion)
#define verify(assertion) (assertion)
#define require(assertion, label) goto label
#define nil nullptr
// Perl
#define apply(a, b, c) Perl_apply(a, b, c)
#define list(a) Perl_list(a)
#define seed() 4
#define watch(a) Perl_watch(a)
// PostgreSQL on Windows
#define accept(a, b, c) pgwin32_accept(a, b, c)
#define recv(a, b, c, d) pgwin32_recv(a, b, c, d)
#define select(a, b, c, d, e) pgwin32_select(a, b, c, d, e)
#define send(a, b, c, d) pgwin32_send(a, b, c, d)
#define stat(a, b) _pgstat64(a, b)
// curses and glibc
#define timeout(delay) wtimeout(stdscr, delay)
#define major(device) gnu_dev_major(device)
#define minor(device) gnu_dev_minor(device)

#include <bruit.h>
#include <bruit.hpp>

#if !defined(apply) || !defined(list) || !defined(watch) || !defined(free) || !defined(index)
#error "a macro is gone"
#endif
static_assert(min(1, 2) == 1 && max(1, 2) == 2 && check(true) && seed() == 4);

// Parentheses reach a method that has the name of a function-like macro.
void wait_until_lost(const bruit::lock &lock) {
    forever {
        if (!(lock.check)())
            return;
    }
}
#endif

// Default arguments and templates are instantiated while the macros are defined.
void instantiate(bruit::node &node) {
    node.stop();
    node.stop(bruit::no_timeout);
    node.leave(std::chrono::seconds(1));
    bruit::map_of<bruit::set>(node, "carts")["ann"].keys();
    bruit::projection<int>(0, {}).state();
    bruit::from_meta<std::chrono::system_clock::time_point>(bruit::to_meta(std::chrono::system_clock::now()));
}
