/* Links over connections that the program makes and accepts. */
#include "test.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

static const char *const ADDRESSES[] = {"127.1.0.1:1", "127.1.0.2:1"};

/* Nobody listens at the addresses of these nodes. */
struct exchange {
    bruit_node *nodes[2];
    int broken, dialed, freed;
};

static int dial(const char *address, void *user) {
    struct exchange *exchange = user;
    __atomic_add_fetch(&exchange->dialed, 1, __ATOMIC_ACQ_REL);
    int pair[2];
    CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0);
    switch (__atomic_fetch_sub(&exchange->broken, 1, __ATOMIC_ACQ_REL)) {
    case 2:
        close(pair[0]);
        close(pair[1]);
        return 0; /* that is the standard input */
    case 1:
        close(pair[0]);
        close(pair[1]);
        errno = ENETDOWN;
        return -1;
    default:
        OK(bruit_node_accept(exchange->nodes[strcmp(address, ADDRESSES[0]) != 0], pair[0]));
        return pair[1];
    }
}

static void dial_freed(void *user) {
    ((struct exchange *)user)->freed++;
}

void test_connections(void) {
    struct exchange exchange = {{NULL, NULL}, 2, 0, 0};
    for (int i = 0; i < 2; i++) {
        bruit_config *config = test_config(i ? "b" : "a", "thread");
        OK(bruit_config_set(config, "transport", "tcp"));
        OK(bruit_config_set(config, "advertise", ADDRESSES[i]));
        OK(bruit_config_set(config, "seed_retry_min", "10ms"));
        OK(bruit_config_add_seed(config, ADDRESSES[0]));
        OK(bruit_node_new(config, &exchange.nodes[i]));
        OK(bruit_config_free(config));
    }
    bruit_node *a = exchange.nodes[0], *b = exchange.nodes[1];
    recorder *warnings = recorder_new();
    OK(bruit_node_on_event(b, BRUIT_EVENT_WARNING, recorder_on_event, warnings, NULL, NULL));
    OK(bruit_node_on_dial(b, dial, &exchange, dial_freed));
    int pair[2];
    CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0);
    EQ(bruit_node_accept(a, pair[0]), BRUIT_E_STATE);
    OK(bruit_node_start(a));
    OK(bruit_node_start(b));
    EVENTUALLY(test_known(a, NULL) == 2 && test_known(b, NULL) == 2);
    CHECK(exchange.dialed >= 3 && fcntl(0, F_GETFD) >= 0);
    recorder_wait(warnings, 0, BRUIT_EVENT_WARNING, NULL);
    /* What was refused is as it was. */
    int file = dup(1);
    EQ(bruit_node_accept(a, file), BRUIT_E_INVALID);
    CHECK(strstr(bruit_last_error(), "expected a connected stream socket") != NULL);
    CHECK(close(file) == 0 && close(pair[0]) == 0 && close(pair[1]) == 0);
    OK(bruit_node_free(b));
    EQ(exchange.freed, 1);
    OK(bruit_node_free(a));
    recorder_free(warnings);
}
