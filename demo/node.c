/* One node of the demo, in C. It joins, prints a line for each event, and leaves on SIGTERM.
 *
 *     node NAME KEY [SEED | OPTION=VALUE]...
 *
 * KEY is 64 hexadecimal digits, and SEED the host:port of any running node. Lines of its input make it do more: obey() has them.
 *
 * The program has its own poll() loop. With `dispatch = manual`, callbacks run only inside bruit_node_dispatch(), on this
 * thread. demo/node.py is the same program in Python. */

#include <bruit.h>

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define TRY(call)                                                                                                      \
    do {                                                                                                               \
        int rc_ = (call);                                                                                              \
        if (rc_ < 0) {                                                                                                 \
            fprintf(stderr, "%s: %s: %s\n", #call, bruit_err_name(rc_), bruit_last_error());                           \
            exit(1);                                                                                                   \
        }                                                                                                              \
    } while (0)

static int told_to_leave[2]; /* a pipe: the signal handler writes to it, and the loop polls it */

static void on_sigterm(int signal_number)
{
    (void)signal_number;
    ssize_t written = write(told_to_leave[1], "x", 1);
    (void)written;
}

/* Receives the events of the cluster. The member and all its texts are valid during the call. */
static void on_event(const bruit_event *event, void *user)
{
    const bruit_member *member = event->member;
    (void)user;
    if (member)
        printf("event %s %s %s %llu\n", bruit_event_name(event->kind), member->name, member->address,
               (unsigned long long)member->epoch);
    else
        printf("event %s\n", bruit_event_name(event->kind));
}

/* All members share these: a map of flags, a log of orders, a lock, and an election. */
static bruit_data *flags, *orders, *till, *lead;
static uint64_t fence; /* of the lock, while this node has it */

static void on_flag(const bruit_entry *flag, void *user)
{
    (void)user;
    if (flag->kind == BRUIT_ENTRY_PUT)
        printf("flag %s %s\n", (const char *)flag->key, (const char *)flag->value);
}

static void on_order(const bruit_entry *order, void *user)
{
    (void)user;
    if (order->kind == BRUIT_ENTRY_PUT)
        printf("order %s %s\n", order->member, (const char *)order->value);
}

static void on_leader(const bruit_entry *leader, void *user)
{
    (void)user;
    if (leader->kind == BRUIT_ENTRY_PUT)
        printf("leader %s\n", leader->member);
}

/* Carries out one line of the input. */
static void obey(bruit_node *node, const char *line)
{
    char what[16], key[64] = "", value[64] = "";
    if (sscanf(line, "%15s %63s %63s", what, key, value) < 1)
        return;
    if (strcmp(what, "share") == 0) { /* open everything, and report what the others do */
        TRY(bruit_data_open(node, BRUIT_DATA_MAP, "flags", NULL, &flags));
        TRY(bruit_data_open(node, BRUIT_DATA_LOG, "orders", NULL, &orders));
        TRY(bruit_data_open(node, BRUIT_DATA_AGREED, "till", NULL, &till));
        TRY(bruit_data_open(node, BRUIT_DATA_AGREED, "lead", NULL, &lead));
        TRY(bruit_data_on_entry(flags, NULL, 0, 0, on_flag, NULL, NULL, NULL));
        TRY(bruit_data_on_entry(orders, NULL, 0, 0, on_order, NULL, NULL, NULL));
    } else if (strcmp(what, "flag") == 0) { /* flag KEY VALUE */
        TRY(bruit_data_put(flags, key, BRUIT_TEXT, value, BRUIT_TEXT));
    } else if (strcmp(what, "order") == 0) { /* order TEXT */
        TRY(bruit_data_put(orders, "", 0, key, BRUIT_TEXT));
    } else if (strcmp(what, "stand") == 0) { /* for election */
        TRY(bruit_data_stand(lead, "", 0, on_leader, NULL, NULL, NULL));
    } else if (strcmp(what, "lock") == 0) { /* wait for the lock; events wait meanwhile, and none is lost */
        TRY(bruit_data_claim(till, "", 0, 60000, &fence));
        printf("locked %llu\n", (unsigned long long)fence);
    } else if (strcmp(what, "unlock") == 0) {
        TRY(bruit_data_release(till, "", 0, fence, 5000));
    }
}

/* Joins with the options of the command line, in the syntax of a configuration file. */
static bruit_node *join(int argc, char **argv)
{
    bruit_node *node;
    char options[4096];
    size_t len = (size_t)snprintf(options, sizeof options,
                                  "name = %s\n key = %s\n bind = 127.0.0.1:0\n cluster = demo\n dispatch = manual\n",
                                  argv[1], argv[2]);
    for (int i = 3; i < argc && len < sizeof options; i++)
        len += (size_t)snprintf(options + len, sizeof options - len, "%s%s\n", strchr(argv[i], '=') ? "" : "seed = ", argv[i]);
    TRY(bruit_join(options, 30000, &node));
    return node;
}

/* Reports the members that were there first, and subscribes to the events that follow. */
static void report_members(bruit_node *node)
{
    bruit_members *members;
    TRY(bruit_node_on_event(node, BRUIT_EVENT_ALL, on_event, NULL, NULL, NULL));
    TRY(bruit_node_members(node, &members));
    for (size_t i = 0; i < bruit_members_len(members); i++) {
        const bruit_member *member = bruit_members_at(members, i);
        if (member->state == BRUIT_MEMBER_ALIVE && !(member->flags & BRUIT_MEMBER_LOCAL))
            printf("event JOIN %s %s %llu\n", member->name, member->address, (unsigned long long)member->epoch);
    }
    bruit_members_free(members);
}

int main(int argc, char **argv)
{
    char address[64], line[256];

    if (argc < 3) {
        fprintf(stderr, "usage: %s NAME KEY [SEED | OPTION=VALUE]...\n", argv[0]);
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    setvbuf(stdin, NULL, _IONBF, 0); /* no line waits in a buffer that poll() does not see */
    if (pipe(told_to_leave) != 0)
        return 1;
    signal(SIGTERM, on_sigterm);

    bruit_node *node = join(argc, argv);
    report_members(node);
    TRY(bruit_node_address(node, address, sizeof address, NULL));
    printf("ready %s %s\n", argv[1], address);

    struct pollfd waits[3] = {{.fd = bruit_node_event_fd(node), .events = POLLIN},
                              {.fd = told_to_leave[0], .events = POLLIN},
                              {.fd = STDIN_FILENO, .events = POLLIN}};
    while (!(waits[1].revents & POLLIN)) {
        if (poll(waits, 3, -1) < 0)
            continue; /* a signal arrived, and its byte is in the pipe */
        if (waits[2].revents && fgets(line, sizeof line, stdin))
            obey(node, line);
        else if (waits[2].revents)
            waits[2].fd = -1; /* the end of the input: poll() ignores it from now on */
        TRY(bruit_node_dispatch(node, 0));
    }

    TRY(bruit_node_leave(node, 5000)); /* returns when the other members know */
    TRY(bruit_node_free(node));
    printf("bye %s\n", argv[1]);
    return 0;
}
