/* Event logs, their readers, and stores of the application. */
#include "store.h"

#include <time.h>

#define T BRUIT_TEXT

/* What a reader has got: "PUT topic data", "READY" and "GAP n" in order. */
typedef struct reader {
    pthread_mutex_t lock;
    char seen[1 << 16];
    uint64_t position; /* after the last one */
    bruit_data *log;   /* for readers that say what they have done */
    const char *name;
    int until;         /* after this many events it says nothing any more */
} reader;

static void reader_init(reader *r) {
    memset(r, 0, sizeof *r);
    pthread_mutex_init(&r->lock, NULL);
}

static void on_event(const bruit_entry *event, void *user) {
    reader *r = user;
    char line[300];
    CHECK(event->size >= sizeof *event && event->status == BRUIT_OK);
    if (event->kind == BRUIT_ENTRY_PUT) {
        CHECK(event->position > 0 && event->writer != 0 && event->version > 0 && event->created_ms > 1600000000000u && event->number == 0);
        snprintf(line, sizeof line, "%s=%s ", (const char *)event->key, (const char *)event->value);
    } else if (event->kind == BRUIT_ENTRY_READY) {
        snprintf(line, sizeof line, "READY ");
    } else {
        EQ(event->kind, BRUIT_ENTRY_GAP);
        snprintf(line, sizeof line, "GAP%lld ", (long long)event->number);
    }
    pthread_mutex_lock(&r->lock);
    CHECK(strlen(r->seen) + strlen(line) < sizeof r->seen);
    strcat(r->seen, line);
    r->position = event->position;
    pthread_mutex_unlock(&r->lock);
    if (r->name != NULL && event->kind == BRUIT_ENTRY_PUT && r->until-- > 0)
        OK(bruit_data_done(r->log, r->name, event->position));
}

static int has_seen(reader *r, const char *text) {
    pthread_mutex_lock(&r->lock);
    int is_same = strcmp(r->seen, text) == 0;
    pthread_mutex_unlock(&r->lock);
    return is_same;
}

static bruit_data *opened(bruit_node *node, const char *name) {
    bruit_data *log = NULL;
    OK(bruit_data_open(node, BRUIT_DATA_LOG, name, NULL, &log));
    return log;
}

static bruit_data *opened_in(bruit_node *node, const char *name, store *s) {
    bruit_data *log = NULL;
    const bruit_store table = store_table(s);
    OK(bruit_data_open_in(node, BRUIT_DATA_LOG, name, NULL, &table, &log));
    return log;
}

static bruit_write event(const char *topic, const char *data) {
    bruit_write write;
    memset(&write, 0, sizeof write);
    write.size = sizeof write;
    write.key = topic, write.key_len = T;
    write.value = data, write.len = T;
    return write;
}

#define REFUSED(call, code, text) \
    do { \
        EQ(call, code); \
        CHECK(strstr(bruit_last_error(), text) != NULL); \
    } while (0)

