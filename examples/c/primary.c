/* Primary/standby failover with a fenced lock. One process writes to a store; if it exits, hangs or is partitioned,
 * a standby takes over.
 *
 *     ./primary store 127.0.0.1:18946 log.txt     the store, which appends lines to a file
 *     ./primary ann 127.0.0.1:18946               in another terminal: ann becomes primary and writes
 *     ./primary ben 127.0.0.1:18946               in a third: ben is on standby. Stop ann with Ctrl-C, Ctrl-Z or kill -9
 *
 * A paused primary believes that it holds the lock until it next checks. Every write therefore carries the lock's
 * fencing token, and the store rejects tokens lower than the highest that it has seen.
 *
 * The store is the only voter here, because without it there is nothing to write to. With an external store, use
 * three or five voters, so that the lock works while a majority of them is up. */
#define _POSIX_C_SOURCE 200809L
#include <bruit.h>

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static volatile sig_atomic_t ends;

static void on_signal(int number) {
    (void)number;
    ends = 1;
}

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

static void pause_briefly(void) {
    const struct timespec time = {0, 200000000};
    nanosleep(&time, NULL);
}

static bruit_node *join(const char *name, const char *bind, const char *seed) {
    char options[1024];
    bruit_node *node;
    /* The lease is how long a silent primary keeps the lock. */
    snprintf(options, sizeof options,
             "name = %s\n bind = %s\n seeds = [%s]\n quorum = store\n quorum_lease = 2s\n profile = local", name, bind, seed);
    check(bruit_join(options, 10000, &node), "join");
    return node;
}

struct store {
    FILE *file;
    uint64_t fence; /* the highest token seen; every line starts with its token, so a restart recovers it */
};

/* A request is "TOKEN TEXT". */
static void on_write(const bruit_message *message, void *user) {
    struct store *store = user;
    char line[256], refusal[64];
    if (message->len >= sizeof line) {
        bruit_message_fail(message, BRUIT_E_TOO_BIG, "expected at most 255 bytes");
        return;
    }
    memcpy(line, message->data, message->len);
    line[message->len] = '\0';
    uint64_t fence = strtoull(line, NULL, 10);
    if (fence < store->fence) {
        snprintf(refusal, sizeof refusal, "stale fencing token: already saw %" PRIu64, store->fence);
        bruit_message_fail(message, BRUIT_E_LOST, refusal);
        return;
    }
    store->fence = fence;
    if (fprintf(store->file, "%s\n", line) < 0 || fflush(store->file) != 0)
        bruit_message_fail(message, BRUIT_E_IO, "cannot write the file");
    else
        bruit_message_reply(message, "", 0);
}

static int run_store(const char *bind, const char *path) {
    struct store store = {fopen(path, "a+"), 0};
    char line[256], address[64];
    if (store.file == NULL) {
        perror(path);
        return 1;
    }
    while (fgets(line, sizeof line, store.file) != NULL)
        store.fence = strtoull(line, NULL, 10);
    bruit_node *node = join("store", bind, "");
    check(bruit_node_on_message(node, "write", on_write, &store, NULL, NULL), "listen");
    check(bruit_node_address(node, address, sizeof address, NULL), "address");
    printf("store is at %s\n", address);
    while (!ends)
        pause_briefly();
    bruit_node_leave(node, 2000);
    check(bruit_node_free(node), "free");
    return fclose(store.file) != 0;
}

/* Writes for as long as this process holds the lock. */
static void lead(bruit_node *node, bruit_data *locks, const char *name, uint64_t fence) {
    char line[256];
    printf("%s is primary with fencing token %" PRIu64 "\n", name, fence);
    for (int n = 1; !ends && bruit_data_check(locks, "writer", BRUIT_TEXT, fence) == BRUIT_OK; n++) {
        bruit_message *reply;
        int len = snprintf(line, sizeof line, "%" PRIu64 " %s writes line %d", fence, name, n);
        int rc = bruit_node_request(node, "store", "write", line, (size_t)len, 1000, &reply);
        if (rc == BRUIT_OK) {
            bruit_message_unref(reply);
            printf("%s wrote line %d\n", name, n);
        } else {
            printf("%s: cannot write line %d: %s\n", name, n, bruit_last_error());
        }
        pause_briefly();
    }
    /* Returns BRUIT_E_LOST, harmlessly, if the lease has already expired. */
    bruit_data_release(locks, "writer", BRUIT_TEXT, fence, 2000);
    printf("%s is no longer primary\n", name);
}

static int run_writer(const char *name, const char *seed) {
    bruit_node *node = join(name, "127.0.0.1:0", seed);
    bruit_data *locks;
    uint64_t fence;
    check(bruit_data_open(node, BRUIT_DATA_AGREED, "locks", NULL, &locks), "open");
    printf("%s is on standby\n", name);
    while (!ends) {
        /* A short timeout, so that the loop notices signals promptly. */
        int rc = bruit_data_claim(locks, "writer", BRUIT_TEXT, 500, &fence);
        if (rc == BRUIT_OK)
            lead(node, locks, name, fence);
        else if (rc != BRUIT_E_TIMEOUT && rc != BRUIT_E_NO_QUORUM)
            check(rc, "claim");
    }
    check(bruit_data_close(locks), "close");
    bruit_node_leave(node, 2000);
    return bruit_node_free(node) < 0;
}

int main(int argc, char **argv) {
    struct sigaction action;
    memset(&action, 0, sizeof action);
    action.sa_handler = on_signal;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (argc == 4 && strcmp(argv[1], "store") == 0)
        return run_store(argv[2], argv[3]);
    if (argc == 3)
        return run_writer(argv[1], argv[2]);
    fprintf(stderr, "usage: primary store HOST:PORT FILE | primary NAME SEED\n");
    return 2;
}
