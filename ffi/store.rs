//! Custom event log stores: adapts a table of C functions to the core's `Store` trait.

use std::any::Any;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{ptr, slice};

use bruit_core::error::{Error, Result};
use bruit_core::log::store::{Found, Store, StoreError, Stored};
use bruit_core::runtime::store::check;

use crate::callback::{User, bruit_free_fn};
use crate::config::bruit_config;
use crate::convert::{Out, invalid, is_marker, text};
use crate::data::{BRUIT_DATA_LOG, Opening, bruit_data, new_handle};
use crate::error::{Running, bruit_err_name, guard};
use crate::events::unsupported;
use crate::node::{bruit_node, node_of};
use crate::sized_structs::{Filled, filled, up_to};

/// bruit_record.len: the record exists but is unreadable.
pub const BRUIT_DAMAGED: usize = -1isize as usize;

/// A record or named value in a store. This struct never grows.
#[repr(C)]
pub struct bruit_record {
    /// The record's position; 0 for a named value.
    pub position: u64,
    /// The contents. May be NULL if `len` is 0.
    pub data: *const c_void,
    /// The length of `data` in bytes, or BRUIT_DAMAGED.
    pub len: usize,
}

/// The function to which read() and get() pass their results, on the calling thread and before they return. It
/// copies `record`.
///
/// \param to the pointer that bruit passed along with this function.
/// \return 1 to continue, 0 to stop.
pub type bruit_found_fn = Option<unsafe extern "C" fn(to: *mut c_void, record: *const bruit_record) -> c_int>;

/// A custom storage backend for an event log, as a table of functions for bruit_data_open_in(). Zero-initialize it
/// and set `size` before you fill it in. Test it with bruit_store_check().
///
/// A store holds opaque records ordered by position, and a few small named values. Positions span all 64 bits and
/// may have holes. Arguments are valid only during the call.
///
/// Each function returns BRUIT_OK, BRUIT_E_IO, or an application code (BRUIT_E_APPLICATION or lower). After append()
/// fails, the log rejects appends until it is reopened.
///
/// bruit calls these functions on any thread. It serializes append(), mend(), cut(), remove() and set(), but may
/// call the others concurrently with them and with each other. They must not call back into bruit for the same log.
#[repr(C)]
pub struct bruit_store {
    /// sizeof(bruit_store).
    pub size: u32,
    /// Reserved; must be 0.
    pub reserved: u32,
    /// Passed to each function. May be NULL.
    pub user: *mut c_void,
    /// Frees `user` when the log is closed; see bruit_free_fn. May be NULL.
    pub free_fn: bruit_free_fn,
    /// Gets the position of the first record and the position after the last. An empty store sets both to the
    /// position after the last record that it ever held, or to 0.
    pub range: Option<unsafe extern "C" fn(user: *mut c_void, first: *mut u64, end: *mut u64) -> c_int>,
    /// Appends records with consecutive positions, starting at or after the end of range(). They must all be durable
    /// on return. After an error, none of them may be readable.
    pub append: Option<unsafe extern "C" fn(user: *mut c_void, records: *const bruit_record, count: usize) -> c_int>,
    /// Calls found(to, record) for each record at or after `from`, in order, until it returns 0.
    pub read:
        Option<unsafe extern "C" fn(user: *mut c_void, from: u64, found: bruit_found_fn, to: *mut c_void) -> c_int>,
    /// Deletes the records before a position. It may keep some of the most recent of them.
    pub cut: Option<unsafe extern "C" fn(user: *mut c_void, before: u64) -> c_int>,
    /// Deletes individual records, some of which may already be gone.
    pub remove: Option<unsafe extern "C" fn(user: *mut c_void, positions: *const u64, count: usize) -> c_int>,
    /// Stores or replaces a named value, which must be durable on return. An empty value deletes the name.
    pub set:
        Option<unsafe extern "C" fn(user: *mut c_void, name: *const c_char, value: *const c_void, len: usize) -> c_int>,
    /// Calls found(to, value) once if the name exists.
    pub get: Option<
        unsafe extern "C" fn(user: *mut c_void, name: *const c_char, found: bruit_found_fn, to: *mut c_void) -> c_int,
    >,
    /// Repairs a damaged record and returns 1. If the bytes are not that record's, it changes nothing and returns 0.
    /// May be NULL if the store never reports damage.
    pub mend: Option<unsafe extern "C" fn(user: *mut c_void, record: *const bruit_record) -> c_int>,
    /// Describes the error that a function has just returned on this thread. bruit copies the string. May be NULL.
    pub explain: Option<unsafe extern "C" fn(user: *mut c_void, error: c_int) -> *const c_char>,
}