void test_logs(void) {
    bruit_node *nodes[3] = {test_started("one", "thread"), test_started("two", "thread"), test_started("late", "manual")};
    test_join(nodes[1], nodes[0]);
    EVENTUALLY(test_known(nodes[0], NULL) == 2 && test_known(nodes[1], NULL) == 2);
    bruit_data *one = opened(nodes[0], "orders"), *two = opened(nodes[1], "orders");
    reader all, paid, late;
    reader_init(&all), reader_init(&paid), reader_init(&late);
    OK(bruit_data_on_entry(two, NULL, 0, 0, on_event, &all, NULL, NULL));
    EVENTUALLY(has_seen(&all, "READY "));

    /* Every event arrives once, with its topic, and in order. */
    OK(bruit_data_put(one, "paid", T, "1", T));
    const bruit_write more[] = {event("sent", "2"), event("paid", "3")};
    uint64_t ticket = 0;
    OK(bruit_data_write(one, more, 2, &ticket));
    EQ(ticket, 3);
    OK(bruit_data_wait(one, ticket, BRUIT_ALL, PATIENCE_MS));
    OK(bruit_data_wait(one, 0, 1, PATIENCE_MS));
    OK(bruit_data_put(two, NULL, 0, "4", T));
    EVENTUALLY(has_seen(&all, "READY paid=1 sent=2 paid=3 =4 "));

    /* A member that comes later gets what is kept. A reader may want some topics only, or go on at a position. */
    test_join(nodes[2], nodes[0]);
    bruit_data *third = opened(nodes[2], "orders");
    OK(bruit_data_on_entry(third, "pa", T, 0, on_event, &late, NULL, NULL));
    EVENTUALLY(bruit_node_dispatch(nodes[2], 0) >= 0 && has_seen(&late, "paid=1 paid=3 READY "));
    uint64_t subscription = 0;
    OK(bruit_data_on_entry(two, "paid", T, all.position, on_event, &paid, NULL, &subscription));
    EVENTUALLY(has_seen(&paid, "READY "));
    OK(bruit_data_put(one, "paid", T, "5", T));
    EVENTUALLY(has_seen(&paid, "READY paid=5 "));
    OK(bruit_node_unsubscribe(nodes[1], subscription));

    /* A position of another copy is none of this one, so nothing is skipped silently. */
    reader lost;
    reader_init(&lost);
    OK(bruit_data_on_entry(one, "sent", T, all.position ^ 1u << 30, on_event, &lost, NULL, NULL));
    EVENTUALLY(has_seen(&lost, "GAP0 sent=2 READY "));

    /* What a log cannot do, and what an event cannot be. */
    const bruit_entry *entry = NULL;
    bruit_entries *entries = NULL;
    uint64_t fence = 0;
    REFUSED(bruit_data_get(one, "paid", T, &entry), BRUIT_E_UNSUPPORTED, "bruit_data_on_entry() reads events");
    REFUSED(bruit_data_list(one, "paid", T, &entries), BRUIT_E_UNSUPPORTED, "bruit_data_on_entry() reads events");
    REFUSED(bruit_data_siblings(one, "paid", T, &entries), BRUIT_E_UNSUPPORTED, "no siblings");
    REFUSED(bruit_data_delete(one, "paid", T), BRUIT_E_UNSUPPORTED, "no keys to delete");
    REFUSED(bruit_data_add(one, "paid", T, 1), BRUIT_E_UNSUPPORTED, "no numbers to add to");
    REFUSED(bruit_data_claim(one, "paid", T, 0, &fence), BRUIT_E_UNSUPPORTED, "BRUIT_DATA_AGREED");
    bruit_write wrong[] = {event("a", "1"), event("a", "1")};
    wrong[1].flags = BRUIT_WRITE_DELETE;
    REFUSED(bruit_data_write(one, wrong, 2, NULL), BRUIT_E_UNSUPPORTED, "writes[1]: ");
    wrong[1].flags = 0, wrong[1].ttl_ms = 1;
    REFUSED(bruit_data_write(one, wrong, 2, NULL), BRUIT_E_INVALID, "ttl_ms is 1: expected 0");
    wrong[1] = event("a\n", "1");
    REFUSED(bruit_data_write(one, wrong, 2, NULL), BRUIT_E_INVALID, "control characters; nothing was added");
    REFUSED(bruit_data_put(one, "\xff", T, "1", T), BRUIT_E_INVALID, "the topic is not UTF-8");
    static char big[(256 << 10) + 1];
    REFUSED(bruit_data_put(one, "a", T, big, sizeof big), BRUIT_E_TOO_BIG, "expected at most 262144");
    REFUSED(bruit_data_wait(one, 99, 1, 0), BRUIT_E_INVALID, "the last is 4");
    bruit_data *map = NULL;
    OK(bruit_data_open(nodes[0], BRUIT_DATA_MAP, "map", NULL, &map));
    REFUSED(bruit_data_done(map, "billing", 1), BRUIT_E_UNSUPPORTED, "BRUIT_DATA_LOG");
    REFUSED(bruit_data_follow(map, "billing", NULL, 0, on_event, &all, NULL, NULL), BRUIT_E_UNSUPPORTED, "BRUIT_DATA_LOG");
    REFUSED(bruit_data_done(one, "", 1), BRUIT_E_INVALID, "expected 1 to 255 bytes");

    OK(bruit_data_close(one));
    EQ(bruit_data_put(one, "paid", T, "6", T), BRUIT_E_HANDLE);
    for (int n = 0; n < 3; n++)
        OK(bruit_node_free(nodes[n]));
    REFUSED(bruit_data_put(two, "paid", T, "6", T), BRUIT_E_STATE, "");
    OK(bruit_data_close(two));
    OK(bruit_data_close(third));
    OK(bruit_data_close(map));
}

