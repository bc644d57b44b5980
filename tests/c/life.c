/* Starting, stopping and freeing nodes: their states, the calls that each state refuses, and that nothing is left
 * behind. */
#include "test.h"

void test_life(void) {
    char address[64];
    size_t len;
    bruit_members *members = NULL;
    bruit_node *node = test_node("life", "thread"), *other = NULL;

    EQ(bruit_node_state(node), BRUIT_NODE_NEW);
    EQ(bruit_node_view(node), 0);
    EQ(bruit_node_members(node, &members), BRUIT_E_STATE);
    EQ(bruit_node_leave(node, 0), BRUIT_E_STATE);
    const char *nobody = "127.0.0.1:1";
    EQ(bruit_node_join(node, &nobody, 1, 0), BRUIT_E_STATE);

    EQ(bruit_node_pause(node), BRUIT_E_STATE);

    OK(bruit_node_start(node));
    EQ(bruit_node_state(node), BRUIT_NODE_RUNNING);
    OK(bruit_node_pause(node));
    OK(bruit_node_pause(node));
    EQ(bruit_node_is_paused(node), 1);
    OK(bruit_node_resume(node));
    EQ(bruit_node_is_paused(node), 0);
    OK(bruit_node_pause(node)); /* a leave ends the pause */
    EQ(bruit_node_start(node), BRUIT_E_STATE);
    OK(bruit_node_address(node, address, sizeof address, &len));
    EQ(len, strlen(address));
    CHECK(strncmp(address, "127.0.0.1:", 10) == 0 && atoi(address + 10) > 0);
    EQ(bruit_node_address(node, address, 5, &len), BRUIT_E_BUFFER);
    EQ(len, strlen(address) + 1);
    EQ(bruit_node_leave(node, -2), BRUIT_E_INVALID);

    /* If the start fails, the node is still NEW. Options that are not live keep their values. */
    bruit_config *config = test_config("late", "thread");
    OK(bruit_config_set(config, "bind", address));
    OK(bruit_node_new(config, &other));
    OK(bruit_config_free(config));
    EQ(bruit_node_start(other), BRUIT_E_IO);
    EQ(bruit_last_errno(), TEST_SOCKET_ERROR(EADDRINUSE));
    EQ(bruit_node_state(other), BRUIT_NODE_NEW);
    OK(bruit_node_set(node, "gossip_fanout", "4"));
    EQ(bruit_node_set(node, "bind", "127.0.0.1:1"), BRUIT_E_STATE);
    EQ(bruit_node_set(node, "gossip_fanout", "many"), BRUIT_E_INVALID);
    EQ(bruit_node_set(node, "no_such_option", "1"), BRUIT_E_NOT_FOUND);

    const char *malformed = "host:port:more";
    EQ(bruit_node_join(node, &malformed, 1, 0), BRUIT_E_ADDRESS);

    OK(bruit_node_leave(node, PATIENCE_MS));
    EQ(bruit_node_state(node), BRUIT_NODE_LEFT);
    OK(bruit_node_stop(node, -1));
    OK(bruit_node_stop(node, 0));
    EQ(bruit_node_state(node), BRUIT_NODE_STOPPED);
    EQ(bruit_node_start(node), BRUIT_E_STATE);
    /* The last view can still be read. */
    OK(bruit_node_members(node, &members));
    EQ(bruit_members_len(members), 1);
    OK(bruit_node_free(node));
    STREQ(bruit_members_local(members)->name, "life"); /* it may outlive the node */
    bruit_members_free(members);

    /* Now the port is free. */
    OK(bruit_node_start(other));
    OK(bruit_node_free(other));
}

void test_rounds(void) {
    int fds = 0, threads = test_threads();
    long rss = 0;
    for (int round = 0; round < 500; round++) {
        bruit_node *node = test_started("rounds", round % 2 ? "thread" : "manual");
        if (round % 3 == 0)
            OK(bruit_node_stop(node, -1));
        OK(bruit_node_free(node));
        if (round == 50) { /* by now everything exists that is made only once */
            EVENTUALLY(test_threads() <= threads); /* the kernel may list a joined thread for a moment */
            fds = test_fds();
            rss = test_rss_kib();
        }
    }
    EVENTUALLY(test_threads() <= threads);
    EQ(test_fds(), fds);
    if (test_rss_kib() > rss + 4096)
        FAIL("450 rounds took %ld KiB", test_rss_kib() - rss);
}

