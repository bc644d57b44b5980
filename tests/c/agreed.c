/* What a majority decides: keys, and who holds them. */
#include "test.h"

#define T BRUIT_TEXT

#define REFUSED(call, code, part) \
    do { \
        EQ(call, code); \
        if (strstr(bruit_last_error(), part) == NULL) \
            FAIL("the error does not say \"%s\"", part); \
    } while (0)

static bruit_node *member(const char *name, const char *quorum) {
    bruit_node *node = NULL;
    bruit_config *config = test_config(name, "thread");
    if (quorum != NULL)
        OK(bruit_config_set(config, "quorum", quorum));
    /* Longer than this process is ever kept from running, so that no test loses a lock by chance. */
    OK(bruit_config_set(config, "quorum_lease", test_few ? "10s" : "3s"));
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    OK(bruit_node_start(node));
    return node;
}

static bruit_data *opened(bruit_node *node) {
    bruit_data *data = NULL;
    OK(bruit_data_open(node, BRUIT_DATA_AGREED, "jobs", NULL, &data));
    return data;
}

/* Three members, and all of them vote. */
struct three {
    bruit_node *nodes[3];
    bruit_data *jobs[3];
};

static struct three three(void) {
    static const char *const names[] = {"one", "two", "three"};
    struct three t;
    for (int n = 0; n < 3; n++) {
        t.nodes[n] = member(names[n], "one,two,three");
        if (n > 0)
            test_join(t.nodes[n], t.nodes[0]);
        t.jobs[n] = opened(t.nodes[n]);
    }
    for (int n = 0; n < 3; n++)
        EVENTUALLY(bruit_node_is_ready_voter(t.nodes[n]) == 1);
    return t;
}

static void end(struct three *t) {
    for (int n = 0; n < 3; n++) {
        OK(bruit_data_close(t->jobs[n]));
        OK(bruit_node_free(t->nodes[n]));
    }
}

static uint64_t claimed(bruit_data *data, const char *key) {
    uint64_t fence = 0;
    OK(bruit_data_claim(data, key, T, PATIENCE_MS, &fence));
    CHECK(fence > 0);
    return fence;
}

/* The entry as it is after all that was decided. The caller releases it. */
static const bruit_entry *current(bruit_data *data, const char *key) {
    const bruit_entry *entry = NULL;
    OK(bruit_data_wait(data, 0, BRUIT_MAJORITY, PATIENCE_MS));
    EQ(bruit_data_get(data, key, T, &entry), entry != NULL);
    return entry;
}

static int has(bruit_data *data, const char *key, const char *value) {
    const bruit_entry *entry = current(data, key);
    int is_same = entry != NULL && strcmp(entry->value, value) == 0;
    bruit_entry_unref(entry);
    return is_same;
}

static bruit_write write_if(const char *key, const char *value, uint64_t version) {
    bruit_write write;
    memset(&write, 0, sizeof write);
    write.size = sizeof write;
    write.flags = BRUIT_WRITE_IF;
    write.key = key, write.key_len = T;
    write.value = value, write.len = T;
    write.version = version;
    return write;
}

