/* Any calls in any order, on one or two nodes: a list of bytes says which, and with which arguments. Whatever a program may legally pass, a call
 * returns in time, with a result or with an error and its text, and all user data is freed once. The test runs random lists.
 *
 * Nodes, seeds and addresses are on 127.0.0.1. Options that name an address, a file or a program are never set to texts of the list. */
#include "test.h"

#include <stdatomic.h>

/* --- arguments --- */

static const uint8_t *at, *end;

static size_t below(size_t count) {
    return at < end ? *at++ % count : 0;
}

static uint64_t number(void) {
    size_t small = below(256);
    return small == 255 ? UINT64_MAX : small == 254 ? (uint64_t)1 << below(64) : small;
}

/* Long enough for something to happen, and short enough for many calls. */
static int timeout(void) {
    return (int)below(8);
}

/* Flags that exist, and sometimes others. */
static uint32_t flags(void) {
    return (uint32_t)(below(8) == 0 ? number() : below(128));
}

/* A text of the list. It need not be UTF-8. The next seven texts leave it alone. */
static const char *text(void) {
    static char texts[8][32];
    static size_t turn;
    char *copy = texts[turn++ % 8];
    size_t len = below(sizeof texts[0]);
    if (len > (size_t)(end - at))
        len = (size_t)(end - at);
    memcpy(copy, at, len);
    copy[len] = '\0';
    at += len;
    return copy;
}

#define ONE_OF(...) one_of((const char *const[]){__VA_ARGS__}, sizeof((const char *const[]){__VA_ARGS__}) / sizeof(char *))
static const char *one_of(const char *const *all, size_t count) {
    return all[below(count)];
}

static const char *name(void) {
    return ONE_OF("a", "b", "a", "b", "nobody", "", NULL, text());
}

static const char *topic(void) {
    return ONE_OF("news", "news", "work", "", NULL, "*", text());
}

static const char *tag(void) {
    return ONE_OF("role", "role=db", "=", "", text());
}

/* Data, with its length. Sometimes there is much. */
static const void *data(size_t *len) {
    static const char much[300 << 10];
    switch (below(16)) {
    case 0:
        *len = 0;
        return NULL;
    case 1:
        *len = sizeof much >> below(8);
        return much;
    default:
        *len = below(32);
        return text();
    }
}

/* --- results --- */

/* A call has failed with a known error and a text, or has not failed. */
static int result(int code, const char *call) {
    if (code < 0 && (bruit_err_name(code) == NULL || bruit_last_error()[0] == '\0'))
        FAIL("%s is %d, without a name or a text", call, code);
    if (code == BRUIT_E_PANIC || code == BRUIT_E_FAILED)
        FAIL("%s has met a bug", call);
    return code;
}
#define R(call) result((call), #call)

/* --- callbacks --- */

typedef struct user {
    int is_user;
} user;

static atomic_int users; /* that are not freed yet */

static void free_user(void *data) {
    CHECK(((user *)data)->is_user == 42);
    free(data);
    atomic_fetch_sub(&users, 1);
}

static user *new_user(void) {
    user *made = malloc(sizeof *made);
    CHECK(made != NULL);
    made->is_user = 42;
    atomic_fetch_add(&users, 1);
    return made;
}

#define IS_USER(data) CHECK(((user *)(data))->is_user == 42)

/* A refused registration leaves the user data with the caller. */
#define REGISTER(call) \
    do { \
        user *mine = new_user(); \
        if (R(call) < 0) \
            free_user(mine); \
    } while (0)

static void on_event(const bruit_event *event, void *data) {
    IS_USER(data);
    CHECK(bruit_event_name(event->kind) != NULL);
}

/* Requests are answered in all ways, or not at all. */
static void on_message(const bruit_message *message, void *data) {
    IS_USER(data);
    switch (message->len % 4) {
    case 0:
        R(bruit_message_reply(message, message->data, message->len));
        break;
    case 1:
        R(bruit_message_fail(message, BRUIT_E_NOT_FOUND, "not here"));
        break;
    case 2:
        bruit_message_unref(bruit_message_ref(message));
    }
}

static int on_validate(const bruit_message *message, void *data) {
    IS_USER(data);
    return message->len % 3 > 0;
}

static void on_reply(int status, const bruit_message *reply, const char *words, void *data) {
    IS_USER(data);
    CHECK((status < 0) == (reply == NULL) && (status == 0 || words != NULL));
}