/* Answers questions in the same log, and ends itself when it is told so. */
struct worker {
    bruit_node *node;
    bruit_data *log;
    uint64_t subscription;
    const bruit_entry *question;
    int freed, thread;
};

static void on_question(const bruit_entry *event, void *user) {
    struct worker *w = user;
    if (strcmp(event->key, "question") == 0) {
        w->question = bruit_entry_ref(event);
        OK(bruit_data_put(w->log, "answer", T, "42", T));
        OK(bruit_data_wait(w->log, 0, 1, PATIENCE_MS));
    }
    if (strcmp(event->key, "stop") == 0)
        OK(bruit_node_unsubscribe(w->node, w->subscription));
}

static void worker_freed(void *user) {
    struct worker *w = user;
    __atomic_store_n(&w->freed, 1, __ATOMIC_RELEASE);
}

static void keep_event(const bruit_entry *event, void *user) {
    if (event->kind == BRUIT_ENTRY_PUT)
        __atomic_store_n((const bruit_entry **)user, bruit_entry_ref(event), __ATOMIC_RELEASE);
}

static void *wait_for_another(void *user) {
    struct worker *w = user;
    __atomic_store_n(&w->thread, test_thread(), __ATOMIC_RELEASE);
    EQ(bruit_data_wait(w->log, 0, 1, BRUIT_FOREVER), BRUIT_E_CANCELED);
    return NULL;
}

void test_log_handlers(void) {
    bruit_node *nodes[2] = {test_started("one", "thread"), test_started("two", "thread")};
    test_join(nodes[1], nodes[0]);
    EVENTUALLY(test_known(nodes[0], NULL) == 2 && test_known(nodes[1], NULL) == 2);
    bruit_data *one = opened(nodes[0], "talk"), *two = opened(nodes[1], "talk");
    struct worker w = {nodes[1], two, 0, NULL, 0, 0};
    reader answers;
    reader_init(&answers);
    OK(bruit_data_on_entry(one, "answer", T, 0, on_event, &answers, NULL, NULL));
    EVENTUALLY(has_seen(&answers, "READY "));

    /* A callback can keep an event, add others and wait for other members, and end itself. */
    OK(bruit_data_on_entry(two, NULL, 0, 0, on_question, &w, worker_freed, &w.subscription));
    OK(bruit_data_put(one, "question", T, "why?", T));
    EVENTUALLY(has_seen(&answers, "READY answer=42 "));
    CHECK(!__atomic_load_n(&w.freed, __ATOMIC_ACQUIRE));
    OK(bruit_data_put(one, "stop", T, NULL, 0));
    EVENTUALLY(__atomic_load_n(&w.freed, __ATOMIC_ACQUIRE));
    STREQ(w.question->value, "why?");

    /* The answer was written by a member that had the question. */
    const bruit_entry *answer = NULL;
    OK(bruit_data_on_entry(one, "answer", T, 0, keep_event, &answer, NULL, NULL));
    EVENTUALLY(__atomic_load_n(&answer, __ATOMIC_ACQUIRE) != NULL);
    EQ(bruit_data_compare(one, w.question, answer), BRUIT_BEFORE);
    EQ(bruit_data_compare(two, answer, w.question), BRUIT_AFTER);
    EQ(bruit_data_compare(one, answer, answer), BRUIT_SAME);
    bruit_entry_unref(answer);

    /* A thread that waits for ever ends with the handle through which it waits. */
    bruit_data *again = opened(nodes[1], "talk");
    OK(bruit_node_free(nodes[0]));
    OK(bruit_data_put(two, "a", T, "b", T));
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, wait_for_another, &w) == 0);
    int waiting;
    EVENTUALLY((waiting = __atomic_load_n(&w.thread, __ATOMIC_ACQUIRE)) != 0 && test_asleep(waiting));
    OK(bruit_data_close(two));
    pthread_join(thread, NULL);
    OK(bruit_data_put(again, "a", T, "c", T));
    OK(bruit_node_free(nodes[1]));
    OK(bruit_data_close(again));
    OK(bruit_data_close(one));
    STREQ(w.question->member, "one");
    bruit_entry_unref(w.question);
}

