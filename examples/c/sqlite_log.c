/* A custom event log store that keeps events in the application's SQLite database.
 *
 *     make sqlite_log
 *     ./sqlite_log events.db hello        appends an event and prints the unread ones
 *     ./sqlite_log events.db again        prints only "again"
 *     ./sqlite_log --check new.db         checks the store against the bruit_store contract
 *
 * The table "records" holds bruit's records by position, and "kept" holds its named values. */
#include <bruit.h>

#include <pthread.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct store {
    pthread_mutex_t lock; /* one connection serves all threads */
    sqlite3 *db;
};

/* Positions are unsigned and SQLite's integers are signed. Flipping the top bit preserves the order. */
static sqlite3_int64 signed_of(uint64_t position) {
    return (sqlite3_int64)(position ^ UINT64_C(1) << 63);
}

static uint64_t position_of(sqlite3_int64 number) {
    return (uint64_t)number ^ UINT64_C(1) << 63;
}

/* Maps SQLite's positive error codes into the range that bruit reserves for applications. */
static int error(int code) {
    return BRUIT_E_APPLICATION - code;
}

static const char *explain(void *user, int code) {
    (void)user;
    return sqlite3_errstr(BRUIT_E_APPLICATION - code);
}

/* Runs a statement to completion, discarding any rows, and finalizes it. */
static int finish(sqlite3_stmt *statement) {
    int rc = sqlite3_step(statement);
    while (rc == SQLITE_ROW)
        rc = sqlite3_step(statement);
    sqlite3_finalize(statement);
    return rc;
}

static sqlite3_stmt *prepare(struct store *s, const char *sql) {
    sqlite3_stmt *statement = NULL; /* if this stays NULL, sqlite3_step() returns SQLITE_MISUSE */
    sqlite3_prepare_v2(s->db, sql, -1, &statement, NULL);
    return statement;
}

/* Runs `work` in a transaction. */
static int transaction(struct store *s, int (*work)(struct store *, const void *, size_t), const void *argument, size_t len) {
    pthread_mutex_lock(&s->lock);
    int rc = sqlite3_exec(s->db, "BEGIN IMMEDIATE", NULL, NULL, NULL);
    if (rc == SQLITE_OK) {
        rc = work(s, argument, len);
        if (rc == SQLITE_OK)
            rc = sqlite3_exec(s->db, "COMMIT", NULL, NULL, NULL);
        if (rc != SQLITE_OK)
            sqlite3_exec(s->db, "ROLLBACK", NULL, NULL, NULL);
    }
    pthread_mutex_unlock(&s->lock);
    return rc == SQLITE_OK ? BRUIT_OK : error(rc);
}

/* The end position has its own table, because the last record may be removed. */
static int range(void *user, uint64_t *first, uint64_t *end) {
    struct store *s = user;
    pthread_mutex_lock(&s->lock);
    sqlite3_stmt *ask = prepare(s, "SELECT (SELECT position FROM log_end), (SELECT min(position) FROM records)");
    int rc = sqlite3_step(ask);
    if (rc == SQLITE_ROW) {
        *end = sqlite3_column_type(ask, 0) == SQLITE_NULL ? 0 : position_of(sqlite3_column_int64(ask, 0));
        *first = sqlite3_column_type(ask, 1) == SQLITE_NULL ? *end : position_of(sqlite3_column_int64(ask, 1));
    }
    sqlite3_finalize(ask);
    pthread_mutex_unlock(&s->lock);
    return rc == SQLITE_ROW ? BRUIT_OK : error(rc);
}