// SAFETY: integers, pointers and functions that may be NULL, the size first.
unsafe impl Filled for bruit_store {
    const NAME: &'static str = "bruit_store";
    const LEAST: usize = up_to!(bruit_store, explain);
}

/// Like bruit_data_open(), for an event log in a custom store. On error, nothing is opened and you still own the
/// store's `user`.
///
/// \param kind must be BRUIT_DATA_LOG.
/// \param config as for bruit_data_open(). May be NULL.
/// \param store copied. Every function except mend(), explain() and free_fn() is required. If the log is already
///         open on this node, it keeps its original store and this one is freed.
/// \param out receives the log. Close it with bruit_data_close().
/// \return as for bruit_data_open(), or:
///         - BRUIT_E_UNSUPPORTED: `kind` is not BRUIT_DATA_LOG.
///         - BRUIT_E_IO: the store failed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_open_in(
    node: *mut bruit_node,
    kind: u32,
    name: *const c_char,
    config: *const bruit_config,
    store: *const bruit_store,
    out: *mut *mut bruit_data,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, and NULL or valid, as the caller promises.
        let (name, store, out) = unsafe { (text("name", name)?, filled("store", store)?, Out::new("out", out)?) };
        let log = custom_store(kind, store, |store| Opening::new(node, kind, name, config)?.in_store(store).open())?;
        out.put(new_handle(log)?);
        Ok(0)
    })
}

/// Passes the application's store to `open`. If that fails, the application still owns the store's `user`.
pub(crate) fn custom_store<T>(
    kind: u32,
    store: bruit_store,
    open: impl FnOnce(Arc<dyn Store>) -> Result<T>,
) -> Result<T> {
    if kind != BRUIT_DATA_LOG {
        return Err(Error { text: format!("kind is {kind}: expected BRUIT_DATA_LOG"), ..unsupported("") });
    }
    User::offer(store.user, store.free_fn, |user| open(Arc::new(Own::new(store, user)?)))
}

/// Opens a store for bruit_store_check(). Each time bruit has finished with the store, it calls the table's
/// free_fn(), which must close it.
///
/// \return the store's table, which bruit copies before the next call, or NULL on failure.
pub type bruit_open_store_fn = Option<unsafe extern "C" fn(user: *mut c_void) -> *const bruit_store>;

/// Checks a store against the bruit_store contract, for use in your tests. It takes a few seconds and fills the
/// store with test records. It cannot test durability across a power loss, or mend() on a damaged record.
///
/// \param open opens the store, which must be empty the first time. Later calls must reopen the same store with all
///         its contents.
/// \param user passed to `open`. May be NULL.
/// \return BRUIT_OK, or BRUIT_E_INVALID if the store violates the contract. bruit_last_error() says how.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_store_check(open: bruit_open_store_fn, user: *mut c_void) -> c_int {
    guard(|| {
        let open = open.ok_or_else(|| invalid("open is NULL: expected a function"))?;
        let open = || -> Result<Arc<dyn Store>> {
            let table = {
                let _theirs = Running::a_callback();
                // SAFETY: the caller vouches for the function and its data.
                unsafe { open(user) }
            };
            // SAFETY: NULL or valid, as the caller promises.
            let table = unsafe { filled("the result of open()", table) }?;
            User::offer(table.user, table.free_fn, |user| Ok(Arc::new(Own::new(table, user)?) as Arc<dyn Store>))
        };
        check(|| open().map_err(|e| StoreError(e.text))).map_err(invalid)?;
        Ok(0)
    })
}

