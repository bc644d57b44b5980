/* A distributed rate limit: three replicas share a budget of 100 requests per second, however the load is spread.
 *
 *     ./rate_limit [SECONDS]           runs for 5 seconds by default
 *
 * Here each replica is a thread with its own node. In a real service, each would be a process. */
#define _POSIX_C_SOURCE 200809L
#include <bruit.h>

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define REPLICAS 3
#define LIMIT 100 /* requests per second, across all replicas */

struct replica {
    bruit_node *node;
    bruit_data *served; /* requests served by all replicas in the last second */
    double until;
    long own, requests;
};

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

/* Reads the total from the local replica, without touching the network. */
static int64_t served_by_all(const struct replica *r) {
    const bruit_entry *entry;
    int64_t sum = 0; /* the key is absent after a second without requests */
    int found = bruit_data_get(r->served, "api", BRUIT_TEXT, &entry);
    check(found, "get");
    if (found) {
        sum = entry->number;
        bruit_entry_unref(entry);
    }
    return sum;
}

/* Increments take a moment to replicate, so the replicas together may slightly exceed LIMIT. */
static int may_serve(struct replica *r) {
    if (served_by_all(r) >= LIMIT)
        return 0;
    check(bruit_data_add(r->served, "api", BRUIT_TEXT, 1), "add");
    return 1;
}

/* Simulates clients that send far more than the limit. */
static void *serve(void *user) {
    struct replica *r = user;
    const struct timespec pause = {0, 2000000};
    for (; now() < r->until; r->requests++) {
        r->own += may_serve(r);
        nanosleep(&pause, NULL);
    }
    return NULL;
}

static void start(struct replica *r, int number, const char *seed) {
    char options[256];
    bruit_config *config;
    snprintf(options, sizeof options, "name = replica%d\n bind = 127.0.0.1:0\n seeds = [%s]\n profile = local", number, seed);
    check(bruit_join(options, 10000, &r->node), "join");

    /* A sliding-window counter includes only recent increments. */
    check(bruit_config_new(&config), "config");
    check(bruit_config_set(config, "window", "1s"), "window");
    check(bruit_data_open(r->node, BRUIT_DATA_COUNTER, "served", config, &r->served), "open");
    check(bruit_config_free(config), "config");
}

int main(int argc, char **argv) {
    struct replica replicas[REPLICAS];
    pthread_t threads[REPLICAS];
    char seed[64] = "";
    double seconds = argc > 1 ? atof(argv[1]) : 5;
    if (seconds <= 0) {
        fprintf(stderr, "usage: rate_limit [SECONDS]\n");
        return 2;
    }
    memset(replicas, 0, sizeof replicas);
    for (int n = 0; n < REPLICAS; n++) {
        start(&replicas[n], n + 1, seed);
        if (n == 0)
            check(bruit_node_address(replicas[0].node, seed, sizeof seed, NULL), "address");
    }

    double began = now();
    for (int n = 0; n < REPLICAS; n++) {
        replicas[n].until = began + seconds;
        if (pthread_create(&threads[n], NULL, serve, &replicas[n]) != 0)
            return 1;
    }
    long own = 0;
    for (int n = 0; n < REPLICAS; n++) {
        pthread_join(threads[n], NULL);
        printf("replica%d served %ld of %ld requests\n", n + 1, replicas[n].own, replicas[n].requests);
        own += replicas[n].own;
    }
    double took = now() - began;
    printf("total %ld in %.1f s: %.1f per second (limit %d)\n", own, took, (double)own / took, LIMIT);
    for (int n = 0; n < REPLICAS; n++) {
        check(bruit_data_close(replicas[n].served), "close");
        check(bruit_node_free(replicas[n].node), "free");
    }
    return 0;
}
