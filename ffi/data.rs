//! Collections: maps, sets, counters, event logs and agreed keys that all members share by name.

use std::ffi::{c_char, c_int, c_void};
use std::sync::Arc;
use std::time::Duration;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{
    AgreedWrite, Change, Collection, CollectionKind, Copies, EventLog, Operation, Place, Position, Write,
};

use crate::agreed::Agreed;
use crate::callback::{User, bruit_free_fn};
use crate::config::{bruit_config, settings_of};
use crate::convert::{Out, bytes_or_text, check_flags, function, invalid, text, wait};
use crate::entry::{Entry, bruit_entries, bruit_entry};
use crate::error::{Running, guard};
use crate::events::{on_event, topic_text, unsupported};
use crate::filled::{Filled, FilledArray, up_to};
use crate::handle::Slab;
use crate::node::{bruit_node, node_of};

/// As a length, for the functions bruit_data_*(): the data is a text, and ends at its NUL.
pub const BRUIT_TEXT: usize = -1isize as usize;

/// A kind of collection: keys with values. If members write a key at the same time, the later write wins.
pub const BRUIT_DATA_MAP: u32 = 1;
/// Elements without values. If one member adds an element while another one deletes it, it stays.
pub const BRUIT_DATA_SET: u32 = 2;
/// Keys with numbers, to which members add. No addition is lost, also if its member dies. With the option "window" it is
/// a rate: a number has only what was added in this time.
pub const BRUIT_DATA_COUNTER: u32 = 3;
/// Events, each with a topic. Every member that has the log open gets every event once, and never before an event that
/// its writer had read. docs/guides/event-log.md has more.
pub const BRUIT_DATA_LOG: u32 = 4;
/// Keys with values that a majority of the voters (the option "quorum") decides about: each write is final when the
/// call returns, a value can be replaced only if nobody else has changed it (BRUIT_WRITE_IF), and a member can hold a
/// key alone (bruit_data_claim()). Without a majority nothing changes. docs/guides/locks.md has more.
pub const BRUIT_DATA_AGREED: u32 = 5;
/// A text that members edit together, with the functions bruit_text_*(). It has no keys.
pub const BRUIT_DATA_TEXT: u32 = 6;

/// bruit_write.flags: deletes the key.
pub const BRUIT_WRITE_DELETE: u32 = 1;
/// bruit_write.flags, with BRUIT_WRITE_DELETE: deletes all keys that begin with `key`. This is also for counters: what this
/// node sees goes. If another member adds to a number at the same time, all that this member has added there stays.
pub const BRUIT_WRITE_PREFIX: u32 = 8;
/// bruit_write.flags, with BRUIT_DATA_AGREED: writes only if the key still has `version`. Of several members that try
/// it at the same time one succeeds.
pub const BRUIT_WRITE_IF: u32 = 2;
/// bruit_write.flags: writes only if the key still has `version` in this node's copy. This is no lock: if another
/// member writes the key at the same time, both calls succeed, and the later write wins.
pub const BRUIT_WRITE_IF_LOCAL: u32 = 4;

/// bruit_data_wait(): until more than half of the members that have the collection open have the write, this node
/// included, as far as it knows them.
pub const BRUIT_MAJORITY: c_int = -1;
/// bruit_data_wait(): until all members that have the collection open have the write, as far as this node knows them.
pub const BRUIT_ALL: c_int = -2;

/// A collection that members share: a map, a set, a counter, an event log or agreed keys. Each member has a copy of it,
/// so reading needs no network. A write is in this node's copy when the call returns, and reaches the others at once
/// afterwards. With BRUIT_DATA_AGREED a write is decided when the call returns, and copies follow.
///
/// The functions are the same for all kinds. With BRUIT_DATA_LOG the key is the topic of an event, and the value is its
/// data: bruit_data_put() adds an event, and bruit_data_on_entry() or bruit_data_follow() reads events. A call that a
/// kind does not have returns BRUIT_E_UNSUPPORTED.
///
///     bruit_data *flags;
///     const bruit_entry *entry;
///     bruit_data_open(node, BRUIT_DATA_MAP, "flags", NULL, &flags);
///     bruit_data_put(flags, "dark", BRUIT_TEXT, "on", BRUIT_TEXT);
///     if (bruit_data_get(flags, "dark", BRUIT_TEXT, &entry) > 0) {
///         printf("dark is %s\n", (const char *)entry->value);
///         bruit_entry_unref(entry);
///     }
///     bruit_data_close(flags);
///
/// The pointer is a token, not an address. Calls with NULL, a closed collection or garbage return BRUIT_E_HANDLE. The
/// handle may outlive its node. Then the copy can still be read, and writing returns BRUIT_E_STATE.
pub struct bruit_data;

