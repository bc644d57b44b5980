/* Conditions, guarded writes, lifetimes, lock delays and watches from a revision. */
#include "test.h"

#define T BRUIT_TEXT

/* A voter and a client, each with a handle on the same keys. */
struct pair {
    bruit_node *voter, *client;
    bruit_data *theirs, *ours;
};

/* Keeps the warnings of edition 2 off standard error. */
static void discard(int level, const char *target, const char *text, void *user) {
    (void)level, (void)target, (void)text, (void)user;
}

static bruit_node *member(const char *name, const char *edition, bruit_data **keys) {
    bruit_node *node = NULL;
    bruit_config *config = test_config(name, "manual");
    OK(bruit_config_set(config, "edition", edition));
    OK(bruit_config_on_log(config, BRUIT_LEVEL_ERROR, discard, NULL, NULL));
    OK(bruit_config_set(config, "quorum", "voter"));
    OK(bruit_config_set(config, "quorum_lease", test_few ? "10s" : "2s"));
    OK(bruit_config_set(config, "quorum_history", "64KiB"));
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    OK(bruit_node_start(node));
    OK(bruit_data_open(node, BRUIT_DATA_AGREED, "state", NULL, keys));
    return node;
}

static struct pair begin_edition(const char *edition) {
    struct pair p;
    p.voter = member("voter", "1", &p.theirs);
    p.client = member("client", edition, &p.ours);
    test_join(p.client, p.voter);
    return p;
}

static struct pair begin(void) {
    return begin_edition("1");
}

static void end(struct pair p) {
    OK(bruit_data_close(p.ours));
    OK(bruit_data_close(p.theirs));
    OK(bruit_node_free(p.client));
    OK(bruit_node_free(p.voter));
}

static bruit_write put(const char *key, const char *value) {
    return (bruit_write){.size = sizeof(bruit_write), .key = key, .key_len = T, .value = value, .len = T};
}

static uint64_t commit(bruit_data *keys, bruit_write write) {
    uint64_t revision = 0;
    OK(bruit_data_transact(keys, NULL, 0, &write, 1, PATIENCE_MS, &revision));
    return revision;
}

/* Returns the status of a write under a condition on `key`. */
#define WRITE_IF(keys, name, ...) \
    write_if(keys, (bruit_condition){.size = sizeof(bruit_condition), .key = name, .key_len = T, __VA_ARGS__})

static int write_if(bruit_data *keys, bruit_condition condition) {
    bruit_write write = put("witness", "");
    return bruit_data_transact(keys, &condition, 1, &write, 1, PATIENCE_MS, NULL);
}

static int exists(bruit_data *keys, const char *key) {
    return bruit_data_get_consistent(keys, key, T, PATIENCE_MS, NULL);
}

void test_conditions(void) {
    /* For each comparison, whether it holds against a lower, an equal and a higher operand. */
    static const char *const holds[] = {"010", "101", "001", "011", "100", "110"};
    struct pair p = begin();
    uint64_t version = commit(p.theirs, put("k", "b"));
    EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_ABSENT), BRUIT_E_CHANGED);
    EQ(WRITE_IF(p.ours, "missing", .kind = BRUIT_WHEN_VALUE), BRUIT_E_CHANGED);
    EQ(WRITE_IF(p.ours, "k", .kind = 0), BRUIT_E_INVALID);
    EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_VERSION, .compare = 6), BRUIT_E_INVALID);
    EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_VALUE, .version = version), BRUIT_E_INVALID);
    EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_VERSION, .data = p.theirs), BRUIT_E_INVALID);
    CHECK(strstr(bruit_last_error(), "conditions[0]: data") != NULL);
    EQ(exists(p.theirs, "witness"), 0);
    OK(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_ABSENT, .compare = BRUIT_NOT_EQUAL));
    EQ(exists(p.theirs, "witness"), 1);
    for (uint32_t how = BRUIT_EQUAL; how <= BRUIT_GREATER_OR_EQUAL; how++) {
        for (unsigned n = 0; n < 3; n++) {
            int status = holds[how][n] == '1' ? BRUIT_OK : BRUIT_E_CHANGED;
            EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_VERSION, .compare = how, .version = version - 1 + n), status);
            EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_VALUE, .compare = how, .value = &"abc"[n], .len = 1), status);
        }
    }
    end(p);
}

