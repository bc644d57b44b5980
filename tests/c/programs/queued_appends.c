/* Prints the events of a stored log, then appends numbers from argv[2] on and purges without blocking, and prints each confirmation. */
#define _POSIX_C_SOURCE 200809L
#include <bruit.h>

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define CHECK(call) ((call) >= 0 ? (void)0 : _exit(dprintf(2, "line %d: %s\n", __LINE__, bruit_last_error()) != 0))

enum { IN_FLIGHT = 200, PURGE_EVERY = 500 };

static int pending, is_ready;

static void on_event(const bruit_entry *event, void *user) {
    (void)user;
    if (event->kind == BRUIT_ENTRY_PUT)
        printf("stored %s\n", (const char *)event->value);
    is_ready |= event->kind == BRUIT_ENTRY_READY;
}

/* `user` is the event's number, or for a purge that of the next event, negated. */
static void on_done(int status, uint64_t result, void *user) {
    (void)result;
    CHECK(status);
    printf("%s %d\n", (intptr_t)user < 0 ? "purged" : "appended", abs((int)(intptr_t)user));
    pending--;
}

int main(int argc, char **argv) {
    bruit_config *config;
    bruit_node *node;
    bruit_data *log;
    uint64_t subscription;
    char text[20];
    alarm(100);
    setvbuf(stdout, NULL, _IOLBF, 0);
    CHECK(argc - 3);
    CHECK(bruit_config_new(&config));
    CHECK(bruit_config_set(config, "name", "a"));
    CHECK(bruit_config_set(config, "bind", "127.0.0.1:0"));
    CHECK(bruit_config_set(config, "dispatch", "manual"));
    CHECK(bruit_config_set(config, "data_dir", argv[1]));
    CHECK(bruit_node_new(config, &node));
    CHECK(bruit_node_start(node));
    CHECK(bruit_data_open(node, BRUIT_DATA_LOG, "orders", NULL, &log));
    CHECK(bruit_data_on_entry(log, NULL, 0, 0, on_event, NULL, NULL, &subscription));
    while (!is_ready)
        if (bruit_node_wait(node, -1) > 0)
            bruit_node_dispatch(node, 0);
    CHECK(bruit_node_unsubscribe(node, subscription));
    for (intptr_t next = atoi(argv[2]);; bruit_node_dispatch(node, 0)) {
        for (; pending < IN_FLIGHT; pending++, next++) {
            bruit_write write = {.size = sizeof write, .key = "paid", .key_len = BRUIT_TEXT, .value = text, .len = BRUIT_TEXT};
            snprintf(text, sizeof text, "%d", (int)next);
            if (next % PURGE_EVERY == 0) {
                CHECK(bruit_data_purge_async(log, on_done, (void *)-next, NULL));
                pending++;
            }
            CHECK(bruit_data_write_async(log, &write, 1, 0, -1, on_done, (void *)next, NULL));
        }
        bruit_node_wait(node, -1);
    }
}
