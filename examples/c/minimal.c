/* A minimal member: prints membership changes and broadcasts, and broadcasts each line of stdin.
 *
 *     ./minimal a 127.0.0.1:0                        prints: a is at 127.0.0.1:40123
 *     ./minimal b 127.0.0.1:0 127.0.0.1:40123        in another terminal
 *
 * It creates its node with bruit_node_new_minimal(), so a static link with --gc-sections omits all other features. */
#include <bruit.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

static void on_event(const bruit_event *event, void *user) {
    (void)user;
    printf("%s is %s\n", event->member->name, bruit_member_state_name(event->member->state));
    fflush(stdout);
}

static void on_line(const bruit_message *message, void *user) {
    (void)user;
    printf("%s sent %zu bytes\n", message->sender, message->len);
    fflush(stdout);
}

int main(int argc, char **argv) {
    bruit_config *config;
    bruit_node *node;
    char text[256];
    if (argc < 3) {
        fprintf(stderr, "usage: minimal NAME HOST:PORT [SEED...]\n");
        return 2;
    }

    check(bruit_config_new(&config), "config");
    check(bruit_config_set(config, "edition", "2"), "edition"); /* the defaults of bruit_join() */
    check(bruit_config_set(config, "name", argv[1]), "name");
    check(bruit_config_set(config, "bind", argv[2]), "bind");
    for (int n = 3; n < argc; n++)
        check(bruit_config_add_seed(config, argv[n]), "seed");
    check(bruit_node_new_minimal(config, &node), "new");
    check(bruit_config_free(config), "config");

    uint32_t changes = BRUIT_EVENT_JOIN | BRUIT_EVENT_LEFT | BRUIT_EVENT_DEAD;
    check(bruit_node_on_event(node, changes, on_event, NULL, NULL, NULL), "events");
    check(bruit_node_on_message(node, "line", on_line, NULL, NULL, NULL), "listen");
    check(bruit_node_start(node), "start");
    check(bruit_node_settled(node, 10000), "join");
    check(bruit_node_address(node, text, sizeof text, NULL), "address");
    printf("%s is at %s\n", argv[1], text);
    fflush(stdout);

    while (fgets(text, sizeof text, stdin))
        check(bruit_node_broadcast(node, "line", text, strcspn(text, "\n"), 0), "broadcast");
    if (bruit_node_leave(node, 2000) < 0)
        fprintf(stderr, "leave: %s\n", bruit_last_error());
    check(bruit_node_free(node), "free");
    return 0;
}
