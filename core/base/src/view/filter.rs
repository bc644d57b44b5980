//! Member filters, by tag and state.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;

use super::{Member, MemberState};
use crate::config::is_meta_key;
use crate::error::{Code, Error, Result};

/// Selects the members that have all of its tags and are in one of its states.
///
/// A tag is `role` (the metadata key exists), `role=db` (it has this value) or `role*=db` (its value contains this
/// substring).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    tags: Box<[String]>,
    /// A bit for each state.
    states: u8,
}

/// One condition on metadata. Every call that takes a tag evaluates it here.
pub struct Tag<'a> {
    pub key: &'a str,
    value: Value<'a>,
}

enum Value<'a> {
    Any,
    Is(&'a str),
    Contains(&'a str),
}

impl Filter {
    /// Selects the alive and suspect members that have all these tags; with no tags, all of them. Returns `E_INVALID`
    /// for a malformed tag.
    pub fn new<T: AsRef<str>>(tags: &[T]) -> Result<Filter> {
        let tags: Result<Box<[String]>> = tags.iter().map(|tag| checked(tag.as_ref())).collect();
        Ok(Filter { tags: tags?, states: 0 }.in_states(&[MemberState::Alive, MemberState::Suspect]))
    }

    /// Selects members in these states instead.
    pub fn in_states(self, states: &[MemberState]) -> Filter {
        Filter { states: states.iter().fold(0, |all, &state| all | bit(state)), ..self }
    }

    /// Returns whether the member has all the tags and one of the states.
    pub fn matches(&self, member: &Member) -> bool {
        self.states & bit(member.state) != 0 && self.matches_tags(member)
    }

    pub(super) fn matches_tags(&self, member: &Member) -> bool {
        self.tags.iter().all(|tag| member.has(tag))
    }
}

fn bit(state: MemberState) -> u8 {
    1 << state as u8
}

fn checked(tag: &str) -> Result<String> {
    if is_meta_key(Tag::new(tag).key) {
        return Ok(tag.into());
    }
    let text = format!(
        "tag {tag:?}: expected \"key\", \"key=value\" or \"key*=part of the value\", with a key of 1 to 255 bytes without \
         control characters"
    );
    Err(Error::new(Code::Invalid, text))
}

impl Tag<'_> {
    pub fn new(text: &str) -> Tag<'_> {
        let Some((key, value)) = text.split_once('=') else { return Tag { key: text, value: Value::Any } };
        match key.strip_suffix('*') {
            None => Tag { key, value: Value::Is(value) },
            Some(key) => Tag { key, value: Value::Contains(value) },
        }
    }

    pub fn is_substring(&self) -> bool {
        matches!(self.value, Value::Contains(_))
    }

    /// Whether this value of its key matches.
    pub fn accepts(&self, value: &[u8]) -> bool {
        match self.value {
            Value::Any => true,
            Value::Is(text) => value == text.as_bytes(),
            Value::Contains(part) => part.is_empty() || value.windows(part.len()).any(|at| at == part.as_bytes()),
        }
    }
}
