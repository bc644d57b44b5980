/* What daemons do around a running node: hot restarts, exits, jails, filters and limits. */
#include "store.h"

#ifdef __linux__
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <stddef.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#define T BRUIT_TEXT

/* Runs `host` in a child, and returns its wait status. */
static int in_child(void (*host)(int), int variant) {
    int status;
    pid_t child = fork();
    if (child == 0) {
        alarm(100);
        host(variant);
        _exit(0);
    }
    EQ(waitpid(child, &status, 0), child);
    return status;
}

static bruit_node *started(bruit_config *config) {
    bruit_node *node;
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    OK(bruit_node_start(node));
    return node;
}

static bruit_config *stored_in(const char *directory) {
    bruit_config *config = test_config("stored", "thread");
    OK(bruit_config_set(config, "data_dir", directory));
    return config;
}

static int option_of(int socket, int level, int option) {
    int value;
    socklen_t len = sizeof value;
    EQ(getsockopt(socket, level, option, &value, &len), 0);
    return value;
}

static struct sockaddr_in bind_both(int *udp, int *tcp) {
    struct sockaddr_in at;
    socklen_t len = sizeof at;
    *udp = socket(AF_INET, SOCK_DGRAM, 0), *tcp = -1;
    do {
        close(*tcp);
        *tcp = socket(AF_INET, SOCK_STREAM, 0);
        at = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
        CHECK(bind(*tcp, (void *)&at, len) == 0 && getsockname(*tcp, (void *)&at, &len) == 0 && listen(*tcp, 8) == 0);
    } while (bind(*udp, (void *)&at, len) != 0);
    return at;
}

static bruit_node *worker_on(const char *name, int udp, int tcp, const bruit_node *seed) {
    bruit_config *config = test_config(name, "thread");
    OK(bruit_config_adopt_sockets(config, udp, tcp));
    if (seed)
        OK(bruit_config_add_seed(config, test_address(seed)));
    return started(config);
}

static uint64_t epoch_of_service(bruit_node *peer) {
    bruit_members *members;
    OK(bruit_node_members(peer, &members));
    const bruit_member *member = bruit_members_find(members, "service");
    uint64_t epoch = member ? member->epoch : 0;
    bruit_members_free(members);
    return epoch;
}

/* Each worker writes and leaves after its successor has taken its name. */
void test_hot_hand_over(void) {
    int udp, tcp;
    bruit_data *kept, *written;
    bind_both(&udp, &tcp);
    bruit_node *peer = test_started("peer", "thread"), *old = worker_on("service", udp, tcp, peer);
    OK(bruit_data_open(peer, BRUIT_DATA_MAP, "map", NULL, &kept));
    for (char key = 'a'; key < 'f'; key++) {
        OK(bruit_data_open(old, BRUIT_DATA_MAP, "map", NULL, &written));
        OK(bruit_data_put(written, "first", T, "v", T));
        OK(bruit_data_wait(written, 0, 1, PATIENCE_MS));
        uint64_t epoch = epoch_of_service(peer);
        bruit_node *next = worker_on("service", udp, tcp, peer);
        EVENTUALLY(epoch_of_service(peer) > epoch);
        OK(bruit_data_put(written, &key, 1, "v", T));
        OK(bruit_node_leave(old, PATIENCE_MS));
        EQ(bruit_data_get(kept, &key, 1, NULL), 1);
        OK(bruit_data_close(written));
        OK(bruit_node_free(old));
        old = next;
    }
    OK(bruit_data_close(kept));
    OK(bruit_node_free(old));
    OK(bruit_node_free(peer));
    close(udp), close(tcp);
}

/* The generations have different names, and the only copies of a log. Each must reach the other at its own address. */
void test_hot_only_copy(void) {
    int udp, tcp;
    char name[] = "a";
    bruit_data *log, *copy;
    bind_both(&udp, &tcp);
    bruit_node *peer = test_started("peer", "thread"), *old = worker_on(name, udp, tcp, peer);
    OK(bruit_data_open(old, BRUIT_DATA_LOG, "log", NULL, &log));
    for (name[0] = 'b'; name[0] < 'g'; name[0]++) {
        bruit_node *next = worker_on(name, udp, tcp, peer);
        OK(bruit_data_open(next, BRUIT_DATA_LOG, "log", NULL, &copy));
        OK(bruit_data_put(log, "before", T, "v", T));
        OK(bruit_data_wait(log, 0, 1, PATIENCE_MS));
        OK(bruit_data_put(log, "last", T, "v", T));
        OK(bruit_node_leave(old, PATIENCE_MS));
        OK(bruit_data_close(log));
        OK(bruit_node_free(old));
        old = next, log = copy;
    }
    bruit_log_stats stats = {.size = sizeof stats};
    EVENTUALLY(bruit_data_log_stats(log, &stats) == BRUIT_OK && stats.events == 10);
    OK(bruit_data_close(log));
    OK(bruit_node_free(old));
    OK(bruit_node_free(peer));
    close(udp), close(tcp);
}

