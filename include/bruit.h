/**
 * bruit makes your program a member of a cluster. It lists the other members, detects failed ones, carries
 * messages, requests, broadcasts and byte streams between them, and shares maps, sets, counters and event logs among them.
 * Members can also take locks, elect a leader, and let a majority decide about small values.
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
 * Errors. A call that can fail returns an int. Below 0 it is one of BRUIT_E_*, and bruit_last_error() explains it; 0 or
 * a count is success. The comment of each function lists its errors. Every function can also return BRUIT_E_INVALID (a
 * required pointer is NULL, a text is not UTF-8, a number is out of range, or a flag is unknown) and, if bruit has a
 * bug, BRUIT_E_PANIC. Functions that take a handle can return BRUIT_E_HANDLE. Functions that take a node can return
 * BRUIT_E_FORKED and, if the node has failed, BRUIT_E_FAILED (see BRUIT_EVENT_FATAL). A call that fails writes nothing
 * to the caller's memory, except the needed size on BRUIT_E_BUFFER.
 *
 * Time. `timeout_ms` is how long a call waits at most, and -1 (BRUIT_FOREVER) waits for ever. With 0 the call does not
 * wait. A call that starts an action then returns at once, and an event reports the end of the action. A call that
 * waits for something, such as an event, checks once whether it is there. After BRUIT_E_TIMEOUT the work may go on.
 *
 * Data. Texts are NUL-terminated UTF-8. Data is a pointer and a length. A function copies all of its arguments before
 * it returns. A returned pointer belongs to the object that you got it from, so do not free it. Exception: the comment
 * of the function names a function that frees it.
 *
 * Structs begin with `size` and grow at their end. In a struct that bruit fills, a field exists if `size` reaches
 * beyond it. Set a struct that you fill to zeros first, then set `size` and the fields that you need. Then it has the
 * same meaning with every version.
 *
 * Versions. A program that was compiled for one version runs with all later ones. Later versions may have more options,
 * counters, error codes, kinds of events and answers, and bits of flags. Ignore those that you do not know.
 *
 * Threads. Every function may be called from any thread. A signal handler may call bruit_node_wakeup() only. For each
 * node, bruit makes one callback at a time. With the option "dispatch" = "thread" (the default) callbacks run on a
 * thread of bruit. With "manual" they run in your bruit_node_dispatch(), which you call when bruit_node_event_fd() is
 * readable. docs/reference/threading.md has the details.
 */

#ifndef BRUIT_H
#define BRUIT_H

/* Generated from ffi/ by cbindgen: `BRUIT_UPDATE=1 cargo test --test header` writes it anew. */

#include <stddef.h>
#include <stdint.h>

/** The version of this header. bruit_version() returns the version of the library. */
#define BRUIT_VERSION_MAJOR 0
#define BRUIT_VERSION_MINOR 1
#define BRUIT_VERSION_PATCH 0
#define BRUIT_VERSION "0.1.0"
/** For comparisons: `#if BRUIT_VERSION_NUM >= 0x000200` is "0.2.0 or later". */
#define BRUIT_VERSION_NUM ((BRUIT_VERSION_MAJOR << 16) | (BRUIT_VERSION_MINOR << 8) | BRUIT_VERSION_PATCH)

/** Compilers warn if the result of such a function is not used. */
#if defined(__GNUC__)
#define BRUIT_MUST_USE __attribute__((warn_unused_result))
#else
#define BRUIT_MUST_USE
#endif

/**
 * Counts the incompatible changes of this interface, and is part of the SONAME. There has been none since 0.1: see
 * docs/reference/abi.md.
 */
#define BRUIT_ABI_VERSION 0

/** Success. */
#define BRUIT_OK 0

/** An argument is NULL, out of range or malformed. */
#define BRUIT_E_INVALID (-1)

/** The handle is NULL, was not made by bruit, or was freed. */
#define BRUIT_E_HANDLE (-2)

/** The call is not possible in this state. */
#define BRUIT_E_STATE (-3)

/** The call was made in a callback of the same node, where it would wait for itself. */
#define BRUIT_E_DEADLOCK (-4)

/** The node was started by another process. A forked child cannot use it. */
#define BRUIT_E_FORKED (-5)

/** Not finished in time. The work may go on, or may have been done: the comment of each function says which. */
#define BRUIT_E_TIMEOUT (-6)

/** The buffer is too small. The size that it needs was written. */
#define BRUIT_E_BUFFER (-7)

/** Larger than the limit. */
#define BRUIT_E_TOO_BIG (-8)

/** No such member, option, key, subscription or other object. */
#define BRUIT_E_NOT_FOUND (-9)

/** The text is not an address, or the name does not resolve. */
#define BRUIT_E_ADDRESS (-10)

/** The operating system refused the call. bruit_last_errno() returns its error number. */
#define BRUIT_E_IO (-11)

/** A key is missing or wrong. */
#define BRUIT_E_AUTH (-12)

/** There is no room, or another thread is in the same call. Try again. */
#define BRUIT_E_BUSY (-13)

/** The cluster refused this node. */
#define BRUIT_E_REFUSED (-14)

/** Too few members can be reached. */
#define BRUIT_E_NO_QUORUM (-15)

/** Stored data is damaged. */
#define BRUIT_E_CORRUPT (-16)

/** The node has failed and must be freed. */
#define BRUIT_E_FAILED (-17)

/** A bug in bruit. The node is unusable, but the process is not harmed. */
#define BRUIT_E_PANIC (-18)

/** The other member has no handler for the topic. */
#define BRUIT_E_NO_HANDLER (-19)

/** The member is dead or has left. */
#define BRUIT_E_UNREACHABLE (-20)

/** Canceled by the caller. */
#define BRUIT_E_CANCELED (-21)

/** The handler at the other member failed. */
#define BRUIT_E_REMOTE (-22)

/** The handler at the other member did not reply. */
#define BRUIT_E_NO_REPLY (-23)

/** A configured limit is reached. */
#define BRUIT_E_LIMIT (-24)

/** This object, this version of bruit, or the version of the other member does not support the call. */
#define BRUIT_E_UNSUPPORTED (-25)

/** The value has changed and is not what the caller expected. */
#define BRUIT_E_CHANGED (-26)

/** What the caller held is over: the lease of a lock has run out, or the lock was given back. */
#define BRUIT_E_LOST (-27)

/**
 * This number and all numbers below it belong to the application, for its own errors beside those of bruit. No
 * function of bruit returns or accepts them.
 */
#define BRUIT_E_APPLICATION (-1000)

/** bruit_option_desc.kind: any text. */
#define BRUIT_OPTION_TEXT 1

/** "true" or "false". */
#define BRUIT_OPTION_BOOL 2

/** A whole number. */
#define BRUIT_OPTION_COUNT 3

/** A number of bytes: "65536", "64KiB", "1MiB". */
#define BRUIT_OPTION_SIZE 4

/** A time with its unit: "200ms", "1.5s", "2m", "1h". */
#define BRUIT_OPTION_DURATION 5

/** A decimal number: "1.5". */
#define BRUIT_OPTION_RATIO 6

/** One of a few words; see `choices`. */
#define BRUIT_OPTION_CHOICE 7

/** A bit of bruit_option_desc.flags: bruit_node_set() can change the option while the node runs. */
#define BRUIT_OPTION_LIVE 1

/** Log levels, with the numbers of syslog: an operation failed. */
#define BRUIT_LEVEL_ERROR 3

/** A condition that may need attention. */
#define BRUIT_LEVEL_WARNING 4

/** A normal but rare event. */
#define BRUIT_LEVEL_NOTICE 5

/** A normal event. */
#define BRUIT_LEVEL_INFO 6

/** Details for finding faults. */
#define BRUIT_LEVEL_DEBUG 7

/** Every frame that is sent or received. */
#define BRUIT_LEVEL_TRACE 8

/** The size of a cluster key, in bytes. */
#define BRUIT_KEY_LEN 32

/** bruit_node_state(): made, but not started. */
#define BRUIT_NODE_NEW 0

/** Started. */
#define BRUIT_NODE_RUNNING 1

/** The node is telling the other members that it leaves. */
#define BRUIT_NODE_LEAVING 2

/** The node has left, and sends nothing any more. */
#define BRUIT_NODE_LEFT 3

/** The node is stopped and cannot be started again. */
#define BRUIT_NODE_STOPPED 4

/** The node failed because of a bug in bruit. Free it. */
#define BRUIT_NODE_FAILED 5

/** A `timeout_ms` that waits for ever. */
#define BRUIT_FOREVER (-1)

/**
 * A new name is in the list of members, and the member is alive. With membership = partial: the member is a neighbour
 * of this node now.
 */
#define BRUIT_EVENT_JOIN 1

/** A member's metadata or address changed. `changed` says which. */
#define BRUIT_EVENT_UPDATE 2

/** A member does not answer. It is suspected until it refutes the suspicion or is considered dead. */
#define BRUIT_EVENT_SUSPECT 4

/**
 * A member refuted a suspicion, or is back: after it was considered dead, or as a new run with a higher epoch (then
 * `changed` has BRUIT_CHANGED_EPOCH).
 */
#define BRUIT_EVENT_ALIVE 8

/**
 * A suspected member did not refute the suspicion in time, and is considered dead. With membership = partial: a
 * neighbour of this node does not answer.
 */
#define BRUIT_EVENT_DEAD 16

/** A member left gracefully. */
#define BRUIT_EVENT_LEFT 32

/**
 * A member that was dead or had left is no longer listed (options "forget_dead", "forget_left"). With membership =
 * partial also: a member is alive, but no longer a neighbour of this node.
 */
#define BRUIT_EVENT_FORGOTTEN 64

/** Another run with a higher epoch has this node's name. This node no longer announces itself. */
#define BRUIT_EVENT_CONFLICT 128

/**
 * The first view is complete. This node has applied the member table of a seed, or every seed has failed once, and no
 * new member appeared for three gossip intervals.
 */
#define BRUIT_EVENT_SETTLED 256

/** A join ended. `count` contacts answered. */
#define BRUIT_EVENT_JOINED 512

/** Other members know that this node left, or the time for telling them is over (then `status` is BRUIT_E_TIMEOUT). */
#define BRUIT_EVENT_LEAVE_DONE 1024

/** The inbox was full. `count` items were dropped. */
#define BRUIT_EVENT_OVERFLOW 2048

/**
 * Something is wrong around this node, and `text` says what. If `status` is BRUIT_E_REFUSED, a member refused this
 * node.
 */
#define BRUIT_EVENT_WARNING 4096

/**
 * The node has failed because of a bug in bruit. `text` says why. Calls that need the node return BRUIT_E_FAILED:
 * bruit_node_join(), _leave(), _set(), _set_meta(), _on_event() and _members(). Calls that only read its state,
 * receive its last events or end it work as always.
 */
#define BRUIT_EVENT_FATAL 8192

/**
 * If `status` is BRUIT_OK, `member` has the message that was sent with BRUIT_RECEIPT and this `id`. Otherwise the
 * message is not confirmed, and `status` says why. It may still have arrived.
 */
#define BRUIT_EVENT_RECEIPT 16384

/** After BRUIT_E_BUSY, there is room for messages to the member again. */
#define BRUIT_EVENT_WRITABLE 32768

/**
 * This node missed `count` broadcasts of `member`, and no member keeps them any more. `id` is the sequence number of
 * the first.
 */
#define BRUIT_EVENT_GAP 65536

/**
 * A mask for all kinds, with those of later versions: ignore a kind that you do not know.
 * `BRUIT_EVENT_ALL & ~BRUIT_EVENT_UPDATE` is every kind but one.
 */
#define BRUIT_EVENT_ALL 4294967295

/** Bits of bruit_event.changed: the member's state differs from `before`. */
#define BRUIT_CHANGED_STATE 1

/** The metadata differs. */
#define BRUIT_CHANGED_META 2

/** The address differs. */
#define BRUIT_CHANGED_ADDRESS 4

/** The member is another run of the same name. */
#define BRUIT_CHANGED_EPOCH 8

/** The member refuted a suspicion or another claim about it. */
#define BRUIT_CHANGED_INCARNATION 16

/**
 * Longest topic, in bytes, without the NUL. It will always be 64.
 *
 * "*" alone stands for all topics. Do not use '*' in the name of a topic, and do not use names that begin with
 * "bruit/": later versions may give them a meaning.
 */
#define BRUIT_TOPIC_MAX 64

/**
 * bruit_node_send(): the message is delivered once and in order, and sent again if a connection breaks. Without this
 * flag the message is one datagram, which may be lost.
 */
#define BRUIT_RELIABLE 1

/** Reliable, and BRUIT_EVENT_RECEIPT reports that the member has the message. */
#define BRUIT_RECEIPT 2

/** The call waits while a queue is full, instead of returning BRUIT_E_BUSY. */
#define BRUIT_WAIT 4

/** bruit_node_broadcast(): this node's own callbacks receive the message as well. */
#define BRUIT_LOOPBACK 8

/**
 * bruit_node_broadcast(): delivered in the order in which this node sent them, per topic. BRUIT_EVENT_GAP reports what
 * was lost.
 */
#define BRUIT_ORDERED 16

/** bruit_node_on_message_with(): the callback first receives the broadcasts that the cluster still keeps. */
#define BRUIT_HISTORY 64

/**
 * A bruit_validate_fn returns it to accept a broadcast for this node only: it is delivered here, and neither passed on
 * nor kept for other members.
 */
#define BRUIT_VALIDATE_HERE 2

/** bruit_message.flags: the sender waits for a reply, which bruit_message_reply() sends. */
#define BRUIT_MESSAGE_REQUEST 1

/** The message was delivered once and in order. */
#define BRUIT_MESSAGE_RELIABLE 2

/** The message was sent to all members. */
#define BRUIT_MESSAGE_BROADCAST 4

/**
 * The message is a query to many members. It has BRUIT_MESSAGE_REQUEST as well. The sender gathers the answers for a
 * short time.
 */
#define BRUIT_MESSAGE_QUERY 8

/** bruit_query.flags: each member confirms that it received the query, whether it answers or not (BRUIT_ANSWER_HEARD). */
#define BRUIT_ACKS 32

/** bruit_answer.kind: a member answered, or reports why it does not. */
#define BRUIT_ANSWER_REPLY 1

/** A member confirms that it received the query, with BRUIT_ACKS. */
#define BRUIT_ANSWER_HEARD 2

/** The last call of the callback: the query is over. */
#define BRUIT_ANSWER_END 3

/** bruit_node_open_stream(): data is compressed on the network, in both directions, if that makes it shorter. */
#define BRUIT_COMPRESS 32

/** bruit_stream_fd(): a descriptor that is readable when bruit_stream_read() would not wait. */
#define BRUIT_STREAM_READ 0

/** bruit_stream_fd(): a descriptor that is readable, not writable, when bruit_stream_write() would not wait. */
#define BRUIT_STREAM_WRITE 1

/**
 * bruit_gossip.kind: a round. This node has sent news of members to some others. News also travels in other packets,
 * without a round.
 */
#define BRUIT_GOSSIP_ROUND 1

/**
 * This node has compared its members and their metadata with another member, and the two have exchanged what differed.
 * Members do this by themselves, and in bruit_node_sync().
 */
#define BRUIT_GOSSIP_EXCHANGE 2

/** The callback was too slow, and has missed `count` of these. */
#define BRUIT_GOSSIP_MISSED 3

/** bruit_member.state: the member answers. There are these four states, and no version will add one. */
#define BRUIT_MEMBER_ALIVE 1

/** The member did not answer a probe, and may still refute the suspicion. */
#define BRUIT_MEMBER_SUSPECT 2

/** The member did not refute the suspicion in time, and is considered dead. */
#define BRUIT_MEMBER_DEAD 3

/** The member left gracefully. */
#define BRUIT_MEMBER_LEFT 4

/** A bit of bruit_member.flags: the member is this node itself. */
#define BRUIT_MEMBER_LOCAL 1

/** A bit of bruit_member.flags: the member is a neighbour of this node in the overlay. */
#define BRUIT_MEMBER_NEIGHBOUR 2

/** Longest node name, in bytes, without the NUL. */
#define BRUIT_NAME_MAX 255

/** How many bytes the text of a number, a truth value or a time takes at most, with its NUL. */
#define BRUIT_META_TEXT_MAX 32

/** bruit_group_change.kind: the member is in the group now. A restarted member has left, and then joined. */
#define BRUIT_GROUP_JOINED 1

/** The member is not in the group any more: it died or left, or its metadata has changed. `member` says which. */
#define BRUIT_GROUP_LEFT 2

/** The metadata or the address of a member of the group has changed. */
#define BRUIT_GROUP_UPDATED 3

/** A bit of `flags`: the call concerns the keys of all members, and not only those of this node. */
#define BRUIT_KEYS_EVERYWHERE 1

/** bruit_entry.kind: the key has this value now. */
#define BRUIT_ENTRY_PUT 1

/** bruit_data_on_entry(): the key was deleted, or its value has expired. */
#define BRUIT_ENTRY_GONE 2

/**
 * bruit_data_on_entry(): all that was there has been reported, with what the other members had. From now on changes
 * are reported. There is no key.
 */
#define BRUIT_ENTRY_READY 3

/**
 * bruit_data_on_entry(): it is not known any more what has changed since the position `from`. Forget what earlier
 * calls reported: all that is there follows. There is no key. With BRUIT_DATA_LOG: events are missing at this place.
 * `number` says how many; 0: this is unknown.
 */
#define BRUIT_ENTRY_GAP 4

/** A bit of bruit_entry.flags: this node wrote the value. With BRUIT_IS_HELD: this handle holds the key. */
#define BRUIT_IS_OWN 1

/** BRUIT_DATA_AGREED: `member` holds the key, by bruit_data_claim(). `number` is its fence. */
#define BRUIT_IS_HELD 2

/**
 * BRUIT_DATA_AGREED: the value was written before a majority of the voters was lost. Later writes may have been lost
 * with them.
 */
#define BRUIT_IS_OLD 4

/** As a length, for the functions bruit_data_*(): the data is a text, and ends at its NUL. */
#define BRUIT_TEXT ((size_t)-1)

/** A kind of collection: keys with values. If members write a key at the same time, the later write wins. */
#define BRUIT_DATA_MAP 1

/** Elements without values. If one member adds an element while another one deletes it, it stays. */
#define BRUIT_DATA_SET 2

/**
 * Keys with numbers, to which members add. No addition is lost, also if its member dies. With the option "window" it is
 * a rate: a number has only what was added in this time.
 */
#define BRUIT_DATA_COUNTER 3

/**
 * Events, each with a topic. Every member that has the log open gets every event once, and never before an event that
 * its writer had read. docs/guides/event-log.md has more.
 */
#define BRUIT_DATA_LOG 4

/**
 * Keys with values that a majority of the voters (the option "quorum") decides about: each write is final when the
 * call returns, a value can be replaced only if nobody else has changed it (BRUIT_WRITE_IF), and a member can hold a
 * key alone (bruit_data_claim()). Without a majority nothing changes. docs/guides/locks.md has more.
 */
#define BRUIT_DATA_AGREED 5

/** A text that members edit together, with the functions bruit_text_*(). It has no keys. */
#define BRUIT_DATA_TEXT 6

/** bruit_write.flags: deletes the key. */
#define BRUIT_WRITE_DELETE 1

/**
 * bruit_write.flags, with BRUIT_WRITE_DELETE: deletes all keys that begin with `key`. This is also for counters: what this
 * node sees goes. If another member adds to a number at the same time, all that this member has added there stays.
 */
#define BRUIT_WRITE_PREFIX 8

/**
 * bruit_write.flags, with BRUIT_DATA_AGREED: writes only if the key still has `version`. Of several members that try
 * it at the same time one succeeds.
 */
#define BRUIT_WRITE_IF 2

/**
 * bruit_write.flags: writes only if the key still has `version` in this node's copy. This is no lock: if another
 * member writes the key at the same time, both calls succeed, and the later write wins.
 */
#define BRUIT_WRITE_IF_LOCAL 4

/**
 * bruit_data_wait(): until more than half of the members that have the collection open have the write, this node
 * included, as far as it knows them.
 */
#define BRUIT_MAJORITY (-1)

/** bruit_data_wait(): until all members that have the collection open have the write, as far as this node knows them. */
#define BRUIT_ALL (-2)

/** bruit_data_compare(): both are the same event. */
#define BRUIT_SAME 0

/** The member that wrote `other` had `event` then. */
#define BRUIT_BEFORE 1

/** The member that wrote `event` had `other` then. */
#define BRUIT_AFTER 2

/** Neither writer had the other event. */
#define BRUIT_CONCURRENT 3

/** bruit_data_choose_by(): any member. This is the default. */
#define BRUIT_CHOOSE_ANY 0

/** One member after the other, in the order of their names. */
#define BRUIT_CHOOSE_ROBIN 1

/** The member with which nothing was exchanged for the longest time. */
#define BRUIT_CHOOSE_OLDEST 2

/** Mostly the member that has answered best. Each of the others gets its turn as well. */
#define BRUIT_CHOOSE_RELIABLE 3

/** bruit_activity.kind, and a bit for bruit_data_on_activity(): this node has added an event. */
#define BRUIT_ACTIVITY_CREATED 1

/** An event has come from another member, and is in the store now. */
#define BRUIT_ACTIVITY_RECEIVED 2

/** This node has exchanged events with another member, in the background or by bruit_data_exchange(). */
#define BRUIT_ACTIVITY_EXCHANGED 4

/** The callback was too slow, and has missed `missed` of these. It is reported whatever the bits say. */
#define BRUIT_ACTIVITY_MISSED 8

