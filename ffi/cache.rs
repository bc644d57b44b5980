//! C bindings for the partitioned cache.

use std::ffi::{c_int, c_void};
use std::ptr;
use std::time::{Duration, Instant};

use bruit_core::error::{Error, Result};
use bruit_core::runtime::{Blob, CacheAction, CacheCall, CacheOperation, CacheOutcome, CacheStats, Wait};

use crate::callback::bruit_free_fn;
use crate::completion::{bruit_done_fn, register, run, run_lending};
use crate::convert::{self, Out, bytes_or_text, check_flags, function, invalid, nonzero_wait};
use crate::data::{bruit_data, cache_of};
use crate::entry::{BRUIT_ENTRY_PUT, Entry, Parts, bruit_entry, bruit_entry_unref};
use crate::error::guard;
use crate::sized_structs::{Filled, FilledArray, up_to};

/// bruit_cache_op.kind: read the value. Succeeds if the key exists.
pub const BRUIT_CACHE_GET: u32 = 1;
/// Store `value` for `ttl_ms`.
pub const BRUIT_CACHE_SET: u32 = 2;
/// Like BRUIT_CACHE_SET, but succeeds only if the key does not exist.
pub const BRUIT_CACHE_ADD: u32 = 3;
/// Delete the key. Succeeds if it existed.
pub const BRUIT_CACHE_DELETE: u32 = 4;
/// Read the value and delete the key. Succeeds if it existed.
pub const BRUIT_CACHE_POP: u32 = 5;
/// Add `number` to a decimal integer, and keep its TTL. A missing key starts at 0, and gets `ttl_ms`.
pub const BRUIT_CACHE_INCR: u32 = 6;
/// Replace the TTL with `ttl_ms`. Succeeds if the key exists.
pub const BRUIT_CACHE_TOUCH: u32 = 7;
/// An exact rate limit over all members: admit a request whose cost is `number`, unless that would exceed `limit` in
/// any `window_ms`. Refused requests do not count. bruit_data_acquire() is the local, approximate alternative.
pub const BRUIT_CACHE_ACQUIRE: u32 = 8;

/// bruit_cache_op.flags, for BRUIT_CACHE_SET and BRUIT_CACHE_DELETE: compare-and-set. Succeed only if the key still has
/// `version`.
pub const BRUIT_CACHE_IF_VERSION: u32 = 1;
/// bruit_cache_op.flags, for BRUIT_CACHE_INCR: succeed only if the key exists.
pub const BRUIT_CACHE_IF_EXISTS: u32 = 2;
/// bruit_cache_op.flags, for BRUIT_CACHE_ACQUIRE with a `number` of 0: count nothing, and report whether a request of
/// cost 1 would be admitted.
pub const BRUIT_CACHE_PEEK: u32 = 4;

