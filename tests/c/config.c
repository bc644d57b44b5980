/* Tables and configurations. Nothing here starts a node. */
#include "test.h"

void test_tables(void) {
    size_t count = 0;
    const bruit_err_desc *errors = bruit_err_descs(&count);
    EQ(count, 28);
    for (size_t n = 0; n < count; n++) {
        EQ(errors[n].size, sizeof *errors);
        EQ(errors[n].code, -(int)n);
        STREQ(bruit_err_name(errors[n].code), errors[n].name);
        STREQ(bruit_strerror(errors[n].code), errors[n].text);
    }
    STREQ(errors[0].name, "OK");
    STREQ(bruit_err_name(BRUIT_E_TIMEOUT), "E_TIMEOUT");
    STREQ(bruit_err_name(-1000), "E_UNKNOWN");
    STREQ(bruit_strerror(17), "unknown error code");

    const bruit_option_desc *options = bruit_option_descs(&count);
    CHECK(count > 40);
    bruit_config *config = NULL;
    OK(bruit_config_new(&config));
    for (size_t n = 0; n < count; n++) {
        char value[256];
        const bruit_option_desc *option = &options[n];
        EQ(option->size, sizeof *option);
        CHECK(option->kind >= BRUIT_OPTION_TEXT && option->kind <= BRUIT_OPTION_CHOICE);
        CHECK(option->doc[0] != '\0' && option->group[0] != '\0' && option->unit != NULL && option->source != NULL);
        CHECK(option->kind != BRUIT_OPTION_CHOICE || option->choices[0] != '\0');
        OK(bruit_config_get(config, option->key, value, sizeof value, NULL));
        STREQ(value, option->lan);
        OK(bruit_config_set(config, option->key, value));
    }
    OK(bruit_config_free(config));

    const bruit_stat_desc *stats = bruit_stat_descs(&count);
    CHECK(count > 10);
    for (size_t n = 0; n < count; n++) {
        EQ(stats[n].size, sizeof *stats);
        CHECK(stats[n].name[0] != '\0' && stats[n].doc[0] != '\0');
    }

    STREQ(bruit_version(), BRUIT_VERSION);
    EQ(bruit_abi_version(), BRUIT_ABI_VERSION);
    STREQ(bruit_event_name(BRUIT_EVENT_LEAVE_DONE), "LEAVE_DONE");
    STREQ(bruit_event_name(3), "UNKNOWN");
    STREQ(bruit_member_state_name(BRUIT_MEMBER_SUSPECT), "SUSPECT");
    STREQ(bruit_member_state_name(0), "UNKNOWN");
}

/* A key's destructor can read the thread's last error, and fail again. The leak checkers see whether that message is freed. */
static void fail_again(void *text) {
    CHECK(text == bruit_last_error() && bruit_last_error()[0] != '\0');
    EQ(bruit_config_free(NULL), BRUIT_E_HANDLE);
}

static void *fails(void *key) {
    EQ(bruit_config_free(NULL), BRUIT_E_HANDLE);
    CHECK(bruit_last_error()[0] != '\0');
    CHECK(pthread_setspecific(*(pthread_key_t *)key, bruit_last_error()) == 0);
    return NULL;
}