/** bruit_record.len: the record was there, and cannot be read any more. */
#define BRUIT_DAMAGED ((size_t)-1)

/** bruit_node_cut(): only what the first node sends is lost. */
#define BRUIT_CUT_ONE_WAY 1

/**
 * The settings of a node. bruit_node_new() copies them, so a configuration can be changed, used again and freed at any
 * time. Several threads may use it.
 *
 * The pointer is a token, not an address. Calls with NULL, a freed configuration or garbage return BRUIT_E_HANDLE.
 */
typedef struct bruit_config bruit_config;

/**
 * A collection that members share: a map, a set, a counter, an event log or agreed keys. Each member has a copy of it,
 * so reading needs no network. A write is in this node's copy when the call returns, and reaches the others at once
 * afterwards. With BRUIT_DATA_AGREED a write is decided when the call returns, and copies follow.
 *
 * The functions are the same for all kinds. With BRUIT_DATA_LOG the key is the topic of an event, and the value is its
 * data: bruit_data_put() adds an event, and bruit_data_on_entry() or bruit_data_follow() reads events. A call that a
 * kind does not have returns BRUIT_E_UNSUPPORTED.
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
 * The pointer is a token, not an address. Calls with NULL, a closed collection or garbage return BRUIT_E_HANDLE. The
 * handle may outlive its node. Then the copy can still be read, and writing returns BRUIT_E_STATE.
 */
typedef struct bruit_data bruit_data;

/**
 * The entries of a collection at one moment. A snapshot never changes. Several threads may use it at once, and it may
 * outlive its node.
 */
typedef struct bruit_entries bruit_entries;

/**
 * The members that have some tags, as of the last bruit_group_update(), with a pointer of the application for each.
 *
 * Make a group with bruit_group_new() and free it with bruit_group_free(). Several threads may use it at once.
 */
typedef struct bruit_group bruit_group;

/**
 * The keys that members report. Free it with bruit_keys_free(). Several threads may use it at once, and it may outlive
 * its node.
 */
typedef struct bruit_keys bruit_keys;

/** Private data of bruit behind a bruit_member. */
typedef struct bruit_member_data bruit_member_data;

/**
 * All members at one moment. A snapshot never changes and is sorted by name. Snapshots of the same view share their
 * data.
 *
 * Take a snapshot with bruit_node_members() and free it with bruit_members_free(). Several threads may use it at once,
 * and it may outlive its node.
 */
typedef struct bruit_members bruit_members;

/**
 * One member of one cluster. All functions are thread-safe.
 *
 * The pointer is a token, not an address. Calls with NULL, a freed node or garbage return BRUIT_E_HANDLE. In a child
 * process that was forked after bruit_node_start(), every call returns BRUIT_E_FORKED.
 */
typedef struct bruit_node bruit_node;

/**
 * Says which members own a key, as of one snapshot. It never changes. Members with equal snapshots agree without a
 * message, and when a member ends, only its own keys move. docs/guides/groups.md says what is promised.
 *
 * Make a ring with bruit_ring_new() and free it with bruit_ring_free(). Several threads may use it at once, and it may
 * outlive its snapshot.
 */
typedef struct bruit_ring bruit_ring;

/**
 * Threads that nodes can share. Many nodes in one process then need two threads together, instead of two each. See
 * bruit_config_set_runtime(). Several threads may use a runtime.
 *
 * The pointer is a token, not an address. Calls with NULL, a freed runtime or garbage return BRUIT_E_HANDLE.
 */
typedef struct bruit_runtime bruit_runtime;

/**
 * A byte stream between two members, in both directions. One thread may read it while another thread writes it. The
 * handle may outlive its node, and the stream has ended then.
 *
 * The pointer is a token, not an address. Calls with NULL, a closed stream or garbage return BRUIT_E_HANDLE.
 */
typedef struct bruit_stream bruit_stream;

/** One error code, for programs and language bindings that list them all. */
typedef struct bruit_err_desc {
    /** sizeof(bruit_err_desc). An element of an array: this struct never grows. */
    uint32_t size;
    /** BRUIT_OK or BRUIT_E_*. */
    int32_t code;
    /** "E_TIMEOUT" */
    const char *name;
    /** The text that bruit_strerror() returns. */
    const char *text;
} bruit_err_desc;

/** The description of an option. No pointer is NULL. A text that does not apply is "". */
typedef struct bruit_option_desc {
    /** sizeof(bruit_option_desc). An element of an array: this struct never grows. */
    uint32_t size;
    /** One of BRUIT_OPTION_TEXT, … */
    uint32_t kind;
    /** Bits: BRUIT_OPTION_LIVE. */
    uint32_t flags;
    /** 0. */
    uint32_t reserved;
    /** The name that bruit_config_set() takes. */
    const char *key;
    /** The unit of its numbers. */
    const char *unit;
    /** Default in profile "lan", which is the default profile. */
    const char *lan;
    /** Default in profile "wan". */
    const char *wan;
    /** Default in profile "local". */
    const char *local;
    /** Smallest and largest value. */
    const char *bounds;
    /** The allowed words, separated by blanks (BRUIT_OPTION_CHOICE). */
    const char *choices;
    /** Where the default comes from. */
    const char *source;
    /** What the option does. */
    const char *doc;
    /** Its chapter in the documentation. */
    const char *group;
} bruit_option_desc;

/**
 * Receives one line of the log. `target` is the part of bruit that wrote the line. Both texts are valid during the
 * call only.
 *
 * For each node the callback gets one line at a time. It runs on bruit's dispatcher thread, in bruit_node_dispatch(),
 * or in the call of the application that caused the line. The protocol never waits for it. The callback may make the
 * same calls as a bruit_event_fn. Lines that arrive faster than it takes them are dropped and counted.
 */
typedef void (*bruit_log_fn)(int level, const char *target, const char *text, void *user);

/**
 * Frees the user data of a callback. bruit calls it exactly once, on any thread, after the last call of the callback
 * has returned and when no further call can follow. If the registration failed, bruit does not call it, and the data
 * is still yours.
 */
typedef void (*bruit_free_fn)(void *user);

/** A key and its value. */
typedef struct bruit_kv {
    /** sizeof(bruit_kv), or 0, the same in all elements of an array. This struct never grows. */
    uint32_t size;
    /** 1 to 255 bytes of text without control characters and '='. */
    const char *key;
    /** Any bytes; NULL deletes the key. */
    const void *value;
    /** Bytes of `value`. Ignored if `value` is NULL. */
    size_t len;
} bruit_kv;

/** One member as it was when the snapshot or event was made. It belongs to that snapshot or event and is freed with it. */
typedef struct bruit_member {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** BRUIT_MEMBER_ALIVE, _SUSPECT, _DEAD or _LEFT. */
    uint32_t state;
    /** Bits: BRUIT_MEMBER_LOCAL, BRUIT_MEMBER_NEIGHBOUR. */
    uint32_t flags;
    /** UDP and TCP port. 0 if the address has none, which can happen in later versions only. */
    uint32_t port;
    /** Unique in the cluster; 1 to BRUIT_NAME_MAX bytes of UTF-8. */
    const char *name;
    /**
     * The address that others reach the member at: "10.0.0.7:18946", "[fd00::7]:18946". Later versions may have other
     * forms. `ip` and `port` are its parts.
     */
    const char *address;
    /** The IP address alone: "10.0.0.7", "fd00::7"; "" if the address has none. */
    const char *ip;
    /** Distinguishes the runs of one name. A later run has a higher epoch. */
    uint64_t epoch;
    /** How many suspicions the member refuted in this run. */
    uint64_t incarnation;
    /** How long the member has been in `state`, by this node's clock; 0 in events. */
    uint64_t state_age_ms;
    /** Smoothed round-trip time of probes; 0 if unknown, as in events. */
    uint64_t rtt_us;
    /** The version of bruit's protocol that the member speaks. */
    uint32_t protocol;
    /** The member's option "app_version". */
    uint32_t app_version;
    /** For bruit_member_meta() and similar functions. */
    const bruit_member_data *data;
} bruit_member;

/**
 * One event. Fields that do not apply are 0 or NULL.
 *
 * Events about one member arrive in order. They are about other members, except BRUIT_EVENT_CONFLICT, _LEAVE_DONE and
 * _FATAL, which are about this node. Membership events are never lost. If the application falls behind, the events
 * about one member are merged, and `changed` and `before` then cover all of them.
 */
typedef struct bruit_event {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** One of BRUIT_EVENT_*. */
    uint32_t kind;
    /** Bits BRUIT_CHANGED_*: how `member` differs from `before`. */
    uint32_t changed;
    /** Bits; none are defined yet. */
    uint32_t flags;
    /** The version of the view that contains this event, to compare with bruit_members_view(). */
    uint64_t view;
    /** The member as it is now. */
    const bruit_member *member;
    /** The member as it was; NULL for BRUIT_EVENT_JOIN. */
    const bruit_member *before;
    /**
     * JOINED: the number of the bruit_node_join() call on this node, in the order in which the calls began. RECEIPT: the
     * number that bruit_node_submit() gave. GAP: the sequence number of the first broadcast that was missed. Others: 0.
     */
    uint64_t id;
    /** A number (JOINED, OVERFLOW, GAP): see the kinds. */
    uint64_t count;
    /** BRUIT_OK or an error code. */
    int32_t status;
    /** An explanation for people. */
    const char *text;
} bruit_event;

/**
 * Receives events. `event` and everything that it points to are valid during the call only.
 *
 * bruit makes one call at a time for each node. In dispatch mode "thread" the call comes on the dispatcher thread of
 * the runtime, in mode "manual" on the thread that calls bruit_node_dispatch(). bruit holds no lock during the call.
 *
 * A callback may call every function, but not wait for itself. For its own node these calls return BRUIT_E_DEADLOCK:
 * bruit_node_free(), bruit_node_dispatch(), bruit_node_wait(), bruit_node_stop() with a timeout, bruit_node_request()
 * to the node itself, and bruit_node_send() to the node itself with BRUIT_WAIT if its queue is full. A C++ exception
 * or a longjmp must not leave the callback.
 */
typedef void (*bruit_event_fn)(const bruit_event *event, void *user);

/** A message to send. Set it to zeros, then set `size`, before you fill it in. */
typedef struct bruit_out {
    /** sizeof(bruit_out). */
    uint32_t size;
    /** Bits BRUIT_RELIABLE, BRUIT_RECEIPT. */
    uint32_t flags;
    /** The name of the only receiver. Set exactly one of `member`, `tag` and `members`. */
    const char *member;
    /** "key" or "key=value": send to all other members that are alive and have this metadata. */
    const char *tag;
    /** The names of several receivers. */
    const char *const *members;
    /** How many names `members` has. */
    size_t member_count;
    /** Receives BRUIT_OK or an error for each of `members`. Needs room for `member_count`. May be NULL. */
    int *statuses;
    /** Receives the number of each receipt, with BRUIT_RECEIPT. Needs room for `member_count`. May be NULL. */
    uint64_t *ids;
    /** At most BRUIT_TOPIC_MAX bytes; NULL is "", the default topic. */
    const char *topic;
    /** The contents. */
    const void *data;
    /** Bytes of `data`. */
    size_t len;
    /** bruit_node_request_start(): how long to wait for the reply; -1 = for ever. */
    int timeout_ms;
    /**
     * Receives BRUIT_OK or an error. With `tag` or `members`: for how many members the message is queued, or an error if it
     * is queued for none.
     */
    int status;
    /** Receives the number of the receipt, with BRUIT_RECEIPT. */
    uint64_t id;
} bruit_out;

/**
 * A message from a member, or the reply to a request. Valid during the callback that receives it. bruit_message_ref()
 * keeps it for longer.
 */
typedef struct bruit_message {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** Bits BRUIT_MESSAGE_*. */
    uint32_t flags;
    /** The name of the member that sent it. */
    const char *sender;
    /** The sender's epoch, as in bruit_member; 0 for a reply. */
    uint64_t epoch;
    /** The topic; "" for a reply. */
    const char *topic;
    /** The contents. */
    const void *data;
    /** Bytes of `data`. */
    size_t len;
    /** The number that the sender's call returned: of a broadcast, a request or a receipt; 0 if it returned none. */
    uint64_t number;
    /** When a broadcast or a query was sent, in milliseconds since 1970 by this machine's clock; 0 for others. */
    uint64_t sent_ms;
    /** When the message arrived here. 0 for a reply. */
    uint64_t received_ms;
} bruit_message;

/**
 * Receives the reply to a request. If `status` is BRUIT_OK, `reply` is the reply. Otherwise `reply` is NULL, `status`
 * is the error, and `text` explains it. The rules are those of bruit_event_fn. If the node stops first, the callback
 * is not called, but `user` is freed all the same. So only the bruit_free_fn tells for certain that a request is over.
 */
typedef void (*bruit_reply_fn)(int status, const bruit_message *reply, const char *text, void *user);

/**
 * Receives messages. `message` is valid during the call only, unless bruit_message_ref() keeps it. The rules are those
 * of bruit_event_fn.
 */
typedef void (*bruit_message_fn)(const bruit_message *message, void *user);

/**
 * Validates a broadcast before this node passes it on: 1 accepts it, BRUIT_VALIDATE_HERE accepts it for this node only,
 * and 0 rejects it. Negative numbers reject it as well, so that the callback can return an error code of bruit. Return
 * no other number: it is treated as 1.
 * The rules are those of bruit_message_fn.
 */
typedef int (*bruit_validate_fn)(const bruit_message *message, void *user);

/** A query to all other members, or to some. Set it to zeros, then set `size`, before you fill it in. */
typedef struct bruit_query {
    /** sizeof(bruit_query). */
    uint32_t size;
    /** Bits BRUIT_ACKS, BRUIT_LOOPBACK. */
    uint32_t flags;
    /** At most BRUIT_TOPIC_MAX bytes; NULL is "", the default topic. */
    const char *topic;
    /** The contents. */
    const void *data;
    /** Bytes of `data`. */
    size_t len;
    /** The names of the members to ask. None: all members. */
    const char *const *names;
    /** How many names `names` has. */
    size_t name_count;
    /** Ask only members with all of this metadata, each "key" or "key=value". */
    const char *const *tags;
    /** How many texts `tags` has. */
    size_t tag_count;
    /** How long to wait for answers. 0: the usual time in a cluster of this size (option "query_timeout_mult"). */
    int timeout_ms;
    /** How many other members pass on a copy of each answer: 0 to 8. It helps if packets get through in one direction only. */
    uint32_t relay;
} bruit_query;

/** One result of a query. Valid during the callback that receives it. */
typedef struct bruit_answer {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** BRUIT_ANSWER_*. */
    uint32_t kind;
    /** The member that answered; "" at the end. */
    const char *sender;
    /** The answer, which bruit_message_ref() keeps; NULL if there is none. */
    const bruit_message *reply;
    /**
     * BRUIT_OK or an error. BRUIT_ANSWER_REPLY: why the member gave no answer, as bruit_node_request() would return it.
     * BRUIT_ANSWER_END: BRUIT_E_TIMEOUT if some members did not answer in time, or BRUIT_E_CANCELED.
     */
    int status;
    /** Always 0. */
    uint32_t reserved;
    /** An explanation of `status`, or "". */
    const char *text;
    /** At the end: how many members were asked, as far as this node knew them. */
    size_t asked;
    /** At the end: how many members answered, also with an error. */
    size_t answered;
    /** At the end: how many members confirmed the query. */
    size_t heard;
    /** At the end: how many members died or left before they answered. */
    size_t gone;
} bruit_answer;

/**
 * Receives the results of a query: the answers, and then BRUIT_ANSWER_END. The rules are those of bruit_event_fn. If
 * the node stops first, the callback is not called again, but `user` is freed all the same. So only the bruit_free_fn
 * tells for certain that a query is over.
 */
typedef void (*bruit_query_fn)(const bruit_answer *answer, void *user);

/**
 * Receives a stream that a member opened. The application owns the stream and closes it with bruit_stream_close(), in
 * the callback or later on any thread. The rules are those of bruit_event_fn. A callback that reads the stream to its
 * end delays all other callbacks.
 */
typedef void (*bruit_stream_fn)(bruit_stream *stream, void *user);

/** What bruit_node_sync() has exchanged with a member. Set `size` before the call. */
typedef struct bruit_synced {
    /** sizeof(bruit_synced). */
    uint32_t size;
    /** 0. */
    uint32_t reserved;
    /** How many changes of members and their metadata this node has learned, also from others in that time. */
    uint64_t learned;
    /** How many members this node knew better than the other one. */
    uint64_t told;
    /** How many broadcasts arrived that this node had missed. */
    uint64_t broadcasts;
    /** How many microseconds it took. */
    uint64_t took_us;
    /** The name of the member. */
    char member[256];
} bruit_synced;

/**
 * What a node knows of its dealings with a member: see bruit_node_about(). Set `size` before the call. The counts begin
 * anew when the member restarts. They contain requests, replies and answers, and what shared collections and event logs
 * exchange. Byte streams count with their bytes only.
 */
typedef struct bruit_about {
    /** sizeof(bruit_about). */
    uint32_t size;
    /** From 100 down to 0. A ping without a direct answer in time takes 5, and each answer adds 1. With detector = phi, silences and heartbeats count instead. */
    uint32_t reliability;
    /** How many milliseconds ago the last packet of the member arrived, within a quarter of a second. -1: none has arrived since the member is listed. */
    int64_t heard_ms;
    /** The smoothed round-trip time in microseconds; 0 if unknown. */
    uint64_t rtt_us;
    /** How suspicious the member's silence is. -1 unless detector = phi. */
    double phi;
    /** Messages to the member. */
    uint64_t messages_sent;
    /** The size of their topics and data. */
    uint64_t bytes_sent;
    /** Messages from the member. */
    uint64_t messages_received;
    /** The size of their topics and data. */
    uint64_t bytes_received;
    /** Messages that the member has not acknowledged yet. Those in datagrams never wait. */
    uint64_t messages_queued;
    /** The size of their topics and data. */
    uint64_t bytes_queued;
} bruit_about;

/**
 * What the gossip of a node has done: see bruit_node_on_gossip(). Valid during the callback that receives it. Fields that
 * do not apply are 0.
 */
typedef struct bruit_gossip {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** One of BRUIT_GOSSIP_*. */
    uint32_t kind;
    /** The names of the members that the news went to, or of the one that this node has exchanged with. */
    const char *const *members;
    /** How many names there are. */
    size_t member_count;
    /** BRUIT_GOSSIP_ROUND: how many pieces of news went to them, over all packets. _EXCHANGE: how many members this node knew better than the other one. */
    uint64_t sent;
    /** BRUIT_GOSSIP_EXCHANGE: how many changes of members and their metadata this node has learned, also from others in that time. */
    uint64_t received;
    /** BRUIT_GOSSIP_EXCHANGE: how many broadcasts arrived that this node had missed. */
    uint64_t broadcasts;
    /** BRUIT_GOSSIP_ROUND: the size of the packets. */
    uint64_t bytes;
    /** BRUIT_GOSSIP_EXCHANGE: how many microseconds it took. */
    uint64_t took_us;
    /** BRUIT_GOSSIP_MISSED: how many. */
    uint64_t count;
    /** BRUIT_GOSSIP_EXCHANGE: BRUIT_OK, or why it has ended early: BRUIT_E_TIMEOUT, BRUIT_E_UNREACHABLE. */
    int32_t status;
    /** 0. */
    uint32_t reserved;
} bruit_gossip;

/** Receives what the gossip of a node does. The rules are those of bruit_event_fn. */
typedef void (*bruit_gossip_fn)(const bruit_gossip *gossip, void *user);

/** A change of one key of one member's metadata. */
typedef struct bruit_meta_change {
    /** sizeof(bruit_meta_change) of the library. */
    uint32_t size;
    /** Always 0. */
    uint32_t reserved;
    /** The name of the member. */
    const char *member;
    const char *key;
    /** The new value, and a NUL byte after it. NULL: the member has deleted the key, or is dead or has left. */
    const void *value;
    /** Bytes of `value`. */
    size_t len;
    /** The value before, and a NUL byte after it. NULL: the key is new. */
    const void *before;
    /** Bytes of `before`. */
    size_t before_len;
} bruit_meta_change;

/** Receives changes of metadata. `change` is valid during the call only. The rules are those of bruit_event_fn. */
typedef void (*bruit_meta_fn)(const bruit_meta_change *change, void *user);

/** A member that wants to join the cluster. Valid during the callback that receives it. */
typedef struct bruit_joiner {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** 0. */
    uint32_t reserved;
    /** The member as it describes itself: its name, its address, its metadata. */
    const bruit_member *member;
} bruit_joiner;

/** Decides about a joiner: 1 accepts it, and any other number refuses it. The rules are those of bruit_event_fn. */
typedef int (*bruit_join_fn)(const bruit_joiner *joiner, void *user);

/** What a bruit_search_fn is asked to find. Valid during the callback that receives it. */
typedef struct bruit_search {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** 0. */
    uint32_t reserved;
    /** The name whose addresses are wanted. "" for seeds. */
    const char *host;
} bruit_search;

/**
 * Finds addresses, and passes each to bruit_search_add(). Returns BRUIT_OK, or an error code if it has failed: then no
 * address is used, and bruit logs the code, and asks again later.
 *
 * It may take its time, because it runs on a thread of its own, beside other callbacks. It may make the same calls as a
 * bruit_event_fn.
 */
typedef int (*bruit_search_fn)(const bruit_search *search, void *user);

