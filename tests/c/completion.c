/* Calls with a completion callback. */
#include "store.h"

#define T BRUIT_TEXT
#define TO(call) on_done, fresh(call), on_free

/* One call and its outcome. */
struct call {
    int done, freed, status, thread, has_text;
    uint64_t result;
};

static pthread_mutex_t calls_lock = PTHREAD_MUTEX_INITIALIZER;

static struct call *fresh(struct call *call) {
    return memset(call, 0, sizeof *call);
}

static void on_done(int status, uint64_t result, void *user) {
    struct call *call = user;
    CHECK(call->done++ == 0 && call->freed == 0);
    call->status = status, call->result = result, call->thread = test_thread();
    call->has_text = bruit_last_error()[0] != '\0';
}

static void on_free(void *user) {
    struct call *call = user;
    pthread_mutex_lock(&calls_lock);
    CHECK(call->done == 1 && call->freed++ == 0);
    pthread_mutex_unlock(&calls_lock);
}

static int is_over(struct call *call) {
    pthread_mutex_lock(&calls_lock);
    int freed = call->freed;
    pthread_mutex_unlock(&calls_lock);
    return freed;
}

/* Waits for a call and returns its status. `manual` is the node to dispatch meanwhile, or NULL. */
static int status_of(bruit_node *manual, struct call *call) {
    while (manual != NULL && !is_over(call)) {
        EQ(bruit_node_wait(manual, PATIENCE_MS), 1);
        CHECK(bruit_node_dispatch(manual, 0) >= 0);
    }
    EVENTUALLY(is_over(call));
    EQ(call->thread == test_thread(), manual != NULL);
    CHECK(call->status == BRUIT_OK || (call->has_text && call->result == 0));
    return call->status;
}

static bruit_node *member(const char *name, const char *dispatch) {
    bruit_node *node = NULL;
    bruit_config *config = test_config(name, dispatch);
    OK(bruit_config_set(config, "quorum", "voter"));
    OK(bruit_config_set(config, "quorum_lease", test_few ? "10s" : "3s"));
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    OK(bruit_node_start(node));
    return node;
}

static bruit_data *opened(bruit_node *node, uint32_t kind) {
    bruit_data *data = NULL;
    OK(bruit_data_open(node, kind, kind == BRUIT_DATA_LOG ? "orders" : "jobs", NULL, &data));
    return data;
}

static bruit_write put(const char *key) {
    bruit_write write;
    memset(&write, 0, sizeof write);
    write.size = sizeof write;
    write.key = key, write.key_len = T;
    write.value = "1", write.len = T;
    return write;
}

void test_async_locks(void) {
    bruit_node *voter = member("voter", "thread"), *loop = member("loop", "manual");
    test_join(loop, voter);
    bruit_data *theirs = opened(voter, BRUIT_DATA_AGREED), *ours = opened(loop, BRUIT_DATA_AGREED);
    struct call held, next, call;
    OK(bruit_data_claim_async(ours, "k", T, -1, TO(&held)));
    OK(status_of(loop, &held));
    OK(bruit_data_check(ours, "k", T, held.result));

    OK(bruit_data_claim_async(theirs, "k", T, 0, TO(&call)));
    EQ(status_of(NULL, &call), BRUIT_E_BUSY);
    OK(bruit_data_claim_with_async(theirs, "k", T, 2, 0, -1, TO(&call)));
    EQ(status_of(NULL, &call), BRUIT_E_INVALID);
    OK(bruit_data_claim_async(ours, "k", T, 50, TO(&call)));
    EQ(status_of(loop, &call), BRUIT_E_TIMEOUT);

    OK(bruit_data_hand_over_async(ours, "k", T, held.result, "voter", -1, TO(&call)));
    EQ(status_of(loop, &call), BRUIT_E_NOT_FOUND);
    OK(bruit_data_claim_async(theirs, "k", T, -1, TO(&next)));
    OK(bruit_data_put(theirs, "barrier", T, "", T));
    OK(bruit_data_hand_over_async(ours, "k", T, held.result, "voter", -1, TO(&call)));
    OK(status_of(loop, &call));
    OK(status_of(NULL, &next));
    CHECK(next.result > held.result);

    OK(bruit_data_release_async(theirs, "k", T, next.result, -1, TO(&call)));
    EQ(bruit_data_check(theirs, "k", T, next.result), BRUIT_E_LOST);
    OK(status_of(NULL, &call));
    /* Even an outcome that is known at once waits for the dispatch. */
    OK(bruit_data_release_async(ours, "k", T, held.result, -1, TO(&call)));
    EQ(call.done, 0);
    EQ(status_of(loop, &call), BRUIT_E_LOST);

    /* A grant is not reported if the close has released it again. */
    OK(bruit_data_claim_async(ours, "k", T, 0, TO(&call)));
    OK(bruit_data_put(ours, "barrier", T, "", T));
    OK(bruit_data_close(ours));
    EQ(status_of(loop, &call), BRUIT_E_CANCELED);
    OK(bruit_data_claim(theirs, "k", T, PATIENCE_MS, &next.result));
    OK(bruit_data_close(theirs));
    OK(bruit_node_free(loop));
    OK(bruit_node_free(voter));
}

