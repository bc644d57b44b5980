/* A small daemon whose main loop is bruit_node_wait(). It prints events, reloads FILE on SIGHUP, and exits on
 * SIGTERM or SIGINT.
 *
 *     ./wait_loop FILE
 *
 * epoll_service.c describes FILE, and shows what to do if your program already has an event loop. */
#define _POSIX_C_SOURCE 200809L
#include <bruit.h>

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static bruit_node *node;
static volatile sig_atomic_t stop, reload;

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "wait_loop: %s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

/* bruit_node_wakeup() is bruit's only async-signal-safe function. It interrupts the current wait or else the next,
 * so a signal that arrives between the check of `stop` and the wait is not missed. */
static void on_signal(int number) {
    int saved = errno;
    if (number == SIGHUP)
        reload = 1;
    else
        stop = 1;
    bruit_node_wakeup(node);
    errno = saved;
}

static void on_event(const bruit_event *event, void *user) {
    (void)user;
    printf("%s %s\n", bruit_event_name(event->kind), event->member != NULL ? event->member->name : event->text != NULL ? event->text : "");
}

static int read_file(bruit_config *config, const char *path) {
    check(bruit_config_set(config, "edition", "2"), "edition"); /* the defaults of bruit_join() */
    int rc = bruit_config_load(config, path);
    return rc < 0 ? rc : bruit_config_set(config, "dispatch", "manual");
}

/* Reloading is atomic: on error, the node keeps its old configuration. */
static void read_again(const char *path) {
    bruit_config *config;
    char restart[1024];
    check(bruit_config_new(&config), "config");
    if (read_file(config, path) < 0 || bruit_node_configure(node, config, restart, sizeof restart, NULL) < 0)
        fprintf(stderr, "wait_loop: keeping the old configuration: %s\n", bruit_last_error()); /* names the file and line */
    else
        printf("reloaded %s%s%s\n", path, restart[0] != '\0' ? "; needs a restart: " : "", restart);
    check(bruit_config_free(config), "config");
}

int main(int argc, char **argv) {
    const int signals[] = {SIGTERM, SIGINT, SIGHUP};
    struct sigaction action;
    bruit_config *config;
    char address[64];
    if (argc != 2) {
        fprintf(stderr, "usage: wait_loop FILE\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    check(bruit_config_new(&config), "config");
    check(read_file(config, argv[1]), argv[1]);
    check(bruit_node_new(config, &node), "new");
    check(bruit_config_free(config), "config");

    /* Install the signal handlers only once there is a node to wake. */
    memset(&action, 0, sizeof action);
    action.sa_handler = on_signal;
    for (size_t n = 0; n < sizeof signals / sizeof *signals; n++)
        sigaction(signals[n], &action, NULL);

    check(bruit_node_on_event(node, BRUIT_EVENT_ALL, on_event, NULL, NULL, NULL), "on_event");
    check(bruit_node_start(node), "start");
    check(bruit_node_address(node, address, sizeof address, NULL), "address");
    printf("at %s\n", address);

    while (!stop) {
        if (reload) {
            reload = 0;
            read_again(argv[1]);
        }
        check(bruit_node_wait(node, BRUIT_FOREVER), "wait");
        check(bruit_node_dispatch(node, 0), "dispatch");
    }

    /* The others see LEFT. If this times out, their failure detector notices instead. */
    if (bruit_node_leave(node, 2000) < 0)
        fprintf(stderr, "wait_loop: leave: %s\n", bruit_last_error());
    check(bruit_node_free(node), "free");
    return 0;
}