/**
 * Connects to a member. `address` is the one that the member advertises, such as "10.0.0.7:7000". Returns the descriptor
 * of a connected stream socket, which then belongs to bruit. Returns -1 if it cannot connect, with the reason in errno.
 * ECONNREFUSED says that no member listens there.
 *
 * It may block, because it runs on a thread of its own, beside other callbacks. It may make the same calls as a
 * bruit_event_fn.
 */
typedef int (*bruit_dial_fn)(const char *address, void *user);

/**
 * Carries a packet of a node to the node that advertises `address`, such as "10.0.0.7:7000", where somebody passes it to
 * bruit_node_deliver(). `packet` is valid during the call. A packet may be lost, repeated or late, but not divided.
 *
 * It may block, because it runs on a thread of its own, for one packet after another. It may make the same calls as a
 * bruit_event_fn.
 */
typedef void (*bruit_send_fn)(const char *address, const void *packet, size_t len, void *user);

/** One change of a group. Valid during the callback that receives it. */
typedef struct bruit_group_change {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** BRUIT_GROUP_JOINED, _LEFT or _UPDATED. */
    uint32_t kind;
    /** The member, without `state_age_ms` and `rtt_us`. */
    const bruit_member *member;
    /**
     * A pointer that the group keeps for the member until it has left: `*change->data = connect_to(change->member)`.
     * NULL at first. bruit never reads what it points to.
     */
    void **data;
} bruit_group_change;

/** Receives the changes of a group. */
typedef void (*bruit_group_fn)(const bruit_group_change *change, void *user);

/**
 * The keys of one member. A number stands for each key. It is the same at all members of a cluster and reveals nothing
 * about the key.
 */
typedef struct bruit_member_keys {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** 1, or 0 if the member did not answer in time. It may have made the change all the same. */
    uint32_t answered;
    /** The name of the member. */
    const char *name;
    /** The numbers of the keys that the member opens packets with. */
    const uint64_t *keys;
    /** How many numbers `keys` has. */
    size_t count;
    /** The number of the key that the member seals packets with. 0: it sends in clear, or did not answer. */
    uint64_t seals;
} bruit_member_keys;

/** One key of a collection, or one event of a log. It never changes, and may outlive the collection and the node. */
typedef struct bruit_entry {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** BRUIT_ENTRY_*. */
    uint32_t kind;
    /** Bits BRUIT_IS_*. */
    uint32_t flags;
    /** Always BRUIT_OK. */
    int32_t status;
    /** The key, the element of a set, or the topic of an event. A NUL follows it, which `key_len` does not count. Never NULL. */
    const void *key;
    /** The value, the data of an event, or "". A NUL follows it, which `len` does not count. Never NULL. */
    const void *value;
    /** Bytes of `key`. */
    size_t key_len;
    /** Bytes of `value`. */
    size_t len;
    /** The member that wrote the value, or one that added to the counter; "" if unknown. BRUIT_IS_HELD: the holder. */
    const char *member;
    /** BRUIT_DATA_COUNTER: the sum of all that members have added. With BRUIT_IS_HELD: the fence of the holder. BRUIT_ENTRY_GAP: how many events are missing. */
    int64_t number;
    /** The version of the value, the same at all members. A later write has a higher one. BRUIT_DATA_LOG: the event's number among those of its `writer`. */
    uint64_t version;
    /** In a callback: from here a later bruit_data_on_entry() goes on. 0 stands for the beginning. */
    uint64_t position;
    /** BRUIT_DATA_LOG: a random number of the member's copy that wrote the event. With `version` it names the event: the same at all members, and never used twice. Otherwise 0. */
    uint64_t writer;
    /** BRUIT_DATA_LOG: when the event was written, in milliseconds since 1970, by the clock of its member. Otherwise 0. */
    uint64_t created_ms;
} bruit_entry;

/** One write of several. Set it to zeros, then set `size`, before you fill it in. */
typedef struct bruit_write {
    /** sizeof(bruit_write). */
    uint32_t size;
    /** Bits BRUIT_WRITE_*. */
    uint32_t flags;
    /** The key, the element of a set, or the topic of an event. */
    const void *key;
    /** BRUIT_DATA_MAP, BRUIT_DATA_AGREED: the value. BRUIT_DATA_LOG: the data of the event. */
    const void *value;
    /** Bytes of `key`, or BRUIT_TEXT. */
    size_t key_len;
    /** Bytes of `value`, or BRUIT_TEXT. */
    size_t len;
    /** BRUIT_DATA_COUNTER: is added. */
    int64_t number;
    /** With BRUIT_WRITE_IF or BRUIT_WRITE_IF_LOCAL: the version that the key must have; 0: it must not be there. */
    uint64_t version;
    /** The value or element expires after this time; 0: never. */
    uint64_t ttl_ms;
} bruit_write;

/**
 * Receives the entries of a collection, and its changes. `entry` is valid during the call only, unless
 * bruit_entry_ref() keeps it. The rules are those of bruit_event_fn.
 */
typedef void (*bruit_entry_fn)(const bruit_entry *entry, void *user);

/** What two members have exchanged. Before bruit_data_exchange() set its `size`. */
typedef struct bruit_exchange {
    /** sizeof(bruit_exchange). */
    uint32_t size;
    /** 0. */
    uint32_t reserved;
    /** How many events, or entries of a collection, have come from the other member and were new here. */
    uint64_t received;
    /** How many have gone to it. In the background a collection may also send entries that the other member has. */
    uint64_t sent;
    /** How long it took, in nanoseconds. */
    uint64_t took_ns;
    /** The name of the other member. */
    char member[256];
} bruit_exchange;

/** What has happened in an event log. Valid during the callback that receives it. */
typedef struct bruit_activity {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** One of BRUIT_ACTIVITY_*. */
    uint32_t kind;
    /** BRUIT_ACTIVITY_EXCHANGED: BRUIT_OK, or why it has ended early. Otherwise BRUIT_OK. */
    int32_t status;
    /** 0. */
    uint32_t reserved;
    /** BRUIT_ACTIVITY_CREATED, _RECEIVED: the event, which has no `position`. bruit_entry_ref() keeps it. Otherwise NULL. */
    const bruit_entry *event;
    /** BRUIT_ACTIVITY_RECEIVED: the member that sent the event: its writer, or one that was asked for missing events. BRUIT_ACTIVITY_EXCHANGED: the other member. Otherwise "". */
    const char *member;
    /** BRUIT_ACTIVITY_EXCHANGED: what was exchanged. Otherwise NULL. */
    const bruit_exchange *exchange;
    /** BRUIT_ACTIVITY_RECEIVED: when the event was stored, in milliseconds since 1970, by the clock of this node. Otherwise 0. */
    uint64_t at_ms;
    /** BRUIT_ACTIVITY_MISSED: how many. Otherwise 0. */
    uint64_t missed;
} bruit_activity;

/** Receives what happens in a log. The rules are those of bruit_event_fn. */
typedef void (*bruit_activity_fn)(const bruit_activity *activity, void *user);

/** One record of a store, or a value that it keeps. This struct never grows. */
typedef struct bruit_record {
    /** Where it is in the store. A value has none: 0. */
    uint64_t position;
    /** Without bytes it may be NULL. */
    const void *data;
    /** Bytes of `data`, or BRUIT_DAMAGED. */
    size_t len;
} bruit_record;

/**
 * Takes what a store has found. It copies `record`.
 *
 * \param to what the store was given with this function.
 * \return 1: go on; 0: stop.
 */
typedef int (*bruit_found_fn)(void *to, const bruit_record *record);

/**
 * A store of your own for an event log, as bruit_data_open_in() takes it: a table of functions. Set it to zeros, then
 * set `size`, before you fill it in.
 *
 * A store keeps records in the order of their positions, and a few small values by name. It need not know what is in
 * them. Positions use all 64 bits, and may leave some out. What a function was given is valid during the call only.
 *
 * Functions return BRUIT_OK or an error: BRUIT_E_IO, or a number from BRUIT_E_APPLICATION down. If append() fails, the
 * log adds nothing more until it is opened again.
 *
 * bruit calls them on any thread. append(), mend(), cut(), remove() and set() are called one at a time. The others may
 * be called meanwhile, several at once. No function may call one of bruit for the same log.
 */
typedef struct bruit_store {
    /** sizeof(bruit_store). */
    uint32_t size;
    /** 0. */
    uint32_t reserved;
    /** Handed to each function. May be NULL. */
    void *user;
    /** Frees `user` when the log is closed. May be NULL. See bruit_free_fn. */
    bruit_free_fn free_fn;
    /** Tells the position of the first record, and the one after the last. Without records both are the position after the last one that there was, or 0. */
    int (*range)(void *user, uint64_t *first, uint64_t *end);
    /** Adds records. Their positions follow each other. The first is not below the end of range(), and may be above it. All are on disk when this returns. After an error none of them may be read. */
    int (*append)(void *user, const bruit_record *records, size_t count);
    /** Calls found(to, record) for each record from a position on, in order, until it returns 0. */
    int (*read)(void *user, uint64_t from, bruit_found_fn found, void *to);
    /** Forgets all records before a position. It may keep some of the last ones. */
    int (*cut)(void *user, uint64_t before);
    /** Forgets single records, of which some may be gone already. */
    int (*remove)(void *user, const uint64_t *positions, size_t count);
    /** Keeps a value under a name, instead of the one before. It is on disk when this returns. Without bytes: forgets the name. */
    int (*set)(void *user, const char *name, const void *value, size_t len);
    /** Calls found(to, value) once, or not at all if there is no such name. */
    int (*get)(void *user, const char *name, bruit_found_fn found, void *to);
    /** Writes a damaged record again. Returns 1, or 0 if these are not its bytes; then nothing changes. May be NULL, for a store that never finds damage. */
    int (*mend)(void *user, const bruit_record *record);
    /** Says in words why a function returned an error. It is called after that function, on the same thread. The text is copied. May be NULL. */
    const char *(*explain)(void *user, int error);
} bruit_store;

/**
 * Opens a store for bruit_store_check(). Each time that bruit is done with it, it calls free_fn() of the table, which
 * closes the store.
 *
 * \return its table, which is copied before the next call; NULL: the store cannot be opened.
 */
typedef const bruit_store *(*bruit_open_store_fn)(void *user);

/**
 * Names a place in a text, wherever edits move it. It is plain data: copy it, store it, or send it to other members,
 * which all understand it.
 */
typedef struct bruit_anchor {
    uint64_t writer;
    uint32_t number;
    uint32_t offset;
} bruit_anchor;

/** One change of a text: characters are replaced by others. */
typedef struct bruit_edit {
    /** How much of this struct the library filled. */
    uint32_t size;
    /** BRUIT_ENTRY_PUT: a change; BRUIT_ENTRY_READY; BRUIT_ENTRY_GAP. */
    uint32_t kind;
    /** How many characters stand before the change. */
    size_t at;
    /** How many characters after these were deleted. */
    size_t deleted;
    /** What was inserted there, in UTF-8. A NUL follows it, which `len` does not count. Never NULL. */
    const char *inserted;
    /** Bytes of `inserted`. */
    size_t len;
    /** From here a later bruit_text_on_edit() goes on. 0 stands for the beginning. */
    uint64_t position;
} bruit_edit;

/** Receives the changes of a text. `edit` is valid during the call only. The rules are those of bruit_event_fn. */
typedef void (*bruit_edit_fn)(const bruit_edit *edit, void *user);

/**
 * Decides whether this member may lead: 1 for yes, any other number for no. `member` is valid during the call. The rules are those
 * of bruit_event_fn.
 */
typedef int (*bruit_may_lead_fn)(const bruit_member *member, void *user);

/** When a member stands for election. Set it to zeros, then set `size`, before you fill it in. */
typedef struct bruit_candidacy {
    /** sizeof(bruit_candidacy). */
    uint32_t size;
    /** When the lead is free, the candidate with the highest one gets it. */
    uint32_t priority;
    /** This member stands only while it has all of this metadata: each "key", "key=value", or "key*=part of the value". */
    const char *const *tags;
    /** How many texts `tags` has. */
    size_t tag_count;
    /** A member that has the tags is asked as well. NULL: the tags are enough. */
    bruit_may_lead_fn may_lead;
} bruit_candidacy;

/** A counter and its value. */
typedef struct bruit_counter {
    /** sizeof(bruit_counter). The caller sets it in the first element of an array, bruit in the others. */
    uint32_t size;
    /** Bits; none are defined yet. */
    uint32_t flags;
    /** The name that bruit_node_stat() takes. Never freed. */
    const char *name;
    /** What it counts, in English. Never freed. */
    const char *doc;
    /** The count. */
    uint64_t value;
} bruit_counter;

/**
 * The counters of 0.1. They begin at 0 and never decrease, except those that give a current value, such as `links`.
 * This struct never changes: bruit_node_counters() reads later counters as well.
 */
typedef struct bruit_stats {
    /** The caller sets it to sizeof(bruit_stats). It receives how much of the struct the library filled. */
    uint32_t size;
    /** 0. */
    uint32_t reserved;
    /** packets opened and given to the engine */
    uint64_t packets_in;
    /** packets dropped as a whole because one of their frames was malformed */
    uint64_t malformed;
    /** frames dropped because their sender may not send them */
    uint64_t unexpected;
    /** pings and heartbeats from runs that are not members, or no longer */
    uint64_t unknown_sender;
    /** acknowledgements of this node's pings */
    uint64_t acks;
    /** acknowledgements that arrived after their probe had ended */
    uint64_t acks_late;
    /** probes that were acknowledged by stream only: datagrams are lost on that path */
    uint64_t acks_by_stream;
    /** reports of relays that could not reach the target either */
    uint64_t nacks;
    /** probes that got no acknowledgement at all; with detector = phi: silences that reached phi_threshold */
    uint64_t silent;
    /** suspicions that began, raised by this node or by others */
    uint64_t suspicions;
    /** accusations against this node that it refuted */
    uint64_t refutations;
    /** members that were considered dead, by this node or by others */
    uint64_t deaths;
    /** outdated news about members that are dead or have left: this node answered with their current state */
    uint64_t accused_back;
    /** requests for data that got no answer, because their packet had asked for too much already */
    uint64_t answers_cut;
    /** metadata of other members refused because it exceeds 64 KiB or 1,024 keys */
    uint64_t state_refused;
    /** joiners that this node accepted */
    uint64_t joins_accepted;
    /** joiners that this node refused: version, name in use, another `membership`, or the application's decision */
    uint64_t joins_refused;
    /** JOIN frames with a wrong or expired cookie */
    uint64_t cookies_bad;
    /** anti-entropy exchanges that this node began */
    uint64_t exchanges;
    /** parts of the member table sent to new members */
    uint64_t table_pulls;
    /** requests for metadata that this node answered */
    uint64_t state_pulls;
    /** rumors that this node is still spreading, now */
    uint64_t rumors_waiting;
    /** gossip packets not sent because gossip_budget was used up */
    uint64_t gossip_over_budget;
    /** packets not sent because one turn produced more than the outbox holds */
    uint64_t outbox_dropped;
    /** members not listed because max_members was reached */
    uint64_t members_full;
    /** members reported by a node that was out of touch for long: they were probed before they were listed */
    uint64_t probed_first;
    /** times that the driver was late by more than stall_threshold */
    uint64_t stalls;
    /** local health: 0 is healthy (Lifeguard) */
    uint64_t health;
    /** datagrams received */
    uint64_t datagrams_in;
    /** bytes in datagrams received */
    uint64_t datagram_bytes_in;
    /** datagrams handed to the kernel */
    uint64_t datagrams_out;
    /** bytes in datagrams handed to the kernel */
    uint64_t datagram_bytes_out;
    /** datagrams that the kernel did not take */
    uint64_t datagrams_failed;
    /** datagrams received that are larger than any of ours */
    uint64_t datagrams_too_large;
    /** failed receive calls */
    uint64_t receive_errors;
    /** datagrams that the kernel dropped because the receive buffer was full */
    uint64_t receive_overflow;
    /** ICMP messages that no process listens at an address */
    uint64_t unreachable;
    /** other ICMP messages about datagrams that we sent */
    uint64_t path_errors;
    /** stream records received */
    uint64_t records_in;
    /** bytes received on links */
    uint64_t record_bytes_in;
    /** stream records written to links */
    uint64_t records_out;
    /** bytes written to links */
    uint64_t record_bytes_out;
    /** stream records dropped because a queue was full, or because a link ended or could not be made */
    uint64_t records_dropped;
    /** links open now */
    uint64_t links;
    /** links that we opened */
    uint64_t links_dialed;
    /** links that peers opened */
    uint64_t links_accepted;
    /** connections that were refused or could not be made */
    uint64_t links_refused;
    /** links closed because no connection was made, or no valid record arrived, in time */
    uint64_t links_timed_out;
    /** links closed because max_links was reached */
    uint64_t links_evicted;
    /** links closed by errors, ours or the peer's */
    uint64_t links_broken;
    /** connections that could not be accepted: no descriptors or no memory left */
    uint64_t accept_errors;
    /** connections closed at once because too many were open that had not proven their membership */
    uint64_t strangers_refused;
    /** senders whose packets can be opened without deriving a new key, now */
    uint64_t sessions;
    /** look-ups of host names that failed */
    uint64_t names_unresolved;
    /** timers that fired late by more than stall_threshold */
    uint64_t late_ticks;
    /** events queued for the application */
    uint64_t events;
    /** membership events merged into later ones because the application was behind */
    uint64_t events_coalesced;
    /** events dropped because the inbox or a queue was full */
    uint64_t events_dropped;
    /** panics of the application's handlers */
    uint64_t handler_panics;
    /** log lines dropped because too many waited */
    uint64_t log_dropped;
    /** packets refused by the envelope, for all reasons together */
    uint64_t packets_rejected;
    /** packets refused: shorter than any packet of bruit */
    uint64_t rejected_short;
    /** packets refused: sent by another version of bruit, or not by bruit at all */
    uint64_t rejected_version;
    /** packets refused: with a flag that this version does not know */
    uint64_t rejected_flags;
    /** packets refused: with the run id 0 as their sender */
    uint64_t rejected_session;
    /** packets refused: sent by this node itself */
    uint64_t rejected_loopback;
    /** packets refused: encrypted although this node has no key, or not encrypted although it has one */
    uint64_t rejected_mode;
    /** packets refused: encrypted with a key that this node does not have, or for a cluster with another label */
    uint64_t rejected_key;
    /** packets refused: received before, or so old that this is not known any more */
    uint64_t rejected_replay;
    /** packets refused: from unknown senders of a network that had more than derive_rate of them in a second */
    uint64_t rejected_derive_limit;
    /** packets refused: with a wrong authentication tag: damaged, forged, replayed from elsewhere, or for another run */
    uint64_t rejected_tag;
    /** packets refused: with a wrong checksum: damaged, of another cluster, or for another run */
    uint64_t rejected_checksum;
    /** accusations against this node that it did not refute, because its own link fails again and again (`flap_half_life`) */
    uint64_t held_back;
    /** messages to single members that were sent or queued */
    uint64_t messages_sent;
    /** messages delivered to the application */
    uint64_t messages_received;
    /** messages and replies refused with E_BUSY because send_queue was full, or inbox_bytes for messages to this node itself */
    uint64_t messages_refused;
    /** requests that were sent or queued */
    uint64_t requests;
    /** requests that got no reply in time */
    uint64_t requests_timed_out;
    /** replies to requests that had ended */
    uint64_t replies_late;
    /** parts of messages that arrived again */
    uint64_t items_seen;
    /** parts of messages dropped because they exceeded the room that this node had granted */
    uint64_t items_refused;
    /** messages dropped because the application has no handler for their topic */
    uint64_t messages_unheard;
    /** neighbours in the overlay, now */
    uint64_t neighbours;
    /** neighbours that died, left or were replaced by others */
    uint64_t neighbours_lost;
    /** broadcasts that this node sent */
    uint64_t broadcasts;
    /** broadcasts of this node refused because a neighbour had not confirmed the earlier ones (E_BUSY) */
    uint64_t broadcasts_busy;
    /** broadcasts received from other members, without copies */
    uint64_t broadcasts_in;
    /** broadcasts that arrived again */
    uint64_t broadcast_copies;
    /** broadcasts sent on to a neighbour, from this node or from others */
    uint64_t broadcast_pushes;
    /** broadcasts received late, because this node had missed them and asked for them */
    uint64_t broadcasts_repaired;
    /** broadcasts sent to members that had missed them */
    uint64_t broadcast_answers;
    /** broadcasts that this node missed and that no member keeps any more: see the event GAP */
    uint64_t broadcasts_lost;
    /** broadcasts, or answers about them, from before this node started */
    uint64_t broadcasts_before;
    /** broadcasts refused because they are older than twice broadcast_keep */
    uint64_t broadcasts_stale;
    /** broadcasts dropped because the record of their sender did not arrive */
    uint64_t broadcasts_unlisted;
    /** broadcasts dropped, to be requested later: max_origins was reached, or a sequence had too many gaps */
    uint64_t broadcasts_refused;
    /** bytes of broadcasts kept for members that missed them, now */
    uint64_t broadcast_window_bytes;
    /** requests for missing broadcasts */
    uint64_t grafts;
    /** links removed from a broadcast tree */
    uint64_t prunes;
    /** links of a broadcast tree replaced by shorter ones */
    uint64_t shortcuts;
    /** requests for broadcasts that this node answered, saying that they are no longer kept */
    uint64_t gone;
    /** messages sent that say up to which broadcast this node has received each sender */
    uint64_t vectors;
    /** members whose broadcasts this node tracks, now, with members that are gone */
    uint64_t broadcast_origins;
    /** members, gone for long, whose broadcasts this node no longer tracks, because max_origins was reached */
    uint64_t origins_forgotten;
    /** ordered broadcasts that had to wait for an earlier one */
    uint64_t broadcasts_held;
    /** queries that this node sent */
    uint64_t queries;
    /** queries whose time was over before all members had answered */
    uint64_t queries_timed_out;
    /** queries that were for this node and delivered to the application */
    uint64_t queries_in;
    /** queries that were for other members, by name or tag */
    uint64_t queries_unmatched;
    /** queries that arrived after their time was over */
    uint64_t queries_late;
    /** queries answered with E_BUSY because inbox_bytes was full */
    uint64_t queries_refused;
    /** answers to this node's queries */
    uint64_t answers_in;
    /** answers and acknowledgements that had already arrived on another path */
    uint64_t answer_copies;
    /** answers and acknowledgements dropped: their query has ended, never existed, or did not ask that member */
    uint64_t answers_unasked;
    /** answers to this node's queries dropped because they are larger than query_answer_max */
    uint64_t answers_refused;
    /** answers, acknowledgements and their copies not sent because send_queue was full */
    uint64_t answers_unsent;
    /** answers and acknowledgements of other members that this node passed on */
    uint64_t answers_relayed;
    /** answers not passed on: their receiver is not there, they are too large, or their sender is not the member that answered */
    uint64_t relays_refused;
    /** with membership = partial: contacts with a part of the cluster that this node was not connected to */
    uint64_t islands;
    /** byte streams that are open, now */
    uint64_t streams;
    /** byte streams that this node opened */
    uint64_t streams_opened;
    /** byte streams that other members opened to this node */
    uint64_t streams_accepted;
    /** byte streams, from this node or to it, refused because max_streams or max_member_streams was reached */
    uint64_t streams_refused;
    /** byte streams that ended after both sides had sent everything */
    uint64_t streams_done;
    /** byte streams that the other side ended early or does not know */
    uint64_t streams_reset;
    /** byte streams that ended because the member was dead or had left */
    uint64_t streams_unreachable;
    /** frames for byte streams that had already ended here: they were answered with an error */
    uint64_t streams_unknown;
    /** byte streams that this node ended because data was missing or exceeded the window */
    uint64_t streams_broken;
    /** bytes sent on byte streams, after compression */
    uint64_t stream_bytes_sent;
    /** bytes received on byte streams */
    uint64_t stream_bytes_received;
    /** bytes of byte streams that wait for an acknowledgement, now */
    uint64_t stream_bytes_waiting;
    /** byte streams of other members refused because the application has no handler for their topic */
    uint64_t streams_unheard;
    /** bytes of byte streams that have arrived but were not read, now */
    uint64_t stream_bytes_unread;
    /** bytes of broadcasts that wait for the application, now */
    uint64_t broadcasts_waiting;
    /** broadcasts dropped because the application was too slow */
    uint64_t broadcasts_overrun;
    /** broadcasts that the application was asked to validate */
    uint64_t validations;
    /** broadcasts without a verdict within validation_timeout: offered to the neighbours, but not sent to them unasked */
    uint64_t validations_late;
    /** broadcasts that the application rejected */
    uint64_t validations_rejected;
    /** with broadcast = rumor: rounds in which this node sent broadcasts to some members */
    uint64_t rumor_rounds;
    /** times that this node stopped waiting for a neighbour that was behind with broadcasts for too long */
    uint64_t neighbours_slow;
    /** stalls that this node reported to others, so that they give it more time (`stall_patience`) */
    uint64_t stalls_told;
} bruit_stats;

