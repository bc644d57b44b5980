/* Measures calls on a small collection from C: the processor time of the calling thread, for each call. */
#include <bruit.h>

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define KEYS 20
#define CALLS 200000
#define ROUNDS 15

#define OK(call) \
    do { \
        if ((call) < 0) { \
            fprintf(stderr, "%s: %s\n", #call, bruit_last_error()); \
            exit(1); \
        } \
    } while (0)

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
    return 1e9 * (double)time.tv_sec + (double)time.tv_nsec;
}

static void get(bruit_data *data) {
    const bruit_entry *entry = NULL;
    OK(bruit_data_get(data, "key-07", 6, &entry));
    bruit_entry_unref(entry);
}

static void ask(bruit_data *data) {
    OK(bruit_data_get(data, "key-07", 6, NULL));
}

static void miss(bruit_data *data) {
    OK(bruit_data_get(data, "nobody", 6, NULL));
}

static void put(bruit_data *data) {
    OK(bruit_data_put(data, "key-07", 6, "another value", 13));
}

static int by_size(const void *a, const void *b) {
    double left = *(const double *)a, right = *(const double *)b;
    return (left > right) - (left < right);
}

/* `reach` of 0: there is no goal. */
static void row(const char *what, void (*call)(bruit_data *), bruit_data *data, double reach) {
    double times[ROUNDS];
    for (int round = 0; round < ROUNDS; round++) {
        double before = now();
        for (int n = 0; n < CALLS; n++)
            call(data);
        times[round] = (now() - before) / CALLS;
    }
    qsort(times, ROUNDS, sizeof times[0], by_size);
    double median = times[ROUNDS / 2];
    printf("%-58s %9.0f ns", what, median);
    if (reach > 0)
        printf("         target %.0f ns: %s", reach, median <= reach ? "OK" : "behind");
    putchar('\n');
}

int main(void) {
    bruit_config *config;
    bruit_node *node;
    bruit_data *data;
    char key[16];
    OK(bruit_config_new(&config));
    OK(bruit_config_set(config, "bind", "127.0.0.1:0"));
    OK(bruit_config_set(config, "profile", "local"));
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    OK(bruit_node_start(node));
    OK(bruit_data_open(node, BRUIT_DATA_MAP, "bench", NULL, &data));
    for (int n = 0; n < KEYS; n++) {
        snprintf(key, sizeof key, "key-%02d", n);
        OK(bruit_data_put(data, key, BRUIT_TEXT, "some value", BRUIT_TEXT));
    }
    printf("collections: a map of %d keys, medians of %d rounds\n\n", KEYS, ROUNDS);
    row("read a key from C, and release the entry", get, data, 100);
    row("ask from C whether a key is there", ask, data, 0);
    row("the same, and it is not", miss, data, 0);
    row("write a key from C", put, data, 0);
    OK(bruit_data_close(data));
    OK(bruit_node_free(node));
    return 0;
}
