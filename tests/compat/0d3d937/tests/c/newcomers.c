/* Joining and leaving the list: settled, refused and forgotten members. */
#include "test.h"

static bruit_config *seeded(const char *name, const bruit_node *seed) {
    bruit_config *config = test_config(name, "thread");
    OK(bruit_config_add_seed(config, test_address(seed)));
    OK(bruit_config_set(config, "join_timeout", "40s")); /* after this time a node is settled alone: the seed may only be slow */
    return config;
}

static bruit_node *started(bruit_config *config) {
    bruit_node *node = NULL;
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    OK(bruit_node_start(node));
    return node;
}

void test_settled(void) {
    bruit_node *nodes[5];
    nodes[0] = test_node("0", "thread");
    EQ(bruit_node_settled(nodes[0], PATIENCE_MS), BRUIT_E_STATE);
    OK(bruit_node_start(nodes[0]));
    OK(bruit_node_settled(nodes[0], PATIENCE_MS)); /* alone */
    for (int n = 1; n < 5; n++) {
        const char name[] = {(char)('0' + n), '\0'};
        nodes[n] = started(seeded(name, nodes[0]));
        OK(bruit_node_settled(nodes[n], PATIENCE_MS));
        EQ(test_known(nodes[n], NULL), n + 1); /* all members are listed, without further waiting */
        OK(bruit_node_settled(nodes[n], 0));
    }
    for (int n = 0; n < 5; n++)
        OK(bruit_node_free(nodes[n]));
}

/* Members do not answer a node with another label. The node reports that its seeds are silent, so it does not look
 * like one that is alone. */
void test_silent_seeds(void) {
    bruit_node *seed = test_started("seed", "thread");
    const char *address = test_address(seed);
    bruit_config *config = seeded("stranger", seed);
    OK(bruit_config_set(config, "cluster", "other"));
    OK(bruit_config_set(config, "join_timeout", "1s"));
    OK(bruit_config_set(config, "dispatch", "manual"));
    bruit_node *node = started(config);
    const bruit_event *event = NULL;
    while (event == NULL || event->kind != BRUIT_EVENT_WARNING || strstr(event->text, address) == NULL) {
        if (event != NULL)
            bruit_event_free(event);
        while (bruit_node_next_event(node, &event) == 0)
            EQ(bruit_node_wait(node, PATIENCE_MS), 1);
    }
    if (strstr(event->text, "label") == NULL || strstr(event->text, "key") == NULL)
        FAIL("the warning does not say what may be wrong: %s", event->text);
    bruit_event_free(event);
    OK(bruit_node_free(node));
    OK(bruit_node_free(seed));
}

static int no_spies(const bruit_joiner *joiner, void *user) {
    const void *role = "";
    CHECK(joiner->size >= sizeof *joiner && joiner->member->state == BRUIT_MEMBER_ALIVE);
    bruit_member_meta(joiner->member, "role", &role, NULL);
    ++*(int *)user;
    if (strcmp(role, "spy") == 0)
        return bruit_joiner_refuse(joiner, "no spies here");
    return strcmp(joiner->member->name, "nobody") != 0;
}

static void freed(void *user) {
    *(int *)user = -1;
}

void test_joiners(void) {
    static int asked;
    bruit_node *door = test_node("door", "thread");
    uint64_t subscription = 0;
    OK(bruit_node_on_join(door, no_spies, &asked, freed, &subscription));
    OK(bruit_node_start(door));

    bruit_config *config = seeded("spy", door);
    OK(bruit_config_set_meta(config, "role", "spy", 3));
    bruit_node *spy = started(config);
    EQ(bruit_node_settled(spy, PATIENCE_MS), BRUIT_E_REFUSED);
    CHECK(strstr(bruit_last_error(), "no spies here") != NULL);
    const char *address = test_address(door);
    EQ(bruit_node_join(spy, &address, 1, PATIENCE_MS), BRUIT_E_REFUSED);
    CHECK(strstr(bruit_last_error(), "no spies here") != NULL);

    bruit_node *nobody = started(seeded("nobody", door)), *friendly = started(seeded("friendly", door));
    EQ(bruit_node_settled(nobody, PATIENCE_MS), BRUIT_E_REFUSED); /* without a reason */
    OK(bruit_node_settled(friendly, PATIENCE_MS));
    EQ(test_known(friendly, NULL), 2);
    EQ(test_known(door, NULL), 2);

    OK(bruit_node_unsubscribe(door, subscription));
    EQ(asked, -1);
    EVENTUALLY(test_known(door, NULL) == 4); /* the two refused nodes have kept asking */
    OK(bruit_node_free(spy));
    OK(bruit_node_free(nobody));
    OK(bruit_node_free(friendly));
    OK(bruit_node_free(door));
}

void test_forgotten(void) {
    recorder *r = recorder_new();
    bruit_node *a = test_started("a", "thread"), *b = started(seeded("b", a)), *c = started(seeded("c", a));
    OK(bruit_node_on_event(c, BRUIT_EVENT_ALL, recorder_on_event, r, recorder_freed, NULL));
    EVENTUALLY(test_known(a, NULL) == 3 && test_known(c, NULL) == 3);
    EQ(bruit_node_forget(a, "b"), BRUIT_E_STATE); /* the member is alive */
    EQ(bruit_node_forget(a, "nobody"), BRUIT_E_NOT_FOUND);
    OK(bruit_node_leave(b, PATIENCE_MS));
    OK(bruit_node_free(b));
    EVENTUALLY(bruit_node_forget(a, "b") == BRUIT_OK);
    recorder_wait(r, 0, BRUIT_EVENT_FORGOTTEN, "b"); /* the other member has removed it as well */
    EQ(test_known(a, NULL), 2);
    EQ(bruit_node_forget(a, "b"), BRUIT_E_NOT_FOUND);
    OK(bruit_node_free(a));
    OK(bruit_node_free(c));
    recorder_free(r);
}
