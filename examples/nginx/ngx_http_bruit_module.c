/* A cluster-wide rate limit and ban list for nginx. README.md describes the directives.
 *
 * Every worker is a node on an ephemeral port, and answers requests from its own replicas. Worker 0 also runs the
 * seed: a node without data at the configured port, through which the instances find each other.
 *
 * A reload replaces all workers at once, so they meet in shared memory: a new worker copies the data from a running
 * one before it serves, and an old worker stays until the new ones have. Only init_process and exit_process block. */
#include <ngx_config.h>
#include <ngx_core.h>
#include <ngx_http.h>
#include <ngx_channel.h>

#include <bruit.h>

/* In milliseconds. None of these is derived. */
#define HANDOVER_TIMEOUT 10000 /* for a new worker to get the data, for an old one to wait for that, and to leave */
#define CALL_TIMEOUT 2000      /* for one join or exchange */
#define RETRY_INTERVAL 20

typedef struct {
    volatile ngx_pid_t pid; /* nonzero while the worker offers its replicas; the other fields are then valid */
    ngx_uint_t generation;
    time_t window;
    char name[BRUIT_NAME_MAX + 1], address[64];
} slot_t;

typedef struct {
    ngx_uint_t generation, workers;  /* of the newest configuration */
    slot_t slots[NGX_MAX_PROCESSES]; /* a worker writes only slots[ngx_process_slot], so there is no lock */
} shared_t;

typedef struct {
    time_t window;
    bruit_config *config;
    ngx_shm_zone_t *zone;
    ngx_uint_t generation;
} main_conf_t;

typedef struct {
    ngx_flag_t bans;
    ngx_http_complex_value_t *key;
    ngx_int_t limit;
} loc_conf_t;

extern ngx_module_t ngx_http_bruit_module;

/* This worker's state. The master has none. */
static bruit_node *node, *seed;
static bruit_data *bans, *counts;
static ngx_event_t seed_timer;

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

static void on_entry(const bruit_entry *entry, void *ready) {
    *(ngx_flag_t *)ready |= entry->kind == BRUIT_ENTRY_READY;
}

static void dispatch(ngx_event_t *event) {
    bruit_node_dispatch(node, 64); /* level-triggered: nginx calls again while events remain */
    if (seed != NULL)
        bruit_node_dispatch(seed, 64);
}

static ngx_msec_t now(void) {
    ngx_time_update(); /* outside the event loop, nothing else advances nginx's clock */
    return ngx_current_msec;
}

static int before(ngx_msec_t deadline) { return (ngx_msec_int_t)(deadline - now()) > 0; }

/* Retries until the previous worker 0 has released the port. */
static void start_seed(ngx_event_t *timer) {
    static ngx_uint_t attempts;
    const char *address = timer->data;
    int rc = bruit_node_start(seed);
    if (++attempts == HANDOVER_TIMEOUT / RETRY_INTERVAL)
        failed(rc, NGX_LOG_WARN, timer->log);
    if (rc == BRUIT_OK)
        failed(bruit_node_join(seed, &address, 1, 0), NGX_LOG_ERR, timer->log);
    else
        ngx_add_timer(timer, RETRY_INTERVAL);
}

/* Copies the replicas of a running worker. Waiting for READY would not do: if the old workers are slow to answer,
 * the new ones catch up with each other and settle empty. Returns NGX_DECLINED if no worker has any data. */
static ngx_int_t copy_data(main_conf_t *conf, shared_t *shared, ngx_msec_t deadline) {
    ngx_int_t result = NGX_DECLINED;
    for (ngx_uint_t n = 0; n < NGX_MAX_PROCESSES && before(deadline); n++) {
        slot_t *source = &shared->slots[n];
        const char *address = source->address;
        ngx_pid_t pid = source->pid;
        if (pid == 0 || (kill(pid, 0) == -1 && ngx_errno == NGX_ESRCH))
            continue;
        if (bruit_node_join(node, &address, 1, CALL_TIMEOUT) > 0 &&
            bruit_data_exchange(bans, source->name, CALL_TIMEOUT, NULL) == BRUIT_OK &&
            (source->window != conf->window || bruit_data_exchange(counts, source->name, CALL_TIMEOUT, NULL) == BRUIT_OK))
            return NGX_OK;
        result = NGX_AGAIN;
    }
    return result;
}

