/* Servers that share a cache of rendered pages, and together serve each page at most three times a minute.
 *
 *     ./page_cache a 127.0.0.1:18947
 *     ./page_cache b 127.0.0.1:0 127.0.0.1:18947    in another terminal
 *
 * Type a path such as /home at either server. */
#include <bruit.h>

#include <stdio.h>
#include <stdlib.h>

enum { TIMEOUT_MS = 10000, MINUTE_MS = 60000 };

static int check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
    return rc;
}

static int admit(bruit_data *limits, const char *path) {
    bruit_cache_op op = {.size = sizeof op, .kind = BRUIT_CACHE_ACQUIRE, .key = path, .key_len = BRUIT_TEXT,
                         .number = 1, .limit = 3, .window_ms = MINUTE_MS};
    bruit_cache_result result = {.size = sizeof result};
    if (check(bruit_cache_run(limits, &op, 1, TIMEOUT_MS, &result), "acquire"))
        return 1;
    printf("too many requests: retry in %llu ms\n", (unsigned long long)result.retry_after_ms);
    return 0;
}

static void serve(bruit_data *pages, const char *path, const char *server) {
    const bruit_entry *cached;
    if (check(bruit_cache_get(pages, path, BRUIT_TEXT, TIMEOUT_MS, &cached), "get")) {
        printf("hit: %s\n", (const char *)cached->value);
        bruit_entry_unref(cached);
        return;
    }
    char page[512];
    snprintf(page, sizeof page, "%s, rendered by %s", path, server);
    check(bruit_cache_set(pages, path, BRUIT_TEXT, page, BRUIT_TEXT, 5 * MINUTE_MS, TIMEOUT_MS), "set");
    printf("miss: %s\n", page);
}

int main(int argc, char **argv) {
    bruit_node *node;
    bruit_data *pages, *limits;
    char options[1024], address[64], path[128];
    if (argc != 3 && argc != 4) {
        fprintf(stderr, "usage: page_cache NAME HOST:PORT [SEED]\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    /* With two copies, entries survive a crash. */
    snprintf(options, sizeof options, "name = %s\n bind = %s\n seeds = [%s]\n cache_copies = 2", argv[1], argv[2],
             argc == 4 ? argv[3] : "");
    check(bruit_join(options, 10000, &node), "join");
    /* Two caches, so that pages cannot evict the counts of the rate limit. */
    check(bruit_data_open(node, BRUIT_DATA_CACHE, "pages", NULL, &pages), "open");
    check(bruit_data_open(node, BRUIT_DATA_CACHE, "limits", NULL, &limits), "open");
    check(bruit_node_address(node, address, sizeof address, NULL), "address");
    printf("%s is at %s\n", argv[1], address);

    while (scanf("%127s", path) == 1)
        if (admit(limits, path))
            serve(pages, path, argv[1]);

    bruit_data_close(pages);
    bruit_data_close(limits);
    bruit_node_leave(node, 2000); /* hands its entries over */
    return bruit_node_free(node) < 0;
}
