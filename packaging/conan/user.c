/* Starts a node and prints the library's version. */
#include <bruit.h>
#include <stdio.h>

int main(void)
{
    bruit_config *config;
    bruit_node *node;
    if (bruit_config_new(&config) < 0 || bruit_config_set(config, "bind", "127.0.0.1:0") < 0
        || bruit_node_new(config, &node) < 0 || bruit_node_start(node) < 0 || bruit_node_free(node) < 0) {
        fprintf(stderr, "%s\n", bruit_last_error());
        return 1;
    }
    bruit_config_free(config);
    return puts(bruit_version()) < 0;
}