/* Without a running worker, worker 0 catches up with the other instances, and its siblings then copy from it. */
static ngx_int_t synchronize(main_conf_t *conf, shared_t *shared) {
    static ngx_flag_t ready[2];
    uint64_t watches[2];
    ngx_int_t rc = NGX_AGAIN;
    ngx_msec_t deadline = now() + HANDOVER_TIMEOUT * (ngx_worker == 0 ? 1 : 2); /* the siblings outwait worker 0 */
    bruit_data_on_entry(bans, NULL, 0, 0, on_entry, &ready[0], NULL, &watches[0]);
    bruit_data_on_entry(counts, NULL, 0, 0, on_entry, &ready[1], NULL, &watches[1]);
    while (rc != NGX_OK && before(deadline)) {
        bruit_node_wait(node, RETRY_INTERVAL);
        bruit_node_dispatch(node, 0);
        rc = copy_data(conf, shared, deadline);
        if (rc == NGX_DECLINED && ngx_worker == 0 && ready[0] && ready[1])
            rc = NGX_OK;
    }
    bruit_node_unsubscribe(node, watches[0]);
    bruit_node_unsubscribe(node, watches[1]);
    return rc;
}

/* Runs after fork and setuid. New connections wait in the listen queue until it returns. */
static ngx_int_t init_process(ngx_cycle_t *cycle) {
    main_conf_t *conf = ngx_http_cycle_get_module_main_conf(cycle, ngx_http_bruit_module);
    char address[64], window[NGX_TIME_T_LEN + 2];
    if (conf == NULL || conf->zone == NULL || ngx_process == NGX_PROCESS_HELPER)
        return NGX_OK;
    shared_t *shared = conf->zone->data;
    slot_t *slot = &shared->slots[ngx_process_slot];
    slot->pid = 0; /* the slot's last worker may have crashed */

#define CHECK(call) do { if (failed(call, NGX_LOG_EMERG, cycle->log)) return NGX_ERROR; } while (0)
    if (ngx_worker == 0)
        CHECK(bruit_node_new(conf->config, &seed));
    CHECK(bruit_config_get(conf->config, "bind", address, sizeof address, NULL));
    strcpy(strrchr(address, ':'), ":0"); /* set_cluster has checked that there is a port */
    CHECK(bruit_config_set(conf->config, "bind", address));
    CHECK(bruit_node_new(conf->config, &node));
    CHECK(bruit_node_start(node));
    CHECK(bruit_data_open(node, BRUIT_DATA_SET, "nginx-bans", NULL, &bans));
    ngx_sprintf((u_char *)window, "%Ts%Z", conf->window);
    CHECK(bruit_config_set(conf->config, "window", window));
    CHECK(bruit_data_open(node, BRUIT_DATA_COUNTER, "nginx-counts", conf->config, &counts));
    if (synchronize(conf, shared) != NGX_OK)
        ngx_log_error(NGX_LOG_ERR, cycle->log, 0, "bruit: no replica has answered; serving with incomplete data");

    CHECK(bruit_node_name(node, slot->name, sizeof slot->name, NULL));
    CHECK(bruit_node_address(node, slot->address, sizeof slot->address, NULL));
    slot->window = conf->window;
    ngx_memory_barrier();
    slot->pid = ngx_pid;
    slot->generation = conf->generation;
    if (seed != NULL) {
        seed_timer = (ngx_event_t){.handler = start_seed, .data = slot->address, .log = cycle->log, .cancelable = 1};
        start_seed(&seed_timer);
        if (ngx_add_channel_event(cycle, bruit_node_event_fd(seed), NGX_READ_EVENT, dispatch) != NGX_OK)
            return NGX_ERROR;
    }
    return ngx_add_channel_event(cycle, bruit_node_event_fd(node), NGX_READ_EVENT, dispatch);
}

static int handed_over(shared_t *shared) {
    ngx_uint_t synchronized = 0;
    for (ngx_uint_t n = 0; n < NGX_MAX_PROCESSES; n++)
        synchronized += shared->slots[n].generation == shared->generation;
    return synchronized >= shared->workers;
}

static void leave(bruit_node *leaving, ngx_log_t *log) {
    if (bruit_node_state(leaving) == BRUIT_NODE_RUNNING) /* after a fast shutdown, the master soon sends SIGKILL */
        failed(bruit_node_leave(leaving, ngx_terminate ? 500 : HANDOVER_TIMEOUT), NGX_LOG_WARN, log);
    bruit_node_dispatch(leaving, 0); /* the last log lines */
    bruit_node_free(leaving);
}

