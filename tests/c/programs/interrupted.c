/* A daemon whose handler of SIGTERM calls exit(), and a signal that arrives inside malloc(). This file wraps glibc's allocator. */
#define _GNU_SOURCE
#include <bruit.h>

#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define T BRUIT_TEXT
#define CHECK(condition) ((condition) ? (void)0 : _exit(dprintf(2, "line %d: %s\n", __LINE__, bruit_last_error()) != 0))

enum { EXITED = 7, NOT_REACHED = 8, DEADLOCKED = 9, WARNED = 10 };
enum { FASTBIN_MAX = 128, UNLOCKED_FREE_MAX = 1024, MAPPED = 2, OTHER_ARENA = 4, LANES = 8, SLOW_HANDLER_MS = 1500, RECENT_MS = 20, FEED = 200 };
enum call { OF_HOST, OF_WORKER, PUT, OPEN_AND_CLOSE, APPEND, BROADCAST, WAIT_READING, WAIT_ASLEEP };

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t), __libc_free(void *);

static _Thread_local int countdown, is_interrupted;
static int tears_down, is_manual;
static _Atomic int warnings, is_arena_locked, watches_arenas, reclaimed, has_signal, has_written, is_fed;

static int flags_of(void *block) {
    return (int)(((size_t *)block)[-1] & (MAPPED | OTHER_ARENA));
}

static void enter_allocator(void) {
    if (is_interrupted)
        _exit(DEADLOCKED);
    if (countdown > 0 && --countdown == 0)
        raise(SIGTERM);
}

/* Only "bruit-free" may enter another thread's arena. This tells the main thread's from all others. */
static void check_arena(void *block) {
    char name[16];
    if (block == NULL || flags_of(block) & MAPPED || malloc_usable_size(block) <= FASTBIN_MAX || prctl(PR_GET_NAME, name) != 0)
        return;
    void *own = __libc_malloc(2 * UNLOCKED_FREE_MAX);
    if (strcmp(name, "bruit-free") == 0)
        reclaimed++;
    else if (flags_of(own) != flags_of(block))
        _exit(dprintf(2, "%s frees %zu bytes of another arena\n", name, malloc_usable_size(block)) != 0);
    __libc_free(own);
}

