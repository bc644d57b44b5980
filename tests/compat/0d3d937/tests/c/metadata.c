/* Metadata that expires, and a callback for changes of it. */
#include "test.h"

#include <pthread.h>
#include <string.h>

/* All changes as text: "member key before>value;" */
struct report {
    pthread_mutex_t lock;
    char text[1000];
    int freed;
};

static const char *shown(const void *value, size_t len) {
    CHECK(value == NULL || strlen(value) == len);
    return value == NULL ? "-" : value;
}

static void on_meta(const bruit_meta_change *change, void *user) {
    struct report *r = user;
    CHECK(change->size >= sizeof *change);
    pthread_mutex_lock(&r->lock);
    size_t len = strlen(r->text);
    snprintf(r->text + len, sizeof r->text - len, "%s %s %s>%s;", change->member, change->key,
             shown(change->before, change->before_len), shown(change->value, change->len));
    pthread_mutex_unlock(&r->lock);
}

static void on_free(void *user) {
    struct report *r = user;
    pthread_mutex_lock(&r->lock);
    r->freed++;
    pthread_mutex_unlock(&r->lock);
}

static int has(struct report *r, const char *text) {
    pthread_mutex_lock(&r->lock);
    int found = strcmp(r->text, text) == 0;
    pthread_mutex_unlock(&r->lock);
    return found;
}

/* Of the last update: the keys that it has changed. */
static void on_update(const bruit_event *event, void *user) {
    struct report *r = user;
    pthread_mutex_lock(&r->lock);
    r->text[0] = 0;
    for (const char *key = NULL; (key = bruit_event_next_key(event, key)) != NULL;) {
        strcat(r->text, key);
        strcat(r->text, ";");
    }
    pthread_mutex_unlock(&r->lock);
}

static void values_have_types(bruit_node *one, bruit_node *two) {
    struct report r = {PTHREAD_MUTEX_INITIALIZER, "", 0};
    uint64_t subscription = 0, age = 0, moment = 0;
    OK(bruit_node_on_event(one, BRUIT_EVENT_UPDATE, on_update, &r, NULL, &subscription));
    char texts[4][BRUIT_META_TEXT_MAX];
    size_t len[4];
    OK(bruit_meta_from_int(-7, texts[0], sizeof texts[0], &len[0]));
    OK(bruit_meta_from_double(1e16, texts[1], sizeof texts[1], &len[1]));
    OK(bruit_meta_from_bool(2, texts[2], sizeof texts[2], &len[2]));
    OK(bruit_meta_from_time(1797768000123, texts[3], sizeof texts[3], &len[3]));
    const bruit_kv all[] = {{sizeof *all, "int", texts[0], len[0]}, {sizeof *all, "double", texts[1], len[1]},
                            {sizeof *all, "bool", texts[2], len[2]}, {sizeof *all, "time", texts[3], len[3]},
                            {sizeof *all, "role", NULL, 0}};
    OK(bruit_node_set_meta(two, all, 5));
    EVENTUALLY(has(&r, "bool;double;int;role;time;"));
    OK(bruit_node_unsubscribe(one, subscription));

    bruit_members *members = NULL;
    OK(bruit_node_members(one, &members));
    const bruit_member *seen = bruit_members_find(members, "two");
    const void *value;
    int64_t whole = 0;
    double number = 0;
    int truth = 0;
    OK(bruit_member_meta(seen, "int", &value, &len[0]));
    OK(bruit_meta_to_int(value, len[0], &whole));
    OK(bruit_member_meta(seen, "double", &value, &len[0]));
    CHECK(strcmp(value, "1e16") == 0);
    OK(bruit_meta_to_double(value, BRUIT_TEXT, &number));
    OK(bruit_member_meta(seen, "bool", &value, &len[0]));
    OK(bruit_meta_to_bool(value, len[0], &truth));
    OK(bruit_member_meta(seen, "time", &value, &len[0]));
    CHECK(strcmp(value, "2026-12-20T12:00:00.123Z") == 0);
    OK(bruit_meta_to_time(value, len[0], &moment));
    CHECK(whole == -7 && number == 1e16 && truth == 1 && moment == 1797768000123);
    EQ(bruit_meta_to_int("1e16", 4, &whole), BRUIT_E_INVALID);
    CHECK(strcmp(bruit_last_error(), "the value is \"1e16\": expected a whole number such as -7") == 0);
    bruit_members_free(members);

    OK(bruit_node_meta_age(one, "two", "int", &age));
    CHECK(age < 3600000);
    EQ(bruit_node_meta_age(one, "two", "role", &age), BRUIT_E_NOT_FOUND);
}

void test_watched_metadata(void) {
    bruit_node *one = test_started("one", "thread"), *two = test_started("two", "thread");
    test_join(two, one);
    struct report r = {PTHREAD_MUTEX_INITIALIZER, "", 0};
    uint64_t subscription = 0;
    OK(bruit_node_on_meta(one, "load", on_meta, &r, on_free, &subscription));

    const bruit_kv first = {sizeof first, "load", "0.5", 3}, second = {sizeof second, "load", "0.7", 3};
    const bruit_kv role = {sizeof role, "role", "db", 2};
    OK(bruit_node_set_meta(two, &role, 1));
    OK(bruit_node_set_meta_for(two, &first, 1, 3600000));
    EVENTUALLY(has(&r, "two load ->0.5;"));
    /* It is not renewed. */
    OK(bruit_node_set_meta_for(two, &second, 1, 300));
    EVENTUALLY(has(&r, "two load ->0.5;two load 0.5>0.7;two load 0.7>-;"));
    values_have_types(one, two);
    EQ(bruit_node_set_meta_for(two, &first, 1, 0), BRUIT_E_INVALID);
    CHECK(strstr(bruit_last_error(), "ttl_ms is 0: expected at least 1") != NULL);

    OK(bruit_node_unsubscribe(one, subscription));
    EQ(r.freed, 1);
    OK(bruit_node_free(one));
    OK(bruit_node_free(two));
    CHECK(has(&r, "two load ->0.5;two load 0.5>0.7;two load 0.7>-;"));
}