void test_log_readers(void) {
    store *kept = store_new();
    reader before, after;
    reader_init(&before), reader_init(&after);
    bruit_node *node = test_started("one", "thread");
    bruit_data *log = opened_in(node, "orders", kept);
    for (int n = 1; n <= 4; n++) {
        char text[2] = {(char)('0' + n), 0};
        OK(bruit_data_put(log, n == 3 ? "sent" : "paid", T, text, T));
    }
    before.log = log, before.name = "billing", before.until = 2;
    OK(bruit_data_follow(log, "billing", "paid", T, on_event, &before, NULL, NULL));
    EVENTUALLY(has_seen(&before, "paid=1 paid=2 paid=4 READY "));
    OK(bruit_node_free(node));
    OK(bruit_data_close(log));
    EQ(store_freed_count(kept), 1);

    /* After a restart the name is enough. */
    node = test_started("one", "thread");
    log = opened_in(node, "orders", kept);
    OK(bruit_data_follow(log, "billing", NULL, 0, on_event, &after, NULL, NULL));
    EVENTUALLY(has_seen(&after, "sent=3 paid=4 READY "));
    OK(bruit_data_put(log, "paid", T, "5", T));
    EVENTUALLY(has_seen(&after, "sent=3 paid=4 READY paid=5 "));
    OK(bruit_data_close(log));
    OK(bruit_node_free(node));
    EQ(store_freed_count(kept), 2);
    store_free(kept);
}

void test_log_stores(void) {
    store *first = store_new(), *second = store_new();
    bruit_node *node = test_started("one", "thread");
    bruit_store table = store_table(first);
    bruit_data *log = NULL, *same = NULL;

    /* Nothing is taken from a caller that made a mistake. */
    REFUSED(bruit_data_open_in(node, BRUIT_DATA_MAP, "orders", NULL, &table, &log), BRUIT_E_UNSUPPORTED, "expected BRUIT_DATA_LOG");
    table.cut = NULL;
    REFUSED(bruit_data_open_in(node, BRUIT_DATA_LOG, "orders", NULL, &table, &log), BRUIT_E_INVALID, "store.cut is NULL");
    table.size = 8;
    REFUSED(bruit_data_open_in(node, BRUIT_DATA_LOG, "orders", NULL, &table, &log), BRUIT_E_INVALID, "expected sizeof(bruit_store)");
    CHECK(log == NULL && store_freed_count(first) == 0);

    /* The first store of a log stays, and another one is given back at once. */
    log = opened_in(node, "orders", first);
    same = opened_in(node, "orders", second);
    EQ(store_freed_count(second), 1);
    OK(bruit_data_put(same, "a", T, "1", T));
    OK(bruit_data_close(same));
    EQ(store_freed_count(first), 0);

    /* An event that is not stored is no event, and the error says why. */
    store_fail(first, 1);
    REFUSED(bruit_data_put(log, "a", T, "2", T), BRUIT_E_IO, "append() of the application's store returned -1001: the store is full");
    store_fail(first, 0);
    REFUSED(bruit_data_put(log, "a", T, "3", T), BRUIT_E_IO, "until the log is opened again");
    OK(bruit_data_close(log));
    EVENTUALLY(store_freed_count(first) == 1);
    log = opened_in(node, "orders", first);
    OK(bruit_data_put(log, "a", T, "4", T));
    reader r;
    reader_init(&r);
    OK(bruit_data_on_entry(log, NULL, 0, 0, on_event, &r, NULL, NULL));
    EVENTUALLY(has_seen(&r, "a=1 a=4 READY "));
    OK(bruit_data_close(log));
    OK(bruit_node_free(node));
    EQ(store_freed_count(first), 2);
    store_free(first);
    store_free(second);
}

