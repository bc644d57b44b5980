/* An error names the wrong argument, its value, and what was expected. Tests with NULL are in null.c. */
#include "test.h"

/* The call fails with this code. Its text has these words, and says what was expected. */
#define SAYS(call, code, words) \
    do { \
        EQ(call, code); \
        if (strstr(bruit_last_error(), words) == NULL || strstr(bruit_last_error(), "expected") == NULL) \
            FAIL("%s says nothing of %s, or of what is expected", #call, words); \
    } while (0)

static void ignore(const bruit_event *event, void *user) {
    (void)event;
    (void)user;
}

static void ignore_reply(int status, const bruit_message *reply, const char *text, void *user) {
    (void)status;
    (void)reply;
    (void)text;
    (void)user;
}

static void ignore_answer(const bruit_answer *answer, void *user) {
    (void)answer;
    (void)user;
}

static void wrong_cache_arguments(bruit_node *node) {
    const struct {
        bruit_cache_op op;
        const char *words;
    } rows[] = {
        {{.kind = 0}, "ops[1]: kind is 0"},
        {{.kind = BRUIT_CACHE_GET, .flags = 64}, "unknown bits 0x40"},
        {{.kind = BRUIT_CACHE_GET, .key_len = 1}, "key is NULL"},
        {{.kind = BRUIT_CACHE_GET, .value = "v", .len = 1}, "len is set"},
        {{.kind = BRUIT_CACHE_GET, .ttl_ms = 1}, "ttl_ms is set"},
        {{.kind = BRUIT_CACHE_POP, .flags = BRUIT_CACHE_IF_VERSION}, "BRUIT_CACHE_IF_VERSION is set"},
        {{.kind = BRUIT_CACHE_POP, .flags = BRUIT_CACHE_PEEK}, "BRUIT_CACHE_PEEK is set"},
        {{.kind = BRUIT_CACHE_SET, .flags = BRUIT_CACHE_IF_EXISTS}, "BRUIT_CACHE_IF_EXISTS is set"},
        {{.kind = BRUIT_CACHE_SET, .len = 1}, "value is NULL"},
        {{.kind = BRUIT_CACHE_SET, .version = 7}, "version is 7"},
        {{.kind = BRUIT_CACHE_SET, .ttl_ms = UINT64_MAX}, "ttl_ms is -1"},
        {{.kind = BRUIT_CACHE_ADD, .number = 1}, "number is set"},
        {{.kind = BRUIT_CACHE_INCR, .limit = 1}, "limit is set"},
        {{.kind = BRUIT_CACHE_INCR, .window_ms = 1}, "window_ms is set"},
        {{.kind = BRUIT_CACHE_ACQUIRE, .number = 1}, "window_ms is 0"},
        {{.kind = BRUIT_CACHE_ACQUIRE, .window_ms = 1}, "number is 0"},
        {{.kind = BRUIT_CACHE_ACQUIRE, .window_ms = 1, .number = -1}, "number is -1"},
        {{.kind = BRUIT_CACHE_ACQUIRE, .window_ms = 1, .number = 1, .flags = BRUIT_CACHE_PEEK}, "number is 1"},
    };
    bruit_cache_op ops[2] = {{.size = sizeof ops[0], .kind = BRUIT_CACHE_SET, .key = "k", .key_len = 1}};
    bruit_cache_result result = {0};
    bruit_cache_stats stats = {0};
    bruit_data *cache;
    OK(bruit_data_open(node, BRUIT_DATA_CACHE, "pages", NULL, &cache));
    SAYS(bruit_cache_run(cache, ops, 2, PATIENCE_MS, NULL), BRUIT_E_INVALID, "bruit_cache_op.size is 0");
    SAYS(bruit_cache_run(cache, ops, 1, PATIENCE_MS, &result), BRUIT_E_INVALID, "bruit_cache_result.size is 0");
    SAYS(bruit_cache_get_stats(cache, &stats), BRUIT_E_INVALID, "bruit_cache_stats.size is 0");
    SAYS(bruit_cache_set(cache, "k", 1, "v", 1, 0, 0), BRUIT_E_INVALID, "timeout_ms is 0");
    SAYS(bruit_cache_clear(cache, -5), BRUIT_E_INVALID, "timeout_ms is -5");
    for (size_t n = 0; n < sizeof rows / sizeof *rows; n++) {
        ops[1] = rows[n].op;
        ops[1].size = sizeof ops[1];
        SAYS(bruit_cache_run(cache, ops, 2, PATIENCE_MS, NULL), BRUIT_E_INVALID, rows[n].words);
    }
    EQ(bruit_cache_get(cache, "k", 1, PATIENCE_MS, NULL), 0); /* the valid operation never ran */
    OK(bruit_data_close(cache));
}

void test_wrong_arguments(void) {
    bruit_config *config = test_config("wrong", "thread");
    bruit_node *node = test_started("wrong", "thread");
    bruit_stream *stream = NULL;
    bruit_members *members = NULL;
    const char *address = "127.0.0.1:1", *bad = "host:port", *texts[] = {"127.0.0.1:1", "\xff"};
    uint64_t number;
    char buf[8];
    size_t len;

    wrong_cache_arguments(node);

    /* Configuration */
    SAYS(bruit_config_add_seed(config, "node1:port"), BRUIT_E_ADDRESS, "node1:port");
    SAYS(bruit_config_add_key(config, buf, sizeof buf), BRUIT_E_INVALID, "key of 8 bytes");
    SAYS(bruit_config_set_meta(config, "a=b", "c", 1), BRUIT_E_INVALID, "a=b");
    SAYS(bruit_config_set(config, "name", "\xff"), BRUIT_E_INVALID, "value is not UTF-8");
    SAYS(bruit_config_set(config, "probe_interval", "2"), BRUIT_E_INVALID, "probe_interval = \"2\"");
    SAYS(bruit_config_on_log(config, 9, NULL, NULL, NULL), BRUIT_E_INVALID, "max_level is 9");
    SAYS(bruit_config_adopt_sockets(config, -7, -1), BRUIT_E_INVALID, "udp_fd is -7");
    SAYS(bruit_config_adopt_sockets(config, -1, 999999), BRUIT_E_INVALID, "tcp_fd is 999999");
    SAYS(bruit_config_get(config, "probe_interval", buf, 2, NULL), BRUIT_E_BUFFER, "buf has 2 bytes");

    /* Misspelt options, and settings that are no options. */
    const struct {
        const char *written, *meant;
    } names[] = {{"probe_intervall", "probe_interval"}, {"seeds", "seeds are added"}, {"seed", "seeds are added"},
                 {"key", "keys are added"}, {"meta.role", "metadata"}, {"port", "bind"}, {"peers", "seeds are added"}};
    for (size_t n = 0; n < sizeof names / sizeof *names; n++) {
        EQ(bruit_config_set(config, names[n].written, "1"), BRUIT_E_NOT_FOUND);
        if (strstr(bruit_last_error(), names[n].meant) == NULL)
            FAIL("no word of \"%s\" for %s", names[n].meant, names[n].written);
    }

    /* Handles */
    SAYS(bruit_node_start((bruit_node *)config), BRUIT_E_HANDLE, "node is no handle");
    SAYS(bruit_config_free((bruit_config *)node), BRUIT_E_HANDLE, "bruit_config_new()");

    /* Numbers, flags and sizes */
    SAYS(bruit_node_join(node, &address, 1, -5), BRUIT_E_INVALID, "timeout_ms is -5");
    SAYS(bruit_node_join(node, &bad, 1, 0), BRUIT_E_ADDRESS, "host:port");
    SAYS(bruit_node_join(node, texts, 2, 0), BRUIT_E_INVALID, "addresses[1] is not UTF-8");
    SAYS(bruit_node_on_event(node, 0, ignore, NULL, NULL, NULL), BRUIT_E_INVALID, "mask is 0");
    SAYS(bruit_node_on_event(node, 1u << 31, ignore, NULL, NULL, NULL), BRUIT_E_INVALID, "mask has unknown bits 0x80000000");
    SAYS(bruit_node_broadcast(node, "t", "", 0, BRUIT_RELIABLE), BRUIT_E_INVALID, "BRUIT_ORDERED");
    SAYS(bruit_node_send(node, "wrong", "t", "", 0, 64), BRUIT_E_INVALID, "flags has unknown bits 0x40");
    SAYS(bruit_node_open_stream(node, "wrong", "t", 1, &stream), BRUIT_E_INVALID, "BRUIT_COMPRESS");
    SAYS(bruit_node_stat(node, "no_such_counter", &number), BRUIT_E_NOT_FOUND, "no_such_counter");

    bruit_kv change = {4, "role", "db", 2};
    SAYS(bruit_node_set_meta(node, &change, 1), BRUIT_E_INVALID, "bruit_kv.size is 4");
    bruit_out out;
    memset(&out, 0, sizeof out);
    SAYS(bruit_node_request_start(node, &out, ignore_reply, NULL, NULL, NULL), BRUIT_E_INVALID, "bruit_out.size is 0");
    out.size = sizeof out;
    SAYS(bruit_node_request_start(node, &out, ignore_reply, NULL, NULL, NULL), BRUIT_E_INVALID, "member, tag or members");
    out.member = "wrong";
    SAYS(bruit_node_request_start(node, &out, ignore_reply, NULL, NULL, NULL), BRUIT_E_INVALID, "timeout_ms is 0");
    bruit_query query;
    memset(&query, 0, sizeof query);
    SAYS(bruit_node_query_start(node, &query, ignore_answer, NULL, NULL, NULL), BRUIT_E_INVALID, "bruit_query.size is 0");
    query.size = sizeof query;
    query.timeout_ms = -1;
    SAYS(bruit_node_query_start(node, &query, ignore_answer, NULL, NULL, NULL), BRUIT_E_INVALID, "timeout_ms is -1");

    /* Elements of arrays */
    OK(bruit_node_members(node, &members));
    CHECK(bruit_members_at(members, 7) == NULL);
    CHECK(strstr(bruit_last_error(), "index is 7: expected one below 1") != NULL);
    SAYS(bruit_member_meta_at(bruit_members_local(members), 3, NULL, NULL, &len), BRUIT_E_NOT_FOUND, "index is 3");
    bruit_members_free(members);

    OK(bruit_node_open_stream(node, "wrong", "t", 0, &stream));
    SAYS(bruit_stream_fd(stream, 7), BRUIT_E_INVALID, "which is 7");
    SAYS(bruit_stream_fail(stream, 5, NULL), BRUIT_E_INVALID, "code is 5");
    OK(bruit_stream_close(stream));
    OK(bruit_node_free(node));
    OK(bruit_config_free(config));
}
