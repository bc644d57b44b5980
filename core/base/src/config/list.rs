//! Lists as people write them: `a, b`, `a b`, `a;b`, `[a, b]` or `["a", "b"]`.

use alloc::vec::Vec;

use super::line::{QUOTES, trim};

/// Returns `None` if a bracket or a quote has no partner. Only a list without commas is split at semicolons, and only one without
/// either at spaces, so an item can contain them.
pub fn items(text: &str) -> Option<Vec<&str>> {
    let (mut rest, mut items) = (unbracketed(trim(text))?, Vec::new());
    let separator = [',', ';'].into_iter().find(|&c| rest.contains(c));
    let is_separator = |c: char| separator.map_or(c.is_whitespace(), |separator| c == separator);
    loop {
        rest = rest.trim_start_matches(|c| is_separator(c) || c.is_whitespace());
        let item;
        (item, rest) = match QUOTES.iter().find_map(|(open, close)| Some((rest.strip_prefix(*open)?, close))) {
            Some((inside, close)) => inside.split_once(|c| close.contains(c))?,
            None if rest.is_empty() => return Some(items),
            None => Some(rest.split_once(is_separator).unwrap_or((rest, "")))
                .filter(|(item, _)| !trim(item).ends_with('"'))?,
        };
        items.push(trim(item));
    }
}

/// Removes the brackets around a whole list, but not those of its IPv6 addresses.
fn unbracketed(text: &str) -> Option<&str> {
    let is_balanced = |text: &&str| {
        let step =
            |depth: usize, c| depth.checked_add_signed(isize::from("[({".contains(c)) - isize::from("])}".contains(c)));
        text.chars().try_fold(0, step) == Some(0)
    };
    let inside = text.strip_prefix(['[', '(', '{']).and_then(|text| text.strip_suffix([']', ')', '}']));
    inside.filter(is_balanced).or(Some(text).filter(is_balanced))
}
