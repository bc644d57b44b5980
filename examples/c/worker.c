/* A single-threaded worker that takes jobs from a queue in its own poll loop. Nothing in the loop blocks except poll().
 *
 *     ./worker a 127.0.0.1:18947
 *     ./worker b 127.0.0.1:0 127.0.0.1:18947    in another terminal
 *
 * Type a number of milliseconds at either worker to queue a job that takes that long. Kill a worker in the middle of a
 * job, and the other one gets it. */
#define _POSIX_C_SOURCE 200809L
#include <bruit.h>

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

struct worker {
    bruit_data *jobs;
    const bruit_entry *job; /* NULL while idle */
    long long done_at;
    char line[32];
    size_t len;
};

static int check(int rc, const char *what) {
    if (rc < 0) {
        fprintf(stderr, "%s: %s: %s\n", what, bruit_err_name(rc), bruit_last_error());
        exit(1);
    }
    return rc;
}

static long long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

/* Only starts the work. A timer stands for it here; a real worker would add a socket or a child's pipe to its loop. */
static void on_job(const bruit_entry *job, void *user) {
    struct worker *worker = user;
    if (job->kind != BRUIT_ENTRY_PUT)
        return;
    long duration = strtol(job->value, NULL, 10);
    if (duration <= 0 || duration > 3600000) {
        check(bruit_data_settle(worker->jobs, job, BRUIT_JOB_REJECT, 0), "reject");
        printf("rejected a job\n");
        return;
    }
    check(bruit_data_settle(worker->jobs, job, BRUIT_JOB_EXTEND, (uint64_t)duration + 30000), "extend");
    bruit_entry_unref(worker->job); /* not NULL only if the previous job has timed out */
    worker->job = bruit_entry_ref(job);
    worker->done_at = now_ms() + duration;
    printf("started %ld, attempt %lld\n", duration, (long long)job->number);
}

/* Returns 0 at the end of the input. The log is in memory, so an append waits for no disk. */
static int read_input(struct worker *worker) {
    char next;
    if (read(STDIN_FILENO, &next, 1) != 1)
        return 0;
    if (next == '\n') {
        check(bruit_data_put(worker->jobs, "wait", BRUIT_TEXT, worker->line, worker->len), "put");
        worker->len = 0;
    } else if (worker->len < sizeof worker->line) {
        worker->line[worker->len++] = next;
    }
    return 1;
}

int main(int argc, char **argv) {
    const bruit_consumer consumer = {.size = sizeof consumer, .max_attempts = 5, .concurrency = 1};
    struct worker worker = {0};
    bruit_node *node;
    char options[1024], address[64];
    if (argc != 3 && argc != 4) {
        fprintf(stderr, "usage: worker NAME HOST:PORT [SEED]\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    snprintf(options, sizeof options, "name = %s\n bind = %s\n seeds = [%s]\n profile = local\n dispatch = manual", argv[1],
             argv[2], argc == 4 ? argv[3] : "");
    check(bruit_join(options, 10000, &node), "join");
    check(bruit_data_open(node, BRUIT_DATA_LOG, "jobs", NULL, &worker.jobs), "open");
    check(bruit_data_consume(worker.jobs, "workers", &consumer, on_job, &worker, NULL, NULL), "consume");
    check(bruit_node_address(node, address, sizeof address, NULL), "address");
    printf("%s is at %s\n", argv[1], address);

    for (;;) {
        struct pollfd fds[] = {{check(bruit_node_event_fd(node), "event_fd"), POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};
        long long left = worker.done_at - now_ms();
        if (worker.job != NULL && left <= 0) {
            check(bruit_data_settle(worker.jobs, worker.job, BRUIT_JOB_ACK, 0), "ack");
            printf("finished %ld\n", strtol(worker.job->value, NULL, 10));
            bruit_entry_unref(worker.job);
            worker.job = NULL;
        }
        poll(fds, 2, worker.job == NULL ? -1 : (int)left);
        if (fds[0].revents != 0)
            check(bruit_node_dispatch(node, 64), "dispatch");
        if (fds[1].revents != 0 && !read_input(&worker))
            break;
    }
    bruit_entry_unref(worker.job);
    check(bruit_data_close(worker.jobs), "close"); /* releases an unfinished job */
    bruit_node_leave(node, 2000);
    return bruit_node_free(node) < 0;
}
