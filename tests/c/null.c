/* Passes NULL for every pointer of every function. The harness counts the rows: a function with three pointers needs
 * at least three. */
#include "test.h"

static void complained(const char *call) {
    if (bruit_last_error()[0] == '\0')
        FAIL("%s failed without a text", call);
    if (test_texts)
        printf("%s\t%s\n", call, bruit_last_error());
}

/* The call fails with that code, and there is an error text. */
#define ROW(call, code) \
    do { \
        EQ(call, code); \
        complained(#call); \
    } while (0)
/* The call returns NULL or 0, and there is an error text. */
#define NONE(call) \
    do { \
        CHECK(!(call)); \
        complained(#call); \
    } while (0)

static void null_message(const bruit_message *message, void *user) {
    (void)message;
    (void)user;
}

static size_t null_compress(const void *input, size_t len, void *output, size_t cap, void *user) {
    (void)input, (void)len, (void)output, (void)cap, (void)user;
    return 0;
}

static int null_load(const bruit_search *search, void *user) {
    (void)search, (void)user;
    return BRUIT_OK;
}

static void null_gossip(const bruit_gossip *gossip, void *user) {
    (void)gossip;
    (void)user;
}

static void null_stream(bruit_stream *stream, void *user) {
    (void)user;
    bruit_stream_close(stream);
}

static int null_validate(const bruit_message *message, void *user) {
    (void)message;
    (void)user;
    return 1;
}

static void null_reply(int status, const bruit_message *reply, const char *text, void *user) {
    (void)status;
    (void)reply;
    (void)text;
    (void)user;
}

static void null_answer(const bruit_answer *answer, void *user) {
    (void)answer;
    (void)user;
}

static void on_event(const bruit_event *event, void *user) {
    (void)event;
    (void)user;
}

static void null_edit(const bruit_edit *edit, void *user) {
    (void)edit;
    (void)user;
}

static void null_activity(const bruit_activity *activity, void *user) {
    (void)activity;
    (void)user;
}

static void null_done(int status, uint64_t result, void *user) {
    (void)result;
    (void)user;
    FAIL("a rejected call has completed with %d", status);
}

static void null_read(int status, const bruit_entry *entry, void *user) {
    null_done(status, entry != NULL, user);
}

static void null_results(int status, const bruit_cache_result *const *results, void *user) {
    (void)status, (void)results, (void)user;
}

static void null_keys(int status, const bruit_keys *keys, void *user) {
    null_done(status, keys != NULL, user);
}

static void null_entry(const bruit_entry *entry, void *user) {
    (void)entry;
    (void)user;
}

static void null_change(const bruit_group_change *change, void *user) {
    (void)change;
    (void)user;
}

static void null_meta(const bruit_meta_change *change, void *user) {
    (void)change;
    (void)user;
}

static int null_periodic(uint64_t due_ms, uint64_t fence, void *user) {
    (void)due_ms;
    (void)fence;
    (void)user;
    return BRUIT_OK;
}

static int null_join(const bruit_joiner *joiner, void *user) {
    (void)joiner;
    (void)user;
    return 1;
}

static int null_search(const bruit_search *search, void *user) {
    (void)user;
    ROW(bruit_search_add(search, NULL), BRUIT_E_INVALID);
    return BRUIT_OK;
}

static bruit_fd null_dial(const char *address, void *user) {
    (void)address, (void)user;
    return -1;
}

static void null_send(const char *address, const void *packet, size_t len, void *user) {
    (void)address, (void)packet, (void)len, (void)user;
}

void test_null_pointers(void) {
    char buf[64];
    size_t len;
    uint64_t number;
    bruit_stats stats;
    bruit_counter counter = {sizeof counter, 0, NULL, NULL, 0};
    const void *value;
    const char *key;
    const bruit_member *members_out[1];
    const char *address = "127.0.0.1:1";
    const char *no_address = NULL;
    bruit_kv change = {sizeof change, "role", "db", 2}, no_key = {sizeof no_key, NULL, "db", 2};
    bruit_kv no_value = {sizeof no_value, "gone", NULL, 2};

    bruit_config *config = test_config("null", "manual");
    bruit_node *node = NULL;
    OK(bruit_config_set_meta(config, "role", "db", 2));
    OK(bruit_config_set_meta(config, "gone", "x", 1));
    OK(bruit_node_new(config, &node));
    OK(bruit_node_start(node));
    bruit_members *members = NULL;
    OK(bruit_node_members(node, &members));
    const bruit_member *local = bruit_members_local(members);
    CHECK(local != NULL);

    /* errors, tables */
    NONE(bruit_err_descs(NULL));
    NONE(bruit_option_descs(NULL));
    NONE(bruit_stat_descs(NULL));

    /* config */
    ROW(bruit_config_new(NULL), BRUIT_E_INVALID);
    ROW(bruit_config_free(NULL), BRUIT_E_HANDLE);
    ROW(bruit_config_dup(NULL, &config), BRUIT_E_HANDLE);
    ROW(bruit_config_dup(config, NULL), BRUIT_E_INVALID);
    ROW(bruit_config_set(NULL, "name", "a"), BRUIT_E_HANDLE);
    ROW(bruit_config_set(config, NULL, "a"), BRUIT_E_INVALID);
    ROW(bruit_config_set(config, "name", NULL), BRUIT_E_INVALID);
    ROW(bruit_config_load(NULL, "/dev/null"), BRUIT_E_HANDLE);
    ROW(bruit_config_load(config, NULL), BRUIT_E_INVALID);
    ROW(bruit_config_get(NULL, "name", buf, sizeof buf, &len), BRUIT_E_HANDLE);
    ROW(bruit_config_get(config, NULL, buf, sizeof buf, &len), BRUIT_E_INVALID);
    ROW(bruit_config_get(config, "name", NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_config_get(config, "name", buf, sizeof buf, NULL));
    ROW(bruit_config_add_seed(NULL, address), BRUIT_E_HANDLE);
    ROW(bruit_config_add_seed(config, NULL), BRUIT_E_INVALID);
    ROW(bruit_config_add_key(NULL, buf, BRUIT_KEY_LEN), BRUIT_E_HANDLE);
    ROW(bruit_config_add_key(config, NULL, BRUIT_KEY_LEN), BRUIT_E_INVALID);
    ROW(bruit_config_add_key(config, NULL, 0), BRUIT_E_INVALID);
    ROW(bruit_config_set_meta(NULL, "role", "db", 2), BRUIT_E_HANDLE);
    ROW(bruit_config_set_meta(config, NULL, "db", 2), BRUIT_E_INVALID);
    OK(bruit_config_set_meta(config, "role", NULL, 2)); /* deletes, whatever the length */
    ROW(bruit_config_adopt_sockets(NULL, -1, -1), BRUIT_E_HANDLE);
    ROW(bruit_config_set_runtime(NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_config_set_runtime(config, NULL), BRUIT_E_HANDLE);
    ROW(bruit_config_on_log(NULL, 6, NULL, NULL, NULL), BRUIT_E_HANDLE);
    OK(bruit_config_on_log(config, 6, NULL, NULL, NULL));

    /* runtime */
    ROW(bruit_runtime_new(NULL), BRUIT_E_INVALID);
    ROW(bruit_runtime_free(NULL), BRUIT_E_HANDLE);

    /* node */
    ROW(bruit_join(NULL, 0, &node), BRUIT_E_INVALID);
    ROW(bruit_worker(NULL, NULL, 0, &node), BRUIT_E_INVALID);
    ROW(bruit_worker("unused", NULL, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_join("", 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_new(NULL, &node), BRUIT_E_HANDLE);
    ROW(bruit_node_new(config, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_new_minimal(NULL, &node), BRUIT_E_HANDLE);
    ROW(bruit_node_new_minimal(config, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_start(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_join(NULL, &address, 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_join(node, NULL, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_node_join(node, &no_address, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_node_join(node, NULL, 0, 0), BRUIT_E_INVALID);
    ROW(bruit_node_settled(NULL, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_about_wire(NULL, "null"), BRUIT_E_HANDLE);
    ROW(bruit_node_about_wire(node, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_forget(NULL, "null"), BRUIT_E_HANDLE);
    ROW(bruit_node_forget(node, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_revoke(node, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_on_join(NULL, null_join, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_node_on_join(node, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_node_on_join(node, null_join, NULL, NULL, NULL));
    ROW(bruit_node_on_seeds(NULL, null_search, NULL, NULL), BRUIT_E_HANDLE);
    OK(bruit_node_on_seeds(node, null_search, NULL, NULL));
    OK(bruit_node_on_seeds(node, NULL, NULL, NULL));
    ROW(bruit_node_on_resolve(NULL, null_search, NULL, NULL), BRUIT_E_HANDLE);
    OK(bruit_node_on_resolve(node, NULL, NULL, NULL));
    ROW(bruit_search_add(NULL, "127.0.0.1"), BRUIT_E_INVALID);
    ROW(bruit_node_on_dial(NULL, null_dial, NULL, NULL), BRUIT_E_HANDLE);
    OK(bruit_node_on_dial(node, null_dial, NULL, NULL));
    OK(bruit_node_on_dial(node, NULL, NULL, NULL));
    ROW(bruit_node_accept(NULL, -1), BRUIT_E_HANDLE);
    ROW(bruit_node_accept(node, -1), BRUIT_E_INVALID);
    ROW(bruit_node_on_send(NULL, null_send, NULL, NULL), BRUIT_E_HANDLE);
    bruit_node *unstarted = test_node("unstarted", "thread");
    OK(bruit_node_on_send(unstarted, null_send, NULL, NULL));
    OK(bruit_node_on_send(unstarted, NULL, NULL, NULL));
    OK(bruit_node_free(unstarted));
    ROW(bruit_node_deliver(NULL, "127.0.0.1:1", "x", 1), BRUIT_E_HANDLE);
    ROW(bruit_node_deliver(node, NULL, "x", 1), BRUIT_E_INVALID);
    ROW(bruit_node_deliver(node, "127.0.0.1:1", NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_joiner_refuse(NULL, "x"), BRUIT_E_INVALID);
    ROW(bruit_joiner_refuse(NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_pause(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_resume(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_is_paused(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_leave(NULL, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_stop(NULL, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_free(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_release(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_state(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_name(NULL, buf, sizeof buf, &len), BRUIT_E_HANDLE);
    ROW(bruit_node_name(node, NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_node_name(node, buf, sizeof buf, NULL));
    ROW(bruit_node_address(NULL, buf, sizeof buf, &len), BRUIT_E_HANDLE);
    ROW(bruit_node_address(node, NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_node_address(node, buf, sizeof buf, NULL));
    ROW(bruit_node_set(NULL, "gossip_fanout", "3"), BRUIT_E_HANDLE);
    ROW(bruit_node_set(node, NULL, "3"), BRUIT_E_INVALID);
    ROW(bruit_node_set(node, "gossip_fanout", NULL), BRUIT_E_INVALID);
    ROW(bruit_node_get(NULL, "name", buf, sizeof buf, &len), BRUIT_E_HANDLE);
    ROW(bruit_node_get(node, NULL, buf, sizeof buf, &len), BRUIT_E_INVALID);
    ROW(bruit_node_get(node, "name", NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_node_get(node, "name", buf, sizeof buf, NULL));
    ROW(bruit_node_configure(NULL, config, buf, sizeof buf, &len), BRUIT_E_HANDLE);
    ROW(bruit_node_configure(node, NULL, buf, sizeof buf, &len), BRUIT_E_HANDLE);
    ROW(bruit_node_configure(node, config, NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_node_configure(node, config, buf, sizeof buf, NULL));
    OK(bruit_node_configure(node, config, NULL, 0, NULL)); /* the caller does not want the names */
    ROW(bruit_node_set_meta(NULL, &change, 1), BRUIT_E_HANDLE);
    ROW(bruit_node_set_meta(node, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_node_set_meta(node, NULL, 0), BRUIT_E_INVALID);
    ROW(bruit_node_set_meta(node, &no_key, 1), BRUIT_E_INVALID);
    OK(bruit_node_set_meta(node, &no_value, 1)); /* deletes */
    ROW(bruit_node_set_meta_for(NULL, &change, 1, 1000), BRUIT_E_HANDLE);
    ROW(bruit_node_set_meta_for(node, NULL, 1, 1000), BRUIT_E_INVALID);
    ROW(bruit_node_on_meta(NULL, "", null_meta, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_node_on_meta(node, NULL, null_meta, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_on_meta(node, "", NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_node_on_meta(node, "", null_meta, NULL, NULL, NULL));
    uint64_t age = 0;
    ROW(bruit_node_meta_age(NULL, "null", "role", &age), BRUIT_E_HANDLE);
    ROW(bruit_node_meta_age(node, NULL, "role", &age), BRUIT_E_INVALID);
    ROW(bruit_node_meta_age(node, "null", NULL, &age), BRUIT_E_INVALID);
    ROW(bruit_node_meta_age(node, "null", "role", NULL), BRUIT_E_INVALID);
    int64_t whole = 0;
    double real = 0;
    int truth = 0;
    uint64_t moment = 0;
    ROW(bruit_meta_from_int(7, NULL, 8, &len), BRUIT_E_INVALID);
    ROW(bruit_meta_from_double(7, NULL, 8, &len), BRUIT_E_INVALID);
    ROW(bruit_meta_from_bool(7, NULL, 8, &len), BRUIT_E_INVALID);
    ROW(bruit_meta_from_time(7, NULL, 8, &len), BRUIT_E_INVALID);
    OK(bruit_meta_from_int(7, buf, sizeof buf, NULL));
    OK(bruit_meta_from_double(7, buf, sizeof buf, NULL));
    OK(bruit_meta_from_bool(7, buf, sizeof buf, NULL));
    OK(bruit_meta_from_time(7, buf, sizeof buf, NULL));
    ROW(bruit_meta_to_int(NULL, 1, &whole), BRUIT_E_INVALID);
    ROW(bruit_meta_to_int("7", 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_meta_to_double(NULL, 1, &real), BRUIT_E_INVALID);
    ROW(bruit_meta_to_double("7", 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_meta_to_bool(NULL, 4, &truth), BRUIT_E_INVALID);
    ROW(bruit_meta_to_bool("true", 4, NULL), BRUIT_E_INVALID);
    ROW(bruit_meta_to_time(NULL, 1, &moment), BRUIT_E_INVALID);
    ROW(bruit_meta_to_time("7", 1, NULL), BRUIT_E_INVALID);

    /* events */
    ROW(bruit_node_on_event(NULL, BRUIT_EVENT_ALL, on_event, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_node_on_event(node, BRUIT_EVENT_ALL, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_node_on_event(node, BRUIT_EVENT_ALL, on_event, NULL, NULL, NULL));
    ROW(bruit_node_unsubscribe(NULL, 1), BRUIT_E_HANDLE);
    ROW(bruit_node_event_fd(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_dispatch(NULL, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_wait(NULL, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_wakeup(NULL), BRUIT_E_HANDLE);
    const bruit_event *event = NULL;
    ROW(bruit_node_next_event(NULL, &event), BRUIT_E_HANDLE);
    ROW(bruit_node_next_event(node, NULL), BRUIT_E_INVALID);
    bruit_event_free(NULL);
    NONE(bruit_event_next_key(NULL, NULL)); /* the second one asks for the first key */

    /* byte streams */
    bruit_stream *stream = NULL;
    size_t stream_len;
    char stream_text[80];
    ROW(bruit_node_open_stream(NULL, "null", "t", 0, &stream), BRUIT_E_HANDLE);
    ROW(bruit_node_open_stream(node, NULL, "t", 0, &stream), BRUIT_E_INVALID);
    ROW(bruit_node_open_stream(node, "null", "t", 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_open_stream(node, "nobody", NULL, 0, &stream), BRUIT_E_NOT_FOUND);
    ROW(bruit_node_on_stream(NULL, "t", null_stream, NULL, NULL, &number), BRUIT_E_HANDLE);
    OK(bruit_node_on_stream(node, NULL, null_stream, NULL, NULL, NULL));
    ROW(bruit_node_on_stream(node, "t", NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_stream_read(NULL, stream_text, 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_stream_write(NULL, "x", 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_stream_write_message(NULL, "x", 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_stream_read_message(NULL, stream_text, 1, 0, &stream_len), BRUIT_E_HANDLE);
    ROW(bruit_stream_fd(NULL, BRUIT_STREAM_READ), BRUIT_E_HANDLE);
    ROW(bruit_stream_peer(NULL, stream_text, sizeof stream_text, &stream_len), BRUIT_E_HANDLE);
    ROW(bruit_stream_topic(NULL, stream_text, sizeof stream_text, &stream_len), BRUIT_E_HANDLE);
    ROW(bruit_stream_shutdown(NULL), BRUIT_E_HANDLE);
    ROW(bruit_stream_close(NULL), BRUIT_E_HANDLE);
    ROW(bruit_stream_fail(NULL, BRUIT_E_REMOTE, "x"), BRUIT_E_HANDLE);
    OK(bruit_node_open_stream(node, "null", NULL, 0, &stream));
    ROW(bruit_stream_read(stream, NULL, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_stream_write(stream, NULL, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_stream_write_message(stream, NULL, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_stream_read_message(stream, NULL, 1, 0, &stream_len), BRUIT_E_INVALID);
    CHECK(bruit_stream_read_message(stream, stream_text, 1, 0, NULL) < 0);
    ROW(bruit_stream_peer(stream, NULL, 1, &stream_len), BRUIT_E_INVALID);
    OK(bruit_stream_peer(stream, stream_text, sizeof stream_text, NULL));
    ROW(bruit_stream_topic(stream, NULL, 1, &stream_len), BRUIT_E_INVALID);
    OK(bruit_stream_topic(stream, stream_text, sizeof stream_text, NULL));
    OK(bruit_stream_fail(stream, BRUIT_E_REMOTE, NULL));
    OK(bruit_stream_close(stream));

    /* keys */
    const char secret[BRUIT_KEY_LEN] = "a key";
    bruit_keys *keys = NULL;
    ROW(bruit_identity(NULL, buf, sizeof buf, &len), BRUIT_E_INVALID);
    ROW(bruit_identity(TEST_NO_DIRECTORY, NULL, sizeof buf, &len), BRUIT_E_IO);
    ROW(bruit_identity(TEST_NO_DIRECTORY, buf, sizeof buf, NULL), BRUIT_E_IO);
    ROW(bruit_tag_check(NULL), BRUIT_E_INVALID);
    ROW(bruit_identity_certify(NULL, "", "", "a", 0), BRUIT_E_INVALID);
    ROW(bruit_identity_certify("", NULL, "", "a", 0), BRUIT_E_INVALID);
    ROW(bruit_identity_certify("", "", NULL, "a", 0), BRUIT_E_INVALID);
    ROW(bruit_identity_certify("", "", "", NULL, 0), BRUIT_E_INVALID);
    ROW(bruit_certificate_issue(NULL, NULL, NULL, NULL, NULL, 0, NULL, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_certificate_install(NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_revocation_issue(NULL, NULL, NULL, NULL, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_revoke(NULL, ""), BRUIT_E_HANDLE);
    ROW(bruit_keys_install(NULL, secret, sizeof secret, 0, 0, &keys), BRUIT_E_HANDLE);
    ROW(bruit_keys_install(node, NULL, sizeof secret, 0, 0, &keys), BRUIT_E_INVALID);
    OK(bruit_keys_install(node, secret, sizeof secret, 0, 0, NULL));
    ROW(bruit_keys_use(NULL, secret, sizeof secret, 0, 0, &keys), BRUIT_E_HANDLE);
    ROW(bruit_keys_use(node, NULL, sizeof secret, 0, 0, &keys), BRUIT_E_INVALID);
    ROW(bruit_keys_remove(NULL, secret, sizeof secret, 0, 0, &keys), BRUIT_E_HANDLE);
    ROW(bruit_keys_remove(node, NULL, sizeof secret, 0, 0, &keys), BRUIT_E_INVALID);
    OK(bruit_keys_remove(node, secret, sizeof secret, 0, 0, NULL));
    ROW(bruit_keys_use(node, secret, sizeof secret, 0, 0, NULL), BRUIT_E_NOT_FOUND);
    ROW(bruit_keys_list(NULL, 0, 0, &keys), BRUIT_E_HANDLE);
    ROW(bruit_keys_list(node, 0, 0, NULL), BRUIT_E_INVALID);
    NONE(bruit_keys_len(NULL));
    NONE(bruit_keys_at(NULL, 0));
    bruit_keys_free(NULL);
    CHECK(keys == NULL);

    /* collections */
    bruit_data *data = NULL;
    bruit_entries *entries = NULL;
    const bruit_entry *entry = NULL;
    bruit_write write = {0};
    write.size = sizeof write;
    ROW(bruit_data_open(NULL, BRUIT_DATA_MAP, "m", config, &data), BRUIT_E_HANDLE);
    ROW(bruit_data_open(node, BRUIT_DATA_MAP, NULL, config, &data), BRUIT_E_INVALID);
    ROW(bruit_data_open(node, BRUIT_DATA_MAP, "m", config, NULL), BRUIT_E_INVALID);
    OK(bruit_data_open(node, BRUIT_DATA_MAP, "m", NULL, &data));
    ROW(bruit_data_put(NULL, "k", 1, "v", 1), BRUIT_E_HANDLE);
    ROW(bruit_data_put(data, NULL, 1, "v", 1), BRUIT_E_INVALID);
    ROW(bruit_data_put(data, NULL, BRUIT_TEXT, "v", 1), BRUIT_E_INVALID);
    ROW(bruit_data_put(data, "k", 1, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_data_put(data, "k", 1, NULL, BRUIT_TEXT), BRUIT_E_INVALID);
    ROW(bruit_data_add(NULL, "k", 1, 1), BRUIT_E_HANDLE);
    ROW(bruit_data_add(data, NULL, 1, 1), BRUIT_E_INVALID);
    ROW(bruit_data_delete(NULL, "k", 1), BRUIT_E_HANDLE);
    ROW(bruit_data_delete(data, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_data_write(NULL, &write, 1, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_write(data, NULL, 1, &number), BRUIT_E_INVALID);
    OK(bruit_data_write(data, &write, 1, NULL)); /* an empty key and an empty value */
    ROW(bruit_data_wait(NULL, 0, 0, 0), BRUIT_E_HANDLE);
    ROW(bruit_data_get(NULL, "k", 1, &entry), BRUIT_E_HANDLE);
    ROW(bruit_data_get(data, NULL, 1, &entry), BRUIT_E_INVALID);
    EQ(bruit_data_get(data, "", 0, NULL), 1);
    ROW(bruit_data_list(NULL, "k", 1, &entries), BRUIT_E_HANDLE);
    ROW(bruit_data_list(data, NULL, 1, &entries), BRUIT_E_INVALID);
    ROW(bruit_data_list(data, "k", 1, NULL), BRUIT_E_INVALID);
    uint64_t ttl_ms = 0;
    ROW(bruit_data_scan(NULL, "k", 1, NULL, 0, 1, &entries), BRUIT_E_HANDLE);
    ROW(bruit_data_scan(data, NULL, 1, NULL, 0, 1, &entries), BRUIT_E_INVALID);
    ROW(bruit_data_scan(data, "k", 1, NULL, 0, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_ttl(NULL, "k", 1, &ttl_ms), BRUIT_E_HANDLE);
    ROW(bruit_data_ttl(data, NULL, 1, &ttl_ms), BRUIT_E_INVALID);
    ROW(bruit_data_ttl(data, "k", 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_acquire(NULL, "k", 1, 1, 1, &ttl_ms, &ttl_ms), BRUIT_E_HANDLE);
    ROW(bruit_data_acquire(data, NULL, 1, 1, 1, &ttl_ms, &ttl_ms), BRUIT_E_INVALID);
    ROW(bruit_data_acquire(data, "k", 1, 1, 1, NULL, &ttl_ms), BRUIT_E_INVALID);
    ROW(bruit_data_acquire(data, "k", 1, 1, 1, &ttl_ms, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_range(NULL, "k", 1, NULL, 0, 1, &entries), BRUIT_E_HANDLE);
    ROW(bruit_data_range(data, NULL, 1, NULL, 0, 1, &entries), BRUIT_E_INVALID);
    ROW(bruit_data_range(data, "k", 1, NULL, 0, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_wait_durable(NULL, 0, 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_data_touch(NULL, "k", 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_data_touch(data, NULL, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_data_siblings(NULL, "k", 1, &entries), BRUIT_E_HANDLE);
    ROW(bruit_data_siblings(data, NULL, 1, &entries), BRUIT_E_INVALID);
    ROW(bruit_data_siblings(data, "k", 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_on_entry(NULL, "k", 1, 0, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_on_entry(data, NULL, 1, 0, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_on_entry(data, "k", 1, 0, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_data_on_entry(data, "k", 1, 0, null_entry, NULL, NULL, NULL));
    ROW(bruit_register_put(NULL, "v", 1), BRUIT_E_HANDLE);
    ROW(bruit_register_put(data, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_register_get(NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_flag_set(NULL, 1), BRUIT_E_HANDLE);
    ROW(bruit_flag_get(NULL), BRUIT_E_HANDLE);
    ROW(bruit_fence_text(1, NULL, BRUIT_FENCE_TEXT_SIZE, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_every(NULL, "job", 1000, 0, NULL, 0, null_periodic, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_every(node, NULL, 1000, 0, NULL, 0, null_periodic, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_every(node, "job", 1000, 0, NULL, 0, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_cron(NULL, "job", "@daily", NULL, NULL, 0, null_periodic, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_cron(node, NULL, "@daily", NULL, NULL, 0, null_periodic, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_cron(node, "job", NULL, NULL, NULL, 0, null_periodic, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_cron(node, "job", "@daily", NULL, NULL, 0, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_run_once(NULL, "k", 1, 0, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_run_once(data, NULL, 1, 0, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_run_once(data, "k", 1, 0, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_claim(NULL, "k", 1, 0, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_claim(data, NULL, 1, 0, &number), BRUIT_E_INVALID);
    ROW(bruit_data_claim(data, "k", 1, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_check(NULL, "k", 1, 1), BRUIT_E_HANDLE);
    ROW(bruit_data_check(data, NULL, 1, 1), BRUIT_E_INVALID);
    ROW(bruit_data_release(NULL, "k", 1, 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_data_release(data, NULL, 1, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_data_hand_over(NULL, "k", 1, 1, "a", 0), BRUIT_E_HANDLE);
    ROW(bruit_data_hand_over(data, NULL, 1, 1, "a", 0), BRUIT_E_INVALID);
    ROW(bruit_data_hand_over(data, "k", 1, 1, NULL, 0), BRUIT_E_INVALID);
    ROW(bruit_data_claim_with(NULL, "k", 1, 1, 0, 0, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_claim_with(data, NULL, 1, 1, 0, 0, &number), BRUIT_E_INVALID);
    ROW(bruit_data_claim_with(data, "k", 1, 1, 0, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_is_ready_voter(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_voters(NULL, buf, sizeof buf, &len), BRUIT_E_HANDLE);
    ROW(bruit_node_voters(node, NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_node_voters(node, buf, sizeof buf, NULL));
    ROW(bruit_node_set_voters(NULL, "a", 0), BRUIT_E_HANDLE);
    ROW(bruit_node_set_voters(node, NULL, 0), BRUIT_E_INVALID);
    ROW(bruit_node_reset_voters(NULL, "a", 0), BRUIT_E_HANDLE);
    ROW(bruit_node_reset_voters(node, NULL, 0), BRUIT_E_INVALID);
    ROW(bruit_data_claim_async(NULL, "k", 1, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_claim_async(data, NULL, 1, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_claim_async(data, "k", 1, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_claim_with_async(NULL, "k", 1, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_claim_with_async(data, NULL, 1, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_claim_with_async(data, "k", 1, 1, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_release_async(NULL, "k", 1, 1, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_release_async(data, NULL, 1, 1, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_release_async(data, "k", 1, 1, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_hand_over_async(NULL, "k", 1, 1, "a", -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_hand_over_async(data, NULL, 1, 1, "a", -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_hand_over_async(data, "k", 1, 1, NULL, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_hand_over_async(data, "k", 1, 1, "a", -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_write_async(NULL, NULL, 0, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_write_async(data, NULL, 0, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_write_async(data, NULL, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_write_once_async(NULL, "k", 1, NULL, 0, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_purge_async(NULL, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_close_async(NULL, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_close_async(data, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_open_async(NULL, BRUIT_DATA_MAP, "a", NULL, NULL, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_open_async(node, BRUIT_DATA_MAP, NULL, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_open_async(node, BRUIT_DATA_MAP, "a", NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_open_in_async(NULL, BRUIT_DATA_LOG, "a", NULL, NULL, NULL, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_open_in_async(node, BRUIT_DATA_LOG, NULL, NULL, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_open_in_async(node, BRUIT_DATA_LOG, "a", NULL, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_start_async(NULL, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_start_async(node, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_leave_async(NULL, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_leave_async(node, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_stop_async(NULL, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_stop_async(node, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_wait_async(NULL, 0, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_wait_durable_async(NULL, 0, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_wait_async(data, 0, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_wait_durable_async(data, 0, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_set_voters_async(NULL, "a", -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_set_voters_async(node, NULL, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_set_voters_async(node, "a", -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_reset_voters_async(NULL, "a", -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_reset_voters_async(node, NULL, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_reset_voters_async(node, "a", -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_join_async(NULL, NULL, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_join_async(node, NULL, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_join_async(node, NULL, 1, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_settled_async(NULL, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_settled_async(node, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    bruit_config *voting = test_config("voter", "manual");
    bruit_node *voter = NULL;
    bruit_data *agreed = NULL;
    const bruit_condition absent = {.size = sizeof absent, .kind = BRUIT_WHEN_ABSENT};
    const bruit_write empty = {.size = sizeof empty};
    OK(bruit_config_set(voting, "quorum", "voter"));
    OK(bruit_node_new(voting, &voter));
    OK(bruit_config_free(voting));
    OK(bruit_node_start(voter));
    OK(bruit_data_open(voter, BRUIT_DATA_AGREED, "keys", NULL, &agreed));
    ROW(bruit_data_set_lock_delay(NULL, 1), BRUIT_E_HANDLE);
    ROW(bruit_data_transact(NULL, &absent, 1, &empty, 1, 0, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_transact(agreed, NULL, 1, &empty, 1, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_transact(agreed, &absent, 1, NULL, 1, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_transact_async(NULL, &absent, 1, &empty, 1, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_transact_async(agreed, NULL, 1, &empty, 1, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_transact_async(agreed, &absent, 1, NULL, 1, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_transact_async(agreed, &absent, 1, &empty, 1, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_get_consistent(NULL, "k", 1, 1, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_get_consistent(agreed, NULL, 1, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_get_consistent_async(NULL, "k", 1, -1, null_read, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_get_consistent_async(agreed, NULL, 1, -1, null_read, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_get_consistent_async(agreed, "k", 1, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_is_stale(NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_revision(NULL, 1, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_revision(agreed, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_revision_async(NULL, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_revision_async(agreed, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_watch_since(NULL, "k", 1, 0, null_entry, NULL, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_watch_since(agreed, NULL, 1, 0, null_entry, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_watch_since(agreed, "k", 1, 0, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_exchange_async(NULL, NULL, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_exchange_async(data, NULL, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_ping_async(NULL, "a", -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_ping_async(node, NULL, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_ping_async(node, "a", -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_sync_async(NULL, NULL, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_sync_async(node, NULL, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_broadcast_wait_async(NULL, NULL, "x", 1, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_broadcast_wait_async(node, NULL, NULL, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_broadcast_wait_async(node, NULL, "x", 1, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_keys_install_async(NULL, "k", 1, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_keys_install_async(node, NULL, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_keys_install_async(node, "k", 1, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_keys_use_async(NULL, "k", 1, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_keys_use_async(node, NULL, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_keys_use_async(node, "k", 1, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_keys_remove_async(NULL, "k", 1, 0, -1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_keys_remove_async(node, NULL, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_keys_remove_async(node, "k", 1, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_keys_list_async(NULL, 0, -1, null_keys, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_keys_list_async(node, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    OK(bruit_data_close(agreed));
    OK(bruit_node_free(voter));
    ROW(bruit_data_stand(NULL, "k", 1, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_stand(data, NULL, 1, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_stand(data, "k", 1, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_stand(data, "k", 1, null_entry, NULL, NULL, NULL), BRUIT_E_UNSUPPORTED);
    ROW(bruit_data_stand_with(NULL, "k", 1, 0, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_stand_with(data, NULL, 1, 0, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_stand_with(data, "k", 1, 0, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_stand_with(data, "k", 1, 0, null_entry, NULL, NULL, NULL), BRUIT_E_UNSUPPORTED);
    bruit_candidacy candidacy;
    memset(&candidacy, 0, sizeof candidacy);
    candidacy.size = sizeof candidacy;
    ROW(bruit_data_stand_if(NULL, "k", 1, &candidacy, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_stand_if(data, NULL, 1, &candidacy, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_stand_if(data, "k", 1, NULL, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_stand_if(data, "k", 1, &candidacy, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_stand_if(data, "k", 1, &candidacy, null_entry, NULL, NULL, NULL), BRUIT_E_UNSUPPORTED);
    candidacy.tag_count = 1;
    ROW(bruit_data_stand_if(data, "k", 1, &candidacy, null_entry, NULL, NULL, NULL), BRUIT_E_INVALID);
    bruit_data *log = NULL;
    bruit_store store = {0};
    bruit_entry of_log = {0};
    const bruit_entry *compared = &of_log;
    of_log.writer = of_log.version = 1;
    store.size = sizeof store;
    ROW(bruit_data_open_in(NULL, BRUIT_DATA_LOG, "l", config, &store, &log), BRUIT_E_HANDLE);
    ROW(bruit_data_open_in(node, BRUIT_DATA_LOG, NULL, config, &store, &log), BRUIT_E_INVALID);
    ROW(bruit_data_open_in(node, BRUIT_DATA_LOG, "l", NULL, NULL, &log), BRUIT_E_INVALID);
    ROW(bruit_data_open_in(node, BRUIT_DATA_LOG, "l", config, &store, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_open_in(node, BRUIT_DATA_LOG, "l", config, &store, &log), BRUIT_E_INVALID); /* without functions */
    ROW(bruit_store_check(NULL, NULL), BRUIT_E_INVALID);
    OK(bruit_data_open(node, BRUIT_DATA_LOG, "l", NULL, &log));
    ROW(bruit_data_follow(NULL, "r", "t", 1, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_follow(log, NULL, "t", 1, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_follow(log, "r", NULL, 1, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_follow(log, "r", "t", 1, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_data_follow(log, "r", "t", 1, null_entry, NULL, NULL, NULL));
    const bruit_selection selection = {.size = sizeof selection};
    ROW(bruit_data_consume(NULL, "g", NULL, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_consume(log, NULL, NULL, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_consume(log, "g", NULL, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_consume_since(NULL, "g", NULL, 1, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_consume_since(log, NULL, NULL, 1, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_consume_since(log, "g", NULL, 1, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_settle(NULL, compared, BRUIT_JOB_ACK, 0), BRUIT_E_HANDLE);
    ROW(bruit_data_settle(log, NULL, BRUIT_JOB_ACK, 0), BRUIT_E_INVALID);
    ROW(bruit_data_write_once(NULL, "k", 1, NULL, 0, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_write_once(log, NULL, 1, NULL, 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_write_once(log, "k", 1, NULL, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_select(NULL, &selection, null_entry, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_select(log, NULL, null_entry, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_select(log, &selection, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_get_event(NULL, 1, 1, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_log_stats(NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_log_stats(log, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_readers(NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_readers(log, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_write_once_async(log, NULL, 1, NULL, 0, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_write_once_async(log, "k", 1, NULL, 1, 0, -1, null_done, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_write_once_async(log, "k", 1, NULL, 0, 0, -1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_purge_async(log, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_purge(NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_delete_group(NULL, "g", NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_delete_group(log, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_redrive(NULL, "g", NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_data_redrive(log, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_done(NULL, "r", 1), BRUIT_E_HANDLE);
    ROW(bruit_data_done(log, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_data_compare(NULL, compared, compared), BRUIT_E_HANDLE);
    ROW(bruit_data_compare(log, NULL, compared), BRUIT_E_INVALID);
    ROW(bruit_data_compare(log, compared, NULL), BRUIT_E_INVALID);
    bruit_exchange exchange;
    memset(&exchange, 0, sizeof exchange);
    exchange.size = sizeof exchange;
    ROW(bruit_data_exchange(NULL, "a", 0, &exchange), BRUIT_E_HANDLE);
    ROW(bruit_data_exchange(log, "", 0, NULL), BRUIT_E_INVALID);
    ROW(bruit_data_exchange(log, NULL, PATIENCE_MS, &exchange), BRUIT_E_NOT_FOUND);
    ROW(bruit_data_choose_by(NULL, BRUIT_CHOOSE_ROBIN), BRUIT_E_HANDLE);
    ROW(bruit_data_choose_by(log, 99), BRUIT_E_INVALID);
    ROW(bruit_data_on_activity(NULL, 0, "t", 1, "a", null_activity, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_data_on_activity(log, 0, NULL, 1, "a", null_activity, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_on_activity(log, 0, "t", 1, "a", NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_data_on_activity(log, 16, "t", 1, "a", null_activity, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_data_on_activity(log, 0, NULL, 0, NULL, null_activity, NULL, NULL, NULL));
    OK(bruit_data_close(log));
    ROW(bruit_config_add_rule(NULL, "t", "*", "*"), BRUIT_E_HANDLE);
    ROW(bruit_config_add_rule(config, NULL, "*", "*"), BRUIT_E_INVALID);
    ROW(bruit_config_add_rule(config, "t", NULL, "*"), BRUIT_E_INVALID);
    ROW(bruit_config_add_rule(config, "t", "*", NULL), BRUIT_E_INVALID);
    ROW(bruit_clock_compare(NULL, ""), BRUIT_E_INVALID);
    ROW(bruit_clock_compare("", NULL), BRUIT_E_INVALID);
    ROW(bruit_clock_merge(NULL, "", buf, sizeof buf, &len), BRUIT_E_INVALID);
    ROW(bruit_clock_merge("", NULL, buf, sizeof buf, &len), BRUIT_E_INVALID);
    ROW(bruit_clock_merge("", "", NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_clock_merge("", "", buf, sizeof buf, NULL));
    ROW(bruit_clock_increment(NULL, "a", buf, sizeof buf, &len), BRUIT_E_INVALID);
    ROW(bruit_clock_increment("", NULL, buf, sizeof buf, &len), BRUIT_E_INVALID);
    ROW(bruit_clock_increment("", "a", NULL, sizeof buf, &len), BRUIT_E_INVALID);
    OK(bruit_clock_increment("", "a", buf, sizeof buf, NULL));
    ROW(bruit_clock_get(NULL, "a", &number), BRUIT_E_INVALID);
    ROW(bruit_clock_get("", NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_clock_get("", "a", NULL), BRUIT_E_INVALID);
    ROW(bruit_clock_stamp(NULL, 0, &number), BRUIT_E_INVALID);
    ROW(bruit_clock_stamp(&number, 0, NULL), BRUIT_E_INVALID);
    CHECK(bruit_entry_ref(NULL) == NULL);
    bruit_entry_unref(NULL);
    NONE(bruit_entries_len(NULL));
    NONE(bruit_entries_at(NULL, 0));
    bruit_entries_free(NULL);
    CHECK(entries == NULL && entry == NULL);
    OK(bruit_data_close(data));
    ROW(bruit_data_close(NULL), BRUIT_E_HANDLE);

    /* messages */
    bruit_out parcel;
    bruit_message *reply = NULL, *got[1];
    memset(&parcel, 0, sizeof parcel);
    parcel.size = sizeof parcel;
    ROW(bruit_node_broadcast(NULL, "t", "x", 1, 0), BRUIT_E_HANDLE);
    OK(bruit_node_broadcast(node, NULL, "x", 1, 0));
    ROW(bruit_node_broadcast(node, "t", NULL, 1, 0), BRUIT_E_INVALID);
    const char *const except[] = {"somebody"};
    uint64_t numbered = 0;
    ROW(bruit_node_broadcast_with(NULL, "t", "x", 1, 0, except, 1, &numbered), BRUIT_E_HANDLE);
    OK(bruit_node_broadcast_with(node, NULL, "x", 1, 0, except, 1, &numbered));
    ROW(bruit_node_broadcast_with(node, "t", NULL, 1, 0, except, 1, &numbered), BRUIT_E_INVALID);
    ROW(bruit_node_broadcast_with(node, "t", "x", 1, 0, NULL, 1, &numbered), BRUIT_E_INVALID);
    OK(bruit_node_broadcast_with(node, "t", "x", 1, 0, except, 1, NULL));
    CHECK(numbered > 0);
    size_t reached = 9, listed = 9;
    ROW(bruit_node_broadcast_wait(NULL, "t", "x", 1, 0, 0, &reached, &listed), BRUIT_E_HANDLE);
    OK(bruit_node_broadcast_wait(node, NULL, "x", 1, 0, 0, &reached, &listed));
    ROW(bruit_node_broadcast_wait(node, "t", NULL, 1, 0, 0, &reached, &listed), BRUIT_E_INVALID);
    OK(bruit_node_broadcast_wait(node, "t", "x", 1, 0, 0, NULL, &listed));
    OK(bruit_node_broadcast_wait(node, "t", "x", 1, 0, 0, &reached, NULL));
    CHECK(reached == 0 && listed == 0);
    ROW(bruit_node_send(NULL, "null", "t", "x", 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_send(node, NULL, "t", "x", 1, 0), BRUIT_E_INVALID);
    OK(bruit_node_send(node, "null", NULL, "x", 1, 0));
    ROW(bruit_node_send(node, "null", "t", NULL, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_node_submit(NULL, &parcel, 1), BRUIT_E_HANDLE);
    ROW(bruit_node_submit(node, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_node_request(NULL, "null", "t", "x", 1, 10, &reply), BRUIT_E_HANDLE);
    ROW(bruit_node_request(node, NULL, "t", "x", 1, 10, &reply), BRUIT_E_INVALID);
    ROW(bruit_node_request(node, "null", NULL, "x", 1, 10, &reply), BRUIT_E_NO_HANDLER);
    ROW(bruit_node_request(node, "null", "t", NULL, 1, 10, &reply), BRUIT_E_INVALID);
    ROW(bruit_node_request(node, "null", "t", "x", 1, 10, NULL), BRUIT_E_NO_HANDLER);
    ROW(bruit_node_request_start(NULL, &parcel, null_reply, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_node_request_start(node, NULL, null_reply, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_request_start(node, &parcel, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_request_start(node, &parcel, null_reply, NULL, NULL, NULL), BRUIT_E_INVALID);
    bruit_query question;
    memset(&question, 0, sizeof question);
    question.size = sizeof question;
    ROW(bruit_node_query_start(NULL, &question, null_answer, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_node_query_start(node, NULL, null_answer, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_query_start(node, &question, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_node_query_start(node, &question, null_answer, NULL, NULL, NULL));
    ROW(bruit_node_cancel(NULL, 1), BRUIT_E_HANDLE);
    ROW(bruit_node_on_message(NULL, "t", null_message, NULL, NULL, &number), BRUIT_E_HANDLE);
    OK(bruit_node_on_message(node, NULL, null_message, NULL, NULL, NULL));
    ROW(bruit_node_on_message(node, "t", NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_on_message_with(NULL, "t", 0, null_message, NULL, NULL, &number), BRUIT_E_HANDLE);
    OK(bruit_node_on_message_with(node, NULL, BRUIT_HISTORY, null_message, NULL, NULL, NULL));
    ROW(bruit_node_on_message_with(node, "t", 0, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_on_validate(NULL, "t", null_validate, NULL, NULL, &number), BRUIT_E_HANDLE);
    OK(bruit_node_on_validate(node, NULL, null_validate, NULL, NULL, NULL));
    ROW(bruit_node_on_validate(node, "t", NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_recv(NULL, got, 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_recv(node, NULL, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_node_kept(NULL, "t", got, 1), BRUIT_E_HANDLE);
    ROW(bruit_node_kept(node, "t", NULL, 1), BRUIT_E_INVALID);
    EQ(bruit_node_kept(node, NULL, got, 1), 3);
    char through[256];
    size_t through_len = 9;
    ROW(bruit_message_through(NULL, through, sizeof through, &through_len), BRUIT_E_INVALID);
    ROW(bruit_message_through(got[0], NULL, 1, &through_len), BRUIT_E_INVALID);
    OK(bruit_message_through(got[0], through, sizeof through, NULL));
    bruit_message_unref(got[0]);
    CHECK(bruit_message_ref(NULL) == NULL);
    bruit_message_unref(NULL);
    ROW(bruit_message_reply(NULL, "x", 1), BRUIT_E_INVALID);
    ROW(bruit_message_reply(NULL, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_message_fail(NULL, BRUIT_E_REMOTE, "x"), BRUIT_E_INVALID);
    ROW(bruit_message_fail(NULL, BRUIT_E_REMOTE, NULL), BRUIT_E_INVALID);
    CHECK(reply == NULL);

    /* one member at once, and the overlay */
    bruit_synced synced;
    memset(&synced, 0, sizeof synced);
    synced.size = sizeof synced;
    ROW(bruit_node_ping(NULL, "null", 10, &numbered), BRUIT_E_HANDLE);
    ROW(bruit_node_ping(node, NULL, 10, &numbered), BRUIT_E_INVALID);
    OK(bruit_node_ping(node, "null", 10, NULL));
    ROW(bruit_node_sync(NULL, "null", 10, &synced), BRUIT_E_HANDLE);
    ROW(bruit_node_sync(node, NULL, 10, &synced), BRUIT_E_NOT_FOUND);
    ROW(bruit_node_sync(node, "nobody", 10, NULL), BRUIT_E_NOT_FOUND);
    ROW(bruit_node_on_gossip(NULL, null_gossip, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_node_on_gossip(node, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_node_on_gossip(node, null_gossip, NULL, NULL, NULL));
    ROW(bruit_node_on_gossip_with(NULL, BRUIT_TRACE_TICKS, null_gossip, NULL, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_on_gossip_with(node, BRUIT_TRACE_TICKS, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_suspect(NULL, "b"), BRUIT_E_HANDLE);
    ROW(bruit_node_suspect(node, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_shuffle(NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_refusal(NULL, NULL, 0, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_refusal(node, NULL, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_set_compressor(NULL, null_compress, null_compress, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_set_compressor(node, NULL, null_compress, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_set_compressor(node, null_compress, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_set_peer_store(NULL, NULL, NULL, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_set_peer_store(node, NULL, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_set_peer_store(node, null_load, NULL, NULL, NULL), BRUIT_E_INVALID);
    const void *payload = "x";
    const size_t payload_len = 1;
    ROW(bruit_node_broadcast_many(NULL, "t", &payload, &payload_len, 1, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_broadcast_many(node, "t", NULL, &payload_len, 1, 0), BRUIT_E_INVALID);
    ROW(bruit_node_broadcast_many(node, "t", &payload, NULL, 1, 0), BRUIT_E_INVALID);
    OK(bruit_node_broadcast_many(node, NULL, &payload, &payload_len, 1, 0));
    bruit_about about;
    memset(&about, 0, sizeof about);
    ROW(bruit_node_about(node, "null", &about), BRUIT_E_INVALID);
    about.size = sizeof about;
    ROW(bruit_node_about(NULL, "null", &about), BRUIT_E_HANDLE);
    ROW(bruit_node_about(node, NULL, &about), BRUIT_E_INVALID);
    ROW(bruit_node_about(node, "null", NULL), BRUIT_E_INVALID);
    OK(bruit_node_about(node, "null", &about));
    ROW(bruit_node_neighbours(NULL, through, sizeof through, &through_len), BRUIT_E_HANDLE);
    ROW(bruit_node_neighbours(node, NULL, 1, &through_len), BRUIT_E_INVALID);
    EQ(bruit_node_neighbours(node, through, sizeof through, NULL), 0);
    ROW(bruit_node_passive_view(NULL, through, sizeof through, &through_len), BRUIT_E_HANDLE);
    ROW(bruit_node_passive_view(node, NULL, 1, &through_len), BRUIT_E_INVALID);
    EQ(bruit_node_passive_view(node, through, sizeof through, NULL), 0);

    /* members */
    bruit_members *other = NULL;
    ROW(bruit_node_members(NULL, &other), BRUIT_E_HANDLE);
    ROW(bruit_node_members(node, NULL), BRUIT_E_INVALID);
    NONE(bruit_node_view(NULL));
    NONE(bruit_members_len(NULL));
    NONE(bruit_members_view(NULL));
    ROW(bruit_members_json(NULL, NULL, 0, NULL), BRUIT_E_INVALID);
    NONE(bruit_members_local(NULL));
    NONE(bruit_members_at(NULL, 0));
    NONE(bruit_members_find(NULL, "null"));
    NONE(bruit_members_find(members, NULL));
    NONE(bruit_members_with(NULL, "role", members_out, 1));
    NONE(bruit_members_with(members, NULL, members_out, 1));
    NONE(bruit_members_with(members, "role", NULL, 1));
    EQ(bruit_members_with(members, "role", NULL, 0), 1);
    const char *const any_tag[] = {"role"};
    NONE(bruit_members_random(NULL, any_tag, 1, members_out, 1));
    NONE(bruit_members_random(members, NULL, 1, members_out, 1));
    NONE(bruit_members_random(members, any_tag, 1, NULL, 1));
    EQ(bruit_members_random(members, NULL, 0, members_out, 1), 0);
    ROW(bruit_member_meta(NULL, "role", &value, &len), BRUIT_E_INVALID);
    ROW(bruit_member_meta(local, NULL, &value, &len), BRUIT_E_INVALID);
    OK(bruit_member_meta(local, "role", NULL, &len));
    OK(bruit_member_meta(local, "role", &value, NULL));
    NONE(bruit_member_meta_len(NULL));
    ROW(bruit_member_meta_at(NULL, 0, &key, &value, &len), BRUIT_E_INVALID);
    OK(bruit_member_meta_at(local, 0, NULL, &value, &len));
    OK(bruit_member_meta_at(local, 0, &key, NULL, &len));
    OK(bruit_member_meta_at(local, 0, &key, &value, NULL));
    bruit_members_free(NULL);

    /* rings and groups */
    const char *tag = "role";
    bruit_ring *ring = NULL;
    ROW(bruit_ring_new(NULL, &tag, 1, &ring), BRUIT_E_INVALID);
    ROW(bruit_ring_new(members, NULL, 1, &ring), BRUIT_E_INVALID);
    ROW(bruit_ring_new(members, &tag, 1, NULL), BRUIT_E_INVALID);
    OK(bruit_ring_new(members, NULL, 0, &ring));
    NONE(bruit_ring_owner(NULL, "key", 3));
    NONE(bruit_ring_owner(ring, NULL, 3));
    CHECK(bruit_ring_owner(ring, NULL, 0) != NULL);
    NONE(bruit_ring_owners(NULL, "key", 3, members_out, 1));
    NONE(bruit_ring_owners(ring, NULL, 3, members_out, 1));
    NONE(bruit_ring_owners(ring, "key", 3, NULL, 1));
    EQ(bruit_ring_owners(ring, "key", 3, NULL, 0), 1);
    ROW(bruit_ring_moved(NULL, ring, "key", 3), BRUIT_E_INVALID);
    ROW(bruit_ring_moved(ring, NULL, "key", 3), BRUIT_E_INVALID);
    ROW(bruit_ring_moved(ring, ring, NULL, 3), BRUIT_E_INVALID);
    bruit_ring_free(NULL);
    bruit_ring_free(ring);
    bruit_group *group = NULL;
    ROW(bruit_group_new(NULL, 1, 0, &group), BRUIT_E_INVALID);
    ROW(bruit_group_new(&tag, 1, 0, NULL), BRUIT_E_INVALID);
    OK(bruit_group_new(NULL, 0, 0, &group));
    ROW(bruit_group_update(NULL, members, null_change, NULL), BRUIT_E_INVALID);
    ROW(bruit_group_update(group, NULL, null_change, NULL), BRUIT_E_INVALID);
    ROW(bruit_group_update(group, members, NULL, NULL), BRUIT_E_INVALID);
    EQ(bruit_group_update(group, members, null_change, NULL), 1);
    NONE(bruit_group_len(NULL));
    void *kept = NULL;
    NONE(bruit_group_at(NULL, 0, &kept));
    CHECK(bruit_group_at(group, 0, NULL) != NULL);
    bruit_group_free(NULL);
    bruit_group_free(group);

    /* texts */
    bruit_data *notes = NULL;
    const bruit_entry *text = NULL;
    bruit_anchor anchor;
    size_t place = 0;
    OK(bruit_data_open(node, BRUIT_DATA_TEXT, "notes", NULL, &notes));
    ROW(bruit_text_insert(NULL, 0, "x", 1), BRUIT_E_HANDLE);
    ROW(bruit_text_insert(notes, 0, NULL, 1), BRUIT_E_INVALID);
    OK(bruit_text_insert(notes, 0, NULL, 0));
    ROW(bruit_text_delete(NULL, 0, 0), BRUIT_E_HANDLE);
    ROW(bruit_text_len(NULL, &place), BRUIT_E_HANDLE);
    ROW(bruit_text_len(notes, NULL), BRUIT_E_INVALID);
    ROW(bruit_text_read(NULL, 0, 1, &text), BRUIT_E_HANDLE);
    ROW(bruit_text_read(notes, 0, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_text_anchor(NULL, 0, &anchor), BRUIT_E_HANDLE);
    ROW(bruit_text_anchor(notes, 0, NULL), BRUIT_E_INVALID);
    OK(bruit_text_anchor(notes, 0, &anchor));
    ROW(bruit_text_insert_at(NULL, &anchor, "x", 1), BRUIT_E_HANDLE);
    ROW(bruit_text_insert_at(notes, NULL, "x", 1), BRUIT_E_INVALID);
    ROW(bruit_text_insert_at(notes, &anchor, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_text_delete_at(NULL, &anchor, 1), BRUIT_E_HANDLE);
    ROW(bruit_text_delete_at(notes, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_text_position(NULL, &anchor, &place), BRUIT_E_HANDLE);
    ROW(bruit_text_position(notes, NULL, &place), BRUIT_E_INVALID);
    ROW(bruit_text_position(notes, &anchor, NULL), BRUIT_E_INVALID);
    ROW(bruit_text_on_edit(NULL, 0, null_edit, NULL, NULL, &number), BRUIT_E_HANDLE);
    ROW(bruit_text_on_edit(notes, 0, NULL, NULL, NULL, &number), BRUIT_E_INVALID);
    OK(bruit_text_on_edit(notes, 0, null_edit, NULL, NULL, NULL));
    OK(bruit_data_close(notes));

    /* caches */
    bruit_data *cache = NULL;
    bruit_cache_op op = {.size = sizeof op, .kind = BRUIT_CACHE_GET};
    bruit_cache_result result = {.size = sizeof result};
    bruit_cache_stats cache_stats = {.size = sizeof cache_stats};
    bruit_node *owner = test_started("owner", "thread");
    OK(bruit_data_open(owner, BRUIT_DATA_CACHE, "pages", NULL, &cache));
    ROW(bruit_cache_set(NULL, "k", 1, "v", 1, 0, 1), BRUIT_E_HANDLE);
    ROW(bruit_cache_set(cache, NULL, 1, "v", 1, 0, 1), BRUIT_E_INVALID);
    ROW(bruit_cache_set(cache, "k", 1, NULL, 1, 0, 1), BRUIT_E_INVALID);
    OK(bruit_cache_set(cache, NULL, 0, NULL, 0, 0, PATIENCE_MS));
    ROW(bruit_cache_get(NULL, "k", 1, 1, &text), BRUIT_E_HANDLE);
    ROW(bruit_cache_get(cache, NULL, 1, 1, &text), BRUIT_E_INVALID);
    EQ(bruit_cache_get(cache, NULL, 0, PATIENCE_MS, NULL), 1);
    ROW(bruit_cache_delete(NULL, "k", 1, 1), BRUIT_E_HANDLE);
    ROW(bruit_cache_delete(cache, NULL, 1, 1), BRUIT_E_INVALID);
    ROW(bruit_cache_run(NULL, &op, 1, 1, &result), BRUIT_E_HANDLE);
    ROW(bruit_cache_run(cache, NULL, 1, 1, &result), BRUIT_E_INVALID);
    EQ(bruit_cache_run(cache, &op, 1, PATIENCE_MS, NULL), 1);
    EQ(bruit_cache_run(cache, NULL, 0, PATIENCE_MS, NULL), 0);
    ROW(bruit_cache_run_async(NULL, &op, 1, 1, null_results, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_cache_run_async(cache, NULL, 1, 1, null_results, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_cache_run_async(cache, &op, 1, 1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_cache_clear(NULL, 1), BRUIT_E_HANDLE);
    ROW(bruit_cache_clear_async(NULL, 1, null_done, NULL, NULL), BRUIT_E_HANDLE);
    ROW(bruit_cache_clear_async(cache, 1, NULL, NULL, NULL), BRUIT_E_INVALID);
    ROW(bruit_cache_get_stats(NULL, &cache_stats), BRUIT_E_HANDLE);
    ROW(bruit_cache_get_stats(cache, NULL), BRUIT_E_INVALID);
    OK(bruit_data_close(cache));
    OK(bruit_node_free(owner));

    /* tests */
    ROW(bruit_node_cut(NULL, node, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_cut(node, NULL, 0), BRUIT_E_HANDLE);
    ROW(bruit_node_heal(NULL, node), BRUIT_E_HANDLE);
    ROW(bruit_node_heal(node, NULL), BRUIT_E_HANDLE);
    OK(bruit_node_heal(NULL, NULL));

    /* stats */
    stats.size = sizeof stats;
    ROW(bruit_node_stats(NULL, &stats), BRUIT_E_HANDLE);
    ROW(bruit_node_stats(node, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_metrics(NULL, NULL, 0, NULL), BRUIT_E_HANDLE);
    ROW(bruit_node_metrics(node, NULL, 1, NULL), BRUIT_E_INVALID);
    ROW(bruit_node_metrics(node, NULL, 0, NULL), BRUIT_E_BUFFER);
    ROW(bruit_node_counters(NULL, &counter, 1), BRUIT_E_HANDLE);
    ROW(bruit_node_counters(node, NULL, 1), BRUIT_E_INVALID);
    ROW(bruit_node_stat(NULL, "acks", &number), BRUIT_E_HANDLE);
    ROW(bruit_node_stat(node, NULL, &number), BRUIT_E_INVALID);
    ROW(bruit_node_stat(node, "acks", NULL), BRUIT_E_INVALID);

    CHECK(other == NULL && event == NULL);
    bruit_members_free(members);
    OK(bruit_node_members(node, &members));
    EQ(bruit_member_meta(bruit_members_local(members), "gone", NULL, NULL), BRUIT_E_NOT_FOUND);
    bruit_members_free(members);
    OK(bruit_node_free(node));
    OK(bruit_config_free(config));
}