/* The check frees each table that it gets, and gets one again for the same store. */
static const bruit_store *reopened(void *user) {
    static bruit_store table;
    table = store_table(user);
    return &table;
}

static int forget_all(void *user, uint64_t before) {
    (void)before;
    const bruit_store table = store_table(user);
    return table.cut(user, UINT64_MAX);
}

static const bruit_store *forgetful(void *user) {
    static bruit_store table;
    table = store_table(user);
    table.cut = forget_all;
    return &table;
}

static const bruit_store *missing(void *user) {
    (void)user;
    return NULL;
}

void test_store_promises(void) {
    store *good = store_new(), *bad = store_new();
    OK(bruit_store_check(reopened, good));
    CHECK(store_freed_count(good) > 2);
    REFUSED(bruit_store_check(reopened, good), BRUIT_E_INVALID, "begin with an empty one");
    REFUSED(bruit_store_check(forgetful, bad), BRUIT_E_INVALID, "cut(0)");
    REFUSED(bruit_store_check(missing, NULL), BRUIT_E_INVALID, "it cannot be opened: ");
    store_free(good);
    store_free(bad);
}

/* What an observer has seen: "created topic", "received topic from", "exchanged member" in order. */
static void on_activity(const bruit_activity *activity, void *user) {
    reader *r = user;
    char line[300] = "";
    CHECK(activity->size >= sizeof *activity);
    if (activity->kind == BRUIT_ACTIVITY_CREATED)
        snprintf(line, sizeof line, "created %s ", (const char *)activity->event->key);
    if (activity->kind == BRUIT_ACTIVITY_RECEIVED) {
        CHECK(activity->at_ms >= activity->event->created_ms);
        snprintf(line, sizeof line, "received %s from %s ", (const char *)activity->event->key, activity->member);
    }
    if (activity->kind == BRUIT_ACTIVITY_EXCHANGED) {
        CHECK(activity->exchange->size >= sizeof *activity->exchange && activity->status == BRUIT_OK);
        STREQ(activity->member, activity->exchange->member);
    }
    pthread_mutex_lock(&r->lock);
    strcat(r->seen, line);
    pthread_mutex_unlock(&r->lock);
}

