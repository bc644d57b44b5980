//! Validates C arguments and converts them to Rust types. Every argument is checked once, here.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::fmt::Display;
use std::slice;
use std::str;
use std::time::Duration;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::Wait;

/// Whether a length is `BRUIT_TEXT` or `BRUIT_DAMAGED`. In LuaJIT, whose constants have 32 bits, they are `u32::MAX`, which is above
/// every limit.
pub fn is_marker(len: usize) -> bool {
    len == usize::MAX || len == u32::MAX as usize
}

pub fn invalid(text: impl Into<String>) -> Error {
    Error::new(Code::Invalid, text)
}

/// A required NUL-terminated UTF-8 string.
///
/// # Safety
/// `text` is NULL or NUL-terminated, and is not modified during `'a`.
pub unsafe fn text<'a>(what: impl Display, text: *const c_char) -> Result<&'a str> {
    if text.is_null() {
        return Err(invalid(format!("{what} is NULL: expected a string")));
    }
    // SAFETY: not NULL, the rest is the caller's promise.
    unsafe { CStr::from_ptr(text) }.to_str().map_err(|e| {
        let valid = e.valid_up_to();
        invalid(format!("{what} is not UTF-8: expected a valid byte sequence at offset {valid}"))
    })
}

/// # Safety
/// As for [`text`].
pub unsafe fn optional_text(what: &str, place: *const c_char) -> Result<Option<String>> {
    // SAFETY: as promised.
    (!place.is_null()).then(|| unsafe { text(what, place) }.map(String::from)).transpose()
}

/// An array of `count` strings. NULL is allowed if `count` is 0.
///
/// # Safety
/// `first` is NULL or points to `count` pointers that are valid for `text`.
pub unsafe fn texts<'a>(what: &str, first: *const *const c_char, count: usize) -> Result<Vec<&'a str>> {
    // SAFETY: as promised by the caller.
    let all = unsafe { array(what, first, count) }?;
    // SAFETY: as promised by the caller.
    all.iter().enumerate().map(|(n, &one)| unsafe { text(format_args!("{what}[{n}]"), one) }).collect()
}

/// A byte slice. NULL is allowed if `len` is 0.
///
/// # Safety
/// `data` is NULL or points to `len` bytes that are not modified during `'a`.
pub unsafe fn bytes<'a>(what: &str, data: *const c_void, len: usize) -> Result<&'a [u8]> {
    // Return an empty slice at a mapped address. `&[]` dangles, and comparing at an unmapped address with vector
    // instructions costs some processors hundreds of cycles.
    static NONE: [u8; 1] = [0];
    if len == 0 {
        return Ok(&NONE[..0]);
    }
    // SAFETY: as promised by the caller.
    unsafe { array(what, data.cast::<u8>(), len) }
}

/// A byte slice or, if `len` is `BRUIT_TEXT`, a string without its NUL.
///
/// # Safety
/// As for `bytes`, or with `BRUIT_TEXT` as for `text`.
pub unsafe fn bytes_or_text<'a>(what: &str, data: *const c_void, len: usize) -> Result<&'a [u8]> {
    if !is_marker(len) {
        // SAFETY: as promised by the caller.
        return unsafe { bytes(what, data, len) };
    }
    if data.is_null() {
        return Err(invalid(format!("{what} is NULL: expected a string, because its length is BRUIT_TEXT")));
    }
    // SAFETY: not NULL, the rest is the caller's promise.
    Ok(unsafe { CStr::from_ptr(data.cast()) }.to_bytes())
}

/// An array of `count` elements. NULL is allowed if `count` is 0.
///
/// # Safety
/// `first` is NULL or points to `count` elements that are not modified during `'a`.
pub unsafe fn array<'a, T>(what: &str, first: *const T, count: usize) -> Result<&'a [T]> {
    if count == 0 {
        return Ok(&[]);
    }
    if first.is_null() {
        return Err(invalid(format!("{what} is NULL: expected an array of length {count}, or a length of 0")));
    }
    if count > isize::MAX as usize / size_of::<T>().max(1) {
        return Err(invalid(format!(
            "{what} has length {count}, which exceeds the address space: expected a smaller length"
        )));
    }
    // SAFETY: not NULL and within bounds; the rest is the caller's promise.
    Ok(unsafe { slice::from_raw_parts(first, count) })
}

/// A validated out-parameter. Call `Out::put` last, once nothing else can fail.
pub struct Out<T>(*mut T);

impl<T> Out<T> {
    /// # Safety
    /// `place` is NULL or valid for a write until `put`.
    pub unsafe fn new(what: &str, place: *mut T) -> Result<Out<T>> {
        if place.is_null() {
            return Err(invalid(format!("{what} is NULL: expected a pointer to store the result in")));
        }
        Ok(Out(place))
    }

    /// An out-parameter that is NULL if the caller does not want the value.
    ///
    /// # Safety
    /// As for `new`.
    pub unsafe fn optional(place: *mut T) -> Out<T> {
        Out(place)
    }

