/* Calls every C function that release 0.1.2 added, and checks the results.
 *
 * The nodes use manual dispatch, so handlers and completions run on the main thread, inside UNTIL. */
#define _POSIX_C_SOURCE 200809L
#include <bruit.h>

#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SOON = 60000, HOUR = 3600000 };

#define TEXT(text) (text), BRUIT_TEXT
#define CHECK(condition) ((condition) ? (void)0 : fail(__LINE__, #condition))
#define OK(call) CHECK((call) == BRUIT_OK)
#define UNTIL(condition) for (int turn = 0; !(condition); dispatch()) CHECK(++turn < SOON / 5)
/* Makes an _async call, and gives the status of its completion. */
#define AWAIT_WITH(callback, function, ...) await(function(__VA_ARGS__, SOON, callback, &done, NULL))
#define AWAIT(...) AWAIT_WITH(on_done, __VA_ARGS__)
/* A busy machine can stall a holder for a whole lease. The function then returns 0, and its caller tries again. */
#define LEASED(call, expected) \
    do { \
        const int code = (call); \
        if (code != (expected) && (code == BRUIT_E_LOST || code == BRUIT_E_NO_QUORUM)) \
            return 0; \
        CHECK(code == (expected)); \
    } while (0)

static bruit_node *nodes[8];
static size_t node_count;

static struct {
    int has_run, status;
    uint64_t result;
} done;

struct inbox {
    const bruit_entry *at[8];
    size_t len;
};

static atomic_int saves, decompressions;
static const char old_key[BRUIT_KEY_LEN] = {1, 2, 3}, new_key[BRUIT_KEY_LEN] = {4, 5, 6};

static void fail(int line, const char *condition)
{
    fprintf(stderr, "added.c:%d: %s (last error: %s)\n", line, condition, bruit_last_error());
    _Exit(1);
}

static void dispatch(void)
{
    poll(NULL, 0, 5);
    for (size_t i = 0; i < node_count; i++)
        bruit_node_dispatch(nodes[i], 0);
}

static int await(int started)
{
    if (started != BRUIT_OK)
        return started;
    UNTIL(done.has_run);
    done.has_run = 0;
    return done.status;
}

static int has_value(const bruit_entry *entry, const char *value)
{
    return entry->len == strlen(value) && memcmp(entry->value, value, entry->len) == 0;
}

/* Like has_value(), and releases the entry. */
static int take_value(const bruit_entry *entry, const char *value)
{
    const int is_equal = has_value(entry, value);
    bruit_entry_unref(entry);
    return is_equal;
}

static void on_done(int status, uint64_t result, void *user)
{
    CHECK(user == &done && !done.has_run);
    done.has_run = 1, done.status = status, done.result = result;
}

static void on_read(int status, const bruit_entry *entry, void *user) { on_done(status, entry ? entry->version : 0, user); }

static void on_keys(int status, const bruit_keys *keys, void *user) { on_done(status, keys != NULL, user); }

static void on_cached(int status, const bruit_cache_result *const *results, void *user)
{
    CHECK(results != NULL && results[1] == NULL);
    on_done(status, (uint64_t)results[0]->number, user);
}

static void on_entry(const bruit_entry *entry, void *user)
{
    struct inbox *inbox = user;
    if (entry->kind == BRUIT_ENTRY_PUT || entry->kind == BRUIT_ENTRY_GONE) {
        CHECK(inbox->len < 8);
        inbox->at[inbox->len++] = bruit_entry_ref(entry);
    }
}

static void on_message(const bruit_message *message, void *bytes) { *(size_t *)bytes += message->len; }

static void on_gossip(const bruit_gossip *gossip, void *ticks) { *(int *)ticks += gossip->kind == BRUIT_GOSSIP_TICK; }

static int job(uint64_t fence, void *seen)
{
    *(uint64_t *)seen = fence;
    return BRUIT_OK;
}

static int load_peers(const bruit_search *search, void *address) { return address ? bruit_search_add(search, address) : BRUIT_OK; }

static int save_peers(const char *const *addresses, size_t count, void *user)
{
    (void)user;
    saves += count > 0 && strncmp(addresses[0], "127.0.0.1:", 10) == 0;
    return BRUIT_OK;
}

/* Run-length encoding: pairs of a count and a byte. */
static size_t compress(const void *input, size_t len, void *output, size_t cap, void *user)
{
    const unsigned char *in = input;
    unsigned char *out = output;
    size_t used = 0;
    (void)user;
    for (size_t i = 0; i < len; i++) {
        if (used > 0 && out[used - 1] == in[i] && out[used - 2] < 255)
            out[used - 2]++;
        else if (used + 2 <= cap)
            out[used++] = 1, out[used++] = in[i];
        else
            return 0;
    }
    return used;
}