void test_log_exchanges(void) {
    bruit_node *nodes[2] = {test_started("one", "thread"), test_started("two", "thread")};
    test_join(nodes[1], nodes[0]);
    EVENTUALLY(test_known(nodes[0], NULL) == 2 && test_known(nodes[1], NULL) == 2);
    bruit_data *one = opened(nodes[0], "orders"), *two = opened(nodes[1], "orders");
    reader all, paid;
    reader_init(&all), reader_init(&paid);
    OK(bruit_data_on_activity(one, 0, NULL, 0, NULL, on_activity, &all, NULL, NULL));
    OK(bruit_data_on_activity(one, BRUIT_ACTIVITY_RECEIVED, "pa", T, "two", on_activity, &paid, NULL, NULL));
    OK(bruit_data_put(one, "paid", T, "1", T));
    EVENTUALLY(has_seen(&all, "created paid "));
    OK(bruit_data_put(two, "sent", T, "2", T));
    OK(bruit_data_put(two, "paid", T, "3", T));
    /* An exchange waits only briefly for the news that the other member has the log open. */
    OK(bruit_data_wait(one, 0, 1, PATIENCE_MS));
    OK(bruit_data_wait(two, 0, 1, PATIENCE_MS));

    bruit_exchange done;
    memset(&done, 0, sizeof done);
    REFUSED(bruit_data_exchange(one, "two", PATIENCE_MS, &done), BRUIT_E_INVALID, "expected sizeof(bruit_exchange)");
    done.size = sizeof done;
    OK(bruit_data_exchange(one, "two", PATIENCE_MS, &done));
    STREQ(done.member, "two");
    /* A member that waits long for an event asks again, so on a busy machine it is sent more than once. */
    CHECK(done.received <= 2 && done.took_ns > 0);
    EVENTUALLY(has_seen(&all, "created paid received sent from two received paid from two "));
    EVENTUALLY(has_seen(&paid, "received paid from two "));

    for (uint32_t choice = BRUIT_CHOOSE_ANY; choice <= BRUIT_CHOOSE_RELIABLE; choice++) {
        OK(bruit_data_choose_by(two, choice));
        OK(bruit_data_exchange(two, NULL, PATIENCE_MS, &done));
        STREQ(done.member, "one");
    }
    REFUSED(bruit_data_exchange(one, "three", PATIENCE_MS, NULL), BRUIT_E_NOT_FOUND, "no such member");
    REFUSED(bruit_data_choose_by(one, 9), BRUIT_E_INVALID, "BRUIT_CHOOSE_");

    /* Maps can do the same, and say what only logs have. */
    bruit_data *maps[2];
    for (int n = 0; n < 2; n++)
        OK(bruit_data_open(nodes[n], BRUIT_DATA_MAP, "flags", NULL, &maps[n]));
    OK(bruit_data_put(maps[0], "dark", T, "on", T));
    OK(bruit_data_exchange(maps[1], "one", PATIENCE_MS, NULL));
    EQ(bruit_data_get(maps[1], "dark", T, NULL), 1);
    REFUSED(bruit_data_on_activity(maps[0], 0, NULL, 0, NULL, on_activity, &all, NULL, NULL), BRUIT_E_UNSUPPORTED, "BRUIT_DATA_LOG");
    for (int n = 0; n < 2; n++) {
        OK(bruit_node_free(nodes[n]));
        OK(bruit_data_close(maps[n]));
    }
    OK(bruit_data_close(one));
    OK(bruit_data_close(two));
}

void test_log_rules(void) {
    bruit_node *nodes[2] = {test_started("boss", "thread"), test_started("clerk", "thread")};
    test_join(nodes[1], nodes[0]);
    EVENTUALLY(test_known(nodes[0], NULL) == 2 && test_known(nodes[1], NULL) == 2);
    bruit_config *rules = NULL;
    bruit_data *logs[2];
    OK(bruit_config_new(&rules));
    OK(bruit_config_add_rule(rules, "salary", "bo*", "boss"));
    REFUSED(bruit_config_add_rule(rules, "a\n", "*", "*"), BRUIT_E_INVALID, "no rule was added");
    for (int n = 0; n < 2; n++)
        OK(bruit_data_open(nodes[n], BRUIT_DATA_LOG, "staff", rules, &logs[n]));
    OK(bruit_data_put(logs[0], "salary", T, "1", T));
    OK(bruit_data_put(logs[0], "news", T, "2", T));
    OK(bruit_data_wait(logs[0], 0, BRUIT_ALL, PATIENCE_MS));
    reader boss, clerk;
    reader_init(&boss), reader_init(&clerk);
    OK(bruit_data_on_entry(logs[0], NULL, 0, 0, on_event, &boss, NULL, NULL));
    OK(bruit_data_on_entry(logs[1], NULL, 0, 0, on_event, &clerk, NULL, NULL));
    EVENTUALLY(has_seen(&boss, "salary=1 news=2 READY ") && has_seen(&clerk, "news=2 READY "));
    REFUSED(bruit_data_put(logs[1], "salary", T, "3", T), BRUIT_E_REFUSED, "do not let this member write");
    OK(bruit_config_free(rules));
    for (int n = 0; n < 2; n++) {
        OK(bruit_node_free(nodes[n]));
        OK(bruit_data_close(logs[n]));
    }
}

