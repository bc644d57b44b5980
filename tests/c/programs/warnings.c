/* Causes one warning. With an argument, the program handles it itself. */
#include <bruit.h>

static void ignore(const bruit_event *event, void *user) {
    (void)event;
    (void)user;
}

int main(int argc, char **argv) {
    bruit_node *node;
    bruit_data *prices;
    bruit_config *options;
    (void)argv;
    if (bruit_join("bind = 127.0.0.1:0", BRUIT_FOREVER, &node) ||
        (argc > 1 && bruit_node_on_event(node, BRUIT_EVENT_WARNING, ignore, NULL, NULL, NULL)) ||
        bruit_config_new(&options) || bruit_config_set(options, "data_dir", "unused") ||
        bruit_data_open(node, BRUIT_DATA_MAP, "prices", options, &prices))
        return 1;
    return bruit_data_close(prices) || bruit_config_free(options) || bruit_node_leave(node, 5000) || bruit_node_free(node);
}