void test_async_writes(void) {
    static const uint32_t kinds[] = {BRUIT_DATA_MAP, BRUIT_DATA_LOG};
    bruit_node *voter = member("voter", "thread"), *loop = member("loop", "manual");
    test_join(loop, voter);
    bruit_data *keys = opened(loop, BRUIT_DATA_AGREED);
    struct call written, call;
    bruit_write write = put("size");
    write.flags = BRUIT_WRITE_IF;
    EQ(bruit_data_write_async(keys, &write, 1, 1, -1, TO(&call)), BRUIT_E_INVALID);
    EQ(bruit_data_write_async(keys, &write, 1, BRUIT_MAJORITY, 0, TO(&call)), BRUIT_E_INVALID);
    OK(bruit_data_write_async(keys, &write, 1, BRUIT_MAJORITY, -1, TO(&written)));
    /* The write outlives its handle. */
    OK(bruit_data_close(keys));
    OK(status_of(loop, &written));
    CHECK(!call.done && !call.freed);
    keys = opened(loop, BRUIT_DATA_AGREED);
    OK(bruit_data_write_async(keys, &write, 1, BRUIT_MAJORITY, -1, TO(&call)));
    EQ(status_of(loop, &call), BRUIT_E_CHANGED);
    OK(bruit_data_wait_async(keys, 0, BRUIT_MAJORITY, -1, TO(&call)));
    OK(status_of(loop, &call));
    const bruit_entry *entry = NULL;
    EQ(bruit_data_get(keys, "size", T, &entry), 1);
    EQ(entry->version, written.result);
    bruit_entry_unref(entry);
    OK(bruit_data_close(keys));

    write.flags = 0;
    for (int n = 0; n < 2; n++) {
        bruit_data *ours = opened(loop, kinds[n]);
        EQ(bruit_data_claim_async(ours, "k", T, -1, TO(&call)), BRUIT_E_UNSUPPORTED);
        OK(bruit_data_write_async(ours, &write, 1, 1, -1, TO(&written)));
        OK(bruit_data_wait_async(ours, 0, 1, 20, TO(&call)));
        EQ(status_of(loop, &call), BRUIT_E_TIMEOUT);
        EQ(written.done, 0);
        bruit_data *theirs = opened(voter, kinds[n]);
        OK(status_of(loop, &written));
        OK(bruit_data_exchange_async(ours, "voter", -1, TO(&call)));
        OK(status_of(loop, &call));
        OK(bruit_data_wait_async(ours, written.result, 2, -1, TO(&call)));
        OK(bruit_data_close(ours));
        EQ(status_of(loop, &call), BRUIT_E_CANCELED);
        OK(bruit_data_close(theirs));
    }
    OK(bruit_node_free(loop));
    OK(bruit_node_free(voter));
}

static void on_read(int status, const bruit_entry *entry, void *user) {
    on_done(status, entry ? entry->version : 0, user);
}