void test_agreed_keys(void) {
    struct three t = three();
    bruit_data *one = t.jobs[0], *two = t.jobs[1];

    /* What one member has written, another one reads after it has asked the voters. Bytes stay as they are. */
    OK(bruit_data_put(one, "size", T, "10", T));
    OK(bruit_data_put(one, "a\0b", 3, "\0\1\2", 3));
    const bruit_entry *size = current(two, "size");
    CHECK(size != NULL && size->size >= sizeof *size);
    STREQ(size->key, "size");
    STREQ(size->value, "10");
    STREQ(size->member, "one");
    CHECK(size->kind == BRUIT_ENTRY_PUT && size->flags == 0 && size->number == 0 && size->version > 0);
    bruit_entries *all = NULL;
    OK(bruit_data_list(two, NULL, 0, &all));
    EQ(bruit_entries_len(all), 2);
    const bruit_entry *bytes = bruit_entries_at(all, 0);
    CHECK(bytes->key_len == 3 && memcmp(bytes->key, "a\0b", 4) == 0 && bytes->len == 3 && memcmp(bytes->value, "\0\1\2", 4) == 0);
    bruit_entries_free(all);
    OK(bruit_data_list(two, "s", T, &all));
    EQ(bruit_entries_len(all), 1);
    bruit_entries_free(all);

    /* Of two that have read the same version, one writes. */
    uint64_t ticket = 7;
    bruit_write first = write_if("size", "11", size->version), second = write_if("size", "12", size->version);
    OK(bruit_data_write(two, &first, 1, &ticket));
    CHECK(ticket > size->version);
    REFUSED(bruit_data_write(one, &second, 1, &ticket), BRUIT_E_CHANGED, "version");
    CHECK(has(one, "size", "11"));
    second.version = ticket;
    OK(bruit_data_write(one, &second, 1, NULL));
    CHECK(has(two, "size", "12"));
    bruit_entry_unref(size);

    /* All, or none. 0 stands for a key that is not there. */
    bruit_write both[2] = {write_if("new", "1", 0), write_if("size", "13", 0)};
    REFUSED(bruit_data_write(one, both, 2, NULL), BRUIT_E_CHANGED, "write 1");
    CHECK(has(two, "size", "12") && !has(two, "new", "1"));
    OK(bruit_data_write(one, both, 1, NULL));
    EQ(bruit_data_write(one, both, 1, NULL), BRUIT_E_CHANGED);
    EQ(bruit_data_delete(two, "new", T), 1);
    EQ(bruit_data_delete(one, "new", T), 0);
    CHECK(current(one, "new") == NULL);

    /* What a majority cannot do, or not in this way. Nothing changes. */
    bruit_write wrong[4] = {write_if("size", "0", 1), write_if("size", "0", 1), write_if("size", "0", 1), write_if("size", "0", 1)};
    wrong[0].ttl_ms = 1000;
    wrong[1].flags = 0;
    wrong[2].flags = BRUIT_WRITE_IF_LOCAL;
    wrong[3].flags |= BRUIT_WRITE_DELETE;
    for (int n = 0; n < 4; n++)
        REFUSED(bruit_data_write(one, &wrong[n], 1, NULL), BRUIT_E_INVALID, "expected");
    REFUSED(bruit_data_add(one, "size", T, 1), BRUIT_E_UNSUPPORTED, "no numbers");
    REFUSED(bruit_data_siblings(one, "size", T, &all), BRUIT_E_UNSUPPORTED, "no siblings");
    REFUSED(bruit_data_wait(one, 0, 2, 0), BRUIT_E_INVALID, "BRUIT_MAJORITY");
    char *big = calloc(1, 20000);
    CHECK(big != NULL);
    EQ(bruit_data_put(one, big, 2000, NULL, 0), BRUIT_E_TOO_BIG);
    EQ(bruit_data_put(one, "size", T, big, 20000), BRUIT_E_TOO_BIG);
    free(big);
    CHECK(has(two, "size", "12"));
    end(&t);
}

static void ignore(const bruit_entry *entry, void *user) {
    (void)entry;
    (void)user;
}

