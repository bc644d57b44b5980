//! Converts Python objects to the bytes of keys, values and messages.

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyInt, PyMemoryView, PyString};

/// Converts any buffer, such as a `bytearray` or `memoryview`, to bytes. `bytes` objects are not copied.
pub fn payload<'py>(data: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    match data.cast::<PyBytes>() {
        Ok(bytes) => Ok(bytes.clone()),
        Err(_) => match PyMemoryView::from(data) {
            Ok(view) => Ok(view.call_method0("tobytes")?.cast_into()?),
            Err(_) => Err(no_bytes(data)),
        },
    }
}

/// Like [`payload`], and encodes a `str` as maps do.
pub fn text_payload<'py>(data: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    if data.is_instance_of::<PyString>() { key_bytes(data) } else { payload(data) }
}

fn no_bytes(data: &Bound<'_, PyAny>) -> PyErr {
    let hint = if data.is_instance_of::<PyString>() { "; write text.encode()" } else { "" };
    let kind = data.get_type().name().map_or_else(|_| "this".into(), |name| name.to_string());
    PyTypeError::new_err(format!("data: expected bytes or a bytes-like object, not {kind}{hint}"))
}

/// Converts a `str` or `bytes` key to bytes.
pub fn key_bytes<'py>(key: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    if let Ok(text) = key.cast::<PyString>() {
        return text.encode_utf8().or_else(|_| surrogates_encoded(text));
    }
    key.cast::<PyBytes>().cloned().map_err(|_| no_text(key, "key"))
}

/// Converts a `str`, `bytes` or other buffer to bytes.
pub fn written<'py>(value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    if let Ok(bytes) = value.cast::<PyBytes>() {
        return Ok(bytes.clone());
    }
    if let Ok(text) = value.cast::<PyString>() {
        return text.encode_utf8().or_else(|_| surrogates_encoded(text));
    }
    match PyMemoryView::from(value) {
        Ok(view) => Ok(view.call_method0("tobytes")?.cast_into()?),
        Err(_) => Err(no_text(value, "value")),
    }
}

fn surrogates_encoded<'py>(text: &Bound<'py, PyString>) -> PyResult<Bound<'py, PyBytes>> {
    Ok(text.call_method1("encode", ("utf-8", "surrogateescape"))?.cast_into()?)
}

fn no_text(given: &Bound<'_, PyAny>, what: &str) -> PyErr {
    let hint = match (what, given.is_none()) {
        ("value", true) => "; use del to delete a key".into(),
        _ if given.is_instance_of::<PyInt>() => format!("; write {what}=\"{given}\""),
        _ => String::new(),
    };
    let kind = given.get_type().name().map_or_else(|_| "this".into(), |name| name.to_string());
    PyTypeError::new_err(format!("{what}: expected str or bytes, not {kind}{hint}; nothing changed"))
}