static size_t decompress(const void *input, size_t len, void *output, size_t cap, void *user)
{
    const unsigned char *in = input;
    size_t used = 0;
    (void)user;
    for (size_t i = 0; i + 1 < len && used + in[i] <= cap; used += in[i], i += 2)
        memset((char *)output + used, in[i + 1], in[i]);
    decompressions++;
    return used;
}

/* Creates a node from option names and their values. */
#define NODE(...) \
    create((const char *[]){"profile", "local", "bind", "127.0.0.1:0", "cluster", "added-c", "dispatch", "manual", \
                            "suspicion_mult", "100", __VA_ARGS__, NULL})

static bruit_node *create(const char *const *options)
{
    bruit_config *config;
    OK(bruit_config_new(&config));
    OK(bruit_config_add_key(config, old_key, sizeof old_key));
    for (; *options != NULL; options += 2)
        OK(bruit_config_set(config, options[0], options[1]));
    OK(bruit_node_new(config, &nodes[node_count]));
    OK(bruit_config_free(config));
    return nodes[node_count++];
}

static bruit_node *start(bruit_node *node)
{
    OK(bruit_node_start(node));
    OK(AWAIT(bruit_node_settled_async, node));
    return node;
}

static bruit_data *open_data(bruit_node *node, uint32_t kind, const char *name)
{
    bruit_data *data;
    OK(bruit_data_open(node, kind, name, NULL, &data));
    return data;
}

static bruit_write put(const char *key, const char *value)
{
    return (bruit_write){.size = sizeof(bruit_write), .key = key, .key_len = BRUIT_TEXT, .value = value, .len = strlen(value)};
}

static void two_members(void)
{
    static char address[128], zeros[900];
    static size_t bytes;
    static int ticks;
    bruit_node *a = NODE("name", "a", "compressor", "rle", "compress_min", "256", "cipher", "aes-256-gcm");
    bruit_node *b = NODE("name", "b", "compressor", "rle", "compress_min", "256");
    OK(bruit_node_set_compressor(a, compress, decompress, NULL, NULL));
    OK(bruit_node_set_compressor(b, compress, decompress, NULL, NULL));
    OK(bruit_node_set_peer_store(a, load_peers, save_peers, NULL, NULL));
    OK(bruit_node_address(start(a), address, sizeof address, NULL));
    OK(bruit_node_set_peer_store(b, load_peers, save_peers, address, NULL));
    OK(bruit_node_on_message(b, "news", on_message, &bytes, NULL, NULL));
    OK(bruit_node_start(b));
    const char *seed = address;
    UNTIL(AWAIT(bruit_node_join_async, b, &seed, 1) == BRUIT_OK && done.result == 1);
    const int wire = BRUIT_CIPHER_AES_256_GCM | BRUIT_WIRE_COMPRESSED;
    UNTIL(bruit_node_about_wire(a, "b") >= 0 && (bruit_node_about_wire(a, "b") & wire) == wire);
    UNTIL(AWAIT(bruit_node_ping_async, a, "b") == BRUIT_OK);
    UNTIL(AWAIT(bruit_node_sync_async, b, "a") == BRUIT_OK);

    OK(AWAIT(bruit_node_broadcast_wait_async, a, "news", zeros, sizeof zeros, 0));
    CHECK(done.result == 0);
    OK(bruit_node_broadcast_many(a, "news", (const void *[]){"1", "23"}, (size_t[]){1, 2}, 2, 0));
    OK(bruit_node_on_gossip_with(a, BRUIT_TRACE_TICKS, on_gossip, &ticks, NULL, NULL));
    UNTIL(bytes == sizeof zeros + 3 && ticks > 0 && decompressions > 0 && saves > 0);

    bruit_data *ours = open_data(a, BRUIT_DATA_MAP, "shared"), *theirs = open_data(b, BRUIT_DATA_MAP, "shared");
    const bruit_write change = put("k", "v");
    OK(AWAIT(bruit_data_write_async, ours, &change, 1, 1));
    const uint64_t ticket = done.result;
    OK(AWAIT(bruit_data_wait_async, ours, ticket, 1));
    UNTIL(AWAIT(bruit_data_exchange_async, theirs, "a") == BRUIT_OK);
    /* The node has no data_dir. */
    CHECK(bruit_data_wait_durable(ours, ticket, 0, SOON) == BRUIT_E_STATE);
    CHECK(AWAIT(bruit_data_wait_durable_async, ours, ticket, 0) == BRUIT_E_STATE);

    char refusal[256];
    OK(bruit_node_refusal(b, refusal, sizeof refusal, NULL));
    CHECK(refusal[0] == '\0');
    OK(bruit_node_shuffle(a));
    CHECK(bruit_node_suspect(a, "nobody") == BRUIT_E_NOT_FOUND);
    OK(bruit_tag_check("role*=d"));
}