/// One operation of bruit_cache_run(). Zero-initialize it, then set `size` and the fields that its kind uses.
#[repr(C)]
pub struct bruit_cache_op {
    /// sizeof(bruit_cache_op).
    pub size: u32,
    /// BRUIT_CACHE_GET or another operation.
    pub kind: u32,
    /// BRUIT_CACHE_IF_VERSION, BRUIT_CACHE_IF_EXISTS, BRUIT_CACHE_PEEK or 0.
    pub flags: u32,
    /// The total cost that a rate limit admits in its window.
    pub limit: u32,
    /// At most 4 KiB.
    pub key: *const c_void,
    /// The value to store.
    pub value: *const c_void,
    /// The length of `key` in bytes, or BRUIT_TEXT.
    pub key_len: usize,
    /// The length of `value` in bytes, or BRUIT_TEXT.
    pub len: usize,
    /// The amount of an increment, or the cost of a request.
    pub number: i64,
    /// With BRUIT_CACHE_IF_VERSION, the expected version. 0 requires the key to be absent.
    pub version: u64,
    /// The entry's TTL. 0 never expires.
    pub ttl_ms: u64,
    /// The sliding window of a rate limit.
    pub window_ms: u64,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_cache_op {
    const NAME: &'static str = "bruit_cache_op";
    const LEAST: usize = up_to!(bruit_cache_op, window_ms);
}

/// The result of one bruit_cache_op. Times are rounded up.
#[repr(C)]
pub struct bruit_cache_result {
    /// sizeof(bruit_cache_result).
    pub size: u32,
    /// 1 if the operation succeeded; 0 for a miss, an unmet condition or a refused request.
    pub ok: u32,
    /// The sum after BRUIT_CACHE_INCR, or the remaining quota after BRUIT_CACHE_ACQUIRE.
    pub number: i64,
    /// The version of the value that was found or stored, or 0. Compare versions only for equality.
    pub version: u64,
    /// That value's remaining TTL, or 0 if it has none.
    pub ttl_ms: u64,
    /// For a refused request, the time until it fits, or UINT64_MAX if its cost exceeds the limit; otherwise 0.
    pub retry_after_ms: u64,
    /// What BRUIT_CACHE_GET or BRUIT_CACHE_POP has found; otherwise NULL.
    pub entry: *const bruit_entry,
}

// SAFETY: integers and a pointer, the size first.
unsafe impl Filled for bruit_cache_result {
    const NAME: &'static str = "bruit_cache_result";
    const LEAST: usize = up_to!(bruit_cache_result, entry);
}

/// This member's part of a cache. Zero-initialize it and set `size` before bruit_cache_get_stats().
#[repr(C)]
pub struct bruit_cache_stats {
    /// sizeof(bruit_cache_stats).
    pub size: u32,
    /// 1 if the members agree on the owners and no entries are moving to this one; otherwise 0.
    pub is_settled: u32,
    /// The entries that it holds, including backup copies and expired entries that are not yet freed.
    pub entries: u64,
    /// Their memory, which counts towards "cache_bytes".
    pub bytes: u64,
    /// Its own reads that found a value.
    pub hits: u64,
    /// Its own reads that found none.
    pub misses: u64,
    /// The entries that it has evicted.
    pub evictions: u64,
    /// The members that have the cache open, including this one.
    pub members: u64,
}

// SAFETY: integers, the size first.
unsafe impl Filled for bruit_cache_stats {
    const NAME: &'static str = "bruit_cache_stats";
    const LEAST: usize = up_to!(bruit_cache_stats, members);
}

/// Like bruit_done_fn, for bruit_cache_run_async(). `results` is NULL after an error. Otherwise it has one pointer for
/// each operation, followed by NULL. The results are valid only during the call. Do not release their entries; to
/// retain one, use bruit_entry_ref().
pub type bruit_cache_fn =
    Option<unsafe extern "C" fn(status: c_int, results: *const *const bruit_cache_result, user: *mut c_void)>;

/// Reads a key from its owner.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param out receives the key, value and version. Release it with bruit_entry_unref(). May be NULL.
/// \return 1 for a hit, 0 for a miss (`out` is untouched), or the errors of bruit_cache_run().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_cache_get(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    timeout_ms: c_int,
    out: *mut *const bruit_entry,
) -> c_int {
    guard(|| {
        let (cache, wait) = (cache_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes_or_text("key", key, key_len)?, Out::optional(out)) };
        let outcome = cache.run(key, CacheAction::Get, &[], wait)?;
        if outcome.ok {
            out.put_with(|| entry_of(key, &outcome).give());
        }
        Ok(outcome.ok.into())
    })
}

/// Stores a value at its key's owner. A full cache evicts other entries.
///
/// \param key_len, len the lengths of `key` and `value` in bytes, or BRUIT_TEXT.
/// \param ttl_ms 0 never expires.
/// \return BRUIT_OK, or the errors of bruit_cache_run().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_cache_set(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    value: *const c_void,
    len: usize,
    ttl_ms: u64,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let (cache, wait) = (cache_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL, or that many bytes, or strings, as the caller promises.
        let (key, value) = unsafe { (bytes_or_text("key", key, key_len)?, bytes_or_text("value", value, len)?) };
        cache.set(key, value, duration("ttl_ms", ttl_ms)?, wait).map(|()| 0)
    })
}

/// Deletes a key.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \return 1 if the key existed, 0 if not, or the errors of bruit_cache_run().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_cache_delete(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let (cache, wait) = (cache_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        cache.delete(key, wait).map(c_int::from)
    })
}