void test_async_transactions(void) {
    bruit_node *voter = member("voter", "thread"), *loop = member("loop", "manual");
    bruit_data *keys = opened(loop, BRUIT_DATA_AGREED);
    struct call written, read, call;
    /* The voter is still unknown, so only the close ends these reads. */
    OK(bruit_data_get_consistent_async(keys, "size", T, -1, on_read, fresh(&read), on_free));
    OK(bruit_data_revision_async(keys, -1, TO(&call)));
    OK(bruit_data_close(keys));
    EQ(status_of(loop, &read), BRUIT_E_CANCELED);
    EQ(status_of(loop, &call), BRUIT_E_CANCELED);

    test_join(loop, voter);
    keys = opened(loop, BRUIT_DATA_AGREED);
    OK(bruit_data_get_consistent_async(keys, "size", T, -1, on_read, fresh(&read), on_free));
    OK(status_of(loop, &read));
    EQ(read.result, 0);
    bruit_condition absent = {.size = sizeof absent, .kind = BRUIT_WHEN_ABSENT, .key = "size", .key_len = T};
    bruit_write write = put("size");
    OK(bruit_data_transact_async(keys, &absent, 1, &write, 1, -1, TO(&written)));
    OK(bruit_data_transact_async(keys, &absent, 1, &write, 1, -1, TO(&call)));
    OK(status_of(loop, &written));
    EQ(status_of(loop, &call), BRUIT_E_CHANGED);
    OK(bruit_data_get_consistent_async(keys, "size", T, -1, on_read, fresh(&read), on_free));
    OK(bruit_data_revision_async(keys, -1, TO(&call)));
    OK(status_of(loop, &read));
    OK(status_of(loop, &call));
    CHECK(written.result > 0 && read.result == written.result && call.result >= written.result);
    OK(bruit_data_close(keys));
    OK(bruit_node_free(loop));
    OK(bruit_node_free(voter));
}

/* The result is the number of keys that the other member has. */
static void on_keys(int status, const bruit_keys *keys, void *user) {
    EQ(bruit_keys_len(keys), 2);
    on_done(status, bruit_keys_at(keys, 1)->count, user);
}

static void ignore_message(const bruit_message *message, void *user) {
    (void)message, (void)user;
}

void test_async_cluster_calls(void) {
    static const unsigned char old_key[32] = {1}, new_key[32] = {2};
    bruit_node *nodes[2];
    for (int n = 0; n < 2; n++) {
        bruit_config *config = n ? test_config("peer", "thread") : test_config("loop", "manual");
        OK(bruit_config_add_key(config, old_key, 32));
        OK(bruit_node_new(config, &nodes[n]));
        OK(bruit_config_free(config));
        OK(bruit_node_start(nodes[n]));
    }
    bruit_node *loop = nodes[0], *peer = nodes[1];
    test_join(loop, peer);
    struct call call;
    OK(bruit_node_ping_async(loop, "peer", PATIENCE_MS, TO(&call)));
    CHECK(status_of(loop, &call) == BRUIT_OK && call.result > 0);
    OK(bruit_node_sync_async(loop, NULL, -1, TO(&call)));
    OK(status_of(loop, &call));
    OK(bruit_node_sync_async(loop, "nobody", -1, TO(&call)));
    EQ(status_of(loop, &call), BRUIT_E_NOT_FOUND);

    OK(bruit_node_on_message(peer, "news", ignore_message, NULL, NULL, NULL));
    OK(bruit_node_broadcast_wait_async(loop, "news", "x", 1, 0, -1, TO(&call)));
    CHECK(status_of(loop, &call) == BRUIT_OK && call.result == 0);
    OK(bruit_node_broadcast_wait_async(loop, "unheard", "x", 1, 0, 50, TO(&call)));
    CHECK(status_of(loop, &call) == BRUIT_OK && call.result == 1);

    OK(bruit_keys_install_async(loop, new_key, 32, BRUIT_KEYS_EVERYWHERE, -1, TO(&call)));
    CHECK(status_of(loop, &call) == BRUIT_OK && call.result == 0);
    OK(bruit_keys_list_async(loop, BRUIT_KEYS_EVERYWHERE, -1, on_keys, fresh(&call), on_free));
    CHECK(status_of(loop, &call) == BRUIT_OK && call.result == 2);
    OK(bruit_keys_use_async(loop, new_key, 32, BRUIT_KEYS_EVERYWHERE, -1, TO(&call)));
    OK(status_of(loop, &call));
    OK(bruit_keys_remove_async(loop, old_key, 32, BRUIT_KEYS_EVERYWHERE, -1, TO(&call)));
    OK(status_of(loop, &call));
    OK(bruit_keys_list_async(loop, BRUIT_KEYS_EVERYWHERE, -1, on_keys, fresh(&call), on_free));
    CHECK(status_of(loop, &call) == BRUIT_OK && call.result == 1);
    OK(bruit_node_free(loop));
    OK(bruit_node_free(peer));
}