typedef struct waiter {
    bruit_node *node;
    pthread_mutex_t lock;
    pthread_cond_t begun;
    int count, threads[2];
} waiter;

static void begins(waiter *w) {
    pthread_mutex_lock(&w->lock);
    w->threads[w->count++] = test_thread();
    pthread_cond_signal(&w->begun);
    pthread_mutex_unlock(&w->lock);
}

static void *waits_for_events(void *user) {
    waiter *w = user;
    int rc;
    begins(w);
    while ((rc = bruit_node_wait(w->node, -1)) == 1)
        if (bruit_node_dispatch(w->node, 0) < 0)
            break;
    CHECK(rc <= 1);
    return NULL;
}

static void *waits_for_nobody(void *user) {
    waiter *w = user;
    const char *nobody = "127.0.0.1:1";
    begins(w);
    CHECK(bruit_node_join(w->node, &nobody, 1, -1) < 0);
    return NULL;
}

/* If another thread stops the node, all waiting calls end. */
void test_stopped_waits(void) {
    for (int round = 0; round < 20; round++) {
        pthread_t threads[2];
        waiter w = {test_started("stops", "manual"), PTHREAD_MUTEX_INITIALIZER, PTHREAD_COND_INITIALIZER, 0, {0, 0}};
        CHECK(pthread_create(&threads[0], NULL, waits_for_events, &w) == 0);
        CHECK(pthread_create(&threads[1], NULL, waits_for_nobody, &w) == 0);
        pthread_mutex_lock(&w.lock);
        while (w.count < 2)
            pthread_cond_wait(&w.begun, &w.lock);
        pthread_mutex_unlock(&w.lock);
        if (round % 2) { /* both threads must be asleep in their calls, not only on their way there */
            EVENTUALLY(test_asleep(w.threads[0]));
            EVENTUALLY(test_asleep(w.threads[1]));
        }
        OK(bruit_node_stop(w.node, -1));
        pthread_join(threads[0], NULL);
        pthread_join(threads[1], NULL);
        OK(bruit_node_free(w.node));
    }
}

/* main() may return while nodes run, even in callbacks. */
void test_exit_while_running(void) {
    bruit_node *a = test_node("a", "thread"), *b = test_started("b", "manual");
    static recorder *r;
    r = recorder_new();
    OK(bruit_node_on_event(a, BRUIT_EVENT_ALL, recorder_on_event, r, recorder_freed, NULL));
    OK(bruit_node_start(a));
    test_join(b, a);
}

static void *wakes(void *node) {
    OK(bruit_node_wakeup(node));
    return NULL;
}

static bruit_node *looping;
static volatile sig_atomic_t stops;

static void on_signal(int number) {
    (void)number;
    stops = 1;
    OK(bruit_node_wakeup(looping));
}

