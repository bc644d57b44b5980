/* A daemon whose handler of SIGTERM calls exit(), and a signal that arrives inside malloc(). This file wraps glibc's allocator. */
#define _GNU_SOURCE
#include <bruit.h>

#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define T BRUIT_TEXT
#define CHECK(condition) ((condition) ? (void)0 : _exit(dprintf(2, "line %d: %s\n", __LINE__, bruit_last_error()) != 0))

enum { EXITED = 7, NOT_REACHED = 8, DEADLOCKED = 9, UNLOCKED_FREE_MAX = 1024, MAPPED_OR_OTHER_ARENA = 6 };

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t), __libc_free(void *);

static _Thread_local int countdown, is_interrupted;
static int tears_down;

static void enter_allocator(void) {
    if (is_interrupted)
        _exit(DEADLOCKED);
    if (countdown > 0 && --countdown == 0) {
        is_interrupted = 1;
        raise(SIGTERM);
    }
}

/* The flush would need the interrupted thread's lock to return a block to that thread's arena. */
static void release(void *block) {
    char name[16];
    int is_of_main_arena = block != NULL && (((size_t *)block)[-1] & MAPPED_OR_OTHER_ARENA) == 0;
    if (is_of_main_arena && !tears_down && prctl(PR_GET_NAME, name) == 0 && strcmp(name, "bruit-exit") == 0)
        _exit(DEADLOCKED);
}

void *malloc(size_t size) {
    enter_allocator();
    return __libc_malloc(size);
}

void *calloc(size_t count, size_t size) {
    enter_allocator();
    return __libc_calloc(count, size);
}

void *realloc(void *old, size_t size) {
    enter_allocator();
    release(old);
    return __libc_realloc(old, size);
}

/* exit() itself frees small blocks, which go to the thread's cache. */
void free(void *old) {
    if (is_interrupted && malloc_usable_size(old) > UNLOCKED_FREE_MAX)
        _exit(DEADLOCKED);
    release(old);
    __libc_free(old);
}

static bruit_node *node;
static bruit_data *busy, *quiet;

static void start(const char *directory) {
    bruit_config *config;
    CHECK(!bruit_config_new(&config) && !bruit_config_set(config, "bind", "127.0.0.1:0") && !bruit_config_set(config, "name", "a"));
    CHECK(!directory || !bruit_config_set(config, "data_dir", directory));
    CHECK(!bruit_node_new(config, &node) && !bruit_node_start(node));
    CHECK(!directory || !bruit_data_open(node, BRUIT_DATA_MAP, "busy", NULL, &busy));
    CHECK(!directory || !bruit_data_open(node, BRUIT_DATA_MAP, "quiet", NULL, &quiet));
}

static void exit_on_signal(int number) {
    (void)number;
    exit(EXITED);
}

static void tear_down(void) {
    int closed = bruit_data_close(busy), freed = bruit_node_free(node);
    CHECK(closed == BRUIT_OK || closed == BRUIT_E_DEADLOCK);
    CHECK(freed == BRUIT_OK || (freed == BRUIT_E_DEADLOCK && strstr(bruit_last_error(), "signal handler")));
}

/* The signal interrupts that allocation of a put, or with 0 one of the host's own. */
static void serve(const char *directory, int allocation) {
    static char value[3000];
    start(directory);
    if (directory) {
        CHECK(!bruit_data_put(busy, "confirmed", T, "v", T) && !bruit_data_wait_durable(busy, 0, 0, -1));
        CHECK(!bruit_data_put(busy, "returned", T, "v", T) && !bruit_data_put(quiet, "returned", T, "v", T));
    }
    if (tears_down)
        atexit(tear_down);
    signal(SIGTERM, exit_on_signal);
    countdown = allocation ? allocation : 1;
    if (allocation)
        bruit_data_put(busy, "interrupted", T, value, sizeof value);
    else
        enter_allocator();
    _exit(NOT_REACHED);
}

static void check_stored(const char *directory, int allocation) {
    start(directory);
    CHECK(bruit_data_get(busy, "confirmed", T, NULL) == 1 && bruit_data_get(quiet, "returned", T, NULL) == 1);
    CHECK(allocation > 0 || bruit_data_get(busy, "returned", T, NULL) == 1);
    _exit(0);
}

static int status_of(pid_t child) {
    int status;
    CHECK(waitpid(child, &status, 0) == child && WIFEXITED(status));
    return WEXITSTATUS(status);
}

/* Returns whether the put has that many allocations. */
static int trial(const char *root, int allocation) {
    char directory[4096];
    snprintf(directory, sizeof directory, "%s/%d-%d", root ? root : "", allocation, tears_down);
    pid_t child = fork();
    if (child == 0)
        serve(root ? directory : NULL, allocation);
    int status = status_of(child);
    if (status == NOT_REACHED)
        return 0;
    if (status != EXITED)
        _exit(dprintf(2, "%s: exit status %d\n", directory, status) != 0);
    if (root && (child = fork()) == 0)
        check_stored(directory, allocation);
    CHECK(!root || status_of(child) == 0);
    return 1;
}

int main(int argc, char **argv) {
    int allocation = 0;
    CHECK(argc == 2 && trial(NULL, 0));
    while (trial(argv[1], allocation))
        allocation++;
    tears_down = 1;
    CHECK(allocation > 1 && trial(argv[1], 1) && trial(argv[1], 0));
    return 0;
}