/** One counter of bruit_stats. */
typedef struct bruit_stat_desc {
    /** sizeof(bruit_stat_desc). An element of an array: this struct never grows. */
    uint32_t size;
    /** 0. */
    uint32_t reserved;
    /** The name that bruit_node_stat() takes. */
    const char *name;
    /** What it counts. */
    const char *doc;
} bruit_stat_desc;

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

/** The version of the loaded library: "0.1.0". Never NULL, never freed. BRUIT_VERSION is the version of the header. */
const char *bruit_version(void);

/**
 * The ABI version of the loaded library. It differs from BRUIT_ABI_VERSION if the program was compiled for another
 * one.
 */
uint32_t bruit_abi_version(void);

/** The meaning of an error code, in English. Never NULL, never freed. Other numbers give "unknown error code". */
const char *bruit_strerror(int code);

/** The name of an error code: "E_TIMEOUT", "OK". Never NULL, never freed. Other numbers give "E_UNKNOWN". */
const char *bruit_err_name(int code);

/**
 * All error codes, BRUIT_OK first. The table is never freed.
 *
 * \param count receives the number of elements. Required.
 * \return the table, or NULL if `count` is NULL.
 */
const bruit_err_desc *bruit_err_descs(size_t *count);

/**
 * The text of the last call that failed on this thread. It says what the code alone does not: the value that was
 * given, and what was expected.
 *
 * Each thread has one buffer for this text, which stays valid until the thread ends. The next call that fails on this
 * thread overwrites the text. A call that succeeds leaves it unchanged. Therefore this prints the right text, in
 * whatever order the compiler evaluates the two calls:
 *
 *     printf("%d %s", bruit_node_start(node), bruit_last_error());
 *
 * \return the text, never NULL; "" if no call has failed. At most 4,095 bytes: a longer text loses its middle.
 */
const char *bruit_last_error(void);

/**
 * The error number of the operating system (`errno`) for the last call that failed on this thread, or 0. It tells
 * EADDRINUSE from EACCES.
 */
int bruit_last_errno(void);

/**
 * Makes a configuration with the defaults of profile "lan". docs/reference/configuration.md and bruit_option_descs() list the
 * options.
 *
 * \param out receives the configuration. Free it with bruit_config_free().
 * \return BRUIT_OK.
 */
int bruit_config_new(bruit_config **out);

/**
 * Frees a configuration. Nodes that were made from it keep running.
 *
 * \return BRUIT_OK; BRUIT_E_HANDLE.
 */
int bruit_config_free(bruit_config *config);

/**
 * Copies a configuration. The copies share the log callback and the adopted descriptors, which are freed with the last
 * copy.
 *
 * \param out receives the copy. Free it with bruit_config_free().
 * \return BRUIT_OK; BRUIT_E_HANDLE.
 */
int bruit_config_dup(const bruit_config *config, bruit_config **out);

/**
 * Sets one option: bruit_config_set(config, "probe_interval", "200ms"). If the call fails, nothing changes.
 *
 * \param key the name of an option: see bruit_option_descs().
 * \param value with its unit: "200ms", "1.5s", "64KiB", "true".
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_INVALID: bruit_last_error() says what was expected.
 */
int bruit_config_set(bruit_config *config, const char *key, const char *value);

/**
 * Sets options from a file with lines `key = value`. A `#` begins a comment. If the call fails, nothing changes.
 *
 * \return BRUIT_OK; BRUIT_E_IO: the file cannot be read; BRUIT_E_TOO_BIG: the file is larger than 1 MiB;
 *         BRUIT_E_INVALID: the file is not UTF-8; and the errors of bruit_config_set(). bruit_last_error() names the
 *         file and the line.
 */
int bruit_config_load(bruit_config *config, const char *path);

/**
 * Reads an option. Three more names can be read: "seeds" gives the addresses and "meta" the keys of the metadata, both
 * joined by ", ", and "meta.KEY" gives one value of the metadata. Cluster keys cannot be read.
 *
 * \param buf receives the value with a NUL. May be NULL if `cap` is 0, to ask for the size.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_BUFFER; BRUIT_E_INVALID: the value of the metadata is
 *         not UTF-8.
 */
int bruit_config_get(const bruit_config *config, const char *key, char *buf, size_t cap, size_t *len);

/**
 * All options. The table is never freed.
 *
 * \param count receives the number of elements. Required.
 * \return the table, or NULL if `count` is NULL.
 */
const bruit_option_desc *bruit_option_descs(size_t *count);

/**
 * Adds a seed: a member that the node contacts when it starts, and again whenever it is alone, or a way to find members.
 *
 * \param address "host:port", "10.0.0.7:18946" or "[fd00::7]:18946". Without a port, the default port is used. ":7000"
 *         is port 7000 of this machine. A host name stands for all of its addresses, and is resolved again at each
 *         attempt. Other forms find addresses, at each attempt again (docs/operations/network.md): "srv+_name._proto.domain" by
 *         DNS service records, "mdns+name" on this link, "file:PATH" in a file, "exec:COMMAND" by a command.
 * \return BRUIT_OK; BRUIT_E_ADDRESS.
 */
int bruit_config_add_seed(bruit_config *config,
                          const char *address);

/**
 * Adds a cluster key. The node seals what it sends with the first key, and opens what it receives with any of them.
 * Without a key nothing is encrypted, and only loopback addresses are allowed unless the option "insecure_plaintext"
 * is true.
 *
 * \param key BRUIT_KEY_LEN bytes from a cryptographic random number generator.
 * \return BRUIT_OK; BRUIT_E_INVALID: `len` is not BRUIT_KEY_LEN.
 */
int bruit_config_add_key(bruit_config *config, const void *key, size_t len);

/**
 * Says which members may read and write some topics of the event logs that are opened with this configuration, by
 * bruit_data_open(). Topics without a rule are for all members. All members need the same rules.
 *
 *     bruit_config_add_rule(config, "salary", "hr-*,boss", "hr-*");
 *     bruit_data_open(node, BRUIT_DATA_LOG, "staff", config, &log);
 *
 * A member gets an event that it may not read without its data, and its readers pass over it. docs/guides/event-log.md says what the
 * rules do not protect from.
 *
 * \param topic the rule is for all topics that begin with it. Of several rules that fit, the one with the longest topic
 *         counts. A rule for the same topic is replaced.
 * \param readers, writers names of members with commas between them. A name that ends with '*' stands for all that begin
 *         like it, so "*" stands for all members, and "" for none.
 * \return BRUIT_OK; BRUIT_E_INVALID: a malformed topic or name; BRUIT_E_LIMIT: more than 1,024 rules.
 */
int bruit_config_add_rule(bruit_config *config,
                          const char *topic,
                          const char *readers,
                          const char *writers);

/**
 * Sets a key of the metadata that the node starts with. bruit_node_new() checks the size of all metadata together.
 *
 * \param key 1 to 255 bytes of text without control characters and without '='.
 * \param value any bytes, copied. NULL deletes the key, whatever `len` is.
 * \return BRUIT_OK; BRUIT_E_INVALID: a malformed key.
 */
int bruit_config_set_meta(bruit_config *config, const char *key, const void *value, size_t len);

/**
 * Uses sockets that are already bound, instead of binding the option "bind". This serves socket activation, dropped
 * privileges and hot restarts.
 *
 * bruit duplicates the descriptors. Yours stay yours, and you may close them at any time. The duplicates keep the port
 * bound until the configuration, its copies, and all of its nodes that were never started are freed.
 *
 * \param udp_fd a bound UDP socket, or -1 for none.
 * \param tcp_fd a listening TCP socket on the same port, or -1 for none.
 * \return BRUIT_OK; BRUIT_E_INVALID: not a socket of that kind.
 */
int bruit_config_adopt_sockets(bruit_config *config, int udp_fd, int tcp_fd);

/**
 * Lets the nodes of this configuration share the threads of a runtime. Without a runtime, each node has its own
 * threads.
 *
 * \param runtime stays alive as long as the configuration and its nodes. bruit_runtime_free() may be called at any
 *         time.
 * \return BRUIT_OK; BRUIT_E_HANDLE.
 */
int bruit_config_set_runtime(bruit_config *config, bruit_runtime *runtime);

/**
 * Sends the log of this configuration's nodes to a callback. Without a callback the nodes log nothing: bruit never
 * writes to stdout or stderr.
 *
 * \param max_level the most detailed level that the callback gets, BRUIT_LEVEL_*: 0 to 8.
 * \param callback replaces the callback that was set before. NULL turns the log off.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user` when this configuration, its copies and all of its nodes are gone or have another
 *         callback. May be NULL.
 * \return BRUIT_OK; BRUIT_E_INVALID: the level is out of range.
 */
int bruit_config_on_log(bruit_config *config,
                        int max_level,
                        bruit_log_fn callback,
                        void *user,
                        bruit_free_fn free_fn);

/**
 * Makes a runtime. Its threads start with its first node.
 *
 * \param out receives the runtime. Free it with bruit_runtime_free().
 * \return BRUIT_OK; BRUIT_E_IO.
 */
int bruit_runtime_new(bruit_runtime **out);

/**
 * Gives up a runtime. Its threads end when its nodes, and the configurations that name it, are gone as well. This call
 * does not wait for that.
 *
 * \return BRUIT_OK; BRUIT_E_HANDLE.
 */
int bruit_runtime_free(bruit_runtime *runtime);

/**
 * Makes a node. It binds no socket and starts no thread, so the node survives daemon(), fork(), chroot() and setuid().
 *
 * \param config is copied.
 * \param out receives the node. Free it with bruit_node_free() or bruit_node_release().
 * \return BRUIT_OK; BRUIT_E_INVALID, BRUIT_E_ADDRESS: options do not fit together, and bruit_last_error() names them;
 *         BRUIT_E_TOO_BIG: all keys and values of the metadata together are larger than the option "meta_max";
 *         BRUIT_E_AUTH: other machines can reach the address, but there is no key.
 */
int bruit_node_new(const bruit_config *config, bruit_node **out);

/**
 * Binds the sockets, starts the threads, and begins to join the seeds. The node never stops trying them. If the call
 * fails, the node is still BRUIT_NODE_NEW, and can be started again.
 *
 * \return BRUIT_OK; BRUIT_E_IO: bruit_last_errno() tells EADDRINUSE from EACCES; BRUIT_E_ADDRESS: "bind" or
 *         "advertise" does not resolve; BRUIT_E_STATE: the node was started before; BRUIT_E_BUSY: another
 *         process uses the "data_dir".
 */
int bruit_node_start(bruit_node *node);

/**
 * Asks members of a cluster to accept this node, in addition to the seeds of the configuration.
 *
 * \param addresses as bruit_config_add_seed() takes them. "exec:COMMAND" needs the option "join_commands".
 * \param timeout_ms 0 = begin, return 0 at once, and report BRUIT_EVENT_JOINED later; -1 = wait until it is done,
 *         which takes at most the option "join_timeout".
 * \return how many of them answered (at least 1, if the call waited); BRUIT_E_ADDRESS: a malformed address;
 *         BRUIT_E_TIMEOUT: none has answered yet, and the attempt continues until "join_timeout" and ends with
 *         BRUIT_EVENT_JOINED; BRUIT_E_REFUSED: all that answered refused this node; BRUIT_E_STATE: not running.
 */
int bruit_node_join(bruit_node *node, const char *const *addresses, size_t count, int timeout_ms);

/**
 * From now on the node starts nothing by itself: it probes nobody, sends no news about members, calls neither seeds nor
 * lost members, and declares nobody dead. It still answers everybody, so the others do not consider it dead. What the
 * application sends and receives goes on. The list of members may become old meanwhile.
 *
 * bruit_node_leave() ends the pause, too.
 *
 * \return BRUIT_OK, also if the node is paused already; BRUIT_E_STATE: not running.
 */
int bruit_node_pause(bruit_node *node);

/**
 * Ends a pause. The node compares its list with a member at once, and blames nobody for the time of the pause.
 *
 * \return BRUIT_OK, also if the node is not paused; BRUIT_E_STATE: not running.
 */
int bruit_node_resume(bruit_node *node);

/** \return 1: the node is paused; 0: it is not, or does not run; BRUIT_E_HANDLE. */
int bruit_node_is_paused(const bruit_node *node);

/**
 * Leaves gracefully: the other members see LEFT at once, instead of having to detect a failure. Afterwards the node
 * sends nothing. Stop or free it then.
 *
 * First the node finishes its work. It delivers messages and broadcasts that it has accepted, and requests that its
 * callbacks have received get their replies. It waits until another replica has its writes to collections and logs;
 * a WARNING event says if there is none. It refuses new requests at once. Shortly before the timeout it gives up the
 * work that is left.
 *
 * \param timeout_ms 0 = begin, return at once, and report BRUIT_EVENT_LEAVE_DONE later; -1 = wait until it is done.
 * \return BRUIT_OK: enough of the other members know; BRUIT_E_TIMEOUT: they may know, or messages or writes were given
 *         up, and the node stops sending all the same; BRUIT_E_STATE: not running.
 */
int bruit_node_leave(bruit_node *node, int timeout_ms);

/**
 * Stops the node at once. The other members will detect the failure: bruit_node_leave() is the graceful way. Calling
 * it again is harmless. A stopped node cannot be started again, but its last view can still be read.
 *
 * \param timeout_ms 0 = begin to stop and return, which is allowed anywhere, also in callbacks; -1 = wait until the
 *         node has stopped.
 * \return BRUIT_OK: the node has stopped, no callback runs any more, and the user data is freed; BRUIT_E_TIMEOUT: the
 *         node is still stopping, and no further callback starts: call again to wait; BRUIT_E_DEADLOCK: called with a
 *         timeout in a callback of this node; BRUIT_E_IO, returned once: the node has stopped as with BRUIT_OK, but a
 *         file in "data_dir" lacks the latest changes, and bruit_last_error() names it.
 */
int bruit_node_stop(bruit_node *node, int timeout_ms);

/**
 * Stops the node, waits until it has stopped, and frees it. If two threads free the same node, one of them gets
 * BRUIT_E_HANDLE.
 *
 * \return BRUIT_OK; BRUIT_E_DEADLOCK: called in a callback of this node, and nothing has happened: use
 *         bruit_node_release() there; BRUIT_E_IO: as for bruit_node_stop(), and the node is freed.
 */
int bruit_node_free(bruit_node *node);

/**
 * Gives up the node. No further callback starts, and the node stops and frees itself in the background. Never blocks,
 * and is allowed anywhere. When this returns, the handle is invalid.
 *
 * A callback that another thread is running may continue after that. Its user data is freed when it has returned.
 *
 * \return BRUIT_OK; BRUIT_E_HANDLE.
 */
int bruit_node_release(bruit_node *node);

/**
 * The state of the node.
 *
 * \return BRUIT_NODE_NEW, _RUNNING, _LEAVING, _LEFT, _STOPPED or _FAILED.
 */
int bruit_node_state(const bruit_node *node);

/**
 * The node's name: the option "name", or the name that was generated when the node was made.
 *
 * \param buf receives the name with a NUL. BRUIT_NAME_MAX + 1 bytes always suffice. May be NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER.
 */