/// One write of several. Set it to zeros, then set `size`, before you fill it in.
#[repr(C)]
pub struct bruit_write {
    /** sizeof(bruit_write). */
    pub size: u32,
    /** Bits BRUIT_WRITE_*. */
    pub flags: u32,
    /** The key, the element of a set, or the topic of an event. */
    pub key: *const c_void,
    /** BRUIT_DATA_MAP, BRUIT_DATA_AGREED: the value. BRUIT_DATA_LOG: the data of the event. */
    pub value: *const c_void,
    /** Bytes of `key`, or BRUIT_TEXT. */
    pub key_len: usize,
    /** Bytes of `value`, or BRUIT_TEXT. */
    pub len: usize,
    /** BRUIT_DATA_COUNTER: is added. */
    pub number: i64,
    /** With BRUIT_WRITE_IF or BRUIT_WRITE_IF_LOCAL: the version that the key must have; 0: it must not be there. */
    pub version: u64,
    /** The value or element expires after this time; 0: never. */
    pub ttl_ms: u64,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_write {
    const NAME: &'static str = "bruit_write";
    const LEAST: usize = up_to!(bruit_write, ttl_ms);
}

/// Receives the entries of a collection, and its changes. `entry` is valid during the call only, unless
/// bruit_entry_ref() keeps it. The rules are those of bruit_event_fn.
pub type bruit_entry_fn = Option<unsafe extern "C" fn(entry: *const bruit_entry, user: *mut c_void)>;

/// Opens a collection. Members that open the same kind under the same name share it. What the others have arrives in
/// the background.
///
/// \param kind BRUIT_DATA_MAP, BRUIT_DATA_SET, BRUIT_DATA_COUNTER, BRUIT_DATA_LOG, BRUIT_DATA_AGREED or BRUIT_DATA_TEXT.
/// \param name 1 to 255 bytes without control characters.
/// \param config its options "collection_bytes" and "collection_own_bytes" limit the memory of this collection. NULL: those of the
///         node. If this node has the collection open already, those of the first opening stay. With the option "window" a counter
///         has only what was added in this time, as rate limits need it: each addition counts for at least the window, and
///         for at most a tenth of it longer. Counters with different windows count for themselves, also if they have the
///         same name. BRUIT_DATA_LOG: "keep_time", "keep_bytes", "keep_events", "keep_of_topic" and "keep_of_member" say which events stay, and
///         with "one_order" all members get them in the same order. bruit_config_add_rule() says who reads and writes which topics.
///         Other options have no meaning here. BRUIT_DATA_AGREED has no options here.
/// \param out receives the collection. Close it with bruit_data_close().
/// \return BRUIT_OK; BRUIT_E_STATE: the node does not run, or has the name open as another kind; BRUIT_E_UNSUPPORTED:
///         membership = partial; BRUIT_E_INVALID: a malformed name, an unknown kind, a window for no counter, or the
///         option "max_message" is below 1 MiB; BRUIT_E_LIMIT: this node has 1,024 collections open, or agreed keys under 32 names. With
///         BRUIT_DATA_AGREED also BRUIT_E_STATE: the option "quorum" names no voters. With the option "data_dir" also
///         BRUIT_E_IO; BRUIT_E_BUSY: another node uses that directory; BRUIT_E_CORRUPT: the file there is of something
///         else; BRUIT_E_UNSUPPORTED: a later version of bruit wrote the file. After an error nothing is open, and no
///         file has changed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_open(
    node: *mut bruit_node,
    kind: u32,
    name: *const c_char,
    config: *const bruit_config,
    out: *mut *mut bruit_data,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a text, NULL or valid, as the caller promises.
        let (name, out) = unsafe { (text("name", name)?, Out::new("out", out)?) };
        let settings = if config.is_null() { None } else { Some(settings_of(config)?) };
        let (options, rules) = settings.map(|settings| (settings.config, settings.rules)).unzip();
        give(
            out,
            match kind {
                BRUIT_DATA_LOG => {
                    Shared::Log(node.log_for(name, rules.unwrap_or_default(), options.as_deref(), None)?)
                }
                BRUIT_DATA_AGREED => Shared::Agreed(Agreed::open(node, name)?),
                _ => Shared::Gossiped(node.collection_with(kind_of(kind)?, name, options.as_deref())?),
            },
        )
    })
}