void test_async_voters(void) {
    bruit_node *voter = member("voter", "thread"), *loop = member("loop", "manual");
    const char *address = test_address(voter);
    struct call call;
    char names[32];
    OK(bruit_node_join_async(loop, &address, 1, -1, TO(&call)));
    OK(status_of(loop, &call));
    EQ(call.result, 1);
    OK(bruit_node_settled_async(loop, -1, TO(&call)));
    OK(status_of(loop, &call));
    OK(bruit_node_set_voters_async(loop, "loop,voter", -1, TO(&call)));
    OK(status_of(loop, &call));
    OK(bruit_node_voters(loop, names, sizeof names, NULL));
    STREQ(names, "loop,voter");
    OK(bruit_node_reset_voters_async(loop, "loop", -1, TO(&call)));
    EQ(status_of(loop, &call), BRUIT_E_STATE);
    OK(bruit_node_free(loop));
    OK(bruit_node_free(voter));
}

static void stop_node(int status, uint64_t result, void *node) {
    (void)result;
    EQ(status, BRUIT_E_NO_QUORUM);
    EQ(bruit_node_stop(node, 0), BRUIT_E_TIMEOUT);
}

/* The voter never starts, so only a timeout, a close or a stop ends a call. */
void test_async_endings(void) {
    for (int round = 0; round < 4; round++) {
        int is_manual = round & 1, stops_in_callback = round & 2;
        bruit_node *node = member("alone", is_manual ? "manual" : "thread"), *manual = is_manual ? node : NULL;
        bruit_data *closed = opened(node, BRUIT_DATA_AGREED), *keys = opened(node, BRUIT_DATA_AGREED);
        bruit_write write = put("size");
        struct call claim, refresh, call, many[90];
        OK(bruit_data_claim_async(closed, "k", T, -1, TO(&claim)));
        OK(bruit_data_wait_async(closed, 0, BRUIT_MAJORITY, -1, TO(&refresh)));
        int threads = test_threads();
        for (int n = 0; n < 90; n += 3) {
            OK(bruit_data_claim_async(keys, "k", T, -1, TO(&many[n])));
            OK(bruit_data_write_async(keys, &write, 1, BRUIT_MAJORITY, -1, TO(&many[n + 1])));
            OK(bruit_data_wait_async(keys, 0, BRUIT_MAJORITY, -1, TO(&many[n + 2])));
        }
        CHECK(test_threads() <= threads);
        OK(bruit_data_wait_async(keys, 0, BRUIT_MAJORITY, 20, TO(&call)));
        EQ(status_of(manual, &call), BRUIT_E_NO_QUORUM);
        OK(bruit_data_close(closed));
        EQ(status_of(manual, &claim), BRUIT_E_CANCELED);
        EQ(status_of(manual, &refresh), BRUIT_E_CANCELED);

        if (stops_in_callback) {
            OK(bruit_data_claim_async(keys, "k", T, 1, stop_node, node, NULL));
            EQ(status_of(manual, &many[0]), BRUIT_E_CANCELED);
        }
        OK(bruit_node_stop(node, -1));
        for (int n = 0; n < 90; n++) {
            CHECK(is_over(&many[n]));
            EQ(many[n].status, BRUIT_E_CANCELED);
        }
        EQ(bruit_data_claim_async(keys, "k", T, -1, TO(&call)), BRUIT_E_STATE);
        OK(bruit_data_close(keys));
        OK(bruit_node_free(node));
        CHECK(!call.done && !call.freed);
    }
}

static void count_call(int status, uint64_t result, void *count) {
    (void)status;
    (void)result;
    ++*(int *)count;
}

void test_async_limit(void) {
    bruit_node *node = test_started("alone", "manual");
    bruit_data *map = opened(node, BRUIT_DATA_MAP);
    int count = 0;
    OK(bruit_node_settled(node, PATIENCE_MS));
    for (int n = 0; n < 16384; n++)
        OK(bruit_node_settled_async(node, -1, count_call, &count, NULL));
    EQ(bruit_node_settled_async(node, -1, count_call, &count, NULL), BRUIT_E_LIMIT);
    EVENTUALLY(bruit_node_dispatch(node, 100) >= 0 && count > 0);
    OK(bruit_node_settled_async(node, -1, count_call, &count, NULL));

    /* Closing and leaving work even at the limit. */
    int calls = 16385;
    while (bruit_node_settled_async(node, -1, count_call, &count, NULL) == BRUIT_OK)
        calls++;
    OK(bruit_data_close_async(map, count_call, &count, NULL));
    OK(bruit_node_leave_async(node, PATIENCE_MS, count_call, &count, NULL));
    EVENTUALLY(bruit_node_dispatch(node, 100) >= 0 && count == calls + 2);
    OK(bruit_node_free(node));
}