int bruit_node_name(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * The address that the other members use for this node, with the port that was really bound: "10.0.0.7:18946".
 *
 * The address can change while the node runs, unless the option "advertise" is set. If the peers see the node at
 * another address of its machine, the node takes that address. So read the address again each time you pass it on.
 *
 * \param buf receives the address with a NUL. 64 bytes always suffice. May be NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: bruit_node_start() was not called yet; BRUIT_E_BUFFER.
 */
int bruit_node_address(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Changes an option of this node. Only options that are marked live (BRUIT_OPTION_LIVE) can change. If the call fails,
 * nothing changes.
 *
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_STATE: the option is not live; BRUIT_E_INVALID:
 *         bruit_last_error() says what was expected.
 */
int bruit_node_set(bruit_node *node, const char *key, const char *value);

/**
 * Reads the current value of an option of this node. The additional names of bruit_config_get() can be read as well.
 * Here "meta" and "meta.KEY" give the metadata that the other members see.
 *
 * \param buf receives the value with a NUL. May be NULL if `cap` is 0, to ask for the size.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such option; BRUIT_E_BUFFER.
 */
int bruit_node_get(const bruit_node *node, const char *key, char *buf, size_t cap, size_t *len);

/**
 * Applies a new configuration to a running node: its options that are marked live (BRUIT_OPTION_LIVE), its seeds, its
 * keys and its metadata. The node applies all of them, or changes nothing. This function is made for SIGHUP: build the
 * configuration as at the start of the program, and pass it here. Changing one option after the other could fail
 * half-way, because some options depend on each other.
 *
 * Other options that differ take effect after a restart. `restart` receives their names. The sockets, the runtime and
 * the log callback do not change.
 *
 * \param config is copied.
 * \param restart receives the names, joined by ", ", with a NUL; "" if nothing needs a restart. 1,024 bytes suffice.
 *         May be NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `restart` needs. May be NULL. If
 *         `restart` is NULL as well, the names are not returned.
 * \return BRUIT_OK; BRUIT_E_INVALID, _ADDRESS, _TOO_BIG, _AUTH: as for bruit_node_new(); BRUIT_E_STATE: the node has
 *         left or is stopped. After these errors nothing has changed. BRUIT_E_BUFFER: the configuration is applied,
 *         but `restart` is too small: the same call with a larger buffer returns the names.
 */
int bruit_node_configure(bruit_node *node,
                         const bruit_config *config,
                         char *restart,
                         size_t cap,
                         size_t *len);

/**
 * Changes this node's metadata. All keys of one call change together, and the other members report one
 * BRUIT_EVENT_UPDATE.
 *
 * \param changes keys and values, copied. A value of NULL deletes its key, whatever its `len` is.
 * \return BRUIT_OK; BRUIT_E_TOO_BIG: all keys and values together would be larger than the option "meta_max";
 *         BRUIT_E_INVALID: a malformed key; BRUIT_E_STATE: not running (use bruit_config_set_meta() before the start).
 *         After an error nothing has changed.
 */
int bruit_node_set_meta(bruit_node *node, const bruit_kv *changes, size_t count);

/** The name of a kind of event: "JOIN". Never NULL, never freed. Other numbers give "UNKNOWN". */
const char *bruit_event_name(uint32_t kind);

/**
 * Subscribes to events. A callback that is subscribed before bruit_node_start() receives every event from the first
 * one on. A later callback receives the events from then on, and a snapshot shows the state before them.
 *
 * \param mask the wanted kinds: BRUIT_EVENT_* or'ed together, or BRUIT_EVENT_ALL with or without some of them. At
 *         least one kind. Unknown bits are BRUIT_E_INVALID, unless the mask has the highest bit, as BRUIT_EVENT_ALL
 *         has.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_event(bruit_node *node,
                        uint32_t mask,
                        bruit_event_fn callback,
                        void *user,
                        bruit_free_fn free_fn,
                        uint64_t *subscription);

/**
 * Ends a subscription. When this returns, its callback is not running and will not run again: the function waits for a
 * call that another thread is making. Inside the callback itself the function returns at once, and the current call is
 * the last.
 *
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: there is no such subscription, or it has ended.
 */
int bruit_node_unsubscribe(bruit_node *node, uint64_t subscription);

/**
 * Returns a descriptor for poll, epoll and event loops, for a node in dispatch mode "manual". It is readable while
 * events wait (level-triggered). Call bruit_node_dispatch() when it is readable. Never read, write or close it. The
 * descriptor stays the same from before bruit_node_start() until the node is freed.
 *
 * \return the descriptor; BRUIT_E_STATE: the node is in mode "thread".
 */
int bruit_node_event_fd(const bruit_node *node);

/**
 * Runs the callbacks for waiting events on the calling thread, for a node in dispatch mode "manual". Never waits.
 *
 * \param max takes at most this many events; 0 or less: the events that waited when the call began.
 * \return how many events were taken; BRUIT_E_BUSY: another thread is in this call; BRUIT_E_STATE: the node is in mode
 *         "thread"; BRUIT_E_DEADLOCK: called in a callback of this node.
 */
int bruit_node_dispatch(bruit_node *node, int max);

/**
 * Waits for an event, for programs without an event loop and a node in dispatch mode "manual".
 *
 * \param timeout_ms 0 = only check, -1 = for ever.
 * \return 1: events are waiting, or lines for the log callback, which bruit_node_dispatch() delivers as well but does
 *         not count; 0: after the timeout, after bruit_node_wakeup(), or after a signal handler has run on this
 *         thread, whatever the flags of the handler; BRUIT_E_STATE: the node is stopped and has no events, or is in
 *         mode "thread"; BRUIT_E_DEADLOCK: called in a callback of this node.
 */
int bruit_node_wait(bruit_node *node, int timeout_ms);

/**
 * Ends the bruit_node_wait() of another thread, or the next one if no thread is waiting. It also makes the event
 * descriptor readable until the next bruit_node_dispatch(). In either mode it ends a bruit_node_recv() as well.
 *
 * It is the only function that a signal handler may call. Therefore it leaves bruit_last_error() unchanged, even if it
 * fails. A handler of SIGTERM with `stop = 1; bruit_node_wakeup(node);` ends this loop, whenever the signal arrives:
 *
 *     while (!stop) {
 *         bruit_node_wait(node, -1);
 *         bruit_node_dispatch(node, 0);
 *     }
 *
 * \return BRUIT_OK; BRUIT_E_STATE: the node is in mode "thread", and bruit_node_recv() was never called for it.
 */
int bruit_node_wakeup(bruit_node *node);

/**
 * Takes one event without a callback, for a node in dispatch mode "manual". Without any subscription it returns events
 * of all kinds. With subscriptions it returns only the kinds that one of them asks for. The callbacks do not run for
 * an event that this function takes: use either this function or bruit_node_dispatch().
 *
 * \param out receives the event. Free it with bruit_event_free(). It may outlive the node.
 * \return 1 with an event; 0 if no event waits (`out` is not written); BRUIT_E_STATE: the node is in mode "thread";
 *         BRUIT_E_BUSY: another thread is in bruit_node_dispatch().
 */
int bruit_node_next_event(bruit_node *node, const bruit_event **out);

/**
 * Frees an event of bruit_node_next_event(), with its members. Do not use it for an event that a callback received.
 * NULL is allowed. Freeing an event twice is undefined.
 */
void bruit_event_free(const bruit_event *event);

/**
 * Sends a message to all members. Each member that is alive receives it once. If a member missed broadcasts that no
 * member keeps any more, it gets a BRUIT_EVENT_GAP.
 *
 * \param topic at most BRUIT_TOPIC_MAX bytes. NULL is "", the default topic.
 * \param flags bits BRUIT_LOOPBACK, BRUIT_ORDERED, BRUIT_WAIT.
 * \return BRUIT_OK; BRUIT_E_TOO_BIG: larger than the option "max_broadcast"; BRUIT_E_BUSY: earlier broadcasts fill the
 *         queues to the neighbours, and a BRUIT_EVENT_WRITABLE about this node follows when there is room;
 *         BRUIT_E_STATE: not running. After an error nothing was sent.
 */
int bruit_node_broadcast(bruit_node *node, const char *topic, const void *data, size_t len, uint32_t flags);

/**
 * Sends a message to all members as bruit_node_broadcast() does, and returns its number.
 *
 * \param except the names of members whose applications do not receive the message. They pass it on all the same, so
 *        this keeps nothing secret. May be NULL if `except_count` is 0.
 * \param except_count how many names `except` has.
 * \param number receives the number of the broadcast: bruit_message.number at the receivers. May be NULL.
 * \return as for bruit_node_broadcast(); BRUIT_E_TOO_BIG: also if the names have more than 16 KiB.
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
 * Broadcasts a message, and waits until every member that is listed as alive has delivered it to its application or is
 * gone.
 *
 * A member is not counted if it has no handler for the topic, if a bruit_validate_fn rejects the message, or if its
 * version of bruit has no receipts. After the timeout the function returns what is known by then. A member that is not
 * counted may have the message all the same.
 *
 * \param topic, data, len as in bruit_node_broadcast().
 * \param flags bits BRUIT_LOOPBACK, BRUIT_ORDERED.
 * \param timeout_ms 0 = do not wait, -1 = for ever.
 * \param reached receives how many members have the message. May be NULL.
 * \param listed receives how many members, without this node, were listed as alive when it was sent. May be NULL.
 * \return BRUIT_OK, even if the message did not reach all of them in time; BRUIT_E_TOO_BIG, BRUIT_E_BUSY: as for
 *         bruit_node_broadcast(); BRUIT_E_LIMIT: the option "max_queries" is reached; BRUIT_E_STATE: not running, or
 *         membership = partial. After these errors nothing was sent. BRUIT_E_CANCELED: the node left or was stopped
 *         meanwhile, and the message was sent.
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
 * Sends a message to a member. BRUIT_OK means that the message is queued.
 *
 * \param member the name of the member. This node's own name is allowed.
 * \param topic at most BRUIT_TOPIC_MAX bytes. NULL is "", the default topic.
 * \param flags bits BRUIT_RELIABLE, BRUIT_WAIT, BRUIT_RECEIPT. This function does not return the number of the
 *         receipt: use bruit_node_submit() for that.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such member; BRUIT_E_UNREACHABLE: the member is dead or has left;
 *         BRUIT_E_TOO_BIG: larger than the option "max_message"; BRUIT_E_BUSY: the option "send_queue" is reached, and
 *         a BRUIT_EVENT_WRITABLE follows; BRUIT_E_STATE: not running. After an error nothing was sent.
 */
int bruit_node_send(bruit_node *node,
                    const char *member,
                    const char *topic,
                    const void *data,
                    size_t len,
                    uint32_t flags);

/**
 * Sends several messages at once, each to a member, to a list of members or to the members with a tag. One lock and
 * one wake-up serve all of them. Never waits.
 *
 * \param outs each element receives a `status`, which is what bruit_node_send() would return, and with BRUIT_RECEIPT
 *         an `id`.
 * \return how many messages were sent. The `status` of each other element has its error, and bruit_last_error()
 *         explains the first of them.
 */
int bruit_node_submit(bruit_node *node, bruit_out *outs, size_t count);

/**
 * Sends a request to a member, and waits for the reply.
 *
 * \param timeout_ms how long to wait for the reply, not 0. With -1 the call waits until the member replies, is dead or
 *         leaves.
 * \param reply receives the reply. Release it with bruit_message_unref(). May be NULL.
 * \return BRUIT_OK; the errors of bruit_node_send(); BRUIT_E_TIMEOUT: no reply in time, but the member may have acted;
 *         BRUIT_E_NO_HANDLER: the member has no callback for the topic; BRUIT_E_NO_REPLY: the member's callback did
 *         not reply; BRUIT_E_REMOTE, or another code that the member passed to bruit_message_fail():
 *         bruit_last_error() has its text; BRUIT_E_LIMIT: the option "max_requests" is reached; BRUIT_E_CANCELED: the
 *         node was stopped meanwhile; BRUIT_E_DEADLOCK: a request to this node itself, in one of its callbacks.
 */
int bruit_node_request(bruit_node *node,
                       const char *member,
                       const char *topic,
                       const void *data,
                       size_t len,
                       int timeout_ms,
                       bruit_message **reply);

/**
 * Sends a request to a member. A callback receives the reply.
 *
 * \param out the member, the data, and how long to wait. A `tag` is BRUIT_E_INVALID. `status` and `id` are not
 *         written.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param id receives a number for bruit_node_cancel(). May be NULL.
 * \return BRUIT_OK; the errors of bruit_node_send(); BRUIT_E_LIMIT: the option "max_requests" is reached.
 */
int bruit_node_request_start(bruit_node *node,
                             const bruit_out *out,
                             bruit_reply_fn callback,
                             void *user,
                             bruit_free_fn free_fn,
                             uint64_t *id);

/**
 * Cancels a request of bruit_node_request_start() or a query of bruit_node_query_start(). Its callback gets
 * BRUIT_E_CANCELED.
 *
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: it is over already.
 */
int bruit_node_cancel(bruit_node *node, uint64_t id);

/**
 * Subscribes to the messages of a topic. All matching callbacks receive a message, in the order of their subscription.
 * If no callback matches, a request gets BRUIT_E_NO_HANDLER as its reply, and any other message is dropped.
 *
 * \param topic NULL is "", the default topic. "*" stands for all topics.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_message(bruit_node *node,
                          const char *topic,
                          bruit_message_fn callback,
                          void *user,
                          bruit_free_fn free_fn,
                          uint64_t *subscription);

/**
 * Subscribes to the messages of a topic as bruit_node_on_message() does, with flags.
 *
 * With BRUIT_HISTORY the callback first receives the broadcasts that the cluster still keeps under the topic, also from
 * before this node's start, and then the new ones: each once, and in order. On a node that has just joined that takes a
 * moment, and new broadcasts wait. Messages to this node alone do not wait.
 *
 * \param topic NULL is "", the default topic. "*" stands for all topics.
 * \param flags bits BRUIT_HISTORY.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_message_with(bruit_node *node,
                               const char *topic,
                               uint32_t flags,
                               bruit_message_fn callback,
                               void *user,
                               bruit_free_fn free_fn,
                               uint64_t *subscription);

/**
 * Reads the broadcasts under a topic that this node still keeps for others, with its own, in the order of time. How long
 * and how many: the options "broadcast_keep" and "broadcast_window".
 *
 * \param topic NULL is "", the default topic. "*" stands for all topics.
 * \param out receives the latest of them. Release each with bruit_message_unref(). May be NULL if `cap` is 0.
 * \param cap takes at most this many messages.
 * \return how many are kept, which may be more than `cap`; BRUIT_E_STATE: not running.
 */
int bruit_node_kept(bruit_node *node,
                    const char *topic,
                    bruit_message **out,
                    size_t cap);

/**
 * Validates the broadcasts of other members. If a callback rejects a broadcast, this node does not deliver it to its
 * other callbacks and does not pass it on. If several callbacks match, all must accept.
 *
 * If a broadcast has no verdict within the option "validation_timeout", this node offers it to its neighbours, but
 * does not send it to them unasked. After bruit_node_unsubscribe() broadcasts that still wait are accepted.
 *
 * \param topic NULL is "", the default topic. "*" stands for all topics.
 * \param callback required. It runs on the same thread as other callbacks.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_validate(bruit_node *node,
                           const char *topic,
                           bruit_validate_fn callback,
                           void *user,
                           bruit_free_fn free_fn,
                           uint64_t *subscription);

/**
 * Takes messages without a callback, in either dispatch mode. The first call subscribes to all topics: call it once
 * before bruit_node_start() to receive every message. Callbacks receive the same messages.
 *
 * \param out receives the messages. Release each with bruit_message_unref().
 * \param cap takes at most this many messages.
 * \param timeout_ms how long to wait for the first message: 0 = not at all, -1 = for ever.
 * \return how many messages were taken; 0 after the timeout, after bruit_node_wakeup(), and after a signal handler has
 *         run on this thread; BRUIT_E_STATE: the node is stopped and has no messages.
 */
int bruit_node_recv(bruit_node *node, bruit_message **out, size_t cap, int timeout_ms);

/**
 * Keeps a message beyond its callback, without copying its data. The message may outlive the node. As long as it is
 * kept, it counts towards the option "inbox_bytes".
 *
 * \return the message to use from now on, until bruit_message_unref(). The pointer differs from `message`, which ends
 *         with the callback. NULL for NULL.
 */
BRUIT_MUST_USE bruit_message *bruit_message_ref(const bruit_message *message);

/**
 * Releases a message that bruit_message_ref(), bruit_node_request() or bruit_node_recv() returned. If the message is a
 * request that got no reply, the requester gets BRUIT_E_NO_REPLY. NULL is allowed. Releasing a message too often is
 * undefined.
 */
void bruit_message_unref(bruit_message *message);

/**
 * The name of the member from which this node got a message: of the one that passed on a broadcast last, and of the
 * sender of any other message.
 *
 * \param buf receives the name with a NUL; "" for this node itself, and for a member that is not listed any more. May be
 *        NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER; BRUIT_E_STATE: the message is a reply.
 */
int bruit_message_through(const bruit_message *message,
                          char *buf,
                          size_t cap,
                          size_t *len);

/**
 * Replies to a request, in its callback or later, from any thread. If the message is released without a reply, the
 * requester gets BRUIT_E_NO_REPLY at once.
 *
 * \return BRUIT_OK; BRUIT_E_STATE: the message is not a request, or has its reply already; BRUIT_E_UNREACHABLE: the
 *         requester is gone; BRUIT_E_TOO_BIG, BRUIT_E_BUSY: as for bruit_node_send(), and the call may be tried again.
 */
int bruit_message_reply(const bruit_message *message, const void *data, size_t len);

/**
 * Replies to a request with an error.
 *
 * \param code the error that bruit_node_request() returns at the requester, usually BRUIT_E_REMOTE. Codes about a node
 *         or handle of the caller (BRUIT_E_HANDLE, _STATE, _DEADLOCK, _FORKED, _BUFFER, _FAILED, _PANIC) arrive as
 *         BRUIT_E_REMOTE.
 * \param words the text that bruit_last_error() returns at the requester. May be NULL.
 * \return as for bruit_message_reply(); BRUIT_E_INVALID: `code` is not an error code.
 */
int bruit_message_fail(const bruit_message *message, int code, const char *words);

/**
 * Sends a query to all other members, or to those that match, and gathers their answers. Each member receives a
 * request, as from bruit_node_request(), with the flag BRUIT_MESSAGE_QUERY. The query ends when every member that was
 * asked has answered or is gone, or when its time is over.
 *
 * \param query the members to ask, and the data to send.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param id receives a number for bruit_node_cancel(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_INVALID: a name, tag or topic is malformed, or `relay` is too large; BRUIT_E_TOO_BIG: the
 *         data is larger than the option "max_broadcast", or names and tags take more than 16 KiB; BRUIT_E_LIMIT: the
 *         option "max_queries" is reached; BRUIT_E_BUSY: as for bruit_node_broadcast(). After an error nothing was
 *         sent.
 */
int bruit_node_query_start(bruit_node *node,
                           const bruit_query *query,
                           bruit_query_fn callback,
                           void *user,
                           bruit_free_fn free_fn,
                           uint64_t *id);

/**
 * Opens a byte stream to a member, or to this node itself. Returns at once. If the member has no callback that takes
 * the stream, reading and writing return BRUIT_E_NO_HANDLER.
 *
 * \param member the name of the member.
 * \param topic at most BRUIT_TOPIC_MAX bytes. NULL is "", the default topic.
 * \param flags bits BRUIT_COMPRESS.
 * \param stream receives the stream. Close it with bruit_stream_close().
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such member; BRUIT_E_UNREACHABLE: the member is dead or has left;
 *         BRUIT_E_LIMIT: the option "max_streams" or "max_member_streams" is reached; BRUIT_E_STATE: not running.
 */
int bruit_node_open_stream(bruit_node *node,
                           const char *member,
                           const char *topic,
                           uint32_t flags,
                           bruit_stream **stream);

/**
 * Subscribes to the streams that members open under a topic. If several callbacks match, the first one gets the
 * stream. If none matches, the member that opened the stream gets BRUIT_E_NO_HANDLER.
 *
 * \param topic NULL is "", the default topic. "*" stands for all topics.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_stream(bruit_node *node,
                         const char *topic,
                         bruit_stream_fn callback,
                         void *user,
                         bruit_free_fn free_fn,
                         uint64_t *subscription);

/**
 * Reads data that has arrived: at least one byte, and at most `cap` bytes.
 *
 * \param timeout_ms how long to wait for data: 0 = not at all, -1 = for ever.
 * \return how many bytes were read; 0 at the end of the stream; BRUIT_E_BUSY: no data yet, with `timeout_ms` 0;
 *         BRUIT_E_TIMEOUT: no data in time; BRUIT_E_STATE: this side closed the stream meanwhile. The other errors
 *         come after all data that arrived was read: BRUIT_E_UNREACHABLE: the member is dead or has left;
 *         BRUIT_E_NO_HANDLER: the member has no callback that takes the stream; BRUIT_E_LIMIT: the member has too many
 *         streams; BRUIT_E_CANCELED: this node was stopped; BRUIT_E_REMOTE, or another code that the member passed to
 *         bruit_stream_fail(); BRUIT_E_CORRUPT: compressed data was damaged.
 */
int bruit_stream_read(bruit_stream *stream, void *buf, size_t cap, int timeout_ms);

/**
 * Writes as much data as there is room for: at least one byte, and at most `len` bytes. The data is copied before the
 * function returns.
 *
 * \param timeout_ms how long to wait for room: 0 = not at all, -1 = for ever.
 * \return how many bytes were written; BRUIT_E_BUSY: no room, with `timeout_ms` 0; BRUIT_E_TIMEOUT: no room in time;
 *         BRUIT_E_STATE: this side shut down or closed the stream; BRUIT_E_CANCELED: the other side closed it; and the
 *         errors that end bruit_stream_read().
 */
int bruit_stream_write(bruit_stream *stream, const void *data, size_t len, int timeout_ms);

/**
 * Writes a message that the other side reads as a whole with bruit_stream_read_message(). Waits until there was room for
 * all of it. In the stream it is its length, in 4 bytes with the low end first, and its data.
 *
 * \param timeout_ms how long to wait for room: 0 = not at all, -1 = for ever.
 * \return BRUIT_OK; BRUIT_E_BUSY, with `timeout_ms` 0, and BRUIT_E_TIMEOUT: a part may be written. Write the same message
 *         again, and the call goes on there. BRUIT_E_STATE: another message is written in part, or this side shut down
 *         or closed the stream; BRUIT_E_TOO_BIG: 4 GiB or more; the other errors of bruit_stream_write().
 */
int bruit_stream_write_message(bruit_stream *stream,
                               const void *data,
                               size_t len,
                               int timeout_ms);

/**
 * Reads the next message of bruit_stream_write_message(), as a whole.
 *
 * \param buf receives the message. May be NULL if `cap` is 0.
 * \param cap the largest message to accept.
 * \param timeout_ms how long to wait for the message: 0 = not at all, -1 = for ever.
 * \param len receives the length of the message, also on BRUIT_E_BUFFER. May be NULL.
 * \return 1: a message; 0: the end of the stream; BRUIT_E_BUFFER: the message is longer than `cap`, and can still be
 *         read; BRUIT_E_BUSY, with `timeout_ms` 0, and BRUIT_E_TIMEOUT: the next call goes on with the same message;
 *         BRUIT_E_CORRUPT: the stream ended within a message; the other errors of bruit_stream_read().
 */
int bruit_stream_read_message(bruit_stream *stream, void *buf, size_t cap, int timeout_ms, size_t *len);

/**
 * Returns a descriptor for poll(), epoll and event loops. In either case, wait until it is readable. Never read or
 * close it: it closes with the stream.
 *
 * \param which BRUIT_STREAM_READ or BRUIT_STREAM_WRITE.
 * \return the descriptor; BRUIT_E_IO: the process has no descriptor left.
 */
int bruit_stream_fd(const bruit_stream *stream, int which);

/**
 * The name of the member at the other end.
 *
 * \param buf receives the name with a NUL. May be NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER.
 */
int bruit_stream_peer(const bruit_stream *stream, char *buf, size_t cap, size_t *len);

/**
 * The topic under which the stream was opened.
 *
 * \param buf receives the topic with a NUL. BRUIT_TOPIC_MAX + 1 bytes suffice. May be NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER.
 */
int bruit_stream_topic(const bruit_stream *stream, char *buf, size_t cap, size_t *len);

/**
 * Ends the direction from this side. The other side can read all data that was written, and may continue to write.
 *
 * \return BRUIT_OK.
 */
int bruit_stream_shutdown(bruit_stream *stream);

/**
 * Ends both directions and frees the handle. The other side can read all data that was written, and its writes return
 * BRUIT_E_CANCELED. A read or write that waits on another thread returns BRUIT_E_STATE. May be called anywhere, and
 * never waits.
 *
 * \return BRUIT_OK; BRUIT_E_HANDLE.
 */
int bruit_stream_close(bruit_stream *stream);

/**
 * Ends both directions with an error, for data that is incomplete. The other side can read the data that arrived, and
 * then gets this error. Its writes return the error at once. On this side reading and writing return BRUIT_E_STATE
 * from now on, and bruit_stream_close() still has to close the handle. If the stream has already ended, nothing
 * happens. May be called anywhere, and never waits.
 *
 * \param code the error that bruit_stream_read() returns at the other side, usually BRUIT_E_REMOTE. BRUIT_E_BUSY and
 *         BRUIT_E_TIMEOUT arrive as BRUIT_E_REMOTE.
 * \param words the text that bruit_last_error() returns at the other side. At most 1,024 bytes of it are sent. May be
 *         NULL.
 * \return BRUIT_OK; BRUIT_E_INVALID: `code` is not an error code.
 */
int bruit_stream_fail(bruit_stream *stream, int code, const char *words);

/**
 * Pings a member.
 *
 * \param member the name of the member.
 * \param timeout_ms how long to wait for the answer, not 0; -1 = until the member answers, is dead or leaves.
 * \param rtt_us receives how many microseconds the answer took. May be NULL.
 * \return BRUIT_OK; BRUIT_E_TIMEOUT: no answer in time, or one of the two datagrams was lost; the errors of
 *         bruit_node_request().
 */
int bruit_node_ping(bruit_node *node, const char *member, int timeout_ms, uint64_t *rtt_us);

/**
 * Compares members, metadata and broadcasts with a member now, and exchanges what differs. Members do this by
 * themselves from time to time.
 *
 * \param member the name of the member. NULL: a random one.
 * \param timeout_ms how long to wait, not 0; -1 = until the member has answered, is dead or leaves.
 * \param out receives what was exchanged. May be NULL.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such member, or no other one; the errors of bruit_node_request().
 */
int bruit_node_sync(bruit_node *node, const char *member, int timeout_ms, bruit_synced *out);

/**
 * Reads with which members this node exchanges broadcasts directly. There are none before the first broadcast of the
 * cluster, and with broadcast = rumor.
 *
 * \param buf receives the names with a NUL, each on a line of its own. May be NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return how many there are; BRUIT_E_BUFFER; BRUIT_E_STATE: the node does not run.
 */
int bruit_node_neighbours(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Reads the addresses of the members that this node remembers, to replace a lost neighbour.
 *
 * \param buf receives the addresses with a NUL, each on a line of its own. May be NULL if `cap` is 0.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return how many there are; BRUIT_E_BUFFER; BRUIT_E_STATE: the node does not run.
 */
int bruit_node_passive_view(const bruit_node *node, char *buf, size_t cap, size_t *len);

/**
 * Reads when a member was last heard, how reliable it is, and how much was exchanged with it.
 *
 *     bruit_about about = {sizeof about};
 *     if (bruit_node_about(node, "b", &about) == BRUIT_OK)
 *         printf("%d of 100, %llu bytes wait\n", (int)about.reliability, (unsigned long long)about.bytes_queued);
 *
 * \param member the name of a member in any state.
 * \param out receives the numbers. Required.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such member; BRUIT_E_STATE: the node does not run.
 */
int bruit_node_about(const bruit_node *node, const char *member, bruit_about *out);

/**
 * Reports from now on which members this node sends news to, and what it exchanges with whom. Nothing is reported, or
 * costs anything, without a callback. With one, each exchange takes up to three pings more.
 *
 *     void on_gossip(const bruit_gossip *gossip, void *user) {
 *         if (gossip->kind == BRUIT_GOSSIP_EXCHANGE)
 *             printf("%s: %d changes came\n", gossip->members[0], (int)gossip->received);
 *     }
 *
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_gossip(bruit_node *node,
                         bruit_gossip_fn callback,
                         void *user,
                         bruit_free_fn free_fn,
                         uint64_t *subscription);

/** The name of a member's state: "ALIVE". Never NULL, never freed. Other numbers give "UNKNOWN". */
const char *bruit_member_state_name(uint32_t state);

/**
 * Takes a snapshot of all members: this node, the members that are alive or suspected, and the members that are dead
 * or have left until they are forgotten.
 *
 * The first snapshot after a change, or after one second, takes time in proportion to the number of members. Further
 * snapshots until then share its data and take constant time.
 *
 * \param out receives the snapshot. Free it with bruit_members_free().
 * \return BRUIT_OK; BRUIT_E_STATE: the node was never started.
 */
int bruit_node_members(const bruit_node *node, bruit_members **out);

/** Frees a snapshot and all of its members. NULL is allowed. Freeing a snapshot twice is undefined. */
void bruit_members_free(bruit_members *members);

/**
 * The version of the current view. Every change that an event reports increases it. A snapshot already contains an
 * event if the event's `view` is not greater than the version of the snapshot.
 *
 * \return the version; 0 before the node was started, or if the call failed (see bruit_last_error()).
 */
uint64_t bruit_node_view(const bruit_node *node);

/** How many members a snapshot has, with this node and the members that are dead or have left; 0 for NULL. */
size_t bruit_members_len(const bruit_members *members);

/**
 * Writes all members of a snapshot as JSON: {"view": 7, "local": "a", "members": [{"name": "a", "state": "alive", ...}]}.
 *
 * \param buf receives the text with a NUL. May be NULL if `cap` is 0, to ask for the size.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER.
 */
int bruit_members_json(const bruit_members *members,
                       char *buf,
                       size_t cap,
                       size_t *len);

/** The version of a snapshot, to compare with bruit_event.view; 0 for NULL. */
uint64_t bruit_members_view(const bruit_members *members);

/** This node, as a member of the snapshot; NULL for NULL. */
const bruit_member *bruit_members_local(const bruit_members *members);

/** The member at `index`, in the order of names. NULL if `index` is not less than bruit_members_len(). */
const bruit_member *bruit_members_at(const bruit_members *members, size_t index);

/** The member with this name, in any state; NULL if there is none. */
const bruit_member *bruit_members_find(const bruit_members *members, const char *name);

/**
 * Finds the members with a tag, among those that are alive or suspected, in the order of names.
 *
 * \param key_or_key_value "role" finds the members that have this key, and "role=db" those that have it with this
 *         value.
 * \param out receives up to `cap` members, which belong to the snapshot. May be NULL if `cap` is 0.
 * \return how many members match, which may be more than `cap`; 0 also if the call failed (see bruit_last_error()).
 */
size_t bruit_members_with(const bruit_members *members,
                          const char *key_or_key_value,
                          const bruit_member **out,
                          size_t cap);

/**
 * Chooses different random members, this node not among them: candidates for a request, or for work. A suspected member
 * comes only if there are too few others.
 *
 * \param tags the members have all of these: each "key", "key=value", or "key*=part of the value". May be NULL if
 *         `tag_count` is 0: all members.
 * \param out receives up to `cap` members, which belong to the snapshot. May be NULL if `cap` is 0.
 * \return how many there are in `out`; 0 also if the call failed (see bruit_last_error()).
 */
size_t bruit_members_random(const bruit_members *members,
                            const char *const *tags,
                            size_t tag_count,
                            const bruit_member **out,
                            size_t cap);

/**
 * Reads one value of a member's metadata.
 *
 * \param value receives the value, which belongs to the member. A NUL follows it, which `len` does not count, so that
 *         a text can be used as it is. May be NULL.
 * \param len receives the length of the value in bytes. May be NULL.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: the member does not have the key.
 */
int bruit_member_meta(const bruit_member *member, const char *key, const void **value, size_t *len);

/** How many keys a member's metadata has; 0 for NULL. */
size_t bruit_member_meta_len(const bruit_member *member);

/**
 * Reads a member's metadata by index, in the order of keys.
 *
 * \param index less than bruit_member_meta_len().
 * \param key receives the key. May be NULL.
 * \param value, len as in bruit_member_meta().
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: `index` is too large.
 */
int bruit_member_meta_at(const bruit_member *member,
                         size_t index,
                         const char **key,
                         const void **value,
                         size_t *len);

/**
 * Changes this node's metadata as bruit_node_set_meta(). The keys that get a value disappear at all members after a
 * time, unless they are set again before. To set an equal value again costs no message. bruit_node_set_meta() makes a
 * key permanent.
 *
 *     const bruit_kv load = {sizeof load, "load", "0.7", 3};
 *     bruit_node_set_meta_for(node, &load, 1, 30000);
 *
 * \param ttl_ms at least 1.
 * \return as bruit_node_set_meta().
 */
int bruit_node_set_meta_for(bruit_node *node, const bruit_kv *changes, size_t count, uint64_t ttl_ms);

/**
 * Watches the metadata of all live members, this node included: reports the keys that are there, and from then on every
 * change. A callback that is behind gets the newest value of each key. If a member dies or leaves, its keys are gone.
 *
 *     void on_meta(const bruit_meta_change *change, void *user) {
 *         if (change->value != NULL)
 *             printf("%s has %s = %s\n", change->member, change->key, (const char *)change->value);
 *         else
 *             printf("%s has no %s any more\n", change->member, change->key);
 *     }
 *
 * \param prefix report only keys that begin with it; "": all keys.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_meta(bruit_node *node,
                       const char *prefix,
                       bruit_meta_fn callback,
                       void *user,
                       bruit_free_fn free_fn,
                       uint64_t *subscription);

/**
 * The keys of a member's metadata that an event has changed: those that are new, have another value, or are deleted.
 *
 *     for (const char *key = NULL; (key = bruit_event_next_key(event, key)) != NULL;)
 *         printf("%s has changed %s\n", event->member->name, key);
 *
 * \param after the key before the wanted one, in the order of keys. NULL: the first one.
 * \return the key, which belongs to the event; NULL: there is no other one, or the event has no `before`.
 */
const char *bruit_event_next_key(const bruit_event *event, const char *after);

/**
 * How long ago this node learned of the value that a key of a member's metadata has. An equal value that is set again is
 * no change. A node that has just joined learns all values at once.
 *
 * \param age_ms receives the time in milliseconds. Required.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: the member is not listed, or does not have the key.
 */
int bruit_node_meta_age(const bruit_node *node,
                        const char *member,
                        const char *key,
                        uint64_t *age_ms);

/**
 * Metadata is text. This function and the next ones give numbers, truth values and times the same text in all languages,
 * and read it:
 *
 *     char load[BRUIT_META_TEXT_MAX];
 *     size_t len;
 *     bruit_meta_from_double(0.7, load, sizeof load, &len);
 *     bruit_kv change = {sizeof change, "load", load, len};
 *     bruit_node_set_meta(node, &change, 1);
 *
 * \param buf receives the text with a NUL: "-7". It needs at most BRUIT_META_TEXT_MAX bytes.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER.
 */
int bruit_meta_from_int(int64_t value,
                        char *buf,
                        size_t cap,
                        size_t *len);

/** The shortest decimal that gives the same number: "0.7", "7.0". Otherwise as bruit_meta_from_int(). */
int bruit_meta_from_double(double value, char *buf, size_t cap, size_t *len);

/** "true", or "false" for 0. Otherwise as bruit_meta_from_int(). */
int bruit_meta_from_bool(int value, char *buf, size_t cap, size_t *len);

/**
 * A time in UTC: "2026-12-20T06:03:42.123Z". Otherwise as bruit_meta_from_int().
 *
 * \param unix_ms milliseconds since 1970, up to the end of the year 9999. Later times are written as that.
 */
int bruit_meta_from_time(uint64_t unix_ms, char *buf, size_t cap, size_t *len);

/**
 * Reads a value of metadata as a whole number.
 *
 * \param value a value of bruit_member_meta(), of an event or of a configuration.
 * \param len bytes of `value`, or BRUIT_TEXT.
 * \param result receives the number. Required.
 * \return BRUIT_OK; BRUIT_E_INVALID: the value has another type.
 */
int bruit_meta_to_int(const void *value, size_t len, int64_t *result);

/** Reads a number, also a whole one. Otherwise as bruit_meta_to_int(). */
int bruit_meta_to_double(const void *value, size_t len, double *result);

/** Reads "true" as 1 and "false" as 0. Otherwise as bruit_meta_to_int(). */
int bruit_meta_to_bool(const void *value, size_t len, int *result);

/** Reads a time in UTC, as milliseconds since 1970. Otherwise as bruit_meta_to_int(). */
int bruit_meta_to_time(const void *value, size_t len, uint64_t *result);

/**
 * Waits until the first view of the cluster is complete. Then bruit_node_members() lists all members.
 * BRUIT_EVENT_SETTLED reports the same moment. Call it after bruit_node_start(). If no seed answers, the node settles
 * alone after the option "join_timeout", and a BRUIT_EVENT_WARNING names the seeds.
 *
 * \param timeout_ms 0 = only check, -1 = for ever.
 * \return BRUIT_OK; BRUIT_E_TIMEOUT: the view is not complete yet; BRUIT_E_REFUSED: the cluster refused this node,
 *         bruit_last_error() says why, and the node keeps trying; BRUIT_E_CANCELED: the node left or was stopped
 *         meanwhile; BRUIT_E_STATE: not running.
 */
int bruit_node_settled(bruit_node *node, int timeout_ms);

/**
 * Removes a member that is dead or has left from the lists of all members at once, instead of after the options
 * "forget_dead" and "forget_left". Every member reports BRUIT_EVENT_FORGOTTEN. A member of the same name may join
 * again. With membership = partial only this node's list changes.
 *
 * \param member the name of the member.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such member; BRUIT_E_STATE: the member is alive or suspected, or this node
 *         is not running.
 */
int bruit_node_forget(bruit_node *node, const char *member);

/**
 * Asks the application about each member that wants to join the cluster through this node. If there are several
 * callbacks, all must accept.
 *
 * A joiner is a member that this node does not list. The callback is therefore called for a restarted member, but not
 * for a member that is back after a partition. This node also lists joiners that another member accepted, without
 * calling the callback. So register the callback at every member that is a seed of others. After
 * bruit_node_unsubscribe() joiners that still wait are accepted.
 *
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_join(bruit_node *node,
                       bruit_join_fn callback,
                       void *user,
                       bruit_free_fn free_fn,
                       uint64_t *subscription);

/**
 * Sets the reason for refusing a joiner. The joiner gets the reason from bruit_last_error() after bruit_node_join() or
 * bruit_node_settled(), and in a BRUIT_EVENT_WARNING. This function never returns 1, so a callback can end with
 * `return bruit_joiner_refuse(joiner, "the cluster is full");`.
 *
 * \param joiner the joiner that the callback received.
 * \param reason copied. Its first 88 bytes are sent.
 * \return BRUIT_OK.
 */
int bruit_joiner_refuse(const bruit_joiner *joiner, const char *reason);

/**
 * Asks the application for seeds, besides those of the configuration. bruit does so whenever it contacts seeds: at the
 * start, again and again while the node is alone, and now and then in a healthy cluster, to find a part that was lost.
 * So the callback can read a registry that changes.
 *
 * It is not called again while a call runs. The node contacts at most 64 of the addresses, and others the next time. An
 * answer that comes later than the option "join_timeout" is still used, but bruit_node_settled() does not wait for it.
 *
 * \param callback replaces the one that was set before. NULL: none.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \return BRUIT_OK; BRUIT_E_STATE: the node has left or is stopped.
 */
int bruit_node_on_seeds(bruit_node *node, bruit_search_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Resolves host names by a callback, and not by the system. bruit asks for the names in "bind", "advertise", seeds and
 * bruit_node_join(), each time that it needs them. `search->host` has the name. "localhost" and numeric addresses need no
 * resolver. At most 16 calls run at a time.
 *
 * A callback that fails, or adds no address, says that the name does not resolve.
 *
 * \param callback replaces the one that was set before. NULL: the system resolves names again.
 * \param user handed to the callback. May be NULL. Several threads may use it at a time.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_resolve(bruit_node *node,
                          bruit_search_fn callback,
                          void *user,
                          bruit_free_fn free_fn);

/**
 * Adds an address to the answer of a bruit_search_fn.
 *
 * \param search the one that the callback received.
 * \param address for seeds: as bruit_config_add_seed() takes it. For a host name: an IP address alone. Copied.
 * \return BRUIT_OK; BRUIT_E_ADDRESS: it is malformed. The other addresses are still used.
 */
int bruit_search_add(const bruit_search *search, const char *address);

/**
 * Lets a callback connect to other members, instead of the node: by a Unix socket, vsock, a tunnel, or one end of a
 * socketpair(). bruit seals what it sends on such a connection as always. Datagrams still go by UDP, unless the option
 * "transport" is "tcp".
 *
 * bruit waits for the option "link_timeout", and closes a connection that comes later. At most 16 calls run at a time.
 * bruit_node_stop() waits for calls that run. Errors that no dead member explains are reported as
 * BRUIT_EVENT_WARNING, also if the callback returns no connected stream socket. bruit does not close such a descriptor.
 *
 * \param callback replaces the one that was set before. NULL: the node connects by TCP again.
 * \param user handed to the callback. May be NULL. Several threads may use it at a time.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
 */
int bruit_node_on_dial(bruit_node *node, bruit_dial_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Passes a connection to a node that the application has accepted for it. At the other end is a member, or a node that
 * joins. Nothing was read from the connection yet. If the node has no room for it, it closes it.
 *
 * \param connection a connected stream socket. It then belongs to bruit. After an error it is as it was.
 * \return BRUIT_OK; BRUIT_E_INVALID: it is no connected stream socket; BRUIT_E_STATE: the node does not run.
 */
int bruit_node_accept(bruit_node *node, int connection);

/**
 * Lets a callback carry all packets of a node, instead of its sockets: over a serial line, a message bus, or to another
 * node of the same process. Most packets have at most the option "max_datagram" and one byte more; none has more than
 * 1 MiB and one byte. They are sealed. When more than 4 MiB wait for the callback, further packets are lost. The node
 * opens its port all the same.
 *
 * \param callback replaces the one that was set before. NULL: the sockets carry the packets.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \return BRUIT_OK; BRUIT_E_STATE: the node was started.
 */
int bruit_node_on_send(bruit_node *node, bruit_send_fn callback, void *user, bruit_free_fn free_fn);

/**
 * Passes a packet on to a node that has a bruit_send_fn. The packet came from the bruit_send_fn of another node. If it is
 * damaged, it is counted, and nothing else happens.
 *
 * \param from the address that the other node advertises.
 * \return BRUIT_OK; BRUIT_E_ADDRESS: `from` is no IP address with a port; BRUIT_E_BUSY: more than 4 MiB wait for the node,
 *         and the packet is lost; BRUIT_E_TOO_BIG: no node sends such a packet; BRUIT_E_STATE: the node does not run, or
 *         has no bruit_send_fn.
 */
int bruit_node_deliver(bruit_node *node,
                       const char *from,
                       const void *packet,
                       size_t len);

/**
 * Makes a group, which is empty until the first bruit_group_update().
 *
 * \param tags the members have all of these: each "key", "key=value", or "key*=part of the value". May be NULL if
 *         `tag_count` is 0: all members.
 * \param states the members are in one of these states: bits `1 << BRUIT_MEMBER_ALIVE` and so on. 0: alive or
 *         suspected.
 * \param out receives the group.
 * \return BRUIT_OK.
 */
int bruit_group_new(const char *const *tags, size_t tag_count, uint32_t states, bruit_group **out);

/**
 * Frees a group and its members, but not what their `data` points to. NULL is allowed. Freeing a group twice is
 * undefined.
 */
void bruit_group_free(bruit_group *group);

/**
 * Takes the members of a snapshot that match, and reports what has changed since the last call: first the members that
 * left. The first call reports all members as joined. Each change is reported once, however many events it took.
 *
 *     void on_event(const bruit_event *event, void *group) {
 *         bruit_members *members;
 *         if (bruit_node_members(node, &members) == BRUIT_OK) {
 *             bruit_group_update(group, members, on_change, NULL);
 *             bruit_members_free(members);
 *         }
 *     }
 *
 * Call it after the subscription to events as well, and after a change of this node's own metadata: no event reports
 * that.
 *
 * \param members a snapshot. One that is older than that of an earlier call changes nothing.
 * \param callback called for each change, on this thread. It may use the group.
 * \param user handed to the callback. May be NULL.
 * \return how many changes there were; BRUIT_E_BUSY: another call of this function runs, and may miss these changes.
 */
int bruit_group_update(bruit_group *group,
                       const bruit_members *members,
                       bruit_group_fn callback,
                       void *user);

/** How many members a group has; 0 for NULL. */
size_t bruit_group_len(const bruit_group *group);

/**
 * A member of a group, in the order of names. It belongs to the group until the next bruit_group_update().
 *
 * \param data receives the application's pointer for the member. May be NULL.
 * \return the member; NULL if `index` is not less than bruit_group_len().
 */
const bruit_member *bruit_group_at(const bruit_group *group, size_t index, void **data);

/**
 * Makes a ring of the members that have all of these tags and are alive or suspected. Make another one after an event
 * about a member.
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
 * \param tags each "key", "key=value", or "key*=part of the value". May be NULL if `tag_count` is 0: all members.
 * \param out receives the ring.
 * \return BRUIT_OK, also if no member has the tags; BRUIT_E_UNSUPPORTED: the node has membership = partial. It lists its
 *         neighbours only, so members would not agree.
 */
int bruit_ring_new(const bruit_members *members,
                   const char *const *tags,
                   size_t tag_count,
                   bruit_ring **out);

/** Frees a ring and its members. NULL is allowed. Freeing a ring twice is undefined. */
void bruit_ring_free(bruit_ring *ring);

/**
 * The member that owns a key. It belongs to the ring, and has no `state_age_ms` and no `rtt_us`. BRUIT_MEMBER_LOCAL in
 * its flags says that it is this node. The call takes less than a microsecond with 100 members, and allocates nothing.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \return the member; NULL if the ring has none, or if the call failed (see bruit_last_error()).
 */
const bruit_member *bruit_ring_owner(const bruit_ring *ring, const void *key, size_t key_len);

/**
 * The owner of a key and its replicas, the best first. If the owner ends, the next one owns the key.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param out receives up to `cap` members, as from bruit_ring_owner(). May be NULL if `cap` is 0.
 * \return how many members the ring has, which may be more than `cap`; 0 also if the call failed (see
 *         bruit_last_error()).
 */
size_t bruit_ring_owners(const bruit_ring *ring,
                         const void *key,
                         size_t key_len,
                         const bruit_member **out,
                         size_t cap);

/**
 * Whether a key has another owner than in an earlier ring. After a change of members, a program goes through the keys
 * that it has, and hands over those that moved.
 *
 * \param before the earlier ring.
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \return 1 or 0.
 */
int bruit_ring_moved(const bruit_ring *ring, const bruit_ring *before, const void *key, size_t key_len);

/**
 * Opens packets with one more key from now on.
 *
 * Change the key of a cluster in three steps. Install the new key everywhere, then use it everywhere with
 * bruit_keys_use(), then remove the old key everywhere with bruit_keys_remove(). Begin each step only after the call
 * before it has returned 0.
 *
 * With BRUIT_KEYS_EVERYWHERE all members take over the keys of this node, with this change. A member that is away
 * takes them over when it is back, as long as the others still open packets with the key that it has.
 *
 * The keys travel sealed with the key that is in use. If that key has leaked, give the new key to each member in its
 * configuration instead. A restarted node begins with the keys of its configuration, so write the new key there as
 * well.
 *
 * \param key 32 random bytes.
 * \param flags 0 or BRUIT_KEYS_EVERYWHERE.
 * \param timeout_ms how long to wait for the other members: 0 = not at all, -1 = for ever.
 * \param out receives the keys that the members report. Free them with bruit_keys_free(). May be NULL.
 * \return how many members did not answer; BRUIT_E_LIMIT: there are six keys already; BRUIT_E_AUTH: members send in
 *         clear, which must not carry keys, so install the key at each of them; BRUIT_E_STATE: not running, or
 *         membership = partial; BRUIT_E_BUSY: too much data is on its way. After an error nothing has changed.
 */
int bruit_keys_install(bruit_node *node,
                       const void *key,
                       size_t len,
                       uint32_t flags,
                       int timeout_ms,
                       bruit_keys **out);

/**
 * Seals packets with an installed key from now on. Parameters and results are those of bruit_keys_install(). In
 * addition, BRUIT_E_NOT_FOUND: the key is not installed.
 */
int bruit_keys_use(bruit_node *node,
                   const void *key,
                   size_t len,
                   uint32_t flags,
                   int timeout_ms,
                   bruit_keys **out);

/**
 * Refuses packets that are sealed with a key from now on. Parameters and results are those of bruit_keys_install(). In
 * addition, BRUIT_E_NOT_FOUND: the key is not installed; BRUIT_E_STATE: the key is in use.
 */
int bruit_keys_remove(bruit_node *node,
                      const void *key,
                      size_t len,
                      uint32_t flags,
                      int timeout_ms,
                      bruit_keys **out);

/**
 * Lists the installed keys. Parameters and results are those of bruit_keys_install().
 *
 * \param out receives the keys that the members report. Required.
 */
int bruit_keys_list(bruit_node *node, uint32_t flags, int timeout_ms, bruit_keys **out);

/** How many members are in the report, with this node and those that did not answer; 0 for NULL. */
size_t bruit_keys_len(const bruit_keys *keys);

/**
 * The keys of one member, by its index. Index 0 is this node.
 *
 * \return the keys, which belong to `keys`; NULL beyond the last member.
 */
const bruit_member_keys *bruit_keys_at(const bruit_keys *keys, size_t index);

/** Frees a report. NULL is allowed. Freeing a report twice is undefined. */
void bruit_keys_free(bruit_keys *keys);

/**
 * Reads the public key of the identity in a file, as 64 hexadecimal digits. The file is made if there is none: it is the
 * value of the option "identity". docs/operations/security.md explains identities.
 *
 * \param buf receives the digits with a NUL. May be NULL if `cap` is 0, to ask for the size.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_AUTH: other users can read the file; BRUIT_E_INVALID: the file has something else in it;
 *         BRUIT_E_IO: it cannot be read or made; BRUIT_E_BUFFER.
 */
int bruit_identity(const char *file,
                   char *buf,
                   size_t cap,
                   size_t *len);

/**
 * Confirms as an authority that a name belongs to an identity, and writes this certificate into the file of the identity.
 * Nodes with the option "identity_authority" accept only members with a certificate of that authority.
 *
 * \param authority_file the authority's own identity.
 * \param member_file the identity that gets the certificate.
 * \param cluster the option "cluster" of the member, "" if it has none.
 * \param name the name of the member.
 * \param lifetime_ms for how long the member can join with it. 0: for ever.
 * \return BRUIT_OK; otherwise as bruit_identity(), and nothing has changed.
 */
int bruit_identity_certify(const char *authority_file,
                           const char *member_file,
                           const char *cluster,
                           const char *name,
                           uint64_t lifetime_ms);

/**
 * Keeps an entry until bruit_entry_unref(), without a copy.
 *
 * \return the same entry; NULL for NULL.
 */
BRUIT_MUST_USE const bruit_entry *bruit_entry_ref(const bruit_entry *entry);

/**
 * Releases an entry that bruit_data_get() or bruit_entry_ref() returned. NULL is allowed. Releasing an entry too often
 * is undefined.
 */
void bruit_entry_unref(const bruit_entry *entry);

/** How many entries a snapshot has; 0 for NULL. */
size_t bruit_entries_len(const bruit_entries *entries);

/**
 * The entry at `index`. It belongs to the snapshot: bruit_entry_ref() keeps it for longer.
 *
 * \return the entry; NULL if `index` is not less than bruit_entries_len().
 */
const bruit_entry *bruit_entries_at(const bruit_entries *entries, size_t index);

/**
 * Frees a snapshot, and the entries that bruit_entry_ref() does not keep. NULL is allowed. Freeing a snapshot twice is
 * undefined.
 */
void bruit_entries_free(bruit_entries *entries);

/**
 * Opens a collection. Members that open the same kind under the same name share it. What the others have arrives in
 * the background.
 *
 * \param kind BRUIT_DATA_MAP, BRUIT_DATA_SET, BRUIT_DATA_COUNTER, BRUIT_DATA_LOG, BRUIT_DATA_AGREED or BRUIT_DATA_TEXT.
 * \param name 1 to 255 bytes without control characters.
 * \param config its options "collection_bytes" and "collection_own_bytes" limit the memory of this collection. NULL: those of the
 *         node. If this node has the collection open already, those of the first opening stay. With the option "window" a counter
 *         has only what was added in this time, as rate limits need it: each addition counts for at least the window, and
 *         for at most a tenth of it longer. Counters with different windows count for themselves, also if they have the
 *         same name. BRUIT_DATA_LOG: "keep_time", "keep_bytes", "keep_events", "keep_of_topic" and "keep_of_member" say which events stay, and
 *         with "one_order" all members get them in the same order. bruit_config_add_rule() says who reads and writes which topics.
 *         Other options have no meaning here. BRUIT_DATA_AGREED has no options here.
 * \param out receives the collection. Close it with bruit_data_close().
 * \return BRUIT_OK; BRUIT_E_STATE: the node does not run, or has the name open as another kind; BRUIT_E_UNSUPPORTED:
 *         membership = partial; BRUIT_E_INVALID: a malformed name, an unknown kind, a window for no counter, or the
 *         option "max_message" is below 1 MiB; BRUIT_E_LIMIT: this node has 1,024 collections open, or agreed keys under 32 names. With
 *         BRUIT_DATA_AGREED also BRUIT_E_STATE: the option "quorum" names no voters. With the option "data_dir" also
 *         BRUIT_E_IO; BRUIT_E_BUSY: another node uses that directory; BRUIT_E_CORRUPT: the file there is of something
 *         else; BRUIT_E_UNSUPPORTED: a later version of bruit wrote the file. After an error nothing is open, and no
 *         file has changed.
 */
int bruit_data_open(bruit_node *node,
                    uint32_t kind,
                    const char *name,
                    const bruit_config *config,
                    bruit_data **out);

/**
 * Closes a collection at this node. The call does not wait for other members: this node's writes are handed over in
 * the background, and a WARNING event says if no replica takes them. Callbacks that were
 * subscribed with this handle end as by bruit_node_unsubscribe(), which waits for a call that another thread is
 * making. If another thread waits in bruit_data_wait() with this handle, it gets BRUIT_E_CANCELED. What the handle
 * holds by bruit_data_claim() is given back, and a thread that waits in that function gets BRUIT_E_CANCELED.
 *
 * \return BRUIT_OK; BRUIT_E_HANDLE; BRUIT_E_IO: the handle is closed, but its file in "data_dir" lacks the latest
 *         changes, and bruit_last_error() names it.
 */
int bruit_data_close(bruit_data *data);

/**
 * Writes a value into a map, adds an element to a set, or adds an event to a log.
 *
 * With BRUIT_DATA_LOG the event is in the store of this node when the call returns. BRUIT_E_IO: the store has failed.
 * bruit_last_error() says what became of the event, and nothing is added any more until the log is opened again.
 *
 * With BRUIT_DATA_AGREED this call, bruit_data_write() and bruit_data_delete() wait for the voters, at most as long as
 * the option "quorum_lease" says. BRUIT_E_NO_QUORUM: no majority of the voters has answered; BRUIT_E_TIMEOUT: they
 * have not decided in time. After both the write may still be made later.
 *
 * \param key at most 4 KiB. BRUIT_DATA_AGREED: 1 KiB with the name of the collection, and 16 KiB with the values of
 *         one call. BRUIT_DATA_LOG: a topic, which is a text of at most 64 bytes without control characters.
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param value at most 256 KiB. For a set NULL, with a `len` of 0.
 * \param len bytes of `value`, or BRUIT_TEXT.
 * \return BRUIT_OK; BRUIT_E_TOO_BIG; BRUIT_E_LIMIT: the write needs more memory than the option "collection_bytes" or
 *         "collection_own_bytes" allows; BRUIT_E_UNSUPPORTED: a set has no values, and a counter has bruit_data_add();
 *         BRUIT_E_STATE: the node does not run. After an error nothing has changed.
 */
int bruit_data_put(bruit_data *data, const void *key, size_t key_len, const void *value, size_t len);

/**
 * Adds to a number of a counter, which begins at 0.
 *
 * \param key at most 4 KiB. One counter can have many numbers; "" is a key as well.
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param number may be negative.
 * \return BRUIT_OK; BRUIT_E_LIMIT: all that this node has added would exceed 64 bits, or as for bruit_data_put();
 *         BRUIT_E_UNSUPPORTED: not a counter; BRUIT_E_TOO_BIG, BRUIT_E_STATE: as for bruit_data_put(). After an error
 *         nothing has changed.
 */
int bruit_data_add(bruit_data *data, const void *key, size_t key_len, int64_t number);

/**
 * Deletes a key of a map, or an element of a set. A value that another member writes at the same time stays. With
 * BRUIT_DATA_AGREED it deletes the value, and a member that holds the key goes on holding it.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \return 1; 0: there was no such key; BRUIT_E_UNSUPPORTED: a counter, whose numbers can only be added to, or a log;
 *         BRUIT_E_STATE: the node does not run. After an error nothing has changed.
 */
int bruit_data_delete(bruit_data *data, const void *key, size_t key_len);

/**
 * Makes several writes at once: all of them, or none. No call on this node sees only a part of them. Another member
 * may, for a moment. To add many events to a log like this is much faster than one after another.
 *
 * A map whose values are sets, counters or maps is one collection of the inner kind. A key has two parts with a NUL byte
 * between them: "ann\0apple". So bruit_data_list() reads one value by its prefix "ann\0", and BRUIT_WRITE_PREFIX deletes
 * it. Should the first part have bytes of the values 0 or 1, write 1 1 and 1 2 instead of them.
 *
 * This replaces a value only if it is still the one that was read here, and lets the new one expire after a minute:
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
 * \param writes are applied in their order. Versions are compared before the first of them is applied.
 * \param ticket receives a number for bruit_data_wait(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_CHANGED: with BRUIT_WRITE_IF or BRUIT_WRITE_IF_LOCAL, a key has another version; and the
 *         errors of bruit_data_put(), bruit_data_add() and bruit_data_delete(). After an error nothing has changed,
 *         and bruit_last_error() names the write.
 */
int bruit_data_write(bruit_data *data,
                     const bruit_write *writes,
                     size_t count,
                     uint64_t *ticket);

/**
 * Waits until other members have a write, and all writes that this node made before it.
 *
 *     bruit_data_put(data, "color", BRUIT_TEXT, "red", BRUIT_TEXT);
 *     if (bruit_data_wait(data, 0, BRUIT_MAJORITY, 1000) == BRUIT_OK)
 *         puts("color is red, even if this machine breaks now");
 *
 * With BRUIT_DATA_AGREED a write needs no wait. There this call brings this node's copy up to date: afterwards it
 * contains all that was decided before the call, whoever has written it. `copies` has to be BRUIT_MAJORITY.
 *
 * \param ticket the number that bruit_data_write() returned; 0: all that this node has written so far.
 * \param copies how many other members must have it, or BRUIT_MAJORITY or BRUIT_ALL. These two count over the replica
 *         set, which includes members that are down, and which a node whose seeds have not answered does not know.
 * \param timeout_ms 0 = only check, -1 = for ever.
 * \return BRUIT_OK; BRUIT_E_TIMEOUT: fewer members have confirmed it so far, and more may have it; BRUIT_E_CANCELED:
 *         the collection was closed or the node was stopped meanwhile; BRUIT_E_INVALID: there is no such write;
 *         BRUIT_E_STATE: the node does not run; BRUIT_E_NO_QUORUM: no majority of the voters has answered.
 */
int bruit_data_wait(bruit_data *data, uint64_t ticket, int copies, int timeout_ms);

/**
 * Reads a key from this node's copy. This takes about 100 nanoseconds.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param out receives the entry. Release it with bruit_entry_unref(). May be NULL, to ask whether the key is there.
 * \return 1; 0: there is no such key, and `out` is not written. With BRUIT_DATA_AGREED a key that a member holds is
 *         there, also without a value. BRUIT_E_UNSUPPORTED: a log, which bruit_data_on_entry() reads.
 */
int bruit_data_get(const bruit_data *data, const void *key, size_t key_len, const bruit_entry **out);

/**
 * Reads all keys that begin with a prefix from this node's copy, in the order of their bytes.
 *
 *     bruit_entries *users;
 *     bruit_data_list(data, "user/", BRUIT_TEXT, &users);
 *     for (size_t n = 0; n < bruit_entries_len(users); n++)
 *         puts(bruit_entries_at(users, n)->key);
 *     bruit_entries_free(users);
 *
 * \param prefix NULL with a `prefix_len` of 0: all keys.
 * \param prefix_len bytes of `prefix`, or BRUIT_TEXT.
 * \param out receives the entries. Free them with bruit_entries_free().
 * \return BRUIT_OK, also if there are none; BRUIT_E_UNSUPPORTED: a log, which bruit_data_on_entry() reads.
 */
int bruit_data_list(const bruit_data *data, const void *prefix, size_t prefix_len, bruit_entries **out);

/**
 * Reads all values that members wrote to one key at the same time, the latest first. bruit_data_get() returns only
 * that one. A program can merge them, and write the result: that replaces them all. For a counter these are the parts
 * that members have added.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param out receives the values. Free them with bruit_entries_free().
 * \return BRUIT_OK, also if there are none; BRUIT_E_UNSUPPORTED: a log, or BRUIT_DATA_AGREED, where a key has one
 *         value.
 */
int bruit_data_siblings(const bruit_data *data, const void *key, size_t key_len, bruit_entries **out);

/**
 * Watches a collection: reports the keys that are there, then BRUIT_ENTRY_READY, and from then on every change. The
 * writes of this node are reported as well. If a key changes several times before the callback gets to it, it is
 * reported once, with its latest value. Of a log, every event is reported once, in the order of this node's copy.
 *
 *     void on_entry(const bruit_entry *entry, void *user) {
 *         if (entry->kind == BRUIT_ENTRY_PUT)
 *             printf("%s is %s\n", (const char *)entry->key, (const char *)entry->value);
 *         else if (entry->kind == BRUIT_ENTRY_GONE)
 *             printf("%s is gone\n", (const char *)entry->key);
 *     }
 *
 * \param prefix report only keys, or topics, that begin with it. NULL with a `prefix_len` of 0: all.
 * \param prefix_len bytes of `prefix`, or BRUIT_TEXT.
 * \param from 0, or the `position` of an entry that an earlier callback received: then only what has changed since is
 *         reported, and the last change before may be reported again. A position is known for the last 4,096 changes,
 *         and as long as this node has the collection open. Otherwise the first entry is a BRUIT_ENTRY_GAP.
 *         BRUIT_DATA_LOG: a position is known as long as the store keeps the event before it, also after a restart. It
 *         has no meaning at other members. BRUIT_DATA_AGREED has no positions.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_STATE: the node does not run.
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
 * Reads a log as a reader with a name, which goes on after the last event for which bruit_data_done() was called.
 * Otherwise this is bruit_data_on_entry(). The place is kept beside the events of this node, so it survives a restart
 * if they do.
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
 * \param data of the kind BRUIT_DATA_LOG.
 * \param reader 1 to 255 bytes without control characters. A new name begins with the first event that is kept.
 * \param topic report only events whose topic begins with it. NULL with a `topic_len` of 0: all events.
 * \param topic_len bytes of `topic`, or BRUIT_TEXT.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_STATE: the node does not run; BRUIT_E_IO:
 *         the place cannot be read. After an error nothing is reported.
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
 * Says that a reader has handled all events before a position. bruit_data_follow() goes on there. The position is
 * stored within a second, and when the log is closed. After a crash the reader may get the events of that second
 * again: `writer` and `version` of an event tell whether it was there already.
 *
 * \param data of the kind BRUIT_DATA_LOG.
 * \param reader the name of the reader.
 * \param position the `position` of the last event that was handled.
 * \return BRUIT_OK; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_STATE: the node does not run.
 */
int bruit_data_done(bruit_data *data, const char *reader, uint64_t position);

/**
 * Tells which of two events of a log came first, wherever they were written. Their order in a log, and the clocks of
 * members, do not say that.
 *
 * \param data of the kind BRUIT_DATA_LOG.
 * \param event, other of the kind BRUIT_ENTRY_PUT. The log has to keep both.
 * \return BRUIT_BEFORE, BRUIT_AFTER, BRUIT_SAME or BRUIT_CONCURRENT; BRUIT_E_NOT_FOUND: the log does not keep one of them
 *         any more; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_IO: the store has failed.
 */
int bruit_data_compare(const bruit_data *data,
                       const bruit_entry *event,
                       const bruit_entry *other);

/**
 * Compares a collection or a log with one other member now. Afterwards each of the two has what the other one had. Members
 * do this by themselves as well, soon after each change and in each `sync_interval`.
 *
 *     bruit_exchange done = {0};
 *     done.size = sizeof done;
 *     if (bruit_data_exchange(orders, "b", 5000, &done) == BRUIT_OK)
 *         printf("%llu events came from %s\n", (unsigned long long)done.received, done.member);
 *
 * \param data all kinds but BRUIT_DATA_AGREED.
 * \param member the name of the other member. NULL: one is chosen, as bruit_data_choose_by() says.
 * \param timeout_ms how long to wait for the result. With 0 the exchange begins, and the call returns BRUIT_E_TIMEOUT.
 * \param out receives the result. May be NULL.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such member has it open, as far as this node knows; BRUIT_E_UNREACHABLE: the
 *         member is gone; BRUIT_E_TIMEOUT: the member does not answer, or the time is over, and what is missing comes in
 *         the background; BRUIT_E_BUSY: 64 exchanges are under way; BRUIT_E_CANCELED: the handle was closed meanwhile;
 *         BRUIT_E_UNSUPPORTED: BRUIT_DATA_AGREED; BRUIT_E_STATE: the node does not run.
 */
int bruit_data_exchange(bruit_data *data,
                        const char *member,
                        int timeout_ms,
                        bruit_exchange *out);

/**
 * Says how this node chooses the members with which it compares a collection or a log, from now on: by itself, and in
 * bruit_data_exchange() without a name. Other members have a choice of their own.
 *
 * \param data all kinds but BRUIT_DATA_AGREED.
 * \param choice BRUIT_CHOOSE_ANY, _ROBIN, _OLDEST or _RELIABLE.
 * \return BRUIT_OK; BRUIT_E_INVALID: another number; BRUIT_E_UNSUPPORTED: BRUIT_DATA_AGREED; BRUIT_E_STATE: the node does
 *         not run.
 */
int bruit_data_choose_by(bruit_data *data,
                         uint32_t choice);

/**
 * Reports what happens in a log from now on: which events this node adds, which events come from whom, and what members
 * exchange. Unlike bruit_data_on_entry() it reports nothing that is there already, and a slow callback may miss something.
 *
 *     void on_activity(const bruit_activity *activity, void *user) {
 *         if (activity->kind == BRUIT_ACTIVITY_RECEIVED)
 *             printf("%s came from %s\n", (const char *)activity->event->key, activity->member);
 *     }
 *
 * \param data of the kind BRUIT_DATA_LOG.
 * \param kinds bits BRUIT_ACTIVITY_CREATED, _RECEIVED and _EXCHANGED. 0: all.
 * \param topic only events whose topic begins with it. NULL with a `topic_len` of 0: all events.
 * \param topic_len bytes of `topic`, or BRUIT_TEXT.
 * \param member only events that this member wrote, and exchanges with it. NULL: all.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_STATE: the node does not run.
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

/**
 * Compares two vector clocks: whether one thing happened before another, or neither knew of the other.
 *
 * A vector clock says how many events of each participant are known. It is a text in JSON, such as {"a":3,"b":1}, and the
 * same for all languages. "" is a clock without events, too. A participant counts its own events with
 * bruit_clock_increment(), passes its clock on with what it sends, and merges each clock that it gets into its own.
 *
 *     char mine[1024] = "", theirs[1024] = "";
 *     bruit_clock_increment(mine, "a", mine, sizeof mine, NULL);
 *     bruit_clock_merge(theirs, mine, theirs, sizeof theirs, NULL);
 *     bruit_clock_increment(theirs, "b", theirs, sizeof theirs, NULL);
 *     if (bruit_clock_compare(mine, theirs) == BRUIT_BEFORE)
 *         puts("they know all that we know");
 *
 * \return BRUIT_BEFORE: `other` has all that `clock` has, and more; BRUIT_AFTER: the other way round; BRUIT_SAME;
 *         BRUIT_CONCURRENT: each has something that the other one lacks; BRUIT_E_INVALID: a text is no vector clock.
 */
int bruit_clock_compare(const char *clock,
                        const char *other);

/**
 * Writes a clock that has all that two clocks have.
 *
 * \param buf receives the text. It may be the text of one of the clocks. May be NULL if `cap` is 0.
 * \param cap size of `buf`.
 * \param len receives the length of the text or, with BRUIT_E_BUFFER, the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER; BRUIT_E_INVALID: a text is no vector clock. After an error `buf` is as before.
 */
int bruit_clock_merge(const char *clock, const char *other, char *buf, size_t cap, size_t *len);

/**
 * Writes a clock with one more event of a participant.
 *
 * \param name 1 to 255 bytes without control characters.
 * \param buf, cap, len as for bruit_clock_merge().
 * \return BRUIT_OK; BRUIT_E_BUFFER; BRUIT_E_INVALID: `clock` is no vector clock, or `name` is no name; BRUIT_E_LIMIT: after
 *         2^62 events. After an error `buf` is as before.
 */
int bruit_clock_increment(const char *clock,
                          const char *name,
                          char *buf,
                          size_t cap,
                          size_t *len);

/**
 * Reads how many events of a participant a clock knows.
 *
 * \param count receives the number; 0 for a name that is not in the clock.
 * \return BRUIT_OK; BRUIT_E_INVALID: `clock` is no vector clock.
 */
int bruit_clock_get(const char *clock, const char *name, uint64_t *count);

/**
 * Makes a stamp that orders what happens at several members: a hybrid logical clock.
 *
 * A stamp is near the time of day, and above every stamp that its clock has made or seen. So an answer has a higher stamp than
 * its question, also if the clocks of the two machines differ. Stamps of different members can be equal: let their names
 * decide then. stamp >> 16 is the time in milliseconds since 1970.
 *
 *     static uint64_t clock;
 *     uint64_t stamp;
 *     bruit_clock_stamp(&clock, 0, &stamp); // send it along
 *
 * \param clock 0 at first, and the last stamp afterwards. Threads may share it.
 * \param seen a stamp that another member has sent, or 0. The new one is above it.
 * \param stamp receives the stamp.
 * \return BRUIT_OK; BRUIT_E_INVALID: `seen` is more than a minute ahead of this machine's clock, and nothing has changed.
 */
int bruit_clock_stamp(uint64_t *clock,
                      uint64_t seen,
                      uint64_t *stamp);

/**
 * Opens an event log whose events are in a store of your own. Otherwise this is bruit_data_open().
 *
 * \param kind BRUIT_DATA_LOG.
 * \param config as for bruit_data_open(). May be NULL.
 * \param store is copied. All functions but mend(), explain() and free_fn() are required. If this node has the log
 *         open already, the store of the first opening stays, and this one is freed.
 * \param out receives the log. Close it with bruit_data_close().
 * \return as bruit_data_open(); BRUIT_E_UNSUPPORTED: another kind; BRUIT_E_IO: the store has failed. After an error
 *         nothing is open, and `user` of the store is still yours.
 */
int bruit_data_open_in(bruit_node *node,
                       uint32_t kind,
                       const char *name,
                       const bruit_config *config,
                       const bruit_store *store,
                       bruit_data **out);

/**
 * Tries whether a store keeps all promises of bruit_store. For the tests of those who write one. It takes seconds, and
 * fills the store with records of its own.
 *
 * Two things cannot be tried from here: what is left after a loss of power, and mend() with a damaged record.
 *
 * \param open opens the store. The first time it has to be empty. Later calls open the same store again, and it must
 *         have kept everything.
 * \param user handed to `open`. May be NULL.
 * \return BRUIT_OK; BRUIT_E_INVALID: the store breaks a promise, and bruit_last_error() says which.
 */
int bruit_store_check(bruit_open_store_fn open, void *user);

/**
 * Inserts characters into a text that bruit_data_open() has opened as BRUIT_DATA_TEXT. All positions in these
 * functions count Unicode characters (code points), not bytes. Texts are UTF-8.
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
 * If members type at the same place at the same time, their words stand one after the other, and are not mixed.
 * bruit_data_wait() waits until others have what was written.
 *
 * \param at how many characters stand before the new ones.
 * \param text UTF-8. It may have NULs if `len` counts them.
 * \param len bytes of `text`, or BRUIT_TEXT.
 * \return BRUIT_OK; BRUIT_E_INVALID: the text is shorter than `at`, or `text` is not UTF-8; BRUIT_E_LIMIT: the
 *         collection takes the memory of the option "collection_bytes"; BRUIT_E_UNSUPPORTED: not a text;
 *         BRUIT_E_STATE: the node does not run. After an error nothing has changed.
 */
int bruit_text_insert(bruit_data *data, size_t at, const void *text, size_t len);

/**
 * Deletes characters. What other members insert between them at the same time stays.
 *
 * \param at how many characters stand before the first one.
 * \param count how many characters. There must be so many.
 * \return BRUIT_OK; the errors of bruit_text_insert(), after which nothing has changed.
 */
int bruit_text_delete(bruit_data *data, size_t at, size_t count);

/**
 * How many characters a text has in this node's copy.
 *
 * \param count receives the number.
 * \return BRUIT_OK; BRUIT_E_UNSUPPORTED: not a text.
 */
int bruit_text_len(const bruit_data *data, size_t *count);

/**
 * Reads characters from this node's copy.
 *
 * \param at how many characters stand before the first one.
 * \param count how many characters at most. SIZE_MAX: up to the end.
 * \param out receives an entry without a key, whose `value` is the text and `len` the number of its bytes. Release it
 *         with bruit_entry_unref().
 * \return BRUIT_OK, also if there are none; BRUIT_E_UNSUPPORTED: not a text.
 */
int bruit_text_read(const bruit_data *data, size_t at, size_t count, const bruit_entry **out);

/**
 * Names a place in a text, for example that of a cursor. Ask bruit_text_position() where it is after further edits. It
 * stays behind the character before it.
 *
 * \param at how many characters stand before it.
 * \param anchor receives the name.
 * \return BRUIT_OK; BRUIT_E_INVALID: the text is shorter; BRUIT_E_UNSUPPORTED: not a text.
 */
int bruit_text_anchor(const bruit_data *data, size_t at, bruit_anchor *anchor);

/**
 * Says how many characters stand before a place now.
 *
 * \param anchor what bruit_text_anchor() gave, at this member or at another one.
 * \param at receives the number.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: what was written there has not arrived here yet; BRUIT_E_UNSUPPORTED: not a
 *         text.
 */
int bruit_text_position(const bruit_data *data, const bruit_anchor *anchor, size_t *at);

/**
 * Watches a text. The text as it is comes first, as one insertion, then BRUIT_ENTRY_READY: all that the other members
 * had is there. Each later edit is reported once and in order, this node's own included. So a program that applies them
 * to its own copy has the same text.
 *
 * \param from 0, or the `position` of an edit that an earlier callback received: then only later edits are reported.
 *         They are known for the last 4,096 edits, and as long as this node has the text open. Otherwise, and also if
 *         the callbacks are further behind, an edit of the kind BRUIT_ENTRY_GAP comes: forget the text. The whole one
 *         follows as one insertion.
 * \param callback required.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
 * \return BRUIT_OK; BRUIT_E_UNSUPPORTED: not a text; BRUIT_E_STATE: the node does not run.
 */
int bruit_text_on_edit(bruit_data *data,
                       uint64_t from,
                       bruit_edit_fn callback,
                       void *user,
                       bruit_free_fn free_fn,
                       uint64_t *subscription);

/**
 * Takes a lock: this handle holds the key until bruit_data_release(), bruit_data_close(), or until the node was cut
 * off from the voters for as long as the option "quorum_lease" says. Those that wait get the key in the order in which
 * they came. A second claim waits as well, also if this handle holds the key.
 *
 *     uint64_t fence;
 *     if (bruit_data_claim(jobs, "nightly", BRUIT_TEXT, 5000, &fence) == BRUIT_OK) {
 *         store_write(report, fence);
 *         bruit_data_release(jobs, "nightly", BRUIT_TEXT, fence, 1000);
 *     }
 *
 * \param data of the kind BRUIT_DATA_AGREED.
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param timeout_ms 0 = do not wait for other claims. The voters are asked all the same, for at most 5 seconds.
 * \param fence receives a number that is higher than that of every earlier holder. Pass it on with each write to
 *         whatever the lock protects, and let that refuse lower numbers than it has seen. A process can be stopped for
 *         any time, also between bruit_data_check() and its next line.
 * \return BRUIT_OK; BRUIT_E_TIMEOUT: others hold the key; BRUIT_E_BUSY: the same with a timeout of 0, or the voters
 *         have just begun, and grant nothing for one lease; BRUIT_E_NO_QUORUM: no majority of the voters has answered;
 *         BRUIT_E_LIMIT: this node has 1,024 claims; BRUIT_E_UNSUPPORTED: another kind of collection; BRUIT_E_STATE:
 *         the node does not run; BRUIT_E_CANCELED: it was stopped, or the handle closed meanwhile. After an error this
 *         call holds and claims nothing.
 */
int bruit_data_claim(bruit_data *data, const void *key, size_t key_len, int timeout_ms, uint64_t *fence);

/**
 * As bruit_data_claim(), for a semaphore, or with a priority.
 *
 * \param permits how many claims of the key may be granted at a time, at least 1. All members pass the same number.
 * \param priority of the claims that wait, the highest gets the key next, and among equals the one that came first.
 * \return as bruit_data_claim(); BRUIT_E_INVALID also if other claims of the key have another number of permits.
 */
int bruit_data_claim_with(bruit_data *data,
                          const void *key,
                          size_t key_len,
                          uint32_t permits,
                          uint32_t priority,
                          int timeout_ms,
                          uint64_t *fence);

/**
 * Asks whether this handle still holds a key, as far as this node knows. It takes nanoseconds, and needs no network.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param fence the number from bruit_data_claim().
 * \return BRUIT_OK; BRUIT_E_LOST: the lease has run out, for example because the process was stopped, or the key was
 *         given back. The claim is over then, and another member may hold the key. BRUIT_E_BUSY: the key is being
 *         handed over, and the voters have not answered yet. Stop your work, and ask again to learn who has it.
 */
int bruit_data_check(const bruit_data *data, const void *key, size_t key_len, uint64_t fence);

/**
 * Gives a key back. The first that waits for it gets it.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param fence the number from bruit_data_claim().
 * \param timeout_ms how long to wait until others can have the key. 0 = do not wait.
 * \return BRUIT_OK; BRUIT_E_LOST: the handle did not hold it any more; BRUIT_E_TIMEOUT, BRUIT_E_NO_QUORUM: the handle
 *         holds it no more, and others get it as soon as the voters can be reached, or when the lease has run out;
 *         BRUIT_E_BUSY: another thread is in bruit_data_hand_over() with the same fence, and nothing has changed.
 */
int bruit_data_release(bruit_data *data, const void *key, size_t key_len, uint64_t fence, int timeout_ms);

/**
 * Gives a key to a member that waits for it, before all others that wait.
 *
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param fence the number from bruit_data_claim().
 * \param member the name of the member.
 * \param timeout_ms how long to wait for the voters.
 * \return BRUIT_OK: this handle does not hold the key any more; BRUIT_E_NOT_FOUND: the member does not wait for the
 *         key, and this handle still holds it; BRUIT_E_LOST: it did not hold it any more; BRUIT_E_TIMEOUT,
 *         BRUIT_E_NO_QUORUM: it may be handed over later. From this call on, bruit_data_check() returns BRUIT_E_BUSY
 *         until the voters have answered, then BRUIT_E_LOST, or BRUIT_OK if they have refused. BRUIT_E_BUSY: another
 *         thread hands it over.
 */
int bruit_data_hand_over(bruit_data *data,
                         const void *key,
                         size_t key_len,
                         uint64_t fence,
                         const char *member,
                         int timeout_ms);

/**
 * Stands for election: claims a key in the background, and reports who holds it, the leader. If this node loses the
 * lead, it stands again. The members that stand have to agree on the key only.
 *
 *     void on_leader(const bruit_entry *entry, void *user) {
 *         if (entry->flags & BRUIT_IS_OWN)
 *             start_working((uint64_t)entry->number);
 *         else
 *             stop_working();
 *     }
 *
 * \param data of the kind BRUIT_DATA_AGREED.
 * \param key_len bytes of `key`, or BRUIT_TEXT.
 * \param callback required. It gets a BRUIT_ENTRY_PUT whenever another member leads: `member` is its name and `number`
 *         its fence, as for bruit_data_claim(). With BRUIT_IS_OWN this node leads, and bruit_data_check() takes that
 *         fence. It gets a BRUIT_ENTRY_GONE if nobody leads, or if this node has lost the lead and does not know who
 *         has it now. The rules are those of bruit_event_fn.
 * \param user handed to the callback. May be NULL.
 * \param free_fn frees `user`. May be NULL. See bruit_free_fn.
 * \param subscription receives a number for bruit_node_unsubscribe(), which gives the lead back. May be NULL: then
 *         bruit_data_close() does.
 * \return BRUIT_OK; BRUIT_E_LIMIT: this node has 1,024 claims; BRUIT_E_UNSUPPORTED: another kind of collection;
 *         BRUIT_E_STATE: the node does not run. After an error this node does not stand.
 */
int bruit_data_stand(bruit_data *data,
                     const void *key,
                     size_t key_len,
                     bruit_entry_fn callback,
                     void *user,
                     bruit_free_fn free_fn,
                     uint64_t *subscription);

/**
 * As bruit_data_stand(), with a priority.
 *
 * \param priority when the lead is free, the candidate with the highest one gets it. One that leads already keeps the
 *         lead.
 * \return as bruit_data_stand().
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
 * As bruit_data_stand(), but this member stands only while a condition holds. All members can make the same call, and their
 * metadata says which of them may lead:
 *
 *     static const char *const tags[] = {"role=db"};
 *     bruit_candidacy databases;
 *     memset(&databases, 0, sizeof databases);
 *     databases.size = sizeof databases;
 *     databases.tags = tags;
 *     databases.tag_count = 1;
 *     bruit_data_stand_if(keys, "writer", BRUIT_TEXT, &databases, on_leader, NULL, NULL, NULL);
 *
 * The condition is checked in this call, and again after each change of this member's metadata. If the leader may not lead
 * any more, its callback gets a BRUIT_ENTRY_GONE. The lead is given back when the callback has returned, so stop your work
 * there. The callback also learns who leads while this member does not stand.
 *
 * \param candidacy the condition, and the priority. It is copied.
 * \param callback as for bruit_data_stand(). `candidacy->may_lead` gets the same `user`.
 * \return as bruit_data_stand(); BRUIT_E_INVALID: a text is no tag.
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
 * Asks whether this node votes, and has what the others have decided. After a restart that takes a moment: wait for it
 * before you restart the next voter.
 *
 * \return 1; 0: not yet, or the option "quorum" does not name this node; BRUIT_E_STATE: the node does not run.
 */
int bruit_node_is_ready_voter(const bruit_node *node);

/**
 * Reads who votes: the members that the option "quorum" names, or those that bruit_node_set_voters() has put in their
 * place.
 *
 * \param buf receives the names with a NUL, such as "a,b,c"; "" if nobody votes. May be NULL if `cap` is 0, to ask for the
 *         size.
 * \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER; BRUIT_E_STATE: the node does not run.
 */
int bruit_node_voters(const bruit_node *node,
                      char *buf,
                      size_t cap,
                      size_t *len);

/**
 * Changes who votes: from now on these members, and no others. Locks and keys stay. The call returns when the new
 * voters have what the old ones know, and decide without them. Change the option "quorum" as well: it counts if all
 * members restart together.
 *
 * \param names 1 to 9 names, such as "a,b,d".
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: a new voter is no live member; BRUIT_E_INVALID: a bad list; BRUIT_E_STATE: the
 *         node does not run, or nobody votes yet. Nothing changed then. BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT: it may be done
 *         later. BRUIT_E_CHANGED: the voters have lost their majority meanwhile, and the change with it.
 */
int bruit_node_set_voters(bruit_node *node,
                          const char *names,
                          int timeout_ms);

/**
 * Begins anew with these voters, because a majority of the old ones is lost for good. All locks are lost. Keys stay if one
 * of the new voters has them, and are marked as old.
 *
 * Switch the old voters off first. If they are only cut off from this node, both groups grant locks until they meet, and
 * only fences help.
 *
 * \param names 1 to 9 names, such as "a,d,e", that of this node among them.
 * \return BRUIT_OK; BRUIT_E_STATE: the voters have a majority, and bruit_node_set_voters() can change them, or the node
 *         does not run; BRUIT_E_NOT_FOUND, BRUIT_E_INVALID: as there. Nothing changed then. BRUIT_E_TIMEOUT: not all of them
 *         have agreed. They may do so within a minute.
 */
int bruit_node_reset_voters(bruit_node *node,
                            const char *names,
                            int timeout_ms);

/**
 * Reads all counters at one moment, with those of later versions.
 *
 *     bruit_counter all[256];
 *     all[0].size = sizeof all[0];
 *     int count = bruit_node_counters(node, all, 256);
 *
 * \param out receives up to `cap` counters. May be NULL if `cap` is 0.
 * \return how many counters there are, which may be more than `cap`. A later version may have more or fewer of them.
 */
int bruit_node_counters(const bruit_node *node, bruit_counter *out, size_t cap);

/**
 * Reads the counters of bruit_stats.
 *
 * \param out set its `size` first. Fields that the library does not know stay unchanged.
 * \return BRUIT_OK; BRUIT_E_INVALID: `size` is too small for any field.
 */
int bruit_node_stats(const bruit_node *node, bruit_stats *out);

/**
 * The names and meanings of the fields of bruit_stats, in their order. The table is never freed.
 *
 * \param count receives the number of elements. Required.
 * \return the table, or NULL if `count` is NULL.
 */
const bruit_stat_desc *bruit_stat_descs(size_t *count);

/**
 * Reads one counter by its name. bruit_node_counters() lists the names.
 *
 * \param value receives the count. Required.
 * \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such counter.
 */
int bruit_node_stat(const bruit_node *node, const char *name, uint64_t *value);

/**
 * Writes all counters, and what the node knows of its cluster, as text that Prometheus reads (format 0.0.4). The names
 * stay. docs/reference/metrics.md lists them. The option "http" serves the same text at /metrics.
 *
 * \param buf receives the text with a NUL. 64 KiB are enough for most nodes. May be NULL if `cap` is 0, to ask for the
 *         size.
 * \param len receives the length without the NUL. On BRUIT_E_BUFFER it receives the size that `buf` needs, with some room
 *         because the next text may be longer. May be NULL.
 * \return BRUIT_OK; BRUIT_E_BUFFER.
 */
int bruit_node_metrics(const bruit_node *node,
                       char *buf,
                       size_t cap,
                       size_t *len);

/**
 * For tests: from now on nothing passes between two nodes of this process, as in a broken network, until
 * bruit_node_heal(). Datagrams are lost, connections carry nothing, and nobody gets an error.
 *
 * \param flags 0, or BRUIT_CUT_ONE_WAY: only what `a` sends is lost. Connections between the two still carry nothing,
 *        because TCP needs both ways.
 * \return BRUIT_OK; BRUIT_E_STATE: one of them does not run; BRUIT_E_INVALID: they are the same node.
 */
int bruit_node_cut(bruit_node *a, bruit_node *b, uint32_t flags);

/**
 * For tests: the network between two nodes works again, in both directions. It does no harm if it was not broken, or if
 * a node is stopped.
 *
 * \param a NULL, if `b` is NULL as well: the network works again between all nodes of this process.
 * \return BRUIT_OK.
 */
int bruit_node_heal(bruit_node *a, bruit_node *b);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* BRUIT_H */
