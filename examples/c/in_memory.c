/* A cluster with an in-memory transport: the program carries its nodes' packets, and can partition and heal them.
 *
 *     ./in_memory
 *
 * Your tests can do the same. For a serial line or message bus, have carry() write the packet to it, and call
 * bruit_node_deliver() at the other end. */
#include <bruit.h>

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Nothing listens on these addresses. They only identify the nodes. */
static const char *const ADDRESSES[] = {"127.1.0.1:1", "127.1.0.2:1"};
static bruit_node *nodes[2];
static atomic_bool is_cut;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t more = PTHREAD_COND_INITIALIZER;
static uint32_t seen;

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

/* `user` is the sender's address. */
static void carry(const char *address, const void *packet, size_t len, void *user) {
    for (int i = 0; i < 2; i++)
        if (strcmp(address, ADDRESSES[i]) == 0 && !is_cut)
            /* This fails if the node has stopped or is overloaded. bruit tolerates the lost packet. */
            (void)bruit_node_deliver(nodes[i], user, packet, len);
}

/* Records which kinds of events the first node has seen. */
static void note(const bruit_event *event, void *user) {
    (void)user;
    pthread_mutex_lock(&lock);
    seen |= event->kind;
    pthread_cond_signal(&more);
    pthread_mutex_unlock(&lock);
}

/* Waits until the first node has seen one of these kinds since the previous call. */
static void await_event(uint32_t kinds, const char *what) {
    pthread_mutex_lock(&lock);
    while ((seen & kinds) == 0)
        pthread_cond_wait(&more, &lock);
    seen = 0;
    pthread_mutex_unlock(&lock);
    printf("%s\n", what);
}

int main(void) {
    for (int i = 0; i < 2; i++) {
        bruit_config *config;
        check(bruit_config_new(&config), "config");
        check(bruit_config_set(config, "edition", "2"), "edition"); /* the defaults of bruit_join() */
        check(bruit_config_set(config, "profile", "local"), "profile");
        check(bruit_config_set(config, "name", i == 0 ? "a" : "b"), "name");
        check(bruit_config_set(config, "bind", "127.0.0.1:0"), "bind");
        check(bruit_config_set(config, "advertise", ADDRESSES[i]), "advertise");
        check(bruit_config_add_seed(config, ADDRESSES[0]), "seed");
        check(bruit_node_new(config, &nodes[i]), "new");
        check(bruit_config_free(config), "config");
        check(bruit_node_on_send(nodes[i], carry, (void *)ADDRESSES[i], NULL), "on_send");
    }
    check(bruit_node_on_event(nodes[0], BRUIT_EVENT_JOIN | BRUIT_EVENT_DEAD | BRUIT_EVENT_ALIVE, note, NULL, NULL, NULL),
          "on_event");
    check(bruit_node_start(nodes[0]), "start");
    check(bruit_node_start(nodes[1]), "start");
    await_event(BRUIT_EVENT_JOIN, "b has joined");
    is_cut = true;
    await_event(BRUIT_EVENT_DEAD, "b is unreachable");
    is_cut = false;
    await_event(BRUIT_EVENT_ALIVE | BRUIT_EVENT_JOIN, "b is back");
    /* Stop both before freeing either, because each may still deliver to the other. */
    check(bruit_node_stop(nodes[0], -1), "stop");
    check(bruit_node_stop(nodes[1], -1), "stop");
    check(bruit_node_free(nodes[0]), "free");
    check(bruit_node_free(nodes[1]), "free");
    return 0;
}