/// Closes a collection at this node. The call does not wait for other members: this node's writes are handed over in
/// the background, and a WARNING event says if no replica takes them. Callbacks that were
/// subscribed with this handle end as by bruit_node_unsubscribe(), which waits for a call that another thread is
/// making. If another thread waits in bruit_data_wait() with this handle, it gets BRUIT_E_CANCELED. What the handle
/// holds by bruit_data_claim() is given back, and a thread that waits in that function gets BRUIT_E_CANCELED.
///
/// \return BRUIT_OK; BRUIT_E_HANDLE; BRUIT_E_IO: the handle is closed, but its file in "data_dir" lacks the latest
///         changes, and bruit_last_error() names it.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_close(data: *mut bruit_data) -> c_int {
    guard(|| {
        let closed = match &*shared_of(data)? {
            Shared::Gossiped(collection) => collection.close(),
            Shared::Log(log) => log.close(),
            Shared::Agreed(keys) => keys.close(),
        };
        let flushed = crate::error::unless_refused(closed)?;
        SHARED.remove(data.addr())?;
        flushed.map(|()| 0)
    })
}

/// Writes a value into a map, adds an element to a set, or adds an event to a log.
///
/// With BRUIT_DATA_LOG the event is in the store of this node when the call returns. BRUIT_E_IO: the store has failed.
/// bruit_last_error() says what became of the event, and nothing is added any more until the log is opened again.
///
/// With BRUIT_DATA_AGREED this call, bruit_data_write() and bruit_data_delete() wait for the voters, at most as long as
/// the option "quorum_lease" says. BRUIT_E_NO_QUORUM: no majority of the voters has answered; BRUIT_E_TIMEOUT: they
/// have not decided in time. After both the write may still be made later.
///
/// \param key at most 4 KiB. BRUIT_DATA_AGREED: 1 KiB with the name of the collection, and 16 KiB with the values of
///         one call. BRUIT_DATA_LOG: a topic, which is a text of at most 64 bytes without control characters.
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \param value at most 256 KiB. For a set NULL, with a `len` of 0.
/// \param len bytes of `value`, or BRUIT_TEXT.
/// \return BRUIT_OK; BRUIT_E_TOO_BIG; BRUIT_E_LIMIT: the write needs more memory than the option "collection_bytes" or
///         "collection_own_bytes" allows; BRUIT_E_UNSUPPORTED: a set has no values, and a counter has bruit_data_add();
///         BRUIT_E_STATE: the node does not run. After an error nothing has changed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_put(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    value: *const c_void,
    len: usize,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or texts, as the caller promises.
        let (key, value) = unsafe { (bytes_or_text("key", key, key_len)?, bytes_or_text("value", value, len)?) };
        match &*shared {
            Shared::Gossiped(set) if set.kind() == CollectionKind::Set && value.is_empty() => set.insert(key, None),
            Shared::Gossiped(collection) => collection.put(key, value, None),
            Shared::Log(log) => log.append(topic_text(key)?, value),
            Shared::Agreed(keys) => keys.write(&[AgreedWrite::new(key, Some(value))]),
        }
        .map(|_| 0)
    })
}

/// Adds to a number of a counter, which begins at 0.
///
/// \param key at most 4 KiB. One counter can have many numbers; "" is a key as well.
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \param number may be negative.
/// \return BRUIT_OK; BRUIT_E_LIMIT: all that this node has added would exceed 64 bits, or as for bruit_data_put();
///         BRUIT_E_UNSUPPORTED: not a counter; BRUIT_E_TOO_BIG, BRUIT_E_STATE: as for bruit_data_put(). After an error
///         nothing has changed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_add(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    number: i64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a text, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        shared.gossiped("numbers to add to")?.add(key, number).map(|_| 0)
    })
}