void test_locks(void) {
    struct three t = three();
    bruit_data *one = t.jobs[0], *two = t.jobs[1], *three_ = t.jobs[2];
    uint64_t fence = claimed(one, "nightly"), next = 7;
    OK(bruit_data_check(one, "nightly", T, fence));

    char digits[BRUIT_FENCE_TEXT_SIZE];
    OK(bruit_fence_text(fence, digits, sizeof digits, NULL));
    CHECK(strlen(digits) == 20 && strtoull(digits, NULL, 10) == fence);
    OK(bruit_fence_text(UINT64_MAX, digits, sizeof digits, NULL));
    STREQ(digits, "18446744073709551615");
    EQ(bruit_fence_text(1, digits, sizeof digits - 1, NULL), BRUIT_E_BUFFER);

    /* Everybody sees who holds it. Others do not get it, and neither does a second claim of the same member. */
    const bruit_entry *held = current(two, "nightly"), *own = current(one, "nightly");
    CHECK(held != NULL && held->flags == BRUIT_IS_HELD && held->number == (int64_t)fence && held->len == 0);
    STREQ(held->member, "one");
    CHECK(own != NULL && own->flags == (BRUIT_IS_HELD | BRUIT_IS_OWN));
    bruit_entry_unref(held);
    bruit_entry_unref(own);
    EQ(bruit_data_claim(two, "nightly", T, 0, &next), BRUIT_E_BUSY);
    EQ(bruit_data_claim(one, "nightly", T, 0, &next), BRUIT_E_BUSY);
    EQ(bruit_data_claim(two, "nightly", T, 2000, &next), BRUIT_E_TIMEOUT);
    EQ(next, 7);
    OK(bruit_data_claim(two, "other", T, 0, &next)); /* another key is free */

    /* Given back once. The next holder has a higher fence. */
    REFUSED(bruit_data_release(one, "nightly", T, fence + 1, 0), BRUIT_E_LOST, "nothing changed");
    REFUSED(bruit_data_release(one, "other", T, fence, 0), BRUIT_E_LOST, "nothing changed");
    OK(bruit_data_release(one, "nightly", T, fence, PATIENCE_MS));
    EQ(bruit_data_release(one, "nightly", T, fence, PATIENCE_MS), BRUIT_E_LOST);
    EQ(bruit_data_check(one, "nightly", T, fence), BRUIT_E_LOST);
    OK(bruit_data_claim(two, "nightly", T, 0, &next));
    CHECK(next > fence);

    /* It can be handed over only to a member that waits for it. */
    EQ(bruit_data_hand_over(two, "nightly", T, next, "three", PATIENCE_MS), BRUIT_E_NOT_FOUND);
    OK(bruit_data_check(two, "nightly", T, next));

    /* A handle that closes gives back what it has, and no other does. */
    bruit_data *again = opened(t.nodes[1]);
    OK(bruit_data_close(two));
    fence = claimed(three_, "nightly");
    CHECK(fence > next);
    t.jobs[1] = again;
    EQ(bruit_data_check(again, "nightly", T, next), BRUIT_E_LOST);

    /* Only a majority can say who holds something. */
    bruit_data *map = NULL;
    OK(bruit_data_open(t.nodes[0], BRUIT_DATA_MAP, "m", NULL, &map));
    REFUSED(bruit_data_claim(map, "a", T, 0, &next), BRUIT_E_UNSUPPORTED, "BRUIT_DATA_AGREED");
    EQ(bruit_data_check(map, "a", T, 1), BRUIT_E_UNSUPPORTED);
    EQ(bruit_data_release(map, "a", T, 1, 0), BRUIT_E_UNSUPPORTED);
    EQ(bruit_data_hand_over(map, "a", T, 1, "two", 0), BRUIT_E_UNSUPPORTED);
    EQ(bruit_data_stand(map, "a", T, ignore, NULL, NULL, NULL), BRUIT_E_UNSUPPORTED);
    OK(bruit_data_close(map));
    end(&t);
}

struct claimant {
    bruit_data *data;
    int result;
    uint64_t fence;
};

static void *claim(void *user) {
    struct claimant *c = user;
    c->result = bruit_data_claim(c->data, "nightly", T, PATIENCE_MS, &c->fence);
    return NULL;
}

