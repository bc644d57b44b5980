/**
 * bruit is an embeddable gossip library: SWIM membership and failure detection, messaging, CRDTs, a replicated event
 * log, and Raft-backed locks and leader election. This header is its C API.
 *
 *     bruit_config *config;
 *     bruit_node *node;
 *     bruit_config_new(&config);
 *     bruit_config_set(config, "name", "a");
 *     bruit_config_set(config, "bind", "127.0.0.1:0");
 *     bruit_config_add_seed(config, "127.0.0.1:18946");
 *     if (bruit_node_new(config, &node) < 0 || bruit_node_start(node) < 0)
 *         fprintf(stderr, "%s\n", bruit_last_error());
 *
 * ## Errors
 *
 * A function that can fail returns an int: 0 or a count on success, a negative BRUIT_E_* code on failure.
 * bruit_last_error() returns the message. A failed call writes nothing to your memory, except the required size on
 * BRUIT_E_BUFFER. Each function lists its errors, apart from these:
 *
 * - BRUIT_E_INVALID, from any function: a required pointer is NULL, a string is not UTF-8, a number is out of range, or
 *   a flag is unknown.
 * - BRUIT_E_PANIC, from any function: a bug in bruit.
 * - BRUIT_E_HANDLE, from functions that take a handle.
 * - BRUIT_E_FORKED and BRUIT_E_FAILED (see BRUIT_EVENT_FATAL), from functions that take a node.
 *
 * ## Timeouts
 *
 * `timeout_ms` is the longest a call blocks; -1 (BRUIT_FOREVER) means no limit. With 0 it does not block: a call that
 * starts an operation returns immediately and an event reports completion, and a call that waits for something polls
 * once. Queries, requests and bruit_data_claim() treat 0 differently. An operation may continue after BRUIT_E_TIMEOUT.
 * Functions whose names end in _async report to a completion callback instead of blocking; see bruit_done_fn.
 *
 * ## Memory and ownership
 *
 * Strings are NUL-terminated UTF-8. Binary data is a pointer and a length. Functions copy their arguments before they
 * return. A returned pointer is borrowed from the object that you got it from: do not free it unless the function's
 * comment names a function that does.
 *
 * bruit_config, bruit_runtime, bruit_node, bruit_stream and bruit_data are handles. A handle is a token, not an
 * address, so passing NULL, a freed handle or garbage safely returns BRUIT_E_HANDLE. Other pointers must be valid.
 *
 * ## String buffers
 *
 * A function with the parameters `buf`, `cap` and `len` copies a NUL-terminated string into `buf`, which holds `cap`
 * bytes, and stores the length without the NUL in `*len`. If the string does not fit, the function returns
 * BRUIT_E_BUFFER and stores the required size, including the NUL, in `*len`. To query the size, pass NULL and a `cap`
 * of 0. `len` may be NULL.
 *
 * ## Threads and callbacks
 *
 * You can call any function from any thread, but only bruit_node_wakeup() is async-signal-safe. Each node runs one
 * callback at a time, unless the callback's type says otherwise. With the option "dispatch" = "thread" (the default),
 * callbacks run on bruit's dispatcher thread. With "manual", they run inside bruit_node_dispatch(), which you call when
 * bruit_node_event_fd() is readable. See bruit_event_fn and docs/reference/threading.md.
 *
 * ## Compatibility
 *
 * A program compiled against one version runs with every later version. Later versions may add options, counters, error
 * codes, event and answer kinds, and flags; ignore those that you do not recognize.
 *
 * Structs start with `size` and grow only at the end. In a struct that bruit fills in, a field is present if `size`
 * covers it. When you fill in a struct, zero-initialize it, then set `size` and the fields that you need; it then means
 * the same to every version.
 */

/*
 * Contents
 *
 *  1. Version and errors
 *  2. Configuration
 *  3. Node lifecycle
 *  4. Membership
 *  5. Events and dispatch
 *  6. Member metadata
 *  7. Groups and consistent hashing
 *  8. Messages, requests, broadcasts and queries
 *  9. Byte streams
 * 10. Custom discovery and transports
 * 11. Encryption keys and identities
 * 12. Collections and CRDTs
 * 13. Collaborative text
 * 14. Event logs and custom stores
 * 15. Work queues
 * 16. Anti-entropy and log activity
 * 17. Locks and leader election
 * 18. Periodic jobs
 * 19. Transactions and revisions
 * 20. Completion callbacks and cancellation
 * 21. Partitioned cache
 * 22. Logical clocks
 * 23. Metrics and diagnostics
 * 24. Fault injection
 */

#ifndef BRUIT_H
#define BRUIT_H

/* Generated from ffi/ by cbindgen. To regenerate: BRUIT_UPDATE=1 cargo test --test c header:: */

#include <stddef.h>
#include <stdint.h>

/** The version of this header. bruit_version() returns the version of the loaded library. */
#define BRUIT_VERSION_MAJOR 0
#define BRUIT_VERSION_MINOR 1
#define BRUIT_VERSION_PATCH 3
#define BRUIT_VERSION "0.1.3"
/** The version as a number: `#if BRUIT_VERSION_NUM >= 0x000200` tests for 0.2.0 or later. */
#define BRUIT_VERSION_NUM ((BRUIT_VERSION_MAJOR << 16) | (BRUIT_VERSION_MINOR << 8) | BRUIT_VERSION_PATCH)

/** Makes the compiler warn when a return value is ignored. */
#if defined(__GNUC__)
#define BRUIT_MUST_USE __attribute__((warn_unused_result))
#else
#define BRUIT_MUST_USE
#endif

/** A file descriptor, or on Windows a SOCKET for select() or WSAPoll(). Negative values are none, or errors. */
#ifdef _WIN32
typedef intptr_t bruit_fd;
#else
typedef int bruit_fd;
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* ==================================================================================================================
 * 1. Version and errors
 * ================================================================================================================== */

/**
 * The ABI version, which is part of the SONAME. Only an incompatible change increments it; see
 * docs/reference/abi.md.
 */
#define BRUIT_ABI_VERSION 0

/** Success. */
#define BRUIT_OK 0

/** An argument is NULL, out of range or malformed. */
#define BRUIT_E_INVALID (-1)

/** The handle is NULL, already freed, or not a bruit handle. */
#define BRUIT_E_HANDLE (-2)

/** The operation is not allowed in the current state. */
#define BRUIT_E_STATE (-3)

/** The call would deadlock, because it was made from a callback of the same node. */
#define BRUIT_E_DEADLOCK (-4)

/** Another process started the node, so this forked child cannot use it. */
#define BRUIT_E_FORKED (-5)

/** The operation timed out. It may continue or may have taken effect; each function documents which. */
#define BRUIT_E_TIMEOUT (-6)

/** The buffer is too small. The function has stored the required size. */
#define BRUIT_E_BUFFER (-7)

/** The data exceeds a size limit. */
#define BRUIT_E_TOO_BIG (-8)

/** No such member, option, key, subscription or other object. */
#define BRUIT_E_NOT_FOUND (-9)

/** The address is malformed, or its host name does not resolve. */
#define BRUIT_E_ADDRESS (-10)

/** A system call failed. bruit_last_errno() returns its errno. */
#define BRUIT_E_IO (-11)

/** A cryptographic key is missing or wrong. */
#define BRUIT_E_AUTH (-12)

/** A queue is full, or another thread is in the same call. Retry later. */
#define BRUIT_E_BUSY (-13)

/** The cluster rejected this node. */
#define BRUIT_E_REFUSED (-14)

/** A quorum is unreachable. */
#define BRUIT_E_NO_QUORUM (-15)

/** Stored data is corrupt. */
#define BRUIT_E_CORRUPT (-16)

/** The node has failed. Free it. */
#define BRUIT_E_FAILED (-17)

/** bruit caught an internal bug. The node is unusable, but the rest of the process is unaffected. */
#define BRUIT_E_PANIC (-18)

/** The remote member has no handler for the topic. */
#define BRUIT_E_NO_HANDLER (-19)

/** The member is dead or has left. */
#define BRUIT_E_UNREACHABLE (-20)

/** The operation was canceled. */
#define BRUIT_E_CANCELED (-21)

/** The remote handler failed. */
#define BRUIT_E_REMOTE (-22)

/** The remote handler finished without replying. */
#define BRUIT_E_NO_REPLY (-23)

/** A configured limit has been reached. */
#define BRUIT_E_LIMIT (-24)

/** The object, this version of bruit or the remote member's version does not support the operation. */
#define BRUIT_E_UNSUPPORTED (-25)

/** A conditional operation failed, because the value has changed. */
#define BRUIT_E_CHANGED (-26)

/** The lock is no longer held: its lease expired, or it was released. */
#define BRUIT_E_LOST (-27)

/**
 * This code and all lower ones are reserved for your application's own errors. No bruit function returns or accepts
 * them.
 */
#define BRUIT_E_APPLICATION (-1000)

/** Describes an error code. See bruit_err_descs(). */
typedef struct bruit_err_desc {
    /** sizeof(bruit_err_desc). Used in arrays, so it never grows. */
    uint32_t size;
    /** BRUIT_OK or a BRUIT_E_* code. */
    int32_t code;
    /** The symbolic name, such as "E_TIMEOUT". */
    const char *name;
    /** The description that bruit_strerror() returns. */
    const char *text;
} bruit_err_desc;

/**
 * Returns the version of the loaded library as a static string, such as "0.1.0". BRUIT_VERSION is the version of
 * this header.
 */
const char *bruit_version(void);

/** Returns the ABI version of the loaded library. Compare it with BRUIT_ABI_VERSION to detect a mismatch. */
uint32_t bruit_abi_version(void);

/** Returns an English description of an error code as a static string, or "unknown error code". Never NULL. */
const char *bruit_strerror(int code);

/** Returns the name of an error code as a static string, such as "E_TIMEOUT" or "OK", or "E_UNKNOWN". Never NULL. */
const char *bruit_err_name(int code);

/**
 * Returns the static table of all error codes, starting with BRUIT_OK.
 *
 * \param count receives the number of elements. Required.
 * \return the table, or NULL if `count` is NULL.
 */
const bruit_err_desc *bruit_err_descs(size_t *count);

/**
 * Returns the message of the last failed call on this thread. Unlike bruit_strerror(), it gives the specifics, such
 * as the offending value and what was expected.
 *
 * The message is in a thread-local buffer that stays valid until the thread exits. The next failure on this thread
 * overwrites it; successful calls leave it unchanged. So this works in either evaluation order:
 *
 *     printf("%d %s", bruit_node_start(node), bruit_last_error());
 *
 * \return the message, or "" if no call has failed. Never NULL. A message longer than 4,095 bytes is truncated in
 *         the middle.
 */
const char *bruit_last_error(void);

/**
 * Returns the errno of the last failed call on this thread, such as EADDRINUSE or EACCES, or 0 if it had none.
 * On Windows it is a GetLastError() code, such as WSAEADDRINUSE.
 */
int bruit_last_errno(void);

/* ==================================================================================================================
 * 2. Configuration
 *
 * Set options by name on a bruit_config, then create nodes from it. docs/reference/configuration.md lists the options.
 * ================================================================================================================== */

/** bruit_option_desc.kind: any string. */
#define BRUIT_OPTION_TEXT 1

/** "true" or "false". */
#define BRUIT_OPTION_BOOL 2

/** An integer. */
#define BRUIT_OPTION_COUNT 3

/** A size in bytes: "65536", "64KiB", "1MiB". */
#define BRUIT_OPTION_SIZE 4

/** A duration with a unit: "200ms", "1.5s", "2m", "1h". */
#define BRUIT_OPTION_DURATION 5

/** A decimal number: "1.5". */
#define BRUIT_OPTION_RATIO 6

/** One of the words in `choices`. */
#define BRUIT_OPTION_CHOICE 7

/** bruit_option_desc.flags: bruit_node_set() can change the option on a running node. */
#define BRUIT_OPTION_LIVE 1

/** Log level, numbered as in syslog: an operation failed. */
#define BRUIT_LEVEL_ERROR 3

/** A condition that may need attention. */
#define BRUIT_LEVEL_WARNING 4

/** A normal but infrequent event. */
#define BRUIT_LEVEL_NOTICE 5

/** A routine event. */
#define BRUIT_LEVEL_INFO 6

/** Debugging detail. */
#define BRUIT_LEVEL_DEBUG 7

/** Every frame sent or received. */
#define BRUIT_LEVEL_TRACE 8

/** The length of a cluster key in bytes. */
#define BRUIT_KEY_LEN 32

/**
 * A handle to a node configuration. It is thread-safe. bruit_node_new() copies it, so you can modify, reuse or free
 * it at any time.
 */
typedef struct bruit_config bruit_config;

/**
 * A handle to threads that nodes can share, so that many nodes in one process need two threads in total instead of
 * two each. It is thread-safe. See bruit_config_set_runtime().
 */
typedef struct bruit_runtime bruit_runtime;

/** Describes an option. No pointer is NULL; a string that does not apply is "". */
typedef struct bruit_option_desc {
    /** sizeof(bruit_option_desc). Used in arrays, so it never grows. */
    uint32_t size;
    /** The value's type: BRUIT_OPTION_TEXT to BRUIT_OPTION_CHOICE. */
    uint32_t kind;
    /** 0 or BRUIT_OPTION_LIVE. */
    uint32_t flags;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The name to pass to bruit_config_set(). */
    const char *key;
    /** The unit of a numeric value. */
    const char *unit;
    /** The default in the "lan" profile, which is the default profile. */
    const char *lan;
    /** The default in the "wan" profile. */
    const char *wan;
    /** The default in the "local" profile. */
    const char *local;
    /** The minimum and maximum. */
    const char *bounds;
    /** For BRUIT_OPTION_CHOICE, the allowed values, separated by spaces. */
    const char *choices;
    /** The origin of the default. */
    const char *source;
    /** What the option does. */
    const char *doc;
    /** The option's section in the configuration reference. */
    const char *group;
} bruit_option_desc;

/**
 * Receives one log line. `target` names the component that logged it. Both strings are valid only during the call.
 *
 * Each node delivers one line at a time: on the dispatcher thread, inside bruit_node_dispatch(), or inside the call
 * that caused the line. The protocol never blocks on this callback; if it falls behind, lines are dropped and
 * counted. It may make the same calls as a bruit_event_fn.
 */
typedef void (*bruit_log_fn)(int level, const char *target, const char *text, void *user);

/**
 * The destructor for a callback's user data. bruit calls it exactly once, on any thread, after the callback has
 * returned for the last time. If registration fails, bruit does not call it and you still own the data.
 */
typedef void (*bruit_free_fn)(void *user);

/**
 * Creates a configuration with the defaults of the "lan" profile.
 *
 * \param out receives the configuration. Free it with bruit_config_free().
 * \return BRUIT_OK.
 */
int bruit_config_new(bruit_config **out);

/**
 * Frees a configuration. Nodes created from it are unaffected.
 *
 * \return BRUIT_OK or BRUIT_E_HANDLE.
 */
int bruit_config_free(bruit_config *config);

/**
 * Copies a configuration. Copies share the log callback and adopted sockets, which are freed with the last copy.
 *
 * \param out receives the copy. Free it with bruit_config_free().
 * \return BRUIT_OK or BRUIT_E_HANDLE.
 */
int bruit_config_dup(const bruit_config *config, bruit_config **out);

/**
 * Sets an option, as in bruit_config_set(config, "probe_interval", "200ms"). On error, nothing changes.
 *
 * \param key the option's name. bruit_option_descs() lists them.
 * \param value the value, with its unit: "200ms", "1.5s", "64KiB", "true".
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: no such option.
 *         - BRUIT_E_INVALID: the value is invalid. bruit_last_error() says what was expected.
 */
int bruit_config_set(bruit_config *config, const char *key, const char *value);

/**
 * Loads options from a file of `key = value` lines, in which `#` starts a comment. On error, nothing changes, and
 * bruit_last_error() names the file and line.
 *
 * \return BRUIT_OK, the errors of bruit_config_set(), or:
 *         - BRUIT_E_IO: the file cannot be read.
 *         - BRUIT_E_TOO_BIG: the file exceeds 1 MiB.
 *         - BRUIT_E_INVALID: the file is not UTF-8.
 */
int bruit_config_load(bruit_config *config, const char *path);

/**
 * Reads an option. `key` can also be "seeds" for the seed addresses or "meta" for the metadata keys, both joined by
 * ", ", or "meta.KEY" for one metadata value. Cluster keys cannot be read back.
 *
 * \param buf, cap, len a string buffer for the value.
 * \return BRUIT_OK, BRUIT_E_BUFFER, or:
 *         - BRUIT_E_NOT_FOUND: no such option.
 *         - BRUIT_E_INVALID: the metadata value is not UTF-8.
 */
int bruit_config_get(const bruit_config *config, const char *key, char *buf, size_t cap, size_t *len);

/**
 * Returns the static table of all options.
 *
 * \param count receives the number of elements. Required.
 * \return the table, or NULL if `count` is NULL.
 */
const bruit_option_desc *bruit_option_descs(size_t *count);

/**
 * Adds a seed: an address, or a discovery source, that the node contacts at startup and whenever it is alone. Host
 * names and discovery sources are resolved again on every attempt. See docs/operations/network.md.
 *
 * \param address one of:
 *         - "host:port", "10.0.0.7:18946" or "[fd00::7]:18946". The port is optional, and a host name expands to
 *           all its addresses. ":7000" is port 7000 on this machine.
 *         - "https://host/path", or the same with http, wss or ws: a member behind a web proxy.
 *         - "srv+_name._proto.domain" or "srv+https://_name._proto.domain/path": DNS SRV records.
 *         - "mdns+name": multicast DNS on the local link.
 *         - "file:PATH": the addresses in a file.
 *         - "exec:COMMAND": the addresses that a command prints.
 * \return BRUIT_OK or BRUIT_E_ADDRESS.
 */
int bruit_config_add_seed(bruit_config *config, const char *address);

/**
 * Adds a cluster key. The node encrypts with the first key and decrypts with any of them. Without a key, traffic is
 * unencrypted, and only loopback addresses are allowed unless the option "insecure_plaintext" is true.
 *
 * \param key BRUIT_KEY_LEN bytes from a cryptographically secure random number generator.
 * \return BRUIT_OK, or BRUIT_E_INVALID if `len` is not BRUIT_KEY_LEN.
 */
int bruit_config_add_key(bruit_config *config, const void *key, size_t len);

/**
 * Adds an access control rule for event logs that bruit_data_open() opens with this configuration. Topics without a
 * rule are open to every member. All members must use the same rules.
 *
 *     bruit_config_add_rule(config, "salary", "hr-*,boss", "hr-*");
 *     bruit_data_open(node, BRUIT_DATA_LOG, "staff", config, &log);
 *
 * A member without read access receives the event without its payload, and its readers skip it.
 * docs/guides/event-log.md lists what rules do not protect against.
 *
 * \param topic a topic prefix. The longest matching prefix wins. A rule with the same prefix is replaced.
 * \param readers, writers comma-separated member names. A trailing '*' matches any suffix, so "*" allows every
 *         member. "" allows none.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: a topic or name is malformed.
 *         - BRUIT_E_LIMIT: there would be more than 1,024 rules.
 */
int bruit_config_add_rule(bruit_config *config, const char *topic, const char *readers, const char *writers);

/**
 * Sets a key of the node's initial metadata. bruit_node_new() checks the total size.
 *
 * \param key 1 to 255 bytes, without control characters or '='.
 * \param value arbitrary bytes. NULL deletes the key, regardless of `len`.
 * \return BRUIT_OK, or BRUIT_E_INVALID if the key is malformed.
 */
int bruit_config_set_meta(bruit_config *config, const char *key, const void *value, size_t len);

/**
 * Uses sockets that you have already bound instead of the option "bind": for socket activation, dropping privileges
 * or hot restarts.
 *
 * bruit duplicates the descriptors, so you still own yours and can close them at any time. The duplicates keep the
 * port bound until you have freed the configuration, its copies, and any of its nodes that were never started.
 * The TCP socket is non-blocking while the node runs. On Windows both become non-blocking, and stay so.
 *
 * On Linux, the node sets IP_RECVERR, IP_PKTINFO, their IPv6 equivalents and SO_RXQ_OVFL on the UDP socket, and
 * SO_RCVBUF if "recv_buffer" is set. It restores them when it stops.
 *
 * \param udp_fd a bound UDP socket, or -1 for none.
 * \param tcp_fd a listening TCP socket on the same port, or -1 for none.
 * \return BRUIT_OK, or BRUIT_E_INVALID if a descriptor is not a socket of the right type.
 */
int bruit_config_adopt_sockets(bruit_config *config, bruit_fd udp_fd, bruit_fd tcp_fd);

/**
 * Makes nodes created from this configuration share a runtime's threads. By default each node has its own.
 *
 * \param runtime kept alive by the configuration and its nodes, so you can call bruit_runtime_free() at any time.
 * \return BRUIT_OK or BRUIT_E_HANDLE.
 */
int bruit_config_set_runtime(bruit_config *config, bruit_runtime *runtime);

/**
 * Sets the log callback for nodes created from this configuration. Without one, a node of edition 2 writes
 * warnings to stderr, and a node of edition 1 logs nothing.
 *
 * \param max_level the most verbose BRUIT_LEVEL_* to deliver, 0 to 8.
 * \param callback replaces the previous callback. NULL disables logging.
 * \param user passed to the callback. May be NULL.
 * \param free_fn frees `user` once this configuration, its copies and its nodes have all been freed or given
 *         another callback. May be NULL.
 * \return BRUIT_OK, or BRUIT_E_INVALID if the level is out of range.
 */
int bruit_config_on_log(bruit_config *config,
                        int max_level,
                        bruit_log_fn callback,
                        void *user,
                        bruit_free_fn free_fn);

/**
 * Creates a runtime. Its threads start with its first node.
 *
 * \param out receives the runtime. Free it with bruit_runtime_free().
 * \return BRUIT_OK or BRUIT_E_IO.
 */
int bruit_runtime_new(bruit_runtime **out);

/**
 * Frees the handle without blocking. The threads exit once no node or configuration uses the runtime.
 *
 * \return BRUIT_OK or BRUIT_E_HANDLE.
 */
int bruit_runtime_free(bruit_runtime *runtime);

/* ==================================================================================================================
 * 3. Node lifecycle
 *
 * Create, start, reconfigure and shut down a node. A graceful shutdown is bruit_node_leave(), then bruit_node_free().
 * ================================================================================================================== */

/** bruit_node_state(): created but not started. */
#define BRUIT_NODE_NEW 0

/** Running. */
#define BRUIT_NODE_RUNNING 1

/** Announcing its departure to the cluster. */
#define BRUIT_NODE_LEAVING 2

/** Has left the cluster and sends nothing more. */
#define BRUIT_NODE_LEFT 3

/** Stopped. It cannot be restarted. */
#define BRUIT_NODE_STOPPED 4

/** Failed because of a bug in bruit. Free it. */
#define BRUIT_NODE_FAILED 5

/** A `timeout_ms` that never expires. */
#define BRUIT_FOREVER (-1)

/**
 * A handle to one member of one cluster. It is thread-safe. In a child process forked after bruit_node_start(),
 * every call returns BRUIT_E_FORKED.
 */
typedef struct bruit_node bruit_node;

/** A metadata key and its value. */
typedef struct bruit_kv {
    /** sizeof(bruit_kv) or 0, the same in every element of an array. This struct never grows. */
    uint32_t size;
    /** 1 to 255 bytes, without control characters or '='. */
    const char *key;
    /** Arbitrary bytes. NULL deletes the key. */
    const void *value;
    /** The length of `value` in bytes. Ignored if `value` is NULL. */
    size_t len;
} bruit_kv;

/**
 * Creates a node of edition 2, starts it, and waits until it has joined its cluster. Most programs begin with this.
 *
 *     bruit_node *node;
 *     if (bruit_join("seeds = 10.0.0.1, 10.0.0.2\nkey = ${CLUSTER_KEY}", 30000, &node) != BRUIT_OK)
 *         fprintf(stderr, "%s\n", bruit_last_error());
 *
 * A node without seeds is the first member, and so is one among its own seeds that finds no other. For a log callback,
 * for callbacks that must see the first event, or in an event loop, set the option "edition" to 2 and call
 * bruit_node_new(), bruit_node_start() and bruit_node_settled() yourself.
 *
 * \param options the text of a configuration file: one `key = value` per line. See bruit_config_load().
 * \param timeout_ms -1 waits indefinitely for a seed.
 * \param out receives the node. End it with bruit_node_leave() and bruit_node_free().
 * \return BRUIT_OK, the errors of bruit_config_set(), bruit_node_new() and bruit_node_start(), or one of these. After
 *         an error there is no node, and bruit_last_error() has the cause and the remedy.
 *         - BRUIT_E_TIMEOUT: no seed has answered.
 *         - BRUIT_E_AUTH: a seed closes its connections without an answer, as with a wrong key.
 *         - BRUIT_E_REFUSED: the cluster has rejected this node, for example because its name is in use.
 */
int bruit_join(const char *options, int timeout_ms, bruit_node **out);

/**
 * Starts the node of a worker: one of the interchangeable processes of a prefork server, or a command beside them. Call
 * it in each child, after the fork and after dropping privileges.
 *
 *     bruit_node *node;
 *     if (bruit_worker("/var/lib/shop", NULL, 30000, &node) != BRUIT_OK)
 *         fprintf(stderr, "%s\n", bruit_last_error());
 *
 * The processes that share the directory form a cluster with locks and durable data. One of them also runs the machine's
 * voter and store. See docs/guides/workers.md.
 *
 * \param directory on a local file system, one per application and machine. It is created for this user only.
 * \param config copied, or NULL. The edition is 2 unless it sets another. Its "name" is that of the machine, and a port
 *        in "bind" is that of the machine's voter.
 * \param timeout_ms how long to wait for the workers that already run, and for the seeds.
 * \param out receives the node. End it with bruit_node_leave() and bruit_node_free().
 * \return as for bruit_join(), or:
 *         - BRUIT_E_AUTH: the directory or its key belongs to another user, or other users can write it.
 *         - BRUIT_E_INVALID: workers cannot share one of the options, such as "data_dir" or adopted sockets.
 *         - BRUIT_E_ADDRESS: the running workers are in another container, and cannot be reached.
 *         - BRUIT_E_STATE: the seeds belong to a cluster without stores.
 */
int bruit_worker(const char *directory,
                 const bruit_config *config,
                 int timeout_ms,
                 bruit_node **out);

/**
 * Creates a node. This binds no sockets and starts no threads, so the node survives daemon() and fork(). See
 * docs/guides/embedding.md.
 *
 * \param config copied.
 * \param out receives the node. Free it with bruit_node_free() or bruit_node_release().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID, BRUIT_E_ADDRESS: options conflict. bruit_last_error() names them.
 *         - BRUIT_E_TOO_BIG: the metadata exceeds the option "meta_max".
 *         - BRUIT_E_AUTH: the address is reachable from other machines, but no cluster key is set.
 */
int bruit_node_new(const bruit_config *config, bruit_node **out);

/**
 * Like bruit_node_new(), but creates a minimal member, which has membership, metadata and messaging, and shares a
 * cluster with full members. A program that creates only such nodes, and links libbruit.a with --gc-sections, omits
 * the code of all other features. See docs/guides/embedding.md.
 *
 * Collections, logs, caches, locks, agreed keys and requests from the CLI fail with BRUIT_E_UNSUPPORTED.
 * A minimal member keeps no data for members that leave. A replica that restarts as one gives up its place in every
 * replica set.
 *
 * \return as for bruit_node_new(), or BRUIT_E_UNSUPPORTED: "data_dir", "open", "quorum", "websocket" or "http" is set,
 *         or a seed is a URL or needs SRV records or mDNS.
 */
int bruit_node_new_minimal(const bruit_config *config, bruit_node **out);

/**
 * Binds the sockets, starts the threads and begins joining the seeds, which the node retries indefinitely. On
 * error, the node stays BRUIT_NODE_NEW and you can try again.
 *
 * \return BRUIT_OK, or:
 *         - BRUIT_E_IO: see bruit_last_errno(), for example EADDRINUSE or EACCES.
 *         - BRUIT_E_ADDRESS: the option "bind" or "advertise" does not resolve.
 *         - BRUIT_E_STATE: the node was already started.
 *         - BRUIT_E_BUSY: another process is using "data_dir".
 */
int bruit_node_start(bruit_node *node);

/**
 * Joins a cluster through the given addresses, in addition to the configured seeds.
 *
 * \param addresses as for bruit_config_add_seed(). "exec:COMMAND" requires the option "join_commands".
 * \param timeout_ms 0 starts the join and returns 0; BRUIT_EVENT_JOINED reports the result. -1 blocks until the
 *         join finishes, at most for the option "join_timeout".
 * \return the number of addresses that responded (at least 1 if the call blocked), or:
 *         - BRUIT_E_ADDRESS: an address is malformed.
 *         - BRUIT_E_TIMEOUT: none has responded yet. The attempt continues until "join_timeout" and ends with
 *           BRUIT_EVENT_JOINED.
 *         - BRUIT_E_REFUSED: every member that responded rejected this node.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_join(bruit_node *node, const char *const *addresses, size_t count, int timeout_ms);

/**
 * Pauses the membership protocol. The node stops probing, gossiping membership updates, contacting seeds and lost
 * members, and declaring members dead, so its member list may go stale. It still responds to other members, which
 * therefore do not declare it dead, and application traffic continues.
 *
 * bruit_node_resume() or bruit_node_leave() ends the pause.
 *
 * \return BRUIT_OK, even if already paused, or BRUIT_E_STATE if the node is not running.
 */