void test_hot_restart(void) {
    int udp, tcp;
    struct sockaddr_in at = bind_both(&udp, &tcp);
    bruit_node *workers[2], *peer = test_started("peer", "thread");
    uint64_t number;
    for (int n = 0; n < 2; n++)
        workers[n] = worker_on("service", udp, tcp, NULL);
    OK(bruit_node_free(workers[0]));

    /* The old worker has restored the sockets, and the new one neither blocks on the listener nor goes without its options. */
    int client = socket(AF_INET, SOCK_STREAM, 0);
    EQ(connect(client, (void *)&at, sizeof at), 0);
    EVENTUALLY(bruit_node_stat(workers[1], "links_accepted", &number) == BRUIT_OK && number > 0);
    test_join(peer, workers[1]);
    EVENTUALLY(option_of(udp, SOL_IP, IP_RECVERR) == 1);
    OK(bruit_node_stop(workers[1], PATIENCE_MS));
    OK(bruit_node_free(workers[1]));
    OK(bruit_node_free(peer));
    close(client), close(udp), close(tcp);
}

enum { IN_THREAD, IN_DISPATCH, IN_STORE, IN_STORE_DESTRUCTOR, IN_SIGNAL, EXITS };

static bruit_node *exiting_node;
static bruit_data *exiting_data;
static int may_free, must_free;

static void tear_down(void) {
    int closed = bruit_data_close(exiting_data), freed = bruit_node_free(exiting_node);
    if ((closed != BRUIT_OK && closed != BRUIT_E_DEADLOCK && closed != BRUIT_E_HANDLE) ||
        (freed == BRUIT_OK ? !may_free : freed != BRUIT_E_DEADLOCK || must_free))
        _exit(dprintf(2, "close: %d, free: %d (%s)\n", closed, freed, bruit_last_error()) != 0);
    if (freed == BRUIT_E_DEADLOCK && strstr(bruit_last_error(), "call") == NULL)
        _exit(2);
    if (freed == BRUIT_E_DEADLOCK)
        bruit_node_release(exiting_node);
}

static void exit_on_entry(const bruit_entry *entry, void *user) {
    (void)user;
    if (entry->kind == BRUIT_ENTRY_PUT)
        exit(7);
}

static int exit_on_append(void *user, const bruit_record *records, size_t count) {
    (void)user, (void)records, (void)count;
    exit(7);
}

static void exit_on_free(void *user) {
    (void)user;
    exit(7);
}

static void ignore_outcome(int status, uint64_t result, void *user) {
    (void)status, (void)result, (void)user;
}

static void exit_on_signal(int number) {
    (void)number;
    exit(7);
}

static int is_waiting;

/* Runs just before the call sleeps, which it then does without further checks. */
static int note_wait(void *user) {
    (void)user;
    bruit_set_cancel_check(NULL, NULL);
    __atomic_store_n(&is_waiting, 1, __ATOMIC_SEQ_CST);
    return 0;
}

static void *signal_when_waiting(void *unused) {
    EVENTUALLY(__atomic_load_n(&is_waiting, __ATOMIC_SEQ_CST) && test_asleep(getpid()));
    syscall(SYS_tgkill, getpid(), getpid(), SIGTERM);
    return unused;
}