static void on_answer(const bruit_answer *answer, void *data) {
    IS_USER(data);
    CHECK(answer->kind >= BRUIT_ANSWER_REPLY);
}

static void on_stream(bruit_stream *stream, void *data) {
    char buf[16];
    IS_USER(data);
    R(bruit_stream_read(stream, buf, sizeof buf, 0));
    R(bruit_stream_write(stream, buf, sizeof buf, 0));
    R(bruit_stream_close(stream));
}

static void on_meta(const bruit_meta_change *change, void *data) {
    IS_USER(data);
    CHECK(change->key != NULL);
}

static void on_gossip(const bruit_gossip *gossip, void *data) {
    IS_USER(data);
    CHECK(gossip->kind >= BRUIT_GOSSIP_ROUND);
}

static int on_join(const bruit_joiner *joiner, void *data) {
    IS_USER(data);
    return joiner->member->port % 8 > 0;
}

static void on_entry(const bruit_entry *entry, void *data) {
    IS_USER(data);
    bruit_entry_unref(bruit_entry_ref(entry));
}

static void on_edit(const bruit_edit *edit, void *data) {
    IS_USER(data);
    CHECK(edit->kind > 0);
}

static void on_activity(const bruit_activity *activity, void *data) {
    IS_USER(data);
    CHECK(activity->kind > 0);
}

static void on_change(const bruit_group_change *change, void *data) {
    (void)data;
    *change->data = NULL;
}

/* --- what the calls have made --- */

/* A freed handle stays here until a new one takes its place: functions refuse it with BRUIT_E_HANDLE. */
static bruit_node *nodes[2];
static bruit_data *datas[4];
static bruit_stream *streams[2];
/* These have to be valid, or NULL. */
static bruit_members *members;
static bruit_ring *rings[2];
static bruit_group *group;
static bruit_entries *entries;
static const bruit_entry *entry;
static bruit_message *message;
static uint64_t subscription;

/* Some functions return how much there is. `new` is a pointer, because it has no value before the call. */
static void take_entry(int count, const bruit_entry **new) {
    if (count >= 0 && *new != NULL) {
        bruit_entry_unref(entry);
        entry = *new;
    }
}

static void take_entries(int count, bruit_entries **new) {
    if (count >= 0 && *new != NULL) {
        bruit_entries_free(entries);
        entries = *new;
    }
}

static void take_message(int count, bruit_message **new) {
    if (count > 0 && *new != NULL) {
        bruit_message_unref(message);
        message = *new;
    }
}

static void take_keys(int count, bruit_keys **keys) {
    if (count >= 0 && *keys != NULL) {
        CHECK(bruit_keys_at(*keys, bruit_keys_len(*keys)) == NULL);
        bruit_keys_free(*keys);
    }
    *keys = NULL;
}

static void start_node(size_t i) {
    static const char *const options[][2] = {
        {"compress_min", "64"},      {"membership", "partial"}, {"broadcast", "rumor"}, {"detector", "phi"},
        {"max_message", "64KiB"},    {"inbox_bytes", "64KiB"},  {"quorum", "a"},        {"quorum", "a, b, c"},
        {"inbox_capacity", "16"},    {"max_streams", "1"},      {"transport", "tcp"},   {"broadcast_keep", "1s"},
        {"collection_bytes", "1MiB"},
    };
    bruit_config *config = test_config(i == 0 ? "a" : "b", below(2) ? "manual" : "thread");
    const char *other = "127.0.0.1:1";
    char address[64];
    for (size_t n = below(4); n > 0; n--) {
        const char *const *option = options[below(sizeof options / sizeof *options)];
        OK(bruit_config_set(config, option[0], option[1]));
    }
    if (bruit_node_address(nodes[1 - i], address, sizeof address, NULL) == BRUIT_OK)
        other = address;
    OK(bruit_config_add_seed(config, other));
    if (R(bruit_node_free(nodes[i])) == BRUIT_OK || nodes[i] == NULL || bruit_node_state(nodes[i]) == BRUIT_E_HANDLE) {
        /* Some options do not go together. */
        if (R(bruit_node_new(config, &nodes[i])) == BRUIT_OK && below(8) > 0)
            OK(bruit_node_start(nodes[i]));
    }
    OK(bruit_config_free(config));
}