void test_options(void) {
    char value[64];
    size_t len = 99;
    bruit_config *config = NULL, *copy = NULL;
    bruit_node *node = NULL;

    STREQ(bruit_last_error(), "");
    OK(bruit_config_new(&config));

    OK(bruit_config_set(config, "probe_interval", "1.5s"));
    OK(bruit_config_get(config, "probe_interval", value, sizeof value, &len));
    STREQ(value, "1500ms");
    EQ(len, 6);

    /* If the buffer is too small, it does not change, and `len` receives the size that it needs. */
    strcpy(value, "untouched");
    EQ(bruit_config_get(config, "probe_interval", value, 4, &len), BRUIT_E_BUFFER);
    EQ(len, 7);
    STREQ(value, "untouched");
    EQ(bruit_config_get(config, "probe_interval", NULL, 0, &len), BRUIT_E_BUFFER);
    EQ(len, 7);
    OK(bruit_config_get(config, "probe_interval", value, len, &len));
    EQ(len, 6);

    /* A refused value changes nothing, and the text says what was expected. */
    EQ(bruit_config_set(config, "probe_interval", "soon"), BRUIT_E_INVALID);
    CHECK(strstr(bruit_last_error(), "probe_interval") != NULL);
    EQ(bruit_config_set(config, "probe_interval", "\xff\xfe"), BRUIT_E_INVALID);
    EQ(bruit_config_set(config, "no_such_option", "1"), BRUIT_E_NOT_FOUND);
    len = 99;
    EQ(bruit_config_get(config, "no_such_option", value, sizeof value, &len), BRUIT_E_NOT_FOUND);
    EQ(len, 99);
    OK(bruit_config_get(config, "probe_interval", value, sizeof value, &len));
    STREQ(value, "1500ms");

    /* Each thread has its own error text, and a successful call does not change it. */
    EQ(bruit_config_set(config, "gossip_fanout", "many"), BRUIT_E_INVALID);
    char before[256];
    pthread_t other;
    pthread_key_t at_end;
    snprintf(before, sizeof before, "%s", bruit_last_error());
    CHECK(pthread_key_create(&at_end, fail_again) == 0 && pthread_create(&other, NULL, fails, &at_end) == 0);
    pthread_join(other, NULL);
    OK(bruit_config_set(config, "gossip_fanout", "4"));
    STREQ(bruit_last_error(), before);

    /* The text always has the same address. So a failing call and bruit_last_error() may be arguments of the same
     * call, in any order. */
    char line[512];
    const char *text = bruit_last_error();
    snprintf(line, sizeof line, "%d %s", bruit_config_set(config, "gossip_fanout", "few"), bruit_last_error());
    CHECK(strstr(line, "few") != NULL);
    EQ(bruit_config_set(config, "gossip_fanout", "a great many more than before"), BRUIT_E_INVALID);
    CHECK(strstr(text, "a great many more") != NULL);

    /* Changes of a copy do not affect the original. */
    OK(bruit_config_dup(config, &copy));
    OK(bruit_config_set(copy, "gossip_fanout", "5"));
    OK(bruit_config_get(config, "gossip_fanout", value, sizeof value, NULL));
    STREQ(value, "4");
    OK(bruit_config_get(copy, "gossip_fanout", value, sizeof value, NULL));
    STREQ(value, "5");
    OK(bruit_config_free(copy));

    OK(bruit_config_add_seed(config, "node1.example:18946"));
    OK(bruit_config_add_seed(config, "[fd00::7]"));
    EQ(bruit_config_add_seed(config, "node1:port"), BRUIT_E_ADDRESS);
    char key[BRUIT_KEY_LEN];
    memset(key, 7, sizeof key);
    EQ(bruit_config_add_key(config, key, 16), BRUIT_E_INVALID);
    EQ(bruit_config_set_meta(config, "a=b", "c", 1), BRUIT_E_INVALID);
    EQ(bruit_config_on_log(config, 9, NULL, NULL, NULL), BRUIT_E_INVALID);
    EQ(bruit_config_on_log(config, -1, NULL, NULL, NULL), BRUIT_E_INVALID);

    /* An address that other machines can reach needs a key. This is checked before anything is bound. */
    OK(bruit_config_set(config, "bind", "0.0.0.0:0"));
    EQ(bruit_node_new(config, &node), BRUIT_E_AUTH);
    CHECK(node == NULL);
    OK(bruit_config_add_key(config, key, sizeof key));
    OK(bruit_node_new(config, &node));

    /* The node has its own copy. */
    OK(bruit_config_set(config, "name", "other"));
    OK(bruit_config_free(config));
    EQ(bruit_node_state(node), BRUIT_NODE_NEW);
    EQ(bruit_node_address(node, value, sizeof value, NULL), BRUIT_E_STATE);
    char name[BRUIT_NAME_MAX + 1];
    OK(bruit_node_name(node, name, sizeof name, &len));
    EQ(len, strlen(name));
    CHECK(len > 0 && strcmp(name, "other") != 0);
    EQ(bruit_node_name(node, name, 1, &len), BRUIT_E_BUFFER);
    EQ(len, strlen(name) + 1);
    OK(bruit_node_free(node));
}