/// An application's store.
struct Own {
    table: Table,
    /// Taken when it is dropped.
    user: Option<User>,
    /// Serializes mutations.
    changes: Mutex<()>,
    /// An error from [`Store::range`], which cannot return one. Every later call fails with it.
    failure: Mutex<Option<StoreError>>,
}

/// The store's functions, with the required ones checked for NULL.
struct Table {
    range: unsafe extern "C" fn(*mut c_void, *mut u64, *mut u64) -> c_int,
    append: unsafe extern "C" fn(*mut c_void, *const bruit_record, usize) -> c_int,
    read: unsafe extern "C" fn(*mut c_void, u64, bruit_found_fn, *mut c_void) -> c_int,
    cut: unsafe extern "C" fn(*mut c_void, u64) -> c_int,
    remove: unsafe extern "C" fn(*mut c_void, *const u64, usize) -> c_int,
    set: unsafe extern "C" fn(*mut c_void, *const c_char, *const c_void, usize) -> c_int,
    get: unsafe extern "C" fn(*mut c_void, *const c_char, bruit_found_fn, *mut c_void) -> c_int,
    mend: Option<unsafe extern "C" fn(*mut c_void, *const bruit_record) -> c_int>,
    explain: Option<unsafe extern "C" fn(*mut c_void, c_int) -> *const c_char>,
}

impl Own {
    fn new(store: bruit_store, user: User) -> Result<Own> {
        fn required<F>(name: &str, function: Option<F>) -> Result<F> {
            function.ok_or_else(|| invalid(format!("store.{name} is NULL: expected a function")))
        }
        if store.reserved != 0 {
            return Err(invalid(format!("store.reserved is {}: expected 0", store.reserved)));
        }
        let table = Table {
            range: required("range", store.range)?,
            append: required("append", store.append)?,
            read: required("read", store.read)?,
            cut: required("cut", store.cut)?,
            remove: required("remove", store.remove)?,
            set: required("set", store.set)?,
            get: required("get", store.get)?,
            mend: store.mend,
            explain: store.explain,
        };
        Ok(Own { table, user: Some(user), changes: Mutex::new(()), failure: Mutex::new(None) })
    }

    /// Calls one of the store's functions, and explains its error.
    fn call(&self, name: &str, f: impl FnOnce(&Table, *mut c_void) -> c_int) -> Stored<c_int> {
        if let Some(failure) = &*lock(&self.failure) {
            return Err(failure.clone());
        }
        let _theirs = Running::a_plugin();
        let user = self.user.as_ref().expect("taken only in drop").data();
        let code = f(&self.table, user);
        if code >= 0 {
            return Ok(code);
        }
        // SAFETY: the function is the caller's, and returns NULL or a string.
        let text = self.table.explain.map(|explain| unsafe { explain(user, code) });
        let text = text.filter(|text| !text.is_null()).map(|text| {
            // SAFETY: not NULL, and valid until the next call of the store, as the caller promises.
            unsafe { CStr::from_ptr(text) }.to_string_lossy()
        });
        // SAFETY: a static text.
        let known = unsafe { CStr::from_ptr(bruit_err_name(code)) }.to_string_lossy();
        let why = text.unwrap_or(if known == "E_UNKNOWN" { "an application-defined error".into() } else { known });
        Err(StoreError(format!("{name}() of the application's store returned {code}: {why}")))
    }

    fn change(&self, name: &str, f: impl FnOnce(&Table, *mut c_void) -> c_int) -> Stored<c_int> {
        let _one_at_a_time = lock(&self.changes);
        self.call(name, f)
    }
}

impl Drop for Own {
    fn drop(&mut self) {
        // The thread may be one that a stop waits for.
        let _theirs = Running::a_plugin();
        self.user = None;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn record(position: u64, data: &[u8]) -> bruit_record {
    bruit_record { position, data: data.as_ptr().cast(), len: data.len() }
}

/// Names come from bruit, and have no control characters.
fn name_of(name: &str) -> CString {
    CString::new(name).expect("there is no NUL in it")
}

/// The state behind the `to` pointer of a `bruit_found_fn`.
struct Taker<'a> {
    f: &'a mut dyn FnMut(u64, Found<'_>) -> bool,
    /// A panic must not unwind through C frames, so it is parked here until they have returned.
    panic: Option<Box<dyn Any + Send>>,
}