static void exiting_host(int where) {
    pthread_t thread;
    bruit_store table = store_table(store_new());
    if (where == IN_STORE)
        table.append = exit_on_append;
    else
        table.free_fn = exit_on_free;
    exiting_node = test_started("exits", where == IN_THREAD ? "thread" : "manual");
    if (where == IN_STORE || where == IN_STORE_DESTRUCTOR)
        OK(bruit_data_open_in(exiting_node, BRUIT_DATA_LOG, "data", NULL, &table, &exiting_data));
    else
        OK(bruit_data_open(exiting_node, BRUIT_DATA_MAP, "data", NULL, &exiting_data));
    /* The exit destroys this thread's error buffer before it runs the handler. */
    EQ(bruit_node_start(exiting_node), BRUIT_E_STATE);
    /* In a store it depends on whether the stop needs that thread or the store's lock. */
    may_free = where != IN_THREAD && where != IN_DISPATCH, must_free = where == IN_SIGNAL;
    atexit(tear_down);
    signal(SIGTERM, exit_on_signal);
    if (where == IN_STORE_DESTRUCTOR) {
        OK(bruit_data_close_async(exiting_data, ignore_outcome, NULL, NULL));
        for (;;)
            pause();
    }
    if (where != IN_SIGNAL)
        OK(bruit_data_on_entry(exiting_data, NULL, 0, 0, exit_on_entry, NULL, NULL, NULL));
    OK(bruit_data_put(exiting_data, "k", T, "v", T));
    if (where == IN_SIGNAL) {
        EQ(pthread_create(&thread, NULL, signal_when_waiting, NULL), 0);
        bruit_set_cancel_check(note_wait, NULL);
        bruit_data_wait(exiting_data, 0, 1, -1);
    }
    for (;;)
        if (where == IN_THREAD)
            pause();
        else if (bruit_node_wait(exiting_node, -1) > 0)
            bruit_node_dispatch(exiting_node, 0);
}

/* The exit handler frees the node if it can, and is told why if it cannot. */
void test_exit_from_anywhere(void) {
    for (int where = 0; where < EXITS; where++)
        EQ(in_child(exiting_host, where), 7 << 8);
}

static int status_of_program = -1;

static void run_program(const bruit_event *event, void *user) {
    int status;
    (void)event, (void)user;
    pid_t child = fork();
    if (child == 0)
        _exit(execlp("sleep", "sleep", "100", (char *)NULL));
    CHECK(kill(child, SIGTERM) == 0 && waitpid(child, &status, 0) == child);
    __atomic_store_n(&status_of_program, status, __ATOMIC_SEQ_CST);
}

void test_programs_in_callbacks(void) {
    bruit_node *node = test_node("runs", "thread");
    OK(bruit_node_on_event(node, BRUIT_EVENT_ALL, run_program, NULL, NULL, NULL));
    OK(bruit_node_start(node));
    EVENTUALLY(__atomic_load_n(&status_of_program, __ATOMIC_SEQ_CST) == SIGTERM);
    OK(bruit_node_free(node));
}

static long mapped_kib(void) {
    char line[500];
    unsigned long from, to, sum = 0;
    FILE *maps = fopen("/proc/self/maps", "r");
    while (fgets(line, sizeof line, maps) != NULL)
        if (strstr(line, "bruit-writers") != NULL && sscanf(line, "%lx-%lx", &from, &to) == 2)
            sum += to - from;
    fclose(maps);
    return (long)(sum >> 10);
}

void test_address_space(void) {
    char directory[TEST_PATH_MAX], name[] = "a";
    bruit_data *maps[20];
    test_directory(directory);
    bruit_node *node = started(stored_in(directory));
    for (int n = 0; n < 20; n++, name[0]++) {
        OK(bruit_data_open(node, BRUIT_DATA_MAP, name, NULL, &maps[n]));
        OK(bruit_data_put(maps[n], "k", T, "v", T));
    }
    CHECK(mapped_kib() <= 20 * (128 + 5 * (sysconf(_SC_PAGESIZE) >> 10)));
    for (int n = 0; n < 20; n++)
        OK(bruit_data_close(maps[n]));
    OK(bruit_node_free(node));
}

static void filtered_host(int error) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_recvmmsg, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_sendmmsg, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | (unsigned)error),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof code / sizeof *code, code};
    const char *names[] = {"a", "b", "c", "d"};
    bruit_node *nodes[4];
    uint64_t number;
    CHECK(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == 0);
    for (int n = 0; n < 4; n++) {
        nodes[n] = test_started(names[n], "thread");
        if (n > 0)
            test_join(nodes[n], nodes[0]);
    }
    for (int n = 0; n < 4; n++)
        EVENTUALLY(test_known(nodes[n], NULL) == 4);
    for (int n = 0; n < 4; n++) {
        OK(bruit_node_leave(nodes[n], PATIENCE_MS));
        CHECK(bruit_node_stat(nodes[n], "datagrams_in", &number) == BRUIT_OK && number > 0);
        CHECK(bruit_node_stat(nodes[n], "datagrams_failed", &number) == BRUIT_OK && number == 0);
        CHECK(bruit_node_stat(nodes[n], "receive_errors", &number) == BRUIT_OK && number == 0);
    }
}

void test_filtered_calls(void) {
    EQ(in_child(filtered_host, EPERM), 0);
    EQ(in_child(filtered_host, ENOSYS), 0);
}

enum { CHDIR, CHROOT_AROUND, CHROOT_BESIDE, SETUID, MOVES };

static char home[TEST_PATH_MAX];

