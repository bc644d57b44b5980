/* Joins a cluster, writes a key and takes a lock. Build it with: cc quickstart.c -lbruit */
#include <bruit.h>
#include <stdio.h>
#include <stdlib.h>

static void check(int rc) {
    if (rc < 0) fprintf(stderr, "%s\n", bruit_last_error()), exit(1);
}

int main(void) {
    bruit_node *node;
    bruit_data *prices, *lock;
    uint64_t fence;
    check(bruit_join("name = a\n bind = 127.0.0.1:0\n quorum = a\n quorum_lease = 1s", 30000, &node));
    check(bruit_data_open(node, BRUIT_DATA_MAP, "prices", NULL, &prices));
    check(bruit_data_put(prices, "tea", BRUIT_TEXT, "4", BRUIT_TEXT));
    check(bruit_data_wait(prices, 0, BRUIT_MAJORITY, 10000));
    check(bruit_data_open(node, BRUIT_DATA_AGREED, "nightly", NULL, &lock));
    check(bruit_data_claim(lock, "", 0, 30000, &fence));
    printf("fencing token %llu\n", (unsigned long long)fence);
    check(bruit_data_release(lock, "", 0, fence, 10000));
    check(bruit_node_leave(node, 5000));
    check(bruit_node_free(node));
}