static void with_file(const char *text, bruit_config *config, int expected) {
    char dir[TEST_PATH_MAX], path[TEST_PATH_MAX + 16];
    test_directory(dir);
    snprintf(path, sizeof path, "%s/options", dir);
    FILE *file = fopen(path, "wb");
    CHECK(file != NULL && fputs(text, file) >= 0 && fclose(file) == 0);
    int rc = bruit_config_load(config, path);
    CHECK(unlink(path) == 0 && rmdir(dir) == 0);
    EQ(rc, expected);
}

static const char *value_of(const bruit_node *node, const char *key) {
    static char value[256];
    OK(bruit_node_get(node, key, value, sizeof value, NULL));
    return value;
}

/* Like a program that gets SIGHUP. */
void test_new_configurations(void) {
    char names[1024] = "untouched";
    size_t len = 99;
    bruit_config *config = test_config("again", "thread");
    bruit_node *node = NULL;
    OK(bruit_config_add_seed(config, "127.0.0.1:1"));
    OK(bruit_config_add_seed(config, "[::1]"));
    OK(bruit_config_set_meta(config, "role", "db", 2));
    OK(bruit_config_get(config, "seeds", names, sizeof names, NULL));
    STREQ(names, "127.0.0.1:1, [::1]");
    OK(bruit_config_get(config, "meta.role", names, sizeof names, NULL));
    STREQ(names, "db");
    OK(bruit_node_new(config, &node));
    OK(bruit_node_start(node));
    STREQ(value_of(node, "profile"), "local");

    /* Changing from one profile to another would fail if the options changed one after the other. */
    const char *const profiles[] = {"wan", "lan", "local", "wan"};
    const bruit_option_desc *options = bruit_option_descs(&len);
    for (size_t n = 0; n < sizeof profiles / sizeof *profiles; n++) {
        OK(bruit_config_set(config, "profile", profiles[n]));
        OK(bruit_node_configure(node, config, names, sizeof names, NULL));
        for (size_t o = 0; o < len; o++) {
            if (options[o].flags & BRUIT_OPTION_LIVE) {
                char wanted[256];
                OK(bruit_config_get(config, options[o].key, wanted, sizeof wanted, NULL));
                STREQ(value_of(node, options[o].key), wanted);
            }
        }
    }

    /* Options that need a restart are named, and keep their values until then. */
    OK(bruit_node_configure(node, config, NULL, 0, NULL));
    OK(bruit_config_set(config, "name", "other"));
    OK(bruit_config_set(config, "dispatch", "manual"));
    OK(bruit_config_set_meta(config, "role", "web", 3));
    EQ(bruit_node_configure(node, config, names, 4, &len), BRUIT_E_BUFFER); /* the error is only about the names */
    STREQ(value_of(node, "meta.role"), "web");
    OK(bruit_node_configure(node, config, names, sizeof names, &len));
    EQ(len, strlen(names));
    CHECK(strstr(names, "name") != NULL && strstr(names, "dispatch") != NULL);
    STREQ(value_of(node, "dispatch"), "thread");
    STREQ(value_of(node, "meta.role"), "web");

    /* The call changes everything or nothing. */
    OK(bruit_config_set(config, "gossip_fanout", "7"));
    OK(bruit_config_set(config, "probe_timeout", "5s"));
    OK(bruit_config_set(config, "probe_interval", "1s"));
    strcpy(names, "untouched");
    EQ(bruit_node_configure(node, config, names, sizeof names, NULL), BRUIT_E_INVALID);
    CHECK(strstr(bruit_last_error(), "probe_timeout") != NULL);
    STREQ(names, "untouched");
    CHECK(strcmp(value_of(node, "gossip_fanout"), "7") != 0);
    EQ(bruit_node_get(node, "no_such_option", names, sizeof names, NULL), BRUIT_E_NOT_FOUND);
    OK(bruit_node_free(node));
    OK(bruit_config_free(config));
}

