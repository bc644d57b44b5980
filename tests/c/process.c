/* bruit as a guest in a program: forks, daemons, signals and descriptors. */
#include "test.h"

#ifdef __linux__
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static void on_event(const bruit_event *event, void *user) {
    (void)event;
    (void)user;
}

static void forked(bruit_node *node) {
    char buf[300];
    size_t len;
    uint64_t number;
    bruit_members *members = NULL;
    const bruit_event *event = NULL;
    const char *address = "127.0.0.1:1";
    bruit_kv change = {sizeof change, "role", "db", 2};
    bruit_stats stats;
    stats.size = sizeof stats;

    EQ(bruit_node_start(node), BRUIT_E_FORKED);
    EQ(bruit_node_join(node, &address, 1, -1), BRUIT_E_FORKED);
    EQ(bruit_node_leave(node, -1), BRUIT_E_FORKED);
    EQ(bruit_node_stop(node, -1), BRUIT_E_FORKED);
    EQ(bruit_node_state(node), BRUIT_E_FORKED);
    EQ(bruit_node_name(node, buf, sizeof buf, &len), BRUIT_E_FORKED);
    EQ(bruit_node_address(node, buf, sizeof buf, &len), BRUIT_E_FORKED);
    EQ(bruit_node_set(node, "gossip_fanout", "3"), BRUIT_E_FORKED);
    EQ(bruit_node_set_meta(node, &change, 1), BRUIT_E_FORKED);
    EQ(bruit_node_on_event(node, BRUIT_EVENT_ALL, on_event, NULL, NULL, NULL), BRUIT_E_FORKED);
    EQ(bruit_node_unsubscribe(node, 1), BRUIT_E_FORKED);
    EQ(bruit_node_event_fd(node), BRUIT_E_FORKED);
    EQ(bruit_node_dispatch(node, 0), BRUIT_E_FORKED);
    EQ(bruit_node_wait(node, -1), BRUIT_E_FORKED);
    EQ(bruit_node_wakeup(node), BRUIT_E_FORKED);
    EQ(bruit_node_next_event(node, &event), BRUIT_E_FORKED);
    EQ(bruit_node_members(node, &members), BRUIT_E_FORKED);
    EQ(bruit_node_view(node), 0);
    EQ(bruit_node_stats(node, &stats), BRUIT_E_FORKED);
    EQ(bruit_node_stat(node, "packets_in", &number), BRUIT_E_FORKED);
    EQ(bruit_node_free(node), BRUIT_E_FORKED);
    EQ(bruit_node_release(node), BRUIT_E_FORKED);
    CHECK(members == NULL && event == NULL);
}

static void passed(pid_t child) {
    int status = 0;
    EQ(waitpid(child, &status, 0), child);
    if (!WIFEXITED(status) || WEXITSTATUS(status) != 0)
        FAIL("the child ended with status %#x", status);
}