void test_guarded_writes(void) {
    struct pair p = begin();
    bruit_data *jobs = NULL;
    const bruit_entry *lock = NULL;
    uint64_t first, second;
    OK(bruit_data_open(p.client, BRUIT_DATA_AGREED, "jobs", NULL, &jobs));
    OK(bruit_data_claim(jobs, "k", T, PATIENCE_MS, &first));
    EQ(bruit_data_get_consistent(jobs, "k", T, PATIENCE_MS, &lock), 1);
    CHECK(lock->flags == (BRUIT_IS_HELD | BRUIT_IS_OWN) && (uint64_t)lock->number == first);
    STREQ(lock->member, "client");
    bruit_entry_unref(lock);
    OK(WRITE_IF(jobs, "k", .kind = BRUIT_WHEN_HELD, .version = first));
    EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_HELD, .version = first), BRUIT_E_LOST);

    OK(bruit_data_release(jobs, "k", T, first, PATIENCE_MS));
    OK(bruit_data_claim(jobs, "k", T, PATIENCE_MS, &second));
    EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_HELD, .version = first, .data = jobs), BRUIT_E_LOST);
    EQ(exists(p.theirs, "witness"), 0);
    OK(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_HELD, .version = second, .data = jobs));
    OK(bruit_data_close(jobs));
    EQ(WRITE_IF(p.ours, "k", .kind = BRUIT_WHEN_HELD, .version = second, .data = jobs), BRUIT_E_HANDLE);
    end(p);
}

void test_lifetimes(void) {
    struct pair p = begin();
    bruit_write brief = put("brief", ""), address = put("address", "here");
    uint64_t fence;
    brief.ttl_ms = 50, address.flags = BRUIT_WRITE_EPHEMERAL;
    commit(p.ours, brief);
    commit(p.ours, address);
    brief.flags = BRUIT_WRITE_EPHEMERAL;
    EQ(bruit_data_transact(p.ours, NULL, 0, &brief, 1, PATIENCE_MS, NULL), BRUIT_E_INVALID);
    OK(bruit_data_claim(p.ours, "plain", T, PATIENCE_MS, &fence));
    OK(bruit_data_set_lock_delay(p.ours, 60000));
    OK(bruit_data_claim(p.ours, "delayed", T, PATIENCE_MS, &fence));
    EVENTUALLY(exists(p.theirs, "brief") == 0);
    EQ(exists(p.theirs, "address"), 1);

    OK(bruit_node_cut(p.client, p.voter, 0));
    OK(bruit_data_claim(p.theirs, "plain", T, PATIENCE_MS, &fence));
    EQ(exists(p.theirs, "address"), 0);
    EQ(bruit_data_claim(p.theirs, "delayed", T, 0, &fence), BRUIT_E_BUSY);
    end(p);
}

/* The reported changes as text: "+a,-b;" for a transaction, and "?" for a gap. */
struct changes {
    char text[256];
    uint64_t position;
};

static void on_change(const bruit_entry *entry, void *user) {
    struct changes *seen = user;
    int is_gap = entry->kind == BRUIT_ENTRY_GAP, is_last = (entry->flags & BRUIT_IS_LAST) != 0;
    CHECK(entry->version > seen->position && strlen(seen->text) < 200);
    EQ(entry->position, is_gap || is_last ? entry->version : seen->position);
    seen->position = entry->position;
    strcat(seen->text, is_gap ? "?" : entry->kind == BRUIT_ENTRY_PUT ? "+" : "-");
    strcat(seen->text, entry->key);
    strcat(seen->text, is_gap ? "" : is_last ? ";" : ",");
}