void test_waiting(void) {
    bruit_node *node = test_node("waits", "manual"), *peer = test_started("peer", "thread");
    recorder *r = recorder_new();
    bruit_fd fd = bruit_node_event_fd(node);
    CHECK(fd >= 0);
    OK(bruit_node_on_event(node, BRUIT_EVENT_JOIN, recorder_on_event, r, recorder_freed, NULL));
    OK(bruit_node_start(node));
    EQ(bruit_node_event_fd(node), fd);

    /* Level-triggered: readable until everything is dispatched, and readable again with the next event. */
    test_join(node, peer);
    while (!recorder_has(r, 0, BRUIT_EVENT_JOIN, "peer")) {
        EQ(bruit_node_wait(node, PATIENCE_MS), 1);
        EQ(test_readable(fd, PATIENCE_MS), 1); /* the event may arrive a moment before its signal */
        EQ(bruit_node_dispatch(node, 1), 1);
    }
    while (bruit_node_dispatch(node, 0) > 0)
        ;

    /* A wakeup ends a wait, whether it comes before the wait or during it. */
    pthread_t waker;
    OK(bruit_node_stop(peer, -1));
    CHECK(pthread_create(&waker, NULL, wakes, node) == 0);
    int rc;
    while ((rc = bruit_node_wait(node, PATIENCE_MS)) == 1)
        CHECK(bruit_node_dispatch(node, 0) >= 0);
    OK(rc);
    pthread_join(waker, NULL);
    CHECK(bruit_node_wait(node, 0) >= 0);
    EQ(bruit_node_wait(node, -5), BRUIT_E_INVALID);

    /* The same is true in a signal handler. Here it runs between the check of the flag and the wait. */
    looping = node;
    signal(SIGINT, on_signal);
    while (!stops) {
        raise(SIGINT);
        CHECK(bruit_node_wait(node, -1) >= 0);
        CHECK(bruit_node_dispatch(node, 0) >= 0);
    }

    /* A node with threads has no loop to wake or to wait for. */
    bruit_node *threaded = test_started("threaded", "thread");
    EQ(bruit_node_event_fd(threaded), BRUIT_E_STATE);
    EQ(bruit_node_dispatch(threaded, 0), BRUIT_E_STATE);
    EQ(bruit_node_wait(threaded, 0), BRUIT_E_STATE);
    const bruit_event *event = NULL;
    EQ(bruit_node_next_event(threaded, &event), BRUIT_E_STATE);
    EQ(bruit_node_wakeup(threaded), BRUIT_E_STATE);
    bruit_message *message = NULL;
    EQ(bruit_node_recv(threaded, &message, 1, 0), 0);
    OK(bruit_node_wakeup(threaded));
    EQ(bruit_node_recv(threaded, &message, 1, -1), 0);

    OK(bruit_node_free(threaded));
    OK(bruit_node_free(peer));
    OK(bruit_node_free(node));
    EQ(recorder_freed_count(r), 1);
    recorder_free(r);
}

void test_statistics(void) {
    uint64_t value = 99;
    size_t count = 0;
    bruit_node *node = test_started("counts", "thread"), *peer = test_started("peer", "thread");
    test_join(node, peer);

    const bruit_stat_desc *descs = bruit_stat_descs(&count);
    for (size_t n = 0; n < count; n++)
        OK(bruit_node_stat(node, descs[n].name, &value));
    value = 99;
    EQ(bruit_node_stat(node, "no_such_counter", &value), BRUIT_E_NOT_FOUND);
    EQ(value, 99);

    /* The struct has the first counters of the table, and does not grow any more. Every counter has a name. */
    bruit_counter all[300];
    int listed = bruit_node_counters(node, NULL, 0);
    CHECK(listed >= (int)count && listed < 300);
    all[0].size = sizeof all[0];
    all[2].value = 99;
    EQ(bruit_node_counters(node, all, 2), listed);
    EQ(all[2].value, 99);
    EQ(bruit_node_counters(node, all, 300), listed);
    for (int n = 0; n < listed; n++) {
        EQ(all[n].size, sizeof all[n]);
        CHECK(all[n].doc[0] != '\0');
        OK(bruit_node_stat(node, all[n].name, &value));
        if (strcmp(all[n].name, "packets_in") == 0)
            CHECK(all[n].value > 0 && all[n].value <= value);
    }
    all[0].size = 8;
    EQ(bruit_node_counters(node, all, 300), BRUIT_E_INVALID);

    /* The same as text. The size that is asked for suffices for the next text, too. */
    size_t needed = 0, length = 0;
    EQ(bruit_node_metrics(node, NULL, 0, &needed), BRUIT_E_BUFFER);
    char *metrics = malloc(needed);
    OK(bruit_node_metrics(node, metrics, needed, &length));
    CHECK(length < needed && strlen(metrics) == length);
    CHECK(strstr(metrics, "\nbruit_packets_in_total ") && metrics[length - 1] == '\n');
    free(metrics);

    union {
        bruit_stats stats;
        uint64_t words[sizeof(bruit_stats) / 8 + 4];
    } out;
    memset(&out, 0xaa, sizeof out);
    out.stats.size = sizeof out.stats;
    OK(bruit_node_stats(node, &out.stats));
    EQ(out.stats.size, sizeof out.stats);
    EQ(sizeof out.stats, 8 + 8 * count);
    CHECK(out.stats.packets_in > 0);

    /* A program that was built with a smaller struct gets that part of it. A program with a larger one learns how
     * much was filled. */
    memset(&out, 0xaa, sizeof out);
    out.stats.size = 24;
    OK(bruit_node_stats(node, &out.stats));
    EQ(out.stats.size, 24);
    CHECK(out.words[2] != 0xaaaaaaaaaaaaaaaaULL && out.words[3] == 0xaaaaaaaaaaaaaaaaULL);
    memset(&out, 0xaa, sizeof out);
    out.stats.size = sizeof out;
    OK(bruit_node_stats(node, &out.stats));
    EQ(out.stats.size, sizeof out.stats);
    CHECK(out.words[sizeof out.stats / 8] == 0xaaaaaaaaaaaaaaaaULL);
    out.stats.size = 4;
    EQ(bruit_node_stats(node, &out.stats), BRUIT_E_INVALID);

    OK(bruit_node_free(peer));
    OK(bruit_node_free(node));
}

