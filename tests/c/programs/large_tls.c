/* glibc takes a program's thread-local storage out of each thread's stack. A callback must still have its 2 MiB. */
#include <bruit.h>

#include <stdlib.h>
#include <unistd.h>

static _Thread_local volatile char scratch[8 << 20];

static void on_event(const bruit_event *event, void *user) {
    volatile char frame[1536 << 10];
    (void)event, (void)user;
    for (size_t at = sizeof frame; at > 0; at -= 1024)
        frame[at - 1] = scratch[at];
    _exit(frame[1023]);
}

int main(void) {
    bruit_config *config;
    bruit_node *node;
    alarm(100);
    if (bruit_config_new(&config) || bruit_config_set(config, "bind", "127.0.0.1:0") || bruit_node_new(config, &node) ||
        bruit_node_on_event(node, BRUIT_EVENT_ALL, on_event, NULL, NULL, NULL) || bruit_node_start(node))
        return 1;
    for (;;)
        pause();
}