/* --- the calls --- */

static void call_about_life(bruit_node *node, size_t i) {
    char buf[64];
    size_t cap = below(sizeof buf + 1), len;
    switch (below(16)) {
    case 0:
        start_node(i);
        break;
    case 1:
        R(bruit_node_start(node));
        break;
    case 2: {
        const char *address = "127.0.0.1:1";
        char own[64];
        if (bruit_node_address(nodes[below(2)], own, sizeof own, NULL) == BRUIT_OK)
            address = own;
        R(bruit_node_join(node, &address, below(2), timeout()));
        break;
    }
    case 3:
        R(bruit_node_pause(node));
        break;
    case 4:
        R(bruit_node_resume(node));
        break;
    case 5:
        if (below(4) == 0)
            R(bruit_node_leave(node, timeout()));
        break;
    case 6:
        if (below(4) == 0)
            R(bruit_node_stop(node, timeout()));
        break;
    case 7:
        if (below(4) == 0)
            R(below(2) ? bruit_node_free(node) : bruit_node_release(node));
        break;
    case 8:
        R(bruit_node_name(node, buf, cap, &len));
        R(bruit_node_address(node, buf, cap, NULL));
        break;
    case 9:
        R(bruit_node_get(node, ONE_OF("name", "quorum", "meta.role", text()), buf, cap, &len));
        break;
    case 10:
        R(bruit_node_set(node, ONE_OF("gossip_fanout", "probe_interval", "max_members", "collection_bytes"), text()));
        break;
    case 11:
        R(bruit_node_settled(node, timeout()));
        break;
    case 12:
        R(bruit_node_cut(nodes[0], nodes[1], flags()));
        break;
    case 13:
        R(below(2) ? bruit_node_heal(nodes[0], nodes[1]) : bruit_node_heal(NULL, NULL));
        break;
    case 14:
        R(bruit_node_forget(node, name()));
        break;
    default:
        R(bruit_node_is_paused(node));
        R(bruit_node_state(node));
    }
}

static void call_about_events(bruit_node *node) {
    const bruit_event *event;
    bruit_message *new = NULL;
    switch (below(16)) {
    case 0:
        REGISTER(bruit_node_on_event(node, flags(), on_event, mine, free_user, &subscription));
        break;
    case 1:
        REGISTER(bruit_node_on_message(node, topic(), on_message, mine, free_user, &subscription));
        break;
    case 2:
        REGISTER(bruit_node_on_message_with(node, topic(), flags(), on_message, mine, free_user, &subscription));
        break;
    case 3:
        REGISTER(bruit_node_on_validate(node, topic(), on_validate, mine, free_user, &subscription));
        break;
    case 4:
        REGISTER(bruit_node_on_stream(node, topic(), on_stream, mine, free_user, &subscription));
        break;
    case 5:
        REGISTER(bruit_node_on_meta(node, tag(), on_meta, mine, free_user, &subscription));
        break;
    case 6:
        REGISTER(bruit_node_on_gossip(node, on_gossip, mine, free_user, &subscription));
        break;
    case 7:
        REGISTER(bruit_node_on_join(node, on_join, mine, free_user, &subscription));
        break;
    case 8:
        R(bruit_node_unsubscribe(node, below(4) ? subscription : number()));
        break;
    case 9:
        R(bruit_node_event_fd(node));
        break;
    case 10:
        R(bruit_node_wait(node, timeout()));
        break;
    case 11:
        R(bruit_node_wakeup(node) < 0 ? 0 : 0); /* it leaves the text of the last error alone */
        break;
    case 12:
        if (R(bruit_node_next_event(node, &event)) > 0)
            bruit_event_free(event);
        break;
    case 13:
        take_message(R(bruit_node_recv(node, &new, 1, timeout())), &new);
        break;
    default:
        R(bruit_node_dispatch(node, (int)below(8)));
    }
}

