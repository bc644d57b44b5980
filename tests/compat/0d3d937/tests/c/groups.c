/* Rings and groups of members. */
#include "test.h"

#define NODES 5

/* The members' names, the best first. */
static const char *order_of(const bruit_ring *ring, const char *key) {
    static char text[256];
    const bruit_member *owners[NODES + 2];
    size_t count = bruit_ring_owners(ring, key, BRUIT_TEXT, owners, NODES + 2);
    text[0] = '\0';
    for (size_t n = 0; n < count; n++) {
        strcat(text, n > 0 ? " " : "");
        strcat(text, owners[n]->name);
    }
    return text;
}

/* A node that lists its neighbours only cannot say who owns a key. */
static void refuses_partial_lists(void) {
    bruit_config *config = test_config("partial", "manual");
    bruit_node *node = NULL;
    bruit_members *members = NULL;
    bruit_ring *ring = NULL;
    OK(bruit_config_set(config, "membership", "partial"));
    OK(bruit_node_new(config, &node));
    OK(bruit_node_start(node));
    OK(bruit_node_members(node, &members));
    EQ(bruit_ring_new(members, NULL, 0, &ring), BRUIT_E_UNSUPPORTED);
    bruit_members_free(members);
    OK(bruit_node_free(node));
    OK(bruit_config_free(config));
}

void test_rings(void) {
    bruit_node *nodes[NODES];
    size_t started = 0, checked = 0;
    bruit_members *members = NULL;
    bruit_ring *ring = NULL, *fewer = NULL, *none = NULL;
    char line[1024];
    FILE *file = fopen("tests/vectors/rings.txt", "r");
    CHECK(file != NULL);
    while (fgets(line, sizeof line, file) != NULL) {
        line[strcspn(line, "\n")] = '\0';
        if (line[0] == '#' || line[0] == '\0')
            continue;
        if (strncmp(line, "members ", 8) == 0) {
            if (strchr(line, '/') != NULL)
                break; /* Members that are not alive: core and Python check these. */
            for (char *name = strtok(line + 8, " "); name != NULL; name = strtok(NULL, " ")) {
                CHECK(started < NODES);
                nodes[started] = test_started(name, "thread");
                if (started > 0)
                    test_join(nodes[started], nodes[0]);
                started++;
            }
            EVENTUALLY(test_known(nodes[0], NULL) == NODES);
            OK(bruit_node_members(nodes[0], &members));
            OK(bruit_ring_new(members, NULL, 0, &ring));
            continue;
        }
        char *tab = strchr(line, '\t');
        CHECK(tab != NULL);
        *tab = '\0';
        STREQ(order_of(ring, line), tab + 1);
        const bruit_member *owner = bruit_ring_owner(ring, line, strlen(line));
        CHECK(owner != NULL && strncmp(owner->name, tab + 1, strlen(owner->name)) == 0);
        checked++;
    }
    fclose(file);
    CHECK(checked > 10);

    /* Only the keys of the member that leaves move. */
    const char *first = bruit_ring_owner(ring, "user:42", BRUIT_TEXT)->name;
    const bruit_member *two[2];
    EQ(bruit_ring_owners(ring, "user:42", BRUIT_TEXT, two, 2), NODES);
    OK(bruit_node_set_meta(nodes[0], &(bruit_kv){sizeof(bruit_kv), "role", "cache", 5}, 1));
    bruit_members_free(members);
    OK(bruit_node_members(nodes[0], &members));
    const char *tags[] = {"role*=ach"}, *wrong[] = {"role", ""};
    OK(bruit_ring_new(members, tags, 1, &fewer));
    bruit_members_free(members);
    STREQ(order_of(fewer, "user:42"), "alpha");
    EQ(bruit_ring_moved(fewer, ring, "user:42", BRUIT_TEXT), strcmp(first, "alpha") != 0);
    EQ(bruit_ring_moved(ring, ring, "user:42", BRUIT_TEXT), 0);

    OK(bruit_node_members(nodes[0], &members));
    EQ(bruit_ring_new(members, wrong, 2, &none), BRUIT_E_INVALID);
    tags[0] = "role=db";
    OK(bruit_ring_new(members, tags, 1, &none));
    CHECK(bruit_ring_owner(none, "user:42", BRUIT_TEXT) == NULL);
    EQ(bruit_ring_owners(none, "user:42", BRUIT_TEXT, two, 2), 0);
    bruit_members_free(members);
    bruit_ring_free(none);
    bruit_ring_free(fewer);
    bruit_ring_free(ring);
    for (size_t n = 0; n < started; n++)
        OK(bruit_node_free(nodes[n]));
    refuses_partial_lists();
}