void test_forked_child(void) {
    int hold[2];
    char address[64];
    bruit_members *members = NULL;
    bruit_config *config = test_config("made before", "thread"), *shares = test_config("shares", "thread");
    bruit_node *made = test_node("made", "manual"), *made_to_share = NULL;
    bruit_node *node = test_started("parent", "manual"), *threaded = NULL;
    bruit_runtime *runtime = NULL;
    OK(bruit_runtime_new(&runtime));
    OK(bruit_config_set_runtime(shares, runtime));
    OK(bruit_node_new(shares, &made_to_share));
    OK(bruit_node_new(shares, &threaded));
    OK(bruit_node_start(threaded));
    test_join(node, threaded);
    OK(bruit_node_members(node, &members));
    OK(bruit_node_address(node, address, sizeof address, NULL));
    CHECK(pipe(hold) == 0);

    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        char end;
        alarm(300);
        close(hold[1]);
        forked(node);
        forked(threaded);
        CHECK(bruit_members_len(members) >= 1); /* a snapshot is only memory */
        STREQ(bruit_members_local(members)->name, "parent");
        /* A child may use a node that the parent has not started, and make nodes of its own. */
        OK(bruit_node_start(made));
        bruit_node *own = NULL;
        OK(bruit_node_new(config, &own));
        OK(bruit_node_start(own));
        test_join(own, made);
        OK(bruit_node_free(own));
        OK(bruit_node_free(made));
        /* A runtime that runs in the parent cannot be used in the child. */
        EQ(bruit_node_start(made_to_share), BRUIT_E_FORKED);
        EQ(bruit_node_new(shares, &own), BRUIT_E_FORKED);
        CHECK(read(hold[0], &end, 1) == 0); /* the child exists until the parent has checked its own node */
        _exit(0);
    }
    close(hold[0]);

    /* The parent's node still works, and the child does not keep its port open. */
    EQ(bruit_node_state(node), BRUIT_NODE_RUNNING);
    CHECK(bruit_node_view(node) > 0);
    OK(bruit_node_free(node));
    OK(bruit_config_set(config, "bind", address));
    OK(bruit_node_new(config, &node));
    EVENTUALLY(bruit_node_start(node) == BRUIT_OK); /* the child closes it when it first runs */
    close(hold[1]);
    passed(child);

    OK(bruit_node_free(node));
    OK(bruit_node_free(threaded));
    OK(bruit_node_free(made));
    OK(bruit_node_free(made_to_share));
    OK(bruit_runtime_free(runtime));
    OK(bruit_config_free(config));
    OK(bruit_config_free(shares));
    bruit_members_free(members);
}

/* madvise() fails as on a kernel without MADV_WIPEONFORK. */
static void refuse_wiped_pages(void) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_madvise, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[2])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, 18 /* MADV_WIPEONFORK */, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EINVAL),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof code / sizeof *code, code};
    CHECK(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0);
    CHECK(prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == 0);
}

/* The first process of a container starts a node, and forks the first process of another container. Both have the
 * process id 1. */
static void first_of_its_namespace(int has_wiped_pages) {
    alarm(300);
    EQ(getpid(), 1);
    if (!has_wiped_pages)
        refuse_wiped_pages();
    bruit_node *node = test_started("first", "thread");
    CHECK(unshare(CLONE_NEWPID) == 0);
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        alarm(300);
        EQ(getpid(), 1);
        forked(node);
        _exit(0);
    }
    passed(child);
    EQ(bruit_node_state(node), BRUIT_NODE_RUNNING);
    _exit(0); /* a process that has unshared its process ids for children cannot make or join threads */
}

void test_pid_namespaces(void) {
    for (int has_wiped_pages = 0; has_wiped_pages < 2; has_wiped_pages++) {
        pid_t outside = fork();
        CHECK(outside >= 0);
        if (outside == 0) {
            if (unshare(CLONE_NEWPID) != 0 && unshare(CLONE_NEWUSER | CLONE_NEWPID) != 0)
                _exit(0); /* not permitted on this machine */
            pid_t first = fork();
            CHECK(first >= 0);
            if (first == 0)
                first_of_its_namespace(has_wiped_pages);
            passed(first);
            _exit(0);
        }
        passed(outside);
    }
}

/* bruit_node_new(), daemon(), bruit_node_start(): the order of calls in a service. */
void test_daemons(void) {
    int result[2];
    CHECK(pipe(result) == 0);
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        bruit_config *config = test_config("daemon", "manual");
        bruit_node *node = NULL, *peer = NULL;
        recorder *r = recorder_new();
        OK(bruit_node_new(config, &node));
        OK(bruit_node_on_event(node, BRUIT_EVENT_ALL, recorder_on_event, r, recorder_freed, NULL));
        CHECK(daemon(0, 1) == 0);
        alarm(300);
        OK(bruit_node_start(node));
        OK(bruit_config_set(config, "name", "peer"));
        OK(bruit_node_new(config, &peer));
        OK(bruit_config_free(config));
        OK(bruit_node_start(peer));
        test_join(peer, node);
        recorder_drive(r, node, 0, BRUIT_EVENT_JOIN, "peer");
        OK(bruit_node_free(peer));
        OK(bruit_node_free(node));
        EQ(recorder_freed_count(r), 1);
        recorder_free(r);
        CHECK(write(result[1], "+", 1) == 1);
        exit(0);
    }
    close(result[1]);
    passed(child);
    char answer = '-';
    CHECK(read(result[0], &answer, 1) == 1);
    EQ(answer, '+');
    close(result[0]);
}