static void call_about_messages(bruit_node *node) {
    size_t len, reached, listed;
    const void *bytes = data(&len);
    const char *to = name(), *under = topic();
    uint64_t id;
    bruit_message *reply = NULL;
    switch (below(12)) {
    case 0:
        R(bruit_node_send(node, to, under, bytes, len, flags() & ~(uint32_t)BRUIT_WAIT));
        break;
    case 1:
        R(bruit_node_broadcast(node, under, bytes, len, flags() & ~(uint32_t)BRUIT_WAIT));
        break;
    case 2:
        R(bruit_node_broadcast_with(node, under, bytes, len, flags() & ~(uint32_t)BRUIT_WAIT, &to, to != NULL, &id));
        break;
    case 3:
        R(bruit_node_broadcast_wait(node, under, bytes, len, flags() & ~(uint32_t)BRUIT_WAIT, timeout(), &reached, &listed));
        break;
    case 4:
        if (R(bruit_node_request(node, to, under, bytes, len, 1 + timeout(), &reply)) == BRUIT_OK)
            take_message(1, &reply);
        break;
    case 5:
    case 6: {
        bruit_out out = {.size = sizeof out, .flags = flags() & ~(uint32_t)BRUIT_WAIT, .member = to, .topic = under,
                         .data = bytes, .len = len, .timeout_ms = 1 + timeout()};
        if (below(4) == 0)
            out.tag = tag();
        if (below(2))
            R(bruit_node_submit(node, &out, 1));
        else
            REGISTER(bruit_node_request_start(node, &out, on_reply, mine, free_user, &id));
        break;
    }
    case 7: {
        bruit_query query = {.size = sizeof query, .flags = flags() & ~(uint32_t)BRUIT_WAIT, .topic = under, .data = bytes,
                             .len = len, .names = &to, .name_count = to != NULL && below(2), .timeout_ms = 1 + timeout(),
                             .relay = (uint32_t)number()};
        REGISTER(bruit_node_query_start(node, &query, on_answer, mine, free_user, &id));
        break;
    }
    case 8:
        R(bruit_node_cancel(node, number()));
        break;
    case 9:
        take_message(R(bruit_node_kept(node, under, &reply, 1)), &reply);
        break;
    case 10:
        if (message != NULL)
            R(below(2) ? bruit_message_reply(message, bytes, len) : bruit_message_fail(message, -(int)below(32), text()));
        break;
    default: {
        char buf[32];
        if (message != NULL)
            R(bruit_message_through(message, buf, below(sizeof buf), &len));
    }
    }
}

static void call_about_streams(bruit_node *node) {
    bruit_stream **stream = &streams[below(2)];
    size_t len;
    const void *bytes = data(&len);
    char buf[64];
    switch (below(10)) {
    case 0:
    case 1:
        R(bruit_stream_close(*stream));
        R(bruit_node_open_stream(node, name(), topic(), flags(), stream));
        break;
    case 2:
        R(bruit_stream_read(*stream, buf, below(sizeof buf), timeout()));
        break;
    case 3:
        R(bruit_stream_write(*stream, bytes, len, timeout()));
        break;
    case 4:
        R(bruit_stream_write_message(*stream, bytes, len, timeout()));
        break;
    case 5:
        R(bruit_stream_read_message(*stream, buf, below(sizeof buf), timeout(), &len));
        break;
    case 6:
        R(bruit_stream_fd(*stream, (int)below(3)));
        break;
    case 7:
        R(bruit_stream_peer(*stream, buf, below(sizeof buf), &len));
        R(bruit_stream_topic(*stream, buf, below(sizeof buf), &len));
        break;
    case 8:
        R(bruit_stream_shutdown(*stream));
        break;
    default:
        R(bruit_stream_fail(*stream, -(int)below(32), text()));
    }
}