static void opened(int status, bruit_data *data, void *user) {
    OK(status);
    EQ(bruit_data_get(data, "tea", BRUIT_TEXT, NULL), 1);
    OK(bruit_data_close(data));
    recorder_freed(user);
}

void test_join_and_edition(void) {
    const char *common = "bind = 127.0.0.1:0\nprofile = local\nsuspicion_mult = 100\nquorum = a\nstore_timeout = 40s\n";
    char options[512], edition[8];
    bruit_node *a = NULL, *b = NULL;
    bruit_data *prices, *config, *local;
    recorder *done = recorder_new();

    EQ(bruit_join("bind = 127.0.0.1:0\nsedes = 127.0.0.1:1", 0, &a), BRUIT_E_NOT_FOUND);
    CHECK(strstr(bruit_last_error(), "line 2") != NULL);
    EQ(bruit_join("bind = 127.0.0.1:0\nseeds = 127.0.0.1:1", 0, &a), BRUIT_E_TIMEOUT);
    CHECK(strstr(bruit_last_error(), "start a seed") != NULL && a == NULL);

    snprintf(options, sizeof options, "%sname = a", common);
    OK(bruit_join(options, PATIENCE_MS, &a));
    OK(bruit_node_on_event(a, BRUIT_EVENT_WARNING, recorder_on_event, done, NULL, NULL));
    OK(bruit_node_get(a, "edition", edition, sizeof edition, NULL));
    STREQ(edition, "2");
    OK(bruit_data_open(a, BRUIT_DATA_MAP, "prices", NULL, &prices));
    OK(bruit_data_put(prices, "tea", BRUIT_TEXT, "4", BRUIT_TEXT));
    OK(bruit_data_open(a, BRUIT_DATA_AGREED, "config", NULL, &config));
    OK(bruit_data_put(config, "limit", BRUIT_TEXT, "100", BRUIT_TEXT));
    OK(bruit_data_close(config));

    /* The first reads find everything, after a blocking opening and after the other kind. */
    snprintf(options, sizeof options, "%sseeds = %s", common, test_address(a));
    OK(bruit_join(options, PATIENCE_MS, &b));
    OK(bruit_node_on_event(b, BRUIT_EVENT_WARNING, recorder_on_event, done, NULL, NULL));
    EQ(test_known(b, NULL), 2);
    OK(bruit_data_open(b, BRUIT_DATA_AGREED, "config", NULL, &config));
    EQ(bruit_data_get(config, "limit", BRUIT_TEXT, NULL), 1);
    OK(bruit_data_open_async(b, BRUIT_DATA_MAP, "prices", NULL, opened, done, NULL));
    EVENTUALLY(recorder_freed_count(done) == 1);
    OK(bruit_data_open(b, BRUIT_DATA_MAP, "prices", NULL, &local));
    EQ(bruit_data_get(local, "tea", BRUIT_TEXT, NULL), 1);
    OK(bruit_data_close(local));

    /* A handle of edition 1 reads without the voters. */
    bruit_config *released;
    OK(bruit_config_new(&released));
    OK(bruit_config_set(released, "edition", "1"));
    OK(bruit_data_open(b, BRUIT_DATA_AGREED, "config", released, &local));
    OK(bruit_data_wait(local, 0, BRUIT_MAJORITY, PATIENCE_MS));
    OK(bruit_data_close(prices));
    OK(bruit_node_free(a));
    EQ(bruit_data_get(local, "limit", BRUIT_TEXT, NULL), 1);

    OK(bruit_data_close(local));
    OK(bruit_data_close(config));
    OK(bruit_config_free(released));
    OK(bruit_node_free(b));
    recorder_free(done);
}