enum { FD_LIMIT = 4096 };

/* Each new descriptor is closed on exec. */
static void closed_on_exec(const char *known) {
    int found = 0;
    for (int fd = 0; fd < FD_LIMIT; fd++) {
        int flags = fcntl(fd, F_GETFD);
        if (flags >= 0 && !known[fd]) {
            CHECK(flags & FD_CLOEXEC);
            found++;
        }
    }
    CHECK(found > 4); /* two nodes have at least two sockets each */
}

/* Threads of bruit block all signals, except those of faults, which must reach the program's crash reporter. */
static int leaves_signals_alone(const char *task) {
    char path[300], line[256];
    unsigned long long blocked = 0;
    snprintf(path, sizeof path, "/proc/self/task/%s/status", task);
    FILE *file = fopen(path, "r");
    CHECK(file != NULL);
    while (fgets(line, sizeof line, file) != NULL)
        sscanf(line, "SigBlk: %llx", &blocked);
    fclose(file);
    /* KILL and STOP cannot be blocked, and the C library uses the next two itself. */
    unsigned long long all = ~0ULL & ~(1ULL << (SIGKILL - 1)) & ~(1ULL << (SIGSTOP - 1)) & ~(3ULL << 31);
    const int faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT, SIGTRAP, SIGSYS};
    for (size_t n = 0; n < sizeof faults / sizeof *faults; n++) {
        all &= ~(1ULL << (faults[n] - 1));
        if (blocked & 1ULL << (faults[n] - 1))
            return 0;
    }
    return (blocked & all) == all;
}

static void report_crash(int signal) {
    _exit(100 + signal);
}

static void crash(const bruit_event *event, void *user) {
    (void)event;
    if (user == NULL)
        abort();
    *(volatile int *)user = 1;
}

