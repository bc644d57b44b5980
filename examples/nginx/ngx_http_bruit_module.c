/* A cluster-wide rate limit and ban list for nginx. README.md describes the directives.
 *
 * Every worker calls bruit_worker(), and answers requests from its own copy of the data. One of them also runs the
 * machine's store, which keeps the data across reloads and restarts. Only init_process and exit_process block. */
#include <ngx_config.h>
#include <ngx_core.h>
#include <ngx_http.h>
#include <ngx_channel.h>

#include <bruit.h>

/* In milliseconds: for a new worker to join, and for an old one to leave. Not derived. */
#define TIMEOUT 10000

typedef struct {
    ngx_str_t directory;
    time_t window;
    bruit_config *config;
} main_conf_t;

typedef struct {
    ngx_flag_t bans;
    ngx_http_complex_value_t *key;
    ngx_int_t limit;
} loc_conf_t;

extern ngx_module_t ngx_http_bruit_module;

/* This worker's state. The master has none. */
static bruit_node *node;
static bruit_data *bans, *counts;

static int failed(int rc, ngx_uint_t level, ngx_log_t *log) {
    if (rc < 0)
        ngx_log_error(level, log, 0, "bruit: %s", bruit_last_error());
    return rc < 0;
}

/* Requests. These calls use only the local replicas, and never wait for the network. */

/* Marks a request as counted. Unlike a module context, a pool cleanup survives internal redirects. */
static void counted(void *data) {}

static ngx_int_t check_request(ngx_http_request_t *r) {
    loc_conf_t *conf = ngx_http_get_module_loc_conf(r, ngx_http_bruit_module);
    ngx_str_t key, *client = &r->connection->addr_text;
    ngx_pool_cleanup_t *mark;
    uint64_t remaining, retry_ms;

    int rc = conf->bans ? bruit_data_get(bans, client->data, client->len, NULL) : 0;
    if (rc != 0)
        return failed(rc, NGX_LOG_ERR, r->connection->log) ? NGX_HTTP_INTERNAL_SERVER_ERROR : NGX_HTTP_FORBIDDEN;
    if (conf->key == NULL)
        return NGX_DECLINED;
    for (mark = r->pool->cleanup; mark != NULL; mark = mark->next)
        if (mark->handler == counted)
            return NGX_DECLINED;
    if (ngx_http_complex_value(r, conf->key, &key) != NGX_OK || (mark = ngx_pool_cleanup_add(r->pool, 0)) == NULL)
        return NGX_HTTP_INTERNAL_SERVER_ERROR;
    if (key.len == 0)
        return NGX_DECLINED;
    mark->handler = counted;
    rc = bruit_data_acquire(counts, key.data, key.len, 1, conf->limit, &remaining, &retry_ms);
    if (rc != 0)
        return failed(rc, NGX_LOG_ERR, r->connection->log) ? NGX_HTTP_INTERNAL_SERVER_ERROR : NGX_DECLINED;

    u_char *text = ngx_pnalloc(r->pool, NGX_INT64_LEN);
    ngx_table_elt_t *header = text != NULL ? ngx_list_push(&r->headers_out.headers) : NULL;
    if (header == NULL)
        return NGX_HTTP_INTERNAL_SERVER_ERROR;
    size_t len = ngx_sprintf(text, "%uL", (retry_ms + 999) / 1000) - text;
    *header = (ngx_table_elt_t){.hash = 1, .key = ngx_string("Retry-After"), .value = {len, text}};
    return NGX_HTTP_TOO_MANY_REQUESTS;
}

/* GET ?key=KEY reads a count, PUT ?addr=ADDRESS&ttl=TIME bans, and DELETE ?addr=ADDRESS lifts the ban. */
static ngx_int_t administer(ngx_http_request_t *r) {
    u_char text[NGX_SOCKADDR_STRLEN];
    ngx_str_t arg;
    ngx_addr_t addr;
    time_t ttl = 0;
    if (!(r->method & (NGX_HTTP_GET | NGX_HTTP_PUT | NGX_HTTP_DELETE)))
        return NGX_HTTP_NOT_ALLOWED;
    if (r->method == NGX_HTTP_GET) {
        const bruit_entry *entry = NULL;
        ngx_http_complex_value_t body = {.value.data = ngx_pnalloc(r->pool, NGX_INT64_LEN + 1)};
        if (ngx_http_arg(r, (u_char *)"key", 3, &arg) != NGX_OK)
            return NGX_HTTP_BAD_REQUEST;
        if (!body.value.data || failed(bruit_data_get(counts, arg.data, arg.len, &entry), NGX_LOG_ERR, r->pool->log))
            return NGX_HTTP_INTERNAL_SERVER_ERROR;
        body.value.len = ngx_sprintf(body.value.data, "%L\n", entry != NULL ? entry->number : 0) - body.value.data;
        bruit_entry_unref(entry);
        return ngx_http_send_response(r, NGX_HTTP_OK, NULL, &body);
    }
    if (ngx_http_arg(r, (u_char *)"addr", 4, &arg) != NGX_OK || ngx_parse_addr(r->pool, &addr, arg.data, arg.len))
        return NGX_HTTP_BAD_REQUEST;
    if (r->method == NGX_HTTP_PUT && (ngx_http_arg(r, (u_char *)"ttl", 3, &arg) != NGX_OK ||
                                      (ttl = ngx_parse_time(&arg, 1)) <= 0 || ttl > NGX_MAX_INT32_VALUE))
        return NGX_HTTP_BAD_REQUEST;
    bruit_write change = {sizeof change, .flags = ttl ? 0 : BRUIT_WRITE_DELETE, .key = text, .ttl_ms = ttl * 1000ULL};
    change.key_len = ngx_sock_ntop(addr.sockaddr, addr.socklen, text, sizeof text, 0); /* spelled as in addr_text */
    int rc = bruit_data_write(bans, &change, 1, NULL);
    return failed(rc, NGX_LOG_ERR, r->connection->log) ? NGX_HTTP_INTERNAL_SERVER_ERROR : NGX_HTTP_NO_CONTENT;
}