void test_vector_clocks(void) {
    char mine[64] = "", theirs[64] = "";
    size_t len = 0;
    uint64_t count = 9;
    EQ(bruit_clock_compare(mine, theirs), BRUIT_SAME);
    OK(bruit_clock_increment(mine, "a", mine, sizeof mine, &len));
    STREQ(mine, "{\"a\":1}");
    EQ(len, strlen(mine));
    OK(bruit_clock_increment(theirs, "b", theirs, sizeof theirs, NULL));
    EQ(bruit_clock_compare(mine, theirs), BRUIT_CONCURRENT);
    OK(bruit_clock_merge(theirs, mine, theirs, sizeof theirs, NULL));
    EQ(bruit_clock_compare(mine, theirs), BRUIT_BEFORE);
    EQ(bruit_clock_compare(theirs, mine), BRUIT_AFTER);
    OK(bruit_clock_get(theirs, "b", &count));
    EQ(count, 1);
    OK(bruit_clock_get(theirs, "c", &count));
    EQ(count, 0);
    EQ(bruit_clock_increment(theirs, "b", theirs, 3, &len), BRUIT_E_BUFFER);
    EQ(len, strlen("{\"a\":1,\"b\":2}") + 1);
    STREQ(theirs, "{\"a\":1,\"b\":1}");
    REFUSED(bruit_clock_compare("{a}", mine), BRUIT_E_INVALID, "wrong at byte 1");
    REFUSED(bruit_clock_increment(mine, "", mine, sizeof mine, NULL), BRUIT_E_INVALID, "expected 1 to 255 bytes");
}

void test_hybrid_clocks(void) {
    uint64_t a = 0, b = 0, question, answer;
    OK(bruit_clock_stamp(&a, 0, &question));
    EQ(a, question);
    OK(bruit_clock_stamp(&b, question, &answer));
    CHECK(answer > question);
    OK(bruit_clock_stamp(&a, 0, &question));
    CHECK(question > 0 && a == question);
    REFUSED(bruit_clock_stamp(&a, UINT64_MAX, &answer), BRUIT_E_INVALID, "at most a minute ahead");
    EQ(a, question);
    REFUSED(bruit_clock_stamp(NULL, 0, &answer), BRUIT_E_INVALID, "clock is NULL");
}

static void keep_job(const bruit_entry *job, void *user) {
    const bruit_entry **slot = user;
    CHECK(*slot == NULL);
    *slot = bruit_entry_ref(job);
}

static void drop_job(const bruit_entry **job) {
    bruit_entry_unref(*job);
    *job = NULL;
}