int bruit_node_pause(bruit_node *node);

/**
 * Resumes a paused node. It immediately syncs its member list with one member, and does not count the pause against
 * any member.
 *
 * \return BRUIT_OK, even if not paused, or BRUIT_E_STATE if the node is not running.
 */
int bruit_node_resume(bruit_node *node);

/**
 * Tests whether the node is paused.
 *
 * \return 1 if it is paused, 0 if it is not paused or not running, or BRUIT_E_HANDLE.
 */
int bruit_node_is_paused(const bruit_node *node);

/**
 * Leaves the cluster gracefully, so that other members see LEFT immediately instead of detecting a failure. The
 * node sends nothing afterwards; stop or free it.
 *
 * The node drains first. It rejects new requests, delivers the messages and broadcasts that it has accepted, and
 * sends the replies to requests that its callbacks have received. It also waits until another replica has its
 * writes to collections and logs, and emits BRUIT_EVENT_WARNING if there is none. It abandons any remaining work
 * shortly before the timeout.
 *
 * \param timeout_ms 0 starts leaving and returns; BRUIT_EVENT_LEAVE_DONE reports the result. That can still wait
 *         for the disk, unlike bruit_node_leave_async(). -1 blocks until done.
 * \return BRUIT_OK once enough members know, or:
 *         - BRUIT_E_TIMEOUT: the members may not know, or messages or writes were abandoned. The node still stops
 *           sending.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_leave(bruit_node *node, int timeout_ms);

/**
 * Stops the node abruptly, which other members detect as a failure; to avoid that, call bruit_node_leave() first.
 * The call is idempotent. A stopped node cannot be restarted, but you can still read its last member list.
 * Pending completion callbacks are the only ones that still run; see bruit_done_fn. With a nonzero timeout, a running
 * node first waits up to 200 ms until another replica has its in-memory writes, and logs a warning if none has.
 *
 * \param timeout_ms 0 starts the shutdown and returns, which is safe anywhere, including in callbacks. -1 blocks
 *         until the node has stopped.
 * \return BRUIT_OK once the node has stopped, no callback is running and all user data is freed, or:
 *         - BRUIT_E_TIMEOUT: the node is still stopping, but starts no more callbacks. Call again to keep waiting.
 *         - BRUIT_E_DEADLOCK: called with a nonzero timeout from one of this node's callbacks.
 *         - BRUIT_E_IO, returned once: the node has stopped as with BRUIT_OK, but the final flush of a file in
 *           "data_dir" failed. bruit_last_error() names the file.
 */
int bruit_node_stop(bruit_node *node, int timeout_ms);

/**
 * Stops the node, blocks until it has stopped, and frees it. If two threads free the same node, one gets
 * BRUIT_E_HANDLE. A node that is still running first waits up to 2 s until another replica has its writes.
 *
 * \return BRUIT_OK, or:
 *         - BRUIT_E_DEADLOCK: called from one of this node's callbacks, to no effect. Use bruit_node_release()
 *           there.
 *         - BRUIT_E_IO: as for bruit_node_stop(). The node is freed.
 */
int bruit_node_free(bruit_node *node);

/**
 * Invalidates the handle and lets the node stop and free itself in the background. No more callbacks start, except
 * pending completion callbacks (bruit_done_fn). This never blocks and is safe in callbacks.
 *
 * A callback that is already running on another thread may outlast this call. Its user data is freed after it
 * returns.
 *
 * \return BRUIT_OK or BRUIT_E_HANDLE.
 */
int bruit_node_release(bruit_node *node);

/** Returns the node's lifecycle state, one of BRUIT_NODE_*. */
int bruit_node_state(const bruit_node *node);

/**
 * Gets the node's name: the option "name", or the name generated when the node was created.
 *
 * \param buf, cap, len a string buffer for the name. BRUIT_NAME_MAX + 1 bytes always suffice.
 * \return BRUIT_OK or BRUIT_E_BUFFER.
 */
