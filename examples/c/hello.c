/* Joins a cluster, prints its members, waits for EOF on stdin, and leaves.
 *
 *     ./hello a 127.0.0.1:0                        prints: a is at 127.0.0.1:40123
 *     ./hello b 127.0.0.1:0 127.0.0.1:40123        in another terminal
 *
 * Without a cluster key, bruit allows only loopback addresses. epoll_service.c shows a configuration file with a
 * key. */
#include <bruit.h>

#include <stdio.h>
#include <stdlib.h>

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

static void print_members(const bruit_node *node) {
    bruit_members *members;
    check(bruit_node_members(node, &members), "members");
    for (size_t n = 0; n < bruit_members_len(members); n++) {
        const bruit_member *member = bruit_members_at(members, n);
        printf("  %-20s %-22s %s%s\n", member->name, member->address, bruit_member_state_name(member->state),
               member->flags & BRUIT_MEMBER_LOCAL ? " (local)" : "");
    }
    bruit_members_free(members); /* also frees each bruit_member */
}

int main(int argc, char **argv) {
    bruit_node *node;
    char options[1024], address[64];
    if (argc != 3 && argc != 4) {
        fprintf(stderr, "usage: hello NAME HOST:PORT [SEED,...]\n");
        return 2;
    }

    snprintf(options, sizeof options, "name = %s\n bind = %s\n seeds = [%s]", argv[1], argv[2], argc == 4 ? argv[3] : "");
    check(bruit_join(options, 10000, &node), "join");
    check(bruit_node_address(node, address, sizeof address, NULL), "address");
    printf("%s is at %s\n", argv[1], address);
    print_members(node);
    fflush(stdout);

    while (getchar() != EOF)
        ;
    print_members(node);
    /* Leaving lets the others see LEFT instead of detecting a failure. After a timeout, the node has still left. */
    if (bruit_node_leave(node, 2000) < 0)
        fprintf(stderr, "leave: %s\n", bruit_last_error());
    check(bruit_node_free(node), "free");
    return 0;
}