static void dispatch_up_to(bruit_node *node, const struct changes *seen, uint64_t revision) {
    while (seen->position < revision) {
        EQ(bruit_node_wait(node, PATIENCE_MS), 1);
        CHECK(bruit_node_dispatch(node, 0) >= 0);
    }
}

void test_revision_watches(void) {
    static const char filler[10000] = {0};
    struct pair p = begin();
    uint64_t start, subscription;
    commit(p.theirs, put("k0", ""));
    OK(bruit_data_revision(p.ours, PATIENCE_MS, &start));
    struct changes seen = {"", start}, late = {"", start};
    bruit_write batch[] = {put("k0", ""), put("other", ""), put("k1", "")};
    batch[0].flags = BRUIT_WRITE_DELETE;
    OK(bruit_data_transact(p.theirs, NULL, 0, batch, 3, PATIENCE_MS, NULL));
    OK(bruit_data_watch_since(p.ours, "k", T, start, on_change, &seen, NULL, &subscription));
    for (int n = 0; n < 2; n++)
        dispatch_up_to(p.client, &seen, commit(p.theirs, put("k1", "again")));
    OK(bruit_node_unsubscribe(p.client, subscription));

    bruit_write large = put("k2", filler);
    large.len = sizeof filler;
    for (int n = 0; n < 30; n++)
        commit(p.theirs, large);
    OK(bruit_data_watch_since(p.ours, NULL, 0, start, on_change, &late, NULL, NULL));
    dispatch_up_to(p.client, &late, start + 1);
    dispatch_up_to(p.client, &late, commit(p.theirs, put("k3", "")));
    CHECK(late.text[0] == '?' && strstr(late.text, "+k3;") != NULL);
    STREQ(seen.text, "-k0,+k1;+k1;+k1;");
    end(p);
}

static void note_kind(const bruit_entry *entry, void *kind) {
    *(uint32_t *)kind = entry->kind;
}

static void dispatch_until(bruit_node *node, const uint32_t *kind, uint32_t wanted) {
    while (*kind != wanted) {
        EQ(bruit_node_wait(node, PATIENCE_MS), 1);
        CHECK(bruit_node_dispatch(node, 0) >= 0);
    }
}

void test_stale_watches(void) {
    struct pair p = begin_edition("2");
    uint32_t plain = 0, since = 0, leader = 0;
    uint64_t fence;
    OK(bruit_data_claim(p.theirs, "boss", T, PATIENCE_MS, &fence));
    OK(bruit_data_on_entry(p.ours, "k", T, 0, note_kind, &plain, NULL, NULL));
    OK(bruit_data_watch_since(p.ours, "k", T, fence, note_kind, &since, NULL, NULL));
    OK(bruit_data_stand(p.ours, "boss", T, note_kind, &leader, NULL, NULL));
    dispatch_until(p.client, &plain, BRUIT_ENTRY_READY);
    dispatch_until(p.client, &leader, BRUIT_ENTRY_PUT);

    OK(bruit_node_cut(p.client, p.voter, 0));
    dispatch_until(p.client, &plain, BRUIT_ENTRY_STALE);
    dispatch_until(p.client, &since, BRUIT_ENTRY_STALE);
    dispatch_until(p.client, &leader, BRUIT_ENTRY_GONE);
    EQ(bruit_data_is_stale(p.ours), 1);

    OK(bruit_node_heal(p.client, p.voter));
    dispatch_until(p.client, &plain, BRUIT_ENTRY_READY);
    dispatch_until(p.client, &since, BRUIT_ENTRY_READY);
    dispatch_until(p.client, &leader, BRUIT_ENTRY_PUT);
    EVENTUALLY(bruit_data_is_stale(p.ours) == 0);
    end(p);
}
