//! Interprets the items of a [catalog](crate::replication::catalog): their kinds, their files and their options.

use alloc::format;
use alloc::string::String;

use super::replica::Kind;
use crate::replication::ack_messages::StoreKey;
use crate::replication::catalog::{Item, LOG};
use crate::replication::store_names;
use bruit_base::config::Config;
use bruit_base::error::Result;
use bruit_base::time::Duration;

/// What an item is.
pub enum What {
    Collection(Kind, Duration),
    Log,
}

pub fn what(item: &Item) -> Option<What> {
    let window = Duration::from_nanos(item.window);
    let kind = Kind::of_number(item.kind.into()).filter(|&kind| window.is_zero() || kind == Kind::Counter);
    kind.map(|kind| What::Collection(kind, window)).or((item.kind == LOG).then_some(What::Log))
}

/// As the option `open` and the CLI name it: `log:jobs`.
pub fn label(item: &Item) -> String {
    match what(item) {
        Some(What::Collection(kind, Duration::ZERO)) => format!("{}:{}", kind.name(), item.name),
        Some(What::Collection(_, window)) => format!("rate:{window:?}:{}", item.name),
        _ => format!("log:{}", item.name),
    }
}

/// The name of its journal without the suffix, or of its directory.
pub fn stem(item: &Item) -> String {
    match what(item) {
        Some(What::Collection(kind, window)) => {
            store_names::journal_stem(kind.name(), &store_names::full_name(&item.name, window))
        }
        _ => store_names::log_directory(&item.name),
    }
}

pub fn store_key(item: &Item) -> StoreKey {
    store_names::key(&stem(item))
}

/// Whether a log's option removes events.
pub fn is_limit(option: &str) -> bool {
    matches!(option, "keep_time" | "keep_bytes" | "keep_events" | "keep_of_topic" | "keep_of_member")
}

/// Whether a log's option is part of an access rule.
pub fn is_rule(option: &str) -> bool {
    option.contains(':')
}

/// The options that the catalog records for an item.
pub fn options(item: &Item) -> Result<Config> {
    let mut options = Config::new();
    item.options.iter().filter(|(key, _)| !is_rule(key)).try_for_each(|(key, value)| options.set(key, value))?;
    options.window = Duration::from_nanos(item.window);
    Ok(options)
}
