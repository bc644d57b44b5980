//! Registers and flags: the key "" of a map or set.

use std::ffi::{c_int, c_void};
use std::ptr::null;

use bruit_core::crdt::replica::Kind;
use bruit_core::{Code, Error};

use crate::data::{
    BRUIT_DATA_MAP, BRUIT_DATA_SET, bruit_data, bruit_data_delete, bruit_data_get, bruit_data_put, with_gossiped,
};
use crate::entry::bruit_entry;
use crate::error::guard;

/// For bruit_data_open(): a replicated value (a multi-value register CRDT). It is the key "" of a map, so the calls for
/// maps also apply: bruit_data_siblings() lists concurrent values, and bruit_data_write() sets a TTL.
pub const BRUIT_DATA_REGISTER: u32 = 1;
/// For bruit_data_open(): a replicated boolean in which an enable wins over a concurrent disable. It is the element ""
/// of a set, so the calls for sets also apply.
pub const BRUIT_DATA_FLAG: u32 = 2;

const _: () = assert!(BRUIT_DATA_REGISTER == BRUIT_DATA_MAP && BRUIT_DATA_FLAG == BRUIT_DATA_SET);

/// Writes a register. Arguments and results are as for bruit_data_put().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_register_put(data: *mut bruit_data, value: *const c_void, len: usize) -> c_int {
    // SAFETY: the caller makes the same promises.
    if_kind(data, Kind::Map, || unsafe { bruit_data_put(data, null(), 0, value, len) })
}

/// Reads the last writer's value of a register. Arguments and results are as for bruit_data_get().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_register_get(data: *const bruit_data, out: *mut *const bruit_entry) -> c_int {
    // SAFETY: the caller makes the same promises.
    if_kind(data, Kind::Map, || unsafe { bruit_data_get(data, null(), 0, out) })
}

/// Enables a flag, or disables it if `enabled` is 0.
///
/// \return as for bruit_data_put().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_flag_set(data: *mut bruit_data, enabled: c_int) -> c_int {
    // SAFETY: NULL with a length of 0 is empty, and handles are checked.
    if_kind(data, Kind::Set, || unsafe {
        if enabled == 0 {
            bruit_data_delete(data, null(), 0).min(0)
        } else {
            bruit_data_put(data, null(), 0, null(), 0)
        }
    })
}

/// Returns 1 if a flag is enabled, 0 if it is not, or an error as for bruit_data_get().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_flag_get(data: *const bruit_data) -> c_int {
    // SAFETY: the entry is optional, and handles are checked.
    if_kind(data, Kind::Set, || unsafe { bruit_data_get(data, null(), 0, std::ptr::null_mut()) })
}

/// Makes the call if the handle has that kind.
fn if_kind(data: *const bruit_data, kind: Kind, call: impl FnOnce() -> c_int) -> c_int {
    let wrong = || {
        Error::new(Code::Unsupported, format!("the collection is not a {}: open it as a register or flag", kind.name()))
    };
    let check = || with_gossiped(data, "registers or flags", |of| if of.kind() == kind { Ok(0) } else { Err(wrong()) });
    match guard(check) {
        0 => call(),
        error => error,
    }
}
