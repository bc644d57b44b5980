//! A store for event logs that the application brings: a table of C functions, and core's interface on top of it.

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
use crate::config::{bruit_config, settings_of};
use crate::convert::{Out, invalid, text};
use crate::data::{BRUIT_DATA_LOG, Shared, bruit_data, give};
use crate::error::{Running, bruit_err_name, guard};
use crate::events::unsupported;
use crate::filled::{Filled, filled, up_to};
use crate::node::{bruit_node, node_of};

/// bruit_record.len: the record was there, and cannot be read any more.
pub const BRUIT_DAMAGED: usize = -1isize as usize;

/// One record of a store, or a value that it keeps. This struct never grows.
#[repr(C)]
pub struct bruit_record {
    /** Where it is in the store. A value has none: 0. */
    pub position: u64,
    /** Without bytes it may be NULL. */
    pub data: *const c_void,
    /** Bytes of `data`, or BRUIT_DAMAGED. */
    pub len: usize,
}

/// Takes what a store has found. It copies `record`.
///
/// \param to what the store was given with this function.
/// \return 1: go on; 0: stop.
pub type bruit_found_fn = Option<unsafe extern "C" fn(to: *mut c_void, record: *const bruit_record) -> c_int>;

/// A store of your own for an event log, as bruit_data_open_in() takes it: a table of functions. Set it to zeros, then
/// set `size`, before you fill it in.
///
/// A store keeps records in the order of their positions, and a few small values by name. It need not know what is in
/// them. Positions use all 64 bits, and may leave some out. What a function was given is valid during the call only.
///
/// Functions return BRUIT_OK or an error: BRUIT_E_IO, or a number from BRUIT_E_APPLICATION down. If append() fails, the
/// log adds nothing more until it is opened again.
///
/// bruit calls them on any thread. append(), mend(), cut(), remove() and set() are called one at a time. The others may
/// be called meanwhile, several at once. No function may call one of bruit for the same log.
#[repr(C)]
pub struct bruit_store {
    /** sizeof(bruit_store). */
    pub size: u32,
    /** 0. */
    pub reserved: u32,
    /** Handed to each function. May be NULL. */
    pub user: *mut c_void,
    /** Frees `user` when the log is closed. May be NULL. See bruit_free_fn. */
    pub free_fn: bruit_free_fn,
    /** Tells the position of the first record, and the one after the last. Without records both are the position after the last one that there was, or 0. */
    pub range: Option<unsafe extern "C" fn(user: *mut c_void, first: *mut u64, end: *mut u64) -> c_int>,
    /** Adds records. Their positions follow each other. The first is not below the end of range(), and may be above it. All are on disk when this returns. After an error none of them may be read. */
    pub append: Option<unsafe extern "C" fn(user: *mut c_void, records: *const bruit_record, count: usize) -> c_int>,
    /** Calls found(to, record) for each record from a position on, in order, until it returns 0. */
    pub read:
        Option<unsafe extern "C" fn(user: *mut c_void, from: u64, found: bruit_found_fn, to: *mut c_void) -> c_int>,
    /** Forgets all records before a position. It may keep some of the last ones. */
    pub cut: Option<unsafe extern "C" fn(user: *mut c_void, before: u64) -> c_int>,
    /** Forgets single records, of which some may be gone already. */
    pub remove: Option<unsafe extern "C" fn(user: *mut c_void, positions: *const u64, count: usize) -> c_int>,
    /** Keeps a value under a name, instead of the one before. It is on disk when this returns. Without bytes: forgets the name. */
    pub set:
        Option<unsafe extern "C" fn(user: *mut c_void, name: *const c_char, value: *const c_void, len: usize) -> c_int>,
    /** Calls found(to, value) once, or not at all if there is no such name. */
    pub get: Option<
        unsafe extern "C" fn(user: *mut c_void, name: *const c_char, found: bruit_found_fn, to: *mut c_void) -> c_int,
    >,
    /** Writes a damaged record again. Returns 1, or 0 if these are not its bytes; then nothing changes. May be NULL, for a store that never finds damage. */
    pub mend: Option<unsafe extern "C" fn(user: *mut c_void, record: *const bruit_record) -> c_int>,
    /** Says in words why a function returned an error. It is called after that function, on the same thread. The text is copied. May be NULL. */
    pub explain: Option<unsafe extern "C" fn(user: *mut c_void, error: c_int) -> *const c_char>,
}