typedef struct log_ {
    char text[256];
    bruit_group *group;
    bruit_members *members;
} log_;

static void on_change(const bruit_group_change *change, void *user) {
    log_ *log = user;
    size_t used = strlen(log->text);
    CHECK(change->size >= sizeof *change);
    snprintf(log->text + used, sizeof log->text - used, "%u%s ", change->kind, change->member->name);
    if (change->kind == BRUIT_GROUP_JOINED) {
        CHECK(*change->data == NULL);
        *change->data = malloc(8);
        snprintf(*change->data, 8, "of %s", change->member->name);
    } else {
        CHECK(strstr(*change->data, change->member->name) != NULL);
    }
    if (change->kind == BRUIT_GROUP_LEFT)
        free(*change->data);
    /* A callback may read the group, but not update it. */
    bruit_group_len(log->group);
    EQ(bruit_group_update(log->group, log->members, on_change, log), BRUIT_E_BUSY);
}

static const char *changes(bruit_group *group, const bruit_node *node) {
    static log_ log;
    log.text[0] = '\0';
    log.group = group;
    OK(bruit_node_members(node, &log.members));
    int count = bruit_group_update(group, log.members, on_change, &log);
    int spaces = 0;
    for (const char *at = log.text; *at != '\0'; at++)
        spaces += *at == ' ';
    EQ(count, spaces);
    bruit_members_free(log.members);
    return log.text;
}

static void set_role(bruit_node *node, const char *role) {
    OK(bruit_node_set_meta(node, &(bruit_kv){sizeof(bruit_kv), "role", role, strlen(role)}, 1));
}

void test_groups(void) {
    bruit_node *a = test_started("a", "manual"), *b = test_started("b", "thread");
    const char *tag = "role=db";
    bruit_group *group = NULL, *ended = NULL;
    void *data = NULL;
    OK(bruit_group_new(&tag, 1, 0, &group));
    OK(bruit_group_new(NULL, 0, 1 << BRUIT_MEMBER_DEAD | 1 << BRUIT_MEMBER_LEFT, &ended));
    EQ(bruit_group_new(&tag, 1, 1, &group), BRUIT_E_INVALID);
    STREQ(changes(group, a), "");
    set_role(a, "db");
    set_role(b, "db");
    test_join(b, a);
    EVENTUALLY(test_known(a, "role=db") == 2);
    STREQ(changes(group, a), "1a 1b ");
    STREQ(changes(group, a), "");
    EQ(bruit_group_len(group), 2);
    STREQ(bruit_group_at(group, 1, &data)->name, "b");
    STREQ(data, "of b");
    CHECK(bruit_group_at(group, 2, &data) == NULL);

    OK(bruit_node_set_meta(a, &(bruit_kv){sizeof(bruit_kv), "load", "3", 1}, 1));
    STREQ(changes(group, a), "3a ");
    set_role(a, "web");
    STREQ(changes(group, a), "2a ");
    STREQ(changes(ended, a), "");
    OK(bruit_node_leave(b, PATIENCE_MS));
    OK(bruit_node_free(b));
    EVENTUALLY(test_known(a, "role=db") == 0);
    STREQ(changes(group, a), "2b ");
    STREQ(changes(ended, a), "1b ");
    EQ(bruit_group_len(group), 0);
    CHECK(bruit_group_at(ended, 0, &data) != NULL);
    free(data);
    bruit_group_free(ended);
    bruit_group_free(group);
    OK(bruit_node_free(a));
}