/* A holder chooses who comes next. */
void test_handed_over(void) {
    struct three t = three();
    uint64_t fence = claimed(t.jobs[0], "nightly");
    struct claimant next = {t.jobs[2], 1, 0};
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, claim, &next) == 0);
    int rc;
    EVENTUALLY((rc = bruit_data_hand_over(t.jobs[0], "nightly", T, fence, "three", PATIENCE_MS)) != BRUIT_E_NOT_FOUND);
    OK(rc);
    pthread_join(thread, NULL);
    OK(next.result);
    CHECK(next.fence > fence);
    EQ(bruit_data_check(t.jobs[0], "nightly", T, fence), BRUIT_E_LOST);
    OK(bruit_data_check(t.jobs[2], "nightly", T, next.fence));
    end(&t);
}

/* A thread that waits for a lock ends with its handle. */
void test_closed_claims(void) {
    struct three t = three();
    uint64_t fence = claimed(t.jobs[0], "nightly");
    struct claimant next = {opened(t.nodes[2]), 1, 0};
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, claim, &next) == 0);
    int rc;
    EVENTUALLY((rc = bruit_data_hand_over(t.jobs[0], "nightly", T, fence, "three", PATIENCE_MS)) != BRUIT_E_NOT_FOUND);
    OK(rc);
    pthread_join(thread, NULL);
    OK(next.result);
    struct claimant last = {opened(t.nodes[1]), 1, 0};
    CHECK(pthread_create(&thread, NULL, claim, &last) == 0);
    OK(bruit_data_close(last.data));
    pthread_join(thread, NULL);
    CHECK(last.result == BRUIT_E_CANCELED || last.result == BRUIT_E_HANDLE); /* closed before the thread had begun */
    OK(bruit_data_check(next.data, "nightly", T, next.fence));
    OK(bruit_data_close(next.data));
    end(&t);
}

/* What one member was told last of who leads. */
struct seat {
    pthread_mutex_t lock;
    char leader[64];
    int is_own, calls, freed;
    uint64_t fence, subscription;
};

static void on_leader(const bruit_entry *entry, void *user) {
    struct seat *seat = user;
    CHECK(strcmp(entry->key, "leader") == 0 && entry->kind == (entry->number > 0 ? BRUIT_ENTRY_PUT : BRUIT_ENTRY_GONE));
    pthread_mutex_lock(&seat->lock);
    snprintf(seat->leader, sizeof seat->leader, "%s", entry->member);
    seat->is_own = (entry->flags & BRUIT_IS_OWN) != 0;
    seat->fence = (uint64_t)entry->number;
    seat->calls++;
    pthread_mutex_unlock(&seat->lock);
}

static void on_seat_freed(void *user) {
    struct seat *seat = user;
    pthread_mutex_lock(&seat->lock);
    seat->freed++;
    pthread_mutex_unlock(&seat->lock);
}

/* Whether the member was told that this one leads, and the fence. */
static uint64_t led_by(struct seat *seat, const char *leader, int is_own) {
    pthread_mutex_lock(&seat->lock);
    uint64_t fence = strcmp(seat->leader, leader) == 0 && seat->is_own == is_own ? seat->fence : 0;
    pthread_mutex_unlock(&seat->lock);
    return fence;
}

static int has_nobody(struct seat *seat) {
    pthread_mutex_lock(&seat->lock);
    int has = seat->calls > 0 && seat->leader[0] == '\0';
    pthread_mutex_unlock(&seat->lock);
    return has;
}

