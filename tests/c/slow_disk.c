/* An event loop on a slow disk. This file replaces fsync() for the whole program. */
#include "test.h"

#ifdef __linux__
#include <sys/syscall.h>

#define T BRUIT_TEXT
#define GET(number) __atomic_load_n(&(number), __ATOMIC_SEQ_CST)
#define ADD(number, n) __atomic_add_fetch(&(number), n, __ATOMIC_SEQ_CST)

enum { BURST = 200 };

static int loop_thread, turns, syncs;

/* Takes 500 ms, and then until the loop has turned. So a call that waits for this fsync never returns. */
static int slowly(long call, int fd) {
    if (GET(loop_thread) != 0) {
        CHECK(test_thread() != GET(loop_thread));
        ADD(syncs, 1);
        usleep(test_few ? 20000 : 500000);
        int seen = GET(turns);
        EVENTUALLY(GET(turns) > seen + 1 || GET(loop_thread) == 0);
    }
    return (int)syscall(call, fd);
}

int fsync(int fd) {
    return slowly(SYS_fsync, fd);
}

int fdatasync(int fd) {
    return slowly(SYS_fdatasync, fd);
}

struct call {
    int done, status;
    uint64_t result;
};

static bruit_node *node;
static bruit_data *orders, *prices;
static int events, jobs, polls, is_polling;

static void on_done(int status, uint64_t result, void *user) {
    struct call *call = user;
    call->status = status, call->result = result;
    EQ(ADD(call->done, 1), 1);
}

static void on_open(int status, bruit_data *data, void *user) {
    OK(status);
    *(bruit_data **)user = data;
}

static void on_poll(int status, uint64_t result, void *user) {
    (void)status, (void)result, (void)user;
    polls--;
}

static void on_order(const bruit_entry *event, void *user) {
    const bruit_entry *again;
    (void)user;
    if (event->kind != BRUIT_ENTRY_PUT)
        return;
    EQ(atoi(event->value), events++);
    OK(bruit_data_done(orders, "reader", event->position));
    EQ(bruit_data_get_event(orders, event->writer, event->version, &again), 1);
    EQ(bruit_data_compare(orders, event, again), BRUIT_SAME);
    bruit_entry_unref(again);
}

static void on_job(const bruit_entry *job, void *user) {
    (void)user;
    if (job->kind == BRUIT_ENTRY_PUT) {
        OK(bruit_data_settle(orders, job, BRUIT_JOB_ACK, 0));
        jobs += job->number == 1;
    }
}

/* Besides dispatching, each turn makes the calls that promise not to wait. */
static void turn(void) {
    static char metrics[1 << 16];
    bruit_entries *readers;
    bruit_log_stats stats = {.size = sizeof stats};
    test_readable(bruit_node_event_fd(node), 5);
    bruit_node_dispatch(node, 0);
    bruit_node_metrics(node, metrics, sizeof metrics, NULL);
    if (is_polling) {
        OK(bruit_data_put(prices, "tea", T, "4", T));
        OK(bruit_data_log_stats(orders, &stats));
        OK(bruit_data_readers(orders, &readers));
        bruit_entries_free(readers);
    }
    if (is_polling && polls == 0) {
        polls = 3;
        OK(bruit_data_wait_async(orders, 0, BRUIT_ALL, 100, on_poll, NULL, NULL));
        OK(bruit_data_exchange_async(orders, "peer", 100, on_poll, NULL, NULL));
        OK(bruit_data_wait_durable_async(prices, 0, 0, 100, on_poll, NULL, NULL));
    }
    ADD(turns, 1);
}

#define RUN_UNTIL(condition) \
    for (int64_t until_ = test_now_ms() + 3 * PATIENCE_MS; !(condition); turn()) \
    CHECK(test_now_ms() < until_)

static uint64_t result_of(struct call *call) {
    RUN_UNTIL(GET(call->done));
    OK(call->status);
    call->done = 0;
    return call->result;
}

static bruit_write order(int number) {
    static char text[16];
    snprintf(text, sizeof text, "%d", number);
    return (bruit_write){.size = sizeof(bruit_write), .key = "paid", .key_len = T, .value = text, .len = T};
}