/* A fault in a callback is a fault of the program, and the program's handler gets it. */
void test_faults_in_callbacks(void) {
    void *read_only = mmap(NULL, 1, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(read_only != MAP_FAILED);
    for (int signal = SIGABRT; signal != 0; signal = signal == SIGABRT ? SIGSEGV : 0) {
        pid_t child = fork();
        CHECK(child >= 0);
        if (child == 0) {
            alarm(300);
            struct sigaction action;
            memset(&action, 0, sizeof action);
            action.sa_handler = report_crash;
            CHECK(sigaction(signal, &action, NULL) == 0);
            bruit_node *node = test_node("crashes", "thread");
            OK(bruit_node_on_event(node, BRUIT_EVENT_ALL, crash, signal == SIGABRT ? NULL : read_only, NULL, NULL));
            OK(bruit_node_start(node));
            for (;;)
                pause();
        }
        int status = 0;
        EQ(waitpid(child, &status, 0), child);
        if (!WIFEXITED(status) || WEXITSTATUS(status) != 100 + signal)
            FAIL("signal %d: the child ended with status %#x", signal, status);
    }
}

void test_manners(void) {
    struct sigaction before[65], after;
    sigset_t mask_before, mask_after;
    int signals = 0, own_threads = 0;
    char name[64], known[FD_LIMIT];
    for (int fd = 0; fd < FD_LIMIT; fd++)
        known[fd] = fcntl(fd, F_GETFD) >= 0;
    pthread_sigmask(SIG_SETMASK, NULL, &mask_before);
    for (int n = 1; n <= 64; n++)
        if (sigaction(n, NULL, &before[n]) == 0)
            signals++;

    bruit_node *node = test_started("guest", "thread"), *peer = test_started("peer", "manual");
    recorder *r = recorder_new();
    OK(bruit_node_on_event(node, BRUIT_EVENT_ALL, recorder_on_event, r, NULL, NULL));
    test_join(node, peer);
    recorder_wait(r, 0, BRUIT_EVENT_JOIN, "peer");

    /* The signal handlers and the caller's signal mask are unchanged, and no thread of bruit gets a signal. */
    CHECK(signals > 30);
    for (int n = 1; n <= 64; n++)
        if (sigaction(n, NULL, &after) == 0)
            CHECK(after.sa_handler == before[n].sa_handler && after.sa_flags == before[n].sa_flags);
    pthread_sigmask(SIG_SETMASK, NULL, &mask_after);
    for (int n = 1; n <= 64; n++)
        EQ(sigismember(&mask_after, n), sigismember(&mask_before, n));
    DIR *dir = opendir("/proc/self/task");
    CHECK(dir != NULL);
    for (struct dirent *entry; (entry = readdir(dir)) != NULL;) {
        if (entry->d_name[0] == '.' || atoi(entry->d_name) == getpid())
            continue;
        char path[300];
        snprintf(path, sizeof path, "/proc/self/task/%s/comm", entry->d_name);
        FILE *file = fopen(path, "r");
        CHECK(file != NULL && fgets(name, sizeof name, file) != NULL);
        fclose(file);
        if (strncmp(name, "bruit-", 6) != 0)
            FAIL("a thread named %s", name);
        CHECK(leaves_signals_alone(entry->d_name));
        own_threads++;
    }
    closedir(dir);
    CHECK(own_threads >= 2);
    closed_on_exec(known);

    OK(bruit_node_free(peer));
    OK(bruit_node_free(node));
    recorder_free(r);
    EVENTUALLY(test_threads() == 1); /* the kernel may list a joined thread for a moment */
}

/* A busy thread may briefly open a file in /proc, which would race with a test that takes or closes all descriptors. */
static void await_idle_threads(void) {
    DIR *dir = opendir("/proc/self/task");
    CHECK(dir != NULL);
    for (struct dirent *entry; (entry = readdir(dir)) != NULL;)
        if (entry->d_name[0] != '.' && atoi(entry->d_name) != test_thread())
            EVENTUALLY(test_asleep(atoi(entry->d_name)));
    closedir(dir);
}

enum { FILES = 60 };

/* Opens files of the program, of the same kinds as those of bruit. */
static void open_files(int *files) {
    for (int n = 0; n < FILES; n++) {
        switch (n % 4) {
        case 0: files[n] = eventfd(0, EFD_NONBLOCK); break;
        case 1: files[n] = epoll_create1(0); break;
        case 2: files[n] = socket(AF_INET, SOCK_DGRAM, 0); break;
        default: files[n] = open("/dev/null", O_RDONLY); break;
        }
        CHECK(files[n] >= 0);
    }
}

/* A daemon closes all descriptors that it does not know, those of bruit too. Then it opens files of its own, which
 * get the same numbers. */
void test_closed_descriptors(void) {
    int threads = test_threads();
    for (int reuses = 0; reuses < 2; reuses++) {
        int files[FILES];
        uint64_t count;
        bruit_node *node = test_node("closed", "thread");
        recorder *r = recorder_new();
        OK(bruit_node_on_event(node, BRUIT_EVENT_ALL, recorder_on_event, r, NULL, NULL));
        OK(bruit_node_start(node));
        await_idle_threads();
        for (int fd = 3; fd < FD_LIMIT; fd++)
            close(fd);
        if (reuses)
            open_files(files);
        recorder_wait(r, 0, BRUIT_EVENT_FATAL, NULL);
        EQ(bruit_node_state(node), BRUIT_NODE_FAILED);
        if (!reuses)
            open_files(files);
        OK(bruit_node_free(node));
        EVENTUALLY(test_threads() == threads);
        for (int n = 0; n < FILES; n++) {
            CHECK(fcntl(files[n], F_GETFD) >= 0);
            if (n % 4 == 0) /* bruit has not written to it */
                CHECK(read(files[n], &count, sizeof count) < 0 && errno == EAGAIN);
            CHECK(close(files[n]) == 0);
        }
        recorder_free(r);
        /* The next node works. */
        node = test_started("next", "thread");
        OK(bruit_node_free(node));
    }
}

typedef struct {
    pthread_mutex_t lock;
    int count;
    char text[300];
} warnings;

static void on_warning(const bruit_event *event, void *user) {
    warnings *w = user;
    if (strstr(event->text, strerror(EMFILE)) == NULL)
        return;
    pthread_mutex_lock(&w->lock);
    w->count++;
    snprintf(w->text, sizeof w->text, "%s", event->text);
    pthread_mutex_unlock(&w->lock);
}

static int warned(warnings *w, const char *of) {
    pthread_mutex_lock(&w->lock);
    int found = w->count == 1 && strstr(w->text, of) != NULL;
    if (w->count > 1)
        FAIL("%d warnings, the last is: %s", w->count, w->text);
    pthread_mutex_unlock(&w->lock);
    return found;
}

static void on_message(const bruit_message *message, void *user) {
    __atomic_store_n((size_t *)user, message->len, __ATOMIC_RELEASE);
}

/* A program without free descriptors gets one warning from each end of a link. When it closes some, everything
 * continues. */
void test_no_descriptors(void) {
    static char large[100000];
    static size_t arrived;
    static warnings dials = {PTHREAD_MUTEX_INITIALIZER, 0, ""}, accepts = {PTHREAD_MUTEX_INITIALIZER, 0, ""};
    int taken[64], count = 0;
    struct rlimit limit = {64, 64};
    CHECK(setrlimit(RLIMIT_NOFILE, &limit) == 0);
    bruit_node *from = test_started("from", "thread"), *to = test_started("to", "thread");
    OK(bruit_node_on_event(from, BRUIT_EVENT_WARNING, on_warning, &dials, NULL, NULL));
    OK(bruit_node_on_event(to, BRUIT_EVENT_WARNING, on_warning, &accepts, NULL, NULL));
    OK(bruit_node_on_message(to, "topic", on_message, &arrived, NULL, NULL));
    await_idle_threads();
    for (int fd; (fd = open("/dev/null", O_RDONLY)) >= 0;)
        taken[count++] = fd;
    CHECK(count > 4);
    /* Only now, because on a slow machine the join or a probe would open the link early. */
    test_join(from, to);
    EVENTUALLY(test_known(to, NULL) == 2);
    OK(bruit_node_send(from, "to", "topic", large, sizeof large, BRUIT_RELIABLE));
    EVENTUALLY(warned(&dials, "cannot connect"));
    close(taken[--count]); /* one end of the link needs them */
    EVENTUALLY(warned(&accepts, "cannot accept"));
    while (count > 0)
        close(taken[--count]);
    EVENTUALLY(__atomic_load_n(&arrived, __ATOMIC_ACQUIRE) == sizeof large);
    OK(bruit_node_free(from));
    OK(bruit_node_free(to));
}

static bruit_node *stored_in(const char *name, const char *directory, bruit_data **map, bruit_data **log) {
    bruit_node *node;
    bruit_config *config = test_config(name, "thread");
    OK(bruit_config_set(config, "data_dir", directory));
    OK(bruit_node_new(config, &node));
    bruit_config_free(config);
    OK(bruit_node_start(node));
    OK(bruit_data_open(node, BRUIT_DATA_MAP, "map", NULL, map));
    OK(bruit_data_open(node, BRUIT_DATA_LOG, "log", NULL, log));
    return node;
}

static size_t keys_of(bruit_data *map) {
    bruit_entries *all;
    OK(bruit_data_list(map, NULL, 0, &all));
    size_t count = bruit_entries_len(all);
    bruit_entries_free(all);
    return count;
}

/* Neither the program nor bruit writes to a descriptor of the other. */
void test_foreign_files(void) {
    char directory[TEST_PATH_MAX];
    test_directory(directory);
    pid_t child = fork();
    if (child == 0) {
        bruit_data *map, *log;
        int own[40];
        close(0), close(1), close(2);
        bruit_node *node = stored_in("a", directory, &map, &log);
        close(1), close(2);
        OK(bruit_data_put(log, "t", 1, "v", 1));
        OK(bruit_data_put(map, "k", 1, "v", 1));
        OK(bruit_data_wait_durable(map, 0, 0, 20000));
        for (int fd = 0; fd < 3; fd++)
            CHECK(write(fd, "a stray print", 8) < 0 && errno == EBADF);

        for (int fd = 3; fd < 1024; fd++)
            close(fd);
        for (size_t n = 0; n < sizeof own / sizeof *own; n++)
            CHECK((own[n] = (int)syscall(SYS_memfd_create, "own", 0)) >= 0);
        CHECK(bruit_data_put(log, "t", 1, "v", 1) < 0);
        bruit_data_put(map, "k", 1, "w", 1);
        bruit_node_free(node), bruit_data_close(map), bruit_data_close(log);
        for (size_t n = 0; n < sizeof own / sizeof *own; n++)
            EQ(lseek(own[n], 0, SEEK_END), 0);
        _exit(0);
    }
    passed(child);
}

/* A write just before exit() reaches the disk and the other replica. */
void test_exit_flushes(void) {
    char directory[TEST_PATH_MAX], address[64] = "";
    const char *seed = address;
    bruit_data *map, *log;
    int ends[2];
    test_directory(directory);
    EQ(pipe(ends), 0);
    pid_t child = fork();
    if (child == 0) {
        CHECK(read(ends[0], address, sizeof address - 1) > 0);
        EQ(bruit_node_join(stored_in("child", directory, &map, &log), &seed, 1, -1), 1);
        for (int key = 0; key < 100; key++)
            OK(bruit_data_put(map, &key, sizeof key, "v", 1));
        exit(0);
    }
    for (int is_child = 0; is_child < 2; is_child++) {
        bruit_node *node = is_child ? stored_in("child", directory, &map, &log) : stored_in("parent", "", &map, &log);
        if (!is_child) {
            CHECK(write(ends[1], test_address(node), strlen(test_address(node))) > 0);
            passed(child);
        }
        EVENTUALLY(keys_of(map) == 100);
        OK(bruit_node_free(node));
        bruit_data_close(map), bruit_data_close(log);
    }
}

/* So does a write just before bruit_node_free(), which a C++ destructor calls before the exit. */
void test_free_flushes(void) {
    bruit_data *copy, *copied_log, *map, *log;
    bruit_node *keeper = stored_in("keeper", "", &copy, &copied_log);
    const char *seed = test_address(keeper);
    bruit_node *writer = stored_in("writer", "", &map, &log);
    EQ(bruit_node_join(writer, &seed, 1, -1), 1);
    for (int key = 0; key < 100; key++)
        OK(bruit_data_put(map, &key, sizeof key, "v", 1));
    OK(bruit_node_free(writer));
    EVENTUALLY(keys_of(copy) == 100);
    OK(bruit_node_free(keeper));
    bruit_data_close(map), bruit_data_close(log), bruit_data_close(copy), bruit_data_close(copied_log);
}

static void count_losses(int level, const char *target, const char *text, void *count) {
    (void)level, (void)target;
    *(int *)count += strstr(text, "orders") && strstr(text, "may be lost");
}

void test_free_reports_loss(void) {
    for (int is_lost = 0; is_lost < 2; is_lost++) {
        int losses = 0;
        bruit_data *copy = NULL, *map;
        bruit_node *writer, *peer = test_started("peer", "thread");
        bruit_config *config = test_config("writer", "thread");
        OK(bruit_config_add_seed(config, test_address(peer)));
        OK(bruit_config_on_log(config, BRUIT_LEVEL_WARNING, count_losses, &losses, NULL));
        OK(bruit_node_new(config, &writer));
        bruit_config_free(config);
        OK(bruit_node_start(writer));
        OK(bruit_data_open(writer, BRUIT_DATA_MAP, "orders", NULL, &map));
        OK(bruit_data_put(map, "k", 1, "v", 1));
        if (!is_lost) {
            OK(bruit_data_open(peer, BRUIT_DATA_MAP, "orders", NULL, &copy));
            OK(bruit_data_wait(map, 0, 1, 20000));
        }
        OK(bruit_node_free(writer));
        EQ(losses, is_lost);
        OK(bruit_node_free(peer));
        bruit_data_close(map), bruit_data_close(copy);
    }
}
#endif