static uint64_t unix_ms(void) {
    struct timespec now;
    CHECK(timespec_get(&now, TIME_UTC) == TIME_UTC);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

void test_work_queues(void) {
    bruit_node *node = test_started("a", "manual");
    bruit_data *log = opened(node, "jobs"), *other = opened(node, "other");
    const bruit_write jobs[] = {event("t", "1"), event("t", "2")};
    const bruit_consumer options = {.size = sizeof options, .flags = BRUIT_CONSUME_ORDERED, .dead_letter = "dead", .concurrency = 1};
    const bruit_entry *job = NULL;
    EQ(bruit_data_write_once(log, "key", T, jobs, 2, NULL), 1);
    EQ(bruit_data_write_once(log, "key", T, jobs, 2, NULL), 0);
    OK(bruit_data_consume(log, "workers", &options, keep_job, &job, NULL, NULL));
    OK(bruit_data_consume(log, "audit", &(bruit_consumer){.size = sizeof options, .topic = "dead"}, keep_job, &job, NULL, NULL));

    const struct {
        const char *topic, *data;
        int attempt;
        uint32_t verdict;
    } steps[] = {{"t", "1", 1, BRUIT_JOB_RETRY}, {"t", "1", 2, BRUIT_JOB_ACK}, {"t", "2", 1, BRUIT_JOB_REJECT}, {"dead", "2", 1, BRUIT_JOB_ACK}};
    for (size_t n = 0; n < sizeof steps / sizeof *steps; n++) {
        EVENTUALLY(bruit_node_dispatch(node, 64) >= 0 && job != NULL);
        STREQ(job->key, steps[n].topic);
        STREQ(job->value, steps[n].data);
        EQ(job->number, steps[n].attempt);
        REFUSED(bruit_data_settle(other, job, BRUIT_JOB_ACK, 0), BRUIT_E_STATE, "another log");
        OK(bruit_data_settle(log, job, BRUIT_JOB_EXTEND, UINT64_MAX));
        OK(bruit_data_settle(log, job, steps[n].verdict, 0));
        REFUSED(bruit_data_settle(log, job, BRUIT_JOB_EXTEND, 1), BRUIT_E_LOST, "already settled");
        drop_job(&job);
    }
    uint64_t count, subscription;
    OK(bruit_data_redrive(log, "workers", NULL, &count));
    EQ(count, 1);
    EVENTUALLY(bruit_node_dispatch(node, 64) >= 0 && job != NULL);
    STREQ(job->key, "t");
    drop_job(&job);
    REFUSED(bruit_data_delete_group(log, "audit", "dead"), BRUIT_E_BUSY, "has consumers");

    const bruit_consumer late = {.size = sizeof late, .topic = "unused"};
    OK(bruit_data_consume(other, "late", &late, keep_job, &job, NULL, &subscription));
    OK(bruit_node_unsubscribe(node, subscription));
    OK(bruit_data_delete_group(other, "late", "unused"));
    REFUSED(bruit_data_delete_group(other, "late", "unused"), BRUIT_E_NOT_FOUND, "no such group");

    bruit_write old_and_new[] = {event("t", "old"), event("t", "new")};
    OK(bruit_data_write(other, &old_and_new[0], 1, NULL));
    const uint64_t since = unix_ms() + 1;
    EVENTUALLY(unix_ms() >= since);
    OK(bruit_data_write(other, &old_and_new[1], 1, NULL));
    OK(bruit_data_consume_since(other, "recent", NULL, since, keep_job, &job, NULL, NULL));
    EVENTUALLY(bruit_node_dispatch(node, 64) >= 0 && job != NULL);
    STREQ(job->value, "new");
    drop_job(&job);
    OK(bruit_data_close(log));
    OK(bruit_data_close(other));
    OK(bruit_node_free(node));
}

void test_log_inspection(void) {
    bruit_node *node = test_started("a", "thread");
    bruit_data *log = opened(node, "orders");
    const bruit_write events[] = {event("t", "1"), event("t", "2"), event("t", "3")};
    bruit_log_stats stats = {.size = sizeof stats};
    bruit_entries *readers;
    static reader tail;
    reader_init(&tail);
    tail.log = log, tail.name = "tail", tail.until = 1;
    OK(bruit_data_write(log, events, 3, NULL));
    OK(bruit_data_select(log, &(bruit_selection){.size = sizeof(bruit_selection), .reader = "tail", .last = 2}, on_event, &tail, NULL, NULL));
    EVENTUALLY(has_seen(&tail, "t=2 t=3 READY "));
    OK(bruit_data_readers(log, &readers));
    STREQ(bruit_entries_at(readers, 0)->key, "tail");
    EQ(bruit_entries_at(readers, 0)->number, 1);
    bruit_entries_free(readers);
    OK(bruit_data_log_stats(log, &stats));
    CHECK(stats.events == 3 && stats.writers == 1 && stats.oldest_ms > 0);
    OK(bruit_data_purge(log));
    OK(bruit_data_log_stats(log, &stats));
    CHECK(stats.events == 0 && stats.bytes == 0 && stats.newest_ms == 0);
    OK(bruit_data_close(log));
    OK(bruit_node_free(node));
}
