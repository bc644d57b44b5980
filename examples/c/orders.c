/* Services share an event log of orders. The shop appends them, and each other service consumes them in that order.
 *
 *     ./orders shop 127.0.0.1:18946 /tmp/shop                      reads orders from stdin, one per line
 *     ./orders billing 127.0.0.1:0 /tmp/billing 127.0.0.1:18946    in another terminal
 *     ./orders stock 127.0.0.1:0 /tmp/stock 127.0.0.1:18946        in a third
 *
 * Stop billing, enter more orders, and restart it: it resumes at the first unprocessed order. Its directory holds
 * both the log and the reader's offset. */
#include <bruit.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct service {
    const char *name;
    bruit_data *orders;
};

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

static void on_order(const bruit_entry *order, void *user) {
    struct service *service = user;
    if (order->kind == BRUIT_ENTRY_GAP) {
        printf("%s missed some orders\n", service->name);
    } else if (order->kind == BRUIT_ENTRY_PUT) {
        /* Process the order here, then commit the offset. After a crash in between, the order is redelivered. */
        check(bruit_data_done(service->orders, service->name, order->position), "done");
        printf("%s processed %s from %s\n", service->name, (const char *)order->value, order->member);
    }
}

int main(int argc, char **argv) {
    bruit_node *node;
    char options[8192], line[256], address[64];
    if (argc != 4 && argc != 5) {
        fprintf(stderr, "usage: orders NAME HOST:PORT DIR [SEED]\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    struct service service = {argv[1], NULL};
    snprintf(options, sizeof options, "name = %s\n bind = %s\n data_dir = '%s'\n seeds = [%s]\n profile = local", argv[1],
             argv[2], argv[3], argc == 5 ? argv[4] : "");
    check(bruit_join(options, 10000, &node), "join");
    check(bruit_data_open(node, BRUIT_DATA_LOG, "orders", NULL, &service.orders), "open");
    if (strcmp(service.name, "shop") != 0)
        check(bruit_data_follow(service.orders, service.name, "order", BRUIT_TEXT, on_order, &service, NULL, NULL), "follow");
    check(bruit_node_address(node, address, sizeof address, NULL), "address");
    printf("%s is at %s\n", service.name, address);
    while (fgets(line, sizeof line, stdin) != NULL) {
        line[strcspn(line, "\n")] = '\0';
        check(bruit_data_put(service.orders, "order", BRUIT_TEXT, line, BRUIT_TEXT), "put");
        printf("appended %s\n", line);
    }
    check(bruit_data_close(service.orders), "close");
    bruit_node_leave(node, 2000);
    return bruit_node_free(node) < 0;
}