/// Runs one or more operations at their keys' owners. Each is atomic, but they run concurrently and in no defined
/// order: after an error of one, the others may have been applied. This example admits 100 requests a minute:
///
///     bruit_cache_op op = {.size = sizeof op, .kind = BRUIT_CACHE_ACQUIRE, .key = user, .key_len = BRUIT_TEXT,
///                          .number = 1, .limit = 100, .window_ms = 60000};
///     bruit_cache_result result = {.size = sizeof result};
///     if (bruit_cache_run(cache, &op, 1, 5000, &result) == 0)
///         refuse(result.retry_after_ms);
///
/// \param timeout_ms must not be 0. When an owner fails, calls wait a few seconds for its successor.
/// \param results receives `count` results; set the `size` of the first. Release each `entry` with
///         bruit_entry_unref(). May be NULL.
/// \return the number of operations that succeeded, or:
///         - BRUIT_E_TOO_BIG: a key exceeds 4 KiB, or a value exceeds 16 MiB or half of its owner's "cache_bytes".
///         - BRUIT_E_INVALID: an entry is not the integer or rate limit that the operation needs, or a sum overflows.
///         - BRUIT_E_TIMEOUT, BRUIT_E_UNREACHABLE, BRUIT_E_CANCELED: the operations may or may not be applied.
///         - BRUIT_E_LIMIT: more than 1,048,576 operations would be in flight.
///         - BRUIT_E_UNSUPPORTED: the collection is not a cache.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_cache_run(
    data: *mut bruit_data,
    ops: *const bruit_cache_op,
    count: usize,
    timeout_ms: c_int,
    results: *mut bruit_cache_result,
) -> c_int {
    guard(|| {
        let (cache, wait) = (cache_of(data)?, nonzero_wait(timeout_ms)?);
        let wanted = if results.is_null() { 0 } else { count };
        // SAFETY: each is NULL or has `count` elements, as the caller promises.
        let (operations, results) =
            unsafe { (operations_of(ops, count)?, FilledArray::new("results", results, wanted)?) };
        results.check_size()?;
        let outcomes = cache.begin(operations.clone())?.wait(wait)?;
        for n in 0..wanted {
            // SAFETY: the caller's array is writable.
            unsafe { results.put(n, result_of(&operations[n], &outcomes[n])) };
        }
        Ok(convert::count(outcomes.iter().filter(|outcome| outcome.ok).count()))
    })
}

/// Like bruit_cache_run(), without blocking. This is also the non-blocking way to get, set or delete a key.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_cache_run_async(
    data: *mut bruit_data,
    ops: *const bruit_cache_op,
    count: usize,
    timeout_ms: c_int,
    callback: bruit_cache_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (cache, wait) = (cache_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or `count` elements, as the caller promises.
        let (operations, calling) = (unsafe { operations_of(ops, count) }?, cache.clone());
        let task = async move {
            let outcomes = finish(calling.begin(operations.clone())?, wait).await?;
            Ok(LentResults::new(&operations, &outcomes))
        };
        let show = |lent: &LentResults| lent.pointers.as_ptr();
        run_lending(|done| cache.completion(done), function(callback)?, user, free_fn, show, task)
    })
}

/// Removes all entries, on all members.
///
/// \return BRUIT_OK, or the errors of bruit_cache_run().
#[unsafe(no_mangle)]
pub extern "C" fn bruit_cache_clear(data: *mut bruit_data, timeout_ms: c_int) -> c_int {
    guard(|| cache_of(data)?.clear(nonzero_wait(timeout_ms)?).map(|()| 0))
}

/// Like bruit_cache_clear(), without blocking.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_cache_clear_async(
    data: *mut bruit_data,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (cache, wait) = (cache_of(data)?, nonzero_wait(timeout_ms)?);
        let completion = register(callback, user, free_fn, |done| cache.completion(done))?;
        run(completion, async move { finish(cache.begin_clear()?, wait).await.map(|_| 0) })
    })
}

