/* All tests in one program: `suite NAME...` runs some, and `--few` scales them down. `suite null_pointers --texts` prints the error
 * messages. A test returns if it passes, and exits with 1 if it fails. */
#include "test.h"

/* These fork, or stop a process with a signal. */
#ifdef _WIN32
#define UNIX_TESTS(X)
#else
#define UNIX_TESTS(X) \
    X(unheard) \
    X(forked_data) \
    X(stopped_holder) \
    X(forked_holder)
#endif

/* These use /proc, seccomp, epoll or namespaces. */
#ifdef __linux__
#define LINUX_TESTS(X) \
    X(core_dumps) \
    X(forked_child) \
    X(daemons) \
    X(manners) \
    X(pid_namespaces) \
    X(faults_in_callbacks) \
    X(closed_descriptors) \
    X(foreign_files) \
    X(exit_flushes) \
    X(free_flushes) \
    X(free_reports_loss) \
    X(no_descriptors) \
    X(hot_restart) \
    X(hot_hand_over) \
    X(hot_only_copy) \
    X(exit_from_anywhere) \
    X(programs_in_callbacks) \
    X(address_space) \
    X(filtered_calls) \
    X(moving_hosts) \
    X(slow_disk) \
    X(queued_appends)
#else
#define LINUX_TESTS(X)
#endif

#define TESTS(X) \
    X(null_pointers) \
    X(wrong_arguments) \
    X(tokens) \
    X(racing_free) \
    X(tables) \
    X(options) \
    X(option_files) \
    X(new_configurations) \
    X(adopted_sockets) \
    X(life) \
    X(join_and_edition) \
    X(rounds) \
    X(stopped_waits) \
    X(exit_while_running) \
    X(cluster_threads) \
    X(cluster_manual) \
    X(cluster_pull) \
    X(metadata) \
    X(watched_metadata) \
    X(snapshots) \
    X(rings) \
    X(groups) \
    X(deaths) \
    X(keys) \
    X(new_keys) \
    X(identities) \
    X(cuts) \
    X(refused) \
    X(overflow) \
    X(settled) \
    X(silent_seeds) \
    X(joiners) \
    X(forgotten) \
    X(connections) \
    X(short_addresses) \
    X(seed_functions) \
    X(resolvers) \
    X(remembered) \
    X(messages) \
    X(broadcasts) \
    X(neighbours) \
    X(validation) \
    X(large_broadcasts) \
    X(late_listeners) \
    X(dealings) \
    X(random_members) \
    X(gossip_events) \
    X(requests) \
    X(pulled_messages) \
    X(streams) \
    X(queries) \
    X(shared_texts) \
    X(cache_operations) \
    X(cache_batches) \
    X(cache_limits) \
    X(cache_errors) \
    X(cache_async) \
    X(cache_endings) \
    X(maps) \
    X(sets_and_counters) \
    X(rates) \
    X(map_of_counters) \
    X(siblings) \
    X(batches) \
    X(refused_data) \
    X(data_limits) \
    X(saved_data) \
    X(closed_waits) \
    X(watches) \
    X(dispatched_watches) \
    X(logs) \
    X(work_queues) \
    X(log_inspection) \
    X(log_handlers) \
    X(log_readers) \
    X(log_stores) \
    X(store_promises) \
    X(log_exchanges) \
    X(log_rules) \
    X(vector_clocks) \
    X(hybrid_clocks) \
    X(any_calls) \
    X(agreed_keys) \
    X(locks) \
    X(handed_over) \
    X(closed_claims) \
    X(elections) \
    X(candidates) \
    X(agreed_watches) \
    X(async_locks) \
    X(async_writes) \
    X(async_voters) \
    X(async_endings) \
    X(async_limit) \
    X(async_lifecycle) \
    X(async_stop_sends_writes) \
    X(canceled_calls) \
    X(hopeless_try_lock) \
    X(conditions) \
    X(guarded_writes) \
    X(lifetimes) \
    X(revision_watches) \
    X(stale_watches) \
    X(async_transactions) \
    X(async_cluster_calls) \
    X(no_quorum) \
    X(calls_in_callbacks) \
    X(release_in_callback) \
    X(user_data) \
    X(subscriptions) \
    X(one_dispatcher) \
    X(waiting) \
    X(logging) \
    X(shared_runtime) \
    X(statistics) \
    UNIX_TESTS(X) \
    LINUX_TESTS(X)

int test_few, test_texts;

#define DECLARE(name) void test_##name(void);
TESTS(DECLARE)

static const struct test {
    const char *name;
    void (*run)(void);
} tests[] = {
#define ENTRY(name) {#name, test_##name},
    TESTS(ENTRY){NULL, NULL},
};

static int usage(void) {
    fprintf(stderr, "usage: suite NAME... [--few | --texts] | --list\n");
    return 2;
}

int main(int argc, char **argv) {
    const struct test *test;
    if (argc == 2 && strcmp(argv[1], "--list") == 0) {
        for (test = tests; test->name != NULL; test++)
            puts(test->name);
        return 0;
    }
    test_few = strcmp(argv[argc - 1], "--few") == 0;
    test_texts = strcmp(argv[argc - 1], "--texts") == 0;
    argc -= test_few + test_texts;
    for (int n = 1; n < argc; n++) {
        for (test = tests; test->name != NULL && strcmp(argv[n], test->name) != 0; test++)
            continue;
        if (test->name == NULL)
            return usage();
        test_begin(20 * PATIENCE_MS / 1000); /* a test that hangs has failed, too; under valgrind it may take its time */
        test->run();
    }
    return argc > 1 ? 0 : usage();
}