/// Deletes a key of a map, or an element of a set. A value that another member writes at the same time stays. With
/// BRUIT_DATA_AGREED it deletes the value, and a member that holds the key goes on holding it.
///
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \return 1; 0: there was no such key; BRUIT_E_UNSUPPORTED: a counter, whose numbers can only be added to, or a log;
///         BRUIT_E_STATE: the node does not run. After an error nothing has changed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_delete(data: *mut bruit_data, key: *const c_void, key_len: usize) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a text, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        match &*shared {
            Shared::Gossiped(collection) => collection.delete(key).map(|deleted| deleted.is_some().into()),
            Shared::Log(_) => Err(unsupported("keys to delete")),
            Shared::Agreed(keys) => keys.delete(key).map(c_int::from),
        }
    })
}

/// Makes several writes at once: all of them, or none. No call on this node sees only a part of them. Another member
/// may, for a moment. To add many events to a log like this is much faster than one after another.
///
/// A map whose values are sets, counters or maps is one collection of the inner kind. A key has two parts with a NUL byte
/// between them: "ann\0apple". So bruit_data_list() reads one value by its prefix "ann\0", and BRUIT_WRITE_PREFIX deletes
/// it. Should the first part have bytes of the values 0 or 1, write 1 1 and 1 2 instead of them.
///
/// This replaces a value only if it is still the one that was read here, and lets the new one expire after a minute:
///
///     bruit_write write = {0};
///     write.size = sizeof write;
///     write.flags = BRUIT_WRITE_IF_LOCAL;
///     write.key = "leader", write.key_len = BRUIT_TEXT;
///     write.value = "a", write.len = BRUIT_TEXT;
///     write.version = entry->version;
///     write.ttl_ms = 60000;
///     rc = bruit_data_write(data, &write, 1, NULL);
///
/// \param writes are applied in their order. Versions are compared before the first of them is applied.
/// \param ticket receives a number for bruit_data_wait(). May be NULL.
/// \return BRUIT_OK; BRUIT_E_CHANGED: with BRUIT_WRITE_IF or BRUIT_WRITE_IF_LOCAL, a key has another version; and the
///         errors of bruit_data_put(), bruit_data_add() and bruit_data_delete(). After an error nothing has changed,
///         and bruit_last_error() names the write.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_write(
    data: *mut bruit_data,
    writes: *const bruit_write,
    count: usize,
    ticket: *mut u64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL or `count` elements, NULL or valid, as the caller promises.
        let (writes, ticket) = unsafe { (FilledArray::new("writes", writes, count)?, Out::optional(ticket)) };
        ticket.put(match &*shared {
            // SAFETY: their pointers are as in the calls above.
            Shared::Gossiped(to) => to.write_all(&convert(&writes, |write| unsafe { write_of(to.kind(), write) })?)?,
            // SAFETY: as above.
            Shared::Log(log) => log.append_all(&convert(&writes, |write| unsafe { event_of(write) })?)?,
            // SAFETY: as above.
            Shared::Agreed(keys) => keys.write(&convert(&writes, |write| unsafe { agreed_write_of(write) })?)?,
        });
        Ok(0)
    })
}