/* Workers. With dispatch = manual, all callbacks run on the worker's own thread, so they may call nginx. */

static void on_log(int level, const char *target, const char *text, void *user) {
    ngx_log_error((ngx_uint_t)level + NGX_LOG_ERR - BRUIT_LEVEL_ERROR, ngx_cycle->log, 0, "bruit: %s", text);
}

static void dispatch(ngx_event_t *event) {
    bruit_node_dispatch(node, 64); /* level-triggered: nginx calls again while events remain */
}

/* A web server must come up even if the stores are away. With edition 1, the data arrives in the background. */
static int open_data(int kind, const char *name, bruit_config *options, bruit_data **data) {
    int rc = bruit_data_open(node, kind, name, options, data);
    if (rc != BRUIT_E_TIMEOUT)
        return rc;
    ngx_log_error(NGX_LOG_ERR, ngx_cycle->log, 0, "bruit: %s; serving with incomplete data", bruit_last_error());
    rc = bruit_config_set(options, "edition", "1");
    return rc < 0 ? rc : bruit_data_open(node, kind, name, options, data);
}

/* Runs after fork and setuid. New connections wait in the listen queue until it returns. */
static ngx_int_t init_process(ngx_cycle_t *cycle) {
    main_conf_t *conf = ngx_http_cycle_get_module_main_conf(cycle, ngx_http_bruit_module);
    char window[NGX_TIME_T_LEN + 2];
    if (conf == NULL || conf->directory.data == NULL || ngx_process == NGX_PROCESS_HELPER)
        return NGX_OK;

#define CHECK(call) do { if (failed(call, NGX_LOG_EMERG, cycle->log)) return NGX_ERROR; } while (0)
    CHECK(bruit_config_set(conf->config, "dispatch", "manual"));
    CHECK(bruit_config_on_log(conf->config, BRUIT_LEVEL_INFO, on_log, NULL, NULL));
    CHECK(bruit_worker((char *)conf->directory.data, conf->config, TIMEOUT, &node));
    CHECK(open_data(BRUIT_DATA_SET, "nginx-bans", conf->config, &bans));
    ngx_sprintf((u_char *)window, "%Ts%Z", conf->window);
    CHECK(bruit_config_set(conf->config, "window", window));
    char name[sizeof "nginx-counts-" + sizeof window]; /* another window needs another collection */
    ngx_sprintf((u_char *)name, "nginx-counts-%s%Z", window);
    CHECK(open_data(BRUIT_DATA_COUNTER, name, conf->config, &counts));
    return ngx_add_channel_event(cycle, bruit_node_event_fd(node), NGX_READ_EVENT, dispatch);
}

/* Runs after the last request. After a fast shutdown, the master soon sends SIGKILL. */
static void exit_process(ngx_cycle_t *cycle) {
    if (node == NULL)
        return;
    failed(bruit_node_leave(node, ngx_terminate ? 500 : TIMEOUT), NGX_LOG_WARN, cycle->log);
    bruit_node_dispatch(node, 0); /* the last log lines */
    bruit_node_free(node);
}

/* Configuration. This runs in the master, which starts no node, because threads do not survive a fork. */

static void free_config(void *config) { bruit_config_free(config); }

static char *set_cluster(ngx_conf_t *cf, ngx_command_t *command, void *data) {
    main_conf_t *conf = data;
    ngx_str_t file = ((ngx_str_t *)cf->args->elts)[1];
    bruit_node *trial;
    if (ngx_conf_full_name(cf->cycle, &file, 1) != NGX_OK)
        return NGX_CONF_ERROR;
    /* bruit_node_new() checks the options against each other, but binds no socket and starts no thread. */
    if (failed(bruit_config_load(conf->config, (char *)file.data), NGX_LOG_EMERG, cf->log) ||
        failed(bruit_node_new(conf->config, &trial), NGX_LOG_EMERG, cf->log))
        return NGX_CONF_ERROR;
    bruit_node_free(trial);
    return NGX_CONF_OK;
}