/* The flush would need the interrupted thread's lock to return a block to that thread's arena. */
static void release(void *block) {
    char name[16];
    if (watches_arenas)
        check_arena(block);
    if (block == NULL || flags_of(block) != 0 || tears_down || prctl(PR_GET_NAME, name) != 0)
        return;
    if (strcmp(name, "bruit-exit") == 0)
        _exit(DEADLOCKED);
    while (is_arena_locked && strncmp(name, "bruit-", 6) == 0 && malloc_usable_size(block) > FASTBIN_MAX)
        pause();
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

static _Thread_local long interrupts_until_ms;
static _Atomic long wrote_at_ms;

static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* A thread of the host gets here only while it runs the event loop. */
ssize_t recv(int socket, void *buffer, size_t size, int flags) {
    if (now_ms() < interrupts_until_ms)
        raise(SIGTERM);
    return recvfrom(socket, buffer, size, flags, NULL, NULL);
}

static bruit_node *node;
static bruit_data *busy, *quiet, *events;

static void count_warning(int level, const char *target, const char *text, void *user) {
    (void)level, (void)target, (void)user;
    warnings += strstr(text, "exit in a signal handler") == NULL ? 0 : strstr(text, "map \"busy\"") ? 1 : 100;
}

static void start_as(const char *name, const char *directory) {
    bruit_config *config;
    CHECK(!bruit_config_new(&config) && !bruit_config_set(config, "bind", "127.0.0.1:0") && !bruit_config_set(config, "name", name));
    CHECK(!directory || !bruit_config_set(config, "data_dir", directory));
    CHECK(!is_manual || !bruit_config_set(config, "dispatch", "manual"));
    CHECK(!bruit_config_on_log(config, BRUIT_LEVEL_WARNING, count_warning, NULL, NULL));
    CHECK(!bruit_node_new(config, &node) && !bruit_node_start(node));
    CHECK(!directory || !bruit_data_open(node, BRUIT_DATA_MAP, "busy", NULL, &busy));
    CHECK(!directory || !bruit_data_open(node, BRUIT_DATA_MAP, "quiet", NULL, &quiet));
}

static void start(const char *directory) {
    start_as("a", directory);
}

static void exit_on_signal(int number) {
    (void)number;
    is_interrupted = 1;
    exit(EXITED);
}

static void tear_down(void) {
    int closed = bruit_data_close(busy), freed = bruit_node_free(node);
    CHECK(busy ? closed == BRUIT_OK || closed == BRUIT_E_DEADLOCK : closed == BRUIT_E_HANDLE);
    CHECK(freed == BRUIT_OK || (busy && freed == BRUIT_E_DEADLOCK && strstr(bruit_last_error(), "signal handler")));
}

/* It has never called bruit. */
static void *allocate(void *unused) {
    countdown = 1;
    enter_allocator();
    return unused;
}

/* The signal interrupts that allocation of the call. */
static void serve(const char *directory, enum call call, int allocation) {
    static char value[3000];
    bruit_data *third;
    pthread_t worker;
    start(directory);
    if (directory) {
        CHECK(!bruit_data_put(busy, "confirmed", T, "v", T) && !bruit_data_wait_durable(busy, 0, 0, -1));
        CHECK(!bruit_data_put(busy, "returned", T, "v", T) && !bruit_data_put(quiet, "returned", T, "v", T));
    }
    if (tears_down)
        atexit(tear_down);
    signal(SIGTERM, exit_on_signal);
    if (call == OF_WORKER)
        CHECK(!pthread_create(&worker, NULL, allocate, NULL) && !pthread_join(worker, NULL));
    countdown = allocation;
    if (call == PUT)
        bruit_data_put(busy, "interrupted", T, value, sizeof value);
    else if (call == OPEN_AND_CLOSE)
        CHECK(!bruit_data_open(node, BRUIT_DATA_MAP, "third", NULL, &third) && !bruit_data_close(third));
    else
        enter_allocator();
    _exit(NOT_REACHED);
}

/* Only a put may cost its own map's writes, and then the next opening warns. */
static void check_stored(const char *directory, enum call call) {
    start(directory);
    CHECK(bruit_data_get(busy, "confirmed", T, NULL) == 1 && bruit_data_get(quiet, "returned", T, NULL) == 1);
    int is_saved = bruit_data_get(busy, "returned", T, NULL) == 1;
    CHECK(bruit_node_free(node) == BRUIT_OK);
    CHECK(call == PUT ? warnings == 1 || (is_saved && warnings == 0) : is_saved && warnings == 0);
    warnings = 0;
    start(directory);
    CHECK(bruit_node_free(node) == BRUIT_OK && warnings == 0);
    _exit(0);
}

static int status_of(pid_t child) {
    int status;
    CHECK(waitpid(child, &status, 0) == child && WIFEXITED(status));
    return WEXITSTATUS(status);
}

/* Returns whether the call has that many allocations. */
static int trial(const char *root, enum call call, int allocation) {
    char directory[4096];
    snprintf(directory, sizeof directory, "%s/%d-%d-%d", root ? root : "", call, allocation, tears_down);
    pid_t child = fork();
    if (child == 0)
        serve(root ? directory : NULL, call, allocation);
    int status = status_of(child);
    if (status == NOT_REACHED)
        return 0;
    if (status == EXITED && root) {
        if ((child = fork()) == 0)
            check_stored(directory, call);
        status = status_of(child) == 0 ? EXITED : 1;
    }
    if (status != EXITED)
        _exit(dprintf(2, "%s: exit status %d\n", directory, status) != 0);
    return 1;
}

/* Interrupts each allocation of the call in turn. A trial mostly waits, so several run at once. */
static void try_all(const char *root, enum call call) {
    pid_t lanes[LANES];
    for (int lane = 0; lane < LANES; lane++)
        if ((lanes[lane] = fork()) == 0) {
            for (int allocation = 2 + lane; trial(root, call, allocation);)
                allocation += LANES;
            _exit(0);
        }
    CHECK(trial(root, call, 1));
    for (int lane = 0; lane < LANES; lane++)
        CHECK(status_of(lanes[lane]) == 0);
}

static void wait_and_exit(int number) {
    /* A handler that logs takes this long, and meanwhile bruit's threads run into the lock. */
    has_signal = 1;
    for (int ms = 0; ms < SLOW_HANDLER_MS && !has_written; ms += 10)
        usleep(10000);
    exit_on_signal(number);
}

/* The flusher's regular turn comes between the signal and the exit. */
static void try_locked_arena(const char *root) {
    char directory[4096], key[16];
    snprintf(directory, sizeof directory, "%s/arena", root);
    pid_t child = fork();
    if (child == 0) {
        start(directory);
        CHECK(!bruit_data_put(busy, "confirmed", T, "v", T) && !bruit_data_wait_durable(busy, 0, 0, -1));
        for (int n = 0; n < 200; n++)
            CHECK(!bruit_data_put(busy, key, (size_t)sprintf(key, "%d", n), "v", T) && !bruit_data_put(quiet, key, T, "v", T));
        CHECK(!bruit_data_put(busy, "returned", T, "v", T) && !bruit_data_put(quiet, "returned", T, "v", T));
        signal(SIGTERM, wait_and_exit);
        is_arena_locked = 1;
        raise(SIGTERM);
    }
    CHECK(status_of(child) == EXITED);
    if ((child = fork()) == 0)
        check_stored(directory, OF_HOST);
    CHECK(status_of(child) == 0);
}

static void open_in_memory(void) {
    CHECK(!bruit_data_open(node, BRUIT_DATA_MAP, "busy", NULL, &busy) && !bruit_data_open(node, BRUIT_DATA_MAP, "quiet", NULL, &quiet));
    CHECK(!bruit_data_open(node, BRUIT_DATA_LOG, "events", NULL, &events));
}

static void report_warning(void) {
    if (warnings > 0)
        _exit(WARNED);
}

static void echo(const bruit_message *message, void *user) {
    (void)user;
    bruit_message_reply(message, message->data, message->len);
}

static void count_message(const bruit_message *message, void *count) {
    (void)message;
    ++*(int *)count;
}

/* Each message finds the other process waiting. */
static void feed(const bruit_message *message, void *user) {
    static char value[3000];
    (void)user;
    for (int n = 0; n < FEED && !bruit_node_send(node, message->sender, "feed", value, sizeof value, BRUIT_RELIABLE); n++)
        usleep(2000);
}

/* It sends the signal itself once the main thread has nothing left to receive. */
static void *write_until_signal(void *key) {
    sigset_t all;
    CHECK(!sigfillset(&all) && !pthread_sigmask(SIG_BLOCK, &all, NULL));
    while (!has_signal) {
        long began = now_ms();
        int is_last = is_fed;
        CHECK(!bruit_data_put(quiet, "burst", T, "v", T));
        wrote_at_ms = began;
        usleep(5000);
        CHECK(!is_last || !kill(getpid(), SIGTERM));
    }
    CHECK(!bruit_data_put(quiet, key, T, "v", T));
    has_written = 1;
    return NULL;
}

/* It needs the event loop. */
static void leave(void) {
    CHECK(bruit_node_leave(node, 10000) == BRUIT_OK);
}

/* A thread that waits in a loop runs the event loop itself. Another one writes before and after the signal. */
static void receive_feed(const char *name, enum call call) {
    int count = 0;
    pthread_t writer;
    CHECK(!pthread_create(&writer, NULL, write_until_signal, (void *)name));
    atexit(leave);
    CHECK(!bruit_node_on_message(node, "feed", count_message, &count, NULL, NULL));
    CHECK(!bruit_node_send(node, "seed", "feed", "", 0, BRUIT_RELIABLE));
    while (bruit_node_wait(node, -1) >= 0 && bruit_node_dispatch(node, 1) >= 0) {
        interrupts_until_ms = call == WAIT_READING ? wrote_at_ms + RECENT_MS : 0;
        is_fed = count == FEED;
    }
    _exit(1);
}

/* Both maps have a batch to send when the signal interrupts that allocation of the call. */
static void serve_in_memory(const char *seed, const char *name, enum call call, int allocation) {
    static char value[3000];
    is_manual = call == WAIT_READING || call == WAIT_ASLEEP;
    start_as(name, NULL);
    CHECK(bruit_node_join(node, &seed, 1, -1) == 1);
    open_in_memory();
    CHECK(!bruit_data_put(busy, "confirmed", T, "v", T) && !bruit_data_wait(busy, 0, 1, -1));
    CHECK(!bruit_data_put(quiet, "confirmed", T, "v", T) && !bruit_data_wait(quiet, 0, 1, -1));
    atexit(report_warning);
    signal(SIGTERM, wait_and_exit);
    if (is_manual)
        receive_feed(name, call);
    for (int n = 0; n < 3; n++)
        CHECK(!bruit_data_put(busy, "burst", T, "v", T) && !bruit_data_put(quiet, n < 2 ? "burst" : name, T, "v", T));
    countdown = allocation;
    if (call == BROADCAST)
        bruit_node_broadcast(node, "topic", value, sizeof value, 0);
    else
        bruit_data_put(call == PUT ? busy : events, "interrupted", T, value, sizeof value);
    _exit(NOT_REACHED);
}

/* Another map's writes arrive, and a put that leaves its own map locked is reported before the exit handlers run. */
static void try_in_memory(enum call call, int allocation) {
    char seed[64], name[32];
    start_as("seed", NULL);
    CHECK(!bruit_node_address(node, seed, sizeof seed, NULL));
    open_in_memory();
    CHECK(!bruit_node_on_message(node, "feed", feed, NULL, NULL, NULL));
    snprintf(name, sizeof name, "%d-%d", call, allocation);
    pid_t child = fork();
    if (child == 0)
        serve_in_memory(seed, name, call, allocation);
    int status = status_of(child);
    CHECK(status == WARNED || (call != PUT && (status == EXITED || status == NOT_REACHED)));
    for (int ms = 0; status != NOT_REACHED && bruit_data_get(quiet, name, T, NULL) != 1; ms += 10)
        CHECK(ms < 10000 && !usleep(10000));
    _exit(0);
}

static void try_all_in_memory(void) {
    static const int cases[][2] = {
        {PUT, 1}, {APPEND, 1}, {APPEND, 2}, {APPEND, 3}, {BROADCAST, 1}, {BROADCAST, 2}, {BROADCAST, 3},
        {WAIT_READING, 0}, {WAIT_ASLEEP, 0},
    };
    pid_t lanes[sizeof cases / sizeof *cases];
    for (size_t n = 0; n < sizeof lanes / sizeof *lanes; n++)
        if ((lanes[n] = fork()) == 0)
            try_in_memory((enum call)cases[n][0], cases[n][1]);
    for (size_t n = 0; n < sizeof lanes / sizeof *lanes; n++)
        CHECK(status_of(lanes[n]) == 0);
}

/* Messages, replies and overwritten values all pass between the threads of two nodes. */
static void try_arenas(void) {
    static char value[3000];
    char address[64];
    const char *seed = address;
    start_as("seed", NULL);
    CHECK(!bruit_node_address(node, address, sizeof address, NULL) && !bruit_node_on_message(node, "echo", echo, NULL, NULL, NULL));
    open_in_memory();
    bruit_data *other = busy;
    start(NULL);
    CHECK(bruit_node_join(node, &seed, 1, -1) == 1);
    open_in_memory();
    watches_arenas = 1;
    for (int n = 0; n < 300; n++) {
        bruit_data *map = n % 2 ? busy : other;
        CHECK(!bruit_data_put(map, "key", T, value, sizeof value) && !bruit_data_wait(map, 0, 1, -1));
        CHECK(!bruit_data_put(events, "topic", T, value, sizeof value));
        CHECK(!bruit_node_send(node, "seed", "topic", value, sizeof value, BRUIT_RELIABLE | BRUIT_WAIT));
        CHECK(!bruit_node_request(node, "seed", "echo", value, sizeof value, -1, NULL));
    }
    for (int ms = 0; reclaimed == 0; ms += 10)
        CHECK(ms < 10000 && !usleep(10000));
    _exit(0);
}

int main(int argc, char **argv) {
    CHECK(argc == 2);
    try_all(argv[1], PUT);
    try_all(argv[1], OPEN_AND_CLOSE);
    for (tears_down = 0; tears_down < 2; tears_down++)
        for (enum call call = OF_HOST; call <= OF_WORKER; call++)
            CHECK(trial(NULL, call, 1) && trial(argv[1], call, 1));
    CHECK(trial(argv[1], PUT, 1));
    tears_down = 0;
    try_locked_arena(argv[1]);
    try_all_in_memory();
    pid_t child = fork();
    if (child == 0)
        try_arenas();
    CHECK(status_of(child) == 0);
    _exit(0); /* release() would object to an ordinary exit */
}