static bruit_node *stored_in(const char *directory) {
    bruit_node *made;
    bruit_config *config = test_config("loop", "manual");
    OK(bruit_config_set(config, "data_dir", directory));
    OK(bruit_node_new(config, &made));
    OK(bruit_config_free(config));
    return made;
}

static uint64_t stored_events(bruit_data *log) {
    bruit_log_stats stats = {.size = sizeof stats};
    OK(bruit_data_log_stats(log, &stats));
    return stats.events;
}

void test_slow_disk(void) {
    static struct call call, other, writes[BURST];
    char directory[TEST_PATH_MAX];
    bruit_data *copy;
    bruit_write write;
    bruit_node *peer = test_started("peer", "thread");
    const char *seed = test_address(peer);
    OK(bruit_data_open(peer, BRUIT_DATA_LOG, "orders", NULL, &copy));
    test_directory(directory);
    node = stored_in(directory);
    ADD(loop_thread, test_thread());

    OK(bruit_node_start_async(node, on_done, &call, NULL));
    result_of(&call);
    OK(bruit_data_open_async(node, BRUIT_DATA_LOG, "orders", NULL, on_open, &orders, NULL));
    OK(bruit_data_open_async(node, BRUIT_DATA_MAP, "prices", NULL, on_open, &prices, NULL));
    RUN_UNTIL(prices != NULL);
    is_polling = 1;
    OK(bruit_node_join_async(node, &seed, 1, -1, on_done, &call, NULL));
    OK(bruit_node_settled_async(node, -1, on_done, &other, NULL));
    result_of(&call), result_of(&other);
    OK(bruit_data_follow(orders, "reader", NULL, 0, on_order, NULL, NULL, NULL));
    OK(bruit_data_consume(orders, "workers", NULL, on_job, NULL, NULL, NULL));

    /* Appends keep their order and share fsyncs, and a wait for everything includes them. */
    int before = GET(syncs);
    for (int n = 0; n < BURST; n++, turn()) {
        write = order(n);
        OK(bruit_data_write_async(orders, &write, 1, n % 2, -1, on_done, &writes[n], NULL));
    }
    OK(bruit_data_wait_async(orders, 0, 1, -1, on_done, &call, NULL));
    result_of(&call);
    EQ(stored_events(copy), BURST);
    CHECK(test_few || GET(syncs) - before < BURST);
    for (int n = 0; n < BURST; n++)
        EQ(result_of(&writes[n]), n + 1);

    /* So do idempotent ones, of which every second is a duplicate. */
    before = GET(syncs);
    for (int n = 0; n < BURST; n++) {
        write = order(BURST + n / 2);
        OK(bruit_data_write_once_async(orders, write.value, T, &write, 1, 1, -1, on_done, &writes[n], NULL));
    }
    for (int n = 0; n < BURST; n++)
        EQ(result_of(&writes[n]), n % 2 == 0);
    CHECK(test_few || GET(syncs) - before < BURST / 2);
    RUN_UNTIL(events == BURST * 3 / 2 && jobs == events);

    /* A close comes after the purge and the append before it. */
    is_polling = 0;
    write = order(events);
    OK(bruit_data_purge_async(orders, on_done, &writes[1], NULL));
    OK(bruit_data_write_async(orders, &write, 1, 0, -1, on_done, &writes[0], NULL));
    OK(bruit_data_close_async(orders, on_done, &call, NULL));
    OK(bruit_node_leave_async(node, PATIENCE_MS, on_done, &other, NULL));
    result_of(&other), result_of(&call), result_of(&writes[0]), result_of(&writes[1]);
    EQ(bruit_data_close(orders), BRUIT_E_HANDLE);
    EVENTUALLY(stored_events(copy) == 1);
    OK(bruit_node_stop_async(node, on_done, &call, NULL));
    result_of(&call);
    OK(bruit_data_close(prices));
    OK(bruit_node_free(node));

    ADD(loop_thread, -test_thread());
    OK(bruit_data_close(copy));
    OK(bruit_node_free(peer));
}

