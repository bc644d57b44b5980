//! A lenient parser for `key = value` lines.
//!
//! It accepts quotes, trailing comments and commas, and `:` for `=`. Metadata and titles are free text, so they keep quotes
//! and commas that plausibly belong to them.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;

use super::{expansion, list};
use crate::error::{Code, Error, Result};

/// Opening quotes and their possible closing quotes, which vary by language.
pub(super) const QUOTES: &[(char, &str)] = &[
    ('"', "\""),
    ('\'', "'"),
    ('`', "`"),
    ('“', "”“"),
    ('„', "“”"),
    ('”', "”"),
    ('‘', "’‘"),
    ('‚', "‘’"),
    ('’', "’"),
    ('«', "»"),
    ('»', "«"),
    ('‹', "›"),
    ('›', "‹"),
    ('「', "」"),
];

/// Single quotes can also be apostrophes.
const APOSTROPHES: &[char] = &['\'', '‘', '’', '`'];

/// The keys whose value is a list.
const LISTS: &[&str] = &["seed", "seeds", "key", "keys", "quorum", "open", "identity_authority"];

/// Splits a text into lines, which end with LF, CR LF or CR.
#[doc(hidden)]
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    core::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = text.find(['\n', '\r']) else { return rest.take() };
        let next = if text[end..].starts_with("\r\n") { end + 2 } else { end + 1 };
        rest = Some(&text[next..]);
        Some(&text[..end])
    })
}

/// Trims whitespace, including the zero-width spaces of text pasted from web pages.
#[doc(hidden)]
pub fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}')
}

/// The content of a list's line, without comment, quotes or empty CSV columns.
#[cfg(feature = "std")]
#[doc(hidden)]
pub fn item(line: &str) -> &str {
    let trimmed = |text: &str| text.trim_end_matches(|c| matches!(c, ',' | ';') || is_blank(c)).len();
    let text = uncommented(line);
    let text = &text[..trimmed(text)];
    let inside = QUOTES.iter().find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(|c| close.contains(c)));
    trim(inside.unwrap_or(text))
}

/// Whether only a comment follows.
#[doc(hidden)]
pub fn is_over(text: &str) -> bool {
    without_commas(uncommented(text)).is_empty()
}

fn without_commas(text: &str) -> &str {
    text.trim_end_matches(|c| c == ',' || is_blank(c))
}

/// A file's conventions, which disambiguate its lines.
#[derive(Clone, Copy, Default)]
#[doc(hidden)]
pub struct Habits {
    /// Every line ends with a comma, as in a CSV export, so it is stripped from free text too.
    commas: bool,
}

impl Habits {
    pub fn of(text: &str) -> Habits {
        let mut settings = lines(text).map(trim).filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
        // Free text may end with a comma of its own. The value of an option never does.
        let (mut everywhere, mut at_an_option) = (true, false);
        while let Some(line) = settings.next() {
            let comma = uncommented(line).ends_with(',');
            // In JSON the last line has no comma.
            everywhere &= comma || settings.peek().is_none();
            at_an_option |= comma && !is_free(line);
        }
        Habits { commas: everywhere && at_an_option }
    }

    /// Key and value, without comment and quotes. `None` if the line sets nothing.
    pub fn assignment(self, line: &str) -> Result<Option<(&str, &str)>> {
        let line = trim(line);
        if line.starts_with('#') || without_commas(line).is_empty() {
            return Ok(None);
        }
        // Error texts never quote the line, because a text in the wrong place may be a key.
        if line.contains('\u{1b}') {
            return Err(malformed("text without terminal colour codes"));
        }
        let Some(at) = separator(line) else {
            return Err(malformed("key = value, or a comment that begins with #"));
        };
        let key = trim(&line[..at]);
        let (text, is_list) = (trim(&line[at + 1..]), LISTS.iter().any(|list| list.eq_ignore_ascii_case(key)));
        let quoted_items =
            || Some(uncommented(text)).filter(|text| is_list && list::items(text).is_some_and(|all| all.len() > 1));
        let value = self.value(text, is_free(key)).or_else(|error| quoted_items().ok_or(error))?;
        Ok(Some((key, value)))
    }