void test_elections(void) {
    static struct seat seats[3] = {{.lock = PTHREAD_MUTEX_INITIALIZER}, {.lock = PTHREAD_MUTEX_INITIALIZER}, {.lock = PTHREAD_MUTEX_INITIALIZER}};
    struct three t = three();
    uint64_t first, second, third;

    /* The first that stands leads. The others learn its name. */
    OK(bruit_data_stand(t.jobs[0], "leader", T, on_leader, &seats[0], on_seat_freed, &seats[0].subscription));
    EVENTUALLY((first = led_by(&seats[0], "one", 1)) > 0);
    OK(bruit_data_check(t.jobs[0], "leader", T, first));
    OK(bruit_data_stand(t.jobs[1], "leader", T, on_leader, &seats[1], on_seat_freed, &seats[1].subscription));
    EVENTUALLY(led_by(&seats[1], "one", 0) == first);
    REFUSED(bruit_data_release(t.jobs[0], "leader", T, first, 0), BRUIT_E_BUSY, "bruit_node_unsubscribe()");

    /* It hands the lead over, and stands again. */
    int rc;
    EVENTUALLY((rc = bruit_data_hand_over(t.jobs[0], "leader", T, first, "two", PATIENCE_MS)) != BRUIT_E_NOT_FOUND);
    OK(rc);
    EVENTUALLY((second = led_by(&seats[1], "two", 1)) > first);
    EVENTUALLY(led_by(&seats[0], "two", 0) == second);
    EQ(bruit_data_check(t.jobs[0], "leader", T, first), BRUIT_E_LOST);

    /* A member that does not stand any more does not lead. */
    OK(bruit_node_unsubscribe(t.nodes[1], seats[1].subscription));
    EQ(seats[1].freed, 1);
    EVENTUALLY((third = led_by(&seats[0], "one", 1)) > second);
    EQ(bruit_data_check(t.jobs[1], "leader", T, second), BRUIT_E_LOST);

    /* Without a majority nobody leads, and the leader knows it when its lease has run out. */
    OK(bruit_node_stop(t.nodes[1], BRUIT_FOREVER));
    OK(bruit_node_stop(t.nodes[2], BRUIT_FOREVER));
    EVENTUALLY(has_nobody(&seats[0]));
    EQ(bruit_data_check(t.jobs[0], "leader", T, third), BRUIT_E_LOST);
    OK(bruit_data_close(t.jobs[0]));
    EQ(seats[0].freed, 1);
    t.jobs[0] = opened(t.nodes[0]);
    EQ(bruit_data_stand(t.jobs[1], "leader", T, on_leader, &seats[1], on_seat_freed, NULL), BRUIT_E_STATE);
    EQ(seats[1].freed, 1); /* it is still the caller's */
    end(&t);
}

/* Whether a member is in good health, for as long as its metadata does not change. */
static int is_fit(const bruit_member *me, void *user) {
    (void)user;
    return bruit_member_meta(me, "tired", NULL, NULL) == BRUIT_E_NOT_FOUND;
}

static void set(bruit_node *node, const char *key, const char *value) {
    bruit_kv change;
    memset(&change, 0, sizeof change);
    change.size = sizeof change;
    change.key = key, change.value = value, change.len = value == NULL ? 0 : strlen(value);
    OK(bruit_node_set_meta(node, &change, 1));
}

/* All members stand in the same words, and their metadata says which of them may lead. */
void test_candidates(void) {
    static struct seat seats[3] = {{.lock = PTHREAD_MUTEX_INITIALIZER}, {.lock = PTHREAD_MUTEX_INITIALIZER}, {.lock = PTHREAD_MUTEX_INITIALIZER}};
    static const char *const tags[] = {"role=db", "zone*=eu"}, *const wrong[] = {"=db"};
    struct three t = three();
    uint64_t first, second;
    bruit_candidacy databases;
    memset(&databases, 0, sizeof databases);
    databases.size = sizeof databases;
    databases.tag_count = 1;
    databases.tags = wrong;
    REFUSED(bruit_data_stand_if(t.jobs[0], "leader", T, &databases, on_leader, &seats[0], on_seat_freed, NULL), BRUIT_E_INVALID, "=db");
    EQ(seats[0].freed, 0);
    databases.tag_count = 2;
    databases.tags = tags;
    databases.may_lead = is_fit;
    set(t.nodes[1], "zone", "eu-west");
    for (int n = 0; n < 3; n++)
        OK(bruit_data_stand_if(t.jobs[n], "leader", T, &databases, on_leader, &seats[n], on_seat_freed, NULL));

    /* The second one has one of the tags, and then both. All members learn that it leads. */
    set(t.nodes[1], "role", "db");
    EVENTUALLY((first = led_by(&seats[1], "two", 1)) > 0);
    EVENTUALLY(led_by(&seats[0], "two", 0) == first && led_by(&seats[2], "two", 0) == first);

    /* It gives the lead back when the program says so, and can stand again. */
    set(t.nodes[0], "zone", "eu-east");
    set(t.nodes[0], "role", "db");
    OK(bruit_data_check(t.jobs[1], "leader", T, first));
    set(t.nodes[1], "tired", "1");
    EVENTUALLY((second = led_by(&seats[0], "one", 1)) > first);
    EVENTUALLY(led_by(&seats[1], "one", 0) == second);
    EQ(bruit_data_check(t.jobs[1], "leader", T, first), BRUIT_E_LOST);
    set(t.nodes[1], "tired", NULL);
    set(t.nodes[0], "role", "web");
    EVENTUALLY(led_by(&seats[1], "two", 1) > second);
    end(&t);
    for (int n = 0; n < 3; n++)
        EQ(seats[n].freed, 1);
}