static int add(struct store *s, const void *argument, size_t count) {
    const bruit_record *records = argument;
    sqlite3_stmt *insert = prepare(s, "INSERT INTO records VALUES (?, ?)");
    int rc = SQLITE_DONE;
    for (size_t n = 0; n < count && rc == SQLITE_DONE; n++) {
        sqlite3_bind_int64(insert, 1, signed_of(records[n].position));
        sqlite3_bind_blob64(insert, 2, records[n].data, records[n].len, SQLITE_STATIC);
        rc = sqlite3_step(insert);
        sqlite3_reset(insert);
    }
    sqlite3_finalize(insert);
    if (rc != SQLITE_DONE)
        return rc;
    sqlite3_stmt *end = prepare(s, "INSERT OR REPLACE INTO log_end VALUES (1, ?)");
    sqlite3_bind_int64(end, 1, signed_of(records[count - 1].position + 1));
    rc = finish(end);
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

static int append(void *user, const bruit_record *records, size_t count) {
    return count == 0 ? BRUIT_OK : transaction(user, add, records, count);
}

static int read_from(void *user, uint64_t from, bruit_found_fn found, void *to) {
    struct store *s = user;
    pthread_mutex_lock(&s->lock);
    sqlite3_stmt *select = prepare(s, "SELECT position, data FROM records WHERE position >= ? ORDER BY position");
    sqlite3_bind_int64(select, 1, signed_of(from));
    int rc = sqlite3_step(select);
    while (rc == SQLITE_ROW) {
        bruit_record record = {position_of(sqlite3_column_int64(select, 0)), sqlite3_column_blob(select, 1), 0};
        record.len = (size_t)sqlite3_column_bytes(select, 1);
        rc = found(to, &record) ? sqlite3_step(select) : SQLITE_DONE;
    }
    sqlite3_finalize(select);
    pthread_mutex_unlock(&s->lock);
    return rc == SQLITE_DONE ? BRUIT_OK : error(rc);
}

static int cut(void *user, uint64_t before) {
    struct store *s = user;
    pthread_mutex_lock(&s->lock);
    sqlite3_stmt *forget = prepare(s, "DELETE FROM records WHERE position < ?");
    sqlite3_bind_int64(forget, 1, signed_of(before));
    int rc = finish(forget);
    pthread_mutex_unlock(&s->lock);
    return rc == SQLITE_DONE ? BRUIT_OK : error(rc);
}

static int take_out(struct store *s, const void *argument, size_t count) {
    const uint64_t *positions = argument;
    int rc = SQLITE_DONE;
    for (size_t n = 0; n < count && rc == SQLITE_DONE; n++) {
        sqlite3_stmt *forget = prepare(s, "DELETE FROM records WHERE position = ?");
        sqlite3_bind_int64(forget, 1, signed_of(positions[n]));
        rc = finish(forget);
    }
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

static int remove_some(void *user, const uint64_t *positions, size_t count) {
    return transaction(user, take_out, positions, count);
}

static int set(void *user, const char *name, const void *value, size_t len) {
    struct store *s = user;
    pthread_mutex_lock(&s->lock);
    sqlite3_stmt *keep = prepare(s, len > 0 ? "INSERT OR REPLACE INTO kept VALUES (?, ?)" : "DELETE FROM kept WHERE name = ?");
    sqlite3_bind_text(keep, 1, name, -1, SQLITE_STATIC);
    if (len > 0)
        sqlite3_bind_blob64(keep, 2, value, len, SQLITE_STATIC);
    int rc = finish(keep);
    pthread_mutex_unlock(&s->lock);
    return rc == SQLITE_DONE ? BRUIT_OK : error(rc);
}

static int get(void *user, const char *name, bruit_found_fn found, void *to) {
    struct store *s = user;
    pthread_mutex_lock(&s->lock);
    sqlite3_stmt *ask = prepare(s, "SELECT value FROM kept WHERE name = ?");
    sqlite3_bind_text(ask, 1, name, -1, SQLITE_STATIC);
    int rc = sqlite3_step(ask);
    if (rc == SQLITE_ROW) {
        bruit_record value = {0, sqlite3_column_blob(ask, 0), 0};
        value.len = (size_t)sqlite3_column_bytes(ask, 0);
        found(to, &value);
        rc = SQLITE_DONE;
    }
    sqlite3_finalize(ask);
    pthread_mutex_unlock(&s->lock);
    return rc == SQLITE_DONE ? BRUIT_OK : error(rc);
}

static void close_store(void *user) {
    struct store *s = user;
    sqlite3_close(s->db);
    pthread_mutex_destroy(&s->lock);
    free(s);
}

static struct store *open_store(const char *path) {
    struct store *s = calloc(1, sizeof *s);
    if (s == NULL || sqlite3_open(path, &s->db) != SQLITE_OK
        || sqlite3_exec(s->db,
                        "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
                        "CREATE TABLE IF NOT EXISTS records (position INTEGER PRIMARY KEY, data BLOB);"
                        "CREATE TABLE IF NOT EXISTS log_end (id INTEGER PRIMARY KEY, position INTEGER);"
                        "CREATE TABLE IF NOT EXISTS kept (name TEXT PRIMARY KEY, value BLOB)",
                        NULL, NULL, NULL) != SQLITE_OK) {
        fprintf(stderr, "%s: %s\n", path, s == NULL ? "out of memory" : sqlite3_errmsg(s->db));
        exit(1);
    }
    pthread_mutex_init(&s->lock, NULL);
    return s;
}

static bruit_store table_of(struct store *s) {
    bruit_store table;
    memset(&table, 0, sizeof table);
    table.size = sizeof table;
    table.user = s;
    table.free_fn = close_store;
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

static const bruit_store *open_again(void *path) {
    static bruit_store table;
    table = table_of(open_store(path));
    return &table;
}

static void check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
}

struct printer {
    bruit_data *log;
    int is_ready;
};

static void on_event(const bruit_entry *event, void *user) {
    struct printer *printer = user;
    printer->is_ready |= event->kind == BRUIT_ENTRY_READY;
    if (event->kind == BRUIT_ENTRY_PUT) {
        printf("%s\n", (const char *)event->value);
        check(bruit_data_done(printer->log, "printer", event->position), "done");
    }
}

int main(int argc, char **argv) {
    bruit_node *node;
    struct printer printer = {NULL, 0};
    if (argc != 3) {
        fprintf(stderr, "usage: sqlite_log FILE TEXT\n");
        return 2;
    }
    if (strcmp(argv[1], "--check") == 0) {
        check(bruit_store_check(open_again, argv[2]), "store check");
        puts("the store passed all checks");
        return 0;
    }
    /* Callbacks run in bruit_node_dispatch(). */
    check(bruit_join("bind = 127.0.0.1:0\n dispatch = manual", 10000, &node), "join");

    const bruit_store store = table_of(open_store(argv[1]));
    check(bruit_data_open_in(node, BRUIT_DATA_LOG, "events", NULL, &store, &printer.log), "open");
    check(bruit_data_put(printer.log, "", 0, argv[2], BRUIT_TEXT), "put");
    check(bruit_data_follow(printer.log, "printer", NULL, 0, on_event, &printer, NULL, NULL), "follow");
    while (!printer.is_ready) {
        check(bruit_node_wait(node, -1), "wait");
        check(bruit_node_dispatch(node, 0), "dispatch");
    }
    check(bruit_data_close(printer.log), "close");
    return bruit_node_free(node) < 0;
}
