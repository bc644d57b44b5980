//! Removes secrets from a seed or a URL before it appears in an error, a warning or a report.

use alloc::format;
use alloc::string::String;

use super::{address, websocket};

/// Hides the command of an `exec:` seed, and the credentials, query and fragment of a URL. `text` may be malformed.
#[doc(hidden)]
pub fn redact(text: &str) -> String {
    if address::contact(text).is_some() {
        return text.into();
    }
    match text.to_ascii_lowercase().find("exec:") {
        Some(at) => format!("{}exec:(hidden)", redact_url(&text[..at])),
        None if text.starts_with("file:") => text.into(),
        None => redact_url(text),
    }
}

fn redact_url(text: &str) -> String {
    let (start, query) = text.split_at(text.find(['?', '#']).unwrap_or(text.len()));
    let (scheme, rest) = start.split_at(start.find("://").map_or(0, |at| at + "://".len()));
    if query.contains('@') && websocket::split(text).is_none() {
        // What looks like a query may be the end of a password.
        return format!("{scheme}(hidden)");
    }
    let query = query.get(..1).map_or_else(String::new, |mark| format!("{mark}(hidden)"));
    match rest.rsplit_once('@') {
        Some((_, place)) => format!("{scheme}(hidden)@{place}{query}"),
        None => format!("{start}{query}"),
    }
}