/* A try-lock does not wait for voters that are known to be down. */
void test_hopeless_try_lock(void) {
    bruit_node *voter = member("voter", "thread"), *node = member("client", "thread");
    uint64_t fence;
    test_join(node, voter);
    bruit_data *keys = opened(node, BRUIT_DATA_AGREED);
    /* The voter is asked although it has never answered. */
    int status = bruit_data_claim(keys, "k", T, 0, &fence);
    CHECK(status == BRUIT_OK || status == BRUIT_E_BUSY);
    OK(bruit_node_free(voter));
    EVENTUALLY(bruit_data_claim(keys, "k", T, 0, &fence) == BRUIT_E_NO_QUORUM && strstr(bruit_last_error(), "dead or have left"));
    OK(bruit_data_close(keys));
    OK(bruit_node_free(node));
}

static bruit_data *newest;

static void on_open(int status, bruit_data *data, void *user) {
    EQ(data != NULL, status == BRUIT_OK);
    newest = data;
    on_done(status, 0, user);
}

#define OPENS(call) on_open, fresh(call), on_free

void test_async_lifecycle(void) {
    struct call call, closed;
    bruit_node *node = NULL, *holder = test_started("holder", "thread");
    bruit_config *config = test_config("loop", "manual");
    OK(bruit_config_set(config, "bind", test_address(holder)));
    OK(bruit_config_set(config, "quorum", "loop"));
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    EQ(bruit_data_open_async(node, BRUIT_DATA_MAP, "a", NULL, OPENS(&call)), BRUIT_E_STATE);
    OK(bruit_node_start_async(node, TO(&call)));
    EQ(status_of(NULL, &call), BRUIT_E_IO);
    OK(bruit_node_free(holder));
    OK(bruit_node_start_async(node, TO(&call)));
    OK(status_of(NULL, &call));

    /* An open waits for the close before it, so the name is free for another kind. */
    uint32_t kinds[] = {BRUIT_DATA_MAP, BRUIT_DATA_SET, BRUIT_DATA_LOG, BRUIT_DATA_AGREED, BRUIT_DATA_CACHE};
    OK(bruit_data_open(node, BRUIT_DATA_COUNTER, "a", NULL, &newest));
    for (size_t n = 0; n < sizeof kinds / sizeof *kinds; n++) {
        bruit_data *old = newest;
        OK(bruit_data_close_async(old, TO(&closed)));
        OK(bruit_data_open_async(node, kinds[n], "a", NULL, OPENS(&call)));
        OK(status_of(node, &call));
        OK(status_of(node, &closed));
        EQ(bruit_data_close(old), BRUIT_E_HANDLE);
    }
    OK(bruit_data_close_async(newest, TO(&closed)));
    OK(status_of(node, &closed));
    EQ(bruit_data_open_async(node, 99, "a", NULL, OPENS(&call)), BRUIT_E_INVALID);

    /* A purge removes exactly the events of earlier calls. */
    for (int round = 0; round < 10; round++) {
        struct call calls[3];
        bruit_write event = put("topic");
        bruit_log_stats stats = {.size = sizeof stats};
        bruit_data *log = opened(node, BRUIT_DATA_LOG);
        OK(bruit_data_write_once_async(log, &round, sizeof round, &event, 1, 0, -1, TO(&calls[0])));
        OK(bruit_data_purge_async(log, TO(&calls[1])));
        OK(bruit_data_write_async(log, &event, 1, 0, -1, TO(&calls[2])));
        OK(bruit_data_put(log, "topic", T, "2", T));
        CHECK(bruit_data_log_stats(log, &stats) == BRUIT_OK && stats.events == 2);
        for (int n = 0; n < 3; n++)
            OK(status_of(node, &calls[n]));
        OK(bruit_data_close(log));
    }

    store *own = store_new();
    bruit_store table = store_table(own);
    bruit_write write = put("topic");
    OK(bruit_data_open_in_async(node, BRUIT_DATA_LOG, "", NULL, &table, OPENS(&call)));
    EQ(status_of(node, &call), BRUIT_E_INVALID);
    EQ(store_freed_count(own), 1);
    OK(bruit_data_open_in_async(node, BRUIT_DATA_LOG, "own", NULL, &table, OPENS(&call)));
    OK(status_of(node, &call));
    OK(bruit_data_write_async(newest, &write, 1, 0, -1, TO(&call)));
    OK(status_of(node, &call));
    store_fail(own, 1);
    OK(bruit_data_write_async(newest, &write, 1, 0, -1, TO(&call)));
    EQ(status_of(node, &call), BRUIT_E_IO);
    OK(bruit_data_close(newest));

    /* A stop ends the pending calls on its caller's thread. */
    OK(bruit_data_open_async(node, BRUIT_DATA_MAP, "late", NULL, OPENS(&closed)));
    OK(bruit_node_stop_async(node, TO(&call)));
    CHECK(is_over(&closed) && closed.thread == test_thread());
    CHECK(newest == NULL || bruit_data_close(newest) == BRUIT_OK);
    OK(bruit_node_free(node));
    CHECK(is_over(&call) && call.status == BRUIT_OK);
    EVENTUALLY(store_freed_count(own) == 2);
    store_free(own);
}