/* Runs after the last request. The master retires old workers 100 ms after it forks the new ones, ready or not. */
static void exit_process(ngx_cycle_t *cycle) {
    if (node == NULL)
        return;
    shared_t *shared = ((main_conf_t *)ngx_http_cycle_get_module_main_conf(cycle, ngx_http_bruit_module))->zone->data;
    for (ngx_msec_t deadline = now() + HANDOVER_TIMEOUT; !ngx_terminate && !handed_over(shared) && before(deadline);)
        ngx_msleep(RETRY_INTERVAL);
    shared->slots[ngx_process_slot].pid = 0;
    if (seed != NULL)
        leave(seed, cycle->log);
    leave(node, cycle->log);
}

/* Configuration. This runs in the master, which starts no node, because threads do not survive a fork. */

static ngx_int_t init_zone(ngx_shm_zone_t *zone, void *previous) {
    zone->data = previous != NULL ? previous : ngx_slab_calloc((ngx_slab_pool_t *)zone->shm.addr, sizeof(shared_t));
    return zone->data != NULL ? NGX_OK : NGX_ERROR;
}

/* Unlike init_zone, this runs only once a reload can no longer fail. */
static ngx_int_t init_module(ngx_cycle_t *cycle) {
    main_conf_t *conf = ngx_http_cycle_get_module_main_conf(cycle, ngx_http_bruit_module);
    ngx_core_conf_t *core = (ngx_core_conf_t *)ngx_get_conf(cycle->conf_ctx, ngx_core_module);
    if (conf == NULL || conf->zone == NULL)
        return NGX_OK;
    shared_t *shared = conf->zone->data;
    shared->workers = core->master ? core->worker_processes : 1;
    conf->generation = ++shared->generation;
    return NGX_OK;
}

static void free_config(void *config) { bruit_config_free(config); }

static char *set_cluster(ngx_conf_t *cf, ngx_command_t *command, void *data) {
    static const char *const unshared[] = {"name", "advertise", "data_dir", "identity", "keyring_file", "remember",
                                           "http", "websocket", NULL};
    static ngx_str_t zone = ngx_string("bruit");
    main_conf_t *conf = data;
    ngx_str_t file = ((ngx_str_t *)cf->args->elts)[1];
    ngx_pool_cleanup_t *cleanup = ngx_pool_cleanup_add(cf->pool, 0);
    bruit_node *trial;
    ngx_addr_t addr;
    char text[64];

    if (conf->config != NULL)
        return "is duplicate";
    if (!cleanup || ngx_conf_full_name(cf->cycle, &file, 1) != NGX_OK || bruit_config_new(&conf->config) < 0)
        return NGX_CONF_ERROR;
    cleanup->handler = free_config;
    cleanup->data = conf->config;
    /* bruit_node_new() checks the options against each other, but binds no socket and starts no thread. */
    if (bruit_config_load(conf->config, (char *)file.data) < 0 || bruit_config_set(conf->config, "dispatch", "manual") < 0 ||
        bruit_node_new(conf->config, &trial) < 0 || bruit_node_free(trial) < 0 ||
        bruit_config_on_log(conf->config, BRUIT_LEVEL_INFO, on_log, NULL, NULL) < 0) {
        ngx_conf_log_error(NGX_LOG_EMERG, cf, 0, "bruit: %s", bruit_last_error());
        return NGX_CONF_ERROR;
    }
    for (const char *const *option = unshared; *option != NULL; option++)
        if (bruit_config_get(conf->config, *option, text, sizeof text, NULL) < 0 || text[0] != '\0') {
            ngx_conf_log_error(NGX_LOG_EMERG, cf, 0, "bruit: workers cannot share \"%s\" of %V", *option, &file);
            return NGX_CONF_ERROR;
        }
    if (bruit_config_get(conf->config, "bind", text, sizeof text, NULL) < 0 ||
        ngx_parse_addr_port(cf->pool, &addr, (u_char *)text, strlen(text)) || !ngx_inet_get_port(addr.sockaddr))
        return "needs an IP address and a port in \"bind\"";
    conf->zone = ngx_shared_memory_add(cf, &zone, 2 * sizeof(shared_t), &ngx_http_bruit_module);
    if (conf->zone != NULL)
        conf->zone->init = init_zone;
    return conf->zone != NULL ? NGX_CONF_OK : NGX_CONF_ERROR;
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
    if (conf != NULL)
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
    return used && cluster->zone == NULL ? "needs \"bruit_cluster\" for its bruit directives" : NGX_CONF_OK;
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

ngx_module_t ngx_http_bruit_module = {NGX_MODULE_V1, &context, commands, NGX_HTTP_MODULE, .init_module = init_module,
                                      .init_process = init_process, .exit_process = exit_process};