/// Waits until other members have a write, and all writes that this node made before it.
///
///     bruit_data_put(data, "color", BRUIT_TEXT, "red", BRUIT_TEXT);
///     if (bruit_data_wait(data, 0, BRUIT_MAJORITY, 1000) == BRUIT_OK)
///         puts("color is red, even if this machine breaks now");
///
/// With BRUIT_DATA_AGREED a write needs no wait. There this call brings this node's copy up to date: afterwards it
/// contains all that was decided before the call, whoever has written it. `copies` has to be BRUIT_MAJORITY.
///
/// \param ticket the number that bruit_data_write() returned; 0: all that this node has written so far.
/// \param copies how many other members must have it, or BRUIT_MAJORITY or BRUIT_ALL. These two count over the replica
///         set, which includes members that are down, and which a node whose seeds have not answered does not know.
/// \param timeout_ms 0 = only check, -1 = for ever.
/// \return BRUIT_OK; BRUIT_E_TIMEOUT: fewer members have confirmed it so far, and more may have it; BRUIT_E_CANCELED:
///         the collection was closed or the node was stopped meanwhile; BRUIT_E_INVALID: there is no such write;
///         BRUIT_E_STATE: the node does not run; BRUIT_E_NO_QUORUM: no majority of the voters has answered.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_wait(data: *mut bruit_data, ticket: u64, copies: c_int, timeout_ms: c_int) -> c_int {
    guard(|| {
        match (&*shared_of(data)?, copies_of(copies)?) {
            (Shared::Gossiped(collection), copies) => collection.wait(ticket, copies, wait(timeout_ms)?),
            (Shared::Log(log), copies) => log.wait(ticket, copies, wait(timeout_ms)?),
            (Shared::Agreed(keys), Copies::Majority) => keys.refresh(wait(timeout_ms)?),
            _ => Err(invalid(format!("copies is {copies}: expected BRUIT_MAJORITY, which decides about agreed keys"))),
        }
        .map(|()| 0)
    })
}

/// Reads a key from this node's copy. This takes about 100 nanoseconds.
///
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \param out receives the entry. Release it with bruit_entry_unref(). May be NULL, to ask whether the key is there.
/// \return 1; 0: there is no such key, and `out` is not written. With BRUIT_DATA_AGREED a key that a member holds is
///         there, also without a value. BRUIT_E_UNSUPPORTED: a log, which bruit_data_on_entry() reads.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_get(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    out: *mut *const bruit_entry,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a text, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes_or_text("key", key, key_len)?, Out::optional(out)) };
        let found = match &*shared {
            Shared::Gossiped(collection) => collection.read(key, |view| out.put_with(|| Entry::put(&view).give()))?,
            Shared::Log(_) => return Err(unsupported("keys to get: bruit_data_on_entry() reads events")),
            Shared::Agreed(keys) => keys.get(key)?.map(|entry| out.put_with(|| entry.give())),
        };
        Ok(found.is_some().into())
    })
}

/// Reads all keys that begin with a prefix from this node's copy, in the order of their bytes.
///
///     bruit_entries *users;
///     bruit_data_list(data, "user/", BRUIT_TEXT, &users);
///     for (size_t n = 0; n < bruit_entries_len(users); n++)
///         puts(bruit_entries_at(users, n)->key);
///     bruit_entries_free(users);
///
/// \param prefix NULL with a `prefix_len` of 0: all keys.
/// \param prefix_len bytes of `prefix`, or BRUIT_TEXT.
/// \param out receives the entries. Free them with bruit_entries_free().
/// \return BRUIT_OK, also if there are none; BRUIT_E_UNSUPPORTED: a log, which bruit_data_on_entry() reads.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_list(
    data: *const bruit_data,
    prefix: *const c_void,
    prefix_len: usize,
    out: *mut *mut bruit_entries,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a text, and NULL or valid, as the caller promises.
        let (prefix, out) = unsafe { (bytes_or_text("prefix", prefix, prefix_len)?, Out::new("out", out)?) };
        out.put(bruit_entries::give(match &*shared {
            Shared::Gossiped(collection) => collection.read_all(prefix, |view| Entry::put(&view))?,
            Shared::Log(_) => return Err(unsupported("keys to list: bruit_data_on_entry() reads events")),
            Shared::Agreed(keys) => keys.list(prefix)?,
        }));
        Ok(0)
    })
}

/// Reads all values that members wrote to one key at the same time, the latest first. bruit_data_get() returns only
/// that one. A program can merge them, and write the result: that replaces them all. For a counter these are the parts
/// that members have added.
///
/// \param key_len bytes of `key`, or BRUIT_TEXT.
/// \param out receives the values. Free them with bruit_entries_free().
/// \return BRUIT_OK, also if there are none; BRUIT_E_UNSUPPORTED: a log, or BRUIT_DATA_AGREED, where a key has one
///         value.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_siblings(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    out: *mut *mut bruit_entries,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a text, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes_or_text("key", key, key_len)?, Out::new("out", out)?) };
        let siblings = shared.gossiped("siblings")?.siblings(key)?;
        out.put(bruit_entries::give(siblings.iter().map(|one| Entry::put(&one.view())).collect()));
        Ok(0)
    })
}