static void moving_host(int move) {
    bruit_data *log, *map, *late_log, *late_map;
    if (move != CHDIR && geteuid() != 0 && (move == SETUID || unshare(CLONE_NEWUSER) != 0))
        _exit(3);
    CHECK(chdir(home) == 0 && mkdir("empty", 0755) == 0);
    bruit_config *config = stored_in("data");
    OK(bruit_config_set(config, "remember", "members"));
    char seed[TEST_PATH_MAX + 20];
    snprintf(seed, sizeof seed, "file:%s/seeds", move == CHDIR ? "." : home);
    OK(bruit_config_add_seed(config, seed));
    bruit_node *node = started(config), *peer = test_started("peer", "thread");
    OK(bruit_data_open(node, BRUIT_DATA_LOG, "log", NULL, &log));
    OK(bruit_data_open(node, BRUIT_DATA_MAP, "map", NULL, &map));
    OK(bruit_data_put(log, "k", T, "old", T));
    OK(bruit_data_put(map, "k", T, "old", T));
    OK(bruit_data_wait_durable(map, 0, 0, PATIENCE_MS));
    int seeds = open("seeds", O_WRONLY | O_CREAT, 0644);
    switch (move) {
    case CHDIR: EQ(chdir("empty"), 0); break;
    case CHROOT_AROUND: CHECK(chroot(".") == 0 && chdir("/empty") == 0); break;
    case CHROOT_BESIDE: CHECK(chroot("empty") == 0 && chdir("/") == 0); break;
    default: EQ(setuid(65534), 0);
    }

    /* Open files always go on working. */
    OK(bruit_data_put(log, "k", T, "new", T));
    OK(bruit_data_put(map, "k", T, "new", T));
    OK(bruit_data_wait_durable(map, 0, 0, PATIENCE_MS));
    if (move == CHROOT_BESIDE || move == SETUID) {
        const char *cause = move == SETUID ? strerror(EACCES) : "chroot";
        CHECK(bruit_data_open(node, BRUIT_DATA_LOG, "late log", NULL, &late_log) == BRUIT_E_IO && strstr(bruit_last_error(), cause));
        CHECK(bruit_data_open(node, BRUIT_DATA_MAP, "late map", NULL, &late_map) == BRUIT_E_IO && strstr(bruit_last_error(), cause));
        int freed = bruit_node_free(node);
        CHECK(freed == BRUIT_OK || (freed == BRUIT_E_IO && strstr(bruit_last_error(), cause)));
        return;
    }
    OK(bruit_data_open(node, BRUIT_DATA_LOG, "late log", NULL, &late_log));
    OK(bruit_data_open(node, BRUIT_DATA_MAP, "late map", NULL, &late_map));
    OK(bruit_data_put(late_log, "k", T, "v", T));
    OK(bruit_data_put(late_map, "k", T, "v", T));
    CHECK(dprintf(seeds, "%s\n", test_address(peer)) > 0);
    EVENTUALLY(test_known(node, NULL) == 2);
    OK(bruit_node_free(node));
    EQ(access("../members", F_OK), 0);
}

void test_moving_hosts(void) {
    for (int move = 0; move < MOVES; move++) {
        char path[TEST_PATH_MAX + 10];
        bruit_data *log, *map, *late_map;
        bruit_log_stats stats = {.size = sizeof stats};
        const bruit_entry *entry;
        test_directory(home);
        int status = in_child(moving_host, move);
        if (status == 3 << 8) /* not permitted on this machine */
            continue;
        EQ(status, 0);
        snprintf(path, sizeof path, "%s/empty", home);
        EQ(rmdir(path), 0);
        snprintf(path, sizeof path, "%s/data", home);
        bruit_node *node = started(stored_in(path));
        OK(bruit_data_open(node, BRUIT_DATA_LOG, "log", NULL, &log));
        OK(bruit_data_open(node, BRUIT_DATA_MAP, "map", NULL, &map));
        OK(bruit_data_open(node, BRUIT_DATA_MAP, "late map", NULL, &late_map));
        CHECK(bruit_data_log_stats(log, &stats) == BRUIT_OK && stats.events == 2);
        EQ(bruit_data_get(late_map, "k", T, NULL), move == CHDIR || move == CHROOT_AROUND);
        EQ(bruit_data_get(map, "k", T, &entry), 1);
        STREQ(entry->value, "new");
        bruit_entry_unref(entry);
        OK(bruit_node_free(node));
        bruit_data_close(log), bruit_data_close(map), bruit_data_close(late_map);
        EVENTUALLY(test_threads() == 1);
    }
}
#endif
