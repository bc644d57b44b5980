/* The partitioned cache, on three nodes. Malformed operations are in errors.c. */
#include "test.h"

#define T BRUIT_TEXT
#define HOUR 3600000
/* With this many keys, every member owns some. */
#define MANY 96

/* The arguments are the key, and further fields as designated initializers. */
#define OP(what, ...) \
    ((bruit_cache_op){.size = sizeof(bruit_cache_op), .kind = BRUIT_CACHE_##what, .key_len = T, .key = __VA_ARGS__})

#define REFUSED(call, code, text) \
    do { \
        EQ(call, code); \
        CHECK(strstr(bruit_last_error(), text) != NULL); \
    } while (0)

static bruit_node *nodes[3];
static bruit_data *caches[3];

static bruit_cache_stats stats_of(const bruit_data *cache) {
    bruit_cache_stats stats = {.size = sizeof stats};
    OK(bruit_cache_get_stats(cache, &stats));
    return stats;
}

static void start(const char *copies, const char *dispatch) {
    const char *names[] = {"a", "b", "c"};
    bruit_config *options;
    OK(bruit_config_new(&options));
    OK(bruit_config_set(options, "cache_bytes", "128KiB"));
    OK(bruit_config_set(options, "cache_copies", copies));
    for (int n = 0; n < 3; n++) {
        nodes[n] = test_started(names[n], dispatch);
        if (n > 0)
            test_join(nodes[n], nodes[0]);
    }
    for (int n = 0; n < 3; n++)
        OK(bruit_data_open(nodes[n], BRUIT_DATA_CACHE, "pages", options, &caches[n]));
    for (int n = 0; n < 3; n++)
        EVENTUALLY(stats_of(caches[n]).members == 3 && stats_of(caches[n]).is_settled);
    OK(bruit_config_free(options));
}

static void finish(void) {
    for (int n = 0; n < 3; n++) {
        OK(bruit_node_free(nodes[n]));
        if (caches[n] != NULL)
            OK(bruit_data_close(caches[n]));
    }
}

/* Runs one operation, each time on the next member. */
static bruit_cache_result run(bruit_cache_op op) {
    static unsigned turn;
    bruit_cache_result result = {.size = sizeof result};
    int succeeded = bruit_cache_run(caches[turn++ % 3], &op, 1, PATIENCE_MS, &result);
    EQ(succeeded, result.ok);
    return result;
}

/* Returns MANY operations in static storage. Each key is its own value. */
static const bruit_cache_op *many(uint32_t kind) {
    static char keys[MANY][16];
    static bruit_cache_op ops[MANY];
    for (int n = 0; n < MANY; n++) {
        snprintf(keys[n], sizeof keys[n], "key/%d", n);
        ops[n] = OP(GET, keys[n], .value = keys[n], .len = kind == BRUIT_CACHE_SET ? T : 0);
        ops[n].kind = kind;
    }
    return ops;
}

void test_cache_operations(void) {
    const bruit_entry *entry = NULL;
    start("1", "thread");
    EQ(bruit_cache_get(caches[0], "k", T, PATIENCE_MS, &entry), 0);
    CHECK(entry == NULL);
    OK(bruit_cache_set(caches[1], "k", T, "a\0b", 3, 0, PATIENCE_MS));
    EQ(bruit_cache_get(caches[0], "k", T, BRUIT_FOREVER, &entry), 1);
    CHECK(stats_of(caches[0]).hits == 1 && stats_of(caches[0]).misses == 1);

    /* Conditions */
    bruit_cache_result result = run(OP(ADD, "k", .value = "other", .len = T));
    CHECK(!result.ok && result.version == entry->version && result.ttl_ms == 0 && result.entry == NULL);
    bruit_cache_op swap = OP(SET, "k", .value = "new", .len = T, .flags = BRUIT_CACHE_IF_VERSION, .version = entry->version);
    result = run(swap);
    CHECK(result.ok && !run(swap).ok);
    CHECK(!run(OP(DELETE, "k", .flags = BRUIT_CACHE_IF_VERSION, .version = entry->version)).ok);
    CHECK(run(OP(DELETE, "k", .flags = BRUIT_CACHE_IF_VERSION, .version = result.version)).ok);
    CHECK(run(OP(ADD, "k", .value = "again", .len = T)).ok);
    EQ(bruit_cache_delete(caches[2], "k", T, PATIENCE_MS), 1);
    EQ(bruit_cache_delete(caches[1], "k", T, PATIENCE_MS), 0);

    /* Counters */
    CHECK(!run(OP(INCR, "n", .number = 1, .flags = BRUIT_CACHE_IF_EXISTS)).ok);
    EQ(run(OP(INCR, "n", .number = 5, .ttl_ms = HOUR)).number, 5);
    EQ(run(OP(INCR, "n", .number = -7, .flags = BRUIT_CACHE_IF_EXISTS)).number, -2);
    result = run(OP(POP, "n"));
    CHECK(result.ok && result.ttl_ms > HOUR / 2 && result.ttl_ms <= HOUR);
    STREQ(result.entry->value, "-2");
    bruit_entry_unref(result.entry);
    CHECK(!run(OP(POP, "n")).ok);

    /* TTLs */
    CHECK(!run(OP(TOUCH, "t")).ok);
    OK(bruit_cache_set(caches[0], "t", T, "", T, HOUR, PATIENCE_MS));
    CHECK(run(OP(ADD, "t")).ttl_ms > 0);
    CHECK(run(OP(TOUCH, "t")).ok && run(OP(ADD, "t")).ttl_ms == 0);
    CHECK(run(OP(TOUCH, "t", .ttl_ms = 10)).ok);
    EVENTUALLY(bruit_cache_get(caches[1], "t", T, PATIENCE_MS, NULL) == 0);
    OK(bruit_cache_set(caches[0], "t", T, "", T, INT64_MAX, PATIENCE_MS));
    EQ(bruit_cache_get(caches[1], "t", T, PATIENCE_MS, NULL), 1);
    finish();

    /* An entry outlives its cache. */
    STREQ(entry->key, "k");
    CHECK(entry->len == 3 && memcmp(entry->value, "a\0b", 4) == 0);
    bruit_entry_unref(entry);
}

void test_cache_batches(void) {
    /* The results of a later version are further apart. */
    struct {
        bruit_cache_result known;
        uint64_t added;
    } results[MANY] = {{.known.size = sizeof results[0]}};
    start("2", "thread");
    EQ(bruit_cache_run(caches[0], many(BRUIT_CACHE_SET), MANY, PATIENCE_MS, NULL), MANY);
    EQ(stats_of(caches[0]).entries + stats_of(caches[1]).entries + stats_of(caches[2]).entries, 2 * MANY);
    EQ(bruit_cache_run(caches[1], many(BRUIT_CACHE_DELETE), 10, PATIENCE_MS, NULL), 10);

    /* Closing loses nothing. */
    OK(bruit_data_close(caches[0]));
    caches[0] = NULL;
    EVENTUALLY(stats_of(caches[2]).members == 2);
    const bruit_cache_op *gets = many(BRUIT_CACHE_GET);
    EQ(bruit_cache_run(caches[2], gets, MANY, PATIENCE_MS, (void *)results), MANY - 10);
    for (int n = 0; n < MANY; n++) {
        EQ(results[n].known.entry != NULL, n >= 10);
        if (n >= 10)
            STREQ(results[n].known.entry->value, gets[n].key);
        bruit_entry_unref(results[n].known.entry);
    }
    OK(bruit_cache_clear(caches[1], PATIENCE_MS));
    EQ(bruit_cache_run(caches[2], gets, MANY, PATIENCE_MS, NULL), 0);

    /* A full cache evicts. */
    static char page[20000];
    const bruit_entry *entry;
    memset(page, 'x', sizeof page - 1);
    for (int n = 0; n < 10; n++)
        OK(bruit_cache_set(caches[1], gets[n].key, T, page, T, 0, PATIENCE_MS));
    bruit_cache_stats stats = stats_of(caches[1]);
    CHECK(stats.evictions > 0 && stats.bytes > sizeof page && stats.bytes <= 128 * 1024);
    EQ(bruit_cache_get(caches[2], gets[9].key, T, PATIENCE_MS, &entry), 1);
    STREQ(entry->value, page);
    bruit_entry_unref(entry);
    finish();
}

static void *acquire_often(void *cache) {
    intptr_t admitted = 0;
    for (int n = 0; n < 20; n++)
        admitted += bruit_cache_run(cache, &OP(ACQUIRE, "all", .number = 1, .limit = 25, .window_ms = HOUR), 1, PATIENCE_MS, NULL);
    return (void *)admitted;
}

void test_cache_limits(void) {
    start("1", "thread");
    bruit_cache_op op = OP(ACQUIRE, "ann", .number = 3, .limit = 5, .window_ms = HOUR);
    bruit_cache_result result = run(op);
    CHECK(result.ok && result.number == 2 && result.retry_after_ms == 0);
    result = run(op);
    CHECK(!result.ok && result.number == 2 && result.retry_after_ms > HOUR / 2 && result.retry_after_ms <= HOUR);
    op.number = 6;
    CHECK(run(op).retry_after_ms == UINT64_MAX);
    op.number = 0, op.flags = BRUIT_CACHE_PEEK;
    CHECK(run(op).ok && run(op).number == 2);

    pthread_t threads[3];
    intptr_t total = 0;
    for (int n = 0; n < 3; n++)
        EQ(pthread_create(&threads[n], NULL, acquire_often, caches[n]), 0);
    for (int n = 0; n < 3; n++) {
        void *admitted;
        EQ(pthread_join(threads[n], &admitted), 0);
        total += (intptr_t)admitted;
    }
    EQ(total, 25);
    finish();
}

struct call {
    int calls, freed, status, count, succeeded;
    const bruit_entry *last;
    char error[256];
};

static void on_done(int status, uint64_t result, void *user) {
    struct call *call = user;
    EQ(result, 0);
    call->calls++;
    call->status = status;
    snprintf(call->error, sizeof call->error, "%s", bruit_last_error());
}

static void on_results(int status, const bruit_cache_result *const *results, void *user) {
    struct call *call = user;
    on_done(status, 0, user);
    EQ(results != NULL, status == BRUIT_OK);
    for (; results != NULL && *results != NULL; results++) {
        call->count++;
        call->succeeded += (int)(*results)->ok;
        if (results[1] == NULL)
            call->last = bruit_entry_ref((*results)->entry);
    }
}

static void on_free(void *user) {
    ((struct call *)user)->freed++;
}

static void on_entry(const bruit_entry *entry, void *user) {
    (void)entry, (void)user;
    FAIL("a cache has no watches");
}

static struct call dispatched(struct call *call) {
    EQ(call->calls, 0);
    EVENTUALLY(bruit_node_dispatch(nodes[0], 64) >= 0 && call->freed > 0);
    CHECK(call->calls == 1 && call->freed == 1);
    return *call;
}

static struct call run_async(const bruit_cache_op *ops, size_t count, int timeout_ms) {
    struct call call = {0};
    OK(bruit_cache_run_async(caches[0], ops, count, timeout_ms, on_results, &call, on_free));
    return dispatched(&call);
}

void test_cache_errors(void) {
    static const char big[100000];
    start("1", "manual");
    bruit_data *cache = caches[0], *other;
    REFUSED(bruit_cache_set(cache, "k", T, big, sizeof big, 0, PATIENCE_MS), BRUIT_E_TOO_BIG, "cache \"pages\"");
    REFUSED(bruit_cache_get(cache, big, 4097, PATIENCE_MS, NULL), BRUIT_E_TOO_BIG, "4097");
    OK(bruit_cache_set(cache, "word", T, "text", T, 0, PATIENCE_MS));
    bruit_cache_op ops[] = {OP(GET, "word"), OP(INCR, "word", .number = 1)};
    bruit_cache_result results[2] = {{.size = sizeof results[0]}};
    REFUSED(bruit_cache_run(cache, ops, 2, PATIENCE_MS, results), BRUIT_E_INVALID, "word");
    CHECK(results[0].entry == NULL);

    /* A second handle has the same settings, and closes only itself. */
    bruit_config *options;
    OK(bruit_config_new(&options));
    OK(bruit_config_set(options, "cache_copies", "2"));
    REFUSED(bruit_data_open(nodes[0], BRUIT_DATA_CACHE, "pages", options, &other), BRUIT_E_STATE, "already open");
    OK(bruit_config_free(options));
    OK(bruit_data_open(nodes[0], BRUIT_DATA_CACHE, "pages", NULL, &other));
    OK(bruit_data_close(other));
    EQ(bruit_cache_get(other, "word", T, PATIENCE_MS, NULL), BRUIT_E_HANDLE);
    EQ(bruit_cache_get(cache, "word", T, PATIENCE_MS, NULL), 1);

    struct call call = {0};
    bruit_write write = {.size = sizeof write};
    bruit_entries *entries;
    uint64_t number;
#define NOT_IN_CACHE(call) REFUSED(call, BRUIT_E_UNSUPPORTED, "cache \"pages\" does not support")
    NOT_IN_CACHE(bruit_data_put(cache, "k", T, "v", T));
    NOT_IN_CACHE(bruit_data_get(cache, "k", T, NULL));
    NOT_IN_CACHE(bruit_data_add(cache, "k", T, 1));
    NOT_IN_CACHE(bruit_data_delete(cache, "k", T));
    NOT_IN_CACHE(bruit_data_touch(cache, "k", T, 1));
    NOT_IN_CACHE(bruit_data_acquire(cache, "k", T, 1, 1, &number, &number));
    NOT_IN_CACHE(bruit_data_write(cache, &write, 1, NULL));
    NOT_IN_CACHE(bruit_data_list(cache, "", T, &entries));
    NOT_IN_CACHE(bruit_data_wait(cache, 0, 1, 1));
    NOT_IN_CACHE(bruit_data_choose_by(cache, BRUIT_CHOOSE_ANY));
    NOT_IN_CACHE(bruit_data_exchange(cache, NULL, 1, NULL));
    NOT_IN_CACHE(bruit_data_on_entry(cache, "", T, 0, on_entry, &call, on_free, NULL));
    NOT_IN_CACHE(bruit_data_write_async(cache, &write, 1, 1, 1, on_done, &call, on_free));
    NOT_IN_CACHE(bruit_data_wait_async(cache, 0, 1, 1, on_done, &call, on_free));
    NOT_IN_CACHE(bruit_data_exchange_async(cache, NULL, 1, on_done, &call, on_free));
    NOT_IN_CACHE(bruit_text_insert(cache, 0, "x", T));
    REFUSED(bruit_data_purge(cache), BRUIT_E_UNSUPPORTED, "BRUIT_DATA_LOG");
    REFUSED(bruit_data_revision(cache, 1, &number), BRUIT_E_UNSUPPORTED, "BRUIT_DATA_AGREED");

    bruit_cache_stats stats = {.size = sizeof stats};
    OK(bruit_data_open(nodes[0], BRUIT_DATA_MAP, "map", NULL, &other));
#define NEEDS_CACHE(call) REFUSED(call, BRUIT_E_UNSUPPORTED, "BRUIT_DATA_CACHE")
    NEEDS_CACHE(bruit_cache_get(other, "k", T, 1, NULL));
    NEEDS_CACHE(bruit_cache_set(other, "k", T, "v", T, 0, 1));
    NEEDS_CACHE(bruit_cache_delete(other, "k", T, 1));
    NEEDS_CACHE(bruit_cache_run(other, ops, 1, 1, NULL));
    NEEDS_CACHE(bruit_cache_run_async(other, ops, 1, 1, on_results, &call, on_free));
    NEEDS_CACHE(bruit_cache_clear(other, 1));
    NEEDS_CACHE(bruit_cache_clear_async(other, 1, on_done, &call, on_free));
    NEEDS_CACHE(bruit_cache_get_stats(other, &stats));
    OK(bruit_data_close(other));
    finish();
    CHECK(call.calls == 0 && call.freed == 0);
}

void test_cache_async(void) {
    start("1", "manual");
    EQ(run_async(many(BRUIT_CACHE_SET) + 1, MANY - 1, PATIENCE_MS).succeeded, MANY - 1);
    struct call call = run_async(many(BRUIT_CACHE_GET), MANY, BRUIT_FOREVER);
    CHECK(call.count == MANY && call.succeeded == MANY - 1);
    STREQ(call.last->value, "key/95");
    bruit_entry_unref(call.last);
    OK(run_async(NULL, 0, PATIENCE_MS).status);
    call = run_async(&OP(INCR, "key/7", .number = 1), 1, PATIENCE_MS);
    CHECK(call.status == BRUIT_E_INVALID && strstr(call.error, "key/7") != NULL);

    struct call clear = {0};
    OK(bruit_cache_clear_async(caches[0], PATIENCE_MS, on_done, &clear, on_free));
    OK(dispatched(&clear).status);
    EQ(bruit_cache_run(caches[1], many(BRUIT_CACHE_GET), MANY, PATIENCE_MS, NULL), 0);
    finish();
}

/* A call ends exactly once, also if an owner is silent. */
void test_cache_endings(void) {
    const bruit_cache_op *gets = many(BRUIT_CACHE_GET);
    struct call stopped = {0}, clear = {0}, late = {0};
    start("1", "manual");
    /* "b" still reaches both, so neither is declared dead. */
    OK(bruit_node_cut(nodes[0], nodes[2], 0));
    REFUSED(bruit_cache_run(caches[0], gets, MANY, 20, NULL), BRUIT_E_TIMEOUT, "cache \"pages\"");
    EQ(run_async(gets, MANY, 20).status, BRUIT_E_TIMEOUT);
    OK(bruit_cache_clear_async(caches[0], 20, on_done, &clear, on_free));
    EQ(dispatched(&clear).status, BRUIT_E_TIMEOUT);

    OK(bruit_cache_run_async(caches[0], gets, MANY, BRUIT_FOREVER, on_results, &stopped, on_free));
    OK(bruit_node_stop(nodes[0], PATIENCE_MS));
    CHECK(stopped.calls == 1 && stopped.freed == 1);
    EQ(stopped.status, BRUIT_E_CANCELED);
    bruit_cache_stats stats = {.size = sizeof stats};
    EQ(bruit_cache_get_stats(caches[0], &stats), BRUIT_E_STATE);
    EQ(bruit_cache_get(caches[0], "k", T, PATIENCE_MS, NULL), BRUIT_E_STATE);
    EQ(bruit_cache_run_async(caches[0], gets, 1, PATIENCE_MS, on_results, &late, on_free), BRUIT_E_STATE);
    OK(bruit_node_heal(NULL, NULL));
    finish();
    CHECK(late.calls == 0 && late.freed == 0);
}