void test_option_files(void) {
    char value[64];
    bruit_config *config = NULL;
    OK(bruit_config_new(&config));

    with_file("# a comment\nname = a\n\nprofile = wan # another\nseed = node1:18946\nmeta.role = db\n", config, BRUIT_OK);
    OK(bruit_config_get(config, "name", value, sizeof value, NULL));
    STREQ(value, "a");
    OK(bruit_config_get(config, "profile", value, sizeof value, NULL));
    STREQ(value, "wan");

    with_file("name = b\nprobe_interval = never\n", config, BRUIT_E_INVALID);
    CHECK(strstr(bruit_last_error(), "line 2") != NULL);
    OK(bruit_config_get(config, "name", value, sizeof value, NULL));
    STREQ(value, "a"); /* it changes everything or nothing */

    /* Files may have the format of Windows and common typing habits. */
    with_file("\xef\xbb\xbfName: 'c'\r\nPROFILE = LAN,\r\n", config, BRUIT_OK);
    OK(bruit_config_get(config, "name", value, sizeof value, NULL));
    STREQ(value, "c");
    with_file("name = \"d\n", config, BRUIT_E_INVALID);
    CHECK(strstr(bruit_last_error(), "bruit-test-") != NULL);
    with_file("", config, BRUIT_OK);

    EQ(bruit_config_load(config, "/nonexistent.conf"), BRUIT_E_IO);
    EQ(bruit_last_errno(), ENOENT);
#ifndef _WIN32
    EQ(bruit_config_load(config, "/dev/zero"), BRUIT_E_TOO_BIG);
#endif
    OK(bruit_config_free(config));
}

static bruit_fd bound(int kind, uint16_t *port) {
    struct sockaddr_in address;
    socklen_t len = sizeof address;
    bruit_fd fd = (bruit_fd)socket(AF_INET, kind, 0);
    CHECK(fd >= 0);
    memset(&address, 0, sizeof address);
    address.sin_family = AF_INET;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    address.sin_port = htons(*port);
    if (bind(fd, (struct sockaddr *)&address, sizeof address) != 0) {
        test_close_socket(fd);
        return -1;
    }
    CHECK(getsockname(fd, (struct sockaddr *)&address, &len) == 0);
    *port = ntohs(address.sin_port);
    return fd;
}

void test_adopted_sockets(void) {
    char expected[32];
    uint16_t port;
    bruit_fd udp, tcp;
    do { /* a port that is free for both protocols */
        port = 0;
        udp = bound(SOCK_DGRAM, &port);
        tcp = bound(SOCK_STREAM, &port);
        if (tcp < 0)
            test_close_socket(udp);
    } while (tcp < 0);
    CHECK(listen(tcp, 16) == 0);

    bruit_config *config = test_config("adopts", "manual");
    bruit_node *node = NULL, *peer = test_started("peer", "manual");
    EQ(bruit_config_adopt_sockets(config, tcp, udp), BRUIT_E_INVALID); /* the two sockets are exchanged */
    EQ(bruit_config_adopt_sockets(config, -2, -1), BRUIT_E_INVALID);
    EQ(bruit_config_adopt_sockets(config, 100000, -1), BRUIT_E_INVALID);
    EQ(bruit_last_errno(), TEST_NOT_OPEN);
    EQ(bruit_config_adopt_sockets(config, test_no_socket(), -1), BRUIT_E_INVALID);

    OK(bruit_config_adopt_sockets(config, udp, tcp));
    OK(bruit_node_new(config, &node));
    OK(bruit_config_free(config));
    test_close_socket(udp); /* the caller's sockets are no longer needed */
    test_close_socket(tcp);
    OK(bruit_node_start(node));
    snprintf(expected, sizeof expected, "127.0.0.1:%d", port);
    STREQ(test_address(node), expected);
    test_join(peer, node);
    OK(bruit_node_stop(node, -1));

    /* Nothing uses the port any more, although the node is not freed yet. */
    udp = bound(SOCK_DGRAM, &port);
    CHECK(udp >= 0);
    test_close_socket(udp);
    OK(bruit_node_free(node));
    OK(bruit_node_free(peer));
}