/// Describes this member's part of a cache, without asking other members.
///
/// \return BRUIT_OK, BRUIT_E_UNSUPPORTED if the collection is not a cache, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_cache_get_stats(data: *const bruit_data, out: *mut bruit_cache_stats) -> c_int {
    guard(|| {
        let CacheStats { entries, bytes, hits, misses, evictions, members, is_settled, .. } =
            cache_of(data)?.stats()?;
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { FilledArray::new("out", out, 1) }?;
        out.check_size()?;
        let stats = bruit_cache_stats {
            size: size_of::<bruit_cache_stats>() as u32,
            is_settled: is_settled.into(),
            entries,
            bytes,
            hits,
            misses,
            evictions,
            members,
        };
        // SAFETY: the caller's struct is writable.
        unsafe { out.put(0, stats) };
        Ok(0)
    })
}

/// The results that a callback borrows. It gets pointers rather than an array, so that the struct can grow.
struct LentResults {
    results: Vec<bruit_cache_result>,
    pointers: Vec<*const bruit_cache_result>,
}

// SAFETY: it never changes, and owns what its pointers point to.
unsafe impl Send for LentResults {}
// SAFETY: as above.
unsafe impl Sync for LentResults {}

impl LentResults {
    fn new(operations: &[CacheOperation], outcomes: &[CacheOutcome]) -> LentResults {
        let results = Vec::from_iter(operations.iter().zip(outcomes).map(|(asked, got)| result_of(asked, got)));
        let pointers = results.iter().map(ptr::from_ref).chain([ptr::null()]).collect();
        LentResults { results, pointers }
    }
}

impl Drop for LentResults {
    fn drop(&mut self) {
        // SAFETY: each result has NULL or its own reference.
        self.results.iter().for_each(|result| unsafe { bruit_entry_unref(result.entry) });
    }
}

async fn finish(call: CacheCall, wait: Wait) -> Result<Vec<CacheOutcome>> {
    call.finish_task(if let Wait::For(timeout) = wait { Some(Instant::now() + timeout) } else { None }).await
}

/// # Safety
/// `ops` is NULL or has `count` elements, whose pointers are NULL or point to strings or bytes.
unsafe fn operations_of(ops: *const bruit_cache_op, count: usize) -> Result<Vec<CacheOperation>> {
    // SAFETY: as promised.
    let ops = unsafe { FilledArray::new("ops", ops, count) }?;
    let name = |n: usize, e: Error| Error { text: format!("ops[{n}]: {}", e.text), ..e };
    // SAFETY: as promised.
    (0..count).map(|n| unsafe { operation_of(&ops.get(n)?) }.map_err(|e| name(n, e))).collect()
}

/// # Safety
/// The pointers in `op` are NULL or point to strings or bytes.
unsafe fn operation_of(op: &bruit_cache_op) -> Result<CacheOperation> {
    // SAFETY: as promised.
    let (key, value) =
        unsafe { (bytes_or_text("key", op.key, op.key_len)?, bytes_or_text("value", op.value, op.len)?) };
    let action = action_of(op)?;
    check_unused(op)?;
    Ok(CacheOperation::new(key, action, value))
}

fn action_of(op: &bruit_cache_op) -> Result<CacheAction> {
    let &bruit_cache_op { kind, flags, limit, number, version, ttl_ms, window_ms, .. } = op;
    check_flags!(flags, BRUIT_CACHE_IF_VERSION | BRUIT_CACHE_IF_EXISTS | BRUIT_CACHE_PEEK)?;
    let (ttl, if_version) = (duration("ttl_ms", ttl_ms)?, (flags & BRUIT_CACHE_IF_VERSION != 0).then_some(version));
    Ok(match kind {
        BRUIT_CACHE_GET => CacheAction::Get,
        BRUIT_CACHE_SET => CacheAction::Set { ttl, if_version },
        BRUIT_CACHE_ADD => CacheAction::Set { ttl, if_version: Some(0) },
        BRUIT_CACHE_DELETE => CacheAction::Delete { if_version },
        BRUIT_CACHE_POP => CacheAction::Pop,
        BRUIT_CACHE_INCR => CacheAction::Incr { by: number, ttl, create: flags & BRUIT_CACHE_IF_EXISTS == 0 },
        BRUIT_CACHE_TOUCH => CacheAction::Touch { ttl },
        BRUIT_CACHE_ACQUIRE => {
            // A cost of 0 needs the flag, because a forgotten cost would otherwise admit every request.
            let cost = u32::try_from(number).ok().filter(|&cost| (cost == 0) == (flags & BRUIT_CACHE_PEEK != 0));
            let text = || format!("number is {number}: expected a cost of 1 to UINT32_MAX, or 0 with BRUIT_CACHE_PEEK");
            let window = duration("window_ms", window_ms)?.ok_or_else(|| invalid("window_ms is 0: expected 1 or more"));
            CacheAction::Acquire { cost: cost.ok_or_else(|| invalid(text()))?, limit, window: window? }
        }
        _ => return Err(invalid(format!("kind is {kind}: expected BRUIT_CACHE_GET or another operation"))),
    })
}