/// Watches a collection: reports the keys that are there, then BRUIT_ENTRY_READY, and from then on every change. The
/// writes of this node are reported as well. If a key changes several times before the callback gets to it, it is
/// reported once, with its latest value. Of a log, every event is reported once, in the order of this node's copy.
///
///     void on_entry(const bruit_entry *entry, void *user) {
///         if (entry->kind == BRUIT_ENTRY_PUT)
///             printf("%s is %s\n", (const char *)entry->key, (const char *)entry->value);
///         else if (entry->kind == BRUIT_ENTRY_GONE)
///             printf("%s is gone\n", (const char *)entry->key);
///     }
///
/// \param prefix report only keys, or topics, that begin with it. NULL with a `prefix_len` of 0: all.
/// \param prefix_len bytes of `prefix`, or BRUIT_TEXT.
/// \param from 0, or the `position` of an entry that an earlier callback received: then only what has changed since is
///         reported, and the last change before may be reported again. A position is known for the last 4,096 changes,
///         and as long as this node has the collection open. Otherwise the first entry is a BRUIT_ENTRY_GAP.
///         BRUIT_DATA_LOG: a position is known as long as the store keeps the event before it, also after a restart. It
///         has no meaning at other members. BRUIT_DATA_AGREED has no positions.
/// \param callback required.
/// \param user handed to the callback. May be NULL.
/// \param free_fn frees `user`. May be NULL. See bruit_free_fn.
/// \param subscription receives a number for bruit_node_unsubscribe(). May be NULL.
/// \return BRUIT_OK; BRUIT_E_STATE: the node does not run.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_on_entry(
    data: *mut bruit_data,
    prefix: *const c_void,
    prefix_len: usize,
    from: u64,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a text, and NULL or valid, as the caller promises.
        let (prefix, subscription) =
            unsafe { (bytes_or_text("prefix", prefix, prefix_len)?, Out::optional(subscription)) };
        let id = report_to(callback, user, free_fn, |report| match &*shared {
            Shared::Gossiped(collection) => {
                let report = move |change: Change, position: Position| report(Entry::change(&change, position.into()));
                collection.on_change(prefix, (from > 0).then_some(Position::from(from)), Box::new(report))
            }
            Shared::Log(log) => on_event(log, prefix, (from > 0).then_some(Place::from(from)), report),
            Shared::Agreed(_) if from > 0 => {
                Err(invalid(format!("from is {from}: expected 0, because agreed keys have no positions")))
            }
            Shared::Agreed(keys) => keys.on_change(prefix, report),
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Registers a callback for entries with `register`, which returns the subscription.
pub fn report_to(
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    register: impl FnOnce(Box<dyn Fn(Entry) + Send>) -> Result<u64>,
) -> Result<u64> {
    let callback = function(callback)?;
    User::offer(user, free_fn, |user| register(reporter(callback, user.into())))
}

/// Passes entries to a callback. `user` may belong to other callbacks as well.
pub fn reporter(
    callback: unsafe extern "C" fn(*const bruit_entry, *mut c_void),
    user: Arc<User>,
) -> Box<dyn Fn(Entry) + Send> {
    Box::new(move |entry: Entry| {
        let _theirs = Running::a_callback();
        // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
        unsafe { callback(entry.as_ptr(), user.data()) };
    })
}

static SHARED: Slab<Shared> = Slab::new(5, "data", "bruit_data_open()");

/// What a handle stands for.
pub enum Shared {
    Gossiped(Collection),
    Log(EventLog),
    Agreed(Agreed),
}

impl Shared {
    /// For calls that logs and agreed keys do not have.
    fn gossiped(&self, what: &str) -> Result<&Collection> {
        match self {
            Shared::Gossiped(collection) => Ok(collection),
            Shared::Log(_) => Err(unsupported(what)),
            Shared::Agreed(_) => {
                let text =
                    format!("BRUIT_DATA_AGREED has no {what}: expected another kind of collection; nothing changed");
                Err(Error::new(Code::Unsupported, text))
            }
        }
    }
}

/// Core refuses a forked child before it touches any lock.
fn shared_of(data: *const bruit_data) -> Result<Arc<Shared>> {
    SHARED.get(data.addr())
}

/// Calls `f` with a collection that gossip replicates. The other kinds have no such `what`.
pub fn with_gossiped<T>(data: *const bruit_data, what: &str, f: impl FnOnce(&Collection) -> Result<T>) -> Result<T> {
    f(shared_of(data)?.gossiped(what)?)
}

/// Calls `f` with the agreed keys of a handle.
pub fn with_agreed<T>(data: *const bruit_data, f: impl FnOnce(&Agreed) -> Result<T>) -> Result<T> {
    match &*shared_of(data)? {
        Shared::Agreed(keys) => f(keys),
        _ => {
            let text = "only a majority can say who holds a key: expected a collection of the kind BRUIT_DATA_AGREED";
            Err(Error::new(Code::Unsupported, text))
        }
    }
}

/// Calls `f` with what a handle stands for.
pub fn with_shared<T>(data: *const bruit_data, f: impl FnOnce(&Shared) -> Result<T>) -> Result<T> {
    f(&*shared_of(data)?)
}

/// Calls `f` with the event log of a handle.
pub fn with_log<T>(data: *const bruit_data, f: impl FnOnce(&EventLog) -> Result<T>) -> Result<T> {
    match &*shared_of(data)? {
        Shared::Log(log) => f(log),
        _ => {
            let text = "only event logs have readers with names: expected a collection of the kind BRUIT_DATA_LOG";
            Err(Error::new(Code::Unsupported, text))
        }
    }
}

/// Gives the application a handle.
pub fn give(out: Out<*mut bruit_data>, shared: Shared) -> Result<c_int> {
    let token = SHARED.insert(Arc::new(shared))?;
    out.put(std::ptr::without_provenance_mut(token));
    Ok(0)
}

fn kind_of(kind: u32) -> Result<CollectionKind> {
    match kind {
        BRUIT_DATA_MAP => Ok(CollectionKind::Map),
        BRUIT_DATA_SET => Ok(CollectionKind::Set),
        BRUIT_DATA_COUNTER => Ok(CollectionKind::Counter),
        BRUIT_DATA_TEXT => Ok(CollectionKind::Text),
        _ => Err(invalid(format!("kind is {kind}: expected BRUIT_DATA_MAP, _SET, _COUNTER, _LOG, _AGREED or _TEXT"))),
    }
}

fn copies_of(copies: c_int) -> Result<Copies> {
    match copies {
        BRUIT_MAJORITY => Ok(Copies::Majority),
        BRUIT_ALL => Ok(Copies::All),
        _ => usize::try_from(copies)
            .map(Copies::Others)
            .map_err(|_| invalid(format!("copies is {copies}: expected 0 or more, BRUIT_MAJORITY or BRUIT_ALL"))),
    }
}

/// Converts all writes, or says which one is wrong. What `f` returns leads to the caller's memory, not to the copy that
/// it gets.
fn convert<T>(writes: &FilledArray<'_, bruit_write>, f: impl Fn(&bruit_write) -> Result<T>) -> Result<Vec<T>> {
    let name = |n: usize, e: Error| Error { text: format!("writes[{n}]: {}", e.text), ..e };
    let of = |n: usize| f(&writes.get(n)?).map_err(|e| if writes.len() == 1 { e } else { name(n, e) });
    (0..writes.len()).map(of).collect()
}

/// # Safety Its pointers are NULL or lead to texts or bytes that do not change during `'a`.
unsafe fn agreed_write_of<'a>(write: &bruit_write) -> Result<AgreedWrite<'a>> {
    let &bruit_write { flags, number, version, ttl_ms, .. } = write;
    check_flags!(flags, BRUIT_WRITE_DELETE | BRUIT_WRITE_IF)?;
    // SAFETY: as promised.
    let (key, value) =
        unsafe { (bytes_or_text("key", write.key, write.key_len)?, bytes_or_text("value", write.value, write.len)?) };
    let (deletes, is_conditional) = (flags & BRUIT_WRITE_DELETE != 0, flags & BRUIT_WRITE_IF != 0);
    // An argument without an effect is a mistake of the caller.
    if number != 0 || ttl_ms != 0 {
        return Err(invalid(format!(
            "number is {number}, ttl_ms is {ttl_ms}: expected 0, because agreed keys have neither"
        )));
    }
    if deletes && !value.is_empty() {
        return Err(invalid(format!("len is {}: expected 0, because this write deletes the key", value.len())));
    }
    if version != 0 && !is_conditional {
        return Err(invalid(format!("version is {version}: expected 0, or the flag BRUIT_WRITE_IF as well")));
    }
    Ok(AgreedWrite::new(key, (!deletes).then_some(value)).if_version(is_conditional.then_some(version)))
}

/// # Safety Its pointers are NULL or lead to texts or bytes that do not change during `'a`.
unsafe fn write_of<'a>(kind: CollectionKind, write: &bruit_write) -> Result<Write<'a>> {
    let &bruit_write { flags, number, version, ttl_ms, .. } = write;
    if flags & BRUIT_WRITE_IF != 0 {
        let text = "BRUIT_WRITE_IF needs a majority: expected the kind BRUIT_DATA_AGREED, or BRUIT_WRITE_IF_LOCAL";
        return Err(Error::new(Code::Unsupported, text));
    }
    check_flags!(flags, BRUIT_WRITE_DELETE | BRUIT_WRITE_PREFIX | BRUIT_WRITE_IF_LOCAL)?;
    // SAFETY: as promised.
    let (key, value) =
        unsafe { (bytes_or_text("key", write.key, write.key_len)?, bytes_or_text("value", write.value, write.len)?) };
    let operation = match kind {
        _ if flags & BRUIT_WRITE_PREFIX != 0 => {
            if flags & BRUIT_WRITE_DELETE == 0 {
                return Err(invalid("flags has BRUIT_WRITE_PREFIX: expected BRUIT_WRITE_DELETE as well"));
            }
            Operation::DeleteAll
        }
        _ if flags & BRUIT_WRITE_DELETE != 0 => Operation::Delete,
        CollectionKind::Set if value.is_empty() => Operation::Insert,
        CollectionKind::Counter if value.is_empty() => Operation::Add(number),
        _ => Operation::Put(value),
    };
    // An argument without an effect is a mistake of the caller.
    if number != 0 && !matches!(operation, Operation::Add(_)) {
        return Err(invalid(format!("number is {number}: expected 0, because this write adds nothing to a counter")));
    }
    if !value.is_empty() && flags & BRUIT_WRITE_DELETE != 0 {
        return Err(invalid(format!("len is {}: expected 0, because this write deletes the key", value.len())));
    }
    let is_conditional = flags & BRUIT_WRITE_IF_LOCAL != 0;
    if version != 0 && !is_conditional {
        return Err(invalid(format!("version is {version}: expected 0, or the flag BRUIT_WRITE_IF_LOCAL as well")));
    }
    let mut converted = Write::new(key, operation);
    converted.life = (ttl_ms > 0).then(|| Duration::from_millis(ttl_ms));
    converted.if_version = is_conditional.then_some(version);
    Ok(converted)
}

/// An event to be added, with its topic.
///
/// # Safety
/// The pointers of `write` are NULL or lead to texts or bytes that do not change during `'a`.
unsafe fn event_of<'a>(write: &bruit_write) -> Result<(&'a str, &'a [u8])> {
    let &bruit_write { flags, number, version, ttl_ms, .. } = write;
    check_flags!(flags, BRUIT_WRITE_DELETE | BRUIT_WRITE_IF | BRUIT_WRITE_IF_LOCAL)?;
    if flags != 0 {
        return Err(unsupported("keys to delete or to compare: expected flags of 0"));
    }
    // An argument without an effect is a mistake of the caller.
    if number != 0 || version != 0 || ttl_ms != 0 {
        let text = format!(
            "number is {number}, version is {version}, ttl_ms is {ttl_ms}: expected 0, because events have none"
        );
        return Err(invalid(text));
    }
    // SAFETY: as promised.
    let (topic, data) =
        unsafe { (bytes_or_text("key", write.key, write.key_len)?, bytes_or_text("value", write.value, write.len)?) };
    Ok((topic_text(topic)?, data))
}
