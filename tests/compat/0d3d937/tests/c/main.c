/* All tests in one program: `suite NAME` runs one, `suite NAME --few` with less of everything, `suite null_pointers --texts` prints what errors say. A test returns if it passes, and exits with 1 if it fails. */
#include "test.h"

#include <unistd.h>

#define TESTS(X) \
    X(watched_metadata) \
    X(rings) \
    X(groups) \
    X(new_keys) \
    X(core_dumps) \
    X(identities) \
    X(cuts) \
    X(settled) \
    X(silent_seeds) \
    X(joiners) \
    X(forgotten) \
    X(connections) \
    X(short_addresses) \
    X(seed_functions) \
    X(resolvers) \
    X(remembered) \
    X(dealings) \
    X(random_members) \
    X(gossip_events) \
    X(shared_texts) \
    X(maps) \
    X(sets_and_counters) \
    X(rates) \
    X(map_of_counters) \
    X(siblings) \
    X(batches) \
    X(refused_data) \
    X(data_limits) \
    X(saved_data) \
    X(forked_data) \
    X(closed_waits) \
    X(watches) \
    X(dispatched_watches) \
    X(logs) \
    X(log_handlers) \
    X(log_readers) \
    X(log_stores) \
    X(store_promises) \
    X(log_exchanges) \
    X(log_rules) \
    X(vector_clocks) \
    X(hybrid_clocks) \
    X(agreed_keys) \
    X(locks) \
    X(handed_over) \
    X(closed_claims) \
    X(elections) \
    X(candidates) \
    X(agreed_watches) \
    X(no_quorum) \
    X(stopped_holder) \
    X(forked_holder)

int test_few, test_texts;

#define DECLARE(name) void test_##name(void);
TESTS(DECLARE)

int main(int argc, char **argv) {
    static const struct {
        const char *name;
        void (*run)(void);
    } tests[] = {
#define ENTRY(name) {#name, test_##name},
        TESTS(ENTRY)
    };
    const size_t count = sizeof tests / sizeof *tests;
    if (argc == 2 && strcmp(argv[1], "--list") == 0) {
        for (size_t n = 0; n < count; n++)
            puts(tests[n].name);
        return 0;
    }
    test_few = argc == 3 && strcmp(argv[2], "--few") == 0;
    test_texts = argc == 3 && strcmp(argv[2], "--texts") == 0;
    for (size_t n = 0; n < count; n++) {
        if (argc == 2 + test_few + test_texts && strcmp(argv[1], tests[n].name) == 0) {
            alarm(20 * PATIENCE_MS / 1000); /* a test that hangs has failed, too; under valgrind it may take its time */
            tests[n].run();
            return 0;
        }
    }
    fprintf(stderr, "usage: suite NAME [--few | --texts] | --list\n");
    return 2;
}