impl<'a> Taker<'a> {
    /// Calls `read` with the two arguments that a store needs to report what it finds.
    fn take<T>(f: &'a mut dyn FnMut(u64, Found<'_>) -> bool, read: impl FnOnce(bruit_found_fn, *mut c_void) -> T) -> T {
        let mut taker = Taker { f, panic: None };
        let done = read(Some(found), (&raw mut taker).cast());
        if let Some(panic) = taker.panic {
            panic::resume_unwind(panic);
        }
        done
    }
}

/// A `bruit_found_fn`.
unsafe extern "C" fn found(to: *mut c_void, record: *const bruit_record) -> c_int {
    // SAFETY: the store passes on what it was given, during the call, and on the same thread.
    let taker = unsafe { &mut *to.cast::<Taker<'_>>() };
    // SAFETY: a record of the store, as its author promises.
    let &bruit_record { position, data, len } = unsafe { &*record };
    let what = match len {
        _ if is_marker(len) => Found::Damaged,
        0 => Found::Record(&[]),
        // SAFETY: as above.
        _ => Found::Record(unsafe { slice::from_raw_parts(data.cast(), len) }),
    };
    if taker.panic.is_some() {
        return 0;
    }
    panic::catch_unwind(AssertUnwindSafe(|| (taker.f)(position, what))).map_or_else(
        |panic| {
            taker.panic = Some(panic);
            0
        },
        c_int::from,
    )
}

// SAFETY of all calls below: the application promises that its functions do what their comments say.
impl Store for Own {
    fn range(&self) -> Range<u64> {
        let (mut first, mut end) = (0, 0);
        // SAFETY: as above.
        match self.call("range", |table, user| unsafe { (table.range)(user, &mut first, &mut end) }) {
            Ok(_) => first..end,
            Err(error) => {
                *lock(&self.failure) = Some(error);
                0..0
            }
        }
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        let records: Vec<bruit_record> = (at..).zip(records).map(|(position, data)| record(position, data)).collect();
        // SAFETY: as above.
        self.change("append", |table, user| unsafe { (table.append)(user, records.as_ptr(), records.len()) }).map(drop)
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        // SAFETY: as above.
        let read = |found, to| self.call("read", |table, user| unsafe { (table.read)(user, from, found, to) });
        Taker::take(f, read).map(drop)
    }

    fn mend(&self, position: u64, data: &[u8]) -> Stored<bool> {
        let Some(mend) = self.table.mend else { return Ok(false) };
        // SAFETY: as above.
        self.change("mend", |_, user| unsafe { mend(user, &record(position, data)) }).map(|code| code != 0)
    }

    fn cut(&self, before: u64) -> Stored<()> {
        // SAFETY: as above.
        self.change("cut", |table, user| unsafe { (table.cut)(user, before) }).map(drop)
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        // SAFETY: as above.
        self.change("remove", |table, user| unsafe { (table.remove)(user, positions.as_ptr(), positions.len()) })
            .map(drop)
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        let name = name_of(name);
        let data = if value.is_empty() { ptr::null() } else { value.as_ptr() };
        // SAFETY: as above.
        self.change("set", |table, user| unsafe { (table.set)(user, name.as_ptr(), data.cast(), value.len()) })
            .map(drop)
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        let (name, mut value) = (name_of(name), None);
        let mut keep = |_, found: Found<'_>| {
            if let Found::Record(bytes) = found {
                value = Some(bytes.to_vec());
            }
            false
        };
        // SAFETY: as above.
        let get = |found, to| self.call("get", |table, user| unsafe { (table.get)(user, name.as_ptr(), found, to) });
        Taker::take(&mut keep, get)?;
        Ok(value)
    }
}
