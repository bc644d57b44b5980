/* Tests of applications break the network between nodes. */
#include "test.h"

/* How many members the node considers alive, itself included. */
static int alive(const bruit_node *node) {
    bruit_members *members = NULL;
    int count = 0;
    OK(bruit_node_members(node, &members));
    for (size_t i = 0; i < bruit_members_len(members); i++)
        count += bruit_members_at(members, i)->state == BRUIT_MEMBER_ALIVE;
    bruit_members_free(members);
    return count;
}

void test_cuts(void) {
    bruit_node *a = test_started("a", "thread"), *b = test_started("b", "thread"), *c = test_started("c", "thread");
    test_join(b, a);
    test_join(c, a);
    EVENTUALLY(alive(a) == 3 && alive(b) == 3 && alive(c) == 3);
    EQ(bruit_node_cut(a, a, 0), BRUIT_E_INVALID);
    EQ(bruit_node_cut(a, b, 2), BRUIT_E_INVALID);

    OK(bruit_node_cut(a, b, BRUIT_CUT_ONE_WAY));
    uint64_t before = 0, after = 0;
    OK(bruit_node_stat(a, "datagrams_in", &before));
    EQ(bruit_node_ping(b, "a", 100, NULL), BRUIT_E_TIMEOUT);
    EVENTUALLY(bruit_node_stat(a, "datagrams_in", &after) == BRUIT_OK && after > before);
    OK(bruit_node_heal(a, b));
    OK(bruit_node_ping(b, "a", PATIENCE_MS, NULL));

    /* An isolated node is dead for the others, until the network works again. */
    OK(bruit_node_cut(a, c, 0));
    OK(bruit_node_cut(b, c, 0));
    EVENTUALLY(alive(a) == 2 && alive(b) == 2 && alive(c) == 1);
    OK(bruit_node_heal(NULL, NULL));
    EVENTUALLY(alive(a) == 3 && alive(b) == 3 && alive(c) == 3);

    OK(bruit_node_free(c));
    OK(bruit_node_stop(b, BRUIT_FOREVER));
    EQ(bruit_node_cut(a, b, 0), BRUIT_E_STATE);
    OK(bruit_node_heal(a, b));
    OK(bruit_node_free(a));
    OK(bruit_node_free(b));
}