static void collections(bruit_node *node)
{
    bruit_data *map = open_data(node, BRUIT_DATA_MAP, "map");
    bruit_write writes[] = {put("a", "1"), put("b", "2"), put("c", "3")};
    writes[2].flags = BRUIT_WRITE_EPHEMERAL;
    OK(bruit_data_write(map, writes, 3, NULL));
    bruit_entries *page;
    OK(bruit_data_scan(map, TEXT(""), TEXT("a"), 1, &page));
    CHECK(bruit_entries_len(page) == 1 && has_value(bruit_entries_at(page, 0), "2"));
    bruit_entries_free(page);
    OK(bruit_data_range(map, TEXT("a"), TEXT("c"), 10, &page));
    CHECK(bruit_entries_len(page) == 2);
    bruit_entries_free(page);
    uint64_t ms, remaining;
    OK(bruit_data_touch(map, TEXT("a"), HOUR));
    OK(bruit_data_ttl(map, TEXT("a"), &ms));
    CHECK(ms > HOUR / 2 && ms < 2 * HOUR);

    const bruit_entry *entry;
    bruit_data *value = open_data(node, BRUIT_DATA_REGISTER, "register"), *flag = open_data(node, BRUIT_DATA_FLAG, "flag");
    OK(bruit_register_put(value, TEXT("v")));
    CHECK(bruit_register_get(value, &entry) == 1 && take_value(entry, "v"));
    CHECK(bruit_flag_get(flag) == 0 && bruit_flag_set(flag, 1) == BRUIT_OK && bruit_flag_get(flag) == 1);

    bruit_data *text = open_data(node, BRUIT_DATA_TEXT, "text");
    bruit_anchor cursor;
    OK(bruit_text_insert(text, 0, TEXT("ac")));
    OK(bruit_text_anchor(text, 1, &cursor));
    OK(bruit_text_insert_at(text, &cursor, TEXT("bx")));
    OK(bruit_text_delete_at(text, &cursor, 1));
    CHECK(bruit_text_read(text, 0, 3, &entry) >= 0 && take_value(entry, "abc"));

    bruit_config *hourly;
    bruit_data *rate;
    OK(bruit_config_new(&hourly));
    OK(bruit_config_set(hourly, "window", "1h"));
    OK(bruit_data_open(node, BRUIT_DATA_COUNTER, "rate", hourly, &rate));
    OK(bruit_config_free(hourly));
    CHECK(bruit_data_acquire(rate, TEXT("k"), 2, 3, &remaining, &ms) == 1 && remaining == 1 && ms == 0);
    CHECK(bruit_data_acquire(rate, TEXT("k"), 3, 3, &remaining, &ms) == 0 && ms > 0);
}

