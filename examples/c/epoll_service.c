/* Adds bruit to an existing single-threaded daemon, as one more file descriptor in its epoll loop.
 *
 *     ./epoll_service [--foreground] [--until N] FILE
 *
 * SIGHUP reloads FILE. SIGTERM and SIGINT leave the cluster and exit. With --until N, the program exits once N
 * members are alive.
 *
 * FILE holds options from docs/reference/configuration.md, for example:
 *
 *     name = db-1
 *     bind = 127.0.0.1:18946
 *     seed = 127.0.0.1:18947
 *     key = 64 hexadecimal digits, the same on every member; required for non-loopback addresses
 *     meta.role = db
 *
 * A daemon takes the steps of bruit_join() itself. It calls bruit_node_new() first, so that configuration errors reach
 * the terminal. That call opens no sockets and starts no threads, so daemon() and setuid() can follow.
 * bruit_node_start() comes last, and the node joins in the background. */
#define _GNU_SOURCE
#include <bruit.h>

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/signalfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

struct service {
    bruit_node *node;
    int epoll, signals, timer, bruit;
    const char *file;
    size_t until;
    int done;
};

static void die(const char *what) {
    fprintf(stderr, "epoll_service: %s: %s\n", what, strerror(errno));
    exit(1);
}

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "epoll_service: %s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

static size_t alive(const bruit_node *node) {
    bruit_members *members;
    size_t count = 0;
    check(bruit_node_members(node, &members), "members");
    for (size_t n = 0; n < bruit_members_len(members); n++)
        count += bruit_members_at(members, n)->state == BRUIT_MEMBER_ALIVE;
    bruit_members_free(members);
    return count;
}

static bruit_config *configuration(const char *file) {
    bruit_config *config;
    check(bruit_config_new(&config), "config");
    check(bruit_config_set(config, "edition", "2"), "edition"); /* the defaults of bruit_join() */
    if (bruit_config_load(config, file) < 0 || bruit_config_set(config, "dispatch", "manual") < 0) {
        fprintf(stderr, "epoll_service: %s\n", bruit_last_error());
        bruit_config_free(config);
        return NULL;
    }
    return config;
}

/* Handles SIGHUP. The node applies the new configuration atomically. */
static void reload(const struct service *service) {
    char restart[1024];
    bruit_config *config = configuration(service->file);
    if (config == NULL)
        return;
    if (bruit_node_configure(service->node, config, restart, sizeof restart, NULL) < 0)
        fprintf(stderr, "epoll_service: keeping the old configuration: %s\n", bruit_last_error());
    else
        printf("reloaded; needs a restart: %s\n", restart[0] != '\0' ? restart : "nothing");
    check(bruit_config_free(config), "config");
}

/* Runs inside bruit_node_dispatch(), on the program's only thread, so it needs no lock. */
static void on_event(const bruit_event *event, void *user) {
    struct service *service = user;
    if (event->member != NULL)
        printf("%s %s %s\n", bruit_event_name(event->kind), event->member->name, event->member->address);
    else
        printf("%s %s\n", bruit_event_name(event->kind), event->text != NULL ? event->text : "");
    if (service->until > 0 && alive(service->node) >= service->until)
        service->done = 1;
}

static void watch(struct service *service, int fd) {
    struct epoll_event event;
    memset(&event, 0, sizeof event);
    event.events = EPOLLIN; /* level-triggered, the default */
    event.data.fd = fd;
    if (epoll_ctl(service->epoll, EPOLL_CTL_ADD, fd, &event) != 0)
        die("epoll_ctl");
}

/* The daemon's existing event loop. */
static void open_loop(struct service *service) {
    const struct itimerspec every_minute = {{60, 0}, {60, 0}};
    sigset_t wanted;
    sigemptyset(&wanted);
    sigaddset(&wanted, SIGTERM);
    sigaddset(&wanted, SIGINT);
    sigaddset(&wanted, SIGHUP);
    sigprocmask(SIG_BLOCK, &wanted, NULL);
    service->epoll = epoll_create1(EPOLL_CLOEXEC);
    service->signals = signalfd(-1, &wanted, SFD_CLOEXEC | SFD_NONBLOCK);
    service->timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
    if (service->epoll < 0 || service->signals < 0 || service->timer < 0)
        die("epoll");
    timerfd_settime(service->timer, 0, &every_minute, NULL);
    watch(service, service->signals);
    watch(service, service->timer);
}

static void loop(struct service *service) {
    while (!service->done) {
        struct epoll_event ready[8];
        int count = epoll_wait(service->epoll, ready, 8, -1);
        if (count < 0 && errno != EINTR)
            die("epoll_wait");
        for (int n = 0; n < count; n++) {
            if (ready[n].data.fd == service->bruit) {
                check(bruit_node_dispatch(service->node, 64), "dispatch"); /* stays readable while events remain */
            } else if (ready[n].data.fd == service->timer) {
                unsigned char ticks[8];
                if (read(service->timer, ticks, sizeof ticks) > 0)
                    printf("%zu alive\n", alive(service->node));
            } else {
                struct signalfd_siginfo signal;
                if (read(service->signals, &signal, sizeof signal) != sizeof signal)
                    continue;
                if (signal.ssi_signo == SIGHUP)
                    reload(service);
                else
                    service->done = 1;
            }
        }
    }
}

int main(int argc, char **argv) {
    struct service service = {NULL, -1, -1, -1, -1, NULL, 0, 0};
    int foreground = 0, arg = 1;
    bruit_config *config;
    char address[64];
    for (; arg < argc && strncmp(argv[arg], "--", 2) == 0; arg++) {
        if (strcmp(argv[arg], "--foreground") == 0)
            foreground = 1;
        else if (strcmp(argv[arg], "--until") == 0 && arg + 1 < argc)
            service.until = (size_t)strtoul(argv[++arg], NULL, 10);
    }
    if (arg + 1 != argc) {
        fprintf(stderr, "usage: epoll_service [--foreground] [--until N] FILE\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);

    service.file = argv[arg];
    config = configuration(service.file);
    if (config == NULL)
        return 1;
    check(bruit_node_new(config, &service.node), "new");
    check(bruit_config_free(config), "config");
    check(bruit_node_on_event(service.node, BRUIT_EVENT_ALL, on_event, &service, NULL, NULL), "on_event");

    if (!foreground && daemon(1, 1) != 0) /* unlike a real service, keeps its cwd and stdio */
        die("daemon");

    open_loop(&service);
    check(bruit_node_start(service.node), "start");
    check(service.bruit = bruit_node_event_fd(service.node), "event_fd");
    watch(&service, service.bruit);
    check(bruit_node_address(service.node, address, sizeof address, NULL), "address");
    printf("at %s, process %ld\n", address, (long)getpid());

    loop(&service);

    /* The others see LEFT. If this times out, their failure detector notices instead. */
    if (bruit_node_leave(service.node, 2000) < 0)
        fprintf(stderr, "epoll_service: leave: %s\n", bruit_last_error());
    check(bruit_node_free(service.node), "free");
    close(service.timer);
    close(service.signals);
    close(service.epoll);
    return 0;
}