// SAFETY: integers, pointers and functions that may be NULL, the size first.
unsafe impl Filled for bruit_store {
    const NAME: &'static str = "bruit_store";
    const LEAST: usize = up_to!(bruit_store, explain);
}

/// Opens an event log whose events are in a store of your own. Otherwise this is bruit_data_open().
///
/// \param kind BRUIT_DATA_LOG.
/// \param config as for bruit_data_open(). May be NULL.
/// \param store is copied. All functions but mend(), explain() and free_fn() are required. If this node has the log
///         open already, the store of the first opening stays, and this one is freed.
/// \param out receives the log. Close it with bruit_data_close().
/// \return as bruit_data_open(); BRUIT_E_UNSUPPORTED: another kind; BRUIT_E_IO: the store has failed. After an error
///         nothing is open, and `user` of the store is still yours.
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
        // SAFETY: NULL or a text, and NULL or valid, as the caller promises.
        let (name, store, out) = unsafe { (text("name", name)?, filled("store", store)?, Out::new("out", out)?) };
        if kind != BRUIT_DATA_LOG {
            return Err(Error { text: format!("kind is {kind}: expected BRUIT_DATA_LOG"), ..unsupported("") });
        }
        let settings = if config.is_null() { None } else { Some(settings_of(config)?) };
        let (options, rules) = settings.map(|settings| (settings.config, settings.rules)).unzip();
        let log = User::offer(store.user, store.free_fn, |user| {
            let store = Arc::new(Own::new(store, user)?);
            node.log_for(name, rules.unwrap_or_default(), options.as_deref(), Some(store))
        })?;
        give(out, Shared::Log(log))
    })
}

/// Opens a store for bruit_store_check(). Each time that bruit is done with it, it calls free_fn() of the table, which
/// closes the store.
///
/// \return its table, which is copied before the next call; NULL: the store cannot be opened.
pub type bruit_open_store_fn = Option<unsafe extern "C" fn(user: *mut c_void) -> *const bruit_store>;

/// Tries whether a store keeps all promises of bruit_store. For the tests of those who write one. It takes seconds, and
/// fills the store with records of its own.
///
/// Two things cannot be tried from here: what is left after a loss of power, and mend() with a damaged record.
///
/// \param open opens the store. The first time it has to be empty. Later calls open the same store again, and it must
///         have kept everything.
/// \param user handed to `open`. May be NULL.
/// \return BRUIT_OK; BRUIT_E_INVALID: the store breaks a promise, and bruit_last_error() says which.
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

/// A store of the application.
struct Own {
    table: Table,
    user: User,
    /// Held while the store changes.
    changes: Mutex<()>,
    /// Why [`Store::range`], which cannot fail, has no answer. All that follows fails with it.
    failure: Mutex<Option<StoreError>>,
}

/// The functions that a store must have, and those that it may have.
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
        Ok(Own { table, user, changes: Mutex::new(()), failure: Mutex::new(None) })
    }

    /// Calls one of the store's functions, and explains its error.
    fn call(&self, name: &str, f: impl FnOnce(&Table, *mut c_void) -> c_int) -> Stored<c_int> {
        if let Some(failure) = &*lock(&self.failure) {
            return Err(failure.clone());
        }
        let _theirs = Running::a_callback();
        let code = f(&self.table, self.user.data());
        if code >= 0 {
            return Ok(code);
        }
        // SAFETY: the function is the caller's, and returns NULL or a text.
        let text = self.table.explain.map(|explain| unsafe { explain(self.user.data(), code) });
        let text = text.filter(|text| !text.is_null()).map(|text| {
            // SAFETY: not NULL, and valid until the next call of the store, as the caller promises.
            unsafe { CStr::from_ptr(text) }.to_string_lossy()
        });
        // SAFETY: a static text.
        let known = unsafe { CStr::from_ptr(bruit_err_name(code)) }.to_string_lossy();
        let why = text.unwrap_or(if known == "E_UNKNOWN" { "an error of the application".into() } else { known });
        Err(StoreError(format!("{name}() of the application's store returned {code}: {why}")))
    }

    fn change(&self, name: &str, f: impl FnOnce(&Table, *mut c_void) -> c_int) -> Stored<c_int> {
        let _one_at_a_time = lock(&self.changes);
        self.call(name, f)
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

/// What takes the records that a store finds.
struct Taker<'a> {
    f: &'a mut dyn FnMut(u64, Found<'_>) -> bool,
    /// A panic must not go through functions of C. It waits here until they have returned.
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
        BRUIT_DAMAGED => Found::Damaged,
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