/* What a watch has reported, as a text. */
struct report {
    pthread_mutex_t lock;
    char text[1024];
    int freed;
};

static void report_entry(const bruit_entry *entry, void *user) {
    static const char *const kinds[] = {"?", "+", "-", "READY"};
    struct report *r = user;
    CHECK(entry->kind <= BRUIT_ENTRY_READY && entry->position == 0);
    pthread_mutex_lock(&r->lock);
    size_t len = strlen(r->text);
    int is_held = (entry->flags & BRUIT_IS_HELD) != 0;
    snprintf(r->text + len, sizeof r->text - len, "%s%s%s%s ", kinds[entry->kind], (const char *)entry->key, is_held ? "@" : "=", is_held ? entry->member : (const char *)entry->value);
    pthread_mutex_unlock(&r->lock);
}

static void report_freed(void *user) {
    struct report *r = user;
    pthread_mutex_lock(&r->lock);
    r->freed++;
    pthread_mutex_unlock(&r->lock);
}

/* Whether the report ends with this text. */
static int reported(struct report *r, const char *text) {
    pthread_mutex_lock(&r->lock);
    size_t len = strlen(r->text), end = strlen(text);
    int has = len >= end && strcmp(r->text + len - end, text) == 0;
    pthread_mutex_unlock(&r->lock);
    return has;
}

/* A watch gets what is there, then every change, whoever makes it, and also who holds a key. */
void test_agreed_watches(void) {
    static struct report first = {.lock = PTHREAD_MUTEX_INITIALIZER}, second = {.lock = PTHREAD_MUTEX_INITIALIZER};
    struct three t = three();
    uint64_t subscription = 0;
    OK(bruit_data_put(t.jobs[0], "user/ann", T, "1", T));
    OK(bruit_data_put(t.jobs[0], "other", T, "1", T));
    REFUSED(bruit_data_on_entry(t.jobs[1], "user/", T, 7, report_entry, &first, report_freed, NULL), BRUIT_E_INVALID, "no positions");
    EQ(first.freed, 0); /* it is still the caller's */
    OK(bruit_data_on_entry(t.jobs[1], "user/", T, 0, report_entry, &first, report_freed, &subscription));
    EVENTUALLY(reported(&first, "READY= "));
    CHECK(reported(&first, "+user/ann=1 READY= "));
    OK(bruit_data_put(t.jobs[2], "user/bob", T, "2", T));
    EVENTUALLY(reported(&first, "READY= +user/bob=2 "));
    uint64_t fence = claimed(t.jobs[2], "user/carl");
    EVENTUALLY(reported(&first, "+user/bob=2 +user/carl@three "));
    OK(bruit_data_release(t.jobs[2], "user/carl", T, fence, PATIENCE_MS));
    EVENTUALLY(reported(&first, "+user/carl@three -user/carl= "));
    EQ(bruit_data_delete(t.jobs[1], "user/ann", T), 1);
    EVENTUALLY(reported(&first, "-user/carl= -user/ann= "));
    OK(bruit_node_unsubscribe(t.nodes[1], subscription));
    EQ(first.freed, 1);

    /* It ends with its handle. */
    OK(bruit_data_on_entry(t.jobs[1], NULL, 0, 0, report_entry, &second, report_freed, NULL));
    EVENTUALLY(reported(&second, "+other=1 +user/bob=2 READY= "));
    OK(bruit_data_close(t.jobs[1]));
    EQ(second.freed, 1);
    t.jobs[1] = opened(t.nodes[1]);
    end(&t);
}