/// Rejects fields that would be ignored: they indicate a caller's bug.
fn check_unused(op: &bruit_cache_op) -> Result<()> {
    let has = |flag| op.flags & flag != 0;
    if op.version != 0 && !has(BRUIT_CACHE_IF_VERSION) {
        return Err(invalid(format!("version is {}: expected 0 without BRUIT_CACHE_IF_VERSION", op.version)));
    }
    let uses: [(&str, bool, &[u32]); 8] = [
        ("BRUIT_CACHE_IF_VERSION", has(BRUIT_CACHE_IF_VERSION), &[BRUIT_CACHE_SET, BRUIT_CACHE_DELETE]),
        ("BRUIT_CACHE_IF_EXISTS", has(BRUIT_CACHE_IF_EXISTS), &[BRUIT_CACHE_INCR]),
        ("BRUIT_CACHE_PEEK", has(BRUIT_CACHE_PEEK), &[BRUIT_CACHE_ACQUIRE]),
        ("len", op.len != 0, &[BRUIT_CACHE_SET, BRUIT_CACHE_ADD]),
        ("number", op.number != 0, &[BRUIT_CACHE_INCR, BRUIT_CACHE_ACQUIRE]),
        ("ttl_ms", op.ttl_ms != 0, &[BRUIT_CACHE_SET, BRUIT_CACHE_ADD, BRUIT_CACHE_INCR, BRUIT_CACHE_TOUCH]),
        ("limit", op.limit != 0, &[BRUIT_CACHE_ACQUIRE]),
        ("window_ms", op.window_ms != 0, &[BRUIT_CACHE_ACQUIRE]),
    ];
    match uses.iter().find(|(_, is_set, kinds)| *is_set && !kinds.contains(&op.kind)) {
        Some((field, ..)) => Err(invalid(format!("{field} is set: expected 0, because this kind does not use it"))),
        None => Ok(()),
    }
}

/// `None` for 0. A negative number that C has converted is an error, rather than a time that never ends.
fn duration(what: &str, ms: u64) -> Result<Option<Duration>> {
    match ms as i64 {
        negative @ ..0 => Err(invalid(format!("{what} is {negative}: expected a time that is not negative"))),
        _ => Ok((ms > 0).then(|| Duration::from_millis(ms))),
    }
}

/// The result owns a reference to its entry.
fn result_of(operation: &CacheOperation, outcome: &CacheOutcome) -> bruit_cache_result {
    let ms = outcome.ttl.map(|left| left.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX));
    let is_limit = matches!(operation.action, CacheAction::Acquire { .. });
    let is_hit = outcome.ok && matches!(operation.action, CacheAction::Get | CacheAction::Pop);
    bruit_cache_result {
        size: size_of::<bruit_cache_result>() as u32,
        ok: outcome.ok.into(),
        number: outcome.number,
        version: outcome.version,
        ttl_ms: if is_limit { 0 } else { ms.unwrap_or(0) },
        retry_after_ms: if is_limit && !outcome.ok { ms.unwrap_or(u64::MAX) } else { 0 },
        entry: if is_hit { entry_of(&operation.key, outcome).give() } else { ptr::null() },
    }
}

/// Copies the value, because an entry's value ends with a NUL.
fn entry_of(key: &[u8], outcome: &CacheOutcome) -> Entry {
    let (value, version) = (Blob::new(&outcome.value), outcome.version);
    Entry::new(&Parts { kind: BRUIT_ENTRY_PUT, key, value: Some(&value), version, ..Parts::default() })
}
