/* A store of an application, in memory. */
#include "store.h"

#define RECORDS_MAX 4096
#define VALUES_MAX 16

struct store {
    pthread_mutex_t lock;
    bruit_record records[RECORDS_MAX]; /* in the order of their positions */
    size_t count;
    uint64_t end;
    struct {
        char name[300];
        void *data;
        size_t len;
    } values[VALUES_MAX];
    int fails, freed;
};

static void *copy(const void *data, size_t len) {
    void *made = malloc(len + 1);
    CHECK(made != NULL);
    memcpy(made, data, len);
    return made;
}

static int range(void *user, uint64_t *first, uint64_t *end) {
    store *s = user;
    pthread_mutex_lock(&s->lock);
    *first = s->count > 0 ? s->records[0].position : s->end;
    *end = s->end;
    pthread_mutex_unlock(&s->lock);
    return BRUIT_OK;
}

static int append(void *user, const bruit_record *records, size_t count) {
    store *s = user;
    int rc = BRUIT_OK;
    pthread_mutex_lock(&s->lock);
    if (s->fails)
        rc = STORE_IS_FULL;
    CHECK(s->count + count <= RECORDS_MAX);
    for (size_t n = 0; rc == BRUIT_OK && n < count; n++) {
        CHECK(records[n].position >= s->end && (n == 0 || records[n].position == s->end));
        s->records[s->count] = records[n];
        s->records[s->count++].data = copy(records[n].data, records[n].len);
        s->end = records[n].position + 1;
    }
    pthread_mutex_unlock(&s->lock);
    return rc;
}

static int read_from(void *user, uint64_t from, bruit_found_fn found, void *to) {
    store *s = user;
    pthread_mutex_lock(&s->lock);
    for (size_t n = 0; n < s->count; n++)
        if (s->records[n].position >= from && !found(to, &s->records[n]))
            break;
    pthread_mutex_unlock(&s->lock);
    return BRUIT_OK;
}

/* Forgets the record at an index. */
static void forget(store *s, size_t index) {
    free((void *)s->records[index].data);
    memmove(&s->records[index], &s->records[index + 1], (--s->count - index) * sizeof *s->records);
}

static int cut(void *user, uint64_t before) {
    store *s = user;
    pthread_mutex_lock(&s->lock);
    while (s->count > 0 && s->records[0].position < before)
        forget(s, 0);
    pthread_mutex_unlock(&s->lock);
    return BRUIT_OK;
}

static int remove_some(void *user, const uint64_t *positions, size_t count) {
    store *s = user;
    pthread_mutex_lock(&s->lock);
    for (size_t n = 0; n < count; n++)
        for (size_t at = s->count; at-- > 0;)
            if (s->records[at].position == positions[n])
                forget(s, at);
    pthread_mutex_unlock(&s->lock);
    return BRUIT_OK;
}

static int set(void *user, const char *name, const void *value, size_t len) {
    store *s = user;
    pthread_mutex_lock(&s->lock);
    size_t at = 0;
    while (at < VALUES_MAX && s->values[at].data != NULL && strcmp(s->values[at].name, name) != 0)
        at++;
    CHECK(at < VALUES_MAX && strlen(name) < sizeof s->values[at].name);
    free(s->values[at].data);
    strcpy(s->values[at].name, name);
    s->values[at].data = copy(len > 0 ? value : "", len); /* a name without bytes keeps its place, and has no value */
    s->values[at].len = len;
    pthread_mutex_unlock(&s->lock);
    return BRUIT_OK;
}

static int get(void *user, const char *name, bruit_found_fn found, void *to) {
    store *s = user;
    pthread_mutex_lock(&s->lock);
    for (size_t at = 0; at < VALUES_MAX; at++)
        if (s->values[at].len > 0 && strcmp(s->values[at].name, name) == 0) {
            const bruit_record value = {0, s->values[at].data, s->values[at].len};
            found(to, &value);
        }
    pthread_mutex_unlock(&s->lock);
    return BRUIT_OK;
}

static const char *explain(void *user, int error) {
    (void)user;
    return error == STORE_IS_FULL ? "the store is full" : NULL;
}

static void freed(void *user) {
    store *s = user;
    pthread_mutex_lock(&s->lock);
    s->freed++;
    pthread_mutex_unlock(&s->lock);
}

store *store_new(void) {
    store *s = calloc(1, sizeof *s);
    CHECK(s != NULL);
    pthread_mutex_init(&s->lock, NULL);
    return s;
}

void store_free(store *s) {
    while (s->count > 0)
        forget(s, s->count - 1);
    for (size_t at = 0; at < VALUES_MAX; at++)
        free(s->values[at].data);
    pthread_mutex_destroy(&s->lock);
    free(s);
}

bruit_store store_table(store *s) {
    bruit_store table;
    memset(&table, 0, sizeof table);
    table.size = sizeof table;
    table.user = s;
    table.free_fn = freed;
    table.range = range;
    table.append = append;
    table.read = read_from;
    table.cut = cut;
    table.remove = remove_some;
    table.set = set;
    table.get = get;
    table.explain = explain;
    return table;
}

void store_fail(store *s, int fails) {
    pthread_mutex_lock(&s->lock);
    s->fails = fails;
    pthread_mutex_unlock(&s->lock);
}

int store_freed_count(store *s) {
    pthread_mutex_lock(&s->lock);
    int count = s->freed;
    pthread_mutex_unlock(&s->lock);
    return count;
}
