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
    tags: Box<[Tag]>,
    /// A bit for each state.
    states: u8,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Tag {
    key: String,
    value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Value {
    Any,
    Is(String),
    Contains(String),
}

impl Filter {
    /// Selects the alive and suspect members that have all these tags; with no tags, all of them. Returns `E_INVALID`
    /// for a malformed tag.
    pub fn new<T: AsRef<str>>(tags: &[T]) -> Result<Filter> {
        let tags: Result<Box<[Tag]>> = tags.iter().map(|tag| Tag::parse(tag.as_ref())).collect();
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
        self.tags.iter().all(|tag| tag.is_of(member))
    }
}

fn bit(state: MemberState) -> u8 {
    1 << state as u8
}

impl Tag {
    fn parse(text: &str) -> Result<Tag> {
        let (key, value) = match text.split_once('=') {
            None => (text, Value::Any),
            Some((key, value)) => match key.strip_suffix('*') {
                None => (key, Value::Is(value.into())),
                Some(key) => (key, Value::Contains(value.into())),
            },
        };
        if !is_meta_key(key) {
            return Err(Error::new(
                Code::Invalid,
                format!(
                    "tag {text:?}: expected \"key\", \"key=value\" or \"key*=part of the value\", with a key of 1 to \
                     255 bytes without control characters"
                ),
            ));
        }
        Ok(Tag { key: key.into(), value })
    }

    fn is_of(&self, member: &Member) -> bool {
        let Some(value) = member.meta.get(&*self.key) else { return false };
        match &self.value {
            Value::Any => true,
            Value::Is(text) => **value == *text.as_bytes(),
            Value::Contains(part) => part.is_empty() || value.windows(part.len()).any(|at| at == part.as_bytes()),
        }
    }
}