/* Without a majority nothing is decided, and a holder learns that it has lost. What is known can still be read. */
void test_no_quorum(void) {
    bruit_data *data = NULL;
    bruit_node *alone = member("alone", NULL);
    REFUSED(bruit_data_open(alone, BRUIT_DATA_AGREED, "jobs", NULL, &data), BRUIT_E_STATE, "quorum");
    CHECK(data == NULL);
    EQ(bruit_node_is_ready_voter(alone), 0);
    /* A group can begin without the option. */
    uint64_t pool[2];
    EVENTUALLY(bruit_node_reset_voters(alone, "alone", PATIENCE_MS) == BRUIT_OK);
    OK(bruit_data_open(alone, BRUIT_DATA_AGREED, "jobs", NULL, &data));
    for (int n = 0; n < 2; n++)
        OK(bruit_data_claim_with(data, "pool", T, 2, 7, PATIENCE_MS, &pool[n]));
    EQ(bruit_data_claim_with(data, "pool", T, 2, 7, 0, &pool[0]), BRUIT_E_BUSY);
    EQ(bruit_data_claim_with(data, "pool", T, 3, 7, 0, &pool[0]), BRUIT_E_INVALID);
    EQ(bruit_data_claim_with(data, "pool", T, 0, 7, 0, &pool[0]), BRUIT_E_INVALID);
    OK(bruit_data_close(data));
    OK(bruit_node_free(alone));

    struct three t = three();
    uint64_t fence = claimed(t.jobs[0], "nightly"), none = 7;
    OK(bruit_data_put(t.jobs[0], "size", T, "10", T));
    CHECK(has(t.jobs[0], "size", "10"));

    /* The voters change, and the lock stays. */
    char names[64];
    REFUSED(bruit_node_set_voters(t.nodes[0], "one,nobody", PATIENCE_MS), BRUIT_E_NOT_FOUND, "nobody");
    EQ(bruit_node_set_voters(t.nodes[0], "", PATIENCE_MS), BRUIT_E_INVALID);
    EQ(bruit_node_reset_voters(t.nodes[0], "one", PATIENCE_MS), BRUIT_E_STATE);
    OK(bruit_node_set_voters(t.nodes[0], "three, two", PATIENCE_MS));
    OK(bruit_node_voters(t.nodes[0], names, sizeof names, NULL));
    STREQ(names, "three,two");
    OK(bruit_node_set_voters(t.nodes[0], "one,two,three", PATIENCE_MS));
    OK(bruit_data_check(t.jobs[0], "nightly", T, fence));

    OK(bruit_node_stop(t.nodes[1], BRUIT_FOREVER));
    OK(bruit_node_stop(t.nodes[2], BRUIT_FOREVER));
    EVENTUALLY(bruit_data_check(t.jobs[0], "nightly", T, fence) == BRUIT_E_LOST);
    EQ(bruit_data_claim(t.jobs[0], "nightly", T, 300, &none), BRUIT_E_NO_QUORUM);
    EQ(bruit_data_put(t.jobs[0], "size", T, "11", T), BRUIT_E_NO_QUORUM);
    EQ(bruit_data_wait(t.jobs[0], 0, BRUIT_MAJORITY, 300), BRUIT_E_NO_QUORUM);
    EQ(none, 7);
    const bruit_entry *size = NULL;
    EQ(bruit_data_get(t.jobs[0], "size", T, &size), 1);
    STREQ(size->value, "10");
    bruit_entry_unref(size);
    EQ(bruit_data_put(t.jobs[1], "size", T, "11", T), BRUIT_E_STATE);
    end(&t);
}

