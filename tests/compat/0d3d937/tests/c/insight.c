/* What a program learns about single members. */
#include "test.h"

static void ignore(const bruit_message *message, void *user) {
    (void)message;
    (void)user;
}

static bruit_about about(const bruit_node *node, const char *member) {
    bruit_about found;
    memset(&found, 0, sizeof found);
    found.size = sizeof found;
    OK(bruit_node_about(node, member, &found));
    return found;
}

void test_dealings(void) {
    bruit_node *a = test_started("a", "thread"), *b = test_started("b", "thread");
    OK(bruit_node_on_message(b, "t", ignore, NULL, NULL, NULL));
    test_join(b, a);
    EVENTUALLY(test_known(a, NULL) == 2);
    OK(bruit_node_send(a, "b", "t", "hello", 5, BRUIT_RELIABLE));
    OK(bruit_node_send(a, "b", "t", "hello", 5, 0));
    EVENTUALLY(about(b, "a").messages_received == 2);
    EVENTUALLY(about(a, "b").messages_queued == 0);
    bruit_about found = about(a, "b");
    EQ(found.size, sizeof found);
    EQ(found.messages_sent, 2);
    EQ(found.bytes_sent, 12);
    EQ(found.messages_received, 0);
    EQ(found.bytes_queued, 0);
    CHECK(found.reliability <= 100 && found.heard_ms >= 0 && found.heard_ms < 10 * PATIENCE_MS && found.phi < 0);
    uint64_t peak = 0;
    EVENTUALLY(bruit_node_stat(a, "bytes_out_peak", &peak) == BRUIT_OK && peak > 0);
    EQ(bruit_node_about(a, "c", &found), BRUIT_E_NOT_FOUND);
    OK(bruit_node_free(b));
    OK(bruit_node_free(a));
}

void test_random_members(void) {
    bruit_node *nodes[4];
    const char *const names[] = {"a", "b", "c", "d"}, *const tags[] = {"role=db"}, *const wrong[] = {"=db"};
    const bruit_member *drawn[4];
    bruit_members *members = NULL;
    int chosen[4] = {0};
    for (int n = 0; n < 4; n++) {
        nodes[n] = test_started(names[n], "thread");
        if (n > 0)
            test_join(nodes[n], nodes[0]);
    }
    const bruit_kv role = {sizeof role, "role", "db", 2};
    OK(bruit_node_set_meta(nodes[0], &role, 1));
    OK(bruit_node_set_meta(nodes[2], &role, 1));
    EVENTUALLY(test_known(nodes[0], NULL) == 4 && test_known(nodes[0], "role=db") == 2);
    OK(bruit_node_members(nodes[0], &members));
    EQ(bruit_members_random(members, NULL, 0, drawn, 4), 3);
    for (int n = 0; n < 200; n++) {
        EQ(bruit_members_random(members, NULL, 0, drawn, 2), 2);
        CHECK(drawn[0] != drawn[1]);
        chosen[drawn[0]->name[0] - 'a']++;
    }
    CHECK(chosen[0] == 0 && chosen[1] > 20 && chosen[2] > 20 && chosen[3] > 20);
    EQ(bruit_members_random(members, tags, 1, drawn, 4), 1);
    STREQ(drawn[0]->name, "c");
    EQ(bruit_members_random(members, wrong, 1, drawn, 4), 0);
    CHECK(strstr(bruit_last_error(), "tag") != NULL);
    bruit_members_free(members);
    for (int n = 3; n >= 0; n--)
        OK(bruit_node_free(nodes[n]));
}

struct observed {
    pthread_mutex_t lock;
    int rounds, exchanges;
    uint64_t news;
};

static void on_gossip(const bruit_gossip *gossip, void *user) {
    struct observed *seen = user;
    pthread_mutex_lock(&seen->lock);
    if (gossip->kind == BRUIT_GOSSIP_ROUND) {
        EQ(gossip->member_count, 1);
        STREQ(gossip->members[0], "b");
        seen->rounds++;
        seen->news += gossip->sent;
    } else if (gossip->kind == BRUIT_GOSSIP_EXCHANGE && gossip->status == BRUIT_OK) {
        STREQ(gossip->members[0], "b");
        CHECK(gossip->took_us > 0);
        seen->exchanges++;
    }
    pthread_mutex_unlock(&seen->lock);
}

static int has_both(struct observed *seen) {
    pthread_mutex_lock(&seen->lock);
    int both = seen->rounds > 0 && seen->news > 0 && seen->exchanges > 0;
    pthread_mutex_unlock(&seen->lock);
    return both;
}

void test_gossip_events(void) {
    static struct observed seen = {PTHREAD_MUTEX_INITIALIZER, 0, 0, 0};
    bruit_node *a = test_started("a", "thread"), *b = test_started("b", "thread");
    uint64_t subscription = 0;
    OK(bruit_node_on_gossip(a, on_gossip, &seen, NULL, &subscription));
    test_join(b, a);
    EVENTUALLY(test_known(a, NULL) == 2);
    const bruit_kv role = {sizeof role, "role", "db", 2};
    OK(bruit_node_set_meta(a, &role, 1));
    OK(bruit_node_sync(a, "b", PATIENCE_MS, NULL));
    EVENTUALLY(has_both(&seen));
    OK(bruit_node_unsubscribe(a, subscription));
    OK(bruit_node_free(b));
    OK(bruit_node_free(a));
}