static char *set_limit(ngx_conf_t *cf, ngx_command_t *command, void *data) {
    loc_conf_t *conf = data;
    ngx_str_t *count = &((ngx_str_t *)cf->args->elts)[2];
    conf->limit = ngx_atoi(count->data, count->len);
    return conf->limit > 0 ? ngx_http_set_complex_value_slot(cf, command, conf) : "needs a positive count";
}

static char *set_admin(ngx_conf_t *cf, ngx_command_t *command, void *data) {
    ((ngx_http_core_loc_conf_t *)ngx_http_conf_get_module_loc_conf(cf, ngx_http_core_module))->handler = administer;
    return NGX_CONF_OK;
}

static void *create_main_conf(ngx_conf_t *cf) {
    main_conf_t *conf = ngx_pcalloc(cf->pool, sizeof *conf);
    ngx_pool_cleanup_t *cleanup = ngx_pool_cleanup_add(cf->pool, 0);
    if (conf == NULL || cleanup == NULL || bruit_config_new(&conf->config) < 0)
        return NULL;
    cleanup->handler = free_config;
    cleanup->data = conf->config;
    conf->window = NGX_CONF_UNSET;
    return conf;
}

static char *init_main_conf(ngx_conf_t *cf, void *data) {
    main_conf_t *conf = data;
    ngx_conf_init_value(conf->window, 60);
    return conf->window >= 1 && conf->window <= 366 * 86400 ? NGX_CONF_OK : "needs a \"bruit_window\" of 1s to 366d";
}

static void *create_loc_conf(ngx_conf_t *cf) {
    loc_conf_t *conf = ngx_pcalloc(cf->pool, sizeof *conf);
    if (conf != NULL)
        conf->bans = NGX_CONF_UNSET;
    return conf;
}

static char *merge_loc_conf(ngx_conf_t *cf, void *parent, void *child) {
    loc_conf_t *outer = parent, *conf = child;
    main_conf_t *cluster = ngx_http_conf_get_module_main_conf(cf, ngx_http_bruit_module);
    ngx_http_core_loc_conf_t *core = ngx_http_conf_get_module_loc_conf(cf, ngx_http_core_module);
    ngx_conf_merge_value(conf->bans, outer->bans, 0);
    if (conf->key == NULL)
        *conf = (loc_conf_t){conf->bans, outer->key, outer->limit};
    int used = conf->bans || conf->key != NULL || core->handler == administer;
    return used && cluster->directory.data == NULL ? "needs \"bruit_directory\" for its bruit directives" : NGX_CONF_OK;
}

static ngx_int_t add_handler(ngx_conf_t *cf) {
    ngx_http_core_main_conf_t *core = ngx_http_conf_get_module_main_conf(cf, ngx_http_core_module);
    ngx_http_handler_pt *handler = ngx_array_push(&core->phases[NGX_HTTP_PREACCESS_PHASE].handlers);
    if (handler != NULL)
        *handler = check_request;
    return handler != NULL ? NGX_OK : NGX_ERROR;
}

#define ANY_LEVEL (NGX_HTTP_MAIN_CONF | NGX_HTTP_SRV_CONF | NGX_HTTP_LOC_CONF)

static ngx_command_t commands[] = {
    {ngx_string("bruit_directory"), NGX_HTTP_MAIN_CONF | NGX_CONF_TAKE1, ngx_conf_set_str_slot,
     NGX_HTTP_MAIN_CONF_OFFSET, offsetof(main_conf_t, directory), NULL},
    {ngx_string("bruit_cluster"), NGX_HTTP_MAIN_CONF | NGX_CONF_TAKE1, set_cluster, NGX_HTTP_MAIN_CONF_OFFSET, 0, NULL},
    {ngx_string("bruit_window"), NGX_HTTP_MAIN_CONF | NGX_CONF_TAKE1, ngx_conf_set_sec_slot, NGX_HTTP_MAIN_CONF_OFFSET,
     offsetof(main_conf_t, window), NULL},
    {ngx_string("bruit_limit"), ANY_LEVEL | NGX_CONF_TAKE2, set_limit, NGX_HTTP_LOC_CONF_OFFSET,
     offsetof(loc_conf_t, key), NULL},
    {ngx_string("bruit_bans"), ANY_LEVEL | NGX_CONF_FLAG, ngx_conf_set_flag_slot, NGX_HTTP_LOC_CONF_OFFSET,
     offsetof(loc_conf_t, bans), NULL},
    {ngx_string("bruit_admin"), NGX_HTTP_LOC_CONF | NGX_CONF_NOARGS, set_admin, 0, 0, NULL},
    ngx_null_command};

static ngx_http_module_t context = {.postconfiguration = add_handler, create_main_conf, init_main_conf,
                                    .create_loc_conf = create_loc_conf, merge_loc_conf};

ngx_module_t ngx_http_bruit_module = {NGX_MODULE_V1, &context, commands, NGX_HTTP_MODULE, .init_process = init_process,
                                      .exit_process = exit_process};