#ifndef _WIN32
/* The life of a holder in a process of its own. It reads an address and writes its fence. When it reads again, it looks whether it
 * still holds the key. */
static void hold(int from_parent, int to_parent) {
    char address[64];
    const char *seed = address;
    uint64_t fence = 0;
    test_ends_with_parent();
    alarm(PATIENCE_MS / 1000);
    CHECK(read(from_parent, address, sizeof address) == sizeof address);
    bruit_node *node = member("holder", "one,two,three");
    EQ(bruit_node_join(node, &seed, 1, PATIENCE_MS), 1);
    bruit_data *jobs = opened(node);
    fence = claimed(jobs, "nightly");
    OK(bruit_data_check(jobs, "nightly", T, fence));
    CHECK(write(to_parent, &fence, sizeof fence) == sizeof fence);
    CHECK(read(from_parent, address, 1) == 1);
    EQ(bruit_data_check(jobs, "nightly", T, fence), BRUIT_E_LOST);
    EQ(bruit_data_check(jobs, "nightly", T, fence), BRUIT_E_LOST); /* and never again */
    _exit(0);
}

/* A process that was stopped believes nothing that was true before. */
void test_stopped_holder(void) {
    int down[2], up[2], status = -1;
    uint64_t fence = 0;
    CHECK(pipe(down) == 0 && pipe(up) == 0);
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0)
        hold(down[0], up[1]);
    struct three t = three();
    char address[64] = "";
    snprintf(address, sizeof address, "%s", test_address(t.nodes[0]));
    CHECK(write(down[1], address, sizeof address) == sizeof address);
    CHECK(read(up[0], &fence, sizeof fence) == sizeof fence);
    CHECK(kill(child, SIGSTOP) == 0);
    CHECK(claimed(t.jobs[0], "nightly") > fence);
    CHECK(write(down[1], "", 1) == 1 && kill(child, SIGCONT) == 0);
    CHECK(waitpid(child, &status, 0) == child);
    EQ(status, 0);
    for (int n = 0; n < 2; n++)
        CHECK(close(down[n]) == 0 && close(up[n]) == 0);
    end(&t);
}

/* A forked child holds nothing of what its parent holds. */
void test_forked_holder(void) {
    struct three t = three();
    uint64_t fence = claimed(t.jobs[0], "nightly"), none;
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        alarm(60);
        EQ(bruit_data_check(t.jobs[0], "nightly", T, fence), BRUIT_E_FORKED);
        EQ(bruit_data_claim(t.jobs[0], "nightly", T, 0, &none), BRUIT_E_FORKED);
        EQ(bruit_data_release(t.jobs[0], "nightly", T, fence, 0), BRUIT_E_FORKED);
        EQ(bruit_data_hand_over(t.jobs[0], "nightly", T, fence, "two", 0), BRUIT_E_FORKED);
        EQ(bruit_data_stand(t.jobs[0], "nightly", T, ignore, NULL, NULL, NULL), BRUIT_E_FORKED);
        EQ(bruit_data_get(t.jobs[0], "nightly", T, NULL), BRUIT_E_FORKED);
        EQ(bruit_data_put(t.jobs[0], "a", T, "b", T), BRUIT_E_FORKED);
        EQ(bruit_data_close(t.jobs[0]), BRUIT_E_FORKED);
        _exit(0);
    }
    int status = -1;
    CHECK(waitpid(child, &status, 0) == child);
    EQ(status, 0);
    OK(bruit_data_check(t.jobs[0], "nightly", T, fence));
    end(&t);
}
#endif
