/* Blocking calls on a thread with a cancel check. */
#include "test.h"

#define T BRUIT_TEXT

/* The call blocks until its third check. */
#define CANCELED(call) \
    do { \
        checks_left = 3; \
        EQ(call, BRUIT_E_CANCELED); \
        CHECK(checks_left == 0 && strstr(bruit_last_error(), "cancel check") != NULL); \
        checks_left = -1; \
    } while (0)

static int checks_left = -1;

static int count_down(void *left) {
    return *(int *)left > 0 ? --*(int *)left == 0 : *(int *)left == 0;
}

static bruit_node *member(const char *name, const char *dispatch) {
    bruit_node *node;
    bruit_config *config = test_config(name, dispatch);
    OK(bruit_config_set(config, "quorum", "voter"));
    OK(bruit_config_set(config, "quorum_lease", test_few ? "10s" : "3s"));
    OK(bruit_config_set(config, "max_requests", "1"));
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    OK(bruit_node_start(node));
    return node;
}

static void ignore_message(const bruit_message *message, void *user) {
    (void)message, (void)user;
}

static void ignore_stream(bruit_stream *stream, void *user) {
    (void)user;
    bruit_stream_close(stream);
}

void test_canceled_calls(void) {
    static char chunk[1 << 16];
    bruit_data *ours, *theirs, *map, *log;
    bruit_message *reply;
    bruit_stream *stream;
    uint64_t fence, other;
    int result;
    /* The voter never dispatches, so it neither answers requests nor reads. */
    bruit_node *voter = member("voter", "manual"), *node = member("node", "thread");
    OK(bruit_node_on_message(voter, "topic", ignore_message, NULL, NULL, NULL));
    OK(bruit_node_on_stream(voter, "topic", ignore_stream, NULL, NULL, NULL));
    bruit_set_cancel_check(count_down, &checks_left);
    test_join(node, voter);

    /* A canceled claim leaves the queue. */
    OK(bruit_data_open(voter, BRUIT_DATA_AGREED, "locks", NULL, &theirs));
    OK(bruit_data_open(node, BRUIT_DATA_AGREED, "locks", NULL, &ours));
    OK(bruit_data_claim(theirs, "k", T, -1, &fence));
    CANCELED(bruit_data_claim(ours, "k", T, -1, &other));
    OK(bruit_data_release(theirs, "k", T, fence, -1));
    OK(bruit_data_claim(theirs, "k", T, PATIENCE_MS, &fence));

    /* A canceled request frees its slot, and a timeout is still a timeout. */
    CANCELED(bruit_node_request(node, "voter", "topic", "?", 1, -1, &reply));
    EQ(bruit_node_request(node, "voter", "topic", "?", 1, 50, &reply), BRUIT_E_TIMEOUT);

    OK(bruit_data_open(node, BRUIT_DATA_MAP, "map", NULL, &map));
    OK(bruit_data_open(node, BRUIT_DATA_LOG, "log", NULL, &log));
    OK(bruit_data_put(map, "k", T, "v", T));
    OK(bruit_data_put(log, "k", T, "v", T));
    CANCELED(bruit_data_wait(map, 0, 1, -1));
    CANCELED(bruit_data_wait(log, 0, 1, -1));

    OK(bruit_node_open_stream(node, "voter", "topic", 0, &stream));
    CANCELED(bruit_stream_read(stream, chunk, sizeof chunk, -1));
    EQ(bruit_stream_read(stream, chunk, sizeof chunk, 50), BRUIT_E_TIMEOUT);
    checks_left = 0;
    while ((result = bruit_stream_write(stream, chunk, sizeof chunk, -1)) > 0)
        continue;
    EQ(result, BRUIT_E_CANCELED);
    while ((result = bruit_node_send(node, "voter", "topic", chunk, sizeof chunk, BRUIT_RELIABLE | BRUIT_WAIT)) == BRUIT_OK)
        continue;
    EQ(result, BRUIT_E_CANCELED);

    /* Calls that do not wait, and those that clean up, ignore the check. */
    EQ(bruit_data_wait(map, 0, 1, 0), BRUIT_E_TIMEOUT);
    OK(bruit_data_put(map, "k", T, "w", T));
    OK(bruit_stream_close(stream));
    OK(bruit_data_close(map));
    OK(bruit_data_close(log));
    OK(bruit_data_close(ours));
    OK(bruit_node_free(node));
    bruit_set_cancel_check(NULL, NULL);
    OK(bruit_data_release(theirs, "k", T, fence, -1));
    OK(bruit_data_close(theirs));
    OK(bruit_node_free(voter));
}