static void call_about_members(bruit_node *node) {
    const bruit_member *found[4];
    const char *tags[2] = {tag(), tag()};
    size_t len, count = below(3);
    const void *bytes = data(&len);
    uint64_t value;
    switch (below(14)) {
    case 0:
    case 1: {
        bruit_members *new;
        if (R(bruit_node_members(node, &new)) == BRUIT_OK) {
            bruit_members_free(members);
            members = new;
        }
        break;
    }
    case 2:
        bruit_members_with(members, tags[0], found, below(5));
        bruit_members_random(members, tags, count, found, below(5));
        break;
    case 3: {
        const bruit_member *one = below(2) ? bruit_members_find(members, name()) : bruit_members_at(members, below(4));
        if (one != NULL) {
            const char *key;
            const void *data;
            R(bruit_member_meta(one, tags[0], &data, &len));
            R(bruit_member_meta_at(one, below(4), &key, &data, &len));
        }
        break;
    }
    case 4: {
        bruit_kv changes[2] = {{.size = sizeof(bruit_kv), .key = "role", .value = bytes, .len = len},
                               {.size = sizeof(bruit_kv), .key = tags[0]}};
        R(below(2) ? bruit_node_set_meta(node, changes, count) : bruit_node_set_meta_for(node, changes, count, number()));
        break;
    }
    case 5:
        R(bruit_node_meta_age(node, name(), tags[0], &value));
        break;
    case 6: {
        bruit_ring *new;
        if (R(bruit_ring_new(members, tags, count, &new)) == BRUIT_OK) {
            bruit_ring_free(rings[1]);
            rings[1] = rings[0];
            rings[0] = new;
        }
        break;
    }
    case 7:
        bruit_ring_owner(rings[0], bytes, len);
        bruit_ring_owners(rings[0], bytes, len, found, below(5));
        R(bruit_ring_moved(rings[0], rings[1], bytes, len));
        break;
    case 8:
        bruit_group_free(group);
        group = NULL;
        R(bruit_group_new(tags, count, flags(), &group));
        break;
    case 9:
        R(bruit_group_update(group, members, on_change, NULL));
        bruit_group_at(group, bruit_group_len(group), NULL);
        break;
    case 10: {
        bruit_about about = {.size = sizeof about};
        bruit_synced synced = {.size = sizeof synced};
        R(bruit_node_about(node, name(), &about));
        R(bruit_node_ping(node, name(), timeout(), &value));
        R(bruit_node_sync(node, name(), timeout(), &synced));
        break;
    }
    case 11: {
        static const char key[BRUIT_KEY_LEN] = "0123456789abcdef";
        bruit_keys *keys = NULL;
        size_t half = below(8) ? sizeof key : below(sizeof key);
        take_keys(R(bruit_keys_install(node, key, half, flags(), timeout(), &keys)), &keys);
        take_keys(R(bruit_keys_list(node, flags(), timeout(), &keys)), &keys);
        take_keys(R(bruit_keys_remove(node, key, half, flags(), timeout(), &keys)), &keys);
        break;
    }
    case 12: {
        bruit_stats stats = {.size = (uint32_t)below(sizeof stats + 1)};
        R(bruit_node_stats(node, &stats));
        R(bruit_node_stat(node, ONE_OF("sessions", "links", text()), &value));
        break;
    }
    default: {
        char buf[32];
        R(bruit_node_neighbours(node, buf, below(sizeof buf), &len));
        R(bruit_node_passive_view(node, buf, below(sizeof buf), &len));
        R(bruit_node_voters(node, buf, below(sizeof buf), &len));
        R(bruit_node_is_ready_voter(node));
    }
    }
}