static size_t size_of(bruit_data *data, uint32_t kind) {
    bruit_log_stats stats = {.size = sizeof stats};
    bruit_entries *entries;
    if (kind == BRUIT_DATA_LOG) {
        OK(bruit_data_log_stats(data, &stats));
        return (size_t)stats.events;
    }
    OK(bruit_data_list(data, "", 0, &entries));
    size_t count = bruit_entries_len(entries);
    bruit_entries_free(entries);
    return count;
}

enum ending { ALONE, AFTER_CLOSE, AFTER_LEAVE, BEFORE_RELEASE, WITHOUT_REPLICA };

/* Writes, stops the node at once, and returns the stop's status. After BRUIT_OK the peer must have every write. */
static int stop_after_writes(uint32_t kind, enum ending mode) {
    struct call stopped, earlier;
    const int writes = 200;
    bruit_node *peer = test_started("peer", "thread"), *node = test_started("loop", "manual");
    test_join(peer, node);
    bruit_data *data = opened(node, kind), *copy = mode == WITHOUT_REPLICA ? NULL : opened(peer, kind);
    OK(bruit_data_put(data, "first", T, "1", T));
    CHECK(copy == NULL || bruit_data_wait(data, 0, 1, PATIENCE_MS) >= 0);
    for (int n = 0; n < writes; n++) {
        char key[16];
        snprintf(key, sizeof key, "%d", n);
        OK(bruit_data_put(data, key, T, "1", T));
    }
    CHECK(mode != AFTER_CLOSE || bruit_data_close_async(data, TO(&earlier)) == BRUIT_OK);
    CHECK(mode != AFTER_LEAVE || bruit_node_leave_async(node, PATIENCE_MS, TO(&earlier)) == BRUIT_OK);
    OK(bruit_node_stop_async(node, TO(&stopped)));
    EQ(bruit_node_dispatch(node, 0), BRUIT_E_STATE);
    CHECK(mode != BEFORE_RELEASE || bruit_node_release(node) == BRUIT_OK);
    int status = status_of(NULL, &stopped);
    CHECK(status != BRUIT_OK || size_of(copy, kind) == (size_t)writes + 1);
    CHECK(mode == AFTER_CLOSE || bruit_data_close(data) == BRUIT_OK);
    CHECK(copy == NULL || bruit_data_close(copy) == BRUIT_OK);
    CHECK(mode == BEFORE_RELEASE || bruit_node_free(node) == BRUIT_OK);
    OK(bruit_node_free(peer));
    return status;
}

/* On a busy machine the confirmation can come too late for the stop. */
void test_async_stop_sends_writes(void) {
    const uint32_t kinds[] = {BRUIT_DATA_MAP, BRUIT_DATA_LOG};
    for (int n = 0; n < 2; n++) {
        EVENTUALLY(stop_after_writes(kinds[n], ALONE) == BRUIT_OK);
        EVENTUALLY(stop_after_writes(kinds[n], AFTER_CLOSE) == BRUIT_OK);
        EVENTUALLY(stop_after_writes(kinds[n], AFTER_LEAVE) == BRUIT_OK);
        int status = stop_after_writes(kinds[n], BEFORE_RELEASE);
        CHECK(status == BRUIT_OK || status == BRUIT_E_TIMEOUT);
        EQ(stop_after_writes(kinds[n], WITHOUT_REPLICA), BRUIT_E_TIMEOUT);
    }
}