static void work_queue(bruit_node *node)
{
    static struct inbox jobs, dead;
    bruit_data *log = open_data(node, BRUIT_DATA_LOG, "orders");
    const bruit_write events[] = {put("paid", "1"), put("paid", "2")};
    CHECK(bruit_data_write_once(log, TEXT("17"), events, 2, NULL) == 1);
    CHECK(bruit_data_write_once(log, TEXT("17"), events, 2, NULL) == 0);
    bruit_log_stats stats = {.size = sizeof stats};
    CHECK(bruit_data_log_stats(log, &stats) == BRUIT_OK && stats.events == 2 && stats.writers == 1);

    const bruit_consumer options = {.size = sizeof options, .flags = BRUIT_CONSUME_ORDERED, .topic = "paid", .dead_letter = "dead",
                                    .ack_timeout_ms = HOUR, .max_attempts = 100, .max_unacked = 10, .concurrency = 1};
    OK(bruit_data_consume(log, "billing", &options, on_entry, &jobs, NULL, NULL));
    UNTIL(jobs.len == 1);
    OK(bruit_data_settle(log, jobs.at[0], BRUIT_JOB_EXTEND, HOUR));
    OK(bruit_data_settle(log, jobs.at[0], BRUIT_JOB_RETRY, 0));
    UNTIL(jobs.len == 2);
    CHECK(has_value(jobs.at[1], "1") && jobs.at[1]->number == 2);
    OK(bruit_data_settle(log, jobs.at[1], BRUIT_JOB_ACK, 0));
    UNTIL(jobs.len == 3);
    OK(bruit_data_settle(log, jobs.at[2], BRUIT_JOB_REJECT, 0));
    const bruit_selection selection = {.size = sizeof selection, .topic = "dead", .member = "alone", .since_ms = 1};
    OK(bruit_data_select(log, &selection, on_entry, &dead, NULL, NULL));
    UNTIL(dead.len == 1);
    CHECK(has_value(dead.at[0], "2"));

    bruit_entries *readers;
    OK(bruit_data_readers(log, &readers));
    CHECK(bruit_entries_len(readers) == 1 && (bruit_entries_at(readers, 0)->flags & BRUIT_IS_GROUP));
    bruit_entries_free(readers);
    const bruit_entry *first = jobs.at[0], *entry;
    CHECK(bruit_data_get_event(log, first->writer, first->version, &entry) == 1 && take_value(entry, "1"));
    OK(bruit_data_purge(log));
    UNTIL(bruit_data_get_event(log, first->writer, first->version, NULL) == 0);
}

static void cache(bruit_node *node)
{
    bruit_data *pages = open_data(node, BRUIT_DATA_CACHE, "pages");
    const bruit_entry *entry;
    OK(bruit_cache_set(pages, TEXT("k"), TEXT("v"), HOUR, SOON));
    CHECK(bruit_cache_get(pages, TEXT("k"), SOON, &entry) == 1 && take_value(entry, "v"));
    bruit_cache_stats stats = {.size = sizeof stats};
    CHECK(bruit_cache_get_stats(pages, &stats) == BRUIT_OK && stats.entries == 1 && stats.hits == 1);
    const bruit_cache_op ops[] = {
        {.size = sizeof *ops, .kind = BRUIT_CACHE_INCR, .key = "n", .key_len = 1, .number = 4},
        {.size = sizeof *ops, .kind = BRUIT_CACHE_ADD, .key = "k", .key_len = 1, .value = "w", .len = 1},
        {.size = sizeof *ops, .kind = BRUIT_CACHE_ACQUIRE, .key = "r", .key_len = 1, .number = 1, .limit = 3, .window_ms = HOUR},
    };
    bruit_cache_result results[3] = {{.size = sizeof *results}};
    CHECK(bruit_cache_run(pages, ops, 3, SOON, results) == 2);
    CHECK(results[0].number == 4 && !results[1].ok && results[2].number == 2);
    CHECK(AWAIT_WITH(on_cached, bruit_cache_run_async, pages, ops, 1) == BRUIT_OK && done.result == 8);
    CHECK(bruit_cache_delete(pages, TEXT("k"), SOON) == 1);
    OK(bruit_cache_clear(pages, SOON));
    CHECK(bruit_cache_get(pages, TEXT("n"), SOON, NULL) == 0);
    OK(AWAIT(bruit_cache_clear_async, pages));
}

static void key_rotation(bruit_node *node)
{
    OK(AWAIT(bruit_keys_install_async, node, new_key, sizeof new_key, 0));
    OK(AWAIT(bruit_keys_use_async, node, new_key, sizeof new_key, 0));
    OK(AWAIT(bruit_keys_remove_async, node, old_key, sizeof old_key, 0));
    CHECK(AWAIT_WITH(on_keys, bruit_keys_list_async, node, 0) == BRUIT_OK && done.result == 1);
}

static void certificates(void)
{
    char directory[1024], files[3][1100], keys[3][256], text[2048];
    enum { AUTHORITY, MEMBER, STOLEN };
    snprintf(directory, sizeof directory, "%s/bruit-XXXXXX", getenv("TMPDIR") ? getenv("TMPDIR") : "/tmp");
    CHECK(mkdtemp(directory) != NULL);
    for (int i = 0; i < 3; i++) {
        snprintf(files[i], sizeof files[i], "%s/%d", directory, i);
        OK(bruit_identity(files[i], keys[i], sizeof keys[i], NULL));
    }
    OK(bruit_certificate_issue(files[AUTHORITY], keys[MEMBER], "added-c", "certified", "admin", HOUR, text, sizeof text, NULL));
    OK(bruit_certificate_install(files[MEMBER], text));
    bruit_node *node = start(NODE("name", "certified", "identity", files[MEMBER], "identity_authority", keys[AUTHORITY]));
    OK(bruit_revocation_issue(files[AUTHORITY], keys[STOLEN], "added-c", text, sizeof text, NULL));
    OK(bruit_node_revoke(node, text));
    OK(bruit_node_free(nodes[--node_count]));
    CHECK(setenv("SCRATCH", directory, 1) == 0 && system("rm -r -- \"$SCRATCH\"") == 0);
}