int bruit_node_name(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Gets the node's advertised address, with the port that it actually bound, such as "10.0.0.7:18946".
 *
 * Do not cache it. Unless the option "advertise" is set, the node switches to another of its machine's addresses if
 * its peers observe it there.
 *
 * \param buf, cap, len a string buffer for the address. 64 bytes always suffice.
 * \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_STATE before bruit_node_start().
 */
int bruit_node_address(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Changes a live option (BRUIT_OPTION_LIVE) of this node. On error, nothing changes.
 *
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: no such option.
 *         - BRUIT_E_STATE: the option is not live.
 *         - BRUIT_E_INVALID: the value is invalid. bruit_last_error() says what was expected.
 */
int bruit_node_set(bruit_node *node, const char *key, const char *value);

/**
 * Reads the current value of an option. It accepts the same keys as bruit_config_get(); "meta" and "meta.KEY"
 * return the metadata that other members see.
 *
 * \param buf, cap, len a string buffer for the value.
 * \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_NOT_FOUND if there is no such option.
 */
int bruit_node_get(const bruit_node *node, const char *key, char *buf, size_t cap, size_t *len);

/**
 * Atomically reloads a running node's live options (BRUIT_OPTION_LIVE), seeds, keys and metadata. Use it on SIGHUP:
 * build the configuration as you do at startup, and pass it here. Setting options one by one could fail halfway,
 * because some depend on each other.
 *
 * Changes to other options need a restart. The sockets, runtime and log callback do not change.
 *
 * \param config copied.
 * \param restart, cap, len a string buffer for the names of the options that need a restart, joined by ", ", or ""
 *         if there are none. 1,024 bytes suffice. Pass NULL, 0 and NULL to ignore them.
 * \return BRUIT_OK, or an error. Every error except BRUIT_E_BUFFER leaves the node unchanged:
 *         - BRUIT_E_INVALID, BRUIT_E_ADDRESS, BRUIT_E_TOO_BIG, BRUIT_E_AUTH: as for bruit_node_new().
 *         - BRUIT_E_STATE: the node has left or is stopped.
 *         - BRUIT_E_BUFFER: the configuration was applied, but `restart` is too small. Repeat the call with a
 *           larger buffer to get the names.
 */
int bruit_node_configure(bruit_node *node,
                         const bruit_config *config,
                         char *restart,
                         size_t cap,
                         size_t *len);

/**
 * Atomically updates this node's metadata. Other members see a single BRUIT_EVENT_UPDATE. On error, nothing
 * changes.
 *
 * \param changes the keys to set. A NULL value deletes its key.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_TOO_BIG: the metadata would exceed the option "meta_max".
 *         - BRUIT_E_INVALID: a key is malformed.
 *         - BRUIT_E_STATE: the node is not running. Before starting it, use bruit_config_set_meta().
 */
int bruit_node_set_meta(bruit_node *node, const bruit_kv *changes, size_t count);

/* ==================================================================================================================
 * 4. Membership
 *
 * Snapshots of the member list, and admission control. See docs/guides/membership.md.
 * ================================================================================================================== */

/** bruit_member.state: the member is responding. No version will add to these four states. */
#define BRUIT_MEMBER_ALIVE 1

/** The member failed a probe, but can still refute the suspicion. */
#define BRUIT_MEMBER_SUSPECT 2

/** The member did not refute the suspicion in time and was declared dead. */
#define BRUIT_MEMBER_DEAD 3

/** The member left gracefully. */
#define BRUIT_MEMBER_LEFT 4

/** bruit_member.flags: the member is this node. */
#define BRUIT_MEMBER_LOCAL 1

/** bruit_member.flags: the member is one of this node's neighbours in the overlay. */
#define BRUIT_MEMBER_NEIGHBOUR 2

/** The maximum length of a member's name in bytes, excluding the NUL. */
#define BRUIT_NAME_MAX 255

/** Private storage behind a bruit_member. */
typedef struct bruit_member_data bruit_member_data;

/**
 * An immutable snapshot of the member list, sorted by name. Get one from bruit_node_members() and free it with
 * bruit_members_free(). It is thread-safe and may outlive its node. Snapshots of the same version share their data.
 */
typedef struct bruit_members bruit_members;

/** A member as of a snapshot or event, which owns it and frees it. */
typedef struct bruit_member {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** One of BRUIT_MEMBER_ALIVE, _SUSPECT, _DEAD and _LEFT. */
    uint32_t state;
    /** Any of BRUIT_MEMBER_LOCAL and BRUIT_MEMBER_NEIGHBOUR. */
    uint32_t flags;
    /** The UDP and TCP port. Later versions may report 0 for an address without one. */
    uint32_t port;
    /** The name, unique in the cluster: 1 to BRUIT_NAME_MAX bytes of UTF-8. */
    const char *name;
    /**
     * The advertised address, such as "10.0.0.7:18946" or "[fd00::7]:18946". Later versions may add other forms.
     * `ip` and `port` hold its parts.
     */
    const char *address;
    /** The IP address, such as "10.0.0.7" or "fd00::7", or "" if the address has none. */
    const char *ip;
    /** Orders the instances that have used this name: a restarted member has a higher epoch. */
    uint64_t epoch;
    /** The SWIM incarnation number: how many suspicions this instance has refuted. */
    uint64_t incarnation;
    /** The time spent in `state`, on this node's clock; 0 in events. */
    uint64_t state_age_ms;
    /** The smoothed round-trip time of probes; 0 if unknown, and in events. */
    uint64_t rtt_us;
    /** The member's wire protocol version. */
    uint32_t protocol;
    /** The value of the member's option "app_version". */
    uint32_t app_version;
    /** Private. Used by bruit_member_meta() and related functions. */
    const bruit_member_data *data;
} bruit_member;

/** A node that is asking to join. It is valid only during its callback. */
typedef struct bruit_joiner {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The name, address and metadata that the joiner claims. */
    const bruit_member *member;
} bruit_joiner;

/**
 * Decides whether to admit a joiner: return 1 to accept it and anything else to reject it. The rules of
 * bruit_event_fn apply.
 */
typedef int (*bruit_join_fn)(const bruit_joiner *joiner, void *user);

/** Returns the name of a member state as a static string, such as "ALIVE", or "UNKNOWN". Never NULL. */
const char *bruit_member_state_name(uint32_t state);

/**
 * Takes a snapshot of the member list. It includes this node, and dead and departed members until they are
 * forgotten.
 *
 * The first snapshot after a change, or after a second has passed, takes time linear in the number of members.
 * Others share its data and take constant time.
 *
 * \param out receives the snapshot. Free it with bruit_members_free().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node was never started.
 */
int bruit_node_members(const bruit_node *node, bruit_members **out);

/** Frees a snapshot and its members. NULL is a no-op. A double free is undefined behavior. */
void bruit_members_free(bruit_members *members);

/**
 * Returns the current version of the member list, which increases with every change that an event reports. A
 * snapshot includes an event if the event's `view` is at most the snapshot's version.
 *
 * \return the version, or 0 before the node starts or on error (see bruit_last_error()).
 */
uint64_t bruit_node_view(const bruit_node *node);

/** Returns the number of members in a snapshot, including this node and dead and departed members; 0 for NULL. */
size_t bruit_members_len(const bruit_members *members);

/**
 * Serializes a snapshot as JSON: {"view": 7, "local": "a", "members": [{"name": "a", "state": "alive", ...}]}.
 *
 * \param buf, cap, len a string buffer for the JSON.
 * \return BRUIT_OK or BRUIT_E_BUFFER.
 */
int bruit_members_json(const bruit_members *members, char *buf, size_t cap, size_t *len);

/** Returns a snapshot's version, for comparison with bruit_event.view; 0 for NULL. */
uint64_t bruit_members_view(const bruit_members *members);

/** Returns this node's entry in a snapshot; NULL for NULL. */
const bruit_member *bruit_members_local(const bruit_members *members);

/** Returns the member at `index` in name order, or NULL if `index` is out of range. */
const bruit_member *bruit_members_at(const bruit_members *members, size_t index);

/** Returns the member with this name, in any state, or NULL if there is none. */
const bruit_member *bruit_members_find(const bruit_members *members, const char *name);

/**
 * Checks a tag, for the calls that return a count: "key", "key=value" or "key*=substring".
 *
 * \return BRUIT_OK or BRUIT_E_INVALID.
 */
int bruit_tag_check(const char *tag);

/**
 * Finds the alive and suspect members that match a tag, in name order.
 *
 * \param key_or_key_value "role" matches members that have this metadata key; "role=db" also requires the value.
 * \param out receives up to `cap` members, borrowed from the snapshot. May be NULL if `cap` is 0.
 * \return the number of matches, which may exceed `cap`, or 0 on error (see bruit_last_error()).
 */
size_t bruit_members_with(const bruit_members *members,
                          const char *key_or_key_value,
                          const bruit_member **out,
                          size_t cap);

/**
 * Samples distinct random members other than this node, for example to balance load. It picks suspect members only
 * if there are too few live ones.
 *
 * \param tags filters that a member must all match: "key", "key=value" or "key*=substring". With a `tag_count` of
 *         0, `tags` may be NULL and every member matches.
 * \param out receives up to `cap` members, borrowed from the snapshot. May be NULL if `cap` is 0.
 * \return the number of members stored in `out`, or 0 on error (see bruit_last_error()).
 */
size_t bruit_members_random(const bruit_members *members,
                            const char *const *tags,
                            size_t tag_count,
                            const bruit_member **out,
                            size_t cap);

/**
 * Looks up a key in a member's metadata.
 *
 * \param value receives the value, borrowed from the member. It is followed by a NUL that `len` excludes, so you
 *         can use it as a string. May be NULL.
 * \param len receives the value's length in bytes. May be NULL.
 * \return BRUIT_OK, or BRUIT_E_NOT_FOUND if the member has no such key.
 */
int bruit_member_meta(const bruit_member *member, const char *key, const void **value, size_t *len);

/** Returns the number of keys in a member's metadata; 0 for NULL. */
size_t bruit_member_meta_len(const bruit_member *member);

/**
 * Reads a member's metadata by index, in key order.
 *
 * \param index less than bruit_member_meta_len().
 * \param key receives the key, borrowed from the member. May be NULL.
 * \param value, len as for bruit_member_meta().
 * \return BRUIT_OK, or BRUIT_E_NOT_FOUND if `index` is out of range.
 */
int bruit_member_meta_at(const bruit_member *member,
                         size_t index,
                         const char **key,
                         const void **value,
                         size_t *len);

/**
 * Blocks until the initial member list is complete, which BRUIT_EVENT_SETTLED also reports. Call it after
 * bruit_node_start(); bruit_node_members() then lists every member.
 *
 * In edition 2 this is the wait of bruit_join(), and has its errors. In edition 1, if no seed responds within the
 * option "join_timeout", the node settles alone and a BRUIT_EVENT_WARNING names the seeds.
 *
 * \param timeout_ms 0 polls; -1 blocks indefinitely.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_TIMEOUT: the list is not complete yet.
 *         - BRUIT_E_REFUSED: the cluster rejected this node, which keeps retrying. bruit_last_error() gives the
 *           reason.
 *         - BRUIT_E_CANCELED: the node left or stopped during the call.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_settled(bruit_node *node, int timeout_ms);

/**
 * Removes a dead or departed member from every member's list now, instead of after the option "forget_dead" or
 * "forget_left". Every member reports BRUIT_EVENT_FORGOTTEN. The name can join again later. With membership =
 * partial, only this node's list changes.
 *
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: no such member.
 *         - BRUIT_E_STATE: the member is alive or suspect, or this node is not running.
 */
int bruit_node_forget(bruit_node *node, const char *member);

/**
 * Registers an admission callback for nodes that join through this one. If there are several, all must accept.
 *
 * A joiner is any node that this one does not list, so the callback sees a restarted member but not one that
 * returns from a partition. It is not consulted about joiners that another member admitted, so register it on every
 * seed. bruit_node_unsubscribe() accepts any joiners that are still pending.
 *
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_join(bruit_node *node,
                       bruit_join_fn callback,
                       void *user,
                       bruit_free_fn free_fn,
                       uint64_t *subscription);

/**
 * Sets the reason for rejecting a joiner. The joiner sees it in bruit_last_error() after bruit_node_join() or
 * bruit_node_settled(), and in a BRUIT_EVENT_WARNING. This never returns 1, so a callback can end with `return
 * bruit_joiner_refuse(joiner, "the cluster is full");`.
 *
 * \param joiner the pointer that the callback received.
 * \param reason truncated to 88 bytes.
 * \return BRUIT_OK.
 */
int bruit_joiner_refuse(const bruit_joiner *joiner, const char *reason);

/**
 * Reports a member as failed, which starts a suspicion at once. A live member refutes it, and any other is declared
 * dead when it times out. With membership = partial it starts a probe.
 *
 * \return BRUIT_OK, also if the member is already dead, or:
 *         - BRUIT_E_NOT_FOUND: no such member.
 *         - BRUIT_E_INVALID: the member is this node.
 *         - BRUIT_E_STATE: this node is paused or not running.
 *         - BRUIT_E_BUSY: flap damping keeps this node from accusing others.
 */
int bruit_node_suspect(bruit_node *node, const char *member);

/**
 * Starts a HyParView shuffle now, which refreshes the passive view. This also happens every "shuffle_interval".
 *
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is not running or has no overlay (broadcast = rumor).
 */
int bruit_node_shuffle(bruit_node *node);

/**
 * Gets the reason why the cluster refuses to admit this node, or "" if it does not.
 *
 * \param buf, cap, len a string buffer.
 * \return BRUIT_OK or BRUIT_E_BUFFER.
 */
int bruit_node_refusal(const bruit_node *node, char *buf, size_t cap, size_t *len);

/* ==================================================================================================================
 * 5. Events and dispatch
 *
 * Subscribe to membership events, and run callbacks from your own event loop. See docs/reference/threading.md.
 * ================================================================================================================== */

/** A new member joined and is alive. With membership = partial: the member became a neighbour of this node. */
#define BRUIT_EVENT_JOIN 1

/** A member's metadata or address changed; `changed` says which. */
#define BRUIT_EVENT_UPDATE 2

/** A member is not responding. It stays suspect until it refutes the suspicion or is declared dead. */
#define BRUIT_EVENT_SUSPECT 4

/**
 * A member refuted a suspicion, came back after being declared dead, or restarted with a higher epoch (`changed`
 * then includes BRUIT_CHANGED_EPOCH).
 */
#define BRUIT_EVENT_ALIVE 8

/**
 * A suspect did not refute the suspicion in time and was declared dead. With membership = partial: a neighbour
 * stopped responding.
 */
#define BRUIT_EVENT_DEAD 16

/** A member left gracefully. */
#define BRUIT_EVENT_LEFT 32

/**
 * A dead or departed member was removed from the list (options "forget_dead" and "forget_left"). With membership =
 * partial, also: a live member is no longer a neighbour.
 */
#define BRUIT_EVENT_FORGOTTEN 64

/** Another instance with a higher epoch has taken this node's name. This node stops announcing itself. */
#define BRUIT_EVENT_CONFLICT 128

/**
 * The initial member list is complete: this node has applied a seed's member table, or every seed has failed once,
 * and no new member has appeared for three gossip intervals.
 */
#define BRUIT_EVENT_SETTLED 256

/** A join finished. `count` is the number of addresses that responded. */
#define BRUIT_EVENT_JOINED 512

/** Leaving finished: other members know, or time ran out and `status` is BRUIT_E_TIMEOUT. */
#define BRUIT_EVENT_LEAVE_DONE 1024

/** The inbox overflowed, and `count` items were dropped. */
#define BRUIT_EVENT_OVERFLOW 2048

/** A problem needs attention; `text` describes it. If `status` is BRUIT_E_REFUSED, a member rejected this node. */
#define BRUIT_EVENT_WARNING 4096

/**
 * The node failed because of a bug in bruit; `text` says why. Calls that need a working node now return
 * BRUIT_E_FAILED: bruit_node_join(), _leave(), _set(), _set_meta(), _on_event() and _members(). You can still read
 * its state, receive its remaining events and shut it down.
 */
#define BRUIT_EVENT_FATAL 8192

/**
 * The outcome of message `id`, which was sent with BRUIT_RECEIPT. If `status` is BRUIT_OK, `member` received it.
 * Otherwise `status` says why delivery is unconfirmed; the message may still have arrived.
 */
#define BRUIT_EVENT_RECEIPT 16384

/** The send queue to `member` has room again after BRUIT_E_BUSY. */
#define BRUIT_EVENT_WRITABLE 32768

/**
 * This node missed `count` broadcasts from `member`, and no member retains them. `id` is the sequence number of the
 * first.
 */
#define BRUIT_EVENT_GAP 65536

/**
 * A mask for every kind, including those of later versions: ignore kinds that you do not recognize. To exclude one,
 * write `BRUIT_EVENT_ALL & ~BRUIT_EVENT_UPDATE`.
 */
#define BRUIT_EVENT_ALL 4294967295

/** bruit_event.changed: the member's state differs from `before`. */
#define BRUIT_CHANGED_STATE 1

/** The metadata changed. */
#define BRUIT_CHANGED_META 2

/** The address changed. */
#define BRUIT_CHANGED_ADDRESS 4

/** The member is a new instance under the same name. */
#define BRUIT_CHANGED_EPOCH 8

/** The member raised its incarnation number to refute a suspicion or another claim about it. */
#define BRUIT_CHANGED_INCARNATION 16

/**
 * An event. Fields that do not apply are 0 or NULL.
 *
 * Events concern other members, except BRUIT_EVENT_CONFLICT, _LEAVE_DONE and _FATAL, which concern this node.
 * Events about one member arrive in order. Membership events are never dropped: if your application falls behind,
 * bruit coalesces each member's events, and `changed` and `before` span all of them.
 */
typedef struct bruit_event {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** One of BRUIT_EVENT_*. */
    uint32_t kind;
    /** BRUIT_CHANGED_* flags: how `member` differs from `before`. */
    uint32_t changed;
    /** No flags are defined yet. */
    uint32_t flags;
    /** The version of the member list that includes this event. Compare it with bruit_members_view(). */
    uint64_t view;
    /** The member after the event. */
    const bruit_member *member;
    /** The member before the event; NULL for BRUIT_EVENT_JOIN. */
    const bruit_member *before;
    /**
     * JOINED: the sequence number of the bruit_node_join() call, in the order in which this node's calls started.
     * RECEIPT: the ID from bruit_node_submit(). GAP: the sequence number of the first missed broadcast.
     */
    uint64_t id;
    /** A count, for JOINED, OVERFLOW and GAP. */
    uint64_t count;
    /** BRUIT_OK or an error code. */
    int32_t status;
    /** A human-readable description. */
    const char *text;
} bruit_event;

/**
 * Receives an event. `event` and everything that it points to are valid only during the call.
 *
 * Each node runs one callback at a time: on the runtime's dispatcher thread in dispatch mode "thread", and inside
 * bruit_node_dispatch() in mode "manual". bruit holds no locks during the call. A callback must not exit by a C++
 * exception or longjmp().
 *
 * A callback may call any function. Calls on its own node that would wait for the callback return BRUIT_E_DEADLOCK:
 *
 * - bruit_node_free(), bruit_node_dispatch() and bruit_node_wait()
 * - bruit_node_stop() with a nonzero timeout
 * - bruit_node_request() to the node itself
 * - bruit_node_send() to the node itself with BRUIT_WAIT, when its queue is full
 */
typedef void (*bruit_event_fn)(const bruit_event *event, void *user);

/** Returns the name of an event kind as a static string, such as "JOIN", or "UNKNOWN". Never NULL. */
const char *bruit_event_name(uint32_t kind);

/**
 * Subscribes to events. Subscribe before bruit_node_start() to receive every event. A later subscription receives
 * only subsequent events; take a snapshot for the state before them.
 *
 * \param mask one or more BRUIT_EVENT_* bits. Unknown bits cause BRUIT_E_INVALID unless the top bit is set, as it
 *         is in BRUIT_EVENT_ALL.
 * \param callback required.
 * \param user passed to the callback. May be NULL.
 * \param free_fn the destructor for `user`; see bruit_free_fn. May be NULL.
 * \param subscription receives an ID for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_event(bruit_node *node,
                        uint32_t mask,
                        bruit_event_fn callback,
                        void *user,
                        bruit_free_fn free_fn,
                        uint64_t *subscription);

/**
 * Cancels a subscription. If its callback is running on another thread, this blocks until the callback returns, and
 * it never runs again. From inside the callback, this returns immediately and the current call is the last.
 *
 * \return BRUIT_OK, or BRUIT_E_NOT_FOUND if the subscription does not exist or has already ended.
 */
int bruit_node_unsubscribe(bruit_node *node, uint64_t subscription);

/**
 * Returns a file descriptor for poll(), epoll or an event loop, in dispatch mode "manual". It is readable while
 * events are pending (level-triggered); call bruit_node_dispatch() then. Never read, write or close it. It stays
 * the same from before bruit_node_start() until the node is freed.
 *
 * \return the descriptor, or BRUIT_E_STATE in mode "thread".
 */
bruit_fd bruit_node_event_fd(const bruit_node *node);

/**
 * Runs the callbacks for pending events on the calling thread, in dispatch mode "manual". It never waits for
 * events.
 *
 * \param max the maximum number of events to process. 0 or less processes those that are pending at the start.
 * \return the number of events processed, or:
 *         - BRUIT_E_BUSY: another thread is dispatching.
 *         - BRUIT_E_STATE: the node is in mode "thread".
 *         - BRUIT_E_DEADLOCK: called from one of this node's callbacks.
 */
int bruit_node_dispatch(bruit_node *node, int max);

/**
 * Blocks until there is something to dispatch. Use it in dispatch mode "manual" if you have no event loop.
 *
 * \param timeout_ms 0 polls; -1 blocks indefinitely.
 * \return one of:
 *         - 1: events are pending, or log lines, which bruit_node_dispatch() delivers but does not count.
 *         - 0: the timeout expired, bruit_node_wakeup() was called, or a signal handler ran on this thread, even
 *           with SA_RESTART.
 *         - BRUIT_E_STATE: the node is in mode "thread", or is stopped with no events left.
 *         - BRUIT_E_DEADLOCK: called from one of this node's callbacks.
 */
int bruit_node_wait(bruit_node *node, int timeout_ms);

/**
 * Interrupts bruit_node_wait() on another thread or, if no thread is waiting, the next such call. It also makes the
 * event descriptor readable until the next bruit_node_dispatch(), and interrupts bruit_node_recv() in either
 * dispatch mode. A dispatch that begins before the next wait consumes the wakeup, so pair it with a flag.
 *
 * This is the only async-signal-safe function, so it never sets bruit_last_error(). A SIGTERM handler that runs
 * `stop = 1; bruit_node_wakeup(node);` ends this loop without a race:
 *
 *     while (!stop) {
 *         bruit_node_wait(node, -1);
 *         bruit_node_dispatch(node, 0);
 *     }
 *
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is in mode "thread" and bruit_node_recv() was never called on it.
 */
int bruit_node_wakeup(bruit_node *node);

/**
 * Dequeues one event without running callbacks, in dispatch mode "manual". Use either this function or
 * bruit_node_dispatch(), because callbacks never see a dequeued event. If the node has subscriptions, only the
 * kinds that they select are returned; otherwise all are.
 *
 * \param out receives the event, which may outlive the node. Free it with bruit_event_free().
 * \return 1, 0 if no event is pending (`out` is untouched), or:
 *         - BRUIT_E_STATE: the node is in mode "thread".
 *         - BRUIT_E_BUSY: another thread is in bruit_node_dispatch().
 */
int bruit_node_next_event(bruit_node *node, const bruit_event **out);

/**
 * Frees an event from bruit_node_next_event(), including its members. Never pass an event that a callback received.
 * NULL is a no-op. A double free is undefined behavior.
 */
void bruit_event_free(const bruit_event *event);

/* ==================================================================================================================
 * 6. Member metadata
 *
 * Each member gossips a small map of its own. Set it with bruit_node_set_meta() and read it with bruit_member_meta();
 * this section adds TTLs, watches and typed values.
 * ================================================================================================================== */

/** The buffer size, including the NUL, that fits any result of bruit_meta_from_int() and its siblings. */
#define BRUIT_META_TEXT_MAX 32

/** A change to one key of one member's metadata. */
typedef struct bruit_meta_change {
    /** The library's sizeof(bruit_meta_change). */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The member's name. */
    const char *member;
    /** The key that changed. */
    const char *key;
    /** The new value, followed by a NUL. NULL if the member deleted the key, died or left. */
    const void *value;
    /** The length of `value` in bytes. */
    size_t len;
    /** The previous value, followed by a NUL. NULL if the key is new. */
    const void *before;
    /** The length of `before` in bytes. */
    size_t before_len;
} bruit_meta_change;

/** Receives a metadata change, which is valid only during the call. The rules of bruit_event_fn apply. */
typedef void (*bruit_meta_fn)(const bruit_meta_change *change, void *user);

/**
 * Like bruit_node_set_meta(), with a TTL: the keys expire on all members unless you set them again in time.
 * Refreshing an unchanged value sends no message. bruit_node_set_meta() makes a key permanent.
 *
 *     const bruit_kv load = {sizeof load, "load", "0.7", 3};
 *     bruit_node_set_meta_for(node, &load, 1, 30000);
 *
 * \param ttl_ms at least 1.
 * \return as for bruit_node_set_meta().
 */
int bruit_node_set_meta_for(bruit_node *node, const bruit_kv *changes, size_t count, uint64_t ttl_ms);

/**
 * Watches the metadata of all live members, including this node. It reports the existing keys, then every change. A
 * callback that falls behind gets only the latest value of each key. When a member dies or leaves, its keys are
 * reported as deleted.
 *
 *     void on_meta(const bruit_meta_change *change, void *user) {
 *         if (change->value != NULL)
 *             printf("%s set %s = %s\n", change->member, change->key, (const char *)change->value);
 *         else
 *             printf("%s deleted %s\n", change->member, change->key);
 *     }
 *
 * \param prefix report only keys with this prefix. "" matches all.
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_meta(bruit_node *node,
                       const char *prefix,
                       bruit_meta_fn callback,
                       void *user,
                       bruit_free_fn free_fn,
                       uint64_t *subscription);

/**
 * Iterates in key order over the metadata keys that an event added, changed or deleted.
 *
 *     for (const char *key = NULL; (key = bruit_event_next_key(event, key)) != NULL;)
 *         printf("%s changed %s\n", event->member->name, key);
 *
 * \param after the previous key, or NULL to start.
 * \return the next key, borrowed from the event, or NULL if there are no more or the event has no `before`.
 */
const char *bruit_event_next_key(const bruit_event *event, const char *after);

/**
 * Gets the time since this node learned the current value of a member's metadata key. Setting an unchanged value
 * does not reset it. A node learns all existing values when it joins.
 *
 * \param age_ms receives the age in milliseconds. Required.
 * \return BRUIT_OK, or BRUIT_E_NOT_FOUND if the member is not listed or has no such key.
 */
int bruit_node_meta_age(const bruit_node *node, const char *member, const char *key, uint64_t *age_ms);

/**
 * Encodes an integer as a metadata value, such as "-7". Metadata values are untyped; this family of functions uses
 * the same text encoding as every other language binding.
 *
 *     char load[BRUIT_META_TEXT_MAX];
 *     size_t len;
 *     bruit_meta_from_double(0.7, load, sizeof load, &len);
 *     bruit_kv change = {sizeof change, "load", load, len};
 *     bruit_node_set_meta(node, &change, 1);
 *
 * \param buf, cap, len a string buffer for the value. BRUIT_META_TEXT_MAX bytes always suffice.
 * \return BRUIT_OK or BRUIT_E_BUFFER.
 */
int bruit_meta_from_int(int64_t value, char *buf, size_t cap, size_t *len);

/** Like bruit_meta_from_int(), for a double. It writes the shortest decimal that round-trips: "0.7", "7.0". */
int bruit_meta_from_double(double value, char *buf, size_t cap, size_t *len);

/** Like bruit_meta_from_int(), for a boolean. It writes "false" for 0 and "true" otherwise. */
int bruit_meta_from_bool(int value, char *buf, size_t cap, size_t *len);

/**
 * Like bruit_meta_from_int(), for a timestamp. It writes RFC 3339 in UTC: "2026-12-20T06:03:42.123Z".
 *
 * \param unix_ms Unix time in milliseconds, clamped to the end of the year 9999.
 */
int bruit_meta_from_time(uint64_t unix_ms, char *buf, size_t cap, size_t *len);

/**
 * Parses a metadata value as an integer.
 *
 * \param value a value from bruit_member_meta(), an event or a configuration.
 * \param len the length of `value` in bytes, or BRUIT_TEXT.
 * \param result receives the number. Required.
 * \return BRUIT_OK, or BRUIT_E_INVALID if the value is not of this type.
 */
int bruit_meta_to_int(const void *value, size_t len, int64_t *result);

/** Like bruit_meta_to_int(), for a double. It also accepts integers. */
int bruit_meta_to_double(const void *value, size_t len, double *result);

/** Like bruit_meta_to_int(), for a boolean: "true" is 1 and "false" is 0. */
int bruit_meta_to_bool(const void *value, size_t len, int *result);

/** Like bruit_meta_to_int(), for a UTC timestamp. The result is Unix time in milliseconds. */
int bruit_meta_to_time(const void *value, size_t len, uint64_t *result);

/* ==================================================================================================================
 * 7. Groups and consistent hashing
 *
 * Track the members that match a tag, and assign keys to them. See docs/guides/groups.md.
 * ================================================================================================================== */

/** bruit_group_change.kind: the member joined the group. A restart is reported as LEFT, then JOINED. */
#define BRUIT_GROUP_JOINED 1

/** The member left the group, because it died, left the cluster or changed its metadata; `member` shows which. */
#define BRUIT_GROUP_LEFT 2

/** A group member's metadata or address changed. */
#define BRUIT_GROUP_UPDATED 3

/**
 * The members that matched a filter at the last bruit_group_update(), each with a user pointer. Create one with
 * bruit_group_new() and free it with bruit_group_free(). It is thread-safe.
 */
typedef struct bruit_group bruit_group;

/**
 * An immutable assignment of keys to the members of one snapshot, by rendezvous hashing. Members with equal
 * snapshots agree without communicating, and when a member goes away only its keys move. docs/guides/groups.md
 * states the guarantees.
 *
 * Create one with bruit_ring_new() and free it with bruit_ring_free(). It is thread-safe and may outlive its
 * snapshot.
 */
typedef struct bruit_ring bruit_ring;

/** A change to a group. It is valid only during its callback. */
typedef struct bruit_group_change {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** One of BRUIT_GROUP_*. */
    uint32_t kind;
    /** The member. Its `state_age_ms` and `rtt_us` are 0. */
    const bruit_member *member;
    /**
     * A slot for your own pointer, kept until the member leaves the group: `*change->data =
     * connect_to(change->member)`. It starts as NULL, and bruit never dereferences your pointer.
     */
    void **data;
} bruit_group_change;

/** Receives a change to a group, inside bruit_group_update(). */
typedef void (*bruit_group_fn)(const bruit_group_change *change, void *user);

/**
 * Creates a group, which is empty until the first bruit_group_update().
 *
 * \param tags filters that a member must all match: "key", "key=value" or "key*=substring". With a `tag_count` of
 *         0, `tags` may be NULL and every member matches.
 * \param states a mask of the states to match, such as `1 << BRUIT_MEMBER_ALIVE`. 0 matches alive and suspect.
 * \param out receives the group. Free it with bruit_group_free().
 * \return BRUIT_OK.
 */
int bruit_group_new(const char *const *tags, size_t tag_count, uint32_t states, bruit_group **out);

/**
 * Frees a group and its members, but not what your `data` pointers refer to. NULL is a no-op. A double free is
 * undefined behavior.
 */
void bruit_group_free(bruit_group *group);

/**
 * Updates a group from a snapshot and reports the differences, departures first. The first call reports every
 * member as joined. Each change is reported once, however many events it spanned.
 *
 *     void on_event(const bruit_event *event, void *group) {
 *         bruit_members *members;
 *         if (bruit_node_members(node, &members) == BRUIT_OK) {
 *             bruit_group_update(group, members, on_change, NULL);
 *             bruit_members_free(members);
 *         }
 *     }
 *
 * Also call it right after you subscribe to events, and after you change this node's own metadata, which raises no
 * event.
 *
 * \param members a snapshot. One that is older than a previous call's is ignored.
 * \param callback called on this thread for each change. It may use the group.
 * \param user passed to the callback. May be NULL.
 * \return the number of changes, or BRUIT_E_BUSY if another update is in progress, which may not include these
 *         changes.
 */
int bruit_group_update(bruit_group *group,
                       const bruit_members *members,
                       bruit_group_fn callback,
                       void *user);

/** Returns the number of members in a group; 0 for NULL. */
size_t bruit_group_len(const bruit_group *group);

/**
 * Returns the group member at `index` in name order. It is valid until the next bruit_group_update().
 *
 * \param data receives your pointer for the member. May be NULL.
 * \return the member, or NULL if `index` is out of range.
 */
const bruit_member *bruit_group_at(const bruit_group *group, size_t index, void **data);

/**
 * Builds a ring from the alive and suspect members that match the tags. Build a new one after each membership
 * event.
 *
 *     bruit_members *members;
 *     bruit_ring *caches;
 *     const char *tag = "role=cache";
 *     if (bruit_node_members(node, &members) == BRUIT_OK && bruit_ring_new(members, &tag, 1, &caches) == BRUIT_OK) {
 *         const bruit_member *owner = bruit_ring_owner(caches, "user:42", BRUIT_TEXT);
 *         printf("%s\n", owner != NULL ? owner->name : "there is no cache");
 *         bruit_ring_free(caches);
 *     }
 *     bruit_members_free(members);
 *
 * \param tags filters that a member must all match: "key", "key=value" or "key*=substring". With a `tag_count` of
 *         0, `tags` may be NULL and every member matches.
 * \param out receives the ring. Free it with bruit_ring_free().
 * \return BRUIT_OK, even if no member matches, or BRUIT_E_UNSUPPORTED with membership = partial, where members list
 *         only their neighbours and so would disagree.
 */
int bruit_ring_new(const bruit_members *members,
                   const char *const *tags,
                   size_t tag_count,
                   bruit_ring **out);

/** Frees a ring and its members. NULL is a no-op. A double free is undefined behavior. */
void bruit_ring_free(bruit_ring *ring);

/**
 * Returns the owner of a key, without allocating. The member is borrowed from the ring, and its `state_age_ms` and
 * `rtt_us` are 0. It has the flag BRUIT_MEMBER_LOCAL if this node is the owner.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \return the member, or NULL if the ring is empty or on error (see bruit_last_error()).
 */
const bruit_member *bruit_ring_owner(const bruit_ring *ring, const void *key, size_t key_len);

/**
 * Gets a key's preference list: its owner, then the replicas in the order in which they would take over.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param out receives up to `cap` members, as from bruit_ring_owner(). May be NULL if `cap` is 0.
 * \return the number of members in the ring, which may exceed `cap`, or 0 on error (see bruit_last_error()).
 */
size_t bruit_ring_owners(const bruit_ring *ring,
                         const void *key,
                         size_t key_len,
                         const bruit_member **out,
                         size_t cap);

/**
 * Tests whether a key's owner differs between two rings. Use it to rebalance: after a membership change, scan your
 * keys and hand over those that moved.
 *
 * \param before the earlier ring.
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \return 1 if the key moved, otherwise 0.
 */
int bruit_ring_moved(const bruit_ring *ring, const bruit_ring *before, const void *key, size_t key_len);

/* ==================================================================================================================
 * 8. Messages, requests, broadcasts and queries
 *
 * Point-to-point messages, request/reply, publish/subscribe and scatter-gather. See docs/guides/messaging.md and
 * docs/guides/broadcasts.md.
 * ================================================================================================================== */

/**
 * The maximum length of a topic in bytes, excluding the NUL. It will never change.
 *
 * A trailing '*' subscribes to a prefix, so "*" matches every topic. Any other '*', and the prefix "bruit/", are reserved.
 */
#define BRUIT_TOPIC_MAX 64

/**
 * bruit_node_send(): deliver once and in order, retransmitting if a connection breaks. Without this flag the
 * message is a single best-effort datagram. Even with it, the message is lost if the member is declared dead, which
 * a partition of a few seconds can cause.
 */
#define BRUIT_RELIABLE 1

/** Like BRUIT_RELIABLE, and BRUIT_EVENT_RECEIPT confirms delivery. */
#define BRUIT_RECEIPT 2

/** Block while a queue is full instead of returning BRUIT_E_BUSY. */
#define BRUIT_WAIT 4

/** bruit_node_broadcast(): also deliver to this node's own callbacks. */
#define BRUIT_LOOPBACK 8

/** bruit_node_broadcast(): deliver in FIFO order per sender and topic. BRUIT_EVENT_GAP reports losses. */
#define BRUIT_ORDERED 16

/** bruit_node_on_message_with(): first replay the broadcasts that the cluster still retains. */
#define BRUIT_HISTORY 64

/** A bruit_validate_fn result: deliver the broadcast locally, but neither forward it nor retain it for others. */
#define BRUIT_VALIDATE_HERE 2

/** bruit_message.flags: the sender expects a reply. See bruit_message_reply(). */
#define BRUIT_MESSAGE_REQUEST 1

/** The message was delivered once and in order. */
#define BRUIT_MESSAGE_RELIABLE 2

/** The message is a broadcast. */
#define BRUIT_MESSAGE_BROADCAST 4

/**
 * The message is a query to many members, whose sender collects answers for a limited time. BRUIT_MESSAGE_REQUEST
 * is also set.
 */
#define BRUIT_MESSAGE_QUERY 8

/** bruit_query.flags: every member acknowledges the query with BRUIT_ANSWER_HEARD, whether or not it answers. */
#define BRUIT_ACKS 32

/** bruit_answer.kind: a member's answer or error. */
#define BRUIT_ANSWER_REPLY 1

/** A member's acknowledgement, with BRUIT_ACKS. */
#define BRUIT_ANSWER_HEARD 2

/** The query has ended. This is the last call of the callback. */
#define BRUIT_ANSWER_END 3

/** An outgoing message. Zero-initialize it and set `size` before you fill it in. */
typedef struct bruit_out {
    /** sizeof(bruit_out). */
    uint32_t size;
    /** Any of BRUIT_RELIABLE and BRUIT_RECEIPT. */
    uint32_t flags;
    /** The name of a single recipient. Set exactly one of `member`, `tag` and `members`. */
    const char *member;
    /** "key" or "key=value": send to every other live member with this metadata. */
    const char *tag;
    /** The names of several recipients. */
    const char *const *members;
    /** The number of names in `members`. */
    size_t member_count;
    /** An array of `member_count` that receives BRUIT_OK or an error for each of `members`. May be NULL. */
    int *statuses;
    /** An array of `member_count` that receives the receipt IDs, with BRUIT_RECEIPT. May be NULL. */
    uint64_t *ids;
    /** At most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "". */
    const char *topic;
    /** The payload. */
    const void *data;
    /** The length of `data` in bytes. */
    size_t len;
    /** For bruit_node_request_start(), the reply timeout; -1 for none. */
    int timeout_ms;
    /**
     * Receives BRUIT_OK or an error. With `tag` or `members`, it receives the number of members for which the
     * message was queued, or an error if it was queued for none.
     */
    int status;
    /** Receives the receipt ID, with BRUIT_RECEIPT. */
    uint64_t id;
} bruit_out;

/** A received message or reply. It is valid only during its callback, unless you retain it with bruit_message_ref(). */
typedef struct bruit_message {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** BRUIT_MESSAGE_* flags. */
    uint32_t flags;
    /** The sender's name. */
    const char *sender;
    /** The sender's epoch, as in bruit_member; 0 for a reply. */
    uint64_t epoch;
    /** The topic; "" for a reply. */
    const char *topic;
    /** The payload. */
    const void *data;
    /** The length of `data` in bytes. */
    size_t len;
    /** The broadcast, request or receipt ID that the sender's call returned, or 0 if it returned none. */
    uint64_t number;
    /** When a broadcast or query was sent, in Unix milliseconds on this machine's clock; otherwise 0. */
    uint64_t sent_ms;
    /** When the message arrived, in Unix milliseconds; 0 for a reply. */
    uint64_t received_ms;
} bruit_message;

/**
 * Receives the outcome of a request: either BRUIT_OK and the `reply`, or an error in `status`, its message in
 * `text`, and a NULL `reply`. The rules of bruit_event_fn apply.
 *
 * If the node stops first, the callback is not called, but `user` is still freed. The bruit_free_fn is therefore
 * the only reliable signal that a request has ended.
 */
typedef void (*bruit_reply_fn)(int status, const bruit_message *reply, const char *text, void *user);

/**
 * Receives a message, which is valid only during the call unless you retain it with bruit_message_ref(). The rules
 * of bruit_event_fn apply.
 */
typedef void (*bruit_message_fn)(const bruit_message *message, void *user);

/**
 * Validates a broadcast before this node forwards it. The rules of bruit_event_fn apply.
 *
 * \return 1 to accept it, BRUIT_VALIDATE_HERE to accept it on this node only, or 0 or a negative number, such as an
 *         error code, to reject it. Other values are reserved and treated as 1.
 */
typedef int (*bruit_validate_fn)(const bruit_message *message, void *user);

/** A query to all other members or a subset. Zero-initialize it and set `size` before you fill it in. */
typedef struct bruit_query {
    /** sizeof(bruit_query). */
    uint32_t size;
    /** Any of BRUIT_ACKS and BRUIT_LOOPBACK. */
    uint32_t flags;
    /** At most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "". */
    const char *topic;
    /** The payload. */
    const void *data;
    /** The length of `data` in bytes. */
    size_t len;
    /** The names of the members to query. If empty, all members. */
    const char *const *names;
    /** The number of strings in `names`. */
    size_t name_count;
    /** Query only members that match all of these filters, each "key" or "key=value". */
    const char *const *tags;
    /** The number of strings in `tags`. */
    size_t tag_count;
    /** How long to collect answers. 0 selects a default for the cluster's size (option "query_timeout_mult"). */
    int timeout_ms;
    /** The number of other members, 0 to 8, that relay a copy of each answer. This helps with one-way packet loss. */
    uint32_t relay;
} bruit_query;

/** One result of a query. It is valid only during its callback. */
typedef struct bruit_answer {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** One of BRUIT_ANSWER_*. */
    uint32_t kind;
    /** The responder's name; "" for BRUIT_ANSWER_END. */
    const char *sender;
    /** The answer, or NULL if there is none. Retain it with bruit_message_ref(). */
    const bruit_message *reply;
    /**
     * BRUIT_OK or an error. For BRUIT_ANSWER_REPLY, what bruit_node_request() would return. For BRUIT_ANSWER_END,
     * BRUIT_E_TIMEOUT if some members did not answer in time, or BRUIT_E_CANCELED.
     */
    int status;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** A description of `status`, or "". */
    const char *text;
    /** BRUIT_ANSWER_END: the number of members queried, as far as this node knew them. */
    size_t asked;
    /** BRUIT_ANSWER_END: the number that answered, including with an error. */
    size_t answered;
    /** BRUIT_ANSWER_END: the number that acknowledged the query. */
    size_t heard;
    /** BRUIT_ANSWER_END: the number that died or left before answering. */
    size_t gone;
} bruit_answer;

/**
 * Receives each answer to a query, then BRUIT_ANSWER_END. The rules of bruit_event_fn apply.
 *
 * If the node stops first, the callback is not called again, but `user` is still freed. The bruit_free_fn is
 * therefore the only reliable signal that a query has ended.
 */
typedef void (*bruit_query_fn)(const bruit_answer *answer, void *user);

/**
 * Broadcasts a message. Every live member receives it once. A member that missed broadcasts which are no longer
 * retained gets BRUIT_EVENT_GAP. On error, nothing is sent.
 *
 * \param topic at most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
 * \param flags any of BRUIT_LOOPBACK, BRUIT_ORDERED and BRUIT_WAIT.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_TOO_BIG: the message exceeds the option "max_broadcast".
 *         - BRUIT_E_BUSY: the queues to this node's neighbours are full. A BRUIT_EVENT_WRITABLE about this node
 *           follows when there is room.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_broadcast(bruit_node *node, const char *topic, const void *data, size_t len, uint32_t flags);

/**
 * Broadcasts several messages on one topic, in shared packets. It sends all or none. Recipients get them one by one.
 *
 * \param topic, flags as for bruit_node_broadcast().
 * \param data, lens the `count` payloads and their lengths.
 * \return as for bruit_node_broadcast(). BRUIT_E_TOO_BIG also for more than 16,384 messages, or more bytes than a
 *         quarter of the option "link_queue" or half of "broadcast_window".
 */
int bruit_node_broadcast_many(bruit_node *node,
                              const char *topic,
                              const void *const *data,
                              const size_t *lens,
                              size_t count,
                              uint32_t flags);

/**
 * Like bruit_node_broadcast(), but can exclude members and returns the broadcast's ID.
 *
 * \param except the names of members that do not deliver the message to their application. They still relay it, so
 *         this provides no confidentiality. May be NULL if `except_count` is 0.
 * \param number receives the ID that recipients see in bruit_message.number. May be NULL.
 * \return as for bruit_node_broadcast(). BRUIT_E_TOO_BIG also if the names exceed 16 KiB.
 */
int bruit_node_broadcast_with(bruit_node *node,
                              const char *topic,
                              const void *data,
                              size_t len,
                              uint32_t flags,
                              const char *const *except,
                              size_t except_count,
                              uint64_t *number);

/**
 * Broadcasts a message and blocks until every member listed as alive has delivered it to its application or is
 * gone. On timeout, it reports the acknowledgements so far.
 *
 * A member does not count as reached if it has no handler for the topic, its bruit_validate_fn rejects the message,
 * or its version of bruit sends no receipts. An uncounted member may still have the message.
 *
 * \param topic, data, len as for bruit_node_broadcast().
 * \param flags any of BRUIT_LOOPBACK and BRUIT_ORDERED.
 * \param timeout_ms 0 does not block; -1 blocks indefinitely.
 * \param reached receives the number of members that acknowledged the message. May be NULL.
 * \param listed receives the number of other members listed as alive when it was sent. May be NULL.
 * \return BRUIT_OK, even if some members were not reached in time, or an error. Nothing was sent unless the error
 *         is BRUIT_E_CANCELED:
 *         - BRUIT_E_TOO_BIG, BRUIT_E_BUSY: as for bruit_node_broadcast().
 *         - BRUIT_E_LIMIT: the option "max_queries" has been reached.
 *         - BRUIT_E_STATE: the node is not running, or has membership = partial.
 *         - BRUIT_E_CANCELED: the node left or stopped after sending the message.
 */
int bruit_node_broadcast_wait(bruit_node *node,
                              const char *topic,
                              const void *data,
                              size_t len,
                              uint32_t flags,
                              int timeout_ms,
                              size_t *reached,
                              size_t *listed);

/**
 * Queues a message for one member. On error, nothing is sent.
 *
 * \param member the recipient's name, which may be this node's own.
 * \param topic at most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
 * \param flags any of BRUIT_RELIABLE, BRUIT_WAIT and BRUIT_RECEIPT. To get the receipt ID, use bruit_node_submit().
 * \return BRUIT_OK once the message is queued, or:
 *         - BRUIT_E_NOT_FOUND: no such member.
 *         - BRUIT_E_UNREACHABLE: the member is dead or has left.
 *         - BRUIT_E_TOO_BIG: the message exceeds the option "max_message".
 *         - BRUIT_E_BUSY: the queue is full (option "send_queue"). BRUIT_EVENT_WRITABLE follows when there is room.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_send(bruit_node *node,
                    const char *member,
                    const char *topic,
                    const void *data,
                    size_t len,
                    uint32_t flags);

/**
 * Queues a batch of messages, each addressed to a member, a list of members or a tag. The whole batch costs one
 * lock acquisition and one wakeup. It never blocks.
 *
 * \param outs each element receives in `status` what bruit_node_send() would return and, with BRUIT_RECEIPT, an
 *         `id`.
 * \return the number of messages queued. The others have an error in `status`, and bruit_last_error() describes the
 *         first.
 */
int bruit_node_submit(bruit_node *node, bruit_out *outs, size_t count);

/**
 * Sends a request to a member and blocks until it replies.
 *
 * \param timeout_ms the reply timeout; must not be 0. -1 blocks until the member replies, dies or leaves.
 * \param reply receives the reply. Release it with bruit_message_unref(). May be NULL.
 * \return BRUIT_OK, the errors of bruit_node_send(), or:
 *         - BRUIT_E_TIMEOUT: no reply arrived in time. The member may still have processed the request.
 *         - BRUIT_E_NO_HANDLER: the member has no handler for the topic.
 *         - BRUIT_E_NO_REPLY: the handler did not reply.
 *         - BRUIT_E_REMOTE, or any code that the handler passed to bruit_message_fail(). bruit_last_error() returns
 *           its message.
 *         - BRUIT_E_LIMIT: the option "max_requests" has been reached.
 *         - BRUIT_E_CANCELED: the node stopped during the call.
 *         - BRUIT_E_DEADLOCK: one of this node's callbacks sent a request to the node itself.
 */
int bruit_node_request(bruit_node *node,
                       const char *member,
                       const char *topic,
                       const void *data,
                       size_t len,
                       int timeout_ms,
                       bruit_message **reply);

/**
 * Sends a request asynchronously and passes the reply to a callback.
 *
 * \param out the recipient, payload and timeout. A `tag` causes BRUIT_E_INVALID. `status` and `id` are untouched.
 * \param callback required.
 * \param user, free_fn as for bruit_node_on_event().
 * \param id receives an ID for bruit_node_cancel(). May be NULL.
 * \return BRUIT_OK, the errors of bruit_node_send(), or BRUIT_E_LIMIT if the option "max_requests" has been
 *         reached.
 */
int bruit_node_request_start(bruit_node *node,
                             const bruit_out *out,
                             bruit_reply_fn callback,
                             void *user,
                             bruit_free_fn free_fn,
                             uint64_t *id);

/**
 * Cancels a call to bruit_node_request_start() or bruit_node_query_start(). Its callback receives BRUIT_E_CANCELED.
 *
 * \return BRUIT_OK, or BRUIT_E_NOT_FOUND if it has already finished.
 */
int bruit_node_cancel(bruit_node *node, uint64_t id);

/**
 * Subscribes to a topic. Every matching callback receives each message, in subscription order. If none matches, a
 * request fails with BRUIT_E_NO_HANDLER and any other message is dropped.
 *
 * \param topic NULL selects the default topic, "". "*" matches every topic.
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_message(bruit_node *node,
                          const char *topic,
                          bruit_message_fn callback,
                          void *user,
                          bruit_free_fn free_fn,
                          uint64_t *subscription);

/**
 * Like bruit_node_on_message(), with flags.
 *
 * With BRUIT_HISTORY, the callback first receives the topic's broadcasts that the cluster still retains, including
 * those from before this node started, and then new ones, each once and in order. A node that has just joined holds
 * back new broadcasts while it fetches the history. Direct messages are not delayed.
 *
 * \param flags 0 or BRUIT_HISTORY.
 * \return as for bruit_node_on_message().
 */
int bruit_node_on_message_with(bruit_node *node,
                               const char *topic,
                               uint32_t flags,
                               bruit_message_fn callback,
                               void *user,
                               bruit_free_fn free_fn,
                               uint64_t *subscription);

/**
 * Lists a topic's broadcasts that this node retains for other members, including its own, oldest first. The options
 * "broadcast_keep" and "broadcast_window" control retention.
 *
 * \param topic NULL selects the default topic, "". "*" matches every topic.
 * \param out receives the most recent `cap` messages. Release each with bruit_message_unref(). May be NULL if `cap`
 *         is 0.
 * \return the number retained, which may exceed `cap`, or BRUIT_E_STATE if the node is not running.
 */
int bruit_node_kept(bruit_node *node, const char *topic, bruit_message **out, size_t cap);

/**
 * Registers a validator for other members' broadcasts. This node neither delivers nor forwards a broadcast that a
 * validator rejects. If several validators match, all must accept.
 *
 * If there is no verdict within the option "validation_timeout", this node announces the broadcast to its
 * neighbours but sends it only on request. bruit_node_unsubscribe() accepts any broadcasts that are still pending.
 *
 * \param topic NULL selects the default topic, "". "*" matches every topic.
 * \param callback required. It runs on the same thread as other callbacks.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_validate(bruit_node *node,
                           const char *topic,
                           bruit_validate_fn callback,
                           void *user,
                           bruit_free_fn free_fn,
                           uint64_t *subscription);

/**
 * Receives messages without a callback, in either dispatch mode. The first call subscribes to every topic, so call
 * it once before bruit_node_start() to miss nothing. Callbacks still receive the same messages.
 *
 * \param out receives up to `cap` messages. Release each with bruit_message_unref().
 * \param timeout_ms how long to wait for the first message. 0 polls; -1 blocks indefinitely.
 * \return the number of messages, or:
 *         - 0: the timeout expired, bruit_node_wakeup() was called, or a signal handler ran on this thread.
 *         - BRUIT_E_STATE: the node is stopped with no messages left.
 */
int bruit_node_recv(bruit_node *node, bruit_message **out, size_t cap, int timeout_ms);

/**
 * Retains a message beyond its callback without copying the payload. The message may outlive the node, and counts
 * against the option "inbox_bytes" until you release it with bruit_message_unref().
 *
 * \return the pointer to use from now on, or NULL if `message` is NULL. It differs from the pointer that the
 *         callback received, which becomes invalid when the callback returns.
 */
BRUIT_MUST_USE bruit_message *bruit_message_ref(const bruit_message *message);

/**
 * Releases a message from bruit_message_ref(), bruit_node_request(), bruit_node_recv() or bruit_node_kept().
 * Releasing the last reference to an unanswered request fails it with BRUIT_E_NO_REPLY. NULL is a no-op. Releasing
 * more references than you hold is undefined behavior.
 */
void bruit_message_unref(bruit_message *message);

/**
 * Gets a message's last hop: the member that forwarded a broadcast to this node, or the sender of any other
 * message.
 *
 * \param buf, cap, len a string buffer for the name, which is "" for this node or for a member that is no longer
 *         listed.
 * \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_STATE if the message is a reply.
 */
int bruit_message_through(const bruit_message *message, char *buf, size_t cap, size_t *len);

/**
 * Replies to a request, either in its callback or later from any thread. If the message is released unanswered, the
 * requester immediately gets BRUIT_E_NO_REPLY.
 *
 * \return BRUIT_OK, or:
 *         - BRUIT_E_STATE: the message is not a request, or was already answered.
 *         - BRUIT_E_UNREACHABLE: the requester is gone.
 *         - BRUIT_E_TOO_BIG, BRUIT_E_BUSY: as for bruit_node_send(). You can retry.
 */
int bruit_message_reply(const bruit_message *message, const void *data, size_t len);

/**
 * Replies to a request with an error.
 *
 * \param code what the requester's bruit_node_request() returns, usually BRUIT_E_REMOTE. Codes that would seem to
 *         describe the requester's own node or handles (BRUIT_E_HANDLE, _STATE, _DEADLOCK, _FORKED, _BUFFER,
 *         _FAILED, _PANIC) arrive as BRUIT_E_REMOTE.
 * \param words the message that the requester's bruit_last_error() returns. May be NULL.
 * \return as for bruit_message_reply(), or BRUIT_E_INVALID if `code` is not an error code.
 */
int bruit_message_fail(const bruit_message *message, int code, const char *words);

/**
 * Sends a query to all other members, or to those that match, and collects their answers asynchronously. Each
 * member receives it as a request with the flag BRUIT_MESSAGE_QUERY. The query ends when every queried member has
 * answered or is gone, or when it times out. On error, nothing is sent.
 *
 * \param callback required.
 * \param user, free_fn as for bruit_node_on_event().
 * \param id receives an ID for bruit_node_cancel(). May be NULL.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: a name, tag or topic is malformed, or `relay` is too large.
 *         - BRUIT_E_TOO_BIG: the payload exceeds the option "max_broadcast", or the names and tags exceed 16 KiB.
 *         - BRUIT_E_LIMIT: the option "max_queries" has been reached.
 *         - BRUIT_E_BUSY: as for bruit_node_broadcast().
 */
int bruit_node_query_start(bruit_node *node,
                           const bruit_query *query,
                           bruit_query_fn callback,
                           void *user,
                           bruit_free_fn free_fn,
                           uint64_t *id);

/* ==================================================================================================================
 * 9. Byte streams
 *
 * Bidirectional, flow-controlled streams between two members. See docs/guides/streams.md.
 * ================================================================================================================== */

/** bruit_node_open_stream(): compress data on the wire in both directions, whenever that makes it smaller. */
#define BRUIT_COMPRESS 32

/** bruit_stream_fd(): a descriptor that is readable when bruit_stream_read() would not block. */
#define BRUIT_STREAM_READ 0

/** bruit_stream_fd(): a descriptor that is readable (not writable) when bruit_stream_write() would not block. */
#define BRUIT_STREAM_WRITE 1

/**
 * A handle to a bidirectional byte stream between two members. One thread may read while another writes. The handle
 * may outlive its node, which ends the stream.
 */
typedef struct bruit_stream bruit_stream;

/**
 * Receives an incoming stream. You own it and must call bruit_stream_close(), either in the callback or later on
 * any thread. The rules of bruit_event_fn apply. Reading the stream to its end here delays all other callbacks.
 */
typedef void (*bruit_stream_fn)(bruit_stream *stream, void *user);

/**
 * Opens a stream to a member, or to this node itself, without blocking. If the member has no handler for the topic,
 * reads and writes return BRUIT_E_NO_HANDLER.
 *
 * \param topic at most BRUIT_TOPIC_MAX bytes. NULL selects the default topic, "".
 * \param flags 0 or BRUIT_COMPRESS.
 * \param stream receives the stream. Close it with bruit_stream_close().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: no such member.
 *         - BRUIT_E_UNREACHABLE: the member is dead or has left.
 *         - BRUIT_E_LIMIT: the option "max_streams" or "max_member_streams" has been reached.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_open_stream(bruit_node *node,
                           const char *member,
                           const char *topic,
                           uint32_t flags,
                           bruit_stream **stream);

/**
 * Accepts incoming streams on a topic. The first matching callback gets each stream. If none matches, the opener
 * gets BRUIT_E_NO_HANDLER.
 *
 * \param topic NULL selects the default topic, "". "*" matches every topic.
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_stream(bruit_node *node,
                         const char *topic,
                         bruit_stream_fn callback,
                         void *user,
                         bruit_free_fn free_fn,
                         uint64_t *subscription);

/**
 * Reads between 1 and `cap` bytes. If the stream has failed, you get the data that arrived before you get the
 * error.
 *
 * \param timeout_ms how long to wait for data. 0 polls; -1 blocks indefinitely.
 * \return the number of bytes read, 0 at end of stream, or:
 *         - BRUIT_E_BUSY: no data is available, and `timeout_ms` is 0.
 *         - BRUIT_E_TIMEOUT: no data arrived in time.
 *         - BRUIT_E_STATE: this side closed the stream during the call.
 *         - BRUIT_E_UNREACHABLE: the member is dead or has left.
 *         - BRUIT_E_NO_HANDLER: the member has no handler for the topic.
 *         - BRUIT_E_LIMIT: the member has too many streams.
 *         - BRUIT_E_CANCELED: this node was stopped.
 *         - BRUIT_E_REMOTE, or any code that the member passed to bruit_stream_fail().
 *         - BRUIT_E_CORRUPT: compressed data was corrupt.
 */
int bruit_stream_read(bruit_stream *stream, void *buf, size_t cap, int timeout_ms);

/**
 * Writes between 1 and `len` bytes, as many as fit. The data is copied before the call returns.
 *
 * \param timeout_ms how long to wait for buffer space. 0 does not block; -1 blocks indefinitely.
 * \return the number of bytes written, an error that ends the stream as for bruit_stream_read(), or:
 *         - BRUIT_E_BUSY: the buffer is full, and `timeout_ms` is 0.
 *         - BRUIT_E_TIMEOUT: the buffer stayed full.
 *         - BRUIT_E_STATE: this side shut down or closed the stream.
 *         - BRUIT_E_CANCELED: the peer closed the stream.
 */
int bruit_stream_write(bruit_stream *stream, const void *data, size_t len, int timeout_ms);

/**
 * Writes a length-prefixed message for bruit_stream_read_message(), blocking until all of it is buffered. The
 * framing is a 4-byte little-endian length followed by the data.
 *
 * \param timeout_ms how long to wait for buffer space. 0 does not block; -1 blocks indefinitely.
 * \return BRUIT_OK, the errors of bruit_stream_write(), or:
 *         - BRUIT_E_BUSY (`timeout_ms` is 0), BRUIT_E_TIMEOUT: the message may be partly written. Call again with
 *           the same message to resume.
 *         - BRUIT_E_STATE: a different message is partly written, or this side shut down or closed the stream.
 *         - BRUIT_E_TOO_BIG: the message is 4 GiB or larger.
 */
int bruit_stream_write_message(bruit_stream *stream, const void *data, size_t len, int timeout_ms);

/**
 * Reads one whole message written by bruit_stream_write_message().
 *
 * \param buf receives the message. May be NULL if `cap` is 0.
 * \param cap the size of the largest message to accept.
 * \param timeout_ms how long to wait for the message. 0 polls; -1 blocks indefinitely.
 * \param len receives the message's length, even on BRUIT_E_BUFFER. May be NULL.
 * \return 1 for a message, 0 at end of stream, the errors of bruit_stream_read(), or:
 *         - BRUIT_E_BUFFER: the message exceeds `cap`. You can still read it with a larger buffer.
 *         - BRUIT_E_BUSY (`timeout_ms` is 0), BRUIT_E_TIMEOUT: the next call resumes the same message.
 *         - BRUIT_E_CORRUPT: the stream ended in the middle of a message.
 */
int bruit_stream_read_message(bruit_stream *stream, void *buf, size_t cap, int timeout_ms, size_t *len);

/**
 * Returns a file descriptor for poll(), epoll or an event loop. For both directions, wait until it is readable.
 * Never read or close it; it closes with the stream.
 *
 * \param which BRUIT_STREAM_READ or BRUIT_STREAM_WRITE.
 * \return the descriptor, or BRUIT_E_IO if the process is out of descriptors.
 */
bruit_fd bruit_stream_fd(const bruit_stream *stream, int which);

/**
 * Gets the name of the member at the other end.
 *
 * \param buf, cap, len a string buffer for the name.
 * \return BRUIT_OK or BRUIT_E_BUFFER.
 */
int bruit_stream_peer(const bruit_stream *stream, char *buf, size_t cap, size_t *len);

/**
 * Gets the stream's topic.
 *
 * \param buf, cap, len a string buffer for the topic. BRUIT_TOPIC_MAX + 1 bytes always suffice.
 * \return BRUIT_OK or BRUIT_E_BUFFER.
 */
int bruit_stream_topic(const bruit_stream *stream, char *buf, size_t cap, size_t *len);

/**
 * Half-closes the stream. The peer can read everything written so far, and can keep writing.
 *
 * \return BRUIT_OK.
 */
int bruit_stream_shutdown(bruit_stream *stream);

/**
 * Closes both directions and frees the handle. The peer can read everything written so far, and its writes return
 * BRUIT_E_CANCELED. A read or write blocked on another thread returns BRUIT_E_STATE. This never blocks and is safe
 * in callbacks.
 *
 * \return BRUIT_OK or BRUIT_E_HANDLE.
 */
int bruit_stream_close(bruit_stream *stream);

/**
 * Aborts both directions with an error, to signal that the data is incomplete. The peer reads the data that has
 * arrived and then gets the error; its writes fail immediately. Local reads and writes return BRUIT_E_STATE, and
 * you must still call bruit_stream_close(). This has no effect on a stream that has ended. It never blocks and is
 * safe in callbacks.
 *
 * \param code what the peer's bruit_stream_read() returns, usually BRUIT_E_REMOTE. BRUIT_E_BUSY and BRUIT_E_TIMEOUT
 *         arrive as BRUIT_E_REMOTE.
 * \param words the message that the peer's bruit_last_error() returns, truncated to 1,024 bytes. May be NULL.
 * \return BRUIT_OK, or BRUIT_E_INVALID if `code` is not an error code.
 */
int bruit_stream_fail(bruit_stream *stream, int code, const char *words);

/* ==================================================================================================================
 * 10. Custom discovery and transports
 *
 * Supply seeds, name resolution, connections or packet delivery yourself. See docs/operations/transports.md.
 * ================================================================================================================== */

/** A lookup request for a bruit_search_fn. It is valid only during its callback. */
typedef struct bruit_search {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The host name to resolve, or "" when listing seeds. */
    const char *host;
} bruit_search;

/**
 * Looks up addresses and passes each to bruit_search_add(). It runs on its own thread, concurrently with other
 * callbacks, so it may block. It may make the same calls as a bruit_event_fn.
 *
 * \return BRUIT_OK, or an error code. On error, bruit discards the addresses, logs the code and retries later.
 */
typedef int (*bruit_search_fn)(const bruit_search *search, void *user);

/**
 * Replaces the stored addresses with these 1 to 64 strings of the form "ip:port". It runs on its own thread, and may
 * block.
 *
 * \return BRUIT_OK, or an error code. On error, bruit reports a warning and retries.
 */
typedef int (*bruit_save_peers_fn)(const char *const *addresses, size_t count, void *user);

/**
 * Connects to the member that advertises `address`, such as "10.0.0.7:7000". It runs on its own thread,
 * concurrently with other callbacks, so it may block. It may make the same calls as a bruit_event_fn.
 *
 * \return a connected stream socket, which bruit then owns, or -1 with errno set. ECONNREFUSED means that no member
 *         listens there. On Windows, call WSASetLastError() instead, with WSAECONNREFUSED for that case.
 */
typedef bruit_fd (*bruit_dial_fn)(const char *address, void *user);

/**
 * Sends a packet to the node that advertises `address`, such as "10.0.0.7:7000", where your code passes it to
 * bruit_node_deliver(). `packet` is valid only during the call. Your transport may drop, duplicate or delay
 * packets, but must not split them.
 *
 * It runs on its own thread, one packet at a time, so it may block. It may make the same calls as a bruit_event_fn.
 */
typedef void (*bruit_send_fn)(const char *address, const void *packet, size_t len, void *user);

/**
 * Compresses or decompresses `len` bytes into at most `cap`. The network thread and sending threads call it
 * concurrently. It must not block, and must not call bruit.
 *
 * \return the number of bytes written, or 0 on failure.
 */
typedef size_t (*bruit_compress_fn)(const void *input, size_t len, void *output, size_t cap, void *user);

/**
 * Sets a callback that supplies seeds in addition to the configured ones, for example from a service registry.
 * bruit calls it whenever it contacts seeds: at startup, repeatedly while the node is alone, and occasionally in a
 * healthy cluster to heal partitions.
 *
 * Calls never overlap. The node contacts at most 64 of the addresses, and different ones next time. A result that
 * takes longer than the option "join_timeout" is still used, but bruit_node_settled() does not wait for it.
 *
 * \param callback replaces the previous callback. NULL removes it.
 * \param user, free_fn as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node has left or is stopped.
 */
int bruit_node_on_seeds(bruit_node *node, bruit_search_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Replaces the system resolver with a callback. bruit calls it, with the name in `search->host`, each time it needs
 * a host name from "bind", "advertise", a seed or bruit_node_join(). "localhost" and numeric addresses bypass it.
 * If the callback fails or adds no address, the name does not resolve.
 *
 * Up to 16 calls run concurrently, so `user` must be thread-safe.
 *
 * \param callback replaces the previous callback. NULL restores the system resolver.
 * \param user, free_fn as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_resolve(bruit_node *node, bruit_search_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Adds an address to the result of a bruit_search_fn.
 *
 * \param search the pointer that the callback received.
 * \param address for seeds, as for bruit_config_add_seed(). For a host name, a bare IP address.
 * \return BRUIT_OK, or BRUIT_E_ADDRESS if it is malformed. Other addresses are still used.
 */
int bruit_search_add(const bruit_search *search, const char *address);

/**
 * Keeps the addresses of known members in your own storage, so that a restarted node rejoins without seeds. It takes
 * the place of the option "remember".
 *
 * \param load passes each stored address to bruit_search_add(). bruit_node_start() calls it, and continues with a
 *         warning if it fails. Required.
 * \param save is called within two seconds of a change, and at the stop. Required.
 * \param user, free_fn as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node has started.
 */
int bruit_node_set_peer_store(bruit_node *node,
                              bruit_search_fn load,
                              bruit_save_peers_fn save,
                              void *user,
                              bruit_free_fn free_fn);

/**
 * Sets a custom dialer, to connect to members over a Unix socket, vsock, a tunnel or a socketpair(). bruit encrypts
 * these connections as it does any other. Datagrams still use UDP unless the option "transport" is "tcp".
 *
 * Up to 16 calls run concurrently, so `user` must be thread-safe, and bruit_node_stop() waits for them. bruit
 * closes a connection that takes longer than the option "link_timeout". Failures that a dead member does not
 * explain are reported as BRUIT_EVENT_WARNING. So is a descriptor that is not a connected stream socket; bruit does
 * not close it.
 *
 * \param callback replaces the previous callback. NULL restores TCP.
 * \param user, free_fn as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_dial(bruit_node *node, bruit_dial_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Hands the node an incoming connection that you accepted from a member or joiner. Do not read from it first. If
 * the node is at its connection limit, it closes the connection.
 *
 * \param connection a connected stream socket. On success bruit owns it; on error it is untouched.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: the descriptor is not a connected stream socket.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_accept(bruit_node *node, bruit_fd connection);

/**
 * Routes all of a node's packets through a callback instead of its sockets: for a serial line, a message bus or an
 * in-process transport. Call it before bruit_node_start(). The node still binds its port.
 *
 * Packets are encrypted as usual. Most are at most "max_datagram" + 1 bytes, and none exceeds 1 MiB + 1. While more
 * than 4 MiB are queued for the callback, further packets are dropped.
 *
 * \param callback replaces the previous callback. NULL restores the sockets.
 * \param user, free_fn as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node was already started.
 */
int bruit_node_on_send(bruit_node *node, bruit_send_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Delivers a packet from another node's bruit_send_fn to a node that also has one. A corrupt packet is counted and
 * dropped.
 *
 * \param from the sender's advertised address.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_ADDRESS: `from` is not an IP address with a port.
 *         - BRUIT_E_BUSY: more than 4 MiB are queued for the node, so the packet was dropped.
 *         - BRUIT_E_TOO_BIG: the packet is larger than any that a node sends.
 *         - BRUIT_E_STATE: the node is not running, or has no bruit_send_fn.
 */
int bruit_node_deliver(bruit_node *node, const char *from, const void *packet, size_t len);

/**
 * Sets your own packet compressor. Name it in the option "compressor", and set "compress_min". Members compress only
 * between equal names, so change the name whenever the format changes.
 *
 * \param compress if it fails, the packet is sent as it is. Required.
 * \param decompress must write exactly `cap` bytes, or the packet is dropped and counted in packed_bad. Required.
 * \param user, free_fn as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node has started.
 */
int bruit_node_set_compressor(bruit_node *node,
                              bruit_compress_fn compress,
                              bruit_compress_fn decompress,
                              void *user,
                              bruit_free_fn free_fn);

/* ==================================================================================================================
 * 11. Encryption keys and identities
 *
 * Rotate the cluster key without downtime, and certify member identities. See docs/operations/security.md.
 * ================================================================================================================== */

/** Apply the operation to every member's keyring, not only this node's. */
#define BRUIT_KEYS_EVERYWHERE 1

/** A report of each member's keyring. Free it with bruit_keys_free(). It is thread-safe and may outlive its node. */
typedef struct bruit_keys bruit_keys;

/**
 * One member's keyring. Keys appear as fingerprints, which are the same throughout the cluster and reveal nothing
 * about the key.
 */
typedef struct bruit_member_keys {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** 1 if the member responded in time. If 0, it may still have applied the change. */
    uint32_t answered;
    /** The member's name. */
    const char *name;
    /** The fingerprints of the keys that the member decrypts with. */
    const uint64_t *keys;
    /** The number of elements in `keys`. */
    size_t count;
    /** The fingerprint of the key that the member encrypts with, or 0 if it sends plaintext or did not respond. */
    uint64_t seals;
} bruit_member_keys;

/**
 * Adds a key to those that the node accepts for decryption. On error, nothing changes.
 *
 * To rotate the cluster key, install the new key everywhere, switch to it everywhere with bruit_keys_use(), and
 * remove the old key everywhere with bruit_keys_remove(). Start each step only after the previous call has returned
 * 0.
 *
 * With BRUIT_KEYS_EVERYWHERE, every member adopts this node's keyring, including this change. An offline member
 * adopts it on its return, provided that the others still accept its key.
 *
 * Keys are sent encrypted with the current key, so if that key is compromised, distribute the new one through each
 * member's configuration instead. In any case, add it to the configuration, because a restarted node starts with
 * its configured keys unless it has a "keyring_file". In edition 2, a node with a "data_dir" has one by default.
 *
 * \param key 32 random bytes.
 * \param flags 0 or BRUIT_KEYS_EVERYWHERE.
 * \param timeout_ms how long to wait for other members. 0 does not block; -1 blocks indefinitely.
 * \param out receives the members' keyrings. Free them with bruit_keys_free(). May be NULL.
 * \return the number of members that did not respond, or:
 *         - BRUIT_E_LIMIT: six keys are already installed.
 *         - BRUIT_E_AUTH: members are sending plaintext, which must not carry keys. Install the key on each member
 *           instead.
 *         - BRUIT_E_STATE: the node is not running, or has membership = partial.
 *         - BRUIT_E_BUSY: too much data is in flight.
 */
int bruit_keys_install(bruit_node *node,
                       const void *key,
                       size_t len,
                       uint32_t flags,
                       int timeout_ms,
                       bruit_keys **out);

/**
 * Switches encryption to an installed key. The parameters are those of bruit_keys_install().
 *
 * \return as for bruit_keys_install(), or BRUIT_E_NOT_FOUND if the key is not installed.
 */
int bruit_keys_use(bruit_node *node,
                   const void *key,
                   size_t len,
                   uint32_t flags,
                   int timeout_ms,
                   bruit_keys **out);

/**
 * Removes a key, so that packets encrypted with it are rejected. The parameters are those of bruit_keys_install().
 *
 * \return as for bruit_keys_install(), or:
 *         - BRUIT_E_NOT_FOUND: the key is not installed.
 *         - BRUIT_E_STATE: the key is in use for encryption.
 */
int bruit_keys_remove(bruit_node *node,
                      const void *key,
                      size_t len,
                      uint32_t flags,
                      int timeout_ms,
                      bruit_keys **out);

/** Lists the installed keys. The parameters and results are those of bruit_keys_install(), but `out` is required. */
int bruit_keys_list(bruit_node *node, uint32_t flags, int timeout_ms, bruit_keys **out);

/** Returns the number of members in a report, including this node and those that did not respond; 0 for NULL. */
size_t bruit_keys_len(const bruit_keys *keys);

/**
 * Returns the keyring at `index`, borrowed from the report, or NULL if `index` is out of range. Index 0 is this
 * node.
 */
const bruit_member_keys *bruit_keys_at(const bruit_keys *keys, size_t index);

/** Frees a report. NULL is a no-op. A double free is undefined behavior. */
void bruit_keys_free(bruit_keys *keys);

/**
 * Gets the public key of an identity file, creating the file if it does not exist. Pass the same path as the option
 * "identity".
 *
 * \param buf, cap, len a string buffer for the key, as 64 hexadecimal digits.
 * \return BRUIT_OK, BRUIT_E_BUFFER, or:
 *         - BRUIT_E_AUTH: the file is readable by other users.
 *         - BRUIT_E_INVALID: the file is not an identity file.
 *         - BRUIT_E_IO: the file cannot be read or created.
 */
int bruit_identity(const char *file, char *buf, size_t cap, size_t *len);

/**
 * Signs a certificate that binds a name to an identity, and stores it in that identity's file. Nodes with the
 * option "identity_authority" admit only members that this authority has certified. On error, nothing changes.
 *
 * \param authority_file the authority's own identity file.
 * \param member_file the identity file to certify.
 * \param cluster the member's option "cluster", or "" if it has none.
 * \param name the member's name.
 * \param lifetime_ms how long the certificate is valid for joining. 0 never expires.
 * \return BRUIT_OK, or the errors of bruit_identity().
 */
int bruit_identity_certify(const char *authority_file,
                           const char *member_file,
                           const char *cluster,
                           const char *name,
                           uint64_t lifetime_ms);

/**
 * Issues a certificate that binds a name and a role to a public key, as text for bruit_certificate_install().
 *
 * \param authority_file the authority's identity file, which must exist.
 * \param public_key the result of bruit_identity() for the holder.
 * \param cluster, name, lifetime_ms as for bruit_identity_certify().
 * \param role "admin", "voter", "member" or "read-only".
 * \param buf, cap, len a string buffer for the certificate. 2 KiB always suffice.
 * \return BRUIT_OK, or the errors of bruit_identity().
 */
int bruit_certificate_issue(const char *authority_file,
                            const char *public_key,
                            const char *cluster,
                            const char *name,
                            const char *role,
                            uint64_t lifetime_ms,
                            char *buf,
                            size_t cap,
                            size_t *len);

/**
 * Stores a certificate in an existing identity file. A node uses it from its next start.
 *
 * \return BRUIT_OK, or the errors of bruit_identity(). BRUIT_E_INVALID also means that the certificate is damaged
 *         or for another identity.
 */
int bruit_certificate_install(const char *file, const char *certificate);

/**
 * Signs the revocation of a public key, as text for bruit_node_revoke(). Arguments and results are as for
 * bruit_certificate_issue().
 */
int bruit_revocation_issue(const char *authority_file,
                           const char *public_key,
                           const char *cluster,
                           char *buf,
                           size_t cap,
                           size_t *len);

/**
 * Stores and spreads a revocation. All members then exclude that identity permanently.
 *
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: the text is not a revocation.
 *         - BRUIT_E_AUTH: it is not from an "identity_authority" of this node, or is for another cluster.
 *         - BRUIT_E_IO: it applies and spreads, but this node could not store it.
 */
int bruit_node_revoke(bruit_node *node, const char *revocation);

/* ==================================================================================================================
 * 12. Collections and CRDTs
 *
 * Replicated maps, sets and counters (CRDTs), event logs and linearizable keys all use one handle type, bruit_data. See
 * docs/guides/crdts.md and docs/guides/consistency.md.
 * ================================================================================================================== */

/** bruit_entry.kind: the key has this value. */
#define BRUIT_ENTRY_PUT 1

/** bruit_data_on_entry(): the key was deleted or has expired. */
#define BRUIT_ENTRY_GONE 2

/**
 * bruit_data_on_entry(): the initial contents, including what other members had, have been reported, and changes
 * follow. It has no key.
 */
#define BRUIT_ENTRY_READY 3

/**
 * bruit_data_on_entry(): the changes since position `from` are no longer known. Discard your state; the full
 * contents follow. In an event log: `number` events are missing here, or an unknown number if it is 0. It has no
 * key.
 */
#define BRUIT_ENTRY_GAP 4

/** bruit_data_watch_since(): the watch has ended with the error in `status`, which `value` describes. It has no key. */
#define BRUIT_ENTRY_FAILED 5

/**
 * BRUIT_DATA_AGREED, with "edition" 2: no majority of the voters has answered for a lease, so the watch may be behind.
 * It continues, and reports BRUIT_ENTRY_READY when contact has returned. It has no key.
 */
#define BRUIT_ENTRY_STALE 6

/** bruit_entry.flags: this node wrote the value. With BRUIT_IS_HELD: this handle holds the lock. */
#define BRUIT_IS_OWN 1

/** BRUIT_DATA_AGREED: `member` holds the key's lock (bruit_data_claim()), and `number` is its fencing token. */
#define BRUIT_IS_HELD 2

/** BRUIT_DATA_AGREED: the value predates the loss of a majority of the voters, so later writes may have been lost. */
#define BRUIT_IS_OLD 4

/** bruit_data_watch_since(): this is the last change that the watch reports of its transaction. */
#define BRUIT_IS_LAST 8

/** bruit_data_readers(): this is a consumer group. */
#define BRUIT_IS_GROUP 16

/** Pass as a length, where a function documents it, to mean that the data is a NUL-terminated string. */
#define BRUIT_TEXT ((size_t)-1)

/** Collection kind: a last-writer-wins map. */
#define BRUIT_DATA_MAP 1

/** An add-wins set: an element survives a delete that is concurrent with its addition. */
#define BRUIT_DATA_SET 2

/**
 * A map of counters. No increment is lost, even if the member that made it dies. With the option "window", it
 * counts only the increments within that sliding window.
 */
#define BRUIT_DATA_COUNTER 3

/**
 * A replicated event log with topics. Every member that has it open receives each event once, in causal order:
 * never before an event that its writer had read. See docs/guides/event-log.md.
 */
#define BRUIT_DATA_LOG 4

/**
 * A key-value store that the voters (option "quorum") replicate with Raft. A write is committed when the call
 * returns. It supports compare-and-swap (BRUIT_WRITE_IF) and locks (bruit_data_claim()). Writes need a majority of
 * the voters. See docs/guides/locks.md.
 */
#define BRUIT_DATA_AGREED 5

/** A collaboratively edited text. It has no keys; use the bruit_text_*() functions. */
#define BRUIT_DATA_TEXT 6

/**
 * A cache that is partitioned over its members instead of replicated. Use the bruit_cache_*() functions; of
 * bruit_data_*(), only bruit_data_open() and bruit_data_close() apply.
 */
#define BRUIT_DATA_CACHE 7

/** bruit_write.flags: delete the key. */
#define BRUIT_WRITE_DELETE 1

/**
 * bruit_write.flags, with BRUIT_WRITE_DELETE: delete every key that starts with `key`. On counters, this removes
 * what this node has observed; a member that increments concurrently keeps its whole contribution to that key.
 */
#define BRUIT_WRITE_PREFIX 8

/**
 * bruit_write.flags, for BRUIT_DATA_AGREED: compare-and-swap. Write only if the key still has `version`. If several
 * members race, one succeeds.
 */
#define BRUIT_WRITE_IF 2

/**
 * bruit_write.flags: write only if the key still has `version` in the local replica. This gives no mutual
 * exclusion: concurrent writes on different members both succeed, and the last writer wins.
 */
#define BRUIT_WRITE_IF_LOCAL 4

/**
 * bruit_write.flags, for bruit_data_transact(): delete the value when this member leaves, exits or loses its lease.
 * Closing the handle does not delete it.
 *
 * In a map or a set, without a TTL: the value lasts while this member is alive and has the collection open. No other
 * member can replace or delete it.
 */
#define BRUIT_WRITE_EPHEMERAL 16

/** bruit_write.flags, with BRUIT_WRITE_DELETE: like BRUIT_WRITE_PREFIX, for exactly this key. It resets one counter. */
#define BRUIT_WRITE_CLEAR 32

/** bruit_data_wait(): wait for a majority of the replica set, counting this node. */
#define BRUIT_MAJORITY (-1)

/** bruit_data_wait(): wait for the whole replica set. */
#define BRUIT_ALL (-2)

/**
 * For bruit_data_open(): a replicated value (a multi-value register CRDT). It is the key "" of a map, so the calls for
 * maps also apply: bruit_data_siblings() lists concurrent values, and bruit_data_write() sets a TTL.
 */
#define BRUIT_DATA_REGISTER 1

/**
 * For bruit_data_open(): a replicated boolean in which an enable wins over a concurrent disable. It is the element ""
 * of a set, so the calls for sets also apply.
 */
#define BRUIT_DATA_FLAG 2

/**
 * A handle to a replicated collection of any BRUIT_DATA_* kind. Every member that opens it holds a replica, so
 * reads are local. A write is in the local replica when the call returns, and replicates asynchronously. With
 * BRUIT_DATA_AGREED, a write is instead committed when the call returns, and the replicas follow.
 * BRUIT_DATA_CACHE has no replicas, and has its own functions.
 *
 * Other kinds use the same functions; an operation that a kind lacks returns BRUIT_E_UNSUPPORTED. In an event log,
 * the key is the topic and the value is the payload: bruit_data_put() appends, and bruit_data_on_entry() or
 * bruit_data_follow() reads.
 *
 *     bruit_data *flags;
 *     const bruit_entry *entry;
 *     bruit_data_open(node, BRUIT_DATA_MAP, "flags", NULL, &flags);
 *     bruit_data_put(flags, "dark", BRUIT_TEXT, "on", BRUIT_TEXT);
 *     if (bruit_data_get(flags, "dark", BRUIT_TEXT, &entry) > 0) {
 *         printf("dark is %s\n", (const char *)entry->value);
 *         bruit_entry_unref(entry);
 *     }
 *     bruit_data_close(flags);
 *
 * The handle may outlive its node. You can then still read the replica, but writes return BRUIT_E_STATE.
 */
typedef struct bruit_data bruit_data;

/** An immutable snapshot of a collection's entries. It is thread-safe and may outlive its node. */
typedef struct bruit_entries bruit_entries;

/** An entry of a collection or an event of a log. It is immutable and may outlive its collection and node. */
typedef struct bruit_entry {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** One of BRUIT_ENTRY_*. */
    uint32_t kind;
    /** BRUIT_IS_* flags. */
    uint32_t flags;
    /** BRUIT_OK, except for BRUIT_ENTRY_FAILED. */
    int32_t status;
    /** The key, set element or event topic, followed by a NUL that `key_len` excludes. Never NULL. */
    const void *key;
    /** The value, event payload or "", followed by a NUL that `len` excludes. Never NULL. */
    const void *value;
    /** The length of `key` in bytes. */
    size_t key_len;
    /** The length of `value` in bytes. */
    size_t len;
    /** The value's writer, one of a counter's contributors, or "" if unknown. With BRUIT_IS_HELD, the holder. */
    const char *member;
    /** A counter's total. With BRUIT_IS_HELD, the fencing token. For BRUIT_ENTRY_GAP, the number of missing events. */
    int64_t number;
    /**
     * The value's version, which is the same on every member and higher for later writes. In a log, the event's
     * sequence number within its `writer`.
     */
    uint64_t version;
    /** In a callback, the cursor from which a later bruit_data_on_entry() resumes. 0 is the beginning. */
    uint64_t position;
    /**
     * In a log, the random ID of the replica that wrote the event; otherwise 0. With `version` it forms the event's
     * ID, which is the same on every member and never reused.
     */
    uint64_t writer;
    /** In a log, when the event was written, in Unix milliseconds on the writer's clock; otherwise 0. */
    uint64_t created_ms;
} bruit_entry;

/** One write in a bruit_data_write() batch. Zero-initialize it and set `size` before you fill it in. */
typedef struct bruit_write {
    /** sizeof(bruit_write). */
    uint32_t size;
    /** BRUIT_WRITE_* flags. */
    uint32_t flags;
    /** The key, set element or event topic. */
    const void *key;
    /** The value for a map or agreed key, or an event's payload. */
    const void *value;
    /** The length of `key` in bytes, or BRUIT_TEXT. */
    size_t key_len;
    /** The length of `value` in bytes, or BRUIT_TEXT. */
    size_t len;
    /** For a counter, the amount to add. */
    int64_t number;
    /** With BRUIT_WRITE_IF or BRUIT_WRITE_IF_LOCAL, the expected version. 0 requires the key to be absent. */
    uint64_t version;
    /** The TTL of the value or element. 0 never expires. Agreed keys accept it only in bruit_data_transact(). */
    uint64_t ttl_ms;
} bruit_write;

/**
 * Receives an entry or change, which is valid only during the call unless you retain it with bruit_entry_ref(). The
 * rules of bruit_event_fn apply.
 */
typedef void (*bruit_entry_fn)(const bruit_entry *entry, void *user);

/**
 * Retains an entry, without copying it, until bruit_entry_unref().
 *
 * \return `entry`, which may be NULL.
 */
BRUIT_MUST_USE const bruit_entry *bruit_entry_ref(const bruit_entry *entry);

/**
 * Releases an entry from bruit_data_get(), bruit_text_read(), a cache or bruit_entry_ref(). NULL is a no-op.
 * Releasing more references than you hold is undefined behavior.
 */
void bruit_entry_unref(const bruit_entry *entry);

/** Returns the number of entries in a snapshot; 0 for NULL. */
size_t bruit_entries_len(const bruit_entries *entries);

/**
 * Returns the entry at `index`, or NULL if `index` is out of range. The entry is borrowed from the snapshot; retain
 * it with bruit_entry_ref().
 */
const bruit_entry *bruit_entries_at(const bruit_entries *entries, size_t index);

/**
 * Frees a snapshot and those of its entries that you have not retained. NULL is a no-op. A double free is undefined
 * behavior.
 */
void bruit_entries_free(bruit_entries *entries);

/**
 * Opens a collection. Members that open the same kind and name share it. In edition 2 the call returns once the
 * existing data has arrived; an event loop uses bruit_data_open_async(). In edition 1 that data arrives in the
 * background. On error, nothing is opened.
 *
 * Only these settings of `config` apply. If the collection is already open on this node, it keeps the settings that
 * it was first opened with, except for "edition". In edition 2, other settings for an open log fail with BRUIT_E_STATE.
 *
 * - "edition" overrides the node's for this handle. With 1, opening does not wait, and agreed keys are read locally.
 * - "collection_bytes" and "collection_own_bytes" limit the collection's memory.
 * - "window" turns a counter into a sliding window for rate limiting. Each increment counts for at least the window
 *   and at most 10% longer. Counters with the same name but different windows are separate.
 * - "keep_time", "keep_bytes", "keep_events", "keep_of_topic" and "keep_of_member" set a log's retention.
 * - "keep_unacked" makes that wait for the consumer groups. A full queue then refuses appends with BRUIT_E_LIMIT.
 * - "one_order" gives a log total order.
 * - bruit_config_add_rule() sets a log's access rules.
 * - "cache_bytes" limits this member's part of a cache, and "cache_copies" = 2 keeps a backup of each entry. Values
 *   that differ from those of a cache that is open on this node fail with BRUIT_E_STATE.
 *
 * \param kind one of BRUIT_DATA_*.
 * \param name 1 to 255 bytes, without control characters.
 * \param config the settings above, or NULL to use the node's.
 * \param out receives the collection. Close it with bruit_data_close().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_TIMEOUT: the first synchronization has made no progress for "store_timeout". bruit_last_error()
 *           names the cause.
 *         - BRUIT_E_STATE: the node is not running, the name is open as another kind, or the kind is
 *           BRUIT_DATA_AGREED and the option "quorum" names no voters.
 *         - BRUIT_E_UNSUPPORTED: the node has membership = partial, or a later version of bruit wrote the file in
 *           "data_dir".
 *         - BRUIT_E_INVALID: the name is malformed, the kind is unknown, "window" is set for a kind other than a
 *           counter, or the option "max_message" is below 1 MiB.
 *         - BRUIT_E_LIMIT: this node already has 1,024 collections open, or 1,024 of the kind BRUIT_DATA_AGREED.
 *         - BRUIT_E_IO: "data_dir" cannot be read or written.
 *         - BRUIT_E_BUSY: another node is using "data_dir".
 *         - BRUIT_E_CORRUPT: the file in "data_dir" holds something else.
 *         - BRUIT_E_REFUSED: the kind is BRUIT_DATA_CACHE, and this member is read-only.
 */
int bruit_data_open(bruit_node *node,
                    uint32_t kind,
                    const char *name,
                    const bruit_config *config,
                    bruit_data **out);

/**
 * Closes a collection on this node without waiting for other members. This node's writes are handed over in the
 * background, and BRUIT_EVENT_WARNING reports if no replica takes them.
 *
 * Closing releases the handle's locks and cancels its subscriptions. Like bruit_node_unsubscribe(), it blocks while
 * one of their callbacks is running on another thread. Threads blocked on this handle in bruit_data_wait() or
 * bruit_data_claim() get BRUIT_E_CANCELED. For pending completion callbacks, see bruit_done_fn.
 *
 * After a node's last handle of a cache is closed, other members take over its entries. Calls in progress continue
 * until then, and get BRUIT_E_CANCELED if they have not finished.
 *
 * \return BRUIT_OK, BRUIT_E_HANDLE, or BRUIT_E_IO if the handle was closed but the final flush of its file in
 *         "data_dir" failed. bruit_last_error() names the file.
 */
int bruit_data_close(bruit_data *data);

/**
 * Sets a key of a map or agreed collection, adds an element to a set, or appends an event to a log.
 *
 * With BRUIT_DATA_LOG, the event is in this node's store when the call returns. With declared stores, it is on a
 * majority of them instead, unless this node has edition 1 and keeps a copy. With BRUIT_DATA_AGREED, this
 * function, bruit_data_write() and bruit_data_delete() block until the voters commit, at most for the option
 * "quorum_lease". In an event loop, use bruit_data_write_async().
 *
 * \param key at most 4 KiB. BRUIT_DATA_AGREED: at most 1 KiB including the collection's name; the option
 *         "quorum_max_write" limits all the keys and values of one call. BRUIT_DATA_LOG: a topic, at most 64 bytes of
 *         UTF-8 without control characters.
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param value at most 256 KiB. For a set, NULL with a `len` of 0.
 * \param len the length of `value` in bytes, or BRUIT_TEXT.
 * \return BRUIT_OK, or an error. Unless noted, an error changes nothing:
 *         - BRUIT_E_TOO_BIG: the key or value is too large.
 *         - BRUIT_E_LIMIT: the write would exceed the option "collection_bytes" or "collection_own_bytes", or for
 *           agreed keys "quorum_max_keys" or "quorum_max_bytes".
 *         - BRUIT_E_UNSUPPORTED: a value was given for a set, or the collection is a counter (use
 *           bruit_data_add()).
 *         - BRUIT_E_STATE: the node is not running.
 *         - BRUIT_E_IO (logs): the store failed. bruit_last_error() says what became of the event. Appends fail
 *           until the log is reopened.
 *         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT (agreed keys): no majority of the voters responded, or they did not
 *           commit in time. The write may still commit later.
 */
int bruit_data_put(bruit_data *data, const void *key, size_t key_len, const void *value, size_t len);

/**
 * Adds to a counter. Every key starts at 0. On error, nothing changes.
 *
 * \param key at most 4 KiB. A counter can have many keys, including "".
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param number the amount, which may be negative.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_LIMIT: this node's contribution would overflow 64 bits, or as for bruit_data_put().
 *         - BRUIT_E_UNSUPPORTED: the collection is not a counter.
 *         - BRUIT_E_TOO_BIG, BRUIT_E_STATE: as for bruit_data_put().
 */
int bruit_data_add(bruit_data *data, const void *key, size_t key_len, int64_t number);

/**
 * Deletes a key of a map or an element of a set. A concurrent write by another member survives. With
 * BRUIT_DATA_AGREED, this deletes the value but does not release the key's lock.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \return 1 if the key was deleted, 0 if it did not exist, or:
 *         - BRUIT_E_UNSUPPORTED: the collection is a counter or a log. Nothing changed.
 *         - BRUIT_E_STATE: the node is not running. Nothing changed.
 *         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT: as for bruit_data_put().
 */
int bruit_data_delete(bruit_data *data, const void *key, size_t key_len);

/**
 * Applies a batch of writes atomically on this node: all succeed or none does, and no local call sees a partial
 * batch. Another member may briefly see part of a batch, except in a log or BRUIT_DATA_AGREED. Batching is much
 * faster than appending events to a log one by one.
 *
 * This example replaces a value only if it is unchanged locally, and gives the new value a TTL of one minute:
 *
 *     bruit_write write = {0};
 *     write.size = sizeof write;
 *     write.flags = BRUIT_WRITE_IF_LOCAL;
 *     write.key = "leader", write.key_len = BRUIT_TEXT;
 *     write.value = "a", write.len = BRUIT_TEXT;
 *     write.version = entry->version;
 *     write.ttl_ms = 60000;
 *     rc = bruit_data_write(data, &write, 1, NULL);
 *
 * A nested collection (a map of sets, counters or maps) is one collection of the inner kind, whose keys join the
 * outer and inner key with a NUL: "ann\0apple". List one nested value with bruit_data_list() and the prefix
 * "ann\0", and delete it with BRUIT_WRITE_PREFIX. In the outer key, escape byte 0 as the bytes 1 1, and byte 1 as 1
 * 2.
 *
 * \param writes applied in order. All versions are compared before the first write is applied.
 * \param ticket receives a ticket for bruit_data_wait(). May be NULL.
 * \return BRUIT_OK, the errors of bruit_data_put(), bruit_data_add() and bruit_data_delete(), or BRUIT_E_CHANGED if
 *         a conditional write found another version. An error changes nothing, except as noted for
 *         bruit_data_put(), and bruit_last_error() names the failed write.
 */
int bruit_data_write(bruit_data *data, const bruit_write *writes, size_t count, uint64_t *ticket);

/**
 * Blocks until other members have acknowledged a write and all of this node's earlier writes. For a CRDT in
 * edition 2, a member with a "data_dir" acknowledges after its fsync. Otherwise an acknowledgement means that the
 * write is in the member's memory, not necessarily on its disk. With stores, the replica set is the stores.
 *
 *     bruit_data_put(data, "color", BRUIT_TEXT, "red", BRUIT_TEXT);
 *     if (bruit_data_wait(data, 0, BRUIT_MAJORITY, 1000) == BRUIT_OK)
 *         puts("a majority of the replicas has the write");
 *
 * With BRUIT_DATA_AGREED, writes are already committed, and this function is a read barrier instead: afterwards the
 * local replica contains every write, by any member, that was committed before the call. `copies` must be
 * BRUIT_MAJORITY.
 *
 * \param ticket a ticket from bruit_data_write(), or 0 for everything that this node has written so far.
 * \param copies the number of other members that must acknowledge, BRUIT_MAJORITY or BRUIT_ALL. The last two count
 *         over the replica set, which includes members that are down. A node does not know that set until its seeds
 *         have responded.
 * \param timeout_ms 0 polls; -1 blocks indefinitely.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_TIMEOUT: too few members have acknowledged so far, although more may have the write.
 *         - BRUIT_E_CANCELED: the collection was closed or the node stopped during the call.
 *         - BRUIT_E_LOST: a log's retention removed events before enough members had stored them.
 *         - BRUIT_E_INVALID: the ticket is unknown.
 *         - BRUIT_E_STATE: the node is not running.
 *         - BRUIT_E_NO_QUORUM: no majority of the voters responded.
 */
int bruit_data_wait(bruit_data *data, uint64_t ticket, int copies, int timeout_ms);

/**
 * Reads a key from the local replica.
 *
 * With BRUIT_DATA_AGREED, a locked key exists even if it has no value. In edition 2 this function and
 * bruit_data_list() ask the voters, and wait and fail like bruit_data_put(). In edition 1 their replica may be stale,
 * or still empty unless you call bruit_data_wait() first.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param out receives the entry. Release it with bruit_entry_unref(). May be NULL to test for existence.
 * \return 1 if the key exists, 0 if not (`out` is untouched), or BRUIT_E_UNSUPPORTED for a log (use
 *         bruit_data_on_entry()).
 */
int bruit_data_get(const bruit_data *data, const void *key, size_t key_len, const bruit_entry **out);

/**
 * Lists the local replica's entries whose keys start with a prefix, in bytewise order.
 *
 *     bruit_entries *users;
 *     bruit_data_list(data, "user/", BRUIT_TEXT, &users);
 *     for (size_t n = 0; n < bruit_entries_len(users); n++)
 *         puts(bruit_entries_at(users, n)->key);
 *     bruit_entries_free(users);
 *
 * \param prefix NULL with a `prefix_len` of 0 matches every key.
 * \param prefix_len the length of `prefix` in bytes, or BRUIT_TEXT.
 * \param out receives the entries. Free them with bruit_entries_free().
 * \return BRUIT_OK, even if nothing matches, or BRUIT_E_UNSUPPORTED for a log (use bruit_data_on_entry()).
 */
int bruit_data_list(const bruit_data *data, const void *prefix, size_t prefix_len, bruit_entries **out);

/**
 * Lists a key's siblings: the values that members wrote concurrently, latest first. bruit_data_get() returns only
 * the latest. To resolve the conflict, merge them and write the result, which replaces them all. For a counter,
 * this lists each member's contribution.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param out receives the values. Free them with bruit_entries_free().
 * \return BRUIT_OK, even if there are none, or BRUIT_E_UNSUPPORTED for a log or BRUIT_DATA_AGREED.
 */
int bruit_data_siblings(const bruit_data *data, const void *key, size_t key_len, bruit_entries **out);

/**
 * Watches a collection. It reports the existing entries, then BRUIT_ENTRY_READY, then every change, including this
 * node's own. Changes to one key that the callback has not yet seen are coalesced into the latest. A log reports
 * every event once, in the order of the local replica.
 *
 *     void on_entry(const bruit_entry *entry, void *user) {
 *         if (entry->kind == BRUIT_ENTRY_PUT)
 *             printf("%s is %s\n", (const char *)entry->key, (const char *)entry->value);
 *         else if (entry->kind == BRUIT_ENTRY_GONE)
 *             printf("%s is gone\n", (const char *)entry->key);
 *     }
 *
 * To resume, pass an entry's `position` as `from`. Only later changes are reported, although the last one before
 * them repeats unless the option "exact_resume" is set.
 * A position is valid for the last 4,096 changes, while the collection stays open on this node;
 * otherwise the first entry is BRUIT_ENTRY_GAP. In a log, a position is valid while the store retains the event
 * before it, even across restarts, but only on this member. For BRUIT_DATA_AGREED, `from` must be 0; resume with
 * bruit_data_watch_since().
 *
 * \param prefix report only keys or topics with this prefix. NULL with a `prefix_len` of 0 matches all.
 * \param prefix_len the length of `prefix` in bytes, or BRUIT_TEXT.
 * \param from a position to resume from, or 0 to start with the existing entries.
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is not running.
 */
int bruit_data_on_entry(bruit_data *data,
                        const void *prefix,
                        size_t prefix_len,
                        uint64_t from,
                        bruit_entry_fn callback,
                        void *user,
                        bruit_free_fn free_fn,
                        uint64_t *subscription);

/**
 * Lists one page of the entries whose keys start with a prefix, in bytewise order. Its cost depends on `limit`, not on
 * the size of the collection. Pages are not one snapshot, but a key that exists throughout appears exactly once.
 *
 * \param prefix, prefix_len as for bruit_data_list().
 * \param after the last key of the previous page, or NULL for the first page.
 * \param after_len the length of `after` in bytes, or BRUIT_TEXT.
 * \param limit the maximum number of entries. A shorter page is the last.
 * \param out receives the entries. Free them with bruit_entries_free().
 * \return BRUIT_OK, or BRUIT_E_UNSUPPORTED for a text, a log or BRUIT_DATA_AGREED.
 */
int bruit_data_scan(const bruit_data *data,
                    const void *prefix,
                    size_t prefix_len,
                    const void *after,
                    size_t after_len,
                    size_t limit,
                    bruit_entries **out);

/**
 * Like bruit_data_scan(), for the keys from `first` up to `end`. For the next page, append a zero byte to the last key.
 *
 * \param end the first key that is not wanted, or NULL for no end.
 */
int bruit_data_range(const bruit_data *data,
                     const void *first,
                     size_t first_len,
                     const void *end,
                     size_t end_len,
                     size_t limit,
                     bruit_entries **out);

/**
 * Like bruit_data_wait(), but counts only members that have fsynced the write, and also waits for this node's own fsync
 * if it has a "data_dir". A `copies` of 0 waits for that alone.
 *
 * \return as for bruit_data_wait(), or:
 *         - BRUIT_E_STATE: `copies` is 0, and this node has no "data_dir".
 *         - BRUIT_E_UNSUPPORTED: a log or BRUIT_DATA_AGREED, whose stored copies are always fsynced first.
 */
int bruit_data_wait_durable(bruit_data *data, uint64_t ticket, int copies, int timeout_ms);

/**
 * Gets the time until a map value or set element expires.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param ttl_ms receives the time, rounded up, or 0 if the value never expires.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: the local replica does not have the key.
 *         - BRUIT_E_UNSUPPORTED: the collection is neither a map nor a set.
 */
int bruit_data_ttl(const bruit_data *data, const void *key, size_t key_len, uint64_t *ttl_ms);

/**
 * Replaces the TTL of a map value or set element. It writes the current value again, so it competes with concurrent
 * writes like any other.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param ttl_ms the new TTL. 0 never expires.
 * \return as for bruit_data_ttl() and bruit_data_put().
 */
int bruit_data_touch(bruit_data *data, const void *key, size_t key_len, uint64_t ttl_ms);

/**
 * Adds `cost` to a key of a counter with a window, unless its count would exceed `limit`. The decision is local and atomic
 * on this node, so members can together exceed the limit by the additions in flight.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param remaining receives how much more the limit admits now.
 * \param retry_after_ms receives the time until the request fits, rounded up: 0 if it was admitted, and UINT64_MAX if
 *        `cost` exceeds `limit`.
 * \return 1 if the request was admitted, 0 if it was refused, or:
 *         - BRUIT_E_UNSUPPORTED: the collection is not a counter with a window.
 *         - the errors of bruit_data_add().
 */
int bruit_data_acquire(bruit_data *data,
                       const void *key,
                       size_t key_len,
                       uint32_t cost,
                       uint64_t limit,
                       uint64_t *remaining,
                       uint64_t *retry_after_ms);

/** Writes a register. Arguments and results are as for bruit_data_put(). */
int bruit_register_put(bruit_data *data, const void *value, size_t len);

/** Reads the last writer's value of a register. Arguments and results are as for bruit_data_get(). */
int bruit_register_get(const bruit_data *data, const bruit_entry **out);

/**
 * Enables a flag, or disables it if `enabled` is 0.
 *
 * \return as for bruit_data_put().
 */
int bruit_flag_set(bruit_data *data, int enabled);

/** Returns 1 if a flag is enabled, 0 if it is not, or an error as for bruit_data_get(). */
int bruit_flag_get(const bruit_data *data);

/* ==================================================================================================================
 * 13. Collaborative text
 *
 * A sequence CRDT, opened as BRUIT_DATA_TEXT. Text is UTF-8. Offsets and counts are in Unicode code points
 * ("characters"), not bytes.
 * ================================================================================================================== */

/**
 * A stable position in a text, which follows edits. It is plain data: you can copy it, store it or send it to other
 * members.
 */
typedef struct bruit_anchor {
    uint64_t writer;
    uint32_t number;
    uint32_t offset;
} bruit_anchor;

/** An edit, which replaces one range of a text. */
typedef struct bruit_edit {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** BRUIT_ENTRY_PUT for an edit, BRUIT_ENTRY_READY or BRUIT_ENTRY_GAP. */
    uint32_t kind;
    /** The offset of the edit, in characters. */
    size_t at;
    /** The number of characters deleted at `at`. */
    size_t deleted;
    /** The inserted UTF-8, followed by a NUL that `len` excludes. Never NULL. */
    const char *inserted;
    /** The length of `inserted` in bytes. */
    size_t len;
    /** The cursor from which a later bruit_text_on_edit() resumes. 0 is the beginning. */
    uint64_t position;
} bruit_edit;

/** Receives an edit, which is valid only during the call. The rules of bruit_event_fn apply. */
typedef void (*bruit_edit_fn)(const bruit_edit *edit, void *user);

/**
 * Inserts text. Concurrent insertions at the same offset end up one after the other and do not interleave. Use
 * bruit_data_wait() to wait for replication. On error, nothing changes.
 *
 *     bruit_data *notes;
 *     const bruit_entry *text;
 *     bruit_data_open(node, BRUIT_DATA_TEXT, "notes", NULL, &notes);
 *     bruit_text_insert(notes, 0, "hello", BRUIT_TEXT);
 *     if (bruit_text_read(notes, 0, SIZE_MAX, &text) == BRUIT_OK) {
 *         puts(text->value);
 *         bruit_entry_unref(text);
 *     }
 *
 * \param at the offset, in characters (code points).
 * \param text UTF-8. With an explicit `len`, it may contain NULs.
 * \param len the length of `text` in bytes, or BRUIT_TEXT.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: `at` is past the end, or `text` is not UTF-8.
 *         - BRUIT_E_LIMIT: the collection has reached the option "collection_bytes".
 *         - BRUIT_E_UNSUPPORTED: the collection is not a text.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_text_insert(bruit_data *data, size_t at, const void *text, size_t len);

/**
 * Deletes `count` characters at offset `at`. The range must exist. Characters that other members insert into it
 * concurrently survive. On error, nothing changes.
 *
 * \return as for bruit_text_insert().
 */
int bruit_text_delete(bruit_data *data, size_t at, size_t count);

/**
 * Gets the length of the local replica.
 *
 * \param count receives the length in characters.
 * \return BRUIT_OK, or BRUIT_E_UNSUPPORTED if the collection is not a text.
 */
int bruit_text_len(const bruit_data *data, size_t *count);

/**
 * Reads up to `count` characters at offset `at` from the local replica.
 *
 * \param count SIZE_MAX reads to the end.
 * \param out receives an entry with no key, whose `value` is the text and whose `len` is in bytes. Release it with
 *         bruit_entry_unref().
 * \return BRUIT_OK, even if the range is empty, or BRUIT_E_UNSUPPORTED if the collection is not a text.
 */
int bruit_text_read(const bruit_data *data, size_t at, size_t count, const bruit_entry **out);

/**
 * Creates an anchor at offset `at`, for example for a cursor. It sticks to the preceding character.
 * bruit_text_position() resolves it after later edits.
 *
 * \param anchor receives the anchor.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: `at` is past the end.
 *         - BRUIT_E_UNSUPPORTED: the collection is not a text.
 */
int bruit_text_anchor(const bruit_data *data, size_t at, bruit_anchor *anchor);

/**
 * Resolves an anchor to its current offset.
 *
 * \param anchor from bruit_text_anchor(), on any member.
 * \param at receives the offset in characters.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: the anchored text has not reached this replica yet.
 *         - BRUIT_E_UNSUPPORTED: the collection is not a text.
 */
int bruit_text_position(const bruit_data *data, const bruit_anchor *anchor, size_t *at);

/**
 * Inserts text at an anchor, so that a remote edit cannot move the target.
 *
 * \param anchor the target. On success, it moves to the end of the insertion, like a cursor.
 * \param text, len as for bruit_text_insert().
 * \return as for bruit_text_insert() and bruit_text_position().
 */
int bruit_text_insert_at(bruit_data *data, bruit_anchor *anchor, const void *text, size_t len);

/**
 * Deletes the `count` characters before an anchor, like the backspace key. If the anchored character is already
 * deleted, nothing changes.
 *
 * \return as for bruit_text_insert_at(), or BRUIT_E_CHANGED if that character is deleted and `count` exceeds 1.
 */
int bruit_text_delete_at(bruit_data *data, const bruit_anchor *anchor, size_t count);

/**
 * Watches a text. It reports the current contents as one insertion, then BRUIT_ENTRY_READY once it has what other
 * members had. It reports every later edit, including this node's own, once and in order, so applying them to your
 * own buffer reproduces the text.
 *
 * To resume, pass an edit's `position` as `from`. A position is valid for the last 4,096 edits, while the text
 * stays open on this node. If it has expired, or the callback falls further behind than that, you get
 * BRUIT_ENTRY_GAP: discard your buffer, and the whole text follows as one insertion.
 *
 * \param from a position to resume from, or 0 to start with the current contents.
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_UNSUPPORTED: the collection is not a text.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_text_on_edit(bruit_data *data,
                       uint64_t from,
                       bruit_edit_fn callback,
                       void *user,
                       bruit_free_fn free_fn,
                       uint64_t *subscription);

/* ==================================================================================================================
 * 14. Event logs and custom stores
 *
 * Durable readers, causal comparison and pluggable storage for BRUIT_DATA_LOG. Append with bruit_data_put() or
 * bruit_data_write(). See docs/guides/event-log.md.
 * ================================================================================================================== */

/** bruit_data_compare(), bruit_clock_compare(): the two are the same. */
#define BRUIT_SAME 0

/** The first happened before the second. */
#define BRUIT_BEFORE 1

/** The second happened before the first. */
#define BRUIT_AFTER 2

/** The two are concurrent. */
#define BRUIT_CONCURRENT 3

/** bruit_selection.flags: start at the end, or `last` events before it. */
#define BRUIT_SELECT_FROM_END 1

/** bruit_record.len: the record exists but is unreadable. */
#define BRUIT_DAMAGED ((size_t)-1)

/** Selects events of a log. Zero-initialize it and set `size`. An event must match every field that is not 0 or NULL. */
typedef struct bruit_selection {
    /** sizeof(bruit_selection). */
    uint32_t size;
    /** BRUIT_SELECT_* flags. */
    uint32_t flags;
    /** Resume at this named reader's offset, if it has one. See bruit_data_follow(). */
    const char *reader;
    /** A topic prefix. */
    const char *topic;
    /** The member that wrote it. */
    const char *member;
    /** Its writer ID. */
    uint64_t writer;
    /** Its `version` is higher than this. */
    uint64_t after;
    /** Its `created_ms` is at least this. */
    uint64_t since_ms;
    /** Its `created_ms` is below this. */
    uint64_t until_ms;
    /** Start this many events before the end, counting all topics. */
    uint64_t last;
} bruit_selection;

/** What this member's replica of a log retains. Zero-initialize it and set `size` before bruit_data_log_stats(). */
typedef struct bruit_log_stats {
    /** sizeof(bruit_log_stats). */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The number of events. */
    uint64_t events;
    /** The number of writer IDs with stored records. */
    uint64_t writers;
    /** The size of the stored records, as it counts towards "keep_bytes". */
    uint64_t bytes;
    /** The `created_ms` of the first event, or 0. */
    uint64_t oldest_ms;
    /** The `created_ms` of the last event, or 0. */
    uint64_t newest_ms;
} bruit_log_stats;

/** A record or named value in a store. This struct never grows. */
typedef struct bruit_record {
    /** The record's position; 0 for a named value. */
    uint64_t position;
    /** The contents. May be NULL if `len` is 0. */
    const void *data;
    /** The length of `data` in bytes, or BRUIT_DAMAGED. */
    size_t len;
} bruit_record;

/**
 * The function to which read() and get() pass their results, on the calling thread and before they return. It
 * copies `record`.
 *
 * \param to the pointer that bruit passed along with this function.
 * \return 1 to continue, 0 to stop.
 */
typedef int (*bruit_found_fn)(void *to, const bruit_record *record);

/**
 * A custom storage backend for an event log, as a table of functions for bruit_data_open_in(). Zero-initialize it
 * and set `size` before you fill it in. Test it with bruit_store_check().
 *
 * A store holds opaque records ordered by position, and a few small named values. Positions span all 64 bits and
 * may have holes. Arguments are valid only during the call.
 *
 * Each function returns BRUIT_OK, BRUIT_E_IO, or an application code (BRUIT_E_APPLICATION or lower). After append()
 * fails, the log rejects appends until it is reopened.
 *
 * bruit calls these functions on any thread. It serializes append(), mend(), cut(), remove() and set(), but may
 * call the others concurrently with them and with each other. They must not call back into bruit for the same log.
 */
typedef struct bruit_store {
    /** sizeof(bruit_store). */
    uint32_t size;
    /** Reserved; must be 0. */
    uint32_t reserved;
    /** Passed to each function. May be NULL. */
    void *user;
    /** Frees `user` when the log is closed; see bruit_free_fn. May be NULL. */
    bruit_free_fn free_fn;
    /**
     * Gets the position of the first record and the position after the last. An empty store sets both to the
     * position after the last record that it ever held, or to 0.
     */
    int (*range)(void *user, uint64_t *first, uint64_t *end);
    /**
     * Appends records with consecutive positions, starting at or after the end of range(). They must all be durable
     * on return. After an error, none of them may be readable.
     */
    int (*append)(void *user, const bruit_record *records, size_t count);
    /** Calls found(to, record) for each record at or after `from`, in order, until it returns 0. */
    int (*read)(void *user, uint64_t from, bruit_found_fn found, void *to);
    /** Deletes the records before a position. It may keep some of the most recent of them. */
    int (*cut)(void *user, uint64_t before);
    /** Deletes individual records, some of which may already be gone. */
    int (*remove)(void *user, const uint64_t *positions, size_t count);
    /** Stores or replaces a named value, which must be durable on return. An empty value deletes the name. */
    int (*set)(void *user, const char *name, const void *value, size_t len);
    /** Calls found(to, value) once if the name exists. */
    int (*get)(void *user, const char *name, bruit_found_fn found, void *to);
    /**
     * Repairs a damaged record and returns 1. If the bytes are not that record's, it changes nothing and returns 0.
     * May be NULL if the store never reports damage.
     */
    int (*mend)(void *user, const bruit_record *record);
    /** Describes the error that a function has just returned on this thread. bruit copies the string. May be NULL. */
    const char *(*explain)(void *user, int error);
} bruit_store;

/**
 * Opens a store for bruit_store_check(). Each time bruit has finished with the store, it calls the table's
 * free_fn(), which must close it.
 *
 * \return the store's table, which bruit copies before the next call, or NULL on failure.
 */
typedef const bruit_store *(*bruit_open_store_fn)(void *user);

/**
 * Like bruit_data_on_entry(), but for a named, durable reader that resumes at the offset last committed with
 * bruit_data_done(). The offset is stored with this node's events, so it survives a restart if they do.
 *
 *     void on_order(const bruit_entry *event, void *log) {
 *         if (event->kind == BRUIT_ENTRY_PUT) {
 *             send_bill(event->value, event->len);
 *             bruit_data_done(log, "billing", event->position);
 *         }
 *     }
 *
 *     bruit_data_follow(log, "billing", "paid", BRUIT_TEXT, on_order, log, NULL, NULL);
 *
 * \param reader 1 to 255 bytes, without control characters. A new reader starts at the oldest retained event.
 * \param topic report only topics with this prefix. NULL with a `topic_len` of 0 matches all.
 * \param topic_len the length of `topic` in bytes, or BRUIT_TEXT.
 * \param callback required. It is never called if this function fails.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_UNSUPPORTED: the collection is not a log.
 *         - BRUIT_E_STATE: the node is not running.
 *         - BRUIT_E_IO: the offset cannot be read.
 */
int bruit_data_follow(bruit_data *data,
                      const char *reader,
                      const void *topic,
                      size_t topic_len,
                      bruit_entry_fn callback,
                      void *user,
                      bruit_free_fn free_fn,
                      uint64_t *subscription);

/**
 * Commits a reader's offset, from which bruit_data_follow() resumes. The offset is persisted within a second, and
 * when the log closes. After a crash, that second's events may be redelivered; deduplicate them by `writer` and
 * `version`.
 *
 * \param reader the reader's name.
 * \param position the `position` of the last event that you processed.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_UNSUPPORTED: the collection is not a log.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_done(bruit_data *data, const char *reader, uint64_t position);

/**
 * Compares two events of a log by causality (happened-before), wherever they were written. Neither their order in
 * the log nor their timestamps tell you this.
 *
 * \param event, other entries of the kind BRUIT_ENTRY_PUT that the log still retains.
 * \return one of:
 *         - BRUIT_BEFORE: the writer of `other` already had `event`.
 *         - BRUIT_AFTER: the writer of `event` already had `other`.
 *         - BRUIT_SAME: they are the same event.
 *         - BRUIT_CONCURRENT: neither writer had the other's event.
 *         - BRUIT_E_NOT_FOUND: one of them is no longer retained.
 *         - BRUIT_E_UNSUPPORTED: the collection is not a log.
 *         - BRUIT_E_IO: the store failed.
 */
int bruit_data_compare(const bruit_data *data, const bruit_entry *event, const bruit_entry *other);

/**
 * Like bruit_data_on_entry() on a log, for events selected by time, writer or distance from the end.
 *
 * \return as for bruit_data_follow().
 */
int bruit_data_select(bruit_data *data,
                      const bruit_selection *selection,
                      bruit_entry_fn callback,
                      void *user,
                      bruit_free_fn free_fn,
                      uint64_t *subscription);

/**
 * Reads one event of a log from this member's store, by its ID.
 *
 * \param out receives the event, without a `position`. Release it with bruit_entry_unref(). May be NULL.
 * \return 1 if this member retains the event, 0 if not, BRUIT_E_UNSUPPORTED if the collection is not a log, or
 *         BRUIT_E_IO.
 */
int bruit_data_get_event(const bruit_data *data,
                         uint64_t writer,
                         uint64_t version,
                         const bruit_entry **out);

/**
 * Describes this member's replica of a log. At a client, this asks a store.
 *
 * \return BRUIT_OK, BRUIT_E_UNSUPPORTED if the collection is not a log, or BRUIT_E_IO.
 */
int bruit_data_log_stats(const bruit_data *data, bruit_log_stats *out);

/**
 * Lists this member's named readers of a log, and then its consumer groups. It reads their backlogs.
 *
 * In each entry, `key` is the name and `number` the lag, for a reader over all topics. A reader has its `position`.
 * A group has
 * BRUIT_IS_GROUP, its topic prefix in `value`, and the number of its unacknowledged jobs in `version`.
 *
 * \param out receives the entries. Free them with bruit_entries_free().
 * \return as for bruit_data_log_stats().
 */
int bruit_data_readers(const bruit_data *data, bruit_entries **out);

/**
 * Removes the events that this member has from all replicas of a log. Concurrent appends stay. Right after opening, it
 * blocks until this member has caught up.
 *
 * \return BRUIT_OK, BRUIT_E_UNSUPPORTED if the collection is not a log, BRUIT_E_TIMEOUT if this member has not
 *         caught up within 30 s, or BRUIT_E_IO if the purge has taken effect but is not saved yet.
 */
int bruit_data_purge(bruit_data *data);

/**
 * Like bruit_data_open(), for an event log in a custom store. On error, nothing is opened and you still own the
 * store's `user`.
 *
 * \param kind must be BRUIT_DATA_LOG.
 * \param config as for bruit_data_open(). May be NULL.
 * \param store copied. Every function except mend(), explain() and free_fn() is required. If the log is already
 *         open on this node, it keeps its original store and this one is freed.
 * \param out receives the log. Close it with bruit_data_close().
 * \return as for bruit_data_open(), or:
 *         - BRUIT_E_UNSUPPORTED: `kind` is not BRUIT_DATA_LOG.
 *         - BRUIT_E_IO: the store failed.
 */
int bruit_data_open_in(bruit_node *node,
                       uint32_t kind,
                       const char *name,
                       const bruit_config *config,
                       const bruit_store *store,
                       bruit_data **out);

/**
 * Checks a store against the bruit_store contract, for use in your tests. It takes a few seconds and fills the
 * store with test records. It cannot test durability across a power loss, or mend() on a damaged record.
 *
 * \param open opens the store, which must be empty the first time. Later calls must reopen the same store with all
 *         its contents.
 * \param user passed to `open`. May be NULL.
 * \return BRUIT_OK, or BRUIT_E_INVALID if the store violates the contract. bruit_last_error() says how.
 */
int bruit_store_check(bruit_open_store_fn open, void *user);

/* ==================================================================================================================
 * 15. Work queues
 *
 * A consumer group shares the events of a BRUIT_DATA_LOG among its consumers. See docs/guides/work-queues.md.
 * ================================================================================================================== */

/** bruit_consumer.flags: deliver an event only after the earlier ones of its topic are finished. */
#define BRUIT_CONSUME_ORDERED 1

/** bruit_data_settle(): the job is finished. This also counts after its timeout. */
#define BRUIT_JOB_ACK 1

/** Deliver it again after `time_ms`. */
#define BRUIT_JOB_RETRY 2

/** It times out `time_ms` from now. */
#define BRUIT_JOB_EXTEND 3

/** Make it a dead letter. */
#define BRUIT_JOB_REJECT 4

/** The options of a consumer. Zero-initialize it and set `size`; 0 and NULL select the defaults. */
typedef struct bruit_consumer {
    /** sizeof(bruit_consumer). */
    uint32_t size;
    /** BRUIT_CONSUME_* flags. */
    uint32_t flags;
    /** A topic prefix. The same group name with another prefix is another group. */
    const char *topic;
    /** The topic of dead letters. The default is "dead-letter/GROUP/TOPIC". */
    const char *dead_letter;
    /** A job that is not settled in this time is delivered again. The default is 30 s. */
    uint32_t ack_timeout_ms;
    /** After this many deliveries an event becomes a dead letter. The default is no limit. */
    uint32_t max_attempts;
    /** How many jobs of the whole group may be running or prefetched. The default is 4,096. */
    uint32_t max_unacked;
    /** How many unsettled jobs this consumer may have. The default is no limit. */
    uint32_t concurrency;
} bruit_consumer;

/**
 * Joins a consumer group. Each event goes to one consumer of the group, at least once.
 *
 *     void on_job(const bruit_entry *job, void *log) {
 *         if (job->kind == BRUIT_ENTRY_PUT) {
 *             send_bill(job->value, job->len);
 *             bruit_data_settle(log, job, BRUIT_JOB_ACK, 0);
 *         }
 *     }
 *
 *     bruit_data_consume(log, "billing", NULL, on_job, log, NULL, NULL);
 *
 * A job's `number` is its attempt, from 1, and its `position` is no cursor. BRUIT_ENTRY_GAP reports events that no
 * member retains. Neither this call nor dispatching a job waits for the disk or the network. Unsubscribing releases
 * the consumer's unsettled jobs.
 *
 * \param group 1 to 255 bytes, without control characters. A new group starts at the oldest stored event.
 * \param options NULL selects the defaults.
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_REFUSED: this member may not read all selected topics.
 *         - BRUIT_E_LIMIT: the log has 1,024 groups.
 *         - BRUIT_E_UNSUPPORTED: the collection is not a log.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_consume(bruit_data *data,
                       const char *group,
                       const bruit_consumer *options,
                       bruit_entry_fn callback,
                       void *user,
                       bruit_free_fn free_fn,
                       uint64_t *subscription);

/**
 * Like bruit_data_consume(), but a new group skips the events that were created before a time, by their writers'
 * clocks. An existing group ignores that time.
 *
 * \param since_ms in Unix milliseconds.
 */
int bruit_data_consume_since(bruit_data *data,
                             const char *group,
                             const bruit_consumer *options,
                             uint64_t since_ms,
                             bruit_entry_fn callback,
                             void *user,
                             bruit_free_fn free_fn,
                             uint64_t *subscription);

/**
 * Acknowledges, retries, extends or rejects a job. It never blocks. To call it after the callback has returned, from
 * any thread, retain the job with bruit_entry_ref().
 *
 * \param verdict one of BRUIT_JOB_*.
 * \param time_ms for BRUIT_JOB_RETRY and BRUIT_JOB_EXTEND; otherwise 0.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_LOST: the job has timed out or is already settled. Never for BRUIT_JOB_ACK.
 *         - BRUIT_E_STATE: the job is not from this opening of the log, or the node is not running.
 */
int bruit_data_settle(bruit_data *data, const bruit_entry *job, uint32_t verdict, uint64_t time_ms);

/**
 * Deletes a consumer group on all replicas. A later consumer starts a new group. It blocks until this member has caught
 * up and the live replicas have answered.
 *
 * \param topic the group's topic prefix. NULL means none.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: there is no such group.
 *         - BRUIT_E_BUSY: the group has consumers.
 *         - BRUIT_E_REFUSED: this member may not read all of the group's topics.
 *         - BRUIT_E_TIMEOUT: this member has not caught up within 30 s.
 *         - BRUIT_E_UNSUPPORTED: the collection is not a log, or a live replica runs release 0.1.2.
 */
int bruit_data_delete_group(bruit_data *data, const char *group, const char *topic);

/**
 * Hands a group's dead letters back to it as new jobs. Other groups do not get them. It blocks until this member has
 * caught up and stored them.
 *
 * \param topic the group's topic prefix. NULL means none.
 * \param count receives the number of dead letters. May be NULL.
 * \return BRUIT_OK, BRUIT_E_NOT_FOUND if there is no such group, BRUIT_E_TIMEOUT if this member has not caught up
 *         within 30 s, or the errors of bruit_data_write().
 */
int bruit_data_redrive(bruit_data *data, const char *group, const char *topic, uint64_t *count);

/**
 * Like bruit_data_write() on a log, but appends nothing if this member has a recent batch with the same idempotency
 * key. Right after opening, it blocks until this member has caught up.
 *
 * \param key 1 to 1,024 bytes.
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param ticket receives a ticket for bruit_data_wait(), also for a duplicate. May be NULL.
 * \return 1 if the events were appended, 0 for a duplicate, the errors of bruit_data_write(), or BRUIT_E_TIMEOUT if this
 *         member has not caught up within 30 s.
 */
int bruit_data_write_once(bruit_data *data,
                          const void *key,
                          size_t key_len,
                          const bruit_write *writes,
                          size_t count,
                          uint64_t *ticket);

/* ==================================================================================================================
 * 16. Anti-entropy and log activity
 *
 * Trigger and observe the exchanges that bring replicas of a collection or log up to date.
 * ================================================================================================================== */

/** bruit_data_choose_by(): a random member. This is the default. */
#define BRUIT_CHOOSE_ANY 0

/** Round-robin, in name order. */
#define BRUIT_CHOOSE_ROBIN 1

/** The member least recently synced with. */
#define BRUIT_CHOOSE_OLDEST 2

/** Usually the most reliable member, although every other gets a turn. */
#define BRUIT_CHOOSE_RELIABLE 3

/** bruit_activity.kind, and a bit for bruit_data_on_activity(): this node appended an event. */
#define BRUIT_ACTIVITY_CREATED 1

/** An event arrived from another member and was stored. */
#define BRUIT_ACTIVITY_RECEIVED 2

/** This node exchanged events with a member, in the background or through bruit_data_exchange(). */
#define BRUIT_ACTIVITY_EXCHANGED 4

/** The callback fell behind and missed `missed` reports. This is reported regardless of the mask. */
#define BRUIT_ACTIVITY_MISSED 8

/** The result of an anti-entropy exchange. Set `size` before calling bruit_data_exchange(). */
typedef struct bruit_exchange {
    /** sizeof(bruit_exchange). */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The number of new events or entries received from the peer. */
    uint64_t received;
    /** The number sent to the peer. In the background, a collection may also send entries that the peer already has. */
    uint64_t sent;
    /** The duration in nanoseconds. */
    uint64_t took_ns;
    /** The peer's name. */
    char member[256];
} bruit_exchange;

/** A report from bruit_data_on_activity(). It is valid only during its callback. */
typedef struct bruit_activity {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** One of BRUIT_ACTIVITY_*. */
    uint32_t kind;
    /** EXCHANGED: BRUIT_OK, or the error that ended it early. Otherwise BRUIT_OK. */
    int32_t status;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** CREATED, RECEIVED: the event, without a `position`. Retain it with bruit_entry_ref(). Otherwise NULL. */
    const bruit_entry *event;
    /**
     * RECEIVED: the sender, which is the event's writer or a member asked for missing events. EXCHANGED: the peer.
     * Otherwise "".
     */
    const char *member;
    /** EXCHANGED: the result. Otherwise NULL. */
    const bruit_exchange *exchange;
    /** RECEIVED: when the event was stored, in Unix milliseconds on this node's clock. Otherwise 0. */
    uint64_t at_ms;
    /** MISSED: the number of reports missed. Otherwise 0. */
    uint64_t missed;
} bruit_activity;

/** Receives a report of log activity. The rules of bruit_event_fn apply. */
typedef void (*bruit_activity_fn)(const bruit_activity *activity, void *user);

/**
 * Syncs a collection or log with one member now, so that each has what the other had. Members also do this
 * automatically, soon after each change and every "sync_interval".
 *
 *     bruit_exchange done = {0};
 *     done.size = sizeof done;
 *     if (bruit_data_exchange(orders, "b", 5000, &done) == BRUIT_OK)
 *         printf("received %llu events from %s\n", (unsigned long long)done.received, done.member);
 *
 * \param member the peer's name, or NULL to pick one as set by bruit_data_choose_by().
 * \param timeout_ms how long to wait for the result. 0 starts the exchange and returns BRUIT_E_TIMEOUT.
 * \param out receives the result. May be NULL.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: as far as this node knows, no such member has the collection open.
 *         - BRUIT_E_UNREACHABLE: the member is gone.
 *         - BRUIT_E_TIMEOUT: the member did not respond, or time ran out. The rest arrives in the background.
 *         - BRUIT_E_BUSY: 64 exchanges are already in progress.
 *         - BRUIT_E_CANCELED: the handle was closed during the call.
 *         - BRUIT_E_UNSUPPORTED: the collection is BRUIT_DATA_AGREED.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_exchange(bruit_data *data, const char *member, int timeout_ms, bruit_exchange *out);

/**
 * Sets how this node picks peers for a collection or log, both for background anti-entropy and for
 * bruit_data_exchange() without a name. It does not affect other members.
 *
 * \param choice one of BRUIT_CHOOSE_*.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: `choice` is unknown.
 *         - BRUIT_E_UNSUPPORTED: the collection is BRUIT_DATA_AGREED.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_choose_by(bruit_data *data, uint32_t choice);

/**
 * Traces a log's appends, incoming events and exchanges from now on. Unlike bruit_data_on_entry(), it does not
 * replay existing events, and a slow callback may miss reports.
 *
 *     void on_activity(const bruit_activity *activity, void *user) {
 *         if (activity->kind == BRUIT_ACTIVITY_RECEIVED)
 *             printf("%s came from %s\n", (const char *)activity->event->key, activity->member);
 *     }
 *
 * \param kinds any of BRUIT_ACTIVITY_CREATED, _RECEIVED and _EXCHANGED, or 0 for all.
 * \param topic report only topics with this prefix. NULL with a `topic_len` of 0 matches all.
 * \param topic_len the length of `topic` in bytes, or BRUIT_TEXT.
 * \param member report only this member's events and the exchanges with it. NULL matches all.
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_UNSUPPORTED: the collection is not a log.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_on_activity(bruit_data *data,
                           uint32_t kinds,
                           const void *topic,
                           size_t topic_len,
                           const char *member,
                           bruit_activity_fn callback,
                           void *user,
                           bruit_free_fn free_fn,
                           uint64_t *subscription);

/* ==================================================================================================================
 * 17. Locks and leader election
 *
 * Leases with fencing tokens on the keys of a BRUIT_DATA_AGREED collection. The voters, a Raft group that the option
 * "quorum" names, grant them. See docs/guides/locks.md.
 * ================================================================================================================== */

/** The buffer size for bruit_fence_text(), including the NUL. */
#define BRUIT_FENCE_TEXT_SIZE 21

/**
 * Decides whether this member is eligible to lead: return 1 for yes and anything else for no. `member` is valid
 * only during the call. The rules of bruit_event_fn apply.
 */
typedef int (*bruit_may_lead_fn)(const bruit_member *member, void *user);

/** The conditions for bruit_data_stand_if(). Zero-initialize it and set `size` before you fill it in. */
typedef struct bruit_candidacy {
    /** sizeof(bruit_candidacy). */
    uint32_t size;
    /** As for bruit_data_stand_with(). */
    uint32_t priority;
    /** Filters that this member's metadata must all match: "key", "key=value" or "key*=substring". */
    const char *const *tags;
    /** The number of strings in `tags`. */
    size_t tag_count;
    /** An additional check, called if the tags match. May be NULL. */
    bruit_may_lead_fn may_lead;
} bruit_candidacy;

/** A job for bruit_data_run_once(). It gets the lock's fencing token, and returns BRUIT_OK if it has succeeded. */
typedef int (*bruit_once_fn)(uint64_t fence, void *user);

/**
 * Acquires a distributed lock. This handle holds it until bruit_data_release() or bruit_data_close(), or until the
 * lease expires because the node has been cut off from the voters for the option "quorum_lease". Waiters are served
 * in FIFO order. The lock is not reentrant: a second claim waits even if this handle holds the key.
 *
 *     uint64_t fence;
 *     if (bruit_data_claim(jobs, "nightly", BRUIT_TEXT, 5000, &fence) == BRUIT_OK) {
 *         store_write(report, fence);
 *         bruit_data_release(jobs, "nightly", BRUIT_TEXT, fence, 1000);
 *     }
 *
 * Pass the fencing token with every write to the protected resource, and make the resource reject tokens lower than
 * the highest that it has seen. A process can be paused for arbitrarily long, even right after bruit_data_check().
 *
 * \param data a BRUIT_DATA_AGREED collection.
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param timeout_ms 0 is a try-lock: it waits only for the voters' answer, for at most five "quorum_heartbeat"s (5
 *         seconds in edition 1). It fails immediately if too many of them are known to be down.
 *         bruit_data_claim_async() never blocks.
 * \param fence receives the fencing token, which is higher than that of every earlier holder.
 * \return BRUIT_OK, or an error, after which this call neither holds nor waits for the lock:
 *         - BRUIT_E_TIMEOUT: the lock is held.
 *         - BRUIT_E_BUSY: the lock is held and `timeout_ms` is 0, or the voters have just started and grant nothing
 *           for one lease.
 *         - BRUIT_E_NO_QUORUM: no majority of the voters responded.
 *         - BRUIT_E_LIMIT: this node already has 131,072 claims, or the cluster 262,144.
 *         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
 *         - BRUIT_E_STATE: the node is not running.
 *         - BRUIT_E_CANCELED: the node stopped or the handle was closed during the call.
 */
int bruit_data_claim(bruit_data *data, const void *key, size_t key_len, int timeout_ms, uint64_t *fence);

/**
 * Formats a fencing token as 20 decimal digits with leading zeros. These strings sort like the tokens, and parse back
 * to them in base 10.
 *
 * Tokens exceed 2^53, so Lua, JavaScript and many JSON parsers round neighbours to the same number. Give those the text.
 *
 * \return BRUIT_OK, or BRUIT_E_BUFFER if `cap` is less than BRUIT_FENCE_TEXT_SIZE.
 */
int bruit_fence_text(uint64_t fence,
                     char *buf,
                     size_t cap,
                     size_t *len);

/**
 * Like bruit_data_claim(), for a semaphore or with a priority.
 *
 * \param permits the number of concurrent holders, at least 1. Every member must pass the same number.
 * \param priority the waiter with the highest priority goes first; ties are FIFO.
 * \return as for bruit_data_claim(), or BRUIT_E_INVALID if other claims on the key use different `permits`.
 */
int bruit_data_claim_with(bruit_data *data,
                          const void *key,
                          size_t key_len,
                          uint32_t permits,
                          uint32_t priority,
                          int timeout_ms,
                          uint64_t *fence);

/**
 * Sets the lock delay of the claims and elections that this handle starts from now on. If their holder dies or its
 * lease expires, nobody gets its permit for this long. The holder's requests in flight can then drain from a resource
 * that cannot check fencing tokens. A release is never delayed.
 *
 * \param delay_ms 0, the default, means no delay.
 * \return BRUIT_OK, or BRUIT_E_UNSUPPORTED if the collection is of another kind.
 */
int bruit_data_set_lock_delay(bruit_data *data, uint64_t delay_ms);

/**
 * Checks whether this handle still holds a lock, as far as this node knows. The check is cheap and local.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param fence the fencing token from bruit_data_claim().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_LOST: the lock was released or its lease expired, for example because the process was paused.
 *           This is final, and another member may hold the lock.
 *         - BRUIT_E_BUSY: a handover is waiting for the voters. Stop working, and check again for the outcome.
 */
int bruit_data_check(const bruit_data *data, const void *key, size_t key_len, uint64_t fence);

/**
 * Releases a lock, which passes to the next waiter.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param fence the fencing token from bruit_data_claim().
 * \param timeout_ms how long to wait until the lock is available to others. 0 does not block.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_LOST: this handle no longer held the lock.
 *         - BRUIT_E_TIMEOUT, BRUIT_E_NO_QUORUM: this handle no longer holds the lock. Others get it once the voters
 *           are reachable or the lease expires.
 *         - BRUIT_E_BUSY: another thread is in bruit_data_hand_over() with this token. Nothing changed.
 */
int bruit_data_release(bruit_data *data, const void *key, size_t key_len, uint64_t fence, int timeout_ms);

/**
 * Transfers a lock to a specific waiting member, ahead of other waiters. From this call on, bruit_data_check()
 * returns BRUIT_E_BUSY until the voters respond, and then BRUIT_E_LOST, or BRUIT_OK if they rejected the transfer.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param fence the fencing token from bruit_data_claim().
 * \param member the new holder's name.
 * \param timeout_ms how long to wait for the voters.
 * \return BRUIT_OK once this handle no longer holds the lock, or:
 *         - BRUIT_E_NOT_FOUND: the member is not waiting for the lock. This handle still holds it.
 *         - BRUIT_E_LOST: this handle no longer held the lock.
 *         - BRUIT_E_TIMEOUT, BRUIT_E_NO_QUORUM: the transfer may still happen.
 *         - BRUIT_E_BUSY: another thread is already transferring it.
 */
int bruit_data_hand_over(bruit_data *data,
                         const void *key,
                         size_t key_len,
                         uint64_t fence,
                         const char *member,
                         int timeout_ms);

/**
 * Enters a leader election: claims a key in the background and reports its holder as the leader. If this node loses
 * leadership, it becomes a candidate again. Candidates need only agree on the key.
 *
 *     void on_leader(const bruit_entry *entry, void *user) {
 *         if (entry->flags & BRUIT_IS_OWN)
 *             start_working((uint64_t)entry->number);
 *         else
 *             stop_working();
 *     }
 *
 * On each change of leader, the callback receives BRUIT_ENTRY_PUT with the leader's name in `member` and its
 * fencing token in `number`. With BRUIT_IS_OWN, this node leads and can pass that token to bruit_data_check().
 * BRUIT_ENTRY_GONE means that there is no leader, or that this node lost leadership and does not know its
 * successor.
 *
 * \param data a BRUIT_DATA_AGREED collection.
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param callback required. The rules of bruit_event_fn apply.
 * \param user, free_fn as for bruit_node_on_event().
 * \param subscription receives an ID for bruit_node_unsubscribe(), which resigns, as does bruit_data_close(). May
 *         be NULL.
 * \return BRUIT_OK, or an error, after which this node is not a candidate:
 *         - BRUIT_E_LIMIT: this node already has 131,072 claims, or the cluster 262,144.
 *         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_stand(bruit_data *data,
                     const void *key,
                     size_t key_len,
                     bruit_entry_fn callback,
                     void *user,
                     bruit_free_fn free_fn,
                     uint64_t *subscription);

/**
 * Like bruit_data_stand(), with a priority.
 *
 * \param priority when there is no leader, the candidate with the highest priority wins. It never preempts a
 *         leader.
 * \return as for bruit_data_stand().
 */
int bruit_data_stand_with(bruit_data *data,
                          const void *key,
                          size_t key_len,
                          uint32_t priority,
                          bruit_entry_fn callback,
                          void *user,
                          bruit_free_fn free_fn,
                          uint64_t *subscription);

/**
 * Like bruit_data_stand(), but this member is a candidate only while a condition holds. Every member can make the
 * same call and let its metadata determine whether it is eligible:
 *
 *     static const char *const tags[] = {"role=db"};
 *     bruit_candidacy databases;
 *     memset(&databases, 0, sizeof databases);
 *     databases.size = sizeof databases;
 *     databases.tags = tags;
 *     databases.tag_count = 1;
 *     bruit_data_stand_if(keys, "writer", BRUIT_TEXT, &databases, on_leader, NULL, NULL, NULL);
 *
 * The condition is evaluated in this call and after every change to this member's metadata. A leader that becomes
 * ineligible receives BRUIT_ENTRY_GONE and resigns when the callback returns, so stop your work there. An
 * ineligible member is still told who leads.
 *
 * \param candidacy the condition and priority, copied.
 * \param callback as for bruit_data_stand(). `candidacy->may_lead` receives the same `user`.
 * \return as for bruit_data_stand(), or BRUIT_E_INVALID if a tag is malformed.
 */
int bruit_data_stand_if(bruit_data *data,
                        const void *key,
                        size_t key_len,
                        const bruit_candidacy *candidacy,
                        bruit_entry_fn callback,
                        void *user,
                        bruit_free_fn free_fn,
                        uint64_t *subscription);

/**
 * Tests whether this node is a voter that has caught up with the others. In a rolling restart, wait for this before
 * you restart the next voter.
 *
 * \return 1 if it is, 0 if it is catching up or is not a voter, or BRUIT_E_STATE if the node is not running.
 */
int bruit_node_is_ready_voter(const bruit_node *node);

/**
 * Lists the current voters: those in the option "quorum", unless bruit_node_set_voters() has replaced them.
 *
 * \param buf, cap, len a string buffer for the names, such as "a,b,c", or "" if there are none.
 * \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_STATE if the node is not running.
 */
int bruit_node_voters(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Reconfigures the quorum to exactly these voters, preserving locks and keys. It blocks until the new voters have
 * caught up and no longer depend on the old ones. Also update the option "quorum", which takes effect if all voters
 * restart without a store in "data_dir".
 *
 * Old voters that crash right after a change can still show it as pending, or not at all. Start the new voters before
 * you consider a reset.
 *
 * \param names 1 to 9 comma-separated names, such as "a,b,d".
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: a new voter is not a live member. Nothing changed.
 *         - BRUIT_E_INVALID: the list is malformed. Nothing changed.
 *         - BRUIT_E_STATE: the node is not running, or there are no voters yet. Nothing changed.
 *         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT: the change may still take effect.
 *         - BRUIT_E_CHANGED: the voters lost their majority during the call, and the change with it.
 */
int bruit_node_set_voters(bruit_node *node, const char *names, int timeout_ms);

/**
 * Forces a new quorum after a majority of the voters is permanently lost. All locks are lost. Keys that one of the
 * new voters has survive, marked BRUIT_IS_OLD.
 *
 * Shut down the old voters first. If they are merely partitioned from this node, you get split brain: both groups
 * grant locks until they meet, and only fencing tokens can protect your resources.
 *
 * The call polls the current voters for about two seconds. It also fails if `names` leaves out every running voter
 * that has the keys, or while a running voter cannot use its "data_dir".
 *
 * \param names 1 to 9 comma-separated names, such as "a,d,e", including this node's.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_STATE: the voters still have a majority (use bruit_node_set_voters()), or the node is not
 *           running. Nothing changed.
 *         - BRUIT_E_NOT_FOUND, BRUIT_E_INVALID: as for bruit_node_set_voters(). Nothing changed.
 *         - BRUIT_E_TIMEOUT: not all the new voters have agreed. They may still do so within a minute.
 */
int bruit_node_reset_voters(bruit_node *node, const char *names, int timeout_ms);

/**
 * Runs a job on this thread under the lock `key`, unless a member has completed it.
 *
 * Success gives the key a value; delete it to run the job again. If the job fails, or its member dies or loses the
 * lock, the next caller runs it, so make its effects idempotent or guard them with the fencing token.
 *
 * \param data a BRUIT_DATA_AGREED collection.
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param timeout_ms how long to wait for the lock, as for bruit_data_claim(). Stopping the node ends the wait.
 * \param callback required.
 * \return 1 if the job has run here, 0 if it was already done, BRUIT_E_CANCELED if it failed, or an error of
 *         bruit_data_claim(). BRUIT_E_LOST, BRUIT_E_TIMEOUT and BRUIT_E_NO_QUORUM can also follow the job, whose
 *         completion may then be unrecorded.
 */
int bruit_data_run_once(bruit_data *data,
                        const void *key,
                        size_t key_len,
                        int timeout_ms,
                        bruit_once_fn callback,
                        void *user);

/* ==================================================================================================================
 * 18. Periodic jobs
 *
 * Every member registers a job, and one of them runs it each time that it is due. See docs/guides/periodic-jobs.md.
 * ================================================================================================================== */

/** bruit_node_every(), bruit_node_cron(): skip a run that fell due while no member had the job, instead of making it up. */
#define BRUIT_PERIODIC_NO_CATCH_UP 1

/**
 * One run of a periodic job. It may block, and returns BRUIT_OK if it has succeeded. Any other result is logged, and
 * the job runs again when it is next due.
 *
 * \param due_ms when the run was due, in Unix milliseconds.
 * \param fence the fencing token of the job's lock, or 0 without voters.
 */
typedef int (*bruit_periodic_fn)(uint64_t due_ms, uint64_t fence, void *user);

/**
 * Registers a periodic job, until the node leaves or stops. Of the members that register the same name, one runs it
 * in each interval, on a thread of its own, even with manual dispatch.
 *
 * With voters, a lock selects the runner, and another member repeats the run if the runner dies. Without voters,
 * consistent hashing selects it, and a run may be repeated or skipped while the membership changes.
 * bruit_node_leave() and bruit_node_stop() wait for a run.
 *
 * \param interval_ms aligned to the Unix epoch, so an hour begins on the hour, and a day at midnight UTC.
 * \param at_ms the offset into each interval.
 * \param tag NULL if every member has the job. Otherwise "key" or "key=value" selects those that do, which matters
 *        only without voters.
 * \param flags 0 or BRUIT_PERIODIC_NO_CATCH_UP.
 * \param callback required.
 * \param user, free_fn as for bruit_node_on_event().
 * \return BRUIT_OK, or:
 *         - BRUIT_E_INVALID: `at_ms` is not shorter than the interval, or there are voters and this node already has a
 *           job of that name.
 *         - BRUIT_E_STATE: the node is not running.
 *         - BRUIT_E_UNSUPPORTED: there are no voters, and the option "membership" is "partial".
 */
int bruit_node_every(bruit_node *node,
                     const char *name,
                     uint64_t interval_ms,
                     uint64_t at_ms,
                     const char *tag,
                     uint32_t flags,
                     bruit_periodic_fn callback,
                     void *user,
                     bruit_free_fn free_fn);

/**
 * Like bruit_node_every(), on a cron schedule.
 *
 *     bruit_node_cron(node, "remind", "30 8 * * MON-FRI", "Europe/Paris", NULL, 0, remind, NULL, NULL);
 *
 * A job with a fixed time of day runs once even if daylight saving time skips or repeats that time.
 *
 * \param expression "minute hour day month weekday" as in crontab(5), or a name such as "@daily". A sixth field at the
 *        front has the seconds.
 * \param time_zone an IANA name, or NULL for UTC.
 * \return as for bruit_node_every(). BRUIT_E_INVALID also means a malformed expression or an unknown time zone.
 */
int bruit_node_cron(bruit_node *node,
                    const char *name,
                    const char *expression,
                    const char *time_zone,
                    const char *tag,
                    uint32_t flags,
                    bruit_periodic_fn callback,
                    void *user,
                    bruit_free_fn free_fn);

/* ==================================================================================================================
 * 19. Transactions and revisions
 *
 * Conditional writes, keys with a lifetime, linearizable reads and watches from a revision, on a BRUIT_DATA_AGREED
 * collection. See docs/guides/agreed-keys.md.
 * ================================================================================================================== */

/**
 * bruit_condition.kind: compare the key's version with `version`. A key with neither a value nor a holder has
 * version 0.
 */
#define BRUIT_WHEN_VERSION 1

/** Compare the key's value with `value`, bytewise. A missing value is less than any value, including "". */
#define BRUIT_WHEN_VALUE 2

/** The key has no value or, with BRUIT_NOT_EQUAL, has one. */
#define BRUIT_WHEN_ABSENT 3

/** The lock or leadership on the key is still held with the fencing token in `version`. */
#define BRUIT_WHEN_HELD 4

/** bruit_condition.compare: the key's version or value equals the given one. */
#define BRUIT_EQUAL 0

/** It differs from the given one. */
#define BRUIT_NOT_EQUAL 1

/** It is less than the given one. */
#define BRUIT_LESS 2

/** It is at most the given one. */
#define BRUIT_LESS_OR_EQUAL 3

/** It is greater than the given one. */
#define BRUIT_GREATER 4

/** It is at least the given one. */
#define BRUIT_GREATER_OR_EQUAL 5

/** One condition of bruit_data_transact(). Zero-initialize it, then set `size` and the fields that its kind uses. */
typedef struct bruit_condition {
    /** sizeof(bruit_condition). */
    uint32_t size;
    /** One of BRUIT_WHEN_*. */
    uint32_t kind;
    /** BRUIT_EQUAL or another comparison. Must be 0 for BRUIT_WHEN_HELD. */
    uint32_t compare;
    /** Must be 0. */
    uint32_t reserved;
    /** The version or the fencing token. */
    uint64_t version;
    /** The key to test. */
    const void *key;
    /** For BRUIT_WHEN_VALUE, the value to compare with. */
    const void *value;
    /** The length of `key` in bytes, or BRUIT_TEXT. */
    size_t key_len;
    /** The length of `value` in bytes, or BRUIT_TEXT. */
    size_t len;
    /** For BRUIT_WHEN_HELD, the collection of the lock, or NULL for that of the transaction. */
    const bruit_data *data;
} bruit_condition;

/**
 * Applies writes atomically if all conditions hold when the voters commit them. This example writes only while a lock
 * is held, so a paused holder cannot overwrite its successor's work:
 *
 *     bruit_condition held = {0};
 *     held.size = sizeof held;
 *     held.kind = BRUIT_WHEN_HELD;
 *     held.key = "nightly", held.key_len = BRUIT_TEXT;
 *     held.version = fence;
 *     rc = bruit_data_transact(jobs, &held, 1, &write, 1, 5000, NULL);
 *
 * \param conditions may be NULL if `condition_count` is 0.
 * \param writes as for bruit_data_write(). A put may also have either `ttl_ms` or BRUIT_WRITE_EPHEMERAL, which apply
 *         until the key is written again.
 * \param timeout_ms 0 submits the transaction without waiting for its outcome, and sets `revision` to 0.
 * \param revision receives the revision of the last write, which is that key's new version. May be NULL.
 * \return BRUIT_OK, the errors of bruit_data_write(), or one of these, after which nothing was written:
 *         - BRUIT_E_CHANGED: a comparison is false.
 *         - BRUIT_E_LOST: the grant of a BRUIT_WHEN_HELD condition has ended.
 *         - BRUIT_E_UNSUPPORTED: the collection is of another kind, or a voter runs a release without conditions,
 *           TTLs and ephemeral keys.
 */
int bruit_data_transact(bruit_data *data,
                        const bruit_condition *conditions,
                        size_t condition_count,
                        const bruit_write *writes,
                        size_t count,
                        int timeout_ms,
                        uint64_t *revision);

/**
 * Like bruit_data_get(), but linearizable: it asks the voters, and sees every change committed before the call. For
 * a lock, BRUIT_IS_HELD and `member` tell whether it is held, and by whom.
 *
 * \param timeout_ms must not be 0.
 * \return 1 if the key exists, 0 if not (`out` is untouched), or:
 *         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT: the voters did not respond in time.
 *         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
 *         - BRUIT_E_STATE: the node is not running.
 *         - BRUIT_E_CANCELED: the node stopped or the handle was closed during the call.
 */
int bruit_data_get_consistent(const bruit_data *data,
                              const void *key,
                              size_t key_len,
                              int timeout_ms,
                              const bruit_entry **out);

/**
 * Reads the current revision of the voters' store, linearizably. Revisions increase with each change to any agreed
 * collection, and are not consecutive. A key's version is the revision of its last change.
 *
 * \param timeout_ms must not be 0.
 * \return BRUIT_OK, the errors of bruit_data_get_consistent(), or BRUIT_E_UNSUPPORTED if a voter runs a release
 *         without revisions.
 */
int bruit_data_revision(const bruit_data *data, int timeout_ms, uint64_t *revision);

/**
 * Tells whether the local replica and the watches and elections of agreed keys may be out of date: no majority of the
 * voters has answered for a lease, or the replica has not caught up yet. The call is local.
 *
 * \return 1 if so, 0 if not, or:
 *         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_is_stale(const bruit_data *data);

/**
 * Reports every put (BRUIT_ENTRY_PUT) and every deletion or expiry (BRUIT_ENTRY_GONE) after a revision, in order, with
 * its revision in `version`. Unlike bruit_data_on_entry(), it coalesces nothing, and reports neither the existing
 * keys, BRUIT_ENTRY_READY nor locks. BRUIT_IS_LAST marks the end of each transaction.
 *
 * BRUIT_ENTRY_GAP means that the voters have compacted (option "quorum_history") or lost changes up to the revision in
 * `version`, after which the watch continues. Read the keys again, with bruit_data_wait() and bruit_data_list().
 * BRUIT_ENTRY_FAILED ends the watch, for example because a voter runs a release that keeps no history.
 * With "edition" 2, BRUIT_ENTRY_STALE reports an outage, and BRUIT_ENTRY_READY its end.
 *
 * \param prefix, prefix_len, callback, user, free_fn, subscription as for bruit_data_on_entry().
 * \param revision a revision, or 0 for the beginning. To resume on any member, pass an entry's `position`; an
 *         incomplete transaction is then repeated.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_TOO_BIG: the prefix is longer than a key can be.
 *         - BRUIT_E_LIMIT: this node has too many such watches and linearizable reads in progress.
 *         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_data_watch_since(bruit_data *data,
                           const void *prefix,
                           size_t prefix_len,
                           uint64_t revision,
                           bruit_entry_fn callback,
                           void *user,
                           bruit_free_fn free_fn,
                           uint64_t *subscription);

/* ==================================================================================================================
 * 20. Completion callbacks and cancellation
 *
 * Non-blocking forms of the calls that wait for the disk or for other members. Use them in an event loop.
 * bruit_done_fn states the rules that they share.
 * ================================================================================================================== */

/**
 * Receives the outcome of a call whose name ends in _async. `status` is BRUIT_OK or an error of the blocking form,
 * which bruit_last_error() describes during the callback. `result` is 0 after an error, and unless the call says
 * otherwise.
 *
 * If the call returns BRUIT_OK, the callback runs exactly once, and then `free_fn`. It is dispatched like any other
 * callback, never from inside the call, and the rules of bruit_event_fn apply. The dispatcher thread may run it
 * before the call has returned.
 *
 * - bruit_data_close() ends the handle's claims, reads and waits with BRUIT_E_CANCELED. Agreed writes, releases and
 *   handovers run to their end. It does not wait for any of these callbacks, so keep `user` valid until `free_fn`.
 * - Stopping or freeing the node runs the remaining callbacks, with BRUIT_E_CANCELED if the operation had not
 *   finished. They run inside that call, also with "dispatch" = "manual", or else after the callback that is running
 *   at the time, on its thread. After BRUIT_EVENT_FATAL, they run when you stop the node.
 *
 * If the call returns an error, nothing was started, and neither function runs:
 *
 * - BRUIT_E_INVALID: an argument is malformed. `timeout_ms` must be positive or -1; only a claim accepts 0.
 * - BRUIT_E_UNSUPPORTED: the collection is of another kind.
 * - BRUIT_E_STATE: the node has not started, or has stopped.
 * - BRUIT_E_LIMIT: 16,384 calls on this node already await their callbacks. For a close or a leave it is 32,768.
 * - BRUIT_E_IO: the thread that serves all such calls of a node cannot be started.
 */
typedef void (*bruit_done_fn)(int status, uint64_t result, void *user);

/**
 * Like bruit_done_fn, for a read. `entry` is NULL after an error, or with BRUIT_OK if the key does not exist. It is
 * valid only during the call, unless you retain it with bruit_entry_ref().
 */
typedef void (*bruit_read_fn)(int status, const bruit_entry *entry, void *user);

/**
 * Like bruit_done_fn, for a report of keyrings. `keys` is NULL after an error. It is valid only during the call; do
 * not free it.
 */
typedef void (*bruit_keys_fn)(int status, const bruit_keys *keys, void *user);

/** Like bruit_done_fn, for an opened collection. `data` is NULL after an error; otherwise you own it. */
typedef void (*bruit_open_fn)(int status, bruit_data *data, void *user);

/** Returns nonzero to cancel the call that is blocking this thread. It must not block, longjmp or call bruit. */
typedef int (*bruit_cancel_fn)(void *user);

/**
 * Like bruit_data_claim(), without blocking. The callback's `result` is the fencing token. If the lock is granted but
 * lost before the callback is dispatched, `status` is BRUIT_E_LOST.
 *
 *     void on_lock(int status, uint64_t fence, void *user) {
 *         if (status == BRUIT_OK)
 *             start_working(fence);
 *     }
 *
 *     bruit_data_claim_async(jobs, "nightly", BRUIT_TEXT, 5000, on_lock, NULL, NULL);
 *
 * \param timeout_ms 0 is a try-lock, as for bruit_data_claim().
 * \return as described at bruit_done_fn.
 */
int bruit_data_claim_async(bruit_data *data,
                           const void *key,
                           size_t key_len,
                           int timeout_ms,
                           bruit_done_fn callback,
                           void *user,
                           bruit_free_fn free_fn);

/**
 * Like bruit_data_claim_async(), with the `permits` and `priority` of bruit_data_claim_with().
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_claim_with_async(bruit_data *data,
                                const void *key,
                                size_t key_len,
                                uint32_t permits,
                                uint32_t priority,
                                int timeout_ms,
                                bruit_done_fn callback,
                                void *user,
                                bruit_free_fn free_fn);

/**
 * Like bruit_data_release(), without blocking. This handle gives up the lock before the call returns, and the
 * callback runs once others can acquire it.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_release_async(bruit_data *data,
                             const void *key,
                             size_t key_len,
                             uint64_t fence,
                             int timeout_ms,
                             bruit_done_fn callback,
                             void *user,
                             bruit_free_fn free_fn);

/**
 * Like bruit_data_hand_over(), without blocking. Until the transfer ends, bruit_data_release() returns BRUIT_E_BUSY.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_hand_over_async(bruit_data *data,
                               const void *key,
                               size_t key_len,
                               uint64_t fence,
                               const char *member,
                               int timeout_ms,
                               bruit_done_fn callback,
                               void *user,
                               bruit_free_fn free_fn);

/**
 * Like bruit_data_write(), and reports when the batch is committed or acknowledged. The callback's `result` is the
 * ticket, which for agreed keys is the new version of the last key. This is also the non-blocking way to put or
 * delete an agreed key.
 *
 * A CRDT applies the batch locally before the call returns. A log stores it in the background, in call order and with
 * one fsync for many calls; the timeout begins after that. A later append, wait with a ticket of 0, close or leave
 * comes after it. The batch stays applied if the wait for acknowledgements fails.
 *
 * \param copies as for bruit_data_wait(). BRUIT_DATA_AGREED requires BRUIT_MAJORITY.
 * \return as described at bruit_done_fn.
 */
int bruit_data_write_async(bruit_data *data,
                           const bruit_write *writes,
                           size_t count,
                           int copies,
                           int timeout_ms,
                           bruit_done_fn callback,
                           void *user,
                           bruit_free_fn free_fn);

/**
 * Like bruit_data_write_once(), without blocking, followed by a wait for `copies` as in bruit_data_wait(). The
 * callback's `result` is 1 if the events were appended, and 0 for a duplicate. It is ordered with other calls as
 * bruit_data_write_async() is, so they also wait until this member has caught up.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_write_once_async(bruit_data *data,
                                const void *key,
                                size_t key_len,
                                const bruit_write *writes,
                                size_t count,
                                int copies,
                                int timeout_ms,
                                bruit_done_fn callback,
                                void *user,
                                bruit_free_fn free_fn);

/**
 * Like bruit_data_purge(), without blocking. It is ordered like bruit_data_write_once_async(): it removes the events of
 * earlier calls, and none of later ones.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_purge_async(bruit_data *data, bruit_done_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Like bruit_data_wait(), without blocking: awaits acknowledgements or, with BRUIT_DATA_AGREED, a read barrier.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_wait_async(bruit_data *data,
                          uint64_t ticket,
                          int copies,
                          int timeout_ms,
                          bruit_done_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Like bruit_data_wait_durable(), without blocking.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_wait_durable_async(bruit_data *data,
                                  uint64_t ticket,
                                  int copies,
                                  int timeout_ms,
                                  bruit_done_fn callback,
                                  void *user,
                                  bruit_free_fn free_fn);

/**
 * Like bruit_data_exchange(), without blocking. The callback's `result` is bruit_exchange.received.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_exchange_async(bruit_data *data,
                              const char *member,
                              int timeout_ms,
                              bruit_done_fn callback,
                              void *user,
                              bruit_free_fn free_fn);

/**
 * Like bruit_data_transact(), without blocking. The callback's `result` is the revision.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_transact_async(bruit_data *data,
                              const bruit_condition *conditions,
                              size_t condition_count,
                              const bruit_write *writes,
                              size_t count,
                              int timeout_ms,
                              bruit_done_fn callback,
                              void *user,
                              bruit_free_fn free_fn);

/**
 * Like bruit_data_get_consistent(), without blocking.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_get_consistent_async(const bruit_data *data,
                                    const void *key,
                                    size_t key_len,
                                    int timeout_ms,
                                    bruit_read_fn callback,
                                    void *user,
                                    bruit_free_fn free_fn);

/**
 * Like bruit_data_revision(), without blocking. The callback's `result` is the revision.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_revision_async(const bruit_data *data,
                              int timeout_ms,
                              bruit_done_fn callback,
                              void *user,
                              bruit_free_fn free_fn);

/**
 * Like bruit_node_set_voters(), without blocking.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_set_voters_async(bruit_node *node,
                                const char *names,
                                int timeout_ms,
                                bruit_done_fn callback,
                                void *user,
                                bruit_free_fn free_fn);

/**
 * Like bruit_node_reset_voters(), without blocking.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_reset_voters_async(bruit_node *node,
                                  const char *names,
                                  int timeout_ms,
                                  bruit_done_fn callback,
                                  void *user,
                                  bruit_free_fn free_fn);

/**
 * Like bruit_node_join(), without blocking. The callback's `result` is the number of addresses that responded.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_join_async(bruit_node *node,
                          const char *const *addresses,
                          size_t count,
                          int timeout_ms,
                          bruit_done_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Like bruit_node_settled(), without blocking.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_settled_async(bruit_node *node,
                             int timeout_ms,
                             bruit_done_fn callback,
                             void *user,
                             bruit_free_fn free_fn);

/**
 * Like bruit_node_ping(), without blocking. The callback's `result` is the round-trip time in microseconds.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_ping_async(bruit_node *node,
                          const char *member,
                          int timeout_ms,
                          bruit_done_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Like bruit_node_sync(), without blocking. The callback's `result` is bruit_synced.learned.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_sync_async(bruit_node *node,
                          const char *member,
                          int timeout_ms,
                          bruit_done_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Like bruit_node_broadcast_wait(), without blocking. The callback's `result` is the number of listed members that did
 * not acknowledge the message, so 0 with BRUIT_OK means that all have it.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_broadcast_wait_async(bruit_node *node,
                                    const char *topic,
                                    const void *data,
                                    size_t len,
                                    uint32_t flags,
                                    int timeout_ms,
                                    bruit_done_fn callback,
                                    void *user,
                                    bruit_free_fn free_fn);

/**
 * Like bruit_keys_install(), without blocking. The callback's `result` counts the members that did not respond.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_keys_install_async(bruit_node *node,
                             const void *key,
                             size_t len,
                             uint32_t flags,
                             int timeout_ms,
                             bruit_done_fn callback,
                             void *user,
                             bruit_free_fn free_fn);

/**
 * Like bruit_keys_use(), without blocking. The callback's `result` counts the members that did not respond.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_keys_use_async(bruit_node *node,
                         const void *key,
                         size_t len,
                         uint32_t flags,
                         int timeout_ms,
                         bruit_done_fn callback,
                         void *user,
                         bruit_free_fn free_fn);

/**
 * Like bruit_keys_remove(), without blocking. The callback's `result` counts the members that did not respond.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_keys_remove_async(bruit_node *node,
                            const void *key,
                            size_t len,
                            uint32_t flags,
                            int timeout_ms,
                            bruit_done_fn callback,
                            void *user,
                            bruit_free_fn free_fn);

/**
 * Like bruit_keys_list(), without blocking.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_keys_list_async(bruit_node *node,
                          uint32_t flags,
                          int timeout_ms,
                          bruit_keys_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Like bruit_data_open(), without blocking. A node runs its non-blocking opens, closes and leaves in call order.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_open_async(bruit_node *node,
                          uint32_t kind,
                          const char *name,
                          const bruit_config *config,
                          bruit_open_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Like bruit_data_open_in(), without blocking. Once this call has returned BRUIT_OK, bruit frees the store's `user`,
 * also if the log does not open.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_open_in_async(bruit_node *node,
                             uint32_t kind,
                             const char *name,
                             const bruit_config *config,
                             const bruit_store *store,
                             bruit_open_fn callback,
                             void *user,
                             bruit_free_fn free_fn);

/**
 * Like bruit_data_close(), without blocking. It first stores the events of earlier bruit_data_write_async() calls.
 *
 * Until the callback runs, the handle's subscriptions may still be called, and may use it. It is closed whatever the
 * callback's `status`. If this call returns BRUIT_E_STATE because the node has stopped, use bruit_data_close().
 *
 * \return as described at bruit_done_fn.
 */
int bruit_data_close_async(bruit_data *data, bruit_done_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Like bruit_node_leave(), without blocking. The timeout begins once earlier non-blocking opens and closes have ended.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_node_leave_async(bruit_node *node,
                           int timeout_ms,
                           bruit_done_fn callback,
                           void *user,
                           bruit_free_fn free_fn);

/**
 * Like bruit_node_start(), which reads and syncs "data_dir" and resolves host names, without blocking.
 *
 * A node that is not running dispatches nothing, so the callback runs on a thread of its own, also with "dispatch" =
 * "manual". It may make any call. On other threads, bruit_node_free() and a stop with a timeout wait for it.
 *
 * \return BRUIT_OK, after which the callback runs exactly once, or BRUIT_E_IO if no thread can be started.
 */
int bruit_node_start_async(bruit_node *node, bruit_done_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Like bruit_node_stop(), without blocking, and safe in callbacks. Pending completion callbacks end at once, and no other
 * callback starts. A running node keeps replicating until another replica has its in-memory writes, for up to 200 ms.
 *
 * The callback runs as for bruit_node_start_async(). Whatever its `status`, the node has stopped, its port is free, and bruit_node_free()
 * no longer blocks. BRUIT_E_TIMEOUT means that in-memory writes are unconfirmed and may be lost; a node that has neither
 * seeds nor other members reports BRUIT_OK.
 *
 * \return as for bruit_node_start_async().
 */
int bruit_node_stop_async(bruit_node *node,
                          bruit_done_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Makes the calling thread's blocking calls cancelable, on all nodes. A call runs `check` on this thread before it
 * waits for other members, and every 10 ms while it waits. If that returns nonzero, the call returns BRUIT_E_CANCELED
 * and has the effects of a timeout: a claim is withdrawn, but a write or a request may still take effect.
 *
 * `check` typically reads a flag that a signal handler or another thread sets:
 *
 *     static int is_interrupted(void *user) { return InterruptPending; }
 *
 *     bruit_set_cancel_check(is_interrupted, NULL);
 *
 * It does not interrupt disk I/O, bruit_node_start(), or the calls that clean up: bruit_data_close(),
 * bruit_node_leave(), bruit_node_stop() and bruit_node_free(). bruit_node_wait() and bruit_node_recv() have
 * bruit_node_wakeup() instead.
 *
 * \param check replaces the thread's previous one. NULL removes it.
 * \param user passed to `check`. It must stay valid until you replace the check or the thread exits.
 */
void bruit_set_cancel_check(bruit_cancel_fn check, void *user);

/* ==================================================================================================================
 * 21. Partitioned cache
 *
 * A cache with TTLs, eviction and exact rate limits, opened as BRUIT_DATA_CACHE. Each key lives on one of the members
 * that have it open. A read may miss, but returns no stale value unless the network is partitioned. See
 * docs/guides/cache.md.
 * ================================================================================================================== */

/** bruit_cache_op.kind: read the value. Succeeds if the key exists. */
#define BRUIT_CACHE_GET 1

/** Store `value` for `ttl_ms`. */
#define BRUIT_CACHE_SET 2

/** Like BRUIT_CACHE_SET, but succeeds only if the key does not exist. */
#define BRUIT_CACHE_ADD 3

/** Delete the key. Succeeds if it existed. */
#define BRUIT_CACHE_DELETE 4

/** Read the value and delete the key. Succeeds if it existed. */
#define BRUIT_CACHE_POP 5

/** Add `number` to a decimal integer, and keep its TTL. A missing key starts at 0, and gets `ttl_ms`. */
#define BRUIT_CACHE_INCR 6

/** Replace the TTL with `ttl_ms`. Succeeds if the key exists. */
#define BRUIT_CACHE_TOUCH 7

/**
 * An exact rate limit over all members: admit a request whose cost is `number`, unless that would exceed `limit` in
 * any `window_ms`. Refused requests do not count. bruit_data_acquire() is the local, approximate alternative.
 */
#define BRUIT_CACHE_ACQUIRE 8

/**
 * bruit_cache_op.flags, for BRUIT_CACHE_SET and BRUIT_CACHE_DELETE: compare-and-set. Succeed only if the key still has
 * `version`.
 */
#define BRUIT_CACHE_IF_VERSION 1

/** bruit_cache_op.flags, for BRUIT_CACHE_INCR: succeed only if the key exists. */
#define BRUIT_CACHE_IF_EXISTS 2

/**
 * bruit_cache_op.flags, for BRUIT_CACHE_ACQUIRE with a `number` of 0: count nothing, and report whether a request of
 * cost 1 would be admitted.
 */
#define BRUIT_CACHE_PEEK 4

/** One operation of bruit_cache_run(). Zero-initialize it, then set `size` and the fields that its kind uses. */
typedef struct bruit_cache_op {
    /** sizeof(bruit_cache_op). */
    uint32_t size;
    /** BRUIT_CACHE_GET or another operation. */
    uint32_t kind;
    /** BRUIT_CACHE_IF_VERSION, BRUIT_CACHE_IF_EXISTS, BRUIT_CACHE_PEEK or 0. */
    uint32_t flags;
    /** The total cost that a rate limit admits in its window. */
    uint32_t limit;
    /** At most 4 KiB. */
    const void *key;
    /** The value to store. */
    const void *value;
    /** The length of `key` in bytes, or BRUIT_TEXT. */
    size_t key_len;
    /** The length of `value` in bytes, or BRUIT_TEXT. */
    size_t len;
    /** The amount of an increment, or the cost of a request. */
    int64_t number;
    /** With BRUIT_CACHE_IF_VERSION, the expected version. 0 requires the key to be absent. */
    uint64_t version;
    /** The entry's TTL. 0 never expires. */
    uint64_t ttl_ms;
    /** The sliding window of a rate limit. */
    uint64_t window_ms;
} bruit_cache_op;

/** The result of one bruit_cache_op. Times are rounded up. */
typedef struct bruit_cache_result {
    /** sizeof(bruit_cache_result). */
    uint32_t size;
    /** 1 if the operation succeeded; 0 for a miss, an unmet condition or a refused request. */
    uint32_t ok;
    /** The sum after BRUIT_CACHE_INCR, or the remaining quota after BRUIT_CACHE_ACQUIRE. */
    int64_t number;
    /** The version of the value that was found or stored, or 0. Compare versions only for equality. */
    uint64_t version;
    /** That value's remaining TTL, or 0 if it has none. */
    uint64_t ttl_ms;
    /** For a refused request, the time until it fits, or UINT64_MAX if its cost exceeds the limit; otherwise 0. */
    uint64_t retry_after_ms;
    /** What BRUIT_CACHE_GET or BRUIT_CACHE_POP has found; otherwise NULL. */
    const bruit_entry *entry;
} bruit_cache_result;

/**
 * Like bruit_done_fn, for bruit_cache_run_async(). `results` is NULL after an error. Otherwise it has one pointer for
 * each operation, followed by NULL. The results are valid only during the call. Do not release their entries; to
 * retain one, use bruit_entry_ref().
 */
typedef void (*bruit_cache_fn)(int status, const bruit_cache_result *const *results, void *user);

/** This member's part of a cache. Zero-initialize it and set `size` before bruit_cache_get_stats(). */
typedef struct bruit_cache_stats {
    /** sizeof(bruit_cache_stats). */
    uint32_t size;
    /** 1 if the members agree on the owners and no entries are moving to this one; otherwise 0. */
    uint32_t is_settled;
    /** The entries that it holds, including backup copies and expired entries that are not yet freed. */
    uint64_t entries;
    /** Their memory, which counts towards "cache_bytes". */
    uint64_t bytes;
    /** Its own reads that found a value. */
    uint64_t hits;
    /** Its own reads that found none. */
    uint64_t misses;
    /** The entries that it has evicted. */
    uint64_t evictions;
    /** The members that have the cache open, including this one. */
    uint64_t members;
} bruit_cache_stats;

/**
 * Reads a key from its owner.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \param out receives the key, value and version. Release it with bruit_entry_unref(). May be NULL.
 * \return 1 for a hit, 0 for a miss (`out` is untouched), or the errors of bruit_cache_run().
 */
int bruit_cache_get(const bruit_data *data,
                    const void *key,
                    size_t key_len,
                    int timeout_ms,
                    const bruit_entry **out);

/**
 * Stores a value at its key's owner. A full cache evicts other entries.
 *
 * \param key_len, len the lengths of `key` and `value` in bytes, or BRUIT_TEXT.
 * \param ttl_ms 0 never expires.
 * \return BRUIT_OK, or the errors of bruit_cache_run().
 */
int bruit_cache_set(bruit_data *data,
                    const void *key,
                    size_t key_len,
                    const void *value,
                    size_t len,
                    uint64_t ttl_ms,
                    int timeout_ms);

/**
 * Deletes a key.
 *
 * \param key_len the length of `key` in bytes, or BRUIT_TEXT.
 * \return 1 if the key existed, 0 if not, or the errors of bruit_cache_run().
 */
int bruit_cache_delete(bruit_data *data, const void *key, size_t key_len, int timeout_ms);

/**
 * Runs one or more operations at their keys' owners. Each is atomic, but they run concurrently and in no defined
 * order: after an error of one, the others may have been applied. This example admits 100 requests a minute:
 *
 *     bruit_cache_op op = {.size = sizeof op, .kind = BRUIT_CACHE_ACQUIRE, .key = user, .key_len = BRUIT_TEXT,
 *                          .number = 1, .limit = 100, .window_ms = 60000};
 *     bruit_cache_result result = {.size = sizeof result};
 *     if (bruit_cache_run(cache, &op, 1, 5000, &result) == 0)
 *         refuse(result.retry_after_ms);
 *
 * \param timeout_ms must not be 0. When an owner fails, calls wait a few seconds for its successor.
 * \param results receives `count` results; set the `size` of the first. Release each `entry` with
 *         bruit_entry_unref(). May be NULL.
 * \return the number of operations that succeeded, or:
 *         - BRUIT_E_TOO_BIG: a key exceeds 4 KiB, or a value exceeds 16 MiB or half of its owner's "cache_bytes".
 *         - BRUIT_E_INVALID: an entry is not the integer or rate limit that the operation needs, or a sum overflows.
 *         - BRUIT_E_TIMEOUT, BRUIT_E_UNREACHABLE, BRUIT_E_CANCELED: the operations may or may not be applied.
 *         - BRUIT_E_LIMIT: more than 1,048,576 operations would be in flight.
 *         - BRUIT_E_UNSUPPORTED: the collection is not a cache.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_cache_run(bruit_data *data,
                    const bruit_cache_op *ops,
                    size_t count,
                    int timeout_ms,
                    bruit_cache_result *results);

/**
 * Like bruit_cache_run(), without blocking. This is also the non-blocking way to get, set or delete a key.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_cache_run_async(bruit_data *data,
                          const bruit_cache_op *ops,
                          size_t count,
                          int timeout_ms,
                          bruit_cache_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Removes all entries, on all members.
 *
 * \return BRUIT_OK, or the errors of bruit_cache_run().
 */
int bruit_cache_clear(bruit_data *data, int timeout_ms);

/**
 * Like bruit_cache_clear(), without blocking.
 *
 * \return as described at bruit_done_fn.
 */
int bruit_cache_clear_async(bruit_data *data,
                            int timeout_ms,
                            bruit_done_fn callback,
                            void *user,
                            bruit_free_fn free_fn);

/**
 * Describes this member's part of a cache, without asking other members.
 *
 * \return BRUIT_OK, BRUIT_E_UNSUPPORTED if the collection is not a cache, or BRUIT_E_STATE if the node is not running.
 */
int bruit_cache_get_stats(const bruit_data *data, bruit_cache_stats *out);

/* ==================================================================================================================
 * 22. Logical clocks
 *
 * Vector clocks and hybrid logical clocks for your own data. These functions need no node.
 *
 * A vector clock counts the known events of each participant. It is a JSON string such as {"a":3,"b":1}, in the same
 * format in every language; "" is an empty clock. A participant counts its own events with bruit_clock_increment(),
 * attaches its clock to what it sends, and merges every clock that it receives into its own.
 * ================================================================================================================== */

/**
 * Compares two vector clocks by causality (happened-before).
 *
 *     char mine[1024] = "", theirs[1024] = "";
 *     bruit_clock_increment(mine, "a", mine, sizeof mine, NULL);
 *     bruit_clock_merge(theirs, mine, theirs, sizeof theirs, NULL);
 *     bruit_clock_increment(theirs, "b", theirs, sizeof theirs, NULL);
 *     if (bruit_clock_compare(mine, theirs) == BRUIT_BEFORE)
 *         puts("they have seen all our events");
 *
 * \return one of:
 *         - BRUIT_BEFORE: `other` has every event of `clock`, and more.
 *         - BRUIT_AFTER: the reverse.
 *         - BRUIT_SAME: the clocks are equal.
 *         - BRUIT_CONCURRENT: each has an event that the other lacks.
 *         - BRUIT_E_INVALID: an argument is not a vector clock.
 */
int bruit_clock_compare(const char *clock, const char *other);

/**
 * Merges two vector clocks by taking the maximum for each participant. On error, `buf` is untouched.
 *
 * \param buf, cap, len a string buffer for the result. `buf` may alias either input.
 * \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_INVALID if an argument is not a vector clock.
 */
int bruit_clock_merge(const char *clock, const char *other, char *buf, size_t cap, size_t *len);

/**
 * Increments a participant's count in a vector clock. On error, `buf` is untouched.
 *
 * \param name 1 to 255 bytes, without control characters.
 * \param buf, cap, len as for bruit_clock_merge().
 * \return BRUIT_OK, BRUIT_E_BUFFER, or:
 *         - BRUIT_E_INVALID: `clock` is not a vector clock, or `name` is malformed.
 *         - BRUIT_E_LIMIT: the count has reached 2^62.
 */
int bruit_clock_increment(const char *clock, const char *name, char *buf, size_t cap, size_t *len);

/**
 * Gets a participant's count from a vector clock.
 *
 * \param count receives the count, which is 0 for an unknown name.
 * \return BRUIT_OK, or BRUIT_E_INVALID if `clock` is not a vector clock.
 */
int bruit_clock_get(const char *clock, const char *name, uint64_t *count);

/**
 * Generates a hybrid logical clock (HLC) timestamp, to order events across members.
 *
 * A timestamp stays close to wall-clock time and exceeds every timestamp that its clock has issued or seen. A reply
 * therefore sorts after its request, despite clock skew. Different members can issue equal timestamps; break ties
 * by name. `stamp >> 16` is Unix time in milliseconds.
 *
 *     static uint64_t clock;
 *     uint64_t stamp;
 *     bruit_clock_stamp(&clock, 0, &stamp); // attach it to your message
 *
 * \param clock the clock's state: initialize it to 0; it then holds the last timestamp. Threads may share it.
 * \param seen a timestamp received from another member, or 0. The result exceeds it.
 * \param stamp receives the timestamp.
 * \return BRUIT_OK, or BRUIT_E_INVALID if `seen` is more than a minute ahead of this machine's clock. On error,
 *         nothing changes.
 */
int bruit_clock_stamp(uint64_t *clock, uint64_t seen, uint64_t *stamp);

/* ==================================================================================================================
 * 23. Metrics and diagnostics
 *
 * Counters, Prometheus metrics, per-member statistics and gossip tracing. See docs/operations/monitoring.md.
 * ================================================================================================================== */

/** bruit_node_about_wire(): ChaCha20-Poly1305. */
#define BRUIT_CIPHER_CHACHA20_POLY1305 1

/** AES-256-GCM. */
#define BRUIT_CIPHER_AES_256_GCM 2

/** This node compresses large packets to the member, because both have the same "compressor". */
#define BRUIT_WIRE_COMPRESSED 4

/**
 * bruit_gossip.kind: this node sent a gossip round of membership updates. Updates piggybacked on other packets are
 * not reported.
 */
#define BRUIT_GOSSIP_ROUND 1

/** This node reconciled membership and metadata with a peer, by periodic anti-entropy or bruit_node_sync(). */
#define BRUIT_GOSSIP_EXCHANGE 2

/** The callback fell behind and missed `count` reports. */
#define BRUIT_GOSSIP_MISSED 3

/** A "gossip_interval" has passed, whether or not there was news. A slow callback or a paused node skips ticks. */
#define BRUIT_GOSSIP_TICK 4

/** A packet to or from `members[0]` described its sender's member table. Either `sent` or `received` is 1. */
#define BRUIT_GOSSIP_DIGEST 5

/**
 * A packet to or from `members[0]` carried updates about the further `members`. Either `sent` or `received` is their
 * number.
 */
#define BRUIT_GOSSIP_DELTA 6

/** For bruit_node_on_gossip_with(): selects BRUIT_GOSSIP_ROUND and BRUIT_GOSSIP_EXCHANGE. */
#define BRUIT_TRACE_ROUNDS 1

/** Selects BRUIT_GOSSIP_TICK. */
#define BRUIT_TRACE_TICKS 2

/** Selects BRUIT_GOSSIP_DIGEST and BRUIT_GOSSIP_DELTA. */
#define BRUIT_TRACE_DELTAS 4

/** A counter and its value. */
typedef struct bruit_counter {
    /** sizeof(bruit_counter). Set it in the first element of an array; bruit sets the others. */
    uint32_t size;
    /** No flags are defined yet. */
    uint32_t flags;
    /** The name to pass to bruit_node_stat(), as a static string. */
    const char *name;
    /** An English description, as a static string. */
    const char *doc;
    /** The current value. */
    uint64_t value;
} bruit_counter;

/**
 * The counters of version 0.1, as a struct that will never change. Prefer bruit_node_counters(), which includes
 * later ones.
 *
 * Each field is the counter of the same name, which bruit_stat_descs() and docs/reference/metrics.md describe.
 * Counters start at 0 and never decrease, except for gauges such as `links`.
 */
typedef struct bruit_stats {
    /** Set it to sizeof(bruit_stats). It receives the number of bytes that the library filled in. */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    uint64_t packets_in;
    uint64_t malformed;
    uint64_t unexpected;
    uint64_t unknown_sender;
    uint64_t acks;
    uint64_t acks_late;
    uint64_t acks_by_stream;
    uint64_t nacks;
    uint64_t silent;
    uint64_t suspicions;
    uint64_t refutations;
    uint64_t deaths;
    uint64_t accused_back;
    uint64_t answers_cut;
    uint64_t state_refused;
    uint64_t joins_accepted;
    uint64_t joins_refused;
    uint64_t cookies_bad;
    uint64_t exchanges;
    uint64_t table_pulls;
    uint64_t state_pulls;
    uint64_t rumors_waiting;
    uint64_t gossip_over_budget;
    uint64_t outbox_dropped;
    uint64_t members_full;
    uint64_t probed_first;
    uint64_t stalls;
    uint64_t health;
    uint64_t datagrams_in;
    uint64_t datagram_bytes_in;
    uint64_t datagrams_out;
    uint64_t datagram_bytes_out;
    uint64_t datagrams_failed;
    uint64_t datagrams_too_large;
    uint64_t receive_errors;
    uint64_t receive_overflow;
    uint64_t unreachable;
    uint64_t path_errors;
    uint64_t records_in;
    uint64_t record_bytes_in;
    uint64_t records_out;
    uint64_t record_bytes_out;
    uint64_t records_dropped;
    uint64_t links;
    uint64_t links_dialed;
    uint64_t links_accepted;
    uint64_t links_refused;
    uint64_t links_timed_out;
    uint64_t links_evicted;
    uint64_t links_broken;
    uint64_t accept_errors;
    uint64_t strangers_refused;
    uint64_t sessions;
    uint64_t names_unresolved;
    uint64_t late_ticks;
    uint64_t events;
    uint64_t events_coalesced;
    uint64_t events_dropped;
    uint64_t handler_panics;
    uint64_t log_dropped;
    uint64_t packets_rejected;
    uint64_t rejected_short;
    uint64_t rejected_version;
    uint64_t rejected_flags;
    uint64_t rejected_session;
    uint64_t rejected_loopback;
    uint64_t rejected_mode;
    uint64_t rejected_key;
    uint64_t rejected_replay;
    uint64_t rejected_derive_limit;
    uint64_t rejected_tag;
    uint64_t rejected_checksum;
    uint64_t held_back;
    uint64_t messages_sent;
    uint64_t messages_received;
    uint64_t messages_refused;
    uint64_t requests;
    uint64_t requests_timed_out;
    uint64_t replies_late;
    uint64_t items_seen;
    uint64_t items_refused;
    uint64_t messages_unheard;
    uint64_t neighbours;
    uint64_t neighbours_lost;
    uint64_t broadcasts;
    uint64_t broadcasts_busy;
    uint64_t broadcasts_in;
    uint64_t broadcast_copies;
    uint64_t broadcast_pushes;
    uint64_t broadcasts_repaired;
    uint64_t broadcast_answers;
    uint64_t broadcasts_lost;
    uint64_t broadcasts_before;
    uint64_t broadcasts_stale;
    uint64_t broadcasts_unlisted;
    uint64_t broadcasts_refused;
    uint64_t broadcast_window_bytes;
    uint64_t grafts;
    uint64_t prunes;
    uint64_t shortcuts;
    uint64_t gone;
    uint64_t vectors;
    uint64_t broadcast_origins;
    uint64_t origins_forgotten;
    uint64_t broadcasts_held;
    uint64_t queries;
    uint64_t queries_timed_out;
    uint64_t queries_in;
    uint64_t queries_unmatched;
    uint64_t queries_late;
    uint64_t queries_refused;
    uint64_t answers_in;
    uint64_t answer_copies;
    uint64_t answers_unasked;
    uint64_t answers_refused;
    uint64_t answers_unsent;
    uint64_t answers_relayed;
    uint64_t relays_refused;
    uint64_t islands;
    uint64_t streams;
    uint64_t streams_opened;
    uint64_t streams_accepted;
    uint64_t streams_refused;
    uint64_t streams_done;
    uint64_t streams_reset;
    uint64_t streams_unreachable;
    uint64_t streams_unknown;
    uint64_t streams_broken;
    uint64_t stream_bytes_sent;
    uint64_t stream_bytes_received;
    uint64_t stream_bytes_waiting;
    uint64_t streams_unheard;
    uint64_t stream_bytes_unread;
    uint64_t broadcasts_waiting;
    uint64_t broadcasts_overrun;
    uint64_t validations;
    uint64_t validations_late;
    uint64_t validations_rejected;
    uint64_t rumor_rounds;
    uint64_t neighbours_slow;
    uint64_t stalls_told;
} bruit_stats;

/** Describes a field of bruit_stats. */
typedef struct bruit_stat_desc {
    /** sizeof(bruit_stat_desc). Used in arrays, so it never grows. */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The name to pass to bruit_node_stat(). */
    const char *name;
    /** An English description. */
    const char *doc;
} bruit_stat_desc;

/** The result of bruit_node_sync(). Set `size` before the call. */
typedef struct bruit_synced {
    /** sizeof(bruit_synced). */
    uint32_t size;
    /** Reserved; always 0. */
    uint32_t reserved;
    /** The number of membership and metadata changes that this node learned during the sync, from any member. */
    uint64_t learned;
    /** The number of members for which this node had newer state than the peer. */
    uint64_t told;
    /** The number of missed broadcasts recovered. */
    uint64_t broadcasts;
    /** The duration in microseconds. */
    uint64_t took_us;
    /** The peer's name. */
    char member[256];
} bruit_synced;

/**
 * This node's statistics about one member, from bruit_node_about(). Set `size` before the call.
 *
 * The counts reset when the member restarts. They include requests, replies, query answers, and the replication
 * traffic of collections and event logs. Byte streams count only toward the byte totals.
 */
typedef struct bruit_about {
    /** sizeof(bruit_about). */
    uint32_t size;
    /**
     * A score from 0 to 100. A ping without a timely direct response subtracts 5, and each response adds 1. With
     * detector = phi, silences and heartbeats count instead.
     */
    uint32_t reliability;
    /**
     * Milliseconds since the member's last packet, accurate to 250 ms, or -1 if none has arrived since it was
     * listed.
     */
    int64_t heard_ms;
    /** The smoothed round-trip time in microseconds, or 0 if unknown. */
    uint64_t rtt_us;
    /** The phi accrual suspicion level, or -1 unless detector = phi. */
    double phi;
    /** Messages sent to the member. */
    uint64_t messages_sent;
    /** The size of their topics and payloads. */
    uint64_t bytes_sent;
    /** Messages received from the member. */
    uint64_t messages_received;
    /** The size of their topics and payloads. */
    uint64_t bytes_received;
    /** Messages that the member has not yet acknowledged. Datagrams are never queued. */
    uint64_t messages_queued;
    /** The size of their topics and payloads. */
    uint64_t bytes_queued;
} bruit_about;

/** A report from bruit_node_on_gossip(). It is valid only during its callback. Fields that do not apply are 0. */
typedef struct bruit_gossip {
    /** The number of bytes of this struct that the library filled in. */
    uint32_t size;
    /** One of BRUIT_GOSSIP_*. */
    uint32_t kind;
    /** The names of the round's recipients, or of the exchange's peer. */
    const char *const *members;
    /** The number of names in `members`. */
    size_t member_count;
    /**
     * ROUND: the number of updates sent, over all packets. EXCHANGE: the number of members for which this node had
     * newer state than the peer.
     */
    uint64_t sent;
    /** EXCHANGE: the number of membership and metadata changes that this node learned meanwhile, from any member. */
    uint64_t received;
    /** EXCHANGE: the number of missed broadcasts recovered. */
    uint64_t broadcasts;
    /** ROUND: the total size of the packets. */
    uint64_t bytes;
    /** EXCHANGE: the duration in microseconds. */
    uint64_t took_us;
    /** MISSED: the number of reports missed. */
    uint64_t count;
    /** EXCHANGE: BRUIT_OK, or BRUIT_E_TIMEOUT or BRUIT_E_UNREACHABLE if it ended early. */
    int32_t status;
    /** Reserved; always 0. */
    uint32_t reserved;
} bruit_gossip;

/** Receives a gossip report. The rules of bruit_event_fn apply. */
typedef void (*bruit_gossip_fn)(const bruit_gossip *gossip, void *user);

/**
 * Takes a snapshot of all counters, including those of later versions.
 *
 *     bruit_counter all[256];
 *     all[0].size = sizeof all[0];
 *     int count = bruit_node_counters(node, all, 256);
 *
 * \param out receives up to `cap` counters. May be NULL if `cap` is 0.
 * \return the total number of counters, which may exceed `cap` and may grow or shrink in later versions.
 */
int bruit_node_counters(const bruit_node *node, bruit_counter *out, size_t cap);

/**
 * Fills in a bruit_stats.
 *
 * \param out set its `size` first. Fields that the library does not know are untouched.
 * \return BRUIT_OK, or BRUIT_E_INVALID if `size` is too small.
 */
int bruit_node_stats(const bruit_node *node, bruit_stats *out);

/**
 * Returns the static table that describes the fields of bruit_stats, in order.
 *
 * \param count receives the number of elements. Required.
 * \return the table, or NULL if `count` is NULL.
 */
const bruit_stat_desc *bruit_stat_descs(size_t *count);

/**
 * Reads one counter by name. bruit_node_counters() lists the names.
 *
 * \param value receives the value. Required.
 * \return BRUIT_OK, or BRUIT_E_NOT_FOUND if there is no such counter.
 */
int bruit_node_stat(const bruit_node *node, const char *name, uint64_t *value);

/**
 * Renders all counters and the cluster's state in the Prometheus text format 0.0.4, as the option "http" serves
 * them at /metrics. Metric names are stable; docs/reference/metrics.md lists them.
 *
 * \param buf, cap, len a string buffer for the text. 64 KiB suffice for most nodes. On BRUIT_E_BUFFER, the size in
 *         `*len` includes headroom, because the next text may be longer.
 * \return BRUIT_OK or BRUIT_E_BUFFER.
 */
int bruit_node_metrics(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Pings a member and measures the round-trip time.
 *
 * \param timeout_ms must not be 0. -1 blocks until the member responds, dies or leaves.
 * \param rtt_us receives the round-trip time in microseconds. May be NULL.
 * \return BRUIT_OK, the errors of bruit_node_request(), or BRUIT_E_TIMEOUT if the response was late or either
 *         datagram was lost.
 */
int bruit_node_ping(bruit_node *node, const char *member, int timeout_ms, uint64_t *rtt_us);

/**
 * Runs anti-entropy with a member now, reconciling membership, metadata and broadcasts. Members also do this
 * periodically.
 *
 * \param member the peer's name, or NULL for a random member.
 * \param timeout_ms must not be 0. -1 blocks until the member responds, dies or leaves.
 * \param out receives the result. May be NULL.
 * \return BRUIT_OK, the errors of bruit_node_request(), or BRUIT_E_NOT_FOUND if there is no such member or this
 *         node is alone.
 */
int bruit_node_sync(bruit_node *node, const char *member, int timeout_ms, bruit_synced *out);

/**
 * Lists this node's neighbours in the broadcast overlay (its active view). The list is empty before the cluster's
 * first broadcast, and with broadcast = rumor.
 *
 * \param buf, cap, len a string buffer for the names, separated by newlines.
 * \return the number of neighbours, BRUIT_E_BUFFER, or BRUIT_E_STATE if the node is not running.
 */
int bruit_node_neighbours(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Lists this node's passive view: the addresses that it keeps in reserve to replace lost neighbours.
 *
 * \param buf, cap, len a string buffer for the addresses, separated by newlines.
 * \return the number of addresses, BRUIT_E_BUFFER, or BRUIT_E_STATE if the node is not running.
 */
int bruit_node_passive_view(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Describes this node's packets to a member. With cipher = auto, small ones use ChaCha20-Poly1305 regardless.
 *
 * \return a BRUIT_CIPHER_* bit unless they are plaintext, and BRUIT_WIRE_COMPRESSED; or an error of bruit_node_about().
 */
int bruit_node_about_wire(const bruit_node *node, const char *member);

/**
 * Gets a member's last-heard time, reliability score and traffic counts.
 *
 *     bruit_about about = {sizeof about};
 *     if (bruit_node_about(node, "b", &about) == BRUIT_OK)
 *         printf("score %d, %llu bytes queued\n", (int)about.reliability, (unsigned long long)about.bytes_queued);
 *
 * \param member the name of a member in any state.
 * \param out receives the statistics. Required.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_NOT_FOUND: no such member.
 *         - BRUIT_E_STATE: the node is not running.
 */
int bruit_node_about(const bruit_node *node, const char *member, bruit_about *out);

/**
 * Traces this node's gossip rounds and anti-entropy exchanges from now on. Tracing costs nothing without a
 * subscriber; with one, each exchange takes up to three extra pings.
 *
 *     void on_gossip(const bruit_gossip *gossip, void *user) {
 *         if (gossip->kind == BRUIT_GOSSIP_EXCHANGE)
 *             printf("%s: received %d changes\n", gossip->members[0], (int)gossip->received);
 *     }
 *
 * \param callback required.
 * \param user, free_fn, subscription as for bruit_node_on_event().
 * \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
 */
int bruit_node_on_gossip(bruit_node *node,
                         bruit_gossip_fn callback,
                         void *user,
                         bruit_free_fn free_fn,
                         uint64_t *subscription);

/** Like bruit_node_on_gossip(), for the reports that `mask` selects: any of BRUIT_TRACE_*. */
int bruit_node_on_gossip_with(bruit_node *node,
                              uint32_t mask,
                              bruit_gossip_fn callback,
                              void *user,
                              bruit_free_fn free_fn,
                              uint64_t *subscription);

/* ==================================================================================================================
 * 24. Fault injection
 *
 * Simulate network partitions between the nodes of one process, to test your application.
 * ================================================================================================================== */

/** bruit_node_cut(): drop only what the first node sends. */
#define BRUIT_CUT_ONE_WAY 1

/**
 * Partitions two nodes of this process until bruit_node_heal(). Datagrams are silently dropped and connections
 * stall; neither node sees an error.
 *
 * \param flags 0, or BRUIT_CUT_ONE_WAY to drop only what `a` sends. Connections between the two still stall,
 *         because TCP needs both directions.
 * \return BRUIT_OK, or:
 *         - BRUIT_E_STATE: one of the nodes is not running.
 *         - BRUIT_E_INVALID: `a` and `b` are the same node.
 */
int bruit_node_cut(bruit_node *a, bruit_node *b, uint32_t flags);

/**
 * Heals a partition between two nodes, in both directions. It is harmless if there is none, or if a node is
 * stopped. Pass NULL for both to heal every partition in this process.
 *
 * \return BRUIT_OK.
 */
int bruit_node_heal(bruit_node *a, bruit_node *b);

#ifdef __cplusplus
}
#endif

#endif /* BRUIT_H */