    /// Like [`Habits::assignment`], with environment variables expanded, except in single quotes and in quoted free text.
    pub fn setting(self, line: &str) -> Result<Option<(&str, String)>> {
        let Some((key, value)) = self.assignment(line)? else { return Ok(None) };
        let written = separator(trim(line)).map_or("", |at| trim(&trim(line)[at + 1..]));
        let is_literal = written.starts_with(APOSTROPHES) || is_free(key) && written.starts_with(is_quote);
        Ok(Some((key, if is_literal { value.into() } else { expansion::variables(key, value)? })))
    }

    fn value(self, text: &str, is_free: bool) -> Result<&str> {
        let Some((quote, partners)) = QUOTES.iter().find(|(quote, _)| text.starts_with(*quote)) else {
            return self.bare(text, is_free);
        };
        let inside = &text[quote.len_utf8()..];
        let mut ends = inside.match_indices(|c| partners.contains(c)).peekable();
        if ends.peek().is_none() {
            return Err(malformed("a closing quote"));
        }
        let closes = |&(at, partner): &(usize, &str)| is_over(&inside[at + partner.len()..]);
        // There may be apostrophes within single quotes.
        let end = if *quote == '"' { ends.next().filter(closes) } else { ends.find(closes) };
        match end {
            Some((end, _)) => Ok(&inside[..end]),
            // The text begins with a quotation, but has more after it.
            None if is_free && *quote != '"' => self.bare(text, is_free),
            None => {
                Err(malformed("one quoted value, followed at most by a comment; use another kind of quote inside it"))
            }
        }
    }

    fn bare(self, text: &str, is_free: bool) -> Result<&str> {
        let value = uncommented(text);
        if is_free && value.is_empty() && text[1.min(text.len())..].starts_with(|c: char| c.is_alphanumeric()) {
            return Err(malformed("quotes around a value that begins with #, or a space after the # of a comment"));
        }
        let value = if is_free && !self.commas { value } else { without_commas(value) };
        match value.chars().next_back().filter(|&last| is_quote(last)) {
            Some(last) if !is_free || is_alone(value, last) => {
                Err(malformed("an opening quote to match the closing one"))
            }
            _ => Ok(value),
        }
    }
}

/// The position of the `=`, or of the `:` that stands for it. Keys of metadata may contain a colon.
fn separator(line: &str) -> Option<usize> {
    let equals = line.find('=');
    let colon = line.find(':').filter(|&colon| match equals {
        None => true,
        Some(equals) => colon < equals && (!is_free(line) || line[colon + 1..].starts_with(is_blank)),
    });
    colon.or(equals)
}

/// Whether the value of this key is free text.
fn is_free(key: &str) -> bool {
    let starts_with = |word: &str| key.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
    starts_with("meta.") || starts_with("title")
}

fn is_quote(c: char) -> bool {
    QUOTES.iter().any(|(open, close)| *open == c || close.contains(c))
}

/// Whether a quote at the end of free text has no partner in it. After a digit it means inches.
fn is_alone(text: &str, last: char) -> bool {
    let before = &text[..text.len() - last.len_utf8()];
    !APOSTROPHES.contains(&last) && !before.ends_with(|c: char| c.is_ascii_digit()) && !before.contains(is_quote)
}

/// Removes a comment. A `#` begins one at the start of a text and after a blank.
fn uncommented(text: &str) -> &str {
    let begins = |&(at, _): &(usize, &str)| text[..at].chars().next_back().is_none_or(is_blank);
    trim(text.match_indices('#').find(begins).map_or(text, |(at, _)| &text[..at]))
}

fn malformed(expected: &str) -> Error {
    Error::new(Code::Invalid, format!("expected {expected}"))
}

/// The known spelling of a key or a word, or the word itself if it is not known.
#[doc(hidden)]
pub fn known(word: &str, is_known: impl Fn(&str) -> bool) -> String {
    let lower = word.to_ascii_lowercase();
    if is_known(&lower) { lower } else { word.to_owned() }
}