static void call_about_data(bruit_node *node) {
    size_t key_len, len, slot = below(4);
    const void *key = data(&key_len), *value = data(&len);
    bruit_data **data = &datas[slot];
    uint64_t ticket = 0, fence = 0;
    const bruit_entry *one = NULL;
    bruit_entries *all = NULL;
    switch (below(26)) {
    case 0:
    case 1:
    case 2:
        R(bruit_data_close(*data));
        R(bruit_data_open(node, (uint32_t)below(9), ONE_OF("x", "x", "y", text()), NULL, data));
        break;
    case 3:
        R(bruit_data_close(*data));
        break;
    case 4:
    case 5:
        R(bruit_data_put(*data, key, key_len, value, len));
        break;
    case 6:
        R(bruit_data_add(*data, key, key_len, (int64_t)number()));
        break;
    case 7:
        R(bruit_data_delete(*data, key, key_len));
        break;
    case 8: {
        bruit_write writes[2] = {{.size = sizeof(bruit_write), .flags = flags(), .key = key, .key_len = key_len, .value = value,
                                  .len = len, .number = (int64_t)number(), .version = number(), .ttl_ms = number()},
                                 {.size = sizeof(bruit_write), .key = value, .key_len = len}};
        if (R(bruit_data_write(*data, writes, below(3), &ticket)) == BRUIT_OK)
            R(bruit_data_wait(*data, ticket, (int)below(5) - 2, timeout()));
        break;
    }
    case 9: {
        const bruit_cache_op op = {.size = sizeof op, .kind = (uint32_t)below(10), .key = key, .key_len = key_len, .ttl_ms = number()};
        bruit_cache_stats stats = {.size = sizeof stats};
        take_entry(R(bruit_data_get(*data, key, key_len, &one)), &one);
        R(bruit_cache_set(*data, key, key_len, value, len, number(), timeout()));
        take_entry(R(bruit_cache_get(*data, key, key_len, timeout(), &one)), &one);
        R(bruit_cache_run(*data, &op, below(2), timeout(), NULL));
        R(below(2) ? bruit_cache_delete(*data, key, key_len, timeout()) : bruit_cache_clear(*data, timeout()));
        R(bruit_cache_get_stats(*data, &stats));
        break;
    }
    case 10: {
        uint64_t ttl_ms = 0;
        take_entries(R(bruit_data_list(*data, key, key_len, &all)), &all);
        take_entries(R(bruit_data_scan(*data, NULL, 0, key, key_len, 3, &all)), &all);
        take_entries(R(bruit_data_range(*data, NULL, 0, key, key_len, 3, &all)), &all);
        R(bruit_data_wait_durable(*data, 0, 1, 0));
        R(bruit_data_ttl(*data, key, key_len, &ttl_ms));
        R(bruit_data_touch(*data, key, key_len, ttl_ms));
        R(bruit_data_acquire(*data, key, key_len, 1, 3, &ttl_ms, &ttl_ms));
        break;
    }
    case 11:
        take_entries(R(bruit_data_siblings(*data, key, key_len, &all)), &all);
        bruit_entries_at(entries, bruit_entries_len(entries));
        break;
    case 12:
        REGISTER(bruit_data_on_entry(*data, key, key_len, number(), on_entry, mine, free_user, &subscription));
        break;
    case 13:
        REGISTER(bruit_data_follow(*data, text(), key, key_len, on_entry, mine, free_user, &subscription));
        break;
    case 14: {
        const bruit_selection selection = {.size = sizeof selection, .topic = text(), .writer = number(), .last = number()};
        const bruit_consumer consumer = {.size = sizeof consumer, .topic = text(), .max_attempts = (uint32_t)number()};
        bruit_log_stats stats = {.size = sizeof stats};
        R(bruit_data_done(*data, text(), number()));
        REGISTER(bruit_data_select(*data, &selection, on_entry, mine, free_user, &subscription));
        REGISTER(bruit_data_consume(*data, text(), &consumer, on_entry, mine, free_user, &subscription));
        REGISTER(bruit_data_consume_since(*data, text(), &consumer, number(), on_entry, mine, free_user, &subscription));
        R(bruit_data_settle(*data, entry, (uint32_t)number(), number()));
        R(bruit_data_get_event(*data, number(), number(), NULL));
        R(bruit_data_log_stats(*data, &stats));
        take_entries(R(bruit_data_readers(*data, &all)), &all);
        /* With valid arguments these would wait for seeds that do not exist. */
        R(bruit_data_write_once(*data, key, 0, NULL, 0, NULL));
        R(bruit_data_purge(NULL));
        R(bruit_data_delete_group(NULL, text(), text()));
        R(bruit_data_redrive(NULL, text(), text(), NULL));
        break;
    }
    case 15:
        if (entry != NULL)
            R(bruit_data_compare(*data, entry, entry));
        break;
    case 16: {
        bruit_exchange exchange = {.size = sizeof exchange};
        R(bruit_data_exchange(*data, name(), timeout(), &exchange));
        R(bruit_data_choose_by(*data, (uint32_t)below(5)));
        break;
    }
    case 17:
        REGISTER(bruit_data_on_activity(*data, flags(), key, key_len, name(), on_activity, mine, free_user, &subscription));
        break;
    case 18:
        R(bruit_text_insert(*data, (size_t)number(), value, len));
        break;
    case 19:
        R(bruit_text_delete(*data, (size_t)number(), (size_t)number()));
        break;
    case 20: {
        bruit_anchor anchor = {0, 0, 0};
        size_t place;
        R(bruit_text_anchor(*data, (size_t)number(), &anchor));
        R(bruit_text_position(*data, &anchor, &place));
        R(bruit_text_insert_at(*data, &anchor, "ab", 2));
        R(bruit_text_delete_at(*data, &anchor, 1));
        R(bruit_text_len(*data, &place));
        take_entry(R(bruit_text_read(*data, (size_t)number(), (size_t)number(), &one)), &one);
        break;
    }
    case 21:
        REGISTER(bruit_text_on_edit(*data, number(), on_edit, mine, free_user, &subscription));
        break;
    case 22:
        if (R(bruit_data_claim(*data, key, key_len, timeout(), &fence)) == BRUIT_OK) {
            R(bruit_data_check(*data, key, key_len, fence));
            if (below(2))
                R(bruit_data_release(*data, key, key_len, fence, timeout()));
        }
        break;
    case 23:
        R(bruit_data_claim_with(*data, key, key_len, (uint32_t)number(), (uint32_t)number(), timeout(), &fence));
        R(bruit_data_hand_over(*data, key, key_len, below(2) ? fence : number(), name(), timeout()));
        break;
    case 24:
        REGISTER(bruit_data_stand_with(*data, key, key_len, (uint32_t)number(), on_entry, mine, free_user, &subscription));
        break;
    default:
        R(bruit_node_set_voters(node, ONE_OF("a", "a, b", "", text()), timeout()));
    }
}