    pub fn put(self, value: T) {
        self.put_with(|| value);
    }

    /// Computes the value only if the caller wants it.
    pub fn put_with(self, value: impl FnOnce() -> T) {
        if !self.0.is_null() {
            // SAFETY: promised when this value was made.
            unsafe { self.0.write(value()) };
        }
    }
}

/// Copies `text` and a NUL to `buf`. `len` receives the length without the NUL or, on `E_BUFFER`, the required size.
///
/// # Safety
/// `buf` is NULL or points to `cap` bytes; `len` is NULL or valid.
pub unsafe fn put_text(text: &str, buf: *mut c_char, cap: usize, len: *mut usize) -> Result<c_int> {
    if buf.is_null() && cap > 0 {
        return Err(invalid(format!("buf is NULL: expected {cap} bytes, or cap = 0 to query the size")));
    }
    let needed = text.len() + 1;
    // SAFETY: promised by the caller.
    let len = unsafe { Out::optional(len) };
    if cap < needed {
        len.put(needed);
        return Err(Error::new(Code::Buffer, format!("buf has {cap} bytes: expected {needed}")));
    }
    // SAFETY: `buf` has room for `needed` bytes, and our text does not lie in the caller's buffer.
    unsafe {
        buf.cast::<u8>().copy_from_nonoverlapping(text.as_ptr(), text.len());
        buf.add(text.len()).write(0);
    }
    len.put(text.len());
    Ok(0)
}

/// A static table and its length.
///
/// # Safety
/// `count` is NULL or valid.
pub unsafe fn table<T>(table: &'static [T], count: *mut usize) -> Result<*const T> {
    // SAFETY: promised by the caller.
    unsafe { Out::new("count", count) }?.put(table.len());
    Ok(table.as_ptr())
}

/// A required callback.
pub fn function<F>(callback: Option<F>) -> Result<F> {
    callback.ok_or_else(|| invalid("callback is NULL: expected a function"))
}

/// Rejects any bit of `flags` other than the named ones.
macro_rules! check_flags {
    ($flags:expr, $($known:ident)|+) => {
        crate::convert::known_bits($flags, 0 $(| $known)+, stringify!($($known),+))
    };
}
pub(crate) use check_flags;

pub fn known_bits(flags: u32, known: u32, names: &str) -> Result<()> {
    match flags & !known {
        0 => Ok(()),
        unknown => Err(invalid(format!("flags has unknown bits {unknown:#x}: expected 0 or any of {names}"))),
    }
}

/// Converts a timeout: 0 does not block, and -1 blocks indefinitely.
pub fn wait(timeout_ms: c_int) -> Result<Wait> {
    match timeout_ms {
        0 => Ok(Wait::Now),
        -1 => Ok(Wait::Forever),
        ms => match u64::try_from(ms) {
            Ok(ms) => Ok(Wait::For(Duration::from_millis(ms))),
            Err(_) => Err(invalid(format!("timeout_ms is {ms}: expected 0, a positive number, or -1 for no timeout"))),
        },
    }
}

/// Like `wait`, but rejects 0, for calls that must report an operation's outcome.
pub fn nonzero_wait(timeout_ms: c_int) -> Result<Wait> {
    if timeout_ms == 0 || timeout_ms < -1 {
        return Err(invalid(format!("timeout_ms is {timeout_ms}: expected a positive number, or -1 for no timeout")));
    }
    wait(timeout_ms)
}

/// Converts a count to a return value.
pub fn count(n: usize) -> c_int {
    c_int::try_from(n).unwrap_or(c_int::MAX)
}

/// Converts to a C string. An interior NUL, which can only come from a peer, becomes a question mark.
pub fn c_string(text: &str) -> CString {
    CString::new(text).unwrap_or_else(|_| CString::new(text.replace('\0', "?")).expect("no NUL is left"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_buffer_is_told_its_size_and_left_alone() {
        let mut buf = [7u8; 4];
        let mut len = 99;
        // SAFETY: `buf` has 4 bytes.
        let put = |text: &str, cap, len: &mut usize, buf: &mut [u8; 4]| unsafe {
            put_text(text, buf.as_mut_ptr().cast(), cap, len)
        };
        assert_eq!(put("abcd", 4, &mut len, &mut buf).unwrap_err().code, Code::Buffer);
        assert_eq!((len, buf), (5, [7; 4]));
        put("abc", 4, &mut len, &mut buf).unwrap();
        assert_eq!((len, &buf), (3, b"abc\0"));
    }

    #[test]
    fn timeouts_below_minus_one_are_refused() {
        assert!(matches!(wait(0), Ok(Wait::Now)));
        assert!(matches!(wait(-1), Ok(Wait::Forever)));
        assert!(matches!(wait(20), Ok(Wait::For(d)) if d == Duration::from_millis(20)));
        assert_eq!(wait(-2).err().unwrap().code, Code::Invalid);
    }
}