static void transactions(bruit_node *node)
{
    static struct inbox changes;
    OK(AWAIT(bruit_node_reset_voters_async, node, "founder"));
    OK(AWAIT(bruit_node_set_voters_async, node, "founder"));
    bruit_data *keys = open_data(node, BRUIT_DATA_AGREED, "config");
    const bruit_condition absent = {.size = sizeof absent, .kind = BRUIT_WHEN_ABSENT, .key = "a", .key_len = 1};
    bruit_write writes[] = {put("a", "1"), put("b", "2")};
    writes[1].ttl_ms = HOUR;
    uint64_t before, after;
    OK(bruit_data_revision(keys, SOON, &before));
    OK(bruit_data_transact(keys, &absent, 1, writes, 2, SOON, &after));
    CHECK(AWAIT(bruit_data_transact_async, keys, &absent, 1, writes, 2) == BRUIT_E_CHANGED);
    CHECK(AWAIT(bruit_data_revision_async, keys) == BRUIT_OK && done.result >= after && after > before);
    const bruit_entry *entry;
    CHECK(bruit_data_get_consistent(keys, TEXT("a"), SOON, &entry) == 1 && take_value(entry, "1"));
    CHECK(AWAIT_WITH(on_read, bruit_data_get_consistent_async, keys, TEXT("b")) == BRUIT_OK && done.result == after);
    OK(bruit_data_watch_since(keys, TEXT(""), before, on_entry, &changes, NULL, NULL));
    UNTIL(changes.len == 2);
    CHECK(!(changes.at[0]->flags & BRUIT_IS_LAST) && (changes.at[1]->flags & BRUIT_IS_LAST) && changes.at[1]->version == after);
}

static int locks(bruit_node *node, int attempt)
{
    char name[32];
    snprintf(name, sizeof name, "locks-%d", attempt);
    bruit_data *keys = open_data(node, BRUIT_DATA_AGREED, name);
    OK(bruit_data_set_lock_delay(keys, 10));
    LEASED(AWAIT(bruit_data_claim_async, keys, TEXT("l")), BRUIT_OK);
    const bruit_condition held = {.size = sizeof held, .kind = BRUIT_WHEN_HELD, .key = "l", .key_len = 1, .version = done.result};
    const bruit_write change = put("k", "v");
    LEASED(bruit_data_transact(keys, &held, 1, &change, 1, SOON, NULL), BRUIT_OK);
    /* The status can differ if the lease ends during this call. */
    if (AWAIT(bruit_data_hand_over_async, keys, TEXT("l"), held.version, "nobody") != BRUIT_E_NOT_FOUND)
        return 0;
    LEASED(AWAIT(bruit_data_release_async, keys, TEXT("l"), held.version), BRUIT_OK);
    LEASED(bruit_data_transact(keys, &held, 1, &change, 1, SOON, NULL), BRUIT_E_LOST);
    LEASED(AWAIT(bruit_data_claim_with_async, keys, TEXT("pool"), 2, 1), BRUIT_OK);
    LEASED(bruit_data_release(keys, TEXT("pool"), done.result, SOON), BRUIT_OK);
    uint64_t fence = 0;
    LEASED(bruit_data_run_once(keys, TEXT("once"), SOON, job, &fence), 1);
    LEASED(bruit_data_run_once(keys, TEXT("once"), SOON, job, &fence), 0);
    CHECK(fence != 0);
    return 1;
}

int main(void)
{
    /* It grants no lock for one lease, which passes during the other checks. */
    bruit_node *voter = start(NODE("name", "voter", "quorum", "voter", "quorum_lease", "2s"));
    bruit_node *alone = start(NODE("name", "alone"));
    two_members();
    collections(alone);
    work_queue(alone);
    cache(alone);
    key_rotation(alone);
    certificates();
    transactions(start(NODE("name", "founder", "quorum_lease", "1m")));
    for (int attempt = 0; !locks(voter, attempt); attempt++)
        CHECK(attempt < 10);
    while (node_count > 0)
        OK(bruit_node_free(nodes[--node_count]));
    return 0;
}