/* Whatever follows a non-blocking append finds its event stored. */
/* A purge that waits for a silent seed must not take the appends behind it down with it. */
static void end_before_catch_up(int exits) {
    static struct call calls[2];
    char directory[TEST_PATH_MAX], seed[32];
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof at;
    int status, udp = socket(AF_INET, SOCK_DGRAM, 0), tcp = -1;
    do {
        close(tcp);
        tcp = socket(AF_INET, SOCK_STREAM, 0), at.sin_port = 0;
        CHECK(bind(tcp, (void *)&at, len) == 0 && getsockname(tcp, (void *)&at, &len) == 0 && listen(tcp, 64) == 0);
    } while (bind(udp, (void *)&at, len) != 0);
    snprintf(seed, sizeof seed, "127.0.0.1:%d", ntohs(at.sin_port));
    test_directory(directory);
    pid_t child = fork();
    if (child == 0) {
        bruit_write write = order(0);
        bruit_config *config = test_config("loop", "manual");
        OK(bruit_config_set(config, "data_dir", directory));
        OK(bruit_config_add_seed(config, seed));
        OK(bruit_node_new(config, &node));
        OK(bruit_config_free(config));
        OK(bruit_node_start(node));
        OK(bruit_data_open(node, BRUIT_DATA_LOG, "orders", NULL, &orders));
        OK(bruit_data_purge_async(orders, on_done, &calls[0], NULL));
        OK(bruit_data_write_async(orders, &write, 1, 0, -1, on_done, &calls[1], NULL));
        if (exits)
            exit(0);
        OK(bruit_node_free(node));
        _exit(calls[0].status != BRUIT_E_TIMEOUT || calls[1].status != BRUIT_OK);
    }
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    OK(bruit_node_start(node = stored_in(directory)));
    OK(bruit_data_open(node, BRUIT_DATA_LOG, "orders", NULL, &orders));
    EQ(stored_events(orders), 1);
    OK(bruit_data_close(orders));
    OK(bruit_node_free(node));
    close(udp), close(tcp);
}

void test_queued_appends(void) {
    enum { PUT, WAIT, CLOSE, LEAVE, STOP, FREE, RELEASE, EXIT, ENDINGS };
    static struct call calls[BURST];
    char directory[TEST_PATH_MAX];
    end_before_catch_up(0);
    end_before_catch_up(1);
    test_directory(directory);
    for (int ending = 0; ending < ENDINGS; ending++) {
        int status;
        pid_t child = fork();
        if (child != 0) {
            CHECK(waitpid(child, &status, 0) == child && status == 0);
            continue;
        }
        OK(bruit_node_start(node = stored_in(directory)));
        OK(bruit_data_open(node, BRUIT_DATA_LOG, "orders", NULL, &orders));
        EQ(stored_events(orders), ending * BURST);
        for (int n = ending == PUT; n < BURST; n++) {
            bruit_write write = order(n);
            int key = ending * BURST + n;
            if (n % 3 == 0 && ending != RELEASE) /* which does not wait for the catch-up */
                OK(bruit_data_write_once_async(orders, &key, sizeof key, &write, 1, 0, -1, on_done, &calls[n], NULL));
            else
                OK(bruit_data_write_async(orders, &write, 1, 0, -1, on_done, &calls[n], NULL));
        }
        switch (ending) {
        case PUT: OK(bruit_data_put(orders, "paid", T, "last", T)); _exit(0);
        case WAIT: OK(bruit_data_wait(orders, 0, 0, -1)); _exit(0);
        case CLOSE: OK(bruit_data_close(orders)); break;
        case LEAVE: OK(bruit_node_leave(node, -1)); _exit(0);
        case STOP: OK(bruit_node_stop(node, -1)); break;
        case RELEASE: OK(bruit_node_release(node)); exit(0);
        case EXIT: exit(0);
        }
        OK(bruit_node_free(node));
        for (int n = 0; n < BURST; n++)
            CHECK(calls[n].done && calls[n].status == BRUIT_OK);
        _exit(0);
    }
    OK(bruit_node_start(node = stored_in(directory)));
    OK(bruit_data_open(node, BRUIT_DATA_LOG, "orders", NULL, &orders));
    EQ(stored_events(orders), ENDINGS * BURST);
    OK(bruit_data_close(orders));
    OK(bruit_node_free(node));
}
#endif