/* Functions that need no node. */
static void call_about_nothing(void) {
    char buf[64];
    const char *one = ONE_OF("a:1", "a:1,b:2", "", text()), *other = text();
    size_t len, cap = below(sizeof buf + 1);
    const void *bytes = data(&len);
    int64_t whole;
    double real;
    int truth;
    uint64_t time, stamp = number();
    switch (below(5)) {
    case 0:
        R(bruit_clock_compare(one, other));
        R(bruit_clock_merge(one, other, buf, cap, &len));
        R(bruit_clock_increment(one, name(), buf, cap, &len));
        R(bruit_clock_get(one, name(), &time));
        break;
    case 1:
        R(bruit_clock_stamp(&stamp, number(), &time));
        break;
    case 2:
        R(bruit_meta_to_int(bytes, len, &whole));
        R(bruit_meta_to_double(bytes, len, &real));
        R(bruit_meta_to_bool(bytes, len, &truth));
        R(bruit_meta_to_time(bytes, len, &time));
        break;
    case 3:
        R(bruit_meta_from_int((int64_t)number(), buf, cap, &len));
        R(bruit_meta_from_double((double)number() / 3, buf, cap, &len));
        R(bruit_meta_from_time(number(), buf, cap, &len));
        break;
    default:
        bruit_strerror((int)number());
        bruit_event_name((uint32_t)number());
        bruit_member_state_name((uint32_t)number());
    }
}

static void any_calls(const uint8_t *bytes, size_t count) {
    at = bytes;
    end = bytes + count;
    start_node(0);
    if (below(4) > 0)
        start_node(1);
    for (int n = 0; n < 100 && at < end; n++) {
        size_t i = below(2);
        switch (below(12)) {
        case 0:
            call_about_life(nodes[i], i);
            break;
        case 1:
        case 2:
            call_about_events(nodes[i]);
            break;
        case 3:
        case 4:
            call_about_messages(nodes[i]);
            break;
        case 5:
            call_about_streams(nodes[i]);
            break;
        case 6:
        case 7:
            call_about_members(nodes[i]);
            break;
        case 8:
            call_about_nothing();
            break;
        default:
            call_about_data(nodes[i]);
        }
    }
    for (size_t i = 0; i < 2; i++) {
        R(bruit_node_free(nodes[i]));
        R(bruit_stream_close(streams[i]));
        bruit_ring_free(rings[i]);
        rings[i] = NULL;
    }
    for (size_t i = 0; i < 4; i++)
        R(bruit_data_close(datas[i]));
    bruit_members_free(members);
    bruit_group_free(group);
    bruit_entries_free(entries);
    bruit_entry_unref(entry);
    bruit_message_unref(message);
    members = NULL;
    group = NULL;
    entries = NULL;
    entry = NULL;
    message = NULL;
    EVENTUALLY(atomic_load(&users) == 0);
}

void test_any_calls(void) {
    uint32_t lot = 1;
    for (int list = 0; list < (test_few ? 3 : 60); list++) {
        uint8_t bytes[600];
        for (size_t n = 0; n < sizeof bytes; n++) {
            lot = lot * 1664525 + 1013904223;
            /* Most arguments are small numbers. */
            bytes[n] = (uint8_t)((lot >> 24) >> (lot >> 16) % 3);
        }
        any_calls(bytes, sizeof bytes);
    }
}
