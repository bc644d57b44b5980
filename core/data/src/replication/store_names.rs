//! The names of collections and logs in a `data_dir`.

use alloc::format;
use alloc::string::String;

use super::ack_messages::StoreKey;
use bruit_base::time::{Duration, nanos};

pub const LOG_PREFIX: &str = "log-";
pub const JOURNAL_SUFFIX: &str = ".bruit";

/// Counters with different windows are distinct, even under one name. No name has a line break.
pub fn full_name(name: &str, window: Duration) -> String {
    if window.is_zero() { name.into() } else { format!("{name}\n{} ns", nanos(window)) }
}

/// The name of a collection's journal, without its suffix.
pub fn journal_stem(kind: &str, name: &str) -> String {
    format!("{kind}-{}", escape(name))
}

pub fn log_directory(name: &str) -> String {
    format!("{LOG_PREFIX}{}", escape(name))
}

/// The key of a journal's stem or of a log's directory.
pub fn key(stem: &str) -> StoreKey {
    StoreKey(crc32fast::hash(stem.as_bytes()))
}

/// The key of the collection or log that an entry of a `data_dir` stores, if any.
pub fn key_of_entry(entry: &str) -> Option<StoreKey> {
    entry.strip_suffix(JOURNAL_SUFFIX).or(entry.starts_with(LOG_PREFIX).then_some(entry)).map(key)
}

/// Replaces characters that file systems may refuse. A checksum keeps the results distinct.
fn escape(name: &str) -> String {
    let plain: String =
        name.chars().map(|c| if c.is_ascii_alphanumeric() || "-_".contains(c) { c } else { '_' }).take(64).collect();
    format!("{plain}-{:08x}", crc32fast::hash(name.as_bytes()))
}
